/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit export`, which takes a backup and converts it to an RDB file. */
#include <stdio.h>
#include <unistd.h>

#include "cli/backup/backup.h"
#include "cli/link.h"
#include "cli/migrate/export_dir.h"
#include "cli/migrate/export_keys.h"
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

static void warn_about(uint64_t n, const char *what)
{
    if (n > 0) problem("warning: %s: %llu", what, (unsigned long long)n);
}

/* Warns about the things in the cluster that an RDB file cannot hold. */
static void warn_about_cluster(const struct target *target)
{
    static struct link link;

    if (!link_open(&link, target, CALL_TIMEOUT_MS)) {
        problem("warning: cannot check for locks and users: %s", link.error);
        return;
    }
    const struct value *reply = link_ask(&link, 2, (const char *const[]){"LOCK", "LIST"});
    if (reply == NULL)
        problem("warning: cannot check for locks, which are not exported: %s", link.error);
    else
        warn_about(reply->n, "held locks (LOCK ACQUIRE) that are not exported");
    reply = link.open ? link_ask(&link, 2, (const char *const[]){"ACL", "USERS"}) : NULL;
    if (reply != NULL && reply->n > 1)
        problem("warning: users are not exported; save ACL LIST as the aclfile of Redis");
    link_close(&link);
}

static void print_result(const struct export_job *job)
{
    const struct export_options *o = job->options;
    const struct export_counts *n = &job->counts;
    const uint64_t bytes = export_file_size(job->out);
    const double seconds = (double)(clock_ms() - job->begun_ms) / 1000;
    char size[UNIT_TEXT_MAX];

    warn_about(n->without_field_ttls, "hashes that lost their field TTLs");
    warn_about(n->without_siblings, "keys that kept only their latest sibling");
    warn_about(n->without_active_times,
               "streams whose consumers lost the time `inactive` of XINFO, which Redis "
               "7.0 does not have");
    if (o->backup == NULL) warn_about_cluster(&o->target);
    if (!o->json) {
        printf("exported: %llu keys in %s for %s or later, in %.1f s; %llu skipped as "
               "expired\n",
               (unsigned long long)n->keys, size_text(bytes, size), format_names[o->format],
               seconds, (unsigned long long)n->expired);
        return;
    }
    printf("{\"format\":\"%s\",\"keys\":%llu,\"expired\":%llu,\"bytes\":%llu,"
           "\"without_field_ttls\":%llu,\"without_siblings\":%llu,"
           "\"without_active_times\":%llu,\"seconds\":%.3f}\n",
           format_names[o->format], (unsigned long long)n->keys, (unsigned long long)n->expired,
           (unsigned long long)bytes, (unsigned long long)n->without_field_ttls,
           (unsigned long long)n->without_siblings, (unsigned long long)n->without_active_times,
           seconds);
}

/* ---- the export ---- */

static bool write_file(struct export_job *job, struct export_dir *dir)
{
    struct export_file out = {.fd = -1, .buffer = buf_new(job->dir->mem)}, spare = out;

    job->out = &out;
    job->spare = &spare;
    *job->progress = progress_begin("exported", 0, 0);
    for (uint32_t i = 0; i < job->manifest->n_shards; i++)
        job->progress->of_bytes += job->manifest->shards[i].size;
    const bool good = export_dir_create_files(dir, &out.fd, &spare.fd) && export_keys(job) &&
                      (out.error == 0 || export_dir_fail(dir, out.error)) &&
                      export_dir_publish(dir, out.fd, job->options->overwrite);
    if (good) print_result(job);
    if (out.fd >= 0) close(out.fd);
    if (spare.fd >= 0) close(spare.fd);
    buf_free(&out.buffer);
    buf_free(&spare.buffer);
    job->out = job->spare = NULL;
    return good;
}

static bool export(const struct export_options *o, struct export_dir *dir)
{
    struct mem mem = memory_new_allocator(0);
    struct progress progress;
    struct backup_dir backup;
    struct manifest manifest;
    struct export_job job = {o, &backup, &manifest, .progress = &progress, .begun_ms = clock_ms()};

    if (o->backup == NULL && !backup_take(&o->target, dir->path)) return false;
    bool good = backup_dir_open(&backup, &mem, o->backup != NULL ? o->backup : dir->path,
                                &manifest);
    if (!good) problem("%s", backup.error);
    good = good && write_file(&job, dir);
    backup_dir_close(&backup);
    manifest_free(&manifest);
    return good;
}

/* ---- the command line ---- */

static int read_format(const char *name, enum export_format *out)
{
    for (*out = 0; *out <= EXPORT_VALKEY_9; ++*out)
        if (strcmp(name, format_names[*out]) == 0) return 0;
    return usage_error("export: --format must be redis-7.0, redis-7.4 or valkey-9");
}

static int read_options(struct export_options *o, int n, const char *const *args)
{
    const char *format = format_names[EXPORT_REDIS_7_0];
    struct words words, databases = {.n = 0};
    const struct option options[] = {
        {"--format", .value = &format, .wants = "redis-7.0, redis-7.4 or valkey-9"},
        {"--db", .values = &databases, .wants = "N=KEYSPACE"},
        {"--drop-field-ttls", .set = &o->drop_field_ttls},
        {"--latest-sibling", .set = &o->latest_sibling},
        {"--old-stream-encoding", .set = &o->old_stream_encoding},
        {"--backup", .value = &o->backup, .wants = "a directory"},
        {"--overwrite", .set = &o->overwrite},
        {"--json", .set = &o->json}};
    const struct grammar grammar = {"export", options, sizeof options / sizeof *options,
                                    &o->target};

    int wrong = read_words(&grammar, n, args, &words);
    if (wrong == 0) wrong = read_format(format, &o->format);
    for (int i = 0; i < databases.n && wrong == 0; i++)
        wrong = database_rule_add("export", databases.all[i], o->rules, &o->n_rules);
    if (wrong != 0) return wrong;
    for (int i = 0; i < o->n_rules; i++)
        for (int k = 0; k < i; k++)
            if (strcmp(o->rules[i].destination, o->rules[k].destination) == 0)
                return usage_error("export: --db names %s twice", o->rules[i].destination);
    if (words.n != 1 || strcmp(words.all[0], "-") == 0)
        return usage_error("export: expected one file name; see `sennit export --help`");
    if (o->drop_field_ttls && o->format != EXPORT_REDIS_7_0)
        return usage_error("export: --format %s keeps field TTLs; omit --drop-field-ttls", format);
    if (o->old_stream_encoding && o->format == EXPORT_VALKEY_9)
        return usage_error("export: --old-stream-encoding contradicts --format valkey-9");
    o->file = words.all[0];
    return 0;
}

int command_export(int n, const char *const *args)
{
    struct export_options options = {.target = target_default()};
    struct export_dir dir;

    if (wants_help(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    const int wrong = read_options(&options, n, args);
    if (wrong != 0) return wrong;
    if (!export_dir_open(&dir, options.file, options.overwrite)) return 1;
    const bool good = export(&options, &dir);
    export_dir_remove(&dir);
    return good ? 0 : problem("%s was not written", options.file);
}
