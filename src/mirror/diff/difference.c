/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the difference between a target keyspace and a snapshot of the source. See difference.h. */
#include "mirror/diff/difference.h"

#include "base/hash.h"
#include "data/item.h"
#include "libclient/tool_mutant.h"
#include "mirror/target/plan.h"
#include "mirror/target/record.h"

struct search {
    struct scanner *source, *target;
    const struct difference_request *request;
    struct difference *out;
    struct keyspace_summary copy; /* The target keyspace. */
    uint32_t n_buckets;
    uint64_t *sums;     /* The hashes of the target's buckets. */
    bool *is_seen;      /* The source has reported a run of the bucket. */
    bool *is_replaced;  /* The target has keys in the bucket, and no run was skipped for them. */
    struct buf fetched; /* A plan with the effects of the runs that were not skipped. */
    struct key_table keys;
};

static struct operation make_operation(const struct search *x, struct bytes effects)
{
    return (struct operation){.kind = OP_EFFECTS,
                              .flags = x->request->is_leaderless ? OP_IS_LEADERLESS : 0,
                              .keyspace = x->request->keyspace,
                              .last_slot = SLOTS - 1,
                              .payload = effects};
}

/* ---- the source ---- */

static void select_needed_runs(struct search *x, struct scan *s)
{
    for (size_t i = 0; i < s->n_runs; i++) {
        const uint32_t b = s->runs[i].bucket;
        if (b != BUCKET_NONE && x->request->skips_keys) continue;
        if (b != BUCKET_NONE && !x->is_seen[b] &&
            (x->sums[b] == s->runs[i].hash ||
             (IS_MUTANT(tool_mutant, difference_ignores_hash) && x->sums[b] != 0)))
            x->is_replaced[b] = false;
        else
            scan_select_run(s, i);
        if (b != BUCKET_NONE) x->is_seen[b] = true;
    }
}

static bool add_source_keys(struct search *x, struct bytes effects)
{
    struct feed_hasher h = {.options = x->source->options,
                            .output = HASHER_KEYS,
                            .effects = cursor_of(effects),
                            .selects_all = true};
    struct buf keys = buf_new(x->source->mem);
    const bool ok = feed_hasher_step(&h, SIZE_MAX, &keys) == HASHER_DONE &&
                    key_table_add(&x->keys, SIDE_SOURCE, buf_bytes(&keys));

    buf_free(&keys);
    return ok;
}

/* Removes the flush that starts a snapshot. Returns false if there is any other flush. */
static bool remove_flush(struct bytes *effects, bool is_first_entry)
{
    struct cursor in = cursor_of(*effects);
    struct effect e;

    for (bool is_first = is_first_entry; effect_decode(&in, &e) == EFFECT_OK; is_first = false) {
        if (e.kind == EFFECT_FLUSH && !is_first) return false;
        if (e.kind == EFFECT_FLUSH) *effects = (struct bytes){in.at, cursor_remaining(&in)};
    }
    return true;
}

static bool fetch_stream(struct search *x, struct scan *s, const struct saved_stream *stream)
{
    struct operation op = make_operation(x, BYTES_OF(""));

    op.first_slot = stream->first_slot;
    op.last_slot = stream->last_slot;
    for (bool is_first = true; s->commit_ms == 0; is_first = false) {
        if (!scan_next_entry(x->source, s)) return false;
        select_needed_runs(x, s);
        if (!scan_fetch_selected(x->source, s, HASHER_EFFECTS, &op.payload)) return false;
        if (!remove_flush(&op.payload, is_first))
            return scanner_fail(x->source, "the keyspace was flushed");
        if (x->fetched.len + op.payload.len > x->request->bytes_max ||
            !add_source_keys(x, op.payload)) {
            x->source->is_error_permanent = true;
            return scanner_fail(x->source, "the difference is too large");
        }
        if (op.payload.len > 0) plan_add(&x->fetched, &op);
    }
    return true;
}

static bool fetch_source(struct search *x)
{
    struct cursor in = cursor_of(x->request->streams);
    struct saved_stream stream;
    bool ok = true;

    while (ok && saved_stream_next(&in, &stream)) {
        struct scan s = scan_new(x->source->mem, stream.name, stream.epoch);
        ok = fetch_stream(x, &s, &stream);
        stream.position = (struct cut_position){buf_bytes(&s.id), .floor_ms = s.commit_ms + 1};
        saved_stream_encode(&x->out->streams, &stream);
        scan_free(&s);
    }
    return ok;
}

/* ---- the target ---- */

static bool sum_target(struct search *x)
{
    struct mem *mem = x->target->mem;

    if (x->request->skips_keys) return true;
    if (!scanner_describe(x->target, x->request->keyspace, &x->copy)) return false;
    if (!x->copy.exists) return scanner_fail(x->target, "the keyspace was dropped");
    x->source->options = x->target->options = hash_options_for(
        scanner_estimate_keys(x->target, x->request->keyspace), true);
    x->n_buckets = bucket_count(x->target->options.bits);
    x->sums = mem_alloc_zeroed(mem, x->n_buckets * sizeof *x->sums);
    x->is_seen = mem_alloc_zeroed(mem, x->n_buckets);
    x->is_replaced = mem_alloc(mem, x->n_buckets);
    const struct scan_output out = {.sums = x->sums};
    if (scanners_read_keyspace(x->target, &x->copy, 1, &out) != NULL) return false;
    for (uint32_t b = 0; b < x->n_buckets; b++)
        x->is_replaced[b] = x->sums[b] != 0;
    return true;
}

static bool list_target(struct search *x)
{
    const struct scan_output out = {NULL, x->is_replaced, &x->keys};

    if (x->request->skips_keys || memchr(x->is_replaced, true, x->n_buckets) == NULL ||
        scanners_read_keyspace(x->target, &x->copy, 1, &out) == NULL)
        return true;
    x->target->is_error_permanent |= x->keys.is_full;
    return false;
}

/* ---- the plans ---- */

static void add_to_plan(struct buf *plan, struct operation op, struct buf *effects)
{
    op.payload = buf_bytes(effects);
    if (effects->len > 0) check(plan_add_entry(plan, &op, false));
    effects->len = 0;
}

static void plan_deletes(struct search *x, struct buf *effects)
{
    const struct operation op = make_operation(x, BYTES_OF(""));
    const struct key_row *row;

    for (uint64_t at = 0; (row = key_table_next(&x->keys, &at)) != NULL;) {
        if (key_row_difference(row) == KEY_EQUAL) continue;
        x->out->n_keys++;
        if (row->sides[SIDE_TARGET].exists &&
            (row->sides[SIDE_SOURCE].exists || !IS_MUTANT(tool_mutant, difference_keeps_keys)))
            effect_encode(effects, &(struct effect){.kind = EFFECT_DELETE, .key = row->key});
        if (effects->len >= PLAN_PIECE_BYTES) add_to_plan(&x->out->deletes, op, effects);
    }
    add_to_plan(&x->out->deletes, op, effects);
}

static bool is_request_id(const struct effect *e)
{
    return (e->flags & EFFECT_SYSTEM) != 0 && e->key.len > 0 && e->key.at[0] == SYSTEM_DEDUP;
}

static void plan_effects(struct search *x, struct buf *effects)
{
    struct buf request_ids = buf_new(effects->mem);
    struct operation op;
    struct effect e;

    for (struct cursor plan = cursor_of(buf_bytes(&x->fetched)); plan_next(&plan, &op);) {
        struct cursor in = cursor_of(op.payload);
        for (const uint8_t *at = in.at; effect_decode(&in, &e) == EFFECT_OK; at = in.at)
            if ((e.flags & EFFECT_SYSTEM) != 0 ||
                key_row_difference(key_table_find(&x->keys, e.key)) != KEY_EQUAL)
                buf_put(is_request_id(&e) ? &request_ids : effects, at, (size_t)(in.at - at));
        add_to_plan(&x->out->effects, op, effects);
        add_to_plan(&x->out->request_ids, op, &request_ids);
    }
    buf_free(&request_ids);
}

const struct scanner *difference_find(struct scanner sides[N_SIDES],
                                      const struct difference_request *request,
                                      struct difference *out)
{
    struct mem *mem = sides[SIDE_SOURCE].mem;
    struct search x = {&sides[SIDE_SOURCE], &sides[SIDE_TARGET], request, out,
                       .keys = key_table_new(mem)};
    struct buf effects = buf_new(mem);

    *out = (struct difference){
        .deletes = effects, .effects = effects, .request_ids = effects, .streams = effects};
    x.copy.streams = x.fetched = effects;
    const struct scanner *failed = !sum_target(&x)     ? x.target
                                   : !fetch_source(&x) ? x.source
                                   : !list_target(&x)  ? x.target
                                                       : NULL;
    if (failed == NULL) {
        plan_deletes(&x, &effects);
        plan_effects(&x, &effects);
        out->is_complete = true;
    }
    mem_free(mem, x.sums, x.n_buckets * sizeof *x.sums);
    mem_free(mem, x.is_seen, x.n_buckets);
    mem_free(mem, x.is_replaced, x.n_buckets);
    key_table_free(&x.keys);
    buf_free(&x.copy.streams);
    buf_free(&x.fetched);
    buf_free(&effects);
    return failed;
}

void difference_free(struct difference *d)
{
    buf_free(&d->deletes);
    buf_free(&d->effects);
    buf_free(&d->request_ids);
    buf_free(&d->streams);
}
