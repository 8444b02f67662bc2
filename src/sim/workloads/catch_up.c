/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for differential snapshots. One client fills the keyspace "own"
 * and kills a server. The client then changes, deletes and adds a few keys, and overwrites
 * one key until the logs no longer cover the killed replica. Then the server restarts.
 *
 *    CU1  No snapshot fails verification. checks.c checks this rule in all plans.
 *    CU2  The replica reuses most of its data. All its snapshot traffic, in both
 *         directions, is at most 1/TRAFFIC_PART of the data.
 *    CU3  The replica installs the snapshot within ROUND_TRIPS_MAX round trips of its
 *         start, plus LOCAL_MS. */
#include <inttypes.h>

#include "context/context.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"
#include "sim/world/machine.h"

enum {
    KEYS = 2000,
    VALUE_BYTES = 200,
    BATCH = 100, /* Keys in one command. */
    CHANGES = 12,
    FILLS = 45,
    SETTLE_MS = 3000,
    TRAFFIC_PART = 10,
    ROUND_TRIPS_MAX = 10,
    LOCAL_MS = 1500,
};

enum phase { LOADS, SETTLES, CHANGES_KEYS, FILLS_LOG, RESTARTS, CATCHES_UP, ENDED };

struct catch_up_run {
    enum phase phase;
    uint32_t n_done; /* Commands of this phase that got a result. */
    uint32_t victim;
    uint64_t began_ns; /* The start of this phase. */
};

static void enter(struct workload_run *run, enum phase phase)
{
    struct catch_up_run *c = run->state;

    world_log(run->world, "catch-up phase %d begins", (int)phase);
    c->phase = phase;
    c->n_done = 0;
    c->began_ns = run->world->time.now_ns;
}

/* Writes random values to `n` keys, whose numbers start at `first` and grow by `step`. */
static void set_keys(struct workload_client *m, uint32_t first, uint32_t step, uint32_t n)
{
    struct buf text = buf_new(&m->run->world->mem);

    buf_putf(&text, "MSET");
    for (uint32_t i = 0; i < n; i++) {
        buf_putf(&text, " own:{k}%" PRIu32 " ", first + i * step);
        for (uint32_t k = 0; k < VALUE_BYTES / 8; k++)
            buf_putf(&text, "%08" PRIx32, (uint32_t)prng_next(&m->prng));
    }
    buf_putf(&text, "\r\n");
    buf_put_u8(&text, 0);
    caller_ask(&m->caller, (const char *)text.at);
    m->waits = true;
    buf_free(&text);
}

static void change_key(struct workload_client *m, uint32_t nth)
{
    const uint32_t key = (uint32_t)prng_below(&m->prng, KEYS);

    if (nth % 3 == 0)
        workload_send(m, "DEL own:{k}%" PRIu32, key);
    else
        set_keys(m, nth % 3 == 1 ? key : KEYS + key, 0, 1);
}

/* Returns whether every running replica has at least `keys` keys and a checkpoint of its
 * whole log. Requests the missing checkpoints. */
static bool all_have_checkpoints(struct world *w, uint64_t keys)
{
    bool all = true;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct shard *shard = world_replica(&w->machines[i], world_first_group(w));
        if (shard == NULL) continue;
        const struct store *store = shard_store(shard);
        const bool is_current = store_checkpoint_base(store).index.v ==
                                shard_applied_index(shard).v;
        all = all && is_current && store_key_count(store) >= keys;
        if (is_current || store_has_frozen_memtable(store)) continue;
        struct server *s = w->machines[i].process->server;
        shard_request_checkpoint(shard);
        group_state_mark_dirty(s, server_group_state_find(s, shard_group(shard)));
        world_wake(&w->machines[i]);
    }
    return all;
}

static void ask(struct workload_client *m)
{
    struct workload_run *run = m->run;
    struct catch_up_run *c = run->state;
    struct world *w = run->world;
    const bool has_settled = w->time.now_ns > c->began_ns + SETTLE_MS * NS_PER_MS;

    if (m->number != 0) return;
    switch (c->phase) {
    case LOADS: set_keys(m, c->n_done * BATCH, 1, BATCH); return;
    case SETTLES:
        if (!all_have_checkpoints(w, KEYS)) return;
        c->victim = m->caller.target == 2 ? 1 : 2;
        w->machines[c->victim].wanted = false;
        world_kill(w, c->victim, false);
        enter(run, CHANGES_KEYS);
        return;
    case CHANGES_KEYS:
        /* A leader keeps its log for a follower that has replied recently. */
        if (has_settled) change_key(m, c->n_done);
        return;
    case FILLS_LOG: set_keys(m, 0, 0, BATCH); return;
    case RESTARTS:
        if (!all_have_checkpoints(w, 0) || !has_settled) return;
        /* A checkpoint in tiny parts would take seconds. */
        w->machines[c->victim].limits.checkpoint_part_keys = 0;
        w->machines[c->victim].wanted = true;
        if (w->machines[c->victim].process == NULL) world_start(w, c->victim);
        enter(run, CATCHES_UP);
        return;
    case CATCHES_UP: return;
    case ENDED: run->done = run->ends; return;
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    static const uint32_t commands[ENDED] = {
        [LOADS] = KEYS / BATCH, [CHANGES_KEYS] = CHANGES, [FILLS_LOG] = FILLS};
    struct catch_up_run *c = m->run->state;

    (void)reply;
    if (fate == FATE_DONE && ++c->n_done == commands[c->phase]) enter(m->run, c->phase + 1);
}

static void inspect(struct workload_run *run, const struct machine *m)
{
    struct catch_up_run *c = run->state;
    struct world *w = run->world;

    if (c->phase != CATCHES_UP || m->index != c->victim) return;
    const struct shard_counts counts =
        keyspace_stats_of_group(m->process->server, world_first_group(w))->shards;
    const uint64_t traffic = counts.snapshot_bytes_sent + counts.snapshot_bytes_received;
    const uint64_t data = (uint64_t)KEYS * VALUE_BYTES;
    const uint64_t took_ns = w->time.now_ns - c->began_ns;

    if (traffic > data / TRAFFIC_PART)
        world_fail(w, "%s transferred %" PRIu64 " bytes to catch up (CU2)", m->name, traffic);
    if (counts.snapshots_installed == 0 || counts.snapshot_bytes_reused < data) return;
    world_log(w, "%s caught up in %" PRIu64 " ms, with %" PRIu64 " bytes", m->name,
              took_ns / NS_PER_MS, traffic);
    if (took_ns > ROUND_TRIPS_MAX * distance_rtt_ns(w) + LOCAL_MS * NS_PER_MS)
        world_fail(w, "%s took %" PRIu64 " ms to catch up (CU3)", m->name, took_ns / NS_PER_MS);
    enter(run, ENDED);
}

const struct workload workload_catch_up = {
    .state_bytes = sizeof(struct catch_up_run),
    .ask = ask,
    .told = told,
    .inspect = inspect,
    .pause_ms = 1,
    .owns_keyspace = true,
    .stuck = "the replica has not installed a snapshot that reuses its data (CU2)",
};
