/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the seal of a source without a leader (shard/reshard/leaderless_seal.h), at the moment
 * when the sending replica may first send END.
 *
 *    SL1  In MODE multi, every replica has the seal. Unless the seal covers only a prefix, the
 *         sending replica has every write of every replica.
 *    SL2  In MODE paxos, a majority has a fence. In no hash slot does a majority have a newer state
 *         than the sending replica.
 *
 * Rule RS1 of reshard_check.h checks that the seal then stays. */
#pragma once

#include "meta/reshard_record.h"
#include "sim/world/world.h"

/* Checks the source of which `s` is a replica, if `s` has just finished the sealing round that
 * `newest` shows. `*checked_round` is the source's last checked round. */
void seal_check_replica(struct world *w, const struct meta_reshard *newest, struct shard *s,
                        uint64_t *checked_round);
