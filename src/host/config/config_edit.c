/* SPDX-License-Identifier: Apache-2.0 */
/* Edits the text of a config file. See config_edit.h. */
#include "host/config/config_edit.h"

#include <string.h>

#include "base/hash.h"
#include "host/config/config_parse.h"
#include "host/config/text_file.h"

static void put_range(struct buf *out, const uint8_t *from, const uint8_t *to)
{
    if (to > from) buf_put(out, from, (size_t)(to - from));
}

static const uint8_t *end_of(struct bytes b)
{
    return b.at + b.len;
}

/* Returns the file's first line ending, or LF if the file has none. */
static const char *line_ending(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.at[i] == '\n') break;
        if (text.at[i] == '\r') return i + 1 < text.len && text.at[i + 1] == '\n' ? "\r\n" : "\r";
    }
    return "\n";
}

/* Returns the last line that sets `setting`, or with `commented` the last such line that
 * is commented out. The result's pointer is NULL if there is no such line. */
static struct bytes find_line(struct bytes text, const struct setting *setting, bool commented)
{
    struct bytes line, found = {NULL, 0};
    struct config_line parts;

    while (plain_line(&text, &line)) {
        struct bytes rest = plain_trim(line);
        if (rest.len == 0 || (rest.at[0] == '#') != commented) continue;
        if (commented) rest = (struct bytes){rest.at + 1, rest.len - 1};
        if (config_split_line(rest, &parts) && parts.setting == setting) found = line;
    }
    return found;
}

/* Returns the part of a line's value that precedes any comment, without whitespace. A '#'
 * may also be part of the value, so the comment starts at the first one whose removal
 * leaves the value unchanged. */
static struct bytes value_span(const struct config_line *line)
{
    const uint64_t hash = config_line_hash(line);
    struct config_line cut = *line;

    for (cut.value.len = 0; cut.value.len < line->value.len; cut.value.len++)
        if (line->value.at[cut.value.len] == '#' && config_line_hash(&cut) == hash) break;
    const struct bytes span = plain_trim(cut.value);
    return span.len > 0 ? span : (struct bytes){line->value.at, 0};
}

/* Appends a value, in quotes if the parser would not read it back otherwise. */
static void put_value(struct buf *out, const char *text)
{
    const struct bytes value = bytes_of_str(text);
    uint8_t parsed[CONFIG_LINE_MAX];
    size_t len = 0;

    check(value.len <= sizeof parsed);
    if (value.len > 0 && plain_value(value, parsed, &len) == NULL &&
        bytes_equal(value, (struct bytes){parsed, len})) {
        buf_put(out, value.at, value.len);
        return;
    }
    buf_put_u8(out, '"');
    for (size_t i = 0; i < value.len; i++) {
        if (value.at[i] == '"' || value.at[i] == '\\') buf_put_u8(out, '\\');
        buf_put_u8(out, value.at[i]);
    }
    buf_put_u8(out, '"');
}

static void replace_value(struct bytes text, const struct config_line *line,
                          const struct config_change *change, struct buf *out)
{
    const struct bytes old = value_span(line);
    const bool touches_comment = end_of(old) < end_of(line->value) && *end_of(old) == '#';

    put_range(out, text.at, old.at);
    if (old.len == 0) buf_put_u8(out, ' ');
    put_value(out, change->value);
    if (touches_comment) buf_put_u8(out, ' ');
    put_range(out, end_of(old), end_of(text));
}

/* Appends a line ending, the setting's new line, and the text from `rest` on. */
static void insert_line(struct bytes text, const uint8_t *rest, const struct config_change *change,
                        struct buf *out)
{
    buf_putf(out, "%s%s = ", line_ending(text), settings[change->id].name);
    put_value(out, change->value);
    put_range(out, rest, end_of(text));
}

static void append_line(struct bytes text, const struct config_change *change, struct buf *out)
{
    const uint8_t last = text.len > 0 ? text.at[text.len - 1] : '\n';

    put_range(out, text.at, end_of(text));
    buf_putf(out, "%s%s = ", last == '\n' || last == '\r' ? "" : line_ending(text),
             settings[change->id].name);
    put_value(out, change->value);
    buf_putf(out, "%s", line_ending(text));
}

bool config_edit(struct bytes text, const struct config_change *change, struct buf *out)
{
    const struct setting *setting = &settings[change->id];
    const struct bytes line = find_line(text, setting, false);
    struct config_line parts;

    if (line.at == NULL) {
        const struct bytes sample = find_line(text, setting, true);
        if (sample.at == NULL) {
            append_line(text, change, out);
        } else {
            put_range(out, text.at, end_of(sample));
            insert_line(text, end_of(sample), change, out);
        }
        return false;
    }
    check(config_split_line(line, &parts));
    const uint64_t hash = config_line_hash(&parts);
    if (hash == hash64(bytes_of_str(change->value))) {
        put_range(out, text.at, end_of(text));
        return false;
    }
    if (hash == change->known_hash) {
        replace_value(text, &parts, change, out);
        return false;
    }
    put_range(out, text.at, line.at);
    buf_putf(out, "# replaced by CONFIG REWRITE: ");
    put_range(out, line.at, end_of(line));
    insert_line(text, end_of(line), change, out);
    return true;
}
