/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the operations that the simulated clients (client.h) recorded. The operations on
 * each key must be linearizable. In tests that allow acknowledged writes to be lost, a
 * server must instead have saved each lost write in its rollback/ directory. */
#include <inttypes.h>
#include <string.h>

#include "sim/checkers/checks.h"
#include "sim/faults/disaster.h"
#include "sim/workloads/client_state.h"

enum { CHECK_BUDGET = 400000 };

/* ---- linearizability ---- */

static void tell_history(struct world *w, const struct object *o, struct linear_op *ops, uint32_t n,
                         uint32_t placed)
{
    struct buf text = buf_new(&w->mem);

    for (uint32_t i = 0; i < n; i++)
        linear_describe(&text, &w->clients->values, &ops[i]);
    world_fail(w, "the history of %s is not linearizable (at most %u of %u placed):\n%.*s", o->key,
               placed, n, (int)(text.len < 5200 ? text.len : 5200), (const char *)text.at);
}

/* Moves the start of each read back by `lag_ns`. A read may then return any value that
 * was current within MAXLAG before the read was sent. */
static void let_reads_lag(struct linear_op *ops, uint32_t n, uint64_t lag_ns)
{
    for (uint32_t i = 0; i < n; i++)
        if (ops[i].kind == LINEAR_READ) ops[i].call -= lag_ns;
}

/* Checks the value that a MODE paxos backup holds for the key `o`. `copy` represents the
 * backup as a read of that key, and is added to the key's recorded operations for a
 * linearizability check. The value must reflect every write that completed before the
 * backup began, and may reflect writes that overlapped the backup. */
static void check_copy(struct world *w, struct object *o, const struct linear_op *copy)
{
    struct linear_op *ops = mem_alloc(&w->mem, o->n_ops * sizeof *ops);
    uint32_t n = 0, placed = 0;

    for (uint32_t i = 0; i < o->n_ops; i++) {
        struct linear_op op = o->ops[i];
        const bool told = o->states[i] == OP_TOLD && op.done < copy->call;
        const bool reads = op.kind == LINEAR_READ || op.kind == LINEAR_TOUCH;
        if (o->states[i] >= OP_DROPPED || op.call > copy->done || (reads && !told)) continue;
        op.unknown = !told;
        ops[n++] = op;
    }
    ops[n++] = *copy;
    const enum linear_result r = linear_check(&w->clients->values, ops, n, 0, CHECK_BUDGET,
                                              &placed);
    if (r == LINEAR_NO) tell_history(w, o, ops, n, placed);
    mem_free(&w->mem, ops, o->n_ops * sizeof *ops);
}

static void check_results(struct world *w, struct object *o)
{
    struct clients *cs = w->clients;
    struct linear_op *ops = mem_alloc(&w->mem, (o->n_ops + 1) * sizeof *ops);
    uint32_t n = 0, placed = 0;

    for (uint32_t i = 0; i < o->n_ops; i++) {
        const bool read = o->ops[i].kind == LINEAR_READ;
        if (o->states[i] == OP_TOLD || (o->states[i] == OP_UNKNOWN && !read)) ops[n++] = o->ops[i];
    }
    enum linear_result r = linear_check(&cs->values, ops, n, 0, CHECK_BUDGET, &placed);
    if (r == LINEAR_NO && w->plan->maxlag_ms > 0) {
        w->report.marks[MARK_lagged]++;
        let_reads_lag(ops, n, w->plan->maxlag_ms * NS_PER_MS);
        r = linear_check(&cs->values, ops, n, 0, CHECK_BUDGET, &placed);
    }
    switch (r) {
    case LINEAR_YES: w->report.marks[MARK_histories]++; break;
    case LINEAR_UNDECIDED: w->report.marks[MARK_undecided]++; break;
    case LINEAR_NO: tell_history(w, o, ops, n, placed); break;
    }
    mem_free(&w->mem, ops, (o->n_ops + 1) * sizeof *ops);
    for (uint32_t i = 0; i < o->n_ops; i++)
        if (o->states[i] == OP_COPIED) check_copy(w, o, &o->ops[i]);
}

/* ---- plans that may lose acknowledged writes ---- */

/* Returns the number in the last field `name` before the offset `at` in the JSON lines. */
static uint64_t number_before(struct bytes lines, size_t at, const char *name)
{
    uint64_t n = 0;

    while (memcmp(lines.at + at, name, strlen(name)) != 0)
        at--;
    for (at += strlen(name); lines.at[at] >= '0' && lines.at[at] <= '9'; at++)
        n = n * 10 + (uint64_t)(lines.at[at] - '0');
    return n;
}

/* The origin of a change in a rollback/ file. */
struct saved_change {
    struct group_id group;
    uint32_t epoch;
};

/* Returns whether any server has saved a write of `value` in its rollback/ directory. */
static bool is_kept_aside(const struct world *w, struct bytes value, struct saved_change *out)
{
    const struct bytes all = buf_bytes(&w->rolled_back);

    for (size_t i = 0; value.len > 0 && i + value.len + 2 <= all.len; i++) {
        if (all.at[i] != '"' || all.at[i + 1 + value.len] != '"' ||
            memcmp(all.at + i + 1, value.at, value.len) != 0)
            continue;
        out->group.v = (uint32_t)number_before(all, i, "\"shard\":");
        out->epoch = (uint32_t)number_before(all, i, "\"epoch\":");
        return true;
    }
    return false;
}

/* Returns the write whose value the last successful read returned, or NULL. */
static const struct linear_op *last_write(const struct object *o)
{
    uint32_t value = 0;

    for (uint32_t i = 0; i < o->n_ops; i++)
        if (o->ops[i].kind == LINEAR_READ && o->states[i] == OP_TOLD) value = o->ops[i].out;
    for (uint32_t i = 0; i < o->n_ops; i++)
        if (o->ops[i].kind == LINEAR_WRITE && o->ops[i].a == value) return &o->ops[i];
    return NULL;
}

/* Returns whether the key is finally absent, and `write` or a write that may follow it has a
 * TTL. */
static bool may_have_expired(const struct object *o, const struct linear_op *write)
{
    bool has_ttl = false, is_absent = false;

    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (op->kind == LINEAR_READ && o->states[i] == OP_TOLD) is_absent = op->out == 0;
        has_ttl |= op->lapses && o->states[i] != OP_DROPPED &&
                   (op->unknown || op->done >= write->call);
    }
    return has_ttl && is_absent;
}

static bool answers_async(const struct clients *cs)
{
    return cs->policy != NULL && strstr(cs->policy, "ACK async") != NULL;
}

/* Returns whether the loss of the acknowledged write of `value` is allowed. A server must
 * have saved the write in its rollback/ directory, which holds discarded log entries. In
 * addition, either the keyspace has ACK async, or FAILOVER FORCE or `sennit recover` has
 * begun a new epoch (range of terms) since the write. */
static bool was_given_up(struct world *w, struct bytes value)
{
    struct saved_change saved;

    if (!is_kept_aside(w, value, &saved)) return false;
    w->report.marks[MARK_answers_lost]++;
    return answers_async(w->clients) || saved.epoch < checks_epoch(w, saved.group);
}

/* Checks that a write that WAIT confirmed on a majority is not in any server's rollback/
 * directory, which holds discarded log entries. The check is skipped once any replica has
 * installed a snapshot. That replica cannot know which of its log entries the snapshot
 * contains, and so may also save writes in rollback/ that were not lost. */
static void check_wait(struct world *w, const struct object *o, const struct linear_op *op)
{
    const struct bytes value = linear_value_bytes(&w->clients->values, op->a);
    struct saved_change saved;

    if (!op->held || w->report.marks[MARK_snapshots] > w->clients->snapshots_before) return;
    if (is_kept_aside(w, value, &saved))
        world_fail(w, "%s: WAIT confirmed SET %.*s on a majority, but the write is lost", o->key,
                   (int)value.len, (const char *)value.at);
}

/* Checks that a read returned the value of a write that a client had sent and that no
 * server rejected. The check passes even if that write was lost after the read. */
static void check_sight(struct world *w, const struct object *o, const struct linear_op *read)
{
    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (op->kind == LINEAR_WRITE && op->a == read->out && op->call <= read->done &&
            o->states[i] != OP_DROPPED)
            return;
    }
    const struct bytes value = linear_value_bytes(&w->clients->values, read->out);
    world_fail(w, "%s: a read at %.3f ms returned %.*s, which no write can have produced", o->key,
               (double)read->call / 1e6, (int)value.len, (const char *)value.at);
}

/* Checks that each acknowledged write to the key `o` either took effect or was saved in a
 * server's rollback/ directory, which holds discarded log entries. A write counts as
 * having taken effect if the key's final value comes from that write, or from a
 * concurrent or later write. */
static void check_lossy(struct world *w, const struct object *o)
{
    const struct linear_op *last = last_write(o);

    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (o->states[i] != OP_TOLD) continue;
        if (op->kind == LINEAR_READ && op->out != 0) check_sight(w, o, op);
        if (op->kind != LINEAR_WRITE) continue;
        check_wait(w, o, op);
        const struct bytes value = linear_value_bytes(&w->clients->values, op->a);
        /* The loss of any acknowledged write is allowed once a server has logged that it
         * discarded writes without saving them in its rollback/ directory. */
        const bool told = w->report.marks[MARK_untold] > 0;
        const bool given_up = told || was_given_up(w, value) || disaster_lost(w, value, op->done);
        if (last != NULL && (last->unknown || last->done >= op->call)) continue;
        if (given_up || may_have_expired(o, op)) continue;
        world_fail(w, "%s: SET %.*s at %.3f ms was acknowledged, is lost, and is not in rollback/",
                   o->key, (int)value.len, (const char *)value.at, (double)op->call / 1e6);
    }
    w->report.marks[MARK_histories]++;
}

/* Returns whether clients used the key `o` before `sennit recover` ran. The recovery may
 * have lost some writes to such a key. */
static bool spans_disaster(const struct world *w, const struct object *o)
{
    return w->recovered_ns > 0 && o->n_ops > 0 && o->ops[0].call < w->recovered_ns;
}

void clients_check(struct world *w)
{
    const struct clients *cs = w->clients;
    const bool may_lose = cs->may_lose || answers_async(cs);

    for (uint32_t i = 0; i < cs->n_objects; i++) {
        if (clients_are_lossy(cs)) check_lossy(w, cs->objects[i]);
        if (!may_lose && !spans_disaster(w, cs->objects[i])) check_results(w, cs->objects[i]);
    }
}
