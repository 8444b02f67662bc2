/* SPDX-License-Identifier: Apache-2.0 */
/* Logs connections in. See auth.h. */
#include "client/auth.h"

#include "acl/check.h"
#include "base/hex.h"
#include "base/text.h"
#include "client/events.h"
#include "client/permission.h"
#include "context/acl_log.h"
#include "context/audit.h"
#include "context/password.h"
#include "meta/users.h"

/* CLIENT LIST shows this many bytes of a password's hash. */
enum { HASH_PREFIX_BYTES = 4 };

/* ---- the user of a connection ---- */

static void set_client_user(struct server *s, struct client *c, const struct acl_user *user,
                            struct user_usage *usage)
{
    c->client_ctx.user = user;
    c->client_ctx.is_restricted = !user->unrestricted;
    user_limits_attach(s, c, c->client_ctx.authenticated && !c->is_admin_socket ? usage : NULL);
    permission_on_user_change(s, c);
}

static void log_in(struct server *s, struct client *c, const struct user_entry *entry,
                   enum login_method method)
{
    c->login.method = c->is_admin_socket ? LOGIN_ADMIN_SOCKET : method;
    c->login.user_created = entry->created;
    c->client_ctx.authenticated = c->login.method != LOGIN_NONE;
    set_client_user(s, c, c->is_admin_socket ? s->users->admin : entry->user, entry->usage);
}

/* Returns whether the client may log in as a user without a password. */
static bool may_skip_password(const struct server *s, const struct client *c)
{
    return !s->config.is_exposed || c->is_admin_socket ||
           address_is_loopback(c->client_ctx.address);
}

void auth_set_initial_user(struct server *s, struct client *c)
{
    const struct bytes name = buf_bytes(&c->login.certificate_user);
    const struct user_entry *certified = name.len > 0 ? users_find_entry(s, name) : NULL;

    if (certified != NULL && certified->user->enabled)
        log_in(s, c, certified, LOGIN_CERTIFICATE);
    else
        log_in(s, c, users_find_entry(s, META_USER_DEFAULT),
               !users_require_login(s) && may_skip_password(s, c) ? LOGIN_NOPASS : LOGIN_NONE);
}

/* Rechecks a login that this server accepted before it had received the cluster's ACL users. */
static void recheck_login(struct server *s, struct client *c, const struct user_entry *entry)
{
    if (c->login.method == LOGIN_PASSWORD && entry != NULL && entry->user->enabled &&
        acl_user_has_password(entry->user, c->login.password_hash))
        log_in(s, c, entry, LOGIN_PASSWORD);
    else
        auth_set_initial_user(s, c);
}

/* Closes the connection of a deleted user. A client that has deleted its own user first
 * receives the reply. */
static void close_deleted_user_client(struct server *s, struct client *c)
{
    if (c->login.changes_users) {
        c->close_after_reply = true;
        client_schedule_flush(s, &c->client_ctx);
    } else {
        client_close_async(s, c, "its user was deleted");
    }
    set_client_user(s, c, s->users->nobody, NULL);
}

void auth_update_clients(struct server *s)
{
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        if (c->is_admin_socket || c->client_ctx.user == s->users->nobody) continue;
        const struct user_entry *entry = users_find_entry(s, c->client_ctx.user->name);
        if (!s->users->are_known)
            recheck_login(s, c, entry);
        else if (c->login.method == LOGIN_NONE)
            auth_set_initial_user(s, c);
        else if (entry == NULL || entry->created != c->login.user_created)
            close_deleted_user_client(s, c);
        else if (entry->user != c->client_ctx.user)
            set_client_user(s, c, entry->user, entry->usage);
    }
}

void auth_append_client_fields(const struct client *c, const struct client *viewer, struct buf *out)
{
    static const char *const methods[] = {
        [LOGIN_NONE] = "none",           [LOGIN_NOPASS] = "nopass",
        [LOGIN_PASSWORD] = "password",   [LOGIN_CERTIFICATE] = "certificate",
        [LOGIN_ADMIN_SOCKET] = "socket",
    };
    const struct bytes getuser[] = {BYTES_OF("ACL"), BYTES_OF("GETUSER"), BYTES_OF("")};
    struct acl_denial denial;

    buf_putf(out, "tls=%s auth=%s password-hash=", c->login.is_tls ? "yes" : "no",
             methods[c->login.method]);
    /* Even a part of a hash helps to guess a password, so another client sees the prefix only if
     * that client may read complete hashes. */
    if (c->login.method == LOGIN_PASSWORD && viewer != NULL &&
        (viewer == c || acl_check_command(viewer->client_ctx.user, ACL_ANY_DATABASE,
                                          command_by_id(COMMAND_ACL_GETUSER), getuser, 3, &denial)))
        hex_encode(out, (struct bytes){c->login.password_hash, HASH_PREFIX_BYTES});
}

/* ---- logins ---- */

static void report_auth_failure(struct server *s, struct client *c, struct bytes name,
                                const char *command, const char *why)
{
    s->stats.auth_failures++;
    notice_log_event(s, NOTICE_WRONG_PASSWORD, notice_subject_of_address(c->client_ctx.address, ""),
                     LOG_WARNING, "authentication failed for client %llu at %s: %s",
                     (unsigned long long)c->client_ctx.id, c->client_ctx.address, why);
    acl_log_add(s, &c->client_ctx, ACL_LOG_AUTH, ACL_LOG_TOPLEVEL, bytes_of_str(command), name);
}

void server_on_client_tls(struct server *s, struct conn_id conn, struct bytes certificate_user)
{
    struct client *c = client_find(s, conn);

    if (c == NULL) return;
    c->login.is_tls = true;
    if (certificate_user.len == 0) return;
    buf_put(&c->login.certificate_user, certificate_user.at, certificate_user.len);
    auth_set_initial_user(s, c);
    const bool ok = c->login.method == LOGIN_CERTIFICATE;
    audit_login(s, certificate_user, c->client_ctx.address, "certificate", ok);
    if (!ok)
        report_auth_failure(s, c, certificate_user, "TLS",
                            "the user in the client certificate is unknown or disabled");
}

/* Logs the client in and returns true. Otherwise replies with an error, and the client
 * keeps its previous login. */
static bool authenticate(struct server *s, struct client *c, struct bytes name,
                         struct bytes password, const char *command)
{
    uint8_t hash[sizeof c->login.password_hash];
    const struct user_entry *entry = password_check(s, name, password, may_skip_password(s, c),
                                                    hash);

    /* recheck_login() repeats an accepted login when the cluster's users arrive. */
    const bool is_initial_user = entry != NULL && s->config.initial_users.len > 0;
    if (!s->users->are_known && !is_initial_user && !bytes_equal(name, META_USER_DEFAULT)) {
        client_reply_error(s, &c->client_ctx,
                           s->config.initial_users.len > 0
                               ? "LOADING this server has not received the users yet, and the "
                                 "login does not match its initial-users-file; check the "
                                 "password, or use the admin socket"
                               : "LOADING this server has not received the users yet; try again, "
                                 "or log in as the user default");
        return false;
    }
    const bool is_refused = entry != NULL && user_limits_refuse_login(s, c, entry, command);
    audit_login(s, name, c->client_ctx.address, "password", entry != NULL && !is_refused);
    if (is_refused) return false;
    if (entry == NULL) {
        report_auth_failure(s, c, password_loggable_name(s, name), command,
                            password_failure_text(s, name));
        client_reply_error(s, &c->client_ctx,
                           "WRONGPASS invalid username-password pair or user is disabled.");
        return false;
    }
    memcpy(c->login.password_hash, hash, sizeof hash);
    log_in(s, c, entry, entry->user->nopass ? LOGIN_NOPASS : LOGIN_PASSWORD);
    return true;
}

void auth_command(struct server *s, struct client *c, const struct bytes *args, uint32_t n_args)
{
    if (n_args > 3) {
        client_reply_error_code(s, &c->client_ctx, ERROR_SYNTAX);
        return;
    }
    if (n_args == 2 && users_default(s)->nopass) {
        client_reply_error(s, &c->client_ctx,
                           "ERR AUTH <password> called without any password configured for "
                           "the default user. Are you sure your configuration is correct?");
        return;
    }
    const struct bytes name = n_args == 3 ? args[1] : META_USER_DEFAULT;
    if (authenticate(s, c, name, args[n_args - 1], "AUTH"))
        client_reply_simple(s, &c->client_ctx, "OK");
}

struct hello_options {
    int64_t version;
    bool has_auth, has_name;
    struct bytes user, password, name;
};

/* Parses the arguments of HELLO. Returns an error text, or NULL on success. */
static const char *parse_hello_options(const struct bytes *args, uint32_t n_args,
                                       struct hello_options *o)
{
    if (n_args < 2) return NULL;
    if (!parse_i64(args[1], &o->version))
        return "ERR Protocol version is not an integer or out of range";
    if (o->version < 2 || o->version > 3) return "NOPROTO unsupported protocol version";
    for (uint32_t i = 2; i < n_args; i++) {
        const uint32_t left = n_args - 1 - i;
        if (bytes_equal_nocase(args[i], "auth") && left >= 2) {
            o->has_auth = true;
            o->user = args[i + 1];
            o->password = args[i + 2];
            i += 2;
        } else if (bytes_equal_nocase(args[i], "setname") && left >= 1) {
            o->has_name = true;
            o->name = args[i + 1];
            i += 1;
        } else {
            return "ERR Syntax error in HELLO option";
        }
    }
    return NULL;
}

void auth_hello_command(struct server *s, struct client *c, const struct bytes *args,
                        uint32_t n_args)
{
    struct hello_options o = {.version = c->client_ctx.resp};
    const char *error = parse_hello_options(args, n_args, &o);

    if (error != NULL) {
        client_reply_error(s, &c->client_ctx, error);
        return;
    }
    if (o.has_auth && !authenticate(s, c, o.user, o.password, "HELLO")) return;
    if (!c->client_ctx.authenticated) {
        client_reply_error(s, &c->client_ctx,
                           "NOAUTH HELLO must be called with the client already "
                           "authenticated, otherwise the HELLO <proto> AUTH <user> <pass> "
                           "option can be used to authenticate the client and select the "
                           "RESP protocol version at the same time");
        return;
    }
    if (o.has_name && !session_set_client_name(s, c, o.name)) return;
    c->client_ctx.resp = (uint8_t)o.version;

    const struct presented_role as = presentation_role_for_client(s, &c->client_ctx);
    struct reply r = immediate_reply_begin(&c->client_ctx);
    const bool has_role = c->client_ctx.port != PORT_SENTINEL;
    reply_map(&r, 6u + has_role);
    reply_map_field_str(&r, "server", s->config.limits.redis_compatibility ? "redis" : "sennit");
    reply_map_field_str(&r, "version", presentation_redis_version(s));
    reply_bulk_str(&r, "proto");
    reply_int(&r, c->client_ctx.resp);
    reply_bulk_str(&r, "id");
    reply_int(&r, (int64_t)c->client_ctx.id);
    reply_map_field_str(&r, "mode", as.redis_mode);
    if (has_role) reply_map_field_str(&r, "role", as.is_replica ? "replica" : "master");
    reply_bulk_str(&r, "modules");
    presentation_reply_modules(&r);
    immediate_reply_end(s, &c->client_ctx);
}
