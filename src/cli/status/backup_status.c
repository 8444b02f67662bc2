/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the reply to BACKUP LIST, and finds the problems in it. See backup_status.h. */
#include "cli/status/backup_status.h"

#include <time.h>

#include "base/utf8.h"
#include "libclient/output/json_print.h"
#include "libclient/output/units.h"
#include "meta/registration/registration.h"

enum {
    RETENTION_WARN_PERCENT = 75,
    PROBLEM_TEXT_MAX = 512,
    TIME_TEXT_MAX = 32,
};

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

/* ---- problems ---- */

void backup_status_add_failed_jobs(const struct cluster_snapshot *snap,
                                   struct headline_facts *facts)
{
    for (uint32_t i = 0; i < count_jobs(snap); i++)
        if (has_state(job_at(snap, i), "stopped") || has_state(job_at(snap, i), "failing"))
            headline_add_failed_job(facts, row_get_text(job_at(snap, i), "kind"),
                                    row_get_text(job_at(snap, i), "name"));
}

/* Returns a text such as "backup 'daily'". */
static const char *describe_job(const struct resp_value *job, char out[PROBLEM_TEXT_MAX])
{
    const struct bytes kind = row_get_text(job, "kind"), name = row_get_text(job, "name");

    snprintf(out, PROBLEM_TEXT_MAX, "%.*s '%.*s'", (int)kind.len, (const char *)kind.at,
             (int)name.len, (const char *)name.at);
    return out;
}

static void add_job_problem(struct cluster_snapshot *snap, const struct resp_value *job)
{
    char who[PROBLEM_TEXT_MAX], problem[PROBLEM_TEXT_MAX], age[UNIT_TEXT_MAX];
    struct bytes reported = row_get_text(job, "problem");
    const int64_t lag_ms = row_get_integer(job, "lag_ms");

    problem[utf8_escape(&reported, problem, sizeof problem - 1)] = 0;
    if (has_state(job, "stopped"))
        cluster_snapshot_add_problem(
            snap, STYLE_ERROR,
            "%s has not reported for %s; start it again, or remove it with BACKUP UNREGISTER%s%s",
            describe_job(job, who),
            format_human_duration((uint64_t)row_get_integer(job, "report_age_ms"), age),
            problem[0] != 0 ? "; its last problem: " : "", problem);
    else if (problem[0] != 0)
        cluster_snapshot_add_problem(snap, STYLE_ERROR, "%s reports: %s", describe_job(job, who),
                                     problem);
    else if (lag_ms > REGISTRATION_LAG_WARN_MS)
        cluster_snapshot_add_problem(snap, STYLE_WARNING, "%s is %s behind", describe_job(job, who),
                                     format_human_duration((uint64_t)lag_ms, age));
}

/* Adds a warning with the text of a field, unless that text is empty. */
static void add_field_as_warning(struct cluster_snapshot *snap, const struct resp_value *job,
                                 const char *field, const char *verb)
{
    char who[PROBLEM_TEXT_MAX], text[PROBLEM_TEXT_MAX];
    struct bytes reported = row_get_text(job, field);

    text[utf8_escape(&reported, text, sizeof text - 1)] = 0;
    if (text[0] != 0)
        cluster_snapshot_add_problem(snap, STYLE_WARNING, "%s %s %s", describe_job(job, who), verb,
                                     text);
}

static void add_job_warnings(struct cluster_snapshot *snap, const struct resp_value *job)
{
    char who[PROBLEM_TEXT_MAX];

    add_field_as_warning(snap, job, "warning", "warns:");
    add_field_as_warning(snap, job, "except", "may lack");
    if (row_get_integer(job, "verification_overdue") == 1 && !has_state(job, "stopped") &&
        !has_state(job, "failing"))
        cluster_snapshot_add_problem(snap, STYLE_WARNING, "%s " REGISTRATION_UNVERIFIED_TEXT,
                                     describe_job(job, who));
}

/* Describes the job that needs the oldest log. mirror-from and imports need none. */
static const char *describe_oldest_job(const struct cluster_snapshot *snap,
                                       char out[PROBLEM_TEXT_MAX])
{
    const struct resp_value *oldest = NULL;

    for (uint32_t i = 0; i < count_jobs(snap); i++)
        if (!is_import(job_at(snap, i)) &&
            !bytes_equal(row_get_text(job_at(snap, i), "name"),
                         BYTES_OF(REGISTRATION_MIRROR_FROM)) &&
            (oldest == NULL || row_get_integer(job_at(snap, i), "retain_from_ms") <
                                   row_get_integer(oldest, "retain_from_ms")))
            oldest = job_at(snap, i);
    return oldest != NULL ? describe_job(oldest, out) : "a backup or a standby";
}

static void add_retention_problems(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    const uint64_t bytes = server_info_number(s, "wal_retained_bytes"),
                   limit = server_info_number(s, "wal_retained_limit_bytes"),
                   n_former = server_info_number(s, "former_replicas");
    char who[PROBLEM_TEXT_MAX], size[UNIT_TEXT_MAX], limit_size[UNIT_TEXT_MAX];

    if (bytes > 0 && bytes >= limit / 100 * RETENTION_WARN_PERCENT)
        cluster_snapshot_add_problem(
            snap, bytes >= limit ? STYLE_ERROR : STYLE_WARNING,
            "%.*s retains %s of log for %s, which needs a new snapshot beyond %s; let that job "
            "catch up, raise wal-keep-max, or free disk space",
            (int)s->name.len, (const char *)s->name.at, format_human_size(bytes, size),
            describe_oldest_job(snap, who), format_human_size(limit, limit_size));
    if (n_former > 0)
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING,
            "%.*s keeps the logs of %llu moved replica%s for %s; do not stop that server until "
            "the job has caught up, or use BACKUP UNREGISTER",
            (int)s->name.len, (const char *)s->name.at, (unsigned long long)n_former,
            n_former == 1 ? "" : "s", describe_oldest_job(snap, who));
}

/* Warns if the reachable servers have different values in the INFO field `fingerprint`. */
static void add_differing_settings_problem(struct cluster_snapshot *snap, const char *fingerprint,
                                           const char *setting)
{
    const struct snapshot_server *first = NULL;

    for (const struct snapshot_server *s = snap->servers; s < snap->servers + snap->n_servers;
         s++) {
        if (server_info_text(s, "process_id").len == 0) continue;
        if (first == NULL) {
            first = s;
            continue;
        }
        if (bytes_equal(server_info_text(s, fingerprint), server_info_text(first, fingerprint)))
            continue;
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING,
            "the settings of %s differ between %.*s and %.*s, so a failover would change or stop "
            "the job; use the same values on all servers",
            setting, (int)first->name.len, (const char *)first->name.at, (int)s->name.len,
            (const char *)s->name.at);
        return;
    }
}

static void add_cluster_job_problems(struct cluster_snapshot *snap)
{
    add_differing_settings_problem(snap, "backup_to_fingerprint", "backup-to");
    add_differing_settings_problem(snap, "mirror_from_fingerprint", "mirror-from");
    for (const struct snapshot_server *s = snap->servers; s < snap->servers + snap->n_servers;
         s++) {
        const struct bytes error = server_info_text(s, "jobs_reload_error");
        if (error.len > 0)
            cluster_snapshot_add_problem(
                snap, STYLE_WARNING, "%.*s cannot reload its config file: %.*s", (int)s->name.len,
                (const char *)s->name.at, (int)error.len, (const char *)error.at);
        if (server_info_number(s, "backup_to_unshared") != 0)
            cluster_snapshot_add_problem(
                snap, STYLE_WARNING,
                "the directory of backup-to is not shared: %.*s does not see the backup, and would "
                "start another one after a failover; use shared storage or S3",
                (int)s->name.len, (const char *)s->name.at);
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

void backup_status_add_problems(struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < count_jobs(snap); i++) {
        add_job_problem(snap, job_at(snap, i));
        add_job_warnings(snap, job_at(snap, i));
    }
    add_cluster_job_problems(snap);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        add_retention_problems(snap, &snap->servers[i]);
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
