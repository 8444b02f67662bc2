/* SPDX-License-Identifier: Apache-2.0 */
/* Full state transfer between sites. A site is one server's replica of a MODE multi
 * shard. If a site needs entries that no other site's log still has, it fetches another
 * site's whole state. The receiver keeps serving reads and writes meanwhile [M12].
 *
 * The receiver merges a checkpoint of each site into a separate store. The local log
 * after the local checkpoint is then replayed into that store. Finally the new store
 * replaces the old one, between two entries. Until then clients see nothing of the
 * transfer, and a crash changes nothing. Merging into the live store would be wrong: a
 * new write could replace versions that its version vector does not cover.
 *
 * From feature level 4, the checkpoint's records (site_records.h) cross in a catch-up
 * session (catch_up/session.h), which sends only the ranges that differ from the
 * receiver's checkpoint. The first record is the sender's saved replication state.
 *
 *      SUMMARIES  u8 kind, u64 transfer number, varint 0 or 1 + number of writers, the
 *                 receiver's u64 writer ids (until the sender replies), session message
 *      EDITS      u8 kind, u64 transfer number, varint 0, session message
 *
 * Below that level, the receiver requests one part of the checkpoint at a time:
 *
 *      WANT   u8 kind, u64 transfer number, varint records received so far, u8 (1: done)
 *      PART   u8 kind, u64 transfer number, varint records before this part, u8 (1: last
 *             part), in the first part a blob with the sender's saved replication
 *             state, then the records
 *
 * The sender keeps its checkpoint open until a WANT reports that the transfer is done, or
 * until the receiver's messages stop.
 *
 * Both ends build, merge and replay in steps, within the server's budget (site_budget.h).
 * site_state_step() does that work. site_state_on_iteration() starts the storage jobs. */
#include "base/hash.h"
#include "base/rtt.h"
#include "shard/catch_up/session.h"
#include "shard/corruption.h"
#include "shard/multi/site.h"
#include "shard/multi/site_records.h"
#include "shard/rtt.h"
#include "store/corruption.h"

enum {
    /* The message kinds of this file are higher than all those in causal.h, so that the
     * first byte of a message distinguishes the two protocols. */
    STATE_WANT = 0x40,
    STATE_PART,
    STATE_SUMMARIES,
    STATE_EDITS,
    PART_BYTES = 512 * 1024,
    /* Maximum collection elements per message of a state transfer. A receiver below
     * feature level 4 merges a message in one event loop iteration. */
    PART_ELEMENTS = 2000,
    ASK_AGAIN_MS = 2000,
    ASK_AGAIN_ROUND_TRIPS = 8,
    /* Merging a cell searches two stores and writes to one, and so costs this many units
     * of work (site_budget.h). */
    JOIN_UNITS = 6,
    SEND_UNITS = 2, /* The cost of reading a cell for another replica. */
    /* At the memory limit, the new store's memtable is written to disk at this size. */
    TIGHT_TABLE_BYTES = 1 << 20,
};

static uint64_t join_units(struct cell_bytes cell)
{
    return JOIN_UNITS + cell.value.len / SITE_UNIT_BYTES;
}

/* Returns the value of the server's work counter at which a step that starts now ends. */
static uint64_t step_end(const struct shard *s)
{
    return s->config.budget->work + site_budget_step(s);
}

static bool in_step(const struct shard *s, uint64_t end)
{
    return s->config.budget->work < end;
}

bool site_is_state(struct bytes body)
{
    return body.len > 0 && body.at[0] >= STATE_WANT;
}

/* Opens a store that stays at the current checkpoint, even after newer checkpoints are
 * written. */
static struct store *open_store(const struct shard *s, uint32_t bits, bool *found)
{
    const struct store_config config = {
        .group = {s->config.group.v | bits}, .kv = s->config.kv, .mem = s->config.mem};

    struct store *store = store_open(&config, found);
    store_set_owner(store, s->store);
    return store;
}

/* ---- sessions ---- */

static void put_head(struct buf *out, uint8_t kind, uint64_t number, uint64_t count)
{
    out->len = 0;
    buf_put_u8(out, kind);
    buf_put_u64(out, number);
    buf_put_varint(out, count);
}

/* Sends the session's next messages, each after the bytes that `head` contains. */
static void send_session(struct shard *s, struct catch_up *session, struct server_id to,
                         struct buf *head)
{
    const size_t len = head->len;
    uint64_t space = shard_send_space(s, to);

    for (; catch_up_next_message(session, &space, head); head->len = len)
        site_send(s, to, buf_bytes(head));
}

static void step_session(struct shard *s, struct catch_up *session)
{
    const uint64_t units = site_budget_step(s) / SEND_UNITS;

    site_budget_spend(s, SEND_UNITS * catch_up_work(session, units > 0 ? units : 1));
}

/* ---- sender ---- */

struct site_sender {
    struct server_id to;
    uint64_t number;
    struct store *store;
    struct cells *cells; /* Has the checkpoint's table of writers. */
    struct site_records records;
    /* From feature level 4, the session, and the table of writers for its records. */
    struct catch_up *session;
    struct writers writers;
    struct cell_walk before; /* The position in `records` of the last part. */
    /* Number of records before the next part and before the last part. */
    uint64_t given, given_before;
    struct instant asked;
    /* The next message, and the number of collection elements in that message. */
    struct buf part;
    uint32_t elements;
    size_t last_at; /* Offset in `part` of the byte that marks the last part. */
    bool fills;     /* The message was requested and is not complete yet. */
};

static void sender_end(struct shard *s, struct site_sender *g)
{
    catch_up_free(g->session);
    site_records_free(&g->records);
    writers_free(&g->writers);
    store_free(g->store);
    cells_free(g->cells);
    buf_free(&g->part);
    mem_free(s->config.mem, g, sizeof *g);
    s->site->sender = NULL;
}

static void begin_part(struct site_sender *g)
{
    struct buf *out = &g->part;

    g->before = g->records.at;
    g->given_before = g->given;
    g->elements = 0;
    g->fills = true;
    put_head(out, STATE_PART, g->number, g->given);
    g->last_at = out->len;
    buf_put_u8(out, 0);
    if (g->given == 0) buf_put_blob(out, site_saved(store_base(g->store).extra));
}

/* Adds one step's items to the requested part, and sends the part if it is complete. */
static void fill_part(struct shard *s, struct site_sender *g)
{
    struct cell_found cell;

    for (const uint64_t end = step_end(s); g->fills && in_step(s, end);) {
        if (!site_records_put(&g->records, &g->part, &cell)) {
            g->part.at[g->last_at] = 1;
            g->fills = false;
            break;
        }
        site_budget_spend(s, SEND_UNITS + cell.bytes.value.len / SITE_UNIT_BYTES);
        g->elements += cell.name.type != ITEM_STRING;
        g->given++;
        g->fills = g->part.len < PART_BYTES && g->elements < PART_ELEMENTS;
    }
    if (g->fills) return;
    site_send(s, g->to, buf_bytes(&g->part));
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_sent += g->part.len;
}

/* Starts sending the checkpoint. Returns NULL while the checkpoint is only partly written;
 * the receiver will ask again. */
static struct site_sender *sender_new(struct shard *s, struct server_id to,
                                      uint64_t number)
{
    struct term term;
    bool found;

    if (store_mixed(s->store, &term).v != 0) return NULL;
    struct site_sender *g = s->site->sender = mem_zero(s->config.mem, sizeof *g);
    g->to = to;
    g->number = number;
    g->part = buf_new(s->config.mem);
    g->store = open_store(s, 0, &found);
    const struct store_base base = store_base(g->store);
    g->cells = site_cells(s, &base);
    g->records = site_records_new(s->config.mem, g->store,
                                  (struct cell_format){&g->cells->writers, s->site->lww});
    g->writers = writers_new(s->config.mem);
    site_note_lacked_deletes(s);
    if (s->config.counts != NULL) s->config.counts->snapshots_sent++;
    return g;
}

/* Handles a request (STATE_WANT) for the next part of this replica's state. Only one
 * replica is served at a time, because each transfer keeps old pages allocated in the
 * storage engine. */
static void on_want(struct shard *s, struct server_id from, uint64_t number,
                    uint64_t taken, bool all)
{
    struct site *site = s->site;
    struct site_sender *g = site->sender;

    if (g != NULL && g->to.v != from.v) return;
    if (g != NULL && (g->number != number || all)) {
        sender_end(s, g);
        g = NULL;
    }
    if (all) return;
    /* Ignore a request to continue a transfer that this replica does not know. */
    if (g == NULL && taken == 0) g = sender_new(s, from, number);
    if (g == NULL || g->session != NULL) return;
    g->asked = s->now;
    /* The receiver asks again for the part that was sent last, so that message was lost.
     * Rewind the scan to send the part again. */
    if (taken == g->given_before && g->given > 0) {
        g->records.at = g->before;
        g->given = g->given_before;
    }
    if (taken != g->given) return;
    begin_part(g);
}

/* Starts the sender's session, given the receiver's writer ids. Returns false if an id is
 * repeated. */
static bool begin_sending(struct shard *s, struct site_sender *g, struct bytes ids)
{
    for (size_t i = 0; i < ids.len / sizeof(uint64_t); i++)
        if (writers_place(&g->writers, load_u64le(ids.at + i * sizeof(uint64_t))) != i)
            return false;
    site_records_add_writers(&g->writers, &g->cells->writers);
    g->records.writers = &g->writers;
    g->records.first = site_saved(store_base(g->store).extra);
    g->session = catch_up_new(s, &(struct catch_up_config){
                                     .peer = g->to,
                                     .seed = g->number,
                                     .is_sender = true,
                                     .records = site_records_source(&g->records),
                                 });
    return true;
}

/* Handles STATE_SUMMARIES. `listed` is 0, or 1 + the number of writer ids in `in`. Returns
 * false if the message is malformed. */
static bool on_summaries(struct shard *s, struct server_id from, uint64_t number,
                         uint64_t listed, struct cursor *in)
{
    struct site_sender *g = s->site->sender;
    struct bytes ids = {NULL, 0};

    if (listed > cursor_left(in) ||
        (listed > 0 && !get_bytes(in, (size_t)(listed - 1) * sizeof(uint64_t), &ids)))
        return false;
    if (g != NULL && g->to.v != from.v) return true;
    if (g == NULL || g->number != number || g->session == NULL) {
        if (listed == 0) return true;
        if (g != NULL) sender_end(s, g);
        g = sender_new(s, from, number);
        if (g == NULL) return true;
    }
    if ((g->session != NULL || begin_sending(s, g, ids)) &&
        catch_up_receive(g->session, (struct bytes){in->at, cursor_left(in)}))
        return true;
    sender_end(s, g);
    return false;
}

static bool sender_can_work(const struct site_sender *g)
{
    return g != NULL && (g->session != NULL ? catch_up_can_work(g->session) : g->fills);
}

static void sender_on_iteration(struct shard *s, struct site_sender *g)
{
    if (g->session == NULL) {
        if (s->now.ns > g->asked.ns + catch_up_patience_ns(s, g->to)) sender_end(s, g);
    } else if (catch_up_state(g->session) != CATCH_UP_RUNNING ||
               store_failures(g->store) > 0) {
        /* The scan skips a corrupt key, which the receiver would take for a delete. */
        sender_end(s, g);
    } else {
        put_head(&g->part, STATE_EDITS, g->number, 0);
        send_session(s, g->session, g->to, &g->part);
    }
}

/* ---- receiver ---- */

/* The steps in which a replica fetches another replica's whole state. The "merged store"
 * is a temporary store that receives the data of both replicas, and finally replaces the
 * "live store" that serves clients. */
enum state_step {
    /* Delete the temporary store that an earlier transfer attempt left behind. */
    STATE_CLEARS = 0,
    STATE_MARKS, /* Wait until this replica has written a checkpoint of its own data. */
    /* Receive and merge the sender's keys and elements. */
    STATE_TAKES,
    /* Add to the temporary store the keys and elements that only this replica has. */
    STATE_ADDS,
    STATE_ADDS_SYSTEM, /* Add this replica's system items, such as request ids. */
    STATE_KEEPS, /* Write the temporary store with both replicas' merged data to disk. */
    /* Replay this replica's log entries after its checkpoint into the temporary store. */
    STATE_REPLAYS,
    /* Replace the store that serves clients with the temporary store. */
    STATE_SWITCHES,
};

struct site_receiver {
    enum state_step step;
    struct server_id from;
    uint64_t number, taken;
    bool ended;
    struct instant asked, heard;
    struct store *next, *own;
    /* Replication state (version vector and table of writers) of the merged data
     * (`joined`), of this replica's checkpoint (`ours`), and of the sender's checkpoint
     * (`theirs`). */
    struct causal *joined, *ours, *theirs;
    struct writers writers; /* The table to which the received records refer. */
    /* From feature level 4, the session and its two scans of this replica's checkpoint.
     * The session remains after the last record, for the final report. */
    struct catch_up *session;
    struct site_records old[2];
    struct cell_walk at; /* Position of the scan over this replica's own checkpoint. */
    /* Last entry of this replica's log that the new, merged store (`next`) contains. */
    struct log_index applied;
    struct term applied_term;
    struct cell mine, other;
    /* Hash of the last merged key for which one of the two replicas had a write that the
     * other lacked. Only such a key can have a new conflict between data types. */
    uint64_t new_key;
    struct buf room, whole;
    /* The items of the received part that are not merged yet (`items`), the buffer that
     * holds them, and whether the part is the last one. `part` is NULL between parts. */
    struct cursor items;
    struct block *part;
    bool is_last;
    /* Position of the scan over the system items of this replica's checkpoint. */
    struct key_place system_from;
    uint32_t system_skip;
    /* Bytes of the entry after `applied` that are already replayed. */
    size_t replayed;
    bool caught_up; /* The last replay step reached the end of the durable log. */
    struct kv_job *job;
    bool loads; /* The next entry to replay must be read from the WAL. */
    /* The new, merged store has caught up with the log once, and a checkpoint of it was
     * requested. Requests may now be paused for the final switch to that store. */
    bool near;
    /* The transfer has failed, and is aborted as soon as none of its storage jobs
     * runs. */
    bool failed;
};

static void receiver_end(struct shard *s)
{
    struct site_receiver *t = s->site->receiver;
    struct causal *cores[] = {t->joined, t->ours, t->theirs};

    check(t->job == NULL);
    for (uint32_t i = 0; i < 2 && t->session != NULL; i++)
        site_records_free(&t->old[i]);
    catch_up_free(t->session);
    writers_free(&t->writers);
    for (uint32_t i = 0; i < 3; i++)
        if (cores[i] != NULL) causal_free(cores[i]);
    if (t->own != NULL) store_free(t->own);
    if (t->next != NULL) store_free(t->next);
    cell_free(&t->mine);
    cell_free(&t->other);
    buf_free(&t->room);
    buf_free(&t->whole);
    block_unref(t->part);
    mem_free(s->config.mem, t, sizeof *t);
    s->site->receiver = NULL;
}

void site_state_free(struct shard *s)
{
    if (s->site->sender != NULL) sender_end(s, s->site->sender);
    if (s->site->receiver == NULL) return;
    /* The shard is being freed, so the transfer's pending storage job will never run. */
    s->site->receiver->job = NULL;
    receiver_end(s);
}

void site_state_want(struct shard *s, struct server_id from)
{
    struct site_receiver *t;
    bool found;

    if (s->site->receiver != NULL) return;
    t = s->site->receiver = mem_zero(s->config.mem, sizeof *t);
    site_note_lacked_deletes(s);
    t->from = from;
    t->number = prng_next(&s->prng);
    t->heard = s->now;
    t->mine = cell_new(s->config.mem, s->site->lww);
    t->other = cell_new(s->config.mem, s->site->lww);
    t->room = buf_new(s->config.mem);
    t->whole = buf_new(s->config.mem);
    t->writers = writers_new(s->config.mem);
    t->next = open_store(s, SHARD_GROUP_NEXT, &found);
    t->step = found ? STATE_CLEARS : STATE_MARKS;
    s->want_checkpoint = true;
}

/* An incoming state transfer replays the local log from the checkpoint at which it
 * started, so those entries must be kept. */
struct log_index site_log_floor(const struct shard *s, struct log_index base)
{
    const struct site_receiver *t = s->site->receiver;

    if (t == NULL || t->step < STATE_TAKES) return base;
    const struct log_index of =
        store_base(t->step < STATE_REPLAYS ? t->own : t->next).index;
    return of.v < base.v ? of : base;
}

/* ---- merging ---- */

/* Writes the string value in site->cell to the new store that the state transfer builds.
 * The key must not have collection data there. */
static void put_string(struct shard *s, struct site_receiver *t, struct bytes key)
{
    struct site *site = s->site;
    struct buf meta = buf_new(s->config.mem);
    struct effect e = {
        .kind = EFFECT_PUT,
        .type = cell_is_key(&site->cell) ? ITEM_STRING : ITEM_MARK,
        .key = key,
        .value = cell_encode(&meta, &t->room, &site->cell, causal_writers(t->joined)),
    };

    e.flags = e.type == ITEM_STRING ? EFFECT_CREATED : 0;
    e.meta = buf_bytes(&meta);
    e.deadline_ms = site_due_ms(site, meta.len > 0);
    store_apply(t->next, t->applied, &e);
    buf_free(&meta);
}

/* Stores a merged element or value in its key's collection, in the new store. If the key
 * now has several data types, that is recorded as a conflict only if one replica lacked a
 * write to the key. Otherwise both already knew the conflict. */
static void put_in_crdt_collection(struct shard *s, struct site_receiver *t,
                                   const struct site_cell *at)
{
    const enum item_type type = at->name.type;
    const bool is_element = at->name.field.len > 0;
    struct causal *const causal = s->site->causal;
    struct store_crdt_collection sb;

    store_crdt_collection_open(&sb, t->next, at->key, t->applied, s->wall);
    const bool is_first = !is_element || crdt_collection_count(&sb.crdt, type) == 0;
    sb.crdt.mass.is_allowed |= site_may_merge(s);
    crdt_collection_put(&sb.crdt, at->name, at->cell, causal_writers(t->joined));
    /* Other replicas may know this reset only as a mass write (crdt/mass.h). */
    if (is_element && sb.crdt.mass.is_allowed && cell_count_resets(at->cell) > 0)
        crdt_collection_note_reset(&sb.crdt, at->name);
    if (is_element && at->cell->reg.deadlines.n + at->cell->row_times.n > 0)
        site_restore_later(s, &sb, type);
    if (is_first && cell_is_key(at->cell) && t->new_key == hash64(at->key)) {
        /* Stored values refer to their writers by an index into a table. Decode them with
         * the table of the merged store. */
        s->site->causal = t->joined;
        site_check_types(s, &sb);
        s->site->causal = causal;
    }
    store_crdt_collection_stage(&sb);
    store_commit(t->next, t->applied);
}

/* Merges this replica's CRDT state of one key or element (`our`) with the sender's
 * (`their`), and writes the result to the new store. Returns false if the sender's state
 * is malformed. */
static bool join_cell(struct shard *s, struct site_receiver *t,
                      const struct cell_found *our, struct cell_bytes their)
{
    const bool is_string = our->name.type == ITEM_STRING;
    struct cell *joined = is_string ? &s->site->cell : &s->site->element;
    struct item item;

    joined->reg.lww = cell_name_is_lww(our->name, s->site->lww);
    t->mine.reg.lww = t->other.reg.lww = joined->reg.lww;
    if (!cell_decode(their.meta, their.value, &t->writers, &t->other)) return false;
    if (!is_string && !crdt_collection_takes_cell(our->name, &t->other)) return false;
    check(cell_decode(our->bytes.meta, our->bytes.value, causal_writers(t->ours),
                      &t->mine));
    cell_join(joined, &t->mine, causal_vector(t->ours), &t->other,
              causal_vector(t->theirs));
    if (cell_is_empty(joined)) return true;
    const bool is_new = site_check_join(
        s, &(struct site_cell){our->key, our->name, joined},
        &(struct site_side){&t->mine, causal_vector(t->ours)},
        &(struct site_side){&t->other, causal_vector(t->theirs)});
    if (is_new) t->new_key = hash64(our->key);
    if (is_string && !store_find(t->next, our->key, &item)) {
        put_string(s, t, our->key);
        return true;
    }
    put_in_crdt_collection(s, t, &(struct site_cell){our->key, our->name, joined});
    return true;
}

/* Applies the pending mass writes to a cell of this replica's checkpoint. */
static void catch_up(struct shard *s, struct site_receiver *t, struct cell_found *our)
{
    store_cell_catch_up(t->own, our,
                        (struct cell_format){causal_writers(t->ours), s->site->lww},
                        &t->whole);
}

static bool take_item(struct shard *s, struct site_receiver *t, struct cursor *in)
{
    struct cell_found our = {0};
    struct cell_bytes their;
    uint8_t type;

    if (!get_u8(in, &type) || !get_blob(in, &our.key)) return false;
    our.name.type = type;
    if (type != ITEM_STRING && type != ITEM_MARK && !crdt_collection_has_type(type))
        return false;
    if (type != ITEM_STRING && !get_blob(in, &our.name.field)) return false;
    if (!get_blob(in, &their.meta) || !get_blob(in, &their.value)) return false;
    if (our.key.len > KEY_MAX || their.value.len > VALUE_MAX) return false;
    (void)store_cell(t->own, our.key, our.name, &t->whole, &our.bytes);
    catch_up(s, t, &our);
    t->taken++;
    site_budget_spend(s, join_units(their));
    return join_cell(s, t, &our, their);
}

/* Reads the sender's replication state. Returns false if that state is malformed. */
static bool take_saved(struct shard *s, struct site_receiver *t, struct bytes saved)
{
    t->theirs = site_core(s, saved, (struct log_index){UINT64_MAX});
    if (t->theirs == NULL) return false;
    site_records_add_writers(&t->writers, causal_writers(t->theirs));
    t->joined = causal_joined(t->ours, t->theirs, store_base(t->own).index);
    return true;
}

static void ask(struct shard *s, struct site_receiver *t)
{
    put_head(&t->room, STATE_WANT, t->number, t->taken);
    buf_put_u8(&t->room, t->ended);
    site_send(s, t->from, buf_bytes(&t->room));
    t->asked = s->now;
}

static struct instant ask_again_at(const struct shard *s, const struct site_receiver *t)
{
    return (struct instant){t->asked.ns + rtt_timeout_ns(ASK_AGAIN_MS * MS_NS,
                                                         ASK_AGAIN_ROUND_TRIPS,
                                                         shard_peer_rtt_ns(s, t->from))};
}

static void reject_part(struct shard *s, struct site_receiver *t)
{
    s->site->malformed = t->from;
    t->failed = true;
}

/* Merges one step's items of the received part. Requests the next part after the last
 * item. */
static void merge_part(struct shard *s, struct site_receiver *t)
{
    for (const uint64_t end = step_end(s); cursor_left(&t->items) > 0;) {
        if (!in_step(s, end)) return;
        if (take_item(s, t, &t->items)) continue;
        reject_part(s, t);
        return;
    }
    block_unref(t->part);
    t->part = NULL;
    t->heard = s->now;
    t->ended = t->is_last;
    if (t->ended) t->step = STATE_ADDS;
    ask(s, t);
}

/* Keeps a received part for merge_part(). `block` contains the part, or is NULL. */
static void on_part(struct shard *s, struct server_id from, uint64_t number,
                    uint64_t before, struct cursor *in, struct block *block)
{
    struct site_receiver *t = s->site->receiver;
    struct bytes saved;
    uint8_t last;

    if (t == NULL || t->step != STATE_TAKES || t->part != NULL || t->failed) return;
    if (t->session != NULL) return;
    if (t->from.v != from.v || t->number != number || t->taken != before) return;
    if (!get_u8(in, &last) ||
        (t->theirs == NULL && !(get_blob(in, &saved) && take_saved(s, t, saved)))) {
        reject_part(s, t);
        return;
    }
    if (s->config.counts != NULL)
        s->config.counts->snapshot_bytes_received += cursor_left(in);
    t->is_last = last == 1;
    t->items = *in;
    t->part = block_ref(block);
    if (block != NULL) return;
    struct buf copy = buf_new(s->config.mem);
    /* An empty part also needs a buffer for the cursor to point into. */
    buf_reserve(&copy, cursor_left(in) + 1);
    buf_put(&copy, in->at, cursor_left(in));
    t->part = block_take(&copy);
    t->items = cursor_of(buf_bytes(&t->part->bytes));
}

static void begin_receiving(struct shard *s, struct site_receiver *t)
{
    const struct cell_format format = {causal_writers(t->ours), s->site->lww};
    struct catch_up_config config = {.peer = t->from,
                                     .seed = t->number,
                                     .is_initiator = true,
                                     .record_bytes_max = 2 * VALUE_MAX};

    site_records_add_writers(&t->writers, format.writers);
    for (uint32_t i = 0; i < 2; i++) {
        t->old[i] = site_records_new(s->config.mem, t->own, format);
        if (!s->wants_full_snapshot) config.old[i] = site_records_source(&t->old[i]);
    }
    t->session = catch_up_new(s, &config);
}

static bool take_record(struct shard *s, struct site_receiver *t, struct bytes record)
{
    struct cursor in = cursor_of(record);

    if (t->theirs == NULL) return take_saved(s, t, record);
    return take_item(s, t, &in) && cursor_left(&in) == 0;
}

/* Merges one step's records of the session, or lets the session produce more. */
static void merge_records(struct shard *s, struct site_receiver *t)
{
    struct bytes record;

    if (!catch_up_has_record(t->session)) {
        step_session(s, t->session);
        return;
    }
    for (const uint64_t end = step_end(s);
         !t->failed && in_step(s, end) && catch_up_take_record(t->session, &record);)
        if (!take_record(s, t, record)) reject_part(s, t);
}

/* Sends the messages of the receiver's session, or ends the step STATE_TAKES. */
static void receive_on_iteration(struct shard *s, struct site_receiver *t)
{
    const enum catch_up_state state = catch_up_state(t->session);

    if (state == CATCH_UP_RUNNING) {
        const bool lists = !catch_up_has_heard(t->session);
        put_head(&t->room, STATE_SUMMARIES, t->number, lists ? 1 + t->writers.n : 0);
        for (uint32_t i = 0; lists && i < t->writers.n; i++)
            buf_put_u64(&t->room, t->writers.at[i]);
        send_session(s, t->session, t->from, &t->room);
        return;
    }
    if (state == CATCH_UP_COMPLETE && t->theirs != NULL)
        t->step = STATE_ADDS;
    else
        t->failed = true;
    if (t->failed && state != CATCH_UP_TIMED_OUT) catch_up_report(t->session, false);
    t->ended = true;
    ask(s, t);
}

/* Handles STATE_EDITS. Returns false if the message is malformed. */
static bool on_edits(struct shard *s, struct server_id from, uint64_t number,
                     const struct cursor *in)
{
    struct site_receiver *t = s->site->receiver;

    if (t == NULL || t->step != STATE_TAKES || t->session == NULL) return true;
    if (t->from.v != from.v || t->number != number) return true;
    return catch_up_receive(t->session, (struct bytes){in->at, cursor_left(in)});
}

bool site_state_receive(struct shard *s, struct server_id from, struct bytes body,
                        struct block *block)
{
    struct cursor in = cursor_of(body);
    uint64_t number, items;
    uint8_t kind, all;

    if (!get_u8(&in, &kind) || !get_u64(&in, &number) || !get_varint(&in, &items))
        return false;
    if (kind == STATE_WANT) {
        if (!get_u8(&in, &all) || all > 1 || cursor_left(&in) > 0) return false;
        on_want(s, from, number, items, all);
        return true;
    }
    if (kind == STATE_SUMMARIES) return on_summaries(s, from, number, items, &in);
    if (kind == STATE_EDITS) return items == 0 && on_edits(s, from, number, &in);
    if (kind != STATE_PART) return false;
    on_part(s, from, number, items, &in, block);
    return true;
}

/* ---- the receiver's steps ---- */

static struct store_base base_of(struct shard *s, struct site_receiver *t)
{
    struct raft_config config;
    const bool known = raft_config_at(s->raft, t->applied, &config);

    check(known);
    t->room.len = 0;
    raft_config_encode(&t->room, &config);
    site_put_saved(s, t->joined, &t->room);
    return (struct store_base){t->applied, t->applied_term, buf_bytes(&t->room)};
}

static void give_job(struct shard *s, struct site_receiver *t, struct kv_job *job,
                     struct shard_out *out)
{
    if (job == NULL) return;
    t->job = job;
    s->job = job;
    s->job_kind = SHARD_JOB_STATE;
    out->job = job;
}

/* Returns whether the transfer must wait until the new store's memtable is written to
 * disk, because the server has reached its memory limit. */
static bool lacks_memory(const struct shard *s, const struct site_receiver *t)
{
    return !mem_room(s->config.mem, 0) && t->replayed == 0 &&
           store_memtable_bytes(t->next) >= TIGHT_TABLE_BYTES;
}

/* Writes the memtable of the new store, which collects both replicas' merged data, to
 * disk. Does so only if the memtable is large, unless `all` is true.
 *
 * A store treats an item as written to disk once the checkpoint's log index reaches the
 * item's log index. All merged items have the same index, t->applied. So until merging
 * ends, the checkpoint uses t->applied - 1; otherwise items that are merged later would
 * count as written. Nothing is merged while the job runs, because the end of the job
 * empties the memtable. */
static void checkpoint_next_store(struct shard *s, struct site_receiver *t, bool all,
                                  struct shard_out *out)
{
    if (s->job != NULL || out->job != NULL || t->replayed > 0) return;
    if (!all && store_memtable_bytes(t->next) < s->config.table_bytes_max &&
        !lacks_memory(s, t))
        return;
    struct store_base base = base_of(s, t);
    if (t->step < STATE_KEEPS) base.index.v--;
    give_job(s, t, store_checkpoint(t->next, &base), out);
}

static void mark(struct shard *s, struct site_receiver *t)
{
    struct term term;
    bool found;

    /* Wait for a complete checkpoint, which contains every write acknowledged before the
     * transfer began. */
    if (s->want_checkpoint || s->job != NULL || store_mixed(s->store, &term).v != 0)
        return;
    t->own = open_store(s, 0, &found);
    check(found);
    const struct store_base base = store_base(t->own);
    t->ours = site_core(s, site_saved(base.extra), base.index);
    t->applied = base.index;
    t->applied_term = base.term;
    t->step = STATE_TAKES;
    if (catch_up_is_supported(s))
        begin_receiving(s, t);
    else
        ask(s, t);
}

/* Copies the keys and elements that only this replica has to the new store that the state
 * transfer builds. All other keys and elements were merged when they arrived from the
 * sender. */
static void add_own(struct shard *s, struct site_receiver *t)
{
    struct cell_found our;
    struct cell_bytes there;

    for (const uint64_t end = step_end(s); in_step(s, end);) {
        if (!store_next_cell(t->own, &t->at, &t->whole, &our)) {
            t->step = STATE_ADDS_SYSTEM;
            t->system_from = system_kind_place(0);
            return;
        }
        site_budget_spend(s, join_units(our.bytes));
        if (s->config.bugs.own_elements_lost && our.name.field.len > 0) continue;
        catch_up(s, t, &our);
        if (!store_cell(t->next, our.key, our.name, &t->room, &there))
            check(join_cell(s, t, &our, (struct cell_bytes){0}));
    }
}

/* Copies the shard's internal records (system items), such as request ids, to the new
 * store that the state transfer builds. */
static void add_system(struct shard *s, struct site_receiver *t)
{
    struct key_place place;
    struct bytes key;
    struct item item;

    for (const uint64_t end = step_end(s); in_step(s, end);) {
        if (!store_walk_all(t->own, t->system_from, t->system_skip, &place, &key,
                            &item)) {
            t->step = STATE_KEEPS;
            return;
        }
        const struct effect e = {
            .kind = EFFECT_PUT,
            .flags = EFFECT_SYSTEM | EFFECT_CREATED,
            .type = item.type,
            .key = key,
            .value = item.value,
        };
        /* The new store has no pages of deleted trees, and may reuse their ids. */
        if (key.at[0] != SYSTEM_DEAD) store_apply(t->next, store_base(t->own).index, &e);
        site_budget_spend(s, 1 + item.value.len / SITE_UNIT_BYTES);
        t->system_skip = place.v == t->system_from.v ? t->system_skip + 1 : 1;
        t->system_from = place;
    }
}

/* Replays this replica's log entries after its checkpoint into the new store that the
 * state transfer builds. Entries that the sender's state already contains are skipped. */
static void replay(struct shard *s, struct site_receiver *t)
{
    struct store *const store = s->store;
    struct causal *const causal = s->site->causal;

    /* Invalidate the cache of the last key lookup. That key was found in the store that
     * serves clients, which is swapped out below. */
    s->site->has_found = false;
    s->store = t->next;
    s->site->causal = t->joined;
    for (const uint64_t end = step_end(s);
         in_step(s, end) && t->applied.v < s->applied.v;) {
        struct raft_entry e;
        if (!site_entry(s, (struct log_index){t->applied.v + 1}, &e)) {
            t->loads = true;
            break;
        }
        site_budget_spend(s, 1);
        if (e.kind == RAFT_COMMAND && !s->config.bugs.unreplayed)
            site_budget_spend(
                s, site_replay_joined(s, &e, &t->replayed, end - s->config.budget->work));
        if (t->replayed > 0) break;
        t->applied = e.index;
        t->applied_term = e.term;
    }
    t->caught_up = t->applied.v == s->applied.v;
    causal_durable(t->joined, t->applied);
    s->store = store;
    s->site->causal = causal;
}

/* Brings the new store that a state transfer has built up to date on disk, and then makes
 * it the store that serves clients. The new store's checkpoint must cover this replica's
 * whole log, or a restart would replay old entries into a state that has seen newer
 * writes. Most of the work happens while the shard serves; requests pause only for the
 * last entries. */
static void approach(struct shard *s, struct site_receiver *t, struct shard_out *out)
{
    const bool is_close = t->caught_up || t->applied.v == s->applied.v;

    if (site_is_applying(s)) return;
    if (is_close && !t->near) {
        t->near = true;
        t->caught_up = false;
        if (store_base(t->next).index.v < t->applied.v) {
            checkpoint_next_store(s, t, true, out);
            return;
        }
    }
    if (is_close) s->site->switches = true;
    /* The new store must replay the log to its very end. Even entries without changes
     * must be replayed, because they advance the version vector. */
    if (t->applied.v < raft_last(s->raft).v) {
        checkpoint_next_store(s, t, false, out);
    } else if (store_base(t->next).index.v < t->applied.v) {
        checkpoint_next_store(s, t, true, out);
    } else {
        t->step = STATE_SWITCHES;
        give_job(s, t, store_take_place(t->next, s->store), out);
    }
}

static bool receiver_can_work(const struct shard *s, const struct site_receiver *t)
{
    /* The new store must not change while one of its storage jobs runs. */
    if (t == NULL || t->job != NULL || t->failed || lacks_memory(s, t)) return false;
    if (t->step == STATE_REPLAYS) return !t->loads && t->applied.v < s->applied.v;
    if (t->step == STATE_TAKES && t->session != NULL)
        return catch_up_has_record(t->session) || catch_up_can_work(t->session);
    return t->part != NULL || t->step == STATE_ADDS || t->step == STATE_ADDS_SYSTEM;
}

bool site_state_can_work(const struct shard *s)
{
    const struct site *site = s->site;

    return !site_is_applying(s) &&
           (sender_can_work(site->sender) || receiver_can_work(s, site->receiver));
}

void site_state_step(struct shard *s)
{
    struct site_receiver *t = s->site->receiver;
    struct site_sender *g = s->site->sender;

    if (sender_can_work(g) && g->session != NULL)
        step_session(s, g->session);
    else if (sender_can_work(g))
        fill_part(s, g);
    else if (t->step == STATE_TAKES && t->session != NULL)
        merge_records(s, t);
    else if (t->step == STATE_TAKES)
        merge_part(s, t);
    else if (t->step == STATE_ADDS)
        add_own(s, t);
    else if (t->step == STATE_ADDS_SYSTEM)
        add_system(s, t);
    else
        replay(s, t);
}

/* Starts the storage job or the read from the WAL that the transfer needs next. */
static void start_io(struct shard *s, struct site_receiver *t, struct shard_out *out)
{
    const struct log_index next = {t->applied.v + 1};
    struct raft_entry entry;

    switch (t->step) {
    case STATE_CLEARS:
        if (s->job == NULL && out->job == NULL) give_job(s, t, store_drop(t->next), out);
        return;
    case STATE_MARKS: mark(s, t); return;
    case STATE_TAKES:
    case STATE_ADDS:
    case STATE_ADDS_SYSTEM: checkpoint_next_store(s, t, false, out); return;
    case STATE_KEEPS: checkpoint_next_store(s, t, true, out); return;
    case STATE_REPLAYS:
        t->loads = t->loads && !site_entry(s, next, &entry);
        if (t->loads) site_load_log(s, next, out);
        if (s->job == NULL && out->job == NULL) approach(s, t, out);
        return;
    case STATE_SWITCHES: return;
    }
}

/* Ends a state transfer by switching the shard's in-memory state to the new, merged
 * store. On disk, the storage engine has already replaced the old store. */
static void take_over(struct shard *s, struct site_receiver *t)
{
    struct store *const store = s->store;
    struct causal *const causal = s->site->causal;
    struct causal_site other;

    s->store = t->next;
    s->site->causal = t->joined;
    t->next = store;
    t->joined = causal;
    s->site->switches = false;
    if (s->config.counts != NULL) s->config.counts->snapshots_installed++;
    if (t->session != NULL) catch_up_report(t->session, true);
    if (notifications_is_tracked(s)) s->config.notifications->all_changed = true;
    causal_begin(s->site->causal, s->now);
    shard_sites(s, s->site->list, s->site->ids, s->site->n_ids);
    for (uint32_t i = 0; causal_site(causal, i, s->now, &other); i++)
        if (other.up) causal_peer_up(s->site->causal, other.id, s->now);
    receiver_end(s);
    close_rebuild(s);
}

void site_state_job_done(struct shard *s, int error)
{
    struct site_receiver *t = s->site->receiver;
    const enum state_step at = t->step;

    store_job_done(t->next, t->job, error);
    t->job = NULL;
    /* If the storage job failed, the disk is probably full. The state transfer is aborted
     * and starts over later. */
    if (error != 0) {
        s->site->switches = false;
        receiver_end(s);
        return;
    }
    if (at == STATE_CLEARS) t->step = STATE_MARKS;
    if (at == STATE_KEEPS) t->step = STATE_REPLAYS;
    if (at == STATE_SWITCHES) take_over(s, t);
}

void site_state_on_iteration(struct shard *s, struct shard_out *out)
{
    struct site_receiver *t = s->site->receiver;
    struct site_sender *g = s->site->sender;

    if (g != NULL) sender_on_iteration(s, g);
    if (t == NULL) return;
    if (t->step == STATE_TAKES && t->session != NULL) {
        if (!t->failed) receive_on_iteration(s, t);
    } else if (t->step == STATE_TAKES) {
        if (t->part != NULL) t->heard = s->now;
        if (s->now.ns > t->heard.ns + catch_up_patience_ns(s, t->from)) t->failed = true;
        if (s->now.ns >= ask_again_at(s, t).ns) ask(s, t);
    }
    if (t->job != NULL) return;
    if (t->failed)
        receiver_end(s);
    else
        start_io(s, t, out);
}

/* Returns whether the incoming state transfer waits for an event that will wake the shard
 * anyway, such as the end of a storage job, so that no timer is needed. */
static bool waits(const struct shard *s, const struct site_receiver *t)
{
    if (t->job != NULL || s->job != NULL || t->loads) return true;
    /* The next checkpoint is waiting for a WAL sync. */
    if (s->site->store_waits) return true;
    if (s->retry_at.ns > s->now.ns) return true;
    /* site_state_step() is due, and the shard's iteration follows that step. */
    if (site_is_applying(s) || receiver_can_work(s, t)) return true;
    return t->step == STATE_REPLAYS && t->applied.v == s->applied.v;
}

static struct instant receiver_wake(const struct shard *s, const struct site_receiver *t)
{
    if (t == NULL) return (struct instant){0};
    if (t->failed) return t->job != NULL ? (struct instant){0} : s->now;
    if (t->step == STATE_TAKES)
        return t->session != NULL ? catch_up_wake(t->session) : ask_again_at(s, t);
    return waits(s, t) ? (struct instant){0} : s->now;
}

struct instant site_state_wake(const struct shard *s)
{
    const struct site_sender *g = s->site->sender;
    const struct instant at = receiver_wake(s, s->site->receiver);

    if (g == NULL || g->session == NULL) return at;
    const struct instant sends = catch_up_wake(g->session);
    return at.ns != 0 && at.ns < sends.ns ? at : sends;
}
