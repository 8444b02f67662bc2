/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the seal of a source without a leader (shard/reshard/leaderless_seal.h), at the moment
 * when the sending replica may first send END. Also checks what follows from that END.
 *
 *    SL1  In MODE multi, every replica has the seal. Unless the seal covers only a prefix, the
 *         sending replica has every write of every replica.
 *    SL2  In MODE paxos, a majority has a fence. In no hash slot does a majority have a newer state
 *         than the sending replica.
 *    SL3  When a source of any mode learns that a destination without a leader has END, the copy
 *         survives the loss of one server. In MODE multi, two replicas have END. In MODE paxos, a
 *         majority has synced each copied write.
 *    SL4  If no replica moves, replacing a MODE multi shard saves nothing in rollback/. A replica
 *         that has left before the cutover has no seal, and may save writes as a precaution.
 *
 * Rule RS1 of reshard_check.h checks that the seal then stays. */
#pragma once

#include "meta/reshard_record.h"
#include "sim/world/world.h"

/* The last rounds in which the seal and the END of a source were checked. */
struct checked_rounds {
    uint64_t seal, end;
};

/* Checks the source of which `s` is a replica, if `s` has just finished a step of the sealing round
 * that `newest` shows. */
void seal_check_replica(struct world *w, const struct meta_reshard *newest, struct shard *s,
                        struct checked_rounds *checked);
/* Checks rule SL4 at the end of a run. */
void seal_check_rollbacks(struct world *w);
