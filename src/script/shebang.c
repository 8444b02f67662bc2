/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the "#!" line of Lua scripts and libraries; see shebang.h. */
#include "script/shebang.h"

enum { QUOTED_WORD_MAX = 128 };

const char *script_flag_name(uint32_t bit)
{
    static const char *const names[SCRIPT_FLAGS_NAMED] = {"no-writes", "allow-oom", "allow-stale",
                                                          "no-cluster", "allow-cross-slot-keys"};

    return names[bit];
}

uint8_t script_flag_from_name(struct bytes name)
{
    for (uint32_t bit = 0; bit < SCRIPT_FLAGS_NAMED; bit++)
        if (bytes_equal_nocase(name, script_flag_name(bit))) return (uint8_t)(1U << bit);
    return 0;
}

static bool consume_prefix(struct bytes *text, const char *prefix)
{
    const size_t len = strlen(prefix);

    if (text->len < len || !bytes_equal_nocase((struct bytes){text->at, len}, prefix)) return false;
    *text = (struct bytes){text->at + len, text->len - len};
    return true;
}

#define BLANKS " \t\r"

static struct bytes consume_word(struct cursor *in, const char *separators)
{
    struct bytes word = {in->at, 0};

    for (; in->at < in->end && strchr(separators, *in->at) == NULL; in->at++)
        word.len++;
    while (in->at < in->end && strchr(separators, *in->at) != NULL)
        in->at++;
    return word;
}

struct bytes shebang_skip(struct bytes text)
{
    const uint8_t *end = bytes_start_with(text, "#!") ? memchr(text.at, '\n', text.len) : NULL;

    return end == NULL ? text : (struct bytes){end, text.len - (size_t)(end - text.at)};
}

static bool fail_with_error(struct buf *why, const char *text, struct bytes word)
{
    buf_putf(why, "%s%.*s", text, word.len < QUOTED_WORD_MAX ? (int)word.len : QUOTED_WORD_MAX,
             (const char *)word.at);
    return false;
}

#define NO_WORD BYTES_OF("")

bool shebang_parse_script_flags(struct bytes text, uint8_t *flags, struct buf *why)
{
    *flags = bytes_start_with(text, "#!") ? 0 : SCRIPT_NO_SHEBANG;
    if (*flags != 0) return true;

    struct cursor line = {text.at, shebang_skip(text).at};
    const struct bytes engine = consume_word(&line, BLANKS);
    if (engine.len == 0) return fail_with_error(why, "Invalid script shebang", NO_WORD);
    if (!bytes_equal(engine, BYTES_OF("#!lua")))
        return fail_with_error(why, "Unexpected engine in script shebang: ", engine);
    while (cursor_remaining(&line) > 0) {
        struct bytes option = consume_word(&line, BLANKS);
        if (!consume_prefix(&option, "flags="))
            return fail_with_error(why, "Unknown lua shebang option: ", option);
        for (struct cursor list = cursor_of(option); cursor_remaining(&list) > 0;) {
            const struct bytes name = consume_word(&list, ",");
            const uint8_t flag = script_flag_from_name(name);
            if (flag == 0) return fail_with_error(why, "Unexpected flag in script shebang: ", name);
            *flags |= flag;
        }
    }
    return true;
}

static struct bytes strip_quotes(struct bytes word)
{
    const bool quoted = word.len >= 2 && (word.at[0] == '"' || word.at[0] == '\'') &&
                        word.at[word.len - 1] == word.at[0];

    return quoted ? (struct bytes){word.at + 1, word.len - 2} : word;
}

bool shebang_parse_library_name(struct bytes text, struct bytes *name, struct buf *why)
{
    if (!bytes_start_with(text, "#!"))
        return fail_with_error(why, "Missing library metadata", NO_WORD);

    struct cursor line = {text.at, shebang_skip(text).at};
    struct bytes engine = consume_word(&line, BLANKS);
    if (!consume_prefix(&engine, "#!"))
        return fail_with_error(why, "Invalid library metadata", NO_WORD);
    *name = (struct bytes){NULL, 0};
    while (cursor_remaining(&line) > 0) {
        struct bytes option = consume_word(&line, BLANKS);
        if (!consume_prefix(&option, "name="))
            return fail_with_error(why, "Invalid metadata value given: ", option);
        if (name->at != NULL)
            return fail_with_error(
                why, "Invalid metadata value, name argument was given multiple times", NO_WORD);
        *name = strip_quotes(option);
    }
    if (name->at == NULL) return fail_with_error(why, "Library name was not given", NO_WORD);
    if (bytes_equal_nocase(engine, "lua")) return true;
    fail_with_error(why, "Engine '", engine);
    return fail_with_error(why, "' not found", NO_WORD);
}
