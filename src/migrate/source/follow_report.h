/* SPDX-License-Identifier: Apache-2.0 */
/* Shows the progress and the lag of an import from a running server.
 *
 * On a terminal, one line on stderr is redrawn. Otherwise a line goes to stdout when the
 * state changes, and every 10 seconds. With --json, that line is a JSON object, and the
 * interval is one second. */
#pragma once

#include "migrate/source/receiver.h"

/* A zeroed report is ready for use. */
struct follow_report {
    const char *state; /* The state that was shown last. */
    uint64_t shown_ms, shown_commands;
    /* To measure the lag, the report notes a received offset and the time, and waits
     * until that offset is committed. */
    uint64_t sample_offset, sample_ms, lag_ms;
};

/* Updates the report, and shows it if it is due. `committed` is the offset that is
 * committed in sennit, and `commands` counts the commands that have been read. */
void follow_report_update(struct follow_report *report, bool json,
                          const struct receiver_status *status, uint64_t committed,
                          uint64_t commands);
