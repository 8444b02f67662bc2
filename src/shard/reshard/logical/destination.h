/* SPDX-License-Identifier: Apache-2.0 */
/* The leader or receiving replica of a destination writes the batches of a logical resharding
 * (source.h) as ordinary writes of its mode.
 *
 * A batch may need several log entries and event loop iterations: MODE paxos must first acquire
 * each hash slot, and in MODE multi a sibling needs an entry of its own. Received batches therefore
 * wait in a queue, which the sources' windows limit. The stream record follows the last write of
 * its batch. A batch is confirmed when its writes survive the loss of one server:
 *
 *    MODE raft, primary   The stream record is committed.
 *    MODE multi           A second replica has synced the stream record. That record is replicated
 *                         like any write, so each replica can see whether it has every END.
 *    MODE paxos           A majority has accepted each write.
 *
 * A new leader continues after the stored stream record. It may repeat a part of a batch, which
 * does no harm, because the effects of a source without a leader only set states. A receiving
 * replica that has lost its queue replies with BATCH_CONFLICT instead. */
#pragma once

#include "shard/reshard/destination.h"

/* ---- destination.c ---- */
/* Implements shard_import_batch() for a logical batch. */
struct shard_import_result logical_receive_batch(struct shard *s, const struct reshard_batch *batch,
                                                 struct block *block, bool has_space);
/* Implements shard_import_state() for a logical batch. */
enum shard_condition_state logical_batch_state(const struct shard *s,
                                               const struct shard_import_result *import);
/* Writes the next effects of the queued batches. s->reshard.destination must not be NULL. */
void logical_apply_batches(struct shard *s, struct shard_out *out);
/* Frees s->reshard.destination, unless it is NULL. */
void logical_destination_free(struct shard *s);

/* ---- apply.c ---- */
enum logical_write_result {
    LOGICAL_WRITTEN = 1,
    LOGICAL_WAITS,      /* The replica lacks memory, or does not own the hash slot yet. */
    LOGICAL_UNSUITABLE, /* The mode cannot store the key. */
    LOGICAL_CORRUPT,
};

struct logical_write {
    struct cursor effects; /* The effects that are not written yet. */
    int64_t budget_bytes;  /* The work that may still be done. */
    struct bytes key;      /* With LOGICAL_UNSUITABLE: the key. */
    uint64_t ticket;       /* In MODE paxos: the write's ticket, which the caller must release. */
};
/* Logs one entry with some of the effects, which belong to a valid logical batch. The replica must
 * accept writes (shard_check_can_write()). */
enum logical_write_result logical_write_entry(struct shard *s, struct logical_write *w);
/* Starts to acquire the hash slots that the next effects need in MODE paxos. */
void logical_acquire_slots(struct shard *s, struct cursor effects);
