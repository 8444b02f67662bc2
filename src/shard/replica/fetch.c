/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches the records of requests and log entries. See fetch.h. */
#include "shard/replica/fetch.h"

#include "base/minmax.h"
#include "shard/replica/shard_internal.h"

enum {
    /* One round fetches at most this many records for a request, and examines at most this
     * many effects of log entries. */
    ROUND_RECORDS_MAX = 1024,
    /* A round looks up at most this many of a request's keys, because that stalls the loop too. */
    ROUND_KEYS_MAX = 8 * ROUND_RECORDS_MAX,
};

/* ---- requests ---- */

struct fetch_round {
    uint64_t last_tag;
    uint32_t n_fetches, n_keys;
};

static bool is_round_full(const struct fetch_round *round)
{
    return round->n_fetches >= ROUND_RECORDS_MAX || round->n_keys >= ROUND_KEYS_MAX;
}

static void add_fetch(struct fetch_round *round, uint64_t tag)
{
    if (tag == 0) return;
    round->last_tag = tag;
    round->n_fetches++;
}

static void fetch_key(struct shard *s, struct fetch_round *round, struct bytes key)
{
    round->n_keys++;
    if (key.len <= KEY_MAX) add_fetch(round, store_fetch_key(s->store, key));
}

uint64_t shard_fetch_keys(struct shard *s, const struct shard_request *q)
{
    struct fetch_round round = {0};
    struct bytes key = BYTES_OF("");

    for (uint32_t i = 0; i < q->n_watches && !is_round_full(&round); i++)
        fetch_key(s, &round, q->watches[i].key);
    for (uint32_t i = 0; i < q->n_commands; i++)
        for (uint32_t at = 0;
             !is_round_full(&round) &&
             (at = command_next_key(q->commands[i], at, q->args[i], q->n_args[i])) != 0;) {
            key = q->args[i][at];
            fetch_key(s, &round, key);
            if (UNLIKELY((q->commands[i]->flags & CF_LOCK) != 0))
                add_fetch(&round, lock_fetch_item(s, key));
        }
    if (UNLIKELY(q->request_id.len > 0))
        add_fetch(&round, dedup_fetch_id(s, q->request_id, key_slot(key)));
    /* The limit keeps a request from being delayed by its own lookups. */
    const uint64_t work_max = replica_budget_step_work(s->config.budget) / 2;
    steps_charge_request(s->config.budget, q, min_u64((uint64_t)round.n_keys * WORK_KEY, work_max));
    return round.last_tag;
}

static bool make_request_wait(const struct shard_request *q, uint64_t tag)
{
    q->fetch->tag = tag;
    q->fetch->count += tag != 0;
    return tag != 0;
}

bool fetch_delays_request(struct shard *s, const struct shard_request *q)
{
    store_release_records(s->store);
    return q->fetch != NULL && store_has_keys_on_disk(s->store) &&
           q->fetch->count < FETCH_ROUNDS_MAX && make_request_wait(q, shard_fetch_keys(s, q));
}

enum shard_refusal fetch_refuse_request(struct shard *s, const struct shard_request *q)
{
    if (q->fetch == NULL || (q->fetch->count >= FETCH_ROUNDS_MAX && steps_mark_large(s, q)))
        return SHARD_BUSY;
    return make_request_wait(q, store_awaited_fetch(s->store)) ? SHARD_FETCHING : SHARD_BUSY;
}

/* ---- log entries ---- */

bool fetch_delays_entries(const struct shard *s)
{
    return UNLIKELY(s->apply.fetch_tag != 0) &&
           store_fetch_is_running(s->config.shared, s->apply.fetch_tag);
}

/* Starts background disk reads for the records that a log entry changes. Returns the tag of the
 * last read, or 0. Decrements *left for each effect, and stops at 0. */
static uint64_t fetch_entry(struct shard *s, struct bytes payload, uint32_t *left)
{
    struct effect e;
    uint64_t last = 0;

    for (struct cursor in = entry_effects_cursor(payload, NULL);
         *left > 0 && effect_decode(&in, &e) == EFFECT_OK; --*left) {
        const uint64_t tag = store_fetch_effect(s->store, &e,
                                                mode_has(s, CAPABILITY_MERGES_WRITES));
        if (tag != 0) last = tag;
    }
    return last;
}

/* Makes the replica wait for the background read `tag`. Returns false if `tag` is 0, or if the same
 * entry has waited too often. */
static bool wait_for_fetch(struct shard *s, uint64_t tag)
{
    const bool waits = tag != 0 && s->apply.fetch_rounds < FETCH_ROUNDS_MAX;

    s->apply.fetch_tag = waits ? tag : 0;
    s->apply.fetch_rounds = waits ? s->apply.fetch_rounds + 1 : 0;
    return waits;
}

struct log_index fetch_apply_limit(struct shard *s, struct log_index commit)
{
    struct log_index limit = s->applied;
    uint32_t left = ROUND_RECORDS_MAX;
    struct raft_entry e;
    uint64_t tag = 0;

    /* A leader already has its own entries' changes in memory, so applying them needs no disk
     * read. */
    if (s->leader_term.v != 0 || shard_is_leaderless(s) || s->applied.v >= commit.v ||
        shard_has_partial_entry(s) || shard_is_halted(s) || s->snapshot.install.active)
        return commit;
    if (fetch_delays_entries(s)) return s->applied;
    if (s->apply.fetch_tag == 0 && !store_has_keys_on_disk(s->store) &&
        !store_recently_read_engine(s->store))
        return commit;
    for (struct log_index i = {s->applied.v + 1};
         left > 0 && i.v <= commit.v && raft_entry_at(s->raft, i, &e); i.v++) {
        const uint64_t entry_tag = e.kind == RAFT_COMMAND && i.v > s->uncommitted.last_index.v
                                       ? fetch_entry(s, e.payload, &left)
                                       : 0;
        if (tag == 0) tag = entry_tag;
        if (tag == 0) limit = i;
    }
    if (limit.v > s->applied.v) s->apply.fetch_rounds = 0;
    if (!wait_for_fetch(s, tag) && limit.v == s->applied.v) limit.v++;
    return limit;
}

uint64_t fetch_rehearse_entry(struct shard *s, struct log_index index, struct bytes payload)
{
    if (s->config.work == NULL || apply_is_large_entry(s, &(struct raft_entry){.payload = payload}))
        return 0;
    return store_rehearse_entry(s->store, index, entry_effects_cursor(payload, NULL),
                                (int64_t)steps_work_max(s));
}

bool fetch_delays_next_entry(struct shard *s, const struct raft_entry *e)
{
    if (LIKELY(!store_has_keys_on_disk(s->store)) || s->leader_term.v != 0 ||
        shard_is_leaderless(s))
        return false;
    const uint64_t tag = fetch_rehearse_entry(s, e->index, e->payload);
    if (tag != 0) s->apply.fetch_tag = tag;
    return tag != 0;
}

uint64_t fetch_remote_entry(struct shard *s, struct bytes payload)
{
    uint32_t left = ROUND_RECORDS_MAX;

    store_release_records(s->store);
    return store_has_keys_on_disk(s->store) ? fetch_entry(s, payload, &left) : 0;
}

bool fetch_delays_remote_entry(struct shard *s, struct bytes payload)
{
    return wait_for_fetch(s, fetch_remote_entry(s, payload));
}
