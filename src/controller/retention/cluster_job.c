/* SPDX-License-Identifier: Apache-2.0 */
/* Assigns the cluster's own jobs, and keeps their registrations current. See cluster_job.h. */
#include "controller/retention/cluster_job.h"

#include <stdio.h>

#include "base/minmax.h"
#include "base/mutation.h"
#include "controller/retention/registrations.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"

enum {
    REPORT_INTERVAL_MS = 5000,
    /* After this time without a report, the meta leader or another server reports a problem. */
    LEADER_QUIET_MS = 12000,
    FOLLOWER_QUIET_MS = 15000,
    EPOCH_TERM_BITS = 24,
    PROBLEM_TEXT_MAX = 512,
};
static_assert((int)FOLLOWER_QUIET_MS < (int)REGISTRATION_STOPPED_MS, "the leader would unregister");

const char *cluster_job_name(enum cluster_job_kind kind)
{
    return kind == JOB_BACKUP ? REGISTRATION_BACKUP_TO : REGISTRATION_MIRROR_FROM;
}

/* Returns the local replica of the meta shard, or NULL if this server is not serving. */
static struct shard *find_meta_shard(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});

    return s->phase == PHASE_RUNNING && s->meta.has_cluster ? group_state_replica(gs) : NULL;
}

/* Fits a term into 32 bits, and keeps the order. */
static uint32_t epoch_of_term(struct term term)
{
    const uint64_t elections = term.v - term_of_epoch(term_epoch(term)).v;

    return (uint32_t)min_u64(((uint64_t)term_epoch(term) << EPOCH_TERM_BITS) + elections,
                             UINT32_MAX);
}

struct cluster_job_order cluster_job_update(struct server *s, enum cluster_job_kind kind,
                                            const struct cluster_job_state *state)
{
    struct cluster_job *job = &s->controller->retention->jobs[kind];
    const struct shard *meta = find_meta_shard(s);

    job->is_problem_new |= !state->has_process && job->state.has_process;
    job->state = *state;
    /* A cluster that is still forming refuses the job's commands. */
    if (meta == NULL || !state->is_configured || s->meta.cluster.forming_size != 0 ||
        s->meta.cluster.feature_level < META_FEATURE_REGISTRATION)
        return (struct cluster_job_order){.role = JOB_IDLE};
    const struct raft_info raft = shard_raft_status(meta);
    const struct meta_keyspace *home = meta_keyspace_by_name(&s->meta, BYTES_OF("default"));
    const bool has_written = job->has_written && job->term.v == raft.term.v;
    const bool runs = raft.ready || IS_MUTANT(s->config.mutant, job_on_followers);
    const bool is_epoch_constant = IS_MUTANT(s->config.mutant, job_epoch_constant);
    return (struct cluster_job_order){runs          ? JOB_RUN
                                      : has_written ? JOB_CHECK
                                                    : JOB_IDLE,
                                      is_epoch_constant ? 1 : epoch_of_term(raft.term),
                                      home != NULL && home->policy.mirror};
}

/* ---- reports ---- */

static const struct registration *find_registration(const struct server *s,
                                                    enum cluster_job_kind kind)
{
    return registration_find(registrations_latest(s), bytes_of_str(cluster_job_name(kind)));
}

static uint64_t quiet_ms(const struct server *s, const struct cluster_job *job)
{
    return (s->now.ns - job->quiet_since.ns) / NS_PER_MS;
}

/* Reports `problem`, which may be empty, with the time of the job's last cut. */
static void report_problem(struct server *s, enum cluster_job_kind kind, const char *problem)
{
    const struct registration *r = find_registration(s, kind);
    char time[24];

    snprintf(time, sizeof time, "%lld", r != NULL ? (long long)r->time_ms : 0);
    const struct bytes args[] = {BYTES_OF("BACKUP"),
                                 BYTES_OF("REPORT"),
                                 bytes_of_str(cluster_job_name(kind)),
                                 bytes_of_str(kind == JOB_BACKUP ? "backup" : "standby"),
                                 bytes_of_str(time),
                                 bytes_of_str(problem)};
    s->controller->retention->jobs[kind].quiet_since = s->now;
    registrations_submit(s, args, sizeof args / sizeof *args);
}

static void report_as_leader(struct server *s, enum cluster_job_kind kind, struct cluster_job *job)
{
    const struct meta_text *problem = &job->state.problem;
    char text[PROBLEM_TEXT_MAX];

    if (!job->state.has_process && problem->len > 0) {
        if (!job->is_problem_new && quiet_ms(s, job) < REPORT_INTERVAL_MS) return;
        snprintf(text, sizeof text, "on %s: %s", s->identity.name, problem->at);
        report_problem(s, kind, text);
    } else if (quiet_ms(s, job) >= LEADER_QUIET_MS) {
        snprintf(text, sizeof text, "on %s: the job does not report any progress%s%s",
                 s->identity.name, problem->len > 0 ? ": " : "", problem->at);
        report_problem(s, kind, text);
    } else if (!job->has_led && find_registration(s, kind) == NULL) {
        report_problem(s, kind, "");
    }
    job->has_led = true;
    job->is_problem_new = false;
}

static void report_as_follower(struct server *s, enum cluster_job_kind kind,
                               struct cluster_job *job, struct server_id leader_id)
{
    const struct meta_server *leader = meta_server(&s->meta, leader_id);
    char text[PROBLEM_TEXT_MAX];

    if (leader == NULL || quiet_ms(s, job) < FOLLOWER_QUIET_MS) return;
    snprintf(text, sizeof text,
             "the job is not running on %.64s, which leads the metadata; set %s on all servers or "
             "on none",
             leader->name.at, cluster_job_name(kind));
    if (!job->has_warned) server_log(s, LOG_WARNING, "%s: %s", cluster_job_name(kind), text);
    job->has_warned = true;
    report_problem(s, kind, text);
}

static void unregister_if_unused(struct server *s, enum cluster_job_kind kind,
                                 struct cluster_job *job)
{
    const struct registration *r = find_registration(s, kind);
    const struct bytes args[] = {BYTES_OF("BACKUP"), BYTES_OF("UNREGISTER"),
                                 bytes_of_str(cluster_job_name(kind))};

    if (job->state.has_process) return;
    if (job->has_led || (r != NULL && registration_is_stopped(r, s->wall) &&
                         quiet_ms(s, job) >= FOLLOWER_QUIET_MS + REPORT_INTERVAL_MS)) {
        job->quiet_since = s->now;
        registrations_submit(s, args, sizeof args / sizeof *args);
    }
    job->has_led = false;
}

/* Notes a new term or a new report. */
static void observe_job(const struct server *s, struct cluster_job *job,
                        const struct registration *r, struct term term)
{
    const int64_t reported_ms = r != NULL ? r->reported_ms : 0;

    if (job->term.v != term.v)
        *job = (struct cluster_job){job->state, term, s->wall.ms, .quiet_since = s->now};
    if (job->reported_ms != reported_ms || (r == NULL && !job->state.is_configured))
        job->quiet_since = s->now;
    job->reported_ms = reported_ms;
    job->has_written = r != NULL && (job->has_written || r->time_ms > job->term_since_ms);
}

static void warn_below_feature_level(struct server *s, enum cluster_job_kind kind,
                                     struct cluster_job *job)
{
    if (!job->state.is_configured || job->has_warned || quiet_ms(s, job) < FOLLOWER_QUIET_MS)
        return;
    server_log(s, LOG_WARNING, "%s: the job needs feature level 5; upgrade all servers",
               cluster_job_name(kind));
    job->has_warned = true;
}

void cluster_jobs_report(struct server *s)
{
    const struct shard *meta = find_meta_shard(s);

    if (meta == NULL || s->meta.cluster.forming_size != 0) return;
    const struct raft_info raft = shard_raft_status(meta);
    for (enum cluster_job_kind kind = 0; kind < JOB_KINDS; kind++) {
        struct cluster_job *job = &s->controller->retention->jobs[kind];
        observe_job(s, job, find_registration(s, kind), raft.term);
        if (s->meta.cluster.feature_level < META_FEATURE_REGISTRATION)
            warn_below_feature_level(s, kind, job);
        else if (raft.ready && job->state.is_configured)
            report_as_leader(s, kind, job);
        else if (raft.ready)
            unregister_if_unused(s, kind, job);
        else if (job->state.is_configured)
            report_as_follower(s, kind, job, raft.leader);
    }
}
