/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes `sennit config convert`. The input is a redis.conf. The bytes after a form feed are
 * the content of every included file and of the ACL file. The output must be a config file
 * that the server can parse, or must be empty after an error. */
#include <stdlib.h>

#include "host/config/config_parse.h"
#include "memory_file.h"
#include "migrate/convert/convert_state.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap defines these names. */
void __real_convert_path(struct config_conversion *c, const struct redis_conf_line *line,
                         const char *path, char out[CONFIG_PATH_MAX + 1]);
void __wrap_convert_path(struct config_conversion *c, const struct redis_conf_line *line,
                         const char *path, char out[CONFIG_PATH_MAX + 1]);

static struct memory_file second_file;

/* Keeps the conversion from reading any file of this machine. */
void __wrap_convert_path(struct config_conversion *c, const struct redis_conf_line *line,
                         const char *path, char out[CONFIG_PATH_MAX + 1])
{
    __real_convert_path(c, line, path, out);
    if (strcmp(line->name, "include") == 0 || strcmp(line->name, "aclfile") == 0)
        memcpy(out, second_file.path, sizeof second_file.path);
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* Returns the exit code, and sets *text to the output, which the caller frees. */
static int run_conversion(const char *path, char **text, size_t *len)
{
    FILE *const real_stdout = stdout, *const real_stderr = stderr;
    FILE *const warnings = fopen("/dev/null", "we");

    stdout = open_memstream(text, len);
    stderr = warnings;
    check(stdout != NULL && stderr != NULL);
    const int code = config_convert_main(path, &(struct convert_options){.password_file = NULL});
    fclose(stdout);
    fclose(stderr);
    stdout = real_stdout;
    stderr = real_stderr;
    return code;
}

static void check_config_file(struct bytes text)
{
    static struct config config;
    static struct config_problems problems;

    problems.n_listed = problems.n_errors = problems.n_warnings = 0;
    config_init_defaults(&config);
    config_parse_text(&config, text, &problems);
    if (problems.n_errors > 0) fprintf(stderr, "%s\n", problems.listed[0].text);
    check(problems.n_errors == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const uint8_t *separator = memchr(data, '\f', size);
    const size_t first = separator != NULL ? (size_t)(separator - data) : size;
    const size_t rest = separator != NULL ? size - first - 1 : 0;
    const struct memory_file file = memory_file_new((struct bytes){data, first});
    char *text;
    size_t len;

    second_file = memory_file_new((struct bytes){data + size - rest, rest});
    if (run_conversion(file.path, &text, &len) == 0)
        check_config_file((struct bytes){(const uint8_t *)text, len});
    else
        check(len == 0);
    free(text);
    close(file.fd);
    close(second_file.fd);
    return 0;
}
