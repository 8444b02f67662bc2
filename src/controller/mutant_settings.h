/* SPDX-License-Identifier: Apache-2.0 */
/* Passes a mutant (context/mutant.h) to a replica. The modules below `context` do not know
 * the list of mutants, so each of their deliberate bugs has a setting. */
#pragma once

#include "context/mutant.h"
#include "shard/shard.h"

/* Enables the setting of `mutant` in a replica's configuration, if the mutant has one. */
void mutant_settings_apply(struct shard_config *config, enum mutant mutant);
