/* SPDX-License-Identifier: Apache-2.0 */
/* Makes one `sennit backup --follow` the writer of an archive.
 *
 * In a directory, a lock refuses a second writer. S3 has no locks, and a job that the cluster has
 * moved (--epoch) must not wait for its predecessor. There the new writer replaces the old one,
 * which stops when it finds the new claim. Until then, epochs keep their objects apart (layout.h).
 *
 * The new writer discards whatever the old one stores after the new one has read the archive. Three
 * rules keep a reported time from being discarded:
 *
 *  1. A writer reads the generations that it continues after it has written its claim.
 *  2. A writer reports a time only if it has confirmed its claim after storing that time. Every
 *     later writer then reads the time, because of rule 1.
 *  3. A writer reports or deletes what others have stored in a generation only after it has stored
 *     a segment of its own there. From then on, no earlier writer can change the chain.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include "backup/archive/archive.h"
#include "backup/archive/layout.h"

struct writer_claim {
    uint64_t epoch; /* 0 before writer_claim_take(). */
    int lock_fd;    /* The locked directory, or -1. */
    /* The results of takeover_check(). */
    bool is_refused, is_source_accepted;
    /* The job's source is current, so a higher --epoch in the archive is from another history. */
    bool outranks_epochs;
};

/* Checks that the archive may be written with this key and for this cluster, and locks it. Writes
 * nothing, but creates the directory. */
MUST_USE bool writer_claim_prepare(struct writer_claim *c, struct archive *a,
                                   const struct archive_options *options, uint64_t cluster);
/* Fails if the archive is known to belong to `owner`, and that is another cluster. */
MUST_USE bool writer_claim_check_cluster(const struct archive *a, uint64_t owner, uint64_t cluster);
/* Prints why the archive does not fit the source, and the commands that resolve it. */
void writer_claim_report_other_source(const char *location, const char *reason);
/* Returns false if another process has locked the archive's directory. */
bool writer_claim_try_lock(const struct writer_claim *c);
/* Returns whether the latest claim in the last listing was made with --epoch. */
bool writer_claim_is_of_job(const struct archive *a);
/* Chooses an epoch above `highest_epoch` and all claims, and writes the claim. */
MUST_USE bool writer_claim_take(struct writer_claim *c, struct archive *a,
                                const struct archive_options *options, uint64_t cluster,
                                uint64_t highest_epoch);
/* Lists the archive, and returns whether this writer has the latest claim. Prints only errors of
 * the store. */
MUST_USE bool writer_claim_confirm(const struct writer_claim *c, struct archive *a);
/* Fails if the last listing of the archive has shown a later writer. */
MUST_USE bool writer_claim_is_current(const struct writer_claim *c, const struct archive *a);
/* Writes the marker and the claim again if the last listing lacks them, for example because a
 * lifecycle rule of the bucket has deleted them. Fails if that listing has another writer. */
MUST_USE bool writer_claim_renew(const struct writer_claim *c, struct archive *a, uint64_t cluster);
/* Releases the lock. */
void writer_claim_close(struct writer_claim *c);
