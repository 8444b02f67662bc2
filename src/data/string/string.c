/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the string commands: GET, SET and their variants, APPEND, GETRANGE, SETRANGE
 * and the counters. */
#include <inttypes.h>
#include <math.h>
#include <stdckdint.h>
#include <stdio.h>

#include "base/check.h"
#include "base/hash.h"
#include "base/text.h"
#include "data/number.h"
#include "data/string/edit.h"
#include "data/string/msetex.h"
#include "data/usage/usage.h"

/* ---- Options of SET, GETEX, MSETEX and DELEX ---- */

enum set_condition {
    ALWAYS,
    IF_ABSENT,
    IF_PRESENT,
    /* The remaining conditions compare the value, or its digest. */
    IF_EQUAL,
    IF_NOT_EQUAL,
    IF_DIGEST_EQUAL,
    IF_DIGEST_NOT_EQUAL,
};
enum expiry_option {
    EXPIRY_NONE,
    EXPIRY_EX,
    EXPIRY_PX,
    EXPIRY_EXAT,
    EXPIRY_PXAT,
    EXPIRY_KEEP,
    EXPIRY_PERSIST,
};

struct set_options {
    enum set_condition condition;
    enum expiry_option expiry;
    bool get;
    struct bytes compare; /* The argument of IFEQ, IFNE, IFDEQ or IFDNE. */
    struct bytes time;    /* The argument of EX, PX, EXAT or PXAT. */
};

enum { FOR_SET = 1, FOR_GETEX = 2, FOR_MSETEX = 4, FOR_DELEX = 8 };

struct option_word {
    const char *word;
    uint8_t commands;
    bool takes_value, get;
    enum set_condition condition;
    enum expiry_option expiry;
};

static const struct option_word option_words[] = {
    {"nx", FOR_SET | FOR_MSETEX, false, false, IF_ABSENT, EXPIRY_NONE},
    {"xx", FOR_SET | FOR_MSETEX, false, false, IF_PRESENT, EXPIRY_NONE},
    {"ifeq", FOR_SET | FOR_DELEX, true, false, IF_EQUAL, EXPIRY_NONE},
    {"get", FOR_SET, false, true, ALWAYS, EXPIRY_NONE},
    {"ex", FOR_SET | FOR_MSETEX | FOR_GETEX, true, false, ALWAYS, EXPIRY_EX},
    {"px", FOR_SET | FOR_MSETEX | FOR_GETEX, true, false, ALWAYS, EXPIRY_PX},
    {"exat", FOR_SET | FOR_MSETEX | FOR_GETEX, true, false, ALWAYS, EXPIRY_EXAT},
    {"pxat", FOR_SET | FOR_MSETEX | FOR_GETEX, true, false, ALWAYS, EXPIRY_PXAT},
    {"keepttl", FOR_SET | FOR_MSETEX, false, false, ALWAYS, EXPIRY_KEEP},
    {"persist", FOR_GETEX, false, false, ALWAYS, EXPIRY_PERSIST},
    {"ifne", FOR_SET | FOR_DELEX, true, false, IF_NOT_EQUAL, EXPIRY_NONE},
    {"ifdeq", FOR_SET | FOR_DELEX, true, false, IF_DIGEST_EQUAL, EXPIRY_NONE},
    {"ifdne", FOR_SET | FOR_DELEX, true, false, IF_DIGEST_NOT_EQUAL, EXPIRY_NONE},
};

static const struct option_word *find_option_word(struct bytes word, uint8_t command)
{
    for (size_t i = 0; i < sizeof option_words / sizeof *option_words; i++) {
        const struct option_word *w = &option_words[i];
        if ((w->commands & command) && bytes_equal_nocase(word, w->word)) return w;
    }
    return NULL;
}

/* Parses the options and returns false on a syntax error. If an option is repeated, the
 * last one applies. Two different conditions, or two different TTL options, are an
 * error. */
static bool parse_set_options(const struct bytes *args, uint32_t n_args, uint32_t from,
                              uint8_t command, struct set_options *o)
{
    *o = (struct set_options){0};
    for (uint32_t i = from; i < n_args; i++) {
        const struct option_word *w = find_option_word(args[i], command);

        if (w == NULL || (w->takes_value && i + 1 == n_args)) return false;
        o->get |= w->get;
        if (w->condition != ALWAYS) {
            if (o->condition != ALWAYS && o->condition != w->condition) return false;
            o->condition = w->condition;
            if (w->takes_value) o->compare = args[++i];
        }
        if (w->expiry != EXPIRY_NONE) {
            if (o->expiry != EXPIRY_NONE && o->expiry != w->expiry) return false;
            o->expiry = w->expiry;
            if (w->takes_value) o->time = args[++i];
        }
    }
    return true;
}

static bool has_expiry_time(enum expiry_option e)
{
    return e >= EXPIRY_EX && e <= EXPIRY_PXAT;
}

/* Converts the TTL option to a Unix time in ms. Returns an error code without replying. */
static enum error_code compute_expiry_time(const struct set_options *o, struct wall_time now,
                                           int64_t *expires_at_ms)
{
    const bool seconds = o->expiry == EXPIRY_EX || o->expiry == EXPIRY_EXAT;
    const bool from_now = o->expiry == EXPIRY_EX || o->expiry == EXPIRY_PX;
    int64_t v;

    if (!parse_i64(o->time, &v)) return ERROR_NOT_INT;
    if (v <= 0 || (seconds && ckd_mul(&v, v, 1000))) return ERROR_EXPIRE_TIME;
    if (from_now && (ckd_add(&v, v, now.ms) || v <= 0)) return ERROR_EXPIRE_TIME;
    *expires_at_ms = v;
    return ERROR_NONE;
}

/* Works like compute_expiry_time(), but returns false after replying with the error. */
static bool parse_expiry_time(const struct command_call *call, const struct set_options *o,
                              int64_t *expires_at_ms)
{
    const enum error_code error = compute_expiry_time(o, call->now, expires_at_ms);

    if (error != ERROR_NONE) eval_reply_error_with_command(call, error);
    return error == ERROR_NONE;
}

/* ---- Whole values ---- */

/* Replies with the string, or with null if it is absent. Returns false if the reply is an
 * error. */
static bool reply_string_or_null(const struct command_call *call, const struct item *item)
{
    if (item->type != ITEM_NONE) return eval_reply_string(call, call->args[1], item);
    reply_null(call->reply);
    return true;
}

void eval_get(const struct command_call *call)
{
    struct item item;

    eval_lookup_key(call, call->args[1], &item);
    if (eval_require_string(call, &item)) reply_string_or_null(call, &item);
}

enum { DIGEST_LEN = 16 };

struct string_reader {
    const struct command_call *call;
    const struct item *item;
    uint64_t at, len;
    struct buf window;
};

static struct bytes read_next_window(void *ctx)
{
    struct string_reader *r = ctx;
    const uint64_t rest = r->len - r->at;

    r->window.len = 0;
    if (rest > 0)
        eval_read_string_range(r->call, r->call->args[1], r->item, r->at, min_u64(rest, STEP_BYTES),
                               &r->window);
    r->at += r->window.len;
    return buf_bytes(&r->window);
}

static bool string_value_equals(const struct command_call *call, const struct item *old,
                                struct bytes other)
{
    struct string_reader r = {call, old, 0, eval_string_len(call, old), eval_scratch_buf(call)};
    bool is_equal = r.len == other.len;

    while (is_equal && r.at < r.len) {
        const struct bytes window = read_next_window(&r);
        is_equal = memcmp(window.at, other.at + r.at - window.len, window.len) == 0;
    }
    buf_free(&r.window);
    return is_equal;
}

/* Writes the XXH3 hash of the string at args[1] as hexadecimal digits. */
static void format_digest(const struct command_call *call, const struct item *item,
                          char out[DIGEST_LEN + 1])
{
    enum { HASHED_BYTES_PER_COPIED = 8 };
    struct string_reader r = {call, item, 0, eval_string_len(call, item), eval_scratch_buf(call)};

    snprintf(out, DIGEST_LEN + 1, "%016" PRIx64, hash64_parts(read_next_window, &r));
    eval_charge_script_work(call, r.len / HASHED_BYTES_PER_COPIED);
    buf_free(&r.window);
}

void eval_digest(const struct command_call *call)
{
    char digest[DIGEST_LEN + 1];
    struct item item;

    if (!eval_lookup_key(call, call->args[1], &item)) {
        reply_null(call->reply);
    } else if (eval_require_string(call, &item)) {
        format_digest(call, &item, digest);
        reply_bulk_str(call->reply, digest);
    }
}

/* Returns whether the condition can be tested on `old`. If not, replies with an error. */
static bool check_comparison(const struct command_call *call, const struct set_options *o,
                             const struct item *old)
{
    usage_record(call->usage, call->command->id, USAGE_COMPARISON);
    if (old->type == ITEM_NONE) return true;
    if (!eval_require_string(call, old)) return false;
    return o->condition < IF_DIGEST_EQUAL || o->compare.len == DIGEST_LEN ||
           eval_fail(call, ERROR_DIGEST_LENGTH);
}

static bool digest_equals(const struct command_call *call, const struct item *old,
                          struct bytes other)
{
    char digest[DIGEST_LEN + 1];

    format_digest(call, old, digest);
    return bytes_equal_nocase(other, digest);
}

static bool set_condition_holds(const struct command_call *call, const struct set_options *o,
                                const struct item *old)
{
    const bool exists = old->type != ITEM_NONE;

    switch (o->condition) {
    case ALWAYS: return true;
    case IF_ABSENT: return !exists;
    case IF_PRESENT: return exists;
    case IF_EQUAL: return exists && string_value_equals(call, old, o->compare);
    case IF_NOT_EQUAL: return !exists || !string_value_equals(call, old, o->compare);
    case IF_DIGEST_EQUAL: return exists && digest_equals(call, old, o->compare);
    case IF_DIGEST_NOT_EQUAL: return !exists || !digest_equals(call, old, o->compare);
    }
    return false;
}

static void set_with_options(const struct command_call *call, const struct set_options *o,
                             struct bytes value)
{
    const struct bytes key = call->args[1];
    int64_t expires_at_ms = 0;
    struct item old;

    if (has_expiry_time(o->expiry) && !parse_expiry_time(call, o, &expires_at_ms)) return;
    if (o->condition == IF_ABSENT && !eval_check_set_if_absent(call)) return;

    eval_lookup_key(call, key, &old);
    if (UNLIKELY(o->condition >= IF_EQUAL) && !check_comparison(call, o, &old)) return;
    if (o->get && (!eval_require_string(call, &old) || !reply_string_or_null(call, &old))) return;
    if (!set_condition_holds(call, o, &old)) {
        if (!o->get) reply_null(call->reply);
        return;
    }
    if (o->expiry == EXPIRY_KEEP) expires_at_ms = old.expires_at_ms;
    eval_set_string(call, key, &old, value, expires_at_ms);
    if (!o->get) reply_ok(call->reply);
}

void eval_set(const struct command_call *call)
{
    struct set_options o;

    if (parse_set_options(call->args, call->n_args, 3, FOR_SET, &o))
        set_with_options(call, &o, call->args[2]);
    else
        eval_reply_error(call, ERROR_SYNTAX);
}

/* Implements SETEX and PSETEX. */
void eval_setex(const struct command_call *call)
{
    const bool seconds = call->command->id == COMMAND_SETEX;
    const struct set_options o = {.expiry = seconds ? EXPIRY_EX : EXPIRY_PX, .time = call->args[2]};

    set_with_options(call, &o, call->args[3]);
}

void eval_setnx(const struct command_call *call)
{
    struct item old;

    if (!eval_check_set_if_absent(call)) return;
    const bool found = eval_lookup_key(call, call->args[1], &old);
    if (!found) eval_set_string(call, call->args[1], &old, call->args[2], 0);
    reply_int(call->reply, !found);
}

void eval_getset(const struct command_call *call)
{
    const struct set_options o = {.get = true};

    set_with_options(call, &o, call->args[2]);
}

void eval_getdel(const struct command_call *call)
{
    struct item old;
    const bool found = eval_lookup_key(call, call->args[1], &old);

    if (!eval_require_string(call, &old)) return;
    if (!reply_string_or_null(call, &old)) return;
    if (found) eval_delete_key(call, call->args[1], old.type);
}

/* Deletes the key `old` if it exists and the condition holds, and replies with 1 or 0. */
static void delete_if(const struct command_call *call, const struct set_options *o,
                      const struct item *old)
{
    if (o->condition != ALWAYS && !check_comparison(call, o, old)) return;
    const bool deletes = old->type != ITEM_NONE && set_condition_holds(call, o, old);

    if (deletes) eval_delete_key(call, call->args[1], old->type);
    reply_int(call->reply, deletes);
}

void eval_delex(const struct command_call *call)
{
    struct set_options o = {0};
    struct item old;

    if (!eval_require_arity(call, call->n_args == 2 || call->n_args == 4)) return;
    /* As in Redis, the condition is parsed only if the key exists. */
    const bool compares = eval_lookup_key(call, call->args[1], &old) && call->n_args == 4;
    if (compares && !item_is_string(old.type))
        eval_reply_error(call, ERROR_DELEX_TYPE);
    else if (compares && !parse_set_options(call->args, call->n_args, 2, FOR_DELEX, &o))
        eval_reply_error(call, ERROR_DELEX_OPTION);
    else
        delete_if(call, &o, &old);
}

void eval_delifeq(const struct command_call *call)
{
    struct item old;

    eval_lookup_key(call, call->args[1], &old);
    delete_if(call, &(struct set_options){.condition = IF_EQUAL, .compare = call->args[2]}, &old);
}

void eval_getex(const struct command_call *call)
{
    const struct bytes key = call->args[1];
    int64_t expires_at_ms = 0;
    struct set_options o;
    struct item old;

    if (!parse_set_options(call->args, call->n_args, 2, FOR_GETEX, &o)) {
        eval_reply_error(call, ERROR_SYNTAX);
        return;
    }
    if (!eval_lookup_key(call, key, &old)) {
        reply_null(call->reply);
        return;
    }
    if (!eval_require_string(call, &old)) return;
    if (has_expiry_time(o.expiry) && !parse_expiry_time(call, &o, &expires_at_ms)) return;

    if (!eval_reply_string(call, key, &old)) return;
    if (has_expiry_time(o.expiry) && expires_at_ms <= call_now_for_expiry(call).ms)
        eval_delete_key(call, key, old.type);
    else if (has_expiry_time(o.expiry))
        eval_set_expiry(call, key, expires_at_ms);
    else if (o.expiry == EXPIRY_PERSIST)
        eval_persist_key(call, key, &old);
}

/* Discards a partly written reply from offset `from`, so that an error can replace it. */
static void discard_partial_reply(const struct command_call *call, size_t from, bool drop_external)
{
    if (drop_external) external_section_release(call->external);
    call->reply->out->len = from;
    if (from == 0) buf_free(call->reply->out);
}

void eval_mget(const struct command_call *call)
{
    const size_t from = call->reply->out->len;
    const bool may_add_external = call->external != NULL && call->external->block == NULL;

    reply_array(call->reply, call->n_args - 1);
    for (uint32_t i = 1; i < call->n_args; i++) {
        struct item item;
        enum error_code error = ERROR_NONE;
        eval_lookup_key(call, call->args[i], &item);
        if (item_is_string(item.type))
            error = eval_try_reply_string(call, call->args[i], &item);
        else
            reply_null(call->reply);
        if (UNLIKELY(error != ERROR_NONE)) {
            discard_partial_reply(call, from, may_add_external);
            eval_reply_error(call, error);
            return;
        }
    }
}

/* Sets the keys and values in the arguments from `first` on. Returns false, and sets nothing, if
 * the condition fails. Each key is looked up after the earlier pairs are set, so a key that appears
 * twice is created only once. */
static bool set_pairs(const struct command_call *call, uint32_t first, const struct msetex_args *a)
{
    struct item old;

    if (a->if_absent || a->if_present)
        for (uint32_t i = first; i < a->pairs_end; i += 2)
            if (eval_lookup_key(call, call->args[i], &old) != a->if_present) return false;
    for (uint32_t i = first; i < a->pairs_end; i += 2) {
        eval_lookup_key(call, call->args[i], &old);
        eval_set_string(call, call->args[i], &old, call->args[i + 1],
                        a->keeps_ttl ? old.expires_at_ms : a->expires_at_ms);
    }
    return true;
}

/* Implements MSET and MSETNX. */
void eval_mset(const struct command_call *call)
{
    const struct msetex_args a = {.pairs_end = call->n_args,
                                  .if_absent = call->command->id == COMMAND_MSETNX};

    if (call->n_args % 2 == 0) {
        eval_reply_error_with_command(call, ERROR_ARITY);
    } else if (!a.if_absent) {
        set_pairs(call, 1, &a);
        reply_ok(call->reply);
    } else if (eval_check_set_if_absent(call)) {
        reply_int(call->reply, set_pairs(call, 1, &a));
    }
}

/* Sets *end to the index of the first argument of MSETEX after the keys and values. */
static enum error_code find_msetex_pairs(const struct bytes *args, uint32_t n_args, uint32_t *end)
{
    int64_t n;

    if (!parse_i64(args[1], &n) || n < 1 || n > INT32_MAX) return ERROR_MSETEX_COUNT;
    if (n > (n_args - MSETEX_FIRST_KEY) / 2) return ERROR_MSETEX_PAIRS;
    *end = MSETEX_FIRST_KEY + 2 * (uint32_t)n;
    return ERROR_NONE;
}

uint32_t next_key_of_msetex(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    uint32_t end = 0;

    return find_msetex_pairs(args, n_args, &end) == ERROR_NONE && after + 2 < end ? after + 2 : 0;
}

enum error_code msetex_parse(const struct bytes *args, uint32_t n_args, struct wall_time now,
                             struct msetex_args *out)
{
    struct set_options o;
    uint32_t end = 0;
    const enum error_code error = find_msetex_pairs(args, n_args, &end);

    if (error != ERROR_NONE) return error;
    if (!parse_set_options(args, n_args, end, FOR_MSETEX, &o)) return ERROR_SYNTAX;
    *out = (struct msetex_args){.pairs_end = end,
                                .if_absent = o.condition == IF_ABSENT,
                                .if_present = o.condition == IF_PRESENT,
                                .keeps_ttl = o.expiry == EXPIRY_KEEP,
                                .ttl_value = o.time};
    if (!has_expiry_time(o.expiry)) return ERROR_NONE;
    for (size_t i = 0; i < sizeof option_words / sizeof *option_words; i++)
        if (option_words[i].expiry == o.expiry)
            out->ttl_option = bytes_of_str(option_words[i].word);
    return compute_expiry_time(&o, now, &out->expires_at_ms);
}

void eval_msetex(const struct command_call *call)
{
    struct msetex_args a = {0};
    const enum error_code error = msetex_parse(call->args, call->n_args, call->now, &a);

    if (error != ERROR_NONE)
        eval_reply_error_with_command(call, error);
    else if (!a.if_absent || eval_check_set_if_absent(call))
        reply_int(call->reply, set_pairs(call, MSETEX_FIRST_KEY, &a));
}

/* ---- Parts of values ---- */

static void overwrite_range_and_reply(const struct command_call *call, const struct item *old,
                                      uint64_t from, struct bytes part)
{
    struct string_edit e;

    if (!string_edit_begin(&e, call, old, from + part.len, part.len)) return;
    string_edit_write(&e, from, part);
    string_edit_end(&e);
    reply_int(call->reply, (int64_t)e.len);
}

void eval_append(const struct command_call *call)
{
    const struct bytes key = call->args[1], suffix = call->args[2];
    struct item old;

    if (eval_lookup_key(call, key, &old)) {
        if (eval_require_string(call, &old))
            overwrite_range_and_reply(call, &old, eval_string_len(call, &old), suffix);
    } else if (eval_require_memory(call, suffix.len)) {
        eval_set_string(call, key, &old, suffix, 0);
        reply_int(call->reply, (int64_t)suffix.len);
    }
}

void eval_strlen(const struct command_call *call)
{
    struct item item;

    eval_lookup_key(call, call->args[1], &item);
    if (eval_require_string(call, &item))
        reply_int(call->reply, (int64_t)eval_string_len(call, &item));
}

/* Converts a GETRANGE index to an offset. A negative index counts from the end of the
 * string, and is clamped to the start. */
static int64_t index_to_offset(int64_t at, int64_t len)
{
    if (at >= 0) return at;
    return at + len > 0 ? at + len : 0;
}

void eval_getrange(const struct command_call *call)
{
    int64_t start, end;
    struct item item;

    if (!eval_parse_int_arg(call, 2, &start) || !eval_parse_int_arg(call, 3, &end)) return;
    eval_lookup_key(call, call->args[1], &item);
    if (!eval_require_string(call, &item)) return;

    const int64_t len = (int64_t)eval_string_len(call, &item);
    uint64_t n = 0;
    if (!(start < 0 && end < 0 && start > end)) {
        start = index_to_offset(start, len);
        end = index_to_offset(end, len);
        if (end >= len) end = len - 1;
        if (start <= end) n = (uint64_t)(end - start + 1);
    }
    if (!eval_require_reply_space(call, n)) return;
    reply_bulk_begin(call->reply, n);
    if (n > 0)
        eval_read_string_range(call, call->args[1], &item, (uint64_t)start, n, call->reply->out);
    reply_bulk_end(call->reply);
}

void eval_setrange(const struct command_call *call)
{
    const struct bytes key = call->args[1], part = call->args[3];
    int64_t offset;
    struct item old;

    if (!eval_parse_int_arg(call, 2, &offset)) return;
    if (!eval_require(call, offset >= 0, ERROR_OFFSET)) return;
    eval_lookup_key(call, key, &old);
    if (!eval_require_string(call, &old)) return;
    eval_set_merge_rule(call, MERGE_BITS,
                        &(struct bit_range){(uint64_t)offset * 8, part.len * 8, false});
    if (part.len == 0)
        reply_int(call->reply, (int64_t)eval_string_len(call, &old));
    else
        overwrite_range_and_reply(call, &old, (uint64_t)offset, part);
}

/* ---- Counters ---- */

static bool parse_increment(const struct command_call *call, int64_t *delta)
{
    const enum command_id id = call->command->id;

    *delta = id == COMMAND_INCR ? 1 : -1;
    if (id != COMMAND_INCRBY && id != COMMAND_DECRBY) return true;
    if (!eval_parse_int_arg(call, 2, delta)) return false;
    if (id == COMMAND_INCRBY) return true;
    if (*delta == INT64_MIN) return eval_fail(call, ERROR_DECR_OVERFLOW);
    *delta = -*delta;
    return true;
}

/* Implements INCR, DECR, INCRBY and DECRBY. */
void eval_incr(const struct command_call *call)
{
    int64_t delta, v = 0;
    struct item old;

    if (!parse_increment(call, &delta)) return;
    const bool found = eval_lookup_key(call, call->args[1], &old);
    if (!eval_require_string(call, &old)) return;
    if (found && !parse_i64(eval_string_in_memory(&old), &v)) {
        eval_reply_error(call, ERROR_NOT_INT);
        return;
    }
    if (ckd_add(&v, v, delta)) {
        eval_reply_error(call, ERROR_OVERFLOW);
        return;
    }

    char text[I64_TEXT_MAX];
    const struct bytes sum = {(const uint8_t *)text, format_i64(text, v)};
    const struct effect e = {
        .kind = EFFECT_ADD,
        .flags = found ? 0 : EFFECT_CREATED,
        .type = ITEM_STRING,
        .key = call->args[1],
        .expires_at_ms = old.expires_at_ms,
        .delta = delta,
        .value = sum,
    };
    call->view->emit(call->view->ctx, &e);
    reply_int(call->reply, v);
}

void eval_incrbyfloat(const struct command_call *call)
{
    long double v = 0, delta;
    struct item old;
    const bool found = eval_lookup_key(call, call->args[1], &old);

    if (!eval_require_string(call, &old)) return;
    if ((found && !number_parse_long_double(eval_string_in_memory(&old), &v)) ||
        !number_parse_long_double(call->args[2], &delta)) {
        eval_reply_error(call, ERROR_NOT_FLOAT);
        return;
    }
    v += delta;
    if (!eval_require(call, isfinite(v), ERROR_NOT_FINITE)) return;

    char text[NUMBER_TEXT_MAX];
    const struct bytes sum = {(const uint8_t *)text, number_format(text, v)};
    const struct effect e = {
        .kind = call->is_multi_master && isfinite((double)delta) ? EFFECT_ADD : EFFECT_PUT,
        .flags = found ? 0 : EFFECT_CREATED,
        .type = ITEM_STRING,
        .key = call->args[1],
        .expires_at_ms = old.expires_at_ms,
        .float_delta = (double)delta,
        .is_edit = true,
        .value = sum,
    };
    reply_bulk(call->reply, sum);
    call->view->emit(call->view->ctx, &e);
}
