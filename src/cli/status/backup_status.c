/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches and prints the reply to BACKUP LIST. See backup_status.h. */
#include "cli/status/backup_status.h"

#include <time.h>

#include "libclient/output/json_print.h"
#include "libclient/output/units.h"
#include "meta/registration/registration.h"

enum { TIME_TEXT_MAX = 32 };

static uint32_t count_jobs(const struct cluster_snapshot *snap)
{
    const struct resp_value *list = snap->backups.reply;

    return list != NULL && list->kind == VALUE_ARRAY ? list->n : 0;
}

static const struct resp_value *job_at(const struct cluster_snapshot *snap, uint32_t i)
{
    return value_array_at(snap->backups.reply, i);
}

static bool has_state(const struct resp_value *job, const char *state)
{
    return bytes_equal(row_get_text(job, "state"), bytes_of_str(state));
}

static bool is_import(const struct resp_value *job)
{
    return bytes_equal(row_get_text(job, "kind"), BYTES_OF("import"));
}

/* ---- facts ---- */

void backup_status_add_jobs(struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < count_jobs(snap); i++) {
        const struct resp_value *job = job_at(snap, i);
        diagnosis_add_job(&snap->diagnosis,
                          &(struct diagnosis_job){
                              .kind = row_get_text(job, "kind"),
                              .name = row_get_text(job, "name"),
                              .problem = row_get_text(job, "problem"),
                              .warning = row_get_text(job, "warning"),
                              .exception = row_get_text(job, "except"),
                              .is_stopped = has_state(job, "stopped"),
                              .is_unverified = row_get_integer(job, "verification_overdue") == 1,
                              .report_age_ms = row_get_integer(job, "report_age_ms"),
                              .lag_ms = row_get_integer(job, "lag_ms"),
                              .retain_from_ms = row_get_integer(job, "retain_from_ms")});
    }
}

static bool has_registered_jobs(const struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < snap->n_servers; i++)
        if (server_info_number(&snap->servers[i], "registered_jobs") > 0) return true;
    return false;
}

void backup_status_fetch(struct cluster_snapshot *snap, struct cluster_link *link)
{
    if (!link->is_open || !has_registered_jobs(snap)) return;
    if (link_call_checked(link, 2, (const char *const[]){"BACKUP", "LIST"}) != NULL)
        resp_client_take_reply(&link->client, &snap->backups);
}

void backup_status_check_list(struct cluster_snapshot *snap)
{
    if (has_registered_jobs(snap) && snap->backups.reply == NULL)
        cluster_snapshot_add_problem(snap, STYLE_WARNING,
                                     "the backups and standbys are not shown, because BACKUP LIST "
                                     "has failed; the user needs +backup|list");
}

/* ---- output ---- */

static const char *format_cut_time(int64_t ms, char out[TIME_TEXT_MAX])
{
    const time_t seconds = (time_t)(ms / 1000);
    struct tm utc;

    if (ms <= 0 || gmtime_r(&seconds, &utc) == NULL ||
        strftime(out, TIME_TEXT_MAX, "%Y-%m-%dT%H:%M:%SZ", &utc) == 0)
        return "none yet";
    return out;
}

static void add_job_row(struct text_table *table, const struct resp_value *job)
{
    const int64_t lag_ms = row_get_integer(job, "lag_ms");
    const enum text_style style = has_state(job, "running")    ? STYLE_PLAIN
                                  : has_state(job, "starting") ? STYLE_WARNING
                                                               : STYLE_ERROR;
    char time[TIME_TEXT_MAX], text[UNIT_TEXT_MAX];

    text_table_add(table, row_get_text(job, "name"), STYLE_PLAIN);
    text_table_add(table, row_get_text(job, "kind"), STYLE_PLAIN);
    text_table_add(table, row_get_text(job, "state"), style);
    text_table_addf(table, STYLE_PLAIN, "%s",
                    is_import(job) ? "" : format_cut_time(row_get_integer(job, "time_ms"), time));
    text_table_addf(table, lag_ms > REGISTRATION_LAG_WARN_MS ? STYLE_WARNING : STYLE_PLAIN, "%s",
                    lag_ms >= 0 ? format_human_duration((uint64_t)lag_ms, text) : "");
    text_table_addf(table, STYLE_PLAIN, "%s ago",
                    format_human_duration((uint64_t)row_get_integer(job, "report_age_ms"), text));
    text_table_addf(
        table, row_get_integer(job, "verification_overdue") == 1 ? STYLE_WARNING : STYLE_PLAIN,
        "%s", is_import(job) ? "" : format_cut_time(row_get_integer(job, "verified_ms"), time));
}

void backup_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured)
{
    static const struct text_column columns[] = {
        {"JOB", COLUMN_TEXT},           {"KIND", COLUMN_TEXT},  {"STATE", COLUMN_TEXT},
        {"RESTORABLE TO", COLUMN_TEXT}, {"LAG", COLUMN_NUMBER}, {"REPORTED", COLUMN_NUMBER},
        {"VERIFIED", COLUMN_TEXT}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);

    for (uint32_t i = 0; i < count_jobs(snap); i++)
        add_job_row(&table, job_at(snap, i));
    if (table.n_cells > 0) {
        fputc('\n', out);
        (void)text_table_print(&table, out, coloured);
    }
    text_table_free(&table);
}

void backup_status_add_json(struct buf *doc, const struct cluster_snapshot *snap)
{
    json_open(doc, "backups", '[');
    for (uint32_t i = 0; i < count_jobs(snap); i++) {
        const struct resp_value *job = job_at(snap, i);
        const int64_t time_ms = row_get_integer(job, "time_ms"),
                      verified_ms = row_get_integer(job, "verified_ms");
        json_open(doc, NULL, '{');
        json_add_text(doc, "name", row_get_text(job, "name"));
        json_add_text(doc, "kind", row_get_text(job, "kind"));
        json_add_text(doc, "state", row_get_text(job, "state"));
        json_add_int_or_null(doc, "time_ms", time_ms > 0, time_ms);
        json_add_int_or_null(doc, "lag_ms", time_ms > 0, row_get_integer(job, "lag_ms"));
        json_add_int(doc, "report_age_ms", row_get_integer(job, "report_age_ms"));
        json_add_int(doc, "retain_from_ms", row_get_integer(job, "retain_from_ms"));
        json_add_text_or_null(doc, "problem", row_get_text(job, "problem"));
        json_add_text_or_null(doc, "warning", row_get_text(job, "warning"));
        json_add_text_or_null(doc, "except", row_get_text(job, "except"));
        json_add_int_or_null(doc, "verified_ms", verified_ms > 0, verified_ms);
        json_add_bool(doc, "verification_overdue",
                      row_get_integer(job, "verification_overdue") == 1);
        json_close(doc, '}');
    }
    json_close(doc, ']');
}
