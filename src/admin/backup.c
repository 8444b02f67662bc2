/* SPDX-License-Identifier: Apache-2.0 */
/* Implements BACKUP BEGIN, NEXT and END, which stream one shard's keys, as of one log
 * index, to a client.
 *
 * BEGIN has three steps:
 *    1. Confirm with a majority that this server is still the leader.
 *    2. Wait until everything that was in the log at BEGIN is committed and checkpointed.
 *    3. Open an export (a reader) of that checkpoint. Each NEXT returns one piece of the
 *       export.
 *
 * Only the leader serves backups. The leader's log has every write that was acknowledged
 * before BEGIN, so the backup has them too, even with ACK async. An open export contains
 * only committed data, so it stays valid if this server loses leadership.
 *
 * At most BACKUPS_MAX backups run at a time. An open export prevents the storage engine
 * from reclaiming space. A backup is therefore aborted if its client is idle for
 * BACKUP_IDLE_MS, or reads less than BACKUP_RATE_BYTES_S on average after the first
 * BACKUP_GRACE_MS. The next NEXT then returns an error. */
#include <stdio.h>

#include "admin/backup.h"
#include "admin/scrub.h"
#include "base/mutation.h"
#include "base/text.h"
#include "controller/reconcile/integrity.h"
#include "meta/former_shard.h"
#include "meta/reshard.h"
#include "route/request/task.h"
#include "shard/multi/replication/site_completeness.h"
#include "shard/replica/relog.h"
#include "shard/reshard/reshard.h"

#define BACKUP_ABORTED                                                                             \
    "ERR backup aborted: the client was idle for 60 seconds or read less than 1 MB per second; "   \
    "start the backup again"
#define NO_SUCH_SHARD "ERR no such shard; SHARD LIST shows the shard numbers"

enum {
    CHUNK_BYTES = 1 << 20,
    CHECKPOINT_WAIT_MS = 60000, /* Maximum time that BEGIN waits for a checkpoint. */
    CHECKPOINT_RETRY_MS = 100,
    PEER_WAIT_MS = 5000,
    PEER_POLL_MS = 10,
};

/* The state of a BACKUP BEGIN command that is waiting for a checkpoint to read from. */
struct backup_begin_task {
    struct task task;
    struct group_id group;
    struct term term;
    struct log_index required_index;
    struct instant next_checkpoint_request_at;
    /* In MODE paxos, the local replica must first get the writes that were acknowledged before this
     * time. 0 once the replica has them. */
    struct instant catch_up_to;
    /* In MODE multi, the replica first waits for the others' writes before this time. */
    int64_t begun_ms;
    struct site_completeness completeness;
};

/* ---- lifecycle ---- */

static void close_backup_export(struct backup *b)
{
    if (b->reader != NULL) store_export_close(b->reader);
    b->reader = NULL;
}

static void backup_free(struct server *s, struct backup *b)
{
    struct backup **at = &s->admin->backups;

    while (*at != b)
        at = &(*at)->next;
    *at = b->next;
    s->n_backups--;
    close_backup_export(b);
    backup_release_hold(s, b);
    b->client_ctx->backup = NULL;
    mem_free(s->mem, b->held_shards, b->held_shards_cap * sizeof *b->held_shards);
    mem_free(s->mem, b, sizeof *b);
}

void backup_end(struct server *s, struct client_ctx *c)
{
    if (c->backup != NULL) backup_free(s, c->backup);
}

void backups_free(struct server *s)
{
    while (s->admin->backups != NULL)
        backup_free(s, s->admin->backups);
}

struct backup *backup_new(struct server *s, struct client_ctx *c)
{
    if (s->n_backups >= BACKUPS_MAX) {
        client_reply_errorf(
            s, c, "FULL too many backups: at most %d at a time on one server; try again later",
            BACKUPS_MAX);
        return NULL;
    }
    struct backup *b = mem_alloc_zeroed(s->mem, sizeof *b);
    b->client_ctx = c;
    b->next = s->admin->backups;
    s->admin->backups = c->backup = b;
    s->n_backups++;
    return b;
}

/* ---- BEGIN ---- */

/* Writes the reply to BACKUP BEGIN, which identifies the shard and the log position of
 * the backup. */
static void reply_backup_header(const struct server *s, const struct backup_shard_export *p,
                                const struct site_completeness *completeness, struct reply *r)
{
    const struct store_base base = store_export_base(p->reader);
    const bool has_exception = completeness_has_exception(&completeness->writes);
    char cluster[20], slots[24], text[COMPLETENESS_TEXT_SIZE];

    snprintf(cluster, sizeof cluster, "%016llx", (unsigned long long)s->identity.cluster.v);
    snprintf(slots, sizeof slots, "%u-%u", p->slot_first, p->slot_last);
    reply_map(r, has_exception ? 11 : 9);
    reply_map_field_str(r, "cluster", cluster);
    reply_map_field_str(r, "version", s->config.version);
    reply_map_field_uint(r, "shard", p->group.v);
    reply_map_field_str(r, "keyspace", p->keyspace.at);
    reply_map_field_str(r, "slots", slots);
    reply_map_field_uint(r, "term", base.term.v);
    reply_map_field_uint(r, "index", base.index.v);
    reply_map_field_uint(r, "keys", store_export_key_count(p->reader));
    reply_map_field_uint(r, "time", s->wall.ms > 0 ? (uint64_t)s->wall.ms : 0);
    if (!has_exception) return;
    (void)completeness_format(&completeness->writes, text);
    reply_map_field_str(r, "complete", text);
    reply_map_field_uint(r, "isolated", completeness->is_isolated);
}

static bool is_serving_shard(const struct server *s, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return shard != NULL && meta_keyspace(&s->meta, shard->keyspace) != NULL &&
           !meta_reshard_is_staged(&s->meta, shard);
}

bool backup_describe_shard(const struct server *s, struct group_id group,
                           struct backup_shard_export *out)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    if (!is_serving_shard(s, group)) return false;
    *out = (struct backup_shard_export){.group = group,
                                        .keyspace = meta_keyspace(&s->meta, shard->keyspace)->name,
                                        .slot_first = shard->slot_first,
                                        .slot_last = shard->slot_last};
    return true;
}

static void start_streaming_export(struct server *s, struct backup *b,
                                   const struct backup_shard_export *p,
                                   const struct site_completeness *completeness, struct reply *r)
{
    const struct client_ctx *c = b->client_ctx;

    close_backup_export(b);
    b->reader = p->reader;
    b->group = p->group;
    b->opened_at = b->last_used_at = s->now;
    b->sent_bytes = 0;
    notice_log_event(s, NOTICE_BACKUP, c->id, LOG_INFO,
                     "backup started by client %llu at %s: shard %u at log index %llu",
                     (unsigned long long)c->id, c->address, p->group.v,
                     (unsigned long long)store_export_base(p->reader).index.v);
    reply_backup_header(s, p, completeness, r);
}

void backup_reply_export_failed(const struct server *s, struct group_id group, struct reply *r)
{
    const struct meta_shard *record = meta_shard(&s->meta, group);

    if (record == NULL || meta_shard_is_dropped(record))
        reply_error(r, NO_SUCH_SHARD);
    else if (shard_reshard_final_index(server_group_state_find(s, group)->shard).v != 0)
        reply_error(r, "TRYAGAIN a resharding has replaced the shard; back up the shards "
                       "that SHARD LIST shows now");
    else
        reply_error(r, "ERR cannot start the backup: the shard has no complete "
                       "checkpoint; try again later");
}

static void open_shard_export(struct server *s, struct backup_begin_task *begin,
                              struct backup_shard_export *p)
{
    struct shard *shard = server_group_state_find(s, begin->group)->shard;
    struct reply r = {&begin->task.reply->bytes, begin->task.resp};

    p->reader = shard_open_export(shard);
    if (p->reader == NULL) {
        backup_reply_export_failed(s, begin->group, &r);
        return;
    }
    check(store_export_base(p->reader).index.v >= begin->required_index.v);
    start_streaming_export(s, begin->task.reply->client_ctx->backup, p, &begin->completeness, &r);
}

/* Requests a checkpoint that includes the log up to begin->required_index, and opens a reader
 * (export) of that checkpoint once it exists. Returns true when BACKUP BEGIN has a reply,
 * which may be an error. */
static bool open_export_if_checkpointed(struct server *s, struct backup_begin_task *begin)
{
    struct group_state *gs = server_group_state_find(s, begin->group);
    struct backup_shard_export part;
    struct term term;

    if (group_state_replica(gs) == NULL || !backup_describe_shard(s, begin->group, &part))
        return task_fail(&begin->task, ERROR_NOLEADER);
    struct store *store = shard_store(gs->shard);
    if (store_checkpoint_base(store).index.v >= begin->required_index.v &&
        store_partial_checkpoint_index(store, &term).v == 0) {
        open_shard_export(s, begin, &part);
        return true;
    }
    if (shard_applied_index(gs->shard).v < begin->required_index.v ||
        s->now.ns < begin->next_checkpoint_request_at.ns)
        return false;
    begin->next_checkpoint_request_at.ns = s->now.ns + CHECKPOINT_RETRY_MS * NS_PER_MS;
    if (shard_has_storage_job(gs->shard)) return false;
    shard_request_checkpoint(gs->shard);
    group_state_mark_dirty(s, gs);
    return false;
}

/* Returns whether a MODE multi replica has the earlier writes of each peer that still replies. */
static bool has_writes_of_peers(struct server *s, struct backup_begin_task *begin,
                                struct group_state *gs)
{
    if (site_request_completeness(gs->shard, s->now)) group_state_mark_dirty(s, gs);
    begin->completeness = site_get_completeness(gs->shard, s->now, s->wall, begin->begun_ms);
    task_schedule_wakeup(s, (struct instant){s->now.ns + PEER_POLL_MS * NS_PER_MS});
    return !begin->completeness.is_awaited ||
           s->now.ns > begin->catch_up_to.ns + PEER_WAIT_MS * NS_PER_MS;
}

/* Returns whether the local replica has all writes that the backup needs. A MODE paxos replica may
 * lack writes that a majority of the other replicas has accepted, and must fetch them first. */
static bool is_replica_complete(struct server *s, struct backup_begin_task *begin)
{
    struct group_state *gs = server_group_state_find(s, begin->group);

    if (begin->catch_up_to.ns == 0 || group_state_replica(gs) == NULL ||
        shard_has_capability(gs->shard, CAPABILITY_LEADER))
        return true;
    if (shard_has_capability(gs->shard, CAPABILITY_MAJORITY_CATCH_UP)
            ? !shard_has_caught_up(gs->shard, begin->catch_up_to)
            : !has_writes_of_peers(s, begin, gs))
        return false;
    begin->catch_up_to.ns = 0;
    begin->required_index = shard_raft_status(gs->shard).last;
    return true;
}

static bool backup_begin_step(struct server *s, struct task *t)
{
    struct backup_begin_task *begin = (struct backup_begin_task *)(void *)t;
    struct group_state *gs = server_group_state_find(s, begin->group);

    if (t->deadline.ns == 0) {
        /* The deadline is unset, so this is the task's first step. t->last_result holds the
         * result of the read that checks whether a majority still accepts this leader. */
        if (t->last_result.outcome != ERROR_NONE) return task_fail(t, t->last_result.outcome);
        if (!group_state_is_leader(gs) || shard_term(gs->shard).v != begin->term.v)
            return task_fail(t, ERROR_NOLEADER);
        t->deadline.ns = s->now.ns + CHECKPOINT_WAIT_MS * NS_PER_MS;
        begin->catch_up_to = s->now;
        begin->begun_ms = s->wall.ms + 1;
        /* Let the replica start to catch up in this event loop iteration. */
        if (shard_has_capability(gs->shard, CAPABILITY_MAJORITY_CATCH_UP))
            group_state_mark_dirty(s, gs);
    }
    return is_replica_complete(s, begin) && open_export_if_checkpointed(s, begin);
}

static void finish_backup_begin(struct server *s, struct task *t)
{
    struct client_ctx *c = t->reply->client_ctx;

    if (c != NULL && c->backup != NULL && c->backup->reader == NULL) backup_end(s, c);
}

/* Redirects the client to the shard's leader with MOVED, or replies NOLEADER if the
 * leader is unknown. */
static void reply_moved_to_leader(struct server *s, struct client_ctx *c,
                                  const struct meta_shard *shard)
{
    const struct server_id leader = admin_known_leader(s, shard->group);
    const struct meta_server *server = meta_server(&s->meta, leader);

    /* The presumed leader may be outdated, so correct it for the client's next attempt. */
    request_discover_leader(s, shard->group);
    if (server == NULL || leader.v == s->identity.server.v) {
        client_reply_error_code(s, c, ERROR_NOLEADER);
        return;
    }
    client_reply_errorf(s, c, "MOVED %u %s", shard->slot_first, server->client_address.at);
}

struct group_id backup_parse_shard_id(struct bytes number)
{
    int64_t v = 0;
    const bool is_number = parse_i64(number, &v) && v > META_GROUP && v <= UINT32_MAX;

    return (struct group_id){is_number ? (uint32_t)v : META_GROUP};
}

/* Returns false, and replies with an error, if the local replica of the shard waits until the
 * operator accepts a loss in its log. */
static bool check_log_is_intact(struct server *s, struct client_ctx *c, struct group_id group)
{
    const struct shard *replica = server_find_replica(s, group);

    if (replica == NULL || !shard_awaits_loss_acceptance(replica)) return true;
    client_reply_errorf(
        s, c,
        "CORRUPT the log of shard %u may have lost acknowledged writes; sennit status shows "
        "how to continue",
        group.v);
    return false;
}

/* Returns whether the shard exists and this server leads it. If not, also replies to the
 * client with an error or a redirect. */
static bool backup_check_leads_shard(struct server *s, struct client_ctx *c, struct group_id group)
{
    if (group.v == META_GROUP || !is_serving_shard(s, group)) {
        client_reply_error(s, c, NO_SUCH_SHARD);
        return false;
    }
    if (group_state_is_leader(server_group_state_find(s, group))) return true;
    if (check_log_is_intact(s, c, group)) reply_moved_to_leader(s, c, meta_shard(&s->meta, group));
    return false;
}

void backup_begin_command(struct server *s, struct client_ctx *c, struct bytes number)
{
    const struct group_id group = backup_parse_shard_id(number);
    struct backup_shard_export fixed = backup_take_fixed_export(c->backup, group);

    /* BACKUP FIX opened a reader for this shard, but the shard's keyspace has been
     * dropped since. The reader of a shard that a resharding has replaced stays valid. */
    if (fixed.reader != NULL && !is_serving_shard(s, group) &&
        meta_reshard_successor_keyspace(&s->meta, group) == 0) {
        store_export_close(fixed.reader);
        fixed.reader = NULL;
    }
    if (fixed.reader != NULL) {
        struct reply r = immediate_reply_begin(c);
        start_streaming_export(s, c->backup, &fixed, &(struct site_completeness){0}, &r);
        immediate_reply_end(s, c);
        return;
    }
    if (c->backup != NULL && c->backup->is_aborted && c->backup->n_held_shards > 0) {
        /* This client's backup of several shards was aborted. Do not fall back to a new
         * checkpoint of this shard, which would not be consistent with the shards that
         * the client has already read. */
        client_reply_error(s, c, BACKUP_ABORTED);
        return;
    }
    backup_end(s, c);
    if (!backup_check_leads_shard(s, c, group) || backup_new(s, c) == NULL) return;
    static const struct task_kind kind = {
        .size = sizeof(struct backup_begin_task),
        .step = backup_begin_step,
        .timeout_error = "NOQUORUM backup timed out: the shard's log was not committed and "
                         "checkpointed within 60 seconds; check this server's log and try again",
        .cleanup = finish_backup_begin};
    struct backup_begin_task *begin = task_new(s, c, &kind);
    const struct raft_info info = shard_raft_status(server_group_state_find(s, group)->shard);

    begin->group = group;
    begin->term = info.term;
    if (!IS_MUTANT(s->config.mutant, backup_of_checkpoint)) begin->required_index = info.last;
    task_submit_request(s, &begin->task, request_new_leader_check(s, group));
    task_start(s, &begin->task);
}

/* ---- NEXT ---- */

/* Reports the corrupt record with the storage engine key `engine_key`, which starts the repair.
 * The error is permanent only if no healthy replica can take over. */
static void reply_corrupt(struct server *s, struct client_ctx *c, struct bytes engine_key)
{
    struct group_state *gs = server_group_state_find(s, c->backup->group);
    const bool has_replica = gs != NULL && gs->shard != NULL;

    scrub_report_corrupt_record(s, engine_key);
    if (has_replica) integrity_advance_checks(s, gs);
    if (has_replica && shard_service(gs->shard) == SERVICE_LAST_RESORT)
        client_reply_error(s, c,
                           "CORRUPT a stored record of this shard failed its checksum; "
                           "the server log names the key; run KEYSPACE CHECK to repair it, "
                           "or overwrite or delete the key, then run the backup again");
    else
        client_reply_error(s, c,
                           "TRYAGAIN a stored record of this replica is corrupt, and a "
                           "healthy replica is taking over; send BACKUP BEGIN again");
}

void backup_next_command(struct server *s, struct client_ctx *c)
{
    struct backup *b = c->backup;

    if (b == NULL || (b->reader == NULL && !b->is_aborted)) {
        client_reply_error(s, c,
                           "ERR no backup in progress on this connection; send BACKUP "
                           "BEGIN shard first");
        return;
    }
    if (b->is_aborted) {
        client_reply_error(s, c, BACKUP_ABORTED);
        return;
    }
    if (!mem_has_space(s->mem, 2 * CHUNK_BYTES)) {
        client_reply_error_code(s, c, ERROR_FULL_MEMORY);
        return;
    }
    struct buf piece = buf_new(s->mem);
    const bool any = store_export_read(b->reader, CHUNK_BYTES, &piece);
    struct bytes corrupt;
    if (store_export_failed(b->reader, &corrupt)) {
        buf_free(&piece);
        reply_corrupt(s, c, corrupt);
        return;
    }
    struct reply r = immediate_reply_begin(c);
    if (any)
        reply_bulk(&r, buf_bytes(&piece));
    else
        reply_null(&r);
    immediate_reply_end(s, c);
    b->sent_bytes += piece.len;
    b->last_used_at = s->now;
    buf_free(&piece);
    if (any) return;
    close_backup_export(b);
    if (b->n_held_shards == 0) backup_free(s, b);
}

static bool is_backup_idle_or_slow(const struct server *s, const struct backup *b)
{
    const uint64_t allowed_ns = b->sent_bytes / BACKUP_RATE_BYTES_S * NS_PER_SEC +
                                BACKUP_GRACE_MS * NS_PER_MS;

    if (b->last_used_at.ns == 0 || b->is_aborted) return false;
    return (b->reader != NULL && s->now.ns - b->opened_at.ns > allowed_ns) ||
           s->now.ns - b->last_used_at.ns > BACKUP_IDLE_MS * NS_PER_MS;
}

void backups_on_iteration(struct server *s)
{
    for (struct backup *b = s->admin->backups; b != NULL; b = b->next) {
        backup_hold_on_iteration(s, b);
        if (!is_backup_idle_or_slow(s, b)) continue;
        server_log(s, LOG_WARNING, "backup aborted: client %llu was idle or read too slowly",
                   (unsigned long long)b->client_ctx->id);
        close_backup_export(b);
        backup_release_hold(s, b);
        b->is_aborted = true;
    }
}

void backup_end_command(struct server *s, struct client_ctx *c)
{
    backup_end(s, c);
    client_reply_simple(s, c, "OK");
}

void backup_done_command(struct server *s, struct client_ctx *c)
{
    backup_time_record_success(s);
    client_reply_simple(s, c, "OK");
}
