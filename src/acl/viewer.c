/* SPDX-License-Identifier: Apache-2.0 */
/* Derives a viewer from the selectors of a user. See viewer.h. */
#include "acl/viewer.h"

#include "acl/selector.h"
#include "data/category.h"

/* For the commands of each data type, the command that returns a whole value. */
static const struct {
    enum acl_category category;
    enum command_id reader;
} readers[] = {
    {CATEGORY_STRING, COMMAND_GET},       {CATEGORY_BITMAP, COMMAND_GET},
    {CATEGORY_HYPERLOGLOG, COMMAND_GET},  {CATEGORY_HASH, COMMAND_HGETALL},
    {CATEGORY_LIST, COMMAND_LRANGE},      {CATEGORY_SET, COMMAND_SMEMBERS},
    {CATEGORY_SORTEDSET, COMMAND_ZRANGE}, {CATEGORY_GEO, COMMAND_ZRANGE},
    {CATEGORY_STREAM, COMMAND_XRANGE},    {CATEGORY_JSON, COMMAND_JSON_GET},
};
enum { N_READERS = sizeof readers / sizeof *readers };
#define ALL_TYPES UINT32_MAX

/* Returns whether the user may run `reader` on `key`, or on all keys if `key` is NULL. Unlike
 * acl_key_allowed(), this function ignores a rule for one first argument, such as "+get|name". */
static bool may_run_reader(const struct acl_user *user, enum command_id reader,
                           const struct bytes *key)
{
    for (uint32_t i = 0; i < user->n_selectors; i++) {
        const struct acl_selector *s = &user->selectors[i];
        if (s->grants[reader] != 0 && s->denied_databases == 0 &&
            (key != NULL ? pattern_set_matches(&s->keys, *key, ACL_READ)
                         : pattern_set_matches_all(&s->keys, ACL_READ)))
            return true;
    }
    return false;
}

/* Returns the level for `key`, or for all keys if `key` is NULL. `types` is a set of categories. */
static enum viewer_level level_for_key(const struct acl_user *user, const struct command *via,
                                       const struct bytes *key, uint32_t types)
{
    if (key != NULL ? !acl_key_allowed(user, ACL_ALL_DATABASES, via, *key, ACL_READ)
                    : !acl_all_keys_allowed(user, via, ACL_READ))
        return SEES_NOTHING;
    for (size_t i = 0; i < N_READERS; i++)
        if ((types >> readers[i].category & 1) != 0 &&
            !may_run_reader(user, readers[i].reader, key))
            return SEES_NAMES;
    return SEES_VALUES;
}

/* Returns the categories of the data types whose values can be among the command's arguments. */
static uint32_t types_of_command(const struct command *command)
{
    const uint32_t categories = command_categories(command);

    for (size_t i = 0; i < N_READERS; i++)
        if ((categories >> readers[i].category & 1) != 0) return categories;
    return ALL_TYPES;
}

struct viewer acl_viewer(const struct acl_user *user, const struct command *via)
{
    return (struct viewer){level_for_key(user, via, NULL, ALL_TYPES)};
}

struct viewer acl_viewer_of_command(const struct acl_user *user, const struct command *via,
                                    const struct bytes *args, uint32_t n_args)
{
    const struct command *container, *command = command_find(args, n_args, &container);
    struct viewer viewer = acl_viewer(user, via);

    /* The arguments of TXRESULT contain another command, whose keys are not checked here. */
    if (viewer.level == SEES_VALUES || command == NULL || !command_arity_ok(command, n_args) ||
        command_uses_undeclared_keys(command) || command->id == COMMAND_TXRESULT)
        return viewer;
    const uint32_t types = types_of_command(command);
    uint32_t at = command_next_key(command, 0, args, n_args);

    if (at != 0) viewer.level = SEES_VALUES;
    for (; at != 0 && viewer.level != SEES_NOTHING;
         at = command_next_key(command, at, args, n_args)) {
        const enum viewer_level level = level_for_key(user, via, &args[at], types);
        if (level < viewer.level) viewer.level = level;
    }
    return viewer;
}
