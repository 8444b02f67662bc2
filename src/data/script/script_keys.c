/* SPDX-License-Identifier: Apache-2.0 */
/* Implements KEYS, SCAN, DBSIZE and RANDOMKEY inside a script.
 *
 * For a client, src/route/fanout/fanout.c sends these commands to every shard and combines the
 * replies. A script has only its own shard. The view decides whether that shard is
 * sufficient, and this file turns the shard's partial replies into the replies of
 * Redis. */
#include "base/text.h"
#include "data/scan_options.h"
#include "data/script/script.h"

enum {
    /* Lua instructions charged to the script's limit for each key that KEYS or SCAN
     * examines. */
    STEPS_PER_KEY = 4,
};

/* Selects the bits of a SCAN cursor that give a position in the shard's iteration order
 * (the upper bits of struct key_position). A client's cursor also identifies the keyspace in
 * the bits above this mask. */
#define CURSOR_MASK ((UINT64_C(1) << (KEY_POSITION_BITS - SCAN_CURSOR_DROPPED_BITS)) - 1)

struct key_listing {
    struct bytes glob;
    const struct bytes *type; /* The TYPE filter, or NULL for any type. */
    uint64_t count;           /* Number of keys still to be examined. */
    uint64_t from; /* The position in the shard's iteration order at which to continue. */
    /* The position in the shard's iteration order at which the scan ends. No later key
     * can match the pattern. */
    struct key_position end;
    uint64_t n_found; /* Number of keys in script_run.matched_keys. */
};

/* Reads the arguments of SCAN. Returns the error if one is invalid. */
static enum error_code parse_scan_args(const struct command_call *call, struct key_listing *l)
{
    struct scan_options o;
    const enum error_code error = scan_options_parse(COMMAND_SCAN, call->args, call->n_args, &o);

    if (!parse_nonnegative_i64(call->args[1], &l->from)) return ERROR_CURSOR;
    l->from = (l->from & CURSOR_MASK) << SCAN_CURSOR_DROPPED_BITS;
    l->count = o.count;
    l->type = o.type;
    if (o.has_pattern) l->glob = o.pattern;
    return error;
}

/* Examines the next `count` keys of the shard, and appends the matches to r->matched_keys.
 * Returns false if r->last_reply holds an error instead. */
static bool scan_key_batch(struct script_run *r, const struct command_call *call,
                           struct key_listing *l, uint64_t count)
{
    char from_text[I64_TEXT_MAX], count_text[I64_TEXT_MAX];
    const struct bytes args[] = {
        BYTES_OF("SCAN"),  format_i64_as_bytes(from_text, (int64_t)l->from),
        BYTES_OF("COUNT"), format_i64_as_bytes(count_text, (int64_t)count),
        BYTES_OF("MATCH"), l->glob,
        BYTES_OF("TYPE"),  l->type != NULL ? *l->type : BYTES_OF(""),
    };
    struct command_call scan_call = *call;
    /* Copy the command's table entry, so that the scan keeps the id of the command that the script
     * called. The permissions for that command determine which keys are listed. */
    struct command as_scan = *call->command;
    struct bytes position;
    int64_t n, from;

    as_scan.eval = command_by_id(COMMAND_SCAN)->eval;
    scan_call.command = &as_scan;
    scan_call.args = args;
    scan_call.n_args = l->type != NULL ? 8 : 6;
    script_run_command(&scan_call);
    if (r->last_reply.at[0] == '-') return false;
    struct cursor in = cursor_of(buf_bytes(&r->last_reply));
    check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &position) &&
          reply_read_header(&in, '*', &n));
    /* The reply gives the position at which to continue, or the word "end" after the
     * shard's last key. */
    l->from = parse_i64(position, &from) ? (uint64_t)from : l->end.v;
    l->n_found += (uint64_t)n;
    buf_put(&r->matched_keys, in.at, cursor_remaining(&in));
    r->last_reply.len = 0;
    return true;
}

/* Replies to a script's KEYS or SCAN. The keys are examined in batches, and the script's
 * limits are checked after each batch. */
static void reply_matching_keys(lua_State *L, struct script_run *r, const struct command_call *call,
                                struct key_listing *l)
{
    r->matched_keys.len = 0;
    while (l->count > 0 && l->from < l->end.v) {
        const uint64_t count = l->count < call->scan_keys_max ? l->count : call->scan_keys_max;
        if (!scan_key_batch(r, call, l, count)) return;
        l->count -= count;
        sandbox_charge_steps(L, count * STEPS_PER_KEY);
        sandbox_enforce_time_limit(L);
        if (r->matched_keys.len > SCRIPT_BYTES_MAX)
            sandbox_abort_script(
                L, "a script may list at most 64 MB of keys; use SCAN with a smaller COUNT");
    }
    if (call->command->id == COMMAND_SCAN) {
        reply_array(call->reply, 2);
        reply_bulk_int(call->reply,
                       l->from < l->end.v ? (int64_t)(l->from >> SCAN_CURSOR_DROPPED_BITS) : 0);
    }
    reply_array(call->reply, l->n_found);
    buf_put(call->reply->out, r->matched_keys.at, r->matched_keys.len);
}

bool script_is_key_listing_command(const struct command *c)
{
    return c->id == COMMAND_KEYS || c->id == COMMAND_SCAN || c->id == COMMAND_DBSIZE ||
           c->id == COMMAND_RANDOMKEY;
}

void script_list_keys(lua_State *L, struct script_run *r, const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const struct view *view = call->view;
    struct key_listing l = {.glob = id == COMMAND_KEYS ? call->args[1] : BYTES_OF("*"),
                            .count = UINT64_MAX,
                            .end = {UINT64_C(1) << KEY_POSITION_BITS}};
    struct key_position begin = {0};
    enum error_code error = id == COMMAND_SCAN ? parse_scan_args(call, &l) : ERROR_NONE;

    if (error == ERROR_NONE && view->check_key_listing != NULL)
        error = view->check_key_listing(view->ctx, id == COMMAND_RANDOMKEY ? NULL : &l.glob, &begin,
                                        &l.end);
    if (error == ERROR_CLAIMED || error == ERROR_CLOSED || error == ERROR_LUA_KEY_TXN) {
        r->abort_error = error;
        sandbox_abort_script(L, call->command->name);
    }
    if (l.from < begin.v) l.from = begin.v;
    if (error != ERROR_NONE)
        eval_reply_error(call, error);
    else if (id == COMMAND_KEYS || id == COMMAND_SCAN)
        reply_matching_keys(L, r, call, &l);
    else
        script_run_command(call);
}
