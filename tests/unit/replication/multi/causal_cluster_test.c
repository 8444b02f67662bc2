/* SPDX-License-Identifier: Apache-2.0 */
/* A randomized test of the MODE multi replication core on small groups of sites. A site
 * is one server's replica of a shard. The test injects these faults:
 *
 *    - lost, duplicated and delayed messages, and partitions in one or both directions
 *    - slow syncs, and restarts, also from an old copy of the disk
 *    - log compaction, wrong clocks and membership changes
 *
 * Half of the seeds put the sites into two regions, so that writes are relayed.
 *
 * The test records what each write's site had seen, and checks causal order on every
 * delivery. After the faults end, all sites must have the same writes, all writes must
 * become causally stable, and messages must stop. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "replication/multi/causal_state.h"
#include "set.h"

enum {
    NODES_MAX = 6, /* Site ids start at 1 and are never reused. */
    LOG_MAX = 2048,
    WIRE_MAX = 3000,
    LISTS_MAX = 16,
    AHEAD_MS = 3000,
};

struct write {
    struct dot dot;
    int64_t time;
    struct set past; /* The writes that the writer had seen. */
    bool is_odd;     /* The writer had been restored from an old copy of its disk. */
    struct buf payload;
};

struct disk {
    /* The number of the write in each entry, or 0 for an entry that is not replicated. */
    uint32_t log[LOG_MAX];
    uint64_t last, first;
    struct buf saved;
    uint64_t base;
    bool ready, is_odd;
};

struct node {
    struct causal *core; /* NULL while the site is not running. */
    struct world *w;
    uint32_t id;
    struct disk disk, copy;
    /* The log is durable up to index `synced`. At time `sync_at` it becomes durable up to
     * `syncing`. */
    uint64_t synced, syncing, sync_at;
    uint64_t memory; /* Entries before this index are only on disk. */
    uint64_t load_at;
    struct log_index loaded;
    struct set seen, settled;
    int64_t settled_ms, clock_ms, clock_max;
    uint64_t wake;
    uint32_t list;
    bool joined, gone; /* `gone` is true once the site knows that it was removed. */
};

struct packet {
    uint64_t at;
    uint32_t from, to;
    struct buf bytes;
};

struct world {
    struct mem mem;
    struct prng prng;
    struct causal_config config;
    uint64_t now;
    struct node nodes[NODES_MAX + 1];
    uint32_t n_nodes;
    bool lists[LISTS_MAX][NODES_MAX + 1];
    uint32_t n_lists; /* Number of member lists so far; the last one is current. */
    bool down[NODES_MAX + 1][NODES_MAX + 1], deaf[NODES_MAX + 1][NODES_MAX + 1];
    uint64_t last_at[NODES_MAX + 1][NODES_MAX + 1];
    struct packet wire[WIRE_MAX];
    uint32_t n_wire, n_writes;
    struct write writes[WRITES_MAX];
    bool calm, forgets;
    bool has_regions; /* The odd sites are in one region, and the even sites in another. */
    char wrong[200];
};

/* Counts how often each code path was reached. The test proves nothing about a path that
 * no run reaches. */
static struct {
    uint64_t taken, settled, asks, cuts, loads, early, restores, joins;
} seen;

static jmp_buf broken;
static bool break_is_caught;
static char break_text[200];

_Noreturn void check_failed(const char *what, const char *file, int line)
{
    snprintf(break_text, sizeof break_text, "%s:%d: check failed: %s", file, line, what);
    if (break_is_caught) longjmp(broken, 1);
    fprintf(stderr, "%s\n", break_text);
    abort();
}

/* True if events are printed, which is the case when CAUSAL_SEED=n selects a single
 * seed. */
static bool is_told;

static void PRINTF_LIKE(2, 3) story(const struct world *w, const char *format, ...)
{
    va_list args;

    if (!is_told) return;
    va_start(args, format);
    fprintf(stderr, "%9.3f ", (double)w->now / 1e9);
    vfprintf(stderr, format, args);
    fputc('\n', stderr);
    va_end(args);
}

#define WRONG(w, ...)                                                                              \
    do {                                                                                           \
        if ((w)->wrong[0] == 0) snprintf((w)->wrong, sizeof(w)->wrong, __VA_ARGS__);               \
    } while (0)

/* ---- a site ---- */

static struct instant now_of(const struct world *w)
{
    return (struct instant){w->now};
}

static struct wall_time wall_of(struct node *n)
{
    const int64_t ms = (int64_t)(n->w->now / NS_PER_MS) + 1000000 + n->clock_ms;

    if (ms > n->clock_max) n->clock_max = ms;
    return (struct wall_time){ms};
}

static void begin_sync(struct node *n)
{
    if (n->sync_at != 0 || n->synced == n->disk.last) return;
    n->syncing = n->disk.last;
    n->sync_at = n->w->now + 1 + prng_below(&n->w->prng, 20 * NS_PER_MS);
}

static void log_add(struct node *n, uint32_t write)
{
    check(n->disk.last + 1 < LOG_MAX);
    n->disk.log[++n->disk.last] = write;
    begin_sync(n);
}

/* Checks that site `n` may append write `i` now: only once, in causal order, and not
 * before the causally stable point. */
static void check_arrival(struct node *n, uint32_t i)
{
    struct world *w = n->w;
    const struct write *x = &w->writes[i];
    const uint32_t lacks = set_lacks(&n->seen, &x->past);
    const uint32_t unseen = set_lacks(&x->past, &n->settled);

    if (!w->lists[w->n_lists - 1][n->id]) return; /* The site has been removed. */
    if (set_has(&n->seen, i)) WRONG(w, "%u has taken write %u twice", n->id, i);
    if (lacks != 0) WRONG(w, "%u has taken write %u before %u", n->id, i, lacks);
    if (x->time < n->settled_ms * 1000)
        WRONG(w, "write %u came to %u, and is older than settled", i, n->id);
    if (unseen != 0 && !x->is_odd)
        WRONG(w, "write %u came to %u, and has not seen %u, which is settled", i, n->id, unseen);
}

static void log_write(struct node *n, uint32_t i, const struct stamp *stamp)
{
    check_arrival(n, i);
    story(n->w, "%u takes %u (%lu:%lu) time %ld", n->id, i, n->w->writes[i].dot.writer >> 32,
          n->w->writes[i].dot.n, n->w->writes[i].time / 1000);
    log_add(n, i);
    set_add(&n->seen, i);
    causal_on_logged(n->core, (struct log_index){n->disk.last}, stamp);
}

static bool take(void *ctx, const struct causal_entry *e)
{
    struct node *n = ctx;
    uint32_t i;

    if (!n->w->calm && prng_chance(&n->w->prng, 10)) return false;
    memcpy(&i, e->payload.at + e->payload.len - sizeof i, sizeof i);
    log_write(n, i, &e->stamp);
    seen.taken++;
    return true;
}

static enum causal_lookup_result entry_at(void *ctx, struct log_index index,
                                          struct causal_entry *out)
{
    struct node *n = ctx;
    const uint32_t i = n->disk.log[index.v];

    check(index.v >= n->disk.first && index.v <= n->disk.last);
    if (index.v < n->memory &&
        (n->loaded.v == 0 || index.v < n->loaded.v || index.v >= n->loaded.v + 5))
        return CAUSAL_ENTRY_ON_DISK;
    if (i == 0) return CAUSAL_ENTRY_LOCAL;
    out->payload = buf_bytes(&n->w->writes[i].payload);
    return CAUSAL_ENTRY_FOUND;
}

static void write_new(struct node *n)
{
    struct world *w = n->w;
    struct stamp stamp;

    if (w->n_writes + 1 == WRITES_MAX) return;
    const uint32_t i = ++w->n_writes;
    struct write *x = &w->writes[i];
    struct buf meta = buf_new(&w->mem);
    causal_next_stamp(n->core, wall_of(n), &stamp);
    if (prng_chance(&w->prng, 50)) causal_next_stamp(n->core, wall_of(n), &stamp);
    stamp_encode(&meta, &stamp);
    stamp.n_changes = (uint16_t)(1 + prng_below(&w->prng, 4));
    stamp_set_n_changes(meta.at, stamp.n_changes);
    *x = (struct write){stamp.dot, stamp.time, n->seen, n->disk.is_odd, buf_new(&w->mem)};
    buf_put_u8(&x->payload, 0);
    buf_put_blob(&x->payload, buf_bytes(&meta));
    const size_t filling = prng_below(&w->prng, 60);
    memset(buf_extend(&x->payload, filling), 0, filling);
    buf_put_u32(&x->payload, i);
    buf_free(&meta);
    for (uint32_t k = 1; k < i; k++)
        if (set_has(&n->seen, k) && w->writes[k].time >= x->time)
            WRONG(w, "write %u is older than %u, which it has seen", i, k);
    log_write(n, i, &stamp);
}

/* ---- event loop iterations and messages ---- */

static bool is_up(const struct world *w, uint32_t from, uint32_t to)
{
    return from != to && !w->down[from][to] && w->nodes[to].core != NULL;
}

static void post(struct world *w, uint32_t from, const struct causal_msg *m)
{
    const uint32_t copies = w->calm ? 1 : 1 + (uint32_t)prng_chance(&w->prng, 30);

    if (!is_up(w, from, m->to.v)) WRONG(w, "%u speaks to %u, which is not there", from, m->to.v);
    if (w->deaf[from][m->to.v] || (!w->calm && prng_chance(&w->prng, 20))) return;
    story(w, "%u says %u to %u: %lu bytes", from, m->body.at[0], m->to.v, m->body.len);
    seen.asks += m->body.at[0] == CAUSAL_MSG_RESEND;
    for (uint32_t i = 0; i < copies && w->n_wire < WIRE_MAX; i++) {
        /* Messages on a link are only rarely reordered. */
        uint64_t *last = &w->last_at[from][m->to.v];
        const uint64_t at = w->now + prng_below(&w->prng, 40) * NS_PER_MS;
        const bool overtakes = !w->calm && prng_chance(&w->prng, 50);
        *last = *last < at || overtakes ? at : *last + 1;
        struct packet *k = &w->wire[w->n_wire++];
        *k = (struct packet){*last, from, m->to.v, buf_new(&w->mem)};
        buf_put(&k->bytes, m->body.at, m->body.len);
    }
}

static void read_write(struct world *w, uint32_t i, struct version_vector *grew, struct stamp *s)
{
    const bool is_whole = causal_decode_entry_stamp(buf_bytes(&w->writes[i].payload), grew, s);
    check(is_whole);
}

/* Simulates a state transfer by giving `n` all durable writes of `source` that `n`
 * lacks. */
static void take_state(struct node *n, const struct node *source)
{
    struct version_vector grew = version_vector_new(&n->w->mem);
    struct stamp stamp;

    for (uint64_t k = 1; source->core != NULL && k <= source->synced; k++) {
        const uint32_t i = source->disk.log[k];
        if (i == 0 || set_has(&n->seen, i)) continue;
        read_write(n->w, i, &grew, &stamp);
        log_write(n, i, &stamp);
        seen.cuts++;
    }
    version_vector_free(&grew);
}

static void end_turn(struct node *n)
{
    struct world *w = n->w;
    struct causal_out out;

    causal_deliver_buffered(n->core); /* Retries the entries that take() has declined. */
    causal_end_iteration(n->core, now_of(w), wall_of(n), w->forgets, &out);
    for (uint32_t i = 0; i < out.n_msgs; i++)
        post(w, n->id, &out.msgs[i]);
    n->wake = out.wake_at.ns;
    n->joined = out.caught_up;
    if (out.stable_advanced) {
        const struct stable_point s = causal_stable_point(n->core);
        if (s.time_ms < n->settled_ms) WRONG(w, "%u: settled has gone back", n->id);
        n->settled_ms = s.time_ms;
        story(w, "%u settles %ld index %lu list %u", n->id, s.time_ms, s.index.v, n->list);
        for (uint64_t k = 1; k <= s.index.v; k++)
            if (n->disk.log[k] != 0) set_add(&n->settled, n->disk.log[k]);
        seen.settled++;
    }
    if (out.load_wanted) {
        n->loaded = out.load_from;
        n->load_at = w->now + NS_PER_MS;
    }
    seen.early += out.clock_ahead_peer.v != 0;
    if (out.transfer_source.v != 0) take_state(n, &w->nodes[out.transfer_source.v]);
}

static void deliver(struct world *w, uint32_t i)
{
    struct packet k = w->wire[i];
    struct node *n = &w->nodes[k.to];

    w->wire[i] = w->wire[--w->n_wire];
    if (n->core != NULL) {
        if (!causal_receive(n->core, (struct server_id){k.from}, buf_bytes(&k.bytes), NULL,
                            now_of(w), wall_of(n)))
            WRONG(w, "a message of %u is malformed", k.from);
        end_turn(n);
    }
    buf_free(&k.bytes);
}

/* ---- faults and membership changes ---- */

/* Reports to site `from` whether its connection to site `to` is up. */
static void tell_way(struct world *w, uint32_t from, uint32_t to)
{
    struct node *n = &w->nodes[from];

    if (n->core == NULL || from == to) return;
    if (is_up(w, from, to))
        causal_on_peer_connected(n->core, (struct server_id){to}, now_of(w));
    else
        causal_on_peer_disconnected(n->core, (struct server_id){to}, now_of(w));
    end_turn(n);
}

static void tell_ways(struct world *w, uint32_t id)
{
    for (uint32_t i = 1; i <= w->n_nodes; i++) {
        tell_way(w, i, id);
        tell_way(w, id, i);
    }
}

/* Checks that no other site has received any of this site's own unsynced writes, which a
 * crash will lose. */
static void check_loss(const struct node *n)
{
    struct world *w = n->w;

    for (uint64_t k = n->synced + 1; k <= n->disk.last; k++) {
        const uint32_t i = n->disk.log[k];
        if (i == 0 || w->writes[i].dot.writer != n->core->writer) continue;
        for (uint32_t other = 1; other <= w->n_nodes; other++)
            if (other != n->id && set_has(&w->nodes[other].seen, i))
                WRONG(w, "%u has write %u, which %u has lost", other, i, n->id);
    }
}

static void stop(struct node *n)
{
    struct world *w = n->w;

    if (n->core == NULL) return;
    check_loss(n);
    story(w, "%u stops", n->id);
    /* Drop the messages from and to the stopped process, as the transport does. */
    for (uint32_t i = 0; i < w->n_wire;) {
        struct packet *k = &w->wire[i];
        if (k->from != n->id && k->to != n->id) {
            i++;
            continue;
        }
        buf_free(&k->bytes);
        *k = w->wire[--w->n_wire];
    }
    causal_check_invariants(n->core);
    causal_free(n->core);
    n->core = NULL;
    n->disk.last = n->synced;
    tell_ways(w, n->id);
}

static void follow(struct node *n, uint32_t list)
{
    struct world *w = n->w;
    struct server_id ids[NODES_MAX];
    uint32_t count = 0;

    n->list = list;
    story(w, "%u follows %u", n->id, list);
    n->gone = !w->lists[list][n->id];
    if (n->gone) {
        stop(n);
        return;
    }
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        if (w->lists[list][i]) ids[count++].v = i;
    causal_set_members(n->core, list + 1, ids, count, n->disk.ready);
    causal_set_window(n->core, w->config.in_flight_bytes_max, w->has_regions);
    for (uint32_t i = 0; i < count && w->has_regions; i++)
        causal_set_peer_distant(n->core, ids[i], ids[i].v % 2 != n->id % 2);
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        tell_way(w, n->id, i);
}

static void save(struct node *n)
{
    n->disk.saved.len = 0;
    n->disk.base = n->synced;
    causal_save(n->core, &n->disk.saved);
}

/* Compacts the log up to the causally stable index, or occasionally further, but never
 * past the checkpoint. */
static void cut_log(struct node *n)
{
    struct world *w = n->w;
    uint64_t first = causal_stable_point(n->core).index.v + 1;

    if (first > n->disk.base + 1 || prng_chance(&w->prng, 100)) first = n->disk.base + 1;
    if (first <= n->disk.first) return;
    n->disk.first = first;
    causal_on_log_compacted(n->core, (struct log_index){first});
    end_turn(n);
}

static void join(struct node *n)
{
    struct world *w = n->w;

    for (uint32_t i = 1; i <= w->n_nodes; i++)
        n->disk.is_odd = n->disk.is_odd || w->nodes[i].disk.is_odd;
    n->disk.ready = true;
    save(n); /* Save the state before any other site learns of the join. */
    story(w, "%u has joined", n->id);
    follow(n, n->list);
    seen.joins++;
}

static void start(struct node *n)
{
    struct world *w = n->w;
    struct causal_config config = w->config;
    struct version_vector grew = version_vector_new(&w->mem);
    struct stamp stamp;

    config.self.v = n->id;
    config.incarnation = prng_next(&w->prng) | 1;
    config.ctx = n;
    n->core = causal_new(&config, buf_bytes(&n->disk.saved), (struct log_index){n->disk.base});
    check(n->core != NULL);
    n->seen = n->settled = (struct set){0};
    n->settled_ms = 0;
    for (uint64_t k = 1; k <= n->disk.last; k++) {
        const uint32_t i = n->disk.log[k];
        if (i == 0) continue;
        set_add(&n->seen, i);
        if (k <= n->disk.base) continue;
        read_write(w, i, &grew, &stamp);
        causal_on_logged(n->core, (struct log_index){k}, &stamp);
    }
    version_vector_free(&grew);
    causal_on_log_compacted(n->core, (struct log_index){n->disk.first});
    causal_finish_recovery(n->core, now_of(w));
    n->synced = n->disk.last;
    n->sync_at = n->load_at = n->wake = n->loaded.v = 0;
    n->joined = false;
    n->memory = n->disk.last + 1;
    /* A restarted site gets the latest member list before any message. */
    follow(n, w->n_lists - 1);
    tell_ways(w, n->id);
}

static void copy_disk(struct node *n, struct disk *to, const struct disk *from)
{
    buf_free(&to->saved);
    *to = *from;
    to->saved = buf_new(&n->w->mem);
    buf_put(&to->saved, from->saved.at, from->saved.len);
}

static void change_members(struct world *w)
{
    const bool *old = w->lists[w->n_lists - 1];
    uint32_t count = 0, victim = 0;

    if (w->n_lists == LISTS_MAX) return;
    /* Choose a site to remove, but keep at least one site that has the data. */
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        if (old[i] && w->nodes[i].disk.ready && count++ > 0 && prng_chance(&w->prng, 400))
            victim = i;
    memcpy(w->lists[w->n_lists], old, sizeof w->lists[0]);
    if (victim != 0) {
        w->lists[w->n_lists++][victim] = false;
    } else if (w->n_nodes < NODES_MAX) {
        struct node *n = &w->nodes[++w->n_nodes];
        w->lists[w->n_lists++][n->id] = true;
        start(n);
    }
}

static void act(struct world *w)
{
    struct node *n = &w->nodes[prng_range(&w->prng, 1, w->n_nodes)];
    const uint32_t other = (uint32_t)prng_range(&w->prng, 1, w->n_nodes);
    const uint64_t what = prng_below(&w->prng, 1000);

    if (n->gone) return;
    if (n->core == NULL) {
        if (what < 300) start(n);
    } else if (what < 600) {
        if (n->disk.ready) write_new(n);
        end_turn(n);
    } else if (what < 630) {
        log_add(n, 0);
    } else if (what < 700) {
        w->down[n->id][other] = !w->down[n->id][other];
        tell_way(w, n->id, other);
    } else if (what < 750) {
        w->deaf[n->id][other] = !w->deaf[n->id][other];
    } else if (what < 850) {
        save(n);
        cut_log(n);
    } else if (what < 880) {
        n->memory = prng_range(&w->prng, n->memory, n->disk.last + 1);
    } else if (what < 900) {
        copy_disk(n, &n->copy, &n->disk);
        n->copy.last = n->synced;
    } else if (what < 960) {
        if (n->list + 1 < w->n_lists) follow(n, n->list + 1);
    } else if (what < 970) {
        n->clock_ms = (int64_t)prng_range(&w->prng, 0, 2 * AHEAD_MS) - AHEAD_MS / 2;
    } else if (what < 990 && wall_of(n).ms == n->clock_max) {
        stop(n);
        if (n->copy.last == 0 || prng_chance(&w->prng, 500)) return;
        copy_disk(n, &n->disk, &n->copy);
        n->disk.is_odd = true;
        story(w, "%u is restored", n->id);
        seen.restores++;
    } else if (what >= 990) {
        change_members(w);
    }
}

/* ---- time ---- */

static void sooner(uint64_t *at, uint64_t other)
{
    if (other != 0 && other < *at) *at = other;
}

static uint32_t first_packet(const struct world *w)
{
    uint32_t first = 0;

    for (uint32_t i = 1; i < w->n_wire; i++)
        if (w->wire[i].at < w->wire[first].at) first = i;
    return first;
}

static uint64_t next_event(const struct world *w)
{
    uint64_t at = w->n_wire > 0 ? w->wire[first_packet(w)].at : UINT64_MAX;

    for (uint32_t i = 1; i <= w->n_nodes; i++) {
        const struct node *n = &w->nodes[i];
        if (n->core == NULL) continue;
        sooner(&at, n->wake);
        sooner(&at, n->sync_at);
        sooner(&at, n->load_at);
    }
    return at;
}

static void step_node(struct node *n)
{
    const uint64_t now = n->w->now;

    if (n->core == NULL) return;
    if (n->joined) join(n);
    if (n->sync_at != 0 && n->sync_at <= now) {
        n->synced = n->syncing;
        n->sync_at = 0;
        causal_on_durable(n->core, (struct log_index){n->synced});
        begin_sync(n);
    } else if (n->load_at != 0 && n->load_at <= now) {
        n->load_at = 0;
        seen.loads++;
        causal_on_entries_loaded(n->core, n->w->calm || !prng_chance(&n->w->prng, 20));
    } else if (n->wake == 0 || n->wake > now) {
        return;
    }
    end_turn(n);
}

static void run_until(struct world *w, uint64_t end)
{
    uint64_t act_at = w->now;

    while (w->now < end && w->wrong[0] == 0) {
        uint64_t at = next_event(w);
        sooner(&at, w->calm ? end : act_at);
        sooner(&at, end);
        if (at > w->now) w->now = at;
        uint32_t first = first_packet(w);
        for (; first < w->n_wire && w->wire[first].at <= w->now; first = first_packet(w))
            deliver(w, first);
        for (uint32_t i = 1; i <= w->n_nodes; i++)
            step_node(&w->nodes[i]);
        if (w->calm || act_at > w->now) continue;
        act(w);
        act_at = w->now + prng_below(&w->prng, 60 * NS_PER_MS);
    }
}

static void check_equal(struct world *w, int64_t since_ms)
{
    const struct node *first = NULL;

    for (uint32_t i = 1; i <= w->n_nodes && w->wrong[0] == 0; i++) {
        const struct node *n = &w->nodes[i];
        if (n->core == NULL) continue;
        if (first == NULL) first = n;
        const struct version_vector *a = causal_logged_vector(first->core),
                                    *b = causal_logged_vector(n->core);
        if (!version_vector_covers(a, b) || !version_vector_covers(b, a))
            WRONG(w, "%u and %u never have the same", first->id, n->id);
        if (memcmp(&first->seen, &n->seen, sizeof n->seen) != 0)
            WRONG(w, "%u and %u have equal vectors, and not the same", first->id, n->id);
        if (!n->disk.ready) WRONG(w, "%u never has what it joined with", n->id);
        if (n->settled_ms < since_ms)
            WRONG(w, "%u never settles, and waits for %u", n->id,
                  causal_stability_blocker(n->core).v);
    }
}

static void world_free(struct world *w)
{
    for (uint32_t i = 1; i <= NODES_MAX; i++) {
        stop(&w->nodes[i]);
        buf_free(&w->nodes[i].disk.saved);
        buf_free(&w->nodes[i].copy.saved);
    }
    for (uint32_t i = 1; i <= w->n_writes; i++)
        buf_free(&w->writes[i].payload);
    while (w->n_wire > 0)
        buf_free(&w->wire[--w->n_wire].bytes);
    check(w->mem.used == 0);
    free(w);
}

/* Ends all faults. Then checks that all sites converge, that all writes become causally
 * stable, and that messages stop. */
static void calm_down(struct world *w)
{
    w->calm = true;
    memset(w->down, 0, sizeof w->down);
    memset(w->deaf, 0, sizeof w->deaf);
    for (uint32_t i = 1; i <= w->n_nodes; i++) {
        struct node *n = &w->nodes[i];
        n->clock_ms = 0;
        if (n->core == NULL && !n->gone) start(n);
        while (!n->gone && n->list + 1 < w->n_lists)
            follow(n, n->list + 1);
    }
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        tell_ways(w, i);
    const int64_t since_ms = (int64_t)(w->now / NS_PER_MS) + 1000000;
    run_until(w, w->now + 60 * NS_PER_SEC);
    check_equal(w, since_ms);
    w->forgets = false;
    run_until(w, w->now + 5 * NS_PER_SEC);
    if (next_event(w) != UINT64_MAX) WRONG(w, "it never falls silent");
}

/* ---- test runs ---- */

static bool run_seed(uint64_t seed, const struct causal_config *config, char text[200])
{
    struct world *w = calloc(1, sizeof *w);

    w->mem = mem_for_test();
    w->prng = prng_seed(seed);
    w->config = *config;
    w->config.mem = &w->mem;
    w->now = NS_PER_SEC;
    w->forgets = true;
    w->has_regions = seed % 2 == 0;
    w->n_lists = 1;
    w->n_nodes = (uint32_t)prng_range(&w->prng, 2, 4);
    for (uint32_t i = 1; i <= NODES_MAX; i++) {
        struct node *n = &w->nodes[i];
        n->w = w;
        n->id = i;
        n->disk.ready = w->lists[0][i] = i <= w->n_nodes;
        n->disk.saved = n->copy.saved = buf_new(&w->mem);
    }
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        start(&w->nodes[i]);
    run_until(w, w->now + prng_range(&w->prng, 5, 20) * NS_PER_SEC);
    if (w->wrong[0] == 0) calm_down(w);
    memcpy(text, w->wrong, 200);
    const bool fine = w->wrong[0] == 0;
    world_free(w);
    return fine;
}

static struct causal_config usual(void)
{
    return (struct causal_config){
        .status_interval_ns = NS_PER_SEC,
        .missing_timeout_ns = 100 * NS_PER_MS,
        .ack_interval_ns = 5 * NS_PER_MS,
        .resend_interval_ns = NS_PER_SEC,
        .clock_ahead_max_us = AHEAD_MS * 1000,
        .in_flight_bytes_max = 2048,
        .message_bytes_max = 512,
        .span_entries_max = 4,
        .deliver = take,
        .entry_at = entry_at,
    };
}

static uint64_t given(const char *name, uint64_t otherwise)
{
    const char *text = getenv(name);

    return text != NULL ? strtoull(text, NULL, 10) : otherwise;
}

static void sites_keep_their_promises(void **state)
{
    const uint64_t one = given("CAUSAL_SEED", 0), many = given("CAUSAL_SEEDS", 200);
    const struct causal_config config = usual();
    char text[200];

    (void)state;
    is_told = one > 0;
    for (uint64_t seed = one > 0 ? one : 1; seed <= (one > 0 ? one : many); seed++) {
        if (run_seed(seed, &config, text)) continue;
        print_error("seed %lu: %s\n", seed, text);
        fail();
    }
    if (is_told) return;
    print_message("taken %lu settled %lu asks %lu from states %lu loads %lu early %lu "
                  "restores %lu joins %lu\n",
                  seen.taken, seen.settled, seen.asks, seen.cuts, seen.loads, seen.early,
                  seen.restores, seen.joins);
    assert_true(seen.taken > 0 && seen.settled > 0 && seen.asks > 0 && seen.cuts > 0);
    assert_true(seen.loads > 0 && seen.early > 0 && seen.restores > 0 && seen.joins > 0);
}

#define BUG(name) #name, offsetof(struct causal_config, name)
static const struct {
    const char *name;
    size_t at;
} bugs[] = {
    {BUG(bug_new_writer)},          {BUG(bug_no_holes)},
    {BUG(bug_causal_order)},        {BUG(bug_later_time)},
    {BUG(bug_stable_skips_peers)},  {BUG(bug_stable_skips_arrival)},
    {BUG(bug_stable_skips_clocks)}, {BUG(bug_same_members)},
    {BUG(bug_same_incarnation)},    {BUG(bug_removed)},
    {BUG(bug_before_durable)},
};

/* Each injected bug must be detected, either by this file's checks or by a check() in the
 * core. */
static void a_rule_that_is_left_out_is_noticed(void **state)
{
    (void)state;
    for (volatile uint32_t i = 0; i < sizeof bugs / sizeof *bugs; i++) {
        struct causal_config config = usual();
        volatile uint64_t seed = 0;
        volatile bool caught = false;
        char text[200] = "";

        *((bool *)&config + bugs[i].at) = true;
        break_is_caught = true;
        while (!caught && ++seed <= 5000) {
            if (setjmp(broken) != 0) {
                caught = true;
                memcpy(text, break_text, sizeof text);
            } else {
                caught = !run_seed(seed, &config, text);
            }
        }
        break_is_caught = false;
        print_message("%s, seed %lu: %s\n", bugs[i].name, seed, text);
        assert_true(caught);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sites_keep_their_promises),
        cmocka_unit_test(a_rule_that_is_left_out_is_noticed),
    };
    /* CAUSAL_SEEDS=n runs n seeds. CAUSAL_SEED=n runs one seed and prints its events. */
    if (getenv("CAUSAL_SEEDS") != NULL || getenv("CAUSAL_SEED") != NULL)
        cmocka_set_test_filter("sites*");
    return cmocka_run_group_tests(tests, NULL, NULL);
}
