/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, syncs and reads the files of a backup directory; backup_dir.h has the
 * layout. */
#include "backup/backup_dir.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "libclient/publish_file.h"

#define MANIFEST_NAME "manifest"

enum { FILE_NAME_MAX = 32 };

static bool set_io_error(struct backup_dir *d, const char *what)
{
    snprintf(d->error, sizeof d->error, "cannot %s %s: %s", what, d->path, strerror(errno));
    return false;
}

static bool set_store_error(struct backup_dir *d)
{
    snprintf(d->error, sizeof d->error, "%s", object_store_error(d->store));
    return false;
}

static void format_shard_file_name(uint32_t shard, char name[FILE_NAME_MAX])
{
    snprintf(name, FILE_NAME_MAX, "shard-%u.copy", shard);
}

static enum object_encoding shard_file_encoding(const struct backup_dir *d)
{
    return d->is_compressed ? OBJECT_FRAMED : OBJECT_PLAIN;
}

/* ---- the directory ---- */

enum dir_content { DIR_IS_EMPTY, DIR_HAS_MANIFEST, DIR_HAS_ONLY_SHARDS, DIR_HAS_OTHER_FILES };

static bool classify_entry(void *dir_content, const struct object_entry *entry)
{
    enum dir_content *content = dir_content;

    if (strcmp(entry->name, MANIFEST_NAME) == 0)
        *content = DIR_HAS_MANIFEST;
    else if (strncmp(entry->name, "shard-", 6) != 0)
        *content = DIR_HAS_OTHER_FILES;
    else if (*content == DIR_IS_EMPTY)
        *content = DIR_HAS_ONLY_SHARDS;
    return *content != DIR_HAS_MANIFEST;
}

static bool open_and_classify(struct backup_dir *d, enum dir_content *out)
{
    if (!object_location_is_s3(d->path)) {
        d->fd = open(d->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (d->fd < 0) return set_io_error(d, "open");
    }
    *out = DIR_IS_EMPTY;
    return object_store_list(d->store, "", OBJECT_LIST_CHILDREN, classify_entry, out) ||
           set_store_error(d);
}

static bool open_store(struct backup_dir *d, struct mem *mem,
                       const struct object_store_options *options)
{
    *d = (struct backup_dir){
        .mem = mem, .path = options->location, .fd = -1, .shards = buf_new(mem)};
    d->store = object_store_open(mem, options, d->error);
    return d->store != NULL;
}

bool backup_dir_init(struct backup_dir *d, struct mem *mem, const char *path, const char *key_file)
{
    return open_store(d, mem, &(struct object_store_options){path, .key_file = key_file});
}

bool backup_dir_begin(struct backup_dir *d, bool is_compressed)
{
    enum dir_content content;

    d->is_compressed = is_compressed;
    if (!object_location_is_s3(d->path)) {
        d->was_created = mkdir(d->path, 0700) == 0;
        if (!d->was_created && errno != EEXIST) return set_io_error(d, "create");
    }
    if (!open_and_classify(d, &content)) return false;
    if (content == DIR_IS_EMPTY) return true;
    snprintf(d->error, sizeof d->error, "%s %s", d->path,
             content == DIR_HAS_MANIFEST ? "already contains a backup; choose another directory"
             : content == DIR_HAS_ONLY_SHARDS
                 ? "contains an incomplete backup; remove it, or choose another directory"
                 : "is not empty; choose a new directory");
    return false;
}

bool backup_dir_create_temporary(struct backup_dir *d, struct mem *mem, const char *path)
{
    return open_store(d, mem, &(struct object_store_options){path, .is_temporary = true}) &&
           backup_dir_begin(d, false);
}

void backup_dir_close(struct backup_dir *d)
{
    if (d->path == NULL) return;
    if (d->fd >= 0) close(d->fd);
    d->fd = -1;
    object_store_close(d->store);
    d->store = NULL;
    buf_free(&d->shards);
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
                 d->path, MANIFEST_FORMAT_COMPRESSED);
        return false;
    case MANIFEST_CORRUPT: break;
    }
    snprintf(d->error, sizeof d->error,
             "%s/manifest is corrupt: invalid content or checksum mismatch", d->path);
    return false;
}

bool backup_dir_read_manifest(struct backup_dir *d, struct manifest *out)
{
    enum dir_content content;
    struct buf text = buf_new(d->mem);

    *out = manifest_new(d->mem);
    if (!open_and_classify(d, &content)) return false;
    if (content != DIR_HAS_MANIFEST) {
        snprintf(d->error, sizeof d->error, "%s %s", d->path,
                 content == DIR_HAS_ONLY_SHARDS ? "is an incomplete backup: it has no manifest"
                                                : "is not a backup: it has no manifest");
        return false;
    }
    const enum object_result result = object_store_get(d->store, MANIFEST_NAME, OBJECT_DETECT,
                                                       MANIFEST_BYTES_MAX, &text);
    const bool ok = result == OBJECT_OK ? parse_manifest(d, buf_bytes(&text), out)
                                        : set_store_error(d);
    d->is_compressed = out->is_compressed;
    buf_free(&text);
    return ok;
}

bool backup_dir_open(struct backup_dir *d, struct mem *mem, const char *path, struct manifest *out)
{
    *out = manifest_new(mem);
    return backup_dir_init(d, mem, path, NULL) && backup_dir_read_manifest(d, out);
}

/* ---- writing ---- */

static bool check_written(struct backup_dir *d, enum object_result result)
{
    if (result != OBJECT_EXISTS) return result == OBJECT_OK || set_store_error(d);
    d->has_other_writer = true;
    snprintf(d->error, sizeof d->error, "%.4096s; give each backup its own directory",
             object_store_error(d->store));
    return false;
}

/* Waits for the background uploads, and returns whether all have succeeded. */
static bool await_uploads(struct backup_dir *d)
{
    uint32_t n_pending;

    return check_written(d, object_store_poll(d->store, UINT32_MAX, &n_pending));
}

static bool remove_shard_file(struct backup_dir *d, uint32_t shard)
{
    char name[FILE_NAME_MAX];

    format_shard_file_name(shard, name);
    return object_store_delete(d->store, name) || set_store_error(d);
}

/* Returns whether the files that could not be deleted will be replaced instead. */
static bool replace_own_files(struct backup_dir *d)
{
    return !d->has_other_writer && object_store_replace_own_objects(d->store);
}

static bool has_created_shard_file(const struct backup_dir *d, uint32_t shard)
{
    for (size_t at = 0; at < d->shards.len; at += sizeof shard)
        if (load_u32le(d->shards.at + at) == shard) return true;
    return false;
}

struct object_writer *shard_file_create(struct backup_dir *d, uint32_t shard)
{
    const bool is_retry = has_created_shard_file(d, shard);
    char name[FILE_NAME_MAX];

    if (is_retry && (!await_uploads(d) || !(remove_shard_file(d, shard) || replace_own_files(d))))
        return NULL;
    format_shard_file_name(shard, name);
    struct object_writer *file = object_writer_open(d->store, name, shard_file_encoding(d));
    /* The flush gives the file its name, so that a killed backup is recognized as incomplete. */
    if (!check_written(d, file != NULL ? object_writer_flush(file) : OBJECT_FAILED)) {
        object_writer_close(file);
        return NULL;
    }
    if (!is_retry) buf_put_u32(&d->shards, shard);
    return file;
}

bool shard_file_write(struct backup_dir *d, struct object_writer *file, struct bytes bytes)
{
    return object_write(file, bytes) || set_store_error(d);
}

bool shard_file_close(struct backup_dir *d, struct object_writer *file, bool is_complete)
{
    const bool ok = is_complete && check_written(d, object_writer_finish_later(file));

    object_writer_close(file);
    return ok;
}

static bool shard_files_remove(struct backup_dir *d)
{
    /* A failed upload matters only if it shows that the files may belong to another backup. */
    if (!await_uploads(d) && d->has_other_writer) return false;
    for (; d->shards.len > 0; d->shards.len -= sizeof(uint32_t))
        if (d->has_other_writer ||
            !remove_shard_file(d, load_u32le(d->shards.at + d->shards.len - sizeof(uint32_t))))
            return false;
    return true;
}

bool backup_dir_restart(struct backup_dir *d)
{
    return shard_files_remove(d) || replace_own_files(d);
}

bool backup_dir_write_manifest(struct backup_dir *d, struct manifest *m)
{
    const enum object_encoding encoding = object_store_is_encrypted(d->store) ? OBJECT_FRAMED
                                                                              : OBJECT_PLAIN;
    struct buf text = buf_new(d->mem);

    if (!await_uploads(d)) return false;
    m->is_compressed = d->is_compressed;
    manifest_encode(m, &text);
    d->may_have_manifest = true;
    const bool ok = check_written(
        d, object_store_put(d->store, MANIFEST_NAME, encoding, buf_bytes(&text)));
    buf_free(&text);
    /* The directory itself must survive a crash too. */
    return ok && (d->fd < 0 || sync_directory_at((struct path_at){d->fd, ".."}) ||
                  set_io_error(d, "sync the parent directory of"));
}

bool backup_dir_discard(struct backup_dir *d)
{
    if (d->may_have_manifest &&
        (d->has_other_writer || !object_store_delete(d->store, MANIFEST_NAME)))
        return false;
    if (!shard_files_remove(d)) return false;
    if (d->was_created) rmdir(d->path);
    return true;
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

void shard_file_prefetch(struct backup_dir *d, uint32_t shard)
{
    char name[FILE_NAME_MAX];

    format_shard_file_name(shard, name);
    object_store_prefetch(d->store, name);
}

bool shard_reader_open(struct shard_reader *s, struct backup_dir *d,
                       const struct manifest_shard *shard)
{
    char name[FILE_NAME_MAX], why[96];

    *s = (struct shard_reader){
        .dir = d, .shard = shard, .in = buf_new(d->mem), .key = buf_new(d->mem)};
    format_shard_file_name(shard->shard, name);
    if (object_reader_open(d->store, name, shard_file_encoding(d), &s->file) != OBJECT_OK)
        return set_store_error(d);
    s->position.frame.stored = object_reader_position(s->file);

    const uint64_t size = object_reader_stored_bytes(s->file);
    if (d->is_compressed || size == shard->file_bytes) return true;
    snprintf(why, sizeof why, "the file has %llu bytes, but the manifest says %llu",
             (unsigned long long)size, (unsigned long long)shard->file_bytes);
    return set_corruption_error(s, why);
}

void shard_reader_close(struct shard_reader *s)
{
    object_reader_close(s->file);
    s->file = NULL;
    buf_free(&s->in);
    buf_free(&s->key);
}

/* Appends the next frame to s->in. That frame starts at `offset` in the shard's stream. */
static bool read_frame(struct shard_reader *s, uint64_t offset)
{
    s->last_frame = (struct shard_file_frame){object_reader_position(s->file), offset};

    const enum object_result result = object_read(s->file, &s->in);
    s->at_eof = result == OBJECT_END;
    return result == OBJECT_OK || s->at_eof || set_store_error(s->dir);
}

bool shard_reader_seek(struct shard_reader *s, const struct shard_file_position *position)
{
    const struct shard_file_frame frame = position->frame;

    s->position = *position;
    s->last_frame = frame;
    s->in.len = 0;
    s->in_offset = position->offset - frame.offset;
    s->at_eof = false;
    object_reader_seek(s->file, frame.stored);
    while (s->in.len < s->in_offset) {
        if (!read_frame(s, frame.offset + s->in.len)) return false;
        if (s->at_eof) return set_invalid_data_error(s);
    }
    return true;
}

static bool fill_read_buffer(struct shard_reader *s)
{
    buf_remove_prefix(&s->in, s->in_offset);
    s->in_offset = 0;
    return read_frame(s, s->position.offset + s->in.len);
}

/* Returns whether the file ends after the trailer, at the size that the manifest gives. */
static bool check_end_of_file(struct shard_reader *s)
{
    if (!s->at_eof && !fill_read_buffer(s)) return false;
    return (s->in.len == s->in_offset && s->position.offset == s->shard->file_bytes) ||
           set_invalid_data_error(s);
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
            s->position.frame = s->last_frame;
            if (out->kind == BACKUP_KEY && s->dir->new_prefix != NULL)
                return replace_key_prefix(s, &out->key);
            return matches_manifest(s, out);
        case BACKUP_INCOMPLETE:
            if (s->at_eof) return set_invalid_data_error(s);
            if (!fill_read_buffer(s)) return false;
            break;
        case BACKUP_DONE: *end = true; return check_end_of_file(s);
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

bool shard_file_verify(struct backup_dir *d, const struct manifest_shard *shard,
                       struct progress_line *progress)
{
    struct shard_reader s;
    struct backup_record record;
    bool end = false, ok = shard_reader_open(&s, d, shard);

    while (ok && !end) {
        const uint64_t offset = s.position.offset;

        ok = shard_reader_next(&s, &record, &end);
        if (ok && !end)
            progress_add(progress, record.kind == BACKUP_KEY, s.position.offset - offset);
    }
    shard_reader_close(&s);
    return ok;
}
