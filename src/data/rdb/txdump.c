/* SPDX-License-Identifier: Apache-2.0 */
/* Implements TXDUMP, TXSIZE, TXFILTER and TXRESULT. See txdump.h. */
#include "data/rdb/txdump.h"

#include "data/collection/bulk.h"
#include "data/rdb/decoder.h"

/* ---- Payloads ---- */

static bool next_result_element(struct cursor *in, enum item_type type, struct bytes *element,
                                struct bytes *score)
{
    return get_blob(in, element) && get_bytes(in, type == ITEM_ZSET ? sizeof(double) : 0, score);
}

/* Replies with a payload of a list, set or sorted set, or with null if `all` is empty.
 * `all` holds each element as a length-prefixed string. In a sorted set, the score
 * follows each member as a double. */
static void txresult_reply(const struct command_call *call, enum item_type type, struct bytes all)
{
    struct buf payload = eval_scratch_buf(call);
    struct bytes element, score;
    uint64_t n = 0;

    if (all.len == 0) {
        reply_null(call->reply);
        return;
    }
    for (struct cursor in = cursor_of(all); next_result_element(&in, type, &element, &score);)
        n++;
    dump_put_type(&payload, type);
    dump_put_length(&payload, n);
    for (struct cursor in = cursor_of(all); next_result_element(&in, type, &element, &score);) {
        eval_count_element(call);
        dump_put_string(&payload, element);
        buf_put(&payload, score.at, score.len);
    }
    dump_reply_payload(call, &payload, (enum rdb_kind)payload.at[0]);
    buf_free(&payload);
}

/* ---- TXDUMP ---- */

/* Estimates the size of the effects that would create the collection. Counting stops once
 * the size exceeds `max_bytes`. */
static uint64_t estimate_effect_bytes(const struct elements *e, uint64_t max_bytes)
{
    /* Overhead of an effect besides its key, field and value. */
    enum { EFFECT_BYTES = 8 };
    /* A sorted set stores each member twice, but needs only one effect per member. */
    uint64_t left = e->type == ITEM_ZSET ? elements_count(e) : e->c.tree.count;
    uint64_t bytes = 0;
    struct tree_iter w;
    struct tree_element element;

    tree_seek_rank(&w, &e->c.tree, 0);
    for (; left > 0 && bytes <= max_bytes && tree_next(&w, &element); left--)
        bytes += EFFECT_BYTES + element.key.len + element.value.len;
    tree_iter_close(&w);
    return bytes;
}

void eval_txdump(const struct command_call *call)
{
    int64_t bytes_max, elements_max;
    struct elements e;
    struct item item;
    bool fits = true;

    if (!eval_parse_int_arg(call, 2, &bytes_max) || !eval_parse_int_arg(call, 3, &elements_max))
        return;
    if (!eval_require(call, bytes_max >= 0 && elements_max >= 0, ERROR_NOT_POSITIVE)) return;
    const bool found = eval_lookup_key(call, call->args[1], &item);
    if (item_is_string(item.type)) {
        fits = eval_string_len(call, &item) <= (uint64_t)bytes_max;
    } else if (found) {
        if (!elements_open(&e, call, call->args[1], item.type)) return;
        fits = elements_count(&e) <= (uint64_t)elements_max &&
               estimate_effect_bytes(&e, (uint64_t)bytes_max) <= (uint64_t)bytes_max;
        elements_close(&e);
    }
    if (fits)
        eval_dump(call);
    else
        /* A request with the size limit of feature level 3 may come from an older server, which
         * recognizes only ERROR_TXN_LARGE. */
        eval_reply_error(call,
                         bytes_max == TXDUMP_LEVEL_3_BYTES ? ERROR_TXN_LARGE : ERROR_TXN_SIZE);
}

/* ---- TXSIZE and TXFILTER ---- */

static bool is_set_or_zset(enum item_type type)
{
    return type == ITEM_SET || type == ITEM_ZSET;
}

void eval_txsize(const struct command_call *call)
{
    struct elements e;
    struct item item;
    int64_t size_class = 0;

    if (!eval_lookup_key(call, call->args[1], &item) || !is_set_or_zset(item.type)) {
        reply_int(call->reply, item.type == ITEM_NONE ? 0 : TXSIZE_OTHER_TYPE);
        return;
    }
    if (!elements_open(&e, call, call->args[1], item.type)) return;
    for (uint64_t class_limit = TXSIZE_SMALL; elements_count(&e) > class_limit; class_limit *= 2)
        size_class++;
    elements_close(&e);
    reply_int(call->reply, size_class);
}

/* Appends a member and its score to `all`, in the format of txresult_reply(). */
static void append_member_and_score(struct buf *all, struct bytes member, double score)
{
    buf_put_blob(all, member);
    buf_put(all, &score, sizeof score);
}

/* Appends `member` to `all`, in the format of txresult_reply(), if `e` has the member. */
static void append_member_if_present(struct elements *e, struct bytes member, struct buf *all)
{
    struct tree_element element;
    double score;

    if (e->type == ITEM_SET && elements_find(e, member, &element)) buf_put_blob(all, member);
    if (e->type == ITEM_ZSET && elements_find_score(e, member, &score))
        append_member_and_score(all, member, score);
}

/* Calls append_member_if_present() for each member in the payload of a set or sorted set. A payload
 * of another type has no members. */
static void append_common_members(struct elements *e, struct bytes payload, struct buf *all)
{
    struct cursor in = cursor_of(payload);
    struct buf unpacked = eval_scratch_buf(e->call);
    struct bytes member, score;
    uint64_t n;
    uint8_t kind;

    if (!get_u8(&in, &kind) || (kind != KIND_SET && kind != KIND_ZSET)) return;
    if (!rdb_parse_length(&in, &n)) return;
    while (n-- > 0 && dump_read_string(&in, &unpacked, &member) &&
           (kind == KIND_SET || get_bytes(&in, sizeof(double), &score)))
        append_member_if_present(e, member, all);
    buf_free(&unpacked);
}

static void append_first_member(const struct elements *e, struct buf *all)
{
    struct tree_iter w;
    const struct tree_element element = elements_at_rank(e, 0, &w);

    if (e->type == ITEM_SET)
        buf_put_blob(all, tree_key_member(element.key));
    else
        append_member_and_score(all, tree_key_member(element.key), tree_key_score(element.key));
    tree_iter_close(&w);
}

/* The reply must cause the same WRONGTYPE errors as the whole value would. So an empty
 * string stands for any other type. A collection cannot be empty, so a collection without
 * a matching member is represented by its first member. */
void eval_txfilter(const struct command_call *call)
{
    struct buf all = eval_scratch_buf(call);
    struct elements e;
    struct item item;

    if (!eval_lookup_key(call, call->args[1], &item)) {
        reply_null(call->reply);
    } else if (!is_set_or_zset(item.type)) {
        dump_put_type(&all, ITEM_STRING);
        dump_put_length(&all, 0);
        dump_reply_payload(call, &all, KIND_STRING);
    } else if (elements_open(&e, call, call->args[1], item.type)) {
        append_common_members(&e, call->args[2], &all);
        if (all.len == 0) append_first_member(&e, &all);
        elements_close(&e);
        txresult_reply(call, item.type, buf_bytes(&all));
    }
    buf_free(&all);
}

/* ---- TXRESULT ---- */

/* Replies with the elements as a DUMP payload, for a cross-shard transaction. */
static void reply_dump_payload(const struct result_set *g, enum item_type type)
{
    struct cursor in = cursor_of(buf_bytes(&g->encoded));
    struct buf all = eval_scratch_buf(g->call);
    struct bytes key, value;

    while (get_blob(&in, &key) && get_blob(&in, &value)) {
        eval_count_element(g->call);
        if (type == ITEM_ZSET)
            append_member_and_score(&all, tree_key_member(key), score_decode(value.at));
        else
            buf_put_blob(&all, type == ITEM_LIST ? value : tree_key_member(key));
    }
    txresult_reply(g->call, type, buf_bytes(&all));
    buf_free(&all);
}

void store_result_and_reply(const struct result_set *g, struct bytes key, enum item_type type)
{
    if (g->call->dumps_result && g->error == ERROR_NONE)
        reply_dump_payload(g, type);
    else if (eval_require_ok(g->call, bulk_store(g, key, type)))
        reply_int(g->call->reply, (int64_t)g->n);
}

bool txresult_supports(const struct command *c)
{
    switch ((int)c->id) {
    case COMMAND_GEORADIUS:
    case COMMAND_GEORADIUSBYMEMBER:
    case COMMAND_GEOSEARCHSTORE:
    case COMMAND_SDIFFSTORE:
    case COMMAND_SINTERSTORE:
    case COMMAND_SORT:
    case COMMAND_SUNIONSTORE:
    case COMMAND_ZDIFFSTORE:
    case COMMAND_ZINTERSTORE:
    case COMMAND_ZRANGESTORE:
    case COMMAND_ZUNIONSTORE: return true;
    }
    return false;
}

uint32_t txresult_destination_arg(const struct command *c, const struct bytes *args,
                                  uint32_t n_args)
{
    const uint32_t first = command_next_key(c, 0, args, n_args);

    return (c->flags & CF_KEY_RO) != 0 ? command_next_key(c, first, args, n_args) : first;
}

/* Returns whether the command has a destination, and its other keys are the `n` keys in
 * `keys`. Only those keys were used to choose the shard and to check key locks. */
static bool reads_only_declared_keys(const struct command_call *call, const struct bytes *keys,
                                     uint32_t n)
{
    const struct command *c = call->command;
    const uint32_t to = txresult_destination_arg(c, call->args, call->n_args);
    uint32_t at = 0, i = 0;

    while ((at = command_next_key(c, at, call->args, call->n_args)) != 0)
        if (at != to && (i == n || !bytes_equal(call->args[at], keys[i++]))) return false;
    return to != 0 && i == n;
}

/* Refuses the keys that the BY and GET patterns of SORT name. */
static enum error_code reject_pattern_key(void *ctx, struct bytes key, bool writes)
{
    (void)ctx;
    (void)key;
    (void)writes;
    return ERROR_CROSSSLOT;
}

void eval_txresult(const struct command_call *call)
{
    struct command_call inner = *call;
    struct view view = *call->view;
    const struct command *container;
    uint32_t n;

    if (!eval_parse_numkeys(call, 1, &n)) return;
    inner.args += 2 + n;
    inner.n_args -= 2 + n;
    inner.command = inner.n_args > 0 ? command_find(inner.args, inner.n_args, &container) : NULL;
    inner.view = &view;
    inner.dumps_result = true;
    view.check_undeclared_key = reject_pattern_key;
    if (call->is_multi_master)
        eval_reply_error(call, ERROR_MANY_REFUSED);
    else if (inner.command == NULL || !txresult_supports(inner.command) ||
             !command_arity_ok(inner.command, inner.n_args) ||
             !reads_only_declared_keys(&inner, call->args + 2, n))
        eval_reply_error(call, ERROR_SYNTAX);
    else
        inner.command->eval(&inner);
}
