/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the voters, learners and preferred leader of a shard. place.h describes the
 * rules. */
#include "meta/place.h"

#include "base/check.h"
#include "meta/place_region.h"
#include "meta/record.h"

enum place_role { ROLE_NONE = 0, ROLE_LEARNER, ROLE_VOTER };

/* The order of preference in which servers are chosen as voters or learners of a shard.
 * Lower tiers are chosen first. */
enum tier {
    TIER_VOTER, /* The server is already a voter of the shard. */
    /* The server already has a replica of the shard, so no data must be copied. */
    TIER_LEARNER,
    TIER_NEW,
    /* A long unreachable (lost) server, which keeps its replica only until a replacement
     * is available. A new shard also puts other unreachable servers in this tier. */
    TIER_LOST,
    /* A server that is being drained or removed, which stays a voter only until a
     * replacement is available. */
    TIER_LEAVING,
    TIER_MISPLACED, /* A voter that REGIONS does not allow (place_region.h). */
    TIER_OUT,
};

static struct place_server *find(const struct place *p, struct server_id id)
{
    uint32_t lo = 0, hi = p->n_servers;

    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo) / 2;
        if (p->servers[mid].server->id.v < id.v)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo < p->n_servers && p->servers[lo].server->id.v == id.v ? &p->servers[lo] : NULL;
}

/* Returns the zone index of a server, which is the index of the first server in the same
 * zone. */
static uint32_t zone_of(const struct place *p, uint32_t server)
{
    const struct bytes zone = meta_text_bytes(&p->servers[server].server->zone);

    for (uint32_t i = 0; i < server && zone.len > 0; i++)
        if (p->servers[i].region == p->servers[server].region &&
            bytes_equal(meta_text_bytes(&p->servers[i].server->zone), zone))
            return i;
    return server;
}

static void count_replicas(struct place *p, const struct server_id *ids, uint8_t n)
{
    for (uint8_t i = 0; i < n; i++) {
        struct place_server *s = find(p, ids[i]);
        if (s != NULL) s->replicas++;
    }
}

static uint32_t fewest_replicas(const struct place *p)
{
    uint32_t fewest = UINT32_MAX - 1;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct place_server *s = &p->servers[i];
        if (s->active && s->alive && s->replicas < fewest) fewest = s->replicas;
    }
    return fewest;
}

struct place place_new(const struct meta *m, const struct meta_judge *judge)
{
    struct place p = {.mem = m->mem, .judge = judge, .n_servers = m->n_servers};

    p.servers = mem_alloc_zeroed(p.mem, p.n_servers * sizeof *p.servers);
    p.zones = mem_alloc_zeroed(p.mem, p.n_servers * sizeof *p.zones);
    p.regions = mem_alloc_zeroed(p.mem, p.n_servers * sizeof *p.regions);
    p.replicas_max = m->cluster.feature >= META_FEATURE_REGIONS ? META_REPLICAS_MAX
                                                                : META_REPLICAS_LEVEL_3_MAX;
    if (judge != NULL) p.bugs = judge->bugs;
    for (uint32_t i = 0; i < p.n_servers; i++) {
        const struct meta_server *s = m->servers[i];
        const enum meta_health health = judge == NULL ? HEALTH_ALIVE
                                                      : judge->health(judge->ctx, s->id);
        p.servers[i].server = s;
        p.servers[i].active = s->state == SERVER_ACTIVE;
        p.servers[i].alive = health == HEALTH_ALIVE;
        p.servers[i].lost = health == HEALTH_LOST;
        p.servers[i].unfit = judge != NULL && judge->unfit != NULL &&
                             judge->unfit(judge->ctx, s->id);
    }
    place_regions_find(&p, m);
    for (uint32_t i = 0; i < p.n_servers; i++)
        p.servers[i].zone = zone_of(&p, i);
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct meta_shard *s = m->shards[i];
        if (s->group.v == META_GROUP) continue;
        count_replicas(&p, s->voters, s->n_voters);
        count_replicas(&p, s->learners, s->n_learners);
        struct place_server *lead = find(&p, s->lead);
        if (lead != NULL) lead->leads++;
    }
    p.fewest_replicas = fewest_replicas(&p);
    return p;
}

void place_free(struct place *p)
{
    mem_free(p->mem, p->servers, p->n_servers * sizeof *p->servers);
    mem_free(p->mem, p->zones, p->n_servers * sizeof *p->zones);
    mem_free(p->mem, p->regions, p->n_servers * sizeof *p->regions);
    *p = (struct place){.mem = p->mem};
}

/* ---- candidates ---- */

/* Returns the tier of a server as a voter, without regard to the quota of its region. */
static enum tier candidate_tier(const struct place *p, const struct place_server *s)
{
    if (!s->active) {
        if (s->was != ROLE_VOTER || s->server->shrink) return TIER_OUT;
        return TIER_LEAVING;
    }
    if (s->was == ROLE_VOTER) return s->lost && !p->keep_lost ? TIER_LOST : TIER_VOTER;

    /* A new voter must catch up before the membership can change, so an unreachable
     * server would block the change. A new shard has no data to catch up on, so it
     * accepts an unreachable voter instead of starting with fewer replicas. */
    if (!s->alive) return p->begins ? TIER_LOST : TIER_OUT;
    return s->was == ROLE_LEARNER ? TIER_LEARNER : TIER_NEW;
}

static enum tier voter_tier(const struct place *p, const struct place_server *s)
{
    const enum tier tier = candidate_tier(p, s);

    if (tier == TIER_OUT || place_region_takes(p, s, true)) return tier;
    if (s->was != ROLE_VOTER) return TIER_OUT;
    return s->region->name.len == 0 ? TIER_LEAVING : TIER_MISPLACED;
}

static enum tier learner_tier(const struct place *p, const struct place_server *s)
{
    if (!s->active || !place_region_takes(p, s, false)) return TIER_OUT;
    if (s->was != ROLE_NONE) return s->lost && !p->keep_lost ? TIER_LOST : TIER_LEARNER;
    return s->alive ? TIER_NEW : TIER_OUT;
}

/* Returns whether another server in the same zone as `s` has already been chosen as a
 * voter of the shard that is being placed. */
static bool zone_has_voter(const struct place *p, const struct place_server *s)
{
    return p->zones[s->zone].is > (s->is == ROLE_VOTER);
}

static void role_set(struct place *p, struct place_server *s, enum place_role role)
{
    struct place_zone *zone = &p->zones[s->zone];

    if (s->is == ROLE_VOTER && --zone->is == 0) p->zones_are--;
    if (role == ROLE_VOTER && zone->is++ == 0) p->zones_are++;
    s->region->members += role != ROLE_NONE;
    s->region->members -= s->is != ROLE_NONE;
    s->region->voters += role == ROLE_VOTER;
    s->region->voters -= s->is == ROLE_VOTER;
    s->is = (uint8_t)role;
}

/* Returns whether server `a` is a better choice than `b` for a new replica. The caller
 * tries servers in id order and passes the earlier one as `b`, so returning false on a
 * tie prefers the lower id. */
static bool goes_before(const struct place *p, const struct place_server *a,
                        const struct place_server *b)
{
    const bool crowded_a = zone_has_voter(p, a), crowded_b = zone_has_voter(p, b);
    const uint32_t cost_a = place_region_cost(p, a), cost_b = place_region_cost(p, b);

    /* Prefer a reachable server even over a server in a zone without voters, because
     * unreachable voters cannot help to form a majority. */
    if (a->alive != b->alive) return a->alive;
    if (a->leader != b->leader) return a->leader;
    if (a->named != b->named) return a->named;
    if (cost_a != cost_b) return cost_a < cost_b;
    if (crowded_a != crowded_b) return crowded_b;
    return a->replicas < b->replicas;
}

/* Returns the best server for the next replica of the shard that is being placed, or NULL
 * if none is left. Servers that have already been chosen are skipped. `tier_of` ranks the
 * servers. */
static struct place_server *best(const struct place *p,
                                 enum tier (*tier_of)(const struct place *p,
                                                      const struct place_server *s))
{
    struct place_server *found = NULL;
    enum tier found_tier = TIER_OUT;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct place_server *s = &p->servers[i];
        const enum tier tier = tier_of(p, s);
        if (s->is != ROLE_NONE || tier == TIER_OUT) continue;
        if (tier > found_tier) continue;
        if (tier == found_tier && !goes_before(p, s, found)) continue;
        found = s;
        found_tier = tier;
    }
    return found;
}

uint32_t place_voters(uint32_t servers, uint32_t replicas, bool sites)
{
    const uint32_t n = servers < replicas ? servers : replicas;

    if (sites) return n;
    return n >= 5 ? 5 : n >= 3 ? 3 : n > 0;
}

struct place_options place_options_of(const struct policy *policy)
{
    return (struct place_options){
        .replicas = policy->replicas,
        .learners = policy->learners,
        .regions = policy->n_regions > 0 ? policy : NULL,
        .one_voter = policy->mode == MODE_PRIMARY && policy->failover == FAILOVER_MANUAL,
        .sites = policy->mode == MODE_MULTI,
        .accepts = policy->mode == MODE_PAXOS,
    };
}

/* Returns whether server `s` is being drained or removed and its designated replacement
 * is reachable. When counting the servers that could be voters, `s` and its replacement
 * then count as one server. */
static bool has_given_seat(const struct place *p, const struct place_server *s)
{
    const struct place_server *next = s->active ? NULL : find(p, s->server->successor);

    return next != NULL && next->active && next->alive &&
           (!p->has_quotas || next->region == s->region);
}

static uint32_t voters_wanted(struct place *p, const struct place_options *options)
{
    uint32_t alive;

    for (uint32_t i = 0; i < p->n_regions; i++)
        p->regions[i].candidates = (struct place_candidates){0};
    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct place_server *s = &p->servers[i];
        if (candidate_tier(p, s) == TIER_OUT || has_given_seat(p, s)) continue;
        s->region->candidates.all++;
        s->region->candidates.alive += s->alive;
        s->region->candidates.voters += s->was == ROLE_VOTER;
    }
    uint32_t n = place_regions_seats(p, &alive);
    /* Start a new MODE multi shard on reachable servers only. An unreachable replica of
     * such a shard would never be replaced automatically, and its server can still get a
     * replica later. */
    if (options->sites && p->begins && alive > 0) n = alive;
    uint32_t voters = place_voters(n, options->one_voter ? 1 : options->replicas, options->sites);
    /* A new shard may get unreachable servers as voters. Reduce its number of voters,
     * keeping the number odd, until the reachable servers are a majority of the
     * voters. */
    while (p->begins && alive > 0 && alive <= voters / 2)
        voters -= 2;
    return voters;
}

/* ---- placing one shard ---- */

static bool role_put(struct place *p, struct server_id id, enum place_role role)
{
    struct place_server *at = find(p, id);

    /* The shard's record lists a server that is no longer in the cluster. */
    if (at == NULL) return false;
    at->was = (uint8_t)role;
    at->region->voters_were += role == ROLE_VOTER;
    if (role == ROLE_VOTER && p->zones[at->zone].was++ == 0) p->zones_were++;
    struct place_server *next = at->active ? NULL : find(p, at->server->successor);
    if (next != NULL) next->named = true;
    return true;
}

static struct server_id leader_of(const struct place *p, const struct meta_shard *s)
{
    const struct server_id unknown = {0};

    return p->judge == NULL ? unknown : p->judge->leader(p->judge->ctx, s->group);
}

/* Records in `p` which servers are currently voters and learners of shard `s`. Returns
 * false if a member has left the cluster. */
static bool roles_of(struct place *p, const struct place_options *options,
                     const struct meta_shard *s)
{
    const struct server_id leader = leader_of(p, s);
    bool all_known = true;

    place_regions_begin(p, options);
    p->majority = s->n_voters / 2u + 1;
    p->keep_lost = false;
    p->zones_were = p->zones_are = 0;
    for (uint32_t i = 0; i < p->n_servers; i++) {
        p->zones[i] = (struct place_zone){0};
        p->servers[i].was = p->servers[i].is = ROLE_NONE;
        p->servers[i].named = false;
        p->servers[i].leader = p->servers[i].server->id.v == leader.v;
    }
    for (uint8_t i = 0; i < s->n_voters; i++)
        all_known &= role_put(p, s->voters[i], ROLE_VOTER);
    for (uint8_t i = 0; i < s->n_learners; i++)
        all_known &= role_put(p, s->learners[i], ROLE_LEARNER);
    return all_known;
}

static void choose(struct place *p, const struct place_options *options)
{
    const uint32_t voters = voters_wanted(p, options);
    uint32_t learners = options->sites ? 0 : options->replicas - voters + options->learners;

    /* The quotas limit the learners. A stand-in does not use up a learner's place. */
    if (p->has_quotas && !options->sites) learners = p->replicas_max;
    p->majority = voters / 2 + 1;
    for (uint32_t i = 0; i < p->n_servers; i++)
        role_set(p, &p->servers[i], ROLE_NONE);
    for (uint32_t i = 0; i < voters; i++)
        role_set(p, best(p, voter_tier), ROLE_VOTER);
    if (learners > p->replicas_max - voters) learners = p->replicas_max - voters;
    for (uint32_t i = 0; i < learners; i++) {
        struct place_server *s = best(p, learner_tier);
        if (s == NULL) break;
        role_set(p, s, ROLE_LEARNER);
    }
}

/* Returns whether the planned replacement of voters on lost (long unreachable) servers
 * should be postponed, for one of these reasons:
 *  - Fewer zones would have voters.
 *  - The voters would be spread less evenly over the regions.
 *  - The remaining voters are no majority, and cannot commit the membership change. */
static bool replacing_harms(const struct place *p)
{
    uint32_t voters = 0, planned = 0, lost = 0;
    bool replaced = false;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct place_server *s = &p->servers[i];
        planned += s->is == ROLE_VOTER;
        if (s->was != ROLE_VOTER) continue;
        voters++;
        lost += s->lost;
        replaced |= s->lost && s->active && s->is != ROLE_VOTER;
    }
    if (!replaced) return false;
    if (planned == voters && place_regions_skew(p, false) > place_regions_skew(p, true))
        return true;
    return p->zones_are < p->zones_were || lost > (voters - 1) / 2;
}

static bool leads_before(const struct place_server *a, const struct place_server *b)
{
    if (a->region->rank != b->region->rank) return a->region->rank < b->region->rank;
    return a->unfit == b->unfit ? a->leads < b->leads : b->unfit;
}

static void choose_founder(struct place *p, struct meta_shard *s)
{
    struct place_server *found = NULL;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct place_server *at = &p->servers[i];
        if (at->is != ROLE_VOTER) continue;
        if (found == NULL || at->alive > found->alive ||
            (at->alive == found->alive && leads_before(at, found)))
            found = at;
    }
    check(found != NULL);
    found->leads++;
    s->founder = s->lead = found->server->id;
}

static bool is_voter(const struct meta_shard *s, struct server_id id)
{
    for (uint8_t i = 0; i < s->n_voters; i++)
        if (s->voters[i].v == id.v) return true;
    return false;
}

/* Fills next->old, the list of former members in the shard's new record `next`. The list
 * gets the servers that may hold a replica according to the previous record `before` but
 * are not members in `next`. If `all` is set, as in MODE paxos, the list instead gets all previous
 * voters. A learner has no data in that mode, and must not count in a quorum. */
static void note_old(const struct place *p, const struct meta_shard *before, bool all,
                     struct meta_shard *next)
{
    next->n_old = 0;
    /* The meta shard lists no former members, because every server keeps a replica of
     * that shard. */
    if (next->group.v == META_GROUP) return;
    for (uint32_t i = 0; i < p->n_servers && next->n_old < p->replicas_max; i++) {
        const struct server_id id = p->servers[i].server->id;
        if (all ? is_voter(before, id)
                : meta_server_may_have(before, id) && !meta_server_has(next, id))
            next->old[next->n_old++] = id;
    }
}

/* Writes the voters and learners that were chosen in `p` into the shard record `s`, as
 * its new desired membership. */
static void put_members(struct place *p, const struct place_options *options, struct meta_shard *s)
{
    struct meta_shard next = *s;

    next.n_voters = next.n_learners = 0;
    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct place_server *at = &p->servers[i];
        if (at->is == ROLE_VOTER) next.voters[next.n_voters++] = at->server->id;
        if (at->is == ROLE_LEARNER) next.learners[next.n_learners++] = at->server->id;
        if (s->group.v == META_GROUP) continue;
        at->replicas += at->is != ROLE_NONE;
        at->replicas -= at->was != ROLE_NONE;
    }
    if (next.founder.v == 0) {
        choose_founder(p, &next);
    } else {
        next.version++;
        next.settled = false;
    }
    note_old(p, s, options->accepts, &next);
    *s = next;
}

/* Returns whether the MODE multi shard that is being placed keeps at least one of its
 * present replicas, on a reachable server other than `but`. */
static bool site_stays(const struct place *p, const struct place_server *but)
{
    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct place_server *s = &p->servers[i];
        if (s != but && s->alive && s->was == ROLE_VOTER && s->is == ROLE_VOTER) return true;
    }
    return false;
}

/* Adds the present sites of a MODE multi shard to the planned ones. If the record cannot
 * list them all, a settled shard keeps only one reachable site, which is enough to fill
 * the new ones. */
static void keep_sites(struct place *p, bool settled)
{
    struct place_server *kept = NULL, *added = NULL;
    uint32_t planned = 0, all = 0;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct place_server *s = &p->servers[i];
        planned += s->is == ROLE_VOTER;
        all += s->is == ROLE_VOTER || s->was == ROLE_VOTER;
        if (s->was == ROLE_VOTER && s->alive) kept = s;
        if (s->was != ROLE_VOTER && s->is == ROLE_VOTER) added = s;
    }
    if (all > p->replicas_max && settled && kept != NULL && added != NULL) {
        if (planned == p->replicas_max) role_set(p, added, ROLE_NONE);
        role_set(p, kept, ROLE_VOTER);
        return;
    }
    for (uint32_t i = 0; i < p->n_servers; i++)
        if (p->servers[i].was == ROLE_VOTER) role_set(p, &p->servers[i], ROLE_VOTER);
}

static bool all_stay(const struct place *p, const struct server_id *ids, uint8_t n)
{
    for (uint8_t i = 0; i < n; i++) {
        const struct place_server *s = find(p, ids[i]);
        if (s == NULL || !s->active || s->lost) return false;
    }
    return true;
}

bool place_is_complete(const struct place *p, const struct place_options *options,
                       const struct meta_shard *s)
{
    const uint32_t wanted = options->one_voter ? 1 : options->replicas;
    const uint32_t voters = place_voters(wanted, wanted, options->sites);
    const uint32_t learners = options->sites ? 0 : options->replicas - voters + options->learners;

    return options->regions == NULL && s->founder.v != 0 && s->n_voters == voters &&
           s->n_learners == learners && voters + learners <= p->replicas_max &&
           all_stay(p, s->voters, s->n_voters) && all_stay(p, s->learners, s->n_learners);
}

bool place_shard(struct place *p, const struct place_options *options, struct meta_shard *s)
{
    if (options->accepts && s->founder.v != 0 && !s->settled) return false;

    bool changed = !roles_of(p, options, s);
    uint32_t voters = 0;

    p->begins = s->founder.v == 0;
    p->keep_lost = options->sites;
    choose(p, options);
    if (replacing_harms(p)) {
        p->keep_lost = true;
        choose(p, options);
    }
    if (options->sites && !(s->settled && site_stays(p, NULL))) keep_sites(p, s->settled);
    for (uint32_t i = 0; i < p->n_servers; i++) {
        changed |= p->servers[i].was != p->servers[i].is;
        voters += p->servers[i].is == ROLE_VOTER;
    }

    /* Leave the shard's record unchanged if the planned members equal the current
     * members, or if the plan has no voters or too many. */
    if (!changed || voters == 0 || voters > p->replicas_max) return false;
    put_members(p, options, s);
    if (options->sites || options->accepts) s->lead.v = 0;
    return true;
}

/* ---- optional moves ---- */

struct move {
    /* The servers from which and to which a replica would move. NULL if no useful move
     * was found. */
    struct place_server *from, *to;
    /* Number of zones that would have a voter of the shard after the move. */
    uint32_t zones;
    int32_t gain; /* How much the move would improve the spread over regions. */
};

static void swap_roles(struct place *p, struct place_server *a, struct place_server *b)
{
    const enum place_role is = a->is;

    role_set(p, a, b->is);
    role_set(p, b, is);
}

static bool is_better(const struct move *a, const struct move *b)
{
    if (b->to == NULL) return true;
    if (a->gain != b->gain) return a->gain > b->gain;
    if (a->zones != b->zones) return a->zones > b->zones;
    if (a->from->replicas != b->from->replicas) return a->from->replicas > b->from->replicas;
    return a->to->replicas < b->to->replicas;
}

/* Fills in the effects of `move`, and returns whether the move is allowed and improves
 * the placement of shard `s`. */
static bool is_useful(struct place *p, const struct meta_shard *s, struct move *move)
{
    struct place_server *from = move->from, *to = move->to;
    const bool votes = from->is == ROLE_VOTER;
    const uint32_t zones = p->zones_are;

    if (!to->active || !to->alive || to->is >= from->is) return false;
    if (!place_region_allows_move(p, from, to, votes, to->is != ROLE_NONE)) return false;
    move->gain = votes ? place_region_gain(p, from, to) : 0;
    swap_roles(p, from, to);
    move->zones = p->zones_are;
    swap_roles(p, from, to);
    if (move->gain != 0) return move->gain > 0;
    if (move->zones != zones) return move->zones > zones;
    return to->is == ROLE_NONE && s->group.v != META_GROUP && from->replicas >= to->replicas + 2;
}

bool place_is_balanced(const struct place *p, const struct place_options *options,
                       const struct meta_shard *s)
{
    uint32_t zones[META_REPLICAS_MAX];

    if (p->n_regions > 1 || options->regions != NULL) return false;
    for (uint32_t i = 0; i < (uint32_t)s->n_voters + s->n_learners; i++) {
        const bool votes = i < s->n_voters;
        const struct place_server *at = find(p,
                                             votes ? s->voters[i] : s->learners[i - s->n_voters]);
        if (at == NULL || at->replicas > p->fewest_replicas + 1) return false;
        if (!votes) continue;
        for (uint32_t k = 0; k < i; k++)
            if (zones[k] == at->zone) return false;
        zones[i] = at->zone;
    }
    return true;
}

bool place_improve(struct place *p, const struct place_options *options, struct meta_shard *s)
{
    struct move found = {.to = NULL};

    (void)roles_of(p, options, s);
    for (uint32_t i = 0; i < p->n_servers; i++)
        role_set(p, &p->servers[i], p->servers[i].was);

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct place_server *from = &p->servers[i];
        if (from->is == ROLE_NONE || (from->is == ROLE_VOTER && options->one_voter)) continue;
        if (options->sites && !(from->alive && site_stays(p, from))) continue;
        for (uint32_t k = 0; k < p->n_servers; k++) {
            struct move move = {.from = from, .to = &p->servers[k]};
            if (is_useful(p, s, &move) && is_better(&move, &found)) found = move;
        }
    }
    if (found.to == NULL) return false;
    swap_roles(p, found.from, found.to);
    put_members(p, options, s);
    return true;
}

bool place_lead(struct place *p, const struct place_options *options, struct meta_shard *s)
{
    const struct place_server *now = NULL;
    struct place_server *least = NULL;

    place_regions_begin(p, options);
    for (uint8_t i = 0; i < s->n_voters; i++) {
        struct place_server *at = find(p, s->voters[i]);
        if (at == NULL || !at->active) continue;
        if (at->server->id.v == s->lead.v) now = at;
        if (least == NULL || leads_before(at, least)) least = at;
    }
    if (least == NULL || now == least) return false;
    if (now != NULL && s->pinned) return false;
    if (now != NULL && now->region->rank == least->region->rank && now->leads < least->leads + 2)
        return false;
    struct place_server *before = find(p, s->lead);
    if (before != NULL) before->leads--;
    least->leads++;
    s->lead = least->server->id;
    s->pinned = false;
    return true;
}
