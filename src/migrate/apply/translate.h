/* SPDX-License-Identifier: Apache-2.0 */
/* Translates a command of the replication stream into sennit commands that give the same
 * data. Most commands only get the key prefix of their database (--db). apply.c handles the
 * commands that are not about keys, such as SELECT, FLUSHALL and FUNCTION.
 *
 * A master propagates a conditional command only if its condition held, so conditions that
 * sennit does not know are left out. */
#pragma once

#include "data/command.h"
#include "migrate/target.h"

struct translation {
    const struct import_target *target;
    /* Where the keys of the source's currently selected database go in sennit. */
    struct import_destination destination;
    struct buf *out;     /* Receives the commands, encoded as RESP. */
    struct buf args;     /* Temporary storage for an array of struct bytes. */
    uint32_t n_commands; /* Increased for each command in `out`. */
    /* Set if a command probably moves data between shards, which can cost the transaction
     * another attempt. */
    bool is_cross_shard;
};

/* Appends the translation of one command, which may be empty. `c` is the result of
 * command_find(). Returns NULL, or the reason why the command cannot be translated. */
const char *translate_command(struct translation *t, const struct command *c,
                              const struct bytes *args, uint32_t n_args);

/* ---- for the files that translate groups of commands ---- */

#define TRANSLATE_SYNTAX_ERROR "its arguments are not understood"

/* Appends a valid sennit command, and puts the prefix before each of its keys. */
void translate_emit_command(struct translation *t, const struct bytes *args, uint32_t n_args);
#define TRANSLATE_EMIT_COMMAND(t, ...)                                                             \
    translate_emit_command(t, (const struct bytes[]){__VA_ARGS__},                                 \
                           sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
/* Adds `n` arguments to the command that is being built in t->args. */
void translate_add_args(struct translation *t, const struct bytes *args, uint32_t n);
#define TRANSLATE_ADD_ARGS(t, ...)                                                                 \
    translate_add_args(t, (const struct bytes[]){__VA_ARGS__},                                     \
                       sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
/* Passes the command in t->args to translate_emit_command(), and empties t->args. Returns NULL, or
 * an error if the command has too few arguments. */
const char *translate_finish_command(struct translation *t);

/* These functions work like translate_command(), for commands on streams (translate_stream.c). */
const char *translate_xadd_or_xtrim(struct translation *t, const struct bytes *args,
                                    uint32_t n_args);
const char *translate_xdelex_or_xackdel(struct translation *t, const struct bytes *args,
                                        uint32_t n_args);
