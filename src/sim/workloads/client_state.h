/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the basic clients and the operator (client.h), and the functions
 * that their files share. */
#pragma once

#include "sim/checkers/linear.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

enum {
    OPS_PER_OBJECT = 48,
    OBJECTS_ACTIVE = 7,
    PENDING_MAX = 8,
    KEYSPACES_MAX = 3,
    META_COMMAND_BYTES_MAX = 160,
    PROBES = 16,
    LARGE_BYTES = 200, /* Histories identify longer values by their length and hash. */
    BALANCE = 100,
};

enum object_kind { OBJECT_REGISTER = 1, OBJECT_COUNTER, OBJECT_BANK };
enum op_state {
    OP_OPEN = 1,
    OP_TOLD,
    OP_UNKNOWN,
    OP_DROPPED,
    /* A read from a MODE paxos backup, which may contain writes whose outcome is still
     * undecided. */
    OP_COPIED,
};

struct object {
    enum object_kind kind;
    char key[40];
    struct linear_op *ops;
    enum op_state *states;
    uint32_t n_ops, cap;
    bool usable, read_finally, read_asked;
    /* The key has a unique prefix, for which the operator may create a keyspace. */
    bool own_space;
    uint32_t n_space; /* Length of the key's prefix, without the colon. */
    bool made;        /* The operator believes that the object's keyspace exists. */
};

enum pending_kind {
    PENDING_SINGLE = 1, /* A single command. */
    PENDING_WAIT,
    PENDING_WATCH,    /* WATCH and MGET. */
    PENDING_WATCHED,  /* MULTI, SET, SET and EXEC, after a WATCH. */
    PENDING_TRANSFER, /* MULTI, INCRBY, INCRBY, MGET and EXEC. */
    PENDING_UNWATCH,
    PENDING_META_COMMAND,
};

struct pending {
    enum pending_kind kind;
    struct object *object;
    uint32_t op;
    uint32_t replies_left;
    bool refused; /* An earlier command of this operation got an error. */
    uint64_t asked_ns;
};

struct client {
    struct clients *all;
    uint32_t index;
    struct prng prng;
    struct net_stream *stream; /* NULL if not connected. */
    bool up;
    uint64_t dialed_ns;
    uint32_t target;
    struct buf in, out;
    struct pending pending[PENDING_MAX];
    uint32_t n_pending;
    /* The object of the last acknowledged SET on this connection, or NULL. */
    struct object *wrote;
    uint32_t wrote_op;
    bool alone;      /* The client is between WATCH and EXEC, and sends nothing else. */
    uint64_t serial; /* A counter that makes each written value unique. */
    /* Factor for the pause between requests. A slow client still sends to a server that
     * has been paused for long. */
    uint64_t pace;
    uint32_t conns;
};

/* A command in the operator's queue. */
struct operator_command {
    char text[META_COMMAND_BYTES_MAX]; /* The arguments, separated by spaces. */
    int target; /* The machine to send the command to, or -1 for any. */
    bool once;  /* Do not retry after an error or a lost reply. */
    bool is_failover, is_force;
    /* The object whose keyspace the command creates or drops, or NULL. */
    struct object *object;
    uint32_t op;
    struct operator_command *next;
};

struct clients {
    struct world *world;
    uint32_t n;
    struct client list[WORLD_CLIENTS_MAX + 1]; /* list[n] is the operator. */
    struct linear_values values;
    struct object **objects;
    uint32_t n_objects, objects_cap;
    struct object *active[OBJECTS_ACTIVE];
    const char *keyspaces[KEYSPACES_MAX]; /* The key prefixes of the keyspaces in use. */
    uint32_t n_keyspaces;
    const char *policy; /* The options of the plan's keyspace, or NULL. */
    bool may_lose;      /* A FAILOVER FORCE may have lost acknowledged writes. */
    bool asking, finishing;
    /* Number of snapshots installed before the clients started. */
    uint64_t snapshots_before;
    struct operator_command *orders, **orders_end;
    char last_refusal[120];
};

/* Returns whether the plan may lose acknowledged writes, provided that they are in
 * rollback/. */
static inline bool clients_are_lossy(const struct clients *cs)
{
    return (cs->world->plan->traits & PLAN_LOSSY) != 0;
}

/* ---- client.c ---- */

/* Appends the RESP header of a command with `n` arguments. */
void client_put_argc(struct buf *out, uint32_t n);
/* Appends one argument as a bulk string. */
void client_put_arg(struct buf *out, struct bytes b);
/* Appends a C string as one argument. */
void client_put_str(struct buf *out, const char *text);
/* Appends a whole command whose arguments are separated by spaces in `text`. */
void client_put_words(struct buf *out, const char *text);
/* Sends as much buffered output as the connection accepts. */
void client_send_output(struct client *c);
/* Records that the client waits for `replies` replies to operation `op` of object `o`. */
void client_expect(struct client *c, enum pending_kind kind, struct object *o,
                   uint32_t op, uint32_t replies);
/* Closes the connection. Outstanding writes get an unknown outcome, and outstanding reads
 * are dropped. */
void client_give_up(struct client *c);
/* Starts a connection to the machine `target`. */
void client_dial(struct client *c, uint32_t target);

/* ---- client_keys.c ---- */

/* Appends an operation that starts now to the object's history, and returns the index. */
uint32_t client_op_add(struct clients *cs, struct object *o, const struct linear_op *op);
/* Returns a new operation of this kind for the client's current connection. */
struct linear_op client_op_of(const struct client *c, enum linear_kind kind);
/* Queues a read of the object. */
void client_ask_read(struct client *c, struct object *o);
/* Queues a random operation on a random object. */
void client_ask(struct client *c);
/* Queues several operations on one object, so that any reordering shows in the
 * history. */
void client_ask_pipeline(struct client *c);
/* Returns whether `b` starts with `word`. */
bool client_text_begins(struct bytes b, const char *word);
/* Returns the outcome that an error reply implies. Fails the run if the error code is
 * unexpected. */
enum op_state client_state_of_error(struct clients *cs, struct bytes text);
/* Records the outcome and the end time of an operation. */
void client_op_end(struct clients *cs, struct object *o, uint32_t op,
                   enum op_state state);
/* Fails the run because a reply has an unexpected type. */
_Noreturn void client_fail_on_reply(struct clients *cs, const struct object *o,
                                    const struct parsed_part *p);
/* Returns the value number (linear.h) of a bulk reply, or 0 for null. */
uint32_t client_value_of_part(struct clients *cs, const struct object *o,
                              const struct parsed_part *p);
/* Logs a reply if --verbose is set. */
void client_log_reply(const struct client *c, const struct pending *p,
                      const struct parsed_reply *a);
/* Records the reply to a single command in the object's history. */
void client_end_single(struct client *c, const struct pending *p,
                       const struct parsed_reply *a);
/* Handles the reply to WAIT, and marks the last write as confirmed if two replicas have
 * that write. */
void client_end_wait(struct client *c, const struct parsed_part *answer);

/* ---- client_bank.c ---- */

/* Appends the key of one account of a bank as an argument. */
void client_put_account(struct buf *out, const struct object *o, uint32_t account);
/* Queues a random operation on a bank. */
void client_ask_bank(struct client *c, struct object *o);
/* Returns the value number of the balances in `parts`, or 0 if the bank does not exist.
 * Fails the run if only some accounts exist. */
uint32_t client_bank_from_reply(struct clients *cs, const struct object *o,
                                const struct parsed_part *parts);
/* Records the reply to EXEC in the bank's history. */
void client_end_exec(struct client *c, const struct pending *p,
                     const struct parsed_reply *a);
/* Records the balances read after WATCH, and queues the transaction or an UNWATCH. */
void client_end_watch(struct client *c, const struct pending *p,
                      const struct parsed_reply *a);

/* ---- operator.c ---- */

/* Removes the first command from the operator's queue. */
void operator_pop_command(struct clients *cs);
/* Handles the reply to the first queued command, which stays queued if a retry is
 * needed. */
void operator_take_reply(struct client *c, const struct parsed_part *p);
/* Connects and sends the first queued command, unless a reply is outstanding. */
void operator_tick(struct client *c);
