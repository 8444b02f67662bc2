/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the simulated MODE paxos shard of rig.h, and checks that its clients see
 * linearizable results. */
#include "replication/paxos/rig.h"

#include <stdio.h>
#include <stdlib.h>

#include "data/effect.h"
#include "mem_test_alloc.h"

struct value {
    struct ballot last_change;
    bool exists;
    uint8_t n, appended_by[RIG_CALLS]; /* The `n` calls that appended to this value, in order. */
};

struct slot_state {
    struct value keys[RIG_KEYS];
};

struct entry {
    struct paxos_stamp stamp;
    bool deletes;
    struct slot_state after; /* The state of the hash slot after this entry. */
};

struct node {
    struct rig *rig;
    struct server_id id;
    struct paxos *core;
    struct slot_state state;
    struct entry *log; /* The entries, indexed from 1. */
    uint64_t last, durable;
    uint32_t epoch; /* The latest epoch that this member knows. */
};

enum call_state { CALL_NOT_SENT, CALL_PENDING, CALL_DONE, CALL_OUTCOME_UNKNOWN };

struct call {
    uint32_t node, key;
    bool is_read, is_delete, is_sweep;
    uint32_t tries;
    enum call_state state;
    /* The call's ticket, and the epoch in which it was written. */
    uint64_t ticket, epoch;
    uint32_t began, ended; /* The steps at which the call began and ended. */
    struct value observed;
};

struct packet {
    uint32_t from, to;
    uint8_t *at;
    size_t len;
};

struct rig {
    struct mem mem;
    struct prng prng;
    struct instant time;
    struct node nodes[RIG_MEMBERS];
    struct packet packets[RIG_PACKETS_MAX];
    uint32_t n_packets;
    /* Indexed by sender, then by receiver. */
    bool drops_messages[RIG_MEMBERS][RIG_MEMBERS];
    struct call calls[RIG_CALLS_TOTAL_MAX];
    uint32_t n_calls, step;
    /* The members before and after the membership change. */
    struct server_id old_members[RIG_MEMBERS], new_members[RIG_MEMBERS];
    uint32_t n_new_members, epoch;
    const char *mutant;
    bool is_scripted;
    bool has_turns, has_cold_data;
    bool forbids_unknown_outcome;
    bool forbids_discard;
    uint32_t n_discarded;
};

static uint32_t random_below(struct rig *r, uint32_t n)
{
    return (uint32_t)prng_below(&r->prng, n);
}

/* ---- the log and the data of a member ---- */

static void append_entry(struct node *n, const struct paxos_stamp *s,
                         const struct slot_state *after, bool deletes)
{
    check(n->last + 1 < RIG_LOG_MAX);
    n->state = *after;
    n->log[++n->last] = (struct entry){*s, deletes, *after};
    paxos_on_logged(n->core, (struct log_index){n->last}, s, deletes);
}

static enum paxos_log_result log_promise(void *ctx, const struct paxos_stamp *s)
{
    struct node *n = ctx;

    append_entry(n, s, &n->state, false);
    return PAXOS_LOG_OK;
}

/* Applies a change and returns whether it deleted a key. A change is two bytes: the key
 * number plus 1, and the number of the appending call, or 255 to delete the key. An empty
 * change does nothing. */
static bool apply_change(struct slot_state *s, struct bytes change, struct ballot ballot)
{
    if (change.len == 0) return false;
    struct value *v = &s->keys[change.at[0] - 1];

    if (change.at[1] == 255) {
        const bool existed = v->exists;
        *v = (struct value){0};
        return existed;
    }
    v->exists = true;
    v->appended_by[v->n++] = change.at[1];
    v->last_change = ballot;
    return false;
}

static enum paxos_log_result log_write(void *ctx, const struct paxos_stamp *s, struct bytes payload,
                                       struct block *block)
{
    struct node *n = ctx;
    struct cursor in = entry_effects_cursor(payload, NULL);
    struct slot_state after = n->state;

    (void)block;
    const bool deletes = apply_change(&after, (struct bytes){in.at, cursor_remaining(&in)},
                                      s->ballot);
    append_entry(n, s, &after, deletes);
    return PAXOS_LOG_OK;
}

static enum paxos_log_result log_state(void *ctx, const struct paxos_stamp *s, struct bytes state)
{
    struct node *n = ctx;
    struct slot_state after;

    if (state.len != sizeof after) return PAXOS_LOG_MALFORMED;
    memcpy(&after, state.at, sizeof after);
    append_entry(n, s, &after, false);
    return PAXOS_LOG_OK;
}

static void encode_summary(void *ctx, uint32_t slot, struct buf *out)
{
    (void)ctx;
    (void)slot;
    buf_put_u8(out, 0); /* Send no summary, so that the peer sends the whole hash slot. */
}

static bool encode_state(void *ctx, uint32_t slot, struct bytes summary, struct buf *out)
{
    const struct node *n = ctx;

    (void)slot;
    (void)summary;
    buf_put(out, &n->state, sizeof n->state);
    return true;
}

/* Appends the key number (u8) and the key's version: the ballot of its last change, or of
 * the hash slot's last deletion if the key does not exist. */
static void encode_key_version(const struct node *n, uint32_t key, struct buf *out)
{
    const struct value *v = &n->state.keys[key];
    buf_put_u8(out, (uint8_t)key);
    ballot_put(out, v->exists ? v->last_change : paxos_last_delete_ballot(n->core, 0));
}

static bool key_versions_match(void *ctx, uint32_t slot, struct bytes key_versions)
{
    struct node *n = ctx;
    struct buf own = buf_new(&n->rig->mem);

    (void)slot;
    encode_key_version(n, key_versions.at[0], &own);
    const bool same = bytes_equal(buf_bytes(&own), key_versions);
    buf_free(&own);
    return same;
}

static bool is_busy(void *ctx)
{
    (void)ctx;
    return false;
}

/* The id of a load is the time at which the load ends. */
static uint64_t start_loading(void *ctx, enum paxos_data data, uint32_t slot, struct bytes body)
{
    struct rig *r = ((struct node *)ctx)->rig;

    (void)data;
    (void)slot;
    (void)body;
    if (!r->has_cold_data || random_below(r, 4) != 0) return 0;
    return r->time.ns + prng_below(&r->prng, 10 * NS_PER_MS);
}

static bool is_loading(void *ctx, uint64_t id)
{
    return ((const struct node *)ctx)->rig->time.ns < id;
}

static const struct paxos_log rig_log = {log_promise,    log_write,     log_state,
                                         encode_summary, encode_state,  key_versions_match,
                                         is_busy,        start_loading, is_loading};

/* ---- members ---- */

/* Passes the member list of `epoch` to member `n`. Epoch 1 has the first three servers, epoch 3 has
 * r->new_members, and epoch 2 needs a majority of both lists. */
static void learn_epoch(struct rig *r, struct node *n, uint32_t epoch)
{
    n->epoch = epoch;
    if (epoch == 1)
        paxos_set_members(n->core, 1, r->old_members, 3, NULL, 0);
    else
        paxos_set_members(n->core, epoch, r->new_members, r->n_new_members, r->old_members,
                          epoch == 2 ? 3 : 0);
    for (uint32_t i = 1; i <= RIG_MEMBERS; i++)
        paxos_on_peer_connected(n->core, (struct server_id){i});
}

static bool is_member(const struct rig *r, const struct node *n)
{
    if (n->epoch == 0) return false;
    if (r->epoch == 1) return true;
    for (uint32_t i = 0; i < r->n_new_members; i++)
        if (r->new_members[i].v == n->id.v) return true;
    return false;
}

static void start_member(struct rig *r, struct node *n)
{
    struct paxos_config config = {.mutant = r->mutant};

    config.mem = &r->mem;
    config.self = n->id;
    config.seed = prng_next(&r->prng);
    config.resend_ns = 50 * NS_PER_MS;
    config.always_preempts = r->is_scripted || prng_below(&r->prng, 4) > 0;
    config.backoff_ns = NS_PER_MS;
    config.log = &rig_log;
    config.ctx = n;
    n->core = paxos_new(&config);
    n->last = n->durable;
    n->state = n->last > 0 ? n->log[n->last].after : (struct slot_state){0};
    for (uint64_t i = 1; i <= n->last; i++)
        paxos_on_logged(n->core, (struct log_index){i}, &n->log[i].stamp, n->log[i].deletes);
    paxos_on_durable(n->core, (struct log_index){n->last});
    if (n->epoch > 0) learn_epoch(r, n, n->epoch);
}

static void run_iteration(struct rig *r, struct node *n)
{
    struct paxos_out out;

    paxos_begin_iteration(n->core, &(struct paxos_network){.has_turns = r->has_turns}, r->time);
    paxos_end_iteration(n->core, r->time, &out);
    for (uint32_t i = 0; i < out.n_msgs && r->n_packets < RIG_PACKETS_MAX; i++) {
        const struct paxos_batch *m = &out.msgs[i];
        struct packet *p = &r->packets[r->n_packets++];
        *p = (struct packet){n->id.v - 1, m->to.v - 1, malloc(m->body.len), m->body.len};
        memcpy(p->at, m->body.at, m->body.len);
    }
    if (r->mutant == NULL) paxos_check_invariants(n->core);
}

static void sync_log(struct rig *r, struct node *n)
{
    n->durable = n->last;
    paxos_on_durable(n->core, (struct log_index){n->last});
    run_iteration(r, n);
}

static void restart_member(struct rig *r, struct node *n)
{
    for (uint32_t i = 0; i < r->n_calls; i++) {
        struct call *c = &r->calls[i];
        if (c->node != n->id.v - 1 || c->state > CALL_PENDING) continue;
        c->state = CALL_OUTCOME_UNKNOWN;
    }
    paxos_free(n->core);
    start_member(r, n);
}

/* Delivers the queued message at position `at`, possibly out of order. If `duplicates` is true, the
 * message also stays queued. */
static void deliver_packet(struct rig *r, uint32_t at, bool duplicates)
{
    const struct packet p = r->packets[at];
    struct node *n = &r->nodes[p.to];

    if (!duplicates) r->packets[at] = r->packets[--r->n_packets];
    const bool ok = paxos_receive(n->core, r->nodes[p.from].id, (struct bytes){p.at, p.len}, NULL,
                                  r->time);
    check(ok);
    if (!duplicates) free(p.at);
    run_iteration(r, n);
}

/* ---- clients ---- */

static void send_write(struct rig *r, struct call *c, uint32_t number)
{
    struct node *n = &r->nodes[c->node];
    const uint8_t change[2] = {(uint8_t)(c->key + 1), c->is_delete ? 255 : (uint8_t)number};
    struct buf payload = buf_new(&r->mem), meta = buf_new(&r->mem);

    if (!paxos_try_acquire(n->core, 0, r->time)) return;
    const struct paxos_stamp s = paxos_next_stamp(n->core, 0);
    c->epoch = s.epoch;
    paxos_stamp_encode(&meta, &s);
    entry_encode_meta(&payload, buf_bytes(&meta));
    if (!c->is_read) buf_put(&payload, change, sizeof change);
    (void)log_write(n, &s, buf_bytes(&payload), NULL);
    c->observed = n->state.keys[c->key];
    c->ticket = paxos_propose_write(n->core, &s, buf_bytes(&payload), NULL);
    c->state = CALL_PENDING;
    buf_free(&payload);
    buf_free(&meta);
}

static void send_read(struct rig *r, struct call *c)
{
    struct node *n = &r->nodes[c->node];
    struct buf key_versions = buf_new(&r->mem);

    encode_key_version(n, c->key, &key_versions);
    c->observed = n->state.keys[c->key];
    c->ticket = paxos_confirm_read(n->core, 0, buf_bytes(&key_versions), r->time);
    c->state = CALL_PENDING;
    buf_free(&key_versions);
}

static void advance_call(struct rig *r, struct call *c, uint32_t number)
{
    struct node *n = &r->nodes[c->node];

    if (c->state == CALL_NOT_SENT && !is_member(r, n) && n->epoch == r->epoch) {
        c->node = r->new_members[0].v - 1;
        n = &r->nodes[c->node];
    }
    if (c->state == CALL_NOT_SENT) {
        if (c->is_read && c->tries < 3)
            send_read(r, c);
        else
            send_write(r, c, number);
    }
    if (c->state != CALL_PENDING) return;
    const enum paxos_outcome outcome = paxos_ticket_outcome(n->core, c->ticket);
    if (outcome == PAXOS_PENDING) return;
    paxos_ticket_release(n->core, c->ticket);
    c->ended = r->step;
    r->n_discarded += outcome == PAXOS_DISCARDED;
    c->state = outcome == PAXOS_AGREED                    ? CALL_DONE
               : c->is_read || outcome == PAXOS_DISCARDED ? CALL_NOT_SENT
                                                          : CALL_OUTCOME_UNKNOWN;
    c->tries++;
    if (c->is_sweep && c->state == CALL_DONE && c->epoch == 2) r->epoch = 3;
}

static void advance_all_calls(struct rig *r)
{
    for (uint32_t i = 0; i < r->n_calls; i++)
        advance_call(r, &r->calls[i], i);
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        run_iteration(r, &r->nodes[i]);
}

/* Starts a client call. In a random run, some writes of key 0 are deletes. Key 1 is never
 * deleted. */
static void start_call(struct rig *r, uint32_t node, uint32_t key, bool reads)
{
    const bool deletes = !r->is_scripted && !reads && key == 0 && r->n_calls % 5 == 4;

    r->calls[r->n_calls++] = (struct call){
        .node = node, .key = key, .is_read = reads, .is_delete = deletes, .began = r->step};
}

/* ---- membership changes ---- */

/* Starts a sweep: an empty write in epoch 2, which ends that epoch. Afterwards a majority
 * of the new members has every chosen write. */
static void start_sweep(struct rig *r, uint32_t node)
{
    for (uint32_t i = 0; i < r->n_calls; i++)
        if (r->calls[i].is_sweep && r->calls[i].state <= CALL_PENDING) return;
    if (r->n_calls == RIG_CALLS_TOTAL_MAX - RIG_MEMBERS * RIG_KEYS) return;
    start_call(r, node, 0, true);
    r->calls[r->n_calls - 1].is_sweep = true;
    r->calls[r->n_calls - 1].tries = 3;
}

static void change_members(struct rig *r)
{
    struct node *n = &r->nodes[random_below(r, RIG_MEMBERS)];

    if (r->epoch == 1) return;
    if (r->epoch == 2) start_sweep(r, r->new_members[random_below(r, r->n_new_members)].v - 1);
    if (n->epoch < r->epoch) learn_epoch(r, n, n->epoch > 0 ? n->epoch + 1 : r->epoch);
}

/* ---- checking the history ---- */

static bool begins_with(const struct value *all, const struct value *v)
{
    return v->n <= all->n && memcmp(all->appended_by, v->appended_by, v->n) == 0;
}

static int find_append(const struct value *v, uint32_t number)
{
    for (int i = 0; i < v->n; i++)
        if (v->appended_by[i] == number) return i;
    return -1;
}

/* Returns whether some delete may have taken effect after call `i`. */
static bool may_be_deleted(const struct rig *r, uint32_t i)
{
    for (uint32_t k = 0; k < r->n_calls; k++) {
        const struct call *c = &r->calls[k];
        if (!c->is_delete || k == i) continue;
        if (c->state != CALL_DONE || c->ended >= r->calls[i].began) return true;
    }
    return false;
}

/* Returns whether `b` saw an append that had completed before `a` began and that `a` did
 * not see. Such an append was deleted and must not reappear. */
static bool is_resurrected(const struct rig *r, const struct call *a, const struct call *b)
{
    for (int k = 0; k < b->observed.n; k++) {
        const struct call *shown = &r->calls[b->observed.appended_by[k]];
        if (shown->state == CALL_DONE && shown->ended < a->began &&
            find_append(&a->observed, b->observed.appended_by[k]) < 0)
            return true;
    }
    return false;
}

/* Checks call `b` against call `i`, which ended before `b` began. Returns a description
 * of the violation, or NULL. */
static const char *check_real_time_order(const struct rig *r, uint32_t i, const struct call *b)
{
    const struct call *a = &r->calls[i];

    if (a->key > 0 && !begins_with(&b->observed, &a->observed)) return "an older value came back";
    if (is_resurrected(r, a, b)) return "a deleted value is back";
    if (!a->is_read && !a->is_delete && find_append(&b->observed, i) < 0 && !may_be_deleted(r, i))
        return "a write is lost";
    return NULL;
}

static const char *check_call_pair(const struct rig *r, uint32_t i, const struct call *b)
{
    const struct call *a = &r->calls[i];

    if (b->state != CALL_DONE || a == b || a->key != b->key) return NULL;
    if (a->key > 0 && !begins_with(&a->observed, &b->observed) &&
        !begins_with(&b->observed, &a->observed))
        return "two calls have seen different pasts";
    return a->ended < b->began ? check_real_time_order(r, i, b) : NULL;
}

static const char *check_history(const struct rig *r)
{
    if (r->forbids_discard && r->n_discarded > 0) return "a write was discarded";
    for (uint32_t i = 0; i < r->n_calls; i++) {
        const struct call *a = &r->calls[i];
        const char *problem = NULL;
        if (a->state == CALL_OUTCOME_UNKNOWN && r->forbids_unknown_outcome)
            return "the outcome of a write is unknown";
        if (a->state != CALL_DONE) continue;
        for (uint32_t j = 0; j < r->n_calls && problem == NULL; j++)
            problem = check_call_pair(r, i, &r->calls[j]);
        if (problem != NULL) return problem;
        for (int k = 0; k < a->observed.n; k++)
            if (find_append(&a->observed, a->observed.appended_by[k]) != k)
                return "a call was carried out twice";
    }
    return NULL;
}

static void deliver_random_packet(struct rig *r)
{
    const uint32_t at = random_below(r, r->n_packets);

    if (!r->drops_messages[r->packets[at].from][r->packets[at].to])
        deliver_packet(r, at, random_below(r, 20) == 0);
}

/* Partitions the members into those whose bit is set in `side_mask` and the rest. */
static void partition(struct rig *r, uint32_t side_mask)
{
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        for (uint32_t k = 0; k < RIG_MEMBERS; k++)
            r->drops_messages[i][k] = ((side_mask >> i ^ side_mask >> k) & 1) != 0;
}

static void run_random_action(struct rig *r)
{
    struct node *n = &r->nodes[random_below(r, RIG_MEMBERS)];
    const uint32_t choice = random_below(r, 1000);

    if (choice < 120 && r->n_calls < RIG_CALLS) {
        if (is_member(r, n))
            start_call(r, n->id.v - 1, random_below(r, RIG_KEYS), random_below(r, 3) == 0);
    } else if (choice < 600 && r->n_packets > 0) {
        deliver_random_packet(r);
    } else if (choice < 640 && r->n_packets > 0) {
        const uint32_t at = random_below(r, r->n_packets);
        free(r->packets[at].at);
        r->packets[at] = r->packets[--r->n_packets];
    } else if (choice < 850) {
        sync_log(r, n);
    } else if (choice < 854) {
        restart_member(r, n);
    } else if (choice < 856) {
        if (r->epoch == 1) r->epoch = 2;
    } else if (choice < 870) {
        change_members(r);
    } else if (choice < 880) {
        partition(r, random_below(r, 2) == 0 ? 0 : random_below(r, 1 << RIG_MEMBERS));
    } else if (choice < 890) {
        bool *drops =
            &r->drops_messages[random_below(r, RIG_MEMBERS)][random_below(r, RIG_MEMBERS)];
        *drops = !*drops;
    } else {
        r->time.ns += prng_below(&r->prng, 20 * NS_PER_MS);
    }
    advance_all_calls(r);
}

/* Makes every member read every key, and runs without faults until all calls end. Returns
 * an error text if they do not, or NULL. */
static const char *heal_and_read_keys(struct rig *r)
{
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        for (uint32_t key = 0; key < RIG_KEYS; key++)
            if (is_member(r, &r->nodes[i])) start_call(r, i, key, true);
    for (uint32_t i = 0; i < 4000; i++, r->step++) {
        change_members(r);
        while (r->n_packets > 0)
            deliver_packet(r, 0, false);
        for (uint32_t k = 0; k < RIG_MEMBERS; k++)
            sync_log(r, &r->nodes[k]);
        r->time.ns += 5 * NS_PER_MS;
        advance_all_calls(r);
        uint32_t waiting = 0;
        for (uint32_t k = 0; k < r->n_calls; k++)
            waiting += r->calls[k].state <= CALL_PENDING;
        if (waiting == 0) return NULL;
    }
    return "a call has no end";
}

static struct rig *rig_new(uint64_t seed, const char *mutant, bool is_scripted)
{
    struct rig *r = calloc(1, sizeof *r);

    r->mem = mem_for_test();
    r->prng = prng_seed(seed);
    r->mutant = mutant;
    r->is_scripted = is_scripted;
    r->has_turns = !is_scripted && seed % 2 == 0;
    r->has_cold_data = !is_scripted && seed % 3 == 2;
    r->time.ns = NS_PER_SEC;
    r->epoch = r->step = 1;
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        r->old_members[i].v = i + 1;
    /* The fourth member either joins the other three or replaces the first. */
    const uint32_t n_removed = is_scripted ? 1 : random_below(r, 2);
    for (uint32_t i = n_removed; i < RIG_MEMBERS; i++)
        r->new_members[r->n_new_members++] = r->old_members[i];
    for (uint32_t i = 0; i < 3; i++)
        r->nodes[i].epoch = 1;
    for (uint32_t i = 0; i < RIG_MEMBERS; i++) {
        r->nodes[i].rig = r;
        r->nodes[i].id.v = i + 1;
        r->nodes[i].log = calloc(RIG_LOG_MAX, sizeof(struct entry));
        start_member(r, &r->nodes[i]);
    }
    return r;
}

static const char *rig_check_and_free(struct rig *r)
{
    const char *problem = heal_and_read_keys(r);

    if (problem == NULL) problem = check_history(r);
    for (uint32_t i = 0; i < RIG_MEMBERS; i++) {
        paxos_free(r->nodes[i].core);
        free(r->nodes[i].log);
    }
    while (r->n_packets > 0)
        free(r->packets[--r->n_packets].at);
    check(r->mem.used == 0);
    free(r);
    return problem;
}

const char *rig_run_random(uint64_t seed, const char *mutant)
{
    struct rig *r = rig_new(seed, mutant, false);

    for (; r->step < 1500; r->step++)
        run_random_action(r);
    return rig_check_and_free(r);
}

/* ---- scripted schedules ---- */

/* Delivers or drops the queued messages from `from` to `to`, in order. `op` is one of the operators
 * >, =, ] and / that rig.h describes. */
static void deliver_or_drop(struct rig *r, uint32_t from, uint32_t to, char op)
{
    uint32_t left = 0, last = 0;
    struct packet packets[RIG_PACKETS_MAX];
    const uint32_t n = r->n_packets;

    memcpy(packets, r->packets, n * sizeof *packets);
    r->n_packets = 0;
    for (uint32_t i = 0; i < n; i++)
        if (packets[i].from == from && packets[i].to == to) last = i;
    for (uint32_t i = 0; i < n; i++) {
        const struct packet *p = &packets[i];
        const bool matches = p->from == from && p->to == to && (op != ']' || i == last);
        const bool stays = !matches || op == '=';
        if (matches && op != '/')
            check(paxos_receive(r->nodes[to].core, r->nodes[from].id, (struct bytes){p->at, p->len},
                                NULL, r->time));
        if (stays)
            packets[left++] = *p;
        else
            free(p->at);
    }
    memcpy(r->packets, packets, left * sizeof *packets);
    r->n_packets = left;
    if (op != '/') sync_log(r, &r->nodes[to]);
}

static void run_scripted_step(struct rig *r, uint32_t member, char op, uint32_t peer)
{
    struct node *n = &r->nodes[member];

    switch (op) {
    case 'a': start_call(r, member, 1, false); break;
    case 'r': start_call(r, member, 1, true); break;
    case 'x': start_call(r, member, 0, false); break;
    case 'd':
        start_call(r, member, 0, false);
        r->calls[r->n_calls - 1].is_delete = true;
        break;
    case 'q': start_call(r, member, 0, true); break;
    case 's': start_sweep(r, member); break;
    case 't': check(!paxos_try_acquire(n->core, 0, r->time)); break;
    case 'w': r->time.ns += 20 * NS_PER_MS; break;
    case 'T': r->has_turns = true; break;
    case 'k': r->forbids_discard = true; break;
    case '.': r->forbids_unknown_outcome = true; break;
    case 'f': sync_log(r, n); break;
    case '~':
        paxos_on_peer_disconnected(n->core, r->nodes[peer].id);
        paxos_on_peer_connected(n->core, r->nodes[peer].id);
        break;
    case '!': restart_member(r, n); break;
    case '2':
    case '3':
        if (r->epoch == 1) r->epoch = 2;
        check((uint32_t)(op - '0') == r->epoch);
        learn_epoch(r, n, r->epoch);
        break;
    default: deliver_or_drop(r, member, peer, op);
    }
}

const char *rig_run_scripted(const char *schedule, const char *mutant)
{
    struct rig *r = rig_new(1, mutant, true);

    for (const char *at = schedule; *at != 0; at += *at == ' ') {
        const uint32_t member = (uint32_t)(*at++ - 'A');
        const char op = *at++;
        const bool has_peer = *at >= 'A' && *at <= 'D';
        run_scripted_step(r, member, op, has_peer ? (uint32_t)(*at++ - 'A') : 0);
        advance_all_calls(r);
        r->step++;
    }
    return rig_check_and_free(r);
}
