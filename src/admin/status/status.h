/* SPDX-License-Identifier: Apache-2.0 */
/* Provides the documents of /api/status and /api/events, and watches the cluster so that
 * the documents also cover the time when nobody asked. docs/internals/status-api.md
 * describes the fields, and status_state.h describes how the parts work together.
 *
 *      struct status_request *r = status_request_start(s, viewer);
 *      ... once per event loop iteration:
 *      if (status_request_poll(s, r, &body)) status_request_free(s, r);
 *
 * All open requests share one query of the cluster, and a document is reused for a short
 * time. So the cost does not grow with the number of clients. */
#pragma once

#include "context/context.h"

struct status_request;

/* Starts a request for the /api/status document. The viewer must see at least key names. */
struct status_request *status_request_start(struct server *s, struct viewer viewer);
/* Appends the document and returns true, once every server has replied or timed out. That
 * takes at most about a second. */
bool status_request_poll(struct server *s, struct status_request *r, struct buf *out);
/* Frees a request, whether or not it has finished. */
void status_request_free(struct server *s, struct status_request *r);
/* Appends the /api/events document, with the events whose id is above `after_id`. */
void status_write_events_document(struct server *s, uint64_t after_id, struct buf *out);
/* Appends the /api/history document. */
void status_write_history_document(const struct server *s, struct buf *out);

/* Records for the event log that a new leader of `group` is known. */
void status_on_leader_elected(struct server *s, struct group_id group, struct server_id leader);
/* Schedules a health check, because the health may have changed. */
void status_schedule_health_check(struct server *s);

/* Allocates the state, and registers the handler for REPORT messages. */
void status_init(struct server *s);
/* Does the work that is due. Returns true if the next iteration should start
 * immediately. */
bool status_on_iteration(struct server *s);
/* Frees the state. All requests must have been closed. */
void status_free(struct server *s);
struct prometheus;
/* Writes the samples of sennit_problems, and starts the health check for the next scrape. */
void status_write_problem_metric(struct server *s, struct prometheus *p);
/* Writes the samples of sennit_threshold. */
void status_write_threshold_metric(struct prometheus *p);
