/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the problems of problem.def: those of servers and jobs, as opposed to the health of
 * keyspaces (health.h).
 *
 * The caller adds facts, calls diagnosis_run(), and reads the problems. A server does so for
 * /api/status and /metrics. `sennit status` does so with the replies to INFO and BACKUP LIST, which
 * also covers older and partitioned servers. */
#pragma once

#include "admin/health/health_summary.h"

enum problem_code {
#define PROBLEM(code, ...) PROBLEM_##code,
#include "admin/health/problem.def"
    PROBLEM_CODES
};

struct problem_type {
    const char *code, *subject, *text, *remedy;
    bool is_error, is_local;
};
extern const struct problem_type problem_types[PROBLEM_CODES];

struct problem {
    enum problem_code code;
    bool is_error;
    bool fills_memory;       /* The problem explains why the server is at its memory limit. */
    struct bytes kind, name; /* The subject, such as "backup" and "daily". */
    /* The text, then "; ", then the remedy, which starts at the offset `remedy_at`. */
    char text[HEALTH_SUMMARY_MAX];
    uint32_t remedy_at;
};

/* The INFO fields that the rules read. */
#define DIAGNOSIS_CERTIFICATE_FIELDS(X, file)                                                      \
    X(tls_##file##_expiry_timestamp_seconds) X(tls_##file##_renewal_timestamp_seconds)
/* clang-format off */
#define DIAGNOSIS_FIELDS(X) \
    X(empty_servers) X(rollback_files) X(rollback_unreadable_shards) X(shared_settings) \
    X(mem_clients_normal) X(maxmemory_clients) X(memory_limit) X(maxmemory) \
    X(cluster_secret_fingerprint) X(cluster_secret_second_fingerprint) \
    X(audit_error) X(audit_lines_lost) \
    X(tls_reload_error) X(password_reload_error) X(cluster_secret_reload_error) \
    X(jobs_reload_error) X(backup_to_fingerprint) X(mirror_from_fingerprint) \
    X(backup_to_unshared) X(wal_retained_bytes) X(wal_retained_limit_bytes) X(former_replicas) \
    DIAGNOSIS_CERTIFICATE_FIELDS(X, certificate) DIAGNOSIS_CERTIFICATE_FIELDS(X, authority) \
    DIAGNOSIS_CERTIFICATE_FIELDS(X, peer_certificate) \
    DIAGNOSIS_CERTIFICATE_FIELDS(X, peer_authority)
/* clang-format on */

struct diagnosis_server {
    struct bytes name;
    bool is_reachable;
    struct buf info; /* Storage for the fields. Empty if the server's INFO is unknown. */
#define DECLARE_FIELD(field) struct bytes field;
    DIAGNOSIS_FIELDS(DECLARE_FIELD)
#undef DECLARE_FIELD
};

/* A row of BACKUP LIST, or a keyspace of the kind "mirror". */
struct diagnosis_job {
    struct bytes kind, name, problem, warning, exception;
    bool is_stopped, is_unverified;
    int64_t report_age_ms, lag_ms, retain_from_ms;
};

struct diagnosis {
    struct wall_time now;
    /* Returns the name of a shard's keyspace, or an empty text if the shard no longer exists. */
    struct bytes (*keyspace_of_shard)(const void *ctx, int64_t shard);
    const void *ctx;
    struct buf server_array, job_array, problem_array;
    /* diagnosis_run() sets these. Errors precede warnings in `problems`. */
    const struct diagnosis_server *servers;
    const struct diagnosis_job *jobs;
    const struct problem *problems;
    uint32_t n_servers, n_jobs, n_problems;
};

/* Returns a diagnosis without facts. The caller sets `keyspace_of_shard` and `ctx`. */
struct diagnosis diagnosis_new(struct mem *mem, struct wall_time now);
void diagnosis_free(struct diagnosis *d);
/* Adds a server. `info` has lines of the form "field:value", and is copied. */
void diagnosis_add_server(struct diagnosis *d, struct bytes name, bool is_reachable,
                          struct bytes info);
/* Adds a job, whose texts must outlive `d`. */
void diagnosis_add_job(struct diagnosis *d, const struct diagnosis_job *job);
/* Evaluates all rules. */
void diagnosis_run(struct diagnosis *d);
/* Returns the first problem with `code` whose subject is `name`, or NULL. An empty name matches any
 * subject. */
const struct problem *diagnosis_find(const struct diagnosis *d, enum problem_code code,
                                     struct bytes name);
/* Returns the remedy that replaces `advice`, the advice of a keyspace, or NULL if there is none. */
const char *diagnosis_find_better_advice(const struct diagnosis *d, enum health_level level,
                                         const char *advice);
/* Appends `p` as a JSON object. */
void problem_put_json(const struct problem *p, struct buf *out);
