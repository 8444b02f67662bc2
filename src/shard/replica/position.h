/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a client's position with the state of one replica. A position identifies the
 * newest data that a client has written or read.
 *
 * The fields of struct shard_position depend on the mode:
 *
 *    raft, primary   the index and the term of a log entry
 *    multi           the sequence number and the writer of an entry. A site (one
 *                    server's replica) that has this entry also has everything that
 *                    the writer had seen before.
 *    paxos           the hash slot and the ballot of a write (acceptor_position()) */
#pragma once

#include "shard/shard.h"

/* Returns the server whose replica issued a MODE multi position. */
static inline struct server_id position_origin_server(const struct shard_position *p)
{
    return (struct server_id){(uint32_t)(p->term.v >> 32)};
}

/* Returns whether no replica has the write at `p`, which this MODE multi replica lacks, and the
 * server that made the write is no longer a replica. That server may or may not have the write. */
bool site_has_write_left_shard(const struct shard *s, const struct shard_position *p);
/* Ensures that the position sent with a MODE multi reply covers both the data in that
 * reply and the client's previous position `seen`. The client can then continue at
 * another replica without seeing older data. This may log an empty entry, for which
 * `condition` then waits. If this replica cannot log, the reply gets no position. Neither
 * does a read of data that all replicas have, if `avoids_disk` is set. Set it while any server's disk
 * fails, because this disk may then hang unnoticed. The function does nothing outside MODE multi. */
void shard_cover_reply_position(struct shard *s, const struct shard_position *seen, bool log_full,
                                bool avoids_disk, struct shard_reply_condition *condition);
/* Returns POSITION_REACHED if the write at `p` has been written to this replica's
 * write-ahead log. The write is then on disk as soon as that log is synced up to
 * `*end`. */
enum shard_position_state shard_position_in_wal(const struct shard *s,
                                                const struct shard_position *p, struct lsn *end);
