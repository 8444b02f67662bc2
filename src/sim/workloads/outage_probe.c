/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the probes, which are clients that measure reply times while a majority of
 * the servers is down. outage_probe.h lists the rules P1 to P4. */
#include "sim/workloads/outage_probe.h"

#include <inttypes.h>
#include <stdio.h>

#include "route/route.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/workloads/reply.h"

enum {
    SAMPLE_MS = 5,
    REPLY_LIMIT_MS = 100,
    /* If a majority of the replicas has been down for longer than this, a server may
     * reject requests quickly instead of waiting for a failover (rule P3 in
     * outage_probe.h). */
    FAILOVER_MS = 950,
    /* Unless the majority is known to be down, a server must wait at least this long for
     * a new leader before rejecting requests (rule P3 in outage_probe.h). */
    LEADER_WAIT_MIN_MS = 4500,
    /* If a server rejects a request in less time than this, the checker concludes that
     * the server did not wait for a failover (rule P3 in outage_probe.h). */
    QUICK_REJECTION_MS = 1000,
    /* A server that started less than this long ago may know nothing about the
     * cluster. */
    STARTUP_GRACE_MS = 10000,
    CONNECT_TIMEOUT_MS = 3000,
    /* A server that has no replica of the shard forwards requests to other servers. The
     * server stops trying a peer that has been unreachable for this long. */
    PEER_TIMEOUT_MS = 1600,
    /* Time that a server without a replica of the shard needs to find the leader and
     * connect to the leader. */
    LEADER_DISCOVERY_MS = 1200,
};

enum probe_request { PROBE_IDLE = 0, PROBE_SET, PROBE_WAIT };

struct outage_probe {
    struct net_stream *stream; /* NULL if not connected. */
    bool is_connected, should_reconnect;
    bool was_leader; /* This client's server was the leader when the request was sent. */
    uint32_t machine;
    struct buf in;
    enum probe_request request;
    uint64_t sent_ns, next_ns;
    /* The last time before the pending request at which the shard had a leader that this
     * client's server could have known. */
    uint64_t leader_seen_ns;
    uint64_t value;              /* The last value that this client has sent in a SET. */
    bool is_wait_next;           /* The last SET got UNCERTAIN, so WAIT comes next. */
    uint64_t first_rejection_ns; /* Time of the first rejection in the current outage, or 0. */
    uint64_t process_id, process_start_ns, knows_leader_since_ns;
    uint64_t not_running_ns; /* When the server was last seen down or paused. */
};

struct outage_probes {
    struct world *world;
    struct prng prng;
    uint64_t n_conns;
    bool is_finished;
    struct outage_probe probes[PLAN_MACHINES_MAX];
    /* Bit masks of the machines that are running, and of the machines that have a replica
     * of the tested shard. */
    uint32_t running_mask, replica_mask;
    uint64_t changed_ns; /* When `running_mask` last changed. */
    /* When the majority of the replicas went down, or 0 if a majority is running. */
    uint64_t majority_lost_ns;
    /* When the outage began, and the last time at which the majority was down. A majority that
     * returns for less than REPLY_LIMIT_MS does not end the outage, because a leader may not have
     * received anything from that majority. */
    uint64_t outage_began_ns, majority_down_ns;
    /* The last time at which a majority of the replicas had already been down for more
     * than FAILOVER_MS, so that servers could know of the outage. */
    uint64_t outage_known_ns;
    uint64_t leader_seen_ns; /* The last time at which the tested shard had a running leader. */
    /* The last time at which the shard had kept the same leader for LEADER_DISCOVERY_MS, so that
     * even servers without a replica could have found that leader. */
    uint64_t stable_leader_ns;
    struct term term;         /* Term of the newest leader. */
    uint64_t leader_ready_ns; /* When the newest leader became ready. */
    int leader;               /* The current leader's machine, or -1. */
};

/* ---- observing the cluster ---- */

static bool is_running(const struct machine *m)
{
    return m->process != NULL && m->process->is_ready && m->has_power && m->n_pause_faults == 0;
}

static bool has_started(const struct machine *m)
{
    return is_running(m) && !m->process->server->route->awaits_subscriptions;
}

static uint32_t count_bits(uint32_t mask)
{
    uint32_t n = 0;

    for (; mask != 0; mask &= mask - 1)
        n++;
    return n;
}

static void observe_leader(struct outage_probes *p, struct group_id group)
{
    struct world *w = p->world;
    const int leader = world_find_leader(w, group);
    const struct shard *s = leader < 0 ? NULL : machine_find_replica(&w->machines[leader], group);

    p->leader = -1;
    if (s == NULL || !shard_is_ready_leader(s) || !is_running(&w->machines[leader])) return;
    p->leader = leader;
    p->leader_seen_ns = w->time.now_ns;
    if (shard_term(s).v == p->term.v) {
        const uint64_t since_ns = p->leader_ready_ns > p->changed_ns ? p->leader_ready_ns
                                                                     : p->changed_ns;
        if (p->leader_seen_ns > since_ns + LEADER_DISCOVERY_MS * NS_PER_MS)
            p->stable_leader_ns = p->leader_seen_ns;
        return;
    }
    p->term = shard_term(s);
    p->leader_ready_ns = w->time.now_ns;
}

static void observe_cluster(struct outage_probes *p)
{
    struct world *w = p->world;
    const struct group_id group = world_group_under_test(w);
    const uint64_t now_ns = w->time.now_ns;
    uint32_t running = 0;

    observe_leader(p, group);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        const struct shard *s = machine_find_replica(m, group);
        struct outage_probe *o = &p->probes[i];
        if (s != NULL) p->replica_mask |= 1U << i;
        if (is_running(m))
            running |= 1U << i;
        else
            /* Remember when the server was last down or paused. Once a server has
             * rejected a request, the server must reject later requests quickly (rule P1
             * in outage_probe.h). A rejection counts for that rule only if the request
             * was sent after this time. */
            o->not_running_ns = now_ns;
        if (o->not_running_ns == now_ns) o->first_rejection_ns = 0;
        if (m->process != NULL && m->process->id != o->process_id) {
            o->process_id = m->process->id;
            o->process_start_ns = now_ns;
        }
        const bool knows_leader = has_started(m) && p->leader >= 0 &&
                                  has_started(&w->machines[p->leader]) &&
                                  (s == NULL ||
                                   (shard_leader(s).v != 0 && shard_term(s).v == p->term.v));
        if (!knows_leader) o->knows_leader_since_ns = 0;
        if (knows_leader && o->knows_leader_since_ns == 0) o->knows_leader_since_ns = now_ns;
    }
    if (running != p->running_mask) p->changed_ns = now_ns;
    p->running_mask = running;
    const bool is_majority_lost = count_bits(running & p->replica_mask) <=
                                  count_bits(p->replica_mask) / 2;
    if (!is_majority_lost) p->majority_lost_ns = 0;
    if (is_majority_lost && p->majority_lost_ns == 0) p->majority_lost_ns = now_ns;
    if (is_majority_lost && now_ns > p->majority_down_ns + REPLY_LIMIT_MS * NS_PER_MS &&
        p->majority_lost_ns == now_ns)
        p->outage_began_ns = now_ns;
    if (is_majority_lost) p->majority_down_ns = now_ns;
    if (is_majority_lost && now_ns >= p->outage_began_ns + FAILOVER_MS * NS_PER_MS)
        p->outage_known_ns = now_ns;
    for (uint32_t i = 0; !is_majority_lost && i < w->plan->machines; i++)
        p->probes[i].first_rejection_ns = 0;
}

/* ---- requests ---- */

static void format_probe_value(const struct outage_probe *o, char out[40])
{
    snprintf(out, 40, "<%" PRIu32 "=%" PRIu64 ">", o->machine, o->value);
}

static void send_probe(struct outage_probes *p, struct outage_probe *o, enum probe_request request)
{
    char text[120], value[40];

    if (request == PROBE_SET) o->value++;
    format_probe_value(o, value);
    if (request == PROBE_SET)
        snprintf(text, sizeof text, "SET probe%" PRIu32 " %s\r\n", o->machine, value);
    else
        snprintf(text, sizeof text, "WAIT 2 300\r\n");
    const size_t sent = net_send(&p->world->net, o->stream, 0, bytes_of_str(text));
    /* No other request is in flight, so the simulated TCP window has space for the entire
     * request. */
    check(sent == strlen(text));
    o->request = request;
    o->sent_ns = p->world->time.now_ns;
    o->leader_seen_ns = (p->replica_mask & 1U << o->machine) != 0 ? p->leader_seen_ns
                                                                  : p->stable_leader_ns;
    o->was_leader = p->leader == (int)o->machine;
}

static void send_next_probe(struct outage_probes *p, struct outage_probe *o)
{
    send_probe(p, o, o->is_wait_next ? PROBE_WAIT : PROBE_SET);
}

/* ---- replies ---- */

/* Checks rule P1 in outage_probe.h: a server that has already rejected a request in this
 * outage must reject later requests within REPLY_LIMIT_MS. This runs when a reply arrives, and
 * periodically while a reply is outstanding. */
static void check_quick_rejection(struct outage_probes *p, const struct outage_probe *o)
{
    const uint64_t now_ns = p->world->time.now_ns;

    if (o->request == PROBE_WAIT || p->majority_lost_ns == 0 || o->first_rejection_ns == 0) return;
    /* A server without a replica of the shard forwards requests to peers, and may still
     * try a peer that has just stopped. For such a server, check only requests sent more
     * than PEER_TIMEOUT_MS after any server last stopped or started. */
    const bool has_replica = (p->replica_mask & 1U << o->machine) != 0;
    const uint64_t since_ns = p->changed_ns + (EXEMPT(rejection_without_replica, !has_replica)
                                                   ? PEER_TIMEOUT_MS * NS_PER_MS
                                                   : 0);
    if (o->sent_ns < o->first_rejection_ns || since_ns >= o->sent_ns) return;
    /* A server without a replica also needs one round trip to learn that there is still no
     * leader. */
    const bool forwards = machine_find_replica(&p->world->machines[o->machine],
                                               world_group_under_test(p->world)) == NULL;
    const uint64_t forward_ns = forwards ? distance_rtt_ns(p->world) : 0;
    if (now_ns - o->sent_ns <= REPLY_LIMIT_MS * NS_PER_MS + forward_ns) return;
    world_fail(p->world,
               "s%" PRIu32 " rejected a request for lack of a majority, but makes the "
               "next request wait %" PRIu64 " ms (P1)",
               o->machine + 1, (now_ns - o->sent_ns) / NS_PER_MS);
}

/* Checks rule P2 in outage_probe.h: once the server knows the new leader, each request
 * must complete within REPLY_LIMIT_MS and four round trips between regions. Those allow for the
 * leader's first commit, a redirection, forwarding and replication. */
static void check_quick_recovery(struct outage_probes *p, const struct outage_probe *o)
{
    const uint64_t now_ns = p->world->time.now_ns;
    const bool has_replica = (p->replica_mask & 1U << o->machine) != 0;
    uint64_t from_ns = o->knows_leader_since_ns + (EXEMPT(recovery_without_replica, !has_replica)
                                                       ? LEADER_DISCOVERY_MS * NS_PER_MS
                                                       : 0);

    if (o->request == PROBE_WAIT || o->knows_leader_since_ns == 0 || p->leader < 0) return;
    if (p->changed_ns + SAMPLE_MS * NS_PER_MS >= p->leader_ready_ns)
        /* Servers have started or stopped since the election, so the leader may lack a
         * majority. Do not require a quick reply. */
        return;
    if (o->sent_ns < from_ns) return;
    if (now_ns - o->sent_ns <= REPLY_LIMIT_MS * NS_PER_MS + 4 * distance_rtt_ns(p->world)) return;
    world_fail(p->world,
               "s%" PRIu32 " knows the leader, but a request there takes more than "
               "%" PRIu64 " ms (P2)",
               o->machine + 1, (now_ns - o->sent_ns) / NS_PER_MS);
}

static void on_rejection(struct outage_probes *p, struct outage_probe *o)
{
    struct world *w = p->world;
    const uint64_t now_ns = w->time.now_ns;
    const bool just_started = EXEMPT(rejection_after_start,
                                     now_ns < o->process_start_ns + STARTUP_GRACE_MS * NS_PER_MS);

    w->report.marks[MARK_probes_rejected]++;
    /* Once a server has rejected a SET while the majority is down, the server must reject
     * later requests quickly (rule P1 in outage_probe.h). A rejected WAIT does not count,
     * because a server also rejects commands that only read when the leader steps down in
     * an ordinary failover. */
    if (o->first_rejection_ns == 0 && p->majority_lost_ns != 0 && o->request == PROBE_SET &&
        o->sent_ns > o->not_running_ns)
        o->first_rejection_ns = now_ns;
    if (o->request != PROBE_SET || just_started ||
        now_ns - o->sent_ns >= QUICK_REJECTION_MS * NS_PER_MS)
        return;
    if (now_ns <= p->outage_known_ns + LEADER_DISCOVERY_MS * NS_PER_MS) return;
    if (o->leader_seen_ns + LEADER_WAIT_MIN_MS * NS_PER_MS > now_ns)
        world_fail(w,
                   "s%" PRIu32 " rejects a request after %" PRIu64 " ms, although there was a "
                   "leader %" PRIu64 " ms before the request (P3)",
                   o->machine + 1, (now_ns - o->sent_ns) / NS_PER_MS,
                   (o->sent_ns - o->leader_seen_ns) / NS_PER_MS);
}

/* Handles an UNCERTAIN reply, which means that the write may or may not be applied. If
 * the server was the leader when the request was sent and a majority of the replicas is
 * down, the server now knows about the outage. The server must then reject later requests
 * quickly, as after a rejection (rule P1 in outage_probe.h). */
static void on_uncertain_reply(struct outage_probes *p, struct outage_probe *o)
{
    const uint64_t now_ns = p->world->time.now_ns;

    o->is_wait_next = true;
    if (o->was_leader && p->majority_lost_ns != 0 && o->sent_ns > o->not_running_ns &&
        now_ns >= p->majority_lost_ns + FAILOVER_MS * NS_PER_MS)
        o->first_rejection_ns = now_ns;
}

static void check_wait_reply(struct outage_probes *p, struct outage_probe *o, int64_t n)
{
    if (n != 0)
        world_fail(p->world, "s%" PRIu32 ": WAIT replied %" PRId64 " after UNCERTAIN (P4)",
                   o->machine + 1, n);
    /* Choose at random whether the probe's next request is another WAIT or a SET. */
    o->is_wait_next = prng_chance(&p->prng, 500);
    p->world->report.marks[MARK_wait_returned_zero]++;
}

static void handle_reply(struct outage_probes *p, struct outage_probe *o,
                         const struct parsed_part *reply)
{
    observe_cluster(p);
    check_quick_rejection(p, o);
    check_quick_recovery(p, o);
    if (o->request == PROBE_SET) o->is_wait_next = false;
    if (reply->type == '-' && bytes_start_with(reply->text, "UNCERTAIN "))
        on_uncertain_reply(p, o);
    else if (reply->type == '-' && (bytes_start_with(reply->text, "NOLEADER ") ||
                                    bytes_start_with(reply->text, "NOQUORUM ")))
        on_rejection(p, o);
    else if (reply->type == '-')
        world_fail(p->world, "a probe received an unexpected error: %.*s", (int)reply->text.len,
                   (const char *)reply->text.at);
    else if (o->request == PROBE_WAIT)
        check_wait_reply(p, o, reply->n);
    /* Sometimes reconnect, because WAIT behaves differently on a connection that has not
     * written before. */
    o->should_reconnect = o->request == PROBE_SET && reply->type == '+' &&
                          prng_chance(&p->prng, 300);
    o->request = PROBE_IDLE;
    /* After an error, send the next request immediately. Otherwise pause for a random
     * time. */
    o->next_ns = p->world->time.now_ns +
                 (reply->type == '-' ? 0 : prng_below(&p->prng, 200 * NS_PER_MS));
}

static void read_replies(struct outage_probes *p, struct outage_probe *o)
{
    struct parsed_reply a;
    struct buf *arrived = net_receive_buffer(o->stream, 0);

    buf_put(&o->in, arrived->at, arrived->len);
    net_consume_received(&p->world->net, o->stream, 0, arrived->len);
    while (parse_reply(buf_bytes(&o->in), &a) == PARSED_COMPLETE) {
        if (o->request == PROBE_IDLE) world_fail(p->world, "a reply arrived without a request");
        if (!p->is_finished) handle_reply(p, o, &a.parts[0]);
        buf_remove_prefix(&o->in, a.used_bytes);
    }
}

/* ---- connections and timers ---- */

static void reset_connection(struct outage_probe *o)
{
    o->stream = NULL;
    /* WAIT refers only to writes on the same connection, so do not send WAIT on the next
     * connection. */
    o->is_connected = o->is_wait_next = false;
    o->in.len = 0;
    o->request = PROBE_IDLE;
    o->should_reconnect = false;
    o->first_rejection_ns = 0;
}

void outage_probes_on_net_event(struct world *w, struct net_stream *s, enum input_kind kind)
{
    struct outage_probes *p = w->outage_probes;
    struct outage_probe *o = &p->probes[s->ends[1].node];

    if (o->stream != s) { /* The probe abandoned this connection while connecting. */
        if (kind == INPUT_OPEN) net_close(&w->net, s, 0);
        return;
    }
    switch (kind) {
    case INPUT_OPEN: o->is_connected = true; break;
    case INPUT_READ: read_replies(p, o); break;
    case INPUT_CLOSED:
    case INPUT_DIAL_FAILED: reset_connection(o); break;
    case INPUT_WRITABLE: break;
    case INPUT_WAL_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_JOB_DONE:
    case INPUT_ROLLBACK_DONE: check(false); break;
    }
}

static void tick_probe(struct outage_probes *p, struct outage_probe *o)
{
    struct world *w = p->world;
    const uint64_t now_ns = w->time.now_ns;

    if (o->stream != NULL && !o->is_connected &&
        now_ns > o->sent_ns + CONNECT_TIMEOUT_MS * NS_PER_MS)
        reset_connection(o);
    if (o->stream == NULL) {
        if (now_ns < o->next_ns) return;
        o->next_ns = now_ns + REPLY_LIMIT_MS * NS_PER_MS;
        o->sent_ns = now_ns;
        o->stream = net_dial(&w->net, PROBE_NODE, 0, (struct conn_id){++p->n_conns}, o->machine,
                             false);
    } else if (o->is_connected && o->request != PROBE_IDLE) {
        check_quick_rejection(p, o);
        check_quick_recovery(p, o);
    } else if (o->is_connected && now_ns >= o->next_ns && o->should_reconnect) {
        net_close(&w->net, o->stream, 0);
        reset_connection(o);
    } else if (o->is_connected && now_ns >= o->next_ns) {
        send_next_probe(p, o);
    }
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct outage_probes *p = w->outage_probes;

    (void)unused;
    (void)unused_too;
    if (p->is_finished) return;
    observe_cluster(p);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        tick_probe(p, &p->probes[i]);
    timeline_schedule(&w->time, w->time.now_ns + SAMPLE_MS * NS_PER_MS, on_tick, w, 0, 0);
}

struct outage_probes *outage_probes_new(struct world *w)
{
    if ((w->plan->traits & PLAN_OUTAGE_PROBES) == 0) return NULL;

    struct outage_probes *p = mem_alloc_zeroed(&w->mem, sizeof *p);
    p->world = w;
    p->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 300);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        p->probes[i].machine = i;
        p->probes[i].in = buf_new(&w->mem);
    }
    return p;
}

void outage_probes_begin(struct world *w)
{
    if (w->outage_probes != NULL) on_tick(w, 0, 0);
}

void outage_probes_finish(struct world *w)
{
    if (w->outage_probes != NULL) w->outage_probes->is_finished = true;
}
