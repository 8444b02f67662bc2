/* SPDX-License-Identifier: Apache-2.0 */
/* The core of MODE paxos: leaderless consensus, as a state machine without I/O.
 *
 * Each hash slot is an independent replicated register, in the style of CASPaxos (Rystsov, 2018).
 * The register's value is the set of all keys in the hash slot. Every member stores every hash slot
 * and acts as both proposer and acceptor.
 *
 * To write to a hash slot, a server first acquires the slot with paxos_try_acquire(). The server
 * runs Paxos Phase 1 (PREPARE and PROMISE) with a new round, and fetches the slot's latest accepted
 * state if its own is older. The server is then the slot's "owner". As in Multi-Paxos, each further
 * write (paxos_propose_write()) needs only Phase 2 (ACCEPT and ACCEPTED), which is one round trip,
 * until another server acquires the slot. ACCEPT carries only the change. An acceptor that missed
 * an earlier change receives the slot's full state instead.
 *
 * Servers that want the same hash slot own it in round-robin order (round_robin.c). A server that
 * loses a slot while it has pending writes finds out whether they took effect (in_doubt.c).
 *
 * A read needs no ownership. The server reads locally, and then a majority confirms that it has the
 * same versions of the keys (paxos_confirm_read()). The "version" of a key is the ballot of the
 * write that last changed the key.
 *
 * A "ticket" is the id of a pending read or write, whose result paxos_ticket_outcome() returns. An
 * "epoch" is the version number of the member list.
 *
 * The caller (src/shard/paxos) passes in messages with paxos_receive(), and sends those that
 * paxos_end_iteration() returns. The caller owns the local write-ahead log and the keys, and
 * exposes them through struct paxos_log. Those callbacks reflect the latest log entry, which may
 * not be durable yet, so the core holds each promise and acknowledgement until paxos_on_durable()
 * reports that entry.
 *
 * There are no heartbeats. Without client requests, the only messages are resends to a member that
 * has missed a write. Late and duplicate messages, and messages from non-members, have no effect.
 * Arguments are borrowed for the duration of a call.
 *
 * paxos_state.h lists the invariants P1 to P5. tests/model/paxos has an executable model of the
 * protocol, with a failing scenario for each rule that is left out. */
#pragma once

#include "base/backpressure.h"
#include "base/block.h"
#include "replication/paxos/ballot.h"
#include "replication/paxos/counts.h"

enum { PAXOS_MEMBERS_MAX = 32, PAXOS_SLOTS = 16384 };

/* ---- log entries ---- */

enum paxos_entry_kind {
    PAXOS_PROMISE = 1, /* This acceptor promises to reject lower proposal numbers. */
    /* A write: the entry changes the hash slot from the state with ballot stamp.base to
     * the state with ballot stamp.ballot. */
    PAXOS_WRITE,
    /* The entry replaces the hash slot's whole contents with a copy from another server.
     * The resulting state has the ballot stamp.ballot. */
    PAXOS_STATE,
    PAXOS_ENTRY_END,
};

/* The Paxos header of a log entry, stored as the entry's metadata (data/effect.h). The encoding is:
 * u8 kind, varint epoch, varint slot, ballot; then `base` for PAXOS_WRITE, or `deleted` for
 * PAXOS_STATE. */
struct paxos_stamp {
    enum paxos_entry_kind kind;
    uint64_t epoch;
    uint32_t slot;
    /* The ballot of the hash slot after this entry. For PAXOS_PROMISE, only ballot.round
     * is set, to the promised proposal number. */
    struct ballot ballot;
    /* For PAXOS_WRITE, the ballot of the state that the write modifies. */
    struct ballot base;
    /* For PAXOS_STATE, the ballot of the last write that deleted a key in the hash
     * slot. */
    struct ballot deleted;
};
/* Appends the encoding of the log entry header `s` to `out`. */
void paxos_stamp_encode(struct buf *out, const struct paxos_stamp *s);
/* Decodes a log entry header that fills all of `meta`. Returns false if the header is
 * malformed. */
MUST_USE bool paxos_stamp_decode(struct bytes meta, struct paxos_stamp *out);

/* ---- callbacks into the caller's log and data ---- */

/* The result of a callback that logs an entry. */
enum paxos_log_result {
    PAXOS_LOG_OK = 1,
    /* The received copy of a hash slot omits a value, because this server had reported
     * having that value. This server no longer has the value, so the copy must be sent
     * again. */
    PAXOS_LOG_VALUE_MISSING,
    PAXOS_LOG_FULL, /* The log has no space. The sender will retry. */
    PAXOS_LOG_MALFORMED,
};

/* The data that a callback of struct paxos_log reads. */
enum paxos_data {
    PAXOS_DATA_OF_WRITE, /* log_write() reads the keys and elements that the payload changes. */
    PAXOS_DATA_OF_READ,  /* versions_match() reads the listed keys. */
    PAXOS_DATA_KEYS,     /* encode_versions() and log_state() read all keys of a hash slot. */
    PAXOS_DATA_STATE,    /* encode_state() also reads the values that are not `known`. */
};

struct paxos_log {
    /* Logs a promise. On success, this and the next two callbacks must call
     * paxos_on_logged() before they return. */
    enum paxos_log_result (*log_promise)(void *ctx, const struct paxos_stamp *s);
    /* Logs and applies a write. `payload` is the log entry exactly as in the proposer's
     * log. `block` is the reference-counted buffer that contains the payload, or NULL. */
    enum paxos_log_result (*log_write)(void *ctx, const struct paxos_stamp *s, struct bytes payload,
                                       struct block *block);
    /* Logs and applies an entire hash slot, as encoded by encode_state(). */
    enum paxos_log_result (*log_state)(void *ctx, const struct paxos_stamp *s, struct bytes state);
    /* Appends to `out` the keys of a hash slot, each with its version (the ballot of the
     * write that last changed the key). */
    void (*encode_versions)(void *ctx, uint32_t slot, struct buf *out);
    /* Appends the contents of a hash slot to `out`, for sending to another server. `known` lists
     * the keys and versions that the other server has, as produced there by encode_versions().
     * Their values are omitted. Returns false if `known` is malformed. */
    bool (*encode_state)(void *ctx, uint32_t slot, struct bytes known, struct buf *out);
    /* Returns true if the keys listed in `key_versions` have the listed versions on this server. A
     * key's version is the ballot of the write that last changed the key. The list comes from
     * another server, which has read those keys locally and needs a majority to confirm the result;
     * see paxos_confirm_read(). */
    bool (*versions_match)(void *ctx, uint32_t slot, struct bytes key_versions);
    /* Returns true if log_state(), encode_versions() and encode_state() have used up their budget
     * for this event loop iteration. The core then postpones the messages that need them. */
    bool (*is_busy)(void *ctx);
    /* Starts to read `data` from disk. `body` is the payload, `key_versions` or `known`. Returns an
     * id for is_loading(), or 0 if the data is in memory. */
    uint64_t (*start_loading)(void *ctx, enum paxos_data data, uint32_t slot, struct bytes body);
    bool (*is_loading)(void *ctx, uint64_t id);
};

/* ---- the core ---- */

struct paxos_config {
    struct mem *mem;
    struct server_id self;
    uint64_t seed;
    /* A request is resent if it has had no reply for this long. This and `backoff_ns` are minimums,
     * which paxos_begin_iteration() adapts to the round-trip time. */
    uint64_t resend_ns;
    /* The initial backoff after losing a hash slot to an unreachable server. */
    uint64_t backoff_ns;
    /* The first Phase 1 of each hash slot skips a random number of rounds, fewer than this. */
    uint32_t round_gap_max;
    struct backpressure backpressure;
    const struct paxos_log *log;
    void *ctx;
    /* For tests: acquire a hash slot without first asking its owner to finish pending
     * writes. */
    bool always_preempts;
    const char *mutant; /* See base/mutation.h. */
};

struct paxos;

/* Creates the Paxos state machine of one replica. To recover from disk, call paxos_restore_slot()
 * for each hash slot in the checkpoint, and then paxos_on_logged() for each later log
 * entry. */
struct paxos *paxos_new(const struct paxos_config *config);
/* Frees the core, including the handles (tickets) of all reads and writes. */
void paxos_free(struct paxos *p);
/* Restores the acceptor state of a hash slot from a record written by paxos_save_slot().
 * Returns false if the record is malformed. */
MUST_USE bool paxos_restore_slot(struct paxos *p, uint32_t slot, struct bytes saved);
/* Appends the acceptor state of a hash slot, as of its latest log entry, to `out`. The
 * encoding is: varint member list version, varint promised proposal number, accepted
 * ballot, ballot of the last write that deleted a key. */
void paxos_save_slot(const struct paxos *p, uint32_t slot, struct buf *out);

/* Sets the member list to `ids`. `epoch` is the list's version number. During a
 * membership change, `old` is the previous list, and every quorum needs a majority of
 * both lists. The call is ignored if the epoch is older than one already seen. A new list
 * makes this server give up all hash slots that it owns, and fails its pending
 * requests. */
void paxos_set_members(struct paxos *p, uint64_t epoch, const struct server_id *ids, uint32_t n,
                       const struct server_id *old, uint32_t n_old);
/* Pauses writes before a change of the member list: paxos_try_acquire() returns false until
 * paxos_set_members() is called with version `epoch`. `has_old` is set if that list belongs to a
 * membership change. Returns false and does nothing if no pause is needed, because that list is
 * already in use or is the shard's first. */
bool paxos_pause_writes(struct paxos *p, uint64_t epoch, bool has_old);
/* Returns whether a write of this server has no outcome yet. */
bool paxos_has_pending_writes(const struct paxos *p);
/* Gives up all hash slots, and ends this server's pending writes as PAXOS_LOST. */
void paxos_abandon_writes(struct paxos *p);

/* A fence reserves all hash slots for one proposer, in the epochs up to `epoch`. An acceptor with a
 * fence ignores the requests of the other members. Those members also ignore all replies, because
 * their own acceptor would count toward a majority. The proposer counts only the replies of members
 * that have the fence. The messages of the change feed are exempt. */
struct paxos_fence {
    uint64_t epoch; /* 0 for no fence. */
    struct server_id proposer;
};
/* Sets or removes the fence. The caller must store the fence, and set it again after a restart. */
void paxos_set_fence(struct paxos *p, struct paxos_fence fence);
/* Reports to the fence's proposer that `member` has the fence on disk. */
void paxos_confirm_fence(struct paxos *p, struct server_id member);
/* Returns whether the fence applies to this server's member list. */
bool paxos_is_fenced(const struct paxos *p);

bool paxos_is_peer_connected(const struct paxos *p, struct server_id peer);
/* Reports that a member is connected. The core resends what that member may have
 * missed. */
void paxos_on_peer_connected(struct paxos *p, struct server_id peer);
/* Reports that the connection to a member broke. */
void paxos_on_peer_disconnected(struct paxos *p, struct server_id peer);

/* Reports that an entry with header `s` was appended to the log at `index`, or was
 * replayed at startup. `deletes` is true if the entry deletes a key. */
void paxos_on_logged(struct paxos *p, struct log_index index, const struct paxos_stamp *s,
                     bool deletes);
/* Reports that the log is durable up to index `upto`. */
void paxos_on_durable(struct paxos *p, struct log_index upto);

/* ---- requests ---- */

/* Returns true if this server owns the hash slot, meaning that it has completed Paxos
 * Phase 1 for the slot, and may write now. Otherwise starts to acquire the slot, and the
 * caller tries again after paxos_out.progressed is set. */
MUST_USE bool paxos_try_acquire(struct paxos *p, uint32_t slot, struct instant now);
/* Like paxos_try_acquire(), but for background work. This server waits longer for another owner,
 * whose pending writes a preemption could discard. */
MUST_USE bool paxos_try_acquire_for_sweep(struct paxos *p, uint32_t slot, struct instant now);
/* Returns whether this server owns the hash slot, or is acquiring it. */
bool paxos_wants_slot(const struct paxos *p, uint32_t slot);
/* Starts to acquire a hash slot (by Paxos Phase 1) that a queued request will need. If
 * other servers want the slot too, this server may give the slot up again before that
 * request runs. Returns false and does nothing if this server is not in the latest member
 * list or does not have that list yet. */
bool paxos_prefetch_slot(struct paxos *p, uint32_t slot, struct instant now);
/* Reports that the request for which paxos_try_acquire() was called will not write to the hash
 * slot. This server then gives the slot up as soon as another server asks. */
void paxos_yield_slot(struct paxos *p, uint32_t slot, struct instant now);
/* Returns the log entry header, with the next ballot, for a write to a hash slot that
 * this server owns. */
struct paxos_stamp paxos_next_stamp(const struct paxos *p, uint32_t slot);
/* Returns whether a write may still be logged with `stamp`, an earlier result of that function. */
bool paxos_may_propose(const struct paxos *p, const struct paxos_stamp *stamp);
/* Sends a write to the other members (Phase 2). Returns a handle (ticket) for
 * paxos_ticket_outcome(). The caller must already have logged the write and called
 * paxos_on_logged(). */
uint64_t paxos_propose_write(struct paxos *p, const struct paxos_stamp *s, struct bytes payload,
                             struct block *block);
/* Starts to confirm a local read with a majority, and returns a handle (ticket) for
 * paxos_ticket_outcome(). `key_versions` lists the keys that were read, with their versions. Each
 * other member passes the list to its versions_match() callback. */
uint64_t paxos_confirm_read(struct paxos *p, uint32_t slot, struct bytes key_versions,
                            struct instant now);

/* A read of all keys in the hash slots `first` to `last`, which was just evaluated
 * locally. */
struct paxos_range_read {
    uint32_t first, last;
    struct instant arrived; /* When the request arrived, before its first evaluation. */
    /* True if some members run an older release without the SURVEY message, which
     * compares the members' ballots. This server then brings every hash slot in the range
     * up to date by acquiring the slot and making an empty write. */
    bool has_old_members;
    /* Nothing was read. The survey repairs only the hash slots in which this server is behind and
     * receives no writes, and then reports PAXOS_AGREED. */
    bool is_resync;
    const uint8_t *only_slots; /* A bitmap of the hash slots to compare, or NULL for all. */
};
/* Returns true if the caller may now start to confirm a read of a range of hash slots
 * with paxos_confirm_range_read(). That requires that a majority is connected, and that the limits
 * on concurrent range reads are not reached. Otherwise the caller tries again after
 * paxos_out.progressed is set. */
bool paxos_may_confirm_range_read(const struct paxos *p);
/* Starts to confirm a read of a range of hash slots with a majority (survey.c). Returns a
 * handle (ticket) for paxos_ticket_outcome(). */
uint64_t paxos_confirm_range_read(struct paxos *p, const struct paxos_range_read *read,
                                  struct instant now);
/* Starts to find the hash slots from `first` to `last` that a membership change must copy (a
 * census). The preconditions are those of paxos_confirm_range_read(). This server must also first
 * make a write in the current epoch, so that the members log that epoch. If the returned ticket
 * ends as PAXOS_AGREED, the bitmap `occupied` has a bit set for each slot to copy. The bitmap must
 * stay valid until the ticket is released. */
uint64_t paxos_find_occupied_slots(struct paxos *p, uint32_t first, uint32_t last,
                                   uint8_t occupied[PAXOS_SLOTS / 8], struct instant now);

enum paxos_outcome {
    PAXOS_AGREED = 1,
    PAXOS_PENDING,
    /* For a write: the outcome is unknown, and the write may still take effect. For a
     * read: no majority confirmed the result, so the read must be evaluated again. */
    PAXOS_LOST,
    /* For a write: another server acquired the hash slot and continued without the write.
     * The write has not taken effect and never will. */
    PAXOS_DISCARDED,
};
/* Returns the current outcome of the read or write with the handle `ticket`. The handle
 * must not have been released with paxos_ticket_release(). */
enum paxos_outcome paxos_ticket_outcome(const struct paxos *p, uint64_t ticket);
/* Adds a second reference to the request handle `ticket`. paxos_ticket_release() must then be
 * called twice. */
void paxos_ticket_share(struct paxos *p, uint64_t ticket);
/* Releases a reference to the request handle `ticket`. A pending read or write continues
 * regardless. */
void paxos_ticket_release(struct paxos *p, uint64_t ticket);

/* ---- other members ---- */

/* Processes a batch of messages from server `from`. `block` is the reference-counted
 * buffer that contains `body`, or NULL. Returns false if a message is malformed. */
MUST_USE bool paxos_receive(struct paxos *p, struct server_id from, struct bytes body,
                            struct block *block, struct instant now);

struct paxos_batch {
    struct server_id to;
    struct bytes body;
    /* A large payload to send after `body` without copying. external.block is NULL if there is
     * none. */
    struct external_section external;
};
struct paxos_out {
    const struct paxos_batch *msgs;
    uint32_t n_msgs;
    /* When to call paxos_end_iteration() again; 0 if no timer is needed. */
    struct instant wake_at;
    /* True if a waiting request may be able to continue, for example because a read or
     * write has finished or a hash slot was acquired. */
    bool progressed;
    /* This server may have missed writes, and should catch up with paxos_confirm_range_read(). */
    bool wants_catch_up;
};
/* Properties of the cluster that change while the core runs. */
struct paxos_network {
    uint64_t rtt_ns; /* The largest round-trip time to a member, or 0 if unknown. */
    bool has_turns;  /* All members support the messages RIVALS and QUEUED. */
};
/* Sets the current time, and adapts the timers to the round-trip time. Call this before
 * paxos_on_durable() in each event loop iteration. */
void paxos_begin_iteration(struct paxos *p, const struct paxos_network *network,
                           struct instant now);
/* Runs the expired timers and fills `out` with the messages of this event loop iteration.
 * `out` is valid until the next call to the core. */
void paxos_end_iteration(struct paxos *p, struct instant now, struct paxos_out *out);

/* ---- status ---- */
enum { PAXOS_WINDOW_MAX = 2048 };
/* Returns how many hash slots a pass over many slots should acquire concurrently. The
 * number grows with the round-trip time, up to PAXOS_WINDOW_MAX. */
uint32_t paxos_acquire_window(const struct paxos *p);
/* Returns true if this server and the members that it is connected to form a quorum. */
bool paxos_is_connected_to_quorum(const struct paxos *p);
/* Returns the last time at which this server may have missed a write: another member was writing
 * or acquiring a hash slot, or was disconnected. */
struct instant paxos_last_risk_of_miss(const struct paxos *p, struct instant now);
/* Returns true if received messages are waiting for a later event loop iteration. */
bool paxos_has_backlog(const struct paxos *p);
/* Returns true if received messages are waiting for paxos_log.start_loading(). */
bool paxos_awaits_disk(const struct paxos *p);
/* Returns true if this server has logged a promise or a write for the hash slot. */
bool paxos_slot_has_state(const struct paxos *p, uint32_t slot);
/* Returns true if this server currently owns the hash slot, meaning that it can write to
 * the slot without repeating Paxos Phase 1. */
bool paxos_owns_slot(const struct paxos *p, uint32_t slot);
/* Returns true if this server has never accepted a write to the hash slot. */
bool paxos_slot_is_empty(const struct paxos *p, uint32_t slot);
/* Returns the ballot of the hash slot's current state, which may not be on disk yet. */
struct ballot paxos_accepted_ballot(const struct paxos *p, uint32_t slot);
/* Returns the ballot of the hash slot's last durable state. */
struct ballot paxos_durable_ballot(const struct paxos *p, uint32_t slot);
/* Returns the highest version number of the member list (epoch) that this server has
 * seen. */
uint64_t paxos_epoch(const struct paxos *p);
/* Copies the member ids to `ids` and returns their number. Returns 0 while a membership
 * change is in progress. */
uint32_t paxos_get_stable_members(const struct paxos *p, struct server_id ids[PAXOS_MEMBERS_MAX]);
/* Returns the ballot of the last write that deleted a key in the hash slot. This ballot
 * serves as the version of every absent key, so no tombstones are needed. */
struct ballot paxos_last_delete_ballot(const struct paxos *p, uint32_t slot);

struct paxos_info {
    struct paxos_counts counts;
    /* Number of times in the last minute that this server lost a hash slot to a competing
     * proposer (counts.ballot_conflicts). */
    uint64_t ballot_conflicts_recent;
    uint64_t slots_owned;
    uint64_t n_waiting; /* Number of requests that are waiting for a majority. */
};
struct paxos_info paxos_info(const struct paxos *p, struct instant now);
/* Checks the invariants listed in paxos_state.h and aborts if one is violated. */
void paxos_check_invariants(const struct paxos *p);
