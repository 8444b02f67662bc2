/* SPDX-License-Identifier: Apache-2.0 */
/* The proxy is the event loop's side of the I/O threads. It turns the core's actions into
 * messages for the workers, and their messages into events for the core, so the core cannot
 * distinguish these clients from the event loop's own. io/protocol.h describes the messages.
 *
 * Only the event loop's thread calls these functions. The functions that take a connection
 * id ignore an unknown id. No message reaches a worker before io_proxy_publish(). */
#pragma once

#include <time.h>

#include "host/io/worker.h"
#include "host/tls/credentials.h"

struct io_proxy;
struct loop;

/* Creates the proxy and config->io_threads - 1 workers, which wake the event loop through
 * the eventfd `loop_fd`. `credentials` is NULL without TLS. Returns NULL with errno set on
 * failure. */
struct io_proxy *io_proxy_new(struct loop *loop, const struct config *config,
                              struct tls_credentials *credentials, int loop_fd,
                              enum io_mutant mutant);
/* Starts a thread for each worker. Returns false with errno set on failure. */
MUST_USE bool io_proxy_start(struct io_proxy *p);
/* Stops the threads, closes the remaining connections and frees the proxy. */
void io_proxy_free(struct io_proxy *p);
/* Makes the workers use reloaded credentials for new handshakes. */
void io_proxy_set_credentials(struct io_proxy *p, struct tls_credentials *credentials);

/* Gives the socket of a new client to the thread with the fewest clients. */
void io_proxy_add_client(struct io_proxy *p, struct conn_id id, int fd, const char *address,
                         enum client_port port);
/* Ends the oldest handshake of the thread that has the most unfinished handshakes. */
void io_proxy_abort_oldest_handshake(struct io_proxy *p);

/* ---- actions; these functions do not call the core ---- */
/* Performs a SERVER_SEND. Returns true if the bytes were copied, in which case
 * io_proxy_report_sent() reports them as sent. */
bool io_proxy_send(struct io_proxy *p, struct conn_id id, struct bytes bytes);
/* Performs a SERVER_PAUSE or a SERVER_RESUME. */
void io_proxy_set_paused(struct io_proxy *p, struct conn_id id, bool is_paused);
/* Performs a SERVER_CLOSE. */
void io_proxy_close(struct io_proxy *p, struct conn_id id);
/* Closes all connections after their remaining output, because the server exits. */
void io_proxy_close_all(struct io_proxy *p);
/* Passes the collected messages to the workers. */
void io_proxy_publish(struct io_proxy *p);

/* ---- events ---- */
/* Calls server_on_sent() for the copied sends, and returns whether any call returned true. */
bool io_proxy_report_sent(struct io_proxy *p);
/* Returns false if io_proxy_receive() has work. Otherwise the next message wakes the event
 * loop. */
bool io_proxy_may_sleep(struct io_proxy *p);
/* Passes the workers' messages to the core. The event loop must end an iteration before it
 * calls this function again. */
void io_proxy_receive(struct io_proxy *p);

/* ---- inspection ---- */
/* Returns the number of sockets that the workers may have open. */
uint32_t io_proxy_socket_count(const struct io_proxy *p);
/* Returns how many of those sockets have not finished the TLS handshake. */
uint32_t io_proxy_handshake_count(const struct io_proxy *p);

struct io_thread_usage {
    uint32_t n_clients;
    clockid_t cpu_clock;
};
/* Describes the thread of worker `index`. Returns false if there is no such thread. */
bool io_proxy_get_thread_usage(const struct io_proxy *p, size_t index, struct io_thread_usage *out);
/* Returns worker `index`, for a test that starts no threads. */
struct io_worker *io_proxy_get_worker(const struct io_proxy *p, size_t index);
