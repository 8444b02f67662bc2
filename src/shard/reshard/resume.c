/* SPDX-License-Identifier: Apache-2.0 */
/* Computes stream positions, and decides what a new leader must send. See resume.h. */
#include "shard/reshard/resume.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "meta/meta.h"
#include "shard/shard_state.h"

enum { GAPS_MAX = 256 << 10 }; /* With more keys to recopy, the resharding restarts. */

bool resume_is_enabled(const struct shard *s)
{
    return s->config.meta != NULL && !s->config.meta->reshard.is_logical &&
           s->config.meta->cluster.feature_level >= META_FEATURE_RESHARD_RESUME;
}

/* ---- the positions of the previous leader ---- */

/* Returns the last entry that has had an effect on the destination's items. */
static struct log_index last_entry_of(const struct stream_position *p)
{
    return (struct log_index){p->index.v - (p->offset == 0)};
}

/* Returns why the leader cannot continue from the position. Two logs with the same term at one
 * index are equal up to that index. */
static enum reshard_failure check_resume_position(const struct shard *s,
                                                  const struct stream_position *p)
{
    if (p->has_gaps) return RESHARD_FAILURE_LEADER_CHANGE;
    if (p->next_place == 0) return RESHARD_FAILURE_NONE;
    if (p->index.v <= raft_base_index(s->raft).v) return RESHARD_FAILURE_LOG_TRUNCATED;
    return raft_term_at(s->raft, last_entry_of(p)).v == p->term.v ? RESHARD_FAILURE_NONE
                                                                  : RESHARD_FAILURE_LEADER_CHANGE;
}

bool resume_check_positions(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;

    for (uint32_t i = 0; i < src->n_streams; i++)
        if (src->streams[i].window.acked == 0) return false;
    for (uint32_t i = 0; i < src->n_streams; i++) {
        const struct stream_position *p = &src->streams[i].inherited;
        src->failure = check_resume_position(s, p);
        if (src->failure != RESHARD_FAILURE_NONE) return false;
        if (p->n_trees > src->copy.n_trees) src->copy.n_trees = p->n_trees;
    }
    return true;
}

struct log_index resume_first_replay_index(const struct shard *s, struct log_index after)
{
    const struct reshard_source *src = s->reshard.source;
    struct log_index first = after;

    if (IS_MUTANT(s->config.mutant, reshard_skips_replay)) return after;
    for (uint32_t i = 0; i < src->n_streams; i++) {
        const struct stream_position *p = &src->streams[i].inherited;
        if (p->next_place != 0 && p->index.v < first.v) first = p->index;
    }
    return first;
}

/* ---- what a destination has ---- */

static uint64_t hash_key(const struct reshard_source *src, struct bytes key)
{
    return hash64_seed(key, src->attempt);
}

bool resume_was_item_copied(struct shard *s, const struct reshard_stream *x,
                            struct key_position place, struct bytes key)
{
    struct reshard_source *src = s->reshard.source;

    if (x == NULL || place.v >= x->inherited.next_place) return false;
    /* If two keys have the same position in the key order as the last copied key, it is unknown
     * which of them were copied. */
    if (place.v + 1 == x->inherited.next_place && hash_key(src, key) != x->inherited.key_hash)
        src->failure = RESHARD_FAILURE_LEADER_CHANGE;
    return src->gaps.count == 0 || hmap_find(&src->gaps, hash_key(src, key)) == NULL;
}

bool resume_were_all_items_copied(const struct reshard_source *src)
{
    for (uint32_t i = 0; i < src->n_streams; i++)
        if (src->streams[i].inherited.next_place != ALL_PLACES) return false;
    return src->gaps.count == 0;
}

/* ---- the replay ---- */

/* Returns whether the destination has the item, as it was before the current effect. */
static bool has_old_item(struct shard *s, const struct reshard_stream *x, struct key_position place,
                         struct bytes key)
{
    const struct reshard_source *src = s->reshard.source;

    if (x == NULL || src->log.next.v < x->inherited.index.v) return false;
    if (src->log.next.v == x->inherited.index.v && src->offset < x->inherited.offset) return false;
    return resume_was_item_copied(s, x, place, key);
}

bool resume_needs_effect(struct shard *s, const struct reshard_stream *x, const struct effect *e)
{
    const bool is_system = (e->flags & EFFECT_SYSTEM) != 0;

    return has_old_item(s, x, is_system ? system_item_position(e->key) : key_position_of(e->key),
                        e->key);
}

static void add_gap(struct shard *s, struct reshard_stream *x, struct bytes key)
{
    struct reshard_source *src = s->reshard.source;

    if (IS_MUTANT(s->config.mutant, reshard_ignores_gaps)) return;
    if (src->gaps.count == GAPS_MAX) src->failure = RESHARD_FAILURE_LEADER_CHANGE;
    hmap_put(&src->gaps, hash_key(src, key), x);
    x->record.position.has_gaps = true;
}

void resume_replay_rename(struct shard *s, const struct effect *e)
{
    struct reshard_stream *from = source_stream_for_key(s, e->key);
    struct reshard_stream *to = source_stream_for_key(s, e->value);
    const bool has_from = has_old_item(s, from, key_position_of(e->key), e->key);
    const bool has_to = has_old_item(s, to, key_position_of(e->value), e->value);
    const bool can_rename = has_from && has_to && from == to;
    const struct effect clear = {
        .kind = EFFECT_DELETE, .flags = EFFECT_WAS_COLLECTION, .key = e->key};

    if (has_to && !can_rename) add_gap(s, to, e->value);
    if (has_from)
        reshard_stream_add_effect(from, can_rename ? e : &clear,
                                  resume_position_after_effect(s, from));
}

/* ---- new positions ---- */

static void set_log_position(const struct shard *s, struct stream_position *p, size_t offset)
{
    p->index = s->reshard.source->log.next;
    p->offset = offset;
    p->term = raft_term_at(s->raft, last_entry_of(p));
}

struct stream_position resume_position_after_item(const struct shard *s,
                                                  const struct reshard_stream *x,
                                                  struct key_position place, struct bytes key)
{
    struct stream_position p = x->record.position;

    p.has_partial_tree = false;
    /* The item was missing from the copied range. */
    if (place.v < x->inherited.next_place) return p;
    p.next_place = place.v + 1;
    p.key_hash = hash_key(s->reshard.source, key);
    p.has_gaps = false;
    set_log_position(s, &p, 0);
    return p;
}

struct stream_position resume_position_after_effect(const struct shard *s,
                                                    const struct reshard_stream *x)
{
    struct stream_position p = x->record.position;

    set_log_position(s, &p, s->reshard.source->offset + 1);
    return p;
}

void resume_end_copy(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;

    hmap_free(&src->gaps);
    for (uint32_t i = 0; i < src->n_streams; i++) {
        struct stream_position p = {.next_place = ALL_PLACES,
                                    .n_trees = src->streams[i].record.position.n_trees};
        set_log_position(s, &p, 0);
        reshard_stream_advance(&src->streams[i], p);
    }
}
