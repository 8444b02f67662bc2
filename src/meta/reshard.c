/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the running resharding and the history of cutovers. See reshard.h.
 *
 * The shards of a keyspace divide the hash slots evenly (keyspace_state.c). A shard's
 * position in a list therefore gives its slots, even after its record has been deleted. */
#include "meta/reshard.h"

#include "base/hash.h"
#include "meta/former_shard.h"

/* Shard i begins at slot i * SLOTS / n. */
uint32_t meta_shard_index_for_slot(uint32_t slot, uint32_t n)
{
    return ((slot + 1) * n - 1) / SLOTS;
}

/* Given two divisions of the hash slots, into `n` and into `n_others` shards, returns the shards of
 * the second that overlap shard `i` of the first. The group ids of the second division start at
 * `base`. */
static struct group_range overlapping_shards(uint32_t i, uint32_t n, uint32_t base,
                                             uint32_t n_others)
{
    const uint32_t first = meta_shard_index_for_slot(i * SLOTS / n, n_others);
    const uint32_t last = meta_shard_index_for_slot((i + 1) * SLOTS / n - 1, n_others);

    return (struct group_range){{base + first}, last - first + 1};
}

/* Returns the index of `group` in `list`, or list.n. */
static uint32_t index_in_group_list(struct group_list list, struct group_id group)
{
    uint32_t i = 0;

    while (i < list.n && list.at[i].v != group.v)
        i++;
    return i;
}

static struct group_list sources_of_destination(struct group_id group,
                                                struct group_range destinations,
                                                struct group_list sources)
{
    const struct group_range part = overlapping_shards(group.v - destinations.first.v,
                                                       destinations.n, 0, sources.n);

    return (struct group_list){sources.at + part.first.v, part.n};
}

bool reshard_keeps_siblings(const struct policy *from, const struct policy *to)
{
    return policy_has_capability(from, CAPABILITY_MERGES_WRITES) &&
           policy_has_capability(to, CAPABILITY_MERGES_WRITES) &&
           (from->conflict == to->conflict ||
            (from->conflict >= CONFLICT_SIBLINGS && to->conflict != CONFLICT_LWW));
}

struct server_id meta_reshard_sending_replica(const struct meta *m, struct group_id source)
{
    const struct meta_reshard *r = &m->reshard;
    const struct meta_shard *shard = meta_shard(m, source);

    if (r->phase == RESHARD_IDLE || !r->is_logical || shard == NULL) return (struct server_id){0};
    const uint32_t i = meta_shard_index_for_slot(shard->slot_first, r->sources.n);
    return r->sources.at[i].v == source.v ? r->senders[i] : (struct server_id){0};
}

struct server_id meta_reshard_receiving_replica(const struct meta *m, struct group_id destination)
{
    const struct meta_shard *shard = meta_shard(m, destination);

    if (shard == NULL || meta_reshard_role(m, destination) != RESHARD_ROLE_DESTINATION ||
        !meta_shard_is_leaderless(m, shard))
        return (struct server_id){0};
    return shard->founder;
}

enum reshard_role meta_reshard_role(const struct meta *m, struct group_id group)
{
    if (!meta_reshard_is_copying(m)) return RESHARD_ROLE_NONE;
    if (group_range_has(m->reshard.destinations, group)) return RESHARD_ROLE_DESTINATION;
    const struct meta_shard *shard = meta_shard(m, group);
    return shard != NULL && shard->keyspace == m->reshard.source ? RESHARD_ROLE_SOURCE
                                                                 : RESHARD_ROLE_NONE;
}

bool meta_reshard_is_staged(const struct meta *m, const struct meta_shard *shard)
{
    return meta_is_former_shard(shard) || (m->staging.id != 0 && shard->keyspace == m->staging.id);
}

struct bytes meta_reshard_adopted_prefix(const struct meta *m)
{
    if (m->reshard.phase == RESHARD_IDLE || m->reshard.kind != RESHARD_ADOPT)
        return (struct bytes){NULL, 0};
    return (struct bytes){(const uint8_t *)m->planned.name.at, m->planned.name.len};
}

const struct meta_shard *meta_reshard_key_destination(const struct meta *m, struct bytes key)
{
    const struct group_range to = m->reshard.destinations;
    struct bytes prefix;

    if (!meta_reshard_is_copying(m)) return NULL;
    if (m->reshard.kind == RESHARD_ADOPT &&
        !(meta_key_prefix(key, &prefix) && bytes_equal(prefix, meta_reshard_adopted_prefix(m))))
        return NULL;
    return meta_shard(
        m, (struct group_id){to.first.v + meta_shard_index_for_slot(key_slot(key), to.n)});
}

struct group_range meta_reshard_source_destinations(const struct meta *m, struct group_id source)
{
    if (meta_reshard_role(m, source) != RESHARD_ROLE_SOURCE) return (struct group_range){.n = 0};
    const struct meta_reshard *r = &m->reshard;
    return overlapping_shards(
        meta_shard_index_for_slot(meta_shard(m, source)->slot_first, r->sources.n), r->sources.n,
        r->destinations.first.v, r->destinations.n);
}

/* Returns whether cutover `c` has moved the keys that a source shard stopped serving (sealed) in
 * `round`. The rounds need not be equal: a lagging replica may still be sealed for an earlier
 * round, or for a cancelled resharding. */
static bool has_moved_sealed_keys(const struct meta *m, const struct meta_cutover *c,
                                  uint64_t round, struct bytes prefix)
{
    const struct meta_keyspace *k = meta_keyspace(m, c->keyspace);

    return c->round == round || c->kind == RESHARD_SHARDS ||
           (k != NULL && bytes_equal(bytes_of_str(k->name.at), prefix));
}

enum reshard_round_state meta_reshard_round_state(const struct meta *m, struct group_id source,
                                                  uint64_t round, struct bytes prefix)
{
    const struct meta_reshard *r = &m->reshard;

    if (round > r->round || (round == r->round && r->phase == RESHARD_SEALING))
        return RESHARD_ROUND_OPEN;
    for (uint32_t i = m->n_cutovers; i > 0 && m->cutovers[i - 1].round >= round; i--) {
        const struct meta_cutover *c = &m->cutovers[i - 1];
        if (index_in_group_list(c->sources, source) < c->sources.n &&
            has_moved_sealed_keys(m, c, round, prefix))
            return RESHARD_ROUND_CUT_OVER;
    }
    return meta_shard(m, source) == NULL ? RESHARD_ROUND_CUT_OVER : RESHARD_ROUND_ABANDONED;
}

const struct meta_cutover *meta_reshard_next_adoption(const struct meta *m, struct group_id source,
                                                      uint64_t after)
{
    const struct meta_cutover *oldest = NULL;

    for (uint32_t i = m->n_cutovers; i > 0 && m->cutovers[i - 1].round > after; i--) {
        const struct meta_cutover *c = &m->cutovers[i - 1];
        if (c->destinations.first.v <= source.v) break;
        if (c->kind == RESHARD_ADOPT && meta_keyspace(m, c->keyspace) != NULL &&
            index_in_group_list(c->sources, source) < c->sources.n)
            oldest = c;
    }
    return oldest;
}

/* Returns the cutover whose destinations include `group`, or NULL. */
static const struct meta_cutover *cutover_of_destination(const struct meta *m,
                                                         struct group_id group)
{
    uint32_t low = 0, high = m->n_cutovers;

    while (low < high) {
        const uint32_t middle = low + (high - low) / 2;
        const struct meta_cutover *c = &m->cutovers[middle];
        if (group_range_has(c->destinations, group)) return c;
        if (c->destinations.first.v < group.v)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

bool meta_reshard_find_origin(const struct meta *m, struct group_id group,
                              struct reshard_origin *out)
{
    const struct meta_reshard *r = &m->reshard;

    if (meta_reshard_role(m, group) == RESHARD_ROLE_DESTINATION) {
        *out = (struct reshard_origin){
            r->kind, sources_of_destination(group, r->destinations, r->sources), 0, r->source_mode};
        return true;
    }
    const struct meta_cutover *c = cutover_of_destination(m, group);
    if (c == NULL) return false;
    *out = (struct reshard_origin){c->kind,
                                   sources_of_destination(group, c->destinations, c->sources),
                                   c->round, c->source_mode};
    return true;
}

const struct meta_cutover *meta_reshard_cutover_of_source(const struct meta *m,
                                                          struct group_id group)
{
    for (uint32_t i = m->n_cutovers; i > 0; i--) {
        const struct meta_cutover *c = &m->cutovers[i - 1];
        if (c->destinations.first.v <= group.v) break;
        if (c->kind == RESHARD_SHARDS && index_in_group_list(c->sources, group) < c->sources.n)
            return c;
    }
    return NULL;
}

uint32_t meta_reshard_successor_keyspace(const struct meta *m, struct group_id old_group)
{
    const struct meta_cutover *c = meta_reshard_cutover_of_source(m, old_group);

    return c == NULL ? 0 : c->keyspace;
}

struct group_range meta_reshard_successor_shards(const struct meta *m, struct group_id old_group)
{
    const struct meta_cutover *c = meta_reshard_cutover_of_source(m, old_group);

    if (c == NULL) return (struct group_range){.n = 0};
    return overlapping_shards(index_in_group_list(c->sources, old_group), c->sources.n,
                              c->destinations.first.v, c->destinations.n);
}

bool meta_reshard_is_ancestor(const struct meta *m, struct group_id old_group,
                              struct group_id group)
{
    const struct meta_cutover *from = meta_reshard_cutover_of_source(m, old_group);
    const struct meta_cutover *into = cutover_of_destination(m, group);

    if (from == NULL || into == NULL || from->keyspace != into->keyspace ||
        from->round > into->round)
        return false;
    return group_range_has(overlapping_shards(index_in_group_list(from->sources, old_group),
                                              from->sources.n, into->destinations.first.v,
                                              into->destinations.n),
                           group);
}

const char *reshard_phase_name(enum reshard_phase phase)
{
    static const char *const names[RESHARD_PHASE_END] = {
        [RESHARD_IDLE] = "idle",
        [RESHARD_COPYING] = "copying",
        [RESHARD_SEALING] = "sealing",
        [RESHARD_CLEANING] = "cleaning",
    };

    return names[phase];
}

struct failed_key failed_key_of(struct bytes key)
{
    struct failed_key k = {.len = (uint8_t)(key.len < sizeof k.at ? key.len : sizeof k.at)};

    if (k.len > 0) memcpy(k.at, key.at, k.len);
    return k;
}

const char *reshard_failure_text(enum reshard_failure failure)
{
    static const char *const texts[RESHARD_FAILURE_END] = {
        [RESHARD_FAILURE_NONE] = "",
        [RESHARD_FAILURE_LEADER_CHANGE] = "the leader of a source shard changed",
        [RESHARD_FAILURE_FLUSH] = "a source shard was flushed",
        [RESHARD_FAILURE_LOG_TRUNCATED] = "a source shard no longer has the log entries to send",
        [RESHARD_FAILURE_CORRUPT] = "a stored record failed its checksum",
        [RESHARD_FAILURE_FORCE] = "FAILOVER ... FORCE replaced the leaders",
        [RESHARD_FAILURE_SERVER_LOST] = "a new shard lost the majority of its servers",
        [RESHARD_FAILURE_NO_SPACE] = "a disk is full",
        [RESHARD_FAILURE_NO_PROGRESS] = "the copy did not catch up with the writes",
        [RESHARD_FAILURE_RECOVER] = "sennit recover rebuilt the cluster",
        [RESHARD_FAILURE_CANCELLED] = "KEYSPACE CANCEL was used",
        [RESHARD_FAILURE_SENDER_LOST] = "a server that was sending the keys failed",
        [RESHARD_FAILURE_RECEIVER_LOST] = "a server that was receiving the keys failed",
        [RESHARD_FAILURE_MEMBERS_CHANGED] = "the servers of a new shard changed",
        [RESHARD_FAILURE_UNSUITABLE_DATA] = "a client wrote a key that the new mode cannot store",
        [RESHARD_FAILURE_SIBLINGS] = "a key got siblings and the option SIBLINGS was not given",
        [RESHARD_FAILURE_LOCK_HELD] = "a client acquired a lock and the new mode has no locks",
        [RESHARD_FAILURE_OVER_LIMIT] =
            "the new shards exceeded their size limit (raise MAXMEMORY or the setting memory)",
        [RESHARD_FAILURE_ATTACHED_KEY] =
            "an attached key needs the prefix and hash tag of its lock",
    };

    return texts[failure];
}
