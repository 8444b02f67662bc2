/* SPDX-License-Identifier: Apache-2.0 */
/* Directs the scenarios of voter_loss.h. */
#include "sim/faults/voter_loss.h"

#include <stdio.h>

#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/checkers/raft/checks.h"
#include "sim/faults/corrupt_file.h"
#include "sim/faults/flipped_byte.h"
#include "sim/faults/restored_disk.h"
#include "sim/workloads/basic_clients.h"

enum { TIMEOUT_S = 90, WRITES_MAX = 20, TEXT_MAX = 64, QUERIES_MAX = 20 };

static void wait_until(struct world *w, bool (*until)(struct world *w), const char *failure_text)
{
    struct buf cluster = buf_new(&w->mem);

    if (world_run_until(w, w->time.now_ns + TIMEOUT_S * NS_PER_SEC, until)) return;
    checks_describe_cluster(w, &cluster);
    world_fail(w, "%s: %.*s", failure_text, (int)cluster.len, (const char *)cluster.at);
}

/* The logs of two histories can have the same length, so equal indexes are not enough. */
static bool do_all_logs_end_in_leader_term(struct world *w)
{
    const struct shard *s;

    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++)
        for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;) {
            const struct raft_info info = shard_raft_status(s);
            if (info.leader.v == 0 || info.last_term.v != info.term.v) return false;
        }
    return true;
}

static bool has_converged(struct world *w)
{
    return w->time.n_events % 16 == 0 && checks_has_converged(w, NULL) &&
           flipped_byte_all_repaired(w) && do_all_logs_end_in_leader_term(w);
}

/* ---- a restored disk ---- */

/* Writes a random number of keys, and waits until the replicas have saved their commit index. */
static uint32_t write_keys(struct world *w, uint32_t machine, const char *prefix)
{
    const uint32_t n = 1 + (uint32_t)prng_below(&w->fault_prng, WRITES_MAX);
    char text[TEXT_MAX];

    for (uint32_t i = 0; i < n; i++) {
        snprintf(text, sizeof text, "SET own:%s-%u v", prefix, i);
        operator_queue_command(w, machine, text);
    }
    wait_until(w, operator_is_done, "a majority accepts no write");
    (void)world_run_until(w, w->time.now_ns + 2 * NS_PER_SEC, NULL);
    return n;
}

static bool is_in_rollback(const struct world *w, const char *text)
{
    const struct bytes all = buf_bytes(&w->rollback_lines);

    for (size_t i = 0; i < all.len; i++)
        if (bytes_start_with((struct bytes){all.at + i, all.len - i}, text)) return true;
    return false;
}

static void check_writes(struct world *w, uint32_t n_lost, uint32_t n_new)
{
    char text[TEXT_MAX];
    struct item item;

    for (uint32_t i = 0; i < n_lost; i++) {
        snprintf(text, sizeof text, "\"own:lost-%u\"", i);
        if (!is_in_rollback(w, text)) world_fail(w, "%s is not in rollback/ (VL1)", text);
    }
    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        struct store *store = shard_store(machine_find_replica(m, world_group_under_test(w)));
        for (uint32_t i = 0; i < n_new; i++) {
            snprintf(text, sizeof text, "own:new-%u", i);
            if (!store_find(store, bytes_of_str(text), &item))
                world_fail(w, "%s lacks %s (VL1)", m->name, text);
        }
    }
}

void voter_loss_restore_disk(struct world *w)
{
    const uint32_t absent = (uint32_t)prng_below(&w->fault_prng, 3);
    const uint32_t restored = (absent + 1) % 3, holder = (absent + 2) % 3;

    disk_image_take(&w->machines[restored]);
    wait_until(w, has_converged, "a restarted server does not catch up (K6)");
    world_kill_server(w, absent, false);
    /* A further election lets the forgotten history have the higher term. */
    if (prng_chance(&w->fault_prng, 400)) {
        world_kill_server(w, holder, false);
        world_start_server(w, holder);
    }
    const uint32_t n_lost = write_keys(w, holder, "lost");
    world_kill_server(w, holder, false);
    w->has_lost_commits = true;
    disk_image_revert(&w->machines[restored]);
    world_start_server(w, absent);
    const uint32_t n_new = write_keys(w, absent, "new");
    world_start_server(w, holder);
    wait_until(w, has_converged, "the replicas do not follow one leader (VL1)");
    check_writes(w, n_lost, n_new);
}

/* ---- a restored disk without peers ---- */

/* Sends a command to the only server, until the reply is no temporary error. */
static struct operator_reply query(struct world *w, const char *text)
{
    for (uint32_t i = 0; i < QUERIES_MAX; i++) {
        operator_queue_query(w, 0, text);
        wait_until(w, operator_is_done, "a query gets no reply");
        const struct operator_reply reply = operator_last_reply(w);
        if (reply.texts[0][0] != 0 && !bytes_start_with(bytes_of_str(reply.texts[0]), "NOLEADER"))
            return reply;
    }
    world_fail(w, "%s has no result", text);
}

/* The result has the stream's name and the first entry's id, or else the error. */
static struct operator_reply read_feed(struct world *w, const char *stream, const char *id)
{
    char text[2 * sizeof(struct operator_reply)];

    snprintf(text, sizeof text, "XREAD COUNT 1 STREAMS %s %s", stream, id);
    return query(w, text);
}

void voter_loss_rewind_server(struct world *w)
{
    const struct operator_reply names = query(w, "KEYSPACE FEED own");
    const char *stream = names.texts[0];

    (void)write_keys(w, 0, "old");
    const struct operator_reply shared = read_feed(w, stream, "$");
    disk_image_take(w->machines);
    const uint32_t n_lost = write_keys(w, 0, "lost");
    const struct operator_reply lost = read_feed(w, stream, "$");
    w->has_lost_commits = true;
    disk_image_revert(w->machines);
    for (uint32_t n = 0; n <= n_lost;)
        n += write_keys(w, 0, "new");
    const struct operator_reply after_shared = read_feed(w, stream, shared.texts[1]);
    if (strcmp(after_shared.texts[0], stream) != 0)
        world_fail(w, "a cursor of the shared history gets %s (VL3)", after_shared.texts[0]);
    const struct operator_reply after_lost = read_feed(w, stream, lost.texts[1]);
    if (!bytes_start_with(bytes_of_str(after_lost.texts[0]), "FUTURE"))
        world_fail(w, "a cursor of the lost history gets %s (VL3)", after_lost.texts[0]);
}

/* ---- the repair of learners ---- */

static void lose_log(struct world *w, struct machine *m)
{
    world_kill_server(w, m->index, false);
    disk_free(&m->disk);
    disk_init(&m->disk, &w->mem);
    m->is_disk_corrupt = true;
    world_start_server(w, m->index);
}

/* Returns whether every running server is a voter of the shard under test. */
static bool do_all_servers_vote(struct world *w)
{
    const struct group_id group = world_group_under_test(w);

    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        const struct shard *s = machine_find_replica(m, group);
        if (m->process == NULL) continue;
        if (s == NULL) return false;
        const struct raft_info info = shard_raft_status(s);
        if (!raft_members_has_voter(&info.config, server_get_id(m->process->server))) return false;
    }
    return true;
}

void voter_loss_replace_voter(struct world *w)
{
    const struct group_id group = world_group_under_test(w);
    uint32_t spare = 0;

    while (machine_find_replica(&w->machines[spare], group) != NULL)
        spare++;
    corrupt_file_lose_store(w, &w->machines[spare]);
    world_start_server(w, spare);
    wait_until(w, has_converged, "a lost store is not repaired (K6)");
    const uint32_t dead = (spare + 1 + (uint32_t)prng_below(&w->fault_prng, 3)) % 4;
    world_kill_server(w, dead, false);
    wait_until(w, do_all_servers_vote, "a dead voter is not replaced (VL2)");
    world_start_server(w, dead);
    wait_until(w, has_converged, "a replaced server does not catch up (K6)");
}

void voter_loss_repair_learners(struct world *w)
{
    const struct group_id group = world_group_under_test(w);
    const int leader = world_find_leader(w, group);
    struct shard *s;

    /* A checkpoint proves to a replica that its log is missing. */
    for (uint32_t i = 0; i < w->plan->machines; i++)
        for (uint32_t at = 0;
             (s = server_next_replica(w->machines[i].process->server, &at)) != NULL;)
            shard_request_checkpoint(s);
    (void)write_keys(w, (uint32_t)leader, "key");
    for (struct machine *m = w->machines; m < w->machines + w->plan->machines; m++)
        if ((int)m->index != leader && machine_find_replica(m, group) != NULL) lose_log(w, m);
    wait_until(w, has_converged, "a learner is not repaired (VL2)");
}
