/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the help text and the options of `sennit restore`. */
#include <string.h>

#include "backup/restore/restore.h"
#include "cli/cli.h"
#include "cli/connection.h"
#include "host/os/clock.h"
#include "libclient/output/timestamp.h"

static const char help[] =
    "usage: sennit restore [options] [DIR]\n"
    "\n"
    "  Restores a backup from `sennit backup` into a running cluster. Creates the\n"
    "  keyspaces with their policies, sets the keys with their expiry times, and\n"
    "  checks the key counts. Expired keys are skipped. DIR may be\n"
    "  s3://BUCKET/PREFIX, as for `sennit backup`. Without DIR, the backup, its key\n"
    "  file and its S3 credentials are those that the profile names.\n"
    "\n"
    "  An existing keyspace keeps its policy, including its number of shards. The\n"
    "  exception is `default`, which gets the backup's policy apart from SHARDS and\n"
    "  DATABASE, and keeps its REGIONS if the backup has none. Existing keyspaces\n"
    "  must be empty, unless you pass --continue or --overwrite.\n"
    "\n"
    "  A continuous backup (`sennit backup --follow`) is restored to a point in time.\n"
    "\n"
    "  --to TIME                restore the state at this time, such as\n"
    "                           2026-01-02T03:04:05Z, '10m ago' or -10m (default:\n"
    "                           the latest time)\n"
    "  --work-dir DIR           where to rebuild that state (default $TMPDIR or\n"
    "                           /var/tmp); needs three times the size of the data\n"
    "  --as NAME                restore the one --keyspace under this name, which\n"
    "                           becomes the prefix of its keys\n"
    "  --key-file FILE          the keys of an encrypted backup, one per line\n"
    "  --allow-unencrypted      with a key file: also load files that are not\n"
    "                           encrypted, and so not authenticated\n"
    "  --keep-ttl               give each key and hash field the TTL that it had at\n"
    "                           the restored time, instead of its expiry time\n"
    "  --continue               resume an interrupted restore; an existing key that\n"
    "                           differs from the backup is reported and left unchanged\n"
    "  --overwrite              replace existing keys and users with those from\n"
    "                           the backup\n" HELP_YES
    "  --keyspace NAME          restore only this keyspace, and no functions or\n"
    "                           users; may be repeated\n"
    "  --match PATTERN          with --keyspace: restore only the keys that match, as\n"
    "                           in SCAN, and change no policy; may be repeated\n"
    "  --no-users               do not restore the users\n"
    "  --no-regions             ignore REGIONS and SURVIVE in the backup, so that a\n"
    "                           cluster without those regions can store the keys\n"
    "  --json                   print the result as JSON\n" HELP_SERVER "\n"
    "example: restore Monday's accounts into a new cluster\n"
    "  sennit restore --server 10.0.0.9:6379 --keyspace bank ./monday\n";

static int check_new_name(const struct restore_options *opts)
{
    if (opts->new_name == NULL) return 0;
    if (opts->keyspaces.n != 1) return usage_error("restore: --as needs exactly one --keyspace");
    if (!manifest_is_valid_name(bytes_of_str(opts->new_name)) ||
        strcmp(opts->new_name, "default") == 0)
        return usage_error("restore: invalid --as '%s': expected the name of a keyspace other "
                           "than default",
                           opts->new_name);
    return 0;
}

static int parse_time(struct restore_options *opts, const char *text)
{
    const char *why = NULL;
    int64_t ago_ms;

    if (!timestamp_parse_relative(text, &ago_ms))
        why = timestamp_parse(text, &opts->time_ms);
    else if (opts->resume)
        why = "--continue needs the exact time that the first attempt has printed";
    else if ((opts->time_ms = clock_wall().ms - ago_ms) <= 0)
        why = "the time must be after 1970";
    return why == NULL ? 0 : usage_error("restore: invalid --to '%s': %s", text, why);
}

static int parse_restore_options(struct restore_options *opts, int n, const char *const *args)
{
    static struct connection connection;
    const char *time = NULL;
    const struct cli_option options[] = {
        CONNECTION_OPTIONS(&connection),
        {"--to", .value = &time, .value_hint = "a time"},
        {"--as", .value = &opts->new_name, .value_hint = "a name"},
        {"--work-dir", .value = &opts->work_dir, .value_hint = "a directory"},
        {"--key-file", .value = &opts->key_file, .value_hint = "a file"},
        {"--allow-unencrypted", .flag = &opts->allows_unencrypted},
        {"--keep-ttl", .flag = &opts->keeps_ttl},
        {"--continue", .flag = &opts->resume},
        {"--overwrite", .flag = &opts->overwrite},
        {"--keyspace", .values = &opts->keyspaces, .value_hint = "a name"},
        {"--match", .values = &opts->patterns, .value_hint = "a pattern"},
        {"--yes", .flag = &opts->yes},
        {"--no-users", .flag = &opts->without_users},
        {"--no-regions", .flag = &opts->without_regions},
        {"--json", .flag = &opts->json},
        {0}};
    struct arg_list words;

    if (cli_parse_args("restore", options, NULL, n, args, &words) != 0) return 2;
    if (connection_load(&connection, &opts->target) != 0) return 2;
    if (opts->patterns.n > 0 && opts->keyspaces.n == 0)
        return usage_error("restore: --match needs --keyspace");
    if (words.n > 1) return usage_error("restore: too many arguments: expected one directory");
    if (opts->resume && opts->overwrite)
        return usage_error("restore: --continue keeps existing keys and --overwrite "
                           "replaces them; use only one");
    if (opts->resume && opts->keeps_ttl)
        return usage_error("restore: --keep-ttl gives new expiry times in each run, so --continue "
                           "cannot compare the keys; use --overwrite");
    if (time != NULL && parse_time(opts, time) != 0) return 2;
    if (words.n > 0)
        opts->dir = words.items[0];
    else if (connection_find_backup(&connection, "restore", &opts->dir, &opts->key_file) != 0)
        return 2;
    return check_new_name(opts);
}

int command_restore(int n, const char *const *args)
{
    struct restore_options opts = {0};

    if (print_help_if_requested(help, n, args)) return 0;
    const int exit_code = parse_restore_options(&opts, n, args);
    return exit_code != 0 ? exit_code : restore_backup(&opts);
}
