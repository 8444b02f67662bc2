/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the helpers with which commands read and change collections, and the scan
 * that HSCAN, SSCAN and ZSCAN share. */
#include "data/collection/elements.h"

#include <math.h>

#include "base/check.h"
#include "base/glob/glob.h"
#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/collection/hash_order.h"
#include "data/scan_options.h"
#include "data/type.h"
#include "script/cache.h"

/* The work that is charged to a script's limit for one write to a collection. The unit is
 * that of eval_charge_script_work(): the number of bytes that take as long to copy. */
enum { CHANGE_COST = 4 * EVAL_ELEMENT_BYTES };

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct elements *e = ctx;
    const struct view *view = e->call->view;

    eval_charge_script_work(e->call, EVAL_ELEMENT_BYTES);
    return view->get_page(view->ctx, e->c.id, number);
}

static void charge_leaf(void *ctx)
{
    enum { LEAF_WORK = 512 };
    const struct elements *e = ctx;

    coroutine_charge(e->call->reply->out->mem, LEAF_WORK);
}

static struct bytes peek_page(void *ctx, uint64_t number)
{
    const struct elements *e = ctx;
    const struct view *view = e->call->view;

    return view->peek_page(view->ctx, e->c.id, number);
}

/* Opens the collection whose stored value is in e->item, and counts the hash fields that
 * have expired but are still stored. */
static void open_stored_value(struct elements *e)
{
    const struct bytes value = e->item.type != ITEM_NONE ? e->item.value : (struct bytes){NULL, 0};

    collection_open(&e->c, value, &e->pages, eval_scratch_allocator(e->call));
    e->c.tree.work = e->call->work_bytes;
    e->n_expired = field_ttl_count_expired(&e->c, call_now_for_expiry(e->call));
}

static void reload_collection(struct elements *e)
{
    collection_close(&e->c);
    eval_lookup_key(e->call, e->key, &e->item);
    open_stored_value(e);
}

/* Removes some of the expired fields. In a hash that stores insertion order, removes all
 * expired fields, because a field that is set again after expiring must come last. */
static void remove_expired_fields(struct elements *e)
{
    do {
        field_ttl_emit_removal(e->call->view, e->key, call_now_for_expiry(e->call));
        reload_collection(e);
    } while (e->n_expired > 0 && hash_is_ordered(&e->c));
}

/* Returns the reason why the arguments after the key cannot be written as elements, or
 * ERROR_NONE. */
static NOT_INLINED enum error_code check_write_size(const struct command_call *call,
                                                    enum item_type type)
{
    /* Maximum number of bytes by which a tree key is longer than the element's name. */
    enum { FIELD_BYTES = 16 };
    const bool adds = (call->command->flags & CF_DENYOOM) != 0;
    const uint64_t n_values = call->n_args - 2;
    struct bulk_size size = {.n_effects = n_values, .only_removes = !adds};

    if (call->command->id == COMMAND_XADD) size.n_effects = 1;
    if (adds && (type == ITEM_HASH || type == ITEM_ZSET)) size.n_effects /= 2;
    for (uint32_t i = 2; i < call->n_args; i++)
        size.bytes += call->args[i].len;
    size.bytes += size.n_effects * FIELD_BYTES;
    return bulk_check_limits(call, call->args[1], size);
}

/* Implements elements_check_lengths() if some argument is longer than SHORT_NAME_MAX. */
static NOT_INLINED enum error_code check_long_arguments(const struct command_call *call,
                                                        enum item_type type, uint32_t first,
                                                        uint32_t end)
{
    struct bulk_size size = {.n_effects = end - first};
    bool has_long_name = false;

    for (uint32_t i = first; i < end; i++) {
        const size_t len = call->args[i].len;
        const bool is_name = type != ITEM_LIST && (type != ITEM_HASH || (i - first) % 2 == 0);

        has_long_name |= is_name && len > SHORT_NAME_MAX;
        if (has_long_name && call->view->limits_names) return ERROR_NAME_LONG;
        if (len > ELEMENT_VALUE_MAX) return ERROR_ELEMENT_LONG;
        if (type == ITEM_HASH && !is_name && call->args[i - 1].len + len > HASH_ELEMENT_MAX)
            return ERROR_FIELD_LONG;
        /* HSETEX logs a name again with the field's TTL. */
        size.bytes += is_name && call->command->id == COMMAND_HSETEX ? 2 * len : len;
    }
    return has_long_name ? bulk_check_limits(call, call->args[1], size) : ERROR_NONE;
}

enum error_code elements_check_lengths(const struct command_call *call, enum item_type type,
                                       uint32_t first, uint32_t end)
{
    for (uint32_t i = first; i < end; i++)
        if (UNLIKELY(call->args[i].len > SHORT_NAME_MAX))
            return check_long_arguments(call, type, first, end);
    return ERROR_NONE;
}

/* Checks the argument count and sizes of a write command, and returns an error code. */
static enum error_code check_argument_limits(const struct command_call *call, struct bytes key,
                                             enum item_type type)
{
    enum { FEW_ARGS = 256 };
    const uint32_t writes = CF_WRITE | CF_DENYOOM;

    if (UNLIKELY(call->n_args > FEW_ARGS) && (call->command->flags & CF_WRITE) != 0) {
        /* Check the size only once, for the first key. A command such as SUNIONSTORE calls this
         * function for each of its many keys. */
        if (key.at != call->args[1].at) return ERROR_NONE;
        const enum error_code error = check_write_size(call, type);
        if (error != ERROR_NONE) return error;
    }
    /* The argument of RESTORE is a payload, whose elements dump_decode_payload() has checked. */
    if ((call->command->flags & writes) != writes || type_has_flag(type, TYPE_HAS_OWN_LAYOUT) ||
        call->command->id == COMMAND_RESTORE || call->command->id == COMMAND_HSETEX)
        return ERROR_NONE;
    return elements_check_lengths(call, type, 2, call->n_args);
}

bool elements_open(struct elements *e, const struct command_call *call, struct bytes key,
                   enum item_type type)
{
    e->call = call;
    e->key = key;
    e->type = type;
    e->is_last_change = e->is_repetition = false;
    /* A command that adds elements has at most four arguments for each of them. */
    enum error_code error = eval_check_collection_allowed(
        call, type, (call->command->flags & CF_DENYOOM) != 0 ? call->n_args / 4 : 0);
    if (error == ERROR_NONE) error = check_argument_limits(call, key, type);
    if (UNLIKELY(error != ERROR_NONE)) return eval_fail(call, error);
    if (eval_lookup_key(call, key, &e->item) && e->item.type != type)
        return eval_fail(call, ERROR_WRONGTYPE);
    e->pages = (struct tree_pages){.find = find_page, .ctx = e, .on_next_leaf = charge_leaf};
    if (call->view->peek_page != NULL) e->pages.peek = peek_page;
    if (call->view->search_cache != NULL)
        e->pages.search_cache = call->view->search_cache(call->view->ctx);
    e->field = eval_scratch_buf(call);
    open_stored_value(e);
    if (UNLIKELY(e->n_expired > 0) && call->may_write && !call->is_multi_master)
        remove_expired_fields(e);
    return true;
}

void elements_close(struct elements *e)
{
    collection_close(&e->c);
    buf_free(&e->field);
}

uint64_t elements_count(const struct elements *e)
{
    return collection_count(&e->c, e->type) - e->n_expired;
}

bool elements_is_expired(const struct elements *e, struct bytes key)
{
    if (LIKELY(e->n_expired == 0)) return false;
    const int64_t ms = field_ttl_expiry_ms(&e->c, key);
    return ms != 0 && ms < call_now_for_expiry(e->call).ms;
}

static struct bytes find_reader_page(void *ctx, uint64_t number)
{
    const struct collection_reader *r = ctx;
    const struct view *view = r->view;

    return (view->get_page != NULL ? view->get_page : view->get_string_page)(view->ctx, r->c.id,
                                                                             number);
}

void collection_reader_open(struct collection_reader *r, const struct view *view,
                            const struct item *item, struct mem *mem)
{
    r->view = view;
    r->type = item->type;
    r->pages = (struct tree_pages){.find = find_reader_page, .ctx = r};
    collection_open(&r->c, item->value, &r->pages, mem);
}

/* ---- Changes ---- */

void elements_emit_unopened(const struct command_call *call, const struct effect *effect)
{
    eval_charge_script_work(call,
                            CHANGE_COST + effect->key.len + effect->field.len + effect->value.len);
    call->view->emit(call->view->ctx, effect);
}

void elements_emit(struct elements *e, const struct effect *effect)
{
    if (UNLIKELY(e->is_repetition)) {
        eval_charge_script_work(e->call, CHANGE_COST + effect->key.len + effect->field.len);
        eval_emit_repetition(e->call, effect);
    } else {
        elements_emit_unopened(e->call, effect);
    }
    e->is_repetition = false;
    if (!e->is_last_change) reload_collection(e);
}

static struct bytes field_tree_key(struct elements *e, struct bytes name)
{
    if (LIKELY(PART_NAME_OFFSET + name.len <= sizeof e->short_field))
        return tree_key_field_prefix(e->short_field, sizeof e->short_field, name);
    e->field.len = 0;
    tree_key_append_field(&e->field, name);
    return buf_bytes(&e->field);
}

bool elements_find(struct elements *e, struct bytes name, struct tree_element *out)
{
    const struct bytes key = field_tree_key(e, name);

    return !elements_is_expired(e, key) && tree_find(&e->c.tree, key, out);
}

static bool contains_tree_key(const struct elements *e, struct bytes key)
{
    return !elements_is_expired(e, key) && tree_contains(&e->c.tree, key);
}

bool elements_contains(struct elements *e, struct bytes name)
{
    return contains_tree_key(e, field_tree_key(e, name));
}

bool elements_find_score(struct elements *e, struct bytes name, double *score)
{
    return collection_find_score(&e->c, field_tree_key(e, name), score);
}

uint8_t elements_creation_flags(const struct command_call *call, enum item_type type)
{
    const bool ordered = type == ITEM_HASH && call->view->orders_hashes;

    return ordered ? EFFECT_CREATED | EFFECT_ORDERED : EFFECT_CREATED;
}

void elements_put_tree_key(struct elements *e, struct bytes key, struct bytes value)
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
    elements_put_tree_key(e, field_tree_key(e, name), value);
}

bool elements_put_field(struct elements *e, struct bytes name, struct bytes value)
{
    const struct bytes key = field_tree_key(e, name);
    const bool is_new = !contains_tree_key(e, key);

    elements_put_tree_key(e, key, value);
    return is_new;
}

void elements_put_increment(struct elements *e, struct bytes name, struct bytes sum, int64_t delta,
                            double float_delta)
{
    if (LIKELY(!e->call->is_multi_master) || !isfinite(float_delta)) {
        const int64_t expires_at_ms = elements_field_expiry_ms(e, name);
        elements_put(e, name, sum);
        if (expires_at_ms != 0 && expires_at_ms >= call_now_for_expiry(e->call).ms)
            elements_set_field_expiry(e, name, expires_at_ms);
        return;
    }
    elements_emit(e, &(struct effect){.kind = EFFECT_ADD,
                                      .flags = e->item.type == ITEM_NONE ? EFFECT_CREATED : 0,
                                      .type = e->type,
                                      .key = e->key,
                                      .field = field_tree_key(e, name),
                                      .value = sum,
                                      .delta = delta,
                                      .float_delta = float_delta});
}

void elements_remove_tree_key(struct elements *e, struct bytes key)
{
    elements_emit(e, &(struct effect){.kind = EFFECT_REMOVE, .key = e->key, .field = key});
}

int64_t elements_field_expiry_ms(struct elements *e, struct bytes name)
{
    return e->c.ttls.count == 0 ? 0 : field_ttl_expiry_ms(&e->c, field_tree_key(e, name));
}

void elements_set_field_expiry(struct elements *e, struct bytes name, int64_t expires_at_ms)
{
    struct buf key = eval_scratch_buf(e->call);
    uint8_t value[FIELD_TTL_BYTES];

    field_ttl_append_key(&key, field_tree_key(e, name));
    store_u64be(value, (uint64_t)expires_at_ms);
    if (expires_at_ms != 0)
        elements_put_tree_key(e, buf_bytes(&key), (struct bytes){value, sizeof value});
    else
        elements_remove_tree_key(e, buf_bytes(&key));
    buf_free(&key);
}

void elements_persist_field(struct elements *e, struct bytes name)
{
    const bool has_ttl = elements_field_expiry_ms(e, name) != 0;

    if (!has_ttl && !e->call->is_multi_master) return;
    e->is_repetition = !has_ttl;
    elements_set_field_expiry(e, name, 0);
}

bool elements_check_fields_args(const struct command_call *call, uint32_t at,
                                enum error_code too_few)
{
    int64_t n;

    if (!bytes_equal_nocase(call->args[at], "fields")) return eval_fail(call, ERROR_FIELDS_WORD);
    if (!parse_i64(call->args[at + 1], &n) || n < 1) return eval_fail(call, too_few);
    return n == call->n_args - at - 2 || eval_fail(call, ERROR_FIELDS_COUNT);
}

/* Returns whether the command puts elements back into a list that it empties. LINSERT empties a list
 * only to renumber it. */
static bool refills_list(const struct command_call *call)
{
    const enum command_id id = call->command->id;

    return id == COMMAND_LINSERT || ((id == COMMAND_LMOVE || id == COMMAND_RPOPLPUSH) &&
                                     bytes_equal(call->args[1], call->args[2]));
}

static void delete_emptied_key(struct elements *e)
{
    elements_emit(e, &(struct effect){.kind = EFFECT_DELETE,
                                      .flags = EFFECT_WAS_COLLECTION,
                                      .key = e->key,
                                      .emptied = true,
                                      .is_edit = refills_list(e->call)});
}

bool elements_remove(struct elements *e, struct bytes name)
{
    const struct bytes key = field_tree_key(e, name);
    double score;

    if (e->type == ITEM_ZSET ? !collection_find_score(&e->c, key, &score)
                             : !contains_tree_key(e, key))
        return false;
    if (elements_count(e) == 1)
        delete_emptied_key(e);
    else
        elements_remove_tree_key(e, key);
    return true;
}

static uint64_t list_key_number(struct bytes key)
{
    check(key.len >= LIST_KEY_BYTES && key.at[0] == PART_LIST);
    return load_u64be(key.at + 1);
}

uint64_t list_number_for_push(const struct elements *e, bool left)
{
    struct tree_iter w;
    struct tree_element element;
    uint64_t number = LIST_POSITION_INITIAL;

    tree_seek_rank(&w, &e->c.tree, left ? 0 : elements_count(e));
    if (left ? tree_next(&w, &element) : tree_prev(&w, &element))
        number = left ? list_key_number(element.key) - 1 : list_key_number(element.key) + 1;
    tree_iter_close(&w);
    return number;
}

void list_push(struct elements *e, bool left, struct bytes value)
{
    uint8_t key[LIST_KEY_BYTES];

    elements_put_tree_key(e, tree_key_for_list_position(key, list_number_for_push(e, left)), value);
}

void rank_spans_add(struct buf *spans, struct rank_span span)
{
    const struct rank_spans known = rank_spans_of(spans);

    if (span.to <= span.from) return;
    if (known.n > 0 && known.at[known.n - 1].to == span.from)
        known.at[known.n - 1].to = span.to;
    else
        memcpy(buf_extend(spans, sizeof span), &span, sizeof span);
}

struct rank_span elements_clamp_range(const struct elements *e, int64_t first, int64_t last)
{
    const int64_t count = (int64_t)elements_count(e);

    if (first < 0) first += count;
    if (last < 0) last += count;
    if (first < 0) first = 0;
    if (last >= count) last = count - 1;
    return first <= last ? (struct rank_span){(uint64_t)first, (uint64_t)last + 1}
                         : (struct rank_span){0, 0};
}

struct tree_element elements_advance_to_rank(const struct elements *e, struct tree_iter *w,
                                             uint64_t *next_rank, uint64_t rank)
{
    enum { STEPS_PER_SEEK = 16 };
    struct tree_element element;

    if (rank - *next_rank > STEPS_PER_SEEK || e->c.tree.has_long_keys) {
        tree_iter_close(w);
        tree_seek_rank(w, &e->c.tree, *next_rank = rank);
    }
    do {
        check(tree_next(w, &element));
    } while ((*next_rank)++ < rank);
    return element;
}

uint64_t elements_range_log_bytes(const struct elements *e, uint64_t from, uint64_t to)
{
    struct tree_iter w;
    struct tree_element element;
    uint64_t bytes = 0;

    if (!e->call->is_multi_master || from >= to || to - from == elements_count(e)) return 0;
    tree_seek_rank(&w, &e->c.tree, from);
    for (; from < to && tree_next(&w, &element); from++)
        bytes += element.key.len;
    tree_iter_close(&w);
    return bytes;
}

bool elements_check_removal(struct elements *e, uint64_t n, uint64_t bytes)
{
    const struct view *view = e->call->view;
    const struct bulk_size size = {.n_effects = n, .bytes = bytes, .only_removes = true};
    enum error_code error = ERROR_NONE;

    if (!e->call->is_multi_master) return true;
    if (n > MULTI_MASTER_REMOVED_MAX && !view->multi_master->has_bulk_writes(view->ctx))
        error = ERROR_MANY_LARGE;
    else if (n < elements_count(e))
        error = bulk_check_limits(e->call, e->key, size);
    if (eval_require_ok(e->call, error)) return true;
    elements_close(e);
    return false;
}

bool elements_check_pop(const struct elements *e, uint64_t n)
{
    enum { WRITE_BYTES = 128 };
    const struct bulk_size size = {.n_effects = n, .bytes = n * WRITE_BYTES, .only_removes = true};

    if (LIKELY(!e->call->is_multi_master)) return true;
    return eval_require_ok(e->call, bulk_check_limits(e->call, e->key, size));
}

void elements_remove_range(struct elements *e, uint64_t from, uint64_t to)
{
    if (from < to && to - from == elements_count(e) && !type_has_flag(e->type, TYPE_MAY_BE_EMPTY))
        delete_emptied_key(e);
    else if (from < to)
        bulk_remove_range(e, from, to);
}

/* Implements HDEL, SREM and ZREM. */
void eval_remove_names(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const enum item_type type = id == COMMAND_HDEL   ? ITEM_HASH
                                : id == COMMAND_SREM ? ITEM_SET
                                                     : ITEM_ZSET;
    struct elements e;
    int64_t n_removed = 0;

    if (!elements_open(&e, call, call->args[1], type)) return;
    for (uint32_t i = 2; i < call->n_args; i++) {
        e.is_last_change = i + 1 == call->n_args;
        n_removed += elements_remove(&e, call->args[i]);
    }
    elements_close(&e);
    reply_int(call->reply, n_removed);
}

/* Implements HLEN, SCARD, ZCARD and LLEN. */
void eval_collection_len(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const enum item_type type = id == COMMAND_HLEN    ? ITEM_HASH
                                : id == COMMAND_SCARD ? ITEM_SET
                                : id == COMMAND_ZCARD ? ITEM_ZSET
                                                      : ITEM_LIST;
    struct elements e;

    if (!elements_open(&e, call, call->args[1], type)) return;
    reply_int(call->reply, (int64_t)elements_count(&e));
    elements_close(&e);
}

/* ---- Values ---- */

void elements_read_value(const struct elements *e, const struct tree_element *element,
                         struct buf *out)
{
    const struct view *view = e->call->view;

    if (element->external_page != 0) eval_charge_script_work(e->call, element->value.len);
    if (element->value.at != NULL || element->value.len == 0)
        buf_put_in_steps(out, element->value);
    else
        view->read_page(view->ctx, e->c.id, element->external_page, out);
}

void elements_load_value(void *e, const struct tree_element *element, struct buf *out)
{
    elements_read_value(e, element, out);
}

void elements_reply_name(struct elements *e, struct reply *reply,
                         const struct tree_element *element)
{
    (void)e;
    reply_bulk(reply, tree_key_member(element->key));
}

void elements_reply_value(const struct elements *e, struct reply *reply,
                          const struct tree_element *element)
{
    reply_bulk_begin(reply, element->value.len);
    elements_read_value(e, element, reply->out);
    reply_bulk_end(reply);
}

bool elements_check_reply_space(const struct elements *e, size_t start, uint64_t bytes)
{
    const enum error_code error = eval_check_reply_capacity(e->call, bytes);

    eval_count_element(e->call);
    if (LIKELY(error == ERROR_NONE)) return true;
    e->call->reply->out->len = start;
    return eval_fail(e->call, error);
}

/* ---- Scans ---- */

/* A batch of a collection with long names ends early once it has visited SCAN_NAME_BYTES. */
enum { SCAN_NAME_BYTES = 4 << 20 };

/* Starts the iteration for HSCAN, SSCAN or ZSCAN at `cursor`, which is the hash of a
 * field name or member. Returns whether this call must return all elements, which is the
 * case if the collection is small or is not iterated in order of those hashes. */
static bool begin_scan(const struct elements *e, int64_t cursor, struct ordered_walk *w)
{
    uint8_t key[PART_NAME_OFFSET] = {cursor <= UINT32_MAX ? PART_FIELDS : PART_FIELDS + 1};
    uint64_t skip = 0;

    store_u32be(key + 1, (uint32_t)cursor);
    if (e->type == ITEM_ZSET ? e->c.has_name_index : cursor != 0)
        skip = tree_rank(&e->c.tree, (struct bytes){key, sizeof key});
    ordered_walk_begin(w, &e->c, cursor == 0 ? e->type : ITEM_NONE, skip);
    return w->n_sorted > 0 || tree_is_single_page(&e->c.tree);
}

/* Replies with one batch of HSCAN, SSCAN or ZSCAN. The cursor is the hash of a field name
 * or member, so names with the same hash must be returned in the same batch. Otherwise a
 * name could be returned twice or missed. */
static void reply_scan_batch(struct elements *e, int64_t cursor, element_reply_fn *reply_element,
                             uint32_t values_per_element)
{
    const struct command_call *call = e->call;
    struct buf found_buf = eval_scratch_buf(call);
    struct reply found = {&found_buf, call->reply->version};
    uint64_t n_scanned = 0, n_found = 0, next = 0, name_bytes = 0;
    struct scan_options o = {0};
    struct ordered_walk w;
    struct tree_element element;

    if (e->item.type != ITEM_NONE &&
        !eval_require_ok(call, scan_options_parse(call->command->id, call->args, call->n_args, &o)))
        return;
    if (o.count > call->scan_keys_max) o.count = call->scan_keys_max;
    const bool returns_all = begin_scan(e, cursor, &w);
    struct glob glob = glob_compile(found_buf.mem, o.pattern);
    bool more;
    while ((more = ordered_walk_next(&w, &element) && !tree_part_is_field_ttl(element.key.at[0]))) {
        const uint64_t after = load_u32be(element.key.at + 1) + UINT64_C(1);
        const bool is_enough = n_scanned >= o.count || glob.steps >= GLOB_BATCH_STEPS ||
                               (e->c.tree.has_long_keys && name_bytes >= SCAN_NAME_BYTES);
        if (!returns_all && is_enough && after != next) break;
        n_scanned++;
        name_bytes += element.key.len;
        next = after;
        if (o.has_pattern && !glob_matches_text(&glob, tree_key_member(element.key))) continue;
        if (elements_is_expired(e, element.key)) continue;
        if (o.names_only)
            reply_bulk(&found, tree_key_member(element.key));
        else
            reply_element(e, &found, &element);
        n_found += o.names_only ? 1 : values_per_element;
    }
    ordered_walk_end(&w);
    scripts_charge_glob_time(call->scripts, glob.steps);
    glob_free(&glob);

    reply_array(call->reply, 2);
    reply_bulk_int(call->reply, more ? (int64_t)next : 0);
    reply_array(call->reply, n_found);
    buf_put(call->reply->out, found_buf.at, found_buf.len);
    buf_free(&found_buf);
}

void elements_scan(const struct command_call *call, enum item_type type,
                   element_reply_fn *reply_element, uint32_t values_per_element)
{
    struct elements e;
    int64_t cursor;

    if (!eval_require(call, parse_i64(call->args[2], &cursor) && cursor >= 0, ERROR_CURSOR)) return;
    if (!elements_open(&e, call, call->args[1], type)) return;
    reply_scan_batch(&e, cursor, reply_element, values_per_element);
    elements_close(&e);
}
