/* SPDX-License-Identifier: Apache-2.0 */
/* Handling of Raft replicas that may have lost persistent state.
 *
 * Raft is safe only if a server never forgets an acknowledged entry or a vote. Disk corruption, a
 * restored disk image or a power loss without fsync breaks that assumption. Each replica therefore
 * has a persistent trust state, which limits what the replica may do:
 *
 *   state     the replica's log                               votes  counts  saves
 *   INTACT    has every entry that the replica acknowledged   yes    yes     yes
 *   REBOOTED  may have lost its unsynced end in a power loss  yes    no      no
 *   REJOINED  was deleted: the replica left and rejoined      no     no      yes
 *   CORRUPT   lost entries, and perhaps the term and vote     no     no      no
 *
 * A replica that "votes" may vote and become a candidate. One that "counts" is included in quorums
 * for commits, reads, leases and CheckQuorum. One that "saves" keeps its term and vote when it
 * leaves the group, in case it rejoins. (A REBOOTED replica also has them, but nothing relies on
 * that.)
 *
 * A replica that is not INTACT "needs repair" and sets RAFT_NEEDS_REPAIR in its replies to appends
 * and vote requests. Either recovery at startup or the leader detects the loss. The replica becomes
 * INTACT again when the leader ends the repair, or when the replica itself becomes leader. trust.c
 * has the transition table.
 *
 * Repair. The leader ends the repair, with RAFT_REPAIRED in an append, when two conditions hold.
 * First, the replica has the leader's log up to the index that was last when the leader learned of
 * the loss. Second, every other voter has replied in the leader's term since then. After that, no
 * forgotten acknowledgement or vote can affect the outcome of a commit or an election. A REJOINED
 * replica has not forgotten its vote and needs only the first condition, and a learner needs only
 * a quorum. That matters because another voter may be the dead server that the replica is replacing.
 *
 * Replaced entries. The write-ahead log keeps the entries that a later leader has replaced. If the
 * replacing record is lost, recovery joins an obsolete entry to the entries of the next term. A
 * match with the leader at one index then proves nothing about earlier terms. A CORRUPT replica
 * therefore lets the leader confirm each of its terms, from the commit index on.
 *
 * Undetected loss. A replica can lose entries without noticing, for example when an old image of
 * its disk is restored. The leader detects this if the replica rejects an append in a way that
 * contradicts its earlier acknowledgement, and the append was sent after that acknowledgement
 * arrived. The leader then sets RAFT_NEEDS_REPAIR in its appends, and the replica becomes CORRUPT.
 * This method cannot detect the loss of entries that were acknowledged only to earlier leaders. The
 * replica may then help to elect a leader that lacks committed entries. A follower that knows those
 * entries to be committed has diverged, as after a forced failover (follower.c).
 *
 * Power loss. With DURABILITY memory, a power loss can remove the end of the log, but never the
 * term or the vote, which are always synced. Such a replica starts as REBOOTED if the machine's
 * boot id is unknown or differs from the one in its saved state. An ordinary election quorum must
 * consist of voters that lost nothing. So that the group can recover after too many voters lost
 * power, a candidate also wins if every voter grants its vote, REBOOTED or not. Such a winner has
 * the most up-to-date surviving log, which becomes authoritative. Acknowledged writes may still be
 * missing, so raft_info.power_losses counts these elections. */
#pragma once

enum raft_trust {
    RAFT_TRUST_INTACT = 0,
    RAFT_TRUST_REBOOTED,
    RAFT_TRUST_REJOINED,
    RAFT_TRUST_CORRUPT,
    RAFT_TRUST_END,
};

enum raft_trust_event {
    /* The next three events are detected during recovery at startup. */
    /* Log entries, or the record with the term and vote, are missing from disk. */
    RAFT_TRUST_ON_CORRUPTION = 1,
    /* The machine has rebooted, so log entries that were not synced may be lost. */
    RAFT_TRUST_ON_REBOOT,
    RAFT_TRUST_ON_REJOIN, /* The server rejoins a group after having left. */
    /* The leader reports the next two events with flags in an AppendEntries request. */
    /* The leader found that this replica has lost acknowledged entries. */
    RAFT_TRUST_ON_LOSS_DETECTED,
    RAFT_TRUST_ON_REPAIRED,
    /* With the next two events the replica becomes leader: by election, or by a forced
     * failover. */
    RAFT_TRUST_ON_ELECTED,
    /* A forced failover appointed the replica, regardless of any lost data. */
    RAFT_TRUST_ON_FORCED_FAILOVER,
    RAFT_TRUST_EVENT_END,
};

/* Returns the state that a replica in state `trust` enters after `event`. */
enum raft_trust raft_trust_next_state(enum raft_trust trust, enum raft_trust_event event);
/* Returns true if a replica whose record of data loss is `trust` may vote and become a
 * candidate. */
bool raft_trust_may_vote(enum raft_trust trust);
/* Returns true if a replica whose record of data loss is `trust` counts in quorums. */
bool raft_trust_counts_in_quorum(enum raft_trust trust);
/* Returns true if a replica whose record of data loss is `trust` saves its term and vote
 * on leaving the group, for use in case it rejoins. */
bool raft_trust_has_hard_state(enum raft_trust trust);
