/* SPDX-License-Identifier: Apache-2.0 */
/* copy_files - the directory of a backup: written so that it looks whole only when it is,
 * and read so that what is not whole is told from what is no backup.
 *
 *   DIR/shard-<n>.copy   the stream of one shard (data/backup_format.h), written first and synced
 *   DIR/manifest         cli/backup/manifest.h: written as manifest.partial, synced, then renamed
 *
 * Errors   false, with a text for the operator in `error`
 */
#pragma once

#include "cli/backup/manifest.h"
#include "data/backup_format.h"

enum { COPY_PATH_MAX = 4096, COPY_ERROR_MAX = 4096 + 512 };

struct backup_dir {
    struct mem *mem;
    const char *path;
    int fd;
    bool made; /* by us, so that we may remove it again */
    char error[COPY_ERROR_MAX];
};

/* A new directory, or one that is there and empty. */
MUST_USE bool backup_dir_create(struct backup_dir *d, struct mem *mem, const char *path);
/* One that is there, with its manifest. */
MUST_USE bool backup_dir_open(struct backup_dir *d, struct mem *mem, const char *path,
                              struct manifest *out);
void backup_dir_close(struct backup_dir *d);

/* The file of a shard, empty again if it was there; -1: see error. */
MUST_USE int shard_file_create(struct backup_dir *d, uint32_t shard);
MUST_USE bool shard_file_write(struct backup_dir *d, int fd, struct bytes bytes);
MUST_USE bool shard_file_finish(struct backup_dir *d,
                                int fd); /* synced; closed in any case */
/* The backup is whole once this is true. */
MUST_USE bool backup_dir_finish(struct backup_dir *d, const struct manifest *m);
/* Takes back what was written of one that will not be whole. */
void backup_dir_discard(struct backup_dir *d, const struct manifest *m);

/* ---- reading a shard's file ---- */

struct shard_file_position { /* a place between two records */
    uint64_t offset;
    struct backup_reader reader;
};

struct shard_reader {
    struct backup_dir *dir;
    const struct manifest_shard *shard;
    int fd;
    bool at_end; /* of the file */
    struct buf in;
    size_t in_at;
    struct shard_file_position at;
};

MUST_USE bool shard_reader_open(struct shard_reader *s, struct backup_dir *d,
                                const struct manifest_shard *shard);
void shard_reader_close(struct shard_reader *s);
/* The next record, checked: HEAD and END against the manifest, too.  *end: there was none. */
MUST_USE bool shard_reader_next(struct shard_reader *s, struct backup_record *out,
                                bool *end);
MUST_USE bool shard_reader_seek(struct shard_reader *s,
                                const struct shard_file_position *mark);
