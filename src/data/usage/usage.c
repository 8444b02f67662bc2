/* SPDX-License-Identifier: Apache-2.0 */
/* Records the uses of commands whose outcome depends on the mode. See usage.h. */
#include "data/usage/usage.h"

#include <string.h>

#include "base/coroutine.h"
#include "base/hash.h"
#include "base/minmax.h"
#include "data/eval.h"

static uint64_t entry_id(uint32_t keyspace, enum command_id command, enum usage_kind kind,
                         struct bytes script)
{
    const uint64_t id = (uint64_t)keyspace << 32 | (uint64_t)command << 8 | kind;

    return script.len == 0 ? id : hash64_seed(script, id);
}

void usage_record(const struct usage_scope *scope, enum command_id command, enum usage_kind kind)
{
    struct usage_table *table = scope == NULL ? NULL : scope->table;

    if (table == NULL) return;
    const uint32_t keyspace = table->keyspace_of(table->ctx, scope->group);
    struct bytes script = scope->script;
    struct usage_entry *e = hmap_find(&table->entries, entry_id(keyspace, command, kind, script));

    if (e == NULL && script.len > 0 && table->entries.count >= USAGE_ENTRIES_MAX / 2) {
        script = BYTES_OF("(other)");
        e = hmap_find(&table->entries, entry_id(keyspace, command, kind, script));
    }
    if (e == NULL && keyspace == 0) return;
    if (e == NULL && table->entries.count >= USAGE_ENTRIES_MAX) {
        table->is_incomplete = true;
        return;
    }
    if (e == NULL) {
        e = mem_alloc(table->entries.mem, sizeof *e);
        *e = (struct usage_entry){.keyspace = keyspace, .command = command, .kind = kind};
        if (script.len > 0)
            memcpy(e->script, script.at, min_u64(script.len, USAGE_SCRIPT_NAME_MAX));
        hmap_put(&table->entries, entry_id(keyspace, command, kind, script), e);
    }
    e->count++;
}

/* Implements usage_leaves_slot(). Charges the work to `charged`, unless that is NULL. */
static bool leaves_slot(const struct command *command, const struct bytes *args, uint32_t n_args,
                        int32_t *slot, struct mem *charged)
{
    enum { KEY_WORK = 2 };

    for (uint32_t at = 0; (at = command_next_key(command, at, args, n_args)) != 0;) {
        const int32_t own = key_slot(args[at]);

        if (*slot >= 0 && own != *slot) return true;
        *slot = own;
        if (charged != NULL) coroutine_charge(charged, KEY_WORK);
    }
    return false;
}

bool usage_leaves_slot(const struct command *command, const struct bytes *args, uint32_t n_args,
                       int32_t *slot)
{
    return leaves_slot(command, args, n_args, slot, NULL);
}

void usage_record_watched_call(const struct command_call *call)
{
    const struct command *c = call->command;
    const uint8_t watched = call->usage->table->watched[c->id];
    int32_t slot = -1;

    if ((watched & USAGE_WATCH_CALLS) != 0) usage_record(call->usage, c->id, USAGE_CALL);
    /* A script is recorded as a whole (script_call.c). */
    if ((watched & USAGE_WATCH_SLOTS) != 0 && call->n_args > 2 && call->usage->script.len == 0 &&
        leaves_slot(c, call->args, call->n_args, &slot,
                    call->view != NULL && call->view->is_in_steps ? call->reply->out->mem : NULL))
        usage_record(call->usage, c->id, USAGE_SEVERAL_SLOTS);
}

void usage_table_remove(struct usage_table *table, uint32_t keyspace)
{
    struct hmap kept = hmap_new(table->entries.mem);
    uint64_t at = 0, id;
    void *value;

    while (hmap_next(&table->entries, &at, &id, &value))
        if (keyspace != 0 && ((const struct usage_entry *)value)->keyspace != keyspace)
            hmap_put(&kept, id, value);
        else
            mem_free(kept.mem, value, sizeof(struct usage_entry));
    hmap_free(&table->entries);
    table->entries = kept;
}

bool eval_check_set_if_absent(const struct command_call *call)
{
    usage_record(call->usage, call->command->id, USAGE_SET_IF_ABSENT);
    return !call->strict || eval_fail(call, ERROR_STRICT);
}
