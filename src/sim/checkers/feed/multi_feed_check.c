/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the checks of multi_feed_check.h. */
#include "sim/checkers/feed/multi_feed_check.h"

#include "context/context.h"
#include "shard/corruption.h"
#include "shard/multi/site.h"
#include "shard/multi/site_feed_cursor.h"
#include "sim/checkers/reshard_check.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/feed/json_reader.h"
#include "sim/workloads/workload.h"

enum { STATES_MAX = 64 };

/* The keys that a site showed at the time `at`. */
struct site_state {
    uint64_t id_hash;
    struct wall_time at;
    struct feed_map map;
};

struct multi_feed_check {
    struct wall_time latest;
    /* A ring buffer of the replica's state at each recent feed entry with the field `current`. */
    struct site_state states[STATES_MAX];
    uint64_t n_states;
};

/* ---- a reader's copy ---- */

struct multi_feed_copy multi_feed_copy_new(struct mem *mem)
{
    return (struct multi_feed_copy){feed_map_new(mem), hmap_new(mem)};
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

/* ---- the state of a site ---- */

static struct multi_feed_check *get_or_create_checker(struct world *w)
{
    if (w->multi_feed_check == NULL) {
        w->multi_feed_check = mem_alloc_zeroed(&w->mem, sizeof *w->multi_feed_check);
        for (uint32_t i = 0; i < STATES_MAX; i++)
            w->multi_feed_check->states[i].map = feed_map_new(&w->mem);
    }
    return w->multi_feed_check;
}

/* Reads the keys as commands would see them at the time state->at. */
static void load_site_state(struct site_state *state, struct shard *s)
{
    struct key_position from = {0}, position;
    struct bytes key;
    struct item item;

    feed_map_clear(&state->map);
    evaluation_flush_shared_entry(s);
    site_begin_entry(s, state->at);
    for (uint32_t skip = 0; store_next_key(s->store, from, skip, &position, &key, &item);) {
        site_resolve_value(s, key, &item);
        feed_map_load_item(&state->map, s->store, key, &item);
        skip = position.v == from.v ? skip + 1 : 1;
        from = position;
    }
}

static bool may_have_corrupt_records(const struct world *w)
{
    const struct workload *workload = w->plan->workload;

    return flipped_byte_is_planned(w->plan) ||
           (w->report.marks[MARK_bit_flips] > 0 &&
            (workload == &workload_flipped_bytes || workload == &workload_corruption ||
             workload == &workload_sole_copy));
}

void multi_feed_check_record_state(void *world, struct shard *site,
                                   const struct site_feed_entry *entry, struct wall_time now)
{
    struct world *w = world;
    struct multi_feed_check *c = get_or_create_checker(w);

    if (now.ms > c->latest.ms) c->latest = now;
    /* The checker must not be the first to read a corrupt record. */
    if (!entry->is_current || may_have_corrupt_records(w)) return;
    struct site_state *state = &c->states[c->n_states++ % STATES_MAX];
    state->id_hash = hash64(buf_bytes(&entry->id));
    state->at = c->latest;
    load_site_state(state, site);
}

/* ---- comparing ---- */

static const struct feed_key *find_visible_key(const struct feed_map *map, uint64_t hash,
                                               struct wall_time at)
{
    const struct feed_key *k = hmap_find(&map->keys, hash);

    if (k == NULL || (k->expire_at_ms != 0 && k->expire_at_ms < at.ms)) return NULL;
    return k->type == ITEM_STRING || k->elements.count > 0 ? k : NULL;
}

static bool is_key_equal(const struct multi_feed_copy *copy, const struct site_state *state,
                         uint64_t hash)
{
    const int64_t reread_at_ms = (int64_t)(uintptr_t)hmap_find(&copy->rereads, hash);
    const struct feed_key *a = find_visible_key(&copy->map, hash, state->at),
                          *b = find_visible_key(&state->map, hash, state->at);

    if (reread_at_ms != 0 && reread_at_ms < state->at.ms) return true;
    if (a == NULL || b == NULL) return a == b;
    return a->type == b->type && a->expire_at_ms == b->expire_at_ms &&
           a->content_hash == b->content_hash;
}

static _Noreturn void fail_at_key(struct world *w, const struct feed_map *const maps[2],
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
            if (!is_key_equal(copy, state, hash)) fail_at_key(w, maps, hash, rule);
}

/* Only the last STATES_MAX states are kept, so the check is skipped for an entry that a stalled
 * reader receives too late. */
void multi_feed_check_current(struct world *w, const struct multi_feed_copy *copy, struct bytes id)
{
    const struct multi_feed_check *c = get_or_create_checker(w);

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
    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const enum fault_kind kind = w->schedule.faults[i].kind;
        if (!w->schedule.is_omitted[i] &&
            (kind == FAULT_LOST_DISK || kind == FAULT_RESTORED_DISK || kind == FAULT_EMPTY_DISK ||
             kind == FAULT_MEMBERSHIP || kind == FAULT_ISOLATE_AND_REMOVE ||
             kind == FAULT_SET_REPLICAS || kind == FAULT_DISASTER))
            return true;
    }
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].is_disk_corrupt) return true;
    return flipped_byte_is_planned(w->plan) || has_removed_server(w);
}

/* Under DURABILITY memory, a power cut can remove log entries that a checkpoint includes. */
static bool may_have_short_logs(struct world *w)
{
    const struct meta *meta = reshard_newest_meta(w);

    if ((w->plan->traits & PLAN_LONG_LOGS) == 0 || meta == NULL) return true;
    for (uint32_t i = 0; i < meta->n_keyspaces; i++) {
        const struct policy *p = &meta->keyspaces[i]->policy;
        if (p->mode == MODE_MULTI && p->durability == DURABILITY_MEMORY)
            return w->report.marks[MARK_power_cuts] > 0;
    }
    return false;
}

bool multi_feed_check_error(struct world *w, struct bytes reply)
{
    const bool is_cursor_expired = bytes_start_with(reply, "-GONE");
    const bool is_lost = bytes_start_with(reply, "-LOST") || bytes_start_with(reply, "-FUTURE");

    if (bytes_start_with(reply, "-ERR") ||
        ((is_lost || (is_cursor_expired && !may_have_short_logs(w))) && !may_have_lost_site(w)))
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
    struct site_state state = {.at = get_or_create_checker(w)->latest,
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
        load_site_state(&state, s);
        compare_copy_with_site(w, copy, &state, "FM3");
    }
    feed_map_clear(&state.map);
    site_feed_cursor_free(&cursor);
    return is_final;
}
