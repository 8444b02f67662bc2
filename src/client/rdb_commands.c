/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SAVE, BGSAVE, LASTSAVE, SYNC and the handshake of a replica. See rdb_commands.h. */
#include "client/rdb_commands.h"

#include "context/rdb_host.h"
#include "meta/admission/admission.h"
#include "route/request/authorize.h"
#include "route/request/task.h"

enum {
    WAIT_POLL_MS = 10,
    TRANSFER_POLL_MS = 1,
    RDB_KEEPALIVE_MS = 1000,
    /* A client that stops reading holds disk space and delays other transfers. */
    STALL_TIMEOUT_MS = 60000,
    UNSENT_BYTES_MAX = 512 << 10,
};

#define REFUSAL_OF_REPLICAS                                                                        \
    "is not supported: a Redis server can't replicate from sennit; copy the data with `sennit "    \
    "export`"

static struct instant after_ms(const struct server *s, uint64_t ms)
{
    return (struct instant){s->now.ns + ms * NS_PER_MS};
}

static bool refuse_without_host(struct server *s, struct client *c)
{
    if (s->config.rdb != NULL) return false;
    client_reply_error(s, &c->client_ctx, "ERR this server cannot write RDB files");
    return true;
}

/* Replies with an error and returns true unless this server may store the keys of all keyspaces. */
static bool refuse_file_of_keys(struct server *s, struct client *c)
{
    struct admission a = admission_new(s->mem);
    bool is_admitted = true;

    if (refuse_without_host(s, c)) return true;
    for (uint32_t i = 0; is_admitted && i < s->meta.n_keyspaces; i++)
        is_admitted = admission_check(&(struct move){.kind = MOVE_SAVE,
                                                     .keyspace = s->meta.keyspaces[i]->name.at,
                                                     .from = &s->meta.keyspaces[i]->policy,
                                                     .region = s->config.region},
                                      &a);
    if (!is_admitted)
        client_reply_errorf(s, &c->client_ctx, "%s %.*s", a.code, (int)a.refusal.len,
                            (const char *)a.refusal.at);
    admission_free(&a);
    return !is_admitted;
}

/* ---- SAVE, BGSAVE, LASTSAVE ---- */

/* The task's state is the number of the host's request. */
static bool save_step(struct server *s, struct task *t)
{
    struct reply r = {&t->reply->bytes, t->resp};
    const struct client_ctx *c = t->reply->client_ctx;
    const char *result = s->config.rdb->save(s->config.rdb->ctx, &t->step_state);

    if (result == NULL)
        task_schedule_wakeup(s, after_ms(s, WAIT_POLL_MS));
    else if (strcmp(result, "OK") == 0)
        reply_ok(&r);
    else if (c != NULL && client_viewer(c, COMMAND_SAVE).level >= SEES_NAMES)
        reply_error(&r, result); /* The reason can name a key. */
    else
        reply_error(&r, "ERR cannot make the RDB file; the server log has the reason");
    return result != NULL;
}

void save_command(struct server *s, struct client *c)
{
    if (!refuse_file_of_keys(s, c))
        task_start(s, task_new_wait(s, &c->client_ctx, save_step, NULL));
}

void bgsave_command(struct server *s, struct client *c, const struct bytes *args, uint32_t n_args)
{
    uint64_t request = 0;

    if (n_args > 2 || (n_args == 2 && !bytes_equal_nocase(args[1], "schedule"))) {
        client_reply_error_code(s, &c->client_ctx, ERROR_SYNTAX);
        return;
    }
    if (refuse_file_of_keys(s, c)) return;
    const char *error = s->config.rdb->save(s->config.rdb->ctx, &request);
    if (error != NULL)
        client_reply_error(s, &c->client_ctx, error);
    else
        client_reply_simple(s, &c->client_ctx, "Background saving started");
}

void lastsave_command(struct server *s, struct client *c)
{
    client_reply_int(s, &c->client_ctx,
                     s->config.rdb != NULL ? s->config.rdb->last_save_s(s->config.rdb->ctx) : 0);
}

/* ---- SYNC ---- */

/* The task's own reply is empty or an error. The transfer is sent as push messages before it. */
struct sync_task {
    struct task task;
    uint64_t request;
    bool has_begun; /* The client has been sent the start of the file. */
    struct instant poll_at, sent_at;
};

static void send_raw_bytes(struct server *s, struct sync_task *sync, struct bytes bytes)
{
    struct pending_reply *a = push_message_begin_separate(sync->task.reply->client_ctx);

    buf_put(&a->bytes, bytes.at, bytes.len);
    push_message_end(s, a);
    sync->sent_at = s->now;
}

/* Ends the task with an error. Once the file has begun, the client would take an error reply for
 * a part of the file, so the connection is closed instead. The audit log gets the error. */
static bool fail_sync(struct server *s, struct sync_task *sync, const char *error, const char *why)
{
    struct task *t = &sync->task;

    if (sync->has_begun) client_close_async(s, client_of_ctx(t->reply->client_ctx), why);
    reply_error(TASK_REPLY(t), error);
    return true;
}

/* Passes the host's next bytes to the client, and returns the result of the transfer or NULL. */
static const char *forward_bytes(struct server *s, struct sync_task *sync, const struct client *c)
{
    struct buf bytes = buf_new(s->mem);
    const char *result = s->config.rdb->read_transfer(
        s->config.rdb->ctx, &sync->request, c->replconf.filter == SYNC_FILTER_FUNCTIONS, &bytes);

    sync->has_begun |= bytes.len > 0;
    if (bytes.len > 0)
        send_raw_bytes(s, sync, buf_bytes(&bytes));
    else if (!sync->has_begun && s->now.ns >= sync->sent_at.ns + RDB_KEEPALIVE_MS * NS_PER_MS)
        send_raw_bytes(s, sync, BYTES_OF("\n"));
    sync->poll_at = after_ms(s, bytes.len > 0     ? 0
                                : sync->has_begun ? TRANSFER_POLL_MS
                                                  : WAIT_POLL_MS);
    buf_free(&bytes);
    return result;
}

static bool sync_step(struct server *s, struct task *t)
{
    struct sync_task *sync = (struct sync_task *)(void *)t;
    struct client *c = client_of_ctx(t->reply->client_ctx);

    if (!c->client_ctx.authenticated ||
        !authorize_command(s, &c->client_ctx, c->client_ctx.database, ACL_LOG_TOPLEVEL,
                           command_by_id(COMMAND_SYNC), &BYTES_OF("SYNC"), 1, NULL))
        return fail_sync(s, sync, "NOPERM this user may no longer run SYNC",
                         "its user may no longer run SYNC");
    if (c->client_ctx.pending_reply_bytes >= UNSENT_BYTES_MAX) {
        task_schedule_wakeup(s, after_ms(s, WAIT_POLL_MS));
        return s->now.ns >= sync->sent_at.ns + STALL_TIMEOUT_MS * NS_PER_MS &&
               fail_sync(s, sync, "ERR the client does not read the RDB file",
                         "it has not read its RDB file for 60 s");
    }
    const char *result = s->now.ns >= sync->poll_at.ns ? forward_bytes(s, sync, c) : NULL;
    if (result == NULL) {
        task_schedule_wakeup(s, sync->poll_at);
        return false;
    }
    if (strcmp(result, "OK") != 0)
        return fail_sync(s, sync, result, "the transfer of its RDB file has failed");
    c->close_after_reply = true;
    return true;
}

static void sync_cleanup(struct server *s, struct task *t)
{
    if (((struct sync_task *)(void *)t)->request != 0)
        s->config.rdb->end_transfer(s->config.rdb->ctx);
}

void sync_command(struct server *s, struct client *c)
{
    static const struct task_kind kind = {
        .size = sizeof(struct sync_task), .step = sync_step, .cleanup = sync_cleanup};

    if (c->replconf.is_replica) {
        client_reply_error(s, &c->client_ctx,
                           "NOMASTERLINK SYNC of a replica " REFUSAL_OF_REPLICAS);
    } else if (c->replconf.filter == SYNC_FILTER_UNKNOWN) {
        client_reply_error(s, &c->client_ctx, "ERR REPLCONF rdb-filter-only must be functions");
    } else if (c->replconf.filter == SYNC_FILTER_FUNCTIONS ? !refuse_without_host(s, c)
                                                           : !refuse_file_of_keys(s, c)) {
        struct sync_task *sync = task_new(s, &c->client_ctx, &kind);
        sync->sent_at = s->now;
        task_start(s, &sync->task);
    }
}

/* ---- REPLCONF, PSYNC ---- */

static void record_replconf(struct client *c, const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 1; i + 1 < n_args; i += 2) {
        if (bytes_equal_nocase(args[i], "listening-port")) c->replconf.is_replica = true;
        if (bytes_equal_nocase(args[i], "rdb-filter-only"))
            c->replconf.filter = bytes_equal_nocase(args[i + 1], "functions")
                                     ? SYNC_FILTER_FUNCTIONS
                                     : SYNC_FILTER_UNKNOWN;
    }
}

/* After a live migration, the old Redis server is configured as a replica of sennit, which makes it
 * read-only. After NOMASTERLINK, Redis keeps its data and retries once a second. After any other
 * error, Redis tries SYNC, and retries immediately. */
bool reply_if_replica_handshake(struct server *s, struct client *c, const struct bytes *args,
                                uint32_t n_args)
{
    if (n_args > 1 && bytes_equal_nocase(args[0], "replconf")) {
        record_replconf(c, args, n_args);
        client_reply_simple(s, &c->client_ctx, "OK");
    } else if (bytes_equal_nocase(args[0], "psync")) {
        c->replconf.is_replica = true;
        client_reply_error(s, &c->client_ctx, "NOMASTERLINK PSYNC " REFUSAL_OF_REPLICAS);
    } else {
        return false;
    }
    return true;
}
