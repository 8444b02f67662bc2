/* SPDX-License-Identifier: Apache-2.0 */
/* The server's periodic work for the storage engine.
 *
 *  - The engine can reclaim the space of deleted data only if no reader is older than the
 *    deletion, and only once a checkpoint has written that deletion. An idle shard neither
 *    renews its reader nor writes checkpoints, so the server does both for it.
 *  - An engine with a corrupt file can only be repaired while it is closed. The server then
 *    stops gracefully and starts again in the same process. The corrupt files are kept until
 *    the replicas are repaired, or until that repair needs their space. */
#pragma once

#include "context/context.h"

struct engine_maintenance {
    uint32_t renew_index; /* The index of the next group whose reader is renewed. */
    /* The number of groups that the current search for unwritten deletions has yet to examine,
     * and the start of the next search. */
    uint32_t n_groups_left;
    struct instant next_search_at;
    /* The engine may delete the corrupt files of earlier repairs. */
    bool has_discarded_corrupt_files;
};

/* Renews readers, checkpoints deletions, and starts a restart if the engine needs one. Call this
 * about every 100 ms. */
void engine_maintenance_on_sweep(struct server *s, struct engine_maintenance *m);
/* Moves the readers of the next few shards to the engine's latest commit. */
void engine_maintenance_renew_readers(struct server *s, struct engine_maintenance *m);
/* Returns why the server must restart, or NULL. */
const char *engine_maintenance_restart_reason(const struct server *s);
/* Passes the fetches that were started in this iteration to the host. */
void engine_maintenance_submit_fetches(struct server *s);
