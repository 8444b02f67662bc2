/* SPDX-License-Identifier: Apache-2.0 */
/* Divides a client's commands into one part per shard, and joins the shards' replies.
 * plan.h explains how a plan depends on replies. */
#include "txn/plan.h"

#include "base/hash.h"
#include "base/in_steps.h"
#include "base/text.h"
#include "data/keys/database.h"
#include "data/mirror_effects.h"
#include "data/rdb/txdump.h"
#include "data/usage/usage.h"
#include "route/request/authorize.h"
#include "route/request/request.h"
#include "txn/compute.h"
#include "txn/move.h"
#include "txn/pop.h"
#include "txn/streams.h"

/* The work of planning one key (base/coroutine.h), and of skipping or decoding one item. */
enum { WORK_PLANNED_KEY = 12, WORK_ITEM = 2 };
/* request_find_shard() cannot be suspended, so it checks only commands up to this length. */
enum { SHORT_COMMAND_ARGS = 1024 };

struct expected_reply {            /* A reply that the plan expects from a shard. */
    uint32_t client_command_index; /* The index of the client command that depends on the reply. */
    uint32_t part_command_index;   /* The index of the command in the shard's part. */
    uint32_t next; /* 1 + the index of the next expected reply from the same shard, or 0. */
    uint64_t hash; /* Hash of the encoded command. */
    /* If the command must reply OK (txn_plan_add_required()), the error that fails the plan. */
    enum error_code required;
    struct buf reply; /* Empty if the reply has not been fetched yet. */
};

static const struct plan_limits limits_3 = {
    .shards_max = TXN_LEVEL_3_GROUPS,
    .bytes_max = TXDUMP_LEVEL_3_BYTES,
    .moved_elements_max = TXDUMP_LEVEL_3_BYTES,
    .fetched_elements_max = 100000,
    .move_size_error = ERROR_TXN_LARGE,
    .write_size_error = ERROR_TXN_LONG,
};
static const struct plan_limits limits_4 = {
    .shards_max = UINT32_MAX,
    .bytes_max = TXN_BYTES_MAX,
    .moved_elements_max = PLAN_ELEMENTS_MAX,
    .fetched_elements_max = PLAN_ELEMENTS_MAX,
    .move_size_error = ERROR_TXN_SIZE,
    .write_size_error = ERROR_TXN_SIZE,
};

/* How the shards' replies are joined into the reply to one client command. */
enum join_method {
    JOIN_NONE = 0,
    JOIN_ONE, /* The command runs in one shard, whose reply is passed on unchanged. */
    JOIN_OK,
    JOIN_SUM,
    /* Each key's reply is a one-element array; concatenate them, as for MGET. */
    JOIN_LIST,
    /* The client gets the reply that the command's planning function (txn_planner_fn) wrote. If
     * that function wrote none, the client gets the reply to the last of the single-shard
     * commands into which the client's command was split. */
    JOIN_PLANNER_REPLY,
    JOIN_STREAMS,
    /* The shards' replies are serialized values (TXDUMP). The coordinator runs the
     * command, such as SINTER, on those values. */
    JOIN_COMPUTED,
};

struct txn_plan *txn_plan_new(struct server *s, const struct client_ctx *c, bool exec)
{
    struct txn_plan *p = mem_alloc_zeroed(s->mem, sizeof *p);
    const struct bytes dedup = client_request_id(c);

    p->server = s;
    p->supports_reservations = s->meta.cluster.feature_level >= META_FEATURE_TXN_RESERVATIONS;
    p->limits = p->supports_reservations ? &limits_4 : &limits_3;
    p->resp = c->resp;
    p->is_exec = exec;
    p->imports = c->is_importing;
    p->no_touch = client_is_no_touch(c);
    p->database = p->first_database = c->database;
    p->watches = buf_new(s->mem);
    p->watch_databases = buf_new(s->mem);
    p->commands = buf_new(s->mem);
    p->request_id = buf_new(s->mem);
    p->caller = buf_new(s->mem);
    p->joins = buf_new(s->mem);
    p->claims = buf_new(s->mem);
    p->expected = buf_new(s->mem);
    p->by_group = hmap_new(s->mem);
    buf_put(&p->request_id, dedup.at, dedup.len);
    return p;
}

static struct expected_reply *expected_at(const struct buf *all, size_t i)
{
    return i < all->len / sizeof(struct expected_reply)
               ? (struct expected_reply *)(void *)all->at + i
               : NULL;
}

static void expected_free(struct buf *all)
{
    for (size_t i = 0; expected_at(all, i) != NULL; i++)
        buf_free(&expected_at(all, i)->reply);
    buf_free(all);
}

static void reset_plan(struct txn_plan *p)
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
    p->is_stale = p->uses_selective_fetch = p->writes = p->has_lock_command = p->has_script =
        p->publishes = p->has_unknown_reply = p->needs_caller = false;
}

void txn_plan_free(struct txn_plan *p)
{
    reset_plan(p);
    buf_free(&p->watches);
    buf_free(&p->watch_databases);
    buf_free(&p->commands);
    buf_free(&p->request_id);
    buf_free(&p->caller);
    mem_free(p->server->mem, p->parts, p->parts_cap * sizeof *p->parts);
    mem_free(p->server->mem, p, sizeof *p);
}

/* ---- routing ---- */

struct plan_part *txn_plan_find_part(const struct txn_plan *p, struct group_id group)
{
    const uintptr_t nth = (uintptr_t)hmap_find(&p->by_group, group.v);

    return nth == 0 ? NULL : &p->parts[nth - 1];
}

void txn_plan_claim_key(struct txn_plan *p, struct bytes key, bool writes)
{
    const struct meta *m = &p->server->meta;

    if (!p->lists_claims) return;
    coroutine_charge(p->server->mem, WORK_ITEM);
    const struct meta_shard *shard = meta_shard_for_key(m, p->database, key);
    if (shard == NULL || !meta_shard_has_capability(m, shard, CAPABILITY_TRANSACTIONS)) return;
    const struct plan_claim claim = {shard->group, txn_claim_for_key(key, writes)};
    buf_put(&p->claims, &claim, sizeof claim);
}

static void claim_keys(struct txn_plan *p, const struct parsed_command *call, bool writes)
{
    uint32_t at = 0;

    while (p->lists_claims &&
           (at = command_next_key(call->command, at, call->args, call->n_args)) != 0)
        txn_plan_claim_key(p, call->args[at], writes);
}

/* A MIRROR APPLY writes the keys in its effects, which all belong to the shard of `part`. */
static void claim_mirrored_keys(struct txn_plan *p, const struct plan_part *part,
                                struct cursor effects)
{
    struct bytes keys[2];

    for (uint32_t n; p->lists_claims && (n = mirror_effects_next_claims(&effects, keys)) > 0;) {
        while (n-- > 0) {
            const struct plan_claim claim = {part->group, txn_claim_for_key(keys[n], true)};
            buf_put(&p->claims, &claim, sizeof claim);
        }
    }
}

void txn_plan_claim_all_keys(struct txn_plan *p, const struct parsed_command *call)
{
    claim_keys(p, call, true);
}

/* Returns the plan's list of commands for the key's shard (struct plan_part), and adds it
 * if necessary. Returns NULL if the plan has failed. */
static struct plan_part *get_or_add_part(struct txn_plan *p, struct bytes key)
{
    coroutine_charge(p->server->mem, WORK_PLANNED_KEY);
    const struct meta_shard *shard = meta_shard_for_key(&p->server->meta, p->database, key);

    /* No shard is found for the key if this server has not received the cluster metadata
     * yet. */
    if (shard == NULL) p->failure = ERROR_NOLEADER;
    if (key.len > KEY_MAX) p->failure = ERROR_KEY_LONG;
    if (p->failure != ERROR_NONE) return NULL;
    struct plan_part *known = txn_plan_find_part(p, shard->group);
    if (known != NULL) return known;
    if (p->n_parts == p->limits->shards_max) {
        p->failure = ERROR_TXN_SHARDS;
        return NULL;
    }
    MEM_RESERVE_ELEMENT(p->server->mem, p->parts, p->n_parts, p->parts_cap, 2);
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

static void add_command_to_part(struct txn_plan *p, struct plan_part *part, const struct command *c,
                                const struct bytes *args, uint32_t n_args)
{
    uint32_t at = 0;

    if (part == NULL) return;
    buf_put_varint(&part->commands, n_args);
    for (uint32_t i = 0; i < n_args; i++) {
        coroutine_charge(p->server->mem, 1);
        buf_put_varint(&part->commands, args[i].len);
        buf_put_in_steps(&part->commands, args[i]);
    }
    part->n_commands++;
    buf_put_blob(&part->origins,
                 bytes_of_str(c != p->current_command ? p->current_command->name : ""));
    buf_put_u32(&p->joins, (uint32_t)(part - p->parts));
    claim_keys(p, &(struct parsed_command){c, args, n_args}, (c->flags & CF_WRITE) != 0);
    claim_mirrored_keys(p, part, mirror_effects_of_command(c, args));
    /* Treat a read-only script as a write, so that the transaction uses two-phase commit.
     * The script may access undeclared keys, and only a PREPARE detects and refuses
     * that. Likewise, only a PREPARE leaves the messages of PUBLISH to the coordinator. */
    p->writes |= command_has_effect(c) || command_uses_undeclared_keys(c);
    /* Treat FENCE as a write, so that the transaction uses two-phase commit. FENCE can
     * make the whole transaction fail, and only the reply to a PREPARE can report
     * that. */
    p->writes |= c->id == COMMAND_FENCE;
    p->has_script |= command_is_script(c);
    p->publishes |= (c->flags & CF_PUBLISH) != 0;
    p->has_lock_command |= (c->flags & CF_LOCK) != 0 && c->id != COMMAND_FENCE;
    while (!p->writes && (at = command_next_key(c, at, args, n_args)) != 0) {
        const struct forward_watch key = {.key = args[at]};
        coroutine_charge(p->server->mem, WORK_ITEM);
        forward_put_watch(&part->keys, &key);
        part->n_keys++;
    }
}

static void record_join_method(struct txn_plan *p, enum join_method how, uint32_t n)
{
    buf_put_u8(&p->joins, (uint8_t)how);
    buf_put_u32(&p->joins, n);
}

/* Adds a single-shard command to the part for its shard, and returns that part. A command without
 * keys goes to the plan's first shard. */
static struct plan_part *route_and_add_command(struct txn_plan *p, const struct bytes *args,
                                               uint32_t n_args)
{
    const struct command *container, *c = command_find(args, n_args, &container);
    const uint32_t at = command_next_key(c, 0, args, n_args);
    struct plan_part *part = at == 0 && p->n_parts > 0
                                 ? &p->parts[0]
                                 : get_or_add_part(p, at == 0 ? BYTES_OF("") : args[at]);

    add_command_to_part(p, part, c, args, n_args);
    return part;
}

/* Records that the last command added to `part` must return e.reply, which the plan now
 * owns. If the shard returns anything else, the plan must be made again. */
static void add_expected_reply(struct txn_plan *p, struct plan_part *part, struct expected_reply e)
{
    e.client_command_index = p->command_index;
    e.part_command_index = part->n_commands - 1;
    buf_put(&p->expected, &e, sizeof e);
    const uint32_t nth = (uint32_t)(p->expected.len / sizeof e);
    if (part->last_expected == 0)
        part->first_expected = nth;
    else
        expected_at(&p->expected, part->last_expected - 1)->next = nth;
    part->last_expected = nth;
    part->expected_bytes += e.reply.len;
    part->has_unknown_reply |= e.reply.len == 0;
    p->has_unknown_reply |= e.reply.len == 0;
}

void txn_plan_add_command(struct txn_plan *p, const struct bytes *args, uint32_t n_args)
{
    (void)route_and_add_command(p, args, n_args);
}

void txn_plan_add_required(struct txn_plan *p, const struct bytes *args, uint32_t n_args)
{
    struct plan_part *part = route_and_add_command(p, args, n_args);
    struct expected_reply e = {.required = p->current_command->id == COMMAND_JSON_MSET
                                               ? ERROR_JSON_MSET
                                               : ERROR_TXN_TARGET,
                               .reply = buf_new(p->server->mem)};

    if (part == NULL) return;
    reply_ok(&(struct reply){&e.reply, 2});
    add_expected_reply(p, part, e);
}

/* Returns the reply that the previous build of the plan recorded for the current
 * txn_plan_add_read() call, or NULL. */
static struct expected_reply *next_learned_reply(struct txn_plan *p)
{
    struct expected_reply *e;

    while ((e = expected_at(&p->learned, p->next_learned)) != NULL &&
           e->client_command_index <= p->command_index) {
        p->next_learned++;
        if (e->client_command_index == p->command_index && e->required == ERROR_NONE) return e;
    }
    return NULL;
}

struct bytes txn_plan_add_read(struct txn_plan *p, const char *guess, const struct bytes *args,
                               uint32_t n_args)
{
    struct plan_part *part = route_and_add_command(p, args, n_args);
    struct expected_reply *learned = next_learned_reply(p), e = {.reply = buf_new(p->server->mem)};

    if (part == NULL) return bytes_of_str(guess);
    for (uint32_t i = 0; i < n_args; i++)
        e.hash = hash64_seed(args[i], e.hash);
    if (learned != NULL && learned->hash == e.hash) {
        e.reply = learned->reply;
        learned->reply = buf_new(p->server->mem);
    } else {
        buf_put(&e.reply, guess, strlen(guess));
    }
    add_expected_reply(p, part, e);
    part->n_read_commands = part->n_commands;
    part->read_commands_len = part->commands.len;
    return buf_bytes(&e.reply);
}

struct bytes txn_plan_add_dump(struct txn_plan *p, struct bytes key, uint64_t elements_max,
                               bool needs_reply)
{
    char bytes_text[I64_TEXT_MAX], elements_text[I64_TEXT_MAX];
    const struct bytes args[] = {BYTES_OF("TXDUMP"), key,
                                 format_i64_as_bytes(bytes_text, (int64_t)p->limits->bytes_max),
                                 format_i64_as_bytes(elements_text, (int64_t)elements_max)};

    if (needs_reply) return txn_plan_add_read(p, "", args, 4);
    txn_plan_add_command(p, args, 4);
    return BYTES_OF("");
}

bool txn_plan_forward_error(struct reply *client_reply, struct bytes reply)
{
    if (reply.len == 0 || reply.at[0] != '-') return false;
    buf_put(client_reply->out, reply.at, reply.len);
    return true;
}

static void run_planner(struct txn_plan *p, enum join_method how, txn_planner_fn *planner,
                        const struct parsed_command *call)
{
    struct buf client_reply = buf_new(p->server->mem);

    record_join_method(p, how, 0);
    const size_t start = p->joins.len;
    planner(p, call, &(struct reply){&client_reply, p->resp});
    store_u32le(p->joins.at + start - sizeof(uint32_t),
                (uint32_t)((p->joins.len - start) / sizeof(uint32_t)));
    if (p->failure == ERROR_NONE && !p->has_unknown_reply)
        p->failure = error_find_aborting(buf_bytes(&client_reply));
    /* With CLIENT IMPORT ON, an EXEC must not commit if one of its commands fails
     * (shard/mirror/mirror.h). */
    if (p->failure == ERROR_NONE && p->imports && p->is_exec && !p->has_unknown_reply &&
        client_reply.len > 0 && client_reply.at[0] == '-')
        p->failure = ERROR_IMPORT_FAILED;
    if (how != JOIN_STREAMS) buf_put_blob(&p->joins, buf_bytes(&client_reply));
    buf_free(&client_reply);
}

static void plan_select(struct txn_plan *p, const struct parsed_command *call,
                        struct reply *client_reply)
{
    const enum error_code o = database_parse_number(call->args[1], &p->database);

    if (o == ERROR_NONE)
        reply_ok(client_reply);
    else
        reply_error(client_reply, error_by_code(o)->text);
}

static void plan_arity_error(struct txn_plan *p, const struct parsed_command *call,
                             struct reply *client_reply)
{
    (void)p;
    reply_errorf(client_reply, error_by_code(ERROR_ARITY)->text, call->command->name);
}

/* Returns how to join the replies if the command is split key by key, or JOIN_NONE if
 * splitting would change its meaning. */
static enum join_method per_key_join_method(const struct command *c)
{
    switch ((int)c->id) {
    case COMMAND_JSON_MGET:
    case COMMAND_MGET: return JOIN_LIST;
    case COMMAND_JSON_MSET:
    case COMMAND_MSET: return JOIN_OK;
    case COMMAND_DEL:
    case COMMAND_UNLINK:
    case COMMAND_EXISTS:
    case COMMAND_TOUCH: return JOIN_SUM;
    }
    return JOIN_NONE;
}

bool txn_plan_can_split(const struct command *c)
{
    return per_key_join_method(c) != JOIN_NONE || move_handles_command(c) ||
           pop_handles_command(c) || streams_handles_command(c) || compute_handles_command(c);
}

static void split_by_key(struct txn_plan *p, const struct command *c, const struct bytes *args,
                         uint32_t n_args)
{
    const uint32_t step = (uint8_t)c->key_step;
    /* An argument after the last key, such as the path of JSON.MGET, belongs to every key. */
    const uint32_t n_shared = c->last_key == -2;

    record_join_method(p, per_key_join_method(c), (n_args - 1 - n_shared) / step);
    for (uint32_t at = 1; at + step + n_shared <= n_args; at += step) {
        struct bytes one[4] = {args[0]};

        memcpy(one + 1, args + at, step * sizeof *args);
        if (n_shared > 0) one[1 + step] = args[n_args - 1];
        /* Unlike MSET, JSON.MSET can fail for one key, and must then write none. */
        if (c->id == COMMAND_JSON_MSET)
            txn_plan_add_required(p, one, 1 + step);
        else
            add_command_to_part(p, get_or_add_part(p, args[at]), c, one, 1 + step + n_shared);
    }
}

/* Returns whether any of the client's commands writes or publishes. */
static bool has_command_with_effect(struct txn_plan *p)
{
    struct cursor commands = cursor_of(buf_bytes(&p->commands));
    struct buf scratch = buf_new(p->server->mem);

    for (uint32_t i = 0; !p->knows_effects && !p->has_effect && i < p->n_commands; i++)
        p->has_effect = command_has_effect(command_decode_next(&commands, &scratch).command);
    p->knows_effects = true;
    buf_free(&scratch);
    return p->has_effect;
}

/* Returns ERROR_NONE if one shard serves the command, and ERROR_CROSSSLOT if several do. */
static enum error_code check_one_shard(struct txn_plan *p, const struct parsed_command *call)
{
    uint32_t group = 0;

    if (call->n_args <= SHORT_COMMAND_ARGS)
        return request_find_shard(p->server, p->database, call->command, call->args, call->n_args)
            .error;
    for (uint32_t at = 0; (at = command_next_key(call->command, at, call->args, call->n_args));) {
        coroutine_charge(p->server->mem, WORK_ITEM);
        const struct meta_shard *shard = meta_shard_for_key(&p->server->meta, p->database,
                                                            call->args[at]);
        if (call->args[at].len > KEY_MAX) return ERROR_KEY_LONG;
        if (shard == NULL) return ERROR_NOLEADER;
        if (group != 0 && group != shard->group.v) return ERROR_CROSSSLOT;
        group = shard->group.v;
    }
    return ERROR_NONE;
}

static void plan_command(struct txn_plan *p, const struct parsed_command *call)
{
    const struct command *c = call->command;
    const enum error_code o = c->id == COMMAND_SELECT ? ERROR_NONE : check_one_shard(p, call);

    p->current_command = c;
    p->needs_caller |= command_needs_caller_permissions(c);
    if (c->id == COMMAND_SELECT) {
        run_planner(p, JOIN_PLANNER_REPLY, plan_select, call);
    } else if (o == ERROR_NONE) {
        record_join_method(p, JOIN_ONE, 1);
        txn_plan_add_command(p, call->args, call->n_args);
    } else if (o != ERROR_CROSSSLOT || !txn_plan_can_split(c)) {
        p->failure = o;
    } else if (c->key_step > 1 && call->n_args % (uint8_t)c->key_step != 1) {
        run_planner(p, JOIN_PLANNER_REPLY, plan_arity_error, call);
    } else if (per_key_join_method(c) != JOIN_NONE) {
        split_by_key(p, c, call->args, call->n_args);
    } else if (move_handles_command(c)) {
        run_planner(p, JOIN_PLANNER_REPLY, move_plan, call);
    } else if (pop_handles_command(c)) {
        run_planner(p, JOIN_PLANNER_REPLY, pop_plan, call);
    } else if (streams_handles_command(c)) {
        run_planner(p, JOIN_STREAMS, streams_plan, call);
    } else if (c->flags & CF_WRITE) {
        run_planner(p, JOIN_PLANNER_REPLY, compute_plan_store, call);
    } else if (p->is_exec && has_command_with_effect(p)) {
        run_planner(p, JOIN_PLANNER_REPLY, compute_plan_read_before_commit, call);
    } else {
        run_planner(p, JOIN_COMPUTED, compute_plan_read, call);
    }
}

enum error_code txn_plan_add_watch(struct txn_plan *p, const struct forward_watch *watch)
{
    struct plan_part *part = get_or_add_part(p, watch->key);

    if (part == NULL) return p->failure;
    forward_put_watch(&part->watches, watch);
    part->n_watches++;
    txn_plan_claim_key(p, watch->key, false);
    return ERROR_NONE;
}

/* Records a cross-shard request once in each of its keyspaces, for KEYSPACE PREVIEW. */
static void record_usage(const struct txn_plan *p)
{
    struct server *s = p->server;
    uint32_t last = 0;
    bool spans_keyspaces = false;

    if (p->imports || p->n_parts < 2) return;
    const uint32_t first = meta_shard(&s->meta, p->parts[0].group)->keyspace;
    for (uint32_t i = 1; i < p->n_parts; i++)
        spans_keyspaces |= meta_shard(&s->meta, p->parts[i].group)->keyspace != first;
    for (uint32_t i = 0; i < p->n_parts; i++) {
        const struct usage_scope scope = {.table = &s->keyspace_stats.usage,
                                          .group = p->parts[i].group};
        const uint32_t keyspace = meta_shard(&s->meta, scope.group)->keyspace;

        if (keyspace != last)
            usage_record(&scope, p->is_exec ? COMMAND_EXEC : p->current_command->id,
                         spans_keyspaces ? USAGE_OTHER_KEYSPACE : USAGE_SEVERAL_SHARDS);
        last = keyspace;
    }
}

/* Each shard must normally have reached client_required_position(). A shard with watched keys gets
 * client_seen_position() instead, which covers everything that the client has seen.
 * client_required_position() would miss this case, because EXEC has already cleared the client's
 * watches. */
enum error_code txn_plan_finish(struct txn_plan *p, const struct client_ctx *c)
{
    const struct meta *m = &p->server->meta;
    uint64_t expected = 0;

    if (p->failure != ERROR_NONE) return p->failure;
    if (p->has_lock_command) return ERROR_TXN_LOCK;
    for (uint32_t i = 0; i < p->n_parts; i++) {
        struct plan_part *part = &p->parts[i];
        if (!meta_shard_has_capability(m, meta_shard(m, part->group), CAPABILITY_TRANSACTIONS)) {
            p->wrong_mode_group = part->group;
            return ERROR_TXN_MODE;
        }
        if (part->n_commands >= FORWARD_COMMANDS_MAX) return ERROR_TXN_COMMANDS;
        /* A message between servers has at most 2 * VALUE_MAX bytes. */
        if (part->commands.len + part->expected_bytes > VALUE_MAX + TXN_BYTES_MAX)
            return p->limits->write_size_error;
        expected += part->expected_bytes;
        part->position = part->n_watches > 0 ? client_seen_position(c, part->group)
                                             : client_required_position(c, part->group);
    }
    /* A moved value needs three times its size in memory: two requests and one reply contain it. */
    if (expected > REPLY_UNCHECKED_BYTES && !mem_has_space(p->server->mem, 3 * expected))
        return ERROR_COMMAND_MEMORY;
    if (p->needs_caller) {
        const struct bytes caller = caller_encode_permissions(p->server, c);
        buf_put(&p->caller, caller.at, caller.len);
    }
    if (!p->has_recorded_usage) record_usage(p);
    p->has_recorded_usage = true;
    return ERROR_NONE;
}

void txn_plan_divide(struct txn_plan *p)
{
    struct cursor watches = cursor_of(buf_bytes(&p->watches));
    struct cursor commands = cursor_of(buf_bytes(&p->commands));
    struct buf scratch = buf_new(p->server->mem);

    p->learned = p->expected;
    p->next_learned = 0;
    p->expected = buf_new(p->server->mem);
    reset_plan(p);
    p->meta_version = p->server->meta.version;
    for (uint32_t i = 0; p->failure == ERROR_NONE && i < p->n_watches; i++) {
        struct forward_watch w;
        check(forward_get_watch(&watches, &w));
        p->database = p->watch_databases.at[i];
        p->failure = txn_plan_add_watch(p, &w);
    }
    p->database = p->first_database;
    for (p->command_index = 0; p->failure == ERROR_NONE && p->command_index < p->n_commands;
         p->command_index++) {
        const struct parsed_command call = command_decode_next(&commands, &scratch);
        plan_command(p, &call);
    }
    buf_free(&scratch);
    expected_free(&p->learned);
    p->is_stale = p->meta_version < p->server->meta.version_keyspaces;
    /* Include `uses_selective_fetch` in the hash, because the replies that are stored for
     * deduplication are valid only for a plan with the same setting. */
    const uint64_t how = (uint64_t)p->uses_selective_fetch << 8 | (uint64_t)p->resp << 1 |
                         p->is_exec;
    p->hash = p->request_id.len == 0 ? 0 : hash64_seed(buf_bytes(&p->commands), how);
}

/* ---- replies that the plan depends on ---- */

void txn_plan_encode_expected(const struct txn_plan *p, uint32_t part, struct buf *out)
{
    for (uint32_t nth = p->parts[part].first_expected; nth != 0;) {
        const struct expected_reply *e = expected_at(&p->expected, nth - 1);
        buf_put_u32(out, e->part_command_index);
        buf_put_varint(out, e->reply.len);
        buf_put_in_steps(out, buf_bytes(&e->reply));
        coroutine_charge(out->mem, WORK_ITEM);
        nth = e->next;
    }
}

bool txn_plan_learn_replies(struct txn_plan *p, uint32_t part, struct bytes replies)
{
    struct cursor in = cursor_of(replies);
    struct bytes found = {NULL, 0};
    uint32_t next = 0;
    bool has_changed = false;

    for (uint32_t nth = p->parts[part].first_expected; nth != 0;) {
        struct expected_reply *e = expected_at(&p->expected, nth - 1);
        nth = e->next;
        coroutine_charge(p->server->mem, WORK_ITEM);
        while (next <= e->part_command_index && reply_read_any(&in, &found))
            next++;
        if (next != e->part_command_index + 1 || bytes_equal(found, buf_bytes(&e->reply))) continue;
        if (e->required != ERROR_NONE && found.at[0] == '-') p->failure = e->required;
        has_changed = p->is_stale = true;
        e->reply.len = 0;
        buf_put_in_steps(&e->reply, found);
    }
    return has_changed;
}

/* ---- joining replies ---- */

/* Joins the replies of a command that was split key by key. If any reply is an error,
 * that error is the whole reply. */
static bool join_key_replies(enum join_method how, const struct bytes *replies, uint32_t n,
                             struct reply *out)
{
    int64_t sum = 0;

    for (uint32_t i = 0; i < n; i++)
        if (txn_plan_forward_error(out, replies[i])) return true;
    if (how == JOIN_LIST) reply_array(out, n);
    for (uint32_t i = 0; i < n; i++) {
        struct cursor in = cursor_of(replies[i]);
        int64_t count = 1;
        coroutine_charge(out->out->mem, WORK_ITEM);
        if (how == JOIN_SUM && !reply_read_int(replies[i], &count)) return false;
        if (how == JOIN_LIST && (!reply_read_header(&in, '*', &count) || count != 1)) return false;
        sum += count;
        if (how == JOIN_ONE || how == JOIN_LIST)
            buf_put_in_steps(out->out, (struct bytes){in.at, cursor_remaining(&in)});
    }
    if (how == JOIN_SUM) reply_int(out, sum);
    if (how == JOIN_OK) reply_ok(out);
    return true;
}

static bool join_command_replies(const struct txn_plan *p, const struct parsed_command *call,
                                 struct cursor *joins, struct cursor *parts, struct reply *out)
{
    struct bytes client_reply = {NULL, 0};
    uint8_t how;
    uint32_t n, part;
    bool ok = true;

    if (!get_u8(joins, &how) || !get_u32(joins, &n)) return false;
    struct bytes *replies = mem_alloc(p->server->mem, n * sizeof *replies);
    for (uint32_t i = 0; ok && i < n; i++) {
        coroutine_charge(p->server->mem, WORK_ITEM);
        ok = get_u32(joins, &part) && reply_read_any(&parts[part], &replies[i]);
    }
    if (ok && how == JOIN_PLANNER_REPLY) {
        ok = get_blob(joins, &client_reply);
        if (client_reply.len == 0 && n > 0) client_reply = replies[n - 1];
        buf_put_in_steps(out->out, client_reply);
    } else if (ok && how == JOIN_COMPUTED) {
        ok = get_blob(joins, &client_reply);
        if (ok) compute_reply(p, call, client_reply, replies, n, out);
    } else if (ok && how == JOIN_STREAMS) {
        streams_join_replies(replies, n, out);
    } else if (ok) {
        ok = join_key_replies((enum join_method)how, replies, n, out);
    }
    mem_free(p->server->mem, replies, n * sizeof *replies);
    return ok;
}

bool txn_plan_join_replies(const struct txn_plan *p, const struct bytes *replies, struct buf *out)
{
    struct cursor *parts = mem_alloc(p->server->mem, p->n_parts * sizeof *parts);
    struct cursor joins = cursor_of(buf_bytes(&p->joins));
    struct cursor commands = cursor_of(buf_bytes(&p->commands));
    struct buf scratch = buf_new(p->server->mem);
    struct reply reply = {out, p->resp};
    bool ok = true;

    for (uint32_t i = 0; i < p->n_parts; i++)
        parts[i] = cursor_of(replies[i]);
    if (p->is_exec) reply_array(&reply, p->n_commands);
    for (uint32_t i = 0; ok && i < p->n_commands; i++) {
        const struct parsed_command call = command_decode_next(&commands, &scratch);
        ok = join_command_replies(p, &call, &joins, parts, &reply);
    }
    buf_free(&scratch);
    mem_free(p->server->mem, parts, p->n_parts * sizeof *parts);
    return ok;
}
