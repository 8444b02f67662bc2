/* SPDX-License-Identifier: Apache-2.0 */
/* A plan divides an EXEC, or a single command whose keys are in several shards, into one
 * part per shard.
 *
 *      struct txn_plan *p = txn_plan_new(s, client, exec);
 *      ... append the client's commands and watches to p->commands and p->watches
 *      txn_plan_divide(p);
 *      enum error_code error = txn_plan_finish(p, client);
 *      txn_coordinate(s, client, p);                             see coordinator.h
 *
 * Commands such as MGET, MSET and DEL are split key by key, and the shards' replies are
 * joined into one reply.
 *
 * Other commands write to one shard based on data in another (move.h, pop.h, compute.h),
 * which earlier commands of the EXEC may have changed. Such a plan "depends on" the
 * replies to some of its own commands. The expected replies are sent with each part, and
 * a shard refuses its part if a reply differs. The plan then learns the actual reply and
 * is made again. A committed transaction is therefore always consistent, even if the
 * first expectation was a guess.
 *
 * Each shard gets fewer than FORWARD_COMMANDS_MAX commands. */
#pragma once

#include "route/request/request_txn.h"

enum { PLAN_ELEMENTS_MAX = 5000000 };

struct plan_limits { /* The size limits of cross-shard commands at one feature level. */
    uint32_t shards_max;
    uint64_t bytes_max; /* Maximum bytes that one command may move between shards. */
    /* Maximum number of elements that RENAME, COPY or MOVE may move. */
    uint64_t moved_elements_max;
    /* Maximum number of elements that a command such as SUNION may fetch. */
    uint64_t fetched_elements_max;
    /* The errors for moving too much data, and for writing too much to one shard. */
    enum error_code move_size_error, write_size_error;
};

struct plan_claim { /* A key that the transaction may read or write. */
    struct group_id group;
    uint64_t claim; /* The key's lock, as txn_claim_for_key() returns it. */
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
    bool has_unknown_reply;
    /* The number and the encoded length of the commands up to the last txn_plan_add_read(). */
    uint32_t n_read_commands;
    size_t read_commands_len;
    /* The first and the last of this shard's entries in plan.expected, as an index plus
     * 1; 0 if there are none. */
    uint32_t first_expected, last_expected;
    uint64_t expected_bytes; /* Total length of the replies in those entries. */
};

struct txn_plan {
    struct server *server;
    /* The cluster had reached META_FEATURE_TXN_RESERVATIONS when the plan was created. */
    bool supports_reservations;
    const struct plan_limits *limits;
    uint8_t resp;
    uint8_t first_database; /* The client's database before the first command. */
    bool is_exec;           /* The plan is for an EXEC, so the client gets an array of replies. */
    bool no_touch;          /* The value of forward.no_touch in each request. */
    bool imports;           /* The client has sent CLIENT IMPORT ON. */
    const struct command *current_command; /* The client command that is being planned. */
    /* The client's commands and watches, encoded as in struct forward. */
    struct buf watches, commands;
    uint32_t n_watches, n_commands;
    struct buf watch_databases; /* The database number of each watched key, one u8 each. */
    /* Version of the cluster metadata with which the watched keys were assigned to
     * shards. */
    uint64_t watch_meta_version;
    struct buf request_id; /* Id from CLIENT REQUEST; empty if none. */
    struct buf caller;     /* The value of forward.caller in each request. */
    /* The earliest expiry time of a key or hash field that any attempt has moved; 0 if
     * none. */
    struct wall_time first_expiry;

    /* The parts must not be prepared until txn_plan_divide() has run again, for example because
     * txn_plan_learn_replies() has changed an expected reply. */
    bool is_stale;
    bool lists_claims; /* Makes txn_plan_divide() fill `claims`. */
    /* Some command of the client writes or publishes. Valid only if `knows_effects` is set. */
    bool has_effect, knows_effects;
    bool has_recorded_usage;

    /* ---- computed by txn_plan_divide() ---- */
    /* The reason why the transaction cannot run, or ERROR_NONE. */
    enum error_code failure;
    /* If the plan failed with ERROR_TXN_MODE, the shard whose mode does not support
     * cross-shard transactions. */
    struct group_id wrong_mode_group;
    uint64_t meta_version; /* Version of the cluster metadata with which the plan was made. */
    /* While the plan is made, the number of the database that the next command uses.
     * Afterwards, the database that the last SELECT has chosen. */
    uint8_t database;
    bool writes;
    /* The transaction has a LOCK command. That is refused, because an aborted attempt
     * cannot undo changes to the leader's lock timers. */
    bool has_lock_command;
    bool has_script, publishes, needs_caller;
    /* The plan needs a reply that has not been fetched yet, so some entry of `parts` has
     * `has_unknown_reply` set. The next attempt only fetches the replies of those shards and
     * prepares nothing. */
    bool has_unknown_reply;
    /* The plan uses TXSIZE or TXRESULT, so its replies differ from those of a plan for the
     * same commands at feature level 3. */
    bool uses_selective_fetch;
    /* Hash of the client's commands for deduplication, or 0 if the request has no id. */
    uint64_t hash;
    struct plan_part *parts;
    uint32_t n_parts, parts_cap;
    struct hmap by_group; /* Maps a group id to its index in `parts` plus 1. */
    /* The keys that this plan or a later plan for the same commands may use, as an array
     * of struct plan_claim. */
    struct buf claims;
    /* The replies that the plan expects from the shards, as an array of struct expected_reply
     * (plan.c). The plan has derived other commands from these replies, or requires them
     * to be OK (txn_plan_add_required()). */
    struct buf expected;
    /* Used only while txn_plan_divide() runs: `expected` from the previous build, the index of its
     * next entry for txn_plan_add_read(), and the index of the client command being planned. */
    struct buf learned;
    uint32_t next_learned, command_index;
    /* How to build the reply to each client command from the shards' replies. Per
     * command: u8 method (enum join_method in plan.c), u32 number of shard replies, then for each of
     * those a u32 index into `parts`. For JOIN_PLANNER_REPLY and JOIN_COMPUTED, the text that was
     * written during planning follows as a blob. */
    struct buf joins;
};

/* Returns an empty plan for a client's command or EXEC. */
struct txn_plan *txn_plan_new(struct server *s, const struct client_ctx *c, bool exec);
/* Frees a plan. */
void txn_plan_free(struct txn_plan *p);
/* Divides the client's commands among the shards, using the replies that txn_plan_learn_replies()
 * has recorded so far. Like the functions that learn and join replies, this function can be
 * suspended (task_compute.h). The plan is stale if the keyspaces have changed meanwhile. */
void txn_plan_divide(struct txn_plan *p);
/* Checks the limits of a divided plan that is not stale, and adds the client's log positions and
 * permissions. Returns ERROR_NONE, or the reason why the transaction cannot run. */
MUST_USE enum error_code txn_plan_finish(struct txn_plan *p, const struct client_ctx *c);
/* Returns the size of the client's commands and watched keys. */
static inline size_t txn_plan_input_bytes(const struct txn_plan *p)
{
    return p->commands.len + p->watches.len;
}
/* Adds one watched key to the plan's entry for its shard, without making the plan
 * again. */
MUST_USE enum error_code txn_plan_add_watch(struct txn_plan *p, const struct forward_watch *watch);
/* Returns whether the command can run with keys in several shards. */
bool txn_plan_can_split(const struct command *command);
/* Returns the plan's entry for a shard, or NULL. */
struct plan_part *txn_plan_find_part(const struct txn_plan *p, struct group_id group);
/* Appends the replies that the plan expects from the shard p->parts[part], in the format
 * of shard_request.expected_replies. */
void txn_plan_encode_expected(const struct txn_plan *p, uint32_t part, struct buf *out);
/* Records the actual replies of the shard p->parts[part], given concatenated. Returns
 * true if any differs from the expected reply; the caller must then call txn_plan_divide()
 * again. */
bool txn_plan_learn_replies(struct txn_plan *p, uint32_t part, struct bytes replies);
/* Builds the client's reply. replies[i] has the concatenated replies of the shard
 * p->parts[i]. Returns false if they do not match the plan's commands. */
MUST_USE bool txn_plan_join_replies(const struct txn_plan *p, const struct bytes *replies,
                                    struct buf *out);

/* ---- helpers for the planners in move.c, pop.c, streams.c and compute.c ---- */

/* A function of this type adds to the plan the single-shard commands that implement one
 * client command, and writes the client's reply to `client_reply`. If it writes none, the client
 * gets the reply of the last added command. The plan may be made several times. A learned reply is
 * used again if its txn_plan_add_read() has the same arguments, and the same position among the
 * calls for this client command. */
typedef void txn_planner_fn(struct txn_plan *p, const struct parsed_command *call,
                            struct reply *client_reply);

#define PLAN_ARGS(...)                                                                             \
    (const struct bytes[]){__VA_ARGS__},                                                           \
        sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes)

/* Adds a command to the plan, for the shard of the command's key. */
void txn_plan_add_command(struct txn_plan *p, const struct bytes *args, uint32_t n_args);
/* Like txn_plan_add_command(), but the whole transaction fails unless the command replies OK. */
void txn_plan_add_required(struct txn_plan *p, const struct bytes *args, uint32_t n_args);
/* Like txn_plan_add_command(), for a command whose reply determines later commands. Returns the
 * expected reply: the one from the last attempt, or else `guess`. If the actual reply differs, the
 * plan is made again. If `guess` is empty, the reply must be fetched first. */
struct bytes txn_plan_add_read(struct txn_plan *p, const char *guess, const struct bytes *args,
                               uint32_t n_args);
/* Declares that a rebuilt plan may use `key`, although the current plan has no command for that
 * key. */
void txn_plan_claim_key(struct txn_plan *p, struct bytes key, bool writes);
/* Calls txn_plan_claim_key() for a write to each key of the command. */
void txn_plan_claim_all_keys(struct txn_plan *p, const struct parsed_command *call);
/* Adds a TXDUMP of `key` that returns at most `elements_max` elements. If `needs_reply`, this works
 * like txn_plan_add_read() without a guess. Otherwise it works like txn_plan_add_command() and
 * returns empty bytes. */
struct bytes txn_plan_add_dump(struct txn_plan *p, struct bytes key, uint64_t elements_max,
                               bool needs_reply);
/* If a shard's `reply` is an error, appends it to `client_reply`, the reply for the client, and
 * returns true. */
bool txn_plan_forward_error(struct reply *client_reply, struct bytes reply);
