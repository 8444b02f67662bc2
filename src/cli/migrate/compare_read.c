/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the fingerprints of keys. See compare_read.h.
 *
 * Each key has a "probe": a state machine that adds a reply to the fingerprint and then
 * writes the key's next command. */
#include "cli/migrate/compare_read.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "cli/backup/load.h"
#include "data/string/hll.h"
#include "resp/reply.h"

#define PAGE_TEXT "256"
enum {
    PAGE = 256,
    STRING_PAGE = 64 << 10,
    /* Nothing is read while a pipeline is sent, so it must fit into the socket's buffer. */
    PIPELINE_BYTES = 64 << 10,
    WORD_TEXT = 48,
};
static_assert(STRING_PAGE > (int)HLL_BYTES_MAX, "a HyperLogLog is read in one page");

struct probe {
    const struct fingerprint_reader *reader;
    struct bytes key;
    struct fingerprint *out;
    /* Handles the reply to `command`. NULL when the fingerprint is complete. */
    void (*step)(struct probe *p, const struct value *reply);
    struct buf command;
    uint64_t done;          /* The number of bytes or elements that have been read. */
    char cursor[WORD_TEXT]; /* Of a scan, or the first stream id to read. */
    /* The hashes of a page's fields, or the names of the remaining consumer groups. */
    struct buf names;
};

/* ---- writing the next command ---- */

/* Begins the command `name [subcommand] key`, to which `n_more` arguments must be added. */
static void begin(struct probe *p, void (*step)(struct probe *, const struct value *),
                  const char *name, const char *subcommand, uint32_t n_more)
{
    struct reply r = {&p->command, 2};

    p->step = step;
    reply_array(&r, 2u + (subcommand != NULL) + n_more);
    reply_bulk_str(&r, name);
    if (subcommand != NULL) reply_bulk_str(&r, subcommand);
    reply_bulk_begin(&r, strlen(p->reader->prefix) + p->key.len);
    buf_put(r.out, p->reader->prefix, strlen(p->reader->prefix));
    buf_put(r.out, p->key.at, p->key.len);
    reply_bulk_end(&r);
}

static void add_text(struct probe *p, const char *text)
{
    reply_bulk_str(&(struct reply){&p->command, 2}, text);
}

static void add_range(struct probe *p, int64_t count)
{
    reply_bulk_int(&(struct reply){&p->command, 2}, (int64_t)p->done);
    reply_bulk_int(&(struct reply){&p->command, 2}, (int64_t)p->done + count - 1);
}

static void set_cursor(struct probe *p, const char *before, const struct value *v)
{
    snprintf(p->cursor, sizeof p->cursor, "%s%.*s", before, (int)value_text(v).len,
             (const char *)value_text(v).at);
}

/* Adds a value and all its nested elements to the fingerprint, in order. */
static void mix(struct probe *p, const struct value *v)
{
    for (const struct value *at = v; v != NULL && at < v + v->span; at++)
        p->out->value = hash64_seed(value_text(at), p->out->value + at->n + 1);
}

/* ---- strings, lists and sorted sets ---- */

static void string_ask(struct probe *p);
static void range_ask(struct probe *p);

/* Servers may encode the same HyperLogLog differently, and cache its count. */
static bool mix_hyperloglog(struct probe *p, struct bytes text)
{
    if (p->done > 0 || text.len > HLL_BYTES_MAX || !hll_has_valid_header(text)) return false;
    struct hll sketch = {0};

    if (!hll_merge(&sketch, text)) return false;
    p->out->value = hash64((struct bytes){sketch.registers, sizeof sketch.registers});
    return true;
}

static void string_step(struct probe *p, const struct value *reply)
{
    if (!mix_hyperloglog(p, reply->text)) mix(p, reply);
    p->done += reply->text.len;
    if (reply->text.len == STRING_PAGE) string_ask(p);
}

static void string_ask(struct probe *p)
{
    begin(p, string_step, "GETRANGE", NULL, 2);
    add_range(p, STRING_PAGE);
}

/* Redis releases format a score differently, so its number is compared. */
static void mix_score(struct probe *p, struct bytes text)
{
    char copy[WORD_TEXT];

    snprintf(copy, sizeof copy, "%.*s", (int)text.len, (const char *)text.at);
    const double score = strtod(copy, NULL) + 0.0; /* Turns -0 into 0. */
    p->out->value = hash64_seed((struct bytes){(const uint8_t *)&score, sizeof score},
                                p->out->value);
}

static void range_step(struct probe *p, const struct value *reply)
{
    const bool has_scores = strcmp(p->out->type, "zset") == 0;

    for (uint32_t i = 0; i < reply->n; i++) {
        if (has_scores && i % 2 == 1)
            mix_score(p, value_text(reply + 1 + i));
        else
            mix(p, reply + 1 + i);
    }
    p->done += PAGE;
    if (reply->n == (has_scores ? 2 * PAGE : PAGE)) range_ask(p);
}

static void range_ask(struct probe *p)
{
    const bool has_scores = strcmp(p->out->type, "zset") == 0;

    begin(p, range_step, has_scores ? "ZRANGE" : "LRANGE", NULL, 2 + has_scores);
    add_range(p, PAGE);
    if (has_scores) add_text(p, "WITHSCORES");
}

/* ---- sets and hashes, whose elements are added up in any order ---- */

static void scan_ask(struct probe *p);

static void field_ttls_step(struct probe *p, const struct value *reply)
{
    struct cursor names = cursor_of(buf_bytes(&p->names));
    uint64_t name;

    for (uint32_t i = 0; i < reply->n && get_u64(&names, &name); i++)
        if (reply[1 + i].integer >= 0)
            p->out->field_ttls += hash64_seed(value_text(reply + 1 + i), name);
    if (strcmp(p->cursor, "0") != 0) scan_ask(p);
}

static void field_ttls_ask(struct probe *p, const struct value *page)
{
    struct reply r = {&p->command, 2};

    begin(p, field_ttls_step, "HPEXPIRETIME", NULL, 2 + page->n / 2);
    add_text(p, "FIELDS");
    reply_bulk_int(&r, page->n / 2);
    p->names.len = 0;
    for (uint32_t i = 0; i + 1 < page->n; i += 2) {
        reply_bulk(&r, value_text(page + 1 + i));
        buf_put_u64(&p->names, hash64(value_text(page + 1 + i)));
    }
}

static void scan_step(struct probe *p, const struct value *reply)
{
    const uint32_t width = strcmp(p->out->type, "hash") == 0 ? 2 : 1;

    if (reply->n != 2) return;
    const struct value *page = value_at(reply, 1);
    set_cursor(p, "", value_at(reply, 0));
    for (uint32_t i = 0; i + width <= page->n; i += width)
        p->out->value += hash64_seed(value_text(page + i + width),
                                     hash64(value_text(page + 1 + i)));
    if (width == 2 && page->n > 1 && p->reader->has_field_ttls)
        field_ttls_ask(p, page);
    else if (strcmp(p->cursor, "0") != 0)
        scan_ask(p);
}

static void scan_ask(struct probe *p)
{
    begin(p, scan_step, strcmp(p->out->type, "hash") == 0 ? "HSCAN" : "SSCAN", NULL, 3);
    add_text(p, p->cursor);
    add_text(p, "COUNT");
    add_text(p, PAGE_TEXT);
}

/* ---- streams ---- */

static void pending_ask(struct probe *p);
static void entries_ask(struct probe *p);

/* A pending entry has an id, a consumer, an idle time and a delivery count. Redis does
 * not replicate every change of the last two. */
static void pending_step(struct probe *p, const struct value *reply)
{
    const struct value *entry = reply + 1;
    struct cursor names = cursor_of(buf_bytes(&p->names));
    struct bytes group;

    for (uint32_t i = 0; i < reply->n && entry->n == 4; i++, entry += entry->span) {
        mix(p, value_at(entry, 0));
        mix(p, value_at(entry, 1));
        set_cursor(p, "(", value_at(entry, 0));
    }
    if (reply->n < PAGE && get_blob(&names, &group)) {
        buf_remove_prefix(&p->names, p->names.len - cursor_remaining(&names));
        strcpy(p->cursor, "-");
    }
    pending_ask(p);
}

static void pending_ask(struct probe *p)
{
    struct cursor names = cursor_of(buf_bytes(&p->names));
    struct bytes group;

    if (p->names.len == 0 || !get_blob(&names, &group)) return;
    begin(p, pending_step, "XPENDING", NULL, 4);
    reply_bulk(&(struct reply){&p->command, 2}, group);
    add_text(p, p->cursor);
    add_text(p, "+");
    add_text(p, PAGE_TEXT);
}

static void groups_step(struct probe *p, const struct value *reply)
{
    const struct value *group = reply + 1;

    for (uint32_t i = 0; i < reply->n; i++, group += group->span) {
        mix(p, value_of(group, "name"));
        mix(p, value_of(group, "last-delivered-id"));
        buf_put_blob(&p->names, value_text(value_of(group, "name")));
    }
    strcpy(p->cursor, "-");
    pending_ask(p);
}

static void stream_step(struct probe *p, const struct value *reply)
{
    mix(p, value_of(reply, "last-generated-id"));
    begin(p, groups_step, "XINFO", "GROUPS", 0);
}

static void entries_step(struct probe *p, const struct value *reply)
{
    const struct value *entry = reply + 1;

    for (uint32_t i = 0; i < reply->n && entry->n == 2; i++, entry += entry->span) {
        mix(p, entry);
        set_cursor(p, "(", value_at(entry, 0));
    }
    if (reply->n == PAGE)
        entries_ask(p);
    else
        begin(p, stream_step, "XINFO", "STREAM", 0);
}

static void entries_ask(struct probe *p)
{
    begin(p, entries_step, "XRANGE", NULL, 4);
    add_text(p, p->cursor);
    add_text(p, "+");
    add_text(p, "COUNT");
    add_text(p, PAGE_TEXT);
}

/* ---- any key ---- */

static void expiry_step(struct probe *p, const struct value *reply)
{
    const char *type = p->out->type;

    p->out->expiry_ms = reply->integer;
    p->out->has_changed = reply->integer == -2;
    if (reply->integer >= 0 && !p->reader->has_expiry_time)
        p->out->expiry_ms += (int64_t)clock_ms();
    snprintf(p->cursor, sizeof p->cursor, "%s", strcmp(type, "stream") == 0 ? "-" : "0");
    if (strcmp(type, "string") == 0) string_ask(p);
    if (strcmp(type, "list") == 0 || strcmp(type, "zset") == 0) range_ask(p);
    if (strcmp(type, "hash") == 0 || strcmp(type, "set") == 0) scan_ask(p);
    if (strcmp(type, "stream") == 0) entries_ask(p);
}

static void type_step(struct probe *p, const struct value *reply)
{
    snprintf(p->out->type, sizeof p->out->type, "%.*s", (int)reply->text.len,
             (const char *)reply->text.at);
    if (p->reader->only_type || strcmp(p->out->type, "none") == 0) return;
    begin(p, expiry_step, p->reader->has_expiry_time ? "PEXPIRETIME" : "PTTL", NULL, 0);
}

static bool refused(struct client *c, const struct value *reply)
{
    char text[LOAD_KEY_TEXT];

    snprintf(c->error, sizeof c->error, "a read failed: %s", load_key_text(reply->text, text));
    return false;
}

static bool probe_receive(struct probe *p)
{
    void (*step)(struct probe *, const struct value *) = p->step;
    const struct value *reply;

    if (!client_receive(p->reader->client, &reply)) return false;
    p->step = NULL;
    p->command.len = 0;
    if (reply->kind != VALUE_ERROR)
        step(p, reply);
    else if (is_code(reply, "WRONGTYPE") || is_code(reply, "NOGROUP") ||
             bytes_equal(reply->text, BYTES_OF("ERR no such key")))
        p->out->has_changed = true;
    else
        return refused(p->reader->client, reply);
    return true;
}

/* Sends the next command of unfinished probes, and handles the replies. Sets *n_sent. */
static bool run_round(struct probe *probes, uint32_t n, struct buf *pipeline, uint32_t *n_sent)
{
    uint32_t end = 0;

    pipeline->len = *n_sent = 0;
    for (; end < n && pipeline->len < PIPELINE_BYTES; end++) {
        buf_put(pipeline, probes[end].command.at, probes[end].command.len);
        *n_sent += probes[end].step != NULL;
    }
    if (*n_sent > 0 && !client_send(probes->reader->client, buf_bytes(pipeline))) return false;
    for (uint32_t i = 0; i < end; i++)
        if (probes[i].step != NULL && !probe_receive(&probes[i])) return false;
    return true;
}

static bool select_database(const struct fingerprint_reader *r)
{
    const struct value *reply;
    char number[16];

    snprintf(number, sizeof number, "%u", r->database);
    return client_call(r->client, 2, (const char *const[]){"SELECT", number}, &reply) &&
           (reply->kind != VALUE_ERROR || refused(r->client, reply));
}

bool fingerprints_read(const struct fingerprint_reader *r, const struct bytes *keys, uint32_t n,
                       struct fingerprint *out)
{
    struct probe probes[FINGERPRINT_KEYS_MAX];
    struct buf pipeline = buf_new(r->mem);
    uint32_t n_sent = n;

    check(n <= FINGERPRINT_KEYS_MAX);
    for (uint32_t i = 0; i < n; i++) {
        out[i] = (struct fingerprint){0};
        probes[i] = (struct probe){.reader = r,
                                   .key = keys[i],
                                   .out = &out[i],
                                   .command = buf_new(r->mem),
                                   .names = buf_new(r->mem)};
        begin(&probes[i], type_step, "TYPE", NULL, 0);
    }
    bool good = select_database(r);
    while (good && n_sent > 0)
        good = run_round(probes, n, &pipeline, &n_sent);
    for (uint32_t i = 0; i < n; i++) {
        buf_free(&probes[i].command);
        buf_free(&probes[i].names);
    }
    buf_free(&pipeline);
    return good;
}
