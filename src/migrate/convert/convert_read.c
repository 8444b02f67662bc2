/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a redis.conf, the files that it includes and its ACL file.
 *
 * As in Redis, arguments are quoted like those of an inline command, and only a whole line
 * can be a comment. `dir` takes effect immediately, so it applies to later includes. The
 * arguments in an ACL file are separated by spaces and have no quotes. */
#include <ctype.h>
#include <errno.h>
#include <glob.h>
#include <stdlib.h>

#include "host/config/text_file.h"
#include "host/os/allocation.h"
#include "host/os/file_io.h"
#include "migrate/convert/convert_state.h"
#include "resp/parse.h"

enum {
    INCLUDE_DEPTH_MAX = 16,
    FILES_MAX = 1000,
    LINES_MAX = 10000,   /* Without comments and empty lines. */
    BYTES_MAX = 8 << 20, /* Of all files together. */
    NAME_BYTES_MAX = 100,
};

/* The position of the reader in one file. */
struct conf_position {
    const char *file;
    unsigned line_number, depth;
    bool is_acl_file;
};

static void read_conf_file(struct config_conversion *c, struct conf_position at,
                           const struct redis_conf_line *include_line);

static const char *copy_text(char **next, struct bytes text)
{
    char *copy = *next;

    if (text.len > 0) memcpy(copy, text.at, text.len);
    copy[text.len] = 0;
    *next += text.len + 1;
    return copy;
}

static struct redis_conf_line *add_line(struct config_conversion *c, const struct conf_position *at,
                                        const struct bytes *words, uint32_t n)
{
    const size_t head = sizeof(struct redis_conf_line) + n * sizeof *words;
    size_t size = head + strlen(at->file) + 1;

    for (uint32_t i = 0; i < n; i++)
        size += words[i].len + 1;
    struct redis_conf_line *line = malloc_or_exit(size);
    char *next = (char *)line + head, *name = next;
    *line = (struct redis_conf_line){.directive = redis_directive_find(words[0]),
                                     .line_number = at->line_number,
                                     .n_args = n - 1};
    line->name = copy_text(&next, words[0]);
    for (; *name != 0; name++)
        *name = (char)tolower((unsigned char)*name);
    line->file = copy_text(&next, bytes_of_str(at->file));
    for (uint32_t i = 1; i < n; i++)
        line->args[i - 1] = (struct bytes){(const uint8_t *)copy_text(&next, words[i]),
                                           words[i].len};
    *c->tail = line;
    c->tail = &line->next;
    return line;
}

static void read_include(struct config_conversion *c, const struct conf_position *at,
                         struct redis_conf_line *line)
{
    char pattern[CONFIG_PATH_MAX + 1];
    struct conf_position inner = {.file = pattern, .depth = at->depth + 1};
    glob_t found;

    line->is_translated = true;
    if (inner.depth > INCLUDE_DEPTH_MAX) {
        convert_fail(c, line,
                     "files are nested too deeply: at most %d levels; check whether a "
                     "file includes itself",
                     INCLUDE_DEPTH_MAX);
        return;
    }
    convert_path(c, line, conf_line_arg(line, 0), pattern);
    if (strpbrk(conf_line_arg(line, 0), "*?[") == NULL) {
        read_conf_file(c, inner, line);
        return;
    }
    /* NOLINTNEXTLINE(concurrency-mt-unsafe): this command has one thread. */
    if (glob(pattern, 0, NULL, &found) != 0)
        convert_warn(c, line, "no readable file matches %s", pattern);
    for (size_t i = 0; i < found.gl_pathc && c->n_errors == 0; i++) {
        inner.file = found.gl_pathv[i];
        read_conf_file(c, inner, line);
    }
    globfree(&found);
}

static bool is_directive_name(struct bytes word)
{
    for (size_t i = 0; i < word.len; i++)
        if (!isalnum(word.at[i]) && word.at[i] != '-' && word.at[i] != '_' && word.at[i] != '.')
            return false;
    return word.len > 0 && word.len <= NAME_BYTES_MAX;
}

static void handle_directive(struct config_conversion *c, const struct conf_position *at,
                             const struct bytes *words, uint32_t n)
{
    const struct redis_conf_line here = {
        .file = at->file, .line_number = at->line_number, .name = ""};
    char directory[CONFIG_PATH_MAX + 1];

    /* A single unknown word is not quoted in a warning, because it may be a password. */
    if (!is_directive_name(words[0]) || (n == 1 && redis_directive_find(words[0]) == NULL) ||
        (n > 2 && bytes_equal_str(words[1], "="))) {
        convert_fail(c, &here, "a line of a Redis config file must be `name value`");
        return;
    }
    if (++c->lines_read > LINES_MAX) {
        convert_fail(c, &here, "too many directives: at most %d", LINES_MAX);
        return;
    }
    if (at->is_acl_file && !bytes_equal_nocase(words[0], "user")) {
        convert_fail(c, &here, "a line of an ACL file must begin with `user`");
        return;
    }
    struct redis_conf_line *line = add_line(c, at, words, n);
    const bool includes = strcmp(line->name, "include") == 0;
    if (!includes && strcmp(line->name, "dir") != 0) return;
    if (line->n_args != 1) {
        convert_fail(c, line, "expected one path; put quotes around a path with spaces");
    } else if (includes) {
        read_include(c, at, line);
    } else {
        convert_path(c, line, conf_line_arg(line, 0), directory);
        memcpy(c->directory, directory, sizeof directory);
    }
}

static void parse_conf_line(struct config_conversion *c, const struct conf_position *at,
                            struct bytes text)
{
    const struct redis_conf_line here = {
        .file = at->file, .line_number = at->line_number, .name = ""};
    const struct resp_limits limits = {.args_max = BYTES_MAX, .inline_max = BYTES_MAX};
    struct buf command = buf_new(c->mem);
    struct resp_parser parser;
    struct resp_parsed parsed;

    /* The space keeps a line that starts with '*' from being read as RESP. */
    buf_put_u8(&command, ' ');
    buf_put_line(&command, text);
    resp_parser_init(&parser, c->mem);
    const enum resp_result result = resp_parse(&parser, &limits, buf_bytes(&command), &parsed);
    if (result == RESP_COMMAND)
        handle_directive(c, at, parsed.args, parsed.n_args);
    else if (result != RESP_EMPTY)
        convert_fail(c, &here, "unbalanced quotes; a space must follow a closing quote");
    resp_parser_free(&parser);
    buf_free(&command);
}

static void parse_acl_line(struct config_conversion *c, const struct conf_position *at,
                           struct bytes text)
{
    struct bytes *words = calloc_or_exit(text.len, sizeof *words);
    uint32_t n = 0;

    for (size_t start = 0, end = 0; end <= text.len; end++) {
        if (end < text.len && text.at[end] != ' ' && text.at[end] != '\t') continue;
        if (end > start) words[n++] = (struct bytes){text.at + start, end - start};
        start = end + 1;
    }
    handle_directive(c, at, words, n);
    free(words);
}

/* Appends the decoded text of a file to `out`. Returns NULL, or an error message. */
static const char *load_file_text(struct config_conversion *c, const char *path, struct buf *out)
{
    struct buf raw = buf_new(c->mem);
    const int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0) return strerror(errno);
    const char *why = read_fully(fd, &raw, BYTES_MAX) ? NULL : strerror(errno);
    close(fd);
    c->bytes_read += raw.len;
    if (c->bytes_read > BYTES_MAX) why = "the config files are too large: at most 8 MB in total";
    buf_reserve(out, TEXT_DECODED_BYTES_MAX(raw.len) + 1);
    if (why == NULL) why = text_file_decode(buf_bytes(&raw), out->at, &out->len);
    buf_free(&raw);
    return why;
}

static void read_conf_file(struct config_conversion *c, struct conf_position at,
                           const struct redis_conf_line *include_line)
{
    struct buf content = buf_new(c->mem);
    const char *why = ++c->files_read > FILES_MAX ? "too many files: at most 1000"
                                                  : load_file_text(c, at.file, &content);
    struct bytes text = buf_bytes(&content), line;

    if (why != NULL) convert_fail(c, include_line, "cannot read %s: %s", at.file, why);
    while (c->n_errors == 0 && text_next_line(&text, &line)) {
        at.line_number++;
        line = text_trim(line);
        if (line.len == 0 || line.at[0] == '#') continue;
        (at.is_acl_file ? parse_acl_line : parse_conf_line)(c, &at, line);
    }
    buf_free(&content);
}

void convert_read_config(struct config_conversion *c, const char *path)
{
    char acl_path[CONFIG_PATH_MAX + 1];

    read_conf_file(c, (struct conf_position){.file = path}, NULL);
    const struct redis_conf_line *acl = convert_find_line(c, "aclfile");
    if (acl == NULL || acl->args[0].len == 0 || c->n_errors > 0) return;
    if (convert_next_line(c, NULL, "user") != NULL) {
        convert_fail(c, acl, "Redis refuses an ACL file together with `user` lines");
        return;
    }
    convert_mark_translated(c, "aclfile");
    convert_path(c, acl, conf_line_arg(acl, 0), acl_path);
    read_conf_file(c, (struct conf_position){.file = acl_path, .is_acl_file = true}, acl);
}
