/* SPDX-License-Identifier: Apache-2.0 */
/* Restores a key with siblings, which are the concurrently written values that a MODE multi
 * keyspace has kept. Each value is added with VSET. */
#include <stdio.h>

#include "cli/backup/load.h"
#include "cli/load/attempt.h"

struct siblings {
    struct backup_load *backup;
    struct bytes key;
    int64_t deadline_ms;
    uint64_t n;
    /* The buffer `text` holds the key followed by the values. ends[i] is the offset in
     * `text` at which value i ends. */
    size_t *ends;
    struct buf text;
};

static struct bytes sibling_value(const struct siblings *b, uint64_t i)
{
    const size_t from = i == 0 ? b->key.len : b->ends[i - 1];

    return (struct bytes){b->text.at + from, b->ends[i] - from};
}

static bool siblings_read(struct siblings *b)
{
    struct backup_record record, piece;

    for (uint64_t i = 0; i < b->n; i++) {
        if (!load_next_record(b->backup, BACKUP_KEY, &record)) return false;
        if (i == 0) buf_put(&b->text, record.key.at, record.key.len);
        b->key.len = record.key.len;
        b->deadline_ms = record.expires_at_ms;
        buf_put(&b->text, record.value.at, record.value.len);
        for (uint64_t left = record.length - record.value.len; left > 0;) {
            if (!load_next_record(b->backup, BACKUP_PIECE, &piece)) return false;
            buf_put(&b->text, piece.value.at, piece.value.len);
            left -= piece.value.len;
        }
        b->ends[i] = b->text.len;
    }
    b->key.at = b->text.at;
    return true;
}

static bool has_value(const struct value *there, struct bytes value)
{
    for (uint32_t i = 0; i < there->n; i++)
        if (bytes_equal(value_text(value_at(there, i)), value)) return true;
    return false;
}

/* Returns how many of the backup's values for a key (siblings), counted from the first,
 * are already among the key's current values `there`. Returns -1 if the key has a value
 * that the backup lacks. */
static int64_t siblings_present(const struct siblings *b, const struct value *there)
{
    uint64_t first = 0;
    uint32_t known = 0;

    for (uint64_t i = 0; i < b->n; i++)
        known += has_value(there, sibling_value(b, i));
    while (first < b->n && has_value(there, sibling_value(b, first)))
        first++;
    return known < there->n ? -1 : (int64_t)first;
}

/* Handles an error from writing a key's concurrent values (siblings). Clients may create
 * at most 100 siblings, but a backed-up key can have more after several servers' writes
 * were merged. The ERR reply for exceeding the limit counts as a conflict and does not
 * stop the restore. */
static enum try_result siblings_refused(struct load *l, const struct value *reply,
                                        const struct siblings *b)
{
    char text[LOAD_KEY_TEXT];

    if (!is_code(reply, "ERR")) return load_refused(l, reply, b->key);
    progress_hide(l->progress);
    fprintf(stderr, "sennit: key '%s': not all of its %llu sibling values were restored: %.*s\n",
            load_key_text(b->key, text), (unsigned long long)b->n, (int)reply->text.len,
            (const char *)reply->text.at);
    l->tally->conflicts++;
    return TRY_DONE;
}

/* Writes a key's concurrent values (siblings) from index `first` onwards, then sets the
 * TTL. The original order is kept, so that the value that was the latest in the backup is
 * the latest again. */
static enum try_result siblings_add(struct load *l, const struct siblings *b, uint64_t first)
{
    struct reply out = load_commands(l);
    const struct value *reply;
    enum try_result result = TRY_DONE;
    bool whole = true;

    for (uint64_t i = first; i < b->n; i++) {
        const bool replaces = i == 0 && l->overwrite;
        reply_array(&out, replaces ? 3 : 4);
        reply_bulk(&out, replaces ? BYTES_OF("SET") : BYTES_OF("VSET"));
        reply_bulk(&out, b->key);
        /* VSET replaces the values that its context argument names. The context is empty,
         * so the value is added beside the existing ones. */
        if (!replaces) reply_bulk(&out, BYTES_OF(""));
        reply_bulk(&out, sibling_value(b, i));
    }
    reply_array(&out, b->deadline_ms != 0 ? 3 : 2);
    reply_bulk(&out, b->deadline_ms != 0 ? BYTES_OF("PEXPIREAT") : BYTES_OF("PERSIST"));
    reply_bulk(&out, b->key);
    if (b->deadline_ms != 0) reply_bulk_int(&out, b->deadline_ms);
    load_send_commands(l);
    for (uint64_t i = first; i <= b->n; i++) {
        reply = load_receive(l);
        if (reply == NULL) return TRY_AGAIN;
        if (reply->kind != VALUE_ERROR || !whole) continue;
        whole = false;
        result = siblings_refused(l, reply, b);
    }
    if (whole) load_count(l, &l->tally->set, b->deadline_ms != 0);
    return result;
}

/* Restores only the latest of a key's concurrent values (siblings), because the target
 * keyspace keeps one value per key. */
static enum try_result siblings_set_latest(struct load *l, const struct siblings *b)
{
    const struct load_key key = {.name = b->key,
                                 .type = ITEM_STRING,
                                 .expiry_ms = b->deadline_ms,
                                 .strict = b->backup->strict};
    char text[LOAD_KEY_TEXT];

    if (!b->backup->told_latest) {
        progress_hide(l->progress);
        fprintf(stderr,
                "sennit: key '%s' has %llu sibling values, but its keyspace keeps only "
                "one; restoring the latest value of this key and of all other keys with "
                "siblings\n",
                load_key_text(b->key, text), (unsigned long long)b->n);
    }
    b->backup->told_latest = true;
    return load_small(l, &key, sibling_value(b, b->n - 1)) ? TRY_DONE : TRY_FAILED;
}

static enum try_result siblings_set(struct load *l, const struct siblings *b)
{
    struct reply out = load_commands(l);
    const struct value *reply;

    load_put_query(&out, "PEXPIRETIME", b->key);
    load_put_query(&out, "VGET", b->key);
    load_send_commands(l);
    reply = load_receive(l);
    if (reply == NULL) return TRY_AGAIN;
    const bool same_time = load_says_expiry(reply, b->deadline_ms);
    reply = load_receive(l);
    if (reply == NULL) return TRY_AGAIN;
    if (is_code(reply, "MODE")) return siblings_set_latest(l, b);
    if (reply->kind == VALUE_ERROR) return load_refused(l, reply, b->key);
    const int64_t common = siblings_present(b, value_at(reply, 1));
    if (l->overwrite) return siblings_add(l, b, 0);
    if (common < 0 || ((uint64_t)common == b->n && !same_time))
        load_count_conflict(l, b->key);
    else if ((uint64_t)common == b->n)
        load_count(l, &l->tally->there, b->deadline_ms != 0);
    else
        return siblings_add(l, b, (uint64_t)common);
    return TRY_DONE;
}

bool load_siblings(struct backup_load *backup, uint64_t n)
{
    struct load *l = &backup->load;
    struct siblings b = {.backup = backup,
                         .n = n,
                         .ends = mem_alloc(l->mem, n * sizeof *b.ends),
                         .text = buf_new(l->mem)};
    enum try_result result = TRY_FAILED;

    if (load_flush(l) && siblings_read(&b)) {
        if (load_is_expired(l, b.deadline_ms)) {
            l->tally->expired++;
            result = TRY_DONE;
        }
        while (result != TRY_DONE) {
            result = siblings_set(l, &b);
            if (result == TRY_FAILED || (result == TRY_AGAIN && !load_wait(l))) break;
        }
    }
    buf_free(&b.text);
    mem_free(l->mem, b.ends, n * sizeof *b.ends);
    return result == TRY_DONE;
}
