/* SPDX-License-Identifier: Apache-2.0 */
/* Recovery at startup. The caller replays the records of the write-ahead log in the order
 * in which they were written. This file rebuilds the Raft log and state from them and
 * detects data loss. */
#include "base/mutation.h"
#include "replication/raft/orphans.h"
#include "replication/raft/raft_state.h"

/* A restarted replica does not remember whether it promised a leader not to vote during
 * that leader's lease. The replica therefore assumes the longest possible promise. */
void raft_wait_out_old_lease(struct raft *raft)
{
    /* In term 0 there has been no leader, so this replica cannot have granted a read
     * lease and may vote immediately. */
    if (raft->state.term.v == 0) return;
    raft->election.no_vote_until_ns = raft->now.ns + raft->settings.election_ns;
    /* Campaign soon after `no_vote_until_ns`, when any lease from before the restart has
     * expired, instead of waiting for a full election timeout. The group may have had no
     * quorum, and so no leader, without this replica. */
    raft_election_on_leader_lost(raft);
}

/* Raises the current term to `term`, which was found in the log. If the log has a higher
 * term than the persisted state, the record with that term's vote may have been lost.
 * Recording a vote for this replica itself rules out a second vote in that term. */
void raft_restore_term(struct raft *raft, struct term term)
{
    if (term.v <= raft->state.term.v) return;
    raft->state.term = term;
    raft->state.vote = raft->settings.self;
    raft->disk.state_dirty = true;
    raft_wait_out_old_lease(raft);
}

/* Marks this replica as having lost log entries. The loss is also remembered in
 * raft->restore.detected_loss, because recovery may afterwards replay a record of the persistent
 * state (struct raft_hard_state). That record was written before the loss and must not mark the
 * replica as healthy again. */
void raft_mark_needs_repair(struct raft *raft)
{
    raft_stop_awaiting_anchor(raft);
    raft->restore.detected_loss = RAFT_TRUST_ON_CORRUPTION;
    raft_trust_apply_event(raft, raft->restore.detected_loss);
}

const struct raft_hard_state *raft_persistent_state(const struct raft *raft)
{
    if (raft_orphans_base(raft).v != 0) return raft_orphans_state(raft);
    return raft->detached != NULL ? raft_detached_state(raft) : &raft->state;
}

bool raft_is_corrupt(const struct raft *raft)
{
    return raft->state.trust == RAFT_TRUST_CORRUPT;
}

void raft_accept_data_loss(struct raft *raft)
{
    raft->restore.detected_loss = 0;
    raft->restore.has_gap = false;
    raft->applied_before_restart = raft->commit;
    raft_trust_apply_event(raft, RAFT_TRUST_ON_REPAIRED);
}

/* A replica that rejoins the group starts with an empty log, and may not vote or campaign
 * until a leader has refilled that log. Otherwise the replica could install an old
 * snapshot that lists this replica as the only voter, and elect itself. */
void raft_restore_for_rejoin(struct raft *raft, const struct raft_hard_state *state)
{
    raft->restore.detected_loss = RAFT_TRUST_ON_REJOIN;
    raft->state.term = state->term;
    raft->state.vote = state->vote;
    raft_trust_apply_event(raft, raft->restore.detected_loss);
    raft_wait_out_old_lease(raft);
}

bool raft_get_hard_state(const struct raft *raft, struct raft_hard_state *out)
{
    *out = (struct raft_hard_state){.term = raft->state.term, .vote = raft->state.vote};
    return !raft->is_diverged && raft_trust_has_hard_state(raft->state.trust);
}

void raft_set_digest_result(struct raft *raft, enum raft_digest_result result)
{
    if (raft->state.digest_result == result) return;
    raft_idle_wake(raft);
    raft->state.digest_result = result;
    raft->disk.state_dirty = true;
}

enum raft_digest_result raft_digest_result(const struct raft *raft)
{
    return raft->state.digest_result;
}

void raft_restore_hard_state(struct raft *raft, const struct raft_hard_state *state)
{
    if (raft->detached != NULL) raft_detached_on_state(raft, state);
    if (state->term.v < raft->state.term.v) {
        /* The records of the higher term may have been unreadable when this state was saved. That
         * start may have cut off the end of the log, so the replica still needs its repair. */
        if (state->trust == RAFT_TRUST_CORRUPT && state->term.v >= raft->log.base_term.v) {
            raft->restore.saved_trust = state->trust;
            raft_trust_apply_event(raft, RAFT_TRUST_ON_CORRUPTION);
        }
        return;
    }
    raft->state = *state;
    raft->restore.saved_trust = state->trust;
    raft_wait_out_old_lease(raft);
    if (raft->restore.detected_loss != 0) raft_trust_apply_event(raft, raft->restore.detected_loss);
    if (raft->restore.has_gap) raft_trust_apply_event(raft, RAFT_TRUST_ON_CORRUPTION);
}

/* Terms never decrease within a log, so a lower term shows that a lost record had replaced the
 * previous entry. */
static bool has_lower_term_than_predecessor(const struct raft_log *log, struct log_index index,
                                            struct term term)
{
    return term.v < raft_log_term(log, (struct log_index){index.v - 1}).v;
}

/* Records the term of a replayed entry that the state machine's checkpoint already
 * includes (index at most log.base). With these terms, a leader can serve a lagging
 * follower from the log on disk, and a follower can find where its log diverges after a
 * forced failover. */
static void restore_compacted_term(struct raft *raft, struct log_index index, struct term term)
{
    struct raft_log *older = raft->restore.older_terms;

    if (older == NULL) {
        raft->restore.older_terms = older = mem_alloc(raft->mem, sizeof *older);
        raft_log_init(older, raft->mem, index, term);
    } else if (index.v <= older->base.v || index.v > older->last.v + 1 ||
               has_lower_term_than_predecessor(older, index, term)) {
        raft_log_reset(older, index, term);
    } else {
        raft_log_truncate(older, (struct log_index){index.v - 1});
        raft_log_append_term_only(older, term);
    }
}

void raft_restore_free(struct raft *raft)
{
    if (raft->restore.older_terms == NULL) return;
    raft_log_free(raft->restore.older_terms);
    mem_free(raft->mem, raft->restore.older_terms, sizeof *raft->restore.older_terms);
    raft->restore.older_terms = NULL;
}

/* Extends the log backward with the terms of the entries that the state machine's
 * checkpoint already includes, which restore_compacted_term() collected during replay. The terms
 * are used only if they end exactly at the checkpoint's index (log.base) and term. */
static void prepend_compacted_terms(struct raft *raft)
{
    struct raft_log *older = raft->restore.older_terms, *log = &raft->log;

    if (older != NULL && older->last.v == log->base.v &&
        raft_log_term(older, log->base).v == log->base_term.v)
        raft_log_prepend_terms(log, older);
    raft_restore_free(raft);
}

void raft_restore_snapshot_record(struct raft *raft, struct log_index index, struct term term,
                                  bool clears_log)
{
    if (raft->detached != NULL) raft_detached_on_snapshot(raft, index, clears_log);
    raft_restore_term(raft, term);
    /* The log records a snapshot that is newer than the state machine's checkpoint on
     * disk (log.base), so the snapshot's data was lost. */
    if (index.v > raft->log.base.v) {
        raft_mark_needs_repair(raft);
        return;
    }
    if (!clears_log) return;
    raft->restore.is_replay_conflicting = raft->restore.has_gap = false;
    if (raft->restore.older_terms != NULL) raft_log_reset(raft->restore.older_terms, index, term);
    raft_truncate_log(raft, raft->log.base);
}

/* Restores one log entry at startup. log.base is the last index that the store's
 * checkpoint includes. The write-ahead log is append-only and can therefore contain
 * entries that were later overwritten. Replay handles them as follows:
 *
 *   - An entry replaces all restored entries from its index onward. This also applies to
 *     an entry at or below the base, which replaces everything after the base.
 *   - The server may have crashed after installing a snapshot but before recording that
 *     in the log. The log may then hold a conflicting history, recognizable by a
 *     different term at the base or by terms older than the base's. Such entries are
 *     skipped.
 *   - A gap in the indexes or an invalid configuration means that data was lost. Once the entries
 *     of a repair have replaced the gap, the next saved state says whether that repair ended. */
void raft_restore_entry(struct raft *raft, const struct raft_entry *entry)
{
    struct raft_config config;
    const bool is_valid = entry->kind != RAFT_CONFIG || raft_config_decode(entry->payload, &config);

    if (raft->detached != NULL) raft_detached_on_entry(raft, entry);
    if (entry->index.v <= raft->log.base.v) {
        raft->restore.has_gap = false;
        restore_compacted_term(raft, entry->index, entry->term);
        raft_truncate_log(raft, raft->log.base);
        raft->restore.is_replay_conflicting = entry->index.v == raft->log.base.v &&
                                              entry->term.v != raft->log.base_term.v;
        return;
    }
    if (raft->restore.is_replay_conflicting || entry->term.v < raft->log.base_term.v) return;
    /* Restore the term even if the entry is dropped below because of a gap in the log. Any entry
     * that later replaces this one then gets a higher term. */
    raft_restore_term(raft, entry->term);
    const bool had_gap = raft->restore.has_gap;
    raft->restore.has_gap = entry->index.v > raft->log.last.v + 1 || !is_valid ||
                            has_lower_term_than_predecessor(&raft->log, entry->index, entry->term);
    if (raft->restore.has_gap) {
        raft_add_orphan(raft, entry, had_gap);
        raft_trust_apply_event(raft, RAFT_TRUST_ON_CORRUPTION);
        return;
    }
    raft_truncate_log(raft, (struct log_index){entry->index.v - 1});
    raft_append_entry(raft, entry->kind, entry->term, entry->payload, entry->block);
    raft->durable = raft->log.last;
    raft->disk.first_unwritten.v = 0;
}

static bool uses_memory_durability(const struct raft *raft)
{
    for (uint32_t i = 0; i < raft->n_configs; i++) {
        const struct raft_members *c = &raft->configs[i].config;
        if (c->rules.skips_fsync || (c->n_old > 0 && c->old_rules.skips_fsync)) return true;
    }
    return false;
}

/* Detects a reboot of the machine by comparing boot ids; an unknown boot id counts as a
 * reboot. If the group uses DURABILITY memory, the reboot may have lost unsynced entries,
 * so the replica is marked RAFT_TRUST_REBOOTED. The DURABILITY setting is read from the
 * configuration entries in the log, which are always synced. */
static void detect_reboot(struct raft *raft)
{
    struct raft_hard_state *state = &raft->state;

    if (state->boot_id != 0 && state->boot_id == raft->settings.boot_id) return;
    if (state->term.v != 0) {
        if (uses_memory_durability(raft) && !IS_MUTANT(raft->settings.mutant, reboot_ignored))
            raft_trust_apply_event(raft, RAFT_TRUST_ON_REBOOT);
        raft->disk.state_dirty = true;
    }
    state->boot_id = raft->settings.boot_id;
}

bool raft_restore_commit(struct raft *raft, struct log_index index, struct term term)
{
    if (index.v <= raft->commit.v) return true;
    if (index.v <= raft->log.last.v && raft_log_term(&raft->log, index).v == term.v &&
        (raft_is_sole_voter(raft) || raft_trust_verifiable_index(raft, index).v == index.v)) {
        raft->commit = index;
        return true;
    }
    raft->restore.is_data_ahead_of_log = true;
    raft->is_diverged = !raft_is_sole_voter(raft);
    return false;
}

/* Restores the persisted commit index, so that the entries up to that index can be applied and read
 * without contacting a leader. Also sets `applied_before_restart`, which is an upper bound. Any
 * command after the persisted commit index may have been committed and applied too, so the bound is
 * the last command in the log. If the log has lost entries, the bound is unknown. */
static void restore_commit_index(struct raft *raft)
{
    struct log_index at = raft->log.last;

    if (!raft_trust_may_vote(raft->state.trust)) {
        raft->applied_before_restart.v = UINT64_MAX;
        return;
    }
    if (raft->state.commit.v > at.v) raft->state.commit = at;
    if (raft->state.commit.v > raft->commit.v) raft->commit = raft->state.commit;
    while (at.v > raft->commit.v && raft_log_entry(&raft->log, at)->kind != RAFT_COMMAND)
        at.v--;
    raft->applied_before_restart = IS_MUTANT(raft->settings.mutant, shown_forgotten) ? raft->applied
                                                                                     : at;
}

/* Finishes recovery. If this replica is the only voter, every durable entry is committed.
 * This holds only once the configuration that made this replica the only voter is itself
 * committed. Until then another leader may still be executing that membership change; see
 * raft_may_lead_immediately(). */
void raft_finish_restore(struct raft *raft)
{
    detect_reboot(raft);
    prepend_compacted_terms(raft);
    restore_commit_index(raft);
    if (!raft_is_sole_voter(raft) || raft_current_config_index(raft).v > raft->commit.v) return;
    if (raft->commit.v < raft->log.last.v) raft->commit = raft->log.last;
}
