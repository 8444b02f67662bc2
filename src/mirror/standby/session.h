/* SPDX-License-Identifier: Apache-2.0 */
/* A *session* reads the target's state, and then follows the source until something unexpected
 * happens. The process then starts a new session, exactly as a restarted process would. */
#pragma once

#include <stdatomic.h>

#include "mirror/diff/difference.h"
#include "mirror/diff/verifier.h"
#include "mirror/feed/source.h"
#include "mirror/standby/journal.h"

enum {
    QUEUE_BYTES = 64 << 20, /* The streams that are ahead pause when this much is buffered. */
};

#define STANDBY_PROMOTED_TEXT                                                                      \
    "the standby has been promoted; make it follow again, or remove it with BACKUP UNREGISTER"

/* What a process remembers between its sessions. */
struct standby {
    const struct mirror_options *options;
    /* Open until the first session takes it over. Keeps the source's servers between sessions. */
    struct cluster_link *source_link;
    /* The names of the keyspaces that have stopped, while the others continue. */
    char stopped[CLI_ARGS_MAX][KEYSPACE_NAME_SIZE];
    uint32_t n_stopped;
    char problem[256]; /* Why the last of them has stopped. Stays until all follow again. */
    /* When the job of mirror-from tries those keyspaces again, and how often it has done so. */
    uint64_t retry_due_ms;
    uint32_t n_retries;
    struct suspended_keyspace *suspended; /* A list, or NULL (suspension.h). */
    /* The names of the keyspaces that need a snapshot after a resharding. */
    char resharded[CLI_ARGS_MAX][KEYSPACE_NAME_SIZE];
    uint32_t n_resharded;
    uint32_t last_session;
    uint32_t n_foreign_key_restarts;
    uint32_t n_failed_comparisons; /* In a row. */
    bool has_started;              /* A setup has succeeded. */
    bool is_replacing;     /* --replace is given, and the new snapshot is not yet applied. */
    bool restarts_loading; /* After a gap, the first snapshots that are incomplete start again. */
    bool needs_snapshots;  /* After a gap, all keyspaces are compared with the source. */
    bool has_other_writer; /* Another process has just written. */
    bool is_standing_by;   /* This process has written nothing since it reported another writer. */
    bool has_failed;       /* A keyspace has stopped with an error. */
    /* The switchover has not begun, so a setup must not wait for another process. */
    bool delays_switchover;
    bool has_warned_unregistered, has_warned_old;
    struct verifier *verifier; /* May be NULL. */
    atomic_bool has_ended;
};

struct followed_keyspace {
    char name[KEYSPACE_NAME_SIZE];
    struct buf policy;     /* The source's options, with a terminating zero. */
    struct buf catalog_id; /* The catalog's entries up to this id do not apply to the keyspace. */
    int64_t cut_ms;        /* Of the stored record. */
    struct completeness completeness; /* Of that cut, in all keyspaces together. */
    uint32_t wanted_shards;
    /* The plan creates the target keyspace, with the source's number of shards. */
    bool gets_source_shards;
    bool is_adopted;
    bool is_loading; /* The target has no data worth keeping, so entries are applied directly. */
    bool is_copying; /* A snapshot is not complete. */
    bool is_dirty;   /* The record must be written. */
    bool is_settled; /* All its streams are settled after the last batch. */
};

struct followed_stream {
    struct cut_stream cut;
    struct cluster_stream *source; /* NULL once the feed has removed the stream. */
    char *name, *keyspace_name;
    uint32_t shard, epoch;
    bool skips_flush;  /* The target has none of the keys that the first snapshot would delete. */
    bool is_discarded; /* The stream's keyspace has been dropped. */
    char *gap;         /* The error of a gap that has just been reported, or NULL. */
    uint64_t suspend_due_ms; /* While the stream fails: when to suspend its keyspace. */
    struct followed_stream *next_new;
};

struct session {
    struct standby *standby;
    struct mem mem;
    uint32_t id;
    struct target target;  /* Has the error text of the session. */
    int target_level;      /* The target's feature level, or 0 if it is unknown. */
    uint64_t level_due_ms; /* When to fetch that level again. */
    struct journal journal;
    struct cluster_feed feed;
    bool is_feed_open;
    struct cut_queue queue;
    struct hmap keyspaces; /* Maps the hash of a name to its struct followed_keyspace. */
    struct buf carried;    /* See struct keyspace_state. */
    struct followed_stream *new_streams; /* Those that the next entry announces. */
    bool is_staging;                     /* The plan has changes that must wait for a whole cut. */
    /* A plan with the changes since the last cut that readers should see in one transaction: those
     * of the MODE raft and primary keyspaces that are not loading. It is appended to the journal's
     * plan as late as possible, so that no other operation divides it. */
    struct buf atomic_changes;
    /* The length of the commands for the current batch's catalog entry, which end the plan. */
    size_t commands_len;
    /* The first failure in a callback, or MIRROR_OK. */
    enum mirror_result result;
    /* The only keyspace that the failure concerns, or empty. */
    char failed_keyspace[KEYSPACE_NAME_SIZE];
    char problem[256]; /* Why the source has delivered no cut since the last heartbeat, or empty. */
    /* The connection on which the target is being resharded, and when to check the shards. */
    struct cluster_link resharder;
    uint64_t reshard_due_ms;
    /* For suspension.c. */
    struct feed_reader probes;
    uint64_t probe_due_ms;
    struct buf foreign_shards;
};

static inline bool standby_follows_all(const struct standby *p)
{
    return p->options->keyspaces.n == 0;
}

static inline bool standby_is_partial(const struct standby *p)
{
    return p->options->prefixes.n > 0;
}

/* ---- session.c ---- */

/* Implements mirror_run() at feature level 5. May take over the open link to the source. */
int standby_run(const struct mirror_options *options, struct cluster_link *source_link);
/* Ends the session if the job of mirror-from should try its stopped keyspaces again. */
enum mirror_result session_retry_stopped_keyspaces(struct session *s);
/* Returns whether the keyspace has stopped. */
bool standby_has_stopped(const struct standby *p, struct bytes name);
/* Returns whether the keyspace has stopped or is suspended. */
bool standby_leaves_out(const struct standby *p, struct bytes name);
/* Records a failure, which concerns only `keyspace` unless that is NULL. Returns `result`. */
PRINTF_LIKE(4, 5)
enum mirror_result session_fail(struct session *s, const char *keyspace, enum mirror_result result,
                                const char *format, ...);
/* Ends the session without a message, so that a new session reads both clusters again. */
static inline enum mirror_result session_retry_quietly(struct session *s)
{
    return session_fail(s, NULL, MIRROR_RETRY, "%s", "");
}
/* Ends the session after a logical resharding of the source's keyspace, whose new streams start
 * with snapshots. The next session transfers the difference, or replaces the target keyspace. */
void session_restart_with_snapshots(struct session *s, const char *keyspace);
/* Ends the session, because the snapshot of a resharded keyspace would not fit the positions of the
 * other keyspaces. The next session compares all keyspaces. */
enum mirror_result session_restart_comparing_all(struct session *s, const char *keyspace);
/* Makes the next session take a new snapshot of the keyspace, and of no other one if possible. */
void standby_mark_resharded(struct standby *p, const char *keyspace);
/* Returns whether the keyspace needs a snapshot, because a resharding has replaced its streams. */
bool standby_is_resharded(const struct standby *p, const char *keyspace);
/* Returns whether the keyspace must start with a snapshot, although it may have positions. */
static inline bool standby_needs_snapshot(const struct standby *p, const char *keyspace)
{
    return p->needs_snapshots || standby_is_resharded(p, keyspace);
}
/* Returns a followed keyspace, or NULL. */
struct followed_keyspace *session_find_keyspace(const struct session *s, struct bytes name);
/* Iterates over the followed keyspaces. Start with *at set to 0. */
struct followed_keyspace *session_next_keyspace(const struct session *s, uint64_t *at);
struct followed_keyspace *session_add_keyspace(struct session *s, struct bytes name,
                                               struct bytes policy, struct bytes catalog_id);
void session_remove_keyspace(struct session *s, struct followed_keyspace *k);
/* Replaces the source's options of a keyspace. */
void followed_keyspace_set_policy(struct followed_keyspace *k, struct bytes policy);
/* Writes the name under which the source lists this standby in BACKUP LIST. */
void standby_registration_name(const struct standby *p, const char *target_cluster,
                               char out[MIRROR_RECORD_NAME_MAX]);

/* ---- streams.c ---- */

#define FOLLOWED_STREAM_OF(link_) CONTAINER_OF(CUT_STREAM_OF(link_), struct followed_stream, cut)

/* Returns the callbacks that fill s->queue. */
struct cluster_feed_sink session_make_sink(struct session *s);
/* Adds a stream to the feed and the queue. Returns NULL if the stream is malformed or exists. */
struct followed_stream *session_resume_stream(struct session *s, const struct saved_stream *saved);
/* Removes a stream from the queue, and stops reading it. */
void session_remove_stream(struct session *s, struct followed_stream *stream);
/* Reads the replies that have arrived, after waiting at most `timeout_ms` for the first. */
enum mirror_result session_read_source(struct session *s, int timeout_ms);

/* ---- setup.c ---- */

/* Checks both sides, creates missing keyspaces, and starts the streams. */
enum mirror_result session_set_up(struct session *s);

/* ---- resync.c ---- */

/* Compares a target keyspace with the source. If the result is MIRROR_OK but *out is not complete,
 * the keyspace needs a whole snapshot. */
enum mirror_result session_find_difference(struct session *s,
                                           const struct difference_request *request,
                                           struct difference *out);

/* ---- admission.c ---- */

enum keyspace_start {
    START_RESUME = 1, /* From the keyspace's record. */
    START_CURSORS,    /* From the cursors that version 0.3.0 has stored. */
    START_LOAD,       /* With a snapshot. The target has nothing worth keeping. */
    START_REPLACE,    /* With a snapshot, during which the target keeps its keys. */
};

/* Decides how a keyspace starts, or refuses the target's contents. Makes an empty target
 * read-only. `policy` has the source's options, and is empty if the source lacks the keyspace. */
enum mirror_result admit_keyspace(struct session *s, struct target_keyspace *k, const char *policy,
                                  enum keyspace_start *out);

/* ---- catalog.c ---- */

/* Plans the changes of a catalog entry. */
void catalog_plan_entry(struct session *s, const struct released_entry *e);
/* Plans to give the target the functions and users of a whole catalog. */
void catalog_plan_functions_and_users(struct session *s, struct bytes effects);
/* Plans the source's change of a keyspace's options from `old` to k->policy. */
void catalog_plan_alter(struct session *s, struct followed_keyspace *k, const char *old);

/* ---- follow.c ---- */

/* Applies the plan, and writes the records of the dirty keyspaces. Without `is_cut`, leaves out
 * the keyspaces that are not loading. `time_ms` is the time of the last batch. */
enum mirror_result session_commit(struct session *s, int64_t time_ms, bool is_cut,
                                  bool is_heartbeat);
/* Returns the writes that all stored cuts have. The time is 0 if a keyspace has no cut. */
struct completeness session_stored_completeness(const struct session *s);
/* Returns the time of session_stored_completeness(). */
int64_t session_oldest_cut(const struct session *s);
/* Returns whether the snapshot of any keyspace is incomplete. */
bool session_has_copying_keyspace(const struct session *s);
/* Follows the source. The result is never MIRROR_OK. */
enum mirror_result session_follow(struct session *s);

/* ---- reporting.c ---- */

/* Updates `target_level`, and prints a warning if the standby is older than its source. */
void session_check_versions(struct session *s);
/* Reports that the copy is complete until `time_ms`, or 0, without waiting for the source. */
void session_report(struct session *s, int64_t time_ms);
/* Reports only to the source. Returns false on failure, with the reason in the feed's link. */
bool session_report_and_wait(struct session *s, int64_t time_ms, const char *problem);

/* ---- reshard.c ---- */

/* Starts or checks the resharding of a target keyspace, without waiting for it. */
enum mirror_result session_follow_shards(struct session *s);

/* ---- promote.c and switchover.c ---- */

/* Implements mirror_promote() at feature level 5. */
int standby_promote(const struct mirror_options *options);
/* Promotes the named keyspaces, or all mirrors if the list is empty. */
enum mirror_result promote_keyspaces(struct target *t, const struct arg_list *names,
                                     bool is_switchover);
/* Makes the source read-only, waits for the target and promotes it. Another thread must be running
 * standby_follow(), unless all keyspaces have been promoted. `at_start` is a copy of `p` from
 * before that thread was started. Returns the exit code. */
int standby_switch_over(const struct standby *p, const struct standby *at_start);
