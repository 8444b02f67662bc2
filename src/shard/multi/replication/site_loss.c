/* SPDX-License-Identifier: Apache-2.0 */
/* Identifies the lost log entries of a MODE multi replica. See site_loss.h. */
#include "shard/multi/replication/site_loss.h"

#include "base/minmax.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/multi/site.h"

struct site_loss {
    struct version_vector seen; /* The writes that the intact records have or depend on. */
    /* The first and the last identified lost write of each writer. */
    struct version_vector first_missing, missing;
    struct log_index first_lost, last_restored;
    struct log_index counted_upto; /* All lost entries up to this index have been counted. */
    /* The lost entries that are not identified, and how many of those precede the current entry.
     * The entries of a later incarnation, which has continued at the gap, do not depend on them. */
    uint64_t n_unknown, n_preceding;
    bool is_end_unknown, has_waited;
};

static struct site_loss *get_or_create_loss(struct shard *s)
{
    if (s->site->loss != NULL) return s->site->loss;
    struct site_loss *l = s->site->loss = mem_alloc_zeroed(s->config.mem, sizeof *l);

    l->seen = l->first_missing = l->missing = version_vector_new(s->config.mem);
    version_vector_merge(&l->seen, causal_logged_vector(s->site->causal));
    l->last_restored = l->counted_upto = s->applied;
    return l;
}

void site_loss_free(struct shard *s)
{
    struct site_loss *l = s->site->loss;

    if (l == NULL) return;
    version_vector_free(&l->seen);
    version_vector_free(&l->first_missing);
    version_vector_free(&l->missing);
    mem_free(s->config.mem, l, sizeof *l);
    s->site->loss = NULL;
}

static bool is_own_writer(const struct shard *s, uint64_t writer)
{
    return writer >> 32 == s->config.self.v;
}

static void count_lost(struct site_loss *l, uint64_t first, uint64_t n)
{
    if (l->first_lost.v == 0) l->first_lost.v = first;
    l->n_unknown += n;
    l->n_preceding += n;
}

static void add_if_first(struct version_vector *v, struct dot dot)
{
    if (version_vector_get(v, dot.writer) == 0) version_vector_advance(v, dot);
}

static void add_dependency(struct site_loss *l, struct dot dot)
{
    const uint64_t n_seen = version_vector_get(&l->seen, dot.writer);

    if (dot.n <= n_seen) return;
    version_vector_advance(&l->seen, dot);
    if (l->n_preceding == 0) return;
    add_if_first(&l->first_missing, (struct dot){dot.writer, n_seen + 1});
    version_vector_advance(&l->missing, dot);
    l->n_preceding--;
    l->n_unknown--;
}

void site_loss_on_entry(struct shard *s, const struct raft_entry *entry)
{
    struct stamp stamp;

    if (s->applied.v == 0 || entry->index.v <= s->applied.v || entry->term.v < s->applied_term.v)
        return;
    struct site_loss *l = get_or_create_loss(s);
    const uint64_t expected = l->last_restored.v + 1;

    if (entry->index.v < expected) l->n_preceding = 0;
    if (entry->index.v > expected) count_lost(l, expected, entry->index.v - expected);
    if (entry->index.v > raft_last_index(s->raft).v + 1) l->counted_upto = entry->index;
    l->last_restored = entry->index;
    if (!site_decode_stamp(s, entry, &stamp)) return;
    add_dependency(l, (struct dot){stamp.dot.writer, stamp.dot.n - 1});
    for (uint32_t i = 0; i < stamp.n_deps; i++)
        add_dependency(l, stamp.deps[i]);
    version_vector_advance(&l->seen, stamp_last_dot(&stamp));
    if (!is_own_writer(s, stamp.dot.writer)) return;
    l->n_unknown -= l->n_preceding;
    l->n_preceding = 0;
}

void site_loss_on_log_end(struct shard *s, struct log_index index, struct term term)
{
    if (s->applied.v == 0 || term.v < s->applied_term.v) return;
    struct site_loss *l = get_or_create_loss(s);
    struct log_index kept = {min_u64(index.v, raft_last_index(s->raft).v)};

    /* An earlier start may have continued the log in place of the lost entries. */
    while (kept.v > l->counted_upto.v && raft_term_at(s->raft, kept).v > term.v)
        kept.v--;
    kept.v = max_u64(kept.v, l->counted_upto.v);
    if (kept.v >= index.v) return;
    count_lost(l, kept.v + 1, index.v - kept.v);
    l->counted_upto = index;
    site_recovery_begin(s);
}

void site_loss_on_unknown_end(struct shard *s)
{
    site_recovery_begin(s);
    if (s->applied.v == 0) return;
    struct site_loss *l = get_or_create_loss(s);

    count_lost(l, l->last_restored.v + 1, 0);
    l->is_end_unknown = true;
}

void site_loss_stop_waiting(struct shard *s)
{
    if (s->site->loss != NULL) s->site->loss->has_waited = true;
}

bool site_loss_delays_checkpoint(const struct shard *s)
{
    return s->site != NULL && s->site->loss != NULL && s->site->loss->first_lost.v != 0;
}

static bool is_nothing_lost(struct shard *s, const struct site_loss *l)
{
    const struct version_vector *replicated = site_replicated_vector(s);
    const uint64_t new_writer = causal_last_own_dot(s->site->causal).writer;
    uint64_t n_identified = 0;

    for (uint32_t i = 0; i < l->missing.n; i++)
        if ((is_own_writer(s, l->missing.at[i].writer) || s->site->n_ids == 1) &&
            !version_vector_includes(replicated, l->missing.at[i]))
            return false;
    for (uint32_t i = 0; i < replicated->n; i++) {
        const struct dot dot = replicated->at[i];
        n_identified += is_own_writer(s, dot.writer) && dot.writer != new_writer &&
                        !version_vector_includes(&l->seen, dot);
    }
    return !l->is_end_unknown && n_identified >= l->n_unknown;
}

struct log_index shard_poll_lost_writes(struct shard *s, bool is_final)
{
    struct log_index lost = {0};

    if (LIKELY(s->site == NULL || s->site->loss == NULL)) return lost;
    const struct site_loss *l = s->site->loss;

    if (l->first_lost.v != 0 && !is_nothing_lost(s, l)) {
        if (!is_final && !l->is_end_unknown && !l->has_waited && !site_all_peers_have_reported(s) &&
            store_memtable_bytes(s->store) < s->config.memtable_bytes_max)
            return lost;
        lost = l->first_lost;
        for (uint32_t i = 0; s->site->n_ids == 1 && i < l->first_missing.n; i++)
            add_if_first(&s->site->first_lost, l->first_missing.at[i]);
    }
    site_loss_free(s);
    return lost;
}
