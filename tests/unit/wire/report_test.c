/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of status requests and status reports between servers
 * (src/wire/report.h). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "wire/report.h"

static const struct report_row replicas[] = {
    {.group = {0},
     .role = REPORT_FOLLOWER,
     .leader = {2},
     .term = {UINT64_C(1) << 50},
     .applied = {7},
     .commit = {9},
     .keys = 3},
    {.group = {5}, .role = REPORT_LEADER, .leader = {1}, .problem = {(const uint8_t *)"is ill", 6}},
    {.group = {UINT32_MAX}, .role = REPORT_LEARNER, .keys = UINT64_MAX, .commands_per_s = 70000},
};

static const struct report_row digests[] = {
    {.group = {1}, .applied = {12}, .digest = UINT64_C(0x0123456789abcdef), .keys = 40},
    {.group = {2}, .applied = {13}, .digest = 1},
};

static struct buf encode_report(struct mem *mem, const struct report *r,
                                const struct report_row *rows)
{
    struct buf b = buf_new(mem);

    report_encode(&b, r);
    for (uint32_t i = 0; i < r->n_rows; i++)
        report_put_row(&b, r->kind, &rows[i]);
    return b;
}

/* Asserts that report_decode() refuses every truncation of the body `b`, and the body
 * with an extra byte, without changing the output. */
static void assert_rejects_wrong_length(struct buf *b)
{
    struct report got = {.id = 77};

    buf_put_u8(b, 0);
    for (size_t len = 0; len <= b->len; len++) {
        if (len == b->len - 1) continue;
        assert_false(report_decode((struct bytes){b->at, len}, &got));
        assert_int_equal(got.id, 77);
    }
    b->len--;
}

static void requests_round_trip_and_reject_wrong_length(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    const struct report sent[] = {
        {.kind = REPORT_GET_REPLICAS, .id = 8, .keyspace = REPORT_ALL},
        {.kind = REPORT_GET_DIGESTS, .id = UINT64_MAX, .keyspace = 4},
        {.kind = REPORT_DIGESTS_STARTED, .id = 1},
    };

    for (size_t i = 0; i < sizeof sent / sizeof sent[0]; i++) {
        struct buf b = encode_report(&mem, &sent[i], NULL);
        struct report got;
        assert_true(report_decode(buf_bytes(&b), &got));
        assert_int_equal(got.kind, sent[i].kind);
        assert_int_equal(got.id, sent[i].id);
        assert_int_equal(got.keyspace, sent[i].keyspace);
        assert_int_equal(got.n_rows, 0);
        assert_rejects_wrong_length(&b);
        buf_free(&b);
    }
}

static void replica_rows_round_trip_and_reject_wrong_length(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = encode_report(
        &mem, &(struct report){.kind = REPORT_REPLICAS, .id = 3, .n_rows = 3}, replicas);
    struct report got;

    assert_true(report_decode(buf_bytes(&b), &got));
    assert_int_equal(got.n_rows, 3);
    for (uint32_t i = 0; i < 3; i++) {
        struct report_row row;
        report_next_row(&got, &row);
        assert_int_equal(row.group.v, replicas[i].group.v);
        assert_int_equal(row.role, replicas[i].role);
        assert_int_equal(row.leader.v, replicas[i].leader.v);
        assert_int_equal(row.term.v, replicas[i].term.v);
        assert_int_equal(row.applied.v, replicas[i].applied.v);
        assert_int_equal(row.commit.v, replicas[i].commit.v);
        assert_int_equal(row.keys, replicas[i].keys);
        assert_true(bytes_equal(row.problem, replicas[i].problem));
        assert_int_equal(row.commands_per_s, replicas[i].commands_per_s);
    }
    assert_rejects_wrong_length(&b);
    buf_free(&b);
}

static void acceptor_stats_round_trip_with_reachable_peers(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf stats = buf_new(&mem);
    const struct report_acceptor sent = {.slots_owned = 1,
                                         .slots_acquired = 2,
                                         .ballot_conflicts = 3,
                                         .ballot_conflicts_recent = 4,
                                         .writes = 5,
                                         .round_trips = 6,
                                         .reads = 7,
                                         .read_retries = 8,
                                         .n_waiting = UINT64_MAX};
    struct report_acceptor a;
    struct report_row row;
    struct server_id id;
    struct report got;

    report_put_acceptor(&stats, &sent);
    buf_put_u32(&stats, 9);
    row = (struct report_row){.role = REPORT_ACCEPTOR, .mode_stats = buf_bytes(&stats)};
    struct buf b = encode_report(
        &mem, &(struct report){.kind = REPORT_REPLICAS, .id = 3, .n_rows = 1}, &row);
    assert_true(report_decode(buf_bytes(&b), &got));
    report_next_row(&got, &row);
    assert_true(report_decode_acceptor(row.mode_stats, &a));
    assert_memory_equal(&a, &sent, offsetof(struct report_acceptor, reachable));
    assert_true(report_next_reachable(&a, &id));
    assert_int_equal(id.v, 9);
    assert_false(report_next_reachable(&a, &id));
    assert_rejects_wrong_length(&b);

    buf_free(&b);
    row.mode_stats = (struct bytes){stats.at, stats.len - 1};
    b = encode_report(&mem, &(struct report){.kind = REPORT_REPLICAS, .id = 3, .n_rows = 1}, &row);
    assert_false(report_decode(buf_bytes(&b), &got));
    buf_free(&b);
    buf_free(&stats);
}

static void site_stats_round_trip_with_peer_progress(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf stats = buf_new(&mem);
    const struct report_peer_progress sent_progress[] = {{{2}, 1240, 350, UINT64_MAX},
                                                         {{3}, REPORT_UNKNOWN, 0, 0}};
    struct report_site site = {.n_tombstones = 5,
                               .oldest_tombstone_ms = 7,
                               .waits_for = {3},
                               .conflicts = 9,
                               .recent_conflicts = 8};
    struct report_peer_progress progress;
    struct report_row row;
    struct report got;

    report_put_site(&stats, &site);
    report_put_peer_progress(&stats, &sent_progress[0]);
    report_put_peer_progress(&stats, &sent_progress[1]);
    row = (struct report_row){.role = REPORT_SITE, .mode_stats = buf_bytes(&stats)};
    struct buf b = encode_report(
        &mem, &(struct report){.kind = REPORT_REPLICAS, .id = 3, .n_rows = 1}, &row);
    assert_true(report_decode(buf_bytes(&b), &got));
    report_next_row(&got, &row);
    assert_true(report_decode_site(row.mode_stats, &site));
    assert_int_equal(site.n_tombstones, 5);
    assert_int_equal(site.oldest_tombstone_ms, 7);
    assert_int_equal(site.waits_for.v, 3);
    assert_int_equal(site.conflicts, 9);
    assert_int_equal(site.recent_conflicts, 8);
    for (size_t i = 0; i < 2; i++) {
        assert_true(report_next_peer_progress(&site, &progress));
        assert_int_equal(progress.to.v, sent_progress[i].to.v);
        assert_int_equal(progress.missing_writes, sent_progress[i].missing_writes);
        assert_int_equal(progress.lag_ms, sent_progress[i].lag_ms);
        assert_int_equal(progress.sent_bytes, sent_progress[i].sent_bytes);
    }
    assert_false(report_next_peer_progress(&site, &progress));
    assert_rejects_wrong_length(&b);

    buf_free(&b);
    /* The blob itself is complete, but its content is truncated. */
    row.mode_stats = (struct bytes){stats.at, stats.len - 1};
    b = encode_report(&mem, &(struct report){.kind = REPORT_REPLICAS, .id = 3, .n_rows = 1}, &row);
    assert_false(report_decode(buf_bytes(&b), &got));
    buf_free(&b);
    buf_free(&stats);
}

static void digest_rows_round_trip_and_reject_wrong_length(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = encode_report(
        &mem, &(struct report){.kind = REPORT_DIGESTS, .id = 3, .n_rows = 2}, digests);
    struct report got;

    assert_true(report_decode(buf_bytes(&b), &got));
    for (uint32_t i = 0; i < 2; i++) {
        struct report_row row;
        report_next_row(&got, &row);
        assert_int_equal(row.group.v, digests[i].group.v);
        assert_int_equal(row.applied.v, digests[i].applied.v);
        assert_int_equal(row.digest, digests[i].digest);
        assert_int_equal(row.keys, digests[i].keys);
    }
    assert_rejects_wrong_length(&b);
    buf_free(&b);
}

static void assert_rows_rejected(struct mem *mem, enum report_kind kind,
                                 const struct report_row *rows, uint32_t n)
{
    struct buf b = encode_report(mem, &(struct report){.kind = kind, .id = 3, .n_rows = n}, rows);
    struct report got;

    assert_false(report_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

static void unsorted_or_duplicate_rows_are_rejected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    const struct report_row descending[] = {digests[1], digests[0]};
    const struct report_row twice[] = {replicas[2], replicas[2]};

    assert_rows_rejected(&mem, REPORT_DIGESTS, descending, 2);
    assert_rows_rejected(&mem, REPORT_REPLICAS, twice, 2);
}

static void unknown_version_kind_or_role_is_rejected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = encode_report(
        &mem, &(struct report){.kind = REPORT_REPLICAS, .id = 3, .n_rows = 3}, replicas);
    enum { AT_VERSION = 0, AT_KIND = 1, AT_ROLE = 2 + 8 + 1 + 4 };
    const struct {
        size_t at;
        uint8_t value;
    } wrong[] = {
        {AT_VERSION, 0}, {AT_VERSION, 2},
        {AT_KIND, 0},    {AT_KIND, REPORT_KIND_END},
        {AT_ROLE, 0},    {AT_ROLE, REPORT_ROLE_END},
    };
    struct report got;

    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        const uint8_t right = b.at[wrong[i].at];
        b.at[wrong[i].at] = wrong[i].value;
        assert_false(report_decode(buf_bytes(&b), &got));
        b.at[wrong[i].at] = right;
    }
    assert_true(report_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

static void problem_text_longer_than_255_bytes_is_rejected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    uint8_t text[REPORT_PROBLEM_MAX + 1] = {0};
    const struct report_row row = {.role = REPORT_LEADER, .problem = {text, REPORT_PROBLEM_MAX}};
    struct buf b = encode_report(
        &mem, &(struct report){.kind = REPORT_REPLICAS, .id = 3, .n_rows = 1}, &row);
    struct report got;

    assert_true(report_decode(buf_bytes(&b), &got));
    b.len -= 2 + REPORT_PROBLEM_MAX; /* Remove the blob and its two-byte length. */
    buf_put_blob(&b, (struct bytes){text, sizeof text});
    assert_false(report_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

static void excessive_row_count_is_rejected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct report got;

    report_encode(&b, &(struct report){.kind = REPORT_DIGESTS, .id = 3});
    b.len--;
    buf_put_varint(&b, UINT64_MAX);
    assert_false(report_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(requests_round_trip_and_reject_wrong_length),
        cmocka_unit_test(replica_rows_round_trip_and_reject_wrong_length),
        cmocka_unit_test(site_stats_round_trip_with_peer_progress),
        cmocka_unit_test(acceptor_stats_round_trip_with_reachable_peers),
        cmocka_unit_test(digest_rows_round_trip_and_reject_wrong_length),
        cmocka_unit_test(unsorted_or_duplicate_rows_are_rejected),
        cmocka_unit_test(unknown_version_kind_or_role_is_rejected),
        cmocka_unit_test(problem_text_longer_than_255_bytes_is_rejected),
        cmocka_unit_test(excessive_row_count_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
