/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the function libraries that a live import has loaded equal to those of the source, and
 * leaves sennit's own libraries alone.
 *
 * The record (provenance.h) is a newline and a list of names, each followed by a newline. A name is
 * added before its library is loaded, and is removed after its library has been deleted. An import
 * that version 0.4.0 has begun has no record until its next snapshot. */
#pragma once

#include "migrate/apply/apply.h"

/* Appends the name in the first line of a library's code to a list of names. */
void imported_libraries_add_name(struct buf *names, struct bytes code);
/* Deletes the imported libraries that are not in `names`, and records `names` as the imported ones.
 * The caller then loads those libraries. */
MUST_USE enum apply_result imported_libraries_replace(struct applier *a, struct bytes names);
/* Executes FUNCTION LOAD, RESTORE, DELETE or FLUSH. The command may have been executed before. */
MUST_USE enum apply_result imported_libraries_run_command(struct applier *a,
                                                          const struct bytes *args,
                                                          uint32_t n_args);
