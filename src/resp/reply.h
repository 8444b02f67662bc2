/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes replies to clients in RESP2 or RESP3, and decodes replies from other shards.
 *
 *      struct reply r = {&out, 3};
 *      reply_map(&r, 1);                        one field follows
 *      reply_map_field_str(&r, "role", "master");
 *
 * A struct reply appends to the caller's buffer. In RESP2, the RESP3 types are encoded as
 * Redis encodes them: a map or set as an array, a double or verbatim string as a bulk
 * string, a boolean as an integer, null as "$-1" and a null array as "*-1". */
#pragma once

#include "base/buf.h"

struct reply {
    struct buf *out;
    uint8_t version; /* The RESP version, 2 or 3. */
};

/* Appends "+OK". */
void reply_ok(struct reply *r);
/* Appends a simple string. CR and LF in `text` become spaces. */
void reply_simple(struct reply *r, const char *text);
/* Appends an error. `text` must start with the error code, as in "ERR syntax error". CR
 * and LF in the text become spaces. */
void reply_error(struct reply *r, const char *text);
/* Appends an error formatted as by printf(), truncated to 1023 bytes. */
void reply_errorf(struct reply *r, const char *format, ...) PRINTF_LIKE(2, 3);
/* Appends an integer. */
void reply_int(struct reply *r, int64_t v);
/* Appends a bulk string. */
void reply_bulk(struct reply *r, struct bytes v);
/* Begins a bulk string. The caller must then append `len` bytes to `r->out` and call
 * reply_bulk_end(). */
void reply_bulk_begin(struct reply *r, uint64_t len);
/* Ends a bulk string that reply_bulk_begin() began. */
void reply_bulk_end(struct reply *r);
/* Appends a C string as a bulk string. */
void reply_bulk_str(struct reply *r, const char *v);
/* Appends the decimal form of `v` as a bulk string. */
void reply_bulk_int(struct reply *r, int64_t v);
/* Appends a map field with a string value. */
void reply_map_field_str(struct reply *r, const char *name, const char *v);
void reply_map_field_bytes(struct reply *r, const char *name, struct bytes v);
/* Appends a map field with an integer value. */
void reply_map_field_int(struct reply *r, const char *name, int64_t v);
/* Appends a map field with an integer value, which is capped at INT64_MAX. */
void reply_map_field_uint(struct reply *r, const char *name, uint64_t v);
/* Appends a null ("$-1" in RESP2). */
void reply_null(struct reply *r);
/* Appends a null array ("*-1" in RESP2). */
void reply_null_array(struct reply *r);
/* Begins an array. The caller must append `n` elements. */
void reply_array(struct reply *r, uint64_t n);
/* Begins a map. The caller must append `pairs` names, each followed by a value. */
void reply_map(struct reply *r, uint64_t pairs);
/* Begins a set. The caller must append `n` elements. */
void reply_set(struct reply *r, uint64_t n);
/* Begins a push message of `n` elements, such as a pub/sub message. In RESP2 a push
 * message is an array. */
void reply_push(struct reply *r, uint64_t n);
/* Appends a double, formatted by double_format(). */
void reply_double(struct reply *r, double v);
/* Appends a boolean. */
void reply_bool(struct reply *r, bool v);
/* Writes a big number, which is a bulk string in RESP2. Line breaks become spaces. */
void reply_big_number(struct reply *r, struct bytes digits);
/* Appends a verbatim string with a three-letter format such as "txt". */
void reply_verbatim(struct reply *r, const char format[3], struct bytes text);

enum { DOUBLE_TEXT_MAX = 40 };
/* Writes `v` as a zero-terminated string, formatted as in Redis 7.2. */
void double_format(char text[DOUBLE_TEXT_MAX], double v);

/* Reads a header line of the given RESP type, such as "*3", "$5" or ":7", and stores the
 * line's number in `*out`. Returns false if the input holds anything else. This and the
 * following functions decode replies from another shard or server. */
bool reply_read_header(struct cursor *in, char type, int64_t *out);
/* Reads a bulk string. Returns false for a null or any other reply. */
bool reply_read_bulk(struct cursor *in, struct bytes *out);
/* Decodes `reply` as an integer. Returns false unless `reply` is exactly one integer
 * reply. */
bool reply_read_int(struct bytes reply, int64_t *out);
/* Reads the next reply of any type, including nested elements, and stores the encoded
 * reply in `*out`. Returns false if the reply is incomplete or malformed. */
bool reply_read_any(struct cursor *in, struct bytes *out);
