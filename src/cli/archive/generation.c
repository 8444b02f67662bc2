/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the segments and the file `end`. See generation.h. */
#include "cli/archive/generation.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/hash.h"
#include "cli/link.h"

enum {
    NAME_BYTES = 32,
    IO_BYTES = 1 << 20,
    END_BYTES = 4 * 8,
    FRAME_BYTES = 4 + 8, /* The length and the checksum of a record. */
    /* `end` is overwritten in place, so a concurrent reader may need another attempt. */
    END_ATTEMPTS = 3,
};

static const char *segment_name(uint64_t segment, char name[NAME_BYTES])
{
    snprintf(name, NAME_BYTES, "segment-%08" PRIu64, segment);
    return name;
}

static bool fail(const struct generation *g, const char *what, const char *file)
{
    problem("cannot %s %s/%s: %s", what, g->path, file, strerror(errno));
    return false;
}

static bool fail_segment(const struct generation *g, const char *what)
{
    char name[NAME_BYTES];

    return fail(g, what, segment_name(g->at.segment, name));
}

static bool corrupt(const struct generation *g, const char *why)
{
    char name[NAME_BYTES];

    problem("%s/%s is corrupt: %s at byte %" PRIu64, g->path, segment_name(g->at.segment, name),
            why, g->at.size);
    return false;
}

bool generation_open(struct generation *g, struct mem *mem, const char *path)
{
    *g = (struct generation){.catalog = catalog_new(mem), .fd = -1, .bytes = buf_new(mem)};
    snprintf(g->path, sizeof g->path, "%s", path);
    g->dir_fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return g->dir_fd >= 0 || fail(g, "open", "");
}

void generation_close(struct generation *g)
{
    if (g->fd >= 0) close(g->fd);
    if (g->dir_fd >= 0) close(g->dir_fd);
    g->fd = g->dir_fd = -1;
    buf_free(&g->bytes);
    catalog_free(&g->catalog);
}

static bool open_segment(struct generation *g, int flags)
{
    char name[NAME_BYTES];

    if (g->fd >= 0) close(g->fd);
    g->bytes.len = g->bytes_at = 0;
    g->fd = openat(g->dir_fd, segment_name(g->at.segment, name), flags | O_CLOEXEC, 0600);
    return g->fd >= 0 || fail_segment(g, "open");
}

/* ---- reading ---- */

static bool read_end(struct generation *g)
{
    uint8_t b[END_BYTES];

    for (int i = 0; i < END_ATTEMPTS; i++) {
        const int fd = openat(g->dir_fd, "end", O_RDONLY | O_CLOEXEC);
        if (fd < 0) return fail(g, "open", "end");
        const ssize_t n = read(fd, b, sizeof b);
        close(fd);
        if (n == END_BYTES && load_u64le(b + 24) == hash64((struct bytes){b, 24})) {
            g->end = (struct generation_end){load_u64le(b), load_u64le(b + 8), load_u64le(b + 16)};
            return true;
        }
        sleep_ms(1);
    }
    problem("%s/end is corrupt: invalid size or checksum mismatch", g->path);
    return false;
}

static bool begin_reading(struct generation *g, uint64_t segment)
{
    struct stat st;

    g->at = (struct generation_end){.segment = segment};
    if (!open_segment(g, O_RDONLY)) return false;
    if (fstat(g->fd, &st) != 0) return fail_segment(g, "read");
    g->file_size = (uint64_t)st.st_size;
    return true;
}

bool generation_rewind(struct generation *g, bool is_last_only)
{
    catalog_free(&g->catalog);
    g->previous = 0;
    return read_end(g) && begin_reading(g, is_last_only ? g->end.segment : 1);
}

bool generation_has_more(const struct generation *g)
{
    return g->at.segment < g->end.segment || g->at.size < g->end.size;
}

/* Reads until `len` bytes are available at g->bytes_at. */
static bool fill(struct generation *g, size_t len)
{
    if (len > g->file_size - g->at.size) return corrupt(g, "incomplete record");
    if (g->bytes.len - g->bytes_at >= len) return true;
    buf_remove_prefix(&g->bytes, g->bytes_at);
    g->bytes_at = 0;
    buf_reserve(&g->bytes, len + IO_BYTES);
    while (g->bytes.len < len) {
        const ssize_t n = read(g->fd, g->bytes.at + g->bytes.len, IO_BYTES);
        if (n < 0 && errno != EINTR) return fail_segment(g, "read");
        if (n == 0) return corrupt(g, "incomplete record");
        if (n > 0) g->bytes.len += (size_t)n;
    }
    return true;
}

/* Checks that a record which begins a segment continues the previous segment. */
static bool check_head(struct generation *g, const struct archive_record *r)
{
    if (r->kind != ARCHIVE_HEAD || r->head.segment != g->at.segment)
        return corrupt(g, "wrong segment header");
    if (g->previous == 0 || r->head.previous == g->previous) return true;
    char name[NAME_BYTES];
    problem("%s/%s is corrupt: the file is truncated, or the next segment belongs to "
            "another backup",
            g->path, segment_name(g->at.segment - 1, name));
    return false;
}

bool generation_read(struct generation *g, struct archive_record *out)
{
    if (g->at.segment < g->end.segment && g->at.size == g->file_size && g->at.size > 0) {
        g->previous = g->at.checksum;
        if (!begin_reading(g, g->at.segment + 1)) return false;
    }
    if (!fill(g, FRAME_BYTES)) return false;
    const size_t len = load_u32le(g->bytes.at + g->bytes_at);
    if (!fill(g, FRAME_BYTES + len)) return false;
    const struct bytes body = {g->bytes.at + g->bytes_at + 4, len};
    const uint64_t checksum = hash64_seed(body, g->at.checksum);
    if (checksum != load_u64le(body.at + len)) return corrupt(g, "checksum mismatch");

    const enum archive_decoding decoding = archive_record_decode(body, out);
    if (decoding == ARCHIVE_NEWER) {
        problem("%s has a newer format than this version supports; use the sennit version "
                "that made the backup, or a newer one",
                g->path);
        return false;
    }
    if (decoding != ARCHIVE_DECODED) return corrupt(g, "invalid record");
    if (g->at.size == 0 && !check_head(g, out)) return false;
    g->bytes_at += FRAME_BYTES + len;
    g->at.size += FRAME_BYTES + len;
    g->at.checksum = checksum;
    return generation_has_more(g) || checksum == g->end.checksum ||
           corrupt(g, "the checksum differs from the file `end`");
}

bool generation_apply(struct generation *g, const struct archive_record *r)
{
    return catalog_apply(&g->catalog, r) || corrupt(g, "unexpected record");
}

bool generation_load(struct generation *g, bool is_last_only)
{
    struct archive_record r;

    if (!generation_rewind(g, is_last_only)) return false;
    while (generation_has_more(g))
        if (!generation_read(g, &r) || !generation_apply(g, &r)) return false;
    return catalog_n_spans(&g->catalog) > 0 || corrupt(g, "no restorable time");
}

/* ---- writing ---- */

bool generation_resume(struct generation *g)
{
    return open_segment(g, O_WRONLY | O_APPEND) &&
           (ftruncate(g->fd, (off_t)g->end.size) == 0 || fail_segment(g, "truncate"));
}

static bool flush(struct generation *g)
{
    for (size_t done = 0; done < g->bytes.len;) {
        const ssize_t n = write(g->fd, g->bytes.at + done, g->bytes.len - done);
        if (n < 0 && errno != EINTR) return fail_segment(g, "write");
        if (n > 0) done += (size_t)n;
    }
    g->bytes.len = 0;
    if (g->bytes.cap > 4 * IO_BYTES) buf_free(&g->bytes);
    return true;
}

static bool put_record(struct generation *g, const struct archive_record *r)
{
    const size_t start = g->bytes.len;

    buf_put_u32(&g->bytes, 0);
    archive_record_encode(&g->bytes, r);
    const struct bytes body = {g->bytes.at + start + 4, g->bytes.len - start - 4};
    check(body.len <= UINT32_MAX);
    store_u32le(g->bytes.at + start, (uint32_t)body.len);
    g->at.checksum = hash64_seed(body, g->at.checksum);
    g->at.size += FRAME_BYTES + body.len;
    buf_put_u64(&g->bytes, g->at.checksum);
    return g->bytes.len < IO_BYTES || flush(g);
}

bool generation_append(struct generation *g, const struct archive_record *r)
{
    if (!put_record(g, r)) return false;
    if (catalog_apply(&g->catalog, r)) return true;
    problem("unexpected data in the change feed; the server may run an incompatible version");
    return false;
}

/* The file is smaller than a disk sector, so a crash leaves its old or its new content. */
static bool write_end(struct generation *g)
{
    uint8_t b[END_BYTES];

    store_u64le(b, g->at.segment);
    store_u64le(b + 8, g->at.size);
    store_u64le(b + 16, g->at.checksum);
    store_u64le(b + 24, hash64((struct bytes){b, 24}));
    const int fd = openat(g->dir_fd, "end", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) return fail(g, "open", "end");
    const bool good = (write(fd, b, sizeof b) == END_BYTES && fdatasync(fd) == 0) ||
                      fail(g, "write", "end");
    close(fd);
    return good;
}

bool generation_sync(struct generation *g)
{
    if (g->at.segment == g->end.segment && g->at.size == g->end.size) return true;
    if (!flush(g)) return false;
    if (fdatasync(g->fd) != 0) return fail_segment(g, "sync");
    if (!write_end(g)) return false;
    g->end = g->at;
    return true;
}

/* Repeats the catalog. An open span is repeated as a horizon, which keeps the span open. */
static bool put_catalog(struct generation *g)
{
    const struct catalog *c = &g->catalog;
    const struct catalog_keyspace *k;
    const struct catalog_stream *s;
    bool good = true;

    for (uint64_t at = 0; good && (k = catalog_next(&c->keyspaces, &at)) != NULL;)
        good = put_record(g, &(struct archive_record){.kind = ARCHIVE_KEYSPACE,
                                                      .name = bytes_of_str(k->name),
                                                      .policy = buf_bytes(&k->policy)});
    for (uint64_t at = 0; good && (s = catalog_next(&c->streams, &at)) != NULL;) {
        const struct archive_record r = catalog_stream_record(s);
        good = put_record(g, &r);
    }
    for (size_t i = 0; good && i < catalog_n_spans(c); i++) {
        const bool is_open = c->is_span_open && i + 1 == catalog_n_spans(c);
        good = put_record(g,
                          &(struct archive_record){.kind = is_open ? ARCHIVE_HORIZON : ARCHIVE_SPAN,
                                                   .span = catalog_span(c, i)});
    }
    return good;
}

bool generation_next_segment(struct generation *g, uint64_t cluster)
{
    const struct archive_record head = {.kind = ARCHIVE_HEAD,
                                        .head = {cluster, g->at.segment + 1, g->at.checksum}};

    if (!generation_sync(g)) return false;
    g->at = (struct generation_end){.segment = head.head.segment};
    if (!open_segment(g, O_WRONLY | O_CREAT | O_TRUNC)) return false;
    if (fsync(g->dir_fd) != 0) return fail(g, "sync", "");
    return generation_append(g, &head) && put_catalog(g) && generation_sync(g);
}
