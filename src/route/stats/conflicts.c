/* SPDX-License-Identifier: Apache-2.0 */
/* Implements CONFLICTS [keyspace] [COUNT count], which lists recent concurrent writes in
 * MODE multi, newest first.
 *
 * One replica of each MODE multi shard is asked for the last conflicts that it has seen
 * (src/shard/multi/site_versions.c). The reply contains the newest conflicts of all
 * shards. */
#include <stdlib.h>

#include "base/text.h"
#include "route/authorize.h"
#include "route/route.h"
#include "shard/keyspace_error.h"

enum { COUNT = 10, COUNT_MAX = 1000 };

struct conflict {
    int64_t ms;
    /* `at` and `len` are the offset and length of this conflict's encoded record in the
     * buffer conflicts.told. `error` is the length of the error text that follows the
     * record. */
    size_t at, len, error;
};

struct conflicts {
    struct task task;
    struct group_id *groups;
    uint32_t n_groups, cap, at;
    int64_t count;
    /* The encoded records of concurrent writes (conflicts), as received from the
     * shards. */
    struct buf told;
    struct buf found; /* Array of struct conflict, which locates each record in `told`. */
};

static void end(struct server *s, struct task *t)
{
    struct conflicts *c = (struct conflicts *)(void *)t;

    mem_free(s->mem, c->groups, c->cap * sizeof *c->groups);
    buf_free(&c->told);
    buf_free(&c->found);
}

/* ---- parsing a shard's reply ---- */

static bool take(struct conflicts *c, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    int64_t n;

    if (!reply_read_header(&in, '*', &n)) return false;
    for (; n >= 3; n -= 3) {
        struct conflict one = {.at = c->told.len};
        struct bytes told, error;
        if (!reply_read_header(&in, ':', &one.ms) || !reply_read_bulk(&in, &told) ||
            !reply_read_bulk(&in, &error))
            return false;
        one.len = told.len;
        one.error = error.len;
        buf_put(&c->told, told.at, told.len);
        buf_put(&c->told, error.at, error.len);
        buf_put(&c->found, &one, sizeof one);
    }
    return true;
}

/* ---- writing the reply ---- */

static int newest_first(const void *a, const void *b)
{
    const struct conflict *x = a, *y = b;

    return x->ms != y->ms ? (x->ms < y->ms ? 1 : -1) : (x->at > y->at) - (x->at < y->at);
}

static void put_name(const struct server *s, struct reply *r, uint32_t id)
{
    const struct meta_server *server = meta_server(&s->meta, (struct server_id){id});

    if (server != NULL)
        reply_bulk(r, (struct bytes){(const uint8_t *)server->name.at, server->name.len});
    else
        reply_bulk_int(r, id);
}

static void put_value(const struct server *s, struct reply *r, struct cursor *in)
{
    struct bytes value;
    uint32_t id;
    uint8_t none;

    if (!get_u32(in, &id) || !get_u8(in, &none) || !get_blob(in, &value)) {
        in->at = in->end;
        reply_null(r);
        return;
    }
    reply_array(r, 2);
    put_name(s, r, id);
    if (none)
        reply_null(r);
    else
        reply_bulk(r, value);
}

static uint32_t values_in(struct cursor in)
{
    struct bytes value;
    uint32_t id, n = 0;
    uint8_t none;

    while (get_u32(&in, &id) && get_u8(&in, &none) && get_blob(&in, &value))
        n++;
    return n;
}

/* Writes one field of a RESP map: `name`, and an array of the next `n` conflicting values
 * that are encoded in `in`. */
static void put_values(const struct server *s, struct reply *r, const char *name, struct cursor in,
                       uint32_t n)
{
    reply_bulk_str(r, name);
    reply_array(r, n);
    for (uint32_t i = 0; i < n; i++)
        put_value(s, r, &in);
}

static void put_conflict(const struct server *s, const struct conflicts *c, struct reply *r,
                         const struct conflict *one)
{
    struct cursor in = cursor_of((struct bytes){c->told.at + one->at, one->len});
    struct bytes key = {NULL, 0};
    uint8_t policy = 0;

    const bool ok = get_u8(&in, &policy) && policy > 0 && policy < CONFLICT_END &&
                    get_blob(&in, &key);
    const uint32_t n = ok ? values_in(in) : 0;
    reply_map(r, 7);
    reply_map_field_int(r, "time-ms", one->ms);
    reply_bulk_str(r, "key");
    reply_bulk(r, key);
    reply_map_field_str(r, "policy", ok ? policy_conflict_name((enum policy_conflict)policy) : "");
    reply_bulk_str(r, "kept");
    if (n > 0)
        put_value(s, r, &in);
    else
        reply_null(r);
    const uint32_t n_others = n > 0 ? n - 1 : 0;
    put_values(s, r, "aside", in, n_others);
    reply_bulk_str(r, "error");
    reply_bulk(r, (struct bytes){c->told.at + one->at + one->len, one->error});
    /* The reply has the same values under two names: the standard name "other-values",
     * and the older name "aside" above. */
    put_values(s, r, "other-values", in, n_others);
}

static void answer(const struct server *s, struct conflicts *c)
{
    struct reply r = {&c->task.answer->bytes, c->task.resp};
    struct conflict *found = (struct conflict *)(void *)c->found.at;
    const size_t there = c->found.len / sizeof *found;
    const size_t n = there < (size_t)c->count ? there : (size_t)c->count;

    if (there > 0) qsort(found, there, sizeof *found, newest_first);
    reply_array(&r, n);
    for (size_t i = 0; i < n; i++)
        put_conflict(s, c, &r, &found[i]);
}

/* ---- querying the shards in turn ---- */

static bool step(struct server *s, struct task *t)
{
    struct conflicts *c = (struct conflicts *)(void *)t;
    char text[I64_TEXT_MAX];

    if (t->n_calls > 0) {
        if (t->last.outcome != ERROR_NONE) return task_fail(t, t->last.outcome);
        /* The shard replied with an error. */
        if (!take(c, t->last.bytes)) return task_pass(t);
        c->at++;
    }
    if (c->at == c->n_groups) {
        answer(s, c);
        return true;
    }
    const struct bytes args[2] = {
        BYTES_OF("CONFLICTS"),
        {(const uint8_t *)text, format_i64(text, c->count)},
    };
    struct request *r = request_new(s, FORWARD_COMMANDS, c->groups[c->at], 2);
    const struct forward head = {.kind = FORWARD_COMMANDS,
                                 .resp_version = 2,
                                 .caller = caller_encode_keys(s, t->answer->client_ctx,
                                                              command_by_id(COMMAND_CONFLICTS),
                                                              NULL),
                                 .n_commands = 1};
    forward_encode(&r->body, &head);
    forward_put_command(&r->body, args, 2);
    r->reads_only = true;
    r->read = READ_ANY;
    task_call(s, t, r);
    return false;
}

/* Parses the arguments of CONFLICTS. Returns false, after replying with an error, if they
 * are invalid. */
static bool read_args(struct server *s, struct client_ctx *a, const struct bytes *args,
                      uint32_t n_args, const struct meta_keyspace **only, int64_t *count)
{
    uint32_t i = 1;

    *only = NULL;
    *count = COUNT;
    if (n_args % 2 == 0) {
        *only = meta_keyspace_by_name(&s->meta, args[i++]);
        if (*only == NULL) {
            client_ctx_error_code(s, a, ERROR_NOKEYSPACE);
            return false;
        }
        if ((*only)->policy.mode != MODE_MULTI) {
            char text[ERROR_FORMAT_MAX];
            client_ctx_error(s, a,
                             keyspace_error_format(ERROR_NEEDS_MULTI, "conflicts", *only, text));
            return false;
        }
    }
    if (i == n_args) return true;
    if (i + 2 != n_args || !bytes_equal_nocase(args[i], "count")) {
        client_ctx_error_code(s, a, ERROR_SYNTAX);
        return false;
    }
    if (parse_i64(args[i + 1], count) && *count > 0 && *count <= COUNT_MAX) return true;
    client_ctx_error(s, a, "ERR COUNT must be a number from 1 to 1000");
    return false;
}

void conflicts_begin(struct server *s, struct client_ctx *a, const struct bytes *args,
                     uint32_t n_args)
{
    static const struct task_kind conflicts = {
        .size = sizeof(struct conflicts), .step = step, .end = end};
    const struct meta_keyspace *only;
    int64_t count;

    if (!read_args(s, a, args, n_args, &only, &count)) return;
    struct conflicts *c = task_new(s, a, &conflicts);
    c->count = count;
    c->told = buf_new(s->mem);
    c->found = buf_new(s->mem);
    c->cap = s->meta.n_shards;
    c->groups = mem_alloc(s->mem, c->cap * sizeof *c->groups);
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        const struct meta_keyspace *k = meta_keyspace(&s->meta, shard->keyspace);
        if (k == NULL || k->policy.mode != MODE_MULTI || (only != NULL && only != k)) continue;
        c->groups[c->n_groups++] = shard->group;
    }
    task_start(s, &c->task);
}
