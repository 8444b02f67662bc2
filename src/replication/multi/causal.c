/* SPDX-License-Identifier: Apache-2.0 */
/* The main file of the MODE multi replication core: creation, the member list, the
 * headers (stamps) of local writes, tracking of the local log, and the output of each
 * event loop iteration. The code calls one server's replica of the shard a site. causal.h
 * defines the other terms. */
#include "base/mutation.h"
#include "replication/multi/causal_state.h"

/* ---- creation and destruction ---- */

static struct causal *alloc_core(const struct causal_config *config)
{
    struct mem *mem = config->mem;
    struct causal *c = mem_alloc_zeroed(mem, sizeof *c);

    check(config->incarnation != 0 && config->self.v != 0);
    c->config = *config;
    c->mem = mem;
    c->vector = c->durable_vector = c->compacted_vector = c->next_deps = c->scratch = c->scratch2 =
        c->unacked = c->buffered_last = c->summary = c->candidate.vector = version_vector_new(mem);
    c->buffered = hmap_new(mem);
    c->window = config->in_flight_bytes_max;
    c->writers = writer_table_new(mem);
    c->msg_buf = buf_new(mem);
    /* Each write is identified by a writer id and a sequence number. A new writer id is
     * the server id plus random bits, so a replica that was restored from an old disk
     * does not give a new write the id of an earlier one (M1 in
     * tests/model/README.md). */
    c->new_writer = (uint64_t)config->self.v << 32 | (uint32_t)config->incarnation;
    c->resend_backoff_ns = config->resend_interval_ns;
    return c;
}

struct causal *causal_new(const struct causal_config *config, struct bytes saved,
                          struct log_index base)
{
    struct causal *c = alloc_core(config);

    if (saved.len > 0 && !causal_restore(c, saved, base)) {
        causal_free(c);
        return NULL;
    }
    c->last = c->durable = c->checkpoint_index = base;
    version_vector_merge(&c->durable_vector, &c->vector);
    /* The first write after startup depends on every write in the checkpoint. */
    version_vector_merge(&c->next_deps, &c->vector);
    return c;
}

void causal_finish_recovery(struct causal *c, struct instant now)
{
    c->now = now;
    c->is_recovered = true;
    /* The entries replayed at startup need no ACK message, because the first STATUS message to each
     * peer carries our full version vector. */
    c->unacked.n = 0;
}

static void free_peers(struct causal *c, struct causal_peer *peers, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        version_vector_free(&peers[i].vector);
        version_vector_free(&peers[i].unsynced);
        version_vector_free(&peers[i].progress.target);
        version_vector_free(&peers[i].offers);
        version_vector_free(&peers[i].wants);
        version_vector_free(&peers[i].unacked);
    }
    mem_free(c->mem, peers, n * sizeof *peers);
}

void causal_free(struct causal *c)
{
    struct version_vector *vectors[] = {
        &c->vector,   &c->durable_vector, &c->compacted_vector, &c->next_deps,     &c->scratch,
        &c->scratch2, &c->unacked,        &c->candidate.vector, &c->buffered_last, &c->summary};

    causal_discard_buffered(c, (struct server_id){0});
    hmap_free(&c->buffered);
    for (uint32_t i = 0; i < sizeof vectors / sizeof *vectors; i++)
        version_vector_free(vectors[i]);
    for (uint32_t i = 0; i < c->n_spans; i++)
        version_vector_free(&c->spans[i].vector);
    mem_free(c->mem, c->spans, c->spans_cap * sizeof *c->spans);
    mem_free(c->mem, c->unsynced, c->unsynced_cap * sizeof *c->unsynced);
    mem_free(c->mem, c->msgs, c->msgs_cap * sizeof *c->msgs);
    free_peers(c, c->peers, c->n_peers);
    writer_table_free(&c->writers);
    buf_free(&c->msg_buf);
    mem_free(c->mem, c, sizeof *c);
}

/* ---- members ---- */

struct causal_peer *causal_peer_find(const struct causal *c, struct server_id id)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (c->peers[i].id.v == id.v) return &c->peers[i];
    return NULL;
}

/* Returns the peer state for replica `id` in a new member list. A replica that was
 * already a member keeps its state. The result then owns the version vectors, and the old
 * element is left with empty ones. */
static struct causal_peer move_peer_state(struct causal *c, struct server_id id)
{
    const struct version_vector none = version_vector_new(c->mem);
    struct causal_peer *old = causal_peer_find(c, id);
    const struct causal_peer empty = {.id = id,
                                      .absent_in_version = c->members_version,
                                      .vector = none,
                                      .unsynced = none,
                                      .progress.target = none,
                                      .offers = none,
                                      .wants = none,
                                      .unacked = none};

    if (old == NULL) return empty;
    const struct causal_peer p = *old;
    *old = empty;
    return p;
}

static void replace_peers(struct causal *c, const struct server_id *ids, uint32_t n)
{
    struct causal_peer *peers;
    uint32_t others = 0;

    for (uint32_t i = 0; i < n; i++)
        others += ids[i].v != c->config.self.v;
    check(others < CAUSAL_SITES_MAX);
    peers = mem_alloc(c->mem, others * sizeof *peers);
    others = 0;
    for (uint32_t i = 0; i < n; i++)
        if (ids[i].v != c->config.self.v) peers[others++] = move_peer_state(c, ids[i]);
    free_peers(c, c->peers, c->n_peers);
    c->peers = peers;
    c->n_peers = others;
}

/* Discards the buffered entries of the peers that are not among the `n` servers in `ids`.
 * Entries from a removed replica must be ignored (M13 in tests/model/README.md). */
static void discard_from_removed_peers(struct causal *c, const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        bool stays = false;
        for (uint32_t k = 0; k < n; k++)
            stays = stays || ids[k].v == c->peers[i].id.v;
        if (!stays) causal_discard_buffered(c, c->peers[i].id);
    }
}

void causal_set_members(struct causal *c, uint64_t version, const struct server_id *ids, uint32_t n,
                        bool ready)
{
    if (version < c->members_version || (version == c->members_version && ready == c->is_ready))
        return;
    if (version > c->members_version) {
        discard_from_removed_peers(c, ids, n);
        replace_peers(c, ids, n);
        c->resend_peer = 0;
        c->resend_is_useful = false;
    }
    c->members_version = version;
    c->is_ready = ready;
    c->candidate.is_set = false;
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].must_send_status = true;
}

void causal_on_peer_connected(struct causal *c, struct server_id peer, struct instant now)
{
    struct causal_peer *p = causal_peer_find(c, peer);

    c->now = now;
    if (p == NULL || p->is_connected) return;
    p->is_connected = true;
    p->status_request_at = now;
}

void causal_on_peer_disconnected(struct causal *c, struct server_id peer, struct instant now)
{
    struct causal_peer *p = causal_peer_find(c, peer);

    c->now = now;
    if (p == NULL) return;
    p->is_connected = p->is_compacted = false;
    p->cursor_state = CAUSAL_CURSOR_AWAITS_STATUS;
    p->resend_until.ns = 0;
    p->n_in_flight = 0;
    p->window_sent = 0;
}

void causal_suspend(struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers && !c->is_suspended; i++)
        c->peers[i].must_send_status = true;
    c->is_suspended = true;
}

void causal_resume(struct causal *c, uint64_t incarnation)
{
    c->is_suspended = false;
    c->config.incarnation = incarnation;
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].must_send_status = true;
}

void causal_set_window(struct causal *c, uint64_t bytes, bool announces)
{
    c->window = bytes;
    c->announces_window = announces;
}

void causal_set_rtt(struct causal *c, uint64_t rtt_ns)
{
    c->rtt_ns = rtt_ns;
}

/* ---- local writes ---- */

enum { SOLE_SITE_WRITERS_MAX = 16 };

/* Returns true if this server, after a restart, may continue to number its writes under
 * its previous writer id. Version vectors have one element per writer id, so reusing the
 * id keeps them small (M2 in tests/model/README.md).
 *
 * Reuse is safe only if no replica has, or can still receive, a write under that id that
 * is missing here. Otherwise two writes would get the same sequence number. So every peer
 * must have reported a version vector without such a write. Every peer must also have the
 * same member list and know of every server's latest restart (causal_incarnation_sum()). A peer
 * that learns of a restart discards the undelivered entries from the restarted server. Any
 * other buffered entry is in its sender's version vector. */
static bool can_reuse_writer(const struct causal *c)
{
    const uint64_t w = c->last_writer, n = version_vector_get(&c->vector, w);
    const uint64_t incarnation_sum = causal_incarnation_sum(c);

    if (w == 0 || c->members_version == 0 || c->config.needs_new_writer) return false;
    /* Without peers, a new id is the surest sign of a start from an old copy of the disk. No id is
     * ever removed, so after many restarts the feed relies on timestamps (site_feed_cursor.h). */
    if (c->n_peers == 0) return c->vector.n >= SOLE_SITE_WRITERS_MAX;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        const struct causal_peer *p = &c->peers[i];
        if (p->incarnation_sum != incarnation_sum || p->members_version != c->members_version)
            return false;
        if (version_vector_get(&p->vector, w) > n || version_vector_get(&p->unsynced, w) > n)
            return false;
    }
    return true;
}

/* Returns the writer id under which the next local write is numbered. After a restart,
 * the server uses a new id, unless can_reuse_writer() finds the previous id safe to reuse
 * (M1 and M2 in tests/model/README.md). */
static uint64_t choose_writer_id(const struct causal *c)
{
    if (c->writer != 0) return c->writer;
    if (can_reuse_writer(c)) return c->last_writer;
    return IS_MUTANT(c->config.mutant, sites_new_writer, sole_site_reuses_writer) &&
                   c->last_writer != 0
               ? c->last_writer
               : c->new_writer;
}

void causal_require_new_writer(struct causal *c)
{
    c->config.needs_new_writer = true;
}

void causal_next_stamp(struct causal *c, struct wall_time wall, struct stamp *out)
{
    const int64_t wall_us = wall.ms * 1000;
    const int64_t after = c->max_timestamp > c->clock ? c->max_timestamp : c->clock;
    const uint64_t writer = choose_writer_id(c);

    c->stamped = (struct dot){writer, version_vector_get(&c->vector, writer) + 1};
    *out = (struct stamp){
        .dot = c->stamped,
        .n_changes = 1,
        /* The new write's timestamp must exceed every timestamp that this replica has
         * seen, even if the wall clock is behind (M5 in tests/model/README.md). */
        .time = wall_us > after || IS_MUTANT(c->config.mutant, sites_later_time) ? wall_us
                                                                                 : after + 1,
        .deps = c->next_deps.at,
        .n_deps = c->next_deps.n,
    };
}

void causal_restore_stamp(struct causal *c, const struct stamp *s)
{
    c->stamped = s->dot;
}

void causal_release_stamp(struct causal *c, const struct stamp *s)
{
    if (UNLIKELY(c->writers.n > c->vector.n) && c->writers.at[c->writers.n - 1] == s->dot.writer)
        writer_table_remove_last(&c->writers);
}

/* ---- the log ---- */

/* Returns whether this site has begun a new writer id with the entry `s`. Such an entry depends on
 * all writes of the previous id. An older entry that the site has lost and receives again does not,
 * and the site must not return to that entry's id. */
static bool begins_own_writer(const struct causal *c, const struct stamp *s)
{
    const struct dot previous = {c->last_writer, version_vector_get(&c->vector, c->last_writer)};

    if (s->dot.writer >> 32 != c->config.self.v || s->dot.writer == c->last_writer) return false;
    for (uint32_t i = 0; i < s->n_deps; i++)
        if (dot_compare(s->deps[i], previous) == 0) return true;
    return previous.n == 0;
}

void causal_on_logged(struct causal *c, struct log_index index, const struct stamp *s)
{
    const bool is_own = c->stamped.n > 0 && dot_compare(s->dot, c->stamped) == 0;
    const struct dot last = stamp_last_dot(s);

    check(index.v > c->last.v);
    check(version_vector_is_next(&c->vector, s->dot) ||
          IS_MUTANT(c->config.mutant, sites_no_holes) ||
          IS_MUTANT(c->config.mutant, sites_new_writer, sole_site_reuses_writer));
    c->last = index;
    c->stamped.n = 0;
    if (s->time > c->max_timestamp) c->max_timestamp = s->time;
    version_vector_advance(&c->vector, last);
    writer_table_intern(&c->writers, s->dot.writer);
    c->unsynced = array_insert_gap(c->mem, c->unsynced, &c->n_unsynced, &c->unsynced_cap,
                                   c->n_unsynced, sizeof *c->unsynced);
    c->unsynced[c->n_unsynced - 1] = (struct causal_unsynced_entry){index, last};
    if (is_own || begins_own_writer(c, s)) c->last_writer = s->dot.writer;
    if (is_own) {
        c->writer = s->dot.writer;
        c->next_deps.n = 0;
    } else {
        version_vector_advance(&c->next_deps, last);
    }
    /* An entry that is replayed at startup is already on disk. */
    if (!c->is_recovered) causal_on_durable(c, index);
}

void causal_on_durable(struct causal *c, struct log_index upto)
{
    uint32_t n = 0;

    if (upto.v <= c->durable.v) return;
    c->durable = upto;
    for (; n < c->n_unsynced && c->unsynced[n].index.v <= upto.v; n++) {
        const struct dot dot = c->unsynced[n].dot;
        version_vector_advance(&c->durable_vector, dot);
        causal_spans_add_entry(c, c->unsynced[n].index, dot);
        if (c->uses_relays) version_vector_advance(&c->summary, dot);
        if (dot.writer != c->writer)
            version_vector_advance(&c->unacked, dot);
        else
            c->own_durable = c->unsynced[n].index;
    }
    if (n == 0) return;
    c->unsynced_since.ns = 0;
    c->n_unsynced -= n;
    memmove(c->unsynced, c->unsynced + n, c->n_unsynced * sizeof *c->unsynced);
}

void causal_on_entries_loaded(struct causal *c, bool ok)
{
    c->is_loading = false;
    /* If the entry at index c->load_from could not be read from disk, treat the log as
     * starting after that entry, so that the read is not requested again. */
    if (!ok) causal_on_log_compacted(c, (struct log_index){c->load_from.v + 1});
}

/* ---- the end of an event loop iteration ---- */

bool causal_check_timer(struct causal *c, uint64_t at_ns)
{
    if (c->now.ns >= at_ns) return true;
    if (at_ns < c->wake_ns) c->wake_ns = at_ns;
    return false;
}

void causal_queue_message(struct causal *c, struct causal_peer *p, size_t offset, size_t len,
                          const struct external_section *external)
{
    c->msgs = array_insert_gap(c->mem, c->msgs, &c->n_msgs, &c->msgs_cap, c->n_msgs,
                               sizeof *c->msgs);
    c->msgs[c->n_msgs - 1] = (struct causal_msg){
        .to = p->id,
        .body = {(const uint8_t *)offset, len},
        .external = external != NULL ? *external : (struct external_section){0},
    };
}

/* Updates `lag`, which measures how long one replica has been missing a write of another. `lag`
 * tracks one write that the version vector `ahead` includes and the version vector `behind` does
 * not. Once `behind` includes that write, a missing write of the next writer id is tracked. */
static void update_lag(struct causal_lag *lag, const struct version_vector *ahead,
                       const struct version_vector *behind, struct instant now)
{
    const struct dot old = lag->dot;
    struct dot next = {0};

    if (old.n > 0 && version_vector_includes(ahead, old) && !version_vector_includes(behind, old))
        return;
    for (uint32_t i = 0; i < ahead->n; i++) {
        const uint64_t writer = ahead->at[i].writer, n = version_vector_get(behind, writer);
        if (n < ahead->at[i].n &&
            (next.n == 0 || (next.writer <= old.writer && writer > old.writer)))
            next = (struct dot){writer, n + 1};
    }
    *lag = (struct causal_lag){next, now};
}

/* Frees the message and entry buffers when they are empty. This saves memory, because a
 * server can have thousands of shards, most of them idle. */
static void free_idle_buffers(struct causal *c)
{
    if (c->n_msgs > 0 || c->n_unsynced > 0 || c->buffered.count > 0) return;
    buf_free(&c->msg_buf);
    mem_free(c->mem, c->msgs, c->msgs_cap * sizeof *c->msgs);
    mem_free(c->mem, c->unsynced, c->unsynced_cap * sizeof *c->unsynced);
    hmap_free(&c->buffered);
    c->msgs = NULL;
    c->unsynced = NULL;
    c->msgs_cap = c->unsynced_cap = 0;
}

static void fill_output(struct causal *c, struct causal_out *out)
{
    for (uint32_t i = 0; i < c->n_msgs; i++)
        c->msgs[i].body.at = c->msg_buf.at + (size_t)c->msgs[i].body.at;
    out->msgs = c->msgs;
    out->n_msgs = c->n_msgs;
    out->load_wanted = !c->is_loading && c->load_from.v > 0;
    out->load_from = c->load_from;
    c->is_loading = c->load_from.v > 0;
    out->wake_at.ns = c->wake_ns == UINT64_MAX ? 0 : c->wake_ns;
    out->progressed = c->progressed;
    out->clock_ahead_peer = c->clock_ahead_peer;
    out->dropped = c->dropped;
    out->duplicates = c->duplicates;
    c->dropped = c->duplicates = 0;
    c->progressed = false;
    c->clock_ahead_peer.v = 0;
}

void causal_end_iteration(struct causal *c, struct instant now, struct wall_time wall,
                          bool has_tombstones, struct causal_out *out)
{
    *out = (struct causal_out){0};
    c->now = now;
    c->wake_ns = UINT64_MAX;
    c->msg_buf.len = 0;
    c->n_msgs = 0;
    causal_arrived_vector(c, &c->scratch);
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        update_lag(&p->outbound_lag, &c->durable_vector, &p->vector, now);
        update_lag(&p->inbound_lag, &p->vector,
                   IS_MUTANT(c->config.mutant, sites_asks_buffered) ? &c->vector : &c->scratch,
                   now);
        causal_age_update(&p->age, &p->vector, &c->vector, now);
        causal_progress_advance(c, p, wall);
    }
    out->caught_up = causal_finished_catch_up(c);
    out->stable_advanced = causal_advance_stable_point(c, wall, has_tombstones && !c->is_suspended);
    causal_relay_choose(c);
    causal_send_entries(c);
    causal_send_control_messages(c, wall, &out->transfer_source);
    fill_output(c, out);
    free_idle_buffers(c);
    causal_check_invariants(c);
}
