/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the peer port of a running cluster: the handshake, and the handlers of frames and
 * messages. The checks of memory_cluster.h must hold.
 *
 * The input is a sequence of steps: u8 enum step, u8 receiver, u8 sender, u8 kind, u8 group,
 * blob body. The target adds valid headers and checksums. Only the receiver runs after a
 * step, so a later step can reply to the receiver's request before the real server does.
 *
 * Replication trusts the members, so a well-formed false message can break its invariants.
 * raft_msg_fuzz.c, causal_fuzz.c and paxos_fuzz.c cover those messages instead. */
#include "fuzz_cluster.h"
#include "wire/frame.h"

enum step {
    STEP_MESSAGE,  /* A message on the connection between two members. */
    STEP_FRAME,    /* A frame on that connection. */
    STEP_NEW_CONN, /* A frame on a new connection, from server id `group` or from none. */
    STEP_CLIENT,   /* Data from a client. */
    STEP_RUN,      /* All servers run. */
    STEP_END
};

enum { STEPS_MAX = 32, RUN_MS = 100 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct step_header {
    uint8_t step, to, from, kind, group;
};

static void send_frame(struct memory_socket *from, struct frame f)
{
    struct buf out = buf_new(from->unread.mem);
    const size_t start = frame_begin(&out, &f);

    buf_put(&out, f.body.at, f.body.len);
    frame_end(&out, start);
    memory_socket_send(from, buf_bytes(&out));
    buf_free(&out);
}

static enum frame_kind frame_kind_of(uint8_t byte)
{
    const uint8_t kind = byte % FRAME_KIND_END;

    return kind == 0 ? FRAME_BATCH : (enum frame_kind)kind;
}

static void send_as_member(struct step_header h, struct bytes body)
{
    struct memory_socket *link = memory_cluster_find_link(h.from, h.to);
    if (link == NULL) return;

    struct buf message = buf_new(link->unread.mem);
    struct frame f = {frame_kind_of(h.kind), link->cluster,     {h.from + 1u},
                      {h.to + 1u},           link->incarnation, body};

    if (h.step == STEP_FRAME) {
        if (f.kind != FRAME_BATCH) send_frame(link, f);
        return;
    }
    const uint8_t kind = h.kind % MESSAGE_KIND_END;
    if (kind == 0 || kind == MESSAGE_RAFT || kind == MESSAGE_CAUSAL) return;
    const size_t start = message_begin(&message, (struct group_id){h.group},
                                       (enum message_kind)kind);
    buf_put(&message, body.at, body.len);
    message_end(&message, start);
    f.kind = FRAME_BATCH;
    f.body = buf_bytes(&message);
    send_frame(link, f);
    buf_free(&message);
}

static void send_on_new_conn(struct memory_socket *conn, struct step_header h, struct bytes body)
{
    send_frame(conn, (struct frame){.kind = frame_kind_of(h.kind),
                                    .cluster.v = h.group == 0 ? 0 : memory_cluster_id().v + h.from,
                                    .from.v = h.group,
                                    .incarnation.v = 1,
                                    .body = body});
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct cursor in = cursor_of((struct bytes){data, size});
    struct memory_socket *clients[CLUSTER_SERVERS], *new_conns[CLUSTER_SERVERS];
    struct bytes header, body;

    fuzz_cluster_begin();
    for (uint32_t i = 0; i < CLUSTER_SERVERS; i++) {
        clients[i] = memory_cluster_connect(i, false);
        new_conns[i] = memory_cluster_connect(i, true);
    }
    for (uint32_t n = 0; n < STEPS_MAX && get_bytes(&in, 5, &header) && get_blob(&in, &body) &&
                         body.len <= FRAME_BYTES_MAX / 2;
         n++) {
        const struct step_header h = {header.at[0] % STEP_END, header.at[1] % CLUSTER_SERVERS,
                                      header.at[2] % CLUSTER_SERVERS, header.at[3], header.at[4]};
        if (h.step == STEP_MESSAGE || h.step == STEP_FRAME) send_as_member(h, body);
        if (h.step == STEP_NEW_CONN) send_on_new_conn(new_conns[h.to], h, body);
        if (h.step == STEP_CLIENT) memory_socket_send(clients[h.to], body);
        if (h.step == STEP_RUN) memory_cluster_run(RUN_MS);
        memory_cluster_iterate(h.to);
    }
    memory_cluster_run(RUN_MS);
    memory_cluster_end();
    return 0;
}
