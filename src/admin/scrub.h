/* SPDX-License-Identifier: Apache-2.0 */
/* The background scrub, which verifies all records of the storage engine once per
 * scrub-interval, and the log lines about corrupt records.
 *
 * A pass consists of short steps (store/disk/scrub_step.h) with a pause after each. A pass
 * that needs more than half of the interval continues without pauses. The pass also gives
 * checksums to the records of earlier releases. Its position is saved under the storage
 * engine key 'S', so that a server that restarts often still completes the pass. */
#pragma once

#include "context/context.h"

struct scrub_status {
    bool is_running;
    uint64_t percent;          /* The progress of the running pass, or 0. */
    uint64_t completed_ms;     /* The Unix time at which the last pass ended, or 0. */
    uint64_t without_checksum; /* Records that the last pass has left without checksums. */
    /* Totals since the server started. */
    uint64_t passes, records, recovered;
};

/* Creates s->scrub. Call this before the identity is loaded. */
void scrub_init(struct server *s);
/* Frees s->scrub. */
void scrub_free(struct server *s);
/* Reports that the storage engine writes checksums in all jobs that are queued from now
 * on. */
void scrub_enable_checksums(struct server *s);
/* Starts the next step if one is due. Call this about every 100 ms. */
void scrub_on_tick(struct server *s);
/* Handles the end of a storage job. Returns false if the job is not the scrub's. */
bool scrub_on_job_done(struct server *s, const struct kv_job *job, int error);
/* Returns the scrub's statistics for INFO. */
struct scrub_status scrub_get_status(const struct server *s);
/* Returns the number of corrupt keys and collections in all local replicas. A halted replica
 * counts as at least one. */
uint64_t scrub_count_corrupt_records(const struct server *s);

/* Passes the storage engine key of a corrupt record to the replica that owns the record. */
void scrub_report_corrupt_record(struct server *s, struct bytes engine_key);
/* Logs the corrupt records that the group's replica has found since the last call. */
void scrub_log_findings(struct server *s, const struct group_state *gs);
