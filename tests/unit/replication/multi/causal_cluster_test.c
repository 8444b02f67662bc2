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
#include "write_set.h"

enum {
    NODES_MAX = 6, /* Site ids start at 1 and are never reused. */
    LOG_MAX = 2048,
    PACKETS_MAX = 3000,
    MEMBER_LISTS_MAX = 16,
    CLOCK_AHEAD_MAX_MS = 3000,
};

struct write {
    struct dot dot;
    int64_t time;
    struct write_set seen_by_writer; /* The writes that the writer had seen. */
    bool is_from_restored_disk; /* The writer had been restored from an old copy of its disk. */
    struct buf payload;
};

struct disk {
    /* The number of the write in each entry, or 0 for an entry that is not replicated. */
    uint32_t log[LOG_MAX];
    uint64_t last, first;
    struct buf checkpoint;
    uint64_t checkpoint_index;
    bool has_data, is_restored;
};

struct node {
    struct causal *core; /* NULL while the site is not running. */
    struct world *w;
    uint32_t id;
    struct disk disk, backup;
    /* The log is durable up to index `synced`. At time `sync_at` it becomes durable up to
     * `syncing`. */
    uint64_t synced, syncing, sync_at;
    uint64_t first_in_memory;
    uint64_t load_at;
    struct log_index loaded;
    struct write_set seen, stable;
    int64_t stable_ms, clock_offset_ms, clock_max_ms;
    uint64_t wake_at;
    uint32_t member_list;
    bool is_caught_up, is_removed; /* `is_removed` is set once the site learns of its removal. */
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
    bool member_lists[MEMBER_LISTS_MAX][NODES_MAX + 1];
    uint32_t n_member_lists; /* The last member list is the current one. */
    bool is_link_down[NODES_MAX + 1][NODES_MAX + 1], drops_messages[NODES_MAX + 1][NODES_MAX + 1];
    uint64_t last_arrival_at[NODES_MAX + 1][NODES_MAX + 1];
    struct packet packets[PACKETS_MAX];
    uint32_t n_packets, n_writes;
    struct write writes[WRITES_MAX];
    bool faults_ended, has_tombstones;
    bool has_regions; /* The odd sites are in one region, and the even sites in another. */
    char violation[200];
};

/* Counts how often each code path was reached. The test proves nothing about a path that
 * no run reaches. */
static struct {
    uint64_t delivered, stable_advances, resend_requests, transferred, loads, clock_ahead, restores,
        joins;
} coverage;

static jmp_buf check_failure_jump;
static bool catches_check_failure;
static char check_failure_text[200];

[[noreturn]] void check_failed(const char *what, const char *file, int line)
{
    snprintf(check_failure_text, sizeof check_failure_text, "%s:%d: check failed: %s", file, line,
             what);
    if (catches_check_failure) longjmp(check_failure_jump, 1);
    fprintf(stderr, "%s\n", check_failure_text);
    abort();
}

/* True if events are printed, which is the case when CAUSAL_SEED=n selects a single
 * seed. */
static bool is_tracing;

static void PRINTF_LIKE(2, 3) trace(const struct world *w, const char *format, ...)
{
    va_list args;

    if (!is_tracing) return;
    va_start(args, format);
    fprintf(stderr, "%9.3f ", (double)w->now / 1e9);
    vfprintf(stderr, format, args);
    fputc('\n', stderr);
    va_end(args);
}

#define REPORT_VIOLATION(w, ...)                                                                   \
    do {                                                                                           \
        if ((w)->violation[0] == 0) snprintf((w)->violation, sizeof(w)->violation, __VA_ARGS__);   \
    } while (0)

/* ---- a site ---- */

static struct instant now_of(const struct world *w)
{
    return (struct instant){w->now};
}

static struct wall_time wall_of(struct node *n)
{
    const int64_t ms = (int64_t)(n->w->now / NS_PER_MS) + 1000000 + n->clock_offset_ms;

    if (ms > n->clock_max_ms) n->clock_max_ms = ms;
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
    const uint32_t missing = write_set_first_missing(&n->seen, &x->seen_by_writer);
    const uint32_t unseen = write_set_first_missing(&x->seen_by_writer, &n->stable);

    if (!w->member_lists[w->n_member_lists - 1][n->id]) return; /* The site has been removed. */
    if (write_set_has(&n->seen, i)) REPORT_VIOLATION(w, "%u has taken write %u twice", n->id, i);
    if (missing != 0) REPORT_VIOLATION(w, "%u has taken write %u before %u", n->id, i, missing);
    if (x->time < n->stable_ms * 1000)
        REPORT_VIOLATION(w, "write %u came to %u, and is older than settled", i, n->id);
    if (unseen != 0 && !x->is_from_restored_disk)
        REPORT_VIOLATION(w, "write %u came to %u, and has not seen %u, which is settled", i, n->id,
                         unseen);
}

static void log_write(struct node *n, uint32_t i, const struct stamp *stamp)
{
    check_arrival(n, i);
    trace(n->w, "%u takes %u (%lu:%lu) time %ld", n->id, i, n->w->writes[i].dot.writer >> 32,
          n->w->writes[i].dot.n, n->w->writes[i].time / 1000);
    log_add(n, i);
    write_set_add(&n->seen, i);
    causal_on_logged(n->core, (struct log_index){n->disk.last}, stamp);
}

static bool deliver_entry(void *ctx, const struct causal_entry *e)
{
    struct node *n = ctx;
    uint32_t i;

    if (!n->w->faults_ended && prng_chance(&n->w->prng, 10)) return false;
    memcpy(&i, e->payload.at + e->payload.len - sizeof i, sizeof i);
    log_write(n, i, &e->stamp);
    coverage.delivered++;
    return true;
}

static enum causal_lookup_result entry_at(void *ctx, struct log_index index,
                                          struct causal_entry *out)
{
    struct node *n = ctx;
    const uint32_t i = n->disk.log[index.v];

    check(index.v >= n->disk.first && index.v <= n->disk.last);
    if (index.v < n->first_in_memory &&
        (n->loaded.v == 0 || index.v < n->loaded.v || index.v >= n->loaded.v + 5))
        return CAUSAL_ENTRY_ON_DISK;
    if (i == 0) return CAUSAL_ENTRY_LOCAL;
    out->payload = buf_bytes(&n->w->writes[i].payload);
    return CAUSAL_ENTRY_FOUND;
}

static void make_local_write(struct node *n)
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
    *x = (struct write){stamp.dot, stamp.time, n->seen, n->disk.is_restored, buf_new(&w->mem)};
    buf_put_u8(&x->payload, 0);
    buf_put_blob(&x->payload, buf_bytes(&meta));
    const size_t padding_bytes = prng_below(&w->prng, 60);
    memset(buf_extend(&x->payload, padding_bytes), 0, padding_bytes);
    buf_put_u32(&x->payload, i);
    buf_free(&meta);
    for (uint32_t k = 1; k < i; k++)
        if (write_set_has(&n->seen, k) && w->writes[k].time >= x->time)
            REPORT_VIOLATION(w, "write %u is older than %u, which it has seen", i, k);
    log_write(n, i, &stamp);
}

/* ---- event loop iterations and messages ---- */

static bool is_link_up(const struct world *w, uint32_t from, uint32_t to)
{
    return from != to && !w->is_link_down[from][to] && w->nodes[to].core != NULL;
}

static void queue_message(struct world *w, uint32_t from, const struct causal_msg *m)
{
    const uint32_t copies = w->faults_ended ? 1 : 1 + (uint32_t)prng_chance(&w->prng, 30);

    if (!is_link_up(w, from, m->to.v))
        REPORT_VIOLATION(w, "%u speaks to %u, which is not there", from, m->to.v);
    if (w->drops_messages[from][m->to.v] || (!w->faults_ended && prng_chance(&w->prng, 20))) return;
    trace(w, "%u says %u to %u: %lu bytes", from, m->body.at[0], m->to.v, m->body.len);
    coverage.resend_requests += m->body.at[0] == CAUSAL_MSG_RESEND;
    for (uint32_t i = 0; i < copies && w->n_packets < PACKETS_MAX; i++) {
        /* Messages on a link are only rarely reordered. */
        uint64_t *last = &w->last_arrival_at[from][m->to.v];
        const uint64_t at = w->now + prng_below(&w->prng, 40) * NS_PER_MS;
        const bool overtakes = !w->faults_ended && prng_chance(&w->prng, 50);
        *last = *last < at || overtakes ? at : *last + 1;
        struct packet *k = &w->packets[w->n_packets++];
        *k = (struct packet){*last, from, m->to.v, buf_new(&w->mem)};
        buf_put(&k->bytes, m->body.at, m->body.len);
    }
}

static void decode_write_stamp(struct world *w, uint32_t i, struct version_vector *deps,
                               struct stamp *s)
{
    const bool is_valid = causal_decode_entry_stamp(buf_bytes(&w->writes[i].payload), deps, s);
    check(is_valid);
}

/* Simulates a state transfer by giving `n` all durable writes of `source` that `n`
 * lacks. */
static void transfer_state(struct node *n, const struct node *source)
{
    struct version_vector deps = version_vector_new(&n->w->mem);
    struct stamp stamp;

    for (uint64_t k = 1; source->core != NULL && k <= source->synced; k++) {
        const uint32_t i = source->disk.log[k];
        if (i == 0 || write_set_has(&n->seen, i)) continue;
        decode_write_stamp(n->w, i, &deps, &stamp);
        log_write(n, i, &stamp);
        coverage.transferred++;
    }
    version_vector_free(&deps);
}

static void end_iteration(struct node *n)
{
    struct world *w = n->w;
    struct causal_out out;

    causal_deliver_buffered(n->core); /* Retries the entries that deliver_entry() has declined. */
    causal_end_iteration(n->core, now_of(w), wall_of(n), w->has_tombstones, &out);
    for (uint32_t i = 0; i < out.n_msgs; i++)
        queue_message(w, n->id, &out.msgs[i]);
    n->wake_at = out.wake_at.ns;
    n->is_caught_up = out.caught_up;
    if (out.stable_advanced) {
        const struct stable_point s = causal_stable_point(n->core);
        if (s.time_ms < n->stable_ms) REPORT_VIOLATION(w, "%u: settled has gone back", n->id);
        n->stable_ms = s.time_ms;
        trace(w, "%u settles %ld index %lu list %u", n->id, s.time_ms, s.index.v, n->member_list);
        for (uint64_t k = 1; k <= s.index.v; k++)
            if (n->disk.log[k] != 0) write_set_add(&n->stable, n->disk.log[k]);
        coverage.stable_advances++;
    }
    if (out.load_wanted) {
        n->loaded = out.load_from;
        n->load_at = w->now + NS_PER_MS;
    }
    coverage.clock_ahead += out.clock_ahead_peer.v != 0;
    if (out.transfer_source.v != 0) transfer_state(n, &w->nodes[out.transfer_source.v]);
}

static void deliver_packet(struct world *w, uint32_t i)
{
    struct packet k = w->packets[i];
    struct node *n = &w->nodes[k.to];

    w->packets[i] = w->packets[--w->n_packets];
    if (n->core != NULL) {
        if (!causal_receive(n->core, (struct server_id){k.from}, buf_bytes(&k.bytes), NULL,
                            now_of(w), wall_of(n)))
            REPORT_VIOLATION(w, "a message of %u is malformed", k.from);
        end_iteration(n);
    }
    buf_free(&k.bytes);
}

/* ---- faults and membership changes ---- */

/* Reports to site `from` whether its connection to site `to` is up. */
static void report_link_state(struct world *w, uint32_t from, uint32_t to)
{
    struct node *n = &w->nodes[from];

    if (n->core == NULL || from == to) return;
    if (is_link_up(w, from, to))
        causal_on_peer_connected(n->core, (struct server_id){to}, now_of(w));
    else
        causal_on_peer_disconnected(n->core, (struct server_id){to}, now_of(w));
    end_iteration(n);
}

static void report_link_states(struct world *w, uint32_t id)
{
    for (uint32_t i = 1; i <= w->n_nodes; i++) {
        report_link_state(w, i, id);
        report_link_state(w, id, i);
    }
}

/* Checks that no other site has received any of this site's own unsynced writes, which a
 * crash will lose. */
static void check_unsynced_not_sent(const struct node *n)
{
    struct world *w = n->w;

    for (uint64_t k = n->synced + 1; k <= n->disk.last; k++) {
        const uint32_t i = n->disk.log[k];
        if (i == 0 || w->writes[i].dot.writer != n->core->writer) continue;
        for (uint32_t other = 1; other <= w->n_nodes; other++)
            if (other != n->id && write_set_has(&w->nodes[other].seen, i))
                REPORT_VIOLATION(w, "%u has write %u, which %u has lost", other, i, n->id);
    }
}

static void stop_site(struct node *n)
{
    struct world *w = n->w;

    if (n->core == NULL) return;
    check_unsynced_not_sent(n);
    trace(w, "%u stops", n->id);
    /* Drop the messages from and to the stopped process, as the transport does. */
    for (uint32_t i = 0; i < w->n_packets;) {
        struct packet *k = &w->packets[i];
        if (k->from != n->id && k->to != n->id) {
            i++;
            continue;
        }
        buf_free(&k->bytes);
        *k = w->packets[--w->n_packets];
    }
    causal_check_invariants(n->core);
    causal_free(n->core);
    n->core = NULL;
    n->disk.last = n->synced;
    report_link_states(w, n->id);
}

static void apply_member_list(struct node *n, uint32_t list)
{
    struct world *w = n->w;
    struct server_id ids[NODES_MAX];
    uint32_t count = 0;

    n->member_list = list;
    trace(w, "%u follows %u", n->id, list);
    n->is_removed = !w->member_lists[list][n->id];
    if (n->is_removed) {
        stop_site(n);
        return;
    }
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        if (w->member_lists[list][i]) ids[count++].v = i;
    causal_set_members(n->core, list + 1, ids, count, n->disk.has_data);
    causal_set_window(n->core, w->config.in_flight_bytes_max, w->has_regions);
    for (uint32_t i = 0; i < count && w->has_regions; i++)
        causal_set_peer_distant(n->core, ids[i], ids[i].v % 2 != n->id % 2);
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        report_link_state(w, n->id, i);
}

static void save_checkpoint(struct node *n)
{
    n->disk.checkpoint.len = 0;
    n->disk.checkpoint_index = n->synced;
    causal_save(n->core, &n->disk.checkpoint);
}

/* Compacts the log up to the causally stable index, or occasionally further, but never
 * past the checkpoint. */
static void compact_log(struct node *n)
{
    struct world *w = n->w;
    uint64_t first = causal_stable_point(n->core).index.v + 1;

    if (first > n->disk.checkpoint_index + 1 || prng_chance(&w->prng, 100))
        first = n->disk.checkpoint_index + 1;
    if (first <= n->disk.first) return;
    n->disk.first = first;
    causal_on_log_compacted(n->core, (struct log_index){first});
    end_iteration(n);
}

static void finish_join(struct node *n)
{
    struct world *w = n->w;

    for (uint32_t i = 1; i <= w->n_nodes; i++)
        n->disk.is_restored = n->disk.is_restored || w->nodes[i].disk.is_restored;
    n->disk.has_data = true;
    save_checkpoint(n); /* Save the state before any other site learns of the join. */
    trace(w, "%u has joined", n->id);
    apply_member_list(n, n->member_list);
    coverage.joins++;
}

static void start_site(struct node *n)
{
    struct world *w = n->w;
    struct causal_config config = w->config;
    struct version_vector deps = version_vector_new(&w->mem);
    struct stamp stamp;

    config.self.v = n->id;
    config.incarnation = prng_next(&w->prng) | 1;
    config.ctx = n;
    n->core = causal_new(&config, buf_bytes(&n->disk.checkpoint),
                         (struct log_index){n->disk.checkpoint_index});
    check(n->core != NULL);
    n->seen = n->stable = (struct write_set){0};
    n->stable_ms = 0;
    for (uint64_t k = 1; k <= n->disk.last; k++) {
        const uint32_t i = n->disk.log[k];
        if (i == 0) continue;
        write_set_add(&n->seen, i);
        if (k <= n->disk.checkpoint_index) continue;
        decode_write_stamp(w, i, &deps, &stamp);
        causal_on_logged(n->core, (struct log_index){k}, &stamp);
    }
    version_vector_free(&deps);
    causal_on_log_compacted(n->core, (struct log_index){n->disk.first});
    causal_finish_recovery(n->core, now_of(w));
    n->synced = n->disk.last;
    n->sync_at = n->load_at = n->wake_at = n->loaded.v = 0;
    n->is_caught_up = false;
    n->first_in_memory = n->disk.last + 1;
    /* A restarted site gets the latest member list before any message. */
    apply_member_list(n, w->n_member_lists - 1);
    report_link_states(w, n->id);
}

static void copy_disk(struct node *n, struct disk *to, const struct disk *from)
{
    buf_free(&to->checkpoint);
    *to = *from;
    to->checkpoint = buf_new(&n->w->mem);
    buf_put(&to->checkpoint, from->checkpoint.at, from->checkpoint.len);
}

static void change_members(struct world *w)
{
    const bool *old = w->member_lists[w->n_member_lists - 1];
    uint32_t count = 0, victim = 0;

    if (w->n_member_lists == MEMBER_LISTS_MAX) return;
    /* Choose a site to remove, but keep at least one site that has the data. */
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        if (old[i] && w->nodes[i].disk.has_data && count++ > 0 && prng_chance(&w->prng, 400))
            victim = i;
    memcpy(w->member_lists[w->n_member_lists], old, sizeof w->member_lists[0]);
    if (victim != 0) {
        w->member_lists[w->n_member_lists++][victim] = false;
    } else if (w->n_nodes < NODES_MAX) {
        struct node *n = &w->nodes[++w->n_nodes];
        w->member_lists[w->n_member_lists++][n->id] = true;
        start_site(n);
    }
}

static void run_random_action(struct world *w)
{
    struct node *n = &w->nodes[prng_range(&w->prng, 1, w->n_nodes)];
    const uint32_t other = (uint32_t)prng_range(&w->prng, 1, w->n_nodes);
    const uint64_t choice = prng_below(&w->prng, 1000);

    if (n->is_removed) return;
    if (n->core == NULL) {
        if (choice < 300) start_site(n);
    } else if (choice < 600) {
        if (n->disk.has_data) make_local_write(n);
        end_iteration(n);
    } else if (choice < 630) {
        log_add(n, 0);
    } else if (choice < 700) {
        w->is_link_down[n->id][other] = !w->is_link_down[n->id][other];
        report_link_state(w, n->id, other);
    } else if (choice < 750) {
        w->drops_messages[n->id][other] = !w->drops_messages[n->id][other];
    } else if (choice < 850) {
        save_checkpoint(n);
        compact_log(n);
    } else if (choice < 880) {
        n->first_in_memory = prng_range(&w->prng, n->first_in_memory, n->disk.last + 1);
    } else if (choice < 900) {
        copy_disk(n, &n->backup, &n->disk);
        n->backup.last = n->synced;
    } else if (choice < 960) {
        if (n->member_list + 1 < w->n_member_lists) apply_member_list(n, n->member_list + 1);
    } else if (choice < 970) {
        n->clock_offset_ms = (int64_t)prng_range(&w->prng, 0, 2 * CLOCK_AHEAD_MAX_MS) -
                             CLOCK_AHEAD_MAX_MS / 2;
    } else if (choice < 990 && wall_of(n).ms == n->clock_max_ms) {
        stop_site(n);
        if (n->backup.last == 0 || prng_chance(&w->prng, 500)) return;
        copy_disk(n, &n->disk, &n->backup);
        n->disk.is_restored = true;
        trace(w, "%u is restored", n->id);
        coverage.restores++;
    } else if (choice >= 990) {
        change_members(w);
    }
}

/* ---- time ---- */

static void keep_earliest(uint64_t *at, uint64_t other)
{
    if (other != 0 && other < *at) *at = other;
}

static uint32_t earliest_packet(const struct world *w)
{
    uint32_t first = 0;

    for (uint32_t i = 1; i < w->n_packets; i++)
        if (w->packets[i].at < w->packets[first].at) first = i;
    return first;
}

static uint64_t next_event_time(const struct world *w)
{
    uint64_t at = w->n_packets > 0 ? w->packets[earliest_packet(w)].at : UINT64_MAX;

    for (uint32_t i = 1; i <= w->n_nodes; i++) {
        const struct node *n = &w->nodes[i];
        if (n->core == NULL) continue;
        keep_earliest(&at, n->wake_at);
        keep_earliest(&at, n->sync_at);
        keep_earliest(&at, n->load_at);
    }
    return at;
}

static void run_site_timers(struct node *n)
{
    const uint64_t now = n->w->now;

    if (n->core == NULL) return;
    if (n->is_caught_up) finish_join(n);
    if (n->sync_at != 0 && n->sync_at <= now) {
        n->synced = n->syncing;
        n->sync_at = 0;
        causal_on_durable(n->core, (struct log_index){n->synced});
        begin_sync(n);
    } else if (n->load_at != 0 && n->load_at <= now) {
        n->load_at = 0;
        coverage.loads++;
        causal_on_entries_loaded(n->core, n->w->faults_ended || !prng_chance(&n->w->prng, 20));
    } else if (n->wake_at == 0 || n->wake_at > now) {
        return;
    }
    end_iteration(n);
}

static void run_until(struct world *w, uint64_t end)
{
    uint64_t act_at = w->now;

    while (w->now < end && w->violation[0] == 0) {
        uint64_t at = next_event_time(w);
        keep_earliest(&at, w->faults_ended ? end : act_at);
        keep_earliest(&at, end);
        if (at > w->now) w->now = at;
        uint32_t first = earliest_packet(w);
        for (; first < w->n_packets && w->packets[first].at <= w->now; first = earliest_packet(w))
            deliver_packet(w, first);
        for (uint32_t i = 1; i <= w->n_nodes; i++)
            run_site_timers(&w->nodes[i]);
        if (w->faults_ended || act_at > w->now) continue;
        run_random_action(w);
        act_at = w->now + prng_below(&w->prng, 60 * NS_PER_MS);
    }
}

static void check_converged(struct world *w, int64_t since_ms)
{
    const struct node *first = NULL;

    for (uint32_t i = 1; i <= w->n_nodes && w->violation[0] == 0; i++) {
        const struct node *n = &w->nodes[i];
        if (n->core == NULL) continue;
        if (first == NULL) first = n;
        const struct version_vector *a = causal_logged_vector(first->core),
                                    *b = causal_logged_vector(n->core);
        if (!version_vector_covers(a, b) || !version_vector_covers(b, a))
            REPORT_VIOLATION(w, "%u and %u never have the same", first->id, n->id);
        if (memcmp(&first->seen, &n->seen, sizeof n->seen) != 0)
            REPORT_VIOLATION(w, "%u and %u have equal vectors, and not the same", first->id, n->id);
        if (!n->disk.has_data) REPORT_VIOLATION(w, "%u never has what it joined with", n->id);
        if (n->stable_ms < since_ms)
            REPORT_VIOLATION(w, "%u never settles, and waits for %u", n->id,
                             causal_stability_blocker(n->core).v);
    }
}

static void world_free(struct world *w)
{
    for (uint32_t i = 1; i <= NODES_MAX; i++) {
        stop_site(&w->nodes[i]);
        buf_free(&w->nodes[i].disk.checkpoint);
        buf_free(&w->nodes[i].backup.checkpoint);
    }
    for (uint32_t i = 1; i <= w->n_writes; i++)
        buf_free(&w->writes[i].payload);
    while (w->n_packets > 0)
        buf_free(&w->packets[--w->n_packets].bytes);
    check(w->mem.used == 0);
    free(w);
}

/* Ends all faults. Then checks that all sites converge, that all writes become causally
 * stable, and that messages stop. */
static void heal_and_check(struct world *w)
{
    w->faults_ended = true;
    memset(w->is_link_down, 0, sizeof w->is_link_down);
    memset(w->drops_messages, 0, sizeof w->drops_messages);
    for (uint32_t i = 1; i <= w->n_nodes; i++) {
        struct node *n = &w->nodes[i];
        n->clock_offset_ms = 0;
        if (n->core == NULL && !n->is_removed) start_site(n);
        while (!n->is_removed && n->member_list + 1 < w->n_member_lists)
            apply_member_list(n, n->member_list + 1);
    }
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        report_link_states(w, i);
    const int64_t since_ms = (int64_t)(w->now / NS_PER_MS) + 1000000;
    run_until(w, w->now + 60 * NS_PER_SEC);
    check_converged(w, since_ms);
    w->has_tombstones = false;
    run_until(w, w->now + 5 * NS_PER_SEC);
    if (next_event_time(w) != UINT64_MAX) REPORT_VIOLATION(w, "it never falls silent");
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
    w->has_tombstones = true;
    w->has_regions = seed % 2 == 0;
    w->n_member_lists = 1;
    w->n_nodes = (uint32_t)prng_range(&w->prng, 2, 4);
    for (uint32_t i = 1; i <= NODES_MAX; i++) {
        struct node *n = &w->nodes[i];
        n->w = w;
        n->id = i;
        n->disk.has_data = w->member_lists[0][i] = i <= w->n_nodes;
        n->disk.checkpoint = n->backup.checkpoint = buf_new(&w->mem);
    }
    for (uint32_t i = 1; i <= w->n_nodes; i++)
        start_site(&w->nodes[i]);
    run_until(w, w->now + prng_range(&w->prng, 5, 20) * NS_PER_SEC);
    if (w->violation[0] == 0) heal_and_check(w);
    memcpy(text, w->violation, 200);
    const bool passed = w->violation[0] == 0;
    world_free(w);
    return passed;
}

static struct causal_config default_config(void)
{
    return (struct causal_config){
        .status_interval_ns = NS_PER_SEC,
        .missing_timeout_ns = 100 * NS_PER_MS,
        .ack_interval_ns = 5 * NS_PER_MS,
        .resend_interval_ns = NS_PER_SEC,
        .clock_ahead_max_us = CLOCK_AHEAD_MAX_MS * 1000,
        .in_flight_bytes_max = 2048,
        .message_bytes_max = 512,
        .span_entries_max = 4,
        .deliver = deliver_entry,
        .entry_at = entry_at,
    };
}

static uint64_t env_number(const char *name, uint64_t fallback)
{
    const char *text = getenv(name);

    return text != NULL ? strtoull(text, NULL, 10) : fallback;
}

static void sites_converge_in_causal_order_under_faults(void **state)
{
    const uint64_t only_seed = env_number("CAUSAL_SEED", 0),
                   n_seeds = env_number("CAUSAL_SEEDS", 200);
    const struct causal_config config = default_config();
    char text[200];

    (void)state;
    is_tracing = only_seed > 0;
    for (uint64_t seed = only_seed > 0 ? only_seed : 1;
         seed <= (only_seed > 0 ? only_seed : n_seeds); seed++) {
        if (run_seed(seed, &config, text)) continue;
        print_error("seed %lu: %s\n", seed, text);
        fail();
    }
    if (is_tracing) return;
    print_message("taken %lu settled %lu asks %lu from states %lu loads %lu early %lu "
                  "restores %lu joins %lu\n",
                  coverage.delivered, coverage.stable_advances, coverage.resend_requests,
                  coverage.transferred, coverage.loads, coverage.clock_ahead, coverage.restores,
                  coverage.joins);
    assert_true(coverage.delivered > 0 && coverage.stable_advances > 0 &&
                coverage.resend_requests > 0 && coverage.transferred > 0);
    assert_true(coverage.loads > 0 && coverage.clock_ahead > 0 && coverage.restores > 0 &&
                coverage.joins > 0);
}

static const char *const bugs[] = {
    "sites_new_writer",       "sites_no_holes",     "sites_causal_order",   "sites_later_time",
    "sites_settled_there",    "sites_settled_here", "sites_settled_clocks", "sites_same_members",
    "sites_same_incarnation", "sites_removed",      "sites_before_durable",
};

/* Each injected bug must be detected, either by this file's checks or by a check() in the
 * core. */
static void every_injected_bug_is_detected(void **state)
{
    (void)state;
    for (volatile uint32_t i = 0; i < sizeof bugs / sizeof *bugs; i++) {
        struct causal_config config = default_config();
        volatile uint64_t seed = 0;
        volatile bool caught = false;
        char text[200] = "";

        config.mutant = bugs[i];
        catches_check_failure = true;
        while (!caught && ++seed <= 5000) {
            if (setjmp(check_failure_jump) != 0) {
                caught = true;
                memcpy(text, check_failure_text, sizeof text);
            } else {
                caught = !run_seed(seed, &config, text);
            }
        }
        catches_check_failure = false;
        print_message("%s, seed %lu: %s\n", bugs[i], seed, text);
        assert_true(caught);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sites_converge_in_causal_order_under_faults),
        cmocka_unit_test(every_injected_bug_is_detected),
    };
    /* CAUSAL_SEEDS=n runs n seeds. CAUSAL_SEED=n runs one seed and prints its events. */
    if (getenv("CAUSAL_SEEDS") != NULL || getenv("CAUSAL_SEED") != NULL)
        cmocka_set_test_filter("sites*");
    return cmocka_run_group_tests(tests, NULL, NULL);
}
