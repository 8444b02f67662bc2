/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the current state of keys and elements in the MODE multi change feed. See
 * site_feed_keys.h. */
#include "shard/multi/replication/site_feed_keys.h"

#include "base/mutation.h"
#include "data/collection/field_ttl.h"
#include "data/json/stored/edit_effect.h"
#include "data/json/text/writer.h"
#include "data/type.h"
#include "shard/multi/site_json.h"
#include "shard/reshard/batch.h"

enum {
    /* An entry ends once its changes have this size. A longer string is reported in pieces
     * of this size. */
    ENTRY_BYTES = 1 << 20,
    MERGE_UNITS = 32, /* The cost of running the keyspace's merge script. */
};

bool site_feed_has_budget(const struct site_feed_builder *b)
{
    return b->units_left > 0 && b->changes->len < ENTRY_BYTES;
}

bool site_feed_is_in_large_key(const struct site_feed_cursor *c)
{
    return c->large_key.is_set && c->large_key.type != ITEM_NONE;
}

static bool reader_may_see_key(const struct site_feed_builder *b, struct bytes key)
{
    return b->filter.includes_key == NULL || b->filter.includes_key(b->filter.ctx, key);
}

/* ---- avoiding repeated changes ---- */

/* Returns the hash of an element of `key`, or of the whole key if `field` is empty. */
static struct hash128 name_hash(struct bytes key, struct bytes field)
{
    const struct hash128 hash = hash128(key);

    if (field.len == 0) return hash;
    return (struct hash128){hash64_seed(field, hash.lo), hash64_seed(field, hash.hi)};
}

static bool was_reported(const struct site_feed_builder *b, struct hash128 name)
{
    return (uintptr_t)hmap_find(&b->reported, name.lo) == (uintptr_t)(name.hi | 1);
}

static void mark_reported(struct site_feed_builder *b, struct hash128 name)
{
    (void)hmap_put(&b->reported, name.lo, (void *)(uintptr_t)(name.hi | 1));
}

/* ---- the open key ---- */

void site_feed_put_change(struct site_feed_builder *b, struct feed_change change)
{
    change.key = b->key.name;
    feed_change_write(b->changes, &change);
}

void site_feed_put_effect(struct site_feed_builder *b, struct effect e)
{
    e.key = b->key.name;
    effect_encode(b->changes, &e);
}

void site_feed_close_key(struct site_feed_builder *b)
{
    struct site_feed_key *k = &b->key;

    if (k->is_collection && k->type == ITEM_STREAM) site_feed_finish_stream(b);
    if (k->needs_expire_change && b->is_full)
        site_feed_put_effect(
            b, (struct effect){.kind = EFFECT_EXPIRY, .expires_at_ms = k->expire_at_ms});
    else if (k->needs_expire_change)
        site_feed_put_change(
            b, (struct feed_change){.op = FEED_EXPIRE,
                                    .expire_at_ms = k->expire_at_ms,
                                    .reread_at_ms = k->has_other_types ? k->expire_at_ms : 0});
    if (k->is_collection) crdt_collection_close(&k->stored.crdt);
    k->is_open = k->is_collection = k->needs_expire_change = false;
}

static void open_key(struct site_feed_builder *b, struct bytes name)
{
    struct site_feed_key *k = &b->key;
    struct item item;

    if (k->is_open && bytes_equal(k->name, name)) return;
    site_feed_close_key(b);
    k->is_open = true;
    k->name = name;
    k->type = ITEM_NONE;
    if (!store_find(b->shard->store, name, &item) || item.type == ITEM_TOMBSTONE) return;
    struct item shown = item;
    k->type = ITEM_STRING;
    if (!meta_is_crdt_collection(item.meta) || !crdt_collection_to_visible_item(&shown, 0)) return;
    store_crdt_collection_open_item(&k->stored, b->shard->store, &item);
    k->is_collection = true;
    k->type = shown.type;
    k->expire_at_ms = shown.expires_at_ms;
    k->has_other_types = k->stored.crdt.string == STRING_VALUE;
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        if (type != k->type && crdt_collection_has_elements(&k->stored.crdt, type))
            k->has_other_types = true;
}

/* Records that the open key continues at `position` in the next feed entry. */
static void pause_large_key(struct site_feed_builder *b, struct bytes position)
{
    struct site_feed_large_key *large = &b->cursor.large_key;

    if (!site_feed_is_in_large_key(&b->cursor)) {
        large->is_set = true;
        large->type = b->key.type;
        large->start_vector.n = 0;
        buf_set(&large->key, b->key.name);
        version_vector_merge(&large->start_vector, &b->cursor.shown);
    }
    buf_set(&large->position, position);
}

/* ---- strings ---- */

int64_t site_feed_next_expiry_ms(const struct cell *c, int64_t now_ms)
{
    int64_t first_ms = INT64_MAX;

    for (uint32_t i = 0; i < c->reg.n + c->counter.n; i++) {
        const int64_t ms = i < c->reg.n ? cell_version_expires_at_ms(c, &c->reg.at[i])
                                        : cell_row_expires_at_ms(c, &c->counter.at[i - c->reg.n]);
        if (ms >= now_ms && ms < first_ms) first_ms = ms;
    }
    return first_ms < INT64_MAX ? first_ms : 0;
}

/* Returns when the string that site_find_key() has found changes without a write, because some
 * of its concurrent values or increments expire before the others. Returns 0 for never. */
static int64_t reread_at_ms(const struct site *site, const struct item *item)
{
    if (site->found.meta.len > 0 && !meta_is_crdt_collection(site->found.meta)) return 0;
    const int64_t first_ms = site_feed_next_expiry_ms(&site->cell, site->now.ms);
    return first_ms == item->expires_at_ms ? 0 : first_ms;
}

static struct bytes read_string_piece(struct site_feed_builder *b, struct bytes value,
                                      uint64_t offset)
{
    const size_t len = value.len - offset < ENTRY_BYTES ? value.len - offset : ENTRY_BYTES;

    if (value.at != NULL) return (struct bytes){value.at + offset, len};
    b->scratch.len = 0;
    if (len > 0 && !site_read_extents(b->shard, b->key.name, offset, len, &b->scratch))
        store_read_value(b->shard->store, b->key.name, offset, len, &b->scratch);
    return buf_bytes(&b->scratch);
}

/* Finds the string of the open key as clients see it. Returns false if it has expired. */
static bool find_string(struct site_feed_builder *b, struct item *item)
{
    const struct site *site = b->shard->site;

    if (!(b->is_full ? site_find_key : site_find_key_lazily)(b->shard, b->key.name, item))
        return false;
    if (site->merge_source.len > 0 && site->has_cell) b->units_left -= MERGE_UNITS;
    return item->expires_at_ms == 0 || item->expires_at_ms >= site->now.ms;
}

/* Returns how many of the newest siblings fit into one value. */
static uint32_t count_fitting_siblings(const struct sibling_list *l)
{
    uint64_t bytes = 0;
    uint32_t n = 0;

    while (n < l->n && n < SIBLINGS_ENCODED_MAX &&
           (bytes += sibling_size(l->at[l->n - 1 - n].len)) <= VALUE_MAX)
        n++;
    return n;
}

/* Puts the values of b->siblings into `e`, with `meta`, if there are several. Leaves out the oldest
 * ones if they do not fit into one value. */
static void encode_siblings(struct site_feed_builder *b, struct bytes meta, struct effect *e)
{
    if (b->siblings.n < 2) return;
    const uint32_t n = count_fitting_siblings(&b->siblings);
    b->n_omitted_siblings += b->siblings.n - (n > 0 ? n : 1);
    if (n < 2) return;
    b->scratch.len = 0;
    sibling_list_encode(&(struct sibling_list){.at = b->siblings.at + b->siblings.n - n, .n = n},
                        &b->scratch);
    *e = (struct effect){.kind = EFFECT_PUT,
                         .type = ITEM_STRING,
                         .key = e->key,
                         .expires_at_ms = e->expires_at_ms,
                         .meta = meta,
                         .value = buf_bytes(&b->scratch)};
}

/* Puts the siblings of the string that find_string() has found into `e`, if there are several. */
static void add_siblings(struct site_feed_builder *b, struct effect *e)
{
    const struct site *site = b->shard->site;
    struct visible_state shown;

    if (site->found.meta.len > 0 && !meta_is_crdt_collection(site->found.meta)) return;
    if (!cell_visible_state(&site->cell, site->now.ms, &shown)) return;
    sibling_list_load_cell(&b->siblings, &site->cell, &shown, site->now.ms);
    encode_siblings(b, SIBLINGS_META, e);
}

/* Returns whether a value may be copied into the entry. The memory in use may include the value
 * twice, in the store and in a log entry that was read from disk for the feed. Those copies do not
 * count, or a large string could block the feed forever. Copies for other readers do count. */
static bool has_memory_for_value(const struct mem *mem, uint64_t len)
{
    return len <= ENTRY_BYTES || mem_has_space(mem, 0) || mem->used - mem->limit <= 2 * len;
}

/* Appends the PUT of a string. The value is not divided, because a MODE multi mirror would have to
 * write the whole value again for each piece. */
static void append_string_effect(struct site_feed_builder *b, const struct effect *e)
{
    if (!has_memory_for_value(b->shard->config.mem, e->value.len)) {
        b->is_out_of_memory = true;
        return;
    }
    buf_reserve(b->changes, effect_size_max(e));
    effect_encode_header(b->changes, e);
    if (e->value.at == NULL && e->value.len > 0)
        store_read_value(b->shard->store, e->key, 0, e->value.len, b->changes);
    else
        buf_put(b->changes, e->value.at, e->value.len);
}

/* Reports each sibling of the string in `e` with its origin. A value that is merged from several
 * versions gets the origin of the latest one. A counter has no origin, because VSET refuses it. */
static void put_siblings_with_origins(struct site_feed_builder *b, struct effect e)
{
    struct shard *s = b->shard;
    struct site *site = s->site;
    const struct reg *r = &site->cell.reg;
    uint8_t meta[SIBLING_ORIGIN_BYTES];
    struct visible_state shown;
    struct item item;

    (void)site_load_cell(s, e.key, &item);
    check(cell_visible_state(&site->cell, site->now.ms, &shown));
    sibling_list_load_cell(&b->siblings, &site->cell, &shown, site->now.ms);
    if (shown.has_increments) {
        e.value = b->siblings.at[0];
        append_string_effect(b, &e);
        return;
    }
    b->scratch.len = 0;
    const struct value_version **versions = (void *)buf_extend(&b->scratch,
                                                               r->n * sizeof *versions);
    const uint32_t n = reg_unexpired_versions(r, site->now.ms, versions);
    for (uint32_t i = 0; i < b->siblings.n; i++) {
        const struct value_version *v = versions[n - b->siblings.n + i];
        const int64_t expires_at_ms = reg_expires_at_ms(r, v->dot);

        if (n == b->siblings.n) e.expires_at_ms = expires_at_ms == INT64_MAX ? 0 : expires_at_ms;
        e.value = b->siblings.at[i];
        e.meta = sibling_origin_encode(
            meta, (struct sibling_origin){i == 0, site_version_origin(s->config.group, v)});
        append_string_effect(b, &e);
    }
}

/* Reports the string that find_string() has found in the full form. */
static void put_string_effect(struct site_feed_builder *b, const struct item *item)
{
    struct effect e = {.kind = EFFECT_PUT,
                       .type = ITEM_STRING,
                       .key = b->key.name,
                       .expires_at_ms = item->expires_at_ms,
                       .value = item->value};

    if (b->siblings_form == SITE_FEED_SIBLINGS_WITH_ORIGINS) {
        put_siblings_with_origins(b, e);
        return;
    }
    if (b->siblings_form == SITE_FEED_SIBLINGS_LISTED &&
        !IS_MUTANT(b->shard->config.mutant, site_feed_omits_siblings))
        add_siblings(b, &e);
    append_string_effect(b, &e);
}

/* Reports the piece of the string at `offset`. Returns whether that piece is the last. */
static bool report_string_piece(struct site_feed_builder *b, const struct item *item,
                                uint64_t offset)
{
    if (b->is_full) {
        put_string_effect(b, item);
        return true;
    }
    uint8_t next[sizeof offset];
    struct feed_change change = {.op = FEED_PUT,
                                 .type = ITEM_CHUNKED_STRING,
                                 .value = read_string_piece(b, item->value, offset),
                                 .offset = offset};

    if (offset == 0) {
        change.type = ITEM_STRING;
        change.expire_at_ms = item->expires_at_ms;
        change.reread_at_ms = reread_at_ms(b->shard->site, item);
    }
    site_feed_put_change(b, change);
    /* The piece creates the key again if the reader has removed the key as expired. */
    if (offset > 0 && item->expires_at_ms != 0)
        site_feed_put_change(
            b, (struct feed_change){.op = FEED_EXPIRE,
                                    .expire_at_ms = item->expires_at_ms,
                                    .reread_at_ms = reread_at_ms(b->shard->site, item)});
    if (offset + change.value.len == item->value.len) return true;
    store_u64le(next, offset + change.value.len);
    pause_large_key(b, (struct bytes){next, sizeof next});
    return false;
}

/* ---- whole documents with concurrent versions ---- */

/* Returns whether the open key is reported as text instead of as tree elements. Its tree has the
 * nodes of all versions, and lacks the result of the merge script. */
static bool is_reported_as_text(struct site_feed_builder *b)
{
    return b->key.type == ITEM_JSON &&
           (b->siblings_form != SITE_FEED_SIBLINGS_WITH_ORIGINS || b->shard->site->is_lww) &&
           site_json_has_several_roots(b->shard, &b->key.stored.crdt);
}

/* Sets b->scratch to the merge script's result for the open key. Returns false if there is none. */
static bool merge_documents(struct site_feed_builder *b)
{
    struct buf result = buf_new(b->scratch.mem);
    struct json_value merged;
    const bool has_result = site_json_merge_siblings(b->shard, b->key.name, &result, &merged);

    if (has_result) {
        b->scratch.len = 0;
        json_write_node(&(struct json_writer){.out = &b->scratch}, &merged.source, &merged.root);
        json_value_free(&merged);
        b->units_left -= MERGE_UNITS;
    }
    buf_free(&result);
    return has_result;
}

static void report_document_text(struct site_feed_builder *b)
{
    const bool lists = b->is_full && b->siblings_form == SITE_FEED_SIBLINGS_LISTED;
    struct buf texts = buf_new(b->scratch.mem);
    struct effect e = json_edit_of_root(b->key.name, BYTES_OF(""));
    const uint32_t n = site_json_read_siblings(b->shard, b->key.name, &texts);
    struct cursor in = cursor_of(buf_bytes(&texts));

    for (uint32_t i = 0; i < n; i++)
        check(get_blob(&in, &e.value));
    if (lists) {
        sibling_list_decode(&b->siblings, buf_bytes(&texts));
        encode_siblings(b, DOCUMENT_SIBLINGS_META, &e);
    } else if (merge_documents(b)) {
        e.value = buf_bytes(&b->scratch);
    }
    if (b->is_full)
        append_string_effect(b, &e);
    else
        site_feed_put_change(b, (struct feed_change){.op = FEED_PUT,
                                                     .type = ITEM_JSON,
                                                     .field_kind = FEED_FIELD_PATH,
                                                     .field = BYTES_OF("$"),
                                                     .value = e.value,
                                                     .count = 1});
    b->key.needs_expire_change |= b->key.expire_at_ms != 0;
    buf_free(&texts);
    /* Treat the key as a completed large key, or each further write of a node would repeat it. */
    pause_large_key(b, BYTES_OF(""));
    b->cursor.large_key.type = ITEM_NONE;
}

/* ---- collections ---- */

static const struct collection *current_collection(const struct site_feed_builder *b)
{
    return &crdt_collection_visible_tree(&b->key.stored.crdt, b->key.type)->c;
}

/* Returns a change of the element with this tree key. */
static struct feed_change element_change(const struct site_feed_builder *b, enum feed_op op,
                                         struct bytes tree_key)
{
    struct feed_change change = {.op = op, .type = b->key.type};
    const struct effect removal = {.kind = EFFECT_REMOVE, .field = tree_key};

    (void)data_type_of(b->key.type)->feed.translate(&removal, &change);
    return change;
}

/* Appends the effect that sets the element `e`, whose value is in memory. */
static void put_element_effect(struct site_feed_builder *b, const struct tree_element *e,
                               struct bytes value)
{
    struct effect put = {.kind = EFFECT_PUT, .type = b->key.type, .field = e->key, .value = value};

    if (e->key.at[0] == PART_SCORES) {
        b->scratch.len = 0;
        tree_key_append_field(&b->scratch, tree_key_member(e->key));
        put.field = buf_bytes(&b->scratch);
        put.value = (struct bytes){e->key.at + 1, SCORE_BYTES};
    }
    site_feed_put_effect(b, put);
}

/* Reports each concurrent value of the JSON element `e`. Returns false, and reports nothing, unless
 * the element is a scalar for which VGET returns different values. */
static bool put_json_siblings(struct site_feed_builder *b, const struct tree_element *e)
{
    struct crdt_collection *document = &b->key.stored.crdt;
    struct effect put = {
        .kind = EFFECT_PUT, .type = ITEM_JSON, .key = b->key.name, .field = e->key};
    uint8_t meta[SIBLING_ORIGIN_BYTES];
    struct visible_state shown;

    if (b->shard->site->is_lww || !site_json_can_have_siblings(b->shard, e)) return false;
    const struct cell *c = site_json_load_cell(b->shard->site, document, e->key);
    if (!crdt_json_has_different_values(&c->reg) ||
        !cell_visible_state(c, CRDT_COLLECTION_NOW_MS, &shown) || shown.has_increments)
        return false;
    /* The values of an orphan must not cancel a resharding, because no client can resolve them. */
    if (b->siblings_form != SITE_FEED_SIBLINGS_WITH_ORIGINS &&
        !crdt_json_is_reachable(document, e->key))
        return false;
    b->scratch.len = 0;
    const struct value_version **versions = (void *)buf_extend(&b->scratch,
                                                               c->reg.n * sizeof *versions);
    const uint32_t n = reg_unexpired_versions(&c->reg, CRDT_COLLECTION_NOW_MS, versions);
    for (uint32_t i = 0; i < n; i++) {
        put.value = versions[i]->value;
        if (i > 0) put.meta = sibling_origin_encode(meta, (struct sibling_origin){0});
        append_string_effect(b, &put);
    }
    return n > 0;
}

/* Reports the TTL of a hash field, if it has one. The preceding put has removed any older TTL. */
static void report_field_ttl(struct site_feed_builder *b, struct bytes field)
{
    const int64_t expiry_ms = field_ttl_expiry_ms(current_collection(b), field);
    uint8_t value[FIELD_TTL_BYTES];

    if (LIKELY(expiry_ms == 0)) return;
    if (!b->is_full) {
        struct feed_change change = element_change(b, FEED_EXPIRE, field);

        change.expire_at_ms = expiry_ms;
        site_feed_put_change(b, change);
        return;
    }
    b->scratch.len = 0;
    field_ttl_append_key(&b->scratch, field);
    store_u64be(value, (uint64_t)expiry_ms);
    site_feed_put_effect(b, (struct effect){.kind = EFFECT_PUT,
                                            .type = ITEM_HASH,
                                            .field = buf_bytes(&b->scratch),
                                            .value = {value, sizeof value}});
}

static void report_stored_element(struct site_feed_builder *b, const struct tree_element *e)
{
    struct feed_change change = element_change(b, FEED_PUT, e->key);

    b->key.needs_expire_change |= b->key.expire_at_ms != 0;
    if (b->key.type == ITEM_JSON && b->reports_json_siblings && put_json_siblings(b, e)) return;
    change.value = e->value;
    if (b->key.type == ITEM_ZSET) {
        change.score = e->key.at[0] == PART_SCORES ? tree_key_score(e->key)
                                                   : score_decode(e->value.at);
    } else if (e->value.at == NULL && e->value.len > 0) {
        b->scratch.len = 0;
        store_read_page(b->shard->store, current_collection(b)->id, e->external_page, &b->scratch);
        change.value = buf_bytes(&b->scratch);
    }
    if (b->is_full)
        put_element_effect(b, e, change.value);
    else
        site_feed_put_change(b, change);
    if (b->key.type == ITEM_HASH) report_field_ttl(b, e->key);
}

/* Reports the element of the open collection whose cell has this field. */
static void report_element(struct site_feed_builder *b, struct bytes field)
{
    const struct collection *c = current_collection(b);
    uint8_t score_bytes[SCORE_BYTES];
    struct tree_element e = {0};
    double score;
    bool exists;

    if (b->key.type == ITEM_ZSET) {
        exists = collection_find_score(c, field, &score);
        if (exists) score_encode(score_bytes, score);
        e.value = (struct bytes){score_bytes, sizeof score_bytes};
    } else {
        exists = tree_find(&c->tree, field, &e);
    }
    e.key = field;
    if (exists)
        report_stored_element(b, &e);
    else if (b->is_full)
        site_feed_put_effect(b, (struct effect){.kind = EFFECT_REMOVE, .field = field});
    else
        site_feed_put_change(b, element_change(b, FEED_REMOVE, field));
}

/* Reports the elements of the open collection from the tree key `from` on. Returns whether
 * the last element was reached. A sorted set is read by name, because a write moves a member
 * in the order by score. A sorted set without an index by name has only one page. */
static bool report_elements(struct site_feed_builder *b, struct bytes from)
{
    const struct collection *c = current_collection(b);
    const bool is_by_score = b->key.type == ITEM_ZSET && !c->has_name_index;
    const uint8_t part = is_by_score                ? PART_SCORES
                         : b->key.type == ITEM_LIST ? PART_LIST
                         : b->key.type == ITEM_JSON ? PART_JSON
                                                    : PART_FIELDS;
    struct tree_iter walk;
    struct tree_element e;
    struct bytes position;
    bool is_complete = true;

    if (is_by_score || from.len == 0 || from.at[0] != part) from = (struct bytes){&part, 1};
    tree_seek(&walk, &c->tree, from);
    for (bool is_first = true; tree_next(&walk, &e) && e.key.at[0] == part; is_first = false) {
        if (!is_first && !is_by_score && !site_feed_has_budget(b) &&
            tree_key_resume_position(e.key, from, &position)) {
            pause_large_key(b, position);
            is_complete = false;
            break;
        }
        report_stored_element(b, &e);
        b->units_left--;
    }
    tree_iter_close(&walk);
    return is_complete;
}

/* Works like report_elements(), for a collection of any type. */
static bool report_collection(struct site_feed_builder *b, struct bytes from)
{
    if (is_reported_as_text(b)) {
        report_document_text(b);
        return true;
    }
    if (b->key.type == ITEM_JSON && !b->is_full) {
        site_feed_report_json_node(b, JSON_ROOT_KEY);
        return true;
    }
    if (b->key.type != ITEM_STREAM) return report_elements(b, from);
    struct buf resume_at = buf_new(b->scratch.mem);
    const bool is_complete = site_feed_report_stream(b, from, &resume_at);

    if (!is_complete) pause_large_key(b, buf_bytes(&resume_at));
    buf_free(&resume_at);
    return is_complete;
}

/* ---- whole keys ---- */

/* Reports the whole open key. `replaces` means that the reader may hold an older value. */
static void report_entire_key(struct site_feed_builder *b, bool replaces)
{
    const struct bytes none = {NULL, 0};
    struct item item;

    mark_reported(b, name_hash(b->key.name, none));
    if (b->key.type == ITEM_STRING && find_string(b, &item)) {
        (void)report_string_piece(b, &item, 0);
        return;
    }
    if (replaces && b->is_full)
        site_feed_put_effect(b, (struct effect){.kind = EFFECT_DELETE});
    else if (replaces)
        site_feed_put_change(
            b, (struct feed_change){.op = FEED_DELETE, .expired = b->key.type == ITEM_STRING});
    if (b->key.is_collection) (void)report_collection(b, none);
}

void site_feed_report_scanned_key(struct site_feed_builder *b, struct bytes key)
{
    if (!reader_may_see_key(b, key)) return;
    open_key(b, key);
    report_entire_key(b, false);
    site_feed_close_key(b);
}

/* If the key has changed its type or become shorter, the rest is omitted. The log entry
 * with that change is still to be reported. */
void site_feed_continue_large_key(struct site_feed_builder *b)
{
    struct site_feed_large_key *large = &b->cursor.large_key;
    bool is_complete = true;
    struct item item;

    open_key(b, buf_bytes(&large->key));
    if (b->key.type == large->type && reader_may_see_key(b, b->key.name)) {
        if (b->key.is_collection)
            is_complete = report_collection(b, buf_bytes(&large->position));
        else if (find_string(b, &item) && load_u64le(large->position.at) < item.value.len)
            is_complete = report_string_piece(b, &item, load_u64le(large->position.at));
    }
    site_feed_close_key(b);
    if (!is_complete) return;
    large->type = ITEM_NONE;
    large->position.len = 0;
}

/* ---- effects ---- */

/* Returns whether the feed can skip the change of `key` in the log entry `dot`: the reader gets the
 * result in another way, such as from the running snapshot, or must not get it. */
static bool can_omit_key(const struct site_feed_builder *b, struct bytes key, struct dot dot)
{
    const struct site_feed_cursor *c = &b->cursor;

    if (c->scan.is_active && key_position_of(key).v > c->scan.place.v) return true;
    if (c->large_key.is_set && version_vector_includes(&c->large_key.start_vector, dot) &&
        bytes_equal(buf_bytes(&c->large_key.key), key))
        return true;
    return was_reported(b, name_hash(key, (struct bytes){NULL, 0})) || !reader_may_see_key(b, key);
}

/* Returns whether `e` changes only one element, or the TTL, of the open key. */
static bool is_element_or_ttl_change(const struct site_feed_key *k, const struct effect *e)
{
    struct cell_write unused = {0};

    return k->is_collection && !k->has_other_types && !site_is_bulk_effect(e) &&
           !bytes_equal(e->field, JSON_ROOT_KEY) &&
           site_effect_cell_name(e, &unused).type == k->type;
}

/* Returns whether `e` writes below the root of a JSON document that clients do not see. The whole
 * key is reported when its root is written. */
static bool is_in_invisible_document(const struct site_feed_key *k, const struct effect *e)
{
    return e->field.len > 1 && e->field.at[0] == PART_JSON && k->type != ITEM_JSON;
}

/* Reports the strings at `place`, the key position in a SYSTEM_REREAD item. */
static void report_strings_at(struct site_feed_builder *b, struct key_position place,
                              struct dot dot)
{
    struct key_walk w = {.at = place, .end = {place.v + 1}};
    struct bytes key;
    struct item item;

    while (store_walk(b->shard->store, &w, &key, &item)) {
        if (meta_is_crdt_collection(item.meta) || can_omit_key(b, key, dot)) continue;
        open_key(b, key);
        report_entire_key(b, true);
        site_feed_close_key(b);
    }
}

void site_feed_report_request_id(struct site_feed_builder *b, struct bytes key, struct bytes value)
{
    if (b->filter.includes_key != NULL) return;
    site_feed_close_key(b);
    const struct effect e = system_item_put(key, value, false);
    effect_encode(b->changes, &e);
}

static void report_system_effect(struct site_feed_builder *b, const struct effect *e,
                                 struct dot dot)
{
    if (!b->is_full || e->kind != EFFECT_PUT) return;
    if (e->key.at[0] == SYSTEM_DEDUP) site_feed_report_request_id(b, e->key, e->value);
    if (e->key.at[0] == SYSTEM_REREAD && e->value.len == sizeof(uint64_t)) {
        const struct key_position place = {load_u64le(e->value.at)};
        if (key_position_kind(place) == POSITION_KEY) report_strings_at(b, place, dot);
    }
}

void site_feed_report_effect(struct site_feed_builder *b, const struct effect *e, struct dot dot)
{
    if ((e->flags & EFFECT_SYSTEM) != 0) {
        report_system_effect(b, e, dot);
        return;
    }
    if (site_is_chunk_effect(e) || can_omit_key(b, e->key, dot)) return;
    open_key(b, e->key);
    if (is_in_invisible_document(&b->key, e) || (!b->is_full && site_feed_omits_json_effect(e)))
        return;
    if (!is_element_or_ttl_change(&b->key, e) || is_reported_as_text(b)) {
        report_entire_key(b, true);
        return;
    }
    if (e->field.len == 0) {
        b->key.needs_expire_change = true;
        return;
    }
    if (b->key.type == ITEM_STREAM) site_feed_report_surviving_group(b, e->field);
    if (!was_reported(b, name_hash(e->key, e->field))) {
        mark_reported(b, name_hash(e->key, e->field));
        if (b->key.type == ITEM_STREAM)
            site_feed_report_stream_element(b, e->field);
        else if (b->key.type == ITEM_JSON && !b->is_full)
            site_feed_report_json_element(b, e->field);
        else
            report_element(b, e->field);
    }
    if (b->key.type == ITEM_STREAM) site_feed_report_revealed_consumers(b, e);
}
