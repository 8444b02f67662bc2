/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and frees the module's state, and passes messages between reads and jobs. */
#include "feed/job.h"
#include "feed/read.h"
#include "feed/snapshot.h"

bool feed_send_message(struct server *s, struct server_id to, struct group_id group,
                       const struct feed_message *m, const struct external_section *external)
{
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_FEED);

    if (body == NULL) return false;
    feed_message_encode(body, m);
    if (external == NULL || external->block == NULL) {
        peer_message_end(s, to);
        return true;
    }
    struct external_section placed = *external;
    placed.insert_offset += body->len - m->outcome.bytes.len;
    peer_message_end_with_external(s, to, &placed);
    return true;
}

static void on_result_message(struct server *s, const struct peer_message *message,
                              struct feed_message *m)
{
    struct bytes *bytes = &m->outcome.bytes;
    struct external_section external = {0};

    if (message->block != NULL && m->outcome.status == FEED_ENTRIES &&
        bytes->len >= BLOCK_BYTES_MIN) {
        external = (struct external_section){
            .block = message->block,
            .block_offset = (uint64_t)(bytes->at - message->block->bytes.at),
            .len = bytes->len};
        bytes->len = 0;
    }
    feed_read_on_outcome(s, m->query_id, &m->outcome, &external);
}

static bool on_feed_message(struct server *s, const struct peer_message *message)
{
    struct feed_message m;

    if (!feed_message_decode(message->body, &m)) return false;
    switch (m.kind) {
    case FEED_MESSAGE_QUERY:
        if (m.query.prefixes.len > 0 && !feed_prefixes_are_valid(m.query.prefixes)) return false;
        feed_job_start(s, message->from, m.query_id, message->group, &m.query);
        break;
    case FEED_MESSAGE_RESULT: on_result_message(s, message, &m); break;
    case FEED_MESSAGE_CANCEL: feed_job_cancel(s, message->from, m.query_id, message->group); break;
    case FEED_MESSAGE_WORKING: feed_read_on_working(s, m.query_id); break;
    case FEED_MESSAGE_END: check(false);
    }
    return true;
}

void feed_init(struct server *s)
{
    struct feed *f = s->feed = mem_alloc_zeroed(s->mem, sizeof *f);

    f->queries = hmap_new(s->mem);
    f->jobs = hmap_new(s->mem);
    f->jobs_by_group = hmap_new(s->mem);
    f->timers = heap_new(s->mem);
    /* Start the serial numbers at a random value, so that a late reply to a query from before a
     * restart matches no new query. */
    f->last_serial = s->incarnation.v >> 2;
    peers_register_handler(s, MESSAGE_FEED, on_feed_message);
}

void feed_sweep(struct server *s)
{
    feed_reads_sweep(s);
    feed_snapshots_sweep(s);
    feed_held_sweep(s, false);
}

void feed_free(struct server *s)
{
    struct feed *f = s->feed;

    feed_jobs_free(s);
    feed_snapshots_free(s);
    feed_held_sweep(s, true);
    hmap_free(&f->queries);
    hmap_free(&f->jobs);
    hmap_free(&f->jobs_by_group);
    heap_free(&f->timers);
    mem_free(s->mem, f, sizeof *f);
}
