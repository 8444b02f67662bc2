/* SPDX-License-Identifier: Apache-2.0 */
/* The plan of a benchmark: the parsed and validated options of `sennit bench`. */
#pragma once

#include "cli/bench/requests.h"
#include "cli/cli.h"

enum { PLAN_SERVERS_MAX = 64, PLAN_KEYSPACES_MAX = 64, PLAN_CLIENTS_MAX = 10000 };

struct plan {
    struct endpoint servers[PLAN_SERVERS_MAX];
    uint32_t n_servers;
    const struct credentials *credentials;
    char keyspaces[PLAN_KEYSPACES_MAX][CONFIG_NAME_MAX + 1];
    uint32_t n_keyspaces; /* Number of --keyspace names. With 0, keys have no prefix. */
    uint32_t threads, clients, pipeline;
    uint64_t rate; /* Target requests per second, or 0 for unlimited. */
    /* The measurement ends after `requests` requests or after `length_ns` nanoseconds.
     * The limit that is not used is 0. */
    uint64_t requests, length_ns;
    uint64_t warmup_ns;
    struct traffic traffic; /* The request pattern, without a keyspace prefix. */
    bool open_loop, fill, histogram, json, coloured;
};

/* Parses the command line into *p. Returns 0, or 2 after printing a usage error. */
int plan_read(struct plan *p, int n, const char *const *args);
extern const char plan_help[];
