/* SPDX-License-Identifier: Apache-2.0 */
/* Compares rollback/ with the committed log. See rollback_check.h. */
#include "sim/checkers/rollback_check.h"

#include <inttypes.h>

#include "controller/controller.h"
#include "sim/checkers/checks_state.h"

struct listed {
    struct term term;
    struct log_index index;
    struct group_id group;
    uint32_t machine, epoch;
};

void rollback_check_note(struct world *w, uint32_t machine, struct group_id group,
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
        const struct listed listed = {e.term, e.index, group, machine, epoch};
        if (e.is_lost) buf_put(all, &listed, sizeof listed);
    }
}

static bool is_committed(const struct group_check *g, const struct listed *l)
{
    for (uint32_t i = 0; i < g->n_epochs; i++) {
        const struct access_history *h = &g->epochs[i];
        if (h->epoch == l->epoch && l->index.v <= h->n)
            return h->entries[l->index.v - 1].term.v == l->term.v;
    }
    return false;
}

void rollback_check(struct world *w)
{
    const struct checks *c = w->checks;
    struct listed l;

    for (size_t at = 0; at < c->discarded.len; at += sizeof l) {
        memcpy(&l, c->discarded.at + at, sizeof l);
        for (uint32_t i = 0; i < c->n_groups; i++) {
            const struct group_check *g = &c->groups[i];
            if (g->group.v != l.group.v || g->is_lost || !is_committed(g, &l)) continue;
            world_fail(w,
                       "group %" PRIu32 ": s%" PRIu32 " lists entry %" PRIu64
                       " as discarded in rollback/, but the entry is committed (K19)",
                       l.group.v, l.machine + 1, l.index.v);
        }
    }
}
