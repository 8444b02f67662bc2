/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes the records of an RDB file (file.h). Each function appends to `out`. The caller
 * writes the bytes to the file, and passes all of them through crc64() (dump.h). */
#pragma once

#include "base/buf.h"

/* Appends the header. `version` must be at least the version in the DUMP payload of every
 * value in the file, and at least 10 if the file has functions. */
void rdb_put_header(struct buf *out, uint32_t version);
/* Appends an auxiliary field, which describes the file. */
void rdb_put_aux(struct buf *out, struct bytes name, struct bytes value);
/* Appends the source code of a function library. */
void rdb_put_function(struct buf *out, struct bytes code);
/* Selects the database of the following keys. */
void rdb_put_database(struct buf *out, uint64_t database);
/* Appends the start of a key. `kind` is the first byte of the value's DUMP payload, and
 * `expiry_ms` is 0 for no TTL. The caller must then append the rest of the payload,
 * without the last DUMP_FOOTER_BYTES bytes. */
void rdb_put_key_header(struct buf *out, uint8_t kind, struct bytes key, int64_t expiry_ms);
/* Appends the end of the file. `crc` is the CRC64 of all preceding bytes. */
void rdb_put_end(struct buf *out, uint64_t crc);
