/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the Raft message decoder and the Raft core. The input is a sequence of messages,
 * each preceded by a length. A message that decodes must encode to the same bytes, and is
 * then delivered to a follower, a candidate and a leader. Their invariants must hold for
 * any message, because a faulty peer must not be able to crash a server. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "replication/raft/raft.h"

enum { ENTRIES_MAX = 64, N_CORES = 3 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void run_iteration(struct raft *raft, struct raft_event event)
{
    struct raft_out out;

    raft_step(raft, &event);
    raft_end_iteration(raft, event.now, &out);
    if (out.write_seq > 0) {
        raft_step(raft, &(struct raft_event){
                            .kind = RAFT_DURABLE, .now = event.now, .write_seq = out.write_seq});
        raft_end_iteration(raft, event.now, &out);
    }
}

static void deliver_message(struct raft *raft, struct instant now, const struct raft_msg *msg)
{
    run_iteration(raft, (struct raft_event){.kind = RAFT_RECV, .now = now, .msg = msg});
}

/* Creates the core of server 1 in a group of three. `votes` is the number of grants from
 * server 2, which makes the core a follower, a candidate or a leader. */
static struct raft *core_new(struct mem *mem, uint32_t votes)
{
    const struct raft_settings settings = {
        .self = {1},
        .election_ns = NS_PER_SEC,
        .heartbeat_ns = NS_PER_SEC / 10,
        .append_entries_max = 16,
        .append_bytes_max = 4096,
        .inflight_max = 4,
        .inflight_bytes_max = 4096,
        .uncommitted_bytes_max = 4096,
        .log_bytes_max = 4096,
        .seed = 7,
        .mem = mem,
    };
    const struct raft_start start = {
        .config = {.voters = {{1}, {2}, {3}}, .n_voters = 3},
        .now = {NS_PER_SEC},
    };
    const struct instant now = {10 * NS_PER_SEC};
    struct raft *raft = raft_new(&settings, &start);
    const struct raft_entry entry = {{1}, {1}, RAFT_COMMAND, BYTES_OF("one"), NULL};

    deliver_message(raft, start.now,
                    &(struct raft_msg){.kind = RAFT_APPEND,
                                       .from = {2},
                                       .to = {1},
                                       .term = {1},
                                       .n_entries = 1,
                                       .entries = &entry,
                                       .commit = {1}});
    if (votes == 0) return raft;
    run_iteration(raft, (struct raft_event){.kind = RAFT_TICK, .now = now});
    deliver_message(
        raft, now,
        &(struct raft_msg){.kind = RAFT_PREVOTE_REPLY, .from = {2}, .to = {1}, .term = {2}});
    if (votes == 1) return raft;
    deliver_message(
        raft, now,
        &(struct raft_msg){.kind = RAFT_VOTE_REPLY, .from = {2}, .to = {1}, .term = {2}});
    return raft;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct cursor in = {data, data + size};
    struct raft *cores[N_CORES];
    struct instant now = {20 * NS_PER_SEC};
    struct bytes encoded;

    for (uint32_t i = 0; i < N_CORES; i++)
        cores[i] = core_new(&mem, i);
    while (get_blob(&in, &encoded)) {
        struct raft_entry entries[ENTRIES_MAX];
        struct raft_msg msg;
        if (!raft_msg_decode(encoded, &msg, entries, ENTRIES_MAX)) continue;

        struct buf again = buf_new(&mem);
        raft_msg_encode(&again, &msg);
        check(bytes_equal(buf_bytes(&again), encoded));
        buf_free(&again);

        now.ns += NS_PER_SEC / 10;
        msg.to.v = 1;
        for (uint32_t i = 0; i < N_CORES; i++)
            deliver_message(cores[i], now, &msg);
    }
    for (uint32_t i = 0; i < N_CORES; i++)
        raft_free(cores[i]);
    check(mem.used == 0);
    return 0;
}
