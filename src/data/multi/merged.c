/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the value that clients see in MODE multi. Concurrent versions are combined by
 * their merge rule (bit by bit, HyperLogLog union, highest or lowest score), and then the
 * increments of all replicas are added. */
#include "data/multi/merged.h"

#include "crdt/edits.h"
#include "data/number.h"
#include "data/string/hll.h"
#include "data/type.h"

static struct bitmap_versions collect_unexpired_versions(const struct reg *r, int64_t now_ms)
{
    const struct value_version **at = mem_alloc(r->mem, r->n * sizeof *at);

    return (struct bitmap_versions){r->mem, at, reg_unexpired_versions(r, now_ms, at)};
}

static void free_versions(const struct reg *r, struct bitmap_versions unexpired)
{
    mem_free(r->mem, unexpired.at, r->n * sizeof *unexpired.at);
}

/* Returns whether the value is a HyperLogLog. The store leaves only very large values
 * unloaded (`value.at` is NULL), and those are too long to be a HyperLogLog. */
static bool is_hyperloglog(struct bytes value)
{
    return value.at != NULL && hll_has_valid_header(value);
}

/* Writes to `out` the union of the concurrently written HyperLogLogs in `unexpired`. Returns
 * false if one of them is corrupt. */
static bool encode_hll_union(struct buf *out, struct bitmap_versions unexpired)
{
    struct hll h = {0};

    for (uint32_t i = 0; i < unexpired.n; i++)
        if (is_hyperloglog(unexpired.at[i]->value) && !hll_merge(&h, unexpired.at[i]->value))
            return false;
    hll_encode(&h, out);
    return true;
}

struct bytes merged_string_versions(const struct bitmap_versions *unexpired, enum merge_rule rule,
                                    struct bytes latest, struct buf *scratch)
{
    if (unexpired->n <= 1) return latest;
    if (rule == MERGE_BITS)
        edits_merge_versions(scratch, *unexpired);
    else if (rule != MERGE_HYPERLOGLOG || !encode_hll_union(scratch, *unexpired))
        return latest;
    return buf_bytes(scratch);
}

struct bytes merged_add_to_number(const struct cell *c, const struct visible_state *visible,
                                  struct bytes base, int64_t now_ms, struct buf *scratch)
{
    const struct bytes result = cell_float_result(c, now_ms);

    if (result.len > 0) return result;
    return number_format_counter(scratch, base, visible->sum) ? buf_bytes(scratch) : base;
}

static struct bytes merge_versions(const struct reg *r, const struct value_version *latest,
                                   enum item_type type, int64_t now_ms, struct buf *scratch)
{
    const enum merge_rule rule = merge_rule_kind(latest->rule);
    struct bytes value = latest->value;

    if (LIKELY(rule == MERGE_NONE || r->n == 1)) return value;
    const struct bitmap_versions unexpired = collect_unexpired_versions(r, now_ms);
    const struct merge_type *merge = &data_type_of(type)->merge;
    if (merge->merge_versions != NULL)
        value = merge->merge_versions(&unexpired, rule, value, scratch);
    free_versions(r, unexpired);
    return value;
}

struct bytes merged_cell_value(const struct cell *c, const struct visible_state *visible,
                               enum item_type type, int64_t now_ms, struct buf *scratch)
{
    struct bytes base = {NULL, 0};

    scratch->len = 0;
    if (visible->value != NULL)
        base = merge_versions(&c->reg, visible->value, type, now_ms, scratch);
    /* Return the value unchanged if there are no increments to add. A merged bitmap or
     * HyperLogLog, which `scratch` would now hold, is not a number and cannot be
     * incremented. */
    if (!visible->has_increments || scratch->len > 0) return base;

    const struct merge_type *merge = &data_type_of(type)->merge;
    return merge->add_increments != NULL ? merge->add_increments(c, visible, base, now_ms, scratch)
                                         : base;
}

bool merged_value_is_lossless(const struct reg *r, int64_t now_ms)
{
    const struct value_version *latest = reg_visible_version(r, now_ms);

    if (latest == NULL || merge_rule_kind(latest->rule) == MERGE_NONE) return false;
    const enum merge_rule rule = merge_rule_kind(latest->rule);
    const struct bitmap_versions unexpired = collect_unexpired_versions(r, now_ms);
    bool exact = rule != MERGE_BITS || edits_merge_is_lossless(unexpired);

    for (uint32_t i = 0; i < unexpired.n; i++) {
        const enum merge_rule other = merge_rule_kind(unexpired.at[i]->rule);

        if (rule == MERGE_HYPERLOGLOG ? !is_hyperloglog(unexpired.at[i]->value)
                                      : other != rule && other != MERGE_NONE)
            exact = false;
    }
    free_versions(r, unexpired);
    return exact;
}
