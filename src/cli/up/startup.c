/* SPDX-License-Identifier: Apache-2.0 */
/* Queries the servers of `sennit up` until they form a cluster, and creates the example
 * keyspaces. */
#include <string.h>

#include "base/text.h"
#include "cli/up/up.h"
#include "host/os/clock.h"
#include "libclient/cluster_link.h"
#include "libclient/retry.h"

/* The example keyspaces, which cover every replication mode. If a server refuses to
 * create a keyspace, the summary omits that keyspace. The summary's commands store a string in each
 * key, so no example of the manual may use these keys for another type. */
const struct example_keyspace example_keyspaces[N_EXAMPLE_KEYSPACES] = {
    {"default", "greeting", "raft: on a majority, linearizable", {NULL}, EXAMPLE_HOME},
    {"cache",
     "cache:greeting",
     "primary, ACK async: evicts above 256 MB",
     {"MODE", "primary", "ACK", "async", "MAXMEMORY", "256mb", "EVICT", "lru"},
     EXAMPLE_HOME},
    {"orders",
     "orders:greeting",
     "primary, ACK 1: on two servers' disks",
     {"MODE", "primary", "ACK", "1"},
     EXAMPLE_HOME},
    {"bank",
     "bank:greeting",
     "raft: for data that must not be lost",
     {"MODE", "raft"},
     EXAMPLE_MAJORITY},
    {"config",
     "config:greeting",
     "paxos: on a majority, no leader",
     {"MODE", "paxos"},
     EXAMPLE_MAJORITY},
    {"cart",
     "cart:greeting",
     "multi: write on any server, merge later",
     {"MODE", "multi"},
     EXAMPLE_EVERYWHERE},
};

/* ---- querying the servers ---- */

static bool connect_to_server(const struct local_cluster *up, const struct up_server *s,
                              struct resp_client *c)
{
    struct endpoint to = {"127.0.0.1", s->port};

    if (resp_client_open(c, &to, UP_QUERY_TIMEOUT_MS + (unsigned)(8 * up->rtt_ns / NS_PER_MS),
                         up->credentials)) {
        /* Fail at the timeout instead of waiting longer. The callers retry, and a long
         * wait would delay the handling of Ctrl-C. */
        c->strict_timeout = true;
        return true;
    }
    resp_client_close(c);
    return false;
}

/* Connects `c` to server `s` and sends one command. Returns the reply, or a nil if there is none.
 * The caller must close `c`. */
static const struct resp_value *query(const struct local_cluster *up, const struct up_server *s,
                                      struct resp_client *c, int n, const char *const *args)
{
    static const struct resp_value nil = {.kind = VALUE_NULL, .span = 1};
    const struct resp_value *reply;

    return connect_to_server(up, s, c) && resp_client_call(c, n, args, &reply) ? reply : &nil;
}

/* Returns whether server `s` is ready, which means that it is connected to all running
 * members. */
static bool is_server_ready(const struct local_cluster *up, const struct up_server *s)
{
    struct resp_client c;
    const struct resp_value *reply = query(up, s, &c, COMMAND_WORDS("CLUSTER", "NODES"));
    uint32_t n_connected = 0;

    for (size_t at = 0; reply->kind == VALUE_BULK && at + 10 <= reply->text.len; at++)
        n_connected += memcmp(reply->text.at + at, " connected", 10) == 0;
    resp_client_close(&c);
    return n_connected > 0 && n_connected >= up_count_members(up);
}

/* Returns whether the cluster already has a member with the name of server `s`. */
static bool is_in_server_list(const struct local_cluster *up, const struct up_server *s)
{
    struct resp_client c;
    const struct resp_value *rows = query(up, up_first_member(up), &c,
                                          COMMAND_WORDS("SERVER", "LIST"));
    bool found = false;

    FOR_ELEMENTS (row, rows)
        found |= row_text_equals(row, "name", s->name);
    resp_client_close(&c);
    return found;
}

/* Returns whether `s` is a member whose data directory has been lost. Such a server waits
 * for `sennit cluster replace`, because the cluster relies on its data. A joining server
 * is also briefly a member without data, so the condition must hold for UP_LOST_DATA_GRACE_MS. */
static bool has_lost_data(const struct local_cluster *up, struct up_server *s)
{
    const uint64_t now_ns = clock_monotonic_ns();

    if (!s->is_joining || up_server_has_data(up, s) || !is_in_server_list(up, s))
        s->data_lost_since_ns = 0;
    else if (s->data_lost_since_ns == 0)
        s->data_lost_since_ns = now_ns;
    return s->data_lost_since_ns != 0 &&
           now_ns >= s->data_lost_since_ns + UP_LOST_DATA_GRACE_MS * NS_PER_MS;
}

/* Returns whether startup can continue after some servers have exited. This requires a
 * running majority of servers with existing data. A new cluster must start completely. */
static bool can_continue_startup(const struct local_cluster *up)
{
    uint32_t n_restarted = 0;

    for (uint32_t i = 0; i < up->n_servers; i++)
        n_restarted += up->servers[i].pid != 0 && up->servers[i].had_data;
    return n_restarted > up->n_servers / 2;
}

/* Returns whether server `s` refuses the credentials of this process, and if so prints
 * why. The caller then need not wait for the timeout. */
static bool refuses_credentials(const struct local_cluster *up, const struct up_server *s)
{
    struct resp_client c;
    const struct resp_value *reply = query(up, s, &c, COMMAND_WORDS("CLUSTER", "NODES"));
    const bool refused = has_error_code(reply, "NOAUTH") || has_error_code(reply, "NOPERM");
    if (refused) print_error_reply(reply);
    if (c.is_denied) print_problem("up: %s", c.error);
    resp_client_close(&c);
    return refused || c.is_denied;
}

int up_wait_ready(struct local_cluster *up)
{
    const uint64_t deadline_ns = clock_monotonic_ns() + UP_READY_TIMEOUT_MS * NS_PER_MS;
    uint32_t ready = 0;

    while (ready < up->n_servers) {
        struct up_server *s = &up->servers[ready];
        const bool is_now_ready = s->pid != 0 && is_server_ready(up, s);
        if (is_now_ready) s->is_joining = false;
        if (is_now_ready || s->pid == 0 || has_lost_data(up, s)) {
            ready++;
            continue;
        }
        /* A server that is still joining does not know the cluster's users. */
        if (s->had_data && refuses_credentials(up, s)) return 1;
        if (up_is_stop_signal(up_wait_signal(up, UP_POLL_MS))) return 2;
        if (up_reap_exited_servers(up, true) > 0 && !can_continue_startup(up)) return 1;
        if (clock_monotonic_ns() < deadline_ns) continue;
        print_problem("up: %s was not ready after %d s", s->name, UP_READY_TIMEOUT_MS / 1000);
        up_print_log_tail(up, s);
        return 1;
    }
    return 0;
}

int up_wait_port_open(struct local_cluster *up, const struct up_server *s)
{
    const uint64_t deadline_ns = clock_monotonic_ns() + UP_READY_TIMEOUT_MS * NS_PER_MS;
    struct resp_client c;

    while (!connect_to_server(up, s, &c)) {
        if (c.is_denied) return print_problem("up: %s", c.error);
        if (up_is_stop_signal(up_wait_signal(up, UP_POLL_MS))) return 2;
        if (up_reap_exited_servers(up, true) > 0) return 1;
        if (clock_monotonic_ns() < deadline_ns) continue;
        print_problem("up: %s did not open its port within %d s", s->name,
                      UP_READY_TIMEOUT_MS / 1000);
        return 1;
    }
    resp_client_close(&c);
    return 0;
}

static bool has_keyspace(const struct local_cluster *up, const char *name)
{
    struct resp_client c;
    const bool found =
        query(up, up_first_member(up), &c, COMMAND_WORDS("KEYSPACE", "INFO", name))->kind ==
        VALUE_ARRAY;

    resp_client_close(&c);
    return found;
}

bool up_create_example_keyspace(const struct local_cluster *up, const struct example_keyspace *k)
{
    const char *args[20] = {"KEYSPACE", "CREATE", k->name};
    const struct resp_value *reply;
    struct resp_client c;
    char regions[UP_REGIONS_TEXT_MAX];
    int n = 3;

    /* `default` always exists. Its regions are set only once, when a cluster with regions is
     * created. */
    const bool is_default = k->policy[0] == NULL;
    if (is_default && (up->n_regions == 0 || up->servers[0].had_data))
        return has_keyspace(up, k->name);
    if (is_default)
        args[1] = "ALTER";
    else if (has_keyspace(up, k->name))
        return true;
    for (size_t i = 0; k->policy[i] != NULL; i++)
        args[n++] = k->policy[i];
    if (up->n_regions > 0) n += up_append_region_options(up, k, regions, args + n);
    for (int i = 0; i < 10; i++) {
        if (!connect_to_server(up, up_first_member(up), &c)) return false;
        const bool replied = resp_client_call(&c, n, args, &reply);
        const bool created = replied && reply->kind != VALUE_ERROR;
        const bool refused = replied && reply->kind == VALUE_ERROR && !is_transient_error(reply) &&
                             !has_error_code(reply, "NOKEYSPACE");
        resp_client_close(&c);
        if (created) return true;
        if (refused) break;
        const int number = up_wait_signal(up, UP_POLL_MS * 10);
        if (up_is_stop_signal(number)) {
            /* Raise the signal again. The signal is blocked, so it stays pending until
             * the caller waits for signals. */
            raise(number);
            return false;
        }
        if (!is_default && has_keyspace(up, k->name)) return true;
    }
    return is_default;
}

/* ---- shards ---- */

uint32_t up_expected_voters(uint32_t servers)
{
    return servers >= 3 ? 3 : 1;
}

/* Returns the keyspace's REPLICAS option, limited to the number of servers. Returns the
 * number of servers if the query fails. */
static uint32_t configured_replica_count(const struct local_cluster *up, struct bytes keyspace)
{
    char name[CONFIG_NAME_MAX + 1];
    struct resp_client c;

    copy_to_str(name, sizeof name, keyspace);
    const int64_t replicas = row_get_integer(
        query(up, up_first_member(up), &c, COMMAND_WORDS("KEYSPACE", "INFO", name)), "replicas");
    resp_client_close(&c);
    return replicas >= 0 && replicas < up->n_servers ? (uint32_t)replicas : up->n_servers;
}

static bool is_voter(const struct resp_value *replica)
{
    return shard_row_is_authoritative(replica) || row_text_equals(replica, "role", "follower");
}

/* Returns whether every shard in a SHARD LIST reply has its expected number of voters.
 * The reply has one row per replica, and the rows of a shard are consecutive. */
static bool shards_have_voters(const struct local_cluster *up, const struct resp_value *rows)
{
    uint32_t i = 0;

    if (rows->kind != VALUE_ARRAY || rows->n == 0) return false;
    while (i < rows->n) {
        const struct resp_value *first = value_array_at(rows, i);
        const struct bytes shard = row_get_text(first, "shard");
        uint32_t voters = 0;
        for (; i < rows->n; i++) {
            const struct resp_value *replica = value_array_at(rows, i);
            if (!bytes_equal(row_get_text(replica, "shard"), shard)) break;
            voters += is_voter(replica);
        }
        if (voters >= up_expected_voters(up->n_servers)) continue;
        const struct bytes keyspace = row_get_text(first, "keyspace");
        if (voters < up_expected_voters(configured_replica_count(up, keyspace))) return false;
    }
    return true;
}

static bool query_is_fully_replicated(const struct local_cluster *up)
{
    struct resp_client c;
    const bool is_fully_replicated = shards_have_voters(
        up, query(up, up_first_member(up), &c, COMMAND_WORDS("SHARD", "LIST")));

    resp_client_close(&c);
    return is_fully_replicated;
}

int up_wait_replicated(struct local_cluster *up, bool *is_fully_replicated)
{
    const uint64_t deadline_ns = clock_monotonic_ns() + UP_REPLICATED_TIMEOUT_MS * NS_PER_MS;
    uint32_t n_passed_checks = 0;

    while (n_passed_checks < 2) {
        /* Stop waiting if a server is missing from the cluster, because the shards then
         * cannot get all their voters. */
        if (up_count_members(up) < up->n_servers) return 0;
        n_passed_checks = query_is_fully_replicated(up) ? n_passed_checks + 1 : 0;
        if (up_is_stop_signal(up_wait_signal(up, UP_POLL_MS))) return 2;
        if (up_reap_exited_servers(up, true) > 0 && !can_continue_startup(up)) return 1;
        if (clock_monotonic_ns() < deadline_ns) continue;
        print_problem("up: after %d s some shards still have too few voters, and may become "
                      "unavailable if a server stops; `sennit status` shows them",
                      UP_REPLICATED_TIMEOUT_MS / 1000);
        break;
    }
    *is_fully_replicated = n_passed_checks == 2;
    return 0;
}
