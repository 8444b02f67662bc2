/* SPDX-License-Identifier: Apache-2.0 */
/* MIRROR CLAIM, which gives a mirror of MODE multi or paxos a new fencing token.
 *
 * These modes have no transactions, so MIRROR WRITE cannot compare the record of `sennit mirror`.
 * It names the token of the keyspace's last claim instead. A claim therefore fences another
 * process, and the caller's own writes whose outcome is unknown.
 *
 *    MODE paxos   The claim starts a new epoch of the member list, and is complete after the sweep
 *                 (shard/paxos/acceptor_mirror.c).
 *    MODE multi   One replica executes all writes (shard/multi/replication/site_mirror.h). The fence holds in a
 *                 shard once a write with the new token has succeeded there, even an empty one.
 *
 * In MODE multi, a claim also *excludes* an unreachable replica without which the shard cannot
 * acknowledge writes. That replica may have a write that no other replica has. The write would be
 * concurrent with all later ones, and could restore a deleted key. So the replica leaves the shard
 * without sending its writes, and returns empty, like a corrupt one (withdrawal.h). */
#pragma once

#include "meta/meta.h"

/* Returns whether the shard belongs to a MODE multi keyspace with MIRROR yes. */
bool meta_shard_is_multi_mirror(const struct meta *m, const struct meta_shard *s);
/* Evaluates MIRROR CLAIM on the meta leader, and replies with the keyspace's id. With the
 * simulator's `bug_keeps_replica`, an unreachable import replica only loses that role. */
void meta_claim_mirror(const struct meta *m, const struct meta_observer *observer,
                       struct bytes keyspace, bool bug_keeps_replica, struct meta_change *out,
                       struct reply *reply);
/* Returns the token of the keyspace's last claim if all shards accept writes with that token, and
 * otherwise 0. */
uint64_t meta_usable_import_token(const struct meta *m, const struct meta_keyspace *k);
