/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which slow event loop iterations are logged. See stall_log.h. */
#include "host/os/stall_log.h"

#include "base/ids.h"

enum { STALL_MS = 10, QUIET_S = 60 };

void stall_log_add(struct stall_log *l, struct stall iteration)
{
    if (iteration.duration_ns < STALL_MS * NS_PER_MS) return;

    const uint32_t count = l->worst.count + 1;
    if (iteration.duration_ns > l->worst.duration_ns) l->worst = iteration;
    l->worst.count = count;
}

bool stall_log_take_due(struct stall_log *l, uint64_t now_ns, bool flush, struct stall *out)
{
    if (l->worst.count == 0) return false;
    if (!flush && now_ns < l->quiet_until_ns &&
        l->worst.duration_ns < 2 * l->last_logged_duration_ns)
        return false;
    *out = l->worst;
    *l = (struct stall_log){.quiet_until_ns = now_ns + QUIET_S * NS_PER_SEC,
                            .last_logged_duration_ns = out->duration_ns};
    return true;
}
