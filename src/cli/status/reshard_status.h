/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the running resharding, from the `reshard_` fields of KEYSPACE INFO. */
#pragma once

#include "cli/status/cluster_snapshot.h"

enum { RESHARD_TEXT_MAX = 160 };

/* Writes the phase and the progress, such as "copying, 40 %". Returns false if the KEYSPACE
 * INFO reply `info` shows no running resharding. */
bool reshard_format_progress(const struct resp_value *info, char text[RESHARD_TEXT_MAX]);
/* Writes the cause of a cancelled resharding as ", because ...", or an empty text. */
void reshard_format_cancellation(const struct resp_value *info, char text[STATUS_TEXT_MAX]);
/* Prints the part of `sennit status` about the running resharding, or about the last one if a key
 * has cancelled it. */
void reshard_status_print(FILE *out, const struct cluster_snapshot *snap);
