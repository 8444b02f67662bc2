/* SPDX-License-Identifier: Apache-2.0 */
/* A "round" copies everything that had changed in the source when the round began.
 *
 * If the source publishes all keyspace events, a round reads only the keys that the events name.
 * Some commands publish no event, and the call counts in INFO commandstats reveal those. A round
 * runs a pass over all keys if events may be missing, and a pass ends by deleting the keys in
 * sennit that the pass has not found. */
#pragma once

#include "migrate/scan/copy.h"
#include "migrate/scan/history.h"
#include "migrate/scan/scan_state.h"

struct scan_follower {
    struct scan_import *import;
    struct copier copier;
    struct scan_position position; /* As stored in sennit. */
    struct history history;
    /* The changes that were read since the last history_check(), and that the table already shows.
     * Each is a u8 that says whether the key exists, a u32 database, and the name as a blob. */
    struct buf unchecked;
    /* Is called between two batches of keys. Returns false to abandon the round. */
    bool (*on_progress)(struct scan_follower *f);

    struct key_events events;
    /* Why every round needs a pass, or NULL if the source publishes all events. */
    const char *missing_events;
    struct key_set streams;      /* The keys that are streams. */
    struct silent_writes silent; /* As of the start of the last round. */
    bool needs_pass;
    uint64_t next_pass_ms, next_copy_ms, committed_ms;
};

/* Runs one round. After false, the cause is in f->copier or, if that has not failed and the round
 * was not abandoned, in the fetcher's source. */
MUST_USE bool round_run(struct scan_follower *f);
/* Waits until the next round is due. Fails like round_run(). */
MUST_USE bool round_pause(struct scan_follower *f);
/* Stores f->position in sennit. A failure is recorded in f->copier. */
bool round_store_position(struct scan_follower *f);
