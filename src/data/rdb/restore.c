/* SPDX-License-Identifier: Apache-2.0 */
/* Implements DUMP and RESTORE, including sennit's RESTORE option AT, which restores a
 * large collection in parts. */
#include <stdckdint.h>

#include "base/check.h"
#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/collection/crdt_limit.h"
#include "data/json/stored/edit_effect.h"
#include "data/rdb/dump.h"
#include "data/rdb/restore_batch.h"
#include "data/rdb/txdump.h"
#include "data/stream/stream_tree.h"
#include "data/type.h"

bool dump_elements_payload(struct elements *e, uint64_t max_bytes, struct buf *out,
                           enum rdb_kind *footer_kind)
{
    uint64_t left = elements_count(e);
    struct tree_element element;
    struct ordered_walk w;

    dump_put_collection_header(out, &e->c, e->type, left);
    for (dump_walk_begin(&w, &e->c, e->type); left > 0 && out->len <= max_bytes; left--) {
        do {
            check(ordered_walk_next(&w, &element));
        } while (elements_is_expired(e, element.key));
        dump_put_element(out, &e->c, e->type, &element);
        if (type_has_flag(e->type, TYPE_HAS_VALUES)) elements_read_value(e, &element, out);
    }
    ordered_walk_end(&w);
    *footer_kind = out->at[0];
    return left == 0;
}

/* Appends the payload of the collection in args[1]. Sets *footer_kind to the argument for
 * dump_put_footer(). Returns false after replying with an error. */
static bool dump_collection_payload(const struct command_call *call, enum item_type type,
                                    struct buf *out, enum rdb_kind *footer_kind)
{
    /* Use only half of the free memory, because the payload is copied into the reply. */
    const uint64_t free_bytes = mem_available_bytes(out->mem) / 2 + REPLY_UNCHECKED_BYTES;
    const uint64_t max_bytes = free_bytes < REPLY_BYTES_MAX ? free_bytes : REPLY_BYTES_MAX;
    struct elements e;

    if (!elements_open(&e, call, call->args[1], type)) return false;
    const bool is_complete = data_type_of(type)->tree.dump(&e, max_bytes, out, footer_kind);
    elements_close(&e);
    return is_complete ||
           eval_fail(call, max_bytes == free_bytes ? ERROR_REPLY_MEMORY : ERROR_REPLY_LONG);
}

static bool dump_value_payload(const struct command_call *call, const struct item *item,
                               struct buf *out, enum rdb_kind *footer_kind)
{
    if (!item_is_string(item->type))
        return dump_collection_payload(call, item->type, out, footer_kind);
    const uint64_t len = eval_string_len(call, item);
    if (!eval_require_reply_space(call, len)) return false;
    dump_put_type(out, ITEM_STRING);
    dump_put_length(out, len);
    eval_read_string_range(call, call->args[1], item, 0, len, out);
    return true;
}

void dump_reply_payload(const struct command_call *call, struct buf *payload,
                        enum rdb_kind footer_kind)
{
    if (!eval_require_reply_space(call, payload->len + DUMP_FOOTER_BYTES)) return;
    dump_put_footer(payload, footer_kind, crc64_in_steps(buf_bytes(payload), payload->mem));
    eval_reply_bulk(call, buf_bytes(payload));
}

void eval_dump(const struct command_call *call)
{
    struct buf out = eval_scratch_buf(call);
    enum rdb_kind footer_kind = KIND_STRING;
    struct item item;

    if (!eval_lookup_key(call, call->args[1], &item))
        reply_null(call->reply);
    else if (dump_value_payload(call, &item, &out, &footer_kind))
        dump_reply_payload(call, &out, footer_kind);
    buf_free(&out);
}

/* ---- RESTORE ---- */

struct restore_options {
    bool replace, absttl, has_idletime, has_freq;
    bool is_part; /* The AT option was given: the payload is part of a collection. */
    /* The argument of AT: the number of the collection's elements that earlier RESTORE
     * calls have added. */
    int64_t at;
    uint64_t access; /* The argument of IDLETIME or FREQ. */
};

static enum error_code parse_restore_options(const struct command_call *call,
                                             struct restore_options *o)
{
    int64_t v;

    *o = (struct restore_options){0};
    for (uint32_t i = 4; i < call->n_args; i++) {
        const struct bytes word = call->args[i];
        const bool has_value = i + 1 < call->n_args;

        if (bytes_equal_nocase(word, "replace")) {
            o->replace = true;
        } else if (bytes_equal_nocase(word, "absttl")) {
            o->absttl = true;
        } else if (has_value && bytes_equal_nocase(word, "at")) {
            if (!parse_i64(call->args[++i], &o->at) || o->at < 0) return ERROR_NOT_INT;
            o->is_part = true;
        } else if (has_value && !o->has_freq && bytes_equal_nocase(word, "idletime")) {
            o->has_idletime = true;
            if (!parse_i64(call->args[++i], &v)) return ERROR_NOT_INT;
            if (v < 0) return ERROR_IDLE_BELOW;
            o->access = (uint64_t)v;
        } else if (has_value && !o->has_idletime && bytes_equal_nocase(word, "freq")) {
            o->has_freq = true;
            if (!parse_i64(call->args[++i], &v)) return ERROR_NOT_INT;
            if (v < 0 || v > 255) return ERROR_FREQ_RANGE;
            o->access = (uint64_t)v;
        } else {
            return ERROR_SYNTAX;
        }
    }
    return o->replace && o->is_part ? ERROR_SYNTAX : ERROR_NONE;
}

static enum error_code parse_restore_expiry(const struct command_call *call, bool absolute,
                                            int64_t *expires_at_ms)
{
    if (!parse_i64(call->args[2], expires_at_ms)) return ERROR_NOT_INT;
    if (*expires_at_ms < 0) return ERROR_TTL_BELOW;
    if (*expires_at_ms > 0 && !absolute && ckd_add(expires_at_ms, *expires_at_ms, call->now.ms))
        return ERROR_TTL_BELOW;
    return ERROR_NONE;
}

/* Replaces the key with the decoded value. Returns an error if the value is too large. */
static enum error_code store_restored_value(const struct command_call *call,
                                            const struct decoded_payload *u,
                                            enum item_type old_type, int64_t expires_at_ms)
{
    const bool is_expired = expires_at_ms != 0 && expires_at_ms < call_now_for_expiry(call).ms;
    const struct bytes key = call->args[1];
    struct result_set g = result_set_new(call);
    struct item old;

    if (u->type == ITEM_STRING && !is_expired) {
        eval_lookup_key(call, key, &old);
        eval_set_string(call, key, &old, buf_bytes(&u->value), expires_at_ms);
        return ERROR_NONE;
    }
    if (!is_expired) g = (struct result_set){.call = call, .encoded = u->value, .n = u->n_elements};
    const enum error_code error = g.n > 0 && restore_is_small_batch(call, u)
                                      ? restore_small_batch(call, u, old_type)
                                      : bulk_store(&g, key, u->type);
    if (error == ERROR_NONE && g.n > 0 && expires_at_ms != 0)
        eval_set_expiry(call, key, expires_at_ms);
    return error;
}

bool restore_has_element(struct elements *e, uint64_t rank, struct bytes field, struct bytes value)
{
    struct tree_element element;
    struct tree_iter w;
    double score;

    if (type_has_flag(e->type, TYPE_HAS_SCORES))
        return collection_find_score(&e->c, field, &score) && score == score_decode(value.at);
    if (!type_has_flag(e->type, TYPE_HAS_NAMES)) {
        if (rank >= elements_count(e)) return false;
        element = elements_at_rank(e, rank, &w);
        tree_iter_close(&w);
    } else if (!tree_find(&e->c.tree, field, &element)) {
        return false;
    }
    if (element.value.len != value.len) return false;
    e->field.len = 0;
    elements_read_value(e, &element, &e->field);
    return bytes_equal(buf_bytes(&e->field), value);
}

/* Returns the number of elements that RESTORE has added to `e`. A stream in MODE multi has one
 * more element (S2 in multi/crdt_stream.h). */
static uint64_t count_restored_elements(const struct elements *e)
{
    struct tree_element head;

    return elements_count(e) -
           (e->type == ITEM_STREAM && tree_find(&e->c.tree, STREAM_HEAD_FIELD, &head));
}

/* A large collection is restored in several parts. Returns whether `part` is the next
 * part for the collection `e`. `at` is the number of elements in the earlier parts, so
 * `e` must normally have exactly that many. A hash with field TTLs may have fewer,
 * because fields may have expired. For such a hash, the first field of `part` must
 * instead be absent. */
static bool is_next_part(const struct elements *e, const struct decoded_payload *part, uint64_t at)
{
    struct cursor in = cursor_of(buf_bytes(&part->value));
    struct tree_element element;
    struct bytes first;

    if (!part->has_field_ttls) return count_restored_elements(e) == at;
    return elements_count(e) <= at && get_blob(&in, &first) &&
           !tree_find(&e->c.tree, first, &element);
}

static void add_part(struct elements *e, struct decoded_payload *part)
{
    struct cursor in = cursor_of(buf_bytes(&part->value));
    struct bytes field, value;

    if (restore_can_batch(e->call, part)) {
        restore_part_in_batches(e, part);
        return;
    }
    while (get_blob(&in, &field) && get_blob(&in, &value)) {
        if (e->type == ITEM_LIST)
            list_push(e, false, value);
        else
            elements_put_tree_key(e, field, value);
    }
}

/* Returns whether `e` has all elements of `part`, which follows `at` elements. */
static bool has_part(struct elements *e, const struct decoded_payload *part, uint64_t at)
{
    struct cursor in = cursor_of(buf_bytes(&part->value));
    struct bytes field, value;

    while (get_blob(&in, &field) && get_blob(&in, &value))
        if (!data_type_of(e->type)->tree.has_element(e, at++, field, value)) return false;
    return true;
}

/* Adds one part of a large collection that a restore or import sends in several RESTORE
 * calls, and replies OK. A part may be sent twice. If the collection already has the
 * part's elements, nothing changes, and the reply is the collection's number of
 * elements. */
static void restore_part(const struct command_call *call, struct decoded_payload *part, uint64_t at)
{
    struct elements e;

    if (!elements_open(&e, call, call->args[1], part->type)) return;
    if (at > 0 && is_next_part(&e, part, at)) {
        add_part(&e, part);
        reply_ok(call->reply);
    } else if (has_part(&e, part, at)) {
        reply_int(call->reply, (int64_t)count_restored_elements(&e));
    } else {
        eval_reply_error(call, ERROR_BUSYKEY);
    }
    elements_close(&e);
}

/* Returns whether a whole JSON document has a string that is too long for MODE multi. */
static bool has_long_string(const struct decoded_payload *u)
{
    struct cursor in = cursor_of(buf_bytes(&u->value));
    struct bytes field, text;
    struct json_value value;
    struct json_error error;

    if (u->value.len < CRDT_COLLECTION_ELEMENT_MAX / 2 || !get_blob(&in, &field) ||
        !get_blob(&in, &text) || !json_parse_unlimited(&value, text, u->value.mem, &error))
        return false;
    const bool is_long = json_measure(&value.source, &value.root, u->value.mem).has_long_string;
    json_value_free(&value);
    return is_long;
}

/* Checks the limits for the tree elements that a whole JSON document expands to. MODE multi logs
 * each of them separately. */
static enum error_code check_expansion(const struct command_call *call,
                                       const struct decoded_payload *u)
{
    if (call->is_multi_master && has_long_string(u)) return ERROR_MANY_VALUE;
    return bulk_check_limits(call, call->args[1],
                             (struct bulk_size){call->is_multi_master ? u->expanded_elements : 1,
                                                u->expanded_bytes + u->value.len, false});
}

/* Returns whether a part of a JSON document has an element that some server cannot read. */
static bool has_too_new_element(const struct view *view, const struct decoded_payload *u)
{
    struct cursor in = cursor_of(buf_bytes(&u->value));
    struct effect e = {0};

    while (u->type == ITEM_JSON && get_blob(&in, &e.field) && get_blob(&in, &e.value))
        if (json_effect_is_too_new(&e, view->old_feature_level)) return true;
    return false;
}

static enum error_code decode_restore_payload(const struct command_call *call,
                                              struct decoded_payload *u)
{
    if (!dump_footer_is_valid_in_steps(call->args[3], u->value.mem)) return ERROR_DUMP_SUM;
    const enum error_code error = dump_decode_payload(call->args[3], u);
    if (error != ERROR_NONE || u->type == ITEM_STRING) return error;
    /* u->n_elements counts some elements twice, so check only half of it here. The shard checks the
     * exact size later. */
    const enum error_code store_error = eval_check_collection_allowed(call, u->type,
                                                                      u->n_elements / 2);
    if (store_error != ERROR_NONE) return store_error;
    if (u->expanded_elements > 0) return check_expansion(call, u);
    if (has_too_new_element(call->view, u)) return ERROR_NEWER_COMMAND;
    if (call->is_multi_master && u->type == ITEM_STREAM &&
        !call->view->multi_master->has_streams(call->view->ctx))
        return ERROR_STREAM_VERSION;
    if (u->has_field_ttls && !eval_allows_field_ttls(call)) return ERROR_MANY_UPGRADE;
    if (call->view->limits_names && !dump_elements_fit(u, SHORT_NAME_MAX, VALUE_MAX))
        return ERROR_NAME_LONG;
    if (call->is_multi_master &&
        !dump_elements_fit(u, CRDT_COLLECTION_ELEMENT_MAX, CRDT_COLLECTION_ELEMENT_MAX))
        return ERROR_MANY_VALUE;
    return ERROR_NONE;
}

/* Applies IDLETIME or FREQ. As in Redis, an option that does not match the eviction policy
 * is ignored. */
static void restore_idletime_or_freq(const struct command_call *call, struct restore_options *o)
{
    const struct view *view = call->view;

    if ((o->has_idletime || o->has_freq) && view->access_stats != NULL)
        (void)view->access_stats(view->ctx, call->args[1], o->has_freq, true, &o->access);
}

/* Executes RESTORE. Returns ERROR_NONE after replying, or else the error that the caller
 * must reply with. */
static enum error_code execute_restore(const struct command_call *call, struct decoded_payload *u)
{
    int64_t expires_at_ms = 0;
    struct restore_options options;
    struct item old;

    enum error_code error = parse_restore_options(call, &options);
    if (error != ERROR_NONE) return error;
    const bool found = eval_lookup_key(call, call->args[1], &old);
    if (found && !options.replace && !options.is_part) return ERROR_BUSYKEY;
    error = parse_restore_expiry(call, options.absttl, &expires_at_ms);
    if (error == ERROR_NONE) error = decode_restore_payload(call, u);
    if (error != ERROR_NONE) return error;

    if (options.is_part && u->type == ITEM_STRING) return ERROR_DUMP_DATA;
    if (options.at > 0 && u->expanded_elements > 0) return ERROR_DUMP_DATA;
    if (options.is_part && (found || (options.at > 0 && !u->has_field_ttls))) {
        if (old.type != u->type || old.expires_at_ms != expires_at_ms) return ERROR_BUSYKEY;
        error = bulk_check_limits(call, call->args[1],
                                  (struct bulk_size){u->n_elements, u->value.len, false});
        if (error == ERROR_NONE) restore_part(call, u, (uint64_t)options.at);
    } else {
        error = store_restored_value(call, u, found ? old.type : ITEM_NONE, expires_at_ms);
        if (error == ERROR_NONE) reply_ok(call->reply);
    }
    if (error == ERROR_NONE) restore_idletime_or_freq(call, &options);
    return error;
}

void eval_restore(const struct command_call *call)
{
    struct decoded_payload u = {.now = call_now_for_expiry(call), .value = eval_scratch_buf(call)};
    const enum error_code error = execute_restore(call, &u);

    if (u.unsupported[0] != 0)
        reply_errorf(call->reply, "ERR Bad data format: %s", u.unsupported);
    else if (error != ERROR_NONE)
        eval_reply_error(call, error);
    buf_free(&u.value);
}
