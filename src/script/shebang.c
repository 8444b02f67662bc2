/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the "#!" line of Lua scripts and libraries; see shebang.h. */
#include "script/shebang.h"

enum { SHOWN_MAX = 128 };

const char *script_flag_name(uint32_t bit)
{
    static const char *const names[SCRIPT_FLAGS_NAMED] = {"no-writes", "allow-oom", "allow-stale",
                                                          "no-cluster", "allow-cross-slot-keys"};

    return names[bit];
}

uint8_t script_flag_named(struct bytes name)
{
    for (uint32_t bit = 0; bit < SCRIPT_FLAGS_NAMED; bit++)
        if (bytes_equal_nocase(name, script_flag_name(bit))) return (uint8_t)(1U << bit);
    return 0;
}

static bool take_prefix(struct bytes *text, const char *prefix)
{
    const size_t len = strlen(prefix);

    if (text->len < len || !bytes_equal_nocase((struct bytes){text->at, len}, prefix)) return false;
    *text = (struct bytes){text->at + len, text->len - len};
    return true;
}

#define BLANKS " \t\r"

static struct bytes take_word(struct cursor *in, const char *separators)
{
    struct bytes word = {in->at, 0};

    for (; in->at < in->end && strchr(separators, *in->at) == NULL; in->at++)
        word.len++;
    while (in->at < in->end && strchr(separators, *in->at) != NULL)
        in->at++;
    return word;
}

static bool has_shebang(struct bytes text)
{
    return take_prefix(&text, "#!");
}

struct bytes shebang_skip(struct bytes text)
{
    const uint8_t *end = has_shebang(text) ? memchr(text.at, '\n', text.len) : NULL;

    return end == NULL ? text : (struct bytes){end, text.len - (size_t)(end - text.at)};
}

static bool refuse(struct buf *why, const char *text, struct bytes word)
{
    buf_putf(why, "%s%.*s", text, word.len < SHOWN_MAX ? (int)word.len : SHOWN_MAX,
             (const char *)word.at);
    return false;
}

#define NO_WORD BYTES_OF("")

bool shebang_of_script(struct bytes text, uint8_t *flags, struct buf *why)
{
    *flags = has_shebang(text) ? 0 : SCRIPT_UNDECLARED;
    if (*flags != 0) return true;

    struct cursor line = {text.at, shebang_skip(text).at};
    const struct bytes engine = take_word(&line, BLANKS);
    if (engine.len == 0) return refuse(why, "Invalid script shebang", NO_WORD);
    if (!bytes_equal(engine, BYTES_OF("#!lua")))
        return refuse(why, "Unexpected engine in script shebang: ", engine);
    while (cursor_left(&line) > 0) {
        struct bytes option = take_word(&line, BLANKS);
        if (!take_prefix(&option, "flags="))
            return refuse(why, "Unknown lua shebang option: ", option);
        for (struct cursor list = cursor_of(option); cursor_left(&list) > 0;) {
            const struct bytes name = take_word(&list, ",");
            const uint8_t flag = script_flag_named(name);
            if (flag == 0) return refuse(why, "Unexpected flag in script shebang: ", name);
            *flags |= flag;
        }
    }
    return true;
}

static struct bytes unquoted(struct bytes word)
{
    const bool quoted = word.len >= 2 && (word.at[0] == '"' || word.at[0] == '\'') &&
                        word.at[word.len - 1] == word.at[0];

    return quoted ? (struct bytes){word.at + 1, word.len - 2} : word;
}

bool shebang_of_library(struct bytes text, struct bytes *name, struct buf *why)
{
    if (!has_shebang(text)) return refuse(why, "Missing library metadata", NO_WORD);

    struct cursor line = {text.at, shebang_skip(text).at};
    struct bytes engine = take_word(&line, BLANKS);
    if (!take_prefix(&engine, "#!")) return refuse(why, "Invalid library metadata", NO_WORD);
    *name = (struct bytes){NULL, 0};
    while (cursor_left(&line) > 0) {
        struct bytes option = take_word(&line, BLANKS);
        if (!take_prefix(&option, "name="))
            return refuse(why, "Invalid metadata value given: ", option);
        if (name->at != NULL)
            return refuse(why, "Invalid metadata value, name argument was given multiple times",
                          NO_WORD);
        *name = unquoted(option);
    }
    if (name->at == NULL) return refuse(why, "Library name was not given", NO_WORD);
    if (bytes_equal_nocase(engine, "lua")) return true;
    refuse(why, "Engine '", engine);
    return refuse(why, "' not found", NO_WORD);
}
