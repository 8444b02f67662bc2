/* SPDX-License-Identifier: Apache-2.0 */
/* edit - changes parts of a string.  Private to src/data.
 *
 *     struct edit e;
 *     if (!edit_begin(&e, call, &old, offset + part.len, part.len)) return;      it has answered
 *     edit_write(&e, offset, part);
 *     edit_end(&e);
 *
 * A short string is logged whole.  A long one is cut into chunks (chunks.h) by its first edit, which logs it
 * whole for the last time; later edits log the bytes that they write.
 *
 * Limits   a string stays whole in MODE multi and paxos, below feature level 3, and if more than
 *          EDIT_CUT_MAX bytes would have to be cut at once
 */
#pragma once

#include "data/eval.h"

enum {
    EDIT_WHOLE_MAX = 8 * 1024, /* more than any number, less than a dense HyperLogLog */
    EDIT_CUT_MAX = 16 << 20,   /* each replica does that in one turn */
};

struct edit {
    const struct command_call *call;
    struct item old;
    uint64_t len;     /* that the string will have */
    uint64_t reached; /* in chunks: the length so far */
    bool in_chunks;
    struct buf whole; /* else the new value, from `begin` on */
    size_t begin;
};

/* `old` is the string of the call's first key, or none, as it was just found.  It grows with zeros to at least
 * `end` bytes, and about `written` of them will be written. */
bool edit_begin(struct edit *e, const struct command_call *call, const struct item *old,
                uint64_t end, uint64_t written);
void edit_write(struct edit *e, uint64_t from, struct bytes bytes);
void edit_end(struct edit *e);

/* Both append `len` bytes, which are zero beyond the end: of a string as it is edited, and as it was found. */
void edit_read(const struct edit *e, uint64_t from, uint64_t len, struct buf *out);
void edit_read_item(const struct command_call *call, const struct item *item,
                    uint64_t from, uint64_t len, struct buf *out);

/* For eval_value_len() and eval_value_put(), of an ITEM_CHUNKS. */
uint64_t edit_chunks_len(const struct command_call *call, const struct item *item);
void edit_chunks_read(const struct command_call *call, const struct item *item,
                      uint64_t from, uint64_t len, struct buf *out);
