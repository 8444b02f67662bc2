/* SPDX-License-Identifier: Apache-2.0 */
/* export - a shard's keys as of its last checkpoint, given out as the stream of a backup.
 *
 * A reader of the engine for as long as it is open: the engine can't use again the pages that
 * it shows, so the caller bounds its life.
 *
 *     struct store_export *x = store_export_open(mem, kv, group);
 *     while (store_export_read(x, bytes_max, &out)) ...      the next piece is in `out`
 *     store_export_close(x);
 *
 * Owner    the caller, until store_export_close(); it needs the engine, not the store
 */
#pragma once

#include "store/store.h"

struct store_export;

/* NULL: the shard has no checkpoint, or too many readers are open. */
struct store_export *store_export_open(struct mem *mem, struct kv kv,
                                       struct group_id group);
/* Of a multi-master shard: by these, which are its own from now on, it gives what readers are shown,
 * and values that were written side by side. */
void store_export_take_cells(struct store_export *x, struct cells **cells);
void store_export_close(struct store_export *x);
struct store_base store_export_base(const struct store_export *x); /* what it is as of */
uint64_t store_export_keys(const struct store_export *x);
/* Appends the next whole records, bytes_max (>= BACKUP_RECORD_MAX) of them at most; false: there
 * are no more, and there was nothing to append. */
MUST_USE bool store_export_read(struct store_export *x, size_t bytes_max,
                                struct buf *out);
