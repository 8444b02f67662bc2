/* SPDX-License-Identifier: Apache-2.0 */
/* Recovery at startup. The caller replays the records of the write-ahead log in the order
 * in which they were written. This file rebuilds the Raft log and state from them and
 * detects data loss. */
#include "replication/raft/raft_state.h"

/* A restarted replica does not remember whether it promised a leader not to vote during
 * that leader's lease. The replica therefore assumes the longest possible promise. */
void raft_keep_still(struct raft *raft)
{
    /* In term 0 there has been no leader, so this replica cannot have granted a read
     * lease and may vote immediately. */
    if (raft->state.term.v == 0) return;
    raft->promised_until = raft->now.ns + raft->settings.election_ns;
    /* Campaign soon after `promised_until`, when any lease from before the restart has
     * expired, instead of waiting for a full election timeout. The group may have had no
     * quorum, and so no leader, without this replica. */
    raft_elect_on_leader_lost(raft);
}

/* Raises the current term to `term`, which was found in the log. If the log has a higher
 * term than the persisted state, the record with that term's vote may have been lost.
 * Recording a vote for this replica itself rules out a second vote in that term. */
void raft_own_up_to_term(struct raft *raft, struct term term)
{
    if (term.v <= raft->state.term.v) return;
    raft->state.term = term;
    raft->state.vote = raft->settings.self;
    raft->state_dirty = true;
    raft_keep_still(raft);
}

/* Marks this replica as having lost log entries. The loss is also remembered in
 * raft->found, because recovery may afterwards replay a record of the persistent state
 * (struct raft_state). That record was written before the loss and must not mark the
 * replica as healthy again. */
void raft_doubt(struct raft *raft)
{
    raft->found = RAFT_TRUST_ON_DAMAGE;
    raft_trust_move(raft, raft->found);
}

bool raft_is_damaged(const struct raft *raft)
{
    return raft->state.trust == RAFT_TRUST_DAMAGED;
}

void raft_accept_loss(struct raft *raft)
{
    raft->found = 0;
    raft->once = raft->commit;
    raft_trust_move(raft, RAFT_TRUST_ON_CLEARED);
}

/* A replica that rejoins the group starts with an empty log, and may not vote or campaign
 * until a leader has refilled that log. Otherwise the replica could install an old
 * snapshot that lists this replica as the only voter, and elect itself. */
void raft_return(struct raft *raft, const struct raft_state *state)
{
    raft->found = RAFT_TRUST_ON_RETURN;
    raft->state.term = state->term;
    raft->state.vote = state->vote;
    raft_trust_move(raft, raft->found);
    raft_keep_still(raft);
}

bool raft_promises(const struct raft *raft, struct raft_state *out)
{
    *out = (struct raft_state){.term = raft->state.term, .vote = raft->state.vote};
    return !raft->apart && raft_trust_recalls(raft->state.trust);
}

void raft_set_verdict(struct raft *raft, enum raft_verdict verdict)
{
    if (raft->state.verdict == verdict) return;
    raft_idle_wake(raft);
    raft->state.verdict = verdict;
    raft->state_dirty = true;
}

enum raft_verdict raft_verdict(const struct raft *raft)
{
    return raft->state.verdict;
}

void raft_restore_state(struct raft *raft, const struct raft_state *state)
{
    if (state->term.v < raft->state.term.v) return;
    raft->state = *state;
    raft_keep_still(raft);
    if (raft->found != 0) raft_trust_move(raft, raft->found);
}

/* Records the term of a replayed entry that the state machine's checkpoint already
 * includes (index at most log.base). With these terms, a leader can serve a lagging
 * follower from the log on disk, and a follower can find where its log diverges after a
 * forced failover. */
static void restore_below(struct raft *raft, struct log_index index, struct term term)
{
    struct log *before = raft->before;

    if (before == NULL) {
        raft->before = before = mem_alloc(raft->mem, sizeof *before);
        log_init(before, raft->mem, index, term);
    } else if (index.v <= before->base.v || index.v > before->last.v + 1) {
        log_reset(before, index, term);
    } else {
        log_truncate(before, (struct log_index){index.v - 1});
        log_pass(before, term);
    }
}

void raft_restore_free(struct raft *raft)
{
    if (raft->before == NULL) return;
    log_free(raft->before);
    mem_free(raft->mem, raft->before, sizeof *raft->before);
    raft->before = NULL;
}

/* Extends the log backward with the terms of the entries that the state machine's
 * checkpoint already includes, which restore_below() collected during replay. The terms
 * are used only if they end exactly at the checkpoint's index (log.base) and term. */
static void reach_back(struct raft *raft)
{
    struct log *before = raft->before, *log = &raft->log;

    if (before != NULL && before->last.v == log->base.v &&
        log_term_at(before, log->base).v == log->base_term.v)
        log_reach_back(log, before);
    raft_restore_free(raft);
}

void raft_restore_base(struct raft *raft, struct log_index index, struct term term, bool clears)
{
    raft_own_up_to_term(raft, term);
    /* The log records a snapshot that is newer than the state machine's checkpoint on
     * disk (log.base), so the snapshot's data was lost. */
    if (index.v > raft->log.base.v) {
        raft_doubt(raft);
        return;
    }
    if (!clears) return;
    raft->other_history = false;
    if (raft->before != NULL) log_reset(raft->before, index, term);
    raft_truncate(raft, raft->log.base);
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
 *   - A gap in the indexes or an invalid configuration means that data was lost. */
void raft_restore(struct raft *raft, const struct raft_entry *entry)
{
    struct raft_config config;
    const bool sound = entry->kind != RAFT_CONFIG || raft_config_decode(entry->payload, &config);

    if (entry->index.v <= raft->log.base.v) {
        restore_below(raft, entry->index, entry->term);
        raft_truncate(raft, raft->log.base);
        raft->other_history = entry->index.v == raft->log.base.v &&
                              entry->term.v != raft->log.base_term.v;
        return;
    }
    if (raft->other_history || entry->term.v < raft->log.base_term.v) return;
    /* Entries that replace those after a gap must get a higher term. */
    raft_own_up_to_term(raft, entry->term);
    if (entry->index.v > raft->log.last.v + 1 || !sound) {
        raft_doubt(raft);
        return;
    }
    raft_truncate(raft, (struct log_index){entry->index.v - 1});
    raft_append(raft, entry->kind, entry->term, entry->payload, entry->block);
    raft->durable = raft->log.last;
    raft->unwritten.v = 0;
}

static bool was_held_in_memory(const struct raft *raft)
{
    for (uint32_t i = 0; i < raft->n_configs; i++) {
        const struct raft_members *c = &raft->configs[i].config;
        if (c->rules.memory || (c->n_old > 0 && c->old_rules.memory)) return true;
    }
    return false;
}

/* Detects a reboot of the machine by comparing boot ids; an unknown boot id counts as a
 * reboot. If the group uses DURABILITY memory, the reboot may have lost unsynced entries,
 * so the replica is marked RAFT_TRUST_REBOOTED. The DURABILITY setting is read from the
 * configuration entries in the log, which are always synced. */
static void note_boot(struct raft *raft)
{
    struct raft_state *state = &raft->state;

    if (state->boot != 0 && state->boot == raft->settings.boot) return;
    if (state->term.v != 0) {
        if (was_held_in_memory(raft) && !raft->settings.bug_reboot_ignored)
            raft_trust_move(raft, RAFT_TRUST_ON_POWER_CUT);
        raft->state_dirty = true;
    }
    state->boot = raft->settings.boot;
}

bool raft_restore_commit(struct raft *raft, struct log_index index, struct term term)
{
    if (index.v <= raft->commit.v) return true;
    if (index.v <= raft->log.last.v && log_term_at(&raft->log, index).v == term.v) {
        raft->commit = index;
        return true;
    }
    raft->apart = !raft_member_is_alone(raft);
    return false;
}

/* Restores the persisted commit index, so that the entries up to that index can be
 * applied and read without contacting a leader. Also sets `once`, an upper bound on the
 * index that was applied before the restart. Any command after the persisted commit index
 * may have been committed and applied too, so the bound is the last command in the log.
 * If the log has lost entries, the bound is unknown. */
static void restore_noted(struct raft *raft)
{
    struct log_index at = raft->log.last;

    if (!raft_trust_elects(raft->state.trust)) {
        raft->once.v = UINT64_MAX;
        return;
    }
    if (raft->state.commit.v > at.v) raft->state.commit = at;
    if (raft->state.commit.v > raft->commit.v) raft->commit = raft->state.commit;
    while (at.v > raft->commit.v && log_at(&raft->log, at)->kind != RAFT_COMMAND)
        at.v--;
    raft->once = raft->settings.bug_shown_forgotten ? raft->applied : at;
}

/* Finishes recovery. If this replica is the only voter, every durable entry is committed.
 * This holds only once the configuration that made this replica the only voter is itself
 * committed. Until then another leader may still be executing that membership change; see
 * raft_elect_leads_at_once(). */
void raft_restored(struct raft *raft)
{
    note_boot(raft);
    reach_back(raft);
    restore_noted(raft);
    if (!raft_member_is_alone(raft) || raft_member_config_index(raft).v > raft->commit.v) return;
    if (raft->commit.v < raft->log.last.v) raft->commit = raft->log.last;
}
