/* SPDX-License-Identifier: Apache-2.0 */
/* Merges the memtables and the storage engine by sort position alone (sample.h). */
#include "store/sample.h"

#include "store/fetch.h"
#include "store/store_state.h"

#define NO_POSITION UINT64_MAX

enum { LAYERS = 3, ENGINE_LAYER = LAYERS - 1 };

/* The current key of each layer, newest layer first, and the iterators of the memtables. A layer
 * that has no further key is at NO_POSITION. */
struct sample_layers {
    struct key_ref current[LAYERS];
    struct runs_iter iters[ENGINE_LAYER];
    struct bytes suffix, record; /* The storage engine's current key and record. */
};

static void next_in_memtable(struct key_ref *at, struct runs_iter *iter)
{
    struct runs_item item = {.key = NO_POSITION};

    (void)runs_iter_next(&at->memtable->order, iter, &item);
    at->position.v = item.key;
    at->number = item.number;
}

static void set_engine_key(const struct store *s, struct sample_layers *l, bool exists,
                           struct bytes key)
{
    struct key_ref *at = &l->current[ENGINE_LAYER];
    struct data_key item = {0};

    if (!exists || !engine_key_has_prefix(key, 'D', s->root.gen))
        at->position.v = NO_POSITION;
    else if (data_key_decode(key, &item))
        at->position.v = item.position;
    l->suffix = item.suffix;
}

static void open_layers(struct sample_layers *l, struct store *s, struct store_scan *scan)
{
    const uint64_t from = scan->from.v;
    const struct memtable *memtables[] = {s->memtable, s->memtable->wiped ? NULL : s->frozen};
    bool is_wiped = false;
    struct bytes key;
    struct engine_key first;

    memtable_sort(s->memtable);
    for (uint32_t i = 0; i < ENGINE_LAYER; i++) {
        l->current[i] = (struct key_ref){.position = {NO_POSITION}, .memtable = memtables[i]};
        if (memtables[i] == NULL) continue;
        is_wiped |= memtables[i]->wiped;
        l->iters[i] = memtable_iter_from(memtables[i], from, NULL);
        next_in_memtable(&l->current[i], &l->iters[i]);
    }
    l->current[ENGINE_LAYER] = (struct key_ref){.position = {NO_POSITION}};
    if (is_wiped || s->root.gen == 0) return;
    engine_key_for_item(&first, s->root.gen, from, (struct bytes){NULL, 0});
    l->current[ENGINE_LAYER].position.v = from;
    const bool exists = kv_seek_with_gaps(s->config.kv.ops, s->reader, engine_key_bytes(&first),
                                          GEN_PREFIX_BYTES, &scan->steps, &key, &l->record);
    set_engine_key(s, l, exists, key);
}

/* Advances each layer whose current key has this sort position, and returns the steps taken. */
static int64_t advance_layers(struct sample_layers *l, struct store *s, uint64_t position)
{
    struct bytes key;

    for (uint32_t i = 0; i < ENGINE_LAYER; i++)
        if (l->current[i].position.v == position) next_in_memtable(&l->current[i], &l->iters[i]);
    if (l->current[ENGINE_LAYER].position.v != position) return 1;
    const size_t len = l->record.len;
    const bool exists = s->config.kv.ops->next(s->reader, &key, &l->record);
    set_engine_key(s, l, exists, key);
    return 1 + (int64_t)(len / SCAN_BYTES_PER_STEP);
}

/* Returns the storage engine's current key. A long key is complete only in its record. */
static struct bytes current_engine_key(const struct sample_layers *l)
{
    const bool is_long = l->suffix.len > STORE_INLINE_KEY_MAX;
    struct item_record r;

    return is_long && record_decode(l->record, &r) ? r.key : l->suffix;
}

static bool sample_until_deferred(struct store *s, struct store_scan *scan,
                                  struct key_sample *sample)
{
    struct sample_layers l;

    open_layers(&l, s, scan);
    while (!s->deferral.has_deferred) {
        const struct key_ref *lowest = &l.current[0];
        for (uint32_t i = 1; i < LAYERS; i++)
            if (l.current[i].position.v < lowest->position.v) lowest = &l.current[i];
        if (key_position_kind(lowest->position) != POSITION_KEY) return false;
        scan->from = lowest->position;
        if (sample->n == sample->n_max || scan->steps <= 0) return true;
        if (lowest->memtable == NULL) {
            if (!kv_is_at_gap(s->config.kv.ops, s->reader))
                key_sample_add(sample, lowest->position, current_engine_key(&l));
        } else {
            /* Avoid branching on this value: the branch would often be mispredicted, and only after
             * a cache miss. */
            const bool is_deleted = memtable_is_deleted(lowest->memtable, lowest->number);
            sample->refs[sample->n] = *lowest;
            sample->n += !is_deleted;
            scan->n_deleted += is_deleted;
        }
        const int64_t steps = advance_layers(&l, s, scan->from.v); /* Also charges `scan`. */
        scan->steps -= steps;
    }
    scan->steps = 0;
    return true;
}

bool store_sample_keys(struct store *s, struct store_scan *scan, struct key_sample *sample)
{
    const struct kv_deferral outer = store_begin_deferral(s, true);
    const bool has_more = sample_until_deferred(s, scan, sample);

    (void)store_end_deferral(s, outer);
    return has_more;
}

void key_sample_add(struct key_sample *sample, struct key_position position, struct bytes key)
{
    sample->refs[sample->n++] = (struct key_ref){
        .position = position, .number = (uint32_t)sample->copies.len, .len = (uint32_t)key.len};
    buf_put(&sample->copies, key.at, key.len);
}

void key_sample_prefetch(const struct key_sample *sample, uint32_t i)
{
    const struct key_ref *ref = &sample->refs[i];

    if (ref->memtable != NULL) node_prefetch_header(memtable_node(ref->memtable, ref->number));
}

struct bytes key_sample_key(const struct key_sample *sample, uint32_t i)
{
    const struct key_ref *ref = &sample->refs[i];

    if (ref->memtable != NULL) return node_key(memtable_node(ref->memtable, ref->number));
    return ref->len > 0 ? (struct bytes){sample->copies.at + ref->number, ref->len} : BYTES_OF("");
}
