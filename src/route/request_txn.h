/* SPDX-License-Identifier: Apache-2.0 */
/* request_txn - requests about transactions over several shards (shard/txn/txn.h), for a shard that leads
 * here, and how they travel.
 *
 *   PREPARE  command 0: txn; ms to wait for claimed keys (0: not at all); u64 `asked` of struct
 *            shard_request, u64 the time in ms by which it is evaluated (0: the shard's); `expects`; `origins`.
 *            Then watches and commands as of an EXEC.  Answered by a vote, and the replies
 *   LOOK     keys, as watches, and commands that read them.  Answered by TXN_YES, u64 ns for which at least
 *            none of the keys has changed, u64 the change of each, and what an EXEC replies
 *   SETTLE   txn, enum txn_end as a digit
 *   TELL     each argument a txn and u8: it is PREPARED where the question comes from.  Answered by a
 *            state for each
 *
 * A txn is u32 server, u64 incarnation, u64 number, and of PREPARE the groups, u32 each. */
#pragma once

#include "route/request_run.h"
#include "shard/txn/txn.h"

enum { TXN_LOOK_HEAD = 1 + 8 }; /* then the changes */
enum { TXN_ID_BYTES = 4 + 8 + 8, TXN_ASK_BYTES = TXN_ID_BYTES + 1, TXN_HEAD_ARGS = 5 };

void txn_encode(struct buf *out, const struct txn *txn);
MUST_USE bool txn_decode(struct bytes in, struct txn *out);

/* As run_commands() in request_run.h. */
enum shard_refusal run_prepare(struct server *s, struct group_state *gs,
                               struct request *r, struct forward f,
                               struct shard_position position, struct pending_reply *a,
                               struct shard_reply_condition *condition);
enum shard_refusal run_look(struct server *s, struct group_state *gs, struct request *r,
                            struct forward f, struct shard_position position,
                            struct pending_reply *a,
                            struct shard_reply_condition *condition);
enum shard_refusal run_settle(struct group_state *gs, struct forward f,
                              struct pending_reply *a,
                              struct shard_reply_condition *condition);
enum shard_refusal run_tell(struct server *s, struct group_state *gs, struct forward f,
                            struct pending_reply *a,
                            struct shard_reply_condition *condition);
