/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the plans in which all servers have the same --join list and --replace-lost
 * (bootstrap_plans.c). The list has host names, which differ from the addresses that the
 * servers advertise. With half of the seeds, a server with a new disk also gets a new
 * address. From a random time until the end of the run, init jobs send SERVER INIT to
 * random servers. No operator sends SERVER REPLACE.
 *
 * The checker verifies these rules, in addition to those of checks.h and linearizability.h:
 *
 *  I1  There are never two clusters. A new cluster may appear only if no disk holds the
 *      previous cluster, and the previous cluster never served clients.
 *  I2  No cluster is created before SERVER INIT.
 *  I3  A cluster serves clients only after as many servers as the list has have joined.
 *  I4  A server with an empty disk never gets an id that a disk has had before. It can
 *      therefore not vote or acknowledge in place of a state that it has forgotten.
 *  I5  A server with an empty disk is not admitted while the member with its name is
 *      running, or while the cluster has lost a majority of its disks. */
#pragma once

#include "sim/world/world.h"

/* Starts the init jobs, if the plan uses a --join list. Call this before any server
 * starts. */
void bootstrap_start_init_jobs(struct world *w);
/* Adds the --join list and --replace-lost to `config`, if the plan uses them. */
void bootstrap_add_join_config(const struct world *w, struct server_config *config);
/* Returns the machine with the host name and port `address`, or UINT32_MAX. */
uint32_t bootstrap_resolve_host(const struct world *w, const char *address);
/* Records that the machine has a new, empty disk. */
void bootstrap_on_disk_wiped(struct world *w, uint32_t machine);
/* Returns whether the cluster has started to serve clients. Always true in plans without
 * a --join list. */
bool bootstrap_is_cluster_formed(const struct world *w);
/* Begins a FAULT_EMPTY_DISK on machine `m`. Returns whether the caller must schedule the end of the
 * fault. */
bool empty_disk_fault_begin(struct world *w, const struct fault *f, struct machine *m);
/* Ends a FAULT_EMPTY_DISK. */
void empty_disk_fault_end(struct world *w, const struct fault *f, struct machine *m);
/* Checks the bootstrap rules at the top of this file. Call this after each event loop iteration of
 * the machine's server. */
void bootstrap_check_rules(struct world *w, uint32_t machine);
