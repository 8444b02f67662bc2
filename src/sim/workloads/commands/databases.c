/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for numbered databases. Each client has two databases of its own, which
 * its first writes create. The client sets, moves, reads and flushes one key, whose name is the
 * same in all databases.
 *
 *   N1  Each reply follows from the client's own writes: all acknowledged ones, no rejected ones,
 *       and each write of unknown outcome at most once, at any later time.
 *
 * This detects a FLUSHDB that affects another database, and a MOVE that is only half applied. The
 * histories of the basic clients (basic_clients.h) do the same for database 0. */
#include "base/text.h"
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum {
    DBS_PER_CLIENT = 2,
    /* A client stops writing after this many writes with an unknown outcome. Each such
     * write can double the number of database states that the checker must consider. */
    UNKNOWN_WRITES_MAX = 8,
};

enum db_op_kind { DB_OP_SELECT = 1, DB_OP_GET, DB_OP_SET, DB_OP_MOVE, DB_OP_FLUSH };

struct db_op {
    enum db_op_kind kind;
    uint32_t db; /* Which of the client's two databases the command uses. */
    int64_t value;
};

/* One possible state of a client's databases. */
struct possible_state {
    int64_t values[DBS_PER_CLIENT]; /* The key's value in each database, or 0 if absent. */
    /* Bit i is set if the write database_client.unknown_writes[i] has taken effect in this
     * state. */
    uint32_t applied_unknown;
};

struct database_client {
    struct db_op op, unknown_writes[UNKNOWN_WRITES_MAX];
    uint32_t n_unknown_writes;
    struct buf states; /* All states that fit the replies so far (struct possible_state). */
    uint32_t db;
    /* The connection on which the client has sent SELECT for `db`, or 0. A client numbers its
     * connections from 1, and must send SELECT again on each. */
    uint32_t selected_on_conn;
    /* How many of the client's two databases have been read since the faults ended. */
    uint32_t n_final_reads;
    bool is_final_read;
};

struct database_clients {
    struct database_client list[WORKLOAD_CLIENTS];
    int64_t n_values;
    uint32_t n_finished;
};

/* ---- the model ---- */

/* Applies command `c` to the modelled state `p`, and returns the expected reply as a
 * number. An OK reply and a null reply are both returned as 0. */
static int64_t apply_op_to_state(struct possible_state *p, const struct db_op *c)
{
    int64_t *here = &p->values[c->db], *there = &p->values[1 - c->db];

    switch (c->kind) {
    case DB_OP_SELECT: break;
    case DB_OP_GET: return *here;
    case DB_OP_SET: *here = c->value; break;
    case DB_OP_FLUSH: *here = 0; break;
    case DB_OP_MOVE:
        if (*here == 0 || *there != 0) break;
        *there = *here;
        *here = 0;
        return 1;
    }
    return 0;
}

static size_t count_states(const struct buf *states)
{
    return states->len / sizeof(struct possible_state);
}

static struct possible_state state_at(const struct buf *states, size_t i)
{
    return ((const struct possible_state *)(const void *)states->at)[i];
}

/* Adds `p` to the list of states that the client's databases may be in. `p` is redundant,
 * and is not added, if a listed state has the same values and has applied only a subset
 * of p's writes of unknown outcome. The listed state can still apply the remaining writes
 * later, or never, so it explains every future reply that `p` explains. */
static void add_possible_state(struct buf *states, struct possible_state p)
{
    for (size_t i = 0; i < count_states(states); i++) {
        const struct possible_state other = state_at(states, i);
        if (memcmp(other.values, p.values, sizeof p.values) == 0 &&
            (other.applied_unknown & ~p.applied_unknown) == 0)
            return;
    }
    buf_put(states, &p, sizeof p);
}

/* Applies the client's pending command to every state that the databases may be in, and
 * keeps only the states that produce `reply`. Returns false if no state is left. */
static bool filter_states_by_reply(struct database_client *t, int64_t reply)
{
    struct buf matching = buf_new(t->states.mem);

    for (size_t i = 0; i < count_states(&t->states); i++) {
        struct possible_state now = state_at(&t->states, i);
        for (uint32_t k = 0; k < t->n_unknown_writes; k++) {
            struct possible_state later = now;
            later.applied_unknown |= 1u << k;
            (void)apply_op_to_state(&later, &t->unknown_writes[k]);
            if (later.applied_unknown != now.applied_unknown) add_possible_state(&t->states, later);
        }
        if (apply_op_to_state(&now, &t->op) == reply) add_possible_state(&matching, now);
    }
    buf_free(&t->states);
    t->states = matching;
    return matching.len > 0;
}

/* ---- the client ---- */

static uint32_t database_number(const struct workload_client *client, uint32_t db)
{
    return client->run->first_database + DBS_PER_CLIENT * client->index + db;
}

static struct db_op draw_op(struct workload_client *client, struct database_client *t)
{
    static const enum db_op_kind kinds[] = {DB_OP_SELECT, DB_OP_SELECT, DB_OP_GET,  DB_OP_GET,
                                            DB_OP_SET,    DB_OP_MOVE,   DB_OP_MOVE, DB_OP_FLUSH};
    struct database_clients *all = client->run->state;
    enum db_op_kind kind = kinds[prng_below(&client->prng, sizeof kinds / sizeof *kinds)];
    uint32_t db = kind == DB_OP_SELECT ? 1 - t->db : t->db;

    t->is_final_read = client->run->is_finishing;
    if (t->is_final_read) db = t->n_final_reads;
    if (t->is_final_read || t->n_unknown_writes == UNKNOWN_WRITES_MAX) kind = DB_OP_GET;
    if (db != t->db || t->selected_on_conn != client->conn.n_conns) kind = DB_OP_SELECT;
    return (struct db_op){kind, db, ++all->n_values};
}

static void send_next_request(struct workload_client *client)
{
    struct database_clients *all = client->run->state;
    struct database_client *t = &all->list[client->index];

    if (t->n_final_reads == DBS_PER_CLIENT) return;
    const struct db_op c = t->op = draw_op(client, t);
    switch (c.kind) {
    case DB_OP_SELECT: workload_send(client, "SELECT %u", database_number(client, c.db)); break;
    case DB_OP_GET: workload_send(client, "GET door"); break;
    case DB_OP_SET: workload_send(client, "SET door %d", (int)c.value); break;
    case DB_OP_MOVE:
        workload_send(client, "MOVE door %u", database_number(client, 1 - c.db));
        break;
    case DB_OP_FLUSH: workload_send(client, "FLUSHDB"); break;
    }
}

static int64_t reply_as_number(struct bytes reply)
{
    return bytes_start_with(reply, "+OK") ? 0 : workload_parse_counter(reply);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct database_clients *all = client->run->state;
    struct database_client *t = &all->list[client->index];
    struct world *w = client->run->world;
    const struct db_op *c = &t->op;

    if (outcome == OUTCOME_UNKNOWN && c->kind >= DB_OP_SET)
        t->unknown_writes[t->n_unknown_writes++] = *c;
    if (outcome != OUTCOME_OK) return;
    const int64_t n = reply_as_number(reply);
    if (!filter_states_by_reply(t, n))
        world_fail(w, "client %u received %d in database %u, which its writes do not explain (N1)",
                   client->index, (int)n, database_number(client, c->db));
    w->report.marks[MARK_values_moved] += c->kind == DB_OP_MOVE && n == 1;
    t->db = c->db;
    t->selected_on_conn = client->conn.n_conns;
    if (t->is_final_read && c->kind == DB_OP_GET && ++t->n_final_reads == DBS_PER_CLIENT)
        client->run->is_done = ++all->n_finished == WORKLOAD_CLIENTS;
}

static void init_workload(struct workload_run *run)
{
    struct database_clients *all = run->state;

    for (struct database_client *t = all->list; t < all->list + WORKLOAD_CLIENTS; t++) {
        t->states = buf_new(&run->world->mem);
        add_possible_state(&t->states, (struct possible_state){0});
    }
}

const struct workload workload_databases = {
    .state_bytes = sizeof(struct database_clients),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .n_databases = DBS_PER_CLIENT * WORKLOAD_CLIENTS,
    .pause_ms_max = 60,
    .timeout_message = "in the quiet period, a database cannot be read",
};
