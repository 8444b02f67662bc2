/* SPDX-License-Identifier: Apache-2.0 */
/* The key prefixes to which a change feed stream is limited. Stream names and queries have them as
 * a *text*: each prefix in hexadecimal, with commas between them. An empty text selects all keys. */
#pragma once

#include "base/buf.h"

enum {
    FEED_PREFIXES_MAX = 64,
    FEED_PREFIX_BYTES_MAX = 2048, /* Of all prefixes together. */
    FEED_PREFIX_TEXT_MAX = 2 * FEED_PREFIX_BYTES_MAX + FEED_PREFIXES_MAX,
};

/* Appends the text of `n` prefixes, which it sorts. Two lists that select the same keys get the
 * same text. Returns false if a prefix is empty or the list exceeds a limit. */
MUST_USE bool feed_prefixes_format(struct buf *out, struct bytes *prefixes, uint32_t n);
/* Returns whether `text` has at least one prefix, is well-formed, and is within the limits. */
bool feed_prefixes_are_valid(struct bytes text);
/* Appends each prefix of a valid text as a blob. */
void feed_prefixes_decode(struct bytes text, struct buf *out);
/* Returns whether `key` starts with one of the blobs in `decoded`. */
bool feed_prefixes_match(struct bytes decoded, struct bytes key);
