/* SPDX-License-Identifier: Apache-2.0 */
/* Serves the change feed of MODE paxos. See paxos.h. */
#include "feed/paxos.h"

#include "base/mutation.h"
#include "route/outage.h"
#include "shard/paxos/feed_entry.h"
#include "shard/replica/feed_source.h"

enum {
    /* This replica may miss a write, so a waiting job asks the other replicas this often. */
    POLL_MS = 1000,
    WORK_COST_BYTES = 32, /* The part of the iteration's budget that one unit of work uses. */
};

struct feed_paxos {
    enum { PHASE_IDLE = 1, PHASE_BUILDING, PHASE_ENCODING } phase;
    struct instant since; /* When the phase began. */
    bool ends_with_drop;  /* The keyspace was being dropped when the entry was begun. */
    struct paxos_feed_entry entry;
    struct buf effects, changes;
    struct feed_encoder encoder;
};

void feed_paxos_free_state(struct server *s, struct feed_job *job)
{
    struct feed_paxos *t = job->paxos;

    if (t == NULL) return;
    const struct group_state *gs = server_group_state_find(s, job->group);
    paxos_feed_end(&t->entry, gs != NULL ? gs->shard : NULL);
    buf_free(&t->effects);
    buf_free(&t->changes);
    mem_free(s->mem, t, sizeof *t);
    job->paxos = NULL;
}

void feed_paxos_on_wal_read(struct feed_job *job, const struct wal_read_result *done)
{
    if (job->paxos != NULL) log_reader_on_loaded(&job->paxos->entry.log, done);
}

static bool is_info(const struct feed_job *job)
{
    return (job->query.flags & FEED_QUERY_INFO) != 0;
}

/* ---- failures ---- */

/* Sets job->redirect to another reachable replica that can serve the reader. Returns false if there
 * is no such replica, counting unreachable ones too. */
static bool find_other_replica(struct server *s, struct feed_job *job)
{
    const struct paxos_witnesses *witnesses = &job->paxos->entry.cursor.witnesses;
    bool exists = false;

    for (uint32_t i = witnesses->n > 0 ? witnesses->n : job->meta_shard->n_voters; i-- > 0;) {
        const struct server_id id = witnesses->n > 0 ? witnesses->at[i].id
                                                     : job->meta_shard->voters[i];
        if (id.v == s->identity.server.v || !meta_shard_may_have_replica(job->meta_shard, id))
            continue;
        exists = true;
        if (outage_may_send_request(s, id)) job->redirect = id;
    }
    return exists;
}

static enum feed_step end_without_entry(struct server *s, struct feed_job *job,
                                        enum paxos_feed_result result)
{
    const bool may_redirect = find_other_replica(s, job) &&
                              (job->query.flags & FEED_QUERY_ANY_REPLICA) == 0;

    switch (result) {
    case PAXOS_FEED_NOT_WITNESS:
        return feed_job_defer_to_other_replica(job, may_redirect ? FEED_REFUSED : FEED_LOG_SHORT);
    case PAXOS_FEED_TRIMMED: return feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
    case PAXOS_FEED_MALFORMED: return feed_job_fail(job, ERROR_FEED_ID);
    case PAXOS_FEED_FUTURE: return feed_job_fail(job, ERROR_FEED_FUTURE);
    case PAXOS_FEED_NO_MEMORY: return feed_job_fail(job, ERROR_FEED_MEMORY);
    case PAXOS_FEED_CORRUPT: return feed_job_end_corrupt(s, job);
    case PAXOS_FEED_NOT_READY:
    case PAXOS_FEED_PENDING:
    case PAXOS_FEED_ENTRY: break;
    }
    return feed_job_defer_to_other_replica(job, FEED_REFUSED);
}

/* ---- the reply ---- */

static enum feed_step put_entry(struct server *s, struct feed_job *job, struct buf *changes)
{
    const struct paxos_feed_entry *e = &job->paxos->entry;
    struct block *block = changes->len >= BLOCK_BYTES_MIN ? block_from_buf(changes) : NULL;
    struct feed_entry_fields fields = {.n = 0};
    struct buf id = buf_new(s->mem);

    if (e->begins_snapshot) feed_fields_add(&fields, "snapshot", BYTES_OF("begin"));
    if (e->ends_snapshot) feed_fields_add(&fields, "snapshot", BYTES_OF("end"));
    if (e->is_current) {
        feed_fields_add(&fields, "current", BYTES_OF("1"));
        fields.commit_ms = e->cursor.time_ms;
        fields.closed_ms = e->closed_ms;
    }
    if (e->is_current && job->paxos->ends_with_drop)
        feed_fields_add(&fields, "next", BYTES_OF("[]"));
    paxos_feed_cursor_format(&id, &e->cursor, job->group);
    feed_job_put_entry(job, buf_bytes(&id), buf_bytes(block != NULL ? &block->bytes : changes),
                       block, &fields);
    block_unref(block);
    buf_free(&id);
    return FEED_STEP_DONE;
}

static enum feed_step put_info(struct server *s, struct feed_job *job)
{
    struct buf id = buf_new(s->mem);

    paxos_feed_cursor_format(&id, &job->paxos->entry.cursor, job->group);
    const bool has_whole_log = shard_log_start(job->shard, s->wal).v <= 1;
    feed_info_put_common(s, job, has_whole_log ? BYTES_OF("1-0") : buf_bytes(&id), buf_bytes(&id));
    buf_free(&id);
    return FEED_STEP_DONE;
}

static enum feed_step encode_step(struct server *s, struct feed_job *job)
{
    struct feed_paxos *t = job->paxos;

    t->encoder.filter = job->filter;
    const enum feed_result result = feed_encoder_step(&t->encoder, &s->feed->budget_bytes,
                                                      &t->changes);
    const enum error_code error = result == FEED_DONE || result == FEED_MORE
                                      ? feed_size_error(s, &t->changes)
                                      : ERROR_FEED_CORRUPT;
    if (error != ERROR_NONE) return feed_job_fail(job, error);
    if (result == FEED_MORE) return FEED_STEP_MORE;
    if (t->entry.ends_snapshot) feed_encoder_put_snapshot_end(&t->encoder, &t->changes);
    feed_encoder_end(&t->encoder, &t->changes);
    return put_entry(s, job, &t->changes);
}

static enum feed_step encode_entry(struct server *s, struct feed_job *job)
{
    struct feed_paxos *t = job->paxos;

    if (t->entry.begins_snapshot)
        effect_encode(&t->effects, &(struct effect){.kind = EFFECT_FLUSH});
    feed_keys_put_effects(&t->entry.keys, &t->effects);
    feed_keys_free(&t->entry.keys);
    if (feed_job_form(job) == FEED_FULL && job->prefixes.len == 0)
        return put_entry(s, job, &t->effects);
    t->phase = PHASE_ENCODING;
    feed_job_begin_encoder(job, &t->encoder, &t->changes);
    feed_encoder_add(&t->encoder, buf_bytes(&t->effects));
    return encode_step(s, job);
}

/* ---- building an entry ---- */

static enum paxos_feed_result begin_entry(struct server *s, struct feed_job *job)
{
    const struct paxos_feed_request request = {
        .id = is_info(job) ? BYTES_OF("$") : job->query.id,
        .bug_ignores_term = IS_MUTANT(s->config.mutant, witness_ignores_term),
        .wants_edits = feed_job_form(job) == FEED_JSON,
        .wants_request_ids = feed_job_form(job) == FEED_FULL && job->prefixes.len == 0};

    feed_paxos_free_state(s, job);
    struct feed_paxos *t = job->paxos = mem_alloc(s->mem, sizeof *t);
    *t = (struct feed_paxos){.phase = PHASE_IDLE,
                             .since = s->now,
                             .ends_with_drop = feed_job_ends_with_drop(s, job),
                             .effects = buf_new(s->mem),
                             .changes = buf_new(s->mem)};
    return paxos_feed_begin(&t->entry, job->shard, &request);
}

static enum feed_step on_entry_built(struct server *s, struct feed_job *job)
{
    if (is_info(job)) return put_info(s, job);
    if (job->paxos->entry.has_progress || job->paxos->ends_with_drop ||
        (feed_job_form(job) == FEED_FULL && feed_job_must_reply(s, job)))
        return encode_entry(s, job);
    feed_paxos_free_state(s, job);
    /* A change that has arrived meanwhile would not wake the job again. */
    return feed_job_must_reply(s, job) ? FEED_STEP_DONE : FEED_STEP_MORE;
}

static enum feed_step build_step(struct server *s, struct feed_job *job)
{
    struct paxos_feed_entry *e = &job->paxos->entry;
    const size_t bytes_before = e->keys.bytes;
    const enum paxos_feed_result result = paxos_feed_step(e, job->shard, s->now, s->wall);
    const size_t cost = e->work * WORK_COST_BYTES +
                        (e->keys.bytes > bytes_before ? e->keys.bytes - bytes_before : 0);

    s->feed->budget_bytes -= cost < s->feed->budget_bytes ? cost : s->feed->budget_bytes;
    if (result == PAXOS_FEED_ENTRY) return on_entry_built(s, job);
    if (result != PAXOS_FEED_PENDING) return end_without_entry(s, job, result);
    if (s->now.ns >= job->paxos->since.ns + server_request_timeout_ns(s))
        return feed_job_fail(job, ERROR_NOLEADER);
    if (log_reader_wants_load(&e->log))
        wal_read(s->wal, FEED_READ_TAG | job->serial, job->group, e->log.next,
                 shard_applied_index(job->shard), FEED_REPLY_BYTES);
    group_state_mark_dirty(s, job->gs);
    return FEED_STEP_WAIT;
}

/* Waits until an entry is due. The cursor is checked each time, because the replica may change. */
static enum feed_step idle_step(struct server *s, struct feed_job *job)
{
    const struct instant since = job->paxos != NULL ? job->paxos->since : s->now;
    const enum paxos_feed_result result = begin_entry(s, job);
    struct feed_paxos *t = job->paxos;

    if (result != PAXOS_FEED_PENDING) return end_without_entry(s, job, result);
    if (!paxos_feed_has_local_changes(&t->entry, job->shard) && !feed_job_must_reply(s, job) &&
        !t->ends_with_drop && s->now.ns < since.ns + POLL_MS * NS_PER_MS) {
        t->since = since;
        return FEED_STEP_IDLE;
    }
    if (!mem_has_space(s->mem, 2 * FEED_REPLY_BYTES)) return feed_job_fail(job, ERROR_FEED_MEMORY);
    t->phase = PHASE_BUILDING;
    return build_step(s, job);
}

enum feed_step feed_paxos_step(struct server *s, struct feed_job *job)
{
    if (job->paxos == NULL || job->paxos->phase == PHASE_IDLE) return idle_step(s, job);
    return job->paxos->phase == PHASE_BUILDING ? build_step(s, job) : encode_step(s, job);
}
