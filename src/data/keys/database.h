/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the database numbers in SELECT, MOVE and COPY.
 *
 * A shard holds the keys of only one database. The server that the client is connected to
 * therefore runs a command that names another database as a cross-shard transaction
 * (src/txn). A script runs on one shard, so such a command fails in a script. */
#pragma once

#include "data/command.h"

/* Parses a database number. Returns an error code without replying. */
MUST_USE enum error_code database_parse_number(struct bytes text, uint8_t *database);

struct copy_target { /* The target of a MOVE or COPY. */
    uint8_t database;
    struct bytes key;
    bool replace;
};
/* Parses the target of a MOVE or COPY whose source key is in database `from`. Returns an
 * error code without replying. */
MUST_USE enum error_code copy_target_parse(const struct command *c, const struct bytes *args,
                                           uint32_t n_args, uint8_t from, struct copy_target *out);
/* Parses the target key and database of a MOVE or COPY that a single shard evaluates.
 * Returns false after replying with an error if the arguments are invalid or name a
 * database other than the shard's own. */
bool copy_target_parse_local(const struct command_call *call, struct copy_target *out);

/* Returns the database that a command writes to when the client has selected database
 * `from`. */
static inline uint8_t database_written_by_command(const struct command *c, const struct bytes *args,
                                                  uint32_t n_args, uint8_t from)
{
    struct copy_target to;

    if (LIKELY(c->id != COMMAND_COPY && c->id != COMMAND_MOVE)) return from;
    return copy_target_parse(c, args, n_args, from, &to) == ERROR_NONE ? to.database : from;
}
