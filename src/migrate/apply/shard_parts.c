/* SPDX-License-Identifier: Apache-2.0 */
/* Divides batches among the shards of MODE multi, and keeps their positions (shard_parts.h). */
#include "migrate/apply/shard_parts.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/text.h"
#include "libclient/report.h"

struct shard_part {
    char keyspace[MANIFEST_NAME_MAX + 1];
    unsigned database;
    uint32_t slot_first, slot_last;
    bool has_keys;
    char name[POSITION_TEXT_MAX], text[POSITION_TEXT_MAX]; /* The shard's position. */
    uint64_t offset, sequence;
    /* The shard's commands in the current batch, and the offset after them. */
    struct buf commands;
    uint64_t next_offset;
};

static struct shard_part *first_part(const struct applier *a)
{
    return (struct shard_part *)(void *)a->parts.list.at;
}

static bool is_part(const struct applier *a, const struct shard_part *p)
{
    return p != NULL && p < first_part(a) + a->parts.list.len / sizeof *p;
}

bool shard_parts_have_keyspace(const struct applier *a, const char *keyspace)
{
    for (const struct shard_part *p = first_part(a); is_part(a, p); p++)
        if (strcmp(p->keyspace, keyspace) == 0) return true;
    return false;
}

void shard_parts_clear(struct applier *a)
{
    for (struct shard_part *p = first_part(a); is_part(a, p); p++)
        buf_free(&p->commands);
    buf_free(&a->parts.list);
    buf_free(&a->parts.rest);
    a->parts.is_loaded = false;
}

/* ---- positions ---- */

static bool is_position_in_multi(const struct applier *a)
{
    const struct import_target *t = &a->target;
    const uint32_t at = manifest_find_keyspace(&t->layout, bytes_of_str(a->position_keyspace));

    return at < t->layout.n_keyspaces && t->keyspaces[at].mode == TARGET_MULTI;
}

static bool add_part(struct applier *a, const struct manifest_shard *shard)
{
    const struct target_keyspace *k = &a->target.keyspaces[shard->keyspace];
    struct shard_part *p = (void *)buf_extend(&a->parts.list, sizeof *p);
    char suffix[32], *rest;

    *p = (struct shard_part){.database = k->database,
                             .slot_first = shard->slot_first,
                             .slot_last = shard->slot_last,
                             .has_keys = shard->n_keys > 0,
                             .commands = buf_new(&a->mem)};
    memcpy(p->keyspace, k->name, sizeof p->keyspace);
    snprintf(suffix, sizeof suffix, "%016" PRIx64 " %" PRIu32,
             hash64(bytes_of_str(a->position_name)), shard->shard);
    multi_target_format_name(a, shard, suffix, p->name);
    if (!apply_fetch_stored(a, p->database, p->name, p->text, sizeof p->text)) return false;
    if ((rest = strchr(p->text, ' ')) == NULL) return true;
    p->offset = strtoull(rest, &rest, 10);
    p->sequence = strtoull(rest, NULL, 10);
    if (bytes_start_with(bytes_of_str(p->text), "scan")) p->offset = 0;
    return true;
}

static bool add_keyspace(struct applier *a, struct visited_target t)
{
    const struct manifest *m = &a->target.layout;

    for (const struct manifest_shard *shard = m->shards; shard < m->shards + m->n_shards; shard++) {
        const struct target_keyspace *k = &a->target.keyspaces[shard->keyspace];
        if (strcmp(k->name, t.name) != 0) continue;
        if ((k->mode == TARGET_MULTI || is_position_in_multi(a)) && !add_part(a, shard))
            return false;
    }
    return true;
}

/* Discards the source's position, so that the import continues with a snapshot (P4). */
static enum apply_result require_snapshot(struct applier *a, const char *cause)
{
    print_note("%s; loading a new snapshot", cause);
    const enum apply_result result = apply_commit_position(a, "loading", a->position_database,
                                                           BYTES_OF(""));
    return result == APPLY_OK ? APPLY_POSITION_MOVED : result;
}

static enum apply_result read_positions(struct applier *a)
{
    shard_parts_clear(a);
    if (!import_target_has_mode(&a->target, TARGET_MULTI)) return APPLY_OK;
    if (!import_target_refresh(&a->target)) return apply_fail(a, "%s", a->target.link.error);
    const enum apply_result result = apply_visit_targets(a, add_keyspace, NULL);
    if (result != APPLY_OK || !shard_parts_are_used(a)) return result;
    return apply_commit_position(a, a->position_text, a->position_database, BYTES_OF(""));
}

enum apply_result shard_parts_load(struct applier *a)
{
    if (a->parts.is_loaded) return APPLY_OK;
    const enum apply_result result = read_positions(a);

    if (result != APPLY_OK) return result;
    for (const struct shard_part *p = first_part(a); is_part(a, p); p++)
        if (p->text[0] == 0 && p->has_keys && a->committed.phase == APPLY_PHASE_FOLLOWING)
            return require_snapshot(a, "a shard has keys, but no position of this import");
    a->parts.is_loaded = true;
    return APPLY_OK;
}

enum apply_result shard_parts_check_id(struct applier *a, const char *id)
{
    if (strcmp(id, a->committed.replication_id) == 0) return APPLY_OK;
    const enum apply_result result = shard_parts_load(a);

    for (const struct shard_part *p = first_part(a); result == APPLY_OK && is_part(a, p); p++)
        if (p->offset > a->committed.applied_offset)
            return require_snapshot(a, "the source has failed over during an unfinished batch");
    return result;
}

/* ---- committing ---- */

static enum batch_outcome commit_part(struct applier *a, struct shard_part *p)
{
    char next[POSITION_TEXT_MAX], stored[POSITION_TEXT_MAX];
    enum batch_outcome outcome;

    snprintf(next, sizeof next, "%s %" PRIu64 " %" PRIu64 " %" PRIx64, a->committed.replication_id,
             p->next_offset, p->sequence + 1, a->stale.token);
    do {
        apply_txn_begin_at(a, p->database, p->name, p->text, next);
        apply_txn_add(a, buf_bytes(&p->commands));
        apply_txn_send(a);
        outcome = apply_txn_receive(a);
        if (outcome != BATCH_POSITION_MOVED) continue;
        if (!apply_fetch_stored(a, p->database, p->name, stored, sizeof stored))
            return BATCH_UNKNOWN;
        if (strcmp(stored, next) == 0) outcome = BATCH_COMMITTED;
        if (strcmp(stored, p->text) == 0) outcome = BATCH_UNKNOWN; /* The replica lags. */
    } while (outcome == BATCH_UNKNOWN && apply_wait_to_retry(a));
    if (outcome != BATCH_COMMITTED) return outcome;
    memcpy(p->text, next, sizeof next);
    p->offset = p->next_offset;
    p->sequence++;
    p->commands.len = 0;
    return outcome;
}

enum batch_outcome shard_parts_commit(struct applier *a)
{
    enum batch_outcome outcome = BATCH_COMMITTED;

    for (struct shard_part *p = first_part(a); outcome == BATCH_COMMITTED && is_part(a, p); p++)
        if (p->commands.len > 0) outcome = commit_part(a, p);
    return outcome;
}

static enum apply_result result_of(enum batch_outcome outcome)
{
    if (outcome == BATCH_COMMITTED) return APPLY_OK;
    if (outcome == BATCH_POSITION_MOVED) return APPLY_POSITION_MOVED;
    return outcome == BATCH_NOT_MIRROR ? APPLY_PROMOTED : APPLY_FAILED;
}

enum apply_result shard_parts_reset(struct applier *a)
{
    enum apply_result result = read_positions(a);

    for (struct shard_part *p = first_part(a); result == APPLY_OK && is_part(a, p); p++)
        result = result_of(commit_part(a, p));
    a->parts.is_loaded = result == APPLY_OK;
    if (result != APPLY_OK || !shard_parts_are_used(a)) return result;
    return apply_visit_targets(a, multi_target_mark, NULL);
}

enum apply_result apply_commit_writes(struct applier *a, const char *next, unsigned database,
                                      struct bytes commands)
{
    const enum apply_result result = shard_parts_load(a);
    enum batch_outcome outcome;

    if (result != APPLY_OK) return result;
    if (!shard_parts_are_used(a)) return apply_commit_position(a, next, database, commands);
    shard_parts_begin(a);
    shard_parts_add(a, database, commands, 0);
    do
        outcome = shard_parts_commit(a);
    while (outcome == BATCH_NO_SPACE && apply_wait_to_retry(a));
    if (outcome != BATCH_COMMITTED) return result_of(outcome);
    return apply_commit_position(a, next, a->position_database, buf_bytes(&a->parts.rest));
}

enum apply_result shard_parts_create_database(struct applier *a, unsigned database)
{
    const struct import_target *t = &a->target;

    if (t->keyspaces[t->keyspace_of_database[database]].exists || !is_position_in_multi(a))
        return APPLY_OK;
    /* Any write creates the keyspace, and this one adds no key. */
    if (APPLY_CALL(a, database, "SETRANGE", "import", "0", "") == NULL) return APPLY_FAILED;
    a->parts.is_loaded = false;
    return shard_parts_load(a);
}

/* ---- dividing commands ---- */

struct decoded_command {
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
    unsigned database;
    struct buf storage;
};

/* Decodes the next command other than SELECT. Returns false at the end. */
static bool next_command(struct cursor *in, struct decoded_command *d)
{
    int64_t database;

    while ((d->command = translate_decode_command(in, &d->storage)) != NULL) {
        d->args = (const void *)d->storage.at;
        d->n_args = (uint32_t)(d->storage.len / sizeof *d->args);
        if (d->command->id != COMMAND_SELECT) return true;
        check(parse_i64(d->args[1], &database));
        d->database = (unsigned)database;
    }
    return false;
}

/* Returns the part of the key in argument `at`, or NULL if the key belongs to the rest. */
static struct shard_part *part_of_key(const struct applier *a, const struct decoded_command *d,
                                      uint32_t at)
{
    int64_t database = d->database;

    if (at == 0) return NULL;
    /* The translation of COPY always has the option DB. */
    if (d->command->id == COMMAND_COPY && at == 2) check(parse_i64(d->args[4], &database));
    const char *keyspace =
        import_target_key_keyspace(&a->target, (unsigned)database, d->args[at])->name;
    const uint16_t slot = key_slot(d->args[at]);

    for (struct shard_part *p = first_part(a); is_part(a, p); p++)
        if (slot >= p->slot_first && slot <= p->slot_last && strcmp(p->keyspace, keyspace) == 0)
            return p;
    return NULL;
}

static uint32_t next_key(const struct decoded_command *d, uint32_t at)
{
    return command_next_key(d->command, at, d->args, d->n_args);
}

bool shard_parts_are_crossed(struct applier *a, unsigned database, struct bytes commands)
{
    struct decoded_command d = {.database = database, .storage = buf_new(&a->mem)};
    bool is_crossed = false;

    for (struct cursor in = cursor_of(commands); !is_crossed && next_command(&in, &d);) {
        uint32_t at = next_key(&d, 0);
        const struct shard_part *first = part_of_key(a, &d, at);
        if (at == 0 || translate_keys_are_independent(d.command)) continue;
        while (!is_crossed && (at = next_key(&d, at)) != 0)
            is_crossed = part_of_key(a, &d, at) != first;
    }
    buf_free(&d.storage);
    return is_crossed;
}

void shard_parts_begin(struct applier *a)
{
    for (struct shard_part *p = first_part(a); is_part(a, p); p++) {
        buf_free(&p->commands);
        p->next_offset = p->offset;
    }
    buf_free(&a->parts.rest);
    a->parts.rest_database = a->position_database;
}

static void add_to_part(struct applier *a, struct shard_part *p, const struct decoded_command *d,
                        uint64_t end_offset)
{
    char number[I64_TEXT_MAX];

    if (p != NULL) {
        if (end_offset != 0 && end_offset <= p->offset) return;
        if (end_offset != 0) p->next_offset = end_offset;
        resp_encode_command(&p->commands, d->args, d->n_args);
        return;
    }
    const struct bytes select[] = {BYTES_OF("SELECT"), format_i64_as_bytes(number, d->database)};
    if (d->database != a->parts.rest_database) resp_encode_command(&a->parts.rest, select, 2);
    a->parts.rest_database = d->database;
    resp_encode_command(&a->parts.rest, d->args, d->n_args);
}

/* Adds one command for each key of an MSET, DEL or UNLINK. */
static void add_divided(struct applier *a, const struct decoded_command *d, uint64_t end_offset)
{
    const uint32_t width = d->command->id == COMMAND_MSET ? 2 : 1;

    for (uint32_t at = 1; at + width <= d->n_args; at += width) {
        const struct bytes args[] = {d->args[0], d->args[at], d->args[at + width - 1]};
        const struct decoded_command one = {
            .args = args, .n_args = 1 + width, .database = d->database};
        add_to_part(a, part_of_key(a, d, at), &one, end_offset);
    }
}

void shard_parts_add(struct applier *a, unsigned database, struct bytes commands,
                     uint64_t end_offset)
{
    struct decoded_command d = {.database = database, .storage = buf_new(&a->mem)};

    for (struct cursor in = cursor_of(commands); next_command(&in, &d);) {
        if (translate_keys_are_independent(d.command))
            add_divided(a, &d, end_offset);
        else
            add_to_part(a, part_of_key(a, &d, next_key(&d, 0)), &d, end_offset);
    }
    buf_free(&d.storage);
}
