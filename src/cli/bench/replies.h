/* SPDX-License-Identifier: Apache-2.0 */
/* A streaming RESP2 scanner that finds where each reply ends, without storing the reply.
 *
 * Input may be split at any byte. Between calls the scanner keeps only the start of an
 * incomplete line, so its memory use does not depend on the size of the replies. */
#pragma once

#include "base/bytes.h"

/* The result of scanning one reply from the server. A reply with several values, such as
 * an array, gets the worst result among them: ERROR is worse than NIL, and NIL is worse
 * than GOOD. */
enum reply {
    REPLY_MORE = 0, /* The input ended before the reply was complete. */
    REPLY_GOOD,
    REPLY_NIL,
    /* The reply is or contains an error. The message is in replies.error until the next
     * call of replies_next(). */
    REPLY_ERROR,
    REPLY_BROKEN, /* Invalid RESP2; the stream cannot be read further. */
};

/* Maximum number of bytes kept of one reply line. Longer error messages are truncated. */
enum { REPLY_LINE_MAX = 160 };

/* The scanner's state. Zero the struct at the start of a stream. */
struct replies {
    /* Number of consecutive RESP replies that are scanned as one result, because a
     * benchmark request may consist of several commands. 0 means 1. */
    uint32_t each;
    /* Number of RESP values that must still be read to complete the current reply. */
    uint64_t due;
    enum reply worst;
    uint64_t skip; /* Bytes left in the current bulk string, including CRLF. */
    uint32_t len;  /* Bytes of an incomplete line that are saved in `line`. */
    uint8_t line[REPLY_LINE_MAX];
    uint8_t why[REPLY_LINE_MAX];
    /* The first error message in the current reply. The bytes are stored in the array
     * `why`. */
    struct bytes error;
};

/* Consumes input up to the end of the next reply, and returns that reply's result.
 * Returns REPLY_MORE if `in` ends first. */
enum reply replies_next(struct replies *r, struct cursor *in);
