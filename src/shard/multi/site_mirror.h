/* SPDX-License-Identifier: Apache-2.0 */
/* A MODE multi shard whose keyspace has MIRROR yes. shard/mirror/mirror.h has the common rules, of
 * which M1 applies unchanged.
 *
 * An import repeats a write if it gets no reply. If another replica executed the repetition, the
 * two writes would be concurrent. The first could then arrive at any later time, and add a false
 * sibling or restore a deleted key. These rules make all writes of imports sequential:
 *
 *  I1  Only the "import replica", the shard's first voter, executes the writes of imports. The
 *      other servers forward them.
 *  I2  Those writes wait while the shard's members or the option MIRROR are changing.
 *  I3  Such a change completes only when all replicas have applied it and have the same writes.
 *      So a new import replica has all writes of the old one. This rule also replaces M4: after
 *      KEYSPACE ALTER ... MIRROR yes, every replica refuses clients and has all their writes.
 *  I4  An expired collection stays stored, and imports see it (M2). The source may still extend
 *      its TTL, and would not send the elements again. Strings are always sent whole. */
#pragma once

#include "shard/shard.h"

struct meta;

/* Returns the server of the shard's import replica, or 0 unless the shard is a MODE multi
 * mirror. */
struct server_id site_mirror_import_replica(const struct meta *m, struct group_id group);
/* Returns whether this replica may execute an import's write now (I1 and I2 above). */
bool site_mirror_accepts_imports(const struct shard *s);
/* Returns whether the replicas on the `n` servers in `ids` use this replica's member list and have
 * the same writes as this replica (I3 above). */
bool site_mirror_is_in_sync_with(const struct shard *s, const struct server_id *ids, uint32_t n);
/* Implements shard_hooks.write_mirrored. A sibling needs a log entry of its own, so the first entry
 * has all changes except each key's later siblings, and further entries follow immediately. */
enum error_code site_mirror_write(struct shard *s, const struct command_call *call,
                                  struct bytes effects);
