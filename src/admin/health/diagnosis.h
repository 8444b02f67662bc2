/* SPDX-License-Identifier: Apache-2.0 */
/* Diagnoses a cluster: finds the problems of problem.def, and reaches a verdict with a headline.
 *
 * The facts are the replies to SERVER LIST, INFO, KEYSPACE HEALTH, KEYSPACE INFO, SHARD LIST and
 * BACKUP LIST (facts.h). The caller adds facts, calls diagnosis_run(), and prints the result. A
 * server writes those replies for itself, for /api/status and /metrics. `sennit status` passes on
 * the replies that it receives, so the same rules also cover older and partitioned servers. */
#pragma once

#include "admin/health/facts.h"
#include "admin/health/health_summary.h"

enum { PROBLEMS_LISTED_MAX = 200 };

enum problem_code {
#define PROBLEM(code, ...) PROBLEM_##code,
#include "admin/health/problem.def"
    PROBLEM_CODES
};

struct problem_type {
    const char *code, *subject, *text, *remedy;
    bool is_error, is_note, is_client_only;
};
extern const struct problem_type problem_types[PROBLEM_CODES];

struct problem {
    enum problem_code code;
    bool is_error, is_note;  /* A problem that is neither is a warning. */
    bool fills_memory;       /* The problem explains why the server is at its memory limit. */
    bool is_in_tables;       /* The headline and the tables already show the problem. */
    struct bytes kind, name; /* The subject, such as "backup" and "daily". */
    /* The text, then "; ", then the remedy, which starts at the offset `remedy_at`. */
    char text[2 * HEALTH_SUMMARY_MAX];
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
    X(cluster_feature_level) X(supported_feature_level) X(max_feature_level) \
    X(audit_error) X(audit_lines_lost) \
    X(tls_reload_error) X(password_reload_error) X(cluster_secret_reload_error) \
    X(jobs_reload_error) X(backup_to_fingerprint) X(mirror_from_fingerprint) \
    X(backup_to_unshared) X(wal_retained_bytes) X(wal_retained_limit_bytes) X(former_replicas) \
    DIAGNOSIS_CERTIFICATE_FIELDS(X, certificate) DIAGNOSIS_CERTIFICATE_FIELDS(X, authority) \
    DIAGNOSIS_CERTIFICATE_FIELDS(X, peer_certificate) \
    DIAGNOSIS_CERTIFICATE_FIELDS(X, peer_authority)
/* clang-format on */

struct diagnosis_server {
    struct buf storage;
    struct bytes row, name, region; /* `row` is from SERVER LIST. */
    bool is_reachable;
    bool has_info; /* If the server is unreachable, it has replied to the client directly. */
#define DECLARE_FIELD(field) struct bytes field;
    DIAGNOSIS_FIELDS(DECLARE_FIELD)
#undef DECLARE_FIELD
};

struct diagnosis_keyspace {
    struct buf storage;
    struct bytes health, info; /* The rows from KEYSPACE HEALTH and KEYSPACE INFO. */
};

/* The health of a keyspace or of the whole cluster, and what to do about it. */
struct verdict {
    enum health_level level;
    int64_t since_ms; /* When this level began, or -1. */
    char summary[HEALTH_SUMMARY_MAX], help[HEALTH_SUMMARY_MAX];
    /* The shell command that helps, or empty, and a line for each further server to start. */
    struct bytes command, more_commands;
};

struct diagnosis {
    /* The caller sets these facts. */
    struct wall_time now;
    struct bytes queried; /* The name of the server whose view this is. */
    /* Returns the name of a shard's keyspace, or an empty text if the shard no longer exists. */
    struct bytes (*keyspace_of_shard)(const void *ctx, int64_t shard);
    const void *ctx;
    struct buf jobs; /* The reply to BACKUP LIST. */
    bool has_unlisted_jobs;
    /* Rows of SHARD LIST, without the array's header. A healthy shard may be omitted. */
    struct buf replicas;

    struct buf server_array, keyspace_array, row_array, problem_array;
    const struct diagnosis_server *servers;
    /* `rows[i]` is the parsed form of `keyspaces[i].health`. */
    const struct diagnosis_keyspace *keyspaces;
    const struct health_row *rows;
    uint32_t n_servers, n_keyspaces;

    /* diagnosis_run() sets the remaining fields. `problems` has the errors, then the warnings, then
     * the notes, and at most PROBLEMS_LISTED_MAX of each code. */
    const struct problem *problems;
    uint32_t n_problems, counts[PROBLEM_CODES];
    struct verdict verdict;
    char headline[HEALTH_SUMMARY_MAX]; /* See headline.h. */
    bool has_failure;                  /* The headline reports a failure. */
    bool is_help_from_table;           /* `verdict.help` still lacks the connection options. */
};

/* ---- diagnosis.c ---- */
/* Returns a diagnosis without facts. */
struct diagnosis diagnosis_new(struct mem *mem, struct wall_time now);
void diagnosis_free(struct diagnosis *d);
/* Adds a copy of a server's facts. `info` has lines of the form "field:value", or is empty. */
void diagnosis_add_server(struct diagnosis *d, struct bytes row, bool is_reachable,
                          struct bytes info);
/* Adds a copy of a keyspace's facts. Call this in the order of KEYSPACE HEALTH. */
void diagnosis_add_keyspace(struct diagnosis *d, struct bytes health, struct bytes info);
/* Evaluates all rules, and sets the verdict and the headline. */
void diagnosis_run(struct diagnosis *d);
/* Returns the first problem with `code` whose subject is `name`, or NULL. An empty name matches any
 * subject. */
const struct problem *diagnosis_find(const struct diagnosis *d, enum problem_code code,
                                     struct bytes name);
/* Starts the headline with `p`. Another failure stays in the headline, and keeps its advice. */
void diagnosis_put_in_headline(struct diagnosis *d, const struct problem *p);
/* Returns the verdict in a row of KEYSPACE HEALTH. */
struct verdict verdict_of_row(struct bytes health);
/* Appends the fields "problems", "differing_settings" and "backups" to a JSON object. */
void diagnosis_put_json(const struct diagnosis *d, struct buf *out);

/* ---- problem_rules.c ---- */
/* Appends the problems in the facts to `problem_array`, and counts them. */
void problem_rules_evaluate(struct diagnosis *d);
