/* SPDX-License-Identifier: Apache-2.0 */
/* The clients' questions and what they were told: for client.c, which asks, and client_check.c. */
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
    LARGE_BYTES = 200, /* values longer than this are told apart by a hash */
    BALANCE = 100,
};

enum object_kind { OBJECT_REGISTER = 1, OBJECT_COUNTER, OBJECT_BANK };
enum op_state {
    OP_OPEN = 1,
    OP_TOLD,
    OP_UNKNOWN,
    OP_DROPPED,
    OP_COPIED, /* read in a copy that may have writes whose outcome nobody knows yet */
};

struct object {
    enum object_kind kind;
    char key[40];
    struct linear_op *ops;
    enum op_state *states;
    uint32_t n_ops, cap;
    bool usable, read_finally, read_asked;
    bool own_space;   /* its key's prefix is that of no other: a keyspace may take it */
    uint32_t n_space; /* length of that prefix, without its colon */
    bool made;        /* as far as the operator knows */
};

enum pending_kind {
    PENDING_SINGLE = 1, /* one reply */
    PENDING_WAIT,
    PENDING_WATCH,    /* WATCH, MGET */
    PENDING_WATCHED,  /* MULTI, SET, SET, EXEC */
    PENDING_TRANSFER, /* MULTI, INCRBY, INCRBY, MGET, EXEC */
    PENDING_UNWATCH,
    PENDING_META_COMMAND,
};

struct pending {
    enum pending_kind kind;
    struct object *object;
    uint32_t op;
    uint32_t replies_left;
    bool refused; /* an earlier reply of the group said no */
    uint64_t asked_ns;
};

struct client {
    struct clients *all;
    uint32_t index;
    struct prng prng;
    struct net_stream *stream; /* NULL: not connected */
    bool up;
    uint64_t dialed_ns;
    uint32_t target;
    struct buf in, out;
    struct pending pending[PENDING_MAX];
    uint32_t n_pending;
    struct object
        *wrote; /* by the last answer to a SET on this connection; NULL: nothing */
    uint32_t wrote_op;
    bool alone;      /* between WATCH and EXEC: nothing else on this connection */
    uint64_t serial; /* of values written */
    uint64_t pace; /* some are slow: they still ask when a server has long stood still */
    uint32_t conns;
};

struct operator_command {              /* of the operator */
    char text[META_COMMAND_BYTES_MAX]; /* words parted by blanks */
    int target;                        /* machine, or -1: any */
    bool once;                         /* whatever the answer, and if there is none */
    bool is_failover, is_force;
    struct object *object; /* whose keyspace comes or goes; NULL: none */
    uint32_t op;
    struct operator_command *next;
};

struct clients {
    struct world *world;
    uint32_t n;
    struct client list[WORLD_CLIENTS_MAX + 1]; /* the operator is the last */
    struct linear_values values;
    struct object **objects;
    uint32_t n_objects, objects_cap;
    struct object *active[OBJECTS_ACTIVE];
    const char *keyspaces[KEYSPACES_MAX]; /* prefixes of keys */
    uint32_t n_keyspaces;
    const char *policy; /* of the plan's keyspace; NULL: it has none */
    bool may_lose;      /* an answer was lost with somebody's consent */
    bool asking, finishing;
    uint64_t snapshots_before; /* the first question */
    struct operator_command *orders, **orders_end;
    char last_refusal[120];
};

/* Answers may be lost, if they are kept aside. */
static inline bool clients_are_lossy(const struct clients *cs)
{
    return (cs->world->plan->traits & PLAN_LOSSY) != 0;
}

/* ---- client.c ---- */

void client_put_argc(struct buf *out, uint32_t n);
void client_put_arg(struct buf *out, struct bytes b);
void client_put_str(struct buf *out, const char *text);
void client_put_words(struct buf *out, const char *text);
void client_send_output(struct client *c);
void client_expect(struct client *c, enum pending_kind kind, struct object *o,
                   uint32_t op, uint32_t replies);
void client_give_up(struct client *c);
void client_dial(struct client *c, uint32_t target);

/* ---- client_keys.c ---- */

uint32_t client_op_add(struct clients *cs, struct object *o, const struct linear_op *op);
struct linear_op client_op_of(const struct client *c, enum linear_kind kind);
void client_ask_read(struct client *c, struct object *o);
void client_ask(struct client *c);
void client_ask_pipeline(struct client *c);
bool client_text_begins(struct bytes b, const char *word);
enum op_state client_state_of_error(struct clients *cs, struct bytes text);
void client_op_end(struct clients *cs, struct object *o, uint32_t op,
                   enum op_state state);
_Noreturn void client_fail_on_reply(struct clients *cs, const struct object *o,
                                    const struct parsed_part *p);
uint32_t client_value_of_part(struct clients *cs, const struct object *o,
                              const struct parsed_part *p);
void client_log_reply(const struct client *c, const struct pending *p,
                      const struct parsed_reply *a);
void client_end_single(struct client *c, const struct pending *p,
                       const struct parsed_reply *a);
void client_end_wait(struct client *c, const struct parsed_part *answer);

/* ---- client_bank.c ---- */

void client_put_account(struct buf *out, const struct object *o, uint32_t account);
void client_ask_bank(struct client *c, struct object *o);
uint32_t client_bank_from_reply(struct clients *cs, const struct object *o,
                                const struct parsed_part *parts);
void client_end_exec(struct client *c, const struct pending *p,
                     const struct parsed_reply *a);
void client_end_watch(struct client *c, const struct pending *p,
                      const struct parsed_reply *a);

/* ---- operator.c ---- */

void operator_pop_command(struct clients *cs);
void operator_take_reply(struct client *c, const struct parsed_part *p);
void operator_tick(struct client *c);
