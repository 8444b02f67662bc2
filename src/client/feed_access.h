/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a command uses the change feed, or an ordinary key with a similar name.
 * meta/feed/feed_name.h defines well-formed and live names.
 *
 * A well-formed name that is not live may belong to a keyspace that this server does not know
 * yet, to an ordinary key, or to a feed that no longer exists. A lookup decides between these
 * cases, and the command is then parsed again. */
#pragma once

#include "client/client.h"
#include "feed/feed.h"

enum feed_access {
    FEED_ACCESS_NONE = 0,   /* The command does not concern the feed. */
    FEED_ACCESS_LOOKING_UP, /* A lookup has started. */
    FEED_ACCESS_READ,       /* feed_access_execute() executes the command. */
    FEED_ACCESS_INVALID,    /* The command names a feed stream, but cannot read it. */
};

/* The slow path of feed_access_of_command(), for a command that may use the change feed. */
enum feed_access feed_access_classify(struct server *s, struct client *c,
                                      const struct command *command, const struct bytes *args,
                                      uint32_t n_args);

/* Returns how the command, which is NULL if it is unknown, uses the feed. */
static inline enum feed_access feed_access_of_command(struct server *s, struct client *c,
                                                      const struct command *command,
                                                      const struct bytes *args, uint32_t n_args)
{
    if (command == NULL) return FEED_ACCESS_NONE;
    bool is_likely = command->id == COMMAND_KEYSPACE_FEED;
    for (uint32_t i = 1; i < n_args; i++)
        is_likely |= feed_name_has_prefix(args[i]);
    return UNLIKELY(is_likely) ? feed_access_classify(s, c, command, args, n_args)
                               : FEED_ACCESS_NONE;
}

/* Executes or rejects a command with FEED_ACCESS_READ or FEED_ACCESS_INVALID. */
void feed_access_execute(struct server *s, struct client *c, enum feed_access access,
                         const struct command *command, const struct bytes *args, uint32_t n_args);
