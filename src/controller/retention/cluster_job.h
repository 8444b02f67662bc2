/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which server runs the jobs of the settings backup-to and mirror-from, and reports a job's
 * failures in its registration. The host runs the processes (host/jobs/supervisor.h).
 *
 * The meta leader runs both jobs with its own settings. Its term is the epoch.
 * A deposed leader's process may still run for a moment, which both tools tolerate.
 *
 * A job's registration has the name of its setting. The process reports its own progress. If those
 * reports stop, every server that has the setting reports a problem instead. So a registration
 * becomes `stopped` only if no server has the setting, and the meta leader then removes it. */
#pragma once

#include "meta/registration/registration.h"

struct server;

enum cluster_job_kind { JOB_BACKUP = 0, JOB_MIRROR, JOB_KINDS };

/* The exit code of a job that must not be restarted. */
enum { JOB_EXIT_FINAL = 3 };

enum cluster_job_role {
    JOB_IDLE = 0,
    JOB_RUN,
    JOB_CHECK, /* Another server's job has written to its location in this epoch. */
};

struct cluster_job_order {
    enum cluster_job_role role;
    uint32_t epoch;
    bool is_mirror; /* The keyspace `default` has MIRROR yes. */
};

/* The state of a job on this server, as the host knows it. */
struct cluster_job_state {
    bool is_configured;
    bool has_process;
    struct meta_text problem; /* Why the process has ended, or the last error of a running one. */
};

struct cluster_job {
    struct cluster_job_state state;
    struct term term;      /* The meta shard's term, and since when this server knows it. */
    int64_t term_since_ms; /* Unix time. */
    int64_t reported_ms;   /* Of the last report that this server has seen, or 0. */
    struct instant quiet_since;
    bool has_led; /* This server has led the meta shard in `term` while it had the setting. */
    bool has_written, is_problem_new, has_warned;
};

/* Returns the name of the job's setting and registration. */
const char *cluster_job_name(enum cluster_job_kind kind);
/* Records the host's state of a job, and returns what the host must do. */
struct cluster_job_order cluster_job_update(struct server *s, enum cluster_job_kind kind,
                                            const struct cluster_job_state *state);
/* Sends the reports that are due. Call this periodically. */
void cluster_jobs_report(struct server *s);
