/* SPDX-License-Identifier: Apache-2.0 */
/* Uploads objects in a background thread, one part at a time and in the order of the calls. The
 * queue has a limit in bytes, at which the writer waits.
 *
 * A failure drops every object that has a part in the queue, so no object appears after an earlier
 * one has failed. Appends then fail until uploader_poll() has returned the failure.
 *
 * Messages go to the `error` that was passed to uploader_start(). */
#pragma once

#include "backup/objects/s3/client.h"

struct uploader;

/* Starts the thread, with a client like `model`. Returns NULL on failure. */
MUST_USE struct uploader *uploader_start(const struct s3_client *model, char *error);
/* Cancels the uploads, aborts their multipart uploads and ends the thread. Accepts NULL. */
void uploader_stop(struct uploader *u);

/* Returns the `upload` for the next three functions. See s3_upload_init(). */
void *uploader_begin(struct uploader *u, const char *name, uint64_t owner, bool replaces_own);
MUST_USE bool uploader_append(void *upload, struct bytes bytes);
/* Queues the object's last part. */
MUST_USE enum object_result uploader_finish(void *upload);
/* Gives the object to the thread, which frees it. An unfinished object is discarded. */
void uploader_release(void *upload);
/* See object_store_poll(). */
MUST_USE enum object_result uploader_poll(struct uploader *u, uint32_t wait_ms,
                                          uint32_t *n_pending);
