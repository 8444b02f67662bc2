/* SPDX-License-Identifier: Apache-2.0 */
/* The source's workload in the plans for disaster recovery, and the check of a copy of the source.
 *
 * The keys form *accounts*, each with one hash tag. A write is a transaction on one to four
 * accounts. In each, the write appends its number to a list, and changes a string or a hash as that
 * number dictates. The lists thus state which writes a copy has, and the copy equals a state that
 * the source had if:
 *
 *  DR1  Each write is in all of its accounts or in none, at most once, and has not failed.
 *  DR2  Each list is a prefix of the source's list.
 *  DR3  Each account's other keys are the result of the writes in its list.
 *  DR4  The copy has every write that was acknowledged before the time that the tool reports as
 *       complete, unless the tool names the server that has acknowledged it. There is no tolerance:
 *       a write is before a time if no server's clock had reached that time. The copy has no write
 *       after its cut. A keyspace that the standby has suspended has a time of its own.
 *
 * A promoted standby must also have what the source had stored with those writes:
 *
 *  DR5  The locks are held or free as in the source.
 *  DR6  A new fencing token is above the source's tokens.
 *  DR7  A write that is sent again with its request id is not executed again.
 *
 * Meanwhile an operator adopts accounts from `default`, reshards, flushes and drops keyspaces. In
 * workload_ledger_with_modes, the operator also takes the keyspace `z` through all modes. In
 * workload_ledger_leaderless, `z` is MODE multi or paxos on all servers. Its lists then have no
 * single order, so DR2 and DR3 do not apply to them. */
#pragma once

#include "data/archive/completeness.h"
#include "sim/recovery/console.h"

struct ledger;

/* What a tool has reported about a copy. The times are 0 if they are unknown. */
struct copy_times {
    int64_t cut_ms;             /* Applies to MODE raft and primary. */
    struct completeness writes; /* Applies to all modes. */
    /* If not NULL, returns a keyspace's own time, or 0. That time is earlier than `writes` if the
     * standby has suspended the keyspace, and then replaces both times. */
    int64_t (*find_own_time)(void *context, struct bytes keyspace);
    void *context;
};

enum ledger_activity { LEDGER_ALL = 0, LEDGER_WITHOUT_OPERATOR, LEDGER_PAUSED };

/* Returns the state of the world's workload_ledger. */
struct ledger *ledger_of(struct world *source);
/* Chooses the clients that send further requests. */
void ledger_set_activity(struct ledger *l, enum ledger_activity activity);
/* Checks DR1 to DR4 for the cluster of `copy`. */
void ledger_check_keys(struct ledger *l, struct console *copy, const struct copy_times *times);
/* Checks DR4 for another report on the copy of the last ledger_check_keys(). */
void ledger_check_report(const struct ledger *l, const struct completeness *writes);
/* Checks DR5 to DR7, after ledger_check_keys(). */
void ledger_check_locks_and_ids(struct ledger *l, struct console *copy);
