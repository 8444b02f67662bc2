/* SPDX-License-Identifier: Apache-2.0 */
/* client - connections of clients: commands are parsed, and the answers that are owed are
 * sent. README.md lists the files.
 *
 *     server_client_data(s, conn, len);      events.h: bytes have come, and are parsed
 *     clients_end_iteration(s);                   the turn's answers leave
 *
 * C1  while a client is held, or much is owed to it, nothing more of it is parsed, and then read
 * C2  a client that is `gone` is in no list of clients; it is freed once neither the world (bytes of a
 *     SEND) nor `dirty` nor `going_on` has it
 * C3  only a client's first answer is in flight
 */
#pragma once

#include "admin/admin.h"
#include "pubsub/pubsub.h"
#include "resp/parse.h"
#include "txn/move.h"
#include "txn/transact.h"

struct client {
    struct client_ctx client_ctx; /* first: client_of() */
    struct resp_parser parser;
    struct buf in; /* bytes that are not parsed yet */
    size_t in_at;  /* bytes of `in` already consumed */
    bool local;
    char lib_ver[CLIENT_NAME_MAX + 1];
    bool closing;    /* flush what is owed, then close; read nothing more */
    bool paused;     /* reading is paused: backpressure */
    bool early;      /* commands are not parsed until keys are served */
    bool postponed;  /* its next command waits for the end of CLIENT PAUSE */
    bool dropped;    /* to be removed at the end of the turn */
    bool extra;      /* in server->client->extra */
    const char *why; /* dropped: for the log */
    size_t want;     /* the parser: how long what is in `in` must get at least */
    bool reply_skip_next;
    bool no_evict, no_touch;
    struct instant born, active;
    uint64_t commands_before_pause; /* asker.commands_total at the last CLIENT PAUSE */

    /* Its next command needs a keyspace that the view lacks: database.c. */
    enum { LOOKUP_NONE = 0, LOOKUP_RUNS, LOOKUP_DONE } lookup;
    enum error_code lookup_failure; /* DONE */

    /* MULTI and WATCH */
    bool multi;
    struct buf queue;       /* forward_put_command() form */
    uint8_t queue_database; /* behind the SELECTs that are queued */
    uint32_t n_queued;
    uint32_t n_unrouted; /* of them need no shard, such as INFO */
    bool queue_writes;
    bool queue_has_effect;       /* it writes or publishes */
    bool queue_has_steps;        /* EXEC has to use exec_steps.c */
    bool queue_keys;             /* some of it is on keys: of asker.queue_group */
    bool queue_apart;            /* ... or not of that group alone */
    uint64_t queue_routed;       /* version of the meta view that this group comes from */
    struct buf watches;          /* forward_put_watch() form */
    struct buf watched_in;       /* u8 database of each */
    struct group_id watch_group; /* asker.queue_group at MULTI */
    struct exec_steps *steps;    /* the EXEC that is running in steps; NULL: none */
    bool disconnected;           /* the client is removed when that EXEC has finished */
    bool dedup_fresh;            /* no command has come after CLIENT REQUEST yet */

    bool send_busy;             /* bytes were given that the world has not taken yet */
    struct client *next, *prev; /* all clients, oldest first */
};

static inline struct client *client_of(struct client_ctx *a) /* NULL: NULL */
{
    return (struct client *)(void *)a;
}

enum pause_mode { PAUSE_NONE = 0, PAUSE_WRITE, PAUSE_ALL }; /* from lenient to strict */

enum stop_cause { STOP_NONE = 0, STOP_COMMAND, STOP_SIGNAL };

/* Returns whether the command writes or publishes. */
static inline bool command_has_effect(const struct command *command)
{
    return (command->flags & CF_WRITE) != 0 || command->id == COMMAND_PUBLISH ||
           command->id == COMMAND_SPUBLISH;
}

/* Returns whether the command is WAIT or WAITAOF. */
static inline bool command_is_wait(const struct command *command)
{
    return command->id == COMMAND_WAIT || command->id == COMMAND_WAITAOF;
}

struct clients {
    struct hmap by_conn; /* conn -> struct client */
    struct client *first, *last;
    uint32_t n;
    struct client *extra[CLIENTS_EXTRA_MAX]; /* past --maxclients: client.c */
    uint32_t n_extra;
    uint64_t next_number;
    struct instant cut_off_at; /* the last check for subscribers; 0: there is a quorum */
    bool want_memory;          /* the next sweep looks at those whose reading is paused */
    uint8_t *receive;          /* shared by clients with nothing left over */
    struct client *receiving;  /* whom it was given to; its data comes next */
    enum pause_mode pause;
    struct instant pause_until;
    enum stop_cause stop; /* why the server is stopping: shutdown.c */
};

/* ---- client.c ---- */
/* At the end of this turn, without what is owed; logged.  `why` is a literal. */
void client_drop(struct server *s, struct client *c, const char *why);
void client_flush(struct server *s, struct client *c);
void clients_go_on(struct server *s); /* those that have more to be parsed */
/* Goes on with those, with reports, tasks and backups, then flushes.  True: more is to be done at once. */
bool clients_end_iteration(struct server *s);
void clients_sweep(struct server *s);
void clients_free(struct server *s); /* all, with what they own */
bool client_sent(struct server *s, struct conn_id conn,
                 size_t taken); /* false: no client's */
bool client_writable(struct server *s, struct conn_id conn);

/* ---- session.c: one command of a client, answered or on its way when it returns ---- */
void session_command(struct server *s, struct client *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args);
/* Executes a command that is not on keys. The caller has checked that it is allowed. */
void session_execute(struct server *s, struct client *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args);
void session_reset(struct server *s, struct client *c);
bool session_name_set(struct server *s, struct client *c,
                      struct bytes name); /* or an error */
/* Whether this command must wait until everything before it is answered. */
bool session_waits_for_all(const struct client *c, const struct command *command);
bool session_wants_keys(const struct command *command);
void session_client_command(struct server *s, struct client *c,
                            const struct command *command, const struct bytes *args,
                            uint32_t n_args); /* session_client.c */

/* ---- pause.c ---- */
/* Executes CLIENT PAUSE. */
void pause_command(struct server *s, struct client *c, const struct bytes *args,
                   uint32_t n_args);
/* Ends the pause, if there is one, and resumes the postponed clients. */
void pause_end(struct server *s);
/* Returns whether the current pause postpones this command. */
bool pause_postpones(const struct server *s, const struct client *c,
                     const struct command *command, uint32_t n_args);
/* Ends the current pause if its time is over, or schedules a wake-up for that time. */
void pause_on_iteration(struct server *s);

/* ---- shutdown.c ---- */
/* Executes SHUTDOWN. */
void shutdown_command(struct server *s, struct client *c, const struct bytes *args,
                      uint32_t n_args);

/* ---- unknown.c ---- */
/* Replies with an error to a command that is not in the command table. */
void unknown_reply(struct server *s, struct client *c, const struct bytes *args,
                   uint32_t n_args);

/* ---- session_tracking.c ---- */
void session_tracking_command(struct server *s, struct client_ctx *c,
                              const struct command *command, const struct bytes *args,
                              uint32_t n_args);

/* ---- observe.c: for monitors and trackers, before a command that is not queued ---- */
void observe_command(struct server *s, struct client *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args);
/* Tracks the keys that a command is about to read, if the client has a cache. */
void observe_reads(struct server *s, struct client_ctx *c, const struct command *command,
                   const struct bytes *args, uint32_t n_args);

/* ---- database.c ---- */
void database_select(struct server *s, struct client *c, struct bytes number);
void database_swap(struct server *s, struct client *c, const struct bytes *args);
static inline uint8_t client_database(const struct client *c) /* of its next command */
{
    return c->multi ? c->queue_database : c->client_ctx.database;
}
/* False: the next two have nothing to do.  Hot path. */
static inline bool database_may_lack(const struct server *s, const struct client *c,
                                     const struct command *command)
{
    return s->meta.databases[client_database(c)] == NULL || c->lookup != LOOKUP_NONE ||
           command->id == COMMAND_MOVE || command->id == COMMAND_COPY ||
           command->id == COMMAND_SWAPDB;
}
/* True: the client is held for a lookup, and the command is to be parsed again after it. */
bool database_waits(struct server *s, struct client *c, const struct command *command,
                    const struct bytes *args, uint32_t n_args);
/* True: there is no keyspace for the command, and it is answered. */
bool database_answers(struct server *s, struct client *c, const struct command *command,
                      const struct bytes *args, uint32_t n_args);

/* ---- cut_off.c ---- */
/* Disconnects subscribers if this server cannot reach a majority of the cluster. */
void cut_off_sweep(struct server *s);

/* ---- wait.c ---- */
void wait_begin(struct server *s, struct client_ctx *c, const struct bytes *args);
/* Starts WAITAOF numlocal numreplicas timeout. */
void waitaof_begin(struct server *s, struct client_ctx *c, const struct bytes *args);

/* ---- token.c: SESSION TOKEN, SESSION RESUME ---- */
void token_give(struct server *s, struct client *c);
void token_resume(struct server *s, struct client *c, struct bytes text);

/* ---- life ---- */
void clients_prepare(struct server *s);
clients_figures_fn clients_add_up;
