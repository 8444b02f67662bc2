/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the stored form of a JSON document. The input is a sequence of effects, of which those are
 * applied that a mirror could send. The document must then read as valid JSON, and the edits of a
 * feed snapshot must create an equal document. */
#include <stdint.h>
#include <stdlib.h>

#include "base/check.h"
#include "data/feed/json_feed.h"
#include "data/json/compare.h"
#include "data/json/stored/document.h"
#include "data/json/stored/edit_effect.h"
#include "data/json/text/writer.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* A collection whose pages are never freed before its end, because the tree may still read a page
 * that it has replaced. */
struct stored {
    struct collection c;
    struct tree_pages pages;
    struct hmap by_number; /* Maps a page number to the page's index in `versions`, plus 1. */
    struct buf versions;   /* An array of struct buf. */
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct stored *s = ctx;
    const uintptr_t nth = (uintptr_t)hmap_find(&s->by_number, number);

    check(nth > 0);
    return buf_bytes((const struct buf *)(const void *)s->versions.at + (nth - 1));
}

static void put_page(void *ctx, uint64_t number, struct bytes content, bool is_external)
{
    struct stored *s = ctx;
    struct buf page = buf_new(s->versions.mem);

    (void)is_external;
    buf_put(&page, content.at, content.len);
    buf_put(&s->versions, &page, sizeof page);
    (void)hmap_put(&s->by_number, number, (void *)(s->versions.len / sizeof page));
}

static void drop_page(void *ctx, uint64_t number)
{
    check(hmap_remove(&((struct stored *)ctx)->by_number, number) != NULL);
}

static void stored_open(struct stored *s, struct mem *mem)
{
    s->pages = (struct tree_pages){.find = find_page, .put = put_page, .drop = drop_page, .ctx = s};
    s->by_number = hmap_new(mem);
    s->versions = buf_new(mem);
    collection_open(&s->c, BYTES_OF(""), &s->pages, mem);
}

static void stored_close(struct stored *s)
{
    collection_close(&s->c);
    for (size_t at = 0; at < s->versions.len; at += sizeof(struct buf))
        buf_free((void *)(s->versions.at + at));
    buf_free(&s->versions);
    hmap_free(&s->by_number);
}

static void put_text(const struct stored *s, struct buf *out)
{
    struct json_document d;
    struct json_value parsed;
    struct json_error error;
    struct json_comparison comparison = {.equality = JSON_SAME_KIND, .mem = out->mem};

    json_document_open(&d, &s->c.tree, NULL, NULL, out->mem);
    json_put_node(out, &d.source, &d.root);
    check(json_parse_unlimited(&parsed, buf_bytes(out), out->mem, &error));
    check(json_equal(&comparison, &d.source, &d.root, &parsed.source, &parsed.root));
    json_value_free(&parsed);
    json_document_close(&d);
}

static void copy_by_edits(const struct stored *from, struct stored *to, struct mem *mem)
{
    struct edit_reader *r = json_feed_edits.open(&from->c, NULL, NULL, mem);
    struct effect e = {.kind = EFFECT_PUT, .type = ITEM_JSON};

    while (json_feed_edits.next(r, &e)) {
        check(effect_is_valid(&e) && json_accepts_effect(&to->c, &e));
        json_apply_effect(&to->c, &e);
    }
    json_feed_edits.close(r);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct buf text = buf_new(&mem), copied_text = buf_new(&mem);
    struct cursor in = cursor_of((struct bytes){data, size});
    struct stored s, copy;
    struct effect e;

    stored_open(&s, &mem);
    stored_open(&copy, &mem);
    /* The input stands for the effects from a mirror, among which a server refuses EFFECT_ADD. */
    while (effect_decode(&in, &e) == EFFECT_OK)
        if (e.field.len > 0 && e.kind != EFFECT_ADD && json_effect_is_valid(&e) &&
            json_accepts_effect(&s.c, &e))
            json_apply_effect(&s.c, &e);
    put_text(&s, &text);
    copy_by_edits(&s, &copy, &mem);
    put_text(&copy, &copied_text);
    check(bytes_equal(buf_bytes(&text), buf_bytes(&copied_text)));
    buf_free(&text);
    buf_free(&copied_text);
    stored_close(&s);
    stored_close(&copy);
    check(mem.used == 0);
    return 0;
}
