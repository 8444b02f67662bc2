/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads the files of a backup directory.
 *
 *   DIR/shard-<n>.copy   one shard's stream (data/backup_format.h); synced first
 *   DIR/manifest         see manifest.h; written as manifest.partial, synced, renamed
 *
 * The manifest appears last, so an interrupted backup never looks complete. When reading,
 * the errors distinguish an incomplete backup, a corrupt backup, and a directory that is
 * not a backup.
 *
 * On failure, functions return false and put a message for the operator in `error`. */
#pragma once

#include "data/backup_format.h"
#include "libclient/manifest.h"

enum { BACKUP_DIR_ERROR_MAX = 4096 + 512 };

struct backup_dir {
    struct mem *mem;
    const char *path;
    int fd;
    bool was_created; /* This process created the directory, and may remove it. */
    /* If not NULL, shard_reader_next() returns each key with this keyspace as its prefix. The
     * key's own prefix is removed if `has_old_prefix` is set. */
    const char *new_prefix;
    bool has_old_prefix;
    char error[BACKUP_DIR_ERROR_MAX];
};

/* Creates the directory for a new backup. An existing directory is accepted only if
 * empty. Returns false on failure. */
MUST_USE bool backup_dir_create(struct backup_dir *d, struct mem *mem, const char *path);
/* Opens an existing backup and parses its manifest into *out. Returns false on
 * failure. */
MUST_USE bool backup_dir_open(struct backup_dir *d, struct mem *mem, const char *path,
                              struct manifest *out);
/* Closes the directory. Does nothing if *d is all zeros. */
void backup_dir_close(struct backup_dir *d);

/* Creates or truncates the file of `shard`. Returns the file descriptor, or -1 with the
 * reason in d->error. */
MUST_USE int shard_file_create(struct backup_dir *d, uint32_t shard);
/* Appends `bytes` to the file. Returns false on failure. */
MUST_USE bool shard_file_write(struct backup_dir *d, int fd, struct bytes bytes);
/* Syncs and closes the file. Returns false on failure, but always closes the file. */
MUST_USE bool shard_file_sync_and_close(struct backup_dir *d, int fd);
/* Deletes the files of the manifest's shards. */
void shard_files_remove(struct backup_dir *d, const struct manifest *m);
/* Writes the manifest durably. The backup is complete once this returns true. */
MUST_USE bool backup_dir_write_manifest(struct backup_dir *d, const struct manifest *m);
/* Deletes the files of a failed backup, and also the directory if this process created
 * it. */
void backup_dir_discard(struct backup_dir *d, const struct manifest *m);

/* ---- reading a shard's file ---- */

/* A saved position between two records of a shard file. */
struct shard_file_position {
    uint64_t offset;
    struct backup_reader reader;
};

/* Reads the records of one shard file and verifies their checksums. */
struct shard_reader {
    struct backup_dir *dir;
    const struct manifest_shard *shard;
    int fd;
    bool at_eof;
    struct buf in;
    size_t in_offset;
    struct buf key; /* The renamed key of the last record. */
    struct shard_file_position position;
};

/* Opens the file of `shard` and checks its size against the manifest. Returns false on
 * failure. Call shard_reader_close() in either case. */
MUST_USE bool shard_reader_open(struct shard_reader *s, struct backup_dir *d,
                                const struct manifest_shard *shard);
/* Closes the file and frees the buffer. */
void shard_reader_close(struct shard_reader *s);
/* Reads and verifies the next record, or sets *end if no record is left. The first and
 * last records are also compared with the manifest. Returns false on failure. */
MUST_USE bool shard_reader_next(struct shard_reader *s, struct backup_record *out, bool *end);
/* Moves the reader to a position saved earlier from `s->position`. Returns false on failure. */
MUST_USE bool shard_reader_seek(struct shard_reader *s, const struct shard_file_position *position);
