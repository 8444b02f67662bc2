/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the test cluster for one shard that shard_world.h declares. */
#include "shard/shard_world.h"

#include "shard/replica/shard_internal.h"

#include <stdlib.h>
#include <string.h>

#include "mem_test_alloc.h"

enum { GROUP = 5, STEP_MS = 5, WORDS_MAX = 16, LINES_MAX = 8, PUMPS_MAX = 2000 };

/* ---- one replica ---- */

static void on_effect(void *ctx, const struct effect *e)
{
    struct test_replica *r = ctx;

    if (e->kind != EFFECT_ADD) return;
    assert_true(r->n_incr_results < INCR_RESULTS_MAX);
    char digits[32] = "";
    assert_true(e->value.len < sizeof digits);
    memcpy(digits, e->value.at, e->value.len);
    r->incr_results[r->n_incr_results++] = strtoll(digits, NULL, 10);
}

static void on_reset(void *ctx)
{
    struct test_replica *r = ctx;

    r->n_resets++;
}

/* Every replica gets an iteration in each round, so no replica needs to be woken. */
static void on_worked(void *ctx, struct shard *s)
{
    (void)ctx;
    (void)s;
}

static struct shard_config test_shard_config(struct shard_world *w, struct test_replica *r)
{
    return (struct shard_config){
        .group = {GROUP},
        .self = {r->id},
        .raft =
            {
                .self = {r->id},
                .election_ns = NS_PER_SEC,
                .heartbeat_ns = 100 * NS_PER_MS,
                .clock_drift_ns = 50 * NS_PER_MS,
                .append_entries_max = 64,
                .append_bytes_max = 1 << 16,
                .inflight_max = 8,
                .inflight_bytes_max = 1 << 18,
                .uncommitted_bytes_max = 1 << 16,
                .log_bytes_max = 1 << 20,
                .seed = 100 + r->id, /* Each replica draws different random numbers. */
                .mem = &r->mem,
            },
        .kv = kv_memory_as_kv(r->kv),
        .mem = &r->mem,
        .memtable_bytes_max = 1 << 20,
        .log_keep_bytes = w->log_keep_bytes,
        .checkpoint_part_keys = w->checkpoint_part_keys,
        .causal =
            {
                .incarnation = prng_next(&w->prng),
                .status_interval_ns = 200 * NS_PER_MS,
                .missing_timeout_ns = 50 * NS_PER_MS,
                .ack_interval_ns = 5 * NS_PER_MS,
                .resend_interval_ns = 200 * NS_PER_MS,
                .clock_ahead_max_us = 1000000,
                .in_flight_bytes_max = 1 << 20,
                .message_bytes_max = 1 << 14,
                .span_entries_max = 16,
            },
        .paxos = {.self = {r->id}, .resend_ns = 100 * NS_PER_MS, .backoff_ns = NS_PER_MS},
        .clock_skew_ms = 100,
        .rate = &w->rate,
        .counts = &r->counts,
        .budget = &r->budget,
        .scripts = w->scripts,
        .snapshot_piece_bytes = 512,
        .snapshot_pieces_max = 4,
        /* Raft shards use plain snapshots, unless a test sets this field. */
        .snapshot_range_bytes = w->leaderless_policy != NULL ? 128 : 0,
        .dedup_max = w->dedup_max,
        .dedup_keep_ns = w->dedup_keep_ns,
        .on_effect = on_effect,
        .on_reset = on_reset,
        .ctx = r,
    };
}

/* Sets up a MODE multi or MODE paxos replica: creates its single-voter Raft group if
 * needed, and gives it the list of all replicas. */
static void init_leaderless_replica(struct shard_world *w, struct test_replica *r)
{
    struct raft_config alone = {.n_voters = 1};
    struct server_id ids[REPLICAS_MAX];

    alone.voters[0].v = r->id;
    for (uint32_t i = 0; i < w->n_replicas; i++)
        ids[i].v = i + 1;
    shard_set_policy(r->shard, w->leaderless_policy);
    if (shard_applied_index(r->shard).v == 0) shard_bootstrap(r->shard, &alone, 1, true);
    if (w->leaderless_policy->mode == MODE_PAXOS)
        shard_set_paxos_members(r->shard, 1, ids, w->n_replicas, NULL, 0);
    else
        shard_set_sites(r->shard, 1, ids, w->n_replicas);
    for (uint32_t id = 1; id <= w->n_replicas; id++) {
        if (id == r->id || w->replicas[id].shard == NULL) continue;
        shard_on_peer_up(r->shard, (struct server_id){id}, w->now);
        shard_on_peer_up(w->replicas[id].shard, (struct server_id){r->id}, w->now);
    }
}

void shards_start(struct shard_world *w, uint32_t id, bool needs_repair)
{
    struct test_replica *r = &w->replicas[id];
    const struct shard_config config = test_shard_config(w, r);

    r->log->now = w->now;
    world_start(r->log);
    assert_true(r->log->opened);
    r->budget = (struct replica_budget){
        .work_max = 4096, .log_has_space = true, .announces_windows = true, .on_worked = on_worked};
    (void)replica_budget_resize_window(&r->budget, &r->mem);
    r->shard = shard_new(&config, w->now);
    for (size_t i = 0; i < r->log->recovered.n; i++) {
        const struct wal_record *record = &r->log->recovered.at[i].record;
        if (record->kind != WAL_WATERMARK && record->kind != WAL_REMOVE_GROUP)
            shard_restore_wal_record(r->shard, record);
    }
    if (needs_repair) shard_mark_needs_repair(r->shard);
    shard_start(r->shard, w->now);
    r->wake = w->now;
    r->n_incr_results = 0;
    if (w->leaderless_policy != NULL) init_leaderless_replica(w, r);
}

static void stop_test_replica(struct test_replica *r)
{
    if (r->shard == NULL) return;
    shard_free(r->shard);
    r->shard = NULL;
    r->job = NULL;
    world_stop(r->log);
}

void shards_crash(struct shard_world *w, uint32_t id)
{
    struct test_replica *r = &w->replicas[id];
    uint32_t n_remaining = 0;

    stop_test_replica(r);
    disk_crash(r->log->disk, DISK_LOSE_ALL);
    for (uint32_t i = 0; i < w->n_in_flight; i++) {
        if (w->in_flight[i].to == id)
            buf_free(&w->in_flight[i].bytes);
        else
            w->in_flight[n_remaining++] = w->in_flight[i];
    }
    w->n_in_flight = n_remaining;
    for (uint32_t i = 1; i <= w->n_replicas; i++)
        if (w->replicas[i].shard != NULL)
            shard_on_peer_lost(w->replicas[i].shard, (struct server_id){id}, w->now);
}

static struct wall_time replica_wall_time(const struct shard_world *w, const struct test_replica *r)
{
    return (struct wall_time){w->wall.ms + r->wall_offset_ms};
}

static void enqueue_raft_packet(struct shard_world *w, uint32_t from, const struct raft_msg *m)
{
    assert_true(w->n_in_flight < PACKETS_MAX);
    struct packet *p = &w->in_flight[w->n_in_flight++];
    *p = (struct packet){from, m->to.v, buf_new(&w->mem), false};
    raft_msg_encode(&p->bytes, m);
}

static void enqueue_leaderless_packet(struct shard_world *w, uint32_t from,
                                      const struct causal_msg *m)
{
    assert_true(w->n_in_flight < PACKETS_MAX);
    struct packet *p = &w->in_flight[w->n_in_flight++];
    *p = (struct packet){from, m->to.v, buf_new(&w->mem), true};
    buf_put(&p->bytes, m->body.at, m->body.len);
    if (m->external.block != NULL)
        buf_put(&p->bytes, m->external.block->bytes.at + m->external.block_offset, m->external.len);
}

static void load_entries_from_wal(struct shard_world *w, struct test_replica *r,
                                  struct raft_load wanted)
{
    struct wal_record records[256];
    uint32_t n = 0;

    world_read(r->log, GROUP, wanted.from.v, wanted.upto.v, wanted.bytes_max);
    for (size_t i = 0; i < r->log->read.n && n < 256; i++)
        records[n++] = r->log->read.at[i].record;
    const struct wal_read_result done = {
        .records = records, .n_records = n, .failed = r->log->read_failed};
    r->n_log_loads++;
    shard_on_entries_loaded(r->shard, &done, w->now);
}

static void run_replica_iteration(struct shard_world *w, struct test_replica *r)
{
    struct shard_out out;

    r->log->now = w->now;
    replica_budget_run_queue(&r->budget);
    shard_end_iteration(r->shard, r->log->wal, w->now, replica_wall_time(w, r), &out);
    for (uint32_t i = 0; i < out.n_msgs; i++)
        enqueue_raft_packet(w, r->id, &out.msgs[i]);
    for (uint32_t i = 0; i < out.n_leaderless_msgs; i++)
        enqueue_leaderless_packet(w, r->id, &out.leaderless_msgs[i]);
    if (out.job != NULL) r->job = out.job;
    if (out.peer_with_lost_log.v != 0) r->peer_with_lost_log = out.peer_with_lost_log;
    r->wake = out.wake;
    if (out.released_index.v != 0)
        wal_release_entries(r->log->wal, (struct group_id){GROUP}, out.released_index);
    if (r->disk_stalled) {
        world_end_iteration(r->log);
    } else {
        const uint64_t before = r->log->durable;
        world_run(r->log);
        shard_on_wal_durable(r->shard, (struct lsn){r->log->durable}, (struct lsn){r->log->durable},
                             true, w->now);
        if (r->log->durable > before) r->wake = w->now;
    }
    if (out.load_wanted) load_entries_from_wal(w, r, out.load);
    if (r->job != NULL && !r->jobs_stalled) {
        struct kv_job *job = r->job;
        r->job = NULL;
        const int error = kv_memory_run_job(r->kv, job, r->job_error);
        shard_on_job_done(r->shard, job, error, w->now);
        r->wake = w->now;
    }
    if (replica_budget_end_iteration(&r->budget)) r->wake = w->now;
    shard_check_invariants(r->shard);
}

/* ---- all replicas ---- */

static void deliver(struct shard_world *w, struct packet *p)
{
    struct raft_entry entries[128];
    struct raft_msg m;
    struct test_replica *to = &w->replicas[p->to];
    uint32_t times = 1;

    if (to->shard != NULL && !w->link_down[p->from][p->to] && p->is_leaderless) {
        assert_true(shard_receive_leaderless(to->shard, (struct server_id){p->from},
                                             buf_bytes(&p->bytes), NULL, true, w->now,
                                             replica_wall_time(w, to)));
    } else if (to->shard != NULL && !w->link_down[p->from][p->to]) {
        assert_true(raft_msg_decode(buf_bytes(&p->bytes), &m, entries, 128));
        if (w->filter != NULL) times = w->filter(w, p->from, &m);
        for (uint32_t i = 0; i < times; i++)
            shard_receive_raft(to->shard, &m, w->now);
    }
    buf_free(&p->bytes);
}

static bool step_replicas_and_deliver(struct shard_world *w)
{
    bool more = false;

    for (uint32_t id = 1; id <= w->n_replicas; id++) {
        struct test_replica *r = &w->replicas[id];
        if (r->shard == NULL) continue;
        run_replica_iteration(w, r);
        more = more || (r->wake.ns != 0 && r->wake.ns <= w->now.ns);
    }
    const uint32_t n = w->n_in_flight;
    struct packet *all = malloc((n + 1) * sizeof *all);
    memcpy(all, w->in_flight, n * sizeof *all);
    w->n_in_flight = 0;
    for (uint32_t i = 0; i < n; i++)
        deliver(w, &all[i]);
    free(all);
    return more || n > 0;
}

void shards_run_until_idle(struct shard_world *w)
{
    uint32_t rounds = 0;

    while (step_replicas_and_deliver(w) && rounds++ < PUMPS_MAX)
        for (uint32_t id = 1; id <= w->n_replicas; id++) {
            struct test_replica *r = &w->replicas[id];
            if (r->shard != NULL && r->wake.ns <= w->now.ns)
                shard_tick(r->shard, w->now, replica_wall_time(w, r));
        }
    assert_true(rounds < PUMPS_MAX);
}

void shards_run(struct shard_world *w, uint64_t ms)
{
    for (uint64_t at = 0; at < ms; at += STEP_MS) {
        w->now.ns += STEP_MS * NS_PER_MS;
        w->wall.ms += STEP_MS;
        for (uint32_t id = 1; id <= w->n_replicas; id++)
            if (w->replicas[id].shard != NULL)
                shard_tick(w->replicas[id].shard, w->now, replica_wall_time(w, &w->replicas[id]));
        shards_run_until_idle(w);
    }
}

uint32_t shards_await_leader(struct shard_world *w)
{
    for (uint32_t tries = 0; tries < 400; tries++) {
        uint32_t leader = 0;
        uint64_t term = 0;
        for (uint32_t id = 1; id <= w->n_replicas; id++) {
            if (w->replicas[id].shard == NULL || !shard_is_ready_leader(w->replicas[id].shard))
                continue;
            if (shards_raft_info(w, id).term.v <= term) continue;
            term = shards_raft_info(w, id).term.v;
            leader = id;
        }
        /* Run at least once before returning, because a partitioned leader may not know
         * yet that it was deposed. */
        if (leader != 0 && tries > 0) return leader;
        shards_run(w, 50);
    }
    fail_msg("nobody leads");
    return 0;
}

uint32_t shards_follower(const struct shard_world *w, uint32_t leader, uint32_t nth)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        if (id != leader && nth-- == 0) return id;
    return 0;
}

void shards_isolate(struct shard_world *w, uint32_t id, bool cut)
{
    for (uint32_t other = 1; other <= w->n_replicas; other++)
        w->link_down[id][other] = w->link_down[other][id] = cut;
}

void shards_disconnect(struct shard_world *w, uint32_t id)
{
    shards_isolate(w, id, true);
    for (uint32_t other = 1; other <= w->n_replicas; other++)
        if (other != id && w->replicas[other].shard != NULL)
            (void)shard_on_peer_lost(w->replicas[other].shard, (struct server_id){id}, w->now);
}

static struct raft_config config_with_first_n_voters(uint32_t n)
{
    struct raft_config c = {0};

    for (uint32_t id = 1; id <= n; id++)
        c.voters[c.n_voters++].v = id;
    return c;
}

static struct shard_world *shard_world_new(uint32_t n, uint32_t founders,
                                           const struct policy *leaderless_policy)
{
    struct shard_world *w = calloc(1, sizeof *w);
    const struct raft_config config = config_with_first_n_voters(founders);

    assert_non_null(w);
    w->leaderless_policy = leaderless_policy;
    w->prng = prng_seed(n);
    w->n_replicas = n;
    w->mem = mem_for_test();
    w->now.ns = NS_PER_SEC;
    w->wall.ms = 1000000;
    w->read = READ_LINEARIZABLE;
    w->dedup_max = 1000;
    w->dedup_keep_ns = 10 * NS_PER_SEC;
    w->reply = buf_new(&w->mem);
    w->scripts = command_new_script_cache(&w->mem);
    for (uint32_t id = 1; id <= n; id++) {
        struct test_replica *r = &w->replicas[id];
        r->id = id;
        r->mem = mem_for_test();
        r->kv = kv_memory_new(&r->mem);
        r->log = world_new(id, 1 << 18);
        r->log->config.batch_bytes_max = 1 << 22;
        r->log->config.read_bytes_max = 1 << 20;
        shards_start(w, id, false);
        if (id <= founders) shard_bootstrap(r->shard, &config, 1, true);
    }
    shards_run_until_idle(w);
    return w;
}

struct shard_world *shards_new(uint32_t n, uint32_t founders)
{
    return shard_world_new(n, founders, NULL);
}

struct shard_world *shards_new_leaderless(uint32_t n, const struct policy *policy)
{
    struct shard_world *w = shard_world_new(n, 0, policy);

    shards_run(w, 3000); /* Wait until each replica leads its own single-voter group. */
    return w;
}

void shards_free(struct shard_world *w)
{
    for (uint32_t i = 0; i < w->n_in_flight; i++)
        buf_free(&w->in_flight[i].bytes);
    for (uint32_t id = 1; id <= w->n_replicas; id++) {
        struct test_replica *r = &w->replicas[id];
        stop_test_replica(r);
        kv_memory_free(r->kv);
        world_free(r->log);
        assert_int_equal(r->mem.used, 0);
    }
    buf_free(&w->reply);
    script_cache_free(w->scripts);
    assert_int_equal(w->mem.used, 0);
    free(w);
}

/* ---- requests ---- */

struct words {
    struct bytes at[WORDS_MAX];
    uint32_t n;
};

static void split_command_line(const char *line, struct words *words)
{
    words->n = 0;
    while (*line != 0) {
        const size_t len = strcspn(line, " ");
        assert_true(words->n < WORDS_MAX);
        words->at[words->n++] = (struct bytes){(const uint8_t *)line, len};
        line += len;
        while (*line == ' ')
            line++;
    }
}

enum shard_refusal shards_exec(struct shard_world *w, uint32_t id, const char *const *lines,
                               uint32_t n, const struct shard_watch *watches, uint32_t n_watches)
{
    struct words words[LINES_MAX];
    const struct command *commands[LINES_MAX], *container;
    const struct bytes *args[LINES_MAX];
    uint32_t n_args[LINES_MAX];

    assert_true(n <= LINES_MAX && w->replicas[id].shard != NULL);
    for (uint32_t i = 0; i < n; i++) {
        split_command_line(lines[i], &words[i]);
        commands[i] = command_find(words[i].at, words[i].n, &container);
        assert_non_null(commands[i]);
        args[i] = words[i].at;
        n_args[i] = words[i].n;
    }
    const struct shard_request q = {
        .commands = commands,
        .args = args,
        .n_args = n_args,
        .n_commands = n,
        .watches = watches,
        .n_watches = n_watches,
        .request_id = w->request_id == NULL ? (struct bytes){NULL, 0} : bytes_of_str(w->request_id),
        .position = w->position,
        .now = replica_wall_time(w, &w->replicas[id]),
        .is_exec = w->txn == NULL && (n > 1 || n_watches > 0),
        .log_behind = !wal_has_space(w->replicas[id].log->wal),
        .read = w->read,
        .is_import = w->is_import,
        .pressure = w->pressure,
        .is_cross_shard = w->txn != NULL,
        .expected_replies = w->expected_replies,
        .reservation = w->reservation,
        .arrived_at = w->arrived_at,
        .ticket = w->ticket,
        .lock_queues = w->lock_queues,
    };
    w->reply.len = 0;
    struct reply reply = {&w->reply, 2};
    w->condition = (struct shard_reply_condition){0};
    const enum shard_refusal refusal =
        w->txn == NULL
            ? shard_run_request(w->replicas[id].shard, &q, &reply, &w->condition)
            : shard_txn_prepare(w->replicas[id].shard, &q, w->txn, &reply, &w->condition, &w->vote);
    if (!w->same_iteration && w->leaderless_policy == NULL)
        evaluation_flush_shared_entry(w->replicas[id].shard);
    buf_put_u8(&w->reply, 0);
    return refusal;
}

enum shard_refusal shards_submit(struct shard_world *w, uint32_t id, const char *line)
{
    return shards_exec(w, id, &line, 1, NULL, 0);
}

enum shard_refusal shards_watch(struct shard_world *w, uint32_t id, struct bytes key,
                                struct log_index *change)
{
    const struct shard_watch watch = {.key = key};
    const struct shard_request q = {.watches = &watch,
                                    .n_watches = 1,
                                    .position = w->position,
                                    .now = replica_wall_time(w, &w->replicas[id])};

    struct buf changes = buf_new(&w->mem);
    const enum shard_refusal refusal = shard_watch(w->replicas[id].shard, &q, &changes,
                                                   &w->condition);

    if (refusal == SHARD_ACCEPTED) change->v = load_u64le(changes.at);
    if (change->v != SHARD_CHANGE_NEVER && (change->v & SHARD_CHANGE_ABSENT) != 0) change->v = 0;
    buf_free(&changes);
    return refusal;
}

enum shard_condition_state shards_condition(const struct shard_world *w, uint32_t id)
{
    return shard_check_reply_condition(w->replicas[id].shard, &w->condition);
}

void shards_expect(struct shard_world *w, uint32_t id, const char *line, const char *reply)
{
    assert_int_equal(shards_submit(w, id, line), SHARD_ACCEPTED);
    if (reply != NULL) assert_string_equal((const char *)w->reply.at, reply);
    shards_run(w, 50);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
}

const char *shards_get_locally(struct shard_world *w, uint32_t id, const char *key)
{
    const struct bytes args[] = {BYTES_OF("GET"), bytes_of_str(key)};
    const struct bytes *all_args = args;
    const struct command *container, *get = command_find(args, 2, &container);
    const uint32_t n_args = 2;
    const struct shard_request q = {
        .commands = &get,
        .args = &all_args,
        .n_args = &n_args,
        .n_commands = 1,
        .now = {0}, /* Time 0, so that no key counts as expired. */
        .read = READ_ANY,
    };
    w->reply.len = 0;
    struct reply reply = {&w->reply, 2};
    if (!shard_read_locally(w->replicas[id].shard, &q, &reply)) return "closed";
    buf_put_u8(&w->reply, 0);
    return (const char *)w->reply.at;
}

struct raft_info shards_raft_info(const struct shard_world *w, uint32_t id)
{
    struct raft_info info;

    raft_info(shard_raft(w->replicas[id].shard), &info);
    return info;
}

uint64_t shards_digest(struct shard_world *w, uint32_t id)
{
    struct shard *s = w->replicas[id].shard;
    struct store_digest digest;

    shard_request_digest(s);
    for (uint32_t tries = 0; tries < 100 && !shard_get_digest(s, &digest); tries++)
        shards_run(w, STEP_MS);
    assert_true(shard_get_digest(s, &digest));
    assert_int_equal(digest.index.v, shard_applied_index(s).v);
    return digest.hash;
}

void shards_assert_equal(struct shard_world *w)
{
    uint64_t first = 0, applied = 0;

    shards_run(w, 400);
    for (uint32_t id = 1; id <= w->n_replicas; id++) {
        if (w->replicas[id].shard == NULL) continue;
        const uint64_t digest = shards_digest(w, id);
        if (applied == 0) {
            first = digest;
            applied = shard_applied_index(w->replicas[id].shard).v;
        }
        assert_int_equal(shard_applied_index(w->replicas[id].shard).v, applied);
        assert_true(digest == first);
    }
}

void shards_change_config(struct shard_world *w, uint32_t leader, uint32_t voters, uint32_t learner)
{
    struct raft_config c = config_with_first_n_voters(voters);

    if (learner != 0) c.learners[c.n_learners++].v = learner;
    shard_change_config(w->replicas[leader].shard, &c, w->now);
}
