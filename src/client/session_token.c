/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements SESSION TOKEN and SESSION RESUME. A token contains the last log
 * position that a connection has seen in each shard. Another connection, to any server,
 * can resume from the token and then never sees older data.
 *
 * A token is the following bytes in hexadecimal. Integers are little-endian.
 *
 *   u8 format (1), u64 cluster id, varint n, n positions,
 *   u64 XXH3-64 of all earlier bytes
 *   position: varint group, varint index, varint term, u8 settled
 *
 * A position with the group CUTOVER_GROUP has the round of a cutover as its index.
 *
 * The checksum rejects a corrupt token, and the cluster id rejects a token from another
 * cluster. A token is not authenticated, because a client that forges a token can only
 * make itself wait.
 *
 * RESUME replaces the connection's positions instead of merging them. Two positions may
 * belong to logs that have diverged, and then neither position implies the other. The
 * record of the connection's own writes stays, because WAIT needs it.
 *
 * The replica that evaluates a later command checks its state against the connection's
 * position with shard_check_position(). The position of the reply then replaces the old one.
 * route/request/source_positions.h handles positions from before or after a resharding. */
#include "base/hash.h"
#include "base/hex.h"
#include "base/mutation.h"
#include "client/client.h"
#include "meta/reshard.h"
#include "route/request/source_positions.h"
#include "route/request/task.h"
#include "shard/replica/position.h"

enum {
    TOKEN_FORMAT = 1,
    TOKEN_SHARDS_MAX = 256,
    POSITION_BYTES_MAX = 5 + 10 + 10 + 1,
    TOKEN_BYTES_MAX = 1 + 8 + 2 + (TOKEN_SHARDS_MAX + 1) * POSITION_BYTES_MAX + 8,
    LOG_WAIT_MS = 1000, /* After this time, a token no longer waits for a hung disk. */
};

#define CUTOVER_GROUP UINT32_MAX

/* ---- SESSION TOKEN ---- */

static bool is_serving_site(const struct group_state *gs)
{
    return group_state_is_leader(gs) &&
           !shard_has_capability(gs->shard, CAPABILITY_SHARED_POSITIONS);
}

/* Updates a position from this server's replica before the position goes into a token. A
 * position that was uncommitted when it was recorded may be committed by now. */
static void refresh_token_position(struct server *s, struct client_position *p)
{
    struct group_state *gs = server_group_state_find(s, p->group);

    if (is_serving_site(gs)) {
        if (meta_reshard_successor_keyspace(&s->meta, p->group) != 0) return;
        /* In MODE multi, the connection may have read from another server's replica. If
         * this server's replica still lacks writes that the connection saw there, keep
         * the old position. */
        if (shard_check_position(gs->shard, &p->seen) != POSITION_REACHED) return;
        const struct shard_position local = shard_session_position(gs->shard);
        /* An index of 0 means that this replica currently cannot write to its log, and so
         * cannot provide a newer position. The token then keeps the old position. */
        if (local.index.v > 0) p->seen = local;
        group_state_mark_dirty(s, gs);
        return;
    }
    if (p->seen.is_committed || gs == NULL || gs->shard == NULL) return;
    const struct shard_position local = shard_position_at(gs->shard, p->seen.index);
    if (local.term.v == p->seen.term.v && local.index.v == p->seen.index.v)
        p->seen.is_committed = local.is_committed;
}

/* Gives a position to the reads from a local MODE multi replica that had none at the time. */
static void fill_empty_positions(struct server *s, struct client_ctx *c)
{
    for (uint32_t i = 0; i < c->n_positions; i++) {
        struct client_position *p = &c->positions[i];
        if (p->seen.index.v != 0) continue;
        p->seen = client_required_position(c, p->group);
        const struct group_state *gs = server_group_state_find(s, p->group);
        if (is_serving_site(gs) && !shard_has_capability(gs->shard, CAPABILITY_QUORUM_WRITES))
            refresh_token_position(s, p);
    }
}

static bool is_in_token(const struct client *c, const struct client_position *p)
{
    return p->seen.index.v != 0 && !source_position_is_covered(&c->client_ctx, p->group);
}

static uint32_t count_token_positions(const struct client *c)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->client_ctx.n_positions; i++)
        n += is_in_token(c, &c->client_ctx.positions[i]);
    return n;
}

static void encode_token_position(struct buf *out, const struct client_position *p)
{
    buf_put_varint(out, p->group.v);
    buf_put_varint(out, p->seen.index.v);
    buf_put_varint(out, p->seen.term.v);
    buf_put_u8(out, p->seen.is_committed);
}

/* Returns whether a position in MODE multi names an entry that is not in the local log on disk yet.
 * A crash would remove that entry, and the session would get LOST although its data survived. */
static bool has_unwritten_position(const struct server *s, const struct client_ctx *c)
{
    struct lsn end;

    for (uint32_t i = 0; i < c->n_positions && s->wal_errno == 0; i++) {
        const struct client_position *p = &c->positions[i];
        const struct group_state *gs = server_group_state_find(s, p->group);
        if (is_serving_site(gs) && shard_check_position(gs->shard, &p->seen) == POSITION_REACHED &&
            p->seen.index.v != 0 &&
            shard_position_in_wal(gs->shard, &p->seen, &end) != POSITION_REACHED)
            return true;
    }
    return false;
}

/* The task's reply already holds the token, and its state is the time at which the wait ends. */
static bool await_token_positions(struct server *s, struct task *t)
{
    const struct instant until = {t->step_state};

    if (s->now.ns >= until.ns || !has_unwritten_position(s, t->reply->client_ctx)) return true;
    task_schedule_wakeup(s, until);
    return false;
}

static void reply_with_token(struct server *s, struct client_ctx *c, struct bytes token)
{
    if (!has_unwritten_position(s, c)) {
        struct reply r = immediate_reply_begin(c);
        reply_bulk(&r, token);
        immediate_reply_end(s, c);
        return;
    }
    struct task *t = task_new_wait(s, c, await_token_positions, NULL);
    t->step_state = s->now.ns + LOG_WAIT_MS * NS_PER_MS;
    reply_bulk(TASK_REPLY(t), token);
    task_start(s, t);
}

void session_token_command(struct server *s, struct client *c)
{
    fill_empty_positions(s, &c->client_ctx);
    const uint32_t n_seen = count_token_positions(c);
    const struct client_position cutover = {
        .group = {CUTOVER_GROUP},
        .seen = {.index = {source_positions_token_round(&c->client_ctx)}, .term = {1}}};

    if (n_seen > TOKEN_SHARDS_MAX) {
        client_reply_error(
            s, &c->client_ctx,
            "ERR this connection has used too many shards: a token holds at most 256");
        return;
    }
    c->client_ctx.has_session = true;
    struct buf token = buf_new(s->mem), text = buf_new(s->mem);
    buf_put_u8(&token, TOKEN_FORMAT);
    buf_put_u64(&token, s->identity.cluster.v);
    buf_put_varint(&token, n_seen + (cutover.seen.index.v != 0));
    if (cutover.seen.index.v != 0) encode_token_position(&token, &cutover);
    for (uint32_t i = 0; i < c->client_ctx.n_positions; i++) {
        struct client_position *p = &c->client_ctx.positions[i];
        if (!is_in_token(c, p)) continue;
        refresh_token_position(s, p);
        encode_token_position(&token, p);
    }
    buf_put_u64(&token, hash64(buf_bytes(&token)));
    hex_encode(&text, buf_bytes(&token));
    reply_with_token(s, &c->client_ctx, buf_bytes(&text));
    buf_free(&token);
    buf_free(&text);
}

/* ---- SESSION RESUME ---- */

#define TOKEN_MALFORMED "ERR invalid session token"

static bool decode_token_position(struct cursor *in, struct client_position *out)
{
    uint64_t group;
    uint8_t settled;

    *out = (struct client_position){0};
    if (!get_varint(in, &group) || group > UINT32_MAX) return false;
    if (!get_varint(in, &out->seen.index.v) || out->seen.index.v == 0) return false;
    if (!get_varint(in, &out->seen.term.v) || out->seen.term.v == 0) return false;
    if (!get_u8(in, &settled) || settled > 1) return false;
    out->group.v = (uint32_t)group;
    out->seen.is_committed = settled == 1;
    return true;
}

/* Decodes a token, and returns an error text or NULL. With `c` NULL, the function only validates.
 * The caller validates first and then decodes again with `c`, so that an invalid token changes
 * nothing. */
static const char *decode_token(struct bytes token, struct cluster_id cluster, struct client *c)
{
    struct client_position p;
    uint64_t token_cluster, n;
    uint8_t format;

    if (token.len < sizeof(uint64_t)) return TOKEN_MALFORMED;
    const struct bytes body = {token.at, token.len - sizeof(uint64_t)};
    if (load_u64le(token.at + body.len) != hash64(body)) return TOKEN_MALFORMED;
    struct cursor in = cursor_of(body);
    if (!get_u8(&in, &format) || format != TOKEN_FORMAT) return TOKEN_MALFORMED;
    if (!get_u64(&in, &token_cluster) || !get_varint(&in, &n)) return TOKEN_MALFORMED;
    if (token_cluster != cluster.v) return "ERR this session token belongs to another cluster";
    if (n > TOKEN_SHARDS_MAX + 1) return TOKEN_MALFORMED;
    for (uint64_t i = 0; i < n; i++) {
        if (!decode_token_position(&in, &p)) return TOKEN_MALFORMED;
        if (n > TOKEN_SHARDS_MAX && i == 0 && p.group.v != CUTOVER_GROUP) return TOKEN_MALFORMED;
        if (c != NULL && p.group.v == CUTOVER_GROUP)
            c->client_ctx.session_round = p.seen.index.v;
        else if (c != NULL)
            client_record_position(&c->client_ctx, p.group, &p.seen, false);
    }
    return cursor_remaining(&in) == 0 ? NULL : TOKEN_MALFORMED;
}

void session_resume_command(struct server *s, struct client *c, struct bytes text)
{
    if (c->client_ctx.n_watches > 0) {
        client_reply_error(s, &c->client_ctx,
                           "ERR SESSION RESUME is not allowed after WATCH; send it before WATCH");
        return;
    }
    struct buf token = buf_new(s->mem);
    const char *error = TOKEN_MALFORMED;
    if (text.len <= 2 * TOKEN_BYTES_MAX && hex_decode(text, &token))
        error = decode_token(buf_bytes(&token), s->identity.cluster, NULL);
    /* The mutant, a deliberate bug for the simulator, ignores the token. */
    if (error == NULL && !IS_MUTANT(s->config.mutant, token_ignored)) {
        client_clear_read_positions(&c->client_ctx);
        check(decode_token(buf_bytes(&token), s->identity.cluster, c) == NULL);
        c->client_ctx.has_unknown_shards = true;
        c->client_ctx.has_session = true;
    }
    if (error == NULL)
        client_reply_simple(s, &c->client_ctx, "OK");
    else
        client_reply_error(s, &c->client_ctx, error);
    buf_free(&token);
}
