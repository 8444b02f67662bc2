/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the expiry of hash fields with a controlled clock.
 * tests/system/test_field_deadlines.py tests the replies that do not depend on timing. */
#include "unit.h"

#include <stdio.h>

#include "data/collection/field_ttl.h"
#include "data/test_db.h"

#define expect_reply(db, line, reply_)                                                             \
    (test_db_run(db, line), assert_string_equal((db)->reply, reply_))

/* Adds `count` fields f0, f1, ... to hash h, each with a TTL of 100 ms. */
static void put_fields_with_ttl(struct test_db *db, uint32_t count)
{
    char line[60];

    for (uint32_t i = 0; i < count; i++) {
        snprintf(line, sizeof line, "HSET h f%u 5", i);
        expect_reply(db, line, ":1");
        snprintf(line, sizeof line, "HPEXPIRE h 100 FIELDS 1 f%u", i);
        expect_reply(db, line, "*1 :1");
    }
}

static void follower_hides_expired_fields(void **state)
{
    struct test_db *db = *state;

    put_fields_with_ttl(db, 50);
    test_db_run(db, "HSET h a 1");
    db->is_replica = true;
    db->now.ms += 100;
    expect(db, "HLEN h", ":51", "");
    db->now.ms++;
    expect(db, "HLEN h", ":1", "");
    expect(db, "HMGET h f0 a", "*2 $-1 $1 1", "");
    expect(db, "HEXISTS h f1", ":0", "");
    expect(db, "HGETALL h", "*2 $1 a $1 1", "");
    expect(db, "HSCAN h 0 COUNT 100", "*2 $1 0 *2 $1 a $1 1", "");
    expect(db, "HRANDFIELD h", "$1 a", "");
    expect(db, "HRANDFIELD h 5", "*1 $1 a", "");
    expect(db, "HRANDFIELD h -2", "*2 $1 a $1 a", "");
    test_db_run(db, "HRANDFIELD h -2000");
    assert_memory_equal(db->reply, "-TRYAGAIN ", 10);
    expect(db, "HPTTL h FIELDS 2 f0 a", "*2 :-2 :-1", "");
}

static void expiry_of_last_field_deletes_key(void **state)
{
    struct test_db *db = *state;

    put_fields_with_ttl(db, 200);
    expect_reply(db, "PTTL h", ":-1");
    db->now.ms += 101;
    db->is_replica = true;
    expect(db, "EXISTS h", ":0", "");
    expect(db, "TYPE h", "+none", "");
    db->is_replica = false;
    assert_int_equal(command_delete_if_expired(&db->view, BYTES_OF("h"), db->now), 1);
    expect_reply(db, "DBSIZE", ":0");
}

static void expired_fields_are_removed_in_limited_batches(void **state)
{
    struct test_db *db = *state;

    put_fields_with_ttl(db, FIELD_TTL_CUT_MAX + 7);
    test_db_run(db, "HSET h a 1");
    db->now.ms += 101;
    assert_int_equal(command_delete_if_expired(&db->view, BYTES_OF("h"), db->now),
                     FIELD_TTL_CUT_MAX);
    assert_int_equal(command_delete_if_expired(&db->view, BYTES_OF("h"), db->now), 7);
    assert_int_equal(command_delete_if_expired(&db->view, BYTES_OF("h"), db->now), 0);
    db->now.ms -= 101;
    expect(db, "HGETALL h", "*2 $1 a $1 1", "");
}

static void writes_ignore_expired_fields_awaiting_removal(void **state)
{
    struct test_db *db = *state;

    put_fields_with_ttl(db, 8 * FIELD_TTL_CUT_MAX);
    test_db_run(db, "HSET h stays 1 a 5 b 5 c 5");
    test_db_run(db, "HPEXPIRE h 101 FIELDS 3 a b c");
    db->now.ms += 102;
    expect_reply(db, "HINCRBY h a 1", ":1");
    expect_reply(db, "HSETNX h b 1", ":1");
    expect_reply(db, "HPERSIST h FIELDS 3 a b c", "*3 :-1 :-1 :-2");
    expect_reply(db, "HPEXPIRE h 5 FIELDS 1 c", "*1 :-2");
    expect_reply(db, "HDEL h c a b stays", ":3");
    expect_reply(db, "DBSIZE", ":0");
}

static void hash_regains_its_size_when_ttls_are_removed(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "HSET h a 1 b 2");
    const size_t len = db->entries[0].value.len;
    expect_reply(db, "HPEXPIRE h 1001 FIELDS 2 a b", "*2 :1 :1");
    expect_reply(db, "HTTL h FIELDS 1 a", "*1 :2");
    expect_reply(db, "HPERSIST h FIELDS 1 a", "*1 :1");
    expect_reply(db, "HSET h b 3", ":0");
    /* The record may grow by one byte, for the key prefix of its page. */
    assert_in_range(db->entries[0].value.len, len, len + 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(follower_hides_expired_fields),
        TEST(expiry_of_last_field_deletes_key),
        TEST(expired_fields_are_removed_in_limited_batches),
        TEST(writes_ignore_expired_fields_awaiting_removal),
        TEST(hash_regains_its_size_when_ttls_are_removed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
