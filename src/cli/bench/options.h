/* SPDX-License-Identifier: Apache-2.0 */
/* The parsed and validated options of `sennit bench`. */
#pragma once

#include "cli/bench/requests.h"
#include "cli/cli.h"
#include "cli/connection.h"

enum { BENCH_SERVERS_MAX = 64, BENCH_KEYSPACES_MAX = 64, BENCH_CLIENTS_MAX = 10000 };

struct bench_options {
    struct connection connection;
    struct endpoint servers[BENCH_SERVERS_MAX];
    uint32_t n_servers;
    const struct cli_credentials *credentials;
    char keyspaces[BENCH_KEYSPACES_MAX][CONFIG_NAME_MAX + 1];
    uint32_t n_keyspaces; /* Number of --keyspace names. With 0, keys have no prefix. */
    uint32_t threads, clients, pipeline;
    uint64_t rate; /* Target requests per second, or 0 for unlimited. */
    /* The measurement ends after `requests` requests or after `duration_ns` nanoseconds.
     * The limit that is not used is 0. */
    uint64_t requests, duration_ns;
    uint64_t warmup_ns;
    struct bench_traffic traffic; /* The request pattern, without a keyspace prefix. */
    bool open_loop, fill, histogram, json, coloured;
};

/* Parses the command line into *p. Returns 0, or an exit code after printing an error. */
int bench_options_parse(struct bench_options *p, int n, const char *const *args);
extern const char bench_help[];
