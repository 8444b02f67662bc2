/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the type bytes and opcodes of Redis' RDB format (rdb/dump.h). */
#pragma once

/* The first byte of a payload, or of a record in a file. The numbers are Redis' RDB types
 * and opcodes. */
enum rdb_kind {
    KIND_STRING = 0,
    KIND_LIST = 1,
    KIND_SET = 2,
    KIND_ZSET_TEXT = 3,
    KIND_HASH = 4,
    KIND_ZSET = 5,
    KIND_MODULE_PRE_GA = 6,
    KIND_MODULE = 7,
    KIND_HASH_ZIPMAP = 9,
    KIND_LIST_ZIPLIST = 10,
    KIND_SET_INTSET = 11,
    KIND_ZSET_ZIPLIST = 12,
    KIND_HASH_ZIPLIST = 13,
    KIND_LIST_QUICKLIST = 14,
    KIND_STREAM = 15,
    KIND_HASH_LISTPACK = 16,
    KIND_ZSET_LISTPACK = 17,
    KIND_LIST_QUICKLIST_2 = 18,
    KIND_STREAM_COUNTERS = 19,
    KIND_SET_LISTPACK = 20,
    KIND_STREAM_ACTIVE_TIME = 21,
    KIND_HASH_TTL_PRE_GA = 22, /* PRE_GA: written by the release candidates of Redis 7.4. */
    KIND_HASH_TTL_LISTPACK_PRE_GA = 23,
    KIND_HASH_TTL = 24,
    KIND_HASH_TTL_LISTPACK = 25,
    KIND_STREAM_IDMP = 26,
    KIND_STREAM_NACK = 27,
    KIND_ARRAY = 28,

    OPCODE_KEY_META = 243,
    OPCODE_SLOT_INFO = 244,
    OPCODE_FUNCTION = 245,
    OPCODE_FUNCTION_PRE_GA = 246,
    OPCODE_MODULE_AUX = 247,
    OPCODE_IDLE = 248,
    OPCODE_FREQUENCY = 249,
    OPCODE_AUX = 250,
    OPCODE_TABLE_SIZES = 251,
    OPCODE_EXPIRY_MS = 252,
    OPCODE_EXPIRY_S = 253,
    OPCODE_DATABASE = 254,
    OPCODE_END = 255,

    /* An offset that is added to a type byte to which Valkey and Redis give different meanings, to
     * identify Valkey's meaning. */
    KIND_VALKEY = 256,
    KIND_VALKEY_HASH_TTL = KIND_VALKEY + 22,
    OPCODE_SLOT_IMPORT = KIND_VALKEY + 243,
    /* Only for dump_put_footer(): a stream that Valkey must refuse (stream_dump.h). */
    KIND_STREAM_AMBIGUOUS = 512,
};
