/* SPDX-License-Identifier: Apache-2.0 */
/* A partial server for tests. It runs the real client connections (client/client.c) and
 * pending replies (route/pending_reply.c), and replaces the other modules with stubs. The
 * stubs echo commands and record the server's actions. The test decides when a reply
 * condition is met, by setting `term` and `applied`. */
#pragma once

#include "peer/clocks.h"
#include "route/stats/report.h"
#include "script/cache.h"
#include "server/rooms.h"
#include "server/server.h"

enum { HALF_ACTIONS_MAX = 4096 };

struct half {
    struct mem mem;
    struct server s;
    struct script_cache scripts;
    struct rooms rooms;
    struct group_state gs;
    struct server_action actions[HALF_ACTIONS_MAX];
    uint32_t n_actions;
    /* The simulated shard's term and applied index. A reply condition is lost if its term
     * differs, and met if its index has been applied. */
    struct term term;
    struct log_index applied;
    /* The number of calls of request_on_condition_result(), and the request and error code
     * of the last call. */
    uint32_t n_results;
    struct request *result_of;
    enum error_code result;
    /* Total size of the replies whose popped elements were pushed back. */
    size_t put_back;
    uint32_t n_commands;
    /* The next command gets no reply. Its pending reply is stored in `held` for the test
     * to complete. */
    bool hold;
    struct pending_reply *held;
};

extern struct half *half; /* The server of the running test, for use by the stubs. */

/* Returns a new partial server without clients, and sets `half` to it. */
struct half *half_new(void);
/* Frees the server and asserts that no memory has leaked. */
void half_free(struct half *h);
/* Ends an event loop iteration and performs the server's SEND actions. At most `most`
 * bytes of each SEND are accepted and appended to `out`. Returns the result of
 * clients_end_iteration(). */
bool half_turn(struct half *h, struct buf *out, size_t most);
/* Opens a client connection with id `conn` and returns the client. */
struct client *half_client(struct half *h, uint64_t conn);
/* Delivers `data` as input on connection `conn`. */
void half_data(struct half *h, uint64_t conn, struct bytes data);
/* Returns the number of actions of this kind since the start of the last half_turn(). */
uint32_t half_count(const struct half *h, enum server_action_kind kind);
