/* SPDX-License-Identifier: Apache-2.0 */
/* Charges time for work, and sends busy notices. See work.h. */
#include "sim/world/work.h"

#include "sim/checkers/stalls.h"
#include "sim/world/machine.h"

struct busy_notice {
    struct buf frame;
    bool is_mid_frame; /* The server has sent only a part of its output. */
};

void work_add_notice(struct machine *m, struct conn_id conn, struct bytes notice)
{
    if (m->world->plan->work_us == 0) return;
    struct busy_notice *n = mem_alloc_zeroed(&m->world->mem, sizeof *n);

    n->frame = buf_new(&m->world->mem);
    buf_put(&n->frame, notice.at, notice.len);
    check(hmap_put(&m->process->notices, conn.v, n) == NULL);
}

void work_sent(struct machine *m, struct conn_id conn, bool is_whole)
{
    struct busy_notice *n = hmap_find(&m->process->notices, conn.v);

    if (n != NULL) n->is_mid_frame = !is_whole;
}

void work_free(struct world *w, struct process *l)
{
    uint64_t at = 0, conn;
    void *value;

    while (hmap_next(&l->notices, &at, &conn, &value)) {
        struct busy_notice *n = value;
        buf_free(&n->frame);
        mem_free(&w->mem, n, sizeof *n);
    }
    hmap_free(&l->notices);
}

static void send_notices(struct machine *m)
{
    struct net *net = &m->world->net;
    uint64_t at = 0, conn;
    void *value;

    while (hmap_next(&m->process->notices, &at, &conn, &value)) {
        const struct busy_notice *n = value;
        struct net_stream *s = hmap_find(&m->process->streams, conn);
        if (s == NULL || n->is_mid_frame) continue;
        const int side = machine_side_of(m, s, (struct conn_id){conn});
        if (net_space(s, side) < n->frame.len) continue;
        (void)net_send(net, s, side, buf_bytes(&n->frame));
        m->world->report.marks[MARK_busy_notices]++;
    }
}

static void on_look(void *ctx, uint64_t index, uint64_t number);

static void look_later(struct machine *m)
{
    struct world *w = m->world;
    const uint64_t next_ns = w->time.now_ns + BUSY_NOTICE_MS * NS_PER_MS;
    const uint64_t end_ns = m->process->busy_until_ns;

    timeline_at(&w->time, next_ns < end_ns ? next_ns : end_ns, on_look, w, machine_event_key(m),
                m->process->number);
}

/* A paused process sends no notice, because it uses no CPU time. */
static void on_look(void *ctx, uint64_t index, uint64_t number)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->number != number) return;
    if (!work_is_busy(m)) {
        world_wake(m);
        return;
    }
    if (m->paused == 0) {
        m->process->busy_ns += BUSY_NOTICE_MS * NS_PER_MS;
        send_notices(m);
    }
    look_later(m);
}

bool work_charge(struct machine *m)
{
    struct world *w = m->world;
    struct process *l = m->process;
    const struct shard_work_budget *work = server_work_counters(l->server);
    const uint64_t units = work->emitted + work->applied - l->charged;

    if (w->plan->work_us == 0 || units == 0) return false;
    l->charged += units;
    l->busy_since_ns = w->time.now_ns;
    l->busy_until_ns = w->time.now_ns + units * w->plan->work_us * 1000;
    stalls_charged(m);
    look_later(m);
    return true;
}

bool work_is_busy(const struct machine *m)
{
    return m->process != NULL && m->world->time.now_ns < m->process->busy_until_ns;
}

void work_pass_time(struct machine *m)
{
    struct process *l = m->process;

    server_set_time(l->server, world_instant(m), world_wall(m));
    if (l->busy_ns > 0) server_was_busy(l->server, l->busy_ns);
    l->busy_ns = 0;
}
