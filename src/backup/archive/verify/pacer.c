/* SPDX-License-Identifier: Apache-2.0 */
/* Implements pacer.h. */
#include "backup/archive/verify/pacer.h"

#include "base/minmax.h"
#include "libclient/retry.h"

enum { POLL_MS = 50, DURABLE_TIMEOUT_MS = 5 * 60 * 1000 };

static bool poll_if_due(struct pacer *p)
{
    if (p->is_cancelled || clock_ms() < p->poll_due_ms) return !p->is_cancelled;
    p->is_cancelled = !p->poll(p->context, p);
    p->poll_due_ms = clock_ms() + POLL_MS;
    return !p->is_cancelled;
}

bool pacer_charge(struct pacer *p, uint64_t bytes)
{
    return pacer_charge_since(p, bytes, bytes > 0 ? clock_ms() : 0);
}

bool pacer_charge_since(struct pacer *p, uint64_t bytes, uint64_t began_ms)
{
    /* Time in which nothing was read is not saved up for a burst. */
    p->paid_until_us = max_u64(p->paid_until_us, began_ms * 1000);
    if (p->bytes_per_s != 0) p->paid_until_us += bytes * 1000000 / p->bytes_per_s;
    while (poll_if_due(p) && p->paid_until_us / 1000 > clock_ms() + POLL_MS)
        sleep_ms(POLL_MS);
    return !p->is_cancelled;
}

bool pacer_await_durable(struct pacer *p, int64_t time_ms)
{
    const uint64_t deadline_ms = clock_ms() + DURABLE_TIMEOUT_MS;

    while (poll_if_due(p) && p->durable.to_ms <= time_ms && clock_ms() < deadline_ms)
        sleep_ms(POLL_MS);
    return !p->is_cancelled && p->durable.to_ms > time_ms;
}
