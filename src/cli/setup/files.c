/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the files of `sennit cluster setup`. See files.h. */
#include "cli/setup/files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/config/config_load.h"
#include "host/config/config_parse.h"
#include "host/config/text_file.h"
#include "libclient/publish_file.h"

static bool fail_with_errno(struct setup *s, const char *action, const char *path)
{
    return config_error_set(&s->why, "cannot %s %.600s: %s", action, path, strerror(errno));
}

bool setup_file_exists(const char *folder, const char *name)
{
    char path[PATH_MAX];
    struct stat st;

    snprintf(path, sizeof path, "%s/%s", folder, name);
    return lstat(path, &st) == 0;
}

bool setup_make_folder(struct setup *s, const char *folder)
{
    return mkdir(folder, 0700) == 0 || errno == EEXIST || fail_with_errno(s, "create", folder);
}

bool setup_read_file(struct setup *s, const char *folder, const char *name, struct bytes *out)
{
    struct buf text = buf_new(s->mem);
    char path[PATH_MAX];

    snprintf(path, sizeof path, "%s/%s", folder, name);
    const char *problem = config_read_text_file(path, &text);
    *out = buf_bytes(&text);
    return problem == NULL || config_error_set(&s->why, "cannot read %.600s: %s", path, problem);
}

bool setup_write_file(struct setup *s, const char *folder, const char *name, struct bytes content,
                      mode_t mode)
{
    char path[PATH_MAX], temporary[PATH_MAX];

    snprintf(path, sizeof path, "%s/%s", folder, name);
    snprintf(temporary, sizeof temporary, "%s/.new-XXXXXX", folder);
    const int fd = mkostemp(temporary, O_CLOEXEC);
    if (fd < 0) return fail_with_errno(s, "write", path);
    const bool ok = (write_fully(fd, content) && fchmod(fd, mode) == 0 &&
                     publish_file(fd, (struct path_at){AT_FDCWD, temporary},
                                  (struct path_at){AT_FDCWD, path},
                                  PUBLISH_REPLACE) == PUBLISH_DONE) ||
                    fail_with_errno(s, "write", path);
    close(fd);
    if (!ok) unlink(temporary);
    return ok;
}

bool setup_write_random_secret(struct setup *s, const char *folder, const char *name,
                               char out[SECRET_DIGITS + 1])
{
    uint8_t random[SECRET_DIGITS / 2];
    struct buf line = buf_new(s->mem);

    if (RAND_priv_bytes(random, sizeof random) != 1)
        return config_error_set(&s->why, "OpenSSL has no secure random numbers");
    for (size_t i = 0; i < sizeof random; i++)
        snprintf(out + 2 * i, 3, "%02x", random[i]);
    buf_putf(&line, "%s\n", out);
    return setup_write_file(s, folder, name, buf_bytes(&line), MODE_PRIVATE);
}

bool setup_copy_file(struct setup *s, const char *from, const char *to, const char *name)
{
    const char *suffix = strrchr(name, '.');
    const mode_t mode = suffix != NULL && strcmp(suffix, ".crt") == 0 ? MODE_PUBLIC : MODE_PRIVATE;
    struct bytes text;

    return setup_read_file(s, from, name, &text) && setup_write_file(s, to, name, text, mode);
}

bool setup_copy_authority(struct setup *s, const char *folder, const char *name)
{
    struct bytes text;

    return setup_read_file(s, "authority", "ca.crt", &text) &&
           setup_write_file(s, folder, name, text, MODE_PUBLIC);
}

/* ---- folders ---- */

bool setup_for_each_entry(struct setup *s, const char *folder,
                          bool (*visit)(struct setup *s, const char *folder, const char *name,
                                        void *context),
                          void *context)
{
    struct dirent **entries;
    const int n = scandir(folder, &entries, NULL, versionsort);
    bool ok = true;

    if (n < 0) return fail_with_errno(s, "read", folder);
    for (int i = 0; i < n; i++) {
        if (ok && entries[i]->d_name[0] != '.') ok = visit(s, folder, entries[i]->d_name, context);
        free(entries[i]);
    }
    free(entries);
    return ok;
}

bool setup_publish_folder(struct setup *s, const char *temporary, const char *name,
                          bool is_complete)
{
    const int fd = is_complete ? open(temporary, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    const bool ok = fd >= 0 &&
                    publish_file(fd, (struct path_at){AT_FDCWD, temporary},
                                 (struct path_at){AT_FDCWD, name}, PUBLISH_REPLACE) == PUBLISH_DONE;

    if (is_complete && !ok) fail_with_errno(s, "create", name);
    if (fd >= 0) close(fd);
    if (!ok) remove_directory_tree(temporary);
    return ok;
}

/* ---- text ---- */

void setup_find_setting(struct bytes text, const char *name, char *out, size_t out_bytes)
{
    uint8_t value[CONFIG_LINE_MAX];
    struct config_line parsed;
    struct bytes line;
    size_t len;

    out[0] = 0;
    while (text_next_line(&text, &line))
        if (line.len <= sizeof value && config_split_line(line, &parsed) &&
            bytes_equal_str(text_trim(parsed.name), name) &&
            text_parse_value(parsed.value, value, &len) == NULL)
            snprintf(out, out_bytes, "%.*s", (int)len, (const char *)value);
}

bool setup_text_has_line(struct bytes text, const char *wanted)
{
    for (struct bytes line; text_next_line(&text, &line);)
        if (bytes_equal_str(text_trim(line), wanted)) return true;
    return false;
}
