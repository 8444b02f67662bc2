/* SPDX-License-Identifier: Apache-2.0 */
/* rig - members of a Paxos shard, each with one bucket of two keys, a log and a disk, and clients that append to
 * the keys and read them.  A seed decides what is lost, late or doubled, who restarts, and whether a fourth member
 * comes to the three or takes the place of one.
 *
 * A value is the list of those that have appended to it, so it tells its whole past: all that anybody saw of a
 * key must be the beginnings of one list, in which each call that was answered is there once, behind those that
 * ended before it began. */
#pragma once

#include "replication/paxos/paxos_state.h"

enum {
    RIG_MEMBERS = 4,
    RIG_KEYS = 2,
    RIG_CALLS = 60,
    RIG_CALLS_ALL = 120, /* with those that end a change of members, and the last reads */
    RIG_LOG_MAX = 20000,
    RIG_WIRE_MAX = 4000,
};

/* NULL: all is as it should be; else what is wrong. */
const char *rig_play(uint64_t seed, enum paxos_rule without);

/* The same of a story that is told, member (A to D) by member, and then all reach each other:
 *
 *     Aa Ar      A appends to the key that is never deleted, reads it      A!     A restarts
 *     Ax Ad Aq   A appends to the other one, deletes it, reads it          A2 A3  hears of that epoch
 *     A>B        what A has sent to B arrives, and B's disk has all        At     takes the bucket
 *     A=B A]B    a copy of it arrives; the last of it alone                Af     A's disk has all
 *     A/B        it is lost                                                As     a sweep, for epoch 3
 */
const char *rig_tell(const char *story, enum paxos_rule without);
