/* SPDX-License-Identifier: Apache-2.0 */
/* The protocol of `sennit mirror` below feature level 5, which copies each shard by itself.
 *
 * The process has no state of its own. Each shard of the target stores a *cursor*, which is
 * the name of a raw feed stream, a space, and the id of the last applied entry. MIRROR APPLY
 * replaces the cursor together with the data (shard/mirror/mirror_apply.h).
 *
 * Each keyspace has a thread, which alternates between two steps:
 *
 *   setup.c    checks both sides, and gives the target the shards and cursors it needs.
 *   follow.c   copies the feeds, with one writer (writer.h) for each shard, until the shards
 *              of either side have changed.
 *
 * switchover.c watches the cursors from the main thread. */
#pragma once

#include <stdatomic.h>

#include "base/buf.h"
#include "data/error_code.h"
#include "data/mirror_cursor.h"
#include "mirror/feed/parse.h"
#include "mirror/feed/reader.h"
#include "mirror/target/target.h"

/* The connections and the progress of one keyspace. */
struct mirror {
    const struct mirror_options *options;
    const char *keyspace;
    struct mem mem;
    struct feed_reader source;
    struct target target;             /* Its `error` also has the errors of the source. */
    bool has_started;                 /* The setup has succeeded at least once. */
    bool made_read_only;              /* The setup has set MIRROR yes on an existing keyspace. */
    bool needs_new_snapshots;         /* The next setup starts a new snapshot of every shard. */
    struct owned_reply target_shards; /* The target's MIRROR STATUS at the end of the setup. */
    /* 0 while the keyspace's thread runs, and then the thread's enum mirror_result. */
    atomic_int result;
};

/* ---- run.c ---- */

/* Implements mirror_run(). */
int legacy_mirror_run(const struct mirror_options *options);

/* ---- connection.c ---- */

/* Connects to both clusters. Call mirror_close() whatever the result is. */
enum mirror_result mirror_open(struct mirror *m, const struct mirror_options *options,
                               const char *keyspace);
void mirror_close(struct mirror *m);

/* Sends a command on the source's or the target's link. The arguments end with NULL. If `out` is
 * not NULL, the reply replaces *out. After a failure, that reply is an error or NULL. */
enum mirror_result mirror_call(struct mirror *m, struct cluster_link *l, struct owned_reply *out,
                               int n, const char *const *args);
#define MIRROR_CALL(m, l, out, ...) mirror_call(m, l, out, COMMAND_WORDS(__VA_ARGS__))

/* ---- cursor.c ---- */

struct mirror_cursor {
    struct bytes stream, id;
    struct stream_name_parts name; /* The parts of `stream`. */
};
/* Returns false if `text` is not a cursor of `sennit mirror`. */
MUST_USE bool mirror_cursor_parse(struct bytes text, struct mirror_cursor *out);

/* ---- setup.c ---- */

/* Prepares the target and fills m->target_shards, in which every shard then has a cursor. */
enum mirror_result mirror_set_up(struct mirror *m);
/* Reshards the target to match a resharded source. The `n` successors are the streams of the
 * source's new shards, in slot order. The target must have applied all entries of the old
 * streams. */
enum mirror_result mirror_follow_resharding(struct mirror *m, struct feed_stream *const *successors,
                                            uint32_t n);

/* ---- follow.c ---- */

/* Copies the feeds into the shards in m->target_shards. The result is never MIRROR_OK. */
enum mirror_result mirror_follow(struct mirror *m);

/* ---- switchover.c ---- */

/* Makes the sources read-only, waits for the `n` mirrors and promotes them. The mirrors'
 * threads must be running, unless their result is set. Returns the exit code. */
int mirror_run_switchover(struct mirror *mirrors, uint32_t n);
