/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys whose changes may be in flight between the source and a running mirror.
 *
 * A *mark* is the end of the source's logs at some moment. Once the target has passed the mark, a
 * key that the logs do not mention after the mark must be equal on both sides from then on. */
#pragma once

#include "mirror/diff/scanner.h"
#include "mirror/target/target.h"

struct log_mark {
    struct buf positions; /* For each stream: blob name, blob id. */
    int64_t time_ms;
};

/* Replaces *mark, whose buffer must be initialized, with the current ends of the streams. */
MUST_USE bool log_mark_set(struct scanner *source, const struct keyspace_summary *k,
                           struct log_mark *mark);

enum wait_result {
    WAIT_PASSED = 1,
    WAIT_PASSED_PARTLY, /* The target may lack the writes at an unreachable replica of MODE multi. */
    WAIT_STALLED,
    WAIT_FAILED,
};

/* Waits until the target's keyspace has a cut after the mark, unless the keyspace does not mirror
 * the cluster with this catalog stream. Gives up if the cut stands still for `timeout_ms`. */
enum wait_result log_mark_await(const struct log_mark *mark, struct target *t,
                                struct bytes keyspace, struct bytes catalog_name,
                                uint64_t timeout_ms);
/* Passes the effects of each entry after the mark to `on_effects`, and moves the mark's positions
 * after those entries. */
MUST_USE bool log_mark_advance(struct scanner *source, const struct keyspace_summary *k,
                               struct log_mark *mark,
                               void (*on_effects)(void *context, struct bytes effects),
                               void *context);
