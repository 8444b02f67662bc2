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

static size_t postponed_size(const struct paxos_message *m)
{
    return sizeof(struct paxos_postponed) + m->body.len;
}

struct paxos_postponed *paxos_postponed_new(struct paxos *p, const struct paxos_message *m)
{
    struct paxos_postponed *q = mem_alloc(p->mem, postponed_size(m));

    *q = (struct paxos_postponed){.from = p->members[m->from].id, .message = *m};
    if (m->body.len > 0) memcpy(q->body, m->body.at, m->body.len);
    q->message.body.at = q->body;
    q->message.block = NULL;
    return q;
}

static void free_postponed(struct paxos *p, struct paxos_postponed *q)
{
    mem_free(p->mem, q, postponed_size(&q->message));
}

void paxos_postponed_dispatch(struct paxos *p, struct paxos_postponed *q)
{
    /* The member list may have changed since the message arrived. */
    q->message.from = paxos_member_index(p, q->from);
    if (q->message.from < p->n_members) (void)paxos_dispatch(p, &q->message);
    free_postponed(p, q);
}

void paxos_backlog_append(struct paxos_backlog *backlog, struct paxos_postponed *q)
{
    q->next = NULL;
    *(backlog->first == NULL ? &backlog->first : &backlog->last->next) = q;
    backlog->last = q;
    backlog->bytes += postponed_size(&q->message);
}

static struct paxos_postponed *remove_first(struct paxos_backlog *backlog)
{
    struct paxos_postponed *q = backlog->first;

    backlog->first = q->next;
    backlog->bytes -= postponed_size(&q->message);
    return q;
}

static struct paxos_backlog *next_backlog(struct paxos *p)
{
    return p->state_backlog.first != NULL ? &p->state_backlog : &p->request_backlog;
}

bool paxos_try_postpone(struct paxos *p, const struct paxos_message *m)
{
    const bool is_state = m->kind == PAXOS_MSG_FILL || m->kind == PAXOS_MSG_FETCHED;
    const bool wants_state = m->kind == PAXOS_MSG_FETCH || m->kind == PAXOS_MSG_BEHIND;
    struct paxos_backlog *backlog = is_state ? &p->state_backlog : &p->request_backlog;

    if (m->was_postponed || (!paxos_has_backlog(p) && !p->config.log->is_busy(p->config.ctx)))
        return paxos_try_await_disk(p, m, wants_state ? PAXOS_DATA_STATE : PAXOS_DATA_KEYS);
    if (!is_state && backlog->bytes > REQUEST_BYTES_MAX) return true;
    struct paxos_postponed *q = paxos_postponed_new(p, m);
    q->message.was_postponed = true;
    paxos_backlog_append(backlog, q);
    return true;
}

void paxos_backlog_resume(struct paxos *p)
{
    while (paxos_has_backlog(p) &&
           (p->state_backlog.bytes > STATE_BYTES_MAX || !p->config.log->is_busy(p->config.ctx)))
        paxos_postponed_dispatch(p, remove_first(next_backlog(p)));
}

bool paxos_has_backlog(const struct paxos *p)
{
    return p->state_backlog.first != NULL || p->request_backlog.first != NULL;
}

void paxos_backlog_free(struct paxos *p)
{
    while (paxos_has_backlog(p))
        free_postponed(p, remove_first(next_backlog(p)));
    while (p->disk_queue.first != NULL)
        free_postponed(p, remove_first(&p->disk_queue));
    hmap_free(&p->loading_slots);
}
