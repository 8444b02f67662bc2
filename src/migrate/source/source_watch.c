/* SPDX-License-Identifier: Apache-2.0 */
/* Implements source_watch.h. */
#include "migrate/source/source_watch.h"

#include "libclient/report.h"

enum { IDLE_INTERVAL_MS = 250, BUSY_INTERVAL_MS = 1000, FAILED_INTERVAL_MS = 5000 };

static void abort_failover(struct source_watch *w)
{
    struct import_source *s = &w->connection;

    if (SOURCE_CALL(s, "FAILOVER", "ABORT") != NULL) {
        print_note("aborted the FAILOVER of %s, which has no replica that can become the master",
                   s->address);
    } else if (!w->has_reported_failover) {
        w->has_reported_failover = true;
        print_note("warning: the FAILOVER of %s pauses its writers, but no replica can become the "
                   "master; run FAILOVER ABORT there (%s)",
                   s->address, s->error);
    }
}

static bool is_poll_due(struct source_watch *w, bool is_idle)
{
    const uint64_t now = clock_ms();
    const uint64_t interval_ms = w->has_failed ? FAILED_INTERVAL_MS
                                 : is_idle     ? IDLE_INTERVAL_MS
                                               : BUSY_INTERVAL_MS;

    if (w->polled_ms == 0) w->polled_ms = now;
    return now - w->polled_ms >= interval_ms;
}

bool source_watch_poll(struct source_watch *w, struct import_source *link, uint64_t received,
                       bool is_idle)
{
    struct import_source *s = &w->connection;
    struct source_info info;

    if (!is_poll_due(w, is_idle)) return true;
    const bool is_open = s->is_open || source_open(s, &link->target);
    s->never_waits = true;
    w->has_failed = !is_open || !source_read_info(s, &info);
    w->polled_ms = clock_ms();
    if (w->has_failed) return true;
    if (info.awaits_failover && !info.has_replicas) abort_failover(w);
    if (info.is_shutting_down && received >= info.offset)
        return source_fail(link, "the server is shutting down");
    if (link->relayed_master.port != 0 && !info.is_linked && received >= info.offset)
        return source_fail(link, "the replica has lost its master");
    if (info.counts_replicas)
        return source_fail(link, "min-replicas-to-write would count the import");
    return true;
}

void source_watch_reset(struct source_watch *w)
{
    source_close(&w->connection);
    *w = (struct source_watch){0};
}
