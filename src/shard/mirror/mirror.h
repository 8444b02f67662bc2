/* SPDX-License-Identifier: Apache-2.0 */
/* The rules of a shard whose keyspace has MIRROR yes, and the MIRROR commands.
 *
 * An "import" is a connection that has sent CLIENT IMPORT ON. "Promotion" is the change to
 * MIRROR no.
 *
 *  M1  Only imports write to a mirror, and imports write only to mirrors.
 *  M2  Nothing expires in a mirror. An import sees keys and hash fields whose TTL has
 *      passed, because the source decides when they are deleted. Other clients do not.
 *  M3  An import's transaction is undone if one of its commands fails. MIRROR ADVANCE
 *      fails unless the stored position is the expected one, so a batch is applied once.
 *  M4  Once a change of MIRROR is acknowledged, no leader follows the old value. The change
 *      gives each shard a new membership version, which the shard logs before KEYSPACE
 *      ALTER replies. A leader whose log has a newer version than its cluster metadata
 *      makes writes wait.
 *  M5  The first write of a client after the promotion is recorded in the same log entry.
 *  M6  Replies wait for the commit even with ACK async, until the entry of M5 is committed.
 *      A failover could otherwise lose one shard's part of a batch, but keep the position.
 *  M7  Whatever the option READ says, a leader confirms its leadership before it replies to
 *      an import or to a MIRROR command, and before it refuses a write under M1.
 *  M11 From feature level 5, a mirror that has too few reachable followers for its ACK waits
 *      only for the commit. Otherwise it could neither follow nor be promoted. The clients'
 *      writes from before MIRROR yes still wait for ACK.
 *
 * shard/multi/replication/site_mirror.h has the rules of MODE multi.
 *
 * The state is kept in system items (data/item.h), which a flush does not delete:
 *
 *    key u8 SYSTEM_MIRROR, the position's name    value: the position, any text
 *    key u8 SYSTEM_MIRROR                         value: u8 1 if a client has written, else 0
 *
 * The second item is the "write record". An import's first write creates it. In MODE multi, the
 * first MIRROR ADVANCE does. Both values then begin with a u64be version number, and a state
 * transfer keeps the greater value. */
#pragma once

#include "base/mutation.h"
#include "shard/txn/hooks.h"

/* Returns whether the leader must check that its MIRROR option is current before a client's write,
 * and record the first such write after a promotion (M4 and M5 above). */
bool mirror_tracks_writes(struct shard *s);
/* Returns whether replies must wait for the commit (M6 above). */
bool mirror_awaits_commit(struct shard *s);
/* Returns whether this leader now ignores the option ACK (M11 above). */
bool mirror_waives_ack(const struct shard *s);
/* Returns whether the leader's MIRROR option is current enough to evaluate the request (M4 above).
 * May log the write record. */
enum shard_refusal mirror_check_request(struct shard *s, const struct shard_request *q);
/* Records that a client has written to this former mirror, after a request has emitted effects (M5
 * above). */
void mirror_record_client_write(struct shard *s, const struct shard_request *q);
/* Returns whether the shard has a write record, which says whether a client has written to it. */
bool mirror_has_write_record(struct shard *s);
/* Returns whether the shard is a mirror in which an import has stored a position. */
bool mirror_is_import_target(struct shard *s);
/* Returns this shard's part of the reply to MIRROR WRITTEN. */
bool mirror_was_written(struct shard *s);
/* Adds an effect to the current entry that creates or replaces the write record. */
void mirror_set_write_record(struct shard *s, bool is_written);
/* Evaluates a MIRROR subcommand. `ctx` is the shard. */
void mirror_run_command(void *ctx, const struct command_call *call);

/* Returns whether keys and hash fields stay stored after their TTL (M2). */
static inline bool mirror_keeps_expired_keys(const struct shard *s)
{
    return s->evict.options.is_mirror &&
           !IS_MUTANT(s->config.mutant, mirror_expires, mirror_collection_expires);
}

/* Returns whether any of the mirror rules above may apply to the request. For most requests, none
 * does. */
static inline bool mirror_applies_to_request(struct shard *s, const struct shard_request *q)
{
    return s->evict.options.is_mirror || q->is_import ||
           (s->untracked_term.v != s->leader_term.v && mirror_tracks_writes(s));
}
