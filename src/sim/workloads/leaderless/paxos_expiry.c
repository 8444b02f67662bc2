/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) in which clients at all servers write keys with a TTL to a MODE paxos
 * keyspace. Nobody reads the keys, so only background expiry removes them.
 *
 *    PE1  Within REMOVAL_MS after the last write, no replica stores any of the keys. This includes
 *         the keys whose owner has restarted, and those whose delete a replica has missed. */
#include "shard/shard.h"
#include "sim/workloads/workload.h"

enum { KEYS_MAX = 1500, TTL_MS = 2000, REMOVAL_MS = 25000 };

struct paxos_expiry_state {
    uint32_t n_keys;
    uint64_t deadline_ns;
};

static bool stores_expiring_key(struct shard *s)
{
    struct key_position at = {0};
    struct bytes key;
    struct item item;

    for (; store_next_key(shard_store(s), at, 0, &at, &key, &item); at.v++)
        if (bytes_start_with(key, "own:expiring:")) return true;
    return false;
}

static void check_replicas(struct workload_run *run, struct paxos_expiry_state *all)
{
    struct world *w = run->world;

    if (all->deadline_ns == 0) all->deadline_ns = w->time.now_ns + REMOVAL_MS * NS_PER_MS;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct shard *s = machine_find_replica(&w->machines[i], world_group_under_test(w));
        if (s == NULL || !stores_expiring_key(s)) continue;
        if (w->time.now_ns > all->deadline_ns)
            world_fail(w, "%s has not removed all expired keys, and stores %u keys (PE1)",
                       w->machines[i].name, (unsigned)store_key_count(shard_store(s)));
        return;
    }
    run->is_done = true;
}

static void send_request(struct workload_client *client)
{
    struct workload_run *run = client->run;
    struct paxos_expiry_state *all = run->state;

    if (!run->is_finishing && all->n_keys < KEYS_MAX)
        workload_send(client, "SET own:expiring:%u x PX %d", all->n_keys++, TTL_MS);
    else if (run->is_finishing && client->index == 0 && !workload_has_pending_requests(run))
        check_replicas(run, all);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    (void)client, (void)outcome, (void)reply;
}

const struct workload workload_paxos_expiry = {
    .state_bytes = sizeof(struct paxos_expiry_state),
    .send_request = send_request,
    .on_reply = on_reply,
    .pause_ms_max = 20,
    .owns_keyspace = true,
    .timeout_message = "expired keys are not removed (PE1)",
};
