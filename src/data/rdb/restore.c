/* SPDX-License-Identifier: Apache-2.0 */
/* Implements DUMP and RESTORE, including sennit's RESTORE option AT, which restores a
 * large collection in parts. */
#include "base/check.h"
#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/collection/list.h"
#include "data/multi/crdt_collection.h"
#include "data/rdb/dump.h"
#include "data/rdb/stream_dump.h"
#include "data/stream/stream.h"

static void read_large(void *ctx, const struct element *element, struct buf *out)
{
    elements_read(ctx, element, out);
}

/* put_stream() and put_elements() append a collection's DUMP payload to `out`. They
 * return false if they stopped early because the payload exceeded `most` bytes. */
static bool put_stream(struct elements *e, uint64_t most, struct buf *out, enum dump_kind *tail)
{
    struct stream_dump d;

    stream_dump_open(&d, &e->c, read_large, e);
    stream_dump_part(&d, most, UINT32_MAX, out);
    stream_dump_close(&d);
    *tail = d.tail;
    return d.done == elements_count(e);
}

static bool put_elements(struct elements *e, uint64_t most, struct buf *out)
{
    uint64_t left = elements_count(e);
    struct element element;
    struct ordered_walk w;

    dump_put_head(out, &e->c, e->type, left);
    for (dump_walk_begin(&w, &e->c, e->type); left > 0 && out->len <= most; left--) {
        do {
            check(ordered_walk_next(&w, &element));
        } while (elements_is_past(e, element.key));
        dump_put_element(out, &e->c, e->type, &element);
        if (e->type == ITEM_HASH || e->type == ITEM_LIST) elements_read(e, &element, out);
    }
    ordered_walk_end(&w);
    return left == 0;
}

/* Appends the payload of the collection in args[1]. Sets *tail to the argument for
 * dump_put_tail(). Returns false after replying with an error. */
static bool put_collection(const struct command_call *call, enum item_type type, struct buf *out,
                           enum dump_kind *tail)
{
    /* Use only half of the free memory, because the payload is copied into the reply. */
    const uint64_t room = mem_left(out->mem) / 2 + REPLY_BYTES_FREE;
    const uint64_t most = room < REPLY_BYTES_MAX ? room : REPLY_BYTES_MAX;
    struct elements e;

    if (!elements_open(&e, call, call->args[1], type)) return false;
    const bool whole = type == ITEM_STREAM ? put_stream(&e, most, out, tail)
                                           : put_elements(&e, most, out);
    if (type != ITEM_STREAM) *tail = out->at[0];
    elements_close(&e);
    if (!whole) eval_refuse(call, most == room ? ERROR_REPLY_MEMORY : ERROR_REPLY_LONG);
    return whole;
}

static bool reply_has_room(const struct command_call *call, uint64_t bytes)
{
    const enum error_code o = eval_reply_room(call, bytes);

    if (o != ERROR_NONE) eval_refuse(call, o);
    return o == ERROR_NONE;
}

static bool put_value(const struct command_call *call, const struct item *item, struct buf *out,
                      enum dump_kind *tail)
{
    if (!item_is_string(item->type)) return put_collection(call, item->type, out, tail);
    const uint64_t len = eval_value_len(call, item);
    if (!reply_has_room(call, len)) return false;
    dump_put_type(out, ITEM_STRING);
    dump_put_length(out, len);
    eval_value_put(call, call->args[1], item, 0, len, out);
    return true;
}

void eval_dump(const struct command_call *call)
{
    struct buf out = scratch_new(call);
    enum dump_kind tail = KIND_STRING;
    struct item item;

    if (!eval_key_find(call, call->args[1], &item)) {
        reply_null(call->reply);
    } else if (put_value(call, &item, &out, &tail) && reply_has_room(call, out.len + DUMP_TAIL)) {
        dump_put_tail(&out, tail, crc64(0, buf_bytes(&out)));
        reply_bulk(call->reply, buf_bytes(&out));
    }
    buf_free(&out);
}

/* ---- RESTORE ---- */

struct options {
    bool replace, absolute, idle, frequency;
    bool is_part; /* The AT option was given: the payload is part of a collection. */
    /* The argument of AT: the number of the collection's elements that earlier RESTORE
     * calls have added. */
    int64_t at;
    uint64_t access; /* The argument of IDLETIME or FREQ. */
};

static enum error_code options_read(const struct command_call *call, struct options *o)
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
            if (!parse_i64(call->args[++i], &o->at) || o->at < 0) return ERROR_NOT_INT;
            o->is_part = true;
        } else if (has_value && !o->frequency && bytes_equal_nocase(word, "idletime")) {
            o->idle = true;
            if (!parse_i64(call->args[++i], &v)) return ERROR_NOT_INT;
            if (v < 0) return ERROR_IDLE_BELOW;
            o->access = (uint64_t)v;
        } else if (has_value && !o->idle && bytes_equal_nocase(word, "freq")) {
            o->frequency = true;
            if (!parse_i64(call->args[++i], &v)) return ERROR_NOT_INT;
            if (v < 0 || v > 255) return ERROR_FREQ_RANGE;
            o->access = (uint64_t)v;
        } else {
            return ERROR_SYNTAX;
        }
    }
    return o->replace && o->is_part ? ERROR_SYNTAX : ERROR_NONE;
}

static enum error_code deadline_read(const struct command_call *call, bool absolute,
                                     int64_t *deadline_ms)
{
    if (!parse_i64(call->args[2], deadline_ms)) return ERROR_NOT_INT;
    if (*deadline_ms < 0) return ERROR_TTL_BELOW;
    if (*deadline_ms > 0 && !absolute &&
        __builtin_add_overflow(*deadline_ms, call->now.ms, deadline_ms))
        return ERROR_TTL_BELOW;
    return ERROR_NONE;
}

/* Replaces the key with the decoded value. Returns an error if the value is too large. */
static enum error_code put(const struct command_call *call, const struct undumped *u,
                           int64_t deadline_ms)
{
    const bool past = deadline_ms != 0 && deadline_ms < call_expiry_time(call).ms;
    const struct bytes key = call->args[1];
    struct gathered g = gathered_new(call);
    struct item old;

    if (u->type == ITEM_STRING && !past) {
        eval_key_find(call, key, &old);
        eval_key_put(call, key, &old, buf_bytes(&u->value), deadline_ms);
        return ERROR_NONE;
    }
    if (!past) g = (struct gathered){.call = call, .all = u->value, .n = u->elements};
    const enum error_code o = bulk_store(&g, key, u->type);
    if (o == ERROR_NONE && g.n > 0 && deadline_ms != 0) eval_key_deadline(call, key, deadline_ms);
    return o;
}

static bool has_element(struct elements *e, uint64_t rank, struct bytes field, struct bytes value)
{
    struct element element;
    struct tree_walk w;
    double score;
    bool found;

    if (e->type == ITEM_STREAM) return stream_has(e, field, value);
    if (e->type == ITEM_ZSET)
        return collection_score(&e->c, field, &score) && score == score_load(value.at);
    if (e->type == ITEM_LIST) {
        if (rank >= elements_count(e)) return false;
        tree_seek_rank(&w, &e->c.tree, rank);
        found = tree_next(&w, &element);
        tree_walk_end(&w);
    } else {
        found = tree_find(&e->c.tree, field, &element);
    }
    if (!found || element.value.len != value.len) return false;
    e->field.len = 0;
    elements_read(e, &element, &e->field);
    return bytes_equal(buf_bytes(&e->field), value);
}

/* A large collection is restored in several parts. Returns whether `part` is the next
 * part for the collection `e`. `at` is the number of elements in the earlier parts, so
 * `e` must normally have exactly that many. A hash with field TTLs may have fewer,
 * because fields may have expired. For such a hash, the first field of `part` must
 * instead be absent. */
static bool follows(const struct elements *e, const struct undumped *part, uint64_t at)
{
    struct cursor in = cursor_of(buf_bytes(&part->value));
    struct element element;
    struct bytes first;

    if (!part->timed) return elements_count(e) == at;
    return elements_count(e) <= at && get_blob(&in, &first) &&
           !tree_find(&e->c.tree, first, &element);
}

/* Adds one part of a large collection that a restore or import sends in several RESTORE
 * calls, and replies OK. A part may be sent twice. If the collection already has the
 * part's elements, nothing changes, and the reply is the collection's number of
 * elements. */
static void put_part(const struct command_call *call, const struct undumped *part, uint64_t at)
{
    struct cursor in = cursor_of(buf_bytes(&part->value));
    struct bytes field, value;
    struct elements e;
    bool same = true;

    if (!elements_open(&e, call, call->args[1], part->type)) return;
    const bool is_next = at > 0 && follows(&e, part, at);
    while (same && get_blob(&in, &field) && get_blob(&in, &value)) {
        if (!is_next)
            same = has_element(&e, at++, field, value);
        else if (e.type == ITEM_LIST)
            list_push(&e, false, value);
        else
            elements_put_key(&e, field, value);
    }
    if (is_next)
        reply_ok(call->reply);
    else if (same)
        reply_int(call->reply, (int64_t)elements_count(&e));
    else
        eval_refuse(call, ERROR_BUSYKEY);
    elements_close(&e);
}

static bool fits_crdt_collection(const struct undumped *u)
{
    struct bytes blob;

    for (struct cursor in = cursor_of(buf_bytes(&u->value)); get_blob(&in, &blob);)
        if (blob.len > CRDT_COLLECTION_ELEMENT_MAX) return false;
    return true;
}

static enum error_code payload_read(const struct command_call *call, struct undumped *u)
{
    if (!undump_is_whole(call->args[3])) return ERROR_DUMP_SUM;
    const enum error_code o = undump(call->args[3], u);
    if (o != ERROR_NONE || u->type == ITEM_STRING) return o;
    /* u->elements counts some elements twice. The shard checks the exact size later. */
    const enum error_code refusal = eval_may_store(call, u->type, u->elements / 2);
    if (refusal != ERROR_NONE) return refusal;
    if (call->many_write && u->type > ITEM_LIST) return ERROR_MANY_STREAM;
    if (call->many_write && u->timed) return ERROR_MANY_FIELD_TTL;
    if (call->many_write && !fits_crdt_collection(u)) return ERROR_MANY_VALUE;
    return ERROR_NONE;
}

/* Applies IDLETIME or FREQ. As in Redis, an option that does not match the eviction policy
 * is ignored. */
static void restore_access(const struct command_call *call, struct options *o)
{
    const struct view *view = call->view;

    if ((o->idle || o->frequency) && view->access != NULL)
        (void)view->access(view->ctx, call->args[1], o->frequency, true, &o->access);
}

/* Executes RESTORE. Returns ERROR_NONE after replying, or else the error that the caller
 * must reply with. */
static enum error_code restore(const struct command_call *call, struct undumped *u)
{
    int64_t deadline_ms = 0;
    struct options options;
    struct item old;

    enum error_code o = options_read(call, &options);
    if (o != ERROR_NONE) return o;
    const bool found = eval_key_find(call, call->args[1], &old);
    if (found && !options.replace && !options.is_part) return ERROR_BUSYKEY;
    o = deadline_read(call, options.absolute, &deadline_ms);
    if (o == ERROR_NONE) o = payload_read(call, u);
    if (o != ERROR_NONE) return o;

    if (options.is_part && u->type == ITEM_STRING) return ERROR_DUMP_DATA;
    if (options.is_part && (found || (options.at > 0 && !u->timed))) {
        if (old.type != u->type || old.deadline_ms != deadline_ms) return ERROR_BUSYKEY;
        o = bulk_refusal(call, call->args[1], (struct bulk_size){u->elements, u->value.len, false});
        if (o == ERROR_NONE) put_part(call, u, (uint64_t)options.at);
    } else {
        o = put(call, u, deadline_ms);
        if (o == ERROR_NONE) reply_ok(call->reply);
    }
    if (o == ERROR_NONE) restore_access(call, &options);
    return o;
}

void eval_restore(const struct command_call *call)
{
    struct undumped u = {.now = call_expiry_time(call), .value = scratch_new(call)};
    const enum error_code o = restore(call, &u);

    if (u.unsupported[0] != 0)
        reply_errorf(call->reply, "ERR Bad data format: %s", u.unsupported);
    else if (o != ERROR_NONE)
        eval_refuse(call, o);
    buf_free(&u.value);
}
