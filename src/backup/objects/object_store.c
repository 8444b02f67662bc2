/* SPDX-License-Identifier: Apache-2.0 */
/* Passes listings and deletes to the backend of an object store. See object_store.h. */
#include <openssl/crypto.h>
#include <stdarg.h>
#include <stdio.h>
#include <strings.h>

#include "backup/objects/backend.h"

enum object_result object_fail(struct object_store *s, enum object_result result, const char *name,
                               const char *format, ...)
{
    const size_t len = (size_t)snprintf(s->error, sizeof s->error, "%s/%s ",
                                        object_store_location(s), name);
    va_list args;

    va_start(args, format);
    vsnprintf(s->error + len, sizeof s->error - len, format, args);
    va_end(args);
    return result;
}

bool object_name_is_valid(const char *name)
{
    char path[OBJECT_NAME_MAX + 2];

    return name[0] != 0 && snprintf(path, sizeof path, "/%s/", name) < (int)sizeof path &&
           name[0] != '/' && strstr(path, "/./") == NULL && strstr(path, "/../") == NULL;
}

void object_check_name(const char *name)
{
    check(object_name_is_valid(name) && name[strlen(name) - 1] != '/');
}

bool object_location_is_s3(const char *location)
{
    return strncasecmp(location, "s3://", 5) == 0;
}

void object_store_close(struct object_store *s)
{
    if (s == NULL) return;
    if (s->state != NULL) s->backend->close(s);
    buf_free(&s->location);
    OPENSSL_cleanse(&s->ring, sizeof s->ring);
    mem_free(s->mem, s, sizeof *s);
}

const char *object_store_error(const struct object_store *s)
{
    return s->error;
}

const char *object_store_location(const struct object_store *s)
{
    return (const char *)s->location.at;
}

bool object_store_can_flush(const struct object_store *s)
{
    return s->backend->flush != NULL;
}

bool object_store_is_encrypted(const struct object_store *s)
{
    return s->ring.n > 0;
}

void object_store_allow_unencrypted(struct object_store *s)
{
    s->allows_unencrypted = true;
}

bool object_store_accepts_unencrypted(const struct object_store *s)
{
    return s->ring.n == 0 || s->allows_unencrypted;
}

bool object_store_list(struct object_store *s, const char *prefix, enum object_depth depth,
                       bool (*visit)(void *context, const struct object_entry *entry),
                       void *context)
{
    check(strlen(prefix) < OBJECT_NAME_MAX);
    return s->backend->list(s, &(struct object_listing){prefix, depth, visit, context});
}

bool object_store_delete(struct object_store *s, const char *name)
{
    object_check_name(name);
    return s->backend->remove(s, name);
}

bool object_store_delete_prefix(struct object_store *s, const char *prefix)
{
    check(strlen(prefix) < OBJECT_NAME_MAX);
    return s->backend->remove_prefix(s, prefix);
}

void object_store_set_cache(struct object_store *s, const char *dir)
{
    if (s->backend->set_cache != NULL) s->backend->set_cache(s, dir);
}

void object_store_prefetch(struct object_store *s, const char *name)
{
    object_check_name(name);
    if (s->backend->prefetch != NULL) s->backend->prefetch(s, name);
}

enum object_result object_store_poll(struct object_store *s, uint32_t wait_ms, uint32_t *n_pending)
{
    *n_pending = 0;
    return s->backend->poll == NULL ? OBJECT_OK : s->backend->poll(s, wait_ms, n_pending);
}
