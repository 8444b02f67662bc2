/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the simulated MODE paxos shard of rig.h, and checks that its clients see
 * linearizable results. */
#include "replication/paxos/rig.h"

#include <stdio.h>
#include <stdlib.h>

#include "data/effect.h"
#include "mem_test_alloc.h"

struct value {
    struct ballot change;
    bool there;
    uint8_t n, by[RIG_CALLS]; /* The `n` calls that appended to this value, in order. */
};

struct state {
    struct value keys[RIG_KEYS];
};

struct entry {
    struct paxos_stamp stamp;
    bool deletes;
    struct state after; /* The state of the hash slot after this entry. */
};

struct node {
    struct rig *rig;
    struct server_id id;
    struct paxos *core;
    struct state now;
    struct entry *log; /* The entries, indexed from 1. */
    uint64_t last, durable;
    uint32_t epoch; /* The latest epoch that this member knows. */
};

enum call_state { CALL_BEGINS, CALL_WAITS, CALL_DONE, CALL_UNSURE };

struct call {
    uint32_t node, key;
    bool reads, deletes, sweeps;
    uint32_t tries;
    enum call_state state;
    /* The call's ticket, and the epoch in which it was written. */
    uint64_t ticket, epoch;
    uint32_t began, ended; /* The steps at which the call began and ended. */
    struct value saw;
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
    struct packet wire[RIG_WIRE_MAX];
    uint32_t n_wire;
    /* While deaf[from][to] is true, messages in that direction are lost. */
    bool deaf[RIG_MEMBERS][RIG_MEMBERS];
    struct call calls[RIG_CALLS_ALL];
    uint32_t n_calls, step;
    /* The members before and after the membership change. */
    struct server_id now[RIG_MEMBERS], later[RIG_MEMBERS];
    uint32_t n_later, epoch;
    enum paxos_rule without;
    bool tells; /* True when running a scripted schedule (rig_tell()). */
    bool has_turns;
    bool must_be_definite; /* No call may end with an unknown outcome. */
    bool must_be_kept;     /* No write may be discarded. */
    uint32_t n_discarded;
};

static uint32_t below(struct rig *r, uint32_t n)
{
    return (uint32_t)prng_below(&r->prng, n);
}

/* ---- the log and the data of a member ---- */

static void append(struct node *n, const struct paxos_stamp *s, const struct state *after,
                   bool deletes)
{
    check(n->last + 1 < RIG_LOG_MAX);
    n->now = *after;
    n->log[++n->last] = (struct entry){*s, deletes, *after};
    paxos_on_logged(n->core, (struct log_index){n->last}, s, deletes);
}

static enum paxos_log_result promise(void *ctx, const struct paxos_stamp *s)
{
    struct node *n = ctx;

    append(n, s, &n->now, false);
    return PAXOS_LOG_OK;
}

/* Applies a change and returns whether it deleted a key. A change is two bytes: the key
 * number plus 1, and the number of the appending call, or 255 to delete the key. An empty
 * change does nothing. */
static bool change(struct state *s, struct bytes change, struct ballot ballot)
{
    if (change.len == 0) return false;
    struct value *v = &s->keys[change.at[0] - 1];

    if (change.at[1] == 255) {
        const bool was = v->there;
        *v = (struct value){0};
        return was;
    }
    v->there = true;
    v->by[v->n++] = change.at[1];
    v->change = ballot;
    return false;
}

static enum paxos_log_result write_entry(void *ctx, const struct paxos_stamp *s,
                                         struct bytes payload, struct block *block)
{
    struct node *n = ctx;
    struct cursor in = entry_effects_cursor(payload, NULL);
    struct state after = n->now;

    (void)block;
    const bool deletes = change(&after, (struct bytes){in.at, cursor_remaining(&in)}, s->ballot);
    append(n, s, &after, deletes);
    return PAXOS_LOG_OK;
}

static enum paxos_log_result take_state(void *ctx, const struct paxos_stamp *s, struct bytes state)
{
    struct node *n = ctx;
    struct state after;

    if (state.len != sizeof after) return PAXOS_LOG_MALFORMED;
    memcpy(&after, state.at, sizeof after);
    append(n, s, &after, false);
    return PAXOS_LOG_OK;
}

static void known(void *ctx, uint32_t bucket, struct buf *out)
{
    (void)ctx;
    (void)bucket;
    buf_put_u8(out, 0); /* Send no summary, so that the peer sends the whole hash slot. */
}

static bool put_state(void *ctx, uint32_t bucket, struct bytes known, struct buf *out)
{
    const struct node *n = ctx;

    (void)bucket;
    (void)known;
    buf_put(out, &n->now, sizeof n->now);
    return true;
}

/* Appends the key number (u8) and the key's version: the ballot of its last change, or of
 * the hash slot's last deletion if the key does not exist. */
static void look(const struct node *n, uint32_t key, struct buf *out)
{
    const struct value *v = &n->now.keys[key];
    buf_put_u8(out, (uint8_t)key);
    ballot_put(out, v->there ? v->change : paxos_last_delete_ballot(n->core, 0));
}

static bool agrees(void *ctx, uint32_t bucket, struct bytes looks)
{
    struct node *n = ctx;
    struct buf own = buf_new(&n->rig->mem);

    (void)bucket;
    look(n, looks.at[0], &own);
    const bool same = bytes_equal(buf_bytes(&own), looks);
    buf_free(&own);
    return same;
}

static bool is_busy(void *ctx)
{
    (void)ctx;
    return false;
}

static const struct paxos_log rig_log = {promise,   write_entry, take_state, known,
                                         put_state, agrees,      is_busy};

/* ---- members ---- */

/* Gives member `n` the member list of `epoch`. Epoch 1 has the first three servers, epoch
 * 3 has r->later, and epoch 2 needs a majority of both lists. */
static void learn(struct rig *r, struct node *n, uint32_t epoch)
{
    n->epoch = epoch;
    if (epoch == 1)
        paxos_set_members(n->core, 1, r->now, 3, NULL, 0);
    else
        paxos_set_members(n->core, epoch, r->later, r->n_later, r->now, epoch == 2 ? 3 : 0);
    for (uint32_t i = 1; i <= RIG_MEMBERS; i++)
        paxos_on_peer_connected(n->core, (struct server_id){i});
}

static bool is_member(const struct rig *r, const struct node *n)
{
    if (n->epoch == 0) return false;
    if (r->epoch == 1) return true;
    for (uint32_t i = 0; i < r->n_later; i++)
        if (r->later[i].v == n->id.v) return true;
    return false;
}

static void begin(struct rig *r, struct node *n)
{
    struct paxos_config config = {.disabled_rule = r->without};

    config.mem = &r->mem;
    config.self = n->id;
    config.seed = prng_next(&r->prng);
    config.resend_ns = 50 * NS_PER_MS;
    config.always_preempts = r->tells || prng_below(&r->prng, 4) > 0;
    config.backoff_ns = NS_PER_MS;
    config.log = &rig_log;
    config.ctx = n;
    n->core = paxos_new(&config);
    n->last = n->durable;
    n->now = n->last > 0 ? n->log[n->last].after : (struct state){0};
    for (uint64_t i = 1; i <= n->last; i++)
        paxos_on_logged(n->core, (struct log_index){i}, &n->log[i].stamp, n->log[i].deletes);
    paxos_on_durable(n->core, (struct log_index){n->last});
    if (n->epoch > 0) learn(r, n, n->epoch);
}

static void turn(struct rig *r, struct node *n)
{
    struct paxos_out out;

    paxos_begin_iteration(n->core, &(struct paxos_network){.has_turns = r->has_turns}, r->time);
    paxos_end_iteration(n->core, r->time, &out);
    for (uint32_t i = 0; i < out.n_msgs && r->n_wire < RIG_WIRE_MAX; i++) {
        const struct paxos_batch *m = &out.msgs[i];
        struct packet *p = &r->wire[r->n_wire++];
        *p = (struct packet){n->id.v - 1, m->to.v - 1, malloc(m->body.len), m->body.len};
        memcpy(p->at, m->body.at, m->body.len);
    }
    if (r->without == PAXOS_RULE_NONE) paxos_check_invariants(n->core);
}

static void flush(struct rig *r, struct node *n)
{
    n->durable = n->last;
    paxos_on_durable(n->core, (struct log_index){n->last});
    turn(r, n);
}

static void restart(struct rig *r, struct node *n)
{
    for (uint32_t i = 0; i < r->n_calls; i++) {
        struct call *c = &r->calls[i];
        if (c->node != n->id.v - 1 || c->state > CALL_WAITS) continue;
        c->state = CALL_UNSURE;
    }
    paxos_free(n->core);
    begin(r, n);
}

/* Delivers the queued message at position `at`, possibly out of order. If `keeps` is
 * true, the message stays queued as a duplicate. */
static void deliver(struct rig *r, uint32_t at, bool keeps)
{
    const struct packet p = r->wire[at];
    struct node *n = &r->nodes[p.to];

    if (!keeps) r->wire[at] = r->wire[--r->n_wire];
    const bool ok = paxos_receive(n->core, r->nodes[p.from].id, (struct bytes){p.at, p.len}, NULL,
                                  r->time);
    check(ok);
    if (!keeps) free(p.at);
    turn(r, n);
}

/* ---- clients ---- */

static void write_call(struct rig *r, struct call *c, uint32_t number)
{
    struct node *n = &r->nodes[c->node];
    const uint8_t does[2] = {(uint8_t)(c->key + 1), c->deletes ? 255 : (uint8_t)number};
    struct buf payload = buf_new(&r->mem), meta = buf_new(&r->mem);

    if (!paxos_try_acquire(n->core, 0, r->time)) return;
    const struct paxos_stamp s = paxos_next_stamp(n->core, 0);
    c->epoch = s.epoch;
    paxos_stamp_encode(&meta, &s);
    entry_encode_meta(&payload, buf_bytes(&meta));
    if (!c->reads) buf_put(&payload, does, sizeof does);
    (void)write_entry(n, &s, buf_bytes(&payload), NULL);
    c->saw = n->now.keys[c->key];
    c->ticket = paxos_propose_write(n->core, &s, buf_bytes(&payload), NULL);
    c->state = CALL_WAITS;
    buf_free(&payload);
    buf_free(&meta);
}

static void read_call(struct rig *r, struct call *c)
{
    struct node *n = &r->nodes[c->node];
    struct buf looks = buf_new(&r->mem);

    look(n, c->key, &looks);
    c->saw = n->now.keys[c->key];
    c->ticket = paxos_confirm_read(n->core, 0, buf_bytes(&looks), r->time);
    c->state = CALL_WAITS;
    buf_free(&looks);
}

static void go_on(struct rig *r, struct call *c, uint32_t number)
{
    struct node *n = &r->nodes[c->node];

    if (c->state == CALL_BEGINS && !is_member(r, n) && n->epoch == r->epoch) {
        c->node = r->later[0].v - 1;
        n = &r->nodes[c->node];
    }
    if (c->state == CALL_BEGINS) {
        if (c->reads && c->tries < 3)
            read_call(r, c);
        else
            write_call(r, c, number);
    }
    if (c->state != CALL_WAITS) return;
    const enum paxos_outcome outcome = paxos_ticket_outcome(n->core, c->ticket);
    if (outcome == PAXOS_PENDING) return;
    paxos_ticket_release(n->core, c->ticket);
    c->ended = r->step;
    r->n_discarded += outcome == PAXOS_DISCARDED;
    c->state = outcome == PAXOS_AGREED                  ? CALL_DONE
               : c->reads || outcome == PAXOS_DISCARDED ? CALL_BEGINS
                                                        : CALL_UNSURE;
    c->tries++;
    if (c->sweeps && c->state == CALL_DONE && c->epoch == 2) r->epoch = 3;
}

static void go_on_all(struct rig *r)
{
    for (uint32_t i = 0; i < r->n_calls; i++)
        go_on(r, &r->calls[i], i);
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        turn(r, &r->nodes[i]);
}

/* Starts a client call. In a random run, some writes of key 0 are deletes. Key 1 is never
 * deleted. */
static void call(struct rig *r, uint32_t node, uint32_t key, bool reads)
{
    const bool deletes = !r->tells && !reads && key == 0 && r->n_calls % 5 == 4;

    r->calls[r->n_calls++] = (struct call){
        .node = node, .key = key, .reads = reads, .deletes = deletes, .began = r->step};
}

/* ---- membership changes ---- */

/* Starts a sweep: an empty write in epoch 2, which ends that epoch. Afterwards a majority
 * of the new members has every chosen write. */
static void sweep(struct rig *r, uint32_t node)
{
    for (uint32_t i = 0; i < r->n_calls; i++)
        if (r->calls[i].sweeps && r->calls[i].state <= CALL_WAITS) return;
    if (r->n_calls == RIG_CALLS_ALL - RIG_MEMBERS * RIG_KEYS) return;
    call(r, node, 0, true);
    r->calls[r->n_calls - 1].sweeps = true;
    r->calls[r->n_calls - 1].tries = 3;
}

static void change_members(struct rig *r)
{
    struct node *n = &r->nodes[below(r, RIG_MEMBERS)];

    if (r->epoch == 1) return;
    if (r->epoch == 2) sweep(r, r->later[below(r, r->n_later)].v - 1);
    if (n->epoch < r->epoch) learn(r, n, n->epoch > 0 ? n->epoch + 1 : r->epoch);
}

/* ---- checking the history ---- */

static bool begins_with(const struct value *all, const struct value *v)
{
    return v->n <= all->n && memcmp(all->by, v->by, v->n) == 0;
}

static int place_of(const struct value *v, uint32_t number)
{
    for (int i = 0; i < v->n; i++)
        if (v->by[i] == number) return i;
    return -1;
}

/* Returns whether some delete may have taken effect after call `i`. */
static bool was_deleted(const struct rig *r, uint32_t i)
{
    for (uint32_t k = 0; k < r->n_calls; k++) {
        const struct call *c = &r->calls[k];
        if (!c->deletes || k == i) continue;
        if (c->state != CALL_DONE || c->ended >= r->calls[i].began) return true;
    }
    return false;
}

/* Returns whether `b` saw an append that had completed before `a` began and that `a` did
 * not see. Such an append was deleted and must not reappear. */
static bool is_back(const struct rig *r, const struct call *a, const struct call *b)
{
    for (int k = 0; k < b->saw.n; k++) {
        const struct call *shown = &r->calls[b->saw.by[k]];
        if (shown->state == CALL_DONE && shown->ended < a->began &&
            place_of(&a->saw, b->saw.by[k]) < 0)
            return true;
    }
    return false;
}

/* Checks call `b` against call `i`, which ended before `b` began. Returns a description
 * of the violation, or NULL. */
static const char *wrong_after(const struct rig *r, uint32_t i, const struct call *b)
{
    const struct call *a = &r->calls[i];

    if (a->key > 0 && !begins_with(&b->saw, &a->saw)) return "an older value came back";
    if (is_back(r, a, b)) return "a deleted value is back";
    if (!a->reads && !a->deletes && place_of(&b->saw, i) < 0 && !was_deleted(r, i))
        return "a write is lost";
    return NULL;
}

static const char *wrong_pair(const struct rig *r, uint32_t i, const struct call *b)
{
    const struct call *a = &r->calls[i];

    if (b->state != CALL_DONE || a == b || a->key != b->key) return NULL;
    if (a->key > 0 && !begins_with(&a->saw, &b->saw) && !begins_with(&b->saw, &a->saw))
        return "two calls have seen different pasts";
    return a->ended < b->began ? wrong_after(r, i, b) : NULL;
}

static const char *wrong(const struct rig *r)
{
    if (r->must_be_kept && r->n_discarded > 0) return "a write was discarded";
    for (uint32_t i = 0; i < r->n_calls; i++) {
        const struct call *a = &r->calls[i];
        const char *problem = NULL;
        if (a->state == CALL_UNSURE && r->must_be_definite)
            return "the outcome of a write is unknown";
        if (a->state != CALL_DONE) continue;
        for (uint32_t j = 0; j < r->n_calls && problem == NULL; j++)
            problem = wrong_pair(r, i, &r->calls[j]);
        if (problem != NULL) return problem;
        for (int k = 0; k < a->saw.n; k++)
            if (place_of(&a->saw, a->saw.by[k]) != k) return "a call was carried out twice";
    }
    return NULL;
}

static void deliver_some(struct rig *r)
{
    const uint32_t at = below(r, r->n_wire);

    if (!r->deaf[r->wire[at].from][r->wire[at].to]) deliver(r, at, below(r, 20) == 0);
}

/* Partitions the members into those whose bit is set in `some` and the rest. */
static void part(struct rig *r, uint32_t some)
{
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        for (uint32_t k = 0; k < RIG_MEMBERS; k++)
            r->deaf[i][k] = ((some >> i ^ some >> k) & 1) != 0;
}

static void problem(struct rig *r)
{
    struct node *n = &r->nodes[below(r, RIG_MEMBERS)];
    const uint32_t what = below(r, 1000);

    if (what < 120 && r->n_calls < RIG_CALLS) {
        if (is_member(r, n)) call(r, n->id.v - 1, below(r, RIG_KEYS), below(r, 3) == 0);
    } else if (what < 600 && r->n_wire > 0) {
        deliver_some(r);
    } else if (what < 640 && r->n_wire > 0) {
        const uint32_t at = below(r, r->n_wire);
        free(r->wire[at].at);
        r->wire[at] = r->wire[--r->n_wire];
    } else if (what < 850) {
        flush(r, n);
    } else if (what < 854) {
        restart(r, n);
    } else if (what < 856) {
        if (r->epoch == 1) r->epoch = 2;
    } else if (what < 870) {
        change_members(r);
    } else if (what < 880) {
        part(r, below(r, 2) == 0 ? 0 : below(r, 1 << RIG_MEMBERS));
    } else if (what < 890) {
        bool *deaf = &r->deaf[below(r, RIG_MEMBERS)][below(r, RIG_MEMBERS)];
        *deaf = !*deaf;
    } else {
        r->time.ns += prng_below(&r->prng, 20 * NS_PER_MS);
    }
    go_on_all(r);
}

/* Makes every member read every key, and runs without faults until all calls end. Returns
 * an error text if they do not, or NULL. */
static const char *heal(struct rig *r)
{
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        for (uint32_t key = 0; key < RIG_KEYS; key++)
            if (is_member(r, &r->nodes[i])) call(r, i, key, true);
    for (uint32_t i = 0; i < 4000; i++, r->step++) {
        change_members(r);
        while (r->n_wire > 0)
            deliver(r, 0, false);
        for (uint32_t k = 0; k < RIG_MEMBERS; k++)
            flush(r, &r->nodes[k]);
        r->time.ns += 5 * NS_PER_MS;
        go_on_all(r);
        uint32_t waiting = 0;
        for (uint32_t k = 0; k < r->n_calls; k++)
            waiting += r->calls[k].state <= CALL_WAITS;
        if (waiting == 0) return NULL;
    }
    return "a call has no end";
}

static struct rig *rig_new(uint64_t seed, enum paxos_rule without, bool tells)
{
    struct rig *r = calloc(1, sizeof *r);

    r->mem = mem_for_test();
    r->prng = prng_seed(seed);
    r->without = without;
    r->tells = tells;
    r->has_turns = !tells && seed % 2 == 0;
    r->time.ns = NS_PER_SEC;
    r->epoch = r->step = 1;
    for (uint32_t i = 0; i < RIG_MEMBERS; i++)
        r->now[i].v = i + 1;
    /* The fourth member either joins the other three or replaces the first. */
    const uint32_t gone = tells ? 1 : below(r, 2);
    for (uint32_t i = gone; i < RIG_MEMBERS; i++)
        r->later[r->n_later++] = r->now[i];
    for (uint32_t i = 0; i < 3; i++)
        r->nodes[i].epoch = 1;
    for (uint32_t i = 0; i < RIG_MEMBERS; i++) {
        r->nodes[i].rig = r;
        r->nodes[i].id.v = i + 1;
        r->nodes[i].log = calloc(RIG_LOG_MAX, sizeof(struct entry));
        begin(r, &r->nodes[i]);
    }
    return r;
}

static const char *rig_end(struct rig *r)
{
    const char *problem = heal(r);

    if (problem == NULL) problem = wrong(r);
    for (uint32_t i = 0; i < RIG_MEMBERS; i++) {
        paxos_free(r->nodes[i].core);
        free(r->nodes[i].log);
    }
    while (r->n_wire > 0)
        free(r->wire[--r->n_wire].at);
    check(r->mem.used == 0);
    free(r);
    return problem;
}

const char *rig_play(uint64_t seed, enum paxos_rule without)
{
    struct rig *r = rig_new(seed, without, false);

    for (; r->step < 1500; r->step++)
        problem(r);
    return rig_end(r);
}

/* ---- scripted schedules ---- */

/* Delivers or drops the queued messages from `from` to `to`, in order. `how` is one of
 * the operators >, =, ] and / that rig.h describes. */
static void post(struct rig *r, uint32_t from, uint32_t to, char how)
{
    uint32_t left = 0, last = 0;
    struct packet wire[RIG_WIRE_MAX];
    const uint32_t n = r->n_wire;

    memcpy(wire, r->wire, n * sizeof *wire);
    r->n_wire = 0;
    for (uint32_t i = 0; i < n; i++)
        if (wire[i].from == from && wire[i].to == to) last = i;
    for (uint32_t i = 0; i < n; i++) {
        const struct packet *p = &wire[i];
        const bool meant = p->from == from && p->to == to && (how != ']' || i == last);
        const bool stays = !meant || how == '=';
        if (meant && how != '/')
            check(paxos_receive(r->nodes[to].core, r->nodes[from].id, (struct bytes){p->at, p->len},
                                NULL, r->time));
        if (stays)
            wire[left++] = *p;
        else
            free(p->at);
    }
    memcpy(r->wire, wire, left * sizeof *wire);
    r->n_wire = left;
    if (how != '/') flush(r, &r->nodes[to]);
}

static void tell_one(struct rig *r, uint32_t who, char what, uint32_t whom)
{
    struct node *n = &r->nodes[who];

    switch (what) {
    case 'a': call(r, who, 1, false); break;
    case 'r': call(r, who, 1, true); break;
    case 'x': call(r, who, 0, false); break;
    case 'd':
        call(r, who, 0, false);
        r->calls[r->n_calls - 1].deletes = true;
        break;
    case 'q': call(r, who, 0, true); break;
    case 's': sweep(r, who); break;
    case 't': check(!paxos_try_acquire(n->core, 0, r->time)); break;
    case 'w': r->time.ns += 20 * NS_PER_MS; break;
    case 'T': r->has_turns = true; break;
    case 'k': r->must_be_kept = true; break;
    case '.': r->must_be_definite = true; break;
    case 'f': flush(r, n); break;
    case '!': restart(r, n); break;
    case '2':
    case '3':
        if (r->epoch == 1) r->epoch = 2;
        check((uint32_t)(what - '0') == r->epoch);
        learn(r, n, r->epoch);
        break;
    default: post(r, who, whom, what);
    }
}

const char *rig_tell(const char *story, enum paxos_rule without)
{
    struct rig *r = rig_new(1, without, true);

    for (const char *at = story; *at != 0; at += *at == ' ') {
        const uint32_t who = (uint32_t)(*at++ - 'A');
        const char what = *at++;
        const bool pair = *at >= 'A' && *at <= 'D';
        tell_one(r, who, what, pair ? (uint32_t)(*at++ - 'A') : 0);
        go_on_all(r);
        r->step++;
    }
    return rig_end(r);
}
