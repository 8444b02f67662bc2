/* SPDX-License-Identifier: Apache-2.0 */
/* trust - how far a replica relies on its own log, and what it may do in its group by that.
 *
 *              its log                                            elects  counts  recalls
 *   WHOLE      holds all that it acknowledged                      yes     yes     yes
 *   REBOOTED   was in memory, and lost its end with the power      yes      -       -
 *   RETURNED   is empty: it had left the group, and came back       -       -      yes
 *   DAMAGED    lacks entries, and perhaps what was promised         -       -       -
 *
 *   elects   it votes, and stands for leader
 *   counts   for commits, read rounds, leases and its leader's quorum of contacts
 *   recalls  its term and vote go with it when it leaves, for the day on which it comes back
 *            (a REBOOTED one has them too, but nobody relies on that)
 *
 * A replica that is not WHOLE is doubtful, and says so in every answer.  It becomes so by what
 * a start finds on disk, or by a leader that misses what it had acknowledged.  A leader clears
 * it; and one that begins to lead is whole by definition.  The moves are a table in trust.c.
 *
 * Repair    a doubtful replica is cleared by the leader, in an append, when it holds
 *           everything that was committed when the leader heard of the doubt, and every other
 *           voter has answered in the leader's term since: then no vote or acknowledgement that
 *           it may have forgotten can matter any more.  A RETURNED one waits for no other voter,
 *           which may be the dead one that it is to take the place of.
 *           One may have lost entries and not know it (an old copy of its disk came
 *           back).  A leader to which it had acknowledged them finds it out, when the
 *           replica refuses an append that left after the acknowledgement had come.  From
 *           then on it is doubtful: the leader's appends tell it, and it starts to say so
 *           itself.  Lost promises to leaders that lead no more can't be found this way.
 * Power     under rules.memory a power cut takes the log's tail, never term or vote, which are
 *           always synced.  A replica whose boot is another than that of its state, or not
 *           known, starts REBOOTED.  Its vote is good for one thing: a candidate that every
 *           single voter grants wins, for then the longest log there is wins.  Fewer than all is
 *           a quorum only of voters that lost nothing.  The log that such an election
 *           finds is the truth from then on; that something may be missing is counted
 *           (power_losses).
 */
#pragma once

#include <stdbool.h>

enum raft_trust {
    RAFT_TRUST_WHOLE = 0,
    RAFT_TRUST_REBOOTED,
    RAFT_TRUST_RETURNED,
    RAFT_TRUST_DAMAGED,
    RAFT_TRUST_END,
};

enum raft_trust_event {
    /* found by a start */
    RAFT_TRUST_ON_DAMAGE = 1, /* entries are missing, or the state is */
    RAFT_TRUST_ON_POWER_CUT,  /* what was written and not synced has gone */
    RAFT_TRUST_ON_RETURN,     /* it was a member before, and left */
    /* told by the leader */
    RAFT_TRUST_ON_ACCUSED, /* it lacks what it acknowledged */
    RAFT_TRUST_ON_CLEARED,
    /* it begins to lead */
    RAFT_TRUST_ON_ELECTED,
    RAFT_TRUST_ON_DECREED, /* named by the meta shard, whatever it lost */
    RAFT_TRUST_EVENT_END,
};

enum raft_trust raft_trust_after(enum raft_trust trust, enum raft_trust_event event);
bool raft_trust_elects(enum raft_trust trust);
bool raft_trust_counts(enum raft_trust trust);
bool raft_trust_recalls(enum raft_trust trust);
