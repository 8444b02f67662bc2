/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the in-memory test database that test_db.h declares. */
#include "data/test_db.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "data/collection/collection.h"
#include "data/collection/field_ttl.h"
#include "mem_test_alloc.h"
#include "resp/parse.h"
#include "script/cache.h"

static struct bytes copy_bytes(struct bytes b)
{
    uint8_t *at = malloc(b.len > 0 ? b.len : 1);
    check(at != NULL);
    if (b.len > 0) memcpy(at, b.at, b.len);
    return (struct bytes){at, b.len};
}

static void free_borrowed(struct test_db *db)
{
    for (int i = 0; i < 2; i++) {
        free(db->borrowed[i]);
        db->borrowed[i] = NULL;
    }
}

static struct bytes make_borrowed_copy(struct test_db *db, int which, struct bytes b)
{
    const struct bytes copy = copy_bytes(b);
    db->borrowed[which] = (void *)(uintptr_t)copy.at;
    return copy;
}

static struct test_db_entry *entry_find(struct test_db *db, struct bytes key)
{
    for (size_t i = 0; i < db->n_entries; i++)
        if (bytes_equal(db->entries[i].key, key)) return &db->entries[i];
    return NULL;
}

static void entry_remove(struct test_db *db, struct test_db_entry *e)
{
    free((void *)(uintptr_t)e->key.at);
    free((void *)(uintptr_t)e->value.at);
    *e = db->entries[--db->n_entries];
}

static struct test_db_entry *entry_add(struct test_db *db, struct bytes key)
{
    if (db->n_entries == db->entries_cap) {
        db->entries_cap = db->entries_cap > 0 ? db->entries_cap * 2 : 8;
        void *grown = realloc(db->entries, db->entries_cap * sizeof *db->entries);
        check(grown != NULL);
        db->entries = grown;
    }
    db->entries[db->n_entries] = (struct test_db_entry){.key = copy_bytes(key),
                                                        .value = copy_bytes(BYTES_OF(""))};
    return &db->entries[db->n_entries++];
}

static void item_of(struct test_db *db, const struct test_db_entry *e, struct item *out)
{
    const bool is_collection = item_is_tree_type(e->type);

    *out = (struct item){.type = e->type,
                         .expires_at_ms = e->expires_at_ms,
                         .value = is_collection ? e->value : make_borrowed_copy(db, 1, e->value)};
    if (e->value.len > TEST_DB_INLINE_VALUE_MAX && !item_is_tree_type(e->type))
        out->value.at = NULL;
}

static void on_read_value(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    const struct test_db_entry *e = entry_find(ctx, key);

    check(e != NULL && e->value.len > TEST_DB_INLINE_VALUE_MAX);
    check(from <= e->value.len && len <= e->value.len - from);
    buf_put(out, e->value.at + from, len);
}

static bool on_find(void *ctx, struct bytes key, struct item *out)
{
    struct test_db *db = ctx;
    const struct test_db_entry *e = entry_find(db, key);

    free_borrowed(db);
    if (e == NULL) return false;
    item_of(db, e, out);
    return true;
}

/* Returns a large value as a newly allocated block. */
static struct block *on_share_value(void *ctx, struct bytes key, const struct item *item,
                                    bool *waits)
{
    struct test_db *db = ctx;
    struct buf value = buf_new(&db->mem);

    *waits = false;
    on_read_value(ctx, key, 0, item->value.len, &value);
    return block_from_buf(&value);
}

static uint64_t scan_position(const struct test_db *db, struct bytes key)
{
    return db->keys_collide ? UINT64_C(77) << 20 : key_position_of(key).v;
}

/* Returns entry number `k` (from 0) among the keys at or after scan position `from`, or
 * NULL. Keys are ordered by scan position, then by their bytes. */
static const struct test_db_entry *nth_key_from(const struct test_db *db, uint64_t from, uint32_t k)
{
    for (size_t i = 0; i < db->n_entries; i++) {
        const struct bytes key = db->entries[i].key;
        const uint64_t at = scan_position(db, key);
        uint32_t before = 0;

        if (at < from) continue;
        for (size_t j = 0; j < db->n_entries; j++) {
            const uint64_t other = scan_position(db, db->entries[j].key);
            before += other >= from &&
                      (other < at || (other == at && bytes_compare(db->entries[j].key, key) < 0));
        }
        if (before == k) return &db->entries[i];
    }
    return NULL;
}

static bool on_next_key(void *ctx, struct key_walk *w, struct bytes *key, struct item *out)
{
    struct test_db *db = ctx;

    free_borrowed(db);
    const struct test_db_entry *e = nth_key_from(db, w->at.v, w->skip);
    if (e == NULL) return false;
    const uint64_t position = scan_position(db, e->key);
    if (w->end.v != 0 && position >= w->end.v) return false;
    w->skip = position == w->at.v ? w->skip + 1 : 1;
    w->at.v = position;
    *key = make_borrowed_copy(db, 0, e->key);
    item_of(db, e, out);
    return true;
}

static uint64_t on_count_keys(void *ctx)
{
    const struct test_db *db = ctx;
    return db->n_entries;
}

static void log_effect(struct test_db *db, const char *word, struct bytes key)
{
    const size_t len = strlen(db->effects);
    snprintf(db->effects + len, sizeof db->effects - len, "%s%s%s%.*s", len > 0 ? "; " : "", word,
             key.len > 0 ? " " : "", (int)key.len, (const char *)key.at);
}

static void log_number(struct test_db *db, const char *word, int64_t v)
{
    const size_t len = strlen(db->effects);
    snprintf(db->effects + len, sizeof db->effects - len, " %s%lld", word, (long long)v);
}

static void log_detail(struct test_db *db, const char *word, struct bytes detail)
{
    const size_t len = strlen(db->effects);
    snprintf(db->effects + len, sizeof db->effects - len, " %s%.*s", word, (int)detail.len,
             (const char *)detail.at);
}

static void apply_put(struct test_db *db, const struct effect *e)
{
    struct test_db_entry *entry = entry_find(db, e->key);

    check((entry == NULL) == ((e->flags & EFFECT_CREATED) != 0));
    if (entry == NULL) entry = entry_add(db, e->key);
    free((void *)(uintptr_t)entry->value.at);
    entry->value = copy_bytes(e->value);
    entry->type = e->type;
    entry->expires_at_ms = e->expires_at_ms;

    log_effect(db, e->kind == EFFECT_PUT ? "put" : "add", e->key);
    if (e->kind == EFFECT_ADD) log_number(db, "", e->delta);
    log_detail(db, "", e->value);
    if (e->expires_at_ms != 0) log_number(db, "until ", e->expires_at_ms);
    if (e->flags & EFFECT_CREATED) log_detail(db, "new", BYTES_OF(""));
}

/* ---- collections ---- */

static struct test_db_page *page_find(struct test_db *db, struct tree_id id, uint64_t number)
{
    /* Start searching at index number - 1. If there is one collection and it has only
     * grown, the page is at or near that index. */
    for (size_t i = 0; i < db->n_pages; i++) {
        struct test_db_page *p = &db->pages[(number - 1 + i) % db->n_pages];
        if (p->id.entry == id.entry && p->id.nth == id.nth && p->number == number) return p;
    }
    return NULL;
}

static struct bytes on_get_page(void *ctx, struct tree_id id, uint64_t number)
{
    struct test_db *db = ctx;
    const struct test_db_page *p = page_find(db, id, number);

    check(p != NULL);
    db->cost.pages_read++;
    return p->value;
}

static void on_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct bytes page = on_get_page(ctx, id, number);

    buf_put(out, page.at, page.len);
}

struct page_ctx {
    struct test_db *db;
    struct tree_id id;
};

static struct bytes on_page_find(void *ctx, uint64_t number)
{
    const struct page_ctx *s = ctx;

    return on_get_page(s->db, s->id, number);
}

/* Defers freeing a replaced page until the current effect has been applied, because the
 * tree code may still read the page. */
static void retire_page(struct test_db *db, struct bytes value)
{
    check(db->n_retired_pages < sizeof db->retired_pages / sizeof db->retired_pages[0]);
    db->retired_pages[db->n_retired_pages++] = (void *)(uintptr_t)value.at;
}

static void on_page_put(void *ctx, uint64_t number, struct bytes content, bool is_separate)
{
    const struct page_ctx *s = ctx;
    struct test_db *db = s->db;
    struct test_db_page *p = page_find(db, s->id, number);

    (void)is_separate;
    db->cost.pages_written++;
    db->cost.written_bytes += content.len;
    if (p != NULL) {
        retire_page(db, p->value);
    } else {
        void *grown = realloc(db->pages, (db->n_pages + 1) * sizeof *db->pages);
        check(grown != NULL);
        db->pages = grown;
        p = &db->pages[db->n_pages++];
    }
    *p = (struct test_db_page){s->id, number, copy_bytes(content)};
}

static void on_page_drop(void *ctx, uint64_t number)
{
    const struct page_ctx *s = ctx;
    struct test_db_page *p = page_find(s->db, s->id, number);

    check(p != NULL);
    retire_page(s->db, p->value);
    *p = s->db->pages[--s->db->n_pages];
}

static void drop_pages(struct test_db *db, struct tree_id id)
{
    for (size_t i = db->n_pages; i > 0; i--) {
        struct test_db_page *p = &db->pages[i - 1];
        if (p->id.entry != id.entry || p->id.nth != id.nth) continue;
        free((void *)(uintptr_t)p->value.at);
        *p = db->pages[--db->n_pages];
    }
}

static void log_effect(struct test_db *db, const char *word, struct bytes key);
static void log_detail(struct test_db *db, const char *word, struct bytes detail);

/* Applies an effect on collection elements, and records it in db->effects as "put k f = v new",
 * "remove k f" or "cut k". */
static void apply_element(struct test_db *db, const struct effect *e)
{
    struct test_db_entry *entry = entry_find(db, e->key);
    struct page_ctx page_ctx = {.db = db};
    const struct tree_pages pages = {
        .find = on_page_find, .put = on_page_put, .drop = on_page_drop, .ctx = &page_ctx};
    struct buf value = buf_new(&db->mem);
    struct collection c;

    check(e->kind != EFFECT_PUT || (entry == NULL) == ((e->flags & EFFECT_CREATED) != 0));
    if (entry == NULL) {
        entry = entry_add(db, e->key);
        entry->type = e->type;
    }
    collection_open(&c, entry->value, &pages, &db->mem);
    if (entry->value.len == 0) c.id.entry = ++db->last_tree_id;
    page_ctx.id = c.id;
    collection_apply(&c, entry->type, e);
    collection_encode_header(&c, &value);
    buf_put(&value, c.tree.root.at, c.tree.root.len);
    /* Removing the last element must be logged as EFFECT_DELETE. Only a stream may be empty. */
    check(c.tree.count > 0 || entry->type == ITEM_STREAM);
    collection_close(&c);
    while (db->n_retired_pages > 0)
        free(db->retired_pages[--db->n_retired_pages]);
    free((void *)(uintptr_t)entry->value.at);
    entry->value = copy_bytes(buf_bytes(&value));
    db->cost.written_bytes += value.len;
    buf_free(&value);

    static const char *const words[EFFECT_KIND_END] = {
        [EFFECT_PUT] = "put", [EFFECT_REMOVE] = "remove", [EFFECT_REMOVE_RANGE] = "cut"};
    log_effect(db, words[e->kind], e->key);
    if (e->field.at[0] == PART_FIELDS) log_detail(db, "", tree_key_member(e->field));
    if (e->kind == EFFECT_PUT && entry->type != ITEM_ZSET && entry->type != ITEM_STREAM)
        log_detail(db, "= ", e->value);
    if (e->flags & EFFECT_CREATED) log_detail(db, "new", BYTES_OF(""));
}

static void delete_entry(struct test_db *db, struct test_db_entry *entry, bool is_collection)
{
    struct tree_id id;
    bool has_pages;

    check(is_collection == item_is_tree_type(entry->type));
    if (is_collection && collection_read_id(entry->value, &id, &has_pages)) drop_pages(db, id);
    entry_remove(db, entry);
}

static void apply_effect(struct test_db *db, const struct effect *e)
{
    struct test_db_entry *entry = entry_find(db, e->key);

    if (e->field.len > 0) {
        apply_element(db, e);
        return;
    }
    switch (e->kind) {
    case EFFECT_PUT:
    case EFFECT_ADD: apply_put(db, e); break;
    case EFFECT_EXPIRY:
        check(entry != NULL);
        entry->expires_at_ms = e->expires_at_ms;
        log_effect(db, "deadline", e->key);
        log_number(db, "", e->expires_at_ms);
        break;
    case EFFECT_DELETE:
        check(entry != NULL);
        check(!(e->flags & EFFECT_EXPIRED) ||
              item_is_fully_expired(&(struct item){.type = entry->type,
                                                   .expires_at_ms = entry->expires_at_ms,
                                                   .value = entry->value},
                                    db->now));
        delete_entry(db, entry, (e->flags & EFFECT_WAS_COLLECTION) != 0);
        log_effect(db, e->flags & EFFECT_EXPIRED ? "expired" : "clear", e->key);
        break;
    case EFFECT_FLUSH:
        while (db->n_entries > 0)
            entry_remove(db, &db->entries[0]);
        log_effect(db, "wipe", BYTES_OF(""));
        break;
    case EFFECT_RENAME:
        check(entry != NULL && entry_find(db, e->value) == NULL);
        free((void *)(uintptr_t)entry->key.at);
        entry->key = copy_bytes(e->value);
        log_effect(db, "rename", e->key);
        log_detail(db, "", e->value);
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
    struct test_db *db = ctx;
    struct buf encoded = buf_new(&db->mem);
    struct effect decoded;

    free_borrowed(db);
    check(!db->is_replica);
    effect_encode(&encoded, effect);
    db->cost.effect_bytes += encoded.len;
    struct cursor in = cursor_of(buf_bytes(&encoded));
    check(effect_decode(&in, &decoded) == EFFECT_OK);
    check(effect_decode(&in, &decoded) == EFFECT_END);
    apply_effect(db, &decoded);
    buf_free(&encoded);
}

static enum error_code on_undeclared_key(void *ctx, struct bytes key, bool writes)
{
    struct test_db *db = ctx;

    log_effect(db, writes ? "touch to write" : "touch", key);
    return db->undeclared_key_error;
}

void test_db_init(struct test_db *db)
{
    *db = (struct test_db){
        .mem = mem_for_test(),
        .prng = prng_seed(1),
        .now = {1000000},
        .resp_version = 2,
        .scan_keys_max = 1000,
    };
    db->view = (struct view){
        .ctx = db,
        .find = on_find,
        .emit = on_emit,
        .next_key = on_next_key,
        .count_keys = on_count_keys,
        .read_value = on_read_value,
        .get_page = on_get_page,
        .get_string_page = on_get_page,
        .read_page = on_read_page,
        .share_value = on_share_value,
        .check_undeclared_key = on_undeclared_key,
    };
    db->scripts = command_new_script_cache(&db->mem);
}

void test_db_free(struct test_db *db)
{
    free_borrowed(db);
    while (db->n_entries > 0)
        entry_remove(db, &db->entries[0]);
    free(db->entries);
    for (size_t i = 0; i < db->n_pages; i++)
        free((void *)(uintptr_t)db->pages[i].value.at);
    free(db->pages);
    script_cache_free(db->scripts);
    check(db->mem.used == 0);
}

void test_db_set(struct test_db *db, const char *key, enum item_type type, const char *value,
                 int64_t expires_at_ms)
{
    struct test_db_entry *e = entry_find(db, bytes_of_str(key));

    if (e == NULL) e = entry_add(db, bytes_of_str(key));
    free((void *)(uintptr_t)e->value.at);
    e->value = copy_bytes(bytes_of_str(value));
    e->type = type;
    e->expires_at_ms = expires_at_ms;
}

static void save_reply(struct test_db *db, const struct buf *out)
{
    size_t len = 0;

    for (size_t i = 0; i < out->len && len < sizeof db->reply - 1; i++) {
        if (out->at[i] == '\r') continue;
        db->reply[len++] = out->at[i] == '\n' ? ' ' : (char)out->at[i];
    }
    if (len > 0 && db->reply[len - 1] == ' ') len--;
    db->reply[len] = 0;
}

void test_db_run_args(struct test_db *db, const struct bytes *args, uint32_t n_args)
{
    struct buf out = buf_new(&db->mem);
    struct reply reply = {&out, db->resp_version};
    const struct command *container, *c = command_find(args, n_args, &container);

    check(c != NULL);
    db->effects[0] = 0;
    db->cost = (struct test_db_cost){0};
    db->aborted = false;
    if (c->flags & (CF_SHARD | CF_FANOUT | CF_KEYLESS)) {
        const struct command_call call = {
            .command = c,
            .args = args,
            .n_args = n_args,
            .now = db->now,
            .prng = &db->prng,
            .view = &db->view,
            .reply = &reply,
            .reply_start = db->reply_start,
            .may_write = !db->is_replica,
            .scan_keys_max = db->scan_keys_max,
            .is_multi_master = db->is_multi_master,
            .full_error = db->is_disk_full ? ERROR_FULL_DISK : ERROR_NONE,
            .scripts = db->scripts,
            .aborted = &db->aborted,
        };
        command_run(&call);
    } else {
        command_table_reply(&reply, c, args, n_args);
    }
    free_borrowed(db);
    save_reply(db, &out);
    buf_free(&out);
}

void test_db_run(struct test_db *db, const char *line)
{
    static const struct resp_limits limits = {
        .bulk_max = 1 << 30, .args_max = 1000, .inline_max = 1 << 20};
    struct buf in = buf_new(&db->mem);
    struct resp_parser p;
    struct resp_parsed parsed;

    buf_putf(&in, "%s\n", line);
    resp_parser_init(&p, &db->mem);
    check(resp_parse(&p, &limits, buf_bytes(&in), &parsed) == RESP_COMMAND);
    test_db_run_args(db, parsed.args, parsed.n_args);
    resp_parser_free(&p);
    buf_free(&in);
}

int test_db_setup(void **state)
{
    struct test_db *db = calloc(1, sizeof *db);
    test_db_init(db);
    *state = db;
    return 0;
}

int test_db_teardown(void **state)
{
    test_db_free(*state);
    free(*state);
    return 0;
}
