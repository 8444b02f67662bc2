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
    uint32_t renew_index; /* The index of the next group whose read transaction is restarted. */
    /* The number of groups still to be checked for deletes that no checkpoint has written, and the
     * time at which the last such search started. */
    uint32_t n_groups_left;
    struct instant last_search_at;
    /* The engine may delete the corrupt files of earlier repairs. */
    bool has_discarded_corrupt_files;
};

/* Moves storage engine readers to the latest commit, requests checkpoints that write deletes, and
 * restarts the server if the engine needs repair. Call this about every 100 ms. */
void engine_maintenance_on_sweep(struct server *s, struct engine_maintenance *m);
/* Restarts the read transactions of the next few shards, so that old data can be reclaimed. */
void engine_maintenance_renew_readers(struct server *s, struct engine_maintenance *m);
/* Returns why the server must restart, or NULL. */
const char *engine_maintenance_restart_reason(const struct server *s);
/* Passes the background disk reads (fetches) of this event loop iteration to the host. */
void engine_maintenance_submit_fetches(struct server *s);
