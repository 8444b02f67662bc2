/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the replication stream of a Redis server to sennit, each command exactly once.
 *
 * A "source" is one Redis master. Its "position" is a replication id, an offset and the
 * selected database. sennit stores one position per source, where no client sees it.
 *
 * Commands are collected in batches. A batch is one transaction, over as many shards as it
 * needs, that also replaces the old position with the new one. The server undoes the whole
 * transaction if the old position differs or if any command fails. A batch can therefore
 * be sent again after any error, and two imports of one source cannot repeat a command.
 * One batch is in flight while the next one is collected.
 *
 *     struct applier *a = apply_open(options, name, NULL);
 *     apply_read_position(a, &state);                 to resume, send PSYNC id offset+1
 *     apply_begin_snapshot(a); load the snapshot; apply_end_snapshot(a, id, offset, database);
 *     apply_add_command(a, args, n_args, offset);     for every command of the stream
 *     apply_flush(a);                                 when no more input is waiting
 *
 * All functions block, and retry through leader changes and broken connections. With --follow,
 * they retry without a time limit, also wait for free space, and log a long wait. They print no
 * errors. After APPLY_FAILED, apply_error() returns the cause. */
#pragma once

#include "libclient/cluster_link.h"
#include "migrate/position.h"

struct applier;
struct import_options;

enum apply_result {
    APPLY_OK = 0,
    /* The stored position is not the expected one: another import of this source has
     * advanced it, or a failover has lost writes. Uncommitted commands were discarded.
     * Call apply_read_position(), and continue from that position. */
    APPLY_POSITION_MOVED,
    /* A keyspace is not a mirror, so the batch was not applied. apply_confirm_switch() finds out
     * whether a switch is the cause. */
    APPLY_PROMOTED,
    APPLY_FAILED, /* The position stays before the command that failed. */
};

/* Connects to sennit and changes nothing. `source` names the position, for example
 * "host:port". For a master of a Redis Cluster, `slots` has the bit (1 << slot % 8) of
 * byte slot / 8 set for each of its hash slots, and only keys in those slots are ever deleted.
 * Otherwise `slots` is NULL. Returns NULL after printing an error. */
struct applier *apply_open(const struct import_options *options, const char *source,
                           const uint8_t *slots);
void apply_close(struct applier *a);
/* Declares that the source's JSON module is RedisJSON (json_commands.h). */
void apply_expect_redisjson(struct applier *a);
/* Names a key with a JSON number that sennit rounds, unless the key was named recently. */
void apply_warn_rounded_key(struct applier *a, uint32_t database, struct bytes key);
/* Names the key if its DUMP payload is a JSON document that sennit will round or refuse. */
void apply_inspect_payload(struct applier *a, uint32_t database, struct bytes key,
                           struct bytes payload);
const char *apply_error(const struct applier *a);
/* Returns the sennit server that the applier has used last. */
struct endpoint apply_current_server(const struct applier *a);

/* Returns whether `slots`, as for apply_open(), includes the hash slot of `key`. */
bool apply_slots_contain_key(const uint8_t *slots, struct bytes key);

/* Reads the stored position, from which apply_add_command() then continues. Does not disturb
 * another import. */
MUST_USE enum apply_result apply_read_position(struct applier *a, struct import_position *out);
/* Returns the position that this import has last read or committed. */
const struct import_position *apply_last_position(const struct applier *a);

/* Prepares for a snapshot: makes the keyspaces mirrors, stores APPLY_PHASE_LOADING, and deletes
 * the source's keys. Fails if keys exist that no unfinished import of this source has
 * written, unless options->overwrite is set. */
MUST_USE enum apply_result apply_begin_snapshot(struct applier *a);
/* Stores APPLY_PHASE_FOLLOWING with the position of the snapshot. */
MUST_USE enum apply_result apply_end_snapshot(struct applier *a, const char *id, uint64_t offset,
                                              uint32_t database);
/* Stores the new replication id from the source's +CONTINUE reply. The offset is not reset. */
MUST_USE enum apply_result apply_set_replication_id(struct applier *a, const char *id);

struct apply_sweep {
    /* Returns whether to keep a key, which is named as in sennit. */
    bool (*keeps)(void *context, unsigned database, struct bytes key);
    /* Is called after each page of keys, and may add commands if it also commits them. Returns
     * false to skip the remaining pages. */
    bool (*after_page)(void *context);
    void *context;
};
/* Deletes the source's keys that `sweep` does not keep. All added commands must be committed. */
MUST_USE enum apply_result apply_delete_stale_keys(struct applier *a,
                                                   const struct apply_sweep *sweep);

/* Adds a command of the stream, which ends at `offset`. Pass every command, including PING
 * and REPLCONF. The arguments are copied. A full batch is sent. */
MUST_USE enum apply_result apply_add_command(struct applier *a, const struct bytes *args,
                                             uint32_t n_args, uint64_t offset);
/* Commits all added commands, except those of a MULTI whose EXEC has not arrived. Then copies some
 * of the stale keys. */
MUST_USE enum apply_result apply_flush(struct applier *a);
/* Returns whether apply_flush() must be called again even if no further command arrives. */
bool apply_has_stale_keys(const struct applier *a);

/* Fails if the last snapshot of a Redis Cluster began with another `layout` of hash slots, unless
 * options->overwrite is set. The position of an earlier layout must not be used again, because
 * snapshots under other positions have replaced its keys. apply_begin_snapshot() stores `layout`. */
MUST_USE enum apply_result apply_use_slot_layout(struct applier *a, uint64_t layout);
/* Sets *is_lost if a forced failover since apply_begin_snapshot() may have lost imported writes.
 * Only a new snapshot repairs that. */
MUST_USE enum apply_result apply_check_lost_writes(struct applier *a, bool *is_lost);
/* Fails if a keyspace would refuse the writes of clients after apply_promote_keyspaces(). */
MUST_USE enum apply_result apply_check_ready(struct applier *a);
/* Stores or removes the record that a switch has begun. Remove it before the source accepts writes
 * again. Does nothing unless the position keyspace is a mirror. */
MUST_USE enum apply_result apply_record_switch(struct applier *a, bool has_begun);
/* Reads the record of apply_record_switch(). */
MUST_USE enum apply_result apply_check_switch_begun(struct applier *a, bool *has_begun);
/* Explains APPLY_PROMOTED or APPLY_PHASE_PROMOTED, and waits for a switch that is in progress.
 * Returns APPLY_PROMOTED if a switch has made all keyspaces writable, APPLY_POSITION_MOVED if it
 * was rolled back, and APPLY_FAILED if nobody has switched. */
MUST_USE enum apply_result apply_confirm_switch(struct applier *a);

/* Records the switch, and sets MIRROR no on the keyspaces. Afterwards every server accepts writes
 * from clients and refuses writes from an import. The call is idempotent. */
MUST_USE enum apply_result apply_promote_keyspaces(struct applier *a);
/* Sets MIRROR yes on the keyspaces again, and leaves the position as it is. */
MUST_USE enum apply_result apply_demote_keyspaces(struct applier *a);
/* Sets *written if a client has changed a key since apply_begin_snapshot(). The result is final
 * only after apply_demote_keyspaces(). */
MUST_USE enum apply_result apply_check_client_writes(struct applier *a, bool *written);
