/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) that reads the full form of a MODE paxos change feed at changing servers.
 *
 * Each of a few hash slots has a counter. The write that raises the counter to n also deletes the
 * key n - 1, and creates the key n with a value that no other write uses. The counter therefore
 * determines the state of the hash slot.
 *
 *    PF1  A delivered value belongs to the write that was chosen for its number.
 *    PF2  A reader's counter never decreases.
 *    PF3  At a commit, the reader has one state of each hash slot, with every write that was
 *         acknowledged before the request. Commit times do not decrease.
 *    PF4  A cursor stays valid, while one of its witnesses is a member. In the quiet period, each
 *       reader reaches a commit.
 *    PF5  Each witness in a cursor has the reader's newest keys, or its log names them later.
 *    PF6  The first commit after the acknowledgement of MIRROR yes has the final counters, and no
 *         later write is acknowledged. Only workload_paxos_fence makes that change.
 *    PF7  A commit has no write that was sent after its time, by the slowest clock so far. */
#include <stdio.h>

#include "base/minmax.h"
#include "base/text.h"
#include "context/context.h"
#include "data/effect.h"
#include "meta/feed/feed_name.h"
#include "replication/raft/raft.h"
#include "shard/paxos/feed_cursor.h"
#include "shard/shard.h"
#include "sim/checkers/feed/full_disk.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/workloads/feed/feed_reply.h"
#include "sim/workloads/workload.h"

enum { COUNTERS = 4, WRITES_MAX = 20000, READERS = 2, ID_BYTES_MAX = 1024, STUCK_MS = 300 };
/* The servers compare their clocks over the network, so their agreed time is inexact. */
enum { CLUSTER_TIME_ERROR_MS = 250 };

#define WRITE_SCRIPT                                                                               \
    "local n = redis.call('INCR', KEYS[1]) redis.call('DEL', KEYS[1] .. (n - 1)) "                 \
    "redis.call('SET', KEYS[1] .. n, ARGV[1]) return n"

/* A reader's copy of one hash slot. */
struct counter_copy {
    uint32_t n, n_keys;
    bool has_key[WRITES_MAX + 1];
    uint32_t required; /* The highest number that was acknowledged before the request. */
};

struct paxos_reader {
    char id[ID_BYTES_MAX];
    struct counter_copy counters[COUNTERS];
    int64_t commit_ms;
    bool has_error;
    bool is_after_fence;    /* The request was sent after the acknowledgement of MIRROR yes. */
    bool is_final, is_done; /* The request was sent after the last write, and it has a commit. */
};

struct paxos_feed_state {
    struct paxos_reader readers[READERS];
    struct pending_write {
        uint32_t counter, value; /* The value is 0 for KEYSPACE ALTER. */
    } writes[WORKLOAD_CLIENTS];
    uint32_t n_writes;
    uint32_t acknowledged[COUNTERS];
    /* The value of each numbered key, as an acknowledgement or the feed has shown it, or 0. */
    uint32_t values[COUNTERS][WRITES_MAX + 1];
    bool has_failed[WRITES_MAX + 1]; /* Indexed by value. */
    int64_t sent_ms[WRITES_MAX + 1]; /* The true wall clock time, indexed by value. */
    int64_t lowest_clock_offset_ms;
    bool is_fenced, has_final_counters;
    uint32_t final_counters[COUNTERS];
};

static const struct meta_shard *find_own_shard(const struct meta *meta)
{
    const struct meta_keyspace *k = meta == NULL ? NULL
                                                 : meta_keyspace_by_name(meta, BYTES_OF("own"));

    return k == NULL || k->state != KEYSPACE_ACTIVE ? NULL : meta_keyspace_shard_at(meta, k->id, 0);
}

static void record_value(struct workload_run *run, uint32_t counter, uint32_t n, uint32_t value)
{
    struct paxos_feed_state *all = run->state;

    check(n <= WRITES_MAX && value <= WRITES_MAX);
    if (all->has_failed[value] ||
        (all->values[counter][n] != 0 && all->values[counter][n] != value))
        world_fail(run->world,
                   "the feed delivered a value for key %u of counter %u that was not "
                   "chosen (PF1)",
                   n, counter);
    all->values[counter][n] = value;
}

/* ---- readers ---- */

static uint32_t parse_number(struct bytes text)
{
    int64_t n;

    check(parse_i64(text, &n) && n >= 0 && n <= WRITES_MAX);
    return (uint32_t)n;
}

/* The keys are `own:{C}` and `own:{C}N`. */
static void apply_effect(struct workload_client *client, struct paxos_reader *r,
                         const struct effect *e)
{
    const size_t prefix_len = sizeof "own:{0}" - 1;

    if (e->kind == EFFECT_FLUSH) {
        for (struct counter_copy *c = r->counters; c < r->counters + COUNTERS; c++)
            *c = (struct counter_copy){.required = c->required};
        return;
    }
    if (!bytes_start_with(e->key, "own:{")) return;
    const uint32_t counter = (uint32_t)(e->key.at[prefix_len - 2] - '0');
    if (counter >= COUNTERS) return; /* The key belongs to another workload. */
    struct counter_copy *c = &r->counters[counter];
    const uint32_t value = e->kind == EFFECT_PUT ? parse_number(e->value) : 0;
    if (e->key.len == prefix_len) {
        if (value < c->n)
            world_fail(client->run->world, "counter %u of reader %u went from %u to %u (PF2)",
                       counter, client->index, c->n, value);
        c->n = value;
        return;
    }
    const uint32_t n = parse_number(
        (struct bytes){e->key.at + prefix_len, e->key.len - prefix_len});
    c->n_keys = c->n_keys - c->has_key[n] + (value != 0);
    c->has_key[n] = value != 0;
    if (value != 0) record_value(client->run, counter, n, value);
}

static void check_final_counter(struct workload_run *run, uint32_t counter, uint32_t n)
{
    const struct paxos_feed_state *all = run->state;

    if (all->has_final_counters && n > all->final_counters[counter])
        world_fail(run->world, "counter %u of the mirror went from %u to %u (PF6)", counter,
                   all->final_counters[counter], n);
}

static void record_final_counters(struct workload_run *run, const struct paxos_reader *r)
{
    struct paxos_feed_state *all = run->state;

    for (uint32_t i = 0; i < COUNTERS; i++) {
        check_final_counter(run, i, r->counters[i].n);
        check(!all->has_final_counters || r->counters[i].n == all->final_counters[i]);
        all->final_counters[i] = r->counters[i].n;
    }
    all->has_final_counters = true;
}

static void record_clock_offsets(struct workload_run *run)
{
    const struct world *w = run->world;
    struct paxos_feed_state *all = run->state;

    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++)
        all->lowest_clock_offset_ms = min_i64(all->lowest_clock_offset_ms, m->wall_offset_ms);
}

static void check_no_later_write(struct workload_client *client, const struct paxos_reader *r)
{
    const struct paxos_feed_state *all = client->run->state;

    record_clock_offsets(client->run);
    for (uint32_t i = 0; i < COUNTERS; i++) {
        const int64_t late_ms = all->sent_ms[all->values[i][r->counters[i].n]] +
                                all->lowest_clock_offset_ms - r->commit_ms;
        if (late_ms > CLUSTER_TIME_ERROR_MS)
            world_fail(client->run->world,
                       "reader %u has a write that was sent %lld ms after the commit time (PF7)",
                       client->index, (long long)late_ms);
    }
}

static void check_commit(struct workload_client *client, struct paxos_reader *r, struct bytes time)
{
    struct world *w = client->run->world;
    int64_t commit_ms;

    check(parse_i64(time, &commit_ms));
    if (commit_ms < r->commit_ms)
        world_fail(w, "the commit time of reader %u has decreased (PF3)", client->index);
    r->commit_ms = commit_ms;
    for (uint32_t i = 0; i < COUNTERS; i++) {
        const struct counter_copy *c = &r->counters[i];
        if (c->n < c->required)
            world_fail(w, "reader %u has counter %u at %u, but %u was acknowledged (PF3)",
                       client->index, i, c->n, c->required);
        if (c->n_keys != (c->n > 0) || (c->n > 0 && !c->has_key[c->n]))
            world_fail(w, "reader %u has counter %u at %u with %u keys, %s that key (PF3)",
                       client->index, i, c->n, c->n_keys, c->has_key[c->n] ? "with" : "without");
    }
    check_no_later_write(client, r);
    if (r->is_after_fence) record_final_counters(client->run, r);
    r->is_done = r->is_final;
}

/* Returns whether a log entry after `index` names the key, or is no longer in memory. */
static bool may_name_key(const struct raft *raft, struct log_index index, struct bytes key)
{
    struct raft_entry entry;
    struct effect e;

    while (++index.v <= raft_last_index(raft).v) {
        if (EXEMPT(witness_log_not_in_memory, !raft_entry_at(raft, index, &entry))) return true;
        if (entry.kind != RAFT_COMMAND) continue;
        struct cursor in = entry_effects_cursor(entry.payload, NULL);
        while (effect_decode(&in, &e) == EFFECT_OK)
            if (bytes_equal(e.key, key)) return true;
    }
    return false;
}

static bool has_log_of_witness(struct shard *replica, const struct paxos_witness *witness)
{
    return shard_is_ready_leader(replica) &&
           paxos_is_same_log(shard_raft_status(replica).config.version + 1, witness->log_id);
}

static void check_witness(struct world *w, const struct paxos_reader *r, struct shard *replica,
                          const struct paxos_witness *witness)
{
    char name[32];
    struct item item;

    /* A suspended request may have deleted a key without logging that yet. */
    if (!has_log_of_witness(replica, witness) || shard_delays_large_requests(replica)) return;
    for (uint32_t i = 0; i < COUNTERS; i++) {
        snprintf(name, sizeof name, "own:{%u}%u", i, r->counters[i].n);
        if (r->counters[i].has_key[r->counters[i].n] &&
            !store_find(shard_store(replica), bytes_of_str(name), &item) &&
            !may_name_key(shard_raft(replica), witness->index, bytes_of_str(name)))
            world_fail(w, "witness %u has never had the key %s (PF5)", witness->id.v, name);
    }
}

static void check_witnesses(struct world *w, const struct paxos_reader *r, struct group_id group)
{
    struct paxos_feed_cursor cursor;

    check(paxos_feed_cursor_parse(&w->mem, bytes_of_str(r->id), group, &cursor));
    for (struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        struct shard *replica = machine_find_replica(m, group);
        for (uint32_t i = 0; replica != NULL && i < cursor.witnesses.n; i++)
            if (cursor.witnesses.at[i].id.v == m->process->server->identity.server.v)
                check_witness(w, r, replica, &cursor.witnesses.at[i]);
    }
}

static void apply_entry(struct workload_client *client, struct paxos_reader *r,
                        const struct feed_reply_entry *entry)
{
    struct world *w = client->run->world;
    struct cursor in = cursor_of(entry->effects);
    struct effect e;

    check(entry->id.len < sizeof r->id);
    memcpy(r->id, entry->id.at, entry->id.len);
    r->id[entry->id.len] = 0;
    while (effect_decode(&in, &e) == EFFECT_OK)
        apply_effect(client, r, &e);
    check(cursor_remaining(&in) == 0);
    if (entry->commit.len > 0) check_commit(client, r, entry->commit);
    w->report.marks[entry->commit.len > 0 ? MARK_paxos_feed_commits : MARK_paxos_feed_partial]++;
}

static void restart_reader(struct paxos_reader *r)
{
    strcpy(r->id, "0");
    r->commit_ms = 0;
}

/* Returns whether the reader's cursor has a witness that is a member, runs and has the same log. */
static bool has_usable_witness(struct world *w, const struct paxos_reader *r,
                               const struct meta_shard *shard)
{
    struct paxos_feed_cursor cursor;

    if (!paxos_feed_cursor_parse(&w->mem, bytes_of_str(r->id), shard->group, &cursor)) return false;
    for (struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        struct shard *replica = machine_find_replica(m, shard->group);
        for (uint32_t i = 0; replica != NULL && i < cursor.witnesses.n; i++) {
            const struct paxos_witness *witness = &cursor.witnesses.at[i];
            if (witness->id.v == m->process->server->identity.server.v &&
                meta_shard_has_member(shard, witness->id) && has_log_of_witness(replica, witness))
                return true;
        }
    }
    return false;
}

/* Returns whether a full disk may have deleted a log entry that the cursor needs from a witness. */
static bool is_older_than_full_disk(struct world *w, const struct paxos_reader *r,
                                    struct group_id group)
{
    struct paxos_feed_cursor cursor;

    if (strcmp(r->id, "1-0") == 0) return full_disk_may_have_deleted_start(w, group);
    if (!paxos_feed_cursor_parse(&w->mem, bytes_of_str(r->id), group, &cursor)) return false;
    for (uint32_t i = 0; i < cursor.witnesses.n; i++)
        if (full_disk_may_have_deleted_entry(w, group, cursor.witnesses.at[i].id,
                                             cursor.witnesses.at[i].index))
            return true;
    return false;
}

static void on_gap(struct workload_client *client, struct paxos_reader *r)
{
    struct world *w = client->run->world;
    const struct meta_shard *shard = find_own_shard(reshard_newest_meta(w));

    if (!EXEMPT(cursor_after_member_change,
                shard == NULL || (shard->version > 0 && !has_usable_witness(w, r, shard))) &&
        !EXEMPT(gone_after_full_disk, is_older_than_full_disk(w, r, shard->group)))
        world_fail(w, "reader %u got GONE, but a member can continue its cursor (PF4)",
                   client->index);
    w->report.marks[MARK_paxos_feed_gaps]++;
    restart_reader(r);
}

static void on_read_reply(struct workload_client *client, enum op_outcome outcome,
                          struct bytes reply)
{
    struct paxos_reader *r =
        &((struct paxos_feed_state *)client->run->state)->readers[client->index];
    struct feed_reply_entry entry;

    if (bytes_start_with(reply, "-GONE")) on_gap(client, r);
    if (bytes_start_with(reply, "-FUTURE"))
        world_fail(client->run->world, "reader %u got FUTURE (PF4)", client->index);
    r->has_error = outcome != OUTCOME_OK;
    if (r->has_error) return;
    struct feed_reply entries = feed_reply_open(reply);
    check(feed_reply_next_entry(&entries, &entry) && entries.entries_left == 0);
    apply_entry(client, r, &entry);
    check_witnesses(client->run->world, r, (struct group_id){feed_stream_group_id(entries.stream)});
}

static bool has_pending_writes(const struct workload_run *run)
{
    for (uint32_t i = READERS; i < WORKLOAD_CLIENTS; i++)
        if (run->clients[i].is_waiting) return true;
    return false;
}

static void send_read(struct workload_client *client, const struct meta *meta,
                      const struct meta_shard *shard)
{
    struct paxos_feed_state *all = client->run->state;
    struct paxos_reader *r = &all->readers[client->index];
    struct feed_name name = feed_name_for_shard(meta, BYTES_OF("own"), shard->group);
    char text[FEED_NAME_MAX];

    name.form = FEED_FULL;
    const struct bytes stream = feed_name_format(&name, text);
    if (!client->run->is_finishing && prng_chance(&client->prng, 3)) restart_reader(r);
    for (uint32_t i = 0; i < COUNTERS; i++)
        r->counters[i].required = all->acknowledged[i];
    r->is_after_fence = all->is_fenced;
    r->is_final = client->run->is_finishing && !has_pending_writes(client->run);
    workload_send(client, "XREAD %sSTREAMS %.*s %s",
                  prng_chance(&client->prng, 500) ? "BLOCK 100 " : "", (int)stream.len, stream.at,
                  r->id);
}

/* ---- all clients ---- */

static void init(struct workload_run *run)
{
    struct paxos_feed_state *all = run->state;

    for (uint32_t i = 0; i < READERS; i++)
        snprintf(all->readers[i].id, sizeof all->readers[i].id, "%s", i == 0 ? "1-0" : "0");
}

/* The change to a mirror waits for a write that is stuck at a partitioned server. */
static bool should_fence(const struct workload_run *run)
{
    const struct world *w = run->world;

    if (run->workload != &workload_paxos_fence || w->faults_began_ns == 0 ||
        ((const struct paxos_feed_state *)run->state)->is_fenced)
        return false;
    for (const struct workload_client *c = run->clients + READERS;
         c < run->clients + WORKLOAD_CLIENTS; c++)
        if (c->is_waiting && w->time.now_ns > c->conn.sent_ns + STUCK_MS * NS_PER_MS) return true;
    return false;
}

static void send_write(struct workload_client *client)
{
    struct paxos_feed_state *all = client->run->state;
    struct pending_write *write = &all->writes[client->index];

    if (client->run->is_finishing || all->n_writes == WRITES_MAX) return;
    if (should_fence(client->run)) {
        write->value = 0;
        workload_send(client, "KEYSPACE ALTER own MIRROR yes");
        return;
    }
    /* A server that keeps a hash slot also writes to it during a partition. Before a fence, no
     * other server may supersede that write, which even a refused command would do. */
    const bool keeps_slot = client->run->workload == &workload_paxos_fence ||
                            prng_chance(&client->prng, 800);
    write->counter = keeps_slot ? client->conn.target % COUNTERS
                                : (uint32_t)prng_below(&client->prng, COUNTERS);
    write->value = ++all->n_writes;
    all->sent_ms[write->value] = world_true_wall_time(client->run->world).ms;
    record_clock_offsets(client->run);
    workload_send(client, "EVAL \"" WRITE_SCRIPT "\" 1 own:{%u} %u", write->counter, write->value);
}

/* With the simulator's tiny budget, a distant reader would need minutes for a long log. */
static void restore_budget_if_slow(struct world *w)
{
    enum { SLOW_S = 30 };

    if (!w->is_quiet_period || w->time.now_ns < w->quiet_since_ns + SLOW_S * NS_PER_SEC) return;
    for (struct machine *m = w->machines; m < w->machines + w->plan->machines; m++)
        if (m->process != NULL)
            m->process->server->replica_budget.work_max = server_limits_default().multi_work_max;
}

static void send_request(struct workload_client *client)
{
    struct world *w = client->run->world;
    struct paxos_feed_state *all = client->run->state;
    const struct meta *meta = reshard_newest_meta(w);
    const struct meta_shard *shard = find_own_shard(meta);
    const bool is_reader = client->index < READERS;

    client->run->is_done = all->readers[0].is_done && all->readers[1].is_done;
    if (shard == NULL || client->run->is_done) return;
    restore_budget_if_slow(w);
    if (is_reader && all->readers[client->index].has_error) {
        all->readers[client->index].has_error = false;
        sim_conn_select_next_server(&client->conn);
        sim_conn_disconnect(&client->conn);
    } else if (prng_chance(&client->prng, is_reader ? 100 : 10)) {
        client->conn.target = (uint32_t)prng_below(&client->prng, w->plan->machines);
        sim_conn_disconnect(&client->conn);
    } else if (is_reader && prng_chance(&client->prng, 10)) {
        client->next_ns = w->time.now_ns + prng_below(&client->prng, 2 * NS_PER_SEC);
    } else if (is_reader) {
        send_read(client, meta, shard);
    } else {
        send_write(client);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct paxos_feed_state *all = client->run->state;
    const struct pending_write *write = &all->writes[client->index];

    if (client->index < READERS) {
        on_read_reply(client, outcome, reply);
        return;
    }
    if (write->value == 0) {
        all->is_fenced |= outcome == OUTCOME_OK;
        client->run->world->report.marks[MARK_paxos_fences] += outcome == OUTCOME_OK;
        return;
    }
    all->has_failed[write->value] = outcome == OUTCOME_FAILED;
    if (outcome != OUTCOME_OK) return;
    const uint32_t n = (uint32_t)workload_parse_counter(reply);
    record_value(client->run, write->counter, n, write->value);
    check_final_counter(client->run, write->counter, n);
    if (n > all->acknowledged[write->counter]) all->acknowledged[write->counter] = n;
}

#define PAXOS_FEED_WORKLOAD                                                                        \
    .state_bytes = sizeof(struct paxos_feed_state), .init = init, .send_request = send_request,    \
    .on_reply = on_reply, .pause_ms_max = 20, .owns_keyspace = true,                               \
    .timeout_message = "a reader of the MODE paxos feed reaches no commit (PF4)"

const struct workload workload_paxos_feed = {PAXOS_FEED_WORKLOAD};
const struct workload workload_paxos_fence = {PAXOS_FEED_WORKLOAD};
