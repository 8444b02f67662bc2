/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and frees the module's state, and passes messages between reads and jobs. */
#include "feed/job.h"
#include "feed/read.h"
#include "feed/snapshot.h"

bool feed_send(struct server *s, struct server_id to, struct group_id group,
               const struct feed_message *m, const struct external_section *far)
{
    size_t start;
    struct buf *body = peer_say(s, to, group, MESSAGE_FEED, &start);

    if (body == NULL) return false;
    feed_message_encode(body, m);
    if (far == NULL || far->block == NULL) {
        peer_said(s, to, start);
        return true;
    }
    struct external_section placed = *far;
    placed.insert_offset += body->len - m->outcome.bytes.len;
    peer_said_around(s, to, start, &placed);
    return true;
}

static void on_result(struct server *s, const struct heard *heard, struct feed_message *m)
{
    struct bytes *bytes = &m->outcome.bytes;
    struct external_section far = {0};

    if (heard->block != NULL && m->outcome.status == FEED_ENTRIES &&
        bytes->len >= BLOCK_BYTES_MIN) {
        far = (struct external_section){
            .block = heard->block,
            .block_offset = (uint64_t)(bytes->at - heard->block->bytes.at),
            .len = bytes->len};
        bytes->len = 0;
    }
    feed_read_on_outcome(s, m->query_id, &m->outcome, &far);
}

static bool on_message(struct server *s, const struct heard *heard)
{
    struct feed_message m;

    if (!feed_message_decode(heard->body, &m)) return false;
    switch (m.kind) {
    case FEED_MESSAGE_QUERY:
        feed_job_start(s, heard->from, m.query_id, heard->group, &m.query);
        break;
    case FEED_MESSAGE_RESULT: on_result(s, heard, &m); break;
    case FEED_MESSAGE_CANCEL: feed_job_cancel(s, heard->from, m.query_id, heard->group); break;
    case FEED_MESSAGE_WORKING: feed_read_on_working(s, m.query_id); break;
    case FEED_MESSAGE_END: check(false);
    }
    return true;
}

void feed_prepare(struct server *s)
{
    struct feed *f = s->feed = mem_alloc_zeroed(s->mem, sizeof *f);

    f->queries = hmap_new(s->mem);
    f->jobs = hmap_new(s->mem);
    f->waiting = hmap_new(s->mem);
    f->timers = heap_new(s->mem);
    /* The incarnation is random, so a result for an earlier run matches no query. */
    f->serial = s->incarnation.v >> 2;
    peers_listen(s, MESSAGE_FEED, on_message);
}

void feed_sweep(struct server *s)
{
    feed_reads_sweep(s);
    feed_snapshots_sweep(s);
}

void feed_free(struct server *s)
{
    struct feed *f = s->feed;

    feed_jobs_free(s);
    feed_snapshots_free(s);
    hmap_free(&f->queries);
    hmap_free(&f->jobs);
    hmap_free(&f->waiting);
    heap_free(&f->timers);
    mem_free(s->mem, f, sizeof *f);
}
