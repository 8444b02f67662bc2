/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the reference model that collection_model.h describes, and draws random
 * commands. */
#include "sim/checkers/collection_model.h"

#include <stdio.h>

#include "base/check.h"
#include "data/collection/chunks.h"
#include "data/error_code.h"
#include "data/string/edit.h"
#include "tree/tree.h"

enum {
    STEP_ELEMENTS_MAX = 30,
    LIST_LEN_MAX = MODEL_ELEMENTS_MAX - STEP_ELEMENTS_MAX,
    N_SCORES = 50,
    SHORT_TTL_MAX_MS = 700
};
enum { STREAM_LEN_MAX = 20 };
/* The test data written to long strings repeats after this many bytes. The number is
 * prime, so that the fixed-size chunks in which the server stores a string differ from
 * each other. */
enum { PATTERN_PERIOD_BYTES = 89 };
/* A Unix time in ms, used as an expiry time that no simulator run reaches. */
#define UNREACHED_EXPIRY_MS INT64_C(4000000000000)

/* ---- turning numbers into names and values ---- */

const char *model_key_name(enum model_kind kind, uint32_t key)
{
    static const char *const names[MODEL_KEYS + 1] = {"own:{a}0", "own:{a}1",       "own:{b}2",
                                                      "own:{b}3", "own:{c}4",       "own:{c}5",
                                                      "own:{a}6", "own:{b}fleeting"};
    static const char *const in_one_slot[MODEL_KEYS + 1] = {
        "own:{a}0", "own:{a}1", "own:{a}2", "own:{a}3",
        "own:{a}4", "own:{a}5", "own:{a}6", "own:{a}fleeting"};

    return (kind == MODEL_PAXOS || kind == MODEL_PAXOS_STRINGS ? in_one_slot : names)[key];
}

/* Writes the test string for `number` as a RESP bulk string: seven digits, followed by
 * `padding` letters. The strings sort in the same order as their numbers. */
static void put_test_string(struct reply *r, uint32_t number, size_t padding)
{
    char digits[12];
    const size_t len = (size_t)snprintf(digits, sizeof digits, "%07u", number);

    reply_bulk_begin(r, len + padding);
    buf_put(r->out, digits, len);
    memset(buf_extend(r->out, padding), 'a' + (int)(number % 26), padding);
    reply_bulk_end(r);
}

/* With MODEL_LONG_NAMES, some runs of consecutive names are long. The names of a run start with the
 * run's first number, and differ only after the bytes that the tree's pages hold. */
static void put_element_name(struct reply *r, enum model_kind kind, uint32_t name)
{
    enum { RUN_DISTANCE = 50, RUN_START = 10, RUN_NAMES = 3 };
    const uint32_t nth = name % RUN_DISTANCE - RUN_START;

    if (kind == MODEL_LONG_NAMES && nth < RUN_NAMES) {
        put_test_string(r, name - nth, PAGE_LONG_KEY_BYTES + 100);
        r->out->at[r->out->len - strlen("x\r\n")] = (uint8_t)('0' + nth);
    } else {
        put_test_string(r, name, name % 5 == 0 ? 300 : name % 20);
    }
}

static void put_element_value(struct reply *r, uint32_t value)
{
    if (value == 0)
        reply_null(r);
    else
        put_test_string(r, value,
                        value % 23 == 0 ? TREE_EXTERNAL_BYTES_MIN + value % 500 : value % 90);
}

/* Describes the bytes that the command `step` writes to a long string at offset `from`.
 * No written byte is zero, so written bytes differ from the zeros that fill a gap in the
 * string. */
static struct model_byte_range byte_range_of_step(const struct model_step *step, uint32_t from)
{
    return (struct model_byte_range){from, step->n, (uint8_t)('!' + step->value % 100)};
}

/* Stores in `out` the `n` bytes at offset `from` of the string that results from writing
 * `ranges` in order. */
static void render_string_bytes(const struct model_byte_range *ranges, uint32_t n_ranges,
                                uint32_t from, uint32_t n, uint8_t *out)
{
    memset(out, 0, n);
    for (const struct model_byte_range *p = ranges; p < ranges + n_ranges; p++)
        for (uint32_t at = p->from > from ? p->from : from; at < p->from + p->n && at < from + n;
             at++)
            out[at - from] = (uint8_t)(p->first_byte + (at - p->from) % PATTERN_PERIOD_BYTES);
}

static void put_string_bytes(struct reply *r, const struct model_byte_range *ranges,
                             uint32_t n_ranges, uint32_t from, uint32_t n)
{
    reply_bulk_begin(r, n);
    if (n > 0) render_string_bytes(ranges, n_ranges, from, n, buf_extend(r->out, n));
    reply_bulk_end(r);
}

/* ---- collection commands ---- */

struct model_call {
    struct model_key *key, *target;
    const struct model_step *step;
    struct reply *reply;
    enum model_kind kind;
};

static void reply_with_error(const struct model_call *r, enum error_code code)
{
    reply_error(r->reply, error_by_code(code)->text);
}

static void run_add_elements(const struct model_call *r)
{
    const uint32_t before = r->key->count;

    for (uint32_t i = 0, name = r->step->from; i < r->step->n; i++, name++) {
        if (r->key->values[name] == 0) r->key->insertion_order[r->key->count++] = (uint8_t)name;
        r->key->values[name] = r->step->value + i;
        r->key->field_expiries[name] = 0;
    }
    reply_int(r->reply, r->key->count - before);
}

static void remove_element(struct model_key *key, uint32_t name)
{
    if (key->values[name] == 0) return;
    uint8_t *at = memchr(key->insertion_order, (int)name, key->count);
    check(at != NULL);
    key->count--;
    memmove(at, at + 1, (size_t)(key->insertion_order + key->count - at));
    key->values[name] = 0;
}

static void run_remove_elements(const struct model_call *r)
{
    const uint32_t before = r->key->count;

    for (uint32_t i = 0; i < r->step->n; i++)
        remove_element(r->key, r->step->from + i);
    reply_int(r->reply, before - r->key->count);
}

static void run_get_elements(const struct model_call *r)
{
    reply_array(r->reply, r->step->n);
    for (uint32_t i = 0; i < r->step->n; i++) {
        const uint32_t value = r->key->values[r->step->from + i];
        if (r->key->type == ITEM_SET)
            reply_int(r->reply, value != 0);
        else if (r->key->type == ITEM_ZSET && value != 0)
            reply_bulk_int(r->reply, value % N_SCORES);
        else
            put_element_value(r->reply, value);
    }
}

static void run_hgetall(const struct model_call *r)
{
    reply_array(r->reply, 2 * (uint64_t)r->key->count);
    for (uint32_t i = 0; i < r->key->count; i++) {
        put_element_name(r->reply, r->kind, r->key->insertion_order[i]);
        put_element_value(r->reply, r->key->values[r->key->insertion_order[i]]);
    }
}

static void reply_element_count(const struct model_call *r)
{
    reply_int(r->reply, r->key->count);
}

/* Returns how many elements of the collection lie in the index range of the command being
 * executed. That range has r->step->n positions and starts at r->step->from. */
static uint32_t count_in_range(const struct model_call *r)
{
    const uint32_t from = r->step->from;
    const uint32_t n_remaining = r->key->count > from ? r->key->count - from : 0;

    return n_remaining < r->step->n ? n_remaining : r->step->n;
}

static void sort_by_score(const struct model_key *key, uint32_t names[MODEL_ELEMENTS_MAX])
{
    for (uint32_t score = 0, n = 0; n < key->count; score++)
        for (uint32_t name = 0; name < MODEL_ELEMENTS_MAX; name++)
            if (key->values[name] != 0 && key->values[name] % N_SCORES == score) names[n++] = name;
}

static void run_zrange(const struct model_call *r)
{
    uint32_t names[MODEL_ELEMENTS_MAX] = {0};

    sort_by_score(r->key, names);
    reply_array(r->reply, count_in_range(r));
    for (uint32_t i = 0; i < count_in_range(r); i++)
        put_element_name(r->reply, r->kind, names[r->step->from + i]);
}

static void run_zremrangebyrank(const struct model_call *r)
{
    const uint32_t n = count_in_range(r);
    uint32_t names[MODEL_ELEMENTS_MAX] = {0};

    sort_by_score(r->key, names);
    for (uint32_t i = 0; i < n; i++)
        remove_element(r->key, names[r->step->from + i]);
    reply_int(r->reply, n);
}

static void insert_list_value(struct model_key *key, uint32_t at, uint32_t value)
{
    check(key->count < MODEL_ELEMENTS_MAX);
    memmove(key->values + at + 1, key->values + at, (key->count++ - at) * sizeof value);
    key->values[at] = value;
}

static void trim_values(struct model_key *key, uint32_t from, uint32_t n)
{
    memmove(key->values, key->values + from, n * sizeof *key->values);
    key->count = n;
}

static void run_lpush(const struct model_call *r)
{
    for (uint32_t i = 0; i < r->step->n; i++)
        insert_list_value(r->key, 0, r->step->value + i);
    reply_element_count(r);
}

static void run_rpush(const struct model_call *r)
{
    for (uint32_t i = 0; i < r->step->n; i++)
        insert_list_value(r->key, r->key->count, r->step->value + i);
    reply_element_count(r);
}

static void run_lpop(const struct model_call *r)
{
    put_element_value(r->reply, r->key->values[0]);
    if (r->key->count > 0) trim_values(r->key, 1, r->key->count - 1);
}

static void run_ltrim(const struct model_call *r)
{
    trim_values(r->key, r->step->from, count_in_range(r));
    reply_ok(r->reply);
}

static void run_lset(const struct model_call *r)
{
    if (count_in_range(r) == 0) {
        reply_with_error(r, r->key->count == 0 ? ERROR_NO_SUCH_KEY : ERROR_INDEX_RANGE);
        return;
    }
    r->key->values[r->step->from] = r->step->value;
    reply_ok(r->reply);
}

static void run_lrange(const struct model_call *r)
{
    reply_array(r->reply, count_in_range(r));
    for (uint32_t i = 0; i < count_in_range(r); i++)
        put_element_value(r->reply, r->key->values[r->step->from + i]);
}

static void put_stream_id(struct reply *r, uint32_t number)
{
    char text[16];

    snprintf(text, sizeof text, "1-%u", number);
    reply_bulk_str(r, text);
}

static void run_xadd(const struct model_call *r)
{
    insert_list_value(r->key, r->key->count, r->step->value);
    if (r->key->count > STREAM_LEN_MAX) trim_values(r->key, 1, STREAM_LEN_MAX);
    put_stream_id(r->reply, r->key->next_stream_seq++);
}

static void run_xtrim(const struct model_call *r)
{
    const uint32_t n_removed = r->key->count > r->step->n ? r->key->count - r->step->n : 0;

    trim_values(r->key, n_removed, r->key->count - n_removed);
    reply_int(r->reply, n_removed);
}

static void run_xrange(const struct model_call *r)
{
    reply_array(r->reply, r->key->count);
    for (uint32_t i = 0; i < r->key->count; i++) {
        reply_array(r->reply, 2);
        put_stream_id(r->reply, r->key->next_stream_seq - r->key->count + i);
        reply_array(r->reply, 2);
        put_element_name(r->reply, r->kind, 0);
        put_element_value(r->reply, r->key->values[i]);
    }
}

static void run_set(const struct model_call *r)
{
    *r->key = (struct model_key){.type = ITEM_STRING, .count = 1, .values = {r->step->value}};
    reply_ok(r->reply);
}

static void run_get(const struct model_call *r)
{
    put_element_value(r->reply, r->key->values[0]);
}

static void run_del(const struct model_call *r)
{
    reply_int(r->reply, r->key->count > 0);
    r->key->count = 0;
}

static void run_rename(const struct model_call *r)
{
    if (r->key->count == 0) {
        reply_with_error(r, ERROR_NO_SUCH_KEY);
        return;
    }
    *r->target = *r->key;
    r->key->count = 0;
    reply_ok(r->reply);
}

static void run_copy(const struct model_call *r)
{
    if (r->key->count > 0) *r->target = *r->key;
    reply_int(r->reply, r->key->count > 0);
}

static void run_pexpireat(const struct model_call *r)
{
    r->key->expiry = r->step->value;
    reply_int(r->reply, r->key->count > 0);
}

static int64_t expiry_reply_value(bool exists, uint32_t expiry)
{
    return !exists ? -2 : expiry == 0 ? -1 : UNREACHED_EXPIRY_MS + expiry;
}

static void run_pexpiretime(const struct model_call *r)
{
    reply_int(r->reply, expiry_reply_value(r->key->count > 0, r->key->expiry));
}

static void run_hpexpireat(const struct model_call *r)
{
    reply_array(r->reply, r->step->n);
    for (uint32_t i = 0, name = r->step->from; i < r->step->n; i++, name++) {
        r->key->field_expiries[name] = r->step->value;
        reply_int(r->reply, r->key->values[name] != 0 ? 1 : -2);
    }
}

static void run_hpexpiretime(const struct model_call *r)
{
    reply_array(r->reply, r->step->n);
    for (uint32_t i = 0, name = r->step->from; i < r->step->n; i++, name++)
        reply_int(r->reply,
                  expiry_reply_value(r->key->values[name] != 0, r->key->field_expiries[name]));
}

/* ---- commands on long strings ---- */

static uint32_t long_string_length(const struct model_key *key)
{
    uint32_t len = 0;

    for (const struct model_byte_range *p = key->ranges; p < key->ranges + key->count; p++)
        if (len < p->from + p->n) len = p->from + p->n;
    return len;
}

/* Records that a command wrote `range` to a long string. In practice key->ranges does not fill up,
 * because the clients often send DEL and SET, and both commands empty that array. */
static void add_byte_range(struct model_key *key, struct model_byte_range range)
{
    check(key->count < MODEL_ELEMENTS_MAX);
    key->ranges[key->count++] = range;
}

static void run_strlen(const struct model_call *r)
{
    reply_int(r->reply, long_string_length(r->key));
}

static void run_setrange(const struct model_call *r)
{
    add_byte_range(r->key, byte_range_of_step(r->step, r->step->from));
    run_strlen(r);
}

static void run_append(const struct model_call *r)
{
    add_byte_range(r->key, byte_range_of_step(r->step, long_string_length(r->key)));
    run_strlen(r);
}

static void run_setbit(const struct model_call *r)
{
    const unsigned bit = 0x80u >> r->step->n % 8;
    uint8_t old;

    render_string_bytes(r->key->ranges, r->key->count, r->step->from, 1, &old);
    const uint8_t byte = (uint8_t)(r->step->value % 2 != 0 ? old | bit : old & ~bit);
    add_byte_range(r->key, (struct model_byte_range){r->step->from, 1, byte});
    reply_int(r->reply, (old & bit) != 0);
}

static void run_bitfield(const struct model_call *r)
{
    const uint32_t from = r->step->from, value = r->step->value;
    uint8_t old[2];

    render_string_bytes(r->key->ranges, r->key->count, from, 2, old);
    add_byte_range(r->key, (struct model_byte_range){from, 1, (uint8_t)(value >> 8)});
    add_byte_range(r->key, (struct model_byte_range){from + 1, 1, (uint8_t)value});
    reply_array(r->reply, 1);
    reply_int(r->reply, old[0] << 8 | old[1]);
}

static void run_set_long_string(const struct model_call *r)
{
    *r->key = (struct model_key){.type = ITEM_STRING};
    add_byte_range(r->key, byte_range_of_step(r->step, 0));
    reply_ok(r->reply);
}

static void run_getrange(const struct model_call *r)
{
    const uint32_t len = long_string_length(r->key), from = r->step->from;
    const uint32_t n_remaining = len > from ? len - from : 0;

    put_string_bytes(r->reply, r->key->ranges, r->key->count, from,
                     n_remaining < r->step->n ? n_remaining : r->step->n);
}

static void run_get_long_string(const struct model_call *r)
{
    if (r->key->count == 0)
        reply_null(r->reply);
    else
        put_string_bytes(r->reply, r->key->ranges, r->key->count, 0, long_string_length(r->key));
}

/* ---- the command table ---- */

/* The commands that the workload chooses from at random. Each lowercase letter in `text` is a
 * placeholder that expand_placeholder() expands. */
static const struct command_template {
    const char *text;
    void (*run)(const struct model_call *r);
    /* The key type that the command needs, or ITEM_NONE for any type. */
    enum item_type type;
    uint32_t weight; /* Relative frequency among the writes, or 0 for a read command. */
} templates[] = {
    {"HSET k p", run_add_elements, ITEM_HASH, 16},
    {"HDEL k m", run_remove_elements, ITEM_HASH, 6},
    {"HMGET k m", run_get_elements, ITEM_HASH, 0},
    {"HLEN k", reply_element_count, ITEM_HASH, 0},
    {"HPEXPIREAT k t FIELDS n m", run_hpexpireat, ITEM_HASH, 6},
    {"HPEXPIRETIME k FIELDS n m", run_hpexpiretime, ITEM_HASH, 0},
    {"SADD k m", run_add_elements, ITEM_SET, 8},
    {"SREM k m", run_remove_elements, ITEM_SET, 4},
    {"SMISMEMBER k m", run_get_elements, ITEM_SET, 0},
    {"SCARD k", reply_element_count, ITEM_SET, 0},
    {"ZADD k z", run_add_elements, ITEM_ZSET, 12},
    {"ZREM k m", run_remove_elements, ITEM_ZSET, 3},
    {"ZREMRANGEBYRANK k i j", run_zremrangebyrank, ITEM_ZSET, 4},
    {"ZMSCORE k m", run_get_elements, ITEM_ZSET, 0},
    {"ZRANGE k i j", run_zrange, ITEM_ZSET, 0},
    {"LPUSH k w", run_lpush, ITEM_LIST, 6},
    {"RPUSH k w", run_rpush, ITEM_LIST, 6},
    {"LPOP k", run_lpop, ITEM_LIST, 3},
    {"LSET k i v", run_lset, ITEM_LIST, 3},
    {"LTRIM k i j", run_ltrim, ITEM_LIST, 1},
    {"LRANGE k i j", run_lrange, ITEM_LIST, 0},
    {"XADD k MAXLEN e 1-* f v", run_xadd, ITEM_STREAM, 16},
    {"XTRIM k MAXLEN n", run_xtrim, ITEM_STREAM, 2},
    {"XRANGE k - +", run_xrange, ITEM_STREAM, 0},
    {"SET k v", run_set, ITEM_NONE, 2},
    {"GET k", run_get, ITEM_STRING, 0},
    /* The next five commands serve both collection and long string tests. */
    {"DEL k", run_del, ITEM_NONE, 4},
    {"RENAME k o", run_rename, ITEM_NONE, 4},
    {"COPY k o REPLACE", run_copy, ITEM_NONE, 2},
    {"PEXPIREAT k t", run_pexpireat, ITEM_NONE, 2},
    {"PEXPIRETIME k", run_pexpiretime, ITEM_NONE, 0},
    /* The next two commands set short TTLs. They are used only on the key MODEL_SHORT_TTL_KEY,
     * whose content the model does not track. */
    {"PEXPIRE k s", NULL, ITEM_NONE, 1},
    {"HPEXPIRE k s FIELDS n m", NULL, ITEM_HASH, 8},
    /* The next eight commands are used only in the long string tests. */
    {"SETRANGE k i x", run_setrange, ITEM_STRING, 16},
    {"APPEND k x", run_append, ITEM_STRING, 12},
    {"SETBIT k b y", run_setbit, ITEM_STRING, 10},
    {"BITFIELD k SET u", run_bitfield, ITEM_STRING, 4},
    {"SET k x", run_set_long_string, ITEM_STRING, 4},
    {"GETRANGE k i j", run_getrange, ITEM_STRING, 0},
    {"STRLEN k", run_strlen, ITEM_STRING, 0},
    {"GET k", run_get_long_string, ITEM_STRING, 0},
    /* The remaining commands are used in the small hash tests. templates_of_kind() finds the start
     * of this group by name, so the first command must not appear earlier in the
     * table. */
    {"HGETALL k", run_hgetall, ITEM_HASH, 0},
    {"HSET k p", run_add_elements, ITEM_HASH, 16},
    {"HSET k p", run_add_elements, ITEM_HASH, 16},
    {"HDEL k m", run_remove_elements, ITEM_HASH, 6},
    {"HPEXPIREAT k t FIELDS n m", run_hpexpireat, ITEM_HASH, 4},
    {"RENAME k o", run_rename, ITEM_NONE, 1},
    {"COPY k o REPLACE", run_copy, ITEM_NONE, 2},
};
enum { N_TEMPLATES = sizeof templates / sizeof templates[0], WEIGHT_MAX = 16 };

void model_apply_step(enum model_kind kind, struct collection_model *model,
                      const struct model_step *step, struct reply *reply)
{
    const struct command_template *command = &templates[step->command];
    const struct model_call r = {&model->keys[step->key], &model->keys[step->target_key], step,
                                 reply, kind};

    if (step->key == MODEL_SHORT_TTL_KEY) return;
    if (r.key->type == ITEM_NONE) r.key->type = command->type;
    if (command->type == ITEM_NONE || command->type == r.key->type)
        command->run(&r);
    else
        reply_with_error(&r, ERROR_WRONGTYPE);
    if (r.key->count == 0) *r.key = (struct model_key){0};
}

/* Expands one placeholder letter of a command template into RESP bulk strings, using the
 * values in `step`. Returns the number of strings written to `r`. */
static uint32_t expand_placeholder(struct reply *r, enum model_kind kind, char letter,
                                   const struct model_step *step)
{
    switch (letter) {
    case 'k': reply_bulk_str(r, model_key_name(kind, step->key)); return 1;
    case 'o': reply_bulk_str(r, model_key_name(kind, step->target_key)); return 1;
    case 'i': reply_bulk_int(r, step->from); return 1;
    case 'j': reply_bulk_int(r, step->from + step->n - 1); return 1;
    case 'n': reply_bulk_int(r, step->n); return 1;
    case 'e': reply_bulk_int(r, STREAM_LEN_MAX); return 1;
    case 'f': put_element_name(r, kind, 0); return 1;
    case 't': reply_bulk_int(r, UNREACHED_EXPIRY_MS + step->value); return 1;
    case 's': reply_bulk_int(r, 1 + step->value % SHORT_TTL_MAX_MS); return 1;
    case 'v': put_element_value(r, step->value); return 1;
    case 'b': reply_bulk_int(r, 8 * (int64_t)step->from + step->n % 8); return 1;
    case 'y': reply_bulk_int(r, step->value % 2); return 1;
    case 'u':
        reply_bulk_str(r, "u16");
        reply_bulk_int(r, 8 * (int64_t)step->from);
        reply_bulk_int(r, (uint16_t)step->value);
        return 3;
    case 'x':
        put_string_bytes(r, (struct model_byte_range[]){byte_range_of_step(step, 0)}, 1, 0,
                         step->n);
        return 1;
    /* The remaining placeholder letters expand to several arguments: m to element names,
     * w to values, p to name-value pairs, and z to score-name pairs. */
    default: break;
    }
    for (uint32_t i = 0; i < step->n; i++) {
        if (letter == 'z') reply_bulk_int(r, (step->value + i) % N_SCORES);
        if (letter != 'w') put_element_name(r, kind, step->from + i);
        if (letter == 'w' || letter == 'p') put_element_value(r, step->value + i);
    }
    return letter == 'p' || letter == 'z' ? 2 * step->n : step->n;
}

uint32_t model_encode_step(enum model_kind kind, const struct model_step *step, struct buf *out)
{
    struct reply r = {out, 2};
    uint32_t n = 0;

    for (const char *at = templates[step->command].text; *at != 0; at += *at == ' ') {
        const struct bytes word = {(const uint8_t *)at, strcspn(at, " ")};
        if (*at < 'a') reply_bulk(&r, word);
        n += *at < 'a' ? 1 : expand_placeholder(&r, kind, *at, step);
        at += word.len;
    }
    return n;
}

/* ---- drawing random commands ---- */

static uint32_t template_by_name(const char *name)
{
    uint32_t command = 0;

    while (strncmp(templates[command].text, name, strlen(name)) != 0)
        command++;
    return command;
}

/* A range of indexes in `templates`. `end` is exclusive. */
struct template_range {
    uint32_t first, end;
};

static bool has_long_strings(enum model_kind kind)
{
    return kind == MODEL_STRINGS || kind == MODEL_PAXOS_STRINGS;
}

static struct template_range templates_of_kind(enum model_kind kind)
{
    if (kind == MODEL_SMALL_HASHES)
        return (struct template_range){template_by_name("HGETALL "), N_TEMPLATES};
    return has_long_strings(kind)
               ? (struct template_range){template_by_name("DEL "), template_by_name("HGETALL ")}
               : (struct template_range){0, template_by_name("SETRANGE ")};
}

static bool is_supported(enum model_kind kind, uint32_t command)
{
    return kind != MODEL_PAXOS || templates[command].type != ITEM_STREAM;
}

static uint32_t draw_template(struct prng *p, enum model_kind kind, bool writes)
{
    const struct template_range range = templates_of_kind(kind);

    for (;;) {
        const uint32_t command = range.first + (uint32_t)prng_below(p, range.end - range.first);
        const uint32_t weight = templates[command].weight;
        if (!is_supported(kind, command)) continue;
        if (writes ? prng_below(p, WEIGHT_MAX) < weight : weight == 0) return command;
    }
}

/* Chooses a random key for a command. Each collection type has one key that its commands
 * use most of the time, because most commands would otherwise fail with WRONGTYPE. */
static uint32_t draw_key(struct prng *p, const struct command_template *command)
{
    if (command->run == NULL) return MODEL_SHORT_TTL_KEY;
    if (!item_is_tree_type(command->type)) return (uint32_t)prng_below(p, MODEL_KEYS);
    return prng_chance(p, 700) ? command->type - ITEM_HASH
                               : (uint32_t)prng_below(p, MODEL_KEYS + 1);
}

/* Returns a random length or offset of at most about `max_bytes` bytes. The result is often
 * within one byte of a boundary between the chunks in which the server stores a long
 * string. */
static uint32_t draw_byte_count(struct prng *p, uint32_t max_bytes)
{
    const uint32_t n = (uint32_t)prng_range(p, 1, max_bytes);

    if (n < CHUNK_BYTES || prng_chance(p, 600)) return n;
    return n - n % CHUNK_BYTES + (uint32_t)prng_below(p, 3) - 1;
}

static void draw_range(struct prng *p, struct model_step *step)
{
    const bool is_long = templates[step->command].run == run_set_long_string || prng_chance(p, 50);

    step->from = draw_byte_count(p, 3 * EDIT_UNCHUNKED_MAX) - 1;
    step->n = draw_byte_count(p, is_long               ? 2 * EDIT_UNCHUNKED_MAX
                                 : prng_chance(p, 500) ? 20
                                                       : 3 * CHUNK_BYTES);
}

/* Chooses short field names and short values for an HSET. A hash keeps its fields in
 * insertion order only while they are short (hash_order.h). */
static void draw_short_fields(struct prng *p, struct model_step *step)
{
    step->from = 5 * (uint32_t)prng_below(p, MODEL_ELEMENTS_MAX / 5) + 1;
    step->n = (uint32_t)prng_range(p, 1, 4);
    step->value = 23 * 90 * (uint32_t)prng_below(p, 400) + (uint32_t)prng_range(p, 1, 19);
}

uint32_t model_draw_steps(struct prng *p, enum model_kind kind, bool may_write,
                          struct model_step out[MODEL_STEPS_MAX])
{
    const bool writes = may_write && prng_chance(p, 750);
    struct model_step step = {.command = draw_template(p, kind, writes)};
    const struct command_template *command = &templates[step.command];
    uint32_t n = 0;

    step.key = step.target_key = draw_key(p, command);
    while (strchr(command->text, 'o') != NULL && step.target_key == step.key)
        step.target_key = (uint32_t)prng_below(p, MODEL_KEYS + 1);
    step.n = (uint32_t)prng_range(p, 1, prng_chance(p, 400) ? 2 : STEP_ELEMENTS_MAX);
    step.from = (uint32_t)prng_below(p, prng_chance(p, 300) ? STEP_ELEMENTS_MAX
                                                            : MODEL_ELEMENTS_MAX - step.n + 1);
    step.value = (uint32_t)prng_range(p, 1, 1000000);
    /* Often remove enough members of a sorted set for a batch effect (batch.h). */
    if (command->run == run_zremrangebyrank && step.value % 2 == 0) {
        step.from %= STEP_ELEMENTS_MAX / 3;
        step.n = STEP_ELEMENTS_MAX - step.n / 3;
    }
    if (has_long_strings(kind) && command->type == ITEM_STRING) draw_range(p, &step);
    if (kind == MODEL_SMALL_HASHES && command->run == run_add_elements) draw_short_fields(p, &step);
    if (command->run == NULL &&
        /* Send HSET first, so that the fields exist when their TTL is set. */
        command->type == ITEM_HASH) {
        out[n] = step;
        out[n++].command = template_by_name("HSET ");
    }
    out[n++] = step;

    step.key = step.target_key;
    if (command->run == run_lpush || command->run == run_rpush)
        out[n++] = (struct model_step){.command = template_by_name("LTRIM "),
                                       .key = step.key,
                                       .target_key = step.key,
                                       .n = LIST_LEN_MAX};
    step.command = template_by_name("PEXPIRE ");
    if (writes && command->run != NULL && step.key == MODEL_SHORT_TTL_KEY) out[n++] = step;
    return n;
}

bool model_nth_read_step(enum model_kind kind, uint32_t key, uint32_t nth, struct model_step *out)
{
    const struct template_range range = templates_of_kind(kind);

    *out = (struct model_step){
        .command = range.first, .key = key, .target_key = key, .n = MODEL_ELEMENTS_MAX};
    for (; out->command < range.end; out->command++)
        if (templates[out->command].weight == 0 && is_supported(kind, out->command) && nth-- == 0)
            return true;
    return false;
}
