/* SPDX-License-Identifier: Apache-2.0 */
/* Delays the service of a MODE multi replica that returns to its shard. See site_rejoin.h. */
#include "shard/multi/replication/site_rejoin.h"

#include "shard/multi/site.h"

/* Exists from the start of the replica's departure until the replica has caught up. */
struct site_rejoin {
    /* The writes to wait for: those that the connected peers had when `n_reports` of them had
     * reported the member list with the version `list_version`. */
    struct version_vector target;
    uint64_t list_version;
    uint32_t n_reports;
};

void site_rejoin_free(struct shard *s)
{
    struct site_rejoin *r = s->site->rejoin;

    if (r == NULL) return;
    version_vector_free(&r->target);
    mem_free(s->config.mem, r, sizeof *r);
    s->site->rejoin = NULL;
}

/* Once one peer lists this replica again, no further write becomes causally stable without it. */
static bool has_caught_up(const struct shard *s, struct site_rejoin *r)
{
    const struct causal *core = s->site->causal;
    struct causal_peer_status peer;
    uint32_t n_reports = 0;

    if (s->site->n_ids == 1) return true;
    for (uint32_t i = 0; causal_get_peer_status(core, i, s->now, &peer); i++)
        n_reports += peer.is_connected && peer.has_same_members;
    if (n_reports != r->n_reports || s->site->ids_version != r->list_version) {
        r->n_reports = n_reports;
        r->list_version = s->site->ids_version;
        r->target.n = 0;
        causal_join_peer_vectors(core, true, &r->target);
    }
    return n_reports > 0 && version_vector_covers(causal_durable_vector(core), &r->target);
}

bool shard_poll_rejoin(struct shard *s, const struct meta_shard *record)
{
    struct site *site = s->site;

    if (site == NULL) return false;
    const bool is_member = meta_shard_has_member(record, s->config.self);
    if (!is_member && site->rejoin == NULL) {
        site->rejoin = mem_alloc_zeroed(s->config.mem, sizeof *site->rejoin);
        site->rejoin->target = version_vector_new(s->config.mem);
    }
    if (site->rejoin == NULL) return false;
    const bool has_current_list = site->ids_version + 1 == meta_shard_member_list_version(record);
    if (is_member && has_current_list && has_caught_up(s, site->rejoin)) site_rejoin_free(s);
    return site->rejoin != NULL;
}

void shard_stop_joining(struct shard *s)
{
    if (s->site != NULL) s->site->has_caught_up = true;
}

void shard_send_state_to_new_sites(struct shard *s, bool sends_state)
{
    if (causal_send_state_to_empty_peers(s->site->causal, sends_state) && sends_state)
        s->checkpoint.is_wanted = true;
}
