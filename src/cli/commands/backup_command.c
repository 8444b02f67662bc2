/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the help text and the options of `sennit backup`. */

#include "backup/archive/archive.h"
#include "backup/backup.h"
#include "base/text.h"
#include "cli/cli.h"
#include "cli/connection.h"
#include "libclient/job_mode.h"

static const char help[] =
    "usage: sennit backup [options] DIR\n"
    "       sennit backup --follow [options] DIR\n"
    "       sennit backup --list [DIR]\n"
    "       sennit backup --verify [DIR]\n"
    "       sennit backup --accept-source DIR\n"
    "\n"
    "  Backs up a running cluster to the new directory DIR. The backup contains every\n"
    "  write that was acknowledged before it began, and all or none of each\n"
    "  transaction. DIR/manifest is written last; a backup without it is incomplete.\n"
    "  Use `sennit restore` to load the backup into a cluster.\n"
    "\n"
    "  DIR may be s3://BUCKET/PREFIX. Set AWS_REGION for Amazon S3, or\n"
    "  AWS_ENDPOINT_URL for another server. The credentials come from\n"
    "  AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from ~/.aws/credentials.\n"
    "\n"
    "  With --follow, the backup is continuous: it also saves every later change,\n"
    "  about a second behind (on S3, about 10 seconds), until it is stopped.\n"
    "  `sennit restore --to` then restores any point in time. The same command\n"
    "  continues a backup that was stopped. Without DIR, --list and --verify read the\n"
    "  backup that the profile names.\n"
    "\n"
    "  --keyspace NAME          back up only this keyspace, and no functions or\n"
    "                           users; may be repeated\n"
    "  --no-users               leave out the users and their password hashes\n" HELP_FILE_REGION
    "  --key-file FILE          encrypt with the file's last key, and decrypt with\n"
    "                           any; add a key with `openssl rand -hex 32 >> FILE`\n"
    "  --allow-unencrypted      with --list or --verify and a key file: also read\n"
    "                           files that are not encrypted\n"
    "  --no-compress            make a backup that sennit 0.3.0 can restore\n"
    "  --follow                 make a continuous backup\n"
    "  --full-every DURATION    with --follow: interval between full backups\n"
    "                           (default 24h)\n"
    "  --keep DURATION          with --follow: delete the backups that only older\n"
    "                           times need, such as 7d (default: keep all)\n"
    "  --segment-size SIZE      with --follow: size of each file before compression\n"
    "                           (default 64mb)\n" HELP_VERIFY
    "  --list                   print the times that a continuous backup can\n"
    "                           restore; needs no server\n"
    "  --verify                 verify the backup in DIR; needs no server\n"
    "  --accept-source          let a continuous backup start again from a source\n"
    "                           that has gone back in time; needs no server\n"
    "  --json                   print the result as JSON\n" HELP_SERVER "\n"
    "example: back up all keyspaces, then verify the backup\n"
    "  sennit backup --server 10.0.0.1:6379 ./monday\n"
    "  sennit backup --verify ./monday\n";

/* Sets *ms to the value of a duration option, unless `text` is NULL. Returns false after
 * printing a usage error. */
static bool parse_duration_option(const char *option, const char *text, uint64_t *ms)
{
    uint64_t ns;

    if (text == NULL) return true;
    if (parse_duration(bytes_of_str(text), &ns) && ns >= 1000 * NS_PER_MS) {
        *ms = ns / NS_PER_MS;
        return true;
    }
    usage_error("backup: invalid %s '%s': expected at least 1s, such as 30m or 24h", option, text);
    return false;
}

static int run_continuous_backup(const struct backup_options *opts)
{
    enum { DAY_MS = 24 * 3600 * 1000, SEGMENT_BYTES = 64 << 20, SEGMENT_BYTES_MIN = 4096 };
    struct archive_options o = {&opts->target,
                                opts->dir,
                                &opts->keyspaces,
                                opts->without_users,
                                DAY_MS,
                                .segment_bytes = SEGMENT_BYTES,
                                .key_file = opts->key_file,
                                .region = opts->region,
                                .verify = opts->verification};
    const char *error = verify_options_parse(&o.verify);
    int64_t epoch = 0;

    if (error != NULL) return usage_error("backup: %s", error);
    if (!parse_duration_option("--full-every", opts->full_every, &o.full_every_ms) ||
        !parse_duration_option("--keep", opts->keep, &o.keep_ms))
        return 2;
    if (opts->segment_size != NULL &&
        (!parse_size(bytes_of_str(opts->segment_size), &o.segment_bytes) ||
         o.segment_bytes < SEGMENT_BYTES_MIN))
        return usage_error("backup: invalid --segment-size '%s': expected at least 4kb",
                           opts->segment_size);
    if (opts->epoch != NULL &&
        (!parse_i64(bytes_of_str(opts->epoch), &epoch) || epoch < 1 || epoch > UINT32_MAX))
        return usage_error("backup: invalid --epoch '%s': expected a positive number", opts->epoch);
    o.epoch = (uint32_t)epoch;
    return archive_run_continuous_backup(&o);
}

static int parse_backup_options(struct backup_options *opts, int n, const char *const *args)
{
    static struct connection connection;
    const struct cli_option options[] = {
        CONNECTION_OPTIONS(&connection),
        {"--verify", .flag = &opts->verify},
        {"--keyspace", .values = &opts->keyspaces, .value_hint = "a name"},
        {"--no-users", .flag = &opts->without_users},
        FILE_REGION_OPTIONS(&opts->region),
        {"--key-file", .value = &opts->key_file, .value_hint = "a file"},
        {"--allow-unencrypted", .flag = &opts->allows_unencrypted},
        {"--no-compress", .flag = &opts->without_compression},
        {"--follow", .flag = &opts->follow},
        {"--full-every", .value = &opts->full_every, .value_hint = "a duration"},
        {"--keep", .value = &opts->keep, .value_hint = "a duration"},
        {"--segment-size", .value = &opts->segment_size, .value_hint = "a size"},
        VERIFY_OPTIONS(&opts->verification),
        /* For the job that the cluster runs (backup/archive/write/writer_claim.h). */
        {"--epoch", .value = &opts->epoch, .value_hint = "a number"},
        {"--list", .flag = &opts->list},
        {"--accept-source", .flag = &opts->accepts_source},
        {"--json", .flag = &opts->json},
        {0}};
    struct arg_list words;

    if (cli_parse_args("backup", options, NULL, n, args, &words) != 0) return 2;
    if (words.n == 0 && !opts->list && !opts->verify)
        return usage_error("backup: missing directory; see `sennit backup --help`");
    if (words.n > 1) return usage_error("backup: too many arguments: expected one directory");
    if (opts->verify && opts->keyspaces.n > 0)
        return usage_error("backup: --verify checks the whole backup; omit --keyspace");
    if (opts->follow + opts->list + opts->verify > 1)
        return usage_error("backup: use only one of --follow, --list and --verify");
    if (opts->accepts_source &&
        (opts->follow || opts->list || opts->verify || opts->json || opts->keyspaces.n > 0))
        return usage_error("backup: --accept-source takes only the directory");
    if (opts->list && opts->keyspaces.n > 0)
        return usage_error("backup: --list covers the whole backup; omit --keyspace");
    if (opts->follow && opts->json)
        return usage_error("backup: --follow has no result; omit --json");
    if (!opts->follow &&
        (opts->full_every != NULL || opts->keep != NULL || opts->segment_size != NULL))
        return usage_error("backup: --full-every, --keep and --segment-size need --follow");
    if (!opts->follow &&
        (opts->verification.every_flag != NULL || opts->verification.rate_flag != NULL))
        return usage_error("backup: --verify-every and --verify-rate need --follow");
    if (opts->without_compression && (opts->key_file != NULL || opts->follow))
        return usage_error("backup: --no-compress cannot be used with --key-file or --follow");
    if (opts->allows_unencrypted && !opts->list && !opts->verify)
        return usage_error("backup: --allow-unencrypted needs --list or --verify");
    if (!opts->follow && opts->epoch != NULL) return usage_error("backup: --epoch needs --follow");
    if (words.n == 0)
        return connection_find_backup(&connection, "backup", &opts->dir, &opts->key_file);
    opts->dir = words.items[0];
    return opts->list || opts->verify || opts->accepts_source
               ? 0
               : connection_load(&connection, &opts->target);
}

int command_backup(int n, const char *const *args)
{
    struct backup_options opts = {.kind = MOVE_BACKUP};

    if (print_help_if_requested(help, n, args)) return 0;
    const int exit_code = parse_backup_options(&opts, n, args);
    if (exit_code != 0) return exit_code;

    /* The job of backup-to moves between servers, so their regions say nothing about its files. */
    if (!job_mode_is_enabled()) opts.region.server = &opts.target;
    if (opts.accepts_source) return archive_accept_source(opts.dir);
    if (opts.follow) return run_continuous_backup(&opts);
    const enum archive_presence presence = opts.verify ? archive_probe(opts.dir) : ARCHIVE_ABSENT;
    if (presence == ARCHIVE_UNREACHABLE) return 1;
    if (opts.list || presence == ARCHIVE_PRESENT)
        return archive_list_or_verify(opts.dir, opts.key_file, opts.allows_unencrypted, opts.verify,
                                      opts.json);
    return create_or_verify_backup(&opts);
}
