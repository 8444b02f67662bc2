/* SPDX-License-Identifier: Apache-2.0 */
/* Loads small keys in pipelined batches.
 *
 * The writes of a batch are sent before the replies to the previous batch are read, so the
 * server always has work. If a key exists or a write must be repeated, the pipeline is
 * emptied, and the keys of each batch go through the steps of `enum step` together. */
#include "cli/load/attempt.h"

enum {
    /* The batches are large, so that many writes share each sync of the server's log. */
    BATCH_KEYS = 8192,
    BATCH_BYTES = 2 << 20,
    /* A follower executes a long pipeline of reads much more slowly than short ones. */
    READ_KEYS = 1024,
};

/* What happens to a key next. */
enum step {
    STEP_LOOK_UP = 0, /* Find out whether the key exists. */
    STEP_WRITE,
    /* Compare the TTL, and the bytes of a string or the size of a collection. */
    STEP_COMPARE,
    STEP_COMPARE_ELEMENTS,
    STEP_DONE,
};

/* The key's name and then its value are stored in the batch's `text`, from `offset` on. */
struct batch_item {
    struct load_key key; /* send_step() sets the address of the name. */
    size_t offset, value_len;
    enum step step;
};

struct load_batch {
    struct buf text;
    uint32_t n, n_done;
    bool looks_first; /* Some key has STEP_LOOK_UP. */
    struct batch_item items[BATCH_KEYS];
};

struct load_batch *load_batch_new(struct mem *mem)
{
    struct load_batch *b = mem_alloc_zeroed(mem, sizeof *b);

    b->text = buf_new(mem);
    return b;
}

void load_batch_free(struct load_batch *b)
{
    struct mem *mem = b->text.mem;

    buf_free(&b->text);
    mem_free(mem, b, sizeof *b);
}

static struct bytes new_value(const struct batch_item *item)
{
    return (struct bytes){item->key.name.at + item->key.name.len, item->value_len};
}

/* ---- the commands of each step ---- */

static const char *size_command(enum item_type type)
{
    static const char *const names[] = {[ITEM_HASH] = "HLEN",
                                        [ITEM_SET] = "SCARD",
                                        [ITEM_ZSET] = "ZCARD",
                                        [ITEM_LIST] = "LLEN",
                                        [ITEM_STREAM] = "XLEN"};

    check(type >= ITEM_HASH && type <= ITEM_STREAM);
    return names[type];
}

static void put_step(const struct load *l, struct reply *out, const struct batch_item *item)
{
    const struct load_key *key = &item->key;

    if (item->step == STEP_WRITE) {
        load_put_write_begin(l, out, key, LOAD_WHOLE);
        reply_bulk(out, new_value(item));
        load_put_write_end(l, out, key, LOAD_WHOLE);
    } else if (item->step == STEP_COMPARE_ELEMENTS) {
        load_put_query(out, "DUMP", key->name);
    } else {
        /* These commands never fetch much more than the size of the new value. */
        if (item->step == STEP_COMPARE && key->type == ITEM_STRING)
            load_put_range(out, key->name, 0, item->value_len + 1);
        else if (item->step == STEP_COMPARE)
            load_put_query(out, size_command(key->type), key->name);
        load_put_query(out, "PEXPIRETIME", key->name);
    }
}

/* ---- the replies of each step ---- */

static void finish(struct load *l, struct batch_item *item, uint64_t *counter)
{
    item->step = STEP_DONE;
    if (counter == &l->tally->conflicts)
        load_count_conflict(l, item->key.name);
    else
        load_count(l, counter, item->key.expiry_ms != 0 || item->key.has_field_ttls);
}

/* Handles a key that does not exist, or no longer exists. */
static void take_missing(struct load *l, struct batch_item *item)
{
    if (load_is_expired(l, item->key.expiry_ms)) {
        finish(l, item, &l->tally->expired);
    } else if (l->compares_only) {
        *item->key.missing_size += item->key.size;
        finish(l, item, &l->tally->set);
    } else {
        item->step = STEP_WRITE;
    }
}

static enum try_result take_comparison(struct load *l, struct batch_item *item,
                                       const struct value *reply)
{
    const bool is_string = item->key.type == ITEM_STRING;
    const bool fits = is_string
                          ? reply->kind == VALUE_BULK && bytes_equal(reply->text, new_value(item))
                          : reply->kind == VALUE_INTEGER &&
                                (uint64_t)reply->integer <= item->key.elements;
    const bool has_failed = reply->kind == VALUE_ERROR && !is_code(reply, "WRONGTYPE");

    if (has_failed && load_refused(l, reply, item->key.name) == TRY_FAILED) return TRY_FAILED;
    reply = load_receive(l);
    if (reply == NULL || has_failed) return TRY_AGAIN;
    if (reply->kind == VALUE_ERROR) return load_refused(l, reply, item->key.name);
    if (load_says_missing(reply))
        take_missing(l, item);
    else if (!fits || !load_says_expiry(reply, item->key.expiry_ms))
        finish(l, item, &l->tally->conflicts);
    else if (is_string)
        finish(l, item, &l->tally->there);
    else
        item->step = STEP_COMPARE_ELEMENTS;
    return TRY_DONE;
}

/* Compares by contents, because Redis has several encodings of one collection. */
static void take_dump(struct load *l, struct batch_item *item, const struct value *reply)
{
    /* The margin leaves out the hash fields that expire during the comparison. */
    const struct wall_time soon = {l->clock_offset_ms + (int64_t)clock_ms() + 1000};

    if (reply->kind == VALUE_NULL)
        take_missing(l, item);
    else if (backup_is_same_value(reply->text, new_value(item), soon, l->mem))
        finish(l, item, &l->tally->there);
    else
        finish(l, item, &l->tally->conflicts);
}

static enum try_result take_reply(struct load *l, struct batch_item *item,
                                  const struct value *reply)
{
    if (item->step == STEP_COMPARE) return take_comparison(l, item, reply);
    if (item->step == STEP_WRITE && load_says_exists(reply))
        item->step = STEP_COMPARE;
    else if (reply->kind == VALUE_ERROR)
        return load_refused(l, reply, item->key.name);
    else if (item->step == STEP_WRITE)
        finish(l, item, &l->tally->set);
    else if (item->step == STEP_COMPARE_ELEMENTS)
        take_dump(l, item, reply);
    else if (load_says_missing(reply))
        take_missing(l, item);
    else
        item->step = STEP_COMPARE;
    return TRY_DONE;
}

/* ---- running a batch ---- */

/* Sends the commands of the keys in [from, to) that are at `step`. A failure closes the link, which
 * receive_step() then reports. */
static void send_step(struct load *l, struct load_batch *b, enum step step, uint32_t from,
                      uint32_t to)
{
    struct reply out = load_commands(l);

    for (uint32_t i = from; i < to; i++) {
        if (b->items[i].step != step) continue;
        b->items[i].key.name.at = b->text.at + b->items[i].offset;
        put_step(l, &out, &b->items[i]);
    }
    load_send_commands(l);
}

static enum try_result receive_step(struct load *l, struct load_batch *b, enum step step,
                                    uint32_t from, uint32_t to)
{
    enum try_result result = TRY_DONE;

    for (uint32_t i = from; i < to; i++) {
        struct batch_item *item = &b->items[i];
        if (item->step != step) continue;
        const struct value *reply = load_receive(l);
        if (reply == NULL) return TRY_AGAIN;
        const enum try_result one = take_reply(l, item, reply);
        if (one == TRY_FAILED) return one;
        if (one == TRY_AGAIN) result = one;
        b->n_done += item->step == STEP_DONE;
    }
    return result;
}

static enum try_result run_step(struct load *l, struct load_batch *b, enum step step)
{
    const uint32_t most = step == STEP_WRITE ? BATCH_KEYS : READ_KEYS;
    enum try_result result = TRY_DONE;

    for (uint32_t from = 0; from < b->n && result == TRY_DONE; from += most) {
        const uint32_t to = b->n - from < most ? b->n : from + most;
        send_step(l, b, step, from, to);
        result = receive_step(l, b, step, from, to);
    }
    return result;
}

/* Finishes all keys of a batch, and empties it. No reply may be outstanding. */
static bool settle(struct load *l, struct load_batch *b)
{
    while (b->n_done < b->n) {
        const uint32_t n_done = b->n_done;
        enum try_result result = TRY_DONE;
        for (enum step step = 0; step < STEP_DONE && result == TRY_DONE; step++)
            result = run_step(l, b, step);
        if (result == TRY_FAILED) return false;
        if ((result == TRY_AGAIN || b->n_done == n_done) && !load_wait(l)) return false;
    }
    b->n = b->n_done = 0;
    b->text.len = 0;
    b->looks_first = false;
    return true;
}

static bool receive_writes(struct load *l, struct load_batch *b)
{
    return receive_step(l, b, STEP_WRITE, 0, b->n) != TRY_FAILED;
}

/* Sends the batch that was being filled, and finishes the previous batch. */
static bool submit(struct load *l)
{
    struct load_batch *previous = l->sent, *next = l->filling;

    if (!load_may_send(l)) return false;
    send_step(l, next, STEP_WRITE, 0, next->n);
    if (!receive_writes(l, previous)) return false;
    if (previous->n_done < previous->n || next->looks_first)
        return receive_writes(l, next) && settle(l, previous) && settle(l, next);
    l->sent = next;
    l->filling = previous;
    return settle(l, previous);
}

bool load_flush(struct load *l)
{
    if (l->filling->n > 0 && !submit(l)) return false;
    return receive_writes(l, l->sent) && settle(l, l->sent);
}

bool load_small(struct load *l, const struct load_key *key, struct bytes value)
{
    struct load_batch *b = l->filling;
    const bool looks_first = load_looks_first(l, key);

    b->items[b->n++] = (struct batch_item){.key = *key,
                                           .offset = b->text.len,
                                           .value_len = value.len,
                                           .step = looks_first ? STEP_LOOK_UP : STEP_WRITE};
    b->looks_first |= looks_first;
    /* The reserved byte gives an empty key with an empty value an address. */
    buf_reserve(&b->text, key->name.len + value.len + 1);
    buf_put(&b->text, key->name.at, key->name.len);
    buf_put(&b->text, value.at, value.len);
    return (b->n < BATCH_KEYS && b->text.len < BATCH_BYTES) || submit(l);
}
