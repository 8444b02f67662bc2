/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the generation for a restore, and runs the steps of its format. See extract.h. */
#include "backup/archive/read/extract.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/archive/read/segment_replay.h"
#include "base/hash.h"
#include "base/minmax.h"
#include "libclient/output/timestamp.h"
#include "libclient/report.h"

#define TEMP_PREFIX "sennit-restore-"

const char *extract_work_dir(const char *option)
{
    if (option == NULL) option = getenv("TMPDIR");
    return option != NULL && option[0] != 0 ? option : "/var/tmp";
}

/* ---- choosing the generation ---- */

static void print_nearest_restorable_times(const struct extract_options *o,
                                           const struct span_list *spans)
{
    char time[TIMESTAMP_TEXT_MAX], before[TIMESTAMP_TEXT_MAX], after[TIMESTAMP_TEXT_MAX];
    struct archive_span gap = {0, INT64_MAX};

    timestamp_format(o->time_ms, time);
    for (size_t i = 0; i < span_list_count(spans); i++) {
        const struct listed_span *s = span_list_at(spans, i);
        if (span_contains(s->times, o->time_ms))
            print_problem("at %s, the backup lacks these keyspaces: %.*s; restore the others with "
                          "--keyspace",
                          time, BYTES_ARGS(s->excluded));
        if (!span_has_keyspaces(buf_bytes(&s->excluded), o->keyspaces)) continue;
        if (s->times.to_ms < o->time_ms) gap.from_ms = max_i64(gap.from_ms, s->times.to_ms);
        if (s->times.from_ms > o->time_ms) gap.to_ms = min_i64(gap.to_ms, s->times.from_ms);
    }
    const bool has_before = gap.from_ms != 0, has_after = gap.to_ms != INT64_MAX;
    if (!has_before && !has_after)
        archive_report_incomplete(o->location);
    else
        print_problem("%s cannot be restored to %s: the nearest restorable time%s %s%s%s; `sennit "
                      "backup --list` shows all times",
                      o->location, time, has_before && has_after ? "s are" : " is",
                      has_before ? timestamp_format(gap.from_ms, before) : "",
                      has_before && has_after ? " and " : "",
                      has_after ? timestamp_format(gap.to_ms, after) : "");
}

static bool load_generation(struct archive_extraction *x, size_t index, bool verifies)
{
    stored_generation_free(&x->generation);
    return stored_generation_load(&x->generation, &x->archive,
                                  archive_generation_at(&x->archive, index), verifies);
}

/* Loads the newest generation that has x->time_ms, and collects the spans of the newer ones. */
static bool load_generation_for_time(struct archive_extraction *x, const struct extract_options *o,
                                     struct span_list *spans)
{
    bool is_refused = false;

    for (size_t i = archive_n_generations(&x->archive); i-- > 0;) {
        if (!load_generation(x, i, false)) return false;
        is_refused |= x->generation.refusal != 0;
        if (span_list_covers(&x->generation.state.spans, o->keyspaces, x->time_ms)) return true;
        span_list_add_all(spans, &x->generation.state.spans);
    }
    if (!is_refused || span_list_count(spans) > 0) print_nearest_restorable_times(o, spans);
    return false;
}

static void print_later_partial_span(const struct archive_extraction *x,
                                     const struct span_list *spans)
{
    const struct listed_span *last = span_list_at(spans, span_list_count(spans) - 1);
    char time[TIMESTAMP_TEXT_MAX];

    if (last->times.to_ms > x->time_ms)
        print_note("--keyspace can restore times up to %s, except for these keyspaces: %.*s",
                   timestamp_format(last->times.to_ms, time), BYTES_ARGS(last->excluded));
}

/* Sets x->time_ms to the latest time. Fails if damage may hide a later one. Generations overlap, so
 * the search includes the one before the newest that has the keyspaces. */
static bool find_latest_time(struct archive_extraction *x, const struct extract_options *o,
                             struct span_list *spans)
{
    char time[TIMESTAMP_TEXT_MAX];
    bool is_corrupt = false, is_done = false;

    for (size_t i = archive_n_generations(&x->archive); !is_done && i-- > 0;) {
        if (!load_generation(x, i, false)) return false;
        if (span_list_count(&x->generation.state.spans) == 0 && !x->generation.is_corrupt) continue;
        is_done = x->time_ms != 0;
        /* The older generation may have been replaced because it is corrupt, so it must be verified
         * before it is preferred. */
        const int64_t last_ms = span_list_extent(&x->generation.state.spans, o->keyspaces).to_ms;
        if (is_done && last_ms > x->time_ms && !load_generation(x, i, true)) return false;
        is_corrupt |= !is_done && x->generation.is_corrupt;
        span_list_add_all(spans, &x->generation.state.spans);
        x->time_ms = span_list_extent(spans, o->keyspaces).to_ms;
    }
    if (x->time_ms == 0 && !is_corrupt) archive_report_incomplete(o->location);
    if (x->time_ms != 0 && is_corrupt)
        print_problem("the latest time is unknown; pass --to %s or an earlier time",
                      timestamp_format(x->time_ms, time));
    if (x->time_ms == 0 || is_corrupt) return false;
    print_later_partial_span(x, spans);
    return true;
}

static bool choose_generation(struct archive_extraction *x, const struct extract_options *o)
{
    struct span_list spans = span_list_new(x->archive.mem);
    const bool ok = (x->time_ms != 0 || find_latest_time(x, o, &spans)) &&
                    load_generation_for_time(x, o, &spans);

    span_list_free(&spans);
    return ok;
}

/* ---- planning ---- */

/* Prints the parts of a generation of format 1 that are from the time of its full backup. */
static void print_base_times(const struct format1_extraction *x, const struct extract_options *o,
                             const struct manifest *m)
{
    const bool has_functions = m->functions.len > 0 && o->keyspaces->n == 0;
    const bool has_users = m->users.len > 0 && o->keyspaces->n == 0 && !o->without_users;
    char time[TIMESTAMP_TEXT_MAX];

    timestamp_format(x->base_time_ms, time);
    for (uint32_t i = x->first_base_keyspace; i < m->n_keyspaces; i++) {
        const struct bytes mode = manifest_policy_option(m->keyspaces[i].policy, "MODE");
        print_note("keyspace %s is MODE %.*s, and is restored as of the full backup at %s",
                   m->keyspaces[i].name, BYTES_ARGS(mode), time);
    }
    if (has_functions || has_users)
        print_note("%s are restored as of the full backup at %s",
                   !has_functions ? "the users"
                   : has_users    ? "the functions and users"
                                  : "the functions",
                   time);
    if (o->keyspaces->n == 0)
        print_note("this backup was made below feature level 5, so it lacks any keyspace of MODE "
                   "multi or paxos that was created after %s",
                   time);
}

static bool plan_format1(struct archive_extraction *x, const struct extract_options *o,
                         struct manifest *m)
{
    char path[PATH_MAX];

    archive_generation_path(&x->archive, x->generation.objects.number, path);
    x->has_format1 = true;
    if (!format1_plan_restore(&x->format1, path, x->time_ms, o->keyspaces, m)) return false;
    print_base_times(&x->format1, o, m);
    return true;
}

bool extract_plan_restore(struct archive_extraction *x, const struct extract_options *o,
                          struct manifest *m)
{
    char time[TIMESTAMP_TEXT_MAX];

    *x = (struct archive_extraction){o->time_ms, .generation.state = generation_state_new(m->mem)};
    if (!archive_open_existing(&x->archive, m->mem, o->location, o->key_file,
                               o->allows_unencrypted))
        return false;
    object_store_set_cache(x->archive.store, extract_work_dir(o->work_dir));
    if (!choose_generation(x, o)) return false;
    print_note("restoring the state at %s", timestamp_format(x->time_ms, time));
    m->time_ms = x->time_ms;
    if (x->generation.objects.is_format1) return plan_format1(x, o, m);
    x->has_plan = true;
    if (!restore_plan_load(&x->plan, &x->archive, &x->generation, x->time_ms, o->keyspaces))
        return false;
    restore_plan_fill_manifest(&x->plan, m);
    restore_plan_print_omissions(&x->plan, o->without_users);
    return true;
}

/* ---- rebuilding ---- */

void extract_remove_stale_temp_dirs(const char *work_dir)
{
    DIR *dir = opendir(work_dir);
    struct export_dir stale;
    char name[PATH_MAX], *suffix;
    struct stat st;

    for (const struct dirent *e; dir != NULL && (e = readdir(dir)) != NULL;) {
        if (!bytes_start_with(bytes_of_str(e->d_name), TEMP_PREFIX)) continue;
        const long pid = strtol(e->d_name + strlen(TEMP_PREFIX), &suffix, 10);
        if (pid <= 0 || pid > INT_MAX || strcmp(suffix, ".partial") != 0 ||
            kill((pid_t)pid, 0) == 0 || errno != ESRCH ||
            fstatat(dirfd(dir), e->d_name, &st, AT_SYMLINK_NOFOLLOW) != 0 || st.st_uid != geteuid())
            continue;
        /* The directory's lock protects a restore in another container. */
        snprintf(name, sizeof name, "%s/" TEMP_PREFIX "%ld", work_dir, pid);
        if (export_dir_open(&stale, name, false)) export_dir_remove(&stale);
    }
    if (dir != NULL) closedir(dir);
}

bool extract_create_temp_dir(struct archive_extraction *x, const char *work_dir,
                             struct backup_dir *dir)
{
    work_dir = extract_work_dir(work_dir);
    extract_remove_stale_temp_dirs(work_dir);
    snprintf(x->temp_name, sizeof x->temp_name, "%s/" TEMP_PREFIX "%d", work_dir, (int)getpid());
    x->has_temp_dir = export_dir_open(&x->temp_dir, x->temp_name, false);
    if (!x->has_temp_dir) return false;
    if (backup_dir_create_temporary(dir, x->archive.mem, x->temp_dir.path)) return true;
    return print_failure("%s", dir->error);
}

bool extract_write_shard_files(struct archive_extraction *x, const char *work_dir,
                               struct manifest *m, struct backup_dir *dir)
{
    const uint32_t n = x->has_format1 ? x->format1.first_base_keyspace : m->n_keyspaces;
    uint32_t last_shard = 0;
    struct archive_replay replay;

    if (!extract_create_temp_dir(x, work_dir, dir)) return false;
    if (x->has_format1 && !format1_link_base_files(&x->format1, m, dir)) return false;
    /* Each rebuilt keyspace becomes one shard, whose number no shard of a base backup has. */
    for (uint32_t i = 0; i < m->n_shards; i++)
        last_shard = (uint32_t)max_u64(last_shard, m->shards[i].shard);
    bool ok = replay_open(&replay, dir, last_shard + 1, n + 1, false) &&
              (x->has_format1 ? format1_replay(&x->format1, &replay)
                              : segment_replay_run(&x->plan, &replay, m));
    object_store_set_cache(x->archive.store, NULL);
    for (uint32_t i = 0; ok && i < n; i++) {
        struct manifest_shard *shard = manifest_add_shard(m);
        *shard = (struct manifest_shard){
            .keyspace = i, .slot_last = SLOTS - 1, .time_ms = x->time_ms};
        ok = replay_write_shard_file(&replay, i, shard);
    }
    if (replay.io_error[0] != 0)
        print_problem("cannot rebuild the data in %s: %s; the restore needs free space for about "
                      "three times the size of the data, and --work-dir chooses another place",
                      dir->path, replay.io_error);
    replay_close(&replay);
    return ok;
}

void extract_free(struct archive_extraction *x)
{
    if (x->has_temp_dir) export_dir_remove(&x->temp_dir);
    if (x->has_format1) format1_extraction_free(&x->format1);
    if (x->has_plan) restore_plan_free(&x->plan);
    stored_generation_free(&x->generation);
    archive_close(&x->archive);
}
