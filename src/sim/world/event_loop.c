/* SPDX-License-Identifier: Apache-2.0 */
/* The simulated event loop. The loop collects the inputs of each server process, passes
 * them to the server in iterations, and performs the actions that the server returns.
 * This file also routes network events to servers and clients. See world.h. */
#include "sim/world/machine.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "context/context.h"
#include "sim/checkers/checks.h"
#include "sim/checkers/sites.h"
#include "sim/checkers/stalls.h"
#include "sim/faults/bootstrap.h"
#include "sim/workloads/caller.h"
#include "sim/workloads/client.h"
#include "sim/workloads/outage_probe.h"
#include "sim/workloads/secret_rotation.h"
#include "sim/workloads/sessions.h"
#include "sim/workloads/workload.h"
#include "sim/world/work.h"

enum { READ_BYTES_MAX = 64 * 1024 };

/* ---- inputs and iterations ---- */

static void on_iteration(void *ctx, uint64_t index, uint64_t process);

static void schedule_iteration(struct machine *m, uint64_t at_ns)
{
    struct process *l = m->process;

    if (l->iteration_planned) return;
    l->iteration_planned = true;
    timeline_at(&m->world->time, at_ns, on_iteration, m->world, machine_event_key(m), l->number);
}

/* Runs the event loop iteration after a random delay. The delay lets several inputs
 * accumulate, as they do while a real event loop is busy. */
void world_wake(struct machine *m)
{
    struct world *w = m->world;

    if (m->process == NULL) return;
    /* The iterations of a large cluster are longer, which also shortens the run. */
    const uint64_t most_ns = plan_is_scale(w->plan) ? 4000 * (uint64_t)w->plan->machines : 60000;
    schedule_iteration(m, w->time.now_ns + prng_below(&w->servers, most_ns));
}

void machine_add_input(struct machine *m, const struct input *input)
{
    struct process *l = m->process;

    if (l->n_inputs == l->inputs_cap) {
        const uint32_t cap = l->inputs_cap > 0 ? l->inputs_cap * 2 : 64;
        l->inputs = mem_resize(&m->world->mem, l->inputs, l->inputs_cap * sizeof *l->inputs,
                               cap * sizeof *l->inputs);
        l->inputs_cap = cap;
    }
    l->inputs[l->n_inputs++] = *input;
    world_wake(m);
}

static void on_wake(void *ctx, uint64_t index, uint64_t number)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->wake_number != number) return;
    m->process->wake_ns = 0;
    schedule_iteration(m, w->time.now_ns);
}

/* Returns the server process at end `side` of the connection `s`. Returns NULL if that
 * end is a client, or if the process has ended or has closed the connection. */
static struct process *process_of(struct world *w, const struct net_stream *s, int side)
{
    const struct net_end *e = &s->ends[side];

    if (e->node >= CLIENT_NODE) return NULL;
    struct process *l = w->machines[e->node].process;
    if (l == NULL || l->number != e->process) return NULL;
    if (hmap_find(&l->streams, e->conn.v) != s) return NULL;
    return l;
}

static void read_some(struct machine *m, struct net_stream *s, int side)
{
    struct world *w = m->world;
    struct process *l = m->process;
    const struct conn_id conn = s->ends[side].conn;
    size_t budget = READ_BYTES_MAX;

    if (hmap_find(&l->paused, conn.v) != NULL) return;
    for (struct buf *in = net_readable(s, side); in->len > 0 && budget > 0;) {
        size_t room = 0;
        uint8_t *to = s->peer ? server_peer_read_buffer(l->server, conn, &room)
                              : server_get_client_read_buffer(l->server, conn, &room);
        size_t len = in->len < room ? in->len : room;
        if (len > budget) len = budget;
        /* The server offers no buffer for the received bytes, because the server is
         * closing the connection. */
        if (room == 0 || to == NULL) return;
        memcpy(to, in->at, len);
        world_trace(w, s->id * 2 + (uint64_t)side, hash64((struct bytes){in->at, len}));
        if (s->peer)
            server_peer_received(l->server, conn, len);
        else
            server_on_client_data(l->server, conn, len);
        net_took(&w->net, s, side, len);
        budget -= len;
    }
    if (net_readable(s, side)->len > 0)
        machine_add_input(m, &(struct input){.kind = INPUT_READ, .stream = s, .side = side});
}

static void hand_in_opened(struct machine *m, const struct input *in)
{
    struct process *l = m->process;
    const struct net_stream *s = in->stream;
    const uint32_t other = s->ends[1 - in->side].node;
    char address[32];

    if (other >= CLIENT_NODE)
        snprintf(address, sizeof address, "10.0.1.%u:40000", other - CLIENT_NODE + 1);
    else
        snprintf(address, sizeof address, "10.0.0.%u:40000", other + 1);
    const struct conn_id conn = s->ends[in->side].conn;
    if (s->peer)
        server_peer_open(l->server, conn, bytes_of_str(address), in->side == 0);
    else
        server_on_client_open(l->server, conn, bytes_of_str(address), false);
}

static void hand_in_stream(struct machine *m, const struct input *in)
{
    struct process *l = m->process;
    struct net_stream *s = in->stream;

    if (process_of(m->world, s, in->side) == NULL) return;
    const struct conn_id conn = s->ends[in->side].conn;
    switch (in->kind) {
    case INPUT_OPEN: hand_in_opened(m, in); break;
    case INPUT_READ: read_some(m, s, in->side); break;
    case INPUT_WRITABLE: server_on_writable(l->server, conn); break;
    case INPUT_CLOSED:
    case INPUT_DIAL_FAILED:
        read_some(m, s, in->side);
        (void)hmap_remove(&l->streams, conn.v);
        (void)hmap_remove(&l->paused, conn.v);
        net_close(&m->world->net, s, in->side);
        if (s->peer)
            server_peer_closed(l->server, conn, in->why);
        else
            server_on_client_closed(l->server, conn);
        break;
    case INPUT_WAL_DONE:
    case INPUT_JOB_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_ROLLBACK_DONE: break;
    }
}

static void hand_in(struct machine *m, const struct input *in)
{
    struct process *l = m->process;
    const bool had_ended = l->server->phase == PHASE_ENDED;

    switch (in->kind) {
    case INPUT_WAL_DONE: server_on_wal_done(l->server, in->a, in->error, in->b); break;
    case INPUT_JOB_DONE:
        server_on_job_done(l->server, in->job, in->error);
        sites_after_job(m->world, m->index);
        break;
    case INPUT_FETCH_DONE: server_on_fetch_done(l->server, in->a); break;
    case INPUT_ROLLBACK_DONE:
        rollback_on_file_written(l->server, (struct group_id){(uint32_t)in->a});
        break;
    case INPUT_OPEN:
    case INPUT_READ:
    case INPUT_WRITABLE:
    case INPUT_CLOSED:
    case INPUT_DIAL_FAILED: hand_in_stream(m, in); break;
    }
    if (!had_ended && l->server->phase == PHASE_ENDED) l->exit_text = in->exit_text;
}

static void perform_all(struct machine *m, const struct server_actions *out);

static void hand_in_all(struct machine *m)
{
    struct world *w = m->world;
    struct process *l = m->process;
    const uint32_t n = l->n_inputs;
    uint32_t done = m->one_input_at_once && n > 1 ? 1 : n;

    /* Inputs that are added during this loop wait for the next iteration. */
    for (uint32_t i = 0; i < done; i++) {
        const struct input in = l->inputs[i];
        world_trace(w, l->number, (uint64_t)in.kind + in.a * 8);
        hand_in(m, &in);
    }
    l->n_inputs -= done;
    if (l->n_inputs > 0) memmove(l->inputs, l->inputs + done, l->n_inputs * sizeof *l->inputs);
}

static void set_wake_timer(struct machine *m, struct instant wake)
{
    struct process *l = m->process;
    const uint64_t at_ns = wake.ns != 0 ? machine_to_world_ns(m, wake.ns) : 0;

    if (at_ns == l->wake_ns) return;
    l->wake_ns = at_ns;
    l->wake_number++;
    if (at_ns != 0)
        timeline_at(&m->world->time, at_ns, on_wake, m->world, machine_event_key(m),
                    l->wake_number);
}

/* Runs or continues an iteration. The iteration is interrupted when the process becomes
 * busy. */
static void run_iteration(struct machine *m)
{
    struct world *w = m->world;
    struct process *l = m->process;

    if (l->next_part != ITERATION_ACTIONS) work_pass_time(m);
    if (l->next_part == ITERATION_INPUTS) {
        hand_in_all(m);
        l->next_part = ITERATION_END;
        if (work_charge(m)) return;
    }
    if (l->next_part == ITERATION_END) {
        server_end_iteration(l->server, &l->actions);
        if (l->mem.temporary->used > 0)
            world_fail(m->world, "%s: temporary memory outlives an event loop iteration", m->name);
        l->next_part = ITERATION_ACTIONS;
        if (work_charge(m)) return;
    }
    l->next_part = ITERATION_INPUTS;
    const struct server_actions out = l->actions;
    const struct instant wake = out.wake_at;
    const uint64_t number = l->number;
    perform_all(m, &out);
    if (m->process == NULL || m->process->number != number) return;

    if (l->n_inputs > 0) world_wake(m);
    /* `sennit recover` waits only for its disk, and needs no timer. */
    if (m->recovering) return;
    set_wake_timer(m, wake);
    bootstrap_check(w, m->index);
    checks_after_iteration(w, m->index);
    stalls_after_iteration(m);
    workload_after_iteration(w, m);
    secret_rotation_check(m);
}

static void on_iteration(void *ctx, uint64_t index, uint64_t number)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->number != number) return;
    m->process->iteration_planned = false;
    /* The process is paused or busy. Another iteration is scheduled when that ends. */
    if (m->paused > 0 || work_is_busy(m)) return;
    run_iteration(m);
}

/* ---- actions ---- */

static uint32_t machine_at(const struct world *w, const char *address)
{
    /* The last part of a machine's first address is its index + 1. */
    const char *dot = strrchr(address, '.');
    const unsigned long guess = dot != NULL ? strtoul(dot + 1, NULL, 10) - 1 : 0;

    if (guess < w->plan->machines && strcmp(w->machines[guess].peer_address, address) == 0)
        return (uint32_t)guess;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (strcmp(w->machines[i].peer_address, address) == 0) return i;
    return bootstrap_resolve(w, address);
}

static void dial(struct machine *m, struct conn_id conn, const char *address)
{
    struct world *w = m->world;
    const uint32_t target = machine_at(w, address);

    /* The machine has a new address, and nothing replies at the old one. */
    if (target == UINT32_MAX && w->bootstrap != NULL) return;
    if (target == UINT32_MAX)
        world_fail(w, "%s dials \"%s\", which is no machine's address", m->name, address);
    struct net_stream *s = net_dial(&w->net, m->index, m->process->number, conn, target, true);
    (void)hmap_put(&m->process->streams, conn.v, s);
    world_log(w, "     %s dials %s, stream %" PRIu64, m->name, address, s->id);
}

int machine_side_of(const struct machine *m, const struct net_stream *s, struct conn_id conn)
{
    const struct net_end *e = &s->ends[0];

    return e->node == m->index && e->process == m->process->number && e->conn.v == conn.v ? 0 : 1;
}

static void perform_send(struct machine *m, const struct server_action *a)
{
    struct process *l = m->process;
    struct net_stream *s = hmap_find(&l->streams, a->conn.v);

    /* The other end closed the connection earlier in this event loop iteration, so drop
     * the bytes that the server wants to send. */
    if (s == NULL) return;
    const size_t taken = net_send(&m->world->net, s, machine_side_of(m, s, a->conn), a->bytes);
    m->sends++;
    m->sent_bytes += taken;
    work_sent(m, a->conn, taken == a->bytes.len);
    const bool soon = server_on_sent(l->server, a->conn, taken);
    if (soon || (taken > 0 && a->has_more)) world_wake(m);
}

static void perform_close(struct machine *m, struct conn_id conn)
{
    struct process *l = m->process;
    struct net_stream *s = hmap_find(&l->streams, conn.v);

    if (s == NULL) return;
    const int side = machine_side_of(m, s, conn);
    (void)hmap_remove(&l->streams, conn.v);
    (void)hmap_remove(&l->paused, conn.v);
    net_close(&m->world->net, s, side);
}

static void perform(struct machine *m, const struct server_action *a, const char *text)
{
    struct world *w = m->world;
    struct process *l = m->process;

    switch (a->kind) {
    case SERVER_SEND: perform_send(m, a); break;
    case SERVER_CLOSE:
        if (text[0] != 0)
            world_log(w, "     %s closes connection %" PRIu64 ": %s", m->name, a->conn.v, text);
        perform_close(m, a->conn);
        break;
    case SERVER_PAUSE: {
        struct net_stream *s = hmap_find(&l->streams, a->conn.v);
        if (s != NULL) (void)hmap_put(&l->paused, a->conn.v, s);
        break;
    }
    case SERVER_RESUME: {
        struct net_stream *s = hmap_remove(&l->paused, a->conn.v);
        if (s != NULL)
            machine_add_input(m, &(struct input){.kind = INPUT_READ,
                                                 .stream = s,
                                                 .side = machine_side_of(m, s, a->conn)});
        break;
    }
    case SERVER_CONNECT:
        if (!m->recovering) dial(m, a->conn, text);
        break;
    case SERVER_WAL: machine_queue_wal_op(m, &a->wal_op); break;
    case SERVER_FETCH: machine_start_fetches(m, a->bytes); break;
    case SERVER_JOB: machine_queue_job(m, a->job); break;
    case SERVER_ROLLBACK: machine_queue_rollback(m, a, text); break;
    case SERVER_LOG:
        world_log(w, "%s: %s", m->name, text);
        checks_log_line(w, m->index, text);
        stalls_log_line(m, text);
        break;
    case SERVER_EXIT: machine_handle_exit(m, a->code, text); break;
    case SERVER_BUSY_NOTICE: work_add_notice(m, a->conn, a->bytes); break;
    case SERVER_READY:
        l->listens = true;
        l->ready = a->text == NULL;
        world_log(w, "%s is %s", m->name, l->ready ? "ready" : text);
        break;
    }
}

/* Performs the actions (sends, disk operations and so on) that the server requested in
 * `out`. The list and its strings are copied first. They are valid only until the next
 * call into the server, and performing SERVER_SEND makes such a call. */
static void perform_all(struct machine *m, const struct server_actions *out)
{
    struct world *w = m->world;
    const uint32_t n = out->n;
    const uint64_t number = m->process->number;
    struct server_action *list = mem_alloc(&w->mem, n * sizeof *list);
    struct buf texts = buf_new(&w->mem);
    size_t at = 0;

    for (uint32_t i = 0; i < n; i++) {
        list[i] = out->at[i];
        if (list[i].text != NULL) buf_put(&texts, list[i].text, strlen(list[i].text) + 1);
    }
    for (uint32_t i = 0; i < n; i++) {
        if (m->process == NULL || m->process->number != number) break;
        const char *text = list[i].text != NULL ? (const char *)texts.at + at : "";
        if (list[i].text != NULL) at += strlen(text) + 1;
        world_trace(w, (uint64_t)list[i].kind, list[i].conn.v);
        perform(m, &list[i], text);
    }
    mem_free(&w->mem, list, n * sizeof *list);
    buf_free(&texts);
}

/* ---- network callbacks ---- */

static enum net_accept_result on_accept(void *ctx, struct net_stream *s)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[s->ends[1].node];
    struct process *l = m->process;

    if (!m->power) return NET_NOBODY;
    if (l == NULL || m->recovering) return NET_REFUSED;
    if (!s->peer && !l->listens) return NET_REFUSED;
    s->ends[1].process = l->number;
    s->ends[1].conn = (struct conn_id){l->next_conn};
    l->next_conn += 2;
    (void)hmap_put(&l->streams, s->ends[1].conn.v, s);
    return NET_ACCEPTED;
}

static void stream_input(struct world *w, struct net_stream *s, int side, enum input_kind kind,
                         const char *why)
{
    if (s->ends[side].node >= CLIENT_NODE) {
        if (s->caller != NULL)
            caller_stream(s->caller, s, kind);
        else if (s->ends[side].node == PROBE_NODE)
            outage_probes_stream(w, s, kind);
        else if (s->ends[side].node >= WORKLOAD_NODE)
            session_clients_stream(w, s, kind);
        else
            clients_stream(w, s, kind);
        return;
    }
    if (process_of(w, s, side) == NULL) {
        /* The server process has ended, so close the new connection as the kernel
         * would. */
        if (kind == INPUT_OPEN) net_close(&w->net, s, side);
        return;
    }
    machine_add_input(&w->machines[s->ends[side].node],
                      &(struct input){.kind = kind, .stream = s, .side = side, .why = why});
}

static void on_opened(void *ctx, struct net_stream *s, int side)
{
    stream_input(ctx, s, side, INPUT_OPEN, NULL);
}

static void on_failed(void *ctx, struct net_stream *s, const char *why)
{
    stream_input(ctx, s, 0, INPUT_DIAL_FAILED, why);
}

static void on_readable(void *ctx, struct net_stream *s, int side)
{
    stream_input(ctx, s, side, INPUT_READ, NULL);
}

static void on_writable(void *ctx, struct net_stream *s, int side)
{
    stream_input(ctx, s, side, INPUT_WRITABLE, NULL);
}

static void on_closed(void *ctx, struct net_stream *s, int side)
{
    stream_input(ctx, s, side, INPUT_CLOSED, "connection closed");
}

static bool on_has_power(void *ctx, uint32_t node)
{
    const struct world *w = ctx;

    return node >= CLIENT_NODE || w->machines[node].power;
}

struct net_user world_net_user(struct world *w)
{
    return (struct net_user){w,           on_accept,   on_opened, on_failed,
                             on_readable, on_writable, on_closed, on_has_power};
}
