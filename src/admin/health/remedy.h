/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the shell command that is shown under the health summary.
 *
 * The command is meant to be copied and run as it is, by an operator in a hurry. So:
 *
 *  - The command contains no placeholder. Each server announces how it was started
 *    (host/config/launch.h), and the other servers remember that while the server is down.
 *  - Every word is quoted for the shell. If a word is not printable, there is no command.
 *  - No command loses data or weakens a guarantee. A forced failover and `sennit recover`
 *    appear only in the advice, together with their conditions. */
#pragma once

#include "route/stats/report.h"

enum remedy_kind {
    REMEDY_NONE = 0,
    REMEDY_START,        /* Start the servers, with one line for each. */
    REMEDY_REMOVE,       /* Remove the first server, which holds no replicas. */
    REMEDY_RAISE_MEMORY, /* Raise the memory limit of the servers. */
    REMEDY_SHOW_DISK,    /* Show the free space of the first server. */
    REMEDY_ADD_REPLICAS,
    REMEDY_EXPLAIN_RECOVER,
    REMEDY_ACCEPT_LOG_LOSS, /* Let the only replica continue without its lost log entries. */
    REMEDY_INIT,
};

/* `sennit status` adds its own login to a command. The dashboard knows no login that may
 * administer the cluster, so its commands use the admin socket if the cluster has users. */
enum remedy_reader { READER_CLI, READER_DASHBOARD };

struct server_set {
    struct server_id ids[META_REPLICAS_MAX];
    uint32_t n;
};

struct remedy {
    enum remedy_kind kind;
    struct server_set servers;
};

/* Appends `advice`. If it ends with a command, adds the options that connect to this server. */
void remedy_append_advice(struct server *s, enum remedy_reader reader, const char *advice,
                          struct buf *out);
/* Appends the dashboard's redis-cli command for the admin socket of this server, to which a Redis
 * command can be added. Appends nothing if the client port is enough. */
void remedy_append_redis_cli(struct server *s, struct buf *out);
/* Appends the command for `remedy`, or nothing if no command is known. `k` is the
 * keyspace that the remedy is for, and `g` has the reports from which it was derived.
 * Both may be NULL for REMEDY_INIT. */
void remedy_append_shell_command(struct server *s, enum remedy_reader reader,
                                 const struct gather *g, const struct meta_keyspace *k,
                                 const struct remedy *remedy, struct buf *out);
