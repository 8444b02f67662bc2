/* SPDX-License-Identifier: Apache-2.0 */
/* The parts of `sennit mirror --switch` (libclient/switchover.h) that do not depend on how the
 * target stores its positions. MIRROR yes freezes a keyspace of the source: after the reply, no
 * write and no prepare succeeds there, and nothing expires. */
#pragma once

#include "libclient/switchover.h"
#include "mirror/feed/reader.h"
#include "mirror/target/target.h"

struct mirror_switch {
    /* Runs any step but STEP_UNDO. The reason for a failure is in target.error. */
    enum mirror_result (*run_step)(void *context, enum switch_step step);
    void *context;
    struct switchover driver;
    /* The switch's own connections, because other threads run the mirror. */
    struct target target;
    struct feed_reader source;
    uint64_t opened_ms;
    struct buf frozen; /* For carried_set(): the keyspaces that an undo must make writable. */
    bool stays_frozen; /* An undo does not make every keyspace writable. */
};

/* Connects to both clusters. Returns false after printing an error. Call mirror_switch_close()
 * whatever the result is. Set `run_step` and `context` first. */
MUST_USE bool mirror_switch_open(struct mirror_switch *m, const struct mirror_options *options);
void mirror_switch_close(struct mirror_switch *m);
/* Sets the error after a failed request to the source. */
enum mirror_result mirror_switch_fail_in_source(struct mirror_switch *m);
/* Checks that the source's keyspace can be switched over. Sets *is_read_only unless it is NULL. */
enum mirror_result mirror_switch_inspect(struct mirror_switch *m, const char *keyspace,
                                         bool is_promoted, bool *is_read_only);
/* Freezes a keyspace even if it `is_read_only`, because only the reply proves that MIRROR yes is in
 * effect. */
enum mirror_result mirror_switch_freeze(struct mirror_switch *m, const char *keyspace,
                                        bool is_read_only);
