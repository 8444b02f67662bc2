/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the operator that reshard_operator.h describes. */
#include "sim/workloads/admin/reshard_operator.h"

#include <stdarg.h>
#include <stdio.h>

#include "meta/reshard.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/admin/reshard_writer.h"
#include "sim/workloads/workload.h"

enum {
    SHARDS_MAX = 4,
    GROUPS_MAX = 160, /* The checkers follow a limited number of Raft groups. */
    TEXT_MAX = 160,
    N_MODES = MODE_END - MODE_PRIMARY,
};

/* A connection that sends one command at a time. */
struct operator_conn {
    struct sim_conn conn;
    bool is_waiting;
    char command[TEXT_MAX], reply[TEXT_MAX];
};

struct reshard_operator {
    struct prng prng;
    /* The reply to ALTER arrives when the resharding ends, so CANCEL and FLUSH need a
     * second connection. */
    struct operator_conn main_conn, second_conn;
    struct reshard_writer *writer;
    uint64_t next_ns; /* The next resharding does not begin before this time. */
    /* The number of cutovers when the operator first found no resharding running in the
     * quiet period. */
    uint64_t cutovers_before;
    bool is_last_resharding; /* `cutovers_before` is valid. */
    bool has_stopped;
    /* In a plan that changes the mode: the keyspace's mode, and the changes that it has made. */
    enum policy_mode mode;
    bool has_changed[MODE_END][MODE_END];
};

static void send_command(struct operator_conn *c, const char *format, ...) PRINTF_LIKE(2, 3);
static void send_command(struct operator_conn *c, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(c->command, sizeof c->command, format, args);
    va_end(args);
    world_log(c->conn.world, "operator sends to s%u: %s", c->conn.target + 1, c->command);
    sim_conn_send(&c->conn, c->command);
    sim_conn_send(&c->conn, "\r\n");
    c->is_waiting = true;
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct operator_conn *c = ctx;

    c->is_waiting = false;
    snprintf(c->reply, sizeof c->reply, "%.*s", (int)reply.len - 2, (const char *)reply.at);
    world_log(c->conn.world, "operator: %s: %s", c->command, c->reply);
    if (prng_chance(&c->conn.world->reshard_operator->prng, 300)) {
        sim_conn_select_next_server(&c->conn);
        sim_conn_disconnect(&c->conn);
    }
}

static void on_disconnect(void *ctx)
{
    struct operator_conn *c = ctx;

    c->is_waiting = false;
}

/* ---- commands ---- */

/* Returns a mode to which the keyspace has not yet changed from the mode `from`, or 0. The search
 * begins at the mode with the index `first`. */
static enum policy_mode find_missing_change(const struct reshard_operator *o, enum policy_mode from,
                                            uint32_t first)
{
    for (uint32_t i = 0; i < N_MODES; i++) {
        const enum policy_mode to = MODE_PRIMARY + (first + i) % N_MODES;
        if (to != from && !o->has_changed[from][to]) return to;
    }
    return 0;
}

/* Returns a mode from which a change is still missing, or 0. */
static enum policy_mode find_unfinished_mode(const struct reshard_operator *o)
{
    for (enum policy_mode from = MODE_PRIMARY; from < MODE_END; from++)
        if (find_missing_change(o, from, 0) != 0) return from;
    return 0;
}

static void record_mode(struct world *w, const struct meta *meta)
{
    struct reshard_operator *o = w->reshard_operator;
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, BYTES_OF("own"));

    if (k == NULL) return;
    o->has_changed[o->mode][k->policy.mode] = true;
    o->mode = k->policy.mode;
    w->report.marks[MARK_mode_cycles] = find_unfinished_mode(o) == 0;
}

/* If the plan has two policies, the keyspace alternates between them until the quiet period. */
static void start_mode_change(struct world *w)
{
    struct reshard_operator *o = w->reshard_operator;
    const uint32_t first = (uint32_t)prng_below(&o->prng, N_MODES);
    enum policy_mode to = find_missing_change(o, o->mode, first);

    if (to == 0) to = find_unfinished_mode(o);
    if (to == 0) to = MODE_PRIMARY + first;
    if (prng_chance(&o->prng, 150)) to = o->mode;
    if (w->plan->policies[1] != NULL && !w->is_quiet_period) {
        const bool is_first = strstr(w->plan->policies[0], policy_mode_name(o->mode)) != NULL;
        send_command(&o->main_conn, "KEYSPACE ALTER own %s", w->plan->policies[is_first]);
        return;
    }
    /* Under ACK async, a failover could lose acknowledged writes. */
    send_command(&o->main_conn, "KEYSPACE ALTER own MODE %s%s SHARDS %u", policy_mode_name(to),
                 to == MODE_PRIMARY ? " ACK 1" : "",
                 (uint32_t)prng_range(&o->prng, 1, SHARDS_MAX - 1));
}

bool reshard_is_side_mode_keyspace(const char *name)
{
    return strcmp(name, "modes") == 0 || strcmp(name, "cache") == 0;
}

/* Gives a keyspace other than "own" a random mode, which supports the keyspace's limit. */
static void start_side_mode_change(struct world *w, const struct meta_keyspace *k, uint32_t shards)
{
    struct reshard_operator *o = w->reshard_operator;
    const char *const modes[] = {
        "raft", w->plan->machines > 1 ? "primary ACK 1" : "primary ACK all", "multi", "paxos"};

    send_command(&o->main_conn, "KEYSPACE ALTER %s MODE %s SHARDS %u", k->name.at,
                 modes[prng_below(&o->prng, N_MODES - (k->policy.maxmemory_bytes > 0))], shards);
}

static void start_resharding(struct world *w, const struct meta *meta)
{
    struct reshard_operator *o = w->reshard_operator;
    const struct plan_reshard *plan = &w->plan->reshard;
    const char *name = reshard_draw_keyspace(w, &o->prng);
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, bytes_of_str(name));
    uint32_t shards = (uint32_t)prng_range(&o->prng, 1, SHARDS_MAX);

    if (plan->changes_mode) {
        start_mode_change(w);
    } else if (plan->default_mode != NULL &&
               strcmp(
                   policy_mode_name(meta_keyspace_by_name(meta, BYTES_OF("default"))->policy.mode),
                   plan->default_mode) != 0) {
        send_command(&o->main_conn, "KEYSPACE ALTER default MODE %s", plan->default_mode);
    } else if (k != NULL && reshard_is_side_mode_keyspace(name)) {
        start_side_mode_change(w, k, shards);
    } else if (k == NULL) {
        if (strcmp(name, "cache") == 0) return; /* Its workload creates that keyspace. */
        send_command(&o->main_conn, "KEYSPACE CREATE %s %s SHARDS %u ADOPT", name,
                     plan->adopt_options != NULL ? plan->adopt_options : "MODE raft", shards);
    } else if (strcmp(name, "fill") == 0 && prng_chance(&o->prng, 600)) {
        send_command(&o->main_conn, "KEYSPACE DROP fill");
    } else {
        if (shards == k->policy.shards) shards = shards % SHARDS_MAX + 1;
        send_command(&o->main_conn, "KEYSPACE ALTER %s SHARDS %u", name, shards);
    }
}

void reshard_operator_cancel_or_flush(struct world *w, enum reshard_action action)
{
    struct operator_conn *c = &w->reshard_operator->second_conn;
    const struct meta *meta = reshard_newest_meta(w);

    if (meta == NULL || meta->reshard.phase == RESHARD_IDLE || !c->conn.is_connected ||
        c->is_waiting)
        return;
    const struct meta_keyspace *k = meta_keyspace(
        meta, action == ACTION_CANCEL ? meta->reshard.keyspace : meta->reshard.source);
    if (k == NULL) return;
    if (action == ACTION_CANCEL)
        send_command(c, "KEYSPACE CANCEL %s", k->name.at);
    else if (strcmp(k->name.at, "fill") == 0 ||
             (strcmp(k->name.at, "default") == 0 && w->plan->reshard.may_flush_default))
        send_command(c, "KEYSPACE FLUSH %s", k->name.at);
}

/* Returns whether the operator should start another resharding now that none is running. */
static bool should_start_resharding(struct world *w, const struct meta *meta)
{
    struct reshard_operator *o = w->reshard_operator;

    if (w->faults_began_ns == 0 || w->time.now_ns < o->next_ns) return false;
    if (!w->is_quiet_period) return meta->cluster.next_group_id < GROUPS_MAX;
    if (w->plan->reshard.changes_mode && find_unfinished_mode(o) != 0) return true;
    if (!o->is_last_resharding) o->cutovers_before = w->report.marks[MARK_cutovers];
    o->is_last_resharding = true;
    o->has_stopped = w->report.marks[MARK_cutovers] > o->cutovers_before;
    return !o->has_stopped;
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct reshard_operator *o = w->reshard_operator;
    const struct meta *meta = reshard_newest_meta(w);

    (void)unused;
    (void)unused_too;
    if (o->has_stopped) return;
    if (w->plan->reshard.changes_mode && meta != NULL) record_mode(w, meta);
    (void)sim_conn_ensure_connected(&o->second_conn.conn, o->second_conn.is_waiting);
    if (!sim_conn_ensure_connected(&o->main_conn.conn, o->main_conn.is_waiting) ||
        o->main_conn.is_waiting || meta == NULL || meta->reshard.phase != RESHARD_IDLE)
        o->next_ns = w->time.now_ns + prng_below(&o->prng, 500 * NS_PER_MS);
    else if (should_start_resharding(w, meta))
        start_resharding(w, meta);
    if (!w->plan->reshard.changes_mode) reshard_writer_tick(o->writer);
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&o->prng, NS_PER_MS, 40 * NS_PER_MS),
                      on_tick, w, 0, 0);
}

/* ---- lifecycle ---- */

static void init_operator_conn(struct world *w, struct operator_conn *c, uint32_t target)
{
    c->conn = sim_conn_new(w, RESHARD_NODE, target, on_disconnect, c);
    c->conn.on_raw_reply = on_reply;
}

void reshard_operator_begin(struct world *w)
{
    if (w->reshard_check == NULL) return;

    struct reshard_operator *o = w->reshard_operator = mem_alloc_zeroed(&w->mem, sizeof *o);
    o->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 1100);
    o->writer = reshard_writer_new(w);
    init_operator_conn(w, &o->main_conn, (uint32_t)prng_below(&o->prng, w->plan->machines));
    init_operator_conn(w, &o->second_conn, (uint32_t)prng_below(&o->prng, w->plan->machines));
    on_tick(w, 0, 0);
}

bool reshard_operator_finished(struct world *w)
{
    return w->reshard_operator == NULL ||
           (w->reshard_operator->has_stopped && w->time.n_events % 64 == 0 &&
            reshard_check_is_clean(w, NULL));
}

void reshard_operator_describe(struct world *w, struct buf *out)
{
    const struct reshard_operator *o = w->reshard_operator;

    if (o == NULL) return;
    buf_putf(out, "\nthe last resharding command is \"%s\", and the last reply \"%s\"; ",
             o->main_conn.command, o->main_conn.reply);
    (void)reshard_check_is_clean(w, out);
}
