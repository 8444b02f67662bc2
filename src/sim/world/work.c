/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the time that a server's work takes, and notifies other servers that the server is
 * busy. See work.h. */
#include "sim/world/work.h"

#include "sim/checkers/stalls.h"
#include "sim/world/machine.h"

struct busy_notice {
    struct buf frame;
    bool is_mid_frame; /* The server has sent only a part of its output. */
};

void work_add_busy_notice(struct machine *m, struct conn_id conn, struct bytes notice)
{
    if (m->world->plan->work_us == 0) return;
    struct busy_notice *n = mem_alloc_zeroed(&m->world->mem, sizeof *n);

    n->frame = buf_new(&m->world->mem);
    buf_put(&n->frame, notice.at, notice.len);
    check(hmap_put(&m->process->busy_notices, conn.v, n) == NULL);
}

void work_record_send(struct machine *m, struct conn_id conn, bool is_frame_complete)
{
    struct busy_notice *n = hmap_find(&m->process->busy_notices, conn.v);

    if (n != NULL) n->is_mid_frame = !is_frame_complete;
}

void work_free_busy_notices(struct world *w, struct process *proc)
{
    uint64_t at = 0, conn;
    void *value;

    while (hmap_next(&proc->busy_notices, &at, &conn, &value)) {
        struct busy_notice *n = value;
        buf_free(&n->frame);
        mem_free(&w->mem, n, sizeof *n);
    }
    hmap_free(&proc->busy_notices);
}

static void send_busy_notices(struct machine *m)
{
    struct net *net = &m->world->net;
    uint64_t at = 0, conn;
    void *value;

    while (hmap_next(&m->process->busy_notices, &at, &conn, &value)) {
        const struct busy_notice *n = value;
        struct net_stream *s = hmap_find(&m->process->streams, conn);
        if (s == NULL || n->is_mid_frame) continue;
        const int side = machine_stream_side(m, s, (struct conn_id){conn});
        if (net_send_space(s, side) < n->frame.len) continue;
        (void)net_send(net, s, side, buf_bytes(&n->frame));
        m->world->report.marks[MARK_busy_notices]++;
    }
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
        send_busy_notices(m);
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
