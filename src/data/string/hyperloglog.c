/* SPDX-License-Identifier: Apache-2.0 */
/* Implements PFADD, PFCOUNT and PFMERGE on strings that hold a HyperLogLog sketch
 * (hll.h). */
#include "data/string/edit.h"
#include "data/string/hll.h"

/* Maximum number of keys per command, because each key has 16,384 registers to merge. */
enum { KEYS_MAX = 4096 };

/* Reads the sketch at `key` into `value`, which is left empty if the key does not exist.
 * Returns false after replying with an error. */
static bool read_hll_key(const struct command_call *call, struct bytes key, struct item *item,
                         struct buf *value)
{
    value->len = 0;
    if (!eval_lookup_key(call, key, item)) return true;
    if (!eval_require_string(call, item)) return false;

    /* Do not read all of an overlong value; one byte more than a sketch can have is
     * enough. */
    const uint64_t len = eval_string_len(call, item);
    eval_read_string_range(call, key, item, 0, len <= HLL_BYTES_MAX ? len : HLL_BYTES_MAX + 1,
                           value);
    eval_charge_script_work(call, value->len);
    return hll_has_valid_header(buf_bytes(value)) || eval_fail(call, ERROR_HLL_TYPE);
}

static bool merge_hll_or_fail(const struct command_call *call, struct hll *h, struct bytes value)
{
    coroutine_charge(eval_scratch_allocator(call), value.len / 8);
    return value.len == 0 || hll_merge(h, value) || eval_fail(call, ERROR_HLL_CORRUPT);
}

static void store_hll(const struct command_call *call, const struct hll *h)
{
    struct buf value = eval_scratch_buf(call);
    struct item old;

    hll_encode(h, &value);
    eval_lookup_key(call, call->args[1], &old);
    eval_edit_string(call, call->args[1], &old, buf_bytes(&value));
    buf_free(&value);
}

/* Writes only the 16-byte blocks in which the dense sketch `after` differs from `before`. */
static void write_changed_blocks(struct string_edit *e, const uint8_t *before, const uint8_t *after)
{
    enum { BLOCK = 16 };
    static_assert(HLL_DENSE_BYTES % BLOCK == 0, "the dense size must be a multiple of BLOCK");

    for (size_t from = 0, to = 0; to <= HLL_DENSE_BYTES; to += BLOCK) {
        if (to < HLL_DENSE_BYTES && memcmp(before + to, after + to, BLOCK) != 0) continue;
        if (from < to) string_edit_write(e, from, (struct bytes){after + from, to - from});
        from = to + BLOCK;
    }
}

static void pfadd_dense(const struct command_call *call, const struct item *old,
                        const uint8_t *before)
{
    uint8_t after[HLL_DENSE_BYTES];
    uint64_t grown = 0;
    struct string_edit e;

    memcpy(after, before, sizeof after);
    for (uint32_t i = 2; i < call->n_args; i++) {
        eval_count_element(call);
        grown += hll_add_dense(after, call->args[i]);
    }
    if (grown > 0) {
        if (!string_edit_begin(&e, call, old, sizeof after, grown)) return;
        write_changed_blocks(&e, before, after);
        string_edit_end(&e);
    }
    reply_int(call->reply, grown > 0);
}

static void pfadd_sparse(const struct command_call *call, struct bytes before)
{
    struct hll h = {0};
    bool changed = before.len == 0;

    if (!merge_hll_or_fail(call, &h, before)) return;
    for (uint32_t i = 2; i < call->n_args; i++) {
        eval_count_element(call);
        changed |= hll_add(&h, call->args[i]);
    }
    if (changed) store_hll(call, &h);
    reply_int(call->reply, changed);
}

void eval_pfadd(const struct command_call *call)
{
    struct buf value = eval_scratch_buf(call);
    struct item old;

    eval_set_merge_rule(call, MERGE_HYPERLOGLOG, NULL);
    if (read_hll_key(call, call->args[1], &old, &value)) {
        if (value.len > 0 && hll_is_dense(buf_bytes(&value)))
            pfadd_dense(call, &old, value.at);
        else
            pfadd_sparse(call, buf_bytes(&value));
    }
    buf_free(&value);
}

/* Merges the sketches of all key arguments into `h`. Returns false after replying with an
 * error. */
static bool merge_hll_keys(const struct command_call *call, struct hll *h)
{
    struct buf value = eval_scratch_buf(call);
    struct item item;
    bool ok = call->n_args - 1 <= KEYS_MAX || eval_fail(call, ERROR_HLL_MANY);

    eval_charge_script_work(call, HLL_REGISTERS);
    for (uint32_t i = 1; ok && i < call->n_args; i++)
        ok = read_hll_key(call, call->args[i], &item, &value) &&
             merge_hll_or_fail(call, h, buf_bytes(&value));
    buf_free(&value);
    return ok;
}

/* Redis caches the count in the value. Here that would turn each read into a replicated
 * write, so the cached count is neither updated nor used. */
void eval_pfcount(const struct command_call *call)
{
    struct hll h = {0};

    if (merge_hll_keys(call, &h)) reply_int(call->reply, hll_count(&h));
}

void eval_pfmerge(const struct command_call *call)
{
    struct hll h = {0};

    if (!merge_hll_keys(call, &h)) return;
    eval_set_merge_rule(call, MERGE_HYPERLOGLOG, NULL);
    store_hll(call, &h);
    reply_ok(call->reply);
}
