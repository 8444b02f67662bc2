/* SPDX-License-Identifier: Apache-2.0 */
/* The replication core of MODE multi (multi-master): reliable causal broadcast between the replicas
 * of one shard, as a state machine without I/O.
 *
 * Terms:
 *
 *    site     One server's replica of the shard. Every site accepts writes by itself.
 *    writer   One incarnation of a site, which numbers its changes from 1 (crdt/dot.h).
 *    dot      The id of a change: (writer, sequence number).
 *    entry    The changes of one command or MULTI, which are applied atomically.
 *    stamp    The header of an entry: its dot, timestamp and causal dependencies.
 *
 * Each site has its own log, which holds its own entries and those of other sites in the order of
 * their arrival. This core stamps local entries and sends them to the other sites once they are
 * durable. The core delivers remote entries in causal order: after the writer's previous entry, and
 * after every entry that the writer had seen. The core also determines which entries are causally
 * stable, so that their tombstones can be removed (stability.c). The contents of entries are opaque
 * here. The caller (src/shard/multi) logs them and applies them to the CRDTs of src/crdt.
 *
 *   causal_next_stamp()       ─┐                   ┌─► messages to other sites
 *   causal_on_logged()         │                   ├─► the deliver() callback
 *   causal_receive()           ├─► struct causal ──┼─► requests to read from disk
 *   causal_deliver_buffered()  │                   │
 *   causal_on_durable()        │                   ├─► the causally stable point
 *   causal_end_iteration()    ─┘                   └─► a request for a state transfer
 *
 * Sites exchange version vectors to detect missing entries. A site can request missing entries from
 * any site that has them, so two sites that cannot reach each other converge through a third. If no
 * log goes back far enough, the caller must perform a state transfer, which merges another site's
 * checkpoint into the local data. message.c describes the messages. Once every site has every entry
 * and knows that the others do, there are no messages and no timers.
 *
 * If the sites are in several regions, each region receives a write once, and one site of the
 * region relays the write to the others (relay.c).
 *
 * Timestamps come from a hybrid logical clock, in microseconds. A timestamp is the wall clock time,
 * raised if necessary above every timestamp in the local log and every clock value that this site
 * has announced. A wall clock that jumps backward therefore does not break the ordering.
 *
 * Duplicate and outdated messages, and messages from removed sites, have no effect. Arguments are
 * borrowed for the duration of a call. causal_state.h lists the invariants N1 to N9. The rule ids
 * M1 to M16 refer to the model in tests/model/multi; see tests/model/README.md. */
#pragma once

#include "base/block.h"
#include "base/ids.h"
#include "crdt/dot.h"

/* A shard has at most 32 replicas (sites), plus up to 32 that are leaving during a membership
 * change. */
enum { CAUSAL_SITES_MAX = 64 };

/* ---- entries and stamps ---- */

/* The header (stamp) of a log entry in MODE multi. Each change in the entry gets its own sequence
 * number from the replica that wrote the entry (the writer). The entry therefore uses `n_changes`
 * consecutive numbers, and the writer's next entry starts after them. */
struct stamp {
    struct dot dot; /* The id (writer id, sequence number) of the entry's first change. */
    /* The number of changes in the entry, at least 1 and capped at UINT16_MAX. */
    uint16_t n_changes;
    int64_t time;
    /* The entry's causal dependencies: the elements of the writing replica's version
     * vector that have increased since that replica's previous entry. Other replicas
     * apply the entry only after those writes (M4 in tests/model/README.md). */
    const struct dot *deps;
    uint32_t n_deps;
};

/* Appends the encoding of the entry header `s` to `out`. The encoding is stored as the
 * metadata of a log entry (data/effect.h). The layout is u16 changes, u64 writer, varint
 * n, i64 time, followed by u64 writer, varint n for each dependency. */
void stamp_encode(struct buf *out, const struct stamp *s);
/* Overwrites the number of changes in `meta`, an entry header from stamp_encode(). The header is
 * encoded before the command runs, but the number is known only afterwards. */
void stamp_set_n_changes(uint8_t *meta, uint16_t changes);
/* Returns the id (writer id, sequence number) of the entry's last change. */
struct dot stamp_last_dot(const struct stamp *s);
/* Decodes the entry header in `meta` into `out`. The causal dependencies replace the contents of
 * the initialized vector `deps`, and out->deps points into that vector. Returns false if the header
 * is malformed. */
MUST_USE bool stamp_decode(struct bytes meta, struct version_vector *deps, struct stamp *out);

struct causal_entry {
    struct stamp stamp;
    struct bytes payload; /* The whole log entry, including its encoded header. */
    struct block *block;  /* The reference-counted buffer of a large payload, or NULL. */
};

/* ---- the core ---- */

/* The result of the callback causal_config.entry_at(), which looks up a log entry. */
enum causal_lookup_result {
    CAUSAL_ENTRY_FOUND = 1,
    /* The entry concerns only this replica: the entry has no replication header (struct
     * stamp) and is never sent to other replicas. */
    CAUSAL_ENTRY_LOCAL,
    CAUSAL_ENTRY_ON_DISK, /* The entry is not in memory and must be read from disk first. */
};

struct causal_config {
    struct mem *mem;
    struct server_id self;
    /* A random, nonzero id, whose low 32 bits change when the server restarts and when the
     * replica is removed and created again. */
    uint64_t incarnation;
    /* The interval at which a request for a STATUS message is repeated to a peer, as long as the
     * peer's status is needed. 1 s in production. */
    uint64_t status_interval_ns;
    /* If a peer has an entry that is missing here for this long and for two round trips, the entry
     * is requested with a RESEND message. 100 ms in production. */
    uint64_t missing_timeout_ns;
    /* Acknowledgements are batched over this interval. 5 ms in production. */
    uint64_t ack_interval_ns;
    /* The minimum interval between requests for missing entries (RESEND messages). 1 s in
     * production. */
    uint64_t resend_interval_ns;
    /* An entry is rejected while its timestamp is more than this far ahead of the local
     * wall clock. */
    int64_t clock_ahead_max_us;
    /* Maximum bytes of unacknowledged entries for each peer. A peer can lower this limit
     * by announcing a smaller window (causal_set_window()). */
    uint64_t in_flight_bytes_max;
    uint64_t message_bytes_max;
    /* To find a lagging peer's missing entries quickly, the core divides the log into
     * ranges (spans) and records which writes each span contains (spans.c). A new span
     * starts after at most this many entries. */
    uint32_t span_entries_max;
    /* True if the replica may have lost writes, and so must not reuse its old writer id. */
    bool needs_new_writer;

    /* Delivers a new remote entry whose dependencies are all satisfied. The callback must
     * log and apply the entry, and call causal_on_logged(), before returning true. The
     * callback may return false to decline the entry for now; the core then buffers the
     * entry until causal_deliver_buffered(). Only causal_receive() and causal_deliver_buffered()
     * call this callback. */
    bool (*deliver)(void *ctx, const struct causal_entry *e);
    /* Looks up the durable entry at `index` in the local log, and sets out->payload and
     * out->block if the entry is in memory. The callback need not set out->stamp, the
     * decoded header, because the payload contains that header. */
    enum causal_lookup_result (*entry_at)(void *ctx, struct log_index index,
                                          struct causal_entry *out);
    /* Returns false while the connection to `peer` has too much unsent data to take more
     * entries. May be NULL. */
    bool (*may_send)(void *ctx, struct server_id peer);
    void *ctx;
    const char *mutant; /* See base/mutation.h. */
};

struct causal;

/* Creates the core from `saved`, the output of causal_save() for the checkpoint at log
 * index `base`. `saved` is empty for a new replica. Returns NULL if `saved` is malformed.
 *
 * To finish recovery, call causal_on_logged() for each log entry after the checkpoint, then
 * causal_on_log_compacted(), then causal_finish_recovery(). The caller must supply the latest
 * member list before passing in any message. */
struct causal *causal_new(const struct causal_config *config, struct bytes saved,
                          struct log_index base);
/* Returns a new replication core for a replica that has merged another replica's
 * checkpoint into its own data (a state transfer). `a` is the core of the local
 * checkpoint and `b` that of the other one. `base` is the index of the merged checkpoint
 * in the local log. */
struct causal *causal_new_merged(const struct causal *a, const struct causal *b,
                                 struct log_index base);
/* Ends recovery. From now on, a logged entry is durable only after causal_on_durable(). */
void causal_finish_recovery(struct causal *c, struct instant now);
void causal_free(struct causal *c);
/* Appends the core's state to `out`, for a checkpoint of all entries reported to
 * causal_on_durable(). checkpoint.c describes the encoding. */
void causal_save(struct causal *c, struct buf *out);
/* Returns the table that maps 64-bit writer ids to the small numbers that stored values
 * use in their place. A writer id is added to the table when its first entry is
 * logged. */
struct writer_table *causal_writers(struct causal *c);

/* Sets the list of the shard's replicas to the `n` servers in `ids`. `version` is the
 * list's version number and starts at 1; a call with an older version is ignored. The
 * list may or may not include this replica. Afterwards, call causal_on_peer_connected() for each
 * connected replica.
 *
 * `ready` is false if this replica is new and has not yet caught up with an existing
 * replica (M14 in tests/model/README.md). Such a replica receives entries or another
 * replica's checkpoint, but takes no part in deciding when tombstones can be removed. The
 * caller passes true once causal_out.caught_up has reported the end of the catch-up and a
 * checkpoint has been written. */
void causal_set_members(struct causal *c, uint64_t version, const struct server_id *ids, uint32_t n,
                        bool ready);

/* ---- entries ---- */

/* Fills `out` with the header (id, timestamp and dependencies) for the next local write.
 * The id counts as used only once the header is passed to causal_on_logged(). `out` is valid
 * until the next call to the core. */
void causal_next_stamp(struct causal *c, struct wall_time wall, struct stamp *out);
/* Makes an earlier result of causal_next_stamp() valid again after messages were received. Nothing
 * may have been logged since, and causal_end_iteration() must not have been given a later time. */
void causal_restore_stamp(struct causal *c, const struct stamp *s);
/* Ends the use of a stamp, whose entry is either logged or undone. If the first entry of a writer
 * was undone, that writer loses its index in causal_writers(). Call this before the next entry. */
void causal_release_stamp(struct causal *c, const struct stamp *s);
/* Sets causal_config.needs_new_writer. Call this before the first local write. */
void causal_require_new_writer(struct causal *c);
/* Reports that the entry with header `s` was appended to the log at `index`, or was
 * replayed at startup. The caller must report every entry that has such a header, in log
 * order. */
void causal_on_logged(struct causal *c, struct log_index index, const struct stamp *s);
/* Reports that the log is durable and applied up to `upto`. Only such entries are sent or
 * acknowledged to other replicas. */
void causal_on_durable(struct causal *c, struct log_index upto);
/* Reports that the entries before index `first` have been removed from the log. */
void causal_on_log_compacted(struct causal *c, struct log_index first);
/* Sets whether a replica without entries gets a state transfer even if the log has all entries.
 * Returns whether the setting has changed. */
bool causal_send_state_to_empty_peers(struct causal *c, bool sends_state);

/* ---- other replicas ---- */

/* Processes a message from the replica on server `from`. `block` is the reference-counted
 * buffer that contains `body`, or NULL. Returns false if the message is malformed. */
MUST_USE bool causal_receive(struct causal *c, struct server_id from, struct bytes body,
                             struct block *block, struct instant now, struct wall_time wall);
/* Passes the buffered entries whose dependencies are satisfied to the deliver() callback. The
 * caller must call this function when it can accept an entry that it has declined. */
void causal_deliver_buffered(struct causal *c);
/* Discards the buffered entries that were received from the peer `from`, or from any peer
 * if `from` is 0. The core requests them again later. */
void causal_discard_buffered(struct causal *c, struct server_id from);
/* Sets the window: the bytes of unacknowledged entries that each peer may send to this
 * replica. The window limits the buffer for undelivered entries, and is initially
 * in_flight_bytes_max. If `announces` is true, the core sends the window to the peers and
 * uses relays, so the peers must then support feature level 4. */
void causal_set_window(struct causal *c, uint64_t bytes, bool announces);
/* Sets the largest round-trip time to a peer, by which the timers are extended. */
void causal_set_rtt(struct causal *c, uint64_t rtt_ns);
/* Sets whether the replica on server `peer` is in another region. Call this after
 * causal_set_members(). */
void causal_set_peer_distant(struct causal *c, struct server_id peer, bool is_distant);
/* Reports that the replica on server `peer` is connected. Entries are sent to that replica once the
 * two have exchanged version vectors (STATUS messages). */
void causal_on_peer_connected(struct causal *c, struct server_id peer, struct instant now);
/* Reports that the connection to a replica broke. If this server merely dropped outgoing
 * messages, call this function and then causal_on_peer_connected(). */
void causal_on_peer_disconnected(struct causal *c, struct server_id peer, struct instant now);
/* Reports that a state transfer from `source` has failed, for example because that replica
 * is corrupt. causal_out.transfer_source then prefers any other replica. */
void causal_on_transfer_failed(struct causal *c, struct server_id source);
/* Reports the result of a read requested by causal_out.load_wanted. If `ok` is true, entry_at() can
 * return the entries until the next such read. Otherwise the entries could not be read. */
void causal_on_entries_loaded(struct causal *c, bool ok);

/* Suspends the core while the caller itself sends entries that the core's version vector may lack.
 * The core still sends its entries. It accepts no entries, advances no causally stable point, and
 * reports no member list, so that its peers do not advance theirs either. */
void causal_suspend(struct causal *c);
/* Ends the suspension, under a new causal_config.incarnation. The peers treat that like a restart,
 * and so no longer assume that this replica has applied the entries that the caller has sent. */
void causal_resume(struct causal *c, uint64_t incarnation);
/* Appends the log entry `payload` to the body of an ENTRIES message, which is empty at first. */
void causal_append_to_entries_message(struct buf *body, struct bytes payload);

/* ---- the end of an event loop iteration ---- */

struct causal_msg {
    struct server_id to;
    struct bytes body;
    /* A large payload from the log, to send after `body` without copying. external.block is NULL if
     * there is none. */
    struct external_section external;
};

struct causal_out {
    const struct causal_msg *msgs;
    uint32_t n_msgs;
    /* True if the caller must read about one message's worth of entries from disk,
     * starting at load_from, and then call causal_on_entries_loaded(). */
    bool load_wanted;
    struct log_index load_from;
    /* When to call causal_end_iteration() again; 0 if no timer is needed. */
    struct instant wake_at;
    /* True if another replica reported its version vector. More writes may now be known
     * to be replicated, so the caller should check the clients blocked in WAIT again. */
    bool progressed;
    /* True if the point up to which tombstones can be removed, causal_stable_point(), has
     * advanced. */
    bool stable_advanced;
    /* True if this replica is new and has caught up with an existing replica. After
     * writing the next checkpoint, the caller may call causal_set_members() with `ready` set
     * to true. */
    bool caught_up;
    /* A replica whose checkpoint the caller must fetch and merge (a state transfer),
     * because no reachable log still has the entries that are missing here. 0 if no
     * transfer is needed. */
    struct server_id transfer_source;
    /* A replica whose clock is too far ahead for its entries to be accepted, or 0. */
    struct server_id clock_ahead_peer;
    /* Number of received entries, since the last call, that found the buffer full (`dropped`) or
     * that had been received before (`duplicates`). */
    uint64_t dropped, duplicates;
};
/* Fills `out` with the messages and results of this event loop iteration. `out` is valid until the
 * next call to the core.
 *
 * `has_tombstones` must be true while tombstones or expired data are waiting for removal. Only then
 * does the core exchange the extra STATUS messages that advance causal_stable_point(), the point up
 * to which removal is safe. */
void causal_end_iteration(struct causal *c, struct instant now, struct wall_time wall,
                          bool has_tombstones, struct causal_out *out);

/* ---- status ---- */

/* The causally stable point, up to which tombstones can be removed (M11 in
 * tests/model/README.md). Every write that can still arrive has a timestamp of at least
 * `time_ms`, and was made by a replica that had already seen all entries of the local log
 * up to `index`. Both fields are 0 if nothing is stable yet. */
struct stable_point {
    int64_t time_ms;
    struct log_index index;
};
/* Returns the current causally stable point, up to which tombstones can be removed. */
struct stable_point causal_stable_point(const struct causal *c);
/* Returns the version vector of all logged entries, durable or not. */
const struct version_vector *causal_logged_vector(const struct causal *c);
/* Returns the version vector of the durable entries. */
const struct version_vector *causal_durable_vector(const struct causal *c);
/* Returns the version vector of the changes that can no longer be found in the log, including
 * those that came with a state transfer. */
const struct version_vector *causal_compacted_vector(const struct causal *c);
/* Returns a log index from which to scan for the entries that the version vector `seen` does not
 * include. Entries in causal_compacted_vector() are not considered. */
struct log_index causal_first_unseen_index(const struct causal *c,
                                           const struct version_vector *seen);
/* Returns the id of the last change that this replica wrote. The id's sequence number `n`
 * is 0 if the replica has not written since startup. */
struct dot causal_last_own_dot(const struct causal *c);
/* Returns the log index of the last durable entry that this replica wrote itself, or 0 if
 * the core has seen none. */
struct log_index causal_own_durable_index(const struct causal *c);
/* Returns the number of other replicas that have reported as durable the write with the
 * id `own`, a write that this replica made. */
uint32_t causal_count_acks(const struct causal *c, struct dot own);
/* Adds to `out` the version vectors that the other replicas have reported as durable. */
void causal_join_peer_vectors(const struct causal *c, bool only_connected,
                              struct version_vector *out);
/* Returns the version vector that the `i`th other replica has reported as durable. */
const struct version_vector *causal_peer_vector(const struct causal *c, uint32_t i);
/* Returns the version vector that the `i`th other replica has reported as logged but unsynced. */
const struct version_vector *causal_peer_unsynced_vector(const struct causal *c, uint32_t i);

/* The replication status of one other replica (site). */
struct causal_peer_status {
    struct server_id id;
    bool is_connected;
    bool has_reported; /* The other replica has sent its status on the current connection. */
    /* True if the other replica uses the same member list as this server, and its clock
     * is not too far ahead of this server's. */
    bool has_same_members;
    /* The replica in this region that relays the other replica's writes to this replica, or 0 if
     * they come directly. */
    struct server_id relay;
    /* Number of changes that are durable on this server and that the other replica is not
     * known to have. */
    uint64_t n_to_send;
    /* Number of changes that the other replica has and that are not yet durable on this
     * server. */
    uint64_t n_to_receive;
    /* True if this replica has received a change, durable or not, that the other replica is not
     * known to have. */
    bool is_missing_received;
    /* How long the other replica has been missing a change that is durable on this
     * server, or 0 if no change is missing. The time by which a distant replica may delay
     * an acknowledgement does not count. */
    uint64_t lag_ns;
    uint64_t bytes_sent;
    struct instant last_contact;
};
/* Fills `out` with the status of the `i`th other replica (site), counting from 0. Returns
 * false if there is no such replica. */
bool causal_get_peer_status(const struct causal *c, uint32_t i, struct instant now,
                            struct causal_peer_status *out);
/* Sets `from` to the `i`th other replica, and `ns` to how long this replica has been missing
 * a change that the other replica has, or to 0. Returns false if there is no such
 * replica. */
bool causal_get_inbound_lag(const struct causal *c, uint32_t i, struct instant now,
                            struct server_id *from, uint64_t *ns);
/* Returns whether this replica has a change that no other replica has and that is no longer in the
 * local log. Only a state transfer can send such a change. The result is true only if there are
 * other replicas, and all are connected and have reported their status. */
bool causal_must_send_state(const struct causal *c);
/* Returns the bytes of received entries that await delivery. */
uint64_t causal_buffered_bytes(const struct causal *c);
/* Returns a replica whose status message or entries this replica must receive before it
 * can remove more tombstones, or 0 if there is none. */
struct server_id causal_stability_blocker(const struct causal *c);
/* Checks the invariants listed in causal_state.h and aborts if one is violated. */
void causal_check_invariants(const struct causal *c);
