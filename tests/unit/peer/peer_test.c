/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the protocol between servers: the handshake, feature levels, forwarded requests
 * and relays. One complete server runs on an in-memory disk and storage engine. The test
 * plays the other servers, and often sends invalid messages. R and P numbers are
 * scenarios in tests/scenarios.md. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "mem_test_alloc.h"
#include "meta/meta.h"
#include "peer/clock.h"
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

static void mac_for_test(struct bytes secret, struct bytes message, uint8_t out[32])
{
    for (uint64_t i = 0; i < 4; i++)
        store_u64le(out + 8 * i, hash64_seed(message, hash64_seed(secret, i)));
}

static uint64_t perform_wal_op(struct fixture *fx, const struct wal_op *op)
{
    assert_true(op->file < FILES_MAX);
    uint8_t **file = &fx->files[op->file].at;
    uint64_t left;

    switch (op->kind) {
    case WAL_OP_CREATE:
        *file = calloc(1, op->length);
        fx->files[op->file].length = op->length;
        return 0;
    case WAL_OP_READ:
        left = fx->files[op->file].length - op->offset;
        if (left > op->length) left = op->length;
        memcpy(op->into, *file + op->offset, left);
        return left;
    case WAL_OP_WRITE: memcpy(*file + op->offset, op->data.at, op->data.len); return 0;
    case WAL_OP_SYNC: return 0;
    case WAL_OP_REMOVE:
        free(*file);
        *file = NULL;
        return 0;
    }
    return 0;
}

static void perform_action(struct fixture *fx, const struct server_action *a)
{
    switch (a->kind) {
    case SERVER_SEND:
        assert_true(a->conn.v < CONNS_MAX);
        buf_put(&fx->sent[a->conn.v], a->bytes.at, a->bytes.len);
        server_on_sent(fx->server, a->conn, a->bytes.len);
        break;
    case SERVER_CLOSE:
        assert_true(a->conn.v < CONNS_MAX);
        fx->closed[a->conn.v] = true;
        break;
    case SERVER_WAL: {
        const uint64_t got = perform_wal_op(fx, &a->wal_op);
        server_on_wal_done(fx->server, a->wal_op.id, 0, got);
        break;
    }
    case SERVER_JOB:
        server_on_job_done(fx->server, a->job, kv_memory_run_job(fx->kv, a->job, 0));
        break;
    case SERVER_LOG:
        if (a->level >= LOG_WARNING)
            snprintf(fx->last_warning, sizeof fx->last_warning, "%s", a->text);
        break;
    case SERVER_EXIT:
        if (!fx->may_exit) fail_msg("the server ends: %s", a->text);
        snprintf(fx->exit_message, sizeof fx->exit_message, "%s", a->text);
        break;
    case SERVER_READY: fx->ready = true; break;
    case SERVER_BUSY_NOTICE: fx->has_busy_notice[a->conn.v % CONNS_MAX] = true; break;
    case SERVER_KEEPALIVE: fx->keepalive_bytes[a->conn.v % CONNS_MAX] = a->bytes.len; break;
    case SERVER_ROLLBACK:
    case SERVER_CONNECT: fx->dialed = a->conn; break;
    case SERVER_FETCH:
    case SERVER_PAUSE:
    case SERVER_RESUME: break;
    }
}

/* Ends one event loop iteration and performs the server's actions. Their results are
 * processed only when the test calls this function again. */
static void run_iteration(struct fixture *fx)
{
    struct server_actions actions;
    struct server_action copies[256];

    server_end_iteration(fx->server, &actions);
    assert_in_range(actions.n, 0, 256);
    const uint32_t n = actions.n;
    if (n > 0) memcpy(copies, actions.at, n * sizeof copies[0]);
    for (uint32_t i = 0; i < n; i++)
        perform_action(fx, &copies[i]);
}

static void run_for_ms(struct fixture *fx, uint32_t ms)
{
    for (uint32_t i = 0; i < ms; i++) {
        fx->now.ns += NS_PER_MS;
        server_set_time(fx->server, fx->now, (struct wall_time){1000000 + i});
        for (uint32_t iteration = 0; iteration < 4; iteration++)
            run_iteration(fx);
    }
}

/* Starts the server on the existing disk contents. `feature` is the highest feature level
 * that the server supports, or 0 for the level of this build. */
static void start_server(struct fixture *fx, const char *secret, uint32_t feature)
{
    struct wal_file files[FILES_MAX];
    uint32_t n_files = 0;

    for (uint32_t i = 0; i < FILES_MAX; i++)
        if (fx->files[i].at != NULL) files[n_files++] = (struct wal_file){i, fx->files[i].length};
    struct server_config config = {
        .name = BYTES_OF("s1"),
        .advertise_client = BYTES_OF("127.0.0.1:7001"),
        .advertise_peer = BYTES_OF("127.0.0.1:8001"),
        .secret = bytes_of_str(secret),
        .version = "test",
        .feature_level = feature,
        .wal_files = files,
        .n_wal_files = n_files,
        .client_port = 7001,
        .seed = 7,
        .limits = server_limits_default(),
        .kv = kv_memory_as_kv(fx->kv),
        .mem = &fx->mem,
        .hmac = mac_for_test,
    };
    config.limits.wal_segment_bytes = 1 << 20;
    fx->server = server_new(&config, fx->now, (struct wall_time){1000000});
}

static void stop_server(struct fixture *fx)
{
    server_free(fx->server);
    assert_int_equal(fx->mem.used, 0);
    fx->ready = false;
}

static struct fixture *fixture_new_at_level(const char *secret, uint32_t feature)
{
    struct fixture *fx = calloc(1, sizeof *fx);

    assert_non_null(fx);
    fx->mem = fx->test_mem = mem_for_test();
    fx->now.ns = NS_PER_SEC;
    fx->kv = kv_memory_new(&fx->test_mem);
    for (uint32_t i = 0; i < CONNS_MAX; i++)
        fx->sent[i] = buf_new(&fx->test_mem);
    start_server(fx, secret, feature);
    run_for_ms(fx, 300);
    assert_true(fx->ready);
    return fx;
}

static struct fixture *fixture_new(const char *secret)
{
    return fixture_new_at_level(secret, 0);
}

static void fixture_free(struct fixture *fx)
{
    stop_server(fx);
    kv_memory_free(fx->kv);
    for (uint32_t i = 0; i < CONNS_MAX; i++)
        buf_free(&fx->sent[i]);
    assert_int_equal(fx->test_mem.used, 0);
    for (uint32_t i = 0; i < FILES_MAX; i++)
        free(fx->files[i].at);
    free(fx);
}

/* ---- helpers that play another server ---- */

static void deliver_bytes(struct fixture *fx, uint64_t conn, struct bytes bytes)
{
    while (bytes.len > 0) {
        size_t space = 0;
        uint8_t *at = server_peer_read_buffer(fx->server, (struct conn_id){conn}, &space);
        const size_t len = space < bytes.len ? space : bytes.len;
        assert_true(len > 0);
        memcpy(at, bytes.at, len);
        server_peer_received(fx->server, (struct conn_id){conn}, len);
        bytes = (struct bytes){bytes.at + len, bytes.len - len};
    }
}

static struct frame make_header(const struct fixture *fx, enum frame_kind kind)
{
    return (struct frame){
        .kind = kind,
        .cluster = server_get_cluster_id(fx->server),
        .from = {2},
        .to = server_get_id(fx->server),
        .incarnation = {99},
    };
}

static void deliver_frame(struct fixture *fx, uint64_t conn, const struct frame *head,
                          struct bytes body)
{
    struct buf out = buf_new(&fx->test_mem);
    const size_t at = frame_begin(&out, head);

    buf_put(&out, body.at, body.len);
    frame_end(&out, at);
    deliver_bytes(fx, conn, buf_bytes(&out));
    buf_free(&out);
}

static void deliver_hello(struct fixture *fx, uint64_t conn, const struct frame *head,
                          bool has_secret, uint32_t feature)
{
    struct buf body = buf_new(&fx->test_mem);
    const struct hello h = {.name = BYTES_OF("s2"),
                            .nonce = {1, 2, 3},
                            .has_secret = has_secret,
                            .feature_level = feature};

    hello_encode(&body, &h);
    deliver_frame(fx, conn, head, buf_bytes(&body));
    buf_free(&body);
}

static void connect_with_hello_at_level(struct fixture *fx, uint64_t conn, const struct frame *head,
                                        bool has_secret, uint32_t feature)
{
    server_peer_open(fx->server, (struct conn_id){conn}, BYTES_OF("127.0.0.1:9"), false);
    deliver_hello(fx, conn, head, has_secret, feature);
}

static void connect_with_hello(struct fixture *fx, uint64_t conn, const struct frame *head,
                               bool has_secret)
{
    connect_with_hello_at_level(fx, conn, head, has_secret, META_FEATURE_LEVEL_MAX);
}

/* Finds frame number `nth` (from 0) of this kind among the frames that the server has
 * sent on `conn`. Returns false if there is none. `out` points into the test's buffer,
 * and the frame is not consumed. */
static bool find_sent_frame(const struct fixture *fx, uint64_t conn, enum frame_kind kind,
                            uint32_t nth, struct frame *out)
{
    struct bytes left = buf_bytes(&fx->sent[conn]);
    size_t used, want;

    while (left.len > 0 && frame_decode(left, &used, &want, out) == FRAME_OK) {
        if (out->kind == kind && nth-- == 0) return true;
        left = (struct bytes){left.at + used, left.len - used};
    }
    return false;
}

static void expect_refused(struct fixture *fx, uint64_t conn, const char *why)
{
    struct frame f;

    for (uint32_t i = 0; i < 4; i++)
        run_iteration(fx);
    assert_true(find_sent_frame(fx, conn, FRAME_REFUSED, 0, &f));
    char text[300] = "";
    assert_true(f.body.len < sizeof text);
    memcpy(text, f.body.at + 1, f.body.len - 1);
    assert_non_null(strstr(text, why));
    assert_true(fx->closed[conn]);
    /* The reason must also be logged for the operator. */
    assert_non_null(strstr(fx->last_warning, why));
}

static void connect_as_peer(struct fixture *fx, uint64_t conn)
{
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct frame f;

    connect_with_hello(fx, conn, &head, false);
    run_iteration(fx);
    run_iteration(fx);
    assert_true(find_sent_frame(fx, conn, FRAME_HELLO, 0, &f));
    assert_int_equal(f.incarnation.v != 0, 1);
    assert_false(fx->closed[conn]);
}

static struct shard *data_shard(const struct fixture *fx)
{
    struct shard *s;

    for (uint32_t i = 0; (s = server_next_replica(fx->server, &i)) != NULL;)
        if (shard_group(s).v != 0) return s;
    fail_msg("no shard");
    return NULL;
}

static struct group_id data_group(const struct fixture *fx)
{
    return shard_group(data_shard(fx));
}

/* ---- R44: messages from the wrong cluster, server or incarnation ---- */

static void R44_server_of_another_cluster_is_refused(void **state)
{
    struct fixture *fx = fixture_new("");
    struct frame head = make_header(fx, FRAME_HELLO);
    (void)state;

    head.cluster.v ^= 4;
    connect_with_hello(fx, 1, &head, false);
    expect_refused(fx, 1, "another cluster");
    fixture_free(fx);
}

static void R44_hello_with_wrong_target_or_own_id_is_refused(void **state)
{
    struct fixture *fx = fixture_new("");
    struct frame head = make_header(fx, FRAME_HELLO);
    (void)state;

    head.to.v = 5;
    connect_with_hello(fx, 1, &head, false);
    expect_refused(fx, 1, "a different server at this address");
    head = make_header(fx, FRAME_HELLO);
    /* The sender has this server's own id, as if a copy of the data directory had been
     * started. */
    head.from = server_get_id(fx->server);
    connect_with_hello(fx, 3, &head, false);
    expect_refused(fx, 3, "the same id");
    fixture_free(fx);
}

static void deliver_append(struct fixture *fx, uint64_t conn, const struct frame *head,
                           uint64_t incarnation, struct term term)
{
    struct buf batch = buf_new(&fx->test_mem);
    struct frame batch_head = *head;
    const struct raft_msg m = {
        .kind = RAFT_APPEND, .from = {2}, .to = server_get_id(fx->server), .term = term};

    batch_head.kind = FRAME_BATCH;
    batch_head.incarnation.v = incarnation;
    const size_t at = message_begin(&batch, data_group(fx), MESSAGE_RAFT);
    raft_msg_encode(&batch, &m);
    message_end(&batch, at);
    deliver_frame(fx, conn, &batch_head, buf_bytes(&batch));
    buf_free(&batch);
}

static void R44_frame_of_other_incarnation_cluster_or_sender_is_refused(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct frame other;
    (void)state;

    const struct term term = shard_term(data_shard(fx)), high = {term.v + 100};
    connect_as_peer(fx, 1);
    /* The frame is from an earlier incarnation (process run) of the sender. */
    deliver_append(fx, 1, &head, 98, high);
    expect_refused(fx, 1, "a different sender, cluster or incarnation");
    connect_as_peer(fx, 3);
    other = head;
    other.cluster.v++;
    deliver_append(fx, 3, &other, 99, high);
    expect_refused(fx, 3, "a different sender, cluster or incarnation");
    connect_as_peer(fx, 5);
    other = head;
    other.from.v = 3;
    deliver_append(fx, 5, &other, 99, high);
    expect_refused(fx, 5, "a different sender, cluster or incarnation");
    run_for_ms(fx, 20);
    /* None of the refused messages changed the term. */
    assert_int_equal(shard_term(data_shard(fx)).v, term.v);

    connect_as_peer(fx, 7);
    /* The same message with a correct header is accepted. */
    deliver_append(fx, 7, &head, 99, high);
    run_iteration(fx);
    assert_true(shard_term(data_shard(fx)).v >= high.v);
    fixture_free(fx);
}

/* A server connects with a known id but a new incarnation (process run). While the old
 * incarnation still sends messages, the new one may be running on a copy of the data
 * directory, and is refused. Once the old one is silent, the server has probably
 * restarted, so the new connection replaces the old. */
static void R44_new_incarnation_replaces_only_idle_old_one(void **state)
{
    struct fixture *fx = fixture_new("");
    struct frame head = make_header(fx, FRAME_HELLO);
    (void)state;

    connect_as_peer(fx, 1);
    head.incarnation.v = 100;
    connect_with_hello(fx, 3, &head, false);
    expect_refused(fx, 3, "data directory copied");
    assert_false(fx->closed[1]);
    run_for_ms(fx, 3001);
    connect_with_hello(fx, 5, &head, false);
    run_iteration(fx);
    run_iteration(fx);
    assert_true(fx->closed[1]);
    assert_false(fx->closed[5]);
    fixture_free(fx);
}

static void R44_messages_before_handshake_are_refused(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_BATCH);
    (void)state;

    server_peer_open(fx->server, (struct conn_id){1}, BYTES_OF("127.0.0.1:9"), false);
    deliver_append(fx, 1, &head, 99, (struct term){UINT64_C(1) << 30});
    expect_refused(fx, 1, "before the handshake");
    server_peer_open(fx->server, (struct conn_id){3}, BYTES_OF("127.0.0.1:9"), false);
    static const uint8_t junk[64] = "GET / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n and so on and so on";
    deliver_bytes(fx, 3, (struct bytes){junk, sizeof junk});
    run_iteration(fx);
    run_iteration(fx);
    assert_true(fx->closed[3]);
    fixture_free(fx);
}

static void digest_hello(struct fixture *fx, const struct frame *hello, uint8_t out[32])
{
    struct buf text = buf_new(&fx->test_mem);

    buf_put_u64(&text, hello->cluster.v);
    buf_put_u64(&text, hello->from.v);
    buf_put_u64(&text, hello->to.v);
    buf_put_u64(&text, hello->incarnation.v);
    buf_put(&text, hello->body.at, hello->body.len);
    mac_for_test(BYTES_OF("hello"), buf_bytes(&text), out);
    buf_free(&text);
}

static void handshake_requires_proof_of_cluster_secret(void **state)
{
    struct fixture *fx = fixture_new("cluster secret");
    struct frame hello = make_header(fx, FRAME_HELLO), f;
    const struct frame proof = make_header(fx, FRAME_PROOF);
    /* The role, the channel binding and the digests of both HELLO frames. */
    uint8_t message[1 + 3 * 32] = {0}, mac[32];
    struct buf body = buf_new(&fx->test_mem);
    (void)state;

    hello_encode(&body, &(struct hello){.name = BYTES_OF("s2"),
                                        .nonce = {1, 2, 3},
                                        .has_secret = true,
                                        .feature_level = META_FEATURE_LEVEL_MAX});
    hello.body = buf_bytes(&body);
    digest_hello(fx, &hello, message + 33);
    hello.body = BYTES_OF("");
    buf_free(&body);
    connect_with_hello(fx, 1, &hello, false);
    expect_refused(fx, 1, "secret");
    for (uint64_t conn = 3; conn <= 9; conn += 2) {
        connect_with_hello(fx, conn, &hello, true);
        run_iteration(fx);
        run_iteration(fx);
        assert_true(find_sent_frame(fx, conn, FRAME_HELLO, 0, &f));
        digest_hello(fx, &f, message + 65);
        message[0] = conn == 7 ? 'A' : 'D';
        mac_for_test(conn == 3 ? BYTES_OF("another secret") : BYTES_OF("cluster secret"),
                     (struct bytes){message, sizeof message}, mac);
        /* Send the server's own proof back to it. */
        if (conn == 5) {
            assert_true(find_sent_frame(fx, conn, FRAME_PROOF, 0, &f));
            memcpy(mac, f.body.at, sizeof mac);
        }
        deliver_frame(fx, conn, &proof, (struct bytes){mac, sizeof mac});
        if (conn == 9) break;
        expect_refused(fx, conn, "wrong cluster secret");
    }
    const struct term high = {shard_term(data_shard(fx)).v + 100};
    deliver_append(fx, 9, &hello, 99, high);
    run_iteration(fx);
    assert_false(fx->closed[9]);
    assert_true(shard_term(data_shard(fx)).v >= high.v);
    fixture_free(fx);
}

/* ---- feature levels (P32): each test sets the level that the server supports ---- */

static void peer_with_incompatible_feature_level_is_refused(void **state)
{
    struct fixture *fx = fixture_new_at_level("", 2);
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct frame f;
    (void)state;

    connect_with_hello_at_level(fx, 1, &head, false, 1);
    expect_refused(fx, 1, "start a newer version");
    assert_true(find_sent_frame(fx, 1, FRAME_REFUSED, 0, &f));
    assert_int_equal(f.body.at[0], REFUSED_OLD_VERSION);
    connect_with_hello_at_level(fx, 3, &head, false, 4);
    expect_refused(fx, 3, "more than one ahead");
    for (uint32_t feature = 2; feature <= 3; feature++) {
        const uint64_t conn = 1 + 2 * feature;
        connect_with_hello_at_level(fx, conn, &head, false, feature);
        run_for_ms(fx, 3);
        assert_false(fx->closed[conn]);
    }
    fixture_free(fx);
}

/* Asks to join the cluster as a server with this feature level. Returns whether the
 * request was accepted, and copies the reply's message to `text`. */
static bool try_join(struct fixture *fx, uint64_t conn, uint32_t feature, char text[300])
{
    struct buf body = buf_new(&fx->test_mem);
    const struct join_request request = {.name = BYTES_OF("s2"),
                                         .client = BYTES_OF("127.0.0.1:7002"),
                                         .peer = BYTES_OF("127.0.0.1:8002")};
    struct frame head = {.kind = FRAME_HELLO, .incarnation = {99}}, f;
    struct join_reply reply;

    connect_with_hello_at_level(fx, conn, &head, false, feature);
    run_for_ms(fx, 3);
    head.kind = FRAME_JOIN;
    join_request_encode(&body, &request);
    deliver_frame(fx, conn, &head, buf_bytes(&body));
    buf_free(&body);
    run_for_ms(fx, 20);
    assert_true(find_sent_frame(fx, conn, FRAME_JOINED, 0, &f));
    assert_true(join_reply_decode(f.body, &reply));
    snprintf(text, 300, "%.*s", (int)reply.text.len, (const char *)reply.text.at);
    return reply.ok;
}

static void join_requires_cluster_feature_level(void **state)
{
    struct fixture *fx = fixture_new_at_level("", 2);
    char text[300];
    (void)state;

    assert_false(try_join(fx, 1, 1, text));
    assert_non_null(strstr(text, "ERR the refused server supports feature level 1, but "
                                 "the cluster is at level 2: start a newer version"));
    assert_true(try_join(fx, 3, 2, text));
    fixture_free(fx);
}

static void open_conn(struct fixture *fx, uint64_t conn)
{
    server_peer_open(fx->server, (struct conn_id){conn}, BYTES_OF("127.0.0.1:9"), false);
}

/* At most 64 connections, plus one for each peer, may be waiting for their handshake. A
 * further connection closes the oldest of those, but never a connection to a member. */
static void connections_awaiting_handshake_are_limited(void **state)
{
    struct fixture *fx = fixture_new("");
    uint64_t n_open = 0;
    (void)state;

    open_conn(fx, 1);
    connect_as_peer(fx, 3);
    for (uint64_t conn = 5; conn < 5 + 2 * 64; conn += 2)
        open_conn(fx, conn);
    run_iteration(fx);
    assert_false(fx->closed[1]);
    open_conn(fx, 251);
    run_iteration(fx);
    assert_true(fx->closed[1]);
    assert_false(fx->closed[5]);
    for (uint64_t conn = 133; conn < 249; conn += 2)
        open_conn(fx, conn);
    run_iteration(fx);
    for (uint64_t conn = 1; conn < CONNS_MAX; conn += 2)
        n_open += conn != 249 && conn < 252 && !fx->closed[conn];
    assert_int_equal(n_open, 65 + 1);
    assert_false(fx->closed[251]);
    assert_false(fx->closed[3]);
    fixture_free(fx);
}

/* Connections that make no progress time out. Connection 1 sends nothing. Connection 3
 * sends the HELLO of a joining server, but never asks to join. */
static void unfinished_handshake_or_join_times_out(void **state)
{
    struct fixture *fx = fixture_new("");
    struct frame head = make_header(fx, FRAME_HELLO);
    char text[300];
    (void)state;

    head.cluster.v = 0;
    head.from.v = 0;
    head.to.v = 0;
    open_conn(fx, 1);
    connect_with_hello(fx, 3, &head, false);
    run_for_ms(fx, 100);
    assert_true(try_join(fx, 5, META_FEATURE_LEVEL_MAX, text));
    run_for_ms(fx, 4800);
    assert_false(fx->closed[1] || fx->closed[3]);
    run_for_ms(fx, 200);
    assert_true(fx->closed[1]);
    assert_true(fx->closed[3]);
    assert_false(fx->closed[5]);
    run_for_ms(fx, 56000);
    assert_true(fx->closed[5]);
    fixture_free(fx);
}

static void client_sends(struct fixture *fx, uint64_t conn, const char *text)
{
    size_t space = 0;
    const size_t len = strlen(text);
    uint8_t *at = server_get_client_read_buffer(fx->server, (struct conn_id){conn}, &space);

    assert_true(space >= len);
    memcpy(at, bytes_of_str(text).at, len);
    server_on_client_data(fx->server, (struct conn_id){conn}, len);
}

static uint32_t cluster_feature_level(struct fixture *fx)
{
    static uint64_t conn = 11;
    unsigned level = 0;

    conn = conn < CONNS_MAX - 2 ? conn + 2 : 13;
    fx->sent[conn].len = 0;
    server_on_client_open(fx->server, (struct conn_id){conn}, BYTES_OF("127.0.0.1:5"), false);
    client_sends(fx, conn, "CLUSTER INFO\r\n");
    run_for_ms(fx, 3);
    buf_put_u8(&fx->sent[conn], 0);
    const char *line = strstr((const char *)fx->sent[conn].at, "cluster_feature_level:");
    assert_non_null(line);
    assert_int_equal(sscanf(line, "cluster_feature_level:%u", &level), 1);
    return level;
}

static void upgrade_raises_feature_level_and_blocks_downgrade(void **state)
{
    struct fixture *fx = fixture_new_at_level("", 1);
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct frame f;
    (void)state;

    assert_int_equal(cluster_feature_level(fx), 1);
    stop_server(fx);
    start_server(fx, "", 2);
    run_for_ms(fx, 3);
    /* The cluster's feature level is still 1, so a level 1 server is accepted. */
    connect_with_hello_at_level(fx, 1, &head, false, 1);
    run_for_ms(fx, 3);
    assert_false(find_sent_frame(fx, 1, FRAME_REFUSED, 0, &f));
    run_for_ms(fx, 3000);
    assert_int_equal(cluster_feature_level(fx), 2);
    /* After the level has risen to 2, the level 1 server is disconnected. */
    assert_true(find_sent_frame(fx, 1, FRAME_REFUSED, 0, &f));
    assert_int_equal(f.body.at[0], REFUSED_OLD_VERSION);
    stop_server(fx);

    fx->may_exit = true;
    start_server(fx, "", 1);
    run_for_ms(fx, 3);
    assert_non_null(
        strstr(fx->exit_message, "supports at most feature level 1; start the newer version"));
    assert_false(fx->ready);
    stop_server(fx);
    fx->may_exit = false;
    /* The failed start of the older version has not damaged the data. */
    start_server(fx, "", 2);
    run_for_ms(fx, 3000);
    assert_true(fx->ready);
    assert_int_equal(cluster_feature_level(fx), 2);
    fixture_free(fx);
}

/* An operator has rolled this server back to an older version, which the cluster no
 * longer accepts. */
static void old_version_exits_when_dialed_member_refuses_it(void **state)
{
    struct fixture *fx = fixture_new_at_level("", META_FEATURE_LEVEL_MAX - 1);
    struct frame head = make_header(fx, FRAME_REFUSED);
    static const uint8_t why[] = "\3it speaks feature level 1";
    const struct bytes body = {why, sizeof why - 1};
    char text[300];
    (void)state;

    assert_true(try_join(fx, 1, META_FEATURE_LEVEL_MAX, text));
    connect_as_peer(fx, 3);
    deliver_frame(fx, 3, &head, body);
    run_for_ms(fx, 3);
    /* The refusal came on an incoming connection, which anyone can open. So the server
     * only closes that connection and does not exit. */
    assert_true(fx->closed[3]);
    assert_true(fx->dialed.v != 0);
    server_peer_open(fx->server, fx->dialed, BYTES_OF("127.0.0.1:8002"), true);
    head.kind = FRAME_HELLO;
    deliver_hello(fx, fx->dialed.v, &head, false, META_FEATURE_LEVEL_MAX);
    run_for_ms(fx, 3);
    fx->may_exit = true;
    head.kind = FRAME_REFUSED;
    deliver_frame(fx, fx->dialed.v, &head, body);
    run_for_ms(fx, 3);
    assert_non_null(strstr(fx->exit_message, "start the newer version on this data directory"));
    fixture_free(fx);
}

/* ---- forwarded requests ---- */

static void deliver_forward(struct fixture *fx, uint64_t conn, uint64_t id, struct term term)
{
    const struct frame head = make_header(fx, FRAME_BATCH);
    const struct forward f = {
        .id = id, .kind = FORWARD_COMMANDS, .term = term, .resp_version = 2, .n_commands = 1};
    const struct bytes args[] = {BYTES_OF("INCR"), BYTES_OF("n")};
    struct buf batch = buf_new(&fx->test_mem);
    const size_t at = message_begin(&batch, data_group(fx), MESSAGE_FORWARD);

    forward_encode(&batch, &f);
    forward_put_command(&batch, args, 2);
    message_end(&batch, at);
    deliver_frame(fx, conn, &head, buf_bytes(&batch));
    buf_free(&batch);
}

static bool find_sent_reply(const struct fixture *fx, uint64_t conn, uint64_t id,
                            struct forward_reply *out)
{
    struct frame f;

    for (uint32_t nth = 0; find_sent_frame(fx, conn, FRAME_BATCH, nth, &f); nth++) {
        struct cursor in = cursor_of(f.body);
        struct message m;
        while (message_decode(&in, &m) == MESSAGE_OK)
            if (m.kind == MESSAGE_FORWARD_REPLY && forward_reply_decode(m.body, out) &&
                out->id == id)
                return true;
    }
    return false;
}

/* R40: a forwarded write that names a term other than the leader's current term is not
 * executed. */
static void R40_forward_for_another_term_is_refused(void **state)
{
    struct fixture *fx = fixture_new("");
    struct forward_reply reply;
    (void)state;

    const struct frame head = make_header(fx, FRAME_HELLO);
    connect_as_peer(fx, 1);
    /* Raise the term, so that earlier terms exist. */
    deliver_append(fx, 1, &head, 99, (struct term){50});
    run_for_ms(fx, 3000);
    const struct term term = shard_term(data_shard(fx));
    assert_true(shard_is_ready_leader(data_shard(fx)) && term.v > 50);
    deliver_forward(fx, 1, 41, (struct term){term.v - 1});
    deliver_forward(fx, 1, 42, (struct term){term.v + 1});
    run_for_ms(fx, 20);
    for (uint64_t id = 41; id <= 42; id++) {
        assert_true(find_sent_reply(fx, 1, id, &reply));
        assert_int_equal(reply.status, FORWARD_REFUSED);
        assert_int_equal(reply.term.v, term.v);
        assert_int_equal(reply.leader.v, server_get_id(fx->server).v);
    }
    deliver_forward(fx, 1, 43, term);
    run_for_ms(fx, 20);
    assert_true(find_sent_reply(fx, 1, 43, &reply));
    assert_int_equal(reply.status, FORWARD_DONE);
    /* The result is 1, so the two refused INCRs were not executed. */
    assert_true(bytes_equal(reply.bytes, BYTES_OF(":1\r\n")));
    fixture_free(fx);
}

static bool output_starts_with(struct fixture *fx, uint64_t conn, const char *text)
{
    struct buf *b = &fx->sent[conn];
    const size_t len = strlen(text);

    return b->len >= len && memcmp(b->at, text, len) == 0;
}

/* R40, R66: if the connection to the leader is lost after a write was forwarded, the
 * outcome is unknown and the client gets UNCERTAIN. The write must not be retried. */
static void R40_forward_to_lost_leader_is_uncertain(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct frame f;
    (void)state;

    server_on_client_open(fx->server, (struct conn_id){21}, BYTES_OF("127.0.0.1:5"), false);
    client_sends(fx, 21, "INCR n\r\n");
    run_for_ms(fx, 20);
    assert_true(output_starts_with(fx, 21, ":1\r\n"));
    fx->sent[21].len = 0;

    connect_as_peer(fx, 1);
    const struct term high = {shard_term(data_shard(fx)).v + 100};
    deliver_append(fx, 1, &head, 99, high); /* Server 2 claims to be the leader. */
    run_iteration(fx);
    fx->sent[1].len = 0;
    client_sends(fx, 21, "INCR n\r\n");
    run_iteration(fx);
    /* The INCR has been forwarded to server 2. */
    assert_true(find_sent_frame(fx, 1, FRAME_BATCH, 0, &f));
    assert_int_equal(fx->sent[21].len, 0);
    server_peer_closed(fx->server, (struct conn_id){1}, "gone");
    run_for_ms(fx, 2);
    assert_true(output_starts_with(fx, 21, "-UNCERTAIN "));
    fx->sent[21].len = 0;
    run_for_ms(fx, 3000); /* The server is its shard's only voter, so it becomes leader again. */
    client_sends(fx, 21, "GET n\r\n");
    run_for_ms(fx, 20);
    /* The server has not executed the forwarded INCR itself. */
    assert_true(output_starts_with(fx, 21, "$1\r\n1\r\n"));
    fixture_free(fx);
}

/* Finds forwarded request number `nth` (from 0) among those that the server has sent on
 * `conn`. Stores the request in `out` and the last argument of its command in `last`.
 * Returns false if there is none. */
static bool find_sent_forward(const struct fixture *fx, uint64_t conn, uint32_t nth,
                              struct forward *out, struct bytes *last)
{
    struct frame f;

    for (uint32_t i = 0; find_sent_frame(fx, conn, FRAME_BATCH, i, &f); i++) {
        struct cursor in = cursor_of(f.body);
        struct message m;
        while (message_decode(&in, &m) == MESSAGE_OK) {
            struct bytes args[8];
            if (m.kind != MESSAGE_FORWARD || !forward_decode(m.body, out)) continue;
            if (nth-- > 0) continue;
            struct forward copy = *out;
            const uint32_t n = forward_peek_n_args(&copy);
            assert_in_range(n, 1, 8);
            forward_next_command(&copy, args);
            *last = args[n - 1];
            return true;
        }
    }
    return false;
}

static void deliver_reply(struct fixture *fx, uint64_t conn, const struct forward_reply *reply)
{
    const struct frame head = make_header(fx, FRAME_BATCH);
    struct buf batch = buf_new(&fx->test_mem);
    const size_t at = message_begin(&batch, data_group(fx), MESSAGE_FORWARD_REPLY);

    forward_reply_encode(&batch, reply);
    message_end(&batch, at);
    deliver_frame(fx, conn, &head, buf_bytes(&batch));
    buf_free(&batch);
}

static void expect_forward(const struct fixture *fx, uint64_t conn, uint32_t nth, const char *last,
                           struct forward *out)
{
    struct bytes got;

    assert_true(find_sent_forward(fx, conn, nth, out, &got));
    assert_true(bytes_equal(got, bytes_of_str(last)));
}

/* A leader whose term has ended refuses three forwarded requests, while a fourth request
 * waits for the next leader. All four must then be sent in their original order. */
static void refused_forwards_are_resent_before_later_ones(void **state)
{
    static const char *const text[] = {"a", "b", "c", "d"};
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct forward f[4];
    struct bytes last;
    (void)state;

    server_on_client_open(fx->server, (struct conn_id){21}, BYTES_OF("127.0.0.1:5"), false);
    connect_as_peer(fx, 1);
    run_for_ms(fx, 20);
    fx->sent[1].len = 0;
    /* The server is its shard's only voter and would become leader again. To prevent
     * that, server 2 claims leadership in a higher term before each iteration. */
    struct term term = {shard_term(data_shard(fx)).v + 100};
    deliver_append(fx, 1, &head, 99, term);
    client_sends(fx, 21, "APPEND n a\r\nAPPEND n b\r\nAPPEND n c\r\n");
    run_iteration(fx);
    for (uint32_t i = 0; i < 3; i++)
        expect_forward(fx, 1, i, text[i], &f[i]);
    term.v += 100;
    deliver_append(fx, 1, &head, 99, term);
    client_sends(fx, 21, "APPEND n d\r\n");
    run_iteration(fx);
    /* The fourth request waits for the first three. */
    assert_false(find_sent_forward(fx, 1, 3, &f[3], &last));

    fx->sent[1].len = 0;
    term.v += 100;
    deliver_append(fx, 1, &head, 99, term);
    for (uint32_t i = 0; i < 3; i++)
        deliver_reply(fx, 1,
                      &(struct forward_reply){
                          .id = f[i].id, .status = FORWARD_REFUSED, .term = term, .leader = {2}});
    run_iteration(fx);
    for (uint32_t i = 0; i < 4; i++) {
        expect_forward(fx, 1, i, text[i], &f[i]);
        assert_int_equal(f[i].term.v, term.v);
    }
    fixture_free(fx);
}

/* Returns a server that server 2 has connected to, as after a restart of server 2. The
 * server's own connection to server 2 stays pending until complete_dial(). Sets
 * `*term` to a term higher than the server's. */
static struct fixture *fixture_new_with_pending_dial(struct term *term)
{
    struct fixture *fx = fixture_new("");
    char text[300];

    assert_true(try_join(fx, 1, META_FEATURE_LEVEL_MAX, text));
    assert_true(fx->dialed.v != 0);
    server_on_client_open(fx->server, (struct conn_id){21}, BYTES_OF("127.0.0.1:5"), false);
    connect_as_peer(fx, 3);
    term->v = shard_term(data_shard(fx)).v + 100;
    return fx;
}

static void complete_dial(struct fixture *fx)
{
    const struct frame head = make_header(fx, FRAME_HELLO);

    server_peer_open(fx->server, fx->dialed, BYTES_OF("127.0.0.1:8002"), true);
    deliver_hello(fx, fx->dialed.v, &head, false, META_FEATURE_LEVEL_MAX);
}

/* The leader may read from a new connection before it has read everything from the old
 * one. So a client's next request may use the new connection only after the earlier
 * request has finished. */
static void requests_of_a_client_do_not_overtake_on_a_new_connection(void **state)
{
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct forward f;
    struct bytes last;
    (void)state;

    deliver_append(fx, 3, &head, 99, term);
    client_sends(fx, 21, "APPEND n a\r\n");
    run_iteration(fx);
    expect_forward(fx, 3, 0, "a", &f);
    complete_dial(fx);
    assert_int_equal(shard_term(data_shard(fx)).v, term.v);
    assert_int_equal(shard_leader(data_shard(fx)).v, 2);
    client_sends(fx, 21, "APPEND n b\r\n");
    run_iteration(fx);
    assert_false(fx->closed[3]);
    assert_false(find_sent_forward(fx, 3, 1, &f, &last));
    assert_false(find_sent_forward(fx, fx->dialed.v, 0, &f, &last));
    expect_forward(fx, 3, 0, "a", &f);
    term.v += 100;
    deliver_append(fx, 3, &head, 99, term);
    deliver_reply(
        fx, 3,
        &(struct forward_reply){.id = f.id, .status = FORWARD_DONE, .bytes = BYTES_OF(":1\r\n")});
    run_iteration(fx);
    assert_true(output_starts_with(fx, 21, ":1\r\n"));
    expect_forward(fx, fx->dialed.v, 0, "b", &f);
    fixture_free(fx);
}

static uint64_t bytes_in_pieces(const struct fixture *fx, uint64_t conn)
{
    struct frame f;
    struct piece p;
    uint64_t bytes = 0;

    for (uint32_t i = 0; find_sent_frame(fx, conn, FRAME_PIECE, i, &f); i++) {
        assert_true(piece_decode(f.body, &p));
        assert_int_equal(p.offset, bytes);
        bytes += p.bytes.len;
    }
    return bytes;
}

/* The receiver reassembles a large message per connection, so all pieces must use the
 * same connection. */
static void large_request_stays_on_its_connection(void **state)
{
    enum { LARGE = 9 << 20 };
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    const struct frame head = make_header(fx, FRAME_HELLO);
    char begin[64];
    (void)state;

    deliver_append(fx, 3, &head, 99, term);
    snprintf(begin, sizeof begin, "*3\r\n$3\r\nSET\r\n$1\r\nn\r\n$%d\r\n", (int)LARGE);
    client_sends(fx, 21, begin);
    for (size_t left = LARGE; left > 0;) {
        size_t space = 0;
        uint8_t *at = server_get_client_read_buffer(fx->server, (struct conn_id){21}, &space);
        if (space > left) space = left;
        memset(at, 'x', space);
        server_on_client_data(fx->server, (struct conn_id){21}, space);
        left -= space;
    }
    client_sends(fx, 21, "\r\n");
    run_iteration(fx);
    assert_in_range(bytes_in_pieces(fx, 3), 1, LARGE - 1);
    complete_dial(fx);
    for (uint32_t i = 0; i < LARGE / PIECE_BYTES_MAX; i++) {
        deliver_append(fx, 3, &head, 99, term);
        run_iteration(fx);
    }
    assert_int_equal(bytes_in_pieces(fx, fx->dialed.v), 0);
    assert_true(bytes_in_pieces(fx, 3) > LARGE);
    fixture_free(fx);
}

/* A third connection would replace the second, and lose the requests on the second. */
static void late_failure_of_old_dial_causes_no_third_dial(void **state)
{
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    const struct conn_id first = fx->dialed;
    (void)state;

    /* The first attempt connects so late that its handshake outlasts the second dial. */
    run_for_ms(fx, 3000);
    server_peer_open(fx->server, first, BYTES_OF("127.0.0.1:8002"), true);
    run_for_ms(fx, 2500);
    const struct conn_id second = fx->dialed;
    assert_int_not_equal(second.v, first.v);
    server_peer_closed(fx->server, first, "connection reset");
    run_for_ms(fx, 1500);
    assert_int_equal(fx->dialed.v, second.v);

    server_peer_closed(fx->server, second, "connection refused");
    run_for_ms(fx, 1500);
    assert_int_not_equal(fx->dialed.v, second.v);
    fixture_free(fx);
}

/* The other server would close the first connection, with its requests, when the second
 * connection's HELLO arrives. */
static void only_one_of_two_concurrent_dials_stays_open(void **state)
{
    (void)state;
    for (int second_is_open = 0; second_is_open < 2; second_is_open++) {
        struct term term;
        struct fixture *fx = fixture_new_with_pending_dial(&term);
        const struct frame head = make_header(fx, FRAME_HELLO);
        const struct conn_id first = fx->dialed;

        run_for_ms(fx, 3000);
        server_peer_open(fx->server, first, BYTES_OF("127.0.0.1:8002"), true);
        run_for_ms(fx, 2500);
        const struct conn_id second = fx->dialed;
        assert_int_not_equal(second.v, first.v);
        if (second_is_open) server_peer_open(fx->server, second, BYTES_OF("127.0.0.1:8002"), true);
        deliver_hello(fx, first.v, &head, false, META_FEATURE_LEVEL_MAX);
        run_iteration(fx);
        assert_int_equal(fx->closed[first.v], second_is_open);
        assert_int_equal(fx->closed[second.v], !second_is_open);
        fixture_free(fx);
    }
}

/* A server that connects again treats the messages on its old connection as lost. The old
 * connection must be closed, so that those messages cannot arrive late. */
static void reconnecting_peer_closes_its_old_connection(void **state)
{
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct forward f;
    (void)state;

    deliver_append(fx, 3, &head, 99, term);
    client_sends(fx, 21, "APPEND n a\r\n");
    run_iteration(fx);
    expect_forward(fx, 3, 0, "a", &f);
    connect_as_peer(fx, 5);
    assert_true(fx->closed[3]);
    assert_true(output_starts_with(fx, 21, "-UNCERTAIN "));
    fixture_free(fx);
}

/* Appends a configuration with three voters to the server's log, so that the server can
 * no longer elect itself. */
static void deliver_three_voter_config(struct fixture *fx, uint64_t conn, struct term term)
{
    const struct frame head = make_header(fx, FRAME_BATCH);
    struct buf batch = buf_new(&fx->test_mem), config = buf_new(&fx->test_mem);
    struct raft_info info;

    raft_info(shard_raft(data_shard(fx)), &info);
    const struct raft_config three = {.version = info.config.version + 1,
                                      .n_voters = 3,
                                      .voters = {server_get_id(fx->server), {2}, {3}},
                                      .rules = info.config.rules};
    raft_config_encode(&config, &three);
    const struct raft_entry entry = {.index = {info.last.v + 1},
                                     .term = term,
                                     .kind = RAFT_CONFIG,
                                     .payload = buf_bytes(&config)};
    const struct raft_msg m = {.kind = RAFT_APPEND,
                               .from = {2},
                               .to = server_get_id(fx->server),
                               .term = term,
                               .index = info.last,
                               .log_term = info.last_term,
                               .n_entries = 1,
                               .entries = &entry};
    const size_t at = message_begin(&batch, data_group(fx), MESSAGE_RAFT);
    raft_msg_encode(&batch, &m);
    message_end(&batch, at);
    deliver_frame(fx, conn, &head, buf_bytes(&batch));
    buf_free(&config);
    buf_free(&batch);
}

/* The leader never replies to a forwarded request, while a large value is still being
 * transferred. The transfer extends the request's timeout, but only up to a limit. */
static void transfer_extends_request_timeout_up_to_limit(void **state)
{
    enum { WAIT_MAX_MS = 100000 };
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    const struct frame hello = make_header(fx, FRAME_HELLO), pong = make_header(fx, FRAME_BATCH),
                       head = make_header(fx, FRAME_PIECE);
    const struct piece piece = {
        .stream = 1, .offset = 0, .total = VALUE_MAX, .bytes = BYTES_OF("begun")};
    struct buf body = buf_new(&fx->test_mem);
    uint32_t ms = 0;
    struct forward f;
    (void)state;

    complete_dial(fx);
    deliver_three_voter_config(fx, 3, term);
    client_sends(fx, 21, "APPEND n a\r\n");
    run_iteration(fx);
    expect_forward(fx, fx->dialed.v, 0, "a", &f);
    piece_encode(&body, &piece);
    deliver_frame(fx, 3, &head, buf_bytes(&body));
    for (; ms < WAIT_MAX_MS && fx->sent[21].len == 0; ms++) {
        fx->now.ns += NS_PER_MS;
        server_set_time(fx->server, fx->now, (struct wall_time){2000000 + ms});
        if (ms % 100 == 0) {
            deliver_append(fx, 3, &hello, 99, term);
            deliver_frame(fx, fx->dialed.v, &pong, (struct bytes){0});
            fx->sent[3].len = fx->sent[fx->dialed.v].len = 0;
        }
        run_iteration(fx);
    }
    assert_int_equal(shard_term(data_shard(fx)).v, term.v);
    assert_true(output_starts_with(fx, 21, "-UNCERTAIN "));
    assert_in_range(ms, 6000, 60000);
    buf_free(&body);
    fixture_free(fx);
}

/* A server prepares a busy notice only if the cluster's feature level supports busy notices. */
static void busy_notices_need_their_feature_level(void **state)
{
    (void)state;
    for (uint32_t level = META_FEATURE_BUSY - 1; level <= META_FEATURE_BUSY; level++) {
        struct fixture *fx = fixture_new_at_level("", level);
        const struct frame head = make_header(fx, FRAME_HELLO);
        connect_with_hello_at_level(fx, 1, &head, false, META_FEATURE_BUSY);
        run_for_ms(fx, 1);
        assert_false(fx->closed[1]);
        assert_int_equal(fx->has_busy_notice[1], level == META_FEATURE_BUSY);
        fixture_free(fx);
    }
}

static void busy_notices_keep_a_connection_until_the_limit(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_BUSY);
    const uint64_t limit_s = server_limits_default().busy_timeout_ns / NS_PER_SEC;
    const uint8_t id[4] = {2};
    uint64_t seconds = 0;
    (void)state;

    connect_as_peer(fx, 1);
    for (; !fx->closed[1] && seconds < 2 * limit_s; seconds++) {
        deliver_frame(fx, 1, &head, (struct bytes){id, sizeof id});
        fx->now.ns += NS_PER_SEC;
        run_for_ms(fx, 1);
    }
    assert_in_range(seconds, limit_s, limit_s + 10);
    connect_as_peer(fx, 3);
    deliver_frame(fx, 3, &head, (struct bytes){id, sizeof id - 1});
    expect_refused(fx, 3, "malformed busy notice");
    fixture_free(fx);
}

static void keepalives_start_and_stop_on_request(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_KEEPALIVE);
    (void)state;

    connect_as_peer(fx, 1);
    deliver_frame(fx, 1, &head, BYTES_OF("\1"));
    run_for_ms(fx, 1);
    assert_int_equal(fx->keepalive_bytes[1], FRAME_HEADER_BYTES);
    deliver_frame(fx, 1, &head, BYTES_OF("\0"));
    run_for_ms(fx, 1);
    assert_int_equal(fx->keepalive_bytes[1], 0);
    deliver_frame(fx, 1, &head, BYTES_OF("\2"));
    expect_refused(fx, 1, "malformed keepalive");
    fixture_free(fx);
}

/* Keepalives come from another thread, so they do not show that the event loop works. */
static void keepalives_do_not_keep_a_connection_open(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_KEEPALIVE);
    uint64_t seconds = 0;
    (void)state;

    connect_as_peer(fx, 1);
    for (; !fx->closed[1] && seconds < 20; seconds++) {
        deliver_frame(fx, 1, &head, BYTES_OF(""));
        fx->now.ns += NS_PER_SEC;
        run_for_ms(fx, 1);
    }
    assert_in_range(seconds, 5, 6);
    fixture_free(fx);
}

static void malformed_clock_messages_are_refused(void **state)
{
    static const struct {
        uint8_t bits;
        uint64_t ms;
        size_t len;
        bool is_accepted;
    } cases[] = {
        {3, CLOCK_MS_END - 1, 25, true},
        {1, 0, 25, true},
        {4, 1000, 25, false},
        {1, CLOCK_MS_END, 25, false},
        {1, UINT64_MAX, 25, false},
        {1, 1000, 24, false},
        {1, 1000, 26, false},
        {1, 1000, 0, false},
    };
    (void)state;

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct fixture *fx = fixture_new("");
        const struct frame head = make_header(fx, FRAME_BATCH);
        struct buf body = buf_new(&fx->test_mem);
        uint8_t message[26] = {cases[i].bits};
        for (uint32_t k = 0; k < 3; k++)
            store_u64le(message + 1 + 8 * k, cases[i].ms);
        connect_as_peer(fx, 1);
        const size_t at = message_begin(&body, (struct group_id){0}, MESSAGE_CLOCK);
        buf_put(&body, message, cases[i].len);
        message_end(&body, at);
        deliver_frame(fx, 1, &head, buf_bytes(&body));
        if (cases[i].is_accepted)
            run_for_ms(fx, 2000);
        else
            expect_refused(fx, 1, "malformed");
        assert_int_equal(fx->closed[1], !cases[i].is_accepted);
        buf_free(&body);
        fixture_free(fx);
    }
}

/* ---- relaying: connection 1 is from server 2, connection 3 from server 3 ---- */

enum { RELAY_OPEN = 1, RELAY_ACCEPT, RELAY_DATA, RELAY_ACK, RELAY_CLOSE, TUNNEL = 77 };

struct relay_message {
    uint8_t kind;
    uint32_t from, to;
    uint64_t offset;
    struct bytes data;
};

static struct frame make_header_from(const struct fixture *fx, enum frame_kind kind, uint32_t from)
{
    struct frame head = make_header(fx, kind);

    head.from.v = from;
    return head;
}

static void connect_server_3(struct fixture *fx)
{
    const struct frame hello = make_header_from(fx, FRAME_HELLO, 3);
    const struct frame ping = make_header_from(fx, FRAME_BATCH, 3);

    connect_with_hello(fx, 3, &hello, false);
    deliver_frame(fx, 3, &ping, BYTES_OF(""));
    run_for_ms(fx, 2);
}

static void deliver_relayed(struct fixture *fx, uint64_t conn, struct relay_message m)
{
    const struct frame head = make_header_from(fx, FRAME_BATCH, conn == 1 ? 2 : 3);
    struct buf body = buf_new(&fx->test_mem);
    const size_t at = message_begin(&body, (struct group_id){0}, MESSAGE_RELAY);

    buf_put_u8(&body, m.kind);
    buf_put_u32(&body, m.from);
    buf_put_u32(&body, m.to);
    buf_put_u64(&body, TUNNEL);
    buf_put_u64(&body, m.offset);
    buf_put(&body, m.data.at, m.data.len);
    message_end(&body, at);
    deliver_frame(fx, conn, &head, buf_bytes(&body));
    buf_free(&body);
    run_for_ms(fx, 2);
}

/* Returns how many RELAY messages of this kind the server has sent on the connection. */
static uint32_t count_relayed(const struct fixture *fx, uint64_t conn, uint8_t kind)
{
    struct frame f;
    struct message m;
    uint32_t n = 0;

    for (uint32_t i = 0; find_sent_frame(fx, conn, FRAME_BATCH, i, &f); i++)
        for (struct cursor in = cursor_of(f.body); message_decode(&in, &m) == MESSAGE_OK;)
            n += m.kind == MESSAGE_RELAY && m.body.at[0] == kind;
    return n;
}

/* Opens a tunnel from server 3 through server 2, with a HELLO that claims to be from
 * `sender`.  Returns the offset of the next DATA. */
static uint64_t open_tunnel(struct fixture *fx, uint32_t sender)
{
    const struct frame head = make_header_from(fx, FRAME_HELLO, sender);
    struct buf out = buf_new(&fx->test_mem);
    const size_t at = frame_begin(&out, &head);

    hello_encode(&out,
                 &(struct hello){.name = BYTES_OF("s3"), .feature_level = META_FEATURE_LEVEL_MAX});
    frame_end(&out, at);
    deliver_relayed(fx, 1, (struct relay_message){.kind = RELAY_OPEN, .from = 3, .to = 1});
    assert_int_equal(count_relayed(fx, 1, RELAY_ACCEPT), 1);
    deliver_relayed(fx, 1, (struct relay_message){RELAY_DATA, 3, 1, 0, buf_bytes(&out)});
    const uint64_t offset = out.len;
    buf_free(&out);
    return offset;
}

static void a_relay_forwards_a_message_or_replies_close(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct relay_message open = {.kind = RELAY_OPEN, .from = 2, .to = 3};
    (void)state;

    connect_as_peer(fx, 1);
    deliver_relayed(fx, 1, open);
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    connect_server_3(fx);
    deliver_relayed(fx, 1, open);
    assert_int_equal(count_relayed(fx, 3, RELAY_OPEN), 1);
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    fixture_free(fx);
}

static void a_tunnel_replaces_direct_connections_and_ends_at_a_gap(void **state)
{
    struct fixture *fx = fixture_new("");
    (void)state;

    connect_as_peer(fx, 1);
    connect_server_3(fx);
    const uint64_t offset = open_tunnel(fx, 3);
    assert_true(fx->closed[3]);
    assert_true(count_relayed(fx, 1, RELAY_DATA) > 0);
    deliver_relayed(fx, 1, (struct relay_message){RELAY_DATA, 3, 1, offset, BYTES_OF("a")});
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 0);
    deliver_relayed(fx, 1, (struct relay_message){RELAY_DATA, 3, 1, offset + 2, BYTES_OF("c")});
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    assert_false(fx->closed[1]);
    fixture_free(fx);
}

/* RL3 in peer/relay.h: a server that has closed a tunnel reports that to the other end
 * before it sends anything else. */
static void a_closed_tunnel_is_reported_on_the_next_connection(void **state)
{
    struct fixture *fx = fixture_new("");
    (void)state;

    connect_as_peer(fx, 1);
    (void)open_tunnel(fx, 3);
    server_peer_closed(fx->server, (struct conn_id){1}, "the relay is gone");
    run_for_ms(fx, 200);
    connect_server_3(fx);
    assert_int_equal(count_relayed(fx, 3, RELAY_CLOSE), 1);
    fixture_free(fx);
}

static void a_tunnel_with_a_hello_from_another_server_is_closed(void **state)
{
    struct fixture *fx = fixture_new("");
    (void)state;

    connect_as_peer(fx, 1);
    (void)open_tunnel(fx, 2);
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    assert_false(fx->closed[1]);
    fixture_free(fx);
}

static void malformed_relay_messages_are_refused(void **state)
{
    const struct relay_message wrong[] = {
        {.kind = 0, .from = 2, .to = 3},
        {.kind = RELAY_CLOSE + 1, .from = 2, .to = 3},
        {.kind = RELAY_DATA, .from = 2, .to = 3},
        {.kind = RELAY_OPEN, .from = 2, .to = 3, .data = BYTES_OF("x")},
        {.kind = RELAY_OPEN, .from = 2, .to = 2},
        /* Sent directly to its destination, without a relay. */
        {.kind = RELAY_OPEN, .from = 2, .to = 1},
        /* Would need two relays, servers 2 and 1. */
        {.kind = RELAY_OPEN, .from = 4, .to = 3},
    };
    (void)state;

    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        struct fixture *fx = fixture_new("");
        connect_as_peer(fx, 1);
        deliver_relayed(fx, 1, wrong[i]);
        expect_refused(fx, 1, "malformed");
        fixture_free(fx);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R44_server_of_another_cluster_is_refused),
        cmocka_unit_test(R44_hello_with_wrong_target_or_own_id_is_refused),
        cmocka_unit_test(R44_frame_of_other_incarnation_cluster_or_sender_is_refused),
        cmocka_unit_test(R44_new_incarnation_replaces_only_idle_old_one),
        cmocka_unit_test(R44_messages_before_handshake_are_refused),
        cmocka_unit_test(handshake_requires_proof_of_cluster_secret),
        cmocka_unit_test(peer_with_incompatible_feature_level_is_refused),
        cmocka_unit_test(join_requires_cluster_feature_level),
        cmocka_unit_test(connections_awaiting_handshake_are_limited),
        cmocka_unit_test(unfinished_handshake_or_join_times_out),
        cmocka_unit_test(upgrade_raises_feature_level_and_blocks_downgrade),
        cmocka_unit_test(old_version_exits_when_dialed_member_refuses_it),
        cmocka_unit_test(R40_forward_for_another_term_is_refused),
        cmocka_unit_test(R40_forward_to_lost_leader_is_uncertain),
        cmocka_unit_test(refused_forwards_are_resent_before_later_ones),
        cmocka_unit_test(requests_of_a_client_do_not_overtake_on_a_new_connection),
        cmocka_unit_test(large_request_stays_on_its_connection),
        cmocka_unit_test(late_failure_of_old_dial_causes_no_third_dial),
        cmocka_unit_test(only_one_of_two_concurrent_dials_stays_open),
        cmocka_unit_test(reconnecting_peer_closes_its_old_connection),
        cmocka_unit_test(transfer_extends_request_timeout_up_to_limit),
        cmocka_unit_test(busy_notices_need_their_feature_level),
        cmocka_unit_test(busy_notices_keep_a_connection_until_the_limit),
        cmocka_unit_test(keepalives_start_and_stop_on_request),
        cmocka_unit_test(keepalives_do_not_keep_a_connection_open),
        cmocka_unit_test(malformed_clock_messages_are_refused),
        cmocka_unit_test(a_relay_forwards_a_message_or_replies_close),
        cmocka_unit_test(a_tunnel_replaces_direct_connections_and_ends_at_a_gap),
        cmocka_unit_test(a_closed_tunnel_is_reported_on_the_next_connection),
        cmocka_unit_test(a_tunnel_with_a_hello_from_another_server_is_closed),
        cmocka_unit_test(malformed_relay_messages_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
