/* SPDX-License-Identifier: Apache-2.0 */
/* The memory of committed nodes, as a log: new ones come to its end.  From its beginning on, some with each
 * write, nodes are passed once too much is dead or the stores keep more than they may: what is needed moves to the
 * end, the rest is let go.  So memory is given back in whole chunks, and no call pays for much. */
#include "base/check.h"
#include "store/store_state.h"

enum {
    KEPT_MIN_BYTES = 16 << 10, /* a store that holds less keeps nothing: there may be
                                * thousands */
    DEAD_PART = 6,             /* of all */
    RESTING_PART = 16,         /* the same, while nothing is written */
    WORTH_PART = 8,            /* of all, that could go */
    PATIENCE_PART = 16, /* beyond the bound, before what was read lately has to go, too */
    STEPS_PER_NODE = 4,
    STEPS_PER_CALL = 4096,
    STEPS_PER_REST = 1024,
    SMALL_CHUNKS_PER_REST = 8,
};

bool read_cache_is_changed(const struct store *s, const struct node *n)
{
    const struct root *last = s->frozen != NULL ? &s->frozen_root : &s->root;
    return node_change(n).v > last->index.v;
}

bool read_cache_is_being_written(const struct store *s, const struct node *n)
{
    return s->frozen != NULL && !read_cache_is_changed(s, n) &&
           node_change(n).v > s->root.index.v;
}

static uint64_t bytes_max(const struct store *s)
{
    return s->config.kept != NULL ? s->config.kept->bytes_max : 0;
}

static uint64_t all_bytes(const struct store *s)
{
    return s->config.kept != NULL ? s->config.kept->bytes : s->kept.bytes;
}

static uint64_t without(uint64_t bytes, uint64_t memtable, uint64_t frozen)
{
    return bytes > memtable + frozen ? bytes - memtable - frozen : 0;
}

/* Of nodes in the frozen table some may be gone by now, so it may seem to be too little for a while. */
static void count(struct store *s)
{
    const uint64_t bytes = without(s->kept.used, s->memtable->bytes,
                                   s->frozen != NULL ? s->frozen->bytes : 0);

    if (s->config.kept != NULL) {
        s->config.kept->bytes += bytes - s->kept.bytes;
        s->config.kept->changed += s->kept.used - bytes - s->kept.changed;
    }
    s->kept.changed = s->kept.used - bytes;
    s->config.mem->spare += bytes - s->kept.bytes; /* nobody is refused for it */
    s->kept.bytes = bytes;
}

/* ---- nodes that come and go ---- */

struct node *read_cache_put(struct store *s, const struct node *n)
{
    const size_t size = node_size(n);
    struct node *copy = n->in_block ? NULL : spares_take(&s->kept.spares, size);

    if (copy != NULL) {
        memcpy(copy, n, size);
        s->kept.dead -= size;
    } else {
        copy = node_copy(&s->kept.nodes, n);
        s->kept.used += node_cost(copy);
    }
    if (copy->evict_first) s->kept.evict_first += node_size(copy);
    if (copy->what == NODE_GONE) s->kept.gone += node_size(copy);
    return copy;
}

/* A mixed engine has some keys as of a later base: those are the frozen table's, or will be the log's. */
void read_cache_remember(struct store *s, uint64_t place, struct bytes key,
                         const struct record *r)
{
    const struct store_read_cache *all = s->config.kept;

    if (all == NULL || all->bytes + r->length >= all->bytes_max) return;
    if ((r->flags & RECORD_PIECES) != 0 || r->change.v > s->root.index.v) return;
    struct node *n = node_new(&s->kept.nodes, 0,
                              &(struct node_content){.what = NODE_RECORD,
                                                     .place = place,
                                                     .key = key,
                                                     .meta = r->meta,
                                                     .value = r->value,
                                                     .type = r->type,
                                                     .deadline_ms = r->deadline_ms,
                                                     .change = r->change});
    s->kept.used += node_cost(n);
    if (n->evict_first) s->kept.evict_first += node_size(n);
    index_add(&s->index, n);
    count(s);
}

/* The job may still write what the frozen table refers to. */
static void limbo_turn(struct store *s)
{
    if (s->frozen == NULL) arena_release_all(&s->kept.limbo);
}

static void let_go_block(struct store *s, struct node *n)
{
    if (!n->in_block) return;
    arena_give_held(&s->kept.nodes, node_held(n), &s->kept.limbo);
    s->kept.used -= n->value_len;
    limbo_turn(s);
}

static void die(struct store *s, struct node *n)
{
    const size_t size = node_size(n);

    n->dead = true;
    s->kept.dead += size;
    if (n->evict_first) s->kept.evict_first -= size;
    if (n->what == NODE_GONE) s->kept.gone -= size;
    let_go_block(s, n);
}

/* The frozen table may refer to it. */
void read_cache_die(struct store *s, struct node *n)
{
    die(s, n);
    if (n->in_block) return;
    if (read_cache_is_being_written(s, n)) s->kept.displaced += node_size(n);
    spares_put(&s->kept.spares, n);
    if (s->frozen == NULL) spares_release(&s->kept.spares);
}

void read_cache_forget(struct store *s)
{
    if (s->kept.used > 0) s->kept.whole = false;
    hand_forget(&s->at_hand);
    index_clear(&s->index);
    spares_forget(&s->kept.spares);
    arena_give_all(&s->kept.nodes, &s->kept.limbo);
    s->kept.used = s->kept.dead = s->kept.evict_first = s->kept.gone = 0;
    s->kept.passed = 0;
}

void read_cache_release(struct store *s)
{
    limbo_turn(s);
    if (s->frozen == NULL) spares_release(&s->kept.spares);
    count(s);
}

void read_cache_written(struct store *s)
{
    s->kept.displaced_last = s->kept.displaced;
    s->kept.displaced = 0;
    if (s->memtable->n == 0 && (s->config.kept == NULL || s->kept.used < KEPT_MIN_BYTES))
        read_cache_forget(s);
    read_cache_release(s);
}

/* ---- passing ---- */

/* A little is left alone: for its sake all that has to stay would be moved. */
static bool is_too_much(const struct store *s)
{
    return s->kept.bytes > s->kept.used / WORTH_PART && all_bytes(s) > bytes_max(s);
}

/* Marks count once the engine has heard of them, other fleeting nodes only at rest: a busy queue would have all the
 * rest moved again and again.  Places that a checkpoint has displaced versions from are left
 * for the next one, which will need as many. */
static bool is_untidy(const struct store *s)
{
    const uint64_t evict_first = without(s->kept.evict_first, s->memtable->evict_first,
                                         s->frozen != NULL ? s->frozen->evict_first : 0);
    const uint64_t gone = without(s->kept.gone, s->memtable->gone,
                                  s->frozen != NULL ? s->frozen->gone : 0);
    const struct kept *k = &s->kept;
    const uint64_t needed = k->displaced > k->displaced_last ? k->displaced
                                                             : k->displaced_last;
    const uint64_t most = k->resting ? k->used / RESTING_PART
                                     : k->used / DEAD_PART + needed;

    return k->dead + (k->resting ? evict_first : gone) > most + KEPT_MIN_BYTES;
}

static bool may_go(const struct store *s, const struct node *n)
{
    if (node_change(n).v > s->root.index.v) return false;
    if (n->evict_first) return true;
    if (!is_too_much(s)) return false;
    return !n->found || all_bytes(s) - bytes_max(s) > bytes_max(s) / PATIENCE_PART;
}

static void pass(struct store *s, struct node *n)
{
    const size_t size = node_size(n);

    hand_forget(&s->at_hand);
    if (!n->dead) {
        uint64_t *entry = index_entry(&s->index, n);

        if (may_go(s, n)) {
            index_remove(&s->index, entry);
            if (!n->evict_first) s->kept.whole = false;
            count(s);
        } else {
            struct node *copy = read_cache_put(s, n);
            copy->found = false;
            index_replace(entry, copy);
            if (read_cache_is_changed(s, n)) memtable_replace(s->memtable, n, copy);
        }
        die(s, n);
    }
    s->kept.dead -= size;
    s->kept.used -= size;
}

/* Nodes lie one behind the other, their places in the index do not: those of the next call are asked
 * for now. */
static void expect_next(const struct store *s, struct bytes pieces)
{
    size_t at = s->kept.passed;

    for (uint32_t i = 0; i < STEPS_PER_NODE && at < pieces.len; i++) {
        const struct node *n = (const void *)(pieces.at + at);
        if (!n->dead) index_prefetch(&s->index, n->place);
        at += node_size(n);
    }
}

static void tidy(struct store *s, uint32_t steps)
{
    struct kept *k = &s->kept;

    while (steps > 0 && k->nodes.head != NULL && (is_too_much(s) || is_untidy(s))) {
        const struct bytes pieces = arena_oldest(&k->nodes);

        spares_forget(&k->spares); /* no node may come where was passed */
        if (k->nodes.head == k->nodes.tail) arena_seal(&k->nodes);
        for (; steps > 0 && k->passed < pieces.len; steps--) {
            struct node *n = (void *)(pieces.at + k->passed);
            k->passed += node_size(n);
            pass(s, n);
        }
        if (k->passed < pieces.len) {
            expect_next(s, pieces);
        } else {
            arena_give_oldest(&k->nodes, &k->limbo);
            limbo_turn(s);
            k->passed = 0;
        }
        count(s);
    }
}

void read_cache_on_iteration(struct store *s, uint32_t nodes)
{
    if (nodes == 0) return;
    s->kept.resting = false;
    count(s);
    tidy(s, nodes * STEPS_PER_NODE);
}

uint64_t store_read_cache_bytes(const struct store *s)
{
    return s->kept.bytes;
}

uint64_t store_evict_first_bytes(const struct store *s)
{
    return s->memtable->evict_first;
}

bool store_rest(struct store *s)
{
    s->kept.resting = true;
    hand_close(s);
    count(s);
    tidy(s, STEPS_PER_REST);
    grave_empty(&s->grave, 1);
    grave_empty(&s->grave_small, SMALL_CHUNKS_PER_REST);
    grave_on_iteration(s);
    return !is_untidy(s) && s->grave.bytes + s->grave_small.bytes == 0;
}

bool store_trim(struct store *s)
{
    count(s);
    tidy(s, STEPS_PER_CALL);
    grave_on_iteration(s);
    return is_too_much(s) || s->unused > 0;
}
