/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the effects (logged state changes) and stored size of streams, and the behaviour
 * that depends on the clock or on size limits. tests/system/test_streams.py compares the
 * replies with Redis. */
#include "unit.h"

#include <stdio.h>
#include <string.h>

#include "data/stream/stream_tree.h"
#include "data/test_db.h"

static void stream_entry_is_one_effect(void **state)
{
    struct test_db *db = *state;

    expect(db, "XADD s 1 a 1", "$3 1-0", "put s new");
    expect(db, "XADD s MAXLEN ~ 1 2 b 2 c x", "$3 2-0", "put s");
    expect(db, "XADD s MAXLEN 1 3 a 1", "$3 3-0", "put s; cut s");
    expect(db, "XDEL s 3 x", "-ERR Invalid stream ID specified as stream command argument", "");
    expect(db, "XDEL s 3", ":1", "remove s");
    expect(db, "XSETID s 2",
           "-ERR The ID specified in XSETID is smaller than current max_deleted_entry_id", "");
    expect(db, "COPY s t", ":1", "put t new");
    expect(db, "TYPE t", "+stream", "");
    expect(db, "XADD t 3-* a 1", "$3 3-1", "put t");
}

static void ids_grow_when_the_clock_goes_back(void **state)
{
    struct test_db *db = *state;

    db->now.ms = 5000;
    expect(db, "XADD s * a 1", "$6 5000-0", "put s new");
    expect(db, "XTRIM s MAXLEN 0", ":1", "cut s");
    db->now.ms = 1000;
    expect(db, "XADD s * a 1", "$6 5000-1", "put s");
    test_db_run(db, "XSETID s 5000-18446744073709551615");
    expect(db, "XADD s * a 1", "$6 5001-0", "put s");
}

static void an_idle_consumer_writes_once_a_second(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "XGROUP CREATE s g $ MKSTREAM");
    expect(db, "XREADGROUP GROUP g c STREAMS s >", "*-1", "put s");
    db->now.ms += 999;
    expect(db, "XREADGROUP GROUP g c STREAMS s >", "*-1", "");
    expect(db, "XREADGROUP GROUP g c STREAMS s 0", "*1 *2 $1 s *0", "");
    expect(db, "XAUTOCLAIM s g c 0 -", "*3 $3 0-0 *0 *0", "");
    db->now.ms++;
    expect(db, "XREADGROUP GROUP g c STREAMS s >", "*-1", "put s");
}

static void entry_is_claimed_only_after_min_idle_time(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "XADD s 1 a 1");
    test_db_run(db, "XGROUP CREATE s g 0");
    test_db_run(db, "XREADGROUP GROUP g c STREAMS s >");
    db->now.ms -= 10;
    expect(db, "XPENDING s g - + 1", "*1 *4 $3 1-0 $1 c :0 :1", "");
    db->now.ms += 59;
    expect(db, "XINFO CONSUMERS s g",
           "*1 *8 $4 name $1 c $7 pending :1 $4 idle :49 $8 inactive :49", "");
    expect(db, "XCLAIM s g d 50 1 JUSTID", "*0", "put s");
    db->now.ms++;
    expect(db, "XCLAIM s g d 50 1 JUSTID IDLE 7", "*1 $3 1-0", "put s; put s");
    expect(db, "XPENDING s g - + 1 d", "*1 *4 $3 1-0 $1 d :7 :1", "");
    expect(db, "XPENDING s g - + 1 c", "*0", "");
}

static void group_lag_is_reported_unless_gap_lies_ahead(void **state)
{
    static const char *const steps[][2] = {
        {"XGROUP CREATE s g 0", "$-1 $3 lag :6"},
        {"XREADGROUP GROUP g c COUNT 1 STREAMS s >", ":1 $3 lag :5"},
        {"XTRIM s MAXLEN 4", ":1 $3 lag :4"},
        {"XREADGROUP GROUP g c COUNT 1 STREAMS s >", ":3 $3 lag :3"},
        {"XDEL s 1-4", ":3 $3 lag $-1"},
        {"XREADGROUP GROUP g c STREAMS s >", ":6 $3 lag :0"},
    };
    struct test_db *db = *state;

    for (int i = 0; i < 6; i++)
        test_db_run(db, "XADD s 1-* a 1");
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        test_db_run(db, steps[i][0]);
        test_db_run(db, "XINFO GROUPS s");
        assert_string_equal(strstr(db->reply, "entries-read") + sizeof "entries-read", steps[i][1]);
    }
}

static void only_entries_that_fit_the_reply_are_delivered(void **state)
{
    static const char refusal[] = "-ERR reply too large: at most 544 MB; request fewer values";
    struct test_db *db = *state;

    test_db_run(db, "XADD s 1 a 1");
    test_db_run(db, "XADD s 2 a 2");
    test_db_run(db, "XGROUP CREATE s g 0");
    db->reply_start = 0 - REPLY_BYTES_MAX;
    expect(db, "XREADGROUP GROUP g c STREAMS s >", refusal, "");
    expect(db, "XCLAIM s g c 0 1 FORCE", refusal, "");
    db->reply_start += 10;
    expect(db, "XRANGE s - +", refusal, "");
    expect(db, "XREADGROUP GROUP g c STREAMS s >", "*1 *2 $1 s *1 *2 $3 1-0 *2 $1 a $1 1",
           "put s; put s; put s");
    expect(db, "XACK s g 1 2", ":1", "remove s");
}

static void group_and_consumer_name_length_is_limited(void **state)
{
    static const char *const lines[][2] = {
        {"XGROUP CREATE s", "0"},
        {"XGROUP CREATECONSUMER s g", ""},
        {"XREADGROUP GROUP g", "STREAMS s >"},
        {"XCLAIM s g", "0 1 RETRYCOUNT 9223372036854775807"},
        {"XAUTOCLAIM s g", "0 0"},
    };
    struct test_db *db = *state;
    char line[2 * STREAM_NAME_MAX];

    test_db_run(db, "XADD s 1 a 1");
    test_db_run(db, "XGROUP CREATE s g 0");
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        for (int more = 0; more <= 1; more++) {
            snprintf(line, sizeof line, "%s %0*d %s", lines[i][0], STREAM_NAME_MAX + more, 0,
                     lines[i][1]);
            test_db_run(db, line);
            assert_int_equal(db->reply[0] == '-', more);
            assert_int_equal(db->effects[0] == 0, more);
        }
    }
}

static void stream_entry_has_small_storage_overhead(void **state)
{
    enum { ENTRIES = 2000, VALUE = 16 };
    struct test_db *db = *state;
    size_t bytes = 0;

    for (int i = 0; i < ENTRIES; i++) {
        db->now.ms += i % 10 == 0;
        test_db_run(db, "XADD s * a-long-name sixteen-bytes-of");
    }
    for (size_t i = 0; i < db->n_pages; i++)
        bytes += db->pages[i].value.len;
    assert_in_range(bytes, ENTRIES * VALUE, ENTRIES * (VALUE + 7));
}

static void malformed_stream_effects_are_invalid(void **state)
{
    const struct bytes fields[] = {
        BYTES_OF("\x09\x01"),             /* Entry id without its second number. */
        BYTES_OF("\x09\x01\x01\x01"),     /* Extra byte after the entry id. */
        BYTES_OF("\x09\xf8\x01\x01"),     /* Overlong encoding of a number. */
        BYTES_OF("\x08\x00\x00\x01\x01"), /* PART_OWNED, which no effect may name. */
        BYTES_OF("\x06\x05g"),            /* Truncated group name. */
        BYTES_OF("\x03\x01"),             /* Field of a list element. */
    };
    struct effect e = {.kind = EFFECT_PUT,
                       .type = ITEM_STREAM,
                       .field = BYTES_OF("\x09\x01\x01"),
                       .value = BYTES_OF("\x01\x02\x01nv")};

    (void)state;
    assert_true(effect_is_valid(&e));
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        e.field = fields[i];
        assert_false(effect_is_valid(&e));
    }
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(stream_entry_is_one_effect),
        TEST(ids_grow_when_the_clock_goes_back),
        TEST(an_idle_consumer_writes_once_a_second),
        TEST(entry_is_claimed_only_after_min_idle_time),
        TEST(group_lag_is_reported_unless_gap_lies_ahead),
        TEST(only_entries_that_fit_the_reply_are_delivered),
        TEST(group_and_consumer_name_length_is_limited),
        TEST(stream_entry_has_small_storage_overhead),
        TEST(malformed_stream_effects_are_invalid),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
