/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the histories that the clients of client.h recorded. A history must be
 * linearizable. In plans that may lose acknowledged writes, each lost write must instead
 * be in rollback/. */
#include <inttypes.h>
#include <string.h>

#include "sim/checkers/checks.h"
#include "sim/faults/disaster.h"
#include "sim/workloads/client_state.h"

enum { CHECK_BUDGET = 400000 };

/* ---- linearizability ---- */

static void tell_history(struct world *w, const struct object *o, struct linear_op *ops,
                         uint32_t n, uint32_t placed)
{
    struct buf text = buf_new(&w->mem);

    for (uint32_t i = 0; i < n; i++)
        linear_describe(&text, &w->clients->values, &ops[i]);
    world_fail(w,
               "the history of %s is not linearizable (at most %u of %u placed):\n%.*s",
               o->key, placed, n, (int)(text.len < 5200 ? text.len : 5200),
               (const char *)text.at);
}

/* Moves the start of each read back by `lag_ns`. A read may then return any value that
 * was current within MAXLAG before the read was sent. */
static void let_reads_lag(struct linear_op *ops, uint32_t n, uint64_t lag_ns)
{
    for (uint32_t i = 0; i < n; i++)
        if (ops[i].kind == LINEAR_READ) ops[i].call -= lag_ns;
}

/* Checks a MODE paxos backup as a read at the end of the history. The backup must include
 * every operation that completed before the backup began, and may include the others. */
static void check_copy(struct world *w, struct object *o, const struct linear_op *copy)
{
    struct linear_op *ops = mem_alloc(&w->mem, o->n_ops * sizeof *ops);
    uint32_t n = 0, placed = 0;

    for (uint32_t i = 0; i < o->n_ops; i++) {
        struct linear_op op = o->ops[i];
        const bool told = o->states[i] == OP_TOLD && op.done < copy->call;
        const bool reads = op.kind == LINEAR_READ || op.kind == LINEAR_TOUCH;
        if (o->states[i] >= OP_DROPPED || op.call > copy->done || (reads && !told))
            continue;
        op.unknown = !told;
        ops[n++] = op;
    }
    ops[n++] = *copy;
    const enum linear_result r = linear_check(&w->clients->values, ops, n, 0,
                                              CHECK_BUDGET, &placed);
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
        if (o->states[i] == OP_TOLD || (o->states[i] == OP_UNKNOWN && !read))
            ops[n++] = o->ops[i];
    }
    enum linear_result r = linear_check(&cs->values, ops, n, 0, CHECK_BUDGET, &placed);
    if (r == LINEAR_NO && w->plan->maxlag_ms > 0) {
        w->report.marks[MARK_lagged]++;
        let_reads_lag(ops, n, w->plan->maxlag_ms * MS_NS);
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

/* Returns whether `value` is in rollback/. If so, stores the term of the log entry in
 * `term`. */
static bool is_kept_aside(const struct world *w, struct bytes value, struct term *term)
{
    static const char word[] = "\"term\":";
    const struct bytes all = buf_bytes(&w->rolled_back);

    for (size_t i = 0; value.len > 0 && i + value.len + 2 <= all.len; i++) {
        if (all.at[i] != '"' || all.at[i + 1 + value.len] != '"' ||
            memcmp(all.at + i + 1, value.at, value.len) != 0)
            continue;
        size_t at = i;
        while (memcmp(all.at + at, word, sizeof word - 1) != 0)
            at--; /* Each line has a "term" field before the value. */
        term->v = 0;
        for (at += sizeof word - 1; all.at[at] >= '0' && all.at[at] <= '9'; at++)
            term->v = term->v * 10 + (uint64_t)(all.at[at] - '0');
        return true;
    }
    return false;
}

/* Returns the write whose value the last successful read returned, or NULL. */
static const struct linear_op *last_write(const struct object *o)
{
    uint32_t value = 0;

    for (uint32_t i = 0; i < o->n_ops; i++)
        if (o->ops[i].kind == LINEAR_READ && o->states[i] == OP_TOLD)
            value = o->ops[i].out;
    for (uint32_t i = 0; i < o->n_ops; i++)
        if (o->ops[i].kind == LINEAR_WRITE && o->ops[i].a == value) return &o->ops[i];
    return NULL;
}

static bool answers_async(const struct clients *cs)
{
    return cs->policy != NULL && strstr(cs->policy, "ACK async") != NULL;
}

/* Returns whether `value` is in rollback/ and the loss is allowed. Without a new epoch,
 * only ACK async may lose an acknowledged write. */
static bool was_given_up(struct world *w, struct bytes value)
{
    struct term term;

    if (!is_kept_aside(w, value, &term)) return false;
    w->report.marks[MARK_answers_lost]++;
    return answers_async(w->clients) ||
           term_epoch(term) < checks_epoch(w, world_first_group(w));
}

/* Checks that a write that WAIT confirmed on a majority is not in rollback/. The check is
 * skipped once a snapshot was installed. A replica cannot know which log entries a
 * snapshot contains, so the replica may save surviving writes too. */
static void check_wait(struct world *w, const struct object *o,
                       const struct linear_op *op)
{
    const struct bytes value = linear_value_bytes(&w->clients->values, op->a);
    struct term term;

    if (!op->held || w->report.marks[MARK_snapshots] > w->clients->snapshots_before)
        return;
    if (is_kept_aside(w, value, &term))
        world_fail(w, "%s: WAIT confirmed SET %.*s on a majority, but the write is lost",
                   o->key, (int)value.len, (const char *)value.at);
}

/* Checks that a read returned the value of a write that was sent and not rejected. That
 * write may be lost later. */
static void check_sight(struct world *w, const struct object *o,
                        const struct linear_op *read)
{
    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (op->kind == LINEAR_WRITE && op->a == read->out && op->call <= read->done &&
            o->states[i] != OP_DROPPED)
            return;
    }
    const struct bytes value = linear_value_bytes(&w->clients->values, read->out);
    world_fail(w, "%s: a read at %.3f ms returned %.*s, which no write can have produced",
               o->key, (double)read->call / 1e6, (int)value.len, (const char *)value.at);
}

/* Checks that no acknowledged write disappears silently. A write that is not in rollback/
 * has taken effect. The final value must then come from that write, or from a write that
 * did not complete before it was sent. */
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
        /* A server has logged the loss of writes that could not be saved. */
        const bool told = w->report.marks[MARK_untold] > 0;
        const bool given_up = told || was_given_up(w, value) ||
                              disaster_lost(w, value, op->done);
        if (last != NULL && (last->unknown || last->done >= op->call)) continue;
        if (given_up) continue;
        world_fail(
            w,
            "%s: SET %.*s at %.3f ms was acknowledged, is lost, and is not in rollback/",
            o->key, (int)value.len, (const char *)value.at, (double)op->call / 1e6);
    }
    w->report.marks[MARK_histories]++;
}

/* Returns whether the object was used before a recovery, which may have lost some of the
 * object's writes. */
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
        if (!may_lose && !spans_disaster(w, cs->objects[i]))
            check_results(w, cs->objects[i]);
    }
}
