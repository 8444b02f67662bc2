/* SPDX-License-Identifier: Apache-2.0 */
/* Full state transfer between sites. A site is one server's replica of a MODE multi shard. If a
 * site needs entries that no other site's log still has, it fetches another site's full state. The
 * receiver keeps serving reads and writes meanwhile [M12].
 *
 * The receiver merges a checkpoint of each site into a separate store. The local log after the
 * local checkpoint is then replayed into that store. Finally the new store replaces the old one,
 * between two entries. Until then clients see nothing of the transfer, and a crash changes nothing.
 * Merging into the live store would be wrong: a new write could replace versions that its version
 * vector does not cover.
 *
 * From feature level 4, the checkpoint's records (site_records.h) cross in a catch-up session
 * (catch_up/session.h), which sends only the ranges that differ from the receiver's checkpoint. The
 * first record is the sender's saved replication state.
 *
 *      SUMMARIES  u8 kind, u64 transfer id, varint 0 or 1 + number of writers, the
 *                 receiver's u64 writer ids (until the sender replies), session message
 *      EDITS      u8 kind, u64 transfer id, varint 0, session message
 *
 * Below that level, the receiver requests one part of the checkpoint at a time:
 *
 *      WANT   u8 kind, u64 transfer id, varint records received so far, u8 (1: done)
 *      PART   u8 kind, u64 transfer id, varint records before this part, u8 (1: last
 *             part), in the first part a blob with the sender's saved replication
 *             state, then the records
 *
 * The sender keeps its checkpoint open until a WANT reports that the transfer is done, or until the
 * receiver's messages stop.
 *
 * Both ends build, merge and replay in steps, within the server's budget (replica_budget.h).
 * site_transfer_step() does that work. site_transfer_on_iteration() starts the storage jobs.
 *
 * This header is private to the files site_transfer*.c. site.h has their public functions. */
#pragma once

#include "shard/catch_up/session.h"
#include "shard/multi/replication/site_records.h"
#include "shard/multi/site.h"

enum {
    /* These message kinds are higher than all those in causal.h, so that the first byte of
     * a message distinguishes the two protocols. */
    TRANSFER_MSG_WANT = 0x40,
    TRANSFER_MSG_PART,
    TRANSFER_MSG_SUMMARIES,
    TRANSFER_MSG_EDITS,
    TRANSFER_SEND_UNITS =
        2, /* The cost of reading a cell for another replica (replica_budget.h). */
};

/* The phases in which a replica fetches another replica's full state. The "merged store" is a
 * temporary store that receives the data of both replicas, and finally replaces the "live store"
 * that serves clients. */
enum site_transfer_phase {
    /* Delete the merged store that an earlier transfer attempt left behind. */
    TRANSFER_DROP_LEFTOVER = 0,
    /* Wait until this replica has written a checkpoint of its own data. */
    TRANSFER_AWAIT_CHECKPOINT,
    /* Receive and merge the sender's keys and elements. */
    TRANSFER_RECEIVE,
    /* Add to the merged store the keys and elements that only this replica has. */
    TRANSFER_COPY_LOCAL_CELLS,
    TRANSFER_COPY_SYSTEM_ITEMS, /* Add this replica's system items, such as request ids. */
    TRANSFER_WRITE_MERGED,      /* Write the merged store to disk. */
    /* Replay this replica's log entries after its checkpoint into the merged store. */
    TRANSFER_REPLAY_LOG,
    /* Replace the live store with the merged store. */
    TRANSFER_SWITCH_STORE,
};

struct site_receiver {
    enum site_transfer_phase phase;
    struct server_id from;
    uint64_t transfer_id, n_received;
    bool has_received_all;
    struct instant requested_at, received_at;
    struct store *merged_store, *local_checkpoint;
    /* Replication state (version vector and table of writers) of the merged data, of this replica's
     * checkpoint, and of the sender's checkpoint. */
    struct causal *merged_core, *local_core, *sender_core;
    struct writer_table writers; /* The table of writer ids that the received records refer to. */
    /* From feature level 4, the session and its two scans of this replica's checkpoint.
     * The session remains after the last record, for the final report. */
    struct catch_up *session;
    struct site_record_reader local_scans[2];
    uint64_t n_shared_cells;     /* The number of received cells that this replica has too. */
    struct cell_iter local_walk; /* Position of the scan over this replica's own checkpoint. */
    /* Last entry of this replica's log that the merged store contains. */
    struct log_index applied;
    struct term applied_term;
    struct cell local_cell, sender_cell;
    /* Hash of the last merged key for which one of the two replicas had a write that the
     * other lacked. Only such a key can have a new conflict between data types. */
    uint64_t diverged_key_hash;
    /* From the latest JSON header, which its elements follow. See struct site_merge_side. */
    bool has_stored_array;
    struct buf scratch, value_buf;
    /* The items of the received part that are not merged yet (`items`), the buffer that
     * holds them, and whether the part is the last one. `part` is NULL between parts. */
    struct cursor items;
    struct block *part;
    bool is_last;
    /* Position of the scan over the system items of this replica's checkpoint. */
    struct key_walk system_walk;
    /* Bytes of the entry after `applied` that are already replayed. */
    size_t replayed_bytes;
    bool caught_up; /* The last replay step reached the end of the durable log. */
    struct kv_job *job;
    bool needs_wal_read; /* The next entry to replay must be read from the WAL. */
    /* The merged store has caught up with the log once, and a checkpoint of it was requested.
     * Requests may now be paused for the final switch to that store. */
    bool is_ready_to_switch;
    /* The transfer has failed, and is aborted as soon as none of its storage jobs
     * runs. */
    bool failed;
};

/* Returns the value of the server's work counter at which a step that starts now ends. */
static inline uint64_t replica_budget_step_end(const struct shard *s)
{
    return s->config.budget->total_units + replica_budget_step_units(s);
}

/* Returns whether the step that ends at the counter value `end` may continue. */
static inline bool site_step_has_budget(const struct shard *s, uint64_t end)
{
    return s->config.budget->total_units < end;
}

/* ---- site_transfer.c ---- */

/* Opens a store that stays at the current checkpoint, even after newer checkpoints are
 * written. */
struct store *site_transfer_open_store(const struct shard *s, uint32_t group_bits, bool *found);
/* Replaces the contents of `out` with the first three fields of a message. */
void site_transfer_put_header(struct buf *out, uint8_t kind, uint64_t transfer_id, uint64_t count);
/* Sends the session's next messages, each after the bytes that `head` contains. */
void site_transfer_send_messages(struct shard *s, struct catch_up *session, struct server_id to,
                                 struct buf *head);
/* Lets the session work for one step. */
void site_transfer_step_session(struct shard *s, struct catch_up *session);

/* ---- site_transfer_sender.c ---- */

/* Handles a request (TRANSFER_MSG_WANT) for the next part of this replica's state. Only one
 * replica is served at a time, because each transfer keeps the storage engine from
 * reclaiming space. */
void site_sender_on_part_request(struct shard *s, struct server_id from, uint64_t transfer_id,
                                 uint64_t n_received, bool is_done);
/* Handles TRANSFER_MSG_SUMMARIES. `listed` is 0, or 1 + the number of writer ids in `in`. Returns
 * false if the message is malformed. */
bool site_sender_on_summaries(struct shard *s, struct server_id from, uint64_t transfer_id,
                              uint64_t listed, struct cursor *in);
/* Reports a new connection to `peer`. */
void site_sender_on_reconnect(struct site_sender *g, struct server_id peer);
/* Returns whether site_sender_step() can make progress. Accepts NULL. */
bool site_sender_can_work(const struct site_sender *g);
/* Does one step of the sender's work. */
void site_sender_step(struct shard *s, struct site_sender *g);
/* Returns when the sender needs an event loop iteration, or 0 for never. */
struct instant site_sender_wake_at(const struct site_sender *g);
/* Sends the messages that are due, or ends a transfer that has failed or timed out. */
void site_sender_on_iteration(struct shard *s, struct site_sender *g);
/* Ends the transfer and frees the sender. */
void site_sender_end(struct shard *s, struct site_sender *g);

/* ---- site_transfer_merge.c ---- */

/* Merges the next record of `in` into the merged store. Returns false if the record is
 * malformed. */
bool site_merge_record(struct shard *s, struct site_receiver *t, struct cursor *in);
/* Copies the keys and elements that only this replica has to the merged store. All other keys and
 * elements were merged when they arrived from the sender. */
void site_merge_local_cells(struct shard *s, struct site_receiver *t);
/* Copies the shard's internal records (system items), such as request ids, to the merged store. */
void site_merge_system_items(struct shard *s, struct site_receiver *t);
