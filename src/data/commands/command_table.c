/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the command table from command.def, and looks up commands by ID and by name. */
#include "data/command_hash.h"
#include "data/eval.h"

#define KEY_FIELDS(next_, first_, last_, step_)                                                    \
    .next_key = next_, .first_key = first_, .last_key = last_, .key_step = step_

static const struct command command_table[COMMAND_END] = {
#define COMMAND(id_, name_, arity_, keys_, eval_, flags_, group_, since_, complexity_,             \
                permission_, logged_, arguments_, summary_)                                        \
    [COMMAND_##id_] = {                                                                            \
        .id = COMMAND_##id_,                                                                       \
        .name = name_,                                                                             \
        .arity = arity_,                                                                           \
        KEY_FIELDS keys_,                                                                          \
        .eval = eval_,                                                                             \
        .flags = flags_,                                                                           \
        .permission = permission_,                                                                 \
        .logged = logged_,                                                                         \
        .group = group_,                                                                           \
        .since = since_,                                                                           \
        .complexity = complexity_,                                                                 \
        .arguments = arguments_,                                                                   \
        .summary = summary_,                                                                       \
    },
#include "data/commands/command.def"
#undef COMMAND
};

/* This generated file defines COMMAND_INDEX_SEED, COMMAND_INDEX_BITS and command_index[],
 * which maps the hash of a name to a command ID. */
#include "data/command_index.inc"

static_assert(COMMAND_END <= UINT16_MAX + 1, "a command id must fit in 16 bits");

const struct command *command_by_id(enum command_id id)
{
    check(id > COMMAND_NONE && id < COMMAND_END);
    return &command_table[id];
}

static const struct command *find_top_level_command(struct bytes name)
{
    if (name.len == 0 || name.len > COMMAND_NAME_MAX) return NULL;

    const uint32_t at = command_hash(name, COMMAND_INDEX_SEED, COMMAND_INDEX_BITS);
    const struct command *c = &command_table[command_index[at]];
    if (c->id == COMMAND_NONE || !bytes_equal_nocase(name, c->name)) return NULL;
    return c;
}

/* Returns the subcommand of `container` (such as CONFIG) with this name, or NULL. In the
 * command table, the subcommands directly follow their container. A linear search is
 * enough, because there are few and none is called often. */
static const struct command *find_subcommand(const struct command *container, struct bytes name)
{
    const size_t len = strlen(container->name);

    for (uint32_t i = container->id + 1u; i < COMMAND_END; i++) {
        const char *full = command_table[i].name;
        if (strncmp(full, container->name, len) != 0 || full[len] != '|') return NULL;
        if (bytes_equal_nocase(name, full + len + 1)) return &command_table[i];
    }
    return NULL;
}

const struct command *command_find(const struct bytes *args, uint32_t n_args,
                                   const struct command **container)
{
    *container = NULL;
    if (n_args == 0) return NULL;

    const struct command *c = find_top_level_command(args[0]);
    if (c == NULL) return NULL;
    if (LIKELY(!(c->flags & CF_CONTAINER) && c->id != COMMAND_COMMAND)) return c;
    if (n_args == 1 && !(c->flags & CF_CONTAINER)) return c;

    const struct command *sub = n_args > 1 ? find_subcommand(c, args[1]) : NULL;
    if (sub == NULL) *container = c;
    return sub;
}
