/* SPDX-License-Identifier: Apache-2.0 */
/* Decides at startup which replicas a corrupt write-ahead log affects.
 *
 * A corrupt range may have held the last entries or the vote of any replica. Such a replica needs
 * repair, but no leader repairs the only voter of a shard. That voter therefore continues if the
 * intact records show where its log ends. The replica itself detects gaps between its entries
 * (replication/raft/orphans.h). */
#include "base/mutation.h"
#include "replication/raft/orphans.h"
#include "server/lifecycle.h"
#include "shard/replica/relog.h"
#include "shard/replica/repair.h"
#include "wal/wal_corruption.h"

/* Returns whether `range` may have held records that the replica's saved state does not account for
 * yet. */
static bool is_new_loss(const struct server *s, const struct group_state *gs,
                        const struct wal_corrupt_range *range)
{
    if (!wal_range_may_concern(s->wal, range, gs->group)) return false;
    if (range->was_handled && shard_has_durable_repair_state(gs->shard) &&
        !IS_MUTANT(s->config.mutant, wal_repair_repeated))
        return false;
    /* A MODE multi or paxos replica has no vote, so only its last entries matter. */
    return !shard_is_leaderless(gs->shard) || !wal_has_entry_after(s->wal, gs->group, range->upto);
}

/* Does the work of restore_log_end() for a range of unknown records. */
static bool restore_summarized_end(const struct server *s, struct group_state *gs,
                                   const struct wal_corrupt_range *range)
{
    const struct raft *raft = shard_raft(gs->shard);
    struct wal_log_end end;

    if (!wal_find_log_end(s->wal, range, gs->group, &end)) return false;
    const bool has_last_entry = !raft_is_corrupt(raft) && raft_last_index(raft).v == end.index.v &&
                                raft_term_at(raft, end.index).v == end.term.v;
    return (has_last_entry || (end.index.v >= raft_base_index(raft).v &&
                               shard_restore_lost_entry(gs->shard, end.index, end.term))) &&
           end.state_term.v <= shard_term(gs->shard).v;
}

/* Returns whether the end of a Raft replica's log is known although `range` is lost. If the range
 * is an entry of that replica, restores its index and term. */
static bool restore_log_end(const struct server *s, struct group_state *gs,
                            const struct wal_corrupt_range *range, bool is_last_range)
{
    const struct wal_record *lost = &range->record;

    if (!wal_range_may_concern(s->wal, range, gs->group) ||
        IS_MUTANT(s->config.mutant, log_end_assumed))
        return true;
    if (wal_has_entry_after(s->wal, gs->group, range->upto)) {
        /* A later range may have replaced the entry. */
        if (lost->kind == WAL_ENTRY && is_last_range && raft_is_corrupt(shard_raft(gs->shard)) &&
            lost->index.v < wal_last_index(s->wal, gs->group).v)
            (void)!shard_restore_lost_entry(gs->shard, lost->index, lost->term);
        return true;
    }
    if (lost->kind == WAL_ENTRY)
        return shard_restore_lost_entry(gs->shard, lost->index, lost->term);
    if (lost->kind == WAL_STATE) return lost->term.v <= shard_term(gs->shard).v;
    return lost->kind == 0 && restore_summarized_end(s, gs, range);
}

/* Sets `*out` to the last entry of the group that `range` may have held, or to zeros if it held
 * none. Returns false if that is unknown. */
static bool find_last_lost_entry(const struct server *s, const struct group_state *gs,
                                 const struct wal_corrupt_range *range, struct wal_log_end *out)
{
    const struct wal_record *lost = &range->record;

    *out = (struct wal_log_end){0};
    if (lost->kind == WAL_ENTRY) *out = (struct wal_log_end){lost->index, lost->term, {0}};
    if (lost->kind == 0) return wal_find_log_end(s->wal, range, gs->group, out);
    return lost->kind != WAL_REMOVE_GROUP;
}

/* Checks a MODE multi or paxos replica, which needs no repair if its log has all entries. */
static void check_leaderless_replica(const struct server *s, struct group_state *gs,
                                     const struct wal_out *out)
{
    const bool saves_repair_state = shard_has_durable_repair_state(gs->shard);
    bool may_lack_repair_state = false;
    struct wal_log_end end;

    for (uint32_t i = 0; i < out->n_corrupt_ranges; i++) {
        const struct wal_corrupt_range *range = &out->corrupt_ranges[i];
        const bool is_new = is_new_loss(s, gs, range);
        may_lack_repair_state |= saves_repair_state && range->was_handled;
        if (!wal_range_may_concern(s->wal, range, gs->group)) continue;
        if (may_lack_repair_state || !find_last_lost_entry(s, gs, range, &end)) {
            if (is_new) shard_mark_needs_repair(gs->shard);
        } else if (is_new || !saves_repair_state) {
            shard_expect_log_entry(gs->shard, end.index, end.term);
        }
    }
}

void corrupt_log_check_replica(struct server *s, struct group_state *gs, const struct wal_out *out)
{
    bool has_new_loss = false, is_end_known = true;

    if (shard_is_leaderless(gs->shard)) {
        check_leaderless_replica(s, gs, out);
        return;
    }
    for (uint32_t i = 0; i < out->n_corrupt_ranges; i++) {
        const struct wal_corrupt_range *range = &out->corrupt_ranges[i];
        has_new_loss |= is_new_loss(s, gs, range);
        if (raft_has_one_voter(shard_raft(gs->shard)))
            is_end_known &= restore_log_end(s, gs, range, i + 1 == out->n_corrupt_ranges);
    }
    if (has_new_loss &&
        !(is_end_known && raft_can_verify_own_log(shard_raft(gs->shard),
                                                  wal_maybe_replaced_index(s->wal, gs->group))))
        shard_mark_needs_repair(gs->shard);
}

void corrupt_log_report_range(struct server *s, const struct wal_corrupt_range *range)
{
    server_log(s, range->was_handled ? LOG_INFO : LOG_ERROR,
               "corrupt write-ahead log in file wal-%08x at offset %llu: %s", range->file,
               (unsigned long long)range->offset,
               range->was_handled
                   ? "an earlier start has already reported this corruption"
                   : "check this server's disk; a replica that may have lost acknowledged writes "
                     "does not vote until other replicas have repaired it");
}
