/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the transactions of the cross-shard workload, and records their replies and their
 * committed effects. cross_shard_state.h defines the terms. */
#include "sim/workloads/cross_shard_state.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "data/error_code.h"
#include "shard/txn/txn.h"
#include "sim/checkers/reshard_check.h"

void *cross_shard_more(struct mem *mem, void *old, uint32_t n, uint32_t *cap, size_t size)
{
    const uint32_t had = *cap;

    if (n < had) return old;
    *cap = had > 0 ? had * 2 : 16;
    return mem_resize(mem, old, had * size, *cap * size);
}

/* ---- requests ---- */

static uint32_t key_at(struct cross_shard *x, uint32_t place)
{
    const uint32_t key = x->places[place];

    if (key < x->n_keys && x->keys[key].asked < WRITES_PER_KEY) return key;
    x->keys = cross_shard_more(&x->world->mem, x->keys, x->n_keys, &x->keys_cap, sizeof *x->keys);
    x->keys[x->n_keys] = (struct key){0};
    return x->places[place] = x->n_keys++;
}

static uint32_t deed_new(struct cross_shard *x, struct deed d)
{
    x->deeds = cross_shard_more(&x->world->mem, x->deeds, x->n_deeds, &x->deeds_cap,
                                sizeof *x->deeds);
    x->deeds[x->n_deeds] = d;
    return x->n_deeds++;
}

static void draw_touch(struct one *c, const struct deed *d, struct touch *t)
{
    const bool exec = d->form == FORM_EXEC;

    t->reads = d->form == FORM_MGET || d->form == FORM_WATCH || d->in_multi;
    t->writes = d->form != FORM_MGET && d->form != FORM_WATCH;
    if (exec) {
        t->writes = prng_chance(&c->prng, 600);
        t->reads = !t->writes || prng_chance(&c->prng, 400);
        t->deletes = t->writes && prng_chance(&c->prng, 150);
    }
    t->calls = prng_chance(&c->prng, 150);
    t->under = (exec && !t->deletes) || d->form == FORM_APPEND ? t->key : NO_KEY;
}

/* Makes the EXEC rename or copy the first key to the second key. The EXEC appends to the
 * first key beforehand, so that the key exists. */
static void draw_move(struct one *c, struct deed *d)
{
    struct touch *from = &d->of[0], *to = &d->of[1];

    d->moves = prng_chance(&c->prng, 500) ? FORM_RENAME : FORM_COPY;
    from->writes = to->writes = true;
    from->deletes = to->deletes = false;
    from->under = d->moves == FORM_RENAME ? NO_KEY : from->key;
    to->under = from->key;
}

/* Returns a random TTL in milliseconds, or 0 for no TTL. If the test plan has the flag
 * PLAN_DEADLINES, many TTLs are as short as the differences between the servers'
 * clocks. */
static uint32_t draw_ttl_ms(struct one *c)
{
    const bool many = (c->all->world->plan->traits & PLAN_DEADLINES) != 0;

    if (!prng_chance(&c->prng, many ? 400 : 100)) return 0;
    return (uint32_t)prng_range(&c->prng, 20, many ? 500 : 2000);
}

static void draw_touches(struct one *c, struct deed *d)
{
    /* Half of the transactions compete for the same keys. */
    const bool busy = prng_chance(&c->prng, 500);
    const uint32_t from = busy ? 0 : (uint32_t)prng_below(&c->prng, PLACES);
    const bool exec = d->form == FORM_EXEC;
    const bool only_reads = exec && prng_chance(&c->prng, 150);
    const bool fresh = form_is_new(d->form) && prng_chance(&c->prng, 600);

    d->in_multi = (d->form == FORM_MSETNX || form_moves(d->form)) && prng_chance(&c->prng, 400);
    d->n = (uint32_t)prng_range(&c->prng, 1, TOUCHED_MAX);
    if (d->form == FORM_APPEND || form_moves(d->form)) d->n = 1;
    for (uint32_t i = 0; i < d->n; i++) {
        const uint32_t place = (from + i) % PLACES;
        if (fresh) c->all->places[place] = NO_KEY;
        d->of[i].key = key_at(c->all, place);
        draw_touch(c, d, &d->of[i]);
        if (only_reads) d->of[i] = (struct touch){.key = d->of[i].key, .reads = true};
    }
    if (exec && !only_reads && d->n > 1 && prng_chance(&c->prng, 250)) draw_move(c, d);
    if ((exec && d->of[0].writes) || form_moves(d->form)) d->lives_ms = draw_ttl_ms(c);
    d->lacks = d->lives_ms > 0;
    d->strays = exec && (c->all->world->plan->traits & PLAN_STRAYS) != 0 &&
                prng_chance(&c->prng, 300);
}

/* Makes the EXEC transaction `d` use the keys of the preceding WATCH request `watch`. The
 * EXEC writes the first key and a random subset of the other keys. */
static void take_watched(struct one *c, struct deed *d, const struct deed *watch)
{
    d->watched = true;
    d->n = watch->n;
    for (uint32_t i = 0; i < d->n; i++) {
        d->of[i] = watch->of[i];
        d->of[i].writes = i == 0 || prng_chance(&c->prng, 500);
        d->of[i].under = d->of[i].key;
    }
}

static void put_keys(struct buf *out, const char *name, const struct deed *d, uint32_t word)
{
    buf_putf(out, "%s", name);
    for (uint32_t i = 0; i < d->n; i++) {
        buf_putf(out, " own:k%" PRIu32, d->of[i].key);
        if (d->of[i].writes) buf_putf(out, " %" PRIu32 ".", word);
    }
    buf_putf(out, "\r\n");
}

/* Adds to `out` a command that appends the transaction number `word` to the key t->key.
 * The APPEND is wrapped in a script if t->calls is set. Inside an EXEC, that script
 * declares the key in KEYS. `alone` means that the command is not part of an EXEC. The
 * script then declares a different key of the same shard, and builds the real key name
 * from ARGV. */
static void put_append(struct buf *out, const struct touch *t, uint32_t word, bool alone)
{
    const uint32_t key = t->key;

    if (!t->calls)
        buf_putf(out, "APPEND own:k%" PRIu32 " %" PRIu32 ".\r\n", key, word);
    else if (alone)
        buf_putf(out,
                 "EVAL return(redis.call([[APPEND]],[[own:k]]..ARGV[1],ARGV[2])) 1 "
                 "own:{own:k%" PRIu32 "} %" PRIu32 " %" PRIu32 ".\r\n",
                 key, key, word);
    else
        buf_putf(out,
                 "EVAL return(redis.call([[APPEND]],KEYS[1],ARGV[1])) 1 own:k%" PRIu32 " %" PRIu32
                 ".\r\n",
                 key, word);
}

/* Adds to `out` a RENAME or COPY from the transaction's first key to the second key. A
 * RENAME is followed by an APPEND of the number `word`, which creates the first key
 * again. */
static void put_moved(struct buf *out, const struct deed *d, uint32_t word)
{
    const bool copies = d->moves == FORM_COPY;

    buf_putf(out, "%s own:k%" PRIu32 " own:k%" PRIu32 "%s\r\n", copies ? "COPY" : "RENAME",
             d->of[0].key, d->of[1].key, copies ? " REPLACE" : "");
    if (!copies) put_append(out, &d->of[0], word, false);
}

static void put_exec(struct buf *out, const struct deed *d, uint32_t word)
{
    buf_putf(out, "MULTI\r\n");
    for (uint32_t i = 0; i < d->n; i++) {
        const struct touch *t = &d->of[i];
        if (t->reads && !d->watched) buf_putf(out, "GET own:k%" PRIu32 "\r\n", t->key);
        if (t->deletes) buf_putf(out, "DEL own:k%" PRIu32 "\r\n", t->key);
        if (i == 1 && d->moves != 0)
            put_moved(out, d, word);
        else if (t->writes)
            put_append(out, t, word, false);
        if (i == 0 && d->lives_ms > 0)
            buf_putf(out, "PEXPIRE own:k%" PRIu32 " %" PRIu32 "\r\n", t->key, d->lives_ms);
    }
    if (d->strays) buf_putf(out, "SET stray:k%" PRIu32 " %" PRIu32 ".\r\n", word % 3, word);
    buf_putf(out, "EXEC\r\n");
}

static void put_new(struct buf *out, const struct deed *d, uint32_t word)
{
    static const char *const names[FORMS] = {
        [FORM_RENAME] = "RENAME", [FORM_RENAMENX] = "RENAMENX", [FORM_COPY] = "COPY"};

    if (d->in_multi) buf_putf(out, "MULTI\r\n");
    if (form_moves(d->form)) {
        buf_putf(out, "SET own:s%" PRIu32 " %" PRIu32 ".", word, word);
        if (d->lives_ms > 0) buf_putf(out, " PX %" PRIu32, d->lives_ms);
        buf_putf(out, "\r\n");
    }
    for (uint32_t i = 0; d->in_multi && i < d->n; i++)
        buf_putf(out, "GET own:k%" PRIu32 "\r\n", d->of[i].key);
    if (d->form == FORM_MSETNX)
        put_keys(out, "MSETNX", d, word);
    else
        buf_putf(out, "%s own:s%" PRIu32 " own:k%" PRIu32 "\r\n", names[d->form], word,
                 d->of[0].key);
    if (d->in_multi) buf_putf(out, "EXEC\r\n");
}

/* Adds to `out` the commands that drop the keyspace "stray" if `word` is even, or create
 * that keyspace if `word` is odd. KEYSPACE CREATE fails while the default keyspace has
 * keys with the prefix "stray:", so those keys are deleted first. */
static void put_keyspace(struct buf *out, uint32_t word)
{
    if (word % 2 == 0)
        buf_putf(out, "KEYSPACE DROP stray\r\n");
    else
        buf_putf(out, "DEL stray:k0 stray:k1 stray:k2\r\n"
                      "KEYSPACE CREATE stray MODE raft SHARDS 3\r\n");
}

static void put_deed(struct buf *out, const struct deed *d, uint32_t word)
{
    switch (d->form) {
    case FORM_EXEC: put_exec(out, d, word); break;
    case FORM_MGET: put_keys(out, "MGET", d, word); break;
    case FORM_MSET: put_keys(out, "MSET", d, word); break;
    case FORM_WATCH:
        put_keys(out, "WATCH", d, word);
        put_keys(out, "MGET", d, word);
        break;
    case FORM_APPEND: put_append(out, &d->of[0], word, true); break;
    case FORM_MSETNX:
    case FORM_RENAME:
    case FORM_RENAMENX:
    case FORM_COPY: put_new(out, d, word); break;
    case FORM_KEYSPACE: put_keyspace(out, word); break;
    case FORM_END:
    case FORMS: check(false);
    }
}

static enum form draw_form(struct one *c)
{
    static const struct {
        uint8_t below;
        enum form form;
    } forms[] = {{40, FORM_EXEC},   {52, FORM_MGET},     {58, FORM_MSET},
                 {73, FORM_APPEND}, {88, FORM_WATCH},    {91, FORM_MSETNX},
                 {95, FORM_RENAME}, {98, FORM_RENAMENX}, {100, FORM_COPY}};
    const bool orders = c->index == 0 && (c->all->world->plan->traits & PLAN_STRAYS) != 0;
    const uint64_t dice = prng_below(&c->prng, 100);
    uint32_t i = 0;

    if (orders && prng_chance(&c->prng, 100)) return FORM_KEYSPACE;
    while (dice >= forms[i].below)
        i++;
    return forms[i].form;
}

static void ask(struct one *c)
{
    struct cross_shard *x = c->all;
    struct buf out = buf_new(&x->world->mem);
    const uint32_t before = c->deed;
    c->deed = deed_new(x, (struct deed){.form = c->watches ? FORM_EXEC : draw_form(c),
                                        .client = c->index,
                                        .call = x->world->time.now_ns});
    struct deed *d = &x->deeds[c->deed];

    if (c->watches)
        take_watched(c, d, &x->deeds[before]);
    else if (d->form != FORM_KEYSPACE)
        draw_touches(c, d);
    for (uint32_t i = 0; i < d->n; i++)
        x->keys[d->of[i].key].asked += d->of[i].writes;
    c->watches = d->form == FORM_WATCH;
    put_deed(&out, d, c->deed);
    c->answers_left = 0;
    for (size_t i = 0; i < out.len; i++)
        c->answers_left += out.at[i] == '\n';
    buf_put_u8(&out, 0);
    world_log(x->world, "     client %" PRIu32 " sends to s%" PRIu32 ": %.*s", c->index,
              c->caller.target + 1, (int)out.len - 3, (const char *)out.at);
    caller_ask(&c->caller, (const char *)out.at);
    buf_free(&out);
    if (d->form == FORM_EXEC) faults_moment(x->world, MOMENT_ASKED, c->caller.target);
}

/* ---- replies ---- */

/* Returns the outcome that an error reply implies. Fails the run if the error is neither
 * safe to retry nor uncertain. */
static enum deed_state state_of_error(const struct one *c, const struct deed *d, struct bytes text)
{
    if (d->form == FORM_KEYSPACE) return DEED_REFUSED;
    if (d->lacks && bytes_equal(text, bytes_of_str(error_by_code(ERROR_NO_SUCH_KEY)->text)))
        return DEED_REFUSED;
    reshard_check_error(c->all->world, text);
    for (enum error_code o = ERROR_NONE + 1; o < ERROR_END; o++) {
        const struct error_info *row = error_by_code(o);
        const size_t len = strlen(row->code);
        if (text.len <= len || text.at[len] != ' ' || memcmp(text.at, row->code, len) != 0)
            continue;
        if (row->retry == ERROR_uncertain) return DEED_UNKNOWN;
        if (row->retry == ERROR_safe || o == ERROR_EXECABORT) return DEED_REFUSED;
    }
    world_fail(c->all->world, "a client received an unexpected error: %.*s",
               (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
}

static void take_read(struct touch *t, const struct parsed_part *p)
{
    t->read = p->type == '_' ? 0 : hash64(p->b);
}

static uint64_t take_length(struct one *c, const struct parsed_part *p)
{
    if (p->type != ':') world_fail(c->all->world, "APPEND returned a reply of type %c", p->type);
    return (uint64_t)p->n;
}

/* Checks the reply to a RENAME or COPY inside an EXEC, and advances `*p` past that reply.
 * Records the expected length of the destination key's value, which is the length of the
 * source key's value. */
static void take_moved(struct one *c, struct deed *d, const struct parsed_part **p)
{
    const bool copies = d->moves == FORM_COPY;
    const struct parsed_part *told = (*p)++;

    if (told->type != (copies ? ':' : '+') || (copies && told->n != 1))
        world_fail(c->all->world, "RENAME or COPY of an existing key failed");
    d->of[1].length = d->of[0].length;
    if (!copies) d->of[0].length = take_length(c, (*p)++);
}

static void take_exec(struct one *c, struct deed *d, const struct parsed_part *p)
{
    for (uint32_t i = 0; i < d->n; i++) {
        struct touch *t = &d->of[i];
        if (t->reads && !d->watched) take_read(t, p++);
        p += t->deletes;
        if (i == 1 && d->moves != 0)
            take_moved(c, d, &p);
        else if (t->writes)
            t->length = take_length(c, p++);
        p += i == 0 && d->lives_ms > 0;
    }
}

static void take_replies(struct one *c, struct deed *d, const struct parsed_part *p)
{
    const bool array = d->form == FORM_EXEC || d->form == FORM_MGET || d->form == FORM_WATCH ||
                       d->in_multi;

    if (array != (p->type == '*'))
        world_fail(c->all->world, "a reply is an array where none is expected, or the reverse");
    p += array;
    if (d->form == FORM_EXEC) {
        take_exec(c, d, p);
        return;
    }
    /* If MULTI wraps a RENAME or COPY, the first reply is that of the SET that creates
     * the source key. Skip that reply. */
    p += d->in_multi && form_moves(d->form);
    for (uint32_t i = 0; i < d->n; i++)
        if (d->of[i].reads) take_read(&d->of[i], p++);
    if (d->form == FORM_APPEND) d->of[0].length = take_length(c, p);
    d->declined = form_is_new(d->form) && p->n == 0;
}

static void end_deed(struct one *c, enum deed_state state)
{
    static const enum mark marks[] = {
        [DEED_DONE] = MARK_answered, [DEED_REFUSED] = MARK_refused, [DEED_UNKNOWN] = MARK_unknown};
    struct deed *d = &c->all->deeds[c->deed];

    d->state = state;
    d->done = state == DEED_DONE ? c->all->world->time.now_ns : UINT64_MAX;
    c->all->world->report.marks[marks[state]]++;
    if (d->form == FORM_WATCH && state != DEED_DONE) c->watches = false;
}

static void note_done(struct world *w, const struct deed *d, uint32_t word)
{
    const bool moved = d->moves != 0 || (form_moves(d->form) && !d->declined);

    w->report.marks[MARK_transactions] += d->form == FORM_EXEC;
    w->report.marks[MARK_moved] += moved;
    if (d->form == FORM_KEYSPACE)
        w->report.marks[word % 2 == 0 ? MARK_keyspaces_dropped : MARK_keyspaces_made]++;
}

static void handle_reply(void *ctx, const struct parsed_reply *a)
{
    struct one *c = ctx;
    struct world *w = c->all->world;
    struct deed *d = &c->all->deeds[c->deed];
    const struct parsed_part *p = &a->parts[0];

    if (c->answers_left == 0) world_fail(w, "a reply arrived without a request");
    if (d->form == FORM_WATCH && c->answers_left == 2 && p->type == '-') c->watches = false;
    if (--c->answers_left > 0) {
        /* This is not the last reply of the request. An error here may mean that the SET
         * that creates the source key of a RENAME or COPY failed, so allow a later "no
         * such key" error. */
        d->lacks |= p->type == '-';
        return;
    }
    world_log(w, "     client %" PRIu32 ", transaction %" PRIu32 ": s%" PRIu32 " replies %c%.*s",
              c->index, c->deed, c->caller.target + 1, p->type,
              (int)(p->b.len < 60 ? p->b.len : 60), (const char *)p->b.at);
    if (p->type == '-') {
        end_deed(c, state_of_error(c, d, p->b));
    } else if (p->type == '_' && d->watched) {
        w->report.marks[MARK_watches_broken]++;
        end_deed(c, DEED_REFUSED);
    } else {
        take_replies(c, d, p);
        note_done(w, d, c->deed);
        end_deed(c, DEED_DONE);
    }
    /* WATCH or the following MGET has failed, but the server may still watch the keys.
     * Reconnect to clear that state. */
    if (d->form == FORM_WATCH && !c->watches) caller_give_up(&c->caller);
}

static void lose_reply(void *ctx)
{
    struct one *c = ctx;

    if (c->answers_left > 0) end_deed(c, DEED_UNKNOWN);
    c->answers_left = 0;
    c->watches = false;
}

/* ---- connections and timers ---- */

static void on_tick(void *ctx, uint64_t index, uint64_t unused)
{
    struct world *w = ctx;
    struct one *c = &w->cross_shard->list[index];

    (void)unused;
    if (caller_tick(&c->caller, c->answers_left > 0) && c->answers_left == 0 &&
        w->cross_shard->asking)
        ask(c);
    const uint64_t most_ms = prng_chance(&c->prng, 700) ? 60 : 400;
    timeline_at(&w->time, w->time.now_ns + prng_range(&c->prng, 2, most_ms) * NS_PER_MS, on_tick, w,
                index, 0);
}

struct cross_shard *cross_shard_new(struct world *w)
{
    if ((w->plan->traits & PLAN_CROSS_SHARD) == 0) return NULL;

    struct cross_shard *x = mem_alloc_zeroed(&w->mem, sizeof *x);
    x->world = w;
    for (uint32_t i = 0; i < PLACES; i++)
        x->places[i] = UINT32_MAX;
    for (uint32_t i = 0; i < CALLERS; i++) {
        struct one *c = &x->list[i];
        c->all = x;
        c->index = i;
        c->prng = prng_for(w->seed, PRNG_CLIENTS + 500 + i);
        c->caller = (struct caller_permissions){.world = w,
                                                .node = WORKLOAD_NODE + i,
                                                .target = i % w->plan->machines,
                                                .in = buf_new(&w->mem),
                                                .answered = handle_reply,
                                                .gone = lose_reply,
                                                .ctx = c};
    }
    return x;
}

void cross_shard_begin(struct world *w)
{
    if (w->cross_shard == NULL) return;
    w->cross_shard->asking = true;
    for (uint32_t i = 0; i < CALLERS; i++)
        on_tick(w, i, 0);
}

void cross_shard_finish(struct world *w)
{
    if (w->cross_shard != NULL) w->cross_shard->asking = false;
}

bool cross_shard_finished(struct world *w)
{
    for (uint32_t i = 0; w->cross_shard != NULL && i < CALLERS; i++)
        if (w->cross_shard->list[i].answers_left > 0) return false;
    return true;
}

bool cross_shard_forgotten(struct world *w)
{
    uint32_t prepared;

    for (uint32_t i = 0; w->cross_shard != NULL && i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        const struct shard *s;
        for (uint32_t k = 0; m->process != NULL;) {
            if ((s = server_next_replica(m->process->server, &k)) == NULL) break;
            if (shard_txn_count(s, &prepared) > 0) return false;
        }
    }
    return true;
}

/* ---- committed log entries ---- */

/* Parses a value such as "12.17.", which lists the numbers of the transactions that
 * appended to the key. Returns the last number. Stores the length of the text before that
 * number in `before`. */
static uint32_t last_word(struct bytes value, size_t *before)
{
    int64_t word = 0;
    size_t at = value.len;

    check(at > 1 && value.at[at - 1] == '.');
    for (at--; at > 0 && value.at[at - 1] != '.';)
        at--;
    check(parse_i64((struct bytes){value.at + at, value.len - 1 - at}, &word));
    *before = at;
    return (uint32_t)word;
}

static void add_version(struct cross_shard *x, uint32_t number, struct version v)
{
    struct key *k = &x->keys[number];

    check(number < x->n_keys && v.deed < x->n_deeds);
    /* If a transaction writes a key twice in one log entry, clients see only the last
     * value. Replace the value (version) that was recorded for the first write.
     * Standalone APPEND commands can share a log entry too, but each is a separate
     * transaction and keeps its own version. */
    if (k->n > 0 && k->versions[k->n - 1].index == v.index && k->versions[k->n - 1].hash != 0 &&
        x->deeds[v.deed].form != FORM_APPEND)
        k->n--;
    v.nth = k->n;
    k->versions = cross_shard_more(&x->world->mem, k->versions, k->n, &k->cap, sizeof *k->versions);
    k->versions[k->n++] = v;
}

static void note_version(struct cross_shard *x, uint32_t number, uint64_t index, struct bytes value)
{
    size_t before;
    const uint32_t deed = last_word(value, &before);

    add_version(x, number,
                (struct version){
                    .index = index,
                    .deed = deed,
                    .hash = hash64(value),
                    .before = before == 0 ? 0 : hash64((struct bytes){value.at, before}),
                    .length = value.len,
                });
}

static void note_end(struct cross_shard *x, uint32_t number, uint64_t index)
{
    const struct touch t = {.key = number, .writes = true, .under = NO_KEY};
    const struct deed d = {
        .form = FORM_END, .state = DEED_UNKNOWN, .done = UINT64_MAX, .n = 1, .of = {t}};

    x->keys[number].ended = true;
    x->world->report.marks[MARK_lapsed]++;
    add_version(x, number, (struct version){.index = index, .deed = deed_new(x, d)});
}

/* Handles the committed change `e` to a shard's record of a two-phase commit. If the
 * shard has just prepared a transaction, triggers the faults that wait for
 * MOMENT_PREPARED, before the coordinator learns the shard's vote. Also triggers
 * MOMENT_AGAIN if the coordinator is retrying an aborted transaction. Such a retry
 * prepares one shard at a time. */
static void note_part(struct world *w, const struct effect *e)
{
    const uint32_t server = load_u32le(e->key.at + 1);
    const uint64_t number = load_u64le(e->key.at + 13);

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *process = w->machines[i].process;
        struct tries *t = &w->cross_shard->tries[i];
        if (process == NULL || server_get_id(process->server).v != server) continue;
        if (e->kind == EFFECT_DELETE) {
            t->again |= number == t->newest;
        } else if (e->value.at[1] == TXN_PREPARED && number > t->newest) {
            faults_moment(w, MOMENT_PREPARED, i);
            if (t->again) faults_moment(w, MOMENT_AGAIN, i);
            *t = (struct tries){.newest = number};
        }
    }
}

static bool is_numbered(struct bytes key, const char *prefix, uint32_t *number)
{
    const size_t len = strlen(prefix);
    int64_t n;

    if (key.len <= len || memcmp(key.at, prefix, len) != 0 ||
        !parse_i64((struct bytes){key.at + len, key.len - len}, &n))
        return false;
    *number = (uint32_t)n;
    return true;
}

/* Records one change (effect) from a committed log entry in the history of the workload's
 * keys. For the keys that all transactions share (own:k...), a deletion is recorded only
 * if the key expired. Clients never see other deletions of those keys, because a
 * transaction that deletes such a key writes the key again in the same log entry. */
static void note_effect(struct cross_shard *x, uint64_t index, const struct effect *e)
{
    const bool ends = (e->flags & EFFECT_EXPIRED) != 0;
    uint32_t number;
    size_t before;

    if (is_numbered(e->key, "own:k", &number)) {
        if (e->kind == EFFECT_PUT) note_version(x, number, index, e->value);
        if (e->kind == EFFECT_DELETE && ends) note_end(x, number, index);
    } else if (is_numbered(e->key, "own:s", &number)) {
        x->deeds[number].besides += e->kind == EFFECT_DELETE && !ends;
    } else if (is_numbered(e->key, "stray:k", &number) && e->kind == EFFECT_PUT) {
        x->deeds[last_word(e->value, &before)].besides++;
    }
}

void cross_shard_committed(struct world *w, struct group_id group, uint64_t index,
                           const struct raft_entry *e)
{
    struct effect effect;

    if (w->cross_shard == NULL || group.v == 0) return;
    w->cross_shard->gaps |= e == NULL;
    if (e == NULL || e->kind != RAFT_COMMAND) return;
    struct cursor in = entry_effects_cursor(e->payload, NULL);
    /* A resharding moves keys to shards with higher group ids, so this number orders the
     * changes of a key across shards. */
    const uint64_t order = (uint64_t)group.v << 32 | index;
    while (effect_decode(&in, &effect) == EFFECT_OK) {
        const bool is_system = (effect.flags & EFFECT_SYSTEM) != 0;
        if (!is_system && !reshard_holds_copy(w, group, effect.key))
            note_effect(w->cross_shard, order, &effect);
        if (is_system && effect.key.at[0] == SYSTEM_TXN) note_part(w, &effect);
    }
}
