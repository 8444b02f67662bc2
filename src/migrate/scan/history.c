/* SPDX-License-Identifier: Apache-2.0 */
/* Implements history.h. */
#include "migrate/scan/history.h"

/* Returns whether the server is a replica that may have replaced its data between the samples. */
static bool has_synchronized(const struct server_state *before, const struct server_state *now)
{
    return now->identity.is_linked &&
           (!before->identity.is_linked || now->n_loaded_keys != before->n_loaded_keys);
}

static bool has_gone_back(const struct history *h, const struct server_state *now)
{
    const struct server_state *before = &h->last;

    /* Without a replication id, nothing shows whose data a replica has loaded. */
    if (now->identity.replication_id == 0)
        return now->uptime_s < before->uptime_s || now->offset < before->offset ||
               has_synchronized(before, now);
    if (now->identity.replication_id == before->identity.replication_id)
        return !now->identity.is_replica && now->offset < before->offset;
    /* A promoted replica may lack the last writes of its master. A server that lacks them because
     * it has restarted from an old RDB file has the same ids, but was not running before. */
    return now->identity.previous_replication_id == before->identity.replication_id &&
           now->identity.run_id != before->identity.run_id &&
           now->previous_id_end_offset <= before->offset &&
           now->uptime_s <= (clock_ms() - h->last_ms) / 1000 + 1;
}

/* Returns whether the server is a replica that has less data than it will get from its master. A
 * replica that fails to load its master's snapshot is empty, and keeps its id and its offset. */
static bool is_behind(const struct server_state *before, const struct server_state *now)
{
    if (!now->identity.is_replica) return false;
    if (now->identity.replication_id == before->identity.replication_id &&
        now->offset < before->offset)
        return true;
    return before->identity.is_replica && !now->identity.is_linked && before->has_keys &&
           !now->has_keys;
}

bool history_check(struct history *h, struct scan_position *p, struct import_source *s)
{
    const uint64_t start_ms = clock_ms();
    const bool has_sample = h->last_ms != 0;
    struct server_state now;

    if (!inspect_read_state(s, &now)) return false;
    if (now.is_loading) return source_fail(s, "the server is loading its data");
    if (!position_check_server(p, &now.identity, s)) return false;
    p->is_rewound = has_sample && has_gone_back(h, &now);
    if (p->is_rewound) return position_check_server(p, &now.identity, s);
    if (has_sample && is_behind(&h->last, &now)) return source_fail(s, REPLICA_IS_BEHIND);
    /* Loading a snapshot publishes no keyspace events, and hides the keys meanwhile. */
    const bool must_read_again = has_sample && has_synchronized(&h->last, &now);
    *h = (struct history){now, start_ms};
    return !must_read_again || source_fail(s, "the replica has synchronized with its master again");
}
