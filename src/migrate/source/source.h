/* SPDX-License-Identifier: Apache-2.0 */
/* The source of an import is the Redis or Valkey server of --from. This file connects to
 * the source, reads its replication state, and checks that it can be imported.
 *
 * On failure, functions return false or NULL and set `error`, in which any text from the
 * server is escaped. Only source_print_error() prints it. */
#pragma once

#include "libclient/cluster_link.h"
#include "migrate/position.h"

enum { SOURCE_ERROR_MAX = 1024, SOURCE_MASTERS_MAX = 256, SOURCE_REPLICAS_MAX = 8 };

#define ADVICE_MOVED_SLOTS                                                                         \
    "an import cannot follow a resharding; when the resharding has ended, run the import of "      \
    "all masters again with --overwrite"

/* The purpose of a connection. All but SOURCE_DATA have a short timeout, because other servers can
 * supply the same information. */
enum source_kind { SOURCE_DATA = 0, SOURCE_SENTINEL, SOURCE_CLUSTER_NODE };

struct import_source {
    enum source_kind kind;
    struct cli_target target;
    char address[CONFIG_ENDPOINT_TEXT_MAX];
    struct resp_client client;
    bool is_open;
    bool is_denied; /* The last call failed because of wrong credentials or missing permissions. */
    bool has_moved_slots; /* The last call failed because of a resharding. Implies `is_denied`. */
    /* The master whose stream this replica forwards (handshake.h). The port is 0 otherwise. */
    struct endpoint relayed_master;
    bool is_permanent; /* The last call failed for a reason that waiting does not remove. */
    bool never_waits;  /* source_call() returns temporary errors instead of retrying. */
    char error[SOURCE_ERROR_MAX];
};

/* The fields of INFO that an import needs. */
struct source_info {
    bool is_cluster, is_replica;
    bool is_read_only;      /* The server is a replica that refuses writes. */
    struct endpoint master; /* The master of a replica. */
    /* The replication id, and the id before the server's last promotion. */
    char replication_id[REPLICATION_ID_TEXT_MAX], previous_replication_id[REPLICATION_ID_TEXT_MAX];
    uint64_t offset;
    uint64_t previous_id_end_offset;      /* The first offset that the previous id lacks, or 0. */
    char run_id[REPLICATION_ID_TEXT_MAX]; /* Changes with every restart. */
    bool was_never_replica; /* Nothing was replicated to the server since its start. */
    bool is_linked;         /* The server is a replica that is connected to its master. */
    bool is_loading, is_shutting_down;
    bool awaits_failover; /* A FAILOVER is waiting for a replica to catch up. */
    bool counts_replicas; /* The server is a master with min-replicas-to-write. */
    /* The replicas that have a port, which an import has not. */
    bool has_replicas;
    struct endpoint online_replicas[SOURCE_REPLICAS_MAX];
    uint32_t n_online_replicas;
    /* The reason why the server cannot be imported. Empty if it can be imported. */
    char unsupported_reason[400];
    /* The reason why the server can be read only with SCAN, or NULL. */
    const char *psync_obstacle;
    bool has_redisjson;     /* The server has loaded RedisJSON, and not another JSON module. */
    bool has_valkey_format; /* The server is Valkey 9 or later. */
};

/* One of the masters that together hold the source's data. */
struct source_master {
    struct endpoint address;
    bool is_source; /* This master is the server of --from. */
    /* The name under which sennit stores this master's replication position. The name does not
     * depend on the address, so an import can continue from a promoted replica. */
    char position_name[32];
    uint8_t slots[APPLY_SLOT_BITMAP_BYTES]; /* The hash slots, in a Redis Cluster. */
};

/* Connects and logs in. Call source_close() even after a failure. */
MUST_USE bool source_open(struct import_source *s, const struct cli_target *target);
/* Works like source_open(), which uses SOURCE_DATA. */
MUST_USE bool source_open_kind(struct import_source *s, const struct cli_target *target,
                               enum source_kind kind);
/* Closes the connection, if it is open. */
void source_close(struct import_source *s);
/* Sets `error` to the server's address, `what` and the escaped `text`. Returns false. */
bool source_set_error(struct import_source *s, const char *what, struct bytes text);
/* Works like source_set_error() for a message of one part. */
bool source_fail(struct import_source *s, const char *text);
/* Closes the connection after a failed call on `client`, and sets `error`. Returns false. */
bool source_close_on_error(struct import_source *s);
/* Prints `error`, without the hints of print_problem(), which refer to sennit. Returns false. */
bool source_print_error(const struct import_source *s);
/* Sends a command and returns the reply. An error reply counts as a failure. A temporary error,
 * such as BUSY, is retried for as long as a call may take. */
const struct resp_value *source_call(struct import_source *s, int n, const char *const *args);
#define SOURCE_CALL(s, ...) source_call(s, COMMAND_WORDS(__VA_ARGS__))

bool source_same_address(const struct endpoint *a, const struct endpoint *b);
/* Adds an address, unless the list has that address. Returns false if the list is full. */
bool source_add_address(struct address_list *list, const struct endpoint *address);

/* Fills *out from INFO. */
MUST_USE bool source_read_info(struct import_source *s, struct source_info *out);
/* Works like source_read_info(), but fails if the server cannot be imported. */
MUST_USE bool source_check_importable(struct import_source *s, struct source_info *out);
/* Returns the masters of a Redis Cluster, or else the source alone, and sets *n to their
 * number. The caller frees the array. */
struct source_master *source_list_masters(struct import_source *s, const struct source_info *info,
                                          uint32_t *n);
/* Finds the source among those masters, and sets *layout to redis_cluster_hash_layout(). */
MUST_USE bool source_find_own_master(struct import_source *s, const struct source_info *info,
                                     struct source_master *own, uint64_t *layout);
/* Fails if a Sentinel is connected to the server. */
MUST_USE bool source_check_no_sentinel(struct import_source *s);
/* Names the connection, and closes all other connections with that name. A command that is
 * still on its way from an earlier connection can then no longer be executed. */
MUST_USE bool source_fence_old_connections(struct import_source *s, const char *name);
