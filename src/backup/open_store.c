/* SPDX-License-Identifier: Apache-2.0 */
/* Opens an object store, and chooses its backend. See objects/object_store.h. */
#include <stdio.h>

#include "backup/objects/backend.h"

enum { LOCATION_MAX = 3800 };

static bool set_location(struct object_store *s, const char *location)
{
    const size_t scheme_len = strspn(location, "abcdefghijklmnopqrstuvwxyz0123456789");
    size_t len = strlen(location);

    while (len > 1 && location[len - 1] == '/')
        len--;
    buf_put(&s->location, location, len);
    buf_put_u8(&s->location, 0);
    /* A URL may contain a password, so the message has only the scheme. */
    if (!object_location_is_s3(location) && strncmp(location + scheme_len, "://", 3) == 0)
        snprintf(s->error, sizeof s->error,
                 "%.*s:// is not supported; use a directory, or s3://BUCKET/PREFIX with the "
                 "server's URL in AWS_ENDPOINT_URL",
                 (int)scheme_len, location);
    else if (len == 0 || len > LOCATION_MAX)
        snprintf(s->error, sizeof s->error, "a backup's location must have 1 to %d bytes",
                 LOCATION_MAX);
    return s->error[0] == 0;
}

static bool load_key(struct object_store *s, const struct object_store_options *options)
{
    const char *path = options->key_file;

    if (options->key_owner != NULL) {
        s->ring = options->key_owner->ring;
        return true;
    }
    if (path == NULL) return true;
    const char *problem = secret_file_read_keys(s->mem, path, &s->ring);

    if (problem != NULL)
        snprintf(
            s->error, sizeof s->error,
            "cannot use the key file %s: %s; each key is a line of 64 hexadecimal digits, as from "
            "`openssl rand -hex 32`",
            path, problem);
    return problem == NULL;
}

struct object_store *object_store_open(struct mem *mem, const struct object_store_options *options,
                                       char error[OBJECT_ERROR_MAX])
{
    struct object_store *s = mem_alloc_zeroed(mem, sizeof *s);

    s->mem = mem;
    s->location = buf_new(mem);
    s->is_temporary = options->is_temporary;
    s->backend = object_location_is_s3(options->location) ? &bucket_backend : &directory_backend;
    if (set_location(s, options->location) && load_key(s, options) &&
        (s->backend->open == NULL || s->backend->open(s, options)))
        return s;
    memcpy(error, s->error, OBJECT_ERROR_MAX);
    object_store_close(s);
    return NULL;
}

bool object_store_replace_own_objects(struct object_store *s)
{
    s->replaces_own_objects = s->backend == &bucket_backend;
    return s->replaces_own_objects;
}
