/* SPDX-License-Identifier: Apache-2.0 */
/* The interface between the code that all replicas share and a replication mode. A replica
 * starts with shard_log_mode. Its checkpoint or shard_set_policy() may then select another mode.
 *
 * The tables use positional initializers, so that the compiler rejects a table that lacks an
 * entry. meta/capability.h lists the properties of the modes that need no code. */
#pragma once

#include "shard/shard_state.h"

enum relog_result {
    RELOG_DONE,     /* The log has the orphan, or does not need it. */
    RELOG_RETRY,    /* Call again with the same orphan in a later iteration. */
    RELOG_REJECTED, /* The orphan cannot be applied without the lost entries. */
};

/* The steps that a mode adds to the shared code, or replaces in it. NULL keeps the shared code,
 * which is the behaviour of MODE raft and MODE primary. Test a hook with HAS_HOOK(). */
struct shard_hooks {
    /* ---- life cycle ---- */
    void (*free)(struct shard *s);
    /* `first` means that the replica belongs to a new shard, and so lacks no data. */
    void (*on_bootstrap)(struct shard *s, bool first);
    /* Reports a change of the connection to `peer`, instead of reporting it to Raft. */
    void (*on_peer_change)(struct shard *s, struct server_id peer, bool lost, bool up);
    /* Advances the mode's replication, as the last step of shard_end_iteration(). */
    void (*on_iteration)(struct shard *s, struct wal *wal, struct shard_out *out);
    /* Returns whether another replica needs a state transfer from this one. */
    bool (*must_send_state)(const struct shard *s);

    /* ---- restart ---- */
    /* Called after Raft has received an entry from the WAL. */
    void (*on_entry_restored)(struct shard *s, const struct raft_entry *entry);
    /* Receives the body of a WAL_BASE record. */
    void (*on_base_restored)(struct shard *s, struct bytes body);
    /* Called for each entry of an interrupted checkpoint, before any of them is applied. */
    void (*prepare_replay)(struct shard *s, const struct raft_entry *entry);
    /* Applies an entry that is not staged. A mode without a leader must provide this. */
    void (*replay_entry)(struct shard *s, const struct raft_entry *entry);
    /* Called after shard_replay_entire_log(). */
    void (*on_log_discarded)(struct shard *s);

    /* ---- checkpoints ---- */
    bool (*can_freeze_memtable)(struct shard *s);
    /* Appends the mode's state to a checkpoint. */
    void (*save)(struct shard *s, struct buf *out);
    /* Makes an export of the checkpoint return the values that commands see. */
    void (*prepare_export)(struct shard *s, struct store_export *x);
    void (*on_digest_done)(struct shard *s);

    /* ---- requests ---- */
    /* Returns the mode's reason to refuse all requests now, or SHARD_ACCEPTED. */
    enum shard_refusal (*check_can_serve)(const struct shard *s);
    /* Returns whether the request names data that this replica has not received yet. */
    bool (*is_behind_request)(const struct shard *s, const struct shard_request *q);
    /* Replaces shard_run_request(), after its common checks. */
    enum shard_refusal (*run_request)(struct shard *s, const struct shard_request *q,
                                      struct reply *reply, struct shard_reply_condition *condition);
    /* Logs the removal of the request's corrupt keys, instead of corruption_replace_keys(). */
    void (*remove_corrupt_keys)(struct shard *s, const struct shard_request *q);
    /* Returns whether the request may share a log entry with other requests. */
    bool (*can_share_entry)(struct shard *s, const struct shard_request *q);
    /* Returns the error for a request whose changes exceed a limit of the mode, or ERROR_NONE. */
    enum error_code (*check_limits)(struct shard *s);
    /* Returns whether all servers support collections in this mode. */
    bool (*supports_collections)(const struct shard *s);
    /* Returns whether a script that lists keys must be evaluated again later. */
    bool (*delay_listing)(struct shard *s);
    /* Prepares a suspended request (steps.h) to be logged. Returns false if it must start again. */
    bool (*resume_request)(struct shard *s);
    /* Called after the changes of a request were undone. */
    void (*on_rollback)(struct shard *s, struct wall_time now);
    /* Emits the changes of MIRROR WRITE, whose encoded `effects` are not validated yet. If the
     * result is an error, the caller undoes the request. */
    enum error_code (*write_mirrored)(struct shard *s, const struct command_call *call,
                                      struct bytes effects);

    /* ---- reads ---- */
    /* These report the keys and the key ranges that a reply depends on. */
    void (*record_lookup)(struct shard *s, struct bytes key, bool found, const struct item *item);
    void (*record_scan)(struct shard *s, struct key_position from, const struct key_position *to);
    /* These replace shard_position_at() and shard_check_position(). */
    struct shard_position (*position_at)(const struct shard *s, struct log_index index);
    enum shard_position_state (*check_position)(const struct shard *s,
                                                const struct shard_position *p);

    /* ---- building a log entry, in the order of the calls ---- */
    /* Completes other work that has reserved the next log index. */
    void (*finish_entry)(struct shard *s);
    void (*begin_entry)(struct shard *s, struct wall_time now);
    /* Keeps the entry from being replicated. */
    void (*mark_entry_local)(struct shard *s);
    /* Returns whether the entry may remove the expired request id `key`. */
    bool (*begin_id_removal)(struct shard *s, struct bytes key, struct log_index changed_at);
    /* Logs and stages an effect, instead of shard_append_and_stage(). */
    void (*emit_effect)(struct shard *s, const struct effect *e);
    /* Completes the entry's header in place, just before the entry is proposed. */
    void (*complete_header)(struct shard *s, struct bytes payload);
    void (*on_entry_logged)(struct shard *s, struct log_index at, struct bytes payload);
    /* Logs an entry that followed a gap in the log again. */
    enum relog_result (*relog)(struct shard *s, struct bytes payload);
};

/* The state of a replica with CAPABILITY_MERGES_WRITES that the shared code depends on. */
struct merge_status {
    const struct causal *causal;
    bool has_peers;
    bool orders_by_time;     /* The conflict policy is last-writer-wins. */
    bool has_declined_entry; /* A received entry waits for memory or disk space. */
    bool may_evict;          /* The replica serves, and can log an entry now. */
    bool is_switching_store; /* A state transfer is replacing the store. */
    /* The entry that was built last is replicated, and has this many changes. */
    bool is_entry_replicated;
    uint32_t n_entry_changes;
    struct log_index memtable_index; /* The last entry that went directly to the memtable. */
};

/* The operations of a mode with CAPABILITY_MERGES_WRITES. None may be NULL. */
struct merge_ops {
    struct merge_status (*status)(const struct shard *s);
    struct wall_time (*entry_time)(const struct shard *s); /* Of the entry being built. */
    /* Continues a state transfer and applies received entries, within the server's budget. */
    void (*work)(struct shard *s);
    bool (*can_work)(const struct shard *s);
    struct shard_position (*session_position)(struct shard *s);
    /* Looks up a key for a command, and merges its versions. */
    bool (*find_key)(struct shard *s, struct bytes key, struct item *item);
    /* Replaces a stored item with the value that commands see. */
    void (*resolve_value)(struct shard *s, struct bytes key, struct item *item);
    /* Reads a part of a string. Returns false if the store can do that alone. */
    bool (*read_value)(struct shard *s, struct bytes key, uint64_t from, uint64_t len,
                       struct buf *out);
    /* Returns false if the caller must stage the effect instead. */
    bool (*try_apply_to_memtable)(struct shard *s, const struct effect *e);
    bool (*is_memtable_ahead_of_wal)(const struct shard *s);
    /* No checkpoint is needed any more, so writes may go to the memtable again. */
    void (*cancel_freeze)(struct shard *s);
    bool (*has_partial_entry)(const struct shard *s);
    bool (*is_applying_entry)(const struct shard *s);
    bool (*refuses_blocking_pop)(const struct shard *s, const struct command *command);
    void (*extend_import_condition)(const struct shard *s, const struct shard_request *q,
                                    struct shard_reply_condition *condition);
    bool (*is_import_replicated)(const struct shard *s);
    void (*on_transfer_job_done)(struct shard *s, int error);
    /* The rest continues after a corrupt log (multi/replication/site_recovery.h). */
    void (*keep_replaced_entries)(struct shard *s, const struct raft_entry *entry);
    void (*expect_log_entry)(struct shard *s, struct log_index index, struct term term);
    void (*begin_recovery)(struct shard *s);
    bool (*has_begun_recovery)(const struct shard *s);
    bool (*is_recovering)(const struct shard *s);
    bool (*has_orphans)(const struct shard *s);
    bool (*delays_checkpoint)(const struct shard *s);
};

/* The operations of a mode with CAPABILITY_SLOT_OWNERS. None may be NULL. */
struct slot_ops {
    uint32_t (*request_slot)(const struct shard *s); /* The hash slot of the running request. */
    /* Returns the number of system items in which the mode stores its own state. */
    uint64_t (*count_system_items)(const struct shard *s);
    bool (*is_fenced)(const struct shard *s); /* A resharding has stopped all writes. */
    /* Returns the ticket of the running write, or 0. The caller must release the ticket. */
    uint64_t (*share_ticket)(struct shard *s);
    enum shard_condition_state (*check_ticket)(const struct shard *s,
                                               const struct shard_reply_condition *condition);
    void (*release_ticket)(struct shard *s, const struct shard_reply_condition *condition);
    /* The rest is for resharding (reshard/seal_exchange.h). */
    void (*remove_fence)(struct shard *s, uint64_t round, struct buf *effects);
    bool (*has_adoption_deletes)(struct shard *s, uint64_t round);
    bool (*has_fetched_source_items)(struct shard *s);
};

/* The function table of a replication mode. No function may be NULL. For the default behaviour, use
 * the matching log_mode_ function. */
struct shard_mode {
    enum mode_column column; /* The mode's column in capability.h. */
    /* Starts the repair of a log that has lost entries. */
    void (*mark_needs_repair)(struct shard *s);
    /* Receives the entries that the replica has asked the server to read from the WAL. */
    void (*on_entries_loaded)(struct shard *s, const struct wal_read_result *done);
    /* Logs some background cleanup. Returns whether the caller should call again. */
    bool (*remove_expired)(struct shard *s, struct wall_time now);
    /* Returns a job that hashes the last checkpoint, or NULL if no job can start now. */
    struct kv_job *(*create_digest_job)(struct shard *s);
    /* Returns the index, at most `base`, up to which the log may be truncated. */
    struct log_index (*log_truncation_limit)(const struct shard *s, struct log_index base);
    /* Returns POSITION_REACHED if the write at `p` is in this replica's WAL. */
    enum shard_position_state (*position_in_wal)(const struct shard *s,
                                                 const struct shard_position *p);
    /* Returns how many other replicas have acknowledged the write at `p`. */
    uint32_t (*count_acked_replicas)(const struct shard *s, const struct shard_position *p);
    /* Receives a message of the mode's own protocol, for replication or for a state transfer.
     * Returns false if the message is malformed. */
    bool (*receive)(struct shard *s, struct server_id from, struct bytes body, struct block *block,
                    bool has_space, struct wall_time wall);
    /* Implements shard_delays_stop(). */
    bool (*delays_stop)(struct shard *s, struct instant before, struct instant now,
                        struct wall_time wall);
    struct shard_hooks hooks;
    /* Each of these is NULL unless the mode has the matching capability. */
    const struct merge_ops *merge;
    const struct slot_ops *slots;
    const struct seal_mode *seal; /* For a mode without a leader (reshard/seal_exchange.h). */
};

static inline void mode_select(struct shard *s, const struct shard_mode *mode)
{
    s->mode = mode;
    s->mode_column = (uint8_t)mode->column;
}

static inline bool mode_has(const struct shard *s, enum capability capability)
{
    return (s->mode_column & (unsigned)capability) != 0;
}

static inline bool mode_merges_writes(const struct shard *s)
{
    return mode_has(s, CAPABILITY_MERGES_WRITES);
}

static inline bool mode_owns_slots(const struct shard *s)
{
    return mode_has(s, CAPABILITY_SLOT_OWNERS);
}

/* The first test lets MODE raft and MODE primary, which have no hooks, avoid reading the function
 * table. */
#define HAS_HOOK(s, hook)                                                                          \
    (UNLIKELY((s)->mode_column != COLUMN_LOG) && (s)->mode->hooks.hook != NULL)
