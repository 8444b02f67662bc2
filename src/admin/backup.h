/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the backup state of one connection. backup.c streams the keys of a shard to the
 * client, and hold.c makes the backups of several shards consistent with each other.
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
#include "store/disk/export.h"

struct backup_part {
    struct group_id group;
    /* The export that FIX opened. NULL before FIX, and after BEGIN has taken the
     * export. */
    struct store_export *copy;
};

struct backup {
    struct client_ctx *client_ctx;
    struct backup_part *parts; /* The shards that HOLD holds. */
    uint32_t n_parts, parts_cap;
    /* Time at which the hold expires. 0 if nothing is held or all shards are frozen. */
    struct instant held_until;
    struct group_id group; /* The shard that is being streamed. */
    /* The export that NEXT reads, or NULL if there is none. */
    struct store_export *source;
    /* The backup was aborted because the client was too slow. NEXT returns an error. */
    bool ended;
    uint64_t given;
    struct instant opened; /* Time at which streaming of `source` began. */
    /* Time of the client's last activity. 0 until an export is ready. */
    struct instant used;
    struct backup *next;
};

/* Creates the backup state of a client. If too many backups are in progress, replies with
 * an error and returns NULL. */
struct backup *backup_new(struct server *s, struct client_ctx *c);
/* Parses a shard number. Returns META_GROUP if the text is not a valid number for a data
 * shard. */
struct group_id backup_shard(struct bytes number);
/* Returns whether the shard exists and this server leads it. If not, also replies to the
 * client with an error or a redirect. */
bool backup_is_here(struct server *s, struct client_ctx *c, struct group_id group);
/* Returns a new request for a linearizable read of no keys. A successful read proves that
 * a majority still accepts the shard's leader. */
struct request *backup_round(struct server *s, struct group_id group);

/* ---- hold.c ---- */
/* Executes BACKUP HOLD. `args` are the shard numbers. */
void backup_hold(struct server *s, struct client_ctx *c, const struct bytes *args,
                 uint32_t n_args);
/* Executes BACKUP FIX. */
void backup_fix(struct server *s, struct client_ctx *c);
/* Releases the backup's holds, and closes the exports that BEGIN has not taken. */
void backup_let_go(struct server *s, struct backup *b);
/* Returns the export that FIX opened for a shard, and passes its ownership to the caller.
 * Returns NULL if there is no such export or it was already taken. `b` may be NULL. */
struct store_export *backup_fixed(struct backup *b, struct group_id group);
/* Cancels the hold's timeout once all shards are frozen, or releases the shards if the
 * timeout has passed. */
void backup_hold_on_iteration(struct server *s, struct backup *b);
