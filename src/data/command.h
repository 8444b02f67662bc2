/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the command table and the entry point for evaluating a command on a shard.
 *
 *     const struct command *container, *c = command_find(args, n_args, &container);
 *     if (c != NULL && command_arity_ok(c, n_args) && (c->flags & CF_SHARD) != 0)
 *         command_run(&call);        writes one reply, emits effects to call.view
 *
 * command.def lists every command with its name, arity, flags, key positions and
 * documentation. Argument checks, routing, the replies of COMMAND and the command
 * reference all come from that table. A subcommand has its own row ("config|get").
 *
 * To evaluate a command means to compute its reply and its effects, which are the state
 * changes to be logged (effect.h). Commands on keys read the shard through a struct view
 * (item.h) and do not depend on logs, replicas or connections. Commands on the
 * connection, the server and the cluster also have rows, but higher layers execute
 * them. */
#pragma once

#include "base/prng.h"
#include "data/error_code.h"
#include "data/item.h"
#include "resp/reply.h"

/* The Redis version whose commands and replies sennit follows. */
#define REDIS_VERSION "7.2.0"
enum { REDIS_VERSION_NUMBER = 0x070200 };

enum command_id {
    COMMAND_NONE = 0,
#include "data/command_ids.inc" /* Generated: COMMAND_GET and so on, from command.def. */
    COMMAND_END,
};

enum command_flag {
    CF_WRITE = 1 << 0,
    CF_READ = 1 << 1,
    CF_DENYOOM = 1 << 2, /* Refused when memory or disk is full. */
    CF_FAST = 1 << 3,
    CF_ADMIN = 1 << 4,
    CF_NOAUTH = 1 << 5,     /* Allowed before AUTH. */
    CF_LOADING = 1 << 6,    /* Allowed while the server recovers its data. */
    CF_NOMULTI = 1 << 7,    /* Refused inside MULTI. */
    CF_SHARD = 1 << 8,      /* Evaluated by one shard, through command_run(). */
    CF_FANOUT = 1 << 9,     /* Evaluated by every shard; the replies are combined. */
    CF_CONTAINER = 1 << 10, /* Valid only with a subcommand. */
    CF_DANGEROUS = 1 << 11, /* Belongs to the ACL category @dangerous. */
    /* The command needs no key, so any server can evaluate it. Inside MULTI, the shard
     * that evaluates the transaction's other commands evaluates this one too. */
    CF_KEYLESS = 1 << 12,
    CF_HELP = 1 << 13, /* A HELP subcommand. */
    /* A lock command (LOCK or FENCE). Only the shard's leader evaluates these commands.
     * They also change lock state in the leader's memory, which discarding their effects
     * would not undo. So a lock command must not run in a trial evaluation that is rolled
     * back (src/shard/txn/lock.c). */
    CF_LOCK = 1 << 14,
    CF_BLOCKING = 1 << 15, /* May block until an element arrives (blocking.h). */

    /* How the command uses its keys, as in Redis' key specifications. In ACL rules, ACCESS
     * needs read permission, and UPDATE, INSERT and DELETE need write permission. */
    CF_KEY_RO = 1 << 16,
    CF_KEY_RW = 1 << 17,
    CF_KEY_OW = 1 << 18,
    CF_KEY_RM = 1 << 19,
    CF_KEY_ACCESS = 1 << 20,
    CF_KEY_UPDATE = 1 << 21,
    CF_KEY_INSERT = 1 << 22,
    CF_KEY_DELETE = 1 << 23,
    /* The second key is a target that is only written. UPDATE and INSERT describe the
     * target, and the other flags describe the first key. */
    CF_KEY_TARGET = 1 << 24,
    /* The flags describe only the first key. The other keys are sources that are read. */
    CF_KEY_SOURCES = 1 << 25,

    CF_NOQUEUE = 1 << 26, /* Executes immediately inside MULTI instead of being queued. */
    /* Starts only after the client's earlier commands have replies. For example, AUTH must not
     * change the user of those commands, and MONITOR's output must not precede its OK. */
    CF_BARRIER = 1 << 27,
    CF_NOCLUSTER = 1 << 28,    /* Allowed while the server waits for its cluster. */
    CF_SUBSCRIPTION = 1 << 29, /* Subscribes or unsubscribes. The replies are push messages. */
    CF_SCRIPT = 1 << 30,       /* Runs a script or a function. */
};

/* The remaining flags are macros, because an enum constant must fit in an int. */
#define CF_PUBLISH (UINT64_C(1) << 31)   /* Publishes a message. */
#define CF_SUBSCRIBE (UINT64_C(1) << 32) /* Adds subscriptions. */
/* Allowed for a subscribed RESP2 client, as the CF_SUBSCRIPTION commands are. A client library
 * would mistake the reply to any other command for a message. */
#define CF_SUBSCRIBER_OK (UINT64_C(1) << 33)
/* Reads the function libraries. Together with CF_SCRIPT, calls a function. */
#define CF_FUNCTIONS (UINT64_C(1) << 34)
/* Reads keys that a pattern among its arguments names. */
#define CF_KEY_PATTERNS (UINT64_C(1) << 35)
/* Applies to all keys of the client's database. */
#define CF_WHOLE_DATABASE (UINT64_C(1) << 36)
/* May name another database in its arguments. */
#define CF_OTHER_DATABASE (UINT64_C(1) << 37)
/* Needs the leader's access history, which covers the reads of all replicas. */
#define CF_ACCESS_HISTORY (UINT64_C(1) << 38)
/* Waits until the client's writes are replicated or durable. */
#define CF_WAITS_FOR_WRITES (UINT64_C(1) << 39)
/* Not postponed by CLIENT PAUSE ALL, so that an operator can end a pause that is too long. */
#define CF_NOPAUSE (UINT64_C(1) << 40)
/* The audit log treats the command as a read, whatever its other flags are. */
#define CF_AUDIT_READ (UINT64_C(1) << 41)
/* Across shards, txn/move.c plans the command. */
#define CF_TXN_MOVE (UINT64_C(1) << 42)
/* Is never undone after its first effect, and so may share a log entry as CF_FAST commands do. */
#define CF_SHARES_ENTRY (UINT64_C(1) << 43)
/* May set `aborted` after it has emitted effects, although it is not a script. */
#define CF_MAY_ROLL_BACK (UINT64_C(1) << 44)

/* The ACL permission that a command needs in addition to the access to its key arguments.
 * src/acl/check.c enforces it. */
enum command_permission {
    NEEDS_KEYS,      /* Nothing in addition. */
    NEEDS_READ_ALL,  /* Read access to all keys. */
    NEEDS_WRITE_ALL, /* Write access to all keys. */
    /* Access to the keyspace that the first argument after the command's name specifies. To
     * delete, a user needs write access to every key with the keyspace's prefix. */
    NEEDS_READ_KEYSPACE,
    NEEDS_WRITE_KEYSPACE,
    NEEDS_DELETE_KEYSPACE,
    NEEDS_CHANNEL,  /* Access to the channel in args[1]. */
    NEEDS_CHANNELS, /* Access to every argument as a channel. */
    NEEDS_PATTERNS, /* Access to every argument as a channel pattern. */
};

/* The arguments that MONITOR, SLOWLOG, the audit log and errors may show. context/redact.c
 * hides the others, and also the passwords in any subcommand of ACL. */
enum logged_arguments {
    SHOW_KEYS, /* Only the command's name and the keys at fixed positions. */
    /* All arguments, as in Redis. In the audit log, and for a command that Redis does not have,
     * this is the same as SHOW_KEYS. */
    SHOW_AS_REDIS,
    SHOW_ALL,      /* No argument is a value or a credential. */
    SHOW_PROTOCOL, /* Only the protocol version of HELLO, and nothing in the audit log. */
    SHOW_SETTINGS, /* Names of settings, and the values that are not secret. */
};

struct caller_permissions;
struct command_call;
struct event_collector;
struct script_cache;
struct usage_scope;

/* The kinds of pub/sub subscription: SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE. */
enum subscription_kind { CHANNEL_NAME = 0, CHANNEL_PATTERN, CHANNEL_SHARD, N_CHANNEL_KINDS };
/* Maximum size of a pub/sub message. Redis would disconnect a subscriber that received
 * much larger messages. */
enum { CHANNEL_MESSAGE_MAX = 16 << 20 };
/* Collects the pub/sub messages that a request publishes. They are sent (src/pubsub) only
 * after the request's writes are safe to acknowledge. */
struct pubsub_outbox {
    /* The buffer of published messages, each encoded as u8 kind, length-prefixed channel
     * and length-prefixed message. NULL in a cross-shard transaction, where the
     * coordinator publishes the messages. */
    struct buf *messages;
    /* Returns the number of subscribers that a message on this channel reaches. */
    uint64_t (*count_subscribers)(void *ctx, enum subscription_kind kind, struct bytes name);
    void *ctx;
};
/* Appends a message to the `messages` buffer of an outbox. */
void outbox_append_message(struct buf *messages, enum subscription_kind kind, struct bytes name,
                           struct bytes message);

struct command {
    enum command_id id;
    enum command_permission permission;
    const char *name; /* In lower case; "config|get" for a subcommand. */
    /* Number of arguments including the command name, as in Redis. -N means at least
     * N. */
    int8_t arity;
    /* Indexes of the key arguments, as in Redis. All 0 if the command has no keys. */
    int8_t first_key, last_key, key_step;
    enum logged_arguments logged;
    uint64_t flags; /* CF_WRITE and so on. */
    /* Implements command_next_key() for commands whose key positions depend on other
     * arguments (numkeys, STREAMS). NULL for all other commands. */
    uint32_t (*next_key)(uint32_t after, const struct bytes *args, uint32_t n_args);
    /* The function that executes the command on a shard. Called by command_run(). */
    void (*eval)(const struct command_call *call);
    const char *group; /* Documentation group, such as "string" or "server". */
    const char *since; /* The Redis or sennit version that introduced the command. */
    const char *complexity;
    const char *arguments; /* Synopsis, such as "key value [NX | XX] [GET]". */
    const char *summary;
};

/* Looks up a command in the command table by args[0]. For a container, which is a command
 * with subcommands such as CONFIG, args[1] selects the subcommand. Returns NULL if
 * nothing matches. If args[0] is a container and the subcommand is unknown or missing,
 * *container is set to the container's row, otherwise to NULL. COMMAND is both a command
 * and a container. */
const struct command *command_find(const struct bytes *args, uint32_t n_args,
                                   const struct command **container);
/* Returns the row with this ID, which must be between 1 and COMMAND_END - 1. */
const struct command *command_by_id(enum command_id id);
/* Returns the row for a name such as "get" or "config|get", or NULL if there is none. */
const struct command *command_by_name(struct bytes name);
/* Returns whether the row is a subcommand, such as "config|get". */
bool command_is_subcommand(const struct command *c);
/* Returns the number of subcommands of `c`. They are the rows that follow `c`. */
uint32_t command_count_subcommands(const struct command *c);
/* Returns whether the command accepts `n_args` arguments, counting its name. */
bool command_arity_ok(const struct command *c, uint32_t n_args);
/* Returns whether the command writes or publishes. */
static inline bool command_has_effect(const struct command *command)
{
    return (command->flags & (CF_WRITE | CF_PUBLISH)) != 0;
}
/* Returns whether the command is EVAL, EVALSHA, FCALL or one of their _RO forms. */
static inline bool command_is_script(const struct command *c)
{
    return (c->flags & CF_SCRIPT) != 0;
}
/* Returns whether the command is FCALL or FCALL_RO. */
static inline bool command_is_fcall(const struct command *c)
{
    return command_is_script(c) && (c->flags & CF_FUNCTIONS) != 0;
}

/* Returns whether the command can access keys that are not among its arguments, as scripts and SORT
 * can. Such a command calls check_undeclared_key() in struct view before it accesses each of those
 * keys. */
static inline bool command_uses_undeclared_keys(const struct command *c)
{
    return (c->flags & (CF_SCRIPT | CF_KEY_PATTERNS)) != 0;
}

/* Returns whether the command may add data when called with these arguments, so that it
 * waits for memory and is refused on a full disk. The result is false for a script,
 * whose commands are checked separately. */
bool command_may_add_data(const struct command *c, const struct bytes *args, uint32_t n_args);

/* Returns whether the command, or one of its options, is unknown to servers below the feature level
 * META_FEATURE_REDIS_8. The caller must have checked the arity. */
bool command_needs_redis_8(const struct command *c, const struct bytes *args, uint32_t n_args);
/* Returns whether `word` is IFEQ, IFNE, IFDEQ or IFDNE, the options of SET that compare the
 * value. */
bool set_option_is_comparison(struct bytes word);
/* Returns the CF_KEY_ flags, from CF_KEY_RO to CF_KEY_DELETE, that say how the command uses its
 * first key or each of its other keys. The caller must have checked the arity. */
uint64_t command_key_flags(const struct command *c, const struct bytes *args, uint32_t n_args,
                           bool is_first);

/* Returns the index of the next key argument after args[after], or 0 if there is none.
 * The caller must have checked the arity. To visit all keys, start at 0:
 *
 *     uint32_t at = 0;
 *     while ((at = command_next_key(c, at, args, n_args)) != 0) */
static inline uint32_t command_next_key(const struct command *c, uint32_t after,
                                        const struct bytes *args, uint32_t n_args)
{
    if (UNLIKELY(c->next_key != NULL)) return c->next_key(after, args, n_args);

    const int64_t last = c->last_key < 0 ? (int64_t)n_args + c->last_key : c->last_key;
    const int64_t at = after == 0 ? c->first_key : (int64_t)after + c->key_step;
    return at <= last && at < n_args ? (uint32_t)at : 0;
}

/* Returns whether an error of the command undoes the whole transaction. */
static inline bool command_guards_exec(const struct command *c)
{
    return c->id == COMMAND_FENCE || c->id == COMMAND_LOCK_ATTACH;
}

/* Replies to COMMAND and to COMMAND COUNT, LIST, INFO, DOCS, GETKEYS and GETKEYSANDFLAGS. The
 * replies depend only on the command table. */
void command_table_reply(struct reply *r, const struct command *which, const struct bytes *args,
                         uint32_t n_args);

/* ---- Evaluation ---- */

/* Limits on the reply to one request; a whole EXEC counts as one request.
 *
 * REPLY_BYTES_MAX is large enough for one value of the maximum size. A forwarded reply
 * travels between servers as one message of at most 2 * VALUE_MAX bytes. Reply parts that
 * are not checked against the limit, such as the errors in a long EXEC, easily fit into
 * the difference.
 *
 * Once a reply exceeds REPLY_UNCHECKED_BYTES, each further value is checked against the memory
 * limit. Shorter replies skip that check. */
#define REPLY_BYTES_MAX (VALUE_MAX + (UINT64_C(32) << 20))
#define REPLY_UNCHECKED_BYTES (UINT64_C(1) << 20)

/* The arguments and context of one command evaluation. */
struct command_call {
    const struct command *command;
    const struct bytes *args; /* args[0] is the command name. */
    uint32_t n_args;
    struct wall_time now; /* The current time, used for TTLs. */
    struct prng *prng;    /* Random numbers for commands such as RANDOMKEY. */
    /* The shard's state. `view` and `prng` may be NULL for a CF_KEYLESS command. */
    const struct view *view;
    struct reply *reply;
    /* Lets the reply refer to one large value instead of copying the value into the reply
     * buffer. NULL if all values must be copied. */
    struct external_section *external;
    /* The size of the output (command_reply_bytes()) when this request began. Only the
     * bytes after that count against the limit on the reply size. */
    uint64_t reply_start;
    /* Whether the command may emit effects. If false, as on a follower, an expired key
     * reads as absent but is not deleted. */
    bool may_write;
    /* The command is part of a transaction or script that may write or publish. The command then
     * fails at a limit instead of returning a part of its result, because the other commands may
     * rely on the whole result. */
    bool is_in_compound_write;
    /* An import sent the command (CLIENT IMPORT), so no key or hash field counts as expired. */
    bool is_import;
    /* Maximum number of keys that one SCAN or RANDOMKEY call examines. The limit for KEYS
     * is a multiple of this. */
    uint32_t scan_keys_max;
    /* RANDOMKEY may reply 0 instead of searching for long. The caller then uses SCAN. */
    bool may_give_up_search;
    /* The keyspace has the MODE multi option STRICT. Commands that write only if a key is
     * absent, such as SETNX, are then refused, because another replica may be creating
     * the key concurrently. */
    bool strict;
    /* The shard is in MODE multi, where other replicas write concurrently. Commands then
     * emit some effects that change nothing locally. For example, PERSIST is emitted for
     * a key without a TTL, because another replica may have set one. */
    bool is_multi_master;
    /* TXRESULT made this call. A command such as SINTERSTORE must then pass its result to
     * txresult_reply() (rdb/txdump.h), and must not access its destination key. */
    bool dumps_result;
    /* This server's script cache (script/cache.h). NULL if scripts cannot run. */
    struct script_cache *scripts;
    /* The permissions of the client's user (caller.h). NULL for an unrestricted user. */
    const struct caller_permissions *caller;
    /* Receives published messages. NULL if publishing is not possible. */
    const struct pubsub_outbox *outbox;
    /* Receives keyspace events (event.h). NULL if no events are wanted. */
    struct event_collector *events;
    /* Where the use of the command is recorded (usage/usage.h). May be NULL. */
    const struct usage_scope *usage;
    /* If memory or the disk is full, the FULL error that a script gets when it calls a
     * command that needs space (CF_DENYOOM). Otherwise ERROR_NONE. */
    enum error_code full_error;
    /* If a script made this call, points to a counter of the command's work, which is
     * charged to the script's limit. The unit is bytes (see eval_charge_script_work()). NULL for a
     * client's call. */
    uint64_t *work_bytes;
    /* If a script made this call, points to a counter of the elements that the command removes in
     * bulk. Those removals raise the script's work limit. NULL for a client's call. */
    uint64_t *n_removed;
    /* A command sets `*aborted` to make the caller roll back the whole request, including a
     * surrounding EXEC. This happens, for example, when sennit aborts a script. */
    bool *aborted;
};

/* Returns the time against which the command compares expiry times. */
static inline struct wall_time call_now_for_expiry(const struct command_call *call)
{
    return call->is_import ? (struct wall_time){0} : call->now;
}

/* Returns the current size of the reply in bytes. The size includes a large value that
 * `external` refers to and that is not copied into the reply buffer. */
static inline uint64_t command_reply_bytes(const struct reply *reply,
                                           const struct external_section *external)
{
    return reply->out->len + (external != NULL ? external->len : 0);
}

/* Evaluates a CF_SHARD, CF_FANOUT or CF_KEYLESS command. The caller must have checked the
 * arity. Writes exactly one reply and emits the effects (the state changes to be logged)
 * in order. A command that replies with an error has emitted nothing except deletes of
 * expired keys, unless the error aborts the request (error_find_aborting()).
 *
 * For a CF_FANOUT command, the reply covers only this shard, and src/route combines the
 * replies of all shards. Below, a position is a point in the shard's iteration order
 * (struct key_position).
 *
 *    DBSIZE     An integer.
 *    FLUSHALL,  +OK. In MODE multi, an unfinished flush returns a position instead,
 *    FLUSHDB    which the caller passes as args[1] of the next call.
 *    RANDOMKEY  A bulk string or null.
 *    SCAN       [next position as a bulk integer, or "end", [key ...]]. The server has
 *               replaced the client's cursor in args[1] with the position to start from.
 *    KEYS       [key ...], only inside an EXEC. Otherwise the server sends SCAN. */
void command_run(const struct command_call *call);

/* Creates a script cache (script/cache.h) whose scripts can use the `redis_functions` Lua API. */
struct script_cache *command_new_script_cache(struct mem *mem);

/* Emits the effects that delete `key`, or some of its hash fields, if they have expired
 * at `now`. Background expiry calls this function. As in Redis, a key still exists during
 * the millisecond of its expiry time. Returns the number of keys or fields deleted. */
uint32_t command_delete_if_expired(const struct view *view, struct bytes key, struct wall_time now);
