/* SPDX-License-Identifier: Apache-2.0 */
/* The configuration of a Raft group, and the settings of one replica. raft.h explains the terms. */
#pragma once

#include "base/backpressure.h"
#include "base/buf.h"
#include "base/ids.h"
#include "base/rtt.h"

/* Upper limits on the members of a group (learners included), the voters in one voter
 * set, and the followers that receive a snapshot concurrently. */
enum { RAFT_PEERS_MAX = 512, RAFT_VOTERS_MAX = 16, RAFT_SNAPSHOTS_MAX = 8 };

/* The quorum rules for committing an entry, winning an election and replying to a client.
 * MODE primary differs from MODE raft only in these rules. */
struct raft_rules {
    /* If true (MODE primary), a client may get its reply before the entry is committed,
     * as soon as the leader and `ack` followers have the entry. Learners count towards
     * `ack` only in a group with a single voter. With several voters, an election could
     * choose a leader that lacks an entry which only learners had received. */
    bool replies_before_commit;
    uint8_t ack; /* Number of followers to wait for, or RAFT_ACK_ALL. */
    /* If true (DURABILITY memory), an entry counts as durable once written, without
     * waiting for fsync. */
    bool skips_fsync;
    /* The size of the commit quorum, leader included, if less than a majority; 0 means a majority.
     * An election among n voters then needs n - commit_quorum + 1 votes, so that every election
     * quorum intersects every commit quorum, as in Flexible Paxos. */
    uint8_t commit_quorum;
};
enum { RAFT_ACK_ALL = 255 };

/* A cluster configuration: the voters and learners of a group, and its quorum rules. If
 * n_old > 0, the configuration is joint [RAFT 6]: every decision needs a quorum of
 * `voters` under `rules` and a quorum of `old` under `old_rules`.
 *
 * `version` is the version of the replica placement, in the cluster metadata, from which
 * this configuration was derived. A change to a lower version is rejected, so a leader
 * with outdated metadata cannot undo a change made by an earlier leader.
 *
 * This struct has space for the largest configuration and is used for building and
 * decoding. struct raft_members is the compact form. */
struct raft_config {
    uint64_t version;
    uint16_t n_voters, n_old, n_learners;
    struct server_id voters[RAFT_VOTERS_MAX], old[RAFT_VOTERS_MAX], learners[RAFT_PEERS_MAX];
    struct raft_rules rules, old_rules;
};
/* Returns true if the two sets of quorum rules are identical. */
bool raft_rules_equal(const struct raft_rules *a, const struct raft_rules *b);
/* Appends the encoding of a configuration to `out`. */
void raft_config_encode(struct buf *out, const struct raft_config *c);
/* Decodes a configuration that fills all of `in`. Returns false if the configuration is
 * invalid. */
MUST_USE bool raft_config_decode(struct bytes in, struct raft_config *out);
/* Decodes a configuration at the cursor and advances the cursor. Returns false if the
 * configuration is invalid. */
MUST_USE bool raft_config_decode_next(struct cursor *in, struct raft_config *out);

/* A read-only view of a configuration. The fields are those of struct raft_config, but
 * the view only points to the id arrays and does not own them. */
struct raft_members {
    uint64_t version;
    uint16_t n_voters, n_old, n_learners;
    const struct server_id *voters, *old, *learners;
    struct raft_rules rules, old_rules;
};
/* Returns a view of `c`, which is valid as long as `c` is. */
struct raft_members raft_config_members(const struct raft_config *c);
/* Copies the configuration that `m` refers to into `out`. */
void raft_members_to_config(const struct raft_members *m, struct raft_config *out);
/* Returns true if `id` is a voter, in either the new or the old voter set. */
bool raft_members_has_voter(const struct raft_members *m, struct server_id id);
/* Returns true if `id` is a voter or a learner. */
bool raft_members_contains(const struct raft_members *m, struct server_id id);

/* Factors that scale the timeouts and the inflight window with the round-trip time (timing.h). */
enum {
    /* The election timeout is at least this many round trips. A leadership transfer and a follower
     * read each take two round trips. The random part of the timeout must also span several round
     * trips, because candidates that start within half a round trip of each other split the
     * vote. */
    RAFT_ELECTION_ROUND_TRIPS = 4,
    /* The rate of AppendEntries requests for which the inflight window is sized. An event loop
     * produces fewer than this. With a smaller window, a write would wait up to one round trip for
     * an acknowledgement before being sent. */
    RAFT_APPENDS_PER_SECOND = 50000,
};

struct raft_settings {
    struct server_id self;
    /* The base election timeout, at least 1 s in production. Each actual timeout is drawn
     * at random from [election_ns, 2 * election_ns), or from a higher range if the voters
     * are far apart (timing.h). A lease always lasts election_ns. */
    uint64_t election_ns;
    uint64_t heartbeat_ns;
    const struct rtt_table *rtts; /* The round-trip times to other servers; may be NULL. */
    /* The group becomes idle and stops sending heartbeats after this long without work. 0
     * means never. */
    uint64_t idle_after_ns;
    /* Decides which follower campaigns first when the leader is lost. The value must be
     * equal on all replicas of a group and should differ between groups. */
    uint32_t campaign_order_seed;
    /* The maximum clock drift during one lease. Leases are shortened by this amount. */
    uint64_t clock_drift_ns;
    /* The first election after an outage skips fewer than this many terms (election.c). */
    uint32_t term_gap_max;
    uint32_t append_entries_max; /* Maximum number of entries in one append. */
    uint64_t append_bytes_max;
    /* Maximum unacknowledged appends to a nearby follower; see raft_inflight_max(). */
    uint32_t inflight_max;
    uint64_t inflight_bytes_max;
    struct backpressure backpressure;
    /* Returns true if server `id`, which may be this server, should become leader only as a last
     * resort, for example because its disk is failing. Such a server lets its first election
     * timeout pass without campaigning. May be NULL. */
    bool (*is_unfit)(const void *ctx, struct server_id id);
    const void *unfit_ctx;
    uint64_t uncommitted_bytes_max;
    uint64_t log_bytes_max; /* Limit on the bytes of log entries kept in memory. */
    uint64_t seed;
    struct mem *mem;
    uint64_t boot_id;   /* Changes when the machine reboots; 0 if unknown. */
    const char *mutant; /* See base/mutation.h. */
};
