/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes DIR/IDENTITY. See identity_file.h. */
#include "host/engine/identity_file.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/hash.h"
#include "host/os/memory.h"
#include "meta/meta.h"

enum { HAS_PEERS = 1, HAS_CHECKSUMS = 2, HAS_CORRUPT_FILE = 4 };
enum { CHECKSUM_OFFSET = IDENTITY_FILE_BYTES - sizeof(uint64_t) };

static_assert(48 + META_NAME_MAX + META_ADDRESS_MAX <= IDENTITY_RECORD_MAX,
              "the identity record fits");

struct identity_file identity_file_read(const char *path)
{
    uint8_t sector[IDENTITY_FILE_BYTES], flags;
    struct identity_file f = {0};
    struct bytes record;
    const int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0) return f;
    const bool is_complete = read(fd, sector, sizeof sector) == sizeof sector;
    close(fd);
    struct cursor in = cursor_of((struct bytes){sector, CHECKSUM_OFFSET});
    if (!is_complete ||
        load_u64le(sector + CHECKSUM_OFFSET) != hash64((struct bytes){sector, CHECKSUM_OFFSET}) ||
        !get_u64(&in, &f.commit) || !get_u8(&in, &flags) || !get_blob(&in, &record) ||
        record.len > sizeof f.record)
        return (struct identity_file){0};
    f.has_peers = (flags & HAS_PEERS) != 0;
    f.has_checksums = (flags & HAS_CHECKSUMS) != 0;
    f.has_corrupt_file = (flags & HAS_CORRUPT_FILE) != 0;
    f.record_len = record.len;
    memcpy(f.record, record.at, record.len);
    return f;
}

int identity_file_write(int fd, const struct identity_file *f)
{
    struct mem mem = memory_malloc_allocator();
    struct buf out = buf_new(&mem);

    buf_put_u64(&out, f->commit);
    buf_put_u8(&out, (f->has_peers ? HAS_PEERS : 0) | (f->has_checksums ? HAS_CHECKSUMS : 0) |
                         (f->has_corrupt_file ? HAS_CORRUPT_FILE : 0));
    buf_put_blob(&out, (struct bytes){f->record, f->record_len});
    const size_t padding = CHECKSUM_OFFSET - out.len;
    memset(buf_extend(&out, padding), 0, padding);
    buf_put_u64(&out, hash64(buf_bytes(&out)));
    const ssize_t written = pwrite(fd, out.at, out.len, 0);
    const int error = written < 0 ? errno : written < IDENTITY_FILE_BYTES ? ENOSPC : 0;
    buf_free(&out);
    return error;
}
