/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the help text and the options of `sennit export`. */
#include <string.h>

#include "base/text.h"
#include "cli/cli.h"
#include "migrate/export/export_job.h"

static const char help[] =
    "usage: sennit export [options] FILE\n"
    "\n"
    "  Writes the keys and functions of a running cluster to an RDB file for Redis\n"
    "  or Valkey. The file is as consistent as a backup. It has no users, locks or\n"
    "  keyspace options. FILE appears only when it is complete, and its disk needs\n"
    "  free space for twice the size of the data.\n"
    "\n"
    "  --format FORMAT          redis-7.0, redis-7.4 or valkey-9: the oldest server\n"
    "                           that loads the file (default redis-7.0, which Valkey\n"
    "                           also loads, but which has no hash field TTLs);\n"
    "                           auto chooses the oldest Redis that loses nothing\n"
    "  --db N=KEYSPACE          undo this option of `sennit import`: put the keyspace\n"
    "                           into database N, without its prefix; may be repeated\n"
    "  --drop-field-ttls        for redis-7.0, make hash fields with a TTL permanent\n"
    "  --latest-sibling         keep only the latest of a key's concurrent values\n"
    "                           under CONFLICT siblings or merge\n"
    "  --old-stream-encoding    allow rare stream entries that only Redis 7 can load\n"
    "  --backup DIR             convert this backup; needs no server\n"
    "  --key-file FILE          with --backup: the key of an encrypted backup\n"
    "  --allow-unencrypted      with a key file: also read an unencrypted backup\n"
    "  --overwrite              replace FILE if it exists\n" HELP_FILE_REGION
    "  --json                   print the result as JSON\n" HELP_SERVER "\n"
    "example: export a cluster, and start Redis with the data\n"
    "  sennit export --server 10.0.0.1:6379 dump.rdb\n"
    "  redis-server --dir . --dbfilename dump.rdb --appendonly no\n";

static int parse_export_format(const char *name, enum export_format *out)
{
    for (*out = 0; *out < EXPORT_FORMATS; ++*out)
        if (strcmp(name, export_format_names[*out]) == 0) return 0;
    return usage_error("export: --format must be redis-7.0, redis-7.4 or valkey-9, or auto");
}

static int parse_export_options(struct export_options *o, int n, const char *const *args)
{
    const char *format = export_format_names[EXPORT_REDIS_7_0];
    struct arg_list words, databases = {.n = 0};
    const struct cli_option options[] = {
        {"--format", .value = &format, .value_hint = "redis-7.0, redis-7.4 or valkey-9"},
        {"--db", .values = &databases, .value_hint = "N=KEYSPACE"},
        {"--drop-field-ttls", .flag = &o->drop_field_ttls},
        {"--latest-sibling", .flag = &o->latest_sibling},
        {"--old-stream-encoding", .flag = &o->old_stream_encoding},
        {"--backup", .value = &o->backup_path, .value_hint = "a directory"},
        {"--key-file", .value = &o->key_file, .value_hint = "a file"},
        {"--allow-unencrypted", .flag = &o->allows_unencrypted},
        FILE_REGION_OPTIONS(&o->region),
        {"--overwrite", .flag = &o->overwrite},
        {"--json", .flag = &o->json},
        {0}};

    int exit_code = cli_parse_args("export", options, &o->target, n, args, &words);
    if (exit_code == 0) exit_code = parse_export_format(format, &o->format);
    for (int i = 0; i < databases.n && exit_code == 0; i++)
        exit_code = database_rule_add("export", databases.items[i], o->rules, &o->n_rules);
    if (exit_code != 0) return exit_code;
    for (int i = 0; i < o->n_rules; i++)
        for (int k = 0; k < i; k++)
            if (strcmp(o->rules[i].destination, o->rules[k].destination) == 0)
                return usage_error("export: --db names %s twice", o->rules[i].destination);
    if (words.n != 1 || strcmp(words.items[0], "-") == 0)
        return usage_error("export: expected one file name; see `sennit export --help`");
    if (o->drop_field_ttls && o->format != EXPORT_REDIS_7_0)
        return usage_error("export: --format %s keeps field TTLs; omit --drop-field-ttls", format);
    if (o->old_stream_encoding && o->format == EXPORT_VALKEY_9)
        return usage_error("export: --old-stream-encoding contradicts --format valkey-9");
    if (o->key_file != NULL && o->backup_path == NULL)
        return usage_error("export: --key-file needs --backup; an RDB file is not encrypted");
    if (o->allows_unencrypted && o->key_file == NULL)
        return usage_error("export: --allow-unencrypted needs --key-file");
    o->file = words.items[0];
    return 0;
}

int command_export(int n, const char *const *args)
{
    struct export_options options = {0};

    if (print_help_if_requested(help, n, args)) return 0;
    const int exit_code = parse_export_options(&options, n, args);
    if (exit_code != 0) return exit_code;
    options.kind = MOVE_EXPORT;
    if (options.backup_path == NULL) options.region.server = &options.target;
    return export_to_file(&options);
}

int command_export_job(int n, const char *const *args)
{
    struct export_options options = {0};
    struct export_job_request request;

    if (n < 3 || !parse_i64(bytes_of_str(args[1]), &request.last_save_s))
        return usage_error("job: invalid arguments");
    /* The server has done the admission check too, but a keyspace may have changed since. */
    options.kind = MOVE_SAVE;
    options.region.name = args[2];
    request.action = strcmp(args[0], "save") == 0   ? EXPORT_JOB_SAVE
                     : strcmp(args[0], "send") == 0 ? EXPORT_JOB_SEND
                                                    : EXPORT_JOB_SEND_FUNCTIONS;
    const int exit_code = parse_export_options(&options, n - 3, args + 3);
    return exit_code != 0 ? exit_code : export_job_run(&options, &request);
}
