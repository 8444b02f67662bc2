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
#include "route/route.h"
#include "sim/checkers/multi/sites.h"
#include "sim/checkers/raft/checks.h"
#include "sim/checkers/stalls.h"
#include "sim/faults/bootstrap.h"
#include "sim/workloads/admin/secret_rotation.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/commands/sessions.h"
#include "sim/workloads/outage_probe.h"
#include "sim/workloads/sim_conn.h"
#include "sim/workloads/workload.h"
#include "sim/world/work.h"

enum { READ_BYTES_MAX = 64 * 1024 };

/* ---- inputs and iterations ---- */

static void on_iteration(void *ctx, uint64_t index, uint64_t process_id);

static void schedule_iteration(struct machine *m, uint64_t at_ns)
{
    struct process *proc = m->process;

    if (proc->is_iteration_scheduled) return;
    proc->is_iteration_scheduled = true;
    timeline_schedule(&m->world->time, at_ns, on_iteration, m->world, machine_event_key(m),
                      proc->id);
}

/* Runs the event loop iteration after a random delay. The delay lets several inputs
 * accumulate, as they do while a real event loop is busy. */
void world_schedule_iteration(struct machine *m)
{
    struct world *w = m->world;

    if (m->process == NULL) return;
    /* The iterations of a large cluster are longer, which also shortens the run. */
    const uint64_t delay_max_ns = plan_is_scale(w->plan) ? 4000 * (uint64_t)w->plan->machines
                                                         : 60000;
    schedule_iteration(m, w->time.now_ns + prng_below(&w->server_prng, delay_max_ns));
}

void machine_add_input(struct machine *m, const struct process_input *input)
{
    struct process *proc = m->process;

    if (proc->n_inputs == proc->inputs_cap) {
        const uint32_t cap = proc->inputs_cap > 0 ? proc->inputs_cap * 2 : 64;
        proc->inputs = mem_resize(&m->world->mem, proc->inputs,
                                  proc->inputs_cap * sizeof *proc->inputs,
                                  cap * sizeof *proc->inputs);
        proc->inputs_cap = cap;
    }
    proc->inputs[proc->n_inputs++] = *input;
    world_schedule_iteration(m);
}

static void on_wake_timer(void *ctx, uint64_t index, uint64_t timer_id)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->wake_timer_id != timer_id) return;
    m->process->wake_ns = 0;
    schedule_iteration(m, w->time.now_ns);
}

/* Returns the server process at end `side` of the connection `s`. Returns NULL if that
 * end is a client, or if the process has ended or has closed the connection. */
static struct process *process_at_stream_end(struct world *w, const struct net_stream *s, int side)
{
    const struct net_end *e = &s->ends[side];

    if (e->node >= CLIENT_NODE) return NULL;
    struct process *proc = w->machines[e->node].process;
    if (proc == NULL || proc->id != e->process_id) return NULL;
    if (hmap_find(&proc->streams, e->conn.v) != s) return NULL;
    return proc;
}

static void deliver_received_bytes(struct machine *m, struct net_stream *s, int side)
{
    struct world *w = m->world;
    struct process *proc = m->process;
    const struct conn_id conn = s->ends[side].conn;
    size_t budget = READ_BYTES_MAX;

    if (hmap_find(&proc->paused_streams, conn.v) != NULL) return;
    for (struct buf *in = net_receive_buffer(s, side); in->len > 0 && budget > 0;) {
        size_t free_bytes = 0;
        uint8_t *to = s->is_peer ? server_peer_read_buffer(proc->server, conn, &free_bytes)
                                 : server_get_client_read_buffer(proc->server, conn, &free_bytes);
        size_t len = in->len < free_bytes ? in->len : free_bytes;
        if (len > budget) len = budget;
        /* The server offers no buffer for the received bytes, because the server is
         * closing the connection. */
        if (free_bytes == 0 || to == NULL) return;
        memcpy(to, in->at, len);
        world_add_to_trace(w, s->id * 2 + (uint64_t)side, hash64((struct bytes){in->at, len}));
        if (s->is_peer)
            server_peer_received(proc->server, conn, len);
        else
            server_on_client_data(proc->server, conn, len);
        net_consume_received(&w->net, s, side, len);
        budget -= len;
    }
    if (net_receive_buffer(s, side)->len > 0)
        machine_add_input(m,
                          &(struct process_input){.kind = INPUT_READ, .stream = s, .side = side});
}

static void deliver_connection_open(struct machine *m, const struct process_input *in)
{
    struct process *proc = m->process;
    const struct net_stream *s = in->stream;
    const uint32_t remote_node = s->ends[1 - in->side].node;
    char address[32];

    if (remote_node >= CLIENT_NODE)
        snprintf(address, sizeof address, "10.0.1.%u:40000", remote_node - CLIENT_NODE + 1);
    else
        snprintf(address, sizeof address, "10.0.0.%u:40000", remote_node + 1);
    const struct conn_id conn = s->ends[in->side].conn;
    if (s->is_peer)
        server_peer_open(proc->server, conn, bytes_of_str(address), in->side == 0);
    else
        server_on_client_open(proc->server, conn, bytes_of_str(address),
                              s->caller != NULL && s->caller->is_admin_socket);
}

static void deliver_stream_input(struct machine *m, const struct process_input *in)
{
    struct process *proc = m->process;
    struct net_stream *s = in->stream;

    if (process_at_stream_end(m->world, s, in->side) == NULL) return;
    const struct conn_id conn = s->ends[in->side].conn;
    switch (in->kind) {
    case INPUT_OPEN: deliver_connection_open(m, in); break;
    case INPUT_READ: deliver_received_bytes(m, s, in->side); break;
    case INPUT_WRITABLE: server_on_writable(proc->server, conn); break;
    case INPUT_CLOSED:
    case INPUT_DIAL_FAILED:
        deliver_received_bytes(m, s, in->side);
        (void)hmap_remove(&proc->streams, conn.v);
        (void)hmap_remove(&proc->paused_streams, conn.v);
        net_close(&m->world->net, s, in->side);
        if (s->is_peer)
            server_peer_closed(proc->server, conn, in->close_reason);
        else
            server_on_client_closed(proc->server, conn);
        break;
    case INPUT_WAL_DONE:
    case INPUT_JOB_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_ROLLBACK_DONE: break;
    }
}

static void deliver_input(struct machine *m, const struct process_input *in)
{
    struct process *proc = m->process;
    const bool had_ended = proc->server->phase == PHASE_ENDED;

    switch (in->kind) {
    case INPUT_WAL_DONE: server_on_wal_done(proc->server, in->a, in->error, in->b); break;
    case INPUT_JOB_DONE:
        server_on_job_done(proc->server, in->job, in->error);
        sites_after_job(m->world, m->index);
        break;
    case INPUT_FETCH_DONE: server_on_fetch_done(proc->server, in->a); break;
    case INPUT_ROLLBACK_DONE:
        rollback_on_file_written(proc->server, (struct group_id){(uint32_t)in->a});
        break;
    case INPUT_OPEN:
    case INPUT_READ:
    case INPUT_WRITABLE:
    case INPUT_CLOSED:
    case INPUT_DIAL_FAILED: deliver_stream_input(m, in); break;
    }
    if (!had_ended && proc->server->phase == PHASE_ENDED) proc->exit_text = in->exit_text;
}

static void perform_actions(struct machine *m, const struct server_actions *out);

static void deliver_queued_inputs(struct machine *m)
{
    struct world *w = m->world;
    struct process *proc = m->process;
    const uint32_t n = proc->n_inputs;
    uint32_t n_delivered = m->one_input_per_iteration && n > 1 ? 1 : n;

    /* Inputs that are added during this loop wait for the next iteration. */
    for (uint32_t i = 0; i < n_delivered; i++) {
        const struct process_input in = proc->inputs[i];
        world_add_to_trace(w, proc->id, (uint64_t)in.kind + in.a * 8);
        deliver_input(m, &in);
    }
    proc->n_inputs -= n_delivered;
    if (proc->n_inputs > 0)
        memmove(proc->inputs, proc->inputs + n_delivered, proc->n_inputs * sizeof *proc->inputs);
}

static void set_wake_timer(struct machine *m, struct instant wake)
{
    struct process *proc = m->process;
    const uint64_t at_ns = wake.ns != 0 ? machine_to_world_ns(m, wake.ns) : 0;

    if (at_ns == proc->wake_ns) return;
    proc->wake_ns = at_ns;
    proc->wake_timer_id++;
    if (at_ns != 0)
        timeline_schedule(&m->world->time, at_ns, on_wake_timer, m->world, machine_event_key(m),
                          proc->wake_timer_id);
}

/* Runs or continues an iteration. The iteration is interrupted when the process becomes
 * busy. */
static void run_iteration(struct machine *m)
{
    struct world *w = m->world;
    struct process *proc = m->process;

    if (proc->next_part != ITERATION_ACTIONS) work_update_server_time(m);
    if (proc->next_part == ITERATION_INPUTS) {
        deliver_queued_inputs(m);
        proc->next_part = ITERATION_END;
        if (work_charge_time(m)) return;
    }
    if (proc->next_part == ITERATION_END) {
        if (proc->server->route->awaits_subscriptions)
            proc->awaited_subscriptions_ns = m->world->time.now_ns;
        server_end_iteration(proc->server, &proc->actions);
        if (proc->mem.temporary->used > 0)
            world_fail(m->world, "%s: temporary memory outlives an event loop iteration", m->name);
        proc->next_part = ITERATION_ACTIONS;
        if (work_charge_time(m)) return;
    }
    proc->next_part = ITERATION_INPUTS;
    const struct server_actions out = proc->actions;
    const struct instant wake = out.wake_at;
    const uint64_t process_id = proc->id;
    perform_actions(m, &out);
    if (m->process == NULL || m->process->id != process_id) return;

    if (proc->n_inputs > 0) world_schedule_iteration(m);
    /* `sennit recover` waits only for its disk, and needs no timer. */
    if (m->runs_recover) return;
    set_wake_timer(m, wake);
    bootstrap_check_rules(w, m->index);
    checks_after_iteration(w, m->index);
    stalls_after_iteration(m);
    workload_after_iteration(w, m);
    secret_rotation_check(m);
}

static void on_iteration(void *ctx, uint64_t index, uint64_t process_id)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->id != process_id) return;
    m->process->is_iteration_scheduled = false;
    /* The process is paused or busy. Another iteration is scheduled when that ends. */
    if (m->n_pause_faults > 0 || work_is_busy(m)) return;
    run_iteration(m);
}

/* ---- actions ---- */

static uint32_t machine_index_by_address(const struct world *w, const char *address)
{
    /* The last part of a machine's first address is its index + 1. */
    const char *dot = strrchr(address, '.');
    const unsigned long guess = dot != NULL ? strtoul(dot + 1, NULL, 10) - 1 : 0;

    if (guess < w->plan->machines && strcmp(w->machines[guess].peer_address, address) == 0)
        return (uint32_t)guess;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (strcmp(w->machines[i].peer_address, address) == 0) return i;
    return bootstrap_resolve_host(w, address);
}

static void connect_to_peer(struct machine *m, struct conn_id conn, const char *address)
{
    struct world *w = m->world;
    const uint32_t target = machine_index_by_address(w, address);

    /* The machine has a new address, and nothing replies at the old one. */
    if (target == UINT32_MAX && w->bootstrap != NULL) return;
    if (target == UINT32_MAX)
        world_fail(w, "%s dials \"%s\", which is no machine's address", m->name, address);
    struct net_stream *s = net_dial(&w->net, m->index, m->process->id, conn, target, true);
    (void)hmap_put(&m->process->streams, conn.v, s);
    world_log(w, "     %s dials %s, stream %" PRIu64, m->name, address, s->id);
}

int machine_stream_side(const struct machine *m, const struct net_stream *s, struct conn_id conn)
{
    const struct net_end *e = &s->ends[0];

    return e->node == m->index && e->process_id == m->process->id && e->conn.v == conn.v ? 0 : 1;
}

static void perform_send(struct machine *m, const struct server_action *a)
{
    struct process *proc = m->process;
    struct net_stream *s = hmap_find(&proc->streams, a->conn.v);

    /* The other end closed the connection earlier in this event loop iteration, so drop
     * the bytes that the server wants to send. */
    if (s == NULL) return;
    const size_t sent_bytes = net_send(&m->world->net, s, machine_stream_side(m, s, a->conn),
                                       a->bytes);
    m->n_sends++;
    m->sent_bytes += sent_bytes;
    work_record_send(m, a->conn, sent_bytes == a->bytes.len);
    const bool needs_iteration = server_on_sent(proc->server, a->conn, sent_bytes);
    if (needs_iteration || (sent_bytes > 0 && a->has_more)) world_schedule_iteration(m);
}

static void perform_close(struct machine *m, struct conn_id conn)
{
    struct process *proc = m->process;
    struct net_stream *s = hmap_find(&proc->streams, conn.v);

    if (s == NULL) return;
    const int side = machine_stream_side(m, s, conn);
    (void)hmap_remove(&proc->streams, conn.v);
    (void)hmap_remove(&proc->paused_streams, conn.v);
    net_close(&m->world->net, s, side);
}

static void perform_action(struct machine *m, const struct server_action *a, const char *text)
{
    struct world *w = m->world;
    struct process *proc = m->process;

    switch (a->kind) {
    case SERVER_SEND: perform_send(m, a); break;
    case SERVER_CLOSE:
        if (text[0] != 0)
            world_log(w, "     %s closes connection %" PRIu64 ": %s", m->name, a->conn.v, text);
        perform_close(m, a->conn);
        break;
    case SERVER_PAUSE: {
        struct net_stream *s = hmap_find(&proc->streams, a->conn.v);
        if (s != NULL) (void)hmap_put(&proc->paused_streams, a->conn.v, s);
        break;
    }
    case SERVER_RESUME: {
        struct net_stream *s = hmap_remove(&proc->paused_streams, a->conn.v);
        if (s != NULL)
            machine_add_input(m,
                              &(struct process_input){.kind = INPUT_READ,
                                                      .stream = s,
                                                      .side = machine_stream_side(m, s, a->conn)});
        break;
    }
    case SERVER_CONNECT:
        if (!m->runs_recover) connect_to_peer(m, a->conn, text);
        break;
    case SERVER_WAL: machine_queue_wal_op(m, &a->wal_op); break;
    case SERVER_FETCH: machine_start_fetches(m, a->bytes); break;
    case SERVER_JOB: machine_queue_job(m, a->job); break;
    case SERVER_ROLLBACK: machine_queue_rollback(m, a, text); break;
    case SERVER_LOG:
        world_log(w, "%s: %s", m->name, text);
        checks_on_log_line(w, m->index, text);
        stalls_check_log_line(m, text);
        break;
    case SERVER_EXIT: machine_handle_exit(m, a->code, text); break;
    case SERVER_BUSY_NOTICE: work_add_busy_notice(m, a->conn, a->bytes); break;
    case SERVER_KEEPALIVE: work_set_keepalive(m, a->conn, a->bytes); break;
    case SERVER_READY:
        proc->is_listening = true;
        proc->is_ready = a->text == NULL;
        world_log(w, "%s is %s", m->name, proc->is_ready ? "ready" : text);
        break;
    }
}

/* Performs the actions (sends, disk operations and so on) that the server requested in
 * `out`. The list and its strings are copied first. They are valid only until the next
 * call into the server, and performing SERVER_SEND makes such a call. */
static void perform_actions(struct machine *m, const struct server_actions *out)
{
    struct world *w = m->world;
    const uint32_t n = out->n;
    const uint64_t process_id = m->process->id;
    struct server_action *list = mem_alloc(&w->mem, n * sizeof *list);
    struct buf texts = buf_new(&w->mem);
    size_t at = 0;

    for (uint32_t i = 0; i < n; i++) {
        list[i] = out->at[i];
        if (list[i].text != NULL) buf_put(&texts, list[i].text, strlen(list[i].text) + 1);
    }
    for (uint32_t i = 0; i < n; i++) {
        if (m->process == NULL || m->process->id != process_id) break;
        const char *text = list[i].text != NULL ? (const char *)texts.at + at : "";
        if (list[i].text != NULL) at += strlen(text) + 1;
        world_add_to_trace(w, (uint64_t)list[i].kind, list[i].conn.v);
        perform_action(m, &list[i], text);
    }
    mem_free(&w->mem, list, n * sizeof *list);
    buf_free(&texts);
}

/* ---- network callbacks ---- */

static enum net_accept_result on_accept(void *ctx, struct net_stream *s)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[s->ends[1].node];
    struct process *proc = m->process;

    if (!m->has_power) return NET_NO_RESPONSE;
    if (proc == NULL || m->runs_recover) return NET_REFUSED;
    if (!s->is_peer && !proc->is_listening) return NET_REFUSED;
    s->ends[1].process_id = proc->id;
    s->ends[1].conn = (struct conn_id){proc->next_conn_id};
    proc->next_conn_id += 2;
    (void)hmap_put(&proc->streams, s->ends[1].conn.v, s);
    return NET_ACCEPTED;
}

static void route_stream_event(struct world *w, struct net_stream *s, int side,
                               enum input_kind kind, const char *why)
{
    if (s->ends[side].node >= CLIENT_NODE) {
        if (s->caller != NULL)
            sim_conn_on_net_event(s->caller, s, kind);
        else if (s->ends[side].node == PROBE_NODE)
            outage_probes_on_net_event(w, s, kind);
        else if (s->ends[side].node >= WORKLOAD_NODE)
            session_clients_on_net_event(w, s, kind);
        else
            basic_clients_on_net_event(w, s, kind);
        return;
    }
    if (process_at_stream_end(w, s, side) == NULL) {
        /* The server process has ended, so close the new connection as the kernel
         * would. */
        if (kind == INPUT_OPEN) net_close(&w->net, s, side);
        return;
    }
    machine_add_input(
        &w->machines[s->ends[side].node],
        &(struct process_input){.kind = kind, .stream = s, .side = side, .close_reason = why});
}

static void on_stream_opened(void *ctx, struct net_stream *s, int side)
{
    route_stream_event(ctx, s, side, INPUT_OPEN, NULL);
}

static void on_dial_error(void *ctx, struct net_stream *s, const char *why)
{
    route_stream_event(ctx, s, 0, INPUT_DIAL_FAILED, why);
}

static void on_stream_readable(void *ctx, struct net_stream *s, int side)
{
    route_stream_event(ctx, s, side, INPUT_READ, NULL);
}

static void on_stream_writable(void *ctx, struct net_stream *s, int side)
{
    route_stream_event(ctx, s, side, INPUT_WRITABLE, NULL);
}

static void on_stream_closed(void *ctx, struct net_stream *s, int side)
{
    route_stream_event(ctx, s, side, INPUT_CLOSED, "connection closed");
}

static bool node_has_power(void *ctx, uint32_t node)
{
    const struct world *w = ctx;

    return node >= CLIENT_NODE || w->machines[node].has_power;
}

struct net_callbacks world_net_callbacks(struct world *w)
{
    return (struct net_callbacks){w,
                                  on_accept,
                                  on_stream_opened,
                                  on_dial_error,
                                  on_stream_readable,
                                  on_stream_writable,
                                  on_stream_closed,
                                  node_has_power};
}
