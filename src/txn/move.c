/* SPDX-License-Identifier: Apache-2.0 */
/* Translates cross-shard RENAME, RENAMENX, COPY, MOVE, MSETNX and MSETEX into single-shard
 * commands. */
#include "txn/move.h"

#include "base/mutation.h"
#include "base/text.h"
#include "data/keys/database.h"
#include "data/rdb/decoder.h"
#include "data/string/msetex.h"

bool move_handles_command(const struct command *c)
{
    return (c->flags & CF_TXN_MOVE) != 0;
}

/* Adds an EXISTS of `key` to the plan, and returns whether the plan expects the key to
 * exist. The first attempt guesses that the key is absent, which is usually right and
 * saves a round trip. */
static bool plan_exists_check(struct txn_plan *p, struct bytes key)
{
    const struct bytes reply = txn_plan_add_read(p, ":0\r\n", PLAN_ARGS(BYTES_OF("EXISTS"), key));

    return !bytes_equal(reply, BYTES_OF(":0\r\n"));
}

static void plan_msetnx(struct txn_plan *p, const struct bytes *args, uint32_t n_args,
                        struct reply *client_reply)
{
    bool any_exists = false;

    for (uint32_t i = 1; i < n_args; i += 2)
        any_exists |= plan_exists_check(p, args[i]);
    for (uint32_t i = 1; !any_exists && i < n_args; i += 2)
        txn_plan_add_command(p, PLAN_ARGS(BYTES_OF("MSET"), args[i], args[i + 1]));
    reply_int(client_reply, !any_exists);
}

/* Returns whether the plan expects every key of MSETEX to exist, or every key to be absent. The
 * first attempt guesses that the condition holds. */
static bool plan_msetex_condition(struct txn_plan *p, const struct bytes *args,
                                  const struct msetex_args *a)
{
    const char *wanted = a->if_present ? ":1\r\n" : ":0\r\n";
    bool holds = true;

    for (uint32_t i = MSETEX_FIRST_KEY; i < a->pairs_end; i += 2)
        holds &= bytes_equal(txn_plan_add_read(p, wanted, PLAN_ARGS(BYTES_OF("EXISTS"), args[i])),
                             bytes_of_str(wanted));
    return holds;
}

/* Splits MSETEX into one MSETEX for each key. The TTL option is passed on unchanged, so that every
 * attempt of the transaction sends the same commands. */
static void plan_msetex(struct txn_plan *p, const struct parsed_command *call,
                        struct reply *client_reply)
{
    enum { VALUE_AT = MSETEX_FIRST_KEY + 1 };
    const struct bytes *args = call->args;
    struct bytes one[VALUE_AT + 3] = {args[0], BYTES_OF("1")};
    struct msetex_args a;
    uint32_t n = VALUE_AT + 1;
    const enum error_code error = msetex_parse(args, call->n_args, p->server->wall, &a);

    if (error != ERROR_NONE) {
        reply_errorf(client_reply, error_by_code(error)->text, call->command->name);
        return;
    }
    txn_plan_claim_all_keys(p, call);
    if (a.keeps_ttl) one[n++] = BYTES_OF("KEEPTTL");
    if (a.expires_at_ms != 0) {
        one[n++] = a.ttl_option;
        one[n++] = a.ttl_value;
    }
    const bool holds = (!a.if_absent && !a.if_present) || plan_msetex_condition(p, args, &a);
    for (uint32_t i = MSETEX_FIRST_KEY; holds && i < a.pairs_end; i += 2) {
        one[MSETEX_FIRST_KEY] = args[i];
        one[VALUE_AT] = args[i + 1];
        txn_plan_add_command(p, one, n);
    }
    reply_int(client_reply, holds);
}

static void update_first_expiry(struct txn_plan *p, int64_t ms)
{
    if (ms > 0 && (p->first_expiry.ms == 0 || ms < p->first_expiry.ms)) p->first_expiry.ms = ms;
}

/* Updates p->first_expiry with the expiry time of each field of a dumped hash. The
 * minimum time in the dump's header is not used, because it may belong to an expired
 * field that the dump omits. */
static void scan_field_expiries(struct txn_plan *p, struct bytes dump)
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
        if (offset > 0) update_first_expiry(p, (int64_t)(base_ms + offset - 1));
    buf_free(&unpacked);
}

struct wall_time move_latest_eval_time(const struct txn_plan *p, struct wall_time start_time)
{
    const bool ignored = IS_MUTANT(p->server->config.mutant, txn_move_expires);

    if (p->first_expiry.ms == 0 || ignored) return start_time;
    return p->first_expiry.ms < start_time.ms ? p->first_expiry : start_time;
}

void move_plan_restore(struct txn_plan *p, struct bytes key, struct bytes value,
                       struct bytes expiry_reply)
{
    char text[I64_TEXT_MAX];
    int64_t ms;

    if (!reply_read_int(expiry_reply, &ms) || ms < 0) ms = 0;
    update_first_expiry(p, ms);
    scan_field_expiries(p, value);
    const struct bytes expiry_text = format_i64_as_bytes(text, ms);
    txn_plan_add_required(p, PLAN_ARGS(BYTES_OF("RESTORE"), key, expiry_text, value,
                                       BYTES_OF("REPLACE"), BYTES_OF("ABSTTL")));
}

/* Handles a value that is too large to move between shards. Fails the whole transaction, not just
 * this command: Redis would have moved the value, and later commands of the EXEC may rely on that.
 * The exception is a destination that exists and may not be replaced, because then nothing moves.
 * That existence is read from the shard, not guessed. */
static void refuse_large_value(struct txn_plan *p, const struct copy_target *to,
                               struct reply *client_reply)
{
    const struct bytes absent = BYTES_OF("+none\r\n");

    if (to->replace ||
        bytes_equal(txn_plan_add_read(p, "", PLAN_ARGS(BYTES_OF("TYPE"), to->key)), absent))
        p->failure = p->limits->move_size_error;
    reply_int(client_reply, 0);
}

static void plan_key_move(struct txn_plan *p, enum command_id id, struct bytes key,
                          const struct copy_target *to, struct reply *client_reply)
{
    const struct bytes dump = txn_plan_add_dump(p, key, p->limits->moved_elements_max, true);
    const struct bytes expiry_reply = txn_plan_add_read(p, "",
                                                        PLAN_ARGS(BYTES_OF("PEXPIRETIME"), key));
    const uint8_t from = p->database;
    struct cursor in = cursor_of(dump);
    struct bytes value;
    const bool found = reply_read_bulk(&in, &value);
    const bool large = error_matches_reply(p->limits->move_size_error, dump);

    txn_plan_claim_key(p, key, id != COMMAND_COPY);
    p->database = to->database;
    txn_plan_claim_key(p, to->key, true);
    const bool moves = (to->replace || !plan_exists_check(p, to->key)) && found;
    if (moves) move_plan_restore(p, to->key, value, expiry_reply);
    if (large) refuse_large_value(p, to, client_reply);
    p->database = from;
    if (moves && id != COMMAND_COPY) txn_plan_add_command(p, PLAN_ARGS(BYTES_OF("DEL"), key));

    if (large || txn_plan_forward_error(client_reply, dump)) return;
    if (!found && (id == COMMAND_RENAME || id == COMMAND_RENAMENX))
        reply_error(client_reply, error_by_code(ERROR_NO_SUCH_KEY)->text);
    else if (id == COMMAND_RENAME)
        reply_ok(client_reply);
    else
        reply_int(client_reply, moves);
}

void move_plan(struct txn_plan *p, const struct parsed_command *call, struct reply *client_reply)
{
    const enum command_id id = call->command->id;
    struct copy_target to = {p->database, call->args[2], id == COMMAND_RENAME};
    enum error_code error = ERROR_NONE;

    if (id == COMMAND_MSETNX) txn_plan_claim_all_keys(p, call);
    if (id == COMMAND_COPY || id == COMMAND_MOVE)
        error = copy_target_parse(call->command, call->args, call->n_args, p->database, &to);
    if (error != ERROR_NONE)
        reply_error(client_reply, error_by_code(error)->text);
    else if (id == COMMAND_MSETEX)
        plan_msetex(p, call, client_reply);
    else if (id == COMMAND_MSETNX)
        plan_msetnx(p, call->args, call->n_args, client_reply);
    else
        plan_key_move(p, id, call->args[1], &to, client_reply);
}
