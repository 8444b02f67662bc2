/* SPDX-License-Identifier: Apache-2.0 */
/* Creates or finds the cluster of servers that all have the same --join list.
 * bootstrap.c states the rule that prevents a second cluster. */
#pragma once

#include "context/context.h"

/* Makes a server without data wait for a cluster, and opens its client port. Does nothing
 * unless --join has several addresses. */
void bootstrap_wait_for_cluster(struct server *s);
/* Probes the listed servers when the next round is due, and updates the status text that says what
 * this server waits for. Returns true if this server must create the cluster now. */
bool bootstrap_on_iteration(struct server *s);
/* Records why the cluster has not admitted this server yet. */
void bootstrap_on_join_refused(struct server *s, struct bytes reason);
/* Asks for the cluster to be created unless it exists. The request stays valid until a
 * round of probes finds a problem or a cluster. */
void bootstrap_mark_init_requested(struct server *s);
/* Executes SERVER INIT: requests the cluster's creation, and replies with the progress. */
void bootstrap_init_command(struct server *s, struct reply *r);
void bootstrap_free(struct server *s);
