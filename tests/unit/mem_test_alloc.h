/* SPDX-License-Identifier: Apache-2.0 */
/* An allocator for tests. Each allocation is a separate malloc(), so the sanitizers can
 * check every access. */
#pragma once

#include "base/mem.h"

/* Returns an allocator without a memory limit. A test may set `limit` afterwards. */
struct mem mem_for_test(void);
