/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the list commands.
 *
 * The elements of a list are ordered by their tree keys, called places here. A push uses
 * an 8-byte number that is one less than the first element's or one more than the last
 * element's. LINSERT uses a place between two neighbours, which always exists because a
 * place can be longer than 8 bytes. */
#include "data/collection/list.h"

#include "base/check.h"
#include "base/text.h"
#include "data/collection/bulk.h"

enum {
    NUMBER_BYTES = 8,
    /* A place is the sort key of a list element, and repeated inserts at one spot make
     * places longer. If a place exceeds PLACE_MAX bytes, the surrounding elements get
     * new, shorter places. Each time that range of elements is doubled, the new places
     * must be another PLACE_STEP bytes shorter, so that large ranges are rarely
     * renumbered. */
    PLACE_MAX = 256,
    PLACE_STEP = 8,
    /* When an insert makes the sort keys of list elements too long, at least this many
     * elements on each side of the insert get new sort keys. */
    STRETCH_LEAST = 16,
};

/* ---- Places: the sort keys of list elements ---- */

static uint64_t number_of(struct bytes key)
{
    check(key.len >= 1 + NUMBER_BYTES && key.at[0] == PART_LIST);
    return load_u64be(key.at + 1);
}

/* Appends the sort key (place) for a new element before the first element (if `left`) or
 * after the last element. */
static void put_end(const struct elements *e, bool left, struct buf *out)
{
    struct tree_walk w;
    struct element element;
    uint64_t number = PART_MIDDLE;

    tree_seek_rank(&w, &e->c.tree, left ? 0 : elements_count(e));
    if (left ? tree_next(&w, &element) : tree_before(&w, &element))
        number = left ? number_of(element.key) - 1 : number_of(element.key) + 1;
    tree_walk_end(&w);
    part_put_place(out, number);
}

/* Writes a list element's sort key (place) that lies between the sort keys `low` and
 * `high`. The result is their common prefix plus a byte midway between their next bytes.
 * Where no byte fits between them, the byte of `low` is copied and the search continues
 * at the next byte. Every sort key that starts with the result is also between `low` and
 * `high`. */
static void put_between(struct bytes low, struct bytes high, struct buf *out)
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
    /* Pad the sort key to a full 8-byte number. If this element becomes the first or
     * last, a push computes the next sort key from that number. */
    while (out->len < 1 + NUMBER_BYTES)
        buf_put_u8(out, 0x80);
}

/* ---- Single elements ---- */

/* Converts a client's list index to an index from the start of the list (a rank). A
 * negative index counts from the end. Returns false if the index is out of range. */
static bool rank_of(const struct elements *e, int64_t index, uint64_t *rank)
{
    const int64_t count = (int64_t)elements_count(e);

    if (index < 0) index += count;
    if (index < 0 || index >= count) return false;
    *rank = (uint64_t)index;
    return true;
}

static void element_at(const struct elements *e, uint64_t rank, struct tree_walk *w,
                       struct element *out)
{
    tree_seek_rank(w, &e->c.tree, rank);
    check(tree_next(w, out));
}

void list_push(struct elements *e, bool left, struct bytes value)
{
    struct buf place = scratch_new(e->call);

    put_end(e, left, &place);
    elements_put_key(e, buf_bytes(&place), value);
    buf_free(&place);
}

bool list_open(struct elements *e, const struct command_call *call, uint32_t at)
{
    return elements_open(e, call, call->args[at], ITEM_LIST);
}

/* Implements LPUSH, RPUSH, LPUSHX and RPUSHX. */
void eval_push(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const bool left = id == COMMAND_LPUSH || id == COMMAND_LPUSHX;
    const bool only_there = id == COMMAND_LPUSHX || id == COMMAND_RPUSHX;
    struct elements e;

    if (!list_open(&e, call, 1)) return;
    const uint32_t n = only_there && e.item.type == ITEM_NONE ? 0 : call->n_args - 2;
    reply_int(call->reply, (int64_t)(elements_count(&e) + n));
    for (uint32_t i = 0; i < n; i++) {
        e.is_last = i + 1 == n;
        list_push(&e, left, call->args[2 + i]);
    }
    elements_close(&e);
}

void eval_llen(const struct command_call *call)
{
    elements_reply_count(call, ITEM_LIST);
}

void eval_lindex(const struct command_call *call)
{
    struct elements e;
    struct element element;
    struct tree_walk w;
    int64_t index;
    uint64_t rank;

    if (!list_open(&e, call, 1)) return;
    if (e.item.type != ITEM_NONE && !eval_arg_i64(call, 2, &index)) {
        elements_close(&e);
        return;
    }
    if (e.item.type != ITEM_NONE && rank_of(&e, index, &rank)) {
        const size_t start = call->reply->out->len;
        element_at(&e, rank, &w, &element);
        if (elements_room(&e, start, element.value.len)) elements_reply(&e, call->reply, &element);
        tree_walk_end(&w);
    } else {
        reply_null(call->reply);
    }
    elements_close(&e);
}

void eval_lset(const struct command_call *call)
{
    struct elements e;
    struct element element;
    struct tree_walk w;
    int64_t index;
    uint64_t rank;

    if (!list_open(&e, call, 1)) return;
    if (e.item.type == ITEM_NONE) {
        eval_refuse(call, ERROR_NO_SUCH_KEY);
    } else if (eval_arg_i64(call, 2, &index)) {
        if (rank_of(&e, index, &rank)) {
            element_at(&e, rank, &w, &element);
            elements_put_key(&e, element.key, call->args[3]);
            tree_walk_end(&w);
            reply_ok(call->reply);
        } else {
            eval_refuse(call, ERROR_INDEX_RANGE);
        }
    }
    elements_close(&e);
}

/* ---- Ranges ---- */

static bool range_read(const struct command_call *call, int64_t *first, int64_t *last)
{
    return eval_arg_i64(call, 2, first) && eval_arg_i64(call, 3, last);
}

/* Converts a client's inclusive range of list indexes, which may be negative, to the
 * range [*from, *to) counted from the start. Clamps the range as Redis does. An empty
 * range gives *from == *to. */
static void range_bound(const struct elements *e, int64_t first, int64_t last, uint64_t *from,
                        uint64_t *to)
{
    const int64_t count = (int64_t)elements_count(e);

    if (first < 0) first += count;
    if (last < 0) last += count;
    if (first < 0) first = 0;
    if (last >= count) last = count - 1;
    *from = first <= last ? (uint64_t)first : 0;
    *to = first <= last ? (uint64_t)last + 1 : 0;
}

/* Replies with the list elements at indexes [from, to), last first if `reverse` is set.
 * Returns false if the reply is an error. */
static bool reply_range(struct elements *e, uint64_t from, uint64_t to, bool reverse)
{
    const struct command_call *call = e->call;
    const size_t start = call->reply->out->len;
    struct tree_walk w;
    struct element element;
    bool room = true;

    reply_array(call->reply, to - from);
    tree_seek_rank(&w, &e->c.tree, reverse ? to : from);
    for (uint64_t i = from; i < to && room; i++) {
        check(reverse ? tree_before(&w, &element) : tree_next(&w, &element));
        room = elements_room(e, start, element.value.len);
        if (room) elements_reply(e, call->reply, &element);
    }
    tree_walk_end(&w);
    return room;
}

void eval_lrange(const struct command_call *call)
{
    struct elements e;
    int64_t first, last;
    uint64_t from, to;

    if (!range_read(call, &first, &last) || !list_open(&e, call, 1)) return;
    range_bound(&e, first, last, &from, &to);
    reply_range(&e, from, to, false);
    elements_close(&e);
}

void eval_ltrim(const struct command_call *call)
{
    struct elements e;
    int64_t first, last;
    uint64_t from, to;

    if (!range_read(call, &first, &last) || !list_open(&e, call, 1)) return;
    range_bound(&e, first, last, &from, &to);
    const uint64_t bytes = elements_cut_bytes(&e, 0, from) +
                           elements_cut_bytes(&e, to, elements_count(&e));
    if (!elements_may_cut(&e, elements_count(&e) - (to - from), bytes)) return;
    elements_cut(&e, to, elements_count(&e));
    elements_cut(&e, 0, from);
    reply_ok(call->reply);
    elements_close(&e);
}

/* ---- Popping ---- */

bool list_pop(struct elements *e, bool left, uint64_t n)
{
    const uint64_t count = elements_count(e);

    if (n > count) n = count;
    const uint64_t from = left ? 0 : count - n;
    if (!elements_may_pop(e, n) || !reply_range(e, from, from + n, !left)) return false;
    elements_cut(e, from, from + n);
    return true;
}

/* The value is copied, because removing the element invalidates its bytes. */
bool list_take(struct elements *e, bool left, struct buf *value)
{
    const uint64_t count = elements_count(e);
    struct tree_walk w;
    struct element element;

    if (count == 0) return false;
    const uint64_t rank = left ? 0 : count - 1;
    element_at(e, rank, &w, &element);
    elements_read(e, &element, value);
    if (count > 1)
        /* Removing one element by its key is cheaper than elements_cut(), which has to
         * look up both ends of a range. */
        elements_remove_key(e, element.key);
    else
        elements_cut(e, 0, 1);
    tree_walk_end(&w);
    return true;
}

/* Implements LPOP and RPOP. */
void eval_pop(const struct command_call *call)
{
    const bool left = call->command->id == COMMAND_LPOP, many = call->n_args == 3;
    struct elements e;
    int64_t n = 1;

    if (call->n_args > 3) {
        eval_refuse_name(call, ERROR_ARITY);
        return;
    }
    if (many && (!parse_i64(call->args[2], &n) || n < 0)) {
        eval_refuse(call, ERROR_NOT_POSITIVE);
        return;
    }
    if (!list_open(&e, call, 1)) return;
    if (e.item.type == ITEM_NONE) {
        if (many)
            reply_null_array(call->reply);
        else
            reply_null(call->reply);
    } else if (many) {
        list_pop(&e, left, (uint64_t)n);
    } else {
        struct buf value = scratch_new(call);
        e.is_last = true;
        list_take(&e, left, &value);
        reply_bulk(call->reply, buf_bytes(&value));
        buf_free(&value);
    }
    elements_close(&e);
}

/* Implements LMOVE and RPOPLPUSH. */
void eval_lmove(const struct command_call *call)
{
    bool from_left = false, to_left = true;
    struct elements source, target;
    struct buf value = scratch_new(call);

    if (call->command->id == COMMAND_LMOVE &&
        (!list_side(call->args[3], &from_left) || !list_side(call->args[4], &to_left))) {
        eval_refuse(call, ERROR_SYNTAX);
        return;
    }
    if (!list_open(&source, call, 1)) return;
    if (source.item.type == ITEM_NONE) {
        reply_null(call->reply);
        elements_close(&source);
        return;
    }
    /* Open the target first, so that a wrong type fails before the source is changed. */
    if (list_open(&target, call, 2)) {
        const int64_t deadline_ms = target.item.deadline_ms;
        elements_close(&target);
        list_take(&source, from_left, &value);
        check(list_open(&target, call, 2));
        list_push(&target, to_left, buf_bytes(&value));
        /* Rotating a one-element list deletes and recreates the key, so restore its
         * TTL. */
        if (target.item.deadline_ms != deadline_ms)
            eval_key_deadline(call, target.key, deadline_ms);
        elements_close(&target);
        reply_bulk(call->reply, buf_bytes(&value));
    }
    elements_close(&source);
    buf_free(&value);
}

bool list_side(struct bytes word, bool *left)
{
    *left = bytes_equal_nocase(word, "left");
    return *left || bytes_equal_nocase(word, "right");
}

/* ---- Searching by value ---- */

static bool is_value(const struct elements *e, const struct element *element, struct bytes value)
{
    struct buf read = scratch_new(e->call);

    if (element->value.len != value.len) return false;
    if (element->value.at != NULL || value.len == 0) return bytes_equal(element->value, value);
    elements_read(e, element, &read);
    const bool same = bytes_equal(buf_bytes(&read), value);
    buf_free(&read);
    return same;
}

/* Reads the next list element, or the previous one if `back` is set, and increments
 * *looked. Returns false at the end of the list. */
static bool look_on(struct tree_walk *w, bool back, uint64_t *looked, struct element *out)
{
    if (!(back ? tree_before(w, out) : tree_next(w, out))) return false;
    ++*looked;
    return true;
}

/* Converts marks that count from the end of the list to ranks. The marks lie within the
 * last `looked` elements. */
static void reverse_marks(const struct elements *e, struct marks *m, uint64_t looked)
{
    struct marks ranks = {elements_count(e) - looked, scratch_new(e->call), 0};

    for (uint64_t offset = 0; marks_next(m, &offset); offset++)
        marks_add(&ranks, looked - 1 - offset);
    buf_free(&m->bits);
    *m = ranks;
}

void eval_lrem(const struct command_call *call)
{
    struct marks m = {.bits = scratch_new(call)};
    struct elements e;
    struct element element;
    struct tree_walk w;
    int64_t most;
    uint64_t looked = 0, key_bytes = 0;

    if (!eval_arg_i64(call, 2, &most) || !list_open(&e, call, 1)) return;
    const bool back = most < 0;
    const uint64_t limit = most == 0 ? UINT64_MAX : back ? -(uint64_t)most : (uint64_t)most;
    tree_seek_rank(&w, &e.c.tree, back ? elements_count(&e) : 0);
    while (m.n < limit && look_on(&w, back, &looked, &element)) {
        if (!is_value(&e, &element, call->args[3])) continue;
        marks_add(&m, looked - 1);
        key_bytes += element.key.len;
    }
    tree_walk_end(&w);
    if (back) reverse_marks(&e, &m, looked);
    const bool is_all = m.n == elements_count(&e);
    const enum error_code o = is_all ? ERROR_NONE : bulk_removal_refusal(&e, m.n, key_bytes);
    if (o != ERROR_NONE) {
        eval_refuse(call, o);
    } else {
        if (is_all)
            elements_cut(&e, 0, m.n);
        else
            bulk_remove(&e, &m);
        reply_int(call->reply, (int64_t)m.n);
    }
    elements_close(&e);
    buf_free(&m.bits);
}

/* Writes a sort key (place) that lies after the element at index `from` - 1 and before
 * the element at index `to`. */
static void put_place_in(const struct elements *e, uint64_t from, uint64_t to, struct buf *out)
{
    struct buf low = scratch_new(e->call);
    struct tree_walk w;
    struct element element;

    if (from == 0 || to == elements_count(e)) {
        out->len = 0;
        put_end(e, from == 0, out);
        return;
    }
    element_at(e, from - 1, &w, &element);
    buf_put(&low, element.key.at, element.key.len);
    tree_walk_end(&w);
    element_at(e, to, &w, &element);
    put_between(buf_bytes(&low), element.key, out);
    tree_walk_end(&w);
    buf_free(&low);
}

/* Renumbers the list elements at indexes [from, to): removes them and inserts them again
 * with sort keys that consist of the prefix `place` and a counter. */
static void place_anew(struct elements *e, uint64_t from, uint64_t to, struct buf *place)
{
    const struct command_call *call = e->call;
    const int64_t deadline_ms = e->item.deadline_ms;
    const size_t stem = place->len;
    struct buf values = scratch_new(call);
    struct tree_walk w;
    struct element element;
    struct bytes value;
    uint32_t nth = 0;

    tree_seek_rank(&w, &e->c.tree, from);
    for (uint64_t i = from; i < to && tree_next(&w, &element); i++) {
        buf_put_varint(&values, element.value.len);
        elements_read(e, &element, &values);
    }
    tree_walk_end(&w);
    elements_cut(e, from, to);
    for (struct cursor in = cursor_of(buf_bytes(&values)); get_blob(&in, &value);) {
        place->len = stem;
        store_u32be(buf_extend(place, sizeof nth), ++nth);
        elements_put_key(e, buf_bytes(place), value);
    }
    /* If the range was the whole list, removing and reinserting the elements has deleted
     * and recreated the key. Restore the key's TTL in that case. */
    if (e->item.deadline_ms != deadline_ms) eval_key_deadline(call, e->key, deadline_ms);
    buf_free(&values);
}

/* Shortens the sort keys (places) around index `rank` after repeated inserts have made
 * them too long. Renumbers the smallest range of elements that allows short enough sort
 * keys. That range has about as many elements as were inserted there, regardless of the
 * list's length. */
static void make_room(struct elements *e, uint64_t rank, struct buf *place)
{
    const uint64_t count = elements_count(e);
    size_t most = PLACE_MAX;

    for (uint64_t side = STRETCH_LEAST;; side *= 2) {
        const uint64_t from = rank > side ? rank - side : 0;
        const uint64_t to = count - rank > side ? rank + side : count;

        most -= most > 2 * PLACE_STEP ? PLACE_STEP : 0;
        put_place_in(e, from, to, place);
        if (place->len + sizeof(uint32_t) > most) continue;
        place_anew(e, from, to, place);
        return;
    }
}

static void insert(struct elements *e, uint64_t rank, struct bytes value)
{
    struct buf place = scratch_new(e->call);

    put_place_in(e, rank, rank, &place);
    if (place.len > PLACE_MAX) {
        make_room(e, rank, &place);
        put_place_in(e, rank, rank, &place);
    }
    elements_put_key(e, buf_bytes(&place), value);
    buf_free(&place);
}

void eval_linsert(const struct command_call *call)
{
    const bool behind = bytes_equal_nocase(call->args[2], "after");
    struct elements e;
    struct element element;
    struct tree_walk w;
    uint64_t looked = 0;
    bool found = false;

    if (!behind && !bytes_equal_nocase(call->args[2], "before")) {
        eval_refuse(call, ERROR_SYNTAX);
        return;
    }
    if (!list_open(&e, call, 1)) return;
    tree_seek_rank(&w, &e.c.tree, 0);
    while (!found && look_on(&w, false, &looked, &element))
        found = is_value(&e, &element, call->args[3]);
    tree_walk_end(&w);
    if (found) insert(&e, looked - !behind, call->args[4]);
    reply_int(call->reply, e.item.type == ITEM_NONE ? 0 : found ? (int64_t)elements_count(&e) : -1);
    elements_close(&e);
}

/* ---- LPOS ---- */

struct search {
    int64_t rank, count, most;
    bool many;
};

static enum error_code search_read(const struct command_call *call, struct search *s)
{
    *s = (struct search){.rank = 1, .count = 1};
    for (uint32_t i = 3; i < call->n_args; i += 2) {
        const struct bytes word = call->args[i];

        if (i + 1 == call->n_args) return ERROR_SYNTAX;
        if (bytes_equal_nocase(word, "rank")) {
            if (!parse_i64(call->args[i + 1], &s->rank)) return ERROR_NOT_INT;
            if (s->rank == INT64_MIN) return ERROR_RANGE_SIGNED;
            if (s->rank == 0) return ERROR_RANK_ZERO;
        } else if (bytes_equal_nocase(word, "count")) {
            s->many = true;
            if (!parse_i64(call->args[i + 1], &s->count) || s->count < 0) return ERROR_COUNT_BELOW;
        } else if (bytes_equal_nocase(word, "maxlen")) {
            if (!parse_i64(call->args[i + 1], &s->most) || s->most < 0) return ERROR_MAXLEN_BELOW;
        } else {
            return ERROR_SYNTAX;
        }
    }
    return ERROR_NONE;
}

void eval_lpos(const struct command_call *call)
{
    struct buf found_buf = scratch_new(call);
    struct reply found = {&found_buf, call->reply->version};
    struct elements e;
    struct element element;
    struct tree_walk w;
    struct search s;
    uint64_t n_found = 0, looked = 0;

    enum error_code o = search_read(call, &s);
    if (o != ERROR_NONE) {
        eval_refuse(call, o);
        return;
    }
    if (!list_open(&e, call, 1)) return;
    const uint64_t count = elements_count(&e);
    const bool back = s.rank < 0;
    const uint64_t limit = s.count == 0 ? UINT64_MAX : (uint64_t)s.count;
    uint64_t skip = (uint64_t)(back ? -s.rank : s.rank) - 1;
    tree_seek_rank(&w, &e.c.tree, back ? count : 0);
    while (o == ERROR_NONE && n_found < limit && (s.most == 0 || looked < (uint64_t)s.most) &&
           look_on(&w, back, &looked, &element)) {
        if (!is_value(&e, &element, call->args[2])) continue;
        if (skip > 0) {
            skip--;
            continue;
        }
        reply_int(&found, (int64_t)(back ? count - looked : looked - 1));
        n_found++;
        o = eval_reply_room(call, found_buf.len);
    }
    tree_walk_end(&w);
    elements_close(&e);
    if (o != ERROR_NONE) {
        eval_refuse(call, o);
    } else {
        if (s.many)
            reply_array(call->reply, n_found);
        else if (n_found == 0)
            reply_null(call->reply);
        buf_put(call->reply->out, found_buf.at, found_buf.len);
    }
    buf_free(&found_buf);
}

/* Implements "LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count]". */
void eval_lmpop(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    struct elements e;
    struct mpop m;
    const enum error_code o = eval_mpop_read(call->args, call->n_args, ITEM_LIST, &m);

    if (o != ERROR_NONE) {
        eval_refuse(call, o);
        return;
    }
    for (uint32_t i = 2; i < 2 + m.n_keys; i++) {
        if (!list_open(&e, call, i)) return;
        const bool any = elements_count(&e) > 0;
        if (any) {
            reply_array(call->reply, 2);
            reply_bulk(call->reply, call->args[i]);
            struct buf *out = call->reply->out;
            const size_t at = out->len;
            /* If list_pop() replies with an error, remove the array header and the key
             * that precede the error, so that the error is the whole reply. */
            if (!list_pop(&e, m.low, m.count)) {
                memmove(out->at + start, out->at + at, out->len - at);
                out->len -= at - start;
            }
        }
        elements_close(&e);
        if (any) return;
    }
    reply_null_array(call->reply);
}
