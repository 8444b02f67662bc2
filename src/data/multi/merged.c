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

static struct edited alive_versions(const struct reg *r, int64_t now_ms)
{
    const struct version **at = mem_alloc(r->mem, r->n * sizeof *at);

    return (struct edited){r->mem, at, reg_alive(r, now_ms, at)};
}

static void free_versions(const struct reg *r, struct edited alive)
{
    mem_free(r->mem, alive.at, r->n * sizeof *alive.at);
}

/* Returns whether the value is a HyperLogLog. The store leaves only very large values
 * unloaded (`value.at` is NULL), and those are too long to be a HyperLogLog. */
static bool is_sketch(struct bytes value)
{
    return value.at != NULL && hll_is_sketch(value);
}

/* Writes to `out` the union of the concurrently written HyperLogLogs in `alive`. Returns
 * false if one of them is corrupt. */
static bool put_union(struct buf *out, struct edited alive)
{
    struct hll h = {0};

    for (uint32_t i = 0; i < alive.n; i++)
        if (is_sketch(alive.at[i]->value) && !hll_merge(&h, alive.at[i]->value)) return false;
    hll_encode(&h, out);
    return true;
}

static struct bytes best_score(struct edited alive, enum merge_rule rule)
{
    struct bytes best = alive.at[alive.n - 1]->value;

    for (uint32_t i = 0; i < alive.n; i++) {
        const double score = score_load(alive.at[i]->value.at);

        if (rule == MERGE_MAX ? score > score_load(best.at) : score < score_load(best.at))
            best = alive.at[i]->value;
    }
    return best;
}

static struct bytes merge_versions(const struct reg *r, const struct version *latest,
                                   enum item_type type, int64_t now_ms, struct buf *room)
{
    const enum merge_rule rule = rule_kind(latest->rule);
    struct bytes value = latest->value;

    if (LIKELY(rule == MERGE_NONE || r->n == 1)) return value;
    const struct edited alive = alive_versions(r, now_ms);
    if (alive.n > 1 && rule == MERGE_BITS && type == ITEM_STRING) {
        edits_merge(room, alive);
        value = buf_bytes(room);
    } else if (alive.n > 1 && rule == MERGE_SKETCH && type == ITEM_STRING) {
        if (put_union(room, alive)) value = buf_bytes(room);
    } else if ((rule == MERGE_MAX || rule == MERGE_MIN) && type == ITEM_ZSET) {
        value = best_score(alive, rule);
    }
    free_versions(r, alive);
    return value;
}

struct bytes merged_value(const struct cell *c, const struct shown *shown, enum item_type type,
                          int64_t now_ms, struct buf *room)
{
    struct bytes base = {NULL, 0};

    room->len = 0;
    if (shown->value != NULL) base = merge_versions(&c->reg, shown->value, type, now_ms, room);
    /* Return the value unchanged if there are no increments to add. A merged bitmap or
     * HyperLogLog, which `room` would now hold, is not a number and cannot be
     * incremented. */
    if (!shown->counts || room->len > 0) return base;

    const struct bytes result = cell_result(c, now_ms);
    if (type == ITEM_ZSET ? result.len == SCORE_BYTES && !isnan(score_load(result.at))
                          : result.len > 0)
        return result;
    if (type != ITEM_ZSET) return number_put_sum(room, base, shown->sum) ? buf_bytes(room) : base;
    /* The sum of the increments is finite, so adding that sum to an infinite score cannot
     * give NaN. */
    const double score = base.len > 0 ? score_load(base.at) : 0;
    score_store(buf_extend(room, SCORE_BYTES), score + shown->sum.part);
    return buf_bytes(room);
}

bool merged_loses_nothing(const struct reg *r, int64_t now_ms)
{
    const struct version *latest = reg_shown(r, now_ms);

    if (latest == NULL || latest->rule.len == 0) return false;
    const enum merge_rule rule = rule_kind(latest->rule);
    const struct edited alive = alive_versions(r, now_ms);
    bool exact = rule != MERGE_BITS || edits_lose_nothing(alive);

    for (uint32_t i = 0; i < alive.n; i++) {
        const enum merge_rule other = rule_kind(alive.at[i]->rule);

        if (rule == MERGE_SKETCH ? !is_sketch(alive.at[i]->value)
                                 : other != rule && other != MERGE_NONE)
            exact = false;
    }
    free_versions(r, alive);
    return exact;
}
