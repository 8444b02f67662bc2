/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and validates the options of `sennit bench`, and holds its help text. */
#include "cli/bench/options.h"

#include "base/text.h"
#include "cli/address_list.h"

const char bench_help[] =
    "usage: sennit bench [options]\n"
    "\n"
    "  Measures the throughput and latency of any server that speaks the Redis\n"
    "  protocol, at maximum load or at a fixed rate. Defaults are in parentheses.\n"
    "\n"
    "  --mix OPERATION[=N],...  get, set, incr or del, each with weight N (set)\n"
    "  --commands TEXT          send these commands as each request, instead of --mix:\n"
    "                           'MULTI; INCR {a}__key__; SET {b}__key__ __data__; EXEC'\n"
    "                           'ZADD board __number__ __key__'\n"
    "                           'ZRANGE board __number__ __number_plus_9__'\n"
    "                           __key__ is a key, __data__ a value, and __number__ a\n"
    "                           random number below --keys\n"
    "  --keys N                 number of keys, from key:000000000000 (1000000)\n"
    "  --keyspace NAME,...      prefix keys with NAME:; measure each keyspace in turn\n"
    "  --distribution HOW       uniform, sequential or zipf[:THETA] (uniform; 0.99)\n"
    "  --value BYTES            value size, or a range MIN-MAX (100)\n"
    "  --fill                   write each key once before measuring\n"
    "\n"
    "  --clients N              total number of connections (50)\n"
    "  --threads N              number of benchmark threads (1)\n"
    "  --pipeline N             requests that a connection sends together (1)\n"
    "  --rate N                 total requests per second, evenly spaced; latency is\n"
    "                           measured from each request's scheduled time\n"
    "  --open-loop              with --rate: a connection sends each request when it is\n"
    "                           due, without waiting for earlier replies\n"
    "  --seconds TIME           duration, such as 10, 500ms or 2m (10)\n"
    "  --requests N             number of requests, instead of --seconds\n"
    "  --warmup TIME            duration of unmeasured load before the test (0)\n"
    "\n"
    "  --histogram              print a latency histogram\n"
    "  --json                   print a JSON array with one object per keyspace\n"
    /* clang-format off */
    HELP_COLOR
    "  --server HOST:PORT,...   servers to spread the connections over (127.0.0.1:6379)\n"
    HELP_PROFILE
    HELP_CREDENTIALS
    /* clang-format on */
    "\n"
    "  A broken connection is reopened, and its pending requests count as errors.\n"
    "  Ctrl-C stops early and prints the results so far. Exit code 1 means errors.\n"
    "\n"
    "examples: compare keyspaces; measure latency at a fixed rate; find the maximum "
    "rate\n"
    "  sennit bench --keyspace cache,orders,bank --seconds 5\n"
    "  sennit bench --fill --mix get=95,set=5 --distribution zipf --rate 5000 "
    "--histogram\n"
    "  sennit bench --threads 2 --pipeline 16 --json | jq '.[].rate'\n";

enum {
    THREADS_MAX = 128,
    PIPELINE_MAX = 10000,
    VALUE_MAX = 512 << 20, /* The largest value that servers accept. */
};
static const uint64_t rate_max = 100000000, requests_max = UINT64_C(1) << 53,
                      keys_max = 1000000000000, duration_max_ns = 365 * 86400000000000,
                      unsent_bytes_max = UINT64_C(2) << 30;

/* The unparsed text of each option that takes a value. */
struct raw_options {
    const char *mix, *commands, *keys, *distribution, *value, *clients, *threads, *pipeline, *rate,
        *seconds, *requests, *warmup, *color;
    struct arg_list keyspaces, servers;
};

/* ---- single values ---- */

static int parse_u64_option(const char *name, const char *text, uint64_t max, uint64_t *out)
{
    int64_t v;

    if (text == NULL) return 0;
    if (!parse_i64(bytes_of_str(text), &v) || v < 1 || (uint64_t)v > max)
        return usage_error("bench: %s must be a number from 1 to %llu, not '%s'", name,
                           (unsigned long long)max, text);
    *out = (uint64_t)v;
    return 0;
}

static int parse_u32_option(const char *name, const char *text, uint32_t max, uint32_t *out)
{
    uint64_t v = *out;
    const int rc = parse_u64_option(name, text, max, &v);

    *out = (uint32_t)v;
    return rc;
}

static int parse_duration_option(const char *name, const char *text, uint64_t *out_ns)
{
    if (text == NULL) return 0;
    if (parse_duration(bytes_of_str(text), out_ns) && *out_ns <= duration_max_ns) return 0;
    return usage_error("bench: %s must be a time such as 10, 500ms or 2m, not '%s'", name, text);
}

static int parse_value_size_option(const char *text, struct bench_traffic *t)
{
    if (text == NULL) return 0;
    struct bytes max_text = bytes_of_str(text), min_text = max_text;
    uint64_t min, max;

    (void)bytes_pop_until(&max_text, '-', &min_text);
    if (!parse_size(min_text, &min) || !parse_size(max_text, &max) || max < min || max > VALUE_MAX)
        return usage_error("bench: --value must be a size of at most %d bytes, or a "
                           "range such as 100-2000, not '%s'",
                           VALUE_MAX, text);
    t->value_min = min;
    t->value_max = max;
    return 0;
}

/* ---- lists ---- */

/* Calls `add_item` for each item of each comma-separated list. Stops at the first nonzero result
 * and returns that result. */
static int for_each_list_item(struct bench_options *p, const struct arg_list *lists,
                              int (*add_item)(struct bench_options *p, struct bytes word))
{
    for (int i = 0; i < lists->n; i++) {
        const char *at = lists->items[i];
        for (bool last = false; !last;) {
            const size_t len = strcspn(at, ",");
            const int rc = add_item(p, (struct bytes){(const uint8_t *)at, len});
            if (rc != 0) return rc;
            last = at[len] == 0;
            at += len + 1;
        }
    }
    return 0;
}

static int add_server_option(struct bench_options *p, struct bytes word)
{
    if (p->connection.addresses.n == BENCH_SERVERS_MAX)
        return usage_error("bench: at most %d servers", BENCH_SERVERS_MAX);
    const char *problem = address_list_add(&p->connection.addresses, word);
    return problem == NULL ? 0 : usage_error("--server %s", problem);
}

static int add_keyspace_option(struct bench_options *p, struct bytes word)
{
    if (p->n_keyspaces == BENCH_KEYSPACES_MAX)
        return usage_error("bench: at most %d keyspaces", BENCH_KEYSPACES_MAX);
    if (word.len == 0 || word.len > CONFIG_NAME_MAX || memchr(word.at, ':', word.len))
        return usage_error(
            "bench: --keyspace takes names of at most %d bytes without ':', not '%.*s'",
            CONFIG_NAME_MAX, BYTES_ARGS(word));
    memcpy(p->keyspaces[p->n_keyspaces++], word.at, word.len);
    return 0;
}

/* ---- all options ---- */

static int parse_traffic_options(struct bench_traffic *t, const struct raw_options *raw)
{
    t->commands = raw->commands;
    if (raw->commands != NULL && raw->mix != NULL)
        return usage_error("bench: use --mix or --commands, not both");
    if (raw->commands != NULL && count_request_commands(raw->commands) == 0)
        return usage_error(
            "bench: --commands must be non-empty commands separated by ';', not '%s'",
            raw->commands);
    if (!mix_parse(bytes_of_str(raw->mix != NULL ? raw->mix : "set"), &t->mix))
        return usage_error("bench: --mix must list operations from %s, each at most "
                           "once, such as get=95,set=5, not '%s'",
                           mix_operation_names, raw->mix);
    if (raw->distribution != NULL &&
        !distribution_parse(bytes_of_str(raw->distribution), &t->distribution))
        return usage_error("bench: --distribution must be uniform, sequential, zipf, or "
                           "zipf:THETA with THETA at most %d, not '%s'",
                           DISTRIBUTION_THETA_MAX, raw->distribution);
    const int rc = parse_u64_option("--keys", raw->keys, keys_max, &t->keys);
    return rc != 0 ? rc : parse_value_size_option(raw->value, t);
}

static int parse_load_options(struct bench_options *p, const struct raw_options *raw)
{
    int rc = parse_u32_option("--clients", raw->clients, BENCH_CLIENTS_MAX, &p->clients);

    if (rc == 0) rc = parse_u32_option("--threads", raw->threads, THREADS_MAX, &p->threads);
    if (rc == 0) rc = parse_u32_option("--pipeline", raw->pipeline, PIPELINE_MAX, &p->pipeline);
    if (rc == 0) rc = parse_u64_option("--rate", raw->rate, rate_max, &p->rate);
    if (rc == 0) rc = parse_u64_option("--requests", raw->requests, requests_max, &p->requests);
    if (rc == 0) rc = parse_duration_option("--seconds", raw->seconds, &p->duration_ns);
    if (rc == 0) rc = parse_duration_option("--warmup", raw->warmup, &p->warmup_ns);
    return rc;
}

static int check_option_combinations(struct bench_options *p, const struct raw_options *raw)
{
    if (raw->requests != NULL && raw->seconds != NULL)
        return usage_error("bench: use --seconds or --requests, not both");
    if (raw->requests != NULL)
        p->duration_ns = 0;
    else if (p->duration_ns == 0)
        return usage_error("bench: --seconds must be more than 0");
    if (p->open_loop && p->rate == 0) return usage_error("bench: --open-loop needs --rate");
    if (p->open_loop && raw->pipeline != NULL)
        return usage_error("bench: --open-loop cannot be combined with --pipeline");
    if (p->threads > p->clients)
        return usage_error("bench: %u threads need at least as many --clients", p->threads);
    if (p->histogram && p->json)
        return usage_error("bench: --histogram cannot be combined with --json");
    /* Limit memory use. Bytes that a socket does not accept are buffered, in the worst
     * case a full pipeline for every connection. */
    if (traffic_request_bytes_max(&p->traffic) * p->pipeline * p->clients > unsent_bytes_max)
        return usage_error("bench: value size x --pipeline x --clients must be at most "
                           "%llu GB; reduce one of them",
                           (unsigned long long)(unsent_bytes_max >> 30));
    return 0;
}

/* Fills p->servers. The connections are spread over the addresses of --server. The addresses of a
 * profile are alternatives, so the benchmark uses the first one that replies. */
static int load_servers(struct bench_options *p, const struct raw_options *raw)
{
    const struct address_list *addresses = &p->connection.addresses;
    const uint32_t n_given = addresses->n;
    struct cli_target target;
    struct resp_client client;

    if (n_given > 0) p->connection.server = raw->servers.items[0];
    if (connection_load(&p->connection, &target) != 0) return 2;
    p->credentials = target.credentials;
    if (n_given == 0 && !target_choose_server(&target, &client))
        return print_problem("%s", client.error);
    p->servers[p->n_servers++] = target.server;
    for (; p->n_servers < n_given; p->n_servers++)
        p->servers[p->n_servers] = addresses->at[p->n_servers];
    return 0;
}

int bench_options_parse(struct bench_options *p, int n, const char *const *args)
{
    struct raw_options raw = {.mix = NULL};
    const char *const number = "a number", *const time = "a time";
    const struct cli_option options[] = {
        {"--mix", .value = &raw.mix, .value_hint = "operations, such as get=95,set=5"},
        {"--commands", .value = &raw.commands, .value_hint = "commands, such as 'GET __key__'"},
        {"--keys", .value = &raw.keys, .value_hint = number},
        {"--keyspace", .values = &raw.keyspaces, .value_hint = "a name"},
        {"--distribution", .value = &raw.distribution, .value_hint = "uniform, zipf or sequential"},
        {"--value", .value = &raw.value, .value_hint = number},
        {"--fill", .flag = &p->fill},
        {"--clients", .value = &raw.clients, .value_hint = number},
        {"--threads", .value = &raw.threads, .value_hint = number},
        {"--pipeline", .value = &raw.pipeline, .value_hint = number},
        {"--rate", .value = &raw.rate, .value_hint = number},
        {"--open-loop", .flag = &p->open_loop},
        {"--seconds", .value = &raw.seconds, .value_hint = time},
        {"--requests", .value = &raw.requests, .value_hint = number},
        {"--warmup", .value = &raw.warmup, .value_hint = time},
        {"--histogram", .flag = &p->histogram},
        {"--json", .flag = &p->json},
        {"--color", .value = &raw.color, .value_hint = "auto, always or never"},
        {"--server", .values = &raw.servers, .value_hint = "HOST:PORT"},
        CONNECTION_OPTIONS(&p->connection),
        {0}};
    struct arg_list words;

    *p = (struct bench_options){.threads = 1,
                                .clients = 50,
                                .pipeline = 1,
                                .duration_ns = 10000000000,
                                .traffic = {.distribution = {.kind = KEYS_UNIFORM},
                                            .keys = 1000000,
                                            .value_min = 100,
                                            .value_max = 100}};
    int rc = cli_parse_args("bench", options, NULL, n, args, &words);
    if (rc == 0 && words.n > 0) rc = report_unknown_flag("bench", words.items[0], NULL, 0);
    if (rc == 0) rc = parse_traffic_options(&p->traffic, &raw);
    if (rc == 0) rc = parse_load_options(p, &raw);
    if (rc == 0) rc = check_option_combinations(p, &raw);
    if (rc == 0) rc = for_each_list_item(p, &raw.keyspaces, add_keyspace_option);
    if (rc == 0) rc = for_each_list_item(p, &raw.servers, add_server_option);
    if (rc == 0) rc = parse_color_option("bench", raw.color, &p->coloured);
    return rc == 0 ? load_servers(p, &raw) : rc;
}
