/* SPDX-License-Identifier: Apache-2.0 */
/* The seal of a MODE multi source (reshard/leaderless_seal.h), and the cleanup after an ADOPT.
 *
 * Any replica may have acknowledged writes that no other replica has, so every replica must reply.
 * Each reply has the replica's version vector, and FINISH has the union of these vectors.
 *
 * A sealed replica still makes "follow-up writes". They apply another replica's TTL extension to
 * data that the extension's writer had not seen (site_expiry.c, site_ttl_extension.c), or correct a
 * counter that was incremented while a large collection was deleted (site_bulk.c). A replica
 * replies to FINISH once it has the writes that FINISH names, and has made their follow-up writes.
 * The sending replica repeats FINISH until no replica has made a new follow-up write. All replicas
 * then have all writes of the moving keys. */
#include "base/mutation.h"
#include "shard/multi/site.h"
#include "shard/replica/corruption.h"
#include "shard/reshard/seal_exchange.h"

enum { RESET_SEARCH_STEPS = 512 };

static uint64_t member_list_version(const struct shard *s)
{
    return s->site->n_ids > 0 ? s->site->ids_version + 1 : 0;
}

static bool is_connected(const struct shard *s, struct server_id id)
{
    struct causal_peer_status peer;

    return site_find_peer_status(s, id, &peer) && peer.is_connected;
}

static bool has_queued_follow_ups(const struct site *site)
{
    return site->ttl_extensions.len > 0 || site->to_restore.len > 0 ||
           site->to_restore_after_transfer.len > 0;
}

static bool has_unreplicated_resets(struct shard *s)
{
    uint32_t steps = RESET_SEARCH_STEPS;
    struct bytes key;

    return store_next_expired_key(s->store, (struct wall_time){CRDT_WORK_RESETS}, &steps, &key) ||
           steps == 0;
}

static void replicate_resets(const void *arg)
{
    (void)site_bulk_run_background_step(*(struct shard *const *)arg, (struct stable_point){0});
}

/* Makes some follow-up writes, and returns whether none was left. */
static bool finish_follow_ups(struct shard *s)
{
    site_remote_after_delivery(s);
    if (!has_unreplicated_resets(s)) return !has_queued_follow_ups(s->site);
    (void)corruption_try(s, replicate_resets, &s);
    return false;
}

static bool prepare_reply(struct shard *s, const struct seal_message *request,
                          struct seal_message *reply)
{
    struct site *site = s->site;

    if (!site->ready || site->receiver != NULL || site->recovery != NULL || !site_can_append(s))
        return false;
    if (request->kind == EXCHANGE_FINISH && !finish_follow_ups(s)) return false;
    if (!version_vector_covers(causal_logged_vector(site->causal), &request->writes) &&
        !IS_MUTANT(s->config.mutant, seal_without_writes, seal_without_survey))
        return false;
    version_vector_merge(&reply->writes, causal_logged_vector(site->causal));
    reply->n_follow_ups = (s->config.causal.incarnation << 32) + site->n_follow_ups;
    return true;
}

/* Each probe names the writes that the previous probe has found, so a probe fails if any replica
 * lags. */
static bool keep_up(struct shard *s)
{
    (void)s;
    return true;
}

static bool has_final_state(struct shard *s, const struct server_id *finished, uint32_t n)
{
    (void)finished;
    (void)n;
    return !site_has_partial_entry(s);
}

/* ---- the cleanup after an ADOPT ---- */

struct deletion_step {
    struct shard *s;
    struct bytes prefix, deletions;
};

static void log_deletions(const void *arg)
{
    const struct deletion_step *step = arg;
    struct shard *s = step->s;
    struct effect e;

    evaluation_begin_entry(s, s->wall);
    s->site->intent.returns_removed = false;
    adopted_mark_entry(s, step->prefix);
    for (struct cursor in = cursor_of(step->deletions); effect_decode(&in, &e) == EFFECT_OK;)
        shard_emit_effect(s, &(struct effect){.kind = EFFECT_DELETE, .key = e.key});
    shard_end_entry(s);
}

/* Returns whether every other replica has the entries of this replica's writers up to `last`. */
static bool have_peers_received(const struct shard *s, struct dot last)
{
    struct causal_peer_status peer;

    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, &peer); i++)
        if (!version_vector_includes(causal_peer_vector(s->site->causal, i), last)) return false;
    return true;
}

/* One pass finds all keys, because this replica has all their writes. The other replicas stop
 * hiding the keys after the cleanup, so they must receive the deletes first. The entry that ends
 * the pass depends on all deletes, also on those from before a restart. */
static bool delete_adopted(struct shard *s, struct bytes prefix, bool *has_advanced)
{
    struct shard_reshard *r = &s->reshard;
    struct dot *last = &s->site->last_cleanup_dot;

    if (r->delete_at.v == ADOPTED_PASS_DONE) return have_peers_received(s, *last);
    if (!s->site->ready || !site_can_append(s)) return false;
    struct buf deletions = buf_new(s->config.mem);
    struct key_position next = r->delete_at;
    const bool has_more = adopted_collect_deletions(s, &next, prefix, &deletions);
    const struct deletion_step step = {s, prefix, buf_bytes(&deletions)};
    const bool is_logged = (has_more && deletions.len == 0) ||
                           corruption_try(s, log_deletions, &step);
    buf_free(&deletions);
    if (!is_logged) return false;
    r->delete_at.v = has_more ? next.v : ADOPTED_PASS_DONE;
    *last = causal_last_own_dot(s->site->causal);
    *has_advanced = true;
    return false;
}

const struct seal_mode site_seal_mode = {
    .needs_all_replicas = true,
    .member_list_version = member_list_version,
    .is_connected = is_connected,
    .prepare_reply = prepare_reply,
    .keep_up = keep_up,
    .has_final_state = has_final_state,
    .delete_adopted = delete_adopted,
};
