/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the screen that `sennit up` shows when the cluster is ready. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/up/up.h"
#include "host/os/memory.h"
#include "libclient/hints.h"
#include "libclient/output/text_table.h"

/* Returns the connection options of a printed command, which `storage` holds. */
static const char *format_connection_options(const struct local_cluster *up, bool for_redis_cli,
                                             struct buf *storage)
{
    if (up->has_profile && !for_redis_cli) buf_putf(storage, " --profile none");
    hints_append_options(storage, &up->credential_options, for_redis_cli);
    buf_put_u8(storage, 0);
    return (const char *)storage->at;
}

static void print_servers(const struct local_cluster *up, bool coloured)
{
    static const struct text_column columns[] = {{"SERVER", COLUMN_TEXT},
                                                 {"REGION", COLUMN_TEXT},
                                                 {"ADDRESS", COLUMN_TEXT},
                                                 {"PID", COLUMN_NUMBER},
                                                 {"LOG", COLUMN_TEXT}};
    struct text_table table = text_table_new(columns, 5);

    for (uint32_t i = 0; i < up->n_servers; i++) {
        const struct up_server *s = &up->servers[i];
        char log[PATH_MAX];

        if (!up_is_member(s)) continue;
        up_server_path(up, s, ".log", log);
        text_table_add(&table, bytes_of_str(s->name), STYLE_PLAIN);
        text_table_add(&table, bytes_of_str(up_server_region(up, s)), STYLE_PLAIN);
        text_table_addf(&table, STYLE_PLAIN, "127.0.0.1:%u", (unsigned)s->port);
        text_table_addf(&table, STYLE_PLAIN, "%ld", (long)s->pid);
        text_table_add(&table, bytes_of_str(log), STYLE_PLAIN);
    }
    text_table_print(&table, stdout, coloured);
    text_table_free(&table);
}

/* Returns where a write to the keyspace is stored before the client gets OK. The text is
 * empty if the cluster has no regions. */
static const char *commit_location_text(const struct local_cluster *up,
                                        const struct example_keyspace *k)
{
    if (up->n_regions == 0) return "";
    if (k->placement == EXAMPLE_EVERYWHERE) return "any region";
    return up_has_multi_region_voters(up, k) ? "2 regions" : up->regions[0];
}

static void print_keyspaces(const struct local_cluster *up,
                            const bool keyspace_exists[N_EXAMPLE_KEYSPACES], const char *options,
                            bool coloured)
{
    static const struct text_column columns[] = {{"KEYSPACE", COLUMN_TEXT},
                                                 {"REPLICATION", COLUMN_TEXT},
                                                 {"COMMITS IN", COLUMN_TEXT},
                                                 {"TRY", COLUMN_TEXT}};
    struct text_table table = text_table_new(columns, 4);

    for (size_t i = 0; i < N_EXAMPLE_KEYSPACES; i++) {
        if (!keyspace_exists[i]) continue;
        /* Vary the port in the examples, to show that any server accepts any command. */
        const struct up_server *s = &up->servers[i % up->n_servers];
        if (!up_is_member(s)) s = up_first_member(up);
        text_table_add(&table, bytes_of_str(example_keyspaces[i].name), STYLE_PLAIN);
        text_table_add(&table, bytes_of_str(example_keyspaces[i].description), STYLE_PLAIN);
        text_table_add(&table, bytes_of_str(commit_location_text(up, &example_keyspaces[i])),
                       STYLE_PLAIN);
        text_table_addf(&table, STYLE_PLAIN, "redis-cli -p %u%s SET %s hello", (unsigned)s->port,
                        options, example_keyspaces[i].key);
    }
    text_table_print(&table, stdout, coloured);
    text_table_free(&table);
}

/* Returns the name of this executable for use in printed commands. This is "sennit" if
 * PATH resolves that name to this executable. Otherwise it is the full path, shell-quoted
 * if necessary. */
static const char *program_name_for_shell(const struct local_cluster *up, char out[QUOTED_PATH_MAX])
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                                "/._-+,:@%";
    const char *path = getenv("PATH");
    size_t len = 0;

    while (path != NULL && *path != 0) {
        char name[PATH_MAX], real[PATH_MAX];
        const size_t n = strcspn(path, ":");
        snprintf(name, sizeof name, "%.*s/sennit", (int)(n < 3000 ? n : 3000), path);
        if (n > 0 && access(name, X_OK) == 0) {
            if (path[0] == '/' && realpath(name, real) != NULL && strcmp(real, up->program) == 0)
                return "sennit";
            /* The first sennit in PATH is not known to be this executable, so print the
             * full path. */
            break;
        }
        path += n + (path[n] == ':');
    }
    if (up->program[strspn(up->program, plain)] == 0) return up->program;
    out[len++] = '\'';
    for (const char *at = up->program; *at != 0; at++)
        if (*at == '\'')
            len += (size_t)snprintf(out + len, 5, "'\\''");
        else
            out[len++] = *at;
    out[len++] = '\'';
    out[len] = 0;
    return out;
}

static void print_missing_servers(const struct local_cluster *up, const char *options)
{
    char word[QUOTED_PATH_MAX];
    const char *program = program_name_for_shell(up, word);

    for (uint32_t i = 0; i < up->n_servers; i++) {
        const struct up_server *s = &up->servers[i];
        if (up_is_member(s)) continue;
        if (s->pid != 0) {
            printf("%s is missing: its data is gone, and the other servers continue without "
                   "it.\nIf the data is permanently lost, let the server rejoin with an "
                   "empty disk:\n  %s cluster replace %s --server 127.0.0.1:%u%s\n\n",
                   s->name, program, s->name, (unsigned)up_first_member(up)->port, options);
            continue;
        }
        printf("%s is missing, and the other servers continue without it; see its "
               "log.\nIf its data is lost, run this command and restart `sennit up`; %s "
               "then rejoins:\n  %s cluster remove %s --shrink --server 127.0.0.1:%u%s\n\n",
               s->name, s->name, program, s->name, (unsigned)up_first_member(up)->port, options);
    }
}

static void print_dashboard_url(const struct local_cluster *up, bool coloured)
{
    if (up->http_off) return;
    for (uint32_t i = 0; i < up->n_servers; i++) {
        const struct up_server *s = &up->servers[i];
        if (!up_is_member(s) || s->http_port == 0) continue;
        printf("  %sDashboard: %s://127.0.0.1:%u/%s\n\n", coloured ? "\033[1m" : "",
               up->credential_options.tls ? "https" : "http", (unsigned)s->http_port,
               coloured ? "\033[0m" : "");
        return;
    }
    printf("  No dashboard: the HTTP ports are in use; choose others with --http.\n\n");
}

/* Prints the commands that measure a write to each keyspace from two regions. */
static void print_region_bench_commands(const struct local_cluster *up,
                                        const bool keyspace_exists[N_EXAMPLE_KEYSPACES],
                                        const char *options)
{
    char word[QUOTED_PATH_MAX];

    if (up->rtt_ns == 0) return;
    printf("  Regions are %g ms apart (round trip). Time a write in each mode, from %s "
           "and from %s:\n",
           (double)up->rtt_ns / (double)NS_PER_MS, up->regions[0], up->regions[1]);
    for (uint32_t region = 0; region < 2; region++) {
        const char *separator = "";
        printf("    %s bench --clients 1 --keys 1 --requests 10 --keyspace ",
               program_name_for_shell(up, word));
        for (size_t i = 1; i < N_EXAMPLE_KEYSPACES; i++) {
            if (!keyspace_exists[i]) continue;
            printf("%s%s", separator, example_keyspaces[i].name);
            separator = ",";
        }
        printf(" --server 127.0.0.1:%u%s\n", (unsigned)up->servers[region].port, options);
    }
}

void up_print_summary(const struct local_cluster *up,
                      const bool keyspace_exists[N_EXAMPLE_KEYSPACES], bool is_fully_replicated)
{
    const bool coloured = color_is_supported();
    const uint32_t n = up_count_members(up);
    char word[QUOTED_PATH_MAX];
    struct mem mem = memory_new_allocator(0);
    struct buf for_sennit = buf_new(&mem), for_redis_cli = buf_new(&mem);
    const char *options = format_connection_options(up, false, &for_sennit);

    printf("sennit %s: %u server%s ready, data in %s\n\n", SENNIT_VERSION, n,
           n == 1 ? " is" : "s are", up->dir);
    print_dashboard_url(up, coloured);
    print_missing_servers(up, options);
    print_servers(up, coloured);
    putchar('\n');
    print_keyspaces(up, keyspace_exists, format_connection_options(up, true, &for_redis_cli),
                    coloured);
    printf("\n  Show the cluster status:\n    %s status --server 127.0.0.1:%u%s\n",
           program_name_for_shell(up, word), (unsigned)up_first_member(up)->port, options);
    print_region_bench_commands(up, keyspace_exists, options);
    if (is_fully_replicated && up_expected_voters(up->n_servers) >= 3)
        printf("  Test a failover: kill a server, then connect to another port:\n    "
               "kill -9 %ld\n",
               (long)up->servers[0].pid);
    if (up->has_profile)
        printf("  The profile %s is not used here. Give sennit commands the options above.\n",
               up->profile_path);
    printf("  Ctrl-C stops the cluster. Restart with the same --dir to keep the data.\n");
    fflush(stdout);
    buf_free(&for_sennit);
    buf_free(&for_redis_cli);
}
