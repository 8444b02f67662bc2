/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the effects (logged state changes) and stored size of streams, and the behaviour
 * that depends on the clock or on size limits. tests/system/test_streams.py compares the
 * replies with Redis. */
#include "unit.h"

#include <stdio.h>
#include <string.h>

#include "data/naive_view.h"
#include "data/stream/stream_tree.h"

static void an_entry_is_one_effect(void **state)
{
    struct naive *n = *state;

    expect(n, "XADD s 1 a 1", "$3 1-0", "put s new");
    expect(n, "XADD s MAXLEN ~ 1 2 b 2 c x", "$3 2-0", "put s");
    expect(n, "XADD s MAXLEN 1 3 a 1", "$3 3-0", "put s; cut s");
    expect(n, "XDEL s 3 x", "-ERR Invalid stream ID specified as stream command argument", "");
    expect(n, "XDEL s 3", ":1", "remove s");
    expect(n, "XSETID s 2",
           "-ERR The ID specified in XSETID is smaller than current max_deleted_entry_id", "");
    expect(n, "COPY s t", ":1", "put t new");
    expect(n, "TYPE t", "+stream", "");
    expect(n, "XADD t 3-* a 1", "$3 3-1", "put t");
}

static void ids_grow_when_the_clock_goes_back(void **state)
{
    struct naive *n = *state;

    n->now.ms = 5000;
    expect(n, "XADD s * a 1", "$6 5000-0", "put s new");
    expect(n, "XTRIM s MAXLEN 0", ":1", "cut s");
    n->now.ms = 1000;
    expect(n, "XADD s * a 1", "$6 5000-1", "put s");
    naive_run(n, "XSETID s 5000-18446744073709551615");
    expect(n, "XADD s * a 1", "$6 5001-0", "put s");
}

static void an_idle_consumer_writes_once_a_second(void **state)
{
    struct naive *n = *state;

    naive_run(n, "XGROUP CREATE s g $ MKSTREAM");
    expect(n, "XREADGROUP GROUP g c STREAMS s >", "*-1", "put s");
    n->now.ms += 999;
    expect(n, "XREADGROUP GROUP g c STREAMS s >", "*-1", "");
    expect(n, "XREADGROUP GROUP g c STREAMS s 0", "*1 *2 $1 s *0", "");
    expect(n, "XAUTOCLAIM s g c 0 -", "*3 $3 0-0 *0 *0", "");
    n->now.ms++;
    expect(n, "XREADGROUP GROUP g c STREAMS s >", "*-1", "put s");
}

static void an_entry_is_claimed_once_it_is_idle(void **state)
{
    struct naive *n = *state;

    naive_run(n, "XADD s 1 a 1");
    naive_run(n, "XGROUP CREATE s g 0");
    naive_run(n, "XREADGROUP GROUP g c STREAMS s >");
    n->now.ms -= 10;
    expect(n, "XPENDING s g - + 1", "*1 *4 $3 1-0 $1 c :0 :1", "");
    n->now.ms += 59;
    expect(n, "XINFO CONSUMERS s g", "*1 *8 $4 name $1 c $7 pending :1 $4 idle :49 $8 inactive :49",
           "");
    expect(n, "XCLAIM s g d 50 1 JUSTID", "*0", "put s");
    n->now.ms++;
    expect(n, "XCLAIM s g d 50 1 JUSTID IDLE 7", "*1 $3 1-0", "put s; put s");
    expect(n, "XPENDING s g - + 1 d", "*1 *4 $3 1-0 $1 d :7 :1", "");
    expect(n, "XPENDING s g - + 1 c", "*0", "");
}

static void lag_is_told_unless_a_gap_lies_ahead(void **state)
{
    static const char *const steps[][2] = {
        {"XGROUP CREATE s g 0", "$-1 $3 lag :6"},
        {"XREADGROUP GROUP g c COUNT 1 STREAMS s >", ":1 $3 lag :5"},
        {"XTRIM s MAXLEN 4", ":1 $3 lag :4"},
        {"XREADGROUP GROUP g c COUNT 1 STREAMS s >", ":3 $3 lag :3"},
        {"XDEL s 1-4", ":3 $3 lag $-1"},
        {"XREADGROUP GROUP g c STREAMS s >", ":6 $3 lag :0"},
    };
    struct naive *n = *state;

    for (int i = 0; i < 6; i++)
        naive_run(n, "XADD s 1-* a 1");
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        naive_run(n, steps[i][0]);
        naive_run(n, "XINFO GROUPS s");
        assert_string_equal(strstr(n->reply, "entries-read") + sizeof "entries-read", steps[i][1]);
    }
}

static void only_entries_that_fit_the_reply_are_delivered(void **state)
{
    static const char refusal[] = "-ERR reply too large: at most 544 MB; request fewer values";
    struct naive *n = *state;

    naive_run(n, "XADD s 1 a 1");
    naive_run(n, "XADD s 2 a 2");
    naive_run(n, "XGROUP CREATE s g 0");
    n->reply_from = 0 - REPLY_BYTES_MAX;
    expect(n, "XREADGROUP GROUP g c STREAMS s >", refusal, "");
    expect(n, "XCLAIM s g c 0 1 FORCE", refusal, "");
    n->reply_from += 10;
    expect(n, "XRANGE s - +", refusal, "");
    expect(n, "XREADGROUP GROUP g c STREAMS s >", "*1 *2 $1 s *1 *2 $3 1-0 *2 $1 a $1 1",
           "put s; put s; put s");
    expect(n, "XACK s g 1 2", ":1", "remove s");
}

static void names_are_bounded(void **state)
{
    static const char *const lines[][2] = {
        {"XGROUP CREATE s", "0"},
        {"XGROUP CREATECONSUMER s g", ""},
        {"XREADGROUP GROUP g", "STREAMS s >"},
        {"XCLAIM s g", "0 1 RETRYCOUNT 9223372036854775807"},
        {"XAUTOCLAIM s g", "0 0"},
    };
    struct naive *n = *state;
    char line[2 * STREAM_NAME_MAX];

    naive_run(n, "XADD s 1 a 1");
    naive_run(n, "XGROUP CREATE s g 0");
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        for (int more = 0; more <= 1; more++) {
            snprintf(line, sizeof line, "%s %0*d %s", lines[i][0], STREAM_NAME_MAX + more, 0,
                     lines[i][1]);
            naive_run(n, line);
            assert_int_equal(n->reply[0] == '-', more);
            assert_int_equal(n->effects[0] == 0, more);
        }
    }
}

static void an_entry_takes_few_bytes_beside_its_values(void **state)
{
    enum { ENTRIES = 2000, VALUE = 16 };
    struct naive *n = *state;
    size_t bytes = 0;

    for (int i = 0; i < ENTRIES; i++) {
        n->now.ms += i % 10 == 0;
        naive_run(n, "XADD s * a-long-name sixteen-bytes-of");
    }
    for (size_t i = 0; i < n->n_pages; i++)
        bytes += n->pages[i].value.len;
    assert_in_range(bytes, ENTRIES * VALUE, ENTRIES * (VALUE + 7));
}

static void effects_that_no_command_makes_are_refused(void **state)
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

#define TEST(f) cmocka_unit_test_setup_teardown(f, naive_setup, naive_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(an_entry_is_one_effect),
        TEST(ids_grow_when_the_clock_goes_back),
        TEST(an_idle_consumer_writes_once_a_second),
        TEST(an_entry_is_claimed_once_it_is_idle),
        TEST(lag_is_told_unless_a_gap_lies_ahead),
        TEST(only_entries_that_fit_the_reply_are_delivered),
        TEST(names_are_bounded),
        TEST(an_entry_takes_few_bytes_beside_its_values),
        TEST(effects_that_no_command_makes_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
