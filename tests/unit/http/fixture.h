/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the HTTP module for the unit test and the fuzz target. The fixture plays the host, and
 * replaces the functions of src/admin that produce metrics and status. */
#pragma once

#include "context/context.h"
#include "http/http.h"

enum { HTTP_FIXTURE_CONNECTIONS = 2 * HTTP_CONNECTIONS_MAX };

struct http_fixture_conn {
    struct buf received;
    bool is_closed, is_paused;
    bool never_reads; /* The socket accepts no output. */
};

struct http_fixture {
    struct server s;
    struct mem mem;
    struct http_fixture_conn connections[HTTP_FIXTURE_CONNECTIONS]; /* Indexed by connection id. */
    size_t send_bytes_max; /* How much of each send a socket accepts. */
    size_t metrics_bytes;
    uint64_t metrics_cost_ns; /* How far each scrape advances the clock. */
    uint64_t busy_ns;         /* Time that the current iteration has taken. */
    bool status_waits;
    uint32_t n_scrapes, n_open_status, n_logged;
    const char *not_ready_reason;
    struct meta_keyspace up, down;
};

/* Returns a running server named db.example with the keyspaces "up" and "down". */
struct http_fixture *http_fixture_new(const char *password);
/* Frees the fixture, and checks that nothing has leaked. */
void http_fixture_free(struct http_fixture *r);
/* Opens a trusted connection. */
void http_fixture_open_conn(struct http_fixture *r, uint64_t id);
/* Delivers input, even if the connection is paused. */
void http_fixture_input(struct http_fixture *r, uint64_t id, struct bytes data);
/* Advances the time by `ms`, ends an iteration and performs its actions. Returns whether
 * any output was accepted. */
bool http_fixture_iterate(struct http_fixture *r, uint64_t ms);
