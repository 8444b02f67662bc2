/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the blocking RESP2 client: connecting, sending commands and parsing
 * replies. */
#include "libclient/resp_client.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/text.h"
#include "host/os/allocation.h"
#include "libclient/job_mode.h"
#include "resp/reply.h"

enum { PING_TIMEOUT_MS = 5000 };

static bool set_error(struct resp_client *c, const char *what, const char *why)
{
    snprintf(c->error, sizeof c->error, "%.300s%.400s", what, why);
    return false;
}

/* Records a failure that is caused by the credentials. */
static bool set_credentials_error(struct resp_client *c, const char *why)
{
    char address[CONFIG_ENDPOINT_TEXT_MAX];

    endpoint_format(&c->address, address);
    snprintf(c->error, sizeof c->error, "cannot connect to %.270s: %.400s", address, why);
    c->is_denied = true;
    return false;
}

/* Records the failure of a call on the transport, which has set errno. */
static bool set_transport_error(struct resp_client *c, const char *what)
{
    const bool is_tls_failure = errno == EPROTO;
    char why[TRANSPORT_ERROR_MAX];

    transport_error_text(&c->transport, errno, why);
    return is_tls_failure && !c->has_received ? set_credentials_error(c, why)
                                              : set_error(c, what, why);
}

/* ---- connecting ---- */

/* Enables TCP keepalive, to detect a connection that a router has silently dropped. */
static void enable_tcp_keepalive(int fd)
{
    const int one = 1, idle_s = 10, interval_s = 5, n_probes = 3;

    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof one);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &interval_s, sizeof interval_s);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &n_probes, sizeof n_probes);
}

static int connect_with_timeout(const struct addrinfo *to, unsigned timeout_ms)
{
    int error = 0;
    socklen_t error_len = sizeof error;
    const int fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) return -1;

    if (connect(fd, to->ai_addr, to->ai_addrlen) != 0) {
        struct pollfd poll_fd = {.fd = fd, .events = POLLOUT};
        error = errno;
        if (error == EINPROGRESS) {
            const int ready = poll(&poll_fd, 1, (int)timeout_ms);
            error = ready == 0 ? ETIMEDOUT : errno;
            if (ready > 0) getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &error_len);
        }
    }
    if (error == 0) {
        const int one = 1;
        const struct timeval limit = {.tv_sec = timeout_ms / 1000,
                                      .tv_usec = (suseconds_t)(timeout_ms % 1000) * 1000};
        fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) & ~O_NONBLOCK);
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
        enable_tcp_keepalive(fd);
        return fd;
    }
    close(fd);
    errno = error;
    return -1;
}

/* Works like resp_client_call() with a strict timeout. Returns the reply, or NULL on failure. */
static const struct resp_value *call_with_timeout(struct resp_client *c, int n,
                                                  const char *const *args)
{
    const struct resp_value *reply;

    c->strict_timeout = true;
    const bool replied = resp_client_call(c, n, args, &reply);
    c->strict_timeout = false;
    return replied ? reply : NULL;
}

/* Sends AUTH. A user without a password sends the empty password, which `nopass`
 * accepts. */
static bool authenticate(struct resp_client *c)
{
    const struct cli_credentials *credentials = c->credentials;
    char password[CONFIG_SECRET_MAX + 1] = "";
    const char *const args[] = {"AUTH", credentials->user != NULL ? credentials->user : password,
                                password};
    char why[TRANSPORT_ERROR_MAX];

    memcpy(password, credentials->password.at, credentials->password.len);
    const struct resp_value *reply = call_with_timeout(c, credentials->user != NULL ? 3 : 2, args);

    if (reply == NULL) return false;
    c->is_logged_in = reply->kind != VALUE_ERROR;
    if (c->is_logged_in) return true;
    if (bytes_start_with(reply->text, "ERR AUTH") && credentials->user == NULL) {
        if (credentials->is_login_from_env) return true;
        return set_credentials_error(c,
                                     "the password was refused, because the default user has none; "
                                     "omit --password-file, or add --user NAME");
    }
    if (!bytes_start_with(reply->text, "WRONGPASS")) {
        snprintf(why, sizeof why, "%.*s", BYTES_ARGS(reply->text));
        return set_error(c, "AUTH: ", why);
    }
    snprintf(why, sizeof why,
             credentials->password.len == 0
                 ? "user '%.100s' needs a password, is disabled or does not exist "
                   "(WRONGPASS); see %s"
                 : "the password was refused for user '%.100s', or that user is disabled "
                   "or does not exist (WRONGPASS); see %s",
             credentials->user != NULL ? credentials->user : "default",
             credentials->is_login_from_env ? "SENNIT_USER and SENNIT_PASSWORD_FILE"
                                            : "--user and --password-file");
    return set_credentials_error(c, why);
}

/* These two functions connect to c->address. They return NULL, or the reason of a failure. */
static const char *connect_tcp(struct resp_client *c)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    char port[8];

    snprintf(port, sizeof port, "%u", (unsigned)c->address.port);
    const int error = getaddrinfo(c->address.host, port, &hints, &found);
    if (error != 0) return gai_strerror(error);
    for (const struct addrinfo *a = found; a != NULL && c->transport.fd < 0; a = a->ai_next)
        c->transport.fd = connect_with_timeout(a, c->timeout_ms);
    const int last_error = errno;
    freeaddrinfo(found);
    return c->transport.fd < 0 ? strerror(last_error) : NULL;
}

static const char *connect_unix(struct resp_client *c)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    const struct addrinfo to = {
        .ai_family = AF_UNIX, .ai_addr = (struct sockaddr *)&at, .ai_addrlen = sizeof at};

    memcpy(at.sun_path, c->address.host, sizeof at.sun_path - 1);
    c->transport.fd = connect_with_timeout(&to, c->timeout_ms);
    if (c->transport.fd >= 0) return NULL;
    return errno == EACCES ? "only root and the server's user may use this socket"
                           : strerror(errno);
}

static bool start_tls(struct resp_client *c, const char *what)
{
    const char *sni = c->credentials->sni;

    transport_use_tls(&c->transport, c->credentials->tls, sni != NULL ? sni : c->address.host);
    if (c->credentials->accepts_common_name) transport_accept_common_name(&c->transport);
    const enum handshake_result result = transport_handshake(&c->transport);
    if (result == HANDSHAKE_DONE) return true;
    if (result != HANDSHAKE_FAILED)
        return set_error(c, what,
                         "the TLS handshake timed out; the server hangs, or it does not use "
                         "TLS on this port (then omit --tls)");
    if (errno != ECONNRESET && errno != EPIPE) return set_transport_error(c, what);
    return set_error(c, what,
                     "the server closed the connection during the TLS handshake; the server "
                     "is overloaded, or it does not use TLS on this port (then omit --tls)");
}

/* Works like resp_client_open(), but sends no AUTH. */
static bool connect_transport(struct resp_client *c, const struct endpoint *to, unsigned timeout_ms,
                              const struct cli_credentials *credentials)
{
    static const struct cli_credentials none;
    char text[CONFIG_ENDPOINT_TEXT_MAX], what[CONFIG_ENDPOINT_TEXT_MAX + 32];

    *c = (struct resp_client){.transport.fd = -1,
                              .address = *to,
                              .credentials = credentials != NULL ? credentials : &none,
                              .timeout_ms = timeout_ms};
    endpoint_format(to, text);
    snprintf(what, sizeof what, "cannot reach %.180s: ", text);
    const char *why = to->port == 0 ? connect_unix(c) : connect_tcp(c);
    if (why != NULL) return set_error(c, what, why);
    return c->credentials->tls == NULL || to->port == 0 || start_tls(c, what);
}

static bool open_directly(struct resp_client *c, const struct endpoint *to, unsigned timeout_ms,
                          const struct cli_credentials *credentials)
{
    if (!connect_transport(c, to, timeout_ms, credentials)) return false;
    if (c->credentials->user == NULL && c->credentials->password.len == 0) return true;
    if (c->credentials->is_login_from_env && to->port == 0) return true;
    /* A server replies to AUTH quickly. So fail at the timeout, instead of waiting longer
     * for as long as the server replies to PING. */
    return authenticate(c);
}

/* Connects to `to` through the admin socket. Sets is_denied if the cluster has no tunnels. */
static bool open_tunnel(struct resp_client *c, const struct endpoint *to, unsigned timeout_ms,
                        const struct cli_credentials *credentials)
{
    char port[8];

    snprintf(port, sizeof port, "%u", (unsigned)to->port);
    if (!connect_transport(c, credentials->admin_socket, timeout_ms, credentials)) return false;
    const struct resp_value *reply = call_with_timeout(
        c, COMMAND_WORDS("CLIENT", "TUNNEL", to->host, port));
    if (reply == NULL) return false;
    c->address = *to;
    c->is_tunneled = reply->kind != VALUE_ERROR;
    if (c->is_tunneled) return true;
    c->is_denied = bytes_start_with(reply->text, "ERR");
    snprintf(c->error, sizeof c->error, "%.*s", BYTES_ARGS(reply->text));
    return false;
}

/* Returns whether the server executes commands on this direct connection. */
static bool is_login_sufficient(struct resp_client *c)
{
    const struct resp_value *reply = call_with_timeout(c, COMMAND_WORDS("PING"));

    return reply != NULL && (!bytes_start_with(reply->text, "NOAUTH") ||
                             set_credentials_error(c, "the server requires a password (NOAUTH); "
                                                      "see --user and --password-file"));
}

bool resp_client_open(struct resp_client *c, const struct endpoint *to, unsigned timeout_ms,
                      const struct cli_credentials *credentials)
{
    if (credentials == NULL || credentials->admin_socket == NULL || to->port == 0)
        return open_directly(c, to, timeout_ms, credentials);
    if (open_tunnel(c, to, timeout_ms, credentials)) return true;
    /* The local server may be stopped, partitioned or too old. A direct connection may work. */
    const struct resp_client tunnel = *c;
    resp_client_close(c);
    if (open_directly(c, to, timeout_ms, credentials) && is_login_sufficient(c)) return true;
    c->lacks_tunnels = tunnel.is_denied;
    c->is_denied = c->is_denied && c->lacks_tunnels;
    const size_t len = strlen(c->error);
    snprintf(c->error + len, sizeof c->error - len, " (through the admin socket: %.200s)",
             tunnel.error);
    return false;
}

void resp_client_close(struct resp_client *c)
{
    transport_close(&c->transport);
    free(c->input);
    free(c->values);
    c->input = NULL;
    c->values = NULL;
    c->len = c->cap = c->consumed = 0;
    c->n_values = c->values_cap = 0;
}

/* ---- parsing a reply ---- */

enum parse_result {
    PARSE_COMPLETE = 1,
    PARSE_INCOMPLETE,
    PARSE_INVALID,
};

static size_t reply_size_limit(const struct resp_client *c)
{
    return c->reply_max != 0 ? c->reply_max : RESP_CLIENT_REPLY_MAX;
}

static struct resp_value *add_value(struct resp_client *c)
{
    if (c->n_values == c->values_cap) {
        c->values_cap = c->values_cap == 0 ? 256 : c->values_cap * 2;
        c->values = realloc_or_exit(c->values, c->values_cap * sizeof *c->values);
    }
    struct resp_value *v = &c->values[c->n_values++];
    *v = (struct resp_value){.span = 1};
    return v;
}

/* Parses the value at offset *at and advances *at. For an array, parses only the header
 * and sets *elements to the array's length. */
static enum parse_result parse_value(struct resp_client *c, size_t *at, uint32_t *elements)
{
    const uint8_t *line = c->input + *at;
    const uint8_t *end = memchr(line, '\n', c->len - *at);
    if (end == NULL) return PARSE_INCOMPLETE;
    if (end - line < 2 || end[-1] != '\r') return PARSE_INVALID;

    struct resp_value *v = add_value(c);
    const struct bytes rest = {line + 1, (size_t)(end - line) - 2};
    size_t next = (size_t)(end - c->input) + 1;
    v->text = rest;
    *elements = 0;
    if (line[0] == '+' || line[0] == '-') {
        v->kind = line[0] == '+' ? VALUE_SIMPLE : VALUE_ERROR;
        *at = next;
        return PARSE_COMPLETE;
    }
    if (!parse_i64(rest, &v->integer)) return PARSE_INVALID;
    if (line[0] == ':') {
        v->kind = VALUE_INTEGER;
    } else if ((line[0] == '$' || line[0] == '*') && v->integer == -1) {
        v->kind = VALUE_NULL;
        v->text.len = 0;
    } else if (line[0] == '$') {
        if (v->integer < 0 || (size_t)v->integer > reply_size_limit(c)) return PARSE_INVALID;
        if (c->len - next < (size_t)v->integer + 2) return PARSE_INCOMPLETE;
        v->kind = VALUE_BULK;
        v->text = (struct bytes){c->input + next, (size_t)v->integer};
        next += v->text.len + 2;
        if (memcmp(c->input + next - 2, "\r\n", 2) != 0) return PARSE_INVALID;
    } else if (line[0] == '*') {
        if (v->integer < 0 || v->integer > RESP_CLIENT_REPLY_MAX / 4) return PARSE_INVALID;
        v->kind = VALUE_ARRAY;
        v->text.len = 0;
        v->n = *elements = (uint32_t)v->integer;
    } else {
        return PARSE_INVALID;
    }
    *at = next;
    return PARSE_COMPLETE;
}

/* Parses one complete reply from the start of the input buffer into c->values. */
static enum parse_result parse_reply(struct resp_client *c)
{
    struct {
        uint32_t array, left;
    } open[RESP_CLIENT_DEPTH_MAX];
    uint32_t depth = 0;
    size_t at = c->consumed;

    c->n_values = 0;
    do {
        uint32_t elements;
        const uint32_t index = c->n_values;
        const enum parse_result result = parse_value(c, &at, &elements);
        if (result != PARSE_COMPLETE) return result;
        if (depth > 0) open[depth - 1].left--;
        if (elements > 0) {
            if (depth == RESP_CLIENT_DEPTH_MAX) return PARSE_INVALID;
            open[depth].array = index;
            open[depth].left = elements;
            depth++;
        }
        while (depth > 0 && open[depth - 1].left == 0) {
            depth--;
            c->values[open[depth].array].span = c->n_values - open[depth].array;
        }
    } while (depth > 0);
    c->consumed = at;
    return PARSE_COMPLETE;
}

/* ---- sending and receiving ---- */

static bool set_send_error(struct resp_client *c)
{
    const int error = errno;
    uint8_t byte;

    /* With TLS 1.3, the handshake ends before the server has checked the client's
     * certificate. If the server has closed the connection, its alert gives the reason. */
    const bool has_alert = c->transport.tls != NULL && !c->has_received &&
                           (error == EPIPE || error == ECONNRESET) &&
                           transport_receive(&c->transport, &byte, 1) < 0 && errno == EPROTO;
    errno = has_alert ? EPROTO : error;
    return set_transport_error(c, "cannot send: ");
}

bool resp_client_send(struct resp_client *c, struct bytes bytes)
{
    while (bytes.len > 0) {
        const ssize_t n = transport_send(&c->transport, bytes);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return set_send_error(c);
        bytes.at += n;
        bytes.len -= (size_t)n;
    }
    return true;
}

void resp_encode_command(struct buf *out, const struct bytes *args, uint32_t n_args)
{
    struct reply r = {out, 2};

    reply_array(&r, n_args);
    for (uint32_t i = 0; i < n_args; i++)
        reply_bulk(&r, args[i]);
}

bool resp_client_send_command(struct resp_client *c, int n, const char *const *args)
{
    size_t capacity = 32, len;

    for (int i = 0; i < n; i++)
        capacity += strlen(args[i]) + 32;
    char *out = malloc_or_exit(capacity);
    len = (size_t)snprintf(out, capacity, "*%d\r\n", n);
    for (int i = 0; i < n; i++)
        len += (size_t)snprintf(out + len, capacity - len, "$%zu\r\n%s\r\n", strlen(args[i]),
                                args[i]);
    const bool sent = resp_client_send(c, (struct bytes){(const uint8_t *)out, len});
    free(out);
    return sent;
}

/* Returns whether the server replies to PING on a new connection. Any reply counts,
 * including NOAUTH. */
static bool server_is_alive(const struct resp_client *c)
{
    const unsigned timeout_ms = c->timeout_ms < PING_TIMEOUT_MS ? c->timeout_ms : PING_TIMEOUT_MS;
    struct resp_client ping_client;
    bool is_alive = (c->is_tunneled ? open_tunnel : connect_transport)(&ping_client, &c->address,
                                                                       timeout_ms, c->credentials);

    is_alive = is_alive && call_with_timeout(&ping_client, COMMAND_WORDS("PING")) != NULL;
    resp_client_close(&ping_client);
    return is_alive;
}

/* Returns whether this is a plain-text TCP connection that has had no reply yet. */
static bool may_need_tls(const struct resp_client *c)
{
    return c->transport.tls == NULL && c->address.port != 0 && !c->has_received;
}

bool resp_client_set_receive_error(struct resp_client *c, ssize_t result)
{
    if (result < 0 && errno == EAGAIN) return set_error(c, "timed out waiting for a reply", "");
    if (result < 0 && errno != ECONNRESET) return set_transport_error(c, "cannot receive: ");
    return set_error(c, "the server closed the connection",
                     may_need_tls(c) ? "; if the server requires TLS, add --tls" : "");
}

/* Discards the returned replies, and makes space in the input buffer for more bytes. */
static bool reserve_input_space(struct resp_client *c)
{
    c->len -= c->consumed;
    if (c->consumed > 0 && c->len > 0) memmove(c->input, c->input + c->consumed, c->len);
    c->consumed = 0;
    if (c->cap - c->len >= 16384) return true;
    if (c->cap >= reply_size_limit(c)) return set_error(c, "the reply is too long", "");
    c->cap = c->cap == 0 ? 65536 : c->cap * 2;
    c->input = realloc_or_exit(c->input, c->cap);
    return true;
}

static bool receive_more(struct resp_client *c)
{
    if (!reserve_input_space(c)) return false;
    for (;;) {
        const ssize_t n = transport_receive(&c->transport, c->input + c->len, c->cap - c->len);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0 && errno == EAGAIN && !c->strict_timeout) {
            if (server_is_alive(c)) continue;
            errno = EAGAIN;
        }
        if (n <= 0) return resp_client_set_receive_error(c, n);
        c->len += (size_t)n;
        return true;
    }
}

/* Returns whether the first reply on a plain-text connection is the error that demands TLS. */
static bool reply_requires_tls(const struct resp_client *c)
{
    const struct resp_value *v = c->values;

    return may_need_tls(c) && v->kind == VALUE_ERROR &&
           memmem(v->text.at, v->text.len, "requires TLS", 12) != NULL;
}

static bool validate_reply(struct resp_client *c, enum parse_result result,
                           const struct resp_value **reply)
{
    if (result == PARSE_INVALID)
        return set_error(c, "the reply is not valid RESP; check the address", "");
    if (reply_requires_tls(c))
        return set_credentials_error(c,
                                     "the server requires TLS; add --tls, and --cacert FILE unless "
                                     "this machine trusts the server's authority");
    c->has_received = true;
    *reply = c->values;
    return true;
}

bool resp_client_receive(struct resp_client *c, const struct resp_value **reply)
{
    enum parse_result result = c->len > c->consumed ? parse_reply(c) : PARSE_INCOMPLETE;

    while (result == PARSE_INCOMPLETE) {
        job_mode_send_heartbeat();
        if (!receive_more(c)) return false;
        result = parse_reply(c);
    }
    return validate_reply(c, result, reply);
}

bool resp_client_receive_in_pieces(struct resp_client *c, resp_piece_fn *on_piece, void *context,
                                   const struct resp_value **reply)
{
    const uint8_t *end;
    int64_t total;

    while (c->len == c->consumed ||
           (end = memchr(c->input + c->consumed, '\n', c->len - c->consumed)) == NULL)
        if (!receive_more(c)) return false;
    const uint8_t *line = c->input + c->consumed;
    if (end - line < 3 || line[0] != '$' || end[-1] != '\r' ||
        !parse_i64((struct bytes){line + 1, (size_t)(end - line) - 2}, &total) || total < 0)
        return resp_client_receive(c, reply);

    c->consumed += (size_t)(end - line) + 1;
    for (uint64_t left = (uint64_t)total; left > 0;) {
        if (c->len == c->consumed && !receive_more(c)) return false;
        const size_t n = c->len - c->consumed < left ? c->len - c->consumed : left;
        on_piece(context, (struct bytes){c->input + c->consumed, n}, (uint64_t)total);
        c->consumed += n;
        left -= n;
    }
    while (c->len - c->consumed < 2)
        if (!receive_more(c)) return false;
    const bool is_terminated = memcmp(c->input + c->consumed, "\r\n", 2) == 0;
    c->consumed += 2;
    c->n_values = 0;
    *add_value(c) = (struct resp_value){.kind = VALUE_BULK, .text = BYTES_OF(""), .span = 1};
    return validate_reply(c, is_terminated ? PARSE_COMPLETE : PARSE_INVALID, reply);
}

void resp_client_set_blocking(struct resp_client *c, bool is_blocking)
{
    const int flags = fcntl(c->transport.fd, F_GETFL);

    fcntl(c->transport.fd, F_SETFL, is_blocking ? flags & ~O_NONBLOCK : flags | O_NONBLOCK);
}

bool resp_client_try_receive(struct resp_client *c, const struct resp_value **reply)
{
    enum parse_result result = c->len > c->consumed ? parse_reply(c) : PARSE_INCOMPLETE;

    *reply = NULL;
    while (result == PARSE_INCOMPLETE) {
        size_t received = 0;
        ssize_t n;
        if (!reserve_input_space(c)) return false;
        /* TLS returns small records, and parsing starts over each time. So parse only
         * when the socket is empty or the buffer is full. */
        do {
            n = transport_receive(&c->transport, c->input + c->len, c->cap - c->len);
            if (n <= 0) break;
            c->len += (size_t)n;
            received += (size_t)n;
        } while (c->len < c->cap && c->transport.tls != NULL);
        const int error = errno;
        if (received > 0) result = parse_reply(c);
        if (result != PARSE_INCOMPLETE || n > 0 || (n < 0 && error == EINTR)) continue;
        errno = error;
        return (n < 0 && error == EAGAIN) || resp_client_set_receive_error(c, n);
    }
    return validate_reply(c, result, reply);
}

bool resp_client_call(struct resp_client *c, int n, const char *const *args,
                      const struct resp_value **reply)
{
    c->len = c->consumed = 0;
    return resp_client_send_command(c, n, args) && resp_client_receive(c, reply);
}

void resp_client_take_reply(struct resp_client *c, struct owned_reply *out)
{
    check(c->consumed == c->len);
    *out = (struct owned_reply){c->values, c->values, c->input};
    c->values = NULL;
    c->input = NULL;
    c->len = c->cap = c->consumed = 0;
    c->n_values = c->values_cap = 0;
}

void owned_reply_free(struct owned_reply *owned)
{
    free(owned->values);
    free(owned->bytes);
    *owned = (struct owned_reply){NULL, NULL, NULL};
}

/* ---- reading a parsed reply ---- */

const struct resp_value *value_array_at(const struct resp_value *array, uint32_t i)
{
    check(array->kind == VALUE_ARRAY);
    check(i < array->n);
    const struct resp_value *v = array + 1;
    while (i-- > 0)
        v += v->span;
    return v;
}

const struct resp_value *value_map_get(const struct resp_value *map, const char *name)
{
    if (map->kind != VALUE_ARRAY) return NULL;
    const struct resp_value *v = map + 1;
    for (uint32_t i = 0; i + 1 < map->n; i += 2) {
        const struct resp_value *content = v + v->span;
        if (bytes_equal_nocase(v->text, name)) return content;
        v = content + content->span;
    }
    return NULL;
}

struct bytes value_text(const struct resp_value *v)
{
    if (v == NULL || v->kind == VALUE_ARRAY || v->kind == VALUE_NULL)
        return (struct bytes){(const uint8_t *)"", 0};
    return v->text;
}

bool value_parse_time(const struct resp_value *reply, int64_t *ms)
{
    int64_t s, us;

    if (reply == NULL || reply->n != 2 || !parse_i64(value_text(reply + 1), &s) ||
        !parse_i64(value_text(reply + 2), &us) || s < 0 || s > INT64_MAX / 2000)
        return false;
    *ms = s * 1000 + us / 1000 % 1000;
    return true;
}

struct bytes row_get_text(const struct resp_value *row, const char *name)
{
    return value_text(row == NULL ? NULL : value_map_get(row, name));
}

bool row_text_equals(const struct resp_value *row, const char *name, const char *text)
{
    return bytes_equal_str(row_get_text(row, name), text);
}

int64_t row_get_integer(const struct resp_value *row, const char *name)
{
    const struct resp_value *v = row == NULL ? NULL : value_map_get(row, name);

    return v != NULL && v->kind == VALUE_INTEGER ? v->integer : -1;
}

uint64_t row_get_count(const struct resp_value *row, const char *name)
{
    const int64_t n = row_get_integer(row, name);

    return n > 0 ? (uint64_t)n : 0;
}

int64_t row_parse_number(const struct resp_value *row, const char *name)
{
    int64_t n;

    return parse_i64(row_get_text(row, name), &n) && n > 0 ? n : 0;
}
