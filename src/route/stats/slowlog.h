/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the slow log directly, for /api/status. calls.h declares the other functions of
 * slowlog.c. */
#pragma once

#include "context/context.h"

struct slow_entry {
    struct wall_time time;
    uint64_t duration_us;
    struct bytes words; /* One blob per argument, as slowlog_words() wrote them. */
};

/* Returns entry number `i`, where 0 is the newest, or false if there is no such entry. */
bool slowlog_at(const struct server *s, uint32_t i, struct slow_entry *out);
