/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps this server's copy of the registered backups and standbys, and runs BACKUP REPORT and
 * BACKUP UNREGISTER.
 *
 * A log entry of the meta shard wakes every server and every reader of the catalog. So a report is
 * committed only about once a minute, or if a restarted server must not miss it. The server that
 * receives any other report sends it to the other servers, which keep it in memory. A server that
 * misses such a report merely retains more of its log. */
#pragma once

#include "controller/retention/state.h"

/* Executes BACKUP REPORT. */
void registrations_report_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                                  uint32_t n_args);
/* Executes BACKUP UNREGISTER. */
void registrations_unregister_command(struct server *s, struct client_ctx *c,
                                      const struct bytes *args, uint32_t n_args);
/* Executes BACKUP REPORT or BACKUP UNREGISTER for this server itself, and ignores any error. */
void registrations_submit(struct server *s, const struct bytes *args, uint32_t n_args);
/* Applies a committed effect of the meta shard. Returns false if it is not for a registration. */
bool registrations_apply_effect(struct server *s, const struct effect *e);
/* Removes all registrations, before the metadata is loaded again. */
void registrations_clear(struct server *s);
/* Takes a report that another server has received. Returns false if `value` is malformed. */
bool registrations_on_report(struct server *s, struct bytes value);

/* Returns the registrations, each with its latest report. */
static inline const struct registration_set *registrations_latest(const struct server *s)
{
    return &s->controller->retention->latest;
}
