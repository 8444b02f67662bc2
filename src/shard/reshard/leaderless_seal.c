/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the exchanges of leaderless_seal.h, both on the sending replica and on the replicas that
 * reply. The sending replica replies to its own requests in the same way, but without messages.
 *
 * A replica seals only for a round that its own metadata shows. A replica that is cut off from the
 * meta shard would otherwise hold its clients, and not learn that the round was abandoned. */
#include "shard/reshard/leaderless_seal.h"

#include "base/mutation.h"
#include "base/rtt.h"
#include "meta/reshard.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/seal_exchange.h"
#include "shard/rtt.h"
#include "shard/txn/hooks.h"

enum {
    REPEAT_MS = 100, /* The interval of probes, and of resent requests. */
    /* A replica that needs longer to reply counts as slow. No round starts during such a delay. A
     * round that needs only a majority continues without that replica. */
    SLOW_MS = 400,
    TIMEOUT_MS = 1000, /* After this time, a probe fails and a request expires. */
    POLL_MS = 1,       /* How often a sealing round checks for events that cause no iteration. */
    ROUND_TRIPS = 4,
    /* Before it replies to SEAL, a replica must get the metadata and finish its pending writes. */
    SEAL_ROUND_TRIPS = 8,
};
static_assert(META_REPLICAS_MAX <= 32, "a set of replicas must fit a uint32_t");

/* The sending replica's current exchange. The sets of replicas are bit masks over `members`. */
struct exchange {
    struct seal_message request; /* The kind is 0 if this replica is not the sending replica. */
    struct server_id members[META_REPLICAS_MAX];
    uint32_t n_members, replied;
    uint32_t responsive; /* The replicas that have replied to the previous exchange. */
    uint64_t n_follow_ups[META_REPLICAS_MAX];
    bool has_new_follow_ups, has_ended;
    struct version_vector reported; /* The writes in all replies so far. */
    struct instant began_at, repeat_at;
    struct server_id missing; /* A replica that has made the last probe fail, or 0. */
    struct leaderless_seal_status status;
};

struct seal_exchanges {
    struct exchange current;
    struct seal_message pending; /* The request to reply to. The kind is 0 if there is none. */
    struct instant pending_since;
    struct buf request_bytes, reply_bytes;
    /* Arrays of struct causal_msg: this iteration's own messages, and all those in shard_out. */
    struct buf queued, messages;
};

static struct seal_exchanges *get_exchanges(struct shard *s)
{
    struct mem *mem = s->config.mem;
    struct seal_exchanges *all = s->reshard.exchanges;

    if (all != NULL) return all;
    all = s->reshard.exchanges = mem_alloc_zeroed(mem, sizeof *all);
    all->current.request.writes = all->current.reported = version_vector_new(mem);
    all->pending.writes = version_vector_new(mem);
    all->request_bytes = all->reply_bytes = all->queued = all->messages = buf_new(mem);
    /* A reply to an exchange before a restart must not match a new exchange. */
    all->current.request.id = (s->config.causal.incarnation << 32) + s->now.ns;
    return all;
}

void seal_exchange_free(struct shard *s)
{
    struct seal_exchanges *all = s->reshard.exchanges;

    if (all == NULL) return;
    version_vector_free(&all->current.request.writes);
    version_vector_free(&all->current.reported);
    version_vector_free(&all->pending.writes);
    buf_free(&all->request_bytes);
    buf_free(&all->reply_bytes);
    buf_free(&all->queued);
    buf_free(&all->messages);
    mem_free(s->config.mem, all, sizeof *all);
    s->reshard.exchanges = NULL;
}

/* Returns the sending replica if this shard is a source before the cutover, or else 0. */
static struct server_id sending_replica(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m != NULL && meta_reshard_is_copying(m)
               ? meta_reshard_sending_replica(m, s->config.group)
               : (struct server_id){0};
}

static bool is_running_round(const struct shard *s, uint64_t round)
{
    const struct meta_reshard *r = &s->config.meta->reshard;

    return r->phase == RESHARD_SEALING && r->round == round;
}

static struct instant after_timeout(const struct shard *s, struct instant from, uint64_t ms)
{
    return (struct instant){from.ns + rtt_timeout_ns(ms * NS_PER_MS, ROUND_TRIPS, shard_rtt_ns(s))};
}

/* ---- messages ---- */

static void encode_message(struct buf *out, const struct seal_message *m)
{
    out->len = 0;
    buf_put_u8(out, SEAL_MESSAGE_TAG);
    buf_put_u8(out, (uint8_t)m->kind);
    buf_put_u8(out, m->is_reply);
    buf_put_u64(out, m->id);
    buf_put_u64(out, m->round);
    buf_put_u64(out, m->n_follow_ups);
    version_vector_encode(out, &m->writes);
}

static bool decode_message(struct bytes body, struct seal_message *m)
{
    struct cursor in = cursor_of(body);
    uint8_t tag, kind, is_reply;

    if (!get_u8(&in, &tag) || !get_u8(&in, &kind) || !get_u8(&in, &is_reply) || kind == 0 ||
        kind >= EXCHANGE_KIND_END || is_reply > 1)
        return false;
    m->kind = (enum exchange_kind)kind;
    m->is_reply = is_reply != 0;
    return get_u64(&in, &m->id) && get_u64(&in, &m->round) && get_u64(&in, &m->n_follow_ups) &&
           version_vector_decode(&in, &m->writes) && cursor_remaining(&in) == 0;
}

/* Queues a message. `body` must not change in this iteration. */
static void send_message(struct shard *s, struct server_id to, const struct buf *body)
{
    const struct causal_msg message = {.to = to, .body = buf_bytes(body)};

    buf_put(&s->reshard.exchanges->queued, &message, sizeof message);
}

void seal_exchange_add_messages(struct shard *s, struct shard_out *out)
{
    struct seal_exchanges *all = s->reshard.exchanges;

    if (all == NULL || all->queued.len == 0) return;
    all->messages.len = 0;
    if (out->n_leaderless_msgs > 0)
        buf_put(&all->messages, out->leaderless_msgs,
                out->n_leaderless_msgs * sizeof(struct causal_msg));
    buf_put(&all->messages, all->queued.at, all->queued.len);
    all->queued.len = 0;
    out->leaderless_msgs = (const struct causal_msg *)(const void *)all->messages.at;
    out->n_leaderless_msgs = (uint32_t)(all->messages.len / sizeof(struct causal_msg));
}

static void store_request(struct shard *s, const struct seal_message *request)
{
    struct seal_exchanges *all = get_exchanges(s);

    version_vector_free(&all->pending.writes);
    all->pending = *request;
    all->pending.writes = version_vector_copy(s->config.mem, &request->writes);
    all->pending_since = s->now;
}

static void record_reply(struct exchange *x, struct server_id from,
                         const struct seal_message *reply)
{
    if (reply->id != x->request.id || reply->kind != x->request.kind ||
        reply->round != x->request.round)
        return;
    for (uint32_t i = 0; i < x->n_members; i++) {
        if (x->members[i].v != from.v || (x->replied & 1u << i) != 0) continue;
        x->replied |= 1u << i;
        x->has_new_follow_ups |= x->n_follow_ups[i] != reply->n_follow_ups;
        x->n_follow_ups[i] = reply->n_follow_ups;
        version_vector_merge(&x->reported, &reply->writes);
    }
}

bool seal_exchange_receive(struct shard *s, struct server_id from, struct bytes body)
{
    struct seal_message m = {.writes = version_vector_new(s->config.mem)};
    const bool is_valid = decode_message(body, &m);

    if (is_valid && m.is_reply && s->reshard.exchanges != NULL)
        record_reply(&s->reshard.exchanges->current, from, &m);
    if (is_valid && !m.is_reply && from.v == sending_replica(s).v) store_request(s, &m);
    version_vector_free(&m.writes);
    return is_valid;
}

/* ---- replying ---- */

/* Logs the seal if necessary, and returns whether the seal of `round` is durable. */
static bool seal_durably(struct shard *s, uint64_t round)
{
    struct shard_seal seal;

    if (!is_running_round(s, round)) return false;
    if (shard_reshard_find_seal(s, &seal))
        return seal.round == round && seal.index.v <= s->applied.v;
    if (!seal_awaits_cleanup(s)) (void)seal_log_current_round(s);
    return false;
}

static bool may_reply(struct shard *s, const struct seal_message *request)
{
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    struct shard_seal seal;

    if (!s->is_ready ||
        s->mode->seal->member_list_version(s) != meta_shard_member_list_version(record))
        return false;
    if (request->kind != EXCHANGE_PROBE) return seal_durably(s, request->round);
    return !s->is_withheld && !shard_reshard_find_seal(s, &seal) && !seal_awaits_cleanup(s);
}

static void reply_to_request(struct shard *s, struct shard_out *out)
{
    struct seal_exchanges *all = s->reshard.exchanges;
    const struct server_id sender = sending_replica(s);
    const struct seal_message *request = &all->pending;

    if (s->now.ns > after_timeout(s, all->pending_since, TIMEOUT_MS).ns) all->pending.kind = 0;
    if (request->kind == 0) return;
    struct seal_message reply = {.kind = request->kind,
                                 .is_reply = true,
                                 .id = request->id,
                                 .round = request->round,
                                 .writes = version_vector_new(s->config.mem)};
    if (may_reply(s, request) && s->mode->seal->prepare_reply(s, request, &reply)) {
        all->pending.kind = 0;
        encode_message(&all->reply_bytes, &reply);
        if (sender.v == s->config.self.v)
            record_reply(&all->current, sender, &reply);
        else
            send_message(s, sender, &all->reply_bytes);
    } else if (request->kind != EXCHANGE_PROBE) {
        shard_out_wake_by(out, (struct instant){s->now.ns + POLL_MS * NS_PER_MS});
    }
    version_vector_free(&reply.writes);
}

/* ---- the sending replica ---- */

static void begin_exchange(struct shard *s, struct exchange *x, enum exchange_kind kind)
{
    const struct meta *m = s->config.meta;
    const struct meta_shard *record = meta_shard(m, s->config.group);

    if (kind != EXCHANGE_SEAL || x->has_ended) x->responsive = x->replied;
    if (kind != EXCHANGE_FINISH) {
        x->n_members = record->n_voters;
        memcpy(x->members, record->voters, record->n_voters * sizeof *x->members);
    }
    version_vector_free(&x->request.writes);
    x->request.writes = x->reported;
    /* Sealing must not wait for any writes. */
    if (kind == EXCHANGE_SEAL) x->request.writes.n = 0;
    x->reported = version_vector_new(s->config.mem);
    x->request.kind = kind;
    x->request.id++;
    x->request.round = kind == EXCHANGE_PROBE ? 0 : m->reshard.round;
    x->replied = 0;
    x->has_new_follow_ups = x->has_ended = false;
    x->began_at = x->repeat_at = s->now;
    x->status.end_after.v = 0;
    x->status.round = x->request.round;
    store_request(s, &x->request);
}

static bool is_connected(const struct shard *s, struct server_id id)
{
    return id.v == s->config.self.v || s->mode->seal->is_connected(s, id);
}

static uint32_t connected_members(const struct shard *s, const struct exchange *x)
{
    uint32_t connected = 0;

    for (uint32_t i = 0; i < x->n_members; i++)
        connected |= (uint32_t)is_connected(s, x->members[i]) << i;
    return connected;
}

/* Returns 0 if the replicas in `set` suffice for a round, or else one of the other replicas. */
static struct server_id find_missing(const struct shard *s, const struct exchange *x, uint32_t set)
{
    const bool needs_all = s->mode->seal->needs_all_replicas &&
                           !IS_MUTANT(s->config.mutant, seal_majority);
    const bool has_majority = 2 * (uint32_t)__builtin_popcount(set) > x->n_members ||
                              IS_MUTANT(s->config.mutant, seal_minority);

    for (uint32_t i = 0; i < x->n_members; i++)
        if ((set & 1u << i) == 0 &&
            (needs_all || !has_majority || x->members[i].v == s->config.self.v))
            return x->members[i];
    return (struct server_id){0};
}

/* Returns whether the exchange has enough replies. The exchange waits briefly for more than a
 * majority, because the pending writes of the other replicas end with an unknown outcome. */
static bool has_enough_replies(const struct shard *s, const struct exchange *x)
{
    if (IS_MUTANT(s->config.mutant, seal_minority) && x->request.kind == EXCHANGE_FINISH)
        return find_missing(s, x, x->replied).v == 0;
    const uint32_t expected = connected_members(s, x) &
                              (x->request.kind == EXCHANGE_PROBE ? UINT32_MAX : x->responsive);
    const uint32_t round_trips = x->request.kind == EXCHANGE_SEAL ? SEAL_ROUND_TRIPS : ROUND_TRIPS;
    const uint64_t slow_ns = rtt_timeout_ns(SLOW_MS * NS_PER_MS, round_trips, shard_rtt_ns(s));

    return find_missing(s, x, x->replied).v == 0 &&
           ((expected & ~x->replied) == 0 || s->now.ns >= x->began_at.ns + slow_ns);
}

static void advance_probe(struct shard *s, struct exchange *x)
{
    const bool is_current = s->mode->seal->keep_up(s);
    const bool has_replies = has_enough_replies(s, x);

    if (x->has_ended) {
        if (s->now.ns >= x->repeat_at.ns) begin_exchange(s, x, EXCHANGE_PROBE);
    } else if (has_replies || s->now.ns >= after_timeout(s, x->began_at, TIMEOUT_MS).ns) {
        x->has_ended = true;
        x->repeat_at.ns = s->now.ns + REPEAT_MS * NS_PER_MS;
        x->missing = find_missing(s, x, x->replied);
        x->status.is_ready = has_replies && is_current;
    } else if (s->now.ns >= after_timeout(s, x->began_at, SLOW_MS).ns) {
        x->status.is_ready = false;
    }
}

static void advance_round(struct shard *s, struct exchange *x)
{
    struct server_id finished[META_REPLICAS_MAX];
    uint32_t n = 0;

    if (x->status.end_after.v != 0 || !(x->has_ended || has_enough_replies(s, x))) return;
    x->has_ended = true;
    if (x->request.kind == EXCHANGE_SEAL || x->has_new_follow_ups) {
        begin_exchange(s, x, EXCHANGE_FINISH);
        return;
    }
    for (uint32_t i = 0; i < x->n_members; i++)
        if ((x->replied & 1u << i) != 0 || IS_MUTANT(s->config.mutant, seal_minority))
            finished[n++] = x->members[i];
    if (!s->mode->seal->has_final_state(s, finished, n)) return;
    s->ops->flush_shared_entry(s);
    x->status.end_after = raft_last_index(s->raft);
}

static void send_requests(struct shard *s, struct exchange *x, struct shard_out *out)
{
    struct seal_exchanges *all = s->reshard.exchanges;

    if (x->status.end_after.v != 0) return;
    if (!x->has_ended && s->now.ns >= x->repeat_at.ns) {
        /* A replica drops requests until its metadata shows the resharding. This interval does not
         * grow with the round-trip time, or a distant replica would then count as slow. */
        x->repeat_at.ns = s->now.ns + REPEAT_MS * NS_PER_MS;
        encode_message(&all->request_bytes, &x->request);
        for (uint32_t i = 0; i < x->n_members; i++) {
            if ((x->replied & 1u << i) != 0) continue;
            if (x->members[i].v == s->config.self.v)
                store_request(s, &x->request);
            else
                send_message(s, x->members[i], &all->request_bytes);
        }
    }
    shard_out_wake_by(out, x->request.kind == EXCHANGE_PROBE
                               ? x->repeat_at
                               : (struct instant){s->now.ns + POLL_MS * NS_PER_MS});
}

static void lead_exchanges(struct shard *s, struct shard_out *out)
{
    const struct meta_reshard *r = &s->config.meta->reshard;
    struct exchange *x = &s->reshard.exchanges->current;
    const uint64_t id = x->request.id, end_after = x->status.end_after.v;

    if (r->phase == RESHARD_SEALING && x->request.round != r->round) {
        begin_exchange(s, x, EXCHANGE_SEAL);
    } else if (r->phase != RESHARD_SEALING && x->request.kind != EXCHANGE_PROBE) {
        x->status.is_ready = false;
        begin_exchange(s, x, EXCHANGE_PROBE);
    } else if (x->request.kind == EXCHANGE_PROBE) {
        advance_probe(s, x);
    } else {
        x->missing.v = 0;
        advance_round(s, x);
    }
    x->status.awaited = find_missing(s, x, connected_members(s, x));
    if (x->status.awaited.v == 0) x->status.awaited = x->missing;
    if (x->status.end_after.v != 0) x->status.awaited.v = 0;
    if (x->status.awaited.v != 0) x->status.is_ready = false;
    send_requests(s, x, out);
    if (x->request.id != id || x->status.end_after.v != end_after) shard_out_wake_by(out, s->now);
}

void seal_exchange_on_iteration(struct shard *s, struct shard_out *out)
{
    const struct server_id sender = sending_replica(s);
    const struct log_index logged = raft_last_index(s->raft);

    if (sender.v == 0) {
        seal_exchange_free(s);
        return;
    }
    struct seal_exchanges *all = get_exchanges(s);
    reply_to_request(s, out);
    if (sender.v == s->config.self.v)
        lead_exchanges(s, out);
    else
        all->current.request.kind = 0;
    if (raft_last_index(s->raft).v > logged.v) shard_out_wake_by(out, s->now);
}

struct leaderless_seal_status leaderless_seal_status(const struct shard *s)
{
    const struct seal_exchanges *all = s->reshard.exchanges;

    if (all == NULL || all->current.request.kind == 0) return (struct leaderless_seal_status){0};
    struct leaderless_seal_status status = all->current.status;
    if (!is_running_round(s, status.round) || status.end_after.v > s->applied.v)
        status.end_after.v = 0;
    return status;
}
