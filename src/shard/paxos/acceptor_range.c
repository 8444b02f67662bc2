/* SPDX-License-Identifier: Apache-2.0 */
/* MODE paxos requests that cover a range of hash slots (buckets): reads that scan or
 * count keys, backups and FLUSHALL. A survey (replication/paxos/survey.c) confirms with a
 * majority that this replica has missed no write in the range. */
#include "base/hash.h"
#include "base/text.h"
#include "meta/meta.h"
#include "shard/paxos/acceptor.h"
#include "store/corruption.h"

/* One step of FLUSHALL deletes at most FLUSHED_PER_ENTRY keys of its own hash slot. The
 * step works ahead on at most AHEAD_SLOTS further slots and about AHEAD_KEYS keys. */
enum { FLUSHED_PER_ENTRY = 500, AHEAD_SLOTS = 512, AHEAD_KEYS = 2000 };

void acceptor_walked(struct shard *s, struct key_position from, const struct key_position *to)
{
    struct acceptor *a = s->acceptor;
    const uint32_t first = acceptor_bucket_at(from);
    const uint32_t last = to == NULL ? PAXOS_BUCKETS - 1 : acceptor_bucket_at(*to);

    if (first < a->walked_first) a->walked_first = first;
    if (last > a->walked_last) a->walked_last = last;
}

/* Limits a range of hash slots to those of this shard. The result may be empty. */
static void clamp_to_shard(const struct shard *s, uint32_t *first, uint32_t *last)
{
    const struct meta *m = s->config.meta;
    const struct meta_shard *record = m == NULL ? NULL : meta_shard(m, s->config.group);

    if (*last >= PAXOS_BUCKETS) *last = PAXOS_BUCKETS - 1;
    if (record == NULL) return;
    if (*first < record->slot_first) *first = record->slot_first;
    if (*last > record->slot_last) *last = record->slot_last;
}

bool acceptor_has_surveys(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m == NULL || m->cluster.feature >= META_FEATURE_SURVEY;
}

void acceptor_confirm_range(struct shard *s, const struct shard_request *q, uint32_t first,
                            uint32_t last, struct shard_reply_condition *condition)
{
    clamp_to_shard(s, &first, &last);
    if (first > last) return;
    const struct paxos_range_read read = {
        .first = first,
        .last = last,
        .arrived = q->since.ns != 0 ? q->since : s->now,
        .without_messages = !acceptor_has_surveys(s),
    };
    const uint64_t ticket = paxos_survey(s->acceptor->core, &read, s->now);
    *condition = (struct shard_reply_condition){
        .term = s->lead_term, .round = ticket, .agreed = true};
}

/* ---- catching up for a backup ---- */

bool shard_has_caught_up(struct shard *s, struct instant since)
{
    struct acceptor_catch_up *c = &s->acceptor->catch_up;

    if (since.ns > c->wanted.ns) c->wanted = since;
    return c->done.ns >= since.ns || s->config.paxos.without == RULE_CATCH_UP;
}

/* Checks the attempt in progress. Returns true while its outcome is unknown. A survey
 * that fails has fetched the missing writes, so the next attempt usually succeeds. */
static bool attempt_is_pending(struct shard *s, struct acceptor_catch_up *c)
{
    bool done = c->sweep != 0 && shard_swept(s, c->sweep);

    if (c->sweep != 0 && !done && shard_sweeps(s)) return true;
    if (c->ticket != 0) {
        const enum paxos_outcome outcome = paxos_outcome(s->acceptor->core, c->ticket);
        if (outcome == PAXOS_WAITS) return true;
        paxos_drop(s->acceptor->core, c->ticket);
        done = outcome == PAXOS_AGREED;
    }
    c->ticket = c->sweep = 0;
    if (done) *c = (struct acceptor_catch_up){.wanted = c->wanted, .done = c->aim};
    return false;
}

void acceptor_catch_up_on_iteration(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    struct acceptor_catch_up *c = &a->catch_up;
    struct paxos_range_read all = {.last = PAXOS_BUCKETS - 1};

    if (attempt_is_pending(s, c) || c->done.ns >= c->wanted.ns) return;
    if (c->aim.ns == 0) c->aim = c->wanted;
    all.arrived = c->aim;
    clamp_to_shard(s, &all.first, &all.last);
    if (acceptor_has_surveys(s) && paxos_may_survey(a->core))
        c->ticket = paxos_survey(a->core, &all, s->now);
    else if (!acceptor_has_surveys(s) && !shard_sweeps(s))
        c->sweep = shard_sweep(s, all.first, all.last);
}

/* ---- FLUSHALL ---- */

static struct key_position flush_start(const struct shard_request *q)
{
    int64_t place;

    if (q->n_args[0] > 1 && parse_i64(q->args[0][1], &place))
        return (struct key_position){(uint64_t)place};
    return (struct key_position){0};
}

/* Returns whether a step that starts at `at` would skip a corrupt key. Such a key would
 * survive the flush on the other replicas. */
static bool meets_corruption(struct shard *s, struct key_position at)
{
    const uint64_t failures = store_read_failure_count(s->store);
    uint32_t first = PAXOS_BUCKETS, skip = 0;
    struct key_position next;
    struct bytes key;
    struct item item;

    for (uint32_t n = 0;
         n <= FLUSHED_PER_ENTRY && store_next_key(s->store, at, skip, &next, &key, &item); n++) {
        if (n == 0) first = key_slot(key);
        if (key_slot(key) != first) break;
        skip = next.v == at.v ? skip + 1 : 1;
        at = next;
    }
    return store_clear_failures_since(s->store, failures);
}

bool acceptor_flush_meets_corruption(struct shard *s, const struct shard_request *q)
{
    return meets_corruption(s, flush_start(q));
}

bool acceptor_flush_skips(struct shard *s, const struct shard_request *q, struct reply *reply,
                          struct shard_reply_condition *condition)
{
    struct key_position at = flush_start(q);
    struct bytes key;
    struct item item;

    uint32_t first = acceptor_bucket_at(at), last = PAXOS_BUCKETS - 1;
    clamp_to_shard(s, &first, &last);
    const bool found = first <= last && store_next_key(s->store, at, 0, &at, &key, &item);
    if (!found) {
        reply_ok(reply);
    } else if (key_slot(key) > first) {
        last = key_slot(key) - 1u;
        reply_int(reply, (int64_t)acceptor_place(key_slot(key)).v);
    } else {
        s->acceptor->bucket = key_slot(key);
        return false;
    }
    acceptor_confirm_range(s, q, first, last, condition);
    return true;
}

/* Adds the deletion of some keys of a hash slot to the current log entry, and returns
 * their number. */
static uint32_t clear_keys(struct shard *s, uint32_t bucket)
{
    struct acceptor *a = s->acceptor;
    struct key_position at = acceptor_place(bucket);
    struct bytes key;
    struct item item;
    uint32_t n = 0;

    for (; n < FLUSHED_PER_ENTRY && store_next_key(s->store, at, 0, &at, &key, &item) &&
           key_slot(key) == bucket;
         n++) {
        a->looks.len = 0;
        /* Copy the key, because the store's pointer is valid only until the next store
         * call. */
        buf_put(&a->looks, key.at, key.len);
        shard_emit(s, &(struct effect){.kind = EFFECT_DELETE,
                                       .flags = acceptor_clear_flags(item.type),
                                       .key = buf_bytes(&a->looks)});
    }
    return n;
}

void acceptor_flush_bucket(struct shard *s, struct reply *reply)
{
    const uint32_t bucket = s->acceptor->bucket;
    const bool is_empty = clear_keys(s, bucket) < FLUSHED_PER_ENTRY;

    reply_int(reply, (int64_t)acceptor_place(bucket + is_empty).v);
}

/* Each step of FLUSHALL costs round trips and disk syncs, so one step for each hash slot
 * would take a minute. This function therefore starts to acquire the next slots that have
 * keys, and empties those that it owns already. No reply waits for these writes. The step
 * that later skips the empty slots confirms them with a survey. */
void acceptor_flush_ahead(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    uint32_t bucket = a->bucket, keys = 0;
    struct key_position at;
    struct bytes key;
    struct item item;

    for (uint32_t n = 0; n < AHEAD_SLOTS && keys < AHEAD_KEYS; n++) {
        if (++bucket == PAXOS_BUCKETS || raft_may_propose(s->raft) != RAFT_PROPOSED ||
            meets_corruption(s, acceptor_place(bucket)) ||
            !store_next_key(s->store, acceptor_place(bucket), 0, &at, &key, &item))
            return;
        bucket = key_slot(key);
        if (!paxos_has(a->core, bucket)) {
            (void)paxos_prefetch(a->core, bucket, s->now);
            continue;
        }
        acceptor_begin_own(s, s->wall, bucket);
        keys += clear_keys(s, bucket);
        acceptor_end_own(s);
    }
}
