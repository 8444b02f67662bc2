/* SPDX-License-Identifier: Apache-2.0 */
/* Parses JSON text in one pass, and implements the source interface on the result.
 *
 * The children of the open containers wait on a stack. When a container ends, its children move to
 * `entries` together, so that an element is found by its index. */
#include "data/json/text/value.h"

#include <stdio.h>

#include "base/in_steps.h"
#include "base/sort.h"
#include "base/utf8.h"
#include "data/json/text/token.h"

/* A larger object gets a sorted index, so that neither lookups nor the search for repeated names
 * take quadratic time. */
enum { SMALL_OBJECT_MEMBERS = 16 };
enum { ENTRY_WORK = 4 }; /* In the units of base/coroutine.h. */

/* The children of a container. */
struct children {
    uint32_t first, count;
    uint32_t first_sorted; /* The start of a large object's indexes in `sorted`. */
};

struct entry {
    const uint8_t *name;
    uint32_t name_len;
    enum json_kind kind;
    union {
        uint64_t number;
        struct bytes string;
        struct children children;
    };
};

static struct bytes name_of(const struct entry *entry)
{
    return (struct bytes){entry->name, entry->name_len};
}

/* ---- the source ---- */

static void make_node(const struct entry *entry, struct json_node *out)
{
    *out = (struct json_node){.kind = entry->kind, .name = name_of(entry)};
    memcpy(out->container, &entry->string, sizeof out->container);
}

static struct children children_of(const struct json_node *container)
{
    struct children children;

    memcpy(&children, container->container, sizeof children);
    return children;
}

static const struct entry *entry_at(const struct json_source *source, uint64_t index)
{
    return (const struct entry *)((const struct json_value *)source)->entries.at + index;
}

static uint64_t value_length(struct json_source *source, const struct json_node *container)
{
    (void)source;
    return children_of(container).count;
}

static bool value_member(struct json_source *source, const struct json_node *object,
                         struct bytes name, struct json_node *out)
{
    const struct children children = children_of(object);
    const uint32_t *sorted = (const uint32_t *)((const struct json_value *)source)->sorted.at;
    const bool is_small = children.count <= SMALL_OBJECT_MEMBERS;

    for (uint32_t low = 0, high = children.count; low < high;) {
        const uint32_t i = is_small ? low : low + (high - low) / 2;
        const struct entry *entry = entry_at(
            source, children.first + (is_small ? i : sorted[children.first_sorted + i]));
        const int order = bytes_compare(name_of(entry), name);

        if (order == 0) {
            make_node(entry, out);
            return true;
        }
        if (is_small || order < 0)
            low = i + 1;
        else
            high = i;
    }
    return false;
}

static void value_elements(struct json_source *source, const struct json_node *array,
                           uint64_t first, size_t count, struct json_node *out)
{
    const struct children children = children_of(array);

    check(first + count <= children.count);
    for (size_t i = 0; i < count; i++)
        make_node(entry_at(source, children.first + first + i), &out[i]);
}

static void value_members(struct json_source *source, const struct json_node *object,
                          struct buf *out)
{
    const struct children children = children_of(object);
    struct json_node *nodes = (void *)buf_extend(out, children.count * sizeof *nodes);

    for (uint32_t i = 0; i < children.count; i++) {
        coroutine_charge(out->mem, ENTRY_WORK);
        make_node(entry_at(source, children.first + i), &nodes[i]);
    }
}

static const struct json_source_ops value_ops = {value_length, value_member, value_members,
                                                 value_elements};

/* ---- repeated names ---- */

static void take_value(struct entry *to, const struct entry *from)
{
    to->kind = from->kind;
    to->string = from->string;
}

/* Merges the members that have the same name, and returns the new number of members. */
static size_t merge_names_of_small_object(struct entry *members, size_t count)
{
    size_t kept = 0;

    for (size_t i = 0; i < count; i++) {
        size_t same = 0;
        while (same < kept && !bytes_equal(name_of(&members[same]), name_of(&members[i])))
            same++;
        if (same == kept)
            members[kept++] = members[i];
        else
            take_value(&members[same], &members[i]);
    }
    return kept;
}

static int compare_members(const void *a, const void *b)
{
    const struct entry *x = ((const struct sort_item *)a)->at;
    const struct entry *y = ((const struct sort_item *)b)->at;
    const int order = bytes_compare(name_of(x), name_of(y));

    return order != 0 ? order : (x > y) - (x < y);
}

/* Appends the members' indexes to `sorted` in the order of their names. Merges the members that
 * have the same name, and returns the new number of members. The indexes are wrong if the number
 * has changed. */
static size_t index_large_object(struct entry *members, size_t count, struct buf *sorted)
{
    struct sort_item *items = mem_alloc(sorted->mem, count * sizeof *items);
    struct entry *first_of_name = NULL;
    size_t kept = 0;

    for (size_t i = 0; i < count; i++) {
        coroutine_charge(sorted->mem, ENTRY_WORK);
        items[i] = (struct sort_item){sort_key_of_text(name_of(&members[i])), &members[i]};
    }
    sort_items(items, count, compare_members, sorted->mem);
    for (size_t i = 0; i < count; i++) {
        struct entry *member = &members[(const struct entry *)items[i].at - members];

        coroutine_charge(sorted->mem, ENTRY_WORK);
        if (first_of_name != NULL && bytes_equal(name_of(first_of_name), name_of(member))) {
            take_value(first_of_name, member);
            member->name = NULL;
        } else {
            first_of_name = member;
            buf_put_u32(sorted, (uint32_t)(member - members));
        }
    }
    mem_free(sorted->mem, items, count * sizeof *items);
    for (size_t i = 0; i < count; i++) {
        coroutine_charge(sorted->mem, 1);
        if (members[i].name != NULL) members[kept++] = members[i];
    }
    return kept;
}

static size_t finish_object(struct entry *members, size_t count, struct buf *sorted)
{
    const size_t sorted_len = sorted->len;

    if (count <= SMALL_OBJECT_MEMBERS) return merge_names_of_small_object(members, count);
    const size_t kept = index_large_object(members, count, sorted);
    if (kept == count) return count;
    sorted->len = sorted_len;
    return index_large_object(members, kept, sorted);
}

/* ---- the parser ---- */

static const char OUT_OF_MEMORY[] = "not enough memory to parse the JSON text";

struct parser {
    bool limits_memory;
    struct json_value *value;
    struct cursor in;
    struct entry current; /* The value that is being read. */
    struct buf stack;     /* Each open container, followed by its complete children. */
    uint32_t depth;
    uint32_t open[JSON_DEPTH_MAX]; /* The indexes of the open containers in the stack. */
};

static struct entry *innermost_container(const struct parser *p)
{
    return (struct entry *)p->stack.at + p->open[p->depth - 1];
}

/* Returns whether `bytes` can be appended without exceeding the memory limit. Small texts always
 * fit, so that a server at its limit can still read and delete. */
static bool has_space(const struct parser *p, const struct buf *b, size_t bytes)
{
    return b->cap - b->len >= bytes || b->len + bytes <= 64 << 10 || !p->limits_memory ||
           mem_has_space(b->mem, b->len + bytes);
}

static const char *push_current(struct parser *p)
{
    coroutine_charge(p->stack.mem, ENTRY_WORK);
    if (!has_space(p, &p->stack, sizeof p->current)) return OUT_OF_MEMORY;
    memcpy(buf_extend(&p->stack, sizeof p->current), &p->current, sizeof p->current);
    return NULL;
}

/* Ends the innermost container, which becomes the current value. */
static const char *close_container(struct parser *p)
{
    struct json_value *value = p->value;
    struct entry *container = innermost_container(p), *children = container + 1;
    size_t count = (size_t)((struct entry *)(p->stack.at + p->stack.len) - children);

    if (!has_space(p, &value->entries, count * sizeof *children)) return OUT_OF_MEMORY;
    p->current = *container;
    p->current.children.first = (uint32_t)(value->entries.len / sizeof *children);
    p->current.children.first_sorted = (uint32_t)(value->sorted.len / sizeof(uint32_t));
    if (container->kind == JSON_OBJECT) count = finish_object(children, count, &value->sorted);
    p->current.children.count = (uint32_t)count;
    buf_put_in_steps(&value->entries,
                     (struct bytes){(uint8_t *)children, count * sizeof *children});
    p->stack.len = p->open[--p->depth] * sizeof *container;
    return NULL;
}

static const char *open_container(struct parser *p, enum json_kind kind)
{
    if (p->depth == JSON_DEPTH_MAX) return "recursion limit exceeded: at most 128 nested levels";
    p->in.at++;
    p->current.kind = kind;
    p->open[p->depth++] = (uint32_t)(p->stack.len / sizeof p->current);
    if (p->depth > p->value->depth) p->value->depth = p->depth;
    return push_current(p);
}

static const char *read_word(struct parser *p, const char *word, enum json_kind kind)
{
    p->current.kind = kind;
    for (; *word != 0; word++)
        if (!json_skip_byte(&p->in, *word))
            return p->in.at == p->in.end ? "EOF while parsing a value" : "expected ident";
    return NULL;
}

/* Reads a scalar, or the opening bracket of a container. */
static const char *start_value(struct parser *p)
{
    struct json_node number = {0};

    json_skip_space(&p->in);
    if (p->in.at == p->in.end) return "EOF while parsing a value";
    switch (*p->in.at) {
    case '{': return open_container(p, JSON_OBJECT);
    case '[': return open_container(p, JSON_ARRAY);
    case 'n': return read_word(p, "null", JSON_NULL);
    case 't': return read_word(p, "true", JSON_TRUE);
    case 'f': return read_word(p, "false", JSON_FALSE);
    case '"':
        p->current.kind = JSON_STRING;
        return json_read_string(&p->in, false, &p->value->unescaped, &p->current.string);
    default: break;
    }
    if (*p->in.at != '-' && !json_is_at_digit(&p->in)) return "expected value";
    const char *problem = json_read_number(&p->in, p->stack.mem, &number);
    p->current.kind = number.kind;
    p->current.number = number.unsigned_integer;
    return problem;
}

static const char *read_name(struct parser *p)
{
    struct bytes name;

    if (p->in.at == p->in.end) return "EOF while parsing an object";
    if (*p->in.at != '"') return "key must be a string";
    const char *problem = json_read_string(&p->in, false, &p->value->unescaped, &name);
    if (problem != NULL) return problem;
    p->current.name = name.at;
    p->current.name_len = (uint32_t)name.len;
    json_skip_space(&p->in);
    return json_skip_byte(&p->in, ':') ? NULL : "expected `:`";
}

/* Reads what follows an opening bracket or a child: the closing bracket, or the start of the next
 * child. */
static const char *continue_container(struct parser *p, bool has_child)
{
    const bool is_object = innermost_container(p)->kind == JSON_OBJECT;
    const char closing = is_object ? '}' : ']';

    json_skip_space(&p->in);
    if (json_skip_byte(&p->in, closing)) return close_container(p);
    if (p->in.at == p->in.end)
        return is_object ? "EOF while parsing an object" : "EOF while parsing a list";
    if (has_child) {
        if (!json_skip_byte(&p->in, ','))
            return is_object ? "expected `,` or `}`" : "expected `,` or `]`";
        json_skip_space(&p->in);
        if (p->in.at < p->in.end && *p->in.at == (uint8_t)closing) return "trailing comma";
    }
    p->current = (struct entry){0};
    const char *problem = is_object ? read_name(p) : NULL;
    return problem != NULL ? problem : start_value(p);
}

static const char *parse_text(struct parser *p)
{
    const char *problem = start_value(p);

    for (uint32_t depth_before = 0; problem == NULL && p->depth > 0;) {
        const bool has_child = p->depth <= depth_before; /* No container has just been opened. */

        depth_before = p->depth;
        if (has_child) problem = push_current(p);
        if (problem == NULL) problem = continue_container(p, has_child);
    }
    if (problem != NULL) return problem;
    json_skip_space(&p->in);
    return p->in.at < p->in.end ? "trailing characters" : NULL;
}

static void describe_problem(const struct parser *p, const char *problem, struct json_error *error)
{
    const struct bytes text = p->value->text;
    const size_t offset = text.len - cursor_remaining(&p->in);
    size_t line = 1, column = offset < text.len;

    for (size_t i = 0; i < offset; i++) {
        line += text.at[i] == '\n';
        column = text.at[i] == '\n' ? offset < text.len : column + 1;
    }
    error->is_out_of_memory = problem == OUT_OF_MEMORY;
    snprintf(error->text, sizeof error->text, "%s at line %zu column %zu", problem, line, column);
}

static bool parse(struct json_value *value, struct bytes text, struct mem *mem, bool limits_memory,
                  struct json_error *error)
{
    struct parser p; /* Clearing `open` would double the time for a scalar. */

    *value = (struct json_value){.source = {&value_ops},
                                 .text = text,
                                 .entries = buf_new(mem),
                                 .sorted = buf_new(mem),
                                 .unescaped = buf_new(mem)};
    p.limits_memory = limits_memory;
    p.value = value;
    p.in = cursor_of(text);
    p.current = (struct entry){0};
    p.stack = buf_new(mem);
    p.depth = 0;
    const char *problem = text.len > UINT32_MAX ? "the text is longer than 4 GB" : parse_text(&p);
    buf_free(&p.stack);
    if (problem == NULL) {
        make_node(&p.current, &value->root);
        return true;
    }
    describe_problem(&p, problem, error);
    json_value_free(value);
    return false;
}

bool json_parse(struct json_value *value, struct bytes text, struct mem *mem,
                struct json_error *error)
{
    return parse(value, text, mem, true, error);
}

bool json_parse_unlimited(struct json_value *value, struct bytes text, struct mem *mem,
                          struct json_error *error)
{
    return parse(value, text, mem, false, error);
}

bool json_is_printable_object(struct bytes text, struct mem *mem)
{
    struct json_value value;
    struct json_error error;

    if (!bytes_start_with(text, "{") || text.at[text.len - 1] != '}' || !utf8_is_printable(text) ||
        !json_parse(&value, text, mem, &error))
        return false;
    json_value_free(&value);
    return true;
}

void json_value_free(struct json_value *value)
{
    buf_free(&value->entries);
    buf_free(&value->sorted);
    buf_free(&value->unescaped);
}
