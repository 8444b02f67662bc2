/* SPDX-License-Identifier: Apache-2.0 */
/* Implements struct mem on top of malloc(). If an allocation fails, the process exits
 * with a message, because the server could not keep its guarantees without the memory. */
#pragma once

#include "base/mem.h"

/* Returns an allocator with a limit of `limit` bytes. 0 means unlimited. */
struct mem memory_new_allocator(size_t limit);
/* Returns an unlimited allocator that any one thread may use. The allocators of
 * memory_new_allocator() share state that belongs to the event loop. */
struct mem memory_malloc_allocator(void);
