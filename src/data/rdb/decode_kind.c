/* SPDX-License-Identifier: Apache-2.0 */
/* Knows the RDB versions, and the meaning of a type byte in each. Redis and Valkey share
 * the types up to 21 and the opcodes from 244. They give the numbers in between different
 * meanings. */
#include <inttypes.h>

#include "data/rdb/decoder.h"
#include "data/rdb/module.h"

enum {
    /* A new RDB version adds types and leaves the existing types unchanged. sennit therefore
     * accepts this many versions beyond the newest one it knows, and refuses only their unknown
     * types. */
    VERSIONS_AHEAD = 9,
};

#define REMEDY "delete such keys, then save again"

static uint32_t newest_known_version(uint32_t version)
{
    return version >= DUMP_VERSION_VALKEY ? DUMP_VERSION_VALKEY : DUMP_VERSION_REDIS;
}

bool rdb_is_version_supported(uint32_t version)
{
    return version <= newest_known_version(version) + VERSIONS_AHEAD;
}

enum rdb_kind rdb_kind_of_byte(uint8_t byte, uint32_t version)
{
    const bool is_shared = byte <= KIND_STREAM_ACTIVE_TIME || byte >= OPCODE_SLOT_INFO;

    return is_shared || version < DUMP_VERSION_VALKEY ? byte : KIND_VALKEY + byte;
}

enum item_type rdb_kind_to_item_type(enum rdb_kind kind)
{
    switch ((int)kind) {
    case KIND_STRING: return ITEM_STRING;
    case KIND_LIST:
    case KIND_LIST_ZIPLIST:
    case KIND_LIST_QUICKLIST:
    case KIND_LIST_QUICKLIST_2: return ITEM_LIST;
    case KIND_SET:
    case KIND_SET_INTSET:
    case KIND_SET_LISTPACK: return ITEM_SET;
    case KIND_ZSET:
    case KIND_ZSET_TEXT:
    case KIND_ZSET_ZIPLIST:
    case KIND_ZSET_LISTPACK: return ITEM_ZSET;
    case KIND_HASH:
    case KIND_HASH_ZIPMAP:
    case KIND_HASH_ZIPLIST:
    case KIND_HASH_LISTPACK: return ITEM_HASH;
    case KIND_STREAM:
    case KIND_STREAM_COUNTERS:
    case KIND_STREAM_ACTIVE_TIME:
    case KIND_STREAM_IDMP:
    case KIND_STREAM_NACK: return ITEM_STREAM;
    case KIND_MODULE: return ITEM_JSON;
    default: return rdb_kind_has_field_ttls(kind) ? ITEM_HASH : ITEM_NONE;
    }
}

static bool fail_module_value(struct rdb_decoder *r)
{
    struct rdb_decoder ahead = {.in = r->in};
    char name[RDB_MODULE_NAME_SIZE];

    if (!rdb_read_module_name(&ahead, name))
        return rdb_fail_corrupt(r, "the ID of a module is invalid");
    return rdb_fail_unsupported(
        r, "the module type '%s' is not supported, because sennit has no modules; " REMEDY, name);
}

/* Returns the name and remedy to report for an RDB type that Redis or Valkey defines but sennit
 * does not support. Returns NULL for any other type. */
static const char *unsupported_kind_message(enum rdb_kind kind)
{
    switch ((int)kind) {
    case KIND_ARRAY: return "the array type of Redis 8.8 is not supported; " REMEDY;
    case OPCODE_KEY_META:
        return "key metadata of a module is not supported, because sennit has no "
               "modules; " REMEDY;
    case OPCODE_SLOT_IMPORT:
        return "an unfinished slot migration of Valkey is not supported; finish or "
               "cancel the migration, then save again";
    case OPCODE_FUNCTION_PRE_GA:
        return "the function format of the Redis 7.0 release candidates is not "
               "supported; run FUNCTION FLUSH, then save again";
    default: return NULL;
    }
}

bool rdb_fail_unsupported_kind(struct rdb_decoder *r, enum rdb_kind kind, uint32_t version)
{
    const char *known = unsupported_kind_message(kind);

    if (kind == KIND_MODULE || kind == KIND_MODULE_PRE_GA) return fail_module_value(r);
    if (known != NULL) return rdb_fail_unsupported(r, "%s", known);
    return rdb_fail_unsupported(
        r, "unknown type %u in RDB version %" PRIu32 " of %s; %s", (unsigned)kind & 255, version,
        version >= DUMP_VERSION_VALKEY ? "Valkey" : "Redis",
        version > newest_known_version(version) ? "upgrade sennit, or " REMEDY
                                                : "the data is probably corrupt");
}
