/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for differential snapshots. One client fills the keyspace "own"
 * and kills a server. The client then changes, deletes and adds a few keys, and overwrites
 * one key until the logs no longer cover the killed replica. Then the server restarts.
 *
 *    CU1  No snapshot fails verification. checks.c checks this rule in all plans.
 *    CU2  The replica reuses most of its data. All its snapshot traffic, in both
 *         directions, is at most 1/TRAFFIC_DIVISOR of the data.
 *    CU3  The replica installs the snapshot within ROUND_TRIPS_MAX round trips of its
 *         start, plus LOCAL_MS. */
#include <inttypes.h>

#include "context/context.h"
#include "shard/shard.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"
#include "sim/world/machine.h"

enum {
    KEYS = 2000,
    VALUE_BYTES = 200,
    KEYS_PER_COMMAND = 100,
    N_CHANGES = 12,
    N_LOG_FILLS = 45,
    SETTLE_MS = 3000,
    TRAFFIC_DIVISOR = 10,
    ROUND_TRIPS_MAX = 10,
    LOCAL_MS = 1500,
};

enum catch_up_phase {
    STAGE_LOAD,
    STAGE_CHECKPOINT,
    STAGE_CHANGE_KEYS,
    STAGE_FILL_LOG,
    STAGE_RESTART,
    STAGE_CATCH_UP,
    STAGE_ENDED
};

struct catch_up_run {
    enum catch_up_phase phase;
    uint32_t n_done; /* Commands completed in this phase. */
    uint32_t victim;
    uint64_t began_ns; /* The start of this phase. */
};

static void enter_phase(struct workload_run *run, enum catch_up_phase phase)
{
    struct catch_up_run *c = run->state;

    world_log(run->world, "catch-up phase %d begins", (int)phase);
    c->phase = phase;
    c->n_done = 0;
    c->began_ns = run->world->time.now_ns;
}

/* Writes random values to `n` keys, whose numbers start at `first` and grow by `step`. */
static void send_random_mset(struct workload_client *client, uint32_t first, uint32_t step,
                             uint32_t n)
{
    struct buf text = buf_new(&client->run->world->mem);

    buf_putf(&text, "MSET");
    for (uint32_t i = 0; i < n; i++) {
        buf_putf(&text, " own:{k}%" PRIu32 " ", first + i * step);
        for (uint32_t k = 0; k < VALUE_BYTES / 8; k++)
            buf_putf(&text, "%08" PRIx32, (uint32_t)prng_next(&client->prng));
    }
    buf_putf(&text, "\r\n");
    buf_put_u8(&text, 0);
    sim_conn_send(&client->conn, (const char *)text.at);
    client->is_waiting = true;
    buf_free(&text);
}

static void send_key_change(struct workload_client *client, uint32_t nth)
{
    const uint32_t key = (uint32_t)prng_below(&client->prng, KEYS);

    if (nth % 3 == 0)
        workload_send(client, "DEL own:{k}%" PRIu32, key);
    else
        send_random_mset(client, nth % 3 == 1 ? key : KEYS + key, 0, 1);
}

/* Returns whether every running replica has at least `keys` keys and a checkpoint of its entire
 * log. Requests the missing checkpoints. */
static bool all_have_checkpoints(struct world *w, uint64_t keys)
{
    bool all = true;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct shard *shard = machine_find_replica(&w->machines[i], world_group_under_test(w));
        if (shard == NULL) continue;
        const struct store *store = shard_store(shard);
        const bool is_current = store_checkpoint_base(store).index.v ==
                                shard_applied_index(shard).v;
        all = all && is_current && store_key_count(store) >= keys;
        if (is_current || store_has_frozen_memtable(store)) continue;
        struct server *s = w->machines[i].process->server;
        shard_request_checkpoint(shard);
        group_state_mark_dirty(s, server_group_state_find(s, shard_group(shard)));
        world_schedule_iteration(&w->machines[i]);
    }
    return all;
}

static void send_next_request(struct workload_client *client)
{
    struct workload_run *run = client->run;
    struct catch_up_run *c = run->state;
    struct world *w = run->world;
    const bool has_settled = w->time.now_ns > c->began_ns + SETTLE_MS * NS_PER_MS;

    if (client->index != 0) return;
    switch (c->phase) {
    case STAGE_LOAD:
        send_random_mset(client, c->n_done * KEYS_PER_COMMAND, 1, KEYS_PER_COMMAND);
        return;
    case STAGE_CHECKPOINT:
        if (!all_have_checkpoints(w, KEYS)) return;
        c->victim = client->conn.target == 2 ? 1 : 2;
        w->machines[c->victim].should_restart = false;
        world_kill_server(w, c->victim, false);
        enter_phase(run, STAGE_CHANGE_KEYS);
        return;
    case STAGE_CHANGE_KEYS:
        /* Wait before changing keys, because a leader does not compact the entries that a recently
         * active follower needs. */
        if (has_settled) send_key_change(client, c->n_done);
        return;
    case STAGE_FILL_LOG: send_random_mset(client, 0, 0, KEYS_PER_COMMAND); return;
    case STAGE_RESTART:
        if (!all_have_checkpoints(w, 0) || !has_settled) return;
        /* Remove the simulator's tiny limit on keys per checkpoint part, with which a checkpoint
         * would take seconds. */
        w->machines[c->victim].limits.checkpoint_part_keys = 0;
        w->machines[c->victim].should_restart = true;
        if (w->machines[c->victim].process == NULL) world_start_server(w, c->victim);
        enter_phase(run, STAGE_CATCH_UP);
        return;
    case STAGE_CATCH_UP: return;
    case STAGE_ENDED: run->is_done = run->is_finishing; return;
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    static const uint32_t commands[STAGE_ENDED] = {[STAGE_LOAD] = KEYS / KEYS_PER_COMMAND,
                                                   [STAGE_CHANGE_KEYS] = N_CHANGES,
                                                   [STAGE_FILL_LOG] = N_LOG_FILLS};
    struct catch_up_run *c = client->run->state;

    (void)reply;
    if (outcome == OUTCOME_OK && ++c->n_done == commands[c->phase])
        enter_phase(client->run, c->phase + 1);
}

static void check_catch_up_cost(struct workload_run *run, const struct machine *m)
{
    struct catch_up_run *c = run->state;
    struct world *w = run->world;

    if (c->phase != STAGE_CATCH_UP || m->index != c->victim) return;
    const struct shard_counts counts =
        keyspace_stats_of_group(m->process->server, world_group_under_test(w))->shards;
    const uint64_t traffic = counts.snapshot_bytes_sent + counts.snapshot_bytes_received;
    const uint64_t data = (uint64_t)KEYS * VALUE_BYTES;
    const uint64_t took_ns = w->time.now_ns - c->began_ns;

    if (traffic > data / TRAFFIC_DIVISOR)
        world_fail(w, "%s transferred %" PRIu64 " bytes to catch up (CU2)", m->name, traffic);
    if (counts.snapshots_installed == 0 || counts.snapshot_bytes_reused < data) return;
    world_log(w, "%s caught up in %" PRIu64 " ms, with %" PRIu64 " bytes", m->name,
              took_ns / NS_PER_MS, traffic);
    if (took_ns > ROUND_TRIPS_MAX * distance_rtt_ns(w) + LOCAL_MS * NS_PER_MS)
        world_fail(w, "%s took %" PRIu64 " ms to catch up (CU3)", m->name, took_ns / NS_PER_MS);
    enter_phase(run, STAGE_ENDED);
}

const struct workload workload_catch_up = {
    .state_bytes = sizeof(struct catch_up_run),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = check_catch_up_cost,
    .pause_ms_max = 1,
    .owns_keyspace = true,
    .timeout_message = "the replica has not installed a snapshot that reuses its data (CU2)",
};
