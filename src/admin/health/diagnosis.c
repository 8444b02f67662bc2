/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the facts of a diagnosis, and reaches the verdict. See diagnosis.h. */
#include "admin/health/diagnosis.h"

#include <stdio.h>
#include <string.h>

#include "admin/health/headline.h"
#include "admin/health/setting_difference.h"
#include "base/glob/glob.h"
#include "base/hash.h"
#include "base/json.h"
#include "base/text.h"

#define COPY_TEXT(array, text) copy_to_str(array, sizeof(array), text)

/* ---- facts ---- */

struct diagnosis diagnosis_new(struct mem *mem, struct wall_time now)
{
    struct diagnosis d = {.now = now};

    d.jobs = d.replicas = buf_new(mem);
    d.server_array = d.keyspace_array = d.row_array = d.problem_array = buf_new(mem);
    return d;
}

void diagnosis_free(struct diagnosis *d)
{
    struct diagnosis_server *servers = (void *)d->server_array.at;
    struct diagnosis_keyspace *keyspaces = (void *)d->keyspace_array.at;
    struct buf *const buffers[] = {&d->jobs,           &d->replicas,  &d->server_array,
                                   &d->keyspace_array, &d->row_array, &d->problem_array};

    for (; d->n_servers > 0; d->n_servers--)
        buf_free(&servers[d->n_servers - 1].storage);
    for (; d->n_keyspaces > 0; d->n_keyspaces--)
        buf_free(&keyspaces[d->n_keyspaces - 1].storage);
    for (size_t i = 0; i < sizeof buffers / sizeof *buffers; i++)
        buf_free(buffers[i]);
}

/* Copies two texts into a new buffer, and points them to their copies. `first` is not empty. */
static struct buf store_texts(const struct diagnosis *d, struct bytes *first, struct bytes *second)
{
    struct buf storage = buf_new(d->jobs.mem);

    buf_put(&storage, first->at, first->len);
    buf_put(&storage, second->at, second->len);
    first->at = storage.at;
    second->at = storage.at + first->len;
    return storage;
}

void diagnosis_add_server(struct diagnosis *d, struct bytes row, bool is_reachable,
                          struct bytes info)
{
    struct diagnosis_server s = {
        .row = row, .is_reachable = is_reachable, .has_info = info.len > 0};

    s.storage = store_texts(d, &s.row, &info);
    s.name = fact_text(s.row, "name");
    s.region = fact_text(s.row, "region");
    while (info.len > 0) {
        struct bytes line = pop_item(&info, '\n');
        const struct bytes key = pop_item(&line, ':');
#define READ_FIELD(field)                                                                          \
    if (bytes_equal(key, BYTES_OF(#field))) s.field = pop_item(&line, '\r');
        DIAGNOSIS_FIELDS(READ_FIELD)
    }
    buf_put(&d->server_array, &s, sizeof s);
    d->servers = (const void *)d->server_array.at;
    d->n_servers++;
}

void diagnosis_add_keyspace(struct diagnosis *d, struct bytes health, struct bytes info)
{
    const struct bytes why = fact_text(health, "why");
    struct diagnosis_keyspace k = {.health = health, .info = info};
    struct health_row row = {.level = (enum health_level)fact_number(health, "level"),
                             .readable = fact_number(health, "readable") == 1,
                             .writable = fact_number(health, "writable") == 1,
                             .is_mirror = !fact_is(info, "mirror", ""),
                             .failures_left = (int32_t)fact_number(health, "failures_left"),
                             .failures_max = (int32_t)fact_number(health, "failures_most"),
                             .cause_hash = why.len == 0 ? 0 : hash64(why)};

    COPY_TEXT(row.name, fact_text(health, "name"));
    COPY_TEXT(row.cause, fact_text(health, "cause"));
    k.storage = store_texts(d, &k.health, &k.info);
    buf_put(&d->keyspace_array, &k, sizeof k);
    buf_put(&d->row_array, &row, sizeof row);
    d->keyspaces = (const void *)d->keyspace_array.at;
    d->rows = (const void *)d->row_array.at;
    d->n_keyspaces++;
}

/* ---- the verdict ---- */

struct verdict verdict_of_row(struct bytes health)
{
    struct verdict v = {.level = (enum health_level)fact_number(health, "level"),
                        .since_ms = fact_number(health, "since_ms"),
                        .command = fact_text(health, "command"),
                        .more_commands = fact_text(health, "more_commands")};

    COPY_TEXT(v.summary, fact_text(health, "summary"));
    COPY_TEXT(v.help, fact_text(health, "help"));
    return v;
}

static void replace_advice(struct diagnosis *d, const char *help)
{
    COPY_TEXT(d->verdict.help, bytes_of_str(help));
    d->verdict.command.len = 0;
    d->is_help_from_table = true;
}

/* The first keyspace is the least healthy. Even a healthy cluster may have an unreachable server,
 * about which only some keyspaces have advice. */
static void judge_by_health(struct diagnosis *d)
{
    const struct bytes worst = d->keyspaces[0].health;
    const bool is_by_config = health_is_limited_by_config(&d->rows[0]);
    struct buf text = buf_new(d->jobs.mem);
    struct verdict *v = &d->verdict;

    for (uint32_t i = 0; i < d->n_keyspaces && v->help[0] == 0; i++)
        *v = verdict_of_row(d->keyspaces[i].health);
    v->level = d->rows[0].level;
    v->since_ms = v->level == HEALTH_OK ? -1 : fact_number(worst, "since_ms");
    health_summarize_cluster(d->rows, d->n_keyspaces, fact_text(worst, "summary"), v->summary);
    /* Version 0.3.0 and older report no causes. */
    if (fact_find(worst, "cause").len > 0) headline_append(d, &text);
    COPY_TEXT(d->headline, text.len > 0 ? buf_bytes(&text) : bytes_of_str(v->summary));
    d->has_failure = text.len > 0 || (v->level != HEALTH_OK && !is_by_config);
    /* "No action is required" does not belong under a failure. */
    if (text.len > 0 && is_by_config && d->rows[0].cause[0] == 0) replace_advice(d, "");
    buf_free(&text);
}

/* Version 0.1.0 has no KEYSPACE HEALTH, so only missing leaders and unreachable servers count. */
static void judge_by_leaders(struct diagnosis *d)
{
    int64_t shard = -1, n_leaderless = 0;
    bool is_complete = true;

    for (struct bytes replica, rest = buf_bytes(&d->replicas); fact_pop(&rest, &replica);) {
        n_leaderless += (fact_number(replica, "shard") != shard) -
                        fact_is(replica, "role", "leader");
        shard = fact_number(replica, "shard");
    }
    for (uint32_t i = 0; i < d->n_servers; i++)
        is_complete = is_complete && d->servers[i].is_reachable;
    d->verdict.level = n_leaderless > 0 ? HEALTH_UNWRITABLE
                       : is_complete    ? HEALTH_OK
                                        : HEALTH_AT_RISK;
    d->verdict.since_ms = -1;
    d->has_failure = d->verdict.level != HEALTH_OK;
    snprintf(d->headline, sizeof d->headline, "%severy shard has a leader%s",
             n_leaderless > 0 ? "not " : "",
             d->verdict.level == HEALTH_AT_RISK ? ", but a server is unreachable" : "");
    COPY_TEXT(d->verdict.summary, bytes_of_str(d->headline));
    replace_advice(d, "upgrade the queried server: its version does not report how many more "
                      "servers may fail");
}

/* Returns whether the remedy of `p` helps more than the advice of the keyspaces. A restart does not
 * help an empty server, and deleting keys does not free client buffers. A keyspace that is not
 * writable needs more than the replacement of an empty server. */
static bool has_better_advice(const struct problem *p, const struct verdict *v)
{
    return (p->code == PROBLEM_server_empty && v->level != HEALTH_UNWRITABLE) ||
           (p->fills_memory && glob_match(BYTES_OF("*--memory*"), bytes_of_str(v->help)));
}

void diagnosis_put_in_headline(struct diagnosis *d, const struct problem *p)
{
    const char *help = d->verdict.help;
    char other[sizeof d->headline];

    memcpy(other, d->headline, sizeof other);
    snprintf(d->headline, sizeof d->headline, "%.*s%s%.*s", (int)p->remedy_at - 2, p->text,
             d->has_failure ? "; also, " : "", d->has_failure ? HEALTH_SUMMARY_MAX / 2 : 0, other);
    if (!d->has_failure || help[0] == 0 ||
        glob_match(BYTES_OF("*no action is required*"), bytes_of_str(help)))
        replace_advice(d, p->text + p->remedy_at);
    d->has_failure = true;
}

static void sort_by_severity(struct diagnosis *d)
{
    const struct problem *all = (const void *)d->problem_array.at;
    struct buf sorted = buf_new(d->problem_array.mem);

    for (int pass = 0; pass < 3; pass++)
        for (uint32_t i = 0; i < d->n_problems; i++)
            if (pass == (all[i].is_error ? 0 : 1 + all[i].is_note))
                buf_put(&sorted, &all[i], sizeof all[i]);
    buf_free(&d->problem_array);
    d->problem_array = sorted;
    d->problems = (const void *)sorted.at;
}

void diagnosis_run(struct diagnosis *d)
{
    problem_rules_evaluate(d);
    sort_by_severity(d);
    if (d->n_keyspaces > 0)
        judge_by_health(d);
    else
        judge_by_leaders(d);
    for (uint32_t i = 0; i < d->n_problems; i++) {
        if (!has_better_advice(&d->problems[i], &d->verdict)) continue;
        replace_advice(d, d->problems[i].text + d->problems[i].remedy_at);
        break;
    }
    /* A partitioned server is running, so a command that starts it would fail. */
    if (d->counts[PROBLEM_server_partitioned] > 0 && d->n_keyspaces > 0 &&
        strcmp(d->rows[0].cause, HEALTH_CAUSE_UNREACHABLE) == 0)
        d->verdict.command.len = 0;
    const struct problem *lost = diagnosis_find(d, PROBLEM_writes_lost, BYTES_OF(""));
    if (lost == NULL) return;
    diagnosis_put_in_headline(d, lost);
    if (d->verdict.level == HEALTH_OK) d->verdict.level = HEALTH_AT_RISK;
}

const struct problem *diagnosis_find(const struct diagnosis *d, enum problem_code code,
                                     struct bytes name)
{
    for (uint32_t i = 0; i < d->n_problems; i++)
        if (d->problems[i].code == code &&
            (name.len == 0 || bytes_equal(d->problems[i].name, name)))
            return &d->problems[i];
    return NULL;
}

/* ---- JSON ---- */

static void put_problem(const struct problem *p, struct buf *out)
{
    json_open(out, NULL, '{');
    json_add_str(out, "code", problem_types[p->code].code);
    json_add_str(out, "severity", p->is_error ? "error" : p->is_note ? "info" : "warning");
    json_add_text(out, "kind", p->kind);
    json_add_text(out, "subject", p->name);
    json_add_str(out, "text", p->text);
    json_add_str(out, "remedy", p->text + p->remedy_at);
    json_close(out, '}');
}

static void put_job(struct bytes job, struct buf *out)
{
    const int64_t time_ms = fact_number(job, "time_ms"),
                  verified_ms = fact_number(job, "verified_ms");

    json_open(out, NULL, '{');
    json_add_text(out, "name", fact_text(job, "name"));
    json_add_text(out, "kind", fact_text(job, "kind"));
    json_add_text(out, "state", fact_text(job, "state"));
    json_add_int_or_null(out, "time_ms", time_ms > 0, time_ms);
    json_add_int_or_null(out, "lag_ms", time_ms > 0, fact_number(job, "lag_ms"));
    json_add_int(out, "report_age_ms", fact_number(job, "report_age_ms"));
    json_add_int(out, "retain_from_ms", fact_number(job, "retain_from_ms"));
    json_add_text_or_null(out, "problem", fact_text(job, "problem"));
    json_add_text_or_null(out, "warning", fact_text(job, "warning"));
    json_add_text_or_null(out, "except", fact_text(job, "except"));
    json_add_int_or_null(out, "verified_ms", verified_ms > 0, verified_ms);
    json_add_bool(out, "verification_overdue", fact_number(job, "verification_overdue") == 1);
    json_close(out, '}');
}

void diagnosis_put_json(const struct diagnosis *d, struct buf *out)
{
    json_open(out, "problems", '[');
    for (uint32_t i = 0; i < d->n_problems && i < PROBLEMS_LISTED_MAX; i++)
        put_problem(&d->problems[i], out);
    json_close(out, ']');
    setting_differences_put_json(d->servers, d->n_servers, out);
    json_open(out, "backups", '[');
    FOR_EACH_FACT (job, buf_bytes(&d->jobs))
        put_job(job, out);
    json_close(out, ']');
}
