/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the requests of a scan. See scanner.h. */
#include "mirror/diff/scanner.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/minmax.h"
#include "base/text.h"
#include "host/os/entropy.h"
#include "mirror/feed/reader.h"

enum {
    BUCKET_KEYS = 16,
    USUAL_ENTRY_BYTES = 640 << 10, /* Version 0.4.0 does not report the size of an entry. */
    OPTIONS_MAX = 8,
    REPLY_TIMEOUT_MS = 70000, /* A snapshot may wait a minute for its checkpoint. */
    RETRY_LIMIT_MS = 20000,
    RETRY_PAUSE_MS = 100,
};
#define REPLY_MAX_BYTES ((size_t)4 << 30)

bool scanner_fail(struct scanner *c, const char *format, ...)
{
    char text[LINK_ERROR_MAX];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    snprintf(c->error, sizeof c->error, "%s: %s", c->side == SIDE_SOURCE ? "source" : "target",
             text);
    return false;
}

static bool fail_as_unexpected(struct scanner *c)
{
    c->is_error_permanent = true;
    return scanner_fail(c, "unexpected reply; the server may run an incompatible version");
}

bool scanner_open(struct scanner *c, struct mem *mem, enum side side,
                  const struct cli_target *address)
{
    *c = (struct scanner){.mem = mem, .side = side};
    if (link_open_at_least_one(&c->link, address, REPLY_TIMEOUT_MS)) return true;
    c->is_error_permanent = c->link.is_denied;
    return scanner_fail(c, "%s", c->link.is_denied ? c->link.error : c->link.client.error);
}

void scanner_close(struct scanner *c)
{
    link_close(&c->link);
}

/* ---- commands ---- */

static const struct resp_value *send_once(struct scanner *c, struct bytes request)
{
    struct cluster_link *l = &c->link;
    const struct resp_value *reply = NULL;

    if (l->is_open || link_reconnect(l)) {
        const uint64_t sent_ms = clock_ms();

        l->client.reply_max = REPLY_MAX_BYTES;
        if (link_send(l, request)) reply = link_receive(l);
        if (reply != NULL) scan_cost_add_reply(&c->cost, clock_ms() - sent_ms);
    }
    if (reply == NULL) (void)scanner_fail(c, "%s", l->error);
    return reply;
}

/* Returns the reply, which may be a permanent error. */
static const struct resp_value *call(struct scanner *c, const struct bytes *args, uint32_t n_args)
{
    const struct retry retry = retry_begin(RETRY_LIMIT_MS, RETRY_PAUSE_MS);
    struct buf request = buf_new(c->mem);
    const struct resp_value *reply;

    resp_encode_command(&request, args, n_args);
    do {
        if (c->on_progress != NULL) c->on_progress(c->context);
        reply = send_once(c, buf_bytes(&request));
        if (reply != NULL && reply->kind == VALUE_ERROR)
            (void)scanner_fail(c, "%.*s", BYTES_ARGS(reply->text));
        if (reply != NULL && is_transient_or_full_error(reply)) reply = NULL;
        if (reply == NULL) link_avoid_server(&c->link);
    } while (reply == NULL && !c->is_cancelled && retry_wait(&retry));
    buf_free(&request);
    c->is_error_permanent |= reply != NULL && has_error_code(reply, "NOPERM");
    return reply;
}

const struct resp_value *scanner_read(struct scanner *c, struct bytes name, struct bytes id,
                                      const struct bytes *options, uint32_t n_options)
{
    struct bytes args[OPTIONS_MAX + 4] = {BYTES_OF("XREAD")};
    uint32_t n = 1;

    check(n_options <= OPTIONS_MAX);
    for (uint32_t i = 0; i < n_options; i++)
        args[n++] = options[i];
    args[n++] = BYTES_OF("STREAMS");
    args[n++] = name;
    args[n++] = id;
    const struct resp_value *reply = call(c, args, n);
    if (reply == NULL || reply->kind == VALUE_ERROR) return NULL;
    const struct resp_value *list = feed_reply_entries(reply);

    if (list != NULL && list->n > 0) return list;
    (void)fail_as_unexpected(c);
    return NULL;
}

/* ---- keyspaces ---- */

uint64_t scanner_estimate_keys(struct scanner *c, struct bytes keyspace)
{
    const struct resp_value *list = call(c, WORDS(BYTES_OF("SHARD"), BYTES_OF("LIST"), keyspace));
    uint64_t sum = 0, shard = 0, shard_keys = 0;

    c->is_error_permanent = false;
    if (list == NULL || list->kind != VALUE_ARRAY) return 0;
    FOR_ELEMENTS (row, list) {
        if (row_get_count(row, "shard") != shard) {
            sum += shard_keys;
            shard_keys = 0;
        }
        shard = row_get_count(row, "shard");
        shard_keys = max_u64(shard_keys, row_get_count(row, "keys"));
    }
    return sum + shard_keys;
}

static const struct resp_value *list_streams(struct scanner *c, struct bytes keyspace)
{
    struct bytes args[3 + 2 * CLI_ARGS_MAX] = {BYTES_OF("KEYSPACE"), BYTES_OF("FEED"), keyspace};
    uint32_t n = 3;

    for (int i = 0; c->prefixes != NULL && i < c->prefixes->n; i++) {
        args[n++] = BYTES_OF("PREFIX");
        args[n++] = bytes_of_str(c->prefixes->items[i]);
    }
    return call(c, args, n);
}

bool scanner_describe(struct scanner *c, struct bytes keyspace, struct keyspace_summary *out)
{
    const struct resp_value *reply = call(c,
                                          WORDS(BYTES_OF("KEYSPACE"), BYTES_OF("INFO"), keyspace));

    *out = (struct keyspace_summary){.streams = out->streams};
    out->streams.len = 0;
    if (reply == NULL) return false;
    if (reply->kind == VALUE_ERROR) return has_error_code(reply, "NOKEYSPACE");
    const struct bytes mode = row_get_text(reply, "mode");
    out->exists = true;
    out->has_leader = bytes_equal_str(mode, "raft") || bytes_equal_str(mode, "primary");
    reply = list_streams(c, keyspace);
    if (reply == NULL || reply->kind == VALUE_ERROR) return false;
    if (reply->kind != VALUE_ARRAY || reply->n == 0) return fail_as_unexpected(c);
    for (uint32_t i = 0; i < reply->n; i++) {
        const struct bytes name = value_text(reply + 1 + i);
        buf_put_varint(&out->streams, name.len + strlen(":full"));
        buf_put(&out->streams, name.at, name.len);
        buf_putf(&out->streams, ":full");
    }
    return true;
}

const struct resp_value *scanner_read_catalog(struct scanner *c)
{
    const struct resp_value *reply = call(
        c, WORDS(BYTES_OF("KEYSPACE"), BYTES_OF("FEED"), BYTES_OF("*")));

    if (reply == NULL || reply->kind == VALUE_ERROR) return NULL;
    const struct bytes stream = reply->kind == VALUE_ARRAY && reply->n == 1 ? value_text(reply + 1)
                                                                            : BYTES_OF("");
    struct buf name = buf_new(c->mem);
    buf_putf(&name, "%.*s:full", BYTES_ARGS(stream));
    reply = scanner_read(c, buf_bytes(&name), BYTES_OF("0"), NULL, 0);
    buf_free(&name);
    return reply != NULL ? value_array_at(reply + 1, 1) : NULL;
}

struct hash_options hash_options_for(uint64_t n_keys, bool is_exact)
{
    struct hash_options o = {.seed = entropy_u64() >> 1, .is_exact = is_exact};

    while (o.bits < BUCKET_BITS_MAX && n_keys > (uint64_t)BUCKET_KEYS * bucket_count(o.bits))
        o.bits++;
    return o;
}

/* ---- one snapshot ---- */

struct scan scan_new(struct mem *mem, struct bytes name, uint32_t epoch)
{
    struct scan s = {.name = name, .epoch = epoch};

    s.id = s.run_storage = s.selection = buf_new(mem);
    buf_put_u8(&s.id, '0');
    return s;
}

void scan_free(struct scan *s)
{
    buf_free(&s->id);
    buf_free(&s->run_storage);
    buf_free(&s->selection);
}

static bool decode_runs(struct scanner *c, struct scan *s, struct bytes encoded)
{
    struct hashed_run run = {0};

    s->run_storage.len = s->selection.len = s->n_runs = 0;
    for (struct cursor in = cursor_of(encoded); cursor_remaining(&in) > 0; s->n_runs++) {
        if (!hashed_run_next(&in, &run) ||
            (run.bucket != BUCKET_NONE && run.bucket >= bucket_count(c->options.bits)))
            return fail_as_unexpected(c);
        buf_put(&s->run_storage, &run, sizeof run);
    }
    s->runs = (struct hashed_run *)(void *)s->run_storage.at;
    return true;
}

bool scan_next_entry(struct scanner *c, struct scan *s)
{
    char bits[I64_TEXT_MAX], seed[I64_TEXT_MAX], epoch[I64_TEXT_MAX];
    const struct bytes options[] = {bytes_of_str(c->options.is_exact ? "EXACTHASH" : "HASH"),
                                    format_i64_as_bytes(bits, c->options.bits),
                                    BYTES_OF("SEED"),
                                    format_i64_as_bytes(seed, (int64_t)c->options.seed),
                                    BYTES_OF("EPOCH"),
                                    format_i64_as_bytes(epoch, s->epoch)};
    const bool is_first = bytes_equal_str(buf_bytes(&s->id), "0");
    int64_t size;

    if (c->before_entry != NULL && !c->before_entry(c->context, c)) return false;
    const struct resp_value *list = scanner_read(c, s->name, buf_bytes(&s->id), options, 6);
    if (list == NULL) return false;
    const struct bytes id = value_text(value_array_at(list + 1, 0));
    const struct resp_value *fields = value_array_at(list + 1, 1);
    if (!is_first && row_text_equals(fields, "snapshot", "begin"))
        return scanner_fail(c, "a snapshot was interrupted, for example by a failover");
    buf_set(&s->id, id);
    s->commit_ms = row_parse_number(fields, "commit");
    if (!parse_i64(row_get_text(fields, "size"), &size) || size < 0) size = USUAL_ENTRY_BYTES;
    scan_cost_add_entry(&c->cost, (uint64_t)size, is_first);
    c->is_in_snapshot = s->commit_ms == 0;
    return decode_runs(c, s, row_get_text(fields, "effects"));
}

void scan_select_run(struct scan *s, size_t i)
{
    while (s->selection.len <= i / 8)
        buf_put_u8(&s->selection, 0);
    s->selection.at[i / 8] |= (uint8_t)(1 << i % 8);
}

bool scan_fetch_selected(struct scanner *c, struct scan *s, enum hasher_output output,
                         struct bytes *out)
{
    const struct bytes options[] = {bytes_of_str(output == HASHER_KEYS ? "KEYS" : "EFFECTS"),
                                    buf_bytes(&s->selection)};

    *out = BYTES_OF("");
    if (s->selection.len == 0) return true;
    const struct resp_value *list = scanner_read(c, s->name, buf_bytes(&s->id), options, 2);
    if (list != NULL) *out = row_get_text(value_array_at(list + 1, 1), "effects");
    scan_cost_add_entry(&c->cost, 0, false);
    return list != NULL;
}

/* ---- whole keyspaces ---- */

static bool walk_entry(struct scanner *c, struct scan *s, const struct scan_output *out)
{
    struct bytes keys;

    if (!scan_next_entry(c, s)) return false;
    for (size_t i = 0; i < s->n_runs; i++) {
        const struct hashed_run run = s->runs[i];
        if (run.bucket == BUCKET_NONE) continue;
        if (out->sums != NULL)
            out->sums[run.bucket] += c->side == SIDE_SOURCE ? 0 - run.hash : run.hash;
        else if (out->is_wanted[run.bucket])
            scan_select_run(s, i);
    }
    if (out->sums != NULL) return true;
    if (!scan_fetch_selected(c, s, HASHER_KEYS, &keys)) return false;
    if (key_table_add(out->table, c->side, keys)) return true;
    return out->table->is_full ? scanner_fail(c, "too many keys differ") : fail_as_unexpected(c);
}

/* Reads the next stream of each side that has one, alternating between the sides. */
static struct scanner *walk_next_streams(struct scanner *sides, struct cursor streams[N_SIDES],
                                         int n_sides, const struct scan_output *out)
{
    struct scan scans[N_SIDES];
    struct scanner *failed = NULL;
    struct bytes name;

    for (int i = 0; i < n_sides; i++)
        scans[i] = scan_new(sides[i].mem, get_blob(&streams[i], &name) ? name : BYTES_OF(""), 0);
    for (bool has_read = true; has_read && failed == NULL;) {
        has_read = false;
        for (int i = 0; i < n_sides && failed == NULL; i++) {
            if (scans[i].name.len == 0 || scans[i].commit_ms != 0) continue;
            has_read = true;
            if (!walk_entry(&sides[i], &scans[i], out)) failed = &sides[i];
        }
    }
    for (int i = 0; i < n_sides; i++)
        scan_free(&scans[i]);
    return failed;
}

struct scanner *scanners_read_keyspace(struct scanner *sides, const struct keyspace_summary *copies,
                                       int n_sides, const struct scan_output *out)
{
    struct cursor streams[N_SIDES];
    struct scanner *failed = NULL;

    for (int i = 0; i < N_SIDES; i++)
        streams[i] = cursor_of(i < n_sides ? buf_bytes(&copies[i].streams) : BYTES_OF(""));
    while (failed == NULL && cursor_remaining(&streams[0]) + cursor_remaining(&streams[1]) > 0)
        failed = walk_next_streams(sides, streams, n_sides, out);
    return failed;
}
