/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a site (one server's replica of a MODE multi shard) and its
 * connection to the replication core. This file also handles client positions and removes
 * the tombstones of string keys. */
#include "shard/multi/site.h"

#include "base/hash.h"
#include "meta/meta.h"
#include "shard/corruption.h"
#include "shard/multi/site_holdings.h"
#include "shard/multi/site_recovery.h"
#include "shard/repair.h"
#include "shard/rtt.h"

enum {
    SAVED_FORMAT = 1,
    FORGET_PER_ENTRY = 128,
    FORGET_STEPS = 512,
    /* Interval at which a starting replica checks whether the wall-clock time is known
     * yet. The replica cannot serve before that. */
    TIME_KNOWN_MS = 100,
    BACK_BYTES_MAX = 4 << 20, /* Maximum size of one read from the WAL. */
    BACK_KEPT_MS = 1000,      /* Entries from the WAL are freed if unused for this long. */
    /* An entry of tombstone removals costs FORGET_UNITS of work (site_budget.h), plus one
     * unit for each FORGET_UNIT_BYTES of the entry. */
    FORGET_UNITS = 32,
    FORGET_UNIT_BYTES = 32,
};

/* ---- creation, saving and configuration ---- */

static enum causal_at entry_at(void *ctx, struct log_index index, struct causal_entry *out);

static bool may_send(void *ctx, struct server_id peer)
{
    return shard_send_space(ctx, peer) > 0;
}

struct causal *site_core(struct shard *s, struct bytes saved, struct log_index base)
{
    struct causal_config config = s->config.causal;

    config.mem = s->config.mem;
    config.self = s->config.self;
    config.take = site_take;
    config.entry_at = entry_at;
    config.may_send = may_send;
    config.ctx = s;
    return causal_new(&config, saved, base);
}

static struct site *site_new(struct shard *s, bool lww, struct bytes saved, struct log_index base)
{
    struct mem *mem = s->config.mem;
    struct site *site = mem_alloc_zeroed(mem, sizeof *site);
    site->lww = lww;
    site->ready = true;
    site->conflict = lww ? CONFLICT_LWW : CONFLICT_SIBLINGS;
    s->view.multi_master = &site_many;
    site->causal = site_core(s, saved, base);
    /* This server saved the replication state itself, so that state must decode. */
    check(site->causal != NULL);
    site->cell = cell_new(mem, lww);
    site->element = cell_new(mem, false);
    site->grew = site->replicated.vector = version_vector_new(mem);
    site->whole = buf_new(mem);
    site->found_key = buf_new(mem);
    site->meta = buf_new(mem);
    site->packed = buf_new(mem);
    site->seen = buf_new(mem);
    site->search.key = site->search.field = buf_new(mem);
    site->shown = buf_new(mem);
    site->intent.ranges = site->intent.encoded = buf_new(mem);
    site->to_restore = site->to_restore_joined = site->extensions = buf_new(mem);
    site->said = site->remote.mass = buf_new(mem);
    site->script = buf_new(mem);
    site->back.bytes = buf_new(mem);
    return site;
}

static void back_free(struct site *site, struct mem *mem)
{
    struct site_back *b = &site->back;

    mem_free(mem, b->entries, b->cap * sizeof *b->entries);
    buf_free(&b->bytes);
    b->entries = NULL;
    b->n = b->cap = 0;
}

/* Returns the number of other replicas in the list of replicas. */
static uint32_t count_peers(const struct shard *s)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->site->n_ids; i++)
        n += s->site->ids[i].v != s->config.self.v;
    return n;
}

void site_free(struct shard *s)
{
    struct site *site = s->site;

    if (site == NULL) return;
    site_budget_leave(s);
    s->config.budget->n_links -= count_peers(s);
    s->config.budget->buffered -= site->remote.buffered;
    site_remote_free(s);
    site_recovery_free(s);
    site_holdings_free(s);
    causal_free(site->causal);
    site_state_free(s);
    site_conflicts_free(s);
    site_losses_free(s);
    site_extensions_free(s);
    if (site->digested != NULL) site_digest_done(s);
    mem_free(s->config.mem, site->letters, site->letters_cap * sizeof *site->letters);
    buf_free(&site->said);
    back_free(site, s->config.mem);
    merge_function_free(site->merge);
    buf_free(&site->script);
    cell_free(&site->cell);
    cell_free(&site->element);
    version_vector_free(&site->grew);
    version_vector_free(&site->replicated.vector);
    buf_free(&site->whole);
    buf_free(&site->found_key);
    buf_free(&site->meta);
    buf_free(&site->packed);
    buf_free(&site->seen);
    buf_free(&site->search.key);
    buf_free(&site->search.field);
    buf_free(&site->shown);
    buf_free(&site->intent.ranges);
    buf_free(&site->intent.encoded);
    buf_free(&site->to_restore);
    buf_free(&site->to_restore_joined);
    mem_free(s->config.mem, site, sizeof *site);
    s->site = NULL;
}

/* In a checkpoint, this data follows the Raft membership: u8 format, u8 flags (1 for
 * last-writer-wins, 2 for ready), then the output of causal_save(). */
void site_put_saved(const struct shard *s, struct causal *c, struct buf *out)
{
    buf_put_u8(out, SAVED_FORMAT);
    buf_put_u8(out, (uint8_t)(s->site->lww | (s->site->ready || s->site->joined) << 1));
    causal_save(c, out);
}

void site_save(struct shard *s, struct buf *out)
{
    /* Report to the replication state machine that the log is durable up to `applied`,
     * because the checkpoint covers it that far. */
    causal_durable(s->site->causal, s->applied);
    site_put_saved(s, s->site->causal, out);
}

struct bytes site_saved(struct bytes extra)
{
    struct cursor in = cursor_of(extra);
    struct raft_config config;
    uint8_t format, flags;

    const bool ok = raft_config_get(&in, &config) && get_u8(&in, &format) && get_u8(&in, &flags);
    check(ok);
    return (struct bytes){in.at, cursor_remaining(&in)};
}

struct cell_decoder *site_cells(struct shard *s, const struct store_base *base)
{
    struct causal *core = site_core(s, site_saved(base->extra), base->index);
    struct buf vector = buf_new(s->config.mem);

    /* This server saved the replication state itself, so that state must decode. */
    check(core != NULL);
    struct cell_decoder *cells = cell_decoder_new(s->config.mem, s->site->lww,
                                                  causal_writers(core));
    version_vector_encode(&vector, causal_vector(core));
    cells->position = hash64(buf_bytes(&vector));
    buf_free(&vector);
    causal_free(core);
    return cells;
}

/* The hash of the checkpoint (digest) leaves out data that expires before the end of the
 * current minute. Replicas remove expired data at different times, and this common cutoff
 * keeps their digests comparable. */
struct kv_job *site_digest(struct shard *s)
{
    const struct store_base base = store_checkpoint_base(s->store);
    struct site *site = s->site;

    site->digested = site_cells(s, &base);
    site->digested->expiry_cutoff_ms = (s->wall.ms / MINUTE_MS + 1) * MINUTE_MS;
    struct kv_job *job = store_digest_job(s->store, site->digested, false);
    if (job == NULL) site_digest_done(s);
    return job;
}

void site_digest_done(struct shard *s)
{
    cell_decoder_free(s->site->digested);
    s->site->digested = NULL;
}

bool site_open(struct shard *s, struct cursor saved, struct log_index base)
{
    uint8_t format, flags;

    if (!get_u8(&saved, &format) || format != SAVED_FORMAT) return false;
    if (!get_u8(&saved, &flags) || flags > 3) return false;
    s->site = site_new(s, flags & 1, (struct bytes){saved.at, cursor_remaining(&saved)}, base);
    s->site->ready = flags >> 1;
    return true;
}

bool shard_is_site(const struct shard *s)
{
    return s->site != NULL || s->acceptor != NULL;
}

void shard_policy(struct shard *s, const struct policy *p)
{
    if (p->mode == MODE_PAXOS) {
        if (s->acceptor == NULL) acceptor_new(s);
        return;
    }
    if (s->site == NULL)
        s->site = site_new(s, p->conflict == CONFLICT_LWW, (struct bytes){NULL, 0},
                           (struct log_index){0});
    check(s->site->lww == (p->conflict == CONFLICT_LWW));
    s->site->conflict = p->conflict;
    s->site->strict = p->strict;
    if (bytes_equal(buf_bytes(&s->site->script), p->script)) return;
    merge_function_free(s->site->merge);
    s->site->merge = NULL;
    s->site->script.len = 0;
    buf_put(&s->site->script, p->script.at, p->script.len);
}

void shard_sites(struct shard *s, uint64_t version, const struct server_id *ids, uint32_t n)
{
    struct site *site = s->site;

    s->config.budget->n_links -= count_peers(s);
    site->list = version;
    site->n_ids = n;
    check(n <= CAUSAL_SITES_MAX);
    memmove(site->ids, ids, n * sizeof *ids);
    s->config.budget->n_links += count_peers(s);
    site_recovery_on_sites(s);
    site->replicated.may_have_changed = true;
    /* Add 1, because causal_members() reserves version 0 for "no list yet". */
    causal_members(site->causal, version + 1, ids, n, site->ready);
    for (uint32_t i = 0; i < n && s->config.meta != NULL; i++)
        causal_peer_distant(site->causal, ids[i],
                            !meta_same_region(s->config.meta, s->config.self, ids[i]));
}

static bool site_of(const struct shard *s, struct server_id id, struct causal_site *out)
{
    for (uint32_t i = 0; causal_site(s->site->causal, i, s->now, out); i++)
        if (out->id.v == id.v) return true;
    return false;
}

bool shard_has_all_of(const struct shard *s, struct server_id leaver)
{
    struct causal_site site;

    /* In MODE paxos every acknowledged write is on a majority, so the leaving server has
     * no writes that the others need. */
    if (s->site == NULL) return true;
    return site_of(s, leaver, &site) && site.follows && site.to_come == 0;
}

bool shard_sites_ready(const struct shard *s, const struct server_id *ids, uint32_t n)
{
    struct causal_site site;

    for (uint32_t i = 0; i < n && s->site != NULL; i++) {
        const bool self = ids[i].v == s->config.self.v;
        if (self ? !s->site->ready : !site_of(s, ids[i], &site) || !site.follows) return false;
    }
    return true;
}

/* ---- log access for the replication core ---- */

void site_log_ends(struct shard *s)
{
    causal_log_begins(s->site->causal, (struct log_index){s->applied.v + 1});
}

/* Gets an entry from the last WAL read. Those entries stay in memory until the next
 * read. */
static bool read_back(struct shard *s, struct log_index index, struct raft_entry *out)
{
    struct site_back *b = &s->site->back;

    if (index.v < b->from.v || index.v - b->from.v >= b->n) return false;
    *out = b->entries[index.v - b->from.v];
    b->used = s->now;
    return true;
}

void site_loaded(struct shard *s, const struct wal_read_result *done)
{
    struct site_back *b = &s->site->back;
    const uint32_t n = done->failed ? 0 : done->n_records;
    uint64_t bytes = 0;

    back_free(s->site, s->config.mem);
    for (uint32_t i = 0; i < n; i++)
        bytes += done->records[i].body.len;
    buf_reserve(&b->bytes, bytes);
    b->entries = mem_alloc(s->config.mem, n * sizeof *b->entries);
    b->cap = n;
    b->used = s->now;
    for (uint32_t i = 0; i < n; i++) {
        struct raft_entry e;
        if (!shard_entry(&done->records[i], &e)) break;
        if (i == 0) b->from = e.index;
        uint8_t *const at = b->bytes.at + b->bytes.len;
        buf_put(&b->bytes, e.payload.at, e.payload.len);
        e.payload.at = at;
        b->entries[b->n++] = e;
    }
    s->site->loading = false;
    /* A failed read for the change feed says nothing about the entries that the replication
     * core needs. The core then asks again. */
    const bool was_for_feed = s->site->feed.running.v != 0;
    if (was_for_feed) site_feed_loaded(s);
    if (s->site->causal_loads) causal_loaded(s->site->causal, b->n > 0 || was_for_feed);
    s->site->causal_loads = false;
}

bool site_entry(struct shard *s, struct log_index index, struct raft_entry *out)
{
    return raft_entry_at(s->raft, index, out) || read_back(s, index, out);
}

void site_load_log(struct shard *s, struct log_index from, struct shard_out *out)
{
    /* The window is this replica's share of the server's memory. */
    const uint64_t window = s->config.budget->window;

    /* Only one read from the WAL runs at a time. The caller asks again later. */
    if (s->site->loading) return;
    s->site->loading = out->load_wanted = true;
    out->load = (struct raft_load){from, raft_last(s->raft),
                                   window < BACK_BYTES_MAX ? window : BACK_BYTES_MAX};
}

static enum causal_at entry_at(void *ctx, struct log_index index, struct causal_entry *out)
{
    struct raft_entry e;
    struct bytes meta;

    if (!site_entry(ctx, index, &e)) return CAUSAL_AWAY;
    if (e.kind != RAFT_COMMAND) return CAUSAL_LOCAL;
    (void)entry_effects_cursor(e.payload, &meta);
    if (meta.len == 0) return CAUSAL_LOCAL;
    out->payload = e.payload;
    out->block = e.block;
    return CAUSAL_THERE;
}

/* ---- client positions ---- */

/* In MODE multi each replica has its own log, so a log index that WATCH returned is
 * meaningful only at the same replica, and only until it restarts. The result therefore
 * combines the index with a number that identifies this run of the server. */
struct log_index site_change(const struct shard *s, struct log_index change)
{
    enum { INDEX_BITS = 44, INCARNATION_BITS = 18 };
    const uint64_t incarnation = s->config.causal.start & ((UINT64_C(1) << INCARNATION_BITS) - 1);

    /* The constant high bit keeps the result from being mistaken for the last bytes of an
     * error reply, or for a value with the flag SHARD_CHANGE_ABSENT. */
    return (struct log_index){UINT64_C(1) << (INDEX_BITS + INCARNATION_BITS) |
                              incarnation << INDEX_BITS | change.v};
}

/* Other replicas cannot interpret this replica's log indexes. So a client's position is
 * the id (dot) of this replica's last durable write: the writer is stored in the `term`
 * field and the sequence number in `index`. A replica that has this write also has
 * everything that the writer had seen before. */
struct shard_position site_position(const struct shard *s)
{
    const uint64_t writer = causal_last(s->site->causal).writer;
    const struct version_vector *durable = causal_durable_vector(s->site->causal);

    return (struct shard_position){{version_vector_get(durable, writer)}, {writer}, true};
}

/* If this replica has received other replicas' writes since its own last write, this
 * function logs an empty entry that depends on them. The id of that entry then covers all
 * the data. The entry may not be durable yet. */
struct shard_position shard_session(struct shard *s)
{
    struct shard_reply_condition condition;

    if (s->site != NULL) site_finish_entry(s);
    if (s->site == NULL || !site_may_log(s)) return (struct shard_position){0};
    evaluation_begin(s, s->wall);
    causal_stamp(s->site->causal, s->wall, &s->site->stamp);
    struct dot dot = causal_last(s->site->causal);
    if (s->site->stamp.n_grew > 0 || dot.n == 0) {
        site_put_stamp(s);
        dot = s->site->stamp.dot;
        evaluation_end(s, READ_ANY, &condition);
    }
    return (struct shard_position){{dot.n}, {dot.writer}, true};
}

static struct dot dot_of(const struct shard_position *p)
{
    return (struct dot){p->term.v, p->index.v};
}

uint32_t site_copies(const struct shard *s, const struct shard_position *p)
{
    return causal_copies(s->site->causal, dot_of(p));
}

/* ---- tombstone removal ---- */

static bool may_forget(const struct shard *s)
{
    return s->config.budget->cleaned < s->config.budget->work_max;
}

/* Logs the current entry of tombstone removals, and charges it to the budget. */
static void end_forget(struct shard *s)
{
    struct shard_reply_condition condition;

    if (s->entry.len > 0)
        s->config.budget->cleaned += FORGET_UNITS + s->entry.len / FORGET_UNIT_BYTES;
    evaluation_end(s, READ_ANY, &condition);
}

/* Cleans up the next string key that has tombstones or expired versions from before
 * `before_ms`. Removes them, provided that every replica has received the key's last
 * change (log index at most `seen`). Returns true if the caller should continue with
 * another key. */
static bool forget_next(struct shard *s, int64_t before_ms, struct log_index seen, uint32_t *steps)
{
    struct effect out;
    struct bytes key;
    struct item item;

    if (!store_next_expired_key(s->store, (struct wall_time){before_ms}, steps, &key)) return false;
    const bool was_key = site_load(s, key, &item);
    if (meta_is_crdt_collection(item.meta)) return false;
    /* Some replica may not have received the key's last change yet, so try again
     * later. */
    if (item.changed_at_index.v > seen.v) return false;
    cell_remove_garbage(&s->site->cell, before_ms);
    site_store(s, key, was_key, &out);
    if (out.kind == EFFECT_PUT && out.expires_at_ms == item.expires_at_ms) return false;
    if (out.kind == EFFECT_DELETE && was_key) out.flags |= EFFECT_EXPIRED;
    if (out.kind == EFFECT_DELETE && was_key) notifications_site_expired(s, out.key);
    shard_emit(s, &out);
    return true;
}

/* Cleans up the next key that has tombstones or expired data to remove, if that key is a
 * collection. This uses a separate log entry, because unlike the cleanup of strings it
 * may have to be replicated. */
static bool forget_crdt_collection(struct shard *s, struct wall_time now, struct settled settled,
                                   uint32_t *steps)
{
    struct bytes key;
    struct item item;

    if (!site_may_log(s) || !s->site->ready) return false;
    if (!store_next_expired_key(s->store, (struct wall_time){settled.time_ms}, steps, &key))
        return false;
    if (!store_find(s->store, key, &item) || !meta_is_crdt_collection(item.meta)) return false;
    evaluation_begin(s, now);
    const bool any = site_collection_forget(s, key, settled);
    /* A search for elements to remove is work, even if it logs nothing. */
    if (any) s->config.budget->cleaned += FORGET_UNITS;
    end_forget(s);
    return any;
}

bool site_expire(struct shard *s, struct wall_time now)
{
    struct settled settled = causal_settled(s->site->causal);
    uint32_t steps = FORGET_STEPS, n = 0;

    settled.time_ms -= s->config.clock_skew_ms;
    const bool worked = may_forget(s) && site_mass_work(s, settled);
    site_extend_queued(s);
    if (site_restore_queued(s) || (s->site->extensions.len > 0 && site_may_log(s))) return true;
    for (; n < FORGET_PER_ENTRY && site_may_log(s); n++) {
        const bool first = n == 0;

        if (!may_forget(s)) return true;
        evaluation_begin(s, now);
        site_stays_here(s);
        while (n < FORGET_PER_ENTRY && forget_next(s, settled.time_ms, settled.index, &steps))
            n++;
        if (first) dedup_sweep(s);
        end_forget(s);
        if (!forget_crdt_collection(s, now, settled, &steps)) break;
    }
    return worked || n >= FORGET_PER_ENTRY || steps == 0;
}

/* ---- messages between replicas ---- */

void site_peer(struct shard *s, struct server_id peer, bool lost, bool up)
{
    if (lost) causal_peer_lost(s->site->causal, peer, s->now);
    if (up) causal_peer_up(s->site->causal, peer, s->now);
}

bool shard_hear(struct shard *s, struct server_id from, struct bytes body, struct block *block,
                bool has_room, struct instant now, struct wall_time wall)
{
    s->now = now;
    if (s->acceptor != NULL) return corruption_acceptor_receive(s, from, body, block, has_room);
    /* This replica has not finished starting, so drop the message. The sender will
     * retransmit. */
    if (s->site == NULL || !s->site->begun) return true;
    evaluation_close(s);
    if (site_is_state(body)) {
        if (shard_is_corrupt(s)) {
            repair_count_refused_transfer(s);
            return true;
        }
        const bool sound = site_state_receive(s, from, body, block);
        if (site_state_can_work(s)) site_budget_queue(s);
        return sound;
    }
    /* Use the current time. s->wall is from the last iteration, so after a long command
     * the received timestamps would be rejected as future timestamps. */
    const bool sound = causal_receive(s->site->causal, from, body, block, now,
                                      s->wall.ms != 0 ? wall : s->wall);
    site_remote_delivered(s);
    return sound;
}

static struct causal_msg *letter_new(struct shard *s)
{
    struct site *site = s->site;

    if (site->n_letters == site->letters_cap) {
        const uint32_t cap = site->letters_cap == 0 ? 4 : 2 * site->letters_cap;
        site->letters = mem_resize(s->config.mem, site->letters,
                                   site->letters_cap * sizeof *site->letters,
                                   cap * sizeof *site->letters);
        site->letters_cap = cap;
    }
    return &site->letters[site->n_letters++];
}

void site_send(struct shard *s, struct server_id to, struct bytes body)
{
    struct site *site = s->site;

    if (site->n_letters == 0) site->said.len = 0;
    *letter_new(s) = (struct causal_msg){
        .to = to, .body = {(const uint8_t *)(uintptr_t)site->said.len, body.len}};
    buf_put(&site->said, body.at, body.len);
}

/* Puts the messages queued by site_send() into `out`, followed by the replication
 * messages in `c`. */
static void give_letters(struct shard *s, const struct causal_out *c, struct shard_out *out)
{
    struct site *site = s->site;

    /* The buffer has the size of a state transfer's largest burst. */
    if (site->n_letters == 0 && site->sender == NULL && site->receiver == NULL)
        buf_free(&site->said);
    for (uint32_t i = 0; i < site->n_letters; i++)
        site->letters[i].body.at = site->said.at + (uintptr_t)site->letters[i].body.at;
    for (uint32_t i = 0; i < c->n_msgs; i++)
        *letter_new(s) = c->msgs[i];
    out->letters = site->letters;
    out->n_letters = site->n_letters;
    site->n_letters = 0;
}

static struct instant sooner(struct instant a, struct instant b)
{
    return b.ns != 0 && (a.ns == 0 || b.ns < a.ns) ? b : a;
}

/* Frees the entries from the last WAL read if they are no longer used. Returns when to
 * check again, or 0. */
static struct instant expire_back(struct shard *s)
{
    const struct instant until = {s->site->back.used.ns + BACK_KEPT_MS * NS_PER_MS};

    if (s->site->back.cap == 0) return (struct instant){0};
    if (s->now.ns < until.ns) return until;
    back_free(s->site, s->config.mem);
    return (struct instant){0};
}

static void count_flow(struct shard *s, const struct causal_out *c)
{
    struct site_budget *b = s->config.budget;
    const uint64_t buffered = causal_buffered(s->site->causal);

    b->buffered += buffered - s->site->remote.buffered;
    s->site->remote.buffered = buffered;
    b->dropped += c->dropped;
    b->repeated += c->repeated;
}

void site_on_iteration(struct shard *s, struct shard_out *out)
{
    struct site *site = s->site;
    struct causal_out c;
    struct wall_time due;

    causal_durable(site->causal, s->applied);
    /* A halted replica must still send its writes, or it could never leave the shard. */
    if (!site->begun && (s->ready || (shard_is_halted(s) && s->wall.ms != 0))) {
        causal_begin(site->causal, s->now);
        site->begun = true;
    }
    if (!site->begun) {
        const struct instant later = {s->now.ns + TIME_KNOWN_MS * NS_PER_MS};
        if (s->wall.ms == 0) out->wake = sooner(out->wake, later);
        site_recovery_before_job(s, out);
        return;
    }
    site_remote_on_iteration(s, out);
    site_feed_on_iteration(s, out);
    if (!shard_is_halted(s)) {
        site_state_on_iteration(s, out);
        if (site_state_can_work(s)) site_budget_queue(s);
    }
    causal_window(site->causal, s->config.budget->window, s->config.budget->announces);
    causal_round_trip(site->causal, shard_rtt_ns(s));
    const bool forgets = store_next_expiry_time(s->store, &due) && due.ms <= s->wall.ms;
    causal_end_iteration(site->causal, s->now, s->wall, forgets, &c);
    give_letters(s, &c, out);
    count_flow(s, &c);
    out->progressed = out->progressed || c.progressed;
    site->replicated.may_have_changed |= out->progressed;
    out->early = c.early;
    out->malformed = site->malformed;
    site->malformed.v = 0;
    if (c.load_wanted) {
        site->causal_loads = true;
        site_load_log(s, c.load_from, out);
    }
    if (c.joined && !site->joined) site->joined = s->want_checkpoint = true;
    if (site->joined && !site->ready && !s->want_checkpoint && s->job == NULL) {
        site->ready = true;
        shard_sites(s, site->list, site->ids, site->n_ids);
    }
    if (c.cut.v != 0) site_state_want(s, c.cut);
    out->wake = sooner(out->wake, c.wake);
    if (!shard_is_halted(s)) out->wake = sooner(out->wake, site_state_wake(s));
    out->wake = sooner(out->wake, expire_back(s));
    site_recovery_on_iteration(s, out);
}
