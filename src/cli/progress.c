/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the progress line of backup, restore, import and resharding. */
#include "cli/progress.h"

#include <stdio.h>
#include <unistd.h>

#include "cli/link.h"
#include "cli/units.h"

enum { EVERY_MS = 200, RATE_FROM_MS = 500, BAR_CELLS = 12 };

struct progress progress_begin(const char *what, uint64_t of_keys, uint64_t of_bytes)
{
    const uint64_t now = clock_ms();

    return (struct progress){
        .what = what,
        .on = isatty(STDERR_FILENO) != 0,
        .begun_ms = now,
        .told_ms = now,
        .of_keys = of_keys,
        .of_bytes = of_bytes,
    };
}

double progress_seconds(const struct progress *p)
{
    return (double)(clock_ms() - p->begun_ms) / 1000;
}

/* Returns the completed fraction, by bytes if the byte total is known and otherwise by
 * keys. Returns 0 if neither total is known. */
static double done_part(const struct progress *p)
{
    if (p->of_bytes > 0) return (double)p->bytes / (double)p->of_bytes;
    if (p->of_keys > 0) return (double)p->keys / (double)p->of_keys;
    return 0;
}

static void draw_bar(double part)
{
    const int full = part < 1 ? (int)(part * BAR_CELLS) : BAR_CELLS;

    fprintf(stderr, "[%-*.*s] ", BAR_CELLS, full, "############");
}

static void draw(struct progress *p, uint64_t now)
{
    const double s = (double)(now - p->begun_ms) / 1000, part = done_part(p);
    char size[UNIT_TEXT_MAX], rate[UNIT_TEXT_MAX];

    fputc('\r', stderr);
    if (part > 0) draw_bar(part);
    fprintf(stderr, "%s %s, %llu keys", p->what, size_text(p->bytes, size),
            (unsigned long long)p->keys);
    if (now - p->begun_ms >= RATE_FROM_MS)
        fprintf(stderr, ", %s/s", size_text((uint64_t)((double)p->bytes / s), rate));
    if (part > 0.01 && part < 1)
        fprintf(stderr, ", %.0f %%, %.0f s left", part * 100, s / part - s);
    fputs("\033[K", stderr);
    fflush(stderr);
    p->shown = true;
}

void progress_add(struct progress *p, uint64_t keys, uint64_t bytes)
{
    p->keys += keys;
    p->bytes += bytes;
    if (!p->on) return;
    const uint64_t now = clock_ms();
    if (now - p->told_ms < EVERY_MS) return;
    p->told_ms = now;
    draw(p, now);
}

void progress_show(struct progress *p, double part, const char *text)
{
    if (!p->on) return;
    fputc('\r', stderr);
    draw_bar(part);
    fprintf(stderr, "%s\033[K", text);
    fflush(stderr);
    p->shown = true;
}

void progress_hide(struct progress *p)
{
    if (p->shown) fputs("\r\033[K", stderr);
    p->shown = false;
}
