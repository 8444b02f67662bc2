/* SPDX-License-Identifier: Apache-2.0 */
/* Separates reads of the change feed from commands on ordinary keys. See feed_access.h. */
#include "client/feed_access.h"

#include "client/permission.h"
#include "controller/controller.h"
#include "controller/meta_position.h"
#include "route/request/task.h"

/* ---- the lookup, which is a task with an empty reply ----
 *
 * The task's argument is the key to look up. If that key exists, the name is not a feed. The key is
 * empty if the name cannot be an ordinary key. The result ERROR_NONE means that the key exists, and
 * ERROR_FEED_UNKNOWN that the metadata is up to date and there is no such key. */

static bool feed_lookup_step(struct server *s, struct task *t)
{
    const struct bytes key = t->args[0];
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
    if (controller_meta_applied_index(s).v < t->last_result.seen.index.v || !s->meta.has_cluster)
        return false;
    const struct meta_shard *shard = key.len == 0 || feed_name_is_live(&s->meta, key)
                                         ? NULL
                                         : meta_shard_for_key(&s->meta,
                                                              t->reply->client_ctx->database, key);
    if (shard == NULL) return lookup_finish(t, ERROR_FEED_UNKNOWN);
    const struct bytes args[] = {BYTES_OF("EXISTS"), key};
    struct request *r = request_new_command(s, shard->group, (struct forward){0}, args, 2);
    r->reads_only = true;
    task_submit_request(s, t, r);
    return false;
}

static enum feed_access start_feed_lookup(struct server *s, struct client *c, struct bytes key)
{
    task_keep_args(lookup_start(s, c, feed_lookup_step), &key, 1);
    return FEED_ACCESS_LOOKING_UP;
}

/* ---- commands ---- */

static enum feed_access classify_keyspace_feed_command(struct server *s, struct client *c,
                                                       const struct command *command,
                                                       const struct bytes *args, uint32_t n_args)
{
    if (c->in_multi || permission_is_denied(s, c, command, args, n_args)) return FEED_ACCESS_NONE;
    if (c->lookup_state == LOOKUP_DONE || meta_keyspace_by_name(&s->meta, args[2]) != NULL)
        return FEED_ACCESS_READ;
    return start_feed_lookup(s, c, BYTES_OF(""));
}

/* Returns whether the client's user is denied the command itself, regardless of its keys. */
static bool is_command_denied(const struct client *c, const struct command *command,
                              const struct bytes *args, uint32_t n_args)
{
    struct acl_denial denial;

    return c->client_ctx.is_restricted &&
           !acl_check_command(c->client_ctx.user, ACL_ANY_DATABASE, command, args, n_args,
                              &denial) &&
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
    if (command->id == COMMAND_KEYSPACE_FEED)
        return classify_keyspace_feed_command(s, c, command, args, n_args);
    for (uint32_t at = 0; (at = command_next_key(command, at, args, n_args)) != 0;) {
        if (!feed_name_parse_text(args[at], &name)) continue;
        if (feed_name_find_shard(&s->meta, &name) != NULL)
            any_live = true;
        else if (unknown.len == 0)
            unknown = args[at];
    }
    if (c->in_multi || (command->id != COMMAND_XREAD && command->id != COMMAND_XINFO_STREAM))
        return any_live ? FEED_ACCESS_INVALID : FEED_ACCESS_NONE;
    if ((!any_live && unknown.len == 0) || is_command_denied(c, command, args, n_args))
        return FEED_ACCESS_NONE;
    if (unknown.len == 0) return FEED_ACCESS_READ;
    if (c->lookup_state == LOOKUP_DONE)
        return c->lookup_failure == ERROR_NONE ? FEED_ACCESS_NONE : FEED_ACCESS_READ;
    const bool may_be_key = !any_live && !permission_is_denied(s, c, command, args, n_args);
    return start_feed_lookup(s, c, may_be_key ? unknown : BYTES_OF(""));
}

void feed_access_execute(struct server *s, struct client *c, enum feed_access access,
                         const struct command *command, const struct bytes *args, uint32_t n_args)
{
    if (access == FEED_ACCESS_INVALID)
        client_reply_error_code(s, &c->client_ctx, ERROR_FEED_ONLY_READ);
    else if (c->lookup_state == LOOKUP_DONE && c->lookup_failure == ERROR_NOLEADER)
        client_reply_error_code(s, &c->client_ctx, ERROR_NOLEADER);
    else if (command->id == COMMAND_KEYSPACE_FEED)
        feed_list_streams(s, &c->client_ctx, args, n_args);
    else
        feed_execute_command(s, &c->client_ctx, command, args, n_args);
}
