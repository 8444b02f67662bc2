/* SPDX-License-Identifier: Apache-2.0 */
/* Divides a client's commands into one part per shard, and joins the shards' replies.
 * plan.h explains how a plan depends on replies. */
#include "txn/plan.h"

#include "base/hash.h"
#include "data/keys/database.h"
#include "route/route.h"
#include "txn/compute.h"
#include "txn/move.h"
#include "txn/streams.h"
#include "txn/take.h"

/* Flag in the first byte of an expected reply in plan.rests. plan_require() sets the flag
 * for a command that must reply OK. */
enum { REST_REQUIRED = 0x80 };

/* How the shards' replies are joined into the reply to one client command. */
enum joining {
    JOIN_NOT = 0,
    JOIN_ONE, /* The command runs in one shard, whose reply is passed on unchanged. */
    JOIN_OK,
    JOIN_SUM,
    /* Each key's reply is a one-element array; concatenate them, as for MGET. */
    JOIN_LIST,
    /* The client gets the reply that the command's planning function (plan_fn) wrote. If
     * that function wrote none, the client gets the reply to the last of the single-shard
     * commands into which the client's command was split. */
    JOIN_TOLD,
    JOIN_STREAMS,
    /* The shards' replies are serialized values (TXDUMP). The coordinator runs the
     * command, such as SINTER, on those values. */
    JOIN_COMPUTED,
};

struct plan *plan_new(struct server *s, const struct client_ctx *c, bool exec)
{
    struct plan *p = mem_zero(s->mem, sizeof *p);
    const struct bytes dedup = client_ctx_dedup(c);

    p->server = s;
    p->resp = c->resp;
    p->exec = exec;
    p->database = c->database;
    p->watches = buf_new(s->mem);
    p->watched_in = buf_new(s->mem);
    p->commands = buf_new(s->mem);
    p->dedup = buf_new(s->mem);
    p->joins = buf_new(s->mem);
    p->rests = buf_new(s->mem);
    buf_put(&p->dedup, dedup.at, dedup.len);
    return p;
}

static void unmake(struct plan *p)
{
    for (uint32_t i = 0; i < p->n_parts; i++) {
        buf_free(&p->parts[i].watches);
        buf_free(&p->parts[i].commands);
        buf_free(&p->parts[i].keys);
        buf_free(&p->parts[i].origins);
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
    buf_free(&p->dedup);
    mem_free(p->server->mem, p, sizeof *p);
}

/* ---- routing ---- */

/* Returns the plan's list of commands for the key's shard (struct plan_part), and adds it
 * if necessary. Returns NULL if the plan has failed. */
static struct plan_part *part_of(struct plan *p, struct bytes key)
{
    const struct meta_shard *shard = meta_route(&p->server->meta, p->database, key);
    uint32_t i = 0;

    /* No shard is found for the key if this server has not received the cluster metadata
     * yet. */
    if (shard == NULL) p->failure = ERROR_NOLEADER;
    if (key.len > KEY_MAX) p->failure = ERROR_KEY_LONG;
    if (p->failure != ERROR_NONE) return NULL;
    while (i < p->n_parts && p->parts[i].group.v != shard->group.v)
        i++;
    if (i < p->n_parts) return &p->parts[i];
    if (i == TXN_GROUPS_MAX) {
        p->failure = ERROR_TXN_SHARDS;
        return NULL;
    }
    p->parts[p->n_parts++] = (struct plan_part){
        .group = shard->group,
        .database = p->database,
        .watches = buf_new(p->server->mem),
        .commands = buf_new(p->server->mem),
        .keys = buf_new(p->server->mem),
        .origins = buf_new(p->server->mem),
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
    buf_put_blob(&part->origins, bytes_of_str(c != p->origin ? p->origin->name : ""));
    buf_put_u8(&p->joins, (uint8_t)(part - p->parts));
    /* Treat a read-only script as a write, so that the transaction uses two-phase commit.
     * The script may access undeclared keys, and only a PREPARE detects and refuses
     * that. */
    p->writes |= (c->flags & CF_WRITE) != 0 || command_reaches_keys(c);
    /* Treat FENCE as a write, so that the transaction uses two-phase commit. FENCE can
     * make the whole transaction fail, and only the reply to a PREPARE can report
     * that. */
    p->writes |= c->id == COMMAND_FENCE;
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

/* Returns the plan's entry for the shard that executes a single-shard command. A command
 * without keys goes to the plan's first shard. */
static struct plan_part *part_of_all(struct plan *p, const struct command *c,
                                     const struct bytes *args, uint32_t n_args)
{
    const uint32_t at = command_next_key(c, 0, args, n_args);

    if (at == 0 && p->n_parts > 0) return &p->parts[0];
    return part_of(p, at == 0 ? BYTES_OF("") : args[at]);
}

static struct plan_part *put_args(struct plan *p, const struct bytes *args,
                                  uint32_t n_args)
{
    const struct command *container, *c = command_find(args, n_args, &container);
    struct plan_part *part = part_of_all(p, c, args, n_args);

    put_command(p, part, c, args, n_args);
    return part;
}

/* Records that the last command added to `part` must return `reply`. If the shard returns
 * anything else, the plan must be made again. An empty `reply` means that it is not known
 * yet. */
static void put_rest(struct plan *p, struct plan_part *part, uint8_t flags,
                     struct bytes reply)
{
    if (part == NULL) return;
    buf_put_u8(&p->rests, (uint8_t)(part - p->parts) | flags);
    buf_put_u32(&p->rests, part->n_commands - 1);
    buf_put_blob(&p->rests, reply);
    part->unknown |= reply.len == 0;
    p->unknown |= reply.len == 0;
}

void plan_put(struct plan *p, const struct bytes *args, uint32_t n_args)
{
    (void)put_args(p, args, n_args);
}

void plan_require(struct plan *p, const struct bytes *args, uint32_t n_args)
{
    put_rest(p, put_args(p, args, n_args), REST_REQUIRED, BYTES_OF("+OK\r\n"));
}

static struct bytes next_learned(struct plan *p, const char *first)
{
    struct bytes reply;
    uint8_t whose;
    uint32_t number;

    while (get_u8(&p->learned, &whose) && get_u32(&p->learned, &number) &&
           get_blob(&p->learned, &reply))
        if ((whose & REST_REQUIRED) == 0) return reply;
    return bytes_of_str(first);
}

struct bytes plan_ask(struct plan *p, const char *first, const struct bytes *args,
                      uint32_t n_args)
{
    const struct bytes reply = next_learned(p, first);

    put_rest(p, put_args(p, args, n_args), 0, reply);
    return reply;
}

bool plan_tells_error(struct reply *told, struct bytes reply)
{
    if (reply.len == 0 || reply.at[0] != '-') return false;
    buf_put(told->out, reply.at, reply.len);
    return true;
}

static void put_planned(struct plan *p, enum joining how, plan_fn *planner,
                        const struct plan_call *call)
{
    struct buf told = buf_new(p->server->mem);

    put_join(p, how, 0);
    const size_t begun = p->joins.len;
    planner(p, call, &(struct reply){&told, p->resp});
    store_u32le(p->joins.at + begun - sizeof(uint32_t), (uint32_t)(p->joins.len - begun));
    if (how == JOIN_TOLD) buf_put_blob(&p->joins, buf_bytes(&told));
    buf_free(&told);
}

static void plan_select(struct plan *p, const struct plan_call *call, struct reply *told)
{
    const enum error_code o = database_read(call->args[1], &p->database);

    if (o == ERROR_NONE)
        reply_ok(told);
    else
        reply_error(told, error_row(o)->text);
}

static void plan_odd(struct plan *p, const struct plan_call *call, struct reply *told)
{
    (void)p;
    reply_errorf(told, error_row(ERROR_ARITY)->text, call->command->name);
}

/* Returns how to join the replies if the command is split key by key, or JOIN_NOT if
 * splitting would change its meaning. */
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
    return join_of(c) != JOIN_NOT || move_is(c) || take_is(c) || streams_is(c) ||
           compute_is(c);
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

static void plan_command(struct plan *p, const struct plan_call *call)
{
    const struct command *c = call->command;
    struct group_state *gs;
    const struct meta_keyspace *keyspace;
    enum error_code o;

    p->origin = c;
    if (c->id == COMMAND_SELECT) {
        put_planned(p, JOIN_TOLD, plan_select, call);
    } else if (request_route(p->server, p->database, c, call->args, call->n_args, &gs,
                             &keyspace, &o)) {
        put_join(p, JOIN_ONE, 1);
        plan_put(p, call->args, call->n_args);
    } else if (o != ERROR_CROSSSLOT || !plan_splits(c)) {
        p->failure = o;
    } else if (c->step == 2 && call->n_args % 2 == 0) {
        put_planned(p, JOIN_TOLD, plan_odd, call);
    } else if (join_of(c) != JOIN_NOT) {
        key_by_key(p, c, call->args, call->n_args);
    } else if (move_is(c)) {
        put_planned(p, JOIN_TOLD, move_plan, call);
    } else if (take_is(c)) {
        put_planned(p, JOIN_TOLD, take_plan, call);
    } else if (streams_is(c)) {
        put_planned(p, JOIN_STREAMS, streams_plan, call);
    } else if (c->flags & CF_WRITE) {
        put_planned(p, JOIN_TOLD, compute_plan_store, call);
    } else {
        put_planned(p, JOIN_COMPUTED, compute_plan_read, call);
    }
}

/* Decodes the client's next command. The argument array is stored in `room`. */
static struct plan_call next_call(struct forward *f, struct buf *room)
{
    const uint32_t n = forward_peek_args(f);
    const struct command *container;

    room->len = 0;
    struct bytes *args = (void *)buf_extend(room, n * sizeof *args);
    forward_next_command(f, args);
    return (struct plan_call){command_find(args, n, &container), args, n};
}

enum error_code plan_watch(struct plan *p, const struct forward_watch *watch)
{
    struct plan_part *part = part_of(p, watch->key);

    if (part == NULL) return p->failure;
    forward_put_watch(&part->watches, watch);
    part->n_watches++;
    return ERROR_NONE;
}

/* Checks the plan's limits, and sets the log position that each shard must have reached
 * for this client. That is normally client_ctx_must_see(). A shard with watched keys must
 * have reached everything that the client has seen, but client_ctx_must_see() no longer
 * reports that, because EXEC has already cleared the client's watches. So
 * client_ctx_position() is used for such a shard. */
static enum error_code look_over(struct plan *p, const struct client_ctx *c)
{
    const struct meta *m = &p->server->meta;

    if (p->failure != ERROR_NONE) return p->failure;
    if (p->locks) return ERROR_TXN_LOCK;
    for (uint32_t i = 0; i < p->n_parts; i++) {
        struct plan_part *part = &p->parts[i];
        if (meta_has_sites(m, meta_shard(m, part->group))) {
            p->wrong_mode = part->group;
            return ERROR_TXN_MODE;
        }
        if (part->n_commands >= FORWARD_COMMANDS_MAX) return ERROR_TXN_LONG;
        part->position = part->n_watches > 0 ? client_ctx_position(c, part->group)
                                             : client_ctx_must_see(c, part->group);
    }
    return ERROR_NONE;
}

enum error_code plan_make(struct plan *p, const struct client_ctx *c)
{
    struct forward f = {.watches = cursor_of(buf_bytes(&p->watches)),
                        .commands = cursor_of(buf_bytes(&p->commands))};
    struct buf learned = p->rests, room = buf_new(p->server->mem);

    p->rests = buf_new(p->server->mem);
    p->learned = cursor_of(buf_bytes(&learned));
    unmake(p);
    for (uint32_t i = 0; p->failure == ERROR_NONE && i < p->n_watches; i++) {
        struct forward_watch w;
        forward_next_watch(&f, &w);
        p->database = p->watched_in.at[i];
        p->failure = plan_watch(p, &w);
    }
    p->database = c->database;
    for (uint32_t i = 0; p->failure == ERROR_NONE && i < p->n_commands; i++) {
        const struct plan_call call = next_call(&f, &room);
        plan_command(p, &call);
    }
    buf_free(&room);
    buf_free(&learned);
    p->made = p->server->meta.version;
    return look_over(p, c);
}

uint64_t plan_hash(const struct plan *p)
{
    const uint64_t how = (uint64_t)p->resp << 1 | p->exec;

    return p->dedup.len == 0 ? 0 : hash64_seed(buf_bytes(&p->commands), how);
}

/* ---- replies that the plan depends on ---- */

void plan_expects(const struct plan *p, uint32_t part, struct buf *out)
{
    struct cursor rests = cursor_of(buf_bytes(&p->rests));
    uint8_t whose;
    uint32_t number;
    struct bytes reply;

    while (get_u8(&rests, &whose) && get_u32(&rests, &number) &&
           get_blob(&rests, &reply)) {
        if ((whose & (REST_REQUIRED - 1u)) != part) continue;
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
        const bool own = (whose & (REST_REQUIRED - 1u)) == part;
        while (own && next <= number && reply_read_whole(&in, &found))
            next++;
        if (own && next == number + 1) {
            if ((whose & REST_REQUIRED) != 0 && found.at[0] == '-')
                p->failure = ERROR_TXN_TARGET;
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

/* ---- joining replies ---- */

/* Joins the replies of a command that was split key by key. If any reply is an error,
 * that error is the whole reply. */
static bool join_keys(enum joining how, const struct bytes *replies, uint32_t n,
                      struct reply *out)
{
    int64_t sum = 0;

    for (uint32_t i = 0; i < n; i++)
        if (plan_tells_error(out, replies[i])) return true;
    if (how == JOIN_LIST) reply_array(out, n);
    for (uint32_t i = 0; i < n; i++) {
        struct cursor in = cursor_of(replies[i]);
        int64_t count = 1;
        if (how == JOIN_SUM && !reply_read_int(replies[i], &count)) return false;
        if (how == JOIN_LIST && (!reply_read_head(&in, '*', &count) || count != 1))
            return false;
        sum += count;
        if (how == JOIN_ONE || how == JOIN_LIST)
            buf_put(out->out, in.at, cursor_left(&in));
    }
    if (how == JOIN_SUM) reply_int(out, sum);
    if (how == JOIN_OK) reply_ok(out);
    return true;
}

static bool join_one(const struct plan *p, const struct plan_call *call,
                     struct cursor *joins, struct cursor *parts, struct reply *out)
{
    struct bytes told = {NULL, 0};
    uint8_t how, part;
    uint32_t n;
    bool good = true;

    if (!get_u8(joins, &how) || !get_u32(joins, &n)) return false;
    struct bytes *replies = mem_zero(p->server->mem, n * sizeof *replies);
    for (uint32_t i = 0; good && i < n; i++)
        good = get_u8(joins, &part) && reply_read_whole(&parts[part], &replies[i]);
    if (good && how == JOIN_TOLD) {
        good = get_blob(joins, &told);
        if (told.len == 0 && n > 0) told = replies[n - 1];
        buf_put(out->out, told.at, told.len);
    } else if (good && how == JOIN_COMPUTED) {
        compute_reply(p, call, replies, out);
    } else if (good && how == JOIN_STREAMS) {
        streams_reply(replies, n, out);
    } else if (good) {
        good = join_keys((enum joining)how, replies, n, out);
    }
    mem_free(p->server->mem, replies, n * sizeof *replies);
    return good;
}

bool plan_join(const struct plan *p, const struct bytes *replies, struct buf *out)
{
    struct cursor parts[TXN_GROUPS_MAX], joins = cursor_of(buf_bytes(&p->joins));
    struct forward f = {.commands = cursor_of(buf_bytes(&p->commands))};
    struct buf room = buf_new(p->server->mem);
    struct reply reply = {out, p->resp};
    bool good = true;

    for (uint32_t i = 0; i < p->n_parts; i++)
        parts[i] = cursor_of(replies[i]);
    if (p->exec) reply_array(&reply, p->n_commands);
    for (uint32_t i = 0; good && i < p->n_commands; i++) {
        const struct plan_call call = next_call(&f, &room);
        good = join_one(p, &call, &joins, parts, &reply);
    }
    buf_free(&room);
    return good;
}
