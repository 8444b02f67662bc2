/* SPDX-License-Identifier: Apache-2.0 */
/* The functions that only read or set a few fields of a replica, and that every folder may call. */
#include "meta/meta.h"
#include "shard/replica_ops.h"
#include "store/corruption.h"

enum { PLACE_SLOT_SHIFT = KEY_POSITION_BITS - 14 };

/* The `tag` field of a WAL record holds the kind of the Raft entry. */
bool shard_decode_wal_entry(const struct wal_record *r, struct raft_entry *out)
{
    if (r->kind != WAL_ENTRY || r->tag < RAFT_NOOP || r->tag > RAFT_CONFIG) return false;
    *out = (struct raft_entry){
        .index = r->index,
        .term = r->term,
        .kind = (enum raft_entry_kind)r->tag,
        .payload = r->body,
    };
    return true;
}

struct group_id shard_group(const struct shard *s)
{
    return s->config.group;
}

enum mode_column shard_column(const struct shard *s)
{
    return (enum mode_column)s->mode_column;
}

struct raft_info shard_raft_status(const struct shard *s)
{
    struct raft_info info;

    raft_info(s->raft, &info);
    info.transferring |= s->locks.handoff.active;
    return info;
}

const struct raft *shard_raft(const struct shard *s)
{
    return s->raft;
}

struct store *shard_store(struct shard *s)
{
    return s->store;
}

struct server_id shard_leader(const struct shard *s)
{
    return raft_leader(s->raft);
}

bool shard_is_ready_leader(const struct shard *s)
{
    return s->is_ready;
}

struct term shard_term(const struct shard *s)
{
    return raft_term(s->raft);
}

bool shard_is_syncing(const struct shard *s)
{
    return s->wal.n_pending > 0;
}

bool shard_has_partial_entry(const struct shard *s)
{
    return s->apply.partial_entry.index.v > s->applied.v;
}

void shard_request_checkpoint(struct shard *s)
{
    s->checkpoint.is_wanted = true;
}

bool shard_is_corrupt(const struct shard *s)
{
    const struct store_corruption c = store_corruption_status(s->store);

    return c.count > 0 || c.has_missing_records || c.is_halted;
}

void shard_set_hotkeys(struct shard *s, struct hotkeys *hotkeys)
{
    s->config.hotkeys = hotkeys;
}

uint64_t shard_command_count(const struct shard *s)
{
    return s->n_commands;
}

bool shard_is_halted(const struct shard *s)
{
    return store_corruption_status(s->store).is_halted;
}

bool shard_is_held_for_backup(const struct shard *s)
{
    return s->backup_hold.backup_id != 0 && !s->backup_hold.is_frozen;
}

/* In MODE multi each replica has its own log, so a log index that WATCH returned is
 * meaningful only at the same replica, and only until it restarts. The result therefore
 * combines the index with a number that identifies this run of the server. */
struct log_index shard_tag_change_index(const struct shard *s, struct log_index change)
{
    enum { INDEX_BITS = 44, INCARNATION_BITS = 18 };
    const uint64_t incarnation = s->config.causal.incarnation &
                                 ((UINT64_C(1) << INCARNATION_BITS) - 1);

    /* The constant high bit keeps the result from being mistaken for the last bytes of an
     * error reply, or for a value with the flag SHARD_CHANGE_ABSENT. */
    return (struct log_index){UINT64_C(1) << (INDEX_BITS + INCARNATION_BITS) |
                              incarnation << INDEX_BITS | change.v};
}

bool shard_request_has_flag(const struct shard_request *q, uint32_t flags)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if ((q->commands[i]->flags & flags) != 0) return true;
    return false;
}

bool prefix_covers_key(struct bytes prefix, struct bytes key)
{
    struct bytes own;

    return prefix.len == 0 || (meta_key_prefix(key, &own) && bytes_equal(own, prefix));
}

uint32_t hash_slot_at(struct key_position place)
{
    const uint64_t slot = place.v >> PLACE_SLOT_SHIFT;

    return slot < PAXOS_SLOTS ? (uint32_t)slot : PAXOS_SLOTS;
}

struct key_position hash_slot_start(uint32_t slot)
{
    return (struct key_position){(uint64_t)slot << PLACE_SLOT_SHIFT};
}

void shard_clamp_slots(const struct shard *s, uint32_t *first, uint32_t *last)
{
    const struct meta_shard *record = shard_meta_record(s);

    if (*last >= PAXOS_SLOTS) *last = PAXOS_SLOTS - 1;
    if (record == NULL) return;
    if (*first < record->slot_first) *first = record->slot_first;
    if (*last > record->slot_last) *last = record->slot_last;
}
