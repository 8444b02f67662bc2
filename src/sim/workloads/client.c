/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the connections and timers of the basic clients, which run in every simulation
 * and record their operations for the linearizability check (client.h). This file passes
 * each reply to the handler for that kind of operation. */
#include "sim/workloads/client_state.h"

#include <inttypes.h>

#include "route/route.h"

static void on_tick(void *ctx, uint64_t index, uint64_t unused);

/* ---- sending ---- */

void client_put_argc(struct buf *out, uint32_t n)
{
    buf_putf(out, "*%" PRIu32 "\r\n", n);
}

void client_put_arg(struct buf *out, struct bytes b)
{
    buf_putf(out, "$%zu\r\n", b.len);
    buf_put(out, b.at, b.len);
    buf_putf(out, "\r\n");
}

void client_put_str(struct buf *out, const char *text)
{
    client_put_arg(out, bytes_of_str(text));
}

void client_put_words(struct buf *out, const char *text)
{
    uint32_t n = 1;

    for (const char *p = text; *p != 0; p++)
        n += *p == ' ';
    client_put_argc(out, n);
    while (n-- > 0) {
        const char *end = strchr(text, ' ');
        const size_t len = end != NULL ? (size_t)(end - text) : strlen(text);
        client_put_arg(out, (struct bytes){(const uint8_t *)text, len});
        text += len + (end != NULL);
    }
}

void client_send_output(struct client *c)
{
    if (c->stream == NULL || !c->up || c->out.len == 0) return;
    const size_t taken = net_send(&c->all->world->net, c->stream, 0, buf_bytes(&c->out));
    buf_remove_prefix(&c->out, taken);
}

void client_expect(struct client *c, enum pending_kind kind, struct object *o, uint32_t op,
                   uint32_t replies)
{
    const struct process *target = c->all->world->machines[c->target].process;

    check(c->n_pending < PENDING_MAX);
    c->pending[c->n_pending++] = (struct pending){
        .kind = kind,
        .object = o,
        .op = op,
        .replies_left = replies,
        .awaits_start = target != NULL && target->server->route->awaits_subscriptions,
        .asked_ns = c->all->world->time.now_ns};
}

/* ---- replies and connections ---- */

static void check_latency(const struct client *c, const struct pending *p)
{
    struct world *w = c->all->world;
    const uint64_t ns = w->time.now_ns - p->asked_ns;
    const uint64_t ms = w->plan->reply_ms;

    if (ns > w->report.longest_ns) w->report.longest_ns = ns;
    /* Across regions, a request may wait four round trips for each client that shares its
     * hash slot. A sealing round of a resharding may take 16 more. */
    const uint64_t trips = 4 * WORLD_CLIENTS_MAX + (plan_reshards(w->plan) ? 16 : 0);
    if (ms != 0 && !p->awaits_start && ns > ms * NS_PER_MS + distance_rtt_ns(w) * trips)
        world_fail(w, "client %u waited %" PRIu64 " ms for a reply from s%u about %s", c->index,
                   ns / NS_PER_MS, c->target + 1, p->object == NULL ? "" : p->object->key);
}

static void handle_reply(struct client *c, const struct parsed_reply *a)
{
    struct clients *cs = c->all;

    if (c->n_pending == 0) world_fail(cs->world, "a reply arrived without a request");
    struct pending *first = &c->pending[0];
    if (a->parts[0].type == '-' && first->replies_left > 1) first->refused = true;
    if (--first->replies_left > 0) return;

    const struct pending p = *first;
    if (cs->asking && p.kind != PENDING_META_COMMAND) check_latency(c, &p);
    c->n_pending--;
    memmove(c->pending, c->pending + 1, c->n_pending * sizeof *c->pending);
    switch (p.kind) {
    case PENDING_SINGLE: client_end_single(c, &p, a); break;
    case PENDING_WAIT: client_end_wait(c, &a->parts[0]); break;
    case PENDING_WATCH: client_end_watch(c, &p, a); break;
    case PENDING_WATCHED:
    case PENDING_TRANSFER: client_end_exec(c, &p, a); break;
    case PENDING_UNWATCH: c->alone = false; break;
    case PENDING_META_COMMAND: operator_take_reply(c, &a->parts[0]); break;
    }
}

static void take_bytes(struct client *c)
{
    struct parsed_reply a;
    struct buf *arrived = net_readable(c->stream, 0);

    buf_put(&c->in, arrived->at, arrived->len);
    net_took(&c->all->world->net, c->stream, 0, arrived->len);
    for (;;) {
        const enum parse_reply_result r = parse_reply(buf_bytes(&c->in), &a);
        if (r == PARSED_MORE) break;
        if (r == PARSED_BROKEN) world_fail(c->all->world, "a client cannot parse a reply");
        handle_reply(c, &a);
        buf_remove_prefix(&c->in, a.used);
    }
    client_send_output(c);
}

void client_give_up(struct client *c)
{
    struct clients *cs = c->all;

    for (uint32_t i = 0; i < c->n_pending; i++) {
        const struct pending *p = &c->pending[i];
        if (p->object != NULL) {
            const bool read = p->object->ops[p->op].kind == LINEAR_READ;
            client_op_end(cs, p->object, p->op, read ? OP_DROPPED : OP_UNKNOWN);
        }
        if (p->kind != PENDING_META_COMMAND || cs->orders == NULL || !cs->orders->once) continue;
        if (cs->orders->object != NULL)
            client_op_end(cs, cs->orders->object, cs->orders->op, OP_UNKNOWN);
        cs->may_lose = cs->may_lose || cs->orders->is_force;
        operator_pop_command(cs);
    }
    c->n_pending = 0;
    c->wrote = NULL;
    c->alone = false;
    c->in.len = c->out.len = 0;
    if (c->stream != NULL && c->up) net_close(&cs->world->net, c->stream, 0);
    c->stream = NULL;
    c->up = false;
}

void clients_stream(struct world *w, struct net_stream *s, enum input_kind kind)
{
    struct clients *cs = w->clients;
    const uint32_t index = s->ends[0].node - CLIENT_NODE;

    check(index <= cs->n);
    struct client *c = &cs->list[index];
    /* The event is for an old connection, which the client abandoned while connecting. */
    if (c->stream != s) {
        if (kind == INPUT_OPEN) net_close(&w->net, s, 0);
        return;
    }
    switch (kind) {
    case INPUT_OPEN:
        c->up = true;
        client_send_output(c);
        break;
    case INPUT_READ: take_bytes(c); break;
    case INPUT_WRITABLE: client_send_output(c); break;
    case INPUT_CLOSED:
        take_bytes(c);
        client_give_up(c);
        break;
    case INPUT_DIAL_FAILED:
        c->stream = NULL;
        client_give_up(c);
        break;
    case INPUT_WAL_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_JOB_DONE:
    case INPUT_ROLLBACK_DONE: check(false); break;
    }
}

void client_dial(struct client *c, uint32_t target)
{
    struct world *w = c->all->world;

    c->target = target;
    c->dialed_ns = w->time.now_ns;
    c->stream = net_dial(&w->net, CLIENT_NODE + c->index, 0, (struct conn_id){++c->conns}, target,
                         false);
}

/* ---- timers ---- */

static void tick_later(struct client *c)
{
    struct world *w = c->all->world;
    /* Most pauses are short, so that the operations of different clients overlap. */
    const uint64_t gap = c->pace * prng_range(&c->prng, 1, prng_chance(&c->prng, 700) ? 60 : 400);

    timeline_at(&w->time, w->time.now_ns + gap * NS_PER_MS + prng_below(&c->prng, NS_PER_MS),
                on_tick, w, c->index, 0);
}

static bool is_stuck(const struct client *c)
{
    const uint64_t now = c->all->world->time.now_ns;

    if (c->n_pending > 0) return now > c->pending[0].asked_ns + 9 * NS_PER_SEC;
    return c->stream != NULL && !c->up && now > c->dialed_ns + 4 * NS_PER_SEC;
}

static void read_finally(struct client *c)
{
    struct clients *cs = c->all;

    for (uint32_t i = 0; i < cs->n_objects && c->n_pending < PENDING_MAX - 2; i++) {
        struct object *o = cs->objects[i];
        if (o->read_finally || o->read_asked || o->n_ops == 0) continue;
        o->read_asked = true;
        client_ask_read(c, o);
    }
}

static void tick_client(struct client *c)
{
    struct clients *cs = c->all;

    if (c->stream == NULL) {
        if (prng_chance(&c->prng, 300))
            client_dial(c, (uint32_t)prng_below(&c->prng, cs->world->plan->machines));
        else
            client_dial(c, (c->target + 1) % cs->world->plan->machines);
        return;
    }
    if (!c->up || c->alone) return;
    if (cs->finishing) {
        read_finally(c);
    } else if (cs->asking && (cs->world->plan->traits & PLAN_PIPELINES) != 0) {
        client_ask_pipeline(c);
    } else if (cs->asking) {
        const uint64_t burst = prng_chance(&c->prng, 250) ? prng_range(&c->prng, 2, 4) : 1;
        for (uint64_t i = 0; i < burst && c->n_pending < PENDING_MAX / 2 && !c->alone; i++)
            client_ask(c);
    }
    client_send_output(c);
}

static void on_tick(void *ctx, uint64_t index, uint64_t unused)
{
    struct world *w = ctx;
    struct client *c = &w->clients->list[index];

    (void)unused;
    if (is_stuck(c)) client_give_up(c);
    if (index == w->clients->n)
        operator_tick(c);
    else
        tick_client(c);
    tick_later(c);
}

/* ---- lifecycle ---- */

static const char *policy_of(const struct world *w)
{
    struct prng p = prng_for(w->seed, PRNG_LIMITS + 60);
    uint32_t n = 0;

    while (n < PLAN_POLICIES_MAX && w->plan->policies[n] != NULL)
        n++;
    const bool any = (w->plan->traits & PLAN_ANY_POLICY) != 0;
    return w->plan->policies[any ? prng_below(&p, n) : 0];
}

struct clients *clients_new(struct world *w)
{
    struct clients *cs = mem_alloc_zeroed(&w->mem, sizeof *cs);
    struct prng p = prng_for(w->seed, PRNG_CLIENTS);

    cs->world = w;
    cs->n = plan_reserves_keyspace(w->plan) ? 1 : (uint32_t)prng_range(&p, 2, WORLD_CLIENTS_MAX);
    cs->orders_end = &cs->orders;
    cs->policy = policy_of(w);
    linear_values_init(&cs->values, &w->mem);
    cs->keyspaces[cs->n_keyspaces++] = "";
    for (uint32_t i = 0; i <= cs->n; i++) {
        struct client *c = &cs->list[i];
        c->all = cs;
        c->index = i;
        c->prng = prng_for(w->seed, PRNG_CLIENTS + 1 + i);
        c->pace = i < cs->n && prng_chance(&c->prng, 350) ? 12 : 1;
        c->in = buf_new(&w->mem);
        c->out = buf_new(&w->mem);
        c->target = (uint32_t)prng_below(&c->prng, w->plan->machines);
    }
    timeline_at(&w->time, 0, on_tick, w, cs->n, 0);
    return cs;
}

void clients_begin(struct world *w)
{
    struct clients *cs = w->clients;

    /* These clients check linearizability, which MODE multi does not guarantee. They
     * therefore send no requests in tests of MODE multi. */
    cs->asking = w->multi_clients == NULL;
    cs->snapshots_before = w->report.marks[MARK_snapshots];
    for (uint32_t i = 0; i < cs->n; i++)
        tick_later(&cs->list[i]);
}

void clients_stop(struct world *w)
{
    w->clients->asking = false;
}

void clients_finish(struct world *w)
{
    w->clients->finishing = true;
}

bool clients_finished(struct world *w)
{
    const struct clients *cs = w->clients;

    for (uint32_t i = 0; i < cs->n_objects; i++)
        if (cs->objects[i]->n_ops > 0 && !cs->objects[i]->read_finally) return false;
    return true;
}

bool clients_quiet(struct world *w)
{
    for (uint32_t i = 0; i <= w->clients->n; i++)
        if (w->clients->list[i].n_pending > 0) return false;
    return true;
}

const char *clients_policy(const struct world *w)
{
    return w->clients->policy;
}

bool clients_one_voter(const struct world *w)
{
    const char *policy = w->clients->policy;

    return policy != NULL && strstr(policy, "FAILOVER manual") != NULL;
}

void clients_describe(struct world *w, struct buf *out)
{
    const struct clients *cs = w->clients;
    uint32_t unread = 0;

    for (uint32_t i = 0; i < cs->n_objects; i++)
        unread += cs->objects[i]->n_ops > 0 && !cs->objects[i]->read_finally;
    if (cs->finishing)
        buf_putf(out, "%" PRIu32 " of %" PRIu32 " objects have not been read; last error: %s",
                 unread, cs->n_objects, cs->last_refusal);
    if (cs->orders == NULL) return;
    buf_putf(out, "the operator waits for \"%s\"", cs->orders->text);
    if (cs->orders->target >= 0) buf_putf(out, " on s%d", cs->orders->target + 1);
    buf_putf(out, "; last reply: %s", cs->last_refusal);
}
