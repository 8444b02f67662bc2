/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the handshake between servers: wrong clusters and incarnations, the cluster secret, and
 * feature levels (P32). R and P numbers are scenarios in tests/scenarios.md. */
#include "peer/fixture.h"

#include <stdio.h>
#include <string.h>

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
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
