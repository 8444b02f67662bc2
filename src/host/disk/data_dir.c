/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, locks and checks the data directory. See data_dir.h. */
#include "host/disk/data_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/os/allocation.h"
#include "host/os/file_io.h"

bool data_dir_error_set(struct data_dir_error *why, int exit_code, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(why->text, sizeof why->text, format, args);
    va_end(args);
    why->exit_code = exit_code;
    return false;
}

/* Creates a directory unless it exists. The parent directory must exist. */
static bool ensure_directory(const char *path, struct data_dir_error *why)
{
    struct stat st;

    if (mkdir(path, 0700) == 0) return true;
    if (errno != EEXIST)
        return data_dir_error_set(why, 1, "cannot create directory %s: %s", path, strerror(errno));
    if (stat(path, &st) == 0 && S_ISDIR(st.st_mode)) return true;
    return data_dir_error_set(why, 2, "%s is not a directory; choose another path with --data",
                              path);
}

static bool ensure_data_directory(const char *path, struct data_dir_error *why)
{
    char parent[DATA_DIR_PATH_MAX];

    snprintf(parent, sizeof parent, "%s", path);
    if (access(dirname(parent), F_OK) != 0 && (errno == ENOENT || errno == ENOTDIR))
        return data_dir_error_set(
            why, 2, "--data %s: the parent directory does not exist; create it first", path);
    if (!ensure_directory(path, why)) return false;
    if (access(path, R_OK | W_OK | X_OK) == 0) return true;
    return data_dir_error_set(why, 1, "--data %s: %s; this user must be able to read and write it",
                              path, strerror(errno));
}

static bool lock_data_directory(struct data_dir *d, const char *path, struct data_dir_error *why)
{
    char name[DATA_DIR_PATH_MAX + 16], pid[32] = {0};

    snprintf(name, sizeof name, "%s/LOCK", path);
    d->lock_fd = open(name, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (d->lock_fd < 0)
        return data_dir_error_set(why, 1, "cannot open %s: %s", name, strerror(errno));
    if (flock(d->lock_fd, LOCK_EX | LOCK_NB) != 0) {
        const int error = errno;
        const ssize_t n_read = pread(d->lock_fd, pid, sizeof pid - 1, 0);
        pid[n_read > 0 ? strcspn(pid, "\n") : 0] = 0;
        if (error != EWOULDBLOCK)
            return data_dir_error_set(why, 1, "cannot lock %s: %s", name, strerror(error));
        return data_dir_error_set(why, 1,
                                  "--data %s is in use by another sennit server (process %s); stop "
                                  "that server, or choose another directory",
                                  path, pid[0] != 0 ? pid : "unknown");
    }
    const int len = snprintf(pid, sizeof pid, "%ld\n", (long)getpid());
    /* Write the process id to the LOCK file, where the id is only informational. Write
     * errors are ignored, because the server must also start on a full disk. */
    if (ftruncate(d->lock_fd, 0) == 0) (void)!pwrite(d->lock_fd, pid, (size_t)len, 0);
    return true;
}

/* Writes the FORMAT file, which holds the version of the directory layout. For atomicity,
 * the text goes to a temporary file, which is synced and then renamed. */
static int write_format_file(const char *path, unsigned format)
{
    char name[DATA_DIR_PATH_MAX + 16], temp_name[DATA_DIR_PATH_MAX + 16], text[32];
    const int len = snprintf(text, sizeof text, "sennit %u\n", format);
    int error = 0;

    snprintf(name, sizeof name, "%s/FORMAT", path);
    snprintf(temp_name, sizeof temp_name, "%s/FORMAT.new", path);
    const int fd = open(temp_name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    /* A short write() does not set errno, so preset ENOSPC as the error to report in that
     * case. */
    errno = ENOSPC;
    if (write(fd, text, (size_t)len) != len || fsync(fd) != 0) error = errno;
    close(fd);
    return error == 0 && rename(temp_name, name) != 0 ? errno : error;
}

int data_dir_set_format(struct data_dir *d, unsigned format)
{
    const int error = d->format == format ? 0 : write_format_file(d->path, format);

    if (error == 0) d->format = format;
    return error;
}

/* Writes a .gitignore, so that a data directory inside a repository is not committed by
 * accident. Errors are ignored. */
static void write_gitignore(const char *path)
{
    static const char all[] = "*\n";
    char name[DATA_DIR_PATH_MAX + 16];

    snprintf(name, sizeof name, "%s/.gitignore", path);
    const int fd = open(name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) return;
    if (write(fd, all, sizeof all - 1) < 0) (void)unlink(name);
    close(fd);
}

/* Returns whether the directory is empty, apart from hidden files, lost+found, a stale
 * admin socket, and the files that an interrupted first start may have created before it
 * wrote the FORMAT file. */
static bool is_directory_unused(DIR *dir)
{
    bool is_unused = true;

    for (struct dirent *e; is_unused && (e = readdir(dir)) != NULL;)
        is_unused = e->d_name[0] == '.' || strcmp(e->d_name, "LOCK") == 0 ||
                    strcmp(e->d_name, "FORMAT.new") == 0 || strcmp(e->d_name, "admin.sock") == 0 ||
                    strcmp(e->d_name, "lost+found") == 0;
    return is_unused;
}

static bool check_format_file(struct data_dir *d, const char *path, struct data_dir_error *why)
{
    char name[DATA_DIR_PATH_MAX + 16], text[32] = {0}, rest = 0;
    unsigned version = 0;

    snprintf(name, sizeof name, "%s/FORMAT", path);
    const int fd = open(name, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT) {
        DIR *dir = opendir(path);
        if (dir == NULL)
            return data_dir_error_set(why, 1, "cannot list %s: %s", path, strerror(errno));
        d->is_new = is_directory_unused(dir);
        closedir(dir);
        if (d->is_new) {
            write_gitignore(path);
            d->format = DATA_DIR_FORMAT;
            const int error = write_format_file(path, d->format);
            return error == 0 ||
                   data_dir_error_set(why, 1, "cannot write %s: %s", name, strerror(error));
        }
        return data_dir_error_set(why, 2,
                                  "--data %s is not a sennit data directory: it has files but no "
                                  "FORMAT file; choose an empty or new directory",
                                  path);
    }
    if (fd < 0) return data_dir_error_set(why, 1, "cannot open %s: %s", name, strerror(errno));
    const ssize_t n_read = read(fd, text, sizeof text - 1);
    close(fd);
    if (n_read < 0) return data_dir_error_set(why, 1, "cannot read %s: %s", name, strerror(errno));
    if (sscanf(text, "sennit %9u%c", &version, &rest) != 2 || rest != '\n')
        return data_dir_error_set(
            why, 2,
            "%s does not contain \"sennit <version>\": the file is corrupt, or "
            "this is not a sennit data directory; check --data, or copy the file from another "
            "server of the same version",
            name);
    if (version > DATA_DIR_FORMAT)
        return data_dir_error_set(
            why, 2,
            "--data %s has format %u, but this version supports at most format "
            "%d; run the newer sennit that wrote the directory",
            path, version, DATA_DIR_FORMAT);
    d->format = version;
    return true;
}

/* Parses a result of wal_file_name(). Returns false for any other file, which the server leaves
 * alone. */
static bool parse_wal_file_name(const char *name, uint32_t *file)
{
    *file = strncmp(name, "wal-", 4) == 0 ? (uint32_t)strtoul(name + 4, NULL, 16)
                                          : WAL_WATERMARK_FILE;
    return strcmp(name, wal_file_name(*file).text) == 0;
}

bool data_dir_list_wal_files(struct data_dir *d, struct data_dir_error *why)
{
    DIR *dir = opendir(d->wal);
    if (dir == NULL)
        return data_dir_error_set(why, 1, "cannot list %s: %s", d->wal, strerror(errno));

    bool ok = true;
    uint32_t cap = 0;
    d->n_wal_files = 0;
    for (struct dirent *e; ok && (e = readdir(dir)) != NULL;) {
        struct stat st;
        uint32_t file;

        if (!parse_wal_file_name(e->d_name, &file)) continue;
        if (fstatat(dirfd(dir), e->d_name, &st, 0) != 0) {
            ok = data_dir_error_set(why, 1, "cannot stat %s/%s: %s", d->wal, e->d_name,
                                    strerror(errno));
            break;
        }
        if (d->n_wal_files == cap) {
            cap = cap == 0 ? 64 : cap * 2;
            d->wal_files = realloc_or_exit(d->wal_files, cap * sizeof *d->wal_files);
        }
        d->wal_files[d->n_wal_files++] = (struct wal_file){file, (uint64_t)st.st_size};
    }
    closedir(dir);
    return ok;
}

bool data_dir_open(struct data_dir *d, const char *path, struct data_dir_error *why)
{
    *d = (struct data_dir){.lock_fd = -1};
    if (strlen(path) > DATA_DIR_PATH_MAX - 64)
        return data_dir_error_set(why, 2, "--data: the path is too long");
    snprintf(d->wal, sizeof d->wal, "%s/wal", path);
    snprintf(d->store, sizeof d->store, "%s/store", path);
    snprintf(d->rollback, sizeof d->rollback, "%s/rollback", path);
    snprintf(d->admin_socket, sizeof d->admin_socket, "%s/admin.sock", path);

    if (ensure_data_directory(path, why) && lock_data_directory(d, path, why) &&
        check_format_file(d, path, why) && ensure_directory(d->wal, why) &&
        ensure_directory(d->store, why) && data_dir_list_wal_files(d, why)) {
        if (realpath(path, d->path) == NULL) snprintf(d->path, sizeof d->path, "%s", path);
        return true;
    }
    data_dir_close(d);
    return false;
}

bool data_dir_open_existing(struct data_dir *d, const char *path, struct data_dir_error *why)
{
    char format[DATA_DIR_PATH_MAX + 16];

    snprintf(format, sizeof format, "%.*s/FORMAT", DATA_DIR_PATH_MAX, path);
    if (access(format, F_OK) != 0 && (errno == ENOENT || errno == ENOTDIR))
        return data_dir_error_set(why, 2, "%s is not a sennit data directory", path);
    return data_dir_open(d, path, why);
}

/* Syncs all ancestor directories of the data directory, because they may have just been
 * created (`mkdir -p`, `sennit up`) and could otherwise vanish in a power failure. Skips
 * an ancestor that this user cannot read or that cannot be synced. Returns 0 or an
 * errno. */
static int fsync_ancestor_directories(const char *path)
{
    char ancestor[DATA_DIR_PATH_MAX];
    int error = 0;

    snprintf(ancestor, sizeof ancestor, "%s", path);
    for (char *slash; error == 0 && (slash = strrchr(ancestor, '/')) != NULL;) {
        const bool is_root = slash == ancestor;
        slash[is_root] = 0;
        error = fsync_directory(ancestor);
        if (error == EACCES || error == EINVAL || error == EROFS) error = 0;
        if (is_root) break;
    }
    return error;
}

bool data_dir_sync(const struct data_dir *d, struct data_dir_error *why)
{
    int error = fsync_directory(d->store);

    if (error == 0) error = fsync_directory(d->path);
    if (error == 0 && d->n_wal_files == 0) error = fsync_ancestor_directories(d->path);
    if (error == 0) return true;
    return data_dir_error_set(why, 1, "cannot sync directory %s: %s", d->path, strerror(error));
}

void data_dir_close(struct data_dir *d)
{
    free(d->wal_files);
    if (d->lock_fd >= 0) close(d->lock_fd);
    *d = (struct data_dir){.lock_fd = -1};
}
