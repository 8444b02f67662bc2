/* SPDX-License-Identifier: Apache-2.0 */
/* Translates cross-shard SMOVE, LMOVE and multi-key pops into single-shard commands. */
#include "txn/pop.h"

#include "store/scratch_store.h"

/* pop_plan() first runs the command on an empty store, and then calls one of the
 * functions below. So `client_reply`, the reply for the client, initially holds the command's
 * reply for absent keys. The function replaces that reply if the source key exists. */

static void plan_smove(struct txn_plan *p, const struct parsed_command *call,
                       struct reply *client_reply)
{
    const struct bytes source = call->args[1], target = call->args[2], member = call->args[3];
    const struct bytes is_member = BYTES_OF("SISMEMBER"), yes = BYTES_OF(":1\r\n");
    const struct bytes exists = txn_plan_add_read(p, ":1\r\n",
                                                  PLAN_ARGS(BYTES_OF("EXISTS"), source));
    const struct bytes has = txn_plan_add_read(p, ":1\r\n", PLAN_ARGS(is_member, source, member));
    const struct bytes target_check = txn_plan_add_read(p, ":0\r\n",
                                                        PLAN_ARGS(is_member, target, member));

    if (!bytes_equal(exists, yes)) return;
    client_reply->out->len = 0;
    if (txn_plan_forward_error(client_reply, has) ||
        txn_plan_forward_error(client_reply, target_check))
        return;
    reply_int(client_reply, bytes_equal(has, yes));
    if (!bytes_equal(has, yes)) return;
    txn_plan_add_command(p, PLAN_ARGS(BYTES_OF("SREM"), source, member));
    txn_plan_add_command(p, PLAN_ARGS(BYTES_OF("SADD"), target, member));
}

static void plan_list_move(struct txn_plan *p, const struct parsed_command *call,
                           struct reply *client_reply)
{
    const struct bytes source = call->args[1], target = call->args[2];
    const bool has_sides = call->n_args >= 5;
    const bool from_left = has_sides && bytes_equal_nocase(call->args[3], "left");
    const bool to_left = !has_sides || bytes_equal_nocase(call->args[4], "left");
    const struct bytes end = bytes_of_str(from_left ? "0" : "-1");
    const struct bytes found = txn_plan_add_read(p, "", PLAN_ARGS(BYTES_OF("LINDEX"), source, end));
    /* Check only that the target is a list or absent. LRANGE with an empty range gives
     * the same reply for every list and for an absent key, so concurrent changes to the
     * list do not invalidate the plan. */
    const struct bytes target_check = txn_plan_add_read(
        p, "*0\r\n", PLAN_ARGS(BYTES_OF("LRANGE"), target, BYTES_OF("1"), BYTES_OF("0")));
    struct cursor in = cursor_of(found);
    struct bytes element = {NULL, 0};

    if (found.len == 0 || (found.at[0] != '-' && !reply_read_bulk(&in, &element))) return;
    client_reply->out->len = 0;
    if (txn_plan_forward_error(client_reply, found) ||
        txn_plan_forward_error(client_reply, target_check))
        return;
    txn_plan_add_command(p, PLAN_ARGS(bytes_of_str(to_left ? "LPUSH" : "RPUSH"), target, element));
    txn_plan_add_command(p, PLAN_ARGS(bytes_of_str(from_left ? "LPOP" : "RPOP"), source));
}

/* Adds a multi-key pop such as LMPOP to the plan, restricted to the first of its keys
 * that exists. */
static void plan_multi_key_pop(struct txn_plan *p, const struct parsed_command *call,
                               struct reply *client_reply)
{
    /* The longest command has 7 arguments: BLMPOP timeout numkeys key side COUNT
     * count. */
    enum { ARGS_MAX = 7 };
    const struct command *c = call->command;
    const uint32_t first = command_next_key(c, 0, call->args, call->n_args);
    uint32_t chosen = 0, last = 0, n = 0;
    struct bytes one[ARGS_MAX];

    for (uint32_t at = first; at != 0; at = command_next_key(c, at, call->args, call->n_args)) {
        const struct bytes exists = txn_plan_add_read(
            p, "", PLAN_ARGS(BYTES_OF("EXISTS"), call->args[at]));
        if (chosen == 0 && bytes_equal(exists, BYTES_OF(":1\r\n"))) chosen = at;
        last = at;
    }
    if (chosen == 0) return;
    for (uint32_t at = 0; at < call->n_args && n < ARGS_MAX; at++)
        if (at < first || at == chosen || at > last) one[n++] = call->args[at];
    if (first > 1) one[first - 1] = BYTES_OF("1");
    client_reply->out->len = 0;
    txn_plan_add_command(p, one, n);
}

static txn_planner_fn *planner_for_command(const struct command *c)
{
    switch ((int)c->id) {
    case COMMAND_SMOVE: return plan_smove;
    case COMMAND_BLMOVE:
    case COMMAND_BRPOPLPUSH:
    case COMMAND_LMOVE:
    case COMMAND_RPOPLPUSH: return plan_list_move;
    case COMMAND_BLPOP:
    case COMMAND_BRPOP:
    case COMMAND_BLMPOP:
    case COMMAND_BZPOPMIN:
    case COMMAND_BZPOPMAX:
    case COMMAND_BZMPOP:
    case COMMAND_LMPOP:
    case COMMAND_ZMPOP: return plan_multi_key_pop;
    }
    return NULL;
}

bool pop_handles_command(const struct command *c)
{
    return planner_for_command(c) != NULL;
}

/* The command first runs on an empty scratch store. That run validates the arguments, so that an
 * invalid argument gets the command's own error text. */
void pop_plan(struct txn_plan *p, const struct parsed_command *call, struct reply *client_reply)
{
    struct scratch_store *w = scratch_store_new(p->server->mem, p->server->wall);

    scratch_store_run_command(w, call->command, call->args, call->n_args, client_reply);
    scratch_store_free(w);
    if (client_reply->out->at[0] == '-') return;
    txn_plan_claim_all_keys(p, call);
    if ((call->command->flags & CF_BLOCKING) && !p->is_exec)
        p->failure = ERROR_CROSSSLOT; /* A cross-shard transaction cannot block. */
    else
        planner_for_command(call->command)(p, call, client_reply);
}
