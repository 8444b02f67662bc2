/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the log of a replica that has lost its checkpoint.
 *
 * The checkpoint has the configuration and the term at which the log begins. Without both, the
 * replica cannot use an intact log. If the replica is the only voter, no leader will repair it, and
 * its log may have acknowledged entries that no other replica has.
 *
 * Recovery therefore collects the records of such a replica in a "detached log". Meanwhile the
 * replica is an empty one that needs repair. It drops all messages, and writes only the state that
 * it found on disk, so a restart finds the same log again. One of two steps ends this condition:
 *
 *   attach  Another replica sends an "anchor": the term and configuration at a committed index that
 *           the detached log reaches back to. The replica gets its log, vote and trust state back,
 *           and continues like one that has compacted its log. The caller must not apply entries
 *           until it has installed a snapshot.
 *   drop    The replica gives up the log, and a leader repairs the replica (trust.h). */
#pragma once

#include "replication/raft/raft.h"

struct raft_anchor {
    struct log_index index;
    struct term term;
    /* The term of the sender's last entry, or `term` if the sender's log may have lost entries. */
    struct term last_term;
    bool is_committed; /* The sender knows that the entry `index` is committed. */
    struct raft_config config;
};

/* Makes an empty replica collect the records that are restored from now on. */
void raft_begin_detached_log(struct raft *raft);
/* Drops the detached log, unless it is known to have all entries that the replica acknowledged
 * after its lost checkpoint. Call this after the last record is restored. */
void raft_verify_detached_log(struct raft *raft);
/* Frees the detached log, if there is one. */
void raft_drop_detached_log(struct raft *raft);
/* Returns the lowest index that an anchor may have, or 0 if there is no detached log. */
struct log_index raft_detached_base(const struct raft *raft);
/* Returns the epoch of a replica whose log is detached. */
uint32_t raft_detached_epoch(const struct raft *raft);
/* Returns the last leader whose message was dropped because the log is detached, or 0. */
struct server_id raft_detached_leader(const struct raft *raft);

/* Fills `out` with the anchor for another replica whose raft_detached_base() is `wanted`. The
 * anchor's index is lower than `wanted` if this log is too short. Returns false if this replica is
 * empty. */
MUST_USE bool raft_get_anchor(const struct raft *raft, struct log_index wanted,
                              struct raft_anchor *out);
/* Attaches the detached log to `anchor`. Returns false and changes nothing if they do not fit. If
 * the log is empty afterwards, the caller must record that as for a snapshot. */
MUST_USE bool raft_attach_log(struct raft *raft, const struct raft_anchor *anchor);

/* Returns the index up to which the write-ahead log may drop entries, given that a checkpoint has
 * the entries up to `index`. The last entry stays until a saved commit index shows where the log
 * ends. */
struct log_index raft_releasable_index(const struct raft *raft, struct log_index index);

/* ---- for use within src/replication/raft; the log must be detached ---- */
void raft_detached_on_entry(struct raft *raft, const struct raft_entry *entry);
void raft_detached_on_state(struct raft *raft, const struct raft_hard_state *state);
void raft_detached_on_snapshot(struct raft *raft, struct log_index index, bool clears_log);
void raft_detached_on_message(struct raft *raft, const struct raft_msg *msg);
/* Returns the state that recovery found on disk. */
const struct raft_hard_state *raft_detached_state(const struct raft *raft);
