/* SPDX-License-Identifier: Apache-2.0 */
/* Cluster metadata: the servers, keyspaces and shards of the cluster, and where the
 * replicas of each shard should be. This module does no I/O. The module builds the
 * metadata from stored items and plans metadata changes.
 *
 * The metadata is stored in the meta shard, which is Raft group 0. The meta shard works
 * like any other shard: the state is a set of items, log entries contain effects (logged
 * state changes), and snapshots and digests are the same. The keys are:
 *
 *    "c"         struct meta_cluster          "s/<id>"   struct meta_server
 *    "k/<name>"  struct meta_keyspace         "g/<id>"   struct meta_shard
 *    "f/<name>"  a library of functions (functions.h)
 *
 * Each value is a record: one version byte (1), then the fields in order. Every server
 * keeps an in-memory copy (struct meta) by calling meta_apply() for each committed effect
 * of group 0. The leader of the meta shard (the meta leader) evaluates one change at a
 * time against the committed metadata. Functions such as meta_command() and meta_plan()
 * only write effects, and only effects change the metadata.
 *
 *      const struct meta_shard *shard = meta_route(&meta, database, key);
 *
 *      struct meta_change change = {&effects};              on the meta leader
 *      meta_command(&meta, &judge, args, n_args, &change, &reply);
 *      meta_apply(&meta, &effect);                          on every server, after commit
 *
 * A shard's record holds its target: the servers that should be voters and learners. The
 * shard's own leader moves the Raft membership toward the target, one safe step at a time
 * (meta_next_config()), and reports when the two match (meta_arrived()). The shard is
 * then settled. Until then, servers of earlier targets stay in the record's `old` list. A
 * server is removed from the cluster only when no shard lists that server.
 *
 * A site is one server's replica of a MODE multi or MODE paxos shard. */
#pragma once

#include "base/hmap.h"
#include "base/ids.h"
#include "data/item.h"
#include "meta/policy.h"
#include "replication/raft/raft.h"
#include "resp/reply.h"

enum {
    META_NAME_MAX = 64,
    META_ADDRESS_MAX = 255,
    META_GROUP = 0,
    META_FEATURE = 4, /* Highest feature level that this version supports. */
    /* Each constant below is the lowest cluster feature level that allows a feature. This
     * one is for MODE multi. */
    META_FEATURE_MULTI = 3,
    META_FEATURE_PAXOS = 3,          /* MODE paxos. */
    META_FEATURE_TXN = 3,            /* Transactions that span several shards. */
    META_FEATURE_FUNCTION = 3,       /* Function libraries (FUNCTION LOAD). */
    META_FEATURE_LOCK = 3,           /* The LOCK commands. */
    META_FEATURE_DBS = 3,            /* Numbered databases. */
    META_FEATURE_TYPES = 3,          /* Hashes, sets, sorted sets and lists. */
    META_FEATURE_ABSENCE = 4,        /* ABSENCE messages */
    META_FEATURE_LOCK_REMAINDER = 4, /* lock items that record the remaining time */
    META_FEATURE_RELAY = 4,          /* servers relay around a broken link */
    META_FEATURE_HASH_ORDER = 4,     /* new hashes store the order of their fields */
    META_FEATURE_EXEC_KEYS = 4,      /* a shard evaluates KEYS as part of an EXEC */
    META_FEATURE_MERGE_COST = 4,     /* all work of a merge function counts as steps */
    META_FEATURE_MONITOR = 4,        /* monitors get the commands of remote scripts */
    META_FEATURE_MERGE = 4,  /* MODE multi: merge rules, restoring of expired data */
    META_FEATURE_SURVEY = 4, /* the SURVEY and BALLOTS messages of MODE paxos */
    META_FEATURE_COPIES = 4, /* the COPIES message, and positions of paxos writes */
    /* Every server is a member of the meta shard's Raft group. */
    META_SERVERS_MAX = RAFT_PEERS_MAX,
    META_REPLICAS_MAX = 16, /* Maximum number of replicas in a shard's record. */
};

struct meta_text { /* A short, NUL-terminated string with its length. */
    uint8_t len;
    char at[META_ADDRESS_MAX + 1];
};

/* The cluster-wide record.
 *
 * The feature level determines which kinds of log entries, records and message fields may
 * be written. Every member supports the cluster's level. The meta leader raises the level
 * once all members support a higher one (meta_raise()). The level never falls, because
 * data written at that level remains. To add a new kind, increment META_FEATURE and write
 * that kind only when the cluster's level is at least the new value. */
struct meta_cluster {
    struct cluster_id id;
    uint32_t feature;
    uint32_t next_server, next_keyspace, next_group;
};

/* The membership states of a server, and the commands that change them:
 *
 *             SERVER DRAIN            SERVER REMOVE
 *    ACTIVE ────────────► DRAINING ─────────────► LEAVING ──► record deleted
 *      ▲  └──────────────────┼───────────────────────┘ ▲
 *      └──── SERVER ACTIVATE ┴─────────────────────────┘ */
enum meta_server_state {
    SERVER_ACTIVE = 1,
    /* Like SERVER_DRAINING, but the server is removed once it has no replicas. */
    SERVER_LEAVING,
    /* The server gets no new replicas, and existing replicas move to other servers. */
    SERVER_DRAINING,
    SERVER_STATE_END
};

struct meta_server {
    struct server_id id;
    enum meta_server_state state;
    struct meta_text name, client, peer, zone;
    struct incarnation joined; /* The incarnation (process run) that asked to join. */
    /* SHRINK was given: drain even if no other server can take the replicas. */
    bool shrink;
    struct server_id
        /* The server that should take over the replicas of this draining server, or 0 for
         * any server. If this is the server's own id, its disk is lost and the next
         * server that joins under its name replaces it (join.c). */
        successor;
};

enum meta_keyspace_state { /* keyspace_state.c describes the transitions. */
                           KEYSPACE_CREATING =
                               /* The keyspace has no shards yet. Keys with its prefix
                                * still belong to keyspace `default`, which refuses writes
                                * to them. */
                           1,
                           KEYSPACE_ACTIVE,
                           /* Creation was refused, because the keyspace would have hidden
                            * existing keys. The same log entry deletes the record. */
                           KEYSPACE_REFUSED,
                           /* Keys are still routed to the keyspace's shards, which refuse
                            * them. */
                           KEYSPACE_DROPPING,
                           KEYSPACE_STATE_END
};

struct meta_keyspace {
    uint32_t id;
    enum meta_keyspace_state state;
    /* In state KEYSPACE_REFUSED: the number of keys in keyspace `default` that have this
     * keyspace's prefix. */
    uint64_t hidden;
    struct meta_text name;
    struct policy policy;
};

/* The progress of a forced failover (FAILOVER ... FORCE), which starts a new epoch:
 *
 *      NONE ──FORCE──► FENCED ──reports──► NAMED ──FORCE──► FENCED, in the next epoch
 *
 * FENCED: a replica that sees this state no longer follows a leader of an older epoch and
 * cannot be elected. Each replica reports the end of its log. NAMED: the replica with the
 * longest reported log is the first leader of the epoch and its only voter (see Epochs in
 * raft.h). The planner then adds voters again. The reports exist only in the meta
 * leader's memory, so replicas repeat them until a leader is named. */
enum { META_HEARD_ENOUGH = 0x80 };
enum meta_decree { DECREE_NONE = 0, DECREE_FENCED, DECREE_NAMED, DECREE_END };

struct meta_shard {
    struct group_id group;
    uint32_t keyspace; /* Keyspace id, or 0 for the meta shard. */
    uint16_t slot_first, slot_last;
    uint32_t epoch;
    struct server_id
        /* The initial voter that starts the group's first election. Never changes. For
         * the meta shard this is server 1. See meta_unborn(). */
        founder;
    /* Version of the target, from 0. A Raft membership records which version it
     * follows. */
    uint64_t version;
    /* The shard's leader has reported that the membership matches this target. */
    bool settled;
    struct server_id lead; /* The preferred leader, or 0 for no preference. */
    /* An operator chose `lead`, so leader balancing does not change the field. */
    bool pinned;
    enum meta_decree decree; /* Progress of the forced failover to `epoch`. */
    struct server_id named;  /* In state DECREE_NAMED: the first leader of the epoch. */
    /* In state DECREE_NAMED: the number of replicas that had reported when the leader was
     * chosen. The bit META_HEARD_ENOUGH is set if those replicas are certain to hold
     * every acknowledged write. */
    uint8_t heard;
    uint8_t n_voters, n_learners, n_old;
    struct server_id voters[META_REPLICAS_MAX], learners[META_REPLICAS_MAX];
    /* Servers of earlier targets that may still hold a replica. */
    struct server_id old[META_REPLICAS_MAX];
    /* The value of meta.version at the last change of this record. Not stored on disk. */
    uint64_t changed;
};

struct meta {
    struct mem *mem;
    uint32_t speaks; /* Highest feature level that this server can read. */
    struct meta_cluster cluster;
    bool founded;                 /* The cluster record exists. */
    struct meta_server **servers; /* Sorted by id. */
    uint32_t n_servers;
    struct meta_keyspace **keyspaces; /* Sorted by id. */
    uint32_t n_keyspaces;
    struct meta_shard **shards; /* Sorted by group id. */
    uint32_t n_shards;
    /* Incremented by every change. Routing caches compare this value. */
    uint64_t version;
    /* The `version` of the last change to a record other than a shard. */
    uint64_t version_others;
    uint64_t
        /* The `version` of the last keyspace change that may have moved keys to another
         * shard. */
        version_keyspaces;
    const struct meta_keyspace
        /* The keyspace of each database number: `default`, a numbered keyspace, or
         * NULL. */
        *databases[DATABASES];
    struct hmap by_name, by_group;
    struct hmap by_keyspace; /* Maps a keyspace id to its shards in hash slot order. */
};

/* Initializes empty metadata that accepts feature levels up to `speaks`. */
void meta_init(struct meta *m, struct mem *mem, uint32_t speaks);
/* Frees all records and leaves `m` empty. */
void meta_free(struct meta *m);
/* Applies a committed effect of the meta shard. Returns false if this version cannot read
 * the effect. The caller must then stop the server. */
MUST_USE bool meta_apply(struct meta *m, const struct effect *e);

/* ---- lookups ---- */
/* Returns the server with this id, or NULL. */
const struct meta_server *meta_server(const struct meta *m, struct server_id id);
/* Returns the name of the server, or "?" if the id is unknown. */
const char *meta_server_name(const struct meta *m, struct server_id id);
enum { META_LABEL_MAX = META_NAME_MAX + 3 };
/* Formats a server for a log line: the name in quotes, or the id if the name is unknown.
 * Returns `out`. */
const char *meta_server_label(const struct meta *m, struct server_id id,
                              char out[META_LABEL_MAX]);
/* Returns the server's index in m->servers, or m->n_servers if the id is unknown. */
uint32_t meta_server_place(const struct meta *m, struct server_id id);
/* Returns the server with this name, or NULL. */
const struct meta_server *meta_server_named(const struct meta *m, struct bytes name);
/* Returns the keyspace with this name, or NULL. */
const struct meta_keyspace *meta_keyspace_named(const struct meta *m, struct bytes name);
/* Returns the keyspace with this id, or NULL. */
const struct meta_keyspace *meta_keyspace(const struct meta *m, uint32_t id);
/* Returns the record of the shard, or NULL. */
const struct meta_shard *meta_shard(const struct meta *m, struct group_id group);
/* Sets `name` to the keyspace prefix of `key`: the text before the first ':', without a
 * leading '{'. Returns false if the key has no prefix, or if the prefix is too long for a
 * name. */
bool meta_key_prefix(struct bytes key, struct bytes *name);
/* Returns the keyspace of `key`, or NULL if the database has no keyspace. In the database
 * of keyspace `default`, the key's prefix selects the keyspace, provided that the named
 * keyspace has shards. This function is on the hot path. */
const struct meta_keyspace *meta_keyspace_of(const struct meta *m, uint8_t database,
                                             struct bytes key);
/* Returns the shard that holds `key` in `database`, or NULL if there is none. */
const struct meta_shard *meta_route(const struct meta *m, uint8_t database,
                                    struct bytes key);
/* Returns the database number of keyspace `k`. Keyspaces that are selected by key prefix
 * share the database of keyspace `default`, which is 0 unless SWAPDB changed the
 * number. */
uint8_t meta_database_of(const struct meta *m, const struct meta_keyspace *k);
/* Returns the database number of the shard's keyspace, or 0 if the shard has no
 * keyspace. */
uint8_t meta_group_database(const struct meta *m, struct group_id group);
/* Returns whether `key` is routed to the shard `group`. */
bool meta_group_has(const struct meta *m, struct group_id group, struct bytes key);
/* Returns the i-th shard of a keyspace in hash slot order, or NULL after the last
 * shard. */
const struct meta_shard *meta_shard_of(const struct meta *m, uint32_t keyspace,
                                       uint32_t i);
/* Returns whether server `id` is a voter or learner in the shard's target. */
bool meta_server_has(const struct meta_shard *s, struct server_id id);
/* Returns whether server `id` is in the shard's target or in its `old` list, and so may
 * hold a replica. */
bool meta_server_may_have(const struct meta_shard *s, struct server_id id);
/* Returns whether the shard is MODE multi or MODE paxos. Each voter of such a shard is a
 * site, which runs a separate single-voter Raft group under the shard's group id. In MODE
 * multi each site accepts writes independently. A site in `old` accepts no more writes,
 * and remains until the other sites have all its writes. */
bool meta_has_sites(const struct meta *m, const struct meta_shard *s);
/* Returns whether the shard is MODE paxos, in which a majority of the sites must agree on
 * each write and read. */
bool meta_has_acceptors(const struct meta *m, const struct meta_shard *s);
/* Returns whether the shard's Raft group is not yet known to have started. Each initial
 * voter creates the group independently and must create the same state: empty, with the
 * voters and rules of this record. The voters and rules therefore must not change until
 * the leader reports the shard as settled. After that, no server creates the group
 * again. */
bool meta_unborn(const struct meta_shard *s);
/* Returns whether meta_unborn() is true for any shard of the keyspace. */
bool meta_has_unborn(const struct meta *m, uint32_t keyspace);

/* The members that a shard's Raft group should have: the voters and learners of its
 * record. For the meta shard, all other servers are learners, although the record does
 * not list them. */
struct meta_target {
    uint64_t version;
    uint32_t n_voters, n_learners;
    struct server_id voters[META_REPLICAS_MAX], learners[META_SERVERS_MAX];
};
/* Fills `out` with the target membership of shard `s`. */
void meta_target_of(const struct meta *m, const struct meta_shard *s,
                    struct meta_target *out);

/* ---- changes, evaluated on the meta leader ---- */
struct meta_joiner {
    struct bytes name, client, peer, zone;
    struct incarnation incarnation;
    /* Simulator mutant: a server that lost its disk gets its old id back. */
    bool bug_same_id;
};

/* The health of a server as seen by the meta leader. */
enum meta_health {
    HEALTH_ALIVE = 1, /* Recently received a message from the server. */
    HEALTH_SILENT,
    /* Unreachable for so long that its replicas should be rebuilt on other servers. */
    HEALTH_LOST,
};
/* Callbacks that report the live state of the cluster. A NULL pointer to this struct
 * means that all servers are alive and no leader is known. */
struct meta_judge {
    enum meta_health (*health)(void *ctx, struct server_id id);
    /* Returns 0 if the leader is unknown. */
    struct server_id (*leader)(void *ctx, struct group_id group);
    void *ctx;
    /* Returns whether the server's clock is wrong, so that the server should lead only if
     * no other can. May be NULL. */
    bool (*unfit)(void *ctx, struct server_id id);
};
/* The output of a change: encoded effects that form the payload of one log entry. */
struct meta_change {
    struct buf *effects;
};

/* Writes the first log entry of a new cluster: the cluster record, server 1, the meta
 * shard, and keyspace `default` with its shard. */
void meta_found(struct meta_change *out, struct cluster_id id, uint32_t feature,
                const struct meta_server *founder);
/* Evaluates a KEYSPACE command. CREATE, ALTER and DROP write effects and a reply, or only
 * an error reply. Committing the effects only starts the change, so the reply is the
 * keyspace id, with which the caller watches the metadata for completion. ALTER is
 * complete when all shards of the keyspace are settled. LIST and INFO write only a
 * reply. */
void meta_command(const struct meta *m, const struct meta_judge *judge,
                  const struct bytes *args, uint32_t n_args, struct meta_change *out,
                  struct reply *reply);
/* Creates a keyspace for `database` with the policy of keyspace `default`, unless the
 * database already has one. Replies with the keyspace id, or with an error. */
void meta_database_make(const struct meta *m, const struct meta_judge *judge,
                        uint32_t database, struct meta_change *out, struct reply *reply);
/* Evaluates SWAPDB. Replies with the id of keyspace `default`, like a KEYSPACE ALTER of
 * that keyspace. */
void meta_database_swap(const struct meta *m, const uint32_t databases[2],
                        struct meta_change *out, struct reply *reply);
/* Writes the effects that make a keyspace active and create its shards. The keyspace need
 * not be in `m` yet. */
void meta_activate(const struct meta *m, const struct meta_judge *judge,
                   const struct meta_keyspace *old, struct meta_change *out);
/* Returns the id of the keyspace whose shards must close before the creation or drop of
 * `k` can complete, or 0 if `k` is in neither state. */
uint32_t meta_closes(const struct meta_keyspace *k);
/* Returns whether shard `s` has reported that it is closed for keyspace `k`. Sets `keys`
 * to the number of keys with the prefix of `k` in that shard. */
typedef bool meta_closed_fn(void *ctx, const struct meta_keyspace *k,
                            const struct meta_shard *s, uint64_t *keys);
/* Completes the creation or drop of one keyspace for which all required shards have
 * closed. The keyspace becomes active, is refused, or is deleted. Returns true if effects
 * were written. */
bool meta_settle(const struct meta *m, const struct meta_judge *judge,
                 meta_closed_fn *closed, void *ctx, struct meta_change *out);
/* Evaluates a join request. On success, writes effects, sets `id` and returns true.
 * Otherwise returns false and writes the reason for the joining server to `why`. A reason
 * that begins with "ERR " is permanent. After any other reason the joining server
 * retries.
 *
 * If the same incarnation asks again because the reply was lost, the id is the same. A
 * server that lost its disk never gets its old id back, because the votes and
 * acknowledgements given under that id are lost. Such a server gets a new id immediately
 * if the old id was only a learner of the meta shard. Otherwise the server must wait
 * until an operator runs SERVER REPLACE. */
bool meta_join(const struct meta *m, const struct meta_judge *judge,
               const struct meta_joiner *joiner, struct meta_change *out,
               struct server_id *id, struct buf *why);
/* Evaluates SERVER REPLACE with a single name: allows the next server that joins under
 * that name to replace the unreachable member `old`. Writes effects and a reply. */
void meta_await(const struct meta *m, const struct meta_judge *judge,
                const struct meta_server *old, struct meta_change *out,
                struct reply *reply);
/* Cancels the pending replacement of one server that has become reachable again with its
 * data. Returns true if effects were written. */
bool meta_returned(const struct meta *m, const struct meta_judge *judge,
                   struct meta_change *out);
/* Raises the cluster's feature level to the highest level that all members support.
 * `speaks` returns a server's level, or 0 if that is unknown. Returns true if effects
 * were written. */
bool meta_raise(const struct meta *m, uint32_t (*speaks)(void *ctx, struct server_id id),
                void *ctx, struct meta_change *out);
/* Updates the addresses and zone in the record of server `self`. Returns true if effects
 * were written, and false if the record is current or missing. */
bool meta_update_self(const struct meta *m, struct server_id self, struct bytes client,
                      struct bytes peer, struct bytes zone, struct meta_change *out);
/* The planner's position, kept between calls of meta_plan(). A round is one pass of each
 * planning step over all shards. Zero this struct before the first call. */
struct meta_planner {
    /* The hash of server health and the meta.version_others that this round is based
     * on. */
    uint64_t health, others;
    uint64_t version; /* The meta.version at the start of the round. */
    uint32_t step, at,
        /* The current step, the index of the next shard, and the number of shards left in
         * this step. */
        left;
    uint32_t looked; /* Number of shards that the last call examined. */
    bool rests;      /* The last round found nothing to change. */
};
/* Plans the next placement changes, in this order:
 *
 *   1. Required changes: new targets for shards that lack REPLICAS or LEARNERS, or that
 *      have draining or lost members. The meta shard gets 3 voters, or 5 with at least
 *      5 servers.
 *   2. Optional moves, a few at a time, that spread replicas over zones and servers.
 *   3. Preferred leaders.
 *
 * Only live servers get new replicas. A shard has 1, 3 or 5 voters, so an even REPLICAS
 * includes a learner. Every server that is not a voter of the meta shard is its learner.
 *
 * One call examines some of the shards and either changes a few of them or removes one
 * server. If the last round found nothing and nothing has changed since, the call returns
 * immediately. Returns true if effects were written. Those effects must be applied before
 * the next call. */
bool meta_plan(const struct meta *m, const struct meta_judge *judge,
               struct meta_planner *planner, struct meta_change *out);
/* Marks the shard as settled, after its leader reported that the membership matches
 * target `version`. Returns true if effects were written. */
bool meta_arrived(const struct meta *m, struct group_id group, uint64_t version,
                  struct meta_change *out);
/* Pins `lead` as the shard's preferred leader, at an operator's request. Returns true if
 * effects were written. */
bool meta_prefer(const struct meta *m, struct group_id group, struct server_id lead,
                 struct meta_change *out);
/* Starts a forced failover by fencing every shard of the keyspace. `lead` becomes the
 * preferred leader, if nonzero. Returns false and changes nothing if the keyspace does
 * not exist, a shard has no replica on `lead`, or all shards have exhausted their epoch
 * numbers. */
bool meta_force(const struct meta *m, uint32_t keyspace, struct server_id lead,
                struct meta_change *out);
/* The report of one replica of a fenced shard: where its log ends. */
struct meta_fenced {
    struct server_id id;
    struct term last_term;
    struct log_index last;
    bool needs_repair; /* The replica's log may lack entries that it acknowledged. */
};
/* Chooses the first leader of a fenced shard's new epoch from `n` reports. The replica
 * with the longest log wins, even if it is about to leave the shard, because during a
 * membership change the voters may still be those of an earlier target. Returns true if
 * effects were written. */
bool meta_decree(const struct meta *m, struct group_id group, uint32_t epoch,
                 const struct meta_fenced *reports, uint32_t n, struct meta_change *out);
/* Makes server `to` the single voter of every shard of a keyspace with FAILOVER manual.
 * Returns false and changes nothing if the keyspace does not have that policy, a shard
 * has not started, or a shard has no replica on `to`. */
bool meta_move_voter(const struct meta *m, uint32_t keyspace, struct server_id to,
                     struct meta_change *out);
/* Returns how many replicas must report in a forced failover to guarantee that no
 * acknowledged write is lost. */
uint32_t meta_force_needs(const struct policy *policy, const struct meta_shard *s);
/* Evaluates SERVER DRAIN, REMOVE, REPLACE or ACTIVATE. Writes effects and a reply, or
 * only an error reply. */
void meta_server_command(const struct meta *m, const struct meta_judge *judge,
                         const struct bytes *args, uint32_t n_args,
                         struct meta_change *out, struct reply *reply);
/* Writes the metadata for `sennit recover`: a new cluster `id` whose only server is
 * `self`. `epoch` returns the new epoch of a shard, or 0 if `self` has no replica of the
 * shard. Shards without a replica are recreated empty. */
void meta_recover(const struct meta *m, struct server_id self, struct cluster_id id,
                  uint32_t (*epoch)(void *ctx, const struct meta_shard *shard), void *ctx,
                  struct meta_change *out);
/* Returns the number of shards of which server `id` holds, or may still hold, a replica.
 * Being a learner of the meta shard does not count. */
uint32_t meta_held(const struct meta *m, struct server_id id);
/* Returns whether `id` belonged to a server that has been removed. Server ids are never
 * reused. */
bool meta_was_removed(const struct meta *m, struct server_id id);
/* Returns the Raft acknowledgement and durability rules for a shard with this policy and
 * number of voters. A NULL policy stands for the meta shard, which uses standard Raft
 * rules. */
struct raft_rules meta_rules(const struct policy *policy, uint32_t n_voters);
/* Callbacks through which a shard's leader reports the replication progress of the
 * members. */
struct meta_seen {
    bool (*caught_up)(void *ctx, struct server_id id);
    /* Returns whether the member is new and still receiving its initial data. */
    bool (*filling)(void *ctx, struct server_id id);
    void *ctx;
};
/* Computes the next membership on the way from `now` to `target`. Returns false if no
 * change is needed or possible yet.
 *
 * New members are first added as learners. The voters then change in one joint consensus
 * step, once every added voter and a majority of the target's voters have caught up. In a
 * shard with a single voter, no member leaves before the new members have their data. The
 * rules change together with the voters, or separately if the voters cannot or need not
 * change. */
bool meta_next_config(const struct meta_target *target, const struct policy *policy,
                      const struct raft_members *now, const struct meta_seen *seen,
                      struct raft_config *next);
/* Returns whether the membership `now` has the members, rules and version of `target`. */
bool meta_config_is(const struct meta_target *target, const struct policy *policy,
                    const struct raft_members *now);
