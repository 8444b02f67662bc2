/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes the start of a TLS connection on a port that also accepts plain text.
 *
 * No plain-text connection starts with TLS_FIRST_BYTE. Redis commands and HTTP requests
 * start with a printable character. A peer starts with the low byte of the length of its
 * HELLO frame, and that length is between FRAME_HEADER_BYTES and 255. */
#pragma once

#include "base/bytes.h"

enum { TLS_FIRST_BYTE = 0x16 };

/* Returns whether `first`, the first input of a connection, is a TLS handshake. */
static inline bool tls_is_hello(struct bytes first)
{
    return first.len >= 2 && first.at[0] == TLS_FIRST_BYTE && first.at[1] == 3;
}
