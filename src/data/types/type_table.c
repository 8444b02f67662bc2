/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the tables of the data types. The compiler reports any item type that is missing. */
#include "data/type.h"

extern const struct data_type string_type, chunked_string_type, hash_type, set_type, zset_type,
    list_type, stream_type, json_type;

const struct data_type *data_type_of(enum item_type type)
{
    static const struct data_type none = {.name = "none"};

    switch (type) {
    case ITEM_STRING: return &string_type;
    case ITEM_CHUNKED_STRING: return &chunked_string_type;
    case ITEM_HASH: return &hash_type;
    case ITEM_SET: return &set_type;
    case ITEM_ZSET: return &zset_type;
    case ITEM_LIST: return &list_type;
    case ITEM_STREAM: return &stream_type;
    case ITEM_JSON: return &json_type;
    case ITEM_NONE:
    case ITEM_TOMBSTONE:
    case ITEM_TYPE_END:
    case ITEM_PAGE:
    case ITEM_EXTERNAL_VALUE: break;
    }
    return &none;
}
