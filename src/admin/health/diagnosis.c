/* SPDX-License-Identifier: Apache-2.0 */
/* Has the rule for each row of problem.def. See diagnosis.h. */
#include "admin/health/diagnosis.h"

#include <stdio.h>
#include <string.h>

#include "admin/health/name_list.h"
#include "base/json.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/utf8.h"
#include "meta/registration/registration.h"

enum {
    RETENTION_WARN_PERCENT = 75,
    /* A server of version 0.3.0 does not report when the renewal of a certificate is overdue. */
    DEFAULT_RENEWAL_S = 14 * 24 * 3600,
    DAY_MS = 24 * 3600 * 1000,
    REMEDY_MAX = 400,
    DETAILS_MAX = 3,
    DETAIL_TEXT_MAX = 320,
};

enum { IS_WARNING = false, IS_ERROR = true, IS_CLUSTER = false, IS_LOCAL = true };
const struct problem_type problem_types[PROBLEM_CODES] = {
#define PROBLEM(code, severity, subject, scope, text, remedy)                                      \
    {#code, subject, text, remedy, IS_##severity, IS_##scope},
#include "admin/health/problem.def"
};

/* ---- facts ---- */

struct diagnosis diagnosis_new(struct mem *mem, struct wall_time now)
{
    return (struct diagnosis){.now = now,
                              .server_array = buf_new(mem),
                              .job_array = buf_new(mem),
                              .problem_array = buf_new(mem)};
}

void diagnosis_free(struct diagnosis *d)
{
    struct diagnosis_server *servers = (void *)d->server_array.at;

    for (uint32_t i = 0; i < d->n_servers; i++)
        buf_free(&servers[i].info);
    buf_free(&d->server_array);
    buf_free(&d->job_array);
    buf_free(&d->problem_array);
}

/* Returns the text before the first `delimiter`, and removes both from `*rest`. */
static struct bytes pop_item(struct bytes *rest, char delimiter)
{
    const uint8_t *end = rest->len > 0 ? memchr(rest->at, delimiter, rest->len) : NULL;
    const struct bytes item = {rest->at, end != NULL ? (size_t)(end - rest->at) : rest->len};

    *rest = end != NULL ? (struct bytes){end + 1, rest->len - item.len - 1} : BYTES_OF("");
    return item;
}

void diagnosis_add_server(struct diagnosis *d, struct bytes name, bool is_reachable,
                          struct bytes info)
{
    struct diagnosis_server s = {
        .name = name, .is_reachable = is_reachable, .info = buf_new(d->server_array.mem)};

    buf_put(&s.info, info.at, info.len);
    for (info = buf_bytes(&s.info); info.len > 0;) {
        struct bytes line = pop_item(&info, '\n');
        const struct bytes key = pop_item(&line, ':');
#define READ_FIELD(field)                                                                          \
    if (bytes_equal(key, BYTES_OF(#field))) s.field = pop_item(&line, '\r');
        DIAGNOSIS_FIELDS(READ_FIELD)
    }
    buf_put(&d->server_array, &s, sizeof s);
    d->n_servers++;
}

void diagnosis_add_job(struct diagnosis *d, const struct diagnosis_job *job)
{
    buf_put(&d->job_array, job, sizeof *job);
    d->n_jobs++;
}

static uint64_t field_number(struct bytes field)
{
    int64_t v;

    return parse_i64(field, &v) && v > 0 ? (uint64_t)v : 0;
}

/* ---- texts ---- */

/* A text that a function can return. */
struct detail {
    char at[DETAIL_TEXT_MAX];
};
#define DETAIL(detail) bytes_of_str((detail).at)

static struct detail format_count(uint64_t n, const char *noun)
{
    struct detail text;

    snprintf(text.at, sizeof text.at, "%llu%s%s", (unsigned long long)n, noun,
             n != 1 && noun[0] != 0 ? "s" : "");
    return text;
}

static struct detail format_size(uint64_t bytes)
{
    struct detail text;

    format_human_size(bytes, text.at);
    return text;
}

static struct detail format_job(const struct diagnosis_job *job)
{
    struct detail text;

    snprintf(text.at, sizeof text.at, "%.*s '%.*s'", (int)job->kind.len, (const char *)job->kind.at,
             (int)job->name.len, (const char *)job->name.at);
    return text;
}

/* Writes `template` with each $N replaced by values[N], and returns the length. The values come
 * from other servers and from jobs, so they are escaped. */
static size_t expand_template(const char *template, const struct bytes *values, char *out,
                              size_t out_bytes)
{
    size_t len = 0;

    for (const char *at = template; *at != 0 && len + 1 < out_bytes; at++) {
        if (*at != '$') {
            out[len++] = *at;
            continue;
        }
        struct bytes value = values[*++at - '0'];
        len += utf8_escape(&value, out + len, out_bytes - 1 - len);
    }
    out[len] = 0;
    return len;
}

/* Adds a problem, and returns it. The result is valid until the next call. */
static struct problem *add_problem(struct diagnosis *d, enum problem_code code, struct bytes name,
                                   const struct bytes values[DETAILS_MAX + 1])
{
    const struct problem_type *type = &problem_types[code];
    struct problem *p = (void *)buf_extend(&d->problem_array, sizeof *p);

    *p = (struct problem){.code = code,
                          .is_error = type->is_error,
                          .kind = bytes_of_str(type->subject),
                          .name = name};
    const size_t len = expand_template(type->text, values, p->text, sizeof p->text - REMEDY_MAX);
    memcpy(p->text + len, "; ", 2);
    p->remedy_at = (uint32_t)len + 2;
    expand_template(type->remedy, values, p->text + p->remedy_at, sizeof p->text - p->remedy_at);
    d->n_problems++;
    return p;
}

/* These macros add a problem with the details $1 to $3. */
#define ADD(d, code, name, ...)                                                                    \
    add_problem(d, PROBLEM_##code, name, (const struct bytes[DETAILS_MAX + 1]){name, __VA_ARGS__})
#define ADD_FOR_JOB(d, code, job, ...)                                                             \
    (add_problem(d, PROBLEM_##code, (job)->name,                                                   \
                 (const struct bytes[DETAILS_MAX + 1]){DETAIL(format_job(job)), __VA_ARGS__})      \
         ->kind = (job)->kind)

/* ---- rules for servers ---- */

/* An empty server accepts no clients, so only the member that it asks to join knows of it. */
static void check_empty(struct diagnosis *d, const struct diagnosis_server *s)
{
    for (uint32_t i = 0; i < d->n_servers && !s->is_reachable; i++) {
        for (struct bytes names = d->servers[i].empty_servers; names.len > 0;) {
            if (!bytes_equal(pop_item(&names, ' '), s->name)) continue;
            ADD(d, server_empty, s->name, {0});
            return;
        }
    }
}

static void check_rollback(struct diagnosis *d, const struct diagnosis_server *s)
{
    const uint64_t n_files = field_number(s->rollback_files);
    struct name_list keyspaces = {.n = 0};

    if (s->rollback_unreadable_shards.len == 0) {
        if (n_files > 0) ADD(d, writes_discarded, s->name, DETAIL(format_count(n_files, " file")));
        return;
    }
    for (struct bytes shards = s->rollback_unreadable_shards; shards.len > 0;) {
        const struct bytes name = d->keyspace_of_shard(
            d->ctx, (int64_t)field_number(pop_item(&shards, ',')));
        bool is_new = name.len > 0;
        for (uint32_t i = 0; i < keyspaces.n && i < NAME_LIST_SHOWN; i++)
            is_new = is_new && !bytes_equal(keyspaces.shown[i], name);
        if (is_new) name_list_add(&keyspaces, name);
    }
    struct buf names = buf_new(d->problem_array.mem);
    if (keyspaces.n == 0) name_list_add(&keyspaces, BYTES_OF("a former shard"));
    name_list_append(&keyspaces, &names);
    ADD(d, writes_lost, s->name, buf_bytes(&names));
    buf_free(&names);
}

static void check_client_buffers(struct diagnosis *d, const struct diagnosis_server *s)
{
    const uint64_t used = field_number(s->mem_clients_normal),
                   limit = field_number(s->maxmemory_clients);
    /* Before version 0.4.0, memory_limit is called maxmemory. */
    const uint64_t memory = field_number(s->memory_limit.len > 0 ? s->memory_limit : s->maxmemory);
    const bool fills_memory = memory > 0 && used > memory / 2;

    if (fills_memory || (limit > 0 && used > limit / 2))
        ADD(d, client_buffers, s->name, DETAIL(format_size(used)))->fills_memory = fills_memory;
}

static void check_secret(struct diagnosis *d, const struct diagnosis_server *s)
{
    const struct bytes used = s->cluster_secret_fingerprint;
    struct bytes first = {0};
    struct detail others = {""};
    uint32_t n = 0;

    for (const struct diagnosis_server *by = d->servers;
         used.len > 0 && by < d->servers + d->n_servers; by++)
        if (by->cluster_secret_fingerprint.len > 0 &&
            !bytes_equal(used, by->cluster_secret_fingerprint) &&
            !bytes_equal(used, by->cluster_secret_second_fingerprint) && n++ == 0)
            first = by->name;
    if (n > 1) snprintf(others.at, sizeof others.at, " and %u more", n - 1);
    if (n > 0) ADD(d, secrets_differ, s->name, used, first, DETAIL(others));
}

static void check_certificate(struct diagnosis *d, const struct diagnosis_server *s,
                              const char *what, struct bytes expiry, struct bytes renewal)
{
    const int64_t expiry_s = (int64_t)min_u64(field_number(expiry), UINT64_C(1) << 40),
                  now_s = d->now.ms / 1000;
    const struct wall_time end = {expiry_s * 1000}, later = {end.ms + DAY_MS};
    char date[UTC_TEXT_MAX];

    if (expiry_s == 0 ||
        now_s < (renewal.len > 0 ? (int64_t)field_number(renewal) : expiry_s - DEFAULT_RENEWAL_S))
        return;
    ADD(d, certificate_expiring, s->name, bytes_of_str(what),
        bytes_of_str(now_s < expiry_s ? "expires" : "expired"),
        bytes_of_str(format_utc_time(end, later, date)))
        ->is_error = now_s >= expiry_s;
}

static void check_files(struct diagnosis *d, const struct diagnosis_server *s)
{
    const struct bytes errors[] = {s->tls_reload_error, s->password_reload_error,
                                   s->cluster_secret_reload_error, s->jobs_reload_error};

    for (size_t i = 0; i < sizeof errors / sizeof *errors; i++)
        if (errors[i].len > 0) ADD(d, reload_failed, s->name, errors[i]);
    if (s->audit_error.len > 0)
        ADD(d, audit_log_failing, s->name, s->audit_error, s->audit_lines_lost);
    if (field_number(s->backup_to_unshared) != 0) ADD(d, backup_directory_unshared, s->name, {0});
#define CHECK_CERTIFICATE(file, what)                                                              \
    check_certificate(d, s, what, s->tls_##file##_expiry_timestamp_seconds,                        \
                      s->tls_##file##_renewal_timestamp_seconds)
    CHECK_CERTIFICATE(certificate, "the certificate");
    CHECK_CERTIFICATE(authority, "a certificate authority");
    CHECK_CERTIFICATE(peer_certificate, "the peer certificate");
    CHECK_CERTIFICATE(peer_authority, "a peer certificate authority");
}

/* ---- rules for jobs ---- */

static bool is_mirror(const struct diagnosis_job *job)
{
    return bytes_equal(job->kind, BYTES_OF("mirror"));
}

/* Names the job that needs the oldest log. Mirrors and imports need none. */
static struct detail format_oldest_job(const struct diagnosis *d)
{
    const struct diagnosis_job *oldest = NULL;

    for (uint32_t i = 0; i < d->n_jobs; i++) {
        const struct diagnosis_job *job = &d->jobs[i];
        if (!is_mirror(job) && !bytes_equal(job->kind, BYTES_OF("import")) &&
            !bytes_equal(job->name, BYTES_OF(REGISTRATION_MIRROR_FROM)) &&
            (oldest == NULL || job->retain_from_ms < oldest->retain_from_ms))
            oldest = job;
    }
    return oldest != NULL ? format_job(oldest) : (struct detail){"a backup or a standby"};
}

static void check_retention(struct diagnosis *d, const struct diagnosis_server *s)
{
    const uint64_t bytes = field_number(s->wal_retained_bytes),
                   limit = field_number(s->wal_retained_limit_bytes),
                   n_moved = field_number(s->former_replicas);

    if (bytes > 0 && bytes >= limit / 100 * RETENTION_WARN_PERCENT)
        ADD(d, retention_near_limit, s->name, DETAIL(format_size(bytes)),
            DETAIL(format_oldest_job(d)), DETAIL(format_size(limit)))
            ->is_error = bytes >= limit;
    if (n_moved > 0)
        ADD(d, moved_logs_kept, s->name, DETAIL(format_count(n_moved, " moved replica")),
            DETAIL(format_oldest_job(d)));
}

static void check_job(struct diagnosis *d, const struct diagnosis_job *job)
{
    const bool has_failed = job->is_stopped || job->problem.len > 0;
    char time[UTC_TEXT_MAX];
    const struct bytes since = bytes_of_str(
        format_utc_time((struct wall_time){d->now.ms - job->report_age_ms}, d->now, time));

    if (job->is_stopped && is_mirror(job))
        ADD_FOR_JOB(d, mirror_stopped, job, since);
    else if (job->is_stopped)
        ADD_FOR_JOB(d, job_stopped, job, since,
                    bytes_of_str(job->problem.len > 0 ? "; its last problem: " : ""), job->problem);
    else if (has_failed)
        ADD_FOR_JOB(d, job_failing, job, job->problem);
    else if (job->lag_ms > REGISTRATION_LAG_WARN_MS)
        ADD_FOR_JOB(d, job_behind, job, DETAIL(format_count((uint64_t)job->lag_ms / 1000, "")));
    if (job->warning.len > 0)
        ADD_FOR_JOB(d, job_warning, job, bytes_of_str(has_failed ? "warned earlier" : "warns"),
                    job->warning);
    if (job->exception.len > 0) ADD_FOR_JOB(d, job_incomplete, job, job->exception);
    if (job->is_unverified && !has_failed) ADD_FOR_JOB(d, job_unverified, job, {0});
}

static void check_job_settings(struct diagnosis *d)
{
    const struct diagnosis_server *first = NULL, *other_backup = NULL, *other_mirror = NULL;

    for (uint32_t i = 0; i < d->n_servers; i++) {
        const struct diagnosis_server *s = &d->servers[i];
        if (s->info.len == 0) continue;
        if (first == NULL) first = s;
        if (!bytes_equal(s->backup_to_fingerprint, first->backup_to_fingerprint)) other_backup = s;
        if (!bytes_equal(s->mirror_from_fingerprint, first->mirror_from_fingerprint))
            other_mirror = s;
    }
    if (other_backup != NULL)
        ADD(d, job_settings_differ, BYTES_OF(REGISTRATION_BACKUP_TO), first->name,
            other_backup->name);
    if (other_mirror != NULL)
        ADD(d, job_settings_differ, BYTES_OF(REGISTRATION_MIRROR_FROM), first->name,
            other_mirror->name);
}

/* ---- the result ---- */

static void move_errors_to_front(struct diagnosis *d)
{
    const struct problem *all = (const void *)d->problem_array.at;
    struct buf sorted = buf_new(d->problem_array.mem);

    for (int pass = 0; pass < 2; pass++)
        for (uint32_t i = 0; i < d->n_problems; i++)
            if (all[i].is_error == (pass == 0)) buf_put(&sorted, &all[i], sizeof all[i]);
    buf_free(&d->problem_array);
    d->problem_array = sorted;
}

void diagnosis_run(struct diagnosis *d)
{
    d->servers = (const void *)d->server_array.at;
    d->jobs = (const void *)d->job_array.at;
    for (uint32_t i = 0; i < d->n_jobs; i++)
        check_job(d, &d->jobs[i]);
    check_job_settings(d);
    for (uint32_t i = 0; i < d->n_servers; i++) {
        check_empty(d, &d->servers[i]);
        check_rollback(d, &d->servers[i]);
        check_client_buffers(d, &d->servers[i]);
        check_secret(d, &d->servers[i]);
        check_files(d, &d->servers[i]);
        check_retention(d, &d->servers[i]);
    }
    move_errors_to_front(d);
    d->problems = (const void *)d->problem_array.at;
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

/* A restart does not help an empty server, and deleting keys does not free client buffers. A
 * keyspace that is not writable needs more than the replacement of an empty server. */
const char *diagnosis_find_better_advice(const struct diagnosis *d, enum health_level level,
                                         const char *advice)
{
    for (uint32_t i = 0; i < d->n_problems; i++) {
        const struct problem *p = &d->problems[i];
        if ((p->code == PROBLEM_server_empty && level != HEALTH_UNWRITABLE) ||
            (p->fills_memory && glob_match(BYTES_OF("*--memory*"), bytes_of_str(advice))))
            return p->text + p->remedy_at;
    }
    return NULL;
}

void problem_put_json(const struct problem *p, struct buf *out)
{
    json_open(out, NULL, '{');
    json_add_str(out, "code", problem_types[p->code].code);
    json_add_str(out, "severity", p->is_error ? "error" : "warning");
    json_add_text(out, "kind", p->kind);
    json_add_text(out, "subject", p->name);
    json_add_str(out, "text", p->text);
    json_add_str(out, "remedy", p->text + p->remedy_at);
    json_close(out, '}');
}
