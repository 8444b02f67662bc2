/* SPDX-License-Identifier: Apache-2.0 */
/* Finds and parses the connection profile. See profile.h. */
#include "cli/profile.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/address_list.h"
#include "host/config/config_hint.h"
#include "host/config/config_parse.h"
#include "host/config/text_file.h"
#include "libclient/report.h"

enum { PROFILE_FILE_MAX = 64 << 10 };

static const char *const field_names[PROFILE_FIELDS] = {"server",
                                                        "user",
                                                        "password-file",
                                                        "tls",
                                                        "cacert",
                                                        "cert",
                                                        "key",
                                                        "sni",
                                                        "backup-to",
                                                        "backup-key-file",
                                                        "backup-credentials-file"};

static bool is_path_field(enum profile_field field)
{
    return field == PROFILE_PASSWORD_FILE || field == PROFILE_CACERT || field == PROFILE_CERT ||
           field == PROFILE_KEY || field == PROFILE_BACKUP_KEY_FILE ||
           field == PROFILE_BACKUP_CREDENTIALS_FILE;
}

/* ---- finding the file ---- */

bool profile_locate(const char *flag, char path[PATH_MAX])
{
    const char *named = flag != NULL ? flag : getenv_trimmed("SENNIT_PROFILE");
    const char *config_home = getenv_trimmed("XDG_CONFIG_HOME"), *home = getenv_trimmed("HOME");

    if (named != NULL) {
        snprintf(path, PATH_MAX, "%s", named);
        return strcmp(named, PROFILE_NONE) != 0;
    }
    /* The XDG specification says to ignore a relative path. */
    if (config_home != NULL && config_home[0] == '/')
        snprintf(path, PATH_MAX, "%s/sennit/profile", config_home);
    else if (home != NULL)
        snprintf(path, PATH_MAX, "%s/.config/sennit/profile", home);
    else
        return false;
    /* A dangling link counts as a profile, so that reading it reports the problem. */
    return faccessat(AT_FDCWD, path, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
}

static void find_directory(const char *path, char dir[PATH_MAX])
{
    char file[PATH_MAX];

    if (realpath(path, file) == NULL) snprintf(file, sizeof file, "%s", path);
    snprintf(dir, PATH_MAX, "%s", dirname(file));
}

/* ---- parsing ---- */

static int report_field(const struct profile *p, enum profile_field field, const char *problem)
{
    return usage_error("%s:%u: %s: %s", p->path, p->lines[field], field_names[field], problem);
}

/* Reports a line without a known name. The error quotes only the first word, and only if that word
 * looks like a name, because the line could contain a password. */
static int report_invalid_line(const struct profile *p, struct bytes line, unsigned number)
{
    struct config_line parsed;
    char name[32];

    if (!config_split_line(line, &parsed) || parsed.name.len == 0 ||
        parsed.name.len >= sizeof name || text_trim(parsed.value).len == 0)
        return usage_error("%s:%u: a line must be `name = value`, or a # comment", p->path, number);
    snprintf(name, sizeof name, "%.*s", BYTES_ARGS(parsed.name));
    name[strcspn(name, " \t")] = 0;
    const char *similar = strcmp(name, "password") == 0
                              ? field_names[PROFILE_PASSWORD_FILE]
                              : config_find_similar_name(name, field_names, PROFILE_FIELDS);
    if (similar != NULL)
        return usage_error("%s:%u: unknown name '%s' (did you mean %s?)", p->path, number, name,
                           similar);
    return usage_error("%s:%u: unknown name '%s'; a profile may set server, user, password-file, "
                       "tls, cacert, cert, key, sni, backup-to, backup-key-file and "
                       "backup-credentials-file",
                       p->path, number, name);
}

/* Stores a value. A relative path starts at the profile's directory, and "~/" at $HOME. */
static int store_value(struct profile *p, enum profile_field field, struct bytes value)
{
    if (value.len == 0) return report_field(p, field, "the value is empty; remove the line");
    if (!text_is_printable(value))
        return report_field(p, field, "the value must be UTF-8 without control characters");
    const bool is_path = is_path_field(field) ||
                         (field == PROFILE_SERVER && address_is_socket_path(value)) ||
                         (field == PROFILE_BACKUP_TO && !bytes_start_with(value, "s3://"));
    const bool is_relative = is_path && value.at[0] != '/';
    const char *dir = is_relative ? p->dir : "";
    if (is_path && bytes_start_with(value, "~/")) {
        dir = getenv_trimmed("HOME");
        if (dir == NULL)
            return report_field(p, field, "~/ needs the variable HOME; write the full path");
        value = (struct bytes){value.at + 2, value.len - 2};
    }
    const int len = snprintf(p->values[field], PATH_MAX, "%s%s%.*s", dir, is_relative ? "/" : "",
                             BYTES_ARGS(value));
    return len < PATH_MAX ? 0 : report_field(p, field, "the value is too long: at most 4095 bytes");
}

static int parse_line(struct profile *p, struct bytes text, unsigned number)
{
    uint8_t value[CONFIG_LINE_MAX];
    struct config_line line;
    enum profile_field field = 0;
    size_t len;

    if (text.len > CONFIG_LINE_MAX)
        return usage_error("%s:%u: the line is too long: at most %d bytes", p->path, number,
                           CONFIG_LINE_MAX);
    if (!config_split_line(text, &line)) return report_invalid_line(p, text, number);
    while (field < PROFILE_FIELDS && !bytes_equal_nocase(line.name, field_names[field]))
        field++;
    if (field == PROFILE_FIELDS) return report_invalid_line(p, text, number);
    if (p->lines[field] != 0)
        return usage_error("%s:%u: %s is also set on line %u; %s", p->path, number,
                           field_names[field], p->lines[field],
                           field == PROFILE_SERVER ? "list all addresses on one line, with commas"
                                                   : "remove one of the lines");
    p->lines[field] = number;
    const char *problem = text_parse_value(line.value, value, &len);
    return problem != NULL ? report_field(p, field, problem)
                           : store_value(p, field, (struct bytes){value, len});
}

static const char *value_or_null(const struct profile *p, enum profile_field field)
{
    return p->lines[field] != 0 ? p->values[field] : NULL;
}

/* Fills p->login from the stored values. `tls = no` overrides the other TLS lines, as SENNIT_TLS=no
 * overrides the other TLS variables. */
static int interpret_login(struct profile *p)
{
    const struct bytes tls = bytes_of_str(p->values[PROFILE_TLS]);

    p->login.user = value_or_null(p, PROFILE_USER);
    p->login.password_file = value_or_null(p, PROFILE_PASSWORD_FILE);
    if (bytes_equal_nocase(tls, "no")) return 0;
    if (tls.len > 0 && !bytes_equal_nocase(tls, "yes"))
        return report_field(p, PROFILE_TLS, "the value must be yes or no");
    p->login.tls = tls.len > 0;
    p->login.cacert = value_or_null(p, PROFILE_CACERT);
    p->login.cert = value_or_null(p, PROFILE_CERT);
    p->login.key = value_or_null(p, PROFILE_KEY);
    p->login.sni = value_or_null(p, PROFILE_SNI);
    if (p->login.key != NULL && p->login.cert == NULL)
        return report_field(p, PROFILE_KEY, "a key needs a certificate; add `cert = FILE`");
    if (p->login.sni != NULL && !credentials_is_valid_sni(p->login.sni))
        return report_field(p, PROFILE_SNI, "the value must be a host name");
    return 0;
}

static int interpret_servers(struct profile *p)
{
    const char *text = value_or_null(p, PROFILE_SERVER);
    const char *problem = address_list_parse(&p->servers, text != NULL ? text : DEFAULT_ADDRESS);

    return problem == NULL ? 0 : report_field(p, PROFILE_SERVER, problem);
}

int profile_read(const char *path, struct profile *p)
{
    static uint8_t raw[PROFILE_FILE_MAX], decoded[TEXT_DECODED_BYTES_MAX(PROFILE_FILE_MAX)];
    struct bytes text = {decoded, 0}, line;
    size_t len = 0;

    memset(p, 0, sizeof *p);
    snprintf(p->path, sizeof p->path, "%s", path);
    find_directory(path, p->dir);
    const char *problem = config_read_file(path, raw, sizeof raw, &len)
                              ? text_file_decode((struct bytes){raw, len}, decoded, &text.len)
                              : strerror(errno);
    if (problem != NULL)
        return usage_error("cannot read the profile %s: %s; `--profile none` ignores the profile",
                           path, problem);
    for (unsigned number = 1; text_next_line(&text, &line); number++) {
        line = text_trim(line);
        if (line.len > 0 && line.at[0] != '#' && parse_line(p, line, number) != 0) return 2;
    }
    return interpret_login(p) != 0 ? 2 : interpret_servers(p);
}

int profile_check_files(const struct profile *p, const struct credential_options *used)
{
    for (enum profile_field field = 0; field < PROFILE_FIELDS; field++) {
        const char *file = p->values[field];
        const bool is_used = file == used->password_file || file == used->cacert ||
                             file == used->cert || file == used->key;
        if (is_used && access(file, R_OK) != 0)
            return usage_error("%s:%u: %s: cannot read %s: %s", p->path, p->lines[field],
                               field_names[field], file, strerror(errno));
    }
    return 0;
}

/* ---- the cluster of `sennit up` ---- */

static int open_directory(const char *path)
{
    char dir[PATH_MAX];

    find_directory(path, dir);
    return open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

void profile_mark_local_cluster(const char *path, uint16_t port)
{
    struct flock lock = {.l_type = F_RDLCK, .l_start = port, .l_len = 1};
    const int fd = open_directory(path); /* Stays open, because closing releases the lock. */

    if (fd >= 0 && fcntl(fd, F_OFD_SETLK, &lock) != 0) close(fd);
}

uint16_t profile_find_local_cluster(const char *path)
{
    struct flock lock = {.l_type = F_WRLCK, .l_start = 1, .l_len = UINT16_MAX};
    const int fd = open_directory(path);

    if (fd < 0) return 0;
    const bool is_locked = fcntl(fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
    close(fd);
    return is_locked && lock.l_len == 1 ? (uint16_t)lock.l_start : 0;
}
