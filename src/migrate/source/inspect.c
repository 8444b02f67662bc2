/* SPDX-License-Identifier: Apache-2.0 */
/* Implements inspect.h. */
#include "migrate/source/inspect.h"

#include <stdio.h>

#include "base/hash.h"
#include "libclient/reply_text.h"

bool inspect_fail(struct import_source *s, const char *command, const struct resp_value *reply)
{
    char what[64];

    snprintf(what, sizeof what, "%s failed: ", command);
    s->is_denied = !is_transient_error(reply);
    return source_set_error(s, what, value_text(reply));
}

bool inspect_fail_for_good(struct import_source *s, const char *what, struct bytes text)
{
    s->is_denied = true;
    return source_set_error(s, what, text);
}

enum call_result inspect_call(struct import_source *s, const struct resp_value **reply, int n,
                              const char *const *args)
{
    if (!s->is_open) return CALL_FAILED;
    s->is_denied = false;
    if (!resp_client_call(&s->client, n, args, reply)) {
        source_close_on_error(s);
        return CALL_FAILED;
    }
    if ((*reply)->kind != VALUE_ERROR) return CALL_OK;
    inspect_fail(s, args[0], *reply);
    return s->is_denied ? CALL_REFUSED : CALL_FAILED;
}

bool inspect_has_command(struct import_source *s, const char *name, bool *has)
{
    const struct resp_value *reply;
    const enum call_result result = INSPECT_CALL(s, &reply, name, "sennit-import");

    *has = result != CALL_REFUSED || !bytes_start_with(reply->text, "ERR unknown command");
    if (result == CALL_REFUSED) s->is_denied = false;
    return result != CALL_FAILED;
}

/* ---- INFO ---- */

#define IS_ONE_OF(name, ...) bytes_is_one_of(name, (const char *const[]){__VA_ARGS__, NULL})

uint64_t inspect_hash_id(struct bytes id)
{
    return hash64(id) >> (64 - IDENTITY_BITS);
}

/* Returns the hash of the id in a field of INFO, or 0 if the field is missing. */
static uint64_t hash_id_field(struct bytes info, const char *name)
{
    return info_find(info, name, &info) ? inspect_hash_id(info) : 0;
}

bool inspect_read_state(struct import_source *s, struct server_state *out)
{
    const struct resp_value *reply;
    struct bytes name, value;

    if (INSPECT_CALL(s, &reply, "INFO") != CALL_OK) return false;
    struct bytes text = value_text(reply);

    *out = (struct server_state){
        .identity = {.run_id = hash_id_field(text, "run_id"),
                     .replication_id = hash_id_field(text, "master_replid"),
                     .is_replica = info_equals(text, "role", "slave"),
                     .is_linked = info_equals(text, "master_link_status", "up"),
                     .was_never_replica = info_equals(text, "total_net_repl_input_bytes", "0")},
        .offset = parse_number_or_zero(info_get(text, "master_repl_offset")),
        .previous_id_end_offset = parse_number_or_zero(info_get(text, "second_repl_offset")),
        .uptime_s = parse_number_or_zero(info_get(text, "uptime_in_seconds")),
        .n_loaded_keys = parse_number_or_zero(info_get(text, "rdb_last_load_keys_loaded")),
        .is_loading = info_equals(text, "loading", "1")};
    if (!bytes_start_with(info_get(text, "master_replid2"), "0000000000000000"))
        out->identity.previous_replication_id = hash_id_field(text, "master_replid2");
    if (!parse_i64(info_get(text, "rdb_changes_since_last_save"), &out->n_unsaved_writes))
        out->n_unsaved_writes = -1;
    while (info_next_field(&text, &name, &value)) {
        out->has_keys |= bytes_start_with(name, "db") && bytes_start_with(value, "keys=");
        if (IS_ONE_OF(name, "rdb_last_save_time", "rdb_saves"))
            out->saves = hash64_seed(value, out->saves);
    }
    return true;
}

/* Returns the field of `w` that counts the command, or NULL. */
static uint64_t *silent_write_counter(struct silent_writes *w, struct bytes command)
{
    /* CONFIG SET may have turned the events off for a while. */
    if (IS_ONE_OF(command, "flushall", "flushdb", "swapdb", "sflush", "trimslots", "debug",
                  "config|set", "config|resetstat"))
        return &w->any_key;
    if (IS_ONE_OF(command, "xreadgroup", "xack", "xackdel", "xdelex", "xnack", "xclaim",
                  "xautoclaim"))
        return &w->streams;
    if (IS_ONE_OF(command, "function|load", "function|delete", "function|flush",
                  "function|restore"))
        return &w->libraries;
    return NULL;
}

bool inspect_read_silent_writes(struct import_source *s, struct silent_writes *out)
{
    const struct resp_value *reply;
    const enum call_result result = INSPECT_CALL(s, &reply, "INFO", "commandstats");
    struct bytes name, value;

    *out = (struct silent_writes){0};
    if (result != CALL_OK) return result == CALL_REFUSED;
    for (struct bytes text = value_text(reply); info_next_field(&text, &name, &value);) {
        if (!bytes_equal_str(next_token(&name, '_'), "cmdstat")) continue;
        uint64_t *counter = silent_write_counter(out, name);
        const struct bytes calls = next_token(&value, ',');
        out->is_known = true;
        if (counter != NULL && !bytes_equal_str(calls, "calls=0"))
            *counter += hash64_pair(name, calls, 0);
    }
    return true;
}

bool inspect_list_databases(struct import_source *s, struct buf *out)
{
    const struct resp_value *reply;
    struct bytes name, value;
    int64_t number;

    if (INSPECT_CALL(s, &reply, "INFO", "keyspace") != CALL_OK) return false;
    for (struct bytes text = value_text(reply); info_next_field(&text, &name, &value);)
        if (bytes_skip_prefix(&name, "db") && parse_i64(name, &number) && number >= 0 &&
            number <= INT32_MAX)
            buf_put_u32(out, (uint32_t)number);
    return true;
}
