/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the test allocator of mem_test_alloc.h. */
#include "mem_test_alloc.h"

#include <stdlib.h>
#include <string.h>

/* Always moves the allocation, so that the sanitizer immediately detects a pointer that
 * was kept across a resize. */
static void *resize_by_moving(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    void *moved = size_new > 0 ? malloc(size_new) : NULL;

    if (size_new > 0 && moved == NULL) abort();
    if (size_new > 0 && size_old > 0) memcpy(moved, old, size_old < size_new ? size_old : size_new);
    free(old);
    return moved;
}

struct mem mem_for_test(void)
{
    return (struct mem){.resize = resize_by_moving};
}
