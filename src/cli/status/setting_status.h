/* SPDX-License-Identifier: Apache-2.0 */
/* Shows the settings that should be equal on all servers but differ. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* Prints one note for each such setting. */
void differing_settings_print(FILE *out, const struct cluster_snapshot *snap);
