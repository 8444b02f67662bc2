/* SPDX-License-Identifier: Apache-2.0 */
/* Separates reads of the change feed from commands on ordinary keys. See feed_access.h. */
#include "client/feed_access.h"

#include "client/permission.h"
#include "controller/controller.h"
#include "controller/meta_position.h"

/* ---- the lookup, which is a task with an empty reply ---- */

struct lookup {
    struct task task;
    /* The key whose existence decides, or empty if the name cannot be an ordinary key. */
    struct buf key;
};

/* Ends the lookup. ERROR_NONE means that the key exists, and ERROR_FEED_UNKNOWN that the
 * metadata is up to date and there is no such key. */
static bool lookup_finish(struct task *t, enum error_code result)
{
    struct client *c = client_of(t->reply->client_ctx);

    c->lookup = LOOKUP_DONE;
    c->lookup_failure = result;
    return true;
}

static struct request *exists_request(struct server *s, struct group_id group, struct bytes key)
{
    struct request *r = request_new(s, FORWARD_COMMANDS, group, 2);
    const struct bytes args[] = {BYTES_OF("EXISTS"), key};

    forward_encode(&r->body,
                   &(struct forward){.kind = FORWARD_COMMANDS, .resp_version = 2, .n_commands = 1});
    forward_put_command(&r->body, args, 2);
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    return r;
}

static bool lookup_step(struct server *s, struct task *t)
{
    const struct bytes key = buf_bytes(&((struct lookup *)(void *)t)->key);
    int64_t found;

    if (t->last_result.outcome != ERROR_NONE) return lookup_finish(t, ERROR_NOLEADER);
    if (t->n_requests == 0) {
        task_submit_request(s, t, meta_position_request(s));
        return false;
    }
    if (t->n_requests == 2) {
        if (!reply_read_int(t->last_result.bytes, &found)) return lookup_finish(t, ERROR_NOLEADER);
        return lookup_finish(t, found > 0 ? ERROR_NONE : ERROR_FEED_UNKNOWN);
    }
    if (t->last_result.seen.index.v == 0) return lookup_finish(t, ERROR_NOLEADER);
    t->deadline = t->last_result.deadline;
    if (reconcile_meta_applied_index(s).v < t->last_result.seen.index.v || !s->meta.has_cluster)
        return false;
    const struct meta_shard *shard = key.len == 0 || feed_name_is_live(&s->meta, key)
                                         ? NULL
                                         : meta_shard_for_key(&s->meta,
                                                              t->reply->client_ctx->database, key);
    if (shard == NULL) return lookup_finish(t, ERROR_FEED_UNKNOWN);
    task_submit_request(s, t, exists_request(s, shard->group, key));
    return false;
}

static void lookup_too_late(struct server *s, struct task *t)
{
    (void)s;
    (void)lookup_finish(t, ERROR_NOLEADER);
}

static void lookup_end(struct server *s, struct task *t)
{
    (void)s;
    buf_free(&((struct lookup *)(void *)t)->key);
}

static enum feed_access lookup_start(struct server *s, struct client *c, struct bytes key)
{
    static const struct task_kind kind = {.size = sizeof(struct lookup),
                                          .step = lookup_step,
                                          .on_timeout = lookup_too_late,
                                          .cleanup = lookup_end};
    struct lookup *l = task_new(s, &c->client_ctx, &kind);

    l->key = buf_new(s->mem);
    buf_put(&l->key, key.at, key.len);
    c->lookup = LOOKUP_RUNS;
    task_start_deferred(s, &l->task);
    return FEED_ACCESS_WAITS;
}

/* ---- commands ---- */

static enum feed_access classify_list(struct server *s, struct client *c,
                                      const struct command *command, const struct bytes *args,
                                      uint32_t n_args)
{
    if (c->multi || permission_lacks(s, c, command, args, n_args)) return FEED_ACCESS_NONE;
    if (c->lookup == LOOKUP_DONE || meta_keyspace_by_name(&s->meta, args[2]) != NULL)
        return FEED_ACCESS_READS;
    return lookup_start(s, c, BYTES_OF(""));
}

/* Returns whether the client's user may not run the command with any keys. */
static bool lacks_command(const struct client *c, const struct command *command,
                          const struct bytes *args, uint32_t n_args)
{
    struct acl_denial denial;

    return c->client_ctx.is_restricted &&
           !acl_check_command(c->client_ctx.user, command, args, n_args, &denial) &&
           denial.reason == ACL_DENIED_COMMAND;
}

enum feed_access feed_access_classify(struct server *s, struct client *c,
                                      const struct command *command, const struct bytes *args,
                                      uint32_t n_args)
{
    struct bytes unknown = BYTES_OF("");
    struct feed_name name;
    bool any_live = false;

    if (!c->client_ctx.authenticated || !command_arity_ok(command, n_args)) return FEED_ACCESS_NONE;
    if (command->id == COMMAND_KEYSPACE_FEED) return classify_list(s, c, command, args, n_args);
    for (uint32_t at = 0; (at = command_next_key(command, at, args, n_args)) != 0;) {
        if (!feed_name_parse_text(args[at], &name)) continue;
        if (feed_name_find_shard(&s->meta, &name) != NULL)
            any_live = true;
        else if (unknown.len == 0)
            unknown = args[at];
    }
    if (c->multi || (command->id != COMMAND_XREAD && command->id != COMMAND_XINFO_STREAM))
        return any_live ? FEED_ACCESS_MISUSES : FEED_ACCESS_NONE;
    if ((!any_live && unknown.len == 0) || lacks_command(c, command, args, n_args))
        return FEED_ACCESS_NONE;
    if (unknown.len == 0) return FEED_ACCESS_READS;
    if (c->lookup == LOOKUP_DONE)
        return c->lookup_failure == ERROR_NONE ? FEED_ACCESS_NONE : FEED_ACCESS_READS;
    const bool may_be_key = !any_live && !permission_lacks(s, c, command, args, n_args);
    return lookup_start(s, c, may_be_key ? unknown : BYTES_OF(""));
}

void feed_access_execute(struct server *s, struct client *c, enum feed_access access,
                         const struct command *command, const struct bytes *args, uint32_t n_args)
{
    if (access == FEED_ACCESS_MISUSES)
        client_reply_error_code(s, &c->client_ctx, ERROR_FEED_ONLY_READ);
    else if (c->lookup == LOOKUP_DONE && c->lookup_failure == ERROR_NOLEADER)
        client_reply_error_code(s, &c->client_ctx, ERROR_NOLEADER);
    else if (command->id == COMMAND_KEYSPACE_FEED)
        feed_list_streams(s, &c->client_ctx, args[2]);
    else
        feed_execute_command(s, &c->client_ctx, command, args, n_args);
}
