/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the commands on a stream's entries: XADD, XTRIM, XDEL, XLEN, XRANGE,
 * XREVRANGE and XSETID. */
#include "data/stream/stream.h"
#include "data/usage/usage.h"

#include "data/collection/bulk.h"
#include "data/collection/crdt_limit.h"

bool stream_open(struct stream *s, const struct command_call *call, struct bytes key)
{
    if (!elements_open(&s->e, call, key, ITEM_STREAM)) return false;
    s->call = call;
    s->tree = &s->e.c.tree;
    s->head = stream_head_decode(s->e.c.head);
    s->value = eval_scratch_buf(call);
    s->reply_error = ERROR_NONE;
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

void stream_put_element(struct stream *s, const struct stream_key *key, struct bytes value)
{
    elements_put_tree_key(&s->e, stream_key_encode(&s->e.field, key), value);
    if (!s->e.is_last_change) s->head = stream_head_decode(s->e.c.head);
}

bool stream_remove_element(struct stream *s, const struct stream_key *key)
{
    const struct bytes field = stream_key_encode(&s->e.field, key);
    struct tree_element element;

    if (!tree_find(s->tree, field, &element)) return false;
    elements_remove_tree_key(&s->e, field);
    s->head = stream_head_decode(s->e.c.head);
    return true;
}

static struct bytes encode_head_effect(struct stream *s)
{
    const struct stream_head head = {.last_id = s->head.last_id,
                                     .max_deleted_id = s->head.max_deleted_id,
                                     .entries_added = s->head.entries_added};

    return stream_head_encode(&s->value, &head);
}

void stream_remove_id_args(struct stream *s, struct stream_key scope, uint32_t at)
{
    const struct command_call *call = s->call;
    int64_t n_removed = 0;

    for (uint32_t i = at; i < call->n_args; i++)
        if (!stream_parse_id_arg(call, i, &scope.id)) return;
    for (uint32_t i = at; i < call->n_args; i++)
        n_removed += stream_id_parse(call->args[i], &scope.id) && stream_remove_element(s, &scope);
    reply_int(call->reply, n_removed);
}

/* Converts a stored stream element to the value of the PUT effect that would create it. */
static struct bytes element_to_effect_value(struct elements *e, enum tree_part part,
                                            const struct tree_element *element, struct buf *scratch)
{
    struct buf *stored = &e->field;

    stored->len = 0;
    elements_read_value(e, element, stored);
    return stream_element_effect_value(&e->c, part, buf_bytes(stored), scratch);
}

bool stream_has_element(struct elements *e, uint64_t rank, struct bytes field, struct bytes value)
{
    struct buf scratch = eval_scratch_buf(e->call);
    struct tree_element element;

    (void)rank;
    if (field.at[0] == PART_HEAD) {
        const struct stream_head a = stream_head_decode(e->c.head);
        const struct stream_head b = stream_head_decode(value);
        return stream_id_equal(a.last_id, b.last_id) &&
               stream_id_equal(a.max_deleted_id, b.max_deleted_id) &&
               a.entries_added == b.entries_added;
    }
    const bool has = tree_find(&e->c.tree, field, &element) &&
                     bytes_equal(element_to_effect_value(e, field.at[0], &element, &scratch),
                                 value);
    buf_free(&scratch);
    return has;
}

bool stream_copy_to_result(struct result_set *g, struct bytes key, enum item_type type)
{
    struct tree_element element;
    struct tree_iter w;
    struct stream s;

    (void)type;
    if (!stream_open(&s, g->call, key)) return false;
    tree_seek_rank(&w, s.tree, 0);
    while (g->error == ERROR_NONE && tree_next(&w, &element)) {
        const enum tree_part part = element.key.at[0];
        if (part != PART_OWNED && part != PART_HEAD)
            result_set_add(g, element.key, element_to_effect_value(&s.e, part, &element, &s.value));
    }
    tree_iter_close(&w);
    result_set_add(g, STREAM_HEAD_FIELD, encode_head_effect(&s));
    stream_close(&s);
    return true;
}

/* ---- Trimming ---- */

enum { TRIM_LIMIT_DEFAULT = 100 * STREAM_NODE_ENTRIES };

struct trim_options {
    enum { TRIM_NONE = 0, TRIM_MAXLEN, TRIM_MINID } by;
    int64_t length;
    struct stream_id id;
    bool approximate, has_limit;
    enum reference_policy policy;
    int64_t limit; /* The LIMIT option; 0 means unlimited. */
};

/* Parses "<MAXLEN | MINID> [= | ~] threshold" at argument *at, and leaves *at on the
 * threshold. */
static bool parse_trim_threshold(const struct command_call *call, uint32_t *at,
                                 struct trim_options *t)
{
    if (t->by != TRIM_NONE) return eval_fail(call, ERROR_X_TRIM_BOTH);
    t->by = bytes_equal_nocase(call->args[(*at)++], "maxlen") ? TRIM_MAXLEN : TRIM_MINID;
    t->approximate = stream_is_option(call, *at, "~");
    *at += t->approximate || stream_is_option(call, *at, "=");
    if (t->by == TRIM_MINID) return stream_parse_id_arg(call, *at, &t->id);
    return eval_parse_int_arg(call, *at, &t->length) &&
           (t->length >= 0 || eval_fail(call, ERROR_X_MAXLEN));
}

/* Parses the trimming options, and advances *at to the first other argument. */
static bool parse_trim_options(const struct command_call *call, uint32_t *at,
                               struct trim_options *t)
{
    for (;; ++*at) {
        if (stream_is_option(call, *at, "maxlen") || stream_is_option(call, *at, "minid")) {
            if (!parse_trim_threshold(call, at, t)) return false;
        } else if (stream_is_option(call, *at, "limit")) {
            if (!eval_parse_int_arg(call, ++*at, &t->limit)) return false;
            if (t->limit < 0) return eval_fail(call, ERROR_X_LIMIT);
            t->has_limit = true;
        } else if (*at == call->n_args || t->policy != REFERENCES_UNSPECIFIED ||
                   (t->policy = stream_parse_reference_policy(call->args[*at])) ==
                       REFERENCES_UNSPECIFIED) {
            return true;
        }
    }
}

static bool check_trim_options(const struct command_call *call, const struct trim_options *t)
{
    if (t->by == TRIM_NONE && t->limit > 0) return eval_fail(call, ERROR_X_LIMIT_ALONE);
    if (t->by == TRIM_NONE && call->command->id == COMMAND_XTRIM)
        return eval_fail(call, ERROR_X_TRIM_NONE);
    return !t->has_limit || t->approximate || eval_fail(call, ERROR_X_LIMIT_EXACT);
}

static uint64_t count_excess_entries(struct stream *s, const struct trim_options *t)
{
    const struct stream_key key = {.part = PART_ENTRIES, .id = t->id};
    const uint64_t length = s->head.length;

    if (t->by == TRIM_MAXLEN)
        return length > (uint64_t)t->length ? length - (uint64_t)t->length : 0;
    return tree_rank(s->tree, stream_key_encode(&s->value, &key)) - (s->tree->count - length);
}

/* For trimming with "~", rounds `n` down to roughly the size of whole Redis stream nodes.
 * Most XADDs on a capped stream then trim nothing and need only one effect. */
static uint64_t round_down_to_nodes(const struct stream *s, const struct trim_options *t,
                                    uint64_t n)
{
    const uint64_t limit = t->has_limit ? (uint64_t)t->limit : TRIM_LIMIT_DEFAULT;
    uint64_t node = STREAM_NODE_ENTRIES;
    struct stream_walk w;

    if (limit > 0 && n > limit) n = limit;
    /* As in Redis, DELREF and ACKED examine single entries, so rounding would save nothing. */
    if (n == 0 || n == s->head.length || stream_policy_examines_groups(t->policy)) return n;
    stream_seek(&w, s->tree, &STREAM_ENTRIES);
    const size_t len = stream_walk_next(&w) ? stream_entry_without_dot(w.element.value).len : 0;
    if (len > STREAM_NODE_BYTES / STREAM_NODE_ENTRIES) node = STREAM_NODE_BYTES / len;
    stream_walk_end(&w);
    return node > 0 ? n - n % node : n;
}

static uint64_t count_entries_to_trim(struct stream *s, const struct trim_options *t)
{
    return t->approximate ? round_down_to_nodes(s, t, count_excess_entries(s, t))
                          : count_excess_entries(s, t);
}

static struct reference_trim describe_reference_trim(struct stream *s, const struct trim_options *t)
{
    const bool is_by_length = t->by == TRIM_MAXLEN;

    return (struct reference_trim){
        .policy = t->policy,
        .max_removed = count_entries_to_trim(s, t),
        .max_examined = is_by_length ? UINT64_MAX : count_excess_entries(s, t),
        .is_by_length = is_by_length,
    };
}

/* Returns whether the stream can be trimmed after `n_added` more entries. If not, replies with an
 * error. */
static bool check_trim(struct stream *s, const struct trim_options *t, uint64_t n_added)
{
    if (t->by == TRIM_NONE) return true;
    if (s->call->is_multi_master && !elements_check_pop(&s->e, count_entries_to_trim(s, t)))
        return false;
    if (LIKELY(!stream_policy_examines_groups(t->policy))) return true;
    struct reference_trim trim = describe_reference_trim(s, t);
    if (trim.is_by_length && s->head.length >= (uint64_t)t->length) trim.max_removed += n_added;
    return stream_check_reference_trim(s, &trim);
}

static uint64_t trim_stream(struct stream *s, const struct trim_options *t)
{
    if (UNLIKELY(stream_policy_examines_groups(t->policy))) {
        const struct reference_trim trim = describe_reference_trim(s, t);
        return trim.max_removed == 0 ? 0 : stream_trim_by_references(s, &trim);
    }
    const uint64_t first = s->tree->count - s->head.length;
    const uint64_t n = count_entries_to_trim(s, t);

    elements_remove_range(&s->e, first, first + n);
    s->head = stream_head_decode(s->e.c.head);
    return n;
}

void eval_xtrim(const struct command_call *call)
{
    struct trim_options t = {0};
    struct stream s;
    uint32_t at = 2;

    if (!parse_trim_options(call, &at, &t)) return;
    if (!eval_require(call, at == call->n_args, ERROR_SYNTAX)) return;
    if (!check_trim_options(call, &t) || !stream_open(&s, call, call->args[1])) return;
    if (check_trim(&s, &t, 0)) reply_int(call->reply, (int64_t)trim_stream(&s, &t));
    stream_close(&s);
}

/* ---- XADD ---- */

struct xadd_options {
    struct trim_options trim;
    bool must_exist;
    /* The form of the ID argument: "*", "ms-*" or a complete ID. */
    enum { ID_AUTO = 0, ID_AUTO_SEQ, ID_EXPLICIT } id_form;
    struct stream_id id;
    uint32_t fields_at;
};

static bool parse_xadd_id(struct bytes text, struct xadd_options *a)
{
    if (bytes_equal(text, BYTES_OF("*"))) return true;
    a->id_form = ID_EXPLICIT;
    if (text.len > 2 && text.at[text.len - 1] == '*' &&
        memchr(text.at, '-', text.len) == text.at + text.len - 2) {
        a->id_form = ID_AUTO_SEQ;
        text.len -= 2;
    }
    return stream_id_parse(text, &a->id);
}

static bool parse_xadd_args(const struct command_call *call, struct xadd_options *a)
{
    /* Maximum number of bytes that a DUMP payload adds to each field name or value of a
     * stream entry. */
    enum { FRAME_BYTES = 10 };
    uint64_t bytes = 0;
    uint32_t at = 2;

    for (;; at++) {
        if (!parse_trim_options(call, &at, &a->trim)) return false;
        if (at == call->n_args || !bytes_equal_nocase(call->args[at], "nomkstream")) break;
        a->must_exist = true;
    }
    if (at < call->n_args && !parse_xadd_id(call->args[at], a)) return eval_fail(call, ERROR_X_ID);
    if (!check_trim_options(call, &a->trim)) return false;
    a->fields_at = ++at;
    if (!eval_require_arity(call, at < call->n_args && (call->n_args - at) % 2 == 0)) return false;
    if (a->id_form == ID_EXPLICIT && stream_id_equal(a->id, STREAM_ID_MIN))
        return eval_fail(call, ERROR_X_ID_ZERO);
    for (; at < call->n_args; at++)
        bytes += call->args[at].len + FRAME_BYTES;
    if (call->is_multi_master && bytes > CRDT_COLLECTION_ELEMENT_MAX)
        return eval_fail(call, ERROR_MANY_VALUE);
    if (a->id_form != ID_AUTO) usage_record(call->usage, call->command->id, USAGE_EXPLICIT_ID);
    if (call->strict && !call->is_import && a->id_form != ID_AUTO)
        return eval_fail(call, ERROR_STRICT_ID);
    return bytes <= ELEMENT_VALUE_MAX || eval_fail(call, ERROR_X_ENTRY_LONG);
}

/* Raises `id` to the next ID that no other writer of a MODE multi shard generates. The low bits of
 * the sequence number are 13 bits of the writer's server ID and 21 bits of its random part. The
 * high bits count within a millisecond; when they are used up, the ID moves to the next
 * millisecond. The number stays below 10^14, because Lua converts only 14 digits to text. Returns
 * false if there is no such ID. */
static bool raise_to_own_id(const struct view *view, struct stream_id *id)
{
    enum { RANDOM_BITS = 21, SERVER_BITS = 13, IDS_PER_MS = 4096 };
    const uint64_t step = UINT64_C(1) << (SERVER_BITS + RANDOM_BITS);
    const uint64_t writer = view->multi_master->next_writer(view->ctx);
    const uint64_t own = (writer >> 32 << RANDOM_BITS | writer % (1 << RANDOM_BITS)) % step;
    const uint64_t count = id->seq / step + (id->seq % step > own);

    if (count < IDS_PER_MS) {
        id->seq = count * step + own;
        return true;
    }
    id->seq = own;
    return id->ms++ < UINT64_MAX;
}

/* Chooses or validates the ID of a new entry. The stream's last ID is replicated, so IDs
 * increase even if this leader's clock is behind. Returns false after replying with an
 * error. */
static bool choose_entry_id(const struct stream *s, struct xadd_options *a)
{
    const struct view *view = s->call->view;
    const bool needs_own_id = s->call->is_multi_master && a->id_form == ID_AUTO;
    struct stream_id min_id = s->head.last_id;

    if (needs_own_id) view->multi_master->raise_to_last_id(view->ctx, s->e.key, &min_id);
    if (!stream_id_increment(&min_id)) return eval_fail(s->call, ERROR_X_EXHAUSTED);
    if (a->id_form == ID_AUTO && s->call->now.ms > 0) a->id.ms = (uint64_t)s->call->now.ms;
    if (stream_id_less(a->id, min_id)) {
        if (a->id_form == ID_EXPLICIT || (a->id_form == ID_AUTO_SEQ && a->id.ms != min_id.ms))
            return eval_fail(s->call, ERROR_X_ID_BACK);
        a->id = min_id;
    }
    return !needs_own_id || raise_to_own_id(view, &a->id) || eval_fail(s->call, ERROR_X_EXHAUSTED);
}

static struct bytes encode_field_args(struct stream *s, uint32_t at)
{
    const struct command_call *call = s->call;
    struct buf *shape = &s->e.field;

    shape->len = 0;
    for (uint32_t i = at; i < call->n_args; i += 2)
        buf_put_blob(shape, call->args[i]);
    stream_fields_begin(&s->value, buf_bytes(shape));
    for (uint32_t i = at + 1; i < call->n_args; i += 2)
        stream_fields_append_value(&s->value, call->args[i], i + 1 == call->n_args);
    return buf_bytes(&s->value);
}

void eval_xadd(const struct command_call *call)
{
    struct xadd_options a = {0};
    struct stream s;

    if (!parse_xadd_args(call, &a) || !stream_open(&s, call, call->args[1])) return;
    if (a.must_exist && !stream_exists(&s)) {
        reply_null(call->reply);
    } else if (choose_entry_id(&s, &a) && check_trim(&s, &a.trim, 1)) {
        s.e.is_last_change = a.trim.by == TRIM_NONE;
        stream_put_element(&s, &(struct stream_key){.part = PART_ENTRIES, .id = a.id},
                           encode_field_args(&s, a.fields_at));
        if (a.trim.by != TRIM_NONE) trim_stream(&s, &a.trim);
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
        stream_remove_id_args(&s, STREAM_ENTRIES, 2);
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

static bool parse_xrange_args(const struct command_call *call, struct stream_range *range)
{
    int64_t count = INT64_MAX;

    range->backwards = call->command->id == COMMAND_XREVRANGE;
    if (!stream_parse_range_arg(call, range->backwards ? 3 : 2, false, &range->from) ||
        !stream_parse_range_arg(call, range->backwards ? 2 : 3, true, &range->to))
        return false;
    for (uint32_t i = 4; i < call->n_args; i += 2) {
        if (!stream_is_option(call, i, "count")) return eval_fail(call, ERROR_SYNTAX);
        if (!eval_parse_int_arg(call, i + 1, &count)) return false;
    }
    range->max_entries = count > 0 ? (uint64_t)count : 0;
    return true;
}

void eval_xrange(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    struct stream_range range = {0};
    struct stream s;

    if (!parse_xrange_args(call, &range) || !stream_open(&s, call, call->args[1])) return;
    if (range.max_entries == 0 && stream_exists(&s))
        reply_null_array(call->reply);
    else
        stream_reply_insert_array(call->reply, start, stream_reply_range(&s, &range));
    stream_reply_finish(&s, start);
    stream_close(&s);
}

/* ---- XSETID ---- */

struct xsetid_options {
    /* If `max_deleted_id` is 0-0, the old value is kept. */
    struct stream_id last_id, max_deleted_id;
    int64_t entries_added; /* STREAM_UNKNOWN keeps the old value. */
};

static bool parse_xsetid_args(const struct command_call *call, struct xsetid_options *o)
{
    if (!stream_parse_id_arg(call, 2, &o->last_id)) return false;
    for (uint32_t i = 3; i < call->n_args; i += 2) {
        if (stream_is_option(call, i, "entriesadded")) {
            if (!eval_parse_int_arg(call, i + 1, &o->entries_added)) return false;
            if (o->entries_added < 0) return eval_fail(call, ERROR_X_ADDED);
        } else if (stream_is_option(call, i, "maxdeletedid")) {
            if (!stream_parse_id_arg(call, i + 1, &o->max_deleted_id)) return false;
            if (stream_id_less(o->last_id, o->max_deleted_id))
                return eval_fail(call, ERROR_X_SET_GIVEN);
        } else {
            return eval_fail(call, ERROR_SYNTAX);
        }
    }
    return true;
}

static bool check_xsetid(const struct stream *s, const struct xsetid_options *o)
{
    if (!stream_exists(s)) return eval_fail(s->call, ERROR_NO_SUCH_KEY);
    if (stream_id_less(o->last_id, s->head.max_deleted_id))
        return eval_fail(s->call, ERROR_X_SET_DELETED);
    if (stream_id_less(o->last_id, stream_last_id(s->tree, STREAM_ENTRIES)))
        return eval_fail(s->call, ERROR_X_SET_BACK);
    return o->entries_added == STREAM_UNKNOWN || (uint64_t)o->entries_added >= s->head.length ||
           eval_fail(s->call, ERROR_X_SET_ADDED);
}

void eval_xsetid(const struct command_call *call)
{
    struct xsetid_options o = {.entries_added = STREAM_UNKNOWN};
    struct stream s;

    if (!parse_xsetid_args(call, &o) || !stream_open(&s, call, call->args[1])) return;
    if (check_xsetid(&s, &o)) {
        s.head.last_id = o.last_id;
        if (o.entries_added != STREAM_UNKNOWN) s.head.entries_added = (uint64_t)o.entries_added;
        if (!stream_id_equal(o.max_deleted_id, STREAM_ID_MIN))
            s.head.max_deleted_id = o.max_deleted_id;
        stream_put_element(&s, &(struct stream_key){.part = PART_HEAD}, encode_head_effect(&s));
        reply_ok(call->reply);
    }
    stream_close(&s);
}
