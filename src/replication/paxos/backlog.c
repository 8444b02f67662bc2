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

/* The size limits of the two backlogs. Above the first, requests are dropped, and their senders
 * repeat them. Above the second, slot states are applied even if the iteration's budget is spent,
 * because they are expensive to send again. */
enum { REQUEST_BYTES_MAX = 4 << 20, STATE_BYTES_MAX = 16 << 20 };

struct paxos_postponed {
    struct paxos_postponed *next;
    struct server_id from;
    struct paxos_message message;
    uint8_t body[];
};

static size_t postponed_size(const struct paxos_message *m)
{
    return sizeof(struct paxos_postponed) + m->body.len;
}

bool paxos_try_postpone(struct paxos *p, const struct paxos_message *m)
{
    const bool is_state = m->kind == PAXOS_MSG_FILL || m->kind == PAXOS_MSG_FETCHED;
    struct paxos_backlog *backlog = is_state ? &p->state_backlog : &p->request_backlog;

    if (m->was_postponed || (!paxos_has_backlog(p) && !p->config.log->is_busy(p->config.ctx)))
        return false;
    if (!is_state && backlog->bytes > REQUEST_BYTES_MAX) return true;
    struct paxos_postponed *q = mem_alloc(p->mem, postponed_size(m));
    *q = (struct paxos_postponed){.from = p->members[m->from].id, .message = *m};
    if (m->body.len > 0) memcpy(q->body, m->body.at, m->body.len);
    q->message.body.at = q->body;
    q->message.block = NULL;
    q->message.was_postponed = true;
    *(backlog->first == NULL ? &backlog->first : &backlog->last->next) = q;
    backlog->last = q;
    backlog->bytes += postponed_size(m);
    return true;
}

static void remove_first_postponed(struct paxos *p, struct paxos_backlog *backlog)
{
    struct paxos_postponed *q = backlog->first;
    const size_t size = postponed_size(&q->message);

    backlog->first = q->next;
    backlog->bytes -= size;
    mem_free(p->mem, q, size);
}

void paxos_backlog_resume(struct paxos *p)
{
    while (paxos_has_backlog(p) &&
           (p->state_backlog.bytes > STATE_BYTES_MAX || !p->config.log->is_busy(p->config.ctx))) {
        struct paxos_backlog *backlog = p->state_backlog.first != NULL ? &p->state_backlog
                                                                       : &p->request_backlog;
        struct paxos_message *m = &backlog->first->message;
        /* The member list may have changed since the message arrived. */
        m->from = paxos_member_index(p, backlog->first->from);
        if (m->from < p->n_members) (void)paxos_dispatch(p, m);
        remove_first_postponed(p, backlog);
    }
}

bool paxos_has_backlog(const struct paxos *p)
{
    return p->state_backlog.first != NULL || p->request_backlog.first != NULL;
}

void paxos_backlog_free(struct paxos *p)
{
    while (paxos_has_backlog(p))
        remove_first_postponed(p, p->state_backlog.first != NULL ? &p->state_backlog
                                                                 : &p->request_backlog);
}
