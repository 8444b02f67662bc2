/* SPDX-License-Identifier: Apache-2.0 */
/* An acceptor is one server's replica of a MODE paxos shard. Any server can start a write, and the
 * write succeeds once a majority has it. Each hash slot is agreed on separately. A server must own
 * a slot, by collecting promises from a majority, before writing there.
 *
 * An acceptor is the only voter of a local Raft group, and so uses the same log, store and reply
 * code as any shard. Each entry for a slot starts with a stamp that names the slot and the ballot
 * (replication/paxos/paxos.h). The slot's owner sends the logged entry unchanged to the other
 * acceptors:
 *
 *     client ──► acceptor_run_request() ──► entry ──┬──► log ──► store
 *                                                   ▼
 *                                                 paxos ──► other acceptors ──► their logs
 *
 * An item's meta is the ballot of its last change. A slot's Paxos state is stored as a system item.
 * A ticket identifies a read or write that waits for a majority. A survey is a read that confirms a
 * whole range of slots.
 *
 *     B1  A request changes keys of only one slot, and reads several only through a survey.
 *     B2  Another server's entry is applied completely or not at all. */
#pragma once

#include "replication/paxos/paxos.h"
#include "shard/replica/shard_internal.h"

/* A sweep acquires each hash slot that has data once (acceptor_sweep.c). It acquires
 * up to paxos_acquire_window() slots concurrently. */
struct acceptor_sweep {
    /* A sweep writes once to every hash slot that has data. Sweeps are numbered as they start. */
    uint64_t last_started, last_completed;
    bool active, is_stalled;    /* See shard_poll_stalled_sweep(). */
    struct instant progress_at; /* When a slot was last done. UINT64_MAX before the first step. */
    uint64_t epoch;
    uint32_t next_slot, last_slot, n_in_flight;
    enum { SWEEP_LOGS_EPOCH, SWEEP_TAKES_CENSUS, SWEEP_COPIES } phase;
    uint64_t census_ticket;            /* The id of the running query for slots with data, or 0. */
    uint8_t occupied[PAXOS_SLOTS / 8]; /* A bit for each slot that must be acquired. */
    struct acceptor_sweep_slot {
        uint32_t slot;
        /* Id of the Paxos read or write by which a majority confirms that this server
         * owns the hash slot. 0 while the slot is still being acquired. */
        uint64_t ticket;
        /* A majority did not confirm the last attempt for this hash slot. The next
         * attempt must therefore be a Paxos write, even if the slot is empty and a read
         * would do. */
        bool must_write;
    } in_flight[PAXOS_WINDOW_MAX];
};

/* The progress of shard_has_caught_up(). Being caught up to a time means having all writes that
 * were acknowledged before that time. */
struct acceptor_catch_up {
    struct instant wanted, done;
    struct instant target; /* The time up to which the running attempt catches up, or 0. */
    /* The attempt's survey, or below feature level 4 its sweep. 0 if there is none. */
    uint64_t ticket, sweep;
};

/* The state of acceptor_resync.c. */
struct acceptor_resync {
    bool is_requested, has_finished;
    struct instant waits_since, start_at; /* 0 until the wait for the owners has reached them. */
    uint64_t ticket;                      /* The running survey, or 0. */
    uint64_t slots_ticket;                /* The running survey of shard_resync_slots(), or 0. */
    struct instant slots_started_at;
};

/* The state of acceptor_seal.c. */
struct acceptor_seal {
    bool has_loaded_fence;
    uint64_t adoption_round; /* The round of the newest ADOPT that this replica knows of. */
    /* The ticket of the survey that ends a sealing round, or 0, and that round. */
    uint64_t survey, survey_round;
    struct instant fenced_at;
    /* The sweep before the current pass of an ADOPT's cleanup, or 0, and that ADOPT's round. */
    uint64_t sweep, sweep_round;
    bool has_deleted; /* The current pass has found a key. */
    /* The round of the last ADOPT whose cleanup has ended, and when this replica noticed that. */
    uint64_t cleaned_round;
    struct instant cleaned_at;
};

/* The expired keys that wait for the owners of their hash slots (acceptor_expiry.c). */
struct deferred_keys {
    struct deferred_key *first, **end;
    size_t bytes;
    /* All keys had expired by this time. It is later than the clock after a backward jump. */
    struct wall_time latest_time;
};

struct acceptor {
    struct paxos *core;
    bool is_refusing; /* Refuse other servers' entries because there is no free space. */
    bool had_space;   /* There was free space when the last message arrived. */
    /* The messages that arrived while a request was suspended (steps.h), each as a u32 sender and
     * a blob. */
    struct buf held_messages;
    /* The work on whole hash slots in this event loop iteration: one unit for each key,
     * element and kilobyte. */
    uint64_t work;
    /* Number of internal records (system items) that hold a hash slot's Paxos state. */
    uint64_t n_slot_records;

    /* State of the log entry that is being built, valid if `has_stamp` is set. */
    struct paxos_stamp stamp;
    bool has_stamp, is_proposer, has_deletes;
    /* The log entry that is being built has at least one effect. */
    bool has_effects;
    /* The entry's ballot, encoded as it is stored with each changed key. */
    struct buf encoded_ballot;
    /* The keys of the collections that the current entry adds to, as blobs, and the offset of the
     * last key. */
    struct buf grown_keys;
    size_t last_grown_offset;
    /* Maps the hash of a key to an upper bound for the bytes of its collection. */
    struct hmap size_bounds;
    /* Id by which the outcome of this server's last write is looked up. */
    uint64_t ticket;
    /* The values of the Paxos counters when they were last added to the server's totals
     * (struct shard_counts). */
    struct paxos_counts reported_counts;

    /* The hash slot of the current request; PAXOS_SLOTS if the request has no keys. */
    uint32_t slot;
    /* A read is recording its key lookups, so that the other replicas can confirm the results. */
    bool is_recording_lookups;
    /* A read-only script listed keys and must run again as a write (listing.c). */
    bool needs_owner;
    /* The key lookups of the current read. Each is a blob with the key, a u8 (1 if
     * found), and the ballot of the key's last change or, if absent, the slot's last
     * delete. */
    struct buf lookups;
    /* Range of hash slots that the request has scanned; empty if first > last. */
    uint32_t scanned_first, scanned_last;

    /* The hash slot from which the current entry removes old request ids; PAXOS_SLOTS
     * if none. */
    uint32_t dedup_cleanup_slot;

    struct deferred_keys deferred;
    struct acceptor_sweep sweep;
    struct acceptor_catch_up catch_up;
    struct acceptor_resync resync;
    struct instant first_request_id_at;    /* See dedup_awaits_inherited_ids(). */
    uint64_t import_token;                 /* The shard's import token at that time. */
    struct instant source_items_wanted_at; /* See acceptor_has_fetched_source_items(). */
    struct acceptor_seal seal;
    bool is_changing_members;
    struct buf scratch;
    struct causal_msg *out_msgs;
    uint32_t out_msgs_cap;
};

/* Begins a log entry for a hash slot that this server owns. */
void acceptor_begin_proposal(struct shard *s, struct wall_time now, uint32_t slot);
/* Proposes the current log entry, which no client requested. No reply waits for the
 * entry, so its outcome is not tracked. */
void acceptor_end_proposal(struct shard *s);

/* ---- acceptor_expiry.c ---- */
void acceptor_free_deferred_keys(struct shard *s);
/* Returns whether this server may now remove the old request id stored under `key`, which
 * was written at log index `change`. If so, the function has begun a log entry for the
 * id's hash slot, and the caller adds the removal to it. dedup_remove_old_ids() calls this. */
bool acceptor_begin_id_removal(struct shard *s, struct bytes key, struct log_index change);

/* ---- acceptor_collection.c ---- */
/* Appends the elements of the collection `item` as one blob, for another replica. */
void acceptor_encode_collection(struct shard *s, const struct item *item, struct buf *out);
/* Returns whether a received collection is well formed. The effect has the key, type, meta and
 * expiry time, and its value is the blob of acceptor_encode_collection(). */
bool acceptor_collection_is_valid(const struct effect *collection);
/* Adds the effects that create a received collection to the current log entry. The key
 * must be absent. */
void acceptor_install_collection(struct shard *s, const struct effect *collection);
/* Appends the effects that create the collection `item` under the absent `key`. With `as_edits`, a type with struct feed_edits gets edits. */
void acceptor_put_collection_effects(struct shard *s, struct bytes key, const struct item *item,
                                     bool as_edits, struct buf *out);
/* Returns the length of the chunked string `item`. Appends its bytes to `out`, unless `out` is
 * NULL. */
uint64_t acceptor_read_chunked_string(struct shard *s, const struct item *item, struct buf *out);
/* Records an effect of a local request for acceptor_exceeds_limits(). */
void acceptor_track_growth(struct acceptor *a, const struct effect *e);
/* Discards the remembered size of a collection that another server has changed. */
void acceptor_invalidate_size(struct acceptor *a, struct bytes key);
/* Discards the sizes of the collections that the current entry adds to, before the entry is undone.
 * A size that was measured after the entry's removals would be too low. */
void acceptor_invalidate_grown_sizes(struct acceptor *a);

/* ---- acceptor_mirror.c ---- */
/* The hook write_mirrored (shard/mode.h). */
enum error_code acceptor_write_mirrored(struct shard *s, const struct command_call *call,
                                        struct bytes effects);

/* ---- acceptor_range.c ---- */
/* Returns whether all servers support the messages SURVEY and BALLOTS. */
bool acceptor_supports_surveys(const struct shard *s);
/* Continues that work. Returns when to call again, or 0. */
struct instant acceptor_resync_on_iteration(struct shard *s);
/* Continues the work that shard_has_caught_up() has requested. */
void acceptor_catch_up_on_iteration(struct shard *s);
/* Sets `condition` to wait until a majority confirms that this replica has missed no
 * write in the hash slots `first` to `last`. The condition is unchanged if the shard has
 * none of those slots. */
void acceptor_confirm_range(struct shard *s, const struct shard_request *q, uint32_t first,
                            uint32_t last, struct shard_reply_condition *condition);
/* Returns whether the next step of FLUSHALL would skip a corrupt key. */
bool acceptor_flush_hits_corruption(struct shard *s, const struct shard_request *q);
/* Handles one step of FLUSHALL, whose optional argument is the position in the key order
 * at which to continue. If the hash slot at that position is empty here, replies with the
 * position of the next key (or OK at the end), makes the reply wait until a majority
 * confirms the skipped slots, and returns true. Otherwise returns false; the caller must
 * then acquire that slot and call acceptor_flush_slot(). */
bool acceptor_flush_skip_empty_slots(struct shard *s, const struct shard_request *q,
                                     struct reply *reply, struct shard_reply_condition *condition);
/* Deletes some keys of the request's hash slot, and replies with the position in the key
 * order at which FLUSHALL continues. */
void acceptor_flush_slot(struct shard *s, struct reply *reply);
/* Starts to acquire and empty the next hash slots, to speed up the later steps of FLUSHALL. Call
 * this after the entry of acceptor_flush_slot() has been logged. */
void acceptor_flush_next_slots(struct shard *s);

/* ---- acceptor_sources.c ---- */
/* Appends the items about the shard's sources if a copy of the hash slot begins with them. */
void acceptor_encode_source_items(struct shard *s, uint32_t slot, struct buf *out);
/* Moves those items from the start of the copy `*state` to `*items`. Returns false if an item is
 * malformed. */
MUST_USE bool acceptor_split_source_items(struct bytes *state, struct bytes *items);
/* Adds the received items that this replica lacks to the current log entry. */
void acceptor_install_source_items(struct shard *s, struct bytes items);
/* Starts to fetch missed writes at the first call, and returns whether that has ended. Call this
 * only after the cutover. */
bool acceptor_has_fetched_source_items(struct shard *s);

/* ---- acceptor_sweep.c ---- */
/* Continues to acquire hash slots for the pass that shard_start_slot_sweep() started, if one is
 * running. */
void acceptor_sweep_on_iteration(struct shard *s);
/* Cancels the pass over all hash slots that shard_start_slot_sweep() started. */
void acceptor_sweep_cancel(struct shard *s);

/* ---- acceptor_log.c ---- */
/* The callbacks through which the Paxos core reads and writes this shard. */
extern const struct paxos_log acceptor_log_callbacks;
/* Returns whether the other replicas accept the effect in a write to the hash slot. */
bool acceptor_is_valid_effect(const struct effect *e, uint32_t slot);
/* Returns the hash slot in the key of an internal record (system item). The slot number
 * follows the key's first byte, which is the kind of record. */
static inline uint32_t acceptor_slot_of_system_key(struct bytes system_key)
{
    return (uint32_t)system_key.at[1] << 8 | system_key.at[2];
}
/* Returns the flags of the EFFECT_DELETE that deletes a key of this type. */
static inline uint8_t acceptor_clear_flags(enum item_type type)
{
    return item_is_tree_type(type) ? EFFECT_WAS_COLLECTION : 0;
}
/* Writes the header of the current log entry, which names the hash slot and ballot.
 * `is_proposer` means that this server proposes the write. Call this directly after
 * evaluation_begin_entry(). */
void acceptor_stamp_entry(struct shard *s, const struct paxos_stamp *stamp, bool is_proposer);

/* ---- the mode's tables (acceptor_mode.c) ----
 *
 * These functions require s->acceptor, the state of a MODE paxos replica, except those
 * that create that state. */
void acceptor_free(struct shard *s);
/* Creates s->acceptor, which makes this a MODE paxos replica. */
void acceptor_new(struct shard *s);
/* Restores a MODE paxos replica from a checkpoint. `saved` is the output of
 * acceptor_save(). Returns false if the checkpoint belongs to a shard of another mode. */
bool acceptor_load_checkpoint(struct shard *s, struct cursor saved);
/* Appends the byte that marks a checkpoint as belonging to a MODE paxos replica. */
void acceptor_save(struct shard *s, struct buf *out);
/* Reports to the Paxos state machine that the connection to a peer was lost (`lost`),
 * established (`up`), or lost and established again. */
void acceptor_on_peer_change(struct shard *s, struct server_id peer, bool lost, bool up);
/* Resets the MODE paxos state that describes the current log entry, for a new entry. */
void acceptor_begin_entry(struct shard *s, struct wall_time now);
/* Returns whether the key is in the hash slot of the current request. */
bool acceptor_is_in_request_slot(const struct shard *s, struct bytes key);
/* Adds an effect to the current log entry, and applies it to the uncommitted state. The
 * changed key is stored together with the entry's Paxos ballot. */
void acceptor_emit_effect(struct shard *s, const struct effect *e);
/* Records a key that a MODE paxos read has looked up, so that the other replicas can
 * confirm the result. */
void acceptor_record_lookup(struct shard *s, struct bytes key, bool found, const struct item *item);
/* Records that a MODE paxos request has scanned the store's key order from `from` to
 * `to`, or to the end if `to` is NULL. Before the reply is sent, a majority must confirm
 * that this replica has missed no write in that range. */
void acceptor_record_scan(struct shard *s, struct key_position from, const struct key_position *to);
/* Reports a newly logged entry to the Paxos core, which replicates the entry if this
 * server wrote it. */
void acceptor_on_entry_logged(struct shard *s, struct log_index at, struct bytes payload);
/* Applies an entry during log replay. */
void acceptor_replay_entry(struct shard *s, const struct raft_entry *entry);
/* Returns whether all servers support collections in MODE paxos. */
bool acceptor_supports_collections(const struct shard *s);
/* Returns whether the current request has made a collection larger than MODE paxos
 * allows. The caller must then undo the request. */
bool acceptor_exceeds_limits(struct shard *s);
/* Implements shard_run_request() for MODE paxos. */
enum shard_refusal acceptor_run_request(struct shard *s, const struct shard_request *q,
                                        struct reply *reply,
                                        struct shard_reply_condition *condition);
/* Implements shard_check_reply_condition() for MODE paxos. */
enum shard_condition_state acceptor_check_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition);
/* Implements shard_remove_expired() for MODE paxos. */
bool acceptor_remove_expired(struct shard *s, struct wall_time now);
/* Implements shard_receive_leaderless() for MODE paxos. */
bool acceptor_receive(struct shard *s, struct server_id from, struct bytes body,
                      struct block *block, bool has_space);
/* Advances the Paxos core and adds its messages and wake-up time to `out`. */
void acceptor_on_iteration(struct shard *s, struct shard_out *out);
/* Passes the stored fence to the Paxos core, once after a restart. */
void acceptor_load_fence(struct shard *s);
/* Ends the fence of an abandoned round, and appends the effect that deletes the stored fence. */
void acceptor_remove_fence(struct shard *s, uint64_t round, struct buf *effects);
/* Fetches the deletes that this replica has missed in the finished cleanup of an ADOPT, and returns
 * whether it has them all. No request touches those keys again, so they would otherwise stay. */
bool acceptor_has_adoption_deletes(struct shard *s, uint64_t round);
/* Gives up the pending writes if the metadata shows a new ADOPT. Call this before the Paxos core
 * gets a new member list. */
void acceptor_check_for_adoption(struct shard *s);
enum relog_result acceptor_relog(struct shard *s, struct bytes payload);
extern const struct seal_mode acceptor_seal_mode;
extern const struct shard_mode shard_paxos_mode;
