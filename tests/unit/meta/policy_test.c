/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the parsing, validation, printing and encoding of keyspace options
 * (src/meta/policy.c). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "meta/option.h"
#include "meta/policy.h"

enum { ARGS_MAX = 32 };

static struct mem mem;
static struct buf why, text;

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    why = text = buf_new(&mem);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    buf_free(&why);
    buf_free(&text);
    return mem.used == 0 ? 0 : -1;
}

/* Asserts that two policies are equal. Compares their encodings, because the padding of
 * the structs may differ. */
static void assert_same_policy(const struct policy *a, const struct policy *b)
{
    struct buf x = buf_new(&mem), y = buf_new(&mem);

    policy_encode(&x, a);
    policy_encode(&y, b);
    assert_true(bytes_equal(buf_bytes(&x), buf_bytes(&y)));
    buf_free(&x);
    buf_free(&y);
}

static bool parse(struct policy *p, bool create, const char *line)
{
    struct bytes args[ARGS_MAX];
    uint32_t n = 0;

    while (*line != '\0') {
        const size_t len = strcspn(line, " ");
        args[n++] = (struct bytes){(const uint8_t *)line, len};
        line += len + (line[len] == ' ');
    }
    why.len = 0;
    return policy_parse(p, create, args, n, &why);
}

static void assert_prints(const struct policy *p, const char *expected)
{
    text.len = 0;
    policy_print(&text, p);
    buf_put_u8(&text, 0);
    assert_string_equal((const char *)text.at, expected);
}

static void assert_refused(const struct policy *from, bool create, const char *line,
                           const char *expected)
{
    struct policy p = *from;

    assert_false(parse(&p, create, line));
    assert_same_policy(&p, from);
    buf_put_u8(&why, 0);
    assert_string_equal((const char *)why.at, expected);
}

static void options_are_parsed_and_printed(void **state)
{
    (void)state;
    struct policy p = policy_default(MODE_RAFT);

    assert_prints(&p, "MODE raft REPLICAS 3 LEARNERS 0 SHARDS 1 READ linearizable MAXLAG 0 "
                      "MAXMEMORY 0");
    assert_true(parse(&p, true,
                      "mode RAFT shards 8 replicas 5 learners 2 read any "
                      "maxlag 250 maxmemory 64mb evict none"));
    assert_prints(&p, "MODE raft REPLICAS 5 LEARNERS 2 SHARDS 8 READ any MAXLAG 250 "
                      "MAXMEMORY 67108864");
    assert_true(parse(&p, true, "ACK 2 DURABILITY memory FAILOVER manual MODE primary"));
    assert_prints(&p, "MODE primary REPLICAS 3 LEARNERS 0 SHARDS 1 ACK 2 DURABILITY memory "
                      "FAILOVER manual READ any MAXLAG 0 MAXMEMORY 0");
    assert_true(parse(&p, true, "MODE primary ACK 1 REPLICAS 2"));
    assert_true(parse(&p, true, "MODE primary ACK 2 REPLICAS 4"));
    assert_true(parse(&p, true, "MODE primary ACK 3 REPLICAS 4 FAILOVER manual"));
    assert_true(parse(&p, true, "MODE primary ACK 4 REPLICAS 5"));
    assert_true(parse(&p, true, "MODE primary ACK all READ lease"));
    assert_int_equal(p.ack, ACK_ALL);
    assert_int_equal(p.read, READ_LEASE);
}

static void printed_policy_parses_to_same_policy(void **state)
{
    (void)state;
    const char *const lines[] = {"MODE raft", "MODE raft READ any MAXLAG 9 SHARDS 1024",
                                 "MODE primary ACK async REPLICAS 1",
                                 "MODE primary ACK all LEARNERS 8"};

    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        struct policy p = policy_default(MODE_RAFT), reparsed = p;
        assert_true(parse(&p, true, lines[i]));
        text.len = 0;
        policy_print(&text, &p);
        buf_put_u8(&text, 0);
        assert_true(parse(&reparsed, true, (const char *)text.at));
        assert_same_policy(&p, &reparsed);
    }
}

static void maxlag_makes_leader_reads_require_a_lease(void **state)
{
    (void)state;
    struct policy p = policy_default(MODE_PRIMARY);

    assert_int_equal(policy_leader_read_level(&p), READ_ANY);
    assert_true(parse(&p, false, "MAXLAG 10"));
    assert_int_equal(policy_leader_read_level(&p), READ_LEASE);
    assert_true(parse(&p, false, "MAXLAG 0 READ leader"));
    assert_int_equal(policy_leader_read_level(&p), READ_LEADER);
}

static void alter_changes_only_named_options(void **state)
{
    (void)state;
    struct policy p = policy_default(MODE_RAFT);

    assert_true(parse(&p, true, "MODE raft SHARDS 8 REPLICAS 5 READ any MAXLAG 10"));
    assert_true(parse(&p, false, "REPLICAS 3"));
    assert_int_equal(p.shards, 8);
    assert_int_equal(p.maxlag_ms, 10);
    assert_int_equal(p.replicas, 3);

    /* When the mode changes, options that both modes have are kept. The others get the
     * new mode's defaults. */
    assert_true(parse(&p, false, "MODE primary ACK 1"));
    assert_prints(&p, "MODE primary REPLICAS 3 LEARNERS 0 SHARDS 8 ACK 1 DURABILITY fsync "
                      "FAILOVER auto READ any MAXLAG 0 MAXMEMORY 0");
    assert_true(parse(&p, false, "MODE raft"));
    assert_int_equal(p.ack, ACK_ASYNC);
    assert_int_equal(p.read, READ_LINEARIZABLE);
    assert_true(parse(&p, false, "MODE raft READ leader"));
    assert_int_equal(p.read, READ_LEADER);
}

static void multi_conflict_options_are_parsed_and_printed(void **state)
{
    (void)state;
    struct policy p = policy_default(MODE_RAFT);

    assert_true(parse(&p, true, "MODE multi"));
    assert_prints(&p, "MODE multi REPLICAS 3 SHARDS 1 DURABILITY fsync CONFLICT crdt "
                      "STRICT no MAXMEMORY 0");
    assert_int_equal(policy_leader_read_level(&p), READ_ANY);
    assert_true(parse(&p, true,
                      "MODE multi CONFLICT merge STRICT yes DURABILITY memory REPLICAS 2 "
                      "SCRIPT return\tvalues[1]"));
    assert_prints(&p, "MODE multi REPLICAS 2 SHARDS 1 DURABILITY memory CONFLICT merge "
                      "STRICT yes MAXMEMORY 0 SCRIPT return\tvalues[1]");

    assert_true(parse(&p, false, "SCRIPT return\tkey STRICT no"));
    assert_int_equal(p.conflict, CONFLICT_MERGE);
    assert_true(bytes_equal(p.script, BYTES_OF("return\tkey")));
    /* This also removes the script. */
    assert_true(parse(&p, false, "CONFLICT siblings"));
    assert_true(parse(&p, false, "CONFLICT merge SCRIPT x=1"));
    assert_true(parse(&p, false, "CONFLICT crdt"));
    assert_prints(&p, "MODE multi REPLICAS 2 SHARDS 1 DURABILITY memory CONFLICT crdt "
                      "STRICT no MAXMEMORY 0");
}

static void incompatible_mode_or_conflict_change_is_refused(void **state)
{
    (void)state;
    const struct {
        const char *from, *line, *why;
    } cases[] = {
        {"MODE raft LEARNERS 2", "MODE paxos",
         "BADPOLICY the keyspace has LEARNERS 2, but MODE paxos has no learners; add LEARNERS 0"},
        {"MODE multi CONFLICT lww", "CONFLICT siblings",
         "BADPOLICY CONFLICT can't be altered from lww to siblings: lww keeps one value "
         "per key, while the other settings keep all concurrent values; create another "
         "keyspace and copy the keys"},
        {"MODE multi", "CONFLICT lww",
         "BADPOLICY CONFLICT can't be altered from crdt to lww: lww keeps one value per "
         "key, while the other settings keep all concurrent values; create another "
         "keyspace and copy the keys"},
        {"MODE multi", "CONFLICT merge SCRIPT x=1",
         "BADPOLICY CONFLICT can't be altered from crdt to merge, which does not support "
         "CRDT counters; create another keyspace and copy the keys"},
        {"MODE multi CONFLICT siblings", "CONFLICT merge",
         "BADPOLICY CONFLICT merge requires SCRIPT, the Lua source of the merge "
         "function"},
        {"MODE multi CONFLICT merge SCRIPT x=1", "CONFLICT siblings SCRIPT x=1",
         "BADPOLICY SCRIPT requires CONFLICT merge"},
    };

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct policy p = policy_default(MODE_RAFT);
        assert_true(parse(&p, true, cases[i].from));
        assert_refused(&p, false, cases[i].line, cases[i].why);
    }
}

static void invalid_options_report_the_reason(void **state)
{
    (void)state;
    const struct policy raft = policy_default(MODE_RAFT);
    const struct {
        const char *line, *why;
    } cases[] = {
        {"SHARDS 8", "BADPOLICY MODE is missing; add MODE raft, primary, multi or paxos"},
        {"MODE multi READ any", "BADPOLICY READ requires MODE primary or raft"},
        {"MODE multi CONFLICT last",
         "BADPOLICY CONFLICT 'last' is not known; use crdt, lww, siblings or merge"},
        {"MODE multi STRICT 1", "BADPOLICY STRICT '1' is not known; use no or yes"},
        {"MODE multi SCRIPT x=1", "BADPOLICY SCRIPT requires CONFLICT merge"},
        {"MODE redis", "BADPOLICY MODE 'redis' is not known; use primary, raft, paxos or multi"},
        {"MODE raft ACK 1",
         "BADPOLICY ACK requires MODE primary; raft always waits for a majority"},
        {"MODE raft DURABILITY fsync",
         "BADPOLICY DURABILITY requires MODE primary or multi; raft always uses fsync"},
        {"MODE raft FAILOVER auto", "BADPOLICY FAILOVER requires MODE primary; raft "
                                    "always fails over automatically"},
        {"MODE raft CONFLICT crdt", "BADPOLICY CONFLICT requires MODE multi"},
        {"MODE raft STRICT no", "BADPOLICY STRICT requires MODE multi"},
        {"MODE raft SCRIPT x=1", "BADPOLICY SCRIPT requires MODE multi"},
        {"MODE raft REPLICAS 6", "BADPOLICY REPLICAS '6' is not a number from 1 to 5"},
        {"MODE raft REPLICAS 0", "BADPOLICY REPLICAS '0' is not a number from 1 to 5"},
        {"MODE raft REPLICAS three", "BADPOLICY REPLICAS 'three' is not a number from 1 to 5"},
        {"MODE raft SHARDS 1025", "BADPOLICY SHARDS '1025' is not a number from 1 to 1024"},
        {"MODE raft LEARNERS 9", "BADPOLICY LEARNERS '9' is not a number from 0 to 8"},
        {"MODE raft SHARDS 2 shards 2", "BADPOLICY SHARDS is given twice"},
        {"MODE raft MODE raft", "BADPOLICY MODE is given twice"},
        {"MODE raft SHARDS", "BADPOLICY SHARDS requires a value"},
        {"MODE raft COLOUR red", "BADPOLICY the option 'COLOUR' is not known"},
        {"MODE raft READ mostly",
         "BADPOLICY READ 'mostly' is not known; use linearizable, lease, leader or any"},
        {"MODE raft READ any MAXLAG 9223372036854775807",
         "BADPOLICY MAXLAG '9223372036854775807' is not a number of milliseconds "
         "from 0 to 31536000000"},
        {"MODE raft MAXLAG 5", "BADPOLICY MAXLAG requires READ any, but READ is "
                               "linearizable; use READ any or MAXLAG 0"},
        {"MODE raft MAXMEMORY much",
         "BADPOLICY MAXMEMORY 'much' is not a size such as 0, 64mb or 2gb"},
        {"MODE paxos EVICT lru", "BADPOLICY EVICT requires MODE primary, raft or multi; in MODE "
                                 "paxos, limit the data with TTLs"},
        {"MODE primary READ linearizable", "BADPOLICY READ linearizable requires MODE raft"},
        {"MODE primary ACK 2 REPLICAS 2", "BADPOLICY ACK 2 needs REPLICAS 3, and REPLICAS is 2"},
        {"MODE primary ACK 3", "BADPOLICY ACK 3 needs REPLICAS 5, and REPLICAS is 3"},
        {"MODE primary ACK 3 REPLICAS 4",
         "BADPOLICY ACK 3 needs REPLICAS 5, and REPLICAS is 4, including one learner, "
         "which ACK does not count"},
        {"MODE primary ACK 3 FAILOVER manual",
         "BADPOLICY ACK 3 needs REPLICAS 4, and REPLICAS is 3"},
        {"MODE primary ACK 9", "BADPOLICY ACK '9' is not async, all or a number from 1 to 4"},
    };

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_refused(&raft, true, cases[i].line, cases[i].why);
    assert_refused(&raft, false, "", "BADPOLICY KEYSPACE ALTER requires at least one option");
}

/* Asserts that the policy in `line` survives encoding and decoding, and that truncated or
 * invalid encodings are refused. */
static void assert_policy_round_trips(const char *line)
{
    struct policy p = policy_default(MODE_RAFT), got, before;

    assert_true(parse(&p, true, line));
    text.len = 0;
    policy_encode(&text, &p);
    struct cursor c = cursor_of(buf_bytes(&text));
    assert_true(policy_decode(&c, &got));
    assert_int_equal(cursor_remaining(&c), 0);
    assert_same_policy(&p, &got);
    memset(&got, 0x5a, sizeof got);
    memcpy(&before, &got, sizeof before);
    for (size_t len = 0; len < text.len; len++) {
        c = cursor_of((struct bytes){text.at, len});
        assert_false(policy_decode(&c, &got));
        assert_ptr_equal(c.at, text.at);
        assert_memory_equal(&got, &before, sizeof got);
    }
    /* Set each one-byte field to a value out of range. */
    for (size_t i = 0; i < 7; i++) {
        const uint8_t original = text.at[i];
        text.at[i] = 99;
        c = cursor_of(buf_bytes(&text));
        assert_false(policy_decode(&c, &got));
        text.at[i] = original;
    }
}

static void policy_round_trips_and_malformed_encoding_is_refused(void **state)
{
    (void)state;
    assert_policy_round_trips("MODE primary ACK all READ any MAXLAG 77 SHARDS 300 "
                              "MAXMEMORY 5gb LEARNERS 1");
    assert_policy_round_trips("MODE multi DURABILITY memory CONFLICT merge STRICT yes SCRIPT \n--");
    /* These bytes hold CONFLICT, STRICT and the length of the script. */
    for (size_t i = 25; i < 28; i++) {
        struct policy got;
        const uint8_t original = text.at[i];
        text.at[i] = i == 27 ? 0 : 5;
        struct cursor c = cursor_of(buf_bytes(&text));
        assert_false(policy_decode(&c, &got));
        text.at[i] = original;
    }
}

static void policy_extension_is_optional_and_validated(void **state)
{
    (void)state;
    static const uint8_t malformed[][3] = {{255, EVICT_END, 0}, {255, 1, 2}, {255, 0, 0}};
    struct policy p = policy_default(MODE_RAFT), got = p;

    text.len = 0;
    policy_encode_extension(&text, &p);
    assert_int_equal(text.len, 0);
    p.evict = EVICT_LFU;
    p.mirror = true;
    policy_encode_extension(&text, &p);
    assert_memory_equal(text.at, "\xff\x02\x01", 3);
    struct cursor c = cursor_of(buf_bytes(&text));
    assert_true(policy_decode_extension(&c, &got));
    assert_true(got.evict == EVICT_LFU && got.mirror && cursor_remaining(&c) == 0);
    for (size_t i = 0; i < sizeof malformed / sizeof *malformed; i++) {
        c = cursor_of((struct bytes){malformed[i], sizeof malformed[i]});
        assert_false(policy_decode_extension(&c, &got));
    }
}

/* The encoding must not change: released versions read these bytes and refuse any extra
 * byte. */
static void raft_policy_encoding_is_unchanged(void **state)
{
    (void)state;
    static const uint8_t raft[] = {2, 1, 1, 1, 0, 3, 0, 1, 0, 0, 0, 0, 0,
                                   0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0};
    const struct policy p = policy_default(MODE_RAFT);

    text.len = 0;
    policy_encode(&text, &p);
    assert_int_equal(text.len, sizeof raft);
    assert_memory_equal(text.at, raft, sizeof raft);
}

static void merge_script_length_is_limited(void **state)
{
    (void)state;
    struct policy p = policy_default(MODE_RAFT);
    struct buf script = buf_new(&mem);

    memset(buf_extend(&script, 16 * 1024 + 1), ' ', 16 * 1024 + 1);
    struct bytes args[] = {BYTES_OF("MODE"),  BYTES_OF("multi"),  BYTES_OF("CONFLICT"),
                           BYTES_OF("merge"), BYTES_OF("SCRIPT"), buf_bytes(&script)};
    why.len = 0;
    assert_false(policy_parse(&p, true, args, 6, &why));
    buf_put_u8(&why, 0);
    assert_string_equal((const char *)why.at,
                        "BADPOLICY SCRIPT has 16385 bytes; at most 16384 are allowed");
    args[5].len--;
    assert_true(policy_parse(&p, true, args, 6, &why));
    buf_free(&script);
}

static void assert_values_have_keywords(enum policy_option_id id, uint32_t first, uint32_t end)
{
    for (uint32_t i = 0; i < OPTION_KEYWORDS_MAX; i++)
        assert_true((policy_options[id].keywords[i] != NULL) == (i >= first && i < end));
}

static void each_enum_value_has_a_keyword(void **state)
{
    (void)state;
    assert_values_have_keywords(OPTION_MODE, 1, MODE_END);
    assert_values_have_keywords(OPTION_READ, 1, READ_END);
    assert_values_have_keywords(OPTION_DURABILITY, 1, DURABILITY_END);
    assert_values_have_keywords(OPTION_FAILOVER, 1, FAILOVER_END);
    assert_values_have_keywords(OPTION_CONFLICT, 1, CONFLICT_END);
    assert_values_have_keywords(OPTION_EVICT, 0, EVICT_END);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(options_are_parsed_and_printed),
        cmocka_unit_test(printed_policy_parses_to_same_policy),
        cmocka_unit_test(maxlag_makes_leader_reads_require_a_lease),
        cmocka_unit_test(alter_changes_only_named_options),
        cmocka_unit_test(multi_conflict_options_are_parsed_and_printed),
        cmocka_unit_test(incompatible_mode_or_conflict_change_is_refused),
        cmocka_unit_test(invalid_options_report_the_reason),
        cmocka_unit_test(policy_round_trips_and_malformed_encoding_is_refused),
        cmocka_unit_test(raft_policy_encoding_is_unchanged),
        cmocka_unit_test(policy_extension_is_optional_and_validated),
        cmocka_unit_test(merge_script_length_is_limited),
        cmocka_unit_test(each_enum_value_has_a_keyword),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
