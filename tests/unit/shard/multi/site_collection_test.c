/* SPDX-License-Identifier: Apache-2.0 */
/* Tests collections in a MODE multi shard. A site is one server's replica of such a
 * shard. tests/unit/crdt tests the merge rules for single elements. */
#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "crdt/bulk_write.h"
#include "data/collection/collection.h"
#include "mem_test_alloc.h"
#include "meta/meta.h"
#include "shard/multi/site.h"
#include "shard/reshard/source_state.h"
#include "shard/shard_world.h"

static struct shard_world *three_sites_with_conflict_policy(enum policy_conflict conflict)
{
    static struct policy policy;

    policy = policy_default(MODE_MULTI);
    policy.conflict = conflict;
    return shards_new_leaderless(3, &policy);
}

static struct shard_world *three_crdt_sites(void)
{
    return three_sites_with_conflict_policy(CONFLICT_CRDT);
}

__attribute__((format(printf, 3, 4))) static const char *run_formatted_command(
    struct shard_world *w, uint32_t id, const char *format, ...)
{
    char line[4000];
    va_list args;

    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    shards_expect(w, id, line, NULL);
    return (const char *)w->reply.at;
}

static void settle_and_partition_sites(struct shard_world *w, bool cut)
{
    shards_run(w, 500);
    for (uint32_t id = 1; id <= w->n_replicas; id++) {
        shards_isolate(w, id, cut);
        w->link_down[id][id] = false;
    }
    shards_run(w, cut ? 0 : 20000);
}

static void run_tombstone_removal(struct shard_world *w, uint32_t n_sites)
{
    for (int i = 0; i < 40; i++) {
        shards_run(w, 500);
        for (uint32_t id = 1; id <= n_sites; id++)
            (void)shard_remove_expired(w->replicas[id].shard, w->wall, w->now);
    }
}

static void expect_digests_equal(struct shard_world *w)
{
    for (uint32_t id = 2; id <= w->n_replicas; id++)
        assert_int_equal(shards_digest(w, id), shards_digest(w, 1));
}

static void expect_nothing_stored(struct shard_world *w)
{
    const struct key_position keys = {0}, pages = {(uint64_t)POSITION_PAGE << KEY_POSITION_BITS};
    struct key_position at;
    struct bytes key;
    struct item item;

    for (uint32_t id = 1; id <= w->n_replicas; id++) {
        struct store *store = shard_store(w->replicas[id].shard);
        assert_false(store_next_key_or_tombstone(store, keys, 0, &at, &key, &item));
        assert_false(store_next_key_or_tombstone(store, pages, 0, &at, &key, &item));
        assert_int_equal(store_key_count(store), 0);
    }
}

/* Writes enough at sites 1 and 2 that their logs are truncated, so the sites must
 * exchange their whole state. The data exceeds one memtable, so merging it takes several
 * checkpoints. */
static void write_until_logs_truncate(struct shard_world *w)
{
    for (uint32_t id = 1; id <= 2; id++) {
        for (int i = 0; i < 400; i++)
            run_formatted_command(w, id, "HSET much %u.%d %03500d", id, i, i);
        shard_request_checkpoint(w->replicas[id].shard);
        shards_run(w, 1000);
    }
}

static const char *const writes[][2] = {
    {"EXISTS", ""},     {"HSET", "a 1 b 2"}, {"HINCRBY", "a 3"}, {"SADD", "a b"},
    {"ZINCRBY", "2 a"}, {"RPUSH", "a b"},    {"SET", "5"},       {"HDEL", "a"},
    {"ZADD", "1 a"},    {"LPOP", ""},        {"DEL", ""},        {"PEXPIRE", "100"},
};
enum {
    INITIAL_STATES = 7,
    WRITES = sizeof writes / sizeof *writes,
    KEYS = INITIAL_STATES * WRITES * WRITES
};

static void write_nth(struct shard_world *w, uint32_t id, uint32_t key, uint32_t n)
{
    run_formatted_command(w, id, "%s k%u %s", writes[n][0], key, writes[n][1]);
}

/* For each initial state of a key, runs every pair of concurrent writes at sites 1 and 2. The two
 * sites apply each pair in opposite orders. If `by_state_transfer` is false, the sites catch up
 * from the log. Appends the DUMP of every key at site i to dumps[i - 1]. */
static void run_concurrent_write_pairs(enum policy_conflict conflict, bool by_state_transfer,
                                       struct buf *dumps)
{
    struct shard_world *w = three_sites_with_conflict_policy(conflict);
    /* A quick run plays every 17th case, which still includes every state and write. */
    const uint32_t step = unit_is_quick() ? 17 : 1;

    for (uint32_t k = 0; k < KEYS; k += step)
        write_nth(w, 3, k, k / WRITES / WRITES);
    settle_and_partition_sites(w, true);
    for (uint32_t id = 1; id <= 2; id++) {
        for (uint32_t k = 0; k < KEYS; k += step)
            write_nth(w, id, k, (id == 1 ? k : k / WRITES) % WRITES);
        shards_run(w, 500);
    }
    if (by_state_transfer) write_until_logs_truncate(w);
    settle_and_partition_sites(w, false);
    run_tombstone_removal(w, 1);
    expect_digests_equal(w);
    for (uint32_t id = 1; id <= w->n_replicas; id++) {
        assert_int_equal(w->replicas[id].counts.snapshots_installed > 0, by_state_transfer);
        assert_string_equal(run_formatted_command(w, id, "HLEN much"),
                            by_state_transfer ? ":800\r\n" : ":0\r\n");
        for (uint32_t k = 0; k < KEYS; k += step) {
            run_formatted_command(w, id, "DUMP k%u", k);
            buf_put(&dumps[id - 1], w->reply.at, w->reply.len);
        }
    }
    while (run_formatted_command(w, 2, "FLUSHALL")[0] != '+')
        shards_run(w, 100);
    run_tombstone_removal(w, w->n_replicas);
    expect_nothing_stored(w);
    shards_free(w);
}

static void compare_log_and_state_transfer(enum policy_conflict conflict)
{
    struct mem mem = mem_for_test();
    struct buf dumps[6];

    for (int i = 0; i < 6; i++)
        dumps[i] = buf_new(&mem);
    run_concurrent_write_pairs(conflict, false, dumps);
    run_concurrent_write_pairs(conflict, true, dumps + 3);
    for (int i = 6; i-- > 0;) {
        assert_true(bytes_equal(buf_bytes(&dumps[i]), buf_bytes(&dumps[0])));
        buf_free(&dumps[i]);
    }
}

static void writes_commute_and_state_transfer_matches_log_replay(void **state)
{
    (void)state;
    compare_log_and_state_transfer(CONFLICT_CRDT);
    compare_log_and_state_transfer(CONFLICT_LWW);
}

static void expect_everywhere(struct shard_world *w, const char *line, const char *reply)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        assert_string_equal(run_formatted_command(w, id, "%s", line), reply);
}

static void lww_later_of_element_add_and_remove_wins(void **state)
{
    struct shard_world *w = three_sites_with_conflict_policy(CONFLICT_LWW);
    (void)state;

    run_formatted_command(w, 3, "SADD s gone back stays");
    settle_and_partition_sites(w, true);
    run_formatted_command(w, 1, "SADD s gone");
    run_formatted_command(w, 1, "SREM s back");
    run_formatted_command(w, 2, "SREM s gone");
    run_formatted_command(w, 2, "SADD s back");
    settle_and_partition_sites(w, false);
    for (int i = 0; i < 2; i++) {
        expect_everywhere(w, "SMISMEMBER s gone back stays", "*3\r\n:0\r\n:1\r\n:1\r\n");
        run_tombstone_removal(w, w->n_replicas);
    }
    expect_digests_equal(w);
    shards_free(w);
}

static void run_concurrent_del_scenario(bool by_state_transfer)
{
    struct shard_world *w = three_sites_with_conflict_policy(CONFLICT_LWW);

    run_formatted_command(w, 3, "SADD gone a");
    run_formatted_command(w, 3, "SADD text a");
    run_formatted_command(w, 3, "SADD emptied a");
    run_formatted_command(w, 3, "SADD s a");
    settle_and_partition_sites(w, true);
    for (int i = 0; i < 500; i++)
        run_formatted_command(w, 1, "SADD s older%d", i);
    run_formatted_command(w, 1, "SADD gone older");
    run_formatted_command(w, 1, "SADD text older");
    run_formatted_command(w, 1, "SADD emptied older");
    shards_run(w, 500);
    run_formatted_command(w, 2, "DEL s gone");
    run_formatted_command(w, 2, "SET text t");
    run_formatted_command(w, 2, "SREM emptied a");
    shards_run(w, 500);
    run_formatted_command(w, 1, "SADD s older7 later");
    if (by_state_transfer) write_until_logs_truncate(w);
    settle_and_partition_sites(w, false);
    shards_crash(w, 3);
    shards_start(w, 3, false);
    run_tombstone_removal(w, w->n_replicas);
    expect_everywhere(w, "SCARD s", ":2\r\n");
    expect_everywhere(w, "SMISMEMBER s older7 later", "*2\r\n:1\r\n:1\r\n");
    expect_everywhere(w, "EXISTS gone", ":0\r\n");
    expect_everywhere(w, "GET text", "$1\r\nt\r\n");
    expect_everywhere(w, "SISMEMBER emptied older", ":1\r\n");
    assert_int_equal(w->replicas[1].counts.expired, 0);
    expect_digests_equal(w);
    shards_free(w);
}

static void lww_del_removes_older_unseen_elements(void **state)
{
    (void)state;
    run_concurrent_del_scenario(false);
    run_concurrent_del_scenario(true);
}

static void type_created_last_wins_despite_later_expire(void **state)
{
    struct shard_world *w = three_crdt_sites();
    (void)state;

    settle_and_partition_sites(w, true);
    run_formatted_command(w, 1, "HSET k a 1");
    shards_run(w, 500);
    run_formatted_command(w, 2, "SADD k b");
    shards_run(w, 500);
    run_formatted_command(w, 1, "EXPIRE k 1000");
    settle_and_partition_sites(w, false);
    expect_everywhere(w, "TYPE k", "+set\r\n");
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        assert_true(w->replicas[id].counts.conflicts[CONFLICT_CRDT] > 0);
    shards_free(w);
}

/* The set expires during a partition. Each of two replicas deletes the expired set and
 * then adds an element. Replica 2 does so later, and its delete must not remove the
 * element that replica 1 has added. */
static void lww_expiry_does_not_remove_new_elements(void **state)
{
    struct shard_world *w = three_sites_with_conflict_policy(CONFLICT_LWW);
    (void)state;

    run_formatted_command(w, 3, "SADD s a b");
    run_formatted_command(w, 3, "PEXPIRE s 100");
    settle_and_partition_sites(w, true);
    run_formatted_command(w, 1, "SADD s a");
    run_formatted_command(w, 2, "SADD s c");
    settle_and_partition_sites(w, false);
    expect_everywhere(w, "SMISMEMBER s a b c", "*3\r\n:1\r\n:0\r\n:1\r\n");
    expect_digests_equal(w);
    shards_free(w);
}

static void digest_detects_change_of_one_element(void **state)
{
    struct shard_world *w = three_crdt_sites();
    (void)state;

    for (int i = 0; i < 300; i++)
        run_formatted_command(w, 1 + (uint32_t)i % 3, "ZINCRBY board 1 player%d", i);
    settle_and_partition_sites(w, true);
    expect_digests_equal(w);
    run_formatted_command(w, 1, "ZINCRBY board 1 player0");
    /* The log entry is small, regardless of the size of the sorted set. */
    assert_in_range(w->replicas[1].shard->next_entry.buf.len, 1, 120);
    assert_int_not_equal(shards_digest(w, 1), shards_digest(w, 2));
    shards_free(w);
}

static uint64_t stored_bytes(struct shard_world *w, uint32_t id)
{
    struct item item;

    assert_true(store_find(shard_store(w->replicas[id].shard), BYTES_OF("board"), &item));
    return item.value.len;
}

/* B3 in data/multi/crdt_collection.h: an element's tombstone is removed even if the
 * collection is written continuously. A restart must not bring the tombstone back. */
static void busy_collection_removes_tombstones_also_after_restart(void **state)
{
    struct shard_world *w = three_crdt_sites();
    (void)state;

    run_formatted_command(w, 1, "ZINCRBY board 1 stays");
    run_formatted_command(w, 1, "ZINCRBY board 1 %0300d", 0);
    run_formatted_command(w, 1, "ZREM board %0300d", 0);
    assert_true(stored_bytes(w, 1) > 300);
    for (int i = 0; i < 100; i++) {
        run_formatted_command(w, 1, "ZINCRBY board 1 stays");
        (void)shard_remove_expired(w->replicas[1].shard, w->wall, w->now);
        shards_run(w, 100);
    }
    assert_true(stored_bytes(w, 1) < 300);
    shards_crash(w, 1);
    shards_start(w, 1, false);
    shards_run(w, 3000);
    assert_true(stored_bytes(w, 1) < 300);
    assert_string_equal(run_formatted_command(w, 1, "ZSCORE board stays"), "$3\r\n101\r\n");
    expect_digests_equal(w);
    shards_free(w);
}

/* W1 in shard/multi/site.h: replay after a restart must restore the key count. */
static void restart_counts_string_that_replaced_collection(void **state)
{
    struct shard_world *w = three_crdt_sites();
    (void)state;

    run_formatted_command(w, 1, "RPUSH k a b");
    run_formatted_command(w, 1, "PEXPIRE k 100");
    shards_run(w, 500);
    run_formatted_command(w, 1, "SET k text");
    shards_run(w, 500);
    shards_crash(w, 1);
    shards_start(w, 1, false);
    shards_run(w, 3000);
    assert_int_equal(store_key_count(shard_store(w->replicas[1].shard)), 1);
    assert_string_equal(run_formatted_command(w, 1, "DEL k"), ":1\r\n");
    shards_free(w);
}

/* A state transfer adds writes without advancing the log index, by which the sending replica of a
 * resharding decides that its copy is complete. */
static void state_transfer_outdates_the_copy_of_a_resharding(void **state)
{
    struct shard_world *w = three_crdt_sites();
    struct shard *receiver = w->replicas[3].shard;
    static const struct meta meta = {.reshard.phase = RESHARD_COPYING};
    struct reshard_source source = {.current_index = {1}};
    (void)state;

    settle_and_partition_sites(w, true);
    write_until_logs_truncate(w);
    receiver->config.meta = &meta;
    receiver->reshard.source = &source;
    settle_and_partition_sites(w, false);
    receiver->reshard.source = NULL;
    assert_true(w->replicas[3].counts.snapshots_installed > 0);
    assert_int_equal(source.current_index.v, 0);
    shards_free(w);
}

static void overwrite_fields(struct shard_world *w, int n_fields, int round)
{
    for (int i = 0; i < n_fields; i++) {
        char small[40], large[40];

        snprintf(small, sizeof small, "HSET small f %04d", round + i);
        snprintf(large, sizeof large, "HSET large f%d %04d", i, round);
        assert_int_equal(shards_submit(w, 1, small), SHARD_ACCEPTED);
        assert_int_equal(shards_submit(w, 1, large), SHARD_ACCEPTED);
    }
}

/* Writes that share a log entry change records and pages in the memtable. They must not change a
 * checkpoint that is being written, and must reach the next one. */
static void overwrites_in_place_survive_checkpoints_and_restarts(void **state)
{
    enum { FIELDS = 200, ROUNDS = 12 };
    struct shard_world *w = three_crdt_sites();
    (void)state;

    overwrite_fields(w, FIELDS, 0);
    run_formatted_command(w, 1, "EXPIRE small 1000");
    for (int round = 1; round <= ROUNDS; round++) {
        const uint32_t id = 1 + (uint32_t)round % 3;

        overwrite_fields(w, FIELDS, round);
        shard_request_checkpoint(w->replicas[id].shard);
        shards_run(w, round % 2 == 0 ? 1 : 500);
        overwrite_fields(w, FIELDS, 100 * round);
        shards_run(w, 500);
        shards_crash(w, id);
        shards_start(w, id, false);
        shards_run(w, 3000);
        for (int i = 0; i < FIELDS; i++)
            assert_int_equal(atoi(run_formatted_command(w, id, "HGET large f%d", i) + 4),
                             100 * round);
        assert_int_equal(atoi(run_formatted_command(w, id, "HGET small f") + 4),
                         100 * round + FIELDS - 1);
    }
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        assert_int_equal(store_ttl_totals(shard_store(w->replicas[id].shard)).keys, 1);
    expect_digests_equal(w);
    shards_free(w);
}

/* A received entry changes collections and strings in turn. Committing the collections' changes
 * compacts the memtable, and so moves the string that a concurrent DEL leaves in place. */
static void surviving_string_is_intact_after_a_compaction(void **state)
{
    enum { STRINGS = 200, HASHES = 30 };
    struct shard_world *w = three_crdt_sites();
    char line[400];
    (void)state;

    for (int i = 0; i < STRINGS; i++)
        run_formatted_command(w, 1, "SET s%d old", i);
    settle_and_partition_sites(w, true);
    for (int i = 0; i < STRINGS; i++) {
        run_formatted_command(w, 2, "SET s%d survivor", i);
        for (int k = 0; k <= HASHES; k++) {
            if (k < HASHES)
                snprintf(line, sizeof line, "HSET h%d f %0*d", k, 1 + i * 37 % 300, 0);
            else
                snprintf(line, sizeof line, "DEL s%d", i);
            assert_int_equal(shards_submit(w, 1, line), SHARD_ACCEPTED);
        }
    }
    settle_and_partition_sites(w, false);
    for (int i = 0; i < STRINGS; i++)
        assert_string_equal(run_formatted_command(w, 2, "GET s%d", i), "$8\r\nsurvivor\r\n");
    shards_free(w);
}

/* Encodes and closes `b`, and opens the result, which is stored in `record`. */
static void reopen_collection(struct crdt_collection *b, struct buf *record)
{
    record->len = 0;
    crdt_collection_encode(b, record);
    crdt_collection_close(b);
    crdt_collection_open(b, buf_bytes(record), &(struct crdt_collection_pages){0}, record->mem);
}

static void record_keeps_any_times_and_any_number_of_writers(void **state)
{
    enum { WRITERS = 12 };
    struct shard_world *w = three_crdt_sites();
    struct buf record = buf_new(&w->mem);
    struct crdt_collection b;
    struct item item;
    (void)state;

    run_formatted_command(w, 1, "HSET k f v");
    assert_true(store_find(shard_store(w->replicas[1].shard), BYTES_OF("k"), &item));
    for (uint32_t i = 0; i < 3 * 63; i++) {
        const uint64_t patterns[] = {INT64_MAX, UINT64_C(1) << 62, UINT64_C(0x5a3c96e1d2b4f078)};
        const uint64_t time = patterns[i % 3] >> i / 3;
        uint64_t created_us = 0, expires_at_ms = 0;
        struct bytes cells;

        crdt_collection_open(&b, item.value, &(struct crdt_collection_pages){0}, &w->mem);
        b.bulk.is_allowed = true;
        struct crdt_collection_tree *hash = crdt_collection_tree(&b, ITEM_HASH);
        hash->created_us = hash->expires_at_ms = (int64_t)time;
        hash->n_spans = 0;
        for (uint64_t writer = 1; writer <= i % WRITERS; writer++) {
            struct value_version v = {.dot = {writer, 10 * writer}};
            crdt_bulk_on_cell_stored(&b, (struct cell_name){.type = ITEM_HASH},
                                     &(struct cell){.reg = {.at = &v, .n = 1}});
        }
        reopen_collection(&b, &record);
        struct cursor in = {record.at + 1, record.at + record.len};
        assert_true(get_blob(&in, &cells) && get_varint(&in, &created_us) &&
                    get_varint(&in, &expires_at_ms));
        assert_true(created_us == time && expires_at_ms == time);
        assert_true(hash->created_us == (int64_t)time && hash->expires_at_ms == (int64_t)time);
        assert_int_equal(hash->n_spans, i % WRITERS);
        for (uint32_t k = 0; k < hash->n_spans; k++)
            assert_int_equal(crdt_tree_spans(hash)[k].last, 10 * (k + 1));
        crdt_collection_close(&b);
    }
    buf_free(&record);
    shards_free(w);
}

static bool is_valid_collection_write(uint8_t type, struct bytes field, struct cell_write w)
{
    const struct effect e = {.kind = EFFECT_REMOVE, .field = field, .meta = {&type, 1}};

    return site_collection_effect_is_valid(&e, w, false);
}

static void malformed_collection_writes_are_refused(void **state)
{
    struct mem mem = mem_for_test();
    struct buf name = buf_new(&mem);
    uint8_t score[SCORE_BYTES];
    const struct cell_write put = {.kind = WRITE_PUT, .value = {score, sizeof score}};
    const struct cell_write empty = {.kind = WRITE_PUT};
    (void)state;

    tree_key_append_field(&name, BYTES_OF("a"));
    const struct bytes field = buf_bytes(&name), head = {NULL, 0};
    score_encode(score, 1);
    assert_true(is_valid_collection_write(ITEM_ZSET, field, put));
    assert_false(is_valid_collection_write(ITEM_ZSET, field, empty));
    assert_false(is_valid_collection_write(ITEM_ZSET, head, empty));
    assert_false(is_valid_collection_write(ITEM_ZSET, BYTES_OF("\2a"), put));
    assert_false(is_valid_collection_write(ITEM_SET, field, put));
    assert_false(is_valid_collection_write(ITEM_LIST, field, put));
    assert_false(is_valid_collection_write(ITEM_STRING, field, put));
    assert_false(is_valid_collection_write(ITEM_ZSET | SITE_META_ONLY_SEEN, field, put));
    assert_false(is_valid_collection_write(ITEM_TOMBSTONE, head, put));
    assert_false(is_valid_collection_write(ITEM_TOMBSTONE, field,
                                           (struct cell_write){.kind = WRITE_REMOVE}));
    assert_false(is_valid_collection_write(ITEM_TYPE_END, field, put));
    assert_false(
        is_valid_collection_write(ITEM_HASH, field, (struct cell_write){.kind = WRITE_ADD}));
    assert_false(is_valid_collection_write(
        ITEM_HASH, field, (struct cell_write){.kind = WRITE_PUT, .expires_at_ms = 1}));
    assert_false(
        site_collection_effect_is_valid(&(struct effect){.kind = EFFECT_REMOVE}, empty, false));
    score_encode(score, NAN);
    assert_false(is_valid_collection_write(ITEM_ZSET, field, put));
    buf_free(&name);
}

/* Offers site 1 an entry whose bulk write on the hash "h" needs a scan. Returns whether the entry
 * can be applied. */
static bool offer_bulk_write(struct shard_world *w, struct dot dot)
{
    struct mem mem = mem_for_test();
    struct buf meta = buf_new(&mem), effects = buf_new(&mem);

    buf_put_u8(&meta, ITEM_HASH | SITE_META_BULK);
    bulk_write_encode(&meta, &(struct bulk_write){.dot = dot});
    effect_encode(
        &effects,
        &(struct effect){.kind = EFFECT_REMOVE, .key = BYTES_OF("h"), .meta = buf_bytes(&meta)});
    const bool is_ready = site_bulk_prepare(w->replicas[1].shard, dot,
                                            cursor_of(buf_bytes(&effects)));
    buf_free(&effects);
    buf_free(&meta);
    return is_ready;
}

static void discarded_bulk_write_does_not_block_other_scans(void **state)
{
    struct shard_world *w = three_crdt_sites();
    uint32_t offers = 0;

    (void)state;
    for (int i = 0; i < 40; i++)
        run_formatted_command(w, 1, "HSET h %d x", i);
    shards_run(w, 500);
    w->replicas[1].budget.work_max = 16;
    assert_false(offer_bulk_write(w, (struct dot){7, 1}));
    while (!offer_bulk_write(w, (struct dot){8, 1}))
        assert_in_range(++offers, 1, 1000);
    shards_run(w, 500);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(writes_commute_and_state_transfer_matches_log_replay),
        cmocka_unit_test(lww_later_of_element_add_and_remove_wins),
        cmocka_unit_test(lww_del_removes_older_unseen_elements),
        cmocka_unit_test(type_created_last_wins_despite_later_expire),
        cmocka_unit_test(lww_expiry_does_not_remove_new_elements),
        cmocka_unit_test(digest_detects_change_of_one_element),
        cmocka_unit_test(busy_collection_removes_tombstones_also_after_restart),
        cmocka_unit_test(restart_counts_string_that_replaced_collection),
        cmocka_unit_test(state_transfer_outdates_the_copy_of_a_resharding),
        cmocka_unit_test(overwrites_in_place_survive_checkpoints_and_restarts),
        cmocka_unit_test(record_keeps_any_times_and_any_number_of_writers),
        cmocka_unit_test(discarded_bulk_write_does_not_block_other_scans),
        cmocka_unit_test(surviving_string_is_intact_after_a_compaction),
        cmocka_unit_test(malformed_collection_writes_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
