/* SPDX-License-Identifier: Apache-2.0 */
/* Examines the paths and options of replicated JSON commands. See json_commands.h. */
#include "migrate/apply/json_commands.h"

#include "data/json/path/path.h"
#include "data/json/text/rounding.h"

bool is_json_command_name(struct bytes name)
{
    const size_t len = strlen("json.");

    return name.len > len && bytes_equal_nocase((struct bytes){name.at, len}, "json.");
}

static bool is_plain_path(const struct command *c, struct bytes text, struct mem *mem)
{
    struct json_path path;
    struct json_error error;

    if (!json_path_parse(&path, text, mem, &error)) return false;
    bool is_plain = path.is_static && memchr(text.at, '\\', text.len) == NULL;
    for (uint32_t i = 0; i < path.step_count; i++)
        is_plain &= json_path_step(&path, i)->is_name || json_path_step(&path, i)->index >= 0;
    /* Only newer releases of RedisJSON delete the key when the root loses its last child. */
    if (c->id == COMMAND_JSON_DEL || c->id == COMMAND_JSON_FORGET) is_plain &= path.step_count != 1;
    json_path_free(&path);
    return is_plain;
}

/* valkey-json reads the legacy path "$ref" as "$.ref", ends a path at a zero byte, and keeps a tab
 * in a name. It also treats '/' and '~' in the name of a new member as in a JSON Pointer. */
static bool is_same_path_in_valkey(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.at[i] < ' ' || text.at[i] == '/' || text.at[i] == '~') return false;
    return text.len < 2 || text.at[0] != '$' || text.at[1] == '.' || text.at[1] == '[';
}

/* Returns whether the arguments from `first` on, which are JSON texts, keep all their digits. */
static bool are_numbers_exact(const struct bytes *args, uint32_t first, uint32_t n_args,
                              struct mem *mem)
{
    for (uint32_t i = first; i < n_args; i++)
        if (json_text_has_rounded_number(args[i], mem)) return false;
    return true;
}

/* Returns whether a command with plain paths gives the same document in valkey-json. These do not:
 *
 *   CLEAR                 also empties strings, and sets booleans to false.
 *   NUMINCRBY, NUMMULTBY  store a double with 17 digits, and use doubles for some integers.
 *   STRAPPEND             cuts both strings at a zero character.
 *   MERGE                 is missing from the releases that were examined. */
static bool is_same_in_valkey(const struct command *c, const struct bytes *args, uint32_t n_args,
                              struct mem *mem)
{
    if (n_args > 2 && !is_same_path_in_valkey(args[2])) return false;
    switch ((int)c->id) {
    case COMMAND_JSON_DEL:
    case COMMAND_JSON_FORGET:
    case COMMAND_JSON_TOGGLE:
    case COMMAND_JSON_ARRPOP: return true;
    case COMMAND_JSON_SET:
    case COMMAND_JSON_ARRAPPEND:
    case COMMAND_JSON_ARRINSERT: return are_numbers_exact(args, 3, n_args, mem);
    /* A negative index does not count from the end. */
    case COMMAND_JSON_ARRTRIM:
        return !bytes_start_with(args[3], "-") && !bytes_start_with(args[4], "-");
    /* A write below the root is skipped if it fails. */
    case COMMAND_JSON_MSET:
        for (uint32_t i = 2; i + 1 < n_args; i += 3)
            if ((!bytes_equal_str(args[i], "$") && !bytes_equal_str(args[i], ".")) ||
                json_text_has_rounded_number(args[i + 1], mem))
                return false;
        return true;
    }
    return false;
}

bool json_command_needs_copy(const struct command *c, const struct bytes *args, uint32_t n_args,
                             bool has_redisjson, struct mem *mem)
{
    /* The path follows the key. JSON.MSET has several groups of a key, a path and a value. */
    const uint32_t step = c->id == COMMAND_JSON_MSET ? 3 : n_args;

    if (!has_redisjson && !is_same_in_valkey(c, args, n_args, mem)) return true;
    if (c->id == COMMAND_JSON_STRAPPEND && n_args == 3) return false; /* It has no path. */
    /* An option other than NX and XX, such as FPHA, can change the stored value. */
    if (c->id == COMMAND_JSON_SET && n_args > 5) return true;
    /* A patch of null either removes the matched value or sets it to null. */
    if (c->id == COMMAND_JSON_MERGE && memchr(args[3].at, '{', args[3].len) == NULL) return true;
    for (uint32_t i = 2; i < n_args; i += step)
        if (!is_plain_path(c, args[i], mem)) return true;
    return false;
}
