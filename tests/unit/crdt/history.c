/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and enumerates the histories of writes that history.h describes. */
#include "crdt/history.h"

#include "base/check.h"

static int64_t latest_timestamp(const struct history *h, write_mask set)
{
    int64_t time = 0;

    for (uint32_t i = 0; i < h->n; i++)
        if (mask_has(set, i) && h->at[i].time > time) time = h->at[i].time;
    return time;
}

uint32_t history_add_write(struct history *h, uint32_t site, uint32_t kind, int64_t time)
{
    const int64_t after = latest_timestamp(h, h->applied[site]) + 1;
    struct history_event w = {.site = site, .kind = kind, .past = h->applied[site]};

    check(h->n < WRITES_MAX && site < SITES_MAX);
    w.dot = (struct dot){(uint64_t)(site + 1) << 32 | 7, 1};
    for (uint32_t i = 0; i < h->n; i++)
        w.dot.n += h->at[i].site == site;
    w.time = time > after ? time : after;
    h->applied[site] |= mask_of(h->n);
    h->at[h->n] = w;
    return h->n++;
}

void history_deliver(struct history *h, uint32_t site, write_mask delivered)
{
    h->applied[site] |= delivered;
}

void history_deliver_all(struct history *h)
{
    for (uint32_t site = 0; site < SITES_MAX; site++)
        h->applied[site] = all_writes(h);
}

void history_vector(const struct history *h, write_mask set, struct version_vector *out)
{
    out->n = 0;
    for (uint32_t i = 0; i < h->n; i++)
        if (mask_has(set, i)) version_vector_advance(out, h->at[i].dot);
}

static bool is_closed(const struct history *h, write_mask set)
{
    for (uint32_t i = 0; i < h->n; i++)
        if (mask_has(set, i) && (h->at[i].past & ~set) != 0) return false;
    return true;
}

uint32_t history_closed_sets(const struct history *h, write_mask base, write_mask out[])
{
    uint32_t n = 0;

    for (write_mask set = 0; set <= all_writes(h); set++)
        if ((set & base) == base && is_closed(h, set)) out[n++] = set;
    return n;
}

uint32_t history_next_write(const struct history *h, write_mask applied, write_mask remaining,
                            uint64_t choice)
{
    uint32_t possible[WRITES_MAX], n = 0;

    for (uint32_t i = 0; i < h->n; i++)
        if (mask_has(remaining, i) && (h->at[i].past & ~applied) == 0) possible[n++] = i;
    check(n > 0);
    return possible[choice % n];
}

void history_enumerate(const struct history *h, uint32_t n, uint32_t kinds, uint32_t clocks,
                       history_visit_fn *visit, void *ctx)
{
    if (n == 0) {
        visit(h, ctx);
        return;
    }
    for (uint32_t site = A; site <= C; site++) {
        for (write_mask applied = 0; applied <= all_writes(h); applied++) {
            if ((applied & h->applied[site]) != h->applied[site] || !is_closed(h, applied))
                continue;
            for (uint32_t i = 0; i < kinds * clocks; i++) {
                struct history next = *h;
                next.applied[site] = applied;
                history_add_write(&next, site, i / clocks,
                                  latest_timestamp(h, applied) + 1 + i % clocks);
                history_enumerate(&next, n - 1, kinds, clocks, visit, ctx);
            }
        }
    }
}

struct history history_random(struct prng *p, uint32_t n, uint32_t kinds)
{
    struct history h = {.n_sites = (uint32_t)prng_range(p, 2, SITES_MAX)};

    while (h.n < n) {
        const uint32_t site = (uint32_t)prng_below(p, h.n_sites);
        if (prng_chance(p, 500))
            history_deliver(&h, site, h.applied[prng_below(p, h.n_sites)]);
        else
            history_add_write(&h, site, (uint32_t)prng_below(p, kinds),
                              (int64_t)(h.n + prng_below(p, 6)));
    }
    return h;
}
