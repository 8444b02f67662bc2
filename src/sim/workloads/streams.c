/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the requests of the streams workload and records their history. See streams.h. */
#include "sim/workloads/streams.h"

#include "base/text.h"
#include "resp/reply.h"
#include "tree/tree.h"

enum {
    /* Index of the client that coordinates the test. This client creates the consumer
     * groups and makes the final reads, and never sends a blocking read. */
    FOREMAN = WORKLOAD_CLIENTS - 1,
    RECENT = 8,
    /* Time allowed for clients blocked in XREADGROUP to wake after an XADD. The time is
     * long because a leader keeps the blocked clients of an unreachable server in its
     * wait queue for half this time. */
    WAKES_MS = 10000,
};

/* The requests that the coordinating client (FOREMAN) sends, in order. The client moves
 * to the next request after a success, but repeats each XREADGROUP until that read
 * returns no entries. */
static const struct step {
    enum errand_kind kind;
    uint32_t group;
} steps[] = {
    {ERRAND_CREATE, 0},
    {ERRAND_CREATE, 1},
    /* After the faults have ended, the next three requests repeat for as long as any
     * client is blocked in XREADGROUP. The two reads consume all undelivered entries of
     * both consumer groups. The XADD then adds an entry to wake the blocked clients. */
    {ERRAND_READ, 0},
    {ERRAND_READ, 1},
    {ERRAND_ADD, 0},
    /* The remaining requests fetch the final state of the consumer groups and the
     * stream. */
    {ERRAND_READ, 0},
    {ERRAND_READ, 1},
    {ERRAND_PENDING, 0},
    {ERRAND_PENDING, 1},
    {ERRAND_RANGE, 0},
};
enum { STEP_QUIET = 2, STEP_LAST_READS = 5 };

struct consumer {
    uint32_t errand; /* Index of the client's last request in `history.errands`. */
    uint32_t renamed;
    /* Ids of the stream entries that the client has received and has yet to XACK. */
    uint64_t held[ENTRIES_AT_ONCE];
    uint32_t n_held;
};

struct consumers {
    struct history history;
    struct consumer list[WORKLOAD_CLIENTS];
    /* The stream ids that each consumer group delivered most recently. Unused elements
     * are 0. */
    uint64_t recent[GROUPS][RECENT];
    uint64_t newest; /* The highest id that an XADD has returned. */
    /* The highest stream id that had been added when the client that coordinates the test
     * last paused for WAKES_MS, or 0. The pause lets blocked readers wake. After the
     * pause, no reader may be blocked while an entry up to this id is undelivered. */
    uint64_t offered;
    uint32_t step;
    /* The faults have ended, and the coordinating client has begun its final requests. */
    bool winds_up;
    /* The client that coordinates the test has already waited WAKES_MS for blocked
     * readers to wake, and so can send its next request without another pause. */
    bool paused;
};

static struct errand *errand_of(const struct workload_client *m)
{
    const struct consumers *all = m->run->state;

    return (struct errand *)(void *)all->history.errands.at + all->list[m->number].errand;
}

static void mention(const struct workload_client *m, struct mention what)
{
    struct consumers *all = m->run->state;
    struct errand *e = errand_of(m);

    if (e->n++ == 0) e->first = (uint32_t)(all->history.mentions.len / sizeof what);
    buf_put(&all->history.mentions, &what, sizeof what);
}

/* ---- requests ---- */

static const struct errand *errand_begin(struct workload_client *m, struct step step)
{
    struct consumers *all = m->run->state;
    struct consumer *c = &all->list[m->number];
    const struct errand e = {.kind = step.kind,
                             .group = step.group,
                             .consumer = c->renamed * WORKLOAD_CLIENTS + m->number,
                             .asked_ns = m->run->world->time.now_ns,
                             .told_ns = NEVER_NS};

    c->errand = (uint32_t)(all->history.errands.len / sizeof e);
    buf_put(&all->history.errands, &e, sizeof e);
    return errand_of(m);
}

/* Sends the request that `step` describes, and records the request in the history. `id`
 * is the stream id for XACK, XDEL or XCLAIM. ERRAND_CLAIM with an `id` of 0 is sent as
 * XAUTOCLAIM. */
static void errand_send(struct workload_client *m, struct step step, uint64_t id)
{
    const struct consumers *all = m->run->state;
    const uint32_t g = step.group, name = errand_begin(m, step)->consumer;
    const uint32_t n = (uint32_t)prng_below(&m->prng, 400);
    struct errand *e = errand_of(m);

    e->noack = errand_reads(e) && g == 1 && prng_chance(&m->prng, 200);
    const char *noack = e->noack ? " NOACK" : "";
    switch (step.kind) {
    case ERRAND_CREATE: workload_send(m, "XGROUP CREATE own:events g%u 0 MKSTREAM", g); break;
    case ERRAND_ADD:
        workload_send(m, "XADD own:events * %u %0*d", all->list[m->number].errand,
                      n % 23 == 0 ? TREE_EXTERNAL_BYTES_MIN : (int)n % 90, 0);
        break;
    case ERRAND_READ:
        workload_send(m, "XREADGROUP GROUP g%u %u COUNT %d%s STREAMS own:events >", g, name,
                      ENTRIES_AT_ONCE, noack);
        break;
    case ERRAND_WAIT:
        m->sleeps = n % 2 == 0;
        workload_send(m, "XREADGROUP GROUP g%u %u COUNT %d BLOCK %u%s STREAMS own:events >", g,
                      name, ENTRIES_AT_ONCE, m->sleeps ? 0 : n, noack);
        break;
    case ERRAND_CLAIM:
        if (id != 0)
            workload_send(m, "XCLAIM own:events g%u %u 0 " ID_FORMAT, g, name, ID_PARTS(id));
        else
            workload_send(m, "XAUTOCLAIM own:events g%u %u %u 0 COUNT %d", g, name, 5 * n,
                          ENTRIES_AT_ONCE);
        break;
    case ERRAND_ACK:
        mention(m, (struct mention){.id = id, .added_by = -1});
        workload_send(m, "XACK own:events g%u " ID_FORMAT, g, ID_PARTS(id));
        break;
    case ERRAND_DELETE:
        mention(m, (struct mention){.id = id, .added_by = -1});
        workload_send(m, "XDEL own:events " ID_FORMAT, ID_PARTS(id));
        break;
    case ERRAND_PENDING: workload_send(m, "XPENDING own:events g%u - + 1000000", g); break;
    case ERRAND_RANGE: workload_send(m, "XRANGE own:events - +"); break;
    }
}

/* Sends a random request. Some XCLAIMs and XACKs deliberately name stream entries that
 * another consumer owns or has already acknowledged. */
static void work(struct workload_client *m)
{
    static const enum errand_kind kinds[] = {
        ERRAND_WAIT, ERRAND_WAIT,  ERRAND_WAIT,  ERRAND_WAIT, ERRAND_READ,    ERRAND_ADD,
        ERRAND_ADD,  ERRAND_CLAIM, ERRAND_CLAIM, ERRAND_ACK,  ERRAND_PENDING,
    };
    struct consumers *all = m->run->state;
    struct consumer *c = &all->list[m->number];
    struct step step = {kinds[prng_below(&m->prng, sizeof kinds / sizeof *kinds)],
                        m->number % GROUPS};
    uint64_t id = all->recent[step.group][prng_below(&m->prng, RECENT)];

    if (c->n_held > 0 && prng_chance(&m->prng, 850)) {
        step.kind = ERRAND_ACK;
        id = c->held[--c->n_held];
    }
    if (step.kind == ERRAND_ACK && id == 0) return;
    if (step.kind == ERRAND_ADD && id != 0 && prng_chance(&m->prng, 200)) {
        step.kind = ERRAND_DELETE;
        if (all->newest != 0 && prng_chance(&m->prng, 500)) id = all->newest;
    }
    if (step.kind == ERRAND_CLAIM && prng_chance(&m->prng, 500)) id = 0;
    if (step.kind == ERRAND_WAIT && m->number == FOREMAN) step.kind = ERRAND_ADD;
    errand_send(m, step, id);
}

/* Sends the coordinating client's next request from `steps`. After the faults have ended,
 * this client repeatedly adds a stream entry and waits for blocked readers to wake. The
 * final reads begin once no reader is blocked. */
static void wind_up(struct workload_client *m)
{
    struct consumers *all = m->run->state;

    all->winds_up = all->step >= STEP_QUIET;
    if (all->step == STEP_LAST_READS && workload_waits(m->run)) all->step = STEP_QUIET;
    if (all->step == STEP_QUIET && !all->paused && workload_waits(m->run)) {
        all->paused = true;
        all->offered = all->newest;
        m->next_ns = m->run->world->time.now_ns + WAKES_MS * NS_PER_MS;
        return;
    }
    all->paused = all->step == STEP_QUIET;
    errand_send(m, steps[all->step], 0);
}

static void ask(struct workload_client *m)
{
    const struct consumers *all = m->run->state;

    if (all->step >= STEP_QUIET && !m->run->ends)
        work(m);
    else if (m->number == FOREMAN)
        wind_up(m);
}

/* ---- replies ---- */

static int64_t take_head(struct cursor *in, char type)
{
    int64_t n;

    check(reply_read_header(in, type, &n));
    return n;
}

static struct bytes take_bulk(struct cursor *in)
{
    struct bytes text;

    check(reply_read_bulk(in, &text));
    return text;
}

static int64_t number_of(struct bytes text)
{
    int64_t n;

    check(parse_i64(text, &n));
    return n;
}

static uint64_t take_id(struct cursor *in)
{
    const struct bytes text = take_bulk(in);
    const uint8_t *dash = memchr(text.at, '-', text.len);

    check(dash != NULL);
    const size_t len = (size_t)(dash - text.at);
    const int64_t sequence = number_of((struct bytes){dash + 1, text.len - len - 1});
    check(sequence < 1 << SEQUENCE_BITS);
    return (uint64_t)(number_of((struct bytes){text.at, len}) << SEQUENCE_BITS | sequence);
}

/* Returns whether the server process at the other end of the client's connection is still
 * running. After a power cut, the connection can look open to the client although the
 * server is gone. */
static bool is_served(const struct workload_client *m)
{
    const struct net_end *end = &m->caller.stream->ends[1];
    const struct process *process = m->run->world->machines[end->node].process;

    return process != NULL && process->number == end->process;
}

static void mind_sleepers(const struct workload_run *run, uint32_t group, uint64_t id)
{
    const struct consumers *all = run->state;

    for (const struct workload_client *m = run->clients; m < run->clients + FOREMAN; m++)
        if (id <= all->offered && m->sleeps && errand_of(m)->group == group && is_served(m))
            world_fail(run->world, "client %u stays blocked despite entry " ID_FORMAT " (G6)",
                       m->number, ID_PARTS(id));
}

static void take_entries(const struct workload_client *m, struct cursor *in)
{
    struct consumers *all = m->run->state;
    struct consumer *c = &all->list[m->number];
    const struct errand *e = errand_of(m);

    for (int64_t n = take_head(in, '*'); n > 0; n--) {
        check(take_head(in, '*') == 2);
        const uint64_t id = take_id(in);
        check(take_head(in, '*') == 2);
        mention(m, (struct mention){.id = id, .added_by = number_of(take_bulk(in))});
        (void)take_bulk(in);
        if (e->kind == ERRAND_RANGE) continue;
        check(e->n <= ENTRIES_AT_ONCE);
        c->held[e->n - 1] = id;
        c->n_held = e->n;
        all->recent[e->group][(e->first + e->n) % RECENT] = id;
        if (e->kind == ERRAND_READ && m->number == FOREMAN) mind_sleepers(m->run, e->group, id);
    }
}

static void take_pending(const struct workload_client *m, struct cursor *in)
{
    for (int64_t n = take_head(in, '*'); n > 0; n--) {
        check(take_head(in, '*') == 4);
        struct mention pending = {.id = take_id(in), .added_by = -1};
        pending.owner = number_of(take_bulk(in));
        (void)take_head(in, ':');
        pending.deliveries = take_head(in, ':');
        mention(m, pending);
    }
}

static void take_reply(const struct workload_client *m, struct cursor in)
{
    struct consumers *all = m->run->state;
    struct errand *e = errand_of(m);
    struct cursor behind = in;
    struct bytes text;

    switch (e->kind) {
    case ERRAND_CREATE:
    case ERRAND_DELETE: break;
    case ERRAND_ADD: {
        const uint64_t id = take_id(&in);
        mention(m, (struct mention){.id = id, .added_by = all->list[m->number].errand});
        if (id > all->newest) all->newest = id;
        break;
    }
    case ERRAND_READ:
    case ERRAND_WAIT:
        if (take_head(&in, '*') < 0) break;
        check(take_head(&in, '*') == 2);
        (void)take_bulk(&in);
        take_entries(m, &in);
        break;
    case ERRAND_CLAIM: /* The reply to XAUTOCLAIM has a cursor before the entries. */
        if (take_head(&behind, '*') == 3 && reply_read_bulk(&behind, &text)) in = behind;
        take_entries(m, &in);
        break;
    case ERRAND_ACK: e->removed = take_head(&in, ':') == 1; break;
    case ERRAND_PENDING: take_pending(m, &in); break;
    case ERRAND_RANGE: take_entries(m, &in); break;
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct consumers *all = m->run->state;
    struct errand *e = errand_of(m);
    struct world *w = m->run->world;

    e->fate = fate;
    all->list[m->number].renamed += fate == FATE_OPEN;
    if (e->kind == ERRAND_CREATE)
        all->step += fate == FATE_DONE || reply_begins(reply, "-BUSYGROUP");
    if (fate != FATE_DONE || e->kind == ERRAND_CREATE) return;
    e->told_ns = w->time.now_ns;
    take_reply(m, cursor_of(reply));
    if (m->number != FOREMAN || !all->winds_up) return;
    all->step += e->kind != ERRAND_READ || e->n == 0;
    m->run->done = e->kind == ERRAND_RANGE;
    if (m->run->done) streams_check(w, &all->history);
}

static void begin(struct workload_run *run)
{
    struct consumers *all = run->state;

    all->history.errands = all->history.mentions = buf_new(&run->world->mem);
}

const struct workload workload_streams = {
    .state_bytes = sizeof(struct consumers),
    .begin = begin,
    .ask = ask,
    .told = told,
    .pause_ms = 30,
    .stuck = "in the quiet period, a blocked stream reader does not wake (G6)",
};
