/* SPDX-License-Identifier: Apache-2.0 */
/* Loads the keys of a backup into a cluster: batches of small keys, streamed large
 * values, and sibling values. load.h explains why every step can be retried. */
#include "cli/backup/load.h"

#include <stdio.h>
#include <string.h>

#include "base/text.h"

enum {
    /* Maximum number of keys that are restored in one pipeline. The number is large, so
     * that many writes share each sync of the server's log. */
    BATCH_KEYS = 10000,
    BATCH_BYTES = 4 << 20,
    PAUSE_MS = 200,
    NAMED_MAX = 5,
};

/* The properties of a key that determine how it is restored: a string by SET, a
 * collection by RESTORE, and a large collection by one RESTORE per part. */
struct key_info {
    enum item_type type;
    int64_t deadline_ms;
    struct backup_key_part part;
};

/* One key in a batch. The key and value are stored in the batch's `text` buffer. */
struct item {
    size_t key_at, key_len, value_at, value_len;
    struct key_info info;
    /* How far this key has been restored. UNSET: the key must be written. IS_THERE: the
     * key may already exist in the cluster, and must be compared with the backup.
     * LOOKS_SAME: the existing key's length and TTL match the backup, and the value is
     * compared next. IS_DONE: nothing is left to do. */
    enum { UNSET = 0, IS_THERE, LOOKS_SAME, IS_DONE } state;
};

struct load_batch {
    struct buf text, commands;
    struct item items[BATCH_KEYS];
    uint32_t n;
};

enum try_result { TRY_DONE = 1, TRY_AGAIN, TRY_FAILED };

/* ---- reporting and counting ---- */

const char *load_key_text(struct bytes key, char text[LOAD_KEY_TEXT])
{
    size_t len = 0;

    for (size_t i = 0; i < key.len && i < LOAD_KEY_SHOWN; i++) {
        const uint8_t c = key.at[i];
        if (c >= ' ' && c < 0x7f && c != '\\')
            text[len++] = (char)c;
        else
            len += (size_t)snprintf(text + len, 5, "\\x%02x", c);
    }
    snprintf(text + len, 4, "%s", key.len > LOAD_KEY_SHOWN ? "..." : "");
    return text;
}

static bool fail(struct load *l, const char *text)
{
    progress_hide(l->progress);
    problem("%s", text);
    return false;
}

static void count(struct load *l, uint64_t *kind, int64_t deadline_ms)
{
    ++*kind;
    if (deadline_ms == 0) l->tally->plain++;
    l->moved_ms = clock_ms();
}

static void conflict(struct load *l, struct bytes key)
{
    char text[LOAD_KEY_TEXT];

    l->tally->conflicts++;
    l->moved_ms = clock_ms();
    if (l->named++ >= NAMED_MAX) return;
    progress_hide(l->progress);
    fprintf(stderr,
            "sennit: key '%s' already exists with a different value or TTL, and was left "
            "unchanged%s\n",
            load_key_text(key, text),
            l->named == NAMED_MAX ? " (further conflicts are only counted)" : "");
}

/* ---- errors and retries ---- */

/* Pauses before a retry, and reconnects if necessary. Prints an error and returns false
 * if there was no progress for LOAD_TRY_MS. */
static bool wait_before_retry(struct load *l)
{
    do {
        if (clock_ms() - l->moved_ms >= LOAD_TRY_MS) {
            progress_hide(l->progress);
            problem("no progress for %d s: %s", LOAD_TRY_MS / 1000, l->link->error);
            return false;
        }
        sleep_ms(PAUSE_MS);
    } while (!l->link->open && !link_reconnect(l->link));
    return true;
}

static enum try_result lost(struct load *l)
{
    snprintf(l->link->error, sizeof l->link->error, "%s", l->link->client.error);
    link_close(l->link);
    return TRY_AGAIN;
}

static enum try_result refused(struct load *l, const struct value *reply,
                               struct bytes key)
{
    char text[LOAD_KEY_TEXT];

    snprintf(l->link->error, sizeof l->link->error, "%.*s", (int)reply->text.len,
             (const char *)reply->text.at);
    if (is_transient_error(reply)) return TRY_AGAIN;
    progress_hide(l->progress);
    problem("key '%s' could not be set: %s", load_key_text(key, text), l->link->error);
    return TRY_FAILED;
}

/* ---- commands ---- */

static void put_arg(struct buf *out, struct bytes arg)
{
    buf_putf(out, "$%zu\r\n", arg.len);
    buf_put(out, arg.at, arg.len);
    buf_put(out, "\r\n", 2);
}

static void put_number(struct buf *out, int64_t v)
{
    char text[I64_TEXT_MAX];

    put_arg(out, (struct bytes){(const uint8_t *)text, format_i64(text, v)});
}

static void put_query(struct buf *out, const char *name, struct bytes key)
{
    buf_putf(out, "*2\r\n");
    put_arg(out, bytes_of_str(name));
    put_arg(out, key);
}

static bool checks_first(const struct load *l)
{
    return l->strict && !l->overwrite;
}

static bool sets_new_only(const struct load *l)
{
    return !l->strict && !l->overwrite;
}

static bool restores_at(const struct load *l, const struct key_info *info)
{
    return info->part.before > 0 || (info->part.all > 0 && !l->overwrite);
}

/* Appends the part of a SET or RESTORE command that precedes the value. put_set_end()
 * appends the part after the value. */
static void put_set_begin(const struct load *l, struct buf *out, struct bytes key,
                          const struct key_info *info)
{
    const bool restores = info->type != ITEM_STRING;

    if (restores)
        buf_putf(out, "*%d\r\n", 5 + (restores_at(l, info) ? 2 : l->overwrite));
    else
        buf_putf(out, "*%d\r\n", 3 + 2 * (info->deadline_ms != 0) + sets_new_only(l));
    put_arg(out, restores ? BYTES_OF("RESTORE") : BYTES_OF("SET"));
    put_arg(out, key);
    if (restores) put_number(out, info->deadline_ms);
}

static void put_set_end(const struct load *l, struct buf *out,
                        const struct key_info *info)
{
    if (info->type != ITEM_STRING) {
        put_arg(out, BYTES_OF("ABSTTL"));
        if (restores_at(l, info)) {
            put_arg(out, BYTES_OF("AT"));
            put_number(out, (int64_t)info->part.before);
        } else if (l->overwrite) {
            put_arg(out, BYTES_OF("REPLACE"));
        }
        return;
    }
    if (info->deadline_ms != 0) {
        put_arg(out, BYTES_OF("PXAT"));
        put_number(out, info->deadline_ms);
    }
    if (sets_new_only(l)) put_arg(out, BYTES_OF("NX"));
}

/* Returns whether a reply to SET NX or RESTORE says that the key exists. The caller then
 * compares the key with the backup. */
static bool says_there(const struct value *reply)
{
    return reply->kind == VALUE_NULL || is_code(reply, "BUSYKEY");
}

static bool is_integer(const struct value *v, int64_t n)
{
    return v->kind == VALUE_INTEGER && v->integer == n;
}

/* Returns whether a key with this expiry time (0 for none) is still live by the server's
 * clock. */
static bool still_lives(const struct load *l, int64_t deadline_ms)
{
    return deadline_ms == 0 || deadline_ms > l->clock_offset_ms + (int64_t)clock_ms();
}

/* Returns the reply that PEXPIRETIME gives for a key with this expiry time. */
static int64_t told_deadline(int64_t deadline_ms)
{
    return deadline_ms == 0 ? -1 : deadline_ms;
}

enum { NO_KEY = -2 };

/* ---- batches of small keys ---- */

static struct bytes key_of(const struct load_batch *b, const struct item *item)
{
    return (struct bytes){b->text.at + item->key_at, item->key_len};
}

static struct bytes value_in(const struct load_batch *b, const struct item *item)
{
    return (struct bytes){b->text.at + item->value_at, item->value_len};
}

static void batch_add(struct load *l, const struct backup_record *r)
{
    struct load_batch *b = l->batch;
    struct item *item = &b->items[b->n++];

    *item = (struct item){.state = checks_first(l) ? IS_THERE : UNSET,
                          .key_at = b->text.len,
                          .key_len = r->key.len,
                          .value_at = b->text.len + r->key.len,
                          .value_len = r->value.len,
                          .info = {r->type, r->deadline_ms, l->part}};
    buf_put(&b->text, r->key.at, r->key.len);
    buf_put(&b->text, r->value.at, r->value.len);
}

static bool send_commands(struct load *l)
{
    return client_send(&l->link->client, buf_bytes(&l->batch->commands));
}

/* Sends, in one pipeline, the write commands for all keys of the batch that still have to
 * be written (state UNSET). A key that already exists in the cluster gets state IS_THERE,
 * and is later compared with the backup. */
static enum try_result batch_set(struct load *l)
{
    struct load_batch *b = l->batch;
    enum try_result result = TRY_DONE;
    const struct value *reply;

    b->commands.len = 0;
    for (uint32_t i = 0; i < b->n; i++) {
        const struct item *item = &b->items[i];
        if (item->state != UNSET) continue;
        put_set_begin(l, &b->commands, key_of(b, item), &item->info);
        put_arg(&b->commands, value_in(b, item));
        put_set_end(l, &b->commands, &item->info);
    }
    if (!send_commands(l)) return lost(l);
    for (uint32_t i = 0; i < b->n; i++) {
        struct item *item = &b->items[i];
        if (item->state != UNSET) continue;
        if (!client_receive(&l->link->client, &reply)) return lost(l);
        if (says_there(reply)) {
            item->state = IS_THERE;
        } else if (reply->kind == VALUE_ERROR) {
            const enum try_result one = refused(l, reply, key_of(b, item));
            if (one == TRY_FAILED) return one;
            result = one;
        } else {
            item->state = IS_DONE;
            count(l, &l->tally->set, item->info.deadline_ms);
        }
    }
    return result;
}

/* Reads the STRLEN and PEXPIRETIME replies for an existing key and compares them with the
 * backup. The value is fetched later, and only if both match. */
static enum try_result compare_metadata(struct load *l, struct item *item)
{
    const struct bytes key = key_of(l->batch, item);
    const struct value *reply;

    if (!client_receive(&l->link->client, &reply)) return lost(l);
    const bool passing = is_transient_error(reply);
    const bool fits = item->info.type != ITEM_STRING
                          ? is_code(reply, "WRONGTYPE")
                          : is_integer(reply, (int64_t)item->value_len);
    if (!client_receive(&l->link->client, &reply)) return lost(l);
    if (passing || is_transient_error(reply)) return TRY_AGAIN;
    /* The key does not exist in the cluster, so write the key unless its TTL has
     * passed. */
    if (is_integer(reply, NO_KEY)) {
        item->state = still_lives(l, item->info.deadline_ms) ? UNSET : IS_DONE;
        if (item->state == IS_DONE) count(l, &l->tally->expired, 1);
        return item->state == IS_DONE ? TRY_DONE : TRY_AGAIN;
    }
    if (fits && is_integer(reply, told_deadline(item->info.deadline_ms))) {
        item->state = LOOKS_SAME;
        return TRY_DONE;
    }
    item->state = IS_DONE;
    conflict(l, key);
    return TRY_DONE;
}

/* Returns whether an existing value equals the backup's. Hashes are compared regardless
 * of field order, because a hash restored into MODE multi, or before an upgrade, has lost
 * its order. */
static bool is_same_value(const struct load *l, const struct item *item,
                          struct bytes found)
{
    const struct bytes wanted = value_in(l->batch, item);

    return bytes_equal(found, wanted) ||
           (item->info.type == ITEM_HASH &&
            backup_is_same_hash(found, wanted, l->batch->text.mem));
}

static enum try_result compare_value(struct load *l, struct item *item)
{
    const struct value *reply;

    if (!client_receive(&l->link->client, &reply)) return lost(l);
    item->state = IS_THERE;
    if (is_transient_error(reply)) return TRY_AGAIN;
    /* The key was deleted or expired after its length and TTL were compared, so the
     * backup's value can be written now. */
    if (reply->kind == VALUE_NULL) {
        item->state = UNSET;
        return TRY_AGAIN;
    }
    item->state = IS_DONE;
    if (reply->kind == VALUE_BULK && is_same_value(l, item, reply->text))
        count(l, &l->tally->there, item->info.deadline_ms);
    else
        conflict(l, key_of(l->batch, item));
    return TRY_DONE;
}

static const char *look_for_type(const char *look, enum item_type type)
{
    return type != ITEM_STRING && strcmp(look, "GET") == 0 ? "DUMP" : look;
}

static enum try_result batch_ask(struct load *l, int state, const char *const *looks,
                                 uint32_t n_looks,
                                 enum try_result (*take)(struct load *l,
                                                         struct item *item))
{
    struct load_batch *b = l->batch;
    enum try_result result = TRY_DONE;

    b->commands.len = 0;
    for (uint32_t i = 0; i < b->n; i++)
        for (uint32_t k = 0; k < n_looks && (int)b->items[i].state == state; k++)
            put_query(&b->commands, look_for_type(looks[k], b->items[i].info.type),
                      key_of(b, &b->items[i]));
    if (!send_commands(l)) return lost(l);
    for (uint32_t i = 0; i < b->n; i++) {
        if ((int)b->items[i].state != state) continue;
        if (take(l, &b->items[i]) != TRY_DONE) result = TRY_AGAIN;
        if (!l->link->open) return TRY_AGAIN;
    }
    return result;
}

/* Compares the keys of the batch that already exist in the cluster with the backup: first
 * the length and TTL, then the value. If the connection fails before a key's value is
 * compared, that key's comparison starts over (state IS_THERE). */
static enum try_result batch_compare(struct load *l)
{
    static const char *const looks[] = {"STRLEN", "PEXPIRETIME"}, *const gets[] = {"GET"};
    struct load_batch *b = l->batch;

    const enum try_result first = batch_ask(l, IS_THERE, looks, 2, compare_metadata);
    const enum try_result second = l->link->open
                                       ? batch_ask(l, LOOKS_SAME, gets, 1, compare_value)
                                       : TRY_AGAIN;
    for (uint32_t i = 0; i < b->n; i++)
        if (b->items[i].state == LOOKS_SAME) b->items[i].state = IS_THERE;
    return first == TRY_DONE ? second : TRY_AGAIN;
}

static bool batch_run(struct load *l)
{
    struct load_batch *b = l->batch;
    enum try_result result = TRY_DONE;

    l->moved_ms = clock_ms();
    if (checks_first(l)) (void)batch_compare(l);
    if (!l->link->open && !wait_before_retry(l)) return false;
    while (b->n > 0) {
        result = batch_set(l);
        if (result == TRY_FAILED) return false;
        if (l->link->open) {
            const enum try_result compared = batch_compare(l);
            if (result == TRY_DONE) result = compared;
        }
        if (result == TRY_DONE) break;
        if (!wait_before_retry(l)) return false;
    }
    b->n = 0;
    b->text.len = 0;
    return true;
}

/* ---- large values ---- */

struct large {
    struct shard_reader *source;
    /* Position in the backup file of the first piece of the value. A large value is
     * stored as a series of pieces, one per record. */
    struct shard_file_position pieces;
    struct bytes key;
    /* The data to send, if the backup file stores all of the data in one record. That is
     * the case for a small part of a collection that is restored in several parts. Empty
     * for a large value, which is read from the file piece by piece. */
    struct bytes whole;
    /* The Redis RDB type (enum dump_kind) of this part of a collection. Known once the
     * part has been sent. */
    uint8_t kind;
    uint64_t length;
    struct key_info info;
};

static bool next_piece(struct load *l, struct large *v, struct bytes *out)
{
    struct backup_record record;
    bool end;

    if (!shard_reader_next(v->source, &record, &end)) return fail(l, l->dir->error);
    /* The backup file was verified before loading, so the record must be valid. */
    check(!end && record.kind == BACKUP_PIECE);
    *out = record.value;
    return true;
}

/* Streams a large value from the file to the server in one command. Returns false if the
 * file cannot be read. Sets *sent to false if the connection failed while sending. */
static bool send_large(struct load *l, struct large *v, bool *sent)
{
    struct client *c = &l->link->client;
    struct buf *text = &l->batch->commands;

    text->len = 0;
    put_set_begin(l, text, v->key, &v->info);
    buf_putf(text, "$%llu\r\n", (unsigned long long)v->length);
    buf_put(text, v->whole.at, v->whole.len);
    if (v->whole.len > 0) v->kind = v->whole.at[0];
    *sent = client_send(c, buf_bytes(text));
    for (uint64_t left = v->length - v->whole.len; left > 0;) {
        struct bytes piece;
        if (!next_piece(l, v, &piece)) return false;
        if (left == v->length) v->kind = piece.at[0];
        *sent = *sent && client_send(c, piece);
        left -= piece.len;
    }
    text->len = 0;
    buf_put(text, "\r\n", 2);
    put_set_end(l, text, &v->info);
    *sent = *sent && client_send(c, buf_bytes(text));
    return true;
}

/* Compares a large string that already exists in the cluster with the backup, using one
 * GETRANGE for each piece in the backup file. Clears *same on a difference. Leaves the
 * file reader positioned after the value. */
static enum try_result compare_pieces(struct load *l, struct large *v, bool *same)
{
    struct client *c = &l->link->client;
    struct buf *text = &l->batch->commands;
    const struct value *reply;
    enum try_result result = TRY_DONE;

    if (!shard_reader_seek(v->source, &v->pieces)) {
        fail(l, l->dir->error);
        return TRY_FAILED;
    }
    for (uint64_t at = 0; at < v->length;) {
        struct bytes piece;
        if (!next_piece(l, v, &piece)) return TRY_FAILED;
        text->len = 0;
        buf_putf(text, "*4\r\n");
        put_arg(text, BYTES_OF("GETRANGE"));
        put_arg(text, v->key);
        put_number(text, (int64_t)at);
        at += piece.len;
        put_number(text, (int64_t)at - 1);
        if (!*same || result != TRY_DONE) continue;
        if (!client_send(c, buf_bytes(text)) || !client_receive(c, &reply))
            result = lost(l);
        else if (is_transient_error(reply))
            result = TRY_AGAIN;
        else
            *same = reply->kind == VALUE_BULK && bytes_equal(reply->text, piece);
        if (result == TRY_DONE) l->moved_ms = clock_ms();
    }
    return result;
}

/* Updates the key counts after one part of a large collection was restored. The
 * collection counts as one key from its first part on. If a later part has a different
 * result, such as a conflict, the key moves to the counter for that result. */
static void count_part(struct load *l, const struct large *v, const struct value *reply)
{
    const int64_t deadline_ms = v->info.deadline_ms;
    const bool may_expire = deadline_ms != 0 || backup_is_timed(v->kind);
    const bool was_there = reply->kind == VALUE_INTEGER;
    const bool is_other = says_there(reply) ||
                          (was_there && (uint64_t)reply->integer > v->info.part.all);
    const bool was_set = !was_there || l->counted == &l->tally->set;

    if (l->counted != NULL) {
        --*l->counted;
        l->tally->plain -= !may_expire;
        l->counted = NULL;
    }
    if (!is_other) {
        l->counted = was_set ? &l->tally->set : &l->tally->there;
        count(l, l->counted, may_expire);
    } else if (still_lives(l, deadline_ms)) {
        conflict(l, v->key);
    } else {
        count(l, &l->tally->expired, deadline_ms);
    }
}

static enum try_result compare_large(struct load *l, struct large *v)
{
    struct client *c = &l->link->client;
    struct buf *text = &l->batch->commands;
    const struct value *reply;

    text->len = 0;
    put_query(text, "STRLEN", v->key);
    put_query(text, "PEXPIRETIME", v->key);
    if (!client_send(c, buf_bytes(text)) || !client_receive(c, &reply)) return lost(l);
    const bool passing = is_transient_error(reply);
    bool same = is_integer(reply, (int64_t)v->length);
    if (!client_receive(c, &reply)) return lost(l);
    if (passing || is_transient_error(reply) || is_integer(reply, NO_KEY))
        return TRY_AGAIN;
    same = same && is_integer(reply, told_deadline(v->info.deadline_ms));
    const enum try_result result = compare_pieces(l, v, &same);
    if (result != TRY_DONE) return result;
    if (same)
        count(l, &l->tally->there, v->info.deadline_ms);
    else
        conflict(l, v->key);
    return TRY_DONE;
}

static enum try_result query_exists(struct load *l, struct bytes key, bool *there)
{
    struct buf *text = &l->batch->commands;
    const struct value *reply;

    text->len = 0;
    put_query(text, "EXISTS", key);
    if (!send_commands(l) || !client_receive(&l->link->client, &reply)) return lost(l);
    *there = is_integer(reply, 1);
    return reply->kind == VALUE_ERROR ? refused(l, reply, key) : TRY_DONE;
}

static enum try_result set_large(struct load *l, struct large *v)
{
    const struct value *reply;
    const bool is_part = v->info.part.all > 0;
    bool sent, there = false;

    if (checks_first(l) && !is_part) {
        const enum try_result looked = query_exists(l, v->key, &there);
        if (looked != TRY_DONE) return looked;
        if (there) return compare_large(l, v);
    }
    if (!shard_reader_seek(v->source, &v->pieces)) {
        fail(l, l->dir->error);
        return TRY_FAILED;
    }
    if (!send_large(l, v, &sent)) return TRY_FAILED;
    /* Read the reply even if sending failed, because the server may have sent an error
     * before it closed the connection. */
    if (!client_receive(&l->link->client, &reply)) return lost(l);
    if (sent && is_part && (says_there(reply) || reply->kind != VALUE_ERROR)) {
        count_part(l, v, reply);
        return TRY_DONE;
    }
    if (sent && says_there(reply)) return compare_large(l, v);
    if (reply->kind == VALUE_ERROR) {
        const enum try_result result = refused(l, reply, v->key);
        if (!sent) link_close(l->link);
        return result;
    }
    if (!sent) return lost(l);
    count(l, &l->tally->set, v->info.deadline_ms);
    return TRY_DONE;
}

static bool load_large(struct load *l, struct shard_reader *source,
                       const struct backup_record *r)
{
    struct buf key = buf_new(l->mem), whole = buf_new(l->mem);
    struct large v = {.source = source,
                      .pieces = source->at,
                      .length = r->length,
                      .info = {r->type, r->deadline_ms, l->part}};
    enum try_result result;

    buf_put(&key, r->key.at, r->key.len);
    buf_put(&whole, r->value.at, r->value.len);
    v.key = buf_bytes(&key);
    v.whole = buf_bytes(&whole);
    l->moved_ms = clock_ms();
    do {
        result = set_large(l, &v);
    } while (result == TRY_AGAIN && wait_before_retry(l));
    buf_free(&key);
    buf_free(&whole);
    return result == TRY_DONE;
}

static bool skip_large(struct load *l, struct shard_reader *source, uint64_t length)
{
    struct large v = {.source = source};

    while (length > 0) {
        struct bytes piece;
        if (!next_piece(l, &v, &piece)) return false;
        length -= piece.len;
    }
    return true;
}

/* ---- sibling values: concurrent writes kept by MODE multi ---- */

struct siblings {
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

static bool siblings_read(struct load *l, struct shard_reader *source, struct siblings *b)
{
    struct large pieces = {.source = source};
    struct backup_record record;
    struct bytes piece;
    bool end;

    for (uint64_t i = 0; i < b->n; i++) {
        if (!shard_reader_next(source, &record, &end)) return fail(l, l->dir->error);
        /* The backup file was verified before loading, so the record must be valid. */
        check(!end && record.kind == BACKUP_KEY);
        if (i == 0) buf_put(&b->text, record.key.at, record.key.len);
        b->key.len = record.key.len;
        b->deadline_ms = record.deadline_ms;
        buf_put(&b->text, record.value.at, record.value.len);
        for (uint64_t left = record.length - record.value.len; left > 0;) {
            if (!next_piece(l, &pieces, &piece)) return false;
            buf_put(&b->text, piece.at, piece.len);
            left -= piece.len;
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

    if (!is_code(reply, "ERR")) return refused(l, reply, b->key);
    progress_hide(l->progress);
    fprintf(stderr,
            "sennit: key '%s': not all of its %llu sibling values were restored: %.*s\n",
            load_key_text(b->key, text), (unsigned long long)b->n, (int)reply->text.len,
            (const char *)reply->text.at);
    l->tally->conflicts++;
    return TRY_DONE;
}

/* Writes a key's concurrent values (siblings) from index `first` onwards, then sets the
 * TTL. The original order is kept, so that the value that was the latest in the backup is
 * the latest again. */
static enum try_result siblings_add(struct load *l, const struct siblings *b,
                                    uint64_t first)
{
    struct buf *text = &l->batch->commands;
    const struct value *reply;
    enum try_result result = TRY_DONE;
    bool whole = true;

    text->len = 0;
    for (uint64_t i = first; i < b->n; i++) {
        const bool replaces = i == 0 && l->overwrite;
        buf_putf(text, "*%d\r\n", replaces ? 3 : 4);
        put_arg(text, replaces ? BYTES_OF("SET") : BYTES_OF("VSET"));
        put_arg(text, b->key);
        /* VSET replaces the values that its context argument names. The context is empty,
         * so the value is added beside the existing ones. */
        if (!replaces) put_arg(text, (struct bytes){NULL, 0});
        put_arg(text, sibling_value(b, i));
    }
    buf_putf(text, b->deadline_ms != 0 ? "*3\r\n" : "*2\r\n");
    put_arg(text, b->deadline_ms != 0 ? BYTES_OF("PEXPIREAT") : BYTES_OF("PERSIST"));
    put_arg(text, b->key);
    if (b->deadline_ms != 0) put_number(text, b->deadline_ms);
    if (!send_commands(l)) return lost(l);
    for (uint64_t i = first; i <= b->n; i++) {
        if (!client_receive(&l->link->client, &reply)) return lost(l);
        if (reply->kind != VALUE_ERROR || !whole) continue;
        whole = false;
        result = siblings_refused(l, reply, b);
    }
    if (whole) count(l, &l->tally->set, b->deadline_ms);
    return result;
}

/* Restores only the latest of a key's concurrent values (siblings), because the target
 * keyspace keeps one value per key. */
static enum try_result siblings_set_latest(struct load *l, const struct siblings *b)
{
    const struct backup_record latest = {.type = ITEM_STRING,
                                         .key = b->key,
                                         .deadline_ms = b->deadline_ms,
                                         .value = sibling_value(b, b->n - 1)};
    char text[LOAD_KEY_TEXT];

    if (!l->told_latest) {
        progress_hide(l->progress);
        fprintf(stderr,
                "sennit: key '%s' has %llu sibling values, but its keyspace keeps only "
                "one; restoring the latest value of this key and of all other keys with "
                "siblings\n",
                load_key_text(b->key, text), (unsigned long long)b->n);
    }
    l->told_latest = true;
    batch_add(l, &latest);
    return batch_run(l) ? TRY_DONE : TRY_FAILED;
}

static enum try_result siblings_set(struct load *l, const struct siblings *b)
{
    struct buf *text = &l->batch->commands;
    const struct value *reply;

    text->len = 0;
    put_query(text, "PEXPIRETIME", b->key);
    put_query(text, "VGET", b->key);
    if (!send_commands(l) || !client_receive(&l->link->client, &reply)) return lost(l);
    const bool same_time = is_integer(reply, told_deadline(b->deadline_ms));
    if (!client_receive(&l->link->client, &reply)) return lost(l);
    if (is_code(reply, "MODE")) return siblings_set_latest(l, b);
    if (reply->kind == VALUE_ERROR) return refused(l, reply, b->key);
    const int64_t common = siblings_present(b, value_at(reply, 1));
    if (l->overwrite) return siblings_add(l, b, 0);
    if (common < 0 || ((uint64_t)common == b->n && !same_time))
        conflict(l, b->key);
    else if ((uint64_t)common == b->n)
        count(l, &l->tally->there, b->deadline_ms);
    else
        return siblings_add(l, b, (uint64_t)common);
    return TRY_DONE;
}

static bool load_siblings(struct load *l, struct shard_reader *source, uint64_t n)
{
    struct siblings b = {
        .n = n, .ends = mem_alloc(l->mem, n * sizeof *b.ends), .text = buf_new(l->mem)};
    enum try_result result = TRY_FAILED;

    l->moved_ms = clock_ms();
    if (siblings_read(l, source, &b)) {
        if (!still_lives(l, b.deadline_ms)) {
            l->tally->expired++;
            result = TRY_DONE;
        }
        while (result != TRY_DONE) {
            result = siblings_set(l, &b);
            if (result == TRY_FAILED || (result == TRY_AGAIN && !wait_before_retry(l)))
                break;
        }
    }
    buf_free(&b.text);
    mem_free(l->mem, b.ends, n * sizeof *b.ends);
    return result == TRY_DONE;
}

/* ---- loading a shard ---- */

static bool load_key(struct load *l, struct shard_reader *source,
                     const struct backup_record *r)
{
    struct load_batch *b = l->batch;
    const bool large = r->length > BACKUP_PIECE_BYTES, is_first = l->part.before == 0;

    if (is_first) l->counted = NULL;
    if (is_first ? !still_lives(l, r->deadline_ms) : l->counted == NULL) {
        l->tally->expired += is_first;
        return !large || skip_large(l, source, r->length);
    }
    if (large || l->part.all > 0) return load_large(l, source, r);
    batch_add(l, r);
    return (b->n < BATCH_KEYS && b->text.len < BATCH_BYTES) || batch_run(l);
}

bool load_shard(struct load *l, const struct manifest_shard *shard)
{
    struct shard_reader source;
    struct backup_record record;
    uint64_t told = 0;
    bool end = false;

    if (!shard_reader_open(&source, l->dir, shard)) {
        shard_reader_close(&source);
        return fail(l, l->dir->error);
    }
    bool good = true;
    while (good && !end) {
        good = shard_reader_next(&source, &record, &end) || fail(l, l->dir->error);
        if (!good || end) break;
        const bool siblings = record.kind == BACKUP_BESIDE;
        const bool is_key = record.kind == BACKUP_KEY || siblings;
        if (record.kind == BACKUP_PART) l->part = record.part;
        if (siblings)
            good = load_siblings(l, &source, record.values);
        else if (is_key)
            good = load_key(l, &source, &record);
        progress_add(l->progress, is_key && l->part.before == 0, source.at.offset - told);
        if (is_key) l->part = (struct backup_key_part){0};
        told = source.at.offset;
    }
    shard_reader_close(&source);
    return good && batch_run(l);
}

/* ---- setup and cleanup ---- */

bool load_begin(struct load *l)
{
    static const char *const args[] = {"TIME"};
    const struct value *reply = link_ask(l->link, 1, args);
    int64_t s, us;

    l->batch = NULL;
    if (reply == NULL) return fail(l, l->link->error);
    if (reply->kind != VALUE_ARRAY || reply->n != 2 ||
        !parse_i64(value_text(value_at(reply, 0)), &s) ||
        !parse_i64(value_text(value_at(reply, 1)), &us))
        return fail(
            l, "unexpected reply to TIME; the server may run an incompatible version");
    l->clock_offset_ms = s * 1000 + us / 1000 - (int64_t)clock_ms();
    l->batch = mem_zero(l->mem, sizeof *l->batch);
    l->batch->text = buf_new(l->mem);
    l->batch->commands = buf_new(l->mem);
    return true;
}

void load_end(struct load *l)
{
    if (l->batch == NULL) return;
    buf_free(&l->batch->text);
    buf_free(&l->batch->commands);
    mem_free(l->mem, l->batch, sizeof *l->batch);
    l->batch = NULL;
}
