/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the blocking commands, checks whether they can be served, evaluates the blocking
 * pops, and undoes a pop. */
#include "data/collection/blocking.h"

#include "data/collection/commands/list.h"
#include "data/collection/commands/zset.h"
#include "data/number.h"
#include "data/stream/stream.h"

/* ---- Arguments ---- */

/* The arguments of LMPOP and ZMPOP. */
struct mpop_args {
    uint32_t n_keys;
    bool from_low_end; /* True for LEFT or MIN, false for RIGHT or MAX. */
    uint64_t count;
};

static enum error_code parse_mpop_args(const struct bytes *args, uint32_t n_args,
                                       enum item_type type, struct mpop_args *out)
{
    int64_t keys, count = 1;

    if (!parse_i64(args[1], &keys) || keys < 1) return ERROR_NUMKEYS_ZERO;
    if (keys >= (int64_t)n_args - 2) return ERROR_SYNTAX;
    uint32_t at = 2 + (uint32_t)keys;
    const bool from_low_end = bytes_equal_nocase(args[at], type == ITEM_LIST ? "left" : "min");
    if (!from_low_end && !bytes_equal_nocase(args[at], type == ITEM_LIST ? "right" : "max"))
        return ERROR_SYNTAX;
    if (at + 2 < n_args && bytes_equal_nocase(args[at + 1], "count")) {
        at += 2;
        if (!parse_i64(args[at], &count) || count < 1) return ERROR_COUNT_ZERO;
    }
    *out = (struct mpop_args){(uint32_t)keys, from_low_end, (uint64_t)count};
    return at + 1 == n_args ? ERROR_NONE : ERROR_SYNTAX;
}

static bool is_multi_pop(const struct command *c)
{
    return c->id == COMMAND_BLMPOP || c->id == COMMAND_BZMPOP;
}

/* Parses a timeout in seconds. Rounds up to whole ms, because a very short timeout must
 * not become 0, which means no timeout. */
static enum error_code parse_timeout_seconds(struct bytes text, struct wall_time now, uint64_t *out)
{
    long double seconds;

    if (!number_parse_long_double(text, &seconds)) return ERROR_SECONDS;
    const long double ms = seconds * 1000;
    if (ms <= -1) return ERROR_TIMEOUT_BELOW;
    if (ms > (long double)INT64_MAX - (long double)now.ms) return ERROR_TIMEOUT_RANGE;
    *out = ms > 0 ? (uint64_t)ms : 0;
    *out += (long double)*out < ms;
    return ERROR_NONE;
}

/* Parses the arguments of a blocking command on lists or sorted sets into `b`. */
static enum error_code parse_blocking_pop(struct blocking_call *b, struct wall_time now)
{
    const enum command_id id = b->command->id;
    const bool sorted = id == COMMAND_BZPOPMIN || id == COMMAND_BZPOPMAX || id == COMMAND_BZMPOP;
    bool left;

    b->type = sorted ? ITEM_ZSET : ITEM_LIST;
    b->is_pop = id != COMMAND_BLMOVE && id != COMMAND_BRPOPLPUSH;
    if (is_multi_pop(b->command)) {
        struct mpop_args m;
        const enum error_code error = parse_mpop_args(b->args + 1, b->n_args - 1, b->type, &m);
        if (error != ERROR_NONE) return error;
        b->first_key = 3;
        b->n_keys = m.n_keys;
        b->is_low_end = m.from_low_end;
        return parse_timeout_seconds(b->args[1], now, &b->timeout_ms);
    }
    if (id == COMMAND_BLMOVE &&
        (!list_parse_side(b->args[3], &left) || !list_parse_side(b->args[4], &left)))
        return ERROR_SYNTAX;
    b->first_key = 1;
    b->n_keys = b->is_pop ? b->n_args - 2 : 1;
    b->is_low_end = id == COMMAND_BLPOP || id == COMMAND_BZPOPMIN;
    return parse_timeout_seconds(b->args[b->n_args - 1], now, &b->timeout_ms);
}

bool blocking_parse(struct blocking_call *b, struct wall_time now, struct mem *mem)
{
    if (!(b->command->flags & CF_BLOCKING)) return false;
    if (b->command->eval != eval_xread) return parse_blocking_pop(b, now) == ERROR_NONE;

    struct buf error = buf_new(mem);
    const struct command_call call = {.command = b->command,
                                      .args = b->args,
                                      .n_args = b->n_args,
                                      .now = now,
                                      .reply = &(struct reply){&error, 2}};
    const bool blocks = stream_parse_blocking(&call, b);
    buf_free(&error);
    return blocks;
}

uint32_t blocking_single_key_args(const struct blocking_call *b, uint32_t nth_key,
                                  struct bytes out[BLOCKING_SINGLE_KEY_ARGS_MAX])
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < b->first_key; i++)
        out[n++] = b->args[i];
    if (is_multi_pop(b->command)) out[2] = BYTES_OF("1");
    out[n++] = b->args[b->first_key + nth_key];
    for (uint32_t i = b->first_key + b->n_keys; i < b->n_args; i++)
        out[n++] = b->args[i];
    return n;
}

/* ---- Checking whether a waiting call can be served ---- */

struct wait_condition blocking_wait_condition(const struct blocking_call *b, uint32_t nth_key)
{
    const bool consumes = (b->command->flags & CF_WRITE) != 0;
    const struct bytes *key = &b->args[b->first_key + nth_key];

    return (struct wait_condition){b->type, consumes, *key, consumes ? b->group : key[b->n_keys]};
}

/* Returns a dummy read-only call, because opening a key requires a struct
 * command_call. */
static struct command_call dummy_read_call(const struct blocking_context *context,
                                           struct reply *reply)
{
    return (struct command_call){.command = command_by_id(COMMAND_EXISTS),
                                 .now = context->now,
                                 .view = context->view,
                                 .reply = reply};
}

struct servable_count_args {
    const struct command_call *call;
    const struct wait_condition *condition;
    bool has_waited;
    uint64_t *n;
};

static void count_stream_servable(const void *arg)
{
    const struct servable_count_args *c = arg;

    *c->n = stream_count_servable(c->call, c->condition, c->has_waited);
}

uint64_t blocking_count_servable(const struct blocking_context *context,
                                 const struct wait_condition *d)
{
    struct buf error = buf_new(context->mem);
    const struct command_call call = dummy_read_call(context, &(struct reply){&error, 2});
    uint64_t n = context->has_waited ? 0 : BLOCKING_SERVE_ALL;
    struct elements e;

    if (d->type == ITEM_STREAM) {
        /* If a page is corrupt, the command runs and reports the error. */
        n = BLOCKING_SERVE_ALL;
        (void)view_run_guarded(context->view, count_stream_servable,
                               &(struct servable_count_args){&call, d, context->has_waited, &n});
    } else if (elements_open(&e, &call, d->key, d->type)) {
        n = elements_count(&e);
        elements_close(&e);
    }
    buf_free(&error);
    return n;
}

void blocking_resolve_last_ids(const struct blocking_context *context,
                               const struct blocking_call *b, struct bytes *args, struct buf *ids)
{
    const struct command_call call = dummy_read_call(context, &(struct reply){ids, 2});
    struct bytes *seen = args + b->first_key + b->n_keys, id;

    for (uint32_t i = 0; i < b->n_keys; i++) {
        struct stream s;
        if (!stream_open(&s, &call, args[b->first_key + i])) return;
        stream_reply_id(call.reply, s.head.last_id);
        stream_close(&s);
    }
    for (struct cursor in = cursor_of(buf_bytes(ids)); reply_read_bulk(&in, &id); seen++)
        if (bytes_equal(*seen, BYTES_OF("$"))) *seen = id;
}

/* ---- Evaluation ---- */

/* Evaluates the non-blocking command `id` with `n_args` of this call's arguments,
 * starting at index `from`. */
static void eval_as_nonblocking(const struct command_call *call, enum command_id id, uint32_t from,
                                uint32_t n_args)
{
    struct command_call plain = *call;

    plain.command = command_by_id(id);
    plain.args += from;
    plain.n_args = n_args;
    plain.command->eval(&plain);
}

static void pop_zset_member(struct elements *e, bool low)
{
    const uint64_t rank = low ? 0 : elements_count(e) - 1;
    struct tree_iter w;
    const struct tree_element element = elements_at_rank(e, rank, &w);

    zset_reply_member_and_score(e, e->call->reply, &element);
    tree_iter_close(&w);
    elements_remove_range(e, rank, rank + 1);
}

/* Opens the first non-empty collection among the `n` keys from argument `first` on. Returns false
 * after replying with null or an error. */
static bool open_first_nonempty(struct elements *e, const struct command_call *call,
                                enum item_type type, uint32_t first, uint32_t n)
{
    for (uint32_t i = first; i < first + n; i++) {
        if (!elements_open(e, call, call->args[i], type)) return false;
        if (elements_count(e) > 0) return true;
        elements_close(e);
    }
    reply_null_array(call->reply);
    return false;
}

/* Implements BLPOP, BRPOP, BZPOPMIN and BZPOPMAX. */
static void pop_first_nonempty(const struct command_call *call, const struct blocking_call *b)
{
    struct elements e;

    if (!open_first_nonempty(&e, call, b->type, b->first_key, b->n_keys)) return;
    reply_array(call->reply, b->type == ITEM_ZSET ? 3 : 2);
    reply_bulk(call->reply, e.key);
    if (b->type == ITEM_ZSET)
        pop_zset_member(&e, b->is_low_end);
    else
        list_pop_one(&e, b->is_low_end, NULL);
    elements_close(&e);
}

/* Implements LMPOP and ZMPOP. */
void eval_mpop(const struct command_call *call)
{
    const enum item_type type = call->command->id == COMMAND_LMPOP ? ITEM_LIST : ITEM_ZSET;
    struct buf *out = call->reply->out;
    const size_t start = out->len;
    struct mpop_args m = {0};
    struct elements e;

    if (!eval_require_ok(call, parse_mpop_args(call->args, call->n_args, type, &m))) return;
    if (!open_first_nonempty(&e, call, type, 2, m.n_keys)) return;
    reply_array(call->reply, 2);
    reply_bulk(call->reply, e.key);
    const size_t at = out->len;

    /* An error must be the whole reply, so it replaces the array header and the key. */
    if (type == ITEM_LIST ? !list_pop_and_reply(&e, m.from_low_end, m.count)
                          : !zset_pop_and_reply(&e, !m.from_low_end, m.count, true)) {
        memmove(out->at + start, out->at + at, out->len - at);
        out->len -= at - start;
    }
    elements_close(&e);
}

void eval_blocking(const struct command_call *call)
{
    struct blocking_call b = {.command = call->command, .args = call->args, .n_args = call->n_args};

    if (!eval_require_ok(call, parse_blocking_pop(&b, call->now))) return;
    switch ((int)call->command->id) {
    case COMMAND_BLMOVE: eval_as_nonblocking(call, COMMAND_LMOVE, 0, call->n_args - 1); return;
    case COMMAND_BRPOPLPUSH:
        eval_as_nonblocking(call, COMMAND_RPOPLPUSH, 0, call->n_args - 1);
        return;
    case COMMAND_BLMPOP: eval_as_nonblocking(call, COMMAND_LMPOP, 1, call->n_args - 1); return;
    case COMMAND_BZMPOP: eval_as_nonblocking(call, COMMAND_ZMPOP, 1, call->n_args - 1); return;
    }
    pop_first_nonempty(call, &b);
}

/* ---- Undoing a pop ---- */

/* Reads the next bulk string or score of a reply, skipping any array headers. */
static bool next_reply_value(struct cursor *in, struct bytes *word)
{
    int64_t n;

    while (reply_read_header(in, '*', &n))
        ;
    if (cursor_remaining(in) == 0 || in->at[0] != ',') return reply_read_bulk(in, word);
    if (!reply_read_any(in, word) || word->len < 3) return false;
    *word = (struct bytes){word->at + 1, word->len - 3};
    return true;
}

/* Puts popped elements back by passing the values of the pop's reply to LPUSH, RPUSH or
 * ZADD in reverse order. The element that was popped last is then put back first, and
 * each score precedes its member, as ZADD requires. ZADD gets NX, so that a member that
 * was added again in the meantime keeps its newer score. */
void blocking_undo_pop(struct pop_source from, struct bytes reply, struct mem *mem,
                       blocking_undo_fn *emit, void *ctx)
{
    /* Maximum number of values in one generated LPUSH, RPUSH or ZADD. Must be even, so
     * that a score stays with its member. */
    enum { VALUES_MAX = 1024 };
    struct bytes args[3 + VALUES_MAX], word;
    struct cursor in = cursor_of(reply);
    struct buf words = buf_new(mem);
    const uint32_t head = from.type == ITEM_ZSET ? 3 : 2;

    if (!next_reply_value(&in, &args[1])) return;
    args[0] = bytes_of_str(from.type == ITEM_ZSET ? "ZADD" : from.is_low_end ? "LPUSH" : "RPUSH");
    args[2] = BYTES_OF("NX");
    while (next_reply_value(&in, &word))
        buf_put(&words, &word, sizeof word);
    while (words.len > 0) {
        uint32_t n = head;
        for (; n < head + VALUES_MAX && words.len > 0; n++) {
            words.len -= sizeof word;
            memcpy(&args[n], words.at + words.len, sizeof word);
        }
        emit(ctx, args, n);
    }
    buf_free(&words);
}
