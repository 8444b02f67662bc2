/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit config`, which checks a server's configuration, prints a sample
 * file, translates a redis.conf or makes a running server reload its files. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/cli.h"
#include "host/config/config_files.h"
#include "host/config/config_help.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "host/tls/credentials.h"
#include "migrate/convert/convert.h"

static const struct subcommand subcommands[] = {
    {"check", 0, 0, "check [--config FILE] [--print] [server options]",
     "report all errors in a server's configuration",
     "  Reads the config file, the SENNIT_* variables and the options as\n"
     "  `sennit server` would, and checks the secret files, the certificates and the\n"
     "  data directory. Changes no file and opens no port. Run the check as the\n"
     "  server's user.\n"
     "\n"
     "  Exit codes: 0 valid, possibly with warnings; 2 errors.\n"
     "\n"
     "example: check the file before a restart\n"
     "  sennit config check --config /etc/sennit/sennit.conf\n"},
    {"reload", 0, 0, "reload [--server DATA/admin.sock] [--wait]",
     "make a running server read its files again",
     "  The server reads its certificates, its secret files and the backup-* and\n"
     "  mirror-* settings again, and reopens its audit log. Other settings need\n"
     "  CONFIG SET or a restart. `systemctl reload sennit` runs this command. The\n"
     "  server also checks initial-users-file, but changes no user.\n"
     "\n"
     "  Exit codes: 0 reloaded; 1 a file was refused, or the server did not reply.\n"
     "\n"
     "example:\n"
     "  sennit config reload --server /var/lib/sennit/admin.sock\n"},
    {"sample", 0, 0, "sample", "print a config file with every setting and its default",
     "  All settings are commented out, so the unedited file changes nothing.\n"
     "\n"
     "example:\n"
     "  sennit config sample > sennit.conf\n"},
    {"convert", 1, 1, "convert FILE [--write-password FILE] [--commands]",
     "translate a redis.conf or valkey.conf",
     "  Prints a sennit config file. Its comments account for every directive, and\n"
     "  end with the KEYSPACE and ACL commands that give the same behavior as Redis.\n"
     "  Differences in behavior are also printed as warnings. No password is printed.\n"
     "\n"
     "  Exit codes: 0 translated, possibly with warnings; 2 errors in FILE.\n"
     "\n"
     "example: translate the file, start a server, and run the commands\n"
     "  sennit config convert redis.conf --write-password password > sennit.conf\n"
     "  sennit server --config sennit.conf --data data &\n"
     "  sennit cluster wait --server data/admin.sock\n"
     "  sennit config convert redis.conf --commands | redis-cli -s data/admin.sock\n"},
};

static const struct subcommand_table subcommand_table = {
    "config", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --config FILE            the config file (default $SENNIT_CONFIG)\n"
    "  --print                  show the value and source of every setting\n"
    "  --write-password FILE    create this file with the password of Redis\n"
    "  --wait                   wait at most 10 s for a starting server\n"
    "  --commands               print only the KEYSPACE and ACL commands\n",
    "example: create a config file, edit it, and check it\n"
    "  sennit config sample > sennit.conf\n"
    "  sennit config check --config sennit.conf --print\n"};

void print_config_problems(const struct config_problems *p)
{
    const unsigned omitted = p->n_errors + p->n_warnings - p->n_listed;

    for (unsigned i = 0; i < p->n_listed; i++)
        print_problem("%s%s", p->listed[i].is_error ? "" : "warning: ", p->listed[i].text);
    if (omitted > 0) print_problem("%u more problems are not shown", omitted);
}

static void print_setting_source(const struct config *c, enum setting_id id)
{
    const char *limit_file = c->available_memory.limit_file;

    if (c->sources[id].origin == CONFIG_FROM_FILE)
        printf("%s:%u\n", c->config_file, c->sources[id].line);
    else if (c->sources[id].origin != CONFIG_FROM_DEFAULT)
        printf("%s\n", config_location(c, id).at);
    else if (id == SETTING_MEMORY || id == SETTING_KEPT)
        printf("default: half of %s\n", limit_file[0] != 0 ? limit_file : "the machine's memory");
    else
        printf("default\n");
}

/* Prints a table of all settings. The columns have fixed widths, so that one long value
 * does not separate every other value from its source. */
static void print_settings_table(const struct config *c)
{
    char value[CONFIG_PATH_MAX + 1];
    struct endpoint http;

    printf("%-28s  %-21s  %s\n", "SETTING", "VALUE", "SOURCE");
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (!settings[id].is_flag) continue;
        config_format_value_with_unit(c, id, value, sizeof value);
        if (id == SETTING_HTTP && value[0] == 0 && endpoint_default_http(&c->client, &http))
            endpoint_format(&http, value);
        printf("%-28s  %-21s  ", settings[id].name, value[0] != 0 ? value : "-");
        print_setting_source(c, id);
    }
}

static int check_config(int n, const char *const *args)
{
    const char **flags = calloc_or_exit((size_t)n + 2, sizeof *flags);
    struct config_problems problems = {0};
    struct config_secrets secrets;
    struct config config;
    bool print = false;
    int n_flags = 0;

    for (int i = 0; i < n; i++) {
        if (strcmp(args[i], "--print") == 0) {
            print = true;
            continue;
        }
        /* Accept `sennit config check FILE`. */
        if (n_flags == 0 && args[i][0] != '-') flags[n_flags++] = "--config";
        flags[n_flags++] = args[i];
    }
    config_load(&config, n_flags, flags, &problems);
    free(flags);
    config_files_load(&config, &secrets, &problems);
    tls_credentials_free(tls_credentials_load(&config, &problems));
    config_files_check_access(&config, &problems);

    if (print) print_settings_table(&config);
    fflush(stdout);
    print_config_problems(&problems);
    if (problems.n_errors > 0)
        return usage_error("the configuration has %u error%s", problems.n_errors,
                           problems.n_errors == 1 ? "" : "s");
    printf("%sthe configuration is valid%s\n", print ? "\n" : "",
           config.config_file[0] != 0 ? "" : " (no file was checked; use --config FILE)");
    return 0;
}

static int print_sample(void)
{
    struct mem mem = memory_new_allocator(0);
    struct buf text = buf_new(&mem);

    config_format_sample(&text);
    const bool written = fwrite(text.at, 1, text.len, stdout) == text.len && fflush(stdout) == 0;
    const int error = errno;
    buf_free(&text);
    return written ? 0 : print_problem("cannot write the sample file: %s", strerror(error));
}

int command_config(int n, const char *const *args)
{
    struct convert_options convert = {0};
    const struct cli_option options[] = {
        {"--write-password", .value = &convert.password_file, .value_hint = "a file"},
        {"--commands", .flag = &convert.only_commands},
        {0}};
    const bool is_convert = n > 0 && strcmp(args[0], "convert") == 0;
    struct arg_list positional;

    if (print_subcommand_help_if_requested(&subcommand_table, n, args)) return 0;
    if (n > 0 && strcmp(args[0], "check") == 0) return check_config(n - 1, args + 1);
    if (n > 0 && strcmp(args[0], "reload") == 0) return command_config_reload(n - 1, args + 1);
    if (cli_parse_args("config", is_convert ? options : &(struct cli_option){0}, NULL, n, args,
                       &positional) != 0)
        return 2;
    if (find_subcommand(&subcommand_table, &positional) == NULL) return 2;
    return positional.n == 2 ? config_convert_main(positional.items[1], &convert) : print_sample();
}
