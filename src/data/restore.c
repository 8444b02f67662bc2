/* SPDX-License-Identifier: Apache-2.0 */
/* DUMP and RESTORE. */
#include "base/check.h"
#include "base/text.h"
#include "data/dump.h"
#include "data/list.h"

static bool put_collection(const struct command_call *call, enum item_type type,
                           struct buf *out)
{
    struct elements e;
    struct element element;
    struct tree_walk w;

    if (type == ITEM_STREAM) {
        eval_refuse(call, OUTCOME_WRONGTYPE);
        return false;
    }
    if (!elements_open(&e, call, call->args[1], type)) return false;
    dump_put_length(out, elements_count(&e));
    tree_seek(&w, &e.c.tree, (struct bytes){NULL, 0});
    for (uint64_t n = elements_count(&e); n > 0; n--) {
        check(tree_next(&w, &element));
        dump_put_element(out, type, &element);
        if (type == ITEM_HASH || type == ITEM_LIST) elements_read(&e, &element, out);
    }
    tree_walk_end(&w);
    elements_close(&e);
    return true;
}

void eval_dump(const struct command_call *call)
{
    const struct bytes key = call->args[1];
    struct buf out = scratch_new(call);
    struct item item;
    bool good = true;

    if (!eval_key_find(call, key, &item)) {
        reply_null(call->reply);
        return;
    }
    dump_put_type(&out, item.type);
    if (item.type == ITEM_STRING) {
        dump_put_length(&out, item.value.len);
        eval_value_put(call, key, &item, 0, item.value.len, &out);
    } else {
        good = put_collection(call, item.type, &out);
    }
    dump_put_tail(&out, crc64(0, buf_bytes(&out)));
    const enum outcome o = eval_reply_room(call, out.len);
    if (good && o == OUTCOME_NONE)
        reply_bulk(call->reply, buf_bytes(&out));
    else if (good)
        eval_refuse(call, o);
    buf_free(&out);
}

/* ---- RESTORE ---- */

struct options {
    bool replace, absolute;
    int64_t at; /* elements that are there already; 0: none may be */
};

static enum outcome options_read(const struct command_call *call, struct options *o)
{
    int64_t v;

    *o = (struct options){0};
    for (uint32_t i = 4; i < call->n_args; i++) {
        const struct bytes word = call->args[i];
        const bool has_value = i + 1 < call->n_args;

        if (bytes_equal_nocase(word, "replace")) {
            o->replace = true;
        } else if (bytes_equal_nocase(word, "absttl")) {
            o->absolute = true;
        } else if (has_value && bytes_equal_nocase(word, "at")) {
            if (!parse_i64(call->args[++i], &o->at) || o->at < 1) return OUTCOME_NOT_INT;
        } else if (has_value && bytes_equal_nocase(word, "idletime")) {
            if (!parse_i64(call->args[++i], &v)) return OUTCOME_NOT_INT;
            if (v < 0) return OUTCOME_IDLE_BELOW;
        } else if (has_value && bytes_equal_nocase(word, "freq")) {
            if (!parse_i64(call->args[++i], &v)) return OUTCOME_NOT_INT;
            if (v < 0 || v > 255) return OUTCOME_FREQ_RANGE;
        } else {
            return OUTCOME_SYNTAX;
        }
    }
    return OUTCOME_NONE;
}

static enum outcome deadline_read(const struct command_call *call, bool absolute,
                                  int64_t *deadline_ms)
{
    if (!parse_i64(call->args[2], deadline_ms)) return OUTCOME_NOT_INT;
    if (*deadline_ms < 0) return OUTCOME_TTL_BELOW;
    if (*deadline_ms > 0 && !absolute &&
        __builtin_add_overflow(*deadline_ms, call->now.ms, deadline_ms))
        return OUTCOME_TTL_BELOW;
    return OUTCOME_NONE;
}

static void put(const struct command_call *call, enum item_type type, struct bytes value,
                int64_t deadline_ms)
{
    const bool past = deadline_ms != 0 && deadline_ms < call->now.ms;
    const struct bytes key = call->args[1];
    struct item old;

    const bool found = eval_key_find(call, key, &old);
    if (type == ITEM_STRING && !past) {
        eval_key_put(call, key, &old, value, deadline_ms);
        return;
    }
    if (found) eval_key_clear(call, key, old.type);
    if (past) return;
    elements_put_all(call, key, type, value);
    if (deadline_ms != 0) eval_key_deadline(call, key, deadline_ms);
}

/* More elements for a collection that has so many: of a large one in a backup. */
static enum outcome put_more(const struct command_call *call, enum item_type type,
                             struct bytes more, int64_t at)
{
    struct cursor in = cursor_of(more);
    struct elements e;
    struct bytes field, value;

    if (!elements_open(&e, call, call->args[1], type)) return OUTCOME_NONE;
    const bool fits = elements_count(&e) == (uint64_t)at;
    while (fits && get_blob(&in, &field) && get_blob(&in, &value)) {
        if (type == ITEM_LIST)
            list_push(&e, false, value);
        else
            elements_put_key(&e, field, value);
    }
    elements_close(&e);
    if (fits) reply_ok(call->reply);
    return fits ? OUTCOME_NONE : OUTCOME_BUSYKEY;
}

void eval_restore(const struct command_call *call)
{
    const struct bytes payload = call->args[3];
    struct buf value = scratch_new(call);
    enum item_type type = ITEM_NONE;
    int64_t deadline_ms = 0;
    struct options options;
    struct item old;

    enum outcome o = options_read(call, &options);
    const bool must_be_new = !options.replace && options.at == 0;
    if (o == OUTCOME_NONE && must_be_new && eval_key_find(call, call->args[1], &old))
        o = OUTCOME_BUSYKEY;
    if (o == OUTCOME_NONE) o = deadline_read(call, options.absolute, &deadline_ms);
    if (o == OUTCOME_NONE && !undump_is_whole(payload)) o = OUTCOME_DUMP_SUM;
    if (o == OUTCOME_NONE && (!undump(payload, call->reply->out->mem, &type, &value) ||
                              (type == ITEM_STRING && options.at > 0)))
        o = OUTCOME_DUMP_DATA;
    if (o == OUTCOME_NONE && type != ITEM_STRING && call->view->page == NULL)
        o = OUTCOME_NO_TYPES;
    if (o == OUTCOME_NONE && type > ITEM_LIST && call->many_write)
        o = OUTCOME_MANY_REFUSED;
    if (o == OUTCOME_NONE && options.at > 0) {
        o = put_more(call, type, buf_bytes(&value), options.at);
    } else if (o == OUTCOME_NONE) {
        put(call, type, buf_bytes(&value), deadline_ms);
        reply_ok(call->reply);
    }
    if (o != OUTCOME_NONE) eval_refuse(call, o);
    buf_free(&value);
}
