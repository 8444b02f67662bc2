/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the keyspace options, functions and users of a backup with a snapshot of the cluster's
 * catalog. This module does no I/O. */
#pragma once

#include "backup/archive/archive.h"
#include "backup/archive/read/restore_plan.h"
#include "backup/archive/verify/key_digests.h"

/* Makes a suspect of each item that differs between the snapshot's `effects` and a plan for the
 * same time. Returns whether one was also an earlier suspect, and then names that item in `part`. */
bool catalog_compare(struct bytes effects, const struct restore_plan *plan,
                     const struct archive_options *options, struct digest_comparison *c, char *part,
                     size_t part_size);
