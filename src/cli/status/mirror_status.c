/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the lag and the last contact of each keyspace that mirrors another cluster. */
#include "cli/status/mirror_status.h"

#include "libclient/output/text_table.h"
#include "libclient/output/units.h"

/* Warn if a mirror's last contact is older than this. Even an idle mirror records a contact every 5
 * seconds. */
enum { MIRROR_WARN_MS = 15000 };

static enum text_style style_for_mirror_delay(int64_t ms)
{
    return ms > MIRROR_WARN_MS ? STYLE_WARNING : STYLE_PLAIN;
}

static bool is_stopped(const struct resp_value *info)
{
    return row_get_integer(info, "mirror_stopped") == 1;
}

void mirror_status_add_jobs(struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < snap->n_keyspaces; i++) {
        const struct resp_value *info = snap->keyspace_infos[i].reply;
        if (row_get_text(info, "mirror_state").len == 0) continue;
        diagnosis_add_job(
            &snap->diagnosis,
            &(struct diagnosis_job){.kind = BYTES_OF("mirror"),
                                    .name = row_get_text(info, "name"),
                                    .is_stopped = is_stopped(info),
                                    .report_age_ms = row_get_integer(info, "mirror_contact_ms")});
    }
}

static void add_mirror_row(struct text_table *table, const struct resp_value *info)
{
    const int64_t lag_ms = row_get_integer(info, "mirror_lag_ms"),
                  contact_ms = row_get_integer(info, "mirror_contact_ms");
    const long long copying = row_get_integer(info, "mirror_snapshot_shards");
    char text[UNIT_TEXT_MAX];

    text_table_add(table, row_get_text(info, "name"), STYLE_PLAIN);
    if (is_stopped(info))
        text_table_add(table, BYTES_OF("stopped"), STYLE_ERROR);
    else if (copying > 0)
        text_table_addf(table, STYLE_WARNING, "snapshot (%lld of %lld shards left)", copying,
                        (long long)row_get_integer(info, "shards"));
    else
        text_table_add(table, row_get_text(info, "mirror_state"), STYLE_PLAIN);
    text_table_addf(table, style_for_mirror_delay(lag_ms), "%s",
                    lag_ms >= 0 ? format_human_duration((uint64_t)lag_ms, text) : "");
    if (contact_ms < 0)
        text_table_add(table, BYTES_OF("none yet"), STYLE_WARNING);
    else
        text_table_addf(table, style_for_mirror_delay(contact_ms), "%s ago (shard %lld)",
                        format_human_duration((uint64_t)contact_ms, text),
                        (long long)row_get_integer(info, "mirror_stalest_shard"));
}

void mirror_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured)
{
    static const struct text_column columns[] = {{"MIRROR", COLUMN_TEXT},
                                                 {"STATE", COLUMN_TEXT},
                                                 {"LAG", COLUMN_NUMBER},
                                                 {"OLDEST CONTACT", COLUMN_TEXT}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);

    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        if (row_get_text(snap->keyspace_infos[i].reply, "mirror_state").len > 0)
            add_mirror_row(&table, snap->keyspace_infos[i].reply);
    if (table.n_cells > 0) {
        fputc('\n', out);
        (void)text_table_print(&table, out, coloured);
    }
    text_table_free(&table);
}
