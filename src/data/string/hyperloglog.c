/* SPDX-License-Identifier: Apache-2.0 */
/* Implements PFADD, PFCOUNT and PFMERGE on strings that hold a HyperLogLog sketch
 * (hll.h). */
#include "data/string/edit.h"
#include "data/string/hll.h"

/* Maximum number of keys per command, because each key has 16,384 registers to merge. */
enum { KEYS_MAX = 4096 };

/* Reads the sketch at `key` into `value`, which is left empty if the key does not exist.
 * Returns false after replying with an error. */
static bool sketch_read(const struct command_call *call, struct bytes key, struct item *item,
                        struct buf *value)
{
    value->len = 0;
    if (!eval_key_find(call, key, item)) return true;
    if (!eval_is_string(call, item)) return false;

    /* Do not read all of an overlong value; one byte more than a sketch can have is
     * enough. */
    const uint64_t len = eval_value_len(call, item);
    eval_value_put(call, key, item, 0, len <= HLL_BYTES_MAX ? len : HLL_BYTES_MAX + 1, value);
    eval_spend(call, value->len);
    return hll_is_sketch(buf_bytes(value)) || eval_refused(call, ERROR_HLL_TYPE);
}

static bool sketch_merge(const struct command_call *call, struct hll *h, struct bytes value)
{
    return value.len == 0 || hll_merge(h, value) || eval_refused(call, ERROR_HLL_CORRUPT);
}

static void sketch_put(const struct command_call *call, const struct hll *h)
{
    struct buf value = scratch_new(call);
    struct item old;

    hll_encode(h, &value);
    eval_key_find(call, call->args[1], &old);
    eval_key_put(call, call->args[1], &old, buf_bytes(&value), old.deadline_ms);
    buf_free(&value);
}

/* Writes only the 16-byte blocks in which the dense sketch `now` differs from `was`. */
static void write_changes(struct edit *e, const uint8_t *was, const uint8_t *now)
{
    enum { BLOCK = 16 };
    static_assert(HLL_DENSE_BYTES % BLOCK == 0, "the dense size must be a multiple of BLOCK");

    for (size_t from = 0, to = 0; to <= HLL_DENSE_BYTES; to += BLOCK) {
        if (to < HLL_DENSE_BYTES && memcmp(was + to, now + to, BLOCK) != 0) continue;
        if (from < to) edit_write(e, from, (struct bytes){now + from, to - from});
        from = to + BLOCK;
    }
}

static void add_dense(const struct command_call *call, const struct item *old, const uint8_t *was)
{
    uint8_t now[HLL_DENSE_BYTES];
    uint64_t grown = 0;
    struct edit e;

    memcpy(now, was, sizeof now);
    for (uint32_t i = 2; i < call->n_args; i++)
        grown += hll_add_dense(now, call->args[i]);
    if (grown > 0) {
        if (!edit_begin(&e, call, old, sizeof now, grown)) return;
        write_changes(&e, was, now);
        edit_end(&e);
    }
    reply_int(call->reply, grown > 0);
}

static void add_sparse(const struct command_call *call, struct bytes was)
{
    struct hll h = {0};
    bool changed = was.len == 0;

    if (!sketch_merge(call, &h, was)) return;
    for (uint32_t i = 2; i < call->n_args; i++)
        changed |= hll_add(&h, call->args[i]);
    if (changed) sketch_put(call, &h);
    reply_int(call->reply, changed);
}

void eval_pfadd(const struct command_call *call)
{
    struct buf value = scratch_new(call);
    struct item old;

    eval_merge_by(call, MERGE_SKETCH, NULL);
    if (sketch_read(call, call->args[1], &old, &value)) {
        if (value.len > 0 && hll_is_dense(buf_bytes(&value)))
            add_dense(call, &old, value.at);
        else
            add_sparse(call, buf_bytes(&value));
    }
    buf_free(&value);
}

/* Merges the sketches of all key arguments into `h`. Returns false after replying with an
 * error. */
static bool merge_keys(const struct command_call *call, struct hll *h)
{
    struct buf value = scratch_new(call);
    struct item item;
    bool good = call->n_args - 1 <= KEYS_MAX || eval_refused(call, ERROR_HLL_MANY);

    eval_spend(call, HLL_REGISTERS);
    for (uint32_t i = 1; good && i < call->n_args; i++)
        good = sketch_read(call, call->args[i], &item, &value) &&
               sketch_merge(call, h, buf_bytes(&value));
    buf_free(&value);
    return good;
}

/* Redis caches the count in the value. Here that would turn each read into a replicated
 * write, so the cached count is neither updated nor used. */
void eval_pfcount(const struct command_call *call)
{
    struct hll h = {0};

    if (merge_keys(call, &h)) reply_int(call->reply, hll_count(&h));
}

void eval_pfmerge(const struct command_call *call)
{
    struct hll h = {0};

    if (!merge_keys(call, &h)) return;
    eval_merge_by(call, MERGE_SKETCH, NULL);
    sketch_put(call, &h);
    reply_ok(call->reply);
}
