/* SPDX-License-Identifier: Apache-2.0 */
/* Records the log entries that a full disk may have deleted. See full_disk.h. */
#include "sim/checkers/feed/full_disk.h"

#include "context/context.h"
#include "shard/multi/site.h"
#include "sim/checkers/raft/checks_state.h"
#include "wal/wal_state.h"

/* The entries that the logs of one shard had while their servers were short of space. */
struct deleted_entries {
    struct log_index last[PLAN_MACHINES_MAX];
    struct version_vector writes; /* Only in MODE multi. */
    /* The replica lacks some of `writes`, and may thus need a state transfer. */
    bool is_behind[PLAN_MACHINES_MAX];
};

void full_disk_record_replica(struct world *w, uint32_t machine, const struct shard *s)
{
    const struct wal *wal = w->machines[machine].process->server->wal;
    const bool is_full = wal != NULL && wal_is_short_of_space(wal);
    struct deleted_entries *d = hmap_find(&w->checks->deleted_entries, shard_group(s).v);

    if (d == NULL && !is_full) return;
    if (d == NULL) {
        d = mem_alloc_zeroed(&w->mem, sizeof *d);
        d->writes = version_vector_new(&w->mem);
        hmap_put(&w->checks->deleted_entries, shard_group(s).v, d);
    }
    if (is_full) d->last[machine] = raft_last_index(shard_raft(s));
    if (s->site == NULL) return;
    const struct version_vector *logged = causal_logged_vector(s->site->causal);
    if (is_full) version_vector_merge(&d->writes, logged);
    /* A state transfer also has later writes, and none of its writes are in the receiver's log. */
    if (d->is_behind[machine])
        version_vector_merge(&d->writes, causal_compacted_vector(s->site->causal));
    d->is_behind[machine] = !version_vector_covers(logged, &d->writes);
}

bool full_disk_may_have_deleted_write(const struct world *w, struct group_id group,
                                      const struct version_vector *reported)
{
    const struct deleted_entries *d = hmap_find(&w->checks->deleted_entries, group.v);

    return d != NULL && !version_vector_covers(reported, &d->writes);
}

bool full_disk_may_have_deleted_entry(const struct world *w, struct group_id group,
                                      struct server_id server, struct log_index index)
{
    const struct deleted_entries *d = hmap_find(&w->checks->deleted_entries, group.v);

    for (uint32_t i = 0; d != NULL && i < w->plan->machines; i++)
        if (w->checks->server_ids[i].v == server.v) return index.v < d->last[i].v;
    return false;
}

bool full_disk_may_have_deleted_start(const struct world *w, struct group_id group)
{
    return hmap_find(&w->checks->deleted_entries, group.v) != NULL;
}
