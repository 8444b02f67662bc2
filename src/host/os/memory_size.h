/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out how much memory this process may use: the machine's memory, or the limit of a
 * control group (cgroup) if that is lower. Containers and systemd's MemoryMax= set such
 * limits.
 *
 * uv_get_constrained_memory() is not enough. In libuv 1.44 (Debian 12), it reads only
 * /sys/fs/cgroup/memory/memory.limit_in_bytes, and so misses cgroup v2 and nested
 * cgroups. */
#pragma once

#include <stdint.h>

enum { MEMORY_SIZE_PATH_MAX = 4096 };

struct memory_size {
    uint64_t bytes; /* 0 if unknown. */
    /* The cgroup file that sets the limit, or empty for the machine's memory. */
    char limit_file[MEMORY_SIZE_PATH_MAX];
};

/* Returns the machine's physical memory in bytes, or 0 if that is unknown. */
uint64_t memory_size_of_machine(void);
/* Sets *out to the lowest of the machine's memory and the limits of this process' cgroup
 * and its ancestors. `proc` is "/proc/self", except in tests. */
void memory_size_detect(const char *proc, struct memory_size *out);
