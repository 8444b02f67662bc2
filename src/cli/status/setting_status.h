/* SPDX-License-Identifier: Apache-2.0 */
/* Shows the settings that should be equal on all servers but differ. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* Prints one note for each such setting. */
void differing_settings_print(FILE *out, const struct cluster_snapshot *snap);
/* Appends the field "differing_settings". */
void differing_settings_add_json(struct buf *doc, const struct cluster_snapshot *snap);
