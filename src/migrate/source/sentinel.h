/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the Sentinels of --from-sentinel for their master, and keeps them from replacing that master
 * after a switch.
 *
 * A switch makes the master a replica. Sentinel takes that for a failure, and would promote an old
 * replica, which would then accept writes that sennit never receives. So the switch first
 * "suspends" failovers: it adds SENTINEL_QUORUM_SUSPENDED to the quorum on every Sentinel, which
 * the Sentinels can then never reach. The Sentinels save their quorum, and still report the master.
 * A rollback subtracts the same number, and therefore needs no stored state. */
#pragma once

#include "migrate/options.h"
#include "migrate/source/source.h"

enum { SENTINEL_QUORUM_SUSPENDED = 1000000 };

/* Sets *master to the address that the Sentinel with the newest configuration reports. If no
 * Sentinel reports an address, returns false and leaves the error in the closed source *s. */
MUST_USE bool sentinel_find_master(struct import_source *s, const struct import_options *options,
                                   struct endpoint *master);

/* Runs --switch or --rollback with the function `action`, and returns the exit code. Suspends
 * failovers before a switch, and resumes them if the master accepts writes afterwards. Acts on
 * every Sentinel that monitors the master, including those that --from does not list. */
int sentinel_run_switch(const struct import_options *options,
                        int (*action)(const struct import_options *options));
