/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the password or the Host field of a request. See access.h. */
#include "http/access.h"

#include <openssl/evp.h>
#include <stdio.h>

#include "context/password.h"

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

/* Returns whether an Authorization field has valid credentials. An empty user name stands
 * for the default user, as in a redis:// URL. */
static bool is_authenticated(struct server *s, struct bytes authorization)
{
    struct buf credentials = buf_new(s->mem);
    bool valid = bytes_equal_nocase(http_cut(&authorization, ' '), "basic") &&
                 base64_decode(authorization, &credentials);

    if (valid) {
        struct bytes password = buf_bytes(&credentials);
        const struct bytes user = http_cut(&password, ':');
        valid = password_matches(s, user.len > 0 ? user : BYTES_OF("default"), password);
    }
    buf_free(&credentials);
    return valid;
}

/* Returns whether `address` ("host:port") has the host `name`, ignoring case. */
static bool has_host(struct bytes address, const char *name)
{
    return bytes_equal_nocase(http_cut(&address, ':'), name);
}

/* Returns whether a Host field is one that a web page cannot point at this server. */
static bool is_safe_host(const struct server *s, struct bytes field)
{
    /* Browsers always send the field. */
    if (field.len == 0 || field.at[0] == '[') return true;

    const struct bytes host = http_cut(&field, ':');
    char name[META_ADDRESS_MAX + 1];

    snprintf(name, sizeof name, "%.*s", (int)host.len, (const char *)host.at);
    return strspn(name, "0123456789.") == host.len ||
           bytes_equal_nocase(host, "localhost") ||
           has_host(s->config.advertise_http, name) ||
           has_host(s->config.advertise_client, name);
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

bool http_access_check(struct server *s, const struct http_client *client,
                       const struct http_request *request, struct http_response *refusal)
{
    if (s->config.password.len == 0) {
        const char *text = refusal_without_password(s, client, request);
        if (text != NULL) http_response_text(refusal, HTTP_STATUS_FORBIDDEN, text);
        return text == NULL;
    }
    if (is_authenticated(s, request->authorization)) return true;
    /* A browser's first request has no credentials, which is not worth a log line. */
    if (request->authorization.len > 0)
        notice_event(
            s, NOTICE_PASSWORD, notice_of(client->address, "http"), LOG_WARNING,
            "authentication failed for HTTP client at %s: wrong user or password",
            client->address);
    http_response_text(refusal, HTTP_STATUS_UNAUTHORIZED,
                       "authentication required: log in as the user default, with the "
                       "password in the server's --password-file");
    return false;
}
