/* SPDX-License-Identifier: Apache-2.0 */
/* Examines the paths and options of replicated JSON commands. See json_commands.h. */
#include "migrate/apply/json_commands.h"

#include "data/json/path/path.h"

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

bool json_command_needs_copy(const struct command *c, const struct bytes *args, uint32_t n_args,
                             struct mem *mem)
{
    /* The path follows the key. JSON.MSET has several groups of a key, a path and a value. */
    const uint32_t step = c->id == COMMAND_JSON_MSET ? 3 : n_args;

    if (c->id == COMMAND_JSON_STRAPPEND && n_args == 3) return false; /* It has no path. */
    /* An option other than NX and XX, such as FPHA, can change the stored value. */
    if (c->id == COMMAND_JSON_SET && n_args > 5) return true;
    /* A patch of null either removes the matched value or sets it to null. */
    if (c->id == COMMAND_JSON_MERGE && memchr(args[3].at, '{', args[3].len) == NULL) return true;
    for (uint32_t i = 2; i < n_args; i += step)
        if (!is_plain_path(c, args[i], mem)) return true;
    return false;
}
