/* SPDX-License-Identifier: Apache-2.0 */
/* Rotates the cluster secret, and checks the rules of secret_rotation.h. */
#include "sim/workloads/secret_rotation.h"

#include "peer/peer.h"
#include "peer/secrets.h"
#include "sim/workloads/workload.h"

enum {
    SECRETS = 16,
    WRONG_SECRET = SECRETS - 1,
    /* The controller balances the leaders of a new cluster within this time: 5 s for a
     * steady connection, and then 1 s for each transfer. */
    SETTLE_MS = 8000,
    /* The operator pauses for longer than a message takes to arrive. Two round trips
     * between regions are added, for a handshake. */
    PAUSE_MIN_MS = 50,
    PAUSE_MAX_MS = 400,
    FORGOTTEN_MAX_MS = 4000,
};

enum step { STEP_ADD = 0, STEP_EXCHANGE, STEP_REMOVE, STEP_CATCH_UP };

struct rotation {
    struct prng prng;
    uint32_t new_secret; /* 0 before the first rotation. */
    enum step step;
    uint32_t first_machine, n_done; /* The order of the machines, and the step's progress. */
    uint32_t forgotten;             /* The index of a machine, or PLAN_MACHINES_MAX. */
    uint64_t elections, refusals;   /* Their numbers before the first rotation. */
    bool has_ended;
};

/* ---- the secrets of a machine ---- */

static struct bytes secret_text(uint32_t number)
{
    static const char letters[2 * SECRETS] = "abcdefghijklmnopqrstuvwxyz01234";

    return (struct bytes){(const uint8_t *)letters + number, SECRETS};
}

/* Returns the secrets that the machine's files contain, as a set of bits. */
static uint32_t accepted_by(const struct machine *m)
{
    if (m->wrong_secret) return 1u << WRONG_SECRET;
    return 1u << m->first_secret | (m->has_second_secret ? 1u << m->second_secret : 0);
}

static struct bytes second_text(const struct machine *m)
{
    return m->has_second_secret && !m->wrong_secret ? secret_text(m->second_secret) : BYTES_OF("");
}

void secret_rotation_configure(struct machine *m, struct server_config *config)
{
    const struct world *w = m->world;
    const bool sometimes = (w->plan->traits & PLAN_RECOVERS) != 0 && w->seed % 2 == 0;

    if ((w->plan->traits & PLAN_SECRET) == 0 && !sometimes) return;
    config->secret = secret_text(m->wrong_secret ? WRONG_SECRET : m->first_secret);
    config->secret_second = second_text(m);
    m->process->known_secrets = accepted_by(m);
}

/* Changes the machine's files, and makes its server reload them. */
static void set_secrets(struct machine *m, uint32_t first, uint32_t second)
{
    m->first_secret = first;
    m->second_secret = second;
    m->has_second_secret = second != first;
    world_log(m->world, "%s has the secrets %u and %u", m->name, first, second);
    if (m->process == NULL || m->wrong_secret) return;
    m->process->known_secrets |= accepted_by(m);
    server_set_time(m->process->server, world_instant(m), world_wall(m));
    server_set_cluster_secrets(m->process->server, secret_text(first), second_text(m));
    world_wake(m);
}

void secret_rotation_check(struct machine *m)
{
    struct world *w = m->world;

    if ((w->plan->traits & PLAN_SECRET) == 0 || m->process == NULL) return;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *other = w->machines[i].process;
        if (other == NULL || (other->known_secrets & accepted_by(m)) != 0) continue;
        const struct peer *p = peer_find(m->process->server, other->server->identity.server);
        w->report.marks[MARK_secrets_differed]++;
        if (p != NULL && p->send_conn != NULL && p->incarnation.v == other->server->incarnation.v)
            world_fail(w, "%s trusts %s, which has none of its secrets (SR1)", m->name,
                       w->machines[i].name);
    }
}

/* ---- the operator ---- */

static bool has_faults(const struct world *w)
{
    return !plan_is_undisturbed(w->plan);
}

static uint64_t count_refusals(const struct world *w)
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL) n += w->machines[i].process->server->stats.peer_refused;
    return n;
}

static void check_undisturbed(struct world *w, const struct rotation *r)
{
    if (has_faults(w)) return;
    if (w->report.marks[MARK_elections] != r->elections)
        world_fail(w, "a rotation of the secret caused an election (SR2)");
    if (count_refusals(w) != r->refusals)
        world_fail(w, "a server refused a connection during a rotation (SR2)");
}

static void begin_rotation(struct world *w, struct rotation *r)
{
    const uint32_t machines = w->plan->machines;

    if (r->new_secret++ == 0) {
        r->elections = w->report.marks[MARK_elections];
        r->refusals = count_refusals(w);
    }
    r->step = STEP_ADD;
    /* A forgotten server is a fault, so only a run with other faults has one. */
    r->forgotten = w->plan->faults[0].kind != 0 && prng_chance(&r->prng, 500)
                       ? (uint32_t)prng_below(&r->prng, machines)
                       : PLAN_MACHINES_MAX;
}

/* Performs the current step on the next machine. */
static void advance(struct world *w, struct rotation *r)
{
    const uint32_t old = r->new_secret - 1, new = r->new_secret;

    if (r->n_done == 0) r->first_machine = (uint32_t)prng_below(&r->prng, 60);
    struct machine *m = &w->machines[(r->first_machine + r->n_done) % w->plan->machines];
    if (m->index != r->forgotten)
        set_secrets(m, r->step == STEP_ADD ? old : new, r->step == STEP_EXCHANGE ? old : new);
    if (++r->n_done < w->plan->machines) return;
    r->n_done = 0;
    r->step++;
    w->report.marks[MARK_rotations] += r->step == STEP_CATCH_UP;
}

static void on_operator(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct world *w = run->world;
    struct rotation *r = run->state;

    (void)unused;
    (void)unused_too;
    if (r->new_secret > 0) check_undisturbed(w, r);
    if (r->step == STEP_CATCH_UP) {
        if (r->forgotten < PLAN_MACHINES_MAX)
            set_secrets(&w->machines[r->forgotten], r->new_secret, r->new_secret);
        r->has_ended = w->calm || r->new_secret + 1 == WRONG_SECRET;
        if (r->has_ended) return;
        begin_rotation(w, r);
    }
    advance(w, r);
    const bool is_forgotten = r->step == STEP_CATCH_UP && r->forgotten < PLAN_MACHINES_MAX;
    const uint64_t most_ms = w->calm        ? PAUSE_MIN_MS
                             : is_forgotten ? FORGOTTEN_MAX_MS
                                            : PAUSE_MAX_MS;
    timeline_at(&w->time,
                w->time.now_ns + prng_range(&r->prng, PAUSE_MIN_MS, most_ms) * NS_PER_MS +
                    2 * distance_rtt_ns(w),
                on_operator, run, 0, 0);
}

/* ---- the clients ---- */

static void begin(struct workload_run *run)
{
    struct world *w = run->world;

    *(struct rotation *)run->state = (struct rotation){
        .prng = prng_for(w->seed, PRNG_CLIENTS + 690),
        .step = STEP_CATCH_UP,
        .forgotten = PLAN_MACHINES_MAX,
    };
    timeline_at(&w->time, w->time.now_ns + (has_faults(w) ? 0 : SETTLE_MS * NS_PER_MS), on_operator,
                run, 0, 0);
}

static void ask(struct workload_client *m)
{
    workload_send(m, "INCR rotation%u", m->number);
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    const struct rotation *r = m->run->state;

    if (fate != FATE_DONE && r->new_secret > 0 && !has_faults(w))
        world_fail(w, "a write failed during a rotation of the secret: %.*s (SR2)",
                   (int)(reply.len > 2 ? reply.len - 2 : 0), (const char *)reply.at);
    m->run->done |= fate == FATE_DONE && m->run->ends && r->has_ended;
}

const struct workload workload_secret_rotation = {
    .state_bytes = sizeof(struct rotation),
    .begin = begin,
    .ask = ask,
    .told = told,
    .pause_ms = 50,
    .stuck = "no write succeeds although all servers have the same secret",
};
