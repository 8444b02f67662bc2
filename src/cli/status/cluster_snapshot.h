/* SPDX-License-Identifier: Apache-2.0 */
/* A cluster snapshot holds the state of a cluster at one moment, and the diagnosis
 * of that state. `sennit status` prints it. (It is unrelated to Raft snapshots.)
 *
 * One server, the queried server, replies to SERVER LIST, SHARD LIST, KEYSPACE HEALTH and
 * KEYSPACE INFO, for which it collects reports from its peers. The CLI also sends INFO
 * directly to each server, for load figures.
 *
 * The servers decide which keyspaces are writable and which servers are reachable. If
 * only the CLI cannot reach a server, the snapshot merely lacks that server's load
 * figures.
 *
 * All texts point into replies that the snapshot owns. */
#pragma once

#include "admin/health/diagnosis.h"
#include "admin/health/threshold.h"
#include "cli/status/multi_status.h"
#include "libclient/cluster_link.h"

enum { STATUS_TEXT_MAX = HEALTH_SUMMARY_MAX };

struct snapshot_server {
    /* Why the server refused this command's credentials or permissions, or empty. */
    char access_error[LINK_ERROR_MAX];
    struct bytes id, flags;       /* Node id and flags from CLUSTER NODES. */
    struct bytes name, address;   /* Server name and client address. */
    const struct resp_value *row; /* The server's row in SERVER LIST. */
    bool connected;               /* Whether the queried server can reach this server. */
    bool has_hung_disk;
    uint32_t n_led_shards; /* Number of data shards that the server leads. */
    /* The server's INFO reply. Empty if the CLI cannot reach the client address. */
    struct owned_reply info;
    /* The server's own SHARD LIST reply. Fetched only from a partitioned server, whose
     * MODE multi backlog no other server knows. */
    struct owned_reply own_shard_list;
};

struct cluster_snapshot {
    /* The replies to CLUSTER NODES, CLUSTER INFO, SERVER LIST, SHARD LIST, KEYSPACE LIST
     * and KEYSPACE HEALTH, and an array of n_keyspaces KEYSPACE INFO replies. */
    struct owned_reply nodes, cluster_info, server_list, shards, keyspace_list, health,
        *keyspace_infos;
    struct owned_reply backups; /* The reply to BACKUP LIST, or empty if that command fails. */
    struct site_backlogs sites;
    struct diagnosis diagnosis;
    struct snapshot_server *servers;
    uint32_t n_servers, n_connected, n_keyspaces, n_shards;
    uint64_t taken_at_ms, took_ms;
    int64_t feature_level; /* 0 if the server did not report a level. */
};

/* Queries the cluster and fills *snap. Returns false, with the reason in link->error, if
 * a query to the connected server fails. */
MUST_USE bool cluster_snapshot_fetch(struct cluster_snapshot *snap, struct cluster_link *link);
/* Frees the snapshot and resets it to empty. */
void cluster_snapshot_free(struct cluster_snapshot *snap);
/* Returns whether the queried server can reach a majority of the meta shard. If not,
 * another server may have a better view of the cluster. */
bool cluster_snapshot_has_majority(const struct cluster_snapshot *snap);
/* Returns the KEYSPACE HEALTH row of `keyspace`, or NULL if there is none. */
const struct resp_value *cluster_snapshot_health_row(const struct cluster_snapshot *snap,
                                                     struct bytes keyspace);

/* Returns the server called `name`, or NULL if there is none. */
struct snapshot_server *cluster_snapshot_find_server(const struct cluster_snapshot *snap,
                                                     struct bytes name);
/* Returns a numeric field of the server's INFO reply, or -1 if the field is missing. */
int64_t server_info_number(const struct snapshot_server *s, const char *field);
