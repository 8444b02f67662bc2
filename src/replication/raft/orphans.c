/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the entries after a gap in the log, and attaches them to an anchor. See orphans.h. */
#include "replication/raft/orphans.h"

#include "base/minmax.h"
#include "replication/raft/raft_state.h"

struct raft_orphans {
    /* An array of struct raft_entry in index order. Each payload is a separate allocation. */
    struct buf entries;
    /* The index before the orphans that follow the last gap, and the highest restored index. */
    struct log_index base, last;
    struct term base_term; /* The term of the lost entry at `base`, or 0 if that is unknown. */
    bool awaits_anchor;
    struct raft_hard_state state;
};

static struct raft_entry *orphan_at(const struct raft_orphans *o, size_t i)
{
    return (struct raft_entry *)(void *)o->entries.at + i;
}

static uint32_t count_orphans(const struct raft_orphans *o)
{
    return (uint32_t)(o->entries.len / sizeof(struct raft_entry));
}

static void free_payload(struct raft *raft, const struct raft_entry *e)
{
    mem_free(raft->mem, (void *)(uintptr_t)e->payload.at, e->payload.len + 1);
}

/* Removes the orphans from `index` on. */
static struct raft_orphans *truncate_orphans(struct raft *raft, struct log_index index)
{
    if (raft->orphans == NULL) {
        raft->orphans = mem_alloc_zeroed(raft->mem, sizeof *raft->orphans);
        raft->orphans->entries = buf_new(raft->mem);
    }
    struct raft_orphans *o = raft->orphans;

    for (uint32_t n = count_orphans(o); n > 0 && orphan_at(o, n - 1)->index.v >= index.v; n--) {
        free_payload(raft, orphan_at(o, n - 1));
        o->entries.len -= sizeof(struct raft_entry);
    }
    return o;
}

void raft_drop_orphans(struct raft *raft)
{
    if (raft->orphans == NULL) return;
    raft_stop_awaiting_anchor(raft);
    buf_free(&truncate_orphans(raft, (struct log_index){0})->entries);
    mem_free(raft->mem, raft->orphans, sizeof *raft->orphans);
    raft->orphans = NULL;
}

/* ---- recovery ---- */

void raft_add_orphan(struct raft *raft, const struct raft_entry *entry, bool follows_orphan)
{
    if (raft->log.base.v == 0) return; /* Without a checkpoint, the whole log is detached. */
    struct raft_orphans *o = truncate_orphans(raft, entry->index);
    uint8_t *payload = mem_alloc(raft->mem, entry->payload.len + 1);
    const struct raft_entry copy = {.index = entry->index,
                                    .term = entry->term,
                                    .kind = entry->kind,
                                    .payload = {payload, entry->payload.len}};

    if (entry->payload.len > 0) memcpy(payload, entry->payload.at, entry->payload.len);
    if (!follows_orphan || entry->index.v > o->last.v + 1 || entry->index.v <= o->base.v)
        o->base.v = entry->index.v - 1;
    o->last = entry->index;
    buf_put(&o->entries, &copy, sizeof copy);
}

/* Returns the index of the newest restored entry. */
static struct log_index last_restored_index(const struct raft *raft)
{
    return raft->restore.has_gap && raft->orphans != NULL ? raft->orphans->last : raft->log.last;
}

bool raft_has_one_voter(const struct raft *raft)
{
    return raft->log.base.v > 0 && raft_current_config(raft)->n_voters == 1;
}

bool raft_restore_lost_entry(struct raft *raft, struct log_index index, struct term term)
{
    if (raft->orphans != NULL && raft->orphans->base.v == index.v) raft->orphans->base_term = term;
    if (index.v <= raft->log.base.v) return last_restored_index(raft).v == raft->log.base.v;
    if (index.v <= last_restored_index(raft).v || term.v < raft->log.base_term.v) return false;
    struct raft_orphans *o = truncate_orphans(raft, index);

    o->base = o->last = index;
    o->base_term = term;
    raft_restore_term(raft, term);
    raft->restore.has_gap = true;
    raft_trust_apply_event(raft, RAFT_TRUST_ON_CORRUPTION);
    return true;
}

static bool can_await_anchor(const struct raft *raft)
{
    return raft->restore.has_gap && raft->orphans != NULL && raft->restore.detected_loss == 0 &&
           raft_trust_may_vote(raft->restore.saved_trust) && raft_has_one_voter(raft);
}

/* The only voter has written its last entry as the leader, so no earlier record had a higher term.
 * A lost vote does not matter, because that voter leads only in a new term. */
bool raft_can_verify_own_log(const struct raft *raft, struct log_index maybe_replaced)
{
    if (raft->restore.has_gap)
        return can_await_anchor(raft) && maybe_replaced.v <= raft->orphans->base.v;
    return raft_is_sole_voter(raft) && maybe_replaced.v <= raft->log.base.v &&
           raft_current_config_index(raft).v <= max_u64(raft->log.base.v, raft->state.commit.v);
}

/* ---- the anchor ---- */

void raft_await_anchor(struct raft *raft)
{
    if (!can_await_anchor(raft)) return;
    raft->orphans->awaits_anchor = true;
    raft->orphans->state = raft->state;
    raft->orphans->state.trust = raft->restore.saved_trust;
}

struct log_index raft_orphans_base(const struct raft *raft)
{
    const struct raft_orphans *o = raft->orphans;

    return o != NULL && o->awaits_anchor ? o->base : (struct log_index){0};
}

const struct raft_hard_state *raft_orphans_state(const struct raft *raft)
{
    return &raft->orphans->state;
}

void raft_stop_awaiting_anchor(struct raft *raft)
{
    if (raft_orphans_base(raft).v == 0) return;
    raft->orphans->awaits_anchor = false;
    raft->disk.state_dirty = true;
}

/* Returns whether the anchor's entry is committed, and no leader can be elected without this
 * replica. An entry in the log of the only voter is committed. */
static bool needs_this_voter(const struct raft *raft, const struct raft_anchor *a)
{
    if (a->config.n_voters != 1 || a->config.n_old > 1) return false;
    if (a->config.n_old == 1) return a->is_committed;
    return a->config.voters[0].v == raft->settings.self.v;
}

bool raft_attach_orphans(struct raft *raft, const struct raft_anchor *anchor)
{
    const struct raft_orphans *o = raft->orphans;

    if (raft_orphans_base(raft).v == 0 || anchor->index.v < o->base.v ||
        !needs_this_voter(raft, anchor))
        return false;
    struct raft_anchor a = *anchor;

    a.is_committed |= a.index.v == o->base.v && a.term.v == o->base_term.v;
    raft_begin_detached_log(raft);
    raft_detached_on_snapshot(raft, o->base, true);
    for (uint32_t i = 0; i < count_orphans(o) && raft->detached != NULL; i++)
        if (orphan_at(o, i)->index.v > o->base.v) raft_detached_on_entry(raft, orphan_at(o, i));
    if (raft->detached != NULL) raft_detached_on_state(raft, &o->state);
    if (raft_detached_base(raft).v != o->base.v || !raft_attach_log(raft, &a)) {
        raft_drop_detached_log(raft);
        return false;
    }
    raft_drop_orphans(raft);
    return true;
}

/* ---- rollback ---- */

uint32_t raft_orphans_epoch(const struct raft *raft)
{
    const struct raft_orphans *o = raft->orphans;

    if (o == NULL || count_orphans(o) == 0) return UINT32_MAX;
    return term_epoch(orphan_at(o, count_orphans(o) - 1)->term);
}

uint32_t raft_take_orphans(struct raft *raft, const struct raft_entry **out)
{
    struct raft_orphans *o = raft->orphans;
    uint32_t n = 0;

    if (o == NULL) return 0;
    for (uint32_t i = 0; i < count_orphans(o); i++) {
        const struct raft_entry e = *orphan_at(o, i);
        if (e.kind == RAFT_COMMAND && raft_log_term(&raft->log, e.index).v != e.term.v)
            *orphan_at(o, n++) = e;
        else
            free_payload(raft, &e);
    }
    o->entries.len = n * sizeof(struct raft_entry);
    *out = n > 0 ? orphan_at(o, 0) : NULL;
    return n;
}
