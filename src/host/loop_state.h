/* SPDX-License-Identifier: Apache-2.0 */
/* The inside of loop: for loop.c (turns), conn.c (connections) and dial.c (making them).
 *
 * L1  a connection is in `conns` from its creation until on its close, and the server knows
 *     it exactly while its state is CONN_DIALING or CONN_OPEN
 * L2  `soon` is active whenever the server was told something after its last turn end, but that all was sent
 */
#pragma once

#include <uv.h>

#include "base/hmap.h"
#include "host/disk/job_thread.h"
#include "host/disk/rollback.h"
#include "host/disk/wal_thread.h"
#include "host/loop.h"
#include "host/net/socket_batch.h"
#include "host/os/fatal.h"
#include "host/os/stall_log.h"
#include "host/os/stopwatch.h"

enum conn_state {
    CONN_DIALING = 0, /* resolving and connecting; only those that the server asked for */
    CONN_OPEN,
    CONN_LINGERING, /* given up by the server, with bytes still to be written */
    CONN_CLOSING,   /* libuv is asked to close it */
};

struct host_conn {
    uv_tcp_t tcp;
    int fd; /* of it, while it is open */
    struct loop *loop;
    struct conn_id id;
    enum conn_state state;
    bool is_client, reading, failed;

    uv_write_t write; /* under way while out != NULL */
    uint8_t *out;
    bool has_tail;       /* its last bytes, in a write of their own */
    bool owes_writable;  /* the server waits for server_writable() */
    struct bytes unsent; /* of this turn's SEND: what is not on its way */

    uv_getaddrinfo_t resolve;
    uv_connect_t connect;
    struct addrinfo *addresses, *next_address;
    bool resolving, handle_closed;
    bool again; /* the closed handle is to try next_address */
    int error;  /* of the last address tried */

    uint64_t deadline_ns; /* while in the list of those that have one */
    struct host_conn *timed_next, **timed_link; /* link NULL: not in the list */
};

struct sent {
    struct conn_id conn;
    size_t taken;
};

/* One port at each address of a name: "localhost" has an IPv4 and an IPv6 one. */
enum { LISTENERS_MAX = 16 };
struct listeners {
    uv_tcp_t at[LISTENERS_MAX]; /* those that could not be had are closing */
    uint32_t n;
    struct endpoint endpoint;
    const char *flag;
};

struct loop {
    uv_loop_t uv;
    struct listeners for_clients, for_peers;
    uv_timer_t wake, sweep, rollback_again;
    int fine_fd;      /* a timer for less than the millisecond of the others */
    uint64_t fine_ns; /* what it is set to, by the clock of the system; 0: not set */
    uv_signal_t terminate, interrupt, hangup;

    const struct log *log;
    uint32_t clients_max, n_clients;
    uint32_t n_peers; /* accepted */
    uint64_t start_ns, accept_complained_ns[2];

    /* An epoll that all the process sleeps in: connections that have something to be read, a thread that has
     * done something, the fine timer, and libuv, which has all else. */
    int ready_fd;
    int done_fd; /* an eventfd, of the threads */
    struct socket_batch *batch;
    uint8_t *slices; /* into which many are read at once */

    struct server *server;
    struct wal_thread *wal;
    struct wal_thread *syncer; /* syncs beside it what is not waited for */
    struct wal_thread *maker;  /* makes new files, which takes its time */
    struct job_thread *jobs;
    const char *rollback_dir;
    uint32_t rollback_files;
    struct kv_job *rollback_late; /* failed: run again by rollback_again */

    struct mem mem;    /* of the map */
    struct hmap conns; /* id -> struct host_conn */
    uint64_t next_id;  /* odd: accepted */
    struct host_conn *timed;
    struct host_conn **failed; /* found broken while actions were performed */
    struct sent *sent;         /* told to the server once all actions are performed */
    size_t n_failed, failed_cap, n_sent, sent_cap;
    bool more;   /* wait behind what was sent */
    bool writes; /* the loop itself, what there is for the log */

    bool iteration_open; /* the server has been told the time of this turn */
    uint32_t events_max; /* that the next turn takes: few, if each brings much to read */
    bool soon;           /* the turn is to be ended without sleeping before */
    bool stopping, exiting, ended;
    uint64_t stop_ns;
    int exit_code;
    struct trace trace;
    struct stopwatch watch;
    struct stall_log stalls;
};

/* Before each event: gives the server the time if it is the first of the turn, and makes
 * sure that the turn will be ended.  False: the server is gone. */
bool loop_event(struct loop *loop, const char *what, uint64_t a, uint64_t b);

/* ---- listen.c ---- */
/* Takes the port at every address that this machine has of the name. */
MUST_USE bool listeners_bind(struct listeners *l, struct loop *loop,
                             const struct endpoint *endpoint, const char *flag,
                             char why[LOOP_ERROR_MAX]);
/* Accepts from now on; `text` is where, or why not. */
MUST_USE bool listeners_open(struct listeners *l, char text[LOOP_ERROR_MAX]);
bool listeners_have(const struct listeners *l, const uv_stream_t *listener);
void listeners_close(struct listeners *l);

/* ---- conn.c ---- */
void conns_open(struct loop *loop);
void conns_receive(struct loop *loop, struct host_conn *const *ready, uint32_t n);
void conns_free(struct loop *loop);
void conns_send(struct loop *loop, const struct server_actions *actions); /* every SEND */
struct host_conn *conn_new(struct loop *loop, struct conn_id id, bool is_client);
void conn_opened(struct host_conn *c, bool dialed); /* tells the server, begins to read */
void conn_on_accept(uv_stream_t *listener, int status);
void conn_read(struct host_conn *c, bool on);
void conn_give_up(
    struct host_conn *c); /* the server did: write what it sent, and close */
void conn_lost(struct host_conn *c, const char *why); /* tells the server, and closes */
/* The same, when actions are being performed: once the last of them is. */
void conn_fail_later(struct host_conn *c, int error);
void conn_close(struct host_conn *c); /* at once, telling nobody */
void conn_on_handle_closed(uv_handle_t *handle);
void conn_free_if_done(struct host_conn *c);
void conn_set_deadline(struct host_conn *c, uint64_t ms);
void conn_clear_deadline(struct host_conn *c);
void conn_on_sweep(uv_timer_t *timer);

/* ---- dial.c ---- */
void dial_begin(struct host_conn *c, const char *address);
void dial_next(struct host_conn *c);
void dial_timeout(struct host_conn *c); /* the address tried has not answered */
void dial_end(struct host_conn *c);     /* forgets what is left of it */
