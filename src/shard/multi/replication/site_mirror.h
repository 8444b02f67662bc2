/* SPDX-License-Identifier: Apache-2.0 */
/* A MODE multi shard whose keyspace has MIRROR yes. shard/mirror/mirror.h has the common rules, of
 * which M1 applies unchanged.
 *
 * An import repeats a write if it gets no reply. If another replica executed the repetition, the
 * two writes would be concurrent. The first could then arrive at any later time, and add a false
 * sibling or restore a deleted key. These rules make all writes of imports sequential:
 *
 *  I1  Only the "import replica", which the shard's record names, executes the writes of imports.
 *      The other servers forward them. The writes wait while the record names no replica.
 *  I2  The reply to an import waits until a second voter has the write. MIRROR CLAIM can
 *      therefore exclude an unreachable import replica (meta/mirror_claim.h).
 *  I3  The record names a new import replica only when all replicas have applied the change and
 *      have the same writes. This rule also replaces M4: after KEYSPACE ALTER ... MIRROR yes, every
 *      replica refuses clients and has all their writes.
 *  I4  An expired collection stays stored, and imports see it (M2). The source may still extend
 *      its TTL, and would not send the elements again. `sennit mirror` sends strings whole, so
 *      expired strings stay only for `sennit import`, which sends commands.
 *  I5  A restart may take the cluster metadata back to an earlier version. So a replica logs the
 *      version of the shard's record before it executes an import's write or counts for I3. Writes
 *      wait while the log has a newer version than the metadata. */
#pragma once

#include "shard/shard.h"

struct meta;
struct meta_shard;

/* Returns the server of the shard's import replica, or 0 if there is none. */
struct server_id site_mirror_import_replica(const struct meta *m, struct group_id group);
/* Returns whether the request has a write that must wait under I1 or I5 above. */
bool site_mirror_delays_request(const struct shard *s, const struct shard_request *q);
/* Adds I2 above to the reply condition, if the request is an import's write in MODE multi. */
void site_mirror_extend_condition(const struct shard *s, const struct shard_request *q,
                                  struct shard_reply_condition *condition);
/* Returns whether another voter has all of this replica's durable writes, or there is no other
 * voter. */
bool site_mirror_is_replicated(const struct shard *s);

enum site_version_state {
    SITE_VERSION_PENDING = 1,
    SITE_VERSION_APPENDED, /* This call has appended the version to the log. */
    SITE_VERSION_LOGGED,   /* The version is durable, and so is every write that I3 must count. */
};
/* Takes the next step to log the version of the shard's record (I5 above). */
enum site_version_state site_mirror_log_version(struct shard *s, const struct meta_shard *record,
                                                struct instant now);
/* Returns whether the replica has a member list, and can work without a newer one. */
bool site_mirror_may_keep_list(const struct shard *s);
/* Returns whether the replicas on the `n` servers in `ids` use this replica's member list and have
 * the same writes as this replica (I3 above). */
bool site_mirror_is_in_sync_with(const struct shard *s, const struct server_id *ids, uint32_t n);
/* Implements shard_hooks.write_mirrored. A sibling needs a log entry of its own, so the first entry
 * has all changes except each key's later siblings, and further entries follow immediately. */
enum error_code site_mirror_write(struct shard *s, const struct command_call *call,
                                  struct bytes effects);
