/* SPDX-License-Identifier: Apache-2.0 */
/* Detects that the source of an import without PSYNC has gone back in time.
 *
 * A missing key looks the same after FLUSHALL and after the source has lost its data. A source can
 * lose its data without closing a connection: a replica copies a master that has restarted empty,
 * or a proxy changes to another node. So the import reads INFO after each batch of keys, and uses
 * the batch only if that sample of INFO continues the previous sample.
 *
 * position_check_server() compares the ids, which sennit stores. This file adds the evidence that
 * only two samples give, such as a replication offset that has decreased. */
#pragma once

#include "migrate/apply/scan_position.h"

/* The last accepted sample. A zeroed struct has no sample. */
struct history {
    struct server_state last;
    uint64_t last_ms; /* When `last` was requested. */
};

/* Reads a sample into h->last, and returns whether the keys that were read since the previous
 * sample are valid. Otherwise sets the source's error, which is permanent if the source has lost
 * data. Sets p->is_rewound if the ids in `p` would not show that loss to a later import. */
MUST_USE bool history_check(struct history *h, struct scan_position *p, struct import_source *s);
