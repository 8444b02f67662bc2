/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the types that users see, and finds the type of a tree part. */
#include "data/type.h"

const enum item_type user_types[] = {ITEM_STRING, ITEM_HASH,   ITEM_LIST, ITEM_SET,
                                     ITEM_ZSET,   ITEM_STREAM, ITEM_JSON};
static_assert(sizeof user_types / sizeof *user_types == USER_TYPES,
              "list each type that TYPE reports");

enum item_type item_type_of_part(uint8_t part)
{
    if (part >= PART_BATCH) return ITEM_NONE;
    for (enum item_type type = ITEM_HASH; item_is_tree_type(type); type++)
        if ((data_type_of(type)->tree.parts & PART_BIT(part)) != 0) return type;
    return ITEM_NONE;
}
