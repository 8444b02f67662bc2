/* SPDX-License-Identifier: Apache-2.0 */
/* The state of one run of `sennit config convert`, and the steps of the run.
 *
 * convert_read_config() collects the lines of the file, of its includes and of its ACL file.
 * Each later step takes the lines that it translates, and appends settings, commands and
 * warnings. convert.c reports the remaining lines as unnecessary or unsupported.
 *
 * Messages never quote an argument that could be a password. */
#pragma once

#include "host/config/config.h"
#include "host/config/redis_directive.h"
#include "migrate/convert/convert.h"

/* One directive. Its strings are in the same allocation, and end with a zero byte. */
struct redis_conf_line {
    struct redis_conf_line *next;
    const struct redis_directive *directive; /* NULL if the name is unknown. */
    const char *file, *name;                 /* The name is in lower case. */
    unsigned line_number;
    bool is_translated;
    uint32_t n_args;
    struct bytes args[]; /* The arguments after the name. */
};

struct config_conversion {
    const struct convert_options *options;
    struct mem *mem;
    struct redis_conf_line *lines, **tail; /* A list in the order in which Redis reads them. */
    size_t bytes_read, files_read, lines_read;
    /* Redis' working directory, to which paths are relative. Empty means this process's working
     * directory. */
    char directory[CONFIG_PATH_MAX + 1];

    /* The parts of the output. Commands and warnings have one line each. */
    struct buf settings, keyspace_command, acl_commands, warnings;
    unsigned n_errors;

    bool needs_no_password; /* Redis accepts clients without a password. */
    bool has_tls;
    bool has_password_hashes; /* The ACL commands contain password hashes. */
    /* The line of an enabled `nopass` user other than `default`, or NULL. */
    const struct redis_conf_line *nopass_user;
};

/* Reads the config file at `path`. Errors are printed and counted in c->n_errors. */
void convert_read_config(struct config_conversion *c, const char *path);
/* Translates the users, `requirepass` and `rename-command`, and sets c->needs_no_password. */
void convert_users(struct config_conversion *c);
/* Translates the addresses and TLS, and sets c->has_tls. Needs c->needs_no_password. */
void convert_network(struct config_conversion *c);
/* Translates all other directives. Needs c->has_tls. */
void convert_settings(struct config_conversion *c);

/* Returns argument `i` of a line as a C string. */
static inline const char *conf_line_arg(const struct redis_conf_line *line, uint32_t i)
{
    return (const char *)line->args[i].at;
}

/* Returns whether a later line has the same name. */
bool conf_line_is_overridden(const struct redis_conf_line *line);
/* Returns the first line of the directive `name` or an alias after the line `after`, or
 * from the start if `after` is NULL. Returns NULL if there is no such line. */
struct redis_conf_line *convert_next_line(const struct config_conversion *c,
                                          const struct redis_conf_line *after, const char *name);
/* Returns the last line of the directive `name`, which is the line that Redis uses. Returns NULL if
 * there is no such line. Reports an error and returns NULL unless the line has exactly one
 * argument. */
struct redis_conf_line *convert_find_line(struct config_conversion *c, const char *name);
/* Returns the value of a yes-or-no directive, or `fallback` if it is absent. */
bool convert_get_bool(struct config_conversion *c, const char *name, bool fallback);
/* Returns the value of a directive from 0 to `max`, or `fallback` if it is absent. */
int64_t convert_get_number(struct config_conversion *c, const char *name, int64_t max,
                           int64_t fallback);
/* Marks all lines of the directive `name` as translated. */
void convert_mark_translated(struct config_conversion *c, const char *name);
/* Writes `path` as Redis resolves it, for the directive in `line`. */
void convert_path(struct config_conversion *c, const struct redis_conf_line *line, const char *path,
                  char out[CONFIG_PATH_MAX + 1]);

/* Appends a setting, with a comment that names the lines of `directives`, a list of names separated
 * by spaces. Marks these directives as translated. If the server would refuse the value, reports an
 * error instead. */
void convert_add_setting(struct config_conversion *c, const char *directives, const char *name,
                         const char *value);
/* Adds a warning about a difference in behavior. `line` may be NULL. */
PRINTF_LIKE(3, 4)
void convert_warn(struct config_conversion *c, const struct redis_conf_line *line,
                  const char *format, ...);
/* Prints and counts an error, after which nothing is translated. `line` may be NULL. */
PRINTF_LIKE(3, 4)
void convert_fail(struct config_conversion *c, const struct redis_conf_line *line,
                  const char *format, ...);
/* Appends `text` with a '?' for each control character. */
void convert_append_printable(struct buf *out, const char *text);
