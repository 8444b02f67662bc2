/* SPDX-License-Identifier: Apache-2.0 */
/* Shows concurrent values (siblings) of a MODE multi key to clients. This file implements
 * VGET, the checks for VSET and VDEL, and the list of recent conflicts.
 *
 * VGET returns a context, which the client passes to VSET or VDEL at any server. The
 * context lists the dots (writer, sequence number) of the versions that the client has
 * read. The context is the hexadecimal form of:
 *
 *    u8 format 1; for each dot u64 writer, varint n; u64 XXH3-64 of the preceding bytes
 *
 * The hash is seeded with the shard and the key, so the context of another key is
 * rejected.
 *
 * A resharding gives each version a new dot, and stores its origin (crdt/rule.h): a hash of the
 * shard and the dot that the version had first. A context lists such a version as a dot whose
 * writer is the origin and whose n is ORIGIN_MARK. The dots in a context of an earlier shard are
 * turned into origins. A context thus names the same versions after any number of reshardings. */
#include "base/hash.h"
#include "base/hex.h"
#include "data/caller.h"
#include "data/eval.h"
#include "data/multi/extents.h"
#include "data/multi/merged.h"
#include "data/multi/siblings.h"
#include "data/stream/stream_tree.h"
#include "meta/reshard.h"
#include "shard/multi/conflict_log.h"
#include "shard/multi/site_json.h"

enum {
    CONTEXT_FORMAT = 1,
    /* Maximum number of concurrent values (siblings) that clients may create for one key.
     * Writes from other replicas may exceed this. */
    SIBLINGS_MAX = 100,
    CONFLICT_VALUE_MAX = 256, /* Maximum bytes of a value in a conflict record. */
    CONFLICT_PATH_MAX = 4096,
};

/* ---- contexts ---- */

#define ORIGIN_MARK (UINT64_C(1) << 62)

static uint64_t context_hash_seed(struct group_id group, struct bytes key)
{
    return hash64_seed(key, group.v);
}

static uint64_t origin_of_dot(struct group_id group, struct dot dot)
{
    uint8_t bytes[2 * sizeof(uint64_t)];

    store_u64le(bytes, dot.writer);
    store_u64le(bytes + sizeof(uint64_t), dot.n);
    return hash64_seed((struct bytes){bytes, sizeof bytes}, group.v);
}

uint64_t site_version_origin(struct group_id group, const struct value_version *v)
{
    return rule_is_origin(v->rule) ? origin_rule_decode(v->rule) : origin_of_dot(group, v->dot);
}

static struct dot context_dot(const struct value_version *v)
{
    return rule_is_origin(v->rule) ? (struct dot){origin_rule_decode(v->rule), ORIGIN_MARK}
                                   : v->dot;
}

void site_context_resolve(struct site_context *c, const struct reg *r)
{
    for (uint32_t i = 0; i < c->n; i++)
        for (uint32_t k = 0; k < r->n && c->dots[i].n == ORIGIN_MARK; k++)
            if (dot_equal(c->dots[i], context_dot(&r->at[k]))) c->dots[i] = r->at[k].dot;
}

void site_context_format(const struct shard *s, struct bytes key, const struct site_context *c,
                         struct buf *text)
{
    struct buf bytes = buf_new(s->config.mem);

    buf_put_u8(&bytes, CONTEXT_FORMAT);
    for (uint32_t i = 0; i < c->n; i++) {
        buf_put_u64(&bytes, c->dots[i].writer);
        buf_put_varint(&bytes, c->dots[i].n);
    }
    buf_put_u64(&bytes, hash64_seed(buf_bytes(&bytes), context_hash_seed(s->config.group, key)));
    hex_encode(text, buf_bytes(&bytes));
    buf_free(&bytes);
}

/* Begins the reply to VGET, which `n` values must follow. The reply starts with the context for
 * VSET and VDEL: the encoded ids of the versions in `r`. */
static void begin_versions_reply(const struct shard *s, const struct command_call *call,
                                 const struct reg *r, uint32_t n)
{
    struct buf text = buf_new(s->config.mem);
    struct site_context c = {.n = 0};

    /* Versions beyond SITE_CONTEXT_MAX are left out of the list that VGET returns (the
     * context), so a VSET with that list will not replace them. */
    for (; c.n < r->n && c.n < SITE_CONTEXT_MAX; c.n++)
        c.dots[c.n] = context_dot(&r->at[c.n]);
    site_context_format(s, call->args[1], &c, &text);
    reply_array(call->reply, 2);
    reply_bulk(call->reply, buf_bytes(&text));
    reply_array(call->reply, n);
    buf_free(&text);
}

static bool decode_dots(struct cursor in, struct site_context *out)
{
    out->n = 0;
    while (cursor_remaining(&in) > 0) {
        struct dot *d = &out->dots[out->n];
        if (out->n == SITE_CONTEXT_MAX) return false;
        if (!get_u64(&in, &d->writer) || !get_varint(&in, &d->n) || d->n == 0) return false;
        out->n++;
    }
    return true;
}

/* Returns the shard that has returned a context for `key`: this one, or a MODE multi shard from
 * which a resharding has moved the key. Returns 0 if the context's hash fits none of them. */
static struct group_id find_context_shard(const struct shard *s, struct bytes key,
                                          struct bytes body, uint64_t hash)
{
    const struct meta *m = s->config.meta;

    if (hash == hash64_seed(body, context_hash_seed(s->config.group, key))) return s->config.group;
    for (uint32_t i = 0; m != NULL && i < m->n_cutovers; i++) {
        const struct group_list sources = m->cutovers[i].sources;
        const struct group_id group =
            sources.at[meta_shard_index_for_slot(key_slot(key), sources.n)];

        if (m->cutovers[i].source_mode == MODE_MULTI &&
            hash == hash64_seed(body, context_hash_seed(group, key)))
            return group;
    }
    return (struct group_id){0};
}

/* `bytes` must be longer than the hash at its end. */
static bool decode_context(const struct shard *s, struct bytes key, struct bytes bytes,
                           struct site_context *out)
{
    const struct bytes body = {bytes.at, bytes.len - sizeof(uint64_t)};
    const struct group_id group = find_context_shard(s, key, body, load_u64le(bytes.at + body.len));

    if (group.v == 0 || body.at[0] != CONTEXT_FORMAT ||
        !decode_dots((struct cursor){body.at + 1, body.at + body.len}, out))
        return false;
    for (struct dot *d = out->dots; d < out->dots + out->n && group.v != s->config.group.v; d++)
        if (d->n != ORIGIN_MARK) *d = (struct dot){origin_of_dot(group, *d), ORIGIN_MARK};
    return true;
}

bool site_context_parse(const struct shard *s, struct bytes key, struct bytes text,
                        struct site_context *out)
{
    struct buf bytes = buf_new(s->config.mem);

    out->n = 0;
    /* An empty context (list of versions from VGET) is valid, and means that the client
     * has not read the key. */
    if (text.len == 0) return true;
    const bool ok = text.len <= 2 * SITE_CONTEXT_BYTES && hex_decode(text, &bytes) &&
                    bytes.len > sizeof(uint64_t) && decode_context(s, key, buf_bytes(&bytes), out);
    buf_free(&bytes);
    return ok;
}

static bool is_vset_or_vdel(const struct command *c)
{
    return c->id == COMMAND_VSET || c->id == COMMAND_VDEL;
}

bool site_request_has_vset_or_vdel(const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (is_vset_or_vdel(q->commands[i])) return true;
    return false;
}

bool site_is_missing_context_version(const struct shard *s, const struct shard_request *q)
{
    struct site_context context;

    for (uint32_t i = 0; i < q->n_commands; i++) {
        if (!is_vset_or_vdel(q->commands[i])) continue;
        if (!site_context_parse(s, q->args[i][1], q->args[i][2], &context)) continue;
        for (uint32_t d = 0; d < context.n; d++)
            if (context.dots[d].n != ORIGIN_MARK &&
                !version_vector_includes(causal_logged_vector(s->site->causal), context.dots[d]))
                return true;
    }
    return false;
}

/* ---- VGET, VSET, VDEL ---- */

static uint32_t drop_duplicate_values(const struct value_version **at, uint32_t n,
                                      bool (*is_equal)(struct bytes, struct bytes))
{
    uint32_t n_unique = 0;

    for (uint32_t i = 0; i < n; i++) {
        bool is_duplicate = false;
        for (uint32_t k = 0; k < n_unique && !is_duplicate; k++)
            is_duplicate = is_equal(at[k]->value, at[i]->value);
        if (!is_duplicate) at[n_unique++] = at[i];
    }
    return n_unique;
}

/* Loads the CRDT state of a string key into site->cell. If the key is a collection,
 * replies WRONGTYPE and returns false. */
static bool load_string(struct shard *s, struct bytes key, struct reply *reply)
{
    struct item item;

    site_load_cell(s, key, &item);
    evaluation_record_read(s, item.type != ITEM_NONE, &item);
    if (site_visible_type(s, item) == ITEM_STRING) return true;
    reply_error(reply, error_by_code(ERROR_WRONGTYPE)->text);
    return false;
}

/* Returns whether the reply to VGET has space for `bytes` of values. Otherwise replies with an
 * error. */
static bool has_reply_space(const struct command_call *call, uint64_t bytes)
{
    const enum error_code error = eval_check_reply_capacity(call, bytes);

    return error == ERROR_NONE ||
           eval_fail(call, error == ERROR_REPLY_LONG ? ERROR_VGET_LONG : error);
}

/* Replies to VGET with the context and the distinct unexpired values in site->cell. */
static void reply_distinct_values(struct shard *s, const struct command_call *call)
{
    const struct reg *r = &s->site->cell.reg;
    const uint32_t cap = r->n;
    const struct value_version **at = mem_alloc(mem_temporary(s->config.mem), cap * sizeof *at);
    const uint32_t n = drop_duplicate_values(at, reg_unexpired_versions(r, s->site->now.ms, at),
                                             bytes_equal);
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < n; i++)
        bytes += sibling_size(at[i]->value.len);
    if (has_reply_space(call, bytes)) {
        begin_versions_reply(s, call, r, n);
        for (uint32_t i = 0; i < n; i++) {
            struct bytes value = at[i]->value;
            site_read_large_value(s, call->args[1], &value);
            reply_bulk(call->reply, value);
        }
    }
    mem_free(mem_temporary(s->config.mem), at, cap * sizeof *at);
}

/* Returns the CRDT state of the node `tree_key` in the JSON document `key`. */
static const struct cell *load_json_node(struct shard *s, struct bytes key, struct bytes tree_key)
{
    struct store_crdt_collection sb;

    site_collection_open(s, &sb, key, s->next_entry.index);
    const struct cell *c = site_json_load_cell(s->site, &sb.crdt, tree_key);
    crdt_collection_close(&sb.crdt);
    return c;
}

static void reply_json_value(struct mem *mem, struct bytes value, struct reply *reply)
{
    struct buf text = buf_new(mem);

    crdt_json_put_text(&text, value, SIZE_MAX);
    reply_bulk(reply, buf_bytes(&text));
    buf_free(&text);
}

/* Replies to VGET with the context and the distinct values of a scalar in a JSON document. Under
 * last-writer-wins and after an increment, there is only the visible value. */
static void reply_json_versions(struct shard *s, const struct command_call *call,
                                struct bytes tree_key)
{
    const struct cell *c = load_json_node(s, call->args[1], tree_key);
    const struct value_version **at = mem_alloc(s->config.mem, c->reg.n * sizeof *at);
    struct value_version visible = {0};
    struct visible_state shown;
    uint32_t n = 1;
    uint64_t bytes = 0;

    check(cell_visible_state(c, CRDT_COLLECTION_NOW_MS, &shown) &&
          crdt_json_cell_value(tree_key, c, &s->site->merged_value, &visible.value));
    at[0] = &visible;
    if (!s->site->is_lww && !shown.has_increments)
        n = drop_duplicate_values(at, reg_unexpired_versions(&c->reg, CRDT_COLLECTION_NOW_MS, at),
                                  crdt_json_is_same_value);
    for (uint32_t i = 0; i < n; i++)
        bytes += sibling_size(at[i]->value.len);
    if (has_reply_space(call, bytes)) {
        begin_versions_reply(s, call, &c->reg, n);
        for (uint32_t i = 0; i < n; i++)
            reply_json_value(s->config.mem, at[i]->value, call->reply);
    }
    mem_free(s->config.mem, at, c->reg.n * sizeof *at);
}

/* Replies to VGET with the context and the distinct versions of a whole document. */
static void reply_documents(struct shard *s, const struct command_call *call)
{
    struct buf texts = buf_new(s->config.mem);
    const uint32_t n = site_json_read_siblings(s, call->args[1], &texts);
    struct bytes text;

    if (has_reply_space(call, texts.len + n * sibling_size(0))) {
        begin_versions_reply(s, call, &load_json_node(s, call->args[1], JSON_ROOT_KEY)->reg, n);
        for (struct cursor in = cursor_of(buf_bytes(&texts)); get_blob(&in, &text);)
            reply_bulk(call->reply, text);
    }
    buf_free(&texts);
}

static void reply_versions(void *ctx, const struct command_call *call, struct bytes tree_key)
{
    struct shard *s = ctx;
    struct site *site = s->site;
    const struct reg *r = &site->cell.reg;
    struct visible_state shown;

    if (tree_key.len > 0) {
        if (site->has_whole_documents)
            reply_documents(s, call);
        else
            reply_json_versions(s, call, tree_key);
        return;
    }
    if (!load_string(s, call->args[1], call->reply)) return;
    if (cell_visible_state(&site->cell, site->now.ms, &shown) &&
        (shown.has_increments || (r->n > 1 && merged_value_is_lossless(r, site->now.ms)))) {
        begin_versions_reply(s, call, r, 1);
        reply_bulk(call->reply, merged_cell_value(&site->cell, &shown, ITEM_STRING, site->now.ms,
                                                  &site->merged_value));
    } else {
        reply_distinct_values(s, call);
    }
}

/* Returns whether the VSET `e` leaves the key within the limits for clients. `n_retained` and
 * `retained_bytes` describe the versions of `r` that the VSET does not replace. */
static bool is_within_limits(const struct reg *r, const struct effect *e, uint32_t n_retained,
                             uint64_t retained_bytes, struct reply *reply)
{
    const int key_len = (int)(e->key.len < 64 ? e->key.len : 64);
    const uint64_t bytes = retained_bytes + sibling_size(e->value.len);

    if (n_retained == r->n && n_retained >= SIBLINGS_MAX) {
        reply_errorf(reply, error_by_code(ERROR_SIBLINGS_MANY)->text, key_len,
                     (const char *)e->key.at, n_retained, SIBLINGS_MAX);
        return false;
    }
    if (retained_bytes == 0 || bytes <= VALUE_MAX) return true;
    reply_errorf(reply, error_by_code(ERROR_SIBLINGS_LONG)->text, key_len, (const char *)e->key.at,
                 (unsigned long long)bytes);
    return false;
}

static bool check_versioned_write(void *ctx, const struct effect *e, struct reply *reply)
{
    struct shard *s = ctx;
    struct site_context context;
    struct visible_state shown;
    uint32_t n_retained = 0;
    uint64_t retained_bytes = 0;

    if (!site_context_parse(s, e->key, e->context, &context)) {
        reply_error(reply, "ERR invalid context; use a context that VGET returned for this key");
        return false;
    }
    if (e->field.len == 0 && !load_string(s, e->key, reply)) return false;
    const struct cell *c = e->field.len > 0 ? load_json_node(s, e->key, e->field) : &s->site->cell;
    if (cell_visible_state(c, s->site->now.ms, &shown) && shown.has_increments) {
        reply_error(reply, "MODE VSET and VDEL cannot change a counter; use SET or DEL, which "
                           "keep concurrent increments");
        return false;
    }
    const struct reg *r = &c->reg;
    site_context_resolve(&context, r);
    for (uint32_t i = 0; i < r->n; i++) {
        if (dot_is_in_array(r->at[i].dot, context.dots, context.n)) continue;
        n_retained++;
        /* Under last-writer-wins, the new value replaces all versions. */
        if (!r->lww) retained_bytes += sibling_size(r->at[i].value.len);
    }
    if (e->kind == EFFECT_PUT) return is_within_limits(r, e, n_retained, retained_bytes, reply);
    /* This VDEL names none of the key's existing versions, so reply OK without writing.
     * Under last-writer-wins, a logged delete would wrongly remove all versions. */
    if (n_retained == r->n) reply_ok(reply);
    return n_retained < r->n;
}

/* ---- conflicts ---- */

/* Appends the text that a conflict record shows for an element: the member of a set, or
 * the score and the member of a sorted set. */
static void format_member(struct buf *out, struct cell_name name, struct bytes value)
{
    const struct bytes member = tree_key_member(name.field);
    char score[DOUBLE_TEXT_MAX];

    if (name.type == ITEM_ZSET) {
        double_format(score, score_decode(value.at));
        buf_putf(out, "%s ", score);
    }
    buf_put(out, member.at, member.len);
}

/* Appends the text that a conflict record shows for a stream entry: its ID, fields and values. */
static void format_stream_entry(struct buf *out, struct bytes field, struct bytes entry)
{
    struct stream_fields fields;
    struct stream_key key;
    struct bytes words[2];

    check(stream_key_decode(field, &key));
    buf_putf(out, "%llu-%llu", (unsigned long long)key.id.ms, (unsigned long long)key.id.seq);
    stream_fields_open(&fields, BYTES_OF(""), entry);
    while (out->len < CONFLICT_VALUE_MAX && stream_fields_next(&fields, &words[0], &words[1])) {
        for (const struct bytes *w = words; w < words + 2; w++) {
            buf_put_u8(out, ' ');
            buf_put(out, w->at, w->len < CONFLICT_VALUE_MAX ? w->len : CONFLICT_VALUE_MAX);
        }
    }
}

/* Appends one version to a conflict record. A large value is read from the store, which
 * the conflicting write has not changed yet. */
static void encode_conflict_version(const struct shard *s, struct bytes key, struct cell_name name,
                                    const struct value_version *v, struct buf *out)
{
    struct buf text = buf_new(s->config.mem);
    struct bytes value = v->value;

    if (!v->is_tombstone && (name.type == ITEM_SET || name.type == ITEM_ZSET)) {
        format_member(&text, name, value);
        value = buf_bytes(&text);
    } else if (!v->is_tombstone && name.type == ITEM_STREAM) {
        format_stream_entry(&text, name.field, value);
        value = buf_bytes(&text);
    } else if (v->has_extents) {
        buf_putf(&text, "(%llu bytes)", (unsigned long long)extents_len(value));
        value = buf_bytes(&text);
    }
    const size_t len = value.len < CONFLICT_VALUE_MAX ? value.len : CONFLICT_VALUE_MAX;

    buf_put_u32(out, (uint32_t)(v->dot.writer >> 32));
    buf_put_u8(out, v->is_tombstone);
    buf_put_varint(out, len);
    if (value.at == NULL && len > 0)
        store_read_value(s->store, key, 0, len, out);
    else
        buf_put(out, value.at, len);
    buf_free(&text);
}

struct buf *site_conflict_begin(struct shard *s, struct bytes key)
{
    struct site_conflicts *c = &s->site->conflicts;
    if (c->ring == NULL)
        c->ring = mem_alloc_zeroed(s->config.mem, SITE_CONFLICTS_MAX * sizeof *c->ring);
    struct site_conflict *conflict = &c->ring[c->n++ % SITE_CONFLICTS_MAX];

    minute_counter_add(&c->last_minute, s->wall.ms);
    if (s->config.counts != NULL) s->config.counts->conflicts[s->site->conflict_policy]++;
    conflict->time = s->wall;
    conflict->encoded.mem = conflict->script_error.mem = s->config.mem;
    conflict->encoded.len = conflict->script_error.len = 0;
    buf_put_u8(&conflict->encoded, (uint8_t)s->site->conflict_policy);
    buf_put_blob(&conflict->encoded, key);
    return &conflict->encoded;
}

void site_conflict_add_value(struct buf *record, const struct value_version *v, struct bytes text)
{
    if (text.len > CONFLICT_VALUE_MAX) text.len = CONFLICT_VALUE_MAX;
    buf_put_u32(record, (uint32_t)(v->dot.writer >> 32));
    buf_put_u8(record, v->is_tombstone);
    buf_put_blob(record, text);
}

void site_conflict_update_value(struct shard *s, uint64_t number, uint32_t server,
                                struct bytes text, bool may_shorten)
{
    if (s->site->conflicts.n - number > SITE_CONFLICTS_MAX) return;
    struct buf *record = &s->site->conflicts.ring[number % SITE_CONFLICTS_MAX].encoded;
    struct cursor in = cursor_of(buf_bytes(record));
    struct bytes old;
    uint32_t id;
    uint8_t kind;

    check(get_u8(&in, &kind) && get_blob(&in, &old));
    for (const uint8_t *start = in.at;
         get_u32(&in, &id) && get_u8(&in, &kind) && get_blob(&in, &old); start = in.at) {
        if (id != server || kind != 0 || old.len == 0 || (old.len >= text.len && !may_shorten) ||
            old.at[0] != text.at[0])
            continue;
        struct buf changed = buf_new(record->mem);

        buf_put(&changed, record->at, (size_t)(start - record->at));
        site_conflict_add_value(&changed, &(struct value_version){.dot = {(uint64_t)id << 32, 1}},
                                text);
        buf_put(&changed, in.at, cursor_remaining(&in));
        buf_free(record);
        *record = changed;
        return;
    }
}

void site_conflict_add_path(struct buf *record, struct bytes path)
{
    if (path.len > CONFLICT_PATH_MAX) path.len = CONFLICT_PATH_MAX;
    buf_put_u32(record, 0);
    buf_put_u8(record, CONFLICT_ENTRY_PATH);
    buf_put_blob(record, path);
}

void site_conflict_update_path(struct shard *s, uint64_t number, struct bytes path)
{
    if (s->site->conflicts.n - number > SITE_CONFLICTS_MAX) return;
    struct buf *record = &s->site->conflicts.ring[number % SITE_CONFLICTS_MAX].encoded;
    struct cursor in = cursor_of(buf_bytes(record));
    struct bytes text;
    uint32_t server;
    uint8_t kind;

    check(get_u8(&in, &kind) && get_blob(&in, &text));
    do {
        record->len = (size_t)(in.at - record->at);
        check(get_u32(&in, &server) && get_u8(&in, &kind) && get_blob(&in, &text));
    } while (kind != CONFLICT_ENTRY_PATH);
    site_conflict_add_path(record, path);
}

void site_record_conflict(struct shard *s, struct bytes key, struct cell_name name,
                          const struct reg *r, const struct value_version *lost)
{
    struct buf *record = site_conflict_begin(s, key);
    const struct value_version **at = mem_alloc(s->config.mem, (r->n + 1) * sizeof *at);
    const uint32_t n = reg_unexpired_versions(r, INT64_MIN, at);

    if (n > 0) /* List the latest version first, because that is the visible one. */
        for (uint32_t i = n; i-- > 0;)
            encode_conflict_version(s, key, name, at[i], record);
    else if (r->n > 0)
        encode_conflict_version(s, key, name, &r->at[0], record);
    if (lost->dot.n != 0) encode_conflict_version(s, key, name, lost, record);
    mem_free(s->config.mem, at, (r->n + 1) * sizeof *at);
}

static struct site_conflict *find_conflict(struct shard *s, struct bytes key)
{
    const struct site_conflicts *c = &s->site->conflicts;

    for (uint64_t i = c->n; i > 0 && i + SITE_CONFLICTS_MAX > c->n; i--) {
        struct site_conflict *conflict = &c->ring[(i - 1) % SITE_CONFLICTS_MAX];
        struct cursor in = {conflict->encoded.at + 1, conflict->encoded.at + conflict->encoded.len};
        struct bytes conflict_key;
        if (get_blob(&in, &conflict_key) && bytes_equal(conflict_key, key)) return conflict;
    }
    return NULL;
}

bool site_has_conflict(struct shard *s, struct bytes key)
{
    return find_conflict(s, key) != NULL;
}

void site_record_merge_error(struct shard *s, struct bytes key, struct bytes why)
{
    struct site_conflict *conflict = find_conflict(s, key);

    /* The key's conflict record may have been overwritten by newer records, or lost in a
     * restart. In that case, record the conflict again. */
    if (conflict == NULL) {
        site_record_conflict(s, key, CELL_STRING, &s->site->cell.reg, &(struct value_version){0});
        conflict = find_conflict(s, key);
    }
    buf_set(&conflict->script_error, why);
}

/* Returns whether the user of the current request may read the conflict's key. */
static bool may_see_conflict(const struct shard *s, const struct site_conflict *conflict)
{
    struct cursor in = cursor_of(buf_bytes(&conflict->encoded));
    struct bytes key;
    uint8_t policy;

    return get_u8(&in, &policy) && get_blob(&in, &key) &&
           caller_may_see_key(s->eval.request->caller, command_by_id(COMMAND_CONFLICTS), key,
                              EXPOSES_VALUE);
}

static void reply_conflicts(void *ctx, uint64_t count, struct reply *reply)
{
    const struct shard *s = ctx;
    const struct site_conflicts *c = &s->site->conflicts;
    const uint64_t n_stored = c->n < SITE_CONFLICTS_MAX ? c->n : SITE_CONFLICTS_MAX;
    const struct site_conflict *listed[SITE_CONFLICTS_MAX];
    uint64_t n = 0;

    for (uint64_t i = 0; i < n_stored && n < count; i++) {
        const struct site_conflict *conflict = &c->ring[(c->n - 1 - i) % SITE_CONFLICTS_MAX];
        if (may_see_conflict(s, conflict)) listed[n++] = conflict;
    }
    reply_array(reply, 3 * n);
    for (uint64_t i = 0; i < n; i++) {
        const struct site_conflict *conflict = listed[i];
        reply_int(reply, conflict->time.ms);
        reply_bulk(reply, buf_bytes(&conflict->encoded));
        reply_bulk(reply, buf_bytes(&conflict->script_error));
    }
}

void site_conflicts_free(struct shard *s)
{
    struct site_conflicts *c = &s->site->conflicts;

    if (c->ring == NULL) return;
    for (uint32_t i = 0; i < SITE_CONFLICTS_MAX && i < c->n; i++) {
        buf_free(&c->ring[i].encoded);
        buf_free(&c->ring[i].script_error);
    }
    mem_free(s->config.mem, c->ring, SITE_CONFLICTS_MAX * sizeof *c->ring);
}

static bool supports_bulk_writes(void *ctx)
{
    return site_supports_merge_rules(ctx);
}

static bool has_whole_documents(void *ctx)
{
    return ((const struct shard *)ctx)->site->has_whole_documents;
}

static void emit_without_event(void *ctx, const struct effect *e)
{
    struct shard *s = ctx;
    struct event_collector *const events = s->notify.events;

    s->notify.events = NULL;
    s->view.emit(s, e);
    s->notify.events = events;
}

const struct multi_master_view site_view_callbacks = {reply_versions,
                                                      check_versioned_write,
                                                      reply_conflicts,
                                                      site_admit_command,
                                                      site_set_merge_rule,
                                                      supports_bulk_writes,
                                                      site_supports_inserts_and_field_ttls,
                                                      emit_without_event,
                                                      site_supports_streams,
                                                      site_next_writer,
                                                      site_raise_to_last_id,
                                                      has_whole_documents,
                                                      site_json_merge_siblings};
