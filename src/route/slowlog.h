/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the slow log directly, for /api/status. calls.h declares the other functions of
 * slowlog.c. */
#pragma once

#include "base/private_text.h"
#include "context/context.h"

struct slowlog_entry_view {
    struct wall_time time;
    uint64_t duration_us;
    struct private_values command; /* For redact_stored_command(). */
};

/* Returns entry number `i`, where 0 is the newest, or false if there is no such entry. */
bool slowlog_get_entry(const struct server *s, uint32_t i, struct slowlog_entry_view *out);
