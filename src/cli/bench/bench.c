/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit bench`, which runs the benchmark phases and prints the report.
 *
 *    for each keyspace:  KEYSPACE INFO ─► fill ─► warm up ─► measure;  then one report
 *
 * Worker threads generate the load. The main thread only prints progress and passes
 * Ctrl-C on to the workers. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "cli/bench/report.h"
#include "cli/link.h"
#include "cli/units.h"
#include "host/os/clock.h"
#include "host/os/memory.h"

enum {
    FDS_RESERVED = 32,
    /* Polling interval of the main thread. Workers measure their own time, so this does
     * not affect the results. */
    LOOK_MS = 20,
    /* Pipeline depth for writing the keys before the measurement. A depth of 64 was no
     * faster, with either Redis or sennit. */
    FILL_PIPELINE = 16,
    FILL_BATCH_BYTES = 65536,
};
static const uint64_t second_ns = 1000000000, begin_in_ns = 1000000;

struct bench {
    const struct plan *plan;
    struct place places[PLAN_SERVERS_MAX];
    struct mem mem;
    struct worker **workers;
    struct measurement *all;
    uint32_t n_done;
    sigset_t signals; /* Signals that stop the benchmark early. */
    bool was_stopped;
};

/* ---- preparation ---- */

static int raise_descriptors(const struct plan *p)
{
    const rlim_t needed = p->clients + p->threads + FDS_RESERVED;
    struct rlimit limit;

    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur >= needed) return 0;
    const rlim_t before = limit.rlim_cur;
    limit.rlim_cur = needed;
    /* Try to raise the hard limit of open files as well, although that succeeds only for
     * root. */
    if (limit.rlim_max < needed) limit.rlim_max = needed;
    if (setrlimit(RLIMIT_NOFILE, &limit) == 0) return 0;
    return problem("%u clients need %llu open files, but this process may open at most "
                   "%llu; raise `ulimit -n`, or use fewer --clients",
                   p->clients, (unsigned long long)needed, (unsigned long long)before);
}

static void put_argument(struct buf *out, struct bytes text)
{
    buf_putf(out, "$%zu\r\n", text.len);
    buf_put(out, text.at, text.len);
    buf_putf(out, "\r\n");
}

/* Writes the first command of each connection to the server of `client`. */
static void put_greeting(const struct client *client, struct buf *out)
{
    const char *user = client->credentials->user;
    const struct secret *password = &client->credentials->password;

    if (!client->is_logged_in) {
        buf_putf(out, "*1\r\n$4\r\nPING\r\n");
        return;
    }
    buf_putf(out, "*%d\r\n$4\r\nAUTH\r\n", user != NULL ? 3 : 2);
    if (user != NULL) put_argument(out, bytes_of_str(user));
    put_argument(out, (struct bytes){password->at, password->len});
}

/* Checks that a server is reachable and accepts the password, so that a failure is
 * reported once instead of for every connection. Stores the resolved address in *out for
 * the workers. Returns an exit code. */
static int find_place(const struct endpoint *server, const struct credentials *credentials,
                      struct place *out)
{
    static const char *const ping[] = {"PING"};
    const struct target target = {*server, credentials};
    const struct value *reply;
    struct client client;
    int code = 0;

    if (!target_open(&target, &client)) return 1;
    endpoint_format(server, out->name);
    put_greeting(&client, &out->greeting);
    if (client.transport.tls != NULL) {
        out->tls = credentials->tls;
        snprintf(out->tls_name, sizeof out->tls_name, "%s", client.transport.name);
    }
    out->len = sizeof out->address;
    if (getpeername(client.transport.fd, (struct sockaddr *)&out->address, &out->len) != 0)
        out->len = 0;
    /* A user who has logged in needs no permission for PING. */
    if (!client.is_logged_in && !client_call(&client, 1, ping, &reply))
        code = problem("%s", client.error);
    else if (out->len == 0)
        code = problem("%s: the connection was lost immediately after it was opened", out->name);
    else if (!client.is_logged_in && reply->kind == VALUE_ERROR)
        code = print_error_reply(reply);
    if (server->port == 0) {
        /* getpeername() has returned the socket's path as the server sees it. */
        struct sockaddr_un *at = (struct sockaddr_un *)&out->address;
        memcpy(at->sun_path, server->host, sizeof at->sun_path);
        out->len = sizeof *at;
    }
    client_close(&client);
    return code;
}

static int prepare(struct bench *b)
{
    const struct plan *p = b->plan;
    int code = raise_descriptors(p);

    b->mem = memory_new_allocator(0);
    for (uint32_t i = 0; i < p->n_servers && code == 0; i++) {
        b->places[i].greeting = buf_new(&b->mem);
        code = find_place(&p->servers[i], p->credentials, &b->places[i]);
    }
    return code;
}

/* Fetches the keyspace's policy for the report, and returns an exit code. An ERR reply is
 * ignored, because Redis has no KEYSPACE command. So is NOPERM, because the benchmark
 * should run as an application's user. */
static int ask_policy(const struct plan *p, struct measurement *m)
{
    const char *const args[] = {"KEYSPACE", "INFO", m->keyspace != NULL ? m->keyspace : "default"};
    const struct target target = {p->servers[0], p->credentials};
    const struct value *reply;
    struct client client;
    int code = 0;

    if (!target_open(&target, &client)) return 1;
    if (!client_call(&client, 3, args, &reply)) {
        code = problem("%s", client.error);
    } else if (reply->kind == VALUE_ARRAY) {
        client_take(&client, &m->policy);
        m->keyspace = args[2];
    } else if (reply->kind == VALUE_ERROR && !is_code(reply, "ERR") && !is_code(reply, "NOPERM")) {
        code = print_error_reply(reply);
    }
    client_close(&client);
    return code;
}

/* ---- running one phase ---- */

/* The cumulative latency histogram at one moment, for the progress line. */
struct sample {
    struct histogram latency;
    uint64_t at_ns;
};

/* Prints the rate and latency since the sample `before`, then updates that sample. */
static void print_progress(const struct bench *b, const char *what, const struct task *task,
                           struct sample *before)
{
    static struct sample now;
    static struct histogram last;
    uint64_t errors = 0;
    char rate[UNIT_TEXT_MAX];

    now = (struct sample){.at_ns = clock_monotonic_ns()};
    for (uint32_t i = 0; i < b->plan->threads; i++) {
        const struct outcome *o = worker_outcome(b->workers[i]);
        histogram_merge(&now.latency, &o->latency);
        errors += atomic_load(&o->errors);
    }
    last = now.latency;
    histogram_subtract(&last, &before->latency);
    fprintf(
        stderr, "\r%s  %3llu s  %9s  p50 %.3f ms  p99 %.3f ms", what,
        (unsigned long long)((now.at_ns - task->begin_ns) / second_ns),
        rate_text((double)histogram_count(&last) * 1e9 / (double)(now.at_ns - before->at_ns), rate),
        (double)histogram_quantile(&last, 0.5) / 1e6,
        (double)histogram_quantile(&last, 0.99) / 1e6);
    if (errors > 0) fprintf(stderr, "  %llu errors", (unsigned long long)errors);
    fputs("\033[K", stderr);
    *before = now;
}

static void watch_task(struct bench *b, const char *what, struct task *task)
{
    static struct sample before;
    const struct timespec pause = {.tv_nsec = LOOK_MS * 1000000};
    const bool shown = isatty(STDERR_FILENO) != 0;

    before = (struct sample){.at_ns = task->begin_ns};
    while (atomic_load(&task->n_ended) < b->plan->threads) {
        if (sigtimedwait(&b->signals, NULL, &pause) > 0) {
            b->was_stopped = true;
            atomic_store(&task->stop, true);
        }
        if (shown && clock_monotonic_ns() >= before.at_ns + second_ns)
            print_progress(b, what, task, &before);
    }
    if (shown) fputs("\r\033[K", stderr);
}

/* Blocks SIGINT and SIGTERM, so that watch_task() can receive them and print the partial
 * results. Until this function is called for the first benchmark phase, Ctrl-C ends the
 * process as usual. */
static void hold_signals(sigset_t *signals)
{
    sigemptyset(signals);
    sigaddset(signals, SIGINT);
    sigaddset(signals, SIGTERM);
    sigprocmask(SIG_BLOCK, signals, NULL);
}

static void run_task(struct bench *b, const char *what, struct task *task, struct outcome *out)
{
    const uint32_t n = b->plan->threads;

    hold_signals(&b->signals);
    for (uint32_t i = 0; i < n; i++)
        worker_take(b->workers[i], task);
    task->begin_ns = clock_monotonic_ns() + begin_in_ns;
    for (uint32_t i = 0; i < n; i++)
        worker_run(b->workers[i]);
    watch_task(b, what, task);
    for (uint32_t i = 0; i < n; i++) {
        worker_join(b->workers[i]);
        if (out != NULL) outcome_merge(out, worker_outcome(b->workers[i]));
    }
}

static uint32_t fill_pipeline(const struct traffic *t)
{
    const size_t fit = FILL_BATCH_BYTES / traffic_request_max(t);

    return fit < 1 ? 1 : fit < FILL_PIPELINE ? (uint32_t)fit : FILL_PIPELINE;
}

static void fill(struct bench *b, struct measurement *m, const struct traffic *wanted)
{
    struct task task = {.traffic = *wanted, .requests = wanted->keys};

    task.traffic.commands = NULL;
    if (!mix_parse(BYTES_OF("set"), &task.traffic.mix)) check(false);
    task.traffic.distribution.order = KEYS_SEQUENTIAL;
    task.pipeline = fill_pipeline(wanted);
    run_task(b, "fill", &task, &m->fill);
    m->was_filled = true;
}

static void measure(struct bench *b, struct measurement *m)
{
    const struct plan *p = b->plan;
    struct traffic traffic = p->traffic;

    if (p->n_keyspaces > 0) snprintf(traffic.prefix, sizeof traffic.prefix, "%s:", m->keyspace);
    if (p->fill) fill(b, m, &traffic);
    if (p->warmup_ns > 0 && !b->was_stopped) {
        struct task warmup = {.traffic = traffic,
                              .pipeline = p->pipeline,
                              .rate = p->rate,
                              .open_loop = p->open_loop,
                              .length_ns = p->warmup_ns};
        run_task(b, "warm-up", &warmup, NULL);
    }
    if (!b->was_stopped) {
        struct task task = {.traffic = traffic,
                            .pipeline = p->pipeline,
                            .rate = p->rate,
                            .open_loop = p->open_loop,
                            .requests = p->requests,
                            .length_ns = p->length_ns};
        run_task(b, m->keyspace != NULL ? m->keyspace : "load", &task, &m->load);
    }
    m->was_stopped = b->was_stopped;
}

/* ---- running all keyspaces ---- */

static int open_all(struct bench *b)
{
    char error[WORKER_ERROR_MAX];

    for (uint32_t i = 0; i < b->plan->threads; i++)
        if (!worker_open(b->workers[i], error))
            return problem("cannot open all %u connections: %s", b->plan->clients, error);
    return 0;
}

static void begin_workers(struct bench *b)
{
    const struct plan *p = b->plan;

    b->workers = calloc(p->threads, sizeof(struct worker *));
    check(b->workers != NULL);
    for (uint32_t i = 0; i < p->threads; i++) {
        const uint32_t first = p->clients * i / p->threads, end = p->clients * (i + 1) / p->threads;
        b->workers[i] = worker_begin((struct share){first, end - first, p->clients}, b->places,
                                     p->n_servers);
    }
}

static int run_all(struct bench *b, uint32_t n)
{
    const struct plan *p = b->plan;
    int code = 0;

    for (uint32_t i = 0; i < n && code == 0 && !b->was_stopped; i++) {
        struct measurement *m = &b->all[i];
        m->keyspace = p->n_keyspaces > 0 ? p->keyspaces[i] : NULL;
        code = ask_policy(p, m);
        if (code == 0) code = open_all(b);
        if (code != 0) break;
        measure(b, m);
        b->n_done++;
    }
    if (b->n_done > 0) (p->json ? report_json : report_text)(p, b->all, b->n_done);
    for (uint32_t i = 0; i < b->n_done; i++)
        if (atomic_load(&b->all[i].load.errors) + atomic_load(&b->all[i].fill.errors) > 0) code = 1;
    return code;
}

int command_bench(int n, const char *const *args)
{
    static struct plan plan;
    static struct bench b;

    if (wants_help(n, args)) {
        fputs(plan_help, stdout);
        return 0;
    }
    int code = plan_read(&plan, n, args);
    if (code != 0) return code;
    b.plan = &plan;
    code = prepare(&b);
    if (code != 0) return code;

    const uint32_t n_all = plan.n_keyspaces > 0 ? plan.n_keyspaces : 1;
    b.all = calloc(n_all, sizeof *b.all);
    check(b.all != NULL);
    begin_workers(&b);
    code = run_all(&b, n_all);
    for (uint32_t i = 0; i < plan.threads; i++)
        worker_end(b.workers[i]);
    for (uint32_t i = 0; i < n_all; i++)
        owned_reply_free(&b.all[i].policy);
    free(b.workers);
    free(b.all);
    return code;
}
