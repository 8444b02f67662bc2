/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the checks of multi_feed_check.h. */
#include "sim/checkers/feed/multi_feed_check.h"

#include "context/context.h"
#include "data/multi/siblings.h"
#include "shard/multi/replication/site_feed_cursor.h"
#include "shard/multi/replication/site_feed_keys.h"
#include "shard/multi/site.h"
#include "shard/multi/site_json.h"
#include "shard/replica/corruption.h"
#include "sim/checkers/feed/full_disk.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/feed/json_reader.h"
#include "sim/workloads/workload.h"

enum { STATES_MAX = 64 };

/* The keys that a site showed at the time `at`. */
struct site_state {
    uint64_t id_hash;
    bool is_full;
    struct wall_time at;
    struct feed_map map;
};

struct multi_feed_check {
    struct wall_time latest;
    /* A ring buffer of the replica's state at each recent feed entry with the field `current`. */
    struct site_state states[STATES_MAX];
    uint64_t n_states;
    /* For the full form: maps hash64() of a key to the earliest time at which a reported state of
     * the key changed without a write. */
    struct hmap rereads;
};

/* ---- a reader's copy ---- */

struct multi_feed_copy multi_feed_copy_new(struct mem *mem, bool is_full)
{
    return (struct multi_feed_copy){feed_map_new(mem), hmap_new(mem), is_full};
}

void multi_feed_copy_assign(struct multi_feed_copy *to, const struct multi_feed_copy *from)
{
    uint64_t key;
    void *time;

    feed_map_clear(&to->map);
    feed_map_copy_slots(&to->map, &from->map, 0, SLOTS - 1);
    hmap_free(&to->rereads);
    for (uint64_t at = 0; hmap_next(&from->rereads, &at, &key, &time);)
        (void)hmap_put(&to->rereads, key, time);
}

static void record_reread_time(struct multi_feed_copy *copy, struct bytes change, struct buf *key)
{
    const int64_t reread_at_ms = json_get_int(change, "reread_at_ms", 0);

    if (json_member_equals(change, "op", "flush")) hmap_free(&copy->rereads);
    if (!json_get_bytes(change, "key", key) || json_get(change, "field").len > 0 ||
        json_get(change, "field_base64").len > 0)
        return;
    if (reread_at_ms == 0)
        (void)hmap_remove(&copy->rereads, hash64(buf_bytes(key)));
    else
        (void)hmap_put(&copy->rereads, hash64(buf_bytes(key)), (void *)(uintptr_t)reread_at_ms);
}

void multi_feed_copy_apply(struct multi_feed_copy *copy, struct bytes changes)
{
    struct buf key = buf_new(copy->rereads.mem);
    struct bytes change;

    for (struct cursor in = json_children(changes); json_next(&in, NULL, &change);) {
        record_reread_time(copy, change, &key);
        if (feed_map_apply_change(&copy->map, change) == NULL) continue;
        /* A put fails if the key has another type. The failed attempt has dropped that key from the
         * map, so apply the put again. */
        if (json_member_equals(change, "op", "put"))
            check(feed_map_apply_change(&copy->map, change) == NULL);
        else
            check(json_member_equals(change, "op", "expire"));
    }
    buf_free(&key);
}

static void apply_encoded_effects(struct multi_feed_copy *copy, struct bytes effects)
{
    struct buf changes = buf_new(copy->rereads.mem);
    struct feed_encoder encoder;
    size_t budget = SIZE_MAX / 8;

    feed_encoder_begin(&encoder, FEED_JSON, (struct feed_filter){0}, &changes);
    feed_encoder_add(&encoder, effects);
    check(feed_encoder_step(&encoder, &budget, &changes) == FEED_DONE);
    feed_encoder_end(&encoder, &changes);
    multi_feed_copy_apply(copy, buf_bytes(&changes));
    buf_free(&changes);
}

/* The tree elements of a JSON document have no form as changes, so they are applied directly. */
void multi_feed_copy_apply_effects(struct multi_feed_copy *copy, struct bytes effects)
{
    struct cursor in = cursor_of(effects);
    const uint8_t *from = in.at;
    struct effect e;

    for (const uint8_t *start = in.at; effect_decode(&in, &e) == EFFECT_OK; start = in.at) {
        if (e.field.len == 0 || e.field.at[0] != PART_JSON) continue;
        if (start > from) apply_encoded_effects(copy, (struct bytes){from, (size_t)(start - from)});
        feed_map_apply_json_element(&copy->map, &e);
        from = in.at;
    }
    apply_encoded_effects(copy, (struct bytes){from, (size_t)(in.end - from)});
}

/* ---- the state of a site ---- */

static struct multi_feed_check *get_or_create_checker(struct world *w)
{
    if (w->multi_feed_check == NULL) {
        w->multi_feed_check = mem_alloc_zeroed(&w->mem, sizeof *w->multi_feed_check);
        w->multi_feed_check->rereads = hmap_new(&w->mem);
        for (uint32_t i = 0; i < STATES_MAX; i++)
            w->multi_feed_check->states[i].map = feed_map_new(&w->mem);
    }
    return w->multi_feed_check;
}

/* Replaces the value of the resolved string `item` with its siblings, if it has several. */
static void show_siblings(struct shard *s, struct bytes key, struct item *item, struct buf *encoded)
{
    struct sibling_list siblings = sibling_list_new(encoded->mem);
    struct visible_state shown;
    struct item stored;

    (void)site_load_cell(s, key, &stored);
    if (cell_visible_state(&s->site->cell, s->site->now.ms, &shown))
        sibling_list_load_cell(&siblings, &s->site->cell, &shown, s->site->now.ms);
    encoded->len = 0;
    if (siblings.n > 1) {
        sibling_list_encode(&siblings, encoded);
        item->value = buf_bytes(encoded);
    }
    sibling_list_free(&siblings);
}

/* The full form has no tree elements for a whole document with concurrent versions. Different
 * versions appear as the siblings of a string. Returns whether `item` is such a document. */
static bool show_document_versions(struct shard *s, struct bytes key, struct item *item,
                                   struct buf *encoded)
{
    struct store_crdt_collection collection;
    struct item stored;

    if (item->type != ITEM_JSON) return false;
    check(store_find(s->store, key, &stored));
    store_crdt_collection_open_item(&collection, s->store, &stored);
    const bool has_versions = site_json_has_several_roots(s, &collection.crdt);
    crdt_collection_close(&collection.crdt);
    struct buf texts = buf_new(encoded->mem);
    if (has_versions && site_json_read_siblings(s, key, &texts) > 1) {
        struct sibling_list siblings = sibling_list_new(encoded->mem);
        sibling_list_decode(&siblings, buf_bytes(&texts));
        encoded->len = 0;
        sibling_list_encode(&siblings, encoded);
        sibling_list_free(&siblings);
        item->type = ITEM_STRING;
        item->value = buf_bytes(encoded);
    }
    buf_free(&texts);
    return has_versions;
}

/* Reads the keys as commands would see them at the time state->at. */
static void load_site_state(struct site_state *state, struct shard *s)
{
    struct key_position from = {0}, position;
    struct buf encoded = buf_new(state->map.keys.mem);
    struct bytes key;
    struct item item;

    feed_map_clear(&state->map);
    evaluation_flush_shared_entry(s);
    site_begin_entry(s, state->at);
    for (uint32_t skip = 0; store_next_key(s->store, from, skip, &position, &key, &item);) {
        site_resolve_value(s, key, &item);
        if (item.type == ITEM_STRING && item.value.at == NULL && item.value.len > 0)
            (void)site_find_key(s, key, &item);
        if (state->is_full && item.type == ITEM_STRING) show_siblings(s, key, &item, &encoded);
        state->map.loads_tree_keys = state->is_full &&
                                     !show_document_versions(s, key, &item, &encoded);
        feed_map_load_item(&state->map, s->store, key, &item);
        skip = position.v == from.v ? skip + 1 : 1;
        from = position;
    }
    buf_free(&encoded);
}

/* Returns when the key changes without a write although it does not expire, or 0 for never. That
 * happens when a part of a string expires, or a collection that hides another type. */
static int64_t find_reread_time(struct shard *s, struct bytes key)
{
    struct visible_state shown;
    struct item item;

    (void)site_load_cell(s, key, &item);
    struct item top = item, later = item;
    if (meta_is_crdt_collection(item.meta) && crdt_collection_to_visible_item(&top, 0)) {
        const bool hides = cell_counts_as_key(&s->site->cell) ||
                           crdt_collection_to_visible_item(&later, top.expires_at_ms + 1);
        return hides ? top.expires_at_ms : 0;
    }
    if (!cell_visible_state(&s->site->cell, s->site->now.ms, &shown)) return 0;
    const int64_t first_ms = site_feed_next_expiry_ms(&s->site->cell, s->site->now.ms);
    return first_ms == shown.expires_at_ms ? 0 : first_ms;
}

static void record_reread_times(struct multi_feed_check *c, struct shard *s, struct bytes effects)
{
    struct effect e;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;) {
        if (e.kind == EFFECT_FLUSH || (e.flags & EFFECT_SYSTEM) != 0) continue;
        const uintptr_t at_ms = (uintptr_t)find_reread_time(s, e.key);
        const uintptr_t known_ms = (uintptr_t)hmap_find(&c->rereads, hash64(e.key));
        if (at_ms != 0 && (known_ms == 0 || at_ms < known_ms))
            (void)hmap_put(&c->rereads, hash64(e.key), (void *)at_ms);
    }
}

static bool may_have_corrupt_records(const struct world *w)
{
    const struct workload *workload = w->plan->workload;

    return EXEMPT(multi_feed_after_corruption,
                  w->report.marks[MARK_bit_flips] > 0 &&
                      (flipped_byte_is_planned(w->plan) || workload == &workload_flipped_bytes ||
                       workload == &workload_corruption || workload == &workload_sole_copy));
}

void multi_feed_check_record_state(void *world, struct shard *site,
                                   const struct site_feed_entry *entry, struct wall_time now)
{
    struct world *w = world;
    struct multi_feed_check *c = get_or_create_checker(w);

    if (now.ms > c->latest.ms) c->latest = now;
    /* The checker must not be the first to read a corrupt record. */
    if (may_have_corrupt_records(w)) return;
    if (entry->is_full) record_reread_times(c, site, buf_bytes(&entry->changes));
    if (!entry->is_current) return;
    struct site_state *state = &c->states[c->n_states++ % STATES_MAX];
    state->id_hash = hash64(buf_bytes(&entry->id));
    state->is_full = entry->is_full;
    state->at = c->latest;
    load_site_state(state, site);
}

/* ---- comparing ---- */

static bool has_visible_element(const struct feed_key *k, struct wall_time at)
{
    uint64_t hash;
    void *element;

    for (uint64_t i = 0; hmap_next(&k->elements, &i, &hash, &element);) {
        const struct feed_element *e = element;
        if (e->expire_at_ms == 0 || e->expire_at_ms >= at.ms) return true;
    }
    return false;
}

static const struct feed_key *find_visible_key(const struct feed_map *map, uint64_t hash,
                                               struct wall_time at)
{
    const struct feed_key *k = hmap_find(&map->keys, hash);

    if (k == NULL || (k->expire_at_ms != 0 && k->expire_at_ms < at.ms)) return NULL;
    return k->type == ITEM_STRING || has_visible_element(k, at) ? k : NULL;
}

static bool is_key_equal(struct world *w, const struct multi_feed_copy *copy,
                         const struct site_state *state, uint64_t hash)
{
    const struct hmap *rereads = copy->is_full ? &get_or_create_checker(w)->rereads
                                               : &copy->rereads;
    const int64_t reread_at_ms = (int64_t)(uintptr_t)hmap_find(rereads, hash);
    const struct feed_key *a = find_visible_key(&copy->map, hash, state->at),
                          *b = find_visible_key(&state->map, hash, state->at);

    if (EXEMPT(key_after_reread_time, reread_at_ms != 0 && reread_at_ms < state->at.ms))
        return true;
    if (a == NULL || b == NULL) return a == b;
    return a->type == b->type && a->expire_at_ms == b->expire_at_ms &&
           a->content_hash == b->content_hash;
}

[[noreturn]] static void fail_at_key(struct world *w, const struct feed_map *const maps[2],
                                     uint64_t hash, const char *rule)
{
    struct feed_map only[2] = {feed_map_new(&w->mem), feed_map_new(&w->mem)};
    struct buf why = buf_new(&w->mem);

    for (uint32_t i = 0; i < 2; i++) {
        void *key = hmap_find(&maps[i]->keys, hash);
        if (key != NULL) (void)hmap_put(&only[i].keys, hash, key);
    }
    feed_map_describe_difference(&only[0], &only[1], &why);
    world_fail(w, "a reader of the MODE multi feed differs from a site (%s): %.*s", rule,
               (int)why.len, why.at);
}

static void compare_copy_with_site(struct world *w, const struct multi_feed_copy *copy,
                                   const struct site_state *state, const char *rule)
{
    const struct feed_map *const maps[] = {&copy->map, &state->map};
    uint64_t hash;
    void *key;

    for (uint32_t i = 0; i < 2; i++)
        for (uint64_t at = 0; hmap_next(&maps[i]->keys, &at, &hash, &key);)
            if (!is_key_equal(w, copy, state, hash)) fail_at_key(w, maps, hash, rule);
}

/* Only the last STATES_MAX states are kept, so the check is skipped for an entry that a stalled
 * reader receives too late. */
void multi_feed_check_current(struct world *w, const struct multi_feed_copy *copy, struct bytes id)
{
    const struct multi_feed_check *c = get_or_create_checker(w);

    if (may_have_corrupt_records(w)) return;
    for (uint64_t age = 1; age <= STATES_MAX && age <= c->n_states; age++) {
        const struct site_state *state = &c->states[(c->n_states - age) % STATES_MAX];
        if (state->id_hash != hash64(id)) continue;
        compare_copy_with_site(w, copy, state, "FM1");
        w->report.marks[MARK_multi_feed_current]++;
        return;
    }
}

/* ---- errors ---- */

/* Returns whether any server has been removed. This reads the metadata, because automatic
 * replacement removes servers without an operator's command. */
static bool has_removed_server(const struct world *w)
{
    const struct meta *meta = reshard_newest_meta(w);

    for (uint32_t id = 1; meta != NULL && id < meta->cluster.next_server_id; id++)
        if (meta_server_was_removed(meta, (struct server_id){id})) return true;
    return false;
}

/* Returns whether a fault can have removed a site, its disk or a part of its log. */
static bool may_have_lost_site(const struct world *w)
{
    /* MIRROR CLAIM excludes an unreachable import replica, with the writes that only it has. */
    if (w->plan->workload == &workload_leaderless_mirror) return true;
    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const enum fault_kind kind = w->schedule.faults[i].kind;
        const bool has_begun = w->faults_began_ns != 0 && !w->schedule.is_omitted[i] &&
                               w->faults_began_ns + w->schedule.faults[i].start_ns <=
                                   w->time.now_ns;
        if (has_begun &&
            (kind == FAULT_LOST_DISK || kind == FAULT_RESTORED_DISK || kind == FAULT_EMPTY_DISK ||
             kind == FAULT_MEMBERSHIP || kind == FAULT_ISOLATE_AND_REMOVE ||
             kind == FAULT_SET_REPLICAS || kind == FAULT_DISASTER))
            return true;
    }
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].is_disk_corrupt) return true;
    return flipped_byte_was_injected(w) || has_removed_server(w);
}

/* Returns whether the cursor `id` needs a write that a full disk may have deleted from a log. */
static bool is_older_than_full_disk(struct world *w, struct group_id group, struct bytes id)
{
    struct site_feed_cursor cursor = site_feed_cursor_new(&w->mem);
    const bool is_older = site_feed_cursor_parse(id, group, &cursor) &&
                          full_disk_may_have_deleted_write(w, group, &cursor.done);

    site_feed_cursor_free(&cursor);
    return is_older;
}

/* Under DURABILITY memory, a power cut can remove log entries that a checkpoint includes. */
static bool may_have_short_logs(struct world *w)
{
    const struct meta *meta = reshard_newest_meta(w);

    if ((w->plan->traits & PLAN_LONG_LOGS) == 0 || meta == NULL) return true;
    for (uint32_t i = 0; i < meta->n_keyspaces; i++) {
        const struct policy *p = &meta->keyspaces[i]->policy;
        if (p->mode == MODE_MULTI && p->durability == DURABILITY_MEMORY)
            return EXEMPT(gone_after_power_cut, w->report.marks[MARK_power_cuts] > 0);
    }
    return false;
}

bool multi_feed_check_error(struct world *w, struct group_id group, struct bytes id,
                            struct bytes reply)
{
    const bool is_cursor_expired = bytes_start_with(reply, "-GONE");
    const bool is_lost = bytes_start_with(reply, "-LOST") || bytes_start_with(reply, "-FUTURE");

    if (bytes_start_with(reply, "-ERR") ||
        ((is_lost || (is_cursor_expired && !may_have_short_logs(w) &&
                      !EXEMPT(gone_after_full_disk, is_older_than_full_disk(w, group, id)))) &&
         !EXEMPT(multi_feed_after_lost_site, may_have_lost_site(w))))
        world_fail(w, "no fault explains a reply of the MODE multi feed (FM2): %.*s",
                   (int)reply.len, reply.at);
    w->report.marks[MARK_multi_feed_gaps] += is_cursor_expired || is_lost;
    return is_cursor_expired || is_lost;
}

/* ---- the end of a run ---- */

static struct shard *find_member_site(const struct machine *m, const struct meta_shard *shard)
{
    if (m->process == NULL || m->is_excluded ||
        !meta_shard_has_member(shard, m->process->server->identity.server))
        return NULL;
    return machine_find_replica(m, shard->group);
}

static bool has_exact_vector(const struct shard *s, const struct version_vector *v)
{
    const struct version_vector *own = causal_logged_vector(s->site->causal);

    return !site_has_partial_entry(s) && !s->next_entry.is_open && version_vector_covers(own, v) &&
           version_vector_covers(v, own);
}

bool multi_feed_check_final(struct world *w, struct group_id group,
                            const struct multi_feed_copy *copy, struct bytes id)
{
    const struct meta *meta = reshard_newest_meta(w);
    const struct meta_shard *shard = meta == NULL ? NULL : meta_shard(meta, group);
    struct site_feed_cursor cursor = site_feed_cursor_new(&w->mem);
    struct site_state state = {.is_full = copy->is_full,
                               .at = get_or_create_checker(w)->latest,
                               .map = feed_map_new(&w->mem)};
    bool is_final = shard != NULL;

    check(site_feed_cursor_parse(id, group, &cursor));
    for (uint32_t i = 0; is_final && i < w->plan->machines; i++) {
        const struct shard *s = find_member_site(&w->machines[i], shard);
        if (s == NULL) continue;
        is_final = has_exact_vector(s, &cursor.done);
        if (s->wall.ms > state.at.ms) state.at = s->wall;
    }
    for (uint32_t i = 0; is_final && i < w->plan->machines; i++) {
        struct shard *s = find_member_site(&w->machines[i], shard);
        if (s == NULL || shard_is_corrupt(s)) continue;
        /* The times of rereads are not recorded in such a run. */
        if (copy->is_full && may_have_corrupt_records(w)) continue;
        load_site_state(&state, s);
        compare_copy_with_site(w, copy, &state, "FM3");
    }
    feed_map_clear(&state.map);
    site_feed_cursor_free(&cursor);
    return is_final;
}
