/* SPDX-License-Identifier: Apache-2.0 */
/* Exchanges the anchors with which a Raft replica gets its log back after the loss of its store
 * (replication/raft/detached_log.h) or of some entries (replication/raft/orphans.h). That replica
 * is then halted with an intact log, and repair.c treats it like any other corrupt replica.
 *
 * The log is dropped only if a leader cannot send an anchor that fits. That leader has all
 * committed entries, and repairs the replica. */
#include "base/minmax.h"
#include "controller/reconcile/integrity.h"

static void drop_log_if_leader(struct server *s, struct group_state *gs, struct server_id id)
{
    if (id.v != raft_detached_leader(shard_raft(gs->shard)).v) return;
    if (!retire_if_log_is_detached(s, gs)) shard_drop_detached_log(gs->shard);
    group_state_mark_dirty(s, gs);
}

void anchor_request(struct server *s, struct group_state *gs, struct server_id to)
{
    const struct raft *raft = shard_raft(gs->shard);
    const struct integrity_message m = {
        .kind = INTEGRITY_ANCHOR_QUERY,
        .anchor_query.index = max_u64(raft_detached_base(raft).v, raft_orphans_base(raft).v)};
    const uint32_t level = peer_feature_level(s, to);

    if (m.anchor_query.index == 0 || level == 0) return;
    if (level >= META_FEATURE_ANCHOR)
        integrity_send(s, to, gs->group, &m);
    else
        drop_log_if_leader(s, gs, to);
}

static void send_anchor(struct server *s, const struct group_state *gs, struct server_id to,
                        struct log_index wanted)
{
    struct raft_anchor a;

    if (shard_is_leaderless(gs->shard) || !raft_get_anchor(shard_raft(gs->shard), wanted, &a))
        return;
    struct buf config = buf_new(s->mem);
    raft_config_encode(&config, &a.config);
    integrity_send(
        s, to, gs->group,
        &(struct integrity_message){.kind = INTEGRITY_ANCHOR,
                                    .anchor = {a.index.v, a.term.v, a.last_term.v, a.is_committed},
                                    .config = buf_bytes(&config)});
    buf_free(&config);
}

bool anchor_handle_message(struct server *s, struct group_state *gs, struct server_id from,
                           const struct integrity_message *m)
{
    char name[META_LABEL_MAX];

    if (m->kind == INTEGRITY_ANCHOR_QUERY) {
        send_anchor(s, gs, from, (struct log_index){m->anchor_query.index});
        return true;
    }
    struct raft_anchor a = {.index = {m->anchor.index},
                            .term = {m->anchor.term},
                            .last_term = {m->anchor.last_term},
                            .is_committed = m->anchor.is_committed != 0};
    if (!raft_config_decode(m->config, &a.config)) return false;
    if (!shard_attach_log(gs->shard, &a)) {
        drop_log_if_leader(s, gs, from);
        return true;
    }
    server_log(s, LOG_INFO,
               "kept the log of shard %u after a loss of data: the log continues that of "
               "server %s from index %llu to %llu",
               gs->group.v, meta_server_label(&s->meta, from, name), (unsigned long long)a.index.v,
               (unsigned long long)raft_last_index(shard_raft(gs->shard)).v);
    peers_report_connected_to_shard(s, gs->shard);
    group_state_mark_dirty(s, gs);
    return true;
}
