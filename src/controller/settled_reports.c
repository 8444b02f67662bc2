/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the reports of settled shards into few log entries. See settled_reports.h. */
#include "controller/settled_reports.h"

#include "controller/controller.h"
#include "shard/shard.h"

enum { PAUSE_US_PER_SERVER = 400 };

static bool should_flush_reports(const struct server *s)
{
    return s->controller->settled_reports.count > 0 &&
           s->now.ns >= s->controller->settled_flush_at.ns;
}

static void flush_settled_reports(struct server *s, struct meta_change *change)
{
    struct controller *c = s->controller;
    uint64_t at = 0, group;
    void *version;

    while (hmap_next(&c->settled_reports, &at, &group, &version))
        (void)meta_mark_shard_settled(&s->meta, (struct group_id){(uint32_t)group},
                                      (uint64_t)(uintptr_t)version - 1, change);
    hmap_free(&c->settled_reports);
    c->settled_flush_at.ns = s->now.ns + (uint64_t)s->meta.n_servers * PAUSE_US_PER_SERVER * 1000;
}

void settled_reports_receive(struct server *s, const struct meta_command *report,
                             struct meta_change *change)
{
    for (uint32_t i = 0; i < report->n_rows; i++) {
        const struct meta_command_row *row = &report->rows[i];
        const struct meta_shard *shard = meta_shard(&s->meta, row->group);
        if (shard == NULL || shard->settled || shard->version != row->version) continue;
        hmap_put(&s->controller->settled_reports, row->group.v,
                 (void *)(uintptr_t)(row->version + 1));
    }
    if (should_flush_reports(s)) flush_settled_reports(s, change);
}

void settled_reports_on_iteration(struct server *s)
{
    if (LIKELY(!should_flush_reports(s))) return;
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (!group_state_is_leader(gs)) {
        hmap_free(&s->controller->settled_reports);
        return;
    }
    /* Wait while an earlier metadata change is uncommitted, because changes are evaluated only
     * against committed metadata. */
    if (store_has_staged(shard_store(gs->shard))) return;
    struct buf effects = buf_new(s->mem);
    struct shard_reply_condition condition;
    flush_settled_reports(s, &(struct meta_change){&effects});
    if (effects.len > 0 &&
        shard_propose_effects(gs->shard, buf_bytes(&effects), &condition) == SHARD_ACCEPTED)
        group_state_mark_dirty(s, gs);
    buf_free(&effects);
}
