/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the help text and the option parser of `sennit import`. */
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "cli/cli.h"
#include "cli/commands/import_source_options.h"
#include "migrate/import.h"

static const char help[] =
    "usage: sennit import [options] FILE\n"
    "       sennit import --from HOST:PORT [--follow] [options]\n"
    "       sennit import --from HOST:PORT --compare|--switch|--rollback [options]\n"
    "\n"
    "  Imports the keys and functions of Redis or Valkey into a running cluster,\n"
    "  from an RDB file or from a running server. FILE may be gzipped, or - for the\n"
    "  standard input. The whole file is checked first, and nothing is written if any\n"
    "  key cannot be stored. Expired keys are skipped. To resume an interrupted\n"
    "  import, run the same command again.\n"
    "\n"
    "  --db N=KEYSPACE          put database N into this keyspace, or into the\n"
    "                           database with this number; may be repeated\n"
    "                           (default: database N goes to database N)\n"
    "  --overwrite              replace existing keys and function libraries\n" HELP_YES
    "  --skip-module-keys       leave out the data of Redis modules except JSON\n"
    "  --dry-run                only check whether the import would succeed\n"
    "  --spool-dir DIR          directory for temporary files, such as a copy of\n"
    "                           a pipe (default: TMPDIR, or else /var/tmp)\n"
    "  --json                   print the result as JSON\n" HELP_SERVER "\n";

/* A string literal has at most 4095 bytes. */
static const char help_for_servers[] =
    "Import from a running server:\n"
    "  --from HOST:PORT         the Redis or Valkey server; imports one snapshot;\n"
    "                           or redis://USER:PASSWORD@HOST:PORT, rediss:// for TLS\n"
    "  --from-sentinel NAME     use the master of this name, also after a failover;\n"
    "                           --from then lists Sentinels, separated by commas\n"
    "  --all-masters            use every master of the Redis Cluster, also after a\n"
    "                           failover; --from then lists one or more nodes\n"
    "  --users                  also create the server's ACL users\n"
    "  --follow                 after the snapshot, keep applying the server's writes\n"
    "  --compare                list the keys that differ between the two sides\n"
    "  --switch                 compare, stop the server's writes, and make sennit\n"
    "                           writable; refuses if a key differs\n"
    "  --no-compare             switch without comparing the keys\n"
    "  --rollback               undo --switch, until the first write to sennit\n"
    "  --method auto|psync|scan read the server as a replica (psync), or with SCAN\n"
    "                           and DUMP (default: scan only if PSYNC is refused)\n"
    "  --from-user NAME         user to log in as at the Redis server\n"
    "  --from-password-file FILE\n"
    "                           file that contains that user's password; or set\n"
    "                           SENNIT_FROM_PASSWORD to the password\n"
    "  --from-sentinel-user NAME\n"
    "                           user to log in as at the Sentinels\n"
    "  --from-sentinel-password-file FILE\n"
    "                           file that contains the Sentinels' password; or set\n"
    "                           SENNIT_FROM_SENTINEL_PASSWORD to the password\n"
    "  --from-tls               connect with TLS; implied by the next four options\n"
    "  --from-cacert FILE       authorities to trust (default: those of the system)\n"
    "  --from-cert FILE         client certificate, if the server requires one\n"
    "  --from-key FILE          its private key, unless the key is in the same file\n"
    "  --from-sni NAME          name to verify, instead of the host in the address\n"
    "\n"
    "example: import a file, and put its database 1 under the prefix cache:\n"
    "  sennit import --server 10.0.0.9:6379 --db 1=cache dump.rdb\n";

/* The options as they were typed. */
struct raw_import_options {
    struct raw_source_options source;
    struct arg_list databases;
    const char *method;
    bool follow, switch_over, compare, rollback;
};

int database_rule_add(const char *command, const char *text, struct database_rule *rules,
                      int *n_rules)
{
    const char *equals = strchr(text, '=');
    int64_t source;

    if (equals == NULL || equals[1] == 0 || strlen(equals + 1) > MANIFEST_NAME_MAX ||
        !parse_i64((struct bytes){(const uint8_t *)text, (size_t)(equals - text)}, &source) ||
        source < 0)
        return usage_error("%s: --db must be a database number, '=' and a keyspace, "
                           "such as --db 1=cache",
                           command);
    for (int i = 0; i < *n_rules; i++)
        if (rules[i].source_database == (uint64_t)source)
            return usage_error("%s: --db names database %lld twice", command, (long long)source);
    struct database_rule *rule = &rules[(*n_rules)++];
    rule->source_database = (uint64_t)source;
    snprintf(rule->destination, sizeof rule->destination, "%s", equals + 1);
    return 0;
}

static int parse_method(const char *text, enum import_method *out)
{
    if (text == NULL || strcmp(text, "auto") == 0) return 0;
    *out = strcmp(text, "scan") == 0 ? IMPORT_METHOD_SCAN : IMPORT_METHOD_PSYNC;
    if (*out == IMPORT_METHOD_SCAN || strcmp(text, "psync") == 0) return 0;
    return usage_error("import: --method must be auto, psync or scan");
}

static int parse_file_action(const struct raw_import_options *raw, const struct arg_list *files,
                             struct import_options *out)
{
    if (raw->follow || raw->switch_over || raw->compare || raw->rollback || raw->method != NULL ||
        raw->source.login.user != NULL || raw->source.login.password_file != NULL ||
        credentials_imply_tls(&raw->source.login) || out->sentinel_master != NULL ||
        raw->source.sentinel_user != NULL || raw->source.sentinel_password_file != NULL ||
        out->all_masters || out->users)
        return usage_error("import: missing --from HOST:PORT, the address of the Redis "
                           "server; see `sennit import --help`");
    if (files->n == 0)
        return usage_error("import: missing FILE or --from; see `sennit import --help`");
    if (files->n > 1) return usage_error("import: too many arguments: expected one file");
    if (strstr(files->items[0], "://") != NULL)
        return usage_error("import: FILE must be a file; give an address with --from");
    out->action = IMPORT_FILE;
    out->file = files->items[0];
    return 0;
}

static int parse_server_action(const struct raw_import_options *raw, const struct arg_list *files,
                               struct import_options *out)
{
    if (files->n > 0) return usage_error("import: use either FILE or --from, not both");
    if (raw->follow + raw->switch_over + raw->compare + raw->rollback > 1)
        return usage_error("import: use only one of --follow, --compare, --switch and "
                           "--rollback");
    out->action = raw->follow        ? IMPORT_FOLLOW
                  : raw->switch_over ? IMPORT_SWITCH
                  : raw->compare     ? IMPORT_COMPARE
                  : raw->rollback    ? IMPORT_ROLLBACK
                                     : IMPORT_SNAPSHOT;
    if (out->dry_run && out->action != IMPORT_SNAPSHOT)
        return usage_error("import: --dry-run works only with FILE, or with --from alone");
    if (out->users && (raw->compare || raw->rollback))
        return usage_error("import: --users does not work with --compare or --rollback");
    return import_parse_source_options(&raw->source, out);
}

static int import_options_parse(int n, const char *const *args, struct import_options *out)
{
    struct raw_import_options raw = {0};
    const struct cli_option options[] = {
        {"--db", .values = &raw.databases, .value_hint = "N=KEYSPACE"},
        {"--overwrite", .flag = &out->overwrite},
        {"--yes", .flag = &out->yes},
        {"--skip-module-keys", .flag = &out->skip_module_keys},
        {"--dry-run", .flag = &out->dry_run},
        {"--spool-dir", .value = &out->spool_dir, .value_hint = "a directory"},
        {"--json", .flag = &out->json},
        {"--from", .value = &raw.source.from, .value_hint = "HOST:PORT"},
        {"--follow", .flag = &raw.follow},
        {"--switch", .flag = &raw.switch_over},
        {"--compare", .flag = &raw.compare},
        {"--no-compare", .flag = &out->skips_comparison},
        {"--rollback", .flag = &raw.rollback},
        {"--method", .value = &raw.method, .value_hint = "auto, psync or scan"},
        {"--all-masters", .flag = &out->all_masters},
        {"--users", .flag = &out->users},
        {"--from-sentinel", .value = &out->sentinel_master, .value_hint = "the name of a master"},
        {"--from-sentinel-user", .value = &raw.source.sentinel_user, .value_hint = "a name"},
        {"--from-sentinel-password-file", .value = &raw.source.sentinel_password_file,
         .value_hint = "a file"},
        {"--from-user", .value = &raw.source.login.user, .value_hint = "a name"},
        {"--from-password-file", .value = &raw.source.login.password_file, .value_hint = "a file"},
        {"--from-tls", .flag = &raw.source.login.tls},
        {"--from-cacert", .value = &raw.source.login.cacert, .value_hint = "a file"},
        {"--from-cert", .value = &raw.source.login.cert, .value_hint = "a file"},
        {"--from-key", .value = &raw.source.login.key, .value_hint = "a file"},
        {"--from-sni", .value = &raw.source.login.sni, .value_hint = "a host name"},
        {0}};
    struct arg_list files;

    *out = (struct import_options){.spool_dir = getenv_trimmed("TMPDIR")};
    /* /tmp is often in memory, and a snapshot is as large as the data. */
    if (out->spool_dir == NULL) out->spool_dir = "/var/tmp";
    const char *from = import_hide_logins(n, args);
    int exit_code = cli_parse_args("import", options, &out->target, n, args, &files);
    if (from != NULL && raw.source.from != NULL) raw.source.from = from;
    for (int i = 0; exit_code == 0 && i < raw.databases.n; i++)
        exit_code = database_rule_add("import", raw.databases.items[i], out->rules, &out->n_rules);
    if (exit_code == 0) exit_code = parse_method(raw.method, &out->method);
    if (exit_code != 0) return exit_code;
    if (out->skips_comparison && !raw.switch_over)
        return usage_error("import: --no-compare requires --switch");
    return raw.source.from == NULL ? parse_file_action(&raw, &files, out)
                                   : parse_server_action(&raw, &files, out);
}

int command_import(int n, const char *const *args)
{
    static struct import_options options;

    if (has_help_flag(n, args)) {
        fputs(help, stdout);
        fputs(help_for_servers, stdout);
        return 0;
    }
    const int exit_code = import_options_parse(n, args, &options);
    if (exit_code != 0) return exit_code;
    import_wait_for_servers(&options);
    if (options.action == IMPORT_FILE) return import_file_main(&options);
    return import_server_main(&options);
}
