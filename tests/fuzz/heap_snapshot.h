/* SPDX-License-Identifier: Apache-2.0 */
/* An allocator that can put all its allocations back into an earlier state.
 *
 * Starting a cluster takes far longer than running one fuzz input. The server core has no
 * writable globals and allocates only from struct mem, so a copy of its allocations is a
 * copy of its whole state. Each allocation is still a separate malloc(), so
 * AddressSanitizer checks every access. */
#pragma once

#include "base/mem.h"

/* Returns an allocator without a memory limit. All such allocators share one snapshot. */
struct mem heap_snapshot_mem(void);
/* Copies all current allocations. Call this at most once. */
void heap_snapshot_save(void);
/* Makes the saved allocations valid again, at the same addresses and with the saved
 * contents. Every allocation must have been freed before. */
void heap_snapshot_restore(void);
