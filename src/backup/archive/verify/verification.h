/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a generation restores what its cluster holds.
 *
 *  1. The cluster hashes the keys of a new snapshot of each shard (source_digests.h).
 *  2. Once the backup has passed those snapshots, all its segments are read, and applied to a
 *     temporary store by the code of a restore. Each shard stops at the end of its window.
 *  3. The store's keys are hashed and compared: names, types, values, siblings and expiry times.
 *  4. The options, functions and users are compared with a snapshot of the cluster's catalog.
 *
 * A key that changes within its shard's window is exempt, and so is an expired key of MODE multi or
 * paxos. The replicas in those modes may also lag. So a mismatch is only a *suspect*, and becomes a
 * difference if the next verification finds it again. If no comparison is possible, the segments are
 * still read. The temporary store of an encrypted backup is encrypted too (encrypted_engine.h). */
#pragma once

#include "backup/archive/verify/source_digests.h"
#include "backup/objects/object_store.h"

enum verification_result {
    VERIFICATION_EQUAL = 1,
    VERIFICATION_DIFFERENT, /* The objects are intact, but their contents are wrong. */
    VERIFICATION_CORRUPT,   /* An object is corrupt or missing, which was printed. */
    VERIFICATION_UNDECIDED,
};

struct verification {
    /* The caller sets these fields. */
    struct mem *mem;
    const struct archive_options *options;
    const struct object_store_options *store;
    uint32_t generation;
    uint64_t epoch; /* The writer's. */
    struct pacer pacer;
    bool must_read; /* Read the segments even if the cluster returns no hashes. */
    /* Holds the suspects of the generation's last verification, and is updated. */
    struct suspects *suspects;

    bool has_read;      /* All segments were read. */
    bool is_incomplete; /* The result is undecided for lack of a permission, so a retry can wait. */
    int64_t began_ms;   /* In the cluster's time. */
    /* The part that differs, the reason why the result is undecided, or what was compared. */
    char text[200];
};

/* Runs one verification, which may take hours. */
enum verification_result verification_run(struct verification *v);
