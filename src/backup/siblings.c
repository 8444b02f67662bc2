/* SPDX-License-Identifier: Apache-2.0 */
/* Restores a key with siblings, which are the concurrently written values that a MODE multi
 * keyspace has kept. Each value is added with VSET. The values are strings, or the DUMP payloads of
 * whole JSON documents. */

#include "data/multi/siblings.h"
#include "backup/key_loader/attempt.h"
#include "backup/load.h"
#include "data/json/rdb/rdb.h"
#include "libclient/report.h"

struct key_siblings {
    struct backup_loader *backup;
    struct bytes key;
    enum item_type type;
    int64_t expires_at_ms;
    uint64_t n;         /* The number of siblings to restore. */
    uint64_t n_removed; /* The number of older siblings in `text` that are too large to restore. */
    /* The buffer `text` holds the key followed by the values. ends[i] is the offset in
     * `text` at which value i ends. */
    size_t *ends;
    struct buf text;
};

static struct bytes sibling_value(const struct key_siblings *b, uint64_t i)
{
    const uint64_t at = b->n_removed + i;
    const size_t from = at == 0 ? b->key.len : b->ends[at - 1];

    return (struct bytes){b->text.at + from, b->ends[at] - from};
}

/* Returns a sibling as VGET and VSET have it. VSET refuses the result for a malformed payload. */
static struct bytes sibling_text(const struct key_siblings *b, uint64_t i)
{
    const struct bytes value = sibling_value(b, i);
    struct bytes text;

    return b->type == ITEM_JSON && json_rdb_payload_text(value, &text) ? text : value;
}

static bool read_siblings(struct key_siblings *b)
{
    struct backup_record record, piece;

    for (uint64_t i = 0; i < b->n; i++) {
        if (!backup_load_next_record(b->backup, BACKUP_KEY, &record)) return false;
        if (i == 0) buf_put(&b->text, record.key.at, record.key.len);
        b->key.len = record.key.len;
        b->type = record.type;
        b->expires_at_ms = backup_load_expiry_ms(b->backup, record.expires_at_ms);
        buf_put(&b->text, record.value.at, record.value.len);
        for (uint64_t left = record.length - record.value.len; left > 0;) {
            if (!backup_load_next_record(b->backup, BACKUP_PIECE, &piece)) return false;
            buf_put(&b->text, piece.value.at, piece.value.len);
            left -= piece.value.len;
        }
        b->ends[i] = b->text.len;
    }
    buf_reserve(&b->text, 1); /* The key and all values may be empty. */
    b->key.at = b->text.at;
    return true;
}

/* Removes the oldest siblings until VSET accepts the rest, so that the latest value is restored.
 * Concurrent writes on several replicas can leave more. */
static void remove_excess_siblings(struct key_siblings *b)
{
    uint64_t first = b->n - 1, bytes = sibling_size(sibling_value(b, first).len);

    while (first > 0 && (bytes += sibling_size(sibling_value(b, first - 1).len)) <= VALUE_MAX)
        first--;
    b->n_removed = first;
    b->n -= first;
}

static bool contains_value(const struct resp_value *existing, struct bytes value)
{
    FOR_ELEMENTS (element, existing)
        if (bytes_equal(value_text(element), value)) return true;
    return false;
}

/* Returns how many of the backup's siblings, counted from the first, are already among the key's
 * current values `existing`. Returns -1 if the key has a value that is not in the backup. */
static int64_t count_restored_siblings(const struct key_siblings *b,
                                       const struct resp_value *existing)
{
    uint64_t first = 0;
    uint32_t known = 0;

    for (uint64_t i = 0; i < b->n; i++)
        known += contains_value(existing, sibling_text(b, i));
    while (first < b->n && contains_value(existing, sibling_text(b, first)))
        first++;
    return known < existing->n ? -1 : (int64_t)first;
}

/* Handles an error from writing a key's concurrent values (siblings). Clients may create
 * at most 100 siblings, but a backed-up key can have more after several servers' writes
 * were merged. The ERR reply for exceeding the limit counts as a conflict and does not
 * stop the restore. */
static enum attempt_result handle_sibling_error(struct key_loader *l,
                                                const struct resp_value *reply,
                                                const struct key_siblings *b)
{
    char text[LOAD_KEY_TEXT_MAX];

    if (!has_error_code(reply, "ERR")) return load_handle_error_reply(l, reply, b->key);
    print_note("key '%s': not all of its %llu sibling values were restored: %.*s",
               load_format_key(b->key, text), (unsigned long long)b->n, BYTES_ARGS(reply->text));
    l->counts->conflicts++;
    return ATTEMPT_DONE;
}

static void report_removed_siblings(struct key_loader *l, const struct key_siblings *b)
{
    char text[LOAD_KEY_TEXT_MAX];

    print_note("key '%s': only the latest %llu of its %llu sibling values were restored: a restore "
               "writes at most 512 MB per key",
               load_format_key(b->key, text), (unsigned long long)b->n,
               (unsigned long long)b->n + b->n_removed);
    l->counts->conflicts++;
}

/* Appends the command that replaces the key with its first sibling. */
static void encode_replacement(struct reply *out, const struct key_siblings *b)
{
    if (b->type == ITEM_JSON)
        resp_encode_command(out->out, WORDS(BYTES_OF("RESTORE"), b->key, BYTES_OF("0"),
                                            sibling_value(b, 0), BYTES_OF("REPLACE")));
    else
        resp_encode_command(out->out, WORDS(BYTES_OF("SET"), b->key, sibling_value(b, 0)));
}

/* VSET replaces the values that its context argument names. The context is empty, so the value
 * becomes a sibling of the existing ones. */
static void encode_vset(struct reply *out, const struct key_siblings *b, uint64_t i)
{
    const struct bytes args[] = {BYTES_OF("VSET"), b->key, BYTES_OF(""), sibling_text(b, i),
                                 BYTES_OF("$")};

    resp_encode_command(out->out, args, b->type == ITEM_JSON ? 5 : 4);
}

static void encode_vget(struct reply *out, const struct key_siblings *b)
{
    const struct bytes args[] = {BYTES_OF("VGET"), b->key, BYTES_OF("$")};

    resp_encode_command(out->out, args, b->type == ITEM_JSON ? 3 : 2);
}

/* Writes a key's concurrent values (siblings) from index `first` onwards, then sets the
 * TTL. The original order is kept, so that the value that was the latest in the backup is
 * the latest again. */
static enum attempt_result write_siblings(struct key_loader *l, const struct key_siblings *b,
                                          uint64_t first)
{
    struct reply out = load_reset_commands(l);
    const struct resp_value *reply;
    enum attempt_result result = ATTEMPT_DONE;
    bool all_succeeded = true;

    for (uint64_t i = first; i < b->n; i++)
        if (i == 0 && (l->overwrite || b->type == ITEM_JSON)) /* VSET creates no document. */
            encode_replacement(&out, b);
        else
            encode_vset(&out, b, i);
    reply_array(&out, b->expires_at_ms != 0 ? 3 : 2);
    reply_bulk(&out, b->expires_at_ms != 0 ? BYTES_OF("PEXPIREAT") : BYTES_OF("PERSIST"));
    reply_bulk(&out, b->key);
    if (b->expires_at_ms != 0) reply_bulk_int(&out, b->expires_at_ms);
    load_send_commands(l);
    for (uint64_t i = first; i <= b->n; i++) {
        reply = load_receive(l);
        if (reply == NULL) return ATTEMPT_RETRY;
        if (reply->kind != VALUE_ERROR || !all_succeeded) continue;
        all_succeeded = false;
        result = handle_sibling_error(l, reply, b);
    }
    if (all_succeeded && b->n_removed > 0)
        report_removed_siblings(l, b);
    else if (all_succeeded)
        load_count_key(l, &l->counts->written, b->expires_at_ms != 0);
    return result;
}

/* Restores only the latest of a key's concurrent values (siblings), because the target
 * keyspace keeps one value per key. */
static enum attempt_result restore_latest_sibling(struct key_loader *l,
                                                  const struct key_siblings *b)
{
    const struct load_key key = {.name = b->key,
                                 .type = b->type,
                                 .elements = sibling_value(b, b->n - 1).len,
                                 .expiry_ms = b->expires_at_ms,
                                 .is_strict = b->backup->strict};
    char text[LOAD_KEY_TEXT_MAX];

    if (!b->backup->has_warned_of_siblings) {
        print_note("key '%s' has %llu sibling values, but its keyspace keeps only one; restoring "
                   "the latest value of this key and of all other keys with siblings",
                   load_format_key(b->key, text), (unsigned long long)b->n);
    }
    b->backup->has_warned_of_siblings = true;
    return load_small_value(l, &key, sibling_value(b, b->n - 1)) ? ATTEMPT_DONE : ATTEMPT_FAILED;
}

static enum attempt_result try_restore_siblings(struct key_loader *l, const struct key_siblings *b)
{
    struct reply out = load_reset_commands(l);
    const struct resp_value *reply;

    if (b->type == ITEM_JSON && !b->backup->has_whole_documents)
        return restore_latest_sibling(l, b);
    load_encode_key_command(&out, "PEXPIRETIME", b->key);
    encode_vget(&out, b);
    load_send_commands(l);
    reply = load_receive(l);
    if (reply == NULL) return ATTEMPT_RETRY;
    const bool has_same_expiry = load_reply_matches_expiry(reply, b->expires_at_ms);
    const bool is_missing = load_reply_is_key_missing(reply);
    reply = load_receive(l);
    if (reply == NULL) return ATTEMPT_RETRY;
    if (has_error_code(reply, "MODE")) return restore_latest_sibling(l, b);
    /* VGET replies ERR if the siblings are too large for one reply, or the document is missing. */
    const bool is_replaceable = has_error_code(reply, "ERR") && (l->overwrite || is_missing);
    const bool has_other_type = has_error_code(reply, "WRONGTYPE");
    if (reply->kind == VALUE_ERROR && !is_replaceable && !has_other_type)
        return load_handle_error_reply(l, reply, b->key);
    if (l->overwrite || is_replaceable) return write_siblings(l, b, 0);
    const int64_t n_restored = has_other_type
                                   ? -1
                                   : count_restored_siblings(b, value_array_at(reply, 1));
    if (n_restored < 0 || ((uint64_t)n_restored == b->n && !has_same_expiry))
        load_count_conflict(l, b->key);
    else if ((uint64_t)n_restored == b->n)
        load_count_key(l, &l->counts->identical, b->expires_at_ms != 0);
    else
        return write_siblings(l, b, (uint64_t)n_restored);
    return ATTEMPT_DONE;
}

static bool reserve_space(const struct key_siblings *b)
{
    struct backup_loader *backup = b->backup;
    struct key_shape shape = {.type = ITEM_STRING, .string_bytes = b->text.len};

    /* A document's siblings count like the parts of one document. */
    for (uint64_t i = 0; b->type == ITEM_JSON && i < b->n; i++) {
        const struct bytes payload = sibling_value(b, i);
        const struct backup_record r = {
            .type = b->type, .key = b->key, .length = payload.len, .value = payload};

        backup_key_add_record(&shape, backup->load.mem, &r, (struct backup_key_part){i, b->n});
    }
    const struct load_key key = {
        .name = b->key, .type = b->type, .size = admission_key_bytes(&shape, MODE_MULTI)};
    return capacity_reserve(backup->limits, backup->capacity, &backup->load, &key, 0);
}

bool backup_load_siblings(struct backup_loader *backup, uint64_t n)
{
    struct key_loader *l = &backup->load;
    struct key_siblings b = {.backup = backup,
                             .n = n,
                             .ends = mem_alloc(l->mem, n * sizeof *b.ends),
                             .text = buf_new(l->mem)};
    enum attempt_result result = ATTEMPT_FAILED;

    const bool is_read = load_flush(l) && read_siblings(&b);
    if (is_read && !backup_load_wants_key(backup, b.key)) {
        result = ATTEMPT_DONE;
    } else if (is_read && reserve_space(&b)) {
        remove_excess_siblings(&b);
        if (load_is_expired(l, b.expires_at_ms)) {
            l->counts->expired++;
            result = ATTEMPT_DONE;
        }
        while (result != ATTEMPT_DONE) {
            result = try_restore_siblings(l, &b);
            if (result == ATTEMPT_FAILED || (result == ATTEMPT_RETRY && !load_wait_before_retry(l)))
                break;
        }
    }
    buf_free(&b.text);
    mem_free(l->mem, b.ends, n * sizeof *b.ends);
    return result == ATTEMPT_DONE;
}
