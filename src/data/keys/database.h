/* SPDX-License-Identifier: Apache-2.0 */
/* database - the numbers of Redis' databases, as commands name them.
 *
 * A shard holds keys of one database.  So a command that names another one is planned by its client's
 * server (src/txn), and is refused where a script gives it to a shard.
 */
#pragma once

#include "data/command.h"

MUST_USE enum error_code database_read(struct bytes text, uint8_t *database);

struct destination { /* of MOVE or COPY */
    uint8_t database;
    struct bytes key;
    bool replace;
};
/* `from`: the database of the source. */
MUST_USE enum error_code destination_read(const struct command *c,
                                          const struct bytes *args, uint32_t n_args,
                                          uint8_t from, struct destination *out);
/* Likewise at a shard.  False: it is wrong or in another database, and that is answered. */
bool destination_here(const struct command_call *call, struct destination *out);

/* The database that a command writes to, given in database `from`. */
static inline uint8_t database_written(const struct command *c, const struct bytes *args,
                                       uint32_t n_args, uint8_t from)
{
    struct destination to;

    if (LIKELY(c->id != COMMAND_COPY && c->id != COMMAND_MOVE)) return from;
    return destination_read(c, args, n_args, from, &to) == ERROR_NONE ? to.database
                                                                      : from;
}
