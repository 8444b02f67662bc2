/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the parsers of server replies and small files in src/cli and src/host. The first
 * input byte selects the parser from the array `parsers`. */
#include <stdlib.h>

#include "base/hash.h"
#include "base/prng.h"
#include "cli/bench/reply_scanner.h"
#include "cli/feed/cursor_file.h"
#include "data/effect.h"
#include "data/mirror_cursor.h"
#include "host/disk/members_file.h"
#include "libclient/output/timestamp.h"
#include "mem_test_alloc.h"
#include "memory_file.h"
#include "migrate/source/address.h"
#include "mirror/feed/parse.h"
#include "mirror/feed/streams.h"
#include "mirror/legacy/legacy.h"
#include "mirror/target/plan.h"
#include "mirror/target/record.h"

#define STREAM BYTES_OF("__feed__:{k}:1:0123abcd")

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* ---- a transport that receives the input, and never sends ---- */

static struct cursor unreceived;
static struct prng *read_size_prng; /* Chooses the size of each read, unless NULL. */

ssize_t transport_receive(struct transport *c, void *into, size_t size)
{
    const size_t len_max = read_size_prng != NULL ? prng_range(read_size_prng, 1, 32) : size;
    const size_t len = len_max < cursor_remaining(&unreceived) ? len_max
                                                               : cursor_remaining(&unreceived);

    (void)c;
    memcpy(into, unreceived.at, len);
    unreceived.at += len;
    return (ssize_t)len;
}

void transport_close(struct transport *c)
{
    (void)c;
}

void transport_use_tls(struct transport *c, SSL_CTX *context, const char *name)
{
    (void)c, (void)context, (void)name;
    abort();
}

void transport_accept_common_name(struct transport *c)
{
    (void)c;
    abort();
}

enum handshake_result transport_handshake(struct transport *c)
{
    (void)c;
    abort();
}

ssize_t transport_send(struct transport *c, struct bytes bytes)
{
    (void)c, (void)bytes;
    abort();
}

const char *transport_error_text(const struct transport *c, int error,
                                 char text[TRANSPORT_ERROR_MAX])
{
    (void)c, (void)error;
    text[0] = 0;
    return text;
}

/* ---- replies ---- */

static void put_reply(struct buf *out, const struct resp_value *reply)
{
    for (const struct resp_value *v = reply; v < reply + reply->span; v++) {
        const int len = (int)v->text.len;
        if (v->kind == VALUE_ARRAY) buf_putf(out, "*%u", v->n);
        if (v->kind == VALUE_NULL) buf_putf(out, "$-1");
        if (v->kind == VALUE_BULK) buf_putf(out, "$%d\r\n", len);
        if (v->kind == VALUE_SIMPLE) buf_put_u8(out, '+');
        if (v->kind == VALUE_ERROR) buf_put_u8(out, '-');
        if (v->kind == VALUE_INTEGER) buf_put_u8(out, ':');
        buf_put(out, v->text.at, v->text.len);
        buf_putf(out, "\r\n");
        if (v->kind != VALUE_ARRAY || v->n == 0) continue;
        const struct resp_value *last = value_array_at(v, v->n - 1);
        check(last + last->span == v + v->span);
        check(value_map_get(v, "name") == NULL || value_map_get(v, "name") <= last);
    }
}

/* Appends the replies in `in` to `out`, up to the first invalid reply. */
static void receive_all(struct bytes in, struct prng *sizes, struct buf *out)
{
    struct resp_client c = {.transport.fd = -1, .strict_timeout = true};
    const struct resp_value *reply;

    unreceived = cursor_of(in);
    read_size_prng = sizes;
    while (resp_client_receive(&c, &reply))
        put_reply(out, reply);
    check(c.error[0] != 0);
    resp_client_close(&c);
}

/* Appends the result of each reply that `sennit bench` finds in `in`. */
static void scan_bench_replies(struct bytes in, size_t read_bytes, struct buf *out)
{
    struct reply_scanner r = {.replies_per_request = 1};

    for (size_t at = 0; at < in.len; at += read_bytes) {
        struct cursor part = cursor_of(
            (struct bytes){in.at + at, in.len - at < read_bytes ? in.len - at : read_bytes});
        for (enum reply_scan_result got;
             (got = reply_scanner_next(&r, &part)) != REPLY_SCAN_INCOMPLETE;) {
            buf_put_u8(out, (uint8_t)got);
            if (got == REPLY_SCAN_INVALID) return;
        }
    }
}

/* The results must not depend on how the input is split into reads. The accepted replies
 * must encode to the bytes that they were parsed from, except for the type of a null. */
static void fuzz_replies(struct mem *mem, struct bytes in)
{
    struct buf unsplit = buf_new(mem), split = buf_new(mem);
    struct prng sizes = prng_seed(hash64(in));

    receive_all(in, NULL, &unsplit);
    receive_all(in, &sizes, &split);
    check(bytes_equal(buf_bytes(&unsplit), buf_bytes(&split)) && unsplit.len <= in.len);
    for (size_t i = 0; i < unsplit.len; i++)
        check(unsplit.at[i] == in.at[i] || (unsplit.at[i] == '$' && in.at[i] == '*'));
    unsplit.len = split.len = 0;
    scan_bench_replies(in, in.len, &unsplit);
    scan_bench_replies(in, prng_range(&sizes, 1, 32), &split);
    check(bytes_equal(buf_bytes(&unsplit), buf_bytes(&split)));
    buf_free(&unsplit);
    buf_free(&split);
}

/* ---- the change feed ---- */

/* Checks that each stream is valid and is listed once, and frees the streams. */
static void check_and_free_streams(struct feed_reader *r)
{
    struct stream_name_parts name;

    while (r->n_streams > 0) {
        struct feed_stream *s = r->streams[r->n_streams - 1];
        check(parse_feed_stream_name(bytes_of_str(s->name), &name) && name.shard == s->shard);
        check(feed_id_is_valid(bytes_of_str(s->id)));
        check(feed_reader_find_stream(r, bytes_of_str(s->name)) == s);
        feed_reader_remove_stream(r, s);
    }
    free(r->streams);
}

static void load_cursor_file(struct bytes content)
{
    const struct memory_file file = memory_file_new(content);
    const struct cursor_file f = {.name = "cursor", .fd = file.fd};
    struct feed_reader r = {.n_streams = 0};

    feed_reader_add_stream(&r, STREAM, BYTES_OF("0"), BYTES_OF(""));
    if (cursor_file_load(&f, &r)) {
        check(r.n_streams > 0);
        for (uint32_t i = 0; i < r.n_streams; i++)
            check(strcmp(r.streams[i]->keyspace, "k") == 0);
    }
    check_and_free_streams(&r);
    close(file.fd);
}

/* Reads the input as a whole file, and as the stream lines of a file with a valid checksum. */
static void fuzz_cursor_file(struct mem *mem, struct bytes in)
{
    struct buf content = buf_new(mem);

    load_cursor_file(in);
    buf_putf(&content, "sennit-feed-cursor 1\n");
    buf_put(&content, in.at, in.len);
    buf_putf(&content, "end %08x\n", (unsigned)hash64(in));
    load_cursor_file(buf_bytes(&content));
    buf_free(&content);
}

/* The reader must have every successor of a valid field `next`. */
static void fuzz_successors(struct mem *mem, struct bytes in)
{
    struct feed_reader r = {.n_streams = 0};
    struct feed_successor successor;

    (void)mem;
    if (!feed_next_field_is_valid(in)) return;
    feed_stream_finish(&r, feed_reader_add_stream(&r, STREAM, BYTES_OF("0"), BYTES_OF("")), in);
    while (feed_parse_next_successor(&in, &successor))
        check(feed_reader_find_stream(&r, successor.stream) != NULL);
    check_and_free_streams(&r);
}

/* ---- mirrors ---- */

/* A cursor must survive printing as `sennit mirror` prints it. The server must agree on
 * whether that cursor is inside a snapshot. */
static void fuzz_mirror_cursor(struct mem *mem, struct bytes in)
{
    struct buf text = buf_new(mem);
    struct mirror_cursor c, again;

    (void)mirror_cursor_is_partial(in);
    if (!mirror_cursor_parse(in, &c)) return;
    buf_putf(&text, "%.*s %.*s", (int)c.stream.len, (const char *)c.stream.at, (int)c.id.len,
             (const char *)c.id.at);
    check(mirror_cursor_parse(buf_bytes(&text), &again));
    check(bytes_equal(again.stream, c.stream) && bytes_equal(again.id, c.id));
    if (c.id.at[0] != '0' || c.id.len == 1 || c.id.at[1] == '-') /* No leading zero. */
        check(mirror_cursor_is_partial(buf_bytes(&text)) ==
              (feed_id_compare(c.id, BYTES_OF("1-0")) < 0));
    buf_free(&text);
}

/* If the input is a cursor's name, the name of the last of that many shards must give the same
 * number, and must belong to that shard. */
static void fuzz_mirror_cursor_name(struct mem *mem, struct bytes in)
{
    const uint32_t n = mirror_cursor_name_shard_count(in);
    char text[MIRROR_NAME_MAX];

    (void)mem;
    if (n == 0 || n > SLOTS) return;
    const uint32_t first = SLOTS - SLOTS / n;
    const struct bytes name = mirror_cursor_name(text, BYTES_OF("k"), n, first, SLOTS - 1);
    check(mirror_cursor_name_shard_count(name) == n && key_slot(name) >= first);
}

/* ---- the state of a standby ---- */

/* Appends the encoding of a keyspace's decoded state. */
static void encode_keyspace_state(struct buf *out, struct keyspace_state state)
{
    struct saved_stream stream;

    keyspace_state_encode(out, &state);
    while (saved_stream_next(&state.streams, &stream)) {
        check(stream.first_slot <= stream.last_slot && stream.last_slot < SLOTS);
        saved_stream_encode(out, &stream);
    }
    check(cursor_remaining(&state.streams) == 0);
}

/* The list of carried objects may be malformed, because decoding a record does not look inside. */
static void check_carried(struct mem *mem, struct bytes list)
{
    struct buf carried = buf_new(mem);

    buf_put(&carried, list.at, list.len);
    carried_set(&carried, "user/", BYTES_OF("a"), true);
    carried_set(&carried, "user/", BYTES_OF("a"), false);
    buf_free(&carried);
}

/* An accepted record, and the keyspace's state in its body, must survive encoding again. */
static void fuzz_standby_record(struct mem *mem, struct bytes in)
{
    struct buf first = buf_new(mem), second = buf_new(mem);
    struct mirror_record r, again;
    struct keyspace_state state;

    if (!mirror_record_decode(in, &r) || r.state == RECORD_NONE) return;
    mirror_record_encode(&first, &r);
    check(mirror_record_decode(buf_bytes(&first), &again) && again.state == r.state &&
          again.stamp == r.stamp && again.cursor_sum == r.cursor_sum &&
          bytes_equal(again.journal, r.journal) && bytes_equal(again.body, r.body));
    first.len = 0;
    if (keyspace_state_decode(r.body, &state)) {
        check_carried(mem, state.carried);
        encode_keyspace_state(&first, state);
        check(keyspace_state_decode(buf_bytes(&first), &state));
        encode_keyspace_state(&second, state);
        check(bytes_equal(buf_bytes(&first), buf_bytes(&second)));
    }
    buf_free(&first);
    buf_free(&second);
}

/* The operations for a feed entry must have the entry's effects in order, apart from flushes. */
static void check_planned_entry(struct mem *mem, const struct operation *entry)
{
    struct buf plan = buf_new(mem);
    struct cursor effects = cursor_of(entry->payload);
    struct operation op;
    struct bytes piece;
    struct effect e;
    const bool is_valid = plan_add_entry(&plan, entry, false);
    struct cursor in = cursor_of(buf_bytes(&plan));

    while (is_valid && plan_next(&in, &op)) {
        if (op.kind == OP_FLUSH)
            check(effect_decode(&effects, &e) == EFFECT_OK && e.kind == EFFECT_FLUSH);
        else
            check(get_bytes(&effects, op.payload.len, &piece) && bytes_equal(piece, op.payload));
    }
    check(!is_valid || (cursor_remaining(&in) == 0 && cursor_remaining(&effects) == 0));
    buf_free(&plan);
}

/* The input is the pages of a journal. No part of an operation may decode, because a page can end
 * anywhere. Inputs are too short for a string that is divided into chunks. */
static void fuzz_standby_journal(struct mem *mem, struct bytes pages)
{
    struct buf encoded = buf_new(mem);
    struct operation op, again;

    if (pages.len > PLAN_PIECE_BYTES) return;
    for (struct cursor in = cursor_of(pages); plan_next(&in, &op); encoded.len = 0) {
        plan_add(&encoded, &op);
        struct cursor part = cursor_of((struct bytes){encoded.at, encoded.len - 1});
        struct cursor whole = cursor_of(buf_bytes(&encoded));
        check(!plan_next(&part, &again) && part.at == encoded.at);
        check(plan_next(&whole, &again) && cursor_remaining(&whole) == 0 && again.kind == op.kind &&
              bytes_equal(again.keyspace, op.keyspace) && bytes_equal(again.payload, op.payload));
        check_planned_entry(mem, &op);
    }
    buf_free(&encoded);
}

/* ---- others ---- */

/* An accepted file must have a list of addresses. */
static void fuzz_members_file(struct mem *mem, struct bytes in)
{
    const struct memory_file file = memory_file_new(in);
    struct members_file *f = members_file_open(file.path, &(struct endpoint){.port = 1}, false,
                                               NULL);
    struct endpoint address;

    (void)mem;
    if (f != NULL) {
        const char *list = members_file_addresses(f);
        do {
            const size_t len = strcspn(list, ",");
            check(endpoint_parse((struct bytes){(const uint8_t *)list, len}, &address));
            list += len;
        } while (*list++ == ',');
    }
    members_file_close(f);
    close(file.fd);
}

/* A time must survive printing and parsing again. */
static void fuzz_timestamp(struct mem *mem, struct bytes in)
{
    const int64_t year_10000_ms = INT64_C(253402300800000);
    char *text = feed_copy_text(in), printed[TIMESTAMP_TEXT_MAX];
    int64_t time_ms, again_ms;

    (void)mem;
    if (timestamp_parse(text, &time_ms) == NULL && time_ms < year_10000_ms)
        check(timestamp_parse(timestamp_format(time_ms, printed), &again_ms) == NULL &&
              again_ms == time_ms);
    free(text);
}

/* Hiding the login must not change the server that a valid address names. */
static void fuzz_source_address(struct mem *mem, struct bytes in)
{
    char *text = feed_copy_text(in);
    struct source_address original, hidden;

    (void)mem;
    const bool is_valid = source_address_parse(bytes_of_str(text), 6379, &original) == NULL;
    source_address_hide_login(text);
    if (is_valid && source_address_parse(bytes_of_str(text), 6379, &hidden) == NULL) {
        check(strcmp(hidden.server.host, original.server.host) == 0 && hidden.user[0] == 0);
        for (size_t i = 0; i < hidden.password.len; i++)
            check(hidden.password.at[i] == '*');
    }
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static void (*const parsers[])(struct mem *, struct bytes) = {
        fuzz_replies,         fuzz_cursor_file,   fuzz_successors,         fuzz_members_file,
        fuzz_timestamp,       fuzz_mirror_cursor, fuzz_mirror_cursor_name, fuzz_standby_record,
        fuzz_standby_journal, fuzz_source_address};
    struct mem mem = mem_for_test();

    if (size == 0 || data[0] >= sizeof parsers / sizeof *parsers) return 0;
    parsers[data[0]](&mem, (struct bytes){data + 1, size - 1});
    check(mem.used == 0);
    return 0;
}
