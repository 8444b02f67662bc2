/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes the progress of a mirror's shards. See mirror_status.h. */
#include "admin/mirror_status.h"

/* An idle mirror records a contact every 5 seconds. A source may need longer to begin a
 * snapshot. */
enum { STOPPED_AFTER_MS = 20000, SNAPSHOT_STOPPED_AFTER_MS = 60000 };

void mirror_summary_add(struct mirror_summary *sum, struct group_id group,
                        struct mirror_progress progress)
{
    struct mirror_progress *worst = &sum->worst;
    const bool is_first = worst->state == MIRROR_NONE;

    if (progress.state == MIRROR_NONE) return;
    sum->shards_in_snapshot += progress.state == MIRROR_SNAPSHOT;
    if (is_first || progress.contact_ms > worst->contact_ms) {
        worst->contact_ms = progress.contact_ms;
        sum->stalest = group;
    }
    if (is_first || (uint64_t)progress.contact_ms < (uint64_t)sum->newest_contact_ms)
        sum->newest_contact_ms = progress.contact_ms;
    if (is_first || progress.lag_ms > worst->lag_ms) worst->lag_ms = progress.lag_ms;
    worst->state = sum->shards_in_snapshot > 0 ? MIRROR_SNAPSHOT : MIRROR_FOLLOWING;
    if (worst->state == MIRROR_SNAPSHOT) worst->lag_ms = -1;
}

/* Replicas without a leader have separate logs, so their indexes cannot be compared. */
static bool is_newer_row(const struct report_row *a, const struct report_row *b)
{
    if (a->role != REPORT_SITE && a->role != REPORT_ACCEPTOR) return a->applied.v > b->applied.v;
    return a->mirror.state != MIRROR_NONE &&
           (b->mirror.state == MIRROR_NONE || a->mirror.contact_ms < b->mirror.contact_ms);
}

/* Returns the row of the replica that has applied the most, or NULL. */
static const struct report_row *highest_applied_row(const struct gather *g, struct group_id group)
{
    const struct report_row *newest = NULL;

    for (uint32_t i = 0; (i = gather_next_part_with_group(g, group, i)) < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], group);
        if (newest == NULL || is_newer_row(row, newest)) newest = row;
    }
    return newest;
}

struct mirror_summary mirror_summary_from_reports(const struct server *s, const struct gather *g,
                                                  uint32_t keyspace)
{
    struct mirror_summary sum = {0};
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++) {
        const struct report_row *row = highest_applied_row(g, shard->group);
        if (row != NULL) mirror_summary_add(&sum, shard->group, row->mirror);
    }
    return sum;
}

/* During a snapshot, a shard may wait for the others, so a contact of any shard is enough. */
static bool mirror_summary_is_stopped(const struct mirror_summary *sum)
{
    if (sum->worst.state == MIRROR_SNAPSHOT)
        return sum->newest_contact_ms > SNAPSHOT_STOPPED_AFTER_MS;
    return sum->worst.contact_ms > STOPPED_AFTER_MS;
}

void mirror_summary_reply(const struct mirror_summary *sum, struct reply *r)
{
    reply_map_field_str(r, "mirror_state", mirror_state_name(sum->worst.state));
    reply_map_field_uint(r, "mirror_snapshot_shards", sum->shards_in_snapshot);
    reply_map_field_int(r, "mirror_lag_ms", sum->worst.lag_ms);
    reply_map_field_int(r, "mirror_contact_ms", sum->worst.contact_ms);
    reply_map_field_uint(r, "mirror_stalest_shard", sum->stalest.v);
    reply_map_field_uint(r, "mirror_stopped", mirror_summary_is_stopped(sum));
}
