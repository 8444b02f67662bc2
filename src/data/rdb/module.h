/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the end of the data that Redis modules store in RDB files. sennit has no modules, so it
 * can only name such data and skip it.
 *
 *   value     the ID of the module's type, then fields; the value of a key of kind 7
 *   auxiliary the same after opcode 247; state outside of keys, such as search indexes
 *   metadata  after opcode 243, a count, then for each item a u32 and fields; belongs to the
 *             next key, which can have any type
 *   fields    pairs of a tag and a number or string, and then the tag 0
 *
 * An ID holds the type's name, with six bits per character, and then a version in ten bits. */
#pragma once

#include "base/bytes.h"

enum { RDB_MODULE_NAME_SIZE = 9 + 1 };

struct rdb_decoder;

/* Reads the ID of a module's type, and stores the type's name. */
MUST_USE bool rdb_read_module_name(struct rdb_decoder *r, char name[RDB_MODULE_NAME_SIZE]);
/* Skips one field. Sets *is_end if it was the tag that ends the fields. */
MUST_USE bool rdb_skip_module_field(struct rdb_decoder *r, bool *is_end);
/* Returns whether a DUMP payload holds a value of a module, and if so stores the type's name. */
bool rdb_payload_module_type(struct bytes payload, char name[RDB_MODULE_NAME_SIZE]);
