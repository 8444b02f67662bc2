/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the data commands on a real store that has keys of all types. Each command must
 * give exactly one reply, a refused or read-only command must produce no effects, and no
 * memory may leak.
 *
 * The input selects a command by name, followed by a space, so that the corpus survives
 * changes of the command table, or otherwise by two bytes. The next byte sets the number
 * of arguments. One more byte selects each argument: either a word from the command's
 * synopsis, or a word from the array `common_words`.
 *
 * An input that starts with "effects " has the effects of a MIRROR APPLY instead. If the
 * effects are accepted, the commands in `followup_commands` must work on the changed keys. */
#include <stdint.h>

#include "data/mirror_effects.h"
#include "mem_test_alloc.h"
#include "store/scratch_store.h"
#include "tree/page.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { WORDS_MAX = 128, COMMANDS_MAX = 24, N_KEY_WORDS = 8, MEMORY_BYTES = 4 << 20 };

/* Arguments that often cause errors, preceded by the key names. A tilde stands for a long
 * value. Three long values make a collection large enough to need pages. Carets stand for a long
 * key of the tree, which has one more byte for each caret. */
static const char common_words[] =
    "text hash set zset list stream hll none a b c ~ ~~ 0 1 2 3 -1 -2 7 100 -100 1.5 "
    "1e308 inf -inf nan "
    "9223372036854775807 -9223372036854775808 4611686018427387904 4294967296 (1 [a (b - "
    "+ * $ > # "
    "1-1 2-* 18446744073709551615-18446744073709551615 i8 u63 i64 #3 km ^ ^^";
static const char *const setup_commands[] = {
    "SET text 12",
    "HSET hash a 1 b ~ c ~ 1 ~ 2 ~~",
    "SADD set a b 1 ~ ~~",
    "ZADD zset 1 a 2 b inf c 3 ~ 3 ~~",
    "SADD set ^",
    "ZADD zset 3 ^ 3 ^^",
    "RPUSH list a ~ 1 ~ b ~ ~~",
    "XADD stream 1-1 a ~",
    "XADD stream 2 a ~ b ~~",
    "XGROUP CREATE stream a 0",
    "XREADGROUP GROUP a b COUNT 1 STREAMS stream >",
    "PFADD hll a b",
};

static const char *const followup_commands[] = {
    "HGETALL hash",
    "HTTL hash FIELDS 1 a",
    "HSET hash d ~",
    "HDEL hash a b",
    "SMEMBERS set",
    "SPOP set 2",
    "ZRANGE zset 0 -1 WITHSCORES",
    "ZRANK zset b",
    "ZINCRBY zset 1 b",
    "ZREM zset a c",
    "ZPOPMIN zset 2",
    "LRANGE list 0 -1",
    "LINSERT list BEFORE 1 x",
    "LPUSH list a",
    "RPUSH list a",
    "LREM list 0 a",
    "XINFO STREAM stream FULL",
    "XADD stream * a b",
    "XREADGROUP GROUP a b STREAMS stream 0",
    "XAUTOCLAIM stream a c 0 0",
    "XPENDING stream a",
    "XACK stream a 1-1",
    "XTRIM stream MAXLEN 1",
    "APPEND text a",
    "DUMP hash",
    "DUMP zset",
    "DUMP stream",
    "DUMP none",
    "DEL text hash set zset list stream hll none",
};

static uint32_t split_words(const char *text, const char *separators, struct bytes out[WORDS_MAX])
{
    static const uint8_t filler[1800], long_name[PAGE_LONG_KEY_BYTES + 2];
    uint32_t n = 0;

    for (; *(text += strspn(text, separators)) != 0 && n < WORDS_MAX; n++) {
        const size_t len = strcspn(text, separators);
        out[n] = (struct bytes){(const uint8_t *)text, len};
        if (*text == '~' && separators[1] == 0)
            out[n] = (struct bytes){filler, len * sizeof filler / 2};
        if (*text == '^' && separators[1] == 0)
            out[n] = (struct bytes){long_name, PAGE_LONG_KEY_BYTES + len};
        text += len;
    }
    return n;
}

static void run_and_check(struct scratch_store *store, const struct bytes *args, uint32_t n,
                          struct reply *reply)
{
    const struct command *container, *c = command_find(args, n, &container);
    const uint64_t effects = scratch_store_effect_count(store);
    struct bytes value;

    if (c == NULL || !command_arity_ok(c, n)) return;
    reply->out->len = 0;
    scratch_store_run_command(store, c, args, n, reply);
    struct cursor in = cursor_of(buf_bytes(reply->out));
    check(reply_read_any(&in, &value) && cursor_remaining(&in) == 0);
    if (value.at[0] == '-' || (c->flags & CF_WRITE) == 0)
        check(scratch_store_effect_count(store) == effects);
}

static const struct command *choose_command(struct cursor *in)
{
    uint16_t id;

    for (uint32_t i = 1; i < COMMAND_MULTI; i++) {
        const struct command *c = command_by_id((enum command_id)i);
        const struct bytes name = bytes_of_str(c->name);
        struct cursor after = *in;
        struct bytes word;

        if (get_bytes(&after, name.len + 1, &word) && word.at[name.len] == ' ' &&
            bytes_equal((struct bytes){word.at, name.len}, name)) {
            *in = after;
            return c;
        }
    }
    if (!get_u16(in, &id)) return NULL;
    return command_by_id((enum command_id)(1 + id % (COMMAND_MULTI - 1)));
}

static uint32_t choose_arguments(struct cursor *in, const struct command *c, struct bytes *args)
{
    struct bytes words[WORDS_MAX], synopsis_words[WORDS_MAX];
    const uint32_t n_words = split_words(common_words, " ", words),
                   n_synopsis_words = split_words(c->arguments, " []<>|.", synopsis_words);
    uint32_t n = split_words(c->name, "|", args);
    uint8_t n_extra, byte;

    if (!get_u8(in, &n_extra)) return n;
    const uint32_t end = c->arity > 0 ? (uint32_t)c->arity : (uint32_t)-c->arity + n_extra % 8;
    for (; n < end && get_u8(in, &byte); n++) {
        if (n == (uint32_t)c->first_key)
            args[n] = words[byte % N_KEY_WORDS];
        else
            args[n] = byte >= 192 && n_synopsis_words > 0 ? synopsis_words[byte % n_synopsis_words]
                                                          : words[byte % n_words];
    }
    return n;
}

static enum error_code allow_key(void *ctx, const struct effect *e)
{
    (void)ctx, (void)e;
    return ERROR_NONE;
}

static void eval_effects(const struct command_call *call)
{
    struct mirror_effects m = {.call = call, .check_key = allow_key, .emit_portable = allow_key};

    reply_int(call->reply, mirror_effects_emit(&m, call->args[1]) == ERROR_NONE);
}

static void apply_effects(struct scratch_store *store, struct bytes effects, struct reply *reply)
{
    struct command apply = *command_by_id(COMMAND_FLUSHDB); /* A write that has no keys. */
    struct bytes args[WORDS_MAX] = {BYTES_OF("apply"), effects};

    apply.eval = eval_effects;
    reply->out->len = 0;
    scratch_store_run_command(store, &apply, args, 2, reply);
    /* A server undoes the accepted part of refused effects, which a scratch store cannot do. */
    if (!bytes_equal(buf_bytes(reply->out), BYTES_OF(":1\r\n"))) return;
    for (size_t i = 0; i < sizeof followup_commands / sizeof *followup_commands; i++)
        run_and_check(store, args, split_words(followup_commands[i], " ", args), reply);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct scratch_store *store = scratch_store_new(&mem, (struct wall_time){1000});
    struct cursor in = cursor_of((struct bytes){data, size});
    struct buf out = buf_new(&mem);
    struct reply reply = {&out, size % 2 == 0 ? 2 : 3};
    struct bytes args[WORDS_MAX];
    const struct bytes prefix = BYTES_OF("effects ");
    const struct command *c;

    mem.limit = MEMORY_BYTES;
    for (size_t i = 0; i < sizeof setup_commands / sizeof *setup_commands; i++)
        run_and_check(store, args, split_words(setup_commands[i], " ", args), &reply);
    if (size >= prefix.len && memcmp(data, prefix.at, prefix.len) == 0) {
        apply_effects(store, (struct bytes){data + prefix.len, size - prefix.len}, &reply);
        in.at = in.end;
    }
    for (uint32_t i = 0; i < COMMANDS_MAX && (c = choose_command(&in)) != NULL; i++)
        if ((c->flags & CF_SHARD) != 0)
            run_and_check(store, args, choose_arguments(&in, c, args), &reply);
    buf_free(&out);
    scratch_store_free(store);
    check(mem.used == 0);
    return 0;
}
