/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the in-memory test database that naive_view.h declares. */
#include "data/naive_view.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "data/collection/collection.h"
#include "data/collection/field_ttl.h"
#include "mem_test_alloc.h"
#include "resp/parse.h"
#include "script/cache.h"

static struct bytes owned(struct bytes b)
{
    uint8_t *at = malloc(b.len > 0 ? b.len : 1);
    check(at != NULL);
    if (b.len > 0) memcpy(at, b.at, b.len);
    return (struct bytes){at, b.len};
}

static void take_back(struct naive *n)
{
    for (int i = 0; i < 2; i++) {
        free(n->lent[i]);
        n->lent[i] = NULL;
    }
}

static struct bytes lend(struct naive *n, int which, struct bytes b)
{
    const struct bytes copy = owned(b);
    n->lent[which] = (void *)(uintptr_t)copy.at;
    return copy;
}

static struct naive_entry *entry_find(struct naive *n, struct bytes key)
{
    for (size_t i = 0; i < n->n; i++)
        if (bytes_equal(n->entries[i].key, key)) return &n->entries[i];
    return NULL;
}

static void entry_remove(struct naive *n, struct naive_entry *e)
{
    free((void *)(uintptr_t)e->key.at);
    free((void *)(uintptr_t)e->value.at);
    *e = n->entries[--n->n];
}

static struct naive_entry *entry_add(struct naive *n, struct bytes key)
{
    if (n->n == n->cap) {
        n->cap = n->cap > 0 ? n->cap * 2 : 8;
        n->entries = realloc(n->entries, n->cap * sizeof *n->entries);
        check(n->entries != NULL);
    }
    n->entries[n->n] = (struct naive_entry){.key = owned(key), .value = owned(BYTES_OF(""))};
    return &n->entries[n->n++];
}

static void item_of(struct naive *n, const struct naive_entry *e, struct item *out)
{
    const bool stays = item_is_tree_type(e->type);

    *out = (struct item){.type = e->type,
                         .expires_at_ms = e->deadline_ms,
                         .value = stays ? e->value : lend(n, 1, e->value)};
    if (e->value.len > NAIVE_FAR && !item_is_tree_type(e->type)) out->value.at = NULL;
}

static void on_read(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    const struct naive_entry *e = entry_find(ctx, key);

    check(e != NULL && e->value.len > NAIVE_FAR);
    check(from <= e->value.len && len <= e->value.len - from);
    buf_put(out, e->value.at + from, len);
}

static bool on_find(void *ctx, struct bytes key, struct item *out)
{
    struct naive *n = ctx;
    const struct naive_entry *e = entry_find(n, key);

    take_back(n);
    if (e == NULL) return false;
    item_of(n, e, out);
    return true;
}

/* Returns a large value as a newly allocated block. */
static struct block *on_share(void *ctx, struct bytes key, const struct item *item, bool *waits)
{
    struct naive *n = ctx;
    struct buf whole = buf_new(&n->mem);

    *waits = false;
    on_read(ctx, key, 0, item->value.len, &whole);
    return block_from_buf(&whole);
}

static uint64_t place_of(const struct naive *n, struct bytes key)
{
    return n->crowded ? UINT64_C(77) << 20 : key_position_of(key).v;
}

/* Returns entry number `k` (from 0) among the keys at or after scan position `from`, or
 * NULL. Keys are ordered by scan position, then by their bytes. */
static const struct naive_entry *nth(const struct naive *n, uint64_t from, uint32_t k)
{
    for (size_t i = 0; i < n->n; i++) {
        const struct bytes key = n->entries[i].key;
        const uint64_t at = place_of(n, key);
        uint32_t before = 0;

        if (at < from) continue;
        for (size_t j = 0; j < n->n; j++) {
            const uint64_t other = place_of(n, n->entries[j].key);
            before += other >= from &&
                      (other < at || (other == at && bytes_compare(n->entries[j].key, key) < 0));
        }
        if (before == k) return &n->entries[i];
    }
    return NULL;
}

static bool on_walk(void *ctx, struct key_position from, uint32_t skip, struct key_position *place,
                    struct bytes *key, struct item *out)
{
    struct naive *n = ctx;

    take_back(n);
    const struct naive_entry *e = nth(n, from.v, skip);
    if (e == NULL) return false;
    place->v = place_of(n, e->key);
    *key = lend(n, 0, e->key);
    item_of(n, e, out);
    return true;
}

static uint64_t on_count(void *ctx)
{
    const struct naive *n = ctx;
    return n->n;
}

static void tell(struct naive *n, const char *word, struct bytes key)
{
    const size_t len = strlen(n->effects);
    snprintf(n->effects + len, sizeof n->effects - len, "%s%s%s%.*s", len > 0 ? "; " : "", word,
             key.len > 0 ? " " : "", (int)key.len, (const char *)key.at);
}

static void tell_number(struct naive *n, const char *word, int64_t v)
{
    const size_t len = strlen(n->effects);
    snprintf(n->effects + len, sizeof n->effects - len, " %s%lld", word, (long long)v);
}

static void tell_more(struct naive *n, const char *word, struct bytes more)
{
    const size_t len = strlen(n->effects);
    snprintf(n->effects + len, sizeof n->effects - len, " %s%.*s", word, (int)more.len,
             (const char *)more.at);
}

static void put(struct naive *n, const struct effect *e)
{
    struct naive_entry *entry = entry_find(n, e->key);

    check((entry == NULL) == ((e->flags & EFFECT_CREATED) != 0));
    if (entry == NULL) entry = entry_add(n, e->key);
    free((void *)(uintptr_t)entry->value.at);
    entry->value = owned(e->value);
    entry->type = e->type;
    entry->deadline_ms = e->expires_at_ms;

    tell(n, e->kind == EFFECT_PUT ? "put" : "add", e->key);
    if (e->kind == EFFECT_ADD) tell_number(n, "", e->delta);
    tell_more(n, "", e->value);
    if (e->expires_at_ms != 0) tell_number(n, "until ", e->expires_at_ms);
    if (e->flags & EFFECT_CREATED) tell_more(n, "new", BYTES_OF(""));
}

/* ---- collections ---- */

static struct naive_page *page_find(struct naive *n, struct tree_id id, uint64_t number)
{
    /* Start searching at index number - 1. If there is one collection and it has only
     * grown, the page is at or near that index. */
    for (size_t i = 0; i < n->n_pages; i++) {
        struct naive_page *p = &n->pages[(number - 1 + i) % n->n_pages];
        if (p->id.entry == id.entry && p->id.nth == id.nth && p->number == number) return p;
    }
    return NULL;
}

static struct bytes on_page(void *ctx, struct tree_id id, uint64_t number)
{
    struct naive *n = ctx;
    const struct naive_page *p = page_find(n, id, number);

    check(p != NULL);
    n->cost.pages_read++;
    return p->value;
}

static void on_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct bytes page = on_page(ctx, id, number);

    buf_put(out, page.at, page.len);
}

struct shelf {
    struct naive *n;
    struct tree_id id;
};

static struct bytes shelf_find(void *ctx, uint64_t number)
{
    const struct shelf *s = ctx;

    return on_page(s->n, s->id, number);
}

/* Defers freeing a replaced page until the current effect has been applied, because the
 * tree code may still read the page. */
static void retire(struct naive *n, struct bytes value)
{
    check(n->n_old < sizeof n->old / sizeof n->old[0]);
    n->old[n->n_old++] = (void *)(uintptr_t)value.at;
}

static void shelf_put(void *ctx, uint64_t number, struct bytes content, bool apart)
{
    const struct shelf *s = ctx;
    struct naive *n = s->n;
    struct naive_page *p = page_find(n, s->id, number);

    (void)apart;
    n->cost.pages_written++;
    n->cost.written_bytes += content.len;
    if (p != NULL) {
        retire(n, p->value);
    } else {
        n->pages = realloc(n->pages, (n->n_pages + 1) * sizeof *n->pages);
        check(n->pages != NULL);
        p = &n->pages[n->n_pages++];
    }
    *p = (struct naive_page){s->id, number, owned(content)};
}

static void shelf_drop(void *ctx, uint64_t number)
{
    const struct shelf *s = ctx;
    struct naive_page *p = page_find(s->n, s->id, number);

    check(p != NULL);
    retire(s->n, p->value);
    *p = s->n->pages[--s->n->n_pages];
}

static void drop_pages(struct naive *n, struct tree_id id)
{
    for (size_t i = n->n_pages; i > 0; i--) {
        struct naive_page *p = &n->pages[i - 1];
        if (p->id.entry != id.entry || p->id.nth != id.nth) continue;
        free((void *)(uintptr_t)p->value.at);
        *p = n->pages[--n->n_pages];
    }
}

static void tell(struct naive *n, const char *word, struct bytes key);
static void tell_more(struct naive *n, const char *word, struct bytes more);

/* Applies an effect on collection elements, and records it in n->effects as "put k f = v
 * new", "remove k f" or "cut k". */
static void apply_element(struct naive *n, const struct effect *e)
{
    struct naive_entry *entry = entry_find(n, e->key);
    struct shelf shelf = {.n = n};
    const struct tree_pages pages = {
        .find = shelf_find, .put = shelf_put, .drop = shelf_drop, .ctx = &shelf};
    struct buf value = buf_new(&n->mem);
    struct collection c;

    check(e->kind != EFFECT_PUT || (entry == NULL) == ((e->flags & EFFECT_CREATED) != 0));
    if (entry == NULL) {
        entry = entry_add(n, e->key);
        entry->type = e->type;
    }
    collection_open(&c, entry->value, &pages, &n->mem);
    if (entry->value.len == 0) c.id.entry = ++n->entry;
    shelf.id = c.id;
    collection_apply(&c, entry->type, e);
    collection_encode(&c, &value);
    /* Removing the last element must be logged as a CLEAR. Only a stream may be empty. */
    check(c.tree.count > 0 || entry->type == ITEM_STREAM);
    collection_close(&c);
    while (n->n_old > 0)
        free(n->old[--n->n_old]);
    free((void *)(uintptr_t)entry->value.at);
    entry->value = owned(buf_bytes(&value));
    n->cost.written_bytes += value.len;
    buf_free(&value);

    static const char *const words[EFFECT_KIND_END] = {
        [EFFECT_PUT] = "put", [EFFECT_REMOVE] = "remove", [EFFECT_REMOVE_RANGE] = "cut"};
    tell(n, words[e->kind], e->key);
    if (e->field.at[0] == PART_FIELDS) tell_more(n, "", tree_key_member(e->field));
    if (e->kind == EFFECT_PUT && entry->type != ITEM_ZSET && entry->type != ITEM_STREAM)
        tell_more(n, "= ", e->value);
    if (e->flags & EFFECT_CREATED) tell_more(n, "new", BYTES_OF(""));
}

static void clear(struct naive *n, struct naive_entry *entry, bool elements)
{
    struct tree_id id;
    bool has_pages;

    check(elements == item_is_tree_type(entry->type));
    if (elements && collection_read_id(entry->value, &id, &has_pages)) drop_pages(n, id);
    entry_remove(n, entry);
}

static void apply(struct naive *n, const struct effect *e)
{
    struct naive_entry *entry = entry_find(n, e->key);

    if (e->field.len > 0) {
        apply_element(n, e);
        return;
    }
    switch (e->kind) {
    case EFFECT_PUT:
    case EFFECT_ADD: put(n, e); break;
    case EFFECT_EXPIRY:
        check(entry != NULL);
        entry->deadline_ms = e->expires_at_ms;
        tell(n, "deadline", e->key);
        tell_number(n, "", e->expires_at_ms);
        break;
    case EFFECT_DELETE:
        check(entry != NULL);
        check(!(e->flags & EFFECT_EXPIRED) ||
              item_is_fully_expired(&(struct item){.type = entry->type,
                                                   .expires_at_ms = entry->deadline_ms,
                                                   .value = entry->value},
                                    n->now));
        clear(n, entry, (e->flags & EFFECT_WAS_COLLECTION) != 0);
        tell(n, e->flags & EFFECT_EXPIRED ? "expired" : "clear", e->key);
        break;
    case EFFECT_FLUSH:
        while (n->n > 0)
            entry_remove(n, &n->entries[0]);
        tell(n, "wipe", BYTES_OF(""));
        break;
    case EFFECT_RENAME:
        check(entry != NULL && entry_find(n, e->value) == NULL);
        free((void *)(uintptr_t)entry->key.at);
        entry->key = owned(e->value);
        tell(n, "rename", e->key);
        tell_more(n, "", e->value);
        break;
    case EFFECT_REMOVE:
    case EFFECT_REMOVE_RANGE:
    case EFFECT_FREE_PAGES:
    case EFFECT_IMPORT:
    case EFFECT_KIND_END: check(false);
    }
}

static void on_emit(void *ctx, const struct effect *effect)
{
    struct naive *n = ctx;
    struct buf coded = buf_new(&n->mem);
    struct effect back;

    take_back(n);
    check(!n->replica);
    effect_encode(&coded, effect);
    n->cost.effect_bytes += coded.len;
    struct cursor in = cursor_of(buf_bytes(&coded));
    check(effect_decode(&in, &back) == EFFECT_OK);
    check(effect_decode(&in, &back) == EFFECT_END);
    apply(n, &back);
    buf_free(&coded);
}

static enum error_code on_touch(void *ctx, struct bytes key, bool writes)
{
    struct naive *n = ctx;

    tell(n, writes ? "touch to write" : "touch", key);
    return n->touched;
}

void naive_init(struct naive *n)
{
    *n = (struct naive){
        .mem = mem_for_test(),
        .prng = prng_seed(1),
        .now = {1000000},
        .version = 2,
        .steps_max = 1000,
    };
    n->view = (struct view){
        .ctx = n,
        .find = on_find,
        .emit = on_emit,
        .next_key = on_walk,
        .count_keys = on_count,
        .read_value = on_read,
        .get_page = on_page,
        .get_string_page = on_page,
        .read_page = on_read_page,
        .share_value = on_share,
        .check_undeclared_key = on_touch,
    };
    n->scripts = command_new_script_cache(&n->mem);
}

void naive_free(struct naive *n)
{
    take_back(n);
    while (n->n > 0)
        entry_remove(n, &n->entries[0]);
    free(n->entries);
    for (size_t i = 0; i < n->n_pages; i++)
        free((void *)(uintptr_t)n->pages[i].value.at);
    free(n->pages);
    script_cache_free(n->scripts);
    check(n->mem.used == 0);
}

void naive_set(struct naive *n, const char *key, enum item_type type, const char *value,
               int64_t deadline_ms)
{
    struct naive_entry *e = entry_find(n, bytes_of_str(key));

    if (e == NULL) e = entry_add(n, bytes_of_str(key));
    free((void *)(uintptr_t)e->value.at);
    e->value = owned(bytes_of_str(value));
    e->type = type;
    e->deadline_ms = deadline_ms;
}

static void keep_reply(struct naive *n, const struct buf *out)
{
    size_t len = 0;

    for (size_t i = 0; i < out->len && len < sizeof n->reply - 1; i++) {
        if (out->at[i] == '\r') continue;
        n->reply[len++] = out->at[i] == '\n' ? ' ' : (char)out->at[i];
    }
    if (len > 0 && n->reply[len - 1] == ' ') len--;
    n->reply[len] = 0;
}

void naive_run_args(struct naive *n, const struct bytes *args, uint32_t n_args)
{
    struct buf out = buf_new(&n->mem);
    struct reply reply = {&out, n->version};
    const struct command *container, *c = command_find(args, n_args, &container);

    check(c != NULL);
    n->effects[0] = 0;
    n->cost = (struct naive_cost){0};
    n->stopped = false;
    if (c->flags & (CF_SHARD | CF_FANOUT | CF_KEYLESS)) {
        const struct command_call call = {
            .command = c,
            .args = args,
            .n_args = n_args,
            .now = n->now,
            .prng = &n->prng,
            .view = &n->view,
            .reply = &reply,
            .reply_start = n->reply_from,
            .may_write = !n->replica,
            .scan_keys_max = n->steps_max,
            .is_multi_master = n->many_write,
            .full_error = n->full ? ERROR_FULL_DISK : ERROR_NONE,
            .scripts = n->scripts,
            .aborted = &n->stopped,
        };
        command_run(&call);
    } else {
        command_table_reply(&reply, c, args, n_args);
    }
    take_back(n);
    keep_reply(n, &out);
    buf_free(&out);
}

void naive_run(struct naive *n, const char *line)
{
    static const struct resp_limits limits = {
        .bulk_max = 1 << 30, .args_max = 1000, .inline_max = 1 << 20};
    struct buf in = buf_new(&n->mem);
    struct resp_parser p;
    struct resp_parsed got;

    buf_putf(&in, "%s\n", line);
    resp_parser_init(&p, &n->mem);
    check(resp_parse(&p, &limits, buf_bytes(&in), &got) == RESP_COMMAND);
    naive_run_args(n, got.args, got.n_args);
    resp_parser_free(&p);
    buf_free(&in);
}

int naive_setup(void **state)
{
    struct naive *n = calloc(1, sizeof *n);
    naive_init(n);
    *state = n;
    return 0;
}

int naive_teardown(void **state)
{
    naive_free(*state);
    free(*state);
    return 0;
}
