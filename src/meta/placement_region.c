/* SPDX-License-Identifier: Apache-2.0 */
/* Quotas, stand-ins and the spread of voters over regions. See placement_region.h. */
#include "meta/placement_region.h"

#include "base/mutation.h"
#include "meta/record.h"
#include "meta/region_option.h"

static uint32_t min_u32(uint32_t a, uint32_t b)
{
    return a < b ? a : b;
}

/* ---- the cluster's regions ---- */

/* Returns the region that gets the majority of the voters in a cluster with two regions,
 * or NULL if the cluster has another number of regions. */
static const struct placement_region *find_main_region(const struct placement *p,
                                                       const struct meta *m)
{
    const struct meta_keyspace *k = meta_keyspace(m, KEYSPACE_DEFAULT);
    const struct placement_region *largest = NULL, *home = NULL;
    uint32_t n = 0;

    for (uint32_t i = 0; i < p->n_regions; i++) {
        const struct placement_region *r = &p->regions[i];
        if (r->n_staying == 0) continue;
        n++;
        if (largest == NULL || r->n_staying > largest->n_staying) largest = r;
        if (k != NULL && k->policy.n_regions > 0 && regions_find_row(&k->policy, r->name) == 0)
            home = r;
    }
    if (n != 2) return NULL;
    return home != NULL ? home : largest;
}

void placement_find_regions(struct placement *p, const struct meta *m)
{
    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct placement_server *s = &p->servers[i];
        const struct bytes name = meta_text_bytes(&s->server->region);
        uint32_t at = 0;
        while (at < p->n_regions && !bytes_equal(p->regions[at].name, name))
            at++;
        if (at == p->n_regions) p->regions[p->n_regions++].name = name;
        s->region = &p->regions[at];
        s->region->n_active += s->active;
        s->region->n_staying += s->server->state != SERVER_LEAVING;
    }
    p->main_region = find_main_region(p, m);
}

uint32_t placement_meta_voter_count(const struct placement *p)
{
    uint32_t active = 0, spread = 0, regions = 0;

    for (uint32_t i = 0; i < p->n_regions; i++) {
        active += p->regions[i].n_active;
        spread += min_u32(p->regions[i].n_active, 2);
        regions += p->regions[i].n_active > 0;
    }
    if (regions >= 3) return spread >= 5 ? 5 : 3;
    if (p->main_region != NULL && p->main_region->n_active < 3) return 3;
    return active >= 5 ? 5 : 3;
}

uint32_t placement_count_region_servers(const struct meta *m, struct bytes region)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_servers; i++)
        n += m->servers[i]->state == SERVER_ACTIVE &&
             bytes_equal(meta_text_bytes(&m->servers[i]->region), region);
    return n;
}

bool placement_has_home_server(const struct meta *m, const struct policy *policy)
{
    return policy->n_regions == 0 ||
           placement_count_region_servers(m, bytes_of_str(policy->regions[0].name)) > 0;
}

/* ---- quotas ---- */

void placement_set_region_quotas(struct placement *p, const struct placement_options *options)
{
    const struct policy *rows = options->regions;

    p->has_quotas = rows != NULL;
    p->favored = p->has_quotas || options->is_multi ? NULL : p->main_region;
    for (uint32_t i = 0; i < p->n_regions; i++) {
        struct placement_region *r = &p->regions[i];
        r->n_members = r->n_voters = r->n_voters_before = 0;
        if (rows == NULL) {
            r->quota = UINT32_MAX;
            r->may_vote = true;
            r->rank = p->favored != NULL && r != p->favored;
            continue;
        }
        r->rank = regions_find_row(rows, r->name);
        const bool listed = r->rank < rows->n_regions;
        r->quota = listed ? rows->regions[r->rank].count : MUTATED(p->bugs.uses_unlisted_regions);
        r->may_vote = regions_row_can_vote(rows, r->rank) || (listed && MUTATED(p->bugs.all_vote));
    }
}

bool placement_region_has_quota(const struct placement *p, const struct placement_server *s,
                                bool voter)
{
    return !p->has_quotas ||
           (s->region->n_members < s->region->quota && (s->region->may_vote || !voter));
}

bool placement_regions_allow_move(const struct placement *p, const struct placement_server *from,
                                  const struct placement_server *to, bool moves_voter,
                                  bool to_is_member)
{
    if (!p->has_quotas) return true;
    if (to->region->quota == 0 || (moves_voter && !to->region->may_vote)) return false;
    return to->region == from->region || to_is_member;
}

uint32_t placement_voters_within_quotas(const struct placement *p, uint32_t *alive)
{
    uint32_t n_voters = 0, may_stand_in = 0, misplaced = 0;

    *alive = 0;
    for (uint32_t i = 0; i < p->n_regions; i++) {
        const struct placement_region *r = &p->regions[i];
        const uint32_t quota = r->may_vote ? r->quota : 0;
        const uint32_t filled = min_u32(quota, r->candidates.all);
        const uint32_t possible = min_u32(quota, r->n_active);
        const uint32_t surplus = r->candidates.voters - min_u32(quota, r->candidates.voters);
        n_voters += filled;
        *alive += min_u32(quota, r->candidates.alive);
        misplaced += surplus;
        if (possible > filled) may_stand_in += possible - filled;
        if (r->name.len == 0) may_stand_in += surplus;
    }
    return n_voters == 0 ? misplaced : n_voters + min_u32(misplaced, may_stand_in);
}

/* ---- the skew ---- */

/* Returns how much the n-th voter in region `r` adds to the skew, which measures how unevenly the
 * voters are spread over regions. */
static uint32_t nth_voter_skew(const struct placement *p, const struct placement_region *r,
                               uint32_t n)
{
    return MUTATED(p->bugs.ignores_region_spread) || (r == p->favored && n <= p->majority) ? 0 : n;
}

uint32_t placement_skew_cost(const struct placement *p, const struct placement_server *s)
{
    return nth_voter_skew(p, s->region, s->region->n_voters + 1);
}

uint32_t placement_region_skew(const struct placement *p, bool previous)
{
    uint32_t skew = 0;

    for (uint32_t i = 0; i < p->n_regions; i++) {
        const struct placement_region *r = &p->regions[i];
        for (uint32_t n = previous ? r->n_voters_before : r->n_voters; n > 0; n--)
            skew += nth_voter_skew(p, r, n);
    }
    return skew;
}

int32_t placement_skew_reduction(const struct placement *p, const struct placement_server *from,
                                 const struct placement_server *to)
{
    if (from->region == to->region) return 0;
    return (int32_t)nth_voter_skew(p, from->region, from->region->n_voters) -
           (int32_t)placement_skew_cost(p, to);
}
