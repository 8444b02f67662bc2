/* SPDX-License-Identifier: Apache-2.0 */
/* Batches, on the meta leader, the reports that shards have settled.
 *
 * After KEYSPACE CREATE or the loss of a zone, every server sends such a report, and every
 * log entry of the meta shard goes to every server. One entry for each report would
 * therefore cost messages in the square of the number of servers. After an entry, the
 * meta leader collects further reports for a time that grows with the cluster. A report
 * may be lost, because its sender repeats it until the metadata shows the result. */
#pragma once

#include "context/context.h"
#include "wire/meta_command.h"

/* Records a report that a shard's membership has reached its target (SETTLED). Writes all collected
 * reports to `change` if they are due. */
void settled_reports_receive(struct server *s, const struct meta_command *report,
                             struct meta_change *change);
/* Proposes a log entry with the collected reports if they are due. */
void settled_reports_on_iteration(struct server *s);
