/* SPDX-License-Identifier: Apache-2.0 */
/* Implements dump_file.h. */
#include "migrate/scan/dump_file.h"

#include <errno.h>
#include <sys/mman.h>
#include <unistd.h>

#include "data/rdb/dump.h"
#include "data/rdb/file_writer.h"
#include "migrate/spool.h"

enum { TAIL_BYTES_MAX = 2 << 20 };

struct dump_file dump_file_new(const char *directory, struct mem *mem)
{
    return (struct dump_file){.directory = directory, .fd = -1, .tail = buf_new(mem)};
}

static void discard_contents(struct dump_file *f)
{
    if (f->mapping.len > 0) munmap((void *)(uintptr_t)f->mapping.at, f->mapping.len);
    if (f->fd >= 0) close(f->fd);
    f->fd = -1;
    f->written = f->tail.len = f->mapping.len = 0;
}

void dump_file_free(struct dump_file *f)
{
    discard_contents(f);
    buf_free(&f->tail);
}

void dump_file_begin(struct dump_file *f, bool has_valkey_format)
{
    discard_contents(f);
    if (has_valkey_format)
        buf_putf(&f->tail, "VALKEY%03d", DUMP_VERSION_VALKEY);
    else
        rdb_put_header(&f->tail, DUMP_VERSION_REDIS);
}

static void write_tail(struct dump_file *f)
{
    if (f->fd < 0 && f->error == 0) f->fd = spool_file_create(f->directory);
    if (f->error == 0 && (f->fd < 0 || !spool_file_append(f->fd, &f->written, buf_bytes(&f->tail))))
        f->error = errno;
    f->tail.len = 0;
}

void dump_file_append(struct dump_file *f, struct bytes data)
{
    buf_put(&f->tail, data.at, data.len);
    if (f->tail.len >= TAIL_BYTES_MAX) write_tail(f);
}

uint64_t dump_file_size(const struct dump_file *f)
{
    return f->written + f->tail.len;
}

void dump_file_truncate(struct dump_file *f, uint64_t size)
{
    if (f->error != 0) return;
    if (size < f->written) f->written = size;
    f->tail.len = size - f->written;
}

/* The file has no checksum, because the checksum of each payload has been verified. */
static void put_end(struct dump_file *f)
{
    buf_put_u8(&f->tail, OPCODE_END);
    buf_put_u64(&f->tail, 0);
}

bool dump_file_end_on_disk(struct dump_file *f)
{
    put_end(f);
    write_tail(f);
    if (f->error == 0 && ftruncate(f->fd, (off_t)f->written) != 0) f->error = errno;
    return f->error == 0;
}

bool dump_file_end_mapped(struct dump_file *f, struct bytes *contents)
{
    if (f->written == 0) {
        put_end(f);
        *contents = buf_bytes(&f->tail);
        return f->error == 0;
    }
    if (!dump_file_end_on_disk(f)) return false;
    const void *at = mmap(NULL, f->written, PROT_READ, MAP_SHARED, f->fd, 0);
    if (at == MAP_FAILED)
        f->error = errno;
    else
        *contents = f->mapping = (struct bytes){at, f->written};
    return f->error == 0;
}
