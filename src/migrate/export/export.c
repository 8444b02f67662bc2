/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit export`, which takes a backup and converts it to an RDB file. */
#include "migrate/export/export.h"

#include <stdio.h>
#include <unistd.h>

#include "backup/backup.h"
#include "backup/export_dir.h"
#include "host/os/memory.h"
#include "libclient/cluster_link.h"
#include "libclient/output/json_print.h"
#include "libclient/output/units.h"
#include "libclient/report.h"
#include "libclient/tool_admission.h"
#include "migrate/export/export_keys.h"

const char *const export_format_names[] = {[EXPORT_REDIS_7_0] = "redis-7.0",
                                           [EXPORT_REDIS_7_4] = "redis-7.4",
                                           [EXPORT_VALKEY_9] = "valkey-9",
                                           [EXPORT_AUTO] = "auto"};

/* Returns the name of the oldest server that loads the file. */
static const char *oldest_server_name(const struct export_job *job)
{
    static const char *const by_version[] = {"redis-5.0", "redis-7.0", "redis-7.2", "redis-7.4"};

    return job->options->format == EXPORT_AUTO ? by_version[job->version - EXPORT_VERSION_MIN]
                                               : export_format_names[job->options->format];
}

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
    const struct resp_value *reply = link_call_checked(&link, COMMAND_WORDS("LOCK", "LIST"));
    if (reply == NULL)
        print_problem("warning: cannot check for locks, which are not exported: %s", link.error);
    else
        warn_if_nonzero(reply->n, "held locks (LOCK ACQUIRE) that are not exported");
    reply = link.is_open ? link_call_checked(&link, COMMAND_WORDS("ACL", "USERS")) : NULL;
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
               (unsigned long long)n->keys, format_human_size(bytes, size), oldest_server_name(job),
               seconds, (unsigned long long)n->expired);
        return;
    }
    struct buf doc = json_begin_object();
    json_add_str(&doc, "format", oldest_server_name(job));
    json_add_uint(&doc, "keys", n->keys);
    json_add_uint(&doc, "expired", n->expired);
    json_add_uint(&doc, "bytes", bytes);
    json_add_uint(&doc, "without_field_ttls", n->without_field_ttls);
    json_add_uint(&doc, "without_siblings", n->without_siblings);
    json_add_uint(&doc, "without_active_times", n->without_active_times);
    json_add_fixed(&doc, "seconds", 3, seconds);
    json_print_object(&doc);
}

/* ---- the export ---- */

/* Returns the descriptor of the complete file, or -1. */
static int write_rdb_file(struct export_job *job, struct export_dir *dir, bool publishes)
{
    struct export_file out = {.fd = -1, .buffer = buf_new(job->dir->mem)}, scratch = out;

    job->out = &out;
    job->scratch = &scratch;
    *job->progress = progress_begin("exported", 0, manifest_sum_shards(job->manifest).file_bytes);
    const bool ok = export_dir_create_files(dir, &out.fd, &scratch.fd) && export_write_rdb(job) &&
                    (out.error == 0 || export_dir_report_error(dir, out.error)) &&
                    (!publishes || export_dir_publish(dir, out.fd, job->options->overwrite));
    if (ok) print_result(job);
    if (!ok && out.fd >= 0) close(out.fd);
    if (scratch.fd >= 0) close(scratch.fd);
    buf_free(&out.buffer);
    buf_free(&scratch.buffer);
    job->out = job->scratch = NULL;
    return ok ? out.fd : -1;
}

static int run_export(const struct export_options *o, struct export_dir *dir, bool publishes)
{
    struct mem mem = memory_new_allocator(0);
    struct progress_line progress;
    struct backup_dir backup;
    struct manifest manifest = manifest_new(&mem);
    struct export_job job = {o, &backup, &manifest, .progress = &progress, .start_ms = clock_ms()};

    const struct backup_options temporary = {.target = o->target,
                                             .dir = dir->path,
                                             .without_users = true,
                                             .is_temporary = true,
                                             .kind = o->kind,
                                             .region = o->region};

    if (o->backup_path == NULL && create_or_verify_backup(&temporary) != 0) return -1;
    bool ok = backup_dir_init(&backup, &mem, o->backup_path != NULL ? o->backup_path : dir->path,
                              o->key_file);
    if (ok && o->allows_unencrypted) object_store_allow_unencrypted(backup.store);
    ok = ok && backup_dir_read_manifest(&backup, &manifest);
    if (!ok) print_problem("%s", backup.error);
    const bool is_admitted = ok && (o->backup_path == NULL ||
                                    tool_admit_manifest(o->kind, &o->region, &manifest));
    const int fd = is_admitted ? write_rdb_file(&job, dir, publishes) : -1;
    backup_dir_close(&backup);
    manifest_free(&manifest);
    return fd;
}

int export_to_dir(const struct export_options *options, struct export_dir *dir)
{
    return run_export(options, dir, false);
}

int export_to_file(const struct export_options *options)
{
    struct export_dir dir;

    if (!export_dir_open(&dir, options->file, options->overwrite)) return 1;
    const int fd = run_export(options, &dir, true);
    if (fd >= 0) close(fd);
    export_dir_remove(&dir);
    return fd >= 0 ? 0 : print_problem("%s was not written", options->file);
}
