/* SPDX-License-Identifier: Apache-2.0 */
/* Pauses cross-shard transactions in one shard while a consistent backup is started.
 * backup_hold.h lists the steps. */
#include "shard/replica/backup_hold.h"

#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"

bool shard_backup_hold(struct shard *s, uint64_t backup_id)
{
    if (s->backup_hold.backup_id != 0 || !s->is_ready) return false;
    s->backup_hold.backup_id = backup_id;
    txn_wake_waiters(s, true);
    return true;
}

enum backup_hold_state shard_backup_hold_state(const struct shard *s, uint64_t backup_id)
{
    uint32_t prepared;

    if (s->backup_hold.backup_id != backup_id) return HOLD_NONE;
    if (s->backup_hold.is_exported) return HOLD_WRITTEN;
    if (s->backup_hold.is_frozen) return HOLD_FROZEN;
    if (s->backup_hold.required_index.v != 0) return HOLD_FREEZING;
    (void)shard_txn_count(s, &prepared);
    return prepared > 0 ? HOLD_DRAINING : HOLD_DRAINED;
}

void shard_backup_set_index(struct shard *s, uint64_t backup_id)
{
    check(shard_backup_hold_state(s, backup_id) == HOLD_DRAINED);
    struct raft_info info;
    raft_info(s->raft, &info);
    s->backup_hold.required_index = info.last;
}

struct store_export *shard_backup_take_export(struct shard *s, uint64_t backup_id)
{
    check(shard_backup_hold_state(s, backup_id) == HOLD_WRITTEN);
    struct store_export *export = s->backup_hold.export;
    s->backup_hold = (struct backup_hold){0};
    /* Omit the keys that KEYSPACE CREATE ... ADOPT has moved to another keyspace. This server may
     * have learned of that move only after the export was opened. */
    if (export != NULL) seal_filter_export(s, export);
    return export;
}

void shard_backup_release(struct shard *s, uint64_t backup_id)
{
    if (s->backup_hold.backup_id == backup_id) backup_hold_end(s);
}

/* ---- called by the shard ---- */

void backup_hold_end(struct shard *s)
{
    if (s->backup_hold.export != NULL) store_export_close(s->backup_hold.export);
    s->backup_hold = (struct backup_hold){0};
}

bool backup_hold_needs_freeze(const struct shard *s)
{
    return s->backup_hold.required_index.v != 0 && !s->backup_hold.is_frozen &&
           s->applied.v >= s->backup_hold.required_index.v;
}

void backup_hold_open_export(struct shard *s)
{
    if (!s->backup_hold.is_frozen || s->backup_hold.is_exported) return;
    s->backup_hold.is_exported = true;
    s->backup_hold.export = shard_open_export(s);
}
