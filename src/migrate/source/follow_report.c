/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the progress line and the events of an import from a running server. */
#include "migrate/source/follow_report.h"

#include <stdio.h>
#include <unistd.h>

#include "libclient/output/json_print.h"
#include "libclient/output/units.h"
#include "libclient/report.h"

enum {
    TERMINAL_INTERVAL_MS = 500,
    JSON_INTERVAL_MS = 1000,
    LOG_INTERVAL_MS = 10000,
    CAUGHT_UP_LAG_MAX_MS = 1000
};

static const char state_receiving[] = "receiving";

struct follow_stats {
    unsigned long long snapshot_bytes, offset, lag_bytes, lag_ms;
    double commands_per_s;
};

static void measure_lag(struct follow_report *r, uint64_t received, uint64_t committed,
                        uint64_t now)
{
    const bool has_passed = committed >= r->sample_offset;

    if (has_passed || now - r->sample_ms > r->lag_ms)
        r->lag_ms = r->sample_offset > 0 ? now - r->sample_ms : 0;
    if (committed >= received) r->lag_ms = 0;
    if (!has_passed && received >= r->sample_offset) return;
    r->sample_offset = received > committed ? received : 0;
    r->sample_ms = now;
}

static void print_progress_text(FILE *out, const char *state, const struct follow_stats *f)
{
    char size[UNIT_TEXT_MAX], time[UNIT_TEXT_MAX], rate[UNIT_TEXT_MAX];

    if (state == state_receiving)
        fprintf(out, "receiving the snapshot: %s", format_human_size(f->snapshot_bytes, size));
    else
        fprintf(out, "%s: lag %s (%s), commands %s, offset %llu", state,
                format_human_duration(f->lag_ms, time), format_human_size(f->lag_bytes, size),
                format_human_rate(f->commands_per_s, rate), f->offset);
}

static void print_progress(const char *state, const struct follow_stats *f, bool json, bool redraws)
{
    if (redraws) {
        fputc('\r', stderr);
        print_progress_text(stderr, state, f);
        fputs("\033[K", stderr);
        progress_set_visible();
        return;
    }
    if (json) {
        struct buf doc = json_begin_object();
        json_add_str(&doc, "state", state);
        json_add_uint(&doc, "snapshot_bytes", f->snapshot_bytes);
        json_add_uint(&doc, "offset", f->offset);
        json_add_uint(&doc, "lag_bytes", f->lag_bytes);
        json_add_uint(&doc, "lag_ms", f->lag_ms);
        json_add_fixed(&doc, "commands_per_second", 0, f->commands_per_s);
        json_print_object(&doc);
    } else {
        print_progress_text(stdout, state, f);
        putchar('\n');
    }
    fflush(stdout);
}

void follow_report_update(struct follow_report *r, bool json, const struct receiver_status *status,
                          uint64_t committed, uint64_t commands)
{
    const uint64_t now = clock_ms(), elapsed_ms = now - r->shown_ms;

    measure_lag(r, status->offset, committed, now);
    const char *state = !status->is_connected              ? "connecting"
                        : status->has_new_snapshot         ? state_receiving
                        : r->lag_ms > CAUGHT_UP_LAG_MAX_MS ? "behind"
                                                           : "following";
    if (state == r->state && elapsed_ms < TERMINAL_INTERVAL_MS) return;
    const bool redraws = !json && isatty(STDERR_FILENO);
    if (state == r->state && !redraws && elapsed_ms < (json ? JSON_INTERVAL_MS : LOG_INTERVAL_MS))
        return;

    const struct follow_stats stats = {
        .snapshot_bytes = status->snapshot_bytes,
        .offset = committed,
        .lag_bytes = status->offset > committed ? status->offset - committed : 0,
        .lag_ms = r->lag_ms,
        .commands_per_s = (double)(commands - r->shown_commands) * 1000 / (double)(elapsed_ms + 1)};
    print_progress(state, &stats, json, redraws);
    r->state = state;
    r->shown_ms = now;
    r->shown_commands = commands;
}
