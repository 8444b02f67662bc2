/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps downloaded ranges in a file. See read_cache.h. */
#include "backup/objects/s3/read_cache.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "backup/objects/s3/downloader.h"
#include "base/hash.h"
#include "base/hmap.h"
#include "base/minmax.h"

enum {
    RANGES_AHEAD = 6,
    RANGES_MAX = 1 << 18, /* Limits the memory of the index to about 100 MB. */
};

struct cached_range {
    struct s3_range range;
    uint64_t file_offset, len;
};

struct read_cache {
    struct mem *mem;
    struct s3_client *client;
    struct downloader *downloader;
    int fd; /* -1 if there is no file. */
    uint64_t file_bytes, file_bytes_max;
    struct hmap index; /* Maps hash_range() to a struct cached_range. */
    struct buf data;   /* The bytes of the current range. */
};

/* ---- the file ---- */

static uint64_t free_bytes(int fd)
{
    struct statvfs fs;

    return fstatvfs(fd, &fs) == 0 ? (uint64_t)fs.f_bavail * fs.f_frsize : 0;
}

static void create_file(struct read_cache *c, const char *dir)
{
    char path[PATH_MAX];
    struct rlimit limit;

    if (snprintf(path, sizeof path, "%s/sennit-cache-XXXXXX", dir) >= (int)sizeof path ||
        getrlimit(RLIMIT_FSIZE, &limit) != 0 || (c->fd = mkostemp(path, O_CLOEXEC)) < 0)
        return;
    unlink(path);
    c->file_bytes_max = min_u64(free_bytes(c->fd) / 4, limit.rlim_cur);
}

static void remove_file(struct read_cache *c)
{
    void *cached;

    for (uint64_t at = 0; (cached = hmap_next_value(&c->index, &at)) != NULL;)
        mem_free(c->mem, cached, sizeof(struct cached_range));
    hmap_free(&c->index);
    if (c->fd >= 0) close(c->fd);
    c->fd = -1;
}

static uint64_t hash_range(const struct s3_range *r)
{
    return hash64_seed(bytes_of_str(r->name), r->offset);
}

static const struct cached_range *find_in_file(const struct read_cache *c, const struct s3_range *r)
{
    const struct cached_range *cached = hmap_find(&c->index, hash_range(r));

    return cached != NULL && s3_range_equal(&cached->range, r) ? cached : NULL;
}

static bool read_from_file(struct read_cache *c, struct s3_range *r)
{
    const struct cached_range *cached = find_in_file(c, r);

    if (cached == NULL) return false;
    buf_reserve(&c->data, cached->len);
    if (pread(c->fd, c->data.at, cached->len, (off_t)cached->file_offset) != (ssize_t)cached->len)
        return false;
    c->data.len = cached->len;
    *r = cached->range;
    return true;
}

static void add_to_file(struct read_cache *c, const struct s3_range *r)
{
    const size_t len = c->data.len;

    if (c->fd < 0 || c->file_bytes + len > c->file_bytes_max || c->index.count == RANGES_MAX ||
        hmap_find(&c->index, hash_range(r)) != NULL ||
        pwrite(c->fd, c->data.at, len, (off_t)c->file_bytes) != (ssize_t)len)
        return;
    struct cached_range *cached = mem_alloc(c->mem, sizeof *cached);
    *cached = (struct cached_range){*r, c->file_bytes, len};
    (void)hmap_put(&c->index, hash_range(r), cached);
    c->file_bytes += len;
}

/* ---- reading ---- */

struct read_cache *read_cache_open(struct mem *mem, struct s3_client *client, const char *dir)
{
    struct read_cache *c = mem_alloc(mem, sizeof *c);

    *c = (struct read_cache){mem,
                             client,
                             downloader_start(mem, client),
                             .fd = -1,
                             .index = hmap_new(mem),
                             .data = buf_new(mem)};
    create_file(c, dir);
    return c;
}

void read_cache_close(struct read_cache *c)
{
    if (c == NULL) return;
    downloader_stop(c->downloader);
    remove_file(c);
    buf_free(&c->data);
    mem_free(c->mem, c, sizeof *c);
}

void read_cache_prefetch(struct read_cache *c, const char *name, uint64_t offset)
{
    const struct s3_range r = s3_range_at(name, offset);

    if (find_in_file(c, &r) == NULL) downloader_request(c->downloader, &r);
}

/* Puts a range into c->data. */
static enum object_result load_range(struct read_cache *c, struct s3_range *r)
{
    c->data.len = 0;
    if (c->fd >= 0 && free_bytes(c->fd) < c->file_bytes) remove_file(c);
    if (read_from_file(c, r)) return OBJECT_OK;

    const enum object_result result = downloader_take(c->downloader, r, &c->data)
                                          ? OBJECT_OK
                                          : s3_range_download(c->client, r, &c->data);
    if (result == OBJECT_OK) add_to_file(c, r);
    return result;
}

enum object_result read_cache_read(struct read_cache *c, struct s3_range *r, struct buf *out)
{
    const uint64_t n_skipped = r->offset % S3_RANGE_BYTES;
    struct s3_range whole = s3_range_at(r->name, r->offset - n_skipped);
    const enum object_result result = load_range(c, &whole);

    if (result != OBJECT_OK) return result;
    for (uint64_t i = 1;
         i <= RANGES_AHEAD && whole.offset + i * S3_RANGE_BYTES < whole.object_bytes; i++)
        read_cache_prefetch(c, r->name, whole.offset + i * S3_RANGE_BYTES);
    /* A connection may have ended before the end of the range. */
    if (c->data.len <= n_skipped) return s3_range_download(c->client, r, out);
    buf_put(out, c->data.at + n_skipped, c->data.len - n_skipped);
    whole.offset = r->offset;
    *r = whole;
    return OBJECT_OK;
}
