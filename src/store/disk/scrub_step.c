/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies and rewrites a limited number of stored records. See scrub_step.h. */
#include "store/disk/scrub_step.h"

#include <string.h>

#include "base/mutation.h"

/* A step ends after this many bytes of values, so that checkpoints do not wait long. */
enum { STEP_BYTES = 1 << 20 };

void scrub_step_init(struct scrub_step *step, const struct mem *mem)
{
    *step = (struct scrub_step){.next.len = 1, .mem = {.resize = mem->resize, .ctx = mem->ctx}};
    step->corrupt = buf_new(&step->mem);
    step->rewrites = buf_new(&step->mem);
}

void scrub_step_free(struct scrub_step *step, struct kv kv)
{
    scrub_step_close(step, kv);
    buf_free(&step->corrupt);
    buf_free(&step->rewrites);
}

void scrub_step_open(struct scrub_step *step, struct kv kv)
{
    step->reader = kv.ops->reader_open(kv.engine);
}

void scrub_step_close(struct scrub_step *step, struct kv kv)
{
    if (step->reader != NULL) kv.ops->reader_close(kv.engine, step->reader);
    step->reader = NULL;
}

static void handle_check_result(struct scrub_step *step, enum kv_check_result result,
                                struct bytes key, struct bytes value)
{
    struct item_record r;

    step->n_records++;
    /* An item without checksums must at least be well-formed before it gets them. */
    if (result == KV_UNCHECKED && key.at[0] == 'D' && !record_decode(value, &r))
        result = KV_CORRUPT;
    switch (result) {
    case KV_VALID: break;
    case KV_UNCHECKED:
        step->n_unchecked++;
        if (step->adds_checksums) buf_put_blob(&step->rewrites, key);
        break;
    case KV_RECOVERED:
        step->n_recovered++;
        buf_put_blob(&step->rewrites, key);
        break;
    case KV_CORRUPT:
    case KV_KEY_LOST: buf_put_blob(&step->corrupt, key); break;
    case KV_GAP: break;
    }
}

static bool is_in_range(const struct scrub_step *step, struct bytes key)
{
    return key.len >= step->prefix_len && memcmp(key.at, step->next.at, step->prefix_len) == 0;
}

void scrub_step_verify(struct scrub_step *step, const struct kv_ops *ops)
{
    struct bytes key, value;
    uint64_t bytes = 0;
    bool more = ops->seek_in(step->reader, engine_key_bytes(&step->next), 0, &key, &value);

    step->n_records = step->n_unchecked = step->n_recovered = 0;
    step->corrupt.len = step->rewrites.len = 0;
    step->is_last = false;
    for (; more && is_in_range(step, key); more = ops->next(step->reader, &key, &value)) {
        const enum kv_check_result result = ops->last_check(step->reader);
        const bool is_full = step->n_records >= step->records_max || bytes >= STEP_BYTES;

        /* Do not end the step at a record whose key is lost, because the next step could not seek
         * to it. */
        if (is_full && result != KV_KEY_LOST) {
            engine_key_set(&step->next, key);
            return;
        }
        handle_check_result(
            step, MUTATED(step->bug_skips) && step->n_records % 2 == 1 ? KV_VALID : result, key,
            value);
        bytes += value.len;
        ops->release(step->reader, NULL, 0);
    }
    step->is_last = true;
}

int scrub_step_rewrite(struct scrub_step *step, const struct kv_ops *ops, struct kv_txn *txn)
{
    struct buf copy = buf_new(&step->mem);
    struct bytes key, value;
    int rc = 0;

    for (struct cursor in = cursor_of(buf_bytes(&step->rewrites));
         rc == 0 && get_blob(&in, &key);) {
        if (!ops->txn_get(txn, key, &value) || kv_is_corrupt(value)) continue;
        /* Copy `value` first, because put() invalidates it. */
        copy.len = 0;
        memcpy(buf_extend(&copy, value.len), value.at, value.len);
        rc = ops->put(txn, key, buf_bytes(&copy));
    }
    buf_free(&copy);
    return rc;
}
