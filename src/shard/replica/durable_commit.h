/* SPDX-License-Identifier: Apache-2.0 */
/* Reports whether a restarted replica would apply an entry again without contacting a
 * leader. That needs the entry and also the knowledge that the entry is committed. */
#pragma once

#include "shard/shard.h"

/* Returns whether the write-ahead log, which is synced up to `durable`, contains a commit
 * index of at least `index`. If no such record has been written yet, requests one and sets
 * `must_step`. The caller must then call shard_end_iteration(). */
bool shard_commit_is_logged(struct shard *s, struct log_index index, struct lsn durable,
                            bool *must_step);
