/* SPDX-License-Identifier: Apache-2.0 */
/* A streaming RESP2 scanner that finds where each reply ends, without storing the reply.
 *
 * Input may be split at any byte. Between calls the scanner keeps only the start of an
 * incomplete line, so its memory use does not depend on the size of the replies. */
#pragma once

#include "base/bytes.h"

/* The result of scanning. A reply with several values gets the worst result among them,
 * in the order GOOD, NIL, ERROR. */
enum reply {
    REPLY_MORE = 0, /* More input is needed. */
    REPLY_GOOD,
    REPLY_NIL,
    REPLY_ERROR,  /* The message is in `error` until the next call. */
    REPLY_BROKEN, /* Invalid RESP2; the stream cannot be read further. */
};

enum { REPLY_LINE_MAX = 160 }; /* Longer error messages are truncated. */

/* The scanner's state. Zero the struct at the start of a stream. */
struct replies {
    uint32_t each; /* Number of consecutive replies that count as one reply; 0 means 1. */
    uint64_t due;  /* Values still missing from the current reply. */
    enum reply worst;
    uint64_t skip; /* Bytes left in the current bulk string, including CRLF. */
    uint32_t len;  /* Bytes of an incomplete line that are saved in `line`. */
    uint8_t line[REPLY_LINE_MAX];
    uint8_t why[REPLY_LINE_MAX];
    struct bytes error; /* The reply's first error message, stored in `why`. */
};

/* Consumes input up to the end of the next reply, and returns that reply's result.
 * Returns REPLY_MORE if `in` ends first. */
enum reply replies_next(struct replies *r, struct cursor *in);
