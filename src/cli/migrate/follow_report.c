/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the progress line and the events of an import from a running server. */
#include "cli/migrate/follow_report.h"

#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

#include "cli/units.h"

enum { TERMINAL_MS = 500, JSON_MS = 1000, LOG_MS = 10000, CAUGHT_UP_MS = 1000 };

static const char receiving[] = "receiving";

struct figures {
    unsigned long long snapshot_bytes, offset, lag_bytes, lag_ms;
    double per_s;
};

void follow_report_hide(void)
{
    if (isatty(STDERR_FILENO)) fputs("\r\033[K", stderr);
}

void follow_log(const char *format, ...)
{
    char text[2048];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    follow_report_hide();
    fprintf(stderr, "sennit: %s\n", text);
}

static void measure_lag(struct follow_report *r, uint64_t received, uint64_t committed,
                        uint64_t now)
{
    const bool has_passed = committed >= r->mark_offset;

    if (has_passed || now - r->mark_ms > r->lag_ms)
        r->lag_ms = r->mark_offset > 0 ? now - r->mark_ms : 0;
    if (committed >= received) r->lag_ms = 0;
    if (!has_passed && received >= r->mark_offset) return;
    r->mark_offset = received > committed ? received : 0;
    r->mark_ms = now;
}

static void print_text(FILE *out, const char *state, const struct figures *f)
{
    char size[UNIT_TEXT_MAX], time[UNIT_TEXT_MAX], rate[UNIT_TEXT_MAX];

    if (state == receiving)
        fprintf(out, "receiving the snapshot: %s", size_text(f->snapshot_bytes, size));
    else
        fprintf(out, "%s: lag %s (%s), commands %s, offset %llu", state, time_text(f->lag_ms, time),
                size_text(f->lag_bytes, size), rate_text(f->per_s, rate), f->offset);
}

static void print(const char *state, const struct figures *f, bool json, bool redraws)
{
    if (redraws) {
        fputc('\r', stderr);
        print_text(stderr, state, f);
        fputs("\033[K", stderr);
        return;
    }
    if (json)
        printf("{\"state\":\"%s\",\"snapshot_bytes\":%llu,\"offset\":%llu,"
               "\"lag_bytes\":%llu,\"lag_ms\":%llu,\"commands_per_second\":%.0f}",
               state, f->snapshot_bytes, f->offset, f->lag_bytes, f->lag_ms, f->per_s);
    else
        print_text(stdout, state, f);
    putchar('\n');
    fflush(stdout);
}

void follow_report_update(struct follow_report *r, bool json, const struct receiver_status *status,
                          uint64_t committed, uint64_t commands)
{
    const uint64_t now = clock_ms(), passed_ms = now - r->shown_ms;

    measure_lag(r, status->offset, committed, now);
    const char *state = !status->is_connected      ? "connecting"
                        : status->has_new_snapshot ? receiving
                        : r->lag_ms > CAUGHT_UP_MS ? "behind"
                                                   : "following";
    if (state == r->state && passed_ms < TERMINAL_MS) return;
    const bool redraws = !json && isatty(STDERR_FILENO);
    if (state == r->state && !redraws && passed_ms < (json ? JSON_MS : LOG_MS)) return;

    const struct figures figures = {
        .snapshot_bytes = status->snapshot_bytes,
        .offset = committed,
        .lag_bytes = status->offset > committed ? status->offset - committed : 0,
        .lag_ms = r->lag_ms,
        .per_s = (double)(commands - r->shown_commands) * 1000 / (double)(passed_ms + 1)};
    print(state, &figures, json, redraws);
    r->state = state;
    r->shown_ms = now;
    r->shown_commands = commands;
}
