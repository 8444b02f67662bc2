/* SPDX-License-Identifier: Apache-2.0 */
/* Implements state_history.h. */
#include "backup/archive/write/state_history.h"

/* Forgetting a state is safe, because an earlier one has fewer writes. */
enum { STATES_MAX = 256 };

struct recorded_state {
    int64_t commit_ms;
    struct completeness completeness;
    bool is_stored;
};

static struct recorded_state *get_states(const struct state_history *h, size_t *n)
{
    *n = h->states.len / sizeof(struct recorded_state);
    return (void *)h->states.at;
}

void state_history_add(struct state_history *h, int64_t commit_ms, bool has_changes,
                       const struct completeness *completeness)
{
    size_t n;
    const struct recorded_state *states = get_states(h, &n);
    struct recorded_state added = {commit_ms, *completeness, false};

    if (n > 0)
        completeness_raise(&added.completeness, completeness_floor_ms(&states[n - 1].completeness));
    if (n > 0 && !has_changes) {
        added.commit_ms = states[n - 1].commit_ms;
        h->states.len -= sizeof added;
    }
    buf_put(&h->states, &added, sizeof added);
}

const struct completeness *state_history_find(const struct state_history *h, int64_t time_ms)
{
    size_t n;
    const struct recorded_state *states = get_states(h, &n);

    while (n > 0 && states[n - 1].commit_ms >= time_ms)
        n--;
    return n > 0 ? &states[n - 1].completeness : NULL;
}

void state_history_store(struct state_history *h, struct generation_state *g,
                         struct segment_record stream)
{
    size_t n;
    struct recorded_state *states = get_states(h, &n);

    stream.kind = STATE_SHARD_WRITES;
    for (size_t i = 0; i < n && g->stores_completeness; i++) {
        stream.commit_ms = states[i].commit_ms;
        stream.completeness = states[i].completeness;
        if (!states[i].is_stored) segment_record_encode(&g->changes, &stream);
        states[i].is_stored = true;
    }
}

void state_history_trim(struct state_history *h, int64_t time_ms)
{
    size_t n, n_kept = 0;
    struct recorded_state *states = get_states(h, &n);

    for (size_t i = 0; i < n; i++) {
        const bool is_replaced = i + 1 < n && states[i + 1].commit_ms < time_ms;
        if (!is_replaced && (n_kept == 0 || n - i < STATES_MAX)) states[n_kept++] = states[i];
    }
    h->states.len = n_kept * sizeof *states;
}
