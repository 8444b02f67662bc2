/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for cuts (docs/internals/recovery.md). Each write sets a marker key and
 * increments a counter, under one or more hash tags. Meanwhile the servers' cluster times jump back
 * and forth. A reader (cut_reader.h) starts at a random moment, and every cut is checked:
 *
 *  CT4  The cut has all or none of a write's markers.
 *  CT5  No counter skips a value, so no write in the cut depends on one outside of the cut.
 *  CT6  All parts of a transaction have the same commit time.
 *  CT7  After the faults, a cut has all acknowledged writes.
 *
 * Plans with reshardings also write *probes*, two keys that no client deletes:
 *
 *  CT9  The cleanup after the ADOPT of "fill:probe" is not reported as a delete.
 *  CT10 Only `default` reports the reply to a request for "probe", although ADOPT copies its id. */
#include <inttypes.h>
#include <stdio.h>

#include "base/minmax.h"
#include "base/text.h"
#include "context/context.h"
#include "peer/peer_state.h"
#include "sim/checkers/raft/checks.h"
#include "sim/exemption.h"
#include "sim/workloads/basic_clients_state.h"
#include "sim/workloads/feed/cut_reader.h"
#include "sim/workloads/workload.h"

enum {
    TAGS = 8,
    WRITES_MAX = 20000,
    WRITES_BEFORE_READER_MAX = 80,
    JUMP_MS_MAX = 400,
    JUMP_INTERVAL_MS = 300,
    /* See is_in_pause(). These times count from the start of a cycle. */
    LEAP_FROM_MS = 100,
    LEAP_UNTIL_MS = 170,
    FAILOVER_FROM_MS = 200,
    FAILOVER_UNTIL_MS = 350,
    PAUSE_UNTIL_MS = 550,
    CYCLE_MS = 1000,
    LEAP_MS = 1200,
    TEXT_MAX = 1024,
    EXTRA_CLIENT = 1, /* Also sends the probes and the failovers. */
};

struct cut_write {
    uint8_t tags;   /* A bit for each hash tag that the write uses. */
    uint8_t in_cut; /* A bit for each tag whose marker key is in the cut. */
    bool is_acknowledged;
    uint64_t sent_ns;
    int64_t commit_ms; /* The commit time of the first part that was read, or 0. */
};

/* A change that the reader has received, but that is not in a cut yet. */
struct cut_change {
    int64_t commit_ms; /* 0 in a snapshot. */
    uint32_t shard, tag;
    bool is_marker;
    int64_t number; /* The write of a marker, or the value of a counter. */
};

struct cut_counter {
    int64_t value;
    int64_t snapshot_value;
    int64_t n_increments; /* The increments in the cut that follow `snapshot_value`. */
};

struct cuts_state {
    struct cut_reader reader;
    struct prng prng;
    struct cut_write writes[WRITES_MAX];
    uint32_t n_writes, n_writes_before_reader;
    uint32_t n_probes;
    bool is_registered; /* BACKUP REPORT has succeeded, so dropped shards stay readable. */
    bool
        is_unregistering; /* The checks are done, so the servers may delete their moved replicas. */
    struct cut_write *pending[WORKLOAD_CLIENTS];
    uint32_t replies_left[WORKLOAD_CLIENTS];
    struct buf changes; /* An array of struct cut_change. */
    struct cut_counter counters[TAGS];
    uint64_t jump_at_ns[PLAN_MACHINES_MAX];
};

/* ---- checking ---- */

static struct cut_change *change_at(const struct cuts_state *p, size_t i)
{
    return (struct cut_change *)(void *)p->changes.at + i;
}

static size_t count_changes(const struct cuts_state *p)
{
    return p->changes.len / sizeof(struct cut_change);
}

static void remove_change(struct cuts_state *p, size_t i)
{
    *change_at(p, i) = *change_at(p, count_changes(p) - 1);
    p->changes.len -= sizeof(struct cut_change);
}

/* Decodes an effect on the key own:{TAG}wNUMBER or own:{TAG}c. */
static bool parse_change(const struct effect *e, struct cut_change *out)
{
    const size_t tag_at = strlen("own:{"), kind_at = tag_at + 2;

    if ((e->flags & EFFECT_SYSTEM) != 0 || !bytes_start_with(e->key, "own:{") ||
        e->key.len <= kind_at || e->key.at[kind_at - 1] != '}')
        return false;
    const struct bytes rest = {e->key.at + kind_at + 1, e->key.len - kind_at - 1};
    out->tag = (uint32_t)(e->key.at[tag_at] - 'a');
    out->is_marker = e->key.at[kind_at] == 'w';
    if (out->is_marker) return parse_i64(rest, &out->number);
    return e->key.at[kind_at] == 'c' && rest.len == 0 && parse_i64(e->value, &out->number);
}

static void check_probe(const struct cut_reader *r, uint32_t shard, const struct effect *e)
{
    const struct cut_stream *s = r->streams;

    if (e->kind == EFFECT_DELETE && bytes_equal(e->key, BYTES_OF("fill:probe")))
        world_fail(r->world, "the feed reports a delete of an adopted key (CT9)");
    if ((e->flags & EFFECT_SYSTEM) == 0 || e->key.at[0] != SYSTEM_DEDUP || e->value.len == 0 ||
        !bytes_start_with((struct bytes){e->key.at + 1, e->key.len - 1}, "probe-"))
        return;
    while (s->shard != shard)
        s++;
    if (strstr(s->name, "{default}") == NULL)
        world_fail(r->world, "%s has the reply to a request for `default` (CT10)", s->name);
}

static void on_effect(void *ctx, uint32_t shard, const struct effect *e, int64_t commit_ms,
                      struct bytes txn)
{
    struct cuts_state *p = ctx;
    struct cut_change c = {.commit_ms = commit_ms, .shard = shard};

    check_probe(&p->reader, shard, e);
    for (size_t i = count_changes(p); e->kind == EFFECT_FLUSH && commit_ms == 0 && i-- > 0;)
        if (change_at(p, i)->shard == shard) remove_change(p, i);
    if (!parse_change(e, &c)) return;
    buf_put(&p->changes, &c, sizeof c);
    if (!c.is_marker || txn.len == 0) return;

    struct cut_write *x = &p->writes[c.number];
    const bool is_upgrade = p->reader.world->plan->initial_level < META_FEATURE_COMMIT_TIME;
    if (x->commit_ms != 0 && x->commit_ms != commit_ms &&
        !EXEMPT(commit_times_during_upgrade, is_upgrade))
        world_fail(p->reader.world, "the parts of write %" PRId64 " differ by %" PRId64 " ms (CT6)",
                   c.number, commit_ms - x->commit_ms);
    x->commit_ms = commit_ms;
}

static void apply_change(struct cuts_state *p, const struct cut_change *c)
{
    struct cut_counter *counter = &p->counters[c->tag];

    if (c->is_marker) {
        p->writes[c->number].in_cut |= (uint8_t)(1u << c->tag);
        return;
    }
    counter->value = max_i64(counter->value, c->number);
    if (c->commit_ms == 0 && c->number > counter->snapshot_value) {
        counter->n_increments = max_i64(0, counter->n_increments -
                                               (c->number - counter->snapshot_value));
        counter->snapshot_value = c->number;
    }
    counter->n_increments += c->commit_ms != 0 && c->number > counter->snapshot_value;
}

static void check_cut(const struct cuts_state *p, int64_t time_ms)
{
    struct world *w = p->reader.world;

    for (uint32_t i = 0; i < p->n_writes; i++)
        if (p->writes[i].in_cut != 0 && p->writes[i].in_cut != p->writes[i].tags)
            world_fail(w, "the cut at %" PRId64 " has only a part of write %u (CT4)", time_ms, i);
    for (const struct cut_counter *c = p->counters; c < p->counters + TAGS; c++)
        if (c->snapshot_value + c->n_increments != c->value)
            world_fail(w, "in the cut at %" PRId64 ", counter %c skips a value (CT5)", time_ms,
                       (char)('a' + (c - p->counters)));
    w->report.marks[MARK_cuts]++;
}

static void on_cut(void *ctx, int64_t time_ms)
{
    struct cuts_state *p = ctx;
    const size_t before = count_changes(p);

    for (uint32_t pass = 0; pass < 2; pass++) /* The snapshots come first. */
        for (size_t i = count_changes(p); i-- > 0;) {
            if (change_at(p, i)->commit_ms >= (pass == 0 ? 1 : time_ms)) continue;
            apply_change(p, change_at(p, i));
            remove_change(p, i);
        }
    if (count_changes(p) < before) check_cut(p, time_ms);
}

/* Returns whether a forced failover that warned of lost writes has replaced the write's leader. */
static bool may_be_discarded(const struct world *w, const struct cut_write *x)
{
    return w->clients->may_have_lost_writes && x->sent_ns <= checks_loss_times(w)->epoch_change_ns;
}

static bool has_all_acknowledged_writes(const struct cuts_state *p)
{
    for (const struct cut_write *x = p->writes; x < p->writes + p->n_writes; x++)
        if (x->is_acknowledged && x->in_cut == 0 &&
            !EXEMPT(cut_without_discarded_write, may_be_discarded(p->reader.world, x)))
            return false;
    return true;
}

/* ---- the clocks and the clients ---- */

static bool has_pauses(const struct world *w)
{
    return w->seed % 3 == 0 && !w->plan->is_swarm && w->plan->reshard.keyspaces[0] == NULL &&
           w->plan->initial_level >= META_FEATURE_COMMIT_TIME;
}

/* In some runs, the writers pause in each cycle, and early in that pause all clocks leap ahead for
 * a moment. The leaders then promise times that their logs lack, and a failover in the pause breaks
 * those promises. Returns whether the current cycle is between these times. */
static bool is_in_pause(const struct world *w, uint64_t from_ms, uint64_t until_ms)
{
    const uint64_t ms = w->time.now_ns / NS_PER_MS % CYCLE_MS;

    return has_pauses(w) && !w->is_quiet_period && ms >= from_ms && ms < until_ms;
}

/* Sets the server's cluster time directly, because the servers would not follow wall clocks that
 * jump (peer/clock.h). */
static void disturb_cluster_time(struct workload_run *run, const struct machine *m)
{
    struct cuts_state *p = run->state;
    const struct world *w = run->world;
    struct clock *clock = &m->process->server->peer->clock;

    if (w->faults_began_ns == 0) return;
    if (is_in_pause(w, LEAP_FROM_MS, LEAP_UNTIL_MS)) {
        clock->offset_ms = clock->wall_offset_ms + LEAP_MS;
        p->jump_at_ns[m->index] = 0;
        return;
    }
    if (w->is_quiet_period || w->time.now_ns < p->jump_at_ns[m->index]) return;
    p->jump_at_ns[m->index] = w->time.now_ns + prng_below(&p->prng, JUMP_INTERVAL_MS * NS_PER_MS);
    clock->offset_ms = clock->wall_offset_ms + (int64_t)prng_below(&p->prng, 2 * JUMP_MS_MAX) -
                       JUMP_MS_MAX;
    clock->last_ms = 0;
}

static void send_marked_write(struct workload_client *client, struct cuts_state *p)
{
    const uint32_t n = p->n_writes++;
    struct cut_write *x = p->pending[client->index] = &p->writes[n];
    char text[TEXT_MAX];
    int len = 0;

    p->replies_left[client->index] = 2;
    for (uint64_t i = prng_range(&client->prng, 1, 4); i > 0; i--) {
        const int tag = (int)prng_below(&client->prng, TAGS);
        if (x->tags & 1u << tag) continue;
        x->tags |= (uint8_t)(1u << tag);
        len += snprintf(text + len, sizeof text - (size_t)len,
                        "SET own:{%c}w%u 1\r\nINCR own:{%c}c\r\n", 'a' + tag, n, 'a' + tag);
        p->replies_left[client->index] += 2;
    }
    workload_send(client, "MULTI\r\n%sEXEC", text);
}

static void send_probes(struct workload_client *client, struct cuts_state *p)
{
    p->replies_left[client->index] = 3;
    workload_send(client, "SET fill:probe 1\r\nCLIENT REQUEST probe-%u\r\nSET probe 1",
                  p->n_probes++);
}

static void send_failover(struct workload_client *client, struct cuts_state *p)
{
    const struct world *w = client->run->world;
    const uint64_t cycle = w->time.now_ns / NS_PER_MS / CYCLE_MS;

    p->replies_left[client->index] = 1;
    workload_send(client, "FAILOVER own TO %s", w->machines[cycle % w->plan->machines].name);
}

static void send_next_request(struct workload_client *client)
{
    struct cuts_state *p = client->run->state;
    struct cut_reader *r = &p->reader;

    if (is_in_pause(client->run->world, 0, PAUSE_UNTIL_MS)) {
        if (client->index == EXTRA_CLIENT && r->world != NULL &&
            is_in_pause(r->world, FAILOVER_FROM_MS, FAILOVER_UNTIL_MS))
            send_failover(client, p);
        return;
    }
    if (client->index == 0 && r->world == NULL && p->n_writes >= p->n_writes_before_reader) {
        workload_send(client, p->is_registered ? "KEYSPACE FEED *" : "BACKUP REPORT cuts backup 0");
    } else if (client->index == EXTRA_CLIENT && !client->run->is_finishing &&
               client->run->world->reshard_operator != NULL) {
        send_probes(client, p);
    } else if (!client->run->is_finishing || r->world == NULL) {
        if (client->run->world->faults_began_ns != 0 && p->n_writes < WRITES_MAX)
            send_marked_write(client, p);
    } else if (!workload_has_pending_requests(client->run) &&
               (EXEMPT(cut_reader_stopped, r->has_stopped) || has_all_acknowledged_writes(p))) {
        client->run->world->report.marks[MARK_final_cuts] += !r->has_stopped;
        r->has_stopped = p->is_unregistering = true;
        workload_send(client, "BACKUP UNREGISTER cuts");
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct cuts_state *p = client->run->state;
    struct cut_write *x = p->pending[client->index];

    if (p->is_unregistering) {
        client->run->is_done = outcome == OUTCOME_OK;
        return;
    }
    if (x == NULL && client->index != EXTRA_CLIENT) {
        if (outcome == OUTCOME_OK && p->is_registered)
            cut_reader_begin(&p->reader, client->run->world,
                             (struct cut_sink){p, on_effect, on_cut}, reply);
        p->is_registered |= outcome == OUTCOME_OK;
        return;
    }
    client->is_waiting = reply.len > 0 && --p->replies_left[client->index] > 0;
    if (client->is_waiting || x == NULL) return;
    x->is_acknowledged = outcome == OUTCOME_OK;
    x->sent_ns = client->conn.sent_ns;
    p->pending[client->index] = NULL;
}

static void init(struct workload_run *run)
{
    struct cuts_state *p = run->state;

    p->prng = prng_for_stream(run->world->seed, PRNG_CLIENTS + 5101);
    p->n_writes_before_reader = (uint32_t)prng_range(&p->prng, 1, WRITES_BEFORE_READER_MAX);
    if (has_pauses(run->world)) p->n_writes_before_reader = 0;
    /* A lower level refuses BACKUP REPORT. Such a plan drops no keyspace. */
    p->is_registered = run->world->plan->initial_level < META_FEATURE_COMMIT_TIME;
    p->changes = buf_new(&run->world->mem);
}

const struct workload workload_cuts = {
    .state_bytes = sizeof(struct cuts_state),
    .init = init,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = disturb_cluster_time,
    .pause_ms_max = 120,
    .owns_keyspace = true,
    .expected_error = "-ERR leadership transfer",
    .timeout_message = "no cut has all acknowledged writes (CT7)",
};
