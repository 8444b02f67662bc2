/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the credentials or the Host field of a request. See access.h. */
#include "http/access.h"

#include <openssl/evp.h>
#include <stdio.h>

#include "acl/viewer.h"
#include "admin/health/facts.h"
#include "context/acl_log.h"
#include "context/audit.h"
#include "context/password.h"
#include "meta/users.h"

/* Appends the decoded form of base64 `text` to `out`. Returns false if it is malformed. */
static bool base64_decode(struct bytes text, struct buf *out)
{
    if (text.len == 0) return false;
    buf_reserve(out, text.len);
    int len = EVP_DecodeBlock(out->at + out->len, text.at, (int)text.len);
    if (len < 3) return false;
    /* OpenSSL returns a zero byte for each padding character. */
    len -= (text.at[text.len - 1] == '=') + (text.at[text.len - 2] == '=');
    out->len += (size_t)len;
    return true;
}

/* Returns whether `address` ("host:port" or "https://host:port") has the host `name`,
 * ignoring case. */
static bool address_has_host(struct bytes address, const char *name)
{
    while (address.len > 0 && memchr(address.at, '/', address.len) != NULL)
        (void)pop_item(&address, '/');
    return bytes_equal_nocase(pop_item(&address, ':'), name);
}

/* Returns whether the Host header is safe from DNS rebinding, in which a web page points its own
 * host name at this server. */
static bool is_safe_host(const struct server *s, struct bytes field)
{
    /* An empty Host header is safe, because browsers always send one. So is an IPv6 address. */
    if (field.len == 0 || field.at[0] == '[') return true;

    const struct bytes host = pop_item(&field, ':');
    char name[META_ADDRESS_MAX + 1];

    snprintf(name, sizeof name, "%.*s", BYTES_ARGS(host));
    return strspn(name, "0123456789.") == host.len || bytes_equal_nocase(host, "localhost") ||
           address_has_host(s->config.advertise_http, name) ||
           address_has_host(s->config.advertise_client, name);
}

static const char *refusal_without_password(const struct server *s,
                                            const struct http_client *client,
                                            const struct http_request *request)
{
    if (!client->is_trusted)
        return "access denied: this server has no password, so the dashboard is served "
               "only on loopback; start the server with --password-file FILE, or with "
               "--insecure if the network is trusted";
    if (!is_safe_host(s, request->host))
        return "access denied for this host name, to prevent DNS rebinding: open the "
               "dashboard by IP address or as localhost, make your proxy send "
               "`Host: localhost`, or start the server with --password-file FILE";
    return NULL;
}

static struct viewer dashboard_viewer(const struct acl_user *user)
{
    return acl_viewer(user, command_by_id(COMMAND_SLOWLOG_GET));
}

/* Returns whether the user may run the commands that would show the same information as
 * the dashboard. */
static bool may_view_dashboard(const struct acl_user *user)
{
    const struct bytes info[] = {BYTES_OF("INFO")};
    const struct bytes slowlog[] = {BYTES_OF("SLOWLOG"), BYTES_OF("GET")};
    struct acl_denial denial;

    return acl_check_command(user, ACL_ANY_DATABASE, command_by_id(COMMAND_INFO), info, 1,
                             &denial) &&
           acl_check_command(user, ACL_ANY_DATABASE, command_by_id(COMMAND_SLOWLOG_GET), slowlog, 2,
                             &denial) &&
           dashboard_viewer(user).level >= SEES_NAMES;
}

static bool admit(struct http_client *client, const struct acl_user *user)
{
    client->viewer = dashboard_viewer(user);
    return true;
}

/* Returns the user that the request's Authorization field logs in, or NULL. An empty user
 * name stands for the default user, as in a redis:// URL. */
static const struct acl_user *authenticate_basic(struct server *s, struct http_client *client,
                                                 struct bytes authorization, bool is_trusted)
{
    struct buf credentials = buf_new(s->mem);
    const bool is_basic = bytes_equal_nocase(pop_item(&authorization, ' '), "basic") &&
                          base64_decode(authorization, &credentials);
    struct bytes password = buf_bytes(&credentials), name = pop_item(&password, ':');
    uint8_t hash[ACL_HASH_BYTES];

    if (name.len == 0) name = META_USER_DEFAULT;
    const struct user_entry *entry = is_basic ? password_check(s, name, password, is_trusted, hash)
                                              : NULL;
    /* The dashboard polls, so only the first login of a connection is audited. */
    if (entry == NULL || !client->has_logged_in)
        audit_login(s, name, client->address, "http", entry != NULL);
    client->has_logged_in = entry != NULL;
    if (entry == NULL) {
        notice_log_event(s, NOTICE_WRONG_PASSWORD,
                         notice_subject_of_address(client->address, "http"), LOG_WARNING,
                         "authentication failed for HTTP client at %s: %s", client->address,
                         password_failure_text(s, name));
        acl_log_add(s, NULL, ACL_LOG_AUTH, ACL_LOG_TOPLEVEL, BYTES_OF("HTTP"),
                    password_loggable_name(s, name));
    }
    buf_free(&credentials);
    return entry == NULL ? NULL : entry->user;
}

bool http_access_check(struct server *s, struct http_client *client,
                       const struct http_request *request, struct http_response *refusal)
{
    const char *anonymous_refusal = refusal_without_password(s, client, request);
    const bool is_open = !users_require_login(s) && may_view_dashboard(users_default(s));

    if (is_open && anonymous_refusal == NULL) return admit(client, users_default(s));
    if (is_open && users_count(s) == 1) {
        http_response_set_text(refusal, HTTP_STATUS_FORBIDDEN, anonymous_refusal);
        return false;
    }
    /* A browser's first request has no credentials, which is not a failed login. */
    const struct acl_user *user = request->authorization.len == 0
                                      ? NULL
                                      : authenticate_basic(s, client, request->authorization,
                                                           anonymous_refusal == NULL);
    if (user != NULL && may_view_dashboard(user)) return admit(client, user);
    /* With the status 401, a browser asks for other credentials. */
    http_response_set_text(refusal, HTTP_STATUS_UNAUTHORIZED,
                           user != NULL
                               ? "access denied: the dashboard shows key names and commands, so "
                                 "the user needs the ACL rules +info +slowlog|get %R~*"
                               : "authentication required: log in as an ACL user, or as the "
                                 "user default with the password in the server's "
                                 "--password-file");
    return false;
}
