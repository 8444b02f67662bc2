/* SPDX-License-Identifier: Apache-2.0 */
/* Tests collections that are stored as tree pages. One store writes checkpoints in
 * several parts, crashes at random times, and discards staged changes. A second store
 * only applies the same effects. Both must hold the same data, and so must a replica that
 * installs a snapshot. */
#include "unit.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "data/command.h"
#include "mem_test_alloc.h"
#include "resp/parse.h"
#include "store/data_size.h"
#include "store/disk/kv_memory.h"
#include "store/last_lookup.h"
#include "store/page_undo.h"
#include "store/probe_expiry.h"
#include "store/thaw.h"

enum { KEYS = 12, ENTRIES_MAX = 1 << 16 };

struct logged_entry {
    struct buf effects;
};

struct pages_fixture {
    struct mem mem;
    struct kv_memory *engine;
    struct store_read_cache read_cache;
    struct store *store;
    struct prng prng;
    uint64_t index;           /* Log index of the current or last entry. */
    struct buf entry_effects; /* The effects of that entry. */
    struct view view;
    bool rarely_removes; /* Collections are hardly ever removed, so they get many pages. */
};

static struct logged_entry *entries; /* All committed entries, by log index. */

static struct store *open_store(struct pages_fixture *w, uint32_t group)
{
    bool found;

    return store_open(&(struct store_config){.group = {group},
                                             .kv = kv_memory_as_kv(w->engine),
                                             .mem = &w->mem,
                                             .read_cache = &w->read_cache,
                                             .part_keys_max = 6},
                      &found);
}

/* ---- the callbacks through which a leader's commands access the store ---- */

static bool on_find(void *ctx, struct bytes key, struct item *out)
{
    struct pages_fixture *w = ctx;

    return store_find(w->store, key, out);
}

static void on_emit(void *ctx, const struct effect *e)
{
    struct pages_fixture *w = ctx;

    effect_encode(&w->entry_effects, e);
    store_stage(w->store, (struct log_index){w->index}, e);
}

static struct bytes on_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct pages_fixture *w = ctx;

    return store_get_page(w->store, id, number);
}

static void on_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct pages_fixture *w = ctx;

    store_read_page(w->store, id, number, out);
}

static void on_read(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    const struct pages_fixture *w = ctx;

    store_read_value(w->store, key, from, len, out);
}

static uint64_t on_count(void *ctx)
{
    const struct pages_fixture *w = ctx;

    return store_key_count(w->store);
}

static struct pages_fixture *pages_fixture_new(uint64_t seed)
{
    struct pages_fixture *w = calloc(1, sizeof *w);

    w->mem = mem_for_test();
    w->read_cache.bytes_max = 1 << 20;
    w->engine = kv_memory_new(&w->mem);
    w->prng = prng_seed(seed);
    w->entry_effects = buf_new(&w->mem);
    w->view = (struct view){.ctx = w,
                            .find = on_find,
                            .emit = on_emit,
                            .count_keys = on_count,
                            .read_value = on_read,
                            .get_string_page = on_page,
                            .get_page = on_page,
                            .read_page = on_read_page};
    w->store = open_store(w, 1);
    return w;
}

static void pages_fixture_free(struct pages_fixture *w)
{
    store_free(w->store);
    kv_memory_free(w->engine);
    buf_free(&w->entry_effects);
    assert_int_equal(w->mem.used, 0);
    free(w);
}

static void run_command_on_store(struct pages_fixture *w, uint32_t n, const struct bytes *args,
                                 struct buf *out)
{
    struct reply reply = {out, 2};
    const struct command *container, *c = command_find(args, n, &container);
    const struct command_call call = {.command = c,
                                      .args = args,
                                      .n_args = n,
                                      .now = {1000},
                                      .prng = &w->prng,
                                      .view = &w->view,
                                      .reply = &reply,
                                      .may_write = true,
                                      .scan_keys_max = 1000};
    check(c != NULL);
    command_run(&call);
}

/* ---- commands ---- */

static struct bytes format_argument(char *scratch, const char *format, uint64_t n)
{
    return (struct bytes){(uint8_t *)scratch, (size_t)snprintf(scratch, 40, format, (int)n)};
}

static void run_random_collection_command(struct pages_fixture *w)
{
    static const char *const lines[] = {"HSET 0 F V",
                                        "HSET 0 F V",
                                        "HSET 0 F V",
                                        "HDEL 0 F",
                                        "SADD 1 F",
                                        "SADD 1 F",
                                        "SREM 1 F",
                                        "ZADD 2 S F",
                                        "ZADD 2 S F",
                                        "ZREM 2 F",
                                        "RPUSH 3 V",
                                        "LPUSH 3 V",
                                        "LPOP 3",
                                        "RPOP 3",
                                        "LINSERT 3 BEFORE V V",
                                        "RPUSH 3 V V",
                                        "ZADD 2 S F",
                                        "SET 9 V",
                                        "SETRANGE 9 9000 V",
                                        "APPEND 9 V",
                                        "SETBIT 9 S 1",
                                        "DEL K",
                                        "DEL 9",
                                        "RENAME K K",
                                        "COPY K K",
                                        "EXPIRE K 100000",
                                        "ZREMRANGEBYRANK 2 3 9",
                                        "LTRIM 3 1 -2"};
    char scratch_args[8][40];
    struct bytes args[8];
    struct buf out = buf_new(&w->mem);
    char line[64];
    uint32_t n = 0;
    static uint8_t large[5000];

    /* Choose the commands that remove much data (from index 21) only rarely. */
    uint64_t which = prng_below(&w->prng, 28);
    if (which >= 21 && !prng_chance(&w->prng, w->rarely_removes ? 3 : 150))
        which = prng_below(&w->prng, 21);
    snprintf(line, sizeof line, "%s", lines[which]);
    for (char *word = strtok(line, " "); word != NULL; word = strtok(NULL, " ")) {
        const char kind = n > 0 && word[1] == 0 ? *word : 0;
        char *scratch = scratch_args[n];
        if (kind == 'F') {
            args[n] = format_argument(scratch, "field%d", prng_below(&w->prng, 2000));
        } else if (kind == 'S') {
            args[n] = format_argument(scratch, "%d", prng_below(&w->prng, 300));
        } else if (kind == 'V' && prng_chance(&w->prng, 20)) {
            args[n] = (struct bytes){large, prng_below(&w->prng, sizeof large)};
        } else if (kind == 'V') {
            args[n] = format_argument(scratch, "value %d", prng_below(&w->prng, 50));
        } else if (kind == 'K') {
            args[n] = format_argument(scratch, "k%d", prng_below(&w->prng, KEYS));
        } else if (kind >= '0' && kind <= '9' && n == 1) {
            args[n] = format_argument(scratch, "k%d",
                                      (uint64_t)(kind - '0') + 4 * prng_below(&w->prng, 2));
        } else {
            args[n] = format_argument(scratch, "%d", 0);
            args[n].len = (size_t)snprintf(scratch, 40, "%s", word);
        }
        n++;
    }
    run_command_on_store(w, n, args, &out);
    buf_free(&out);
}

/* Stages a log entry of one to three commands. Sometimes the commands are discarded and
 * another command takes their place. */
static void stage_random_entry(struct pages_fixture *w)
{
    const bool discards_first = prng_chance(&w->prng, 100);

    w->index++;
    w->entry_effects.len = 0;
    for (uint64_t n = prng_range(&w->prng, 1, 3); n > 0; n--)
        run_random_collection_command(w);
    if (discards_first) {
        store_discard_staged_from(w->store, (struct log_index){w->index});
        w->entry_effects.len = 0;
        run_random_collection_command(w);
    }
    buf_put(&entries[w->index].effects, w->entry_effects.at, w->entry_effects.len);
}

static void apply(struct store *s, uint64_t index, struct bytes effects)
{
    struct cursor in = cursor_of(effects);
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK)
        store_apply(s, (struct log_index){index}, &e);
    assert_int_equal(cursor_remaining(&in), 0);
}

/* ---- disk ---- */

static void run_and_finish_job(struct pages_fixture *w, struct store *s, struct kv_job *j)
{
    assert_int_equal(kv_memory_run_job(w->engine, j, 0), 0);
    store_job_done(s, j, 0);
}

static struct store_base base_at(uint64_t index)
{
    return (struct store_base){{index}, {1}, BYTES_OF("x")};
}

static void checkpoint(struct pages_fixture *w, struct store *s, uint64_t index)
{
    const struct store_base base = base_at(index);

    do {
        run_and_finish_job(w, s, store_checkpoint_job(s, &base));
    } while (store_has_frozen_memtable(s));
}

static void fail_checkpoint_and_thaw(struct pages_fixture *w)
{
    store_job_done(w->store, store_checkpoint_job(w->store, NULL), ENOSPC);
    store_thaw(w->store);
}

/* Simulates a crash: reopens the store and replays the log from the last checkpoint. */
static void crash(struct pages_fixture *w)
{
    store_free(w->store);
    w->store = open_store(w, 1);
    for (uint64_t i = store_checkpoint_base(w->store).index.v + 1; i <= w->index; i++)
        apply(w->store, i, buf_bytes(&entries[i].effects));
}

/* ---- comparing ---- */

static struct store_digest digest_of(struct pages_fixture *w, struct store *s)
{
    struct store_digest d;

    run_and_finish_job(w, s, store_digest_job(s, NULL, false));
    assert_true(store_digest_result(s, &d));
    return d;
}

static void assert_same(struct pages_fixture *w, struct pages_fixture *other)
{
    struct buf a = buf_new(&w->mem), b = buf_new(&other->mem);

    for (uint32_t i = 0; i < KEYS; i++) {
        char scratch[40];
        const struct bytes args[] = {BYTES_OF("DUMP"), format_argument(scratch, "k%d", i)};
        run_command_on_store(w, 2, args, &a);
        run_command_on_store(other, 2, args, &b);
    }
    assert_true(bytes_equal(buf_bytes(&a), buf_bytes(&b)));
    assert_int_equal(store_key_count(w->store), store_key_count(other->store));
    assert_int_equal(store_system_item_count(w->store), store_system_item_count(other->store));
    buf_free(&a);
    buf_free(&b);
}

/* Installs a snapshot in a new store, as a replica does, and compares the digests. */
static void verify_snapshot_install(struct pages_fixture *w)
{
    struct store_snapshot *snap = store_snapshot_open(w->store);
    struct store *to = open_store(w, 2);
    const struct store_base base = store_snapshot_base(snap);
    struct buf piece = buf_new(&w->mem);
    uint64_t at = 0;
    bool end = false;

    store_install_begin(to, &base);
    while (!end) {
        piece.len = 0;
        store_snapshot_read(snap, at, 100000, &piece, &end);
        at += piece.len;
        assert_int_not_equal(store_install_receive(to, buf_bytes(&piece)), STORE_INSTALL_INVALID);
        struct kv_job *j = store_install_job(to);
        if (j != NULL) run_and_finish_job(w, to, j);
    }
    assert_true(store_poll_installed(to));
    buf_free(&piece);
    store_snapshot_close(snap);
    assert_int_equal(digest_of(w, to).hash, digest_of(w, w->store).hash);
    run_and_finish_job(w, to, store_drop_job(to));
    store_free(to);
}

static void free_deleted_tree_pages(struct pages_fixture *w)
{
    struct bytes deleted_tree;

    if (!store_find_deleted_tree(w->store, &deleted_tree)) return;
    uint8_t key[SYSTEM_KEY_MAX];
    memcpy(key, deleted_tree.at, deleted_tree.len);
    w->index++;
    w->entry_effects.len = 0;
    on_emit(w, &(struct effect){.kind = EFFECT_FREE_PAGES,
                                .flags = EFFECT_SYSTEM,
                                .key = {key, deleted_tree.len}});
    buf_put(&entries[w->index].effects, w->entry_effects.at, w->entry_effects.len);
}

static void random_checkpoint_or_crash(struct pages_fixture *w)
{
    const struct store_base base = base_at(w->index);

    if (store_has_frozen_memtable(w->store) && prng_chance(&w->prng, 500))
        fail_checkpoint_and_thaw(w);
    switch (prng_below(&w->prng, 4)) {
    case 0: checkpoint(w, w->store, w->index); break;
    case 1: /* Write some parts of a checkpoint, and then usually crash. */
        for (uint64_t n = prng_range(&w->prng, 1, 3); n > 0; n--)
            run_and_finish_job(w, w->store, store_checkpoint_job(w->store, &base));
        if (prng_chance(&w->prng, 700)) crash(w);
        break;
    case 2: crash(w); break;
    default: store_freeze_memtable(w->store, &base);
    }
}

static void apply_logged_entries_upto(struct pages_fixture *w, uint64_t upto)
{
    while (w->index < upto) {
        w->index++;
        apply(w->store, w->index, buf_bytes(&entries[w->index].effects));
    }
}

/* Checkpoints both stores and asserts that their digests are equal. An unfinished
 * checkpoint is completed first. */
static void assert_same_digest(struct pages_fixture *w, struct pages_fixture *other)
{
    if (store_has_frozen_memtable(w->store)) checkpoint(w, w->store, w->index);
    checkpoint(w, w->store, w->index);
    checkpoint(other, other->store, w->index);
    assert_int_equal(digest_of(w, w->store).hash, digest_of(other, other->store).hash);
}

/* ---- backlogs ---- */

/* Runs and commits a command, and asserts that the reply starts with `reply`. */
static void commit_and_expect_reply(struct pages_fixture *w, const char *reply, uint32_t n,
                                    const struct bytes *args)
{
    struct buf out = buf_new(&w->mem);

    w->index++;
    w->entry_effects.len = 0;
    run_command_on_store(w, n, args, &out);
    store_commit(w->store, (struct log_index){w->index});
    assert_true(out.len >= strlen(reply));
    assert_memory_equal(out.at, reply, strlen(reply));
    buf_free(&out);
}

static uint64_t idle_read_cache_bytes(struct pages_fixture *w)
{
    checkpoint(w, w->store, w->index);
    while (!store_trim_idle(w->store))
        continue;
    store_verify(w->store);
    return store_read_cache_bytes(w->store);
}

static void read_cache_keeps_set_pages_but_not_queue_backlog(void **state)
{
    enum { N = 20000 };
    struct pages_fixture *w = pages_fixture_new(1);
    char scratch[40], reply[60];
    (void)state;

    w->read_cache.bytes_max = 1 << 30;
    for (uint32_t i = 0; i < N; i++)
        commit_and_expect_reply(w, ":1", 3,
                                (struct bytes[]){BYTES_OF("SADD"), BYTES_OF("s"),
                                                 format_argument(scratch, "%016d", i)});
    const uint64_t set = idle_read_cache_bytes(w);
    assert_true(set > N * 16);
    for (uint32_t i = 0; i < N; i++) {
        const struct bytes value = format_argument(scratch, "%016d", i);
        commit_and_expect_reply(w, ":", 3,
                                (struct bytes[]){BYTES_OF("LPUSH"), BYTES_OF("l"), value});
        commit_and_expect_reply(
            w, "$", 5,
            (struct bytes[]){BYTES_OF("XADD"), BYTES_OF("x"), BYTES_OF("*"), BYTES_OF("f"), value});
    }
    assert_true(store_evict_first_bytes(w->store) > 2 * N * 16);
    assert_in_range(idle_read_cache_bytes(w), N * 16, set + 2 * N * 4);
    for (uint32_t i = 0; i < N; i++) {
        snprintf(reply, sizeof reply, "$16\r\n%016d", (int)i);
        commit_and_expect_reply(w, reply, 2, (struct bytes[]){BYTES_OF("RPOP"), BYTES_OF("l")});
    }
    commit_and_expect_reply(
        w, "*20000", 4,
        (struct bytes[]){BYTES_OF("XRANGE"), BYTES_OF("x"), BYTES_OF("-"), BYTES_OF("+")});
    assert_in_range(idle_read_cache_bytes(w), N * 16, set + 2 * N * 4);
    pages_fixture_free(w);
}

static void entries_new(struct pages_fixture *w)
{
    entries = calloc(ENTRIES_MAX, sizeof *entries);
    for (uint32_t i = 0; i < ENTRIES_MAX; i++)
        entries[i].effects = buf_new(&w->mem);
}

static void entries_free(void)
{
    for (uint32_t i = 0; i < ENTRIES_MAX; i++)
        buf_free(&entries[i].effects);
    free(entries);
}

static void run_crash_workload(uint64_t seed)
{
    struct pages_fixture *w = pages_fixture_new(seed), *reference = pages_fixture_new(seed);

    entries_new(w);
    for (uint32_t i = 0; i < 6000; i++) {
        stage_random_entry(w);
        if (i % 8 == 0) free_deleted_tree_pages(w);
        if (prng_chance(&w->prng, 300)) store_commit(w->store, (struct log_index){w->index});
        if (!prng_chance(&w->prng, 20)) continue;
        store_commit(w->store, (struct log_index){w->index});
        random_checkpoint_or_crash(w);
        store_verify(w->store);
        apply_logged_entries_upto(reference, w->index);
        assert_same(w, reference);
        if (prng_chance(&w->prng, 200)) assert_same_digest(w, reference);
    }
    store_commit(w->store, (struct log_index){w->index});
    apply_logged_entries_upto(reference, w->index);
    assert_same_digest(w, reference);
    verify_snapshot_install(w);
    entries_free();
    pages_fixture_free(w);
    pages_fixture_free(reference);
}

static void collections_survive_random_crashes(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(6); seed++)
        run_crash_workload(seed);
}

/* Returns the data size of the newest state, counted from scratch. */
static uint64_t counted_bytes(struct pages_fixture *w)
{
    struct data_size size = {0};

    while (size.counted_upto != DATA_SIZE_COMPLETE)
        data_size_continue_count(w->store, &size, 1000);
    return size.bytes;
}

/* Discards the entries from `from` on, as a leader does when it loses leadership. */
static void discard(struct pages_fixture *w, uint64_t from)
{
    store_discard_staged_from(w->store, (struct log_index){from});
    for (; w->index >= from; w->index--)
        entries[w->index].effects.len = 0;
}

/* Runs a leader whose commits lag, so that checkpoints begin, end and are thawed while pages
 * have uncommitted edits. Returns the number of such checkpoints. */
static uint32_t run_leader_with_lagging_commits(struct pages_fixture *w,
                                                struct pages_fixture *reference)
{
    struct data_size size = {.counted_upto = DATA_SIZE_COMPLETE};
    uint64_t committed = 0;
    uint32_t overlaps = 0;

    for (uint32_t i = 0; i < 8000; i++) {
        stage_random_entry(w);
        data_size_add_entry(w->store, (struct log_index){w->index}, &size, false);
        if (i % 64 == 0) assert_int_equal(size.bytes, counted_bytes(w));
        if (prng_chance(&w->prng, 100)) {
            committed = prng_range(&w->prng, committed, w->index);
            store_commit(w->store, (struct log_index){committed});
        }
        if (prng_chance(&w->prng, 10)) {
            discard(w, prng_range(&w->prng, committed, w->index) + 1);
            size.bytes = counted_bytes(w);
        }
        if (committed == 0 || !prng_chance(&w->prng, 20)) continue;
        if (store_has_frozen_memtable(w->store) && prng_chance(&w->prng, 400)) {
            fail_checkpoint_and_thaw(w);
        } else if (store_has_frozen_memtable(w->store)) {
            checkpoint(w, w->store, reference->index);
            checkpoint(reference, reference->store, reference->index);
            assert_int_equal(digest_of(w, w->store).hash,
                             digest_of(reference, reference->store).hash);
        } else {
            const struct store_base base = base_at(committed);
            overlaps += !page_undo_is_empty(w->store);
            store_freeze_memtable(w->store, &base);
            apply_logged_entries_upto(reference, committed);
        }
        store_verify(w->store);
    }
    return overlaps;
}

static void checkpoints_omit_uncommitted_edits(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(3); seed++) {
        struct pages_fixture *w = pages_fixture_new(seed), *reference = pages_fixture_new(seed);

        entries_new(w);
        w->rarely_removes = true;
        assert_in_range(run_leader_with_lagging_commits(w, reference), 20, 1000);
        store_commit(w->store, (struct log_index){w->index});
        apply_logged_entries_upto(reference, w->index);
        assert_same(w, reference);
        assert_same_digest(w, reference);
        entries_free();
        pages_fixture_free(w);
        pages_fixture_free(reference);
    }
}

static void staged_entry_memory_is_proportional_to_elements(void **state)
{
    (void)state;
    enum { MEMBERS = 50000 };
    struct pages_fixture *w = pages_fixture_new(1);
    struct buf out = buf_new(&w->mem);

    w->index = 1;
    for (uint32_t i = 0; i < MEMBERS; i++) {
        char scratch[40];
        const struct bytes args[] = {BYTES_OF("SADD"), BYTES_OF("k"),
                                     format_argument(scratch, "member %d", i)};
        out.len = w->entry_effects.len = 0;
        run_command_on_store(w, 3, args, &out);
    }
    /* One page per member would take about 4000 bytes each. */
    assert_in_range(w->mem.used / MEMBERS, 1, 150);
    buf_free(&out);
    pages_fixture_free(w);
}

static void discarded_page_sweep_is_scheduled_again(void **state)
{
    static const uint8_t large_value[2000];
    struct pages_fixture *w = pages_fixture_new(1);
    struct buf out = buf_new(&w->mem);
    struct bytes deleted_tree;

    (void)state;
    w->index = 1;
    run_command_on_store(
        w, 3, (struct bytes[]){BYTES_OF("RPUSH"), BYTES_OF("l"), {large_value, sizeof large_value}},
        &out);
    run_command_on_store(w, 2, (struct bytes[]){BYTES_OF("DEL"), BYTES_OF("l")}, &out);
    store_commit(w->store, (struct log_index){w->index++});
    assert_true(store_find_deleted_tree(w->store, &deleted_tree));
    on_emit(w, &(struct effect){
                   .kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = deleted_tree});
    assert_false(store_find_deleted_tree(w->store, &deleted_tree));
    store_discard_staged(w->store);
    assert_true(store_find_deleted_tree(w->store, &deleted_tree));
    buf_free(&out);
    pages_fixture_free(w);
}

/* ---- prefetching ---- */

static struct bytes on_peek_page(void *ctx, struct tree_id id, uint64_t number)
{
    return store_peek_page(((struct pages_fixture *)ctx)->store, id, number);
}

static struct tree_search_cache *on_search_cache(void *ctx)
{
    return store_search_cache(((struct pages_fixture *)ctx)->store);
}

struct random_command {
    char name[100], number[40];
    struct bytes args[4];
    uint32_t n;
};

/* Draws a command on the hash "h" or the sorted set "z". Some names are longer than the
 * key of a probe. With `fills`, the command adds the element `nth`. */
static void make_hash_or_zset_command(struct prng *prng, struct random_command *d, uint32_t nth,
                                      bool fills)
{
    static const char *const names[] = {"HSET", "ZADD", "ZINCRBY", "HGET",
                                        "HDEL", "ZREM", "ZRANK",   "ZSCORE"};
    const uint64_t kind = fills ? nth % 2 : prng_below(prng, 8);
    const int len = snprintf(d->name, sizeof d->name, "%0*u", nth % 7 == 0 ? 60 : 1, nth);
    const struct bytes name = {(uint8_t *)d->name, (size_t)len};
    const struct bytes number = format_argument(d->number, "%d", prng_below(prng, 2000));

    d->args[0] = bytes_of_str(names[kind]);
    d->args[1] = names[kind][0] == 'H' ? BYTES_OF("h") : BYTES_OF("z");
    d->args[2] = kind == 1 || kind == 2 ? number : name;
    d->args[3] = kind == 0 ? number : name;
    d->n = kind < 3 ? 4 : 3;
}

static void run_batch(struct pages_fixture *w, const struct random_command *batch, uint32_t n,
                      struct buf *out)
{
    for (uint32_t i = 0; w->view.search_cache != NULL && i < n; i++) {
        const struct bytes *args = batch[i].args;
        store_prefetch_command(
            w->store, &(struct resp_peeked){args[0], args[1], args[2], args[batch[i].n - 1]});
    }
    store_finish_prefetch(w->store);
    w->index++;
    w->entry_effects.len = out->len = 0;
    for (uint32_t i = 0; i < n; i++)
        run_command_on_store(w, batch[i].n, batch[i].args, out);
    /* The newest entry stays uncommitted, so that probes also meet staged pages. */
    store_commit(w->store, (struct log_index){w->index - 1});
}

/* A shard that only serves reads counts as idle, and must keep its directories of leaves. */
static void assert_probes_outlast_reads(struct pages_fixture *w)
{
    const struct resp_peeked read = {BYTES_OF("HGET"), BYTES_OF("h"), BYTES_OF("1"), BYTES_OF("1")};
    struct instant now = {1}, wake = {0};

    for (uint32_t i = 0; i < 5; i++, now.ns += 600 * NS_PER_MS) {
        store_prefetch_command(w->store, &read);
        store_finish_prefetch(w->store);
        wake = store_expire_probes(w->store, now);
        assert_true(wake.ns > now.ns);
        (void)store_trim_idle(w->store);
        assert_int_equal(store_expire_probes(w->store, now).ns, wake.ns);
    }
    const size_t used = w->mem.used;
    assert_int_equal(store_expire_probes(w->store, wake).ns, 0);
    assert_true(w->mem.used < used);
}

static void prefetching_changes_no_result(void **state)
{
    enum { BATCH = 40, FILLED = 44000, ALL = FILLED + 8000 };
    struct pages_fixture *w = pages_fixture_new(1), *reference = pages_fixture_new(1);
    struct buf got = buf_new(&w->mem), wanted = buf_new(&w->mem);
    struct prng prng = prng_seed(2);
    struct random_command batch[BATCH];
    uint32_t predicted = 0;
    (void)state;

    w->view.search_cache = on_search_cache;
    w->view.peek_page = on_peek_page;
    for (uint32_t done = 0; done < ALL;) {
        for (uint32_t i = 0; i < BATCH; i++, done++)
            make_hash_or_zset_command(&prng, &batch[i],
                                      done < FILLED ? done : (uint32_t)prng_below(&prng, FILLED),
                                      done < FILLED);
        run_batch(w, batch, BATCH, &got);
        run_batch(reference, batch, BATCH, &wanted);
        assert_true(bytes_equal(buf_bytes(&got), buf_bytes(&wanted)));
    }
    for (uint32_t i = 0; i < BATCH; i++)
        predicted += store_search_cache(w->store)->predicted[i].leaf_number != 0;
    assert_int_equal(predicted, BATCH);
    store_commit(w->store, (struct log_index){w->index});
    store_commit(reference->store, (struct log_index){reference->index});
    store_verify(w->store);
    assert_same_digest(w, reference);
    assert_probes_outlast_reads(w);
    buf_free(&got);
    buf_free(&wanted);
    pages_fixture_free(w);
    pages_fixture_free(reference);
}

static void put_string(struct pages_fixture *w, const char *key, const char *value)
{
    store_stage(w->store, (struct log_index){++w->index},
                &(struct effect){.kind = EFFECT_PUT,
                                 .flags = EFFECT_CREATED,
                                 .type = ITEM_STRING,
                                 .key = bytes_of_str(key),
                                 .value = bytes_of_str(value)});
    store_commit(w->store, (struct log_index){w->index});
}

/* A lookup recognizes a prefetched key by its address, where other bytes may be by then. */
static void lookup_is_right_after_prefetched_bytes_change(void **state)
{
    static const char *const values[] = {"1", "2", NULL};
    struct pages_fixture *w = pages_fixture_new(1);
    uint8_t letter;
    const struct bytes key = {&letter, 1};
    struct item item;
    (void)state;

    put_string(w, "a", values[0]);
    put_string(w, "b", values[1]);
    for (uint8_t i = 0; i < 9; i++) {
        letter = (uint8_t)('a' + i / 3);
        store_prefetch_effect(w->store, &(struct effect){.key = key});
        store_finish_prefetch(w->store);
        letter = (uint8_t)('a' + i % 3);
        assert_int_equal(store_find(w->store, key, &item), values[i % 3] != NULL);
        assert_true(values[i % 3] == NULL || bytes_equal(item.value, bytes_of_str(values[i % 3])));
        assert_int_equal(store_last_lookup_position(w->store).v, key_position_of(key).v);
    }
    pages_fixture_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(read_cache_keeps_set_pages_but_not_queue_backlog),
        cmocka_unit_test(collections_survive_random_crashes),
        cmocka_unit_test(checkpoints_omit_uncommitted_edits),
        cmocka_unit_test(staged_entry_memory_is_proportional_to_elements),
        cmocka_unit_test(prefetching_changes_no_result),
        cmocka_unit_test(lookup_is_right_after_prefetched_bytes_change),
        cmocka_unit_test(discarded_page_sweep_is_scheduled_again),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
