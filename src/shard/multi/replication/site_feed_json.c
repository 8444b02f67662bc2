/* SPDX-License-Identifier: Apache-2.0 */
/* Reports a JSON document in the MODE multi change feed (site_feed_keys.h) as paths and values.
 *
 * The feed reports current values, but the reader has the document as of the entries that were
 * reported so far. A path means the same to both only if no container on it has been written since,
 * and no array on it has gained or lost an element (D5 in data/multi/crdt_json.h). Otherwise the
 * change is skipped, because the entry that wrote that container or that array's header reports the
 * whole container. */
#include "crdt/renewal.h"
#include "data/feed/change.h"
#include "data/json/text/writer.h"
#include "shard/multi/replication/site_feed_keys.h"
#include "shard/multi/site_json.h"

enum { BYTES_PER_UNIT = 64 };

static bool was_write_reported(struct site_feed_builder *b, struct bytes key)
{
    const struct reg *r = &site_json_load_cell(b->shard->site, &b->key.stored.crdt, key)->reg;

    for (uint32_t i = 0; i < r->n; i++)
        if (!version_vector_includes(&b->cursor.done, r->at[i].dot)) return false;
    return true;
}

static bool reader_has_path(struct site_feed_builder *b, struct bytes key)
{
    struct json_key k;

    while (json_key_decode(key, &k) && k.kind != JSON_KEY_ROOT)
        if (!crdt_json_is_attached(&b->key.stored.crdt, k.header, &key) ||
            !was_write_reported(b, key) ||
            (k.kind == JSON_KEY_ELEMENT && !was_write_reported(b, k.header)))
            return false;
    return true;
}

void site_feed_report_json_node(struct site_feed_builder *b, struct bytes key)
{
    struct feed_change change = {
        .key = b->key.name, .type = ITEM_JSON, .field_kind = FEED_FIELD_PATH, .count = 1};
    struct buf path = buf_new(b->scratch.mem);
    struct json_writer w = {.out = &b->scratch, .max_bytes = SIZE_MAX};
    struct json_document d;
    struct json_node node;

    crdt_json_open(&d, &b->key.stored.crdt);
    check(json_document_put_path(&d, key, &path));
    b->scratch.len = 0;
    change.op = json_document_find(&d, key, &node) ? FEED_PUT : FEED_REMOVE;
    d.omits_keys = true;
    if (change.op == FEED_PUT) json_write_node(&w, &d.source, &node);
    change.field = buf_bytes(&path);
    change.value = buf_bytes(&b->scratch);
    if (w.is_full)
        b->is_out_of_memory = true;
    else
        feed_change_write(b->changes, &change);
    b->units_left -= (int64_t)(b->scratch.len / BYTES_PER_UNIT);
    b->key.needs_expire_change |= b->key.expire_at_ms != 0;
    json_document_close(&d);
    buf_free(&path);
}

void site_feed_report_json_element(struct site_feed_builder *b, struct bytes key)
{
    struct tree_element element;
    struct json_key k;

    check(json_key_decode(key, &k));
    if (k.kind == JSON_KEY_HEADER) {
        if (key.at[1] % 2 == 0 || !crdt_json_is_attached(&b->key.stored.crdt, k.header, &key) ||
            !was_write_reported(b, key))
            return;
    } else if (k.kind == JSON_KEY_ELEMENT &&
               !tree_find(crdt_json_tree(&b->key.stored.crdt), key, &element)) {
        return;
    }
    if (reader_has_path(b, key)) site_feed_report_json_node(b, key);
}

bool site_feed_omits_json_effect(const struct effect *e)
{
    struct cell_write w = site_effect_to_write(e, &(struct stamp){.dot = {0, UINT64_MAX}});

    if (e->field.len < 2 || site_effect_cell_name(e, &w).type != ITEM_JSON) return false;
    return w.removes_only_seen || (w.kind == WRITE_PUT && rule_is_renewal(write_merge_rule(&w)));
}
