/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the helpers with which commands read and change collections, and the scan
 * that HSCAN, SSCAN and ZSCAN share. */
#include "data/collection/elements.h"

#include <math.h>

#include "base/check.h"
#include "base/glob.h"
#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/collection/hash_order.h"
#include "script/cache.h"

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
    const struct bytes value = e->item.type != ITEM_NONE ? e->item.value : (struct bytes){NULL, 0};

    collection_open(&e->c, value, &e->pages, scratch_mem(e->call));
    e->c.tree.work = e->call->written;
    e->past = field_ttl_count_past(&e->c, call_expiry_time(e->call));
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
        field_ttl_emit_cut(e->call->view, e->key, call_expiry_time(e->call));
        open_again(e);
    } while (e->past > 0 && hash_is_ordered(&e->c));
}

/* Returns the reason why the arguments after the key cannot be written as elements, or
 * ERROR_NONE. */
static NOT_INLINED enum error_code too_many(const struct command_call *call, enum item_type type)
{
    enum { FIELD_BYTES = 16 }; /* Upper limit for what a tree key adds to a name. */
    const bool adds = (call->command->flags & CF_DENYOOM) != 0;
    const uint64_t words = call->n_args - 2;
    struct bulk_size size = {.effects = words, .frees = !adds};

    if (call->command->id == COMMAND_XADD) size.effects = 1;
    if (adds && (type == ITEM_HASH || type == ITEM_ZSET)) size.effects /= 2;
    for (uint32_t i = 2; i < call->n_args; i++)
        size.bytes += call->args[i].len;
    size.bytes += size.effects * FIELD_BYTES;
    return bulk_refusal(call, call->args[1], size);
}

/* Checks the argument count and sizes of a write command, and returns an error code.
 * Field and member names are limited because they are part of the keys in the
 * collection's tree. Values are limited because each element must fit in a DUMP
 * payload. */
static enum error_code too_long(const struct command_call *call, struct bytes key,
                                enum item_type type)
{
    enum { FEW_ARGS = 256 };
    const uint32_t writes = CF_WRITE | CF_DENYOOM;

    if (UNLIKELY(call->n_args > FEW_ARGS) && (call->command->flags & CF_WRITE) != 0) {
        /* A command such as SUNIONSTORE opens each of its many arguments as a key. */
        if (key.at != call->args[1].at) return ERROR_NONE;
        const enum error_code o = too_many(call, type);
        if (o != ERROR_NONE) return o;
    }
    /* The argument of RESTORE is a payload, whose elements undump() has checked. */
    if ((call->command->flags & writes) != writes || type == ITEM_STREAM ||
        call->command->id == COMMAND_RESTORE)
        return ERROR_NONE;
    for (uint32_t i = 2; i < call->n_args; i++) {
        const bool is_name = type != ITEM_LIST && (type != ITEM_HASH || i % 2 == 0);
        /* Hash field names are recognized here by their even argument index. The options
         * of HSETEX shift those indexes, so HSETEX checks the length of its field names
         * itself. */
        if (is_name && call->args[i].len > NAME_MAX && call->command->id != COMMAND_HSETEX)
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
    return ms != 0 && ms < call_expiry_time(e->call).ms;
}

/* ---- Changes ---- */

void elements_emit_to(const struct command_call *call, const struct effect *effect)
{
    eval_spend(call, CHANGE_COST + effect->key.len + effect->field.len + effect->value.len);
    call->view->emit(call->view->ctx, effect);
}

void elements_emit(struct elements *e, const struct effect *effect)
{
    elements_emit_to(e->call, effect);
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

uint8_t elements_creation_flags(const struct command_call *call, enum item_type type)
{
    const bool ordered = type == ITEM_HASH && call->view->orders_hashes;

    return ordered ? EFFECT_CREATED | EFFECT_ORDERED : EFFECT_CREATED;
}

void elements_put_key(struct elements *e, struct bytes key, struct bytes value)
{
    elements_emit(
        e, &(struct effect){
               .kind = EFFECT_PUT,
               .flags = e->item.type == ITEM_NONE ? elements_creation_flags(e->call, e->type) : 0,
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
        if (deadline_ms != 0 && deadline_ms >= call_expiry_time(e->call).ms)
            elements_put_deadline(e, name, deadline_ms);
        return;
    }
    elements_emit(e, &(struct effect){.kind = EFFECT_ADD,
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
    elements_emit(e, &(struct effect){.kind = EFFECT_REMOVE, .key = e->key, .field = key});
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

bool elements_check_fields(const struct command_call *call, uint32_t at, enum error_code too_few)
{
    int64_t n;

    if (!bytes_equal_nocase(call->args[at], "fields")) return eval_refused(call, ERROR_FIELDS_WORD);
    if (!parse_i64(call->args[at + 1], &n) || n < 1) return eval_refused(call, too_few);
    return n == call->n_args - at - 2 || eval_refused(call, ERROR_FIELDS_COUNT);
}

static void clear(struct elements *e)
{
    elements_emit(
        e, &(struct effect){
               .kind = EFFECT_CLEAR, .flags = EFFECT_ELEMENTS, .key = e->key, .emptied = true});
}

bool elements_remove(struct elements *e, struct bytes name)
{
    struct element element;
    double score;

    if (e->type == ITEM_ZSET ? !elements_score(e, name, &score) : !elements_find(e, name, &element))
        return false;
    if (elements_count(e) == 1)
        clear(e);
    else
        elements_emit(e, &(struct effect){
                             .kind = EFFECT_REMOVE, .key = e->key, .field = buf_bytes(&e->field)});
    return true;
}

uint64_t elements_cut_bytes(const struct elements *e, uint64_t from, uint64_t to)
{
    struct tree_walk w;
    struct element element;
    uint64_t bytes = 0;

    if (!e->call->many_write || from >= to || to - from == elements_count(e)) return 0;
    tree_seek_rank(&w, &e->c.tree, from);
    for (; from < to && tree_next(&w, &element); from++)
        bytes += element.key.len;
    tree_walk_end(&w);
    return bytes;
}

bool elements_may_cut(struct elements *e, uint64_t n, uint64_t bytes)
{
    const struct view *view = e->call->view;
    const struct bulk_size size = {.effects = n, .bytes = bytes, .frees = true};
    enum error_code o = ERROR_NONE;

    if (!e->call->many_write) return true;
    if (n > MANY_REMOVED_MAX && !view->many->has_mass_writes(view->ctx))
        o = ERROR_MANY_LARGE;
    else if (n < elements_count(e))
        o = bulk_refusal(e->call, e->key, size);
    if (o == ERROR_NONE) return true;
    eval_refuse(e->call, o);
    elements_close(e);
    return false;
}

bool elements_may_pop(const struct elements *e, uint64_t n)
{
    enum { WRITE_BYTES = 128 };
    const struct bulk_size size = {.effects = n, .bytes = n * WRITE_BYTES, .frees = true};

    if (LIKELY(!e->call->many_write)) return true;
    const enum error_code o = bulk_refusal(e->call, e->key, size);
    return o == ERROR_NONE || eval_refused(e->call, o);
}

void elements_cut(struct elements *e, uint64_t from, uint64_t to)
{
    if (from < to && to - from == elements_count(e) && e->type != ITEM_STREAM)
        clear(e);
    else if (from < to)
        bulk_cut(e, from, to);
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

/* ---- Values ---- */

void elements_read(const struct elements *e, const struct element *element, struct buf *out)
{
    const struct view *view = e->call->view;

    if (element->apart != 0) eval_spend(e->call, element->value.len);
    if (element->value.at != NULL || element->value.len == 0)
        buf_put(out, element->value.at, element->value.len);
    else
        view->read_page(view->ctx, e->c.id, element->apart, out);
}

void elements_reply(const struct elements *e, struct reply *reply, const struct element *element)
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
    struct glob glob = glob_open(found_buf.mem, o.pattern);
    bool more;
    while ((more = ordered_walk_next(&w, &element) && !part_is_timed(element.key.at[0]))) {
        const uint64_t after = load_u32be(element.key.at + 1) + UINT64_C(1);
        const bool is_enough = looked >= o.count || glob.steps >= GLOB_BATCH_STEPS;
        if (!whole && is_enough && after != next) break;
        looked++;
        next = after;
        if (o.matching && !glob_test(&glob, part_member(element.key))) continue;
        if (elements_is_past(e, element.key)) continue;
        if (o.names_only)
            reply_bulk(&found, part_member(element.key));
        else
            give(e, &found, &element);
        n_found += o.names_only ? 1 : each;
    }
    ordered_walk_end(&w);
    scripts_charge_matching(call->scripts, glob.steps);
    glob_close(&glob);

    reply_array(call->reply, 2);
    reply_bulk_int(call->reply, more ? (int64_t)next : 0);
    reply_array(call->reply, n_found);
    buf_put(call->reply->out, found_buf.at, found_buf.len);
    buf_free(&found_buf);
}

void elements_scan(const struct command_call *call, enum item_type type, elements_give *give,
                   uint32_t each)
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
