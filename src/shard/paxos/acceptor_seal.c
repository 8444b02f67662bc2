/* SPDX-License-Identifier: Apache-2.0 */
/* The seal of a MODE paxos source (reshard/leaderless_seal.h), and the cleanup after an ADOPT.
 *
 *  1. SEAL: a replica starts no more requests, and replies once its pending writes have an outcome.
 *     The acceptors still work as usual, so these writes succeed.
 *  2. FINISH: a replica syncs a fence (paxos_set_fence()), after which its acceptor serves only the
 *     sending replica. With a fenced majority, a replica that has missed the round can complete no
 *     write and no read.
 *  3. The sending replica confirms its state with one survey of the fenced acceptors. Only the hash
 *     slots in which the acceptors differ need a write.
 *
 * A new epoch alone would not do. A replica could revive its pending write in that epoch, unless a
 * sweep had first written to every hash slot, and a sweep takes seconds.
 *
 * The cutover of an ADOPT starts a new epoch, to which the fence does not apply. A replica that
 * knows that epoch also knows of the cutover. It refuses the adopted keys, and gives up the writes
 * that it could otherwise revive.
 *
 *    fence  key    u8 SYSTEM_RESHARD, u8 2
 *           value  u8 format 1, u64 round, u64 epoch, u32 sending replica */
#include "base/hash.h"
#include "base/mutation.h"
#include "base/rtt.h"
#include "meta/reshard.h"
#include "shard/paxos/acceptor.h"
#include "shard/reshard/seal_exchange.h"
#include "shard/rtt.h"

enum {
    FENCE_FORMAT = 1,
    /* Before a round, the sending replica fetches the writes that it has missed this often. */
    CATCH_UP_INTERVAL_MS = 1000,
    CATCH_UP_ROUND_TRIPS = 8,
    CATCH_UP_INTERVALS_MAX = 3, /* No round starts if the last catch-up is older. */
};

static const uint8_t fence_key_bytes[] = {SYSTEM_RESHARD, 2};
static const struct bytes fence_key = {fence_key_bytes, sizeof fence_key_bytes};

/* ---- the fence ---- */

struct stored_fence {
    uint64_t round;
    struct paxos_fence fence;
    struct log_index index;
};

static bool find_fence(struct shard *s, struct stored_fence *out)
{
    struct item item;
    uint8_t format = 0;

    if (!store_find_system_item(s->store, fence_key, &item)) return false;
    struct cursor in = cursor_of(item.value);
    /* The WAL and the storage engine have checksums, so a malformed value is a bug. */
    check(get_u8(&in, &format) && format == FENCE_FORMAT && get_u64(&in, &out->round) &&
          get_u64(&in, &out->fence.epoch) && get_u32(&in, &out->fence.proposer.v));
    out->index = item.changed_at_index;
    return true;
}

void acceptor_load_fence(struct shard *s)
{
    struct stored_fence stored;

    s->acceptor->seal.has_loaded_fence = true;
    if (find_fence(s, &stored) && !IS_MUTANT(s->config.mutant, seal_without_fence))
        paxos_set_fence(s->acceptor->core, stored.fence);
}

static void log_fence(struct shard *s, uint64_t round, bool replaces)
{
    struct buf value = buf_new(s->config.mem), effects = buf_new(s->config.mem);
    struct shard_reply_condition condition;

    buf_put_u8(&value, FENCE_FORMAT);
    buf_put_u64(&value, round);
    buf_put_u64(&value, paxos_epoch(s->acceptor->core));
    buf_put_u32(&value, meta_reshard_sending_replica(s->config.meta, s->config.group).v);
    const struct effect e = system_item_put(fence_key, buf_bytes(&value), !replaces);
    effect_encode(&effects, &e);
    if (shard_propose_effects(s, buf_bytes(&effects), &condition) == SHARD_ACCEPTED)
        acceptor_load_fence(s);
    buf_free(&value);
    buf_free(&effects);
}

void acceptor_remove_fence(struct shard *s, uint64_t round, struct buf *effects)
{
    struct stored_fence stored;

    if (!find_fence(s, &stored) || stored.round != round) return;
    paxos_set_fence(s->acceptor->core, (struct paxos_fence){0});
    effect_encode(
        effects, &(struct effect){.kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = fence_key});
}

void acceptor_check_for_adoption(struct shard *s)
{
    struct acceptor_seal *seal = &s->acceptor->seal;
    const struct meta_cutover *c;

    while (s->config.meta != NULL &&
           (c = meta_reshard_next_adoption(s->config.meta, s->config.group,
                                           seal->adoption_round)) != NULL) {
        seal->adoption_round = c->round;
        s->reshard.may_be_sealed = true;
        paxos_abandon_writes(s->acceptor->core);
    }
}

/* ---- the exchanges ---- */

static uint64_t member_list_version(const struct shard *s)
{
    struct server_id ids[PAXOS_MEMBERS_MAX];
    const struct paxos *core = s->acceptor->core;

    return paxos_get_stable_members(core, ids) > 0 ? paxos_epoch(core) : 0;
}

static bool is_connected(const struct shard *s, struct server_id id)
{
    return paxos_is_peer_connected(s->acceptor->core, id);
}

static bool prepare_reply(struct shard *s, const struct seal_message *request,
                          struct seal_message *reply)
{
    struct stored_fence stored;

    (void)reply;
    if (request->kind == EXCHANGE_PROBE) return true;
    if (request->kind == EXCHANGE_SEAL)
        return !paxos_has_pending_writes(s->acceptor->core) ||
               IS_MUTANT(s->config.mutant, seal_fences_early);
    const bool has_fence = find_fence(s, &stored);
    if (has_fence && stored.round == request->round) return stored.index.v <= s->applied.v;
    log_fence(s, request->round, has_fence);
    return false;
}

static void release_survey(struct acceptor *a)
{
    if (a->seal.survey != 0) paxos_ticket_release(a->core, a->seal.survey);
    a->seal.survey = 0;
}

static bool keep_up(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    const struct acceptor_catch_up *c = &a->catch_up;
    const uint64_t interval_ns = rtt_timeout_ns((uint64_t)CATCH_UP_INTERVAL_MS * NS_PER_MS,
                                                CATCH_UP_ROUND_TRIPS, shard_rtt_ns(s));

    release_survey(a);
    if (c->done.ns >= c->wanted.ns && (c->done.ns == 0 || s->now.ns >= c->done.ns + interval_ns))
        (void)shard_has_caught_up(s, s->now);
    return c->done.ns != 0 && s->now.ns < c->done.ns + CATCH_UP_INTERVALS_MAX * interval_ns;
}

static bool has_final_state(struct shard *s, const struct server_id *finished, uint32_t n)
{
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    struct acceptor *a = s->acceptor;

    for (uint32_t i = 0; i < n; i++)
        paxos_confirm_fence(a->core, finished[i]);
    if (IS_MUTANT(s->config.mutant, seal_without_writes, seal_without_survey)) return true;
    if (a->seal.survey_round != s->config.meta->reshard.round) {
        release_survey(a);
        a->seal.survey_round = s->config.meta->reshard.round;
        /* No catch-up that began before this moment counts for the survey. */
        a->seal.fenced_at.ns = s->now.ns + 1;
    }
    if (a->seal.survey != 0) {
        const enum paxos_outcome outcome = paxos_ticket_outcome(a->core, a->seal.survey);
        if (outcome == PAXOS_PENDING) return false;
        release_survey(a);
        if (outcome == PAXOS_AGREED) return true;
    }
    const struct paxos_range_read all = {
        .first = record->slot_first, .last = record->slot_last, .arrived = a->seal.fenced_at};
    if (paxos_may_confirm_range_read(a->core))
        a->seal.survey = paxos_confirm_range_read(a->core, &all, s->now);
    return false;
}

/* ---- the cleanup after an ADOPT ---- */

/* Starts to acquire the key's hash slot. Returns false if there was nothing to start. */
static bool start_acquiring(struct shard *s, struct bytes key)
{
    const bool is_new = !paxos_wants_slot(s->acceptor->core, key_slot(key));

    return paxos_prefetch_slot(s->acceptor->core, key_slot(key), s->now) && is_new;
}

/* Proposes the deletions, in one entry for each hash slot. If this server does not own a slot yet,
 * sets `*next` to the place at which to continue, and returns false. Sets `*has_advanced` unless it
 * only waits for that slot. */
static bool propose_deletions(struct shard *s, struct bytes deletions, struct key_position *next,
                              bool *has_advanced)
{
    struct paxos *core = s->acceptor->core;
    struct cursor in = cursor_of(deletions);
    struct effect e;

    for (bool has_key = effect_decode(&in, &e) == EFFECT_OK; has_key;) {
        const uint32_t slot = key_slot(e.key);
        const bool was_wanted = paxos_wants_slot(core, slot);
        if (raft_may_propose(s->raft) != RAFT_PROPOSED || !paxos_try_acquire(core, slot, s->now)) {
            *next = key_position_of(e.key);
            *has_advanced |= !was_wanted && paxos_wants_slot(core, slot);
            while (effect_decode(&in, &e) == EFFECT_OK)
                *has_advanced |= start_acquiring(s, e.key);
            return false;
        }
        acceptor_begin_proposal(s, s->wall, slot);
        for (; has_key && key_slot(e.key) == slot; has_key = effect_decode(&in, &e) == EFFECT_OK)
            shard_emit_effect(s, &e);
        acceptor_end_proposal(s);
        *has_advanced = true;
    }
    return true;
}

/* Returns whether the sweep that precedes each pass is complete. */
static bool advance_sweep(struct shard *s, bool *has_advanced)
{
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    struct acceptor_seal *seal = &s->acceptor->seal;

    if (seal->sweep_round != s->reshard.delete_round) seal->sweep = 0;
    if (seal->sweep != 0 && shard_is_slot_sweep_done(s, seal->sweep)) return true;
    if (shard_is_sweeping_slots(s) || paxos_is_fenced(s->acceptor->core) ||
        member_list_version(s) != meta_shard_member_list_version(record))
        return false;
    seal->sweep = shard_start_slot_sweep(s, record->slot_first, record->slot_last);
    seal->sweep_round = s->reshard.delete_round;
    seal->has_deleted = false;
    *has_advanced = true;
    return false;
}

/* Alternates a sweep and a pass over the keys, until a pass finds nothing to delete. The first
 * sweep decides the writes that only a minority has accepted, which could otherwise bring keys
 * back. Each later sweep confirms the deletions. */
static bool delete_adopted(struct shard *s, struct bytes prefix, bool *has_advanced)
{
    struct acceptor_seal *seal = &s->acceptor->seal;
    struct shard_reshard *r = &s->reshard;

    if (r->delete_at.v == ADOPTED_PASS_DONE) return true;
    if (!advance_sweep(s, has_advanced)) return false;
    struct buf deletions = buf_new(s->config.mem);
    const bool has_more = adopted_collect_deletions(s, &r->delete_at, prefix, &deletions);
    const bool is_proposed = propose_deletions(s, buf_bytes(&deletions), &r->delete_at,
                                               has_advanced);
    seal->has_deleted |= deletions.len > 0;
    buf_free(&deletions);
    *has_advanced |= is_proposed;
    if (has_more || !is_proposed) return false;
    r->delete_at.v = seal->has_deleted ? 0 : ADOPTED_PASS_DONE;
    seal->sweep = 0;
    return !seal->has_deleted;
}

bool acceptor_has_adoption_deletes(struct shard *s, uint64_t round)
{
    struct acceptor_seal *seal = &s->acceptor->seal;

    if (seal->cleaned_round != round) seal->cleaned_at.ns = s->now.ns + 1;
    seal->cleaned_round = round;
    return shard_has_caught_up(s, seal->cleaned_at);
}

const struct seal_mode acceptor_seal_mode = {
    .member_list_version = member_list_version,
    .is_connected = is_connected,
    .prepare_reply = prepare_reply,
    .keep_up = keep_up,
    .has_final_state = has_final_state,
    .delete_adopted = delete_adopted,
};
