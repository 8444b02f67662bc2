/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the connections and the pacing of a plan's workload. See workload.h. */
#include "sim/workloads/workload.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/text.h"
#include "resp/reply.h"

enum {
    LINE_BYTES = 2048,
    SAID_MAX = 300,
    RECONNECT_MS = 5000, /* Time for the servers to reconnect after a fault ends. */
};

void workload_send(struct workload_client *m, const char *format, ...)
{
    char line[LINE_BYTES];
    va_list args;

    va_start(args, format);
    const int len = vsnprintf(line, sizeof line, format, args);
    va_end(args);
    check(len > 0 && (size_t)len + sizeof "\r\n" <= sizeof line);
    world_log(m->run->world, "     workload client %u sends to s%u: %.*s", m->number,
              m->caller.target + 1, SAID_MAX, line);
    memcpy(line + len, "\r\n", sizeof "\r\n");
    caller_ask(&m->caller, line);
    m->waits = true;
}

bool workload_waits(const struct workload_run *run)
{
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (run->clients[i].waits) return true;
    return false;
}

uint64_t workload_round_trip_ns(const struct world *w)
{
    return distance_rtt_ns(w) + (2 * (uint64_t)w->plan->net_us_high + w->plan->sync_us_high) * 1000;
}

bool workload_is_fault_free_since(const struct world *w, uint64_t since_ns)
{
    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        const uint64_t from_ns = w->faults_began_ns + f->at_ns;
        if (w->faults_began_ns != 0 && !w->schedule.left_out[i] && from_ns <= w->time.now_ns &&
            since_ns < from_ns + f->lasts_ns + RECONNECT_MS * NS_PER_MS)
            return false;
    }
    return true;
}

static void tell(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    const struct workload *workload = m->run->workload;

    m->waits = m->sleeps = false;
    if (!workload->open_loop)
        m->next_ns = w->time.now_ns + prng_below(&m->prng, workload->pause_ms * NS_PER_MS);
    w->report.marks[MARK_open] += fate == FATE_OPEN;
    workload->told(m, fate, reply);
}

bool reply_begins(struct bytes reply, const char *text)
{
    return reply.len >= strlen(text) && memcmp(reply.at, text, strlen(text)) == 0;
}

int64_t workload_counter_value(struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;
    int64_t n;

    if (reply_begins(reply, "$-1")) return 0;
    if (reply_begins(reply, "*1\r\n")) reply = (struct bytes){reply.at + 4, reply.len - 4};
    check(reply_read_int(reply, &n) || (reply_read_bulk(&in, &text) && parse_i64(text, &n)));
    return n;
}

static void say_reply(const struct workload_client *m, struct bytes reply)
{
    char text[SAID_MAX + 1];
    size_t len = 0;

    for (size_t i = 0; i < reply.len && len < SAID_MAX; i++)
        if (reply.at[i] != '\r') text[len++] = reply.at[i] == '\n' ? ' ' : (char)reply.at[i];
    text[len] = 0;
    world_log(m->run->world, "     workload client %u receives %s", m->number, text);
}

static bool says_keyspace_exists(struct bytes reply)
{
    const struct bytes end = BYTES_OF("' already exists\r\n");

    return reply_begins(reply, "-ERR keyspace '") && reply.len > end.len &&
           memcmp(reply.at + reply.len - end.len, end.at, end.len) == 0;
}

static void replied(void *ctx, struct bytes reply)
{
    struct workload_client *m = ctx;

    say_reply(m, reply);
    if (reply_begins(reply, ">")) {
        m->run->workload->pushed(m, reply);
        return;
    }
    check(m->waits);
    /* A repeated KEYSPACE CREATE finds that an earlier attempt has succeeded. */
    if (says_keyspace_exists(reply)) reply = BYTES_OF("+OK\r\n");
    const char *expected = m->run->workload->expected_error;
    const bool is_expected = reply_begins(reply, "-ERR ACL failure in script") ||
                             (expected != NULL && reply_begins(reply, expected));
    if ((reply_begins(reply, "-ERR") && !is_expected) || reply_begins(reply, "-WRONGTYPE") ||
        reply_begins(reply, "-NOGROUP"))
        world_fail(m->run->world, "workload client %u received an unexpected error: %.*s",
                   m->number, (int)reply.len - 2, (const char *)reply.at);
    tell(m,
         reply_begins(reply, "-UNCERTAIN") ? FATE_OPEN
         : reply_begins(reply, "-")        ? FATE_REFUSED
                                           : FATE_DONE,
         reply);
}

static void gone(void *ctx)
{
    struct workload_client *m = ctx;

    if (m->waits) tell(m, FATE_OPEN, BYTES_OF(""));
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_client *m = ctx;
    struct world *w = m->run->world;

    (void)unused;
    (void)unused_too;
    if (m->run->done) return;
    if (caller_tick(&m->caller, m->waits && !m->sleeps) &&
        (m->run->workload->open_loop || (!m->waits && w->time.now_ns >= m->next_ns)))
        m->run->workload->ask(m);
    timeline_at(&w->time, w->time.now_ns + prng_range(&m->prng, NS_PER_MS, 10 * NS_PER_MS), on_tick,
                m, 0, 0);
}

/* Starts the plan's workload with this index. */
static void begin_run(struct world *w, struct workload_run *run, uint32_t index)
{
    const struct workload *workload = plan_workload(w->plan, index);

    run->world = w;
    run->workload = workload;
    run->state = mem_alloc_zeroed(&w->mem, workload->state_bytes);
    if (workload->begin != NULL) workload->begin(run);
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++) {
        struct workload_client *m = &run->clients[i];
        m->run = run;
        m->number = i;
        m->prng = prng_for(w->seed, PRNG_CLIENTS + 600 + 10000 * index + i);
        m->caller = (struct caller_permissions){.world = w,
                                                .node = WORKLOAD_NODE + i,
                                                .target = i % w->plan->machines,
                                                .in = buf_new(&w->mem),
                                                .replied = replied,
                                                .gone = gone,
                                                .ctx = m};
        on_tick(m, 0, 0);
    }
}

void workload_begin(struct world *w)
{
    struct workload_run **link = &w->workload_run;

    for (uint32_t i = 0; plan_workload(w->plan, i) != NULL; i++) {
        *link = mem_alloc_zeroed(&w->mem, sizeof **link);
        begin_run(w, *link, i);
        link = &(*link)->next;
    }
}

void workload_after_iteration(struct world *w, const struct machine *m)
{
    for (struct workload_run *run = w->workload_run; run != NULL; run = run->next)
        if (run->workload->inspect != NULL && m->process != NULL) run->workload->inspect(run, m);
}

bool workload_finished(struct world *w)
{
    const struct workload_run *run = w->workload_run;

    while (run->next != NULL && run->next->ends)
        run = run->next;
    return run->done;
}
