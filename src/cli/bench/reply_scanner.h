/* SPDX-License-Identifier: Apache-2.0 */
/* A streaming RESP2 scanner that finds where each reply ends, without storing the reply.
 *
 * Input may be split at any byte. Between calls the scanner keeps only the start of an
 * incomplete line, so its memory use does not depend on the size of the replies. */
#pragma once

#include "base/bytes.h"

/* The result of scanning one reply from the server. A reply with several values, such as an array,
 * gets the worst result among them: ERROR is worse than NIL, and NIL is worse than OK. */
enum reply_scan_result {
    REPLY_SCAN_INCOMPLETE = 0, /* The input ended before the reply was complete. */
    REPLY_SCAN_OK,
    REPLY_SCAN_NIL,
    /* The reply is or contains an error. The message is in reply_scanner.error until the next call
     * of reply_scanner_next(). */
    REPLY_SCAN_ERROR,
    REPLY_SCAN_INVALID, /* Invalid RESP2; the stream cannot be read further. */
};

/* Maximum number of bytes kept of one reply line. Longer error messages are truncated. */
enum { REPLY_LINE_MAX = 160 };

/* The scanner's state. Zero the struct at the start of a stream. */
struct reply_scanner {
    /* Number of consecutive RESP replies that are scanned as one result, because a
     * benchmark request may consist of several commands. 0 means 1. */
    uint32_t replies_per_request;
    /* Number of RESP values that must still be read to complete the current reply. */
    uint64_t values_left;
    enum reply_scan_result worst;
    uint64_t bulk_bytes_left; /* Includes the CRLF. */
    uint32_t line_len;        /* Bytes of an incomplete line that are saved in `line`. */
    uint8_t line[REPLY_LINE_MAX];
    uint8_t error_storage[REPLY_LINE_MAX];
    /* The first error message in the current reply. Points into `error_storage`. */
    struct bytes error;
};

/* Consumes input up to the end of the next reply, and returns that reply's result.
 * Returns REPLY_SCAN_INCOMPLETE if `in` ends first. */
enum reply_scan_result reply_scanner_next(struct reply_scanner *r, struct cursor *in);
