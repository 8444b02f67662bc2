/* SPDX-License-Identifier: Apache-2.0 */
/* Rotates the cluster secret, and checks the rules of secret_rotation.h. */
#include "sim/workloads/admin/secret_rotation.h"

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
    STATUS_CHECKS_MAX = 20,
};

enum step { STEP_ADD = 0, STEP_EXCHANGE, STEP_REMOVE, STEP_CATCH_UP };

struct rotation {
    struct prng prng;
    uint32_t new_secret; /* 0 before the first rotation. */
    enum step step;
    /* The machine at which each step starts, and the number of machines that have completed the
     * current step. */
    uint32_t first_machine, n_done;
    /* The machine that the operator skips, or PLAN_MACHINES_MAX for none. */
    uint32_t forgotten_machine;
    uint32_t n_status_checks; /* How often this rotation has waited before STEP_REMOVE. */
    uint64_t n_elections_before, n_refusals_before; /* The counts before the first rotation. */
    bool has_ended;
};

/* ---- the secrets of a machine ---- */

static struct bytes secret_text(uint32_t number)
{
    static const char alphabet[2 * SECRETS] = "abcdefghijklmnopqrstuvwxyz01234";

    return (struct bytes){(const uint8_t *)alphabet + number, SECRETS};
}

/* Returns the secrets that the machine's files contain, as a set of bits. */
static uint32_t accepted_secrets_mask(const struct machine *m)
{
    if (m->has_wrong_secret) return 1u << WRONG_SECRET;
    return 1u << m->first_secret | (m->has_second_secret ? 1u << m->second_secret : 0);
}

static struct bytes second_secret_text(const struct machine *m)
{
    return m->has_second_secret && !m->has_wrong_secret ? secret_text(m->second_secret)
                                                        : BYTES_OF("");
}

void secret_rotation_configure(struct machine *m, struct server_config *config)
{
    const struct world *w = m->world;
    const bool seed_uses_secret = (w->plan->traits & PLAN_DISASTER) != 0 && w->seed % 2 == 0;

    if ((w->plan->traits & PLAN_SECRET) == 0 && !seed_uses_secret) return;
    config->secret = secret_text(m->has_wrong_secret ? WRONG_SECRET : m->first_secret);
    config->secret_second = second_secret_text(m);
    m->process->known_secrets = accepted_secrets_mask(m);
}

/* Changes the machine's files, and makes its server reload them. */
static void set_secrets(struct machine *m, uint32_t first, uint32_t second)
{
    m->first_secret = first;
    m->second_secret = second;
    m->has_second_secret = second != first;
    world_log(m->world, "%s has the secrets %u and %u", m->name, first, second);
    if (m->process == NULL || m->has_wrong_secret) return;
    m->process->known_secrets |= accepted_secrets_mask(m);
    server_set_time(m->process->server, machine_monotonic_time(m), machine_wall_time(m));
    server_set_cluster_secrets(m->process->server, secret_text(first), second_secret_text(m));
    world_schedule_iteration(m);
}

void secret_rotation_check(struct machine *m)
{
    struct world *w = m->world;

    if ((w->plan->traits & PLAN_SECRET) == 0 || m->process == NULL) return;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *other = w->machines[i].process;
        if ((accepted_secrets_mask(&w->machines[i]) & accepted_secrets_mask(m)) == 0)
            w->secret_mismatch_ns = w->time.now_ns;
        if (other == NULL || (other->known_secrets & accepted_secrets_mask(m)) != 0) continue;
        const struct peer *p = peer_find(m->process->server, other->server->identity.server);
        w->report.marks[MARK_secret_mismatches]++;
        if (p != NULL && p->send_conn != NULL && p->incarnation.v == other->server->incarnation.v)
            world_fail(w, "%s trusts %s, which has none of its secrets (SR1)", m->name,
                       w->machines[i].name);
    }
}

/* ---- the operator ---- */

static bool has_faults(const struct world *w)
{
    return !plan_is_fault_free(w->plan);
}

static uint64_t count_refusals(const struct world *w)
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL) n += w->machines[i].process->server->stats.peer_refused;
    return n;
}

static void check_no_disruption(struct world *w, const struct rotation *r)
{
    if (has_faults(w)) return;
    if (w->report.marks[MARK_elections] != r->n_elections_before)
        world_fail(w, "a rotation of the secret caused an election (SR2)");
    if (count_refusals(w) != r->n_refusals_before)
        world_fail(w, "a server refused a connection during a rotation (SR2)");
}

static void begin_rotation(struct world *w, struct rotation *r)
{
    const uint32_t machines = w->plan->machines;

    if (r->new_secret++ == 0) {
        r->n_elections_before = w->report.marks[MARK_elections];
        r->n_refusals_before = count_refusals(w);
    }
    r->step = STEP_ADD;
    r->n_status_checks = 0;
    /* Skipping a server in the rotation counts as a fault, so do that only in plans with faults. */
    r->forgotten_machine = w->plan->faults[0].kind != 0 && prng_chance(&r->prng, 500)
                               ? (uint32_t)prng_below(&r->prng, machines)
                               : PLAN_MACHINES_MAX;
}

/* Returns whether the operator waits, as the manual says, because a connection still depends on
 * the old secret. With faults, the operator skips that check. */
static bool awaits_new_proofs(const struct world *w, struct rotation *r)
{
    if (w->plan->faults[0].kind != 0 || r->step != STEP_REMOVE || r->n_done > 0) return false;
    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++)
        if (m->process != NULL && peers_count_using_second_secret(m->process->server) > 0)
            return r->n_status_checks++ < STATUS_CHECKS_MAX;
    return false;
}

/* Performs the current step on the next machine. */
static void advance_rotation(struct world *w, struct rotation *r)
{
    const uint32_t old = r->new_secret - 1, new = r->new_secret;

    if (awaits_new_proofs(w, r)) return;
    if (r->n_done == 0) r->first_machine = (uint32_t)prng_below(&r->prng, 60);
    struct machine *m = &w->machines[(r->first_machine + r->n_done) % w->plan->machines];
    if (m->index != r->forgotten_machine)
        set_secrets(m, r->step == STEP_ADD ? old : new, r->step == STEP_EXCHANGE ? old : new);
    if (++r->n_done < w->plan->machines) return;
    r->n_done = 0;
    r->step++;
    w->report.marks[MARK_secret_rotations] += r->step == STEP_CATCH_UP;
}

static void on_operator_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct world *w = run->world;
    struct rotation *r = run->state;

    (void)unused;
    (void)unused_too;
    if (r->new_secret > 0) check_no_disruption(w, r);
    if (r->step == STEP_CATCH_UP) {
        if (r->forgotten_machine < PLAN_MACHINES_MAX)
            set_secrets(&w->machines[r->forgotten_machine], r->new_secret, r->new_secret);
        r->has_ended = w->is_quiet_period || r->new_secret + 1 == WRONG_SECRET;
        if (r->has_ended) return;
        begin_rotation(w, r);
    }
    advance_rotation(w, r);
    const bool is_forgotten = r->step == STEP_CATCH_UP && r->forgotten_machine < PLAN_MACHINES_MAX;
    const uint64_t pause_ms_max = w->is_quiet_period ? PAUSE_MIN_MS
                                  : is_forgotten     ? FORGOTTEN_MAX_MS
                                                     : PAUSE_MAX_MS;
    timeline_schedule(&w->time,
                      w->time.now_ns +
                          prng_range(&r->prng, PAUSE_MIN_MS, pause_ms_max) * NS_PER_MS +
                          2 * distance_rtt_ns(w),
                      on_operator_timer, run, 0, 0);
}

/* ---- the clients ---- */

static void init_workload(struct workload_run *run)
{
    struct world *w = run->world;

    *(struct rotation *)run->state = (struct rotation){
        .prng = prng_for_stream(w->seed, PRNG_CLIENTS + 690),
        .step = STEP_CATCH_UP,
        .forgotten_machine = PLAN_MACHINES_MAX,
    };
    timeline_schedule(&w->time, w->time.now_ns + (has_faults(w) ? 0 : SETTLE_MS * NS_PER_MS),
                      on_operator_timer, run, 0, 0);
}

static void send_next_request(struct workload_client *client)
{
    workload_send(client, "INCR rotation%u", client->index);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *w = client->run->world;
    const struct rotation *r = client->run->state;

    if (outcome != OUTCOME_OK && r->new_secret > 0 && !has_faults(w))
        world_fail(w, "a write failed during a rotation of the secret: %.*s (SR2)",
                   (int)(reply.len > 2 ? reply.len - 2 : 0), (const char *)reply.at);
    client->run->is_done |= outcome == OUTCOME_OK && client->run->is_finishing && r->has_ended;
}

const struct workload workload_secret_rotation = {
    .state_bytes = sizeof(struct rotation),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 50,
    .timeout_message = "no write succeeds although all servers have the same secret",
};
