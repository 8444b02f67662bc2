/* SPDX-License-Identifier: Apache-2.0 */
/* backup - what a connection has of copies; backup.c gives them out, hold.c takes several at once.
 *
 * Of one shard:      BEGIN ──► NEXT ...
 * Of several, so that no transaction over them is in one copy and not in the other, at each server that
 * leads some of them:
 *                    HOLD ──► (all servers have answered) ──► FIX ──► BEGIN ──► NEXT ... BEGIN ──► ...
 */
#pragma once

#include "admin/admin.h"
#include "store/disk/export.h"

struct backup_part {
    struct group_id group;
    struct store_export *copy; /* NULL: not yet, or it was begun */
};

struct backup {
    struct client_ctx *client_ctx;
    struct backup_part *parts; /* that HOLD named */
    uint32_t n_parts, parts_cap;
    struct instant held_until;   /* 0: nothing is held, or all of it is frozen */
    struct group_id group;       /* whose keys are given */
    struct store_export *source; /* NULL: no shard's */
    bool ended;                  /* it was too slow, and NEXT says so */
    uint64_t given;
    struct instant opened; /* `source` */
    struct instant used;   /* 0: there is nothing to be given yet */
    struct backup *next;
};

/* NULL: there are as many as may be, and the client was told. */
struct backup *backup_new(struct server *s, struct client_ctx *c);
struct group_id backup_shard(
    struct bytes number); /* META_GROUP: it is no number of one */
/* False: there is none, or it is led elsewhere, and the client was told. */
bool backup_is_here(struct server *s, struct client_ctx *c, struct group_id group);
/* Asks a majority whether this server leads. */
struct request *backup_round(struct server *s, struct group_id group);

/* ---- hold.c ---- */
void backup_hold(struct server *s, struct client_ctx *c, const struct bytes *args,
                 uint32_t n_args);
void backup_fix(struct server *s, struct client_ctx *c);
void backup_let_go(struct server *s, struct backup *b);
/* The copy that FIX took; NULL: it took none of this shard, or it was begun before. */
struct store_export *backup_fixed(struct backup *b, struct group_id group);
void backup_hold_on_iteration(struct server *s, struct backup *b);
