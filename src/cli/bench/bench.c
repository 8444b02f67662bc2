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
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/memory.h"
#include "libclient/cluster_link.h"
#include "libclient/output/units.h"
#include "resp/reply.h"

enum {
    FDS_RESERVED = 32,
    /* Polling interval of the main thread. Workers measure their own time, so this does
     * not affect the results. */
    POLL_MS = 20,
    /* Pipeline depth for writing the keys before the measurement. A depth of 64 was no
     * faster, with either Redis or sennit. */
    FILL_PIPELINE = 16,
    FILL_BATCH_BYTES = 65536,
};
static const uint64_t second_ns = 1000000000, start_delay_ns = 1000000;

struct bench {
    const struct bench_options *options;
    struct bench_server servers[BENCH_SERVERS_MAX];
    struct mem mem;
    struct bench_worker **workers;
    struct keyspace_measurement *measurements;
    uint32_t n_done;
    sigset_t signals; /* Signals that stop the benchmark early. */
    bool was_stopped;
};

/* ---- preparation ---- */

static int raise_open_file_limit(const struct bench_options *p)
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
    return print_problem("%u clients need %llu open files, but this process may open at most "
                         "%llu; raise `ulimit -n`, or use fewer --clients",
                         p->clients, (unsigned long long)needed, (unsigned long long)before);
}

/* Writes the first command of each connection to the server of `client`. */
static void encode_greeting(const struct resp_client *client, struct buf *out)
{
    const char *user = client->credentials->user;
    const struct secret *password = &client->credentials->password;
    struct reply command = {out, 2};

    reply_array(&command, !client->is_logged_in ? 1 : user != NULL ? 3 : 2);
    reply_bulk_str(&command, client->is_logged_in ? "AUTH" : "PING");
    if (!client->is_logged_in) return;
    if (user != NULL) reply_bulk_str(&command, user);
    reply_bulk(&command, (struct bytes){password->at, password->len});
}

/* Checks that a server is reachable and accepts the password, so that a failure is
 * reported once instead of for every connection. Stores the resolved address in *out for
 * the workers. Returns an exit code. */
static int check_and_resolve_server(const struct endpoint *server,
                                    const struct cli_credentials *credentials,
                                    struct bench_server *out)
{
    const struct cli_target target = {*server, credentials, NULL};
    const struct resp_value *reply;
    struct resp_client client;
    int code = 0;

    if (!cli_target_connect(&target, &client)) return 1;
    endpoint_format(server, out->name);
    encode_greeting(&client, &out->greeting);
    if (client.transport.tls != NULL) {
        out->tls = credentials->tls;
        snprintf(out->tls_name, sizeof out->tls_name, "%s", client.transport.server_name);
    }
    out->address_len = sizeof out->address;
    if (getpeername(client.transport.fd, (struct sockaddr *)&out->address, &out->address_len) != 0)
        out->address_len = 0;
    /* A user who has logged in needs no permission for PING. */
    if (!client.is_logged_in && !resp_client_call(&client, COMMAND_WORDS("PING"), &reply))
        code = print_problem("%s", client.error);
    else if (out->address_len == 0)
        code = print_problem("%s: the connection was lost immediately after it was opened",
                             out->name);
    else if (!client.is_logged_in && reply->kind == VALUE_ERROR)
        code = print_error_reply(reply);
    if (server->port == 0) {
        /* For a Unix socket, use the path that the client was given. getpeername() returns the path
         * as the server sees it. */
        struct sockaddr_un *at = (struct sockaddr_un *)&out->address;
        memcpy(at->sun_path, server->host, sizeof at->sun_path);
        out->address_len = sizeof *at;
    }
    resp_client_close(&client);
    return code;
}

static int prepare_benchmark(struct bench *b)
{
    const struct bench_options *p = b->options;
    int code = raise_open_file_limit(p);

    b->mem = memory_new_allocator(0);
    for (uint32_t i = 0; i < p->n_servers && code == 0; i++) {
        b->servers[i].greeting = buf_new(&b->mem);
        code = check_and_resolve_server(&p->servers[i], p->credentials, &b->servers[i]);
    }
    return code;
}

/* Fetches the keyspace's policy for the report, and returns an exit code. An ERR reply is
 * ignored, because Redis has no KEYSPACE command. So is NOPERM, because the benchmark
 * should run as an application's user. */
static int fetch_keyspace_policy(const struct bench_options *p, struct keyspace_measurement *m)
{
    const char *const args[] = {"KEYSPACE", "INFO", m->keyspace != NULL ? m->keyspace : "default"};
    const struct cli_target target = {p->servers[0], p->credentials, NULL};
    const struct resp_value *reply;
    struct resp_client client;
    int code = 0;

    if (!cli_target_connect(&target, &client)) return 1;
    if (!resp_client_call(&client, 3, args, &reply)) {
        code = print_problem("%s", client.error);
    } else if (reply->kind == VALUE_ARRAY) {
        resp_client_take_reply(&client, &m->policy);
        m->keyspace = args[2];
    } else if (reply->kind == VALUE_ERROR && !has_error_code(reply, "ERR") &&
               !has_error_code(reply, "NOPERM")) {
        code = print_error_reply(reply);
    }
    resp_client_close(&client);
    return code;
}

/* ---- running one phase ---- */

/* The cumulative latency histogram at one moment, for the progress line. */
struct latency_sample {
    struct histogram latency;
    uint64_t at_ns;
};

/* Prints the rate and latency since the sample `before`, then updates that sample. */
static void print_progress(const struct bench *b, const char *label,
                           const struct bench_phase *phase, struct latency_sample *before)
{
    static struct latency_sample now;
    static struct histogram last;
    uint64_t errors = 0;
    char rate[UNIT_TEXT_MAX];

    now = (struct latency_sample){.at_ns = clock_monotonic_ns()};
    for (uint32_t i = 0; i < b->options->threads; i++) {
        const struct bench_result *o = bench_worker_result(b->workers[i]);
        histogram_merge(&now.latency, &o->latency);
        errors += atomic_load(&o->errors);
    }
    last = now.latency;
    histogram_subtract(&last, &before->latency);
    fprintf(stderr, "\r%s  %3llu s  %9s  p50 %.3f ms  p99 %.3f ms", label,
            (unsigned long long)((now.at_ns - phase->start_at_ns) / second_ns),
            format_human_rate(
                (double)histogram_count(&last) * 1e9 / (double)(now.at_ns - before->at_ns), rate),
            (double)histogram_quantile(&last, 0.5) / 1e6,
            (double)histogram_quantile(&last, 0.99) / 1e6);
    if (errors > 0) fprintf(stderr, "  %llu errors", (unsigned long long)errors);
    fputs("\033[K", stderr);
    *before = now;
}

static void monitor_phase(struct bench *b, const char *label, struct bench_phase *phase)
{
    static struct latency_sample before;
    const struct timespec pause = {.tv_nsec = POLL_MS * 1000000};
    const bool shown = isatty(STDERR_FILENO) != 0;

    before = (struct latency_sample){.at_ns = phase->start_at_ns};
    while (atomic_load(&phase->n_workers_done) < b->options->threads) {
        if (sigtimedwait(&b->signals, NULL, &pause) > 0) {
            b->was_stopped = true;
            atomic_store(&phase->stop, true);
        }
        if (shown && clock_monotonic_ns() >= before.at_ns + second_ns)
            print_progress(b, label, phase, &before);
    }
    if (shown) fputs("\r\033[K", stderr);
}

/* Blocks SIGINT and SIGTERM, so that monitor_phase() can receive them and print the partial
 * results. Until this function is called for the first benchmark phase, Ctrl-C ends the
 * process as usual. */
static void block_stop_signals(sigset_t *signals)
{
    sigemptyset(signals);
    sigaddset(signals, SIGINT);
    sigaddset(signals, SIGTERM);
    sigprocmask(SIG_BLOCK, signals, NULL);
}

static void run_phase(struct bench *b, const char *label, struct bench_phase *phase,
                      struct bench_result *out)
{
    const uint32_t n = b->options->threads;

    block_stop_signals(&b->signals);
    for (uint32_t i = 0; i < n; i++)
        bench_worker_assign_phase(b->workers[i], phase);
    phase->start_at_ns = clock_monotonic_ns() + start_delay_ns;
    for (uint32_t i = 0; i < n; i++)
        bench_worker_start(b->workers[i]);
    monitor_phase(b, label, phase);
    for (uint32_t i = 0; i < n; i++) {
        bench_worker_join(b->workers[i]);
        if (out != NULL) bench_result_merge(out, bench_worker_result(b->workers[i]));
    }
}

static uint32_t fill_pipeline_depth(const struct bench_traffic *t)
{
    const size_t fit = FILL_BATCH_BYTES / traffic_request_bytes_max(t);

    return fit < 1 ? 1 : fit < FILL_PIPELINE ? (uint32_t)fit : FILL_PIPELINE;
}

static void run_fill_phase(struct bench *b, struct keyspace_measurement *m,
                           const struct bench_traffic *wanted)
{
    struct bench_phase phase = {.traffic = *wanted, .requests = wanted->keys};

    phase.traffic.commands = NULL;
    if (!mix_parse(BYTES_OF("set"), &phase.traffic.mix)) check(false);
    phase.traffic.distribution.kind = KEYS_SEQUENTIAL;
    phase.pipeline = fill_pipeline_depth(wanted);
    run_phase(b, "fill", &phase, &m->fill);
    m->was_filled = true;
}

static void benchmark_keyspace(struct bench *b, struct keyspace_measurement *m)
{
    const struct bench_options *p = b->options;
    struct bench_phase load = {
        .traffic = p->traffic, .pipeline = p->pipeline, .rate = p->rate, .open_loop = p->open_loop};

    if (p->n_keyspaces > 0)
        snprintf(load.traffic.prefix, sizeof load.traffic.prefix, "%s:", m->keyspace);
    if (p->fill) run_fill_phase(b, m, &load.traffic);
    struct bench_phase warmup = load;
    warmup.duration_ns = p->warmup_ns;
    load.duration_ns = p->duration_ns;
    load.requests = p->requests;
    if (p->warmup_ns > 0 && !b->was_stopped) run_phase(b, "warm-up", &warmup, NULL);
    if (!b->was_stopped) run_phase(b, m->keyspace != NULL ? m->keyspace : "load", &load, &m->load);
    m->was_stopped = b->was_stopped;
}

/* ---- running all keyspaces ---- */

static int open_all_connections(struct bench *b)
{
    char error[WORKER_ERROR_MAX];

    for (uint32_t i = 0; i < b->options->threads; i++)
        if (!bench_worker_connect(b->workers[i], error))
            return print_problem("cannot open all %u connections: %s", b->options->clients, error);
    return 0;
}

static void create_workers(struct bench *b)
{
    const struct bench_options *p = b->options;

    b->workers = calloc_or_exit(p->threads, sizeof(struct bench_worker *));
    for (uint32_t i = 0; i < p->threads; i++) {
        const uint32_t first = p->clients * i / p->threads, end = p->clients * (i + 1) / p->threads;
        b->workers[i] = bench_worker_new((struct connection_range){first, end - first, p->clients},
                                         b->servers, p->n_servers);
    }
}

static int benchmark_all_keyspaces(struct bench *b, uint32_t n)
{
    const struct bench_options *p = b->options;
    int code = 0;

    for (uint32_t i = 0; i < n && code == 0 && !b->was_stopped; i++) {
        struct keyspace_measurement *m = &b->measurements[i];
        m->keyspace = p->n_keyspaces > 0 ? p->keyspaces[i] : NULL;
        code = fetch_keyspace_policy(p, m);
        if (code == 0) code = open_all_connections(b);
        if (code != 0) break;
        benchmark_keyspace(b, m);
        b->n_done++;
    }
    if (b->n_done > 0)
        (p->json ? bench_report_print_json : bench_report_print_text)(p, b->measurements,
                                                                      b->n_done);
    for (uint32_t i = 0; i < b->n_done; i++)
        if (atomic_load(&b->measurements[i].load.errors) +
                atomic_load(&b->measurements[i].fill.errors) >
            0)
            code = 1;
    return code;
}

int command_bench(int n, const char *const *args)
{
    static struct bench_options options;
    static struct bench b;

    if (print_help_if_requested(bench_help, n, args)) return 0;
    int code = bench_options_parse(&options, n, args);
    if (code != 0) return code;
    b.options = &options;
    code = prepare_benchmark(&b);
    if (code != 0) return code;

    const uint32_t n_measurements = options.n_keyspaces > 0 ? options.n_keyspaces : 1;
    b.measurements = calloc_or_exit(n_measurements, sizeof *b.measurements);
    create_workers(&b);
    code = benchmark_all_keyspaces(&b, n_measurements);
    for (uint32_t i = 0; i < options.threads; i++)
        bench_worker_free(b.workers[i]);
    for (uint32_t i = 0; i < n_measurements; i++)
        owned_reply_free(&b.measurements[i].policy);
    free(b.workers);
    free(b.measurements);
    return code;
}
