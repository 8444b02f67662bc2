/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the regions and the links of a run. See distance.h. */
#include "sim/world/distance.h"

#include <inttypes.h>

#include "base/hash.h"
#include "sim/world/world.h"

static const char *const region_names[NET_REGIONS_MAX] = {"eu", "us", "ap", "sa"};

static uint32_t region_of_letter(char letter)
{
    check(letter >= 'a' && letter < 'a' + NET_REGIONS_MAX);
    return (uint32_t)(letter - 'a');
}

/* Assigns the machines at random to two or three regions, using at least two of them. */
static void draw_regions(struct world *w, struct prng *p)
{
    const uint32_t n = w->plan->machines, regions = (uint32_t)prng_range(p, 2, 3);
    const uint32_t remote_machine = (uint32_t)prng_below(p, n);

    for (uint32_t i = 0; i < n; i++)
        w->net.region[i] = (uint8_t)prng_below(p, regions);
    w->net.region[remote_machine] = (uint8_t)((w->net.region[(remote_machine + 1) % n] + 1) %
                                              regions);
}

/* Returns a random link. Its round trip is 20 to 300 ms, and at least 200 ms in half of the runs.
 * One run in four has low bandwidth. */
static struct plan_link draw_link(struct prng *p)
{
    const bool has_long_rtt = prng_chance(p, 500), is_slow = prng_chance(p, 250);

    return (struct plan_link){
        .rtt_ms = (uint32_t)prng_range(p, has_long_rtt ? 200 : 20, 300),
        .mbit = (uint32_t)(is_slow ? prng_range(p, 10, 30) : prng_range(p, 100, 1000)),
    };
}

/* Returns the plan's link between the regions `a` and `b`, or `usual` if it has none. */
static struct plan_link find_planned_link(const struct plan *plan, uint32_t a, uint32_t b,
                                          struct plan_link usual)
{
    for (uint32_t i = 0; i < PLAN_LINKS_MAX && plan->links[i].between != NULL; i++) {
        const uint32_t x = region_of_letter(plan->links[i].between[0]);
        const uint32_t y = region_of_letter(plan->links[i].between[1]);
        if ((x == a && y == b) || (x == b && y == a)) return plan->links[i];
    }
    return usual;
}

static bool region_has_machine(const struct world *w, uint32_t region)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->net.region[i] == region) return true;
    return false;
}

static void set_links(struct world *w, const struct distance_options *options, struct prng *p)
{
    const bool is_drawn = w->plan->link.rtt_ms == 0;
    const struct plan_link usual = is_drawn ? draw_link(p) : w->plan->link;

    for (uint32_t a = 0; a < NET_REGIONS_MAX; a++) {
        for (uint32_t b = a + 1; b < NET_REGIONS_MAX; b++) {
            if (!region_has_machine(w, a) || !region_has_machine(w, b)) continue;
            struct plan_link link = find_planned_link(w->plan, a, b, usual);
            /* Vary the random round trips by at most a factor of 2, so that a detour through a
             * third region is never shorter. */
            if (is_drawn && b > 1)
                link.rtt_ms = (uint32_t)prng_range(p, (link.rtt_ms + 1) / 2, link.rtt_ms);
            if (options->has_rtt) link.rtt_ms = options->rtt_ms;
            if (options->has_mbit) link.mbit = options->mbit;
            net_set_link(&w->net, a, b, link.rtt_ms * NS_PER_MS, link.mbit);
            world_log(w, "link between %s and %s: round trip %u ms, %u Mbit/s", region_names[a],
                      region_names[b], link.rtt_ms, link.mbit);
        }
    }
}

static bool has_distance(const struct world *w, const struct distance_options *options)
{
    if (options->has_rtt) return options->rtt_ms > 0;
    return options->has_mbit || w->plan->link.rtt_ms > 0 || w->seed >= DISTANT_SEEDS_FIRST;
}

void distance_set_up(struct world *w, const struct distance_options *options)
{
    const struct plan *plan = w->plan;
    struct prng p = prng_for_stream(w->seed, PRNG_LIMITS + 70);
    const bool is_distant = has_distance(w, options) && plan->machines > 1;

    if (plan->regions == NULL && !is_distant) return;
    check(plan->regions == NULL || strlen(plan->regions) == plan->machines);
    if (plan->regions == NULL) draw_regions(w, &p);
    /* Operators need not name their regions, so some runs start without --region. */
    const bool is_named = plan->regions != NULL || prng_chance(&p, 750);
    for (uint32_t i = 0; i < plan->machines; i++) {
        if (plan->regions != NULL) w->net.region[i] = (uint8_t)region_of_letter(plan->regions[i]);
        const char *name = region_names[w->net.region[i]];
        if (is_named) w->machines[i].region = name;
        world_log(w, "%s is in region %s%s", w->machines[i].name, name,
                  is_named ? "" : ", but has no --region");
    }
    if (is_distant) set_links(w, options, &p);
}

uint64_t distance_batch_seed(const struct plan *plan, uint64_t seed)
{
    /* Of each pair of seeds, one is mapped to a run with several regions. Alternate between the odd
     * and the even seed, because many other choices depend on whether a seed is even. */
    const uint64_t parity = seed + (seed + 1) / 2 + hash64(bytes_of_str(plan->name));

    return seed < DISTANT_SEEDS_FIRST && parity % 2 == 0 ? seed + DISTANT_SEEDS_FIRST : seed;
}

uint64_t distance_rtt_ns(const struct world *w)
{
    uint64_t longest = 0;

    for (uint32_t a = 0; a < NET_REGIONS_MAX; a++)
        for (uint32_t b = 0; b < NET_REGIONS_MAX; b++)
            if (w->net.links[a][b].rtt_ns > longest) longest = w->net.links[a][b].rtt_ns;
    return longest;
}

uint64_t distance_bytes_sent(const struct world *w, char from, char to)
{
    return w->net.links[region_of_letter(from)][region_of_letter(to)].carried_bytes;
}

void distance_log_traffic(struct world *w)
{
    for (uint32_t a = 0; a < NET_REGIONS_MAX; a++)
        for (uint32_t b = 0; b < NET_REGIONS_MAX; b++)
            if (w->net.links[a][b].carried_bytes > 0)
                world_log(w, "%" PRIu64 " bytes were sent from %s to %s",
                          w->net.links[a][b].carried_bytes, region_names[a], region_names[b]);
}
