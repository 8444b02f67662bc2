/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, syncs and reads the files of a backup directory; backup_dir.h has the
 * layout. */
#include "backup/backup_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "libclient/publish_file.h"

enum { FILE_NAME_MAX = 32, READ_BYTES = 1 << 20 };

static bool set_io_error(struct backup_dir *d, const char *what, const char *file, int error)
{
    snprintf(d->error, sizeof d->error, "cannot %s %s%s%s: %s", what, d->path,
             file[0] != 0 ? "/" : "", file, strerror(error));
    return false;
}

static void format_shard_file_name(uint32_t shard, char name[FILE_NAME_MAX])
{
    snprintf(name, FILE_NAME_MAX, "shard-%u.copy", shard);
}

/* ---- the directory ---- */

enum dir_content { DIR_IS_EMPTY, DIR_HAS_MANIFEST, DIR_HAS_ONLY_SHARDS, DIR_HAS_OTHER_FILES };

static bool classify_dir_content(struct backup_dir *d, enum dir_content *out)
{
    const int fd = dup(d->fd);
    DIR *dir = fd < 0 ? NULL : fdopendir(fd);
    const struct dirent *entry;

    if (dir == NULL) return set_io_error(d, "read", "", errno);
    rewinddir(dir);
    *out = DIR_IS_EMPTY;
    while ((entry = readdir(dir)) != NULL) {
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
        if (strcmp(entry->d_name, "manifest") == 0) {
            *out = DIR_HAS_MANIFEST;
            break;
        }
        const bool is_backup_file = strncmp(entry->d_name, "shard-", 6) == 0 ||
                                    strcmp(entry->d_name, "manifest.partial") == 0;
        if (!is_backup_file)
            *out = DIR_HAS_OTHER_FILES;
        else if (*out == DIR_IS_EMPTY)
            *out = DIR_HAS_ONLY_SHARDS;
    }
    closedir(dir);
    return true;
}

static bool open_directory(struct backup_dir *d)
{
    d->fd = open(d->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return d->fd >= 0 || set_io_error(d, "open", "", errno);
}

bool backup_dir_create(struct backup_dir *d, struct mem *mem, const char *path)
{
    enum dir_content content;

    *d = (struct backup_dir){.mem = mem, .path = path, .fd = -1};
    d->was_created = mkdir(path, 0700) == 0;
    if (!d->was_created && errno != EEXIST) return set_io_error(d, "create", "", errno);
    if (!open_directory(d) || !classify_dir_content(d, &content)) return false;
    if (content == DIR_IS_EMPTY) return true;
    snprintf(d->error, sizeof d->error, "%s %s", path,
             content == DIR_HAS_MANIFEST ? "already contains a backup; choose another directory"
             : content == DIR_HAS_ONLY_SHARDS
                 ? "contains an incomplete backup; remove it, or choose another directory"
                 : "is not empty; choose a new directory");
    return false;
}

void backup_dir_close(struct backup_dir *d)
{
    if (d->path == NULL) return;
    if (d->fd >= 0) close(d->fd);
    d->fd = -1;
}

static bool read_manifest(struct backup_dir *d, struct buf *text)
{
    const int fd = openat(d->fd, "manifest", O_RDONLY | O_CLOEXEC);
    ssize_t n = 1;

    if (fd < 0) return set_io_error(d, "open", "manifest", errno);
    while (n > 0 && text->len <= MANIFEST_BYTES_MAX) {
        buf_reserve(text, READ_BYTES);
        n = read(fd, text->at + text->len, READ_BYTES);
        if (n < 0 && errno == EINTR)
            n = 1;
        else if (n > 0)
            text->len += (size_t)n;
    }
    const int error = errno;
    close(fd);
    return n >= 0 || set_io_error(d, "read", "manifest", error);
}

static bool parse_manifest(struct backup_dir *d, struct bytes text, struct manifest *out)
{
    switch (manifest_parse(d->mem, text, out)) {
    case MANIFEST_OK: return true;
    case MANIFEST_UNRECOGNIZED:
        snprintf(d->error, sizeof d->error,
                 "%s is not a backup: its manifest file has an unknown format", d->path);
        return false;
    case MANIFEST_NEWER_FORMAT:
        snprintf(d->error, sizeof d->error,
                 "%s has a newer backup format than this version supports (%d); use the "
                 "sennit version that made the backup, or a newer one",
                 d->path, MANIFEST_FORMAT_FUNCTIONS);
        return false;
    case MANIFEST_CORRUPT: break;
    }
    snprintf(d->error, sizeof d->error,
             "%s/manifest is corrupt: invalid content or checksum mismatch", d->path);
    return false;
}

bool backup_dir_open(struct backup_dir *d, struct mem *mem, const char *path, struct manifest *out)
{
    enum dir_content content;
    struct buf text = buf_new(mem);

    *d = (struct backup_dir){.mem = mem, .path = path, .fd = -1};
    *out = manifest_new(mem);
    if (!open_directory(d) || !classify_dir_content(d, &content)) return false;
    if (content != DIR_HAS_MANIFEST) {
        snprintf(d->error, sizeof d->error, "%s %s", path,
                 content == DIR_HAS_ONLY_SHARDS ? "is an incomplete backup: it has no manifest"
                                                : "is not a backup: it has no manifest");
        return false;
    }
    const bool ok = read_manifest(d, &text) && parse_manifest(d, buf_bytes(&text), out);
    buf_free(&text);
    return ok;
}

/* ---- writing ---- */

int shard_file_create(struct backup_dir *d, uint32_t shard)
{
    char name[FILE_NAME_MAX];

    format_shard_file_name(shard, name);
    const int fd = openat(d->fd, name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) set_io_error(d, "create", name, errno);
    return fd;
}

bool shard_file_write(struct backup_dir *d, int fd, struct bytes bytes)
{
    return write_fully(fd, bytes) || set_io_error(d, "write to", "", errno);
}

bool shard_file_sync_and_close(struct backup_dir *d, int fd)
{
    const bool synced = fsync(fd) == 0 || set_io_error(d, "sync a file in", "", errno);

    return (close(fd) == 0 || set_io_error(d, "close a file in", "", errno)) && synced;
}

/* Syncs the parent directory, so that the backup directory itself survives a crash. */
static bool sync_parent_directory(struct backup_dir *d)
{
    const int fd = openat(d->fd, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) return set_io_error(d, "open the parent directory of", "", errno);
    const bool synced = fsync(fd) == 0 ||
                        set_io_error(d, "sync the parent directory of", "", errno);
    close(fd);
    return synced;
}

/* Gives the manifest its final name. The entries of the shard files become durable first. */
static bool publish_manifest(struct backup_dir *d, int fd)
{
    if (fsync(d->fd) != 0) return set_io_error(d, "sync", "", errno);
    const enum publish_result result = publish_file(fd, (struct path_at){d->fd, "manifest.partial"},
                                                    (struct path_at){d->fd, "manifest"},
                                                    PUBLISH_REPLACE);
    if (result == PUBLISH_FILE_SYNC_FAILED) return set_io_error(d, "sync a file in", "", errno);
    if (result == PUBLISH_RENAME_FAILED)
        return set_io_error(d, "rename", "manifest.partial", errno);
    return result == PUBLISH_DONE || set_io_error(d, "sync", "", errno);
}

bool backup_dir_write_manifest(struct backup_dir *d, const struct manifest *m)
{
    const int fd = openat(d->fd, "manifest.partial", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC,
                          0600);
    if (fd < 0) return set_io_error(d, "create", "manifest.partial", errno);

    struct buf text = buf_new(d->mem);
    manifest_encode(m, &text);
    const bool ok = shard_file_write(d, fd, buf_bytes(&text)) && publish_manifest(d, fd);
    buf_free(&text);
    if (close(fd) != 0) return set_io_error(d, "close a file in", "", errno);
    return ok && sync_parent_directory(d);
}

void shard_files_remove(struct backup_dir *d, const struct manifest *m)
{
    char name[FILE_NAME_MAX];

    for (uint32_t i = 0; i < m->n_shards; i++) {
        format_shard_file_name(m->shards[i].shard, name);
        unlinkat(d->fd, name, 0);
    }
}

void backup_dir_discard(struct backup_dir *d, const struct manifest *m)
{
    if (d->fd < 0) return;
    unlinkat(d->fd, "manifest", 0);
    unlinkat(d->fd, "manifest.partial", 0);
    shard_files_remove(d, m);
    if (d->was_created) rmdir(d->path);
}

/* ---- reading ---- */

static bool set_corruption_error(struct shard_reader *s, const char *why)
{
    snprintf(s->dir->error, sizeof s->dir->error, "%s/shard-%u.copy is corrupt: %s", s->dir->path,
             s->shard->shard, why);
    return false;
}

static bool set_invalid_data_error(struct shard_reader *s)
{
    char why[80];

    snprintf(why, sizeof why, "invalid data at byte %llu", (unsigned long long)s->position.offset);
    return set_corruption_error(s, why);
}

bool shard_reader_open(struct shard_reader *s, struct backup_dir *d,
                       const struct manifest_shard *shard)
{
    char name[FILE_NAME_MAX];
    struct stat stat;

    *s = (struct shard_reader){
        .dir = d, .shard = shard, .in = buf_new(d->mem), .key = buf_new(d->mem)};
    format_shard_file_name(shard->shard, name);
    s->fd = openat(d->fd, name, O_RDONLY | O_CLOEXEC);
    if (s->fd < 0 || fstat(s->fd, &stat) != 0) return set_io_error(d, "open", name, errno);
    if ((uint64_t)stat.st_size == shard->file_bytes) return true;

    char why[96];
    snprintf(why, sizeof why, "the file has %llu bytes, but the manifest says %llu",
             (unsigned long long)stat.st_size, (unsigned long long)shard->file_bytes);
    return set_corruption_error(s, why);
}

void shard_reader_close(struct shard_reader *s)
{
    if (s->fd >= 0) close(s->fd);
    s->fd = -1;
    buf_free(&s->in);
    buf_free(&s->key);
}

bool shard_reader_seek(struct shard_reader *s, const struct shard_file_position *position)
{
    s->position = *position;
    s->in.len = s->in_offset = 0;
    s->at_eof = false;
    return lseek(s->fd, (off_t)position->offset, SEEK_SET) >= 0 ||
           set_io_error(s->dir, "read", "", errno);
}

static bool fill_read_buffer(struct shard_reader *s)
{
    buf_remove_prefix(&s->in, s->in_offset);
    s->in_offset = 0;
    buf_reserve(&s->in, READ_BYTES);
    ssize_t n;
    do {
        n = read(s->fd, s->in.at + s->in.len, READ_BYTES);
    } while (n < 0 && errno == EINTR);
    if (n < 0) return set_io_error(s->dir, "read a file in", "", errno);
    s->at_eof = n == 0;
    s->in.len += (size_t)n;
    return true;
}

/* Returns false if a header or trailer record disagrees with the manifest, which means
 * that the file belongs to another shard or backup. */
static bool matches_manifest(struct shard_reader *s, const struct backup_record *r)
{
    const struct manifest_shard *m = s->shard;

    if (r->kind == BACKUP_HEAD && (r->origin.group.v != m->shard || r->origin.term.v != m->term.v ||
                                   r->origin.index.v != m->index.v))
        return set_corruption_error(s, "its shard or log position does not match the manifest");
    if (r->kind == BACKUP_TRAILER && (r->n_keys != m->n_keys || r->bytes != m->value_bytes ||
                                      s->position.reader.prev_checksum != m->checksum))
        return set_corruption_error(
            s, "its key count, byte count or checksum does not match the manifest");
    return true;
}

/* Replaces the keyspace prefix of a key with the directory's `new_prefix`. A "{" before the old
 * prefix stays in front. */
static bool replace_key_prefix(struct shard_reader *s, struct bytes *key)
{
    const struct bytes old = manifest_key_prefix(*key);
    const bool replaces = s->dir->has_old_prefix && old.len > 0;
    const size_t before = replaces ? (size_t)(old.at - key->at) : 0;
    const size_t after = replaces ? before + old.len + 1 : 0;

    s->key.len = 0;
    buf_put(&s->key, key->at, before);
    buf_putf(&s->key, "%s:", s->dir->new_prefix);
    buf_put(&s->key, key->at + after, key->len - after);
    *key = buf_bytes(&s->key);
    if (key->len <= KEY_MAX) return true;
    snprintf(s->dir->error, sizeof s->dir->error,
             "a key would have %zu bytes in keyspace %s, but at most %d are allowed; choose a "
             "shorter name",
             key->len, s->dir->new_prefix, KEY_MAX);
    return false;
}

bool shard_reader_next(struct shard_reader *s, struct backup_record *out, bool *end)
{
    *end = false;
    for (;;) {
        const struct bytes in = {s->in_offset > 0 ? s->in.at + s->in_offset : s->in.at,
                                 s->in.len - s->in_offset};
        size_t used;
        switch (backup_read_record(&s->position.reader, in, out, &used)) {
        case BACKUP_OK:
            s->in_offset += used;
            s->position.offset += used;
            if (out->kind == BACKUP_KEY && s->dir->new_prefix != NULL)
                return replace_key_prefix(s, &out->key);
            return matches_manifest(s, out);
        case BACKUP_INCOMPLETE:
            if (s->at_eof) return set_invalid_data_error(s);
            if (!fill_read_buffer(s)) return false;
            break;
        case BACKUP_DONE:
            *end = true;
            return s->position.offset == s->shard->file_bytes || set_invalid_data_error(s);
        case BACKUP_NEWER_FORMAT:
            snprintf(s->dir->error, sizeof s->dir->error,
                     "%s/shard-%u.copy has a newer format than this version supports (%d)",
                     s->dir->path, s->shard->shard, BACKUP_FORMAT);
            return false;
        case BACKUP_NOT_A_BACKUP:
        case BACKUP_CORRUPT: return set_invalid_data_error(s);
        }
    }
}
