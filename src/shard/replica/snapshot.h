/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a catch-up session (session.h) inside Raft's snapshot messages, in MODE raft and
 * MODE primary. snapshot_transfer.c decides when a snapshot is sent, and installs the result.
 *
 *   1. The leader repeats an offer (RAFT_OFFERS_DIFFERENTIAL) until the follower accepts it. The
 *      field `last` of all messages identifies this attempt. Meanwhile the follower starts no
 *      digest or scrub (transfer_is_awaited()).
 *   2. The follower writes a checkpoint, so that its old data is complete. Its replies
 *      then carry session messages, with the seed in `commit`. Their `offset` is the
 *      number of records that an interrupted attempt has already installed.
 *   3. The leader sends its session messages with RAFT_DIFFERENTIAL.
 *   4. The follower replies RAFT_LAST_CHUNK after the install, or RAFT_REJECT. */
#pragma once

#include "shard/catch_up/session.h"
#include "shard/shard_state.h"

/* Returns a source of the records of `snap`, which may be NULL. */
struct record_source snapshot_record_source(struct store_snapshot *snap);
/* Queues the session's next messages as the data of copies of `m`. The data is kept in
 * `outbox` until the next call. */
void snapshot_queue_messages(struct shard *s, struct catch_up *session, struct raft_msg m,
                             struct buf *outbox);

/* ---- snapshot_sender.c ---- */

/* Opens the newest checkpoint as x->snapshot, and starts x->session unless the snapshot is
 * small or the cluster's feature level is too low. x->snapshot may stay NULL. */
void snapshot_sender_open(struct shard *s, struct outgoing_snapshot *x);
/* Closes x->session and x->snapshot, if they are open. */
void snapshot_sender_close(struct shard *s, struct outgoing_snapshot *x);
/* Returns whether a reply belongs to the current attempt. */
bool snapshot_sender_expects_reply(const struct outgoing_snapshot *x, const struct raft_msg *m);
/* Processes a reply other than RAFT_LAST_CHUNK and RAFT_REJECT. Returns false if the reply is
 * malformed. */
MUST_USE bool snapshot_sender_on_reply(struct shard *s, struct outgoing_snapshot *x,
                                       const struct raft_msg *m);
/* Does one iteration's work. Returns false if the transfer has failed. */
MUST_USE bool snapshot_sender_step(struct shard *s, struct outgoing_snapshot *x);
/* Returns when snapshot_sender_step() must run again. */
struct instant snapshot_sender_wake_time(const struct shard *s, const struct outgoing_snapshot *x);

/* ---- snapshot_receiver.c ---- */

/* Processes a snapshot message with RAFT_OFFERS_DIFFERENTIAL or RAFT_DIFFERENTIAL. Returns false if
 * the message is malformed. */
MUST_USE bool snapshot_receiver_on_message(struct shard *s, const struct raft_msg *m);
/* Does one iteration's work, and adds the decoded records to s->install.backlog. */
void snapshot_receiver_step(struct shard *s);
/* Queues the session's messages, or ends a session that has failed. */
void snapshot_receiver_send(struct shard *s);
/* Returns when snapshot_receiver_step() must run again, or 0. */
struct instant snapshot_receiver_wake_time(const struct shard *s);
/* Reports whether the store has accepted the session's records, if there is a session. */
void snapshot_receiver_report_result(struct shard *s, bool is_valid);
void snapshot_receiver_free(struct shard *s);
