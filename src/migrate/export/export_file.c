/* SPDX-License-Identifier: Apache-2.0 */
/* Buffers, patches and checksums the output of `sennit export`. See export_file.h. */
#include "migrate/export/export_file.h"

#include <errno.h>
#include <unistd.h>

#include "data/rdb/dump.h"
#include "migrate/spool.h"

enum { BUFFER_BYTES = 1 << 20, LENGTH_64_BIT_PREFIX = 0x81, COUNT_BYTES = 1 + 8 };

static void write_at(struct export_file *f, struct bytes bytes, uint64_t offset)
{
    if (f->error == 0 && !spool_file_append(f->fd, &offset, bytes)) f->error = errno;
}

/* Reads the next bytes of a flushed file into its unused buffer, and advances *offset.
 * Returns nothing at the end of the file or after a failure. */
static struct bytes read_next_chunk(struct export_file *f, uint64_t *offset)
{
    buf_reserve(&f->buffer, BUFFER_BYTES);
    while (*offset < f->flushed_bytes && f->error == 0) {
        const ssize_t n = pread(f->fd, f->buffer.at, BUFFER_BYTES, (off_t)*offset);
        if (n > 0) {
            *offset += (size_t)n;
            return (struct bytes){f->buffer.at, (size_t)n};
        }
        if (n == 0 || errno != EINTR) f->error = n == 0 ? EIO : errno;
    }
    return (struct bytes){NULL, 0};
}

uint64_t export_file_size(const struct export_file *f)
{
    return f->flushed_bytes + f->buffer.len;
}

void export_file_flush(struct export_file *f)
{
    write_at(f, buf_bytes(&f->buffer), f->flushed_bytes);
    f->flushed_bytes += f->buffer.len;
    f->buffer.len = 0;
}

void export_file_flush_if_full(struct export_file *f)
{
    if (f->buffer.len >= BUFFER_BYTES) export_file_flush(f);
}

void export_file_append(struct export_file *f, struct bytes bytes)
{
    buf_put(&f->buffer, bytes.at, bytes.len);
    export_file_flush_if_full(f);
}

struct reserved_count export_file_reserve_count(struct export_file *f)
{
    const struct reserved_count count = {export_file_size(f), 0};

    memset(buf_extend(&f->buffer, COUNT_BYTES), 0, COUNT_BYTES);
    return count;
}

void export_file_patch_count(struct export_file *f, const struct reserved_count *count)
{
    uint8_t encoded[COUNT_BYTES] = {LENGTH_64_BIT_PREFIX};

    store_u64be(encoded + 1, count->n);
    if (count->offset >= f->flushed_bytes)
        memcpy(f->buffer.at + (count->offset - f->flushed_bytes), encoded, sizeof encoded);
    else
        write_at(f, (struct bytes){encoded, sizeof encoded}, count->offset);
}

void export_file_overwrite_start(struct export_file *f, struct bytes bytes)
{
    export_file_flush(f);
    write_at(f, bytes, 0);
}

void export_file_truncate(struct export_file *f, uint64_t offset)
{
    if (offset < f->flushed_bytes) {
        if (f->error == 0 && ftruncate(f->fd, (off_t)offset) != 0) f->error = errno;
        f->flushed_bytes = offset;
    }
    f->buffer.len = (size_t)(offset - f->flushed_bytes);
}

void export_file_move_contents(struct export_file *from, struct export_file *to)
{
    uint64_t offset = 0;

    if (from->flushed_bytes > 0) export_file_flush(from);
    for (struct bytes b; from->flushed_bytes > 0 && (b = read_next_chunk(from, &offset)).len > 0;)
        export_file_append(to, b);
    export_file_append(to, buf_bytes(&from->buffer));
    export_file_truncate(from, 0);
    if (to->error == 0) to->error = from->error;
}

uint64_t export_file_crc(struct export_file *f)
{
    uint64_t offset = 0, crc = 0;

    export_file_flush(f);
    for (struct bytes b; (b = read_next_chunk(f, &offset)).len > 0;)
        crc = crc64(crc, b);
    return crc;
}
