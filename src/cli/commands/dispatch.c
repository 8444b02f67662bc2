/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the commands and dispatches to them. Implements `sennit help` and `sennit version`. */
#include <stdio.h>
#include <string.h>

#include "cli/cli.h"
#include "host/config/config_hint.h"

struct cli_command {
    const char *name, *summary;
    int (*run)(int n, const char *const *args);
};

static int command_help(int n, const char *const *args);
static int command_version(int n, const char *const *args);

/* A row without a name is the heading of the following commands. */
static const struct cli_command commands[] = {
    {.summary = "Run servers"},
    {"up", "run a local cluster in the foreground", command_up},
    {"server", "run a server", command_server},
    {"config", "check a config file, print a sample, or translate a redis.conf", command_config},
    {"cert", "create or show TLS certificates", command_cert},
    {.summary = "Manage a cluster"},
    {"status", "show the health of a cluster, its servers and its keyspaces", command_status},
    {"cluster", "list, drain, remove or replace servers; fail over", command_cluster},
    {"keyspace", "create, alter, drop, list or inspect keyspaces", command_keyspace},
    {"lock", "list locks and their owners", command_lock},
    {"probe", "check whether one server is live or ready", command_probe},
    {"bench", "measure the throughput and latency of sennit or Redis", command_bench},
    {.summary = "Back up and move data"},
    {"backup", "back up a running cluster to a directory, or verify a backup", command_backup},
    {"restore", "restore a backup into a running cluster", command_restore},
    {"mirror", "copy keyspaces into another cluster continuously", command_mirror},
    {"import", "import an RDB file, or migrate from a running Redis", command_import},
    {"export", "write the data to an RDB file for Redis or Valkey", command_export},
    {"feed", "print the changes of a keyspace as JSON lines", command_feed},
    {.summary = "Repair a stopped server"},
    {"recover", "turn a surviving server into a single-server cluster", command_recover},
    {"store", "downgrade a stopped server's store, or accept lost data", command_store},
    {.summary = "About this program"},
    {"help", "describe a command, such as `sennit help cluster wait`", command_help},
    {"version", "show the version", command_version},
};
enum { N_COMMANDS = sizeof commands / sizeof commands[0] };

static void print_help(FILE *out)
{
    fputs("sennit - a replicated key-value store that speaks the Redis protocol.\n"
          "Each keyspace has its own replication mode.\n"
          "\n"
          "usage: sennit COMMAND [options]\n",
          out);
    for (const struct cli_command *c = commands; c < commands + N_COMMANDS; c++)
        if (c->name == NULL)
            fprintf(out, "\n%s:\n", c->summary);
        else
            fprintf(out, "  %-10s %s\n", c->name, c->summary);
    fputs("\n"
          "example: start three servers, then use them from another terminal\n"
          "  sennit up --nodes 3 --dir ./data\n"
          "  redis-cli -p 6379 SET greeting hello\n",
          out);
}

/* Returns the command with this name, or NULL after printing a usage error. */
static const struct cli_command *find_command(const char *name)
{
    const char *names[N_COMMANDS];
    size_t n = 0;

    for (const struct cli_command *c = commands; c < commands + N_COMMANDS; c++) {
        if (c->name == NULL) continue;
        if (strcmp(name, c->name) == 0) return c;
        names[n++] = c->name;
    }
    const char *suggestion = config_find_similar_name(name, names, n);
    if (suggestion != NULL)
        usage_error("unknown command '%s' (did you mean `sennit %s`?)", name, suggestion);
    else
        usage_error("unknown command '%s'; `sennit --help` lists the commands", name);
    return NULL;
}

static int command_help(int n, const char *const *args)
{
    if (n == 0) {
        print_help(stdout);
        return 0;
    }
    if (has_help_flag(1, args)) {
        puts("usage: sennit help [COMMAND [SUBCOMMAND]]\n\n"
             "  Describes a command, as `sennit COMMAND --help` does.\n\n"
             "example:\n  sennit help keyspace create");
        return 0;
    }
    const struct cli_command *command = find_command(args[0]);
    if (command == NULL) return 2;
    if (n == 1 || command->run == command_help)
        return command->run(1, (const char *const[]){"--help"});
    return command->run(2, (const char *const[]){args[1], "--help"});
}

static int command_version(int n, const char *const *args)
{
    if (has_help_flag(n, args))
        puts("usage: sennit version\n\n"
             "  Shows the version of this program, as `sennit --version` does.\n\n"
             "example:\n  sennit version");
    else
        printf("sennit %s\n", SENNIT_VERSION);
    return 0;
}

int cli_main(int argc, const char *const *argv)
{
    if (argc < 2) {
        print_help(stderr);
        return 2;
    }
    if (strcmp(argv[1], "job") == 0) return command_job(argc - 2, argv + 2);
    if (strcmp(argv[1], "--version") == 0) return command_version(0, NULL);
    if (has_help_flag(1, argv + 1)) return command_help(0, NULL);
    const struct cli_command *command = find_command(argv[1]);
    return command != NULL ? command->run(argc - 2, argv + 2) : 2;
}
