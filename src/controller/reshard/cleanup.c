/* SPDX-License-Identifier: Apache-2.0 */
/* The work of a former source's leader after the cutover.
 *
 * After ALTER ... SHARDS, the source deletes its data and waits until its transaction
 * records are gone, because other shards cannot query a dropped shard. The source then is a
 * former shard (meta/former_shard.h), and reports when its log has become useless.
 *
 * After ADOPT, the source is a shard of `default`. The source closes the prefix as for any
 * KEYSPACE CREATE, deletes its copies of the keys, and then removes the seal. The seal hides
 * the copies, so it must go last.
 *
 * In a source without a leader, every replica takes these steps in its own log, but only one replica
 * deletes the adopted keys.
 *
 * The former shard of a dropped keyspace deletes its data in the same way as a source.
 *
 * Every step can be repeated, so a new leader starts from the beginning. */
#include "base/mutation.h"
#include "context/out_of_space.h"
#include "controller/reshard/control.h"
#include "meta/admission/admission.h"
#include "meta/former_shard.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "replication/raft/raft.h"
#include "shard/reshard/reshard.h"
#include "shard/txn/txn.h"

enum {
    CHECK_INTERVAL_MS = 100,
    FORMER_CHECK_INTERVAL_MS = 1000,
    /* Maximum number of expired shards to report per FORMER_CHECK_INTERVAL_MS. */
    EXPIRED_REPORTS_MAX = 64,
    DROP_TIMEOUT_MS = 30000, /* The time in which a dropped shard must delete its data. */
};

/* The shards that this server leads and that are still cleaning up after a resharding moved their
 * keys away. */
struct reshard_cleanup {
    struct buf groups; /* An array of struct group_id. */
    uint64_t meta_version;
    struct instant next_check_at, next_former_check_at;
    uint64_t version_keyspaces;
    struct instant keyspaces_changed_at; /* No keyspace was dropped later. */
};

static bool is_in_cleanup_phase(const struct meta *m, enum reshard_kind kind)
{
    return m->reshard.phase == RESHARD_CLEANING && m->reshard.kind == kind;
}

/* Returns the key prefix that a finished ADOPT moved out of this shard, if the shard may still have
 * the old keys. Otherwise returns an empty prefix. The seal, which hides those keys, can reappear
 * after the cleanup if FAILOVER ... FORCE or `sennit recover` loses the last entries of the shard's
 * log. */
static struct bytes adopted_prefix(struct server *s, struct group_state *gs)
{
    struct shard_seal seal;

    if (!shard_reshard_find_seal(gs->shard, &seal))
        return is_in_cleanup_phase(&s->meta, RESHARD_ADOPT) ? meta_reshard_adopted_prefix(&s->meta)
                                                            : (struct bytes){NULL, 0};
    if (meta_reshard_round_state(&s->meta, gs->group, seal.round, seal.prefix) !=
        RESHARD_ROUND_CUT_OVER)
        return (struct bytes){NULL, 0};
    return seal.prefix;
}

/* Takes the next step of the cleanup after an ADOPT. Returns true when all is done. Sets
 * `*has_advanced` unless the cleanup is waiting, for example for a commit. */
static bool clean_up_after_adopt(struct server *s, struct group_state *gs, struct bytes prefix,
                                 bool *has_advanced)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, prefix);
    const bool keeps_copies = IS_MUTANT(s->config.mutant, reshard_reopens_adopted);
    struct shard_closed_prefix closed;
    struct shard_seal seal;

    if (k != NULL && k->state != KEYSPACE_CREATING && !k->policy.is_numbered_db) {
        const struct bytes name = meta_text_bytes(&k->name);
        const bool is_closed = shard_find_closed_prefix(gs->shard, name, &closed) &&
                               closed.keyspace >= k->id;
        if (!is_closed && shard_close_prefix(gs->shard, name, k->id, CLOSE_ALL) != SHARD_ACCEPTED)
            return false;
        *has_advanced = !is_closed;
    }
    if (!keeps_copies && !shard_reshard_delete_moved(gs->shard, has_advanced)) return false;
    /* After the cleanup, the pages of the deleted copies would count toward the shared limit a
     * second time (server/evict_pool.c). */
    if (k != NULL && policy_shares_server_limit(&k->policy) && !shard_is_leaderless(gs->shard) &&
        store_find_deleted_tree(shard_store(gs->shard), &(struct bytes){0}))
        return false;
    const bool was_sealed = shard_reshard_find_seal(gs->shard, &seal);
    const bool is_done = shard_reshard_unseal(gs->shard);
    *has_advanced |= was_sealed && !shard_reshard_find_seal(gs->shard, &seal);
    return is_done;
}

/* Takes the next step of the cleanup after ALTER ... SHARDS. Returns true when all is done. */
static bool clean_up_replaced_shard(struct server *s, struct group_state *gs)
{
    bool has_advanced = shard_reshard_log_final(gs->shard);
    const bool is_empty = shard_reshard_has_applied_final(gs->shard) &&
                          (shard_count_locks(gs->shard) == 0 ||
                           shard_reshard_delete_moved(gs->shard, &has_advanced));
    uint32_t prepared;

    if (has_advanced) group_state_mark_dirty(s, gs);
    return is_empty && shard_txn_count(gs->shard, &prepared) == 0;
}

/* Advances the cleanup of one shard. Returns true if the shard needs no further steps. */
static bool advance_shard_cleanup(struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_find(s, group);
    const struct meta_shard *record = meta_shard(&s->meta, group);
    enum reshard_kind kind = RESHARD_SHARDS;

    if (record == NULL || meta_is_former_shard(record) || !group_state_is_leader(gs)) return true;
    if (meta_reshard_is_staged(&s->meta, record)) {
        /* If a source shard was lost, `sennit recover` has replaced it with an empty shard. That
         * shard needs no cleanup and is dropped. */
        const bool is_source = meta_reshard_cutover_of_source(&s->meta, group) != NULL;
        if (is_source && !clean_up_replaced_shard(s, gs)) return false;
    } else {
        if (shard_reshard_restore_seal(gs->shard)) group_state_mark_dirty(s, gs);
        const struct bytes prefix = adopted_prefix(s, gs);
        bool has_advanced = false;
        if (prefix.len == 0) return true;
        kind = RESHARD_ADOPT;
        const bool is_done = clean_up_after_adopt(s, gs, prefix, &has_advanced);
        if (has_advanced) group_state_mark_dirty(s, gs);
        if (!is_done) return false;
    }
    if (is_in_cleanup_phase(&s->meta, kind) &&
        (kind == RESHARD_SHARDS || shard_reshard_leads_cleanup(gs->shard)))
        reshard_report_send(s, &(struct reshard_report){.group = group,
                                                        .staging = s->meta.reshard.staging,
                                                        .term = shard_term(gs->shard),
                                                        .state = RESHARD_STATE_CLEANED});
    return true;
}

static void list_led_shards(struct server *s, uint32_t keyspace, struct buf *groups)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++)
        if (group_state_is_leader(server_group_state_find(s, shard->group)))
            buf_put(groups, &shard->group, sizeof shard->group);
}

static uint32_t count_removed(const struct meta *m, const struct server_id *ids, uint32_t n)
{
    uint32_t n_removed = 0;

    for (uint32_t i = 0; i < n; i++)
        n_removed += meta_server_was_removed(m, ids[i]);
    return n_removed;
}

/* Returns whether a shard that a resharding has replaced can never elect a leader again. Such a
 * shard gets no replacements for removed voters, and a replica that has lost its log or its store
 * may be unable to vote until a leader has repaired it. Only this server's replica is known. */
static bool has_lost_majority(const struct server *s, const struct meta_shard *record,
                              const struct group_state *gs)
{
    if (gs == NULL || gs->shard == NULL) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    if (info.leader.v != 0 || !(info.needs_repair || shard_is_halted(gs->shard))) return false;
    const uint32_t n_removed = count_removed(&s->meta, record->voters, record->n_voters);
    return meta_shard_has_voter(record, s->identity.server) && n_removed > 0 &&
           2 * (n_removed + 1) >= record->n_voters;
}

static bool is_half_removed(const struct meta *m, const struct server_id *ids, uint32_t n)
{
    const uint32_t n_removed = count_removed(m, ids, n);

    return n_removed > 0 && 2 * n_removed >= n;
}

/* Returns whether a former shard can never finish the move that it had begun, because too many of
 * its previous voters were removed. The record lists the new voters, so only a replica sees this. */
static bool is_move_stuck(const struct meta *m, const struct meta_shard *record,
                          const struct group_state *gs)
{
    if (record->settled || gs == NULL || gs->shard == NULL) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    if (info.leader.v != 0 && !meta_server_was_removed(m, info.leader)) return false;
    /* A new replica may not have received any configuration. */
    if (info.config.n_voters == 0)
        return 2 * count_removed(m, record->old, record->n_old) >= record->n_voters;
    return is_half_removed(m, info.config.voters, info.config.n_voters) ||
           is_half_removed(m, info.config.old, info.config.n_old);
}

/* Returns whether the replica of a dropped keyspace's shard must go now, because it occupies a full
 * disk or cannot delete its data. */
static bool is_drop_overdue(const struct server *s, const struct group_state *gs)
{
    const struct instant since = s->controller->reshard_cleanups->keyspaces_changed_at;

    if (gs == NULL || gs->shard == NULL || !meta_shard_is_dropped(meta_shard(&s->meta, gs->group)))
        return false;
    if (out_of_space_is_active(s) || shard_is_corrupt(gs->shard)) return true;
    return !shard_reshard_has_applied_final(gs->shard) &&
           s->now.ns > since.ns + DROP_TIMEOUT_MS * NS_PER_MS;
}

/* Asks the meta leader to drop the shards that a resharding has replaced, once no change feed
 * reader can read their logs to the end any more. Also completes any cleanup that the resharding
 * did not wait for. */
static void report_expired_former_shards(struct server *s)
{
    const struct meta_shard *shard;
    uint32_t n_reports = 0;

    for (uint32_t i = 0; n_reports < EXPIRED_REPORTS_MAX &&
                         (shard = meta_keyspace_shard_at(&s->meta, KEYSPACE_FORMER, i)) != NULL;
         i++) {
        struct group_state *gs = server_group_state_find(s, shard->group);
        if (!has_lost_majority(s, shard, gs) && !is_move_stuck(&s->meta, shard, gs) &&
            !is_drop_overdue(s, gs)) {
            if (!group_state_is_leader(gs) || !clean_up_replaced_shard(s, gs)) continue;
            const struct log_index first = wal_first_index(s->wal, gs->group);
            if (first.v != 0 && first.v <= shard_reshard_final_index(gs->shard).v) continue;
        }
        reshard_report_expired_shard(s, gs->group);
        n_reports++;
    }
}

bool reshard_needs_old_keys(void *ctx, struct group_id group)
{
    struct server *s = ctx;
    const uint32_t keyspace = meta_reshard_successor_keyspace(&s->meta, group);
    const struct meta_keyspace *k = keyspace == 0 ? NULL : meta_keyspace(&s->meta, keyspace);
    struct shard *source = server_group_state_find(s, group)->shard;
    const struct meta_shard *shard;

    /* `sennit recover` can return only to a shard of the keyspace's kind. On a full disk, the new
     * replicas need the space. */
    if (k == NULL || !policy_has_capability(&k->policy, CAPABILITY_LEADER) || source == NULL ||
        shard_is_leaderless(source) || shard_is_corrupt(source) ||
        shard_reshard_has_applied_final(source) || out_of_space_is_active(s) ||
        IS_MUTANT(s->config.mutant, reshard_deletes_source_early))
        return false;
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL; i++) {
        const struct group_state *gs = server_group_state_find(s, shard->group);
        if (meta_shard_has_member(shard, s->identity.server) &&
            (gs == NULL || gs->shard == NULL || shard_reshard_is_importing(gs->shard)))
            return true;
    }
    return false;
}

void reshard_cleanups_on_iteration(struct server *s)
{
    struct reshard_cleanup *c = s->controller->reshard_cleanups;
    size_t n_remaining = 0;

    if (s->phase != PHASE_RUNNING) return;
    if (s->meta.n_cutovers == 0 && meta_keyspace_shard_at(&s->meta, KEYSPACE_FORMER, 0) == NULL)
        return;
    if (c == NULL) {
        c = s->controller->reshard_cleanups = mem_alloc_zeroed(s->mem, sizeof *c);
        c->groups = buf_new(s->mem);
    }
    if (c->version_keyspaces != s->meta.version_keyspaces) {
        c->version_keyspaces = s->meta.version_keyspaces;
        c->keyspaces_changed_at = c->next_former_check_at = s->now;
    }
    if (s->now.ns >= c->next_former_check_at.ns) {
        c->next_former_check_at.ns = s->now.ns + FORMER_CHECK_INTERVAL_MS * NS_PER_MS;
        report_expired_former_shards(s);
    }
    if (c->meta_version != s->meta.version || s->now.ns >= c->next_check_at.ns) {
        c->meta_version = s->meta.version;
        c->next_check_at.ns = s->now.ns + CHECK_INTERVAL_MS * NS_PER_MS;
        c->groups.len = 0;
        list_led_shards(s, KEYSPACE_DEFAULT, &c->groups);
        if (is_in_cleanup_phase(&s->meta, RESHARD_SHARDS))
            list_led_shards(s, s->meta.staging.id, &c->groups);
    }
    struct group_id *groups = (struct group_id *)(void *)c->groups.at;
    for (size_t i = 0; i < c->groups.len / sizeof *groups; i++)
        if (!advance_shard_cleanup(s, groups[i])) groups[n_remaining++] = groups[i];
    c->groups.len = n_remaining * sizeof *groups;
}

void reshard_cleanups_free(struct server *s)
{
    struct reshard_cleanup *c = s->controller->reshard_cleanups;

    if (c == NULL) return;
    buf_free(&c->groups);
    mem_free(s->mem, c, sizeof *c);
}
