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
#include "migrate/source.h"

enum { SENTINEL_QUORUM_SUSPENDED = 1000000 };

/* Sets *master to the address that the Sentinel with the newest configuration reports. If no
 * Sentinel reports an address, returns false and leaves the error in the closed source *s. */
MUST_USE bool sentinel_find_master(struct import_source *s, const struct import_options *options,
                                   struct endpoint *master);

/* The next two functions act on every Sentinel that monitors the master, including those that
 * --from does not list. Both do nothing without --from-sentinel, can be repeated, and return false
 * after printing an error. */

/* Suspends failovers, and checks that none has begun and that `master` is still the master. */
MUST_USE bool sentinel_suspend_failovers(const struct import_options *options,
                                         const struct endpoint *master);
/* Waits until the Sentinels know that their master accepts writes, and restores their quorum. */
MUST_USE bool sentinel_resume_failovers(const struct import_options *options);
