/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the operations that the simulated clients (basic_clients.h) recorded. The operations on
 * each key must be linearizable. In tests that allow acknowledged writes to be lost, a
 * server must instead have saved each lost write in its rollback/ directory. */
#include <inttypes.h>
#include <string.h>

#include "sim/checkers/raft/checks.h"
#include "sim/exemption.h"
#include "sim/faults/disaster.h"
#include "sim/workloads/basic_clients_state.h"

enum { SEARCH_STATES_MAX = 400000 };

/* ---- linearizability ---- */

static void fail_not_linearizable(struct world *w, const struct test_object *o,
                                  struct linear_op *ops, uint32_t n, uint32_t n_placed)
{
    struct buf text = buf_new(&w->mem);

    for (uint32_t i = 0; i < n; i++)
        linear_describe_op(&text, &w->clients->values, &ops[i]);
    world_fail(w, "the history of %s is not linearizable (at most %u of %u placed):\n%.*s", o->key,
               n_placed, n, (int)(text.len < 5200 ? text.len : 5200), (const char *)text.at);
}

/* Moves the start of each read back by `lag_ns`. A read may then return any value that
 * was current within MAXLAG before the read was sent. */
static void backdate_reads(struct linear_op *ops, uint32_t n, uint64_t lag_ns)
{
    for (uint32_t i = 0; i < n; i++)
        if (ops[i].kind == LINEAR_READ) ops[i].invoked_ns -= lag_ns;
}

/* Checks the value that a MODE paxos backup holds for the key `o`. `backup_read` represents the
 * backup as a read of that key, and is added to the key's recorded operations for a
 * linearizability check. The value must reflect every write that completed before the
 * backup began, and may reflect writes that overlapped the backup. */
static void check_backup_value(struct world *w, struct test_object *o,
                               const struct linear_op *backup_read)
{
    struct linear_op *ops = mem_alloc(&w->mem, o->n_ops * sizeof *ops);
    uint32_t n = 0, n_placed = 0;

    for (uint32_t i = 0; i < o->n_ops; i++) {
        struct linear_op op = o->ops[i];
        const bool is_complete = o->states[i] == OP_OK && op.completed_ns < backup_read->invoked_ns;
        const bool reads = op.kind == LINEAR_READ || op.kind == LINEAR_EXISTS;
        const bool is_refused = o->states[i] == OP_FAILED &&
                                !EXEMPT(paxos_backup_has_refused_write,
                                        op.completed_ns > backup_read->invoked_ns);
        if (is_refused || o->states[i] == OP_BACKUP_READ ||
            op.invoked_ns > backup_read->completed_ns || (reads && !is_complete))
            continue;
        op.is_unknown = !is_complete;
        ops[n++] = op;
    }
    ops[n++] = *backup_read;
    const enum linear_result r = linearizability_check(&w->clients->values, ops, n, 0,
                                                       SEARCH_STATES_MAX, &n_placed);
    if (r != LINEAR_VALID && !EXEMPT(undecided_history, r == LINEAR_UNDECIDED))
        fail_not_linearizable(w, o, ops, n, n_placed);
    mem_free(&w->mem, ops, o->n_ops * sizeof *ops);
}

static void check_key_linearizable(struct world *w, struct test_object *o)
{
    struct basic_clients *cs = w->clients;
    struct linear_op *ops = mem_alloc(&w->mem, (o->n_ops + 1) * sizeof *ops);
    uint32_t n = 0, n_placed = 0;

    for (uint32_t i = 0; i < o->n_ops; i++) {
        const bool read = o->ops[i].kind == LINEAR_READ;
        if (o->states[i] == OP_OK || (o->states[i] == OP_UNKNOWN && !read)) ops[n++] = o->ops[i];
    }
    enum linear_result r = linearizability_check(&cs->values, ops, n, 0, SEARCH_STATES_MAX,
                                                 &n_placed);
    if (r == LINEAR_INVALID && w->plan->maxlag_ms > 0) {
        w->report.marks[MARK_stale_histories]++;
        backdate_reads(ops, n, w->plan->maxlag_ms * NS_PER_MS);
        r = linearizability_check(&cs->values, ops, n, 0, SEARCH_STATES_MAX, &n_placed);
    }
    if (r != LINEAR_VALID && !EXEMPT(undecided_history, r == LINEAR_UNDECIDED))
        fail_not_linearizable(w, o, ops, n, n_placed);
    w->report.marks[r == LINEAR_VALID ? MARK_linearizable_histories : MARK_undecided_histories]++;
    mem_free(&w->mem, ops, (o->n_ops + 1) * sizeof *ops);
    for (uint32_t i = 0; i < o->n_ops; i++)
        if (o->states[i] == OP_BACKUP_READ) check_backup_value(w, o, &o->ops[i]);
}

/* ---- plans that may lose acknowledged writes ---- */

/* Returns the number in the last field `name` before the offset `at` in the JSON lines. */
static uint64_t parse_json_number_before(struct bytes lines, size_t at, const char *name)
{
    uint64_t n = 0;

    while (memcmp(lines.at + at, name, strlen(name)) != 0)
        at--;
    for (at += strlen(name); lines.at[at] >= '0' && lines.at[at] <= '9'; at++)
        n = n * 10 + (uint64_t)(lines.at[at] - '0');
    return n;
}

/* The origin of a change in a rollback/ file. */
struct rollback_origin {
    struct group_id group;
    uint32_t epoch;
};

/* Returns whether any server has saved a write of `value` in its rollback/ directory. */
static bool find_in_rollback(const struct world *w, struct bytes value, struct rollback_origin *out)
{
    const struct bytes all = buf_bytes(&w->rollback_lines);
    char text[ABBREVIATION_BYTES];

    for (size_t i = 0, end = 0; value.len > 0 && i < all.len; i = end) {
        const uint8_t *quote = memchr(all.at + i + 1, '"', all.len - i - 1);
        if (quote == NULL) break;
        end = (size_t)(quote - all.at);
        const struct bytes quoted = {all.at + i + 1, end - i - 1};
        if (!bytes_equal(history_abbreviate_value(quoted, text), value)) continue;
        out->group.v = (uint32_t)parse_json_number_before(all, i, "\"shard\":");
        out->epoch = (uint32_t)parse_json_number_before(all, i, "\"epoch\":");
        return true;
    }
    return false;
}

/* Returns the write whose value the last successful read returned, or NULL. Several deletes have
 * the same value, and then the last acknowledged one counts. */
static const struct linear_op *find_final_write(const struct test_object *o)
{
    const struct linear_op *found = NULL;
    uint32_t value = 0;

    for (uint32_t i = 0; i < o->n_ops; i++)
        if (o->ops[i].kind == LINEAR_READ && o->states[i] == OP_OK) value = o->ops[i].result_value;
    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (op->kind != LINEAR_WRITE || op->a != value) continue;
        if (found == NULL ||
            (o->states[i] == OP_OK && !found->is_unknown && op->completed_ns > found->completed_ns))
            found = op;
    }
    return found;
}

/* Returns whether the key is finally absent, and `write` or a write that may follow it has a
 * TTL. */
static bool may_have_expired(const struct test_object *o, const struct linear_op *write)
{
    bool has_ttl = false, is_absent = false;

    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (op->kind == LINEAR_READ && o->states[i] == OP_OK) is_absent = op->result_value == 0;
        has_ttl |= op->has_ttl && o->states[i] != OP_FAILED &&
                   (op->is_unknown || op->completed_ns >= write->invoked_ns);
    }
    return has_ttl && is_absent;
}

static bool has_ack_async(const struct basic_clients *cs)
{
    return cs->policy != NULL && strstr(cs->policy, "ACK async") != NULL;
}

/* Returns whether the loss of the acknowledged write of `value` is allowed. A server must have
 * saved the write in rollback/. In addition, either the keyspace has ACK async, or FAILOVER FORCE
 * or `sennit recover` has begun a new epoch since the write. */
static bool is_loss_allowed(struct world *w, struct bytes value)
{
    struct rollback_origin saved;

    if (!find_in_rollback(w, value, &saved)) return false;
    w->report.marks[MARK_acked_rollbacks]++;
    return EXEMPT(lost_write_in_rollback,
                  has_ack_async(w->clients) || saved.epoch < checks_newest_epoch(w, saved.group));
}

/* Checks that a write that WAIT confirmed on a majority is not in any server's rollback/
 * directory, which holds discarded log entries. The check is skipped once any replica has
 * installed a snapshot. That replica cannot know which of its log entries the snapshot
 * contains, and so may also save writes in rollback/ that were not lost. */
static void check_confirmed_write(struct world *w, const struct test_object *o,
                                  const struct linear_op *op)
{
    const struct bytes value = linear_value_bytes(&w->clients->values, op->a);
    struct rollback_origin saved;

    if (!op->is_wait_confirmed ||
        EXEMPT(confirmed_write_in_rollback,
               w->report.marks[MARK_snapshots] > w->clients->snapshots_before))
        return;
    if (find_in_rollback(w, value, &saved))
        world_fail(w, "%s: WAIT confirmed SET %.*s on a majority, but the write is lost", o->key,
                   (int)value.len, (const char *)value.at);
}

/* Checks that a read returned the value of a write that a client had sent and that no
 * server rejected. The check passes even if that write was lost after the read. */
static void check_read_has_write(struct world *w, const struct test_object *o,
                                 const struct linear_op *read)
{
    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (op->kind == LINEAR_WRITE && op->a == read->result_value &&
            op->invoked_ns <= read->completed_ns && o->states[i] != OP_FAILED)
            return;
    }
    const struct bytes value = linear_value_bytes(&w->clients->values, read->result_value);
    world_fail(w, "%s: a read at %.3f ms returned %.*s, which no write can have produced", o->key,
               (double)read->invoked_ns / 1e6, (int)value.len, (const char *)value.at);
}

/* Checks that each acknowledged write to the key `o` either took effect or was saved in a
 * server's rollback/ directory, which holds discarded log entries. A write counts as
 * having taken effect if the key's final value comes from that write, or from a
 * concurrent or later write. */
static void check_lossy_history(struct world *w, const struct test_object *o)
{
    const struct linear_op *last = find_final_write(o);

    for (uint32_t i = 0; i < o->n_ops; i++) {
        const struct linear_op *op = &o->ops[i];
        if (o->states[i] != OP_OK) continue;
        if (op->kind == LINEAR_READ && op->result_value != 0) check_read_has_write(w, o, op);
        if (op->kind != LINEAR_WRITE) continue;
        check_confirmed_write(w, o, op);
        const struct bytes value = linear_value_bytes(&w->clients->values, op->a);
        const bool is_unsaved = EXEMPT(lost_write_not_saved,
                                       op->invoked_ns < checks_loss_times(w)->unsaved_discard_ns);
        const bool may_be_lost =
            ((is_unsaved || is_loss_allowed(w, value)) && !op->is_wait_confirmed) ||
            EXEMPT(lost_with_majority, disaster_may_lose_write(w, value, op->completed_ns));
        if (last != NULL && (last->is_unknown || last->completed_ns >= op->invoked_ns)) continue;
        if (may_be_lost || EXEMPT(lost_or_expired, may_have_expired(o, op))) continue;
        world_fail(w,
                   "%s: SET %.*s at %.3f ms was acknowledged, and is lost without a cause or is "
                   "not in rollback/",
                   o->key, (int)value.len, (const char *)value.at, (double)op->invoked_ns / 1e6);
    }
    w->report.marks[MARK_linearizable_histories]++;
}

/* Returns whether clients used the key `o` before `sennit recover` ran. The recovery may
 * have lost some writes to such a key. */
static bool was_used_before_recovery(const struct world *w, const struct test_object *o)
{
    return w->recovered_ns > 0 && o->n_ops > 0 && o->ops[0].invoked_ns < w->recovered_ns;
}

void basic_clients_check_histories(struct world *w)
{
    const struct basic_clients *cs = w->clients;
    const bool may_lose = cs->may_have_lost_writes || has_ack_async(cs);

    for (uint32_t i = 0; i < cs->n_objects; i++) {
        if (basic_clients_may_lose_writes(cs)) check_lossy_history(w, cs->objects[i]);
        if (!EXEMPT(lossy_history, may_lose) &&
            !EXEMPT(history_before_recovery, was_used_before_recovery(w, cs->objects[i])))
            check_key_linearizable(w, cs->objects[i]);
    }
}
