/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the blocking commands, checks whether they can be served, evaluates the blocking
 * pops, and undoes a pop. */
#include "data/collection/blocking.h"

#include "data/collection/list.h"
#include "data/collection/zset.h"
#include "data/number.h"
#include "data/stream/stream.h"

/* ---- Arguments ---- */

static bool is_counted(const struct command *c)
{
    return c->id == COMMAND_BLMPOP || c->id == COMMAND_BZMPOP;
}

/* Parses a timeout in seconds. Rounds up to whole ms, because a very short timeout must
 * not become 0, which means no timeout. */
static enum error_code timeout_read(struct bytes text, struct wall now, uint64_t *out)
{
    long double seconds;

    if (!number_parse(text, &seconds)) return ERROR_SECONDS;
    const long double ms = seconds * 1000;
    if (ms <= -1) return ERROR_TIMEOUT_BELOW;
    if (ms > (long double)INT64_MAX - (long double)now.ms) return ERROR_TIMEOUT_RANGE;
    *out = ms > 0 ? (uint64_t)ms : 0;
    *out += (long double)*out < ms;
    return ERROR_NONE;
}

/* Parses the arguments of a blocking command on lists or sorted sets into `b`. */
static enum error_code pop_read(struct blocking *b, struct wall now)
{
    const enum command_id id = b->command->id;
    const bool sorted = id == COMMAND_BZPOPMIN || id == COMMAND_BZPOPMAX || id == COMMAND_BZMPOP;
    bool left;

    b->type = sorted ? ITEM_ZSET : ITEM_LIST;
    b->pops = id != COMMAND_BLMOVE && id != COMMAND_BRPOPLPUSH;
    if (is_counted(b->command)) {
        struct mpop m;
        const enum error_code o = eval_mpop_read(b->args + 1, b->n_args - 1, b->type, &m);
        if (o != ERROR_NONE) return o;
        b->first = 3;
        b->n_keys = m.n_keys;
        b->low = m.low;
        return timeout_read(b->args[1], now, &b->ms);
    }
    if (id == COMMAND_BLMOVE && (!list_side(b->args[3], &left) || !list_side(b->args[4], &left)))
        return ERROR_SYNTAX;
    b->first = 1;
    b->n_keys = b->pops ? b->n_args - 2 : 1;
    b->low = id == COMMAND_BLPOP || id == COMMAND_BZPOPMIN;
    return timeout_read(b->args[b->n_args - 1], now, &b->ms);
}

bool blocking_read(struct blocking *b, struct wall now, struct mem *mem)
{
    if (!(b->command->flags & CF_BLOCKING)) return false;
    if (b->command->eval != eval_xread) return pop_read(b, now) == ERROR_NONE;

    struct buf error = buf_new(mem);
    const struct command_call call = {.command = b->command,
                                      .args = b->args,
                                      .n_args = b->n_args,
                                      .now = now,
                                      .reply = &(struct reply){&error, 2}};
    const bool blocks = stream_blocks(&call, b);
    buf_free(&error);
    return blocks;
}

uint32_t blocking_narrow(const struct blocking *b, uint32_t nth_key,
                         struct bytes out[BLOCKING_NARROW_ARGS])
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < b->first; i++)
        out[n++] = b->args[i];
    if (is_counted(b->command)) out[2] = BYTES_OF("1");
    out[n++] = b->args[b->first + nth_key];
    for (uint32_t i = b->first + b->n_keys; i < b->n_args; i++)
        out[n++] = b->args[i];
    return n;
}

/* ---- Checking whether a waiting call can be served ---- */

struct demand blocking_demand(const struct blocking *b, uint32_t nth_key)
{
    const bool takes = (b->command->flags & CF_WRITE) != 0;
    const struct bytes *key = &b->args[b->first + nth_key];

    return (struct demand){b->type, takes, *key, takes ? b->group : key[b->n_keys]};
}

/* Returns a dummy read-only call, because opening a key requires a struct
 * command_call. */
static struct command_call call_of(const struct blocking_look *look, struct reply *reply)
{
    return (struct command_call){.command = command_row(COMMAND_EXISTS),
                                 .now = look->now,
                                 .view = look->view,
                                 .reply = reply};
}

struct stream_count {
    const struct command_call *call;
    const struct demand *demand;
    bool waited;
    uint64_t *n;
};

static void count_stream(const void *arg)
{
    const struct stream_count *c = arg;

    *c->n = stream_supply(c->call, c->demand, c->waited);
}

uint64_t blocking_supply(const struct blocking_look *look, const struct demand *d)
{
    struct buf error = buf_new(look->mem);
    const struct command_call call = call_of(look, &(struct reply){&error, 2});
    uint64_t n = look->waited ? 0 : SUPPLY_ALL;
    struct elements e;

    if (d->type == ITEM_STREAM) {
        /* If a page is corrupt, the command runs and reports the error. */
        n = SUPPLY_ALL;
        (void)view_run(look->view, count_stream,
                       &(struct stream_count){&call, d, look->waited, &n});
    } else if (elements_open(&e, &call, d->key, d->type)) {
        n = elements_count(&e);
        elements_close(&e);
    }
    buf_free(&error);
    return n;
}

void blocking_pin(const struct blocking_look *look, const struct blocking *b, struct bytes *args,
                  struct buf *ids)
{
    const struct command_call call = call_of(look, &(struct reply){ids, 2});
    struct bytes *seen = args + b->first + b->n_keys, id;

    for (uint32_t i = 0; i < b->n_keys; i++) {
        struct stream s;
        if (!stream_open(&s, &call, args[b->first + i])) return;
        stream_reply_id(call.reply, s.head.last);
        stream_close(&s);
    }
    for (struct cursor in = cursor_of(buf_bytes(ids)); reply_read_bulk(&in, &id); seen++)
        if (bytes_equal(*seen, BYTES_OF("$"))) *seen = id;
}

/* ---- Evaluation ---- */

/* Evaluates the non-blocking command `id` with `n_args` of this call's arguments,
 * starting at index `from`. */
static void run_as(const struct command_call *call, enum command_id id, uint32_t from,
                   uint32_t n_args)
{
    struct command_call plain = *call;

    plain.command = command_row(id);
    plain.args += from;
    plain.n_args = n_args;
    plain.command->eval(&plain);
}

static void pop_member(struct elements *e, bool low)
{
    const uint64_t rank = low ? 0 : elements_count(e) - 1;
    struct tree_walk w;
    struct element element;

    tree_seek_rank(&w, &e->c.tree, rank);
    check(tree_next(&w, &element));
    zset_give(e, e->call->reply, &element);
    tree_walk_end(&w);
    elements_cut(e, rank, rank + 1);
}

static void pop_element(struct elements *e, bool left)
{
    struct buf value = scratch_new(e->call);

    list_take(e, left, &value);
    reply_bulk(e->call->reply, buf_bytes(&value));
    buf_free(&value);
}

/* Implements BLPOP, BRPOP, BZPOPMIN and BZPOPMAX: pops from the first non-empty key. */
static void pop_first(const struct command_call *call, const struct blocking *b)
{
    for (uint32_t i = b->first; i < b->first + b->n_keys; i++) {
        struct elements e;
        if (!elements_open(&e, call, call->args[i], b->type)) return;
        const bool any = elements_count(&e) > 0;
        if (any) {
            reply_array(call->reply, b->type == ITEM_ZSET ? 3 : 2);
            reply_bulk(call->reply, call->args[i]);
            (b->type == ITEM_ZSET ? pop_member : pop_element)(&e, b->low);
        }
        elements_close(&e);
        if (any) return;
    }
    reply_null_array(call->reply);
}

void eval_blocking(const struct command_call *call)
{
    struct blocking b = {.command = call->command, .args = call->args, .n_args = call->n_args};
    const enum error_code o = pop_read(&b, call->now);

    if (o != ERROR_NONE) {
        eval_refuse(call, o);
        return;
    }
    switch ((int)call->command->id) {
    case COMMAND_BLMOVE: run_as(call, COMMAND_LMOVE, 0, call->n_args - 1); return;
    case COMMAND_BRPOPLPUSH: run_as(call, COMMAND_RPOPLPUSH, 0, call->n_args - 1); return;
    case COMMAND_BLMPOP: run_as(call, COMMAND_LMPOP, 1, call->n_args - 1); return;
    case COMMAND_BZMPOP: run_as(call, COMMAND_ZMPOP, 1, call->n_args - 1); return;
    }
    pop_first(call, &b);
}

/* ---- Undoing a pop ---- */

/* Reads the next bulk string or score of a reply, skipping any array headers. */
static bool next_word(struct cursor *in, struct bytes *word)
{
    int64_t n;

    while (reply_read_head(in, '*', &n))
        ;
    if (cursor_left(in) == 0 || in->at[0] != ',') return reply_read_bulk(in, word);
    if (!reply_read_whole(in, word) || word->len < 3) return false;
    *word = (struct bytes){word->at + 1, word->len - 3};
    return true;
}

/* Puts popped elements back by passing the values of the pop's reply to LPUSH, RPUSH or
 * ZADD in reverse order. The element that was popped last is then put back first, and
 * each score precedes its member, as ZADD requires. ZADD gets NX, so that a member that
 * was added again in the meantime keeps its newer score. */
void blocking_undo(struct popped from, struct bytes reply, struct mem *mem, blocking_undo_fn *give,
                   void *ctx)
{
    /* Maximum number of values in one generated LPUSH, RPUSH or ZADD. Must be even, so
     * that a score stays with its member. */
    enum { WORDS_MAX = 1024 };
    struct bytes args[3 + WORDS_MAX], word;
    struct cursor in = cursor_of(reply);
    struct buf words = buf_new(mem);
    const uint32_t head = from.type == ITEM_ZSET ? 3 : 2;

    if (!next_word(&in, &args[1])) return;
    args[0] = bytes_of_str(from.type == ITEM_ZSET ? "ZADD" : from.low ? "LPUSH" : "RPUSH");
    args[2] = BYTES_OF("NX");
    while (next_word(&in, &word))
        buf_put(&words, &word, sizeof word);
    while (words.len > 0) {
        uint32_t n = head;
        for (; n < head + WORDS_MAX && words.len > 0; n++) {
            words.len -= sizeof word;
            memcpy(&args[n], words.at + words.len, sizeof word);
        }
        give(ctx, args, n);
    }
    buf_free(&words);
}
