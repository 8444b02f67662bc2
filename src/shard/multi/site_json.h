/* SPDX-License-Identifier: Apache-2.0 */
/* Writes JSON documents at a site (one server's replica of a MODE multi shard), reports their
 * conflicts, and removes their orphans. data/multi/crdt_json.h defines the terms. */
#pragma once

#include "data/json/stored/edit_effect.h"
#include "data/multi/crdt_json.h"
#include "data/multi/json_ttl.h"
#include "shard/multi/site.h"

/* ---- site_json.c: local writes ---- */

/* Works like site_collection_load_cell(), for the node or header with this tree key. */
static inline const struct cell *site_json_load_cell(struct site *site, struct crdt_collection *b,
                                                     struct bytes key)
{
    return site_collection_load_cell(site, b, (struct cell_name){ITEM_JSON, key});
}

/* Applies a command's edit, or its PUT or REMOVE of one tree element. */
void site_json_write(struct shard *s, struct store_crdt_collection *sb, const struct effect *e);
/* Returns whether the cluster has feature level 6. */
bool site_json_has_generations(const struct shard *s);
/* Returns whether saves renew nodes, and removals leave marks (site_json_saves.c). */
bool site_json_has_saves(const struct shard *s);
/* Removes the versions of a node and of its descendants that this replica has, without a report. */
void site_json_remove_node(struct shard *s, struct store_crdt_collection *sb, struct bytes key);
/* Removes the header and the descendants of a container. */
void site_json_remove_container(struct shard *s, struct store_crdt_collection *sb,
                                struct json_prefix container);
/* Prepares the removal of the document. If the result is not 0, the caller must pass it to
 * site_json_end_removal() afterwards. */
uint64_t site_json_begin_removal(struct shard *s, struct store_crdt_collection *sb);
/* Writes a header of the root again if the removal has taken all (D6 in crdt_json.h). */
void site_json_end_removal(struct shard *s, struct store_crdt_collection *sb,
                           uint64_t next_generation);
/* Returns whether a large document can be removed node by node instead of by a bulk write. A bulk
 * write also removes the headers, which CONFLICTS needs for the paths of lost edits. */
bool site_json_can_remove_each_node(struct shard *s, const struct store_crdt_collection *sb);
/* Removes all nodes of the document that a path reaches. Returns false, with nothing changed, if
 * the caller must remove every element instead, because no conflict needs to be reported. */
MUST_USE bool site_json_remove_document(struct shard *s, struct store_crdt_collection *sb,
                                        bool is_by_client);

/* ---- site_json_saves.c: a JSON.SET of a container, and a concurrent delete of it ---- */

/* These two run before and after a JSON.SET writes the differences of the container `node`. */
void site_json_begin_save(struct shard *s, struct store_crdt_collection *sb, struct bytes node);
void site_json_end_save(struct shard *s, struct store_crdt_collection *sb, struct bytes node);
/* Leaves a removal mark for a node that was just removed from its container. */
void site_json_mark_removal(struct shard *s, struct store_crdt_collection *sb, struct bytes node);
/* Removes the marks and the overridden renewals of a node. Returns false if there are none. */
bool site_json_remove_hidden(struct shard *s, struct store_crdt_collection *sb, struct bytes node);
/* Does the same for the children of a container. */
void site_json_remove_marks(struct shard *s, struct store_crdt_collection *sb,
                            struct json_prefix container);

/* Writes `e` so that it replaces only the versions in `dots`, and resets no increments. */
void site_json_replace_versions(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                                struct effect e, const struct buf *dots);
/* Returns whether no write that is concurrent with `v` can still arrive. */
bool site_json_is_stable(const struct shard *s, const struct value_version *v);

/* ---- site_json_ttl.c: the TTL, at feature level 6 ---- */

/* Writes the head of a document that the current log entry has created. */
void site_json_create_head(struct shard *s, struct store_crdt_collection *sb);
/* Sets the key's expiry time, or removes the TTL if that time is 0. */
void site_json_set_ttl(struct shard *s, struct store_crdt_collection *sb, int64_t expires_at_ms);
/* Returns the key's document and TTL. An edit of the root passes them to site_json_keep_ttl()
 * afterwards, which renews the head if the root has a new version. */
struct json_head site_json_current_ttl(struct shard *s, struct store_crdt_collection *sb);
void site_json_keep_ttl(struct shard *s, struct store_crdt_collection *sb, struct json_head kept);
/* Removes the versions of a whole document that expire before both `before_ms` and their key.
 * Returns false if there are none. */
bool site_json_remove_expired_versions(struct shard *s, struct store_crdt_collection *sb,
                                       int64_t before_ms);
/* Returns whether the latest version of the root expired before another document was created. */
bool site_json_is_outlived(struct shard *s, struct store_crdt_collection *sb);
/* Runs the cleanup of a head that is due. Returns false if the caller must remove the document. */
bool site_json_clean_up_head(struct shard *s, struct store_crdt_collection *sb, int64_t stable_ms);

/* ---- site_json_arrays.c: an array that several replicas have stored concurrently ---- */

/* Queues site_json_check_array() if the received write `w` of a header needs it. */
void site_json_on_header_write(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                               const struct cell_write *w, bool records_conflicts);
/* Does the same for a header that a state transfer has merged. */
void site_json_on_header_merged(struct shard *s, const struct site_named_cell *at);
/* Returns whether the header `at` shows a JSON.SET of its array that `seen` does not include. */
bool site_json_has_unseen_store(const struct site_named_cell *at,
                                const struct version_vector *seen);
/* Removes the doubled elements of the array with this header, and reports a conflict if `before`
 * describes another array. Returns whether an element was removed. */
bool site_json_check_array(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                           struct bytes before);
/* Removes the doubled elements, and writes the header without JSON_ARRAY_UNCHECKED. */
void site_json_settle_array(struct shard *s, struct store_crdt_collection *sb, struct bytes key);

/* ---- site_expiry.c ---- */

/* Works like site_queue_key_for_restore(), for site_json_check_array() with the header `field`.
 * `argument` is the last argument of that call. */
void site_queue_json_node(struct shard *s, struct bytes key, struct bytes field,
                          struct bytes argument);

/* ---- site_json_whole.c: DOCUMENTS whole ---- */

/* Removes the nodes of each document that is no longer a version of the root. */
void site_json_remove_replaced(struct shard *s, struct store_crdt_collection *sb);
/* Returns whether a document is older than a delete of its key under CONFLICT lww. */
bool site_json_is_older_than_delete(struct shard *s, struct store_crdt_collection *sb);
/* Removes such a document. Returns false if there is none. */
bool site_json_remove_if_older(struct shard *s, struct store_crdt_collection *sb);
/* Returns whether `key` is the header of a version of a whole document. */
bool site_json_is_sibling_header(struct site *site, struct crdt_collection *b, struct bytes key);
/* Returns whether VGET can return several values for this tree element. */
bool site_json_can_have_siblings(const struct shard *s, const struct tree_element *e);
/* Returns whether the key holds concurrent versions of a whole document. */
bool site_json_has_several_roots(struct shard *s, struct crdt_collection *b);
/* Appends the text of each distinct version of a whole document as a blob, the oldest first.
 * Returns their number. */
uint32_t site_json_read_siblings(struct shard *s, struct bytes key, struct buf *out);
/* Implements multi_master_view.merge_documents. */
bool site_json_merge_siblings(void *ctx, struct bytes key, struct buf *text,
                              struct json_value *out);

/* ---- site_json_orphans.c ---- */

/* Returns whether the cell `name` must be left to site_json_remove_orphans(). */
bool site_json_has_orphans(struct shard *s, struct store_crdt_collection *sb,
                           const struct crdt_cleanup_entry *due);
/* Removes some orphans at or below the cell `due`, for which site_json_has_orphans() is true. */
void site_json_remove_orphans(struct shard *s, struct store_crdt_collection *sb,
                              const struct crdt_cleanup_entry *due);
/* Removes a scalar, and lets every replica report it. */
void site_json_remove_lost_edit(struct shard *s, struct store_crdt_collection *sb,
                                struct bytes key);
/* Removes the orphans that would become visible in a new container with this header. */
void site_json_clear_container(struct shard *s, struct store_crdt_collection *sb,
                               struct bytes header_key);
/* Removes all orphans and headers of a document that has no root. */
void site_json_clear_document(struct shard *s, struct store_crdt_collection *sb);
/* Removes the increments of a missing node, which would otherwise count for a new value. */
void site_json_clear_increments(struct shard *s, struct store_crdt_collection *sb,
                                struct bytes key);

/* ---- site_json_conflicts.c ---- */

/* A record shows at most about this many bytes of a value. */
enum { JSON_CONFLICT_TEXT_MAX = 256 };

/* Records the concurrent versions of a node, unless they are equal. `lost` is as for
 * site_record_conflict(). */
void site_json_record_conflict(struct shard *s, const struct site_named_cell *at,
                               const struct value_version *lost);
/* Does the same for a received write, and adds the contents of containers when they arrive. */
void site_json_record_received_conflict(struct shard *s, const struct site_named_cell *at,
                                        const struct value_version *lost);
/* This `field` of site_queue_json_node() is no tree key, and queues the following function. */
#define JSON_RECORD_FIELD BYTES_OF("\0")
void site_json_complete_record(struct shard *s, struct crdt_collection *b, struct cursor in);
/* Records that the write `second` has removed an element that `first` had returned to a client. */
void site_json_record_double_pop(struct shard *s, const struct site_named_cell *at,
                                 struct dot first, struct dot second);
/* Records that the delete of an array element is lost, because a JSON.SET has moved the element. */
void site_json_record_moved_element(struct shard *s, const struct site_named_cell *at,
                                    struct dot move, struct dot del);
/* Records the delete of a member of an earlier container, if the current one has that member. */
void site_json_check_stale_delete(struct shard *s, const struct site_named_cell *at,
                                  struct dot del);
/* Records the increments of a node for whose visible value they do not count. */
void site_json_check_hidden_increments(struct shard *s, const struct site_named_cell *at);
/* Records that the array `node` differs from `text`, which the writer of `dot` had stored. */
void site_json_record_merged_array(struct shard *s, struct store_crdt_collection *sb,
                                   struct bytes node, struct dot dot, struct bytes text);
/* Records an orphan that is about to be removed. */
void site_json_record_lost_edit(struct shard *s, const struct site_named_cell *at);
