/* SPDX-License-Identifier: Apache-2.0 */
/* command - the one table of commands, and those of them that a shard evaluates.
 *
 *     const struct command *container, *c = command_find(args, n_args, &container);
 *     if (c != NULL && command_arity_ok(c, n_args) && (c->flags & CF_SHARD) != 0)
 *         command_run(&call);                      one reply, and effects by call.view
 *
 * command.def describes every command: name, arity, flags, where its keys are, summary,
 * since, complexity, arguments.  The parser's checks, COMMAND's replies, routing and
 * docs/commands.md come from it.  A subcommand is a row of its own ("config|get").
 *
 * Commands on keys are written here, against struct view: they read items and emit
 * effects, and know nothing of logs, replicas or connections.  Commands about the
 * connection, the server and the cluster are rows here too and are answered by the rooms above.
 */
#pragma once

#include "base/prng.h"
#include "data/error_code.h"
#include "data/item.h"
#include "resp/reply.h"

#define REDIS_VERSION "7.2.0" /* whose commands and replies ours follow */
enum { REDIS_VERSION_NUMBER = 0x070200 };

enum command_id {
    COMMAND_NONE = 0,
#define COMMAND(id, ...) COMMAND_##id,
#include "data/command.def"
#undef COMMAND
    COMMAND_END,
};

enum command_flag {
    CF_WRITE = 1 << 0,
    CF_READ = 1 << 1,
    CF_DENYOOM = 1 << 2, /* refused when memory or disk is full */
    CF_FAST = 1 << 3,
    CF_ADMIN = 1 << 4,
    CF_NOAUTH = 1 << 5,  /* allowed before AUTH */
    CF_LOADING = 1 << 6, /* allowed while the server recovers */
    CF_NOMULTI = 1 << 7, /* refused inside MULTI */
    CF_SHARD = 1 << 8,   /* evaluated by a shard, through command_run() */
    CF_FANOUT = 1 << 9,  /* evaluated by every shard in turn, and the answers combined */
    CF_CONTAINER = 1 << 10, /* only with a subcommand */
    CF_DANGEROUS = 1 << 11, /* of the ACL category @dangerous */
    CF_KEYLESS = 1 << 12, /* evaluated by any server, or with the transaction it is in */
    CF_HELP = 1 << 13,    /* tells what the subcommands beside it are */
    CF_LOCK =
        1 << 14, /* evaluated by a shard's leader alone, which remembers more of it than
                           * the effects: so never as a trial that is taken back (src/shard/txn/lock.c) */
    CF_BLOCKING = 1 << 15, /* may wait for an element: blocking.h */

    /* Use of the keys, as the key specifications of COMMAND INFO say it.  Of two keys, a
     * source and a target, the first four and ACCESS and DELETE are about the source; the
     * target is overwritten, or with INSERT created. */
    CF_KEY_RO = 1 << 16,
    CF_KEY_RW = 1 << 17,
    CF_KEY_OW = 1 << 18,
    CF_KEY_RM = 1 << 19,
    CF_KEY_ACCESS = 1 << 20,
    CF_KEY_UPDATE = 1 << 21,
    CF_KEY_INSERT = 1 << 22,
    CF_KEY_DELETE = 1 << 23,
};

struct command_call;
struct events;
struct scripts;

/* Messages for clients that listen (src/pubsub): gathered as a request is evaluated, and sent once what it
 * wrote is safe. */
enum channel_kind { CHANNEL_NAME = 0, CHANNEL_PATTERN, CHANNEL_SHARD, CHANNEL_KINDS };
enum { CHANNEL_MESSAGE_MAX = 16 << 20 }; /* Redis would disconnect who reads so much */
struct outbox {
    /* Of each u8 kind, then name and message as blobs.  NULL: a transaction over several shards, whose
     * coordinator sends them. */
    struct buf *said;
    uint64_t (*listeners)(void *ctx, enum channel_kind kind, struct bytes name);
    void *ctx;
};
void outbox_put(struct buf *said, enum channel_kind kind, struct bytes name,
                struct bytes message);

struct command {
    enum command_id id;
    const char *name; /* lower case; "config|get" for a subcommand */
    int8_t arity;     /* as Redis: the command itself counts; negative: at least */
    uint32_t flags;
    int8_t first_key, last_key, step; /* as Redis; 0, 0, 0: no keys */
    /* As command_next_key(), where arguments tell the keys (numkeys, STREAMS); else NULL. */
    uint32_t (*next_key)(uint32_t after, const struct bytes *args, uint32_t n_args);
    void (*eval)(const struct command_call *call); /* for command_run() */
    const char *group; /* "string", "generic", "connection", "server", ... */
    const char *since; /* of Redis' command of that name, or of sennit's own */
    const char *complexity;
    const char *arguments; /* as a synopsis: "key value [NX | XX] [GET]" */
    const char *summary;
};

/* By the command's name (args[0]) and, for a container, its subcommand (args[1]); NULL when
 * there is none.  *container is set when args[0] names a container whose subcommand is
 * unknown or missing, else NULL.  COMMAND alone is a command and a container, too. */
const struct command *command_find(const struct bytes *args, uint32_t n_args,
                                   const struct command **container);
const struct command *command_row(enum command_id id); /* 1 .. COMMAND_END - 1 */
bool command_arity_ok(const struct command *c, uint32_t n_args);
static inline bool command_is_script(const struct command *c)
{
    return c->id >= COMMAND_EVAL && c->id <= COMMAND_FCALL_RO;
}
static inline bool command_is_fcall(const struct command *c)
{
    return c->id == COMMAND_FCALL || c->id == COMMAND_FCALL_RO;
}

/* Keys that it does not name, by touch() of the view. */
static inline bool command_reaches_keys(const struct command *c)
{
    return command_is_script(c) || c->id == COMMAND_SORT || c->id == COMMAND_SORT_RO;
}

/* The next key of a call after args[after], as an index into args; 0: there is none.  args[0]
 * is the name, so a walk over all keys begins at 0, too:
 *
 *     uint32_t at = 0;
 *     while ((at = command_next_key(c, at, args, n_args)) != 0)
 *
 * The arity must have been found to fit. */
static inline uint32_t command_next_key(const struct command *c, uint32_t after,
                                        const struct bytes *args, uint32_t n_args)
{
    if (UNLIKELY(c->next_key != NULL)) return c->next_key(after, args, n_args);

    const int64_t last = c->last_key < 0 ? (int64_t)n_args + c->last_key : c->last_key;
    const int64_t at = after == 0 ? c->first_key : (int64_t)after + c->step;
    return at <= last && at < n_args ? (uint32_t)at : 0;
}

/* COMMAND, COMMAND COUNT|LIST|INFO|DOCS|GETKEYS: pure functions of the table. */
void command_reply(struct reply *r, const struct command *which, const struct bytes *args,
                   uint32_t n_args);

/* ---- evaluation ---- */

/* Bounds of the reply to one request, an EXEC too, with the values in it.  MAX: one of
 * the largest values fits.  Between servers the reply is one message, which may be of 2 *
 * VALUE_MAX; replies without values, as the errors of a long EXEC, stay far below the
 * rest of that.  FREE: from here on there has to be memory for each further value; short
 * reads need not ask. */
#define REPLY_BYTES_MAX (VALUE_MAX + (UINT64_C(32) << 20))
#define REPLY_BYTES_FREE (UINT64_C(1) << 20)

struct command_call {
    const struct command *command;
    const struct bytes *args; /* args[0] is the name */
    uint32_t n_args;
    struct wall now;         /* what "now" is for deadlines */
    struct prng *prng;       /* RANDOMKEY */
    const struct view *view; /* of CF_KEYLESS it may be NULL, and prng too */
    struct reply *reply;
    struct far *far;     /* where one large value of the reply may be put; or NULL */
    uint64_t reply_from; /* command_reply_bytes() before the first reply of the request */
    bool may_write;      /* false at a replica that does not lead: nothing is emitted,
                               * a key past its deadline reads as absent */
    uint32_t steps_max;  /* KEYS, SCAN, RANDOMKEY: most keys looked at in one call */
    bool strict;         /* what rests on a key's being absent is refused: STRICT */
    /* Others write at the same time: PERSIST is emitted also of a key without a deadline, since it may be
     * given one elsewhere. */
    bool many_write;
    struct scripts
        *scripts; /* that this server knows (script/cache.h); NULL: it runs none */
    const struct outbox *outbox; /* NULL: nothing can be published */
    struct events *events;       /* event.h; NULL: nobody wants any */
    bool full;                   /* a script is refused what CF_DENYOOM says */
    uint64_t *written;           /* by a script, and eval_spend(); or NULL */
    bool *
        stopped; /* set: so was a script, and the request, an EXEC too, is to leave nothing */
};

/* So far, with the value that is not copied. */
static inline uint64_t command_reply_bytes(const struct reply *reply,
                                           const struct far *far)
{
    return reply->out->len + (far != NULL ? far->len : 0);
}

/* Evaluates a CF_SHARD, CF_FANOUT or CF_KEYLESS command, whose arity must have been found to fit:
 * exactly one reply is written (for CF_FANOUT the part below), effects are emitted in
 * order.  A command that answers an error has
 * emitted nothing, but for deletes of keys found past their deadline.
 *
 * The replies of one shard to the fan-out commands are parts that src/route combines:
 *   DBSIZE      integer
 *   FLUSHALL, FLUSHDB  +OK; or, where many write, a place: args[1] of the call that goes on
 *   RANDOMKEY   bulk or null
 *   SCAN        [next place as a bulk integer, [key ...]]; "end" as the place at the end.
 *               The server replaces the cursor in args[1] with the place to continue from.
 *   KEYS        [key ...], only inside an EXEC.  Otherwise the server sends SCAN instead.
 */
void command_run(const struct command_call *call);

/* The scripts of EVAL (script/cache.h) find `redis` then. */
struct scripts *command_scripts(struct mem *mem);

/* For a sweep: emits the expiry of `key` if its deadline is due at `now`.  As in Redis a
 * deadline is due from the millisecond after it on; in its own the key lives.  Likewise of some of
 * its fields.  How many keys or fields have gone. */
uint32_t command_expire(const struct view *view, struct bytes key, struct wall now);
