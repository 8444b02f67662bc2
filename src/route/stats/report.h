/* SPDX-License-Identifier: Apache-2.0 */
/* Collects each server's report on its own replicas. KEYSPACE DIGEST, SHARD LIST and KEYSPACE
 * HEALTH are built on these reports.
 *
 * A "gather" sends one request to all servers and collects their replies. A "part" is one server's
 * reply, with one row per replica. A digest is a hash of a replica's data. A client's command takes
 * these steps:
 *
 *   1. gather_start_for_client() sends the request to each other server.
 *   2. There, report_on_message() replies immediately with the rows. For digests it
 *      first acknowledges the request, and sends the rows when they are computed.
 *   3. gather_on_report() stores each reply.
 *   4. Once gather_is_complete(), this server adds its own rows, and each client's
 *      gather_reply_fn writes its reply.
 *
 * Only one gather per kind and keyspace runs at a time. A client whose command arrives meanwhile
 * waits for the next gather, and shares it with all clients that arrive before it begins. So the
 * result includes the client's own writes, and any number of clients cost at most two gathers.
 *
 * A server that does not reply in time is treated as missing. The timeout is 1 second for replica
 * reports. For digests the timeout is the request timeout, extended to 60 seconds when the server
 * acknowledges the request. The timeout is 100 ms for a server that missed the previous gather and
 * has sent nothing since. Late replies are recognized by their id and dropped. */
#pragma once

#include "route/route.h"
#include "wire/report.h"

/* ---- report.c: this server's report ---- */
/* A running computation of digests for a keyspace's replicas on this server. A digest is
 * a hash of a replica's data, by which KEYSPACE DIGEST compares replicas. */
struct digest_job;
/* Starts computing a hash of the data (digest) of each replica of `keyspace` on this
 * server. */
struct digest_job *digest_job_start(struct server *s, uint32_t keyspace);
/* Returns true once all digests of `d` are computed, or the time limit has passed. Call this at the
 * end of each event loop iteration until then. */
bool digest_job_poll(struct server *s, struct digest_job *d);
/* Sets `*rows` to an array with one entry per replica whose data hash (digest) has been
 * computed so far, and returns the number of entries. The caller frees the array with
 * report_rows_free(). */
uint32_t digest_job_get_rows(struct server *s, const struct digest_job *d,
                             struct report_row **rows);
void digest_job_free(struct server *s, struct digest_job *d);
/* Sets `*rows` to an array with the status of each local replica of `keyspace`, ordered
 * by group, and returns the number of entries. An entry's `problem` points to a string
 * literal. Its mode-specific details point into `details`, which must be empty when the
 * function is called. */
uint32_t report_local_replicas(struct server *s, uint32_t keyspace, struct report_row **rows,
                               struct buf *details);
/* Returns the statistics of this server's MODE paxos replica of the group, for its status
 * report. The result does not include which other servers the replica can reach. */
struct report_acceptor report_paxos_stats(const struct server *s, const struct group_state *gs);
/* Updates report_row.commands_per_s of the local replicas every few seconds. Called periodically. */
void report_sample_load(struct server *s);
/* Frees the rows from report_local_replicas() or digest_job_get_rows(). */
void report_rows_free(struct server *s, struct report_row *rows, uint32_t n);
/* Sends the finished hashes of replica data (digests) to the servers that requested
 * them. */
void reports_on_iteration(struct server *s);
/* Frees the digest jobs that other servers have requested. */
void reports_free(struct server *s);
/* Sends a REPORT message with head->n_rows `rows`. Returns false if the message cannot be
 * sent now. */
bool report_send(struct server *s, struct server_id to, const struct report *head,
                 const struct report_row *rows);
/* Handles a request for a report, or a reply to one. `status_records` holds the status records
 * with which to reply to REPORT_GET_STATUS. */
void report_on_message(struct server *s, struct server_id from, const struct report *r,
                       struct bytes status_records);
/* Returns whether `problem`, from a replica's report, is only a warning: a leader's clock is wrong,
 * or a MODE paxos replica has not caught up. Such a replica still accepts writes. */
bool report_is_warning(struct bytes problem);

/* ---- refusal.c ---- */
/* Two reasons for refusing writes that have no value in enum shard_refusal. */
#define REFUSAL_DISK_HUNG "its disk does not respond"
#define REFUSAL_QUORUM_FULL "too many replicas have a full disk; writes are refused"
/* Returns a text that explains why a shard's leader refuses writes, or NULL if `refusal`
 * needs no explanation. The status reports between servers carry this text rather than a
 * number, because version 0.1.0 understands only the text. */
const char *refusal_text(enum shard_refusal refusal);
/* Returns the text that explains a write refusal in a status report for other servers.
 * This is refusal_text(), or an older wording if the cluster's feature level (protocol
 * version) `feature` requires that. */
const char *refusal_report_text(enum shard_refusal refusal, uint32_t feature);
/* Returns advice for the operator on the refusal that `text` describes. */
const char *refusal_advice(struct bytes text);
/* Returns the refusal that `text` describes, or SHARD_ACCEPTED if the text is unknown. */
enum shard_refusal refusal_of_text(struct bytes text);

/* ---- gather.c ---- */
enum gather_part_state {
    PART_REQUESTED = 1,
    /* The other server has acknowledged the request, and is still computing the hashes of
     * its replicas' data (digests). */
    PART_ACKNOWLEDGED,
    PART_RECEIVED,
    PART_TIMED_OUT, /* The other server did not send its report in time. */
    PART_BUSY,      /* Like PART_TIMED_OUT, but that server is executing a long command. */
    /* The request for the report could not be sent, or the connection was lost before the
     * report arrived. */
    PART_LOST,
};

/* The report that is expected or was received from one server. */
struct gather_part {
    struct server_id server; /* Must be first, for sort_compare_u32(). */
    enum gather_part_state state;
    /* The run of the other server's process (incarnation) to which the request for the
     * report was sent. */
    struct incarnation incarnation;
    struct instant deadline;
    struct buf body; /* Storage for the strings in `rows`. */
    struct report_row *rows;
    uint32_t n_rows;
    /* The server's status records. Empty unless REPORT_GET_STATUS was sent to the server,
     * which an older version does not support. */
    struct buf records;
};

struct gather;
/* Writes a client's reply from `g`, which holds the collected reports of all servers. */
typedef void gather_reply_fn(struct server *s, const struct gather *g, struct reply *r);

struct gather {
    enum report_kind kind;
    /* Id of the keyspace that the reports are about, or REPORT_ALL for all keyspaces. */
    uint32_t keyspace;
    bool has_started;
    /* The server collects these reports for its own use. No client waits for the result, and no
     * client's command may wait for this collection to finish. */
    bool is_internal;
    uint32_t n_refs; /* Reference count; see gather_release(). */
    uint64_t id;
    /* The job that hashes the data of this server's own replicas, if the reports are hashes
     * (digests). */
    struct digest_job *local_digests;
    /* The report of each server, expected or received. parts[0] is this server's own
     * report, and the others are sorted by server id. */
    struct gather_part *parts;
    uint32_t n_parts;
    /* A sorted lookup table for gather_next_part_with_group(), or NULL until all reports have
     * arrived. Each reported replica has one entry: the group id in the high 32 bits, and the index
     * into `parts` in the low 32 bits. */
    uint64_t *row_index;
    uint32_t row_index_len;
    struct gather *next;
};

/* Returns the index of the first report in g->parts, from index `from` on, that includes a replica
 * of `group`. Returns g->n_parts if there is none. */
uint32_t gather_next_part_with_group(const struct gather *g, struct group_id group, uint32_t from);

/* Requests a report of `kind` on `keyspace` from all servers, and then calls `reply` to write the
 * reply to client `c`. Reports that were requested before this call are never reused, so the reply
 * reflects the client's earlier writes. */
void gather_start_for_client(struct server *s, struct client_ctx *c, enum report_kind kind,
                             uint32_t keyspace, gather_reply_fn *reply);
/* Requests the replicas' status from all servers, and then calls `reply` to write the reply to
 * client `c`. The command's optional last argument names the keyspace; the default is all
 * keyspaces. */
void admin_query_replicas(struct server *s, struct client_ctx *c, const struct bytes *args,
                          uint32_t n_args, gather_reply_fn *reply);
/* Requests a report of `kind` on `keyspace` from all servers, for the server's own use. The caller
 * polls the returned object with gather_is_complete(), reads the result and calls
 * gather_release(). */
struct gather *gather_start(struct server *s, enum report_kind kind, uint32_t keyspace);
/* Works like gather_start(), but sends the status `records` with the request, and adds this
 * server's own report immediately. The reports in `parts` may be read before all have arrived. */
struct gather *gather_start_with_records(struct server *s, enum report_kind kind, uint32_t keyspace,
                                         struct bytes records);
/* Returns whether the collection of reports `g` is complete: every server has replied,
 * timed out or been disconnected. */
bool gather_is_complete(struct server *s, const struct gather *g);
/* Adds this server's own report to `g`. The collection of the other servers' reports must have
 * ended. */
void gather_add_local_report(struct server *s, struct gather *g);
/* Releases a reference to the collection of reports `g`, and frees `g` if that was the
 * last reference. */
void gather_release(struct server *s, struct gather *g);
/* Stores the report `r` from server `from` in the struct gather that requested it. */
void gather_on_report(struct server *s, struct server_id from, const struct report *r);
/* Returns the report of server `id` in `g`, or NULL if `g` does not include that server. */
struct gather_part *gather_find_part(const struct gather *g, struct server_id id);
/* Returns the entry for the replica of `group` in one server's report (`part`). Returns
 * NULL if there is no such entry or `part` is NULL. */
const struct report_row *gather_find_row(const struct gather_part *part, struct group_id group);
