/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a compiled path (program.h).
 *
 * Every node that the machine uses gets a location, and a list holds the indexes of locations. The
 * lists of all operands are adjacent in one array, so the last operand can grow. The locations that
 * a filter's condition creates are dropped after each child, so that memory follows the size of the
 * result. */
#include <stdio.h>

#include "base/coroutine.h"
#include "base/minmax.h"
#include "data/json/path/operators.h"
#include "data/json/walk.h"

enum { BATCH_ELEMENTS = 64, NAME_BYTES_PER_WORK = 64 };
enum { LOCATION_WORK = 8 }; /* In the units of base/coroutine.h. */

struct operand {
    size_t start; /* The list ends where the next operand starts. */
    struct json_source *source;
};

/* A running segment or filter. */
struct loop {
    size_t body; /* The first instruction of the loop. */
    /* A segment's position in its input list, or a filter's position among the children. */
    uint64_t next, end;
    uint32_t parent; /* The location whose children are being selected. */
    /* For a filter: */
    uint32_t child;           /* The location that is being tested. */
    uint32_t outer_child;     /* The child of the enclosing filter. */
    size_t batch_at, next_at; /* Offsets in `children`. */
};

struct machine {
    struct json_source *source;
    struct json_operator_context context;
    bool is_out_of_memory;
    size_t position;       /* The next instruction. */
    uint32_t current;      /* The location of "@". */
    struct buf *locations; /* struct json_location */
    struct buf *lists;     /* uint32_t */
    struct buf operands, loops;
    struct buf children; /* Nodes that have been read, but have no location yet. */
};

static bool is_running(const struct machine *m)
{
    return m->context.comparison.work <= JSON_PATH_WORK_MAX && !m->is_out_of_memory;
}

static struct json_location *location_at(const struct machine *m, uint32_t index)
{
    return (struct json_location *)m->locations->at + index;
}

static uint32_t add_location(struct machine *m, const struct json_location *location)
{
    struct buf *b = m->locations;

    coroutine_charge(b->mem, LOCATION_WORK);
    /* Small results always fit, so that a server at its limit can still read and delete. */
    if (b->cap - b->len < sizeof *location && b->len > 1 << 20 && !mem_has_space(b->mem, b->len))
        m->is_out_of_memory = true;
    else
        memcpy(buf_extend(b, sizeof *location), location, sizeof *location);
    m->context.comparison.work++;
    return (uint32_t)(b->len / sizeof *location - 1);
}

static uint32_t add_child(struct machine *m, uint32_t parent, const struct json_node *node,
                          uint64_t index)
{
    const struct json_location *above = location_at(m, parent);

    return add_location(m, &(struct json_location){
                               .node = *node,
                               .index = above->node.kind == JSON_ARRAY ? index : 0,
                               .depth = above->depth + 1,
                               .parent = parent,
                           });
}

/* ---- lists and operands ---- */

static size_t lists_end(const struct machine *m)
{
    return m->lists->len / sizeof(uint32_t);
}

static uint32_t list_item(const struct machine *m, size_t i)
{
    return ((const uint32_t *)m->lists->at)[i];
}

/* Appends a location to the last operand. */
static void append(struct machine *m, uint32_t location)
{
    buf_put_u32(m->lists, location);
}

static void push_empty(struct machine *m, struct json_source *source)
{
    *(struct operand *)buf_extend(&m->operands,
                                  sizeof(struct operand)) = (struct operand){lists_end(m), source};
}

static void push_location(struct machine *m, uint32_t location)
{
    push_empty(m, m->source);
    append(m, location);
}

/* Pushes a value that is not in the document, or Nothing if `node` is NULL. */
static void push_value(struct machine *m, struct json_source *source, const struct json_node *node)
{
    push_empty(m, source);
    if (node != NULL) append(m, add_location(m, &(struct json_location){.node = *node}));
}

static void push_condition(struct machine *m, bool is_true)
{
    push_empty(m, m->source);
    if (is_true) append(m, 0);
}

static struct operand *last_operand(const struct machine *m)
{
    return (struct operand *)(m->operands.at + m->operands.len) - 1;
}

/* An operand that has been removed. Its list stays readable until the next push. */
struct list {
    size_t start, count;
    struct json_source *source;
};

static struct list pop(struct machine *m)
{
    const struct operand *last = last_operand(m);
    const struct list list = {last->start, lists_end(m) - last->start, last->source};

    m->lists->len = last->start * sizeof(uint32_t);
    m->operands.len -= sizeof *last;
    return list;
}

/* Returns value `i` of a list, or Nothing if the list is empty. */
static struct json_operand value_of(const struct machine *m, struct list list, size_t i)
{
    if (list.count == 0) return (struct json_operand){list.source, NULL};
    return (struct json_operand){list.source, &location_at(m, list_item(m, list.start + i))->node};
}

/* Removes the part of the last operand's list before `end`. */
static void drop_input(struct machine *m, size_t end)
{
    const size_t start = last_operand(m)->start, kept = lists_end(m) - end;
    uint32_t *items = (uint32_t *)m->lists->at;

    memmove(items + start, items + end, kept * sizeof *items);
    m->lists->len = (start + kept) * sizeof *items;
}

/* ---- segments and selectors ---- */

static struct loop *innermost_loop(const struct machine *m)
{
    return (struct loop *)(m->loops.at + m->loops.len) - 1;
}

/* Appends a container and all containers below it, in document order. */
static void append_containers(struct machine *m, uint32_t start)
{
    struct json_walk walk;
    struct json_visit visit;
    uint32_t parent = start;

    json_walk_start(&walk, m->source, &location_at(m, start)->node, m->lists->mem);
    while (is_running(m) && json_walk_next(&walk, &visit)) {
        if (!visit.is_end)
            m->context.comparison.work += 1 + visit.node.name.len / NAME_BYTES_PER_WORK;
        if (!json_is_container(&visit.node)) continue;
        if (visit.is_end) {
            parent = location_at(m, parent)->parent;
            continue;
        }
        if (visit.depth > 0) parent = add_child(m, parent, &visit.node, visit.index);
        append(m, parent);
    }
    json_walk_free(&walk);
}

static void descend(struct machine *m)
{
    const size_t end = lists_end(m);

    for (size_t i = last_operand(m)->start; i < end && is_running(m); i++)
        append_containers(m, list_item(m, i));
    drop_input(m, end);
}

static void start_segment(struct machine *m, size_t after)
{
    struct loop loop = {.body = m->position, .next = last_operand(m)->start, .end = lists_end(m)};

    if (loop.next == loop.end) {
        m->position = after;
        return;
    }
    loop.parent = list_item(m, loop.next++);
    buf_put(&m->loops, &loop, sizeof loop);
}

static void continue_segment(struct machine *m)
{
    struct loop *loop = innermost_loop(m);

    if (loop->next < loop->end) {
        loop->parent = list_item(m, loop->next++);
        m->position = loop->body;
        return;
    }
    drop_input(m, loop->end);
    m->loops.len -= sizeof *loop;
}

static void select_step(struct machine *m, const struct json_step *step)
{
    struct json_location child = {.parent = innermost_loop(m)->parent};

    if (step->is_name) m->context.comparison.work += step->name.len / NAME_BYTES_PER_WORK;
    if (json_follow_step(m->source, location_at(m, child.parent), step, &child))
        append(m, add_location(m, &child));
}

/* Makes a slice's bound absolute, and limits the result to the range from `low` to `high`. */
static int64_t slice_bound(int64_t bound, int64_t length, int64_t low, int64_t high)
{
    return min_i64(max_i64(bound < 0 ? bound + length : bound, low), high);
}

static void select_slice(struct machine *m, const struct json_slice *slice)
{
    const uint32_t parent = innermost_loop(m)->parent;
    const struct json_node array = location_at(m, parent)->node;
    struct json_node batch[BATCH_ELEMENTS];

    if (array.kind != JSON_ARRAY || slice->step == 0) return;
    const int64_t length = (int64_t)m->source->ops->length(m->source, &array);
    const bool is_forward = slice->step > 0;
    const int64_t low = is_forward ? 0 : -1, high = low + length;
    int64_t at = is_forward ? low : high, end = is_forward ? high : low;

    if (slice->has_start) at = slice_bound(slice->start, length, low, high);
    if (slice->has_end) end = slice_bound(slice->end, length, low, high);
    while ((is_forward ? at < end : at > end) && is_running(m)) {
        const size_t count = slice->step == 1 ? (size_t)min_i64(end - at, BATCH_ELEMENTS) : 1;
        m->source->ops->elements(m->source, &array, (uint64_t)at, count, batch);
        for (size_t i = 0; i < count; i++, at += slice->step)
            append(m, add_child(m, parent, &batch[i], (uint64_t)at));
    }
}

/* Returns a loop over the children of the node that the current segment is at. */
static struct loop start_children(struct machine *m)
{
    struct loop loop = {.body = m->position,
                        .parent = innermost_loop(m)->parent,
                        .outer_child = m->current,
                        .batch_at = m->children.len,
                        .next_at = m->children.len};
    const struct json_node *node = &location_at(m, loop.parent)->node;

    if (node->kind == JSON_ARRAY) loop.end = m->source->ops->length(m->source, node);
    if (node->kind == JSON_OBJECT) {
        m->source->ops->members(m->source, node, &m->children);
        loop.end = (m->children.len - loop.batch_at) / sizeof *node;
        for (size_t at = loop.batch_at; at < m->children.len; at += sizeof *node) {
            coroutine_charge(m->children.mem, 1);
            m->context.comparison.work +=
                ((const struct json_node *)(m->children.at + at))->name.len / NAME_BYTES_PER_WORK;
        }
    }
    return loop;
}

/* Gives the next child a location, and stores that in `loop->child`. Returns false at the end. */
static bool next_child(struct machine *m, struct loop *loop)
{
    if (loop->next == loop->end) {
        m->children.len = loop->batch_at;
        return false;
    }
    if (loop->next_at == m->children.len) {
        const size_t count = min_u64(loop->end - loop->next, BATCH_ELEMENTS);
        m->children.len = loop->next_at = loop->batch_at;
        m->source->ops->elements(
            m->source, &location_at(m, loop->parent)->node, loop->next, count,
            (struct json_node *)buf_extend(&m->children, count * sizeof(struct json_node)));
    }
    loop->child = add_child(
        m, loop->parent, (const struct json_node *)(m->children.at + loop->next_at), loop->next++);
    loop->next_at += sizeof(struct json_node);
    return true;
}

static void select_all(struct machine *m)
{
    struct loop loop = start_children(m);

    while (is_running(m) && next_child(m, &loop))
        append(m, loop.child);
}

static void start_filter(struct machine *m, size_t after)
{
    struct loop loop = start_children(m);

    if (!next_child(m, &loop)) {
        m->position = after;
        return;
    }
    m->current = loop.child;
    buf_put(&m->loops, &loop, sizeof loop);
}

static void continue_filter(struct machine *m)
{
    struct loop *loop = innermost_loop(m);
    const bool is_selected = pop(m).count > 0;

    m->locations->len = ((size_t)loop->child + is_selected) * sizeof(struct json_location);
    if (is_selected) append(m, loop->child);
    if (next_child(m, loop)) {
        m->current = loop->child;
        m->position = loop->body;
        return;
    }
    m->current = loop->outer_child;
    m->loops.len -= sizeof *loop;
}

/* ---- operators ---- */

static void jump_if(struct machine *m, bool decisive, size_t target)
{
    if ((lists_end(m) > last_operand(m)->start) == decisive)
        m->position = target;
    else
        pop(m);
}

static void apply_unary(struct machine *m, enum json_opcode opcode)
{
    const struct list list = pop(m);
    const struct json_operand value = value_of(m, list, 0);
    const struct json_node zero = {.kind = JSON_INTEGER};
    struct json_node result = {.kind = JSON_INTEGER, .integer = (int64_t)list.count};
    bool exists = true;

    if (opcode == JSON_OP_LENGTH) exists = json_operator_length(&m->context, value, &result);
    if (opcode == JSON_OP_NEGATE)
        exists = json_operator_calculate(JSON_OP_SUBTRACT, &zero, value.node, &result);
    if (opcode == JSON_OP_VALUE && (exists = list.count == 1)) result = *value.node;
    push_value(m, list.source, exists ? &result : NULL);
}

static void apply_arithmetic(struct machine *m, enum json_opcode opcode)
{
    const struct list b = pop(m), a = pop(m);
    struct json_node result;
    const bool exists = json_operator_calculate(opcode, value_of(m, a, 0).node,
                                                value_of(m, b, 0).node, &result);

    push_value(m, NULL, exists ? &result : NULL);
}

/* If a path has several matches, the test is true if it is true for any of them. */
static void apply_test(struct machine *m, enum json_opcode opcode)
{
    const struct list b = pop(m), a = pop(m);
    bool is_true = false;

    for (size_t i = 0; i < max_u64(a.count, 1) && !is_true && is_running(m); i++)
        for (size_t k = 0; k < max_u64(b.count, 1) && !is_true && is_running(m); k++) {
            m->context.comparison.work += i + k > 0;
            is_true = json_operator_test(&m->context, opcode, value_of(m, a, i), value_of(m, b, k));
        }
    push_condition(m, is_true);
}

static void execute(struct machine *m, const struct json_instruction *instruction)
{
    switch (instruction->opcode) {
    case JSON_OP_ROOT: push_location(m, 0); break;
    case JSON_OP_CURRENT: push_location(m, m->current); break;
    case JSON_OP_LITERAL:
        push_value(m, &instruction->literal->value.source, &instruction->literal->value.root);
        break;
    case JSON_OP_DESCEND: descend(m); break;
    case JSON_OP_SEGMENT: start_segment(m, instruction->target); break;
    case JSON_OP_SEGMENT_END: continue_segment(m); break;
    case JSON_OP_STEP: select_step(m, &instruction->step); break;
    case JSON_OP_SLICE: select_slice(m, &instruction->slice); break;
    case JSON_OP_WILDCARD: select_all(m); break;
    case JSON_OP_FILTER: start_filter(m, instruction->target); break;
    case JSON_OP_FILTER_END: continue_filter(m); break;
    case JSON_OP_AND: jump_if(m, false, instruction->target); break;
    case JSON_OP_OR: jump_if(m, true, instruction->target); break;
    case JSON_OP_NOT: push_condition(m, pop(m).count == 0); break;
    case JSON_OP_NEGATE:
    case JSON_OP_LENGTH:
    case JSON_OP_COUNT:
    case JSON_OP_VALUE: apply_unary(m, instruction->opcode); break;
    case JSON_OP_ADD:
    case JSON_OP_SUBTRACT:
    case JSON_OP_MULTIPLY:
    case JSON_OP_DIVIDE:
    case JSON_OP_REMAINDER: apply_arithmetic(m, instruction->opcode); break;
    case JSON_OP_EQUAL:
    case JSON_OP_LESS:
    case JSON_OP_LESS_EQUAL:
    case JSON_OP_GREATER:
    case JSON_OP_GREATER_EQUAL:
    case JSON_OP_MATCH:
    case JSON_OP_SEARCH:
    case JSON_OP_REGEX:
    case JSON_OP_IN:
    case JSON_OP_SUBSET_OF:
    case JSON_OP_ANY_OF:
    case JSON_OP_SIZE:
    case JSON_OP_EMPTY: apply_test(m, instruction->opcode); break;
    }
}

bool json_program_run(const struct json_program *program, struct json_source *source,
                      uint64_t *work, struct json_matches *matches, struct json_error *error)
{
    const struct json_instruction *code = (const void *)program->instructions.at;
    const size_t end = program->instructions.len / sizeof *code;
    struct mem *mem = matches->locations.mem;
    struct machine m = {.source = source,
                        .context = {.comparison = {JSON_SAME_VALUE, mem, *work}},
                        .locations = &matches->locations,
                        .lists = &matches->indexes,
                        .operands = buf_new(mem),
                        .loops = buf_new(mem),
                        .children = buf_new(mem)};

    for (uint64_t executed = 0; m.position < end && is_running(&m); executed++) {
        const struct json_instruction *instruction = &code[m.position++];
        /* A lookup reads the source. Other instructions are several times as fast. */
        m.context.comparison.work += instruction->opcode == JSON_OP_STEP || executed % 4 == 0;
        coroutine_charge(mem, 1);
        execute(&m, instruction);
    }
    buf_free(&m.operands);
    buf_free(&m.loops);
    buf_free(&m.children);
    if (m.context.regexes != NULL) json_regex_cache_free(m.context.regexes);
    *work = m.context.comparison.work;
    matches->count = lists_end(&m);
    if (is_running(&m)) return true;
    error->is_out_of_memory = m.is_out_of_memory;
    if (m.is_out_of_memory)
        snprintf(error->text, sizeof error->text, "not enough memory for the matches of the path");
    else
        snprintf(error->text, sizeof error->text,
                 "the path needs too much work: at most %d steps for a command; use a narrower "
                 "path or a simpler pattern",
                 JSON_PATH_WORK_MAX);
    return false;
}
