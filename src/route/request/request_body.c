/* SPDX-License-Identifier: Apache-2.0 */
/* Stores and decodes the bodies of requests. See request_body.h. */
#include "route/request/request_body.h"

#include "base/minmax.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "route/request/cutover.h"
#include "shard/shard.h"

enum { USUAL_ARGS_MAX = 6 };

/* ---- building and storing ---- */

void request_append(const struct server *s, struct request *r, struct buf *part)
{
    const bool is_first = r->parts[0].len == 0;

    if (is_first && part->len <= (size_t)request_args_per_step(s) * REQUEST_BYTES_PER_ARG) {
        buf_put(&r->body, part->at, part->len);
        part->len = 0;
        return;
    }
    check(r->parts[1].cap == 0);
    r->parts[!is_first] = *part;
    *part = buf_new(part->mem);
    buf_reserve(&r->body, r->parts[0].len + r->parts[1].len);
}

/* Copies at most `bytes_max` bytes of the first part into the body. */
static void copy_part(struct request *r, size_t bytes_max)
{
    const size_t len = min_u64(r->parts[0].len - r->copied_bytes, bytes_max);

    buf_put(&r->body, r->parts[0].at + r->copied_bytes, len);
    r->copied_bytes += len;
    if (r->copied_bytes < r->parts[0].len) return;
    buf_free(&r->parts[0]);
    r->parts[0] = r->parts[1];
    r->parts[1] = (struct buf){0};
    r->copied_bytes = 0;
}

void request_discard_decoded(struct request *r)
{
    struct decoded_request *d = r->decoded;

    if (d == NULL) return;
    block_unref(d->arrays_block);
    buf_free(&d->arrays);
    mem_free(r->body.mem, d, sizeof *d);
    r->decoded = NULL;
}

void request_replace_body(struct request *r, struct buf body)
{
    request_discard_decoded(r);
    buf_free(&r->parts[0]);
    buf_free(&r->parts[1]);
    if (!r->is_body_borrowed && r->body_block != NULL) block_unref(r->body_block);
    if (!r->is_body_borrowed && r->body_block == NULL) buf_free(&r->body);
    r->is_body_borrowed = false;
    r->body_block = NULL;
    r->body = body;
}

void request_retain_body(struct request *r, enum request_state state)
{
    if (r->decoded != NULL &&
        !(r->decoded->is_large && (state == REQUEST_WAITING || state == REQUEST_READ_INDEX)))
        request_discard_decoded(r);
    if (!r->is_body_borrowed) return;
    struct buf copy = buf_new(r->body.mem);
    if (state != REQUEST_AWAITING_CONDITION && r->body_block != NULL) {
        block_ref(r->body_block);
        r->is_body_borrowed = false;
        return;
    }
    if (state != REQUEST_AWAITING_CONDITION) buf_put(&copy, r->body.at, r->body.len);
    request_replace_body(r, copy);
}

void request_share_body(struct request *r)
{
    if (r->body_block != NULL) return;
    r->body_block = block_from_buf(&r->body);
    r->body = r->body_block->bytes;
}

/* ---- decoding ---- */

static bool has_parameters(enum forward_kind kind)
{
    return kind == FORWARD_PREPARE || kind == FORWARD_RESOLVE || kind == FORWARD_TXN_STATUS ||
           kind == FORWARD_WAIT || kind == FORWARD_TRANSFER_LEADER || kind == FORWARD_META;
}

/* Returns the size of the arrays that precede the arguments in d->arrays. */
static size_t fixed_arrays_bytes(const struct forward *f)
{
    return f->n_watches * sizeof(struct shard_watch) + f->n_commands * 3 * sizeof(uint64_t);
}

/* Extends d->arrays by `bytes`, and updates the pointers into that buffer. */
static void extend_arrays(struct decoded_request *d, size_t bytes)
{
    (void)buf_extend(&d->arrays, bytes);
    d->watches = (void *)d->arrays.at;
    d->commands = (void *)(d->watches + d->header.n_watches);
    d->args = (void *)(d->commands + d->header.n_commands);
    d->n_args = (void *)(d->args + d->header.n_commands);
}

static void begin_decoding(struct request *r, const struct forward *header)
{
    struct decoded_request *d = r->decoded = mem_alloc(r->body.mem, sizeof *d);

    *d = (struct decoded_request){.header = *header,
                                  .is_valid = true,
                                  .arrays = buf_new(r->body.mem),
                                  .rest = header->watches};
    buf_reserve(&d->arrays, fixed_arrays_bytes(header) + USUAL_ARGS_MAX * sizeof(struct bytes));
    extend_arrays(d, fixed_arrays_bytes(header));
}

/* Looks up the command whose arguments were decoded last. */
static void end_command(struct decoded_request *d)
{
    const uint32_t i = d->next_command++, n = d->n_args[i];
    const struct bytes *args = (struct bytes *)(void *)(d->arrays.at + d->arrays.len) - n;
    const struct command *container;

    d->args[i] = NULL; /* Touches the memory now, so that end_decoding() causes no page faults. */
    if (i == 0 && has_parameters(d->header.kind)) return;
    const struct command *c = d->commands[i] = command_find(args, n, &container);
    d->is_valid &= c != NULL && command_arity_ok(c, n) &&
                   (c->flags & (CF_SHARD | CF_FANOUT | CF_KEYLESS)) != 0;
    if (c != NULL) d->command_flags |= c->flags;
}

/* Decodes at most `n_max` watched keys and arguments. Returns false if the body is malformed. */
static bool decode_items(struct decoded_request *d, uint64_t n_max)
{
    struct forward_watch w;

    for (; n_max > 0 && d->next_watch < d->header.n_watches; n_max--) {
        if (!forward_get_watch(&d->rest, &w)) return false;
        d->watches[d->next_watch++] = (struct shard_watch){w.key, w.last_change};
    }
    if (d->next_command == 0 && d->n_args_left == 0) d->header.commands = d->rest;
    while (n_max > 0 && d->next_command < d->header.n_commands) {
        if (d->n_args_left == 0) {
            if (!forward_get_n_args(&d->rest, &d->n_args_left)) return false;
            d->n_args[d->next_command] = d->n_args_left;
            extend_arrays(d, d->n_args_left * sizeof(struct bytes));
        }
        struct bytes *end = (void *)(d->arrays.at + d->arrays.len);
        for (; n_max > 0 && d->n_args_left > 0; n_max--)
            if (!get_blob(&d->rest, end - d->n_args_left--)) return false;
        if (d->n_args_left == 0) end_command(d);
    }
    return true;
}

static void end_decoding(struct decoded_request *d)
{
    const struct bytes *args = (void *)(d->arrays.at + fixed_arrays_bytes(&d->header));

    d->is_complete = true;
    d->is_malformed |= cursor_remaining(&d->rest) > 0;
    d->is_valid &= !d->is_malformed;
    if (!d->is_valid) return;
    d->header.watches.end = d->header.commands.at;
    d->n_watches = d->header.kind == FORWARD_BLOCK ? 0 : d->header.n_watches;
    d->n_commands = d->header.n_commands;
    for (uint32_t i = 0; i < d->n_commands; args += d->n_args[i++])
        d->args[i] = args;
    if (d->n_commands == 0 || !has_parameters(d->header.kind)) return;
    d->parameters = *d->args++;
    d->n_parameters = *d->n_args++;
    d->commands++;
    d->n_commands--;
}

/* Continues to decode a complete body for at most `n_max` items. Returns true at the end. */
static bool continue_decoding(struct request *r, uint64_t n_max)
{
    struct forward header;

    if (r->decoded == NULL) {
        check(forward_decode_header(buf_bytes(&r->body), &header));
        begin_decoding(r, &header);
    }
    struct decoded_request *d = r->decoded;
    if (d->is_complete) return true;
    d->is_malformed = !decode_items(d, n_max);
    if (d->is_malformed ||
        (d->next_watch == d->header.n_watches && d->next_command == d->header.n_commands))
        end_decoding(d);
    return d->is_complete;
}

const struct decoded_request *request_decode(struct request *r)
{
    while (UNLIKELY(r->parts[0].cap > 0))
        copy_part(r, SIZE_MAX);
    (void)continue_decoding(r, UINT64_MAX);
    return r->decoded;
}

const struct decoded_request *request_try_decode(const struct server *s, struct request *r)
{
    if (r->parts[0].cap > 0) return NULL;
    if (continue_decoding(r, request_args_per_step(s))) return r->decoded;
    r->decoded->is_large = true;
    return NULL;
}

bool request_borrow_body(struct server *s, struct request *r, const struct peer_message *message,
                         const struct forward *header)
{
    const size_t len = message->body.len;

    r->body = (struct buf){(uint8_t *)(uintptr_t)message->body.at, len, len, s->mem};
    r->body_block = message->block;
    r->is_body_borrowed = true;
    begin_decoding(r, header);
    return request_try_decode(s, r) == NULL || !r->decoded->is_malformed;
}

/* ---- keys ---- */

/* Moves `at` to the next key and returns that key. Returns NULL after the last key. */
static inline const struct bytes *next_key(const struct decoded_request *d, struct key_cursor *at)
{
    if (at->watch < d->n_watches) return &d->watches[at->watch++].key;
    for (; at->command < d->n_commands; at->command++) {
        const uint32_t i = at->command;
        at->arg = command_next_key(d->commands[i], at->arg, d->args[i], d->n_args[i]);
        if (at->arg != 0) return &d->args[i][at->arg];
    }
    return NULL;
}

enum key_check { KEYS_BELONG = 1, KEY_IS_FOREIGN, KEYS_REMAIN };

/* Continues to check the keys of a decoded request, for at most `n_max` keys. */
static enum key_check check_keys(const struct meta *m, struct request *r, uint64_t n_max)
{
    struct decoded_request *d = r->decoded;

    if (d->checked_group.v != r->group.v || d->checked_version != m->version_keyspaces)
        d->checked = (struct key_cursor){0};
    d->checked_group = r->group;
    d->checked_version = m->version_keyspaces;
    for (struct key_cursor at = d->checked; n_max > 0; n_max--, d->checked = at) {
        const struct bytes *key = next_key(d, &at);
        if (key == NULL) return KEYS_BELONG;
        if (!meta_group_owns_key(m, r->group, *key)) return KEY_IS_FOREIGN;
    }
    return KEYS_REMAIN;
}

bool request_predates_adoption(const struct meta *m, struct group_id group,
                               const struct decoded_request *d)
{
    if (LIKELY((d->command_flags & CF_FANOUT) == 0)) return false;
    const struct meta_shard *shard = meta_shard(m, group);
    return shard != NULL && shard->keyspace == KEYSPACE_DEFAULT &&
           d->header.adoption_round < cutover_adoption_round(m);
}

bool request_keys_belong_to_group(const struct server *s, struct request *r)
{
    return !request_predates_adoption(&s->meta, r->group, request_decode(r)) &&
           check_keys(&s->meta, r, UINT64_MAX) == KEYS_BELONG;
}

bool request_find_group_of_keys(const struct server *s, struct request *r, struct group_id *group)
{
    const struct decoded_request *d = request_decode(r);
    const struct meta_shard *found = NULL;
    struct key_cursor at = {0};

    for (const struct bytes *key; (key = next_key(d, &at)) != NULL;) {
        const struct meta_shard *shard = meta_shard_for_key(&s->meta, r->database, *key);
        if (found == NULL) found = shard;
        if (shard != NULL && shard != found) return false;
    }
    if (found == NULL && (meta_group_database(&s->meta, r->group) != r->database ||
                          meta_reshard_successor_keyspace(&s->meta, r->group) != 0))
        found = meta_shard_for_key(&s->meta, r->database, BYTES_OF(""));
    *group = found != NULL ? found->group : r->group;
    return true;
}

/* ---- steps ---- */

static bool prepare_step(struct server *s, struct request *r)
{
    const uint32_t n_max = request_args_per_step(s);

    if (r->parts[0].cap > 0) {
        copy_part(r, (size_t)n_max * REQUEST_BYTES_PER_ARG);
        return false;
    }
    const bool is_ready = request_try_decode(s, r) != NULL &&
                          check_keys(&s->meta, r, n_max) != KEYS_REMAIN;
    struct decoded_request *d = r->decoded;
    d->is_large |= !is_ready;
    if (is_ready && d->is_large && d->arrays_block == NULL && !r->is_body_borrowed) {
        request_share_body(r);
        d->arrays_block = block_from_buf(&d->arrays);
    }
    return is_ready;
}

bool request_prepare(struct server *s, struct request *r)
{
    if (LIKELY(request_body_bytes(r) <= request_args_per_step(s))) return true;
    if (r->prepared_at_iteration != s->stats.iterations + 1 && prepare_step(s, r)) return true;
    r->prepared_at_iteration = s->stats.iterations + 1;
    group_state_schedule_retry(s, server_group_state_ensure(s, r->group));
    return false;
}
