/* SPDX-License-Identifier: Apache-2.0 */
/* A progress line, with a bar if the total is known. The line is redrawn in place on stderr, and
 * only if stderr is a terminal. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

struct progress {
    const char *what; /* The verb that starts the line, such as "restored". */
    /* `shown` means that the line is on the screen; `on` means that stderr is a
     * terminal. */
    bool shown, on;
    /* When the operation started, and when the line was last drawn. */
    uint64_t begun_ms, told_ms;
    uint64_t keys, bytes;       /* Work done so far. */
    uint64_t of_keys, of_bytes; /* Expected totals, or 0 if unknown. */
};

/* Returns a new progress line. Pass 0 for a total that is unknown. */
struct progress progress_begin(const char *what, uint64_t of_keys, uint64_t of_bytes);
/* Records completed work, and redraws the line at most five times per second. */
void progress_add(struct progress *p, uint64_t keys, uint64_t bytes);
/* Redraws the line with a bar that shows `part` (from 0 to 1), and with the caller's text. */
void progress_show(struct progress *p, double part, const char *text);
/* Erases the line. Call this before printing any other message. */
void progress_hide(struct progress *p);
/* Returns the seconds since progress_begin(). */
double progress_seconds(const struct progress *p);
