/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the tables of optional features. See feature_tables.h. */
#include "cli/status/feature_tables.h"

#include <time.h>

#include "admin/health/setting_difference.h"

/* ---- settings and secrets ---- */

static void print_differing_settings(FILE *out, const struct diagnosis *d)
{
    struct buf text = buf_new(d->jobs.mem);

    for (const struct setting *setting = settings; setting < settings + SETTINGS; setting++) {
        const bool is_first = text.len == 0;
        if (!setting_describe_difference(setting, d->servers, d->n_servers, &text)) continue;
        fputs(is_first ? "\n  These settings should be equal on all servers:\n    " : "    ", out);
        buf_put_u8(&text, 0);
        print_wrapped(out, terminal_width(), 6, (const char *)text.at);
        fputc('\n', out);
    }
    buf_free(&text);
}

static bool has_two_secrets(const struct diagnosis_server *s)
{
    return s->cluster_secret_second_fingerprint.len > 0 &&
           !bytes_equal(s->cluster_secret_fingerprint, s->cluster_secret_second_fingerprint);
}

void server_features_print(struct screen *screen, const struct cluster_snapshot *snap)
{
    const struct diagnosis *d = &snap->diagnosis;
    struct cell_table t = cell_table_new(1);
    bool is_shown = false;

    print_differing_settings(screen->out, d);
    for (uint32_t i = 0; i < d->n_servers; i++)
        is_shown |= has_two_secrets(&d->servers[i]) ||
                    (d->servers[i].cluster_secret_fingerprint.len > 0 && screen->all);
    for (uint32_t i = 0; is_shown && i < d->n_servers; i++) {
        const struct diagnosis_server *s = &d->servers[i];
        const struct bytes used = s->cluster_secret_fingerprint;
        cell_text(&t, "SERVER", 0, s->name);
        cell_text(&t, "USES SECRET",
                  WARN_IF(diagnosis_find(d, PROBLEM_secrets_differ, s->name) != NULL),
                  used.len > 0 ? used : BYTES_OF("unknown"));
        cell_text(&t, "ALSO ACCEPTS", 0,
                  has_two_secrets(s) ? s->cluster_secret_second_fingerprint : BYTES_OF(""));
        cell_number(&t, "CONNECTIONS ON IT", 0,
                    has_two_secrets(s)
                        ? server_info_number(&snap->servers[i], "cluster_secret_second_connections")
                        : -1);
    }
    cell_table_finish(&t, "\n", screen);
}

/* ---- eviction, mirrors and jobs ---- */

static void add_eviction_row(struct cell_table *t, const struct resp_value *info)
{
    const int64_t size = row_get_integer(info, "data_size"),
                  limit = row_get_integer(info, "data_limit");
    const struct bytes evict = row_get_text(info, "evict");
    /* Eviction keeps a cache near its limit. Above 105 %, writes wait or fail. */
    const bool is_over = limit > 0 && size - limit > (evict.len > 0 ? limit / 20 : 0);

    cell_text(t, "KEYSPACE", 0, row_get_text(info, "name"));
    cell_text(t, "EVICT", 0, evict.len > 0 ? evict : BYTES_OF("none"));
    cell_with_unit(t, "DATA", WARN_IF(is_over), size, format_human_size);
    if (limit == 0)
        cell_printf(t, "LIMIT", COLUMN_NUMBER, "none");
    else
        cell_with_unit(t, "LIMIT", 0, limit, format_human_size);
    cell_with_unit(t, "EVICTED KEYS", 0, row_get_integer(info, "evicted_keys"), format_human_count);
}

static bool is_standby_job_failing(const struct cluster_snapshot *snap)
{
    return diagnosis_find(&snap->diagnosis, PROBLEM_job_failing,
                          BYTES_OF(REGISTRATION_MIRROR_FROM)) != NULL;
}

/* The lag was measured at the last contact, so an interrupted mirror shows none. */
static void add_mirror_row(struct cell_table *t, const struct cluster_snapshot *snap,
                           const struct resp_value *info)
{
    const int64_t lag_ms = row_get_integer(info, "mirror_lag_ms"),
                  contact_ms = row_get_integer(info, "mirror_contact_ms");
    const long long copying = row_get_integer(info, "mirror_snapshot_shards");
    const char *interruption = row_get_integer(info, "mirror_stopped") == 1 ? "stopped"
                               : is_standby_job_failing(snap)               ? "job failing"
                               : copying <= 0 && contact_ms > THRESHOLD_mirror_delay_ms
                                   ? "no contact"
                                   : NULL;
    char text[UNIT_TEXT_MAX];

    cell_text(t, "MIRROR", 0, row_get_text(info, "name"));
    if (interruption != NULL)
        cell_printf(t, "STATE", CELL_ERROR, "%s", interruption);
    else if (copying > 0)
        cell_printf(t, "STATE", CELL_WARNING, "snapshot (%lld of %lld shards left)", copying,
                    (long long)row_get_integer(info, "shards"));
    else
        cell_text(t, "STATE", 0, row_get_text(info, "mirror_state"));
    cell_with_unit(t, "LAG", WARN_IF(lag_ms > THRESHOLD_mirror_delay_ms),
                   interruption != NULL ? -1 : lag_ms, format_human_duration);
    if (contact_ms < 0)
        cell_printf(t, "OLDEST CONTACT", CELL_WARNING, "none yet");
    else
        cell_printf(t, "OLDEST CONTACT", WARN_IF(contact_ms > THRESHOLD_mirror_delay_ms),
                    "%s ago (shard %lld)", format_human_duration((uint64_t)contact_ms, text),
                    (long long)row_get_integer(info, "mirror_stalest_shard"));
}

/* Adds a cell with a time of a backup or a standby. An import has no such times. */
static void add_time_cell(struct cell_table *t, const char *header, unsigned flags,
                          const struct resp_value *job, const char *field)
{
    const time_t seconds = (time_t)(row_get_integer(job, field) / 1000);
    char text[32] = "none yet";
    struct tm utc;

    if (seconds > 0 && gmtime_r(&seconds, &utc) != NULL)
        strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", &utc);
    cell_printf(t, header, flags, "%s", row_is(job, "kind", "import") ? "" : text);
}

static void add_job_row(struct cell_table *t, const struct resp_value *job)
{
    const int64_t lag_ms = row_get_integer(job, "lag_ms");
    char text[UNIT_TEXT_MAX];

    cell_text(t, "JOB", 0, row_get_text(job, "name"));
    cell_text(t, "KIND", 0, row_get_text(job, "kind"));
    cell_text(t, "STATE",
              row_is(job, "state", "starting") ? CELL_WARNING
                                               : ERROR_IF(!row_is(job, "state", "running")),
              row_get_text(job, "state"));
    add_time_cell(t, "RESTORABLE TO", 0, job, "time_ms");
    cell_with_unit(t, "LAG", WARN_IF(lag_ms > THRESHOLD_job_lag_ms), lag_ms, format_human_duration);
    cell_printf(t, "REPORTED", COLUMN_NUMBER, "%s ago",
                format_human_duration(row_get_count(job, "report_age_ms"), text));
    add_time_cell(t, "VERIFIED", WARN_IF(row_get_integer(job, "verification_overdue") == 1), job,
                  "verified_ms");
}

/* ---- regions ---- */

/* Each column lists the regions whose loss would result in `outcome` or `other_outcome`. */
static const struct {
    const char *header;
    unsigned flags;
    const char *outcome, *other_outcome;
} loss_columns[] = {{"SURVIVES", 0, "no-effect", "failover"},
                    {"LOSES RECENT WRITES", 0, "loses-recent-writes", ""},
                    {"NEEDS FORCE", CELL_WARNING, "needs-force", ""},
                    {"NEEDS RECOVER", CELL_WARNING, "needs-recover", ""},
                    {"LOSES ALL DATA", CELL_WARNING, "loses-all-data", ""}};

/* Adds a row if the keyspace has regions. `info` is NULL for the meta shard. */
static void add_region_row(struct cell_table *t, const struct cluster_snapshot *snap,
                           const struct resp_value *info)
{
    const struct bytes keyspace = info == NULL ? BYTES_OF(HEALTH_META_NAME)
                                               : row_get_text(info, "name");
    const struct resp_value *health = cluster_snapshot_health_row(snap, keyspace);
    const struct resp_value *regions = health == NULL ? NULL : value_map_get(health, "regions");
    const bool is_writable = row_get_integer(health, "level") != HEALTH_UNWRITABLE;

    if (regions == NULL || regions->n == 0) return;
    cell_text(t, "KEYSPACE", 0, keyspace);
    cell_text(t, "REGIONS", 0, row_get_text(info, "regions"));
    for (size_t i = 0; i < sizeof loss_columns / sizeof *loss_columns; i++) {
        struct buf list = buf_new(snap->diagnosis.jobs.mem);
        FOR_EACH_ROW (region, regions) {
            const struct bytes name = row_is(region, "name", "") ? BYTES_OF("(no region)")
                                                                 : row_get_text(region, "name");
            if (is_writable && row_get_integer(region, "down") != 1 &&
                (row_is(region, "if_lost", loss_columns[i].outcome) ||
                 row_is(region, "if_lost", loss_columns[i].other_outcome)))
                buf_putf(&list, "%s%.*s", list.len > 0 ? "," : "", BYTES_ARGS(name));
        }
        cell_text(t, loss_columns[i].header, loss_columns[i].flags, buf_bytes(&list));
        buf_free(&list);
    }
    cell_printf(t, "STATE", CELL_ERROR, "%s", is_writable ? "" : "already fails");
}

void keyspace_features_print(struct screen *screen, const struct cluster_snapshot *snap)
{
    struct cell_table evictions = cell_table_new(1), mirrors = evictions, jobs = evictions,
                      regions = evictions;

    for (uint32_t i = 0; i < snap->n_keyspaces; i++) {
        const struct resp_value *info = snap->keyspace_infos[i].reply;
        if (row_get_integer(info, "evicted_keys") >= 0) add_eviction_row(&evictions, info);
        if (!row_is(info, "mirror_state", "")) add_mirror_row(&mirrors, snap, info);
        add_region_row(&regions, snap, info);
    }
    add_region_row(&regions, snap, NULL);
    FOR_EACH_ROW (job, snap->backups.reply)
        add_job_row(&jobs, job);
    cell_table_finish(&evictions, "\n", screen);
    cell_table_finish(&mirrors, "\n", screen);
    cell_table_finish(&jobs, "\n", screen);
    cell_table_finish(&regions,
                      snap->n_connected < snap->n_servers
                          ? "\n  If a region is lost in addition to the unreachable servers:\n"
                          : "\n  If a region is lost:\n",
                      screen);
}
