/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes the records of an RDB file. file.h describes the format. */
#include "data/rdb/file_writer.h"

#include <inttypes.h>

#include "data/rdb/dump.h"

void rdb_put_header(struct buf *out, uint32_t version)
{
    buf_putf(out, "REDIS%04" PRIu32, version);
}

void rdb_put_aux(struct buf *out, struct bytes name, struct bytes value)
{
    buf_put_u8(out, OPCODE_AUX);
    dump_put_string(out, name);
    dump_put_string(out, value);
}

void rdb_put_function(struct buf *out, struct bytes code)
{
    buf_put_u8(out, OPCODE_FUNCTION);
    dump_put_string(out, code);
}

void rdb_put_database(struct buf *out, uint64_t database)
{
    buf_put_u8(out, OPCODE_DATABASE);
    dump_put_length(out, database);
}

void rdb_put_key_header(struct buf *out, uint8_t kind, struct bytes key, int64_t expiry_ms)
{
    if (expiry_ms != 0) {
        buf_put_u8(out, OPCODE_EXPIRY_MS);
        buf_put_u64(out, (uint64_t)expiry_ms);
    }
    buf_put_u8(out, kind);
    dump_put_string(out, key);
}

void rdb_put_end(struct buf *out, uint64_t crc)
{
    const uint8_t end = OPCODE_END;

    buf_put_u8(out, end);
    buf_put_u64(out, crc64(crc, (struct bytes){&end, 1}));
}
