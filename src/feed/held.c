/* SPDX-License-Identifier: Apache-2.0 */
/* Holds feed entries, and builds replies from them. See held.h. */
#include "feed/held.h"

enum { STEP_BYTES = 256 << 10, HOLD_MS = 60000 };

struct held_entry {
    struct held_entry *next;
    uint64_t client_id;
    struct instant held_since;
    struct buf name;
    struct hash_options options;
    struct block *text, *large; /* The outcome's bytes, and its external section or NULL. */
    /* The entry's first field has the value `effects`. `tail` encodes the other fields. */
    struct bytes id, first_name, effects, tail;
    uint64_t n_field_items; /* Names and values. */

    struct feed_hasher hasher;
    struct buf selection, content, outcome;
    struct block *content_block;
};

/* ---- parsing the outcome ---- */

/* Reads a RESP line such as "$5\r\n". */
static bool get_length_line(struct cursor *in, char type, uint64_t *len)
{
    int64_t n;

    if (!reply_read_header(in, type, &n) || n < 0) return false;
    *len = (uint64_t)n;
    return true;
}

/* `effects` is the value that `text` omits, or is empty. */
static bool parse_entry(struct held_entry *e, struct bytes text, struct bytes effects)
{
    struct cursor in = cursor_of(text);
    struct bytes skipped;
    uint64_t n;

    if (!get_length_line(&in, '*', &n) || !reply_read_bulk(&in, &e->id) ||
        !get_length_line(&in, '*', &e->n_field_items) || !reply_read_bulk(&in, &e->first_name))
        return false;
    e->effects = effects;
    if (effects.len > 0 ? !get_length_line(&in, '$', &n) || !get_bytes(&in, 2, &skipped)
                        : !reply_read_bulk(&in, &e->effects))
        return false;
    e->tail = (struct bytes){in.at, cursor_remaining(&in)};
    return true;
}

/* ---- one entry ---- */

struct held_entry *held_entry_new(struct server *s, struct bytes name, struct hash_options options,
                                  struct bytes outcome, const struct external_section *external)
{
    struct held_entry *e = mem_alloc_zeroed(s->mem, sizeof *e);
    struct buf text = buf_new(s->mem);
    struct bytes large = BYTES_OF("");

    e->name = e->selection = e->content = e->outcome = buf_new(s->mem);
    e->options = options;
    buf_put(&e->name, name.at, name.len);
    buf_reserve(&text, outcome.len + 1);
    buf_put(&text, outcome.at, outcome.len);
    e->text = block_from_buf(&text);
    if (external->block != NULL) {
        e->large = block_ref(external->block);
        large = (struct bytes){e->large->bytes.at + external->block_offset, external->len};
    }
    /* The external section from another server is the whole outcome. */
    if (outcome.len == 0 ? parse_entry(e, large, BYTES_OF(""))
                         : parse_entry(e, buf_bytes(&e->text->bytes), large))
        return e;
    held_entry_free(s, e);
    return NULL;
}

void held_entry_free(struct server *s, struct held_entry *e)
{
    if (e == NULL) return;
    block_unref(e->text);
    block_unref(e->large);
    block_unref(e->content_block);
    buf_free(&e->name);
    buf_free(&e->selection);
    buf_free(&e->content);
    buf_free(&e->outcome);
    mem_free(s->mem, e, sizeof *e);
}

bool held_entry_matches(const struct held_entry *e, struct bytes name, struct bytes id)
{
    return bytes_equal(name, buf_bytes(&e->name)) && bytes_equal(id, e->id);
}

void held_entry_begin_reply(struct held_entry *e, enum hasher_output output, struct bytes selection)
{
    block_unref(e->content_block);
    e->content_block = NULL;
    e->outcome.len = 0;
    buf_free(&e->content);
    buf_set(&e->selection, selection);
    e->hasher = (struct feed_hasher){.options = e->options,
                                     .output = output,
                                     .effects = cursor_of(e->effects),
                                     .selection = buf_bytes(&e->selection),
                                     .selects_all = output == HASHER_RUNS};
}

enum hasher_result held_entry_step(struct held_entry *e, struct bytes *outcome,
                                   struct external_section *external)
{
    const enum hasher_result result = feed_hasher_step(&e->hasher, STEP_BYTES, &e->content);
    const size_t len = e->content.len;
    struct reply r = {&e->outcome, 2};

    if (result != HASHER_DONE) return result;
    *external = (struct external_section){0};
    reply_array(&r, 2);
    reply_bulk(&r, e->id);
    reply_array(&r, e->n_field_items + 2);
    reply_bulk(&r, e->first_name);
    if (len >= BLOCK_BYTES_MIN) {
        reply_bulk_begin(&r, len);
        e->content_block = block_from_buf(&e->content);
        *external = (struct external_section){
            .block = e->content_block, .len = len, .insert_offset = e->outcome.len};
        reply_bulk_end(&r);
    } else {
        reply_bulk(&r, buf_bytes(&e->content));
    }
    buf_put(&e->outcome, e->tail.at, e->tail.len);
    reply_bulk(&r, BYTES_OF("size"));
    reply_bulk_int(&r, (int64_t)e->effects.len);
    *outcome = buf_bytes(&e->outcome);
    return HASHER_DONE;
}

/* ---- the entries of all clients ---- */

void feed_held_keep(struct server *s, const struct client_ctx *c, struct held_entry *e)
{
    e->client_id = c->id;
    e->held_since = s->now;
    e->next = s->feed->held;
    s->feed->held = e;
}

struct held_entry *feed_held_take(struct server *s, const struct client_ctx *c)
{
    struct held_entry **at = &s->feed->held;

    while (*at != NULL && (*at)->client_id != c->id)
        at = &(*at)->next;
    struct held_entry *e = *at;
    if (e != NULL) *at = e->next;
    return e;
}

void feed_held_sweep(struct server *s, bool frees_all)
{
    for (struct held_entry **at = &s->feed->held, *e; (e = *at) != NULL;) {
        if (frees_all || s->now.ns > e->held_since.ns + HOLD_MS * NS_PER_MS) {
            *at = e->next;
            held_entry_free(s, e);
        } else {
            at = &e->next;
        }
    }
}
