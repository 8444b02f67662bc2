/* SPDX-License-Identifier: Apache-2.0 */
/* The state of `sennit up`, and the functions that its files share. up.c describes the
 * steps. */
#pragma once

#include <limits.h>
#include <signal.h>

#include "cli/cli.h"

enum {
    UP_NODES_MAX = 32,
    UP_REGIONS_MAX = 10,
    UP_NODES_PER_REGION = 3,
    /* Buffer size for the value of a keyspace's REGIONS option. */
    UP_REGIONS_TEXT_MAX = UP_REGIONS_MAX * (CONFIG_NAME_MAX + 4),
    UP_RTT_MAX_MS = 600,
    UP_READY_TIMEOUT_MS = 60000,
    UP_REPLICATED_TIMEOUT_MS = 30000,
    UP_STOP_TIMEOUT_MS = 10000,
    UP_POLL_MS = 50,
    UP_LOST_DATA_GRACE_MS = 1000,
    UP_QUERY_TIMEOUT_MS = 2000,
    UP_PATH_MAX = 3000,
    /* Buffer size for a shell-quoted path. Quoting can turn one character into 4
     * bytes. */
    QUOTED_PATH_MAX = 4 * PATH_MAX + 4,
    LOG_TAIL_BYTES = 1500,
};

struct up_server {
    pid_t pid;       /* Process id, or 0 if not running. */
    int exit_status; /* Exit status from waitpid(). */
    uint16_t port;
    uint16_t http_port; /* 0 if the server runs without HTTP. */
    bool had_data;
    /* True if the server started without data while other servers had data. Such a server
     * must first join the cluster, so it does not count as a member until it is connected
     * to all running members. */
    bool is_joining;
    /* When the server first appeared to be a member that lost its data, or 0. */
    uint64_t data_lost_since_ns;
    char name[8];
};

struct local_cluster {
    uint32_t n_servers;
    uint16_t port;
    uint16_t http_port; /* The value of --http, or 0 for the default or off. */
    bool http_off;
    uint32_t n_regions; /* 0 without --regions. */
    char regions[UP_REGIONS_MAX][CONFIG_NAME_MAX + 1];
    uint64_t rtt_ns; /* The round trip between regions. 0 if there is no delay proxy. */
    char dir[UP_PATH_MAX];
    char program[PATH_MAX];
    /* The user's connection profile, which is for another cluster. */
    bool has_profile;
    char profile_path[PATH_MAX];
    /* How this process and the printed commands connect to the servers. */
    struct credential_options credential_options;
    const struct cli_credentials *credentials;
    /* With --tls, the absolute paths of DIR/certs and of the CA certificate. */
    char certs_dir[PATH_MAX], ca_file[PATH_MAX + 16];
    /* The signals that this process waits for. The children restore `original_mask`. */
    sigset_t signals, original_mask;
    struct up_server servers[UP_NODES_MAX];
};

struct example_keyspace {
    const char *name, *key, *description;
    const char *policy[9]; /* The options of KEYSPACE CREATE, followed by NULL. */
    /* Where the replicas go if the cluster has regions. */
    enum {
        EXAMPLE_HOME,      /* The voters are in the first region. */
        EXAMPLE_MAJORITY,  /* The voters are in three regions, or else all in the first. */
        EXAMPLE_EVERYWHERE /* Each region has a replica that accepts writes. */
    } placement;
};
enum { N_EXAMPLE_KEYSPACES = 6 };
extern const struct example_keyspace example_keyspaces[N_EXAMPLE_KEYSPACES];

/* ---- processes.c ---- */

/* Writes the path of a server's data directory, followed by `suffix`. */
void up_server_path(const struct local_cluster *up, const struct up_server *s, const char *suffix,
                    char out[PATH_MAX]);
/* Returns the peer port on which server number `i` listens. With --rtt, the delay proxy
 * has the usual port. */
uint16_t up_peer_port(const struct local_cluster *up, uint32_t i);
/* Starts server `s`, which joins `join` unless that is NULL. Returns false after printing
 * an error. */
bool up_start_server(struct local_cluster *up, struct up_server *s, const struct up_server *join);
/* Prints the last lines of a server's log. */
void up_print_log_tail(const struct local_cluster *up, const struct up_server *s);
/* Reaps the servers that have exited, and returns their number. If `print_exits` is set, prints
 * each exit, with the end of the server's log after a failure. */
uint32_t up_reap_exited_servers(struct local_cluster *up, bool print_exits);
/* Returns the number of servers whose process is running. */
uint32_t up_count_running(const struct local_cluster *up);
/* Returns whether the server is running and belongs to the cluster. */
bool up_is_member(const struct up_server *s);
/* Returns the number of servers for which up_is_member() is true. */
uint32_t up_count_members(const struct local_cluster *up);
/* Returns the first running member (or the first server if there is none), to which
 * queries about the cluster are sent. */
const struct up_server *up_first_member(const struct local_cluster *up);
/* Waits up to `ms` for a signal. Returns the signal number, or 0 on timeout. */
int up_wait_signal(const struct local_cluster *up, uint64_t ms);
/* Returns whether the signal asks `sennit up` to stop. */
bool up_is_stop_signal(int number);
/* Returns whether no server has exited with an error. */
bool up_all_exited_cleanly(const struct local_cluster *up);
/* Stops all servers, and returns the exit code. */
int up_stop_all(struct local_cluster *up);

/* ---- directory.c ---- */

/* Returns whether the server's directory has a write-ahead log file. A server that has
 * not yet joined a cluster has a directory, but no log. */
bool up_server_has_data(const struct local_cluster *up, const struct up_server *s);
/* Writes a .gitignore, so that the logs are not committed by accident when sennit is
 * tried inside a Git repository. Each server already does this for its own data
 * directory. A directory that contains unrelated files is left alone. */
void up_write_gitignore(const struct local_cluster *up);
/* Sets the HTTP port of each server. A server whose default port is in use runs without
 * HTTP. Returns false if a port of --http is in use. */
bool up_choose_http_ports(struct local_cluster *up);
/* Returns whether all client and peer ports are free. If not, prints an error. */
bool up_ports_are_free(const struct local_cluster *up);

/* ---- startup.c ---- */

/* Waits until every server is ready, has exited or has lost its data. Returns 0 on
 * success, 1 on timeout or if too many servers exited, and 2 if the user interrupted the
 * wait. */
int up_wait_ready(struct local_cluster *up);
/* Waits until the founding server accepts connections, so that the other servers can
 * join. The return values are those of up_wait_ready(). */
int up_wait_port_open(struct local_cluster *up, const struct up_server *s);
/* Creates an example keyspace if it is missing, and returns whether the keyspace exists
 * afterwards. Retries temporary errors, because a new cluster may briefly have no
 * leader. */
bool up_create_example_keyspace(const struct local_cluster *up, const struct example_keyspace *k);
/* Returns the number of voters to expect with this many servers. Two servers have one
 * voter, because a majority of two voters would need both. */
uint32_t up_expected_voters(uint32_t servers);
/* Waits until every shard has its voters, and sets *is_fully_replicated if so. The return values
 * are those of up_wait_ready(), except that a timeout only prints a warning and returns 0.
 *
 * Two consecutive checks must pass. A new replica reports the follower role as soon as it receives
 * the membership change, but that change takes two more round trips to commit. Until then the shard
 * still depends on its previous voters. */
int up_wait_replicated(struct local_cluster *up, bool *is_fully_replicated);

/* ---- summary.c ---- */

/* Prints the servers, the keyspaces that exist, and commands to try. `is_fully_replicated` means
 * that every shard has its voters. */
void up_print_summary(const struct local_cluster *up,
                      const bool keyspace_exists[N_EXAMPLE_KEYSPACES], bool is_fully_replicated);

/* ---- regions.c ---- */

/* Sets the regions from `list`, the value of --regions, or from an earlier run if `list`
 * is NULL. Returns 0, or the exit code after printing an error. */
int up_choose_regions(struct local_cluster *up, const char *list);
/* Saves the regions for later runs. Returns false after printing an error. */
bool up_save_regions(const struct local_cluster *up);
/* Returns the server's region, or an empty text if the cluster has no regions. */
const char *up_server_region(const struct local_cluster *up, const struct up_server *s);
/* Returns whether the example keyspace gets voters in several regions. */
bool up_has_multi_region_voters(const struct local_cluster *up, const struct example_keyspace *k);
/* Writes the options that assign an example keyspace to regions to `args`, and returns their
 * number, which is at most 4. The options point into `list`. The cluster must have regions. */
int up_append_region_options(const struct local_cluster *up, const struct example_keyspace *k,
                             char list[UP_REGIONS_TEXT_MAX], const char **args);

/* ---- delay_proxy.c ---- */

/* Starts the proxy that delays the traffic between regions by up->rtt_ns. `up` must stay
 * valid until the process exits. Returns false after printing an error. */
bool up_start_delay_proxy(const struct local_cluster *up);

/* ---- certificates.c ---- */

/* Creates the CA and the servers' certificates in DIR/certs, unless they exist, and makes that CA
 * the default of --cacert. Returns false after printing an error. */
bool up_prepare_certificates(struct local_cluster *up);
