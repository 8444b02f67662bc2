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
    uint32_t found;    /* A bit for each key that the listing has returned. */
    uint64_t cutovers; /* The number of cutovers when the listing began. */
};

struct listers {
    struct lister all[WORKLOAD_CLIENTS];
    uint32_t n_written;
};

static void ask(struct workload_client *m)
{
    struct listers *r = m->run->state;
    struct lister *l = &r->all[m->number];
    const char *prefix = r->n_written % 2 == 0 ? "own:" : "";

    if (r->n_written < KEYS) {
        if (m->number == 0) workload_send(m, "SET %slisted%02u x", prefix, r->n_written);
        return;
    }
    if (l->command == LISTER_IDLE)
        *l = (struct lister){.command = m->number % 2 == 0 ? LISTER_KEYS : LISTER_SCAN,
                             .cutovers = m->run->world->report.marks[MARK_cutovers]};
    if (l->command == LISTER_KEYS)
        workload_send(m, "KEYS *listed*");
    else
        workload_send(m, "SCAN %lld MATCH *listed* COUNT 20", (long long)l->cursor);
}

static void take_keys(struct workload_client *m, struct lister *l, struct cursor in)
{
    struct bytes key;
    int64_t n;

    check(reply_read_header(&in, '*', &n));
    while (n-- > 0) {
        check(reply_read_bulk(&in, &key));
        const uint32_t bit = 1u << ((key.at[key.len - 2] - '0') * 10 + key.at[key.len - 1] - '0');
        if (l->command == LISTER_KEYS && (l->found & bit) != 0)
            world_fail(m->run->world, "KEYS at s%u returns %.*s twice (RS9)", m->caller.target + 1,
                       (int)key.len, (const char *)key.at);
        l->found |= bit;
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct listers *r = m->run->state;
    struct lister *l = &r->all[m->number];
    struct world *w = m->run->world;
    struct cursor in = cursor_of(reply);
    struct bytes cursor;
    int64_t n;

    if (reply_begins(reply, "-")) reshard_check_error(w, reply);
    if (fate != FATE_DONE) return;
    if (l->command == LISTER_IDLE) {
        r->n_written++;
        return;
    }
    if (l->command == LISTER_SCAN)
        check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &cursor) &&
              parse_i64(cursor, &l->cursor));
    take_keys(m, l, in);
    if (l->cursor != 0) return;
    if (l->found != (1u << KEYS) - 1)
        world_fail(w, "%s at s%u omits the key listed%02d (RS9)",
                   l->command == LISTER_KEYS ? "KEYS" : "SCAN", m->caller.target + 1,
                   __builtin_ctz(~l->found));
    w->report.marks[MARK_listed] += w->report.marks[MARK_cutovers] > l->cutovers;
    l->command = LISTER_IDLE;
    m->run->done = m->run->ends;
}

const struct workload workload_reshard_scans = {
    .state_bytes = sizeof(struct listers),
    .ask = ask,
    .told = told,
    .pause_ms = 120,
    .stuck = "in the quiet period, the keys cannot be listed (RS9)",
};
