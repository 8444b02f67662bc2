/* SPDX-License-Identifier: Apache-2.0 */
/* Spreads the transfer of whole hash slots over event loop iterations.
 *
 * A member that reconnects or joins may lack thousands of hash slots, and the messages
 * about all of them arrive together. Each such message makes the caller list, encode or
 * apply a whole slot. Once the caller reports that the budget of this iteration is spent
 * (paxos_log.is_busy), these messages wait in a queue, the backlog. Other messages pass
 * the backlog, so reads and writes of slots that are up to date are not delayed. This is
 * safe, because the protocol tolerates late and reordered messages. */
#include "replication/paxos/paxos_state.h"

/* If the backlog is larger than this, its oldest messages are handled regardless of the
 * budget. Dropping them would only make the sender encode them again. */
enum { BACKLOG_BYTES_MAX = 16 << 20 };

struct paxos_postponed {
    struct paxos_postponed *next;
    struct server_id from;
    struct paxos_heard message;
    uint8_t body[];
};

static size_t size_of(const struct paxos_heard *m)
{
    return sizeof(struct paxos_postponed) + m->body.len;
}

bool paxos_postpones(struct paxos *p, const struct paxos_heard *m)
{
    struct paxos_backlog *b = &p->backlog;

    if (m->postponed || (b->first == NULL && !p->config.log->is_busy(p->config.ctx)))
        return false;
    struct paxos_postponed *q = mem_alloc(p->mem, size_of(m));
    *q = (struct paxos_postponed){.from = p->members[m->from].id, .message = *m};
    if (m->body.len > 0) memcpy(q->body, m->body.at, m->body.len);
    q->message.body.at = q->body;
    q->message.block = NULL;
    q->message.postponed = true;
    *(b->first == NULL ? &b->first : &b->last->next) = q;
    b->last = q;
    b->bytes += size_of(m);
    return true;
}

static void remove_first(struct paxos *p)
{
    struct paxos_postponed *q = p->backlog.first;
    const size_t size = size_of(&q->message);

    p->backlog.first = q->next;
    p->backlog.bytes -= size;
    mem_free(p->mem, q, size);
}

void paxos_backlog_resume(struct paxos *p)
{
    struct paxos_backlog *b = &p->backlog;

    while (b->first != NULL &&
           (b->bytes > BACKLOG_BYTES_MAX || !p->config.log->is_busy(p->config.ctx))) {
        struct paxos_heard *m = &b->first->message;
        /* The member list may have changed since the message arrived. */
        m->from = paxos_place(p, b->first->from);
        if (m->from < p->n_members) (void)paxos_dispatch(p, m);
        remove_first(p);
    }
}

bool paxos_has_backlog(const struct paxos *p)
{
    return p->backlog.first != NULL;
}

void paxos_backlog_free(struct paxos *p)
{
    while (p->backlog.first != NULL)
        remove_first(p);
}
