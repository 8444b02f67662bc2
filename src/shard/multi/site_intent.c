/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the options of a MODE multi write from its command: the merge rule, the expired
 * parts to keep, and the exact result of an increment.
 *
 * All of these need feature level 4, and lifetimes need level 6. The level is checked only here,
 * where a write is created. The write carries the options, so every replica applies the write in
 * the same way, whichever level that replica currently knows. */
#include <math.h>

#include "base/mutation.h"
#include "crdt/edits.h"
#include "crdt/lifetime.h"
#include "meta/meta.h"
#include "shard/multi/site.h"

bool site_supports_merge_rules(const struct shard *s)
{
    return shard_has_feature(s, META_FEATURE_MERGE);
}

/* A replica may receive a lifetime before it learns of the feature level. Its later writes must
 * then use lifetimes too, or they could not replace the TTL. */
static bool uses_lifetimes(const struct shard *s, const struct cell *c)
{
    return (shard_has_feature(s, META_FEATURE_LIFETIMES) || cell_has_lifetimes(c)) &&
           !IS_MUTANT(s->config.mutant, site_repeats_ttls);
}

/* Returns whether a VSET or VDEL replaces all parts, as SET and DEL do. */
static bool context_covers_cell(const struct shard *s, const struct cell *c, const struct effect *e)
{
    struct site_context named;

    if (c->counter.n > 0 || !site_context_parse(s, e->key, e->context, &named)) return false;
    site_context_resolve(&named, &c->reg);
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (!dot_is_in_array(c->reg.at[i].dot, named.dots, named.n)) return false;
    return true;
}

void site_set_write_ttl(struct shard *s, const struct cell *c, const struct effect *e,
                        struct cell_write *w)
{
    const bool adds_part = w->kind == WRITE_PUT || w->kind == WRITE_ADD;

    w->is_hash_field = e->field.len > 0;
    w->has_extents = s->site->intent.has_extents && adds_part;
    if (w->only_expiring_at_ms != 0 || !(w->has_extents || uses_lifetimes(s, c))) return;
    if (adds_part && e->type != (w->is_hash_field ? ITEM_HASH : ITEM_STRING)) return;
    if (w->kind == WRITE_EXPIRY && w->is_hash_field != expiry_is_field_ttl(w->expires_at_ms))
        return;
    if (IS_MUTANT(s->config.mutant, site_increment_persists) && w->is_hash_field) return;
    if (w->kind == WRITE_ADD || (adds_part && s->site->intent.keeps_ttl))
        w->ttl = WRITE_KEEPS_TTL;
    else if (e->has_context && !context_covers_cell(s, c, e))
        w->ttl = w->expires_at_ms != 0 ? WRITE_ADDS_TTL : WRITE_TTL_OF_PARTS;
    else if (w->kind != WRITE_REMOVE || c->lifetime_expiries.n > 0)
        w->ttl = WRITE_REPLACES_TTL;
}

void site_set_merge_rule(void *ctx, enum merge_rule rule, const struct bit_range *bits)
{
    struct site_intent *intent = &((struct shard *)ctx)->site->intent;

    intent->rule = rule;
    if (bits != NULL && intent->bit_ranges.len <= EDITS_MAX * sizeof *bits)
        buf_put(&intent->bit_ranges, bits, sizeof *bits);
}

/* Appends to `rule` the history of the bit ranges that the write `w`, such as a SETBIT,
 * and its predecessors have changed. Replicas use that history to combine concurrent
 * changes to different bits. */
static void encode_bit_edits(struct shard *s, const struct cell *c, const struct cell_write *w,
                             struct buf *rule)
{
    const struct buf *ranges = &s->site->intent.bit_ranges;
    const uint32_t n = (uint32_t)(ranges->len / sizeof(struct bit_range));
    const struct edit_replica replica = {&c->reg, causal_logged_vector(s->site->causal)};
    struct mem *mem = s->config.mem;
    struct visible_state shown;

    if (n == 0 || n > EDITS_MAX) return;
    if (cell_visible_state(c, s->site->now.ms, &shown) && shown.has_increments) return;
    const struct value_version **at = mem_alloc(mem, c->reg.n * sizeof *at);
    edits_encode_merge_rule(
        rule,
        (struct bitmap_versions){mem, at, reg_unexpired_versions(&c->reg, s->site->now.ms, at)},
        &(struct value_version){.dot = w->dot, .time = w->time},
        (const struct bit_range *)(const void *)ranges->at, n,
        shard_has_feature(s, META_FEATURE_MERGE_LAWS) ? &replica : NULL);
    mem_free(mem, at, c->reg.n * sizeof *at);
}

static struct bytes encode_merge_rule(struct shard *s, const struct cell *c,
                                      const struct cell_write *w, enum item_type type)
{
    struct site_intent *intent = &s->site->intent;
    const bool is_score = intent->rule == MERGE_MAX || intent->rule == MERGE_MIN;
    const struct value_version *own = reg_find_version(&c->reg, w->dot);

    intent->encoded.len = 0;
    if (type != (is_score ? ITEM_ZSET : ITEM_STRING)) return (struct bytes){NULL, 0};
    /* Use no merge rule. An earlier write in the same log entry has overwritten the key
     * and so replaced all older versions. Those versions must also lose at a replica that
     * receives them later, instead of being merged in. */
    if (c->reg.lww && own != NULL && own->rule.len == 0) return (struct bytes){NULL, 0};
    if (intent->rule == MERGE_BITS)
        encode_bit_edits(s, c, w, &intent->encoded);
    else
        buf_put_u8(&intent->encoded, (uint8_t)intent->rule);
    return buf_bytes(&intent->encoded);
}

void site_set_write_options(struct shard *s, const struct cell *c, enum item_type type,
                            struct cell_write *w)
{
    const bool merges = w->kind == WRITE_PUT && s->site->intent.rule != MERGE_NONE;

    if (UNLIKELY(s->site->intent.origin.len > 0) && type == ITEM_STRING && w->kind == WRITE_PUT)
        w->rule = s->site->intent.origin;
    if (UNLIKELY(s->site->intent.renewal.len > 0)) w->rule = s->site->intent.renewal;
    if (LIKELY(!merges && w->kind != WRITE_ADD) || !site_supports_merge_rules(s)) return;
    if (merges) w->rule = encode_merge_rule(s, c, w, type);
    if (s->site->intent.chunk_rule.len > 0) w->rule = s->site->intent.chunk_rule;
    w->ttl_extended_at_ms = s->site->intent.extended_ms;
    /* All writes that any replica made before `settled_ms` have arrived here. So a TTL
     * that ended before that time can no longer be extended by a concurrent write. */
    const int64_t settled_ms = causal_stable_point(s->site->causal).time_ms -
                               s->config.clock_skew_ms;
    w->retain_expired_from_ms = settled_ms > 0 ? settled_ms : 1;
    if (IS_MUTANT(s->config.mutant, site_drops_rows)) w->retain_expired_from_ms = INT64_MAX;
}

/* Returns whether `v` is an integer small enough that sums of a few such values are exact
 * as doubles. */
static bool is_small_integer(double v)
{
    return fabs(v) < 0x1p40 && v == (double)(int64_t)v && (v != 0 || !signbit(v));
}

/* Returns whether the counter in `c` has the same sum in any order of additions, even
 * after the increment `e`. */
static bool sum_is_exact(const struct cell *c, const struct effect *e)
{
    const bool is_score = e->type == ITEM_ZSET;

    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (counter_row_is_fully_reset(row)) continue;
        if (row->float_result.len > 0) return false;
        if (is_score ? !is_small_integer(row->total.sum.floating) : row->total.sum.floating != 0)
            return false;
    }
    for (uint32_t i = 0; is_score && i < c->reg.n; i++)
        if (!is_small_integer(score_decode(c->reg.at[i].value.at))) return false;
    return is_score ? is_small_integer(e->float_delta) : e->float_delta == 0;
}

struct bytes site_exact_increment_result(struct shard *s, const struct cell *c,
                                         const struct cell_write *w, const struct effect *e,
                                         int64_t now_ms)
{
    struct buf *out = &s->site->intent.encoded;

    if (LIKELY(sum_is_exact(c, e)) || !site_supports_merge_rules(s)) return (struct bytes){NULL, 0};
    struct cell after = cell_new(mem_temporary(s->config.mem), false);
    const struct version_vector nothing = version_vector_new(mem_temporary(s->config.mem));
    /* Copy the CRDT state `c` into `after`; merging a state with itself yields a copy. */
    cell_merge(&after, c, &nothing, c, &nothing);
    check(cell_apply_write(&after, w, NULL));
    out->len = 0;
    cell_encode_float_result(out, &after, now_ms, e->value);
    cell_free(&after);
    return buf_bytes(out);
}
