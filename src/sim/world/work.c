/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the time that a server's work takes, and notifies other servers that the server is
 * busy. Also sends keepalives. See work.h. */
#include "sim/world/work.h"

#include "peer/peer_state.h"
#include "sim/checkers/stalls.h"
#include "sim/world/machine.h"

struct busy_notice {
    struct buf frame;
    bool is_mid_frame; /* The server has sent only a part of its output. */
};

static struct busy_notice *add_notice(struct world *w, struct hmap *notices, struct conn_id conn,
                                      struct bytes frame)
{
    struct busy_notice *n = mem_alloc_zeroed(&w->mem, sizeof *n);

    n->frame = buf_new(&w->mem);
    buf_put(&n->frame, frame.at, frame.len);
    check(hmap_put(notices, conn.v, n) == NULL);
    return n;
}

void work_add_busy_notice(struct machine *m, struct conn_id conn, struct bytes notice)
{
    if (m->world->plan->work_us != 0) add_notice(m->world, &m->process->busy_notices, conn, notice);
}

void work_record_send(struct machine *m, struct conn_id conn, bool is_frame_complete)
{
    struct busy_notice *notice = hmap_find(&m->process->busy_notices, conn.v);
    struct busy_notice *keepalive = hmap_find(&m->process->keepalives, conn.v);

    if (notice != NULL) notice->is_mid_frame = !is_frame_complete;
    if (keepalive != NULL) keepalive->is_mid_frame = !is_frame_complete;
}

static void free_notice(struct world *w, struct busy_notice *n)
{
    buf_free(&n->frame);
    mem_free(&w->mem, n, sizeof *n);
}

static void free_notices(struct world *w, struct hmap *notices)
{
    uint64_t at = 0, conn;
    void *value;

    while (hmap_next(notices, &at, &conn, &value))
        free_notice(w, value);
    hmap_free(notices);
}

void work_free_busy_notices(struct world *w, struct process *proc)
{
    free_notices(w, &proc->busy_notices);
    free_notices(w, &proc->keepalives);
}

/* Sends each notice whose connection can take a whole frame, and returns their number. */
static uint32_t send_notices(struct machine *m, const struct hmap *notices)
{
    struct net *net = &m->world->net;
    uint64_t at = 0, conn;
    uint32_t n_sent = 0;
    void *value;

    while (hmap_next(notices, &at, &conn, &value)) {
        const struct busy_notice *n = value;
        struct net_stream *s = hmap_find(&m->process->streams, conn);
        if (s == NULL || n->is_mid_frame) continue;
        const int side = machine_stream_side(m, s, (struct conn_id){conn});
        if (net_send_space(s, side) < n->frame.len) continue;
        (void)net_send(net, s, side, buf_bytes(&n->frame));
        m->n_sends++;
        m->sent_bytes += n->frame.len;
        n_sent++;
    }
    return n_sent;
}

/* Sends the keepalives of a process, unless the process is paused. */
static void on_keepalive_timer(void *ctx, uint64_t index, uint64_t process_id)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->id != process_id) return;
    /* A real thread sends as soon as the process continues, so a paused one tries again soon. */
    const bool is_paused = m->n_pause_faults > 0;
    if (!is_paused) (void)send_notices(m, &m->process->keepalives);
    timeline_schedule(&w->time, w->time.now_ns + KEEPALIVE_MS * NS_PER_MS / (is_paused ? 20 : 1),
                      on_keepalive_timer, w, index, process_id);
}

void work_set_keepalive(struct machine *m, struct conn_id conn, struct bytes frame)
{
    struct world *w = m->world;
    const struct peer_conn *c = peer_conn_find(m->process->server, conn);

    if (frame.len == 0) {
        free_notice(w, hmap_remove(&m->process->keepalives, conn.v));
        return;
    }
    if (!m->process->has_keepalive_timer)
        timeline_schedule(&w->time, w->time.now_ns + KEEPALIVE_MS * NS_PER_MS, on_keepalive_timer,
                          w, machine_event_key(m), m->process->id);
    m->process->has_keepalive_timer = true;
    add_notice(w, &m->process->keepalives, conn, frame)->is_mid_frame = c != NULL && c->is_sending;
}

static void on_busy_timer(void *ctx, uint64_t index, uint64_t process_id);

static void schedule_busy_timer(struct machine *m)
{
    struct world *w = m->world;
    const uint64_t next_ns = w->time.now_ns + BUSY_NOTICE_MS * NS_PER_MS;
    const uint64_t end_ns = m->process->busy_until_ns;

    timeline_schedule(&w->time, next_ns < end_ns ? next_ns : end_ns, on_busy_timer, w,
                      machine_event_key(m), m->process->id);
}

/* Sends the busy notices of a busy process. A paused process sends none, because it uses no CPU
 * time. */
static void on_busy_timer(void *ctx, uint64_t index, uint64_t process_id)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->id != process_id) return;
    if (!work_is_busy(m)) {
        world_schedule_iteration(m);
        return;
    }
    if (m->n_pause_faults == 0) {
        m->process->unreported_busy_ns += BUSY_NOTICE_MS * NS_PER_MS;
        w->report.marks[MARK_busy_notices] += send_notices(m, &m->process->busy_notices);
    }
    schedule_busy_timer(m);
}

bool work_charge_time(struct machine *m)
{
    struct world *w = m->world;
    struct process *proc = m->process;
    const struct shard_work_budget *work = server_work_counters(proc->server);
    const uint64_t units = work->emitted + work->applied - proc->charged_work_units;

    if (w->plan->work_us == 0 || units == 0) return false;
    proc->charged_work_units += units;
    proc->busy_since_ns = w->time.now_ns;
    proc->busy_until_ns = w->time.now_ns + units * w->plan->work_us * 1000;
    stalls_check_apply_budget(m);
    schedule_busy_timer(m);
    return true;
}

bool work_is_busy(const struct machine *m)
{
    return m->process != NULL && m->world->time.now_ns < m->process->busy_until_ns;
}

void work_update_server_time(struct machine *m)
{
    struct process *proc = m->process;

    server_set_time(proc->server, machine_monotonic_time(m), machine_wall_time(m));
    if (proc->unreported_busy_ns > 0) server_was_busy(proc->server, proc->unreported_busy_ns);
    proc->unreported_busy_ns = 0;
}
