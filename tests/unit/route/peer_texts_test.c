/* SPDX-License-Identifier: Apache-2.0 */
/* Pins the error texts that servers compare in each other's messages. Do not update a
 * test here to match an edited text, because the edit would break rolling upgrades. See
 * the header of data/error_code.def. */
#include "data/error_code.h"
#include "mem_test_alloc.h"
#include "route/stats/report.h"
#include "unit.h"

#define COUNT(array) (sizeof(array) / sizeof *(array))

struct pinned_error {
    enum error_code code;
    const char *reply;
};

/* The error texts of release 0e4bdef (feature level 1) that differ from those of level
 * 3. */
static const struct pinned_error level_1[] = {
    {ERROR_UNCERTAIN, "-UNCERTAIN the outcome is not known: the shard's leader was lost; "
                      "the command may have been applied\r\n"},
    {ERROR_CLOSED, "-TRYAGAIN a keyspace with this key's name is being created or "
                   "dropped; nothing was applied, try again\r\n"},
};

/* The error texts that release 4e1c9e5 (feature level 3) sends and compares. */
static const struct pinned_error level_3[] = {
    {ERROR_NOLEADER,
     "-NOLEADER no leader is known for this shard; nothing was applied, try again\r\n"},
    {ERROR_NOQUORUM, "-NOQUORUM too few replicas of this shard are reachable; nothing "
                     "was applied, try again\r\n"},
    {ERROR_UNCERTAIN,
     "-UNCERTAIN the outcome is not known: the server that carried it out was lost, or "
     "had to leave the keys to another one; the command may have been applied\r\n"},
    {ERROR_UNCERTAIN_LATE, "-UNCERTAIN the outcome is not known: no majority confirmed "
                           "in time; the command may have been applied\r\n"},
    {ERROR_CLOSED, "-TRYAGAIN a keyspace with this key's name is being created or dropped, or its "
                   "database swapped; nothing was applied, try again\r\n"},
    {ERROR_CLAIMED, "-TRYAGAIN a transaction over several shards has this key, and its "
                    "outcome is not known yet; nothing was applied, try again\r\n"},
    {ERROR_STALE, "-STALE this replica can't be recent enough in time; read elsewhere or "
                  "try again\r\n"},
    {ERROR_LOST, "-LOST a failover discarded what this session, or this connection since WATCH or "
                 "before WAIT, wrote or saw in this shard, or too long ago for the shard to tell; "
                 "nothing was applied; begin a new session, or UNWATCH\r\n"},
    {ERROR_TXN_LARGE, "-ERR a transaction over several shards may take 16 MB from one to "
                      "another, and compute on 100000 elements; nothing was applied; "
                      "give all keys one {hash tag} and keyspace\r\n"},
};

static const struct pinned_error level_4[] = {
    {ERROR_NOLEADER,
     "-NOLEADER no leader is known for this shard; nothing was applied, try again\r\n"},
    {ERROR_NOQUORUM, "-NOQUORUM too few replicas of this shard are reachable; nothing "
                     "was applied, try again\r\n"},
    {ERROR_UNCERTAIN,
     "-UNCERTAIN the outcome is not known: the server that executed the command became "
     "unreachable or stopped serving its keys; the command may have been applied\r\n"},
    {ERROR_UNCERTAIN_LATE, "-UNCERTAIN the outcome is not known: no majority confirmed "
                           "in time; the command may have been applied\r\n"},
    {ERROR_CLOSED, "-TRYAGAIN a keyspace with this key's name is being created or dropped, or its "
                   "database swapped; nothing was applied, try again\r\n"},
    {ERROR_CLAIMED, "-TRYAGAIN this key is locked by a cross-shard transaction whose "
                    "outcome is not known yet; nothing was applied, try again\r\n"},
    {ERROR_STALE, "-STALE this replica did not catch up in time; try again, or read from "
                  "another server\r\n"},
    {ERROR_LOST,
     "-LOST a failover discarded data that this session (or this connection, since WATCH "
     "or before WAIT) wrote or read in this shard, or the access is too old to verify; "
     "nothing was applied; start a new session, or send UNWATCH\r\n"},
    {ERROR_TXN_LARGE, "-ERR a transaction over several shards may take 16 MB from one to "
                      "another, and compute on 100000 elements; nothing was applied; "
                      "give all keys one {hash tag} and keyspace\r\n"},
    {ERROR_EXEC_KEYS, "-ERR the shard has too many keys to execute KEYS atomically; "
                      "nothing was applied; use SCAN\r\n"},
};

static void assert_recognized(const struct pinned_error *errors, size_t n)
{
    for (size_t i = 0; i < n; i++)
        for (size_t k = 0; k < COUNT(level_4); k++)
            assert_int_equal(error_matches_reply(level_4[k].code, bytes_of_str(errors[i].reply)),
                             level_4[k].code == errors[i].code);
}

static void errors_of_every_level_are_recognized(void **state)
{
    (void)state;
    assert_recognized(level_1, COUNT(level_1));
    assert_recognized(level_3, COUNT(level_3));
    assert_recognized(level_4, COUNT(level_4));
}

static void older_peers_receive_the_released_errors(void **state)
{
    struct mem mem = mem_for_test();

    (void)state;
    for (size_t i = 0; i < COUNT(level_3); i++) {
        struct buf current = buf_new(&mem), out = buf_new(&mem);
        buf_putf(&current, "-%s\r\n", error_by_code(level_3[i].code)->text);
        assert_false(error_translate_for_old_peer(buf_bytes(&current), 4, &out));
        const bool translated = error_translate_for_old_peer(buf_bytes(&current), 3, &out);
        assert_true(
            bytes_equal(buf_bytes(translated ? &out : &current), bytes_of_str(level_3[i].reply)));
        buf_free(&current);
        buf_free(&out);
    }
}

static void translation_keeps_an_appended_detail(void **state)
{
    struct mem mem = mem_for_test();
    struct buf current = buf_new(&mem), out = buf_new(&mem);

    (void)state;
    assert_false(error_translate_for_old_peer(BYTES_OF(""), 3, &out));
    assert_false(error_translate_for_old_peer(BYTES_OF("+OK\r\n"), 3, &out));
    buf_putf(&current, "-%s: detail\r\n", error_by_code(ERROR_STALE)->text);
    assert_true(error_translate_for_old_peer(buf_bytes(&current), 3, &out));
    assert_true(
        bytes_equal(buf_bytes(&out), BYTES_OF("-STALE this replica can't be recent enough in "
                                              "time; read elsewhere or try again: detail\r\n")));
    buf_free(&current);
    buf_free(&out);
}

static void refusals_of_both_levels_have_same_advice(void **state)
{
    static const struct {
        enum shard_refusal refusal;
        const char *level_3, *level_4;
    } cases[] = {
        {SHARD_NOT_READY, "it leads since just now, and is not ready yet",
         "the leader was just elected and is not ready yet"},
        {SHARD_TOO_FEW_REPLICAS, "fewer followers answer than ACK asks for",
         "fewer followers are reachable than ACK requires"},
        {SHARD_BACKLOG_FULL, "too many writes wait for a majority, or for a slow disk",
         "too many writes are waiting for a majority or for a slow disk"},
        {SHARD_DISK_FULL, "its disk has no room; writes are refused",
         "its disk has no free space; writes are refused"},
        {SHARD_NO_MEMORY, "the memory bound is reached; writes are refused",
         "the memory limit is reached; writes are refused"},
        {SHARD_CLOCK_SKEWED, "its clock is off, and the latest write is kept",
         "its clock is off, and the keyspace uses last-writer-wins"},
        {SHARD_LOG_CORRUPT, "its log is damaged, and no other server can repair it",
         "its log is damaged, and no other server can repair it"},
    };

    (void)state;
    for (size_t i = 0; i < COUNT(cases); i++) {
        const char *advice = refusal_advice(bytes_of_str(cases[i].level_3));
        assert_string_equal(refusal_report_text(cases[i].refusal, 3), cases[i].level_3);
        assert_string_equal(refusal_report_text(cases[i].refusal, 4), cases[i].level_4);
        assert_string_equal(refusal_advice(bytes_of_str(cases[i].level_4)), advice);
        assert_string_not_equal(refusal_advice(BYTES_OF("unknown")), advice);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(errors_of_every_level_are_recognized),
        cmocka_unit_test(older_peers_receive_the_released_errors),
        cmocka_unit_test(translation_keeps_an_appended_detail),
        cmocka_unit_test(refusals_of_both_levels_have_same_advice),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
