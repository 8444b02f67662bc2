/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a follower show entries that it has received but does not yet know to be
 * committed.
 *
 * Under ACK async the leader shows a write before any follower has it, and may lose that
 * write. A follower may do the same for READ any, which saves two network hops. The
 * follower stages the entries in the overlay, but only when a read arrives; otherwise
 * only committed entries are applied. A new leader may have different entries, so a
 * leader change drops everything that is staged.
 *
 * Membership, checkpoints, transaction locks, closed prefixes and locks use only
 * committed state. Staging therefore stops at an entry that changes a system item, until
 * that entry is applied. It also stops at a large entry, which is applied in steps. */
#include "base/mutation.h"
#include "shard/evict/access.h"
#include "shard/replica/shard_internal.h"
#include "store/fetch.h"

/* Maximum number of uncommitted entries that a follower makes visible to reads, both in
 * total and per call of shard_set_read_visibility(). */
enum { UNCOMMITTED_ENTRIES_MAX = 2000 };

void uncommitted_drop_entries(struct shard *s)
{
    steps_cancel(s);
    if (s->uncommitted.last_index.v > s->applied.v) store_discard_staged(s->store);
    s->uncommitted = (struct shard_uncommitted){.term = s->uncommitted.term};
}

/* Returns whether the log no longer has the staged entries. One event loop iteration can receive
 * a new leader's entries and then a later term, so that leader is never seen here. */
static bool are_staged_entries_replaced(const struct shard *s)
{
    const struct shard_uncommitted *u = &s->uncommitted;

    return u->last_index.v > s->applied.v &&
           raft_term_at(s->raft, u->last_index).v != u->last_term.v;
}

void uncommitted_drop_if_new_leader(struct shard *s)
{
    const struct term now = raft_term(s->raft);

    if (s->uncommitted.term.v == now.v) return;
    if (raft_leader(s->raft).v != 0)
        s->uncommitted.term = now;
    else if (!are_staged_entries_replaced(s))
        return;
    if (!IS_MUTANT(s->config.mutant, received_kept)) uncommitted_drop_entries(s);
}

bool uncommitted_take_if_staged(struct shard *s, const struct raft_entry *entry)
{
    if (entry->index.v > s->uncommitted.last_index.v) return false;
    s->uncommitted.bytes -= entry->payload.len;
    return true;
}

/* Returns whether a follower must not show an effect before its commit. That applies to
 * the shard's internal records (system items), such as locks. Request ids and the data
 * size are exceptions, because only a leader acts on them. */
static bool waits_for_commit(const struct effect *e)
{
    return (e->flags & EFFECT_SYSTEM) != 0 && e->key.at[0] != SYSTEM_DEDUP &&
           e->key.at[0] != SYSTEM_SIZE;
}

/* Makes one uncommitted entry visible to reads on this follower. Returns false, with
 * nothing changed, if the entry must wait for its commit. Also returns false if the entry
 * does not decode; apply_payload() handles that once the entry is committed. */
static bool stage_uncommitted_entry(struct shard *s, const struct raft_entry *entry)
{
    struct cursor in = entry_effects_cursor(entry->payload, NULL);
    struct effect e;
    enum effect_result result;

    if (entry->kind != RAFT_COMMAND) return true;
    if (apply_is_large_entry(s, entry)) return false;
    const uint64_t before = store_staged_count(s->store);
    while ((result = effect_decode(&in, &e)) == EFFECT_OK && !waits_for_commit(&e)) {
        /* Disk reads and much work can be spread over iterations only after the commit. */
        if ((store_has_keys_on_disk(s->store) && store_fetch_effect(s->store, &e, false) != 0) ||
            apply_is_long_effect(s, &e) ||
            (s->config.work != NULL &&
             store_staged_count(s->store) - before > s->config.work->apply_max / 2))
            break;
        e.block = entry->block;
        store_stage(s->store, entry->index, &e);
        if (s->evict.access_history != NULL) access_record_effect(s, &e);
    }
    if (result == EFFECT_END) return true;
    store_discard_staged_from(s->store, entry->index);
    return false;
}

/* Returns whether this follower may show another uncommitted entry. The byte limit is the
 * same as for a leader's uncommitted entries. */
static bool can_stage_uncommitted(const struct shard *s)
{
    return s->uncommitted.blocked_at.v <= s->applied.v && !s->snapshot.install.active &&
           !shard_is_halted(s) &&
           s->uncommitted.last_index.v < s->applied.v + UNCOMMITTED_ENTRIES_MAX &&
           s->uncommitted.bytes < s->config.raft.uncommitted_bytes_max;
}

void shard_set_read_visibility(struct shard *s, enum policy_read read)
{
    const struct log_index last = raft_verified_index(s->raft);
    struct raft_entry entry;

    if (s->leader_term.v != 0 || s->steps.is_suspended || shard_has_partial_entry(s)) return;
    uncommitted_drop_if_new_leader(s);
    if (read != READ_ANY || !raft_is_ack_async(s->raft)) {
        uncommitted_drop_entries(s);
        return;
    }
    s->uncommitted.last_index = shard_visible_index(s);
    for (uint32_t work = 0; s->uncommitted.last_index.v < last.v &&
                            work < UNCOMMITTED_ENTRIES_MAX && can_stage_uncommitted(s);) {
        const struct log_index next = {s->uncommitted.last_index.v + 1};
        const bool found = raft_entry_at(s->raft, next, &entry);
        check(found);
        if (!stage_uncommitted_entry(s, &entry)) {
            s->uncommitted.blocked_at = next;
            return;
        }
        work += entry_weight(entry.payload);
        s->uncommitted.last_index = next;
        s->uncommitted.last_term = entry.term;
        s->uncommitted.bytes += entry.payload.len;
    }
}

struct log_index shard_visible_index(const struct shard *s)
{
    return s->uncommitted.last_index.v > s->applied.v ? s->uncommitted.last_index : s->applied;
}
