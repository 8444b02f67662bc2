/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the tails of long keys. A key is long if it has at least PAGE_LONG_KEY_BYTES. A page holds
 * only that many bytes of the key, and the remaining bytes are the key's tail.
 *
 * A tail is cut into segments, which are stored like large values under consecutive page numbers.
 * A segment is small enough that tree_pages.find always returns its bytes. Only one leaf entry
 * refers to a tail, and interior pages never do. */
#pragma once

#include "tree/tree.h"

enum { KEY_TAIL_SEGMENT_BYTES = 256 << 10 }; /* Part of the stored format. */

struct key_tail {
    uint64_t first_page, len;
};

/* Stores the tail of the long key `key` under new page numbers. */
struct key_tail key_tail_store(struct tree *t, struct bytes key);
/* Drops the segments of a tail. */
void key_tail_drop(const struct tree *t, struct key_tail tail);
/* Appends the reference to a tail, with which the value of a leaf entry begins. */
void key_tail_encode(struct key_tail tail, struct buf *out);
/* Decodes the reference at the start of the value of `e`, a leaf entry with a long key. Advances
 * e->value past the reference. */
struct key_tail key_tail_take(struct page_entry *e);
/* Appends the bytes of a tail to `out`. */
void key_tail_read(const struct tree *t, struct key_tail tail, struct buf *out);
/* Compares a stored tail with the tail of the long key `key`, as bytes_compare() does. *n_equal is
 * the number of leading bytes that are known to be equal, and is advanced to the first
 * difference. */
int key_tail_compare(const struct tree *t, struct key_tail tail, struct bytes key, size_t *n_equal);
