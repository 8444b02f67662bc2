/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a starting writer may continue an archive. The check precedes the writer's claim
 * (writer_claim.h), so that a refused writer changes nothing. A writer is refused in three cases:
 *
 *  - The newest generation belongs to another cluster.
 *  - The source has gone back in time (mirror/feed/history.h), or is a clone that has diverged.
 *  - Another job has locked the directory and is still adding times. A job that the cluster has
 *    replaced cannot do that for long, so the starting job belongs to a clone.
 *
 * `sennit backup --accept-source` writes a claim for the cluster 0. The next writer is then not
 * checked, and starts a new generation. */
#pragma once

#include "backup/archive/read/stored_generation.h"
#include "backup/archive/write/writer_claim.h"

/* Checks the newest generation `g[0]` and its predecessor `g[1]`, whose number may be 0. Prints the
 * reason and returns false if the writer is refused. */
MUST_USE bool takeover_check(struct writer_claim *c, struct archive *a,
                             const struct archive_options *options, uint64_t cluster,
                             const struct stored_generation g[2]);
/* Keeps the writer from resuming those of the generations that belong to another history. */
void takeover_skip_other_history(const struct writer_claim *c,
                                 const struct archive_options *options, uint64_t cluster,
                                 struct stored_generation g[2]);
/* Prints that the source has gone back in time, and the commands that resolve it. */
void takeover_report_rewind(const char *location);
