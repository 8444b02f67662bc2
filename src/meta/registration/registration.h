/* SPDX-License-Identifier: Apache-2.0 */
/* A registration records how far a continuous backup or a standby has read the change feed, so that
 * the servers retain their logs for it. BACKUP REPORT creates and updates registrations. An
 * import registers too, but only to appear in the status.
 *
 *    key "b/<name>": u8 version (1), blob name, u8 kind, u64 time_ms, u64 retain_from_ms,
 *                    u64 reported_ms, blob problem, blob warning, and from feature level 6
 *                    optionally u64 verified_ms, u64 verify_every_ms, u64 awaited_since_ms,
 *                    blob difference, blob exception
 *
 * These records are not part of struct meta. A change of struct meta makes servers route requests
 * again and invalidate the keys that clients track, and a report must not have that cost. */
#pragma once

#include "base/private_text.h"
#include "meta/meta.h"

enum {
    META_FEATURE_REGISTRATION = 5,
    META_FEATURE_VERIFICATION = 6, /* The options of BACKUP REPORT. */
    /* A verification is overdue after this many of its intervals. */
    REGISTRATION_OVERDUE_INTERVALS = 3,
    VERIFY_EVERY_DEFAULT_MS = 6 * 3600 * 1000,
    VERIFY_RATE_DEFAULT = 4 << 20, /* In bytes per second. */
    REGISTRATIONS_MAX = 16,
    /* An import is refused from this number of registrations on, to leave space for backups. */
    REGISTRATIONS_MAX_FOR_IMPORT = 12,
    REGISTRATION_LAG_WARN_MS = 60000,
    /* A job reports every 5 seconds, and counts as stopped after this time without a report. */
    REGISTRATION_STOPPED_MS = 20000,
};

/* The names of the jobs that the cluster runs itself (controller/retention/cluster_job.h). */
#define REGISTRATION_BACKUP_TO "backup-to"
#define REGISTRATION_MIRROR_FROM "mirror-from"

enum registration_kind { REGISTRATION_BACKUP = 1, REGISTRATION_STANDBY, REGISTRATION_IMPORT };

/* All times are Unix times in milliseconds. */
struct registration {
    struct meta_text name; /* Printable UTF-8. */
    enum registration_kind kind;
    int64_t time_ms;        /* The time of the job's newest cut, or 0 if it has none. */
    int64_t retain_from_ms; /* The job needs the log entries from this time on. */
    int64_t reported_ms;
    /* These texts have any bytes. A job may name keys in them, but must not quote values. */
    struct private_names_copy problem; /* Empty if the job works. */
    struct private_names_copy warning; /* A recent event that does not stop the job, or empty. */
    /* The writes before `time_ms` that the copy may lack, such as "writes at s3 after TIME". */
    struct private_names_copy exception;
    int64_t verified_ms; /* The start of the last verification that found no difference, or 0. */
    int64_t verify_every_ms; /* 0 if the job does not verify its copy. */
    /* When `verified_ms` or `verify_every_ms` last changed. */
    int64_t awaited_since_ms;
    /* What a verification has found. Only a successful verification clears this text. */
    struct private_names_copy difference;
};

struct registration_set {
    uint32_t n;
    struct registration at[REGISTRATIONS_MAX]; /* Sorted by name. */
};

/* Returns the registration with this name, or NULL. */
const struct registration *registration_find(const struct registration_set *set, struct bytes name);
/* Adds or replaces a registration. Returns false if the set is full. */
bool registration_put(struct registration_set *set, const struct registration *r);
/* Removes the registration with this name, if there is one. */
void registration_remove(struct registration_set *set, struct bytes name);
/* Returns the registration that needs the oldest log entries, or NULL if none needs any.
 * REGISTRATION_MIRROR_FROM and imports read from elsewhere, and so need none. */
const struct registration *registration_find_oldest(const struct registration_set *set);

/* Returns "backup", "standby" or "import". */
const char *registration_kind_name(const struct registration *r);
/* Returns whether the job has not reported for REGISTRATION_STOPPED_MS. */
bool registration_is_stopped(const struct registration *r, struct wall_time now);
/* Returns the job's problem, or else the difference that it has found. The text may be empty. */
const struct private_names_copy *registration_problem(const struct registration *r);
/* Returns whether the job should have verified its copy long ago. */
bool registration_is_unverified(const struct registration *r, struct wall_time now);

/* Appends the value of the registration's record. */
void registration_encode(struct buf *out, const struct registration *r);
/* Decodes the value of a record. Returns false if the value is malformed. */
MUST_USE bool registration_decode(struct bytes value, struct registration *out);
/* Returns whether `key` of the meta shard belongs to a registration, and sets `name` if so. */
bool registration_parse_key(struct bytes key, struct bytes *name);

/* Returns whether a BACKUP REPORT with this many arguments needs META_FEATURE_VERIFICATION. */
bool registration_has_options(uint32_t n_args);
/* Sets `out` to the registration that results from the command BACKUP REPORT in `args`. On failure,
 * writes an error reply and returns false. */
MUST_USE bool registration_parse_report(const struct registration_set *set,
                                        const struct bytes *args, uint32_t n_args,
                                        struct wall_time now, struct registration *out,
                                        struct reply *reply);
/* Evaluates BACKUP REPORT or BACKUP UNREGISTER on the meta leader. Appends any update to `out`, and
 * writes a reply. */
void meta_eval_backup_command(const struct registration_set *set, const struct bytes *args,
                              uint32_t n_args, struct wall_time now, struct meta_change *out,
                              struct reply *reply);
