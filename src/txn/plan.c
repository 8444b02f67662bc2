/* SPDX-License-Identifier: Apache-2.0 */
/* Divides a client's commands into one part per shard, and joins the shards' replies.
 * plan.h explains how a plan depends on replies. */
#include "txn/plan.h"

#include "base/hash.h"
#include "base/text.h"
#include "data/keys/database.h"
#include "data/rdb/txdump.h"
#include "route/authorize.h"
#include "route/route.h"
#include "txn/compute.h"
#include "txn/move.h"
#include "txn/streams.h"
#include "txn/take.h"

struct expected {     /* A reply that the plan expects from a shard. */
    uint32_t call;    /* The index of the client command that depends on the reply. */
    uint32_t number;  /* The index of the command in the shard's part. */
    uint32_t next;    /* The shard's next entry, as an index plus 1; or 0. */
    uint64_t hash;    /* Hash of the encoded command. */
    bool required;    /* The command must reply OK (plan_require()). */
    struct buf reply; /* Empty if the reply has not been fetched yet. */
};

static const struct plan_limits limits_3 = {
    .shards = TXN_LEVEL_3_GROUPS,
    .bytes = TXDUMP_LEVEL_3_BYTES,
    .moved = TXDUMP_LEVEL_3_BYTES,
    .combined = 100000,
    .moves_much = ERROR_TXN_LARGE,
    .writes_much = ERROR_TXN_LONG,
};
static const struct plan_limits limits_4 = {
    .shards = UINT32_MAX,
    .bytes = TXN_BYTES_MAX,
    .moved = PLAN_ELEMENTS_MAX,
    .combined = PLAN_ELEMENTS_MAX,
    .moves_much = ERROR_TXN_SIZE,
    .writes_much = ERROR_TXN_SIZE,
};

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
    struct plan *p = mem_alloc_zeroed(s->mem, sizeof *p);
    const struct bytes dedup = client_ctx_dedup(c);

    p->server = s;
    p->level_4 = s->meta.cluster.feature_level >= META_FEATURE_TXN_RESERVATIONS;
    p->limits = p->level_4 ? &limits_4 : &limits_3;
    p->resp = c->resp;
    p->exec = exec;
    p->imports = c->imports;
    p->no_touch = client_ctx_no_touch(c);
    p->database = p->first_database = c->database;
    p->watches = buf_new(s->mem);
    p->watched_in = buf_new(s->mem);
    p->commands = buf_new(s->mem);
    p->dedup = buf_new(s->mem);
    p->caller = buf_new(s->mem);
    p->joins = buf_new(s->mem);
    p->claims = buf_new(s->mem);
    p->expected = buf_new(s->mem);
    p->by_group = hmap_new(s->mem);
    buf_put(&p->dedup, dedup.at, dedup.len);
    return p;
}

static struct expected *expected_at(const struct buf *all, size_t i)
{
    return i < all->len / sizeof(struct expected) ? (struct expected *)(void *)all->at + i : NULL;
}

static void expected_free(struct buf *all)
{
    for (size_t i = 0; expected_at(all, i) != NULL; i++)
        buf_free(&expected_at(all, i)->reply);
    buf_free(all);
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
    buf_free(&p->claims);
    p->caller.len = 0;
    expected_free(&p->expected);
    hmap_free(&p->by_group);
    p->n_parts = 0;
    p->stale = p->selects = p->writes = p->locks = p->unknown = false;
}

void plan_free(struct plan *p)
{
    unmake(p);
    buf_free(&p->watches);
    buf_free(&p->watched_in);
    buf_free(&p->commands);
    buf_free(&p->dedup);
    buf_free(&p->caller);
    mem_free(p->server->mem, p->parts, p->parts_cap * sizeof *p->parts);
    mem_free(p->server->mem, p, sizeof *p);
}

/* ---- routing ---- */

struct plan_part *plan_part_of(const struct plan *p, struct group_id group)
{
    const uintptr_t nth = (uintptr_t)hmap_find(&p->by_group, group.v);

    return nth == 0 ? NULL : &p->parts[nth - 1];
}

void plan_claim(struct plan *p, struct bytes key, bool writes)
{
    const struct meta *m = &p->server->meta;
    const struct meta_shard *shard = p->lists_claims ? meta_shard_for_key(m, p->database, key)
                                                     : NULL;

    if (shard == NULL || meta_shard_is_leaderless(m, shard)) return;
    const struct plan_claim claim = {shard->group, txn_claim_for_key(key, writes)};
    buf_put(&p->claims, &claim, sizeof claim);
}

static void claim_keys(struct plan *p, const struct plan_call *call, bool writes)
{
    uint32_t at = 0;

    while (p->lists_claims &&
           (at = command_next_key(call->command, at, call->args, call->n_args)) != 0)
        plan_claim(p, call->args[at], writes);
}

void plan_claim_all(struct plan *p, const struct plan_call *call)
{
    claim_keys(p, call, true);
}

/* Returns the plan's list of commands for the key's shard (struct plan_part), and adds it
 * if necessary. Returns NULL if the plan has failed. */
static struct plan_part *part_of(struct plan *p, struct bytes key)
{
    const struct meta_shard *shard = meta_shard_for_key(&p->server->meta, p->database, key);

    /* No shard is found for the key if this server has not received the cluster metadata
     * yet. */
    if (shard == NULL) p->failure = ERROR_NOLEADER;
    if (key.len > KEY_MAX) p->failure = ERROR_KEY_LONG;
    if (p->failure != ERROR_NONE) return NULL;
    struct plan_part *known = plan_part_of(p, shard->group);
    if (known != NULL) return known;
    if (p->n_parts == p->limits->shards) {
        p->failure = ERROR_TXN_SHARDS;
        return NULL;
    }
    if (p->n_parts == p->parts_cap) {
        p->parts_cap = 2 * p->n_parts + 2;
        p->parts = mem_resize(p->server->mem, p->parts, p->n_parts * sizeof *p->parts,
                              p->parts_cap * sizeof *p->parts);
    }
    hmap_put(&p->by_group, shard->group.v, (void *)((uintptr_t)p->n_parts + 1));
    p->parts[p->n_parts++] = (struct plan_part){
        .group = shard->group,
        .database = p->database,
        .watches = buf_new(p->server->mem),
        .commands = buf_new(p->server->mem),
        .keys = buf_new(p->server->mem),
        .origins = buf_new(p->server->mem),
    };
    return &p->parts[p->n_parts - 1];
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
    buf_put_u32(&p->joins, (uint32_t)(part - p->parts));
    claim_keys(p, &(struct plan_call){c, args, n_args}, (c->flags & CF_WRITE) != 0);
    /* Treat a read-only script as a write, so that the transaction uses two-phase commit.
     * The script may access undeclared keys, and only a PREPARE detects and refuses
     * that. */
    p->writes |= (c->flags & CF_WRITE) != 0 || command_uses_undeclared_keys(c);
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

static struct plan_part *put_args(struct plan *p, const struct bytes *args, uint32_t n_args)
{
    const struct command *container, *c = command_find(args, n_args, &container);
    struct plan_part *part = part_of_all(p, c, args, n_args);

    put_command(p, part, c, args, n_args);
    return part;
}

/* Records that the last command added to `part` must return e.reply, which the plan now
 * owns. If the shard returns anything else, the plan must be made again. */
static void put_expected(struct plan *p, struct plan_part *part, struct expected e)
{
    e.call = p->call;
    e.number = part->n_commands - 1;
    buf_put(&p->expected, &e, sizeof e);
    const uint32_t nth = (uint32_t)(p->expected.len / sizeof e);
    if (part->last_expected == 0)
        part->first_expected = nth;
    else
        expected_at(&p->expected, part->last_expected - 1)->next = nth;
    part->last_expected = nth;
    part->expected_bytes += e.reply.len;
    part->unknown |= e.reply.len == 0;
    p->unknown |= e.reply.len == 0;
}

void plan_put(struct plan *p, const struct bytes *args, uint32_t n_args)
{
    (void)put_args(p, args, n_args);
}

void plan_require(struct plan *p, const struct bytes *args, uint32_t n_args)
{
    struct plan_part *part = put_args(p, args, n_args);
    struct expected e = {.required = true, .reply = buf_new(p->server->mem)};

    if (part == NULL) return;
    reply_ok(&(struct reply){&e.reply, 2});
    put_expected(p, part, e);
}

/* Returns the previous plan's entry for the current client command's next plan_ask(), or
 * NULL. */
static struct expected *next_learned(struct plan *p)
{
    struct expected *e;

    while ((e = expected_at(&p->learned, p->next_learned)) != NULL && e->call <= p->call) {
        p->next_learned++;
        if (e->call == p->call && !e->required) return e;
    }
    return NULL;
}

struct bytes plan_ask(struct plan *p, const char *first, const struct bytes *args, uint32_t n_args)
{
    struct plan_part *part = put_args(p, args, n_args);
    struct expected *learned = next_learned(p), e = {.reply = buf_new(p->server->mem)};

    if (part == NULL) return bytes_of_str(first);
    for (uint32_t i = 0; i < n_args; i++)
        e.hash = hash64_seed(args[i], e.hash);
    if (learned != NULL && learned->hash == e.hash) {
        e.reply = learned->reply;
        learned->reply = buf_new(p->server->mem);
    } else {
        buf_put(&e.reply, first, strlen(first));
    }
    put_expected(p, part, e);
    part->n_asked = part->n_commands;
    part->asked_len = part->commands.len;
    return buf_bytes(&e.reply);
}

struct bytes plan_dump(struct plan *p, struct bytes key, uint64_t elements, bool asks)
{
    char most_bytes[I64_TEXT_MAX], most[I64_TEXT_MAX];
    const struct bytes args[] = {
        BYTES_OF("TXDUMP"),
        key,
        {(const uint8_t *)most_bytes, format_i64(most_bytes, (int64_t)p->limits->bytes)},
        {(const uint8_t *)most, format_i64(most, (int64_t)elements)},
    };

    if (asks) return plan_ask(p, "", args, 4);
    plan_put(p, args, 4);
    return BYTES_OF("");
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
    store_u32le(p->joins.at + begun - sizeof(uint32_t),
                (uint32_t)((p->joins.len - begun) / sizeof(uint32_t)));
    /* An import's transaction must not commit with a failed command (shard/mirror.h). */
    if (p->imports && p->exec && !p->unknown && told.len > 0 && told.at[0] == '-')
        p->failure = ERROR_IMPORT_FAILED;
    if (how != JOIN_STREAMS) buf_put_blob(&p->joins, buf_bytes(&told));
    buf_free(&told);
}

static void plan_select(struct plan *p, const struct plan_call *call, struct reply *told)
{
    const enum error_code o = database_parse_number(call->args[1], &p->database);

    if (o == ERROR_NONE)
        reply_ok(told);
    else
        reply_error(told, error_by_code(o)->text);
}

static void plan_odd(struct plan *p, const struct plan_call *call, struct reply *told)
{
    (void)p;
    reply_errorf(told, error_by_code(ERROR_ARITY)->text, call->command->name);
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
    return join_of(c) != JOIN_NOT || move_is(c) || take_is(c) || streams_is(c) || compute_is(c);
}

static void key_by_key(struct plan *p, const struct command *c, const struct bytes *args,
                       uint32_t n_args)
{
    const uint32_t step = (uint8_t)c->key_step;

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
    } else if (request_route(p->server, p->database, c, call->args, call->n_args, &gs, &keyspace,
                             &o)) {
        put_join(p, JOIN_ONE, 1);
        plan_put(p, call->args, call->n_args);
    } else if (o != ERROR_CROSSSLOT || !plan_splits(c)) {
        p->failure = o;
    } else if (c->key_step == 2 && call->n_args % 2 == 0) {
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
    const uint32_t n = forward_peek_n_args(f);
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
    plan_claim(p, watch->key, false);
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
    uint64_t expected = 0;

    if (p->failure != ERROR_NONE) return p->failure;
    if (p->locks) return ERROR_TXN_LOCK;
    for (uint32_t i = 0; i < p->n_parts; i++) {
        struct plan_part *part = &p->parts[i];
        if (meta_shard_is_leaderless(m, meta_shard(m, part->group))) {
            p->wrong_mode = part->group;
            return ERROR_TXN_MODE;
        }
        /* A message between servers has at most 2 * VALUE_MAX bytes. */
        if (part->n_commands >= FORWARD_COMMANDS_MAX ||
            part->commands.len + part->expected_bytes > VALUE_MAX + TXN_BYTES_MAX)
            return p->limits->writes_much;
        expected += part->expected_bytes;
        part->position = part->n_watches > 0 ? client_ctx_position(c, part->group)
                                             : client_ctx_must_see(c, part->group);
    }
    /* A moved value is copied into two requests, and returns in a reply. */
    if (expected > REPLY_UNCHECKED_BYTES && !mem_has_space(p->server->mem, 3 * expected))
        return ERROR_FULL_MEMORY;
    return ERROR_NONE;
}

enum error_code plan_make(struct plan *p, const struct client_ctx *c)
{
    struct forward f = {.watches = cursor_of(buf_bytes(&p->watches)),
                        .commands = cursor_of(buf_bytes(&p->commands))};
    struct buf room = buf_new(p->server->mem);

    p->learned = p->expected;
    p->next_learned = 0;
    p->expected = buf_new(p->server->mem);
    unmake(p);
    for (uint32_t i = 0; p->failure == ERROR_NONE && i < p->n_watches; i++) {
        struct forward_watch w;
        forward_next_watch(&f, &w);
        p->database = p->watched_in.at[i];
        p->failure = plan_watch(p, &w);
    }
    p->database = p->first_database;
    for (p->call = 0; p->failure == ERROR_NONE && p->call < p->n_commands; p->call++) {
        const struct plan_call call = next_call(&f, &room);
        plan_command(p, &call);
        if (p->caller.len == 0 && command_needs_caller_permissions(call.command)) {
            const struct bytes caller = caller_encode(p->server, c);
            buf_put(&p->caller, caller.at, caller.len);
        }
    }
    buf_free(&room);
    expected_free(&p->learned);
    p->made = p->server->meta.version;
    /* The stored replies of a request id fit only a plan with the same `selects`. */
    const uint64_t how = (uint64_t)p->selects << 8 | (uint64_t)p->resp << 1 | p->exec;
    p->hash = p->dedup.len == 0 ? 0 : hash64_seed(buf_bytes(&p->commands), how);
    return look_over(p, c);
}

/* ---- replies that the plan depends on ---- */

void plan_expects(const struct plan *p, uint32_t part, struct buf *out)
{
    for (uint32_t nth = p->parts[part].first_expected; nth != 0;) {
        const struct expected *e = expected_at(&p->expected, nth - 1);
        buf_put_u32(out, e->number);
        buf_put_blob(out, buf_bytes(&e->reply));
        nth = e->next;
    }
}

bool plan_learn(struct plan *p, uint32_t part, struct bytes replies)
{
    struct cursor in = cursor_of(replies);
    struct bytes found = {NULL, 0};
    uint32_t next = 0;
    bool news = false;

    for (uint32_t nth = p->parts[part].first_expected; nth != 0;) {
        struct expected *e = expected_at(&p->expected, nth - 1);
        nth = e->next;
        while (next <= e->number && reply_read_any(&in, &found))
            next++;
        if (next != e->number + 1 || bytes_equal(found, buf_bytes(&e->reply))) continue;
        if (e->required && found.at[0] == '-') p->failure = ERROR_TXN_TARGET;
        news = p->stale = true;
        e->reply.len = 0;
        buf_put(&e->reply, found.at, found.len);
    }
    return news;
}

/* ---- joining replies ---- */

/* Joins the replies of a command that was split key by key. If any reply is an error,
 * that error is the whole reply. */
static bool join_keys(enum joining how, const struct bytes *replies, uint32_t n, struct reply *out)
{
    int64_t sum = 0;

    for (uint32_t i = 0; i < n; i++)
        if (plan_tells_error(out, replies[i])) return true;
    if (how == JOIN_LIST) reply_array(out, n);
    for (uint32_t i = 0; i < n; i++) {
        struct cursor in = cursor_of(replies[i]);
        int64_t count = 1;
        if (how == JOIN_SUM && !reply_read_int(replies[i], &count)) return false;
        if (how == JOIN_LIST && (!reply_read_header(&in, '*', &count) || count != 1)) return false;
        sum += count;
        if (how == JOIN_ONE || how == JOIN_LIST) buf_put(out->out, in.at, cursor_remaining(&in));
    }
    if (how == JOIN_SUM) reply_int(out, sum);
    if (how == JOIN_OK) reply_ok(out);
    return true;
}

static bool join_one(const struct plan *p, const struct plan_call *call, struct cursor *joins,
                     struct cursor *parts, struct reply *out)
{
    struct bytes told = {NULL, 0};
    uint8_t how;
    uint32_t n, part;
    bool good = true;

    if (!get_u8(joins, &how) || !get_u32(joins, &n)) return false;
    struct bytes *replies = mem_alloc_zeroed(p->server->mem, n * sizeof *replies);
    for (uint32_t i = 0; good && i < n; i++)
        good = get_u32(joins, &part) && reply_read_any(&parts[part], &replies[i]);
    if (good && how == JOIN_TOLD) {
        good = get_blob(joins, &told);
        if (told.len == 0 && n > 0) told = replies[n - 1];
        buf_put(out->out, told.at, told.len);
    } else if (good && how == JOIN_COMPUTED) {
        good = get_blob(joins, &told);
        if (good) compute_reply(p, call, told, replies, n, out);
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
    struct cursor *parts = mem_alloc(p->server->mem, p->n_parts * sizeof *parts);
    struct cursor joins = cursor_of(buf_bytes(&p->joins));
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
    mem_free(p->server->mem, parts, p->n_parts * sizeof *parts);
    return good;
}
