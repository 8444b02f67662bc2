/* SPDX-License-Identifier: Apache-2.0 */
/* Follows the change feeds of one cluster, for `sennit feed`, `sennit mirror` and
 * `sennit backup --follow`.
 *
 * A *stream* is the feed of one shard, and has its own connection. The caller adds streams
 * and then calls feed_reader_wait() in a loop, which returns one event at a time:
 *
 *      if (!feed_reader_open(&r, &target, &options) ||
 *          !feed_reader_add_keyspace(&r, "orders", "0"))
 *          return print_problem("%s", r.link.error);
 *      for (;;) {
 *          const struct feed_event e = feed_reader_wait(&r, NULL, 0, -1);
 *          if (e.kind == FEED_ENTRIES) store(e.stream, e.entries, e.n_entries);
 *          if (e.kind == FEED_FAILED) return print_problem("%s", e.error);
 *      }
 *
 * If a server fails, hangs or replies with a temporary error, the reader repeats the
 * request on another server, without a time limit. Connecting blocks the caller, for at
 * most a few seconds in each call of feed_reader_wait().
 *
 * A resharding ends a stream with an entry that has the field `next`. Before returning
 * that entry, the reader marks the stream as finished and adds the *successors* that it
 * does not have yet. A successor waits until all its sources are finished. To resume
 * later, save the name, the id and `pending_sources` of each stream that is not finished. */
#pragma once

#include <poll.h>

#include "libclient/arg_list.h"
#include "libclient/cluster_link.h"

enum { FEED_BLOCK_MS = 5000, FEED_XREAD_COUNT = 10000 };

struct feed_reader_options {
    bool is_raw; /* feed_reader_add_keyspace() appends ":raw" to the stream names. */
    /* The BLOCK of each XREAD, such as FEED_BLOCK_MS. With 0, XREAD does not block. */
    unsigned block_ms;
    unsigned count;                  /* The COUNT of each XREAD, such as FEED_XREAD_COUNT. */
    const struct arg_list *prefixes; /* For feed_reader_list_streams(). May be NULL. */
};

enum feed_request { FEED_REQUEST_NONE, FEED_REQUEST_READ, FEED_REQUEST_INFO, FEED_REQUEST_NODES };

struct feed_stream {
    /* The caller may read these fields. */
    char *name;     /* As sent to XREAD, including any ":raw". */
    char *keyspace; /* The keyspace in the name. */
    uint32_t shard; /* The group id in the name. */
    char *id;       /* The id of the last entry returned, or the id to start after. */
    /* For a stream that a resharding created, the names of the earlier streams that must finish
     * first, separated by spaces. The stream is read only when this text is empty. */
    char *pending_sources;
    /* The stream's last entry, which has the field `next`, has been returned to the caller. */
    bool is_finished;
    bool has_failed; /* FEED_FAILED was returned. */

    /* The caller may also set these fields. */
    void *context;
    bool is_paused; /* A paused stream returns no events and sends no requests. */
    /* Requests one FEED_INFO event. XINFO STREAM is sent before the next XREAD, so the
     * event may take `block_ms` if an XREAD has already been sent. */
    bool wants_info;
    uint32_t epoch; /* If not 0, the option EPOCH of each XREAD. */
    /* After a reply with only a few changes, the next XREAD waits for this time. A busy shard then
     * sends fewer and larger replies, which costs both sides less CPU time. */
    uint32_t gather_ms;

    /* The reader's own fields. */
    struct resp_client client;
    bool has_started, is_connected, is_readable;
    bool is_gathering; /* The next request waits until `due_ms`. */
    /* The outstanding request was sent before feed_stream_rewind(), so its reply is outdated. */
    bool is_outdated;
    enum feed_request request; /* The request whose reply is outstanding. */
    uint32_t server_index;     /* The index in link.servers of the connection. */
    /* The number of attempts since the last reply that timed out on a hung server. */
    uint32_t n_timeouts;
    uint32_t n_failures; /* Failed attempts since the last reply. */
    uint64_t due_ms;     /* When to reconnect, or when the server counts as hung. */
};

/* One entry of a stream. A field that is absent has length 0. */
struct feed_entry {
    struct bytes id;
    struct bytes data;     /* The field `changes`, or `effects` in the raw form. */
    struct bytes snapshot; /* "begin" or "end". */
    struct bytes next;
    const struct resp_value *fields; /* All fields, for value_map_get(). */
};

enum feed_event_kind {
    /* The timeout has expired, a signal has arrived, or a descriptor of the caller is
     * ready. May also be returned for no reason. This event has no stream. */
    FEED_WOKEN = 1,
    /* The reader is about to send the first request of the stream. This is the first event of every
     * stream. For a stream that a resharding created, it comes after the last entries of all
     * streams that it continues. */
    FEED_STARTING,
    FEED_ENTRIES, /* The stream has returned at least one entry. */
    /* XREAD has returned no entry. Outside a snapshot, the stream is at its end. */
    FEED_IDLE,
    FEED_INFO, /* `reply` is the map from XINFO STREAM. */
    /* An attempt has failed and will be repeated. `stream->n_failures` is 1 for the first
     * failure since the last reply. */
    FEED_RETRYING,
    /* The stream has stopped, and only feed_stream_rewind() starts it again. `reply` is
     * the error reply, for has_error_code(), such as GONE, LOST, NOKEYSPACE, FUTURE or NOPERM.
     * For a failure that the reader detects, the code is ERR. */
    FEED_FAILED,
};

/* All pointers except `stream` are valid until the next call of feed_reader_wait(), or
 * until the stream is removed. */
struct feed_event {
    enum feed_event_kind kind;
    struct feed_stream *stream;
    const struct feed_entry *entries; /* For FEED_ENTRIES, in order. */
    uint32_t n_entries;
    const char *previous_id; /* For FEED_ENTRIES: the id that the first entry follows. */
    const struct resp_value *reply;
    const char *error; /* For FEED_RETRYING and FEED_FAILED. */
};

struct feed_reader {
    struct cluster_link link; /* Knows the servers, and has the text of the last error. */
    struct feed_reader_options options;
    struct feed_stream **streams; /* In the order in which they were added. */
    uint32_t n_streams;
    char notify_error[256]; /* See feed_reader_notify(). The caller may clear this text. */

    /* The reader's own fields. */
    uint32_t next_stream;     /* The stream to serve first, so that no stream starves. */
    bool owes_reply;          /* The link has not received the reply to feed_reader_notify(). */
    uint32_t n_auth_failures; /* Connections in a row that failed because of the credentials. */
    uint64_t nodes_due_ms;    /* When to query the addresses of the servers again. */
    struct feed_entry *entries;
    uint32_t entries_cap;
    char *previous_id;
    struct resp_value failure;
    struct pollfd *fds;
    size_t fds_cap;
};

/* Connects to the target and learns the other servers. Returns false on failure, with the
 * reason in link.error. Call feed_reader_close() in either case. */
MUST_USE bool feed_reader_open(struct feed_reader *r, const struct cli_target *target,
                               const struct feed_reader_options *options);
/* Works like feed_reader_open(), but takes over the connection of an open link. */
void feed_reader_open_with_link(struct feed_reader *r, struct cluster_link *link,
                                const struct feed_reader_options *options);
/* Closes all connections and frees all streams. */
void feed_reader_close(struct feed_reader *r);

/* Sends a command to any server and waits for the reply. Tries each server once if
 * connections fail or errors are temporary. Returns NULL on failure or for an error reply,
 * with the reason in link.error. The reply is valid until the next call on the reader. */
const struct resp_value *feed_reader_query(struct feed_reader *r, int n, const char *const *args);
/* Returns the array of entries in a reply to XREAD of one stream, or NULL if the reply is NULL or has another form. Each entry is a pair of an id and a map. */
const struct resp_value *feed_reply_entries(const struct resp_value *reply);
/* Sends a command whose failure does not matter, without waiting for the reply. The command is
 * executed before any later query. A permanent error reply sets r->notify_error in a later call. */
void feed_reader_notify(struct feed_reader *r, int n, const char *const *args);
/* Sends KEYSPACE FEED with the reader's prefixes, as feed_reader_query() does. */
const struct resp_value *feed_reader_list_streams(struct feed_reader *r, const char *keyspace);
/* Returns false, with the reason in link->error, if no key of the keyspace can start with any of
 * the prefixes. `prefixes` may be NULL or empty. */
MUST_USE bool feed_check_prefixes(struct cluster_link *link, const struct arg_list *prefixes,
                                  const char *keyspace);
/* Adds the current streams of a keyspace in slot order, starting after `id` ("0" or "$").
 * Returns false on failure, with the reason in link.error. */
MUST_USE bool feed_reader_add_keyspace(struct feed_reader *r, const char *keyspace, const char *id);
/* Adds a stream that starts after `id`. `pending_sources` is empty, or a saved
 * feed_stream.pending_sources. Returns NULL if the name or id is malformed, or if the reader
 * already has the stream. */
struct feed_stream *feed_reader_add_stream(struct feed_reader *r, struct bytes name,
                                           struct bytes id, struct bytes pending_sources);
/* Returns the stream with this name, or NULL. */
struct feed_stream *feed_reader_find_stream(const struct feed_reader *r, struct bytes name);
/* Removes from each stream's `pending_sources` the names that the reader does not have. */
void feed_reader_drop_unknown_sources(struct feed_reader *r);
/* Closes and frees a stream. A finished stream stays in the reader until it is removed. */
void feed_reader_remove_stream(struct feed_reader *r, struct feed_stream *s);
/* Continues a stream after `id`, even if the stream has finished or failed. */
void feed_stream_rewind(struct feed_stream *s, struct bytes id);
/* Sends the stream's next request to another server. */
void feed_stream_change_server(struct feed_reader *r, struct feed_stream *s);

/* Waits for the next event, for at most `timeout_ms` (-1 for no limit). Also polls `caller_fds`,
 * and sets their `revents` whatever the event is. */
struct feed_event feed_reader_wait(struct feed_reader *r, struct pollfd *caller_fds,
                                   size_t n_caller_fds, int timeout_ms);
