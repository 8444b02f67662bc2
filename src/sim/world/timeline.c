/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the event queue of timeline.h with a heap. */
#include "sim/world/timeline.h"

struct timeline_event {
    /* Must be the first field, because heap nodes are cast to events. */
    struct heap_node node;
    timeline_callback *callback;
    void *ctx;
    uint64_t a, b;
    struct timeline_event *next_free;
};

void timeline_init(struct timeline *t, struct mem *mem)
{
    *t = (struct timeline){.heap = heap_new(mem), .mem = mem};
}

void timeline_schedule(struct timeline *t, uint64_t at_ns, timeline_callback *callback, void *ctx,
                       uint64_t a, uint64_t b)
{
    struct timeline_event *e = t->free_list;

    if (e != NULL)
        t->free_list = e->next_free;
    else
        e = mem_alloc(t->mem, sizeof *e);
    *e = (struct timeline_event){.callback = callback, .ctx = ctx, .a = a, .b = b};
    heap_set(&t->heap, &e->node, at_ns > t->now_ns ? at_ns : t->now_ns);
}

bool timeline_run_next(struct timeline *t)
{
    struct heap_node *node = heap_min(&t->heap);

    if (node == NULL) return false;
    struct timeline_event *e = (struct timeline_event *)node;
    check(node->key >= t->now_ns);
    t->n_events_at_now = node->key == t->now_ns ? t->n_events_at_now + 1 : 1;
    t->now_ns = node->key;
    t->n_events++;
    heap_remove(&t->heap, node);

    const struct timeline_event copy = *e;
    e->next_free = t->free_list;
    t->free_list = e;
    copy.callback(copy.ctx, copy.a, copy.b);
    return true;
}

void timeline_advance(struct timeline *t, uint64_t now_ns)
{
    if (now_ns <= t->now_ns) return;
    t->now_ns = now_ns;
    t->n_events_at_now = 0;
}
