/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the config file and the secret files from disk. See config_load.h. */
#include "host/config/config_load.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/config/config_parse.h"
#include "host/config/text_file.h"
#include "host/os/allocation.h"

/* Buffer size for reading a password or cluster secret file. The longest secret fits even
 * in UTF-16 and with a line ending. */
enum { SECRET_FILE_MAX = 2 * CONFIG_SECRET_MAX + 16 };

bool config_read_file(const char *path, uint8_t *into, size_t capacity, size_t *len)
{
    FILE *f = fopen(path, "rbe");
    if (f == NULL) return false;

    *len = fread(into, 1, capacity, f);
    const bool failed = ferror(f) != 0;
    const int error = failed ? errno : EFBIG;
    const bool is_too_long = !failed && *len == capacity && fgetc(f) != EOF;
    fclose(f);
    errno = error;
    return !failed && !is_too_long;
}

const char *config_read_text_file(const char *path, struct buf *out)
{
    uint8_t *raw = malloc_or_exit(CONFIG_FILE_MAX);
    size_t len = 0;

    const char *problem = config_read_file(path, raw, CONFIG_FILE_MAX, &len) ? NULL
                                                                             : strerror(errno);
    if (problem == NULL) {
        buf_reserve(out, TEXT_DECODED_BYTES_MAX(len));
        problem = text_file_decode((struct bytes){raw, len}, out->at + out->len, &len);
    }
    if (problem == NULL) out->len += len;
    free(raw);
    return problem;
}

/* Applies the config file. Returns false if the file cannot be read. */
static bool load_config_file(struct config *c, struct config_problems *problems)
{
    uint8_t *raw = malloc_or_exit(CONFIG_FILE_MAX),
            *text = malloc_or_exit(TEXT_DECODED_BYTES_MAX(CONFIG_FILE_MAX));
    size_t len = 0;

    const char *problem = config_read_file(c->config_file, raw, CONFIG_FILE_MAX, &len)
                              ? text_file_decode((struct bytes){raw, len}, text, &len)
                              : strerror(errno);
    if (problem == NULL)
        config_parse_text(c, (struct bytes){text, len}, problems);
    else
        config_add_error(problems, "%s: cannot read %.600s: %s",
                         config_location(c, SETTING_CONFIG).at, c->config_file, problem);
    free(raw);
    free(text);
    return problem == NULL;
}

static void parse_env_and_flags(struct config *c, int n, const char *const *args,
                                struct config_problems *problems)
{
    config_parse_environment(c, (const char *const *)environ, problems);
    config_parse_args(c, n, args, problems);
}

/* Copies the config file's name from the environment or the flags to `c`. */
static void find_config_file(struct config *c, int n, const char *const *args)
{
    struct config_problems ignored = {0};
    struct config scratch;

    config_init_defaults(&scratch);
    parse_env_and_flags(&scratch, n, args, &ignored);
    memcpy(c->config_file, scratch.config_file, sizeof c->config_file);
    c->sources[SETTING_CONFIG] = scratch.sources[SETTING_CONFIG];
}

/* Sets the defaults that depend on the available memory. The read cache is limited even
 * if --memory is 0, to leave memory for the kernel's page cache. */
static void derive_memory_defaults(struct config *c, struct config_problems *problems)
{
    const struct memory_size *available = &c->available_memory;

    memory_size_detect("/proc/self", &c->available_memory);
    const uint64_t half = available->bytes / 2 >> 20 << 20;
    if (c->memory_bytes == CONFIG_MEMORY_HALF) c->memory_bytes = half;
    if (c->read_cache_bytes_max == CONFIG_MEMORY_HALF)
        c->read_cache_bytes_max = half > 0 ? half : server_limits_default().read_cache_bytes_max;

    if (available->limit_file[0] != 0 && c->memory_bytes >= available->bytes)
        config_add_warning(problems,
                           "%s is not below the limit of %llu MB in %.400s, so the kernel may "
                           "kill the server; lower the setting or raise that limit",
                           config_location(c, SETTING_MEMORY).at,
                           (unsigned long long)(available->bytes >> 20), available->limit_file);
}

void config_load(struct config *c, int n, const char *const *args, struct config_problems *problems)
{
    config_init_defaults(c);
    find_config_file(c, n, args);
    const bool is_complete = c->config_file[0] == 0 || load_config_file(c, problems);
    parse_env_and_flags(c, n, args, problems);
    if (gethostname(c->machine_name, sizeof c->machine_name - 1) != 0) c->machine_name[0] = 0;
    /* Without the file's settings, the remaining checks would report false errors. */
    if (is_complete) config_derive_and_validate(c, problems);
    derive_memory_defaults(c, problems);
}

bool config_load_changes(struct config *c, const bool may_change[SETTINGS],
                         struct config_error *why)
{
    char value[CONFIG_PATH_MAX + 1];
    struct config file;
    struct stat st;

    if (stat(c->config_file, &st) != 0 || !S_ISREG(st.st_mode)) return true;
    struct config_problems *problems = calloc_or_exit(1, sizeof *problems);
    config_init_defaults(&file);
    memcpy(file.config_file, c->config_file, sizeof file.config_file);
    (void)load_config_file(&file, problems);
    bool ok = config_has_no_error(problems, why);
    free(problems);
    for (enum setting_id id = 0; ok && id < SETTINGS; id++) {
        if (!may_change[id] || file.file_hashes[id] == c->file_hashes[id]) continue;
        c->file_hashes[id] = file.file_hashes[id];
        config_format_value_with_unit(&file, id, value, sizeof value);
        ok = config_set_value(c, id, file.sources[id], bytes_of_str(value), why);
    }
    return ok;
}

/* Returns the first line of a secret file. A text file is decoded first. A binary secret
 * is used unchanged, up to its first LF or CR LF. */
static struct bytes secret_first_line(struct bytes raw, uint8_t *text)
{
    struct bytes decoded = {text, 0}, line = {text, 0};

    if (text_file_decode(raw, text, &decoded.len) == NULL && text_is_printable(decoded))
        return text_next_line(&decoded, &line) ? line : decoded;
    const uint8_t *end = raw.len > 0 ? memchr(raw.at, '\n', raw.len) : NULL;
    if (end != NULL) raw.len = (size_t)(end - raw.at);
    if (raw.len > 0 && raw.at[raw.len - 1] == '\r') raw.len--;
    return raw;
}

bool secret_load(const char *path, struct secret *out, struct config_error *why)
{
    uint8_t raw[SECRET_FILE_MAX], text[TEXT_DECODED_BYTES_MAX(SECRET_FILE_MAX)];
    size_t len = 0;

    if (!config_read_file(path, raw, sizeof raw, &len))
        return config_error_set(why, "cannot read %.800s: %s", path, strerror(errno));
    const struct bytes line = secret_first_line((struct bytes){raw, len}, text);
    if (line.len == 0 || line.len > CONFIG_SECRET_MAX)
        return config_error_set(why, "%.800s: the first line must have 1 to %d bytes", path,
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
