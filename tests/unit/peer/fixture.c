/* SPDX-License-Identifier: Apache-2.0 */
#include "peer/fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "context/context.h"
#include "forward_reader.h"
#include "mem_test_alloc.h"
#include "replication/raft/raft.h"

void mac_for_test(struct bytes secret, struct bytes message, uint8_t out[32])
{
    for (uint64_t i = 0; i < 4; i++)
        store_u64le(out + 8 * i, hash64_seed(message, hash64_seed(secret, i)));
}

static uint64_t perform_wal_op(struct fixture *fx, const struct wal_op *op)
{
    if (op->file == WAL_WATERMARK_FILE) return 0; /* Recovery does not need that file. */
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

void run_iteration(struct fixture *fx)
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

void run_for_ms(struct fixture *fx, uint32_t ms)
{
    for (uint32_t i = 0; i < ms; i++) {
        fx->now.ns += NS_PER_MS;
        server_set_time(fx->server, fx->now, (struct wall_time){1000000 + i});
        for (uint32_t iteration = 0; iteration < 4; iteration++)
            run_iteration(fx);
    }
}

void start_server(struct fixture *fx, const char *secret, uint32_t feature)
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

void stop_server(struct fixture *fx)
{
    server_free(fx->server);
    assert_int_equal(fx->mem.used, 0);
    fx->ready = false;
}

struct fixture *fixture_new_at_level(const char *secret, uint32_t feature)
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

struct fixture *fixture_new(const char *secret)
{
    return fixture_new_at_level(secret, 0);
}

void fixture_free(struct fixture *fx)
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

void deliver_bytes(struct fixture *fx, uint64_t conn, struct bytes bytes)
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

struct frame make_header(const struct fixture *fx, enum frame_kind kind)
{
    return (struct frame){
        .kind = kind,
        .cluster = fx->server->identity.cluster,
        .from = {2},
        .to = server_get_id(fx->server),
        .incarnation = {99},
    };
}

void deliver_frame(struct fixture *fx, uint64_t conn, const struct frame *head, struct bytes body)
{
    struct buf out = buf_new(&fx->test_mem);
    const size_t at = frame_begin(&out, head);

    buf_put(&out, body.at, body.len);
    frame_end(&out, at);
    deliver_bytes(fx, conn, buf_bytes(&out));
    buf_free(&out);
}

void deliver_hello(struct fixture *fx, uint64_t conn, const struct frame *head, bool has_secret,
                   uint32_t feature)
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

void connect_with_hello_at_level(struct fixture *fx, uint64_t conn, const struct frame *head,
                                 bool has_secret, uint32_t feature)
{
    server_peer_open(fx->server, (struct conn_id){conn}, BYTES_OF("127.0.0.1:9"), false);
    deliver_hello(fx, conn, head, has_secret, feature);
}

void connect_with_hello(struct fixture *fx, uint64_t conn, const struct frame *head,
                        bool has_secret)
{
    connect_with_hello_at_level(fx, conn, head, has_secret, META_FEATURE_LEVEL_MAX);
}

bool find_sent_frame(const struct fixture *fx, uint64_t conn, enum frame_kind kind, uint32_t nth,
                     struct frame *out)
{
    struct bytes left = buf_bytes(&fx->sent[conn]);
    size_t used, want;

    while (left.len > 0 && frame_decode(left, &used, &want, out) == FRAME_OK) {
        if (out->kind == kind && nth-- == 0) return true;
        left = (struct bytes){left.at + used, left.len - used};
    }
    return false;
}

void expect_refused(struct fixture *fx, uint64_t conn, const char *why)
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

void connect_as_peer(struct fixture *fx, uint64_t conn)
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

struct shard *data_shard(const struct fixture *fx)
{
    struct shard *s;

    for (uint32_t i = 0; (s = server_next_replica(fx->server, &i)) != NULL;)
        if (shard_group(s).v != 0) return s;
    fail_msg("no shard");
    return NULL;
}

struct group_id data_group(const struct fixture *fx)
{
    return shard_group(data_shard(fx));
}

void deliver_append(struct fixture *fx, uint64_t conn, const struct frame *head,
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

bool try_join(struct fixture *fx, uint64_t conn, uint32_t feature, char text[300])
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

void client_sends(struct fixture *fx, uint64_t conn, const char *text)
{
    size_t space = 0;
    const size_t len = strlen(text);
    uint8_t *at = server_get_client_read_buffer(fx->server, (struct conn_id){conn}, &space);

    assert_true(space >= len);
    memcpy(at, bytes_of_str(text).at, len);
    server_on_client_data(fx->server, (struct conn_id){conn}, len);
}

bool output_starts_with(struct fixture *fx, uint64_t conn, const char *text)
{
    struct buf *b = &fx->sent[conn];
    const size_t len = strlen(text);

    return b->len >= len && memcmp(b->at, text, len) == 0;
}

bool find_sent_forward(const struct fixture *fx, uint64_t conn, uint32_t nth, struct forward *out,
                       struct bytes *last)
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
            const uint32_t n = read_forwarded_command(&copy, args, 8);
            assert_in_range(n, 1, 8);
            *last = args[n - 1];
            return true;
        }
    }
    return false;
}

void expect_forward(const struct fixture *fx, uint64_t conn, uint32_t nth, const char *last,
                    struct forward *out)
{
    struct bytes got;

    assert_true(find_sent_forward(fx, conn, nth, out, &got));
    assert_true(bytes_equal(got, bytes_of_str(last)));
}

struct fixture *fixture_new_with_pending_dial(struct term *term)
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
