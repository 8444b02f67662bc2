/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for numbered databases. Each client has two databases of its
 * own, called sides, which its first writes create. The client sets, moves, reads and
 * flushes one key, whose name is the same in all databases.
 *
 *   N1  Each reply follows from the client's own writes: all acknowledged ones,
 *       no rejected ones, and each write of unknown outcome at most once, at any
 *       later time.
 *
 * This detects a FLUSHDB that affects another database, and a MOVE that is only half
 * applied. The histories of the basic clients (client.h) do the same for database 0. */
#include "base/text.h"
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum {
    SIDES = 2,
    /* A client stops writing after this many writes with an unknown outcome. Each such
     * write can double the number of database states that the checker must consider. */
    OPEN_MAX = 8,
};

enum chore_kind { CHORE_SELECT = 1, CHORE_GET, CHORE_SET, CHORE_MOVE, CHORE_FLUSH };

struct chore {
    enum chore_kind kind;
    uint32_t side; /* Which of the client's two databases the command uses. */
    int64_t value;
};

/* One possible state of a client's databases. */
struct possible {
    int64_t values[SIDES]; /* The key's value in each database, or 0 if absent. */
    /* Which of the client's writes with an unknown outcome have taken effect in this
     * state. Bit i stands for database_client.open[i]. */
    uint32_t spent;
};

struct database_client {
    struct chore chore, open[OPEN_MAX];
    uint32_t n_open;
    struct buf cases; /* All states that fit the replies so far (struct possible). */
    uint32_t side;
    /* The connection on which the client has sent SELECT for the database `side`, or 0. A
     * client numbers its connections from 1, and must send SELECT again on each. */
    uint32_t selected_on;
    /* How many of the client's two databases have been read since the faults ended. */
    uint32_t last_reads;
    bool is_last; /* The pending command is one of the reads at the end of the run. */
};

struct database_clients {
    struct database_client list[WORKLOAD_CLIENTS];
    int64_t n_values;
    uint32_t n_finished;
};

/* ---- the model ---- */

/* Applies command `c` to the modelled state `p`, and returns the expected reply as a
 * number. An OK reply and a null reply are both returned as 0. */
static int64_t apply(struct possible *p, const struct chore *c)
{
    int64_t *here = &p->values[c->side], *there = &p->values[1 - c->side];

    switch (c->kind) {
    case CHORE_SELECT: break;
    case CHORE_GET: return *here;
    case CHORE_SET: *here = c->value; break;
    case CHORE_FLUSH: *here = 0; break;
    case CHORE_MOVE:
        if (*here == 0 || *there != 0) break;
        *there = *here;
        *here = 0;
        return 1;
    }
    return 0;
}

static size_t count_of(const struct buf *cases)
{
    return cases->len / sizeof(struct possible);
}

static struct possible case_at(const struct buf *cases, size_t i)
{
    return ((const struct possible *)(const void *)cases->at)[i];
}

/* Adds `p` to the list of states that the client's databases may be in. `p` is redundant,
 * and is not added, if a listed state has the same values and has applied only a subset
 * of p's writes of unknown outcome. The listed state can still apply the remaining writes
 * later, or never, so it explains every future reply that `p` explains. */
static void add_case(struct buf *cases, struct possible p)
{
    for (size_t i = 0; i < count_of(cases); i++) {
        const struct possible other = case_at(cases, i);
        if (memcmp(other.values, p.values, sizeof p.values) == 0 && (other.spent & ~p.spent) == 0)
            return;
    }
    buf_put(cases, &p, sizeof p);
}

/* Applies the client's pending command to every state that the databases may be in, and
 * keeps only the states that produce `reply`. Returns false if no state is left. */
static bool explain(struct database_client *t, int64_t reply)
{
    struct buf kept = buf_new(t->cases.mem);

    for (size_t i = 0; i < count_of(&t->cases); i++) {
        struct possible now = case_at(&t->cases, i);
        for (uint32_t k = 0; k < t->n_open; k++) {
            struct possible later = now;
            later.spent |= 1u << k;
            (void)apply(&later, &t->open[k]);
            if (later.spent != now.spent) add_case(&t->cases, later);
        }
        if (apply(&now, &t->chore) == reply) add_case(&kept, now);
    }
    buf_free(&t->cases);
    t->cases = kept;
    return kept.len > 0;
}

/* ---- the client ---- */

static uint32_t database_of(const struct workload_client *m, uint32_t side)
{
    return 1 + SIDES * m->number + side;
}

static struct chore draw(struct workload_client *m, struct database_client *t)
{
    static const enum chore_kind kinds[] = {CHORE_SELECT, CHORE_SELECT, CHORE_GET,  CHORE_GET,
                                            CHORE_SET,    CHORE_MOVE,   CHORE_MOVE, CHORE_FLUSH};
    struct database_clients *all = m->run->state;
    enum chore_kind kind = kinds[prng_below(&m->prng, sizeof kinds / sizeof *kinds)];
    uint32_t side = kind == CHORE_SELECT ? 1 - t->side : t->side;

    t->is_last = m->run->ends;
    if (t->is_last) side = t->last_reads;
    if (t->is_last || t->n_open == OPEN_MAX) kind = CHORE_GET;
    if (side != t->side || t->selected_on != m->caller.conns) kind = CHORE_SELECT;
    return (struct chore){kind, side, ++all->n_values};
}

static void ask(struct workload_client *m)
{
    struct database_clients *all = m->run->state;
    struct database_client *t = &all->list[m->number];

    if (t->last_reads == SIDES) return;
    const struct chore c = t->chore = draw(m, t);
    switch (c.kind) {
    case CHORE_SELECT: workload_send(m, "SELECT %u", database_of(m, c.side)); break;
    case CHORE_GET: workload_send(m, "GET door"); break;
    case CHORE_SET: workload_send(m, "SET door %d", (int)c.value); break;
    case CHORE_MOVE: workload_send(m, "MOVE door %u", database_of(m, 1 - c.side)); break;
    case CHORE_FLUSH: workload_send(m, "FLUSHDB"); break;
    }
}

static int64_t number_of(struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;
    int64_t n;

    if (reply_begins(reply, "+OK") || reply_begins(reply, "$-1")) return 0;
    check(reply_read_int(reply, &n) || (reply_read_bulk(&in, &text) && parse_i64(text, &n)));
    return n;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct database_clients *all = m->run->state;
    struct database_client *t = &all->list[m->number];
    struct world *w = m->run->world;
    const struct chore *c = &t->chore;

    if (fate == FATE_OPEN && c->kind >= CHORE_SET) t->open[t->n_open++] = *c;
    if (fate != FATE_DONE) return;
    const int64_t n = number_of(reply);
    if (!explain(t, n))
        world_fail(w, "client %u received %d in database %u, which its writes do not explain (N1)",
                   m->number, (int)n, database_of(m, c->side));
    w->report.marks[MARK_moved] += c->kind == CHORE_MOVE && n == 1;
    t->side = c->side;
    t->selected_on = m->caller.conns;
    if (t->is_last && c->kind == CHORE_GET && ++t->last_reads == SIDES)
        m->run->done = ++all->n_finished == WORKLOAD_CLIENTS;
}

static void begin(struct workload_run *run)
{
    struct database_clients *all = run->state;

    for (struct database_client *t = all->list; t < all->list + WORKLOAD_CLIENTS; t++) {
        t->cases = buf_new(&run->world->mem);
        add_case(&t->cases, (struct possible){0});
    }
}

const struct workload workload_databases = {
    .state_bytes = sizeof(struct database_clients),
    .begin = begin,
    .ask = ask,
    .told = told,
    .pause_ms = 60,
    .stuck = "in the quiet period, a database cannot be read",
};
