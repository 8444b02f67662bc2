/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the process's use of the disk, of file descriptors and of virtual memory.
 *
 * statvfs() and stat() block while a disk hangs, and counting 10,000 descriptors takes
 * milliseconds. A separate thread therefore measures every two seconds, and the event loop
 * only reads the last results. Results that are too old count as unknown. The thread is
 * never joined, so that a hung disk cannot delay the exit. */
#pragma once

#include <stddef.h>

#include "host/disk/data_dir.h"

/* Starts the thread for the data directory `dir`. The thread also keeps rollback_file_count()
 * current. Call this at most once per process. Returns 0 or an errno. */
int usage_start_thread(const struct data_dir *dir);
/* Writes the last measurement of `name` as a decimal number. The names are
 * disk_free_bytes, disk_size_bytes, wal_bytes, store_bytes, open_fds, max_fds,
 * virtual_memory_bytes and cpu_seconds. Returns false if the value is unknown. */
bool usage_get_info_field(const char *name, char *out, size_t out_bytes);
