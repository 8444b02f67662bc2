/* SPDX-License-Identifier: Apache-2.0 */
/* Adds and subtracts structs that consist only of uint64_t counters, field by field. */
#pragma once

#include <stdint.h>
#include <string.h>

/* Adds each counter of the struct `from`, multiplied by `sign` (1 or -1), to the same
 * counter of the struct `to`. Both structs have the size `bytes`. */
static inline void counters_add(void *to, const void *from, size_t bytes, int sign)
{
    for (size_t at = 0; at < bytes; at += sizeof(uint64_t)) {
        uint64_t sum, part;

        memcpy(&sum, (const char *)to + at, sizeof sum);
        memcpy(&part, (const char *)from + at, sizeof part);
        sum = sign > 0 ? sum + part : sum - part;
        memcpy((char *)to + at, &sum, sizeof sum);
    }
}
