/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoders of the protocol between servers. The input is decoded unchanged,
 * and again with a corrected frame header and checksum so that the fuzzer also reaches
 * the message bodies. A body that decodes must encode to the same bytes. */
#include <stdint.h>
#include <stdlib.h>

#include "base/json.h"
#include "base/utf8.h"
#include "data/json/text/value.h"
#include "wire/evict_message.h"
#include "wire/feed_message.h"
#include "wire/frame.h"
#include "wire/meta_command.h"
#include "wire/report.h"
#include "wire/status_record.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void *heap_resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    (void)size_old;
    if (size_new == 0) {
        free(old);
        return NULL;
    }
    return realloc(old, size_new);
}

/* Checks that a meta command that decodes from `args` encodes to the same arguments. */
static void check_meta_command(const struct bytes *args, uint32_t n_args, struct mem *mem)
{
    struct buf command = buf_new(mem), again = buf_new(mem);
    struct meta_command o;

    if (meta_command_decode(args, n_args, &o) && o.kind != META_COMMAND_NONE) {
        forward_put_command(&command, args, n_args);
        meta_command_encode(&again, &o);
        check(bytes_equal(buf_bytes(&again), buf_bytes(&command)));
    }
    buf_free(&command);
    buf_free(&again);
}

static void check_forward(struct bytes in, struct buf *again)
{
    struct forward f;

    if (!forward_decode(in, &f)) return;
    forward_encode(again, &f);
    for (uint32_t i = 0; i < f.n_watches; i++) {
        struct forward_watch w;
        check(forward_get_watch(&f.watches, &w));
        forward_put_watch(again, &w);
    }
    for (uint32_t i = 0; i < f.n_commands; i++) {
        uint32_t n_args = 0;
        check(forward_get_n_args(&f.commands, &n_args));
        struct bytes *args = malloc(n_args * sizeof *args);
        check(args != NULL);
        for (uint32_t a = 0; a < n_args; a++)
            check(get_blob(&f.commands, &args[a]));
        forward_put_command(again, args, n_args);
        if (f.kind == FORWARD_META) check_meta_command(args, n_args, again->mem);
        free(args);
    }
    check(cursor_remaining(&f.watches) == 0 && cursor_remaining(&f.commands) == 0);
    check(bytes_equal(buf_bytes(again), in));
}

static void check_forward_reply(struct bytes in, struct buf *again)
{
    struct forward_reply r;

    if (!forward_reply_decode(in, &r)) return;
    forward_reply_encode(again, &r);
    check(bytes_equal(buf_bytes(again), in));
}

/* Checks that any text from a peer becomes a valid and printable JSON string. */
static void check_json(struct bytes text, struct mem *mem)
{
    struct buf object = buf_new(mem);

    json_open(&object, NULL, '{');
    json_add_text(&object, "text", text);
    json_close(&object, '}');
    check(json_is_printable_object(buf_bytes(&object), mem));
    buf_free(&object);
}

static void check_status_records(struct bytes in, struct mem *mem)
{
    struct cursor c = cursor_of(in);
    struct buf again = buf_new(mem);
    struct status_record r;

    while (status_record_next(&c, &r)) {
        status_record_put(&again, &r);
        if (r.kind == STATUS_RECORD_SERVER) check_json(r.as.server.info, mem);
        if (r.kind == STATUS_RECORD_EVENT) check_json(r.as.event.text, mem);
    }
    check(bytes_equal(buf_bytes(&again), in));
    buf_free(&again);
}

static void check_report(struct bytes in, struct buf *again)
{
    struct report r;

    if (!report_decode(in, &r)) return;
    check_status_records(r.records, again->mem);
    report_encode(again, &r);
    for (uint32_t i = 0; i < r.n_rows; i++) {
        struct report_row row;
        report_next_row(&r, &row);
        report_put_row(again, r.kind, &row);
    }
    check(cursor_remaining(&r.rows) == 0);
    check(bytes_equal(buf_bytes(again), in));
}

static void check_feed_message(struct bytes in, struct buf *again)
{
    struct feed_message m, second;

    if (!feed_message_decode(in, &m)) return;
    feed_message_encode(again, &m);
    check(feed_message_decode(buf_bytes(again), &second));
    check(second.kind == m.kind && second.query_id == m.query_id);
    check(second.query.epoch == m.query.epoch);
    check(bytes_equal(second.query.id, m.query.id));
    check(bytes_equal(second.outcome.bytes, m.outcome.bytes));
}

static void check_evict_message(struct bytes in, struct buf *again)
{
    struct evict_message m;
    struct evict_summary summary;
    struct evict_order order;

    if (!evict_message_decode(in, &m)) return;
    evict_message_put_header(again, &m);
    while (m.kind == EVICT_SUMMARIES && evict_message_next_summary(&m.rows, &summary))
        evict_message_put_summary(again, &summary);
    while (m.kind == EVICT_ORDERS && evict_message_next_order(&m.rows, &order))
        evict_message_put_order(again, &order);
    check(bytes_equal(buf_bytes(again), in));
}

static void check_messages(struct bytes in, struct mem *mem)
{
    struct cursor c = cursor_of(in);
    struct message m;

    while (message_decode(&c, &m) == MESSAGE_OK) {
        struct buf again = buf_new(mem);
        switch (m.kind) {
        case MESSAGE_RAFT: break; /* Covered by raft_msg_fuzz.c. */
        case MESSAGE_FORWARD: check_forward(m.body, &again); break;
        case MESSAGE_FORWARD_REPLY: check_forward_reply(m.body, &again); break;
        case MESSAGE_FEED: check_feed_message(m.body, &again); break;
        case MESSAGE_EVICT: check_evict_message(m.body, &again); break;
        case MESSAGE_STATUS: break;
        case MESSAGE_REPORT: check_report(m.body, &again); break;
        case MESSAGE_IDLE: break;    /* The body is one number. */
        case MESSAGE_MOVED: break;   /* The body is a number and a blob. */
        case MESSAGE_CLOCK: break;   /* The body contains only numbers. */
        case MESSAGE_CAUSAL: break;  /* Covered by causal_fuzz.c. */
        case MESSAGE_SCRIPT: break;  /* The body is a number and a string. */
        case MESSAGE_RELAY:          /* Decoded in src/peer/relay.c. */
        case MESSAGE_LINKS:          /* Decoded in src/peer/links.c. */
        case MESSAGE_TLS_FAILURES:   /* The body contains only numbers. */
        case MESSAGE_ABSENCE:        /* Decoded in src/controller/absence.c. */
        case MESSAGE_COPIES:         /* Decoded in src/route/replica_count.c. */
        case MESSAGE_BACKLOG:        /* The body contains only numbers. */
        case MESSAGE_INTEGRITY:      /* Decoded in src/wire/integrity.c. */
        case MESSAGE_RESHARD:        /* See reshard_batch_fuzz.c. */
        case MESSAGE_ACCESSES:       /* The body contains only numbers. */
        case MESSAGE_DEPARTURE:      /* The body contains only numbers. */
        case MESSAGE_PAUSED:         /* The body contains only numbers. */
        case MESSAGE_RETENTION:      /* Decoded in src/controller/retention. */
        case MESSAGE_ADMIN_TUNNEL:   /* Decoded in src/client/admin_tunnel.c. */
        case MESSAGE_THROTTLE:       /* The body is one byte. */
        case MESSAGE_WAITER:         /* Decoded in src/route/blocking/waiters.c. */
        case MESSAGE_CHANNEL: break; /* Decoded in src/pubsub/peer_messages.c. */
        case MESSAGE_KIND_END: check(false);
        }
        buf_free(&again);
    }
}

static void check_frame_body(const struct frame *f, struct mem *mem)
{
    struct buf again = buf_new(mem);
    union {
        struct hello hello;
        struct join_request join;
        struct join_reply joined;
        struct piece piece;
        struct probe_body probe;
    } got;
    bool is_decoded = false;

    switch (f->kind) {
    case FRAME_HELLO:
        is_decoded = hello_decode(f->body, &got.hello);
        if (is_decoded) hello_encode(&again, &got.hello);
        break;
    case FRAME_JOIN:
        is_decoded = join_request_decode(f->body, &got.join);
        if (is_decoded) join_request_encode(&again, &got.join);
        break;
    case FRAME_JOINED:
        is_decoded = join_reply_decode(f->body, &got.joined);
        if (is_decoded) join_reply_encode(&again, &got.joined);
        break;
    case FRAME_PIECE:
        is_decoded = piece_decode(f->body, &got.piece);
        if (!is_decoded) break;
        piece_encode_header(buf_extend(&again, PIECE_HEADER_BYTES), &got.piece);
        buf_put(&again, got.piece.bytes.at, got.piece.bytes.len);
        break;
    case FRAME_PROBE:
        is_decoded = probe_decode(f->body, &got.probe);
        if (is_decoded) probe_encode(&again, &got.probe);
        break;
    case FRAME_BATCH: check_messages(f->body, mem); break;
    case FRAME_PROOF:
    case FRAME_BUSY:
    case FRAME_PING:
    case FRAME_MARK:
    case FRAME_RECEIPT:
    case FRAME_KEEPALIVE:
    case FRAME_COMPRESSED: /* Covered by compression_fuzz.c. */
    case FRAME_REFUSED: break;
    case FRAME_KIND_END: check(false);
    }
    if (is_decoded) check(bytes_equal(buf_bytes(&again), f->body));
    buf_free(&again);
}

static void check_raw_frames(struct bytes in, struct mem *mem)
{
    struct frame f;
    size_t used, want;

    for (;;) {
        const enum frame_result r = frame_decode(in, &used, &want, &f);
        if (r == FRAME_INCOMPLETE) check(want > in.len);
        if (r != FRAME_OK) return;
        check(used >= FRAME_HEADER_BYTES && used <= in.len);
        check_frame_body(&f, mem);
        in = (struct bytes){in.at + used, in.len - used};
    }
}

static void check_with_valid_header(struct bytes in, struct mem *mem)
{
    if (in.len < FRAME_HEADER_BYTES || in.len > FRAME_BYTES_MAX) return;
    const uint8_t kind = (uint8_t)(in.at[7] % (FRAME_KIND_END - 1) + 1);

    struct buf b = buf_new(mem);
    const size_t start = frame_begin(&b, &(struct frame){.kind = (enum frame_kind)kind});
    buf_put(&b, in.at + FRAME_HEADER_BYTES, in.len - FRAME_HEADER_BYTES);
    frame_end(&b, start);

    struct frame f;
    size_t used = 0, want;
    check(frame_decode(buf_bytes(&b), &used, &want, &f) == FRAME_OK && used == b.len);
    check_frame_body(&f, mem);
    buf_free(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = {.resize = heap_resize};

    check_raw_frames((struct bytes){data, size}, &mem);
    check_with_valid_header((struct bytes){data, size}, &mem);
    check(mem.used == 0);
    return 0;
}
