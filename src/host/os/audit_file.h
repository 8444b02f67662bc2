/* SPDX-License-Identifier: Apache-2.0 */
/* Appends the lines of the audit log (context/audit.h) to a file, on a thread of its own.
 *
 *      event loop ──► queue ──► thread takes the whole queue (a *batch*) ──► file
 *
 * The event loop never waits for the file. If the file cannot be opened or written, the
 * thread keeps its batch and retries, and the queue fills. A full queue loses new lines.
 * They are counted, and a line with the event "lost" takes their place in the file.
 *
 * A line that is written in part is completed before any other line. If the file is closed
 * before that is possible, the part is cut off. */
#pragma once

#include "host/os/log.h"

enum { AUDIT_QUEUE_BYTES = 8 << 20, AUDIT_ERROR_MAX = 1024 };

struct audit_file;

/* Opens or creates the file and starts the thread. A FIFO needs no reader yet. On
 * failure, returns NULL and writes an error to `why`. `path` and `log` must outlive the
 * result. */
struct audit_file *audit_file_open(const char *path, const struct log *log,
                                   char why[AUDIT_ERROR_MAX]);
/* Queues a line with the current time, the server's name and the JSON members `fields`. */
void audit_file_append(struct audit_file *f, const char *server_name, struct bytes fields);
/* Makes the thread open the path again before it writes more, for log rotation. */
void audit_file_reopen(struct audit_file *f);
/* Returns whether the thread has yet to execute an audit_file_reopen(). */
bool audit_file_is_reopening(const struct audit_file *f);
/* Returns why the last attempt to reopen the file has failed, or NULL if it has not. */
const char *audit_file_reopen_error(const struct audit_file *f);
/* Writes the INFO field audit_lines_written, audit_lines_lost or audit_error. Returns false for any
 * other name. */
bool audit_file_get_info_field(struct audit_file *f, const char *name, char *out, size_t out_bytes);
/* Writes the queued lines, syncs the file and frees `f`. Gives up after a few seconds, and
 * logs how many lines were not written. */
void audit_file_close(struct audit_file *f);
