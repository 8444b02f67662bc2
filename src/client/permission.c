/* SPDX-License-Identifier: Apache-2.0 */
/* Applies a user's permissions to a connection, and implements ACL LOG. See
 * permission.h. */
#include "client/permission.h"

#include "base/text.h"
#include "client/multi.h"
#include "feed/feed.h"

enum { LOG_DEFAULT_COUNT = 10 };

void permission_reply_denied(struct server *s, struct client *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args)
{
    if (!c->client_ctx.authenticated) {
        client_reply_error_code(s, &c->client_ctx, ERROR_NOAUTH);
        return;
    }
    const bool ends_multi = c->in_multi && command->id == COMMAND_EXEC;
    struct buf text = buf_new(s->mem);

    buf_putf(&text, "%sNOPERM ", ends_multi ? "EXECABORT Transaction discarded because of: " : "");
    check(!authorize_command(s, &c->client_ctx, client_database(c),
                             c->in_multi ? ACL_LOG_MULTI : ACL_LOG_TOPLEVEL, command, args, n_args,
                             &text));
    buf_put_u8(&text, 0);
    client_reply_error(s, &c->client_ctx, (const char *)text.at);
    buf_free(&text);
    c->client_ctx.command_denied = true;
    if (ends_multi) multi_reset(c);
    /* CLIENT CACHING applied to the denied command, and must not affect the next one. */
    if (c->client_ctx.tracker != NULL && !c->in_multi)
        c->client_ctx.tracker->has_caching_flag = false;
}

/* ---- changes of the user ---- */

static bool may_keep_subscriptions(const struct client_ctx *c)
{
    for (const struct subscription *l = c->subscriptions; l != NULL; l = l->next)
        if (!acl_channel_allowed(c->user, channel_name(l->channel),
                                 l->channel->kind == CHANNEL_PATTERN))
            return false;
    return true;
}

static bool is_monitor(const struct server *s, const struct client_ctx *c)
{
    return hmap_find(&s->channel->monitors, c->conn.v) != NULL ||
           hmap_find(&s->channel->new_monitors, c->conn.v) != NULL;
}

static bool may_monitor(struct server *s, const struct client_ctx *c)
{
    return authorize_command(s, c, c->database, ACL_LOG_TOPLEVEL, command_by_id(COMMAND_MONITOR),
                             &BYTES_OF("MONITOR"), 1, NULL);
}

/* Returns whether the client receives data without sending further commands. */
static bool receives_pushed_data(const struct server *s, const struct client_ctx *c)
{
    return c->subscriptions != NULL || c->tracker != NULL || c->blocked != NULL ||
           c->feed_read != NULL || is_monitor(s, c);
}

void permission_on_user_change(struct server *s, struct client *c)
{
    struct client_ctx *ctx = &c->client_ctx;

    if (c->large != NULL) c->large->acl = (struct acl_progress){0};
    if (!ctx->authenticated && receives_pushed_data(s, ctx))
        client_close_async(s, c, "its login is no longer valid");
    feed_recheck_permissions(s, ctx);
    if (!ctx->is_restricted) return;
    /* Make an open transaction run in steps (exec_steps.c), which checks the permissions of each
     * queued command again. Transactions whose user is unchanged need no second check. */
    if (c->in_multi) c->queue_has_steps = true;
    /* The client may have cached keys whose changes are now hidden from it. */
    if (ctx->tracker != NULL && !client_may_see_all_keys(ctx, COMMAND_NONE))
        tracking_invalidate_client(s, ctx->tracker);
    blocked_recheck_permissions(s, ctx);
    if (!authorize_pending_requests(s, ctx))
        client_close_async(s, c, "its user may no longer acquire the lock that it waits for");
    else if (!may_keep_subscriptions(ctx))
        client_close_async(s, c, "its user may no longer access a subscribed channel");
    else if (is_monitor(s, ctx) && !may_monitor(s, ctx))
        client_close_async(s, c, "its user may no longer run MONITOR");
}

/* ---- request ids ---- */

/* Stores the request id as a marker followed by the SHA-256 of the user's name and the id. The ids
 * of the user `default` are stored unchanged, as on servers without ACL users, unless they begin
 * with the marker. */
void permission_set_request_id(struct server *s, struct client_ctx *c, struct bytes id)
{
    const struct bytes marker = BYTES_OF("\377user\377");
    const bool has_marker = bytes_start_with(id, (const char *)marker.at);

    if (!has_marker && bytes_equal(c->user->name, BYTES_OF("default"))) {
        memcpy(c->request_id, id.at, id.len);
        c->request_id_len = (uint8_t)id.len;
        return;
    }
    struct buf user_and_id = buf_new(s->mem);
    buf_put_blob(&user_and_id, c->user->name);
    buf_put(&user_and_id, id.at, id.len);
    memcpy(c->request_id, marker.at, marker.len);
    acl_password_hash(buf_bytes(&user_and_id), c->request_id + marker.len);
    c->request_id_len = (uint8_t)(marker.len + ACL_HASH_BYTES);
    buf_free(&user_and_id);
}

/* ---- ACL LOG ---- */

/* Returns whether the client may see the entry. An entry can name a key, also as part of
 * the channel of a keyspace event. A truncated name cannot be checked. */
static bool is_acl_log_entry_visible(const struct client_ctx *c, const struct acl_log_entry *e)
{
    const struct bytes object = private_names_for(e->object, VIEWER_CLUSTER);

    if (e->reason != ACL_LOG_KEY && e->reason != ACL_LOG_CHANNEL) return true;
    if (client_may_see_all_keys(c, COMMAND_ACL_LOG) ||
        bytes_equal(buf_bytes(&e->username), c->user->name))
        return true;
    if (object.len == ACL_LOG_TEXT_MAX) return false;
    return e->reason == ACL_LOG_KEY ? client_may_see_key(c, COMMAND_ACL_LOG, object, EXPOSES_NAME)
                                    : notify_is_visible(c, COMMAND_ACL_LOG, object, NULL);
}

static void reply_acl_log_entry(const struct server *s, const struct acl_log_entry *e,
                                struct viewer viewer, struct reply *r)
{
    static const char *const reasons[] = {
        [ACL_LOG_COMMAND] = "command", [ACL_LOG_KEY] = "key",
        [ACL_LOG_CHANNEL] = "channel", [ACL_LOG_DATABASE] = "database",
        [ACL_LOG_AUTH] = "auth",       [ACL_LOG_MAX_CLIENTS] = "max-clients"};
    static const char *const contexts[] = {"toplevel", "multi", "lua"};
    const int64_t age_ms = s->wall.ms > e->updated.ms ? s->wall.ms - e->updated.ms : 0;

    reply_map(r, 10);
    reply_map_field_uint(r, "count", e->count);
    reply_map_field_str(r, "reason", reasons[e->reason]);
    reply_map_field_str(r, "context", contexts[e->context]);
    reply_bulk_str(r, "object");
    reply_bulk(r, private_names_for(e->object, viewer));
    reply_bulk_str(r, "username");
    reply_bulk(r, buf_bytes(&e->username));
    reply_bulk_str(r, "age-seconds");
    reply_double(r, (double)age_ms / 1000);
    reply_bulk_str(r, "client-info");
    reply_bulk(r, buf_bytes(&e->client));
    reply_map_field_uint(r, "entry-id", e->id);
    reply_map_field_int(r, "timestamp-created", e->created.ms);
    reply_map_field_int(r, "timestamp-last-updated", e->updated.ms);
}

static void reply_acl_log_entries(struct server *s, const struct client_ctx *c, int64_t count_max,
                                  struct reply *r)
{
    struct buf entries = buf_new(s->mem);
    int64_t n = 0;

    acl_log_trim(s, s->config.limits.acl_log_max);
    for (const struct acl_log_entry *e = (const void *)s->acl_log.entries.last;
         e != NULL && n < count_max; e = (const void *)e->link.prev) {
        if (!is_acl_log_entry_visible(c, e)) continue;
        reply_acl_log_entry(s, e, (struct viewer){SEES_NAMES},
                            &(struct reply){&entries, r->version});
        n++;
    }
    reply_array(r, (uint64_t)n);
    buf_put(r->out, entries.at, entries.len);
    buf_free(&entries);
}

void acl_log_command(struct server *s, struct client *c, const struct bytes *args, uint32_t n_args)
{
    struct reply r = immediate_reply_begin(&c->client_ctx);
    int64_t count_max = LOG_DEFAULT_COUNT;

    if (n_args > 3) {
        reply_errorf(&r, ACL_ARITY_ERROR, BYTES_ARGS(args[1]));
    } else if (n_args == 3 && bytes_equal_nocase(args[2], "reset")) {
        acl_log_trim(s, 0);
        reply_ok(&r);
    } else if (n_args == 3 && !parse_i64(args[2], &count_max)) {
        reply_error(&r, error_by_code(ERROR_NOT_INT)->text);
    } else {
        reply_acl_log_entries(s, &c->client_ctx, count_max, &r);
    }
    immediate_reply_end(s, &c->client_ctx);
}
