/* SPDX-License-Identifier: Apache-2.0 */
/* A progress line, with a bar if the total is known. The line is redrawn in place on stderr, and
 * only if stderr is a terminal. */
#pragma once

#include <stdint.h>

struct progress_line {
    const char *verb; /* Starts the line, such as "restored". */
    bool is_terminal;
    uint64_t started_at_ms, drawn_at_ms;
    uint64_t keys, bytes;             /* Work done so far. */
    uint64_t total_keys, total_bytes; /* Expected totals, or 0 if unknown. */
};

/* Returns a new progress line. Pass 0 for a total that is unknown. */
struct progress_line progress_begin(const char *verb, uint64_t total_keys, uint64_t total_bytes);
/* Records completed work, and redraws the line at most five times per second. */
void progress_add(struct progress_line *p, uint64_t keys, uint64_t bytes);
/* Redraws the line with a bar that shows `fraction` (from 0 to 1), and with the caller's text. */
void progress_show(struct progress_line *p, double fraction, const char *text);
/* Returns the seconds since progress_begin(). */
double progress_elapsed_seconds(const struct progress_line *p);
