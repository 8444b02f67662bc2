/* SPDX-License-Identifier: Apache-2.0 */
/* Converts ranks into scores (score.h). */
#include "shard/evict/score.h"

#include <string.h>

#include "shard/evict/history.h"
#include "shard/shard_state.h"
#include "wire/evict_message.h"

enum { TIMELINE_MARKS_MAX = 48, DOUBLING_MS = 60000 };

/* When a counter was first seen at each of some values, in ascending order. The marks become
 * sparser with age, so the relative error of an age is about the same for all ages. */
struct score_timeline {
    struct instant now;
    uint32_t n_marks;
    struct timeline_mark {
        uint64_t counter;
        struct instant at;
    } marks[TIMELINE_MARKS_MAX];
};

static bool is_lrm(enum evict_policy policy)
{
    return policy == EVICT_LRM || policy == EVICT_VOLATILE_LRM;
}

enum score_scale score_scale_of(enum evict_policy policy)
{
    if (evict_is_lru(policy) || is_lrm(policy)) return SCALE_RECENCY;
    if (evict_is_lfu(policy)) return SCALE_FREQUENCY;
    return policy == EVICT_VOLATILE_TTL ? SCALE_EXPIRY : SCALE_RANDOM;
}

/* ---- the timeline ---- */

/* Removes the mark whose loss changes an age by the smallest fraction. */
static void remove_closest_mark(struct score_timeline *t)
{
    double error_min = 1;
    uint32_t closest = 0;

    for (uint32_t i = 0; i + 1 < t->n_marks; i++) {
        const double error = (double)(t->marks[i + 1].at.ns - t->marks[i].at.ns) /
                             (double)(t->now.ns - t->marks[i].at.ns + 1);
        if (error >= error_min) continue;
        error_min = error;
        closest = i;
    }
    t->n_marks--;
    memmove(&t->marks[closest], &t->marks[closest + 1], (t->n_marks - closest) * sizeof *t->marks);
}

static void add_mark(struct score_timeline *t, uint64_t counter)
{
    /* A counter goes back if it wraps around, or if a new leader truncates the log. */
    while (t->n_marks > 0 && t->marks[t->n_marks - 1].counter > counter)
        t->n_marks--;
    if (t->n_marks > 0 && t->marks[t->n_marks - 1].counter == counter) return;
    if (t->n_marks == TIMELINE_MARKS_MAX) remove_closest_mark(t);
    t->marks[t->n_marks++] = (struct timeline_mark){counter, t->now};
}

/* Returns a lower bound for the time since the counter has reached this value. */
static int64_t timeline_age_ms(const struct score_timeline *t, uint64_t counter)
{
    for (uint32_t i = 0; t != NULL && i < t->n_marks; i++)
        if (t->marks[i].counter >= counter)
            return (int64_t)((t->now.ns - t->marks[i].at.ns) / NS_PER_MS);
    return 0;
}

void shard_update_score_clock(struct shard *s, struct instant now)
{
    const bool is_lfu = evict_is_lfu(s->evict.options.policy);

    if (s->evict.access_history != NULL)
        (void)history_advance(s->evict.access_history, store_key_count(s->store), now);
    if (!is_lfu && !is_lrm(s->evict.options.policy)) return;
    if (s->evict.timeline == NULL)
        s->evict.timeline = mem_alloc_zeroed(s->config.mem, sizeof *s->evict.timeline);
    if (now.ns > s->evict.timeline->now.ns) s->evict.timeline->now = now;
    add_mark(s->evict.timeline,
             is_lfu ? history_progress(s->evict.access_history) : raft_last_index(s->raft).v);
}

void score_free_timeline(struct shard *s)
{
    if (s->evict.timeline == NULL) return;
    mem_free(s->config.mem, s->evict.timeline, sizeof *s->evict.timeline);
    s->evict.timeline = NULL;
}

/* ---- scores ---- */

/* Returns DOUBLING_MS times the binary logarithm of `count`, interpolated linearly. */
static int64_t frequency_bonus_ms(uint32_t count)
{
    if (count == 0) return 0;
    const int doublings = 31 - __builtin_clz(count);

    return (doublings - 1) * DOUBLING_MS + (int64_t)(count * DOUBLING_MS >> doublings);
}

int64_t score_of_key(const struct shard *s, uint32_t hash, uint64_t rank)
{
    const enum evict_policy policy = s->evict.options.policy;

    if (policy == EVICT_VOLATILE_TTL)
        return ~rank < EVICT_SCORE_MAX ? -(int64_t)~rank : EVICT_SCORE_MIN;
    if (is_lrm(policy)) return timeline_age_ms(s->evict.timeline, ~rank);
    if (s->evict.access_history == NULL) return 0;
    if (rank == UINT32_MAX) rank = history_estimate_coldness(s->evict.access_history, hash);
    if (evict_is_lru(policy)) return (int64_t)history_idle_ms_of((uint32_t)rank);
    const struct history_use use = history_use_of(s->evict.access_history, (uint32_t)rank);
    return timeline_age_ms(s->evict.timeline, use.progress) - frequency_bonus_ms(use.count);
}
