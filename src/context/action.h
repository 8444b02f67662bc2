/* SPDX-License-Identifier: Apache-2.0 */
/* action - what a server wants done, by the world that drives it. */
#pragma once

#include "base/ids.h"
#include "store/disk/kv.h"
#include "wal/wal.h"

enum server_action_kind {
    SERVER_SEND = 1, /* bytes to client or peer `conn`; then call server_sent() */
    SERVER_CLOSE,    /* close `conn` (after what was sent so far); text: why */
    SERVER_PAUSE,    /* read no more from `conn` until RESUME */
    SERVER_RESUME,
    SERVER_DIAL,     /* connect to text "host:port" as peer connection `conn` */
    SERVER_WAL,      /* perform wal_op */
    SERVER_JOB,      /* run job on the checkpoint thread */
    SERVER_ROLLBACK, /* keep what `bytes` say (server_rollback_lines()) as file `text` of
                      * rollback/, unless it is there already; then server_rollback_done() */
    SERVER_LOG,      /* a line for the operator */
    SERVER_EXIT,     /* end with code; text: why.  After it nothing more is called */
    SERVER_READY,    /* recovered and identified: open the client port now */
};

/* An exit code: begin again on the same directory, with the same settings.  For a world that can't it is
 * trouble, 1. */
enum { SERVER_AGAIN = 75 };

enum server_log_level { LOG_DEBUG = 1, LOG_INFO, LOG_WARNING, LOG_ERROR };

struct server_action {
    enum server_action_kind kind;
    struct conn_id conn;
    struct bytes bytes;    /* SEND, ROLLBACK */
    struct group_id group; /* ROLLBACK */
    bool more; /* SEND: further bytes of this connection wait behind these: after
                           * server_sent() of all of them the next turn gives the rest */
    const char *text;
    enum server_log_level level;
    int code;
    struct wal_op wal_op;
    struct kv_job *job;
};

struct server_actions {
    const struct server_action *at;
    uint32_t n;
    struct instant
        wake; /* call server_end_iteration() at this time at the latest; 0: no need */
};
