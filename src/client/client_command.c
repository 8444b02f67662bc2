/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the subcommands of CLIENT, with the reply formats of Redis. */
#include "acl/user.h"
#include "base/text.h"
#include "client/admin_tunnel.h"
#include "client/auth.h"
#include "client/permission.h"
#include "context/users.h"
#include "feed/feed.h"

static bool is_printable_without_spaces(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.at[i] < '!' || text.at[i] > '~') return false;
    return true;
}

bool session_set_client_name(struct server *s, struct client *c, struct bytes name)
{
    if (!is_printable_without_spaces(name)) {
        client_reply_error(s, &c->client_ctx,
                           "ERR Client names cannot contain spaces, newlines or special "
                           "characters.");
        return false;
    }
    if (name.len > CLIENT_NAME_MAX) {
        client_reply_error(s, &c->client_ctx, "ERR Client names cannot be longer than 64 bytes.");
        return false;
    }
    copy_to_str(c->client_ctx.name, sizeof c->client_ctx.name, name);
    return true;
}

static void client_setinfo_command(struct server *s, struct client *c, const struct bytes *args)
{
    const bool is_name = bytes_equal_nocase(args[2], "lib-name");

    if (!is_name && !bytes_equal_nocase(args[2], "lib-ver")) {
        client_reply_errorf(s, &c->client_ctx, "ERR Unrecognized option '%.*s'",
                            (int)(args[2].len < 64 ? args[2].len : 64), (const char *)args[2].at);
        return;
    }
    if (!is_printable_without_spaces(args[3]) || args[3].len > CLIENT_NAME_MAX) {
        client_reply_errorf(s, &c->client_ctx,
                            "ERR %s cannot contain spaces, newlines or special characters, nor be "
                            "longer than 64 bytes.",
                            is_name ? "lib-name" : "lib-ver");
        return;
    }
    copy_to_str(is_name ? c->client_ctx.lib_name : c->lib_ver, CLIENT_NAME_MAX + 1, args[3]);
    client_reply_simple(s, &c->client_ctx, "OK");
}

/* ---- LIST, INFO ---- */

static uint32_t count_pending_replies(const struct client *c)
{
    uint32_t n = 0;

    for (const struct pending_reply *a = c->client_ctx.first_reply; a != NULL; a = a->next)
        n++;
    return n;
}

/* Appends the line of client `c`, as the client `viewer` may see it. */
static void append_client_line(const struct server *s, const struct client *c,
                               const struct client *viewer, struct buf *out)
{
    const unsigned long long age = (s->now.ns - c->created_at.ns) / NS_PER_SEC;
    const unsigned long long idle = (s->now.ns - c->last_active_at.ns) / NS_PER_SEC;
    const struct bytes laddr = address_of_port(s, s->identity.server, c->client_ctx.port);
    char flags[4] = "N";

    if (c->client_ctx.subscriptions != NULL)
        flags[0] = 'P';
    else if (hmap_find(&s->channel->monitors, c->client_ctx.conn.v) != NULL)
        flags[0] = 'O';
    else if (c->in_multi)
        flags[0] = 'x';
    else if (c->client_ctx.awaits_command || c->client_ctx.awaits_all_replies ||
             c->delay == DELAY_PAUSE)
        flags[0] = 'b';
    else if (c->close_after_reply)
        flags[0] = 'c';
    else if (c->client_ctx.tracker != NULL)
        flags[0] = 't';
    else if (c->is_admin_socket)
        flags[0] = 'U';
    buf_putf(out, "id=%llu addr=%s laddr=%.*s fd=%llu name=%s age=%llu idle=%llu flags=%s ",
             (unsigned long long)c->client_ctx.id, c->client_ctx.address, (int)laddr.len,
             laddr.len > 0 ? (const char *)laddr.at : "", (unsigned long long)c->client_ctx.conn.v,
             c->client_ctx.name, age, idle, flags);
    buf_putf(out,
             "db=%u sub=%u psub=%u ssub=%u multi=%d qbuf=%zu qbuf-free=%zu argv-mem=0 "
             "multi-mem=%zu rbs=0 rbp=0 obl=0 oll=%u omem=%llu tot-mem=%llu ",
             c->client_ctx.database, c->client_ctx.n_subscriptions[CHANNEL_NAME],
             c->client_ctx.n_subscriptions[CHANNEL_PATTERN],
             c->client_ctx.n_subscriptions[CHANNEL_SHARD], c->in_multi ? (int)c->n_queued : -1,
             c->input.len - c->input_offset, c->input.cap - c->input.len, c->multi_queue.len,
             count_pending_replies(c), (unsigned long long)c->client_ctx.pending_reply_bytes,
             (unsigned long long)sizeof *c + c->input.cap + c->multi_queue.cap +
                 c->client_ctx.pending_reply_bytes);
    buf_putf(out, "events=%s cmd=%s user=%s redir=%lld resp=%u lib-name=%s lib-ver=%s ",
             c->is_sending ? "rw" : "r",
             c->client_ctx.last_command == NULL ? "NULL" : c->client_ctx.last_command->name,
             (const char *)c->client_ctx.user->name.at,
             (long long)tracking_redirect(c->client_ctx.tracker), c->client_ctx.resp,
             c->client_ctx.lib_name, c->lib_ver);
    auth_append_client_fields(c, viewer, out);
    buf_put_u8(out, '\n');
}

void session_describe_client(const struct server *s, const struct client_ctx *c, struct buf *out)
{
    /* If `c` is NULL, describe a dummy client, because client libraries parse the line and expect
     * all fields. */
    const struct acl_user no_user = {.name = BYTES_OF("")};
    const struct client none = {
        .client_ctx.user = &no_user, .created_at = s->now, .last_active_at = s->now};

    append_client_line(s, c != NULL ? (const struct client *)(const void *)c : &none, NULL, out);
    out->len--; /* Remove the newline. */
}

static bool client_id_is_listed(const struct client *c, const struct bytes *ids, uint32_t n_ids)
{
    if (n_ids == 0) return true;
    for (uint32_t i = 0; i < n_ids; i++) {
        int64_t id;
        if (parse_i64(ids[i], &id) && id >= 0 && (uint64_t)id == c->client_ctx.id) return true;
    }
    return false;
}

/* Replies with the lines in `text`, and frees `text`. */
static void reply_with_lines(struct server *s, struct client *c, struct buf *text)
{
    struct reply r = immediate_reply_begin(&c->client_ctx);

    reply_verbatim(&r, "txt", buf_bytes(text));
    immediate_reply_end(s, &c->client_ctx);
    buf_free(text);
}

static void reply_client_lines(struct server *s, struct client *c, const struct bytes *ids,
                               uint32_t n_ids)
{
    struct buf text = buf_new(s->mem);

    for (const struct client *o = s->client->first; o != NULL; o = o->next)
        if (client_id_is_listed(o, ids, n_ids)) append_client_line(s, o, c, &text);
    reply_with_lines(s, c, &text);
}

/* Returns whether the TYPE argument of CLIENT LIST or CLIENT KILL is "normal". sennit
 * reports all clients as that type. Sets `known` to whether Redis accepts the type. */
static bool type_is_normal(struct bytes type, bool *known)
{
    const bool normal = bytes_equal_nocase(type, "normal");

    *known = normal || bytes_equal_nocase(type, "master") || bytes_equal_nocase(type, "replica") ||
             bytes_equal_nocase(type, "slave") || bytes_equal_nocase(type, "pubsub");
    return normal;
}

static void reply_unknown_client_type(struct server *s, struct client *c, struct bytes type)
{
    client_reply_errorf(s, &c->client_ctx, "ERR Unknown client type '%.*s'",
                        (int)(type.len < 64 ? type.len : 64), (const char *)type.at);
}

static void client_list_command(struct server *s, struct client *c, const struct bytes *args,
                                uint32_t n_args)
{
    if (n_args == 2) {
        reply_client_lines(s, c, NULL, 0);
    } else if (n_args == 4 && bytes_equal_nocase(args[2], "type")) {
        bool known;
        const bool normal = type_is_normal(args[3], &known);
        if (!known)
            reply_unknown_client_type(s, c, args[3]);
        else if (normal)
            reply_client_lines(s, c, NULL, 0);
        else
            reply_with_lines(s, c, &(struct buf){0});
    } else if (n_args > 3 && bytes_equal_nocase(args[2], "id")) {
        for (uint32_t i = 3; i < n_args; i++) {
            int64_t id;
            if (parse_i64(args[i], &id) && id > 0) continue;
            client_reply_error(s, &c->client_ctx, "ERR Invalid client ID");
            return;
        }
        reply_client_lines(s, c, args + 3, n_args - 3);
    } else {
        client_reply_error_code(s, &c->client_ctx, ERROR_SYNTAX);
    }
}

static void client_info_command(struct server *s, struct client *c)
{
    struct buf text = buf_new(s->mem);

    append_client_line(s, c, c, &text);
    reply_with_lines(s, c, &text);
}

/* ---- KILL ---- */

struct kill_filter {
    bool skip_me, matches_nobody;
    int64_t id, age_s;                                  /* 0 matches every client. */
    const struct bytes *address, *local_address, *user; /* NULL matches every client. */
};

/* Parses one option of CLIENT KILL. Returns an error text, or NULL on success. An unknown
 * TYPE is stored in `type`. */
static const char *parse_kill_option(struct kill_filter *k, const struct bytes option[2],
                                     struct bytes *type)
{
    const struct bytes name = option[0], value = option[1];

    if (bytes_equal_nocase(name, "id")) {
        if (!parse_i64(value, &k->id) || k->id < 1) return "ERR client-id should be greater than 0";
    } else if (bytes_equal_nocase(name, "addr")) {
        k->address = &option[1];
    } else if (bytes_equal_nocase(name, "laddr")) {
        k->local_address = &option[1];
    } else if (bytes_equal_nocase(name, "type")) {
        bool known;
        if (!type_is_normal(value, &known)) k->matches_nobody = true;
        if (!known) *type = value;
    } else if (bytes_equal_nocase(name, "user")) {
        k->user = &option[1];
    } else if (bytes_equal_nocase(name, "maxage")) {
        if (!parse_i64(value, &k->age_s)) return error_by_code(ERROR_NOT_INT)->text;
    } else if (bytes_equal_nocase(name, "skipme")) {
        k->skip_me = bytes_equal_nocase(value, "yes");
        if (!k->skip_me && !bytes_equal_nocase(value, "no"))
            return error_by_code(ERROR_SYNTAX)->text;
    } else {
        return error_by_code(ERROR_SYNTAX)->text;
    }
    return NULL;
}

static bool matches_kill_filter(const struct server *s, const struct kill_filter *k,
                                const struct client *c)
{
    if (k->matches_nobody || c->close_asap) return false;
    if (k->id != 0 && (uint64_t)k->id != c->client_ctx.id) return false;
    if (k->address != NULL && !bytes_equal(*k->address, bytes_of_str(c->client_ctx.address)))
        return false;
    if (k->user != NULL && !bytes_equal(*k->user, c->client_ctx.user->name)) return false;
    if (k->local_address != NULL &&
        !bytes_equal(*k->local_address, address_of_port(s, s->identity.server, c->client_ctx.port)))
        return false;
    return (int64_t)((s->now.ns - c->created_at.ns) / NS_PER_SEC) >= k->age_s;
}

/* Disconnects the matching clients and returns their number. If the calling client
 * matches, it receives the reply before its connection closes. */
static uint32_t kill_matching_clients(struct server *s, struct client *me,
                                      const struct kill_filter *k)
{
    uint32_t n = 0;

    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        if (!matches_kill_filter(s, k, c) || (c == me && k->skip_me)) continue;
        if (c == me)
            c->close_after_reply = true;
        else
            client_close_async(s, c, "CLIENT KILL");
        n++;
    }
    return n;
}

static void kill_by_address(struct server *s, struct client *c, struct bytes address)
{
    const struct kill_filter k = {.address = &address};

    if (kill_matching_clients(s, c, &k) == 0)
        client_reply_error(s, &c->client_ctx, "ERR No such client");
    else
        client_reply_simple(s, &c->client_ctx, "OK");
}

static void client_kill_command(struct server *s, struct client *c, const struct bytes *args,
                                uint32_t n_args)
{
    struct kill_filter k = {.skip_me = true};
    struct bytes type = {NULL, 0};

    if (n_args == 3) {
        kill_by_address(s, c, args[2]);
        return;
    }
    const char *error = n_args % 2 == 0 ? NULL : error_by_code(ERROR_SYNTAX)->text;
    for (uint32_t i = 2; error == NULL && i + 1 < n_args; i += 2)
        error = parse_kill_option(&k, args + i, &type);
    if (error == NULL && k.user != NULL && users_find(s, *k.user) == NULL)
        error = "ERR No such user";
    if (error != NULL)
        client_reply_error(s, &c->client_ctx, error);
    else if (type.at != NULL)
        reply_unknown_client_type(s, c, type);
    else
        client_reply_int(s, &c->client_ctx, kill_matching_clients(s, c, &k));
}

/* ---- other subcommands ---- */

static void client_unblock_command(struct server *s, struct client *c, const struct bytes *args,
                                   uint32_t n_args)
{
    const bool error = n_args == 4 && bytes_equal_nocase(args[3], "error");
    struct client *other = s->client->first;
    int64_t id;

    if (n_args > 4) {
        client_reply_error_code(s, &c->client_ctx, ERROR_SYNTAX);
        return;
    }
    if (n_args == 4 && !error && !bytes_equal_nocase(args[3], "timeout")) {
        client_reply_error(s, &c->client_ctx,
                           "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        return;
    }
    if (!parse_i64(args[2], &id)) {
        client_reply_error_code(s, &c->client_ctx, ERROR_NOT_INT);
        return;
    }
    while (other != NULL && other->client_ctx.id != (uint64_t)id)
        other = other->next;
    const enum unblock_reason why = error ? UNBLOCK_ERROR : UNBLOCK_TIMEOUT;
    client_reply_int(s, &c->client_ctx,
                     other != NULL && (blocked_unblock_client(s, &other->client_ctx, why) ||
                                       feed_unblock(s, &other->client_ctx, why)));
}

static void set_reply_mode(struct server *s, struct client *c, struct bytes mode)
{
    if (bytes_equal_nocase(mode, "on")) {
        c->client_ctx.reply_off = c->client_ctx.reply_skip = false;
        client_reply_simple(s, &c->client_ctx, "OK");
    } else if (bytes_equal_nocase(mode, "off")) {
        c->client_ctx.reply_off = true;
    } else if (bytes_equal_nocase(mode, "skip")) {
        if (!c->client_ctx.reply_off) c->reply_skip_next = true;
    } else {
        client_reply_error_code(s, &c->client_ctx, ERROR_SYNTAX);
    }
}

static void set_on_off_flag(struct server *s, struct client *c, bool *flag, struct bytes mode)
{
    const bool on = bytes_equal_nocase(mode, "on");

    if (!on && !bytes_equal_nocase(mode, "off")) {
        client_reply_error_code(s, &c->client_ctx, ERROR_SYNTAX);
        return;
    }
    *flag = on;
    client_reply_simple(s, &c->client_ctx, "OK");
}

static void reply_client_id(struct server *s, struct client *c)
{
    client_reply_int(s, &c->client_ctx, (int64_t)c->client_ctx.id);
}

static void reply_client_name(struct server *s, struct client *c)
{
    struct reply r = immediate_reply_begin(&c->client_ctx);

    if (c->client_ctx.name[0] == 0)
        reply_null(&r);
    else
        reply_bulk_str(&r, c->client_ctx.name);
    immediate_reply_end(s, &c->client_ctx);
}

static void client_request_command(struct server *s, struct client *c, struct bytes id)
{
    if (id.len == 0 || id.len > FORWARD_DEDUP_MAX) {
        client_reply_error(s, &c->client_ctx,
                           "ERR a request id must have at least 1 and at most 128 bytes");
        return;
    }
    permission_set_request_id(s, &c->client_ctx, id);
    c->request_id_is_new = true;
    client_reply_simple(s, &c->client_ctx, "OK");
}

static void client_setname_command(struct server *s, struct client *c, struct bytes name)
{
    if (session_set_client_name(s, c, name)) client_reply_simple(s, &c->client_ctx, "OK");
}

static void client_unpause_command(struct server *s, struct client *c)
{
    client_pause_end(s);
    client_reply_simple(s, &c->client_ctx, "OK");
}

static void client_import_command(struct server *s, struct client *c, struct bytes mode)
{
    c->is_restoring = bytes_equal_nocase(mode, "restore");
    if (s->meta.cluster.feature_level >= META_FEATURE_MIRROR)
        set_on_off_flag(s, c, &c->client_ctx.is_importing,
                        c->is_restoring ? BYTES_OF("off") : mode);
    else
        client_reply_error_code(s, &c->client_ctx,
                                s->meta.has_cluster ? ERROR_IMPORT_VERSION : ERROR_NOLEADER);
}

void session_client_command(struct server *s, struct client *c, const struct command *command,
                            const struct bytes *args, uint32_t n_args)
{
    switch ((int)command->id) {
#define COMMAND(...)
#define CLIENT_COMMAND(id, name, arity, keys, handler, ...)                                        \
    case COMMAND_##id: handler; return;
#include "data/commands/command.def"
#undef COMMAND
    }
    check(false);
}
