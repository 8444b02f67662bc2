/* SPDX-License-Identifier: Apache-2.0 */
/* The Raft core: one replica of one Raft group, as a state machine without I/O.
 *
 * The core decides what the log contains and which entries are committed. Entries are opaque to the
 * core. The caller (src/shard) writes them to disk, sends messages and applies committed entries.
 * MODE primary (leader-follower) keyspaces use this same core with different quorum rules; see
 * struct raft_rules.
 *
 *   raft_step(event)     ─┐                 ┌─► entries and state to persist
 *   raft_propose()        ├─► struct raft ──┼─► messages to send
 *   raft_end_iteration() ─┘                 └─► commit index, confirmed reads, role
 *
 * Events and proposals only change the state. Once per event loop iteration, raft_end_iteration()
 * turns the accumulated changes into batched output: one disk write, the messages for each peer,
 * and at most one new read round.
 *
 *   raft_step(raft, &message);            an event of kind RAFT_RECV
 *   raft_end_iteration(raft, now, &out);  then write, send and apply what is in `out`
 *   raft_step(raft, &durable);            RAFT_DURABLE, once out.write_seq is on disk
 *
 * Disk writes. Each disk write has a sequence number, `write_seq`. A message that may be sent only
 * after a write, such as a vote or an acknowledgement, carries that number in `after_write_seq`.
 * The caller holds such messages, in order, until the write is durable. The numbers are never
 * reused. If completions were reported by log index instead, the late completion of an overwritten
 * entry could be mistaken for that of its replacement (the ABA problem).
 *
 * Read rounds. The leader numbers the heartbeat rounds of the ReadIndex protocol. Every
 * AppendEntries request ("append") carries the current round number, and the reply echoes that
 * number. See read.c.
 *
 * Snapshots. The core decides who needs a snapshot and when; the caller transfers the bytes.
 *
 *   1. If the leader's log no longer contains a follower's next entry, the leader lists
 *      the follower in raft_out.snapshots_wanted, once per transfer.
 *   2. The caller reports RAFT_SNAPSHOT_READY with the snapshot's index and term. The
 *      leader then keeps the entries after that index, within the limits of the log, so
 *      that the follower can continue from the snapshot.
 *   3. The caller sends RAFT_SNAPSHOT messages, paced by the replies. Each message and
 *      each reply must first go through RAFT_RECV, which checks the term and the leader.
 *      The receiver accepts the bytes only if raft_should_accept_snapshot() then returns
 *      true.
 *   4. If raft_snapshot_discards_acked() returns true, the receiver saves its
 *      uncommitted entries, because they cannot be recovered after the switch. The
 *      receiver then switches its store to the snapshot and reports
 *      RAFT_SNAPSHOT_INSTALLED.
 *   5. The sender reports success or failure with RAFT_SNAPSHOT_SENT.
 *
 * Repair. Raft assumes that a server never loses acknowledged data. Here, a replica that may have
 * lost such data "needs repair" and is left out of quorums until the leader has restored its log.
 * See trust.h.
 *
 * Epochs. The high bits of a term are its epoch (base/ids.h). An epoch begins only with a forced
 * failover (FORCE), in which the meta shard, the Raft group that stores cluster metadata, appoints
 * a leader without the consent of a majority. RAFT_NEW_EPOCH fences the old epoch: its terms are
 * rejected, and only a replica with an entry of the new epoch can be elected. The group therefore
 * has no leader until RAFT_FORCED_FAILOVER appoints the first leader and its configuration. That
 * leader may lack committed entries. A replica that had committed such entries has diverged and
 * must be rebuilt. The diverged replica discards the entries after the point where the two logs
 * last agree. If that point has been compacted away, the caller must find it. A replica can also
 * diverge within an epoch; see "Undetected loss" in trust.h.
 *
 * Staleness. A follower can measure its staleness without synchronized clocks. Each of its replies
 * carries a timestamp. The leader echoes that timestamp together with the leader's last log index.
 * Once the follower has applied that index, its state is at least as recent as the timestamp. A
 * partitioned leader keeps echoing for at most an election timeout.
 *
 * The core returns no errors; failures arrive as events or show up as timeouts. Messages from peers
 * are untrusted: an invalid message is ignored and counted in raft_info.n_ignored. Events and
 * payloads are borrowed for the duration of the call. Times are nanoseconds since this server
 * started, and log indexes start at 1. struct raft_settings holds the limits, and raft_state.h
 * lists the invariants I1 to I12.
 *
 * References: [RAFT] Ongaro and Ousterhout 2014; [THESIS] Ongaro 2014 (PreVote 9.6, ReadIndex 6.4,
 * leases 6.4.1, leadership transfer 3.10, joint consensus 4.3). CheckQuorum follows etcd. */
#pragma once

#include "replication/raft/config.h"
#include "replication/raft/entry.h"
#include "replication/raft/trust.h"

/* The message types. RAFT_APPEND, RAFT_VOTE and RAFT_SNAPSHOT are the AppendEntries,
 * RequestVote and InstallSnapshot RPCs of the paper. */
enum raft_msg_kind {
    RAFT_APPEND = 1,
    RAFT_APPEND_REPLY,
    RAFT_PREVOTE,
    RAFT_PREVOTE_REPLY,
    RAFT_VOTE,
    RAFT_VOTE_REPLY,
    RAFT_TIMEOUT_NOW,
    RAFT_SNAPSHOT, /* One chunk of a snapshot. */
    RAFT_SNAPSHOT_REPLY,
    RAFT_READ_INDEX, /* A follower requests a read index for its pending reads. */
    RAFT_READ_INDEX_REPLY,
    RAFT_MSG_KIND_END,
};

enum raft_msg_flag {
    RAFT_REJECT = 1, /* In a reply: the request was rejected. */
    /* In a reply: the sender may have lost entries and needs repair (trust.h). In an
     * append: the leader found that the receiver lacks entries which the receiver
     * acknowledged in this term. */
    RAFT_NEEDS_REPAIR = 2,
    /* In an AppendEntries request: the receiver, which had lost data, has been repaired
     * and counts in quorums again. */
    RAFT_REPAIRED = 4,
    /* In a vote request: the leader asked for this election (leadership transfer), so
     * vote even if that leader is still active. */
    RAFT_TRANSFER = 8,
    /* In an append reply with RAFT_NEEDS_REPAIR: the sender lost entries, but not its
     * term and vote. */
    RAFT_HAS_HARD_STATE = 8,
    /* In RAFT_SNAPSHOT: the leader offers to send a differential snapshot. The message's data
     * contains only the configuration. */
    RAFT_OFFERS_DIFFERENTIAL = 8,
    /* In RAFT_SNAPSHOT: the message's data belongs to a differential snapshot whose offer the
     * follower has accepted. */
    RAFT_DIFFERENTIAL = 4,
    RAFT_LAST_CHUNK = 16, /* Only in RAFT_SNAPSHOT. */
    /* In an append: the leader serves lease reads, so the receiver must not vote for
     * another server for an election timeout. The reply echoes the flag. */
    RAFT_LEASE = 32,
    /* In an AppendEntries request: the group has no work and becomes idle, so its leader
     * sends no more heartbeats. One heartbeat between the two servers then covers all
     * their idle groups; see idle.c. */
    RAFT_IDLE = 64,
};

struct raft_msg {
    enum raft_msg_kind kind;
    uint8_t flags;
    struct server_id from, to;
    struct term term;
    /* A log index whose meaning depends on the message kind:
     *    APPEND            prevLogIndex
     *    APPEND_REPLY      the match index; with RAFT_REJECT, the rejected prevLogIndex
     *    PREVOTE, VOTE     lastLogIndex
     *    SNAPSHOT          lastIncludedIndex
     *    READ_INDEX_REPLY  the read index */
    struct log_index index;
    /* The term of the entry at `index`. In a rejected append reply, the term of the entry
     * at `commit`. */
    struct term log_term;
    /* In an append, the leader's commit index. In a rejected append reply, a hint: the
     * prevLogIndex that the leader should try next. */
    struct log_index commit;
    /* In an AppendEntries request, the number of the leader's latest heartbeat round for
     * ReadIndex reads. In RAFT_READ_INDEX, the follower's request number. The reply
     * echoes the value. */
    uint64_t round;
    /* In RAFT_SNAPSHOT and its reply, the byte offset in the snapshot. */
    uint64_t offset;
    /* In an append, the send time on the leader's clock. The reply echoes the value, and
     * leases are measured from this time. */
    uint64_t sent_ns;
    /* In an append reply, the send time on the follower's clock. Later appends echo the
     * value, which lets the follower measure its staleness. */
    uint64_t echo_ns;
    /* In an AppendEntries request, the leader's last log index. The request also echoes
     * in echo_ns the send time of one of the follower's earlier replies. Once the
     * follower has applied this index, its state is at least as recent as that time. */
    struct log_index last;
    uint32_t n_entries; /* Number of entries in an append, starting at index + 1. */
    const struct raft_entry *entries;
    /* In RAFT_SNAPSHOT, the chunk's bytes. The first chunk includes the configuration. */
    struct bytes data;
    /* The disk write (raft_out.write_seq) that must be durable before the caller sends this
     * message. 0 means send immediately. */
    uint64_t after_write_seq;
};

/* Appends the wire encoding of a message to `out`. See docs/internals/wire-format.md. */
void raft_msg_encode(struct buf *out, const struct raft_msg *m);
/* Encodes a message like raft_msg_encode(), but avoids copying a large payload. If the
 * message has exactly one entry and its payload is in a reference-counted buffer (struct
 * block), omits the payload, sets *at to the offset in `out` where the payload belongs,
 * and returns the entry. Otherwise encodes the whole message and returns NULL. */
const struct raft_entry *raft_msg_encode_zero_copy(struct buf *out, const struct raft_msg *m,
                                                   size_t *at);
/* Decodes a message and stores its entries in `entries`. Payloads and `data` point into
 * `in`. Returns false if the message is malformed or has more than `max` entries. */
MUST_USE bool raft_msg_decode(struct bytes in, struct raft_msg *out, struct raft_entry *entries,
                              uint32_t max);

enum raft_role { RAFT_FOLLOWER = 0, RAFT_PRECANDIDATE, RAFT_CANDIDATE, RAFT_LEADER };

/* The result of the last comparison of the replicas' data hashes (digests); see
 * controller/reconcile/digest_comparison.c. The Raft core only stores this value, so that it
 * survives a restart. */
enum raft_digest_result {
    RAFT_DIGEST_NONE = 0,
    RAFT_DIGEST_DISPUTED, /* The replicas differ, and no majority agrees. */
    RAFT_DIGEST_DIVERGED, /* This replica differs from the majority. */
    RAFT_DIGEST_END,
};

/* The persistent state of a replica, apart from its log. The state is written as one
 * record, so a crash cannot separate a vote from its term. */
struct raft_hard_state {
    struct term term;
    struct server_id vote; /* The server voted for in `term`, or 0. */
    enum raft_trust trust;
    uint64_t boot_id; /* The machine's boot id when this record was written. */
    enum raft_digest_result digest_result;
    /* A log index that is known to be committed and whose entry was on disk before this
     * struct was written. The header of the write-ahead log record stores the index, so
     * raft_hard_state_encode() omits this field from the record's body. */
    struct log_index commit;
};
/* Appends the encoding of the persistent state to `out`. */
void raft_hard_state_encode(struct buf *out, const struct raft_hard_state *s);
/* Decodes the persistent state. Returns false if the input is malformed. */
MUST_USE bool raft_hard_state_decode(struct bytes in, struct raft_hard_state *out);

/* How a leader confirms its leadership before a read: by a round of heartbeats
 * (ReadIndex), or by its lease. */
enum raft_read_mode { RAFT_READ_ROUND = 1, RAFT_READ_LEASE };

/* The initial state for raft_new(). The log entries after index `base` are added
 * afterwards with raft_restore_entry(). */
struct raft_start {
    struct raft_hard_state state;
    /* The last index that the store's checkpoint or snapshot includes. All entries up to
     * this index are committed. */
    struct log_index base;
    struct term base_term;
    struct raft_config config; /* The configuration in effect at `base`. */
    /* True if this replica creates a new group. The replica then starts an election after
     * only one heartbeat interval, because no other replica will start the first
     * election. */
    bool is_bootstrap;
    struct instant now;
};

enum raft_event_kind {
    RAFT_TICK = 1, /* Time has advanced to `now`; check the timers. */
    RAFT_RECV,     /* The message `msg` was received. */
    /* All disk writes up to `write_seq` (from raft_out.write_seq) are durable. Repeating the
     * previous number reports that the disk is still making progress. */
    RAFT_DURABLE,
    /* This server dropped outgoing messages to `peer`. A leader goes back to probing that
     * peer. */
    RAFT_MESSAGES_DROPPED,
    /* The connection to `peer` broke. A leader goes back to probing that peer. If the
     * peer was the leader, a follower starts a PreVote without waiting for the election
     * timeout. */
    RAFT_PEER_LOST,
    /* The server `peer` has stopped sending, although its connections are open. If the peer is the
     * leader, a voter starts a PreVote without waiting for the election timeout. */
    RAFT_PEER_HUNG,
    RAFT_PEER_UP, /* The connection to `peer` is established. */
    /* `peer` was the leader of this idle group, which sends no heartbeats of its own. The
     * heartbeats between the two servers no longer confirm that `peer` leads the group,
     * so the replica restarts its election timer. */
    RAFT_WAKE,
    /* This group is idle, and the server `peer` has become unreachable. `peer` is the
     * leader, or a follower if this replica is the leader. */
    RAFT_PEER_UNREACHABLE,
    /* Proposes `config` as the new configuration. The core handles joint consensus. The
     * caller must add a new server as a learner first, and as a voter later. */
    RAFT_CONFIG_CHANGE,
    /* Transfers leadership to `peer`, or to the most up-to-date voter if `peer` is 0. */
    RAFT_TRANSFER_TO,
    /* The state machine's checkpoint on disk includes all entries up to `index`, so the
     * log may drop those entries, except for the last `keep` of them. */
    RAFT_COMPACT,
    /* The snapshot requested for `peer` in raft_out.snapshots_wanted is ready. Its last
     * entry is (index, term). */
    RAFT_SNAPSHOT_READY,
    /* The snapshot transfer to `peer` has ended; `ok` is true on success. */
    RAFT_SNAPSHOT_SENT,
    /* The local state machine has switched to a snapshot received from the leader.
     * `index` and `term` identify the snapshot's last entry, and `config` is its
     * configuration. */
    RAFT_SNAPSHOT_INSTALLED,
    /* Delivers the entries requested by raft_out.load. n_entries is 0 if they are no
     * longer on disk. */
    RAFT_ENTRIES_LOADED,
    RAFT_APPLIED, /* The caller has applied all entries up to `index`. */
    /* A forced failover has started a new epoch (the high bits of a term). `term` is in
     * that epoch, and messages with older terms must now be rejected. */
    RAFT_NEW_EPOCH,
    /* A forced failover appoints this replica as leader without an election. `term` gives
     * the new epoch (the high bits of a term), and `config` the new configuration. */
    RAFT_FORCED_FAILOVER,
};

struct raft_event {
    enum raft_event_kind kind;
    struct instant now;
    const struct raft_msg *msg;
    uint64_t write_seq;
    struct server_id peer;
    struct log_index index, keep;
    struct term term;
    const struct raft_config *config;
    const struct raft_entry *entries;
    uint32_t n_entries;
    bool ok;
};

/* The result of a follower's ReadIndex request. The result applies to every pending read
 * for which raft_request_read() returned a number of at most `round`. */
struct raft_read_result {
    uint64_t round;
    /* The read index: the pending reads may execute once this log index is applied. 0
     * means that the reads failed because no leader confirmed them. */
    struct log_index index;
};

/* The output of raft_end_iteration(). Pointers are valid until the next call to the
 * core. */
struct raft_out {
    /* The disk write. The caller writes the state, then the entries, and reports RAFT_DURABLE with
     * `write_seq`. */
    bool write_state; /* True if `state` must be written, as one record. */
    struct raft_hard_state state;
    /* The range of entries to write, or 0 and 0 for none. Fetch them with
     * raft_entry_at(). They replace all entries on disk from append_from onward. */
    struct log_index append_from, append_upto;
    /* The sequence number of this iteration's disk write, which the caller passes back
     * with RAFT_DURABLE. 0 if there is nothing to write. */
    uint64_t write_seq;
    /* True if the caller may report this iteration's disk write as durable (RAFT_DURABLE)
     * without an fsync, because the keyspace has the option DURABILITY memory. */
    bool may_skip_fsync;

    const struct raft_msg *msgs;
    uint32_t n_msgs;
    struct log_index commit; /* The commit index: entries up to here may be applied. */
    /* On a leader, entries up to this index have reached as many followers as the
     * keyspace's ACK option requires, so client replies that depend only on these entries
     * may be sent. On any other replica, equal to `commit`. */
    struct log_index acked;
    /* Entries that were removed from the log because they conflict with a new leader's
     * log, and that a client may have seen acknowledged. This happens only in MODE
     * primary, which replies before commit, or after a forced failover. A later leader could
     * still have the entries, so they are reported once their replacement is committed, or
     * after a timeout. The caller must save them before the next checkpoint. */
    const struct raft_entry *discarded;
    uint32_t n_discarded;
    bool discarded_are_lost; /* No leader can commit the discarded entries any more. */
    /* On a leader, the number of the latest heartbeat round that a quorum has replied to. The
     * caller may serve a read for which raft_request_read() returned at most this number, provided
     * that the term has not changed since that call. */
    uint64_t confirmed_round;
    /* On a follower, the results of ReadIndex requests. */
    const struct raft_read_result *reads;
    uint32_t n_reads;
    bool load_wanted;
    struct raft_load load;
    /* Number of peers for which the caller must start a snapshot transfer. */
    uint32_t n_snapshots_wanted;
    struct server_id snapshots_wanted[RAFT_SNAPSHOTS_MAX];
    bool role_changed;
    /* A forced failover appointed a leader that is missing entries which this replica has
     * committed. See "Epochs" at the top of this file. */
    bool is_diverged;
    /* If this replica has diverged: the range of its entries that the forced failover overrode and
     * that are no longer in memory. These entries are missing from `discarded`, so the caller must
     * read them from disk to save them. */
    struct log_index diverged_from, diverged_upto;
    bool is_idle; /* The group needs no timer; see idle.c. */
    /* On a leader, a peer that was found in this iteration to have lost acknowledged
     * entries, or 0. */
    struct server_id peer_with_data_loss;
    struct instant wake_at; /* When to send the next RAFT_TICK; 0 if none is needed. */
};

struct raft; /* One replica of a Raft group. The struct is defined in raft_state.h. */

/* Creates a replica in the follower role. To recover from disk, pass the log records to
 * the raft_restore_entry*() functions in the order in which they were written, and then call
 * raft_finish_restore(). */
struct raft *raft_new(const struct raft_settings *settings, const struct raft_start *start);
void raft_free(struct raft *raft);
/* Restores a log entry found on disk at startup. The entry replaces any restored entries
 * with the same or a higher index. */
void raft_restore_entry(struct raft *raft, const struct raft_entry *entry);

/* Restores the term and vote of a server that left the group and now rejoins. `state` is
 * what raft_get_hard_state() returned when the server left. Call this before the other restore
 * functions. The replica's log was deleted, so the replica counts in no quorum until a
 * leader has refilled the log. */
void raft_restore_for_rejoin(struct raft *raft, const struct raft_hard_state *state);
/* Restores a state record found on disk. A record with an older term is ignored. */
void raft_restore_hard_state(struct raft *raft, const struct raft_hard_state *state);
/* At startup, restores a write-ahead log record of the installation of a snapshot that ends at
 * (index, term). If `clears_log` is true, that snapshot also discarded all later entries. If the
 * state machine's checkpoint is older than the snapshot, data was lost and the replica needs
 * repair. */
void raft_restore_snapshot_record(struct raft *raft, struct log_index index, struct term term,
                                  bool clears_log);
/* Marks the replica as needing repair, because its log on disk may have lost entries. */
void raft_mark_needs_repair(struct raft *raft);
/* Returns the term, vote and trust state that belong on disk. They may not be written yet. */
const struct raft_hard_state *raft_persistent_state(const struct raft *raft);
/* Returns whether the replica has lost log entries and was not repaired yet. */
bool raft_is_corrupt(const struct raft *raft);
/* Lets the only voter of a group continue with the entries that it still has. */
void raft_accept_data_loss(struct raft *raft);
/* Finishes recovery and sets the commit index from the restored state. If this replica is
 * the group's only voter, all restored entries are committed, even if later entries were
 * lost. */
void raft_finish_restore(struct raft *raft);
/* At startup, raises the commit index to `index` because the state machine's data on disk already
 * reflects the committed entry (index, term). Call this after raft_finish_restore(). Returns false
 * if the log is missing that entry. The data and the log then disagree, so the replica is marked as
 * diverged and must be rebuilt. A sole voter is marked only if a leader contacts it, which shows
 * that the lost entries had added other voters. */
MUST_USE bool raft_restore_commit(struct raft *raft, struct log_index index, struct term term);

/* Makes the next raft_end_iteration() persist the commit index. Call this before
 * shutdown. Otherwise the commit index is persisted when the log has not grown for a
 * heartbeat interval. */
void raft_persist_commit(struct raft *raft);

/* Sets raft_hard_state.digest_result. The next raft_end_iteration() persists the new value. */
void raft_set_digest_result(struct raft *raft, enum raft_digest_result result);
enum raft_digest_result raft_digest_result(const struct raft *raft);

/* Processes one event. Any resulting output comes from the next raft_end_iteration(). */
void raft_step(struct raft *raft, const struct raft_event *event);
/* Fills `out` with the disk write, messages and other results of all events and proposals
 * since the previous call. */
void raft_end_iteration(struct raft *raft, struct instant now, struct raft_out *out);

/* Reports in `out` the discarded entries that raft_end_iteration() has held back, and changes
 * no other field. Call this before the replica is deleted. */
void raft_take_discarded(struct raft *raft, struct raft_out *out);

/* Frees the buffers that an idle group does not need, which invalidates the last
 * raft_out. The group must be idle. Returns false if more remains to be freed; call again
 * soon in that case. */
MUST_USE bool raft_shrink_idle(struct raft *raft);
/* Frees the buffers that any group keeps only for reuse, which invalidates the last
 * raft_out. */
void raft_free_spare_buffers(struct raft *raft);

/* Which entries a leader stops sending to a follower to limit memory use: none, entries larger than
 * append_bytes_max, or nearly all (memory_limits.c). */
enum raft_pause { RAFT_PAUSE_NONE = 0, RAFT_PAUSE_LARGE, RAFT_PAUSE_ALL };
typedef enum raft_pause raft_pause_fn(void *ctx, struct server_id follower);
/* Calls `pause_of` for each follower to decide which entries the leader stops sending to that
 * follower. Returns true if this replica is the leader and replication to some follower is
 * paused. */
bool raft_pause_followers(struct raft *raft, raft_pause_fn *pause_of, void *ctx);
/* Returns true if replication to a lagging follower is paused and `pause_of` now allows sending
 * more entries to that follower. */
bool raft_may_resume_follower(const struct raft *raft, raft_pause_fn *pause_of, void *ctx);

enum raft_propose_result {
    RAFT_PROPOSED = 0,
    RAFT_NOT_LEADER,
    RAFT_TRANSFERRING,      /* The leader is transferring leadership or leaving the group. */
    RAFT_UNCOMMITTED_LIMIT, /* The uncommitted entries have reached uncommitted_bytes_max. */
    RAFT_TOO_FEW_FOLLOWERS, /* Fewer followers are reachable than the ACK option requires. */
};
/* Returns RAFT_PROPOSED if a proposal would be accepted now, or else the reason why not.
 * The caller checks this before evaluating a command. */
enum raft_propose_result raft_may_propose(const struct raft *raft);
/* Returns true if this leader has had replies from a quorum within the last election
 * timeout. In that case entries are probably still being committed, so a proposal that
 * was rejected for too many uncommitted bytes (RAFT_UNCOMMITTED_LIMIT) is worth retrying. */
bool raft_has_quorum_contact(const struct raft *raft);
/* Returns the size of the leader's uncommitted entries, in bytes. */
uint64_t raft_uncommitted_bytes(const struct raft *raft);
/* Appends a command to the leader's log and returns its index. Returns 0 if this replica
 * is not the leader or is giving up leadership. If `block` is NULL, the payload is
 * copied. Otherwise `block` must be the reference-counted buffer that contains the
 * payload, and the log takes a reference. */
struct log_index raft_propose(struct raft *raft, struct bytes payload, struct block *block);

/* Returns true if a forced failover may consider this replica's log and appoint the
 * replica as leader. `epoch` is the number of the epoch (the high bits of a term) that
 * the failover starts. */
bool raft_may_lead_new_epoch(const struct raft *raft, uint32_t epoch);

/* Registers a linearizable read and returns the number that the read must wait for.
 *
 * On a leader, the number identifies a heartbeat round (ReadIndex). The read may proceed
 * once raft_out.confirmed_round reaches the number. The result is 0 if the read need not
 * wait, because the mode is RAFT_READ_LEASE and the lease is valid, or because the group
 * has a single voter that needs no confirmation.
 *
 * On a follower, the number identifies a ReadIndex request whose result will appear in
 * raft_out.reads. All reads of one event loop iteration share a request. */
uint64_t raft_request_read(struct raft *raft, enum raft_read_mode mode, struct instant now);
/* Returns true if this replica is the leader and is not about to give up leadership, so
 * that a ReadIndex heartbeat round started now can be expected to complete. */
bool raft_may_confirm_reads(const struct raft *raft);
/* Returns true if this replica holds a valid leader lease at `now`. Check again after
 * reading the data, because the lease may expire during the read. */
bool raft_lease_valid(const struct raft *raft, struct instant now);

struct raft_info {
    enum raft_role role;
    struct term term;
    struct server_id leader; /* The current leader, or 0 if unknown. */
    /* True on a leader that has committed and applied an entry of its own term. */
    bool ready;
    bool needs_repair, transferring, joint, is_idle;
    struct log_index first, last, commit, applied, durable, base;
    /* The configuration in effect, which is the latest one in the log. The view is valid
     * until the log next changes. */
    struct raft_members config;
    struct log_index config_index;
    bool config_committed;
    uint64_t uncommitted_bytes, log_bytes, elections, n_ignored;
    /* Number of times that this leader found a peer to have lost acknowledged entries. */
    uint64_t n_data_losses_detected;
    struct instant leader_contact_at; /* When the last message from the leader arrived. */
    struct log_index acked;
    struct term last_term; /* The term of the entry at `last`. */
    bool rebooted, is_diverged;
    /* The replica's log has diverged from the leader's after a forced failover, but the first
     * differing index is unknown. No entry has been reported in raft_out.discarded. */
    bool divergence_point_unknown;
    bool state_durable; /* True if the current term and vote are on disk. */
    /* Number of elections that this replica won after a power loss had left too few voters with
     * intact logs for a normal quorum. Such an election needs the votes of all voters, and
     * acknowledged writes may have been lost; see trust.h. */
    uint64_t power_losses;
    /* On a follower, the applied state includes every write that was acknowledged before
     * this time. 0 means unknown. */
    uint64_t current_as_of_ns;
    /* The highest log index that the leader has reported. */
    struct log_index leader_last;
    /* True once this replica has reapplied every entry that it may have applied before
     * its last restart, so that local reads do not go back in time. */
    bool has_reapplied_log;
};
void raft_info(const struct raft *raft, struct raft_info *out);
/* Returns the current term. This and the following getters are cheaper than raft_info(),
 * for use on every request. */
struct term raft_term(const struct raft *raft);
/* Returns the current leader, or 0 if the leader is unknown. */
struct server_id raft_leader(const struct raft *raft);
/* Returns the index of the last log entry. */
struct log_index raft_last_index(const struct raft *raft);
/* Returns the log's base: the index just before its first entry. */
struct log_index raft_base_index(const struct raft *raft);
/* Returns the index up to which this follower's log is known to match the current
 * leader's log. */
struct log_index raft_verified_index(const struct raft *raft);
/* Copies the term and vote to `out`, so that a replica that leaves the group can pass
 * them to raft_restore_for_rejoin() if it rejoins. Returns false if the term and vote cannot be
 * relied on, because the replica may have lost state or has diverged after a forced
 * failover. */
MUST_USE bool raft_get_hard_state(const struct raft *raft, struct raft_hard_state *out);

/* A leader's view of one other member of the group. */
struct raft_peer_status {
    struct server_id id;
    bool voter, learner, active, probing, snapshotting, needs_repair;
    /* True for a new member that does not yet have all entries that were acknowledged
     * before the member joined. */
    bool is_catching_up;
    /* True if the leader found that the peer lost acknowledged entries, and the peer has
     * not yet confirmed that it needs repair. */
    bool data_loss_detected;
    struct log_index match, next;
    struct instant last_contact;
};
/* Fills `out` with the leader's view of peer number `i`. Returns false if `i` is past the
 * last peer or this replica is not the leader. */
bool raft_get_peer_status(const struct raft *raft, uint32_t i, struct raft_peer_status *out);
/* Looks up a peer like raft_get_peer_status(), but by server id. */
bool raft_find_peer_status(const struct raft *raft, struct server_id id,
                           struct raft_peer_status *out);

/* Fills `out` with the entry at `index`. Returns false if the entry is not in memory.
 * Entries that are committed but not yet applied are always in memory. */
bool raft_entry_at(const struct raft *raft, struct log_index index, struct raft_entry *out);
/* Returns true if the caller should accept the data of this RAFT_SNAPSHOT message. The
 * message must just have been passed to raft_step(). */
bool raft_should_accept_snapshot(const struct raft *raft, const struct raft_msg *msg);
/* Returns true if installing the snapshot (index, term) would discard uncommitted entries
 * that a client may have seen acknowledged. That can happen in MODE primary, which
 * replies before commit, and after a forced failover. The caller must save those entries
 * first. */
bool raft_snapshot_discards_acked(const struct raft *raft, struct log_index index,
                                  struct term term);
/* Reports that the snapshot which the leader is sending lacks this replica's last committed entry.
 * The caller must not install that snapshot. */
void raft_on_conflicting_snapshot(struct raft *raft);
/* Returns true if any configuration still in the log allows replies before commit (MODE
 * primary). Uncommitted entries may then have been acknowledged to clients. */
bool raft_replies_before_commit(const struct raft *raft);
/* Returns true if client replies wait for no follower (ACK async), under the latest
 * committed configuration and all later ones. */
bool raft_is_ack_async(const struct raft *raft);
/* Makes a leader commit without delay, up to and including its next entry. Under ACK async,
 * followers' acknowledgements and the leader's commit notifications are normally delayed and
 * batched, because no client waits for them. Call this function when a request does wait for the
 * commit. Has no effect under other values of the ACK option. */
void raft_expedite_commit(struct raft *raft);
/* Reports that server `busy` was alive during the last `ns`, but could not send or read
 * messages. Moves the timers that wait for that server by `ns`. If `busy` is this server,
 * moves the timers that wait for any server. Timers only become later, so the caller need
 * not end an iteration. */
void raft_postpone_timers(struct raft *raft, struct server_id busy, uint64_t ns,
                          struct instant now);
/* Returns the log index of the latest committed configuration if that configuration
 * includes this replica, or else 0. */
struct log_index raft_committed_membership_index(const struct raft *raft);
/* Returns the term of the entry at `index`, or 0 if `index` is outside base .. last. */
struct term raft_term_at(const struct raft *raft, struct log_index index);
/* Copies the configuration in effect at `index` to `out`, for storing with a checkpoint.
 * Returns false if `index` is outside the log. */
bool raft_config_at(const struct raft *raft, struct log_index index, struct raft_config *out);

/* Checks the invariants listed in raft_state.h and aborts if one is violated. */
void raft_check_invariants(const struct raft *raft);
