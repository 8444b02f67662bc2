/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a replica's term history, and compares logs with it. See term_history.h. */
#include "shard/term_history.h"

#include "meta/meta.h"
#include "shard/commit_clock.h"
#include "shard/quiet_entries.h"
#include "shard/shard_state.h"

enum {
    TERMS_MAX = 64,
    SAVED_HISTORY = 3, /* Format byte in a checkpoint. MODE multi and paxos use 1 and 2. */
};

struct term_end {
    struct term term;
    struct log_index index;
};

struct term_ends {
    uint32_t n;
    struct term_end at[TERMS_MAX];
};

/* ---- encoding ---- */

static bool decode_term_ends(struct cursor in, struct term_ends *out)
{
    struct term_end end = {0};
    uint64_t terms, entries;

    for (out->n = 0; cursor_remaining(&in) > 0; out->at[out->n++] = end) {
        if (out->n == TERMS_MAX || !get_varint(&in, &terms) || !get_varint(&in, &entries))
            return false;
        if (terms > UINT64_MAX - end.term.v || entries > UINT64_MAX - end.index.v) return false;
        end.term.v += terms;
        end.index.v += entries;
    }
    return true;
}

static void encode_term_ends(struct buf *out, const struct term_end *ends, uint32_t n)
{
    struct term_end before = {0};

    for (uint32_t i = 0; i < n; before = ends[i++]) {
        buf_put_varint(out, ends[i].term.v - before.term.v);
        buf_put_varint(out, ends[i].index.v - before.index.v);
    }
}

static bool decode_saved_history(struct cursor saved, struct term_ends *out)
{
    struct bytes quiet_ranges;
    uint8_t format;

    out->n = 0;
    if (!quiet_entries_decode(&saved, &quiet_ranges)) return false;
    return !get_u8(&saved, &format) || (format == SAVED_HISTORY && decode_term_ends(saved, out));
}

/* ---- the replica's own history ---- */

/* Fills `out` with the terms that have ended, followed by that of the last applied entry. */
static void get_own_history(const struct shard *s, struct term_ends *out)
{
    const bool is_valid = decode_term_ends(cursor_of(buf_bytes(&s->apply.ended_terms)), out);

    check(is_valid && out->n < TERMS_MAX);
    if (s->applied.v > 0) out->at[out->n++] = (struct term_end){s->applied_term, s->applied};
}

static bool keeps_term_history(const struct shard *s)
{
    return shard_has_capability(s, CAPABILITY_SHARED_POSITIONS) && s->config.group.v != META_GROUP;
}

void term_history_end_term(struct shard *s)
{
    struct term_ends own;

    if (!keeps_term_history(s)) return;
    get_own_history(s, &own);
    const uint32_t dropped = own.n == TERMS_MAX;
    s->apply.ended_terms.len = 0;
    encode_term_ends(&s->apply.ended_terms, own.at + dropped, own.n - dropped);
}

static bool has_entry(const struct term_ends *ends, const struct shard_position *p)
{
    for (uint32_t i = 0; i < ends->n; i++)
        if (ends->at[i].term.v == p->term.v) return p->index.v <= ends->at[i].index.v;
    return false;
}

bool term_history_has_entry(const struct shard *s, const struct shard_position *p)
{
    struct term_ends own;

    get_own_history(s, &own);
    return has_entry(&own, p);
}

bool shard_term_history_omits(const struct shard *s, const struct shard_position *p)
{
    struct term_ends own;

    if (!keeps_term_history(s)) return false;
    get_own_history(s, &own);
    return own.n > 0 && p->term.v >= own.at[0].term.v && !has_entry(&own, p);
}

bool term_history_leader_has_entry(struct bytes history, const struct shard_position *p)
{
    struct term_ends ends;

    if (!decode_term_ends(cursor_of(history), &ends) || ends.n == 0) return false;
    return p->term.v >= ends.at[ends.n - 1].term.v || has_entry(&ends, p);
}

void shard_encode_term_history(const struct shard *s, struct buf *out)
{
    struct term_ends own;

    get_own_history(s, &own);
    encode_term_ends(out, own.at, own.n);
}

void term_history_save(const struct shard *s, struct buf *out)
{
    const struct meta *m = s->config.meta;

    if (!keeps_term_history(s) || m == NULL || m->cluster.feature_level < META_FEATURE_HOLDINGS)
        return;
    buf_put_u8(out, SAVED_HISTORY);
    shard_encode_term_history(s, out);
}

bool term_history_is_valid(struct cursor saved)
{
    struct term_ends ends;

    return decode_saved_history(saved, &ends);
}

void term_history_load(struct shard *s, struct cursor saved)
{
    struct term_ends ends;
    struct bytes quiet_ranges;
    const bool is_valid = decode_saved_history(saved, &ends) &&
                          quiet_entries_decode(&saved, &quiet_ranges);

    check(is_valid);
    buf_set(&s->apply.quiet_ranges, quiet_ranges);
    s->apply.ended_terms.len = 0;
    /* Omit the last term from `ended_terms`. That is the checkpoint's own term, which may still get
     * more entries. */
    if (ends.n > 0) encode_term_ends(&s->apply.ended_terms, ends.at, ends.n - 1);
}

/* ---- comparing ---- */

/* Returns the highest index in the log that is at most `limit.index` and whose term is at most
 * `limit.term`. Returns the log's base if there is none. */
static struct log_index last_index_within(const struct raft *raft, struct term_end limit)
{
    uint64_t low = raft_base_index(raft).v, high = raft_last_index(raft).v;

    if (limit.index.v < high) high = limit.index.v;
    while (low < high) {
        const struct log_index middle = {low + (high - low + 1) / 2};
        if (raft_term_at(raft, middle).v <= limit.term.v)
            low = middle.v;
        else
            high = middle.v - 1;
    }
    return (struct log_index){low};
}

/* Returns the last index at which the log agrees with `ends`, or 0 if none is known. */
static struct log_index last_matching_index(const struct raft *raft, const struct term_ends *ends)
{
    for (uint32_t i = ends->n; i-- > 0;) {
        const struct term_end end = ends->at[i];
        const struct log_index at = last_index_within(raft, end);
        if (at.v <= end.index.v && raft_term_at(raft, at).v == end.term.v) return at;
    }
    return (struct log_index){0};
}

/* Returns the first index after `matching` whose entry can never be committed, or 0. An entry older
 * than the history `ends` does not count, because its fate is unknown. Neither does an entry newer
 * than the history, which may still commit. */
static struct log_index first_lost_index(const struct raft *raft, const struct term_ends *ends,
                                         struct log_index matching)
{
    const struct term_end oldest = ends->at[0], newest = ends->at[ends->n - 1];
    const struct log_index base = raft_base_index(raft), last = raft_last_index(raft);

    for (struct log_index at = {(matching.v > base.v ? matching.v : base.v) + 1}; at.v <= last.v;) {
        const struct term term = raft_term_at(raft, at);
        const bool is_older = term.v < oldest.term.v && at.v < oldest.index.v;
        const bool is_newer = term.v >= newest.term.v && at.v > newest.index.v;
        if (!is_older && !is_newer) return at;
        at.v = last_index_within(raft, (struct term_end){term, last}).v + 1;
    }
    return (struct log_index){0};
}

static void compare_log_with_history(const struct raft *raft, const struct term_ends *ends,
                                     struct log_comparison *c)
{
    const struct log_index matching = last_matching_index(raft, ends), last = raft_last_index(raft);
    const struct log_index lost = first_lost_index(raft, ends, matching);

    if (matching.v > c->retained_upto.v) c->retained_upto = matching;
    if (lost.v != 0 && (c->lost_from.v == 0 || lost.v < c->lost_from.v)) c->lost_from = lost;
    c->is_final |= matching.v == last.v || lost.v != 0 ||
                   raft_term_at(raft, last).v < ends->at[0].term.v;
}

bool shard_compare_term_history(const struct shard *s, struct bytes history, uint32_t epoch,
                                struct log_comparison *c)
{
    struct term_ends ends;

    if (!decode_term_ends(cursor_of(history), &ends)) return false;
    if (ends.n > 0 && term_epoch(ends.at[ends.n - 1].term) >= epoch)
        compare_log_with_history(s->raft, &ends, c);
    return true;
}

bool term_history_omits_commit(const struct shard *s, struct cursor saved)
{
    const struct log_index commit = shard_raft_status(s).commit;
    const struct shard_position p = {.index = commit, .term = raft_term_at(s->raft, commit)};
    struct term_ends ends;

    return decode_saved_history(saved, &ends) && ends.n > 0 && p.term.v >= ends.at[0].term.v &&
           p.index.v <= ends.at[ends.n - 1].index.v && !has_entry(&ends, &p);
}

struct log_comparison term_history_compare_snapshot(const struct shard *s)
{
    const struct store_base *base = &s->snapshot.install.base;
    struct cursor saved = cursor_of(base->extra);
    struct log_comparison c = {0};
    struct raft_config config;
    struct term_ends ends;
    const bool has_config = raft_config_decode_next(&saved, &config);

    (void)commit_clock_read_saved(&saved);
    const bool is_valid = has_config && decode_saved_history(saved, &ends);
    check(is_valid);
    if (ends.n == 0) ends.at[ends.n++] = (struct term_end){base->term, base->index};
    compare_log_with_history(s->raft, &ends, &c);
    return c;
}
