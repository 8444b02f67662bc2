/* SPDX-License-Identifier: Apache-2.0 */
/* Checks online resharding, whose terms meta/reshard_record.h defines. The checker follows
 * the newest metadata that any server has applied. During a sealing round, it records the
 * state of the most advanced replica of each source and destination.
 *
 *    RS1  At most one shard accepts writes for a key. At the cutover, a majority of each
 *         shard has synced the seal or END. Afterwards, a source neither accepts nor commits
 *         a write to a key or lock that has moved.
 *    RS2  At the cutover, the destinations hold exactly the sources' keys, values and expiry
 *         times, and each collection has its own tree id. No page is left without an owner.
 *    RS3  A destination replica serves no read until it has applied every END of the final
 *         round.
 *    RS4  No transaction is prepared in a source of KEYSPACE ALTER at the cutover. The rules
 *         of workloads/commands/cross_shard.h check atomicity, also for ADOPT.
 *    RS5  At the cutover, the destinations have the sources' request ids, locks and last
 *         fencing token. workloads/commands/sessions.h and locks.h check what clients see.
 *    RS6  Requests stay in order and reads never go back in time, which the linearizability
 *         check and rule O3 of workloads/commands/sessions.h verify. Without faults, no client
 *         receives an error.
 *    RS7  Deleted keys stay deleted: when `default` serves an adopted prefix again, it has
 *         none of the old keys.
 *    RS8  In the quiet period, a resharding finishes. No staging keyspace, no replica of an
 *         old shard and no copy of a moved key remains.
 *    RS10 Without faults, every replica of a destination has the copy when a round starts. This
 *         rule does not cover logical reshardings.
 *    RS11 A follower of a source applies the final entry only when its server's replicas of the
 *         destinations have END. This rule does not cover logical reshardings either.
 *
 * In a logical resharding, workloads/admin/mode_change.c checks the data instead of RS2 and RS5.
 * workloads/admin/reshard_scans.c has the rule RS9, for KEYS and SCAN.
 *
 * Unless stated otherwise, the functions do nothing in a plan without resharding. */
#pragma once

#include "sim/world/world.h"

struct raft_entry;

/* Returns the checker, or NULL if the plan does not reshard. */
struct reshard_check *reshard_check_new(struct world *w);
/* Follows the machine's metadata, and checks its replicas. Call this after each event loop
 * iteration, before the other checkers. */
void reshard_check_after_iteration(struct world *w, const struct machine *m);
/* Checks that a newly committed entry writes no key that has moved out of the shard (rule RS1). */
void reshard_check_entry(struct world *w, struct group_id group, const struct raft_entry *e);
/* Reports that a client has received this error, which fails a run without faults (RS6). */
void reshard_check_client_error(struct world *w, struct bytes text);
/* Returns whether no resharding is running and nothing remains of earlier ones (RS8). If
 * not, appends the reason to `why`, which may be NULL. */
bool reshard_check_is_clean(struct world *w, struct buf *why);
/* Audits the pages of all collections at the end of a run (trees_audit.h). */
void reshard_check_pages(struct world *w);

/* Returns whether the shard holds `key` only as a copy: as a destination before the cutover,
 * or as a source after it. Clients have not caused the changes of such a key. */
bool reshard_holds_copy(const struct world *w, struct group_id group, struct bytes key);
/* Returns whether any server has applied a cutover that moved all keys out of the shard. */
bool reshard_has_replaced_shard(const struct world *w, struct group_id group);
/* Returns whether the replica belongs to a destination shard and has not yet applied all END
 * markers of the final sealing round. Its collections may then be incomplete. */
bool reshard_is_importing(const struct world *w, const struct shard *s);
/* Returns the newest metadata of any running server, or NULL. This works in any plan. */
const struct meta *reshard_newest_meta(const struct world *w);
