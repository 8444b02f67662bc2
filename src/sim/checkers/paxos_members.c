/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the check of paxos_members.h. */
#include "sim/checkers/paxos_members.h"

#include "context/context.h"
#include "shard/paxos/acceptor.h"
#include "sim/checkers/raft/checks_state.h"
#include "sim/exemption.h"

enum { CHECK_INTERVAL_MS = 20, SLOTS_MAX = 64 };

struct members_check {
    struct world *world;
    /* The hash slots that the checker watches, which are the first ones found to have keys. Each
     * has the highest ballot that a majority has stored so far. */
    struct watched_slot {
        uint32_t number;
        struct ballot majority_ballot;
    } slots[SLOTS_MAX];
    uint32_t n_slots;
    struct group_id group; /* A resharding replaces the shard, which starts its ballots again. */
    uint64_t epoch;        /* The version of the newest member list that was checked. */
};

/* Returns the machine's MODE paxos replica of the shard that has `key`, or NULL. */
static struct shard *acceptor_of_key(const struct machine *m, struct bytes key)
{
    if (m->process == NULL || !m->process->is_ready) return NULL;
    const struct meta_shard *record = meta_shard_for_key(&m->process->server->meta, 0, key);
    struct shard *s = record != NULL ? machine_find_replica(m, record->group) : NULL;

    return s != NULL && shard_has_capability(s, CAPABILITY_QUORUM_WRITES) ? s : NULL;
}

/* Returns the machine's replica of the watched shard, or NULL. */
static struct shard *watched_acceptor(const struct members_check *c, const struct machine *m)
{
    struct shard *s = acceptor_of_key(m, BYTES_OF("own:"));

    return s != NULL && shard_group(s).v == c->group.v ? s : NULL;
}

/* Watches the newest shard that has the key "own:". */
static void follow_resharding(struct members_check *c)
{
    for (uint32_t i = 0; i < c->world->plan->machines; i++) {
        const struct shard *s = acceptor_of_key(&c->world->machines[i], BYTES_OF("own:"));
        if (s != NULL && shard_group(s).v > c->group.v)
            *c = (struct members_check){.world = c->world, .group = shard_group(s)};
    }
}

/* Returns the replica of server `id`, or NULL if the replica cannot be inspected now. */
static const struct paxos *find_member_core(const struct members_check *c, struct server_id id)
{
    const struct world *w = c->world;

    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        const struct shard *s = watched_acceptor(c, m);
        if (s != NULL && s->is_ready && server_get_id(m->process->server).v == id.v)
            return s->acceptor->core;
    }
    return NULL;
}

static void watch_new_slots(struct members_check *c, struct shard *s)
{
    struct key_position at = {0};
    struct bytes key;
    struct item item;

    while (c->n_slots < SLOTS_MAX && hash_slot_at(at) < PAXOS_SLOTS &&
           store_next_key(shard_store(s), at, 0, &at, &key, &item)) {
        const uint32_t number = hash_slot_at(at);
        uint32_t i = 0;
        while (i < c->n_slots && c->slots[i].number != number)
            i++;
        if (i == c->n_slots) c->slots[c->n_slots++].number = number;
        at = hash_slot_start(number + 1);
    }
}

/* Returns how many of the `n` members have `ballot` or a higher one on disk for `slot`. If `have`
 * is false, counts those that do not. NULL members are never counted. */
static uint32_t count_members_by_ballot(const struct paxos *const *members, uint32_t n,
                                        uint32_t slot, struct ballot ballot, bool have)
{
    uint32_t found = 0;

    for (uint32_t i = 0; i < n; i++)
        found += members[i] != NULL &&
                 (ballot_compare(paxos_durable_ballot(members[i], slot), ballot) >= 0) == have;
    return found;
}

static void check_majority_has_ballot(struct world *w, struct watched_slot *slot,
                                      const struct paxos *const *members, uint32_t n)
{
    if (2 * (n - count_members_by_ballot(members, n, slot->number, slot->majority_ballot, false)) <=
        n)
        world_fail(w, "no majority of the new members has the write to hash slot %u (M1)",
                   slot->number);
    for (uint32_t i = 0; i < n; i++) {
        if (members[i] == NULL) continue;
        const struct ballot ballot = paxos_durable_ballot(members[i], slot->number);
        if (ballot_compare(ballot, slot->majority_ballot) > 0 &&
            2 * count_members_by_ballot(members, n, slot->number, ballot, true) > n)
            slot->majority_ballot = ballot;
    }
}

static void on_check_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct members_check *c = ctx;
    struct world *w = c->world;
    const struct paxos *members[PAXOS_MEMBERS_MAX];
    struct server_id ids[PAXOS_MEMBERS_MAX];
    struct shard *newest = NULL;

    (void)unused;
    (void)unused_too;
    timeline_schedule(&w->time, w->time.now_ns + CHECK_INTERVAL_MS * NS_PER_MS, on_check_timer, c,
                      0, 0);
    follow_resharding(c);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct shard *s = watched_acceptor(c, &w->machines[i]);
        if (s != NULL && (newest == NULL ||
                          paxos_epoch(s->acceptor->core) > paxos_epoch(newest->acceptor->core)))
            newest = s;
    }
    const uint32_t n = newest == NULL ? 0 : shard_get_paxos_members(newest, ids);
    /* The running servers may all know only an outdated member list. */
    if (n == 0 || paxos_epoch(newest->acceptor->core) < c->epoch) return;
    c->epoch = paxos_epoch(newest->acceptor->core);
    watch_new_slots(c, newest);
    for (uint32_t i = 0; i < n; i++)
        members[i] = find_member_core(c, ids[i]);
    for (uint32_t i = 0; i < c->n_slots; i++)
        check_majority_has_ballot(w, &c->slots[i], members, n);
}

void paxos_members_check_begin(struct world *w)
{
    const char *policy = w->plan->policies[0];

    if (policy == NULL || strcmp(policy, "MODE paxos") != 0) return;
    struct members_check *c = mem_alloc_zeroed(&w->mem, sizeof *c);
    c->world = w;
    on_check_timer(c, 0, 0);
}

void paxos_members_check_switch(struct world *w, uint32_t machine)
{
    if (EXEMPT(member_switch_with_faults, strcmp(w->plan->name, "planned") != 0)) return;
    const struct machine *m = &w->machines[machine];
    const struct shard *s = acceptor_of_key(m, BYTES_OF("paxos:"));
    const struct paxos_versions before = w->checks->paxos_versions[machine];
    const struct paxos_versions now = {.metadata = m->process->server->meta.version,
                                       .members = s == NULL ? 0 : paxos_epoch(s->acceptor->core)};

    w->checks->paxos_versions[machine] = now;
    if (now.metadata != before.metadata && now.members > before.members &&
        shard_has_pending_writes(s))
        world_fail(w, "%s switched to a new member list while writes were pending (M2)", m->name);
}
