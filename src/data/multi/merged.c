/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the value that clients see in MODE multi. Concurrent versions are combined by
 * their merge rule (bit by bit, HyperLogLog union, highest or lowest score), and then the
 * increments of all replicas are added. */
#include "data/multi/merged.h"

#include <math.h>

#include "crdt/edits.h"
#include "data/collection/collection.h"
#include "data/number.h"
#include "data/string/hll.h"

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

static struct bytes winning_score(struct bitmap_versions unexpired, enum merge_rule rule)
{
    struct bytes best = unexpired.at[unexpired.n - 1]->value;

    for (uint32_t i = 0; i < unexpired.n; i++) {
        const double score = score_decode(unexpired.at[i]->value.at);

        if (rule == MERGE_MAX ? score > score_decode(best.at) : score < score_decode(best.at))
            best = unexpired.at[i]->value;
    }
    return best;
}

static struct bytes merge_versions(const struct reg *r, const struct value_version *latest,
                                   enum item_type type, int64_t now_ms, struct buf *scratch)
{
    const enum merge_rule rule = merge_rule_kind(latest->rule);
    struct bytes value = latest->value;

    if (LIKELY(rule == MERGE_NONE || r->n == 1)) return value;
    const struct bitmap_versions unexpired = collect_unexpired_versions(r, now_ms);
    if (unexpired.n > 1 && rule == MERGE_BITS && type == ITEM_STRING) {
        edits_merge_versions(scratch, unexpired);
        value = buf_bytes(scratch);
    } else if (unexpired.n > 1 && rule == MERGE_HYPERLOGLOG && type == ITEM_STRING) {
        if (encode_hll_union(scratch, unexpired)) value = buf_bytes(scratch);
    } else if ((rule == MERGE_MAX || rule == MERGE_MIN) && type == ITEM_ZSET) {
        value = winning_score(unexpired, rule);
    }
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

    const struct bytes result = cell_float_result(c, now_ms);
    if (type == ITEM_ZSET ? result.len == SCORE_BYTES && !isnan(score_decode(result.at))
                          : result.len > 0)
        return result;
    if (type != ITEM_ZSET)
        return number_format_counter(scratch, base, visible->sum) ? buf_bytes(scratch) : base;
    /* The sum of the increments is finite, so adding that sum to an infinite score cannot
     * give NaN. */
    const double score = base.len > 0 ? score_decode(base.at) : 0;
    score_encode(buf_extend(scratch, SCORE_BYTES), score + visible->sum.floating);
    return buf_bytes(scratch);
}

bool merged_value_is_lossless(const struct reg *r, int64_t now_ms)
{
    const struct value_version *latest = reg_visible_version(r, now_ms);

    if (latest == NULL || latest->rule.len == 0) return false;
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
