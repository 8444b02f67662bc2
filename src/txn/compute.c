/* SPDX-License-Identifier: Apache-2.0 */
/* Runs commands such as SINTER and BITOP on the coordinator, using copies of values from
 * several shards. */
#include "txn/compute.h"

#include "store/workbench.h"
#include "txn/move.h"

enum { ELEMENTS_MAX = 100000 };
#define DUMP_ARGS(key)                                                                   \
    PLAN_ARGS(BYTES_OF("TXDUMP"), key, BYTES_OF(MOVE_BYTES_MAX), BYTES_OF("100000"))

/* Returns whether the command's destination is also a source and keeps its TTL. */
static bool merges(const struct command *c)
{
    return c->id == COMMAND_PFMERGE;
}

bool compute_is(const struct command *c)
{
    if (c->id == COMMAND_BITOP || merges(c)) return true;
    return (c->flags & (CF_KEY_RO | CF_KEY_OW)) != 0 && !command_is_script(c);
}

static uint32_t next_key(const struct plan_call *call, uint32_t after)
{
    return command_next_key(call->command, after, call->args, call->n_args);
}

/* Returns the argument index of the destination key. That is the first key, or the second
 * if the first is only read, as in SORT. */
static uint32_t destination_of(const struct plan_call *call)
{
    const uint32_t first = next_key(call, 0);

    return (call->command->flags & CF_KEY_RO) != 0 ? next_key(call, first) : first;
}

/* Restores one TXDUMP reply as `key` in the temporary store `w`. On failure, writes the
 * error to `out` and returns false. */
static bool copy_in(struct workbench *w, struct bytes key, struct bytes dump,
                    uint64_t *bytes, struct reply *out)
{
    const size_t start = out->out->len;
    struct cursor in = cursor_of(dump);
    struct bytes value;

    if (plan_tells_error(out, dump)) return false;
    if (!reply_read_bulk(&in, &value)) return true;
    *bytes += value.len;
    if (*bytes <= TXN_BYTES_MAX) {
        workbench_run(w, command_row(COMMAND_RESTORE),
                      PLAN_ARGS(BYTES_OF("RESTORE"), key, BYTES_OF("0"), value,
                                BYTES_OF("REPLACE")),
                      out);
        if (out->out->at[start] == '-') return false;
        out->out->len = start;
        if (workbench_effects(w) <= ELEMENTS_MAX) return true;
    }
    reply_error(out, error_row(ERROR_TXN_LARGE)->text);
    return false;
}

/* Runs the command in a new temporary store (workbench) and returns that store, which the
 * caller must free. `dumps` has one TXDUMP reply per key; an empty one leaves the key
 * absent. */
static struct workbench *run_on_copies(const struct plan *p, const struct plan_call *call,
                                       const struct bytes *dumps, struct reply *out)
{
    /* The leaders that sent the source values have already left out expired data. Give
     * the temporary store the earliest possible current time (1 ms), so that no further
     * hash field expires here. */
    struct workbench *w = workbench_new(p->server->mem, (struct wall){1});
    uint64_t bytes = 0;

    for (uint32_t at = 0; (at = next_key(call, at)) != 0; dumps++)
        if (!copy_in(w, call->args[at], *dumps, &bytes, out)) return w;
    workbench_run(w, call->command, call->args, call->n_args, out);
    return w;
}

/* ---- read-only commands ---- */

void compute_plan_read(struct plan *p, const struct plan_call *call, struct reply *told)
{
    (void)told;
    for (uint32_t at = 0; (at = next_key(call, at)) != 0;)
        plan_put(p, DUMP_ARGS(call->args[at]));
}

void compute_reply(const struct plan *p, const struct plan_call *call,
                   const struct bytes *dumps, struct reply *out)
{
    workbench_free(run_on_copies(p, call, dumps, out));
}

/* ---- commands that store their result ---- */

static void copy_out(struct plan *p, struct workbench *w, struct bytes key,
                     struct bytes until)
{
    struct buf dump = buf_new(p->server->mem);
    struct bytes value;

    workbench_run(w, command_row(COMMAND_DUMP), PLAN_ARGS(BYTES_OF("DUMP"), key),
                  &(struct reply){&dump, 2});
    struct cursor in = cursor_of(buf_bytes(&dump));
    if (dump.at[0] == '-')
        p->failure = ERROR_FULL_MEMORY;
    else if (reply_read_bulk(&in, &value))
        move_put(p, key, value, until);
    else
        plan_put(p, PLAN_ARGS(BYTES_OF("DEL"), key));
    buf_free(&dump);
}

void compute_plan_store(struct plan *p, const struct plan_call *call, struct reply *told)
{
    const uint32_t to = destination_of(call);
    struct bytes *dumps = mem_zero(p->server->mem, call->n_args * sizeof *dumps);
    struct bytes until = BYTES_OF(":-1\r\n");

    for (uint32_t at = 0, i = 0; (at = next_key(call, at)) != 0; i++)
        dumps[i] = at == to && !merges(call->command)
                       ? BYTES_OF("")
                       : plan_ask(p, "", DUMP_ARGS(call->args[at]));
    if (merges(call->command))
        until = plan_ask(p, "", PLAN_ARGS(BYTES_OF("PEXPIRETIME"), call->args[to]));
    if (!p->unknown) {
        struct workbench *w = run_on_copies(p, call, dumps, told);
        if (told->out->at[0] != '-') copy_out(p, w, call->args[to], until);
        /* The values are too large to combine across shards. Fail the whole transaction,
         * not just this command: Redis would have stored the result, and later commands
         * of the EXEC may rely on that. */
        if (error_is_reply(ERROR_TXN_LARGE, buf_bytes(told->out)))
            p->failure = ERROR_TXN_LARGE;
        workbench_free(w);
    }
    mem_free(p->server->mem, dumps, call->n_args * sizeof *dumps);
}
