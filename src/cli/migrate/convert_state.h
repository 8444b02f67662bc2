/* SPDX-License-Identifier: Apache-2.0 */
/* The state of one run of `sennit config convert`, and the steps of the run.
 *
 * convert_read() collects the lines of the file, of its includes and of its ACL file.
 * Each later step takes the lines that it translates, and appends settings, commands and
 * warnings. convert.c reports the remaining lines as unnecessary or unsupported.
 *
 * Messages never quote an argument that could be a password. */
#pragma once

#include "cli/migrate/convert.h"
#include "host/config/config.h"
#include "host/config/redis_directive.h"

/* One directive. Its strings are in the same allocation, and end with a zero byte. */
struct redis_line {
    struct redis_line *next;
    const struct redis_directive *directive; /* NULL if the name is unknown. */
    const char *file, *name;                 /* The name is in lower case. */
    unsigned number;
    bool is_translated;
    uint32_t n;
    struct bytes args[]; /* The `n` arguments after the name. */
};

struct conversion {
    const struct convert_options *options;
    struct mem *mem;
    struct redis_line *lines, **last; /* A list in the order in which Redis reads them. */
    size_t bytes_read, files_read, lines_read;
    /* Redis' working directory, to which paths are relative. Empty for our own. */
    char directory[CONFIG_PATH_MAX + 1];

    /* The parts of the output. Commands and warnings have one line each. */
    struct buf settings, keyspace_command, acl_commands, warnings;
    unsigned errors;

    bool is_open; /* Redis accepts clients without a password. */
    bool has_tls;
    bool has_hashes;                      /* The commands contain password hashes. */
    const struct redis_line *nopass_user; /* The line of some other such user, or NULL. */
};

/* Reads the config file at `path`. Errors are printed and counted in c->errors. */
void convert_read(struct conversion *c, const char *path);
/* Translates the users, `requirepass` and `rename-command`, and sets c->is_open. */
void convert_users(struct conversion *c);
/* Translates the addresses and TLS, and sets c->has_tls. Needs c->is_open. */
void convert_network(struct conversion *c);
/* Translates all other directives. Needs c->has_tls. */
void convert_settings(struct conversion *c);

/* Returns argument `i` of a line as a C string. */
static inline const char *line_text(const struct redis_line *line, uint32_t i)
{
    return (const char *)line->args[i].at;
}

/* Returns whether a later line has the same name. */
bool line_is_repeated(const struct redis_line *line);
/* Returns the first line of the directive `name` or an alias after the line `after`, or
 * from the start if `after` is NULL. Returns NULL if there is no such line. */
struct redis_line *convert_next(const struct conversion *c, const struct redis_line *after,
                                const char *name);
/* Returns the line of the directive `name` that counts, which is the last. Returns NULL
 * if there is no such line, or after an error if it has not exactly one argument. */
struct redis_line *convert_find(struct conversion *c, const char *name);
/* Returns the value of a yes-or-no directive, or `otherwise` if it is absent. */
bool convert_switch(struct conversion *c, const char *name, bool otherwise);
/* Returns the value of a directive from 0 to `most`, or `otherwise` if it is absent. */
int64_t convert_number(struct conversion *c, const char *name, int64_t most, int64_t otherwise);
/* Marks all lines of the directive `name` as translated. */
void convert_mark(struct conversion *c, const char *name);
/* Writes `path` as Redis resolves it, for the directive in `line`. */
void convert_path(struct conversion *c, const struct redis_line *line, const char *path,
                  char out[CONFIG_PATH_MAX + 1]);

/* Appends a setting, with a comment that names the lines of the directives in `from`,
 * which are separated by spaces. Marks these directives as translated. If the server
 * would refuse the value, reports an error instead. */
void convert_set(struct conversion *c, const char *from, const char *name, const char *value);
/* Adds a warning about a difference in behavior. `line` may be NULL. */
PRINTF_LIKE(3, 4)
void convert_warn(struct conversion *c, const struct redis_line *line, const char *format, ...);
/* Prints and counts an error, after which nothing is translated. `line` may be NULL. */
PRINTF_LIKE(3, 4)
void convert_fail(struct conversion *c, const struct redis_line *line, const char *format, ...);
/* Appends `text` with a '?' for each control character. */
void convert_put_printable(struct buf *out, const char *text);
