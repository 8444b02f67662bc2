/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, publishes and removes the files of an export. See export_dir.h. */
#include "backup/export_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/glob/glob.h"
#include "libclient/publish_file.h"
#include "libclient/report.h"

#define RDB_NAME "export.rdb"
#define SCRATCH_NAME "export.spare"

static struct export_dir *volatile active_dir;

static bool is_export_file_name(const char *name)
{
    static const char *const patterns[] = {
        "shard-*.copy", "shard-*.copy.partial", "manifest", "manifest.partial", RDB_NAME,
        SCRATCH_NAME,
        /* The storage engine of a point-in-time restore (backup/archive/replay.h). */
        "[0-9]*.sst", "[0-9]*.log", "[0-9]*.dbtmp", "MANIFEST-*", "OPTIONS-*", "CURRENT",
        "IDENTITY", "LOCK", "LOG", "LOG.old.*", "incoming", "probe"};

    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++)
        if (glob_match(bytes_of_str(patterns[i]), bytes_of_str(name))) return true;
    return false;
}

/* Deletes the files that an export creates. Uses only system calls, because a signal
 * handler calls this function. */
static void delete_export_files(const struct export_dir *d)
{
    alignas(struct dirent64) char entries[4096];
    ssize_t len;

    lseek(d->fd, 0, SEEK_SET);
    while ((len = getdents64(d->fd, entries, sizeof entries)) > 0) {
        for (ssize_t at = 0; at < len;) {
            const struct dirent64 *entry = (const void *)(entries + at);
            if (is_export_file_name(entry->d_name)) unlinkat(d->fd, entry->d_name, 0);
            at += entry->d_reclen;
        }
    }
}

void export_dir_remove(struct export_dir *d)
{
    delete_export_files(d);
    rmdir(d->path);
    active_dir = NULL;
    close(d->fd);
}

static void on_signal(int number)
{
    if (active_dir != NULL) export_dir_remove(active_dir);
    raise(number);
}

static void install_cleanup_handlers(struct export_dir *d)
{
    static const int signals[] = {SIGINT, SIGHUP, SIGTERM};
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND};

    active_dir = d;
    for (size_t i = 0; i < sizeof signals / sizeof *signals; i++) {
        struct sigaction before;
        /* A signal that is ignored, as under nohup, or that the tool handles, stays so. */
        if (sigaction(signals[i], NULL, &before) == 0 && before.sa_handler == SIG_DFL)
            sigaction(signals[i], &action, NULL);
    }
    /* A write beyond the file size limit then fails with an error. */
    signal(SIGXFSZ, SIG_IGN);
}

bool export_dir_report_error(const struct export_dir *d, int error)
{
    if (error == EEXIST)
        print_problem("%s already exists; choose another name, or replace it with --overwrite",
                      d->final_path);
    else
        print_problem("cannot write %s: %s%s", d->final_path, strerror(error),
                      error == ENOSPC || error == EDQUOT
                          ? "; the export needs free space for twice the size of the data"
                          : "");
    return false;
}

bool export_dir_open(struct export_dir *d, const char *file, bool overwrite)
{
    struct stat st;

    d->final_path = file;
    if (snprintf(d->path, sizeof d->path, "%s.partial", file) >= (int)sizeof d->path)
        return export_dir_report_error(d, ENAMETOOLONG);
    if (lstat(file, &st) == 0) {
        if (!S_ISREG(st.st_mode))
            return print_failure("%s exists and is not a regular file; choose another name", file);
        if (!overwrite) return export_dir_report_error(d, EEXIST);
    }
    /* The sticky bit marks the directory as ours, so a backup that happens to have this
     * name is never deleted. */
    const bool is_new = mkdir(d->path, S_ISVTX | 0700) == 0;
    if (!is_new && errno != EEXIST) return export_dir_report_error(d, errno);
    d->fd = open(d->path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (d->fd < 0 || fstat(d->fd, &st) != 0 ||
        (!is_new && (st.st_uid != geteuid() || (st.st_mode & S_ISVTX) == 0)) ||
        (flock(d->fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)) {
        print_problem("%s is in the way; wait for the export that uses it, or move it", d->path);
        if (d->fd >= 0) close(d->fd);
        return false;
    }
    delete_export_files(d);
    install_cleanup_handlers(d);
    return true;
}

bool export_dir_create_files(struct export_dir *d, int *rdb_fd, int *scratch_fd)
{
    const int flags = O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC;

    *rdb_fd = openat(d->fd, RDB_NAME, flags, 0600);
    *scratch_fd = *rdb_fd < 0 ? -1 : openat(d->fd, SCRATCH_NAME, flags, 0600);
    return *scratch_fd >= 0 || export_dir_report_error(d, errno);
}

bool export_dir_publish(struct export_dir *d, int rdb_fd, bool overwrite)
{
    return publish_file(rdb_fd, (struct path_at){d->fd, RDB_NAME},
                        (struct path_at){AT_FDCWD, d->final_path},
                        overwrite ? PUBLISH_REPLACE : PUBLISH_NO_REPLACE) == PUBLISH_DONE ||
           export_dir_report_error(d, errno);
}
