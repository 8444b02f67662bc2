/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the servers, disks and network of a cluster of Raft cores. See raft_world.h. */
#include "replication/raft/raft_world.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/mutation.h"
#include "mem_test_alloc.h"
#include "replication/raft/raft_state.h"

enum {
    NODES_MAX = 5,
    LOG_MAX = 3000,
    PAYLOAD_MAX = 64,
    PACKETS_MAX = 600,
    HELD_MAX = 4000,
    WRITES_MAX = 400,
    READS_MAX = 64,
    TERMS_MAX = 4000,
};

struct disk_entry {
    struct term term;
    enum raft_entry_kind kind;
    uint8_t len;
    uint8_t payload[PAYLOAD_MAX];
};

struct disk {
    struct raft_hard_state state;
    uint64_t base, last;
    struct term base_term;
    struct raft_config config;
    struct disk_entry *log; /* The entries, by log index. */
};

struct disk_write { /* A disk write that is not durable yet. */
    uint64_t write_seq, done_at;
    bool has_state;
    struct raft_hard_state state;
    uint64_t from, upto;
    struct disk_entry *entries;
};

struct packet {
    uint64_t at;
    uint32_t from, to;
    /* For a held message, the disk write that must complete first. */
    uint64_t after_write_seq;
    struct buf bytes;
};

struct read {
    uint64_t round, committed_at_start;
    struct term term;
};

struct node {
    struct raft *raft;
    struct disk disk;
    /* `clock_rate` is in thousandths of the real rate. */
    uint64_t wake_at, clock_offset, clock_rate, restart_at, applied;
    struct disk_write writes[WRITES_MAX];
    uint32_t n_writes;
    struct packet held[HELD_MAX];
    uint32_t n_held;
    struct read reads[READS_MAX], follower_reads[READS_MAX];
    uint32_t n_reads, n_follower_reads;
    bool needs_iteration;
    uint64_t confirmed_reported;
};

struct fault_plan {
    uint32_t nodes, voters;
    uint32_t loss, dup; /* Rates of message loss and duplication, per thousand. */
    uint64_t net_ns, disk_ns;
    uint32_t crash, corrupt, partition, config_change, transfer, propose, read, compact, peer_lost;
    bool uses_leases;
    uint64_t log_bytes_max;
};

struct world {
    struct mem mem;
    struct prng prng;
    struct fault_plan plan;
    struct raft_settings settings;
    struct node nodes[NODES_MAX + 1];
    bool drops_messages[NODES_MAX + 1][NODES_MAX + 1];
    struct packet packets[PACKETS_MAX];
    uint32_t n_packets;
    uint64_t now, last_value;
    uint64_t n_committed;
    struct term committed_term[LOG_MAX];
    uint64_t committed_hash[LOG_MAX];
    struct raft_config committed_config[LOG_MAX];
    uint64_t leader_term[TERMS_MAX];
    uint32_t leader_of[TERMS_MAX];
    uint32_t n_leaders;
    bool faults_ended;
    uint32_t reads_done, snapshots, loads, joint_configs, repairs, follower_reads_done, lease_reads;
    uint32_t transfers_done;
    char violation[VIOLATION_TEXT_MAX];
};

#define REPORT_VIOLATION(w, ...)                                                                   \
    do {                                                                                           \
        if ((w)->violation[0] == 0) snprintf((w)->violation, sizeof(w)->violation, __VA_ARGS__);   \
    } while (0)

static uint64_t chance(struct world *w, uint32_t per_100k)
{
    return prng_below(&w->prng, 100000) < per_100k;
}

static struct instant node_now(const struct world *w, const struct node *n)
{
    return (struct instant){w->now / 1000 * n->clock_rate + n->clock_offset};
}

/* Returns the earliest simulated time at which the node's clock is past `at`. */
static uint64_t to_world_time(const struct node *n, struct instant at)
{
    return at.ns > n->clock_offset ? ((at.ns - n->clock_offset) / n->clock_rate + 1) * 1000 : 0;
}

/* --- checks --- */

static uint64_t entry_hash(enum raft_entry_kind kind, struct bytes payload)
{
    return hash64_seed(payload, (uint64_t)kind);
}

static void check_commit(struct world *w, uint32_t id, uint64_t commit)
{
    struct node *n = &w->nodes[id];

    for (uint64_t i = n->applied + 1; i <= commit; i++) {
        struct raft_entry e;
        if (!raft_entry_at(n->raft, (struct log_index){i}, &e)) {
            REPORT_VIOLATION(w, "n%u: committed entry %lu is not in memory", id, (unsigned long)i);
            return;
        }
        const uint64_t hash = entry_hash(e.kind, e.payload);
        if (i <= w->n_committed) {
            if (w->committed_term[i].v != e.term.v || w->committed_hash[i] != hash)
                REPORT_VIOLATION(w, "n%u: entry %lu committed twice, differently", id,
                                 (unsigned long)i);
            continue;
        }
        w->n_committed = i;
        w->committed_term[i] = e.term;
        w->committed_hash[i] = hash;
        w->committed_config[i] = w->committed_config[i - 1];
        if (e.kind == RAFT_CONFIG && !raft_config_decode(e.payload, &w->committed_config[i]))
            REPORT_VIOLATION(w, "config does not decode");
        if (e.kind == RAFT_CONFIG && w->committed_config[i].n_old > 0) w->joint_configs++;
    }
    if (commit < n->applied) REPORT_VIOLATION(w, "n%u: commit went back", id);
    if (n->raft->counts.data_losses_detected > 0 &&
        !IS_MUTANT(w->settings.mutant, ack_before_durable))
        REPORT_VIOLATION(w, "n%u: a peer that lost nothing is said to have", id);
}

static void check_leader(struct world *w, uint32_t id)
{
    struct raft_info info;

    raft_info(w->nodes[id].raft, &info);
    if (info.role != RAFT_LEADER) return;
    for (uint32_t i = 0; i < w->n_leaders; i++) {
        if (w->leader_term[i] != info.term.v) continue;
        if (w->leader_of[i] != id)
            REPORT_VIOLATION(w, "two leaders in term %lu", (unsigned long)info.term.v);
        return;
    }
    if (w->n_leaders == TERMS_MAX) return;
    w->leader_term[w->n_leaders] = info.term.v;
    w->leader_of[w->n_leaders++] = id;
    for (uint64_t i = info.base.v + 1; i <= w->n_committed; i++) {
        const struct term t = raft_term_at(w->nodes[id].raft, (struct log_index){i});
        if (t.v == w->committed_term[i].v) continue;
        REPORT_VIOLATION(w, "leader %u of term %lu lacks committed entry %lu", id,
                         (unsigned long)info.term.v, (unsigned long)i);
        return;
    }
}

static bool same_config(const struct raft_config *a, const struct raft_config *b)
{
    return a->n_voters == b->n_voters && a->n_old == b->n_old && a->n_learners == b->n_learners &&
           memcmp(a->voters, b->voters, a->n_voters * sizeof a->voters[0]) == 0 &&
           memcmp(a->old, b->old, a->n_old * sizeof a->old[0]) == 0 &&
           memcmp(a->learners, b->learners, a->n_learners * sizeof a->learners[0]) == 0;
}

/* Checks the Log Matching property for two nodes: if their terms match at an index, their
 * logs match up to that index. Also checks the configuration at node a's commit index. */
static void check_log_matching(struct world *w, uint32_t a, uint32_t b)
{
    struct raft *ra = w->nodes[a].raft, *rb = w->nodes[b].raft;
    struct raft_info ia, ib;
    bool has_matched = false;

    if (ra == NULL || rb == NULL || a == b) return;
    raft_info(ra, &ia);
    raft_info(rb, &ib);
    const uint64_t from = ia.base.v > ib.base.v ? ia.base.v : ib.base.v;
    uint64_t i = ia.last.v < ib.last.v ? ia.last.v : ib.last.v;
    for (; i > from; i--) {
        const struct log_index at = {i};
        struct raft_entry ea, eb;
        if (raft_term_at(ra, at).v != raft_term_at(rb, at).v) {
            if (has_matched) REPORT_VIOLATION(w, "logs of n%u and n%u differ below a match", a, b);
            continue;
        }
        has_matched = true;
        if (raft_entry_at(ra, at, &ea) && raft_entry_at(rb, at, &eb) &&
            entry_hash(ea.kind, ea.payload) != entry_hash(eb.kind, eb.payload))
            REPORT_VIOLATION(w, "n%u and n%u: entry %lu differs", a, b, (unsigned long)i);
    }
    struct raft_config config;
    if (raft_config_at(ra, ia.commit, &config) && ia.commit.v <= w->n_committed &&
        !same_config(&config, &w->committed_config[ia.commit.v]))
        REPORT_VIOLATION(w, "n%u: wrong config at its commit", a);
}

/* --- disk --- */

static void disk_write_free(struct world *w, struct disk_write *wr)
{
    (void)w;
    free(wr->entries);
    wr->entries = NULL;
}

static void disk_write_apply(struct node *n, const struct disk_write *wr)
{
    if (wr->has_state) n->disk.state = wr->state;
    if (wr->from == 0) return;
    for (uint64_t i = wr->from; i <= wr->upto; i++) {
        n->disk.log[i] = wr->entries[i - wr->from];
        n->disk.last = i;
    }
    if (wr->upto < wr->from) n->disk.last = wr->from - 1;
    if (n->disk.last < n->disk.base) n->disk.last = n->disk.base;
}

static void start_disk_write(struct world *w, struct node *n, const struct raft_out *out)
{
    if (out->write_seq == 0) return;
    check(n->n_writes < WRITES_MAX);

    struct disk_write *wr = &n->writes[n->n_writes++];
    const uint64_t delay = prng_below(&w->prng, w->plan.disk_ns + 1);
    uint64_t done_at = w->now + delay;
    if (n->n_writes > 1 && n->writes[n->n_writes - 2].done_at > done_at)
        done_at = n->writes[n->n_writes - 2].done_at;
    *wr = (struct disk_write){.write_seq = out->write_seq,
                              .done_at = done_at,
                              .has_state = out->write_state,
                              .state = out->state,
                              .from = out->append_from.v,
                              .upto = out->append_upto.v};
    if (wr->from == 0) return;
    wr->entries = calloc(wr->upto - wr->from + 1, sizeof *wr->entries);
    for (uint64_t i = wr->from; i <= wr->upto; i++) {
        struct raft_entry e;
        const bool found = raft_entry_at(n->raft, (struct log_index){i}, &e);
        struct disk_entry *d = &wr->entries[i - wr->from];
        check(found && e.payload.len <= PAYLOAD_MAX);
        d->term = e.term;
        d->kind = e.kind;
        d->len = (uint8_t)e.payload.len;
        memcpy(d->payload, e.payload.at, e.payload.len);
    }
}

/* --- network --- */

static void queue_packet(struct world *w, uint32_t from, uint32_t to, struct bytes bytes)
{
    const struct fault_plan *p = &w->plan;
    uint32_t copies = 1;

    if (w->drops_messages[from][to] && !w->faults_ended) return;
    if (!w->faults_ended && prng_chance(&w->prng, p->loss)) return;
    if (!w->faults_ended && prng_chance(&w->prng, p->dup)) copies = 2;
    while (copies-- > 0) {
        if (w->n_packets == PACKETS_MAX) return;
        uint64_t delay = 50000 + prng_below(&w->prng, p->net_ns);
        if (!w->faults_ended && prng_chance(&w->prng, 20)) delay *= 10;
        struct packet *k = &w->packets[w->n_packets++];
        *k = (struct packet){
            .at = w->now + delay, .from = from, .to = to, .bytes = buf_new(&w->mem)};
        buf_put(&k->bytes, bytes.at, bytes.len);
    }
}

static void release_held_packets(struct world *w, uint32_t id, uint64_t write_seq)
{
    struct node *n = &w->nodes[id];
    uint32_t n_retained = 0;

    for (uint32_t i = 0; i < n->n_held; i++) {
        struct packet *k = &n->held[i];
        if (k->after_write_seq <= write_seq) {
            queue_packet(w, id, k->to, buf_bytes(&k->bytes));
            buf_free(&k->bytes);
        } else {
            n->held[n_retained++] = *k;
        }
    }
    n->n_held = n_retained;
}

static void send_messages(struct world *w, uint32_t id, const struct raft_out *out)
{
    struct node *n = &w->nodes[id];

    for (uint32_t i = 0; i < out->n_msgs; i++) {
        const struct raft_msg *m = &out->msgs[i];
        check(n->n_held < HELD_MAX);
        struct packet *k = &n->held[n->n_held++];
        *k = (struct packet){.from = id,
                             .to = m->to.v,
                             .after_write_seq = m->after_write_seq,
                             .bytes = buf_new(&w->mem)};
        raft_msg_encode(&k->bytes, m);
    }
    release_held_packets(w, id, n->raft->disk.durable_write_seq);
}

/* --- nodes --- */

static void step_node(struct world *w, uint32_t id, struct raft_event e)
{
    struct node *n = &w->nodes[id];

    e.now = node_now(w, n);
    raft_step(n->raft, &e);
    n->needs_iteration = true;
}

static void send_snapshot(struct world *w, uint32_t id, struct server_id to)
{
    struct node *n = &w->nodes[id];
    struct raft_config config;
    const struct log_index at = {n->applied};
    struct buf data = buf_new(&w->mem), bytes = buf_new(&w->mem);

    w->snapshots++;
    if (!raft_config_at(n->raft, at, &config)) REPORT_VIOLATION(w, "no config at applied");
    step_node(w, id,
              (struct raft_event){.kind = RAFT_SNAPSHOT_READY,
                                  .peer = to,
                                  .index = at,
                                  .term = raft_term_at(n->raft, at)});
    raft_config_encode(&data, &config);
    const struct raft_msg m = {
        .kind = RAFT_SNAPSHOT,
        .flags = RAFT_LAST_CHUNK,
        .from = {id},
        .to = to,
        .term = n->raft->state.term,
        .index = at,
        .log_term = raft_term_at(n->raft, at),
        .data = buf_bytes(&data),
    };
    raft_msg_encode(&bytes, &m);
    queue_packet(w, id, to.v, buf_bytes(&bytes));
    step_node(w, id,
              (struct raft_event){
                  .kind = RAFT_SNAPSHOT_SENT, .peer = to, .ok = prng_chance(&w->prng, 800)});
    buf_free(&data);
    buf_free(&bytes);
}

static void load_entries(struct world *w, uint32_t id, struct raft_load wanted)
{
    struct node *n = &w->nodes[id];
    struct raft_entry entries[16];
    uint32_t count = 0;

    w->loads++;
    for (uint64_t i = wanted.from.v; i <= wanted.upto.v && count < 16; i++) {
        if (i > n->disk.last || i <= n->disk.base) break;
        const struct disk_entry *d = &n->disk.log[i];
        entries[count++] = (struct raft_entry){{i}, d->term, d->kind, {d->payload, d->len}, NULL};
    }
    step_node(
        w, id,
        (struct raft_event){.kind = RAFT_ENTRIES_LOADED, .entries = entries, .n_entries = count});
}

static void finish_reads(struct world *w, uint32_t id, const struct raft_out *out)
{
    struct node *n = &w->nodes[id];
    const struct term term = n->raft->state.term;
    uint32_t n_retained = 0;

    for (uint32_t i = 0; i < n->n_reads; i++) {
        const struct read *r = &n->reads[i];
        if (n->raft->role != RAFT_LEADER || r->term.v != term.v) continue;
        if (r->round > out->confirmed_round) {
            n->reads[n_retained++] = *r;
            continue;
        }
        w->reads_done++;
        if (out->commit.v < r->committed_at_start)
            REPORT_VIOLATION(w, "n%u: stale read: %lu of %lu", id, (unsigned long)out->commit.v,
                             (unsigned long)r->committed_at_start);
    }
    n->n_reads = n_retained;
    for (uint32_t d = 0; d < out->n_reads; d++) {
        n_retained = 0;
        for (uint32_t i = 0; i < n->n_follower_reads; i++) {
            const struct read *r = &n->follower_reads[i];
            if (r->round > out->reads[d].round) {
                n->follower_reads[n_retained++] = *r;
                continue;
            }
            if (out->reads[d].index.v == 0) continue;
            w->follower_reads_done++;
            if (out->reads[d].index.v < r->committed_at_start)
                REPORT_VIOLATION(w, "n%u: stale follower read", id);
        }
        n->n_follower_reads = n_retained;
    }
}

static void end_iteration(struct world *w, uint32_t id)
{
    struct node *n = &w->nodes[id];
    struct raft_out out;

    n->needs_iteration = false;
    raft_end_iteration(n->raft, node_now(w, n), &out);
    check_commit(w, id, out.commit.v);
    if (out.role_changed) check_leader(w, id);
    start_disk_write(w, n, &out);
    send_messages(w, id, &out);
    finish_reads(w, id, &out);
    n->wake_at = to_world_time(n, out.wake_at);
    if (out.commit.v > n->applied) {
        n->applied = out.commit.v;
        step_node(w, id, (struct raft_event){.kind = RAFT_APPLIED, .index = {n->applied}});
    }
    for (uint32_t i = 0; i < out.n_snapshots_wanted; i++)
        send_snapshot(w, id, out.snapshots_wanted[i]);
    if (out.load_wanted) load_entries(w, id, out.load);
}

static void start_node(struct world *w, uint32_t id)
{
    struct node *n = &w->nodes[id];
    struct raft_settings s = w->settings;
    const struct raft_start begin = {
        .state = n->disk.state,
        .base = {n->disk.base},
        .base_term = n->disk.base_term,
        .config = n->disk.config,
        .now = node_now(w, n),
    };

    s.self.v = id;
    s.mem = &w->mem;
    s.seed = prng_next(&w->prng);
    n->raft = raft_new(&s, &begin);
    n->applied = n->disk.base;
    for (uint64_t i = n->disk.base + 1; i <= n->disk.last; i++) {
        const struct disk_entry *d = &n->disk.log[i];
        raft_restore_entry(n->raft,
                           &(struct raft_entry){{i}, d->term, d->kind, {d->payload, d->len}, NULL});
    }
    n->n_reads = n->n_follower_reads = 0;
    n->needs_iteration = true;
}

static void drop_packets(struct world *w, uint32_t to, bool from_too)
{
    uint32_t n_retained = 0;

    for (uint32_t i = 0; i < w->n_packets; i++) {
        if (w->packets[i].to == to || (from_too && w->packets[i].from == to))
            buf_free(&w->packets[i].bytes);
        else
            w->packets[n_retained++] = w->packets[i];
    }
    w->n_packets = n_retained;
}

static void change_partition(struct world *w);

static void crash_node(struct world *w, uint32_t id)
{
    struct node *n = &w->nodes[id];
    const bool all_lost = prng_chance(&w->prng, 500);

    /* A prefix of the pending writes may have reached the disk. */
    for (uint32_t i = 0; i < n->n_writes; i++) {
        static bool lost;
        if (i == 0) lost = all_lost;
        lost = lost || prng_chance(&w->prng, 500);
        if (!lost) disk_write_apply(n, &n->writes[i]);
        disk_write_free(w, &n->writes[i]);
    }
    n->n_writes = 0;
    for (uint32_t i = 0; i < n->n_held; i++)
        buf_free(&n->held[i].bytes);
    n->n_held = 0;
    raft_free(n->raft);
    n->raft = NULL;
    n->restart_at = w->now + prng_below(&w->prng, 600 * NS_PER_MS);
    bool any_corrupt = false;
    for (uint32_t i = 1; i <= w->plan.nodes; i++)
        any_corrupt = any_corrupt || w->nodes[i].disk.state.trust != RAFT_TRUST_INTACT;
    const bool corrupts = !any_corrupt && chance(w, w->plan.corrupt);
    drop_packets(w, id, corrupts);
    if (corrupts) { /* Lose the end of the log, and sometimes the latest term and vote. */
        uint64_t n_lost = prng_below(&w->prng, 6);
        while (n_lost-- > 0 && n->disk.last > n->disk.base)
            n->disk.last--;
        if (prng_chance(&w->prng, 500) && n->disk.state.term.v > 1) {
            n->disk.state.term.v -= 1;
            if (n->disk.last > n->disk.base &&
                n->disk.log[n->disk.last].term.v > n->disk.state.term.v)
                n->disk.state.term.v += 1;
            n->disk.state.vote.v = 0;
        }
        n->disk.state.trust = RAFT_TRUST_CORRUPT;
        /* Create the worst case: the node restarts immediately, during a partition that
         * may isolate the nodes with the lost entries. */
        change_partition(w);
        n->restart_at = w->now + NS_PER_MS;
    }
    for (uint32_t i = 1; i <= w->plan.nodes; i++)
        if (w->nodes[i].raft != NULL && prng_chance(&w->prng, 500))
            step_node(w, i, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {id}});
}

static void install_snapshot(struct world *w, uint32_t id, const struct raft_msg *m)
{
    struct node *n = &w->nodes[id];
    struct raft_config config;

    if (!raft_config_decode(m->data, &config)) {
        REPORT_VIOLATION(w, "snapshot config");
        return;
    }
    step_node(w, id,
              (struct raft_event){.kind = RAFT_SNAPSHOT_INSTALLED,
                                  .index = m->index,
                                  .term = m->log_term,
                                  .config = &config});
    struct raft_info info;
    raft_info(n->raft, &info);
    n->applied = m->index.v;
    /* The store installs the snapshot durably in one step, together with the new start of
     * the log. */
    const bool retains_log = info.last.v > m->index.v;
    if (!retains_log || n->disk.last < m->index.v) n->disk.last = m->index.v;
    n->disk.base = m->index.v;
    n->disk.base_term = m->log_term;
    n->disk.config = config;
    for (uint32_t i = 0; i < n->n_writes && !retains_log; i++)
        if (n->writes[i].from > 0) {
            disk_write_free(w, &n->writes[i]);
            n->writes[i].from = 0;
        }
}

static void deliver_packet(struct world *w, struct packet k)
{
    struct raft_entry entries[64];
    struct raft_msg m;
    struct node *n = &w->nodes[k.to];

    if (n->raft != NULL && (w->faults_ended || !w->drops_messages[k.from][k.to])) {
        if (!raft_msg_decode(buf_bytes(&k.bytes), &m, entries, 64)) {
            REPORT_VIOLATION(w, "a message does not decode");
        } else {
            step_node(w, k.to, (struct raft_event){.kind = RAFT_RECV, .msg = &m});
            if (m.kind == RAFT_SNAPSHOT && raft_should_accept_snapshot(n->raft, &m))
                install_snapshot(w, k.to, &m);
        }
    }
    buf_free(&k.bytes);
}

/* --- client and operator actions --- */

static void request_read(struct world *w, uint32_t id)
{
    struct node *n = &w->nodes[id];
    struct raft_info info;
    const enum raft_read_mode mode = w->plan.uses_leases && prng_chance(&w->prng, 700)
                                         ? RAFT_READ_LEASE
                                         : RAFT_READ_ROUND;

    raft_info(n->raft, &info);
    const bool leads = info.role == RAFT_LEADER;
    if (leads && n->n_reads == READS_MAX) return;
    if (!leads && n->n_follower_reads == READS_MAX) return;
    const uint64_t round = raft_request_read(n->raft, mode, node_now(w, n));
    const struct read r = {round, w->n_committed, info.term};
    n->needs_iteration = true;
    if (!leads) {
        n->follower_reads[n->n_follower_reads++] = r;
    } else if (round == 0) {
        w->lease_reads++;
        if (info.commit.v < w->n_committed) REPORT_VIOLATION(w, "n%u: stale lease read", id);
    } else {
        n->reads[n->n_reads++] = r;
    }
}

static void change_config(struct world *w, uint32_t id)
{
    struct raft_config c = {0};
    /* With disk corruption, keep at least three voters. One or two voters cannot repair a
     * replica. */
    const uint32_t voters_min = w->plan.corrupt > 0 ? 3 : 1;
    const uint32_t voters = voters_min +
                            (uint32_t)prng_below(&w->prng, w->plan.nodes - voters_min + 1);
    uint32_t order[NODES_MAX];

    for (uint32_t i = 0; i < w->plan.nodes; i++) {
        const uint32_t j = (uint32_t)prng_below(&w->prng, i + 1);
        order[i] = order[j];
        order[j] = i + 1;
    }
    for (uint32_t i = 0; i < w->plan.nodes; i++) {
        if (i < voters)
            c.voters[c.n_voters++].v = order[i];
        else if (prng_chance(&w->prng, 500))
            c.learners[c.n_learners++].v = order[i];
    }
    step_node(w, id, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &c});
}

static void compact_log(struct world *w, uint32_t id)
{
    struct node *n = &w->nodes[id];
    const uint64_t keep = prng_below(&w->prng, 4);
    struct raft_config config;

    if (n->applied <= n->disk.base ||
        !raft_config_at(n->raft, (struct log_index){n->applied}, &config))
        return;
    n->disk.base_term = raft_term_at(n->raft, (struct log_index){n->applied});
    n->disk.config = config;
    n->disk.base = n->applied;
    if (n->disk.last < n->disk.base) n->disk.last = n->disk.base;
    step_node(w, id,
              (struct raft_event){.kind = RAFT_COMPACT, .index = {n->applied}, .keep = {keep}});
}

static void change_partition(struct world *w)
{
    const uint32_t shape = (uint32_t)prng_below(&w->prng, 4);

    for (uint32_t a = 1; a <= w->plan.nodes; a++)
        for (uint32_t b = 1; b <= w->plan.nodes; b++)
            w->drops_messages[a][b] = false;
    if (shape == 0) return;
    const uint64_t sides = prng_next(&w->prng);
    for (uint32_t a = 1; a <= w->plan.nodes; a++) {
        for (uint32_t b = 1; b <= w->plan.nodes; b++) {
            if (shape < 3) w->drops_messages[a][b] = (sides >> a & 1) != (sides >> b & 1);
            if (shape == 3) w->drops_messages[a][b] = prng_chance(&w->prng, 250);
        }
    }
}

static void run_random_actions(struct world *w)
{
    const struct fault_plan *p = &w->plan;
    const uint32_t id = 1 + (uint32_t)prng_below(&w->prng, p->nodes);
    struct node *n = &w->nodes[id];

    if (chance(w, p->partition)) change_partition(w);
    if (n->raft == NULL) return;
    if (chance(w, p->crash)) {
        crash_node(w, id);
        return;
    }
    if (chance(w, p->propose) && raft_may_propose(n->raft) == RAFT_PROPOSED &&
        n->raft->log.last.v < LOG_MAX - 40) {
        uint32_t count = 1 + (uint32_t)prng_below(&w->prng, 4);
        while (count-- > 0) {
            const uint64_t v = ++w->last_value;
            raft_propose(n->raft, (struct bytes){(const uint8_t *)&v, sizeof v}, NULL);
        }
        n->needs_iteration = true;
    }
    if (chance(w, p->read)) request_read(w, id);
    if (chance(w, p->config_change) && n->raft->role == RAFT_LEADER) change_config(w, id);
    if (chance(w, p->transfer) && n->raft->role == RAFT_LEADER) {
        step_node(w, id,
                  (struct raft_event){.kind = RAFT_TRANSFER_TO,
                                      .peer = {(uint32_t)prng_below(&w->prng, p->nodes + 1)}});
        w->transfers_done++;
    }
    if (chance(w, p->compact)) compact_log(w, id);
    if (chance(w, p->peer_lost))
        step_node(w, id,
                  (struct raft_event){.kind = RAFT_PEER_LOST,
                                      .peer = {1 + (uint32_t)prng_below(&w->prng, p->nodes)}});
}

/* --- time --- */

static void complete_disk_writes(struct world *w, uint32_t id)
{
    struct node *n = &w->nodes[id];
    const enum raft_trust before = n->disk.state.trust;

    while (n->n_writes > 0 && n->writes[0].done_at <= w->now) {
        struct disk_write wr = n->writes[0];
        memmove(n->writes, n->writes + 1, --n->n_writes * sizeof n->writes[0]);
        disk_write_apply(n, &wr);
        disk_write_free(w, &wr);
        step_node(w, id, (struct raft_event){.kind = RAFT_DURABLE, .write_seq = wr.write_seq});
        release_held_packets(w, id, wr.write_seq);
    }
    if (before != RAFT_TRUST_INTACT && n->disk.state.trust == RAFT_TRUST_INTACT) w->repairs++;
}

static uint64_t next_event_time(const struct world *w)
{
    uint64_t at = UINT64_MAX;

    for (uint32_t i = 0; i < w->n_packets; i++)
        if (w->packets[i].at < at) at = w->packets[i].at;
    for (uint32_t i = 1; i <= w->plan.nodes; i++) {
        const struct node *n = &w->nodes[i];
        const uint64_t wake = n->raft != NULL ? n->wake_at : n->restart_at;
        if (wake < at) at = wake;
        if (n->raft != NULL && n->n_writes > 0 && n->writes[0].done_at < at)
            at = n->writes[0].done_at;
    }
    return at > w->now ? at : w->now;
}

static void run_due_events(struct world *w)
{
    for (uint32_t i = 0; i < w->n_packets; i++) {
        if (w->packets[i].at > w->now) continue;
        const struct packet k = w->packets[i];
        w->packets[i--] = w->packets[--w->n_packets];
        deliver_packet(w, k);
    }
    for (uint32_t i = 1; i <= w->plan.nodes; i++) {
        struct node *n = &w->nodes[i];
        if (n->raft == NULL) {
            if (n->restart_at <= w->now) start_node(w, i);
            continue;
        }
        complete_disk_writes(w, i);
        if (n->wake_at <= w->now) step_node(w, i, (struct raft_event){.kind = RAFT_TICK});
    }
    if (!w->faults_ended) run_random_actions(w);
    for (uint32_t i = 1; i <= w->plan.nodes; i++)
        if (w->nodes[i].raft != NULL && w->nodes[i].needs_iteration) end_iteration(w, i);
}

static void run_until(struct world *w, uint64_t end)
{
    uint32_t n_stalled = 0;

    while (w->now < end && w->violation[0] == 0) {
        uint64_t next = next_event_time(w);
        n_stalled = next == w->now ? n_stalled + 1 : 0;
        if (n_stalled > 2000) {
            REPORT_VIOLATION(w, "time stands still");
            return;
        }
        if (!w->faults_ended && next > w->now + NS_PER_MS) next = w->now + NS_PER_MS;
        w->now = next;
        run_due_events(w);
        if (prng_chance(&w->prng, 100))
            check_log_matching(w, 1 + (uint32_t)prng_below(&w->prng, w->plan.nodes),
                               1 + (uint32_t)prng_below(&w->prng, w->plan.nodes));
    }
}

/* --- a run --- */

static struct fault_plan default_plan(uint64_t seed)
{
    struct prng p = prng_seed(seed * 7919);
    struct fault_plan plan = {
        .nodes = prng_chance(&p, 500) ? 5 : 3,
        .voters = 3,
        .loss = (uint32_t)prng_below(&p, 200),
        .dup = (uint32_t)prng_below(&p, 200),
        .net_ns = (1 + prng_below(&p, 20)) * NS_PER_MS,
        .disk_ns = (1 + prng_below(&p, 30)) * NS_PER_MS,
        .crash = (uint32_t)prng_below(&p, 1200),
        .corrupt = prng_chance(&p, 400) ? 30000 : 0,
        .partition = (uint32_t)prng_below(&p, 1500),
        .config_change = prng_chance(&p, 600) ? 20000 : 0,
        .transfer = prng_chance(&p, 600) ? 2500 : 0,
        .propose = 20000,
        .read = 30000,
        .compact = prng_chance(&p, 500) ? 4000 : 200,
        .peer_lost = (uint32_t)prng_below(&p, 400),
        .uses_leases = prng_chance(&p, 600),
        .log_bytes_max = prng_chance(&p, 500) ? 600 : 1 << 20,
    };
    if (plan.nodes == 5 && prng_chance(&p, 500)) plan.voters = 5;
    return plan;
}

/* Returns a fault plan with high fault rates, which makes rare orders of events more
 * likely. */
static struct fault_plan high_fault_plan(uint64_t seed)
{
    struct fault_plan plan = default_plan(seed);

    plan.crash = 1500;
    plan.partition = 2000;
    plan.disk_ns = 60 * NS_PER_MS;
    plan.loss = 50;
    plan.config_change = 6000;
    plan.transfer = 2500;
    plan.corrupt = 30000;
    return plan;
}

/* R43: returns a fault plan that loses a third of the messages, duplicates half, and
 * delays them. With less loss, replies to duplicated replies would flood the network
 * forever. */
static struct fault_plan lossy_plan(uint64_t seed)
{
    struct fault_plan plan = default_plan(seed);

    plan.loss = 340;
    plan.dup = 500;
    plan.net_ns = 30 * NS_PER_MS;
    plan.crash = plan.partition = plan.corrupt = plan.config_change = plan.peer_lost = 0;
    return plan;
}

static struct world *world_new(uint64_t seed, struct raft_settings settings,
                               enum fault_profile profile)
{
    struct world *w = calloc(1, sizeof *w);

    w->mem = mem_for_test();
    w->prng = prng_seed(seed);
    switch (profile) {
    case FAULTS_DEFAULT: w->plan = default_plan(seed); break;
    case FAULTS_HIGH: w->plan = high_fault_plan(seed); break;
    case FAULTS_LOSSY: w->plan = lossy_plan(seed); break;
    case FAULTS_CLOCK_RATES:
        w->plan = default_plan(seed);
        /* Leases are safe only if clocks drift by at most clock_drift_ns. */
        w->plan.uses_leases = false;
        break;
    }
    w->settings = settings;
    w->settings.log_bytes_max = w->plan.log_bytes_max;
    for (uint32_t i = 1; i <= w->plan.nodes; i++) {
        struct node *n = &w->nodes[i];
        n->clock_offset = prng_below(&w->prng, 1000) * NS_PER_SEC;
        /* These rates keep the clocks within clock_drift_ns of each other. */
        n->clock_rate = prng_range(&w->prng, 980, 1020);
        if (profile == FAULTS_CLOCK_RATES) n->clock_rate = prng_range(&w->prng, 500, 2000);
        n->disk.log = calloc(LOG_MAX, sizeof *n->disk.log);
        for (uint32_t v = 1; v <= w->plan.voters; v++)
            n->disk.config.voters[n->disk.config.n_voters++].v = v;
        if (i == 1) w->committed_config[0] = n->disk.config;
        start_node(w, i);
    }
    return w;
}

/* Returns the number of bytes that have leaked. */
static size_t world_free(struct world *w)
{
    for (uint32_t i = 0; i < w->n_packets; i++)
        buf_free(&w->packets[i].bytes);
    for (uint32_t i = 1; i <= w->plan.nodes; i++) {
        struct node *n = &w->nodes[i];
        for (uint32_t j = 0; j < n->n_writes; j++)
            disk_write_free(w, &n->writes[j]);
        for (uint32_t j = 0; j < n->n_held; j++)
            buf_free(&n->held[j].bytes);
        if (n->raft != NULL) raft_free(n->raft);
        free(n->disk.log);
    }
    const size_t leaked = w->mem.used;
    free(w);
    return leaked;
}

/* Ends all faults. Then checks that a leader is elected, commits an entry, and that all
 * members commit that entry. */
static void heal_and_check(struct world *w)
{
    uint32_t leader = 0;

    w->faults_ended = true;
    run_until(w, w->now + 3000 * NS_PER_MS);
    for (uint32_t i = 1; i <= w->plan.nodes; i++)
        if (w->nodes[i].raft != NULL && w->nodes[i].raft->role == RAFT_LEADER) leader = i;
    if (w->violation[0] != 0) return;
    if (leader == 0) {
        REPORT_VIOLATION(w, "no leader after the faults ended");
        return;
    }
    struct raft *raft = w->nodes[leader].raft;
    const uint64_t v = ++w->last_value;
    const struct log_index at = raft_propose(raft, (struct bytes){(const uint8_t *)&v, 8}, NULL);
    w->nodes[leader].needs_iteration = true;
    run_until(w, w->now + 1000 * NS_PER_MS);
    if (w->violation[0] != 0) return;
    struct raft_info info;
    raft_info(raft, &info);
    if (at.v == 0 || info.commit.v < at.v || info.joint)
        REPORT_VIOLATION(w, "no commit after the faults ended");
    for (uint32_t i = 1; i <= w->plan.nodes; i++) {
        struct raft_info node_info;
        raft_info(w->nodes[i].raft, &node_info);
        if (raft_members_contains(&info.config, (struct server_id){i}) && node_info.commit.v < at.v)
            REPORT_VIOLATION(w, "n%u is left behind at %lu of %lu", i,
                             (unsigned long)node_info.commit.v, (unsigned long)at.v);
        if (raft_members_contains(&info.config, (struct server_id){i}) && node_info.needs_repair)
            REPORT_VIOLATION(w, "n%u still awaits repair", i);
        check_log_matching(w, i, leader);
    }
}

bool raft_world_run(uint64_t seed, struct raft_settings settings, enum fault_profile profile,
                    struct raft_coverage *coverage, char text[VIOLATION_TEXT_MAX])
{
    struct world *w = world_new(seed, settings, profile);

    run_until(w, 6000 * NS_PER_MS);
    if (w->violation[0] == 0) heal_and_check(w);
    memcpy(text, w->violation, VIOLATION_TEXT_MAX);
    const bool passed = w->violation[0] == 0;
    coverage->commits += w->n_committed;
    coverage->reads += w->reads_done;
    coverage->follower_reads += w->follower_reads_done;
    coverage->lease_reads += w->lease_reads;
    coverage->snapshots += w->snapshots;
    coverage->loads += w->loads;
    coverage->joint_configs += w->joint_configs;
    coverage->repairs += w->repairs;
    coverage->leaders += w->n_leaders;
    const size_t leaked = world_free(w);
    if (passed && leaked > 0) snprintf(text, VIOLATION_TEXT_MAX, "%zu bytes have leaked", leaked);
    return passed && leaked == 0;
}
