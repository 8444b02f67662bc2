/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which slow event loop iterations (stalls) are logged.
 *
 * Logging every stall would flood the log, and logging only the first one of each minute
 * would hide the worst. So a stall is logged immediately if nothing was logged in the
 * last minute, or if it took at least twice as long as the stall that was logged last. Of
 * the other stalls, the worst is logged a minute after the last line, with their
 * number. */
#pragma once

#include <stdint.h>

struct stall {
    uint64_t duration_ns;
    const char *step; /* Name of the iteration's slowest step, as a string literal. */
    uint64_t step_ns;
    uint32_t count; /* Number of slow iterations that the log line summarizes. */
};

struct stall_log {
    /* End of the rate limit's quiet period, which is one minute after a slow iteration
     * was last logged. */
    uint64_t quiet_until_ns;
    uint64_t last_logged_duration_ns; /* Duration of the stall that was logged last. */
    /* The worst stall since the last log line. `worst.count` is 0 if there was none. */
    struct stall worst;
};

/* Records an event loop iteration as a candidate for the slow iteration log line. An
 * iteration shorter than 10 ms is ignored. */
void stall_log_add(struct stall_log *l, struct stall iteration);
/* Returns true and sets *out to the slow iteration to log, if a log line is due. With
 * `flush`, the rate limit is ignored. */
bool stall_log_take_due(struct stall_log *l, uint64_t now_ns, bool flush, struct stall *out);
