/* SPDX-License-Identifier: Apache-2.0 */
/* Removes expired keys and old request ids in MODE paxos.
 *
 * Every replica finds every expired key, but only the owner of the key's hash slot can delete it.
 * If a replica waited for the owner at each key, the shard would remove about 20 keys a second.
 * So a replica "defers" the keys of other slots: it moves them to a queue, and continues with its
 * own keys. A key leaves the queue when the owner's delete has arrived. After OWNER_GRACE_MS, the
 * replica acquires the slot itself, because the owner has failed or its delete was lost.
 *
 * The queue is only in memory. After a restart, the store finds the deferred keys again. */
#include "base/hash.h"
#include "base/mutation.h"
#include "data/collection/field_ttl.h"
#include "shard/mirror/mirror.h"
#include "shard/paxos/acceptor.h"

enum {
    REMOVED_PER_CALL = 64,
    STEPS_PER_CALL = 512,
    /* This long after a key has expired, any server may acquire its hash slot to delete
     * the key. */
    OWNER_GRACE_MS = 10000,
    /* A call examines the queue until it has found this many keys that must stay. This also limits
     * the number of hash slots that are acquired concurrently. */
    DEFERRED_WINDOW = 256,
    DEFERRED_BYTES_MAX = 512 << 10,
};

struct deferred_key {
    struct deferred_key *next;
    size_t len;
    uint8_t name[];
};

/* ---- the queue of deferred keys ---- */

/* Defers `key`, which store_next_expired_key() has just returned. Returns false if the queue is
 * full. */
static bool defer_key(struct shard *s, struct bytes key)
{
    struct deferred_keys *queue = &s->acceptor->deferred;

    if (queue->bytes >= DEFERRED_BYTES_MAX) return false;
    if (IS_MUTANT(s->config.mutant, paxos_expiry_waits) && queue->first != NULL) return false;
    struct deferred_key *k = mem_alloc(s->config.mem, sizeof *k + key.len);
    *k = (struct deferred_key){.len = key.len};
    if (key.len > 0) memcpy(k->name, key.at, key.len);
    *(queue->first == NULL ? &queue->first : queue->end) = k;
    queue->end = &k->next;
    queue->bytes += sizeof *k + key.len;
    store_defer_expired_key(s->store);
    return true;
}

static void unlink_deferred_key(struct shard *s, struct deferred_key **link)
{
    struct deferred_keys *queue = &s->acceptor->deferred;
    struct deferred_key *k = *link;
    const size_t size = sizeof *k + k->len;

    *link = k->next;
    if (k->next == NULL) queue->end = link;
    queue->bytes -= size;
    mem_free(s->config.mem, k, size);
}

void acceptor_free_deferred_keys(struct shard *s)
{
    while (s->acceptor->deferred.first != NULL)
        unlink_deferred_key(s, &s->acceptor->deferred.first);
}

/* ---- expired keys ---- */

/* Proposes to delete `key` or its expired fields, and adds their number to *n_removed. Returns
 * false if this server does not own the hash slot, or cannot read the key. */
static bool delete_if_owned(struct shard *s, struct bytes key, struct wall_time now,
                            uint32_t *n_removed)
{
    if (!paxos_owns_slot(s->acceptor->core, key_slot(key))) return false;
    acceptor_begin_proposal(s, now, key_slot(key));
    const uint32_t n = command_delete_if_expired(&s->view, key, now);
    if (n == 0) return false;
    acceptor_end_proposal(s);
    /* The hash may have more expired fields, so request another pass. */
    if (n == FIELD_TTL_CUT_MAX) s->cleanup.index = s->next_entry.index;
    *n_removed += n;
    return true;
}

/* Returns true if the deferred `key` needs no further work. */
static bool settle_deferred_key(struct shard *s, struct bytes key, struct wall_time now,
                                uint32_t *n_removed)
{
    struct paxos *core = s->acceptor->core;
    struct item item;

    if (!store_find(s->store, key, &item)) return true;
    if (!item_has_expired_data(&item, s->acceptor->deferred.latest_time)) return true;
    if (item_has_expired_data(&item, (struct wall_time){now.ms - OWNER_GRACE_MS}) &&
        !paxos_wants_slot(core, key_slot(key)) && paxos_is_connected_to_quorum(core) &&
        !paxos_try_acquire_for_sweep(core, key_slot(key), s->now))
        return false;
    return delete_if_owned(s, key, now, n_removed);
}

/* Examines the oldest deferred keys. Returns true if the queue has become shorter. */
static bool settle_deferred_keys(struct shard *s, struct wall_time now, uint32_t *n_removed)
{
    struct deferred_key **link = &s->acceptor->deferred.first;
    uint32_t n_waiting = 0, n_settled = 0;

    while (*link != NULL && *n_removed < REMOVED_PER_CALL && n_waiting < DEFERRED_WINDOW &&
           n_waiting + n_settled < STEPS_PER_CALL) {
        if (settle_deferred_key(s, (struct bytes){(*link)->name, (*link)->len}, now, n_removed)) {
            unlink_deferred_key(s, link);
            n_settled++;
        } else {
            link = &(*link)->next;
            n_waiting++;
        }
    }
    if (s->acceptor->deferred.first == NULL) store_end_deferred_expiry(s->store);
    return n_settled > 0;
}

/* Deletes or defers some expired keys. Returns true if another call may find more work. */
static bool remove_expired_keys(struct shard *s, struct wall_time now)
{
    struct deferred_keys *queue = &s->acceptor->deferred;
    uint32_t steps = STEPS_PER_CALL, n_removed = 0;
    struct bytes key;

    if (queue->first == NULL || now.ms > queue->latest_time.ms) queue->latest_time = now;
    const bool has_settled = settle_deferred_keys(s, now, &n_removed);
    while (n_removed < REMOVED_PER_CALL &&
           store_next_expired_key(s->store, (struct wall_time){now.ms - 1}, &steps, &key))
        if (!delete_if_owned(s, key, now, &n_removed) && !defer_key(s, key)) break;
    return has_settled || n_removed >= REMOVED_PER_CALL || steps == 0;
}

/* ---- old request ids ---- */

static void end_id_removal(struct shard *s)
{
    if (s->acceptor->dedup_cleanup_slot != PAXOS_SLOTS) acceptor_end_proposal(s);
    s->acceptor->dedup_cleanup_slot = PAXOS_SLOTS;
}

bool acceptor_begin_id_removal(struct shard *s, struct bytes key, struct log_index change)
{
    struct acceptor *a = s->acceptor;
    const uint32_t slot = acceptor_slot_of_system_key(key);

    if (slot == a->dedup_cleanup_slot) return true;
    /* End the current log entry first, because acquiring another hash slot logs an entry
     * of its own. */
    end_id_removal(s);
    if (!paxos_owns_slot(a->core, slot) &&
        (change.v > s->cleanup.applied_samples.previous_expired_upto.v ||
         !paxos_try_acquire(a->core, slot, s->now)))
        return false;
    acceptor_begin_proposal(s, s->wall, slot);
    a->dedup_cleanup_slot = slot;
    return true;
}

bool acceptor_remove_expired(struct shard *s, struct wall_time now)
{
    const bool has_more = !mirror_keeps_expired_keys(s) && remove_expired_keys(s, now);

    s->acceptor->dedup_cleanup_slot = PAXOS_SLOTS;
    dedup_remove_old_ids(s);
    end_id_removal(s);
    return has_more;
}
