/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out from /proc and the environment how this process was started. See launch.h. */
#include "host/config/launch.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "host/config/config.h"

enum { PROC_TEXT_MAX = 16384, CONTAINER_ID_SHOWN = 12 };

struct line_writer {
    char *at;
    size_t len, cap;
    bool failed;
};

static void append_line(struct line_writer *l, const char *text, size_t len)
{
    if (l->failed || len + 2 > l->cap - l->len || memchr(text, '\n', len) != NULL) {
        l->failed = true;
        return;
    }
    memcpy(l->at + l->len, text, len);
    l->len += len;
    l->at[l->len++] = '\n';
    l->at[l->len] = 0;
}

static void append_string_line(struct line_writer *l, const char *text)
{
    append_line(l, text, strlen(text));
}

/* Reads the start of a file, adds a terminating zero, and returns the length. */
static size_t read_proc_file(const char *path, char text[PROC_TEXT_MAX])
{
    FILE *file = fopen(path, "re");
    const size_t len = file == NULL ? 0 : fread(text, 1, PROC_TEXT_MAX - 1, file);

    if (file != NULL) (void)fclose(file);
    text[len] = 0;
    return len;
}

/* A shell in a terminal or a CI job may also run inside a service. The unit is this
 * server's own only if systemd started this very process. */
static bool describe_systemd_unit(struct line_writer *l)
{
    const char *pid = getenv("SYSTEMD_EXEC_PID");
    char text[PROC_TEXT_MAX];

    if (pid == NULL || strtol(pid, NULL, 10) != getpid()) return false;
    read_proc_file("/proc/self/cgroup", text);
    const char *end = strstr(text, ".service\n");
    if (end == NULL) return false;
    const char *unit = end;
    while (unit > text && unit[-1] != '/')
        unit--;
    append_string_line(l, strstr(text, "/user@") != NULL ? "systemd-user" : "systemd");
    append_line(l, unit, (size_t)(end - unit) + strlen(".service"));
    return true;
}

/* Adds the container if this process is its main process, or the child of the container's
 * init. Docker mounts /etc/hostname from a directory that is named after the container. */
static bool describe_container(struct line_writer *l)
{
    static const char directory[] = "/docker/containers/";
    const char *pod = getenv("HOSTNAME");
    char text[PROC_TEXT_MAX];

    if (getpid() != 1 && getppid() != 1) return false;
    if (getenv("KUBERNETES_SERVICE_HOST") != NULL && pod != NULL) {
        append_string_line(l, "kubernetes");
        append_string_line(l, pod);
        return true;
    }
    read_proc_file("/proc/self/mountinfo", text);
    const char *id = strstr(text, directory);
    if (id != NULL) id += strlen(directory);
    if (id == NULL || strspn(id, "0123456789abcdef") < CONTAINER_ID_SHOWN) {
        /* The container id is unknown. If this is a container's main process (pid 1), fail instead
         * of describing the command line, which would not work outside the container. */
        l->failed = getpid() == 1;
        return l->failed;
    }
    append_string_line(l, "docker");
    append_line(l, id, CONTAINER_ID_SHOWN);
    return true;
}

/* Adds the environment variables that hold settings. Other variables may hold secrets. */
static void append_setting_variables(struct line_writer *l)
{
    for (uint32_t i = 0; i < SETTINGS; i++) {
        char name[CONFIG_VARIABLE_MAX], text[CONFIG_VARIABLE_MAX + PATH_MAX];
        config_env_variable_name((enum setting_id)i, name);
        const char *value = getenv(name);
        if (value == NULL || *value == 0) continue;
        if ((size_t)snprintf(text, sizeof text, "%s=%s", name, value) >= sizeof text)
            l->failed = true;
        append_string_line(l, text);
    }
}

/* Returns whether a flag or a variable holds the passphrase of a TLS key. */
static bool has_passphrase(const char *arguments, size_t len)
{
    char variable[CONFIG_VARIABLE_MAX];

    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (settings[id].kind != SETTING_IS_PASSPHRASE) continue;
        config_env_variable_name(id, variable);
        if (getenv(variable) != NULL) return true;
        for (size_t at = 0; at < len; at += strlen(arguments + at) + 1)
            if (strcasestr(arguments + at, settings[id].name) != NULL) return true;
    }
    return false;
}

static void describe_command_line(struct line_writer *l)
{
    char text[PROC_TEXT_MAX], directory[PATH_MAX], program[PATH_MAX];
    const size_t len = read_proc_file("/proc/self/cmdline", text), first = strlen(text) + 1;
    const ssize_t program_len = readlink("/proc/self/exe", program, sizeof program - 1);

    /* env(1) would mistake a program path that contains '=' for a variable. */
    l->failed = first >= len || strcmp(text + first, "server") != 0 || len == PROC_TEXT_MAX - 1 ||
                program_len <= 0 || memchr(program, '=', (size_t)program_len) != NULL ||
                getcwd(directory, sizeof directory) == NULL || has_passphrase(text, len);
    if (l->failed) return;
    append_string_line(l, "command");
    append_string_line(l, "-C");
    append_string_line(l, directory);
    append_setting_variables(l);
    append_line(l, program, (size_t)program_len);
    for (size_t at = first; at < len; at += strlen(text + at) + 1)
        append_string_line(l, text + at);
}

bool launch_describe(char *out, size_t out_bytes)
{
    struct line_writer l = {.at = out, .cap = out_bytes};

    if (!describe_systemd_unit(&l) && !describe_container(&l)) describe_command_line(&l);
    return !l.failed;
}
