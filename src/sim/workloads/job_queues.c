/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the job queue workload and the checks. See job_queues.h. */
#include "sim/workloads/job_queues.h"

#include <stdio.h>

#include "base/text.h"
#include "sim/workloads/caller.h"
#include "sim/workloads/workload.h"

enum {
    CLIENTS = WORKLOAD_CLIENTS_MAX - 1,
    PUSHED_MAX = 3,
    /* The time allowed for delivering one pushed job to a blocked worker, including all
     * messages and disk syncs. */
    SLACK_MS = 60,
    /* The clients wait this long before their first request, so that the cluster has
     * reached a feature level that supports lists. */
    SETTLES_MS = 5000,
};

/* Returns SLACK_MS plus four round trips between regions: a push and a pop may each be
 * forwarded and then replicated. */
static uint64_t slack_ns(const struct world *w)
{
    return SLACK_MS * NS_PER_MS + 4 * distance_rtt_ns(w);
}

enum job { JOB_SENT = 1, JOB_PUSHED, JOB_REFUSED, JOB_GOT };

enum task {
    TASK_POP = 0, /* A worker pops a job, or the producer pushes jobs. */
    TASK_MOVE,    /* A worker moves a job from jobs0 to jobs1. */
    TASK_NEWS,    /* A worker sends XREAD, or the producer sends XADD. */
};

/* An entry of the Redis stream that workers read with XREAD. Entries are numbered from 1,
 * and XADD uses that number as the stream id. */
struct notice {
    /* What the clients know about the stream entry: JOB_PUSHED if a reply showed that the
     * entry exists, JOB_REFUSED if a reply showed that the entry does not exist, and
     * JOB_SENT until either reply arrives. */
    enum job state;
    uint64_t sent_ns;
};

/* A simulated client: either a worker, which pops jobs with blocking commands, or the
 * producer, which pushes them. */
struct queue_client {
    struct queue_clients *all;
    struct prng prng;
    struct caller_permissions caller;
    enum task task;
    bool waits, hung_up;
    uint64_t next_ns;
    uint64_t timeout_ns;  /* Timeout of the blocking command, or 0 for none. */
    uint64_t hangs_up_ns; /* When the worker will close the connection, or 0 for never. */
    /* The time from which this blocked worker should no longer be blocked, or 0. That is
     * when a worker that blocked later got a job, or when a stream entry became available
     * for this worker's XREAD. */
    uint64_t passed_ns;
    /* The stream id after which the worker's XREAD starts. If the worker sent `$` as the
     * id, this is the lowest id that `$` can have stood for. */
    uint32_t read;
    /* The XREAD id `$` stands for the newest entry when the command reaches the server.
     * If the worker sent `$`, the reply may therefore omit entries whose XADD was sent
     * before this time. */
    uint64_t reads_from_ns;
};

struct queue_clients {
    struct world *world;
    struct queue_client list[CLIENTS + 1];
    struct buf jobs; /* One byte (enum job) for each job. */
    size_t pushing;  /* Number of the first job in the producer's pending RPUSH or ZADD. */
    /* Number of jobs whose push was acknowledged and that no worker has popped yet. */
    uint32_t n_pushed;
    uint32_t n_unsure; /* Number of pops with an unknown outcome. */
    /* When a worker last got a job, or the producer last pushed a job to empty queues.
     * This time is used to detect workers that stay blocked while jobs are available. */
    uint64_t moved_ns;
    struct buf news;
    uint32_t newest; /* The highest stream id that any client has seen. */
    bool sorted;     /* The queues are sorted sets, with the job numbers as scores. */
    bool has_streams;
    const char *names[2]; /* The keys of the two queues. */
    bool ends, drains, drained;
};

static bool nothing_fails(const struct queue_clients *all)
{
    return plan_is_undisturbed(all->world->plan);
}

static uint32_t number_of(const struct queue_client *p)
{
    return (uint32_t)(p - p->all->list);
}

static bool pops(const struct queue_client *p)
{
    return number_of(p) < CLIENTS || p->all->drains;
}

static bool is_uncertain(const struct parsed_reply *a)
{
    const struct bytes code = BYTES_OF("UNCERTAIN"), text = a->parts[0].b;

    return a->parts[0].type == '-' && text.len >= code.len &&
           bytes_equal((struct bytes){text.at, code.len}, code);
}

/* ---- the stream ---- */

static uint32_t n_news(const struct queue_clients *all)
{
    return (uint32_t)(all->news.len / sizeof(struct notice));
}

static struct notice *stream_entry(const struct queue_clients *all, uint32_t id)
{
    return (struct notice *)(void *)all->news.at + id - 1;
}

static void note_stream_entry(struct queue_clients *all, uint32_t id, enum job state)
{
    struct notice *entry = stream_entry(all, id);

    if (entry->state != JOB_SENT && entry->state != state)
        world_fail(all->world, "entry %u exists, but was skipped or rejected (Q7)", id);
    entry->state = state;
    if (state == JOB_REFUSED || id <= all->newest) return;
    all->newest = id;
    for (struct queue_client *p = all->list; p < all->list + CLIENTS; p++)
        if (p->task == TASK_NEWS && p->passed_ns == 0 && entry->sent_ns >= p->reads_from_ns)
            p->passed_ns = all->world->time.now_ns;
}

/* Chooses the id argument of the worker's next XREAD, either `$` or a number, and writes
 * that id to `from`. The server replaces `$` with the newest stream id when the command
 * arrives, so the reply may omit entries that were added until then. In a test without
 * faults, the command arrives within slack_ns(). With faults, any entry may be omitted. */
static void choose_read_id(struct queue_client *p, char *from, size_t size)
{
    const struct queue_clients *all = p->all;
    const uint64_t now_ns = all->world->time.now_ns;

    if (prng_chance(&p->prng, 300)) {
        snprintf(from, size, "$");
        p->read = all->newest;
        p->reads_from_ns = nothing_fails(all) ? now_ns + slack_ns(all->world) : UINT64_MAX;
        return;
    }
    snprintf(from, size, "%u", p->read);
    p->reads_from_ns = 0;
    if (p->read < all->newest) p->passed_ns = now_ns;
}

/* Checks that an XREAD reply has only new entries, in order and without gaps (rule Q7 in
 * job_queues.h). The flattened reply has four header parts, followed by five parts per
 * entry. The producer stores each entry's id as the entry's field name. */
static void check_stream_reply(struct queue_client *p, const struct parsed_reply *a)
{
    struct queue_clients *all = p->all;
    int64_t id;

    for (uint32_t i = 4; i < a->n; i += 5) {
        if (!parse_i64(a->parts[i + 3].b, &id) || id <= p->read || id > n_news(all))
            world_fail(all->world, "worker %u reads an entry that is not new (Q7)", number_of(p));
        while (++p->read < id)
            if (stream_entry(all, p->read)->sent_ns >= p->reads_from_ns)
                note_stream_entry(all, p->read, JOB_REFUSED);
        note_stream_entry(all, p->read, JOB_PUSHED);
        p->reads_from_ns = 0;
        all->world->report.marks[MARK_news_read]++;
    }
}

static void add_stream_entry(struct queue_client *p)
{
    struct queue_clients *all = p->all;
    const struct notice entry = {JOB_SENT, all->world->time.now_ns};
    char text[80];

    buf_put(&all->news, &entry, sizeof entry);
    snprintf(text, sizeof text, "XADD news %u %u x\r\n", n_news(all), n_news(all));
    caller_ask(&p->caller, text);
}

/* ---- pops ---- */

/* Chooses a worker's next command at random. A worker that has just sent XREAD is likely
 * to send XREAD again. Otherwise workers would read too rarely to reach the end of the
 * stream, and XREAD would never block. */
static enum task draw_task(struct queue_client *p)
{
    if (p->all->has_streams && prng_chance(&p->prng, p->task == TASK_NEWS ? 500 : 80))
        return TASK_NEWS;
    return !p->all->sorted && prng_chance(&p->prng, 200) ? TASK_MOVE : TASK_POP;
}

static void pop(struct queue_client *p)
{
    static const struct {
        const char *pop, *many, *side;
    } words[2][2] = {
        {{"BLPOP", "BLMPOP", "LEFT"}, {"BRPOP", "BLMPOP", "RIGHT"}},
        {{"BZPOPMIN", "BZMPOP", "MIN"}, {"BZPOPMAX", "BZMPOP", "MAX"}},
    };
    const uint64_t now_ns = p->all->world->time.now_ns;
    const uint32_t ms = prng_chance(&p->prng, 500) ? (uint32_t)prng_range(&p->prng, 1, 400) : 0;
    const bool hangs_up = nothing_fails(p->all) && prng_chance(&p->prng, 400);
    const char *const *names = p->all->names;
    const bool in_order = prng_chance(&p->prng, 500);
    const bool sorted = p->all->sorted, high = prng_chance(&p->prng, 500);
    char text[80], from[12], keys[32];

    snprintf(keys, sizeof keys, "%s %s", names[!in_order], names[in_order]);
    p->task = draw_task(p);
    p->timeout_ns = ms * NS_PER_MS;
    p->hangs_up_ns = hangs_up ? now_ns + prng_below(&p->prng, 200 * NS_PER_MS) : 0;
    p->passed_ns = 0;
    if (p->task == TASK_NEWS) {
        choose_read_id(p, from, sizeof from);
        snprintf(text, sizeof text, "XREAD COUNT 5 BLOCK %u STREAMS news %s\r\n", ms, from);
    } else if (p->task == TASK_MOVE) {
        snprintf(text, sizeof text, "BLMOVE %s %s %s LEFT 0.%03u\r\n", names[0], names[1],
                 words[sorted][high].side, ms);
    } else if (prng_chance(&p->prng, 700)) {
        snprintf(text, sizeof text, "%s %s 0.%03u\r\n", words[sorted][high].pop, keys, ms);
    } else {
        snprintf(text, sizeof text, "%s 0.%03u 2 %s %s\r\n", words[sorted][high].many, ms, keys,
                 words[sorted][high].side);
    }
    caller_ask(&p->caller, text);
}

/* Checks that a job that a worker has popped or moved was pushed, and is not popped twice
 * (rule Q1 in job_queues.h). A job that BLMOVE moves stays in a list. Another worker may
 * pop that job before the reply to BLMOVE arrives. */
static void got(struct queue_client *p, const struct parsed_reply *a)
{
    struct queue_clients *all = p->all;
    struct world *w = all->world;
    const struct bytes text = a->parts[a->n - 1 - all->sorted].b;
    const bool moves = p->task == TASK_MOVE;
    const bool of_jobs0 = moves || bytes_equal(a->parts[1].b, bytes_of_str(all->names[0]));
    int64_t job;

    if (!parse_i64(text, &job) || (uint64_t)job >= all->jobs.len ||
        all->jobs.at[job] == JOB_REFUSED || (all->jobs.at[job] == JOB_GOT && !moves))
        world_fail(w, "worker %u gets job %.*s, which is in no list (Q1)", number_of(p),
                   (int)text.len, (const char *)text.at);
    if (!bytes_equal(text, a->parts[a->n - 1].b))
        world_fail(w, "job %d has the wrong score (Q1)", (int)job);
    if (!moves) {
        all->n_pushed -= all->jobs.at[job] == JOB_PUSHED;
        all->jobs.at[job] = JOB_GOT;
    }
    all->moved_ns = w->time.now_ns;
    w->report.marks[moves ? MARK_jobs_moved : MARK_jobs_got]++;
    for (struct queue_client *other = all->list; other < all->list + CLIENTS; other++)
        if ((other->task == TASK_POP || (other->task == TASK_MOVE && of_jobs0)) &&
            other->passed_ns == 0 && other->caller.asked_ns + slack_ns(w) < p->caller.asked_ns)
            other->passed_ns = w->time.now_ns;
}

/* Returns the true time after which the fastest clock has measured `timeout_ns`, less 1 %. */
static uint64_t earliest_timeout_ns(const struct world *w, uint64_t timeout_ns)
{
    int64_t fastest_ppm = 0;

    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        if (f->kind == FAULT_CLOCK_RATE && f->n > fastest_ppm) fastest_ppm = f->n;
    }
    return timeout_ns / (uint64_t)(1000000 + fastest_ppm) * 990000;
}

static void popped(struct queue_client *p, const struct parsed_reply *a)
{
    struct queue_clients *all = p->all;
    const uint64_t waited_ns = all->world->time.now_ns - p->caller.asked_ns;
    const bool is_early = p->timeout_ns == 0 ||
                          waited_ns < earliest_timeout_ns(all->world, p->timeout_ns);

    all->n_unsure += is_uncertain(a) && p->task == TASK_POP;
    if (a->parts[0].type == '-') {
        if (is_early && !all->drains &&
            reply_begins(a->parts[0].b, "TRYAGAIN another server acquired"))
            world_fail(all->world, "worker %u stopped waiting after a discarded pop (Q8)",
                       number_of(p));
        return;
    }
    if (a->parts[0].type != '_') {
        (p->task == TASK_NEWS ? check_stream_reply : got)(p, a);
        return;
    }
    if (!all->drains && is_early)
        world_fail(all->world, "worker %u timed out too early (Q3)", number_of(p));
    if (all->drains && all->n_pushed > all->n_unsure)
        world_fail(all->world, "%u jobs are lost, but only %u pops had an unknown outcome (Q2)",
                   all->n_pushed, all->n_unsure);
    all->drained = all->drains;
}

/* Fails the run if this blocked worker should have been served or timed out by now (rules
 * Q5 and Q6 in job_queues.h). Also disconnects the worker once `hangs_up_ns` is reached.
 * Only the sending direction is closed, so the worker still receives a job that the
 * server has already sent. */
static void wait_on(struct queue_client *p)
{
    const struct queue_clients *all = p->all;
    struct world *w = all->world;
    const uint64_t long_ago_ns = w->time.now_ns - slack_ns(w);

    if (p->passed_ns != 0 && p->passed_ns < long_ago_ns)
        world_fail(w, "worker %u %s", number_of(p),
                   p->task == TASK_NEWS ? "stays blocked although an entry is available (Q6)"
                                        : "was overtaken by a worker that blocked later (Q5)");
    if (p->task == TASK_POP && all->n_pushed > 0 && all->moved_ns < long_ago_ns &&
        p->caller.asked_ns < long_ago_ns)
        world_fail(w, "worker %u stays blocked although a job has not been delivered (Q2, Q6)",
                   number_of(p));
    if (p->timeout_ns != 0 && p->caller.asked_ns + p->timeout_ns < long_ago_ns)
        world_fail(w, "worker %u stays blocked after its timeout (Q6)", number_of(p));
    if (p->hangs_up_ns == 0 || w->time.now_ns < p->hangs_up_ns || all->ends) return;
    p->hung_up = true;
    net_shut(&w->net, p->caller.stream, 0);
}

/* ---- pushes ---- */

static void push(struct queue_client *p)
{
    struct queue_clients *all = p->all;
    char text[80];
    size_t len = (size_t)snprintf(text, sizeof text, "%s %s", all->sorted ? "ZADD" : "RPUSH",
                                  all->names[(unsigned)prng_below(&p->prng, 2)]);

    all->pushing = all->jobs.len;
    for (uint64_t n = prng_range(&p->prng, 1, PUSHED_MAX); n > 0; n--) {
        if (all->sorted)
            len += (size_t)snprintf(text + len, sizeof text - len, " %zu", all->jobs.len);
        len += (size_t)snprintf(text + len, sizeof text - len, " %zu%s", all->jobs.len,
                                n == 1 ? "\r\n" : "");
        buf_put_u8(&all->jobs, JOB_SENT);
    }
    caller_ask(&p->caller, text);
}

static void pushed(struct queue_clients *all, const struct parsed_reply *a)
{
    const bool refused = a->parts[0].type != ':';

    if (is_uncertain(a)) return;
    if (all->n_pushed == 0) all->moved_ns = all->world->time.now_ns;
    for (size_t job = all->pushing; job < all->jobs.len; job++) {
        if (all->jobs.at[job] == JOB_GOT && refused)
            world_fail(all->world, "job %zu was popped, but its push was rejected (Q1)", job);
        if (all->jobs.at[job] == JOB_GOT) continue;
        all->jobs.at[job] = refused ? JOB_REFUSED : JOB_PUSHED;
        all->n_pushed += !refused;
    }
}

/* ---- connections and timers ---- */

static void answered(void *ctx, const struct parsed_reply *a)
{
    struct queue_client *p = ctx;
    struct queue_clients *all = p->all;
    const uint64_t pause_ms = nothing_fails(all) ? 200 : 30;

    if (a->parts[0].type == '-' && nothing_fails(all))
        world_fail(all->world, "worker %u received an error without any fault: %.*s (Q6)",
                   number_of(p), (int)a->parts[0].b.len, (const char *)a->parts[0].b.at);
    if (pops(p))
        popped(p, a);
    else if (p->task == TASK_POP)
        pushed(all, a);
    else if (!is_uncertain(a))
        note_stream_entry(all, n_news(all), a->parts[0].type == '$' ? JOB_PUSHED : JOB_REFUSED);
    p->waits = false;
    if (!all->drains)
        p->next_ns = all->world->time.now_ns +
                     prng_below(&p->prng, pause_ms * NS_PER_MS / (pops(p) ? 2 : 1));
}

static void gone(void *ctx)
{
    struct queue_client *p = ctx;

    p->all->n_unsure += p->waits && pops(p) && p->task == TASK_POP && !p->hung_up;
    if (p->hung_up) caller_next(&p->caller);
    p->waits = p->hung_up = false;
}

/* Returns whether no worker is waiting for a reply, and the servers have had time to
 * return to the queues any jobs that were popped for workers that then disconnected. */
static bool all_rest(const struct queue_clients *all)
{
    for (const struct queue_client *p = all->list; p < all->list + CLIENTS; p++)
        if (p->waits || p->caller.asked_ns + slack_ns(all->world) > all->world->time.now_ns)
            return false;
    return true;
}

static void drain(struct queue_client *p)
{
    const struct queue_clients *all = p->all;
    char text[80];

    snprintf(text, sizeof text, "%s 2 %s %s %s\r\n", all->sorted ? "ZMPOP" : "LMPOP", all->names[0],
             all->names[1], all->sorted ? "MIN" : "LEFT");
    caller_ask(&p->caller, text);
}

static void ask(struct queue_client *p)
{
    struct queue_clients *all = p->all;

    if (all->drained || (all->ends && number_of(p) < CLIENTS)) return;
    all->drains |= all->ends && all_rest(all);
    p->waits = true;
    if (number_of(p) == CLIENTS)
        p->task = !all->drains && all->has_streams && prng_chance(&p->prng, 300) ? TASK_NEWS
                                                                                 : TASK_POP;
    if (all->drains)
        drain(p);
    else if (pops(p))
        pop(p);
    else
        (p->task == TASK_NEWS ? add_stream_entry : push)(p);
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct queue_client *p = &w->queue_clients->list[number];

    (void)unused;
    if (caller_tick(&p->caller, p->waits && number == CLIENTS) && !p->hung_up) {
        if (p->waits && number < CLIENTS && nothing_fails(p->all)) wait_on(p);
        if (!p->waits && w->time.now_ns >= p->next_ns) ask(p);
    }
    timeline_at(&w->time, w->time.now_ns + prng_range(&p->prng, NS_PER_MS, 10 * NS_PER_MS), on_tick,
                w, number, 0);
}

struct queue_clients *queue_clients_new(struct world *w)
{
    if (!w->plan->queue_clients) return NULL;

    struct queue_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    all->jobs = all->news = buf_new(&w->mem);
    all->sorted = w->seed % 2 == 0;
    const char *policy = w->plan->policies[0];
    const bool in_paxos = policy != NULL && strstr(policy, "MODE paxos") != NULL;
    all->has_streams = !in_paxos;
    /* BLMOVE needs both queues in one shard, and in MODE paxos in one hash slot. */
    const bool has_tag = in_paxos || plan_reshards(w->plan);
    /* MODE multi may deliver a job twice, so the queues then stay in `default`. */
    const bool in_default = (w->plan->traits & PLAN_SITES) != 0;
    all->names[0] = in_default ? "{q}jobs0" : has_tag ? "own:{q}jobs0" : "jobs0";
    all->names[1] = in_default ? "{q}jobs1" : has_tag ? "own:{q}jobs1" : "jobs1";
    for (uint32_t i = 0; i <= CLIENTS; i++) {
        struct queue_client *p = &all->list[i];
        p->all = all;
        p->prng = prng_for(w->seed, PRNG_CLIENTS + 550 + i);
        p->caller = (struct caller_permissions){.world = w,
                                                .node = WORKLOAD_NODE + i,
                                                .target = i % w->plan->machines,
                                                .in = buf_new(&w->mem),
                                                .answered = answered,
                                                .gone = gone,
                                                .ctx = p};
    }
    return all;
}

void queue_clients_begin(struct world *w)
{
    for (uint32_t i = 0; i <= CLIENTS && w->queue_clients != NULL; i++) {
        w->queue_clients->list[i].next_ns = w->time.now_ns + SETTLES_MS * NS_PER_MS;
        on_tick(w, i, 0);
    }
}

void queue_clients_finish(struct world *w)
{
    if (w->queue_clients != NULL) w->queue_clients->ends = true;
}

bool queue_clients_finished(struct world *w)
{
    return w->queue_clients == NULL || w->queue_clients->drained;
}
