/* SPDX-License-Identifier: Apache-2.0 */
/* The functions with which the files of src/store maintain the quarantine list.
 * corruption.h describes the rules. quarantine_has_collection(), quarantine_on_commit() and
 * the two functions for saving require that s->quarantine is not NULL. */
#pragma once

#include "store/corruption.h"
#include "store/store_state.h"

/* Counts a failed read of the item at `at`, and puts that item, or the collection that it
 * is a page of, into quarantine. */
void quarantine_add_failed_read(struct store *s, const struct data_key *at);
/* Calls quarantine_add_failed_read() for a page or large value that the caller cannot continue
 * without. Then jumps out to the enclosing store_try_read(), which returns false. */
[[noreturn]] void quarantine_and_unwind(struct store *s, uint64_t position, struct bytes key);
/* Records that a reader of the checkpoint has not found all records. */
void quarantine_flag_missing_records(struct store *s);
/* Counts a failed read without putting anything into quarantine. */
void quarantine_count_failure(struct store *s);
/* Stores a copy of `list`, the encoded key ranges that a corrupt file has destroyed. */
void quarantine_set_lost_ranges(struct store *s, struct bytes list);
/* Returns that encoded list of lost ranges (lost_ranges.h). s->quarantine must not be NULL. */
struct bytes quarantine_lost_ranges(const struct store *s);
/* Clears the flag that quarantine_flag_missing_records() has set. */
void quarantine_clear_missing_records(struct store *s);
/* Returns true if the item's record in the storage engine is in quarantine. */
bool quarantine_has_record(const struct store *s, const struct data_key *at);
/* Returns true if the user key `key` holds a collection that is in quarantine. */
bool quarantine_has_collection(struct store *s, struct bytes key, const struct item *item);
enum { ITEM_TREES_MAX = 7 };
/* Writes the ids of the item's trees that have separate pages to `ids`, and returns their
 * number. A CRDT collection has several trees. */
uint32_t item_tree_ids(struct store *s, const struct item *item,
                       struct tree_id ids[ITEM_TREES_MAX]);
/* Ends the quarantine of the data that the newly committed write `n` replaces or deletes. */
void quarantine_on_commit(struct store *s, const struct node *n);

/* Reads the quarantine list of the store's checkpoint. */
void quarantine_load(struct store *s);
/* Passes the quarantine list to the checkpoint job that is being created. */
void quarantine_begin_save(struct store *s);
/* Writes the job's quarantine list. Runs inside the checkpoint job. */
int quarantine_write_list(const struct store_job *job, const struct engine_batch *b);
/* Removes the entries whose data the completed checkpoint has replaced. */
void quarantine_end_save(struct store *s, bool is_new_generation);
void quarantine_free(struct store *s);

/* Handles the end of a job from store_scrub_job(). */
void store_scrub_on_job_done(struct store *s);
void store_scrub_free(struct store *s);
