/* SPDX-License-Identifier: Apache-2.0 */
/* Makes received messages wait until the data that they need is in memory, so that the callbacks
 * of struct paxos_log do not block on the disk.
 *
 * The later messages of the same hash slot wait too, because an acceptor that handled writes out of
 * order would request the slot's whole state. Messages of other slots pass. To the protocol, a
 * waiting message is only late, and a message that does not fit into the queue is lost. */
#include "replication/paxos/paxos_state.h"

enum {
    QUEUE_BYTES_MAX = 2 << 20, /* Each iteration examines the whole queue. */
    LOADS_MAX = 16, /* After this many loads, a message blocks so that it gets handled. */
};

static void append(struct paxos *p, struct paxos_postponed *q)
{
    paxos_backlog_append(&p->disk_queue, q);
    (void)hmap_put(&p->loading_slots, q->message.slot, q);
}

static bool is_slot_loading(const struct paxos *p, uint32_t slot)
{
    return hmap_find(&p->loading_slots, slot) != NULL;
}

static void enqueue(struct paxos *p, const struct paxos_message *m, uint64_t load_id)
{
    if (p->disk_queue.bytes > QUEUE_BYTES_MAX) return;
    struct paxos_postponed *q = paxos_postponed_new(p, m);
    q->load_id = load_id;
    if (load_id != 0) q->message.n_loads++;
    q->message.was_postponed = false; /* The budget of a later iteration applies. */
    append(p, q);
}

bool paxos_try_await_disk(struct paxos *p, const struct paxos_message *m, enum paxos_data data)
{
    const uint64_t load_id = m->n_loads < LOADS_MAX ? p->config.log->start_loading(
                                                          p->config.ctx, data, m->slot, m->body)
                                                    : 0;

    if (load_id != 0) enqueue(p, m, load_id);
    return load_id != 0;
}

bool paxos_try_await_slot(struct paxos *p, const struct paxos_message *m)
{
    if (!is_slot_loading(p, m->slot)) return false;
    enqueue(p, m, 0);
    return true;
}

bool paxos_awaits_disk(const struct paxos *p)
{
    return p->disk_queue.first != NULL;
}

void paxos_disk_queue_resume(struct paxos *p)
{
    struct paxos_postponed *next = p->disk_queue.first;

    if (next == NULL) return;
    p->disk_queue = (struct paxos_backlog){0};
    hmap_free(&p->loading_slots);
    for (struct paxos_postponed *q; (q = next) != NULL;) {
        next = q->next;
        if (is_slot_loading(p, q->message.slot) ||
            (q->load_id != 0 && p->config.log->is_loading(p->config.ctx, q->load_id)))
            append(p, q);
        else
            paxos_postponed_dispatch(p, q);
    }
}
