/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the list commands.
 *
 * The elements of a list are ordered by their tree keys, called sort keys here. A push uses an
 * 8-byte number that is one less than the first element's or one more than the last element's.
 * LINSERT uses a sort key between two neighbours, which always exists because a sort key can be
 * longer than 8 bytes. MODE multi chooses that sort key differently (multi/list_position.h). */
#include "data/collection/commands/list.h"

#include "base/check.h"
#include "base/hex.h"
#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/feed/change.h"
#include "data/multi/list_position.h"
#include "data/type.h"

enum {
    NUMBER_BYTES = 8,
    /* Repeated inserts at one position make sort keys longer. If a sort key exceeds SORT_KEY_MAX
     * bytes, the surrounding elements get new, shorter sort keys. Each time that range of elements
     * is doubled, the new sort keys must be another SORT_KEY_STEP bytes shorter, so that large
     * ranges are rarely renumbered. */
    SORT_KEY_MAX = 256,
    SORT_KEY_STEP = 8,
    /* When an insert makes the sort keys of list elements too long, at least this many
     * elements on each side of the insert get new sort keys. */
    RENUMBER_SIDE_MIN = 16,
    /* MODE multi cannot renumber elements, so its sort keys may get much longer. They keep their
     * length when a mirror or a change of mode copies the list. */
    MULTI_SORT_KEY_MAX = 60 << 10,
    STORED_SORT_KEY_MAX = 64 << 10,
};

/* ---- Sort keys ---- */

/* Writes a sort key that lies between the sort keys `low` and `high`. The result is their common
 * prefix plus a byte midway between their next bytes. Where no byte fits between them, the byte of
 * `low` is copied and the search continues at the next byte. Every sort key that starts with the
 * result is also between `low` and `high`. */
static void make_sort_key_between(struct bytes low, struct bytes high, struct buf *out)
{
    size_t at = 0;

    out->len = 0;
    while (at < low.len && at < high.len && low.at[at] == high.at[at])
        buf_put_u8(out, low.at[at++]);
    for (bool bounded = true;; at++) {
        const unsigned from = at < low.len ? low.at[at] : 0;
        const unsigned to = bounded && at < high.len ? high.at[at] : 256;
        if (to - from >= 2) {
            buf_put_u8(out, (uint8_t)(from + (to - from) / 2));
            break;
        }
        buf_put_u8(out, (uint8_t)from);
        if (to != from) bounded = false;
    }
}

/* ---- Single elements ---- */

/* Converts a client's list index to an index from the start of the list (a rank). A
 * negative index counts from the end. Returns false if the index is out of range. */
static bool list_index_to_rank(const struct elements *e, int64_t index, uint64_t *rank)
{
    const int64_t count = (int64_t)elements_count(e);

    if (index < 0) index += count;
    if (index < 0 || index >= count) return false;
    *rank = (uint64_t)index;
    return true;
}

/* Opens the list named by argument `at`. Returns false after replying with an error. */
static bool list_open(struct elements *e, const struct command_call *call, uint32_t at)
{
    return elements_open(e, call, call->args[at], ITEM_LIST);
}

/* Implements LPUSH, RPUSH, LPUSHX and RPUSHX. */
void eval_push(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const bool left = id == COMMAND_LPUSH || id == COMMAND_LPUSHX;
    const bool must_exist = id == COMMAND_LPUSHX || id == COMMAND_RPUSHX;
    struct elements e;

    if (!list_open(&e, call, 1)) return;
    const uint32_t n = must_exist && e.item.type == ITEM_NONE ? 0 : call->n_args - 2;
    reply_int(call->reply, (int64_t)(elements_count(&e) + n));
    for (uint32_t i = 0; i < n; i++) {
        e.is_last_change = i + 1 == n;
        list_push(&e, left, call->args[2 + i]);
    }
    elements_close(&e);
}

void eval_lindex(const struct command_call *call)
{
    struct elements e;
    struct tree_iter w;
    int64_t index = 0;
    uint64_t rank;

    if (!list_open(&e, call, 1)) return;
    if (e.item.type != ITEM_NONE && !parse_i64(call->args[2], &index)) {
        eval_reply_error(call, ERROR_NOT_INT);
    } else if (!list_index_to_rank(&e, index, &rank)) {
        reply_null(call->reply);
    } else {
        const struct tree_element element = elements_at_rank(&e, rank, &w);

        if (elements_check_reply_space(&e, call->reply->out->len, element.value.len))
            elements_reply_value(&e, call->reply, &element);
        tree_iter_close(&w);
    }
    elements_close(&e);
}

void eval_lset(const struct command_call *call)
{
    struct elements e;
    struct tree_iter w;
    int64_t index;
    uint64_t rank;

    if (!list_open(&e, call, 1)) return;
    if (e.item.type == ITEM_NONE) {
        eval_reply_error(call, ERROR_NO_SUCH_KEY);
    } else if (!parse_i64(call->args[2], &index)) {
        eval_reply_error(call, ERROR_NOT_INT);
    } else if (!list_index_to_rank(&e, index, &rank)) {
        eval_reply_error(call, ERROR_INDEX_RANGE);
    } else {
        elements_put_tree_key(&e, elements_at_rank(&e, rank, &w).key, call->args[3]);
        tree_iter_close(&w);
        reply_ok(call->reply);
    }
    elements_close(&e);
}

/* ---- Ranges ---- */

/* Opens the list for "key first last", and sets *span to the ranks in that range. Returns false
 * after replying with an error. */
static bool open_list_range(struct elements *e, const struct command_call *call,
                            struct rank_span *span)
{
    int64_t first, last;

    if (!eval_parse_int_arg(call, 2, &first) || !eval_parse_int_arg(call, 3, &last) ||
        !list_open(e, call, 1))
        return false;
    *span = elements_clamp_range(e, first, last);
    return true;
}

/* Replies with the list elements at indexes [from, to), last first if `reverse` is set.
 * Returns false if the reply is an error. */
static bool reply_list_range(struct elements *e, uint64_t from, uint64_t to, bool reverse)
{
    const struct command_call *call = e->call;
    const size_t start = call->reply->out->len;
    struct tree_iter w;
    struct tree_element element;
    bool fits = true;

    reply_array(call->reply, to - from);
    tree_seek_rank(&w, &e->c.tree, reverse ? to : from);
    for (uint64_t i = from; i < to && fits; i++) {
        check(reverse ? tree_prev(&w, &element) : tree_next(&w, &element));
        fits = elements_check_reply_space(e, start, element.value.len);
        if (fits) elements_reply_value(e, call->reply, &element);
    }
    tree_iter_close(&w);
    return fits;
}

void eval_lrange(const struct command_call *call)
{
    struct elements e;
    struct rank_span span;

    if (!open_list_range(&e, call, &span)) return;
    reply_list_range(&e, span.from, span.to, false);
    elements_close(&e);
}

void eval_ltrim(const struct command_call *call)
{
    struct elements e;
    struct rank_span kept;

    if (!open_list_range(&e, call, &kept)) return;
    const uint64_t bytes = elements_range_log_bytes(&e, 0, kept.from) +
                           elements_range_log_bytes(&e, kept.to, elements_count(&e));

    if (!elements_check_removal(&e, elements_count(&e) - (kept.to - kept.from), bytes)) return;
    elements_remove_range(&e, kept.to, elements_count(&e));
    elements_remove_range(&e, 0, kept.from);
    reply_ok(call->reply);
    elements_close(&e);
}

/* ---- Popping ---- */

bool list_pop_and_reply(struct elements *e, bool left, uint64_t n)
{
    const uint64_t count = elements_count(e);

    if (n > count) n = count;
    const uint64_t from = left ? 0 : count - n;
    if (!elements_check_pop(e, n) || !reply_list_range(e, from, from + n, !left)) return false;
    elements_remove_range(e, from, from + n);
    return true;
}

void list_pop_one(struct elements *e, bool left, struct buf *copy)
{
    struct tree_iter w;
    const struct tree_element element = elements_at_rank(e, left ? 0 : elements_count(e) - 1, &w);

    if (copy != NULL)
        elements_read_value(e, &element, copy);
    else
        elements_reply_value(e, e->call->reply, &element);
    /* Removing one element by its key is cheaper than elements_remove_range(), which has to look up
     * both ends of a range. */
    if (elements_count(e) > 1)
        elements_remove_tree_key(e, element.key);
    else
        elements_remove_range(e, 0, 1);
    tree_iter_close(&w);
}

/* Implements LPOP and RPOP. */
void eval_pop(const struct command_call *call)
{
    const bool left = call->command->id == COMMAND_LPOP, has_count = call->n_args == 3;
    struct elements e;
    uint64_t n;

    if (!eval_parse_pop_count(call, ERROR_ARITY, &n) || !list_open(&e, call, 1)) return;
    if (e.item.type == ITEM_NONE) {
        (has_count ? reply_null_array : reply_null)(call->reply);
    } else if (has_count) {
        list_pop_and_reply(&e, left, n);
    } else {
        e.is_last_change = true;
        list_pop_one(&e, left, NULL);
    }
    elements_close(&e);
}

/* Implements LMOVE and RPOPLPUSH. */
void eval_lmove(const struct command_call *call)
{
    bool from_left = false, to_left = true;
    struct elements source, target;
    struct buf value = eval_scratch_buf(call);

    if (call->command->id == COMMAND_LMOVE && (!list_parse_side(call->args[3], &from_left) ||
                                               !list_parse_side(call->args[4], &to_left))) {
        eval_reply_error(call, ERROR_SYNTAX);
        return;
    }
    if (!list_open(&source, call, 1)) return;
    if (source.item.type == ITEM_NONE) {
        reply_null(call->reply);
    } else if (list_open(&target, call, 2)) {
        /* The target is opened first, so that a wrong type fails before the source is changed. */
        const int64_t expires_at_ms = target.item.expires_at_ms;
        elements_close(&target);
        list_pop_one(&source, from_left, &value);
        check(list_open(&target, call, 2));
        list_push(&target, to_left, buf_bytes(&value));
        /* Rotating a one-element list deletes and recreates the key, so restore its
         * TTL. */
        if (target.item.expires_at_ms != expires_at_ms)
            eval_set_expiry(call, target.key, expires_at_ms);
        elements_close(&target);
        reply_bulk(call->reply, buf_bytes(&value));
    }
    elements_close(&source);
    buf_free(&value);
}

bool list_parse_side(struct bytes word, bool *left)
{
    *left = bytes_equal_nocase(word, "left");
    return *left || bytes_equal_nocase(word, "right");
}

/* ---- Searching by value ---- */

static bool element_equals(const struct elements *e, const struct tree_element *element,
                           struct bytes value)
{
    struct buf read = eval_scratch_buf(e->call);

    if (element->value.len != value.len) return false;
    if (element->value.at != NULL || value.len == 0) return bytes_equal(element->value, value);
    elements_read_value(e, element, &read);
    const bool same = bytes_equal(buf_bytes(&read), value);
    buf_free(&read);
    return same;
}

/* Reads the next list element, or the previous one if `backwards` is set, and increments
 * *n_scanned. Returns false at the end of the list. */
static bool read_next_counted(struct tree_iter *w, bool backwards, uint64_t *n_scanned,
                              struct tree_element *out)
{
    if (!(backwards ? tree_prev(w, out) : tree_next(w, out))) return false;
    ++*n_scanned;
    return true;
}

/* Converts the bitmap `m` from offsets that count from the end of the list to indexes that count
 * from the start (ranks). Only the last `n_scanned` elements can be marked. */
static void reverse_marks(const struct elements *e, struct rank_bitmap *m, uint64_t n_scanned)
{
    struct rank_bitmap ranks = {elements_count(e) - n_scanned, eval_scratch_buf(e->call), 0};

    for (uint64_t offset = 0; rank_bitmap_next(m, &offset); offset++)
        rank_bitmap_add(&ranks, n_scanned - 1 - offset);
    buf_free(&m->bits);
    *m = ranks;
}

void eval_lrem(const struct command_call *call)
{
    struct rank_bitmap m = {.bits = eval_scratch_buf(call)};
    struct elements e;
    struct tree_element element;
    struct tree_iter w;
    int64_t count_arg;
    uint64_t n_scanned = 0, key_bytes = 0;

    if (!eval_parse_int_arg(call, 2, &count_arg) || !list_open(&e, call, 1)) return;
    const bool backwards = count_arg < 0;
    const uint64_t limit = count_arg == 0 ? UINT64_MAX
                           : backwards    ? -(uint64_t)count_arg
                                          : (uint64_t)count_arg;
    tree_seek_rank(&w, &e.c.tree, backwards ? elements_count(&e) : 0);
    while (m.n < limit && read_next_counted(&w, backwards, &n_scanned, &element)) {
        if (!element_equals(&e, &element, call->args[3])) continue;
        rank_bitmap_add(&m, n_scanned - 1);
        key_bytes += element.key.len;
    }
    tree_iter_close(&w);
    if (backwards) reverse_marks(&e, &m, n_scanned);
    const bool is_all = m.n == elements_count(&e);
    const enum error_code error = is_all ? ERROR_NONE : bulk_check_removal(&e, m.n, key_bytes);
    if (eval_require_ok(call, error)) {
        if (is_all)
            elements_remove_range(&e, 0, m.n);
        else
            bulk_remove_marked(&e, &m);
        reply_int(call->reply, (int64_t)m.n);
    }
    elements_close(&e);
    buf_free(&m.bits);
}

/* Writes a sort key that lies after the element at index `from` - 1 and before the element at index
 * `to`. */
static void make_sort_key_for_gap(const struct elements *e, uint64_t from, uint64_t to,
                                  struct buf *out)
{
    struct buf low = eval_scratch_buf(e->call);
    struct tree_iter w;

    if (from == 0 || to == elements_count(e)) {
        out->len = 0;
        tree_key_append_list_position(out, list_number_for_push(e, from == 0));
        return;
    }
    buf_set(&low, elements_at_rank(e, from - 1, &w).key);
    tree_iter_close(&w);
    const struct bytes high = elements_at_rank(e, to, &w).key;

    if (e->call->is_multi_master)
        list_position_between(buf_bytes(&low), high, out);
    else
        make_sort_key_between(buf_bytes(&low), high, out);
    tree_iter_close(&w);
    buf_free(&low);
    /* Pad the sort key to a full 8-byte number. If this element becomes the first or
     * last, a push computes the next sort key from that number. */
    while (out->len < 1 + NUMBER_BYTES)
        buf_put_u8(out, 0x80);
}

/* Renumbers the list elements at indexes [from, to): removes them and inserts them again
 * with sort keys that consist of the prefix `prefix` and a counter. */
static void renumber_elements(struct elements *e, uint64_t from, uint64_t to, struct buf *prefix)
{
    const struct command_call *call = e->call;
    const int64_t expires_at_ms = e->item.expires_at_ms;
    const size_t prefix_len = prefix->len;
    struct buf values = eval_scratch_buf(call);
    struct tree_iter w;
    struct tree_element element;
    struct bytes value;
    uint32_t nth = 0;

    tree_seek_rank(&w, &e->c.tree, from);
    for (uint64_t i = from; i < to && tree_next(&w, &element); i++) {
        buf_put_varint(&values, element.value.len);
        elements_read_value(e, &element, &values);
    }
    tree_iter_close(&w);
    elements_remove_range(e, from, to);
    for (struct cursor in = cursor_of(buf_bytes(&values)); get_blob(&in, &value);) {
        prefix->len = prefix_len;
        store_u32be(buf_extend(prefix, sizeof nth), ++nth);
        elements_put_tree_key(e, buf_bytes(prefix), value);
    }
    /* If the range was the whole list, removing and reinserting the elements has deleted
     * and recreated the key. Restore the key's TTL in that case. */
    if (e->item.expires_at_ms != expires_at_ms) eval_set_expiry(call, e->key, expires_at_ms);
    buf_free(&values);
}

/* Shortens the sort keys around index `rank` after repeated inserts have made them too long.
 * Renumbers the smallest range of elements that allows short enough sort keys. That range has about
 * as many elements as were inserted there, regardless of the list's length. */
static void shorten_sort_keys(struct elements *e, uint64_t rank, struct buf *sort_key)
{
    const uint64_t count = elements_count(e);
    size_t max_len = SORT_KEY_MAX;

    for (uint64_t side = RENUMBER_SIDE_MIN;; side *= 2) {
        const uint64_t from = rank > side ? rank - side : 0;
        const uint64_t to = count - rank > side ? rank + side : count;

        max_len -= max_len > 2 * SORT_KEY_STEP ? SORT_KEY_STEP : 0;
        make_sort_key_for_gap(e, from, to, sort_key);
        if (sort_key->len + sizeof(uint32_t) > max_len) continue;
        renumber_elements(e, from, to, sort_key);
        return;
    }
}

/* Inserts an element at index `rank`. Returns false after replying with an error. */
static bool insert_at_rank(struct elements *e, uint64_t rank, struct bytes value)
{
    struct buf sort_key = eval_scratch_buf(e->call);

    make_sort_key_for_gap(e, rank, rank, &sort_key);
    if (sort_key.len > SORT_KEY_MAX && !e->call->is_multi_master) {
        shorten_sort_keys(e, rank, &sort_key);
        make_sort_key_for_gap(e, rank, rank, &sort_key);
    }
    const bool fits = sort_key.len <= MULTI_SORT_KEY_MAX;
    if (fits) elements_put_tree_key(e, buf_bytes(&sort_key), value);
    buf_free(&sort_key);
    return fits || eval_fail(e->call, ERROR_MANY_POSITION);
}

void eval_linsert(const struct command_call *call)
{
    const bool is_after = bytes_equal_nocase(call->args[2], "after");
    struct elements e;
    struct tree_element element;
    struct tree_iter w;
    uint64_t n_scanned = 0;
    bool found = false;

    if (!eval_require(call, is_after || bytes_equal_nocase(call->args[2], "before"), ERROR_SYNTAX))
        return;
    if (!list_open(&e, call, 1)) return;
    tree_seek_rank(&w, &e.c.tree, 0);
    while (!found && read_next_counted(&w, false, &n_scanned, &element))
        found = element_equals(&e, &element, call->args[3]);
    tree_iter_close(&w);
    if (!found)
        reply_int(call->reply, e.item.type == ITEM_NONE ? 0 : -1);
    else if (insert_at_rank(&e, n_scanned - !is_after, call->args[4]))
        reply_int(call->reply, (int64_t)elements_count(&e));
    elements_close(&e);
}

/* ---- LPOS ---- */

struct lpos_options {
    int64_t rank, count, maxlen;
    bool has_count;
};

static enum error_code parse_lpos_options(const struct command_call *call, struct lpos_options *s)
{
    *s = (struct lpos_options){.rank = 1, .count = 1};
    for (uint32_t i = 3; i < call->n_args; i += 2) {
        const struct bytes word = call->args[i];

        if (i + 1 == call->n_args) return ERROR_SYNTAX;
        if (bytes_equal_nocase(word, "rank")) {
            if (!parse_i64(call->args[i + 1], &s->rank)) return ERROR_NOT_INT;
            if (s->rank == INT64_MIN) return ERROR_RANGE_SIGNED;
            if (s->rank == 0) return ERROR_RANK_ZERO;
        } else if (bytes_equal_nocase(word, "count")) {
            s->has_count = true;
            if (!parse_i64(call->args[i + 1], &s->count) || s->count < 0) return ERROR_COUNT_BELOW;
        } else if (bytes_equal_nocase(word, "maxlen")) {
            if (!parse_i64(call->args[i + 1], &s->maxlen) || s->maxlen < 0)
                return ERROR_MAXLEN_BELOW;
        } else {
            return ERROR_SYNTAX;
        }
    }
    return ERROR_NONE;
}

void eval_lpos(const struct command_call *call)
{
    struct buf found_buf = eval_scratch_buf(call);
    struct reply found = {&found_buf, call->reply->version};
    struct elements e;
    struct tree_element element;
    struct tree_iter w;
    struct lpos_options s;
    uint64_t n_found = 0, n_scanned = 0;

    enum error_code error = parse_lpos_options(call, &s);
    if (!eval_require_ok(call, error) || !list_open(&e, call, 1)) return;
    const uint64_t count = elements_count(&e);
    const bool backwards = s.rank < 0;
    const uint64_t limit = s.count == 0 ? UINT64_MAX : (uint64_t)s.count;
    uint64_t skip = (uint64_t)(backwards ? -s.rank : s.rank) - 1;
    tree_seek_rank(&w, &e.c.tree, backwards ? count : 0);
    while (error == ERROR_NONE && n_found < limit &&
           (s.maxlen == 0 || n_scanned < (uint64_t)s.maxlen) &&
           read_next_counted(&w, backwards, &n_scanned, &element)) {
        if (!element_equals(&e, &element, call->args[2])) continue;
        if (skip > 0) {
            skip--;
            continue;
        }
        reply_int(&found, (int64_t)(backwards ? count - n_scanned : n_scanned - 1));
        n_found++;
        error = eval_check_reply_capacity(call, found_buf.len);
    }
    tree_iter_close(&w);
    elements_close(&e);
    if (eval_require_ok(call, error)) {
        if (s.has_count)
            reply_array(call->reply, n_found);
        else if (n_found == 0)
            reply_null(call->reply);
        buf_put(call->reply->out, found_buf.at, found_buf.len);
    }
    buf_free(&found_buf);
}

/* ---- The data type ---- */

static bool is_valid_sort_key(struct bytes key)
{
    return key.at[0] == PART_LIST && key.len >= 1 + NUMBER_BYTES && key.len <= STORED_SORT_KEY_MAX;
}

static bool accepts_effect(const struct collection *c, const struct effect *e)
{
    (void)c;
    return is_valid_sort_key(e->field);
}

static bool translate_for_feed(const struct effect *e, struct feed_change *c)
{
    c->field_kind = FEED_FIELD_TREE_KEY;
    c->field = e->field;
    return true;
}

/* Appends an element's position in hexadecimal. Positions sort in list order. */
static bool put_feed_tree_key(struct buf *out, struct bytes key)
{
    if (key.len == 0 || key.at[0] != PART_LIST) return false;
    buf_put_u8(out, '"');
    hex_encode(out, (struct bytes){key.at + 1, key.len - 1});
    buf_put_u8(out, '"');
    return true;
}

const struct data_type list_type = {
    "list",                                                     /* name */
    "LISTS",                                                    /* heading */
    "quicklist",                                                /* encoding */
    "LLEN",                                                     /* length_command */
    TYPE_HAS_VALUES | TYPE_REMOVES_BATCHES | TYPE_HAS_LISTPACK, /* flags */
    KIND_LIST,                                                  /* dump_kind */
    ERROR_NONE,                                                 /* leaderless_error */
    0,                                                          /* feature_level */
    {
        PART_BIT(PART_LIST),              /* parts */
        PART_LIST,                        /* range_part */
        collection_is_valid,              /* is_valid_record */
        collection_plain_effect_is_valid, /* is_valid_effect */
        accepts_effect,                   /* accepts_effect */
        collection_apply_plain,           /* apply */
        bulk_gather_elements,             /* copy */
        dump_elements_payload,            /* dump */
        rdb_decode_elements,              /* decode */
        restore_has_element,              /* has_element */
        rdb_split_elements,               /* split */
        &elements_backup,                 /* backup */
    },
    {
        translate_for_feed, /* translate */
        1,                  /* range_key_bytes_min */
        put_feed_tree_key,  /* put_tree_key */
        NULL,               /* put_members */
        NULL,               /* edits */
    },
    {
        is_valid_sort_key, /* is_valid_field */
        NULL,              /* is_valid_value */
        NULL,              /* merge_versions */
        NULL,              /* add_increments */
    },
};
