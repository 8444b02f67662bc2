/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the basic clients and the operator (basic_clients.h), and the functions
 * that their files share. */
#pragma once

#include "sim/checkers/linearizability.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/reply.h"

enum {
    OPS_PER_OBJECT = 48,
    OBJECTS_ACTIVE = 7,
    PENDING_MAX = 8,
    KEYSPACES_MAX = 3,
    OPERATOR_COMMAND_BYTES_MAX = 512,
    N_PROBE_WRITES = 16,
    LARGE_VALUE_BYTES = 200, /* A value longer than this is recorded only by length and hash. */
    ABBREVIATION_BYTES = 64,
    INITIAL_BALANCE = 100,
};

enum test_object_kind { OBJECT_REGISTER = 1, OBJECT_COUNTER, OBJECT_BANK };
enum op_state {
    OP_PENDING = 1,
    OP_OK,
    OP_UNKNOWN,
    OP_FAILED,
    /* The operation is not a real request, but represents the key's value in a MODE paxos
     * backup as a read. Such a backup may contain writes that are not known to be
     * committed. */
    OP_BACKUP_READ,
};

struct test_object {
    enum test_object_kind kind;
    char key[40];
    struct linear_op *ops;
    enum op_state *states;
    uint32_t n_ops, ops_cap;
    bool is_initialized, has_final_read, final_read_sent;
    /* No other tested key has this key's prefix, so the test may create and drop a keyspace for
     * that prefix. */
    bool has_own_prefix;
    uint32_t prefix_len; /* The prefix length, without the colon. */
    /* This is only a guess, from the replies to KEYSPACE CREATE and DROP so far. */
    bool keyspace_exists;
};

enum pending_op_kind {
    PENDING_SINGLE = 1, /* The client waits for the reply to a single command. */
    PENDING_WAIT,
    /* The client has sent WATCH and MGET to read the bank account balances. */
    PENDING_WATCH,
    /* After a WATCH, the client has sent MULTI, SET, SET and EXEC to write two new
     * account balances. */
    PENDING_WATCHED_EXEC,
    /* The client has sent MULTI, INCRBY, INCRBY, MGET and EXEC to move money between two
     * bank accounts. */
    PENDING_TRANSFER,
    PENDING_UNWATCH,
    PENDING_OPERATOR_COMMAND,
};

struct pending_op {
    enum pending_op_kind kind;
    struct test_object *object;
    uint32_t op_index;
    uint32_t replies_left;
    /* The operation has several commands, and one of them has already got an error
     * reply. */
    bool has_error;
    uint64_t sent_ns;
};

struct basic_client {
    struct basic_clients *all;
    uint32_t index;
    struct prng prng;
    struct net_stream *stream; /* NULL if not connected. */
    bool is_connected;
    uint64_t dialed_ns;
    uint32_t target;
    struct buf in, out;
    struct pending_op pending[PENDING_MAX];
    uint32_t n_pending;
    /* The object (key) of the last acknowledged SET on this connection, or NULL. */
    struct test_object *last_set_object;
    uint32_t last_set_op;
    bool is_watching;   /* The client is between WATCH and EXEC, and sends nothing else. */
    uint64_t value_seq; /* A counter that makes each written value unique. */
    /* Multiplies the pause between requests. Some clients are slow, so that they have not
     * yet timed out and moved away when a paused server resumes. */
    uint64_t pause_factor;
    uint32_t n_conns;
};

/* An administrative command that the simulated operator has yet to complete. */
struct operator_command {
    char text[OPERATOR_COMMAND_BYTES_MAX]; /* The arguments, separated by spaces. */
    int target;                            /* The machine to send the command to, or -1 for any. */
    /* The operator must not retry this command after an error or a lost reply. */
    bool no_retry;
    bool is_failover, is_force;
    /* For KEYSPACE CREATE or DROP, the object (key) that belongs to that keyspace.
     * Otherwise NULL. */
    struct test_object *object;
    uint32_t op_index;
    struct operator_command *next;
};

struct basic_clients {
    struct world *world;
    uint32_t n_clients;
    /* list[n_clients] is the operator, which sends administrative commands. */
    struct basic_client list[WORLD_CLIENTS_MAX + 1];
    struct linear_values values;
    struct test_object **objects;
    uint32_t n_objects, objects_cap;
    struct test_object *active[OBJECTS_ACTIVE];
    const char *keyspaces[KEYSPACES_MAX]; /* The key prefixes of the keyspaces in use. */
    uint32_t n_keyspaces;
    /* The options of the keyspace under test ("own"), or NULL if there is none. */
    const char *policy;
    bool may_have_lost_writes; /* A FAILOVER FORCE may have lost acknowledged writes. */
    bool is_sending, is_finishing;
    /* Number of snapshots that replicas had installed before the clients started. */
    uint64_t snapshots_before;
    struct operator_command *commands, **commands_tail;
    char last_error[120];
    struct operator_reply last_reply;
};

/* Returns whether the test plan allows acknowledged writes to be lost. The servers must
 * then save each lost write in their rollback/ directory. */
static inline bool basic_clients_may_lose_writes(const struct basic_clients *cs)
{
    return (cs->world->plan->traits & PLAN_LOSSY) != 0;
}

/* ---- basic_clients.c ---- */

/* Appends the RESP header of a command with `n` arguments. */
void request_put_argc(struct buf *out, uint32_t n);
/* Appends one argument as a bulk string. */
void request_put_arg(struct buf *out, struct bytes b);
/* Appends a C string as one argument. */
void request_put_str(struct buf *out, const char *text);
/* Appends a complete command whose arguments are separated by spaces in `text`. */
void request_put_words(struct buf *out, const char *text);
/* Sends as much buffered output as the connection accepts. */
void basic_client_flush(struct basic_client *c);
/* Records that the client waits for `replies` replies to the operation o->ops[op]. `o` is
 * the tested key or set of bank accounts. */
void basic_client_expect_replies(struct basic_client *c, enum pending_op_kind kind,
                                 struct test_object *o, uint32_t op, uint32_t replies);
/* Closes the connection. Writes without a reply are recorded as having an unknown
 * outcome. Reads without a reply are left out of the linearizability check. */
void basic_client_disconnect(struct basic_client *c);
/* Starts a connection to the machine `target`. */
void basic_client_connect(struct basic_client *c, uint32_t target);

/* ---- basic_clients_keys.c ---- */

/* Returns `value` as operations record it. For a large value, that is its length and its hash,
 * which are written to `text`. */
struct bytes history_abbreviate_value(struct bytes value, char text[ABBREVIATION_BYTES]);
/* Appends `op` to the recorded operations of object `o`, with the current time as the
 * start time. Returns the index of the new operation in o->ops. */
uint32_t history_invoke_op(struct basic_clients *cs, struct test_object *o,
                           const struct linear_op *op);
/* Returns a new record of an operation for the linearizability check, with this kind and
 * the client's current connection. */
struct linear_op basic_client_new_op(const struct basic_client *c, enum linear_op_kind kind);
/* Queues a GET of the object's key, or an MGET if the object is a set of bank
 * accounts. */
void basic_client_queue_read(struct basic_client *c, struct test_object *o);
/* Queues a random operation on a random object (a string key, a counter or a set of bank
 * accounts). */
void basic_client_queue_random_op(struct basic_client *c);
/* Queues a pipeline of operations on one key or bank, so that the linearizability check
 * notices if the server reorders them. */
void basic_client_queue_pipeline(struct basic_client *c);
/* Returns the outcome that the error reply `text` implies: OP_UNKNOWN if the command may
 * have been applied, and OP_FAILED if not. Fails the run if the error code is
 * unexpected. */
enum op_state history_outcome_of_error(struct basic_clients *cs, struct bytes text);
/* Records the outcome `state` and the end time of the operation o->ops[op], for the
 * linearizability check. */
void history_complete_op(struct basic_clients *cs, struct test_object *o, uint32_t op,
                         enum op_state state);
/* Fails the run because a reply has an unexpected type. */
[[noreturn]] void fail_on_unexpected_reply(struct basic_clients *cs, const struct test_object *o,
                                           const struct parsed_part *p);
/* Returns the id that linear_intern_value() assigns to the bytes of a bulk reply, or 0 for a
 * null reply. */
uint32_t history_value_id_of_reply(struct basic_clients *cs, const struct test_object *o,
                                   const struct parsed_part *p);
/* Logs a reply if --verbose is set. */
void basic_client_log_reply(const struct basic_client *c, const struct pending_op *p,
                            const struct parsed_reply *reply);
/* Records `reply` as the result of the pending operation `p`, which consists of a single
 * command. */
void basic_client_on_command_reply(struct basic_client *c, const struct pending_op *p,
                                   const struct parsed_reply *reply);
/* Handles the reply to WAIT. If at least two replicas have the connection's last write,
 * marks that write as one that must never be lost. */
void basic_client_on_wait_reply(struct basic_client *c, const struct parsed_part *wait_reply);

/* ---- basic_clients_bank.c ---- */

/* Appends the key name of one bank account to `out`, as a RESP bulk string. */
void bank_put_account_key(struct buf *out, const struct test_object *o, uint32_t account);
/* Queues a random operation on the bank accounts of `o`: a read of all balances, or a
 * transfer between two accounts. */
void bank_queue_random_op(struct basic_client *c, struct test_object *o);
/* Parses the account balances in the MGET reply `parts`. Returns the id that
 * linear_intern_value() assigns to those balances, or 0 if no account exists. Fails the run if
 * only some accounts exist. */
uint32_t bank_value_id_of_reply(struct basic_clients *cs, const struct test_object *o,
                                const struct parsed_part *parts);
/* Records the reply to EXEC as the result of the pending bank transaction `p`. */
void bank_on_exec_reply(struct basic_client *c, const struct pending_op *p,
                        const struct parsed_reply *reply);
/* Handles the reply to the MGET that follows WATCH. Records the balances, and queues a
 * transaction that changes them. After an error, queues UNWATCH instead. */
void bank_on_watch_reply(struct basic_client *c, const struct pending_op *p,
                         const struct parsed_reply *reply);

/* ---- operator.c ---- */

/* Removes and frees the first queued administrative command. */
void operator_pop_command(struct basic_clients *cs);
/* Handles the reply to the first queued administrative command. The command stays queued
 * if a retry is needed. */
void operator_on_reply(struct basic_client *c, const struct parsed_reply *reply);
/* Connects to a server and sends the first queued administrative command, unless a reply
 * is outstanding. */
void operator_tick(struct basic_client *c);
