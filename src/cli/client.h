/* SPDX-License-Identifier: Apache-2.0 */
/* A blocking RESP2 connection to one server, used by the CLI commands.
 *
 * Some commands, such as FAILOVER or KEYSPACE CREATE, can take long, and the server
 * enforces their time limits. So when the timeout expires, the client sends PING on a
 * second connection and keeps waiting if the server replies. Set `strict_timeout` to
 * disable this.
 *
 * Functions return false and set `error` if the connection fails, the wait times out, or
 * the reply is not RESP. An error reply from the server is not a failure: the caller gets
 * a VALUE_ERROR.
 *
 * A reply may have at most CLIENT_REPLY_MAX bytes and CLIENT_DEPTH_MAX levels of nesting.
 * A reply points into the client's buffers and is valid until the next call on that
 * client. */
#pragma once

#include "cli/transport.h"
#include "host/config/config.h"
#include "host/config/config_load.h"

enum { CLIENT_REPLY_MAX = 64 << 20, CLIENT_DEPTH_MAX = 16 };

enum value_kind {
    VALUE_SIMPLE = 1,
    VALUE_ERROR,
    /* An integer reply. The number is in value.integer, and its digits are in
     * value.text. */
    VALUE_INTEGER,
    VALUE_BULK,
    VALUE_NULL,
    VALUE_ARRAY,
};

/* One RESP value. A parsed reply is a flat array of these structs, in which each RESP
 * array is directly followed by its elements. */
struct value {
    enum value_kind kind;
    struct bytes text;
    int64_t integer;
    uint32_t n; /* Number of elements of a VALUE_ARRAY. */
    /* Number of structs that this value occupies, including nested elements. The next
     * sibling of `v` is at `v + v->span`. */
    uint32_t span;
};

/* How a client authenticates itself and the server. All zeros mean plain text without
 * AUTH. */
struct credentials {
    const char *user; /* NULL for the default user. */
    struct secret password;
    /* The user and the password come from the environment, where they may be meant for a
     * server. They are then not needed on a Unix socket, or if the server has no
     * password. */
    bool login_is_inherited;
    SSL_CTX *tls;    /* NULL for plain text. A Unix socket never uses TLS. */
    const char *sni; /* The name to verify, or NULL for the host of each address. */
};

struct client {
    struct transport transport;
    struct endpoint to;
    const struct credentials *credentials;
    unsigned timeout_ms;
    /* Fail at the timeout, even if the server still replies to PING. */
    bool strict_timeout;
    size_t reply_max;  /* Replaces CLIENT_REPLY_MAX for the size of a reply, unless 0. */
    bool is_logged_in; /* The server has accepted AUTH. */
    bool has_received; /* The server has sent a complete reply. */
    /* The failure is caused by the credentials, so another attempt would fail too. */
    bool is_denied;
    char error[768];
    uint8_t *in;
    size_t len, cap;
    size_t used; /* Bytes at the start of `in` that belong to returned replies. */
    struct value *values;
    uint32_t n_values, values_cap;
};

/* Connects to `to`, completes the TLS handshake and sends AUTH, as far as `credentials`
 * ask for those. `credentials` may be NULL, and must outlive the client. Returns false on
 * failure. Call client_close() in either case. */
MUST_USE bool client_open(struct client *c, const struct endpoint *to, unsigned timeout_ms,
                          const struct credentials *credentials);
/* Closes the connection and frees the buffers. */
void client_close(struct client *c);
/* Sends a command of n arguments and waits for the reply. Returns false on failure. */
MUST_USE bool client_call(struct client *c, int n, const char *const *args,
                          const struct value **reply);

/* A reply that owns its memory, and so stays valid across later calls on the client. */
struct owned_reply {
    const struct value *reply; /* The parsed reply, or NULL if there is none. */
    struct value *values;
    uint8_t *bytes;
};
/* Moves the last reply out of the client into *out. No pipelined reply may be
 * buffered. */
void client_take(struct client *c, struct owned_reply *out);
/* Frees the reply and resets *k to empty. */
void owned_reply_free(struct owned_reply *k);

/* Sends RESP-encoded commands without waiting for replies, for pipelining. Returns false
 * on failure. */
MUST_USE bool client_send(struct client *c, struct bytes bytes);
/* Sends a command of n arguments without waiting for its reply. Returns false on failure. */
MUST_USE bool client_send_command(struct client *c, int n, const char *const *args);
/* Sets `error` after a call on the transport has returned `result`, which is 0 or -1.
 * Returns false. */
bool client_receive_failed(struct client *c, ssize_t result);
/* Waits for the next reply of a pipeline. Returns false on failure. */
MUST_USE bool client_receive(struct client *c, const struct value **reply);
/* Makes the socket non-blocking, for a caller that waits with poll(), or blocking again. */
void client_set_blocking(struct client *c, bool blocks);
/* Works like client_receive() on a non-blocking socket: sets *reply to NULL if the next
 * reply is not complete yet. Wait with poll() only after that result, because the client
 * or TLS may have buffered further replies. */
MUST_USE bool client_try_receive(struct client *c, const struct value **reply);

/* Returns element i of an array. */
const struct value *value_at(const struct value *array, uint32_t i);
/* Looks up `name` (ignoring case) in a RESP2 map, which is an array of alternating names
 * and values. Returns the value, or NULL if the name is absent. */
const struct value *value_of(const struct value *map, const char *name);
/* Returns the text of a value. The text is empty for a NULL pointer, a nil or an
 * array. */
struct bytes value_text(const struct value *v);
