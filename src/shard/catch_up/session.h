/* SPDX-License-Identifier: Apache-2.0 */
/* One end of a catch-up: the transfer of a whole shard to a replica that the log no longer covers.
 * A session runs the algorithm of ranges.h over two reliable byte streams (duplex.h), within the
 * server's limits on memory and bandwidth. A full snapshot is the special case in which the
 * receiver has no old data.
 *
 * The caller provides the records, wraps the messages, and calls catch_up_scan() within its own
 * budget. The callers are snapshot_sender.c and snapshot_receiver.c in MODE raft and MODE primary,
 * and multi/replication/site_transfer.c in MODE multi. */
#pragma once

#include "shard/catch_up/ranges.h"
#include "shard/shard.h"

struct catch_up;

struct catch_up_config {
    struct server_id peer;
    uint64_t seed; /* Chosen at random by the receiver. */
    bool is_initiator, is_sender;
    /* The sender's records, and how many of them the receiver already has. */
    struct record_source records;
    uint64_t n_to_omit;
    /* Two independent scans of the receiver's old data; zeros for a full snapshot. */
    struct record_source old[2];
    uint64_t record_bytes_max;
};

/* Returns whether all servers support differential snapshots. */
bool catch_up_is_supported(const struct shard *s);
/* Returns how long a transfer waits for a message from `peer` before it fails. */
uint64_t catch_up_timeout_ns(const struct shard *s, struct server_id peer);

/* Starts a session. The record sources must outlive the session. */
struct catch_up *catch_up_new(struct shard *s, const struct catch_up_config *config);
/* Accepts NULL. */
void catch_up_free(struct catch_up *c);

/* Processes a message from the peer. Returns false if the message or a summary is
 * malformed; the session has then failed. */
MUST_USE bool catch_up_receive(struct catch_up *c, struct bytes message);
/* Appends the next message to `out`, or returns false if there is none. *space is the
 * number of bytes that the link can take, and is reduced by the message's size. */
bool catch_up_next_message(struct catch_up *c, uint64_t *space, struct buf *out);
/* Forces a message to be sent, because the peer seems to have received none yet. */
void catch_up_resend(struct catch_up *c);
/* Reports a new connection to the peer. The session then times out soon unless a message arrives,
 * because a peer that has restarted ignores the session. */
void catch_up_on_reconnect(struct catch_up *c);
bool catch_up_has_contact(const struct catch_up *c);

/* Returns whether catch_up_scan() can make progress. */
bool catch_up_can_scan(const struct catch_up *c);
/* Scans records for about `units` of work (ranges.h). Returns the units used. */
uint64_t catch_up_scan(struct catch_up *c, uint64_t units);
/* Calls catch_up_scan() with this shard's share of shard_work_budget.scan_left. */
void catch_up_scan_within_budget(struct catch_up *c);
/* Returns when the session needs an event loop iteration for a timer. */
struct instant catch_up_wake_time(const struct catch_up *c);

/* Returns whether catch_up_take_record() would return a record. */
bool catch_up_has_record(const struct catch_up *c);
/* Takes the receiver's next record, which is valid until the next catch_up_scan(). */
bool catch_up_take_record(struct catch_up *c, struct bytes *record);

enum catch_up_state {
    CATCH_UP_RUNNING,
    CATCH_UP_COMPLETE,  /* The receiver has taken the last record. */
    CATCH_UP_TIMED_OUT, /* The peer is unreachable, or neither side makes progress. */
    CATCH_UP_INVALID,   /* The peer's data is malformed or has failed verification. */
};
/* Returns the state of the session. */
enum catch_up_state catch_up_state(const struct catch_up *c);
/* Reports the end of a receiver's session in shard_out.catch_up_report. If the data was not valid,
 * the replica's next snapshot is a full one. */
void catch_up_report_result(struct catch_up *c, bool is_valid);
