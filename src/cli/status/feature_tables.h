/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the tables of `sennit status` that appear only if the cluster uses their feature. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* Prints the settings that differ between servers, and the fingerprints of the cluster secrets. The
 * compact screen has the fingerprints only while a server accepts two different secrets. */
void server_features_print(struct screen *screen, const struct cluster_snapshot *snap);
/* Prints the tables of eviction, mirrors, jobs and region failures. */
void keyspace_features_print(struct screen *screen, const struct cluster_snapshot *snap);
