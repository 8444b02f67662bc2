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
 * A reply may have at most RESP_CLIENT_REPLY_MAX bytes and RESP_CLIENT_DEPTH_MAX levels of nesting.
 * A reply points into the client's buffers and is valid until the next call on that
 * client. */
#pragma once

#include "base/buf.h"
#include "host/config/config.h"
#include "host/config/config_load.h"
#include "libclient/transport.h"

enum { RESP_CLIENT_REPLY_MAX = 64 << 20, RESP_CLIENT_DEPTH_MAX = 16 };

enum resp_value_kind {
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
struct resp_value {
    enum resp_value_kind kind;
    struct bytes text;
    int64_t integer;
    uint32_t n; /* Number of elements of a VALUE_ARRAY. */
    /* Number of structs that this value occupies, including nested elements. The next
     * sibling of `v` is at `v + v->span`. */
    uint32_t span;
};

/* How a client authenticates itself and the server. All zeros mean plain text without
 * AUTH. */
struct cli_credentials {
    const char *user; /* NULL for the default user. */
    struct secret password;
    /* True if the user and password came from environment variables, which may have been set for a
     * server process. The login is then optional on a Unix socket, and if the server has no
     * password. */
    bool is_login_from_env;
    SSL_CTX *tls;    /* NULL for plain text. A Unix socket never uses TLS. */
    const char *sni; /* The name to verify, or NULL for the host of each address. */
    /* The server is not sennit, so transport_accept_common_name() applies. */
    bool accepts_common_name;
    /* If not NULL, other servers are reached through this socket (client/admin_tunnel.h). */
    const struct endpoint *admin_socket;
};

struct resp_client {
    struct transport transport;
    struct endpoint address;
    const struct cli_credentials *credentials;
    unsigned timeout_ms;
    /* Fail at the timeout, even if the server still replies to PING. */
    bool strict_timeout;
    size_t reply_max; /* Replaces RESP_CLIENT_REPLY_MAX for the size of a reply, unless 0. */
    bool is_tunneled; /* The connection runs through credentials->admin_socket. */
    /* The connection failed, and the cluster is too old to carry it through the admin socket. */
    bool lacks_tunnels;
    bool is_logged_in; /* The server has accepted AUTH. */
    bool has_received; /* The server has sent a complete reply. */
    /* The failure is caused by the credentials, so another attempt would fail too. */
    bool is_denied;
    char error[768];
    uint8_t *input;
    size_t len, cap;
    size_t consumed; /* Bytes at the start of `input` that belong to returned replies. */
    struct resp_value *values;
    uint32_t n_values, values_cap;
};

/* Connects to `to`. Also completes the TLS handshake and sends AUTH, if `credentials` require those
 * steps. `credentials` may be NULL, and must outlive the client. Returns false on failure. Call
 * resp_client_close() in either case. */
MUST_USE bool resp_client_open(struct resp_client *c, const struct endpoint *to,
                               unsigned timeout_ms, const struct cli_credentials *credentials);
/* Closes the connection and frees the buffers. */
void resp_client_close(struct resp_client *c);
/* Expands to the arguments `n` and `args` of the functions that send a command. */
#define COMMAND_WORDS(...)                                                                         \
    (int)(sizeof((const char *[]){__VA_ARGS__}) / sizeof(const char *)),                           \
        ((const char *const[]){__VA_ARGS__})

/* Expands to the arguments `args` and `n_args` of the functions that take binary-safe words. */
#define WORDS(...)                                                                                 \
    (const struct bytes[]){__VA_ARGS__},                                                           \
        (uint32_t)(sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))

/* Sends a command of n arguments and waits for the reply. Returns false on failure. */
MUST_USE bool resp_client_call(struct resp_client *c, int n, const char *const *args,
                               const struct resp_value **reply);

/* A reply that owns its memory, and so stays valid across later calls on the client. */
struct owned_reply {
    const struct resp_value *reply; /* The parsed reply, or NULL if there is none. */
    struct resp_value *values;
    uint8_t *bytes;
};
/* Moves the last reply out of the client into *out. No pipelined reply may be
 * buffered. */
void resp_client_take_reply(struct resp_client *c, struct owned_reply *out);
/* Frees the reply and resets *owned to empty. */
void owned_reply_free(struct owned_reply *owned);

/* Appends a command with binary-safe arguments to `out`, for resp_client_send(). */
void resp_encode_command(struct buf *out, const struct bytes *args, uint32_t n_args);
/* Sends RESP-encoded commands without waiting for replies, for pipelining. Returns false
 * on failure. */
MUST_USE bool resp_client_send(struct resp_client *c, struct bytes bytes);
/* Sends a command of n arguments without waiting for its reply. Returns false on failure. */
MUST_USE bool resp_client_send_command(struct resp_client *c, int n, const char *const *args);
/* Sets `error` after a call on the transport has returned `result`, which is 0 or -1.
 * Returns false. */
bool resp_client_set_receive_error(struct resp_client *c, ssize_t result);
/* Waits for the next reply of a pipeline. Returns false on failure. */
MUST_USE bool resp_client_receive(struct resp_client *c, const struct resp_value **reply);
/* Receives the next bytes, at least one, of a bulk string of `total` bytes. */
typedef void resp_piece_fn(void *context, struct bytes piece, uint64_t total);
/* Works like resp_client_receive(), but passes a bulk string of any size to `on_piece` instead of
 * buffering it. The text of such a reply is empty. */
MUST_USE bool resp_client_receive_in_pieces(struct resp_client *c, resp_piece_fn *on_piece,
                                            void *context, const struct resp_value **reply);
/* Makes the socket non-blocking, for a caller that waits with poll(), or blocking again. */
void resp_client_set_blocking(struct resp_client *c, bool is_blocking);
/* Works like resp_client_receive() on a non-blocking socket: sets *reply to NULL if the next
 * reply is not complete yet. Wait with poll() only after that result, because the client
 * or TLS may have buffered further replies. */
MUST_USE bool resp_client_try_receive(struct resp_client *c, const struct resp_value **reply);

/* Loops over the elements of `array`. Other kinds of value have no elements. */
#define FOR_ELEMENTS(element, array)                                                               \
    for (const struct resp_value *element = (array) + 1; element < (array) + (array)->span;        \
         element += element->span)

/* Returns element i of an array. */
const struct resp_value *value_array_at(const struct resp_value *array, uint32_t i);
/* Looks up `name` (ignoring case) in a RESP2 map, which is an array of alternating names
 * and values. Returns the value, or NULL if the name is absent. */
const struct resp_value *value_map_get(const struct resp_value *map, const char *name);
/* Returns the text of a value. The text is empty for a NULL pointer, a nil or an
 * array. */
struct bytes value_text(const struct resp_value *v);
/* Converts a reply to TIME into milliseconds. Returns false if the reply is NULL or malformed. */
MUST_USE bool value_parse_time(const struct resp_value *reply, int64_t *ms);
/* Returns the text of field `name` in a reply row. The text is empty if the field is
 * missing or `row` is NULL. */
struct bytes row_get_text(const struct resp_value *row, const char *name);
/* Expands to the two arguments of the format "%.*s" for that text. */
#define ROW_TEXT_ARGS(row, name) BYTES_ARGS(row_get_text(row, name))
/* Returns whether the field `name` of a reply row has this text. */
bool row_text_equals(const struct resp_value *row, const char *name, const char *text);
/* Returns the integer field `name` of a reply row, or -1 if the field is missing or `row`
 * is NULL. */
int64_t row_get_integer(const struct resp_value *row, const char *name);
/* Works like row_get_integer(), but returns 0 instead of a negative number. */
uint64_t row_get_count(const struct resp_value *row, const char *name);
/* Works like row_get_count() for a number that the server sends as a string. */
int64_t row_parse_number(const struct resp_value *row, const char *name);
