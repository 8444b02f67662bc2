/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the random commands of the simulated clients (client.h) on string keys and
 * counters. The requests and replies are recorded per key, for the linearizability
 * check. */
#include "sim/checkers/reshard_check.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/client_state.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"

/* ---- objects ---- */

static struct object *object_new(struct clients *cs, struct prng *p, enum object_kind kind)
{
    struct world *w = cs->world;
    struct object *o = mem_alloc_zeroed(&w->mem, sizeof *o);
    char space[24];

    o->own_space = (w->plan->traits & PLAN_KEYSPACES) != 0 && kind != OBJECT_BANK;
    o->n_space = (uint32_t)(o->own_space ? snprintf(space, sizeof space, "x%u:", cs->n_objects) - 1
                                         : snprintf(space, sizeof space, "%s",
                                                    cs->keyspaces[prng_below(p, cs->n_keyspaces)]));
    static const char letters[] = {
        [OBJECT_REGISTER] = 'r', [OBJECT_COUNTER] = 'c', [OBJECT_BANK] = 'b'};

    o->kind = kind;
    o->usable = kind != OBJECT_BANK;
    const bool apart = (w->plan->traits & PLAN_CROSS_SHARD) != 0;
    const int len = snprintf(o->key, sizeof o->key,
                             kind == OBJECT_BANK && !apart ? "%s{%c%u}" : "%s%c%u", space,
                             letters[kind], cs->n_objects);
    check(len > 0 && (size_t)len < sizeof o->key);
    if (cs->n_objects == cs->objects_cap) {
        const uint32_t cap = cs->objects_cap > 0 ? cs->objects_cap * 2 : 64;
        cs->objects = mem_resize(&w->mem, cs->objects, cs->objects_cap * sizeof(struct object *),
                                 cap * sizeof(struct object *));
        cs->objects_cap = cap;
    }
    cs->objects[cs->n_objects++] = o;
    return o;
}

static enum object_kind kind_of_place(const struct clients *cs, uint32_t place)
{
    const bool banks = (cs->world->plan->traits & PLAN_TRANSACTIONS) != 0;

    if (banks && place < 2) return OBJECT_BANK;
    if ((cs->world->plan->traits & PLAN_LOSSY) != 0) return OBJECT_REGISTER;
    return place == OBJECTS_ACTIVE - 1 ? OBJECT_COUNTER : OBJECT_REGISTER;
}

static struct object *object_for(struct clients *cs, struct prng *p)
{
    const uint32_t place = (uint32_t)prng_below(p, OBJECTS_ACTIVE);
    struct object *o = cs->active[place];

    if (o == NULL || o->n_ops >= OPS_PER_OBJECT)
        cs->active[place] = o = object_new(cs, p, kind_of_place(cs, place));
    return o;
}

uint32_t client_op_add(struct clients *cs, struct object *o, const struct linear_op *op)
{
    struct mem *mem = &cs->world->mem;

    if (o->n_ops == o->cap) {
        const uint32_t cap = o->cap > 0 ? o->cap * 2 : 16;
        o->ops = mem_resize(mem, o->ops, o->cap * sizeof *o->ops, cap * sizeof *o->ops);
        o->states = mem_resize(mem, o->states, o->cap * sizeof *o->states, cap * sizeof *o->states);
        o->cap = cap;
    }
    o->ops[o->n_ops] = *op;
    o->ops[o->n_ops].call = cs->world->time.now_ns;
    o->ops[o->n_ops].asked = o->n_ops + 1;
    o->states[o->n_ops] = OP_OPEN;
    return o->n_ops++;
}

/* ---- requests ---- */

/* Returns the id that stands for the value `b` in recorded operations. Equal values get
 * equal ids. For a large value, only the length and a hash are stored. */
static uint32_t value_of(struct clients *cs, struct bytes b)
{
    char text[64];

    if (b.len <= LARGE_BYTES) return linear_value(&cs->values, b);
    snprintf(text, sizeof text, "%zu bytes, %016" PRIx64, b.len, hash64(b));
    return linear_value(&cs->values, bytes_of_str(text));
}

static void draw_value(struct client *c, struct buf *out)
{
    enum { LETTERS = 26 };
    const uint32_t traits = c->all->world->plan->traits;

    buf_putf(out, "%c%" PRIu64 ".", 'A' + (int)c->index, ++c->serial);
    if ((traits & (PLAN_LARGE | PLAN_MIDDLING)) == 0 || prng_chance(&c->prng, 300)) return;
    size_t len = (size_t)prng_range(&c->prng, 60000, 160000);
    if ((traits & PLAN_LARGE) != 0)
        len = (size_t)prng_range(&c->prng, 1000, prng_chance(&c->prng, 150) ? 2500000 : 300000);
    uint8_t *at = buf_extend(out, len);
    for (size_t i = 0; i < LETTERS; i++)
        at[i] = (uint8_t)('a' + (i * 7 + c->serial) % LETTERS);
    for (size_t done = LETTERS; done < len; done *= 2)
        memcpy(at + done, at, done < len - done ? done : len - done);
}

struct linear_op client_op_of(const struct client *c, enum linear_kind kind)
{
    return (struct linear_op){
        .kind = kind, .client = c->index, .conn = (uint64_t)(c->index + 1) << 32 | c->conns};
}

void client_ask_read(struct client *c, struct object *o)
{
    const struct linear_op op = client_op_of(c, LINEAR_READ);

    if (o->kind == OBJECT_BANK) {
        client_put_argc(&c->out, 1 + LINEAR_ACCOUNTS);
        client_put_str(&c->out, "MGET");
        for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++)
            client_put_account(&c->out, o, i);
    } else {
        client_put_argc(&c->out, 2);
        client_put_str(&c->out, "GET");
        client_put_str(&c->out, o->key);
    }
    client_expect(c, PENDING_SINGLE, o, client_op_add(c->all, o, &op), 1);
}

static void ask_set(struct client *c, struct object *o, struct linear_op op,
                    const struct buf *value)
{
    struct clients *cs = c->all;
    const bool deadlines = (cs->world->plan->traits & PLAN_DEADLINES) != 0;
    char ms[24];

    const uint32_t written = value_of(cs, buf_bytes(value));
    op.a = written;
    op.lapses = deadlines && prng_chance(&c->prng, 400);
    const uint32_t extra = op.lapses ? 2 : 0;
    if (op.kind == LINEAR_WRITE_EQUAL) {
        /* SET IFEQ needs the key's current value. Guess that value by picking a recent
         * write to the key. */
        uint32_t guess = written;
        for (uint32_t i = o->n_ops; i-- > 0 && guess == written;)
            if (o->ops[i].kind == LINEAR_WRITE && prng_chance(&c->prng, 600)) guess = o->ops[i].a;
        op.a = guess;
        op.b = written;
    }
    const uint32_t condition = op.kind == LINEAR_WRITE_EQUAL ? 2
                               : op.kind == LINEAR_WRITE_NEW ? 1
                                                             : 0;
    client_put_argc(&c->out, 3 + extra + condition);
    client_put_str(&c->out, "SET");
    client_put_str(&c->out, o->key);
    client_put_arg(&c->out, buf_bytes(value));
    if (op.kind == LINEAR_WRITE_NEW) client_put_str(&c->out, "NX");
    if (op.kind == LINEAR_WRITE_EQUAL) {
        client_put_str(&c->out, "IFEQ");
        client_put_arg(&c->out, linear_value_bytes(&cs->values, op.a));
    }
    if (op.lapses) {
        snprintf(ms, sizeof ms, "%" PRIu64, prng_range(&c->prng, 50, 3000));
        client_put_str(&c->out, "PX");
        client_put_str(&c->out, ms);
    }
    client_expect(c, PENDING_SINGLE, o, client_op_add(cs, o, &op), 1);
}

/* Queues the command `name key [argument]`, and records the operation. */
static void ask_plain(struct client *c, struct object *o, const struct linear_op *op,
                      const char *name, const struct bytes *argument)
{
    client_put_argc(&c->out, argument != NULL ? 3 : 2);
    client_put_str(&c->out, name);
    client_put_str(&c->out, o->key);
    if (argument != NULL) client_put_arg(&c->out, *argument);
    client_expect(c, PENDING_SINGLE, o, client_op_add(c->all, o, op), 1);
}

static void ask_register(struct client *c, struct object *o)
{
    const bool large = (c->all->world->plan->traits & (PLAN_LARGE | PLAN_MIDDLING)) != 0;
    const bool absent_often = (c->all->world->plan->traits & PLAN_KEYSPACES) != 0 &&
                              prng_chance(&c->prng, 200);
    /* `what` selects the command below, and 90 selects DEL. Tests of KEYSPACE CREATE need
     * extra deletes, because that command succeeds only while the key is absent. */
    const uint64_t what = absent_often ? 90 : prng_below(&c->prng, 100);
    const struct bytes long_time = BYTES_OF("1000000");
    struct buf value = buf_new(&c->all->world->mem);

    draw_value(c, &value);
    const struct bytes v = buf_bytes(&value);
    struct linear_op op = {0};
    if (what < 40) {
        client_ask_read(c, o);
    } else if (what < 63 || large || clients_are_lossy(c->all)) {
        ask_set(c, o, client_op_of(c, LINEAR_WRITE), &value);
    } else if (what < 69) {
        ask_set(c, o, client_op_of(c, LINEAR_WRITE_NEW), &value);
    } else if (what < 77) {
        ask_set(c, o, client_op_of(c, LINEAR_WRITE_EQUAL), &value);
    } else if (what < 84) {
        op = client_op_of(c, LINEAR_SWAP);
        op.a = value_of(c->all, v);
        ask_plain(c, o, &op, "GETSET", &v);
    } else if (what < 90) {
        op = client_op_of(c, LINEAR_APPEND);
        op.a = value_of(c->all, v);
        ask_plain(c, o, &op, "APPEND", &v);
    } else if (what < 97) {
        op = client_op_of(c, LINEAR_REMOVE);
        ask_plain(c, o, &op, "DEL", NULL);
    } else {
        op = client_op_of(c, LINEAR_TOUCH);
        ask_plain(c, o, &op, "EXPIRE", &long_time);
    }
    buf_free(&value);
}

static void ask_counter(struct client *c, struct object *o)
{
    const uint64_t what = prng_below(&c->prng, 100);
    struct linear_op op = client_op_of(c, LINEAR_ADD);

    if (what < 30) {
        client_ask_read(c, o);
    } else if (what < 60) {
        op.n = 1;
        ask_plain(c, o, &op, "INCR", NULL);
    } else if (what < 95) {
        char text[I64_TEXT_MAX];
        op.n = (int64_t)prng_below(&c->prng, 100) - 30;
        const size_t len = format_i64(text, op.n);
        const struct bytes n = {(const uint8_t *)text, len};
        ask_plain(c, o, &op, "INCRBY", &n);
    } else {
        op.kind = LINEAR_REMOVE;
        ask_plain(c, o, &op, "DEL", NULL);
    }
}

static void ask_of(struct client *c, struct object *o)
{
    switch (o->kind) {
    case OBJECT_REGISTER: ask_register(c, o); break;
    case OBJECT_COUNTER: ask_counter(c, o); break;
    case OBJECT_BANK: client_ask_bank(c, o); break;
    }
}

/* Returns whether the client should send WAIT 2 now. Clients do so only in a cluster of
 * three machines. There, WAIT 2 confirms the write on both followers, so every majority
 * has the write. */
static bool asks_for_copies(struct client *c)
{
    return clients_are_lossy(c->all) && c->all->world->plan->machines == 3 && c->wrote != NULL &&
           prng_chance(&c->prng, 120);
}

void client_ask(struct client *c)
{
    if (asks_for_copies(c)) {
        client_put_words(&c->out, "WAIT 2 300");
        client_expect(c, PENDING_WAIT, NULL, 0, 1);
        return;
    }
    ask_of(c, object_for(c->all, &c->prng));
}

void client_ask_pipeline(struct client *c)
{
    struct object *o = object_for(c->all, &c->prng);

    for (uint64_t n = prng_range(&c->prng, 2, 6);
         n > 0 && c->n_pending < PENDING_MAX - 2 && !c->alone; n--)
        ask_of(c, o);
}

/* ---- replies ---- */

bool client_text_begins(struct bytes b, const char *word)
{
    const size_t len = strlen(word);

    return b.len >= len && memcmp(b.at, word, len) == 0;
}

enum op_state client_state_of_error(struct clients *cs, struct bytes text)
{
    static const char *const no[] = {"NOLEADER ", "NOQUORUM ",  "FULL ",     "READONLY ", "STALE ",
                                     "LOADING ",  "EXECABORT ", "TRYAGAIN ", "TXNABORT "};

    snprintf(cs->last_refusal, sizeof cs->last_refusal, "%.*s",
             (int)(text.len < 110 ? text.len : 110), (const char *)text.at);
    reshard_check_error(cs->world, text);
    if (client_text_begins(text, "UNCERTAIN ")) return OP_UNKNOWN;
    if (client_text_begins(text, "STALE ")) cs->world->report.marks[MARK_stale]++;
    if (client_text_begins(text, "CORRUPT ") && flipped_byte_is_planned(cs->world->plan))
        return OP_DROPPED;
    for (uint32_t i = 0; i < sizeof no / sizeof no[0]; i++)
        if (client_text_begins(text, no[i])) return OP_DROPPED;
    world_fail(cs->world, "a client received an unexpected error: %.*s",
               (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
}

void client_op_end(struct clients *cs, struct object *o, uint32_t op, enum op_state state)
{
    struct world *w = cs->world;
    static const enum mark marks[] = {
        [OP_TOLD] = MARK_answered, [OP_UNKNOWN] = MARK_unknown, [OP_DROPPED] = MARK_refused};

    check(o->states[op] == OP_OPEN);
    o->states[op] = state;
    o->ops[op].unknown = state == OP_UNKNOWN;
    o->ops[op].done = w->time.now_ns;
    w->report.marks[marks[state]]++;
    if (cs->finishing && o->ops[op].kind == LINEAR_READ) {
        o->read_finally = o->read_finally || state == OP_TOLD;
        o->read_asked = o->read_finally;
    }
}

_Noreturn void client_fail_on_reply(struct clients *cs, const struct object *o,
                                    const struct parsed_part *p)
{
    world_fail(cs->world, "%s: unexpected reply of type %c: %.*s", o->key, p->type,
               (int)(p->b.len < 100 ? p->b.len : 100), (const char *)p->b.at);
}

uint32_t client_value_of_part(struct clients *cs, const struct object *o,
                              const struct parsed_part *p)
{
    if (p->type == '_') return 0;
    if (p->type != '$') client_fail_on_reply(cs, o, p);
    return value_of(cs, p->b);
}

static void take_told(struct clients *cs, struct object *o, struct linear_op *op,
                      const struct parsed_reply *a)
{
    const struct parsed_part *p = &a->parts[0];
    const bool number = p->type == ':';

    switch (op->kind) {
    case LINEAR_READ:
        if (o->kind == OBJECT_BANK) {
            if (p->type != '*' || a->n != 1 + LINEAR_ACCOUNTS) client_fail_on_reply(cs, o, p);
            op->out = client_bank_from_reply(cs, o, p + 1);
            return;
        }
        op->out = client_value_of_part(cs, o, p);
        if (op->out == 0) cs->world->report.marks[MARK_lapsed]++;
        return;
    case LINEAR_SWAP: op->out = client_value_of_part(cs, o, p); return;
    case LINEAR_WRITE:
        if (p->type != '+') client_fail_on_reply(cs, o, p);
        o->usable = true;
        return;
    case LINEAR_WRITE_NEW:
    case LINEAR_WRITE_EQUAL:
        if (p->type != '+' && p->type != '_') client_fail_on_reply(cs, o, p);
        op->yes = p->type == '+';
        return;
    case LINEAR_APPEND:
    case LINEAR_ADD:
        if (!number) client_fail_on_reply(cs, o, p);
        op->number = p->n;
        return;
    case LINEAR_REMOVE:
    case LINEAR_TOUCH:
        if (!number) client_fail_on_reply(cs, o, p);
        op->yes = p->n == 1;
        return;
    case LINEAR_WRITE_WATCHED:
    case LINEAR_TRANSFER: check(false); return;
    }
}

void client_log_reply(const struct client *c, const struct pending *p, const struct parsed_reply *a)
{
    struct world *w = c->all->world;
    const struct bytes b = a->parts[0].b;

    world_log(w, "     client %u, key %s, operation %u sent at %.3f ms: s%u replies %c%.*s",
              c->index, p->object->key, p->op, (double)p->asked_ns / 1e6, c->target + 1,
              a->parts[0].type, (int)(b.len < 60 ? b.len : 60), (const char *)b.at);
}

void client_end_single(struct client *c, const struct pending *p, const struct parsed_reply *a)
{
    struct clients *cs = c->all;

    client_log_reply(c, p, a);

    if (a->parts[0].type == '-') {
        client_op_end(cs, p->object, p->op, client_state_of_error(cs, a->parts[0].b));
        return;
    }
    take_told(cs, p->object, &p->object->ops[p->op], a);
    client_op_end(cs, p->object, p->op, OP_TOLD);
    if (p->object->ops[p->op].kind != LINEAR_WRITE) return;
    c->wrote = p->object;
    c->wrote_op = p->op;
}

void client_end_wait(struct client *c, const struct parsed_part *answer)
{
    struct clients *cs = c->all;

    if (answer->type == ':' && answer->n >= 2 && c->wrote != NULL) {
        c->wrote->ops[c->wrote_op].held = true;
        cs->world->report.marks[MARK_held]++;
    } else if (answer->type == '-' && client_text_begins(answer->b, "LOST ")) {
        cs->world->report.marks[MARK_wait_lost]++;
    } else if (answer->type == '-' && client_text_begins(answer->b, "UNCERTAIN ")) {
        world_fail(cs->world, "WAIT replied UNCERTAIN instead of asking the new leader");
    } else if (answer->type == '-') {
        (void)client_state_of_error(cs, answer->b);
    }
}
