/* SPDX-License-Identifier: Apache-2.0 */
/* Implements copy.h. */
#include "migrate/scan/copy.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#include "backup/key_loader/load.h"
#include "base/hash.h"
#include "base/text.h"
#include "data/rdb/key.h"
#include "migrate/apply/imported_libraries.h"
#include "migrate/apply/scan_position.h"

static bool add_command(struct copier *c, const struct bytes *args, uint32_t n)
{
    if (c->result == APPLY_OK) c->result = apply_add_command(c->applier, args, n, ++c->offset);
    return c->result == APPLY_OK;
}
#define ADD_COMMAND(c, ...) add_command(c, WORDS(__VA_ARGS__))

static void begin_key(struct copier *c, uint32_t database)
{
    char text[I64_TEXT_MAX];

    if (c->database != database)
        ADD_COMMAND(c, BYTES_OF("SELECT"), format_i64_as_bytes(text, database));
    c->database = database;
    c->n_keys++;
}

bool copy_deletion(struct copier *c, uint32_t database, struct bytes key)
{
    begin_key(c, database);
    return ADD_COMMAND(c, BYTES_OF("UNLINK"), key);
}

/* ---- keys ---- */

struct key_copy {
    struct copier *copier;
    struct bytes name, expiry;
};

static bool append_piece(void *value, struct bytes piece)
{
    buf_put(value, piece.at, piece.len);
    return true;
}

static bool restore_part(void *context, struct bytes payload, uint64_t n_before)
{
    const struct key_copy *k = context;
    char text[I64_TEXT_MAX];
    const struct bytes args[] = {BYTES_OF("RESTORE"),
                                 k->name,
                                 k->expiry,
                                 payload,
                                 BYTES_OF("ABSTTL"),
                                 n_before == 0 ? BYTES_OF("REPLACE") : BYTES_OF("AT"),
                                 format_i64_as_bytes(text, (int64_t)n_before)};

    return add_command(k->copier, args, n_before == 0 ? 6 : 7);
}

static void copy_key(struct copier *c, struct rdb_file *file, const struct rdb_record *record,
                     struct buf *value)
{
    char text[I64_TEXT_MAX];
    struct key_copy k = {c, record->key, format_i64_as_bytes(text, record->expiry_ms)};

    begin_key(c, (uint32_t)record->database);
    if (record->has_rounded_number)
        apply_warn_rounded_key(c->applier, (uint32_t)record->database, record->key);
    value->len = 0;
    if (record->type == ITEM_STRING) {
        buf_reserve(value, record->decoded_bytes + 1);
        rdb_key_read_string(file, record, append_piece, value);
        const struct bytes args[] = {BYTES_OF("SET"), k.name, buf_bytes(value), BYTES_OF("PXAT"),
                                     k.expiry};
        add_command(c, args, record->expiry_ms != 0 ? 5 : 3);
    } else if (rdb_key_is_small(record)) {
        rdb_key_append_payload(record, value);
        restore_part(&k, buf_bytes(value), 0);
    } else {
        rdb_key_split_into_parts(file, record, restore_part, &k);
    }
}

static void fail_record(struct copier *c, const struct rdb_record *record, const char *cause)
{
    char text[LOAD_KEY_TEXT_MAX];

    snprintf(c->error, sizeof c->error, "cannot copy key '%s' in database %" PRIu64 ": %s",
             load_format_key(record->key, text), record->database, cause);
    c->result = APPLY_FAILED;
}

bool copy_records(struct copier *c, struct bytes contents)
{
    struct buf value = buf_new(c->mem);
    struct rdb_record record = {0};
    struct rdb_file file;

    rdb_file_open(&file, contents, c->mem);
    while (c->result == APPLY_OK && record.kind != RDB_END) {
        if (!rdb_file_next(&file, &record))
            fail_record(c, &record, file.error.text);
        else if (record.kind == RDB_KEY)
            copy_key(c, &file, &record, &value);
        else if (record.kind == RDB_MODULE_KEY && c->options->skip_module_keys)
            copy_deletion(c, (uint32_t)record.database, record.key);
        else if (record.kind == RDB_MODULE_KEY)
            fail_record(c, &record,
                        "the value belongs to a module; delete the key, or add --skip-module-keys");
    }
    rdb_file_close(&file);
    buf_free(&value);
    return c->result == APPLY_OK;
}

/* ---- function libraries ---- */

static bool next_library(struct cursor *in, struct bytes *name, struct bytes *code)
{
    return get_blob(in, name) && get_blob(in, code);
}

struct bytes copy_find_library(struct bytes list, struct bytes wanted)
{
    struct bytes name, code;

    for (struct cursor in = cursor_of(list); next_library(&in, &name, &code);)
        if (bytes_equal(name, wanted)) return code;
    return BYTES_OF("");
}

static bool replace_imported_libraries(struct copier *c, struct bytes list)
{
    struct buf names = buf_new(c->mem);
    struct bytes name, code;

    for (struct cursor in = cursor_of(list); next_library(&in, &name, &code);)
        imported_libraries_add_name(&names, code);
    /* The commit fails if another import has taken over, or after a switch. */
    if (copy_commit(c, false))
        c->result = imported_libraries_replace(c->applier, buf_bytes(&names));
    buf_free(&names);
    return c->result == APPLY_OK;
}

/* Deletes changed libraries first, because a function may have moved to another library. */
bool copy_libraries(struct copier *c, struct bytes before, struct bytes after)
{
    struct bytes name, code;

    /* A restarted import has no `before`. */
    if (before.len == 0 && !replace_imported_libraries(c, after)) return false;
    for (struct cursor in = cursor_of(before); next_library(&in, &name, &code);)
        if (!bytes_equal(copy_find_library(after, name), code))
            ADD_COMMAND(c, BYTES_OF("FUNCTION"), BYTES_OF("DELETE"), name);
    for (struct cursor in = cursor_of(after); next_library(&in, &name, &code);)
        if (!bytes_equal(copy_find_library(before, name), code))
            ADD_COMMAND(c, BYTES_OF("FUNCTION"), BYTES_OF("LOAD"), BYTES_OF("REPLACE"), code);
    return c->result == APPLY_OK;
}

bool copy_take_over(struct copier *c, const struct import_position *stored)
{
    const uint64_t seed = (uint64_t)getpid() << 40 ^ clock_ms();

    c->first_offset = (uint32_t)(hash64_seed(BYTES_OF(""), seed) >> 33);
    c->offset = stored->offset >> ROUND_SHIFT << ROUND_SHIFT | c->first_offset;
    c->database = -1;
    return copy_commit(c, false);
}

bool copy_commit(struct copier *c, bool ends_round)
{
    if (ends_round) c->offset = ((c->offset >> ROUND_SHIFT) + 1) << ROUND_SHIFT | c->first_offset;
    if (ADD_COMMAND(c, BYTES_OF("PING"))) c->result = apply_flush(c->applier);
    return c->result == APPLY_OK;
}
