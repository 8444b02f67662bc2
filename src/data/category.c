/* SPDX-License-Identifier: Apache-2.0 */
/* Derives a command's ACL categories from its flags and group. See category.h. */
#include "data/category.h"

#define IN(name) (UINT32_C(1) << CATEGORY_##name)

static const struct {
    const char *name, *group;
    uint32_t feature_level;
} categories[CATEGORY_END] = {
#define CATEGORY(id, name, group, feature_level) {name, group, feature_level},
#include "data/category.def"
#undef CATEGORY
};

/* The commands whose categories differ from what their flags and group say. */
static const struct {
    uint32_t added, removed;
} exceptions[COMMAND_END] = {
    /* These follow Redis. The commands that a script calls are checked separately. */
    [COMMAND_EVAL] = {.removed = IN(WRITE)},
    [COMMAND_EVALSHA] = {.removed = IN(WRITE)},
    [COMMAND_FCALL] = {.removed = IN(WRITE)},
    [COMMAND_EVAL_RO] = {.removed = IN(READ)},
    [COMMAND_EVALSHA_RO] = {.removed = IN(READ)},
    [COMMAND_FCALL_RO] = {.removed = IN(READ)},
    [COMMAND_SORT] = {IN(SET) | IN(SORTEDSET) | IN(LIST), IN(KEYSPACE)},
    [COMMAND_SORT_RO] = {IN(SET) | IN(SORTEDSET) | IN(LIST), IN(KEYSPACE)},
    [COMMAND_WAIT] = {IN(CONNECTION), IN(KEYSPACE)},
    [COMMAND_WAITAOF] = {IN(CONNECTION), IN(KEYSPACE)},
    [COMMAND_PUBSUB_HELP] = {.removed = IN(PUBSUB)},
    [COMMAND_DBSIZE] = {.added = IN(KEYSPACE)},
    [COMMAND_SWAPDB] = {.added = IN(KEYSPACE)},
    [COMMAND_FLUSHALL] = {.added = IN(KEYSPACE)},
    [COMMAND_FLUSHDB] = {.added = IN(KEYSPACE)},
    [COMMAND_COMMAND] = {.added = IN(CONNECTION)},
    [COMMAND_COMMAND_HELP] = {.added = IN(CONNECTION)},
    [COMMAND_COMMAND_COUNT] = {.added = IN(CONNECTION)},
    [COMMAND_COMMAND_LIST] = {.added = IN(CONNECTION)},
    [COMMAND_COMMAND_INFO] = {.added = IN(CONNECTION)},
    [COMMAND_COMMAND_DOCS] = {.added = IN(CONNECTION)},
    [COMMAND_COMMAND_GETKEYS] = {.added = IN(CONNECTION)},
    [COMMAND_COMMAND_GETKEYSANDFLAGS] = {.added = IN(CONNECTION)},
    [COMMAND_LASTSAVE] = {.added = IN(ADMIN)},

    /* These are sennit's own commands. Applications need none of those that are put in @admin here.
     * They do not use the flag CF_ADMIN, because that flag also hides a command from MONITOR. */
    [COMMAND_CONFLICTS] = {.added = IN(KEYSPACE)},
    [COMMAND_LOCK_ACQUIRE] = {.added = IN(BLOCKING)},
    [COMMAND_KEYSPACE_FLUSH] = {.added = IN(KEYSPACE) | IN(ADMIN)},
    /* The feed returns values of every type, so it has the categories of DUMP. */
    [COMMAND_KEYSPACE_FEED] = {.added = IN(READ) | IN(KEYSPACE)},
    [COMMAND_KEYSPACE_LIST] = {.added = IN(ADMIN)},
    [COMMAND_KEYSPACE_INFO] = {.added = IN(ADMIN)},
    [COMMAND_KEYSPACE_HEALTH] = {.added = IN(ADMIN)},
    [COMMAND_KEYSPACE_CHECK] = {.added = IN(ADMIN)},
    [COMMAND_KEYSPACE_DIGEST] = {.added = IN(ADMIN)},
    [COMMAND_SHARD_LIST] = {.added = IN(ADMIN)},
    [COMMAND_SERVER_LIST] = {.added = IN(ADMIN)},
    [COMMAND_TXDUMP] = {.added = IN(ADMIN)},
    [COMMAND_TXSIZE] = {.added = IN(ADMIN)},
    [COMMAND_TXFILTER] = {.added = IN(ADMIN)},
    [COMMAND_TXRESULT] = {.added = IN(ADMIN)},
};

const char *category_name(enum acl_category category)
{
    check(category < CATEGORY_END);
    return categories[category].name;
}

uint32_t category_feature_level(enum acl_category category)
{
    check(category < CATEGORY_END);
    return categories[category].feature_level;
}

uint32_t command_group_feature_level(const struct command *c)
{
    for (uint32_t i = 0; i < CATEGORY_END; i++)
        if (categories[i].feature_level != 0 && strcmp(categories[i].group, c->group) == 0)
            return categories[i].feature_level;
    return 0;
}

enum acl_category category_find(struct bytes name)
{
    uint32_t i = 0;

    while (i < CATEGORY_END && !bytes_equal_nocase(name, categories[i].name + 1))
        i++;
    return (enum acl_category)i;
}

uint32_t command_denying_categories(const struct command *c)
{
    uint32_t set = (c->flags & CF_FAST) ? IN(FAST) : IN(SLOW);

    if (c->flags & CF_CONTAINER) return set;
    for (uint32_t i = 0; i < CATEGORY_END; i++) {
        const char *group = categories[i].group;
        if (group != NULL && group[0] == c->group[0] && strcmp(group, c->group) == 0)
            set |= UINT32_C(1) << i;
    }
    if (c->flags & CF_READ) set |= IN(READ);
    if (c->flags & CF_WRITE) set |= IN(WRITE);
    if (c->flags & CF_ADMIN) set |= IN(ADMIN);
    if (c->flags & CF_BLOCKING) set |= IN(BLOCKING);
    set = (set | exceptions[c->id].added) & ~exceptions[c->id].removed;
    if ((c->flags & CF_DANGEROUS) || (set & IN(ADMIN))) set |= IN(DANGEROUS);
    return set;
}

uint32_t command_categories(const struct command *c)
{
    const uint32_t set = command_denying_categories(c);

    /* KEYSPACE FLUSH is the FLUSHDB of a keyspace, and needs write access to its keys. */
    if (!command_is_sennit_only(c) || (set & IN(ADMIN)) == 0 || c->id == COMMAND_KEYSPACE_FLUSH)
        return set;
    return set & (IN(ADMIN) | IN(DANGEROUS) | IN(SLOW));
}
