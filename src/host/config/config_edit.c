/* SPDX-License-Identifier: Apache-2.0 */
/* Edits the text of a config file. See config_edit.h. */
#include "host/config/config_edit.h"

#include "base/hash.h"
#include "host/config/config_parse.h"
#include "host/config/text_file.h"

static void append_range(struct buf *out, const uint8_t *from, const uint8_t *to)
{
    if (to > from) buf_put(out, from, (size_t)(to - from));
}

static const uint8_t *bytes_end_pointer(struct bytes b)
{
    return b.at + b.len;
}

/* Returns the file's first line ending, or LF if the file has none. */
static const char *detect_line_ending(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.at[i] == '\n') break;
        if (text.at[i] == '\r') return i + 1 < text.len && text.at[i + 1] == '\n' ? "\r\n" : "\r";
    }
    return "\n";
}

/* Returns the last line that sets `setting`, or with `commented` the last such line that
 * is commented out. The result's pointer is NULL if there is no such line. */
static struct bytes find_setting_line(struct bytes text, const struct setting *setting,
                                      bool commented)
{
    struct bytes line, found = {NULL, 0};
    struct config_line parts;

    while (text_next_line(&text, &line)) {
        struct bytes rest = text_trim(line);
        if (rest.len == 0 || (rest.at[0] == '#') != commented) continue;
        if (commented) rest = (struct bytes){rest.at + 1, rest.len - 1};
        if (config_split_line(rest, &parts) && parts.setting == setting) found = line;
    }
    return found;
}

/* Returns a line's value without any trailing comment and surrounding whitespace. A '#' may also be
 * part of the value, so the comment starts at the first '#' at which the line can be cut without
 * changing the parsed value. */
static struct bytes value_without_comment(const struct config_line *line)
{
    const uint64_t hash = config_line_value_hash(line);
    struct config_line cut = *line;

    for (cut.value.len = 0; cut.value.len < line->value.len; cut.value.len++)
        if (line->value.at[cut.value.len] == '#' && config_line_value_hash(&cut) == hash) break;
    const struct bytes span = text_trim(cut.value);
    return span.len > 0 ? span : (struct bytes){line->value.at, 0};
}

/* Appends a value, in quotes if the parser would not read it back otherwise. */
static void append_config_value(struct buf *out, const char *text)
{
    const struct bytes value = bytes_of_str(text);
    uint8_t parsed[CONFIG_LINE_MAX];
    size_t len = 0;

    check(value.len <= sizeof parsed);
    if (value.len > 0 && text_parse_value(value, parsed, &len) == NULL &&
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
    const struct bytes old = value_without_comment(line);
    const bool touches_comment = bytes_end_pointer(old) < bytes_end_pointer(line->value) &&
                                 *bytes_end_pointer(old) == '#';

    append_range(out, text.at, old.at);
    if (old.len == 0) buf_put_u8(out, ' ');
    append_config_value(out, change->value);
    if (touches_comment) buf_put_u8(out, ' ');
    append_range(out, bytes_end_pointer(old), bytes_end_pointer(text));
}

/* Appends a line ending, the setting's new line, and the text from `rest` on. */
static void insert_setting_line(struct bytes text, const uint8_t *rest,
                                const struct config_change *change, struct buf *out)
{
    buf_putf(out, "%s%s = ", detect_line_ending(text), settings[change->id].name);
    append_config_value(out, change->value);
    append_range(out, rest, bytes_end_pointer(text));
}

static void append_setting_line(struct bytes text, const struct config_change *change,
                                struct buf *out)
{
    const uint8_t last = text.len > 0 ? text.at[text.len - 1] : '\n';

    append_range(out, text.at, bytes_end_pointer(text));
    buf_putf(out, "%s%s = ", last == '\n' || last == '\r' ? "" : detect_line_ending(text),
             settings[change->id].name);
    append_config_value(out, change->value);
    buf_putf(out, "%s", detect_line_ending(text));
}

bool config_edit_setting(struct bytes text, const struct config_change *change, struct buf *out)
{
    const struct setting *setting = &settings[change->id];
    const struct bytes line = find_setting_line(text, setting, false);
    struct config_line parts;

    if (line.at == NULL) {
        const struct bytes sample = find_setting_line(text, setting, true);
        if (sample.at == NULL) {
            append_setting_line(text, change, out);
        } else {
            append_range(out, text.at, bytes_end_pointer(sample));
            insert_setting_line(text, bytes_end_pointer(sample), change, out);
        }
        return false;
    }
    check(config_split_line(line, &parts));
    const uint64_t hash = config_line_value_hash(&parts);
    if (hash == hash64(bytes_of_str(change->value))) {
        append_range(out, text.at, bytes_end_pointer(text));
        return false;
    }
    if (hash == change->known_hash) {
        replace_value(text, &parts, change, out);
        return false;
    }
    append_range(out, text.at, line.at);
    buf_putf(out, "# replaced by CONFIG REWRITE: ");
    append_range(out, line.at, bytes_end_pointer(line));
    insert_setting_line(text, bytes_end_pointer(line), change, out);
    return true;
}
