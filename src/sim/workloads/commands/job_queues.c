/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the job queue workload and the checks. See job_queues.h. */
#include "sim/workloads/commands/job_queues.h"

#include <stdio.h>

#include "base/text.h"
#include "sim/exemption.h"
#include "sim/workloads/sim_conn.h"
#include "sim/workloads/workload.h"

enum {
    N_WORKERS = WORKLOAD_CLIENTS_MAX - 1,
    JOBS_PER_PUSH_MAX = 3,
    /* The time allowed for delivering one pushed job to a blocked worker, including all
     * messages and disk syncs. */
    SLACK_MS = 60,
    /* The clients wait this long before their first request, so that the cluster has
     * reached a feature level that supports lists. */
    START_DELAY_MS = 5000,
};

/* Returns SLACK_MS plus four round trips between regions, to forward and replicate a push and a
 * pop. */
static uint64_t slack_ns(const struct world *w)
{
    return SLACK_MS * NS_PER_MS + 4 * distance_rtt_ns(w);
}

enum queued_job_state { JOB_SENT = 1, JOB_PUSHED, JOB_REJECTED, JOB_POPPED };

enum queue_task {
    TASK_POP = 0, /* A worker pops a job, or the producer pushes jobs. */
    TASK_MOVE,    /* A worker moves a job from jobs0 to jobs1. */
    TASK_STREAM,  /* A worker sends XREAD, or the producer sends XADD. */
};

/* An entry of the Redis stream that workers read with XREAD. Entries are numbered from 1,
 * and XADD uses that number as the stream id. */
struct added_entry {
    /* What the clients know about the stream entry: JOB_PUSHED if a reply showed that the
     * entry exists, JOB_REJECTED if a reply showed that the entry does not exist, and
     * JOB_SENT until either reply arrives. */
    enum queued_job_state state;
    uint64_t sent_ns;
};

/* A simulated client: either a worker, which pops jobs with blocking commands, or the
 * producer, which pushes them. */
struct queue_client {
    struct queue_clients *all;
    struct prng prng;
    struct sim_conn conn;
    enum queue_task task;
    bool is_waiting, has_shut_down;
    uint64_t next_ns;
    uint64_t timeout_ns;     /* Timeout of the blocking command, or 0 for none. */
    uint64_t shutdown_at_ns; /* When the worker will close the connection, or 0 for never. */
    /* The time from which this blocked worker should no longer be blocked, or 0. That is
     * when a worker that blocked later got a job, or when a stream entry became available
     * for this worker's XREAD. */
    uint64_t unblock_at_ns;
    /* The stream id after which the worker's XREAD starts. If the worker sent `$` as the
     * id, this is the lowest id that `$` can have stood for. */
    uint32_t last_read_id;
    /* The XREAD id `$` stands for the newest entry when the command reaches the server.
     * If the worker sent `$`, the reply may therefore omit entries whose XADD was sent
     * before this time. */
    uint64_t reads_from_ns;
};

struct queue_clients {
    struct world *world;
    struct queue_client list[N_WORKERS + 1];
    struct buf jobs;          /* One byte (enum queued_job_state) for each job. */
    size_t first_pending_job; /* Number of the first job in the producer's pending RPUSH or ZADD. */
    /* Number of jobs whose push was acknowledged and that no worker has popped yet. */
    uint32_t n_pushed;
    uint32_t n_unknown_pops;
    /* When a worker last got a job, or the producer last pushed a job to empty queues.
     * This time is used to detect workers that stay blocked while jobs are available. */
    uint64_t progress_ns;
    struct buf entries;
    uint32_t newest_id;    /* The highest stream id that any client has seen. */
    bool uses_sorted_sets; /* The queues are sorted sets, with the job numbers as scores. */
    bool has_streams;
    const char *queue_keys[2]; /* The keys of the two queues. */
    bool is_finishing, is_draining, is_drained;
};

static bool is_fault_free(const struct queue_clients *all)
{
    return plan_is_fault_free(all->world->plan);
}

static uint32_t client_index(const struct queue_client *p)
{
    return (uint32_t)(p - p->all->list);
}

static bool is_popping_client(const struct queue_client *p)
{
    return client_index(p) < N_WORKERS || p->all->is_draining;
}

static bool is_uncertain(const struct parsed_reply *reply)
{
    const struct bytes code = BYTES_OF("UNCERTAIN"), text = reply->parts[0].text;

    return reply->parts[0].type == '-' && text.len >= code.len &&
           bytes_equal((struct bytes){text.at, code.len}, code);
}

/* ---- the stream ---- */

static uint32_t count_stream_entries(const struct queue_clients *all)
{
    return (uint32_t)(all->entries.len / sizeof(struct added_entry));
}

static struct added_entry *get_stream_entry(const struct queue_clients *all, uint32_t id)
{
    return (struct added_entry *)(void *)all->entries.at + id - 1;
}

static void set_stream_entry_state(struct queue_clients *all, uint32_t id,
                                   enum queued_job_state state)
{
    struct added_entry *entry = get_stream_entry(all, id);

    if (entry->state != JOB_SENT && entry->state != state)
        world_fail(all->world, "entry %u exists, but was skipped or rejected (Q7)", id);
    entry->state = state;
    if (state == JOB_REJECTED || id <= all->newest_id) return;
    all->newest_id = id;
    for (struct queue_client *p = all->list; p < all->list + N_WORKERS; p++)
        if (p->task == TASK_STREAM && p->unblock_at_ns == 0 && entry->sent_ns >= p->reads_from_ns)
            p->unblock_at_ns = all->world->time.now_ns;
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
        p->last_read_id = all->newest_id;
        p->reads_from_ns = is_fault_free(all) ? now_ns + slack_ns(all->world) : UINT64_MAX;
        return;
    }
    snprintf(from, size, "%u", p->last_read_id);
    p->reads_from_ns = 0;
    if (p->last_read_id < all->newest_id) p->unblock_at_ns = now_ns;
}

/* Checks that an XREAD reply has only new entries, in order and without gaps (rule Q7 in
 * job_queues.h). The flattened reply has four header parts, followed by five parts per
 * entry. The producer stores each entry's id as the entry's field name. */
static void check_stream_reply(struct queue_client *p, const struct parsed_reply *reply)
{
    struct queue_clients *all = p->all;
    int64_t id;

    for (uint32_t i = 4; i < reply->n_parts; i += 5) {
        if (!parse_i64(reply->parts[i + 3].text, &id) || id <= p->last_read_id ||
            id > count_stream_entries(all))
            world_fail(all->world, "worker %u reads an entry that is not new (Q7)",
                       client_index(p));
        while (++p->last_read_id < id)
            if (get_stream_entry(all, p->last_read_id)->sent_ns >= p->reads_from_ns)
                set_stream_entry_state(all, p->last_read_id, JOB_REJECTED);
        set_stream_entry_state(all, p->last_read_id, JOB_PUSHED);
        p->reads_from_ns = 0;
        all->world->report.marks[MARK_xread_entries]++;
    }
}

static void send_xadd(struct queue_client *p)
{
    struct queue_clients *all = p->all;
    const struct added_entry entry = {JOB_SENT, all->world->time.now_ns};
    char text[80];

    buf_put(&all->entries, &entry, sizeof entry);
    snprintf(text, sizeof text, "XADD news %u %u x\r\n", count_stream_entries(all),
             count_stream_entries(all));
    sim_conn_send(&p->conn, text);
}

/* ---- pops ---- */

/* Chooses a worker's next command at random. A worker that has just sent XREAD is likely
 * to send XREAD again. Otherwise workers would read too rarely to reach the end of the
 * stream, and XREAD would never block. */
static enum queue_task draw_task(struct queue_client *p)
{
    if (p->all->has_streams && prng_chance(&p->prng, p->task == TASK_STREAM ? 500 : 80))
        return TASK_STREAM;
    return !p->all->uses_sorted_sets && prng_chance(&p->prng, 200) ? TASK_MOVE : TASK_POP;
}

static void send_blocking_command(struct queue_client *p)
{
    static const struct {
        const char *pop, *many, *side;
    } words[2][2] = {
        {{"BLPOP", "BLMPOP", "LEFT"}, {"BRPOP", "BLMPOP", "RIGHT"}},
        {{"BZPOPMIN", "BZMPOP", "MIN"}, {"BZPOPMAX", "BZMPOP", "MAX"}},
    };
    const uint64_t now_ns = p->all->world->time.now_ns;
    const uint32_t ms = prng_chance(&p->prng, 500) ? (uint32_t)prng_range(&p->prng, 1, 400) : 0;
    const bool will_shut_down = is_fault_free(p->all) && prng_chance(&p->prng, 400);
    const char *const *names = p->all->queue_keys;
    const bool in_order = prng_chance(&p->prng, 500);
    const bool sorted = p->all->uses_sorted_sets, high = prng_chance(&p->prng, 500);
    char text[80], from[12], keys[32];

    snprintf(keys, sizeof keys, "%s %s", names[!in_order], names[in_order]);
    p->task = draw_task(p);
    p->timeout_ns = ms * NS_PER_MS;
    p->shutdown_at_ns = will_shut_down ? now_ns + prng_below(&p->prng, 200 * NS_PER_MS) : 0;
    p->unblock_at_ns = 0;
    if (p->task == TASK_STREAM) {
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
    world_log(p->all->world, "     worker %u sends %.*s", client_index(p), (int)strlen(text) - 2,
              text);
    sim_conn_send(&p->conn, text);
}

/* Checks that a job that a worker has popped or moved was pushed, and is not popped twice
 * (rule Q1 in job_queues.h). A job that BLMOVE moves stays in a list. Another worker may
 * pop that job before the reply to BLMOVE arrives. */
static void check_received_job(struct queue_client *p, const struct parsed_reply *reply)
{
    struct queue_clients *all = p->all;
    struct world *w = all->world;
    const struct bytes text = reply->parts[reply->n_parts - 1 - all->uses_sorted_sets].text;
    const bool moves = p->task == TASK_MOVE;
    const bool of_jobs0 = moves ||
                          bytes_equal(reply->parts[1].text, bytes_of_str(all->queue_keys[0]));
    int64_t job;

    if (!parse_i64(text, &job) || (uint64_t)job >= all->jobs.len ||
        all->jobs.at[job] == JOB_REJECTED || (all->jobs.at[job] == JOB_POPPED && !moves))
        world_fail(w, "worker %u gets job %.*s, which is in no list (Q1)", client_index(p),
                   (int)text.len, (const char *)text.at);
    if (!bytes_equal(text, reply->parts[reply->n_parts - 1].text))
        world_fail(w, "job %d has the wrong score (Q1)", (int)job);
    if (!moves) {
        all->n_pushed -= all->jobs.at[job] == JOB_PUSHED;
        all->jobs.at[job] = JOB_POPPED;
    }
    all->progress_ns = w->time.now_ns;
    w->report.marks[moves ? MARK_jobs_moved : MARK_jobs_popped]++;
    for (struct queue_client *other = all->list; other < all->list + N_WORKERS; other++)
        if ((other->task == TASK_POP || (other->task == TASK_MOVE && of_jobs0)) &&
            other->unblock_at_ns == 0 && other->conn.sent_ns + slack_ns(w) < p->conn.sent_ns)
            other->unblock_at_ns = w->time.now_ns;
}

/* Returns the true time after which the fastest clock has measured `timeout_ns`, less 1 %. */
static uint64_t earliest_timeout_ns(const struct world *w, uint64_t timeout_ns)
{
    int64_t fastest_ppm = 0;

    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        if (f->kind == FAULT_CLOCK_DRIFT && f->param > fastest_ppm) fastest_ppm = f->param;
    }
    return timeout_ns / (uint64_t)(1000000 + fastest_ppm) * 990000;
}

static void on_pop_reply(struct queue_client *p, const struct parsed_reply *reply)
{
    struct queue_clients *all = p->all;
    const uint64_t waited_ns = all->world->time.now_ns - p->conn.sent_ns;
    const bool is_early = p->timeout_ns == 0 ||
                          waited_ns < earliest_timeout_ns(all->world, p->timeout_ns);

    all->n_unknown_pops += is_uncertain(reply) && p->task == TASK_POP;
    if (reply->parts[0].type == '-') {
        if (is_early && !all->is_draining &&
            bytes_start_with(reply->parts[0].text, "TRYAGAIN another server acquired"))
            world_fail(all->world, "worker %u stopped waiting after a discarded pop (Q8)",
                       client_index(p));
        return;
    }
    if (reply->parts[0].type != '_') {
        (p->task == TASK_STREAM ? check_stream_reply : check_received_job)(p, reply);
        return;
    }
    if (!all->is_draining && is_early)
        world_fail(all->world, "worker %u timed out too early (Q3)", client_index(p));
    if (all->is_draining && all->n_pushed > 0 &&
        !EXEMPT(job_lost_with_reply, all->n_pushed <= all->n_unknown_pops))
        world_fail(all->world, "%u jobs are lost, but only %u pops had an unknown outcome (Q2)",
                   all->n_pushed, all->n_unknown_pops);
    all->is_drained = all->is_draining;
}

/* Fails the run if this blocked worker should have been served or timed out by now (rules Q5 and Q6
 * in job_queues.h). Also disconnects the worker at `shutdown_at_ns`. Only the sending direction is
 * closed, so the worker still receives a job that the server has already sent. */
static void check_blocked_worker(struct queue_client *p)
{
    const struct queue_clients *all = p->all;
    struct world *w = all->world;
    const uint64_t long_ago_ns = w->time.now_ns - slack_ns(w);

    if (p->unblock_at_ns != 0 && p->unblock_at_ns < long_ago_ns)
        world_fail(w, "worker %u %s", client_index(p),
                   p->task == TASK_STREAM ? "stays blocked although an entry is available (Q6)"
                                          : "was overtaken by a worker that blocked later (Q5)");
    if (p->task == TASK_POP && all->n_pushed > 0 && all->progress_ns < long_ago_ns &&
        p->conn.sent_ns < long_ago_ns)
        world_fail(w, "worker %u stays blocked although a job has not been delivered (Q2, Q6)",
                   client_index(p));
    if (p->timeout_ns != 0 && p->conn.sent_ns + p->timeout_ns < long_ago_ns)
        world_fail(w, "worker %u stays blocked after its timeout (Q6)", client_index(p));
    if (p->shutdown_at_ns == 0 || w->time.now_ns < p->shutdown_at_ns || all->is_finishing) return;
    world_log(w, "     worker %u disconnects", client_index(p));
    /* A job may be on its way to this worker, and must then return to its queue first. */
    if (p->task != TASK_STREAM) p->all->progress_ns = w->time.now_ns;
    p->has_shut_down = true;
    net_shutdown_write(&w->net, p->conn.stream, 0);
}

/* ---- pushes ---- */

static void send_push(struct queue_client *p)
{
    struct queue_clients *all = p->all;
    char text[80];
    size_t len = (size_t)snprintf(text, sizeof text, "%s %s",
                                  all->uses_sorted_sets ? "ZADD" : "RPUSH",
                                  all->queue_keys[(unsigned)prng_below(&p->prng, 2)]);

    all->first_pending_job = all->jobs.len;
    for (uint64_t n = prng_range(&p->prng, 1, JOBS_PER_PUSH_MAX); n > 0; n--) {
        if (all->uses_sorted_sets)
            len += (size_t)snprintf(text + len, sizeof text - len, " %zu", all->jobs.len);
        len += (size_t)snprintf(text + len, sizeof text - len, " %zu%s", all->jobs.len,
                                n == 1 ? "\r\n" : "");
        buf_put_u8(&all->jobs, JOB_SENT);
    }
    sim_conn_send(&p->conn, text);
}

static void on_push_reply(struct queue_clients *all, const struct parsed_reply *reply)
{
    const bool is_rejected = reply->parts[0].type != ':';

    if (is_uncertain(reply)) return;
    if (all->n_pushed == 0) all->progress_ns = all->world->time.now_ns;
    for (size_t job = all->first_pending_job; job < all->jobs.len; job++) {
        if (all->jobs.at[job] == JOB_POPPED && is_rejected)
            world_fail(all->world, "job %zu was popped, but its push was rejected (Q1)", job);
        if (all->jobs.at[job] == JOB_POPPED) continue;
        all->jobs.at[job] = is_rejected ? JOB_REJECTED : JOB_PUSHED;
        all->n_pushed += !is_rejected;
    }
}

/* ---- connections and timers ---- */

static void on_reply(void *ctx, const struct parsed_reply *reply)
{
    struct queue_client *p = ctx;
    struct queue_clients *all = p->all;
    const uint64_t pause_ms = is_fault_free(all) ? 200 : 30;
    const struct bytes last = reply->parts[reply->n_parts - 1].text;

    world_log(all->world, "     worker %u receives %c%.*s", client_index(p), reply->parts[0].type,
              (int)last.len, last.len > 0 ? (const char *)last.at : "");
    if (reply->parts[0].type == '-' && is_fault_free(all))
        world_fail(all->world, "worker %u received an error without any fault: %.*s (Q6)",
                   client_index(p), (int)reply->parts[0].text.len,
                   (const char *)reply->parts[0].text.at);
    if (is_popping_client(p))
        on_pop_reply(p, reply);
    else if (p->task == TASK_POP)
        on_push_reply(all, reply);
    else if (!is_uncertain(reply))
        set_stream_entry_state(all, count_stream_entries(all),
                               reply->parts[0].type == '$' ? JOB_PUSHED : JOB_REJECTED);
    p->is_waiting = false;
    if (!all->is_draining)
        p->next_ns = all->world->time.now_ns +
                     prng_below(&p->prng, pause_ms * NS_PER_MS / (is_popping_client(p) ? 2 : 1));
}

static void on_disconnect(void *ctx)
{
    struct queue_client *p = ctx;

    p->all->n_unknown_pops += p->is_waiting && is_popping_client(p) && p->task == TASK_POP &&
                              !p->has_shut_down;
    if (p->has_shut_down) sim_conn_select_next_server(&p->conn);
    p->is_waiting = p->has_shut_down = false;
}

/* Returns whether no worker is waiting for a reply, and the servers have had time to
 * return to the queues any jobs that were popped for workers that then disconnected. */
static bool all_workers_idle(const struct queue_clients *all)
{
    for (const struct queue_client *p = all->list; p < all->list + N_WORKERS; p++)
        if (p->is_waiting || p->conn.sent_ns + slack_ns(all->world) > all->world->time.now_ns)
            return false;
    return true;
}

static void send_drain_pop(struct queue_client *p)
{
    const struct queue_clients *all = p->all;
    char text[80];

    snprintf(text, sizeof text, "%s 2 %s %s %s\r\n", all->uses_sorted_sets ? "ZMPOP" : "LMPOP",
             all->queue_keys[0], all->queue_keys[1], all->uses_sorted_sets ? "MIN" : "LEFT");
    sim_conn_send(&p->conn, text);
}

static void send_next_request(struct queue_client *p)
{
    struct queue_clients *all = p->all;

    if (all->is_drained || (all->is_finishing && client_index(p) < N_WORKERS)) return;
    all->is_draining |= all->is_finishing && all_workers_idle(all);
    p->is_waiting = true;
    if (client_index(p) == N_WORKERS)
        p->task = !all->is_draining && all->has_streams && prng_chance(&p->prng, 300) ? TASK_STREAM
                                                                                      : TASK_POP;
    if (all->is_draining)
        send_drain_pop(p);
    else if (is_popping_client(p))
        send_blocking_command(p);
    else
        (p->task == TASK_STREAM ? send_xadd : send_push)(p);
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct queue_client *p = &w->queue_clients->list[number];

    (void)unused;
    if (sim_conn_ensure_connected(&p->conn, p->is_waiting && number == N_WORKERS) &&
        !p->has_shut_down) {
        if (p->is_waiting && number < N_WORKERS && is_fault_free(p->all)) check_blocked_worker(p);
        if (!p->is_waiting && w->time.now_ns >= p->next_ns) send_next_request(p);
    }
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&p->prng, NS_PER_MS, 10 * NS_PER_MS),
                      on_tick, w, number, 0);
}

struct queue_clients *queue_clients_new(struct world *w)
{
    if (!w->plan->queue_clients) return NULL;

    struct queue_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    all->jobs = all->entries = buf_new(&w->mem);
    all->uses_sorted_sets = w->seed % 2 == 0;
    const char *policy = w->plan->policies[0];
    const bool in_paxos = policy != NULL && strstr(policy, "MODE paxos") != NULL;
    all->has_streams = !in_paxos;
    /* BLMOVE needs both queues in one shard, and in MODE paxos in one hash slot. */
    const bool has_tag = in_paxos || plan_has_resharding(w->plan);
    /* MODE multi may deliver a job twice, so the queues then stay in `default`. */
    const bool in_default = (w->plan->traits & PLAN_MULTI) != 0;
    all->queue_keys[0] = in_default ? "{q}jobs0" : has_tag ? "own:{q}jobs0" : "jobs0";
    all->queue_keys[1] = in_default ? "{q}jobs1" : has_tag ? "own:{q}jobs1" : "jobs1";
    for (uint32_t i = 0; i <= N_WORKERS; i++) {
        struct queue_client *p = &all->list[i];
        p->all = all;
        p->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 550 + i);
        p->conn = sim_conn_new(w, WORKLOAD_NODE + i, i % w->plan->machines, on_disconnect, p);
        p->conn.on_parsed_reply = on_reply;
    }
    return all;
}

void queue_clients_begin(struct world *w)
{
    for (uint32_t i = 0; i <= N_WORKERS && w->queue_clients != NULL; i++) {
        w->queue_clients->list[i].next_ns = w->time.now_ns + START_DELAY_MS * NS_PER_MS;
        on_tick(w, i, 0);
    }
}

void queue_clients_finish(struct world *w)
{
    if (w->queue_clients != NULL) w->queue_clients->is_finishing = true;
}

bool queue_clients_finished(struct world *w)
{
    return w->queue_clients == NULL || w->queue_clients->is_drained;
}
