/* SPDX-License-Identifier: Apache-2.0 */
/* Translates cross-shard RENAME, RENAMENX, COPY, MOVE and MSETNX into single-shard
 * commands. */
#include "txn/move.h"

#include "base/text.h"
#include "data/keys/database.h"
#include "data/rdb/undump.h"

bool move_is(const struct command *c)
{
    return c->id == COMMAND_MSETNX || c->id == COMMAND_RENAME || c->id == COMMAND_RENAMENX ||
           c->id == COMMAND_COPY || c->id == COMMAND_MOVE;
}

/* Adds an EXISTS of `key` to the plan, and returns whether the plan expects the key to
 * exist. The first attempt guesses that the key is absent, which is usually right and
 * saves a round trip. */
static bool is_taken(struct plan *p, struct bytes key)
{
    const struct bytes reply = plan_ask(p, ":0\r\n", PLAN_ARGS(BYTES_OF("EXISTS"), key));

    return !bytes_equal(reply, BYTES_OF(":0\r\n"));
}

static void set_all_new(struct plan *p, const struct bytes *args, uint32_t n_args,
                        struct reply *told)
{
    bool taken = false;

    for (uint32_t i = 1; i < n_args; i += 2)
        taken |= is_taken(p, args[i]);
    for (uint32_t i = 1; !taken && i < n_args; i += 2)
        plan_put(p, PLAN_ARGS(BYTES_OF("MSET"), args[i], args[i + 1]));
    reply_int(told, !taken);
}

static void note_expiry(struct plan *p, int64_t ms)
{
    if (ms > 0 && (p->first_expiry.ms == 0 || ms < p->first_expiry.ms)) p->first_expiry.ms = ms;
}

/* Updates p->first_expiry with the expiry time of each field of a dumped hash. The
 * minimum time in the dump's header is not used, because it may belong to an expired
 * field that the dump omits. */
static void note_field_expiries(struct plan *p, struct bytes dump)
{
    struct cursor in = cursor_of(dump);
    struct buf unpacked = buf_new(p->server->mem);
    struct bytes name, value;
    uint64_t base_ms, n, offset;
    uint8_t kind;

    if (!get_u8(&in, &kind) || kind != KIND_HASH_TTL) return;
    if (!get_u64(&in, &base_ms) || !rdb_parse_length(&in, &n)) return;
    while (n-- > 0 && rdb_parse_length(&in, &offset) && dump_read_string(&in, &unpacked, &name) &&
           dump_read_string(&in, &unpacked, &value))
        if (offset > 0) note_expiry(p, (int64_t)(base_ms + offset - 1));
    buf_free(&unpacked);
}

struct wall_time move_latest_time(const struct plan *p, struct wall_time begun)
{
    const bool ignored = p->server->config.mutant == MUTANT_txn_move_expires;

    if (p->first_expiry.ms == 0 || ignored) return begun;
    return p->first_expiry.ms < begun.ms ? p->first_expiry : begun;
}

void move_put(struct plan *p, struct bytes key, struct bytes value, struct bytes until)
{
    char text[I64_TEXT_MAX];
    int64_t ms;

    if (!reply_read_int(until, &ms) || ms < 0) ms = 0;
    note_expiry(p, ms);
    note_field_expiries(p, value);
    const struct bytes deadline = {(const uint8_t *)text, format_i64(text, ms)};
    plan_require(p, PLAN_ARGS(BYTES_OF("RESTORE"), key, deadline, value, BYTES_OF("REPLACE"),
                              BYTES_OF("ABSTTL")));
}

/* Handles a value that is too large to move between shards. Fails the whole transaction,
 * not just this command: Redis would have moved the value, and later commands of the EXEC
 * may rely on that. But nothing has to move if the destination must be absent and exists.
 * A guess is not enough to decide that. */
static void refuse_large(struct plan *p, const struct copy_target *to, struct reply *told)
{
    const struct bytes absent = BYTES_OF("+none\r\n");

    if (to->replace || bytes_equal(plan_ask(p, "", PLAN_ARGS(BYTES_OF("TYPE"), to->key)), absent))
        p->failure = p->limits->moves_much;
    reply_int(told, 0);
}

static void move(struct plan *p, enum command_id id, struct bytes key, const struct copy_target *to,
                 struct reply *told)
{
    const struct bytes dump = plan_dump(p, key, p->limits->moved, true);
    const struct bytes until = plan_ask(p, "", PLAN_ARGS(BYTES_OF("PEXPIRETIME"), key));
    const uint8_t from = p->database;
    struct cursor in = cursor_of(dump);
    struct bytes value;
    const bool found = reply_read_bulk(&in, &value);
    const bool large = error_matches_reply(p->limits->moves_much, dump);

    plan_claim(p, key, id != COMMAND_COPY);
    p->database = to->database;
    plan_claim(p, to->key, true);
    const bool moves = (to->replace || !is_taken(p, to->key)) && found;
    if (moves) move_put(p, to->key, value, until);
    if (large) refuse_large(p, to, told);
    p->database = from;
    if (moves && id != COMMAND_COPY) plan_put(p, PLAN_ARGS(BYTES_OF("DEL"), key));

    if (large || plan_tells_error(told, dump)) return;
    if (!found && (id == COMMAND_RENAME || id == COMMAND_RENAMENX))
        reply_error(told, error_by_code(ERROR_NO_SUCH_KEY)->text);
    else if (id == COMMAND_RENAME)
        reply_ok(told);
    else
        reply_int(told, moves);
}

void move_plan(struct plan *p, const struct plan_call *call, struct reply *told)
{
    const enum command_id id = call->command->id;
    struct copy_target to = {p->database, call->args[2], id == COMMAND_RENAME};
    enum error_code wrong = ERROR_NONE;

    if (id == COMMAND_MSETNX) plan_claim_all(p, call);
    if (id == COMMAND_COPY || id == COMMAND_MOVE)
        wrong = copy_target_parse(call->command, call->args, call->n_args, p->database, &to);
    if (wrong != ERROR_NONE)
        reply_error(told, error_by_code(wrong)->text);
    else if (id == COMMAND_MSETNX)
        set_all_new(p, call->args, call->n_args, told);
    else
        move(p, id, call->args[1], &to, told);
}
