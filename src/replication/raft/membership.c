/* SPDX-License-Identifier: Apache-2.0 */
/* Cluster membership: the configuration in effect, quorum calculations, and membership
 * changes by joint consensus [RAFT 6, THESIS 4.3].
 *
 * A configuration takes effect as soon as its entry is appended, and the previous one
 * takes effect again if that entry is truncated. The replica therefore keeps a list of
 * all configurations in its log, starting with the one in effect at the log's base.
 *
 *      C_old ──RAFT_CONFIG_CHANGE──► C_old,new ──committed by both voter sets──► C_new */
#include "base/mutation.h"
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

#include <string.h>

const struct raft_members *raft_current_config(const struct raft *raft)
{
    return &raft->configs[raft->n_configs - 1].config;
}

struct log_index raft_current_config_index(const struct raft *raft)
{
    return raft->configs[raft->n_configs - 1].index;
}

bool raft_is_joint(const struct raft *raft)
{
    return raft_current_config(raft)->n_old > 0;
}

bool raft_is_sole_voter(const struct raft *raft)
{
    const struct raft_members *c = raft_current_config(raft);

    return c->n_old == 0 && c->n_voters == 1 && c->voters[0].v == raft->settings.self.v;
}

/* Returns true if the leader may serve a linearizable read without contacting a follower.
 *
 * A sole voter cannot be replaced by an election, and so normally needs no confirmation.
 * A forced failover can still appoint another leader. If writes wait for followers (the
 * keyspace's ACK option), that failover is considered safe once it has reached one
 * follower out of every set that could acknowledge a write. A read must then be confirmed
 * by as many followers as a write, so that one of them rejects the deposed leader.
 * Otherwise that leader could serve stale reads. */
bool raft_can_read_without_quorum(const struct raft *raft)
{
    const struct raft_rules *rules = raft_current_rules(raft);

    return raft_is_sole_voter(raft) &&
           (!rules->replies_before_commit || rules->ack == 0 || raft->n_peers == 0);
}

struct raft_progress *raft_find_progress(const struct raft *raft, struct server_id id)
{
    for (uint32_t i = 0; i < raft->n_peers; i++)
        if (raft->peers[i].id.v == id.v) return &raft->peers[i];
    return NULL;
}

/* ---- quorums ---- */

/* One voter set of a configuration, with its quorum rules. */
struct voter_set {
    const struct server_id *ids;
    uint32_t n;
    const struct raft_rules *rules;
};

static struct voter_set new_voter_set(const struct raft_members *c)
{
    return (struct voter_set){c->voters, c->n_voters, &c->rules};
}

static struct voter_set old_voter_set(const struct raft_members *c)
{
    return (struct voter_set){c->old, c->n_old, &c->old_rules};
}

/* Returns the size of the commit quorum of `set`. The same size applies to read rounds,
 * leases and CheckQuorum, because they too must intersect every election quorum. */
static uint32_t commit_quorum_size(const struct raft *raft, enum raft_quorum_field field,
                                   const struct voter_set *set)
{
    uint32_t copies = set->rules->commit_quorum > 0 ? set->rules->commit_quorum : set->n / 2 + 1;

    if (field == RAFT_QUORUM_MATCH && IS_MUTANT(raft->settings.mutant, commit_quorum_one_short) &&
        copies > 1)
        copies--;
    return copies;
}

/* Returns the size of the election quorum of `set`, which intersects every commit
 * quorum. */
static uint32_t election_quorum_size(const struct raft *raft, const struct voter_set *set)
{
    if (set->rules->commit_quorum == 0 || IS_MUTANT(raft->settings.mutant, elect_majority))
        return set->n / 2 + 1;
    return set->n - set->rules->commit_quorum + 1;
}

/* Returns the value of `field` (the match index, for example) for member `id`. Returns 0 for a peer
 * that needs repair after losing data, so that the peer counts in no quorum. */
static uint64_t member_field_value(const struct raft *raft, enum raft_quorum_field field,
                                   struct server_id id)
{
    if (id.v == raft->settings.self.v) {
        switch (field) {
        case RAFT_QUORUM_MATCH: return raft->durable.v;
        case RAFT_QUORUM_ROUND: return raft->read.round;
        case RAFT_QUORUM_LEASE:
        case RAFT_QUORUM_REPLY:
        case RAFT_QUORUM_CONTACT: return raft->now.ns;
        }
    }
    const struct raft_progress *peer = raft_find_progress(raft, id);
    if (peer == NULL) return 0;
    if (peer->repair != RAFT_REPAIR_NONE && !IS_MUTANT(raft->settings.mutant, doubtful_counts))
        return 0;
    switch (field) {
    case RAFT_QUORUM_MATCH: return peer->match.v;
    case RAFT_QUORUM_ROUND: return peer->round_acked;
    case RAFT_QUORUM_LEASE: return peer->lease_start_ns;
    case RAFT_QUORUM_REPLY: return peer->replied_at.ns;
    case RAFT_QUORUM_CONTACT: return peer->last_contact.ns;
    }
    return 0;
}

static void insert_sorted(uint64_t *sorted, uint32_t n, uint64_t v)
{
    for (; n > 0 && sorted[n - 1] < v; n--)
        sorted[n] = sorted[n - 1];
    sorted[n] = v;
}

/* Returns the highest value of `field` that a quorum of `set` has reached. */
static uint64_t voter_set_quorum_value(const struct raft *raft, enum raft_quorum_field field,
                                       const struct voter_set *set)
{
    uint64_t sorted[RAFT_VOTERS_MAX];

    for (uint32_t i = 0; i < set->n; i++)
        insert_sorted(sorted, i, member_field_value(raft, field, set->ids[i]));
    return sorted[commit_quorum_size(raft, field, set) - 1];
}

static uint64_t ack_rule_value(const struct raft *raft, enum raft_quorum_field field,
                               const struct raft_members *c, const struct voter_set *set);

uint64_t raft_quorum_value(const struct raft *raft, enum raft_quorum_field field)
{
    const struct raft_members *c = raft_current_config(raft);
    const bool confirms_read = field == RAFT_QUORUM_ROUND || field == RAFT_QUORUM_LEASE;

    if (c->n_voters == 0) return 0;
    const struct voter_set voters = new_voter_set(c), old = old_voter_set(c);
    if (confirms_read && raft_is_sole_voter(raft) && !raft_can_read_without_quorum(raft))
        return ack_rule_value(raft, field, c, &voters);
    const uint64_t v = voter_set_quorum_value(raft, field, &voters);
    if (c->n_old == 0 || IS_MUTANT(raft->settings.mutant, joint_one_majority)) return v;
    const uint64_t v_old = voter_set_quorum_value(raft, field, &old);
    return v < v_old ? v : v_old;
}

/* ---- replies before commit (MODE primary) ---- */

/* Returns true if the leader counts `learner` among the followers that it waits for
 * before replying to a write. This applies to a MODE primary group with a single voter,
 * whose followers are all learners.
 *
 * With the keyspace option ACK all, the leader does not wait for a new learner that is
 * still receiving its initial data, which can take long. That loses no redundancy,
 * because the member that the new learner replaces stays in the group until the learner
 * has caught up. */
static bool learner_counts_for_ack(const struct raft *raft, const struct raft_rules *rules,
                                   struct server_id learner)
{
    const struct raft_progress *peer = raft_find_progress(raft, learner);

    if (learner.v == raft->settings.self.v) return false;
    return peer == NULL || rules->ack != RAFT_ACK_ALL || !peer->is_catching_up;
}

/* Returns the highest value of `field` (the match index, for example) that both the leader and
 * set->rules->ack followers have reached. Returns the commit index if the rules allow no client
 * replies before commit. A leader that is not in `set` is being removed from the group, so its own
 * log does not count and the commit index is used in its place. */
static uint64_t ack_rule_value(const struct raft *raft, enum raft_quorum_field field,
                               const struct raft_members *c, const struct voter_set *set)
{
    const struct server_id self = raft->settings.self;
    uint64_t sorted[2 * RAFT_PEERS_MAX];
    uint64_t own = raft->commit.v;
    uint32_t n = 0;

    if (!set->rules->replies_before_commit) return raft->commit.v;
    for (uint32_t i = 0; i < set->n; i++) {
        if (set->ids[i].v == self.v) {
            own = member_field_value(raft, field, self);
            continue;
        }
        insert_sorted(sorted, n, member_field_value(raft, field, set->ids[i]));
        n++;
    }
    for (uint16_t i = 0; set->n == 1 && i < c->n_learners; i++)
        if (learner_counts_for_ack(raft, set->rules, c->learners[i])) {
            insert_sorted(sorted, n, member_field_value(raft, field, c->learners[i]));
            n++;
        }

    uint32_t k = set->rules->ack == RAFT_ACK_ALL ? n : set->rules->ack;
    if (IS_MUTANT(raft->settings.mutant, ack_counts_self) && k > 0) k--;
    if (k > n) return 0;
    if (k == 0 || own < sorted[k - 1]) return own;
    return sorted[k - 1];
}

/* Returns the highest log index that has reached enough followers for the client to get
 * its reply (the keyspace's ACK option). While a configuration change is uncommitted, an
 * entry must meet the ACK option of the latest committed configuration and of all later
 * ones. A reply therefore never has a weaker guarantee than the option in effect when the
 * client sent its request. */
uint64_t raft_acked_index(const struct raft *raft)
{
    uint64_t acked = UINT64_MAX;

    for (uint32_t i = raft->n_configs; i > 0; i--) {
        const struct raft_members *c = &raft->configs[i - 1].config;
        const struct voter_set voters = new_voter_set(c), old = old_voter_set(c);
        const uint64_t v = ack_rule_value(raft, RAFT_QUORUM_MATCH, c, &voters);
        const uint64_t v_old = c->n_old > 0 ? ack_rule_value(raft, RAFT_QUORUM_MATCH, c, &old)
                                            : UINT64_MAX;
        if (v < acked) acked = v;
        if (v_old < acked) acked = v_old;
        if (raft->configs[i - 1].index.v <= raft->commit.v) break;
    }
    return acked;
}

static bool is_async_rule(const struct raft_rules *rules)
{
    return rules->replies_before_commit && rules->ack == 0;
}

bool raft_is_ack_async(const struct raft *raft)
{
    for (uint32_t i = raft->n_configs; i > 0; i--) {
        const struct raft_members *c = &raft->configs[i - 1].config;
        if (!is_async_rule(&c->rules)) return false;
        if (c->n_old > 0 && !is_async_rule(&c->old_rules)) return false;
        if (raft->configs[i - 1].index.v <= raft->commit.v) break;
    }
    return true;
}

bool raft_may_ack_async(const struct raft *raft)
{
    for (uint32_t i = raft->n_configs; i > 0; i--) {
        const struct raft_members *c = &raft->configs[i - 1].config;
        if (is_async_rule(&c->rules) || (c->n_old > 0 && is_async_rule(&c->old_rules))) return true;
        if (raft->configs[i - 1].index.v <= raft->commit.v) break;
    }
    return false;
}

const struct raft_rules *raft_current_rules(const struct raft *raft)
{
    return &raft_current_config(raft)->rules;
}

/* If too few followers are reachable, this check lets the leader reject a write up front,
 * instead of appending the write and later failing with UNCERTAIN (outcome unknown).
 * Safety does not depend on the result: an unreachable follower may return in time, and a
 * reachable one may fail. */
bool raft_has_enough_followers(const struct raft *raft)
{
    const struct raft_members *c = raft_current_config(raft);
    const bool alone = c->n_voters == 1;
    uint32_t n_reachable = 0, all = 0;

    if (!c->rules.replies_before_commit || c->rules.ack == 0) return true;
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        const struct raft_progress *peer = &raft->peers[i];
        if (!peer->voter && (!alone || !learner_counts_for_ack(raft, &c->rules, peer->id)))
            continue;
        all++;
        n_reachable += peer->repair == RAFT_REPAIR_NONE &&
                       ((raft->is_idle && !peer->is_disconnected) ||
                        raft_peer_recently_active(raft, peer));
    }
    return n_reachable >= (c->rules.ack == RAFT_ACK_ALL ? all : c->rules.ack);
}

/* ---- votes ---- */

/* Counts the votes of one voter set. The candidate wins with a quorum of voters that have lost no
 * data, or with the votes of all voters; see "Power loss" in trust.h. Sets `*needs_unanimity` if
 * the votes from voters that have lost no data do not form a quorum. */
static enum raft_vote_result tally_voter_set(const struct raft *raft, const struct voter_set *set,
                                             bool *needs_unanimity)
{
    const uint32_t need = election_quorum_size(raft, set);
    const bool all_are_intact = IS_MUTANT(raft->settings.mutant, reboot_ignored);
    uint32_t granted = 0, n_intact = 0, n_pending = 0;

    for (uint32_t i = 0; i < set->n; i++) {
        if (set->ids[i].v == raft->settings.self.v) {
            granted++;
            n_intact += raft_trust_counts_in_quorum(raft->state.trust) || all_are_intact;
            continue;
        }
        for (uint32_t p = 0; p < raft->n_peers; p++) {
            if (raft->peers[p].id.v != set->ids[i].v) continue;
            granted += raft->peers[p].vote_granted;
            n_intact += raft->peers[p].vote_granted &&
                        (!raft->peers[p].vote_needs_repair || all_are_intact);
            n_pending += !raft->peers[p].vote_replied;
        }
    }
    *needs_unanimity = *needs_unanimity || n_intact < need;
    if (n_intact >= need || granted == set->n) return RAFT_ELECTION_WON;
    return n_intact + n_pending >= need || granted + n_pending == set->n ? RAFT_ELECTION_PENDING
                                                                         : RAFT_ELECTION_LOST;
}

static enum raft_vote_result tally_joint_votes(const struct raft *raft, bool *needs_unanimity)
{
    const struct raft_members *c = raft_current_config(raft);
    const struct voter_set new_set = new_voter_set(c), old_set = old_voter_set(c);
    const enum raft_vote_result new = tally_voter_set(raft, &new_set, needs_unanimity);

    if (c->n_old == 0 || IS_MUTANT(raft->settings.mutant, joint_one_majority)) return new;
    const enum raft_vote_result old = tally_voter_set(raft, &old_set, needs_unanimity);
    if (new == RAFT_ELECTION_LOST || old == RAFT_ELECTION_LOST) return RAFT_ELECTION_LOST;
    return new == RAFT_ELECTION_WON ? old : new;
}

enum raft_vote_result raft_tally_votes(const struct raft *raft)
{
    bool needs_unanimity = false;

    return tally_joint_votes(raft, &needs_unanimity);
}

bool raft_won_only_by_unanimity(const struct raft *raft)
{
    bool needs_unanimity = false;

    return tally_joint_votes(raft, &needs_unanimity) == RAFT_ELECTION_WON && needs_unanimity;
}

/* ---- the array of peers ---- */

static void add_peer(struct raft *raft, struct raft_progress *peers, uint32_t *n,
                     struct server_id id)
{
    check(peers != NULL);
    if (id.v == raft->settings.self.v) return;
    for (uint32_t i = 0; i < *n; i++)
        if (peers[i].id.v == id.v) return;

    const struct raft_progress *known = raft_find_progress(raft, id);
    peers[*n] = known != NULL ? *known : (struct raft_progress){.id = id};
    (*n)++;
}

static void free_inflight_window(struct raft *raft, struct raft_progress *peer)
{
    mem_free(raft->mem, peer->inflight, peer->inflight_cap * sizeof *peer->inflight);
    peer->inflight = NULL;
    peer->inflight_cap = peer->inflight_head = peer->inflight_count = 0;
}

/* Releases the state of a peer that is no longer a member. If the peer may still act on a
 * TimeoutNow from this leader, lease reads are disabled for the rest of the term. An
 * election started by TimeoutNow ignores the lease, and a removed peer will never send
 * the reply that proves that no such election can start. */
static void on_peer_removed(struct raft *raft, struct raft_progress *peer)
{
    if (peer->lease_barrier_round > peer->round_acked) raft->read.lease_disabled = true;
    raft->n_snapshotting -= peer->snapshotting;
    free_inflight_window(raft, peer);
}

static void rebuild_peers(struct raft *raft)
{
    const struct raft_members *c = raft_current_config(raft);
    const uint32_t n_max = (uint32_t)c->n_voters + c->n_old + c->n_learners;
    const uint32_t n_before = raft->n_peers;
    struct raft_progress *peers = NULL;
    uint32_t n = 0;

    check((c->n_voters == 0 || c->voters != NULL) && (c->n_old == 0 || c->old != NULL) &&
          (c->n_learners == 0 || c->learners != NULL));
    if (n_max > 0) peers = mem_alloc_zeroed(raft->mem, n_max * sizeof *peers);
    for (uint16_t i = 0; i < c->n_voters; i++)
        add_peer(raft, peers, &n, c->voters[i]);
    for (uint16_t i = 0; i < c->n_old; i++)
        add_peer(raft, peers, &n, c->old[i]);
    for (uint16_t i = 0; i < c->n_learners; i++)
        add_peer(raft, peers, &n, c->learners[i]);
    peers = mem_resize(raft->mem, peers, n_max * sizeof *peers, n * sizeof *peers);
    for (uint32_t i = 0; i < n; i++) {
        const bool is_new = raft_find_progress(raft, peers[i].id) == NULL;
        peers[i].voter = raft_members_has_voter(c, peers[i].id);
        peers[i].learner = !peers[i].voter;
        if (!is_new || raft->role != RAFT_LEADER) continue;
        raft_progress_reset(raft, &peers[i]);
        peers[i].is_catching_up = true;
    }
    for (uint32_t i = 0; i < n_before; i++)
        if (!raft_members_contains(c, raft->peers[i].id)) on_peer_removed(raft, &raft->peers[i]);
    mem_free(raft->mem, raft->peers, n_before * sizeof *raft->peers);
    raft->peers = peers;
    raft->n_peers = n;
}

/* ---- the list of configurations ---- */

static struct server_id *copy_server_ids(struct server_id *at, const struct server_id *ids,
                                         uint16_t n)
{
    if (n == 0) return at;
    check(at != NULL);
    memcpy(at, ids, n * sizeof *at);
    return at + n;
}

static uint32_t count_member_ids(const struct raft_members *m)
{
    return (uint32_t)m->n_voters + m->n_old + m->n_learners;
}

static struct raft_config_entry config_new(struct raft *raft, struct log_index index,
                                           const struct raft_config *config)
{
    struct raft_config_entry at = {.index = index, .config = raft_config_members(config)};
    const uint32_t n = count_member_ids(&at.config);

    at.config.voters = at.config.old = at.config.learners = NULL;
    if (n == 0) return at;
    at.ids = mem_alloc(raft->mem, n * sizeof *at.ids);
    at.config.voters = at.ids;
    at.config.old = copy_server_ids(at.ids, config->voters, config->n_voters);
    at.config.learners = copy_server_ids(at.ids + config->n_voters, config->old, config->n_old);
    copy_server_ids(at.ids + config->n_voters + config->n_old, config->learners,
                    config->n_learners);
    return at;
}

static void config_free(struct raft *raft, struct raft_config_entry *at)
{
    mem_free(raft->mem, at->ids, count_member_ids(&at->config) * sizeof *at->ids);
}

static void push_config(struct raft *raft, struct log_index index, const struct raft_config *config)
{
    if (raft->n_configs == raft->configs_cap) {
        /* Grow the array by one element, because it rarely holds more than two
         * configurations. */
        const uint32_t cap = raft->configs_cap + 1;
        raft->configs = mem_resize(raft->mem, raft->configs,
                                   raft->configs_cap * sizeof *raft->configs,
                                   cap * sizeof *raft->configs);
        raft->configs_cap = cap;
    }
    raft->configs[raft->n_configs++] = config_new(raft, index, config);
}

void raft_membership_init(struct raft *raft, const struct raft_config *config)
{
    push_config(raft, raft->log.base, config);
    rebuild_peers(raft);
}

void raft_membership_free(struct raft *raft)
{
    for (uint32_t i = 0; i < raft->n_peers; i++)
        free_inflight_window(raft, &raft->peers[i]);
    mem_free(raft->mem, raft->peers, raft->n_peers * sizeof *raft->peers);
    for (uint32_t i = 0; i < raft->n_configs; i++)
        config_free(raft, &raft->configs[i]);
    mem_free(raft->mem, raft->configs, raft->configs_cap * sizeof *raft->configs);
}

void raft_membership_on_append(struct raft *raft, const struct raft_entry *entry)
{
    struct raft_config config;
    const bool is_valid = raft_config_decode(entry->payload, &config);

    /* Decoding the configuration cannot fail, because entries from peers and from disk
     * were validated before they were appended. */
    check(is_valid);
    push_config(raft, entry->index, &config);
    rebuild_peers(raft);
}

void raft_membership_on_truncate(struct raft *raft)
{
    const uint32_t before = raft->n_configs;

    while (raft->n_configs > 1 && raft->configs[raft->n_configs - 1].index.v > raft->log.last.v)
        config_free(raft, &raft->configs[--raft->n_configs]);
    if (raft->n_configs != before) rebuild_peers(raft);
}

void raft_membership_on_compact(struct raft *raft)
{
    /* The log has been compacted up to log.base. The configuration in effect at that
     * index becomes the first in the list. */
    uint32_t keep = 0;

    while (keep + 1 < raft->n_configs && raft->configs[keep + 1].index.v <= raft->log.base.v)
        config_free(raft, &raft->configs[keep++]);
    raft->n_configs -= keep;
    memmove(raft->configs, raft->configs + keep, raft->n_configs * sizeof *raft->configs);
}

/* Configurations in entries that remain in the log after the snapshot are newer than the
 * snapshot's configuration, so they are kept. */
void raft_membership_on_snapshot(struct raft *raft, const struct raft_config *config)
{
    uint32_t n_retained = 0;

    for (uint32_t i = 1; i < raft->n_configs; i++) {
        const struct log_index at = raft->configs[i].index;
        if (at.v > raft->log.base.v && at.v <= raft->log.last.v)
            raft->configs[1 + n_retained++] = raft->configs[i];
        else
            config_free(raft, &raft->configs[i]);
    }
    raft->n_configs = 1 + n_retained;
    raft->configs[0].index = raft->log.base;
    if (!IS_MUTANT(raft->settings.mutant, snapshot_drops_config)) {
        config_free(raft, &raft->configs[0]);
        raft->configs[0] = config_new(raft, raft->log.base, config);
    }
    rebuild_peers(raft);
}

bool raft_config_at(const struct raft *raft, struct log_index index, struct raft_config *out)
{
    uint32_t i = raft->n_configs;

    if (index.v < raft->log.base.v || index.v < raft->configs[0].index.v ||
        index.v > raft->log.last.v)
        return false;
    while (i > 1 && raft->configs[i - 1].index.v > index.v)
        i--;
    raft_members_to_config(&raft->configs[i - 1].config, out);
    return true;
}

struct log_index raft_committed_membership_index(const struct raft *raft)
{
    uint32_t i = raft->n_configs;

    while (i > 1 && raft->configs[i - 1].index.v > raft->commit.v)
        i--;
    const struct raft_config_entry *at = &raft->configs[i - 1];
    return raft_members_contains(&at->config, raft->settings.self) ? at->index
                                                                   : (struct log_index){0};
}

/* ---- membership changes ---- */

static void append_config_entry(struct raft *raft, const struct raft_config *config)
{
    struct buf encoded = buf_new(raft->mem);

    raft_config_encode(&encoded, config);
    raft_append_entry(raft, RAFT_CONFIG, raft->state.term, buf_bytes(&encoded), NULL);
    buf_free(&encoded);
}

static bool is_same_id_set(const struct server_id *a, uint16_t n_a, const struct server_id *b,
                           uint16_t n_b)
{
    if (n_a != n_b) return false;
    for (uint16_t i = 0; i < n_a; i++) {
        bool found = false;
        for (uint16_t j = 0; j < n_b; j++)
            found = found || a[i].v == b[j].v;
        if (!found) return false;
    }
    return true;
}

/* Returns true if a proposed configuration is valid. The check encodes and decodes the
 * configuration, so the leader never appends one that its followers would reject. */
static bool proposal_is_valid(const struct raft *raft, const struct raft_config *config)
{
    struct buf encoded = buf_new(raft->mem);
    struct raft_config decoded;

    if (config->n_voters > RAFT_VOTERS_MAX || config->n_old > RAFT_VOTERS_MAX ||
        config->n_learners > RAFT_PEERS_MAX)
        return false;
    raft_config_encode(&encoded, config);
    const bool is_valid = raft_config_decode(buf_bytes(&encoded), &decoded);
    buf_free(&encoded);
    return is_valid;
}

/* Handles a request for a membership change. The request is ignored while another change
 * is in progress, and until the leader has committed an entry of its own term. Without
 * the second condition, changes by two successive leaders could have quorums that do not
 * intersect (the 2015 erratum to [THESIS 4.1]). */
void raft_handle_config_change(struct raft *raft, const struct raft_config *config)
{
    const struct raft_members *current = raft_current_config(raft);

    if (raft->role != RAFT_LEADER || raft->transfer.to.v != 0) return;
    raft_idle_record_activity(raft);
    if (!raft_has_committed_in_term(raft) || raft_is_joint(raft)) return;
    if (raft_current_config_index(raft).v > raft->commit.v) return;
    if (config == NULL || config->n_voters == 0 || config->n_old > 0) return;
    if (config->version < current->version) return;

    /* A change of the voters or of the commit quorum size needs joint consensus. Learners
     * and the other rules change in a single step. */
    const bool same_quorums = is_same_id_set(config->voters, config->n_voters, current->voters,
                                             current->n_voters) &&
                              config->rules.commit_quorum == current->rules.commit_quorum;
    if (same_quorums && config->version == current->version &&
        raft_rules_equal(&config->rules, &current->rules) &&
        is_same_id_set(config->learners, config->n_learners, current->learners,
                       current->n_learners))
        return;
    struct raft_config next = *config;
    if (!same_quorums) {
        memcpy(next.old, current->voters, current->n_voters * sizeof *next.old);
        next.n_old = current->n_voters;
        next.old_rules = current->rules;
    }
    if (proposal_is_valid(raft, &next)) append_config_entry(raft, &next);
}

/* A forced failover skips joint consensus, because a quorum of the old configuration may
 * be unreachable. */
void raft_force_config(struct raft *raft, const struct raft_config *config)
{
    if (proposal_is_valid(raft, config)) append_config_entry(raft, config);
}

void raft_maybe_leave_joint(struct raft *raft)
{
    if (raft->role != RAFT_LEADER || !raft_is_joint(raft)) return;
    if (!raft_has_committed_in_term(raft) || raft_current_config_index(raft).v > raft->commit.v)
        return;

    struct raft_config next;
    raft_members_to_config(raft_current_config(raft), &next);
    next.n_old = 0;
    next.old_rules = (struct raft_rules){0};
    append_config_entry(raft, &next);
}

bool raft_is_removed_voter(const struct raft *raft)
{
    return !raft_is_joint(raft) &&
           !raft_members_has_voter(raft_current_config(raft), raft->settings.self);
}
