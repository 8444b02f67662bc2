/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the requests that a server forwards to a shard's leader, and their
 * replies. The body of a MESSAGE_FORWARD is:
 *
 *    u64 id, u8 (kind + 16 * reply limit), u64 term,
 *    u8 (resp + 4 * follows + 8 * has caller + 16 * database), position, blob dedup,
 *    the caller (only if the flag is set), varint n_watches, varint n_commands,
 *    n_watches times:   blob key, u64 change
 *    n_commands times:  varint n_args (at least 1), then n_args blobs
 *
 * The caller is a blob that is not empty. If the client's connection has flags, the caller
 * is instead an empty blob, u8 flags (1: import, 2: no-touch, 4: adoption round), the
 * adoption round as a varint if its flag is set, and a blob that may be empty.
 *
 * The body of a MESSAGE_FORWARD_REPLY is u64 id, u8 status, u64 term, u32 leader,
 * position, and then the reply bytes up to the end of the message.
 *
 * A position is u64 index, u64 term, u8 settled (0 or 1). frame.h explains the fields. */
#include "wire/frame.h"

enum { RESP_BITS = 4, RESP_MASK = (1 << RESP_BITS) - 1 };
enum { KIND_BITS = 4, KIND_MASK = (1 << KIND_BITS) - 1, FOLLOWS_BIT = 4 };
enum { CALLER_BIT = 8 };
enum { CLIENT_IMPORTS = 1, CLIENT_NO_TOUCH = 2, HAS_ADOPTION_ROUND = 4, FLAGS_ALL = 7 };
static_assert(FORWARD_KIND_END <= KIND_MASK + 1, "every kind must fit beside the limit");

uint64_t forward_limit_bytes(uint8_t limit)
{
    return limit == 0 || limit == FORWARD_UNLIMITED ? UINT64_MAX : UINT64_C(512) << limit;
}

uint8_t forward_limit_from_bytes(uint64_t bytes)
{
    uint8_t limit = 1;

    while (forward_limit_bytes(limit) < bytes)
        limit++;
    return limit;
}

/* Returns whether the header fields describe a request that a leader can execute. Both
 * the encoder and the decoder check this. */
static bool is_valid_header(const struct forward *f)
{
    if (f->kind < FORWARD_COMMANDS || f->kind >= FORWARD_KIND_END) return false;
    if (f->flow.follows && f->flow.limit == 0) return false;
    if (f->n_watches > FORWARD_COMMANDS_MAX) return false;
    if (f->n_commands > FORWARD_COMMANDS_MAX) return false;
    if (f->dedup_id.len > FORWARD_DEDUP_MAX) return false;
    if (f->dedup_id.len > 0 && f->kind != FORWARD_COMMANDS && f->kind != FORWARD_EXEC &&
        f->kind != FORWARD_PREPARE && f->kind != FORWARD_BLOCK)
        return false;

    /* The replies to FORWARD_WATCH and FORWARD_WAIT are binary log indexes and counts
     * instead of RESP, so these kinds need no RESP version. */
    const bool has_binary_reply = f->kind == FORWARD_WATCH || f->kind == FORWARD_WAIT;
    if (f->resp_version != 2 && f->resp_version != 3 && !(has_binary_reply && f->resp_version == 0))
        return false;

    if (f->kind == FORWARD_WAIT && f->n_watches == 0) return false;
    if (f->kind == FORWARD_META && f->n_commands == 0) return false;
    if (f->kind == FORWARD_TRANSFER_LEADER && f->n_commands == 0) return false;
    return true;
}

static void put_position(struct buf *out, const struct forward_position *p)
{
    buf_put_u64(out, p->index.v);
    buf_put_u64(out, p->term.v);
    buf_put_u8(out, p->is_committed);
}

static bool get_position(struct cursor *in, struct forward_position *out)
{
    uint8_t is_committed;

    if (!get_u64(in, &out->index.v) || !get_u64(in, &out->term.v)) return false;
    if (!get_u8(in, &is_committed) || is_committed > 1) return false;
    out->is_committed = is_committed == 1;
    return true;
}

void forward_encode(struct buf *out, const struct forward *f)
{
    const uint8_t flags = (uint8_t)(f->is_import * CLIENT_IMPORTS | f->no_touch * CLIENT_NO_TOUCH |
                                    (f->adoption_round != 0) * HAS_ADOPTION_ROUND);
    const bool has_caller = f->caller.len > 0 || flags != 0;

    check(is_valid_header(f));

    buf_put_u64(out, f->id);
    buf_put_u8(out, (uint8_t)(f->kind | (unsigned)f->flow.limit << KIND_BITS));
    buf_put_u64(out, f->term.v);
    buf_put_u8(out, (uint8_t)(f->resp_version | f->flow.follows * FOLLOWS_BIT |
                              has_caller * CALLER_BIT | f->database << RESP_BITS));
    put_position(out, &f->position);
    buf_put_blob(out, f->dedup_id);
    if (flags != 0) {
        buf_put_blob(out, BYTES_OF(""));
        buf_put_u8(out, flags);
        if (f->adoption_round != 0) buf_put_varint(out, f->adoption_round);
    }
    if (has_caller) buf_put_blob(out, f->caller);
    buf_put_varint(out, f->n_watches);
    buf_put_varint(out, f->n_commands);
}

void forward_put_watch(struct buf *out, const struct forward_watch *w)
{
    buf_put_blob(out, w->key);
    buf_put_u64(out, w->last_change.v);
}

void forward_put_command(struct buf *out, const struct bytes *args, uint32_t n_args)
{
    check(n_args > 0 && n_args <= FORWARD_ARGS_MAX);

    buf_put_varint(out, n_args);
    for (uint32_t i = 0; i < n_args; i++)
        buf_put_blob(out, args[i]);
}

void forward_put_watches_and_commands(struct buf *out, const struct forward *f)
{
    buf_put(out, f->watches.at, cursor_remaining(&f->watches));
    buf_put(out, f->commands.at, cursor_remaining(&f->commands));
}

void forward_set_target(uint8_t *body, uint64_t id, struct term term, uint8_t database,
                        const struct forward_position *position)
{
    store_u64le(body, id);
    /* The term follows the id (8 bytes) and kind (1 byte). */
    store_u64le(body + 9, term.v);
    body[17] = (uint8_t)((body[17] & RESP_MASK) | database << RESP_BITS);
    store_u64le(body + 18, position->index.v);
    store_u64le(body + 26, position->term.v);
    body[34] = position->is_committed;
}

void forward_set_flow(uint8_t *body, struct forward_flow flow)
{
    body[8] = (uint8_t)((body[8] & KIND_MASK) | flow.limit << KIND_BITS);
    body[17] = (uint8_t)((body[17] & ~FOLLOWS_BIT) | flow.follows * FOLLOWS_BIT);
}

static bool get_count(struct cursor *in, uint32_t max, uint32_t *out)
{
    uint64_t v;

    if (!get_varint(in, &v) || v > max) return false;
    *out = (uint32_t)v;
    return true;
}

bool forward_get_watch(struct cursor *in, struct forward_watch *out)
{
    return get_blob(in, &out->key) && get_u64(in, &out->last_change.v);
}

bool forward_get_n_args(struct cursor *in, uint32_t *n_args)
{
    return get_count(in, FORWARD_ARGS_MAX, n_args) && *n_args > 0 &&
           *n_args <= cursor_remaining(in);
}

static bool skip_command(struct cursor *in)
{
    struct bytes arg;
    uint32_t n_args;

    if (!forward_get_n_args(in, &n_args)) return false;
    for (uint32_t i = 0; i < n_args; i++)
        if (!get_blob(in, &arg)) return false;
    return true;
}

static bool get_caller(struct cursor *in, struct forward *f)
{
    uint8_t flags;

    if (!get_blob(in, &f->caller)) return false;
    if (f->caller.len > 0) return true;
    if (!get_u8(in, &flags) || flags == 0 || flags > FLAGS_ALL) return false;
    f->is_import = (flags & CLIENT_IMPORTS) != 0;
    f->no_touch = (flags & CLIENT_NO_TOUCH) != 0;
    if ((flags & HAS_ADOPTION_ROUND) != 0 &&
        (!get_varint(in, &f->adoption_round) || f->adoption_round == 0))
        return false;
    return get_blob(in, &f->caller);
}

static bool get_header(struct cursor *in, struct forward *f)
{
    uint8_t kind;

    if (!get_u64(in, &f->id)) return false;
    if (!get_u8(in, &kind)) return false;
    if (!get_u64(in, &f->term.v)) return false;
    if (!get_u8(in, &f->resp_version)) return false;
    if (!get_position(in, &f->position) || !get_blob(in, &f->dedup_id)) return false;
    if ((f->resp_version & CALLER_BIT) != 0 && !get_caller(in, f)) return false;
    if (!get_count(in, FORWARD_COMMANDS_MAX, &f->n_watches)) return false;
    if (!get_count(in, FORWARD_COMMANDS_MAX, &f->n_commands)) return false;
    f->database = f->resp_version >> RESP_BITS;
    f->flow = (struct forward_flow){kind >> KIND_BITS, (f->resp_version & FOLLOWS_BIT) != 0};
    f->resp_version &= RESP_MASK & ~(FOLLOWS_BIT | CALLER_BIT);
    f->kind = (enum forward_kind)(kind & KIND_MASK);
    return is_valid_header(f);
}

bool forward_decode_header(struct bytes in, struct forward *out)
{
    *out = (struct forward){.watches = cursor_of(in)};
    return get_header(&out->watches, out);
}

bool forward_decode(struct bytes in, struct forward *out)
{
    struct forward_watch watch;
    struct forward f;

    if (!forward_decode_header(in, &f)) return false;
    struct cursor c = f.watches;
    for (uint32_t i = 0; i < f.n_watches; i++)
        if (!forward_get_watch(&c, &watch)) return false;
    f.watches.end = c.at;

    f.commands = c;
    for (uint32_t i = 0; i < f.n_commands; i++)
        if (!skip_command(&c)) return false;
    if (cursor_remaining(&c) != 0) return false;

    *out = f;
    return true;
}

void forward_reply_encode(struct buf *out, const struct forward_reply *r)
{
    check(r->status >= FORWARD_DONE && r->status < FORWARD_STATUS_END);

    buf_put_u64(out, r->id);
    buf_put_u8(out, (uint8_t)r->status);
    buf_put_u64(out, r->term.v);
    buf_put_u32(out, r->leader.v);
    put_position(out, &r->position);
    buf_put(out, r->bytes.at, r->bytes.len);
}

bool forward_reply_decode(struct bytes in, struct forward_reply *out)
{
    struct cursor c = cursor_of(in);
    struct forward_reply r;
    uint8_t status;

    if (!get_u64(&c, &r.id)) return false;
    if (!get_u8(&c, &status)) return false;
    if (status == 0 || status >= FORWARD_STATUS_END) return false;
    if (!get_u64(&c, &r.term.v)) return false;
    if (!get_u32(&c, &r.leader.v)) return false;
    if (!get_position(&c, &r.position)) return false;
    if (!get_bytes(&c, cursor_remaining(&c), &r.bytes)) return false;

    r.external = (struct external_section){0};
    r.status = (enum forward_status)status;
    *out = r;
    return true;
}
