/* SPDX-License-Identifier: Apache-2.0 */
/* Records the uses of commands whose outcome depends on the keyspace's mode, for KEYSPACE PREVIEW.
 *
 * A server has one table for all keyspaces. The table is only in memory, and has one entry for each
 * combination of keyspace, command, kind of use and script. A command that works alike in all
 * modes, such as GET or a plain SET, costs one lookup in `watched`. */
#pragma once

#include "base/hmap.h"
#include "data/command.h"

/* The numbers are sent to other servers. */
enum usage_kind {
    USAGE_CALL = 1,
    USAGE_SET_IF_ABSENT,  /* The command writes only if a key or field is absent. */
    USAGE_COMPARISON,     /* The write depends on a compared value, or on WATCH. */
    USAGE_SCRIPT_WRITES,  /* The command is a script that has written. */
    USAGE_REQUEST_ID,     /* The write has an id from CLIENT REQUEST. */
    USAGE_EXPLICIT_ID,    /* XADD has an id other than "*". */
    USAGE_SEVERAL_SLOTS,  /* The keys are in several hash slots of one shard. */
    USAGE_SEVERAL_SHARDS, /* The keys are in several shards of the keyspace. */
    USAGE_OTHER_KEYSPACE, /* Some keys are in another keyspace. */
    USAGE_KIND_END,
};

enum {
    USAGE_SCRIPT_NAME_MAX = 64,
    /* Once a table has half of this number of entries, further scripts share one name. */
    USAGE_ENTRIES_MAX = 8192,
};

struct usage_entry {
    uint32_t keyspace;
    enum command_id command;
    enum usage_kind kind;
    char script[USAGE_SCRIPT_NAME_MAX + 1]; /* A SHA1 or a function's name, or empty. */
    uint64_t count;
};

enum { USAGE_WATCH_CALLS = 1, USAGE_WATCH_SLOTS = 2 };

/* Whether an undeclared key is in another hash slot than the script's first key. */
enum undeclared_slot {
    UNDECLARED_SAME_SLOT = 1,
    UNDECLARED_OTHER_SLOT,
    UNDECLARED_FIRST_OTHER_SLOT, /* All earlier keys of this run were in one hash slot. */
};

struct usage_table {
    uint8_t watched[COMMAND_END]; /* The USAGE_WATCH_ bits of each command. */
    struct hmap entries;
    bool is_incomplete; /* A use was not recorded, because the table was full. */
    /* Returns the id of the keyspace of a shard, or 0. */
    uint32_t (*keyspace_of)(void *ctx, struct group_id group);
    /* Is called for each use of a `key` that a script has not declared. `first` is the first
     * declared key, or empty. May be NULL. */
    void (*on_undeclared_key)(void *ctx, struct group_id group, struct bytes first,
                              struct bytes key, enum undeclared_slot slot);
    void *ctx;
};

/* Where the commands of one request are recorded. Nothing is recorded if `table` is NULL. */
struct usage_scope {
    struct usage_table *table;
    struct group_id group;
    struct bytes script; /* The name of the running script, or empty. */
};

/* Records one use of a command. */
void usage_record(const struct usage_scope *scope, enum command_id command, enum usage_kind kind);
/* Does the work of usage_record_call() for a watched command. */
void usage_record_watched_call(const struct command_call *call);

/* Records a call if its command is watched, and if its keys are in several hash slots. */
static inline void usage_record_call(const struct command_call *call)
{
    const struct usage_table *table = call->usage == NULL ? NULL : call->usage->table;

    if (table != NULL && UNLIKELY(table->watched[call->command->id] != 0))
        usage_record_watched_call(call);
}

/* Returns whether the command has a key outside the hash slot `*slot`. If `*slot` is negative, the
 * command's first key sets it. */
bool usage_leaves_slot(const struct command *command, const struct bytes *args, uint32_t n_args,
                       int32_t *slot);
/* Removes the entries of a keyspace, or all entries if `keyspace` is 0. */
void usage_table_remove(struct usage_table *table, uint32_t keyspace);
