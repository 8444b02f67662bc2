/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the memory limits of cgroups. See memory_size.h and cgroups(7).
 *
 * /proc/self/cgroup gives the path of this process' cgroup within each hierarchy.
 * /proc/self/mountinfo gives the directory at which a hierarchy is mounted, and the
 * cgroup that is the root of that mount. In a container, that root is usually the
 * container's own cgroup. */
#include "host/os/memory_size.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct limit_file {
    const char *name;
    const char *label; /* The start of the line that has the limit. */
};

struct cgroup_hierarchy {
    const char *file_system;
    const char *controller; /* Empty for cgroup v2, which has only one hierarchy. */
    struct limit_file limit_files[2];
};

static const struct cgroup_hierarchy hierarchies[] = {
    /* memory.stat includes the limits of the ancestors that a container cannot see. */
    {"cgroup",
     "memory",
     {{"memory.limit_in_bytes", ""}, {"memory.stat", "hierarchical_memory_limit "}}},
    /* Above memory.high the kernel throttles the process, which is as bad as a crash for
     * a server that must send heartbeats. */
    {"cgroup2", "", {{"memory.max", ""}, {"memory.high", ""}}},
};

uint64_t memory_size_of_machine(void)
{
    const long pages = sysconf(_SC_PHYS_PAGES), page_bytes = sysconf(_SC_PAGESIZE);

    return pages > 0 && page_bytes > 0 ? (uint64_t)pages * (uint64_t)page_bytes : 0;
}

/* Opens DIRECTORY/NAME for reading and writes that path to `path`. Returns NULL on
 * failure. */
static FILE *open_in_directory(const char *directory, const char *name,
                               char path[MEMORY_SIZE_PATH_MAX])
{
    const int len = snprintf(path, MEMORY_SIZE_PATH_MAX, "%s/%s", directory, name);

    return len < MEMORY_SIZE_PATH_MAX ? fopen(path, "re") : NULL;
}

/* Returns whether the comma-separated `list` contains `word`. Overwrites the list. */
static bool list_contains(char *list, const char *word)
{
    for (const char *item; (item = strsep(&list, ",")) != NULL;)
        if (strcmp(item, word) == 0) return true;
    return false;
}

/* Writes the path of this process' cgroup in hierarchy `h` to `out`. Returns false if the
 * process is not in that hierarchy. */
static bool find_cgroup_path(const char *proc, const struct cgroup_hierarchy *h,
                             char out[MEMORY_SIZE_PATH_MAX])
{
    char line[MEMORY_SIZE_PATH_MAX];
    FILE *f = open_in_directory(proc, "cgroup", line);
    bool found = false;

    if (f == NULL) return false;
    while (!found && fgets(line, sizeof line, f) != NULL) { /* ID:CONTROLLERS:PATH */
        char *rest = line;
        line[strcspn(line, "\n")] = 0;
        (void)strsep(&rest, ":");
        char *controllers = strsep(&rest, ":");
        found = rest != NULL && list_contains(controllers, h->controller);
        if (found) memcpy(out, rest, strlen(rest) + 1);
    }
    fclose(f);
    return found;
}

/* Decodes the octal escapes of a path in mountinfo, such as \040 for a space. */
static void unescape_mount_path(char *path)
{
    char *out = path;

    for (const char *in = path; *in != 0; in++) {
        if (in[0] == '\\' && strspn(in + 1, "01234567") >= 3) {
            *out++ = (char)((in[1] - '0') * 64 + (in[2] - '0') * 8 + (in[3] - '0'));
            in += 3;
        } else {
            *out++ = *in;
        }
    }
    *out = 0;
}

/* Lowers *size to the number in a limit file. A missing file or "max" is no limit. */
static void apply_limit_file(const char *directory, const struct limit_file *file,
                             struct memory_size *size)
{
    char path[MEMORY_SIZE_PATH_MAX], line[128];
    FILE *f = open_in_directory(directory, file->name, path);
    const size_t label_len = strlen(file->label);
    uint64_t limit = 0;

    if (f == NULL) return;
    while (limit == 0 && fgets(line, sizeof line, f) != NULL)
        if (strncmp(line, file->label, label_len) == 0)
            limit = strtoull(line + label_len, NULL, 10);
    fclose(f);
    if (limit == 0 || (size->bytes != 0 && limit >= size->bytes)) return;
    size->bytes = limit;
    memcpy(size->limit_file, path, strlen(path) + 1);
}

/* Applies the limits of `cgroup` and its ancestors that are visible in one mount. */
static void apply_mount_limits(const struct cgroup_hierarchy *h, const char *cgroup,
                               const char *root, const char *mount_point, struct memory_size *size)
{
    const size_t root_len = strcmp(root, "/") == 0 ? 0 : strlen(root);
    char directory[MEMORY_SIZE_PATH_MAX];

    if (strncmp(cgroup, root, root_len) != 0) return;
    const char *below = strcmp(cgroup, "/") == 0 ? "" : cgroup + root_len;
    if (below[0] != 0 && below[0] != '/') return;
    if (snprintf(directory, sizeof directory, "%s%s", mount_point, below) >= (int)sizeof directory)
        return;
    for (;;) {
        for (size_t i = 0; i < 2; i++)
            apply_limit_file(directory, &h->limit_files[i], size);
        char *slash = strrchr(directory + strlen(mount_point), '/');
        if (slash == NULL) return;
        *slash = 0;
    }
}

/* Applies the limits under one line of mountinfo, if the line describes hierarchy `h`:
 *
 *      ID PARENT DEVICE ROOT MOUNT_POINT ... - FILE_SYSTEM SOURCE OPTIONS */
static void apply_mountinfo_line(const struct cgroup_hierarchy *h, const char *cgroup, char *line,
                                 struct memory_size *size)
{
    char *tail = strstr(line, " - "), *fields[5];

    if (tail == NULL) return;
    *tail = 0;
    tail += 3;
    if (strcmp(strsep(&tail, " "), h->file_system) != 0) return;
    (void)strsep(&tail, " ");
    if (h->controller[0] != 0 && !list_contains(tail, h->controller)) return;
    for (size_t i = 0; i < 5; i++) {
        fields[i] = strsep(&line, " ");
        if (fields[i] == NULL) return;
        unescape_mount_path(fields[i]);
    }
    apply_mount_limits(h, cgroup, fields[3], fields[4], size);
}

void memory_size_detect(const char *proc, struct memory_size *out)
{
    char cgroup[MEMORY_SIZE_PATH_MAX], path[MEMORY_SIZE_PATH_MAX], *line = NULL;
    size_t capacity = 0;

    *out = (struct memory_size){.bytes = memory_size_of_machine()};
    for (size_t i = 0; i < sizeof hierarchies / sizeof hierarchies[0]; i++) {
        if (!find_cgroup_path(proc, &hierarchies[i], cgroup)) continue;
        FILE *f = open_in_directory(proc, "mountinfo", path);
        if (f == NULL) break;
        while (getline(&line, &capacity, f) > 0) {
            line[strcspn(line, "\n")] = 0;
            apply_mountinfo_line(&hierarchies[i], cgroup, line, out);
        }
        fclose(f);
    }
    free(line);
}
