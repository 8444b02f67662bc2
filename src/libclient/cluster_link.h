/* SPDX-License-Identifier: Apache-2.0 */
/* A link is a client connection to a cluster that can survive the loss of a server. The
 * link first connects to the server given by --server, and learns the other addresses
 * from CLUSTER NODES. If the connection fails, the caller can reconnect to any known
 * server.
 *
 * On failure, functions return false or NULL and set `error`. A reply is valid until the
 * next call on the link. */
#pragma once

#include "libclient/manifest.h"
#include "libclient/resp_client.h"
#include "libclient/retry.h"

/* A long timeout for backup and restore: a server may be transferring a 512 MB value or
 * writing a checkpoint. */
enum { LINK_TIMEOUT_MS = 120000 };
enum { LINK_SERVERS_MAX = 256, LINK_ERROR_MAX = 1024, LINK_ARGS_MAX = 72 };

enum { CALL_TIMEOUT_MS = 15000 };

#define ADVICE_NO_SERVER "; is a server running there? (use --server HOST:PORT for another address)"

struct address_list {
    uint32_t n;
    struct endpoint at[LINK_SERVERS_MAX];
};

/* The server to connect to, from --server and the options of credentials.h. */
struct cli_target {
    struct endpoint server;
    const struct cli_credentials *credentials; /* Set by cli_parse_args(). */
    /* Addresses of the same cluster to try if `server` does not reply, or NULL. */
    const struct address_list *alternatives;
};

/* If the target has several addresses, sets t->server to the first one whose server replies.
 * Returns false if no server replies, and leaves the reason in the closed client *c. */
MUST_USE bool target_choose_server(struct cli_target *t, struct resp_client *c);

struct cluster_link {
    struct cli_target target;
    /* Known servers. The first is the --server address. */
    struct endpoint servers[LINK_SERVERS_MAX];
    /* `current` is the index in `servers` of the current or most recent connection. */
    uint32_t n_servers, current;
    unsigned timeout_ms;
    unsigned database; /* Database to SELECT on every new connection. */
    /* If not NULL, prepares every new connection with link_call_checked(), after the SELECT.
     * Returns false on failure. Set this after link_open(), and then call link_reconnect(). */
    bool (*on_connect)(struct cluster_link *l);
    void *context; /* For `on_connect`. */
    bool is_open;
    /* The last failure is caused by the credentials or by a missing permission, so waiting
     * does not help. */
    bool is_denied;
    /* The last attempt to read the layout failed because the keyspaces were changing. */
    bool is_layout_changing;
    struct resp_client client;
    char error[LINK_ERROR_MAX];
};

/* Connects to the target and learns the addresses of the other servers. Returns false on
 * failure. */
MUST_USE bool link_open(struct cluster_link *l, const struct cli_target *target,
                        unsigned timeout_ms);
/* Works like link_open(), but also succeeds if the other servers stay unknown. A user who may not
 * run CLUSTER NODES can then work through one server. */
MUST_USE bool link_open_at_least_one(struct cluster_link *l, const struct cli_target *target,
                                     unsigned timeout_ms);
/* Sends CLIENT IMPORT ON, so that the connection can write to mirror keyspaces. Returns false on
 * failure. For `on_connect`. */
bool link_enable_import(struct cluster_link *l);
/* Adds the addresses in a CLUSTER NODES reply to the known servers. */
void link_add_servers(struct cluster_link *l, struct bytes nodes);
/* Closes the connection, if open. The link keeps its known servers. */
void link_close(struct cluster_link *l);
/* Closes the connection, so that the next one goes to another server. */
void link_avoid_server(struct cluster_link *l);
/* Sets `error`, into which the arguments may point. Returns false. */
PRINTF_LIKE(2, 3) bool link_fail(struct cluster_link *l, const char *format, ...);
/* Reconnects to the most recent server or, failing that, to each other known server in
 * order. Returns false if no server accepts the connection. */
MUST_USE bool link_reconnect(struct cluster_link *l);
/* Connects to servers[server_index] only. Returns false on failure. */
MUST_USE bool link_connect_by_index(struct cluster_link *l, uint32_t server_index);
/* Connects to `address` ("host:port") and adds it to the known servers. Returns false on
 * failure. */
MUST_USE bool link_connect_by_address(struct cluster_link *l, struct bytes address);
/* Sends a command and returns the reply, which may be an error reply. If the connection
 * fails, closes it and returns NULL. */
const struct resp_value *link_call(struct cluster_link *l, int n, const char *const *args);
/* Works like link_call(), but also returns NULL for an error reply. In that case the
 * connection stays open and `error` has the server's text. */
const struct resp_value *link_call_checked(struct cluster_link *l, int n, const char *const *args);
/* These two functions send encoded commands, and wait for the next reply. They return false or NULL if the link is closed. If the connection fails, they close it and set `error`. */
bool link_send(struct cluster_link *l, struct bytes commands);
const struct resp_value *link_receive(struct cluster_link *l);
/* Returns the cluster's feature level, or 0 if the server does not report it in INFO. */
int link_fetch_feature_level(struct cluster_link *link);
/* Fills *out with the cluster's keyspaces, policies, shards and key counts, from KEYSPACE
 * INFO and SHARD LIST. Byte counts, checksums and log indexes are left 0. Tries again
 * for up to 20 seconds while a keyspace is being created or dropped. Returns false on
 * failure. */
MUST_USE bool link_fetch_layout(struct cluster_link *l, struct mem *mem, struct manifest *out);
/* Replaces `out` with the policy in a reply to KEYSPACE INFO, in the form of a manifest.
 * Returns false if the reply is malformed. */
MUST_USE bool policy_from_keyspace_info(const struct resp_value *info, struct buf *out);

/* Returns whether the replica in a SHARD LIST row can supply the shard's key count. That
 * is true for a leader, and for any replica of a MODE multi or MODE paxos shard. If a
 * shard has several such rows, callers use the highest count. */
bool shard_row_is_authoritative(const struct resp_value *row);
