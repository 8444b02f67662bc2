/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a redis.conf, the files that it includes and its ACL file.
 *
 * As in Redis, arguments are quoted like those of an inline command, and only a whole line
 * can be a comment. `dir` takes effect immediately, so it applies to later includes. The
 * arguments in an ACL file are separated by spaces and have no quotes. */
#include <ctype.h>
#include <errno.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/migrate/convert_state.h"
#include "host/config/text_file.h"
#include "host/os/allocation.h"
#include "resp/parse.h"

enum {
    DEPTH_MAX = 16,
    FILES_MAX = 1000,
    LINES_MAX = 10000,   /* Without comments and empty lines. */
    BYTES_MAX = 8 << 20, /* Of all files together. */
    NAME_BYTES_MAX = 100,
};

/* The position of the reader in one file. */
struct place {
    const char *file;
    unsigned number, depth;
    bool is_acl_file;
};

static void read_file(struct conversion *c, struct place at, const struct redis_line *named_in);

static const char *copy_text(char **next, struct bytes text)
{
    char *copy = *next;

    if (text.len > 0) memcpy(copy, text.at, text.len);
    copy[text.len] = 0;
    *next += text.len + 1;
    return copy;
}

static struct redis_line *add_line(struct conversion *c, const struct place *at,
                                   const struct bytes *words, uint32_t n)
{
    const size_t head = sizeof(struct redis_line) + n * sizeof *words;
    size_t size = head + strlen(at->file) + 1;

    for (uint32_t i = 0; i < n; i++)
        size += words[i].len + 1;
    struct redis_line *line = malloc(size);
    exit_unless_allocated(line);
    char *next = (char *)line + head, *name = next;
    *line = (struct redis_line){
        .directive = redis_directive_find(words[0]), .number = at->number, .n = n - 1};
    line->name = copy_text(&next, words[0]);
    for (; *name != 0; name++)
        *name = (char)tolower((unsigned char)*name);
    line->file = copy_text(&next, bytes_of_str(at->file));
    for (uint32_t i = 1; i < n; i++)
        line->args[i - 1] = (struct bytes){(const uint8_t *)copy_text(&next, words[i]),
                                           words[i].len};
    *c->last = line;
    c->last = &line->next;
    return line;
}

static void read_include(struct conversion *c, const struct place *at, struct redis_line *line)
{
    char pattern[CONFIG_PATH_MAX + 1];
    struct place inner = {.file = pattern, .depth = at->depth + 1};
    glob_t found;

    line->is_translated = true;
    if (inner.depth > DEPTH_MAX) {
        convert_fail(c, line,
                     "files are nested too deeply: at most %d levels; check whether a "
                     "file includes itself",
                     DEPTH_MAX);
        return;
    }
    convert_path(c, line, line_text(line, 0), pattern);
    if (strpbrk(line_text(line, 0), "*?[") == NULL) {
        read_file(c, inner, line);
        return;
    }
    /* NOLINTNEXTLINE(concurrency-mt-unsafe): this command has one thread. */
    if (glob(pattern, 0, NULL, &found) != 0)
        convert_warn(c, line, "no readable file matches %s", pattern);
    for (size_t i = 0; i < found.gl_pathc && c->errors == 0; i++) {
        inner.file = found.gl_pathv[i];
        read_file(c, inner, line);
    }
    globfree(&found);
}

static bool is_name(struct bytes word)
{
    for (size_t i = 0; i < word.len; i++)
        if (!isalnum(word.at[i]) && word.at[i] != '-' && word.at[i] != '_' && word.at[i] != '.')
            return false;
    return word.len > 0 && word.len <= NAME_BYTES_MAX;
}

static void take_words(struct conversion *c, const struct place *at, const struct bytes *words,
                       uint32_t n)
{
    const struct redis_line here = {.file = at->file, .number = at->number, .name = ""};
    char directory[CONFIG_PATH_MAX + 1];

    /* A single unknown word is not quoted in a warning, because it may be a password. */
    if (!is_name(words[0]) || (n == 1 && redis_directive_find(words[0]) == NULL) ||
        (n > 2 && bytes_equal(words[1], BYTES_OF("=")))) {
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
    struct redis_line *line = add_line(c, at, words, n);
    const bool includes = strcmp(line->name, "include") == 0;
    if (!includes && strcmp(line->name, "dir") != 0) return;
    if (line->n != 1) {
        convert_fail(c, line, "expected one path; put quotes around a path with spaces");
    } else if (includes) {
        read_include(c, at, line);
    } else {
        convert_path(c, line, line_text(line, 0), directory);
        memcpy(c->directory, directory, sizeof directory);
    }
}

static void read_line(struct conversion *c, const struct place *at, struct bytes text)
{
    const struct redis_line here = {.file = at->file, .number = at->number, .name = ""};
    const struct resp_limits limits = {.args_max = BYTES_MAX, .inline_max = BYTES_MAX};
    struct buf command = buf_new(c->mem);
    struct resp_parser parser;
    struct resp_parsed parsed;

    /* The space keeps a line that starts with '*' from being read as RESP. */
    buf_put_u8(&command, ' ');
    buf_put(&command, text.at, text.len);
    buf_put_u8(&command, '\n');
    resp_parser_init(&parser, c->mem);
    const enum resp_result result = resp_parse(&parser, &limits, buf_bytes(&command), &parsed);
    if (result == RESP_COMMAND)
        take_words(c, at, parsed.args, parsed.n_args);
    else if (result != RESP_EMPTY)
        convert_fail(c, &here, "unbalanced quotes; a space must follow a closing quote");
    resp_parser_free(&parser);
    buf_free(&command);
}

static void read_acl_line(struct conversion *c, const struct place *at, struct bytes text)
{
    struct bytes *words = calloc(text.len, sizeof *words);
    uint32_t n = 0;

    exit_unless_allocated(words);
    for (size_t start = 0, end = 0; end <= text.len; end++) {
        if (end < text.len && text.at[end] != ' ' && text.at[end] != '\t') continue;
        if (end > start) words[n++] = (struct bytes){text.at + start, end - start};
        start = end + 1;
    }
    take_words(c, at, words, n);
    free(words);
}

/* Appends the decoded text of a file to `out`. Returns NULL, or an error message. */
static const char *load_text(struct conversion *c, const char *path, struct buf *out)
{
    enum { STEP_BYTES = 64 << 10 };
    struct buf raw = buf_new(c->mem);
    const char *why = NULL;
    FILE *f = fopen(path, "rbe");

    if (f == NULL) return strerror(errno);
    while (why == NULL && !feof(f)) {
        buf_reserve(&raw, STEP_BYTES);
        raw.len += fread(raw.at + raw.len, 1, STEP_BYTES, f);
        if (ferror(f)) why = strerror(errno);
        if (c->bytes_read + raw.len > BYTES_MAX)
            why = "the config files are too large: at most 8 MB in total";
    }
    fclose(f);
    c->bytes_read += raw.len;
    buf_reserve(out, TEXT_DECODED_BYTES_MAX(raw.len) + 1);
    if (why == NULL) why = text_file_decode(buf_bytes(&raw), out->at, &out->len);
    buf_free(&raw);
    return why;
}

static void read_file(struct conversion *c, struct place at, const struct redis_line *named_in)
{
    struct buf content = buf_new(c->mem);
    const char *why = ++c->files_read > FILES_MAX ? "too many files: at most 1000"
                                                  : load_text(c, at.file, &content);
    struct bytes text = buf_bytes(&content), line;

    if (why != NULL) convert_fail(c, named_in, "cannot read %s: %s", at.file, why);
    while (c->errors == 0 && text_next_line(&text, &line)) {
        at.number++;
        line = text_trim(line);
        if (line.len == 0 || line.at[0] == '#') continue;
        (at.is_acl_file ? read_acl_line : read_line)(c, &at, line);
    }
    buf_free(&content);
}

void convert_read(struct conversion *c, const char *path)
{
    char acl_path[CONFIG_PATH_MAX + 1];

    read_file(c, (struct place){.file = path}, NULL);
    const struct redis_line *acl = convert_find(c, "aclfile");
    if (acl == NULL || acl->args[0].len == 0 || c->errors > 0) return;
    if (convert_next(c, NULL, "user") != NULL) {
        convert_fail(c, acl, "Redis refuses an ACL file together with `user` lines");
        return;
    }
    convert_mark(c, "aclfile");
    convert_path(c, acl, line_text(acl, 0), acl_path);
    read_file(c, (struct place){.file = acl_path, .is_acl_file = true}, acl);
}
