/* SPDX-License-Identifier: Apache-2.0 */
/* Ends the process with a clear message when an allocation fails.
 *
 * A lack of memory is not a defect of the program, so it must not be reported by
 * check(). */
#pragma once

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

/* Exits with code 1 if `memory`, the result of an allocation, is NULL. The pointer
 * is not const, because GCC 14 would then assume that uninitialized memory is read. */
static inline void exit_unless_allocated(void *memory)
{
    if (memory != NULL) return;
    fputs("fatal: out of memory: free memory on this machine, raise the limit of the "
          "address space (ulimit -v), or lower --memory\n",
          stderr);
    _exit(1);
}

/* These work like malloc(), calloc() and realloc(), but exit instead of returning NULL. */
static inline void *malloc_or_exit(size_t size)
{
    void *memory = malloc(size);

    exit_unless_allocated(memory);
    return memory;
}

static inline void *calloc_or_exit(size_t n, size_t size)
{
    void *memory = calloc(n, size);

    exit_unless_allocated(memory);
    return memory;
}

static inline void *realloc_or_exit(void *old, size_t size)
{
    void *memory = realloc(old, size);

    exit_unless_allocated(memory);
    return memory;
}
