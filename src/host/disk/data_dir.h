/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, locks and checks the data directory, which holds all files of a server.
 *
 *      DIR/FORMAT       "sennit 2\n", the version of this layout
 *      DIR/LOCK         locked (flock) by the server, and contains its process id
 *      DIR/.gitignore   makes git ignore the whole directory
 *      DIR/admin.sock   the admin socket, while the server runs (loop/admin_socket.c)
 *      DIR/wal/         WAL segments (wal-%08x) and the reserve file (wal_file.h)
 *      DIR/IDENTITY     what the server needs if its store is lost (engine/identity_file.h)
 *      DIR/store/       the files of the storage engine (engine/store_dir.h)
 *      DIR/rollback/    writes discarded after a change of leader; created on demand
 *
 * An error comes with a message and an exit code. The code is 2 if the operator named an
 * unsuitable directory, and 1 for a system error. */
#pragma once

#include "base/check.h"
#include "wal/wal.h"

/* The formats differ only in the storage engine: LMDB or RocksDB. */
enum { DATA_DIR_FORMAT_LMDB = 1, DATA_DIR_FORMAT = 2 };
enum { DATA_DIR_ERROR_MAX = 5000, DATA_DIR_PATH_MAX = 4200 };

struct data_dir {
    char path[DATA_DIR_PATH_MAX]; /* Absolute path of the directory. */
    char wal[DATA_DIR_PATH_MAX], store[DATA_DIR_PATH_MAX], rollback[DATA_DIR_PATH_MAX];
    char admin_socket[DATA_DIR_PATH_MAX];
    int lock_fd;
    unsigned format;
    /* The directory was just created or was empty, so it has no earlier server state. */
    bool is_new;
    struct wal_file *wal_files; /* The WAL segments found in the directory, unsorted. */
    uint32_t n_wal_files;
};

struct data_dir_error {
    int exit_code;
    char text[DATA_DIR_ERROR_MAX];
};

/* Creates the directory if necessary, locks it, checks its format and lists the WAL
 * segments. On failure, returns false and fills in `why`. */
MUST_USE bool data_dir_open(struct data_dir *d, const char *path, struct data_dir_error *why);
/* Like data_dir_open(), but fails if `path` is not a data directory yet. */
MUST_USE bool data_dir_open_existing(struct data_dir *d, const char *path,
                                     struct data_dir_error *why);
/* Writes `format` to the FORMAT file, unless the file already has that value. Returns 0 or an
 * errno. */
int data_dir_set_format(struct data_dir *d, unsigned format);
/* Updates `d->wal_files` from the directory. Returns false and sets `why` on an error. */
MUST_USE bool data_dir_list_wal_files(struct data_dir *d, struct data_dir_error *why);
/* Fills in `why`, and returns false. */
bool data_dir_error_set(struct data_dir_error *why, int exit_code, const char *format, ...)
    PRINTF_LIKE(3, 4);
/* Syncs the directories, so that their entries survive a power failure. Call this after
 * the storage engine has created its files. On failure, returns false and fills in
 * `why`. */
MUST_USE bool data_dir_sync(const struct data_dir *d, struct data_dir_error *why);
/* Releases the lock and frees the list of WAL segments. */
void data_dir_close(struct data_dir *d);
