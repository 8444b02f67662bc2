/* SPDX-License-Identifier: Apache-2.0 */
/* The messages between the event loop and an I/O thread.
 *
 *    socket ◄──► net ◄──► worker ◄══ two queues ══► proxy ◄──► core
 *    └────────  I/O thread  ───┘                    └─ event loop ┘
 *
 * The *worker* (worker.h) owns a connection's socket and TLS state. The *proxy* (loop/io_proxy.h)
 * represents the connection to the core. Neither side waits for the other.
 *
 * The core counts the memory of its client buffers, but not the bytes between the threads.
 * Those bytes are therefore limited. Bytes are *unconfirmed* until the receiver has passed
 * them on and has returned their number as *credit*. Every message carries the
 * connection's credit, so a request and its reply need no further messages.
 *
 * Output. The proxy *copies* a send into the queue and reports it to the core as sent,
 * provided that at most IO_COPY_BYTES are then unconfirmed. Otherwise the proxy *lends*
 * the core's buffer to the worker, and calls server_on_sent() only when the worker has
 * reported how much the socket accepted. So large replies are not copied, and the replies
 * for a slow client stay in the core, where the output limits apply.
 *
 * Input. The worker stops reading a connection at IO_INPUT_MAX_BYTES of unconfirmed input.
 * The input above IO_INPUT_MIN_BYTES also has a limit for all connections together. The
 * last read may exceed a limit by NET_SLICE_BYTES and one TLS record. If input arrives
 * after the core has paused the connection, the proxy holds that input.
 *
 * Closing. The end of the input does not close the socket, because replies may still be on
 * their way. The proxy first delivers all input, then reports the close to the core, and
 * then sends IO_CLOSE. The worker sends IO_CLOSED exactly once for each connection, and
 * drops later messages for that connection. */
#pragma once

#include <stdint.h>

enum {
    IO_COPY_BYTES = 16 << 10,
    IO_INPUT_MIN_BYTES = 16 << 10,
    IO_INPUT_MAX_BYTES = 256 << 10,
    /* Limit for all connections, divided equally among the I/O threads. */
    IO_INPUT_SHARED_BYTES = 4 << 20,
    /* A worker reads no sockets while this many bytes wait for the event loop. This also
     * limits the length of an event loop iteration. */
    IO_QUEUE_TO_LOOP_BYTES = 128 << 10,
    /* While this many bytes are queued for the worker, the proxy passes output by reference instead
     * of copying it. */
    IO_QUEUE_TO_WORKER_BYTES = 1 << 20,
};

/* The messages from the proxy to the worker. */
enum io_request {
    IO_ADOPT,         /* Take over the new connection whose descriptor is `value`. */
    IO_SEND_COPY,     /* Send the payload. */
    IO_SEND_BORROWED, /* Send the struct bytes in the payload, and reply with IO_SENT. */
    IO_CREDIT,        /* Has no effect except to return flow control credit. */
    IO_PAUSE,
    IO_RESUME,
    IO_CLOSE,         /* Write the remaining output, and close the socket. */
    IO_TLS_CONTEXT,   /* The payload is a reference to the SSL_CTX for new handshakes. */
    IO_END_HANDSHAKE, /* End the oldest unfinished handshake, to free its descriptor. */
    IO_STOP,
};

/* The messages from the worker to the proxy. */
enum io_event {
    /* `value` is 1 for TLS. The payload is the user that the client's certificate names. */
    IO_OPENED,
    IO_DATA,
    /* The socket accepted `value` borrowed bytes. If that was not all, IO_WRITABLE follows. */
    IO_SENT,
    IO_WRITABLE,
    IO_READ_PROGRESS, /* A client whose socket is full has read some of its output. */
    IO_TLS_FAILED,    /* The payload is a struct tls_error. */
    IO_INPUT_ENDED,
    IO_CLOSED, /* The worker also no longer uses any borrowed bytes. */
};

/* Deliberate bugs, which the unit test must catch. */
enum io_mutant {
    IO_MUTANT_NONE = 0,
    IO_MUTANT_CLOSE_OVERTAKES_INPUT,
    IO_MUTANT_CLOSE_OVERTAKES_OUTPUT,
    IO_MUTANT_LOST_WAKEUP,
    IO_MUTANT_DELIVER_WHILE_PAUSED,
    IO_MUTANT_IGNORE_INPUT_LIMIT,
    IO_MUTANT_IGNORE_OUTPUT_LIMIT,
    IO_MUTANTS,
};
