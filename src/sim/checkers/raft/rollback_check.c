/* SPDX-License-Identifier: Apache-2.0 */
/* Compares rollback/ with the committed log. See rollback_check.h. */
#include "sim/checkers/raft/rollback_check.h"

#include <inttypes.h>

#include "controller/controller.h"
#include "shard/shard.h"
#include "sim/checkers/raft/checks_state.h"
#include "sim/exemption.h"

struct discarded_entry {
    struct term term;
    struct log_index index;
    struct group_id group;
    uint32_t machine, epoch;
};

void rollback_check_record_discarded(struct world *w, uint32_t machine, struct group_id group,
                                     struct cursor entries)
{
    const struct group_state *gs = server_group_state_find(w->machines[machine].process->server,
                                                           group);
    struct buf *all = &w->checks->discarded;
    struct rollback_entry e;

    if (shard_is_leaderless(gs->shard)) return;
    if (all->len == 0) *all = buf_new(&w->mem);
    const uint32_t own = term_epoch(shard_term(gs->shard));
    const uint32_t epoch = own > gs->controller->retire_epoch ? own : gs->controller->retire_epoch;
    while (rollback_decode_entry(&entries, &e)) {
        const struct discarded_entry discarded = {e.term, e.index, group, machine, epoch};
        if (e.is_lost) buf_put(all, &discarded, sizeof discarded);
    }
}

static bool is_committed(const struct group_check *g, const struct discarded_entry *discarded)
{
    for (uint32_t i = 0; i < g->n_epochs; i++) {
        const struct epoch_log *h = &g->epochs[i];
        if (h->epoch == discarded->epoch && discarded->index.v <= h->n)
            return h->entries[discarded->index.v - 1].term.v == discarded->term.v;
    }
    return false;
}

void rollback_check_none_committed(struct world *w)
{
    const struct checks *c = w->checks;
    struct discarded_entry discarded;

    for (size_t at = 0; at < c->discarded.len; at += sizeof discarded) {
        memcpy(&discarded, c->discarded.at + at, sizeof discarded);
        for (uint32_t i = 0; i < c->n_groups; i++) {
            const struct group_check *g = &c->groups[i];
            if (g->group.v != discarded.group.v || EXEMPT(rollback_of_lost_group, g->is_lost) ||
                !is_committed(g, &discarded))
                continue;
            world_fail(w,
                       "group %" PRIu32 ": s%" PRIu32 " lists entry %" PRIu64
                       " as discarded in rollback/, but the entry is committed (K19)",
                       discarded.group.v, discarded.machine + 1, discarded.index.v);
        }
    }
}
