/* SPDX-License-Identifier: Apache-2.0 */
/* Removes or hides a large collection with one effect at a site (one server's replica of a MODE
 * multi shard). crdt/bulk_write.h defines such a bulk write, and data/multi/crdt_bulk.h the scan
 * and the pass that apply it in steps. This needs feature level 4.
 *
 * A collection is large if it exceeds the "threshold", which is the work of one step in
 * replica_budget.h. The elements that the same entry has already removed count too.
 *
 * A site that has concurrent writes to the collection declines the entry until its scan has
 * collected the survivors. So the entry still takes effect atomically, but later entries of the
 * same writer wait too.
 *
 * All effects of this file are REMOVE effects without a field. Their meta is u8 type with the flag
 * SITE_META_BULK, and then:
 *
 *    replicated entry   bulk_write_encode(), the bulk write
 *    local entry        varint cells, then bulk_write_encode() for a step of that write's scan
 *    local entry        varint cells, then i64 stable time for a step of the pass; the
 *                       type is 0 */
#include "base/mutation.h"
#include "data/multi/crdt_bulk.h"
#include "shard/multi/site.h"

enum {
    /* One background step handles (threshold / STEP_DIVISOR) elements. The threshold is the size
     * above which a collection counts as large. */
    STEP_DIVISOR = 4,
    /* A collection smaller than (threshold / SMALL_COLLECTION_DIVISOR) is always removed element by
     * element. */
    SMALL_COLLECTION_DIVISOR = 32,
    /* For every this many unfinished bulk writes of a key, the size needed for another bulk write
     * grows by the base threshold. This slows down a client that fills and deletes a key faster
     * than the background cleanup proceeds. */
    PENDING_PER_RAISE = 8,
    /* An entry loses its right to scan once other entries were refused this many times without that
     * entry being delivered again. The replication core may have discarded the entry. */
    SCAN_REFUSALS_MAX = 256,
    SWEEP_UNITS = 100, /* The cost of one EFFECT_FREE_PAGES in units of replica_budget.h. */
    /* Maximum size of a bulk write's meta. A step of its scan adds a varint. */
    META_BYTES_MAX = ITEM_META_MAX - VARINT_MAX,
};

static struct cell_format site_cell_format(const struct shard *s)
{
    return (struct cell_format){causal_writers(s->site->causal), s->site->is_lww};
}

static uint64_t cells_per_step(const struct shard *s)
{
    return replica_budget_step_units(s) / STEP_DIVISOR + 1;
}

/* ---- effects ---- */

bool site_is_bulk_effect(const struct effect *e)
{
    return e->kind == EFFECT_REMOVE && e->meta.len > 0 && (e->meta.at[0] & SITE_META_BULK) != 0;
}

static enum item_type bulk_effect_type(const struct effect *e)
{
    return (enum item_type)(e->meta.at[0] & ~SITE_META_BULK);
}

static struct cursor bulk_effect_body(const struct effect *e)
{
    return cursor_of((struct bytes){e->meta.at + 1, e->meta.len - 1});
}

bool site_bulk_decode(const struct effect *e, struct bulk_write *out)
{
    struct cursor in = bulk_effect_body(e);

    return e->field.len == 0 && crdt_collection_has_type(bulk_effect_type(e)) &&
           bulk_write_decode(&in, out) && cursor_remaining(&in) == 0;
}

bool site_bulk_is_valid(struct shard *s, const struct effect *e, const struct stamp *stamp)
{
    struct bulk_write w = bulk_write_new(mem_temporary(s->config.mem));
    const bool ok = site_bulk_decode(e, &w) && e->meta.len <= META_BYTES_MAX &&
                    dot_equal(w.dot, stamp->dot) && w.time == stamp->time &&
                    (w.expires_at_ms == 0 || bulk_effect_type(e) != ITEM_JSON);

    bulk_write_free(&w);
    return ok;
}

void site_bulk_apply(struct shard *s, struct store_crdt_collection *sb, const struct effect *e)
{
    struct bulk_write w = bulk_write_new(mem_temporary(s->config.mem));

    check(site_bulk_decode(e, &w));
    crdt_bulk_apply(&sb->crdt, bulk_effect_type(e), &w,
                    IS_MUTANT(s->config.mutant, site_mass_unscanned), site_cell_format(s));
    bulk_write_free(&w);
}

/* ---- local bulk writes ---- */

bool site_may_log_element(const struct shard *s, uint64_t n, uint64_t n_max)
{
    enum { STEP_BYTES = 4 << 20 };

    return n < n_max && (n == 0 || s->view.entry_bytes(s->view.ctx) < STEP_BYTES);
}

bool site_needs_bulk_write(struct shard *s, const struct crdt_collection *b, uint64_t count)
{
    const uint64_t threshold = replica_budget_step_units(s);
    const uint64_t units = crdt_collection_work_units(b, count);

    return units > threshold / SMALL_COLLECTION_DIVISOR && site_supports_merge_rules(s) &&
           units + s->site->n_removed > threshold * (1 + b->bulk.n_pending / PENDING_PER_RAISE);
}

bool site_bulk_write(struct shard *s, struct store_crdt_collection *sb, enum item_type type,
                     struct site_bulk_options options)
{
    struct crdt_collection *b = &sb->crdt;
    struct site *site = s->site;
    struct bulk_write w = bulk_write_new(mem_temporary(s->config.mem));

    site_stamp_entry(s);
    w.dot = site->stamp.dot;
    w.time = site->stamp.time;
    w.expires_at_ms = options.until_ms;
    if (!options.includes_hidden)
        version_vector_merge(&w.after, &b->bulk.hidden[crdt_type_index(type)]);
    version_vector_merge(&w.upto, causal_logged_vector(site->causal));
    /* A removal also covers the elements that were written earlier in the same log entry. Hiding an
     * expired collection does not: it has no such elements, and the entry's new elements must stay
     * visible. */
    if (w.expires_at_ms == 0) version_vector_advance(&w.upto, w.dot);
    site->seen.len = 0;
    buf_put_u8(&site->seen, (uint8_t)type | SITE_META_BULK);
    bulk_write_encode(&site->seen, &w);

    /* A bulk write selects elements by a range of versions. That range cannot cover the visible
     * elements if some elements were restored while others are still hidden. */
    const bool possible = site->seen.len <= META_BYTES_MAX &&
                          (crdt_collection_visible_tree(b, type)->has_missing_spans
                               ? w.after.n == 0
                               : crdt_bulk_covers_all_elements(b, type, &w));
    if (possible) {
        site->n_changes++;
        site->has_found = false;
        shard_append_effect(s, &(struct effect){.kind = EFFECT_REMOVE,
                                                .key = sb->key,
                                                .meta = buf_bytes(&site->seen)});
        crdt_bulk_apply(b, type, &w, true, site_cell_format(s));
    }
    bulk_write_free(&w);
    return possible;
}

/* ---- steps ---- */

/* Returns the effect for one step on `key`, and stores its meta in site->seen. */
static struct effect make_step_effect(struct shard *s, struct bytes key, enum item_type type,
                                      struct bytes rest)
{
    struct buf *meta = &s->site->seen;

    meta->len = 0;
    buf_put_u8(meta, (uint8_t)type | SITE_META_BULK);
    buf_put_varint(meta, cells_per_step(s));
    buf_put(meta, rest.at, rest.len);
    return (struct effect){.kind = EFFECT_REMOVE, .key = key, .meta = buf_bytes(meta)};
}

static struct effect make_scan_step_effect(struct shard *s, const struct effect *bulk)
{
    return make_step_effect(s, bulk->key, bulk_effect_type(bulk),
                            (struct bytes){bulk->meta.at + 1, bulk->meta.len - 1});
}

static bool is_scanning_for_entry(const struct crdt_collection *b, struct dot entry)
{
    return b->bulk.scan != NULL && dot_equal(b->bulk.scan->write.dot, entry);
}

static void apply_bulk_step(struct shard *s, struct log_index index, const struct effect *e)
{
    struct store_crdt_collection sb;
    struct bulk_write w = bulk_write_new(mem_temporary(s->config.mem));
    struct cursor in = bulk_effect_body(e);
    uint64_t cells, stable_ms;

    s->site->has_found = false;
    site_collection_open(s, &sb, e->key, index);
    check(get_varint(&in, &cells));
    if (bulk_effect_type(e) == ITEM_NONE) {
        check(get_u64(&in, &stable_ms));
        crdt_bulk_continue_pass(&sb.crdt, cells, (int64_t)stable_ms, site_cell_format(s));
    } else {
        check(bulk_write_decode(&in, &w));
        if (!is_scanning_for_entry(&sb.crdt, w.dot))
            crdt_bulk_begin_scan(&sb.crdt, bulk_effect_type(e), &w);
        crdt_bulk_continue_scan(&sb.crdt, cells, site_cell_format(s));
    }
    store_crdt_collection_stage(&sb);
    bulk_write_free(&w);
}

void site_bulk_replay_step(struct shard *s, struct log_index index, const struct effect *e)
{
    apply_bulk_step(s, index, e);
    store_commit(s->store, index);
}

static void log_bulk_step(struct shard *s, struct effect e)
{
    evaluation_begin_entry(s, s->wall);
    shard_append_effect(s, &e);
    apply_bulk_step(s, s->next_entry.index, &e);
    shard_end_entry(s);
}

/* ---- entries that wait for a scan ---- */

/* Returns whether the bulk write `e` must wait for steps of a scan. Small collections are scanned
 * while the entry is applied, and *budget limits the sum of their elements. */
static bool needs_scan(struct shard *s, const struct effect *e, uint64_t *budget)
{
    struct store_crdt_collection sb;
    struct bulk_write w = bulk_write_new(mem_temporary(s->config.mem));
    struct item item;
    bool needs = false;

    if (IS_MUTANT(s->config.mutant, site_mass_unscanned)) return false;
    if (!store_find(s->store, e->key, &item) || !meta_is_crdt_collection(item.meta)) return false;
    check(site_bulk_decode(e, &w));
    store_crdt_collection_open_item(&sb, s->store, &item);
    if (!crdt_bulk_covers_all_elements(&sb.crdt, bulk_effect_type(e), &w)) {
        const uint64_t units = crdt_collection_work_units(
            &sb.crdt, crdt_collection_count(&sb.crdt, bulk_effect_type(e)));

        if (is_scanning_for_entry(&sb.crdt, w.dot))
            needs = !sb.crdt.bulk.scan->is_done;
        else if (units > *budget)
            needs = true;
        else
            *budget -= units;
    }
    crdt_collection_close(&sb.crdt);
    bulk_write_free(&w);
    return needs;
}

/* Returns whether the entry `dot` may scan now. A key stores the progress of only one scan, so one
 * entry scans at a time. Otherwise two entries could restart each other's scans forever. */
static bool try_acquire_scan(struct shard *s, struct dot dot)
{
    struct site *site = s->site;

    if (!dot_equal(site->scanning_entry, dot) &&
        !version_vector_includes(causal_logged_vector(site->causal), site->scanning_entry) &&
        site->n_scans_refused++ < SCAN_REFUSALS_MAX)
        return false;
    site->scanning_entry = dot;
    site->n_scans_refused = 0;
    return true;
}

bool site_bulk_prepare(struct shard *s, struct dot entry, struct cursor writes)
{
    uint64_t budget = replica_budget_step_units(s);
    struct effect e;

    evaluation_flush_shared_entry(s);
    while (effect_decode(&writes, &e) == EFFECT_OK) {
        if (!needs_scan(s, &e, &budget)) continue;
        const bool has_turn = try_acquire_scan(s, entry);
        if (has_turn) log_bulk_step(s, make_scan_step_effect(s, &e));
        replica_budget_spend(s, has_turn ? cells_per_step(s) : 1);
        return false;
    }
    replica_budget_spend(s, replica_budget_step_units(s) - budget);
    return true;
}

/* The transfer's new store has no log, so the scan steps are applied under the entry's `index`. */
uint64_t site_bulk_prepare_for_transfer(struct shard *s, struct log_index index,
                                        const struct effect *e)
{
    uint64_t budget = 0;

    if (!needs_scan(s, e, &budget)) return 0;
    const struct effect step = make_scan_step_effect(s, e);
    site_bulk_replay_step(s, index, &step);
    return cells_per_step(s);
}

/* ---- background work ---- */

/* Replicates the amounts by which some counters were reset, for counters that were incremented
 * after the reset. Other replicas may have seen the reset only as a bulk write, which carries no
 * amounts (crdt/bulk_write.h). */
static void replicate_counter_resets(struct shard *s, struct bytes key)
{
    struct store_crdt_collection sb;
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    struct site *site = s->site;
    struct cell_name name;

    site->n_follow_ups++;
    evaluation_begin_entry(s, s->wall);
    site_stamp_entry(s);
    site_collection_open(s, &sb, key, s->next_entry.index);
    for (uint64_t n = 0; site_may_log_element(s, n, cells_per_step(s)) &&
                         crdt_collection_pop_reset(&sb.crdt, &scratch, &name);
         n++) {
        const struct cell_write w = {.kind = WRITE_REMOVE, .dot = site->stamp.dot};
        const struct cell *c = site_collection_load_cell(site, &sb.crdt, name);

        site->seen.len = 0;
        buf_put_u8(&site->seen, (uint8_t)name.type | SITE_META_ONLY_SEEN);
        if (!IS_MUTANT(s->config.mutant, site_mass_unreset))
            cell_list_partial_resets(&site->seen, c, &w);
        site->n_changes++;
        shard_append_effect(s, &(struct effect){.kind = EFFECT_REMOVE,
                                                .key = key,
                                                .field = name.field,
                                                .meta = buf_bytes(&site->seen)});
    }
    store_crdt_collection_stage(&sb);
    shard_end_entry(s);
    buf_free(&scratch);
}

/* Does one step of the background pass that applies the key's bulk writes to its elements. Hidden
 * elements that the pass has reached may have to be restored. */
static void advance_bulk_pass(struct shard *s, struct bytes key, struct stable_point settled)
{
    struct store_crdt_collection sb;
    uint8_t stable_ms[sizeof settled.time_ms];

    site_collection_open(s, &sb, key, s->next_entry.index);
    const bool is_stable = sb.crdt.bulk.index.v <= settled.index.v &&
                           sb.crdt.bulk.applied_at.ms < settled.time_ms;
    crdt_collection_close(&sb.crdt);
    store_u64le(stable_ms, is_stable ? (uint64_t)settled.time_ms : 0);
    log_bulk_step(s,
                  make_step_effect(s, key, ITEM_NONE, (struct bytes){stable_ms, sizeof stable_ms}));

    site_collection_open(s, &sb, key, s->next_entry.index);
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        site_queue_restore(s, &sb, type);
    crdt_collection_close(&sb.crdt);
}

/* Frees some pages of the ordinary collections that bulk writes have replaced. */
static bool free_replaced_pages(struct shard *s)
{
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;

    if (!site_can_append(s) || !expiry_find_deleted_tree(s, &key)) return false;
    key.at = memcpy(copy, key.at, key.len);
    evaluation_begin_entry(s, s->wall);
    site_mark_entry_local(s);
    shard_emit_effect(
        s, &(struct effect){.kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = key});
    shard_end_entry(s);
    s->cleanup.index = s->next_entry.index;
    s->config.budget->cleanup_units += SWEEP_UNITS;
    return true;
}

bool site_bulk_run_background_step(struct shard *s, struct stable_point settled)
{
    enum { SEARCH_STEPS = 512 };
    uint32_t steps = SEARCH_STEPS;
    struct bytes found;
    struct item item;

    const bool freed = free_replaced_pages(s);
    if (!site_can_append(s)) return freed;
    evaluation_flush_shared_entry(s);
    if (!store_next_expired_key(s->store, (struct wall_time){CRDT_WORK_NONE - 1}, &steps, &found))
        return freed || steps == 0;
    struct buf key = buf_new(mem_temporary(s->config.mem));
    buf_put(&key, found.at, found.len);
    const bool works = store_find(s->store, buf_bytes(&key), &item) &&
                       meta_is_crdt_collection(item.meta) &&
                       (item.expires_at_ms != CRDT_WORK_RESETS || s->site->ready);
    if (works && item.expires_at_ms == CRDT_WORK_RESETS)
        replicate_counter_resets(s, buf_bytes(&key));
    else if (works)
        advance_bulk_pass(s, buf_bytes(&key), settled);
    if (works) s->config.budget->cleanup_units += cells_per_step(s);
    buf_free(&key);
    return freed || works;
}
