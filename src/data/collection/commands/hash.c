/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the hash commands, except those on field TTLs (hash_expire.c, hash_ex.c). */
#include <math.h>
#include <stdckdint.h>

#include "base/text.h"
#include "data/collection/elements.h"
#include "data/collection/hash_order.h"
#include "data/feed/change.h"
#include "data/number.h"
#include "data/type.h"

static bool open_hash(struct elements *e, const struct command_call *call)
{
    return elements_open(e, call, call->args[1], ITEM_HASH);
}

/* Implements HSET and HMSET. */
void eval_hset(const struct command_call *call)
{
    struct elements e;

    if (call->n_args % 2 != 0) {
        eval_reply_error_with_command(call, ERROR_ARITY);
        return;
    }
    if (!open_hash(&e, call)) return;
    const uint64_t before = elements_count(&e);
    const uint32_t last = call->n_args - 2;
    for (uint32_t i = 2; i < last; i += 2)
        elements_put(&e, call->args[i], call->args[i + 1]);
    /* Looking up the last field costs less than opening the hash again to count its fields. */
    int64_t created = (int64_t)(elements_count(&e) - before);
    e.is_last_change = true;
    created += elements_put_field(&e, call->args[last], call->args[last + 1]);
    elements_close(&e);
    if (call->command->id == COMMAND_HMSET)
        reply_ok(call->reply);
    else
        reply_int(call->reply, created);
}

void eval_hsetnx(const struct command_call *call)
{
    struct elements e;

    if (!eval_check_set_if_absent(call) || !open_hash(&e, call)) return;
    const bool found = elements_contains(&e, call->args[2]);
    e.is_last_change = true;
    if (!found) elements_put(&e, call->args[2], call->args[3]);
    elements_close(&e);
    reply_int(call->reply, !found);
}

/* Replies with a field's value, or null. If the reply would be too large, replaces it
 * from offset `start` with an error and returns false. */
static bool reply_field_value(struct elements *e, size_t start, struct bytes name)
{
    struct tree_element element;

    if (!elements_find(e, name, &element)) {
        reply_null(e->call->reply);
        return true;
    }
    if (!elements_check_reply_space(e, start, element.value.len)) return false;
    elements_reply_value(e, e->call->reply, &element);
    return true;
}

void eval_hget(const struct command_call *call)
{
    struct elements e;

    if (!open_hash(&e, call)) return;
    (void)reply_field_value(&e, call->reply->out->len, call->args[2]);
    elements_close(&e);
}

void eval_hmget(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    struct elements e;

    if (!open_hash(&e, call)) return;
    reply_array(call->reply, call->n_args - 2);
    for (uint32_t i = 2; i < call->n_args && reply_field_value(&e, start, call->args[i]);)
        i++;
    elements_close(&e);
}

/* Implements HGETALL, HKEYS and HVALS. */
void eval_hgetall(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const size_t start = call->reply->out->len;
    struct elements e;
    struct tree_element element;
    struct ordered_walk w;

    if (!open_hash(&e, call)) return;
    if (id == COMMAND_HGETALL)
        reply_map(call->reply, elements_count(&e));
    else
        reply_array(call->reply, elements_count(&e));
    ordered_walk_begin(&w, &e.c, ITEM_HASH, 0);
    while (ordered_walk_next(&w, &element) && element.key.at[0] == PART_FIELDS &&
           elements_check_reply_space(&e, start, element.key.len + element.value.len)) {
        if (elements_is_expired(&e, element.key)) continue;
        if (id != COMMAND_HVALS) reply_bulk(call->reply, tree_key_member(element.key));
        if (id != COMMAND_HKEYS) elements_reply_value(&e, call->reply, &element);
    }
    ordered_walk_end(&w);
    elements_close(&e);
}

/* Implements HEXISTS and HSTRLEN. */
void eval_hexists(const struct command_call *call)
{
    struct elements e;
    struct tree_element element;

    if (!open_hash(&e, call)) return;
    const bool found = elements_find(&e, call->args[2], &element);
    const uint64_t len = found ? element.value.len : 0;
    elements_close(&e);
    reply_int(call->reply, call->command->id == COMMAND_HSTRLEN ? (int64_t)len : found);
}

/* ---- Counters ---- */

/* Returns a field's value for parsing as a number. For a value too long to be loaded,
 * returns empty bytes, which do not parse as a number. */
static struct bytes number_text(const struct tree_element *element)
{
    return element->value.at != NULL ? element->value : (struct bytes){NULL, 0};
}

void eval_hincrby(const struct command_call *call)
{
    char text[I64_TEXT_MAX];
    struct elements e;
    struct tree_element old;
    int64_t delta, v = 0;

    if (!eval_parse_int_arg(call, 3, &delta) || !open_hash(&e, call)) return;
    if (elements_find(&e, call->args[2], &old) && !parse_i64(number_text(&old), &v)) {
        eval_reply_error(call, ERROR_HASH_INT);
    } else if (ckd_add(&v, v, delta)) {
        eval_reply_error(call, ERROR_OVERFLOW);
    } else {
        e.is_last_change = e.c.ttls.count == 0;
        elements_put_increment(&e, call->args[2], format_i64_as_bytes(text, v), delta, 0);
        reply_int(call->reply, v);
    }
    elements_close(&e);
}

void eval_hincrbyfloat(const struct command_call *call)
{
    char text[NUMBER_TEXT_MAX];
    struct elements e;
    struct tree_element old;
    long double delta, v = 0;

    if (!eval_require(call, number_parse_long_double(call->args[3], &delta), ERROR_NOT_FLOAT))
        return;
    if (!eval_require(call, isfinite(delta), ERROR_FLOAT_INFINITE)) return;
    if (!open_hash(&e, call)) return;
    if (elements_find(&e, call->args[2], &old) &&
        !number_parse_long_double(number_text(&old), &v)) {
        eval_reply_error(call, ERROR_HASH_FLOAT);
    } else if (!isfinite(v + delta)) {
        eval_reply_error(call, ERROR_NOT_FINITE);
    } else {
        const struct bytes sum = {(const uint8_t *)text, number_format(text, v + delta)};
        elements_put_increment(&e, call->args[2], sum, 0, (double)delta);
        reply_bulk(call->reply, sum);
    }
    elements_close(&e);
}

/* ---- HRANDFIELD and HSCAN ---- */

static void reply_field_and_value(struct elements *e, struct reply *reply,
                                  const struct tree_element *element)
{
    reply_bulk(reply, tree_key_member(element->key));
    elements_reply_value(e, reply, element);
}

void eval_hrandfield(const struct command_call *call)
{
    elements_reply_random(call, ITEM_HASH, "withvalues", reply_field_and_value);
}

void eval_hscan(const struct command_call *call)
{
    elements_scan(call, ITEM_HASH, reply_field_and_value, 2);
}

/* ---- The data type ---- */

static bool is_valid_record(struct bytes value)
{
    return collection_is_valid(value) && hash_order_is_valid(value);
}

static bool field_exists_for_ttl(const struct collection *c, struct bytes ttl_key)
{
    struct buf field = buf_new(c->head_storage.mem);
    struct tree_element element;

    buf_put(&field, ttl_key.at, ttl_key.len);
    field.at[0] = PART_FIELDS;
    const bool found = tree_find(&c->tree, buf_bytes(&field), &element);
    buf_free(&field);
    return found;
}

static bool accepts_effect(const struct collection *c, const struct effect *e)
{
    if (e->field.at[0] != PART_TTLS) return tree_key_is_name(e->field);
    return e->kind != EFFECT_PUT || field_exists_for_ttl(c, e->field);
}

static void apply_effect(struct collection *c, const struct effect *e)
{
    if (e->kind == EFFECT_PUT)
        hash_order_put(c, e);
    else if (e->kind == EFFECT_REMOVE)
        hash_order_remove(c, e->field);
    else
        collection_apply_plain(c, e);
}

static bool translate_for_feed(const struct effect *e, struct feed_change *c)
{
    if (e->field.at[0] == PART_EXPIRY) return false;
    if (e->field.at[0] == PART_TTLS) {
        c->op = FEED_EXPIRE;
        if (e->kind == EFFECT_PUT) c->expire_at_ms = (int64_t)load_u64be(e->value.at);
    }
    return feed_translate_named_element(e, c);
}

const struct data_type hash_type = {
    "hash",                                               /* name */
    "HASHES",                                             /* heading */
    "hashtable",                                          /* encoding */
    "HLEN",                                               /* length_command */
    TYPE_HAS_NAMES | TYPE_HAS_VALUES | TYPE_HAS_LISTPACK, /* flags */
    KIND_HASH,                                            /* dump_kind */
    ERROR_NONE,                                           /* leaderless_error */
    0,                                                    /* feature_level */
    {
        PART_BIT(PART_FIELDS) | PART_BIT(PART_TTLS) | PART_BIT(PART_EXPIRY), /* parts */
        PART_EXPIRY,                                                         /* range_part */
        is_valid_record,                                                     /* is_valid_record */
        collection_plain_effect_is_valid,                                    /* is_valid_effect */
        accepts_effect,                                                      /* accepts_effect */
        apply_effect,                                                        /* apply */
        bulk_gather_elements,                                                /* copy */
        dump_elements_payload,                                               /* dump */
        rdb_decode_elements,                                                 /* decode */
        restore_has_element,                                                 /* has_element */
        rdb_split_elements,                                                  /* split */
        &elements_backup,                                                    /* backup */
    },
    {
        translate_for_feed, /* translate */
        0,                  /* range_key_bytes_min */
        NULL,               /* put_tree_key */
        NULL,               /* put_members */
        NULL,               /* edits */
    },
    {
        crdt_is_valid_named_field, /* is_valid_field */
        NULL,                      /* is_valid_value */
        NULL,                      /* merge_versions */
        merged_add_to_number,      /* add_increments */
    },
};
