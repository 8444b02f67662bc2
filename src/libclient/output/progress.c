/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the progress line of backup, restore, import and resharding. */
#include "libclient/output/progress.h"

#include <stdio.h>
#include <unistd.h>

#include "libclient/cluster_link.h"
#include "libclient/output/units.h"
#include "libclient/report.h"

enum { REDRAW_INTERVAL_MS = 200, SHOW_RATE_AFTER_MS = 500, BAR_CELLS = 12 };

struct progress_line progress_begin(const char *verb, uint64_t total_keys, uint64_t total_bytes)
{
    const uint64_t now = clock_ms();

    return (struct progress_line){
        .verb = verb,
        .is_terminal = isatty(STDERR_FILENO) != 0,
        .started_at_ms = now,
        .drawn_at_ms = now,
        .total_keys = total_keys,
        .total_bytes = total_bytes,
    };
}

double progress_elapsed_seconds(const struct progress_line *p)
{
    return (double)(clock_ms() - p->started_at_ms) / 1000;
}

/* Returns the completed fraction, by bytes if the byte total is known and otherwise by
 * keys. Returns 0 if neither total is known. */
static double completed_fraction(const struct progress_line *p)
{
    if (p->total_bytes > 0) return (double)p->bytes / (double)p->total_bytes;
    if (p->total_keys > 0) return (double)p->keys / (double)p->total_keys;
    return 0;
}

static void draw_bar(double fraction)
{
    const int full = fraction < 1 ? (int)(fraction * BAR_CELLS) : BAR_CELLS;

    fprintf(stderr, "[%-*.*s] ", BAR_CELLS, full, "############");
}

static void draw_progress_line(struct progress_line *p, uint64_t now)
{
    const double s = (double)(now - p->started_at_ms) / 1000, fraction = completed_fraction(p);
    char size[UNIT_TEXT_MAX], rate[UNIT_TEXT_MAX];

    fputc('\r', stderr);
    if (fraction > 0) draw_bar(fraction);
    fprintf(stderr, "%s %s, %llu keys", p->verb, format_human_size(p->bytes, size),
            (unsigned long long)p->keys);
    if (now - p->started_at_ms >= SHOW_RATE_AFTER_MS)
        fprintf(stderr, ", %s/s", format_human_size((uint64_t)((double)p->bytes / s), rate));
    if (fraction > 0.01 && fraction < 1)
        fprintf(stderr, ", %.0f %%, %.0f s left", fraction * 100, s / fraction - s);
    fputs("\033[K", stderr);
    fflush(stderr);
    progress_set_visible();
}

void progress_add(struct progress_line *p, uint64_t keys, uint64_t bytes)
{
    p->keys += keys;
    p->bytes += bytes;
    if (!p->is_terminal) return;
    const uint64_t now = clock_ms();
    if (now - p->drawn_at_ms < REDRAW_INTERVAL_MS) return;
    p->drawn_at_ms = now;
    draw_progress_line(p, now);
}

void progress_show(struct progress_line *p, double fraction, const char *text)
{
    if (!p->is_terminal) return;
    fputc('\r', stderr);
    draw_bar(fraction);
    fprintf(stderr, "%s\033[K", text);
    fflush(stderr);
    progress_set_visible();
}
