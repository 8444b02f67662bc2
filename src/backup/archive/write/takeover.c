/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that an archive belongs to a writer's source, and implements `sennit backup
 * --accept-source`. See takeover.h. */
#include "backup/archive/write/takeover.h"

#include <stdio.h>

#include "backup/archive/segment_record.h"
#include "host/os/memory.h"
#include "libclient/job_mode.h"
#include "libclient/report.h"
#include "mirror/feed/history.h"

enum { LOCK_WAIT_MS = 3000, LOCK_POLL_MS = 50 };

void takeover_report_rewind(const char *location)
{
    writer_claim_report_other_source(location, HISTORY_REWOUND_TEXT);
}

/* Stops at the first unavailable shard. The recorder checks the remaining positions later. */
static enum source_history check_positions(const struct archive_options *options,
                                           const struct stored_generation *g)
{
    enum source_history worst = HISTORY_CONTINUES;
    struct segment_record saved;
    struct feed_reader reader;

    if (g->n_segments == 0) return worst;
    if (!feed_reader_open(&reader, options->target, &(struct feed_reader_options){.count = 1}))
        worst = HISTORY_UNKNOWN;
    for (uint64_t at = 0;
         worst < HISTORY_UNKNOWN && generation_state_next_stream(&g->state, &at, &saved);) {
        const struct stream_position *p = &saved.position;
        const enum source_history history = history_check_position(&reader, p->name, p->id,
                                                                   p->epoch);
        if (history > worst) worst = history;
    }
    feed_reader_close(&reader);
    return worst;
}

/* Sets *time_ms to the newest time that the generation can restore. */
static bool read_newest_time(struct archive *a, uint32_t number, int64_t *time_ms)
{
    struct stored_generation g;
    const bool ok = stored_generation_load(&g, a, number, false);

    *time_ms = span_list_last_complete(&g.state.spans).to_ms;
    stored_generation_free(&g);
    return ok;
}

/* Waits for the directory's lock. Fails if its holder is a job that adds times meanwhile. The
 * server starts a refused job again, so a slow predecessor only delays its successor. */
static bool check_predecessor_has_stopped(const struct writer_claim *c, struct archive *a,
                                          const struct stored_generation *g)
{
    const uint64_t end_ms = clock_ms() + LOCK_WAIT_MS;
    int64_t time_ms;

    if (!job_mode_is_enabled() || !writer_claim_is_of_job(a) || g->objects.number == 0) return true;
    while (!writer_claim_try_lock(c) && clock_ms() < end_ms)
        sleep_ms(LOCK_POLL_MS);
    if (writer_claim_try_lock(c)) return true;
    if (!read_newest_time(a, g->objects.number, &time_ms)) return false;
    if (time_ms <= span_list_last_complete(&g->state.spans).to_ms) return true;
    return print_failure(
        "another server is still writing this backup; if this cluster is a clone, give "
        "it another backup-to");
}

bool takeover_check(struct writer_claim *c, struct archive *a,
                    const struct archive_options *options, uint64_t cluster,
                    const struct stored_generation g[2])
{
    const struct stored_generation *newest = g[0].state.identity.cluster != 0 ? &g[0] : &g[1];

    c->is_source_accepted = a->epoch != 0 && a->cluster == 0;
    c->outranks_epochs = job_mode_is_enabled();
    if (c->is_source_accepted) return true;
    c->is_refused = !writer_claim_check_cluster(a, newest->state.identity.cluster, cluster);
    if (c->is_refused) return false;
    const enum source_history history = check_positions(options, newest);
    c->is_refused = history == HISTORY_REWOUND;
    c->outranks_epochs &= history != HISTORY_UNKNOWN;
    if (c->is_refused) takeover_report_rewind(a->location);
    return !c->is_refused &&
           check_predecessor_has_stopped(c, a, g[1].objects.number != 0 ? &g[1] : &g[0]) &&
           archive_list(a);
}

void takeover_skip_other_history(const struct writer_claim *c,
                                 const struct archive_options *options, uint64_t cluster,
                                 struct stored_generation g[2])
{
    for (size_t i = 0; i < 2; i++) {
        const uint64_t owner = g[i].state.identity.cluster;
        /* A writer that was accepted earlier may have left `g[0]` incomplete. */
        if (!c->is_source_accepted && (owner == 0 || owner == cluster) &&
            (i == 0 || g[0].n_segments == 0 || check_positions(options, &g[i]) != HISTORY_REWOUND))
            continue;
        g[i].n_segments = 0;
        g[i].objects.is_format1 = false;
    }
}

int archive_accept_source(const char *location)
{
    struct mem mem = memory_malloc_allocator();
    struct archive a;
    const bool ok = archive_open_existing(&a, &mem, location, NULL, false) &&
                    archive_claim(&a, a.epoch + 1, 0);

    if (ok)
        printf("the next writer of %s starts a new full backup; the existing times stay "
               "restorable until --keep or backup-keep deletes them\n",
               location);
    archive_close(&a);
    return !ok;
}
