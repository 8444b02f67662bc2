/* SPDX-License-Identifier: Apache-2.0 */
/* Logs and reports a lack of disk space or similar resources. See out_of_space.h. */
#include "context/out_of_space.h"

#include <errno.h>
#include <stdio.h>

#include "base/file_error.h"
#include "context/context.h"
#include "context/event_log.h"

const char *out_of_space_format_path(const struct server *s, const char *name, char *out,
                                     size_t out_bytes)
{
    char dir[OUT_OF_SPACE_PATH_MAX] = "";

    if (!server_read_host_text(s, "data", dir, sizeof dir))
        snprintf(dir, sizeof dir, "the data directory");
    snprintf(out, out_bytes, "%s/%s", dir, name);
    return out;
}

/* Adds a cluster event: `component` has become unwritable with `error`, or writable if `error` is
 * 0. */
static void add_disk_event(struct server *s, const char *component, int error)
{
    const struct bytes name = bytes_of_str(s->identity.name);

    if (error != 0)
        event_log_add(s, CLUSTER_EVENT_DISK_FULL, name, BYTES_OF(""), "%s cannot write its %s: %s",
                      s->identity.name, component, file_error_text(error));
    else
        event_log_add(s, CLUSTER_EVENT_DISK_WRITABLE, name, BYTES_OF(""),
                      "%s can write its %s again", s->identity.name, component);
}

void out_of_space_set_wal_errno(struct server *s, int error)
{
    char path[OUT_OF_SPACE_PATH_MAX];

    if (error == s->wal_errno) return;
    s->wal_errno = error;
    add_disk_event(s, "write-ahead log", error);
    (void)out_of_space_format_path(s, "wal", path, sizeof path);
    if (error != 0)
        server_log(s, LOG_ERROR,
                   "cannot extend the write-ahead log in %s: %s; %s. Until then, writes are "
                   "refused. Reads still work, and so do deletes while a little space is left",
                   path, file_error_text(error), file_error_remedy(error));
    else
        server_log(s, LOG_INFO, "write-ahead log in %s is writable again: writes are accepted",
                   path);
}

void out_of_space_set_store_errno(struct server *s, int error)
{
    char path[OUT_OF_SPACE_PATH_MAX];

    if (error == s->store_errno) return;
    s->store_errno = error;
    add_disk_event(s, "store", error);
    (void)out_of_space_format_path(s, "store", path, sizeof path);
    if (error != 0)
        server_log(s, LOG_ERROR,
                   "cannot write the store in %s: %s; %s. The changes are safe in the "
                   "write-ahead log. Writes that add data are refused; reads and deletes "
                   "still work",
                   path, file_error_text(error), file_error_remedy(error));
    else
        server_log(s, LOG_INFO, "store in %s is writable again", path);
}

void out_of_space_set_low(struct server *s, bool is_low)
{
    char path[OUT_OF_SPACE_PATH_MAX];

    if (is_low == s->is_low_on_space) return;
    s->is_low_on_space = is_low;
    add_disk_event(s, "store", is_low ? ENOSPC : 0);
    (void)out_of_space_format_path(s, "store", path, sizeof path);
    if (is_low)
        server_log(s, LOG_ERROR,
                   "disk almost full: the store in %s needs the remaining space to reclaim "
                   "deleted data; free some disk space, or delete keys. Writes that add data "
                   "are refused; reads and deletes still work",
                   path);
    else
        server_log(s, LOG_INFO, "store in %s has enough free space again", path);
}

bool out_of_space_is_active(const struct server *s)
{
    return s->wal_errno != 0 || s->store_errno != 0 || s->is_low_on_space;
}

enum error_code out_of_space_error_code(const struct server *s)
{
    switch (s->wal_errno != 0 ? s->wal_errno : s->store_errno) {
    case EDQUOT: return ERROR_FULL_QUOTA;
    case EFBIG: return ERROR_FULL_FILE;
    case EMFILE:
    case ENFILE: return ERROR_FULL_FILES;
    case ENOMEM:
    case ENOBUFS: return ERROR_FULL_SYSTEM;
    default: return ERROR_FULL_DISK;
    }
}
