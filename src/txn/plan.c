/* SPDX-License-Identifier: Apache-2.0 */
#include "txn/plan.h"

#include "base/hash.h"
#include "data/database.h"
#include "route/route.h"
#include "txn/move.h"

/* How a command's replies become one. */
enum joining {
    JOIN_NOT = 0,
    JOIN_ONE, /* there is just one */
    JOIN_OK,
    JOIN_SUM,
    JOIN_LIST, /* arrays of one element each */
    JOIN_TOLD, /* the plan has it */
};

struct plan *plan_new(struct server *s, const struct asker *c, bool exec)
{
    struct plan *p = mem_zero(s->mem, sizeof *p);
    const struct bytes once = asker_once(c);

    p->server = s;
    p->resp = c->resp;
    p->exec = exec;
    p->database = c->database;
    p->watches = buf_new(s->mem);
    p->watched_in = buf_new(s->mem);
    p->commands = buf_new(s->mem);
    p->once = buf_new(s->mem);
    p->joins = buf_new(s->mem);
    p->rests = buf_new(s->mem);
    buf_put(&p->once, once.at, once.len);
    return p;
}

static void unmake(struct plan *p)
{
    for (uint32_t i = 0; i < p->n_parts; i++) {
        buf_free(&p->parts[i].watches);
        buf_free(&p->parts[i].commands);
        buf_free(&p->parts[i].keys);
    }
    buf_free(&p->joins);
    buf_free(&p->rests);
    p->n_parts = 0;
    p->writes = p->locks = p->unknown = false;
}

void plan_free(struct plan *p)
{
    unmake(p);
    buf_free(&p->watches);
    buf_free(&p->watched_in);
    buf_free(&p->commands);
    buf_free(&p->once);
    mem_free(p->server->mem, p, sizeof *p);
}

/* ---- which shard ---- */

/* NULL: the plan has failed. */
static struct plan_part *part_of(struct plan *p, struct bytes key)
{
    const struct meta_shard *shard = meta_route(&p->server->meta, p->database, key);
    uint32_t i = 0;

    if (shard == NULL) p->failure = OUTCOME_NOLEADER; /* the meta view is not here yet */
    if (key.len > KEY_MAX) p->failure = OUTCOME_KEY_LONG;
    if (p->failure != OUTCOME_NONE) return NULL;
    while (i < p->n_parts && p->parts[i].group.v != shard->group.v)
        i++;
    if (i < p->n_parts) return &p->parts[i];
    if (i == TXN_GROUPS_MAX) {
        p->failure = OUTCOME_TXN_SHARDS;
        return NULL;
    }
    p->parts[p->n_parts++] = (struct plan_part){
        .group = shard->group,
        .database = p->database,
        .watches = buf_new(p->server->mem),
        .commands = buf_new(p->server->mem),
        .keys = buf_new(p->server->mem),
    };
    return &p->parts[i];
}

/* ---- commands ---- */

static void put_command(struct plan *p, struct plan_part *part, const struct command *c,
                        const struct bytes *args, uint32_t n_args)
{
    uint32_t at = 0;

    if (part == NULL) return;
    forward_put_command(&part->commands, args, n_args);
    part->n_commands++;
    buf_put_u8(&p->joins, (uint8_t)(part - p->parts));
    /* A script that only reads may come upon other keys, which only a shard that prepares it refuses. */
    p->writes |= (c->flags & CF_WRITE) != 0 || command_reaches_keys(c);
    p->locks |= (c->flags & CF_LOCK) != 0 && c->id != COMMAND_FENCE;
    while (!p->writes && (at = command_next_key(c, at, args, n_args)) != 0) {
        const struct forward_watch key = {.key = args[at]};
        forward_put_watch(&part->keys, &key);
        part->n_keys++;
    }
}

static void put_join(struct plan *p, enum joining how, uint32_t n)
{
    buf_put_u8(&p->joins, (uint8_t)how);
    buf_put_u32(&p->joins, n);
}

void plan_put(struct plan *p, enum command_id id, const struct bytes *args,
              uint32_t n_args)
{
    put_command(p, part_of(p, args[1]), command_row(id), args, n_args);
}

struct bytes plan_ask(struct plan *p, enum command_id id, struct bytes key,
                      struct bytes first)
{
    const struct command *c = command_row(id);
    const struct bytes name = {(const uint8_t *)c->name, strlen(c->name)};
    struct plan_part *part = part_of(p, key);
    struct bytes reply;
    uint8_t old_part;
    uint32_t old_number;

    if (!get_u8(&p->learned, &old_part) || !get_u32(&p->learned, &old_number) ||
        !get_blob(&p->learned, &reply))
        reply = first;
    if (part == NULL) return reply;
    buf_put_u8(&p->rests, (uint8_t)(part - p->parts));
    buf_put_u32(&p->rests, part->n_commands);
    buf_put_blob(&p->rests, reply);
    part->unknown |= reply.len == 0;
    p->unknown |= reply.len == 0;
    put_command(p, part, c, (struct bytes[]){name, key}, 2);
    return reply;
}

size_t plan_tell_begin(struct plan *p)
{
    put_join(p, JOIN_TOLD, 0);
    return p->joins.len;
}

void plan_tell_end(struct plan *p, size_t begun, struct bytes reply)
{
    store_u32le(p->joins.at + begun - sizeof(uint32_t), (uint32_t)(p->joins.len - begun));
    buf_put_blob(&p->joins, reply);
}

/* It reads its first key: a transaction has a shard. */
void plan_refuse(struct plan *p, const struct command *c, const struct bytes *args,
                 enum outcome why)
{
    struct buf reply = buf_new(p->server->mem);
    const size_t begun = plan_tell_begin(p);

    reply_errorf(&(struct reply){&reply, p->resp}, outcome_row(why)->text, c->name);
    plan_put(p, COMMAND_EXISTS, (struct bytes[]){BYTES_OF("EXISTS"), args[1]}, 2);
    plan_tell_end(p, begun, buf_bytes(&reply));
    buf_free(&reply);
}

/* NOT: key by key it would not be the same. */
static enum joining join_of(const struct command *c)
{
    switch ((int)c->id) {
    case COMMAND_MGET: return JOIN_LIST;
    case COMMAND_MSET: return JOIN_OK;
    case COMMAND_DEL:
    case COMMAND_UNLINK:
    case COMMAND_EXISTS:
    case COMMAND_TOUCH: return JOIN_SUM;
    }
    return JOIN_NOT;
}

bool plan_splits(const struct command *c)
{
    return join_of(c) != JOIN_NOT || move_is(c);
}

static void key_by_key(struct plan *p, const struct command *c, const struct bytes *args,
                       uint32_t n_args)
{
    const uint32_t step = (uint8_t)c->step;

    put_join(p, join_of(c), (n_args - 1) / step);
    for (uint32_t at = 1; at + step <= n_args; at += step) {
        struct bytes one[3] = {args[0], args[at], args[at + step - 1]};
        put_command(p, part_of(p, args[at]), c, one, 1 + step);
    }
}

/* One without keys goes with any other. */
static struct plan_part *part_of_all(struct plan *p, const struct command *c,
                                     const struct bytes *args, uint32_t n_args)
{
    const uint32_t at = command_next_key(c, 0, args, n_args);

    if (at == 0 && p->n_parts > 0) return &p->parts[0];
    return part_of(p, at == 0 ? BYTES_OF("") : args[at]);
}

static void plan_command(struct plan *p, const struct command *c,
                         const struct bytes *args, uint32_t n_args)
{
    struct slot *slot;
    const struct meta_keyspace *keyspace;
    enum outcome o;

    if (c->id == COMMAND_SELECT && database_read(args[1], &p->database) == OUTCOME_NONE) {
        plan_tell_end(p, plan_tell_begin(p), BYTES_OF("+OK\r\n"));
    } else if (request_route(p->server, p->database, c, args, n_args, &slot, &keyspace,
                             &o)) {
        put_join(p, JOIN_ONE, 1);
        put_command(p, part_of_all(p, c, args, n_args), c, args, n_args);
    } else if (o != OUTCOME_CROSSSLOT || !plan_splits(c)) {
        p->failure = o;
    } else if ((n_args - 1) % (uint8_t)c->step != 0) {
        plan_refuse(p, c, args, OUTCOME_ARITY);
    } else if (move_is(c)) {
        move_plan(p, c, args, n_args);
    } else {
        key_by_key(p, c, args, n_args);
    }
}

enum outcome plan_watch(struct plan *p, const struct forward_watch *watch)
{
    struct plan_part *part = part_of(p, watch->key);

    if (part == NULL) return p->failure;
    forward_put_watch(&part->watches, watch);
    part->n_watches++;
    return OUTCOME_NONE;
}

/* Tells what forbids it, and where its client has been.  EXEC has ended the client's watches, but in their
 * shards it is still in a session (asker_in_session()). */
static enum outcome look_over(struct plan *p, const struct asker *c)
{
    const struct meta *m = &p->server->meta;

    if (p->failure != OUTCOME_NONE) return p->failure;
    if (p->locks) return OUTCOME_TXN_LOCK;
    for (uint32_t i = 0; i < p->n_parts; i++) {
        struct plan_part *part = &p->parts[i];
        if (meta_has_sites(m, meta_shard(m, part->group))) return OUTCOME_TXN_MODE;
        if (part->n_commands >= FORWARD_COMMANDS_MAX) return OUTCOME_TXN_LONG;
        part->position = part->n_watches > 0 ? asker_position(c, part->group)
                                             : asker_must_see(c, part->group);
    }
    return OUTCOME_NONE;
}

enum outcome plan_make(struct plan *p, const struct asker *c)
{
    struct forward f = {.watches = cursor_of(buf_bytes(&p->watches)),
                        .commands = cursor_of(buf_bytes(&p->commands))};
    struct buf learned = p->rests;

    p->rests = buf_new(p->server->mem);
    p->learned = cursor_of(buf_bytes(&learned));
    unmake(p);
    for (uint32_t i = 0; p->failure == OUTCOME_NONE && i < p->n_watches; i++) {
        struct forward_watch w;
        forward_next_watch(&f, &w);
        p->database = p->watched_in.at[i];
        p->failure = plan_watch(p, &w);
    }
    p->database = c->database;
    for (uint32_t i = 0; p->failure == OUTCOME_NONE && i < p->n_commands; i++) {
        const uint32_t n = forward_peek_args(&f);
        struct bytes *args = mem_alloc(p->server->mem, n * sizeof *args);
        const struct command *container;
        forward_next_command(&f, args);
        plan_command(p, command_find(args, n, &container), args, n);
        mem_free(p->server->mem, args, n * sizeof *args);
    }
    buf_free(&learned);
    p->made = p->server->meta.version;
    return look_over(p, c);
}

uint64_t plan_hash(const struct plan *p)
{
    const uint64_t how = (uint64_t)p->resp << 1 | p->exec;

    return p->once.len == 0 ? 0 : hash64_seed(buf_bytes(&p->commands), how);
}

/* ---- replies that it rests on ---- */

void plan_expects(const struct plan *p, uint32_t part, struct buf *out)
{
    struct cursor rests = cursor_of(buf_bytes(&p->rests));
    uint8_t whose;
    uint32_t number;
    struct bytes reply;

    while (get_u8(&rests, &whose) && get_u32(&rests, &number) &&
           get_blob(&rests, &reply)) {
        if (whose != part) continue;
        buf_put_u32(out, number);
        buf_put_blob(out, reply);
    }
}

bool plan_learn(struct plan *p, uint32_t part, struct bytes replies)
{
    struct cursor rests = cursor_of(buf_bytes(&p->rests)), in = cursor_of(replies);
    struct buf learned = buf_new(p->server->mem);
    uint8_t whose;
    uint32_t number, next = 0;
    struct bytes reply, found = {NULL, 0};
    bool news = false;

    while (get_u8(&rests, &whose) && get_u32(&rests, &number) &&
           get_blob(&rests, &reply)) {
        while (whose == part && next <= number && reply_read_whole(&in, &found))
            next++;
        if (whose == part && next == number + 1) {
            news |= !bytes_equal(found, reply);
            reply = found;
        }
        buf_put_u8(&learned, whose);
        buf_put_u32(&learned, number);
        buf_put_blob(&learned, reply);
    }
    buf_free(&p->rests);
    p->rests = learned;
    return news;
}

/* ---- replies ---- */

/* An error among them is the answer to all: nothing else was to be done by then. */
static bool join_one(enum joining how, uint32_t n, struct cursor *joins,
                     struct cursor *replies, struct reply *out)
{
    const size_t start = out->out->len;
    int64_t sum = 0;
    struct bytes error = {NULL, 0}, told;

    if (how == JOIN_LIST) reply_array(out, n);
    for (uint32_t i = 0; i < n; i++) {
        uint8_t part;
        struct bytes one;
        int64_t count = 1;
        if (!get_u8(joins, &part) || !reply_read_whole(&replies[part], &one))
            return false;
        struct cursor in = cursor_of(one);
        if (how != JOIN_ONE && one.at[0] == '-')
            error = one;
        else if (how == JOIN_SUM && !reply_read_int(one, &count))
            return false;
        else if (how == JOIN_LIST && (!reply_read_head(&in, '*', &count) || count != 1))
            return false;
        sum += count;
        if (how == JOIN_ONE || how == JOIN_LIST)
            buf_put(out->out, in.at, cursor_left(&in));
    }
    if (how == JOIN_SUM) reply_int(out, sum);
    if (how == JOIN_OK) reply_ok(out);
    if (how == JOIN_TOLD) {
        if (!get_blob(joins, &told)) return false;
        buf_put(out->out, told.at, told.len);
    }
    if (error.len > 0) {
        out->out->len = start;
        buf_put(out->out, error.at, error.len);
    }
    return true;
}

bool plan_join(const struct plan *p, const struct bytes *replies, struct buf *out)
{
    struct cursor parts[TXN_GROUPS_MAX], joins = cursor_of(buf_bytes(&p->joins));
    struct reply reply = {out, p->resp};

    for (uint32_t i = 0; i < p->n_parts; i++)
        parts[i] = cursor_of(replies[i]);
    if (p->exec) reply_array(&reply, p->n_commands);
    for (uint32_t i = 0; i < p->n_commands; i++) {
        uint8_t how;
        uint32_t n;
        if (!get_u8(&joins, &how) || !get_u32(&joins, &n)) return false;
        if (!join_one((enum joining)how, n, &joins, parts, &reply)) return false;
    }
    return true;
}
