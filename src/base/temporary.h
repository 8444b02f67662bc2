/* SPDX-License-Identifier: Apache-2.0 */
/* An allocator for the buffers of functions that a non-local exit (unwind.h) can skip.
 *
 * A temporary allocator takes its memory from a parent allocator, and keeps a list of its
 * allocations. Callers free each allocation as usual. After a non-local exit, the list has
 * the allocations that the skipped functions have left behind:
 *
 *      struct buf b = buf_new(mem_temporary(mem));
 *      temporary_mark_abandoned(mem_temporary(mem));        before the non-local exit
 *      temporary_free_abandoned(mem_temporary(mem));        when no function uses such a buffer
 *
 * A server calls temporary_free_abandoned() at the end of each event loop iteration. Memory from
 * its temporary allocator must therefore not outlive the iteration. */
#pragma once

#include "base/buf.h"

/* Returns a new temporary allocator that takes its memory from `parent`. */
struct mem *temporary_mem_new(struct mem *parent);
/* Frees a temporary allocator and all allocations that it still has. */
void temporary_mem_free(struct mem *temporary);

/* The following functions do nothing for an allocator that is not temporary. */

/* Records that a non-local exit may leave allocations behind. */
void temporary_mark_abandoned(struct mem *mem);
/* Frees all allocations if temporary_mark_abandoned() was called since the previous call of this
 * function. */
void temporary_free_abandoned(struct mem *mem);
/* Moves the buffer to the parent allocator without copying it, so that the buffer may
 * outlive the event loop iteration. */
void temporary_move_to_parent(struct buf *b);
