/* SPDX-License-Identifier: Apache-2.0 */
/* lost - the disk of one machine is lost, and its server comes again under the same name.
 *
 *     power and disk go ──► an empty one, started as always ──► it waits
 *                  an operator says SERVER REPLACE, before or after ──► it has its place again
 *
 * The old disk may be found, and started elsewhere, once the new server is a member: it is of use
 * for as long as it is one, too, and then it ends.
 *
 * One disk at a time: the next one goes only when no voter is left of the one before, wherever
 * that has got to.  More at once is more than a cluster of three promises to bear. */
#pragma once

#include "sim/world/world.h"

void lost_disk_begin(struct world *w, uint64_t number);
bool lost_disk_all_back(struct world *w); /* all of them */
/* The machines that have a server from the beginning; with PLAN_FOUND there is one more. */
uint32_t lost_disk_members(struct world *w);
