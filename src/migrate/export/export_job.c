/* SPDX-License-Identifier: Apache-2.0 */
/* Runs an export for a server. See export_job.h. */
#include "migrate/export/export_job.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

#include "backup/metadata.h"
#include "base/minmax.h"
#include "data/rdb/dump.h"
#include "data/rdb/file_writer.h"
#include "host/jobs/child.h"
#include "host/os/memory.h"
#include "libclient/publish_file.h"
#include "libclient/report.h"
#include "store/disk/kv.h"

enum {
    DISK_CHECK_MS = 5,
    /* The free space that is kept for the write-ahead log, in addition to the store's reserve. */
    LOG_SPACE_MAX = 256 << 20,
    LOG_SPACE_DISK_FRACTION = 8,
    VERSION_WITH_FUNCTIONS = 10,
};

/* ---- free space ---- */

static struct disk_guard {
    struct export_dir dir;
    volatile bool has_dir;
    int fd; /* Any file on the disk. */
    uint64_t free_bytes_min;
    pthread_t exporter;
    char message[256];
} guard;

/* Handles SIGTERM, and SIGUSR1 for a full disk. Runs on the exporting thread, which therefore
 * creates no more files. */
static void remove_files_and_exit(int number)
{
    if (guard.has_dir) export_dir_remove(&guard.dir);
    const char *text = number == SIGUSR1 ? guard.message : "sennit: the export was stopped\n";
    const ssize_t ignored = write(STDERR_FILENO, text, strlen(text));

    (void)ignored;
    _exit(1);
}

static void stop_if_low_on_space(void)
{
    struct statvfs disk;

    if (fstatvfs(guard.fd, &disk) == 0 && disk.f_bavail * disk.f_frsize < guard.free_bytes_min)
        pthread_kill(guard.exporter, SIGUSR1);
}

static void *watch_free_space(void *unused)
{
    for (;; sleep_ms(DISK_CHECK_MS))
        stop_if_low_on_space();
    return unused;
}

/* Ends the process when the disk's free space approaches the point where the server refuses writes.
 * The store reserves as much space as it takes, and the export itself makes the store grow by a
 * checkpoint. The space that is in use now, which includes the log, is an upper limit for that. */
static bool start_disk_guard(void)
{
    struct statvfs disk;
    pthread_t thread;

    guard.fd = dup(guard.dir.fd);
    if (guard.fd < 0 || fstatvfs(guard.fd, &disk) != 0)
        return export_dir_report_error(&guard.dir, errno);
    if (disk.f_blocks == 0) return true; /* The file system does not report its size. */
    guard.free_bytes_min =
        min_u64((disk.f_blocks - disk.f_bfree) * disk.f_frsize, KV_RESERVE_BYTES_MAX) +
        min_u64(disk.f_blocks * disk.f_frsize / LOG_SPACE_DISK_FRACTION, LOG_SPACE_MAX);
    snprintf(guard.message, sizeof guard.message,
             "sennit: the data directory's disk is too full: the export needs twice the size of "
             "the data, and %llu MB must stay free; run `sennit export` on another disk\n",
             (unsigned long long)guard.free_bytes_min >> 20);
    guard.exporter = pthread_self();
    stop_if_low_on_space();
    const int error = pthread_create(&thread, NULL, watch_free_space, NULL);
    return error == 0 || export_dir_report_error(&guard.dir, error);
}

/* Creates the temporary directory. Signals are blocked until they would remove it, and stay blocked
 * in the guard's thread. A dying server causes SIGTERM once for each of its threads. */
static bool open_guarded_dir(const char *file)
{
    struct sigaction action = {.sa_handler = remove_files_and_exit};
    sigset_t before;

    sigfillset(&action.sa_mask);
    pthread_sigmask(SIG_SETMASK, &action.sa_mask, &before);
    guard.has_dir = export_dir_open(&guard.dir, file, true);
    const bool ok = guard.has_dir && start_disk_guard();
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGUSR1, &action, NULL);
    signal(SIGPIPE, SIG_IGN);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return ok;
}

/* ---- results ---- */

static bool write_result(const void *bytes, size_t len)
{
    return write_fully(CHILD_RESULT_FD, (struct bytes){bytes, len}) ||
           print_failure("cannot send: %s", strerror(errno));
}

static bool write_size(uint64_t size)
{
    char line[32];

    return write_result(line,
                        (size_t)snprintf(line, sizeof line, "$%llu\r\n", (unsigned long long)size));
}

static bool send_file(int fd)
{
    struct stat file;

    if (fstat(fd, &file) != 0) return export_dir_report_error(&guard.dir, errno);
    if (!write_size((uint64_t)file.st_size)) return false;
    for (off_t offset = 0; offset < file.st_size;) {
        const ssize_t n = sendfile(CHILD_RESULT_FD, fd, &offset, (size_t)(file.st_size - offset));
        if (n == 0 || (n < 0 && errno != EINTR))
            return print_failure("cannot send: %s", strerror(n == 0 ? EIO : errno));
    }
    return true;
}

static bool send_functions(const struct cli_target *target)
{
    static struct cluster_link link;
    struct mem mem = memory_malloc_allocator();
    struct buf dump = buf_new(&mem), file = buf_new(&mem);
    bool ok = link_open(&link, target, LINK_TIMEOUT_MS) && metadata_dump_functions(&link, &dump);

    if (!ok) print_problem("%s", link.error);
    rdb_put_header(&file, VERSION_WITH_FUNCTIONS);
    if (dump.len > DUMP_FOOTER_BYTES) buf_put(&file, dump.at, dump.len - DUMP_FOOTER_BYTES);
    rdb_put_end(&file, crc64(0, buf_bytes(&file)));
    ok = ok && write_size(file.len) && write_result(file.at, file.len);
    link_close(&link);
    buf_free(&dump);
    buf_free(&file);
    return ok;
}

/* Gives the file its final name, and reports its time. */
static bool publish(int fd, int64_t last_save_s)
{
    const int64_t now_s = time(NULL), saved_s = now_s > last_save_s ? now_s : last_save_s + 1;
    const struct timespec times[] = {{.tv_sec = saved_s}, {.tv_sec = saved_s}};

    if (futimens(fd, times) != 0) return export_dir_report_error(&guard.dir, errno);
    signal(SIGUSR1, SIG_IGN); /* The export takes no more space. */
    return export_dir_publish(&guard.dir, fd, true) && write_result(&saved_s, sizeof saved_s);
}

int export_job_run(const struct export_options *options, const struct export_job_request *request)
{
    const bool saves = request->action == EXPORT_JOB_SAVE;

    if (request->action == EXPORT_JOB_SEND_FUNCTIONS) return !send_functions(&options->target);
    const int fd = open_guarded_dir(options->file) ? export_to_dir(options, &guard.dir) : -1;
    bool ok = fd >= 0 && (!saves || publish(fd, request->last_save_s));
    if (guard.has_dir) export_dir_remove(&guard.dir);
    guard.has_dir = false;
    ok = ok && (saves || send_file(fd));
    if (fd >= 0) close(fd);
    return !ok;
}

void export_job_clean(const char *file)
{
    struct export_dir dir;

    if (export_dir_open(&dir, file, true)) export_dir_remove(&dir);
}
