/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the requests that one server forwards to another. R numbers are scenarios in
 * tests/scenarios.md. */
#include "peer/fixture.h"
#include "replication/raft/raft.h"

#include <stdio.h>
#include <string.h>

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
    piece_encode_header(buf_extend(&body, PIECE_HEADER_BYTES), &piece);
    buf_put(&body, piece.bytes.at, piece.bytes.len);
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R40_forward_for_another_term_is_refused),
        cmocka_unit_test(R40_forward_to_lost_leader_is_uncertain),
        cmocka_unit_test(refused_forwards_are_resent_before_later_ones),
        cmocka_unit_test(requests_of_a_client_do_not_overtake_on_a_new_connection),
        cmocka_unit_test(large_request_stays_on_its_connection),
        cmocka_unit_test(transfer_extends_request_timeout_up_to_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
