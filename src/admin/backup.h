/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the backup state of one connection. backup.c streams the keys of a shard to the
 * client, and backup_hold.c makes the backups of several shards consistent with each other.
 *
 * To back up one shard, a client sends:
 *
 *      BEGIN ──► NEXT ...
 *
 * A backup of several shards must contain each cross-shard transaction completely or not
 * at all. For that, the client sends the following to every server that leads one of the
 * shards:
 *
 *      HOLD ──► (wait for all servers) ──► FIX ──► BEGIN ──► NEXT ... ──► BEGIN ──► ...
 *
 * HOLD pauses cross-shard transactions. FIX freezes the state of the held shards and
 * opens an export, which is a reader of one checkpoint, for each. */
#pragma once

#include "admin/admin.h"
#include "store/readers/export.h"

struct backup_shard_export {
    struct group_id group;
    /* These fields are copied from the metadata, because a resharding may replace the shard before
     * BACKUP BEGIN. */
    struct meta_text keyspace;
    uint32_t slot_first, slot_last;
    /* The reader of the shard's checkpoint (export) that BACKUP FIX opened. NULL before
     * FIX, and after BACKUP BEGIN has taken over the reader. */
    struct store_export *reader;
};

struct backup {
    struct client_ctx *client_ctx;
    /* The shards whose cross-shard transactions BACKUP HOLD has paused. */
    struct backup_shard_export *held_shards;
    uint32_t n_held_shards, held_shards_cap;
    /* Time at which the pause of cross-shard transactions (BACKUP HOLD) times out. 0 if
     * nothing is paused, or if BACKUP FIX has frozen the state of all the shards. */
    struct instant hold_deadline;
    /* The checkpoint reader (export) that BACKUP NEXT reads from, or NULL. */
    struct store_export *reader;
    struct group_id group; /* The shard that `reader` reads. */
    /* True if the backup was aborted because the client was too slow. BACKUP NEXT then
     * returns an error. */
    bool is_aborted;
    uint64_t sent_bytes;
    /* Time at which the server began to stream the checkpoint in `reader` to the
     * client. */
    struct instant opened_at;
    /* Time of the client's last activity. 0 until the backup's data is ready to be
     * read. */
    struct instant last_used_at;
    struct backup *next;
};

/* Creates the backup state of a client. If too many backups are in progress, replies with
 * an error and returns NULL. */
struct backup *backup_new(struct server *s, struct client_ctx *c);
/* Parses a shard number. Returns META_GROUP if the text is not a valid number for a data
 * shard. */
struct group_id backup_parse_shard_id(struct bytes number);
/* Fills `out` and returns true if the shard exists and serves clients. */
bool backup_describe_shard(const struct server *s, struct group_id group,
                           struct backup_shard_export *out);

/* ---- backup_hold.c ---- */
/* Executes BACKUP HOLD. `args` are the shard numbers. */
void backup_hold_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                         uint32_t n_args);
/* Executes BACKUP FIX, which freezes the state of the shards that BACKUP HOLD has paused,
 * and opens a reader of that state for each shard. */
void backup_fix_command(struct server *s, struct client_ctx *c);
/* Replies with the reason why shard_open_export() has failed for the shard. */
void backup_reply_export_failed(const struct server *s, struct group_id group, struct reply *r);
/* Resumes the cross-shard transactions that the backup has paused, and closes the
 * checkpoint readers (exports) that BACKUP BEGIN has not taken over. */
void backup_release_hold(struct server *s, struct backup *b);
/* Returns the export that BACKUP FIX opened for a shard. The caller must close its reader. That
 * reader is NULL if there is no such export or it was already returned. `b` may be NULL. */
struct backup_shard_export backup_take_fixed_export(struct backup *b, struct group_id group);
/* Checks the pause of cross-shard transactions that BACKUP HOLD started. Cancels its
 * timeout once BACKUP FIX has frozen the state of all the shards, or ends the pause if
 * the timeout has passed. */
void backup_hold_on_iteration(struct server *s, struct backup *b);
