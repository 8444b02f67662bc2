/* SPDX-License-Identifier: Apache-2.0 */
/* Workloads (workload.h) in which the clients of all servers compete for hash slots of the
 * MODE paxos keyspace "own". Each client sends a batch of commands and waits for all of
 * its replies. The plans have no faults, except that servers and links may stall briefly.
 *
 *    PC1  Every request succeeds. After a stall, a pipelined command may instead fail with
 *         TRYAGAIN. The end of a stall can break a connection between servers, and only
 *         then may a reply be UNCERTAIN.
 *    PC2  Each increment is applied exactly once if it succeeds, and never if it is refused.
 *    PC3  Without stalls, every batch finishes within a number of round trips that allows
 *         for a few turns of each server. So no server's clients starve.
 *    PC4  A reader that sees a write also sees the previous write of that connection. */

#include "peer/peer.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum {
    COUNTERS = 1500,
    HOT_COUNTERS = 4,
    PAIRS_MAX = 20000,
    /* A turn takes at most this many round trips: to pass the slot on, for Phase 1, to
     * fetch the slot and to write. */
    TURN_ROUND_TRIPS = 4,
    /* Round trips for the client's link, for failed reads, and for keeping a slot that
     * was acquired in advance. */
    OTHER_ROUND_TRIPS = 8,
};

enum step_kind { INCREMENT, READ, FINAL_READ, WRITE_FIRST, WRITE_SECOND, READ_SECOND, READ_FIRST };

/* A command that awaits its reply. `key` is a counter, or the client whose pair is used. */
struct step {
    enum step_kind kind;
    uint32_t key;
    uint32_t least; /* The increments that were acknowledged before the command. */
};

/* A pair is two pipelined writes of the pair's number, to keys in different hash slots.
 * Only the first slot is contended. */
struct pair {
    bool first_succeeded;
    bool first_missed; /* A reader has seen the second write without the first. */
};

struct contender {
    struct step steps[COUNTERS];
    uint32_t n_steps, n_replies;
    uint32_t turns; /* The number of turns that the batch may need. */
    uint64_t sent_ns;
    struct pair pairs[PAIRS_MAX]; /* Indexed from 1. */
    uint32_t n_pairs, pair_tag;   /* The latest pair, and the hash tag of its first key. */
    uint32_t pair_read;           /* The pair that this client is reading. */
    bool saw_second;
};

struct contenders {
    struct contender list[WORKLOAD_CLIENTS];
    uint32_t sent[COUNTERS], acknowledged[COUNTERS], uncertain[COUNTERS];
    /* The connection from each server to each other, and when one last changed. */
    struct conn_id ways[WORKLOAD_CLIENTS][WORKLOAD_CLIENTS];
    uint64_t broke_ns;
    bool finishes;
};

/* ---- sending ---- */

static struct contender *contender_of(const struct workload_client *m)
{
    return &((struct contenders *)m->run->state)->list[m->number];
}

static void expect(struct workload_client *m, enum step_kind kind, uint32_t key)
{
    const struct contenders *all = m->run->state;
    struct contender *c = contender_of(m);

    c->steps[c->n_steps++] = (struct step){kind, key, all->acknowledged[key]};
}

static void send_counter(struct workload_client *m, enum step_kind kind, uint32_t key)
{
    struct contenders *all = m->run->state;

    workload_send(m, "%s own:{%u}n", kind == INCREMENT ? "INCR" : "GET", key);
    all->sent[key] += kind == INCREMENT;
    expect(m, kind, key);
}

static void write_pair(struct workload_client *m, uint32_t tag)
{
    struct contender *c = contender_of(m);

    if (c->n_pairs + 1 == PAIRS_MAX) return;
    c->n_pairs++;
    c->pair_tag = tag;
    workload_send(m, "SET own:{%u}first%u %u\r\nSET own:second%u %u", tag, m->number, c->n_pairs,
                  m->number, c->n_pairs);
    expect(m, WRITE_FIRST, m->number);
    expect(m, WRITE_SECOND, m->number);
}

static void read_pair(struct workload_client *m)
{
    const struct contenders *all = m->run->state;
    const uint32_t writer = (uint32_t)prng_below(&m->prng, WORKLOAD_CLIENTS);

    contender_of(m)->pair_read = all->list[writer].n_pairs;
    workload_send(m, "GET own:second%u\r\nGET own:{%u}first%u", writer, all->list[writer].pair_tag,
                  writer);
    expect(m, READ_SECOND, writer);
    expect(m, READ_FIRST, writer);
}

/* Returns true if the client should send a batch. At the end of the run, one client
 * instead reads all counters. */
static bool begin_batch(struct workload_client *m, uint32_t turns)
{
    struct contenders *all = m->run->state;
    struct contender *c = contender_of(m);

    c->n_steps = c->n_replies = 0;
    c->turns = turns;
    c->sent_ns = m->run->world->time.now_ns;
    if (!m->run->ends) return true;
    if (workload_waits(m->run)) return false;
    m->run->done = all->finishes;
    c->turns = 2;
    for (uint32_t key = 0; !all->finishes && key < COUNTERS; key++)
        if (all->sent[key] > 0) send_counter(m, FINAL_READ, key);
    all->finishes = true;
    return false;
}

/* Uses one counter. The clients of some seeds also send pipelines over several. */
static void use_hot_counter(struct workload_client *m)
{
    if (!begin_batch(m, 1)) return;
    if (m->run->world->seed / 2 % 2 == 0 || prng_chance(&m->prng, 700)) {
        send_counter(m, prng_chance(&m->prng, 800) ? INCREMENT : READ, 0);
        return;
    }
    contender_of(m)->turns = 2 * HOT_COUNTERS;
    for (uint32_t i = 0; i < 2 * HOT_COUNTERS; i++)
        send_counter(m, prng_chance(&m->prng, 700) ? INCREMENT : READ,
                     (uint32_t)prng_below(&m->prng, HOT_COUNTERS));
}

static void use_counter_and_pairs(struct workload_client *m)
{
    if (!begin_batch(m, 2)) return;
    switch (prng_below(&m->prng, 4)) {
    case 0: send_counter(m, INCREMENT, 0); break;
    case 1: write_pair(m, 0); break;
    default: read_pair(m);
    }
}

/* Moves to a new hash slot regularly, so that several servers acquire it concurrently. */
static void race_for_new_slots(struct workload_client *m)
{
    const struct world *w = m->run->world;
    const uint32_t tag = (uint32_t)(w->time.now_ns / workload_round_trip_ns(w) % COUNTERS);

    if (!begin_batch(m, 2)) return;
    switch (prng_below(&m->prng, 8)) {
    case 0: send_counter(m, INCREMENT, tag); break;
    case 1:
    case 2: write_pair(m, tag); break;
    default: read_pair(m);
    }
}

/* Increments every counter, in an order that differs between the clients. */
static void send_long_pipeline(struct workload_client *m)
{
    static const uint32_t strides[] = {1, 7, COUNTERS - 1}; /* Coprime with COUNTERS. */
    const uint32_t stride = strides[prng_below(&m->prng, 3)];
    const uint32_t first = (uint32_t)prng_below(&m->prng, COUNTERS);
    const bool has_sent = contender_of(m)->turns != 0;

    if ((has_sent && !m->run->ends) || !begin_batch(m, 8)) return;
    for (uint32_t i = 0; i < COUNTERS; i++)
        send_counter(m, INCREMENT, (first + i * stride) % COUNTERS);
}

/* ---- checking ---- */

static void check_counter(struct workload_client *m, const struct step *step, uint32_t value)
{
    struct contenders *all = m->run->state;
    const uint32_t least = step->least + (step->kind == INCREMENT);
    const uint32_t most = step->kind == FINAL_READ ? step->least + all->uncertain[step->key]
                                                   : all->sent[step->key];

    all->acknowledged[step->key] += step->kind == INCREMENT;
    if (value < least || value > most)
        world_fail(m->run->world,
                   "client %u received %u for counter %u, but expected %u to %u (PC2)", m->number,
                   value, step->key, least, most);
}

static void check_pair(struct workload_client *m, const struct step *step, uint32_t value)
{
    struct contender *c = contender_of(m);
    struct contender *writer = &((struct contenders *)m->run->state)->list[step->key];
    const uint32_t number = step->kind == WRITE_FIRST ? c->n_pairs : c->pair_read;
    struct pair *pair = &writer->pairs[number];

    if (step->kind == WRITE_FIRST) pair->first_succeeded = true;
    if (step->kind == READ_SECOND) c->saw_second = value >= number;
    if (step->kind == READ_FIRST && c->saw_second && value < number) pair->first_missed = true;
    if (pair->first_succeeded && pair->first_missed)
        world_fail(m->run->world,
                   "a reader saw the second write of client %u's pair %u without the "
                   "first (PC4)",
                   step->key, number);
}

static void check_latency(struct workload_client *m, const struct contender *c)
{
    struct world *w = m->run->world;
    const uint64_t took_ns = w->time.now_ns - c->sent_ns;
    const uint32_t most = c->turns * w->plan->machines * TURN_ROUND_TRIPS + OTHER_ROUND_TRIPS;

    world_log(w, "     workload client %u waited %.1f round trips for %u commands", m->number,
              (double)took_ns / (double)workload_round_trip_ns(w), c->n_steps);
    if (w->schedule.n == 0 && took_ns > most * workload_round_trip_ns(w))
        world_fail(w, "client %u waited %u ms, more than %u round trips (PC3)", m->number,
                   (unsigned)(took_ns / NS_PER_MS), most);
}

static void note_breaks(struct workload_run *run, const struct machine *m)
{
    struct contenders *all = run->state;
    const struct world *w = m->world;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *other = w->machines[i].process;
        if (i == m->index || other == NULL) continue;
        const struct conn_id way = peer_send_conn_id(m->process->server,
                                                     other->server->identity.server);
        if (way.v == 0 || (all->ways[m->index][i].v != 0 && way.v != all->ways[m->index][i].v))
            all->broke_ns = w->time.now_ns;
        all->ways[m->index][i] = way;
    }
}

static void check_failure(struct workload_client *m, const struct step *step, enum fate fate,
                          struct bytes reply)
{
    enum { RECONNECT_MS = 500 };
    struct world *w = m->run->world;
    struct contenders *all = m->run->state;
    const struct contender *c = contender_of(m);
    const bool broke = all->broke_ns + RECONNECT_MS * NS_PER_MS + 2 * workload_round_trip_ns(w) >=
                       c->sent_ns;
    /* NOLEADER is the error of a command without effect whose confirmation is lost. */
    const bool is_allowed = fate == FATE_OPEN || reply_begins(reply, "-NOLEADER")
                                ? broke
                                : c->n_steps > 1 && reply_begins(reply, "-TRYAGAIN");

    all->uncertain[step->key] += fate == FATE_OPEN && step->kind == INCREMENT;
    if (w->schedule.n == 0 || !is_allowed)
        world_fail(w, "a request of client %u failed: %.*s (PC1)", m->number,
                   reply.len > 2 ? (int)reply.len - 2 : 0, (const char *)reply.at);
}

static void receive_reply(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    struct contender *c = contender_of(m);
    const struct step *step = &c->steps[c->n_replies++];

    m->waits = c->n_replies < c->n_steps;
    w->report.marks[MARK_overlapped] += workload_waits(m->run);
    if (fate != FATE_DONE) {
        c->saw_second = false;
        check_failure(m, step, fate, reply);
    } else if (step->kind <= FINAL_READ) {
        check_counter(m, step, (uint32_t)workload_counter_value(reply));
    } else if (step->kind != WRITE_SECOND) {
        check_pair(m, step,
                   step->kind == WRITE_FIRST ? 0 : (uint32_t)workload_counter_value(reply));
    }
    if (!m->waits) check_latency(m, c);
}

#define CONTENTION_WORKLOAD(send)                                                                  \
    {                                                                                              \
        .state_bytes = sizeof(struct contenders), .ask = (send), .told = receive_reply,            \
        .inspect = note_breaks, .pause_ms = 1, .owns_keyspace = true,                              \
        .stuck = "a client of a contended hash slot receives no reply (PC3)",                      \
    }

const struct workload workload_paxos_hot = CONTENTION_WORKLOAD(use_hot_counter);
const struct workload workload_paxos_stalls = CONTENTION_WORKLOAD(use_counter_and_pairs);
const struct workload workload_paxos_races = CONTENTION_WORKLOAD(race_for_new_slots);
const struct workload workload_paxos_pipelines = CONTENTION_WORKLOAD(send_long_pipeline);
