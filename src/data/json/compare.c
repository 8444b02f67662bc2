/* SPDX-License-Identifier: Apache-2.0 */
/* Compares values by walking one of them and looking up each node in the other. */
#include "data/json/compare.h"

#include "base/minmax.h"
#include "data/json/walk.h"

enum { STRING_BYTES_PER_WORK = 256, NAME_BYTES_PER_WORK = 64 };

/* Compares an integer of either kind with a double, without rounding the integer. */
static int compare_integer_with_double(const struct json_node *integer, double real)
{
    const double rounded = json_number_as_double(integer);

    if (rounded != real) return rounded < real ? -1 : 1;
    /* Here `real` is a whole number, but rounding may have taken it beyond the integer's type. */
    if (integer->kind == JSON_UNSIGNED) {
        if (real >= 0x1p64) return -1;
        return (integer->unsigned_integer > (uint64_t)real) -
               (integer->unsigned_integer < (uint64_t)real);
    }
    if (real >= 0x1p63) return -1;
    return (integer->integer > (int64_t)real) - (integer->integer < (int64_t)real);
}

int json_compare_numbers(const struct json_node *a, const struct json_node *b)
{
    if (a->kind == JSON_DOUBLE && b->kind == JSON_DOUBLE)
        return (a->real > b->real) - (a->real < b->real);
    if (b->kind == JSON_DOUBLE) return compare_integer_with_double(a, b->real);
    if (a->kind == JSON_DOUBLE) return -compare_integer_with_double(b, a->real);
    if (a->kind != b->kind) return a->kind == JSON_UNSIGNED ? 1 : -1;
    if (a->kind == JSON_INTEGER) return (a->integer > b->integer) - (a->integer < b->integer);
    return (a->unsigned_integer > b->unsigned_integer) -
           (a->unsigned_integer < b->unsigned_integer);
}

/* Compares two scalars, or the kinds and lengths of two containers. */
static bool nodes_equal(struct json_comparison *comparison, struct json_source *source_a,
                        const struct json_node *a, struct json_source *source_b,
                        const struct json_node *b)
{
    comparison->work++;
    if (json_is_number(a) && json_is_number(b))
        return (comparison->equality == JSON_SAME_VALUE || a->kind == b->kind) &&
               json_compare_numbers(a, b) == 0;
    if (a->kind != b->kind) return false;
    if (json_is_container(a))
        return source_a->ops->length(source_a, a) == source_b->ops->length(source_b, b);
    if (a->kind != JSON_STRING) return true;
    if (a->string.len == b->string.len) comparison->work += a->string.len / STRING_BYTES_PER_WORK;
    return bytes_equal(a->string, b->string);
}

/* Finds the child of `parent` that has the name or the index of the visited node. */
static bool find_counterpart(struct json_source *source, const struct json_node *parent,
                             const struct json_visit *visit, struct json_node *out)
{
    if (visit->is_member) return source->ops->member(source, parent, visit->node.name, out);
    source->ops->elements(source, parent, visit->index, 1, out);
    return true;
}

/* Returns the work of reading the names of the last `n` members that the walk has loaded. */
static uint64_t names_work(const struct json_walk *walk, uint64_t n)
{
    const struct json_node *end = (const struct json_node *)(walk->nodes.at + walk->nodes.len);
    uint64_t work = 0;

    for (const struct json_node *member = end - n; member < end; member++)
        work += member->name.len / NAME_BYTES_PER_WORK;
    return work;
}

bool json_equal(struct json_comparison *comparison, struct json_source *source_a,
                const struct json_node *a, struct json_source *source_b, const struct json_node *b)
{
    if (!json_is_container(a)) return nodes_equal(comparison, source_a, a, source_b, b);

    struct buf parents = buf_new(comparison->mem); /* The open containers of `b`. */
    struct json_node other = *b;
    struct json_walk walk;
    struct json_visit visit;
    uint64_t length = 0; /* Of the container that was visited last. */
    bool is_equal = true;

    json_walk_start(&walk, source_a, a, comparison->mem);
    while (is_equal && json_walk_next(&walk, &visit)) {
        if (visit.is_end) {
            parents.len -= sizeof other;
            continue;
        }
        if (visit.is_member && visit.index == 0) comparison->work += names_work(&walk, length);
        if (visit.depth > 0)
            is_equal = find_counterpart(
                source_b, (const struct json_node *)parents.at + visit.depth - 1, &visit, &other);
        is_equal = is_equal && nodes_equal(comparison, source_a, &visit.node, source_b, &other);
        if (!is_equal || !json_is_container(&other)) continue;
        buf_put(&parents, &other, sizeof other);
        /* The walk reads all members, or a batch of elements, even if the first one differs. */
        length = source_b->ops->length(source_b, &other);
        comparison->work += other.kind == JSON_OBJECT ? length
                                                      : min_u64(length, JSON_WALK_BATCH_ELEMENTS);
    }
    json_walk_free(&walk);
    buf_free(&parents);
    return is_equal;
}
