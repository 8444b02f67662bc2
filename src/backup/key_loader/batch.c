/* SPDX-License-Identifier: Apache-2.0 */
/* Loads small keys in pipelined batches.
 *
 * The writes of a batch are sent before the replies to the previous batch are read, so the server
 * always has work. If a key exists or a write must be repeated, the pipeline is emptied, and the
 * keys of each batch go through the steps of `enum load_step` together. */
#include "backup/key_loader/attempt.h"
#include "data/type.h"

enum {
    /* The batches are large, so that many writes share each sync of the server's log. */
    BATCH_KEYS_MAX = 8192,
    BATCH_BYTES_MAX = 2 << 20,
    /* A follower executes a long pipeline of reads much more slowly than short ones. */
    READ_PIPELINE_KEYS_MAX = 1024,
};

/* What happens to a key next. */
enum load_step {
    STEP_LOOK_UP = 0, /* Find out whether the key exists. */
    STEP_WRITE,
    /* Compare the TTL, and the bytes of a string or the size of a collection. */
    STEP_COMPARE,
    STEP_COMPARE_ELEMENTS,
    STEP_DONE,
};

/* The key's name and then its value are stored in the batch's `data`, from `offset` on. */
struct batch_item {
    struct load_key key; /* send_step_commands() sets the address of the name. */
    size_t offset, value_len;
    enum load_step step;
};

struct load_batch {
    struct buf data;
    uint32_t n, n_done;
    bool needs_lookup; /* Some key has STEP_LOOK_UP. */
    struct batch_item items[BATCH_KEYS_MAX];
};

struct load_batch *load_batch_new(struct mem *mem)
{
    struct load_batch *b = mem_alloc_zeroed(mem, sizeof *b);

    b->data = buf_new(mem);
    return b;
}

void load_batch_free(struct load_batch *b)
{
    struct mem *mem = b->data.mem;

    buf_free(&b->data);
    mem_free(mem, b, sizeof *b);
}

static struct bytes batch_item_value(const struct batch_item *item)
{
    return (struct bytes){item->key.name.at + item->key.name.len, item->value_len};
}

/* ---- the commands of each step ---- */

static void encode_step_commands(const struct key_loader *l, struct reply *out,
                                 const struct batch_item *item)
{
    const struct load_key *key = &item->key;

    if (item->step == STEP_WRITE) {
        load_encode_write_prefix(l, out, key, LOAD_ENTIRE_VALUE);
        reply_bulk(out, batch_item_value(item));
        load_encode_write_suffix(l, out, key, LOAD_ENTIRE_VALUE);
    } else if (item->step == STEP_COMPARE_ELEMENTS) {
        load_encode_key_command(out, "DUMP", key->name);
    } else {
        /* The existing value may be huge, so these commands never fetch much more than the size of
         * the new value. */
        if (item->step == STEP_COMPARE && key->type == ITEM_STRING)
            load_encode_getrange(out, key->name, 0, item->value_len + 1);
        else if (item->step == STEP_COMPARE)
            load_encode_key_command(out, data_type_of(key->type)->length_command, key->name);
        load_encode_key_command(out, "PEXPIRETIME", key->name);
    }
}

/* ---- the replies of each step ---- */

static void finish_key(struct key_loader *l, struct batch_item *item, uint64_t *counter)
{
    item->step = STEP_DONE;
    if (counter == &l->counts->conflicts)
        load_count_conflict(l, item->key.name);
    else
        load_count_key(l, counter, item->key.expiry_ms != 0 || item->key.has_field_ttls);
}

/* Handles a key that does not exist, or no longer exists. */
static void handle_missing_key(struct key_loader *l, struct batch_item *item)
{
    if (load_is_expired(l, item->key.expiry_ms)) {
        finish_key(l, item, &l->counts->expired);
    } else if (l->compare_only) {
        *item->key.missing_size += item->key.size;
        finish_key(l, item, &l->counts->written);
    } else {
        item->step = STEP_WRITE;
    }
}

static enum attempt_result handle_compare_replies(struct key_loader *l, struct batch_item *item,
                                                  const struct resp_value *reply)
{
    const bool is_string = item->key.type == ITEM_STRING;
    const bool may_match = is_string ? reply->kind == VALUE_BULK &&
                                           bytes_equal(reply->text, batch_item_value(item))
                                     : reply->kind == VALUE_INTEGER &&
                                           (uint64_t)reply->integer <= item->key.elements;
    const bool has_failed = reply->kind == VALUE_ERROR && !has_error_code(reply, "WRONGTYPE");

    if (has_failed && load_handle_error_reply(l, reply, item->key.name) == ATTEMPT_FAILED)
        return ATTEMPT_FAILED;
    reply = load_receive(l);
    if (reply == NULL || has_failed) return ATTEMPT_RETRY;
    if (reply->kind == VALUE_ERROR) return load_handle_error_reply(l, reply, item->key.name);
    if (load_reply_is_key_missing(reply))
        handle_missing_key(l, item);
    else if (!may_match || !load_reply_matches_expiry(reply, item->key.expiry_ms))
        finish_key(l, item, &l->counts->conflicts);
    else if (is_string)
        finish_key(l, item, &l->counts->identical);
    else
        item->step = STEP_COMPARE_ELEMENTS;
    return ATTEMPT_DONE;
}

/* Compares a collection from DUMP by its contents, because Redis can encode the same collection in
 * several ways. */
static void handle_dump_reply(struct key_loader *l, struct batch_item *item,
                              const struct resp_value *reply)
{
    /* The margin leaves out the hash fields that expire during the comparison. */
    const struct wall_time soon = {l->clock_offset_ms + (int64_t)clock_ms() + 1000};

    if (reply->kind == VALUE_NULL)
        handle_missing_key(l, item);
    else if (backup_is_same_value(reply->text, batch_item_value(item), soon, l->mem))
        finish_key(l, item, &l->counts->identical);
    else
        finish_key(l, item, &l->counts->conflicts);
}

static enum attempt_result handle_step_reply(struct key_loader *l, struct batch_item *item,
                                             const struct resp_value *reply)
{
    if (item->step == STEP_COMPARE) return handle_compare_replies(l, item, reply);
    if (item->step == STEP_WRITE && load_reply_is_key_exists(reply))
        item->step = STEP_COMPARE;
    else if (reply->kind == VALUE_ERROR)
        return load_handle_error_reply(l, reply, item->key.name);
    else if (item->step == STEP_WRITE)
        finish_key(l, item, &l->counts->written);
    else if (item->step == STEP_COMPARE_ELEMENTS)
        handle_dump_reply(l, item, reply);
    else if (load_reply_is_key_missing(reply))
        handle_missing_key(l, item);
    else
        item->step = STEP_COMPARE;
    return ATTEMPT_DONE;
}

/* ---- running a batch ---- */

/* Sends the commands of the keys in [from, to) that are at `step`. A failure closes the link, which
 * receive_step_replies() then reports. */
static void send_step_commands(struct key_loader *l, struct load_batch *b, enum load_step step,
                               uint32_t from, uint32_t to)
{
    struct reply out = load_reset_commands(l);

    for (uint32_t i = from; i < to; i++) {
        if (b->items[i].step != step) continue;
        b->items[i].key.name.at = b->data.at + b->items[i].offset;
        encode_step_commands(l, &out, &b->items[i]);
    }
    load_send_commands(l);
}

static enum attempt_result receive_step_replies(struct key_loader *l, struct load_batch *b,
                                                enum load_step step, uint32_t from, uint32_t to)
{
    enum attempt_result result = ATTEMPT_DONE;

    for (uint32_t i = from; i < to; i++) {
        struct batch_item *item = &b->items[i];
        if (item->step != step) continue;
        const struct resp_value *reply = load_receive(l);
        if (reply == NULL) return ATTEMPT_RETRY;
        const enum attempt_result item_result = handle_step_reply(l, item, reply);
        if (item_result == ATTEMPT_FAILED) return item_result;
        if (item_result == ATTEMPT_RETRY) result = item_result;
        b->n_done += item->step == STEP_DONE;
    }
    return result;
}

static enum attempt_result run_step_for_batch(struct key_loader *l, struct load_batch *b,
                                              enum load_step step)
{
    const uint32_t chunk_keys = step == STEP_WRITE ? BATCH_KEYS_MAX : READ_PIPELINE_KEYS_MAX;
    enum attempt_result result = ATTEMPT_DONE;

    for (uint32_t from = 0; from < b->n && result == ATTEMPT_DONE; from += chunk_keys) {
        const uint32_t to = b->n - from < chunk_keys ? b->n : from + chunk_keys;
        send_step_commands(l, b, step, from, to);
        result = receive_step_replies(l, b, step, from, to);
    }
    return result;
}

/* Finishes all keys of a batch, and empties it. No reply may be outstanding. */
static bool complete_batch(struct key_loader *l, struct load_batch *b)
{
    while (b->n_done < b->n) {
        const uint32_t n_done = b->n_done;
        enum attempt_result result = ATTEMPT_DONE;
        for (enum load_step step = 0; step < STEP_DONE && result == ATTEMPT_DONE; step++)
            result = run_step_for_batch(l, b, step);
        if (result == ATTEMPT_FAILED) return false;
        if ((result == ATTEMPT_RETRY || b->n_done == n_done) && !load_wait_before_retry(l))
            return false;
    }
    b->n = b->n_done = 0;
    b->data.len = 0;
    b->needs_lookup = false;
    return true;
}

static bool receive_write_replies(struct key_loader *l, struct load_batch *b)
{
    return receive_step_replies(l, b, STEP_WRITE, 0, b->n) != ATTEMPT_FAILED;
}

/* Sends the batch that was being filled, and finishes the previous batch. */
static bool submit_batch(struct key_loader *l)
{
    struct load_batch *previous = l->sent, *next = l->filling;

    if (!load_check_before_send(l)) return false;
    send_step_commands(l, next, STEP_WRITE, 0, next->n);
    if (!receive_write_replies(l, previous)) return false;
    if (previous->n_done < previous->n || next->needs_lookup)
        return receive_write_replies(l, next) && complete_batch(l, previous) &&
               complete_batch(l, next);
    l->sent = next;
    l->filling = previous;
    return complete_batch(l, previous);
}

bool load_flush(struct key_loader *l)
{
    if (l->filling->n > 0 && !submit_batch(l)) return false;
    return receive_write_replies(l, l->sent) && complete_batch(l, l->sent);
}

bool load_small_value(struct key_loader *l, const struct load_key *key, struct bytes value)
{
    struct load_batch *b = l->filling;
    const bool needs_lookup = load_needs_lookup(l, key);

    b->items[b->n++] = (struct batch_item){.key = *key,
                                           .offset = b->data.len,
                                           .value_len = value.len,
                                           .step = needs_lookup ? STEP_LOOK_UP : STEP_WRITE};
    b->needs_lookup |= needs_lookup;
    /* Reserve one extra byte, so that the buffer is not NULL even for an empty key with an empty
     * value. */
    buf_reserve(&b->data, key->name.len + value.len + 1);
    buf_put(&b->data, key->name.at, key->name.len);
    buf_put(&b->data, value.at, value.len);
    return (b->n < BATCH_KEYS_MAX && b->data.len < BATCH_BYTES_MAX) || submit_batch(l);
}
