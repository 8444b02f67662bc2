/* SPDX-License-Identifier: Apache-2.0 */
/* Quotas, stand-ins and the spread of voters over regions. See place_region.h. */
#include "meta/place_region.h"

#include "meta/record.h"
#include "meta/region_option.h"

static uint32_t least(uint32_t a, uint32_t b)
{
    return a < b ? a : b;
}

/* ---- the cluster's regions ---- */

/* Returns the region that gets the majority of the voters in a cluster with two regions,
 * or NULL if the cluster has another number of regions. */
static const struct place_region *main_region(const struct place *p, const struct meta *m)
{
    const struct meta_keyspace *k = meta_keyspace(m, KEYSPACE_DEFAULT);
    const struct place_region *largest = NULL, *home = NULL;
    uint32_t n = 0;

    for (uint32_t i = 0; i < p->n_regions; i++) {
        const struct place_region *r = &p->regions[i];
        if (r->staying == 0) continue;
        n++;
        if (largest == NULL || r->staying > largest->staying) largest = r;
        if (k != NULL && k->policy.n_regions > 0 && regions_row(&k->policy, r->name) == 0) home = r;
    }
    if (n != 2) return NULL;
    return home != NULL ? home : largest;
}

void place_regions_find(struct place *p, const struct meta *m)
{
    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct place_server *s = &p->servers[i];
        const struct bytes name = meta_text_bytes(&s->server->region);
        uint32_t at = 0;
        while (at < p->n_regions && !bytes_equal(p->regions[at].name, name))
            at++;
        if (at == p->n_regions) p->regions[p->n_regions++].name = name;
        s->region = &p->regions[at];
        s->region->active += s->active;
        s->region->staying += s->server->state != SERVER_LEAVING;
    }
    p->main_region = main_region(p, m);
}

uint32_t place_meta_voters(const struct place *p)
{
    uint32_t active = 0, spread = 0, regions = 0;

    for (uint32_t i = 0; i < p->n_regions; i++) {
        active += p->regions[i].active;
        spread += least(p->regions[i].active, 2);
        regions += p->regions[i].active > 0;
    }
    if (regions >= 3) return spread >= 5 ? 5 : 3;
    if (p->main_region != NULL && p->main_region->active < 3) return 3;
    return active >= 5 ? 5 : 3;
}

uint32_t place_region_servers(const struct meta *m, struct bytes region)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_servers; i++)
        n += m->servers[i]->state == SERVER_ACTIVE &&
             bytes_equal(meta_text_bytes(&m->servers[i]->region), region);
    return n;
}

bool place_has_home(const struct meta *m, const struct policy *policy)
{
    return policy->n_regions == 0 ||
           place_region_servers(m, bytes_of_str(policy->regions[0].name)) > 0;
}

/* ---- quotas ---- */

void place_regions_begin(struct place *p, const struct place_options *options)
{
    const struct policy *rows = options->regions;

    p->has_quotas = rows != NULL;
    p->favored = p->has_quotas || options->sites ? NULL : p->main_region;
    for (uint32_t i = 0; i < p->n_regions; i++) {
        struct place_region *r = &p->regions[i];
        r->members = r->voters = r->voters_were = 0;
        if (rows == NULL) {
            r->quota = UINT32_MAX;
            r->votes = true;
            r->rank = p->favored != NULL && r != p->favored;
            continue;
        }
        r->rank = regions_row(rows, r->name);
        const bool listed = r->rank < rows->n_regions;
        r->quota = listed ? rows->regions[r->rank].count : p->bugs.spills;
        r->votes = regions_row_votes(rows, r->rank) || (listed && p->bugs.all_vote);
    }
}

bool place_region_takes(const struct place *p, const struct place_server *s, bool voter)
{
    return !p->has_quotas ||
           (s->region->members < s->region->quota && (s->region->votes || !voter));
}

bool place_region_allows_move(const struct place *p, const struct place_server *from,
                              const struct place_server *to, bool moves_voter, bool to_is_member)
{
    if (!p->has_quotas) return true;
    if (to->region->quota == 0 || (moves_voter && !to->region->votes)) return false;
    return to->region == from->region || to_is_member;
}

uint32_t place_regions_seats(const struct place *p, uint32_t *alive)
{
    uint32_t seats = 0, may_stand_in = 0, misplaced = 0;

    *alive = 0;
    for (uint32_t i = 0; i < p->n_regions; i++) {
        const struct place_region *r = &p->regions[i];
        const uint32_t quota = r->votes ? r->quota : 0;
        const uint32_t filled = least(quota, r->candidates.all);
        const uint32_t possible = least(quota, r->active);
        const uint32_t surplus = r->candidates.voters - least(quota, r->candidates.voters);
        seats += filled;
        *alive += least(quota, r->candidates.alive);
        misplaced += surplus;
        if (possible > filled) may_stand_in += possible - filled;
        if (r->name.len == 0) may_stand_in += surplus;
    }
    return seats == 0 ? misplaced : seats + least(misplaced, may_stand_in);
}

/* ---- the skew ---- */

/* Returns how much the n-th voter in region `r` adds to the skew. */
static uint32_t cost_of(const struct place *p, const struct place_region *r, uint32_t n)
{
    return p->bugs.unspread || (r == p->favored && n <= p->majority) ? 0 : n;
}

uint32_t place_region_cost(const struct place *p, const struct place_server *s)
{
    return cost_of(p, s->region, s->region->voters + 1);
}

uint32_t place_regions_skew(const struct place *p, bool previous)
{
    uint32_t skew = 0;

    for (uint32_t i = 0; i < p->n_regions; i++) {
        const struct place_region *r = &p->regions[i];
        for (uint32_t n = previous ? r->voters_were : r->voters; n > 0; n--)
            skew += cost_of(p, r, n);
    }
    return skew;
}

int32_t place_region_gain(const struct place *p, const struct place_server *from,
                          const struct place_server *to)
{
    if (from->region == to->region) return 0;
    return (int32_t)cost_of(p, from->region, from->region->voters) -
           (int32_t)place_region_cost(p, to);
}
