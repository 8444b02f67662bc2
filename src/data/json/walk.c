/* SPDX-License-Identifier: Apache-2.0 */
/* Walks a document with an explicit stack of open containers. See walk.h. */
#include "data/json/walk.h"

#include "base/coroutine.h"
#include "base/minmax.h"

enum { VISIT_WORK = 4 }; /* In the units of base/coroutine.h. */

struct open_container {
    struct json_visit visit;
    uint64_t length, next;
    size_t batch_at; /* The offset in `nodes` at which the current batch of children starts. */
    size_t next_at;  /* The offset of the next child. */
};

void json_walk_start(struct json_walk *walk, struct json_source *source,
                     const struct json_node *node, struct mem *mem)
{
    *walk = (struct json_walk){
        .source = source, .last = {.node = *node}, .open = buf_new(mem), .nodes = buf_new(mem)};
}

static void enter_container(struct json_walk *walk)
{
    struct open_container c = {
        .visit = walk->last, .batch_at = walk->nodes.len, .next_at = walk->nodes.len};

    if (c.visit.node.kind == JSON_OBJECT) {
        walk->source->ops->members(walk->source, &c.visit.node, &walk->nodes);
        c.length = (walk->nodes.len - c.batch_at) / sizeof(struct json_node);
    } else {
        c.length = walk->source->ops->length(walk->source, &c.visit.node);
    }
    buf_put(&walk->open, &c, sizeof c);
}

static void read_next_batch(struct json_walk *walk, struct open_container *c)
{
    const size_t count = min_u64(c->length - c->next, JSON_WALK_BATCH_ELEMENTS);

    walk->nodes.len = c->next_at = c->batch_at;
    void *batch = buf_extend(&walk->nodes, count * sizeof(struct json_node));
    walk->source->ops->elements(walk->source, &c->visit.node, c->next, count, batch);
}

/* Sets `last` to the next child of the innermost container, or to the end of that container. */
static void advance(struct json_walk *walk)
{
    struct open_container *c = (struct open_container *)(walk->open.at + walk->open.len) - 1;

    coroutine_charge(walk->open.mem, VISIT_WORK);
    if (c->next == c->length) {
        walk->last = c->visit;
        walk->last.is_end = true;
        walk->nodes.len = c->batch_at;
        walk->open.len -= sizeof *c;
        return;
    }
    if (c->next_at == walk->nodes.len) read_next_batch(walk, c);
    walk->last = (struct json_visit){
        .node = *(const struct json_node *)(walk->nodes.at + c->next_at),
        .is_member = c->visit.node.kind == JSON_OBJECT,
        .depth = c->visit.depth + 1,
        .index = c->next++,
    };
    c->next_at += sizeof(struct json_node);
}

bool json_walk_next(struct json_walk *walk, struct json_visit *visit)
{
    if (walk->has_started) {
        if (walk->enters_last) enter_container(walk);
        if (walk->open.len == 0) return false;
        advance(walk);
    }
    walk->has_started = true;
    walk->enters_last = json_is_container(&walk->last.node) && !walk->last.is_end;
    *visit = walk->last;
    return true;
}

void json_walk_skip(struct json_walk *walk)
{
    walk->enters_last = false;
}

void json_walk_free(struct json_walk *walk)
{
    buf_free(&walk->open);
    buf_free(&walk->nodes);
}
