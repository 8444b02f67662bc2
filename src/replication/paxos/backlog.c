/* SPDX-License-Identifier: Apache-2.0 */
/* Spreads the transfer of whole hash slots over event loop iterations.
 *
 * A member that reconnects or joins may lack thousands of hash slots, and the messages
 * about all of them arrive together. Each such message makes the caller list, encode or
 * apply a whole slot. Once the caller reports that the budget of this iteration is spent
 * (paxos_log.is_busy), these messages wait in a queue, the backlog. Other messages pass
 * the backlog, so reads and writes of slots that are up to date are not delayed. This is
 * safe, because the protocol tolerates late and reordered messages.
 *
 * The backlog has two parts. Messages that carry a state come first. The others, called
 * requests here, make some server send a state. A member therefore asks for more states
 * only when it has applied those that it has. */
#include "replication/paxos/paxos_state.h"

/* Above this size, further requests are dropped, and their senders repeat them. States are
 * instead applied regardless of the budget, because they are expensive to send again. */
enum { REQUEST_BYTES_MAX = 4 << 20, STATE_BYTES_MAX = 16 << 20 };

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
    const bool is_state = m->kind == SAY_FILL || m->kind == SAY_FETCHED;
    struct paxos_backlog *b = is_state ? &p->states : &p->requests;

    if (m->postponed || (!paxos_has_backlog(p) && !p->config.log->is_busy(p->config.ctx)))
        return false;
    if (!is_state && b->bytes > REQUEST_BYTES_MAX) return true;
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

static void remove_first(struct paxos *p, struct paxos_backlog *b)
{
    struct paxos_postponed *q = b->first;
    const size_t size = size_of(&q->message);

    b->first = q->next;
    b->bytes -= size;
    mem_free(p->mem, q, size);
}

void paxos_backlog_resume(struct paxos *p)
{
    while (paxos_has_backlog(p) &&
           (p->states.bytes > STATE_BYTES_MAX || !p->config.log->is_busy(p->config.ctx))) {
        struct paxos_backlog *b = p->states.first != NULL ? &p->states : &p->requests;
        struct paxos_heard *m = &b->first->message;
        /* The member list may have changed since the message arrived. */
        m->from = paxos_place(p, b->first->from);
        if (m->from < p->n_members) (void)paxos_dispatch(p, m);
        remove_first(p, b);
    }
}

bool paxos_has_backlog(const struct paxos *p)
{
    return p->states.first != NULL || p->requests.first != NULL;
}

void paxos_backlog_free(struct paxos *p)
{
    while (paxos_has_backlog(p))
        remove_first(p, p->states.first != NULL ? &p->states : &p->requests);
}
