/* SPDX-License-Identifier: Apache-2.0 */
/* Loads long strings and the parts of large collections, one command at a time. A value is
 * streamed from its file, and is read again for each attempt and for a comparison. */
#include "cli/load/attempt.h"

struct large {
    struct load *load;
    const struct load_key *key;
    const struct load_value *value;
    uint64_t before; /* For a part: the number of elements in the earlier parts. */
    /* The state of a comparison. */
    uint64_t offset;
    bool is_same;
    enum try_result result;
};

static bool read_value(struct large *v, load_take_piece *take)
{
    if (v->value->read != NULL) return v->value->read(v->value->source, take, v);
    take(v, v->value->whole);
    return true;
}

static bool send_piece(void *context, struct bytes piece)
{
    const struct large *v = context;

    return load_send(v->load, piece);
}

/* Sends the SET or RESTORE. Sets *reply if the result is TRY_DONE. */
static enum try_result write_value(struct large *v, int64_t at, const struct value **reply)
{
    struct load *l = v->load;
    struct reply out = load_commands(l);

    load_put_write_begin(l, &out, v->key, at);
    buf_putf(&l->commands, "$%llu\r\n", (unsigned long long)v->value->length);
    load_send_commands(l);
    /* The server discards a command whose end never arrives. */
    if (!read_value(v, send_piece) || !load_may_send(l)) return TRY_FAILED;
    out = load_commands(l);
    buf_put(&l->commands, "\r\n", 2);
    load_put_write_end(l, &out, v->key, at);
    load_send_commands(l);
    *reply = load_receive(l);
    if (*reply == NULL) return TRY_AGAIN;
    if ((*reply)->kind != VALUE_ERROR || load_says_exists(*reply)) return TRY_DONE;
    return load_refused(l, *reply, v->key->name);
}

/* Sends a query about the key. Sets *reply if the result is TRY_DONE. */
static enum try_result query(struct large *v, const struct value **reply)
{
    load_send_commands(v->load);
    *reply = load_receive(v->load);
    if (*reply == NULL) return TRY_AGAIN;
    if ((*reply)->kind != VALUE_ERROR || is_code(*reply, "WRONGTYPE")) return TRY_DONE;
    return load_refused(v->load, *reply, v->key->name);
}

/* Sets *exists, and sets v->is_same if the key has the right TTL. */
static enum try_result look_up(struct large *v, bool *exists)
{
    struct reply out = load_commands(v->load);
    const struct value *reply;

    load_put_query(&out, "PEXPIRETIME", v->key->name);
    const enum try_result result = query(v, &reply);
    if (result != TRY_DONE) return result;
    *exists = !load_says_missing(reply);
    if (!*exists && v->load->compares_only) *v->key->missing_size += v->key->size;
    v->is_same = load_says_expiry(reply, v->key->expiry_ms);
    return TRY_DONE;
}

/* ---- strings ---- */

static bool compare_piece(void *context, struct bytes piece)
{
    struct large *v = context;
    struct reply out = load_commands(v->load);
    const struct value *reply;
    /* One more byte reveals an existing string that is longer. */
    const bool is_last = v->offset + piece.len == v->value->length;

    load_put_range(&out, v->key->name, v->offset, piece.len + is_last);
    v->offset += piece.len;
    v->result = query(v, &reply);
    if (v->result != TRY_DONE) return false;
    v->is_same = reply->kind == VALUE_BULK && bytes_equal(reply->text, piece);
    return v->is_same;
}

/* Counts a key that differs. The key may have expired during the comparison. */
static void count_difference(struct load *l, const struct load_key *key)
{
    if (load_is_expired(l, key->expiry_ms))
        load_count(l, &l->tally->expired, true);
    else
        load_count_conflict(l, key->name);
}

static enum try_result compare_string(struct large *v)
{
    struct load *l = v->load;

    v->offset = 0;
    v->result = TRY_DONE;
    if (v->is_same && !read_value(v, compare_piece)) return TRY_FAILED;
    if (v->result != TRY_DONE) return v->result;
    if (v->is_same)
        load_count(l, &l->tally->there, v->key->expiry_ms != 0);
    else
        count_difference(l, v->key);
    return TRY_DONE;
}

/* Looks the key up first, because that costs little beside sending the value. */
static enum try_result try_string(struct large *v)
{
    struct load *l = v->load;
    const struct value *reply;
    bool exists = false;
    enum try_result result = l->overwrite ? TRY_DONE : look_up(v, &exists);

    if (result != TRY_DONE) return result;
    if (exists) return compare_string(v);
    if (!l->compares_only) {
        result = write_value(v, LOAD_WHOLE, &reply);
        if (result != TRY_DONE) return result;
        if (load_says_exists(reply)) return TRY_AGAIN;
    }
    load_count(l, &l->tally->set, v->key->expiry_ms != 0);
    return TRY_DONE;
}

/* ---- parts of collections ---- */

/* Counts the collection under `counter`. A collection counts as one key from its first part
 * on, and moves to another counter if a later part has a different result. */
static void recount(struct load *l, const struct load_key *key, uint64_t *counter)
{
    const bool may_expire = key->expiry_ms != 0 || key->has_field_ttls;

    if (l->counted != NULL) {
        --*l->counted;
        l->tally->plain -= !may_expire;
    }
    l->counted = counter;
    if (counter != NULL)
        load_count(l, counter, may_expire);
    else
        count_difference(l, key);
}

/* Decides, without writing, whether the server would add this part or compare it. Sets
 * *adds if the server might add the part. */
static enum try_result would_add(struct large *v, bool *adds)
{
    bool exists = false;

    *adds = v->before >= v->load->existing;
    if (v->before > 0) return TRY_DONE;
    const enum try_result result = look_up(v, &exists);
    *adds = !exists;
    return result;
}

static enum try_result try_part(struct large *v)
{
    struct load *l = v->load;
    const bool replaces = v->before == 0 && l->overwrite;
    const struct value *reply;
    bool adds = false;
    enum try_result result = l->compares_only ? would_add(v, &adds) : TRY_DONE;

    if (result != TRY_DONE) return result;
    if (adds) {
        recount(l, v->key, &l->tally->set);
        l->counted = NULL;
        return TRY_DONE;
    }
    result = write_value(v, replaces ? LOAD_WHOLE : (int64_t)v->before, &reply);
    if (result != TRY_DONE) return result;
    /* An integer is the size of a collection that already has this part. */
    const bool had_part = reply->kind == VALUE_INTEGER;
    l->existing = had_part ? (uint64_t)reply->integer : 0;
    if (load_says_exists(reply) || l->existing > v->key->elements)
        recount(l, v->key, NULL);
    else if (had_part && l->counted != &l->tally->set)
        recount(l, v->key, &l->tally->there);
    else
        recount(l, v->key, &l->tally->set);
    /* Fields expire, so the size of such a hash does not tell which parts it has. */
    if (l->compares_only && v->key->has_field_ttls) l->counted = NULL;
    return TRY_DONE;
}

static bool run(struct large *v, enum try_result (*attempt)(struct large *v))
{
    enum try_result result;

    if (!load_flush(v->load)) return false;
    do {
        result = attempt(v);
    } while (result == TRY_AGAIN && load_wait(v->load));
    return result == TRY_DONE;
}

bool load_string(struct load *l, const struct load_key *key, const struct load_value *value)
{
    return run(&(struct large){.load = l, .key = key, .value = value}, try_string);
}

bool load_part(struct load *l, const struct load_key *key, uint64_t before,
               const struct load_value *value)
{
    if (before == 0) l->counted = NULL;
    return run(&(struct large){.load = l, .key = key, .value = value, .before = before}, try_part);
}
