/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and validates the options of `sennit bench`, and holds its help text. */
#include "cli/bench/plan.h"

#include <stdio.h>

#include "base/text.h"

const char plan_help[] =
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
                      keys_max = 1000000000000, length_max_ns = 365 * 86400000000000,
                      unsent_max = UINT64_C(2) << 30;

/* The unparsed text of each option that takes a value. */
struct raw_options {
    const char *mix, *commands, *keys, *distribution, *value, *clients, *threads, *pipeline, *rate,
        *seconds, *requests, *warmup, *color;
    struct words keyspaces, servers;
};

/* ---- single values ---- */

static int read_number(const char *name, const char *text, uint64_t max, uint64_t *out)
{
    int64_t v;

    if (text == NULL) return 0;
    if (!parse_i64(bytes_of_str(text), &v) || v < 1 || (uint64_t)v > max)
        return usage_error("bench: %s must be a number from 1 to %llu, not '%s'", name,
                           (unsigned long long)max, text);
    *out = (uint64_t)v;
    return 0;
}

static int read_count(const char *name, const char *text, uint32_t max, uint32_t *out)
{
    uint64_t v = *out;
    const int wrong = read_number(name, text, max, &v);

    *out = (uint32_t)v;
    return wrong;
}

static int read_time(const char *name, const char *text, uint64_t *out_ns)
{
    if (text == NULL) return 0;
    if (parse_duration(bytes_of_str(text), out_ns) && *out_ns <= length_max_ns) return 0;
    return usage_error("bench: %s must be a time such as 10, 500ms or 2m, not '%s'", name, text);
}

static int read_value(const char *text, struct traffic *t)
{
    if (text == NULL) return 0;
    const struct bytes all = bytes_of_str(text);
    const uint8_t *dash = memchr(all.at, '-', all.len);
    const size_t min_len = dash != NULL ? (size_t)(dash - all.at) : all.len;
    const struct bytes max_text = dash != NULL ? (struct bytes){dash + 1, all.len - min_len - 1}
                                               : all;
    int64_t min, max;

    if (!parse_i64((struct bytes){all.at, min_len}, &min) || !parse_i64(max_text, &max) ||
        min < 0 || max < min || max > VALUE_MAX)
        return usage_error("bench: --value must be a size of at most %d bytes, or a "
                           "range such as 100-2000, not '%s'",
                           VALUE_MAX, text);
    t->value_min = (uint64_t)min;
    t->value_max = (uint64_t)max;
    return 0;
}

/* ---- lists ---- */

/* Calls `take` for each item of each comma-separated list. Stops at the first nonzero
 * result and returns that result. */
static int each_word(struct plan *p, const struct words *lists,
                     int (*take)(struct plan *p, struct bytes word))
{
    for (int i = 0; i < lists->n; i++) {
        const char *at = lists->all[i];
        for (bool last = false; !last;) {
            const size_t len = strcspn(at, ",");
            const int wrong = take(p, (struct bytes){(const uint8_t *)at, len});
            if (wrong != 0) return wrong;
            last = at[len] == 0;
            at += len + 1;
        }
    }
    return 0;
}

static int take_server(struct plan *p, struct bytes word)
{
    if (p->n_servers == PLAN_SERVERS_MAX)
        return usage_error("bench: at most %d servers", PLAN_SERVERS_MAX);
    return read_server_address(word, &p->servers[p->n_servers++]);
}

static int take_keyspace(struct plan *p, struct bytes word)
{
    if (p->n_keyspaces == PLAN_KEYSPACES_MAX)
        return usage_error("bench: at most %d keyspaces", PLAN_KEYSPACES_MAX);
    if (word.len == 0 || word.len > CONFIG_NAME_MAX || memchr(word.at, ':', word.len))
        return usage_error(
            "bench: --keyspace takes names of at most %d bytes without ':', not '%.*s'",
            CONFIG_NAME_MAX, (int)word.len, (const char *)word.at);
    memcpy(p->keyspaces[p->n_keyspaces++], word.at, word.len);
    return 0;
}

/* ---- the whole plan ---- */

static int read_traffic(struct traffic *t, const struct raw_options *w)
{
    t->commands = w->commands;
    if (w->commands != NULL && w->mix != NULL)
        return usage_error("bench: use --mix or --commands, not both");
    if (w->commands != NULL && commands_count(w->commands) == 0)
        return usage_error(
            "bench: --commands must be non-empty commands separated by ';', not '%s'", w->commands);
    if (!mix_parse(bytes_of_str(w->mix != NULL ? w->mix : "set"), &t->mix))
        return usage_error("bench: --mix must list operations from %s, each at most "
                           "once, such as get=95,set=5, not '%s'",
                           mix_names, w->mix);
    if (w->distribution != NULL &&
        !distribution_parse(bytes_of_str(w->distribution), &t->distribution))
        return usage_error("bench: --distribution must be uniform, sequential, zipf, or "
                           "zipf:THETA with THETA at most %d, not '%s'",
                           DISTRIBUTION_THETA_MAX, w->distribution);
    const int wrong = read_number("--keys", w->keys, keys_max, &t->keys);
    return wrong != 0 ? wrong : read_value(w->value, t);
}

static int read_load(struct plan *p, const struct raw_options *w)
{
    int wrong = read_count("--clients", w->clients, PLAN_CLIENTS_MAX, &p->clients);

    if (wrong == 0) wrong = read_count("--threads", w->threads, THREADS_MAX, &p->threads);
    if (wrong == 0) wrong = read_count("--pipeline", w->pipeline, PIPELINE_MAX, &p->pipeline);
    if (wrong == 0) wrong = read_number("--rate", w->rate, rate_max, &p->rate);
    if (wrong == 0) wrong = read_number("--requests", w->requests, requests_max, &p->requests);
    if (wrong == 0) wrong = read_time("--seconds", w->seconds, &p->length_ns);
    if (wrong == 0) wrong = read_time("--warmup", w->warmup, &p->warmup_ns);
    return wrong;
}

static int check_together(struct plan *p, const struct raw_options *w)
{
    if (w->requests != NULL && w->seconds != NULL)
        return usage_error("bench: use --seconds or --requests, not both");
    if (w->requests != NULL)
        p->length_ns = 0;
    else if (p->length_ns == 0)
        return usage_error("bench: --seconds must be more than 0");
    if (p->open_loop && p->rate == 0) return usage_error("bench: --open-loop needs --rate");
    if (p->open_loop && w->pipeline != NULL)
        return usage_error("bench: --open-loop cannot be combined with --pipeline");
    if (p->threads > p->clients)
        return usage_error("bench: %u threads need at least as many --clients", p->threads);
    if (p->histogram && p->json)
        return usage_error("bench: --histogram cannot be combined with --json");
    /* Limit memory use. Bytes that a socket does not accept are buffered, in the worst
     * case a full pipeline for every connection. */
    if (traffic_request_max(&p->traffic) * p->pipeline * p->clients > unsent_max)
        return usage_error("bench: value size x --pipeline x --clients must be at most "
                           "%llu GB; reduce one of them",
                           (unsigned long long)(unsent_max >> 30));
    return 0;
}

int plan_read(struct plan *p, int n, const char *const *args)
{
    struct raw_options w = {.mix = NULL};
    const char *const number = "a number", *const time = "a time";
    const struct option options[] = {
        {"--mix", .value = &w.mix, .wants = "operations, such as get=95,set=5"},
        {"--commands", .value = &w.commands, .wants = "commands, such as 'GET __key__'"},
        {"--keys", .value = &w.keys, .wants = number},
        {"--keyspace", .values = &w.keyspaces, .wants = "a name"},
        {"--distribution", .value = &w.distribution, .wants = "uniform, zipf or sequential"},
        {"--value", .value = &w.value, .wants = number},
        {"--fill", .set = &p->fill},
        {"--clients", .value = &w.clients, .wants = number},
        {"--threads", .value = &w.threads, .wants = number},
        {"--pipeline", .value = &w.pipeline, .wants = number},
        {"--rate", .value = &w.rate, .wants = number},
        {"--open-loop", .set = &p->open_loop},
        {"--seconds", .value = &w.seconds, .wants = time},
        {"--requests", .value = &w.requests, .wants = number},
        {"--warmup", .value = &w.warmup, .wants = time},
        {"--histogram", .set = &p->histogram},
        {"--json", .set = &p->json},
        {"--color", .value = &w.color, .wants = "auto, always or never"},
        {"--server", .values = &w.servers, .wants = "HOST:PORT"}};
    struct target target = target_default();
    const struct grammar grammar = {"bench", options, sizeof options / sizeof *options, &target};
    struct words words;

    *p = (struct plan){.threads = 1,
                       .clients = 50,
                       .pipeline = 1,
                       .length_ns = 10000000000,
                       .traffic = {.distribution = {.order = KEYS_UNIFORM},
                                   .keys = 1000000,
                                   .value_min = 100,
                                   .value_max = 100}};
    int wrong = read_words(&grammar, n, args, &words);
    if (wrong == 0 && words.n > 0) wrong = unknown_flag("bench", words.all[0], NULL, 0);
    if (wrong == 0) wrong = read_traffic(&p->traffic, &w);
    if (wrong == 0) wrong = read_load(p, &w);
    if (wrong == 0) wrong = check_together(p, &w);
    if (wrong == 0) wrong = each_word(p, &w.keyspaces, take_keyspace);
    if (wrong == 0) wrong = each_word(p, &w.servers, take_server);
    if (wrong == 0) wrong = color_choose("bench", w.color, &p->coloured);
    if (p->n_servers == 0) p->servers[p->n_servers++] = target.server;
    p->credentials = target.credentials;
    return wrong;
}
