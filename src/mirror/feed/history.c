/* SPDX-License-Identifier: Apache-2.0 */
/* Checks a saved position against the source's history. See history.h. */
#include "mirror/feed/history.h"

#include <stdio.h>
#include <stdlib.h>

#include "mirror/feed/streams.h"

/* The ids of a snapshot, and the start of a log, fit any history. */
static bool names_log_entry(struct bytes id)
{
    return !bytes_start_with(id, "0") && !bytes_equal_str(id, "1-0");
}

enum source_history history_check_position(struct feed_reader *r, struct bytes stream,
                                           struct bytes id, uint32_t epoch)
{
    char number[16];

    if (!names_log_entry(id)) return HISTORY_CONTINUES;
    snprintf(number, sizeof number, "%u", epoch);
    char *name = feed_copy_text(stream), *after = feed_copy_text(id);
    const char *args[8] = {"XREAD", "COUNT", "1", "EPOCH", number};
    int n = epoch != 0 ? 5 : 3;
    args[n++] = "STREAMS";
    args[n++] = name;
    args[n++] = after;
    const bool has_entry = feed_reader_query(r, n, args) != NULL;
    free(name);
    free(after);
    if (has_entry) return HISTORY_CONTINUES;
    /* feed_reader_query() closes the connection after a temporary error. */
    if (!r->link.is_open) return HISTORY_UNKNOWN;
    return has_error_code(r->link.client.values, "FUTURE") ? HISTORY_REWOUND : HISTORY_HAS_GAP;
}
