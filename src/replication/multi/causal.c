/* SPDX-License-Identifier: Apache-2.0 */
/* The main file of the MODE multi replication core: creation, the member list, the
 * headers (stamps) of local writes, tracking of the local log, and the output of each
 * event loop iteration. The code calls one server's replica of the shard a site. causal.h
 * defines the other terms. */
#include "replication/multi/causal_state.h"

/* ---- creation and destruction ---- */

static struct causal *new_core(const struct causal_config *config)
{
    struct mem *mem = config->mem;
    struct causal *c = mem_alloc_zeroed(mem, sizeof *c);

    check(config->start != 0 && config->self.v != 0);
    c->config = *config;
    c->mem = mem;
    c->vector = c->on_disk = c->before = c->grew = c->read = c->read_too = c->untold =
        c->aside_last = c->summary = c->mark.vector = version_vector_new(mem);
    c->aside = hmap_new(mem);
    c->window = config->flight_bytes_max;
    c->writers = writer_table_new(mem);
    c->text = buf_new(mem);
    /* Each write is identified by a writer id and a sequence number. A new writer id is
     * the server id plus random bits, so a replica that was restored from an old disk
     * does not give a new write the id of an earlier one (M1 in
     * tests/model/README.md). */
    c->drawn = (uint64_t)config->self.v << 32 | (uint32_t)config->start;
    c->ask_wait_ns = config->resend_ns;
    return c;
}

struct causal *causal_new(const struct causal_config *config, struct bytes saved,
                          struct log_index base)
{
    struct causal *c = new_core(config);

    if (saved.len > 0 && !causal_load(c, saved, base)) {
        causal_free(c);
        return NULL;
    }
    c->last = c->durable = c->saved = base;
    version_vector_merge(&c->on_disk, &c->vector);
    /* c->grew lists the causal dependencies of the next local write. The first write
     * after startup depends on every write in the checkpoint. */
    version_vector_merge(&c->grew, &c->vector);
    return c;
}

void causal_begin(struct causal *c, struct instant now)
{
    c->now = now;
    c->has_begun = true;
    /* The entries replayed at startup need no acknowledgement (SEEN message), because the
     * first heartbeat (BEAT) to each peer carries our whole version vector. */
    c->untold.n = 0;
}

static void free_peers(struct causal *c, struct causal_peer *peers, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        version_vector_free(&peers[i].vector);
        version_vector_free(&peers[i].more);
        version_vector_free(&peers[i].offers);
        version_vector_free(&peers[i].wants);
        version_vector_free(&peers[i].untold);
    }
    mem_free(c->mem, peers, n * sizeof *peers);
}

void causal_free(struct causal *c)
{
    struct version_vector *vectors[] = {&c->vector,     &c->on_disk,  &c->before, &c->grew,
                                        &c->read,       &c->read_too, &c->untold, &c->mark.vector,
                                        &c->aside_last, &c->summary};

    causal_discard(c, (struct server_id){0});
    hmap_free(&c->aside);
    for (uint32_t i = 0; i < sizeof vectors / sizeof *vectors; i++)
        version_vector_free(vectors[i]);
    for (uint32_t i = 0; i < c->n_spans; i++)
        version_vector_free(&c->spans[i].grew);
    mem_free(c->mem, c->spans, c->spans_cap * sizeof *c->spans);
    mem_free(c->mem, c->fresh, c->fresh_cap * sizeof *c->fresh);
    mem_free(c->mem, c->msgs, c->msgs_cap * sizeof *c->msgs);
    free_peers(c, c->peers, c->n_peers);
    writer_table_free(&c->writers);
    buf_free(&c->text);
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
static struct causal_peer take_over(struct causal *c, struct server_id id)
{
    const struct version_vector none = version_vector_new(c->mem);
    struct causal_peer *old = causal_peer_find(c, id);
    const struct causal_peer empty = {
        .id = id, .vector = none, .more = none, .offers = none, .wants = none, .untold = none};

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
        if (ids[i].v != c->config.self.v) peers[others++] = take_over(c, ids[i]);
    free_peers(c, c->peers, c->n_peers);
    c->peers = peers;
    c->n_peers = others;
}

/* Discards the buffered entries of the peers that are not among the `n` servers in `ids`.
 * Entries from a removed replica must be ignored (M13 in tests/model/README.md). */
static void discard_removed(struct causal *c, const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        bool stays = false;
        for (uint32_t k = 0; k < n; k++)
            stays = stays || ids[k].v == c->peers[i].id.v;
        if (!stays) causal_discard(c, c->peers[i].id);
    }
}

void causal_members(struct causal *c, uint64_t version, const struct server_id *ids, uint32_t n,
                    bool ready)
{
    if (version < c->members || (version == c->members && ready == c->ready)) return;
    if (version > c->members) {
        discard_removed(c, ids, n);
        replace_peers(c, ids, n);
        c->asked = 0;
        c->helps = false;
    }
    c->members = version;
    c->ready = ready;
    c->mark.is_set = false;
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].answer = true;
}

void causal_peer_up(struct causal *c, struct server_id peer, struct instant now)
{
    struct causal_peer *p = causal_peer_find(c, peer);

    c->now = now;
    if (p == NULL || p->up) return;
    p->up = true;
    p->beat_at = now;
}

void causal_peer_lost(struct causal *c, struct server_id peer, struct instant now)
{
    struct causal_peer *p = causal_peer_find(c, peer);

    c->now = now;
    if (p == NULL) return;
    p->up = p->cut = false;
    p->cursor = CAUSAL_WAITS;
    p->asked_until.ns = 0;
    p->n_flights = 0;
    p->window_said = 0;
}

void causal_window(struct causal *c, uint64_t bytes, bool announces)
{
    c->window = bytes;
    c->announces = announces;
}

void causal_round_trip(struct causal *c, uint64_t rtt_ns)
{
    c->rtt_ns = rtt_ns;
}

/* ---- local writes ---- */

/* Returns true if this server, after a restart, may continue to number its writes under
 * its previous writer id. Version vectors have one element per writer id, so reusing the
 * id keeps them small (M2 in tests/model/README.md).
 *
 * Reuse is safe only if no replica has, or can still receive, a write under that id that
 * is missing here. Otherwise two writes would get the same sequence number. So every peer
 * must have reported a version vector without such a write. Every peer must also have the
 * same member list and know of every server's latest restart (causal_starts()). A peer
 * that learns of a restart discards the undelivered entries from the restarted server. Any
 * other buffered entry is in its sender's version vector. */
static bool may_keep_writer(const struct causal *c)
{
    const uint64_t w = c->last_writer, n = version_vector_get(&c->vector, w);
    const uint64_t starts = causal_starts(c);

    if (w == 0 || c->members == 0 || c->config.needs_new_writer) return false;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        const struct causal_peer *p = &c->peers[i];
        if (p->starts != starts || p->members != c->members) return false;
        if (version_vector_get(&p->vector, w) > n || version_vector_get(&p->more, w) > n)
            return false;
    }
    return true;
}

/* Returns the writer id under which the next local write is numbered. After a restart,
 * the server uses a new id, unless may_keep_writer() finds the previous id safe to reuse
 * (M1 and M2 in tests/model/README.md). */
static uint64_t writer_of(const struct causal *c)
{
    if (c->writer != 0) return c->writer;
    if (may_keep_writer(c)) return c->last_writer;
    return c->config.bug_new_writer && c->last_writer != 0 ? c->last_writer : c->drawn;
}

void causal_require_new_writer(struct causal *c)
{
    c->config.needs_new_writer = true;
}

void causal_stamp(struct causal *c, struct wall_time wall, struct stamp *out)
{
    const int64_t wall_us = wall.ms * 1000;
    const int64_t after = c->time > c->clock ? c->time : c->clock;
    const uint64_t writer = writer_of(c);

    c->stamped = (struct dot){writer, version_vector_get(&c->vector, writer) + 1};
    *out = (struct stamp){
        .dot = c->stamped,
        .changes = 1,
        /* The new write's timestamp must exceed every timestamp that this replica has
         * seen, even if the wall clock is behind (M5 in tests/model/README.md). */
        .time = wall_us > after || c->config.bug_later_time ? wall_us : after + 1,
        .grew = c->grew.at,
        .n_grew = c->grew.n,
    };
}

/* ---- the log ---- */

void causal_logged(struct causal *c, struct log_index index, const struct stamp *s)
{
    const bool is_own = c->stamped.n > 0 && dot_compare(s->dot, c->stamped) == 0;
    const struct dot last = stamp_last(s);

    check(index.v > c->last.v);
    check(version_vector_is_next(&c->vector, s->dot) || c->config.bug_no_holes ||
          c->config.bug_new_writer);
    c->last = index;
    c->stamped.n = 0;
    if (s->time > c->time) c->time = s->time;
    version_vector_advance(&c->vector, last);
    writer_table_intern(&c->writers, s->dot.writer);
    c->fresh = array_insert_gap(c->mem, c->fresh, &c->n_fresh, &c->fresh_cap, c->n_fresh,
                                sizeof *c->fresh);
    c->fresh[c->n_fresh - 1] = (struct causal_fresh){index, last};
    if (s->dot.writer >> 32 == c->config.self.v) c->last_writer = s->dot.writer;
    if (is_own) {
        c->writer = s->dot.writer;
        c->grew.n = 0;
    } else {
        version_vector_advance(&c->grew, last);
    }
    /* An entry that is replayed at startup is already on disk. */
    if (!c->has_begun) causal_durable(c, index);
}

void causal_durable(struct causal *c, struct log_index upto)
{
    uint32_t n = 0;

    if (upto.v <= c->durable.v) return;
    c->durable = upto;
    for (; n < c->n_fresh && c->fresh[n].index.v <= upto.v; n++) {
        const struct dot dot = c->fresh[n].dot;
        version_vector_advance(&c->on_disk, dot);
        causal_reach_grows(c, c->fresh[n].index, dot);
        if (c->uses_relays) version_vector_advance(&c->summary, dot);
        if (dot.writer != c->writer)
            version_vector_advance(&c->untold, dot);
        else
            c->own_durable = c->fresh[n].index;
    }
    if (n == 0) return;
    c->unsynced_since.ns = 0;
    c->n_fresh -= n;
    memmove(c->fresh, c->fresh + n, c->n_fresh * sizeof *c->fresh);
}

void causal_loaded(struct causal *c, bool there)
{
    c->load_out = false;
    /* If the entry at index c->load could not be read from disk, treat the log as
     * starting after that entry, so that the read is not requested again. */
    if (!there) causal_log_begins(c, (struct log_index){c->load.v + 1});
}

/* ---- the end of an event loop iteration ---- */

bool causal_due(struct causal *c, uint64_t at_ns)
{
    if (c->now.ns >= at_ns) return true;
    if (at_ns < c->wake) c->wake = at_ns;
    return false;
}

void causal_post(struct causal *c, struct causal_peer *p, size_t at, size_t len,
                 const struct external_section *far)
{
    c->msgs = array_insert_gap(c->mem, c->msgs, &c->n_msgs, &c->msgs_cap, c->n_msgs,
                               sizeof *c->msgs);
    c->msgs[c->n_msgs - 1] = (struct causal_msg){
        .to = p->id,
        .body = {(const uint8_t *)at, len},
        .far = far != NULL ? *far : (struct external_section){0},
    };
}

/* Updates `lag`, which measures how long one replica has been missing a write of another.
 * `lag` tracks one write that the version vector `has` includes and the version vector
 * `lacks` does not. Once `lacks` includes that write, a missing write of the next writer
 * id is tracked. */
static void watch(struct causal_lag *lag, const struct version_vector *has,
                  const struct version_vector *lacks, struct instant now)
{
    const struct dot old = lag->dot;
    struct dot next = {0};

    if (old.n > 0 && version_vector_includes(has, old) && !version_vector_includes(lacks, old))
        return;
    for (uint32_t i = 0; i < has->n; i++) {
        const uint64_t writer = has->at[i].writer, n = version_vector_get(lacks, writer);
        if (n < has->at[i].n && (next.n == 0 || (next.writer <= old.writer && writer > old.writer)))
            next = (struct dot){writer, n + 1};
    }
    *lag = (struct causal_lag){next, now};
}

/* Frees the message and entry buffers when they are empty. This saves memory, because a
 * server can have thousands of shards, most of them idle. */
static void free_idle_buffers(struct causal *c)
{
    if (c->n_msgs > 0 || c->n_fresh > 0 || c->aside.count > 0) return;
    buf_free(&c->text);
    mem_free(c->mem, c->msgs, c->msgs_cap * sizeof *c->msgs);
    mem_free(c->mem, c->fresh, c->fresh_cap * sizeof *c->fresh);
    hmap_free(&c->aside);
    c->msgs = NULL;
    c->fresh = NULL;
    c->msgs_cap = c->fresh_cap = 0;
}

static void give(struct causal *c, struct causal_out *out)
{
    for (uint32_t i = 0; i < c->n_msgs; i++)
        c->msgs[i].body.at = c->text.at + (size_t)c->msgs[i].body.at;
    out->msgs = c->msgs;
    out->n_msgs = c->n_msgs;
    out->load_wanted = !c->load_out && c->load.v > 0;
    out->load_from = c->load;
    c->load_out = c->load.v > 0;
    out->wake.ns = c->wake == UINT64_MAX ? 0 : c->wake;
    out->progressed = c->progressed;
    out->early = c->early;
    out->dropped = c->dropped;
    out->repeated = c->repeated;
    c->dropped = c->repeated = 0;
    c->progressed = false;
    c->early.v = 0;
}

void causal_end_iteration(struct causal *c, struct instant now, struct wall_time wall, bool forgets,
                          struct causal_out *out)
{
    *out = (struct causal_out){0};
    c->now = now;
    c->wake = UINT64_MAX;
    c->text.len = 0;
    c->n_msgs = 0;
    causal_arrived(c, &c->read);
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        watch(&p->lacks, &c->on_disk, &p->vector, now);
        watch(&p->brings, &p->vector, c->config.bug_asks_buffered ? &c->vector : &c->read, now);
        causal_age_update(&p->age, &p->vector, &c->vector, now);
    }
    out->joined = causal_has_joined(c);
    out->settled = causal_settle(c, wall, forgets);
    causal_relay_choose(c);
    causal_send(c);
    causal_tell(c, wall, &out->cut);
    give(c, out);
    free_idle_buffers(c);
    causal_verify(c);
}
