/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for LOCK ATTACH. In each round, a client takes a new lock and attaches
 * the list `ends` and the string `stays`. It overwrites `stays`, and then pushes to `ends` in
 * cross-shard transactions until the lock has ended. At last it tries to attach the key `late` with
 * the old token. A request with an unknown outcome ends the round, unless it may be repeated.
 *
 *    AT1  An attached key exists exactly as long as its lock.
 *    AT2  An overwritten key survives the lock.
 *    AT3  A transaction whose LOCK ATTACH has a stale token writes nothing.
 *    AT4  The lock ends although transactions keep using its key. Each round must finish. */
#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"
#include "sim/workloads/workload.h"

enum step { ACQUIRE = 0, ATTACH, OVERWRITE, PUSH, RELEASE, READ, ATTACH_LATE, READ_LATE };

struct round {
    enum step step;
    uint32_t number, replies_left;
    int64_t token;
    char lock[32]; /* Also the prefix of the keys. */
};

struct attach_state {
    struct round rounds[WORKLOAD_CLIENTS];
};

static void send_step(struct workload_client *client, struct round *r)
{
    static const uint32_t n_replies[] = {1, 5, 1, 4, 1, 6, 4, 6};
    const unsigned other = (unsigned)prng_below(&client->prng, 8);
    const char *l = r->lock;

    r->replies_left = n_replies[r->step];
    switch (r->step) {
    case ACQUIRE:
        snprintf(r->lock, sizeof r->lock, "own:{%u.%u}", client->index, ++r->number);
        workload_send(client, "LOCK ACQUIRE %s %" PRIu64, l,
                      prng_range(&client->prng, 50, 800) +
                          4 * workload_round_trip_ns(client->run->world) / NS_PER_MS);
        break;
    case ATTACH:
        workload_send(client,
                      "MULTI\r\nRPUSH %sends 1\r\nSET %sstays 1\r\n"
                      "LOCK ATTACH %s %" PRId64 " %sends %sstays\r\nEXEC",
                      l, l, l, r->token, l, l);
        break;
    case OVERWRITE: workload_send(client, "MSET %sstays 2 own:other%u 1", l, other); break;
    case PUSH:
        workload_send(client, "MULTI\r\nRPUSHX %sends 2\r\nSET own:other%u 2\r\nEXEC", l, other);
        break;
    case RELEASE: workload_send(client, "LOCK RELEASE %s %" PRId64, l, r->token); break;
    case ATTACH_LATE:
        workload_send(client, "MULTI\r\nSET %slate 1\r\nLOCK ATTACH %s %" PRId64 " %slate\r\nEXEC",
                      l, l, r->token, l);
        break;
    case READ:
    case READ_LATE:
        workload_send(client,
                      "MULTI\r\nEXISTS %sends\r\nEXISTS %sstays\r\nEXISTS %slate\r\n"
                      "LOCK INFO %s\r\nEXEC",
                      l, l, l, l);
        break;
    }
}

static void send_next_request(struct workload_client *client)
{
    struct attach_state *state = client->run->state;
    bool is_idle = !workload_has_pending_requests(client->run);

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        is_idle &= state->rounds[i].step == ACQUIRE;
    if (!client->run->is_finishing || state->rounds[client->index].step != ACQUIRE)
        send_step(client, &state->rounds[client->index]);
    else if (is_idle)
        client->run->is_done = true;
}

/* Checks the reply to READ or READ_LATE, and returns whether the lock is held. */
static bool check_keys(struct world *w, const struct round *r, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    int64_t n, ends, stays, late;

    check(reply_read_header(&in, '*', &n) && reply_read_header(&in, ':', &ends) &&
          reply_read_header(&in, ':', &stays) && reply_read_header(&in, ':', &late));
    const bool is_held = !bytes_start_with((struct bytes){in.at, cursor_remaining(&in)}, "$-1");
    if ((ends != 0) != is_held)
        world_fail(w, "the key of %s %s its lock (AT1)", r->lock,
                   is_held ? "has ended before" : "outlives");
    if (stays == 0) world_fail(w, "%s has deleted an overwritten key (AT2)", r->lock);
    if (late != 0) world_fail(w, "a stale token has left a key of %s (AT3)", r->lock);
    return is_held;
}

static enum step next_step(struct workload_client *client, struct round *r, bool is_ok,
                           struct bytes reply)
{
    struct world *w = client->run->world;

    switch (r->step) {
    case ACQUIRE: return is_ok && reply_read_int(reply, &r->token) ? ATTACH : ACQUIRE;
    case ATTACH:
        return is_ok && bytes_start_with(reply, "*3\r\n:1\r\n+OK\r\n:2") ? OVERWRITE : ACQUIRE;
    case OVERWRITE: return is_ok ? READ : OVERWRITE;
    case PUSH: return prng_chance(&client->prng, 700) ? PUSH : READ;
    case RELEASE: return READ;
    case ATTACH_LATE: return READ_LATE;
    case READ:
        if (!is_ok) return READ;
        if (!check_keys(w, r, reply)) return ATTACH_LATE;
        return prng_chance(&client->prng, 100) ? RELEASE : PUSH;
    case READ_LATE:
        if (!is_ok) return READ_LATE;
        (void)check_keys(w, r, reply);
        w->report.marks[MARK_attached_keys_ended]++;
    }
    return ACQUIRE;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct round *r = &((struct attach_state *)client->run->state)->rounds[client->index];

    client->is_waiting = reply.len > 0 && --r->replies_left > 0;
    if (!client->is_waiting) r->step = next_step(client, r, outcome == OUTCOME_OK, reply);
}

const struct workload workload_attached_keys = {
    .state_bytes = sizeof(struct attach_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 10,
    .owns_keyspace = true,
    .feature_level = META_FEATURE_LOCK_ATTACH,
    .timeout_message = "a lock with attached keys did not end (AT4)",
};
