/* SPDX-License-Identifier: Apache-2.0 */
/* A non-local exit for reads that cannot report an error to their caller.
 *
 * The B+tree and CRDT code assumes that every page that a tree refers to can be read. If a
 * page turns out to be corrupt, no substitute would satisfy that code. The read therefore
 * leaves through unwind_throw(), and the innermost unwind_try() returns false.
 *
 *      if (!unwind_try(&u, run, arg)) ...       run(arg) has called unwind_throw(&u)
 *
 * The functions in between cannot free their buffers, so they must allocate them from a
 * temporary allocator (temporary.h). */
#pragma once

struct unwind {
    struct unwind_point *innermost; /* NULL outside unwind_try(). */
};

/* Calls run(arg). Returns false if the call has ended through unwind_throw(). */
bool unwind_try(struct unwind *u, void (*run)(const void *arg), const void *arg);
/* Makes the innermost unwind_try() of `u` return false. There must be one. */
[[noreturn]] void unwind_throw(struct unwind *u);
