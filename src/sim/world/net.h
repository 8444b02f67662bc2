/* SPDX-License-Identifier: Apache-2.0 */
/* The simulated network. The network connects nodes (machines and clients) by streams
 * that behave like TCP connections. The bytes of each direction arrive in order and once,
 * after a delay, or not at all. A link can be cut in one direction. Bytes on that link
 * then wait and arrive late, or the connection breaks.
 *
 * FAULT_LOSSY_NETWORK is worse than TCP: this fault drops, duplicates and reorders whole frames
 * between servers, provided that they contain only Raft messages. Raft must tolerate
 * that. Frames with forwarded requests are never touched, because servers rely on the
 * connection to deliver them once.
 *
 * Each machine is in a region, and all connections between two regions share one link,
 * which has a round trip and a rate in each direction. Bytes wait in the sender's socket
 * buffer until the link takes them, and the link takes one packet from each connection in
 * turn. A small message therefore waits for all earlier bytes of its own connection, but
 * hardly for other connections. A full socket buffer accepts no more bytes.
 *
 * Streams are freed only by net_free(). */
#pragma once

#include "base/buf.h"
#include "base/prng.h"
#include "sim/report.h"
#include "sim/world/timeline.h"

enum { NET_NODES_MAX = 528, NET_REGIONS_MAX = 4 };

struct sim_conn;
struct net_chunk;
struct net_pipe;

/* One direction of the link between two regions. */
struct net_link {
    uint64_t rtt_ns; /* The round-trip time, or 0 if the link adds no delay. */
    uint32_t mbit;   /* The rate in Mbit/s, or 0 if unlimited. */
    uint64_t carried_bytes;
    uint64_t busy_until_ns; /* When the link can take the next packet. */
    /* The pipes that have unsent bytes, in the order in which the link serves them. */
    struct net_pipe *first, *last;
    bool is_scheduled;
};

struct net_pipe {
    struct net_stream *stream;
    struct net_link *link;         /* NULL if both ends are in one region. */
    struct net_chunk *head, *tail; /* Chunks in transit, oldest first. */
    /* The chunks from `unsent` to `tail` are still in the sender's socket buffer. */
    struct net_chunk *unsent;
    uint64_t unsent_bytes;
    bool is_queued; /* The pipe is in the queue of its link, followed by `next`. */
    struct net_pipe *next;
    /* The most recently sent bytes arrive at `last_arrival_ns`. */
    uint64_t in_flight_bytes, last_arrival_ns;
    /* When the first chunk began to wait because the link is cut. */
    uint64_t blocked_since_ns;
    /* `is_blocked` means that the bytes are waiting because the link is cut. */
    bool is_blocked, is_sender_closed, is_receiver_closed;
    bool sender_awaits_space;
    struct buf readable; /* Bytes that have arrived but have not been read. */
    bool has_eof_arrived;
    /* The bytes of an incomplete frame, kept until the sender writes the rest. */
    struct buf partial_frame;
    struct buf delayed_frame; /* A frame that is held back so that later frames overtake it. */
    /* This many more frames are delivered before `delayed_frame`. */
    uint32_t n_frames_to_overtake;
};

struct net_end {
    uint32_t node;
    uint64_t process_id; /* The id of the server process, or 0 for a client. */
    struct conn_id conn;
    /* The server or client at this end was notified that the connection opened, and has
     * not closed the connection. */
    bool is_open;
};

struct net_stream {
    uint64_t id;              /* Identifies the simulated connection. Ids start at 1. */
    bool is_peer;             /* True if both ends are servers. */
    struct net_end ends[2];   /* ends[0] is the end that dialed. */
    struct net_pipe pipes[2]; /* pipes[i] carries the bytes that ends[i] sends. */
    struct sim_conn *caller;  /* The client that dialed (workloads/sim_conn.h), or NULL. */
};

enum net_accept_result { NET_ACCEPTED = 1, NET_REFUSED, NET_NO_RESPONSE };

/* Callbacks for network events. `side` is the index of the stream end that gets the
 * event. */
struct net_callbacks {
    void *ctx;
    /* Handles an incoming connection. To accept, the callback fills in `process_id` and `conn` of
     * s->ends[1] and returns NET_ACCEPTED. After NET_NO_RESPONSE, the connection attempt times
     * out. */
    enum net_accept_result (*on_accept)(void *ctx, struct net_stream *s);
    void (*on_opened)(void *ctx, struct net_stream *s, int side);
    /* Reports a failed connection attempt to the end that dialed. */
    void (*on_dial_failed)(void *ctx, struct net_stream *s, const char *why);
    void (*on_readable)(void *ctx, struct net_stream *s, int side);
    void (*on_writable)(void *ctx, struct net_stream *s, int side);
    void (*on_closed)(void *ctx, struct net_stream *s, int side);
    bool (*has_power)(void *ctx, uint32_t node);
};
struct net {
    struct mem *mem;
    struct timeline *time;
    struct prng prng;
    struct net_callbacks callbacks;
    uint64_t *marks;
    uint64_t delay_min_ns, delay_max_ns;
    bool has_slow_connects;        /* One connection attempt in 50 takes up to 3 s longer. */
    uint8_t region[NET_NODES_MAX]; /* Each machine's region. Unused for clients. */
    /* Indexed by [source region][destination region]. */
    struct net_link links[NET_REGIONS_MAX][NET_REGIONS_MAX];
    /* Split the bytes between servers into protocol frames, so that FAULT_LOSSY_NETWORK can
     * drop, duplicate and reorder whole frames. */
    bool splits_frames;
    /* Current chance, in thousandths, that a frame is dropped, duplicated or delayed. */
    uint32_t frame_faults_per_mille;
    /* n_cuts[from][to] is the number of faults that cut this direction. */
    uint16_t n_cuts[NET_NODES_MAX][NET_NODES_MAX];
    /* Multiplies the delay of each node's links. 1 is normal. */
    uint32_t delay_factor[NET_NODES_MAX];
    struct net_stream **streams;
    uint64_t n_streams, cap;
    struct buf stream_ids_by_node[NET_NODES_MAX]; /* The ids (u32) of each node's streams. */
};

void net_init(struct net *n, struct mem *mem, struct timeline *time, uint64_t seed);
void net_free(struct net *n);

/* Starts a connection from `node` to `target` and returns the stream. The callback `on_opened` or
 * `on_dial_failed` reports the result. */
struct net_stream *net_dial(struct net *n, uint32_t node, uint64_t process_id, struct conn_id conn,
                            uint32_t target, bool is_peer);
/* Sets the round trip and the rate (0: unlimited) between two regions, in both
 * directions. The link may be changed while it is in use. */
void net_set_link(struct net *n, uint32_t a, uint32_t b, uint64_t rtt_ns, uint32_t mbit);
/* Returns how many bytes net_send() would accept from end `side` of the connection. */
uint64_t net_send_space(const struct net_stream *s, int side);
/* Sends as many bytes from end `side` of the connection as fit in the simulated TCP
 * window and socket buffer. Returns the number of bytes sent. */
size_t net_send(struct net *n, struct net_stream *s, int side, struct bytes bytes);
/* Sends a client's request, even if the request is larger than the TCP window. */
void net_send_all(struct net *n, struct net_stream *s, struct bytes bytes);
/* Removes the first `len` bytes from the receive buffer at end `side` of the
 * connection. */
void net_consume_received(struct net *n, struct net_stream *s, int side, size_t len);
/* Closes end `side` of the connection. The other end sees the close after the bytes that
 * were already sent. */
void net_close(struct net *n, struct net_stream *s, int side);
/* Closes only the sending direction of this side, like shutdown(SHUT_WR). */
void net_shutdown_write(struct net *n, struct net_stream *s, int side);
/* Resets the connection. Both ends are notified soon, and bytes in transit are lost. */
void net_reset_stream(struct net *n, struct net_stream *s);
/* Ends the connections of a process. After a kill, the kernel closes them. After a power cut, the
 * other ends get no notice and time out. */
void net_end_process_streams(struct net *n, uint32_t node, uint64_t process_id, bool is_power_cut);

/* Cuts the link in one direction. Cuts nest, so each needs its own net_heal_link(). */
void net_cut_link(struct net *n, uint32_t from, uint32_t to);
/* Undoes one net_cut_link(). When no cut of this link remains, each affected connection either
 * delivers its waiting bytes or breaks. */
void net_heal_link(struct net *n, uint32_t from, uint32_t to);
/* Resets every open connection of the node. */
void net_reset_node_streams(struct net *n, uint32_t node);

/* Returns the bytes that have arrived at this side and have not been consumed. */
static inline struct buf *net_receive_buffer(struct net_stream *s, int side)
{
    return &s->pipes[1 - side].readable;
}
