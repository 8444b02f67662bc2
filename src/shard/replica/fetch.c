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

static void fetch_key(struct shard *s, struct bytes key, uint64_t *last, uint32_t *n)
{
    const uint64_t tag = key.len <= KEY_MAX ? store_fetch_key(s->store, key) : 0;

    if (tag == 0) return;
    *last = tag;
    ++*n;
}

uint64_t shard_fetch_keys(struct shard *s, const struct shard_request *q)
{
    uint64_t last = 0;
    uint32_t n = 0, n_keys = 0;

    for (uint32_t i = 0; i < q->n_watches && n < ROUND_RECORDS_MAX && n_keys++ < ROUND_KEYS_MAX;
         i++)
        fetch_key(s, q->watches[i].key, &last, &n);
    for (uint32_t i = 0; i < q->n_commands && n_keys < ROUND_KEYS_MAX; i++)
        for (uint32_t at = 0;
             n < ROUND_RECORDS_MAX &&
             (at = command_next_key(q->commands[i], at, q->args[i], q->n_args[i])) != 0 &&
             n_keys++ < ROUND_KEYS_MAX;)
            fetch_key(s, q->args[i][at], &last, &n);
    /* The limit keeps a request from being delayed by its own lookups. */
    const uint64_t work_max = replica_budget_step_work(s->config.budget) / 2;
    steps_charge_request(s->config.budget, q, min_u64((uint64_t)n_keys * WORK_KEY, work_max));
    return last;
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
    if (s->apply.fetch_tag == 0 && !store_recently_read_engine(s->store)) return commit;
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

bool fetch_delays_remote_entry(struct shard *s, struct bytes payload)
{
    uint32_t left = ROUND_RECORDS_MAX;

    store_release_records(s->store);
    return store_has_keys_on_disk(s->store) && wait_for_fetch(s, fetch_entry(s, payload, &left));
}
