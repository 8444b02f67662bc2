/* SPDX-License-Identifier: Apache-2.0 */
/* Completes the merge of an array that several replicas have stored concurrently.
 *
 * Each replica has written only the differences from its own array, so two replicas may have added
 * the same element at different positions. Both elements then have the same identity (D7 in
 * data/multi/crdt_json.h). Every replica that finds such a pair removes the earlier element. The
 * latest element always stays, so the replicas need not agree on who removes the others.
 *
 * The check runs as soon as the write has arrived. The queue for that is only in memory, so the
 * cleanup repeats the check for each header that is unchecked.
 *
 * The merged array can differ from all stored ones. A replica then reports the array that it had
 * before the merge, unless two new arrays were only joined. The queue holds that array as:
 *
 *    u8 is_new, u64 writer, u64 fingerprint, start of the text */
#include "base/mutation.h"
#include "data/multi/json_align.h"
#include "shard/multi/site_json.h"

static uint64_t fingerprint_at(const struct crdt_collection *b, struct bytes key)
{
    struct json_document d;
    struct json_node node;

    crdt_json_open(&d, b);
    d.omits_keys = true;
    const uint64_t fingerprint = json_document_find(&d, key, &node)
                                     ? json_fingerprint(&d.source, &node, b->mem)
                                     : 0;
    json_document_close(&d);
    return fingerprint;
}

/* ---- Queueing ---- */

static bool is_array_header(struct bytes key)
{
    return key.at[1] % 2 == 1;
}

static uint64_t state_of(struct bytes header_value)
{
    struct json_header header;

    return json_header_decode(header_value, &header) ? header.next_order : 0;
}

/* `writer` has stored this replica's array concurrently with the received write, or is 0. */
static void queue_check(struct shard *s, const struct site_named_cell *at, uint64_t writer,
                        bool is_new)
{
    struct buf before = buf_new(s->config.mem);
    struct bytes array;

    if (writer != 0 && crdt_json_is_attached(at->collection, at->name.field, &array)) {
        buf_put_u8(&before, is_new);
        buf_put_u64(&before, writer);
        buf_put_u64(&before, fingerprint_at(at->collection, array));
        crdt_json_put_value(&before, at->collection, array, before.len + JSON_CONFLICT_TEXT_MAX);
        if (before.len > 2 * JSON_CONFLICT_TEXT_MAX) before.len = 2 * JSON_CONFLICT_TEXT_MAX;
    }
    site_queue_json_node(s, at->key, at->name.field, buf_bytes(&before));
    buf_free(&before);
}

void site_json_on_header_write(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                               const struct cell_write *w, bool records_conflicts)
{
    const uint64_t state = w->kind == WRITE_PUT && is_array_header(key) ? state_of(w->value) : 0;
    const uint64_t n_replacements = state / JSON_ARRAY_REPLACED;
    const struct cell_name name = {ITEM_JSON, key};
    bool is_concurrent = false;
    uint64_t rival = 0;

    if ((state & JSON_ARRAY_STORED) == 0) return;
    const struct cell *c = site_collection_load_cell(s->site, &sb->crdt, name);
    for (const struct value_version *v = c->reg.at; c->reg.n > 0 && v < c->reg.at + c->reg.n; v++) {
        if (v->dot.writer == w->dot.writer || write_has_seen(w, v->dot)) continue;
        is_concurrent = true;
        /* A version that counts as many replacements has one that `w` had not seen. */
        if (records_conflicts && state_of(v->value) / JSON_ARRAY_REPLACED >= n_replacements)
            rival = v->dot.writer;
    }
    if (is_concurrent)
        queue_check(s, &(struct site_named_cell){sb->key, name, c, &sb->crdt}, rival,
                    n_replacements == 0);
}

void site_json_on_header_merged(struct shard *s, const struct site_named_cell *at)
{
    const struct reg *r = &at->cell->reg;
    uint32_t n_replaced = 0;
    uint64_t own = 0;

    if (r->n < 2 || !is_array_header(at->name.field) ||
        (crdt_json_array_state(r) & JSON_ARRAY_UNCHECKED) == 0)
        return;
    for (uint32_t i = 0; i < r->n; i++) {
        const uint64_t state = state_of(r->at[i].value);

        n_replaced += state >= JSON_ARRAY_REPLACED && (state & JSON_ARRAY_STORED) != 0;
        if (version_vector_includes(causal_logged_vector(s->site->causal), r->at[i].dot))
            own = r->at[i].dot.writer;
    }
    queue_check(s, at, own, n_replaced < 2);
}

bool site_json_has_unseen_store(const struct site_named_cell *at, const struct version_vector *seen)
{
    const struct reg *r = &at->cell->reg;

    for (uint32_t i = 0; i < r->n && is_array_header(at->name.field); i++)
        if ((state_of(r->at[i].value) & JSON_ARRAY_STORED) != 0 &&
            !version_vector_includes(seen, r->at[i].dot))
            return true;
    return false;
}

/* ---- Removing doubled elements ---- */

/* Appends the u64 identity and the blob tree key of each element that has an identity. */
static void list_identities(const struct crdt_collection *b, struct bytes header_key,
                            struct buf *out)
{
    struct json_document d;
    struct tree_element e;
    struct tree_iter w;
    struct json_node node;
    struct json_key k;
    uint64_t order;

    crdt_json_open(&d, b);
    tree_seek(&w, d.tree, header_key);
    while (tree_next(&w, &e) && json_key_decode(e.key, &k) && bytes_equal(k.header, header_key)) {
        if (k.kind == JSON_KEY_HEADER) continue;
        if (e.value.at == NULL || !json_node_decode(e.value, &node, &order))
            order = json_document_order(&d, e.key);
        if (order >> 1 == 0) continue;
        buf_put_u64(out, order >> 1);
        buf_put_blob(out, e.key);
    }
    tree_iter_close(&w);
    json_document_close(&d);
}

static struct value_version latest_version(struct shard *s, struct store_crdt_collection *sb,
                                           struct bytes key)
{
    return *reg_visible_version(&site_json_load_cell(s->site, &sb->crdt, key)->reg,
                                CRDT_COLLECTION_NOW_MS);
}

/* An element that was edited since it was stored is reported, or leaves orphans, which are. */
static void remove_double(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                          uint64_t identity)
{
    enum { EQUAL_ELEMENTS_MAX = 1 << 24 };
    struct json_prefix prefix;

    if (identity - crdt_json_first_identity(fingerprint_at(&sb->crdt, key)) < EQUAL_ELEMENTS_MAX)
        site_json_remove_node(s, sb, key);
    else if (crdt_json_find_container(&sb->crdt, key, &prefix))
        site_collection_clean_element(s, sb, (struct cell_name){ITEM_JSON, key});
    else
        site_json_remove_lost_edit(s, sb, key);
    site_json_mark_removal(s, sb, key);
}

static bool remove_doubles(struct shard *s, struct store_crdt_collection *sb,
                           struct bytes header_key)
{
    struct buf elements = buf_new(sb->crdt.mem);
    struct hmap latest = hmap_new(sb->crdt.mem); /* Maps an identity to a blob in `elements`. */
    struct bytes key, other;
    bool has_removed = false;
    uint64_t identity;

    list_identities(&sb->crdt, header_key, &elements);
    for (struct cursor in = cursor_of(buf_bytes(&elements)); get_u64(&in, &identity);) {
        uint8_t *previous = hmap_put(&latest, identity, elements.at + (in.at - elements.at));

        check(get_blob(&in, &key));
        if (previous == NULL || IS_MUTANT(s->config.mutant, site_doubles_copies)) continue;
        check(get_blob(&(struct cursor){previous, in.end}, &other));
        const struct value_version first = latest_version(s, sb, other);
        const struct value_version second = latest_version(s, sb, key);
        const bool keeps_first = version_is_later(&first, &second);

        if (keeps_first) (void)hmap_put(&latest, identity, previous);
        remove_double(s, sb, keeps_first ? key : other, identity);
        has_removed = true;
    }
    hmap_free(&latest);
    buf_free(&elements);
    return has_removed;
}

/* Writes the header as checked. With `keeps_stores`, the versions of the concurrent JSON.SETs stay,
 * so that a replica which receives the result in a state transfer can still report its array. */
static void write_checked_header(struct shard *s, struct store_crdt_collection *sb,
                                 struct bytes key, bool keeps_stores)
{
    const struct cell_name name = {ITEM_JSON, key};
    const struct reg *r = &site_collection_load_cell(s->site, &sb->crdt, name)->reg;
    struct buf value = buf_new(sb->crdt.mem), replaced = value;
    struct json_header header;

    for (uint32_t i = 0; i < r->n; i++)
        if (!keeps_stores || (state_of(r->at[i].value) & JSON_ARRAY_STORED) == 0)
            buf_put(&replaced, &r->at[i].dot, sizeof r->at[i].dot);
    check(json_header_decode(r->at[0].value, &header));
    header.next_order = crdt_json_array_state(r) & ~(uint64_t)JSON_ARRAY_UNCHECKED;
    json_header_encode(&value, header);
    site_json_replace_versions(
        s, sb, key,
        (struct effect){.kind = EFFECT_PUT, .type = ITEM_JSON, .value = buf_bytes(&value)},
        &replaced);
    buf_free(&value);
    buf_free(&replaced);
}

void site_json_settle_array(struct shard *s, struct store_crdt_collection *sb, struct bytes key)
{
    if (remove_doubles(s, sb, key))
        site_report_collection_change(
            s, &(struct effect){.kind = EFFECT_PUT, .type = ITEM_JSON, .key = sb->key});
    write_checked_header(s, sb, key, false);
}

bool site_json_check_array(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                           struct bytes before)
{
    struct cursor in = cursor_of(before);
    struct buf array = buf_new(sb->crdt.mem);
    uint64_t writer, fingerprint;
    struct bytes found;
    uint8_t is_new;

    /* A mirror copies the removals of its source, whose timestamps differ. */
    if (s->evict.options.is_mirror || !s->reshard.is_complete ||
        !crdt_json_is_attached(&sb->crdt, key, &found) || !crdt_json_is_reachable(&sb->crdt, found))
        return false;
    buf_put(&array, found.at, found.len);
    const bool has_removed = remove_doubles(s, sb, key);
    if (has_removed) {
        write_checked_header(s, sb, key, true);
        site_report_collection_change(
            s, &(struct effect){.kind = EFFECT_PUT, .type = ITEM_JSON, .key = sb->key});
    }
    if (get_u8(&in, &is_new) && (!is_new || has_removed) && get_u64(&in, &writer) &&
        get_u64(&in, &fingerprint) && fingerprint != fingerprint_at(&sb->crdt, buf_bytes(&array)))
        site_json_record_merged_array(s, sb, buf_bytes(&array), (struct dot){writer, 1},
                                      (struct bytes){in.at, cursor_remaining(&in)});
    buf_free(&array);
    return has_removed;
}
