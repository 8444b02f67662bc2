/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads the files of a backup, in a directory or on S3 (objects/object_store.h).
 *
 *   DIR/shard-<n>.copy   one shard's stream (data/backup_format.h)
 *   DIR/manifest         see manifest.h
 *
 * In a compressed backup, the shard files are framed objects. The manifest stays plain text unless
 * the backup is encrypted.
 *
 * The manifest appears last, so an interrupted backup never looks complete. When reading,
 * the errors distinguish an incomplete backup, a corrupt backup, and a directory that is
 * not a backup.
 *
 * On failure, functions return false and put a message for the operator in `error`. */
#pragma once

#include "backup/objects/object_store.h"
#include "data/backup_format.h"
#include "libclient/manifest.h"
#include "libclient/output/progress.h"

enum { BACKUP_DIR_ERROR_MAX = OBJECT_ERROR_MAX };

struct backup_dir {
    struct mem *mem;
    const char *path;
    struct object_store *store;
    int fd; /* The directory, or -1 on S3. */
    bool is_compressed;
    bool was_created;       /* This process created the directory, and may remove it. */
    bool may_have_manifest; /* This process has tried to write the manifest. */
    bool has_other_writer;  /* Another process has taken the name of one of the backup's files. */
    struct buf shards;      /* A u32 for each shard whose file this process has created. */
    /* If not NULL, shard_reader_next() returns each key with this keyspace as its prefix. The
     * key's own prefix is removed if `has_old_prefix` is set. */
    const char *new_prefix;
    bool has_old_prefix;
    char error[BACKUP_DIR_ERROR_MAX];
};

/* Reads the key file, which may be NULL, and the credentials. Follow with backup_dir_begin() or
 * backup_dir_read_manifest(). */
MUST_USE bool backup_dir_init(struct backup_dir *d, struct mem *mem, const char *path,
                              const char *key_file);
/* Creates the directory for a new backup. An existing directory is accepted only if empty. An
 * encrypted backup must be compressed. */
MUST_USE bool backup_dir_begin(struct backup_dir *d, bool is_compressed);
/* Parses the manifest of an existing backup into *out. */
MUST_USE bool backup_dir_read_manifest(struct backup_dir *d, struct manifest *out);
/* Initializes *d and begins a backup that is not compressed, encrypted or synced. */
MUST_USE bool backup_dir_create_temporary(struct backup_dir *d, struct mem *mem, const char *path);
/* Initializes *d and reads the manifest of a backup that is not encrypted. */
MUST_USE bool backup_dir_open(struct backup_dir *d, struct mem *mem, const char *path,
                              struct manifest *out);
/* Closes the directory. Does nothing if *d is all zeros. */
void backup_dir_close(struct backup_dir *d);

/* Creates the file of `shard`, in place of the file of an earlier call. Returns NULL on
 * failure. */
MUST_USE struct object_writer *shard_file_create(struct backup_dir *d, uint32_t shard);
/* Appends `bytes` to the file. */
MUST_USE bool shard_file_write(struct backup_dir *d, struct object_writer *file,
                               struct bytes bytes);
/* Frees the writer. A complete file becomes durable before the manifest does. Returns false if the
 * file is not complete, or on failure. */
MUST_USE bool shard_file_close(struct backup_dir *d, struct object_writer *file, bool is_complete);
/* Prepares another attempt, by deleting the shard files that this process has created. If a bucket
 * refuses that, the next attempt replaces the files that it needs. */
MUST_USE bool backup_dir_restart(struct backup_dir *d);
/* Writes the manifest durably. The backup is complete once this returns true. */
MUST_USE bool backup_dir_write_manifest(struct backup_dir *d, struct manifest *m);
/* Deletes the files of a failed backup, and also the directory if this process created it. Returns
 * false if files may remain. */
MUST_USE bool backup_dir_discard(struct backup_dir *d);

/* ---- reading a shard's file ---- */

/* The start of a frame: in the stored object, and in the shard's stream. */
struct shard_file_frame {
    struct object_position stored;
    uint64_t offset;
};

/* A saved position between two records of a shard file. */
struct shard_file_position {
    uint64_t offset;
    struct backup_reader reader;
    struct shard_file_frame frame; /* The frame from which `offset` is reached. */
};

/* Reads the records of one shard file and verifies their checksums. */
struct shard_reader {
    struct backup_dir *dir;
    const struct manifest_shard *shard;
    struct object_reader *file;
    struct shard_file_frame last_frame; /* The frame at the end of `in`. */
    bool at_eof;
    struct buf in;
    size_t in_offset;
    struct buf key; /* The renamed key of the last record. */
    struct shard_file_position position;
};

/* Starts to download the file of `shard`, if the store has a cache. */
void shard_file_prefetch(struct backup_dir *d, uint32_t shard);
/* Opens the file of `shard` and checks the size of a plain file against the manifest. Returns
 * false on failure. Call shard_reader_close() in either case. */
MUST_USE bool shard_reader_open(struct shard_reader *s, struct backup_dir *d,
                                const struct manifest_shard *shard);
/* Closes the file and frees the buffer. */
void shard_reader_close(struct shard_reader *s);
/* Reads and verifies the next record, or sets *end if no record is left. The first and
 * last records are also compared with the manifest. Returns false on failure. */
MUST_USE bool shard_reader_next(struct shard_reader *s, struct backup_record *out, bool *end);
/* Reads and verifies a whole shard file. Returns false and sets d->error on failure. */
MUST_USE bool shard_file_verify(struct backup_dir *d, const struct manifest_shard *shard,
                                struct progress_line *progress);
/* Moves the reader to a position saved earlier from `s->position`. Returns false on failure. */
MUST_USE bool shard_reader_seek(struct shard_reader *s, const struct shard_file_position *position);
