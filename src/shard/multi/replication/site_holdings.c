/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and collects the reports of a MODE multi shard's members. See site_holdings.h. */
#include "shard/multi/replication/site_holdings.h"

#include "meta/meta.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/multi/site.h"
#include "shard/replica/position.h"

enum { MEMBER_BYTES = 5 };

struct site_holdings {
    struct version_vector durable, received;
    /* The members that must send a report. The first `n_reported` have done so. */
    struct server_id members[2 * CAUSAL_SITES_MAX];
    uint32_t n_members, n_reported;
    bool has_overflowed;
};

/* ---- on a member ---- */

/* Returns whether the report to server `to` should include the replica `peer`. */
static bool report_covers_peer(const struct shard *s, struct server_id peer, struct server_id to)
{
    return peer.v != to.v &&
           (s->config.meta == NULL || !meta_server_was_removed(s->config.meta, peer));
}

bool shard_encode_site_holdings(const struct shard *s, struct server_id to, struct buf *out)
{
    if (!s->site->has_started || shard_is_corrupt(s) || site_has_partial_entry(s)) return false;
    const struct causal *core = s->site->causal;
    struct version_vector vector = version_vector_copy(s->config.mem, causal_durable_vector(core));
    struct causal_peer_status peer;

    for (uint32_t i = 0; causal_get_peer_status(core, i, s->now, &peer); i++)
        if (peer.is_connected && report_covers_peer(s, peer.id, to))
            version_vector_merge(&vector, causal_peer_vector(core, i));
    version_vector_encode(out, &vector);
    version_vector_merge(&vector, causal_logged_vector(core));
    version_vector_encode(out, &vector);
    version_vector_free(&vector);
    for (uint32_t i = 0; causal_get_peer_status(core, i, s->now, &peer); i++) {
        if (!report_covers_peer(s, peer.id, to)) continue;
        buf_put_u32(out, peer.id.v);
        buf_put_u8(out, peer.is_connected && peer.has_same_members);
    }
    return true;
}

/* ---- on the site that is being removed ---- */

static struct site_holdings *get_or_create_holdings(struct shard *s)
{
    struct site *site = s->site;

    if (site->holdings == NULL) {
        site->holdings = mem_alloc_zeroed(s->config.mem, sizeof *site->holdings);
        site->holdings->durable = site->holdings->received = version_vector_new(s->config.mem);
    }
    return site->holdings;
}

void site_holdings_free(struct shard *s)
{
    struct site_holdings *h = s->site->holdings;

    if (h == NULL) return;
    version_vector_free(&h->durable);
    version_vector_free(&h->received);
    mem_free(s->config.mem, h, sizeof *h);
}

static void add_member(struct site_holdings *h, struct server_id id, bool has_reported)
{
    uint32_t i = 0;

    while (i < h->n_members && h->members[i].v != id.v)
        i++;
    if (i == sizeof h->members / sizeof h->members[0]) {
        h->has_overflowed = true;
        return;
    }
    if (i == h->n_members) h->members[h->n_members++] = id;
    if (!has_reported || i < h->n_reported) return;
    h->members[i] = h->members[h->n_reported];
    h->members[h->n_reported++] = id;
}

static bool was_peer(const struct site *site, struct server_id id)
{
    return site->n_ids == 0 || server_ids_contain(site->ids, site->n_ids, id);
}

/* A removed server may not know the address of a member that joined later. Such a member got
 * this site's writes only from other members, so it need not report itself. */
static void add_members(struct shard *s, struct cursor in)
{
    struct server_id id;
    uint8_t is_connected;

    while (get_u32(&in, &id.v) && get_u8(&in, &is_connected))
        add_member(s->site->holdings, id, is_connected && !was_peer(s->site, id));
}

bool shard_record_site_holdings(struct shard *s, struct server_id from, struct bytes report)
{
    struct version_vector durable = version_vector_new(s->config.mem), received = durable;
    struct cursor in = cursor_of(report);
    const bool is_valid = version_vector_decode(&in, &durable) &&
                          version_vector_decode(&in, &received) &&
                          cursor_remaining(&in) % MEMBER_BYTES == 0;

    if (is_valid && s->site != NULL) {
        struct site_holdings *h = get_or_create_holdings(s);
        version_vector_merge(&h->durable, &durable);
        version_vector_merge(&h->received, &received);
        version_vector_merge(&s->site->replicated.vector, &durable);
        add_member(h, from, true);
        add_members(s, in);
    }
    version_vector_free(&durable);
    version_vector_free(&received);
    return is_valid;
}

const struct version_vector *site_holdings_durable_vector(const struct shard *s)
{
    const struct site_holdings *h = s->site->holdings;

    return h != NULL && h->n_reported == h->n_members && !h->has_overflowed ? &h->durable : NULL;
}

bool shard_awaits_site_holdings(const struct shard *s)
{
    if (s->site == NULL) return false;
    const struct site_holdings *h = s->site->holdings;
    const struct version_vector *own = causal_logged_vector(s->site->causal);

    if (h == NULL) return true;
    if (site_holdings_durable_vector(s) == NULL)
        return s->applied.v < raft_last_index(s->raft).v || s->site->recovery != NULL ||
               shard_has_lost_checkpoint(s) || !version_vector_covers(&h->durable, own);
    /* Keep waiting if a member has received writes of this replica but has not synced them yet. */
    for (uint32_t i = 0; i < own->n; i++) {
        const uint64_t writer = own->at[i].writer, held = version_vector_get(&h->durable, writer);
        if (held < own->at[i].n && held < version_vector_get(&h->received, writer)) return true;
    }
    return false;
}

bool shard_is_lost_write(struct shard *s, const struct raft_entry *entry)
{
    struct stamp stamp;
    struct bytes meta;

    if (s->site == NULL || site_holdings_durable_vector(s) == NULL) return false;
    (void)entry_effects_cursor(entry->payload, &meta);
    if (!stamp_decode(meta, &s->site->stamp_deltas, &stamp)) return false;
    const struct dot dot = stamp_last_dot(&stamp);
    const struct shard_position position = {.term = {dot.writer}};
    return position_origin_server(&position).v == s->config.self.v &&
           !version_vector_includes(&s->site->holdings->received, dot);
}
