/* SPDX-License-Identifier: Apache-2.0 */
/* Stores objects under a prefix of an S3 bucket. Reads, listings and deletes run in the caller's
 * thread, and uploads in the background (uploader.h). A restore also reads ahead (read_cache.h). */
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "backup/objects/backend.h"
#include "backup/objects/s3/read_cache.h"
#include "backup/objects/s3/text.h"
#include "backup/objects/s3/uploader.h"
#include "host/os/entropy.h"

enum { RETRY_MS = 60000, KEY_MAX_BYTES = 1024, TOKEN_MAX = 4096 };

struct bucket {
    struct s3_config config;
    struct s3_client client;
    struct uploader *uploader; /* Starts with the first writer. */
    struct read_cache *cache;  /* NULL unless it was asked for. */
    uint64_t id;               /* Marks the objects that this store has written. */
};

static bool copy_client_error(struct object_store *s)
{
    memcpy(s->error, ((struct bucket *)s->state)->client.error, sizeof s->error);
    return false;
}

static bool bucket_open(struct object_store *s, const struct object_store_options *options)
{
    struct bucket *b = s->state = mem_alloc_zeroed(s->mem, sizeof *b);
    struct s3_credentials credentials;

    const bool ok = s3_config_load(&b->config, object_store_location(s), s->error) &&
                    s3_credentials_load(&credentials, s->error) &&
                    (s3_client_init(&b->client, &b->config, &credentials,
                                    options->retry_ms != 0 ? options->retry_ms : RETRY_MS,
                                    options->is_interrupted) ||
                     copy_client_error(s));
    OPENSSL_cleanse(&credentials, sizeof credentials);
    b->id = entropy_u64();
    return ok;
}

static void bucket_close(struct object_store *s)
{
    struct bucket *b = s->state;

    uploader_stop(b->uploader);
    read_cache_close(b->cache);
    s3_client_free(&b->client);
    mem_free(s->mem, b, sizeof *b);
}

/* ---- listing and deleting ---- */

static bool request_page(struct object_store *s, const struct object_listing *listing,
                         const char *token)
{
    struct bucket *b = s->state;
    struct buf query = buf_new(s->mem);

    if (token[0] != 0) {
        buf_putf(&query, "continuation-token=");
        s3_put_url_encoded(&query, bytes_of_str(token), false);
        buf_put_u8(&query, '&');
    }
    if (listing->depth == OBJECT_LIST_CHILDREN) buf_putf(&query, "delimiter=%%2F&");
    buf_putf(&query, "list-type=2&max-keys=1000&prefix=");
    s3_put_url_encoded(&query, bytes_of_str(b->config.prefix), false);
    s3_put_url_encoded(&query, bytes_of_str(listing->prefix), false);
    buf_put_u8(&query, 0);
    const bool ok = s3_send(&b->client, &(struct s3_request){"GET", NULL, (const char *)query.at,
                                                             .result_tag = "ListBucketResult"});
    buf_free(&query);
    return ok || copy_client_error(s);
}

static struct object_entry parse_entry(const char *name, const char *size, struct bytes xml)
{
    char modified[40], storage_class[40];
    struct tm utc = {0};

    s3_xml_text(xml, "LastModified", modified, sizeof modified);
    s3_xml_text(xml, "StorageClass", storage_class, sizeof storage_class);
    return (struct object_entry){
        name, strtoull(size, NULL, 10),
        strptime(modified, "%Y-%m-%dT%H:%M:%S", &utc) != NULL ? (int64_t)timegm(&utc) * 1000 : 0,
        strcmp(storage_class, "GLACIER") == 0 || strcmp(storage_class, "DEEP_ARCHIVE") == 0};
}

/* Visits the elements <tag> of a page, whose child <name_tag> has the key. Returns false if the
 * visitor has ended the listing. */
static bool visit_entries(const struct bucket *b, const struct object_listing *listing,
                          struct bytes page, const char *tag, const char *name_tag)
{
    const size_t prefix_len = strlen(b->config.prefix);
    char key[KEY_MAX_BYTES + 1], size[24];
    struct bytes entry;

    while (s3_xml_next(&page, tag, &entry)) {
        s3_xml_text(entry, name_tag, key, sizeof key);
        if (!bytes_start_with(bytes_of_str(key), b->config.prefix)) continue;
        const char *name = key + prefix_len;
        /* Consoles represent a folder as an empty object whose key ends with a slash. */
        const bool is_folder_marker = s3_xml_text(entry, "Size", size, sizeof size) &&
                                      name[0] != 0 && name[strlen(name) - 1] == '/';
        if (!object_name_is_valid(name) || is_folder_marker ||
            !bytes_start_with(bytes_of_str(name), listing->prefix))
            continue;
        const struct object_entry parsed = parse_entry(name, size, entry);
        if (!listing->visit(listing->context, &parsed)) return false;
    }
    return true;
}

static bool bucket_list(struct object_store *s, const struct object_listing *listing)
{
    struct bucket *b = s->state;
    struct buf page = buf_new(s->mem);
    char token[TOKEN_MAX] = "", next[TOKEN_MAX], is_truncated[8];
    bool ok;

    while ((ok = request_page(s, listing, token))) {
        /* The page is copied, because the visitor may send requests. */
        buf_set(&page, buf_bytes(&b->client.reply.body));
        const struct bytes xml = buf_bytes(&page);
        s3_xml_text(xml, "IsTruncated", is_truncated, sizeof is_truncated);
        s3_xml_text(xml, "NextContinuationToken", next, sizeof next);
        if (!visit_entries(b, listing, xml, "Contents", "Key") ||
            !visit_entries(b, listing, xml, "CommonPrefixes", "Prefix") ||
            strcmp(is_truncated, "true") != 0)
            break;
        ok = next[0] != 0 && strcmp(next, token) != 0;
        if (!ok) {
            object_fail(s, OBJECT_FAILED, listing->prefix,
                        "cannot be listed: the server does not continue a truncated listing");
            break;
        }
        memcpy(token, next, sizeof token);
    }
    buf_free(&page);
    return ok;
}

static bool bucket_remove(struct object_store *s, const char *name)
{
    struct s3_client *c = &((struct bucket *)s->state)->client;

    return s3_send(c, &(struct s3_request){.method = "DELETE", .name = name}) ||
           strcmp(c->reply.code, "NoSuchKey") == 0 || copy_client_error(s);
}

static bool collect_name(void *names, const struct object_entry *entry)
{
    enum { NAMES_BYTES_MAX = 1 << 20 };

    buf_put(names, entry->name, strlen(entry->name) + 1);
    return ((struct buf *)names)->len < NAMES_BYTES_MAX;
}

/* Lists and deletes in turns, because some servers lose their place in a listing whose keys are
 * deleted. */
static bool bucket_remove_prefix(struct object_store *s, const char *prefix)
{
    struct buf names = buf_new(s->mem);
    char first[OBJECT_NAME_MAX] = "";
    bool ok;

    while ((ok = object_store_list(s, prefix, OBJECT_LIST_ALL, collect_name, &names)) &&
           names.len > 0 && strcmp(first, (const char *)names.at) != 0) {
        snprintf(first, sizeof first, "%s", (const char *)names.at);
        for (size_t at = 0; ok && at < names.len; at += strlen((const char *)names.at + at) + 1)
            ok = bucket_remove(s, (const char *)names.at + at);
        names.len = 0;
        if (!ok) break;
    }
    buf_free(&names);
    return ok;
}

/* ---- reading ---- */

static void bucket_set_cache(struct object_store *s, const char *dir)
{
    struct bucket *b = s->state;

    read_cache_close(b->cache);
    b->cache = dir != NULL ? read_cache_open(s->mem, &b->client, dir) : NULL;
}

static void bucket_prefetch(struct object_store *s, const char *name)
{
    const struct bucket *b = s->state;

    if (b->cache != NULL) read_cache_prefetch(b->cache, name, 0);
}

static enum object_result bucket_read(struct object_store *s, struct object_source *source,
                                      uint64_t offset, struct buf *out)
{
    struct bucket *b = s->state;
    struct s3_range r = s3_range_at(source->name, offset);
    const size_t before = out->len;

    if (source->is_open && offset >= source->stored_bytes) return OBJECT_OK;
    const enum object_result result = b->cache != NULL ? read_cache_read(b->cache, &r, out)
                                                       : s3_range_download(&b->client, &r, out);
    if (result != OBJECT_OK) {
        copy_client_error(s);
        return result;
    }
    if (source->is_open &&
        (r.object_bytes != source->stored_bytes || strcmp(source->etag, r.etag) != 0)) {
        out->len = before;
        return object_fail(s, OBJECT_CORRUPT, source->name, "was replaced while it was being read");
    }
    source->is_open = true;
    source->stored_bytes = r.object_bytes;
    snprintf(source->etag, sizeof source->etag, "%s", r.etag);
    return OBJECT_OK;
}

/* ---- writing ---- */

static void *bucket_begin(struct object_store *s, const char *name)
{
    struct bucket *b = s->state;

    if (b->uploader == NULL) b->uploader = uploader_start(&b->client, s->error);
    if (b->uploader == NULL) return NULL;
    return uploader_begin(b->uploader, name, b->id, s->replaces_own_objects);
}

static enum object_result bucket_poll(struct object_store *s, uint32_t wait_ms, uint32_t *n_pending)
{
    const struct bucket *b = s->state;

    return b->uploader == NULL ? OBJECT_OK : uploader_poll(b->uploader, wait_ms, n_pending);
}

const struct object_backend bucket_backend = {
    .open = bucket_open,
    .close = bucket_close,
    .list = bucket_list,
    .remove = bucket_remove,
    .remove_prefix = bucket_remove_prefix,
    .read = bucket_read,
    .set_cache = bucket_set_cache,
    .prefetch = bucket_prefetch,
    .begin = bucket_begin,
    .append = uploader_append,
    .finish = uploader_finish,
    .release = uploader_release,
    .poll = bucket_poll,
};
