/* SPDX-License-Identifier: Apache-2.0 */
/* MODE paxos requests that cover a range of hash slots: reads that scan or count keys, backups and
 * FLUSHALL. A survey (replication/paxos/survey.c) confirms with a majority that this replica has
 * missed no write in the range. */
#include "base/mutation.h"
#include "base/text.h"
#include "meta/meta.h"
#include "shard/paxos/acceptor.h"
#include "store/corruption.h"

/* One step of FLUSHALL deletes at most FLUSHED_PER_ENTRY keys of its own hash slot. The
 * step works ahead on at most AHEAD_SLOTS further slots and about AHEAD_KEYS keys. */
enum { FLUSHED_PER_ENTRY = 500, AHEAD_SLOTS = 512, AHEAD_KEYS = 2000 };

void acceptor_record_scan(struct shard *s, struct key_position from, const struct key_position *to)
{
    struct acceptor *a = s->acceptor;
    const uint32_t first = hash_slot_at(from);
    const uint32_t last = to == NULL ? PAXOS_SLOTS - 1 : hash_slot_at(*to);

    if (first < a->scanned_first) a->scanned_first = first;
    if (last > a->scanned_last) a->scanned_last = last;
}

bool acceptor_supports_surveys(const struct shard *s)
{
    return shard_has_feature(s, META_FEATURE_SURVEY);
}

void acceptor_confirm_range(struct shard *s, const struct shard_request *q, uint32_t first,
                            uint32_t last, struct shard_reply_condition *condition)
{
    shard_clamp_slots(s, &first, &last);
    if (first > last) return;
    const struct paxos_range_read read = {
        .first = first,
        .last = last,
        .arrived = q->arrived_at.ns != 0 ? q->arrived_at : s->now,
        .has_old_members = !acceptor_supports_surveys(s),
    };
    const uint64_t ticket = paxos_confirm_range_read(s->acceptor->core, &read, s->now);
    *condition = (struct shard_reply_condition){
        .term = s->leader_term, .round = ticket, .is_paxos = true};
}

/* ---- catching up for a backup ---- */

bool shard_has_caught_up(struct shard *s, struct instant since)
{
    struct acceptor_catch_up *c = &s->acceptor->catch_up;

    if (since.ns > c->wanted.ns) c->wanted = since;
    return c->done.ns >= since.ns || IS_MUTANT(s->config.mutant, paxos_backup_stale);
}

/* Checks the attempt in progress. Returns true while its outcome is unknown. A survey
 * that fails has fetched the missing writes, so the next attempt usually succeeds. */
static bool poll_catch_up_attempt(struct shard *s, struct acceptor_catch_up *c)
{
    bool done = c->sweep != 0 && shard_is_slot_sweep_done(s, c->sweep);

    if (c->sweep != 0 && !done && shard_is_sweeping_slots(s)) return true;
    if (c->ticket != 0) {
        const enum paxos_outcome outcome = paxos_ticket_outcome(s->acceptor->core, c->ticket);
        if (outcome == PAXOS_PENDING) return true;
        paxos_ticket_release(s->acceptor->core, c->ticket);
        done = outcome == PAXOS_AGREED;
    }
    c->ticket = c->sweep = 0;
    if (done) *c = (struct acceptor_catch_up){.wanted = c->wanted, .done = c->target};
    return false;
}

void acceptor_catch_up_on_iteration(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    struct acceptor_catch_up *c = &a->catch_up;
    struct paxos_range_read all = {.last = PAXOS_SLOTS - 1};

    if (poll_catch_up_attempt(s, c) || c->done.ns >= c->wanted.ns) return;
    if (c->target.ns == 0) c->target = c->wanted;
    all.arrived = c->target;
    shard_clamp_slots(s, &all.first, &all.last);
    if (acceptor_supports_surveys(s) && paxos_may_confirm_range_read(a->core))
        c->ticket = paxos_confirm_range_read(a->core, &all, s->now);
    else if (!acceptor_supports_surveys(s) && !shard_is_sweeping_slots(s))
        c->sweep = shard_start_slot_sweep(s, all.first, all.last);
}

/* ---- FLUSHALL ---- */

static struct key_position flush_start_place(const struct shard_request *q)
{
    int64_t place;

    if (q->n_args[0] > 1 && parse_i64(q->args[0][1], &place))
        return (struct key_position){(uint64_t)place};
    return (struct key_position){0};
}

static struct key_walk walk_slot(uint32_t slot)
{
    return (struct key_walk){
        .at = hash_slot_start(slot), .end = hash_slot_start(slot + 1), .steps = WALK_UNLIMITED};
}

/* Advances *slot to the next hash slot with keys, to the slot in which *steps are used up, or to
 * PAXOS_SLOTS. Returns false if a step in that slot would skip a corrupt key, which would survive
 * the flush on the other replicas. */
static bool find_slot_to_flush(struct shard *s, uint32_t *slot, int64_t *steps)
{
    const uint64_t failures = store_read_failure_count(s->store);
    struct key_walk w = {.at = hash_slot_start(*slot), .steps = *steps};
    struct bytes key;
    struct item item;

    const bool has_more = *slot < PAXOS_SLOTS &&
                          (store_walk(s->store, &w, &key, &item) || w.is_paused);
    *steps = w.steps;
    *slot = has_more ? hash_slot_at(w.at) : PAXOS_SLOTS;
    w = walk_slot(*slot);
    for (uint32_t n = 0; has_more && n <= FLUSHED_PER_ENTRY; n++)
        if (!store_walk(s->store, &w, &key, &item)) break;
    return !store_clear_failures_since(s->store, failures);
}

static uint32_t flush_first_slot(const struct shard *s, const struct shard_request *q,
                                 uint32_t *last)
{
    uint32_t first = hash_slot_at(flush_start_place(q));

    *last = PAXOS_SLOTS - 1;
    shard_clamp_slots(s, &first, last);
    return first;
}

bool acceptor_flush_hits_corruption(struct shard *s, const struct shard_request *q)
{
    int64_t steps = WALK_STEPS;
    uint32_t last;

    s->acceptor->slot = flush_first_slot(s, q, &last);
    return !find_slot_to_flush(s, &s->acceptor->slot, &steps);
}

/* Uses the hash slot that acceptor_flush_hits_corruption() has found. */
bool acceptor_flush_skip_empty_slots(struct shard *s, const struct shard_request *q,
                                     struct reply *reply, struct shard_reply_condition *condition)
{
    uint32_t last;
    const uint32_t first = flush_first_slot(s, q, &last), next = s->acceptor->slot;

    if (next > last) {
        reply_ok(reply);
    } else if (next > first) {
        last = next - 1;
        reply_int(reply, (int64_t)hash_slot_start(next).v);
    } else {
        return false;
    }
    acceptor_confirm_range(s, q, first, last, condition);
    return true;
}

/* Adds the deletion of some keys of a hash slot to the current log entry, and returns
 * their number. */
static uint32_t delete_slot_keys(struct shard *s, uint32_t slot)
{
    struct acceptor *a = s->acceptor;
    struct key_walk w = walk_slot(slot);
    struct bytes key;
    struct item item;
    uint32_t n = 0;

    for (; n < FLUSHED_PER_ENTRY && store_walk(s->store, &w, &key, &item); n++) {
        w.skip = 0;
        a->lookups.len = 0;
        /* Copy the key, because the store's pointer is valid only until the next store
         * call. */
        buf_put(&a->lookups, key.at, key.len);
        shard_emit_effect(s, &(struct effect){.kind = EFFECT_DELETE,
                                              .flags = acceptor_clear_flags(item.type),
                                              .key = buf_bytes(&a->lookups)});
    }
    return n;
}

void acceptor_flush_slot(struct shard *s, struct reply *reply)
{
    const uint32_t slot = s->acceptor->slot;
    const bool is_empty = delete_slot_keys(s, slot) < FLUSHED_PER_ENTRY;

    reply_int(reply, (int64_t)hash_slot_start(slot + is_empty).v);
}

/* Each step of FLUSHALL costs round trips and disk syncs, so one step for each hash slot
 * would take a minute. This function therefore starts to acquire the next slots that have
 * keys, and empties those that it owns already. No reply waits for these writes. The step
 * that later skips the empty slots confirms them with a survey. */
void acceptor_flush_next_slots(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    uint32_t slot = a->slot, keys = 0;
    int64_t steps = WALK_STEPS;

    for (uint32_t n = 0; n < AHEAD_SLOTS && keys < AHEAD_KEYS; n++) {
        if (++slot == PAXOS_SLOTS || raft_may_propose(s->raft) != RAFT_PROPOSED ||
            !find_slot_to_flush(s, &slot, &steps) || slot == PAXOS_SLOTS || steps <= 0)
            return;
        if (!paxos_prefetch_slot(a->core, slot, s->now) || !paxos_owns_slot(a->core, slot))
            continue;
        acceptor_begin_proposal(s, s->wall, slot);
        keys += delete_slot_keys(s, slot);
        acceptor_end_proposal(s);
    }
}
