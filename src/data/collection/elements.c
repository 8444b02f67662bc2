/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the helpers with which commands read and change collections, and the scan
 * that HSCAN, SSCAN and ZSCAN share. */
#include "data/collection/elements.h"

#include <math.h>

#include "base/check.h"
#include "base/hash.h"
#include "base/text.h"
#include "data/collection/hash_order.h"
#include "data/stream/stream.h"

/* The work that is charged to a script's limit for one write to a collection. The unit is
 * that of eval_spend(): the number of bytes that take as long to copy. */
enum { CHANGE_COST = 4 * EVAL_ELEMENT_BYTES };

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct elements *e = ctx;
    const struct view *view = e->call->view;

    eval_spend(e->call, EVAL_ELEMENT_BYTES);
    return view->page(view->ctx, e->c.id, number);
}

static struct bytes peek_page(void *ctx, uint64_t number)
{
    const struct elements *e = ctx;
    const struct view *view = e->call->view;

    return view->peek_page(view->ctx, e->c.id, number);
}

/* Opens the collection whose stored value is in e->item, and counts the hash fields that
 * have expired but are still stored. */
static void open_now(struct elements *e)
{
    const struct bytes value = e->item.type != ITEM_NONE ? e->item.value
                                                         : (struct bytes){NULL, 0};

    collection_open(&e->c, value, &e->pages, e->call->reply->out->mem);
    e->c.tree.work = e->call->written;
    e->past = field_ttl_count_past(&e->c, e->call->now);
}

static void open_again(struct elements *e)
{
    collection_close(&e->c);
    eval_key_find(e->call, e->key, &e->item);
    open_now(e);
}

/* Removes some of the expired fields. In a hash that stores insertion order, removes all
 * expired fields, because a field that is set again after expiring must come last. */
static void remove_expired(struct elements *e)
{
    do {
        field_ttl_emit_cut(e->call->view, e->key, e->call->now);
        open_again(e);
    } while (e->past > 0 && hash_is_ordered(&e->c));
}

/* Checks the argument count and sizes of a write command, and returns an error code.
 * Field and member names are limited because they are part of the keys in the
 * collection's tree. Values are limited because each element must fit in a DUMP
 * payload. */
static enum error_code too_long(const struct command_call *call, struct bytes key,
                                enum item_type type)
{
    const uint32_t writes = CF_WRITE | CF_DENYOOM;

    if ((call->command->flags & CF_WRITE) && key.len * call->n_args > VALUE_MAX)
        return ERROR_KEY_REPEATED;
    if ((call->command->flags & CF_WRITE) && call->n_args > 2 + 2 * ELEMENTS_WRITE_MAX)
        return ERROR_NAMES_MANY;
    if ((call->command->flags & writes) != writes || type == ITEM_STREAM)
        return ERROR_NONE;
    for (uint32_t i = 2; i < call->n_args; i++) {
        const bool is_name = type != ITEM_LIST && (type != ITEM_HASH || i % 2 == 0);
        /* Hash field names are recognized here by their even argument index. The options
         * of HSETEX shift those indexes, so HSETEX checks the length of its field names
         * itself. */
        if (is_name && call->args[i].len > NAME_MAX &&
            call->command->id != COMMAND_HSETEX)
            return ERROR_NAME_LONG;
        if (call->args[i].len > ELEMENT_MAX) return ERROR_STRING_LONG;
    }
    return ERROR_NONE;
}

bool elements_open(struct elements *e, const struct command_call *call, struct bytes key,
                   enum item_type type)
{
    e->call = call;
    e->key = key;
    e->type = type;
    e->is_last = false;
    /* A command that adds elements has at most four arguments for each of them. */
    enum error_code o = eval_may_store(
        call, type, (call->command->flags & CF_DENYOOM) != 0 ? call->n_args / 4 : 0);
    if (o == ERROR_NONE) o = too_long(call, key, type);
    if (UNLIKELY(o != ERROR_NONE)) {
        eval_refuse(call, o);
        return false;
    }
    if (eval_key_find(call, key, &e->item) && e->item.type != type) {
        eval_refuse(call, ERROR_WRONGTYPE);
        return false;
    }
    e->pages = (struct tree_pages){.find = find_page, .ctx = e};
    if (call->view->peek_page != NULL) e->pages.peek = peek_page;
    if (call->view->finger != NULL) e->pages.finger = call->view->finger(call->view->ctx);
    e->field = scratch_new(call);
    open_now(e);
    if (UNLIKELY(e->past > 0) && call->may_write) remove_expired(e);
    return true;
}

void elements_close(struct elements *e)
{
    collection_close(&e->c);
    buf_free(&e->field);
}

uint64_t elements_count(const struct elements *e)
{
    return collection_count(&e->c, e->type) - e->past;
}

bool elements_is_past(const struct elements *e, struct bytes key)
{
    if (LIKELY(e->past == 0)) return false;
    const int64_t ms = field_ttl_deadline_ms(&e->c, key);
    return ms != 0 && ms < e->call->now.ms;
}

/* ---- Changes ---- */

bool elements_may_write(const struct command_call *call, struct bytes key, uint64_t n)
{
    if (call->view->in_paxos && n > PAXOS_ELEMENTS_MAX)
        return eval_refused(call, ERROR_PAXOS_LARGE);
    if (n > ELEMENTS_WRITE_MAX) return eval_refused(call, ERROR_WRITES_MANY);
    return key.len * n <= VALUE_MAX || eval_refused(call, ERROR_KEY_REPEATED);
}

bool elements_may_read(const struct command_call *call, uint64_t n)
{
    return n <= ELEMENTS_READ_MAX || eval_refused(call, ERROR_READS_MANY);
}

bool elements_may_trim(const struct command_call *call, uint64_t n)
{
    return n <= ELEMENTS_READ_MAX || eval_refused(call, ERROR_TRIMS_MANY);
}

static void emit_counted(const struct command_call *call, const struct effect *effect)
{
    eval_spend(call,
               CHANGE_COST + effect->key.len + effect->field.len + effect->value.len);
    call->view->emit(call->view->ctx, effect);
}

static void emit(struct elements *e, const struct effect *effect)
{
    emit_counted(e->call, effect);
    if (!e->is_last) open_again(e);
}

static struct bytes field_of(struct elements *e, struct bytes name)
{
    e->field.len = 0;
    part_put_field(&e->field, name);
    return buf_bytes(&e->field);
}

bool elements_find(struct elements *e, struct bytes name, struct element *out)
{
    const struct bytes key = field_of(e, name);

    return !elements_is_past(e, key) && tree_find(&e->c.tree, key, out);
}

bool elements_score(struct elements *e, struct bytes name, double *score)
{
    return collection_score(&e->c, field_of(e, name), score);
}

/* Returns the flags (enum effect_flag) for the effect that stores the first element of a
 * new collection. */
static uint8_t creation_flags(const struct command_call *call, enum item_type type)
{
    const bool ordered = type == ITEM_HASH && call->view->orders_hashes;

    return ordered ? EFFECT_CREATED | EFFECT_ORDERED : EFFECT_CREATED;
}

void elements_put_key(struct elements *e, struct bytes key, struct bytes value)
{
    emit(e, &(struct effect){
                .kind = EFFECT_PUT,
                .flags = e->item.type == ITEM_NONE ? creation_flags(e->call, e->type) : 0,
                .type = e->type,
                .key = e->key,
                .field = key,
                .value = value,
            });
}

void elements_put(struct elements *e, struct bytes name, struct bytes value)
{
    elements_put_key(e, field_of(e, name), value);
}

void elements_add(struct elements *e, struct bytes name, struct bytes sum, int64_t delta,
                  double part)
{
    if (LIKELY(!e->call->many_write) || !isfinite(part)) {
        const int64_t deadline_ms = elements_deadline_ms(e, name);
        elements_put(e, name, sum);
        if (deadline_ms != 0 && deadline_ms >= e->call->now.ms)
            elements_put_deadline(e, name, deadline_ms);
        return;
    }
    emit(e, &(struct effect){.kind = EFFECT_ADD,
                             .flags = e->item.type == ITEM_NONE ? EFFECT_CREATED : 0,
                             .type = e->type,
                             .key = e->key,
                             .field = field_of(e, name),
                             .value = sum,
                             .delta = delta,
                             .part = part});
}

void elements_remove_key(struct elements *e, struct bytes key)
{
    emit(e, &(struct effect){.kind = EFFECT_REMOVE, .key = e->key, .field = key});
}

int64_t elements_deadline_ms(struct elements *e, struct bytes name)
{
    return e->c.timed.count == 0 ? 0 : field_ttl_deadline_ms(&e->c, field_of(e, name));
}

void elements_put_deadline(struct elements *e, struct bytes name, int64_t deadline_ms)
{
    struct buf key = scratch_new(e->call);
    uint8_t value[FIELD_TTL_BYTES];

    field_ttl_put_key(&key, field_of(e, name));
    store_u64be(value, (uint64_t)deadline_ms);
    if (deadline_ms != 0)
        elements_put_key(e, buf_bytes(&key), (struct bytes){value, sizeof value});
    else
        elements_remove_key(e, buf_bytes(&key));
    buf_free(&key);
}

bool elements_check_fields(const struct command_call *call, uint32_t at,
                           enum error_code too_few)
{
    int64_t n;

    if (!bytes_equal_nocase(call->args[at], "fields"))
        return eval_refused(call, ERROR_FIELDS_WORD);
    if (!parse_i64(call->args[at + 1], &n) || n < 1) return eval_refused(call, too_few);
    return n == call->n_args - at - 2 || eval_refused(call, ERROR_FIELDS_COUNT);
}

static void clear(struct elements *e)
{
    emit(e, &(struct effect){.kind = EFFECT_CLEAR,
                             .flags = EFFECT_ELEMENTS,
                             .key = e->key,
                             .emptied = true});
}

bool elements_remove(struct elements *e, struct bytes name)
{
    struct element element;
    double score;

    if (e->type == ITEM_ZSET ? !elements_score(e, name, &score)
                             : !elements_find(e, name, &element))
        return false;
    if (elements_count(e) == 1)
        clear(e);
    else
        emit(e, &(struct effect){
                    .kind = EFFECT_REMOVE, .key = e->key, .field = buf_bytes(&e->field)});
    return true;
}

/* Appends the tree key of the element at index `rank`. If `rank` is just past the last
 * element, appends a tree key that sorts after all elements. */
static void put_key_at(const struct elements *e, uint64_t rank, struct buf *out)
{
    struct tree_walk w;
    struct element element;

    tree_seek_rank(&w, &e->c.tree, rank);
    if (rank == elements_count(e)) {
        check(tree_before(&w, &element));
        buf_put_u8(out, element.key.at[0] + 1);
    } else {
        check(tree_next(&w, &element));
        buf_put(out, element.key.at, element.key.len);
    }
    tree_walk_end(&w);
}

bool elements_may_cut(struct elements *e, uint64_t n)
{
    if (!e->call->many_write || n <= MANY_REMOVED_MAX) return true;
    eval_refuse(e->call, ERROR_MANY_LARGE);
    elements_close(e);
    return false;
}

void elements_cut(struct elements *e, uint64_t from, uint64_t to)
{
    struct buf first = scratch_new(e->call), end = scratch_new(e->call);

    if (from < to && to - from == elements_count(e) && e->type != ITEM_STREAM) {
        clear(e);
    } else if (from < to) {
        put_key_at(e, from, &first);
        put_key_at(e, to, &end);
        emit(e, &(struct effect){.kind = EFFECT_CUT,
                                 .key = e->key,
                                 .field = buf_bytes(&first),
                                 .value = buf_bytes(&end)});
    }
    buf_free(&first);
    buf_free(&end);
}

void elements_remove_all(const struct command_call *call, enum item_type type)
{
    struct elements e;
    int64_t gone = 0;

    if (!elements_open(&e, call, call->args[1], type)) return;
    for (uint32_t i = 2; i < call->n_args; i++) {
        e.is_last = i + 1 == call->n_args;
        gone += elements_remove(&e, call->args[i]);
    }
    elements_close(&e);
    reply_int(call->reply, gone);
}

void elements_reply_count(const struct command_call *call, enum item_type type)
{
    struct elements e;

    if (!elements_open(&e, call, call->args[1], type)) return;
    reply_int(call->reply, (int64_t)elements_count(&e));
    elements_close(&e);
}

void elements_copy(const struct command_call *call, struct bytes from, struct bytes to,
                   enum item_type type)
{
    struct elements source;
    struct ordered_walk w;
    struct element element;
    struct buf all = scratch_new(call);

    if (type == ITEM_STREAM) {
        stream_copy(call, from, to);
        return;
    }
    if (!elements_open(&source, call, from, type)) return;
    ordered_walk_begin(&w, &source.c, call->view->bugs.copy_unordered ? ITEM_NONE : type,
                       0);
    /* Field TTLs follow the fields in the tree, and are copied too. Expired fields are
     * copied with their TTLs. */
    uint64_t n = collection_count(&source.c, type) + source.c.timed.count;
    for (; n > 0 && ordered_walk_next(&w, &element); n--) {
        struct buf *out = &source.field;
        out->len = 0;
        if (element.key.at[0] == PART_SCORES) {
            part_put_field(out, part_member(element.key));
            element.value = (struct bytes){element.key.at + 1, SCORE_BYTES};
            /* Give the copied list elements new sort keys (positions). In MODE multi, a
             * list element's sort key includes the id of the write that added the
             * element, so the sort key must never be reused. */
        } else if (type == ITEM_LIST) {
            part_put_place(out, PART_MIDDLE - n);
        } else {
            buf_put(out, element.key.at, element.key.len);
        }
        buf_put_blob(&all, buf_bytes(out));
        buf_put_varint(&all, element.value.len);
        elements_read(&source, &element, &all);
    }
    ordered_walk_end(&w);
    elements_close(&source);

    elements_put_all(call, to, type, buf_bytes(&all));
    buf_free(&all);
}

void elements_put_all(const struct command_call *call, struct bytes key,
                      enum item_type type, struct bytes all)
{
    struct cursor in = cursor_of(all);
    struct bytes field, value;

    for (uint8_t flags = creation_flags(call, type);
         get_blob(&in, &field) && get_blob(&in, &value); flags = 0)
        emit_counted(call, &(struct effect){.kind = EFFECT_PUT,
                                            .flags = flags,
                                            .type = type,
                                            .key = key,
                                            .field = field,
                                            .value = value});
}

/* ---- Values ---- */

void elements_read(const struct elements *e, const struct element *element,
                   struct buf *out)
{
    const struct view *view = e->call->view;

    if (element->apart != 0) eval_spend(e->call, element->value.len);
    if (element->value.at != NULL || element->value.len == 0)
        buf_put(out, element->value.at, element->value.len);
    else
        view->read_page(view->ctx, e->c.id, element->apart, out);
}

void elements_reply(const struct elements *e, struct reply *reply,
                    const struct element *element)
{
    reply_bulk_begin(reply, element->value.len);
    elements_read(e, element, reply->out);
    reply_bulk_end(reply);
}

bool elements_room(const struct elements *e, size_t start, uint64_t bytes)
{
    const enum error_code o = eval_reply_room(e->call, bytes);

    if (LIKELY(o == ERROR_NONE)) return true;
    e->call->reply->out->len = start;
    eval_refuse(e->call, o);
    return false;
}

/* `index` maps the hash of a member to its offset in `all`. If a different member already
 * has that hash, the next unused hash value is taken (linear probing). */
size_t elements_unite(const struct command_call *call, struct hmap *index,
                      struct buf *all, struct bytes member, bool *known)
{
    uint64_t hash = hash64_seed(member, (uint64_t)call->now.ms);
    struct bytes other;

    *known = true;
    for (uintptr_t at; (at = (uintptr_t)hmap_find(index, hash)) != 0; hash++) {
        struct cursor in = {all->at + at - 1, all->at + all->len};
        check(get_blob(&in, &other));
        if (bytes_equal(other, member)) return (size_t)(in.at - all->at);
    }
    *known = false;
    hmap_put(index, hash, (void *)(uintptr_t)(all->len + 1));
    buf_put_blob(all, member);
    return all->len;
}

/* ---- Scans ---- */

enum { SCAN_COUNT = 10 };

struct scan_options {
    uint64_t count;
    struct bytes pattern;
    bool matching, names_only;
};

static bool options_read(const struct command_call *call, struct scan_options *o)
{
    for (uint32_t i = 3; i < call->n_args; i++) {
        const bool has_value = i + 1 < call->n_args;
        enum error_code wrong = ERROR_NONE;
        int64_t count;

        if (has_value && bytes_equal_nocase(call->args[i], "match")) {
            o->pattern = call->args[++i];
            o->matching = !bytes_equal(o->pattern, BYTES_OF("*"));
        } else if (has_value && bytes_equal_nocase(call->args[i], "count")) {
            if (!eval_arg_i64(call, ++i, &count)) return false;
            if (count < 1) wrong = ERROR_SYNTAX;
            o->count = (uint64_t)count;
        } else if (bytes_equal_nocase(call->args[i], "novalues")) {
            if (call->command->id != COMMAND_HSCAN) wrong = ERROR_NOVALUES;
            o->names_only = true;
        } else if (bytes_equal_nocase(call->args[i], "noscores")) {
            if (call->command->id != COMMAND_ZSCAN) wrong = ERROR_NOSCORES;
            o->names_only = true;
        } else {
            wrong = ERROR_SYNTAX;
        }
        if (wrong != ERROR_NONE) {
            eval_refuse(call, wrong);
            return false;
        }
    }
    if (o->count > call->steps_max) o->count = call->steps_max;
    return true;
}

/* Starts the iteration for HSCAN, SSCAN or ZSCAN at `cursor`, which is the hash of a
 * field name or member. Returns whether this call must return all elements, which is the
 * case if the collection is small or is not iterated in order of those hashes. */
static bool begin_scan(const struct elements *e, int64_t cursor, struct ordered_walk *w)
{
    uint8_t key[PART_NAME_AT] = {cursor <= UINT32_MAX ? PART_FIELDS : PART_FIELDS + 1};
    uint64_t skip = 0;

    store_u32be(key + 1, (uint32_t)cursor);
    if (e->type == ITEM_ZSET ? e->c.both : cursor != 0)
        skip = tree_rank(&e->c.tree, (struct bytes){key, sizeof key});
    ordered_walk_begin(w, &e->c, cursor == 0 ? e->type : ITEM_NONE, skip);
    return w->n_sorted > 0 || tree_is_whole(&e->c.tree);
}

/* Replies with one batch of HSCAN, SSCAN or ZSCAN. The cursor is the hash of a field name
 * or member, so names with the same hash must be returned in the same batch. Otherwise a
 * name could be returned twice or missed. */
static void scan(struct elements *e, int64_t cursor, elements_give *give, uint32_t each)
{
    const struct command_call *call = e->call;
    struct buf found_buf = scratch_new(call);
    struct reply found = {&found_buf, call->reply->version};
    uint64_t looked = 0, n_found = 0, next = 0;
    struct scan_options o = {.count = SCAN_COUNT};
    struct ordered_walk w;
    struct element element;

    if (e->item.type != ITEM_NONE && !options_read(call, &o)) return;
    const bool whole = begin_scan(e, cursor, &w);
    bool more;
    while (
        (more = ordered_walk_next(&w, &element) && !part_is_timed(element.key.at[0]))) {
        const uint64_t after = load_u32be(element.key.at + 1) + UINT64_C(1);
        if (!whole && looked >= o.count && after != next) break;
        looked++;
        next = after;
        if (o.matching && !glob_match(o.pattern, part_member(element.key))) continue;
        if (elements_is_past(e, element.key)) continue;
        if (o.names_only)
            reply_bulk(&found, part_member(element.key));
        else
            give(e, &found, &element);
        n_found += o.names_only ? 1 : each;
    }
    ordered_walk_end(&w);

    reply_array(call->reply, 2);
    reply_bulk_int(call->reply, more ? (int64_t)next : 0);
    reply_array(call->reply, n_found);
    buf_put(call->reply->out, found_buf.at, found_buf.len);
    buf_free(&found_buf);
}

void elements_scan(const struct command_call *call, enum item_type type,
                   elements_give *give, uint32_t each)
{
    struct elements e;
    int64_t cursor;

    if (!parse_i64(call->args[2], &cursor) || cursor < 0) {
        eval_refuse(call, ERROR_CURSOR);
        return;
    }
    if (!elements_open(&e, call, call->args[1], type)) return;
    scan(&e, cursor, give, each);
    elements_close(&e);
}
