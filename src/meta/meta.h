/* SPDX-License-Identifier: Apache-2.0 */
/* Cluster metadata: the servers, keyspaces and shards of the cluster, and where the replicas of
 * each shard should be. This module does no I/O. The module builds the metadata from stored items
 * and plans metadata changes.
 *
 * The metadata is stored in the meta shard, which is Raft group 0. The meta shard works like any
 * other shard: the state is a set of items, log entries contain effects (logged state changes), and
 * snapshots and digests are the same. The keys are:
 *
 *    "c"         struct meta_cluster          "s/<id>"   struct meta_server
 *    "k/<name>"  struct meta_keyspace         "g/<id>"   struct meta_shard
 *    "f/<name>"  a library of functions (functions.h)
 *    "u"         all ACL users (users.h)      "r"        struct meta_reshard
 *    "h/<id>"    struct meta_cutover
 *
 * Each value is a record: one version byte (1), then the fields in order. Every server keeps an
 * in-memory copy (struct meta) by calling meta_apply() for each committed effect of group 0. The
 * leader of the meta shard (the meta leader) evaluates one change at a time against the committed
 * metadata. Functions such as meta_eval_keyspace_command() and meta_plan_placement() only write
 * effects, and only effects change the metadata.
 *
 *      const struct meta_shard *shard = meta_shard_for_key(&meta, database, key);
 *      struct meta_change change = {&effects};              on the meta leader
 *      meta_eval_keyspace_command(&meta, &observer, args, n_args, &change, &reply);
 *      meta_apply(&meta, &effect);                          on every server, after commit
 *
 * A shard's record holds its target: the servers that should be voters and learners. The shard's
 * own leader moves the Raft membership toward the target, one safe step at a time
 * (meta_next_raft_config()), and reports when the two match (meta_mark_shard_settled()). The shard
 * is then settled. Until then, servers of earlier targets stay in the record's `old` list. A server
 * is removed from the cluster only when no shard lists that server.
 *
 * A site is one server's replica of a MODE multi or MODE paxos shard. */
#pragma once

#include "base/client_port.h"
#include "base/hmap.h"
#include "base/ids.h"
#include "data/item.h"
#include "meta/capability.h"
#include "meta/policy.h"
#include "meta/reshard_record.h"
#include "replication/raft/config.h"
#include "resp/reply.h"

enum {
    META_NAME_MAX = 64,
    META_ADDRESS_MAX = 255,
    META_GROUP = 0,
    META_FEATURE_LEVEL_MAX = 6, /* Highest feature level that this version supports. */
    /* A cluster may use a feature only once all its servers support the feature. Each
     * META_FEATURE_* constant is the lowest cluster feature level that allows one
     * feature. META_FEATURE_MULTI is for MODE multi. */
    META_FEATURE_MULTI = 3,
    META_FEATURE_PAXOS = 3,       /* MODE paxos. */
    META_FEATURE_TXN = 3,         /* Transactions that span several shards. */
    META_FEATURE_FUNCTION = 3,    /* Function libraries (FUNCTION LOAD). */
    META_FEATURE_LOCK = 3,        /* The LOCK commands. */
    META_FEATURE_DATABASES = 3,   /* Feature level for numbered databases, as chosen by SELECT. */
    META_FEATURE_COLLECTIONS = 3, /* Hashes, sets, sorted sets and lists. */
    /* The ABSENCE message, which lists the servers that the meta shard's leader cannot
     * reach. */
    META_FEATURE_ABSENCE = 4,
    /* Feature level for stored lock records that include how much of the lock's TTL is
     * already used. */
    META_FEATURE_LOCK_REMAINDER = 4,
    META_FEATURE_LOCK_ATTACH = 6, /* LOCK ATTACH. */
    /* Feature level for relaying messages through a third server when the direct link
     * between two servers is broken. */
    META_FEATURE_RELAY = 4,
    META_FEATURE_BUSY = 4, /* Servers send busy notices (peer/busy.h). */
    /* Feature level for batch effects (data/collection/batch.h), and for commands with
     * more than FORWARD_ARGS_LEVEL_3_MAX arguments. */
    META_FEATURE_BATCHES = 4,
    META_FEATURE_HASH_ORDER = 4, /* New hashes store the order of their fields. */
    /* Feature level for a KEYS command inside MULTI/EXEC that the shard itself
     * evaluates. */
    META_FEATURE_EXEC_KEYS = 4,
    /* In MODE multi, all work of a Lua merge function counts towards its step limit. */
    META_FEATURE_MERGE_COST = 4,
    /* MONITOR also shows the commands of scripts that run on other servers. */
    META_FEATURE_MONITOR = 4,
    META_FEATURE_THROTTLE = 4, /* Servers report that they are short of memory. */
    /* Feature level for reporting the state of a server's disk
     * (route/backpressure/disk_health.h). */
    META_FEATURE_DISK_STATE = 5,
    /* Feature level for two additions to MODE multi: rules that combine concurrent values
     * (crdt/rule.h), and keeping recently expired data, because another replica may have
     * extended the TTL. */
    META_FEATURE_MERGE = 4,
    /* Feature level for the SURVEY and BALLOTS messages. With these, a MODE paxos replica
     * compares ballots with a majority to confirm a read that spans many hash slots, such
     * as KEYS. */
    META_FEATURE_SURVEY = 4,
    META_FEATURE_PAXOS_CONTENTION = 4,  /* The MODE paxos messages RIVALS and QUEUED. */
    META_FEATURE_PAXOS_COLLECTIONS = 4, /* Hashes, sets, sorted sets and lists in MODE paxos. */
    /* Feature level for the COPIES message, with which WAIT and WAITAOF ask a replica
     * whether it has a client's write. From this level on, the reply to a MODE paxos
     * write also carries the write's hash slot and ballot. */
    META_FEATURE_COPIES = 4,
    /* Feature level for reservations, hub shards and higher limits in cross-shard
     * transactions (shard/txn/txn.h), and for TXSIZE, TXFILTER and TXRESULT. */
    META_FEATURE_TXN_RESERVATIONS = 4,
    /* Feature level for forwarded requests that limit the size of their reply, and for
     * the status FORWARD_DEFERRED (route/request/reply_flow.h). */
    META_FEATURE_REPLY_LIMIT = 4,
    META_FEATURE_WINDOW = 4, /* The WINDOW message: flow control in MODE multi. */
    /* Feature level for PROBE frames, forming clusters and --replace-lost. */
    META_FEATURE_BOOTSTRAP = 4,
    /* Proofs of the cluster secret are bound to their connection (peer/proof.h). */
    META_FEATURE_BOUND_PROOF = 4,
    META_FEATURE_NEARBY = 4,   /* Requests for a nearby replica (route/request/nearby.h). */
    META_FEATURE_PING = 4,     /* Pings carry their send time (peer/ping.c). */
    META_FEATURE_CATCH_UP = 4, /* Differential snapshots (shard/catch_up). */
    /* Feature level for additions to the peer protocol for slow links: marks, compressed frames,
     * concurrent streams of pieces and backlog notices. */
    META_FEATURE_SLOW_LINK = 4,
    /* The INTEGRITY message, and the meta commands WITHDRAW and READMIT. */
    META_FEATURE_REPAIR = 4,
    META_FEATURE_USER_LIMITS = 6,    /* The ACL rules max-clients, max-rate, db= and resetdbs. */
    META_FEATURE_ANCHOR = 6,         /* The INTEGRITY kinds ANCHOR_QUERY and ANCHOR. */
    META_FEATURE_REBUILD = 6,        /* The INTEGRITY kinds REBUILD_QUERY and REBUILD. */
    META_FEATURE_WAL_SUMMARY = 6,    /* Summaries in the log (wal/wal_corruption.h). */
    META_FEATURE_WATERMARK_FILE = 6, /* The file wal/watermark (wal/wal_watermark.h). */
    META_FEATURE_REDUNDANCY = 6,     /* Padding in table files, and the file store/metadata. */
    META_FEATURE_KEEPALIVE = 5,      /* Servers send keepalives (peer/keepalive.h). */
    META_FEATURE_TLS_FAILURES = 5,   /* The message TLS_FAILURES. */
    META_FEATURE_POSTPONEMENT = 5,   /* The meta commands POSTPONE and RESUME. */
    /* Feature level for a replica's report of why the removal of a server must wait
     * (shard/replica/repair.h). */
    META_FEATURE_SURVIVORS = 5,
    /* Feature level for timestamps in log entries (shard/txn/entry_time.h). */
    META_FEATURE_ENTRY_TIME = 4,
    /* Feature level for commit times and closed times (docs/internals/recovery.md). */
    META_FEATURE_COMMIT_TIME = 5,
    /* Feature level for the records of `sennit mirror`, and for MIRROR APPLY in transactions. */
    META_FEATURE_STANDBY = 5,
    META_FEATURE_CHECKSUMS = 4, /* Stored records have checksums. */
    META_FEATURE_USERS = 4,     /* The record of the ACL users. */
    /* The region of a server, the REGIONS option, and more than
     * META_REPLICAS_LEVEL_3_MAX servers in a list of a shard's record. */
    META_FEATURE_REGIONS = 4,
    META_FEATURE_EVICT = 4,   /* The keyspace options MAXMEMORY and EVICT. */
    META_FEATURE_MIRROR = 4,  /* The keyspace option MIRROR. */
    META_FEATURE_FEED = 4,    /* The change feed and MESSAGE_FEED. */
    META_FEATURE_RESHARD = 4, /* Online resharding (reshard_record.h). */
    /* Feature level for recording the epoch of the old shards when a resharding completes. */
    META_FEATURE_CUTOVER_EPOCH = 5,
    /* Feature level for resuming a resharding's data copy after a leader change
     * (shard/reshard/resume.h). */
    META_FEATURE_RESHARD_RESUME = 5,
    META_FEATURE_COPY_BATCHES = 5, /* A resharding marks the batches of its copy. */
    /* Feature level for passing a replaced shard's term history to its successors
     * (shard/reshard/former_log.h). */
    META_FEATURE_FORMER_LOG = 5,
    /* A MODE multi source sends its version vector with END, and the copy of a MODE paxos hash slot
     * includes the items about the shard's sources (shard/paxos/acceptor_sources.c). */
    META_FEATURE_SOURCE_ITEMS = 6,
    /* Feature level at which a MODE multi replica asks which writes the other replicas have, and
     * stores the result. */
    META_FEATURE_REPLICATED = 5,
    /* Feature level for term histories, and for asking which writes a shard's members have before a
     * replica is removed (controller/reconcile/holdings.h). */
    META_FEATURE_HOLDINGS = 5,
    /* Feature level for REPORT_GET_ACTIVITY, and for the event that records an admin command's side
     * effect (controller/reconcile/warnings.h). */
    META_FEATURE_WARNINGS = 5,
    /* MESSAGE_DEPARTURE, MESSAGE_PAUSED, and the pub/sub messages SYNC and SYNCED. */
    META_FEATURE_DEPARTURE = 5,
    META_FEATURE_EXTRA_PORTS = 5,  /* Server records have the addresses of extra ports. */
    META_FEATURE_ADMIN_TUNNEL = 5, /* MESSAGE_ADMIN_TUNNEL. */
    /* Feature level for TXN_VOTE_BACKUP_HOLD, the transaction vote of a shard that is held for a
     * backup. */
    META_FEATURE_VOTE_HELD = 5,
    /* The change feed's full form and catalog stream (docs/internals/recovery.md). */
    META_FEATURE_FULL_FEED = 5,
    META_FEATURE_FEED_PREFIXES = 6, /* A feed query may have key prefixes. */
    META_FEATURE_MULTI_STREAMS = 5, /* Streams in MODE multi. */
    META_FEATURE_AMENDMENTS = 6,    /* See data/multi/stream_amendment.h. */
    /* Clients may use the commands and options that command_needs_redis_8() lists. */
    META_FEATURE_REDIS_8 = 5,
    /* Reshardings from or to MODE multi or paxos, including changes of MODE. */
    META_FEATURE_LOGICAL_RESHARD = 5,
    META_FEATURE_MULTI_ELEMENTS = 5, /* LINSERT and TTLs on hash fields in MODE multi. */
    META_FEATURE_LONG_NAMES = 5,     /* Hash fields and members of more than 65,520 bytes. */
    META_FEATURE_EVICT_POOLS = 5,    /* MESSAGE_EVICT. */
    META_FEATURE_MULTI_EVICT = 5,    /* MAXMEMORY and EVICT in MODE multi. */
    META_FEATURE_LIFETIMES = 6,      /* One TTL for a MODE multi key (crdt/lifetime.h). */
    /* The size estimate before a resharding, and the cause RESHARD_FAILURE_OVER_LIMIT. */
    META_FEATURE_ADMISSION = 6,
    META_FEATURE_RANDOMKEY_SCAN = 6, /* A shard may reply 0 to RANDOMKEY (route/fanout/fanout.c). */
    META_FEATURE_WAITER_RESYNC = 6,  /* A MODE paxos replica resyncs the slots of its waiters. */
    /* Generations and saved copies of JSON documents (data/multi/crdt_json.h), and DOCUMENTS. */
    META_FEATURE_JSON_GENERATIONS = 6,
    META_FEATURE_JOIN_VERSIONS = 6, /* The list meta_shard.joins. */
    /* MODE multi names the elements of a copied list by their content, and removes the values that
     * a collection with a TTL hides. */
    META_FEATURE_MERGE_LAWS = 6,
    /* The maximum number of servers. Every server is a member of the Raft group that
     * stores the cluster metadata, so the limit is that of a Raft group. */
    META_SERVERS_MAX = RAFT_PEERS_MAX,
    META_WITHDRAWN_MAX = 4, /* Maximum replicas of a shard that are rebuilt together. */
    META_REPLICAS_MAX = 32, /* Maximum number of replicas in a shard's record. */
    META_REPLICAS_LEVEL_3_MAX = 16,
};

struct meta_text { /* A short, NUL-terminated string with its length. */
    uint8_t len;
    char at[META_ADDRESS_MAX + 1];
};

/* The cluster-wide record.
 *
 * The feature level determines which kinds of log entries, records and message fields may be
 * written. Every member supports the cluster's level. The meta leader raises the level once all
 * members support a higher one (meta_raise_feature_level()). The level never falls, because data
 * written at that level remains. To add a new kind, increment META_FEATURE_LEVEL_MAX and write that
 * kind only when the cluster's level is at least the new value. */
struct meta_cluster {
    struct cluster_id id;
    uint32_t feature_level;
    uint32_t next_server_id, next_keyspace_id, next_group_id;
    /* The number of servers that a cluster created by SERVER INIT waits for before it
     * serves clients. 0 once the cluster has formed, and in any other cluster. */
    uint32_t forming_size;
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
    struct meta_text name, client_address, peer_address, zone;
    struct meta_text region; /* Empty if the server has no --region. */
    /* The addresses of the extra client ports. Empty for a port that the server does not have. */
    struct meta_text extra_addresses[N_CLIENT_PORTS];
    /* Identifies the run of the server process (incarnation) that sent the join request,
     * so that a repeated request is recognized. */
    struct incarnation join_incarnation;
    /* True if the operator gave SHRINK: the server is drained even if no other server can
     * take its replicas. */
    bool allow_shrink;
    /* The server that should take over the replicas of this draining server, or 0 for any
     * server. A server that names itself here has lost its disk, and is replaced by the
     * next server that joins under the same name (join.c). */
    struct server_id successor;
};

/* The states of a keyspace. keyspace_state.c describes the transitions. */
enum meta_keyspace_state {
    /* The keyspace has no shards yet. Keys with its prefix still belong to keyspace
     * `default`, which refuses writes to them. */
    KEYSPACE_CREATING = 1,
    KEYSPACE_ACTIVE,
    /* Creation was refused, because keys with the keyspace's prefix already exist in
     * keyspace `default` and would have become unreachable. The same log entry deletes
     * the record. */
    KEYSPACE_REFUSED,
    /* The keyspace is being dropped. Commands on its keys are still routed to its shards,
     * which refuse them. */
    KEYSPACE_DROPPING,
    /* The keyspace holds the destinations of a resharding. No key is routed to it, and
     * clients do not see it. */
    KEYSPACE_STAGING,
    KEYSPACE_STATE_END
};

struct meta_keyspace {
    uint32_t id;
    enum meta_keyspace_state state;
    /* In state KEYSPACE_REFUSED: the number of keys in keyspace `default` that have this
     * keyspace's prefix. */
    uint64_t n_conflicting_keys;
    struct meta_text name;
    struct policy policy;
};

/* A flag in meta_shard.failover_reports: a forced failover reached enough replicas to lose no
 * acknowledged write. */
enum { META_FAILOVER_LOSSLESS = 0x80 };
/* The progress of a forced failover (FAILOVER ... FORCE), which starts a new epoch (the
 * high bits of a Raft term):
 *
 *      NONE ──FORCE──► FENCED ──reports──► NAMED ──FORCE──► FENCED, in the next epoch
 *
 * FENCED: a replica that sees this state no longer follows a leader of an older epoch and
 * cannot be elected. Each replica reports the end of its log.
 *
 * NAMED: the replica with the longest reported log is the first leader of the epoch and
 * its only voter (see Epochs in raft.h). meta_plan_placement() then adds voters again.
 *
 * The reports exist only in the memory of the meta shard's leader, so replicas repeat
 * them until a leader is named. */
enum forced_failover_state {
    FORCED_FAILOVER_NONE = 0,
    FORCED_FAILOVER_FENCED,
    FORCED_FAILOVER_NAMED,
    FORCED_FAILOVER_END
};

/* The dropped keyspace that a former shard belonged to (former_shard.h). */
struct dropped_keyspace {
    uint32_t number; /* Orders the drops. 0 if the shard's keyspace was not dropped. */
    bool is_numbered_db;
    char name[META_NAME_MAX + 1];
};

/* The version of a MODE multi shard's record that added a server which the previous record did not
 * list at all. A replica from before that version is obsolete (controller/reconcile/sites.c). */
struct meta_shard_join {
    struct server_id server;
    uint32_t version;
};

struct meta_shard {
    struct group_id group;
    uint32_t keyspace; /* Keyspace id, or 0 for the meta shard. */
    uint16_t slot_first, slot_last;
    uint32_t epoch;
    /* The initial voter that starts the Raft group's first election. This field never
     * changes. For the meta shard, the founder is server 1. See meta_shard_is_unstarted(). */
    struct server_id founder;
    /* The version of the desired membership (`voters` and `learners`), counted from 0.
     * Each Raft configuration of the shard records the version from which the
     * configuration was derived. */
    uint64_t version;
    /* True once the shard's leader has reported that the Raft membership matches `voters`
     * and `learners`. */
    bool settled;
    struct server_id preferred_leader; /* 0 means no preference. */
    /* True if an operator chose the preferred leader, which leader balancing then does not
     * change. */
    bool is_leader_pinned;
    /* Progress of the forced failover (FAILOVER ... FORCE) that started the shard's
     * current `epoch`. */
    enum forced_failover_state forced_failover;
    /* In state FORCED_FAILOVER_NAMED: the leader that the forced failover appointed. */
    struct server_id failover_leader;
    /* In state FORCED_FAILOVER_NAMED: the number of replicas that had reported their log position
     * when the forced failover chose the leader. The bit META_FAILOVER_LOSSLESS is set if
     * those replicas are certain to hold every acknowledged write. */
    uint8_t failover_reports;
    uint8_t n_voters, n_learners, n_old;
    struct server_id voters[META_REPLICAS_MAX], learners[META_REPLICAS_MAX];
    /* Servers that were members before the current membership change and may still hold a
     * replica. */
    struct server_id old[META_REPLICAS_MAX];
    /* In MODE multi and MODE paxos: the servers that have left `voters` because their
     * replica is corrupt, and that will return with a new replica (withdrawal.h). */
    uint8_t n_withdrawn;
    struct server_id withdrawn[META_WITHDRAWN_MAX];
    /* If set, the shard's membership changes are postponed until its only replica is repaired
     * (postponement.h). */
    bool is_postponed;
    struct dropped_keyspace dropped;
    /* In a mirror of MODE multi or paxos (mirror_claim.h): the token that MIRROR WRITE requires,
     * and in MODE multi the voter that executes the writes of imports. Each may be 0. */
    uint64_t import_token;
    struct server_id import_replica;
    /* An entry for each server in `voters` or `old` that the planner has added later. */
    uint8_t n_joins;
    struct meta_shard_join joins[2 * META_REPLICAS_MAX];
    /* The value of meta.version at the last change of this record. Not stored on disk. */
    uint64_t changed_at_version;
};

struct meta {
    struct mem *mem;
    uint32_t supported_level; /* Highest feature level that this server can read. */
    struct meta_cluster cluster;
    /* True once the metadata contains the cluster-wide record, so that the field
     * `cluster` is valid. */
    bool has_cluster;
    struct meta_server **servers; /* Sorted by id. */
    uint32_t n_servers;
    struct meta_keyspace **keyspaces; /* Sorted by id. */
    uint32_t n_keyspaces;
    /* Sorted by group id. Shards that a resharding has replaced are not listed. */
    struct meta_shard **shards;
    uint32_t n_shards;
    struct meta_reshard reshard;
    /* Two keyspace records that are stored in the resharding's record. `staging` holds the new
     * shards while data is copied. `planned` becomes the record of reshard.keyspace at the cutover.
     * An unused record has id 0. */
    struct meta_keyspace staging, planned;
    /* The hidden keyspace of the shards that reshardings have replaced (former_shard.h). */
    struct meta_keyspace former;
    struct meta_cutover *cutovers; /* The history of reshardings, oldest first. */
    uint32_t n_cutovers;
    int64_t commit_ms; /* The commit time of the last change (shard/commit_clock.h), or 0. */
    /* Incremented by every change. Routing caches compare this value. */
    uint64_t version;
    /* The value of `version` at the last change to any metadata record except a shard's
     * record. */
    uint64_t version_non_shard;
    /* The `version` of the last keyspace change that may have moved keys to another
     * shard. */
    uint64_t version_keyspaces;
    /* For each database number, its keyspace: `default`, a keyspace with the DATABASE
     * option, or NULL. */
    const struct meta_keyspace *databases[N_DATABASES];
    struct hmap by_name, by_group;
    struct hmap by_keyspace; /* Maps a keyspace id to its shards in hash slot order. */
};

/* Initializes empty cluster metadata. `supported_level` is the highest cluster feature level that
 * this server supports; meta_apply() rejects a higher one. */
void meta_init(struct meta *m, struct mem *mem, uint32_t supported_level);
/* Frees all records and leaves `m` empty. */
void meta_free(struct meta *m);
/* Applies one committed change `e` of the meta shard to the in-memory metadata. Returns
 * false if this release cannot read the change. The caller must then stop the server. */
MUST_USE bool meta_apply(struct meta *m, const struct effect *e);

/* ---- lookups ---- */
/* Returns the server with this id, or NULL. */
const struct meta_server *meta_server(const struct meta *m, struct server_id id);
/* Returns the name of the server, or "?" if the id is unknown. */
const char *meta_server_name(const struct meta *m, struct server_id id);
enum { META_LABEL_MAX = META_NAME_MAX + 3 };
/* Formats a server for a log line: the name in quotes, or the id if the name is unknown.
 * Returns `out`. */
const char *meta_server_label(const struct meta *m, struct server_id id, char out[META_LABEL_MAX]);
/* Returns the server's index in m->servers, or m->n_servers if the id is unknown. */
uint32_t meta_server_index(const struct meta *m, struct server_id id);
/* Returns the region of a server. The name is empty if the server is unknown or has no
 * region, and is valid until the next meta_apply(). */
struct bytes meta_server_region(const struct meta *m, struct server_id id);
/* Returns whether two servers are in the same region. Unknown servers and servers without
 * a region count as one region. */
bool meta_same_region(const struct meta *m, struct server_id a, struct server_id b);
/* Returns the server with this name, or NULL. */
const struct meta_server *meta_server_by_name(const struct meta *m, struct bytes name);
/* Returns the keyspace with this name, or NULL. */
const struct meta_keyspace *meta_keyspace_by_name(const struct meta *m, struct bytes name);
/* Returns the keyspace with this id, or NULL. Also finds the hidden keyspaces of a
 * resharding (reshard.h). */
const struct meta_keyspace *meta_keyspace(const struct meta *m, uint32_t id);
/* Returns the record of the shard, or NULL. */
const struct meta_shard *meta_shard(const struct meta *m, struct group_id group);
/* Sets `name` to the keyspace prefix of `key`: the text before the first ':', without a
 * leading '{'. Returns false if the key has no prefix, or if the prefix is too long for a
 * name. */
bool meta_key_prefix(struct bytes key, struct bytes *name);
/* Returns the keyspace of `key`, or NULL if the database has no keyspace. In the database
 * that holds keyspace `default`, a key such as "cache:a" belongs to the keyspace named by
 * its prefix, if that keyspace exists and has shards. This function is on the hot
 * path. */
const struct meta_keyspace *meta_keyspace_for_key(const struct meta *m, uint8_t database,
                                                  struct bytes key);
/* Returns the shard that holds `key` in `database`, or NULL if there is none. */
const struct meta_shard *meta_shard_for_key(const struct meta *m, uint8_t database,
                                            struct bytes key);
/* Returns the database number of keyspace `k`. Keyspaces that are selected by key prefix
 * share the database of keyspace `default`, which is 0 unless SWAPDB changed the
 * number. */
uint8_t meta_keyspace_database(const struct meta *m, const struct meta_keyspace *k);
/* Returns the database number of the shard's keyspace, or 0 if the shard has no
 * keyspace. */
uint8_t meta_group_database(const struct meta *m, struct group_id group);
/* Returns whether `key` is routed to the shard `group`. */
bool meta_group_owns_key(const struct meta *m, struct group_id group, struct bytes key);
/* Returns the i-th shard of a keyspace in hash slot order, or NULL after the last
 * shard. */
const struct meta_shard *meta_keyspace_shard_at(const struct meta *m, uint32_t keyspace,
                                                uint32_t i);
/* Returns whether the shard's record lists server `id` as a desired voter or learner. */
bool meta_shard_has_member(const struct meta_shard *s, struct server_id id);
/* Returns whether the shard's record lists server `id` as a voter. */
bool meta_shard_has_voter(const struct meta_shard *s, struct server_id id);
/* Writes the shard's voters and then its learners to `out`, and returns their number. */
uint32_t meta_shard_list_members(const struct meta_shard *s,
                                 struct server_id out[2 * META_REPLICAS_MAX]);
/* Returns the version of the member list of a shard without a leader, counted from 1. MODE paxos
 * calls this number the epoch. */
static inline uint64_t meta_shard_member_list_version(const struct meta_shard *s)
{
    return s->version * 2 + s->settled + 1;
}
/* Returns whether server `id` may hold a replica of the shard: as a desired voter or
 * learner, or as a former member in the `old` list. */
bool meta_shard_may_have_replica(const struct meta_shard *s, struct server_id id);
/* Returns the version in the entry of s->joins for server `id`, or 0 if there is no such entry. */
uint32_t meta_shard_join_version(const struct meta_shard *s, struct server_id id);
/* Returns the mode of the shard's keyspace, or COLUMN_LOG if the shard has no keyspace. */
enum mode_column meta_shard_column(const struct meta *m, const struct meta_shard *s);
static inline bool meta_shard_has_capability(const struct meta *m, const struct meta_shard *s,
                                             enum capability capability)
{
    return (meta_shard_column(m, s) & (unsigned)capability) != 0;
}
/* Returns whether the shard is MODE multi or MODE paxos. The replicas ("sites") of such a
 * shard do not form one Raft group. Each is listed as a voter and keeps its log in a
 * separate single-voter Raft group under the shard's group id. In MODE multi each replica
 * accepts writes independently. A replica in the `old` list accepts no more writes, and
 * remains until the other replicas have all its writes. */
static inline bool meta_shard_is_leaderless(const struct meta *m, const struct meta_shard *s)
{
    return !meta_shard_has_capability(m, s, CAPABILITY_LEADER);
}
/* Returns whether the shard's Raft group is not yet known to have started. Each initial
 * voter creates the group independently and must create the same state: empty, with the
 * voters and quorum rules of this record. The voters and rules therefore must not change
 * until the group's leader has reported its membership, which sets `settled`. After that,
 * no server creates the group again. */
bool meta_shard_is_unstarted(const struct meta_shard *s);
/* Returns whether the keyspace has a shard whose Raft group is not yet known to have
 * started (see meta_shard_is_unstarted()). */
bool meta_has_unstarted_shard(const struct meta *m, uint32_t keyspace);
/* Returns the number of the keyspace's shards whose membership or rules are still changing. */
uint32_t meta_count_unsettled_shards(const struct meta *m, uint32_t keyspace);

/* The members that a shard's Raft group should have: the voters and learners of its
 * record. For the meta shard, all other servers are learners, although the record does
 * not list them. */
struct meta_target {
    uint64_t version;
    uint32_t n_voters, n_learners;
    struct server_id voters[META_REPLICAS_MAX], learners[META_SERVERS_MAX];
};
/* Fills `out` with the voters and learners that the Raft group of shard `s` should
 * have. */
void meta_get_target_members(const struct meta *m, const struct meta_shard *s,
                             struct meta_target *out);

/* ---- changes, evaluated on the meta leader ---- */
struct meta_join_request {
    struct bytes name, client_address, peer_address, zone, region;
    struct incarnation incarnation;
    /* A deliberate bug for testing the simulator's checks: a server that lost its disk
     * gets its old id back. */
    bool bug_same_id;
    bool replace_lost; /* The joining server has --replace-lost. */
    /* How long the member with the same name has been unreachable. */
    uint64_t absent_ns;
};

/* The health of a server as seen by the meta leader. */
enum meta_health {
    /* The meta leader has recently received a message from the server. */
    HEALTH_ALIVE = 1,
    HEALTH_UNREACHABLE,
    /* The server has been unreachable for so long that its replicas should be rebuilt on
     * other servers. */
    HEALTH_LOST,
};
/* Callbacks that report the live state of the cluster. A NULL pointer to this struct
 * means that all servers are alive and no leader is known. */
struct meta_observer {
    enum meta_health (*health)(void *ctx, struct server_id id);
    /* Returns the leader of the Raft group, or 0 if the leader is unknown. */
    struct server_id (*leader)(void *ctx, struct group_id group);
    void *ctx;
    /* Returns whether the server's clock is wrong, so that the server should lead a shard
     * only if no other server can. This callback may be NULL. */
    bool (*has_bad_clock)(void *ctx, struct server_id id);
    /* Deliberate bugs in the placement by region, for testing the simulator's checks. */
    struct meta_region_bugs {
        bool uses_unlisted_regions, all_vote, ignores_region_spread, keeps_old_home;
    } bugs;
    /* Returns whether a server that has no replicas left must not be removed yet, because it still
     * has requests in progress or the remaining metadata is still being verified. This callback may
     * be NULL. */
    bool (*delays_removal)(void *ctx, struct server_id id);
    bool has_registered_job; /* A continuous backup or a standby reads this cluster's feeds. */
};

/* Returns the health of server `id`. `observer` may be NULL. */
static inline enum meta_health meta_health_of(const struct meta_observer *observer,
                                              struct server_id id)
{
    return observer == NULL ? HEALTH_ALIVE : observer->health(observer->ctx, id);
}

static inline bool meta_is_alive(const struct meta_observer *observer, struct server_id id)
{
    return meta_health_of(observer, id) == HEALTH_ALIVE;
}

/* The output of a metadata change. `effects` collects the encoded record updates, which
 * form the payload of one log entry of the meta shard. */
struct meta_change {
    struct buf *effects;
};

/* Writes the first log entry of a new cluster: the cluster record, server 1, the meta shard, and
 * keyspace `default` with its shard. See struct meta_cluster for `forming_size`. `evict` is the
 * EVICT option of that keyspace. */
void meta_create_cluster(struct meta_change *out, struct cluster_id id, uint32_t feature_level,
                         uint32_t forming_size, const struct meta_server *founder,
                         enum evict_policy evict);
/* Evaluates a KEYSPACE command. CREATE, ALTER and DROP append metadata updates to `out`
 * and write a reply, or write only an error reply. Committing the updates only starts the
 * change, so the reply is the keyspace id, with which the caller watches the metadata for
 * completion. ALTER is complete when every shard of the keyspace has its `settled` flag
 * set. LIST and INFO write only a reply. */
void meta_eval_keyspace_command(const struct meta *m, const struct meta_observer *observer,
                                const struct bytes *args, uint32_t n_args, struct meta_change *out,
                                struct reply *reply);
/* Stores the record `updated` of a keyspace whose options were `old`, and places its shards
 * again if the options require that. */
void meta_alter_keyspace(const struct meta *m, const struct meta_observer *observer,
                         const struct meta_keyspace *old, const struct meta_keyspace *updated,
                         struct meta_change *out);
/* Creates a keyspace for `database` with the policy of keyspace `default`, unless the
 * database already has one. Replies with the keyspace id, or with an error. */
void meta_create_database(const struct meta *m, const struct meta_observer *observer,
                          uint32_t database, struct meta_change *out, struct reply *reply);
/* Evaluates SWAPDB. Replies with the id of keyspace `default`, so that the caller can
 * wait for completion in the same way as after a KEYSPACE ALTER of that keyspace. For
 * MIRROR SWAPDB, `first` names the keyspace that must be in databases[0]; else it is empty. */
void meta_swap_databases(const struct meta *m, const uint32_t databases[2], struct bytes first,
                         struct meta_change *out, struct reply *reply);
/* Appends to `out` the metadata updates that make the keyspace `old` active and create
 * its shards. The keyspace need not be in `m` yet. */
void meta_activate_keyspace(const struct meta *m, const struct meta_observer *observer,
                            const struct meta_keyspace *old, struct meta_change *out);
/* Returns the id of the keyspace whose shards must start refusing the keys of `k` before
 * `k` can be created or dropped. For a creation this is keyspace `default`, which holds
 * keys with the prefix of `k` until `k` exists. For a drop this is `k` itself. Returns 0
 * if `k` is not being created or dropped. */
uint32_t meta_keyspace_to_close(const struct meta_keyspace *k);
/* Returns whether shard `s` has reported that it now refuses the keys of keyspace `k`,
 * which is being created or dropped. Sets `keys` to the number of keys with the prefix of
 * `k` in that shard. */
typedef bool meta_shard_closed_fn(void *ctx, const struct meta_keyspace *k,
                                  const struct meta_shard *s, uint64_t *keys);
/* Completes the creation or drop of one keyspace, once all affected shards have reported
 * that they refuse its keys. The keyspace becomes active or is deleted, or its creation
 * fails because keys with its prefix exist. Returns true if updates were appended to
 * `out`. */
bool meta_complete_create_or_drop(const struct meta *m, const struct meta_observer *observer,
                                  meta_shard_closed_fn *closed, void *ctx, struct meta_change *out);
/* Evaluates a request to join the cluster. On success, appends the metadata updates to
 * `out`, sets `id` and returns true. Otherwise returns false and writes the reason for
 * the joining server to `error_text`. A reason that begins with "ERR " is permanent. After any
 * other reason the joining server retries.
 *
 * If the same server process asks again because the reply was lost, the id is the same. A
 * server that lost its disk never gets its old id back, because the votes and
 * acknowledgements given under that id are lost. Such a server gets a new id immediately
 * if the old id was only a learner of the meta shard. Otherwise the server must wait
 * until an operator runs SERVER REPLACE, unless it has --replace-lost. */
bool meta_eval_join(const struct meta *m, const struct meta_observer *observer,
                    const struct meta_join_request *joiner, struct meta_change *out,
                    struct server_id *id, struct buf *error_text);
/* Marks a new cluster as formed once all expected servers have joined and its shards have their
 * replicas. Returns true if an update was appended to `out`. */
bool meta_finish_forming(const struct meta *m, const struct meta_observer *observer,
                         struct meta_change *out);
/* Evaluates SERVER REPLACE with a single name: allows the next server that joins under
 * that name to replace the unreachable member `old`. Appends any metadata update to `out`
 * and writes a reply. */
void meta_allow_replacement(const struct meta *m, const struct meta_observer *observer,
                            const struct meta_server *old, struct meta_change *out,
                            struct reply *reply);
/* Cancels the pending replacement of one server that has become reachable again with its
 * data. Returns true if an update was appended to `out`. */
bool meta_cancel_replacement(const struct meta *m, const struct meta_observer *observer,
                             struct meta_change *out);
/* Raises the cluster's feature level to the highest level that all members support. The
 * `supported_level` callback returns the level that a server supports, or 0 if that is unknown.
 * Returns true if an update was appended to `out`. */
bool meta_raise_feature_level(const struct meta *m,
                              uint32_t (*supported_level)(void *ctx, struct server_id id),
                              void *ctx, struct meta_change *out);
/* Updates the addresses and zone in the record of server `self`. Returns true if an
 * update was appended to `out`, and false if the record is current or missing. */
bool meta_update_server_addresses(const struct meta *m, struct server_id self, struct bytes client,
                                  struct bytes peer, struct bytes zone, struct meta_change *out);
/* Updates the region in the record of server `self`, once the feature level allows that.
 * Returns true if an update was appended to `out`. */
bool meta_update_server_region(const struct meta *m, struct server_id self, struct bytes region,
                               struct meta_change *out);
/* Updates the addresses of the extra client ports in the record of server `self`, once the feature
 * level allows that. Returns true if an update was appended to `out`. */
bool meta_update_server_ports(const struct meta *m, struct server_id self,
                              const struct bytes addresses[N_CLIENT_PORTS],
                              struct meta_change *out);
/* The planner's position, kept between calls of meta_plan_placement(). A round makes each of the
 * planner's passes once over all shards. Zero this struct before the first call. */
struct meta_planner {
    /* A hash of all servers' health, and the value of meta.version_non_shard, from when the planner
     * began its current round over all shards. If either changes, the round starts over. */
    uint64_t health_hash, version_non_shard;
    /* The metadata version (meta.version) when the planner began its current round over
     * all shards. */
    uint64_t version;
    /* `pass` selects what the planner is working on: required membership changes, balancing moves
     * or preferred leaders. `next_shard` is the index of the next shard to examine in that pass. */
    uint32_t pass, next_shard, shards_left;
    uint32_t n_examined; /* Number of shards that the last meta_plan_placement() call examined. */
    /* True if the planner's last round over all shards found no replica or leader to
     * move. */
    bool is_idle;
};
/* Plans the next changes to the placement of replicas, in this order:
 *
 *   1. Required changes: new members for shards that lack REPLICAS or LEARNERS, or that
 *      have draining or lost members. The meta shard gets 3 voters, or 5 with at least
 *      5 servers.
 *   2. Optional moves, a few at a time, that spread replicas over regions, zones and
 *      servers.
 *   3. Preferred leaders.
 *
 * Only live servers get new replicas. A shard has 1, 3 or 5 voters, so an even REPLICAS
 * includes a learner. Every server that is not a voter of the meta shard is its learner.
 *
 * One call examines some of the shards and either changes a few of them or removes one
 * server. If the last pass over all shards found nothing and nothing has changed since,
 * the call returns immediately. Returns true if updates were appended to `out`. The
 * caller must commit and apply those updates before the next call. */
bool meta_plan_placement(const struct meta *m, const struct meta_observer *observer,
                         struct meta_planner *planner, struct meta_change *out);
/* Sets the shard's `settled` flag, after its leader reported that the Raft membership
 * matches the desired membership with this `version`. Returns true if an update was
 * appended to `out`. */
bool meta_mark_shard_settled(const struct meta *m, struct group_id group, uint64_t version,
                             struct meta_change *out);
/* Makes `leader` the shard's preferred leader at an operator's request, and exempts the
 * shard from leader balancing. Returns true if an update was appended to `out`. */
bool meta_pin_leader(const struct meta *m, struct group_id group, struct server_id leader,
                     struct meta_change *out);
/* Starts a forced failover: raises the epoch of every shard of the keyspace, so that
 * replicas stop following their old leaders. `leader` becomes the preferred leader, if
 * nonzero. Returns false and changes nothing if the keyspace does not exist, a shard has
 * no replica on `leader`, or all shards have exhausted their epoch numbers. */
bool meta_begin_forced_failover(const struct meta *m, uint32_t keyspace, struct server_id leader,
                                struct meta_change *out);
/* One replica's report of where its log ends, sent during a forced failover. */
struct meta_failover_report {
    struct server_id id;
    struct term last_term;
    struct log_index last_index;
    bool needs_repair; /* The replica's log may lack entries that it acknowledged. */
};
/* Completes a forced failover by choosing the shard's leader for `epoch` from the log
 * positions in the `n` `reports`. The replica with the longest log wins. That holds even
 * for a replica that is about to leave the shard, because during a membership change that
 * replica may still be a voter. Returns true if an update was appended to `out`. */
bool meta_choose_failover_leader(const struct meta *m, struct group_id group, uint32_t epoch,
                                 const struct meta_failover_report *reports, uint32_t n,
                                 struct meta_change *out);
/* Makes server `to` the single voter of every shard of a keyspace with FAILOVER manual.
 * Returns false and changes nothing if the keyspace does not have that option, a shard
 * has not started, or a shard has no replica on `to`. */
bool meta_move_single_voter(const struct meta *m, uint32_t keyspace, struct server_id to,
                            struct meta_change *out);
/* Evaluates FAILOVER ... TO REGION: makes `region` the home region of the keyspace, and
 * also starts a forced failover if `force` is set. Appends the metadata updates to `out`
 * and writes a reply, or writes only an error reply. */
void meta_move_home_region(const struct meta *m, const struct meta_observer *observer,
                           uint32_t keyspace, struct bytes region, bool force,
                           struct meta_change *out, struct reply *reply);
/* Returns how many replicas must report in a forced failover to guarantee that no
 * acknowledged write is lost. */
uint32_t meta_failover_reports_needed(const struct policy *policy, const struct meta_shard *s);
/* Evaluates SERVER DRAIN, REMOVE, REPLACE or ACTIVATE. On success, appends the metadata
 * updates to `out` and writes a reply. On failure, writes only an error reply. */
void meta_eval_server_command(const struct meta *m, const struct meta_observer *observer,
                              const struct bytes *args, uint32_t n_args, struct meta_change *out,
                              struct reply *reply);
/* Appends to `out` the metadata updates for `sennit recover`: a new cluster `id` whose
 * only server is `self`. The `epoch` callback returns the new epoch (the high bits of the
 * Raft term) for a shard, or 0 if `self` has no replica of the shard. Shards without a
 * replica are recreated empty. */
void meta_recover_cluster(const struct meta *m, struct server_id self, struct cluster_id id,
                          uint32_t (*epoch)(void *ctx, const struct meta_shard *shard), void *ctx,
                          struct meta_change *out);
/* Returns the number of shards of which server `id` holds, or may still hold, a replica.
 * Being a learner of the meta shard does not count. */
uint32_t meta_count_server_replicas(const struct meta *m, struct server_id id);
/* Returns whether `id` belonged to a server that has been removed. Server ids are never
 * reused. */
bool meta_server_was_removed(const struct meta *m, struct server_id id);
/* Returns the Raft acknowledgement and durability rules for a shard with the keyspace
 * options `policy` and `n_voters` voters. Pass a NULL `policy` for the meta shard, which
 * uses standard Raft rules. */
struct raft_rules meta_raft_rules(const struct policy *policy, uint32_t n_voters);
/* Sets `next` to the configuration `current`, but with the quorum rules that the keyspace
 * options `policy` call for. Returns false, and leaves `next` alone, if the rules already
 * match. This lets a new ACK option take effect without waiting for new voters to catch
 * up. */
bool meta_next_quorum_rules(const struct policy *policy, const struct raft_members *current,
                            struct raft_config *next);
/* Callbacks through which a shard's leader reports the replication progress of the
 * members. */
struct meta_member_progress {
    bool (*is_caught_up)(void *ctx, struct server_id id);
    /* Returns whether server `id` is a new member of the shard that is still receiving
     * the shard's initial data. */
    bool (*is_copying_data)(void *ctx, struct server_id id);
    void *ctx;
};
/* Sets `next` to the next Raft configuration on the way from the current membership `current`
 * to the desired membership `target`. Returns false if no change is needed, or if the
 * next change must wait, for example for a member to catch up.
 *
 * New members are first added as learners. The voters then change in one joint consensus
 * step, once every added voter and a majority of the target's voters have caught up. In a
 * shard with a single voter, no member leaves before the new members have their data. The
 * quorum rules, which `policy` determines, change together with the voters, or separately
 * if the voters cannot or need not change. */
bool meta_next_raft_config(const struct meta_target *target, const struct policy *policy,
                           const struct raft_members *current,
                           const struct meta_member_progress *progress, struct raft_config *next);
/* Returns whether the Raft membership `current` has the members and version of the desired
 * membership `target`, and the quorum rules that `policy` calls for. */
bool meta_config_matches_target(const struct meta_target *target, const struct policy *policy,
                                const struct raft_members *current);
