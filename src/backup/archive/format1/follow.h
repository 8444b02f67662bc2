/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the generations of format 1 for `sennit backup --follow`. Once the cluster has feature
 * level 5, the current generation continues, but no other begins. */
#pragma once

#include <sys/types.h>

#include "backup/archive/format1/directory.h"
#include "backup/archive/format1/recorder.h"
#include "backup/archive/source.h"

struct format1_backup {
    /* The recorders of the newest complete generation and of the partial one, or NULL. */
    struct feed_recorder *current, *next;
    uint32_t current_number;  /* The generation of `current`, or 0. */
    struct archive_span span; /* The newest range of restorable times. */
    bool should_retry; /* A generation has begun, so failures to begin another are retried. */
    int lock_fd;       /* The caller sets this descriptor, which child processes close. */

    /* The remaining fields are private. */
    const struct archive_options *options;
    struct mem *mem;
    struct backup_source *source;
    struct archive_dir dir;
    struct feed_recorder recorders[2];
    uint32_t next_number; /* The partial generation, or 0. */
    /* The child process that takes the base backup of the partial generation, or 0. */
    pid_t base_pid;
    uint64_t retry_due_ms;
};

/* Continues the generation `number`, unless that is 0. Prints an error and returns false on
 * failure. Call format1_backup_close() in either case. */
MUST_USE bool format1_backup_open(struct format1_backup *f, struct mem *mem,
                                  const struct archive_options *options,
                                  struct backup_source *source, uint32_t number);
/* Records the events that arrive within `timeout_ms`. Returns false if the command must end. */
MUST_USE bool format1_backup_poll(struct format1_backup *f, int timeout_ms);
/* Stops recording, and deletes the partial generation. */
void format1_backup_close(struct format1_backup *f);
