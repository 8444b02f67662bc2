/* SPDX-License-Identifier: Apache-2.0 */
/* answer - a reply as a client reads it: its parts in the order of the bytes. */
#pragma once

#include "base/bytes.h"

enum { PARSED_PARTS_MAX = 32 };

struct parsed_part {
    char type; /* + - : $ *, and _ for null; of RESP3 > and % */
    int64_t n; /* of : the number, of * how many parts follow */
    struct bytes b;
};

struct parsed_reply {
    struct parsed_part parts[PARSED_PARTS_MAX];
    uint32_t n;
    size_t used;
};

enum parse_reply_result { PARSED_WHOLE = 1, PARSED_MORE, PARSED_BROKEN };
MUST_USE enum parse_reply_result parse_reply(struct bytes in, struct parsed_reply *out);
