/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that effects are portable. A second store receives a snapshot of a source as effects,
 * and then the source's later effects. Both stores must give the same replies, although their
 * trees have different pages and indexes. */
#include "unit.h"

#include <stdio.h>

#include "data/backup_format.h"
#include "data/collection/collection.h"
#include "data/mirror_effects.h"
#include "data/multi/siblings.h"
#include "mem_test_alloc.h"
#include "resp/reply.h"
#include "store/disk/kv_memory.h"
#include "store/readers/export.h"

enum { ARGS_MAX = 16, CHUNK_BYTES = 3000, LARGE_BYTES = 2 * STORE_PIECE_BYTES + 5 };

struct test_store {
    struct kv_memory *engine;
    struct store *store;
    struct log_index index;
    struct test_store *mirror; /* Receives each effect too, or NULL. */
    struct buf reply;
};

struct export_fixture {
    struct mem mem;
    struct test_store source, target;
    struct wall_time now;
    struct buf large;
};

static bool view_find(void *ctx, struct bytes key, struct item *out)
{
    return store_find(((struct test_store *)ctx)->store, key, out);
}

static void view_emit(void *ctx, const struct effect *e)
{
    struct test_store *s = ctx;

    assert_true(effect_is_valid(e));
    if (s->mirror != NULL) store_stage(s->mirror->store, s->mirror->index, e);
    store_stage(s->store, s->index, e);
}

static void view_read(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    store_read_value(((struct test_store *)ctx)->store, key, from, len, out);
}

static struct bytes view_page(void *ctx, struct tree_id id, uint64_t number)
{
    return store_get_page(((struct test_store *)ctx)->store, id, number);
}

static void view_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    store_read_page(((struct test_store *)ctx)->store, id, number, out);
}

static void commit(struct test_store *s)
{
    store_commit(s->store, s->index);
    s->index.v++;
}

/* Runs the words of `text` as a command. The word LARGE stands for r->large. */
static void run_on(struct export_fixture *r, struct test_store *s, const char *text, bool may_write)
{
    const struct view view = {.ctx = s,
                              .find = view_find,
                              .emit = view_emit,
                              .read_value = view_read,
                              .get_page = view_page,
                              .get_string_page = view_page,
                              .read_page = view_read_page,
                              .orders_hashes = true,
                              .allows_batches = true,
                              .scratch = &r->mem};
    const struct command *container;
    struct bytes args[ARGS_MAX];
    struct prng prng = prng_seed(s->index.v);
    uint32_t n = 0;
    bool stopped = false;

    for (; *text != 0; n++) {
        args[n] = (struct bytes){(const uint8_t *)text, strcspn(text, " ")};
        text += args[n].len + (text[args[n].len] == ' ');
        if (bytes_equal(args[n], BYTES_OF("LARGE"))) args[n] = buf_bytes(&r->large);
    }
    s->reply.len = 0;
    command_run(&(struct command_call){.command = command_find(args, n, &container),
                                       .args = args,
                                       .n_args = n,
                                       .now = r->now,
                                       .prng = &prng,
                                       .view = &view,
                                       .reply = &(struct reply){&s->reply, 2},
                                       .may_write = may_write,
                                       .scan_keys_max = 1,
                                       .aborted = &stopped});
    assert_true(s->reply.at[0] != '-');
}

static void run_on_source_and_commit(struct export_fixture *r, const char *text)
{
    run_on(r, &r->source, text, true);
    commit(&r->source);
    commit(&r->target);
}

/* Runs `before`, a number and `after` as a command, for each number below `n`. */
static void run_numbered_commands(struct export_fixture *r, const char *before, uint32_t n,
                                  const char *after)
{
    char text[100];

    for (uint32_t i = 0; i < n; i++) {
        snprintf(text, sizeof text, "%s%u%s", before, i, after);
        run_on_source_and_commit(r, text);
    }
}

static void expect_same_reply_from_both(struct export_fixture *r, const char *text)
{
    run_on(r, &r->source, text, false);
    run_on(r, &r->target, text, false);
    if (!bytes_equal(buf_bytes(&r->source.reply), buf_bytes(&r->target.reply)))
        fail_msg("the replies to %s differ", text);
}

static void test_store_open(struct export_fixture *r, struct test_store *s)
{
    bool found;

    *s = (struct test_store){
        .engine = kv_memory_new(&r->mem), .index = {1}, .reply = buf_new(&r->mem)};
    s->store = store_open(
        &(struct store_config){.group = {1}, .kv = kv_memory_as_kv(s->engine), .mem = &r->mem},
        &found);
}

static void test_store_close(struct test_store *s)
{
    store_verify(s->store);
    store_free(s->store);
    kv_memory_free(s->engine);
    buf_free(&s->reply);
}

static int set_up(void **state)
{
    struct export_fixture *r = calloc(1, sizeof *r);

    r->mem = mem_for_test();
    r->now.ms = 1000;
    r->large = buf_new(&r->mem);
    for (uint32_t i = 0; i < LARGE_BYTES; i++)
        buf_put_u8(&r->large, (uint8_t)(i % 251));
    test_store_open(r, &r->source);
    test_store_open(r, &r->target);
    *state = r;
    return 0;
}

static int tear_down(void **state)
{
    struct export_fixture *r = *state;

    test_store_close(&r->source);
    test_store_close(&r->target);
    buf_free(&r->large);
    assert_int_equal(r->mem.used, 0);
    free(r);
    return 0;
}

static struct store_export *open_export(struct export_fixture *r)
{
    struct test_store *s = &r->source;
    struct kv_job *job = store_checkpoint_job(s->store,
                                              &(struct store_base){.index = {s->index.v - 1}});

    store_job_done(s->store, job, kv_memory_run_job(s->engine, job, 0));
    return store_export_open(&r->mem, kv_memory_as_kv(s->engine), (struct group_id){1});
}

/* Applies a snapshot of the source to the target, which then follows the source. Returns the
 * result of the last step. */
static enum export_effects_result copy_snapshot(struct export_fixture *r, struct store_export *x)
{
    struct buf chunk = buf_new(&r->mem);
    enum export_effects_result result;
    struct effect e;

    do {
        const size_t before = chunk.len;
        size_t budget = 500;
        result = store_export_read_effects(x, CHUNK_BYTES, &budget, &chunk);
        assert_true(chunk.len - before < STORE_PIECE_BYTES + CHUNK_BYTES);
        if (result != EXPORT_EFFECTS_CHUNK && result != EXPORT_EFFECTS_END) continue;
        for (struct cursor in = cursor_of(buf_bytes(&chunk)); cursor_remaining(&in) > 0;) {
            assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
            view_emit(&r->target, &e);
        }
        commit(&r->target);
        chunk.len = 0;
    } while (result == EXPORT_EFFECTS_MORE || result == EXPORT_EFFECTS_CHUNK);
    store_export_close(x);
    buf_free(&chunk);
    r->source.mirror = &r->target;
    return result;
}

static void begin_mirroring(struct export_fixture *r)
{
    assert_int_equal(copy_snapshot(r, open_export(r)), EXPORT_EFFECTS_END);
    assert_int_equal(store_key_count(r->target.store), store_key_count(r->source.store));
}

static void exported_strings_keep_content_and_expiry(void **state)
{
    struct export_fixture *r = *state;

    run_on_source_and_commit(r, "set large LARGE pxat 5000");
    run_on_source_and_commit(r, "setrange sparse 200000 end");
    run_on_source_and_commit(r, "setrange sparse 915 across-two-chunks");
    run_on_source_and_commit(r, "pexpireat sparse 6000");
    run_on_source_and_commit(r, "hset hash f LARGE");
    begin_mirroring(r);
    run_on_source_and_commit(r, "append sparse more");
    expect_same_reply_from_both(r, "mget large sparse");
    expect_same_reply_from_both(r, "pexpiretime large");
    expect_same_reply_from_both(r, "pexpiretime sparse");
    expect_same_reply_from_both(r, "hgetall hash");
}

static void exported_hashes_keep_order_and_expired_fields(void **state)
{
    struct export_fixture *r = *state;

    run_numbered_commands(r, "hset small f", 200, " v");
    run_numbered_commands(r, "hsetex big pxat 2000 fields 1 f", 600, " v");
    run_on_source_and_commit(r, "hset big stays v");
    run_on_source_and_commit(r, "hpexpireat small 2000 fields 2 f3 f9");
    run_on_source_and_commit(r, "hpexpireat small 9000 fields 1 f4");
    r->now.ms = 3000;
    begin_mirroring(r);
    run_on_source_and_commit(r, "hset small f3 again");
    run_on_source_and_commit(r, "hset big f1 again");
    expect_same_reply_from_both(r, "hgetall small");
    expect_same_reply_from_both(r, "hpexpiretime small fields 2 f3 f4");
    r->now.ms = 1000;
    expect_same_reply_from_both(r, "hgetall big");
}

static void exported_streams_keep_consumer_groups(void **state)
{
    struct export_fixture *r = *state;

    run_numbered_commands(r, "xadd s 1", 300, "-1 a 1 b text");
    run_on_source_and_commit(r, "xadd s 9000-1 other LARGE");
    run_on_source_and_commit(r, "xgroup create s g 0");
    run_on_source_and_commit(r, "xreadgroup group g c count 200 streams s >");
    run_on_source_and_commit(r, "xdel s 15-1");
    run_on_source_and_commit(r, "xgroup create empty g $ mkstream");
    begin_mirroring(r);
    expect_same_reply_from_both(r, "xinfo stream s full count 0");
    run_on_source_and_commit(r, "xgroup delconsumer s g c");
    run_on_source_and_commit(r, "xtrim s maxlen 10");
    expect_same_reply_from_both(r, "xinfo stream s full count 0");
    expect_same_reply_from_both(r, "xinfo stream empty full");
}

static void batch_removals_apply_to_different_page_layout(void **state)
{
    struct export_fixture *r = *state;

    run_numbered_commands(r, "sadd set m", 9000, "");
    for (uint32_t i = 0; i < 100; i++)
        run_numbered_commands(r, "lpush list ", 3, "");
    run_on_source_and_commit(r, "linsert list before 1 between");
    run_on_source_and_commit(r, "zunionstore range 1 set");
    run_numbered_commands(r, "zadd lex 1 m", 300, "");
    run_numbered_commands(r, "zadd lex 2 m", 150, "");
    begin_mirroring(r);
    run_on_source_and_commit(r, "spop set 1100");
    run_on_source_and_commit(r, "spop set 6000");
    run_on_source_and_commit(r, "lrem list 0 1");
    run_on_source_and_commit(r, "zremrangebyrank range 100 8500");
    run_on_source_and_commit(r, "zremrangebyrank range 300 -1");
    run_on_source_and_commit(r, "zremrangebylex lex [m1 (m3");
    expect_same_reply_from_both(r, "smembers set");
    expect_same_reply_from_both(r, "lrange list 0 -1");
    expect_same_reply_from_both(r, "zscan range 0 count 1");
    expect_same_reply_from_both(r, "zrange range 0 -1");
    expect_same_reply_from_both(r, "zrange lex 0 -1 withscores");
    run_on_source_and_commit(r, "zcard range");
    assert_true(bytes_equal(buf_bytes(&r->source.reply), BYTES_OF(":300\r\n")));
}

/* A sorted set that has shrunk keeps its index by name, but its copy has none. */
static void zset_batch_removal_needs_no_index_by_name(void **state)
{
    struct export_fixture *r = *state;

    run_numbered_commands(r, "zadd z 1 m", 1000, "");
    run_on_source_and_commit(r, "zremrangebyrank z 40 -1");
    begin_mirroring(r);
    run_on_source_and_commit(r, "zremrangebyrank z 2 30");
    expect_same_reply_from_both(r, "zrange z 0 -1");
    expect_same_reply_from_both(r, "zcard z");
}

static void corrupt_page_fails_effects_export(void **state)
{
    struct export_fixture *r = *state;
    const struct kv kv = kv_memory_as_kv(r->source.engine);
    struct bytes key, value;
    size_t len;

    kv.ops->enable_checksums(kv.engine);
    run_numbered_commands(r, "rpush list element-", 1000, "");
    struct store_export *x = open_export(r);

    /* The list's pages follow its record. */
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    assert_true(kv.ops->seek_in(reader, BYTES_OF("D"), 0, &key, &value));
    assert_true(kv.ops->next(reader, &key, &value));
    uint8_t *stored = kv_memory_raw_record(r->source.engine, key, &len);
    kv.ops->reader_close(kv.engine, reader);
    stored[len / 2] ^= 1;
    assert_int_equal(copy_snapshot(r, x), EXPORT_EFFECTS_CORRUPT);
    stored[len / 2] ^= 1;
}

static enum error_code allow_any_key(void *ctx, const struct effect *e)
{
    (void)ctx;
    (void)e;
    return ERROR_NONE;
}

/* Applies one effect to the source store as a restore does. */
static enum error_code restore_effect(struct export_fixture *r, struct effect e)
{
    const struct view view = {
        .ctx = &r->source, .find = view_find, .emit = view_emit, .get_page = view_page};
    struct prng prng = prng_seed(1);
    const struct command_call call = {
        .prng = &prng, .view = &view, .reply = &(struct reply){.out = &r->source.reply}};
    struct mirror_effects m = {
        .call = &call, .check_key = allow_any_key, .resolves_conflicts = true};
    struct buf encoded = buf_new(&r->mem);

    e.key = BYTES_OF("k");
    effect_encode(&encoded, &e);
    const enum error_code error = mirror_effects_emit(&m, buf_bytes(&encoded));
    commit(&r->source);
    buf_free(&encoded);
    return error;
}

static void restored_state_effects_may_miss_the_type_or_empty_a_key(void **state)
{
    struct export_fixture *r = *state;
    struct effect e = {.kind = EFFECT_REMOVE, .field = BYTES_OF("\3position")};
    struct buf member = buf_new(&r->mem);
    struct item item;

    run_on_source_and_commit(r, "SADD k m");
    assert_int_equal(restore_effect(r, e), ERROR_NONE);
    assert_true(store_find(r->source.store, BYTES_OF("k"), &item));
    tree_key_append_field(&member, BYTES_OF("m"));
    e.field = buf_bytes(&member);
    assert_int_equal(restore_effect(r, e), ERROR_NONE);
    assert_false(store_find(r->source.store, BYTES_OF("k"), &item));
    buf_free(&member);
}

static void restored_siblings_are_exported_as_siblings(void **state)
{
    struct export_fixture *r = *state;
    struct effect e = {
        .kind = EFFECT_PUT, .type = ITEM_STRING, .expires_at_ms = 7, .meta = SIBLINGS_META};
    struct buf encoded = buf_new(&r->mem), stream = buf_new(&r->mem), values = buf_new(&r->mem);
    struct backup_reader reader = {0};
    struct backup_record record;
    uint64_t n_siblings = 0;
    size_t used;

    buf_put_blob(&encoded, buf_bytes(&r->large));
    e.value = buf_bytes(&encoded);
    assert_int_equal(restore_effect(r, e), ERROR_EFFECTS_INVALID);
    buf_put_blob(&encoded, BYTES_OF("latest"));
    e.value = buf_bytes(&encoded);
    assert_int_equal(restore_effect(r, e), ERROR_NONE);

    struct store_export *x = open_export(r);
    while (store_export_read(x, BACKUP_RECORD_MAX, &stream)) {
    }
    store_export_close(x);
    for (struct bytes in = buf_bytes(&stream); in.len > 0; in.at += used, in.len -= used) {
        assert_int_equal(backup_read_record(&reader, in, &record, &used), BACKUP_OK);
        if (record.kind == BACKUP_SIBLINGS) n_siblings = record.n_siblings;
        if (record.kind == BACKUP_KEY) assert_int_equal(record.expires_at_ms, 7);
        if (record.kind == BACKUP_KEY || record.kind == BACKUP_PIECE)
            buf_put(&values, record.value.at, record.value.len);
    }
    assert_int_equal(n_siblings, 2);
    buf_put(&r->large, "latest", strlen("latest"));
    assert_true(bytes_equal(buf_bytes(&values), buf_bytes(&r->large)));
    buf_free(&encoded);
    buf_free(&stream);
    buf_free(&values);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(exported_strings_keep_content_and_expiry),
        TEST(exported_hashes_keep_order_and_expired_fields),
        TEST(exported_streams_keep_consumer_groups),
        TEST(batch_removals_apply_to_different_page_layout),
        TEST(zset_batch_removal_needs_no_index_by_name),
        TEST(corrupt_page_fails_effects_export),
        TEST(restored_state_effects_may_miss_the_type_or_empty_a_key),
        TEST(restored_siblings_are_exported_as_siblings),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
