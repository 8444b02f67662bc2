/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and receives the holdings of a shard's members. See holdings.h. */
#include "controller/reconcile/holdings.h"

#include "shard/multi/replication/site_holdings.h"
#include "shard/term_history.h"

/* Size limit for the frame that refuses a removed server. The connection closes right after that
 * frame, so the frame must fit into TCP's initial window. */
enum { REFUSAL_BYTES_MAX = 12000 };

/* Appends a summary of the writes that the local replica has (its holdings), if that is known. */
static void encode_holdings(const struct group_state *gs, struct server_id to, struct buf *out)
{
    if (gs == NULL || gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE) return;
    switch (shard_column(gs->shard)) {
    case COLUMN_LOG: shard_encode_term_history(gs->shard, out); break;
    case COLUMN_MULTI: (void)shard_encode_site_holdings(gs->shard, to, out); break;
    case COLUMN_PAXOS: break; /* A majority has every acknowledged write. */
    }
}

/* Records which writes another member has, as reported in `holdings`. Returns false if the report
 * is malformed. */
static bool record_peer_holdings(struct server *s, struct group_state *gs, struct server_id from,
                                 struct bytes holdings)
{
    struct controller_group *c = gs->controller;

    if (c->retire_phase != RETIRE_QUERY_HOLDINGS || holdings.len == 0) return true;
    const bool is_valid = shard_has_capability(gs->shard, CAPABILITY_SHARED_POSITIONS)
                              ? shard_compare_term_history(gs->shard, holdings, c->retire_epoch,
                                                           &c->retire_comparison)
                              : shard_record_site_holdings(gs->shard, from, holdings);
    retire_on_holdings(s, gs);
    return is_valid;
}

/* ---- within the cluster ---- */

static void send_status_message(struct server *s, struct server_id to, struct group_id group,
                                uint8_t kind, struct bytes rest)
{
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_STATUS);

    if (body == NULL) return;
    buf_put_u8(body, kind);
    if (rest.len > 0) buf_put(body, rest.at, rest.len);
    peer_message_end(s, to);
}

void holdings_query_voters(struct server *s, const struct meta_shard *target)
{
    for (uint32_t i = 0; i < target->n_voters; i++)
        if (target->voters[i].v != s->identity.server.v)
            send_status_message(s, target->voters[i], target->group, STATUS_QUERY_HOLDINGS,
                                (struct bytes){0});
}

bool holdings_handle_message(struct server *s, const struct peer_message *message)
{
    struct group_state *gs = server_group_state_find(s, message->group);
    const struct bytes rest = {message->body.at + 1, message->body.len - 1};

    if (gs == NULL || gs->shard == NULL) return true;
    if (message->body.at[0] == STATUS_HOLDINGS) {
        if (retire_is_unlisted_site(s, gs)) retire_replica(s, gs);
        return record_peer_holdings(s, gs, message->from, rest);
    }
    struct buf holdings = buf_new(s->mem);
    encode_holdings(gs, message->from, &holdings);
    if (holdings.len > 0)
        send_status_message(s, message->from, gs->group, STATUS_HOLDINGS, buf_bytes(&holdings));
    buf_free(&holdings);
    return rest.len == 0;
}

/* ---- for a removed server ---- */

/* Returns whether a removed replica of the shard may have acknowledged writes that the shard has
 * lost. */
static bool may_lose_writes(const struct server *s, const struct meta_shard *shard)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, shard->keyspace);

    if (shard->group.v == META_GROUP) return false;
    return shard->epoch > 0 || k == NULL ||
           BY_MODE(policy_column(&k->policy), policy_replies_before_commit(&k->policy), true,
                   false);
}

/* If the output has no space for all shards, the removed server gets the data of other shards when
 * it connects again. */
void holdings_encode_for_removed_server(struct server *s, struct server_id to, struct buf *out)
{
    const uint32_t n = s->meta.n_shards;

    if (s->meta.cluster.feature_level < META_FEATURE_HOLDINGS || n == 0) return;
    const uint64_t first = prng_next(&s->prng) % n;
    struct buf holdings = buf_new(s->mem);
    for (uint32_t i = 0; i < n && out->len < REFUSAL_BYTES_MAX; i++) {
        const struct meta_shard *shard = s->meta.shards[(first + i) % n];
        if (!may_lose_writes(s, shard)) continue;
        holdings.len = 0;
        encode_holdings(server_group_state_find(s, shard->group), to, &holdings);
        if (holdings.len == 0 && shard->epoch == 0) continue;
        buf_put_u32(out, shard->group.v);
        buf_put_varint(out, shard->epoch);
        buf_put_blob(out, buf_bytes(&holdings));
    }
    buf_free(&holdings);
}

/* The refusal includes each shard's epoch, because a removed server's metadata may have missed a
 * forced failover. */
void holdings_on_connection_refused(struct server *s, struct server_id from, struct bytes holdings)
{
    struct cursor in = cursor_of(holdings);
    struct group_id group;
    struct bytes shard_holdings;
    uint64_t epoch;

    while (s->wal_open && get_u32(&in, &group.v) && get_varint(&in, &epoch) &&
           get_blob(&in, &shard_holdings)) {
        struct group_state *gs = server_group_state_find(s, group);
        if (gs == NULL || gs->shard == NULL || group.v == META_GROUP) continue;
        retire_replica_in_epoch(s, gs, (uint32_t)epoch);
        if (!record_peer_holdings(s, gs, from, shard_holdings)) return;
    }
}
