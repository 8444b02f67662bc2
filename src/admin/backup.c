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
 * BACKUP_IDLE_MS, or reads less than BACKUP_RATE_BYTES_S on average after the first BACKUP_GRACE_MS. The next
 * NEXT then returns an error. */
#include <stdio.h>

#include "admin/backup.h"
#include "admin/scrub.h"
#include "base/text.h"
#include "controller/integrity.h"
#include "meta/reshard.h"
#include "shard/reshard/reshard.h"

enum {
    GIVEN_BYTES = 1 << 20,
    WAIT_MS = 60000, /* Maximum time that BEGIN waits for a checkpoint. */
    ASK_AGAIN_MS = 100,
};

/* The state of a BACKUP BEGIN command that is waiting for a checkpoint to read from. */
struct begin {
    struct task task;
    struct group_id group;
    struct term term;
    struct log_index wanted;
    struct instant ask_at;
    /* In MODE paxos, the local replica must first get the writes that were acknowledged before this time. 0 once the replica has them. */
    struct instant catches_up_to;
};

/* ---- lifecycle ---- */

static void source_close(struct backup *b)
{
    if (b->source != NULL) store_export_close(b->source);
    b->source = NULL;
}

static void backup_free(struct server *s, struct backup *b)
{
    struct backup **at = &s->admin->backups;

    while (*at != b)
        at = &(*at)->next;
    *at = b->next;
    s->n_backups--;
    source_close(b);
    backup_let_go(s, b);
    b->client_ctx->backup = NULL;
    mem_free(s->mem, b->parts, b->parts_cap * sizeof *b->parts);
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
        char text[96];
        snprintf(text, sizeof text,
                 "FULL too many backups: at most %d at a time on one server; try again later",
                 BACKUPS_MAX);
        client_reply_error(s, c, text);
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
static void reply_head(const struct server *s, const struct backup_part *p, struct reply *r)
{
    const struct store_base base = store_export_base(p->copy);
    char cluster[20], slots[24];

    snprintf(cluster, sizeof cluster, "%016llx", (unsigned long long)s->identity.cluster.v);
    snprintf(slots, sizeof slots, "%u-%u", p->slot_first, p->slot_last);
    reply_map(r, 9);
    reply_map_field_str(r, "cluster", cluster);
    reply_map_field_str(r, "version", s->config.version);
    reply_map_field_uint(r, "shard", p->group.v);
    reply_map_field_str(r, "keyspace", p->keyspace.at);
    reply_map_field_str(r, "slots", slots);
    reply_map_field_uint(r, "term", base.term.v);
    reply_map_field_uint(r, "index", base.index.v);
    reply_map_field_uint(r, "keys", store_export_key_count(p->copy));
    reply_map_field_uint(r, "time", s->wall.ms > 0 ? (uint64_t)s->wall.ms : 0);
}

static bool is_known(const struct server *s, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return shard != NULL && meta_keyspace(&s->meta, shard->keyspace) != NULL &&
           !meta_reshard_is_staged(&s->meta, shard);
}

bool backup_part_of(const struct server *s, struct group_id group, struct backup_part *out)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    if (!is_known(s, group)) return false;
    *out = (struct backup_part){.group = group,
                                .keyspace = meta_keyspace(&s->meta, shard->keyspace)->name,
                                .slot_first = shard->slot_first,
                                .slot_last = shard->slot_last};
    return true;
}

static void give(struct server *s, struct backup *b, const struct backup_part *p, struct reply *r)
{
    const struct client_ctx *c = b->client_ctx;

    source_close(b);
    b->source = p->copy;
    b->group = p->group;
    b->opened = b->used = s->now;
    b->given = 0;
    notice_log_event(s, NOTICE_BACKUP, c->id, LOG_INFO,
                     "backup started by client %llu at %s: shard %u at log index %llu",
                     (unsigned long long)c->id, c->address, p->group.v,
                     (unsigned long long)store_export_base(p->copy).index.v);
    reply_head(s, p, r);
}

void backup_reply_no_export(struct shard *shard, struct reply *r)
{
    if (shard_reshard_final_index(shard).v != 0)
        reply_error(r, "TRYAGAIN a resharding has replaced the shard; back up the shards "
                       "that SHARD LIST shows now");
    else
        reply_error(r, "ERR cannot start the backup: the shard has no complete "
                       "checkpoint; try again later");
}

static void open_part(struct server *s, struct begin *w, struct backup_part *p)
{
    struct shard *shard = server_group_state_find(s, w->group)->shard;
    struct reply r = {&w->task.reply->bytes, w->task.resp};

    p->copy = shard_open_export(shard);
    if (p->copy == NULL) {
        backup_reply_no_export(shard, &r);
        return;
    }
    check(store_export_base(p->copy).index.v >= w->wanted.v);
    give(s, w->task.reply->client_ctx->backup, p, &r);
}

/* Requests a checkpoint that includes the log up to w->wanted, and opens a reader
 * (export) of that checkpoint once it exists. Returns true when BACKUP BEGIN has a reply,
 * which may be an error. */
static bool is_written(struct server *s, struct begin *w)
{
    struct group_state *gs = server_group_state_find(s, w->group);
    struct backup_part part;
    struct term term;

    if (group_state_replica(gs) == NULL || !backup_part_of(s, w->group, &part))
        return task_fail(&w->task, ERROR_NOLEADER);
    struct store *store = shard_store(gs->shard);
    if (store_checkpoint_base(store).index.v >= w->wanted.v &&
        store_partial_checkpoint_index(store, &term).v == 0) {
        open_part(s, w, &part);
        return true;
    }
    if (shard_applied_index(gs->shard).v < w->wanted.v || s->now.ns < w->ask_at.ns) return false;
    w->ask_at.ns = s->now.ns + ASK_AGAIN_MS * NS_PER_MS;
    if (shard_has_storage_job(gs->shard)) return false;
    shard_request_checkpoint(gs->shard);
    group_state_mark_dirty(s, gs);
    return false;
}

/* Returns whether the local replica is complete enough for a backup. A MODE paxos replica
 * may lack writes that a majority of the other replicas has accepted, and must fetch them
 * first. */
static bool is_complete(struct server *s, struct begin *w)
{
    struct group_state *gs = server_group_state_find(s, w->group);

    if (w->catches_up_to.ns == 0 || group_state_replica(gs) == NULL ||
        !shard_is_acceptor(gs->shard))
        return true;
    if (!shard_has_caught_up(gs->shard, w->catches_up_to)) return false;
    w->catches_up_to.ns = 0;
    w->wanted = shard_raft_status(gs->shard).last;
    return true;
}

static bool begin_step(struct server *s, struct task *t)
{
    struct begin *w = (struct begin *)(void *)t;
    struct group_state *gs = server_group_state_find(s, w->group);

    if (t->deadline.ns == 0) {
        /* The deadline is unset, so this is the task's first step. t->last_result holds the
         * result of the read that checks whether a majority still accepts this leader. */
        if (t->last_result.outcome != ERROR_NONE) return task_fail(t, t->last_result.outcome);
        if (!group_state_is_leader(gs) || shard_term(gs->shard).v != w->term.v)
            return task_fail(t, ERROR_NOLEADER);
        t->deadline.ns = s->now.ns + WAIT_MS * NS_PER_MS;
        w->catches_up_to = s->now;
        /* Let the replica start to catch up in this event loop iteration. */
        if (shard_is_acceptor(gs->shard)) group_state_mark_dirty(s, gs);
    }
    return is_complete(s, w) && is_written(s, w);
}

static void begin_too_late(struct server *s, struct task *t)
{
    struct reply r = {&t->reply->bytes, t->resp};

    (void)s;
    reply_error(&r, "NOQUORUM backup timed out: the shard's log was not committed and "
                    "checkpointed within 60 seconds; check this server's log and try again");
}

static void begin_end(struct server *s, struct task *t)
{
    struct client_ctx *c = t->reply->client_ctx;

    if (c != NULL && c->backup != NULL && c->backup->source == NULL) backup_end(s, c);
}

/* Redirects the client to the shard's leader with MOVED, or replies NOLEADER if the
 * leader is unknown. */
static void moved(struct server *s, struct client_ctx *c, const struct meta_shard *shard)
{
    const struct server_id leader = admin_leader(s, shard->group);
    const struct meta_server *server = meta_server(&s->meta, leader);
    char text[META_ADDRESS_MAX + 32];

    /* The presumed leader may be outdated, so correct it for the client's next attempt. */
    request_discover_leader(s, shard->group);
    if (server == NULL || leader.v == s->identity.server.v) {
        client_reply_error_code(s, c, ERROR_NOLEADER);
        return;
    }
    snprintf(text, sizeof text, "MOVED %u %s", shard->slot_first, server->client_address.at);
    client_reply_error(s, c, text);
}

struct group_id backup_shard(struct bytes number)
{
    int64_t v = 0;
    const bool is_number = parse_i64(number, &v) && v > META_GROUP && v <= UINT32_MAX;

    return (struct group_id){is_number ? (uint32_t)v : META_GROUP};
}

bool backup_is_here(struct server *s, struct client_ctx *c, struct group_id group)
{
    if (group.v == META_GROUP || !is_known(s, group)) {
        client_reply_error(s, c, "ERR no such shard; SHARD LIST shows the shard numbers");
        return false;
    }
    if (group_state_is_leader(server_group_state_find(s, group))) return true;
    moved(s, c, meta_shard(&s->meta, group));
    return false;
}

struct request *backup_round(struct server *s, struct group_id group)
{
    /* The read is a WATCH request without keys, which reads no data. */
    const struct forward f = {.kind = FORWARD_WATCH, .resp_version = 2};
    struct request *r = request_new(s, FORWARD_WATCH, group, 2);

    forward_encode(&r->body, &f);
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    return r;
}

static void reply_timed_out(struct server *s, struct client_ctx *c)
{
    client_reply_error(s, c,
                       "ERR backup aborted: the client was idle for 60 seconds or read "
                       "less than 1 MB per second; start the backup again");
}

static void begin(struct server *s, struct client_ctx *c, struct bytes number)
{
    const struct group_id group = backup_shard(number);
    struct backup_part fixed = backup_fixed(c->backup, group);

    /* BACKUP FIX opened a reader for this shard, but the shard's keyspace has been
     * dropped since. The reader of a shard that a resharding has replaced stays valid. */
    if (fixed.copy != NULL && !is_known(s, group) &&
        meta_reshard_successor_keyspace(&s->meta, group) == 0) {
        store_export_close(fixed.copy);
        fixed.copy = NULL;
    }
    if (fixed.copy != NULL) {
        struct reply r = immediate_reply_begin(c);
        give(s, c->backup, &fixed, &r);
        immediate_reply_end(s, c);
        return;
    }
    if (c->backup != NULL && c->backup->ended && c->backup->n_parts > 0) {
        /* This client's backup of several shards was aborted. Do not fall back to a new
         * checkpoint of this shard, which would not be consistent with the shards that
         * the client has already read. */
        reply_timed_out(s, c);
        return;
    }
    backup_end(s, c);
    if (!backup_is_here(s, c, group) || backup_new(s, c) == NULL) return;
    static const struct task_kind kind = {.size = sizeof(struct begin),
                                          .step = begin_step,
                                          .on_timeout = begin_too_late,
                                          .cleanup = begin_end};
    struct begin *w = task_new(s, c, &kind);
    const struct raft_info info = shard_raft_status(server_group_state_find(s, group)->shard);

    w->group = group;
    w->term = info.term;
    if (s->config.mutant != MUTANT_backup_of_checkpoint) w->wanted = info.last;
    task_submit_request(s, &w->task, backup_round(s, group));
    task_start(s, &w->task);
}

/* ---- NEXT ---- */

/* Reports the corrupt record with the storage engine key `ekey`, which starts the repair.
 * The error is permanent only if no healthy replica can take over. */
static void reply_corrupt(struct server *s, struct client_ctx *c, struct bytes ekey)
{
    struct group_state *gs = server_group_state_find(s, c->backup->group);
    const bool has_replica = gs != NULL && gs->shard != NULL;

    scrub_report(s, ekey);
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

static void next(struct server *s, struct client_ctx *c)
{
    struct backup *b = c->backup;

    if (b == NULL || (b->source == NULL && !b->ended)) {
        client_reply_error(s, c,
                           "ERR no backup in progress on this connection; send BACKUP "
                           "BEGIN shard first");
        return;
    }
    if (b->ended) {
        reply_timed_out(s, c);
        return;
    }
    if (!mem_has_space(s->mem, 2 * GIVEN_BYTES)) {
        client_reply_error_code(s, c, ERROR_FULL_MEMORY);
        return;
    }
    struct buf piece = buf_new(s->mem);
    const bool any = store_export_read(b->source, GIVEN_BYTES, &piece);
    struct bytes corrupt;
    if (store_export_failed(b->source, &corrupt)) {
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
    b->given += piece.len;
    b->used = s->now;
    buf_free(&piece);
    if (any) return;
    source_close(b);
    if (b->n_parts == 0) backup_free(s, b);
}

static bool is_too_old(const struct server *s, const struct backup *b)
{
    const uint64_t due_ns = b->given / BACKUP_RATE_BYTES_S * NS_PER_SEC +
                            BACKUP_GRACE_MS * NS_PER_MS;

    if (b->used.ns == 0 || b->ended) return false;
    return (b->source != NULL && s->now.ns - b->opened.ns > due_ns) ||
           s->now.ns - b->used.ns > BACKUP_IDLE_MS * NS_PER_MS;
}

void backups_on_iteration(struct server *s)
{
    for (struct backup *b = s->admin->backups; b != NULL; b = b->next) {
        backup_hold_on_iteration(s, b);
        if (!is_too_old(s, b)) continue;
        server_log(s, LOG_WARNING, "backup aborted: client %llu was idle or read too slowly",
                   (unsigned long long)b->client_ctx->id);
        source_close(b);
        backup_let_go(s, b);
        b->ended = true;
    }
}

void backup_command(struct server *s, struct client_ctx *c, const struct command *command,
                    const struct bytes *args, uint32_t n_args)
{
    switch ((int)command->id) {
    case COMMAND_BACKUP_HOLD: backup_hold(s, c, args + 2, n_args - 2); return;
    case COMMAND_BACKUP_FIX: backup_fix(s, c); return;
    case COMMAND_BACKUP_BEGIN: begin(s, c, args[2]); return;
    case COMMAND_BACKUP_NEXT: next(s, c); return;
    case COMMAND_BACKUP_DONE:
        backup_time_set(s);
        client_reply_simple(s, c, "OK");
        return;
    default:
        backup_end(s, c);
        client_reply_simple(s, c, "OK");
        return;
    }
}
