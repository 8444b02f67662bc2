/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the expiry of hash fields with a controlled clock.
 * tests/system/test_field_deadlines.py tests the replies that do not depend on timing. */
#include "unit.h"

#include <stdio.h>

#include "data/collection/field_ttl.h"
#include "data/naive_view.h"

#define told(n, line, reply_) (naive_run(n, line), assert_string_equal((n)->reply, reply_))

/* Adds `count` fields f0, f1, ... to hash h, each with a TTL of 100 ms. */
static void put_timed(struct naive *n, uint32_t count)
{
    char line[60];

    for (uint32_t i = 0; i < count; i++) {
        snprintf(line, sizeof line, "HSET h f%u 5", i);
        told(n, line, ":1");
        snprintf(line, sizeof line, "HPEXPIRE h 100 FIELDS 1 f%u", i);
        told(n, line, "*1 :1");
    }
}

static void a_follower_shows_no_field_that_has_expired(void **state)
{
    struct naive *n = *state;

    put_timed(n, 50);
    naive_run(n, "HSET h a 1");
    n->replica = true;
    n->now.ms += 100;
    expect(n, "HLEN h", ":51", "");
    n->now.ms++;
    expect(n, "HLEN h", ":1", "");
    expect(n, "HMGET h f0 a", "*2 $-1 $1 1", "");
    expect(n, "HEXISTS h f1", ":0", "");
    expect(n, "HGETALL h", "*2 $1 a $1 1", "");
    expect(n, "HSCAN h 0 COUNT 100", "*2 $1 0 *2 $1 a $1 1", "");
    expect(n, "HRANDFIELD h", "$1 a", "");
    expect(n, "HRANDFIELD h 5", "*1 $1 a", "");
    expect(n, "HRANDFIELD h -2", "*2 $1 a $1 a", "");
    naive_run(n, "HRANDFIELD h -2000");
    assert_memory_equal(n->reply, "-TRYAGAIN ", 10);
    expect(n, "HPTTL h FIELDS 2 f0 a", "*2 :-2 :-1", "");
}

static void the_last_field_takes_the_key_along(void **state)
{
    struct naive *n = *state;

    put_timed(n, 200);
    told(n, "PTTL h", ":-1");
    n->now.ms += 101;
    n->replica = true;
    expect(n, "EXISTS h", ":0", "");
    expect(n, "TYPE h", "+none", "");
    n->replica = false;
    assert_int_equal(command_delete_if_expired(&n->view, BYTES_OF("h"), n->now), 1);
    told(n, "DBSIZE", ":0");
}

static void an_entry_removes_a_bounded_number(void **state)
{
    struct naive *n = *state;

    put_timed(n, FIELD_TTL_CUT_MAX + 7);
    naive_run(n, "HSET h a 1");
    n->now.ms += 101;
    assert_int_equal(command_delete_if_expired(&n->view, BYTES_OF("h"), n->now), FIELD_TTL_CUT_MAX);
    assert_int_equal(command_delete_if_expired(&n->view, BYTES_OF("h"), n->now), 7);
    assert_int_equal(command_delete_if_expired(&n->view, BYTES_OF("h"), n->now), 0);
    n->now.ms -= 101;
    expect(n, "HGETALL h", "*2 $1 a $1 1", "");
}

static void writes_meet_none_that_wait_for_their_removal(void **state)
{
    struct naive *n = *state;

    put_timed(n, 8 * FIELD_TTL_CUT_MAX);
    naive_run(n, "HSET h stays 1 a 5 b 5 c 5");
    naive_run(n, "HPEXPIRE h 101 FIELDS 3 a b c");
    n->now.ms += 102;
    told(n, "HINCRBY h a 1", ":1");
    told(n, "HSETNX h b 1", ":1");
    told(n, "HPERSIST h FIELDS 3 a b c", "*3 :-1 :-1 :-2");
    told(n, "HPEXPIRE h 5 FIELDS 1 c", "*1 :-2");
    told(n, "HDEL h c a b stays", ":3");
    told(n, "DBSIZE", ":0");
}

static void a_hash_without_deadlines_is_as_it_was(void **state)
{
    struct naive *n = *state;

    naive_run(n, "HSET h a 1 b 2");
    const size_t len = n->entries[0].value.len;
    told(n, "HPEXPIRE h 1001 FIELDS 2 a b", "*2 :1 :1");
    told(n, "HTTL h FIELDS 1 a", "*1 :2");
    told(n, "HPERSIST h FIELDS 1 a", "*1 :1");
    told(n, "HSET h b 3", ":0");
    /* The record may grow by one byte, for the key prefix of its page. */
    assert_in_range(n->entries[0].value.len, len, len + 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, naive_setup, naive_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_follower_shows_no_field_that_has_expired),
        TEST(the_last_field_takes_the_key_along),
        TEST(an_entry_removes_a_bounded_number),
        TEST(writes_meet_none_that_wait_for_their_removal),
        TEST(a_hash_without_deadlines_is_as_it_was),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
