/* SPDX-License-Identifier: Apache-2.0 */
/* The commands of the sennit executable, and the code that they share: argument parsing,
 * help and connecting to a server.
 *
 * Each command_*() function receives the arguments after the command name and returns the
 * exit code: 0 for success, 1 for a failure, 2 for a usage error. */
#pragma once

#include "libclient/arg_list.h"
#include "libclient/cluster_link.h"
#include "libclient/credentials.h"
#include "libclient/report.h"

/* Runs the command named by argv[1] and returns its exit code. */
int cli_main(int argc, const char *const *argv);

/* Runs `sennit server`, which is one server in the foreground. */
int command_server(int n, const char *const *args);
/* Runs `sennit config`, which checks, prints or translates a config file. */
int command_config(int n, const char *const *args);
/* Runs `sennit config reload`, which makes one running server read its files again. */
int command_config_reload(int n, const char *const *args);
/* Runs `sennit cert`, which creates and shows certificates. */
int command_cert(int n, const char *const *args);
/* Runs `sennit up`, which starts a local cluster. */
int command_up(int n, const char *const *args);
/* Runs `sennit status`. The exit code is an enum status_exit_code, or 2 for a usage error. */
int command_status(int n, const char *const *args);
/* Runs `sennit probe`, the health check of one server. */
int command_probe(int n, const char *const *args);
/* Runs `sennit keyspace`, which manages keyspaces. */
int command_keyspace(int n, const char *const *args);
/* Runs `sennit lock`, which lists locks. */
int command_lock(int n, const char *const *args);
/* Runs `sennit cluster`, which manages membership and failover. */
int command_cluster(int n, const char *const *args);
/* Runs `sennit cluster setup`, which writes the files that setup/setup.h describes. */
int command_cluster_setup(int n, const char *const *args);
/* Runs `sennit recover`, which turns a stopped server into a single-server cluster. */
int command_recover(int n, const char *const *args);
int command_store(int n, const char *const *args);
/* Runs `sennit backup`, which creates or verifies a backup directory. */
int command_backup(int n, const char *const *args);
/* Runs `sennit restore`, which loads a backup into a running cluster. */
int command_restore(int n, const char *const *args);
/* Runs `sennit mirror`, which copies keyspaces into another cluster. */
int command_job(int n, const char *const *args);
int command_mirror(int n, const char *const *args);
/* Runs `sennit import`, which imports an RDB file or a running Redis server. */
int command_import(int n, const char *const *args);
/* Runs `sennit export`, which writes an RDB file. */
int command_export(int n, const char *const *args);
/* Runs `sennit job ... rdb`, an export for BGSAVE or SYNC. */
int command_export_job(int n, const char *const *args);
/* Runs `sennit feed`, which prints the change feed of a keyspace. */
int command_feed(int n, const char *const *args);
/* Runs `sennit bench`, the load generator. */
int command_bench(int n, const char *const *args);

/* ---- argument parsing and help ---- */

/* A command-line option. Exactly one of `flag`, `value` and `values` is non-NULL. */
struct cli_option {
    const char *name; /* The option's name, such as "--json". */
    /* For an option that takes no value: *flag becomes true if the option is present. */
    bool *flag;
    /* Receives the option's value: the next argument, or the text after '='. */
    const char **value;
    struct arg_list *values; /* Collects the values of a repeatable option. */
    const char *value_hint;  /* Describes the value in error messages, such as "a name". */
};

/* Parses the `args` of `command`, and stores each option where its row in `options` points. That
 * array ends with {0}. Unless `target` is NULL, it receives the options of connection.h. The
 * positional arguments go to `out`, in order. Returns 0, or 2 after printing a usage error. */
int cli_parse_args(const char *command, const struct cli_option *options, struct cli_target *target,
                   int n, const char *const *args, struct arg_list *out);

struct subcommand {
    const char *name;
    int args_min, args_max; /* These limits do not count the subcommand's name. */
    /* The subcommand's name and arguments, as printed after "sennit COMMAND " in the
     * usage line. */
    const char *usage;
    const char *summary; /* One line for the help text. */
    const char *help;    /* Detailed help, with examples. */
};
enum { SUBCOMMANDS_MAX = 16 };

/* A command that has subcommands, such as `sennit cluster`. */
struct subcommand_table {
    const char *command;
    const struct subcommand *subcommands;
    size_t n_subcommands;
    /* Describes the options of all subcommands. An option that some `usage` names is shown only for
     * those subcommands. */
    const char *options_help;
    const char *example;
};

/* If `args` contains --help or -h, prints the help for the named subcommand (or for the
 * whole command) and returns true. Otherwise returns false. */
bool print_subcommand_help_if_requested(const struct subcommand_table *table, int n,
                                        const char *const *args);
/* Returns the subcommand named by the first argument. Prints a usage error and returns NULL if the
 * name is missing or unknown, or if the number of arguments is wrong. */
const struct subcommand *find_subcommand(const struct subcommand_table *table,
                                         const struct arg_list *args);

struct database_rule;
/* Parses one value of --db and appends it to `rules`. Returns 0, or 2 after printing a
 * usage error. */
int database_rule_add(const char *command, const char *text, struct database_rule *rules,
                      int *n_rules);

/* Returns whether any argument is --help or -h. */
bool has_help_flag(int n, const char *const *args);
/* Works like has_help_flag(), and prints `help` if the result is true. */
bool print_help_if_requested(const char *help, int n, const char *const *args);
/* Prints the errors and warnings of a server's configuration to stderr. */
void print_config_problems(const struct config_problems *p);
/* Reports an unknown argument and returns exit code 2. Suggests the most similar of the n
 * `flags`, if any is similar. */
int report_unknown_flag(const char *command, const char *flag, const char *const *flags, size_t n);

#define HELP_YES "  --yes                    do not ask for confirmation (never asked in scripts)\n"

/* ---- helpers for commands that connect to a server ---- */

#define HELP_PROFILE                                                                               \
    "  --profile FILE           file with the connection options, or none (default:\n"             \
    "                           SENNIT_PROFILE, or else ~/.config/sennit/profile)\n"
#define HELP_SERVER                                                                                \
    "  --server HOST:PORT       any server of the cluster (default 127.0.0.1:6379)\n"              \
    "  --server DATA/admin.sock a server on this machine, without a "                              \
    "password\n" HELP_PROFILE HELP_CREDENTIALS
#define HELP_COLOR                                                                                 \
    "  --color WHEN             auto, always or never (default auto: color on a\n"                 \
    "                           terminal, unless NO_COLOR is set or TERM is dumb)\n"

/* Connects `c` to the target. On failure, prints the error and returns false. */
MUST_USE bool cli_target_connect(const struct cli_target *t, struct resp_client *c);
/* Prints a server's error reply, with advice for well-known error codes. Returns exit
 * code 1. */
int print_error_reply(const struct resp_value *reply);
/* Sends a command, and returns the reply if that is an array. Otherwise prints the error and
 * returns NULL. */
const struct resp_value *cli_query_array(struct resp_client *c, int n, const char *const *args);
/* Returns whether stdout is a terminal and neither NO_COLOR nor TERM disables colour. */
bool color_is_supported(void);
/* Sets *coloured from `when`, the value of --color (NULL means auto). Returns 0, or 2
 * after printing a usage error. */
int parse_color_option(const char *command, const char *when, bool *coloured);
