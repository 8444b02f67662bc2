/* SPDX-License-Identifier: Apache-2.0 */
/* Defines actions, the only output of the server core. The core does no I/O itself. At
 * the end of each event loop iteration, the core returns a list of actions, which the
 * host (or the simulator) performs. */
#pragma once

#include "base/ids.h"
#include "store/disk/kv.h"
#include "wal/wal.h"

enum server_action_kind {
    /* Send `bytes` to the client or peer connection `conn`, then call server_on_sent(). */
    SERVER_SEND = 1,
    /* Close `conn` after writing the bytes sent so far. `text` is the reason. */
    SERVER_CLOSE,
    SERVER_PAUSE, /* Stop reading from `conn` until SERVER_RESUME. */
    SERVER_RESUME,
    SERVER_CONNECT, /* Open peer connection `conn` to the "host:port" in `text`. */
    SERVER_WAL,     /* Perform the write-ahead log operation `wal_op`. */
    /* Run the storage job `job`, such as a checkpoint, on the checkpoint thread. */
    SERVER_JOB,
    /* Read records into the storage engine's cache (store/fetch.h). `bytes` has a u64 tag and a
     * blob with the key for each record. Call server_on_fetch_done() with each tag. */
    SERVER_FETCH,
    /* Save the discarded log entries in `bytes` to the file in rollback/ that `text`
     * names, unless that file exists. The host formats the entries with
     * rollback_format_next_entry(), and calls rollback_on_file_written() once the file is
     * written. */
    SERVER_ROLLBACK,
    SERVER_LOG, /* Write `text` to the server log at `level`. */
    /* Exit with `code`; `text` is the reason. The core must not be called afterwards. */
    SERVER_EXIT,
    /* Open the client port, because the server has recovered its data and knows its
     * identity. A server that waits for its cluster (controller/bootstrap.h) emits this
     * action twice: first with the reason in `text`, and later as a member. */
    SERVER_READY,
    /* Keep a copy of the frame in `bytes`. During a long event loop iteration, send the
     * frame on peer connection `conn` every BUSY_NOTICE_MS, between whole frames. */
    SERVER_BUSY_NOTICE,
    /* Keep a copy of the frame in `bytes`. Send the frame on peer connection `conn` every
     * KEEPALIVE_MS, between whole frames, even while the event loop is blocked. If `bytes` is
     * empty, stop sending that frame. */
    SERVER_KEEPALIVE,
};

enum { BUSY_NOTICE_MS = 100, KEEPALIVE_MS = BUSY_NOTICE_MS };

/* An exit code that asks the host to restart the server with the same directory and
 * settings. A host that cannot restart exits with code 1. */
enum { SERVER_RESTART_CODE = 75 };

enum server_log_level { LOG_DEBUG = 1, LOG_INFO, LOG_WARNING, LOG_ERROR };

struct server_action {
    enum server_action_kind kind;
    struct conn_id conn;
    struct bytes bytes;    /* The payload, for the kinds that mention `bytes`. */
    struct group_id group; /* For SERVER_ROLLBACK: the Raft group of the entries. */
    /* For SERVER_SEND: the connection has more output queued. The next iteration returns
     * that output once server_on_sent() has reported all of `bytes` as sent. */
    bool has_more;
    const char *text;
    enum server_log_level level;
    int code;
    struct wal_op wal_op;
    struct kv_job *job;
};

struct server_actions {
    const struct server_action *at;
    uint32_t n;
    /* Latest time at which the host must call server_end_iteration() again, or 0 if no
     * timer is pending. */
    struct instant wake_at;
};
