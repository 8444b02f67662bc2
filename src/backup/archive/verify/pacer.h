/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a verification below --verify-rate, and lets its thread do other work meanwhile. */
#pragma once

#include "backup/archive/spans.h"

struct pacer {
    uint64_t bytes_per_s; /* 0 means unlimited. */
    /* Is called about 20 times per second. Updates `durable` and `lacks_writes`. Returns false
     * if the verification must end. */
    bool (*poll)(void *context, struct pacer *p);
    void *context;

    struct archive_span durable; /* The newest complete span that the writer has stored. */
    bool lacks_writes;           /* That span may lack the writes at an unreachable replica. */
    bool is_cancelled;
    uint64_t poll_due_ms, paid_until_us;
};

/* Waits for as long as `bytes` take at the rate. Returns false if the verification must end. */
MUST_USE bool pacer_charge(struct pacer *p, uint64_t bytes);
/* Works like pacer_charge(), but counts the time since `began_ms` as a part of the wait. */
MUST_USE bool pacer_charge_since(struct pacer *p, uint64_t bytes, uint64_t began_ms);
/* Waits for a few minutes at most, and returns whether a time after `time_ms` is durable. */
MUST_USE bool pacer_await_durable(struct pacer *p, int64_t time_ms);
