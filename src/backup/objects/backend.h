/* SPDX-License-Identifier: Apache-2.0 */
/* The state of an object store, and the operations in which a directory and S3 differ. A backend
 * stores bytes as they are, and knows nothing about frames. */
#pragma once

#include "backup/objects/object_store.h"
#include "backup/objects/secret_file.h"

struct object_store {
    struct mem *mem;
    const struct object_backend *backend;
    void *state;         /* Belongs to the backend. */
    struct buf location; /* A C string. */
    bool is_temporary, allows_unencrypted, replaces_own_objects;
    struct key_ring ring; /* Empty without a key file. */
    char error[OBJECT_ERROR_MAX];
};

struct object_listing {
    const char *prefix;
    enum object_depth depth;
    bool (*visit)(void *context, const struct object_entry *entry);
    void *context;
};

/* An object that is being read. */
struct object_source {
    char name[OBJECT_NAME_MAX];
    bool is_open; /* The first read has succeeded, and has set the following fields. */
    uint64_t stored_bytes;
    int fd;         /* In a directory, else -1. */
    char etag[128]; /* On S3. */
};

/* Each operation sets the store's error when it fails. `upload` is the result of begin(). */
struct object_backend {
    bool (*open)(struct object_store *s, const struct object_store_options *options);
    void (*close)(struct object_store *s);
    bool (*list)(struct object_store *s, const struct object_listing *listing);
    bool (*remove)(struct object_store *s, const char *name);
    bool (*remove_prefix)(struct object_store *s, const char *prefix);
    /* Appends some of the bytes at `offset`, or none at the end of the object. */
    enum object_result (*read)(struct object_store *s, struct object_source *source,
                               uint64_t offset, struct buf *out);
    void (*set_cache)(struct object_store *s, const char *dir); /* May be NULL. */
    void (*prefetch)(struct object_store *s, const char *name); /* May be NULL. */
    void *(*begin)(struct object_store *s, const char *name);
    bool (*append)(void *upload, struct bytes bytes);
    enum object_result (*flush)(void *upload); /* May be NULL. */
    enum object_result (*finish)(void *upload);
    void (*release)(void *upload);
    /* NULL if finish() leaves no work in the background. */
    enum object_result (*poll)(struct object_store *s, uint32_t wait_ms, uint32_t *n_pending);
};

extern const struct object_backend directory_backend, bucket_backend;

/* Sets the store's error to "LOCATION/NAME " and the formatted text. Returns `result`. */
enum object_result object_fail(struct object_store *s, enum object_result result, const char *name,
                               const char *format, ...) PRINTF_LIKE(4, 5);
/* Returns whether `name` is a valid name of an object, or such a name and a slash. */
bool object_name_is_valid(const char *name);
/* Aborts unless `name` is a valid name of an object. */
void object_check_name(const char *name);
