/* SPDX-License-Identifier: Apache-2.0 */
/* The ACL categories, such as @read and @dangerous. A command's categories follow from
 * its row in the command table. Every command that Redis has is in the same categories as
 * in Redis 7.2. */
#pragma once

#include "data/command.h"

enum acl_category {
#define CATEGORY(id, name, group, feature_level) CATEGORY_##id,
#include "data/category.def"
#undef CATEGORY
    CATEGORY_END,
};

/* Returns the name of a category with its "@", such as "@read". */
const char *category_name(enum acl_category category);
/* Returns the cluster feature level that an ACL rule with this category needs, or 0. */
uint32_t category_feature_level(enum acl_category category);
/* Returns the cluster feature level that all commands of the command's group need, or 0. */
uint32_t command_group_feature_level(const struct command *c);
/* Returns the category with this name, which has no "@" and may be in any case. Returns
 * CATEGORY_END if there is none. */
enum acl_category category_find(struct bytes name);
/* Returns the categories of a command as a bit set: bit n stands for category n. */
uint32_t command_categories(const struct command *c);
/* Returns the categories whose rule "-@category" denies the command. These are more than
 * command_categories() for sennit's own administrative commands: "+@write" must not grant
 * MIRROR APPLY to an application, but "-@write" must deny that command. */
uint32_t command_denying_categories(const struct command *c);

/* Returns whether the command is sennit's own, and not one that Redis defines. */
static inline bool command_is_sennit_only(const struct command *c)
{
    return c->since[0] == 's';
}

/* Returns whether the command belongs to the category. */
static inline bool command_in_category(const struct command *c, enum acl_category category)
{
    return (command_categories(c) >> category & 1) != 0;
}
