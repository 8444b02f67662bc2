/* SPDX-License-Identifier: Apache-2.0 */
/* A simulated MODE paxos shard. Each member has a log, a disk, and one hash slot with two keys.
 * Clients append to the keys and read them. A seed determines which messages are lost, delayed or
 * duplicated, which wait for the disk, which members restart, and whether a fourth member joins the
 * three or replaces one.
 *
 * A value is the list of the calls that appended to it, so the value shows its entire history.
 * Every value that a client sees must be a prefix of one list. That list must contain each
 * acknowledged call once, after all calls that ended before the call began. */
#pragma once

#include "replication/paxos/paxos_state.h"

enum {
    RIG_MEMBERS = 4,
    RIG_KEYS = 2,
    RIG_CALLS = 60,
    /* Includes the sweeps that end a membership change, and the final reads. */
    RIG_CALLS_TOTAL_MAX = 120,
    RIG_LOG_MAX = 20000,
    RIG_PACKETS_MAX = 4000,
};

/* Runs the random schedule for `seed`. Returns a description of the violation, or NULL if there was
 * none. */
const char *rig_run_random(uint64_t seed, const char *mutant);

/* Like rig_run_random(), but runs the scripted schedule `schedule` and then ends all faults. The
 * members are A to D, and the steps are:
 *
 *      Aa Ar      A appends to, or reads, the key that is never deleted.
 *      Ax Ad Aq   A appends to, deletes, or reads the other key.
 *      A>B        A's queued messages to B arrive, and B syncs its log.
 *      A=B        The same, but the messages also stay queued as duplicates.
 *      A]B        Only the last of those messages arrives.
 *      A/B        A's queued messages to B are lost.
 *      A~B        A loses its connection with B, and connects again.
 *      A!         A restarts.
 *      A2 A3      A learns of epoch 2 or 3.
 *      At         A acquires the hash slot.
 *      Aw         Enough time passes to end a backoff.
 *      AT         All members use the messages RIVALS and QUEUED from now on.
 *      A. Ak      The run fails if an outcome stays unknown, or if a write is discarded.
 *      Af         A syncs its log.
 *      As         A starts the sweep that allows epoch 3. */
const char *rig_run_scripted(const char *schedule, const char *mutant);
