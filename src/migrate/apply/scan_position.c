/* SPDX-License-Identifier: Apache-2.0 */
/* Implements scan_position.h. */
#include "migrate/apply/scan_position.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define MARK "scan"

enum { POLL_MS = 20, STALL_MS = 15000, ID_DIGITS = IDENTITY_BITS / 4, SETTING_DIGITS = 16 };
static_assert(sizeof MARK + ID_DIGITS + ID_DIGITS + SETTING_DIGITS == REPLICATION_ID_TEXT_MAX,
              "the id has the length of a replication id");

static const uint64_t changed_bit = (uint64_t)1 << 63, rewound_bit = (uint64_t)1 << 62;

bool position_is_scan(const struct import_position *stored)
{
    return bytes_start_with(bytes_of_str(stored->replication_id), MARK);
}

/* Parses `n` digits, and advances *at. */
static uint64_t take_hex(const char **at, int n)
{
    char digits[SETTING_DIGITS + 1];

    snprintf(digits, sizeof digits, "%.*s", n, *at);
    *at += n;
    return strtoull(digits, NULL, 16);
}

struct scan_position position_parse(const struct import_position *stored)
{
    const char *at = stored->replication_id + strlen(MARK);
    struct scan_position p = {
        .replication_id = inspect_hash_id(bytes_of_str(stored->replication_id))};

    if (!position_is_scan(stored)) return p;
    p.run_id = take_hex(&at, ID_DIGITS);
    p.replication_id = take_hex(&at, ID_DIGITS);
    const uint64_t setting = take_hex(&at, SETTING_DIGITS);
    p.has_changed_setting = (setting & changed_bit) != 0;
    p.is_rewound = (setting & rewound_bit) != 0;
    p.original_setting.bits = setting & ~(changed_bit | rewound_bit);
    return p;
}

void position_format(const struct scan_position *p, char id[REPLICATION_ID_TEXT_MAX])
{
    const uint64_t mask = ((uint64_t)1 << IDENTITY_BITS) - 1;

    snprintf(id, REPLICATION_ID_TEXT_MAX, MARK "%010" PRIx64 "%010" PRIx64 "%016" PRIx64,
             p->run_id & mask, p->replication_id & mask,
             (p->has_changed_setting ? p->original_setting.bits | changed_bit : 0) |
                 (p->is_rewound ? rewound_bit : 0));
}

/* The run id is needed because a server changes its replication id when it gets its first replica.
 * The run id is not enough, because a replica keeps that id when it copies another history.
 * The replication ids are needed because a failover changes the run id. A server that has
 * restarted from an old RDB file has the same ids as a promoted replica, but was no replica.
 * Some managed services report no replication id, so that only the run id identifies them. */
static bool is_same_server(const struct scan_position *p, const struct server_identity *server)
{
    const bool is_same_run = p->run_id != 0 && p->run_id == server->run_id;

    if (p->replication_id == 0)
        return is_same_run ||
               (p->run_id == 0 && server->run_id == 0 && server->replication_id == 0);
    if (p->replication_id == server->replication_id) return true;
    if (p->replication_id == server->previous_replication_id)
        return is_same_run || !server->was_never_replica;
    return is_same_run && !server->is_linked &&
           (server->was_never_replica ||
            (!server->is_replica && server->previous_replication_id == 0));
}

bool position_check_server(const struct scan_position *p, const struct server_identity *server,
                           struct import_source *s)
{
    /* A replica that has restarted has the ids of its RDB file, however old that file is. */
    if (!p->is_rewound && server->is_replica && !server->is_linked && p->run_id != 0 &&
        p->run_id != server->run_id)
        return source_fail(s, REPLICA_IS_BEHIND);
    return (!p->is_rewound && is_same_server(p, server)) ||
           inspect_fail_for_good(
               s, "",
               BYTES_OF("this is another server, or it has restarted or copied "
                        "another history, so sennit keeps its copy; check --from, "
                        "or add --overwrite to delete sennit's keys and start again"));
}

enum round_wait position_wait_for_round(struct applier *a, bool (*must_stop)(void))
{
    struct import_position now;

    if (apply_read_position(a, &now) != APPLY_OK) return ROUND_FAILED;
    /* The current round may have begun before this call, so the one after it must end. */
    const uint64_t goal = (now.offset >> ROUND_SHIFT) + 2;
    for (uint64_t progress_ms = clock_ms(); now.offset >> ROUND_SHIFT < goal;) {
        const uint64_t before = now.offset;
        if (now.phase != APPLY_PHASE_FOLLOWING || clock_ms() - progress_ms > STALL_MS ||
            (must_stop != NULL && must_stop()))
            return ROUND_STALLED;
        sleep_ms(POLL_MS);
        if (apply_read_position(a, &now) != APPLY_OK) return ROUND_FAILED;
        if (now.offset != before) progress_ms = clock_ms();
    }
    return ROUND_COMPLETE;
}
