/* SPDX-License-Identifier: Apache-2.0 */
/* The part of `sennit status` that shows which servers use and accept which cluster
 * secret. The fingerprints come from each server's INFO reply, so a server whose client
 * address is unreachable, or that runs an older version, is left out. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* Prints an empty line and the table of fingerprints, if any server has a secret. With
 * `only_rotation`, prints them only while a server accepts two different secrets. */
void secrets_print_table(FILE *out, const struct cluster_snapshot *snap, bool only_rotation,
                         bool coloured);
/* Appends the field "cluster_secret" of a server's JSON object. */
void secrets_add_json(struct buf *doc, const struct snapshot_server *s);
