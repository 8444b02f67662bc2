/* SPDX-License-Identifier: Apache-2.0 */
/* Tests MIRROR APPLY with the effects of random commands, unchanged and corrupted. */
#include <stdio.h>

#include "base/prng.h"
#include "data/collection/collection.h"
#include "shard/replica/shard_internal.h"
#include "shard/shard_world.h"

#define NAME "default:{0}feed/1"

enum { KEYS = 7, ARGS_MAX = 1400, BATCH_EFFECTS_MAX = 4096 };

/* In a pattern, K is the key, O is any key, N is a number, M is a member, L is a long value
 * and * repeats the rest of the pattern many times. Row i is mostly used with key i. */
static const char *const writes[KEYS][9] = {
    {"SET K M", "INCR K", "APPEND K L", "SETRANGE K 70000 M", "SETBIT K N 1", "DEL O",
     "PEXPIRE O 9000000", "PERSIST O", "RENAME O O"},
    {"HSET K M N", "HSET K * M N", "HDEL K M", "HINCRBY K M N", "HSET K M L", "COPY O O",
     "HPEXPIRE K 9000000 FIELDS 2 M M", "HPERSIST K FIELDS 1 M", "HPEXPIRE K 1 FIELDS 1 M"},
    {"SADD K M", "SADD K * M", "SREM K M", "SPOP K N", "SUNIONSTORE K K", "SREM K * M",
     "SMOVE K K M", "SINTERSTORE O K", "SPOP K"},
    {"ZADD K N M", "ZADD K * N M", "ZREM K M", "ZINCRBY K N M", "ZUNIONSTORE K 1 K",
     "ZREMRANGEBYRANK K N N", "ZREMRANGEBYSCORE K N N", "ZPOPMIN K N", "ZRANGESTORE O K 0 N"},
    {"RPUSH K M", "LPUSH K * N", "LPOP K N", "LINSERT K BEFORE N M", "LREM K 0 N", "LTRIM K 1 -2",
     "LSET K 0 L", "LMOVE K K LEFT RIGHT", "SORT K ALPHA STORE O"},
    {"XADD K @ M N", "XGROUP CREATE K g 0 MKSTREAM", "XREADGROUP GROUP g M COUNT 2 STREAMS K >",
     "XTRIM K MAXLEN 3", "XAUTOCLAIM K g M 0 0", "XGROUP DELCONSUMER K g M", "XADD K @ f L",
     "XADD K @ a M b M", "XGROUP DESTROY K h"},
    {"ZADD K N M", "ZADD K N M N M", "ZREM K M", "ZREMRANGEBYRANK K 0 1", "ZPOPMAX K", "SET K M",
     "DEL K", "COPY O K REPLACE", "PEXPIRE K 1"},
};

static const char *const reads[] = {"DUMP K",
                                    "GET K",
                                    "HGETALL K",
                                    "HRANDFIELD K 3",
                                    "HTTL K FIELDS 1 M",
                                    "SMEMBERS K",
                                    "SRANDMEMBER K",
                                    "ZRANGE K 0 -1 WITHSCORES",
                                    "ZRANDMEMBER K 2",
                                    "ZSCAN K 0",
                                    "LINDEX K -1",
                                    "LRANGE K 0 -1",
                                    "XINFO STREAM K FULL",
                                    "XPENDING K g",
                                    "XRANGE K - +"};

struct test_shard {
    struct shard_world *w;
    struct shard *shard;
    uint64_t cursor;
};

static struct prng prng;
static struct buf captured;
static void (*real_emit)(void *ctx, const struct effect *e);

static void capture_and_emit_effect(void *ctx, const struct effect *e)
{
    if ((e->flags & EFFECT_SYSTEM) == 0) effect_encode(&captured, e);
    real_emit(ctx, e);
}

static struct test_shard test_shard_new(bool is_mirror)
{
    struct shard_world *w = shards_new(1, 1);
    struct shard *shard = w->replicas[shards_await_leader(w)].shard;

    w->is_import = shard->evict.options.is_mirror = is_mirror;
    return (struct test_shard){w, shard, 0};
}

/* Runs a command and returns the reply. Requests have a later time than the shard, so that
 * commands remove the expired data. */
static struct bytes run_on_test_shard(struct test_shard *s, const struct bytes *args, uint32_t n)
{
    static int64_t calls;
    const struct command *container, *command = command_find(args, n, &container);
    const struct shard_request q = {.commands = &command,
                                    .args = &args,
                                    .n_args = &n,
                                    .n_commands = 1,
                                    .now = {s->w->wall.ms + calls++ / 4},
                                    .read = READ_ANY,
                                    .is_import = s->w->is_import};

    s->w->reply.len = 0;
    /* Writes wait while the log is behind. */
    for (int attempt = 0; shard_run_request(s->shard, &q, &(struct reply){&s->w->reply, 2},
                                            &s->w->condition) != SHARD_ACCEPTED;
         attempt++) {
        assert_true(attempt < 100);
        shards_run(s->w, 1);
    }
    evaluation_flush_shared_entry(s->shard);
    if (s->w->condition.wrote && prng_chance(&prng, 300)) shards_run_until_idle(s->w);
    return buf_bytes(&s->w->reply);
}

static struct bytes expand_pattern_word(struct bytes word, uint64_t key, char text[24])
{
    static uint8_t long_value[1500];
    const unsigned n = (unsigned)prng_below(&prng, 400);

    switch (word.len == 1 ? word.at[0] : 0) {
    case 'K': snprintf(text, 24, "k%u", (unsigned)key); break;
    case 'O': snprintf(text, 24, "k%u", n % KEYS); break;
    case 'N': snprintf(text, 24, "%u", n % 2 == 0 ? n : n % 8); break;
    case 'M': snprintf(text, 24, "member%u", n % 4 != 0 ? n : n % 12); break;
    case '@': return BYTES_OF("*");
    case 'L': return (struct bytes){long_value, sizeof long_value};
    default: return word;
    }
    return bytes_of_str(text);
}

static struct bytes run_pattern(struct test_shard *s, const char *pattern, uint64_t key)
{
    static struct bytes args[ARGS_MAX];
    static char texts[ARGS_MAX][24];
    const char *repeated = NULL;
    uint32_t n = 0;

    for (const char *at = pattern; *at != 0;) {
        const struct bytes word = {(const uint8_t *)at, strcspn(at, " ")};
        at += word.len + (at[word.len] != 0);
        if (bytes_equal(word, BYTES_OF("*"))) {
            repeated = at;
            continue;
        }
        args[n] = expand_pattern_word(word, key, texts[n]);
        n++;
        if (*at == 0 && repeated != NULL && n < 600) at = repeated;
    }
    return run_on_test_shard(s, args, n);
}

static void write_randomly(struct test_shard *s)
{
    const uint64_t key = prng_below(&prng, KEYS);
    const struct bytes reply = run_pattern(s, writes[key][prng_below(&prng, 9)], key);

    if (reply.at[0] == '-' && reply.at[1] == 'W') run_pattern(s, "DEL K", key);
}

/* Returns whether MIRROR APPLY has succeeded. */
static bool send_mirror_apply(struct test_shard *s, struct bytes effects)
{
    char old[24] = "", new[24];

    if (s->cursor > 0) snprintf(old, sizeof old, "1-%u", (unsigned)s->cursor);
    snprintf(new, sizeof new, "1-%u", (unsigned)s->cursor + 1);
    const struct bytes args[] = {BYTES_OF("MIRROR"), BYTES_OF("APPLY"), BYTES_OF(NAME),
                                 bytes_of_str(old),  bytes_of_str(new), effects};
    const uint64_t keys = store_key_count(shard_store(s->shard));
    const bool applied = run_on_test_shard(s, args, 6).at[0] == '+';
    if (!applied) assert_int_equal(store_key_count(shard_store(s->shard)), keys);
    s->cursor += applied;
    return applied;
}

static void assert_same_keys(struct test_shard *source, struct test_shard *mirror)
{
    /* The source must not remove expired keys while they are compared. */
    source->w->is_import = source->shard->evict.options.is_mirror = true;
    for (uint64_t key = 0; key < KEYS; key++) {
        assert_true(
            bytes_equal(run_pattern(source, "DUMP K", key), run_pattern(mirror, "DUMP K", key)));
        assert_true(bytes_equal(run_pattern(source, "PEXPIRETIME K", key),
                                run_pattern(mirror, "PEXPIRETIME K", key)));
    }
    source->w->is_import = source->shard->evict.options.is_mirror = false;
}

static struct test_shard source_new(uint64_t seed)
{
    struct test_shard source = test_shard_new(false);

    prng = prng_seed(seed);
    captured = buf_new(&source.w->mem);
    real_emit = source.shard->view.emit;
    source.shard->view.emit = capture_and_emit_effect;
    return source;
}

static void verify_and_free_shards(struct test_shard *source, struct test_shard *mirror)
{
    shards_run(mirror->w, 100);
    store_verify(shard_store(mirror->shard));
    buf_free(&captured);
    shards_free(source->w);
    shards_free(mirror->w);
}

static void mirror_apply_reproduces_source_keys(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(10); seed++) {
        struct test_shard source = source_new(seed), mirror = test_shard_new(true);
        for (int round = 0; round < 200; round++) {
            captured.len = 0;
            for (uint64_t n = prng_range(&prng, 1, 4); n > 0; n--)
                write_randomly(&source);
            assert_true(send_mirror_apply(&mirror, buf_bytes(&captured)));
            if (round % 20 == 19) assert_same_keys(&source, &mirror);
        }
        verify_and_free_shards(&source, &mirror);
    }
}

/* Changes one property of an effect, often to the value in `other`. */
static void corrupt_effect(struct effect *e, const struct effect *other)
{
    switch (prng_below(&prng, 8)) {
    case 0: e->key = other->key; break;
    case 1: e->field = other->field; break;
    case 2: e->value = other->value; break;
    case 3: e->value = other->field; break;
    case 4: e->flags ^= (uint8_t)(1U << prng_below(&prng, 8)) & (uint8_t)~EFFECT_META; break;
    case 5: e->type = (enum item_type)prng_range(&prng, 1, ITEM_TYPE_END - 1); break;
    case 6: e->kind = (enum effect_kind)prng_range(&prng, 1, EFFECT_KIND_END - 1); break;
    default: e->field.len = prng_below(&prng, e->field.len + 1); break;
    }
}

/* Copies `effects` to `out`, but omits, repeats or changes an effect, or changes a byte. */
static void corrupt_effect_batch(struct bytes effects, struct buf *out)
{
    static struct effect all[BATCH_EFFECTS_MAX];
    struct cursor in = cursor_of(effects);
    uint32_t n = 0;

    while (n < BATCH_EFFECTS_MAX && effect_decode(&in, &all[n]) == EFFECT_OK)
        n++;
    out->len = 0;
    if (n == 0) return;
    const uint64_t at = prng_below(&prng, n), how = prng_below(&prng, 6);
    const struct effect other = all[prng_below(&prng, n)];
    if (how == 0) all[at] = other;
    if (how == 1 || how == 2) corrupt_effect(&all[at], &other);
    for (uint32_t i = 0; i < n; i++)
        if ((i != at || how != 3) && effect_is_valid(&all[i])) effect_encode(out, &all[i]);
    if (how >= 4 && out->len > 0)
        out->at[prng_below(&prng, out->len)] ^= (uint8_t)(1U << prng_below(&prng, 8));
}

/* Checks that every read command gives a well-formed reply. */
static void assert_usable(struct test_shard *s)
{
    for (uint64_t key = 0; key < KEYS; key++) {
        for (size_t i = 0; i < sizeof reads / sizeof *reads; i++) {
            struct cursor in = cursor_of(run_pattern(s, reads[i], key));
            struct bytes reply;
            assert_true(reply_read_any(&in, &reply) && cursor_remaining(&in) == 0);
        }
    }
}

static void corrupted_effects_leave_a_usable_shard(void **state)
{
    uint32_t refused = 0, accepted = 0;
    (void)state;

    for (uint64_t seed = 1; seed <= unit_seeds(60); seed++) {
        struct test_shard source = source_new(seed), mirror = test_shard_new(true);
        struct buf bad = buf_new(&source.w->mem);
        for (uint64_t round = 0; round < 60; round++) {
            captured.len = 0;
            for (uint64_t n = prng_range(&prng, 1, 4); n > 0; n--)
                write_randomly(&source);
            if (round >= seed % 50) corrupt_effect_batch(buf_bytes(&captured), &bad);
            const bool is_accepted = bad.len > 0 && send_mirror_apply(&mirror, buf_bytes(&bad));
            refused += bad.len > 0 && !is_accepted;
            accepted += is_accepted;
            if (!is_accepted) (void)send_mirror_apply(&mirror, buf_bytes(&captured));
        }
        assert_usable(&mirror);
        for (int i = 0; i < 60; i++)
            write_randomly(&mirror);
        assert_usable(&mirror);
        buf_free(&bad);
        verify_and_free_shards(&source, &mirror);
    }
    assert_true(refused > 20 && accepted > 20);
}

static void expect_refusal(struct test_shard *s, const struct effect *effects, size_t n,
                           enum error_code code)
{
    const char *text = error_by_code(code)->text;
    struct buf encoded = buf_new(&s->w->mem);

    for (size_t i = 0; i < n; i++)
        effect_encode(&encoded, &effects[i]);
    assert_false(send_mirror_apply(s, buf_bytes(&encoded)));
    assert_memory_equal(s->w->reply.at + 1, text, strlen(text));
    buf_free(&encoded);
}

static void refused_mirror_apply_changes_nothing(void **state)
{
    struct test_shard s = test_shard_new(true);
    const struct bytes key = BYTES_OF("k0"), list_field = BYTES_OF("\00312345678");
    const struct effect put = {.kind = EFFECT_PUT, .type = ITEM_STRING, .key = key};
    const struct effect system = {
        .kind = EFFECT_PUT, .flags = EFFECT_SYSTEM, .type = ITEM_STRING, .key = key};
    const struct effect push = {.kind = EFFECT_PUT,
                                .flags = EFFECT_CREATED,
                                .type = ITEM_LIST,
                                .key = key,
                                .field = list_field};
    const struct effect pop = {.kind = EFFECT_REMOVE, .key = key, .field = list_field};
    /* The member is in the index by score, but not in the index by name. */
    const struct effect half = {.kind = EFFECT_PUT,
                                .flags = EFFECT_CREATED,
                                .type = ITEM_ZSET,
                                .key = key,
                                .field = BYTES_OF("\060"),
                                .value = BYTES_OF("\012\001\200\0\0\0\0\0\0\0m\0")};
    (void)state;

    assert_true(send_mirror_apply(&s, BYTES_OF("")));
    expect_refusal(&s, (struct effect[]){put, system}, 2, ERROR_EFFECTS_INVALID);
    expect_refusal(&s, (struct effect[]){put, push}, 2, ERROR_EFFECTS_CONFLICT);
    expect_refusal(&s, (struct effect[]){push, pop}, 2, ERROR_EFFECTS_INVALID);
    expect_refusal(&s, &half, 1, ERROR_EFFECTS_INVALID);
    s.cursor++;
    expect_refusal(&s, &put, 1, ERROR_POSITION_MOVED);
    shards_expect(s.w, 1, "MIRROR POSITION " NAME, "$3\r\n1-1\r\n");
    shards_expect(s.w, 1, "EXISTS k0", ":0\r\n");
    shards_free(s.w);
}

/* Returns whether a MIRROR STORE that expects an outdated record changes the record. */
static bool is_outdated_store_accepted(bool has_bug)
{
    struct test_shard s = test_shard_new(true);
    const struct bytes outdated[] = {BYTES_OF("MIRROR"), BYTES_OF("STORE"), BYTES_OF(NAME),
                                     BYTES_OF("third"), BYTES_OF("first")};

    s.shard->config.mutant = has_bug ? "mirror_ignores_record" : NULL;
    shards_expect(s.w, 1, "MIRROR STORE " NAME " first", "+OK\r\n");
    shards_expect(s.w, 1, "MIRROR STORE " NAME " second first", "+OK\r\n");
    const bool is_accepted = run_on_test_shard(&s, outdated, 5).at[0] != '-';
    shards_expect(s.w, 1, "MIRROR LOAD " NAME,
                  is_accepted ? "$5\r\nthird\r\n" : "$6\r\nsecond\r\n");
    shards_free(s.w);
    return is_accepted;
}

static void mirror_store_compares_old_record(void **state)
{
    (void)state;
    assert_false(is_outdated_store_accepted(false));
    assert_true(is_outdated_store_accepted(true));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(mirror_apply_reproduces_source_keys),
        cmocka_unit_test(corrupted_effects_leave_a_usable_shard),
        cmocka_unit_test(refused_mirror_apply_changes_nothing),
        cmocka_unit_test(mirror_store_compares_old_record),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
