/* SPDX-License-Identifier: Apache-2.0 */
/* A plan divides an EXEC, or a single command whose keys are in several shards, into one
 * part per shard.
 *
 *      struct plan *p = plan_new(s, client, exec);
 *      ... append the client's commands and watches to p->commands and p->watches
 *      enum error_code error = plan_make(p, client);
 *      transact(s, client, p);                             see transact.h
 *
 * Commands such as MGET, MSET and DEL are split key by key, and the shards' replies are
 * joined into one reply.
 *
 * Other commands write to one shard based on data in another (move.h, take.h, compute.h),
 * which earlier commands of the EXEC may have changed. Such a plan "depends on" the
 * replies to some of its own commands. The expected replies are sent with each part, and
 * a shard refuses its part if a reply differs. The plan then learns the actual reply and
 * is made again. A committed transaction is therefore always consistent, even if the
 * first expectation was a guess.
 *
 * Each shard gets fewer than FORWARD_COMMANDS_MAX commands. */
#pragma once

#include "route/request_txn.h"

enum { PLAN_ELEMENTS_MAX = 5000000 };

struct plan_limits { /* The limits of one feature level. */
    uint32_t shards;
    uint64_t bytes;    /* Data that one command moves between shards. */
    uint64_t moved;    /* Elements that RENAME, COPY or MOVE moves. */
    uint64_t combined; /* Elements that a command such as SUNION fetches. */
    /* The errors for moving too much data, and for writing too much to one shard. */
    enum error_code moves_much, writes_much;
};

struct plan_claim { /* A key that the transaction may read or write. */
    struct group_id group;
    uint64_t claim; /* From txn_claim_for_key(). */
};

struct plan_part { /* The commands and watched keys that one shard executes. */
    struct group_id group;
    uint8_t database;
    /* This shard's watched keys and commands, encoded as in a request that is forwarded
     * to a leader (struct forward). */
    struct buf watches, commands;
    uint32_t n_watches, n_commands;
    /* The keys of this shard's commands, in the same encoding as watched keys. A
     * read-only transaction uses them to check that the keys have not changed. The list
     * is incomplete if the plan writes. */
    struct buf keys;
    uint32_t n_keys;
    /* For each command, the name of the client command from which it was derived, such as
     * RENAME for a DEL. Used for keyspace events (see shard_request.origins). */
    struct buf origins;
    /* The log position that the shard must have reached for this client. */
    struct shard_position position;
    /* Other commands of the plan must be derived from one of this shard's replies, such
     * as the value that RENAME moves, and that reply has not been fetched yet. */
    bool unknown;
    /* The number and the encoded length of the commands up to the last plan_ask(). */
    uint32_t n_asked;
    size_t asked_len;
    /* The first and the last of this shard's entries in plan.expected, as an index plus
     * 1; 0 if there are none. */
    uint32_t first_expected, last_expected;
    uint64_t expected_bytes; /* Total length of the replies in those entries. */
};

struct plan {
    struct server *server;
    /* The cluster had reached META_FEATURE_TXN_RESERVATIONS when the plan was created. */
    bool level_4;
    const struct plan_limits *limits;
    uint8_t resp;
    uint8_t first_database; /* The client's database before the first command. */
    bool exec;              /* The plan is for an EXEC, so the client gets an array of replies. */
    bool no_touch;          /* The value of forward.no_touch in each request. */
    bool imports;           /* The client has sent CLIENT IMPORT ON. */
    const struct command *origin; /* The client command that is being planned. */
    /* The client's commands and watches, encoded as in struct forward. */
    struct buf watches, commands;
    uint32_t n_watches, n_commands;
    struct buf watched_in; /* The database number of each watched key, one u8 each. */
    /* Version of the cluster metadata with which the watched keys were assigned to
     * shards. */
    uint64_t routed;
    struct buf dedup;  /* Id from CLIENT REQUEST; empty if none. */
    struct buf caller; /* The value of forward.caller in each request. */
    /* The earliest expiry time of a key or hash field that any attempt has moved; 0 if
     * none. */
    struct wall_time first_expiry;

    /* plan_learn() has changed an expected reply since plan_make() last ran. The commands
     * then do not match the expected replies, and must not be prepared. */
    bool stale;
    bool lists_claims; /* Makes plan_make() fill `claims`. */

    /* ---- computed by plan_make() ---- */
    /* The reason why the transaction cannot run, or ERROR_NONE. */
    enum error_code failure;
    /* If the plan failed with ERROR_TXN_MODE, the shard whose mode does not support
     * cross-shard transactions. */
    struct group_id wrong_mode;
    uint64_t made; /* Version of the cluster metadata with which the plan was made. */
    /* While the plan is made, the number of the database that the next command uses.
     * Afterwards, the database that the last SELECT has chosen. */
    uint8_t database;
    bool writes;
    /* The transaction has a LOCK command. That is refused, because an aborted attempt
     * cannot undo changes to the leader's lock timers. */
    bool locks;
    /* The plan needs a reply that has not been fetched yet, so some entry of `parts` has
     * `unknown` set. The next attempt only fetches the replies of those shards and
     * prepares nothing. */
    bool unknown;
    /* The plan uses TXSIZE or TXRESULT, so its replies differ from those of a plan for the
     * same commands at feature level 3. */
    bool selects;
    /* Hash of the client's commands for deduplication, or 0 if the request has no id. */
    uint64_t hash;
    struct plan_part *parts;
    uint32_t n_parts, parts_cap;
    struct hmap by_group; /* Maps a group id to its index in `parts` plus 1. */
    /* The keys that this plan or a later plan for the same commands may use, as an array
     * of struct plan_claim. */
    struct buf claims;
    /* The replies that the plan expects from the shards, as an array of struct expected
     * (plan.c). The plan has derived other commands from these replies, or requires them
     * to be OK (plan_require()). */
    struct buf expected;
    /* While plan_make() runs: the previous value of `expected`, the index of its first
     * entry that plan_ask() has not passed, and the index of the client command that is
     * being planned. */
    struct buf learned;
    uint32_t next_learned, call;
    /* How to build the reply to each client command from the shards' replies. Per
     * command: u8 method (enum joining in plan.c), u32 number of shard replies, then for each of those a u32 index into `parts`. For JOIN_TOLD and JOIN_COMPUTED, the text that was written during planning follows as a blob. */
    struct buf joins;
};

/* Returns an empty plan for a client's command or EXEC. */
struct plan *plan_new(struct server *s, const struct client_ctx *c, bool exec);
/* Frees a plan. */
void plan_free(struct plan *p);
/* Divides the client's commands among the shards, using the replies that plan_learn() has
 * recorded so far. Returns ERROR_NONE, or the reason why the transaction cannot run. */
MUST_USE enum error_code plan_make(struct plan *p, const struct client_ctx *c);
/* Adds one watched key to the plan's entry for its shard, without making the plan
 * again. */
MUST_USE enum error_code plan_watch(struct plan *p, const struct forward_watch *watch);
/* Returns whether the command can run with keys in several shards. */
bool plan_splits(const struct command *command);
/* Returns the plan's entry for a shard, or NULL. */
struct plan_part *plan_part_of(const struct plan *p, struct group_id group);
/* Appends the replies that the plan expects from the shard p->parts[part], in the format
 * of shard_request.expects. */
void plan_expects(const struct plan *p, uint32_t part, struct buf *out);
/* Records the actual replies of the shard p->parts[part], given concatenated. Returns
 * true if any differs from the expected reply; the caller must then call plan_make()
 * again. */
bool plan_learn(struct plan *p, uint32_t part, struct bytes replies);
/* Builds the client's reply. replies[i] has the concatenated replies of the shard
 * p->parts[i]. Returns false if they do not match the plan's commands. */
MUST_USE bool plan_join(const struct plan *p, const struct bytes *replies, struct buf *out);

/* ---- helpers for the planners in move.c, take.c, streams.c and compute.c ---- */

struct plan_call { /* One command of the client. */
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
};
/* A function of this type adds to the plan the single-shard commands that implement one
 * client command, and writes the client's reply to `told`. If it writes none, the client
 * gets the reply of the last added command. The plan may be made several times. A learned reply is used again if its plan_ask() has the same arguments, and the same position among the calls for this client command. */
typedef void plan_fn(struct plan *p, const struct plan_call *call, struct reply *told);

#define PLAN_ARGS(...)                                                                             \
    (const struct bytes[]){__VA_ARGS__},                                                           \
        sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes)

/* Adds a command to the plan, for the shard of the command's key. */
void plan_put(struct plan *p, const struct bytes *args, uint32_t n_args);
/* Like plan_put(), but the whole transaction fails unless the command replies OK. */
void plan_require(struct plan *p, const struct bytes *args, uint32_t n_args);
/* Like plan_put(), for a command whose reply determines later commands. Returns the
 * expected reply: the one from the last attempt, or else the guess `first`. If the actual
 * reply differs, the plan is made again. An empty `first` means that there is no guess,
 * so the reply must be fetched first. */
struct bytes plan_ask(struct plan *p, const char *first, const struct bytes *args, uint32_t n_args);
/* Declares that a later plan may use `key`, although this plan has no command for it. */
void plan_claim(struct plan *p, struct bytes key, bool writes);
/* Calls plan_claim() for a write to each key of the command. */
void plan_claim_all(struct plan *p, const struct plan_call *call);
/* Adds a TXDUMP of `key` that returns at most `elements`. If `asks`, this works like
 * plan_ask() without a guess. Otherwise it works like plan_put(), and returns nothing. */
struct bytes plan_dump(struct plan *p, struct bytes key, uint64_t elements, bool asks);
/* If a shard's `reply` is an error, appends it to `told`, the reply for the client, and
 * returns true. */
bool plan_tells_error(struct reply *told, struct bytes reply);
