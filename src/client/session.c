/* SPDX-License-Identifier: Apache-2.0 */
/* session - what a command is, whether this connection may send it now, and the commands
 * about the connection: HELLO, AUTH, MULTI, WATCH, WAIT ...
 *
 * A command whose result changes how later ones are understood (WATCH, WAIT, KEYSPACE
 * ...) holds the client: nothing more is parsed until it is done. */
#include <stdio.h>

#include "base/text.h"
#include "client/client.h"
#include "data/database.h"

enum {
    UNKNOWN_TEXT_MAX = 128,
    QUEUE_KEPT_BYTES = 16 * 1024,
};

/* ---- what is not a command ---- */

static void unknown_subcommand(struct server *s, struct client *c,
                               const struct command *container, const struct bytes *args,
                               uint32_t n_args)
{
    char text[320], upper[32];
    size_t len = 0;

    for (; container->name[len] != 0 && len + 1 < sizeof upper; len++) {
        const char l = container->name[len];
        upper[len] = l >= 'a' && l <= 'z' ? (char)(l - 'a' + 'A') : l;
    }
    upper[len] = 0;
    if (n_args < 2) {
        snprintf(text, sizeof text, "ERR wrong number of arguments for '%s' command",
                 container->name);
    } else {
        const int n = (int)(args[1].len < UNKNOWN_TEXT_MAX ? args[1].len
                                                           : UNKNOWN_TEXT_MAX);
        snprintf(text, sizeof text, "ERR unknown subcommand '%.*s'. Try %s HELP.", n,
                 (const char *)args[1].at, upper);
    }
    asker_error(s, &c->asker, text);
}

/* A browser was made to send an HTTP request here: its body must not be taken for
 * commands. */
static bool is_http(const struct bytes *args)
{
    return bytes_equal_nocase(args[0], "post") || bytes_equal_nocase(args[0], "host:");
}

static void unknown_command(struct server *s, struct client *c, const struct bytes *args,
                            uint32_t n_args)
{
    if (is_http(args)) {
        client_drop(s, c,
                    "it speaks HTTP; somebody may be using a browser of yours to send "
                    "commands here (cross-protocol scripting)");
        return;
    }
    struct buf text = buf_new(s->mem);
    const size_t len = args[0].len < UNKNOWN_TEXT_MAX ? args[0].len : UNKNOWN_TEXT_MAX;
    buf_putf(&text, "ERR unknown command '%.*s', with args beginning with: ", (int)len,
             (const char *)args[0].at);
    size_t used = 0;
    for (uint32_t i = 1; i < n_args && used < UNKNOWN_TEXT_MAX; i++) {
        const size_t room = UNKNOWN_TEXT_MAX - used;
        const size_t take = args[i].len < room ? args[i].len : room;
        buf_putf(&text, "'%.*s' ", (int)take, (const char *)args[i].at);
        used += take + 3;
    }
    buf_put_u8(&text, 0);
    asker_error(s, &c->asker, (const char *)text.at);
    buf_free(&text);
}

static void wrong_arity(struct server *s, struct client *c, const struct command *command)
{
    char text[128];

    snprintf(text, sizeof text, outcome_row(OUTCOME_ARITY)->text, command->name);
    asker_error(s, &c->asker, text);
}

/* ---- AUTH, HELLO ---- */

/* Takes as long whatever the bytes are, so that its time tells nothing about them. */
static bool secrets_equal(struct bytes given, struct bytes secret)
{
    uint32_t differ = given.len != secret.len;

    for (size_t i = 0; i < given.len; i++)
        differ |= (uint32_t)(given.at[i] ^
                             (secret.len > 0 ? secret.at[i % secret.len] : 0));
    return differ == 0;
}

static bool authenticate(struct server *s, struct client *c, struct bytes user,
                         struct bytes password)
{
    const struct bytes secret = s->config.password;
    const bool right = secret.len == 0 || secrets_equal(password, secret);

    if (!right || !bytes_equal(user, BYTES_OF("default"))) {
        notice_event(s, NOTICE_PASSWORD, notice_of(c->asker.address, ""), LOG_WARNING,
                     "client %llu at %s gave a wrong user or password",
                     (unsigned long long)c->asker.number, c->asker.address);
        asker_error(s, &c->asker,
                    "WRONGPASS invalid username-password pair or user is disabled.");
        return false;
    }
    c->asker.authenticated = true;
    return true;
}

static void auth(struct server *s, struct client *c, const struct bytes *args,
                 uint32_t n_args)
{
    if (n_args > 3) {
        asker_outcome(s, &c->asker, OUTCOME_SYNTAX);
        return;
    }
    if (n_args == 2 && s->config.password.len == 0) {
        asker_error(s, &c->asker,
                    "ERR AUTH <password> called without any password configured for "
                    "the default user. Are you sure your configuration is correct?");
        return;
    }
    const struct bytes user = n_args == 3 ? args[1] : BYTES_OF("default");
    if (authenticate(s, c, user, args[n_args - 1])) asker_simple(s, &c->asker, "OK");
}

struct hello_options {
    int64_t version;
    bool auth, named;
    struct bytes user, password, name;
};

/* NULL, or what is wrong. */
static const char *hello_read(const struct bytes *args, uint32_t n_args,
                              struct hello_options *o)
{
    if (n_args < 2) return NULL;
    if (!parse_i64(args[1], &o->version))
        return "ERR Protocol version is not an integer or out of range";
    if (o->version < 2 || o->version > 3) return "NOPROTO unsupported protocol version";
    for (uint32_t i = 2; i < n_args; i++) {
        const uint32_t left = n_args - 1 - i;
        if (bytes_equal_nocase(args[i], "auth") && left >= 2) {
            o->auth = true;
            o->user = args[i + 1];
            o->password = args[i + 2];
            i += 2;
        } else if (bytes_equal_nocase(args[i], "setname") && left >= 1) {
            o->named = true;
            o->name = args[i + 1];
            i += 1;
        } else {
            return "ERR Syntax error in HELLO option";
        }
    }
    return NULL;
}

static void hello(struct server *s, struct client *c, const struct bytes *args,
                  uint32_t n_args)
{
    struct hello_options o = {.version = c->asker.resp};
    const char *wrong = hello_read(args, n_args, &o);

    if (wrong != NULL) {
        asker_error(s, &c->asker, wrong);
        return;
    }
    if (o.auth && !authenticate(s, c, o.user, o.password)) return;
    if (!c->asker.authenticated) {
        asker_error(s, &c->asker,
                    "NOAUTH HELLO must be called with the client already "
                    "authenticated, otherwise the HELLO <proto> AUTH <user> <pass> "
                    "option can be used to authenticate the client and select the "
                    "RESP protocol version at the same time");
        return;
    }
    if (o.named && !session_name_set(s, c, o.name)) return;
    c->asker.resp = (uint8_t)o.version;

    const struct present as = present_to(s, &c->asker);
    struct reply r = answer_now(&c->asker);
    reply_map(&r, 7);
    reply_pair_str(&r, "server", "sennit");
    reply_pair_str(&r, "version", REDIS_VERSION);
    reply_bulk_str(&r, "proto");
    reply_int(&r, c->asker.resp);
    reply_bulk_str(&r, "id");
    reply_int(&r, (int64_t)c->asker.number);
    reply_pair_str(&r, "mode", as.mode);
    reply_pair_str(&r, "role", as.replica ? "replica" : "master");
    reply_bulk_str(&r, "modules");
    reply_array(&r, 0);
    answer_now_done(s, &c->asker);
}

/* ---- MULTI ---- */

static void unwatch(struct client *c)
{
    c->watches.len = c->watched_in.len = 0;
    c->asker.n_watches = 0;
    c->asker.watches_apart = false;
}

static void discard(struct client *c)
{
    c->multi = c->asker.failed = false;
    c->queue_writes = c->queue_keys = c->queue_apart = false;
    c->n_queued = 0;
    c->asker.once_len = 0;
    c->queue.len = 0;
    if (c->queue.cap > QUEUE_KEPT_BYTES) buf_free(&c->queue);
    unwatch(c);
}

void session_reset(struct server *s, struct client *c)
{
    discard(c);
    channels_leave(s, &c->asker);
    backup_end(s, &c->asker);
    c->asker.resp = 2;
    c->asker.database = 0;
    c->asker.authenticated = s->config.password.len == 0;
    c->asker.reply_off = c->asker.reply_skip = c->reply_skip_next = false;
    c->no_evict = c->no_touch = false;
    c->asker.shown = SHOWN_NOTHING;
    c->asker.session = false;
    c->asker.n_positions = 0;
    c->asker.name[0] = 0;
}

/* Servers of release 0.1.0 have no part in transactions over several shards. */
static bool may_lie_apart(const struct server *s)
{
    return s->meta.cluster.feature >= META_FEATURE_TXN &&
           s->config.limits.cross_shard != 0;
}

/* EXEC of one shard is one entry of its log; else it is a transaction over several. */
static bool joins_group(const struct client *c, struct group_id group)
{
    return (!c->queue_keys && c->asker.n_watches == 0) ||
           c->asker.queue_group.v == group.v;
}

/* EXEC takes watches and commands in one request.  NULL, or why so many arguments more may not
 * be kept for it; each is counted with what stands before it. */
static const char *exec_refusal(const struct server *s, const struct client *c,
                                const struct bytes *args, uint32_t n_args, uint32_t flags)
{
    enum { BEFORE_ARG = 16, FREE_BYTES = 1 << 20 };
    const uint64_t before = c->queue.len + c->watches.len;
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < n_args; i++)
        bytes += args[i].len + BEFORE_ARG;
    if (before + bytes > s->config.limits.client_input_bytes_max)
        return "ERR what is watched and queued is longer than client-query-buffer-limit";
    const bool needs_room = (flags & CF_DENYOOM) != 0 || before + bytes > FREE_BYTES;
    if (needs_room && !mem_room(s->mem, bytes))
        return outcome_row(OUTCOME_FULL_MEMORY)->text;
    return NULL;
}

/* A command without keys goes where the others do; while it is alone, to any shard.  0: the
 * meta view is not here yet. */
static struct group_id keyless_group(const struct server *s, const struct client *c)
{
    if (c->n_queued > 0 || c->asker.n_watches > 0) return c->asker.queue_group;
    const struct meta_shard *shard = meta_route(&s->meta, c->queue_database,
                                                BYTES_OF(""));
    return shard == NULL ? (struct group_id){0} : shard->group;
}

/* The shard of a command to be queued; 0: it was answered with an error. */
static struct group_id queue_route(struct server *s, struct client *c,
                                   const struct command *command,
                                   const struct bytes *args, uint32_t n_args)
{
    const struct group_id none = {0};
    struct slot *slot;
    const struct meta_keyspace *keyspace;
    enum outcome o;

    if (command_next_key(command, 0, args, n_args) == 0) {
        const struct group_id group = keyless_group(s, c);
        if (group.v == 0) asker_outcome(s, &c->asker, OUTCOME_NOLEADER);
        return group;
    }
    const bool together = request_route(s, c->queue_database, command, args, n_args,
                                        &slot, &keyspace, &o);
    if (together && joins_group(c, slot->group)) return slot->group;
    if (together) o = OUTCOME_CROSSSLOT;
    if (o != OUTCOME_CROSSSLOT || !may_lie_apart(s) ||
        (!together && !plan_splits(command))) {
        asker_outcome(s, &c->asker, o == OUTCOME_NONE ? OUTCOME_SYNTAX : o);
        return none;
    }
    c->queue_apart = true;
    return meta_route(&s->meta, c->queue_database, args[1])
        ->group; /* EXEC makes a plan */
}

/* A number that is wrong is refused by EXEC, as in Redis. */
static void queue_select(struct client *c, struct bytes number)
{
    if (database_read(number, &c->queue_database) == OUTCOME_NONE)
        c->queue_apart |= c->queue_database != c->asker.database;
}

static void queue(struct server *s, struct client *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args)
{
    if (!(command->flags & (CF_SHARD | CF_KEYLESS)) || (command->flags & CF_NOMULTI)) {
        char text[160];
        snprintf(text, sizeof text,
                 "ERR '%s' can't be part of a transaction, only commands on keys can",
                 command->name);
        asker_error(s, &c->asker, text);
        return;
    }
    const struct group_id group = queue_route(s, c, command, args, n_args);
    if (group.v == 0) return;
    const char *why = exec_refusal(s, c, args, n_args, command->flags);
    if (c->n_queued == FORWARD_COMMANDS_MAX) why = "ERR too many commands are queued";
    if (why != NULL) {
        asker_error(s, &c->asker, why);
        return;
    }
    if (!c->queue_keys && c->asker.n_watches == 0) c->queue_routed = s->meta.version;
    c->asker.queue_group = group;
    c->queue_keys |= command_next_key(command, 0, args, n_args) != 0;
    forward_put_command(&c->queue, args, n_args);
    c->n_queued++;
    if (command->id == COMMAND_SELECT) queue_select(c, args[1]);
    c->queue_writes |= (command->flags & CF_WRITE) != 0;
    asker_simple(s, &c->asker, "QUEUED");
}

static void multi(struct server *s, struct client *c)
{
    if (c->multi) {
        asker_plain_error(s, &c->asker, "ERR MULTI calls can not be nested");
        return;
    }
    c->multi = true;
    c->queue_database = c->asker.database;
    c->asker.failed = false;
    asker_simple(s, &c->asker, "OK");
}

static enum policy_read read_of(const struct server *s, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);
    const struct meta_keyspace *k = shard == NULL
                                        ? NULL
                                        : meta_keyspace(&s->meta, shard->keyspace);
    return k == NULL ? READ_LINEARIZABLE : k->policy.read;
}

static void exec_submit(struct server *s, struct client *c)
{
    struct request *r = request_new(s, FORWARD_EXEC, c->asker.queue_group, c->asker.resp);
    const struct forward f = {
        .kind = FORWARD_EXEC,
        .resp = c->asker.resp,
        .once = asker_once(&c->asker),
        .n_watches = c->asker.n_watches,
        .n_commands = c->n_queued,
    };

    forward_encode(&r->body, &f);
    buf_put(&r->body, c->watches.at, c->watches.len);
    buf_put(&r->body, c->queue.at, c->queue.len);
    r->origin = FROM_CLIENT;
    r->client = c->asker.conn;
    r->writes = c->queue_writes;
    r->reads_only = !c->queue_writes;
    r->by_sha = true;
    r->read = read_of(s, c->asker.queue_group);
    r->routed = c->queue_routed;
    r->database = c->asker.database;
    if (c->asker.n_watches > 0) r->position = asker_must_see(&c->asker, r->group);
    r->answer = answer_open(&c->asker);
    r->answer->pending = r;
    if (r->routed < s->meta.version_keyspaces) c->asker.none_older = r->routed;
    discard(c);
    request_submit(s, r);
    c->asker.routed = s->meta.version;
}

static void exec_apart(struct server *s, struct client *c)
{
    struct plan *p = plan_new(s, &c->asker, true);

    p->n_watches = c->asker.n_watches;
    p->watches = c->watches;
    buf_put(&p->watched_in, c->watched_in.at, c->watched_in.len);
    p->n_commands = c->n_queued;
    p->commands = c->queue;
    p->routed = c->queue_routed;
    c->watches = buf_new(s->mem);
    c->queue = buf_new(s->mem);
    const enum outcome o = may_lie_apart(s) ? plan_make(p, &c->asker) : OUTCOME_CROSSSLOT;
    discard(c);
    if (o == OUTCOME_NONE) {
        transact(s, &c->asker, p);
        return;
    }
    plan_free(p);
    asker_outcome(s, &c->asker, o);
}

/* A command whose keys lie in several shards. */
static void apart(struct server *s, struct client *c, const struct bytes *args,
                  uint32_t n_args)
{
    if (!may_lie_apart(s)) {
        asker_outcome(s, &c->asker, OUTCOME_CROSSSLOT);
        return;
    }
    struct plan *p = plan_new(s, &c->asker, false);
    forward_put_command(&p->commands, args, n_args);
    p->n_commands = 1;
    const enum outcome o = plan_make(p, &c->asker);
    if (o == OUTCOME_NONE) {
        transact(s, &c->asker, p);
        return;
    }
    plan_free(p);
    asker_outcome(s, &c->asker, o);
}

static bool watches_elsewhere(const struct client *c)
{
    for (size_t i = 0; i < c->watched_in.len; i++)
        if (c->watched_in.at[i] != c->asker.database) return true;
    return false;
}

static void exec(struct server *s, struct client *c)
{
    if (!c->multi) {
        asker_plain_error(s, &c->asker, "ERR EXEC without MULTI");
        return;
    }
    if (c->asker.failed) {
        discard(c);
        asker_plain_error(s, &c->asker, outcome_row(OUTCOME_EXECABORT)->text);
        return;
    }
    if (c->n_queued == 0 && c->asker.n_watches == 0) {
        discard(c);
        struct reply r = answer_now(&c->asker);
        reply_array(&r, 0);
        answer_now_done(s, &c->asker);
        return;
    }
    if (c->queue_apart || c->asker.watches_apart || watches_elsewhere(c))
        exec_apart(s, c);
    else
        exec_submit(s, c);
}

/* ---- WATCH ---- */

static bool is_error(struct bytes reply)
{
    /* A position that ends in this byte would be the 2^59th entry. */
    return reply.len > 0 && reply.at[reply.len - 1] == '\n';
}

struct watch {
    struct task task;
    struct plan *plan; /* a call for each of its shards */
};

/* If the keys have meanwhile become another shard's than those watched before, EXEC is answered that
 * they have changed. */
static void watches_keep(struct client *c, const struct task_result *last,
                         const struct plan_part *part)
{
    struct cursor in = cursor_of(last->bytes);
    struct forward f = {.n_watches = part->n_watches,
                        .watches = cursor_of(buf_bytes(&part->watches))};

    if (c->asker.n_watches == 0) {
        c->queue_routed = last->routed;
        c->asker.queue_group = last->group;
    }
    if (c->asker.queue_group.v != last->group.v) c->asker.watches_apart = true;
    for (uint32_t i = 0; i < f.n_watches; i++) {
        struct forward_watch w;
        uint64_t change;
        forward_next_watch(&f, &w);
        if (!get_u64(&in, &change)) return;
        w.change.v = change;
        forward_put_watch(&c->watches, &w);
        buf_put_u8(&c->watched_in, c->asker.database);
        c->asker.n_watches++;
    }
}

static void watch_call(struct server *s, struct watch *w, const struct plan_part *part)
{
    struct request *r = request_new(s, FORWARD_WATCH, part->group, 2);
    const struct forward f = {
        .kind = FORWARD_WATCH, .resp = 2, .n_watches = part->n_watches};

    forward_encode(&r->body, &f);
    buf_put(&r->body, part->watches.at, part->watches.len);
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    r->position = part->position;
    task_call(s, &w->task, r);
}

static bool watch_step(struct server *s, struct task *t)
{
    struct watch *w = (struct watch *)(void *)t;
    struct client *c = client_of(t->answer->asker);
    struct reply reply = {&t->answer->bytes, t->resp};

    if (t->n_calls > 0) {
        const struct plan_part *part = &w->plan->parts[t->n_calls - 1];
        if (t->last.outcome != OUTCOME_NONE || is_error(t->last.bytes))
            return task_pass(t);
        if (t->last.bytes.len != part->n_watches * sizeof(uint64_t))
            return task_fail(t, OUTCOME_NOLEADER);
        asker_note(&c->asker, t->last.group, t->last.seen, false);
        watches_keep(c, &t->last, part);
    }
    if (t->n_calls < w->plan->n_parts) {
        watch_call(s, w, &w->plan->parts[t->n_calls]);
        return false;
    }
    reply_ok(&reply);
    return true;
}

static void watch_end(struct server *s, struct task *t)
{
    (void)s;
    plan_free(((struct watch *)(void *)t)->plan);
}

static const struct task_kind watch_kind = {
    .size = sizeof(struct watch), .step = watch_step, .end = watch_end};

static enum outcome watch_plan(const struct server *s, const struct client *c,
                               struct plan *p, const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 1; i < n_args; i++) {
        const struct forward_watch w = {.key = args[i]};
        const enum outcome o = plan_watch(p, &w);
        if (o != OUTCOME_NONE) return o;
    }
    const bool together = p->n_parts == 1 && joins_group(c, p->parts[0].group);
    if (!together && !may_lie_apart(s)) return OUTCOME_CROSSSLOT;
    for (uint32_t i = 0; i < p->n_parts; i++)
        p->parts[i].position = asker_must_see(&c->asker, p->parts[i].group);
    return OUTCOME_NONE;
}

static void watch(struct server *s, struct client *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args)
{
    if (c->multi) {
        asker_plain_error(s, &c->asker, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    if (n_args - 1 > FORWARD_COMMANDS_MAX - c->asker.n_watches) {
        asker_error(s, &c->asker, "ERR too many keys are watched");
        return;
    }
    const char *why = exec_refusal(s, c, args + 1, n_args - 1, command->flags);
    if (why != NULL) {
        asker_error(s, &c->asker, why);
        return;
    }
    struct plan *p = plan_new(s, &c->asker, false);
    const enum outcome o = watch_plan(s, c, p, args, n_args);
    if (o != OUTCOME_NONE) {
        plan_free(p);
        asker_outcome(s, &c->asker, o);
        return;
    }
    struct watch *w = task_new(s, &c->asker, &watch_kind);
    w->plan = p;
    task_start(s, &w->task);
}

/* ---- KEYSPACE, SERVER ---- */

static void keyspace_look(struct server *s, struct client *c, const struct bytes *args,
                          uint32_t n_args)
{
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    struct reply r = answer_now(&c->asker);

    meta_command(&s->meta, NULL, args, n_args, &change, &r);
    answer_now_done(s, &c->asker);
    check(effects.len == 0);
    buf_free(&effects);
}

/* ---- the rest ---- */

/* A client that listens takes what it reads for a message, in RESP2. */
static bool reads_messages(const struct client *c)
{
    return c->asker.listeners != NULL && c->asker.resp == 2;
}

static void refuse_listener(struct server *s, struct client *c,
                            const struct command *command)
{
    char text[192];

    snprintf(text, sizeof text,
             "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / "
             "QUIT / RESET are allowed in this context",
             command->name);
    asker_error(s, &c->asker, text);
}

static void pong(struct server *s, struct client *c, struct bytes text)
{
    struct reply r = answer_now(&c->asker);

    reply_array(&r, 2);
    reply_bulk_str(&r, "pong");
    reply_bulk(&r, text);
    answer_now_done(s, &c->asker);
}

static void keyless(struct server *s, struct client *c, const struct command *command,
                    const struct bytes *args, uint32_t n_args)
{
    if (UNLIKELY(reads_messages(c)) && command->id == COMMAND_PING && n_args <= 2) {
        pong(s, c, n_args == 2 ? args[1] : BYTES_OF(""));
        return;
    }
    struct reply r = answer_now(&c->asker);
    const struct command_call call = {
        .command = command,
        .args = args,
        .n_args = n_args,
        .now = s->wall,
        .reply = &r,
        .reply_from = r.out->len,
        .scripts = s->scripts,
        .outbox = route_outbox(s),
    };

    if (command->id == COMMAND_UNWATCH) unwatch(c);
    command_run(&call);
    texts_command(s, command, args);
    answer_now_done(s, &c->asker);
    route_publish(s);
}

static void discard_command(struct server *s, struct client *c)
{
    if (!c->multi) {
        asker_plain_error(s, &c->asker, "ERR DISCARD without MULTI");
        return;
    }
    discard(c);
    asker_simple(s, &c->asker, "OK");
}

static void admin(struct server *s, struct client *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args)
{
    struct reply r = answer_now(&c->asker);
    const size_t start = r.out->len;

    admin_command(s, &c->asker, command, args, n_args, &r);
    if (s->config.limits.events == s->channel->wishes.events) {
        answer_now_done(s, &c->asker);
        return;
    }
    r.out->len = start; /* the OK of this CONFIG SET waits for the other servers */
    channel_confirm(s, &c->asker);
}

static void other(struct server *s, struct client *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args)
{
    switch ((int)command->id) { /* of all the commands, those about the connection */
    case COMMAND_AUTH: auth(s, c, args, n_args); return;
    case COMMAND_HELLO: hello(s, c, args, n_args); return;
    case COMMAND_MULTI: multi(s, c); return;
    case COMMAND_EXEC: exec(s, c); return;
    case COMMAND_DISCARD: discard_command(s, c); return;
    case COMMAND_WATCH: watch(s, c, command, args, n_args); return;
    case COMMAND_SELECT: database_select(s, c, args[1]); return;
    case COMMAND_SWAPDB: database_swap(s, c, args); return;
    case COMMAND_WAIT: wait_begin(s, &c->asker, args); return;
    case COMMAND_MONITOR: monitor_begin(s, &c->asker); return;
    case COMMAND_READONLY:
    case COMMAND_READWRITE: asker_simple(s, &c->asker, "OK"); return;
    case COMMAND_QUIT:
        asker_simple(s, &c->asker, "OK");
        c->closing = true;
        return;
    case COMMAND_RESET:
        session_reset(s, c);
        asker_simple(s, &c->asker, "RESET");
        return;
    case COMMAND_FAILOVER: failover_begin(s, &c->asker, args, n_args); return;
    case COMMAND_KEYSPACE_CREATE:
    case COMMAND_KEYSPACE_ALTER:
    case COMMAND_KEYSPACE_DROP:
    case COMMAND_SERVER_DRAIN:
    case COMMAND_SERVER_REMOVE:
    case COMMAND_SERVER_REPLACE:
    case COMMAND_SERVER_ACTIVATE:
        keyspace_change(s, &c->asker, command, args, n_args);
        return;
    case COMMAND_KEYSPACE_LIST:
    case COMMAND_KEYSPACE_INFO: keyspace_look(s, c, args, n_args); return;
    case COMMAND_KEYSPACE_DIGEST: admin_digest(s, &c->asker, args[2]); return;
    case COMMAND_KEYSPACE_HEALTH: admin_health(s, &c->asker, args, n_args); return;
    case COMMAND_SHARD_LIST: admin_shard_list(s, &c->asker, args, n_args); return;
    case COMMAND_FUNCTION_LOAD:
    case COMMAND_FUNCTION_RESTORE:
    case COMMAND_FUNCTION_DELETE:
    case COMMAND_FUNCTION_FLUSH: functions_change(s, &c->asker, args, n_args); return;
    case COMMAND_SESSION_TOKEN: token_give(s, c); return;
    case COMMAND_SESSION_RESUME: token_resume(s, c, args[2]); return;
    case COMMAND_BACKUP_BEGIN:
    case COMMAND_BACKUP_HOLD:
    case COMMAND_BACKUP_FIX:
    case COMMAND_BACKUP_NEXT:
    case COMMAND_BACKUP_END: backup_command(s, &c->asker, command, args, n_args); return;
    }
    if (command->id >= COMMAND_CLIENT && command->id < COMMAND_COMMAND)
        session_client_command(s, c, command, args, n_args);
    else if (command->id >= COMMAND_SUBSCRIBE)
        channel_command(s, &c->asker, command, args, n_args);
    else
        admin(s, c, command, args, n_args);
}

/* Inside MULTI these are carried out, all others queued. */
static bool is_of_multi(const struct command *command)
{
    switch ((int)command->id) {
    case COMMAND_EXEC:
    case COMMAND_DISCARD:
    case COMMAND_MULTI:
    case COMMAND_WATCH:
    case COMMAND_QUIT:
    case COMMAND_RESET: return true;
    }
    return false;
}

bool session_waits_for_all(const struct client *c, const struct command *command)
{
    if (command == NULL || c->multi) return false;
    if (command->flags & CF_FANOUT) return true;
    if (command->flags & CF_BLOCKING) return c->asker.lanes != NULL; /* it joins none */
    switch ((int)command->id) {
    case COMMAND_WATCH:
    case COMMAND_MONITOR: /* no line passes its OK */
    case COMMAND_PUBLISH: /* who hears of a write finds it */
    case COMMAND_SPUBLISH:
    case COMMAND_WAIT:
    case COMMAND_SWAPDB:
    case COMMAND_FAILOVER:
    case COMMAND_KEYSPACE_CREATE:
    case COMMAND_KEYSPACE_ALTER:
    case COMMAND_KEYSPACE_DROP:
    case COMMAND_KEYSPACE_DIGEST:
    case COMMAND_KEYSPACE_HEALTH:
    case COMMAND_SERVER_DRAIN:
    case COMMAND_SERVER_REMOVE:
    case COMMAND_SERVER_REPLACE:
    case COMMAND_SERVER_ACTIVATE:
    case COMMAND_FUNCTION_LOAD:
    case COMMAND_FUNCTION_RESTORE:
    case COMMAND_FUNCTION_DELETE:
    case COMMAND_FUNCTION_FLUSH:
    case COMMAND_SESSION_TOKEN:
    case COMMAND_SESSION_RESUME:
    case COMMAND_SHARD_LIST:
    case COMMAND_BACKUP_BEGIN:
    case COMMAND_BACKUP_HOLD:
    case COMMAND_BACKUP_FIX: return true;
    }
    return false;
}

bool session_wants_keys(const struct command *command)
{
    return command != NULL && (command->flags & (CF_SHARD | CF_FANOUT)) != 0;
}

/* The id of CLIENT REQUEST is for the next command; if that is MULTI, for its EXEC. */
static void once_step(struct client *c)
{
    if (!c->once_fresh && !c->multi) c->asker.once_len = 0;
    c->once_fresh = false;
}

/* True: it would be carried out twice although an id was given. */
static bool is_never_once(const struct command *command)
{
    return (command->flags & (CF_WRITE | CF_ADMIN)) != 0 &&
           (command->flags & CF_SHARD) == 0;
}

static void refuse_once(struct server *s, struct client *c, const struct command *command)
{
    char text[192];

    snprintf(
        text, sizeof text,
        "ERR CLIENT REQUEST is for commands on keys and for MULTI and EXEC; '%s' was "
        "not carried out",
        command->name);
    asker_error(s, &c->asker, text);
}

static void unknown(struct server *s, struct client *c, const struct bytes *args,
                    uint32_t n_args)
{
    const struct command *container;

    (void)command_find(args, n_args, &container);
    if (container != NULL)
        unknown_subcommand(s, c, container, args, n_args);
    else
        unknown_command(s, c, args, n_args);
}

void session_command(struct server *s, struct client *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args)
{
    const bool may_lack = command != NULL && database_may_lack(s, c, command);
    if (UNLIKELY(may_lack) && database_waits(s, c, command, args, n_args)) return;
    c->asker.reply_skip = c->reply_skip_next;
    c->reply_skip_next = false;
    once_step(c);
    c->asker.commands_total++;
    s->stats.commands++;
    if (UNLIKELY(command == NULL)) {
        unknown(s, c, args, n_args);
        return;
    }
    c->asker.last_command = command;
    if (UNLIKELY(c->asker.tracker != NULL || s->channel->monitors.count > 0) &&
        (!c->multi || is_of_multi(command)))
        observe_command(s, c, command, args, n_args);
    calls_begin(s, command, n_args);
    if (UNLIKELY(!command_arity_ok(command, n_args)))
        wrong_arity(s, c, command);
    else if (UNLIKELY(!c->asker.authenticated) && !(command->flags & CF_NOAUTH))
        asker_outcome(s, &c->asker, OUTCOME_NOAUTH);
    else if (UNLIKELY(reads_messages(c)) && !channel_allows(command))
        refuse_listener(s, c, command);
    else if (UNLIKELY(c->asker.once_len > 0) && !c->multi && is_never_once(command))
        refuse_once(s, c, command);
    else if (UNLIKELY(may_lack) && database_answers(s, c, command, args, n_args))
        return;
    else if (UNLIKELY(c->multi) && !is_of_multi(command))
        queue(s, c, command, args, n_args);
    else if (LIKELY(command->flags & CF_SHARD)) {
        if (UNLIKELY(command->flags & CF_BLOCKING) &&
            blocked_command(s, &c->asker, command, args, n_args))
            return;
        if (UNLIKELY(!request_command(s, &c->asker, command, args, n_args)))
            apart(s, c, args, n_args);
    } else if (command->flags & CF_FANOUT)
        fanout_begin(s, &c->asker, command, args, n_args, present_slots(s, &c->asker));
    else if ((command->flags & CF_KEYLESS) && command->id != COMMAND_SELECT)
        keyless(s, c, command, args, n_args);
    else
        other(s, c, command, args, n_args);
}
