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
    struct bytes suffix, record; /* The storage engine's current key and record. */
};

static void next_in_memtable(struct key_ref *at, struct runs_walk *walk)
{
    struct runs_item item = {.key = NO_PLACE};

    (void)runs_next(&at->memtable->order, walk, &item);
    at->place.v = item.key;
    at->number = item.number;
}

static void set_engine_key(const struct store *s, struct layers *l, bool exists, struct bytes key)
{
    struct key_ref *at = &l->at[ENGINE];
    struct data_key item = {0};

    if (!exists || !ekey_is_of(key, 'D', s->root.gen))
        at->place.v = NO_PLACE;
    else if (data_key_decode(key, &item))
        at->place.v = item.place;
    l->suffix = item.suffix;
}

static void layers_open(struct layers *l, struct store *s, uint64_t from)
{
    const struct memtable *tables[] = {s->memtable, s->memtable->wiped ? NULL : s->frozen};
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
    const bool exists = s->config.kv.ops->seek_in(s->reader, ekey_bytes(&first), GEN_PREFIX_BYTES,
                                                  &key, &l->record);
    set_engine_key(s, l, exists, key);
}

/* Advances each layer whose current key has this place, and returns the steps taken. */
static int64_t layers_pass(struct layers *l, struct store *s, uint64_t place)
{
    struct bytes key;

    for (uint32_t i = 0; i < ENGINE; i++)
        if (l->at[i].place.v == place) next_in_memtable(&l->at[i], &l->walks[i]);
    if (l->at[ENGINE].place.v != place) return 1;
    const size_t len = l->record.len;
    const bool exists = s->config.kv.ops->next(s->reader, &key, &l->record);
    set_engine_key(s, l, exists, key);
    return 1 + (int64_t)(len / SCAN_BYTES_PER_STEP);
}

/* Returns the storage engine's current key. Only its record has the whole of a long key. */
static struct bytes engine_key(const struct layers *l)
{
    const bool is_long = l->suffix.len > STORE_KEY_INLINE;
    struct record r;

    return is_long && record_decode(l->record, &r) ? r.key : l->suffix;
}

bool store_sample(struct store *s, struct store_scan *scan, struct key_sample *sample)
{
    struct layers l;

    layers_open(&l, s, scan->from.v);
    for (;;) {
        const struct key_ref *least = &l.at[0];
        for (uint32_t i = 1; i < LAYERS; i++)
            if (l.at[i].place.v < least->place.v) least = &l.at[i];
        if (key_place_kind(least->place) != PLACE_KEY) return false;
        scan->from = least->place;
        if (sample->n == sample->most || scan->steps <= 0) return true;
        if (least->memtable == NULL) {
            key_sample_add(sample, least->place, engine_key(&l));
        } else {
            /* A branch on this value would often be mispredicted after a cache miss. */
            const bool is_deleted = memtable_is_deleted(least->memtable, least->number);
            sample->refs[sample->n] = *least;
            sample->n += !is_deleted;
            scan->deleted += is_deleted;
        }
        scan->steps -= layers_pass(&l, s, scan->from.v);
    }
}

void key_sample_add(struct key_sample *sample, struct key_place place, struct bytes key)
{
    sample->refs[sample->n++] = (struct key_ref){
        .place = place, .number = (uint32_t)sample->copies.len, .len = (uint32_t)key.len};
    buf_put(&sample->copies, key.at, key.len);
}

void key_sample_prefetch(const struct key_sample *sample, uint32_t i)
{
    const struct key_ref *ref = &sample->refs[i];

    if (ref->memtable != NULL) node_prefetch_head(memtable_node(ref->memtable, ref->number));
}

struct bytes key_sample_key(const struct key_sample *sample, uint32_t i)
{
    const struct key_ref *ref = &sample->refs[i];

    if (ref->memtable != NULL) return node_key(memtable_node(ref->memtable, ref->number));
    return ref->len > 0 ? (struct bytes){sample->copies.at + ref->number, ref->len} : BYTES_OF("");
}
