/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the rounds of a comparison. See compare.h. */
#include "mirror/diff/compare.h"

#include "base/minmax.h"
#include "host/os/memory.h"
#include "libclient/tool_mutant.h"

enum {
    ROUNDS_MAX = 4,
    MISMATCHES_NEEDED = 2,
    BATCH_BUCKETS = 32768,       /* The buckets whose keys are in memory together. */
    CLOCK_DIFFERENCE_MS = 60000, /* Between the clusters, as far as a verification tolerates it. */
};

struct rounds {
    struct comparer *c;
    struct bytes keyspace;
    struct comparison *out;
    struct keyspace_summary copies[N_SIDES];
    uint32_t n_buckets;
    uint64_t *sums; /* Not 0 for the buckets that have suspects. */
    bool *is_wanted;
    struct key_table keys;
    struct log_mark mark;
    bool is_mark_current; /* The source has not changed since the mark. */
};

static bool fail_with(struct rounds *r, const char *error)
{
    r->c->error = error;
    return false;
}

static bool scan_both_sides(struct rounds *r, struct scan_output out)
{
    const struct scanner *failed = scanners_read_keyspace(r->c->sides, r->copies, N_SIDES, &out);

    return failed == NULL || fail_with(r, failed->error);
}

static bool describe(struct rounds *r, enum side side)
{
    if (!scanner_describe(&r->c->sides[side], r->keyspace, &r->copies[side]))
        return fail_with(r, r->c->sides[side].error);
    r->out->exists[side] = r->copies[side].exists;
    return true;
}

/* ---- one round ---- */

static bool pass_new_mark(struct rounds *r)
{
    struct comparer *c = r->c;

    if (!describe(r, SIDE_SOURCE)) return false;
    if (!log_mark_set(&c->sides[SIDE_SOURCE], &r->copies[SIDE_SOURCE], &r->mark))
        return fail_with(r, c->sides[SIDE_SOURCE].error);
    const enum wait_result result = c->is_stalled
                                        ? WAIT_STALLED
                                        : log_mark_await(&r->mark, &c->target, r->keyspace,
                                                         bytes_of_str(c->catalog_name),
                                                         c->timeout_ms);
    c->is_stalled = result == WAIT_STALLED;
    if (c->is_stalled && c->watch != NULL) return fail_with(r, "the mirror does not advance");
    if (result == WAIT_PASSED_PARTLY && c->watch != NULL)
        return fail_with(r, "a replica of the source is unreachable");
    return result == WAIT_FAILED ? fail_with(r, c->target.error) : describe(r, SIDE_TARGET);
}

/* In MODE multi and paxos, each cluster removes expired keys at its own pace. */
static bool is_expired_on_both_sides(const struct rounds *r, const struct key_row *row)
{
    const int64_t now_ms = r->mark.time_ms + (r->c->watch != NULL ? CLOCK_DIFFERENCE_MS : 0);

    for (const struct key_state *k = row->sides; k < row->sides + N_SIDES; k++)
        if (k->exists && (k->expires_at_ms == 0 || k->expires_at_ms >= now_ms)) return false;
    return !r->copies[SIDE_SOURCE].has_leader;
}

static void decide_row(struct rounds *r, struct key_row *row)
{
    const enum key_difference difference = is_expired_on_both_sides(r, row)
                                               ? KEY_EQUAL
                                               : key_row_difference(row);

    row->has_changed |= r->c->watch != NULL && !r->keys.is_frozen;
    if (IS_MUTANT(tool_mutant, compare_counts_in_flight)) row->has_changed = false;
    if (IS_MUTANT(tool_mutant, compare_ignores_values) && difference == KEY_VALUE_DIFFERS)
        row->has_changed = true;
    if (difference != KEY_EQUAL && !row->has_changed) row->n_mismatches++;
    row->is_decided = difference == KEY_EQUAL || row->n_mismatches == MISMATCHES_NEEDED;
    if (row->n_mismatches == MISMATCHES_NEEDED && r->out->n_different++ < COMPARE_LISTED_MAX) {
        buf_put_u8(&r->out->listed, (uint8_t)difference);
        buf_put_blob(&r->out->listed, row->key);
    }
}

/* Prepares the next round for the keys that stay undecided, and returns their number. */
static uint64_t decide_rows(struct rounds *r)
{
    struct key_row *row;
    uint64_t n = 0;

    memset(r->is_wanted, 0, r->n_buckets);
    for (uint64_t at = 0; (row = key_table_next(&r->keys, &at)) != NULL;) {
        if (!row->is_decided) decide_row(r, row);
        if (row->is_decided) continue;
        memset(row->sides, 0, sizeof row->sides);
        row->has_changed = false;
        r->is_wanted[bucket_of_key(row->key, r->c->sides[0].options.bits)] = true;
        n++;
    }
    r->keys.is_frozen = true;
    return n;
}

static bool list_suspects(struct rounds *r)
{
    return scan_both_sides(r, (struct scan_output){NULL, r->is_wanted, &r->keys});
}

/* The second mark makes sure that the mirror has seen every change that the listing includes. */
static bool read_watched_suspects(struct rounds *r)
{
    struct comparer *c = r->c;

    if (!r->keys.is_frozen) return list_suspects(r);
    c->watch(c->context, &r->keys);
    const bool ok = pass_new_mark(r) && list_suspects(r) && pass_new_mark(r);
    c->watch(c->context, NULL);
    return ok;
}

static bool read_suspects(struct rounds *r)
{
    struct scanner *source = &r->c->sides[SIDE_SOURCE];

    if (r->c->watch != NULL) return read_watched_suspects(r);
    if ((!r->is_mark_current && !pass_new_mark(r)) || !list_suspects(r)) return false;
    r->keys.has_seen_change = false;
    const bool ok = log_mark_advance(source, &r->copies[SIDE_SOURCE], &r->mark,
                                     key_table_mark_changes, &r->keys);

    r->is_mark_current = ok && !r->keys.has_seen_change;
    return ok || fail_with(r, source->error);
}

/* ---- batches of buckets ---- */

static bool compare_wanted_buckets(struct rounds *r)
{
    uint64_t n_undecided = 1;

    for (int round = 0; round < ROUNDS_MAX && n_undecided > 0; round++) {
        if (!read_suspects(r)) return false;
        n_undecided = decide_rows(r);
    }
    r->out->n_changing += n_undecided;
    return true;
}

/* Selects at most `n` suspect buckets from `first` on, and returns the bucket after them. */
static uint32_t select_batch(struct rounds *r, uint32_t first, uint32_t n)
{
    uint32_t b = first;

    memset(r->is_wanted, 0, r->n_buckets);
    for (; b < r->n_buckets && n > 0; b++)
        n -= r->is_wanted[b] = r->sums[b] != 0;
    return b;
}

static bool compare_suspects(struct rounds *r)
{
    uint32_t batch = BATCH_BUCKETS;

    for (uint32_t b = 0; b < r->n_buckets;) {
        if (r->sums[b] == 0) {
            b++;
            continue;
        }
        r->out->is_cut_short = r->out->n_different >= COMPARE_LISTED_MAX;
        if (r->out->is_cut_short) break;
        const uint32_t end = select_batch(r, b, batch);
        r->keys = key_table_new(&r->c->mem);
        const bool ok = compare_wanted_buckets(r), is_full = r->keys.is_full;
        key_table_free(&r->keys);
        if (!ok && (!is_full || batch == 1)) return false;
        if (ok)
            b = end;
        else
            batch = (batch + 7) / 8;
    }
    return true;
}

static bool compare_buckets(struct rounds *r)
{
    struct comparer *c = r->c;
    uint64_t n_keys = scanner_estimate_keys(&c->sides[SIDE_TARGET], r->keyspace);

    if (!c->is_target_current)
        n_keys = max_u64(n_keys, scanner_estimate_keys(&c->sides[SIDE_SOURCE], r->keyspace));
    c->sides[SIDE_SOURCE].options = c->sides[SIDE_TARGET].options = hash_options_for(n_keys, false);
    r->n_buckets = bucket_count(c->sides[SIDE_SOURCE].options.bits);
    r->sums = mem_alloc_zeroed(&c->mem, r->n_buckets * sizeof *r->sums);
    r->is_wanted = mem_alloc(&c->mem, r->n_buckets);
    const bool ok = scan_both_sides(r, (struct scan_output){.sums = r->sums}) &&
                    compare_suspects(r);
    mem_free(&c->mem, r->sums, r->n_buckets * sizeof *r->sums);
    mem_free(&c->mem, r->is_wanted, r->n_buckets);
    return ok;
}

/* ---- the interface ---- */

bool comparer_open(struct comparer *c, const struct mirror_options *options)
{
    *c = (struct comparer){.mem = memory_malloc_allocator(), .timeout_ms = options->timeout_ms};
    for (int side = 0; side < N_SIDES; side++) {
        c->error = c->sides[side].error;
        if (!scanner_open(&c->sides[side], &c->mem, (enum side)side,
                          side == SIDE_SOURCE ? &options->from : &options->to))
            return false;
        c->sides[side].prefixes = &options->prefixes;
    }
    c->error = c->target.error;
    return target_open(&c->target, &options->to) == MIRROR_OK;
}

void comparer_close(struct comparer *c)
{
    target_close(&c->target);
    for (int side = 0; side < N_SIDES; side++)
        scanner_close(&c->sides[side]);
}

bool compare_keyspace(struct comparer *c, struct bytes keyspace, struct comparison *out)
{
    struct rounds r = {c, keyspace, out, .mark.positions = buf_new(&c->mem)};

    *out = (struct comparison){.listed = out->listed};
    out->listed.len = 0;
    r.copies[SIDE_SOURCE].streams = r.copies[SIDE_TARGET].streams = buf_new(&c->mem);
    const bool ok = describe(&r, SIDE_SOURCE) && describe(&r, SIDE_TARGET) && compare_buckets(&r);
    buf_free(&r.copies[SIDE_SOURCE].streams);
    buf_free(&r.copies[SIDE_TARGET].streams);
    buf_free(&r.mark.positions);
    return ok;
}
