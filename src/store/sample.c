/* SPDX-License-Identifier: Apache-2.0 */
/* Merges the memtables and the storage engine by place alone (sample.h). */
#include "store/sample.h"

#include "store/store_state.h"

#define NO_PLACE UINT64_MAX

enum { LAYERS = 3, ENGINE = LAYERS - 1 };

/* The current key of each layer, newest layer first, and the positions in the memtables. A
 * layer that has no further key has the place NO_PLACE. */
struct layers {
    struct key_ref at[LAYERS];
    struct runs_walk walks[ENGINE];
};

static void next_in_memtable(struct key_ref *at, struct runs_walk *walk)
{
    struct runs_item item = {.key = NO_PLACE};

    (void)runs_next(&at->memtable->order, walk, &item);
    at->place.v = item.key;
    at->number = item.number;
}

static void set_engine_key(const struct store *s, struct key_ref *at, bool exists,
                           struct bytes key)
{
    struct data_key item = {0};

    if (!exists || !ekey_is_of(key, 'D', s->root.gen))
        at->place.v = NO_PLACE;
    else if (data_key_decode(key, &item))
        at->place.v = item.place;
    at->suffix = item.suffix;
}

static void layers_open(struct layers *l, struct store *s, uint64_t from)
{
    const struct memtable *tables[] = {s->memtable,
                                       s->memtable->wiped ? NULL : s->frozen};
    bool is_wiped = false;
    struct bytes key;
    struct ekey first;

    memtable_order(s->memtable);
    for (uint32_t i = 0; i < ENGINE; i++) {
        l->at[i] = (struct key_ref){.place = {NO_PLACE}, .memtable = tables[i]};
        if (tables[i] == NULL) continue;
        is_wiped |= tables[i]->wiped;
        l->walks[i] = memtable_walk_from(tables[i], from, NULL);
        next_in_memtable(&l->at[i], &l->walks[i]);
    }
    l->at[ENGINE] = (struct key_ref){.place = {NO_PLACE}};
    if (is_wiped || s->root.gen == 0) return;
    ekey_data(&first, s->root.gen, from, (struct bytes){NULL, 0});
    l->at[ENGINE].place.v = from;
    const bool exists = s->config.kv.ops->seek(s->reader, ekey_bytes(&first), &key,
                                               &l->at[ENGINE].record);
    set_engine_key(s, &l->at[ENGINE], exists, key);
}

/* Advances each layer whose current key has this place, and returns the steps taken. */
static int64_t layers_pass(struct layers *l, struct store *s, uint64_t place)
{
    struct key_ref *stored = &l->at[ENGINE];
    struct bytes key;

    for (uint32_t i = 0; i < ENGINE; i++)
        if (l->at[i].place.v == place) next_in_memtable(&l->at[i], &l->walks[i]);
    if (stored->place.v != place) return 1;
    const size_t len = stored->record.len;
    const bool exists = s->config.kv.ops->next(s->reader, &key, &stored->record);
    set_engine_key(s, stored, exists, key);
    return 1 + (int64_t)(len / SCAN_BYTES_PER_STEP);
}

bool store_sample(struct store *s, struct store_scan *scan, struct key_ref *refs,
                  uint32_t *n, uint32_t most)
{
    struct layers l;

    layers_open(&l, s, scan->from.v);
    for (;;) {
        const struct key_ref *least = &l.at[0];
        for (uint32_t i = 1; i < LAYERS; i++)
            if (l.at[i].place.v < least->place.v) least = &l.at[i];
        if (key_place_kind(least->place) != PLACE_KEY) return false;
        scan->from = least->place;
        if (*n == most || scan->steps <= 0) return true;
        /* A branch on the result would be mispredicted, and would wait for a cache miss. */
        const bool is_deleted = least->memtable != NULL &&
                                memtable_is_deleted(least->memtable, least->number);
        refs[*n] = *least;
        *n += !is_deleted;
        scan->deleted += is_deleted;
        scan->steps -= layers_pass(&l, s, scan->from.v);
    }
}

void key_ref_prefetch(const struct key_ref *ref)
{
    if (ref->memtable != NULL)
        node_prefetch_head(memtable_node(ref->memtable, ref->number));
}

struct bytes key_ref_key(const struct key_ref *ref)
{
    struct record r;

    if (ref->memtable != NULL) return node_key(memtable_node(ref->memtable, ref->number));
    const bool is_long = ref->suffix.len > STORE_KEY_INLINE;
    return is_long && record_decode(ref->record, &r) ? r.key : ref->suffix;
}
