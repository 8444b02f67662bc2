/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit export`, which takes a backup and converts it to an RDB file. */
#include <stdio.h>
#include <unistd.h>

#include "cli/backup/backup.h"
#include "cli/cluster_link.h"
#include "cli/json_print.h"
#include "cli/migrate/export/export_dir.h"
#include "cli/migrate/export/export_keys.h"
#include "cli/units.h"
#include "host/os/memory.h"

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
    "                           also loads, but which has no hash field TTLs)\n"
    "  --db N=KEYSPACE          undo this option of `sennit import`: put the keyspace\n"
    "                           into database N, without its prefix; may be repeated\n"
    "  --drop-field-ttls        for redis-7.0, make hash fields with a TTL permanent\n"
    "  --latest-sibling         keep only the latest of a key's concurrent values\n"
    "  --old-stream-encoding    allow rare stream entries that only Redis 7 can load\n"
    "  --backup DIR             convert this backup; needs no server\n"
    "  --overwrite              replace FILE if it exists\n"
    "  --json                   print the result as JSON\n" HELP_SERVER "\n"
    "example: export a cluster, and start Redis with the data\n"
    "  sennit export --server 10.0.0.1:6379 dump.rdb\n"
    "  redis-server --dir . --dbfilename dump.rdb --appendonly no\n";

static const char *const format_names[] = {[EXPORT_REDIS_7_0] = "redis-7.0",
                                           [EXPORT_REDIS_7_4] = "redis-7.4",
                                           [EXPORT_VALKEY_9] = "valkey-9"};

/* ---- the result ---- */

static void warn_if_nonzero(uint64_t n, const char *what)
{
    if (n > 0) print_problem("warning: %s: %llu", what, (unsigned long long)n);
}

/* Warns about the things in the cluster that an RDB file cannot hold. */
static void warn_about_locks_and_users(const struct cli_target *target)
{
    static struct cluster_link link;

    if (!link_open(&link, target, CALL_TIMEOUT_MS)) {
        print_problem("warning: cannot check for locks and users: %s", link.error);
        return;
    }
    const struct resp_value *reply = link_call_checked(&link, 2,
                                                       (const char *const[]){"LOCK", "LIST"});
    if (reply == NULL)
        print_problem("warning: cannot check for locks, which are not exported: %s", link.error);
    else
        warn_if_nonzero(reply->n, "held locks (LOCK ACQUIRE) that are not exported");
    reply = link.is_open ? link_call_checked(&link, 2, (const char *const[]){"ACL", "USERS"})
                         : NULL;
    if (reply != NULL && reply->n > 1)
        print_problem("warning: users are not exported; save ACL LIST as the aclfile of Redis");
    link_close(&link);
}

static void print_result(const struct export_job *job)
{
    const struct export_options *o = job->options;
    const struct export_counts *n = &job->counts;
    const uint64_t bytes = export_file_size(job->out);
    const double seconds = (double)(clock_ms() - job->start_ms) / 1000;
    char size[UNIT_TEXT_MAX];

    warn_if_nonzero(n->without_field_ttls, "hashes that lost their field TTLs");
    warn_if_nonzero(n->without_siblings, "keys that kept only their latest sibling");
    warn_if_nonzero(n->without_active_times,
                    "streams whose consumers lost the time `inactive` of XINFO, which Redis "
                    "7.0 does not have");
    if (o->backup_path == NULL) warn_about_locks_and_users(&o->target);
    if (!o->json) {
        printf("exported: %llu keys in %s for %s or later, in %.1f s; %llu skipped as "
               "expired\n",
               (unsigned long long)n->keys, format_human_size(bytes, size), format_names[o->format],
               seconds, (unsigned long long)n->expired);
        return;
    }
    struct buf doc = json_begin();
    json_open(&doc, NULL, '{');
    json_add_str(&doc, "format", format_names[o->format]);
    json_add_uint(&doc, "keys", n->keys);
    json_add_uint(&doc, "expired", n->expired);
    json_add_uint(&doc, "bytes", bytes);
    json_add_uint(&doc, "without_field_ttls", n->without_field_ttls);
    json_add_uint(&doc, "without_siblings", n->without_siblings);
    json_add_uint(&doc, "without_active_times", n->without_active_times);
    json_add_fixed(&doc, "seconds", 3, seconds);
    json_close(&doc, '}');
    json_print_line(stdout, &doc);
}

/* ---- the export ---- */

static bool write_rdb_file(struct export_job *job, struct export_dir *dir)
{
    struct export_file out = {.fd = -1, .buffer = buf_new(job->dir->mem)}, scratch = out;

    job->out = &out;
    job->scratch = &scratch;
    *job->progress = progress_begin("exported", 0, 0);
    for (uint32_t i = 0; i < job->manifest->n_shards; i++)
        job->progress->total_bytes += job->manifest->shards[i].file_bytes;
    const bool ok = export_dir_create_files(dir, &out.fd, &scratch.fd) && export_write_rdb(job) &&
                    (out.error == 0 || export_dir_report_error(dir, out.error)) &&
                    export_dir_publish(dir, out.fd, job->options->overwrite);
    if (ok) print_result(job);
    if (out.fd >= 0) close(out.fd);
    if (scratch.fd >= 0) close(scratch.fd);
    buf_free(&out.buffer);
    buf_free(&scratch.buffer);
    job->out = job->scratch = NULL;
    return ok;
}

static bool run_export(const struct export_options *o, struct export_dir *dir)
{
    struct mem mem = memory_new_allocator(0);
    struct progress_line progress;
    struct backup_dir backup;
    struct manifest manifest;
    struct export_job job = {o, &backup, &manifest, .progress = &progress, .start_ms = clock_ms()};

    if (o->backup_path == NULL && !backup_create(&o->target, dir->path)) return false;
    bool ok = backup_dir_open(&backup, &mem, o->backup_path != NULL ? o->backup_path : dir->path,
                              &manifest);
    if (!ok) print_problem("%s", backup.error);
    ok = ok && write_rdb_file(&job, dir);
    backup_dir_close(&backup);
    manifest_free(&manifest);
    return ok;
}

/* ---- the command line ---- */

static int parse_export_format(const char *name, enum export_format *out)
{
    for (*out = 0; *out <= EXPORT_VALKEY_9; ++*out)
        if (strcmp(name, format_names[*out]) == 0) return 0;
    return usage_error("export: --format must be redis-7.0, redis-7.4 or valkey-9");
}

static int parse_export_options(struct export_options *o, int n, const char *const *args)
{
    const char *format = format_names[EXPORT_REDIS_7_0];
    struct arg_list words, databases = {.n = 0};
    const struct cli_option options[] = {
        {"--format", .value = &format, .value_hint = "redis-7.0, redis-7.4 or valkey-9"},
        {"--db", .values = &databases, .value_hint = "N=KEYSPACE"},
        {"--drop-field-ttls", .flag = &o->drop_field_ttls},
        {"--latest-sibling", .flag = &o->latest_sibling},
        {"--old-stream-encoding", .flag = &o->old_stream_encoding},
        {"--backup", .value = &o->backup_path, .value_hint = "a directory"},
        {"--overwrite", .flag = &o->overwrite},
        {"--json", .flag = &o->json}};
    const struct command_syntax grammar = {"export", options, sizeof options / sizeof *options,
                                           &o->target};

    int exit_code = cli_parse_args(&grammar, n, args, &words);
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
    o->file = words.items[0];
    return 0;
}

int command_export(int n, const char *const *args)
{
    struct export_options options = {.target = cli_target_default()};
    struct export_dir dir;

    if (has_help_flag(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    const int exit_code = parse_export_options(&options, n, args);
    if (exit_code != 0) return exit_code;
    if (!export_dir_open(&dir, options.file, options.overwrite)) return 1;
    const bool ok = run_export(&options, &dir);
    export_dir_remove(&dir);
    return ok ? 0 : print_problem("%s was not written", options.file);
}
