/* SPDX-License-Identifier: Apache-2.0 */
/* plan - what each shard has to do of an EXEC, or of a command, whose keys lie in several.
 *
 *     struct plan *p = plan_new(s, asker, exec);
 *     what the client asks for into p->commands and p->watches
 *     enum error_code o = plan_make(p, asker);
 *     transact(s, asker, p);                                         transact.h
 *
 * A command whose keys lie apart is done key by key where that is the same (MGET, MSET, DEL ...), and
 * the replies are joined to the one that its client knows.
 *
 * Others write in one shard what depends on another (move.h, take.h, compute.h), of which commands
 * before them may have written something.  Such a plan rests on replies to some of its own commands.
 * Each shard refuses its part if one of them is other than the plan takes it for; then the plan learns
 * what it was, and is made again.  So what is committed fits together, however it was found.
 *
 * Limits   TXN_GROUPS_MAX shards, FORWARD_COMMANDS_MAX commands for each
 */
#pragma once

#include "route/request_txn.h"

struct plan_part { /* of one shard */
    struct group_id group;
    uint8_t database;
    struct buf watches, commands; /* as they travel in struct forward */
    uint32_t n_watches, n_commands;
    struct buf keys; /* of the commands, as watches, while none of the plan writes */
    uint32_t n_keys;
    struct buf origins;             /* of struct shard_request */
    struct shard_position position; /* what the client must see there */
    bool unknown; /* nobody has asked yet for a reply that the plan rests on */
};

struct plan {
    struct server *server;
    uint8_t resp;
    bool exec;                    /* answered by an array of replies */
    const struct command *origin; /* the client's command that is being planned */
    /* The client's own commands and watches, as they travel in struct forward. */
    struct buf watches, commands;
    uint32_t n_watches, n_commands;
    struct buf watched_in; /* u8 database of each watch */
    uint64_t routed;       /* version of the meta view by which the watches were */
    struct buf dedup;      /* id of CLIENT REQUEST; empty: none */
    /* The earliest expiry time of a key or hash field that any try has moved; 0: none. */
    struct wall first_expiry;

    /* ---- made of these ---- */
    enum error_code failure; /* why there can be no such transaction */
    uint64_t made;           /* by this version of the meta view */
    uint8_t database; /* of the key that is put next; in the end, behind all SELECTs */
    bool writes;
    bool locks;   /* LOCK RENEW or RELEASE: their leases take no trial back */
    bool unknown; /* so is a part: only such ones are asked, and none is prepared */
    uint32_t n_parts;
    struct plan_part parts[TXN_GROUPS_MAX];
    /* Replies that it rests on, in order: of each u8 part (and a bit if it is required), u32 its command there, the reply as a blob. */
    struct buf rests;
    struct cursor learned; /* those of the plan before, from the next one on */
    /* Of each command: u8 how, u32 n, n * u8 the part that has its next reply, and for what the plan tells
     * the reply as a blob. */
    struct buf joins;
};

struct plan *plan_new(struct server *s, const struct client_ctx *c, bool exec);
void plan_free(struct plan *p);
/* NONE, or why there can be no such transaction. */
MUST_USE enum error_code plan_make(struct plan *p, const struct client_ctx *c);
/* One key more, without making the rest. */
MUST_USE enum error_code plan_watch(struct plan *p, const struct forward_watch *watch);
/* Whether a command can be planned whose keys lie apart. */
bool plan_splits(const struct command *command);
/* Of the client's own commands; 0: they have no id. */
uint64_t plan_hash(const struct plan *p);
/* Replies that a part must give, as struct shard_request has them. */
void plan_expects(const struct plan *p, uint32_t part, struct buf *out);
/* A part's replies, one after the other.  True: the plan rests on others, and is to be made again. */
bool plan_learn(struct plan *p, uint32_t part, struct bytes replies);
/* `replies` of the parts, each one after the other, become the one that the client gets.  False: they
 * are not what this plan asked for. */
MUST_USE bool plan_join(const struct plan *p, const struct bytes *replies,
                        struct buf *out);

/* ---- for move.c, take.c, streams.c and compute.c, while a plan is made ---- */

struct plan_call { /* a command of the client */
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
};
/* Puts the commands that stand for a call, and writes its reply.  If it writes none, the reply is that of
 * the last command.  It must ask (plan_ask()) as often each time that the plan is made. */
typedef void plan_fn(struct plan *p, const struct plan_call *call, struct reply *told);

#define PLAN_ARGS(...)                                                                   \
    (const struct bytes[]){__VA_ARGS__},                                                 \
        sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes)

/* A command of one key. */
void plan_put(struct plan *p, const struct bytes *args, uint32_t n_args);
/* Likewise, and the whole transaction fails unless it replies OK. */
void plan_require(struct plan *p, const struct bytes *args, uint32_t n_args);
/* Likewise, and the plan rests on the reply: what it is taken for.  `first`: before anybody knows; empty: it
 * is to be asked for. */
struct bytes plan_ask(struct plan *p, const char *first, const struct bytes *args,
                      uint32_t n_args);
/* True: the reply is an error, and is told. */
bool plan_tells_error(struct reply *told, struct bytes reply);
