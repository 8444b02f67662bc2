/* SPDX-License-Identifier: Apache-2.0 */
/* A start takes in what is on disk, in the order in which it was written. */
#include "replication/raft/raft_state.h"

/* A restart forgets when it last heard a leader, and what it promised it: so it keeps
 * still for as long as it could have promised. */
void raft_keep_still(struct raft *raft)
{
    if (raft->state.term.v == 0) return; /* it never heard anyone */
    raft->promised_until = raft->now.ns + raft->settings.election_ns;
    /* And no longer: it may be the one that a majority lacks. */
    raft_elect_on_leader_lost(raft);
}

/* A term whose vote we may have forgotten, since the log knows it and the state does not:
 * no other server gets our vote in it. */
void raft_own_up_to_term(struct raft *raft, struct term term)
{
    if (term.v <= raft->state.term.v) return;
    raft->state.term = term;
    raft->state.vote = raft->settings.self;
    raft->state_dirty = true;
    raft_keep_still(raft);
}

/* Sticks: a state record found later says what was known when it was written. */
void raft_doubt(struct raft *raft)
{
    raft->found = RAFT_TRUST_ON_DAMAGE;
    raft_trust_move(raft, raft->found);
}

/* Doubtful until a leader has proved its log whole: a snapshot from long ago may name it the
 * only voter. */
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

void raft_restore_state(struct raft *raft, const struct raft_state *state)
{
    if (state->term.v < raft->state.term.v) return;
    raft->state = *state;
    raft_keep_still(raft);
    if (raft->found != 0) raft_trust_move(raft, raft->found);
}

/* Of entries that the store holds only the terms come back.  By them a follower that is behind is
 * served from the log, and the place is found where a new epoch's log parts from ours. */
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

/* They count if they lead up to what the store holds. */
static void reach_back(struct raft *raft)
{
    struct log *before = raft->before, *log = &raft->log;

    if (before != NULL && before->last.v == log->base.v &&
        log_term_at(before, log->base).v == log->base_term.v)
        log_reach_back(log, before);
    raft_restore_free(raft);
}

/* A snapshot had come, and the log behind it was void unless it followed from it. */
void raft_restore_base(struct raft *raft, struct log_index index, struct term term,
                       bool clears)
{
    raft_own_up_to_term(raft, term);
    if (index.v > raft->log.base.v) { /* the store should have been switched before */
        raft_doubt(raft);
        return;
    }
    if (!clears) return;
    raft->other_history = false;
    if (raft->before != NULL) log_reset(raft->before, index, term);
    raft_truncate(raft, raft->log.base);
}

/* An entry ends what was found from its index on, also when that lies at or below the
 * base, for then all of the old suffix had been overwritten.  The log from before a
 * snapshot whose arrival it did not live to see is known by its entry at the base, or by
 * terms that are older than the base's: it is another history.  An entry that can't
 * follow on shows a log that lost something. */
void raft_restore(struct raft *raft, const struct raft_entry *entry)
{
    struct raft_config config;
    const bool sound = entry->kind != RAFT_CONFIG ||
                       raft_config_decode(entry->payload, &config);

    if (entry->index.v <= raft->log.base.v) {
        restore_below(raft, entry->index, entry->term);
        raft_truncate(raft, raft->log.base);
        raft->other_history = entry->index.v == raft->log.base.v &&
                              entry->term.v != raft->log.base_term.v;
        return;
    }
    if (raft->other_history || entry->term.v < raft->log.base_term.v) return;
    if (entry->index.v > raft->log.last.v + 1 || !sound) {
        raft_doubt(raft);
        return;
    }
    raft_own_up_to_term(raft, entry->term);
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

/* The machine was started anew: writes without a sync have gone.  A change of the rules
 * is synced whatever they say, so the log tells whether this concerns us.  Where the
 * machine does not tell its boots apart, it may have been. */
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

/* Entries noted as committed can be read again at once, whoever else is there.  Commands
 * behind them may have been committed, too, and read: so may entries that a damaged log
 * lost. */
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

/* Entries that are durable on the only voter of a committed membership are committed.
 * Not so while its being alone may still be another leader's work: then as any other
 * (raft_elect_leads_at_once). */
void raft_restored(struct raft *raft)
{
    note_boot(raft);
    reach_back(raft);
    restore_noted(raft);
    if (!raft_member_is_alone(raft) || raft_member_config_index(raft).v > raft->commit.v)
        return;
    if (raft->commit.v < raft->log.last.v) raft->commit = raft->log.last;
}
