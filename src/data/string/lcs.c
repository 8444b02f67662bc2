/* SPDX-License-Identifier: Apache-2.0 */
/* Implements LCS, the longest common subsequence of two strings a and b. The bit-vector
 * algorithm of Crochemore et al. computes 64 cells of the dynamic programming table at a
 * time.
 *
 * Row i of the table describes the first i bytes of a. Bit j of the row is 0 if byte j of
 * b makes the longest common subsequence longer. Those bits are enough to reconstruct the
 * subsequence by backtracking. */
#include "data/eval.h"

enum {
    /* Maximum number of cells in the dynamic programming table, as in Redis. */
    CELLS_MAX = 1 << 27,
    /* Maximum length of each string. Even if the other string is short, each byte costs
     * up to 32 bytes of memory. */
    LENGTH_MAX = 1 << 20,
};

struct lcs {
    const struct command_call *call;
    bool only_len, with_indexes, with_len;
    int64_t min_match_len;
    struct buf a, b;
    uint64_t *rows;
    /* Number of 64-bit words in each row of the dynamic programming table. */
    size_t words_per_row;
};

static bool parse_lcs_options(struct lcs *l)
{
    const struct command_call *call = l->call;

    for (uint32_t i = 3; i < call->n_args; i++) {
        const struct bytes word = call->args[i];

        if (bytes_equal_nocase(word, "len"))
            l->only_len = true;
        else if (bytes_equal_nocase(word, "idx"))
            l->with_indexes = true;
        else if (bytes_equal_nocase(word, "withmatchlen"))
            l->with_len = true;
        else if (!bytes_equal_nocase(word, "minmatchlen") || i + 1 == call->n_args)
            return eval_fail(call, ERROR_SYNTAX);
        else if (!eval_parse_int_arg(call, ++i, &l->min_match_len))
            return false;
    }
    return !(l->only_len && l->with_indexes) || eval_fail(call, ERROR_LCS_BOTH);
}

static bool read_lcs_input(const struct command_call *call, struct bytes key, struct buf *out)
{
    struct item item;

    if (!eval_lookup_key(call, key, &item)) return true;
    if (!item_is_string(item.type)) return eval_fail(call, ERROR_LCS_TYPE);
    const uint64_t len = eval_string_len(call, &item);
    if (len > LENGTH_MAX) return eval_fail(call, ERROR_LCS_LONG);
    eval_read_string_range(call, key, &item, 0, len, out);
    return true;
}

/* Fills the dynamic programming table for the strings a and b. The same allocation has
 * 256 more rows after the table, one per byte value. Each is a bit mask of the positions
 * at which that byte occurs in b. */
static void fill_lcs_table(const struct lcs *l)
{
    uint64_t *byte_masks = l->rows + (l->a.len + 1) * l->words_per_row;

    fill_in_steps(l->a.mem, byte_masks, 0, 256 * l->words_per_row * sizeof *l->rows);
    for (size_t j = 0; j < l->b.len; j++)
        byte_masks[l->b.at[j] * l->words_per_row + j / 64] |= UINT64_C(1) << j % 64;
    memset(l->rows, 0xff, l->words_per_row * sizeof *l->rows);
    for (size_t i = 0; i < l->a.len; i++) {
        const uint64_t *equal = byte_masks + l->a.at[i] * l->words_per_row;
        uint64_t *row = l->rows + i * l->words_per_row, carry = 0;

        coroutine_charge(l->a.mem, l->words_per_row);
        for (size_t w = 0; w < l->words_per_row; w++) {
            const uint64_t part = row[w] + (row[w] & equal[w]), sum = part + carry;
            carry = part < row[w] || sum < part;
            row[l->words_per_row + w] = sum | (row[w] & ~equal[w]);
        }
    }
}

static void reply_match_range(struct reply *reply, size_t first, size_t len)
{
    reply_array(reply, 2);
    reply_int(reply, (int64_t)first);
    reply_int(reply, (int64_t)(first + len - 1));
}

/* Backtracks through the table and returns the subsequence. With IDX, also writes the
 * matching ranges. The subsequence is built in the tail of `a`, which the backtracking
 * has already passed. */
static struct bytes backtrack_lcs(const struct lcs *l, struct reply *matches, uint64_t *n_matches)
{
    size_t i = l->a.len, j = l->b.len, len = 0;

    while (i > 0 && j > 0) {
        size_t run = 0;

        eval_count_element(l->call);
        for (; i > 0 && j > 0 && l->a.at[i - 1] == l->b.at[j - 1]; i--, j--, run++)
            l->a.at[l->a.len - ++len] = l->b.at[j - 1];
        if (run == 0) {
            const bool needed = (l->rows[i * l->words_per_row + (j - 1) / 64] >> (j - 1) % 64 &
                                 1) == 0;
            i -= needed;
            j -= !needed;
        } else if (l->with_indexes && (int64_t)run >= l->min_match_len) {
            reply_array(matches, l->with_len ? 3 : 2);
            reply_match_range(matches, i, run);
            reply_match_range(matches, j, run);
            if (l->with_len) reply_int(matches, (int64_t)run);
            ++*n_matches;
        }
    }
    return len > 0 ? (struct bytes){l->a.at + l->a.len - len, len} : BYTES_OF("");
}

static void reply_lcs_result(const struct lcs *l)
{
    struct reply *reply = l->call->reply;
    struct buf matches = eval_scratch_buf(l->call);
    uint64_t n = 0;
    const struct bytes common = backtrack_lcs(l, &(struct reply){&matches, reply->version}, &n);

    if (l->with_indexes) {
        reply_map(reply, 2);
        reply_bulk_str(reply, "matches");
        reply_array(reply, n);
        buf_put(reply->out, matches.at, matches.len);
        reply_map_field_uint(reply, "len", common.len);
    } else if (l->only_len) {
        reply_int(reply, (int64_t)common.len);
    } else {
        reply_bulk(reply, common);
    }
    buf_free(&matches);
}

static void compute_lcs_and_reply(struct lcs *l)
{
    l->words_per_row = l->b.len / 64 + 1;
    const size_t size = (l->a.len + 1 + 256) * l->words_per_row * sizeof *l->rows;

    if ((l->a.len + 1) * (l->b.len + 1) > CELLS_MAX) {
        eval_reply_error(l->call, ERROR_LCS_CELLS);
    } else if (size <= REPLY_UNCHECKED_BYTES || eval_require_memory(l->call, size)) {
        eval_charge_script_work(l->call, size);
        l->rows = mem_alloc(l->a.mem, size);
        fill_lcs_table(l);
        reply_lcs_result(l);
        mem_free(l->a.mem, l->rows, size);
    }
}

void eval_lcs(const struct command_call *call)
{
    struct lcs l = {.call = call, .a = eval_scratch_buf(call), .b = eval_scratch_buf(call)};

    if (read_lcs_input(call, call->args[1], &l.a) && read_lcs_input(call, call->args[2], &l.b) &&
        parse_lcs_options(&l))
        compute_lcs_and_reply(&l);
    buf_free(&l.a);
    buf_free(&l.b);
}
