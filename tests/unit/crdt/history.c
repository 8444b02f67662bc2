/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and enumerates the histories of writes that history.h describes. */
#include "crdt/history.h"

#include "base/check.h"

static int64_t time_seen(const struct history *h, writes set)
{
    int64_t time = 0;

    for (uint32_t i = 0; i < h->n; i++)
        if (has(set, i) && h->at[i].time > time) time = h->at[i].time;
    return time;
}

uint32_t history_write(struct history *h, uint32_t site, uint32_t kind, int64_t time)
{
    const int64_t after = time_seen(h, h->heard[site]) + 1;
    struct event w = {.site = site, .kind = kind, .past = h->heard[site]};

    check(h->n < WRITES_MAX && site < SITES_MAX);
    w.dot = (struct dot){(uint64_t)(site + 1) << 32 | 7, 1};
    for (uint32_t i = 0; i < h->n; i++)
        w.dot.n += h->at[i].site == site;
    w.time = time > after ? time : after;
    h->heard[site] |= only(h->n);
    h->at[h->n] = w;
    return h->n++;
}

void history_hear(struct history *h, uint32_t site, writes heard)
{
    h->heard[site] |= heard;
}

void history_hear_all(struct history *h)
{
    for (uint32_t site = 0; site < SITES_MAX; site++)
        h->heard[site] = all_of(h);
}

void history_vector(const struct history *h, writes set, struct version_vector *out)
{
    out->n = 0;
    for (uint32_t i = 0; i < h->n; i++)
        if (has(set, i)) version_vector_advance(out, h->at[i].dot);
}

static bool is_closed(const struct history *h, writes set)
{
    for (uint32_t i = 0; i < h->n; i++)
        if (has(set, i) && (h->at[i].past & ~set) != 0) return false;
    return true;
}

uint32_t history_closed(const struct history *h, writes base, writes out[])
{
    uint32_t n = 0;

    for (writes set = 0; set <= all_of(h); set++)
        if ((set & base) == base && is_closed(h, set)) out[n++] = set;
    return n;
}

uint32_t history_next(const struct history *h, writes heard, writes left, uint64_t turn)
{
    uint32_t possible[WRITES_MAX], n = 0;

    for (uint32_t i = 0; i < h->n; i++)
        if (has(left, i) && (h->at[i].past & ~heard) == 0) possible[n++] = i;
    check(n > 0);
    return possible[turn % n];
}

void history_each(const struct history *h, uint32_t n, uint32_t kinds, uint32_t clocks,
                  history_look *look, void *ctx)
{
    if (n == 0) {
        look(h, ctx);
        return;
    }
    for (uint32_t site = A; site <= C; site++) {
        for (writes heard = 0; heard <= all_of(h); heard++) {
            if ((heard & h->heard[site]) != h->heard[site] || !is_closed(h, heard)) continue;
            for (uint32_t i = 0; i < kinds * clocks; i++) {
                struct history next = *h;
                next.heard[site] = heard;
                history_write(&next, site, i / clocks, time_seen(h, heard) + 1 + i % clocks);
                history_each(&next, n - 1, kinds, clocks, look, ctx);
            }
        }
    }
}

struct history history_random(struct prng *p, uint32_t n, uint32_t kinds)
{
    struct history h = {.sites = (uint32_t)prng_range(p, 2, SITES_MAX)};

    while (h.n < n) {
        const uint32_t site = (uint32_t)prng_below(p, h.sites);
        if (prng_chance(p, 500))
            history_hear(&h, site, h.heard[prng_below(p, h.sites)]);
        else
            history_write(&h, site, (uint32_t)prng_below(p, kinds),
                          (int64_t)(h.n + prng_below(p, 6)));
    }
    return h;
}
