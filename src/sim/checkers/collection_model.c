/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the reference model that collection_model.h describes, and draws random
 * commands. */
#include "sim/checkers/collection_model.h"

#include <stdio.h>

#include "base/check.h"
#include "data/error_code.h"
#include "data/string/chunks.h"
#include "data/string/edit.h"
#include "tree/tree.h"

enum { AT_ONCE = 30, LIST_KEPT = MODEL_NAMES - AT_ONCE, SCORES = 50, SOON_MS = 700 };
enum { ENTRIES_KEPT = 20 };
/* The test data written to long strings repeats after this many bytes. The number is
 * prime, so that the fixed-size chunks in which the server stores a string differ from
 * each other. */
enum { PERIOD = 89 };
/* A Unix time in ms, used as an expiry time that no simulator run reaches. */
#define FAR_MS INT64_C(4000000000000)

/* ---- turning numbers into names and values ---- */

const char *model_key_name(enum model_kind kind, uint32_t key)
{
    static const char *const names[MODEL_KEYS + 1] = {"own:{a}0", "own:{a}1",       "own:{b}2",
                                                      "own:{b}3", "own:{c}4",       "own:{c}5",
                                                      "own:{a}6", "own:{b}fleeting"};
    static const char *const in_one_slot[MODEL_KEYS + 1] = {
        "own:{a}0", "own:{a}1", "own:{a}2", "own:{a}3",
        "own:{a}4", "own:{a}5", "own:{a}6", "own:{a}fleeting"};

    return (kind == MODEL_PAXOS ? in_one_slot : names)[key];
}

/* Writes the test string for `number` as a RESP bulk string: seven digits, followed by
 * `padding` letters. The strings sort in the same order as their numbers. */
static void put_text(struct reply *r, uint32_t number, size_t padding)
{
    char digits[12];
    const size_t len = (size_t)snprintf(digits, sizeof digits, "%07u", number);

    reply_bulk_begin(r, len + padding);
    buf_put(r->out, digits, len);
    memset(buf_extend(r->out, padding), 'a' + (int)(number % 26), padding);
    reply_bulk_end(r);
}

static void put_name(struct reply *r, uint32_t name)
{
    put_text(r, name, name % 5 == 0 ? 300 : name % 20);
}

static void put_value(struct reply *r, uint32_t value)
{
    if (value == 0)
        reply_null(r);
    else
        put_text(r, value, value % 23 == 0 ? TREE_EXTERNAL_BYTES_MIN + value % 500 : value % 90);
}

/* Describes the bytes that the command `step` writes to a long string at offset `from`.
 * No written byte is zero, so written bytes differ from the zeros that fill a gap in the
 * string. */
static struct model_piece piece_of(const struct model_step *step, uint32_t from)
{
    return (struct model_piece){from, step->n, (uint8_t)('!' + step->value % 100)};
}

/* Stores in `out` the `n` bytes at offset `from` of the string that results from writing
 * `pieces` in order. */
static void paint(const struct model_piece *pieces, uint32_t n_pieces, uint32_t from, uint32_t n,
                  uint8_t *out)
{
    memset(out, 0, n);
    for (const struct model_piece *p = pieces; p < pieces + n_pieces; p++)
        for (uint32_t at = p->from > from ? p->from : from; at < p->from + p->n && at < from + n;
             at++)
            out[at - from] = (uint8_t)(p->first + (at - p->from) % PERIOD);
}

static void put_pieces(struct reply *r, const struct model_piece *pieces, uint32_t n_pieces,
                       uint32_t from, uint32_t n)
{
    reply_bulk_begin(r, n);
    if (n > 0) paint(pieces, n_pieces, from, n, buf_extend(r->out, n));
    reply_bulk_end(r);
}

/* ---- collection commands ---- */

struct run {
    struct model_key *key, *other;
    const struct model_step *step;
    struct reply *reply;
};

static void refuse(const struct run *r, enum error_code o)
{
    reply_error(r->reply, error_by_code(o)->text);
}

static void add_names(const struct run *r)
{
    const uint32_t before = r->key->count;

    for (uint32_t i = 0, name = r->step->from; i < r->step->n; i++, name++) {
        if (r->key->values[name] == 0) r->key->order[r->key->count++] = (uint8_t)name;
        r->key->values[name] = r->step->value + i;
        r->key->deadlines[name] = 0;
    }
    reply_int(r->reply, r->key->count - before);
}

static void remove_name(struct model_key *key, uint32_t name)
{
    if (key->values[name] == 0) return;
    uint8_t *at = memchr(key->order, (int)name, key->count);
    check(at != NULL);
    key->count--;
    memmove(at, at + 1, (size_t)(key->order + key->count - at));
    key->values[name] = 0;
}

static void remove_names(const struct run *r)
{
    const uint32_t before = r->key->count;

    for (uint32_t i = 0; i < r->step->n; i++)
        remove_name(r->key, r->step->from + i);
    reply_int(r->reply, before - r->key->count);
}

static void read_names(const struct run *r)
{
    reply_array(r->reply, r->step->n);
    for (uint32_t i = 0; i < r->step->n; i++) {
        const uint32_t value = r->key->values[r->step->from + i];
        if (r->key->type == ITEM_SET)
            reply_int(r->reply, value != 0);
        else if (r->key->type == ITEM_ZSET && value != 0)
            reply_bulk_int(r->reply, value % SCORES);
        else
            put_value(r->reply, value);
    }
}

static void read_in_order(const struct run *r)
{
    reply_array(r->reply, 2 * (uint64_t)r->key->count);
    for (uint32_t i = 0; i < r->key->count; i++) {
        put_name(r->reply, r->key->order[i]);
        put_value(r->reply, r->key->values[r->key->order[i]]);
    }
}

static void count(const struct run *r)
{
    reply_int(r->reply, r->key->count);
}

/* Returns how many elements of the collection lie in the index range of the command being
 * executed. That range has r->step->n positions and starts at r->step->from. */
static uint32_t in_range(const struct run *r)
{
    const uint32_t from = r->step->from;
    const uint32_t behind = r->key->count > from ? r->key->count - from : 0;

    return behind < r->step->n ? behind : r->step->n;
}

static void rank(const struct model_key *key, uint32_t names[MODEL_NAMES])
{
    for (uint32_t score = 0, n = 0; n < key->count; score++)
        for (uint32_t name = 0; name < MODEL_NAMES; name++)
            if (key->values[name] != 0 && key->values[name] % SCORES == score) names[n++] = name;
}

static void read_ranks(const struct run *r)
{
    uint32_t names[MODEL_NAMES] = {0};

    rank(r->key, names);
    reply_array(r->reply, in_range(r));
    for (uint32_t i = 0; i < in_range(r); i++)
        put_name(r->reply, names[r->step->from + i]);
}

static void remove_ranks(const struct run *r)
{
    const uint32_t n = in_range(r);
    uint32_t names[MODEL_NAMES] = {0};

    rank(r->key, names);
    for (uint32_t i = 0; i < n; i++)
        remove_name(r->key, names[r->step->from + i]);
    reply_int(r->reply, n);
}

static void insert(struct model_key *key, uint32_t at, uint32_t value)
{
    check(key->count < MODEL_NAMES);
    memmove(key->values + at + 1, key->values + at, (key->count++ - at) * sizeof value);
    key->values[at] = value;
}

static void keep(struct model_key *key, uint32_t from, uint32_t n)
{
    memmove(key->values, key->values + from, n * sizeof *key->values);
    key->count = n;
}

static void push_left(const struct run *r)
{
    for (uint32_t i = 0; i < r->step->n; i++)
        insert(r->key, 0, r->step->value + i);
    count(r);
}

static void push_right(const struct run *r)
{
    for (uint32_t i = 0; i < r->step->n; i++)
        insert(r->key, r->key->count, r->step->value + i);
    count(r);
}

static void pop_left(const struct run *r)
{
    put_value(r->reply, r->key->values[0]);
    if (r->key->count > 0) keep(r->key, 1, r->key->count - 1);
}

static void trim(const struct run *r)
{
    keep(r->key, r->step->from, in_range(r));
    reply_ok(r->reply);
}

static void set_index(const struct run *r)
{
    if (in_range(r) == 0) {
        refuse(r, r->key->count == 0 ? ERROR_NO_SUCH_KEY : ERROR_INDEX_RANGE);
        return;
    }
    r->key->values[r->step->from] = r->step->value;
    reply_ok(r->reply);
}

static void read_indexes(const struct run *r)
{
    reply_array(r->reply, in_range(r));
    for (uint32_t i = 0; i < in_range(r); i++)
        put_value(r->reply, r->key->values[r->step->from + i]);
}

static void put_id(struct reply *r, uint32_t number)
{
    char text[16];

    snprintf(text, sizeof text, "1-%u", number);
    reply_bulk_str(r, text);
}

static void add_entry(const struct run *r)
{
    insert(r->key, r->key->count, r->step->value);
    if (r->key->count > ENTRIES_KEPT) keep(r->key, 1, ENTRIES_KEPT);
    put_id(r->reply, r->key->added++);
}

static void trim_entries(const struct run *r)
{
    const uint32_t gone = r->key->count > r->step->n ? r->key->count - r->step->n : 0;

    keep(r->key, gone, r->key->count - gone);
    reply_int(r->reply, gone);
}

static void read_entries(const struct run *r)
{
    reply_array(r->reply, r->key->count);
    for (uint32_t i = 0; i < r->key->count; i++) {
        reply_array(r->reply, 2);
        put_id(r->reply, r->key->added - r->key->count + i);
        reply_array(r->reply, 2);
        put_name(r->reply, 0);
        put_value(r->reply, r->key->values[i]);
    }
}

static void set_string(const struct run *r)
{
    *r->key = (struct model_key){.type = ITEM_STRING, .count = 1, .values = {r->step->value}};
    reply_ok(r->reply);
}

static void get_string(const struct run *r)
{
    put_value(r->reply, r->key->values[0]);
}

static void delete_key(const struct run *r)
{
    reply_int(r->reply, r->key->count > 0);
    r->key->count = 0;
}

static void rename_key(const struct run *r)
{
    if (r->key->count == 0) {
        refuse(r, ERROR_NO_SUCH_KEY);
        return;
    }
    *r->other = *r->key;
    r->key->count = 0;
    reply_ok(r->reply);
}

static void copy_key(const struct run *r)
{
    if (r->key->count > 0) *r->other = *r->key;
    reply_int(r->reply, r->key->count > 0);
}

static void set_deadline(const struct run *r)
{
    r->key->deadline = r->step->value;
    reply_int(r->reply, r->key->count > 0);
}

static int64_t deadline_told(bool is_there, uint32_t deadline)
{
    return !is_there ? -2 : deadline == 0 ? -1 : FAR_MS + deadline;
}

static void read_deadline(const struct run *r)
{
    reply_int(r->reply, deadline_told(r->key->count > 0, r->key->deadline));
}

static void set_field_deadlines(const struct run *r)
{
    reply_array(r->reply, r->step->n);
    for (uint32_t i = 0, name = r->step->from; i < r->step->n; i++, name++) {
        r->key->deadlines[name] = r->step->value;
        reply_int(r->reply, r->key->values[name] != 0 ? 1 : -2);
    }
}

static void read_field_deadlines(const struct run *r)
{
    reply_array(r->reply, r->step->n);
    for (uint32_t i = 0, name = r->step->from; i < r->step->n; i++, name++)
        reply_int(r->reply, deadline_told(r->key->values[name] != 0, r->key->deadlines[name]));
}

/* ---- commands on long strings ---- */

static uint32_t length_of(const struct model_key *key)
{
    uint32_t len = 0;

    for (const struct model_piece *p = key->pieces; p < key->pieces + key->count; p++)
        if (len < p->from + p->n) len = p->from + p->n;
    return len;
}

/* Records in the model that a command wrote the byte range `piece` to a long string. In
 * practice key->pieces does not fill up, because the clients often send DEL and SET, and
 * both commands empty that array. */
static void add_piece(struct model_key *key, struct model_piece piece)
{
    check(key->count < MODEL_NAMES);
    key->pieces[key->count++] = piece;
}

static void read_length(const struct run *r)
{
    reply_int(r->reply, length_of(r->key));
}

static void set_range(const struct run *r)
{
    add_piece(r->key, piece_of(r->step, r->step->from));
    read_length(r);
}

static void append(const struct run *r)
{
    add_piece(r->key, piece_of(r->step, length_of(r->key)));
    read_length(r);
}

static void set_bit(const struct run *r)
{
    const unsigned bit = 0x80u >> r->step->n % 8;
    uint8_t old;

    paint(r->key->pieces, r->key->count, r->step->from, 1, &old);
    const uint8_t byte = (uint8_t)(r->step->value % 2 != 0 ? old | bit : old & ~bit);
    add_piece(r->key, (struct model_piece){r->step->from, 1, byte});
    reply_int(r->reply, (old & bit) != 0);
}

static void set_long(const struct run *r)
{
    *r->key = (struct model_key){.type = ITEM_STRING};
    add_piece(r->key, piece_of(r->step, 0));
    reply_ok(r->reply);
}

static void get_range(const struct run *r)
{
    const uint32_t len = length_of(r->key), from = r->step->from;
    const uint32_t behind = len > from ? len - from : 0;

    put_pieces(r->reply, r->key->pieces, r->key->count, from,
               behind < r->step->n ? behind : r->step->n);
}

static void get_long(const struct run *r)
{
    if (r->key->count == 0)
        reply_null(r->reply);
    else
        put_pieces(r->reply, r->key->pieces, r->key->count, 0, length_of(r->key));
}

/* ---- the command table ---- */

/* The commands that the workload chooses from at random. Each lowercase letter in `words`
 * is a placeholder that put_argument() expands. */
static const struct verb {
    const char *words;
    void (*run)(const struct run *r);
    /* The key type that the command needs, or ITEM_NONE for any type. */
    enum item_type type;
    uint32_t often; /* Relative frequency among the writes, or 0 for a read command. */
} verbs[] = {
    {"HSET k p", add_names, ITEM_HASH, 16},
    {"HDEL k m", remove_names, ITEM_HASH, 6},
    {"HMGET k m", read_names, ITEM_HASH, 0},
    {"HLEN k", count, ITEM_HASH, 0},
    {"HPEXPIREAT k t FIELDS n m", set_field_deadlines, ITEM_HASH, 6},
    {"HPEXPIRETIME k FIELDS n m", read_field_deadlines, ITEM_HASH, 0},
    {"SADD k m", add_names, ITEM_SET, 8},
    {"SREM k m", remove_names, ITEM_SET, 4},
    {"SMISMEMBER k m", read_names, ITEM_SET, 0},
    {"SCARD k", count, ITEM_SET, 0},
    {"ZADD k z", add_names, ITEM_ZSET, 12},
    {"ZREM k m", remove_names, ITEM_ZSET, 3},
    {"ZREMRANGEBYRANK k i j", remove_ranks, ITEM_ZSET, 4},
    {"ZMSCORE k m", read_names, ITEM_ZSET, 0},
    {"ZRANGE k i j", read_ranks, ITEM_ZSET, 0},
    {"LPUSH k w", push_left, ITEM_LIST, 6},
    {"RPUSH k w", push_right, ITEM_LIST, 6},
    {"LPOP k", pop_left, ITEM_LIST, 3},
    {"LSET k i v", set_index, ITEM_LIST, 3},
    {"LTRIM k i j", trim, ITEM_LIST, 1},
    {"LRANGE k i j", read_indexes, ITEM_LIST, 0},
    {"XADD k MAXLEN e 1-* f v", add_entry, ITEM_STREAM, 16},
    {"XTRIM k MAXLEN n", trim_entries, ITEM_STREAM, 2},
    {"XRANGE k - +", read_entries, ITEM_STREAM, 0},
    {"SET k v", set_string, ITEM_NONE, 2},
    {"GET k", get_string, ITEM_STRING, 0},
    /* The next five commands are used in both the collection tests and the long string
     * tests. */
    {"DEL k", delete_key, ITEM_NONE, 4},
    {"RENAME k o", rename_key, ITEM_NONE, 4},
    {"COPY k o REPLACE", copy_key, ITEM_NONE, 2},
    {"PEXPIREAT k t", set_deadline, ITEM_NONE, 2},
    {"PEXPIRETIME k", read_deadline, ITEM_NONE, 0},
    /* The next two commands set short TTLs. They are used only on the key MODEL_FLEETING,
     * whose content the model does not track. */
    {"PEXPIRE k s", NULL, ITEM_NONE, 1},
    {"HPEXPIRE k s FIELDS n m", NULL, ITEM_HASH, 8},
    /* The next seven commands are used only in the long string tests. */
    {"SETRANGE k i x", set_range, ITEM_STRING, 16},
    {"APPEND k x", append, ITEM_STRING, 12},
    {"SETBIT k b y", set_bit, ITEM_STRING, 10},
    {"SET k x", set_long, ITEM_STRING, 4},
    {"GETRANGE k i j", get_range, ITEM_STRING, 0},
    {"STRLEN k", read_length, ITEM_STRING, 0},
    {"GET k", get_long, ITEM_STRING, 0},
    /* The remaining commands are used in the small hash tests. span_of() finds the start
     * of this group by name, so the first command must not appear earlier in the
     * table. */
    {"HGETALL k", read_in_order, ITEM_HASH, 0},
    {"HSET k p", add_names, ITEM_HASH, 16},
    {"HSET k p", add_names, ITEM_HASH, 16},
    {"HDEL k m", remove_names, ITEM_HASH, 6},
    {"HPEXPIREAT k t FIELDS n m", set_field_deadlines, ITEM_HASH, 4},
    {"RENAME k o", rename_key, ITEM_NONE, 1},
    {"COPY k o REPLACE", copy_key, ITEM_NONE, 2},
};
enum { VERBS = sizeof verbs / sizeof verbs[0], OFTEN_MAX = 16 };

void model_run(struct collection_model *model, const struct model_step *step, struct reply *reply)
{
    const struct verb *verb = &verbs[step->verb];
    const struct run r = {&model->keys[step->key], &model->keys[step->other], step, reply};

    if (step->key == MODEL_FLEETING) return;
    if (r.key->type == ITEM_NONE) r.key->type = verb->type;
    if (verb->type == ITEM_NONE || verb->type == r.key->type)
        verb->run(&r);
    else
        refuse(&r, ERROR_WRONGTYPE);
    if (r.key->count == 0) *r.key = (struct model_key){0};
}

/* Expands one placeholder letter of a command template into RESP bulk strings, using the
 * values in `step`. Returns the number of strings written to `r`. */
static uint32_t put_argument(struct reply *r, enum model_kind kind, char letter,
                             const struct model_step *step)
{
    switch (letter) {
    case 'k': reply_bulk_str(r, model_key_name(kind, step->key)); return 1;
    case 'o': reply_bulk_str(r, model_key_name(kind, step->other)); return 1;
    case 'i': reply_bulk_int(r, step->from); return 1;
    case 'j': reply_bulk_int(r, step->from + step->n - 1); return 1;
    case 'n': reply_bulk_int(r, step->n); return 1;
    case 'e': reply_bulk_int(r, ENTRIES_KEPT); return 1;
    case 'f': put_name(r, 0); return 1;
    case 't': reply_bulk_int(r, FAR_MS + step->value); return 1;
    case 's': reply_bulk_int(r, 1 + step->value % SOON_MS); return 1;
    case 'v': put_value(r, step->value); return 1;
    case 'b': reply_bulk_int(r, 8 * (int64_t)step->from + step->n % 8); return 1;
    case 'y': reply_bulk_int(r, step->value % 2); return 1;
    case 'x': put_pieces(r, (struct model_piece[]){piece_of(step, 0)}, 1, 0, step->n); return 1;
    /* The remaining placeholder letters expand to several arguments: m to element names,
     * w to values, p to name-value pairs, and z to score-name pairs. */
    default: break;
    }
    for (uint32_t i = 0; i < step->n; i++) {
        if (letter == 'z') reply_bulk_int(r, (step->value + i) % SCORES);
        if (letter != 'w') put_name(r, step->from + i);
        if (letter == 'w' || letter == 'p') put_value(r, step->value + i);
    }
    return letter == 'p' || letter == 'z' ? 2 * step->n : step->n;
}

uint32_t model_words(enum model_kind kind, const struct model_step *step, struct buf *out)
{
    struct reply r = {out, 2};
    uint32_t n = 0;

    for (const char *at = verbs[step->verb].words; *at != 0; at += *at == ' ') {
        const struct bytes word = {(const uint8_t *)at, strcspn(at, " ")};
        if (*at < 'a') reply_bulk(&r, word);
        n += *at < 'a' ? 1 : put_argument(&r, kind, *at, step);
        at += word.len;
    }
    return n;
}

/* ---- drawing random commands ---- */

static uint32_t verb_named(const char *name)
{
    uint32_t verb = 0;

    while (strncmp(verbs[verb].words, name, strlen(name)) != 0)
        verb++;
    return verb;
}

/* A range of indexes in `verbs`, the table of command templates. `end` is exclusive. */
struct span {
    uint32_t first, end;
};

static struct span span_of(enum model_kind kind)
{
    if (kind == MODEL_SMALL_HASHES) return (struct span){verb_named("HGETALL "), VERBS};
    return kind == MODEL_STRINGS ? (struct span){verb_named("DEL "), verb_named("HGETALL ")}
                                 : (struct span){0, verb_named("SETRANGE ")};
}

static bool is_supported(enum model_kind kind, uint32_t verb)
{
    return kind != MODEL_PAXOS || verbs[verb].type != ITEM_STREAM;
}

static uint32_t draw_verb(struct prng *p, enum model_kind kind, bool writes)
{
    const struct span span = span_of(kind);

    for (;;) {
        const uint32_t verb = span.first + (uint32_t)prng_below(p, span.end - span.first);
        const uint32_t often = verbs[verb].often;
        if (!is_supported(kind, verb)) continue;
        if (writes ? prng_below(p, OFTEN_MAX) < often : often == 0) return verb;
    }
}

/* Chooses a random key for a command. Each collection type has one key that its commands
 * use most of the time, because most commands would otherwise fail with WRONGTYPE. */
static uint32_t draw_key(struct prng *p, const struct verb *verb)
{
    if (verb->run == NULL) return MODEL_FLEETING;
    if (!item_is_tree_type(verb->type)) return (uint32_t)prng_below(p, MODEL_KEYS);
    return prng_chance(p, 700) ? verb->type - ITEM_HASH : (uint32_t)prng_below(p, MODEL_KEYS + 1);
}

/* Returns a random length or offset of at most about `most` bytes. The result is often
 * within one byte of a boundary between the chunks in which the server stores a long
 * string. */
static uint32_t draw_bytes(struct prng *p, uint32_t most)
{
    const uint32_t n = (uint32_t)prng_range(p, 1, most);

    if (n < CHUNK_BYTES || prng_chance(p, 600)) return n;
    return n - n % CHUNK_BYTES + (uint32_t)prng_below(p, 3) - 1;
}

static void draw_range(struct prng *p, struct model_step *step)
{
    const bool is_long = verbs[step->verb].run == set_long || prng_chance(p, 50);

    step->from = draw_bytes(p, 3 * EDIT_UNCHUNKED_MAX) - 1;
    step->n = draw_bytes(p, is_long               ? 2 * EDIT_UNCHUNKED_MAX
                            : prng_chance(p, 500) ? 20
                                                  : 3 * CHUNK_BYTES);
}

/* Chooses short field names and short values for an HSET. A hash keeps its fields in
 * insertion order only while they are short (hash_order.h). */
static void draw_short_fields(struct prng *p, struct model_step *step)
{
    step->from = 5 * (uint32_t)prng_below(p, MODEL_NAMES / 5) + 1;
    step->n = (uint32_t)prng_range(p, 1, 4);
    step->value = 23 * 90 * (uint32_t)prng_below(p, 400) + (uint32_t)prng_range(p, 1, 19);
}

uint32_t model_draw(struct prng *p, enum model_kind kind, bool may_write,
                    struct model_step out[MODEL_DRAWN_MAX])
{
    const bool writes = may_write && prng_chance(p, 750);
    struct model_step step = {.verb = draw_verb(p, kind, writes)};
    const struct verb *verb = &verbs[step.verb];
    uint32_t n = 0;

    step.key = step.other = draw_key(p, verb);
    while (strchr(verb->words, 'o') != NULL && step.other == step.key)
        step.other = (uint32_t)prng_below(p, MODEL_KEYS + 1);
    step.n = (uint32_t)prng_range(p, 1, prng_chance(p, 400) ? 2 : AT_ONCE);
    step.from = (uint32_t)prng_below(p, prng_chance(p, 300) ? AT_ONCE : MODEL_NAMES - step.n + 1);
    step.value = (uint32_t)prng_range(p, 1, 1000000);
    /* Often remove enough members of a sorted set for a batch effect (batch.h). */
    if (verb->run == remove_ranks && step.value % 2 == 0) {
        step.from %= AT_ONCE / 3;
        step.n = AT_ONCE - step.n / 3;
    }
    if (kind == MODEL_STRINGS && verb->type == ITEM_STRING) draw_range(p, &step);
    if (kind == MODEL_SMALL_HASHES && verb->run == add_names) draw_short_fields(p, &step);
    if (verb->run == NULL &&
        /* Send HSET first, so that the fields exist when their TTL is set. */
        verb->type == ITEM_HASH) {
        out[n] = step;
        out[n++].verb = verb_named("HSET ");
    }
    out[n++] = step;

    step.key = step.other;
    if (verb->run == push_left || verb->run == push_right)
        out[n++] = (struct model_step){
            .verb = verb_named("LTRIM "), .key = step.key, .other = step.key, .n = LIST_KEPT};
    step.verb = verb_named("PEXPIRE ");
    if (writes && verb->run != NULL && step.key == MODEL_FLEETING) out[n++] = step;
    return n;
}

bool model_survey(enum model_kind kind, uint32_t key, uint32_t nth, struct model_step *out)
{
    const struct span span = span_of(kind);

    *out = (struct model_step){.verb = span.first, .key = key, .other = key, .n = MODEL_NAMES};
    for (; out->verb < span.end; out->verb++)
        if (verbs[out->verb].often == 0 && is_supported(kind, out->verb) && nth-- == 0) return true;
    return false;
}
