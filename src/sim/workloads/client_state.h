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
    LARGE_BYTES = 200, /* A value longer than this is recorded only by length and hash. */
    BALANCE = 100,
};

enum object_kind { OBJECT_REGISTER = 1, OBJECT_COUNTER, OBJECT_BANK };
enum op_state {
    OP_OPEN = 1,
    OP_TOLD,
    OP_UNKNOWN,
    OP_DROPPED,
    /* The operation is not a real request, but represents the key's value in a MODE paxos
     * backup as a read. Such a backup may contain writes that are not known to be
     * committed. */
    OP_COPIED,
};

struct object {
    enum object_kind kind;
    char key[40];
    struct linear_op *ops;
    enum op_state *states;
    uint32_t n_ops, cap;
    bool usable, read_finally, read_asked;
    /* No other tested key has this key's prefix, so the test may create and drop a
     * keyspace for that prefix. */
    bool own_space;
    uint32_t n_space; /* Length of the key's prefix, without the colon. */
    /* Judging by the replies to KEYSPACE CREATE and DROP so far, a keyspace for this
     * key's prefix probably exists. */
    bool made;
};

enum pending_kind {
    PENDING_SINGLE = 1, /* The client waits for the reply to a single command. */
    PENDING_WAIT,
    /* The client has sent WATCH and MGET to read the bank account balances. */
    PENDING_WATCH,
    /* After a WATCH, the client has sent MULTI, SET, SET and EXEC to write two new
     * account balances. */
    PENDING_WATCHED,
    /* The client has sent MULTI, INCRBY, INCRBY, MGET and EXEC to move money between two
     * bank accounts. */
    PENDING_TRANSFER,
    PENDING_UNWATCH,
    PENDING_META_COMMAND,
};

struct pending {
    enum pending_kind kind;
    struct object *object;
    uint32_t op;
    uint32_t replies_left;
    /* The operation has several commands, and one of them has already got an error
     * reply. */
    bool refused;
    uint64_t asked_ns;
    /* The server was still waiting for the subscriptions of the others (pubsub/sync.c). */
    bool awaits_start;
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
    /* The object (key) of the last acknowledged SET on this connection, or NULL. */
    struct object *wrote;
    uint32_t wrote_op;
    bool alone;      /* The client is between WATCH and EXEC, and sends nothing else. */
    uint64_t serial; /* A counter that makes each written value unique. */
    /* Multiplies the pause between requests. Some clients are slow, so that they have not
     * yet timed out and moved away when a paused server resumes. */
    uint64_t pace;
    uint32_t conns;
};

/* An administrative command that the simulated operator has yet to complete. */
struct operator_command {
    char text[META_COMMAND_BYTES_MAX]; /* The arguments, separated by spaces. */
    int target;                        /* The machine to send the command to, or -1 for any. */
    /* The operator must not retry this command after an error or a lost reply. */
    bool once;
    bool is_failover, is_force;
    /* For KEYSPACE CREATE or DROP, the object (key) that belongs to that keyspace.
     * Otherwise NULL. */
    struct object *object;
    uint32_t op;
    struct operator_command *next;
};

struct clients {
    struct world *world;
    uint32_t n;
    /* The clients. list[n] is the operator, which sends administrative commands. */
    struct client list[WORLD_CLIENTS_MAX + 1];
    struct linear_values values;
    struct object **objects;
    uint32_t n_objects, objects_cap;
    struct object *active[OBJECTS_ACTIVE];
    const char *keyspaces[KEYSPACES_MAX]; /* The key prefixes of the keyspaces in use. */
    uint32_t n_keyspaces;
    /* The options of the keyspace under test ("own"), or NULL if there is none. */
    const char *policy;
    bool may_lose; /* A FAILOVER FORCE may have lost acknowledged writes. */
    bool asking, finishing;
    /* Number of snapshots that replicas had installed before the clients started. */
    uint64_t snapshots_before;
    struct operator_command *orders, **orders_end;
    char last_refusal[120];
};

/* Returns whether the test plan allows acknowledged writes to be lost. The servers must
 * then save each lost write in their rollback/ directory. */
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
/* Records that the client waits for `replies` replies to the operation o->ops[op]. `o` is
 * the tested key or set of bank accounts. */
void client_expect(struct client *c, enum pending_kind kind, struct object *o, uint32_t op,
                   uint32_t replies);
/* Closes the connection. Writes without a reply are recorded as having an unknown
 * outcome. Reads without a reply are left out of the linearizability check. */
void client_give_up(struct client *c);
/* Starts a connection to the machine `target`. */
void client_dial(struct client *c, uint32_t target);

/* ---- client_keys.c ---- */

/* Appends `op` to the recorded operations of object `o`, with the current time as the
 * start time. Returns the index of the new operation in o->ops. */
uint32_t client_op_add(struct clients *cs, struct object *o, const struct linear_op *op);
/* Returns a new record of an operation for the linearizability check, with this kind and
 * the client's current connection. */
struct linear_op client_op_of(const struct client *c, enum linear_kind kind);
/* Queues a GET of the object's key, or an MGET if the object is a set of bank
 * accounts. */
void client_ask_read(struct client *c, struct object *o);
/* Queues a random operation on a random object (a string key, a counter or a set of bank
 * accounts). */
void client_ask(struct client *c);
/* Queues a pipeline of operations on one key or bank, so that the linearizability check
 * notices if the server reorders them. */
void client_ask_pipeline(struct client *c);
/* Returns whether `b` starts with `word`. */
bool client_text_begins(struct bytes b, const char *word);
/* Returns the outcome that the error reply `text` implies: OP_UNKNOWN if the command may
 * have been applied, and OP_DROPPED if not. Fails the run if the error code is
 * unexpected. */
enum op_state client_state_of_error(struct clients *cs, struct bytes text);
/* Records the outcome `state` and the end time of the operation o->ops[op], for the
 * linearizability check. */
void client_op_end(struct clients *cs, struct object *o, uint32_t op, enum op_state state);
/* Fails the run because a reply has an unexpected type. */
_Noreturn void client_fail_on_reply(struct clients *cs, const struct object *o,
                                    const struct parsed_part *p);
/* Returns the id that linear_value() assigns to the bytes of a bulk reply, or 0 for a
 * null reply. */
uint32_t client_value_of_part(struct clients *cs, const struct object *o,
                              const struct parsed_part *p);
/* Logs a reply if --verbose is set. */
void client_log_reply(const struct client *c, const struct pending *p,
                      const struct parsed_reply *a);
/* Records the reply `a` as the result of the pending operation `p`, which consists of a
 * single command. */
void client_end_single(struct client *c, const struct pending *p, const struct parsed_reply *a);
/* Handles the reply to WAIT. If at least two replicas have the connection's last write,
 * marks that write as one that must never be lost. */
void client_end_wait(struct client *c, const struct parsed_part *answer);

/* ---- client_bank.c ---- */

/* Appends the key name of one bank account to `out`, as a RESP bulk string. */
void client_put_account(struct buf *out, const struct object *o, uint32_t account);
/* Queues a random operation on the bank accounts of `o`: a read of all balances, or a
 * transfer between two accounts. */
void client_ask_bank(struct client *c, struct object *o);
/* Parses the account balances in the MGET reply `parts`. Returns the id that
 * linear_value() assigns to those balances, or 0 if no account exists. Fails the run if
 * only some accounts exist. */
uint32_t client_bank_from_reply(struct clients *cs, const struct object *o,
                                const struct parsed_part *parts);
/* Records the reply to EXEC as the result of the pending bank transaction `p`. */
void client_end_exec(struct client *c, const struct pending *p, const struct parsed_reply *a);
/* Handles the reply to the MGET that follows WATCH. Records the balances, and queues a
 * transaction that changes them. After an error, queues UNWATCH instead. */
void client_end_watch(struct client *c, const struct pending *p, const struct parsed_reply *a);

/* ---- operator.c ---- */

/* Removes and frees the first queued administrative command. */
void operator_pop_command(struct clients *cs);
/* Handles the reply to the first queued administrative command. The command stays queued
 * if a retry is needed. */
void operator_take_reply(struct client *c, const struct parsed_part *p);
/* Connects to a server and sends the first queued administrative command, unless a reply
 * is outstanding. */
void operator_tick(struct client *c);
