/* SPDX-License-Identifier: Apache-2.0 */
/* Schedules the steps of jobs, and delivers their outcomes. See job.h. */
#include "feed/job.h"

#include "base/minmax.h"
#include "feed/id.h"
#include "feed/log.h"
#include "feed/multi.h"
#include "feed/paxos.h"
#include "feed/read.h"
#include "feed/reshard.h"
#include "meta/former_shard.h"
#include "meta/withdrawal.h"
#include "replication/raft/raft.h"
#include "route/request/authorize.h"
#include "shard/replica/corruption.h"
#include "shard/replica/feed_source.h"
#include "shard/reshard/reshard.h"
#include "wal/wal_time.h"

enum {
    /* The work of all jobs in one event loop iteration, in bytes read and written. */
    BUDGET_BYTES = 512 << 10,
    STEP_COST_BYTES = 1024, /* The minimum that each step of a job subtracts from the budget. */
    RETRY_MS = 100,
    SYNC_RETRY_MS = 2,
    WORKING_MS = 1000,
    /* An idle job checks this often whether its replica still exists. */
    IDLE_CHECK_MS = 1000,
    CHECKPOINT_RETRY_MS = 100,
    POSTPONE_MS = 1000, /* See postpone_outcome(). */
};

/* ---- creation and completion ---- */

void feed_job_start(struct server *s, struct server_id client_server, uint64_t serial,
                    struct group_id group, const struct feed_query *query)
{
    struct feed *f = s->feed;
    struct feed_job *job = mem_alloc(s->mem, sizeof *job);

    *job = (struct feed_job){.serial = ++f->last_serial,
                             .client_server = client_server,
                             .query_serial = serial,
                             .group = group,
                             .query = *query,
                             .texts = buf_new(s->mem),
                             .started_at = s->now,
                             .reported_working_at = s->now,
                             .status = FEED_EMPTY,
                             .out = buf_new(s->mem)};
    job->prefixes = job->last_id = job->postponed = job->postponed_id = buf_new(s->mem);
    if (group.v != META_GROUP) feed_prefixes_decode(query->prefixes, &job->prefixes);
    buf_reserve(&job->texts, query->id.len + query->caller.len + query->prefixes.len + 1);
    buf_put(&job->texts, query->id.at, query->id.len);
    buf_put(&job->texts, query->caller.at, query->caller.len);
    buf_put(&job->texts, query->prefixes.at, query->prefixes.len);
    job->query.id.at = job->texts.at;
    job->query.caller.at = job->texts.at + query->id.len;
    job->query.prefixes.at = job->query.caller.at + query->caller.len;
    hmap_put(&f->jobs, job->serial, job);
    job->next = hmap_put(&f->jobs_by_group, group.v, job);
    if (job->next != NULL) job->next->prev = job;
    heap_set(&f->timers, &job->timer, s->now.ns);
}

static void job_free(struct server *s, struct feed_job *job)
{
    struct feed *f = s->feed;

    if (job->next != NULL) job->next->prev = job->prev;
    if (job->prev != NULL)
        job->prev->next = job->next;
    else if (job->next != NULL)
        hmap_put(&f->jobs_by_group, job->group.v, job->next);
    else
        hmap_remove(&f->jobs_by_group, job->group.v);
    hmap_remove(&f->jobs, job->serial);
    heap_remove(&f->timers, &job->timer);
    feed_log_free_state(s, job);
    feed_multi_free_state(s, job);
    feed_paxos_free_state(s, job);
    external_section_release(&job->external);
    buf_free(&job->out);
    buf_free(&job->texts);
    buf_free(&job->prefixes);
    buf_free(&job->last_id);
    buf_free(&job->postponed);
    buf_free(&job->postponed_id);
    mem_free(s->mem, job, sizeof *job);
}

void feed_job_cancel(struct server *s, struct server_id client_server, uint64_t serial,
                     struct group_id group)
{
    struct feed_job *job = hmap_find(&s->feed->jobs_by_group, group.v);

    while (job != NULL && (job->client_server.v != client_server.v || job->query_serial != serial))
        job = job->next;
    if (job != NULL) job_free(s, job);
}

void feed_jobs_free(struct server *s)
{
    for (struct heap_node *node; (node = heap_min(&s->feed->timers)) != NULL;)
        job_free(s, CONTAINER_OF(node, struct feed_job, timer));
}

static bool is_for_local_client(const struct server *s, const struct feed_job *job)
{
    return job->client_server.v == s->identity.server.v;
}

static void deliver_outcome(struct server *s, struct feed_job *job)
{
    const struct server_id leader = {job->shard != NULL ? shard_leader(job->shard).v : 0};
    const struct feed_message m = {
        .kind = FEED_MESSAGE_RESULT,
        .query_id = job->query_serial,
        .outcome = {.status = job->status,
                    .leader = job->redirect.v != 0 ? job->redirect : leader,
                    .n = job->n_entries,
                    .bytes = buf_bytes(&job->out)},
    };

    if (is_for_local_client(s, job))
        feed_read_on_outcome(s, m.query_id, &m.outcome, &job->external);
    else
        feed_send_message(s, job->client_server, job->group, &m, &job->external);
    job_free(s, job);
}

/* ---- steps ---- */

static bool is_barrier_pending(const struct feed_job *job)
{
    return job->barrier_at.ns != 0 &&
           shard_feed_barrier_state(job->shard, &job->barrier) != CONDITION_MET;
}

bool feed_job_confirm_leadership(struct server *s, struct feed_job *job)
{
    if (job->barrier_at.ns == 0) {
        job->barrier = shard_feed_barrier(job->shard, s->now);
        job->barrier_at = s->now;
        group_state_mark_dirty(s, job->gs);
    }
    return !is_barrier_pending(job);
}

bool feed_job_confirm_watermark(struct server *s, struct feed_job *job)
{
    /* A leadership check confirms the log only as of its start, so start a new check. */
    if (!job->has_watermark) {
        job->watermark = shard_watermark(job->shard, s->wall);
        job->has_watermark = true;
        job->barrier_at.ns = 0;
    }
    return feed_job_confirm_leadership(s, job);
}

bool feed_job_ensure_checkpoint(struct server *s, struct feed_job *job, struct log_index index)
{
    struct store *store = shard_store(job->shard);
    struct term term;

    if (store_checkpoint_base(store).index.v >= index.v &&
        store_partial_checkpoint_index(store, &term).v == 0)
        return true;
    if (shard_has_storage_job(job->shard) ||
        s->now.ns < job->checkpoint_at.ns + CHECKPOINT_RETRY_MS * NS_PER_MS)
        return false;
    job->checkpoint_at = s->now;
    shard_request_checkpoint(job->shard);
    group_state_mark_dirty(s, job->gs);
    return false;
}

/* Returns whether the replica has missed the forced failover that the reader knows of. */
static bool has_missed_epoch(const struct feed_job *job)
{
    return job->query.epoch != 0 && shard_has_capability(job->shard, CAPABILITY_LEADER) &&
           term_epoch(feed_id_at(job->shard, shard_applied_index(job->shard)).term) <
               job->query.epoch;
}

static bool job_includes_key(void *ctx, struct bytes key)
{
    const struct feed_job *job = ctx;

    return (job->prefixes.len == 0 || feed_prefixes_match(buf_bytes(&job->prefixes), key)) &&
           (job->caller == NULL ||
            caller_may_see_key(job->caller, command_by_id(COMMAND_KEYSPACE_FEED), key,
                               EXPOSES_VALUE));
}

/* Returns whether the job may read the log of a replica that has moved to another server, although
 * that replica serves no requests (controller/retention/former_replica.h). */
static bool may_read_former_replica(const struct server *s, const struct feed_job *job)
{
    const struct group_state *gs = job->gs;

    return (job->query.flags & FEED_QUERY_ANY_REPLICA) != 0 && gs != NULL && gs->shard != NULL &&
           !gs->is_being_deleted && job->meta_shard != NULL &&
           !meta_shard_has_member(job->meta_shard, s->identity.server) &&
           term_epoch(shard_raft_status(gs->shard).last_term) >= job->meta_shard->epoch &&
           !shard_is_corrupt(gs->shard) &&
           !shard_has_capability(gs->shard, CAPABILITY_QUORUM_READS);
}

/* Returns whether the local MODE paxos replica is leaving its shard. That replica serves no
 * requests, but may be a reader's only witness (replication/paxos/witness.h). */
static bool is_leaving_witness(const struct server *s, const struct feed_job *job)
{
    const struct meta_shard *record = job->meta_shard;
    const struct server_id self = s->identity.server;

    return job->gs != NULL && job->gs->shard != NULL && !job->gs->is_being_deleted &&
           record != NULL && shard_has_capability(job->gs->shard, CAPABILITY_JOINT_MEMBER_LISTS) &&
           !meta_shard_has_member(record, self) && meta_shard_may_have_replica(record, self) &&
           !meta_is_replica_withdrawn(record, self) && !shard_is_corrupt(job->gs->shard);
}

/* Sets the fields that are valid during a step. Returns false if the local replica cannot
 * serve the job, or could not serve it at some time since the first step. */
static bool bind_job_to_replica(struct server *s, struct feed_job *job)
{
    job->gs = server_group_state_find(s, job->group);
    job->meta_shard = meta_shard(&s->meta, job->group);
    job->shard = may_read_former_replica(s, job) || is_leaving_witness(s, job)
                     ? job->gs->shard
                     : group_state_replica(job->gs);
    if (job->shard == NULL || job->meta_shard == NULL) return false;
    if (meta_shard_is_dropped(job->meta_shard) && feed_job_form(job) != FEED_FULL) return false;
    if (shard_reshard_is_importing(job->shard) || has_missed_epoch(job)) return false;
    if ((job->query.flags & FEED_QUERY_ANY_REPLICA) == 0) {
        if (job->term.v == 0) job->term = shard_term(job->shard);
        if (!shard_is_ready_leader(job->shard) || shard_term(job->shard).v != job->term.v)
            return false;
        s->feed->read_ms[job->group.v % FEED_READ_TIMES] = s->wall.ms;
    }
    if (job->query.caller.len > 0)
        job->caller = caller_decode_permissions(s, NULL, 0, job->query.caller);
    if (job->query.caller.len > 0 || job->prefixes.len > 0)
        job->filter = (struct feed_filter){.includes_key = job_includes_key, .ctx = job};
    return true;
}

static enum feed_step step_log_job(struct server *s, struct feed_job *job)
{
    return job->query.flags & FEED_QUERY_INFO ? feed_info_step(s, job) : feed_log_step(s, job);
}

static uint64_t wait_end_ns(const struct feed_job *job)
{
    return job->started_at.ns + job->query.wait_ms * NS_PER_MS;
}

bool feed_job_must_reply(const struct server *s, const struct feed_job *job)
{
    return s->now.ns >= wait_end_ns(job) && (job->query.flags & FEED_QUERY_RENEWS) == 0;
}

bool feed_job_ends_with_drop(struct server *s, const struct feed_job *job)
{
    if (feed_job_form(job) != FEED_FULL ||
        meta_keyspace(&s->meta, job->meta_shard->keyspace)->state != KEYSPACE_DROPPING)
        return false;
    s->feed->drop_read_at = s->now;
    return true;
}

int64_t feed_last_read_ms(const struct server *s, struct group_id group)
{
    return s->feed->read_ms[group.v % FEED_READ_TIMES];
}

bool feed_delays_drop(const struct server *s, struct instant since)
{
    enum { QUIET_MS = 2000 }; /* A reader that is not at the end asks again within this time. */

    return wal_is_retaining(s->wal) && s->now.ns < since.ns + 2 * server_request_timeout_ns(s) &&
           s->now.ns < max_u64(since.ns, s->feed->drop_read_at.ns) + QUIET_MS * NS_PER_MS;
}

/* Runs one step of the job. A leader reports "no changes" only after a majority has confirmed its
 * leadership. Otherwise a client could mistake an outage for an idle shard. */
static enum feed_step step_job(struct server *s, struct feed_job *job)
{
    const bool is_bound = bind_job_to_replica(s, job);

    if (feed_reshard_is_superseded(&s->meta, job->group, job->query.id))
        return feed_reshard_end_superseded(s, job);
    if (!is_bound) return feed_job_defer_to_other_replica(job, FEED_REFUSED);
    if (feed_reshard_awaits_cutover(job))
        return s->now.ns < wait_end_ns(job) + server_request_timeout_ns(s)
                   ? FEED_STEP_WAIT
                   : feed_job_fail(job, ERROR_NOLEADER);
    const struct instant deadline = {job->barrier_at.ns + server_request_timeout_ns(s)};
    if (is_barrier_pending(job) &&
        server_request_timed_out(s, deadline, job->gs->timeouts_postponed_until))
        return feed_job_fail(job, ERROR_NOLEADER);
    const enum mode_column mode = shard_column(job->shard);
    const enum feed_step result = BY_MODE(mode, step_log_job(s, job), feed_multi_step(s, job),
                                          feed_paxos_step(s, job));
    if (result != FEED_STEP_IDLE || s->now.ns < wait_end_ns(job)) return result;
    if ((job->query.flags & FEED_QUERY_RENEWS) != 0 || shard_is_leaderless(job->shard))
        return FEED_STEP_DONE;
    return feed_job_confirm_leadership(s, job) ? FEED_STEP_DONE : FEED_STEP_WAIT;
}

static void report_working(struct server *s, struct feed_job *job)
{
    const struct feed_message m = {.kind = FEED_MESSAGE_WORKING, .query_id = job->query_serial};

    if (is_for_local_client(s, job) ||
        s->now.ns < job->reported_working_at.ns + WORKING_MS * NS_PER_MS)
        return;
    job->reported_working_at = s->now;
    feed_send_message(s, job->client_server, job->group, &m, NULL);
}

/* Each write to another key gives a reader with prefixes a new cursor. So that a blocked reader is
 * not woken that often, the job keeps such an outcome for up to POSTPONE_MS, and continues from the
 * new cursor. Returns whether it has done so. */
static bool postpone_outcome(struct server *s, struct feed_job *job)
{
    const bool is_in_log = !bytes_equal_str(job->query.id, "$") &&
                           !bytes_start_with(job->query.id, "0");

    if (job->prefixes.len == 0 || job->n_entries != 1 || job->has_content || !is_in_log ||
        s->now.ns >= wait_end_ns(job))
        return false;
    job->query.wait_ms = (uint32_t)min_u64(
        job->query.wait_ms, (s->now.ns - job->started_at.ns) / NS_PER_MS + POSTPONE_MS);
    buf_set(&job->postponed, buf_bytes(&job->out));
    buf_set(&job->postponed_id, buf_bytes(&job->last_id));
    job->query.id = buf_bytes(&job->postponed_id);
    job->status = FEED_EMPTY;
    job->out.len = job->n_entries = 0;
    feed_log_free_state(s, job);
    feed_multi_free_state(s, job);
    feed_paxos_free_state(s, job);
    return true;
}

/* Works like step_job(), but ends with the postponed outcome unless the job has a newer entry. */
static enum feed_step step_or_postpone(struct server *s, struct feed_job *job)
{
    const enum feed_step result = step_job(s, job);

    if (result == FEED_STEP_DONE && postpone_outcome(s, job)) return FEED_STEP_MORE;
    if (job->postponed.len == 0 || job->n_entries > 0 ||
        (result != FEED_STEP_DONE && s->now.ns < wait_end_ns(job)))
        return result;
    buf_set(&job->out, buf_bytes(&job->postponed));
    job->status = FEED_ENTRIES;
    job->n_entries = 1;
    return FEED_STEP_DONE;
}

static void run_job(struct server *s, struct feed_job *job)
{
    const enum feed_step result = step_or_postpone(s, job);
    uint64_t next_ns = s->now.ns + IDLE_CHECK_MS * NS_PER_MS;

    if (result == FEED_STEP_DONE) {
        deliver_outcome(s, job);
        return;
    }
    if (result != FEED_STEP_IDLE) {
        report_working(s, job);
        const uint64_t retry_ms = feed_multi_awaits_sync(job) ? SYNC_RETRY_MS : RETRY_MS;
        next_ns = s->now.ns + (result == FEED_STEP_WAIT ? retry_ms * NS_PER_MS : 0);
    } else if (wait_end_ns(job) < next_ns) {
        next_ns = wait_end_ns(job);
    }
    heap_set(&s->feed->timers, &job->timer, next_ns);
}

void feed_on_iteration(struct server *s)
{
    struct feed *f = s->feed;
    struct heap_node *node;

    f->budget_bytes = BUDGET_BYTES;
    while (f->budget_bytes > 0 && (node = heap_min(&f->timers)) != NULL && node->key <= s->now.ns) {
        run_job(s, CONTAINER_OF(node, struct feed_job, timer));
        f->budget_bytes -= f->budget_bytes < STEP_COST_BYTES ? f->budget_bytes : STEP_COST_BYTES;
    }
}

/* ---- events ---- */

static void schedule_job_now(struct server *s, struct feed_job *job)
{
    if (job->timer.key > s->now.ns) heap_set(&s->feed->timers, &job->timer, s->now.ns);
}

void feed_on_progress(struct server *s, struct group_id group)
{
    if (LIKELY(s->feed->jobs_by_group.count == 0)) return;
    for (struct feed_job *job = hmap_find(&s->feed->jobs_by_group, group.v); job != NULL;
         job = job->next)
        schedule_job_now(s, job);
}

void feed_on_wal_read(struct server *s, const struct wal_read_result *done)
{
    struct feed_job *job = hmap_find(&s->feed->jobs, done->tag & ~FEED_READ_TAG);

    if (job == NULL) return;
    feed_log_on_wal_read(job, done);
    feed_paxos_on_wal_read(job, done);
    schedule_job_now(s, job);
}

struct instant feed_wake_at(const struct server *s)
{
    const struct heap_node *node = heap_min(&s->feed->timers);

    return (struct instant){node == NULL ? 0 : node->key < s->now.ns ? s->now.ns : node->key};
}
