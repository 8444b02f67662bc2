/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the running resharding, from the `reshard_` fields of KEYSPACE INFO. */
#pragma once

#include "cli/status/cluster_snapshot.h"

enum { RESHARD_TEXT_MAX = 160 };

/* Writes the phase and the progress, such as "copying, 40 %". Returns false if the KEYSPACE
 * INFO reply `info` shows no running resharding. */
bool reshard_format_progress(const struct resp_value *info, char text[RESHARD_TEXT_MAX]);
/* Prints the part of `sennit status` about the running resharding, if there is one. */
void reshard_status_print(FILE *out, const struct cluster_snapshot *snap);
