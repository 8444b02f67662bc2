/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the round-trip time to each other server. See rtt.h. */
#include "base/rtt.h"

/* The fastest of `n` consecutive samples. */
struct sample_period {
    uint64_t fastest_ns;
    uint32_t n;
};

struct rtt_samples {
    uint32_t path;
    struct sample_period current, previous;
    /* The latest samples, if all of them took more than twice the estimate. */
    struct sample_period slow;
};

static void add_to_period(struct sample_period *p, uint64_t ns)
{
    if (p->n == 0 || ns < p->fastest_ns) p->fastest_ns = ns;
    p->n++;
}

static uint64_t estimate_ns(const struct rtt_samples *s)
{
    const bool previous_is_faster = s->previous.n > 0 &&
                                    s->previous.fastest_ns < s->current.fastest_ns;

    return previous_is_faster ? s->previous.fastest_ns : s->current.fastest_ns;
}

static void add_sample(struct rtt_samples *s, uint64_t ns)
{
    if (s->current.n > 0 && ns > 2 * estimate_ns(s))
        add_to_period(&s->slow, ns);
    else
        s->slow = (struct sample_period){0};
    if (s->slow.n == RTT_SLOW_SAMPLES) {
        *s = (struct rtt_samples){.path = s->path, .current = s->slow};
        return;
    }
    if (s->current.n == RTT_PERIOD_SAMPLES) {
        s->previous = s->current;
        s->current = (struct sample_period){0};
    }
    add_to_period(&s->current, ns);
}

static void update_max_estimate(struct rtt_table *t)
{
    uint64_t at = 0, key;
    void *value;

    t->max_ns = 0;
    while (hmap_next(&t->by_server, &at, &key, &value))
        if (estimate_ns(value) > t->max_ns) t->max_ns = estimate_ns(value);
}

struct rtt_table rtt_table_new(struct mem *mem)
{
    return (struct rtt_table){.by_server = hmap_new(mem)};
}

void rtt_table_free(struct rtt_table *t)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&t->by_server, &at, &key, &value))
        mem_free(t->by_server.mem, value, sizeof(struct rtt_samples));
    hmap_free(&t->by_server);
    t->max_ns = 0;
}

void rtt_add_sample(struct rtt_table *t, struct server_id id, uint32_t path, uint64_t ns)
{
    struct rtt_samples *s = hmap_find(&t->by_server, id.v);

    if (s == NULL) {
        s = mem_alloc_zeroed(t->by_server.mem, sizeof *s);
        hmap_put(&t->by_server, id.v, s);
    }
    const uint64_t before_ns = estimate_ns(s);
    if (s->path != path) *s = (struct rtt_samples){.path = path};
    /* An estimate of 0 would mean that the round-trip time is unknown. */
    add_sample(s, ns == 0 ? 1 : ns < RTT_MAX_NS ? ns : RTT_MAX_NS);
    const uint64_t after_ns = estimate_ns(s);
    /* Recomputing the maximum over all servers is needed only if the highest estimate has
     * decreased. */
    if (after_ns >= t->max_ns)
        t->max_ns = after_ns;
    else if (before_ns == t->max_ns)
        update_max_estimate(t);
}

void rtt_remove_server(struct rtt_table *t, struct server_id id)
{
    struct rtt_samples *s = hmap_remove(&t->by_server, id.v);

    if (s == NULL) return;
    mem_free(t->by_server.mem, s, sizeof *s);
    update_max_estimate(t);
}

uint64_t rtt_estimate_ns(const struct rtt_table *t, struct server_id id)
{
    const struct rtt_samples *s = t == NULL ? NULL : hmap_find(&t->by_server, id.v);

    return s == NULL ? 0 : estimate_ns(s);
}

uint64_t rtt_max_estimate_ns(const struct rtt_table *t, const struct server_id *ids, uint32_t n)
{
    uint64_t max_ns = 0;

    for (uint32_t i = 0; i < n; i++) {
        const uint64_t ns = rtt_estimate_ns(t, ids[i]);
        if (ns > max_ns) max_ns = ns;
    }
    return max_ns;
}
