/* SPDX-License-Identifier: Apache-2.0 */
/* A RESP parser for the simulated clients. The parser flattens a reply into a list of
 * parts in wire order, so an array header is followed by the array's elements. */
#pragma once

#include "base/bytes.h"

enum { PARSED_PARTS_MAX = 32 };

struct parsed_part {
    char type; /* The RESP type byte: one of + - : $ * > %, or _ for any null. */
    /* The value of an integer, or the length of a bulk string, array or map. */
    int64_t n;
    struct bytes text;
};

struct parsed_reply {
    struct parsed_part parts[PARSED_PARTS_MAX];
    uint32_t n_parts;
    size_t used_bytes;
};

enum parse_reply_result { PARSED_COMPLETE = 1, PARSED_INCOMPLETE, PARSED_INVALID };
/* Parses the first reply in `in`. Returns PARSED_INCOMPLETE if the reply is incomplete, and
 * PARSED_INVALID if the reply is invalid or has too many parts. */
MUST_USE enum parse_reply_result parse_reply(struct bytes in, struct parsed_reply *out);
