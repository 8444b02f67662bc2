/* SPDX-License-Identifier: Apache-2.0 */
/* Stalls servers briefly, and checks that no election follows. hangs.h states the rule. */
#include "shard/shard.h"
#include "sim/workloads/hangs.h"

enum {
    SETTLE_MS = 9000, /* The time for the controller to balance the leaders. */
    /* The longest stall. With the 250 ms between two idle heartbeats, it stays below the election
     * timeout. */
    STALL_MS_MAX = 650,
    /* A process can pause for this long without reaching the default hang-timeout. */
    FIRST_PAUSE_MS = 150,
    /* The first keepalive after a pause shows a gap of at least the pause, so the limit becomes at
     * least twice as long. The next gap may exceed the next pause by one keepalive interval. */
    PAUSE_GROWTH_MS = 15,
};

enum stall_kind { STALL_LOOP = 0, STALL_ALL_PROCESSES, STALL_LINK, STALL_PROCESS, N_STALL_KINDS };

struct stall_state {
    struct prng prng;
    uint64_t term_sum; /* The sum of the terms of all replicas before the first stall, or 0. */
    uint32_t unsteady_machine; /* The machine whose process pauses for longer and longer. */
    uint64_t pause_ms;         /* The length of its next pause. */
};

static void check_terms(struct world *w, struct stall_state *state)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *shard;
        for (uint32_t at = 0; (shard = server_next_replica(w->machines[i].process->server, &at));)
            sum += shard_term(shard).v;
    }
    if (state->term_sum != 0 && sum != state->term_sum)
        world_fail(w, "a short stall has caused an election (HA4)");
    w->report.marks[MARK_harmless_stalls] += state->term_sum != 0;
    state->term_sum = sum;
}

static void on_stall_end(void *ctx, uint64_t machine, uint64_t was_paused)
{
    struct machine *m = &((struct world *)ctx)->machines[machine];

    m->n_pause_faults -= (uint32_t)was_paused;
    world_schedule_iteration(m);
}

static void on_link_healed(void *ctx, uint64_t a, uint64_t b)
{
    struct world *w = ctx;

    net_heal_link(&w->net, (uint32_t)a, (uint32_t)b);
    net_heal_link(&w->net, (uint32_t)b, (uint32_t)a);
}

/* Blocks the event loop, as a slow disk or a busy processor does. Other threads keep running. */
static void block_loop(struct world *w, uint32_t machine, uint64_t ms)
{
    const uint64_t end_ns = w->time.now_ns + ms * NS_PER_MS;

    world_log(w, "==== the event loop of s%u is blocked for %u ms", machine + 1, (unsigned)ms);
    w->machines[machine].process->busy_until_ns = end_ns;
    timeline_schedule(&w->time, end_ns, on_stall_end, w, machine, false);
}

static void pause_process(struct world *w, uint32_t machine, uint64_t ms)
{
    world_log(w, "==== s%u is paused for %u ms", machine + 1, (unsigned)ms);
    w->machines[machine].n_pause_faults++;
    timeline_schedule(&w->time, w->time.now_ns + ms * NS_PER_MS, on_stall_end, w, machine, true);
}

static void cut_link(struct world *w, uint32_t a, uint32_t b, uint64_t ms)
{
    world_log(w, "==== the link between s%u and s%u is cut for %u ms", a + 1, b + 1, (unsigned)ms);
    net_cut_link(&w->net, a, b);
    net_cut_link(&w->net, b, a);
    timeline_schedule(&w->time, w->time.now_ns + ms * NS_PER_MS, on_link_healed, w, a, b);
}

/* Pauses one process. Across regions any pause is harmless, and otherwise one that is not much
 * longer than the earlier pauses. */
static void pause_unsteady_process(struct world *w, struct stall_state *state)
{
    const uint64_t grown_ms = 2 * state->pause_ms - KEEPALIVE_MS - PAUSE_GROWTH_MS;

    pause_process(w, state->unsteady_machine,
                  distance_rtt_ns(w) > 0 ? STALL_MS_MAX : state->pause_ms);
    state->pause_ms = grown_ms < STALL_MS_MAX ? grown_ms : STALL_MS_MAX;
}

static void begin_random_stall(struct world *w, struct stall_state *state)
{
    const uint32_t n = w->plan->machines, machine = (uint32_t)prng_below(&state->prng, n);
    const uint64_t ms = prng_range(&state->prng, 300, STALL_MS_MAX - 50);

    switch ((enum stall_kind)prng_below(&state->prng, N_STALL_KINDS)) {
    case STALL_LOOP: block_loop(w, machine, ms); break;
    case STALL_ALL_PROCESSES:
        for (uint32_t i = 0; i < n; i++)
            pause_process(w, i, ms + prng_below(&state->prng, 50));
        break;
    case STALL_LINK: cut_link(w, machine, (machine + 1) % n, ms); break;
    case STALL_PROCESS:
    case N_STALL_KINDS: pause_unsteady_process(w, state); break;
    }
}

static void on_stall_due(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct stall_state *state = run->state;
    struct world *w = run->world;
    const uint64_t next_ns = w->time.now_ns + prng_range(&state->prng, 1500, 2000) * NS_PER_MS;

    (void)unused;
    (void)unused_too;
    check_terms(w, state);
    if (next_ns >= w->faults_began_ns + w->plan->faults_ms * NS_PER_MS) return;
    begin_random_stall(w, state);
    timeline_schedule(&w->time, next_ns, on_stall_due, run, 0, 0);
}

/* The clients keep one shard busy. The other shards are idle. */
static void send_write(struct workload_client *client)
{
    client->run->is_done = client->run->is_finishing;
    if (!client->run->is_done) workload_send(client, "SET own:stall%u 1", client->index);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    (void)client;
    (void)outcome;
    (void)reply;
}

static void init_workload(struct workload_run *run)
{
    struct stall_state *state = run->state;
    struct world *w = run->world;

    state->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 700);
    state->unsteady_machine = (uint32_t)prng_below(&state->prng, w->plan->machines);
    state->pause_ms = FIRST_PAUSE_MS;
    timeline_schedule(&w->time, w->time.now_ns + SETTLE_MS * NS_PER_MS, on_stall_due, run, 0, 0);
}

const struct workload workload_short_stalls = {
    .state_bytes = sizeof(struct stall_state),
    .init = init_workload,
    .send_request = send_write,
    .on_reply = on_reply,
    .pause_ms_max = 100,
    .timeout_message = "the clients of the stall checker did not finish",
};
