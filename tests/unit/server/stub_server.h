/* SPDX-License-Identifier: Apache-2.0 */
/* A partial server for tests. It runs the real client connections (client/client.c) and
 * pending replies (route/pending_reply.c), and replaces the other modules with stubs. The
 * stubs echo commands and record the server's actions. The test decides when a reply
 * condition is met, by setting `term` and `applied`. */
#pragma once

#include "peer/clock_sync.h"
#include "route/stats/report.h"
#include "script/cache.h"
#include "server/module_states.h"
#include "server/server.h"

enum { STUB_SERVER_ACTIONS_MAX = 4096 };

struct stub_server {
    struct mem mem;
    struct server s;
    struct script_cache scripts;
    struct module_states modules;
    struct group_state gs;
    struct server_action actions[STUB_SERVER_ACTIONS_MAX];
    uint32_t n_actions;
    /* The simulated shard's term and applied index. A reply condition is lost if its term
     * differs, and met if its index has been applied. */
    struct term term;
    struct log_index applied;
    /* The number of calls of request_on_condition_result(), and the request and error code
     * of the last call. */
    uint32_t n_results;
    struct request *result_request;
    enum error_code result;
    /* Total size of the replies whose popped elements were pushed back. */
    size_t pushed_back_bytes;
    uint32_t n_commands;
    /* The next command gets no reply. Its pending reply is stored in `held_reply` for the test to
     * complete. */
    bool hold_next_reply;
    struct pending_reply *held_reply;
};

extern struct stub_server *stub_server; /* The server of the running test, for use by the stubs. */

/* Returns a new partial server without clients, and stores it in the global `stub_server`. */
struct stub_server *stub_server_new(void);
/* Frees the server and asserts that no memory has leaked. */
void stub_server_free(struct stub_server *h);
/* Ends an event loop iteration and performs the server's SEND actions. At most `send_bytes_max`
 * bytes of each SEND are accepted and appended to `out`. Returns the result of
 * clients_end_iteration(). */
bool stub_server_end_iteration(struct stub_server *h, struct buf *out, size_t send_bytes_max);
/* Opens a client connection with id `conn` and returns the client. */
struct client *stub_server_open_client(struct stub_server *h, uint64_t conn);
/* Delivers `data` as input on connection `conn`. */
void stub_server_input(struct stub_server *h, uint64_t conn, struct bytes data);
/* Returns the number of actions of this kind since the start of the last
 * stub_server_end_iteration(). */
uint32_t stub_server_count_actions(const struct stub_server *h, enum server_action_kind kind);
