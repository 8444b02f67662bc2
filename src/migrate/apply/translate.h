/* SPDX-License-Identifier: Apache-2.0 */
/* Translates a command of the replication stream into sennit commands that give the same
 * data. Most commands only get the key prefix of their database (--db). apply.c handles the
 * commands that are not about keys, such as SELECT, FLUSHALL and FUNCTION.
 *
 * Some commands may give other data in sennit than they gave in Redis. The import copies their keys
 * from the source instead (stale_keys.h). */
#pragma once

#include "data/command.h"
#include "migrate/target.h"

struct translation {
    const struct import_target *target;
    bool has_redisjson; /* The source's JSON module is RedisJSON (json_commands.h). */
    /* Where the keys of the source's currently selected database go in sennit. */
    struct import_destination destination;
    struct buf *out;     /* Receives the commands, encoded as RESP. */
    struct buf args;     /* Temporary storage for an array of struct bytes. */
    uint32_t n_commands; /* Increased for each command in `out`. */
    /* Set if a command probably moves data between shards, which can cost the transaction
     * another attempt. */
    bool is_cross_shard;
    bool needs_copy;        /* Set if the keys that the command writes must be copied. */
    uint32_t copy_database; /* For COPY and MOVE, the source's database of the destination key. */
};

/* Appends the translation of one command, which may be empty. `c` is the result of
 * command_find(). Returns NULL, or the reason why the command cannot be translated. */
const char *translate_command(struct translation *t, const struct command *c,
                              const struct bytes *args, uint32_t n_args);

/* Decodes the next translated command into `args`, an array of struct bytes. Returns NULL at the
 * end. */
const struct command *translate_decode_command(struct cursor *in, struct buf *args);
/* Returns whether the command only overwrites or deletes each of its keys, as MSET does. */
bool translate_keys_are_independent(const struct command *c);

#define TRANSLATE_SYNTAX_ERROR "its arguments are not understood"

/* Appends a valid sennit command, and puts the prefix before each of its keys. */
void translate_emit_command(struct translation *t, const struct bytes *args, uint32_t n_args);
#define TRANSLATE_EMIT_COMMAND(t, ...) translate_emit_command(t, WORDS(__VA_ARGS__))
