/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) that lists keys during reshardings. The first client writes a
 * fixed set of keys, half of them with the prefix "own:". All clients then run KEYS and
 * complete SCAN iterations, which continue on another server after an error.
 *
 *    RS9  KEYS and each complete SCAN return every key of the set. KEYS returns each key
 *         once. */
#include <stdio.h>

#include "base/text.h"
#include "resp/reply.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/workload.h"

enum { KEYS = 24 };

struct lister {
    enum { LISTER_IDLE = 0, LISTER_KEYS, LISTER_SCAN } command;
    int64_t cursor;
    uint32_t found_mask;        /* A bit for each key that the listing has returned. */
    uint64_t n_cutovers_before; /* Cutovers before the listing began. */
};

struct listers {
    struct lister list[WORKLOAD_CLIENTS];
    uint32_t n_written;
};

static void send_next_request(struct workload_client *client)
{
    struct listers *r = client->run->state;
    struct lister *l = &r->list[client->index];
    const char *prefix = r->n_written % 2 == 0 ? "own:" : "";

    if (r->n_written < KEYS) {
        if (client->index == 0) workload_send(client, "SET %slisted%02u x", prefix, r->n_written);
        return;
    }
    if (l->command == LISTER_IDLE)
        *l = (struct lister){.command = client->index % 2 == 0 ? LISTER_KEYS : LISTER_SCAN,
                             .n_cutovers_before = client->run->world->report.marks[MARK_cutovers]};
    if (l->command == LISTER_KEYS)
        workload_send(client, "KEYS *listed*");
    else
        workload_send(client, "SCAN %lld MATCH *listed* COUNT 20", (long long)l->cursor);
}

static void record_listed_keys(struct workload_client *client, struct lister *l, struct cursor in)
{
    struct bytes key;
    int64_t n;

    check(reply_read_header(&in, '*', &n));
    while (n-- > 0) {
        check(reply_read_bulk(&in, &key));
        const uint32_t bit = 1u << ((key.at[key.len - 2] - '0') * 10 + key.at[key.len - 1] - '0');
        if (l->command == LISTER_KEYS && (l->found_mask & bit) != 0)
            world_fail(client->run->world, "KEYS at s%u returns %.*s twice (RS9)",
                       client->conn.target + 1, (int)key.len, (const char *)key.at);
        l->found_mask |= bit;
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct listers *r = client->run->state;
    struct lister *l = &r->list[client->index];
    struct world *w = client->run->world;
    struct cursor in = cursor_of(reply);
    struct bytes cursor;
    int64_t n;

    if (bytes_start_with(reply, "-")) reshard_check_client_error(w, reply);
    if (outcome != OUTCOME_OK) return;
    if (l->command == LISTER_IDLE) {
        r->n_written++;
        return;
    }
    if (l->command == LISTER_SCAN)
        check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &cursor) &&
              parse_i64(cursor, &l->cursor));
    record_listed_keys(client, l, in);
    if (l->cursor != 0) return;
    if (l->found_mask != (1u << KEYS) - 1)
        world_fail(w, "%s at s%u omits the key listed%02d (RS9)",
                   l->command == LISTER_KEYS ? "KEYS" : "SCAN", client->conn.target + 1,
                   __builtin_ctz(~l->found_mask));
    w->report.marks[MARK_key_listings] += w->report.marks[MARK_cutovers] > l->n_cutovers_before;
    l->command = LISTER_IDLE;
    client->run->is_done = client->run->is_finishing;
}

const struct workload workload_reshard_scans = {
    .state_bytes = sizeof(struct listers),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 120,
    .timeout_message = "in the quiet period, the keys cannot be listed (RS9)",
};
