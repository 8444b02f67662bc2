/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the data that Redis modules store in RDB files. sennit decodes JSON documents
 * (data/json/rdb/rdb.h). It can only name the data of other modules, and skip it.
 *
 *   value     the ID of the module's type, then fields; the value of a key of kind 7
 *   auxiliary the same after opcode 247; state outside of keys, such as search indexes
 *   metadata  after opcode 243, a count, then for each item a u32 and fields; belongs to the
 *             next key, which can have any type
 *   fields    pairs of a tag and a number or string, and then the tag 0
 *
 * An ID holds the type's name, with six bits per character, and then a version in ten bits. */
#pragma once

#include "base/buf.h"

enum { RDB_MODULE_NAME_SIZE = 9 + 1, RDB_MODULE_VERSION_MASK = 1023, RDB_MODULE_TAG_STRING = 5 };

#define RDB_JSON_TYPE_NAME "ReJSON-RL"
#define RDB_JSON_PART_TYPE_NAME "sennit-js"

struct rdb_decoder;

/* Returns the ID of a type, whose name has nine characters. */
uint64_t rdb_module_id(const char *name, uint32_t version);
/* Returns whether an ID is that of a JSON document, in any version. */
bool rdb_module_id_is_json(uint64_t id);
/* Returns whether the value of a module that starts at `value` is a JSON document. */
bool rdb_module_value_is_json(struct cursor value);

/* Each of these functions reads one field, and fails if the field has another tag. */
MUST_USE bool rdb_read_module_integer(struct rdb_decoder *r, uint64_t *out);
MUST_USE bool rdb_read_module_double(struct rdb_decoder *r, double *out);
MUST_USE bool rdb_read_module_string(struct rdb_decoder *r, struct buf *scratch, struct bytes *out);
MUST_USE bool rdb_read_module_end(struct rdb_decoder *r);

/* Reads the ID of a module's type, and stores the type's name. */
MUST_USE bool rdb_read_module_name(struct rdb_decoder *r, char name[RDB_MODULE_NAME_SIZE]);
/* Skips one field. Sets *is_end if it was the tag that ends the fields. */
MUST_USE bool rdb_skip_module_field(struct rdb_decoder *r, bool *is_end);
/* Returns whether a DUMP payload holds a module's value that sennit cannot store, and if so stores
 * the type's name. */
bool rdb_payload_module_type(struct bytes payload, char name[RDB_MODULE_NAME_SIZE]);
