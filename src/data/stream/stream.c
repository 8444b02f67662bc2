/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the commands on a stream's entries: XADD, XTRIM, XDEL, XLEN, XRANGE,
 * XREVRANGE and XSETID. */
#include "data/stream/stream.h"

#include "data/collection/bulk.h"

bool stream_open(struct stream *s, const struct command_call *call, struct bytes key)
{
    if (!elements_open(&s->e, call, key, ITEM_STREAM)) return false;
    s->call = call;
    s->tree = &s->e.c.tree;
    s->head = stream_head_decode(s->e.c.head);
    s->value = scratch_new(call);
    s->refusal = ERROR_NONE;
    return true;
}

void stream_close(struct stream *s)
{
    elements_close(&s->e);
    buf_free(&s->value);
}

bool stream_exists(const struct stream *s)
{
    return s->e.item.type != ITEM_NONE;
}

void stream_put(struct stream *s, const struct stream_key *key, struct bytes value)
{
    elements_put_key(&s->e, stream_key_encode(&s->e.field, key), value);
    if (!s->e.is_last) s->head = stream_head_decode(s->e.c.head);
}

bool stream_remove(struct stream *s, const struct stream_key *key)
{
    const struct bytes field = stream_key_encode(&s->e.field, key);
    struct element element;

    if (!tree_find(s->tree, field, &element)) return false;
    elements_remove_key(&s->e, field);
    s->head = stream_head_decode(s->e.c.head);
    return true;
}

static struct bytes head_value(struct stream *s)
{
    const struct stream_head head = {
        .last = s->head.last, .deleted = s->head.deleted, .added = s->head.added};

    return stream_head_encode(&s->value, &head);
}

void stream_head_put(struct stream *s)
{
    stream_put(s, &(struct stream_key){.part = PART_HEAD}, head_value(s));
}

void stream_remove_all(struct stream *s, struct stream_key scope, uint32_t at)
{
    const struct command_call *call = s->call;
    int64_t gone = 0;

    for (uint32_t i = at; i < call->n_args; i++)
        if (!stream_arg_id(call, i, &scope.id)) return;
    for (uint32_t i = at; i < call->n_args; i++)
        gone += stream_id_parse(call->args[i], &scope.id) && stream_remove(s, &scope);
    reply_int(call->reply, gone);
}

/* Converts a stored stream element to the value of the PUT effect that would create it. A
 * stored entry may refer to a shared list of field names, whereas an effect must include
 * the names. */
static struct bytes effect_value(struct elements *e, enum part part, const struct element *element,
                                 struct buf *room)
{
    struct buf *stored = &e->field;
    struct stream_fields f;

    stored->len = 0;
    elements_read(e, element, stored);
    if (part != PART_ENTRIES) return buf_bytes(stored);
    stream_fields_open(&f, stream_head_decode(e->c.head).shapes, buf_bytes(stored));
    return stream_fields_encode(room, &f);
}

bool stream_has(struct elements *e, struct bytes field, struct bytes value)
{
    struct buf room = scratch_new(e->call);
    struct element element;

    if (field.at[0] == PART_HEAD) {
        const struct stream_head a = stream_head_decode(e->c.head);
        const struct stream_head b = stream_head_decode(value);
        return stream_id_equal(a.last, b.last) && stream_id_equal(a.deleted, b.deleted) &&
               a.added == b.added;
    }
    const bool has = tree_find(&e->c.tree, field, &element) &&
                     bytes_equal(effect_value(e, field.at[0], &element, &room), value);
    buf_free(&room);
    return has;
}

bool stream_gather(struct gathered *g, struct bytes key)
{
    static const uint8_t head[] = {PART_HEAD};
    struct element element;
    struct tree_walk w;
    struct stream s;

    if (!stream_open(&s, g->call, key)) return false;
    tree_seek_rank(&w, s.tree, 0);
    while (g->refusal == ERROR_NONE && tree_next(&w, &element)) {
        const enum part part = element.key.at[0];
        if (part != PART_OWNED)
            gathered_put(g, element.key, effect_value(&s.e, part, &element, &s.value));
    }
    tree_walk_end(&w);
    gathered_put(g, (struct bytes){head, sizeof head}, head_value(&s));
    stream_close(&s);
    return true;
}

/* ---- Trimming ---- */

enum { TRIM_LIMIT = 100 * STREAM_NODE_ENTRIES };

struct trim {
    enum { TRIM_NONE = 0, TRIM_MAXLEN, TRIM_MINID } by;
    int64_t length;
    struct stream_id id;
    bool approximate, has_limit;
    int64_t limit; /* The LIMIT option; 0 means unlimited. */
};

/* Parses "<MAXLEN | MINID> [= | ~] threshold" at argument *at, and leaves *at on the
 * threshold. */
static bool threshold_read(const struct command_call *call, uint32_t *at, struct trim *t)
{
    if (t->by != TRIM_NONE) return stream_refuse(call, ERROR_X_TRIM_BOTH);
    t->by = bytes_equal_nocase(call->args[(*at)++], "maxlen") ? TRIM_MAXLEN : TRIM_MINID;
    t->approximate = stream_is_option(call, *at, "~");
    *at += t->approximate || stream_is_option(call, *at, "=");
    if (t->by == TRIM_MINID) return stream_arg_id(call, *at, &t->id);
    return eval_arg_i64(call, *at, &t->length) &&
           (t->length >= 0 || stream_refuse(call, ERROR_X_MAXLEN));
}

/* Parses the trimming options, and advances *at to the first other argument. */
static bool trim_read(const struct command_call *call, uint32_t *at, struct trim *t)
{
    for (;; ++*at) {
        if (stream_is_option(call, *at, "maxlen") || stream_is_option(call, *at, "minid")) {
            if (!threshold_read(call, at, t)) return false;
        } else if (stream_is_option(call, *at, "limit")) {
            if (!eval_arg_i64(call, ++*at, &t->limit)) return false;
            if (t->limit < 0) return stream_refuse(call, ERROR_X_LIMIT);
            t->has_limit = true;
        } else {
            return true;
        }
    }
}

static bool trim_is_sound(const struct command_call *call, const struct trim *t)
{
    if (t->by == TRIM_NONE && t->limit > 0) return stream_refuse(call, ERROR_X_LIMIT_ALONE);
    if (t->by == TRIM_NONE && call->command->id == COMMAND_XTRIM)
        return stream_refuse(call, ERROR_X_TRIM_NONE);
    return !t->has_limit || t->approximate || stream_refuse(call, ERROR_X_LIMIT_EXACT);
}

static uint64_t excess(struct stream *s, const struct trim *t)
{
    const struct stream_key key = {.part = PART_ENTRIES, .id = t->id};
    const uint64_t length = s->head.length;

    if (t->by == TRIM_MAXLEN)
        return length > (uint64_t)t->length ? length - (uint64_t)t->length : 0;
    return tree_rank(s->tree, stream_key_encode(&s->value, &key)) - (s->tree->count - length);
}

/* For trimming with "~", rounds `n` down to roughly the size of whole Redis stream nodes.
 * Most XADDs on a capped stream then trim nothing and need only one effect. */
static uint64_t whole_nodes(const struct stream *s, const struct trim *t, uint64_t n)
{
    const uint64_t limit = t->has_limit ? (uint64_t)t->limit : TRIM_LIMIT;
    uint64_t node = STREAM_NODE_ENTRIES;
    struct stream_walk w;

    if (limit > 0 && n > limit) n = limit;
    if (n == 0 || n == s->head.length) return n;
    stream_seek(&w, s->tree, &STREAM_ENTRIES);
    if (stream_next(&w) && w.element.value.len > STREAM_NODE_BYTES / STREAM_NODE_ENTRIES)
        node = STREAM_NODE_BYTES / w.element.value.len;
    stream_walk_end(&w);
    return node > 0 ? n - n % node : n;
}

static uint64_t trimmed(struct stream *s, const struct trim *t)
{
    return t->approximate ? whole_nodes(s, t, excess(s, t)) : excess(s, t);
}

static uint64_t trim(struct stream *s, const struct trim *t)
{
    const uint64_t first = s->tree->count - s->head.length;
    const uint64_t n = trimmed(s, t);

    elements_cut(&s->e, first, first + n);
    s->head = stream_head_decode(s->e.c.head);
    return n;
}

void eval_xtrim(const struct command_call *call)
{
    struct trim t = {0};
    struct stream s;
    uint32_t at = 2;

    if (!trim_read(call, &at, &t)) return;
    if (at < call->n_args) {
        eval_refuse(call, ERROR_SYNTAX);
        return;
    }
    if (!trim_is_sound(call, &t) || !stream_open(&s, call, call->args[1])) return;
    reply_int(call->reply, (int64_t)trim(&s, &t));
    stream_close(&s);
}

/* ---- XADD ---- */

struct add {
    struct trim trim;
    bool must_exist;
    /* How much of the ID the client gave: "*", "ms-*" or a complete ID. */
    enum { GIVEN_NONE = 0, GIVEN_MS, GIVEN_ALL } given;
    struct stream_id id;
    uint32_t fields_at;
};

static bool add_id_parse(struct bytes text, struct add *a)
{
    if (bytes_equal(text, BYTES_OF("*"))) return true;
    a->given = GIVEN_ALL;
    if (text.len > 2 && text.at[text.len - 1] == '*' &&
        memchr(text.at, '-', text.len) == text.at + text.len - 2) {
        a->given = GIVEN_MS;
        text.len -= 2;
    }
    return stream_id_parse(text, &a->id);
}

static bool add_read(const struct command_call *call, struct add *a)
{
    /* Maximum number of bytes that a DUMP payload adds to each field name or value of a
     * stream entry. */
    enum { FRAME_BYTES = 10 };
    uint64_t bytes = 0;
    uint32_t at = 2;

    for (;; at++) {
        if (!trim_read(call, &at, &a->trim)) return false;
        if (at == call->n_args || !bytes_equal_nocase(call->args[at], "nomkstream")) break;
        a->must_exist = true;
    }
    if (at < call->n_args && !add_id_parse(call->args[at], a))
        return stream_refuse(call, ERROR_X_ID);
    if (!trim_is_sound(call, &a->trim)) return false;
    a->fields_at = ++at;
    if (at >= call->n_args || (call->n_args - at) % 2 != 0) {
        eval_refuse_name(call, ERROR_ARITY);
        return false;
    }
    if (a->given == GIVEN_ALL && stream_id_equal(a->id, STREAM_ID_MIN))
        return stream_refuse(call, ERROR_X_ID_ZERO);
    for (; at < call->n_args; at++)
        bytes += call->args[at].len + FRAME_BYTES;
    return bytes <= ELEMENT_MAX || stream_refuse(call, ERROR_X_ENTRY_LONG);
}

/* Chooses or validates the ID of a new entry. The stream's last ID is replicated, so IDs
 * increase even if this leader's clock is behind. Returns false after replying with an
 * error. */
static bool id_choose(const struct stream *s, struct add *a)
{
    struct stream_id least = s->head.last;

    if (!stream_id_next(&least)) return stream_refuse(s->call, ERROR_X_EXHAUSTED);
    if (a->given == GIVEN_NONE && s->call->now.ms > 0) a->id.ms = (uint64_t)s->call->now.ms;
    if (!stream_id_less(a->id, least)) return true;
    if (a->given == GIVEN_ALL || (a->given == GIVEN_MS && a->id.ms != least.ms))
        return stream_refuse(s->call, ERROR_X_ID_BACK);
    a->id = least;
    return true;
}

static struct bytes fields_of_args(struct stream *s, uint32_t at)
{
    const struct command_call *call = s->call;
    struct buf *shape = &s->e.field;

    shape->len = 0;
    for (uint32_t i = at; i < call->n_args; i += 2)
        buf_put_blob(shape, call->args[i]);
    stream_fields_begin(&s->value, buf_bytes(shape));
    for (uint32_t i = at + 1; i < call->n_args; i += 2)
        stream_fields_put(&s->value, call->args[i], i + 1 == call->n_args);
    return buf_bytes(&s->value);
}

void eval_xadd(const struct command_call *call)
{
    struct add a = {0};
    struct stream s;

    if (!add_read(call, &a) || !stream_open(&s, call, call->args[1])) return;
    if (a.must_exist && !stream_exists(&s)) {
        reply_null(call->reply);
    } else if (id_choose(&s, &a)) {
        s.e.is_last = a.trim.by == TRIM_NONE;
        stream_put(&s, &(struct stream_key){.part = PART_ENTRIES, .id = a.id},
                   fields_of_args(&s, a.fields_at));
        if (a.trim.by != TRIM_NONE) trim(&s, &a.trim);
        stream_reply_id(call->reply, a.id);
    }
    stream_close(&s);
}

/* ---- XDEL, XLEN, XRANGE ---- */

void eval_xdel(const struct command_call *call)
{
    struct stream s;

    if (!stream_open(&s, call, call->args[1])) return;
    if (stream_exists(&s))
        stream_remove_all(&s, STREAM_ENTRIES, 2);
    else
        reply_int(call->reply, 0);
    stream_close(&s);
}

void eval_xlen(const struct command_call *call)
{
    struct stream s;

    if (!stream_open(&s, call, call->args[1])) return;
    reply_int(call->reply, (int64_t)s.head.length);
    stream_close(&s);
}

static bool range_read(const struct command_call *call, struct stream_range *range)
{
    int64_t count = INT64_MAX;

    range->backwards = call->command->id == COMMAND_XREVRANGE;
    if (!stream_arg_bound(call, range->backwards ? 3 : 2, false, &range->from) ||
        !stream_arg_bound(call, range->backwards ? 2 : 3, true, &range->to))
        return false;
    for (uint32_t i = 4; i < call->n_args; i += 2) {
        if (!stream_is_option(call, i, "count")) return stream_refuse(call, ERROR_SYNTAX);
        if (!eval_arg_i64(call, i + 1, &count)) return false;
    }
    range->most = count > 0 ? (uint64_t)count : 0;
    return true;
}

void eval_xrange(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    struct stream_range range = {0};
    struct stream s;

    if (!range_read(call, &range) || !stream_open(&s, call, call->args[1])) return;
    if (range.most == 0 && stream_exists(&s))
        reply_null_array(call->reply);
    else
        stream_reply_array_at(call->reply, start, stream_reply_range(&s, &range));
    stream_reply_end(&s, start);
    stream_close(&s);
}

/* ---- XSETID ---- */

struct setid {
    /* The new last ID and MAXDELETEDID. If `deleted` is 0-0, the old value is kept. */
    struct stream_id last, deleted;
    int64_t added; /* ENTRIESADDED, or STREAM_UNKNOWN to keep the old value. */
};

static bool setid_read(const struct command_call *call, struct setid *o)
{
    if (!stream_arg_id(call, 2, &o->last)) return false;
    for (uint32_t i = 3; i < call->n_args; i += 2) {
        if (stream_is_option(call, i, "entriesadded")) {
            if (!eval_arg_i64(call, i + 1, &o->added)) return false;
            if (o->added < 0) return stream_refuse(call, ERROR_X_ADDED);
        } else if (stream_is_option(call, i, "maxdeletedid")) {
            if (!stream_arg_id(call, i + 1, &o->deleted)) return false;
            if (stream_id_less(o->last, o->deleted)) return stream_refuse(call, ERROR_X_SET_GIVEN);
        } else {
            return stream_refuse(call, ERROR_SYNTAX);
        }
    }
    return true;
}

static bool setid_fits(const struct stream *s, const struct setid *o)
{
    if (!stream_exists(s)) return stream_refuse(s->call, ERROR_NO_SUCH_KEY);
    if (stream_id_less(o->last, s->head.deleted))
        return stream_refuse(s->call, ERROR_X_SET_DELETED);
    if (stream_id_less(o->last, stream_last(s->tree, STREAM_ENTRIES)))
        return stream_refuse(s->call, ERROR_X_SET_BACK);
    return o->added == STREAM_UNKNOWN || (uint64_t)o->added >= s->head.length ||
           stream_refuse(s->call, ERROR_X_SET_ADDED);
}

void eval_xsetid(const struct command_call *call)
{
    struct setid o = {.added = STREAM_UNKNOWN};
    struct stream s;

    if (!setid_read(call, &o) || !stream_open(&s, call, call->args[1])) return;
    if (setid_fits(&s, &o)) {
        s.head.last = o.last;
        if (o.added != STREAM_UNKNOWN) s.head.added = (uint64_t)o.added;
        if (!stream_id_equal(o.deleted, STREAM_ID_MIN)) s.head.deleted = o.deleted;
        stream_head_put(&s);
        reply_ok(call->reply);
    }
    stream_close(&s);
}
