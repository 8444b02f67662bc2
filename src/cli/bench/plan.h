/* SPDX-License-Identifier: Apache-2.0 */
/* plan - what `sennit bench` is asked to do. */
#pragma once

#include "cli/bench/requests.h"
#include "cli/cli.h"

enum { PLAN_SERVERS_MAX = 64, PLAN_KEYSPACES_MAX = 64, PLAN_CLIENTS_MAX = 10000 };

struct plan {
    struct endpoint servers[PLAN_SERVERS_MAX];
    uint32_t n_servers;
    struct secret password;
    char keyspaces[PLAN_KEYSPACES_MAX][CONFIG_NAME_MAX + 1];
    uint32_t n_keyspaces; /* 0: none was named, and keys have no prefix */
    uint32_t threads, clients, pipeline;
    uint64_t rate;                /* requests a second; 0: as many as go */
    uint64_t requests, length_ns; /* one of them is 0 */
    uint64_t warmup_ns;
    struct traffic traffic; /* without a prefix */
    bool open_loop, fill, histogram, json, coloured;
};

/* 0, or 2: it is wrong, which has been told. */
int plan_read(struct plan *p, int n, const char *const *args);
extern const char plan_help[];
