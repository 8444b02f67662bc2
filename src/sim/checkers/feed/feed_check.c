/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the entries that a reader receives from the change feed (rules FD1 to FD5 and FD7 of
 * feed_check.h). */
#include "sim/checkers/feed/feed_check.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/workloads/feed/json_reader.h"

enum { SHOWN_BYTES = 200 };

/* The change feed entry that is being checked. */
struct received_entry {
    struct world *world;
    struct group_id group;
    struct feed_position *position;
    const struct feed_reply_entry *entry;
    struct term term;
    struct log_index index;
    uint64_t previous_hash; /* Of the reader's map before the entry. */
    uint32_t n_changes;
    bool begins_snapshot, ends_snapshot;
};

[[noreturn]] static void fail_feed_rule(const struct received_entry *r, const char *rule,
                                        const char *problem, struct bytes detail)
{
    world_fail(r->world, "feed of group %u, entry %.*s after %s: %s%s%.*s (%s)", r->group.v,
               (int)r->entry->id.len, r->entry->id.at, r->position->id, problem,
               detail.len > 0 ? ": " : "", (int)detail.len,
               detail.len > 0 ? (const char *)detail.at : "", rule);
}

static void require_or_fail(const struct received_entry *r, bool holds, const char *rule,
                            const char *problem)
{
    if (!holds) fail_feed_rule(r, rule, problem, BYTES_OF(""));
}

/* ---- entries ---- */

static void apply_changes(struct received_entry *r)
{
    struct cursor in = json_children(r->entry->changes);
    struct bytes change;

    for (; json_next(&in, NULL, &change); r->n_changes++) {
        require_or_fail(r, !r->ends_snapshot, "FD4", "a change follows snapshot_end");
        r->ends_snapshot = r->entry->snapshot.len > 0 &&
                           json_member_equals(change, "op", "snapshot_end");
        if (r->n_changes == 0) r->begins_snapshot = json_member_equals(change, "op", "flush");
        const char *problem = feed_map_apply_change(&r->position->map, change);
        if (change.len > SHOWN_BYTES) change.len = SHOWN_BYTES;
        if (problem != NULL) fail_feed_rule(r, "FD3", problem, change);
    }
}

static void check_snapshot_chunk(const struct received_entry *r)
{
    const struct feed_position *p = r->position;
    const bool begins = bytes_equal(r->entry->snapshot, BYTES_OF("begin"));
    uint64_t term, chunk = 0;

    if (p->kind == FEED_IN_SNAPSHOT) feed_reply_split_id(bytes_of_str(p->id), &term, &chunk);
    require_or_fail(r, p->kind == FEED_IN_SNAPSHOT || (p->kind == FEED_AT_ZERO && begins), "FD4",
                    "the reader expects no chunk of a snapshot");
    require_or_fail(r, !begins || r->begins_snapshot, "FD4", "the snapshot starts without flush");
    require_or_fail(r, r->index.v > chunk, "FD4", "the id does not increase");
    r->world->report.marks[MARK_feed_restarts] += begins && p->kind == FEED_IN_SNAPSHOT;
}

static void check_follows_cursor(const struct received_entry *r, const struct feed_log_entry *e)
{
    const struct feed_log_entry *cursor = r->position->entry;
    const bool has_prefixes = r->world->plan->feed_prefixes != NULL;
    uint64_t *marks = r->world->report.marks;

    require_or_fail(r, cursor == NULL || e->index.v > cursor->index.v, "FD2",
                    "the id does not increase");
    require_or_fail(r, cursor == NULL || feed_log_descends_from(e, cursor), "FD2",
                    "the entry belongs to another history than the cursor");
    for (struct feed_log_entry *skipped = e->previous; skipped != cursor && skipped != NULL;
         skipped = skipped->previous)
        require_or_fail(r,
                        has_prefixes ? r->entry->is_merged ||
                                           feed_log_state_hash(skipped) == r->previous_hash
                                     : !skipped->has_changes,
                        "FD2", "an entry with changes was skipped");
    marks[MARK_feed_merges] += r->entry->is_merged;
    if (has_prefixes && r->entry->is_merged) return;
    require_or_fail(r, r->n_changes == 0 || e->has_changes || e->has_stream_head, "FD2",
                    "the entry has changes, but the log entry changes no data");
    require_or_fail(r, r->n_changes > 0 || !e->has_changes || has_prefixes, "FD2",
                    "the changes of the log entry are missing");
    require_or_fail(r, r->n_changes == 0 || (r->entry->txn.len > 0) == e->commits_transaction,
                    "FD5", "the field txn does not match the log entry");
    marks[MARK_feed_changes] += r->n_changes > 0;
    marks[MARK_feed_transactions] += r->n_changes > 0 && e->commits_transaction;
    marks[MARK_feed_failovers] += cursor != NULL && e->term.v > cursor->term.v;
}

static void check_map_matches_shard(const struct received_entry *r, struct feed_log_entry *e)
{
    struct buf difference = buf_new(&r->world->mem);

    require_or_fail(r,
                    e->has_state || EXEMPT(feed_state_after_recovery,
                                           (r->world->plan->traits & PLAN_DISASTER) != 0),
                    "FD3", "the checker has missed an earlier log entry");
    if (!e->has_state || r->position->map.hash == feed_log_state_hash(e)) return;
    feed_map_describe_difference(&r->position->map, feed_log_state_after(e), &difference);
    fail_feed_rule(r, "FD3", "the map differs from the shard", buf_bytes(&difference));
}

/* Checks an entry whose id is a position in the log, and returns the log entry. */
static struct feed_log_entry *check_log_entry(const struct received_entry *r)
{
    struct feed_log_entry *e = feed_log_find(r->world, r->group, r->term, r->index);
    struct feed_position *p = r->position;

    require_or_fail(r, e != NULL && e->is_committed, "FD1", "the entry is not committed");
    require_or_fail(r, r->ends_snapshot == (p->kind == FEED_IN_SNAPSHOT), "FD4",
                    "snapshot_end does not match the reader's position");
    require_or_fail(r, p->kind != FEED_AT_ZERO, "FD4", "the reader has received no snapshot");
    if (p->kind == FEED_AT_NOW) {
        require_or_fail(r, r->n_changes == 0, "FD2", "the first entry after $ has changes");
        feed_map_copy_slots(&p->map, feed_log_state_after(e), 0, SLOTS - 1);
    } else if (!r->ends_snapshot) {
        check_follows_cursor(r, e);
    }
    check_map_matches_shard(r, e);
    r->world->report.marks[MARK_feed_snapshots] += r->ends_snapshot;
    return e;
}

void feed_check_entry(struct world *w, struct group_id group, struct feed_position *p,
                      const struct feed_reply_entry *e)
{
    struct received_entry r = {
        .world = w, .group = group, .position = p, .entry = e, .previous_hash = p->map.hash};

    feed_reply_split_id(e->id, &r.term.v, &r.index.v);
    apply_changes(&r);
    if (r.term.v == 0)
        check_snapshot_chunk(&r);
    else
        p->entry = check_log_entry(&r);
    p->kind = r.term.v == 0 ? FEED_IN_SNAPSHOT : FEED_IN_LOG;
    snprintf(p->id, sizeof p->id, "%.*s", (int)e->id.len, e->id.at);
}

/* ---- the end of a run ---- */

bool feed_check_is_caught_up(struct world *w, struct group_id group, const struct feed_position *p,
                             struct buf *why)
{
    const int leader = world_find_leader(w, group);
    struct feed_map stored = feed_map_new(&w->mem);

    if (leader < 0 || p->kind != FEED_IN_LOG) return false;
    stored.prefixes = w->plan->feed_prefixes;
    feed_map_load_store(&stored, shard_store(machine_find_replica(&w->machines[leader], group)));
    const bool is_equal = stored.hash == p->map.hash;
    if (why != NULL) feed_map_describe_difference(&p->map, &stored, why);
    feed_map_clear(&stored);
    return is_equal;
}
