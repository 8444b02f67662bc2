/* SPDX-License-Identifier: Apache-2.0 */
/* Loads long strings and the parts of large collections, one command at a time. A value is
 * streamed from its file, and is read again for each attempt and for a comparison. */
#include "backup/key_loader/attempt.h"

struct large_value {
    struct key_loader *load;
    const struct load_key *key;
    const struct load_value *value;
    uint64_t element_offset; /* For a part: the number of elements in the earlier parts. */
    /* The progress of comparing the value with the existing key's value. */
    uint64_t offset;
    bool is_same;
    enum attempt_result result;
};

static bool stream_value(struct large_value *v, load_chunk_fn *on_chunk)
{
    if (v->value->read != NULL) return v->value->read(v->value->source, on_chunk, v);
    on_chunk(v, v->value->bytes);
    return true;
}

static bool send_chunk(void *context, struct bytes chunk)
{
    const struct large_value *v = context;

    return load_send(v->load, chunk);
}

/* Sends the SET or RESTORE. Sets *reply if the result is ATTEMPT_DONE. */
static enum attempt_result write_value(struct large_value *v, int64_t element_offset,
                                       const struct resp_value **reply)
{
    struct key_loader *l = v->load;
    struct reply out = load_reset_commands(l);

    load_encode_write_prefix(l, &out, v->key, element_offset);
    buf_putf(&l->commands, "$%llu\r\n", (unsigned long long)v->value->length);
    load_send_commands(l);
    /* The server discards a command whose end never arrives. */
    if (!stream_value(v, send_chunk) || !load_check_before_send(l)) return ATTEMPT_FAILED;
    out = load_reset_commands(l);
    buf_put(&l->commands, "\r\n", 2);
    load_encode_write_suffix(l, &out, v->key, element_offset);
    load_send_commands(l);
    *reply = load_receive(l);
    if (*reply == NULL) return ATTEMPT_RETRY;
    if ((*reply)->kind != VALUE_ERROR || load_reply_is_key_exists(*reply)) return ATTEMPT_DONE;
    return load_handle_error_reply(l, *reply, v->key->name);
}

/* Sends a query about the key. Sets *reply if the result is ATTEMPT_DONE. */
static enum attempt_result send_key_query(struct large_value *v, const struct resp_value **reply)
{
    load_send_commands(v->load);
    *reply = load_receive(v->load);
    if (*reply == NULL) return ATTEMPT_RETRY;
    if ((*reply)->kind != VALUE_ERROR || has_error_code(*reply, "WRONGTYPE")) return ATTEMPT_DONE;
    return load_handle_error_reply(v->load, *reply, v->key->name);
}

/* Sets *exists, and sets v->is_same if the key has the right TTL. */
static enum attempt_result look_up_key(struct large_value *v, bool *exists)
{
    struct reply out = load_reset_commands(v->load);
    const struct resp_value *reply;

    load_encode_key_command(&out, "PEXPIRETIME", v->key->name);
    const enum attempt_result result = send_key_query(v, &reply);
    if (result != ATTEMPT_DONE) return result;
    *exists = !load_reply_is_key_missing(reply);
    if (!*exists && v->load->compare_only) *v->key->missing_size += v->key->size;
    v->is_same = load_reply_matches_expiry(reply, v->key->expiry_ms);
    return ATTEMPT_DONE;
}

/* ---- strings ---- */

static bool compare_chunk(void *context, struct bytes chunk)
{
    struct large_value *v = context;
    struct reply out = load_reset_commands(v->load);
    const struct resp_value *reply;
    /* With the last chunk, request one extra byte to detect whether the existing string is
     * longer. */
    const bool is_last = v->offset + chunk.len == v->value->length;

    load_encode_getrange(&out, v->key->name, v->offset, chunk.len + is_last);
    v->offset += chunk.len;
    v->result = send_key_query(v, &reply);
    if (v->result != ATTEMPT_DONE) return false;
    v->is_same = reply->kind == VALUE_BULK && bytes_equal(reply->text, chunk);
    return v->is_same;
}

/* Counts a key that differs from the existing key as a conflict, or as expired if its TTL ran out
 * during the comparison. */
static void count_differing_key(struct key_loader *l, const struct load_key *key)
{
    if (load_is_expired(l, key->expiry_ms))
        load_count_key(l, &l->counts->expired, true);
    else
        load_count_conflict(l, key->name);
}

static enum attempt_result compare_string(struct large_value *v)
{
    struct key_loader *l = v->load;

    v->offset = 0;
    v->result = ATTEMPT_DONE;
    if (v->is_same && !stream_value(v, compare_chunk)) return ATTEMPT_FAILED;
    if (v->result != ATTEMPT_DONE) return v->result;
    if (v->is_same)
        load_count_key(l, &l->counts->identical, v->key->expiry_ms != 0);
    else
        count_differing_key(l, v->key);
    return ATTEMPT_DONE;
}

/* Looks the key up first, because that costs little compared with sending the value. */
static enum attempt_result try_load_string(struct large_value *v)
{
    struct key_loader *l = v->load;
    const struct resp_value *reply;
    bool exists = false;
    enum attempt_result result = l->overwrite ? ATTEMPT_DONE : look_up_key(v, &exists);

    if (result != ATTEMPT_DONE) return result;
    if (exists) return compare_string(v);
    if (!l->compare_only) {
        result = write_value(v, LOAD_ENTIRE_VALUE, &reply);
        if (result != ATTEMPT_DONE) return result;
        if (load_reply_is_key_exists(reply)) return ATTEMPT_RETRY;
    }
    load_count_key(l, &l->counts->written, v->key->expiry_ms != 0);
    return ATTEMPT_DONE;
}

/* ---- parts of collections ---- */

/* Counts the collection under `counter`. A collection counts as one key from its first part
 * on, and moves to another counter if a later part has a different result. */
static void recount_collection(struct key_loader *l, const struct load_key *key, uint64_t *counter)
{
    const bool may_expire = key->expiry_ms != 0 || key->has_field_ttls;

    if (l->collection_counter != NULL) {
        --*l->collection_counter;
        l->counts->without_ttl -= !may_expire;
    }
    l->collection_counter = counter;
    if (counter != NULL)
        load_count_key(l, counter, may_expire);
    else
        count_differing_key(l, key);
}

/* Decides, without writing, whether the server would add this part or compare it. Sets
 * *adds if the server might add the part. */
static enum attempt_result would_add_part(struct large_value *v, bool *adds)
{
    bool exists = false;

    *adds = v->element_offset >= v->load->existing_elements;
    if (v->element_offset > 0) return ATTEMPT_DONE;
    const enum attempt_result result = look_up_key(v, &exists);
    *adds = !exists;
    return result;
}

static enum attempt_result try_load_part(struct large_value *v)
{
    struct key_loader *l = v->load;
    const bool replaces = v->element_offset == 0 && l->overwrite;
    const struct resp_value *reply;
    bool adds = false;
    enum attempt_result result = l->compare_only ? would_add_part(v, &adds) : ATTEMPT_DONE;

    if (result != ATTEMPT_DONE) return result;
    if (adds) {
        recount_collection(l, v->key, &l->counts->written);
        l->collection_counter = NULL;
        return ATTEMPT_DONE;
    }
    result = write_value(v, replaces ? LOAD_ENTIRE_VALUE : (int64_t)v->element_offset, &reply);
    if (result != ATTEMPT_DONE) return result;
    /* An integer reply means that the existing collection already has this part, and is that
     * collection's size. */
    const bool had_part = reply->kind == VALUE_INTEGER;
    l->existing_elements = had_part ? (uint64_t)reply->integer : 0;
    if (load_reply_is_key_exists(reply) || l->existing_elements > v->key->elements)
        recount_collection(l, v->key, NULL);
    else if (had_part && l->collection_counter != &l->counts->written)
        recount_collection(l, v->key, &l->counts->identical);
    else
        recount_collection(l, v->key, &l->counts->written);
    /* Skip the remaining parts of a hash with field TTLs. Fields may have expired, so the hash's
     * size does not show which parts the hash has. */
    if (l->compare_only && v->key->has_field_ttls) l->collection_counter = NULL;
    return ATTEMPT_DONE;
}

static bool run_with_retries(struct large_value *v,
                             enum attempt_result (*attempt)(struct large_value *v))
{
    enum attempt_result result;

    if (!load_flush(v->load)) return false;
    do {
        result = attempt(v);
    } while (result == ATTEMPT_RETRY && load_wait_before_retry(v->load));
    return result == ATTEMPT_DONE;
}

bool load_large_string(struct key_loader *l, const struct load_key *key,
                       const struct load_value *value)
{
    return run_with_retries(&(struct large_value){.load = l, .key = key, .value = value},
                            try_load_string);
}

bool load_part_and_wait(struct key_loader *l, const struct load_key *key, uint64_t element_offset,
                        const struct load_value *value)
{
    if (element_offset == 0) l->collection_counter = NULL;
    return run_with_retries(
        &(struct large_value){
            .load = l, .key = key, .value = value, .element_offset = element_offset},
        try_load_part);
}
