/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out whether a switch has happened, and whether a forced failover may have lost imported
 * writes. The position cannot show either, so these records are stored like positions:
 *
 *   import switch            "begun" from just before the promotion until a rollback or a snapshot
 *   import slots             identifies the hash slots of all masters when a snapshot last began
 *   import SOURCE epoch N    the epoch of shard N when the source's snapshot began; absent if 0 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/text.h"
#include "migrate/apply/apply_state.h"
#include "migrate/source/source.h"

enum { RECORD_NAME_MAX = POSITION_TEXT_MAX + 32, RECORD_VALUE_MAX = 24, WRITE_ATTEMPTS_MAX = 3 };

static bool read_record(struct applier *a, const char *name, char value[RECORD_VALUE_MAX])
{
    return apply_fetch_record(a, name, value, RECORD_VALUE_MAX);
}

/* A repeated MIRROR ADVANCE fails, so the record is read again after a failure. */
static bool write_record(struct applier *a, const char *name, const char *value)
{
    char old[RECORD_VALUE_MAX];

    for (int i = 0; i < WRITE_ATTEMPTS_MAX && read_record(a, name, old); i++)
        if (strcmp(old, value) == 0 ||
            APPLY_CALL(a, a->position_database, "MIRROR", "ADVANCE", name, old, value) != NULL)
            return true;
    return false;
}

/* Updates a->position_database, which a SWAPDB changes. */
static bool locate_records(struct applier *a, bool *is_mirror)
{
    char position[POSITION_TEXT_MAX];

    return apply_fetch_position(a, position, is_mirror);
}

/* ---- the switch ---- */

enum apply_result apply_check_switch_begun(struct applier *a, bool *has_begun)
{
    char value[RECORD_VALUE_MAX];

    if (!locate_records(a, &(bool){false}) || !read_record(a, a->switch_name, value))
        return APPLY_FAILED;
    *has_begun = value[0] != 0;
    return APPLY_OK;
}

enum apply_result apply_record_switch(struct applier *a, bool has_begun)
{
    bool is_mirror;

    if (!locate_records(a, &is_mirror)) return APPLY_FAILED;
    return !is_mirror || write_record(a, a->switch_name, has_begun ? "begun" : "") ? APPLY_OK
                                                                                   : APPLY_FAILED;
}

enum apply_result apply_confirm_switch(struct applier *a)
{
    struct mirror_census census;
    bool has_begun;

    do {
        if (!apply_count_mirrors(a, &census) || apply_check_switch_begun(a, &has_begun) != APPLY_OK)
            return APPLY_FAILED;
        if (!has_begun && census.writable[0] == 0)
            return apply_fail(a, "the source wrote to a keyspace that is not a mirror, and nobody "
                                 "has switched; give each database of the source a keyspace of "
                                 "MODE raft, primary or multi with --db, and start again with "
                                 "--overwrite");
        if (!has_begun)
            return apply_fail(a,
                              "keyspace '%s' accepts the writes of clients, but nobody has "
                              "switched, so sennit lacks the source's newer writes; to continue "
                              "the migration, run the import again with --overwrite, which "
                              "deletes that keyspace's keys too",
                              census.writable);
        if (census.n_mirrors == 0) return APPLY_PROMOTED;
        (void)apply_fail(a, "the switch is incomplete; run --switch again, or --rollback");
    } while (apply_wait_to_retry(a) && census.writable[0] != 0);
    return census.writable[0] == 0 ? APPLY_POSITION_MOVED : APPLY_FAILED;
}

/* ---- the hash slots of a Redis Cluster ---- */

enum apply_result apply_use_slot_layout(struct applier *a, uint64_t layout)
{
    char stored[RECORD_VALUE_MAX];

    snprintf(a->slot_layout, sizeof a->slot_layout, "%016" PRIx64, layout);
    if (!locate_records(a, &(bool){false}) || !read_record(a, a->slot_layout_name, stored))
        return APPLY_FAILED;
    if (a->target.options->overwrite || stored[0] == 0 || strcmp(stored, a->slot_layout) == 0)
        return APPLY_OK;
    return apply_fail(a, "hash slots have been moved since the last snapshot; " ADVICE_MOVED_SLOTS);
}

enum apply_result apply_record_slot_layout(struct applier *a)
{
    return a->slot_layout[0] == 0 || write_record(a, a->slot_layout_name, a->slot_layout)
               ? APPLY_OK
               : APPLY_FAILED;
}

/* ---- forced failovers ---- */

/* Compares the epoch in a row of SHARD LIST with its record. If the epoch is newer, either updates
 * the record, or sets *is_lost if the import writes to the shard. */
static bool compare_epoch(struct applier *a, const struct resp_value *row,
                          struct mirror_census *lost)
{
    const uint64_t epoch = row_get_count(row, "epoch");
    char name[RECORD_NAME_MAX], value[RECORD_VALUE_MAX], keyspace[MANIFEST_NAME_MAX + 1];

    copy_to_str(keyspace, sizeof keyspace, row_get_text(row, "keyspace"));
    /* Skip the meta shard, and the temporary keyspace of a resharding. */
    if (epoch == 0 || strpbrk(keyspace, "(~") != NULL) return true;
    snprintf(name, sizeof name, "%s epoch %" PRIu64, a->position_name, row_get_count(row, "shard"));
    if (!read_record(a, name, value)) return false;
    if (epoch <= strtoull(value, NULL, 10)) return true;
    if (lost != NULL) return apply_visit_if_target(a, keyspace, apply_count_target, lost);
    snprintf(value, sizeof value, "%" PRIu64, epoch);
    return write_record(a, name, value);
}

/* Returns a hash of the shards with an epoch above 0, or 0 if there are none. */
static uint64_t hash_epochs(const struct resp_value *rows)
{
    uint64_t sum = 0;

    FOR_ELEMENTS (row, rows) {
        const uint64_t pair[] = {row_get_count(row, "shard"), row_get_count(row, "epoch")};
        if (pair[1] > 0) sum += hash64((struct bytes){(const uint8_t *)pair, sizeof pair});
    }
    return sum;
}

static enum apply_result compare_epochs(struct applier *a, struct mirror_census *lost)
{
    const struct resp_value *rows = APPLY_CALL(a, 0, "SHARD", "LIST");
    struct owned_reply list;

    if (rows == NULL) return APPLY_FAILED;
    const uint64_t hash = hash_epochs(rows);
    if (hash == 0 || (lost != NULL && hash == a->harmless_epochs)) return APPLY_OK;
    resp_client_take_reply(&a->target.link.client, &list);
    bool ok = locate_records(a, &(bool){false});
    const struct resp_value *row = list.reply + 1;
    for (uint32_t i = 0; ok && i < list.reply->n; i++, row += row->span)
        ok = compare_epoch(a, row, lost);
    owned_reply_free(&list);
    if (ok && lost != NULL && lost->n_mirrors == 0) a->harmless_epochs = hash;
    return ok ? APPLY_OK : APPLY_FAILED;
}

enum apply_result apply_record_epochs(struct applier *a)
{
    return compare_epochs(a, NULL);
}

enum apply_result apply_check_lost_writes(struct applier *a, bool *is_lost)
{
    struct mirror_census lost = {0};
    const enum apply_result result = compare_epochs(a, &lost);

    *is_lost = lost.n_mirrors > 0;
    return result;
}
