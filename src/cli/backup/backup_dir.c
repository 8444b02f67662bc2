/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, syncs and reads the files of a backup directory; backup_dir.h has the
 * layout. */
#include "cli/backup/backup_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { NAME_MAX_BYTES = 32, READ_BYTES = 1 << 20 };

static bool fail(struct backup_dir *d, const char *what, const char *file, int error)
{
    snprintf(d->error, sizeof d->error, "cannot %s %s%s%s: %s", what, d->path,
             file[0] != 0 ? "/" : "", file, strerror(error));
    return false;
}

static void name_of(uint32_t shard, char name[NAME_MAX_BYTES])
{
    snprintf(name, NAME_MAX_BYTES, "shard-%u.copy", shard);
}

/* ---- the directory ---- */

enum content { NOTHING, WITH_MANIFEST, WITH_SHARDS, WITH_OTHERS };

static bool look_inside(struct backup_dir *d, enum content *out)
{
    const int fd = dup(d->fd);
    DIR *dir = fd < 0 ? NULL : fdopendir(fd);
    const struct dirent *entry;

    if (dir == NULL) return fail(d, "read", "", errno);
    rewinddir(dir);
    *out = NOTHING;
    while ((entry = readdir(dir)) != NULL) {
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0) continue;
        if (strcmp(entry->d_name, "manifest") == 0) {
            *out = WITH_MANIFEST;
            break;
        }
        const bool ours = strncmp(entry->d_name, "shard-", 6) == 0 ||
                          strcmp(entry->d_name, "manifest.partial") == 0;
        if (!ours)
            *out = WITH_OTHERS;
        else if (*out == NOTHING)
            *out = WITH_SHARDS;
    }
    closedir(dir);
    return true;
}

static bool dir_open(struct backup_dir *d)
{
    d->fd = open(d->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return d->fd >= 0 || fail(d, "open", "", errno);
}

bool backup_dir_create(struct backup_dir *d, struct mem *mem, const char *path)
{
    enum content content;

    *d = (struct backup_dir){.mem = mem, .path = path, .fd = -1};
    d->made = mkdir(path, 0700) == 0;
    if (!d->made && errno != EEXIST) return fail(d, "create", "", errno);
    if (!dir_open(d) || !look_inside(d, &content)) return false;
    if (content == NOTHING) return true;
    snprintf(d->error, sizeof d->error, "%s %s", path,
             content == WITH_MANIFEST ? "already contains a backup; choose another directory"
             : content == WITH_SHARDS
                 ? "contains an incomplete backup; remove it, or choose another directory"
                 : "is not empty; choose a new directory");
    return false;
}

void backup_dir_close(struct backup_dir *d)
{
    if (d->fd >= 0) close(d->fd);
    d->fd = -1;
}

static bool read_manifest(struct backup_dir *d, struct buf *text)
{
    const int fd = openat(d->fd, "manifest", O_RDONLY | O_CLOEXEC);
    ssize_t n = 1;

    if (fd < 0) return fail(d, "open", "manifest", errno);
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
    return n >= 0 || fail(d, "read", "manifest", error);
}

static bool parse_manifest(struct backup_dir *d, struct bytes text, struct manifest *out)
{
    switch (manifest_parse(d->mem, text, out)) {
    case MANIFEST_OK: return true;
    case MANIFEST_FOREIGN:
        snprintf(d->error, sizeof d->error,
                 "%s is not a backup: its manifest file has an unknown format", d->path);
        return false;
    case MANIFEST_NEWER:
        snprintf(d->error, sizeof d->error,
                 "%s has a newer backup format than this version supports (%d); use the "
                 "sennit version that made the backup, or a newer one",
                 d->path, MANIFEST_FORMAT_FUNCTIONS);
        return false;
    case MANIFEST_BROKEN: break;
    }
    snprintf(d->error, sizeof d->error,
             "%s/manifest is corrupt: invalid content or checksum mismatch", d->path);
    return false;
}

bool backup_dir_open(struct backup_dir *d, struct mem *mem, const char *path, struct manifest *out)
{
    enum content content;
    struct buf text = buf_new(mem);

    *d = (struct backup_dir){.mem = mem, .path = path, .fd = -1};
    *out = manifest_new(mem);
    if (!dir_open(d) || !look_inside(d, &content)) return false;
    if (content != WITH_MANIFEST) {
        snprintf(d->error, sizeof d->error, "%s %s", path,
                 content == WITH_SHARDS ? "is an incomplete backup: it has no manifest"
                                        : "is not a backup: it has no manifest");
        return false;
    }
    const bool good = read_manifest(d, &text) && parse_manifest(d, buf_bytes(&text), out);
    buf_free(&text);
    return good;
}

/* ---- writing ---- */

int shard_file_create(struct backup_dir *d, uint32_t shard)
{
    char name[NAME_MAX_BYTES];

    name_of(shard, name);
    const int fd = openat(d->fd, name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) fail(d, "create", name, errno);
    return fd;
}

bool shard_file_write(struct backup_dir *d, int fd, struct bytes bytes)
{
    while (bytes.len > 0) {
        const ssize_t n = write(fd, bytes.at, bytes.len);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return fail(d, "write to", "", errno);
        bytes.at += n;
        bytes.len -= (size_t)n;
    }
    return true;
}

bool shard_file_finish(struct backup_dir *d, int fd)
{
    const bool synced = fsync(fd) == 0 || fail(d, "sync a file in", "", errno);

    return (close(fd) == 0 || fail(d, "close a file in", "", errno)) && synced;
}

/* Syncs the parent directory, so that the backup directory itself survives a crash. */
static bool sync_parent(struct backup_dir *d)
{
    const int fd = openat(d->fd, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) return fail(d, "open the parent directory of", "", errno);
    const bool synced = fsync(fd) == 0 || fail(d, "sync the parent directory of", "", errno);
    close(fd);
    return synced;
}

bool backup_dir_finish(struct backup_dir *d, const struct manifest *m)
{
    const int fd = openat(d->fd, "manifest.partial", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC,
                          0600);
    if (fd < 0) return fail(d, "create", "manifest.partial", errno);

    struct buf text = buf_new(d->mem);
    manifest_print(m, &text);
    const bool put = shard_file_write(d, fd, buf_bytes(&text));
    buf_free(&text);
    if (!shard_file_finish(d, fd) || !put) return false;
    if (fsync(d->fd) != 0) return fail(d, "sync", "", errno);
    if (renameat(d->fd, "manifest.partial", d->fd, "manifest") != 0)
        return fail(d, "rename", "manifest.partial", errno);
    if (fsync(d->fd) != 0) return fail(d, "sync", "", errno);
    return sync_parent(d);
}

void shard_files_remove(struct backup_dir *d, const struct manifest *m)
{
    char name[NAME_MAX_BYTES];

    for (uint32_t i = 0; i < m->n_shards; i++) {
        name_of(m->shards[i].shard, name);
        unlinkat(d->fd, name, 0);
    }
}

void backup_dir_discard(struct backup_dir *d, const struct manifest *m)
{
    if (d->fd < 0) return;
    unlinkat(d->fd, "manifest", 0);
    unlinkat(d->fd, "manifest.partial", 0);
    shard_files_remove(d, m);
    if (d->made) rmdir(d->path);
}

/* ---- reading ---- */

static bool corrupt(struct shard_reader *s, const char *why)
{
    snprintf(s->dir->error, sizeof s->dir->error, "%s/shard-%u.copy is corrupt: %s", s->dir->path,
             s->shard->shard, why);
    return false;
}

static bool corrupt_at(struct shard_reader *s)
{
    char why[80];

    snprintf(why, sizeof why, "invalid data at byte %llu", (unsigned long long)s->at.offset);
    return corrupt(s, why);
}

bool shard_reader_open(struct shard_reader *s, struct backup_dir *d,
                       const struct manifest_shard *shard)
{
    char name[NAME_MAX_BYTES];
    struct stat stat;

    *s = (struct shard_reader){
        .dir = d, .shard = shard, .in = buf_new(d->mem), .key = buf_new(d->mem)};
    name_of(shard->shard, name);
    s->fd = openat(d->fd, name, O_RDONLY | O_CLOEXEC);
    if (s->fd < 0 || fstat(s->fd, &stat) != 0) return fail(d, "open", name, errno);
    if ((uint64_t)stat.st_size == shard->size) return true;

    char why[96];
    snprintf(why, sizeof why, "the file has %llu bytes, but the manifest says %llu",
             (unsigned long long)stat.st_size, (unsigned long long)shard->size);
    return corrupt(s, why);
}

void shard_reader_close(struct shard_reader *s)
{
    if (s->fd >= 0) close(s->fd);
    s->fd = -1;
    buf_free(&s->in);
    buf_free(&s->key);
}

bool shard_reader_seek(struct shard_reader *s, const struct shard_file_position *mark)
{
    s->at = *mark;
    s->in.len = s->in_at = 0;
    s->at_end = false;
    return lseek(s->fd, (off_t)mark->offset, SEEK_SET) >= 0 || fail(s->dir, "read", "", errno);
}

static bool fill(struct shard_reader *s)
{
    buf_remove_prefix(&s->in, s->in_at);
    s->in_at = 0;
    buf_reserve(&s->in, READ_BYTES);
    ssize_t n;
    do {
        n = read(s->fd, s->in.at + s->in.len, READ_BYTES);
    } while (n < 0 && errno == EINTR);
    if (n < 0) return fail(s->dir, "read a file in", "", errno);
    s->at_end = n == 0;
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
        return corrupt(s, "its shard or log position does not match the manifest");
    if (r->kind == BACKUP_TRAILER &&
        (r->n_keys != m->keys || r->bytes != m->bytes || s->at.reader.prev_checksum != m->checksum))
        return corrupt(s, "its key count, byte count or checksum does not match the manifest");
    return true;
}

/* Gives a key the directory's new prefix. A brace before the old prefix stays in front. */
static bool rename_key(struct shard_reader *s, struct bytes *key)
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
        const struct bytes in = {s->in_at > 0 ? s->in.at + s->in_at : s->in.at,
                                 s->in.len - s->in_at};
        size_t used;
        switch (backup_read_record(&s->at.reader, in, out, &used)) {
        case BACKUP_OK:
            s->in_at += used;
            s->at.offset += used;
            if (out->kind == BACKUP_KEY && s->dir->new_prefix != NULL)
                return rename_key(s, &out->key);
            return matches_manifest(s, out);
        case BACKUP_INCOMPLETE:
            if (s->at_end) return corrupt_at(s);
            if (!fill(s)) return false;
            break;
        case BACKUP_DONE: *end = true; return s->at.offset == s->shard->size || corrupt_at(s);
        case BACKUP_NEWER_FORMAT:
            snprintf(s->dir->error, sizeof s->dir->error,
                     "%s/shard-%u.copy has a newer format than this version supports (%d)",
                     s->dir->path, s->shard->shard, BACKUP_FORMAT);
            return false;
        case BACKUP_NOT_A_BACKUP:
        case BACKUP_CORRUPT: return corrupt_at(s);
        }
    }
}
