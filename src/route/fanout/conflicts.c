/* SPDX-License-Identifier: Apache-2.0 */
/* Implements CONFLICTS [keyspace] [COUNT count], which lists recent concurrent writes in MODE
 * multi, newest first.
 *
 * The command queries one replica of each MODE multi shard for the last conflicts that the replica
 * has seen. The reply contains the newest conflicts of all shards. */
#include <stdlib.h>

#include "base/text.h"
#include "meta/record.h"
#include "route/request/authorize.h"
#include "route/request/task.h"
#include "route/route.h"
#include "shard/keyspace_error.h"
#include "shard/multi/conflict_log.h"

enum { COUNT_DEFAULT = 10, COUNT_MAX = 1000 };

struct conflict_record {
    int64_t time_ms;
    /* The offset and length of this conflict's encoded record in conflicts_task.records, and the
     * length of the error text that follows the record. */
    size_t at, len, error_len;
};

struct conflicts_task {
    struct task task;
    struct buf groups; /* The ids of the shards to query, each a u32. */
    int64_t count;
    /* The encoded records of concurrent writes (conflicts), as received from the
     * shards. */
    struct buf records;
    /* Array of struct conflict_record, which locates each record in `records`. */
    struct buf record_index;
};

static void free_conflicts_task(struct server *s, struct task *t)
{
    struct conflicts_task *c = (struct conflicts_task *)(void *)t;

    (void)s;
    buf_free(&c->groups);
    buf_free(&c->records);
    buf_free(&c->record_index);
}

/* ---- parsing a shard's reply ---- */

static bool parse_shard_conflicts(struct conflicts_task *c, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    int64_t n;

    if (!reply_read_header(&in, '*', &n)) return false;
    for (; n >= 3; n -= 3) {
        struct conflict_record record = {.at = c->records.len};
        struct bytes encoded, error;
        if (!reply_read_header(&in, ':', &record.time_ms) || !reply_read_bulk(&in, &encoded) ||
            !reply_read_bulk(&in, &error))
            return false;
        record.len = encoded.len;
        record.error_len = error.len;
        buf_put(&c->records, encoded.at, encoded.len);
        buf_put(&c->records, error.at, error.len);
        buf_put(&c->record_index, &record, sizeof record);
    }
    return true;
}

/* ---- writing the reply ---- */

static int compare_newest_first(const void *a, const void *b)
{
    const struct conflict_record *x = a, *y = b;

    return x->time_ms != y->time_ms ? (x->time_ms < y->time_ms ? 1 : -1)
                                    : (x->at > y->at) - (x->at < y->at);
}

static void reply_server_name(const struct server *s, struct reply *r, uint32_t id)
{
    const struct meta_server *server = meta_server(&s->meta, (struct server_id){id});

    if (server != NULL)
        reply_bulk(r, meta_text_bytes(&server->name));
    else
        reply_bulk_int(r, id);
}

static void reply_conflict_value(const struct server *s, struct reply *r, struct cursor *in)
{
    struct bytes value;
    uint32_t id;
    uint8_t is_null;

    if (!get_u32(in, &id) || !get_u8(in, &is_null) || !get_blob(in, &value)) {
        in->at = in->end;
        reply_null(r);
        return;
    }
    reply_array(r, 2);
    /* A merged array has no single writer, and a delete in a JSON document leaves no record. */
    if (id == 0)
        reply_null(r);
    else
        reply_server_name(s, r, id);
    if (is_null)
        reply_null(r);
    else
        reply_bulk(r, value);
}

static uint32_t count_encoded_values(struct cursor in)
{
    struct bytes value;
    uint32_t id, n = 0;
    uint8_t is_null;

    while (get_u32(&in, &id) && get_u8(&in, &is_null) && get_blob(&in, &value))
        n++;
    return n;
}

/* Writes one field of a RESP map: `name`, and an array of the next `n` conflicting values
 * that are encoded in `in`. */
static void reply_conflict_values(const struct server *s, struct reply *r, const char *name,
                                  struct cursor in, uint32_t n)
{
    reply_bulk_str(r, name);
    reply_array(r, n);
    for (uint32_t i = 0; i < n; i++)
        reply_conflict_value(s, r, &in);
}

static void reply_conflict(const struct server *s, const struct conflicts_task *c, struct reply *r,
                           const struct conflict_record *record)
{
    struct cursor in = cursor_of((struct bytes){c->records.at + record->at, record->len});
    struct bytes key = {NULL, 0};
    uint8_t policy = 0;

    const bool ok = get_u8(&in, &policy) && policy > 0 && policy < CONFLICT_END &&
                    get_blob(&in, &key);
    const struct bytes path = conflict_take_path(&in);
    const uint32_t n = ok ? count_encoded_values(in) : 0;
    reply_map(r, path.len > 0 ? 8 : 7);
    reply_map_field_int(r, "time-ms", record->time_ms);
    reply_bulk_str(r, "key");
    reply_bulk(r, key);
    reply_map_field_str(r, "policy", ok ? policy_conflict_name((enum policy_conflict)policy) : "");
    reply_bulk_str(r, "kept");
    if (n > 0)
        reply_conflict_value(s, r, &in);
    else
        reply_null(r);
    const uint32_t n_others = n > 0 ? n - 1 : 0;
    reply_conflict_values(s, r, "aside", in, n_others);
    reply_bulk_str(r, "error");
    reply_bulk(r, (struct bytes){c->records.at + record->at + record->len, record->error_len});
    /* The reply has the same values under two names: the standard name "other-values",
     * and the older name "aside" above. */
    reply_conflict_values(s, r, "other-values", in, n_others);
    if (path.len == 0) return;
    reply_bulk_str(r, "path");
    reply_bulk(r, path);
}

static void reply_conflicts(const struct server *s, struct conflicts_task *c)
{
    struct reply r = {&c->task.reply->bytes, c->task.resp};
    struct conflict_record *found = (struct conflict_record *)(void *)c->record_index.at;
    const size_t n_found = c->record_index.len / sizeof *found;
    const size_t n = n_found < (size_t)c->count ? n_found : (size_t)c->count;

    if (n_found > 0) qsort(found, n_found, sizeof *found, compare_newest_first);
    reply_array(&r, n);
    for (size_t i = 0; i < n; i++)
        reply_conflict(s, c, &r, &found[i]);
}

/* ---- querying the shards in turn ---- */

static bool conflicts_step(struct server *s, struct task *t)
{
    struct conflicts_task *c = (struct conflicts_task *)(void *)t;
    char text[I64_TEXT_MAX];

    const size_t next_at = t->n_requests * sizeof(uint32_t);

    /* A reply that cannot be parsed is an error. */
    if (t->n_requests > 0 &&
        (t->last_result.outcome != ERROR_NONE || !parse_shard_conflicts(c, t->last_result.bytes)))
        return task_reply_with_last_result(t);
    if (next_at == c->groups.len) {
        reply_conflicts(s, c);
        return true;
    }
    const struct group_id group = {load_u32le(c->groups.at + next_at)};
    const struct bytes args[] = {BYTES_OF("CONFLICTS"), format_i64_as_bytes(text, c->count)};
    const struct forward head = {
        .caller = caller_encode_key_permissions(s, t->reply->client_ctx,
                                                acl_database(meta_group_database(&s->meta, group)),
                                                command_by_id(COMMAND_CONFLICTS), NULL)};
    struct request *r = request_new_command(s, group, head, args, 2);
    r->reads_only = true;
    r->read = READ_ANY;
    task_submit_request(s, t, r);
    return false;
}

/* Parses the arguments of CONFLICTS. Returns false, after replying with an error, if they
 * are invalid. */
static bool parse_conflicts_args(struct server *s, struct client_ctx *client,
                                 const struct bytes *args, uint32_t n_args,
                                 const struct meta_keyspace **only, int64_t *count)
{
    uint32_t i = 1;

    *only = NULL;
    *count = COUNT_DEFAULT;
    if (n_args % 2 == 0) {
        *only = meta_keyspace_by_name(&s->meta, args[i++]);
        if (*only == NULL) {
            client_reply_error_code(s, client, ERROR_NOKEYSPACE);
            return false;
        }
        if (!policy_has_capability(&(*only)->policy, CAPABILITY_MERGES_WRITES)) {
            char text[ERROR_FORMAT_MAX];
            client_reply_error(s, client,
                               keyspace_error_format(ERROR_NEEDS_MULTI, "conflicts", *only, text));
            return false;
        }
    }
    if (i == n_args) return true;
    if (i + 2 != n_args || !bytes_equal_nocase(args[i], "count")) {
        client_reply_error_code(s, client, ERROR_SYNTAX);
        return false;
    }
    if (parse_i64(args[i + 1], count) && *count > 0 && *count <= COUNT_MAX) return true;
    client_reply_error(s, client, "ERR COUNT must be a number from 1 to 1000");
    return false;
}

void conflicts_command_start(struct server *s, struct client_ctx *client, const struct bytes *args,
                             uint32_t n_args)
{
    static const struct task_kind conflicts = {.size = sizeof(struct conflicts_task),
                                               .step = conflicts_step,
                                               .cleanup = free_conflicts_task};
    const struct meta_keyspace *only;
    int64_t count;

    if (!parse_conflicts_args(s, client, args, n_args, &only, &count)) return;
    struct conflicts_task *c = task_new(s, client, &conflicts);
    c->count = count;
    c->records = buf_new(s->mem);
    c->record_index = buf_new(s->mem);
    c->groups = buf_new(s->mem);
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        const struct meta_keyspace *k = meta_keyspace(&s->meta, shard->keyspace);
        if (k != NULL && policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES) &&
            (only == NULL || only == k))
            buf_put_u32(&c->groups, shard->group.v);
    }
    task_start(s, &c->task);
}
