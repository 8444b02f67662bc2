/* SPDX-License-Identifier: Apache-2.0 */
/* Decides and reports the steps of a resharding. sender.c moves the data, and meta/reshard_record.h
 * shows the phases. */
#pragma once

#include "controller/controller.h"
#include "controller/reshard/report.h"

/* ---- report.c: on every server ---- */
/* Sends the reports that are due, and asks the meta leader for the progress. */
void reshard_reports_on_iteration(struct server *s);
/* Asks the meta leader to drop a shard that a resharding has replaced. The caller must repeat the
 * request. */
void reshard_report_expired_shard(struct server *s, struct group_id group);
/* Reads the next report of a RESHARD_REPORT command. Returns false at the end of the
 * input, or if the report is malformed. */
MUST_USE bool reshard_report_decode(struct cursor *in, struct reshard_report *out);
/* Writes the meta leader's reply to RESHARD_REPORT. `staging` identifies the resharding attempt. */
void reshard_write_progress_reply(struct reply *reply, uint32_t staging,
                                  const struct reshard_progress *progress);
void reshard_reporter_free(struct server *s);

/* ---- reconcile/reshard_leader.c: on the meta leader ---- */
/* Evaluates RESHARD_REPORT. If a report completes a step of the resharding, the next step is
 * written to `change` immediately, because clients wait during a cutover round. */
void reshard_leader_receive_reports(struct server *s, struct bytes reports,
                                    struct meta_change *change, struct reply *reply);
/* Takes the next step of the resharding, if one is due. Returns true if effects were
 * written to `change`. */
bool reshard_leader_plan_next_step(struct server *s, struct meta_change *change);
/* On every server: sends the reports of a running resharding. The meta leader also continues the
 * cutover if the sizes have arrived. */
void reshard_on_iteration(struct server *s);
/* Discards the reports and timers, for example because this server no longer leads. */
void reshard_leader_free(struct server *s);

/* ---- cleanup.c: on the servers of former sources ---- */
/* Advances the cleanup after a cutover. */
void reshard_cleanups_on_iteration(struct server *s);
void reshard_cleanups_free(struct server *s);
/* Returns whether a resharding has replaced the shard `group`, but this server's replica must keep
 * its keys, because a new replica on this server lacks them. `ctx` is the server. */
bool reshard_needs_old_keys(void *ctx, struct group_id group);

/* ---- info.c: on every server ---- */
/* Logs the step and adds an event, after the metadata has changed from `before`. */
void reshard_log_phase_change(struct server *s, const struct meta_reshard *before);
/* Logs and adds the event that the cutover has begun to wait for a server. */
void reshard_log_awaited_server(struct server *s, struct server_id awaited);
enum { RESHARD_CAUSE_TEXT_MAX = 192 };
/* Returns the cause of a cancellation as a clause, with the responsible key if the viewer may see
 * its name. */
const char *reshard_format_cause(const struct meta_reshard *r, struct viewer viewer,
                                 char text[RESHARD_CAUSE_TEXT_MAX]);
/* Writes the reply to KEYSPACE INFO. The map has space for `more_pairs` pairs, which the
 * caller must append. If the keyspace is unknown, the reply is an error. */
void keyspace_info_reply(struct server *s, struct bytes name, uint32_t more_pairs,
                         struct viewer viewer, struct reply *reply);
