/* SPDX-License-Identifier: Apache-2.0 */
/* Pauses cross-shard transactions in one shard while a consistent backup is started.
 * backup_hold.h lists the steps. */
#include "shard/txn/backup_hold.h"

#include "shard/reshard/hooks.h"
#include "shard/shard_internal.h"

bool shard_hold(struct shard *s, uint64_t by)
{
    if (s->hold.by != 0 || !s->ready) return false;
    s->hold.by = by;
    txn_wake(s, true);
    return true;
}

bool shard_holds(const struct shard *s)
{
    return s->hold.by != 0 && !s->hold.frozen;
}

enum hold_state shard_held(const struct shard *s, uint64_t by)
{
    uint32_t prepared;

    if (s->hold.by != by) return HOLD_NONE;
    if (s->hold.copied) return HOLD_WRITTEN;
    if (s->hold.frozen) return HOLD_FROZEN;
    if (s->hold.wanted.v != 0) return HOLD_FIXING;
    (void)shard_n_open(s, &prepared);
    return prepared > 0 ? HOLD_BEGUN : HOLD_QUIET;
}

void shard_fix(struct shard *s, uint64_t by)
{
    check(shard_held(s, by) == HOLD_QUIET);
    struct raft_info info;
    raft_info(s->raft, &info);
    s->hold.wanted = info.last;
}

struct store_export *shard_take_copy(struct shard *s, uint64_t by)
{
    check(shard_held(s, by) == HOLD_WRITTEN);
    struct store_export *copy = s->hold.copy;
    s->hold = (struct shard_hold){0};
    /* This server may have learned of the cutover of an ADOPT since the export was opened. */
    if (copy != NULL) seal_filter_export(s, copy);
    return copy;
}

void shard_let_go(struct shard *s, uint64_t by)
{
    if (s->hold.by == by) hold_end(s);
}

/* ---- called by the shard ---- */

void hold_end(struct shard *s)
{
    if (s->hold.copy != NULL) store_export_close(s->hold.copy);
    s->hold = (struct shard_hold){0};
}

bool hold_is_due(const struct shard *s)
{
    return s->hold.wanted.v != 0 && !s->hold.frozen && s->applied.v >= s->hold.wanted.v;
}

void hold_copy(struct shard *s)
{
    if (!s->hold.frozen || s->hold.copied) return;
    s->hold.copied = true;
    s->hold.copy = shard_export(s);
}
