/* SPDX-License-Identifier: Apache-2.0 */
/* Writes JSON documents at a site (one server's replica of a MODE multi shard), reports their
 * conflicts, and removes their orphans. data/multi/crdt_json.h defines the terms. */
#pragma once

#include "data/multi/crdt_json.h"
#include "shard/multi/site.h"

/* ---- site_json.c: local writes ---- */

/* Applies a command's edit, or its PUT or REMOVE of one tree element. */
void site_json_write(struct shard *s, struct store_crdt_collection *sb, const struct effect *e);
/* Returns whether a large document can be removed node by node instead of by a bulk write. A bulk
 * write also removes the headers, which CONFLICTS needs for the paths of lost edits. */
bool site_json_can_remove_each_node(const struct shard *s, const struct store_crdt_collection *sb);
/* Removes all nodes of the document that a path reaches. Returns false, with nothing changed, if
 * the caller must remove every element instead, because no conflict needs to be reported. */
MUST_USE bool site_json_remove_document(struct shard *s, struct store_crdt_collection *sb,
                                        bool is_by_client);

/* ---- site_json_orphans.c ---- */

/* Returns whether the cell `name` must be left to site_json_remove_orphans(). */
bool site_json_has_orphans(struct shard *s, struct crdt_collection *b,
                           const struct crdt_cleanup_entry *due);
/* Removes some orphans at or below the cell `due`, for which site_json_has_orphans() is true. */
void site_json_remove_orphans(struct shard *s, struct store_crdt_collection *sb,
                              const struct crdt_cleanup_entry *due);
/* Removes the orphans that would become visible in a new container with this header. */
void site_json_clear_container(struct shard *s, struct store_crdt_collection *sb,
                               struct bytes header_key);
/* Removes all orphans and headers of a document that has no root. */
void site_json_clear_document(struct shard *s, struct store_crdt_collection *sb);
/* Removes the increments of a missing node, which would otherwise count for a new value. */
void site_json_clear_increments(struct shard *s, struct store_crdt_collection *sb,
                                struct bytes key);

/* ---- site_json_conflicts.c ---- */

/* Records the concurrent versions of a node, unless they are equal. `lost` is as for
 * site_record_conflict(). */
void site_json_record_conflict(struct shard *s, const struct site_named_cell *at,
                               const struct value_version *lost);
/* Records the increments of a node whose visible value is not a number. */
void site_json_check_hidden_increments(struct shard *s, const struct site_named_cell *at);
/* Records an orphan that is about to be removed. */
void site_json_record_lost_edit(struct shard *s, const struct site_named_cell *at);
