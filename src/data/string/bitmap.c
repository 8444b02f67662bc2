/* SPDX-License-Identifier: Apache-2.0 */
/* Implements BITCOUNT, BITPOS and BITOP. Bit 0 is the most significant bit of the
 * string's first byte. */
#include "data/eval.h"

enum { WINDOW_BYTES = 64 * 1024 }; /* Strings are read in windows of this size. */
enum {
    /* For a script's work limit, reading this many bytes costs as much as writing one. */
    READS_PER_WRITE = 8
};

/* ---- BITCOUNT and BITPOS ---- */

struct bit_scan {
    const struct command_call *call;
    struct item item;
    uint64_t from, to; /* The range of bits still to be read; `to` is exclusive. */
    struct buf window;
};

/* Parses the optional BYTE or BIT at argument `at`, and sets *unit to 8 or 1 bits.
 * Returns false after replying with an error. */
static bool parse_byte_or_bit_unit(const struct command_call *call, uint32_t at, int64_t *unit)
{
    *unit = at < call->n_args && bytes_equal_nocase(call->args[at], "bit") ? 1 : 8;
    if (at >= call->n_args || *unit == 1 || bytes_equal_nocase(call->args[at], "byte")) return true;
    return eval_fail(call, ERROR_SYNTAX);
}

/* Sets the bit range from the indexes `first` and `last`. A negative index counts from
 * the end of the string, and is clamped to the start. */
static void set_bit_range(struct bit_scan *b, int64_t first, int64_t last, int64_t unit)
{
    const int64_t n = (int64_t)eval_string_len(b->call, &b->item) * 8 / unit;

    if (first < 0) first = first + n > 0 ? first + n : 0;
    if (last < 0) last = last + n > 0 ? last + n : 0;
    if (last >= n) last = n - 1;
    if (first > last) return;
    b->from = (uint64_t)(first * unit);
    b->to = (uint64_t)((last + 1) * unit);
}

/* Reads the next section of the bit range (at most WINDOW_BYTES) into b->window, padded
 * to whole 64-bit words. A bit in b->window is set if the string's bit is inside the
 * range and equals `bit`. */
static void read_next_bit_window(struct bit_scan *b, bool bit)
{
    const uint64_t first = b->from / 8, rest = (b->to + 7) / 8 - first;
    const size_t len = rest < WINDOW_BYTES ? rest : WINDOW_BYTES;

    b->window.len = 0;
    eval_read_string_range(b->call, b->call->args[1], &b->item, first, len, &b->window);
    eval_charge_script_work(b->call, len / READS_PER_WRITE);
    uint8_t *at = b->window.at;
    for (size_t i = 0; !bit && i < len; i++)
        at[i] = (uint8_t)~at[i];
    at[0] &= (uint8_t)(0xff >> b->from % 8);
    if (len == rest) at[len - 1] &= (uint8_t)(0xff << (7 - (b->to - 1) % 8));
    while (b->window.len % 8 != 0)
        buf_put_u8(&b->window, 0);
    b->from = (first + len) * 8;
}

static bool parse_bitcount_range(struct bit_scan *b)
{
    const struct command_call *call = b->call;
    int64_t first = 0, last = -1, unit;

    if (call->n_args == 3 || call->n_args > 5) return eval_fail(call, ERROR_SYNTAX);
    if (call->n_args > 2 &&
        (!eval_parse_int_arg(call, 2, &first) || !eval_parse_int_arg(call, 3, &last)))
        return false;
    if (first < 0 && first > last) return true;
    if (!parse_byte_or_bit_unit(call, 4, &unit)) return false;
    set_bit_range(b, first, last, unit);
    return true;
}

void eval_bitcount(const struct command_call *call)
{
    struct bit_scan b = {.call = call, .window = eval_scratch_buf(call)};
    int64_t count = 0;

    if (eval_lookup_key(call, call->args[1], &b.item) &&
        (!eval_require_string(call, &b.item) || !parse_bitcount_range(&b)))
        return;
    while (b.from < b.to) {
        read_next_bit_window(&b, true);
        for (size_t i = 0; i < b.window.len; i += 8) {
            const uint64_t word = load_u64le(b.window.at + i);
            if (word != 0) count += __builtin_popcountll(word);
        }
    }
    buf_free(&b.window);
    reply_int(call->reply, count);
}

static bool parse_bitpos_range(struct bit_scan *b)
{
    const struct command_call *call = b->call;
    int64_t first = 0, last = -1, unit;

    if (call->n_args > 6) return eval_fail(call, ERROR_SYNTAX);
    if (call->n_args > 3 && !eval_parse_int_arg(call, 3, &first)) return false;
    if (!parse_byte_or_bit_unit(call, 5, &unit)) return false;
    if (call->n_args > 4 && !eval_parse_int_arg(call, 4, &last)) return false;
    set_bit_range(b, first, last, unit);
    return true;
}

static int64_t find_first_bit(struct bit_scan *b, bool bit)
{
    while (b->from < b->to) {
        const uint64_t first = b->from / 8;

        read_next_bit_window(b, bit);
        for (size_t i = 0; i < b->window.len; i += 8) {
            const uint64_t word = load_u64be(b->window.at + i);
            if (word != 0) return (int64_t)(first + i) * 8 + __builtin_clzll(word);
        }
    }
    /* As in Redis, the string counts as followed by zeros unless the command gave an end
     * index. */
    return !bit && b->to > 0 && b->call->n_args <= 4 ? (int64_t)b->to : -1;
}

void eval_bitpos(const struct command_call *call)
{
    struct bit_scan b = {.call = call, .window = eval_scratch_buf(call)};
    int64_t bit;

    if (!eval_parse_int_arg(call, 2, &bit)) return;
    if (bit != 0 && bit != 1)
        eval_reply_error(call, ERROR_BIT_SOUGHT);
    else if (!eval_lookup_key(call, call->args[1], &b.item))
        reply_int(call->reply, bit == 1 ? -1 : 0);
    else if (eval_require_string(call, &b.item) && parse_bitpos_range(&b))
        reply_int(call->reply, find_first_bit(&b, bit == 1));
    buf_free(&b.window);
}

/* ---- BITOP ---- */

/* With X as the first source and Y as the OR of the other sources, DIFF is X and not Y, DIFF1 is Y
 * and not X, and ANDOR is X and Y. ONE selects the bits that exactly one source has. */
enum bitop_kind { OP_AND = 0, OP_OR, OP_XOR, OP_NOT, OP_DIFF, OP_DIFF1, OP_ANDOR, OP_ONE, OP_END };
enum { FIRST_SOURCE = 3 };

static bool distinguishes_first_source(enum bitop_kind op)
{
    return op == OP_DIFF || op == OP_DIFF1 || op == OP_ANDOR;
}

/* The result of BITOP while it is computed. */
struct bitop_result {
    uint8_t *bits;
    uint8_t *repeated; /* For ONE, the bits that more than one source has. */
};

/* Combines `len` bytes of a source with the result at the offset `at`. For DIFF, DIFF1 and ANDOR,
 * the source is X and the result holds Y. */
static void apply_bitop(enum bitop_kind op, struct bitop_result result, uint64_t at,
                        const uint8_t *restrict source, size_t len)
{
    uint8_t *restrict target = result.bits + at;

    if (op == OP_ONE) {
        for (size_t i = 0; i < len; i++) {
            result.repeated[at + i] |= target[i] & source[i];
            target[i] = (uint8_t)((target[i] | source[i]) & ~result.repeated[at + i]);
        }
    } else if (op == OP_DIFF || op == OP_DIFF1) {
        for (size_t i = 0; i < len; i++)
            target[i] = (uint8_t)(op == OP_DIFF ? source[i] & ~target[i] : target[i] & ~source[i]);
    } else {
        for (size_t i = 0; i < len; i++)
            target[i] = op == OP_AND || op == OP_ANDOR ? target[i] & source[i]
                        : op == OP_OR                  ? target[i] | source[i]
                                                       : target[i] ^ source[i];
    }
}

/* Combines the string at `key` with the result, and returns the string's length. */
static uint64_t apply_bitop_from_key(const struct command_call *call, enum bitop_kind op,
                                     struct bytes key, struct bitop_result result)
{
    struct buf window = eval_scratch_buf(call);
    struct item item;

    eval_lookup_key(call, key, &item);
    const uint64_t len = eval_string_len(call, &item);
    for (uint64_t at = 0; at < len; at += WINDOW_BYTES) {
        window.len = 0;
        eval_read_string_range(call, key, &item, at,
                               len - at < WINDOW_BYTES ? len - at : WINDOW_BYTES, &window);
        apply_bitop(op, result, at, window.at, window.len);
    }
    eval_charge_script_work(call, len / READS_PER_WRITE);
    buf_free(&window);
    return len;
}

struct source_lengths {
    uint64_t min, max, sum;
};

static bool measure_source_keys(const struct command_call *call, enum bitop_kind op,
                                struct source_lengths *out)
{
    *out = (struct source_lengths){.min = VALUE_MAX};
    for (uint32_t i = FIRST_SOURCE; i < call->n_args; i++) {
        struct item item;

        eval_lookup_key(call, call->args[i], &item);
        if (!eval_require_string(call, &item)) return false;
        const uint64_t len = eval_string_len(call, &item);
        if (len < out->min) out->min = len;
        if (len > out->max) out->max = len;
        out->sum += len;
    }
    if (out->sum > VALUE_MAX) return eval_fail(call, ERROR_BITOP_LONG);
    return eval_require_memory(call, op == OP_ONE ? 2 * out->max : out->max);
}

/* Computes the result of BITOP, which has len->max bytes. */
static void combine_sources(const struct command_call *call, enum bitop_kind op,
                            const struct source_lengths *len, uint8_t *target)
{
    /* Initialize the first `ones` bytes of the result to 0xff and the rest to zero. NOT
     * is then an XOR of the source into the result. AND needs ones only up to the length
     * of the shortest source, because its result is zero after that. */
    const uint64_t ones = op == OP_AND || op == OP_NOT ? len->min : 0;
    const bool has_x = distinguishes_first_source(op);
    struct buf repeated = eval_scratch_buf(call);
    const struct bitop_result result = {target,
                                        op == OP_ONE ? buf_extend(&repeated, len->max) : NULL};

    fill_in_steps(repeated.mem, repeated.at, 0, repeated.len);
    fill_in_steps(repeated.mem, target, 0xff, ones);
    fill_in_steps(repeated.mem, target + ones, 0, len->max - ones);
    for (uint32_t i = FIRST_SOURCE + (uint32_t)has_x; i < call->n_args; i++)
        apply_bitop_from_key(call, has_x ? OP_OR : op, call->args[i], result);
    if (has_x) {
        const uint64_t x_len = apply_bitop_from_key(call, op, call->args[FIRST_SOURCE], result);
        if (op != OP_DIFF1) fill_in_steps(repeated.mem, target + x_len, 0, len->max - x_len);
    }
    buf_free(&repeated);
}

static bool parse_bitop_kind(const struct command_call *call, enum bitop_kind *op)
{
    static const char *const names[OP_END] = {"and",  "or",    "xor",   "not",
                                              "diff", "diff1", "andor", "one"};
    const bool has_one_source = call->n_args == FIRST_SOURCE + 1;

    *op = (enum bitop_kind)eval_match_keyword(call->args[1], names, OP_END);
    if (*op == OP_END) return eval_fail(call, ERROR_SYNTAX);
    if (*op == OP_NOT && !has_one_source) return eval_fail(call, ERROR_BITOP_NOT);
    if (!distinguishes_first_source(*op) || !has_one_source) return true;
    reply_errorf(call->reply, error_by_code(ERROR_BITOP_SOURCES)->text,
                 *op == OP_DIFF    ? "DIFF"
                 : *op == OP_DIFF1 ? "DIFF1"
                                   : "ANDOR");
    return false;
}

void eval_bitop(const struct command_call *call)
{
    const struct bytes key = call->args[2];
    enum bitop_kind op;
    struct source_lengths len;
    struct item old;
    size_t begin;

    if (!parse_bitop_kind(call, &op) || !measure_source_keys(call, op, &len)) return;
    reply_int(call->reply, (int64_t)len.max);
    if (len.max == 0) {
        if (eval_lookup_key(call, key, &old)) eval_delete_key(call, key, old.type);
        return;
    }
    struct buf value = eval_new_value_buffer(call, key, len.max, &begin);
    combine_sources(call, op, &len, buf_extend(&value, len.max));
    eval_lookup_key(call, key, &old);
    eval_set_string_owned(call, key, &old, &value, begin, 0);
}
