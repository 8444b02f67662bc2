/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the fingerprints of keys. See fingerprint.h.
 *
 * Each key has a "probe": a state machine that adds a reply to the fingerprint and then
 * writes the key's next command. */
#include "libclient/compare/fingerprint.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/utf8.h"
#include "data/rdb/module.h"
#include "libclient/cluster_link.h"
#include "libclient/compare/value_hash.h"
#include "resp/reply.h"

#define PAGE_ELEMENTS_TEXT "256"
enum {
    PAGE_ELEMENTS = 256,
    STRING_PAGE_BYTES = 64 << 10,
    /* Nothing is read while a pipeline is sent, so it must fit into the socket's buffer. */
    PIPELINE_BYTES = 64 << 10,
    WORD_TEXT_MAX = 48,
    SMALL_KEY_REPLIES_MAX = 12,
};

struct key_probe {
    const struct fingerprint_reader *reader;
    struct bytes key;
    struct key_fingerprint *out;
    /* Handles the reply to `command`. NULL when the fingerprint is complete. */
    void (*on_reply)(struct key_probe *p, const struct resp_value *reply);
    struct buf command;
    uint64_t n_replies;
    uint64_t n_read;            /* The number of bytes or elements that have been read. */
    char cursor[WORD_TEXT_MAX]; /* The cursor of a scan or, for a stream, the last id read. */
    /* The hash values of the fields in the current page or, for a stream, the names of the
     * remaining consumer groups. */
    struct buf names;
};

/* ---- writing the next command ---- */

/* Begins the command `name [subcommand] key`, to which `n_more` arguments must be added. */
static void begin_key_command(struct key_probe *p,
                              void (*on_reply)(struct key_probe *, const struct resp_value *),
                              const char *name, const char *subcommand, uint32_t n_more)
{
    struct reply r = {&p->command, 2};

    p->on_reply = on_reply;
    reply_array(&r, 2u + (subcommand != NULL) + n_more);
    reply_bulk_str(&r, name);
    if (subcommand != NULL) reply_bulk_str(&r, subcommand);
    reply_bulk_begin(&r, strlen(p->reader->prefix) + p->key.len);
    buf_put(r.out, p->reader->prefix, strlen(p->reader->prefix));
    buf_put(r.out, p->key.at, p->key.len);
    reply_bulk_end(&r);
}

static void add_text_arg(struct key_probe *p, const char *text)
{
    reply_bulk_str(&(struct reply){&p->command, 2}, text);
}

static void add_range_args(struct key_probe *p, int64_t count)
{
    reply_bulk_int(&(struct reply){&p->command, 2}, (int64_t)p->n_read);
    reply_bulk_int(&(struct reply){&p->command, 2}, (int64_t)p->n_read + count - 1);
}

static void set_cursor(struct key_probe *p, const struct resp_value *v)
{
    snprintf(p->cursor, sizeof p->cursor, "%.*s", (int)value_text(v).len,
             (const char *)value_text(v).at);
}

/* Adds a value and all its nested elements to the fingerprint, in order. */
static void hash_reply(struct key_probe *p, const struct resp_value *v)
{
    for (const struct resp_value *at = v; v != NULL && at < v + v->span; at++)
        p->out->value_hash = hash64_seed(value_text(at), p->out->value_hash + at->n + 1);
}

/* ---- strings, lists and sorted sets ---- */

static void request_string_page(struct key_probe *p);
static void request_range_page(struct key_probe *p);

static void on_string_page(struct key_probe *p, const struct resp_value *reply)
{
    /* A HyperLogLog fits into one page. */
    if (p->n_read > 0 || !value_hash_hyperloglog(reply->text, &p->out->value_hash))
        hash_reply(p, reply);
    p->n_read += reply->text.len;
    if (reply->text.len == STRING_PAGE_BYTES) request_string_page(p);
}

static void request_string_page(struct key_probe *p)
{
    begin_key_command(p, on_string_page, "GETRANGE", NULL, 2);
    add_range_args(p, STRING_PAGE_BYTES);
}

/* Hashes a score as a number, because Redis releases format scores differently. */
static void hash_score(struct key_probe *p, struct bytes text)
{
    char copy[WORD_TEXT_MAX];

    snprintf(copy, sizeof copy, "%.*s", BYTES_ARGS(text));
    const double score = strtod(copy, NULL) + 0.0; /* Turns -0 into 0. */
    p->out->value_hash = hash64_seed((struct bytes){(const uint8_t *)&score, sizeof score},
                                     p->out->value_hash);
}

static void on_range_page(struct key_probe *p, const struct resp_value *reply)
{
    const bool has_scores = strcmp(p->out->type, "zset") == 0;

    for (uint32_t i = 0; i < reply->n; i++) {
        if (has_scores && i % 2 == 1)
            hash_score(p, value_text(reply + 1 + i));
        else
            hash_reply(p, reply + 1 + i);
    }
    p->n_read += PAGE_ELEMENTS;
    if (reply->n == (has_scores ? 2 * PAGE_ELEMENTS : PAGE_ELEMENTS)) request_range_page(p);
}

static void request_range_page(struct key_probe *p)
{
    const bool has_scores = strcmp(p->out->type, "zset") == 0;

    begin_key_command(p, on_range_page, has_scores ? "ZRANGE" : "LRANGE", NULL, 2 + has_scores);
    add_range_args(p, PAGE_ELEMENTS);
    if (has_scores) add_text_arg(p, "WITHSCORES");
}

/* ---- sets and hashes, whose elements are added up in any order ---- */

static void request_scan_page(struct key_probe *p);

static void on_field_ttls_reply(struct key_probe *p, const struct resp_value *reply)
{
    struct cursor names = cursor_of(buf_bytes(&p->names));
    uint64_t name;

    for (uint32_t i = 0; i < reply->n && get_u64(&names, &name); i++)
        if (reply[1 + i].integer >= 0)
            p->out->field_ttls_hash += hash64_seed(value_text(reply + 1 + i), name);
    if (strcmp(p->cursor, "0") != 0) request_scan_page(p);
}

static void request_field_ttls(struct key_probe *p, const struct resp_value *page)
{
    struct reply r = {&p->command, 2};

    begin_key_command(p, on_field_ttls_reply, "HPEXPIRETIME", NULL, 2 + page->n / 2);
    add_text_arg(p, "FIELDS");
    reply_bulk_int(&r, page->n / 2);
    p->names.len = 0;
    for (uint32_t i = 0; i + 1 < page->n; i += 2) {
        reply_bulk(&r, value_text(page + 1 + i));
        buf_put_u64(&p->names, hash64(value_text(page + 1 + i)));
    }
}

static void on_scan_page(struct key_probe *p, const struct resp_value *reply)
{
    const uint32_t width = strcmp(p->out->type, "hash") == 0 ? 2 : 1;

    if (reply->n != 2) return;
    const struct resp_value *page = value_array_at(reply, 1);
    set_cursor(p, value_array_at(reply, 0));
    for (uint32_t i = 0; i + width <= page->n; i += width)
        p->out->value_hash += hash64_seed(value_text(page + i + width),
                                          hash64(value_text(page + 1 + i)));
    if (width == 2 && page->n > 1 && p->reader->has_hpexpiretime)
        request_field_ttls(p, page);
    else if (strcmp(p->cursor, "0") != 0)
        request_scan_page(p);
}

static void request_scan_page(struct key_probe *p)
{
    begin_key_command(p, on_scan_page, strcmp(p->out->type, "hash") == 0 ? "HSCAN" : "SSCAN", NULL,
                      3);
    add_text_arg(p, p->cursor);
    add_text_arg(p, "COUNT");
    add_text_arg(p, PAGE_ELEMENTS_TEXT);
}

/* ---- streams ---- */

static void request_pending_entries(struct key_probe *p);
static void request_stream_entries(struct key_probe *p);

/* Moves the cursor to an entry, and returns false if the previous page has ended with that entry.
 * Pages overlap, because Redis 6.0 has no exclusive ranges. */
static bool advance_to_entry(struct key_probe *p, const struct resp_value *entry)
{
    const struct resp_value *id = value_array_at(entry, 0);
    const bool is_new = !bytes_equal_str(value_text(id), p->cursor);

    set_cursor(p, id);
    return is_new;
}

/* Hashes a reply to XPENDING. A pending entry has an id, a consumer, an idle time and a delivery
 * count. The last two are left out, because Redis does not replicate every change of them. */
static void on_pending_entries(struct key_probe *p, const struct resp_value *reply)
{
    const struct resp_value *entry = reply + 1;
    struct cursor names = cursor_of(buf_bytes(&p->names));
    struct bytes group;

    for (uint32_t i = 0; i < reply->n && entry->n == 4; i++, entry += entry->span) {
        if (!advance_to_entry(p, entry)) continue;
        hash_reply(p, value_array_at(entry, 0));
        hash_reply(p, value_array_at(entry, 1));
    }
    if (reply->n < PAGE_ELEMENTS && get_blob(&names, &group)) {
        buf_remove_prefix(&p->names, p->names.len - cursor_remaining(&names));
        strcpy(p->cursor, "-");
    }
    request_pending_entries(p);
}

static void request_pending_entries(struct key_probe *p)
{
    struct cursor names = cursor_of(buf_bytes(&p->names));
    struct bytes group;

    if (p->names.len == 0 || !get_blob(&names, &group)) return;
    begin_key_command(p, on_pending_entries, "XPENDING", NULL, 4);
    reply_bulk(&(struct reply){&p->command, 2}, group);
    add_text_arg(p, p->cursor);
    add_text_arg(p, "+");
    add_text_arg(p, PAGE_ELEMENTS_TEXT);
}

static void on_consumer_groups_reply(struct key_probe *p, const struct resp_value *reply)
{
    FOR_ELEMENTS (group, reply) {
        hash_reply(p, value_map_get(group, "name"));
        hash_reply(p, value_map_get(group, "last-delivered-id"));
        buf_put_blob(&p->names, row_get_text(group, "name"));
    }
    strcpy(p->cursor, "-");
    request_pending_entries(p);
}

static void on_stream_info_reply(struct key_probe *p, const struct resp_value *reply)
{
    hash_reply(p, value_map_get(reply, "last-generated-id"));
    begin_key_command(p, on_consumer_groups_reply, "XINFO", "GROUPS", 0);
}

static void on_stream_entries(struct key_probe *p, const struct resp_value *reply)
{
    const struct resp_value *entry = reply + 1;

    for (uint32_t i = 0; i < reply->n && entry->n == 2; i++, entry += entry->span)
        if (advance_to_entry(p, entry)) hash_reply(p, entry);
    if (reply->n == PAGE_ELEMENTS)
        request_stream_entries(p);
    else
        begin_key_command(p, on_stream_info_reply, "XINFO", "STREAM", 0);
}

static void request_stream_entries(struct key_probe *p)
{
    begin_key_command(p, on_stream_entries, "XRANGE", NULL, 4);
    add_text_arg(p, p->cursor);
    add_text_arg(p, "+");
    add_text_arg(p, "COUNT");
    add_text_arg(p, PAGE_ELEMENTS_TEXT);
}

/* ---- JSON documents ---- */

static void on_json_text(struct key_probe *p, const struct resp_value *reply)
{
    const struct json_hashes hashes = value_hash_json(value_text(reply), p->reader->mem);

    p->out->has_changed = reply->kind == VALUE_NULL;
    p->out->value_hash = hashes.exact;
    p->out->rounded_json_hash = hashes.rounded;
}

/* ---- any key ---- */

static void on_expiry_reply(struct key_probe *p, const struct resp_value *reply)
{
    const char *type = p->out->type;

    p->out->expiry_ms = reply->integer;
    p->out->has_changed = reply->integer == -2;
    if (reply->integer >= 0 && !p->reader->has_pexpiretime)
        p->out->expiry_ms += (int64_t)clock_ms();
    snprintf(p->cursor, sizeof p->cursor, "%s", strcmp(type, "stream") == 0 ? "-" : "0");
    if (strcmp(type, "string") == 0) request_string_page(p);
    if (strcmp(type, "list") == 0 || strcmp(type, "zset") == 0) request_range_page(p);
    if (strcmp(type, "hash") == 0 || strcmp(type, "set") == 0) request_scan_page(p);
    if (strcmp(type, "stream") == 0) request_stream_entries(p);
    if (strcmp(type, RDB_JSON_TYPE_NAME) == 0)
        begin_key_command(p, on_json_text, "JSON.GET", NULL, 0);
}

static void on_type_reply(struct key_probe *p, const struct resp_value *reply)
{
    snprintf(p->out->type, sizeof p->out->type, "%.*s", BYTES_ARGS(reply->text));
    p->out->is_skipped = p->reader->skips_type != NULL && p->reader->skips_type(reply->text);
    if (p->out->is_skipped) strcpy(p->out->type, "none");
    if (p->reader->only_type || strcmp(p->out->type, "none") == 0) return;
    begin_key_command(p, on_expiry_reply, p->reader->has_pexpiretime ? "PEXPIRETIME" : "PTTL", NULL,
                      0);
}

static bool fail_with_error_reply(struct resp_client *c, const struct resp_value *reply)
{
    struct bytes rest = reply->text;
    char text[256];

    text[utf8_escape(&rest, text, sizeof text - 1)] = 0;
    snprintf(c->error, sizeof c->error, "a read failed: %s", text);
    return false;
}

static bool receive_probe_reply(struct key_probe *p)
{
    void (*on_reply)(struct key_probe *, const struct resp_value *) = p->on_reply;
    const struct resp_value *reply;

    if (!resp_client_receive(p->reader->client, &reply)) return false;
    p->on_reply = NULL;
    p->command.len = 0;
    if (reply->kind != VALUE_ERROR)
        on_reply(p, reply);
    else if (has_error_code(reply, "WRONGTYPE") || has_error_code(reply, "NOGROUP") ||
             bytes_equal_str(reply->text, "ERR no such key") ||
             bytes_start_with(reply->text, "Existing key has wrong Redis type"))
        p->out->has_changed = true;
    else
        return fail_with_error_reply(p->reader->client, reply);
    if (++p->n_replies > SMALL_KEY_REPLIES_MAX && p->on_reply != NULL &&
        p->reader->large_keys_until_ms != 0 && clock_ms() >= p->reader->large_keys_until_ms) {
        p->out->is_partial = true;
        p->on_reply = NULL;
        p->command.len = 0;
    }
    return true;
}

/* Sends the next command of unfinished probes, and handles the replies. Sets *n_sent. */
static bool run_pipeline_round(struct key_probe *probes, uint32_t n, struct buf *pipeline,
                               uint32_t *n_sent)
{
    uint32_t end = 0;

    pipeline->len = *n_sent = 0;
    for (; end < n && pipeline->len < PIPELINE_BYTES; end++) {
        buf_put(pipeline, probes[end].command.at, probes[end].command.len);
        *n_sent += probes[end].on_reply != NULL;
    }
    if (*n_sent > 0 && !resp_client_send(probes->reader->client, buf_bytes(pipeline))) return false;
    for (uint32_t i = 0; i < end; i++)
        if (probes[i].on_reply != NULL && !receive_probe_reply(&probes[i])) return false;
    return true;
}

static bool select_database(const struct fingerprint_reader *r)
{
    const struct resp_value *reply;
    char number[16];

    snprintf(number, sizeof number, "%u", r->database);
    return resp_client_call(r->client, COMMAND_WORDS("SELECT", number), &reply) &&
           (reply->kind != VALUE_ERROR || fail_with_error_reply(r->client, reply));
}

bool fingerprint_read_keys(const struct fingerprint_reader *r, const struct bytes *keys, uint32_t n,
                           struct key_fingerprint *out)
{
    struct key_probe probes[FINGERPRINT_KEYS_MAX];
    struct buf pipeline = buf_new(r->mem);
    uint32_t n_sent = n;

    check(n <= FINGERPRINT_KEYS_MAX);
    for (uint32_t i = 0; i < n; i++) {
        out[i] = (struct key_fingerprint){0};
        probes[i] = (struct key_probe){.reader = r,
                                       .key = keys[i],
                                       .out = &out[i],
                                       .command = buf_new(r->mem),
                                       .names = buf_new(r->mem)};
        begin_key_command(&probes[i], on_type_reply, "TYPE", NULL, 0);
    }
    bool ok = select_database(r);
    while (ok && n_sent > 0)
        ok = run_pipeline_round(probes, n, &pipeline, &n_sent);
    for (uint32_t i = 0; i < n; i++) {
        buf_free(&probes[i].command);
        buf_free(&probes[i].names);
    }
    buf_free(&pipeline);
    return ok;
}

enum key_difference fingerprint_compare(const struct key_fingerprint *source,
                                        const struct key_fingerprint *target, int64_t tolerance_ms)
{
    if (strcmp(source->type, target->type) != 0)
        return strcmp(target->type, "none") == 0   ? KEY_MISSING
               : strcmp(source->type, "none") == 0 ? KEY_EXTRA
                                                   : KEY_TYPE_DIFFERS;
    const bool has_same_value = source->value_hash == target->value_hash;
    const bool is_rounded = !has_same_value && source->rounded_json_hash != 0 &&
                            source->rounded_json_hash == target->rounded_json_hash;
    if (!(has_same_value || is_rounded) || source->has_changed || target->has_changed)
        return KEY_VALUE_DIFFERS;
    if ((source->expiry_ms < 0) != (target->expiry_ms < 0) ||
        llabs(source->expiry_ms - target->expiry_ms) > tolerance_ms)
        return KEY_TTL_DIFFERS;
    if (source->field_ttls_hash != target->field_ttls_hash) return KEY_FIELD_TTL_DIFFERS;
    return is_rounded ? KEY_IS_ROUNDED : KEY_EQUAL;
}
