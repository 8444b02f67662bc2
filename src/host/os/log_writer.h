/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the lines of the server log on a thread, so that a hung disk or an unread pipe does not
 * stop the server.
 *
 * If the queue was empty, the caller waits for its line, but all callers together for at most 50 ms
 * per second. A line is therefore normally in the log before a later reply or a crash. */
#pragma once

#include "base/bytes.h"

struct log_writer;

/* Returns NULL if the thread cannot start. The writer lasts until the process ends. */
struct log_writer *log_writer_start(int fd);
/* Queues a line, or counts it as lost if the queue is full. Any thread may call this. */
void log_writer_append(struct log_writer *w, struct bytes line);
/* Returns and resets the number of lost lines. Returns 0 while the queue is still full. */
uint64_t log_writer_take_lost(struct log_writer *w);
/* Waits up to a second for the queued lines. Accepts NULL. */
void log_writer_flush(struct log_writer *w);
/* Writes a line in the calling thread. Ignores errors, because there is nowhere to report them. */
void log_write_now(int fd, struct bytes line);
