/* SPDX-License-Identifier: Apache-2.0 */
/* The leader's side of a differential snapshot. See snapshot.h. */
#include "shard/replica/shard_internal.h"
#include "shard/replica/snapshot.h"
#include "store/corruption.h"

/* The follower accepts an offer only when its disk is idle, so the offer is repeated. The
 * interval starts short and grows with the wait. */
enum { OFFER_MS_MIN = 25, OFFER_MS_MAX = 1000, OFFER_WAIT_DIVISOR = 16 };
/* The longest wait for a follower that replies but does not accept the offer. */
enum { OFFER_LIMIT_MS = 300000 };

struct snapshot_sender {
    uint64_t attempt, seed;
    struct catch_up *catch_up; /* NULL until the follower has accepted the offer. */
    struct buf outbox;
};

static bool next_record(void *snap, uint64_t *place, struct bytes *record)
{
    return store_snapshot_next(snap, place, record);
}

struct record_source snapshot_record_source(struct store_snapshot *snap)
{
    return (struct record_source){snap != NULL ? next_record : NULL, snap};
}

void snapshot_queue_messages(struct shard *s, struct catch_up *session, struct raft_msg m,
                             struct buf *outbox)
{
    const uint32_t first = s->outbox.n_queue;
    uint64_t space = shard_send_space(s, m.to);
    size_t at = 0;

    outbox->len = 0;
    for (; catch_up_next_message(session, &space, outbox); at = outbox->len) {
        m.data.len = outbox->len - at;
        shard_queue_message(s, &m);
    }
    /* The buffer may have moved while it grew, so set the pointers last. */
    at = 0;
    for (uint32_t i = first; i < s->outbox.n_queue; at += s->outbox.queue[i++].data.len)
        s->outbox.queue[i].data.at = outbox->at + at;
}

static bool is_small_snapshot(struct shard *s, struct store_snapshot *snap)
{
    struct buf start = buf_new(s->config.mem);
    bool is_all;

    store_snapshot_read(snap, 0, s->config.snapshot_small_bytes, &start, &is_all);
    buf_free(&start);
    return is_all;
}

void snapshot_sender_open(struct shard *s, struct outgoing_snapshot *x)
{
    x->snapshot = store_snapshot_open(s->store);
    if (x->snapshot == NULL || !catch_up_is_supported(s) || is_small_snapshot(s, x->snapshot))
        return;
    store_snapshot_close(x->snapshot);
    x->snapshot = store_snapshot_open(s->store);
    if (x->snapshot == NULL) return;
    x->session = mem_alloc_zeroed(s->config.mem, sizeof *x->session);
    x->session->attempt = s->now.ns;
    x->session->outbox = buf_new(s->config.mem);
}

void snapshot_sender_close(struct shard *s, struct outgoing_snapshot *x)
{
    if (x->session != NULL) {
        catch_up_free(x->session->catch_up);
        buf_free(&x->session->outbox);
        mem_free(s->config.mem, x->session, sizeof *x->session);
    }
    if (x->snapshot != NULL) store_snapshot_close(x->snapshot);
    x->session = NULL;
    x->snapshot = NULL;
}

bool snapshot_sender_expects_reply(const struct outgoing_snapshot *x, const struct raft_msg *m)
{
    /* A reply with the result of a snapshot install has no attempt id (`last` is 0), so always
     * accept it. */
    return m->last.v == 0 || (x->session != NULL && m->last.v == x->session->attempt);
}

bool snapshot_sender_on_reply(struct shard *s, struct outgoing_snapshot *x,
                              const struct raft_msg *m)
{
    struct snapshot_sender *t = x->session;

    if (m->last.v == 0 || m->data.len == 0) return true;
    if (t->catch_up == NULL) {
        t->seed = m->commit.v;
        t->catch_up = catch_up_new(s, &(struct catch_up_config){
                                          .peer = x->to,
                                          .seed = t->seed,
                                          .is_initiator = true,
                                          .is_sender = true,
                                          .records = snapshot_record_source(x->snapshot),
                                          .n_to_omit = m->offset,
                                      });
    }
    return m->commit.v != t->seed || catch_up_receive(t->catch_up, m->data);
}

static struct raft_msg make_snapshot_message(const struct shard *s,
                                             const struct outgoing_snapshot *x, uint8_t flags)
{
    const struct store_base base = store_snapshot_base(x->snapshot);

    return (struct raft_msg){.kind = RAFT_SNAPSHOT,
                             .flags = flags,
                             .from = s->config.self,
                             .to = x->to,
                             .term = s->leader_term,
                             .index = base.index,
                             .log_term = base.term,
                             .commit = {x->session->seed},
                             .last = {x->session->attempt}};
}

/* Sends the offer if it is due. Returns false if the leader has waited too long. */
static bool send_offer(struct shard *s, struct outgoing_snapshot *x)
{
    const uint64_t waited_ms = (s->now.ns - x->last_progress_at.ns) / NS_PER_MS;
    const uint64_t pause_ms = OFFER_MS_MIN + waited_ms / OFFER_WAIT_DIVISOR;
    struct raft_msg m = make_snapshot_message(s, x, RAFT_OFFERS_DIFFERENTIAL);

    if (waited_ms > OFFER_LIMIT_MS) return false;
    if (s->now.ns > x->last_reply_at.ns + catch_up_timeout_ns(s, x->to)) return false;
    if (!resend_window_poll_timer(&x->window, s->now)) return true;
    x->window.timeout_ns = (pause_ms < OFFER_MS_MAX ? pause_ms : OFFER_MS_MAX) * NS_PER_MS;
    resend_window_start_timer(&x->window, s->now);
    m.data = buf_bytes(&x->send_buffer);
    shard_queue_message(s, &m);
    return true;
}

bool snapshot_sender_step(struct shard *s, struct outgoing_snapshot *x)
{
    struct snapshot_sender *t = x->session;

    if (t->catch_up == NULL) return send_offer(s, x);
    catch_up_scan_within_budget(t->catch_up);
    if (store_snapshot_failed(x->snapshot) || catch_up_state(t->catch_up) != CATCH_UP_RUNNING)
        return false;
    snapshot_queue_messages(s, t->catch_up, make_snapshot_message(s, x, RAFT_DIFFERENTIAL),
                            &t->outbox);
    return true;
}

struct instant snapshot_sender_wake_time(const struct shard *s, const struct outgoing_snapshot *x)
{
    const struct catch_up *c = x->session->catch_up;

    if (c == NULL) return resend_window_due_at(&x->window);
    return catch_up_can_scan(c) ? s->now : catch_up_wake_time(c);
}
