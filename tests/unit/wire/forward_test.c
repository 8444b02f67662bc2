/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of forwarded commands and their replies (src/wire/forward.c). */
#include "unit.h"

#include "forward_reader.h"
#include "mem_test_alloc.h"
#include "wire/frame.h"

static void put_exec(struct buf *b)
{
    const struct bytes set[] = {BYTES_OF("SET"), BYTES_OF("k"), BYTES_OF("")};
    const struct bytes get[] = {BYTES_OF("GET"), BYTES_OF("k")};
    const struct forward head = {.id = 77,
                                 .kind = FORWARD_EXEC,
                                 .term = {5},
                                 .resp_version = 3,
                                 .position = {{8}, {4}, true},
                                 .dedup_id = BYTES_OF("an id"),
                                 .caller = BYTES_OF("a user"),
                                 .n_watches = 2,
                                 .n_commands = 2};

    forward_encode(b, &head);
    forward_put_watch(b, &(struct forward_watch){BYTES_OF("w1"), {11}});
    forward_put_watch(b, &(struct forward_watch){BYTES_OF(""), {UINT64_MAX}});
    forward_put_command(b, set, 3);
    forward_put_command(b, get, 2);
}

static void forwarded_request_round_trips(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct forward_watch w;
    struct bytes args[3];
    struct forward f;

    put_exec(&b);
    assert_true(forward_decode(buf_bytes(&b), &f));
    assert_int_equal(f.id, 77);
    assert_int_equal(f.kind, FORWARD_EXEC);
    assert_int_equal(f.term.v, 5);
    assert_int_equal(f.resp_version, 3);
    assert_true(bytes_equal(f.dedup_id, BYTES_OF("an id")));
    assert_true(bytes_equal(f.caller, BYTES_OF("a user")));
    assert_int_equal(f.position.index.v, 8);
    assert_int_equal(f.position.term.v, 4);
    assert_true(f.position.is_committed);
    assert_int_equal(f.n_watches, 2);
    assert_int_equal(f.n_commands, 2);
    struct forward again;
    forward_set_target(b.at, 78, (struct term){6}, 15, &(struct forward_position){{9}, {6}, false});
    assert_true(forward_decode(buf_bytes(&b), &again));
    assert_int_equal(again.id, 78);
    assert_int_equal(again.term.v, 6);
    assert_int_equal(again.database, 15);
    assert_int_equal(again.resp_version, f.resp_version);
    assert_int_equal(again.position.index.v, 9);
    assert_int_equal(again.position.term.v, 6);
    assert_false(again.position.is_committed);
    assert_true(bytes_equal(again.dedup_id, f.dedup_id));
    forward_set_flow(b.at, (struct forward_flow){forward_limit_from_bytes(5000), true});
    assert_true(forward_decode(buf_bytes(&b), &again));
    assert_int_equal(forward_limit_bytes(again.flow.limit), 8192);
    assert_true(again.flow.follows);
    assert_int_equal(again.kind, FORWARD_EXEC);
    assert_int_equal(again.resp_version, f.resp_version);
    assert_int_equal(again.database, 15);

    assert_true(forward_get_watch(&f.watches, &w));
    assert_true(bytes_equal(w.key, BYTES_OF("w1")));
    assert_int_equal(w.last_change.v, 11);
    assert_true(forward_get_watch(&f.watches, &w));
    assert_int_equal(w.key.len, 0);
    assert_true(w.last_change.v == UINT64_MAX);
    assert_int_equal(cursor_remaining(&f.watches), 0);

    assert_int_equal(read_forwarded_command(&f, args, 3), 3);
    assert_true(bytes_equal(args[0], BYTES_OF("SET")));
    assert_true(bytes_equal(args[1], BYTES_OF("k")));
    assert_int_equal(args[2].len, 0);
    assert_int_equal(read_forwarded_command(&f, args, 3), 2);
    assert_true(bytes_equal(args[0], BYTES_OF("GET")));
    assert_int_equal(cursor_remaining(&f.commands), 0);
    buf_free(&b);
}

static void truncated_or_overlong_request_is_rejected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct forward f = {.id = 1234};

    put_exec(&b);
    for (size_t len = 0; len < b.len; len++) {
        assert_false(forward_decode((struct bytes){b.at, len}, &f));
        assert_int_equal(f.id, 1234);
    }
    buf_put_u8(&b, 0);
    assert_false(forward_decode(buf_bytes(&b), &f));
    assert_int_equal(f.id, 1234);
    buf_free(&b);
}

static bool can_decode_request(struct buf *b, uint8_t kind, uint8_t resp, uint64_t n_watches,
                               uint64_t n_commands, struct bytes rest)
{
    struct forward f;

    b->len = 0;
    buf_put_u64(b, 1);
    buf_put_u8(b, kind);
    buf_put_u64(b, 0);
    buf_put_u8(b, resp);
    buf_put_u64(b, 0);
    buf_put_u64(b, 0);
    buf_put_u8(b, 0);
    buf_put_varint(b, 0);
    buf_put_varint(b, n_watches);
    buf_put_varint(b, n_commands);
    buf_put(b, rest.at, rest.len);
    return forward_decode(buf_bytes(b), &f);
}

static void request_with_invalid_fields_is_rejected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    const struct bytes none = BYTES_OF(""), ping = BYTES_OF("\1\4PING");

    assert_true(can_decode_request(&b, FORWARD_COMMANDS, 2, 0, 1, ping));
    assert_true(can_decode_request(&b, FORWARD_WATCH, 0, 0, 0, none));
    assert_false(can_decode_request(&b, 0, 2, 0, 1, ping));
    assert_false(can_decode_request(&b, FORWARD_KIND_END, 2, 0, 1, ping));
    assert_false(can_decode_request(&b, FORWARD_COMMANDS, 0, 0, 1, ping));
    assert_false(can_decode_request(&b, FORWARD_COMMANDS, 4, 0, 1, ping));
    assert_false(can_decode_request(&b, FORWARD_META, 2, 0, 0, none));
    assert_false(can_decode_request(&b, FORWARD_WAIT, 2, 0, 0, none));
    /* A command without a name. */
    assert_false(can_decode_request(&b, FORWARD_COMMANDS, 2, 0, 1, BYTES_OF("\0")));
    assert_false(can_decode_request(&b, FORWARD_COMMANDS, 2, 0, 1, BYTES_OF("\2\4PING")));
    assert_false(can_decode_request(&b, FORWARD_COMMANDS, 2, 0, FORWARD_COMMANDS_MAX + 1, ping));
    assert_false(can_decode_request(&b, FORWARD_COMMANDS, 2, UINT64_MAX, 1, ping));
    assert_false(can_decode_request(&b, FORWARD_COMMANDS, 2, 0, 1,
                                    BYTES_OF("\xff\xff\xff\xff\xff\xff\xff\xff\xff\1")));
    buf_free(&b);
}

static void reply_round_trips_and_rejects_malformed_input(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    const size_t head = 8 + 1 + 8 + 4 + 17;
    const struct forward_reply sent = {.id = 3,
                                       .status = FORWARD_REFUSED,
                                       .term = {4},
                                       .leader = {5},
                                       .position = {{6}, {2}, true},
                                       .bytes = BYTES_OF("+OK\r\n")};
    struct forward_reply got = {.id = 1234};

    forward_reply_encode(&b, &sent);
    for (size_t len = 0; len < head; len++) {
        assert_false(forward_reply_decode((struct bytes){b.at, len}, &got));
        assert_int_equal(got.id, 1234);
    }
    assert_true(forward_reply_decode(buf_bytes(&b), &got));
    assert_int_equal(got.id, 3);
    assert_int_equal(got.status, FORWARD_REFUSED);
    assert_int_equal(got.term.v, 4);
    assert_int_equal(got.leader.v, 5);
    assert_int_equal(got.position.index.v, 6);
    assert_int_equal(got.position.term.v, 2);
    assert_true(got.position.is_committed);
    assert_true(bytes_equal(got.bytes, sent.bytes));

    b.at[8] = FORWARD_STATUS_END;
    assert_false(forward_reply_decode(buf_bytes(&b), &got));
    b.at[8] = 0;
    assert_false(forward_reply_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(forwarded_request_round_trips),
        cmocka_unit_test(truncated_or_overlong_request_is_rejected),
        cmocka_unit_test(request_with_invalid_fields_is_rejected),
        cmocka_unit_test(reply_round_trips_and_rejects_malformed_input),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
