/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the lag and the last contact of each keyspace that mirrors another cluster. */
#include "cli/status/mirror_status.h"

#include "cli/grid.h"
#include "cli/units.h"

/* An idle mirror records its contact every 5 seconds. */
enum { MIRROR_WARN_MS = 15000 };

static enum grid_tone tone_of(int64_t ms)
{
    return ms > MIRROR_WARN_MS ? TONE_WARN : TONE_PLAIN;
}

static void put_keyspace(struct grid *g, const struct value *info)
{
    const int64_t lag_ms = row_number(info, "mirror_lag_ms"),
                  contact_ms = row_number(info, "mirror_contact_ms");
    const long long copying = row_number(info, "mirror_snapshot_shards");
    char text[UNIT_TEXT_MAX];

    grid_put(g, row_text(info, "name"), TONE_PLAIN);
    if (copying > 0)
        grid_putf(g, TONE_WARN, "snapshot (%lld of %lld shards left)", copying,
                  (long long)row_number(info, "shards"));
    else
        grid_put(g, row_text(info, "mirror_state"), TONE_PLAIN);
    grid_putf(g, tone_of(lag_ms), "%s", lag_ms >= 0 ? time_text((uint64_t)lag_ms, text) : "");
    if (contact_ms < 0)
        grid_put(g, BYTES_OF("none yet"), TONE_WARN);
    else
        grid_putf(g, tone_of(contact_ms), "%s ago (shard %lld)",
                  time_text((uint64_t)contact_ms, text),
                  (long long)row_number(info, "mirror_stalest_shard"));
}

void mirror_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured)
{
    static const struct grid_column columns[] = {{"MIRROR", GRID_TEXT},
                                                 {"STATE", GRID_TEXT},
                                                 {"LAG", GRID_NUMBER},
                                                 {"OLDEST CONTACT", GRID_TEXT}};
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);

    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        if (row_text(snap->infos[i].reply, "mirror_state").len > 0)
            put_keyspace(&g, snap->infos[i].reply);
    if (g.n_cells > 0) {
        fputc('\n', out);
        (void)grid_print(&g, out, coloured);
    }
    grid_free(&g);
}
