/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates the requests of cross-shard transactions at a shard that this server leads. There are
 * four requests:
 *
 *   PREPARE   The first phase of two-phase commit. The first command is a header with
 *             five arguments:
 *               1. the transaction
 *               2. ms to wait for keys that other transactions have locked; may be 0
 *               3. u64 hash of the entire transaction (shard_request.txn_fingerprint),
 *                  and u64 evaluation time in ms (0: the shard's time)
 *               4. the replies that the coordinator expects
 *               5. the client's command names, for keyspace events
 *             Watched keys and commands follow, as for EXEC. The reply is a vote,
 *             followed by the replies of the commands.
 *             From feature level 4, a sixth argument may name a reservation: its u64
 *             number, and the key locks to reserve, if any.
 *             From level 5, a yes vote is TXN_VOTE_YES_AT, and the reply ends with a time.
 *   TXN_READ  Reads keys without locking them. Carries the keys, encoded as watched
 *             keys, and the commands that read them. The reply is a yes vote, u64
 *             minimum ns since any of the keys changed, u64 log index of each key's
 *             last change, and the reply that EXEC would return.
 *   RESOLVE   The second phase of two-phase commit. Carries the transaction, and its
 *             outcome as a digit. From level 5, the commit time follows.
 *   TXN_STATUS
 *             Queries the state of in-doubt transactions. Each argument is a
 *             transaction followed by u8: whether the sender has it in state PREPARED.
 *             The reply is one state byte per transaction. From level 5, one time
 *             per transaction follows (open_txn.time_ms).
 *
 * A transaction is encoded as u32 server, u64 incarnation, u64 number. In PREPARE, the
 * participating groups follow as u32 each. A time is a u64. */
#pragma once

#include "route/request/request_eval.h"
#include "shard/txn/txn.h"

/* Size of the fixed start of the reply to FORWARD_TXN_READ: a u8 vote and a u64 time. The log index
 * of each key follows. */
enum { TXN_READ_HEADER_BYTES = 1 + 8 };
enum { TXN_ID_BYTES = 4 + 8 + 8, TXN_QUERY_BYTES = TXN_ID_BYTES + 1, PREPARE_HEADER_ARGS = 6 };

struct prepare_header { /* The header of a PREPARE, as described above. */
    struct txn txn;
    uint64_t wait_ms, fingerprint;
    int64_t time_ms;
    struct bytes expects, origins;
    /* The optional sixth argument, which names a reservation of key locks. Omitted if empty. */
    struct bytes reservation;
};

/* Appends the header of a PREPARE to a request's body, as one command. */
void prepare_header_encode(struct buf *out, const struct prepare_header *h);
/* Appends the transaction's id and the ids of its participating Raft groups to `out`. */
void txn_encode(struct buf *out, const struct txn *txn);

/* Decodes a prepare time or a commit time. Returns false if `in` is malformed. */
MUST_USE bool txn_time_decode(struct bytes in, int64_t *out_ms);

/* Evaluates PREPARE, the first phase of two-phase commit. Each evaluate_ function in this file
 * writes its reply into `a`, sets `condition` and returns SHARD_ACCEPTED, or returns the reason why
 * the shard refuses the request. */
enum shard_refusal evaluate_txn_prepare(struct server *s, struct group_state *gs, struct request *r,

                                        struct pending_reply *a,
                                        struct shard_reply_condition *condition);
/* Evaluates FORWARD_TXN_READ, which reads keys without locking them and reports when they last
 * changed. */
enum shard_refusal evaluate_txn_read(struct server *s, struct group_state *gs, struct request *r,

                                     struct pending_reply *a,
                                     struct shard_reply_condition *condition);
/* Evaluates FORWARD_RESOLVE, which passes the outcome of a transaction to the shard. */
enum shard_refusal evaluate_txn_resolve(struct group_state *gs, struct request *r,
                                        struct pending_reply *a,
                                        struct shard_reply_condition *condition);
/* Evaluates FORWARD_TXN_STATUS, which queries what this shard knows about transactions whose
 * outcome the sender does not know. */
enum shard_refusal evaluate_txn_status(struct server *s, struct group_state *gs, struct request *r,
                                       struct pending_reply *a,
                                       struct shard_reply_condition *condition);
