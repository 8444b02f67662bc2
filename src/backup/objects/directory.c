/* SPDX-License-Identifier: Apache-2.0 */
/* Stores each object in a file below a directory.
 *
 * A writer fills NAME.partial, and the first flush or the finish renames that file without
 * replacing another. The writer holds a lock on the file, so the next writer of the name can tell a
 * file that is in use from one that a killed process has left. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/objects/backend.h"
#include "libclient/publish_file.h"

#define PARTIAL_SUFFIX ".partial"

enum { READ_BYTES = 1 << 20 };

struct file_upload {
    struct object_store *store;
    int fd; /* -1 if another writer of the same name is active. */
    bool is_published;
    char name[OBJECT_NAME_MAX], path[PATH_MAX], partial_path[PATH_MAX];
};

static bool fail_with_errno(struct object_store *s, const char *action, const char *path)
{
    snprintf(s->error, sizeof s->error, "cannot %s %s: %s", action, path, strerror(errno));
    return false;
}

static void format_path(const struct object_store *s, const char *name, const char *suffix,
                        char path[PATH_MAX])
{
    check(snprintf(path, PATH_MAX, "%s/%s%s", object_store_location(s), name, suffix) < PATH_MAX);
}

/* ---- listing and deleting ---- */

/* Visits the entries below one directory. */
struct walk {
    struct object_store *store;
    const struct object_listing *listing;
    bool should_delete; /* Deletes the entries instead of reporting them. */
    bool is_stopped;
};

static bool is_partial_name(const char *name)
{
    const size_t len = strlen(name), suffix_len = sizeof PARTIAL_SUFFIX - 1;

    return len >= suffix_len && strcmp(name + len - suffix_len, PARTIAL_SUFFIX) == 0;
}

static bool walk_directory(struct walk *w, const char *parent);

/* `name` has space for one more character. Links to directories are not followed. */
static bool walk_entry(struct walk *w, char *name)
{
    char path[PATH_MAX];
    struct stat st;

    format_path(w->store, name, "", path);
    if (lstat(path, &st) != 0) return errno == ENOENT || fail_with_errno(w->store, "read", path);
    if (S_ISDIR(st.st_mode)) {
        memcpy(name + strlen(name), "/", 2);
        if (w->listing->depth == OBJECT_LIST_ALL) return walk_directory(w, name);
    }
    if (w->should_delete)
        return unlink(path) == 0 || errno == ENOENT || fail_with_errno(w->store, "delete", path);
    if (is_partial_name(name) || !object_name_is_valid(name)) return true;
    if (S_ISLNK(st.st_mode) && stat(path, &st) != 0) st.st_size = 0;

    const struct object_entry entry = {name, S_ISDIR(st.st_mode) ? 0 : (uint64_t)st.st_size,
                                       (int64_t)st.st_mtime * 1000, false};
    w->is_stopped = !w->listing->visit(w->listing->context, &entry);
    return true;
}

/* `parent` is empty or ends with '/'. OBJECT_NAME_MAX limits the depth of the recursion. */
static bool walk_directory(struct walk *w, const char *parent)
{
    char path[PATH_MAX], name[OBJECT_NAME_MAX + sizeof PARTIAL_SUFFIX];
    bool ok = true;

    format_path(w->store, parent, "", path);
    DIR *dir = opendir(path);
    if (dir == NULL) return errno == ENOENT || fail_with_errno(w->store, "open", path);
    while (ok && !w->is_stopped) {
        errno = 0;
        const struct dirent *entry = readdir(dir);
        if (entry == NULL) {
            ok = errno == 0 || fail_with_errno(w->store, "read", path);
            break;
        }
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0 &&
            snprintf(name, sizeof name, "%s%s", parent, entry->d_name) < (int)sizeof name - 1 &&
            bytes_start_with(bytes_of_str(name), w->listing->prefix))
            ok = walk_entry(w, name);
    }
    closedir(dir);
    if (w->should_delete && parent[0] != 0) rmdir(path);
    return ok;
}

static bool walk_prefix(struct walk *w)
{
    const char *prefix = w->listing->prefix, *slash = strrchr(prefix, '/');
    char parent[OBJECT_NAME_MAX];

    snprintf(parent, sizeof parent, "%.*s", slash == NULL ? 0 : (int)(slash + 1 - prefix), prefix);
    return walk_directory(w, parent);
}

static bool directory_list(struct object_store *s, const struct object_listing *listing)
{
    return walk_prefix(&(struct walk){s, listing, .should_delete = false});
}

/* Removes the directories between the location and `name` that have become empty. */
static void remove_empty_parents(const struct object_store *s, const char *name)
{
    char path[PATH_MAX], *slash;

    format_path(s, name, "", path);
    while ((slash = strrchr(path + s->location.len, '/')) != NULL) {
        *slash = 0;
        if (rmdir(path) != 0 && errno != ENOENT) return;
    }
}

static bool directory_remove(struct object_store *s, const char *name)
{
    char path[PATH_MAX];

    format_path(s, name, "", path);
    if (unlink(path) != 0 && errno != ENOENT) return fail_with_errno(s, "delete", path);
    remove_empty_parents(s, name);
    return true;
}

static bool directory_remove_prefix(struct object_store *s, const char *prefix)
{
    const struct object_listing listing = {.prefix = prefix, .depth = OBJECT_LIST_ALL};

    if (!walk_prefix(&(struct walk){s, &listing, .should_delete = true})) return false;
    remove_empty_parents(s, prefix);
    return true;
}

/* ---- reading ---- */

static enum object_result open_source(struct object_store *s, struct object_source *source,
                                      const char *path)
{
    struct stat st;

    /* O_NONBLOCK keeps a named pipe from blocking the call. */
    source->fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (source->fd < 0 || fstat(source->fd, &st) != 0) {
        const bool is_missing = errno == ENOENT;
        fail_with_errno(s, "open", path);
        return is_missing ? OBJECT_NOT_FOUND : OBJECT_FAILED;
    }
    source->is_open = true;
    source->stored_bytes = (uint64_t)st.st_size;
    return OBJECT_OK;
}

static enum object_result directory_read(struct object_store *s, struct object_source *source,
                                         uint64_t offset, struct buf *out)
{
    char path[PATH_MAX];
    ssize_t n;

    format_path(s, source->name, "", path);
    const enum object_result opened = source->is_open ? OBJECT_OK : open_source(s, source, path);
    if (opened != OBJECT_OK) return opened;
    buf_reserve(out, READ_BYTES);
    do {
        n = pread(source->fd, out->at + out->len, READ_BYTES, (off_t)offset);
    } while (n < 0 && errno == EINTR);
    if (n < 0) {
        fail_with_errno(s, "read", path);
        return OBJECT_FAILED;
    }
    out->len += (size_t)n;
    return OBJECT_OK;
}

/* ---- writing ---- */

/* Durably creates the location and the directories below it that `file` needs. */
static bool create_parents(struct object_store *s, const char *file)
{
    char path[PATH_MAX];

    for (const char *slash = file + s->location.len - 1; slash != NULL;
         slash = strchr(slash + 1, '/')) {
        const int len = (int)(slash - file);
        snprintf(path, sizeof path, "%.*s", len, file);
        if (mkdir(path, 0700) != 0) {
            if (errno == EEXIST) continue;
            return fail_with_errno(s, "create", path);
        }
        snprintf(path, sizeof path, "%.*s/..", len, file);
        if (!sync_directory_at((struct path_at){AT_FDCWD, path}))
            return fail_with_errno(s, "sync", path);
    }
    return true;
}

/* Returns whether the temporary file now belongs to this writer. Its previous writer may have
 * renamed the file between the calls of open() and flock(). */
static bool claim_partial_file(const struct file_upload *u)
{
    struct stat opened, named;

    if (flock(u->fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK) return false;
    return fstat(u->fd, &opened) == 0 && stat(u->partial_path, &named) == 0 &&
           opened.st_ino == named.st_ino && opened.st_nlink == 1;
}

static bool create_partial_file(struct object_store *s, struct file_upload *u)
{
    if (!create_parents(s, u->path)) return false;
    u->fd = open(u->partial_path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (u->fd < 0) return fail_with_errno(s, "create", u->path);
    if (claim_partial_file(u))
        return ftruncate(u->fd, 0) == 0 || fail_with_errno(s, "create", u->path);
    close(u->fd);
    u->fd = -1;
    return true;
}

static void directory_release(void *upload)
{
    struct file_upload *u = upload;

    if (u->fd >= 0 && !u->is_published) {
        unlink(u->partial_path);
        remove_empty_parents(u->store, u->name);
    }
    if (u->fd >= 0) close(u->fd);
    mem_free(u->store->mem, u, sizeof *u);
}

static void *directory_begin(struct object_store *s, const char *name)
{
    struct file_upload *u = mem_alloc_zeroed(s->mem, sizeof *u);

    check(!is_partial_name(name));
    u->store = s;
    u->fd = -1;
    snprintf(u->name, sizeof u->name, "%s", name);
    format_path(s, name, "", u->path);
    format_path(s, name, PARTIAL_SUFFIX, u->partial_path);
    if (create_partial_file(s, u)) return u;
    directory_release(u);
    return NULL;
}

static bool directory_append(void *upload, struct bytes bytes)
{
    const struct file_upload *u = upload;

    return u->fd < 0 || write_fully(u->fd, bytes) || fail_with_errno(u->store, "write to", u->path);
}

static enum object_result directory_flush(void *upload)
{
    struct file_upload *u = upload;
    struct object_store *s = u->store;

    if (u->fd < 0)
        return object_fail(s, OBJECT_EXISTS, u->name, "is being written by another process");
    if (u->is_published && s->is_temporary) return OBJECT_OK;
    if (u->is_published)
        return fdatasync(u->fd) == 0 || fail_with_errno(s, "sync", u->path) ? OBJECT_OK
                                                                            : OBJECT_FAILED;
    const enum publish_result result = publish_file(
        u->fd, (struct path_at){AT_FDCWD, u->partial_path}, (struct path_at){AT_FDCWD, u->path},
        PUBLISH_NO_REPLACE);
    u->is_published = result == PUBLISH_DONE || result == PUBLISH_DIRECTORY_SYNC_FAILED;
    if (result == PUBLISH_DONE) return OBJECT_OK;
    if (result == PUBLISH_RENAME_FAILED && errno == EEXIST)
        return object_fail(s, OBJECT_EXISTS, u->name, "already exists");
    fail_with_errno(s, result == PUBLISH_RENAME_FAILED ? "create" : "sync", u->path);
    return OBJECT_FAILED;
}

const struct object_backend directory_backend = {
    .list = directory_list,
    .remove = directory_remove,
    .remove_prefix = directory_remove_prefix,
    .read = directory_read,
    .begin = directory_begin,
    .append = directory_append,
    .flush = directory_flush,
    .finish = directory_flush,
    .release = directory_release,
};
