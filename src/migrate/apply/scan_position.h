/* SPDX-License-Identifier: Apache-2.0 */
/* The position that an import without PSYNC stores in sennit, in the fields of a replication
 * position (apply/apply.h).
 *
 *   id      "scan", and in hexadecimal: hashes of the source's run id and replication id, and the
 *           notify-keyspace-events that the import must restore, with two flags in its top bits
 *   offset  the number of completed rounds (round.h) in the upper 32 bits; the lower bits
 *           grow while a round is making progress */
#pragma once

#include "migrate/apply/apply.h"
#include "migrate/source/events.h"

struct scan_position {
    uint64_t run_id, replication_id;
    bool is_rewound; /* The source has lost data, although its ids match (history.h). */
    bool has_changed_setting;
    struct event_flags original_setting;
};

enum { ROUND_SHIFT = 32 };

#define REPLICA_IS_BEHIND "this replica has not caught up with its master"

/* Returns whether the position was stored by an import without PSYNC. */
bool position_is_scan(const struct import_position *stored);
/* Parses the id of a position, which an import with PSYNC may have stored too. */
struct scan_position position_parse(const struct import_position *stored);
void position_format(const struct scan_position *p, char id[REPLICATION_ID_TEXT_MAX]);
/* Sets an error in `s` unless the server continues the imported history. Other data may be empty or
 * old. The error is permanent, except for a replica that is waiting for its master. */
MUST_USE bool position_check_server(const struct scan_position *p,
                                    const struct server_identity *server, struct import_source *s);

enum round_wait { ROUND_COMPLETE = 1, ROUND_STALLED, ROUND_FAILED };
/* Waits until the running import has copied everything that the source has now. Gives up if the
 * import makes no progress, or if `must_stop`, which may be NULL, returns true. After
 * ROUND_FAILED, see apply_error(). */
enum round_wait position_wait_for_round(struct applier *a, bool (*must_stop)(void));
