/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the blocking RESP2 client: connecting, sending commands and parsing
 * replies. */
#include "cli/client.h"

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

enum { PING_MS = 5000 };

static bool fail(struct client *c, const char *what, const char *why)
{
    snprintf(c->error, sizeof c->error, "%.300s%.400s", what, why);
    return false;
}

/* Records a failure that is caused by the credentials. */
static bool deny(struct client *c, const char *why)
{
    char address[CONFIG_ENDPOINT_TEXT_MAX];

    endpoint_format(&c->to, address);
    snprintf(c->error, sizeof c->error, "cannot connect to %.270s: %.400s", address, why);
    c->is_denied = true;
    return false;
}

/* Records the failure of a call on the transport, which has set errno. */
static bool fail_transport(struct client *c, const char *what)
{
    const bool is_tls_failure = errno == EPROTO;
    char why[TRANSPORT_ERROR_MAX];

    transport_error(&c->transport, errno, why);
    return is_tls_failure && !c->has_received ? deny(c, why) : fail(c, what, why);
}

/* ---- connecting ---- */

/* Enables TCP keepalive, to detect a connection that a router has silently dropped. */
static void keep_alive(int fd)
{
    const int one = 1, idle_s = 10, again_s = 5, times = 3;

    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof one);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &again_s, sizeof again_s);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &times, sizeof times);
}

static int connect_within(const struct addrinfo *to, unsigned timeout_ms)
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
        keep_alive(fd);
        return fd;
    }
    close(fd);
    errno = error;
    return -1;
}

static bool starts_with(struct bytes text, const char *prefix)
{
    return text.len >= strlen(prefix) && memcmp(text.at, prefix, strlen(prefix)) == 0;
}

/* Sends AUTH. A user without a password sends the empty password, which `nopass`
 * accepts. */
static bool authenticate(struct client *c)
{
    const struct credentials *own = c->credentials;
    char password[CONFIG_SECRET_MAX + 1] = "";
    const char *const args[] = {"AUTH", own->user != NULL ? own->user : password, password};
    const struct value *reply;
    char why[TRANSPORT_ERROR_MAX];

    memcpy(password, own->password.at, own->password.len);
    if (!client_call(c, own->user != NULL ? 3 : 2, args, &reply)) return false;
    c->is_logged_in = reply->kind != VALUE_ERROR;
    if (c->is_logged_in) return true;
    if (starts_with(reply->text, "ERR AUTH") && own->user == NULL) {
        if (own->login_is_inherited) return true;
        return deny(c, "the password was refused, because the default user has none; "
                       "omit --password-file, or add --user NAME");
    }
    if (!starts_with(reply->text, "WRONGPASS")) {
        snprintf(why, sizeof why, "%.*s", (int)reply->text.len, (const char *)reply->text.at);
        return fail(c, "AUTH: ", why);
    }
    snprintf(why, sizeof why,
             own->password.len == 0
                 ? "user '%.100s' needs a password, is disabled or does not exist "
                   "(WRONGPASS); see %s"
                 : "the password was refused for user '%.100s', or that user is disabled "
                   "or does not exist (WRONGPASS); see %s",
             own->user != NULL ? own->user : "default",
             own->login_is_inherited ? "SENNIT_USER and SENNIT_PASSWORD_FILE"
                                     : "--user and --password-file");
    return deny(c, why);
}

/* These two functions connect to c->to. They return NULL, or the reason of a failure. */
static const char *connect_tcp(struct client *c)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    char port[8];

    snprintf(port, sizeof port, "%u", (unsigned)c->to.port);
    const int error = getaddrinfo(c->to.host, port, &hints, &found);
    if (error != 0) return gai_strerror(error);
    for (const struct addrinfo *a = found; a != NULL && c->transport.fd < 0; a = a->ai_next)
        c->transport.fd = connect_within(a, c->timeout_ms);
    const int last_error = errno;
    freeaddrinfo(found);
    return c->transport.fd < 0 ? strerror(last_error) : NULL;
}

static const char *connect_unix(struct client *c)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    const struct addrinfo to = {
        .ai_family = AF_UNIX, .ai_addr = (struct sockaddr *)&at, .ai_addrlen = sizeof at};

    memcpy(at.sun_path, c->to.host, sizeof at.sun_path - 1);
    c->transport.fd = connect_within(&to, c->timeout_ms);
    if (c->transport.fd >= 0) return NULL;
    return errno == EACCES ? "only root and the server's user may use this socket"
                           : strerror(errno);
}

static bool start_tls(struct client *c, const char *what)
{
    const char *sni = c->credentials->sni;

    transport_use_tls(&c->transport, c->credentials->tls, sni != NULL ? sni : c->to.host);
    const enum handshake_result result = transport_handshake(&c->transport);
    if (result == HANDSHAKE_DONE) return true;
    if (result != HANDSHAKE_FAILED)
        return fail(c, what,
                    "the TLS handshake timed out; the server hangs, or it does not use "
                    "TLS on this port (then omit --tls)");
    if (errno != ECONNRESET && errno != EPIPE) return fail_transport(c, what);
    return fail(c, what,
                "the server closed the connection during the TLS handshake; the server "
                "is overloaded, or it does not use TLS on this port (then omit --tls)");
}

/* Works like client_open(), but sends no AUTH. */
static bool connect_transport(struct client *c, const struct endpoint *to, unsigned timeout_ms,
                              const struct credentials *credentials)
{
    static const struct credentials none;
    char text[CONFIG_ENDPOINT_TEXT_MAX], what[CONFIG_ENDPOINT_TEXT_MAX + 32];

    *c = (struct client){.transport.fd = -1,
                         .to = *to,
                         .credentials = credentials != NULL ? credentials : &none,
                         .timeout_ms = timeout_ms};
    endpoint_format(to, text);
    snprintf(what, sizeof what, "cannot reach %.180s: ", text);
    const char *why = to->port == 0 ? connect_unix(c) : connect_tcp(c);
    if (why != NULL) return fail(c, what, why);
    return c->credentials->tls == NULL || to->port == 0 || start_tls(c, what);
}

bool client_open(struct client *c, const struct endpoint *to, unsigned timeout_ms,
                 const struct credentials *credentials)
{
    if (!connect_transport(c, to, timeout_ms, credentials)) return false;
    if (c->credentials->user == NULL && c->credentials->password.len == 0) return true;
    if (c->credentials->login_is_inherited && to->port == 0) return true;
    /* A server replies to AUTH quickly. So fail at the timeout, instead of waiting longer
     * for as long as the server replies to PING. */
    c->strict_timeout = true;
    const bool known = authenticate(c);
    c->strict_timeout = false;
    return known;
}

void client_close(struct client *c)
{
    transport_close(&c->transport);
    free(c->in);
    free(c->values);
    c->in = NULL;
    c->values = NULL;
    c->len = c->cap = c->used = 0;
    c->n_values = c->values_cap = 0;
}

/* ---- parsing a reply ---- */

enum parse_result {
    PARSE_WHOLE = 1,
    PARSE_MORE,
    PARSE_BROKEN,
};

static size_t reply_max(const struct client *c)
{
    return c->reply_max != 0 ? c->reply_max : CLIENT_REPLY_MAX;
}

static struct value *add_value(struct client *c)
{
    if (c->n_values == c->values_cap) {
        c->values_cap = c->values_cap == 0 ? 256 : c->values_cap * 2;
        c->values = realloc(c->values, c->values_cap * sizeof *c->values);
        check(c->values != NULL);
    }
    struct value *v = &c->values[c->n_values++];
    *v = (struct value){.span = 1};
    return v;
}

/* Parses the value at offset *at and advances *at. For an array, parses only the header
 * and sets *elements to the array's length. */
static enum parse_result parse_one(struct client *c, size_t *at, uint32_t *elements)
{
    const uint8_t *line = c->in + *at;
    const uint8_t *end = memchr(line, '\n', c->len - *at);
    if (end == NULL) return PARSE_MORE;
    if (end - line < 2 || end[-1] != '\r') return PARSE_BROKEN;

    struct value *v = add_value(c);
    const struct bytes rest = {line + 1, (size_t)(end - line) - 2};
    size_t next = (size_t)(end - c->in) + 1;
    v->text = rest;
    *elements = 0;
    if (line[0] == '+' || line[0] == '-') {
        v->kind = line[0] == '+' ? VALUE_SIMPLE : VALUE_ERROR;
        *at = next;
        return PARSE_WHOLE;
    }
    if (!parse_i64(rest, &v->integer)) return PARSE_BROKEN;
    if (line[0] == ':') {
        v->kind = VALUE_INTEGER;
    } else if ((line[0] == '$' || line[0] == '*') && v->integer == -1) {
        v->kind = VALUE_NULL;
        v->text.len = 0;
    } else if (line[0] == '$') {
        if (v->integer < 0 || (size_t)v->integer > reply_max(c)) return PARSE_BROKEN;
        if (c->len - next < (size_t)v->integer + 2) return PARSE_MORE;
        v->kind = VALUE_BULK;
        v->text = (struct bytes){c->in + next, (size_t)v->integer};
        next += v->text.len + 2;
        if (memcmp(c->in + next - 2, "\r\n", 2) != 0) return PARSE_BROKEN;
    } else if (line[0] == '*') {
        if (v->integer < 0 || v->integer > CLIENT_REPLY_MAX / 4) return PARSE_BROKEN;
        v->kind = VALUE_ARRAY;
        v->text.len = 0;
        v->n = *elements = (uint32_t)v->integer;
    } else {
        return PARSE_BROKEN;
    }
    *at = next;
    return PARSE_WHOLE;
}

/* Parses one complete reply from the start of the input buffer into c->values. */
static enum parse_result parse_reply(struct client *c)
{
    struct {
        uint32_t array, left;
    } open[CLIENT_DEPTH_MAX];
    uint32_t depth = 0;
    size_t at = c->used;

    c->n_values = 0;
    do {
        uint32_t elements;
        const uint32_t index = c->n_values;
        const enum parse_result result = parse_one(c, &at, &elements);
        if (result != PARSE_WHOLE) return result;
        if (depth > 0) open[depth - 1].left--;
        if (elements > 0) {
            if (depth == CLIENT_DEPTH_MAX) return PARSE_BROKEN;
            open[depth].array = index;
            open[depth].left = elements;
            depth++;
        }
        while (depth > 0 && open[depth - 1].left == 0) {
            depth--;
            c->values[open[depth].array].span = c->n_values - open[depth].array;
        }
    } while (depth > 0);
    c->used = at;
    return PARSE_WHOLE;
}

/* ---- sending and receiving ---- */

static bool send_failed(struct client *c)
{
    const int error = errno;
    uint8_t byte;

    /* With TLS 1.3, the handshake ends before the server has checked the client's
     * certificate. If the server has closed the connection, its alert gives the reason. */
    const bool has_alert = c->transport.tls != NULL && !c->has_received &&
                           (error == EPIPE || error == ECONNRESET) &&
                           transport_receive(&c->transport, &byte, 1) < 0 && errno == EPROTO;
    errno = has_alert ? EPROTO : error;
    return fail_transport(c, "cannot send: ");
}

bool client_send(struct client *c, struct bytes bytes)
{
    while (bytes.len > 0) {
        const ssize_t n = transport_send(&c->transport, bytes);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return send_failed(c);
        bytes.at += n;
        bytes.len -= (size_t)n;
    }
    return true;
}

bool client_send_command(struct client *c, int n, const char *const *args)
{
    size_t room = 32, len;

    for (int i = 0; i < n; i++)
        room += strlen(args[i]) + 32;
    char *out = malloc(room);
    check(out != NULL);
    len = (size_t)snprintf(out, room, "*%d\r\n", n);
    for (int i = 0; i < n; i++)
        len += (size_t)snprintf(out + len, room - len, "$%zu\r\n%s\r\n", strlen(args[i]), args[i]);
    const bool sent = client_send(c, (struct bytes){(const uint8_t *)out, len});
    free(out);
    return sent;
}

/* Returns whether the server replies to PING on a new connection. Any reply counts,
 * including NOAUTH. */
static bool server_is_alive(const struct client *c)
{
    static const char *const ping[] = {"PING"};
    const unsigned most_ms = c->timeout_ms < PING_MS ? c->timeout_ms : PING_MS;
    const struct value *reply;
    struct client other;
    bool lives = connect_transport(&other, &c->to, most_ms, c->credentials);

    other.strict_timeout = true;
    lives = lives && client_call(&other, 1, ping, &reply);
    client_close(&other);
    return lives;
}

/* Returns whether this is a plain-text TCP connection that has had no reply yet. */
static bool may_lack_tls(const struct client *c)
{
    return c->transport.tls == NULL && c->to.port != 0 && !c->has_received;
}

bool client_receive_failed(struct client *c, ssize_t result)
{
    if (result < 0 && errno == EAGAIN) return fail(c, "timed out waiting for a reply", "");
    if (result < 0 && errno != ECONNRESET) return fail_transport(c, "cannot receive: ");
    return fail(c, "the server closed the connection",
                may_lack_tls(c) ? "; if the server requires TLS, add --tls" : "");
}

/* Discards the returned replies, and makes space in the input buffer for more bytes. */
static bool prepare_input(struct client *c)
{
    c->len -= c->used;
    if (c->used > 0 && c->len > 0) memmove(c->in, c->in + c->used, c->len);
    c->used = 0;
    if (c->cap - c->len >= 16384) return true;
    if (c->cap >= reply_max(c)) return fail(c, "the reply is too long", "");
    c->cap = c->cap == 0 ? 65536 : c->cap * 2;
    c->in = realloc(c->in, c->cap);
    check(c->in != NULL);
    return true;
}

static bool receive_more(struct client *c)
{
    if (!prepare_input(c)) return false;
    for (;;) {
        const ssize_t n = transport_receive(&c->transport, c->in + c->len, c->cap - c->len);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0 && errno == EAGAIN && !c->strict_timeout) {
            if (server_is_alive(c)) continue;
            errno = EAGAIN;
        }
        if (n <= 0) return client_receive_failed(c, n);
        c->len += (size_t)n;
        return true;
    }
}

/* Returns whether the first reply on a plain-text connection asks for TLS. */
static bool asks_for_tls(const struct client *c)
{
    const struct value *v = c->values;

    return may_lack_tls(c) && v->kind == VALUE_ERROR &&
           memmem(v->text.at, v->text.len, "requires TLS", 12) != NULL;
}

static bool accept_reply(struct client *c, enum parse_result result, const struct value **reply)
{
    if (result == PARSE_BROKEN)
        return fail(c, "the reply is not valid RESP; check the address", "");
    if (asks_for_tls(c))
        return deny(c, "the server requires TLS; add --tls, and --cacert FILE unless "
                       "this machine trusts the server's authority");
    c->has_received = true;
    *reply = c->values;
    return true;
}

bool client_receive(struct client *c, const struct value **reply)
{
    enum parse_result result = c->len > c->used ? parse_reply(c) : PARSE_MORE;

    while (result == PARSE_MORE) {
        if (!receive_more(c)) return false;
        result = parse_reply(c);
    }
    return accept_reply(c, result, reply);
}

void client_set_blocking(struct client *c, bool blocks)
{
    const int flags = fcntl(c->transport.fd, F_GETFL);

    fcntl(c->transport.fd, F_SETFL, blocks ? flags & ~O_NONBLOCK : flags | O_NONBLOCK);
}

bool client_try_receive(struct client *c, const struct value **reply)
{
    enum parse_result result = c->len > c->used ? parse_reply(c) : PARSE_MORE;

    *reply = NULL;
    while (result == PARSE_MORE) {
        size_t received = 0;
        ssize_t n;
        if (!prepare_input(c)) return false;
        /* TLS returns small records, and parsing starts over each time. So parse only
         * when the socket is empty or the buffer is full. */
        do {
            n = transport_receive(&c->transport, c->in + c->len, c->cap - c->len);
            if (n <= 0) break;
            c->len += (size_t)n;
            received += (size_t)n;
        } while (c->len < c->cap && c->transport.tls != NULL);
        const int error = errno;
        if (received > 0) result = parse_reply(c);
        if (result != PARSE_MORE || n > 0 || (n < 0 && error == EINTR)) continue;
        errno = error;
        return (n < 0 && error == EAGAIN) || client_receive_failed(c, n);
    }
    return accept_reply(c, result, reply);
}

bool client_call(struct client *c, int n, const char *const *args, const struct value **reply)
{
    c->len = c->used = 0;
    return client_send_command(c, n, args) && client_receive(c, reply);
}

void client_take(struct client *c, struct owned_reply *out)
{
    check(c->used == c->len);
    *out = (struct owned_reply){c->values, c->values, c->in};
    c->values = NULL;
    c->in = NULL;
    c->len = c->cap = c->used = 0;
    c->n_values = c->values_cap = 0;
}

void owned_reply_free(struct owned_reply *k)
{
    free(k->values);
    free(k->bytes);
    *k = (struct owned_reply){NULL, NULL, NULL};
}

/* ---- reading a parsed reply ---- */

const struct value *value_at(const struct value *array, uint32_t i)
{
    check(array->kind == VALUE_ARRAY);
    check(i < array->n);
    const struct value *v = array + 1;
    while (i-- > 0)
        v += v->span;
    return v;
}

const struct value *value_of(const struct value *map, const char *name)
{
    if (map->kind != VALUE_ARRAY) return NULL;
    const struct value *v = map + 1;
    for (uint32_t i = 0; i + 1 < map->n; i += 2) {
        const struct value *content = v + v->span;
        if (bytes_equal_nocase(v->text, name)) return content;
        v = content + content->span;
    }
    return NULL;
}

struct bytes value_text(const struct value *v)
{
    if (v == NULL || v->kind == VALUE_ARRAY || v->kind == VALUE_NULL)
        return (struct bytes){(const uint8_t *)"", 0};
    return v->text;
}
