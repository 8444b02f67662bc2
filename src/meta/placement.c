/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the voters, learners and preferred leader of a shard. placement.h describes the
 * rules. */
#include "meta/placement.h"

#include "base/check.h"
#include "meta/capability.h"
#include "meta/placement_region.h"
#include "meta/record.h"

enum placement_role { ROLE_NONE = 0, ROLE_LEARNER, ROLE_VOTER };

/* The order of preference in which servers are chosen as voters or learners of a shard.
 * Lower tiers are chosen first. */
enum candidate_tier {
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
    TIER_MISPLACED, /* A voter that REGIONS does not allow (placement_region.h). */
    TIER_INELIGIBLE,
};

static struct placement_server *find_placement_server(const struct placement *p,
                                                      struct server_id id)
{
    const uint32_t at = meta_server_index(p->meta, id);

    return at < p->n_servers ? &p->servers[at] : NULL;
}

/* Returns the zone index of a server, which is the index of the first server in the same
 * zone. */
static uint32_t find_zone_index(const struct placement *p, uint32_t server)
{
    const struct bytes zone = meta_text_bytes(&p->servers[server].server->zone);

    for (uint32_t i = 0; i < server && zone.len > 0; i++)
        if (p->servers[i].region == p->servers[server].region &&
            bytes_equal(meta_text_bytes(&p->servers[i].server->zone), zone))
            return i;
    return server;
}

static void add_replica_counts(struct placement *p, const struct server_id *ids, uint8_t n)
{
    for (uint8_t i = 0; i < n; i++) {
        struct placement_server *s = find_placement_server(p, ids[i]);
        if (s != NULL) s->n_replicas++;
    }
}

static uint32_t min_replicas_per_server(const struct placement *p)
{
    uint32_t fewest = UINT32_MAX - 1;

    check(p->n_servers == 0 || p->servers != NULL);
    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct placement_server *s = &p->servers[i];
        if (s->active && s->alive && s->n_replicas < fewest) fewest = s->n_replicas;
    }
    return fewest;
}

struct placement placement_new(const struct meta *m, const struct meta_observer *observer)
{
    struct placement p = {
        .mem = m->mem, .meta = m, .observer = observer, .n_servers = m->n_servers};

    p.servers = mem_alloc_zeroed(p.mem, p.n_servers * sizeof *p.servers);
    p.zones = mem_alloc_zeroed(p.mem, p.n_servers * sizeof *p.zones);
    p.regions = mem_alloc_zeroed(p.mem, p.n_servers * sizeof *p.regions);
    p.replicas_max = m->cluster.feature_level >= META_FEATURE_REGIONS ? META_REPLICAS_MAX
                                                                      : META_REPLICAS_LEVEL_3_MAX;
    p.records_joins = m->cluster.feature_level >= META_FEATURE_JOIN_VERSIONS;
    if (observer != NULL) p.bugs = observer->bugs;
    for (uint32_t i = 0; i < p.n_servers; i++) {
        const struct meta_server *s = m->servers[i];
        const enum meta_health health = meta_health_of(observer, s->id);
        p.servers[i].server = s;
        p.servers[i].active = s->state == SERVER_ACTIVE;
        p.servers[i].alive = health == HEALTH_ALIVE;
        p.servers[i].lost = health == HEALTH_LOST;
        p.servers[i].has_bad_clock = observer != NULL && observer->has_bad_clock != NULL &&
                                     observer->has_bad_clock(observer->ctx, s->id);
    }
    placement_find_regions(&p, m);
    for (uint32_t i = 0; i < p.n_servers; i++)
        p.servers[i].zone = find_zone_index(&p, i);
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct meta_shard *s = m->shards[i];
        if (s->group.v == META_GROUP) continue;
        add_replica_counts(&p, s->voters, s->n_voters);
        add_replica_counts(&p, s->learners, s->n_learners);
        struct placement_server *lead = find_placement_server(&p, s->preferred_leader);
        if (lead != NULL) lead->n_leaderships++;
    }
    p.fewest_replicas = min_replicas_per_server(&p);
    return p;
}

void placement_free(struct placement *p)
{
    mem_free(p->mem, p->servers, p->n_servers * sizeof *p->servers);
    mem_free(p->mem, p->zones, p->n_servers * sizeof *p->zones);
    mem_free(p->mem, p->regions, p->n_servers * sizeof *p->regions);
    *p = (struct placement){.mem = p->mem};
}

/* ---- candidates ---- */

/* Returns the tier of a server as a voter, without regard to the quota of its region. */
static enum candidate_tier voter_tier_ignoring_quota(const struct placement *p,
                                                     const struct placement_server *s)
{
    if (!s->active) {
        if (s->old_role != ROLE_VOTER || s->server->allow_shrink) return TIER_INELIGIBLE;
        return TIER_LEAVING;
    }
    if (s->old_role == ROLE_VOTER) return s->lost && !p->keep_lost ? TIER_LOST : TIER_VOTER;

    /* A new voter must catch up before the membership can change, so an unreachable
     * server would block the change. A new shard has no data to catch up on, so it
     * accepts an unreachable voter instead of starting with fewer replicas. */
    if (!s->alive) return p->is_new_shard ? TIER_LOST : TIER_INELIGIBLE;
    return s->old_role == ROLE_LEARNER ? TIER_LEARNER : TIER_NEW;
}

static enum candidate_tier voter_tier(const struct placement *p, const struct placement_server *s)
{
    const enum candidate_tier tier = voter_tier_ignoring_quota(p, s);

    if (tier == TIER_INELIGIBLE || placement_region_has_quota(p, s, true)) return tier;
    if (s->old_role != ROLE_VOTER) return TIER_INELIGIBLE;
    return s->region->name.len == 0 ? TIER_LEAVING : TIER_MISPLACED;
}

static enum candidate_tier learner_tier(const struct placement *p, const struct placement_server *s)
{
    if (!s->active || !placement_region_has_quota(p, s, false)) return TIER_INELIGIBLE;
    if (s->old_role != ROLE_NONE) return s->lost && !p->keep_lost ? TIER_LOST : TIER_LEARNER;
    return s->alive ? TIER_NEW : TIER_INELIGIBLE;
}

/* Returns whether another server in the same zone as `s` has already been chosen as a
 * voter of the shard that is being placed. */
static bool zone_has_voter(const struct placement *p, const struct placement_server *s)
{
    return p->zones[s->zone].new_voters > (s->new_role == ROLE_VOTER);
}

static void set_planned_role(struct placement *p, struct placement_server *s,
                             enum placement_role role)
{
    struct placement_zone *zone = &p->zones[s->zone];

    if (s->new_role == ROLE_VOTER && --zone->new_voters == 0) p->new_voter_zones--;
    if (role == ROLE_VOTER && zone->new_voters++ == 0) p->new_voter_zones++;
    s->region->n_members += role != ROLE_NONE;
    s->region->n_members -= s->new_role != ROLE_NONE;
    s->region->n_voters += role == ROLE_VOTER;
    s->region->n_voters -= s->new_role == ROLE_VOTER;
    s->new_role = (uint8_t)role;
}

/* Returns whether server `a` is a better choice than `b` for a new replica. The caller
 * tries servers in id order and passes the earlier one as `b`, so returning false on a
 * tie prefers the lower id. */
static bool is_better_candidate(const struct placement *p, const struct placement_server *a,
                                const struct placement_server *b)
{
    const bool crowded_a = zone_has_voter(p, a), crowded_b = zone_has_voter(p, b);
    const uint32_t cost_a = placement_skew_cost(p, a), cost_b = placement_skew_cost(p, b);

    /* Prefer a reachable server even over a server in a zone without voters, because
     * unreachable voters cannot help to form a majority. */
    if (a->alive != b->alive) return a->alive;
    if (a->is_leader != b->is_leader) return a->is_leader;
    if (a->is_successor != b->is_successor) return a->is_successor;
    if (cost_a != cost_b) return cost_a < cost_b;
    if (crowded_a != crowded_b) return crowded_b;
    return a->n_replicas < b->n_replicas;
}

/* Returns the best server for the next replica of the shard that is being placed, or NULL
 * if none is left. Servers that have already been chosen are skipped. `tier_of` ranks the
 * servers. */
static struct placement_server *pick_best_server(
    const struct placement *p,
    enum candidate_tier (*tier_of)(const struct placement *p, const struct placement_server *s))
{
    struct placement_server *found = NULL;
    enum candidate_tier found_tier = TIER_INELIGIBLE;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct placement_server *s = &p->servers[i];
        const enum candidate_tier tier = tier_of(p, s);
        if (s->new_role != ROLE_NONE || tier == TIER_INELIGIBLE) continue;
        if (tier > found_tier) continue;
        if (tier == found_tier && !is_better_candidate(p, s, found)) continue;
        found = s;
        found_tier = tier;
    }
    return found;
}

uint32_t placement_voter_count(uint32_t servers, uint32_t replicas, bool all_vote)
{
    const uint32_t n = servers < replicas ? servers : replicas;

    if (all_vote) return n;
    return n >= 5 ? 5 : n >= 3 ? 3 : n > 0;
}

struct placement_options placement_options_for_policy(const struct policy *policy)
{
    return (struct placement_options){
        .replicas = policy->replicas,
        .learners = policy->learners,
        .regions = policy->n_regions > 0 ? policy : NULL,
        .single_voter = policy_has_single_voter(policy),
        .is_multi = policy_has_capability(policy, CAPABILITY_MERGES_WRITES),
        .is_paxos = policy_has_capability(policy, CAPABILITY_JOINT_MEMBER_LISTS),
    };
}

/* Returns whether server `s` is being drained or removed and its designated replacement
 * is reachable. When counting the servers that could be voters, `s` and its replacement
 * then count as one server. */
static bool has_reachable_successor(const struct placement *p, const struct placement_server *s)
{
    const struct placement_server *next = s->active
                                              ? NULL
                                              : find_placement_server(p, s->server->successor);

    return next != NULL && next->active && next->alive &&
           (!p->has_quotas || next->region == s->region);
}

static uint32_t count_wanted_voters(struct placement *p, const struct placement_options *options)
{
    uint32_t alive;

    for (uint32_t i = 0; i < p->n_regions; i++)
        p->regions[i].candidates = (struct placement_candidates){0};
    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct placement_server *s = &p->servers[i];
        if (voter_tier_ignoring_quota(p, s) == TIER_INELIGIBLE || has_reachable_successor(p, s))
            continue;
        s->region->candidates.all++;
        s->region->candidates.alive += s->alive;
        s->region->candidates.voters += s->old_role == ROLE_VOTER;
    }
    uint32_t n = placement_voters_within_quotas(p, &alive);
    /* Start a new MODE multi shard on reachable servers only. An unreachable replica of
     * such a shard would never be replaced automatically, and its server can still get a
     * replica later. */
    if (options->is_multi && p->is_new_shard && alive > 0) n = alive;
    uint32_t voters = placement_voter_count(n, options->single_voter ? 1 : options->replicas,
                                            options->is_multi);
    /* A new shard may get unreachable servers as voters. Reduce its number of voters,
     * keeping the number odd, until the reachable servers are a majority of the
     * voters. */
    while (p->is_new_shard && alive > 0 && alive <= voters / 2)
        voters -= 2;
    return voters;
}

/* ---- placing one shard ---- */

static bool record_current_role(struct placement *p, struct server_id id, enum placement_role role)
{
    struct placement_server *at = find_placement_server(p, id);

    /* The shard's record lists a server that is no longer in the cluster. */
    if (at == NULL) return false;
    at->old_role = (uint8_t)role;
    at->region->n_voters_before += role == ROLE_VOTER;
    if (role == ROLE_VOTER && p->zones[at->zone].old_voters++ == 0) p->old_voter_zones++;
    struct placement_server *next = at->active ? NULL
                                               : find_placement_server(p, at->server->successor);
    if (next != NULL) next->is_successor = true;
    return true;
}

static struct server_id current_shard_leader(const struct placement *p, const struct meta_shard *s)
{
    const struct server_id unknown = {0};

    return p->observer == NULL ? unknown : p->observer->leader(p->observer->ctx, s->group);
}

/* Records in `p` which servers are currently voters and learners of shard `s`. Returns
 * false if a member has left the cluster. */
static bool load_current_roles(struct placement *p, const struct placement_options *options,
                               const struct meta_shard *s)
{
    const struct server_id leader = current_shard_leader(p, s);
    bool all_known = true;

    placement_set_region_quotas(p, options);
    p->majority = s->n_voters / 2u + 1;
    p->keep_lost = false;
    p->old_voter_zones = p->new_voter_zones = 0;
    for (uint32_t i = 0; i < p->n_servers; i++) {
        p->zones[i] = (struct placement_zone){0};
        p->servers[i].old_role = p->servers[i].new_role = ROLE_NONE;
        p->servers[i].is_successor = false;
        p->servers[i].is_leader = p->servers[i].server->id.v == leader.v;
    }
    for (uint8_t i = 0; i < s->n_voters; i++)
        all_known &= record_current_role(p, s->voters[i], ROLE_VOTER);
    for (uint8_t i = 0; i < s->n_learners; i++)
        all_known &= record_current_role(p, s->learners[i], ROLE_LEARNER);
    return all_known;
}

static void choose_roles(struct placement *p, const struct placement_options *options)
{
    const uint32_t voters = count_wanted_voters(p, options);
    uint32_t learners = options->is_multi ? 0 : options->replicas - voters + options->learners;

    /* With REGIONS, only the regions' quotas limit the number of learners. A voter that stays
     * temporarily in the wrong region (a stand-in) does not count towards that number. */
    if (p->has_quotas && !options->is_multi) learners = p->replicas_max;
    p->majority = voters / 2 + 1;
    for (uint32_t i = 0; i < p->n_servers; i++)
        set_planned_role(p, &p->servers[i], ROLE_NONE);
    for (uint32_t i = 0; i < voters; i++)
        set_planned_role(p, pick_best_server(p, voter_tier), ROLE_VOTER);
    if (learners > p->replicas_max - voters) learners = p->replicas_max - voters;
    for (uint32_t i = 0; i < learners; i++) {
        struct placement_server *s = pick_best_server(p, learner_tier);
        if (s == NULL) break;
        set_planned_role(p, s, ROLE_LEARNER);
    }
}

/* Returns whether the planned replacement of voters on lost (long unreachable) servers
 * should be postponed, for one of these reasons:
 *  - Fewer zones would have voters.
 *  - The voters would be spread less evenly over the regions.
 *  - The remaining voters are no majority, and cannot commit the membership change. */
static bool should_keep_lost_voters(const struct placement *p)
{
    uint32_t voters = 0, planned = 0, lost = 0;
    bool replaced = false;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct placement_server *s = &p->servers[i];
        planned += s->new_role == ROLE_VOTER;
        if (s->old_role != ROLE_VOTER) continue;
        voters++;
        lost += s->lost;
        replaced |= s->lost && s->active && s->new_role != ROLE_VOTER;
    }
    if (!replaced) return false;
    if (planned == voters && placement_region_skew(p, false) > placement_region_skew(p, true))
        return true;
    return p->new_voter_zones < p->old_voter_zones || lost > (voters - 1) / 2;
}

static bool is_better_leader(const struct placement_server *a, const struct placement_server *b)
{
    if (a->region->rank != b->region->rank) return a->region->rank < b->region->rank;
    return a->has_bad_clock == b->has_bad_clock ? a->n_leaderships < b->n_leaderships
                                                : b->has_bad_clock;
}

static void choose_founder(struct placement *p, struct meta_shard *s)
{
    struct placement_server *found = NULL;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct placement_server *at = &p->servers[i];
        if (at->new_role != ROLE_VOTER) continue;
        if (found == NULL || at->alive > found->alive ||
            (at->alive == found->alive && is_better_leader(at, found)))
            found = at;
    }
    check(found != NULL);
    found->n_leaderships++;
    s->founder = s->preferred_leader = found->server->id;
}

/* Fills next->old, the list of former members in the shard's new record `next`. The list
 * gets the servers that may hold a replica according to the previous record `before` but
 * are not members in `next`. If `all` is set, as in MODE paxos, the list instead gets all previous
 * voters. A learner has no data in that mode, and must not count in a quorum. */
static void fill_old_members(const struct placement *p, const struct meta_shard *before, bool all,
                             struct meta_shard *next)
{
    next->n_old = 0;
    /* The meta shard lists no former members, because every server keeps a replica of
     * that shard. */
    if (next->group.v == META_GROUP) return;
    for (uint32_t i = 0; i < p->n_servers && next->n_old < p->replicas_max; i++) {
        const struct server_id id = p->servers[i].server->id;
        if (all ? meta_shard_has_voter(before, id)
                : meta_shard_may_have_replica(before, id) && !meta_shard_has_member(next, id))
            next->old[next->n_old++] = id;
    }
}

/* Fills next->joins. A server keeps its entry as long as the shard's record lists that server. */
static void fill_joins(const struct placement *p, const struct meta_shard *before,
                       struct meta_shard *next)
{
    next->n_joins = 0;
    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct server_id id = p->servers[i].server->id;
        if (!meta_shard_may_have_replica(next, id)) continue;
        const uint32_t version = meta_shard_may_have_replica(before, id)
                                     ? meta_shard_join_version(before, id)
                                     : (uint32_t)next->version;
        if (version != 0) next->joins[next->n_joins++] = (struct meta_shard_join){id, version};
    }
}

/* Writes the voters and learners that were chosen in `p` into the shard record `s`, as
 * its new desired membership. */
static void store_planned_members(struct placement *p, const struct placement_options *options,
                                  struct meta_shard *s)
{
    struct meta_shard next = *s;

    next.n_voters = next.n_learners = 0;
    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct placement_server *at = &p->servers[i];
        if (at->new_role == ROLE_VOTER) next.voters[next.n_voters++] = at->server->id;
        if (at->new_role == ROLE_LEARNER) next.learners[next.n_learners++] = at->server->id;
        if (s->group.v == META_GROUP) continue;
        at->n_replicas += at->new_role != ROLE_NONE;
        at->n_replicas -= at->old_role != ROLE_NONE;
    }
    if (next.founder.v == 0) {
        choose_founder(p, &next);
    } else {
        next.version++;
        next.settled = false;
    }
    fill_old_members(p, s, options->is_paxos, &next);
    if (options->is_multi && p->records_joins) fill_joins(p, s, &next);
    *s = next;
}

/* Returns whether the MODE multi shard that is being placed keeps at least one of its
 * present replicas, on a reachable server other than `except`. */
static bool has_staying_site(const struct placement *p, const struct placement_server *except)
{
    for (uint32_t i = 0; i < p->n_servers; i++) {
        const struct placement_server *s = &p->servers[i];
        if (s != except && s->alive && s->old_role == ROLE_VOTER && s->new_role == ROLE_VOTER)
            return true;
    }
    return false;
}

/* Keeps the current replicas (sites) of a MODE multi shard in addition to the planned ones. If the
 * shard's record cannot list that many and no membership change is in progress, keeps only one
 * reachable current replica, from which the new replicas can copy the data. */
static void retain_current_sites(struct placement *p, bool settled)
{
    struct placement_server *retained = NULL, *added = NULL;
    uint32_t planned = 0, all = 0;

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct placement_server *s = &p->servers[i];
        planned += s->new_role == ROLE_VOTER;
        all += s->new_role == ROLE_VOTER || s->old_role == ROLE_VOTER;
        if (s->old_role == ROLE_VOTER && s->alive) retained = s;
        if (s->old_role != ROLE_VOTER && s->new_role == ROLE_VOTER) added = s;
    }
    if (all > p->replicas_max && settled && retained != NULL && added != NULL) {
        if (planned == p->replicas_max) set_planned_role(p, added, ROLE_NONE);
        set_planned_role(p, retained, ROLE_VOTER);
        return;
    }
    for (uint32_t i = 0; i < p->n_servers; i++)
        if (p->servers[i].old_role == ROLE_VOTER) set_planned_role(p, &p->servers[i], ROLE_VOTER);
}

static bool are_all_members_staying(const struct placement *p, const struct server_id *ids,
                                    uint8_t n)
{
    for (uint8_t i = 0; i < n; i++) {
        const struct placement_server *s = find_placement_server(p, ids[i]);
        if (s == NULL || !s->active || s->lost) return false;
    }
    return true;
}

bool placement_is_complete(const struct placement *p, const struct placement_options *options,
                           const struct meta_shard *s)
{
    const uint32_t wanted = options->single_voter ? 1 : options->replicas;
    const uint32_t voters = placement_voter_count(wanted, wanted, options->is_multi);
    const uint32_t learners = options->is_multi ? 0
                                                : options->replicas - voters + options->learners;

    return options->regions == NULL && s->founder.v != 0 && s->n_voters == voters &&
           s->n_learners == learners && voters + learners <= p->replicas_max &&
           are_all_members_staying(p, s->voters, s->n_voters) &&
           are_all_members_staying(p, s->learners, s->n_learners);
}

/* Returns whether one live replica is known to have all writes of a MODE multi shard. That holds
 * only in a mirror (shard/multi/replication/site_mirror.h). Elsewhere, a lost replica may accept writes. */
static bool has_live_import_replica(struct placement *p, const struct meta_shard *s)
{
    const struct placement_server *server = find_placement_server(p, s->import_replica);

    return server != NULL && server->alive && server->active;
}

bool placement_choose_members(struct placement *p, const struct placement_options *options,
                              struct meta_shard *s)
{
    if (options->is_paxos && s->founder.v != 0 && !s->settled) return false;

    bool changed = !load_current_roles(p, options, s);
    uint32_t voters = 0;

    p->is_new_shard = s->founder.v == 0;
    p->keep_lost = options->is_multi && !has_live_import_replica(p, s);
    choose_roles(p, options);
    if (should_keep_lost_voters(p)) {
        p->keep_lost = true;
        choose_roles(p, options);
    }
    if (options->is_multi && !(s->settled && has_staying_site(p, NULL)))
        retain_current_sites(p, s->settled);
    for (uint32_t i = 0; i < p->n_servers; i++) {
        changed |= p->servers[i].old_role != p->servers[i].new_role;
        voters += p->servers[i].new_role == ROLE_VOTER;
    }

    /* Leave the shard's record unchanged if the planned members equal the current
     * members, or if the plan has no voters or too many. */
    if (!changed || voters == 0 || voters > p->replicas_max) return false;
    store_planned_members(p, options, s);
    if (options->is_multi || options->is_paxos) s->preferred_leader.v = 0;
    return true;
}

/* ---- optional moves ---- */

struct replica_move {
    /* The servers from which and to which a replica would move. NULL if no useful move
     * was found. */
    struct placement_server *from, *to;
    /* Number of zones that would have a voter of the shard after the move. */
    uint32_t zones;
    int32_t gain; /* How much the move would improve the spread over regions. */
};

static void swap_roles(struct placement *p, struct placement_server *a, struct placement_server *b)
{
    const enum placement_role role = a->new_role;

    set_planned_role(p, a, b->new_role);
    set_planned_role(p, b, role);
}

static bool is_better_move(const struct replica_move *a, const struct replica_move *b)
{
    if (b->to == NULL) return true;
    if (a->gain != b->gain) return a->gain > b->gain;
    if (a->zones != b->zones) return a->zones > b->zones;
    if (a->from->n_replicas != b->from->n_replicas)
        return a->from->n_replicas > b->from->n_replicas;
    return a->to->n_replicas < b->to->n_replicas;
}

/* Fills in the effects of `move`, and returns whether the move is allowed and improves
 * the placement of shard `s`. */
static bool evaluate_move(struct placement *p, const struct meta_shard *s,
                          struct replica_move *move)
{
    struct placement_server *from = move->from, *to = move->to;
    const bool votes = from->new_role == ROLE_VOTER;
    const uint32_t zones = p->new_voter_zones;

    if (!to->active || !to->alive || to->new_role >= from->new_role) return false;
    if (!placement_regions_allow_move(p, from, to, votes, to->new_role != ROLE_NONE)) return false;
    move->gain = votes ? placement_skew_reduction(p, from, to) : 0;
    swap_roles(p, from, to);
    move->zones = p->new_voter_zones;
    swap_roles(p, from, to);
    if (move->gain != 0) return move->gain > 0;
    if (move->zones != zones) return move->zones > zones;
    return to->new_role == ROLE_NONE && s->group.v != META_GROUP &&
           from->n_replicas >= to->n_replicas + 2;
}

bool placement_is_balanced(const struct placement *p, const struct placement_options *options,
                           const struct meta_shard *s)
{
    uint32_t zones[META_REPLICAS_MAX];

    if (p->n_regions > 1 || options->regions != NULL) return false;
    for (uint32_t i = 0; i < (uint32_t)s->n_voters + s->n_learners; i++) {
        const bool votes = i < s->n_voters;
        const struct placement_server *at = find_placement_server(
            p, votes ? s->voters[i] : s->learners[i - s->n_voters]);
        if (at == NULL || at->n_replicas > p->fewest_replicas + 1) return false;
        if (!votes) continue;
        for (uint32_t k = 0; k < i; k++)
            if (zones[k] == at->zone) return false;
        zones[i] = at->zone;
    }
    return true;
}

bool placement_rebalance_shard(struct placement *p, const struct placement_options *options,
                               struct meta_shard *s)
{
    struct replica_move found = {.to = NULL};

    (void)load_current_roles(p, options, s);
    for (uint32_t i = 0; i < p->n_servers; i++)
        set_planned_role(p, &p->servers[i], p->servers[i].old_role);

    for (uint32_t i = 0; i < p->n_servers; i++) {
        struct placement_server *from = &p->servers[i];
        if (from->new_role == ROLE_NONE || (from->new_role == ROLE_VOTER && options->single_voter))
            continue;
        if (options->is_multi && !(from->alive && has_staying_site(p, from))) continue;
        for (uint32_t k = 0; k < p->n_servers; k++) {
            struct replica_move move = {.from = from, .to = &p->servers[k]};
            if (evaluate_move(p, s, &move) && is_better_move(&move, &found)) found = move;
        }
    }
    if (found.to == NULL) return false;
    swap_roles(p, found.from, found.to);
    store_planned_members(p, options, s);
    return true;
}

bool placement_choose_leader(struct placement *p, const struct placement_options *options,
                             struct meta_shard *s)
{
    const struct placement_server *current = NULL;
    struct placement_server *best = NULL;

    placement_set_region_quotas(p, options);
    for (uint8_t i = 0; i < s->n_voters; i++) {
        struct placement_server *at = find_placement_server(p, s->voters[i]);
        if (at == NULL || !at->active) continue;
        if (at->server->id.v == s->preferred_leader.v) current = at;
        if (best == NULL || is_better_leader(at, best)) best = at;
    }
    if (best == NULL || current == best) return false;
    if (current != NULL && s->is_leader_pinned) return false;
    if (current != NULL && current->region->rank == best->region->rank &&
        current->n_leaderships < best->n_leaderships + 2)
        return false;
    struct placement_server *before = find_placement_server(p, s->preferred_leader);
    if (before != NULL) before->n_leaderships--;
    best->n_leaderships++;
    s->preferred_leader = best->server->id;
    s->is_leader_pinned = false;
    return true;
}
