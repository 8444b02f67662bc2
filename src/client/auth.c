/* SPDX-License-Identifier: Apache-2.0 */
/* Logs connections in. See auth.h. */
#include "client/auth.h"

#include "base/text.h"
#include "client/events.h"
#include "context/password.h"

void auth_begin(struct server *s, struct client *c)
{
    c->client_ctx.authenticated = c->local || s->config.password.len == 0;
}

void server_client_tls(struct server *s, struct conn_id conn,
                       struct bytes certificate_user)
{
    struct client *c = client_find(s, conn);

    if (c == NULL) return;
    c->login.is_tls = true;
    buf_put(&c->login.certificate_user, certificate_user.at, certificate_user.len);
}

static bool authenticate(struct server *s, struct client *c, struct bytes user,
                         struct bytes password)
{
    if (!password_matches(s, user, password)) {
        s->stats.auth_failures++;
        notice_event(
            s, NOTICE_PASSWORD, notice_of(c->client_ctx.address, ""), LOG_WARNING,
            "authentication failed for client %llu at %s: wrong user or password",
            (unsigned long long)c->client_ctx.number, c->client_ctx.address);
        client_ctx_error(s, &c->client_ctx,
                         "WRONGPASS invalid username-password pair or user is disabled.");
        return false;
    }
    c->client_ctx.authenticated = true;
    return true;
}

void auth_command(struct server *s, struct client *c, const struct bytes *args,
                  uint32_t n_args)
{
    if (n_args > 3) {
        client_ctx_error_code(s, &c->client_ctx, ERROR_SYNTAX);
        return;
    }
    if (n_args == 2 && s->config.password.len == 0) {
        client_ctx_error(s, &c->client_ctx,
                         "ERR AUTH <password> called without any password configured for "
                         "the default user. Are you sure your configuration is correct?");
        return;
    }
    const struct bytes user = n_args == 3 ? args[1] : BYTES_OF("default");
    if (authenticate(s, c, user, args[n_args - 1]))
        client_ctx_simple(s, &c->client_ctx, "OK");
}

struct hello_options {
    int64_t version;
    bool auth, named;
    struct bytes user, password, name;
};

/* Parses the arguments of HELLO. Returns an error text, or NULL on success. */
static const char *hello_read(const struct bytes *args, uint32_t n_args,
                              struct hello_options *o)
{
    if (n_args < 2) return NULL;
    if (!parse_i64(args[1], &o->version))
        return "ERR Protocol version is not an integer or out of range";
    if (o->version < 2 || o->version > 3) return "NOPROTO unsupported protocol version";
    for (uint32_t i = 2; i < n_args; i++) {
        const uint32_t left = n_args - 1 - i;
        if (bytes_equal_nocase(args[i], "auth") && left >= 2) {
            o->auth = true;
            o->user = args[i + 1];
            o->password = args[i + 2];
            i += 2;
        } else if (bytes_equal_nocase(args[i], "setname") && left >= 1) {
            o->named = true;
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
    const char *wrong = hello_read(args, n_args, &o);

    if (wrong != NULL) {
        client_ctx_error(s, &c->client_ctx, wrong);
        return;
    }
    if (o.auth && !authenticate(s, c, o.user, o.password)) return;
    if (!c->client_ctx.authenticated) {
        client_ctx_error(s, &c->client_ctx,
                         "NOAUTH HELLO must be called with the client already "
                         "authenticated, otherwise the HELLO <proto> AUTH <user> <pass> "
                         "option can be used to authenticate the client and select the "
                         "RESP protocol version at the same time");
        return;
    }
    if (o.named && !session_name_set(s, c, o.name)) return;
    c->client_ctx.resp = (uint8_t)o.version;

    const struct present as = present_to(s, &c->client_ctx);
    struct reply r = pending_reply_now(&c->client_ctx);
    reply_map(&r, 7);
    reply_pair_str(&r, "server",
                   s->config.limits.redis_compatibility ? "redis" : "sennit");
    reply_pair_str(&r, "version", present_version(s));
    reply_bulk_str(&r, "proto");
    reply_int(&r, c->client_ctx.resp);
    reply_bulk_str(&r, "id");
    reply_int(&r, (int64_t)c->client_ctx.number);
    reply_pair_str(&r, "mode", as.mode);
    reply_pair_str(&r, "role", as.replica ? "replica" : "master");
    reply_bulk_str(&r, "modules");
    reply_array(&r, 0);
    pending_reply_now_done(s, &c->client_ctx);
}

bool users_set_requirepass(struct server *s, struct client *c, const struct bytes *args,
                           uint32_t n_args)
{
    (void)s, (void)c, (void)args, (void)n_args;
    return false;
}
