/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the config file and the secret files from disk. See config_load.h. */
#include "host/config/config_load.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "host/config/text_file.h"
#include "host/os/allocation.h"

/* Buffer size for reading a password or cluster secret file. The longest secret fits even
 * in UTF-16 and with a line ending. */
enum { SECRET_FILE_MAX = 2 * CONFIG_SECRET_MAX + 16 };

PRINTF_LIKE(2, 3)
static bool refuse(struct config_error *why, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(why->text, sizeof why->text, format, args);
    va_end(args);
    return false;
}

/* Reads a whole file of at most `room` bytes. Returns false and sets errno on failure,
 * which is EFBIG for a longer file. */
static bool read_whole(const char *path, uint8_t *into, size_t room, size_t *len)
{
    FILE *f = fopen(path, "rbe");
    if (f == NULL) return false;

    *len = fread(into, 1, room, f);
    const bool failed = ferror(f) != 0;
    const int error = failed ? errno : EFBIG;
    const bool longer = !failed && *len == room && fgetc(f) != EOF;
    fclose(f);
    errno = error;
    return !failed && !longer;
}

static bool load_file(struct config *c, struct config_error *why)
{
    char path[CONFIG_PATH_MAX + 1];
    uint8_t *raw = malloc(CONFIG_FILE_MAX), *text = malloc(PLAIN_ROOM(CONFIG_FILE_MAX));
    const char *wrong = NULL;
    size_t len = 0;

    exit_unless_allocated(raw);
    exit_unless_allocated(text);
    memcpy(path, c->config_file, sizeof path);
    bool good = read_whole(path, raw, CONFIG_FILE_MAX, &len);
    if (!good) wrong = strerror(errno);
    if (good) wrong = plain_decode((struct bytes){raw, len}, text, &len);
    if (wrong == NULL)
        good = config_parse_text(c, (struct bytes){text, len}, path, why);
    else
        good = refuse(why, "--config: cannot read %.800s: %s", path, wrong);
    free(raw);
    free(text);
    return good;
}

/* The flags are parsed twice: first to find --config, and again so that they override the
 * file. */
bool config_load(struct config *c, int n, const char *const *args,
                 struct config_error *why)
{
    config_default(c);
    if (!config_parse_args(c, n, args, why)) return false;
    if (c->config_file[0] != 0) {
        char path[CONFIG_PATH_MAX + 1];
        memcpy(path, c->config_file, sizeof path);
        config_default(c);
        memcpy(c->config_file, path, sizeof path);
        if (!load_file(c, why)) return false;
        if (!config_parse_args(c, n, args, why)) return false;
    }
    if (gethostname(c->machine, sizeof c->machine - 1) != 0) c->machine[0] = 0;
    return config_finish(c, why);
}

/* Returns the first line of a secret file. A text file is decoded first. A binary secret
 * is used unchanged, up to its first LF or CR LF. */
static struct bytes first_line(struct bytes raw, uint8_t *text)
{
    struct bytes whole = {text, 0}, line = {text, 0};

    if (plain_decode(raw, text, &whole.len) == NULL && plain_is_text(whole))
        return plain_line(&whole, &line) ? line : whole;
    const uint8_t *end = raw.len > 0 ? memchr(raw.at, '\n', raw.len) : NULL;
    if (end != NULL) raw.len = (size_t)(end - raw.at);
    if (raw.len > 0 && raw.at[raw.len - 1] == '\r') raw.len--;
    return raw;
}

bool secret_load(const char *path, struct secret *out, struct config_error *why)
{
    uint8_t raw[SECRET_FILE_MAX], text[PLAIN_ROOM(SECRET_FILE_MAX)];
    size_t len = 0;

    if (!read_whole(path, raw, sizeof raw, &len))
        return refuse(why, "cannot read %.800s: %s", path, strerror(errno));
    const struct bytes line = first_line((struct bytes){raw, len}, text);
    if (line.len == 0 || line.len > CONFIG_SECRET_MAX)
        return refuse(why, "%.800s: the first line must have 1 to %d bytes", path,
                      CONFIG_SECRET_MAX);
    memcpy(out->at, line.at, line.len);
    out->len = line.len;
    return true;
}

bool secret_looks_mistyped(const struct secret *s)
{
    const uint8_t first = s->at[0], last = s->at[s->len - 1];

    return first == '#' || first == ' ' || last == ' ' ||
           (s->len > 1 && first == last && (first == '"' || first == '\''));
}
