/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the cell (CRDT state) of a string key at a site, which is one server's
 * replica of a MODE multi shard. Readers get a single value that is derived from the
 * cell's concurrent versions. */
#include "data/multi/extents.h"
#include "data/multi/merged.h"
#include "meta/meta.h"
#include "script/sandbox.h"
#include "shard/multi/site.h"
#include "store/crdt_collections.h"

static_assert(REG_VALUE_BYTES_MAX + VALUE_MAX / 2 <= STORED_VALUE_MAX,
              "a stored value holds a cell's values and their headers");

/* ---- loading a cell ---- */

void site_read_large_value(struct shard *s, struct bytes key, struct bytes *value)
{
    struct buf *value_buf = &s->site->value_buf;

    if (value->at != NULL || value->len == 0) return;
    value_buf->len = 0;
    store_read_value(s->store, key, 0, value->len, value_buf);
    *value = buf_bytes(value_buf);
}

static void decode_string_cell(struct shard *s, struct bytes key, struct item *item)
{
    struct site *site = s->site;

    site->has_found = false;
    if (item->meta.len == 0) site_read_large_value(s, key, &item->value);
    struct encoded_cell bytes = {.meta = item->meta, .value = item->value};
    if (UNLIKELY(meta_is_crdt_collection(item->meta))) {
        bytes = (struct encoded_cell){0};
        if (crdt_collection_has_string_cell(item->value))
            (void)store_read_cell(s->store, key, CELL_STRING, &site->value_buf, &bytes);
    }
    check(cell_decode(bytes.meta, bytes.value, causal_writers(site->causal), &site->cell));
}

static bool is_cached_key(const struct site *site, struct bytes key)
{
    return site->has_found && bytes_equal(buf_bytes(&site->found_key), key);
}

bool site_load_stored_cell(struct shard *s, struct bytes key, struct item *item)
{
    struct site *site = s->site;
    const bool is_cached = is_cached_key(site, key);

    if (is_cached)
        *item = site->found;
    else if (!store_find(s->store, key, item))
        *item = (struct item){0};
    if (!is_cached || !site->has_cell) decode_string_cell(s, key, item);
    site->has_found = false;
    return item->type == ITEM_STRING;
}

bool site_load_cell(struct shard *s, struct bytes key, struct item *item)
{
    const bool is_key = site_load_stored_cell(s, key, item);

    site_expand_cell(s, key);
    return is_key;
}

/* ---- what readers see ---- */

/* Compiles the keyspace's Lua merge script if necessary. The script has an instruction
 * limit, and all replicas must stop it at the same point. So the cluster's feature level,
 * not this server's version, decides how instructions and memory are counted. */
void site_compile_merge_script(struct shard *s, struct buf *why)
{
    struct site *site = s->site;
    const struct meta *m = s->config.meta;
    const uint32_t level = m != NULL ? m->cluster.feature_level : META_FEATURE_LEVEL_MAX;
    const bool legacy = level < META_FEATURE_MERGE_COST;

    if (site->merge_script == NULL || merge_function_is_legacy(site->merge_script) != legacy) {
        merge_function_free(site->merge_script);
        site->merge_script = merge_function_new(s->config.mem, buf_bytes(&site->merge_source),
                                                legacy, why);
    }
    if (site->merge_script != NULL)
        merge_function_set_collection(site->merge_script,
                                      level >= SANDBOX_COLLECTION_FEATURE_LEVEL);
}

/* Runs the keyspace's Lua merge script on the key's concurrent versions that are neither
 * deleted nor expired, and sets `out` to the result. Returns false if there are fewer
 * than two such versions or the script fails. */
static bool run_merge_script(struct shard *s, struct bytes key, struct bytes *out)
{
    struct site *site = s->site;
    const uint32_t cap = site->cell.reg.n;
    const struct value_version **at = mem_alloc(s->config.mem, cap * sizeof *at);
    struct bytes *values = mem_alloc(s->config.mem, cap * sizeof *values);
    struct buf why = buf_new(s->config.mem);

    site_compile_merge_script(s, &why);
    const uint32_t n = reg_unexpired_versions(&site->cell.reg, site->now.ms, at);
    for (uint32_t i = 0; i < n; i++)
        values[i] = at[i]->value;
    site->merged_value.len = 0;
    const bool ok = site->merge_script != NULL && n > 1 &&
                    merge_function_run(site->merge_script, key, values, n, &site->merged_value,
                                       &why);
    if (ok) *out = buf_bytes(&site->merged_value);
    if (why.len > 0) site_record_merge_error(s, key, buf_bytes(&why));
    buf_free(&why);
    mem_free(s->config.mem, values, cap * sizeof *values);
    mem_free(s->config.mem, at, cap * sizeof *at);
    return ok;
}

/* Replaces the encoded CRDT state in `item` with the value that commands see. The item
 * holds several concurrent versions, a counter or a collection. */
static void resolve_visible_value(struct shard *s, struct bytes key, struct item *item,
                                  bool is_lazy)
{
    struct site *site = s->site;
    struct extent_string chunked;
    struct visible_state shown;

    if (meta_is_crdt_collection(item->meta) &&
        crdt_collection_to_visible_item(item, site_collection_now_ms(s)))
        return;
    decode_string_cell(s, key, item);
    if (!cell_visible_state(&site->cell, site_collection_now_ms(s), &shown)) {
        /* All versions of the key are deleted or expired, so present the key as long
         * expired. */
        item->expires_at_ms = 1;
        item->value = (struct bytes){NULL, 0};
        return;
    }
    item->expires_at_ms = shown.expires_at_ms;
    item->block = NULL;
    if (UNLIKELY(item->meta.len > 0)) {
        if (is_lazy && site_find_extent_string(s, &chunked)) {
            item->value = (struct bytes){NULL, chunked.len};
            return;
        }
        site_expand_cell(s, key);
    }
    const bool by_script = site->merge_source.len > 0 && !shown.has_increments &&
                           !merged_value_is_lossless(&site->cell.reg, site->now.ms);
    if (!by_script || !run_merge_script(s, key, &item->value))
        item->value = merged_cell_value(&site->cell, &shown, ITEM_STRING, site_collection_now_ms(s),
                                        &site->merged_value);
}

static inline void resolve_value(struct shard *s, struct bytes key, struct item *item, bool is_lazy)
{
    if (UNLIKELY(item->meta.len == 0 || meta_is_crdt_collection(item->meta)))
        resolve_visible_value(s, key, item, is_lazy);
    item->meta = (struct bytes){NULL, 0};
}

void site_resolve_value(struct shard *s, struct bytes key, struct item *item)
{
    resolve_value(s, key, item, true);
}

static inline bool find_key(struct shard *s, struct bytes key, struct item *item, bool is_lazy)
{
    struct site *site = s->site;

    if (UNLIKELY(site->appends.is_open)) site_close_appends_for_read(s, key);
    site->has_found = false;
    if (!store_find(s->store, key, item) || item->type == ITEM_TOMBSTONE) return false;
    site->found = *item;
    resolve_value(s, key, item, is_lazy);
    site->found_key.len = 0;
    buf_put(&site->found_key, key.at, key.len);
    site->has_found = true;
    site->has_cell = site->found.meta.len == 0;
    return true;
}

bool site_find_key(struct shard *s, struct bytes key, struct item *item)
{
    return find_key(s, key, item, false);
}

bool site_find_key_lazily(struct shard *s, struct bytes key, struct item *item)
{
    return find_key(s, key, item, true);
}

/* ---- storing a cell ---- */

/* Reads those large values of site->cell that are still only in the store. A key with
 * several concurrent versions is stored as one encoded value, which needs the bytes of
 * all versions. */
static void read_large_values(struct shard *s, struct bytes key)
{
    struct cell *c = &s->site->cell;

    if (c->reg.n + c->counter.n < 2) return;
    for (uint32_t i = 0; i < c->reg.n; i++)
        site_read_large_value(s, key, &c->reg.at[i].value);
}

/* If the key has a single version that is not a tombstone, the result is that version's
 * expiry time. */
int64_t site_cleanup_at_ms(const struct site *site, bool has_one_version)
{
    const struct reg *r = &site->cell.reg;

    if (!has_one_version || r->at[0].is_tombstone)
        return cell_next_cleanup_ms(&site->cell, site->now.ms);
    const int64_t last = reg_expires_at_ms(r, r->at[0].dot);
    return last == INT64_MAX ? 0 : last;
}

/* Changes the effect so that it updates only the item's meta and TTL. The stored value is
 * not rewritten. */
static void keep_stored_value(struct effect *out)
{
    out->kind = EFFECT_EXPIRY;
    out->type = ITEM_NONE;
    out->value = (struct bytes){NULL, 0};
}

/* Sets `out` to the effect that stores the CRDT state in site->cell. `key_delta` is the change of
 * the key count, which goes into the effect's flags. */
static void build_store_effect(struct shard *s, struct bytes key, int8_t key_delta,
                               struct effect *out)
{
    struct site *site = s->site;

    *out = (struct effect){.key = key};
    if (cell_is_empty(&site->cell)) {
        out->kind = EFFECT_DELETE;
        out->flags = key_delta == 0 ? EFFECT_WAS_TOMBSTONE : 0;
        return;
    }
    site->meta.len = 0;
    read_large_values(s, key);
    out->kind = EFFECT_PUT;
    out->flags = key_delta > 0 ? EFFECT_CREATED : key_delta < 0 ? EFFECT_TOMBSTONED : 0;
    out->type = cell_counts_as_key(&site->cell) ? ITEM_STRING : ITEM_TOMBSTONE;
    out->value = cell_encode(&site->meta, &site->value_encoded, &site->cell,
                             causal_writers(site->causal));
    out->meta = buf_bytes(&site->meta);
    out->expires_at_ms = site_cleanup_at_ms(site, site->meta.len > 0);
    if (out->value.at == NULL && out->value.len > 0) keep_stored_value(out);
}

void site_cell_to_effect(struct shard *s, struct bytes key, bool was_key, struct effect *out)
{
    const bool is_key = cell_counts_as_key(&s->site->cell);

    build_store_effect(s, key, (int8_t)(is_key - was_key), out);
}

/* Returns whether the write lost under last-writer-wins and left the key unchanged. */
static bool write_lost_under_lww(const struct site *site, const struct cell_write *w)
{
    const struct reg *r = &site->cell.reg;

    return site->is_lww && (w->kind == WRITE_PUT || w->kind == WRITE_REMOVE) && r->n == 1 &&
           r->at[0].rule.len == 0 && !dot_equal(r->at[0].dot, w->dot);
}

bool site_merge_string_write(struct shard *s, const struct site_string_write *w, bool was_key,
                             struct effect *out, int8_t *key_delta)
{
    struct site *site = s->site;
    const struct site_named_cell at = {w->key, CELL_STRING, &site->cell, NULL};
    const bool is_own = w->write.dot.writer >> 32 == s->config.self.v;
    const bool may_remove_ttls = site->cell.lifetime_expiries.n > 0;
    struct write_conflict clash = {0};

    if (!cell_apply_write(&site->cell, &w->write, w->logged_key_delta == NULL ? &clash : NULL))
        return false;
    if (w->logged_key_delta == NULL)
        site_check_write_conflict(s, &at, &w->write, &clash);
    else
        site_replay_ttl_extensions(s, &at, &w->write);
    site_remember_delete(s, &at, &w->write,
                         is_own && w->logged_key_delta == NULL && site->intent.returns_removed);
    *key_delta = w->logged_key_delta != NULL ? *w->logged_key_delta
                                             : (int8_t)(cell_counts_as_key(&site->cell) - was_key);
    out->kind = 0;
    if (*key_delta == 0 && !may_remove_ttls && write_lost_under_lww(site, &w->write)) return true;
    build_store_effect(s, w->key, *key_delta, out);
    if (w->block != NULL && out->value.at == w->write.value.at) out->block = w->block;
    if (w->write.kind == WRITE_EXPIRY && out->kind == EFFECT_PUT && out->meta.len > 0)
        keep_stored_value(out);
    return true;
}
