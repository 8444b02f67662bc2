/* SPDX-License-Identifier: Apache-2.0 */
/* Has the rule for each row of problem.def. See diagnosis.h. */
#include <stdio.h>
#include <string.h>

#include "admin/health/diagnosis.h"
#include "admin/health/name_list.h"
#include "admin/health/threshold.h"
#include "base/glob/glob.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/utf8.h"
#include "route/stats/report.h"

enum {
    /* A server of version 0.3.0 does not report when the renewal of a certificate is overdue. */
    DEFAULT_RENEWAL_S = 14 * 24 * 3600,
    DAY_MS = 24 * 3600 * 1000,
    DETAILS_MAX = 6,
    DETAIL_TEXT_MAX = 320,
};

enum { IS_NOTE = 1, IS_WARNING = 2, IS_ERROR = 4, IS_SERVER = false, IS_CLIENT = true };
const struct problem_type problem_types[PROBLEM_CODES] = {
#define PROBLEM(code, severity, subject, observer, text, remedy)                                   \
    {#code,        subject, text, remedy, IS_##severity & IS_ERROR, IS_##severity & IS_NOTE,       \
     IS_##observer},
#include "admin/health/problem.def"
};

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

#define NUMBER(row, field) DETAIL(format_count((uint64_t)fact_number(row, field), ""))

static struct detail format_size(uint64_t bytes)
{
    struct detail text;

    format_human_size(bytes, text.at);
    return text;
}

static struct detail format_job(struct bytes kind, struct bytes name)
{
    struct detail text;

    snprintf(text.at, sizeof text.at, "%.*s '%.*s'", BYTES_ARGS(kind), BYTES_ARGS(name));
    return text;
}

static struct detail format_policy(struct bytes ack, struct bytes durability)
{
    struct detail text = {"its old policy"};

    if (ack.len > 0)
        snprintf(text.at, sizeof text.at, "ACK %.*s, DURABILITY %.*s", BYTES_ARGS(ack),
                 BYTES_ARGS(durability));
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
                          .is_note = type->is_note,
                          .kind = bytes_of_str(type->subject),
                          .name = name};
    const size_t len = expand_template(type->text, values, p->text, HEALTH_SUMMARY_MAX);
    memcpy(p->text + len, "; ", 2);
    p->remedy_at = (uint32_t)len + 2;
    expand_template(type->remedy, values, p->text + p->remedy_at, sizeof p->text - p->remedy_at);
    d->problems = (const void *)d->problem_array.at;
    if (++d->counts[code] <= PROBLEMS_LISTED_MAX) d->n_problems++;
    d->problem_array.len = d->n_problems * sizeof *p;
    return p;
}

/* These macros add a problem with the details $1 to $6. */
#define ADD(d, code, name, ...)                                                                    \
    add_problem(d, PROBLEM_##code, name, (const struct bytes[DETAILS_MAX + 1]){name, __VA_ARGS__})
#define ADD_FOR_JOB(d, code, kind_, name, ...)                                                     \
    (add_problem(                                                                                  \
         d, PROBLEM_##code, name,                                                                  \
         (const struct bytes[DETAILS_MAX + 1]){DETAIL(format_job(kind_, name)), __VA_ARGS__})      \
         ->kind = kind_)

/* ---- rules for keyspaces ---- */

/* Returns whether the headline and the advice say all that matters about `cause`. */
static bool is_explained_by_headline(const char *cause)
{
    static const char *const patterns[] = {
        HEALTH_CAUSE_UNREACHABLE, HEALTH_CAUSE_MAXMEMORY, "server * " HEALTH_CAUSE_HUNG_DISK,
        "server * " HEALTH_CAUSE_FULL_DISK, "server * " HEALTH_CAUSE_NO_MEMORY};

    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++)
        if (glob_match(bytes_of_str(patterns[i]), bytes_of_str(cause))) return true;
    return false;
}

/* Adds one problem for all keyspaces that have the same health as keyspace `i`. */
static void check_health(struct diagnosis *d, uint32_t i)
{
    const struct health_row *row = &d->rows[i];
    const struct bytes health = d->keyspaces[i].health, name = bytes_of_str(row->name);
    char text[HEALTH_SUMMARY_MAX];

    if (row->cause_hash == 0 || health_is_limited_by_config(row)) return;
    for (uint32_t earlier = 0; earlier < i; earlier++)
        if (health_is_same(&d->rows[earlier], row)) return;
    health_describe_problem(row, d->n_keyspaces - i, fact_text(health, "summary"), text);
    struct problem *p =
        row->level == HEALTH_UNWRITABLE
            ? ADD(d, keyspace_unwritable, name, bytes_of_str(text), fact_text(health, "help"))
            : ADD(d, keyspace_degraded, name, bytes_of_str(text), fact_text(health, "help"));
    p->is_in_tables = is_explained_by_headline(row->cause);
}

static void check_regions(struct diagnosis *d, uint32_t i)
{
    const struct bytes health = d->keyspaces[i].health, keyspace = bytes_of_str(d->rows[i].name);
    const int64_t n_misplaced = fact_number(health, "misplaced_shards");
    struct bytes majority = {0};
    uint32_t n_regions = 0;

    FOR_EACH_FACT (region, fact_find(health, "regions")) {
        const struct bytes name = fact_is(region, "name", "") ? BYTES_OF("(no region)")
                                                              : fact_text(region, "name");
        /* Version 0.3.0 lacks if_lost_normally. */
        const char *loss = fact_is(region, "if_lost_normally", "") ? "if_lost" : "if_lost_normally";
        n_regions++;
        if (fact_is(region, loss, "needs-recover") && majority.len == 0) majority = name;
        if (fact_number(region, "replicas_missing") > 0)
            ADD(d, region_replicas_missing, keyspace, NUMBER(region, "replicas_missing"),
                NUMBER(region, "replicas_wanted"), name);
    }
    if (n_regions > 1 && majority.len > 0 && bytes_equal(keyspace, BYTES_OF(HEALTH_META_NAME)))
        ADD(d, region_has_majority, majority, {0});
    if (n_misplaced > 0)
        ADD(d, replicas_misplaced, keyspace, DETAIL(format_count((uint64_t)n_misplaced, " shard")));
}

/* ---- rules for replicas ---- */

/* Returns the index of the keyspace of a SHARD LIST row, or d->n_keyspaces. */
static uint32_t find_keyspace(const struct diagnosis *d, struct bytes replica)
{
    const struct bytes name = fact_text(replica, "keyspace");
    uint32_t i = 0;

    while (i < d->n_keyspaces && !bytes_equal(bytes_of_str(d->rows[i].name), name))
        i++;
    return i;
}

/* Returns the index of a server, or d->n_servers. */
static uint32_t find_server(const struct diagnosis *d, struct bytes name)
{
    uint32_t i = 0;

    while (i < d->n_servers && !bytes_equal(d->servers[i].name, name))
        i++;
    return i;
}

/* Names the server that executes most of the shard's commands, because HOTKEYS measures one server. */
static void check_hot_shard(struct diagnosis *d, uint32_t i)
{
    const struct bytes health = d->keyspaces[i].health;

    if (fact_number(health, "hot_shard") < 0) return;
    const uint32_t server = find_server(d, fact_text(health, "hot_shard_server"));
    if (server < d->n_servers)
        ADD(d, hot_shard, fact_text(health, "name"), NUMBER(health, "hot_shard"),
            NUMBER(health, "hot_shard_percent"), NUMBER(health, "hot_shard_commands_per_sec"),
            d->servers[server].name, fact_text(d->servers[server].row, "client"));
}

/* Adds the problem or the lag of a replica on a reachable server. check_health() covers the
 * problems of replicas that execute writes, unless their keyspace never tolerates a failure, or
 * has no leader and reports unreachable replicas instead. */
static void check_replica(struct diagnosis *d, struct bytes replica)
{
    const struct bytes problem = fact_text(replica, "trouble"), name = fact_text(replica, "name");
    const bool is_lagging = fact_number(replica, "lag") >= THRESHOLD_replica_lag_entries;

    if (problem.len == 0 && !is_lagging) return;
    const uint32_t server = find_server(d, name), k = find_keyspace(d, replica);
    const bool is_leader = fact_is(replica, "role", "leader");
    const bool is_leaderless = fact_is(replica, "role", "site") ||
                               fact_is(replica, "role", "acceptor");
    const bool is_covered =
        k < d->n_keyspaces && !health_is_limited_by_config(&d->rows[k]) &&
        (is_leader || (is_leaderless && strcmp(d->rows[k].cause, HEALTH_CAUSE_UNREACHABLE) != 0));

    if (server == d->n_servers || !d->servers[server].is_reachable) return;
    if (problem.len > 0 && !is_covered)
        ADD(d, replica_impaired, name, NUMBER(replica, "shard"), fact_text(replica, "keyspace"),
            problem)
            ->is_in_tables = bytes_equal_str(problem, REFUSAL_DISK_HUNG);
    else if (is_lagging && !is_leader)
        ADD(d, replica_lagging, name, NUMBER(replica, "shard"), fact_text(replica, "keyspace"),
            NUMBER(replica, "lag"));
}

/* Compares a shard's ACK and DURABILITY with its keyspace's, which differ during KEYSPACE ALTER.
 * The field "ack" is empty on a server without a replica, and absent in MODE multi and paxos. */
static void check_policy(struct diagnosis *d, struct bytes replica)
{
    if (fact_number(replica, "settled") == 1 || fact_find(replica, "ack").len == 0) return;
    const uint32_t k = find_keyspace(d, replica);

    if (k == d->n_keyspaces || d->keyspaces[k].info.len == 0) return;
    const struct bytes info = d->keyspaces[k].info;
    const struct detail used = format_policy(fact_text(replica, "ack"),
                                             fact_text(replica, "durability"));
    const struct detail wanted = fact_is(info, "mode", "primary")
                                     ? format_policy(fact_text(info, "ack"),
                                                     fact_text(info, "durability"))
                                     : format_policy(BYTES_OF("majority"), BYTES_OF("fsync"));
    if (strcmp(used.at, wanted.at) != 0)
        ADD(d, policy_pending, fact_text(replica, "keyspace"), NUMBER(replica, "shard"),
            DETAIL(used), fact_is(replica, "ack", "") ? BYTES_OF("the new one") : DETAIL(wanted));
}

static void check_tombstones(struct diagnosis *d, struct bytes replica)
{
    const int64_t age_ms = fact_number(replica, "to-forget-ms");
    const struct bytes keyspace = fact_text(replica, "keyspace");

    if (age_ms >= THRESHOLD_tombstone_age_ms &&
        diagnosis_find(d, PROBLEM_tombstones_kept, keyspace) == NULL)
        ADD(d, tombstones_kept, keyspace, DETAIL(format_count((uint64_t)age_ms / 60000, " minute")),
            fact_is(replica, "waits-for", "") ? BYTES_OF("each server")
                                              : fact_text(replica, "waits-for"));
}

/* The rows of a shard are consecutive. */
static void check_replicas(struct diagnosis *d)
{
    int64_t shard = -1;

    for (struct bytes replica, rest = buf_bytes(&d->replicas); fact_pop(&rest, &replica);) {
        if (fact_number(replica, "shard") != shard) check_policy(d, replica);
        shard = fact_number(replica, "shard");
        check_replica(d, replica);
        check_tombstones(d, replica);
    }
}

/* ---- rules for servers ---- */

/* An empty server accepts no clients, so only the member that it asks to join knows of it. */
static bool is_empty(const struct diagnosis *d, const struct diagnosis_server *s)
{
    for (uint32_t i = 0; i < d->n_servers; i++)
        for (struct bytes names = d->servers[i].empty_servers; names.len > 0;)
            if (bytes_equal(pop_item(&names, ' '), s->name)) return true;
    return false;
}

static void explain_unreachable(struct diagnosis *d, const struct diagnosis_server *s)
{
    const struct bytes tls = fact_text(s->row, "tls-error"), address = fact_text(s->row, "client");

    if (tls.len > 0)
        ADD(d, tls_failure, s->name, tls);
    else if (is_empty(d, s))
        ADD(d, server_empty, s->name, {0});
    else if (s->has_info)
        ADD(d, server_partitioned, s->name, address);
    else
        ADD(d, server_unreachable, s->name, address)->is_in_tables = true;
}

static void check_membership(struct diagnosis *d, const struct diagnosis_server *s)
{
    struct bytes clock = fact_text(s->row, "trouble"); /* Advice follows after a colon. */

    if (!s->is_reachable) explain_unreachable(d, s);
    if (fact_is(s->row, "state", "draining") || fact_is(s->row, "state", "leaving"))
        ADD(d, server_draining, s->name, fact_text(s->row, "state"),
            DETAIL(format_count((uint64_t)fact_number(s->row, "to-go"), " shard")));
    if (clock.len > 0) ADD(d, clock_wrong, s->name, pop_item(&clock, ':'));
}

/* Both ends report a broken link, so only the server that is listed first gets the problem. */
static void check_links(struct diagnosis *d, const struct diagnosis_server *s)
{
    FOR_EACH_FACT (link, fact_find(s->row, "broken-links")) {
        const struct diagnosis_server *to = &d->servers[find_server(d, fact_text(link, "to"))];
        const struct bytes tls = fact_text(link, "tls-error");
        if (to > s && to < d->servers + d->n_servers)
            ADD(d, link_broken, s->name, fact_text(s->row, "peer"), to->name,
                fact_text(to->row, "peer"), fact_text(link, "relay"),
                bytes_of_str(tls.len > 0 ? ", because " : ""), tls);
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
        bytes_of_str(timestamp_format_time(end, later, date)))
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

/* Adds one problem for the servers on which max-feature-level prevents a higher level or, with
 * `is_ignored`, for those on which the setting is below the cluster's level. */
static void check_feature_limits(struct diagnosis *d, bool is_ignored)
{
    const struct bytes setting = BYTES_OF("max-feature-level");
    const struct diagnosis_server *last = NULL;
    struct name_list servers = {.n = 0};
    uint64_t level = 0;

    for (uint32_t i = 0; i < d->n_servers; i++)
        level = max_u64(level, field_number(d->servers[i].cluster_feature_level));
    for (const struct diagnosis_server *s = d->servers; s < d->servers + d->n_servers; s++) {
        const uint64_t limit = field_number(s->max_feature_level);
        if (limit >= field_number(s->supported_feature_level) || (limit < level) != is_ignored)
            continue;
        name_list_add(&servers, s->name);
        last = s;
    }
    if (last == NULL) return;
    struct buf names = buf_new(d->problem_array.mem);
    name_list_append(&servers, &names);
    if (is_ignored)
        ADD(d, feature_limit_ignored, setting, last->max_feature_level, buf_bytes(&names),
            DETAIL(format_count(level, "")));
    else
        ADD(d, upgrade_not_final, setting, last->max_feature_level, buf_bytes(&names),
            last->supported_feature_level);
    buf_free(&names);
}

/* ---- rules for jobs ---- */

/* Names the job that needs the oldest log. Mirrors and imports need none. */
static struct detail format_oldest_job(const struct diagnosis *d)
{
    struct bytes oldest = {0};

    FOR_EACH_FACT (job, buf_bytes(&d->jobs))
        if (!fact_is(job, "kind", "import") && !fact_is(job, "name", REGISTRATION_MIRROR_FROM) &&
            (oldest.len == 0 ||
             fact_number(job, "retain_from_ms") < fact_number(oldest, "retain_from_ms")))
            oldest = job;
    return oldest.len > 0 ? format_job(fact_text(oldest, "kind"), fact_text(oldest, "name"))
                          : (struct detail){"a backup or a standby"};
}

static void check_retention(struct diagnosis *d, const struct diagnosis_server *s)
{
    const uint64_t bytes = field_number(s->wal_retained_bytes),
                   limit = field_number(s->wal_retained_limit_bytes),
                   n_moved = field_number(s->former_replicas);

    if (bytes > 0 && bytes >= limit / 100 * THRESHOLD_retention_percent)
        ADD(d, retention_near_limit, s->name, DETAIL(format_size(bytes)),
            DETAIL(format_oldest_job(d)), DETAIL(format_size(limit)))
            ->is_error = bytes >= limit;
    if (n_moved > 0)
        ADD(d, moved_logs_kept, s->name, DETAIL(format_count(n_moved, " moved replica")),
            DETAIL(format_oldest_job(d)));
}

static struct detail format_time_ago(const struct diagnosis *d, int64_t age_ms)
{
    struct detail text;

    timestamp_format_time((struct wall_time){d->now.ms - age_ms}, d->now, text.at);
    return text;
}

static void check_job(struct diagnosis *d, struct bytes job)
{
    const struct bytes kind = fact_text(job, "kind"), name = fact_text(job, "name"),
                       problem = fact_text(job, "problem"), warning = fact_text(job, "warning");
    const bool is_stopped = fact_is(job, "state", "stopped");
    const bool has_failed = is_stopped || problem.len > 0;
    const int64_t lag_ms = fact_number(job, "lag_ms");

    if (is_stopped)
        ADD_FOR_JOB(d, job_stopped, kind, name,
                    DETAIL(format_time_ago(d, fact_number(job, "report_age_ms"))),
                    bytes_of_str(problem.len > 0 ? "; its last problem: " : ""), problem);
    else if (has_failed)
        ADD_FOR_JOB(d, job_failing, kind, name, problem);
    else if (lag_ms > THRESHOLD_job_lag_ms)
        ADD_FOR_JOB(d, job_behind, kind, name, DETAIL(format_count((uint64_t)lag_ms / 1000, "")));
    if (warning.len > 0)
        ADD_FOR_JOB(d, job_warning, kind, name,
                    bytes_of_str(has_failed ? "warned earlier" : "warns"), warning);
    if (!fact_is(job, "except", ""))
        ADD_FOR_JOB(d, job_incomplete, kind, name, fact_text(job, "except"));
    if (fact_number(job, "verification_overdue") == 1 && !has_failed)
        ADD_FOR_JOB(d, job_unverified, kind, name, {0});
}

static void check_mirror(struct diagnosis *d, struct bytes info)
{
    if (fact_number(info, "mirror_stopped") == 1)
        ADD_FOR_JOB(d, mirror_stopped, BYTES_OF("mirror"), fact_text(info, "name"),
                    DETAIL(format_time_ago(d, fact_number(info, "mirror_contact_ms"))));
}

static void check_job_settings(struct diagnosis *d)
{
    const struct diagnosis_server *first = NULL, *other_backup = NULL, *other_mirror = NULL;

    for (uint32_t i = 0; i < d->n_servers; i++) {
        const struct diagnosis_server *s = &d->servers[i];
        if (!s->has_info) continue;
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

void problem_rules_evaluate(struct diagnosis *d)
{
    for (uint32_t i = 0; i < d->n_keyspaces; i++)
        check_health(d, i);
    FOR_EACH_FACT (job, buf_bytes(&d->jobs))
        check_job(d, job);
    if (d->has_unlisted_jobs) ADD(d, jobs_unlisted, BYTES_OF("BACKUP LIST"), {0});
    check_job_settings(d);
    for (uint32_t i = 0; i < d->n_servers; i++) {
        check_membership(d, &d->servers[i]);
        check_links(d, &d->servers[i]);
        check_rollback(d, &d->servers[i]);
        check_client_buffers(d, &d->servers[i]);
        check_secret(d, &d->servers[i]);
        check_files(d, &d->servers[i]);
        check_retention(d, &d->servers[i]);
    }
    check_feature_limits(d, true);
    check_feature_limits(d, false);
    check_replicas(d);
    for (uint32_t i = 0; i < d->n_keyspaces; i++) {
        check_mirror(d, d->keyspaces[i].info);
        check_regions(d, i);
        check_hot_shard(d, i);
    }
}
