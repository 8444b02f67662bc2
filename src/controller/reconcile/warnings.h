/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the warnings of an administrative command (meta/commands/warnings.h), on the client's
 * server.
 *
 * With the last argument DRYRUN, the command changes nothing and replies with its warnings, or
 * with the error that the real command would get. The command line tools use that to ask for
 * confirmation. Otherwise the warnings go to the server's log and the event log, once the meta
 * leader has accepted the command.
 *
 * Some warnings depend on locks and requests that only other servers know. A check asks
 * all servers for those facts (REPORT_GET_ACTIVITY), but never delays a real command. A
 * server that does not reply in time contributes nothing. */
#pragma once

#include "meta/commands/warnings.h"
#include "route/stats/report.h"

struct warning_check {
    struct buf text; /* The warnings that have been found. */
    struct keyspace_transition transition;
    /* The pending query for the other servers' locks and requests, or NULL. */
    struct gather *gather;
    /* The keyspace's locks and requests on this server when the check started. */
    struct keyspace_activity activity;
};

/* Starts to check a KEYSPACE or SERVER command. Call this before the command is sent. */
void warning_check_begin(struct server *s, struct warning_check *c, const struct bytes *args,
                         uint32_t n_args);
/* Returns whether all servers have replied or timed out. */
bool warning_check_is_ready(struct server *s, struct warning_check *c);
/* Logs the warnings that are known by now, and frees the check. */
void warning_check_log(struct server *s, struct warning_check *c);
/* Frees the check. May be called more than once. */
void warning_check_free(struct server *s, struct warning_check *c);

/* If the client's command has DRYRUN, replies with its warnings and returns true. */
bool warnings_handle_dry_run(struct server *s, struct client_ctx *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args);
/* Appends this server's reply to the REPORT_GET_ACTIVITY `request`, as a status record. */
void warnings_encode_activity(struct server *s, const struct report *request, struct buf *out);
