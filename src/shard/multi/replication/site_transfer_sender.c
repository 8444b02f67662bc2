/* SPDX-License-Identifier: Apache-2.0 */
/* The sender of a state transfer in MODE multi. See site_transfer.h. */
#include "shard/multi/replication/site_transfer.h"
#include "store/corruption.h"

enum {
    PART_BYTES = 512 * 1024,
    /* Maximum collection elements per message of a state transfer. A receiver below
     * feature level 4 merges a message in one event loop iteration. */
    PART_ELEMENTS = 2000,
};

struct site_sender {
    struct server_id to;
    uint64_t transfer_id;
    struct store *store;
    struct cell_decoder *cells; /* Has the checkpoint's table of writers. */
    struct site_record_reader records;
    /* From feature level 4, the session, and the table of writers for its records. */
    struct catch_up *session;
    struct writer_table writers;
    struct cell_iter last_part_position; /* The scan position at which the last sent part began. */
    /* Number of records before the next part and before the last part. */
    uint64_t n_sent, n_sent_before_last;
    struct instant requested_at;
    /* The next message, and the number of collection elements in that message. */
    struct buf part;
    uint32_t n_elements;
    size_t last_flag_offset; /* Offset in `part` of the byte that marks the last part. */
    bool is_filling_part;    /* The message was requested and is not complete yet. */
};

void site_sender_end(struct shard *s, struct site_sender *g)
{
    catch_up_free(g->session);
    site_records_free(&g->records);
    writer_table_free(&g->writers);
    store_free(g->store);
    cell_decoder_free(g->cells);
    buf_free(&g->part);
    mem_free(s->config.mem, g, sizeof *g);
    s->site->sender = NULL;
}

static void begin_part(struct site_sender *g)
{
    struct buf *out = &g->part;

    g->last_part_position = g->records.walk;
    g->n_sent_before_last = g->n_sent;
    g->n_elements = 0;
    g->is_filling_part = true;
    site_transfer_put_header(out, TRANSFER_MSG_PART, g->transfer_id, g->n_sent);
    g->last_flag_offset = out->len;
    buf_put_u8(out, 0);
    if (g->n_sent == 0)
        buf_put_blob(out, site_saved_core_state(store_checkpoint_base(g->store).extra));
}

/* Adds one step's items to the requested part, and sends the part if it is complete. */
static void fill_part(struct shard *s, struct site_sender *g)
{
    struct stored_cell cell;

    for (const uint64_t end = replica_budget_step_end(s);
         g->is_filling_part && site_step_has_budget(s, end);) {
        if (!site_records_append_next(&g->records, &g->part, &cell)) {
            if (g->records.walk.is_paused) {
                replica_budget_spend(s, WALK_STEPS);
                continue;
            }
            g->part.at[g->last_flag_offset] = 1;
            g->is_filling_part = false;
            break;
        }
        replica_budget_spend(s, TRANSFER_SEND_UNITS + (cell.name.field.len + cell.bytes.value.len) /
                                                          BUDGET_UNIT_BYTES);
        g->n_elements += cell.name.type != ITEM_STRING;
        g->n_sent++;
        g->is_filling_part = g->part.len < PART_BYTES && g->n_elements < PART_ELEMENTS;
    }
    if (g->is_filling_part || store_read_failure_count(g->store) > 0) return;
    site_send(s, g->to, buf_bytes(&g->part));
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_sent += g->part.len;
}

/* Starts sending the checkpoint. Returns NULL while the checkpoint is only partly written
 * or still has a corrupt record that was overwritten since. The receiver will ask again. */
static struct site_sender *sender_new(struct shard *s, struct server_id to, uint64_t transfer_id)
{
    struct term term;
    bool found;

    if (store_partial_checkpoint_index(s->store, &term).v != 0) return NULL;
    if (store_checkpoint_is_corrupt(s->store)) {
        s->checkpoint.is_wanted = true;
        return NULL;
    }
    struct store *store = site_transfer_open_store(s, 0, &found);
    if (store_corruption_status(store).is_halted) {
        store_halt(s->store);
        store_free(store);
        return NULL;
    }
    struct site_sender *g = s->site->sender = mem_alloc_zeroed(s->config.mem, sizeof *g);
    g->to = to;
    g->transfer_id = transfer_id;
    g->part = buf_new(s->config.mem);
    g->store = store;
    const struct store_base base = store_checkpoint_base(g->store);
    g->cells = site_cell_decoder_new(s, &base);
    g->records = site_records_new(s->config.mem, g->store,
                                  (struct cell_format){&g->cells->writers, s->site->is_lww});
    g->writers = writer_table_new(s->config.mem);
    site_mark_unreplicated_deletes(s);
    if (s->config.counts != NULL) s->config.counts->snapshots_sent++;
    return g;
}

void site_sender_on_part_request(struct shard *s, struct server_id from, uint64_t transfer_id,
                                 uint64_t n_received, bool is_done)
{
    struct site *site = s->site;
    struct site_sender *g = site->sender;

    if (g != NULL && g->to.v != from.v) return;
    if (g != NULL && (g->transfer_id != transfer_id || is_done)) {
        site_sender_end(s, g);
        g = NULL;
    }
    if (is_done) return;
    /* Ignore a request to continue a transfer that this replica does not know. */
    if (g == NULL && n_received == 0) g = sender_new(s, from, transfer_id);
    if (g == NULL || g->session != NULL) return;
    g->requested_at = s->now;
    /* The receiver asks again for the part that was sent last, so that message was lost.
     * Rewind the scan to send the part again. */
    if (n_received == g->n_sent_before_last && g->n_sent > 0) {
        g->records.walk = g->last_part_position;
        g->n_sent = g->n_sent_before_last;
    }
    if (n_received != g->n_sent) return;
    begin_part(g);
}

/* Starts the sender's session, given the receiver's writer ids. Returns false if an id is
 * repeated. */
static bool begin_sending(struct shard *s, struct site_sender *g, struct bytes ids)
{
    for (size_t i = 0; i < ids.len / sizeof(uint64_t); i++)
        if (writer_table_intern(&g->writers, load_u64le(ids.at + i * sizeof(uint64_t))) != i)
            return false;
    site_records_add_writers(&g->writers, &g->cells->writers);
    g->records.writers = &g->writers;
    g->records.first = site_saved_core_state(store_checkpoint_base(g->store).extra);
    g->session = catch_up_new(s, &(struct catch_up_config){
                                     .peer = g->to,
                                     .seed = g->transfer_id,
                                     .is_sender = true,
                                     .records = site_records_source(&g->records),
                                 });
    return true;
}

bool site_sender_on_summaries(struct shard *s, struct server_id from, uint64_t transfer_id,
                              uint64_t listed, struct cursor *in)
{
    struct site_sender *g = s->site->sender;
    struct bytes ids = {NULL, 0};

    if (listed > cursor_remaining(in) ||
        (listed > 0 && !get_bytes(in, (size_t)(listed - 1) * sizeof(uint64_t), &ids)))
        return false;
    if (g != NULL && g->to.v != from.v) return true;
    if (g == NULL || g->transfer_id != transfer_id || g->session == NULL) {
        if (listed == 0) return true;
        if (g != NULL) site_sender_end(s, g);
        g = sender_new(s, from, transfer_id);
        if (g == NULL) return true;
    }
    if ((g->session != NULL || begin_sending(s, g, ids)) &&
        catch_up_receive(g->session, (struct bytes){in->at, cursor_remaining(in)}))
        return true;
    site_sender_end(s, g);
    return false;
}

void site_sender_on_reconnect(struct site_sender *g, struct server_id peer)
{
    if (g->session != NULL && g->to.v == peer.v) catch_up_on_reconnect(g->session);
}

bool site_sender_can_work(const struct site_sender *g)
{
    return g != NULL && (g->session != NULL ? catch_up_can_scan(g->session) : g->is_filling_part);
}

void site_sender_on_iteration(struct shard *s, struct site_sender *g)
{
    if (g->session == NULL) {
        if (s->now.ns > g->requested_at.ns + catch_up_timeout_ns(s, g->to)) site_sender_end(s, g);
    } else if (catch_up_state(g->session) != CATCH_UP_RUNNING) {
        site_sender_end(s, g);
    } else {
        site_transfer_put_header(&g->part, TRANSFER_MSG_EDITS, g->transfer_id, 0);
        site_transfer_send_messages(s, g->session, g->to, &g->part);
    }
}

static void run_sender_step(const void *arg)
{
    struct shard *s = *(struct shard *const *)arg;
    struct site_sender *g = s->site->sender;

    if (g->session != NULL)
        site_transfer_step_session(s, g->session);
    else
        fill_part(s, g);
}

void site_sender_step(struct shard *s, struct site_sender *g)
{
    if (store_try_read(g->store, run_sender_step, &s) && store_read_failure_count(g->store) == 0)
        return;
    /* The scan has skipped a corrupt key, which the receiver would take for a delete. The
     * scan changes nothing, so the replica need not halt. A scrub finds the record if it
     * has not been overwritten since the transfer began. */
    site_sender_end(s, g);
    if (!store_is_scrubbing(s->store)) store_scrub_start(s->store);
}

struct instant site_sender_wake_at(const struct site_sender *g)
{
    return g->session != NULL ? catch_up_wake_time(g->session) : (struct instant){0};
}
