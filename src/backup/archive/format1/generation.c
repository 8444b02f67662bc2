/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the segments and the file `end`. See generation.h. */
#include "backup/archive/format1/generation.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/hash.h"
#include "libclient/cluster_link.h"
#include "libclient/publish_file.h"
#include "libclient/report.h"

enum {
    SEGMENT_NAME_MAX = 32,
    IO_BYTES = 1 << 20,
    END_FILE_BYTES = 4 * 8,
    FRAME_BYTES = 4 + 8, /* The length and the checksum of a record. */
    /* `end` is overwritten in place, so a concurrent reader may need another attempt. */
    END_FILE_READ_ATTEMPTS = 3,
};

static const char *segment_name(uint64_t segment, char name[SEGMENT_NAME_MAX])
{
    snprintf(name, SEGMENT_NAME_MAX, "segment-%08" PRIu64, segment);
    return name;
}

static bool report_io_error(const struct archive_generation *g, const char *what, const char *file)
{
    return print_failure("cannot %s %s/%s: %s", what, g->path, file, strerror(errno));
}

static bool report_segment_io_error(const struct archive_generation *g, const char *what)
{
    char name[SEGMENT_NAME_MAX];

    return report_io_error(g, what, segment_name(g->position.segment, name));
}

static bool report_corruption(const struct archive_generation *g, const char *why)
{
    char name[SEGMENT_NAME_MAX];

    return print_failure("%s/%s is corrupt: %s at byte %" PRIu64, g->path,
                         segment_name(g->position.segment, name), why, g->position.offset);
}

bool generation_open(struct archive_generation *g, struct mem *mem, const char *path)
{
    *g = (struct archive_generation){.catalog = catalog_new(mem), .fd = -1, .buffer = buf_new(mem)};
    snprintf(g->path, sizeof g->path, "%s", path);
    g->dir_fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return g->dir_fd >= 0 || report_io_error(g, "open", "");
}

void generation_close(struct archive_generation *g)
{
    if (g->fd >= 0) close(g->fd);
    if (g->dir_fd >= 0) close(g->dir_fd);
    g->fd = g->dir_fd = -1;
    buf_free(&g->buffer);
    catalog_free(&g->catalog);
}

static bool open_segment(struct archive_generation *g, int flags)
{
    char name[SEGMENT_NAME_MAX];

    if (g->fd >= 0) close(g->fd);
    g->buffer.len = g->buffer_offset = 0;
    g->fd = openat(g->dir_fd, segment_name(g->position.segment, name), flags | O_CLOEXEC, 0600);
    return g->fd >= 0 || report_segment_io_error(g, "open");
}

/* ---- reading ---- */

static bool read_end_file(struct archive_generation *g)
{
    uint8_t b[END_FILE_BYTES];

    for (int i = 0; i < END_FILE_READ_ATTEMPTS; i++) {
        const int fd = openat(g->dir_fd, "end", O_RDONLY | O_CLOEXEC);
        if (fd < 0) return report_io_error(g, "open", "end");
        const ssize_t n = read(fd, b, sizeof b);
        close(fd);
        if (n == END_FILE_BYTES && load_u64le(b + 24) == hash64((struct bytes){b, 24})) {
            g->end = (struct generation_position){load_u64le(b), load_u64le(b + 8),
                                                  load_u64le(b + 16)};
            return true;
        }
        sleep_ms(1);
    }
    return print_failure("%s/end is corrupt: invalid size or checksum mismatch", g->path);
}

static bool begin_reading_segment(struct archive_generation *g, uint64_t segment)
{
    struct stat st;

    g->position = (struct generation_position){.segment = segment};
    if (!open_segment(g, O_RDONLY)) return false;
    if (fstat(g->fd, &st) != 0) return report_segment_io_error(g, "read");
    g->file_size = (uint64_t)st.st_size;
    return true;
}

bool generation_rewind(struct archive_generation *g, bool is_last_only)
{
    catalog_free(&g->catalog);
    g->prev_segment_checksum = 0;
    return read_end_file(g) && begin_reading_segment(g, is_last_only ? g->end.segment : 1);
}

/* Returns whether records remain to be read. */
static bool generation_has_more(const struct archive_generation *g)
{
    return g->position.segment < g->end.segment || g->position.offset < g->end.offset;
}

/* Reads until `len` bytes are available at g->buffer_offset. */
static bool fill_read_buffer(struct archive_generation *g, size_t len)
{
    if (len > g->file_size - g->position.offset) return report_corruption(g, "incomplete record");
    if (g->buffer.len - g->buffer_offset >= len) return true;
    buf_remove_prefix(&g->buffer, g->buffer_offset);
    g->buffer_offset = 0;
    buf_reserve(&g->buffer, len + IO_BYTES);
    while (g->buffer.len < len) {
        const ssize_t n = read(g->fd, g->buffer.at + g->buffer.len, IO_BYTES);
        if (n < 0 && errno != EINTR) return report_segment_io_error(g, "read");
        if (n == 0) return report_corruption(g, "incomplete record");
        if (n > 0) g->buffer.len += (size_t)n;
    }
    return true;
}

/* Checks that a record which begins a segment continues the previous segment. */
static bool check_segment_header(struct archive_generation *g, const struct archive_record *r)
{
    if (r->kind != ARCHIVE_HEAD || r->head.segment != g->position.segment)
        return report_corruption(g, "wrong segment header");
    if (g->prev_segment_checksum == 0 || r->head.prev_checksum == g->prev_segment_checksum)
        return true;
    char name[SEGMENT_NAME_MAX];
    return print_failure("%s/%s is corrupt: the file is truncated, or the next segment belongs to "
                         "another backup",
                         g->path, segment_name(g->position.segment - 1, name));
}

bool generation_read_record(struct archive_generation *g, struct archive_record *out)
{
    if (g->position.segment < g->end.segment && g->position.offset == g->file_size &&
        g->position.offset > 0) {
        g->prev_segment_checksum = g->position.checksum;
        if (!begin_reading_segment(g, g->position.segment + 1)) return false;
    }
    if (!fill_read_buffer(g, FRAME_BYTES)) return false;
    const size_t len = load_u32le(g->buffer.at + g->buffer_offset);
    if (!fill_read_buffer(g, FRAME_BYTES + len)) return false;
    const struct bytes body = {g->buffer.at + g->buffer_offset + 4, len};
    const uint64_t checksum = hash64_seed(body, g->position.checksum);
    if (checksum != load_u64le(body.at + len)) return report_corruption(g, "checksum mismatch");

    const enum archive_decode_result decoding = archive_record_decode(body, out);
    if (decoding == ARCHIVE_NEWER_FORMAT)
        return print_failure(
            "%s has a newer format than this version supports; use the sennit version "
            "that made the backup, or a newer one",
            g->path);
    if (decoding != ARCHIVE_DECODED) return report_corruption(g, "invalid record");
    if (g->position.offset == 0 && !check_segment_header(g, out)) return false;
    g->buffer_offset += FRAME_BYTES + len;
    g->position.offset += FRAME_BYTES + len;
    g->position.checksum = checksum;
    return generation_has_more(g) || checksum == g->end.checksum ||
           report_corruption(g, "the checksum differs from the file `end`");
}

bool generation_apply_record(struct archive_generation *g, const struct archive_record *r)
{
    return catalog_apply_record(&g->catalog, r) || report_corruption(g, "unexpected record");
}

bool generation_load_catalog(struct archive_generation *g, bool is_last_only)
{
    struct archive_record r;

    if (!generation_rewind(g, is_last_only)) return false;
    while (generation_has_more(g))
        if (!generation_read_record(g, &r) || !generation_apply_record(g, &r)) return false;
    return catalog_n_spans(&g->catalog) > 0 || report_corruption(g, "no restorable time");
}

/* ---- writing ---- */

bool generation_resume_writing(struct archive_generation *g)
{
    return open_segment(g, O_WRONLY | O_APPEND) &&
           (ftruncate(g->fd, (off_t)g->end.offset) == 0 || report_segment_io_error(g, "truncate"));
}

static bool flush_write_buffer(struct archive_generation *g)
{
    if (!write_fully(g->fd, buf_bytes(&g->buffer))) return report_segment_io_error(g, "write");
    g->buffer.len = 0;
    if (g->buffer.cap > 4 * IO_BYTES) buf_free(&g->buffer);
    return true;
}

static bool write_record(struct archive_generation *g, const struct archive_record *r)
{
    const size_t start = g->buffer.len;

    buf_put_u32(&g->buffer, 0);
    archive_record_encode(&g->buffer, r);
    const struct bytes body = {g->buffer.at + start + 4, g->buffer.len - start - 4};
    check(body.len <= UINT32_MAX);
    store_u32le(g->buffer.at + start, (uint32_t)body.len);
    g->position.checksum = hash64_seed(body, g->position.checksum);
    g->position.offset += FRAME_BYTES + body.len;
    buf_put_u64(&g->buffer, g->position.checksum);
    return g->buffer.len < IO_BYTES || flush_write_buffer(g);
}

bool generation_append_record(struct archive_generation *g, const struct archive_record *r)
{
    if (!write_record(g, r)) return false;
    if (catalog_apply_record(&g->catalog, r)) return true;
    return print_failure(
        "unexpected data in the change feed; the server may run an incompatible version");
}

/* Overwrites the file `end` and syncs it. The file is smaller than a disk sector, so a crash leaves
 * its old or its new content. */
static bool write_end_file(struct archive_generation *g)
{
    uint8_t b[END_FILE_BYTES];

    store_u64le(b, g->position.segment);
    store_u64le(b + 8, g->position.offset);
    store_u64le(b + 16, g->position.checksum);
    store_u64le(b + 24, hash64((struct bytes){b, 24}));
    const int fd = openat(g->dir_fd, "end", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) return report_io_error(g, "open", "end");
    const bool ok = (write(fd, b, sizeof b) == END_FILE_BYTES && fdatasync(fd) == 0) ||
                    report_io_error(g, "write", "end");
    close(fd);
    return ok;
}

bool generation_sync(struct archive_generation *g)
{
    if (g->position.segment == g->end.segment && g->position.offset == g->end.offset) return true;
    if (!flush_write_buffer(g)) return false;
    if (fdatasync(g->fd) != 0) return report_segment_io_error(g, "sync");
    if (!write_end_file(g)) return false;
    g->end = g->position;
    return true;
}

/* Writes the catalog again at the start of a segment. A range of restorable times (span) that can
 * still grow is written as a horizon record, so that later horizons extend it. */
static bool write_catalog_records(struct archive_generation *g)
{
    const struct archive_catalog *c = &g->catalog;
    const struct catalog_keyspace *k;
    const struct catalog_stream *s;
    bool ok = true;

    for (uint64_t at = 0; ok && (k = hmap_next_value(&c->keyspaces, &at)) != NULL;)
        ok = write_record(g, &(struct archive_record){.kind = ARCHIVE_KEYSPACE,
                                                      .name = bytes_of_str(k->name),
                                                      .policy = buf_bytes(&k->policy)});
    for (uint64_t at = 0; ok && (s = hmap_next_value(&c->streams, &at)) != NULL;) {
        const struct archive_record r = catalog_stream_record(s);
        ok = write_record(g, &r);
    }
    for (size_t i = 0; ok && i < catalog_n_spans(c); i++) {
        const bool is_open = c->is_span_open && i + 1 == catalog_n_spans(c);
        ok = write_record(g,
                          &(struct archive_record){.kind = is_open ? ARCHIVE_HORIZON : ARCHIVE_SPAN,
                                                   .span = catalog_span_at(c, i)});
    }
    return ok;
}

bool generation_begin_segment(struct archive_generation *g, uint64_t cluster)
{
    const struct archive_record head = {
        .kind = ARCHIVE_HEAD, .head = {cluster, g->position.segment + 1, g->position.checksum}};

    if (!generation_sync(g)) return false;
    g->position = (struct generation_position){.segment = head.head.segment};
    if (!open_segment(g, O_WRONLY | O_CREAT | O_TRUNC)) return false;
    if (fsync(g->dir_fd) != 0) return report_io_error(g, "sync", "");
    return generation_append_record(g, &head) && write_catalog_records(g) && generation_sync(g);
}
