/* SPDX-License-Identifier: Apache-2.0 */
/* Merges the frozen memtable back into the current memtable. See thaw.h. */
#include "store/thaw.h"

#include "base/check.h"
#include "store/store_state.h"

/* A thaw that saves at least 1/SAVING_DIVISOR of the frozen memtable follows the first failure. */
enum { SAVING_DIVISOR = 4 };

bool store_should_thaw(const struct store *s)
{
    const struct thaw *t = &s->thaw;

    if (s->frozen == NULL || store_has_job(s)) return false;
    if (s->memtable->wiped) return true;
    /* The merged checkpoint adds the current records, and writes the completed parts again. */
    const uint64_t added = s->memtable->bytes - s->memtable->deletion_bytes + t->written_bytes;
    if (t->n_failures == 0 || t->replaced_bytes <= added) return false;
    return t->replaced_bytes - added >= s->frozen->bytes / SAVING_DIVISOR ||
           t->n_failures >= THAW_FAILURES_MIN;
}

/* Makes sure that the current memtable has the key of the node `frozen`. The hash index gives the
 * node to add, because `frozen` may be the original of a moved node, or the restored copy of a page
 * with uncommitted edits (page_undo.h). */
static void thaw_node(struct store *s, const struct node *frozen)
{
    struct node *n = store_indexed_node(s, frozen->position, node_key(frozen));
    check(n != NULL);
    n->needs_last_part |= frozen->needs_last_part;
    s->memtable->has_last_part_nodes |= n->needs_last_part;
    if (memtable_has(s->memtable, n)) return;
    memtable_put(s->memtable, n);
    if (n->kind == NODE_RECORD && node_earliest_expiry_ms(n) > 0)
        memtable_add_expiry(s->memtable, n);
}

/* The totals need no change, because a checkpoint after a failed one does not recount them
 * (recount.h). */
void store_thaw(struct store *s)
{
    check(s->frozen != NULL && !store_has_job(s));

    /* Only system items survive a wipe. */
    const bool is_wiped = s->memtable->wiped;
    struct memtable_prefetch_iter iter = memtable_prefetch_key_iter_from(
        s->frozen, is_wiped ? system_kind_start(0).v : 0);
    const struct node *n;

    while ((n = memtable_prefetch_iter_next(&iter)) != NULL && (!is_wiped || node_is_system(n)))
        thaw_node(s, n);
    s->memtable->wiped |= s->frozen->wiped;
    s->thaw.has_thawed = true;
    s->is_next_expiry_known = false;
    store_free_frozen_memtable(s);
    read_cache_on_checkpoint_done(s);
}
