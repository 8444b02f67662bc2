/* SPDX-License-Identifier: Apache-2.0 */
/* One complete server on an in-memory disk and storage engine. A test plays the other servers. */
#pragma once

#include "unit.h"

#include "meta/meta.h"
#include "server/server.h"
#include "shard/shard.h"
#include "store/disk/kv_memory.h"
#include "wire/frame.h"

enum { FILES_MAX = 16, CONNS_MAX = 256 };

struct fixture {
    /* Allocators for the server, and for the storage engine and test buffers, which
     * outlive a server restart. */
    struct mem mem, test_mem;
    struct kv_memory *kv;
    struct server *server;
    struct instant now;
    struct {
        uint8_t *at;
        uint64_t length;
    } files[FILES_MAX];
    bool ready;
    bool may_exit; /* The test expects the server to exit. */
    char exit_message[300];
    struct buf sent[CONNS_MAX]; /* Bytes that the server has sent, by connection id. */
    bool closed[CONNS_MAX];
    bool has_busy_notice[CONNS_MAX];
    size_t keepalive_bytes[CONNS_MAX];
    struct conn_id dialed;  /* The connection that the server dialed most recently. */
    char last_warning[400]; /* The last warning or error that the server logged. */
};

void mac_for_test(struct bytes secret, struct bytes message, uint8_t out[32]);
/* Ends one event loop iteration and performs the server's actions. Their results are
 * processed only when the test calls this function again. */
void run_iteration(struct fixture *fx);
void run_for_ms(struct fixture *fx, uint32_t ms);
/* Starts the server on the existing disk contents. `feature` is the highest feature level
 * that the server supports, or 0 for the level of this build. */
void start_server(struct fixture *fx, const char *secret, uint32_t feature);
void stop_server(struct fixture *fx);
struct fixture *fixture_new_at_level(const char *secret, uint32_t feature);
struct fixture *fixture_new(const char *secret);
void fixture_free(struct fixture *fx);
void deliver_bytes(struct fixture *fx, uint64_t conn, struct bytes bytes);
struct frame make_header(const struct fixture *fx, enum frame_kind kind);
void deliver_frame(struct fixture *fx, uint64_t conn, const struct frame *head, struct bytes body);
void deliver_hello(struct fixture *fx, uint64_t conn, const struct frame *head, bool has_secret,
                   uint32_t feature);
void connect_with_hello_at_level(struct fixture *fx, uint64_t conn, const struct frame *head,
                                 bool has_secret, uint32_t feature);
void connect_with_hello(struct fixture *fx, uint64_t conn, const struct frame *head,
                        bool has_secret);
/* Finds frame number `nth` (from 0) of this kind among the frames that the server has
 * sent on `conn`. Returns false if there is none. `out` points into the test's buffer,
 * and the frame is not consumed. */
bool find_sent_frame(const struct fixture *fx, uint64_t conn, enum frame_kind kind, uint32_t nth,
                     struct frame *out);
void expect_refused(struct fixture *fx, uint64_t conn, const char *why);
void connect_as_peer(struct fixture *fx, uint64_t conn);
struct shard *data_shard(const struct fixture *fx);
struct group_id data_group(const struct fixture *fx);
void deliver_append(struct fixture *fx, uint64_t conn, const struct frame *head,
                    uint64_t incarnation, struct term term);
/* Asks to join the cluster as a server with this feature level. Returns whether the
 * request was accepted, and copies the reply's message to `text`. */
bool try_join(struct fixture *fx, uint64_t conn, uint32_t feature, char text[300]);
void client_sends(struct fixture *fx, uint64_t conn, const char *text);
bool output_starts_with(struct fixture *fx, uint64_t conn, const char *text);
/* Finds forwarded request number `nth` (from 0) among those that the server has sent on
 * `conn`. Stores the request in `out` and the last argument of its command in `last`.
 * Returns false if there is none. */
bool find_sent_forward(const struct fixture *fx, uint64_t conn, uint32_t nth, struct forward *out,
                       struct bytes *last);
void expect_forward(const struct fixture *fx, uint64_t conn, uint32_t nth, const char *last,
                    struct forward *out);
/* Returns a server that server 2 has connected to, as after a restart of server 2. The
 * server's own connection to server 2 stays pending until complete_dial(). Sets
 * `*term` to a term higher than the server's. */
struct fixture *fixture_new_with_pending_dial(struct term *term);
