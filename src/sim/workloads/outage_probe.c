/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the probes, which are clients that measure reply times while a majority of
 * the servers is down. outage_probe.h lists the rules P1 to P4. */
#include "sim/workloads/outage_probe.h"

#include <inttypes.h>
#include <stdio.h>

#include "route/route.h"
#include "sim/workloads/reply.h"

enum {
    SAMPLE_MS = 5,
    SOON_MS = 100,
    /* If a majority of the replicas has been down for longer than this, a server may
     * reject requests quickly instead of waiting for a failover (rule P3 in
     * outage_probe.h). */
    FAILOVER_MS = 950,
    /* Unless the majority is known to be down, a server must wait at least this long for
     * a new leader before rejecting requests (rule P3 in outage_probe.h). */
    PATIENCE_MS = 4500,
    /* If a server rejects a request in less time than this, the checker concludes that
     * the server did not wait for a failover (rule P3 in outage_probe.h). */
    QUICK_MS = 1000,
    /* A server that started less than this long ago may know nothing about the
     * cluster. */
    YOUNG_MS = 10000,
    DIAL_MS = 3000,
    /* A server that has no replica of the shard forwards requests to other servers. The
     * server stops trying a peer that has been unreachable for this long. */
    ASKED_MS = 1600,
    /* Time that a server without a replica of the shard needs to find the leader and
     * connect to the leader. */
    KNOWN_MS = 1200,
};

enum probe { RESTS = 0, SETS, WAITS };

struct outage_probe {
    struct net_stream *stream; /* NULL if not connected. */
    bool up, leaves;
    bool led; /* This client's server was the leader when the request was sent. */
    uint32_t machine;
    struct buf in;
    enum probe probe;
    uint64_t asked_ns, next_ns;
    /* The last time before the pending request at which the shard had a leader that this
     * client's server could have known. */
    uint64_t led_ns;
    uint64_t value;      /* The last value that this client has sent in a SET. */
    bool unsure;         /* The last SET got UNCERTAIN, so WAIT comes next. */
    uint64_t refused_ns; /* Time of the first rejection in the current outage, or 0. */
    uint64_t process, life_ns, knows_ns;
    uint64_t stood_ns; /* When the server was last seen down or paused. */
};

struct outage_probes {
    struct world *world;
    struct prng prng;
    uint64_t conns;
    bool over;
    struct outage_probe of[PLAN_MACHINES_MAX];
    /* Bit masks of the machines that are running, and of the machines that have a replica
     * of the tested shard. */
    uint32_t running, voters;
    uint64_t changed_ns; /* When `running` last changed. */
    /* When the majority of the replicas went down, or 0 if a majority is running. */
    uint64_t lost_ns;
    /* The last time at which a majority of the replicas had already been down for more
     * than FAILOVER_MS, so that servers could know of the outage. */
    uint64_t known_ns;
    uint64_t led_ns; /* The last time at which the tested shard had a running leader. */
    /* The last time at which the shard had kept the same leader for KNOWN_MS, so that
     * even servers without a replica could have found that leader. */
    uint64_t found_ns;
    struct term term; /* Term of the newest leader. */
    uint64_t term_ns; /* When the newest leader became ready. */
    int leader;       /* The current leader's machine, or -1. */
};

/* ---- observing the cluster ---- */

static bool is_running(const struct machine *m)
{
    return m->process != NULL && m->process->ready && m->power && m->paused == 0;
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

static void look_at_leader(struct outage_probes *p, struct group_id group)
{
    struct world *w = p->world;
    const int leader = world_leader(w, group);
    const struct shard *s = leader < 0 ? NULL : world_replica(&w->machines[leader], group);

    p->leader = -1;
    if (s == NULL || !shard_is_ready_leader(s) || !is_running(&w->machines[leader])) return;
    p->leader = leader;
    p->led_ns = w->time.now_ns;
    if (shard_term(s).v == p->term.v) {
        const uint64_t since_ns = p->term_ns > p->changed_ns ? p->term_ns : p->changed_ns;
        if (p->led_ns > since_ns + KNOWN_MS * NS_PER_MS) p->found_ns = p->led_ns;
        return;
    }
    p->term = shard_term(s);
    p->term_ns = w->time.now_ns;
}

static void look(struct outage_probes *p)
{
    struct world *w = p->world;
    const struct group_id group = world_first_group(w);
    const uint64_t now_ns = w->time.now_ns;
    uint32_t running = 0;

    look_at_leader(p, group);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        const struct shard *s = world_replica(m, group);
        struct outage_probe *o = &p->of[i];
        if (s != NULL) p->voters |= 1U << i;
        if (is_running(m))
            running |= 1U << i;
        else
            /* Remember when the server was last down or paused. Once a server has
             * rejected a request, the server must reject later requests quickly (rule P1
             * in outage_probe.h). A rejection counts for that rule only if the request
             * was sent after this time. */
            o->stood_ns = now_ns;
        if (o->stood_ns == now_ns) o->refused_ns = 0;
        if (m->process != NULL && m->process->number != o->process) {
            o->process = m->process->number;
            o->life_ns = now_ns;
        }
        const bool knows = has_started(m) && p->leader >= 0 &&
                           has_started(&w->machines[p->leader]) &&
                           (s == NULL || (shard_leader(s).v != 0 && shard_term(s).v == p->term.v));
        if (!knows) o->knows_ns = 0;
        if (knows && o->knows_ns == 0) o->knows_ns = now_ns;
    }
    if (running != p->running) p->changed_ns = now_ns;
    p->running = running;
    const bool lost = count_bits(running & p->voters) <= count_bits(p->voters) / 2;
    if (!lost) p->lost_ns = 0;
    if (lost && p->lost_ns == 0) p->lost_ns = now_ns;
    if (lost && now_ns >= p->lost_ns + FAILOVER_MS * NS_PER_MS) p->known_ns = now_ns;
    for (uint32_t i = 0; !lost && i < w->plan->machines; i++)
        p->of[i].refused_ns = 0;
}

/* ---- requests ---- */

static void value_text(const struct outage_probe *o, char out[40])
{
    snprintf(out, 40, "<%" PRIu32 "=%" PRIu64 ">", o->machine, o->value);
}

static void ask(struct outage_probes *p, struct outage_probe *o, enum probe probe)
{
    char text[120], value[40];

    if (probe == SETS) o->value++;
    value_text(o, value);
    if (probe == SETS)
        snprintf(text, sizeof text, "SET probe%" PRIu32 " %s\r\n", o->machine, value);
    else
        snprintf(text, sizeof text, "WAIT 2 300\r\n");
    const size_t sent = net_send(&p->world->net, o->stream, 0, bytes_of_str(text));
    /* No other request is in transit, so the simulated TCP window has room for the whole
     * request. */
    check(sent == strlen(text));
    o->probe = probe;
    o->asked_ns = p->world->time.now_ns;
    o->led_ns = (p->voters & 1U << o->machine) != 0 ? p->led_ns : p->found_ns;
    o->led = p->leader == (int)o->machine;
}

static void ask_next(struct outage_probes *p, struct outage_probe *o)
{
    ask(p, o, o->unsure ? WAITS : SETS);
}

/* ---- replies ---- */

static bool starts(struct bytes b, const char *word)
{
    const size_t len = strlen(word);

    return b.len >= len && memcmp(b.at, word, len) == 0;
}

/* Checks rule P1 in outage_probe.h: a server that has already rejected a request in this
 * outage must reject later requests within SOON_MS. This runs when a reply arrives, and
 * periodically while a reply is outstanding. */
static void check_outage(struct outage_probes *p, const struct outage_probe *o)
{
    const uint64_t now_ns = p->world->time.now_ns;

    if (o->probe == WAITS || p->lost_ns == 0 || o->refused_ns == 0) return;
    /* A server without a replica of the shard forwards requests to peers, and may still
     * try a peer that has just stopped. For such a server, check only requests sent more
     * than ASKED_MS after any server last stopped or started. */
    const bool holds = (p->voters & 1U << o->machine) != 0;
    const uint64_t since_ns = p->changed_ns + (holds ? 0 : ASKED_MS * NS_PER_MS);
    if (o->asked_ns < o->refused_ns || since_ns >= o->asked_ns) return;
    /* Such a server also needs one round trip to learn that there is still no leader. */
    const bool forwards = world_replica(&p->world->machines[o->machine],
                                        world_first_group(p->world)) == NULL;
    const uint64_t forward_ns = forwards ? distance_rtt_ns(p->world) : 0;
    if (now_ns - o->asked_ns <= SOON_MS * NS_PER_MS + forward_ns) return;
    world_fail(p->world,
               "s%" PRIu32 " rejected a request for lack of a majority, but makes the "
               "next request wait %" PRIu64 " ms (P1)",
               o->machine + 1, (now_ns - o->asked_ns) / NS_PER_MS);
}

/* Checks rule P2 in outage_probe.h: once the server knows the new leader, each request
 * must complete within SOON_MS and four round trips between regions. Those allow for the
 * leader's first commit, a redirection, forwarding and replication. */
static void check_return(struct outage_probes *p, const struct outage_probe *o)
{
    const uint64_t now_ns = p->world->time.now_ns;
    const bool holds = (p->voters & 1U << o->machine) != 0;
    uint64_t from_ns = o->knows_ns + (holds ? 0 : KNOWN_MS * NS_PER_MS);

    if (o->probe == WAITS || o->knows_ns == 0 || p->leader < 0) return;
    if (p->changed_ns + SAMPLE_MS * NS_PER_MS >= p->term_ns)
        /* Servers have started or stopped since the election, so the leader may lack a
         * majority. Do not require a quick reply. */
        return;
    if (o->asked_ns < from_ns) return;
    if (now_ns - o->asked_ns <= SOON_MS * NS_PER_MS + 4 * distance_rtt_ns(p->world)) return;
    world_fail(p->world,
               "s%" PRIu32 " knows the leader, but a request there takes more than "
               "%" PRIu64 " ms (P2)",
               o->machine + 1, (now_ns - o->asked_ns) / NS_PER_MS);
}

static void refused(struct outage_probes *p, struct outage_probe *o)
{
    struct world *w = p->world;
    const uint64_t now_ns = w->time.now_ns;
    const bool young = now_ns < o->life_ns + YOUNG_MS * NS_PER_MS;

    w->report.marks[MARK_refusals]++;
    /* Once a server has rejected a SET while the majority is down, the server must reject
     * later requests quickly (rule P1 in outage_probe.h). A rejected WAIT does not count,
     * because a server also rejects commands that only read when the leader steps down in
     * an ordinary failover. */
    if (o->refused_ns == 0 && p->lost_ns != 0 && o->probe == SETS && o->asked_ns > o->stood_ns)
        o->refused_ns = now_ns;
    if (o->probe != SETS || young || now_ns - o->asked_ns >= QUICK_MS * NS_PER_MS) return;
    if (now_ns <= p->known_ns + KNOWN_MS * NS_PER_MS) return;
    if (o->led_ns + PATIENCE_MS * NS_PER_MS > now_ns)
        world_fail(w,
                   "s%" PRIu32 " rejects a request after %" PRIu64 " ms, although there was a "
                   "leader %" PRIu64 " ms before the request (P3)",
                   o->machine + 1, (now_ns - o->asked_ns) / NS_PER_MS,
                   (o->asked_ns - o->led_ns) / NS_PER_MS);
}

/* Handles an UNCERTAIN reply, which means that the write may or may not be applied. If
 * the server was the leader when the request was sent and a majority of the replicas is
 * down, the server now knows about the outage. The server must then reject later requests
 * quickly, as after a rejection (rule P1 in outage_probe.h). */
static void uncertain(struct outage_probes *p, struct outage_probe *o)
{
    const uint64_t now_ns = p->world->time.now_ns;

    o->unsure = true;
    if (o->led && p->lost_ns != 0 && o->asked_ns > o->stood_ns &&
        now_ns >= p->lost_ns + FAILOVER_MS * NS_PER_MS)
        o->refused_ns = now_ns;
}

static void take_wait(struct outage_probes *p, struct outage_probe *o, int64_t n)
{
    if (n != 0)
        world_fail(p->world, "s%" PRIu32 ": WAIT replied %" PRId64 " after UNCERTAIN (P4)",
                   o->machine + 1, n);
    /* Choose at random whether the probing client's next request is another WAIT
     * (`unsure` set) or a SET. */
    o->unsure = prng_chance(&p->prng, 500);
    p->world->report.marks[MARK_counted_none]++;
}

static void handle_reply(struct outage_probes *p, struct outage_probe *o,
                         const struct parsed_part *a)
{
    look(p);
    check_outage(p, o);
    check_return(p, o);
    if (o->probe == SETS) o->unsure = false;
    if (a->type == '-' && starts(a->b, "UNCERTAIN "))
        uncertain(p, o);
    else if (a->type == '-' && (starts(a->b, "NOLEADER ") || starts(a->b, "NOQUORUM ")))
        refused(p, o);
    else if (a->type == '-')
        world_fail(p->world, "a probe received an unexpected error: %.*s", (int)a->b.len,
                   (const char *)a->b.at);
    else if (o->probe == WAITS)
        take_wait(p, o, a->n);
    /* Sometimes reconnect, because WAIT behaves differently on a connection that has not
     * written before. */
    o->leaves = o->probe == SETS && a->type == '+' && prng_chance(&p->prng, 300);
    o->probe = RESTS;
    /* After an error, send the next request immediately. Otherwise pause for a random
     * time. */
    o->next_ns = p->world->time.now_ns +
                 (a->type == '-' ? 0 : prng_below(&p->prng, 200 * NS_PER_MS));
}

static void take_bytes(struct outage_probes *p, struct outage_probe *o)
{
    struct parsed_reply a;
    struct buf *arrived = net_readable(o->stream, 0);

    buf_put(&o->in, arrived->at, arrived->len);
    net_took(&p->world->net, o->stream, 0, arrived->len);
    while (parse_reply(buf_bytes(&o->in), &a) == PARSED_WHOLE) {
        if (o->probe == RESTS) world_fail(p->world, "a reply arrived without a request");
        if (!p->over) handle_reply(p, o, &a.parts[0]);
        buf_remove_prefix(&o->in, a.used);
    }
}

/* ---- connections and timers ---- */

static void give_up(struct outage_probe *o)
{
    o->stream = NULL;
    /* WAIT refers only to writes on the same connection, so clear `unsure`, which would
     * make the client send WAIT on the next connection. */
    o->up = o->unsure = false;
    o->in.len = 0;
    o->probe = RESTS;
    o->leaves = false;
    o->refused_ns = 0;
}

void outage_probes_stream(struct world *w, struct net_stream *s, enum input_kind kind)
{
    struct outage_probes *p = w->outage_probes;
    struct outage_probe *o = &p->of[s->ends[1].node];

    if (o->stream != s) { /* The probe abandoned this connection while connecting. */
        if (kind == INPUT_OPEN) net_close(&w->net, s, 0);
        return;
    }
    switch (kind) {
    case INPUT_OPEN: o->up = true; break;
    case INPUT_READ: take_bytes(p, o); break;
    case INPUT_CLOSED:
    case INPUT_DIAL_FAILED: give_up(o); break;
    case INPUT_WRITABLE: break;
    case INPUT_WAL_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_JOB_DONE:
    case INPUT_ROLLBACK_DONE: check(false); break;
    }
}

static void step(struct outage_probes *p, struct outage_probe *o)
{
    struct world *w = p->world;
    const uint64_t now_ns = w->time.now_ns;

    if (o->stream != NULL && !o->up && now_ns > o->asked_ns + DIAL_MS * NS_PER_MS) give_up(o);
    if (o->stream == NULL) {
        if (now_ns < o->next_ns) return;
        o->next_ns = now_ns + SOON_MS * NS_PER_MS;
        o->asked_ns = now_ns;
        o->stream = net_dial(&w->net, PROBE_NODE, 0, (struct conn_id){++p->conns}, o->machine,
                             false);
    } else if (o->up && o->probe != RESTS) {
        check_outage(p, o);
        check_return(p, o);
    } else if (o->up && now_ns >= o->next_ns && o->leaves) {
        net_close(&w->net, o->stream, 0);
        give_up(o);
    } else if (o->up && now_ns >= o->next_ns) {
        ask_next(p, o);
    }
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct outage_probes *p = w->outage_probes;

    (void)unused;
    (void)unused_too;
    if (p->over) return;
    look(p);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        step(p, &p->of[i]);
    timeline_at(&w->time, w->time.now_ns + SAMPLE_MS * NS_PER_MS, on_tick, w, 0, 0);
}

struct outage_probes *outage_probes_new(struct world *w)
{
    if ((w->plan->traits & PLAN_OUTAGE_PROBES) == 0) return NULL;

    struct outage_probes *p = mem_alloc_zeroed(&w->mem, sizeof *p);
    p->world = w;
    p->prng = prng_for(w->seed, PRNG_CLIENTS + 300);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        p->of[i].machine = i;
        p->of[i].in = buf_new(&w->mem);
    }
    return p;
}

void outage_probes_begin(struct world *w)
{
    if (w->outage_probes != NULL) on_tick(w, 0, 0);
}

void outage_probes_finish(struct world *w)
{
    if (w->outage_probes != NULL) w->outage_probes->over = true;
}
