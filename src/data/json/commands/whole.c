/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the pages of a temporary document in memory. See whole.h. */
#include "data/json/commands/whole.h"

#include "base/coroutine.h"
#include "data/json/stored/layout.h"

static struct buf *page_at(struct json_whole *w, uint64_t number)
{
    const struct buf empty = buf_new(w->by_number.mem);

    while (w->by_number.len / sizeof empty <= number)
        buf_put(&w->by_number, &empty, sizeof empty);
    return (void *)(w->by_number.at + number * sizeof empty);
}

static struct bytes find_page(void *ctx, uint64_t number)
{
    return buf_bytes(page_at(ctx, number));
}

static void put_page(void *ctx, uint64_t number, struct bytes content, bool is_external)
{
    struct buf *page = page_at(ctx, number), copy = buf_new(page->mem);

    (void)is_external;
    buf_put(&copy, content.at, content.len);
    buf_free(page);
    *page = copy;
}

static void drop_page(void *ctx, uint64_t number)
{
    buf_free(page_at(ctx, number));
}

static void put_element(void *tree, struct bytes key, struct bytes value)
{
    enum { PUT_WORK = 16 };

    coroutine_charge(((struct tree *)tree)->root_copy.mem, PUT_WORK);
    tree_put(tree, key, value);
}

struct json_whole *json_whole_new(struct json_source *source, const struct json_node *root,
                                  struct mem *mem)
{
    struct json_whole *w = mem_alloc(mem, sizeof *w);

    w->pages = (struct tree_pages){.find = find_page, .put = put_page, .drop = drop_page, .ctx = w};
    w->by_number = buf_new(mem);
    collection_open(&w->c, BYTES_OF(""), &w->pages, mem);
    json_expand(source, root, JSON_ROOT_KEY, 0, mem, put_element, &w->c.tree);
    return w;
}

void json_whole_free(struct json_whole *w)
{
    if (w == NULL) return;
    struct mem *mem = w->by_number.mem;

    collection_close(&w->c);
    for (size_t at = 0; at < w->by_number.len; at += sizeof(struct buf))
        buf_free((void *)(w->by_number.at + at));
    buf_free(&w->by_number);
    mem_free(mem, w, sizeof *w);
}
