/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit up`, which runs a local cluster, with each server in a child
 * process.
 *
 *    1. Start the servers, and wait until each is connected to all the others.
 *    2. Create the example keyspaces.
 *    3. Wait until every shard has its voters.
 *    4. Print the summary and wait for a signal.
 *    5. On Ctrl-C, send SIGTERM to all servers, and SIGKILL after UP_STOP_TIMEOUT_MS.
 *
 * Each server has its own process group, so that Ctrl-C reaches only this process. If
 * this process is killed, the kernel sends SIGTERM to the servers (PR_SET_PDEATHSIG). */
#include "cli/up/up.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/profile.h"

static const char help[] =
    "usage: sennit up [--nodes N] [--dir DIR] [--port P] [--http P|off] [--tls]\n"
    "                 [--regions LIST] [--rtt TIME]\n"
    "\n"
    "  Runs a local cluster in the foreground. Ctrl-C stops all servers cleanly.\n"
    "  Run the command again with the same directory to keep the data.\n"
    "\n"
    "  --nodes N       number of servers (default 3, or 3 for each region)\n"
    "  --dir DIR       directory for data and logs: DIR/s1, DIR/s1.log, ...\n"
    "                  (default ./sennit-cluster)\n"
    "  --port P        client ports are P, P+1, ...; peer ports are 10000 higher\n"
    "                  (default 6379)\n"
    "  --http P        HTTP ports for the dashboard and metrics are P, P+1, ...; or off\n"
    "                  (default: 2000 above the client ports, if those are free)\n"
    "  --tls           require TLS, with an authority and certificates that are created\n"
    "                  in DIR/certs\n"
    "  --regions LIST  assign the servers to these regions in turn, such as eu,us,ap;\n"
    "                  the first region is the home region of the example keyspaces\n"
    "  --rtt TIME      delay the traffic between regions by this round-trip time, such\n"
    "                  as 80ms (at most 600ms; not with --tls)\n"
    "\n"
    "  The following options are needed only if you have restricted the default user\n"
    "  or replaced the certificates. They also appear in the printed commands.\n"
    "\n"
    "  --user NAME           user that queries the servers\n"
    "  --password-file FILE  file that contains the password of that user\n"
    "  --cacert FILE         authorities to trust (default DIR/certs/ca.crt)\n"
    "  --cert FILE           client certificate\n"
    "  --key FILE            private key of the client certificate\n"
    "\n"
    "example:\n"
    "  sennit up --nodes 3 --dir ./data\n"
    "  redis-cli -p 6379 SET greeting hello\n"
    "  sennit up --regions eu,us,ap --rtt 80ms --dir ./regions\n";

/* Prepares the directory and the ports. Prints a notice if the directory has the data of more than
 * `n_requested` servers. */
static bool prepare_dir_and_ports(struct local_cluster *up, uint32_t n_requested)
{
    const ssize_t len = readlink("/proc/self/exe", up->program, sizeof up->program - 1);

    if (len <= 0)
        return print_failure("up: cannot find this program in /proc: %s", strerror(errno));
    up->program[len] = 0;
    if (mkdir(up->dir, 0700) != 0 && errno != EEXIST)
        return print_failure("up: cannot create --dir %s: %s", up->dir, strerror(errno));
    for (uint32_t i = 0; i < UP_NODES_MAX; i++) {
        struct up_server *s = &up->servers[i];
        s->port = (uint16_t)(up->port + i);
        snprintf(s->name, sizeof s->name, "s%u", i + 1);
        s->had_data = up_server_has_data(up, s);
        if (s->had_data && i >= up->n_servers) up->n_servers = i + 1;
    }
    /* Start every server that has data, even if that is more than --nodes asks for. Fewer
     * servers might not form a majority. */
    if (up->n_servers > n_requested)
        printf("%s holds the data of %u servers; starting all of them\n", up->dir, up->n_servers);
    up_write_gitignore(up);
    return up_ports_are_free(up) && up_choose_http_ports(up) && up_save_regions(up) &&
           (!up->credential_options.tls || up_prepare_certificates(up)) &&
           (up->rtt_ns == 0 || up_start_delay_proxy(up));
}

static void block_awaited_signals(struct local_cluster *up)
{
    sigemptyset(&up->signals);
    sigaddset(&up->signals, SIGINT);
    sigaddset(&up->signals, SIGTERM);
    sigaddset(&up->signals, SIGHUP);
    sigaddset(&up->signals, SIGCHLD);
    sigprocmask(SIG_BLOCK, &up->signals, &up->original_mask);
}

/* Returns the index of the first server at or after `from` that had data, or up->n_servers if
 * there is none. */
static uint32_t next_server_with_data(const struct local_cluster *up, uint32_t from)
{
    while (from < up->n_servers && !up->servers[from].had_data)
        from++;
    return from;
}

/* Starts all servers and waits for them. The return values are those of up_wait_ready().
 *
 * Servers with data serve no client until a majority is running, so they all start
 * without waiting for each other. A server without data joins a server that has data. If
 * no server has data, the first server founds the cluster, and the others start once its
 * port is open. The first server with data also gets --join, because an interrupted first
 * start may have left a log without any membership. */
static int start_all_servers(struct local_cluster *up)
{
    const uint32_t first = next_server_with_data(up, 0);
    const uint32_t founder = first < up->n_servers ? first : 0;
    const uint32_t second = next_server_with_data(up, founder + 1);

    if (!up_start_server(up, &up->servers[founder],
                         second < up->n_servers ? &up->servers[second] : NULL))
        return 1;
    if (first == up->n_servers) {
        const int rc = up_wait_port_open(up, &up->servers[founder]);
        if (rc != 0) return rc;
    }
    for (uint32_t i = 0; i < up->n_servers; i++) {
        if (i == founder) continue;
        up->servers[i].is_joining = first < up->n_servers && !up->servers[i].had_data;
        if (!up_start_server(up, &up->servers[i], &up->servers[founder])) return 1;
    }
    return up_wait_ready(up);
}

static int run_local_cluster(struct local_cluster *up)
{
    bool keyspace_exists[N_EXAMPLE_KEYSPACES], is_fully_replicated = false;
    int rc = start_all_servers(up);

    for (size_t i = 0; rc == 0 && i < N_EXAMPLE_KEYSPACES; i++)
        keyspace_exists[i] = up_create_example_keyspace(up, &example_keyspaces[i]);
    if (rc == 0) rc = up_wait_replicated(up, &is_fully_replicated);
    if (rc != 0) {
        up_stop_all(up);
        return rc == 2 ? 0 : 1;
    }
    up_print_summary(up, keyspace_exists, is_fully_replicated);
    for (;;) {
        const int number = up_wait_signal(up, 1000);
        if (up_is_stop_signal(number)) break;
        if (up_reap_exited_servers(up, true) > 0 && up_count_running(up) > 0)
            print_problem("up: %u of %u servers are still running; restart `sennit up` to "
                          "start all of them",
                          up_count_running(up), up->n_servers);
        if (up_count_running(up) > 0) continue;
        return up_all_exited_cleanly(up) ? 0 : print_problem("up: all servers have exited");
    }
    printf("\nstopping %u servers\n", up_count_running(up));
    fflush(stdout);
    return up_stop_all(up);
}

static bool parse_number_in_range(const char *text, int64_t lo, int64_t hi, int64_t *out)
{
    return parse_i64(bytes_of_str(text), out) && *out >= lo && *out <= hi;
}

/* Removes the SENNIT_* variables that describe one particular server, such as its
 * addresses or password, so that the local servers do not inherit them. The settings that
 * CONFIG SET can change, such as SENNIT_LOG_LEVEL, apply to every local server, except
 * for credentials. The variables of credentials.h are for another cluster too. */
static void unset_server_variables(void)
{
    char name[CONFIG_VARIABLE_MAX];

    for (enum setting_id id = 0; id < SETTINGS; id++) {
        config_env_variable_name(id, name);
        const bool is_shared = settings[id].may_set && settings[id].reloads == RELOAD_NONE;
        if (!settings[id].is_flag || is_shared || getenv(name) == NULL) continue;
        print_problem("up: ignoring %s, which applies only to `sennit server`", name);
        unsetenv(name);
    }
    credentials_unset_env();
}

/* Returns the number of servers to start without --nodes. An existing cluster with
 * regions keeps its size, which prepare_dir_and_ports() finds. */
static uint32_t default_server_count(const struct local_cluster *up)
{
    if (up->n_regions == 0) return UP_NODES_PER_REGION;
    return up_server_has_data(up, &(struct up_server){.name = "s1"})
               ? up->n_regions
               : up->n_regions * UP_NODES_PER_REGION;
}

/* Sets up->rtt_ns from the value of --rtt. Returns 0, or the exit code after printing an
 * error. */
static int parse_rtt_option(struct local_cluster *up, const char *text)
{
    const unsigned port_max = 65535 - CONFIG_PEER_PORT_OFFSET - 2 * UP_NODES_MAX;

    if (text == NULL) return 0;
    if (!parse_duration(bytes_of_str(text), &up->rtt_ns) || up->rtt_ns > UP_RTT_MAX_MS * NS_PER_MS)
        return usage_error("up: --rtt must be a time with a unit, such as 80ms, and at "
                           "most %dms",
                           UP_RTT_MAX_MS);
    if (up->n_regions < 2)
        return usage_error("up: --rtt needs at least two regions; add --regions eu,us,ap");
    if (up->credential_options.tls)
        return usage_error("up: --rtt cannot be combined with TLS, because the delay "
                           "proxy must read which server opened a connection");
    if (up->port > port_max)
        return usage_error("up: with --rtt, --port must be at most %u", port_max);
    return 0;
}

int command_up(int n, const char *const *args)
{
    static struct local_cluster up; /* The delay proxy's thread outlives this function. */
    const char *nodes_text = NULL, *port_text = "6379", *dir = "./sennit-cluster";
    const char *http_text = NULL, *regions = NULL, *rtt_text = NULL;
    const struct cli_option options[] = {
        {"--nodes", .value = &nodes_text, .value_hint = "a value"},
        {"--dir", .value = &dir, .value_hint = "a value"},
        {"--http", .value = &http_text, .value_hint = "a port, or off"},
        {"--port", .value = &port_text, .value_hint = "a value"},
        {"--regions", .value = &regions, .value_hint = "a list such as eu,us,ap"},
        {"--rtt", .value = &rtt_text, .value_hint = "a time such as 80ms"},
        CREDENTIAL_OPTIONS(&up.credential_options),
        {0}};
    struct arg_list words;
    int64_t nodes = 0, port, http_port = 0;

    if (print_help_if_requested(help, n, args)) return 0;
    int rc = cli_parse_args("up", options, NULL, n, args, &words);
    if (rc != 0) return rc;
    if (words.n > 0) return usage_error("up: unknown argument '%s'", words.items[0]);
    unset_server_variables();
    if (nodes_text != NULL && !parse_number_in_range(nodes_text, 1, UP_NODES_MAX, &nodes))
        return usage_error("up: --nodes must be from 1 to %d", UP_NODES_MAX);
    if (strlen(dir) > 2900) return usage_error("up: --dir is too long: at most 2900 bytes");
    if (!parse_number_in_range(port_text, 1, 65535 - CONFIG_PEER_PORT_OFFSET - UP_NODES_MAX, &port))
        return usage_error("up: --port must be from 1 to %d",
                           65535 - CONFIG_PEER_PORT_OFFSET - UP_NODES_MAX);
    up.http_off = http_text != NULL && strcmp(http_text, "off") == 0;
    if (http_text != NULL && !up.http_off &&
        !parse_number_in_range(http_text, 1, 65535 - UP_NODES_MAX, &http_port))
        return usage_error("up: --http must be off, or a port from 1 to %d", 65535 - UP_NODES_MAX);
    up.http_port = (uint16_t)http_port;
    snprintf(up.dir, sizeof up.dir, "%s", dir);
    up.port = (uint16_t)port;
    up.credential_options.tls = credentials_imply_tls(&up.credential_options);
    rc = up_choose_regions(&up, regions);
    if (rc == 0) rc = parse_rtt_option(&up, rtt_text);
    if (rc != 0) return rc;
    up.n_servers = nodes > 0 ? (uint32_t)nodes : default_server_count(&up);
    if (up.n_servers < up.n_regions)
        return usage_error("up: --nodes must be at least the number of regions, %u", up.n_regions);
    block_awaited_signals(&up);
    if (!prepare_dir_and_ports(&up, nodes > 0 || up.n_regions == 0 ? up.n_servers : UP_NODES_MAX))
        return 1;
    up.has_profile = profile_locate(NULL, up.profile_path);
    if (up.has_profile) profile_mark_local_cluster(up.profile_path, up.port);
    up.credentials = credentials_load(&up.credential_options, true);
    return up.credentials != NULL ? run_local_cluster(&up) : 2;
}
