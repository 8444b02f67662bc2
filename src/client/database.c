/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements SELECT and SWAPDB, and handles commands in a numbered database
 * that has no keyspace.
 *
 * Such a database reads as empty, so tools that inspect all sixteen databases create
 * nothing. However, another server may just have created the keyspace and acknowledged a
 * write. The command therefore waits for a lookup, which brings this server's cluster
 * metadata up to date with the meta leader. The lookup also creates the keyspace if the
 * command needs a shard. The client is held meanwhile, which keeps its pipeline in
 * order. */
#include "data/keys/database.h"

#include "client/client.h"
#include "controller/meta_position.h"
#include "data/collection/blocking.h"
#include "route/request/task.h"
#include "store/scratch_store.h"

/* ---- SELECT, SWAPDB ---- */

static bool databases_are_unsupported(const struct server *s)
{
    return s->meta.has_cluster && s->meta.cluster.feature_level < META_FEATURE_DATABASES;
}

void database_select_command(struct server *s, struct client *c, struct bytes number)
{
    uint8_t database = 0;
    enum error_code error = database_parse_number(number, &database);

    if (database != 0 && databases_are_unsupported(s)) error = ERROR_DB_VERSION;
    if (error != ERROR_NONE) {
        client_reply_error_code(s, &c->client_ctx, error);
        return;
    }
    c->client_ctx.database = database;
    client_reply_simple(s, &c->client_ctx, "OK");
}

void database_swapdb_command(struct server *s, struct client *c, const struct bytes *args)
{
    uint8_t databases[2];
    const enum error_code first = database_parse_number(args[1], &databases[0]);
    const enum error_code second = database_parse_number(args[2], &databases[1]);

    if (first != ERROR_NONE && first != ERROR_DB_INDEX)
        client_reply_error(s, &c->client_ctx, "ERR invalid first DB index");
    else if (second != ERROR_NONE && second != ERROR_DB_INDEX)
        client_reply_error(s, &c->client_ctx, "ERR invalid second DB index");
    else if (first != ERROR_NONE || second != ERROR_NONE)
        client_reply_error_code(s, &c->client_ctx, ERROR_DB_INDEX);
    else if (databases[0] == databases[1])
        client_reply_simple(s, &c->client_ctx, "OK");
    else if (s->meta.cluster.feature_level < META_FEATURE_DATABASES)
        client_reply_error_code(s, &c->client_ctx,
                                s->meta.has_cluster ? ERROR_DB_VERSION : ERROR_NOLEADER);
    else
        keyspace_run_swapdb(s, &c->client_ctx,
                            &(struct meta_command){.kind = META_COMMAND_SWAP,
                                                   .databases = {databases[0], databases[1]}});
}

void database_mirror_swapdb_command(struct server *s, struct client *c, const struct bytes *args)
{
    uint8_t first, second;

    if (!c->client_ctx.is_importing)
        client_reply_error_code(s, &c->client_ctx, ERROR_NOT_IMPORT);
    else if (database_parse_number(args[2], &first) != ERROR_NONE ||
             database_parse_number(args[3], &second) != ERROR_NONE)
        client_reply_error_code(s, &c->client_ctx, ERROR_DB_INDEX);
    else if (meta_keyspace_by_name(&s->meta, args[4]) == NULL)
        client_reply_error_code(s, &c->client_ctx, ERROR_NOKEYSPACE);
    else
        keyspace_run_swapdb(s, &c->client_ctx,
                            &(struct meta_command){.kind = META_COMMAND_SWAP_MIRROR,
                                                   .databases = {first, second},
                                                   .name = args[4]});
}

/* ---- the lookup, which is a task with an empty reply ---- */

bool lookup_finish(struct task *t, enum error_code failure)
{
    struct client *c = client_of_ctx(t->reply->client_ctx);

    c->lookup_state = LOOKUP_DONE;
    c->lookup_failure = failure;
    return true;
}

static struct request *new_create_keyspace_request(struct server *s, uint32_t database)
{
    const struct meta_command command = {.kind = META_COMMAND_DATABASE, .databases = {database}};
    struct request *r = request_new_meta_command(s, 2, &command);

    /* Creating the database's keyspace is idempotent, so the request is retried like a
     * read if the leader is lost. */
    r->writes = false;
    r->reads_only = true;
    return r;
}

static enum error_code lookup_error_of(const struct task_result *last)
{
    if (last->outcome != ERROR_NONE) return ERROR_NOLEADER;
    if (last->bytes.len == 0 || last->bytes.at[0] != '-') return ERROR_NONE;
    return bytes_start_with(last->bytes, "-FULL a cluster") ? ERROR_DB_FULL : ERROR_NOLEADER;
}

/* Runs the next step of the lookup that brings this server's metadata up to date for a
 * numbered database. The lookup first requests the meta shard's log position, and waits
 * until this server has applied it. Then, for each database that needs a keyspace, the
 * lookup sends the meta command that creates the keyspace and requests the position
 * again. Bit n of the task's state is set while database n still needs its keyspace. */
static bool database_lookup_step(struct server *s, struct task *t)
{
    const enum error_code failure = lookup_error_of(&t->last_result);

    if (failure != ERROR_NONE) return lookup_finish(t, failure);
    if (t->n_requests % 2 == 0) {
        task_submit_request(s, t, meta_position_request(s));
        return false;
    }
    t->deadline = t->last_result.deadline;
    if (controller_meta_applied_index(s).v < t->last_result.seen.index.v || !s->meta.has_cluster)
        return false;
    if (databases_are_unsupported(s)) return lookup_finish(t, ERROR_DB_VERSION);
    for (uint32_t n = 0; n < N_DATABASES; n++) {
        if ((t->step_state & 1u << n) == 0 || s->meta.databases[n] != NULL) continue;
        t->step_state &= ~(1u << n);
        task_submit_request(s, t, new_create_keyspace_request(s, n));
        return false;
    }
    return lookup_finish(t, ERROR_NONE);
}

static void lookup_on_timeout(struct server *s, struct task *t)
{
    (void)s;
    (void)lookup_finish(t, ERROR_NOLEADER);
}

struct task *lookup_start(struct server *s, struct client *c, task_step_fn *step)
{
    struct task *t = task_new_wait(s, &c->client_ctx, step, lookup_on_timeout);

    c->lookup_state = LOOKUP_RUNNING;
    task_start_deferred(s, t);
    return t;
}

/* ---- commands ---- */

/* Returns whether the command may leave state in a shard, so that its database must have
 * a keyspace. Such state is a write, a watch, or an entry in a queue of blocked
 * commands. */
static bool command_needs_keyspace(const struct client *c, const struct command *command,
                                   const struct bytes *args, uint32_t n_args)
{
    struct blocking_call call = {.command = command, .args = args, .n_args = n_args};
    const struct server *s = c->client_ctx.server;

    if (c->in_multi)
        return (command->flags & (CF_SHARD | CF_KEYLESS | CF_FANOUT)) != 0 ||
               command->id == COMMAND_SWAPDB;
    if (!(command->flags & CF_SHARD)) return command->id == COMMAND_WATCH;
    return (command->flags & (CF_WRITE | CF_LOCK)) != 0 || command_is_script(command) ||
           shard_lock_wait_ms(command, args, n_args) > 0 || blocking_parse(&call, s->wall, s->mem);
}

static bool command_reads_database(const struct command *command)
{
    return (command->flags & (CF_SHARD | CF_WHOLE_DATABASE)) != 0;
}

bool database_lookup_if_needed(struct server *s, struct client *c, const struct command *command,
                               const struct bytes *args, uint32_t n_args)
{
    if (c->lookup_state == LOOKUP_DONE || !s->meta.has_cluster) return false;
    if (!c->client_ctx.authenticated || !command_arity_ok(command, n_args)) return false;
    uint8_t from = client_database(c);
    uint8_t to = database_written_by_command(command, args, n_args, from);
    /* SWAPDB inside MULTI needs a keyspace for both database numbers, because the
     * commands queued after it may use either. */
    if (c->in_multi && command->id == COMMAND_SWAPDB &&
        (database_parse_number(args[1], &from) != ERROR_NONE ||
         database_parse_number(args[2], &to) != ERROR_NONE))
        return false;
    if (s->meta.databases[from] != NULL && s->meta.databases[to] != NULL) return false;
    const bool creates_keyspace = command_needs_keyspace(c, command, args, n_args);
    if (!creates_keyspace && !command_reads_database(command)) return false;

    struct task *t = lookup_start(s, c, database_lookup_step);
    t->step_state = creates_keyspace ? 1u << from | 1u << to : 0;
    return true;
}

static void reply_as_empty_database(struct server *s, struct client_ctx *c,
                                    const struct command *command, const struct bytes *args,
                                    uint32_t n_args)
{
    struct scratch_store *w = scratch_store_new(s->mem, s->wall);
    struct reply r = immediate_reply_begin(c);
    const size_t start = r.out->len;

    /* For KEYS and SCAN, command_run() produces a shard's partial result, which has
     * another format than the reply to a client. */
    if (command->id == COMMAND_KEYS)
        reply_array(&r, 0);
    else
        scratch_store_run_command(w, command, args, n_args, &r);
    if (command->id == COMMAND_SCAN && r.out->at[start] != '-') {
        r.out->len = start;
        reply_array(&r, 2);
        reply_bulk_int(&r, 0);
        reply_array(&r, 0);
    }
    immediate_reply_end(s, c);
    scratch_store_free(w);
}

bool database_reply_if_missing(struct server *s, struct client *c, const struct command *command,
                               const struct bytes *args, uint32_t n_args)
{
    if (c->lookup_state != LOOKUP_DONE) return false;
    if (c->lookup_failure != ERROR_NONE)
        client_reply_error_code(s, &c->client_ctx, c->lookup_failure);
    else if (c->in_multi || s->meta.databases[c->client_ctx.database] != NULL)
        return false;
    else if (command_needs_keyspace(c, command, args, n_args))
        /* The metadata lookup created a keyspace for this database, but a SWAPDB has
         * since moved the keyspace to another database. */
        client_reply_error_code(s, &c->client_ctx, ERROR_CLOSED);
    else
        reply_as_empty_database(s, &c->client_ctx, command, args, n_args);
    return true;
}
