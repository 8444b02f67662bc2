/* SPDX-License-Identifier: Apache-2.0 */
/* Implements inspect.h. */
#include "migrate/source/inspect.h"

#include <stdio.h>

#include "base/hash.h"
#include "migrate/source/reply_text.h"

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

/* Removes the first line from the text of INFO. Returns false if there is none. */
static bool next_field(struct bytes *text, struct bytes *name, struct bytes *value)
{
    if (text->len == 0) return false;
    struct bytes line = next_token(text, '\n');

    *name = next_token(&line, ':');
    *value = next_token(&line, '\r');
    return true;
}

static bool is_one_of(struct bytes name, const char *const *names)
{
    while (*names != NULL && !bytes_equal_nocase(name, *names))
        names++;
    return *names != NULL;
}
#define IS_ONE_OF(name, ...) is_one_of(name, (const char *const[]){__VA_ARGS__, NULL})

uint64_t inspect_hash_id(struct bytes id)
{
    return hash64(id) >> (64 - IDENTITY_BITS);
}

static void read_history_field(struct server_state *out, struct bytes name, struct bytes value)
{
    int64_t number;

    if (IS_ONE_OF(name, "role")) out->identity.is_replica = bytes_equal_str(value, "slave");
    if (IS_ONE_OF(name, "master_link_status"))
        out->identity.is_linked = bytes_equal_str(value, "up");
    if (IS_ONE_OF(name, "loading")) out->is_loading = bytes_equal_str(value, "1");
    if (bytes_start_with(name, "db") && bytes_start_with(value, "keys=")) out->has_keys = true;
    if (!parse_i64(value, &number) || number < 0) return;
    if (IS_ONE_OF(name, "master_repl_offset")) out->offset = (uint64_t)number;
    if (IS_ONE_OF(name, "second_repl_offset")) out->previous_id_end_offset = (uint64_t)number;
    if (IS_ONE_OF(name, "uptime_in_seconds")) out->uptime_s = (uint64_t)number;
    if (IS_ONE_OF(name, "rdb_last_load_keys_loaded")) out->n_loaded_keys = (uint64_t)number;
}

bool inspect_read_state(struct import_source *s, struct server_state *out)
{
    const struct resp_value *reply;
    struct bytes name, value;
    int64_t number;

    if (INSPECT_CALL(s, &reply, "INFO") != CALL_OK) return false;
    *out = (struct server_state){.n_unsaved_writes = -1};
    for (struct bytes text = value_text(reply); next_field(&text, &name, &value);) {
        read_history_field(out, name, value);
        if (IS_ONE_OF(name, "run_id")) out->identity.run_id = inspect_hash_id(value);
        if (IS_ONE_OF(name, "master_replid")) out->identity.replication_id = inspect_hash_id(value);
        if (IS_ONE_OF(name, "master_replid2") && !bytes_start_with(value, "0000000000000000"))
            out->identity.previous_replication_id = inspect_hash_id(value);
        if (IS_ONE_OF(name, "total_net_repl_input_bytes"))
            out->identity.was_never_replica = bytes_equal_str(value, "0");
        if (IS_ONE_OF(name, "rdb_changes_since_last_save") && parse_i64(value, &number))
            out->n_unsaved_writes = number;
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
    for (struct bytes text = value_text(reply); next_field(&text, &name, &value);) {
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
    for (struct bytes text = value_text(reply); next_field(&text, &name, &value);)
        if (bytes_start_with(name, "db") &&
            parse_i64((struct bytes){name.at + 2, name.len - 2}, &number) && number >= 0 &&
            number <= INT32_MAX)
            buf_put_u32(out, (uint32_t)number);
    return true;
}
