/* SPDX-License-Identifier: Apache-2.0 */
#include "tree/tree.h"

/* ---- as it is stored ---- */

bool tree_open(struct tree *t, struct bytes stored, const struct tree_pages *pages,
               struct mem *mem)
{
    struct cursor in = cursor_of(stored);
    struct page root;

    *t = (struct tree){.pages = pages, .own = buf_new(mem)};
    if (stored.len == 0) {
        page_new(&t->own, 0);
        t->root = buf_bytes(&t->own);
        return true;
    }
    if (!get_varint(&in, &t->count) || !get_varint(&in, &t->last)) return false;
    t->root = (struct bytes){in.at, cursor_left(&in)};
    return page_open(t->root, &root);
}

bool tree_is_sound(struct bytes stored)
{
    struct cursor in = cursor_of(stored);
    uint64_t count, last;

    return get_varint(&in, &count) && get_varint(&in, &last) &&
           page_is_sound((struct bytes){in.at, cursor_left(&in)});
}

void tree_encode(const struct tree *t, struct buf *out)
{
    buf_put_varint(out, t->count);
    buf_put_varint(out, t->last);
    buf_put(out, t->root.at, t->root.len);
}

void tree_close(struct tree *t)
{
    buf_free(&t->own);
}

static struct page open_page(struct bytes content)
{
    struct page page;

    check(page_open(content, &page)); /* we wrote it, or it was found to be sound */
    return page;
}

static struct page page_at(const struct tree *t, uint64_t number)
{
    return open_page(t->pages->find(t->pages->ctx, number));
}

bool tree_is_whole(const struct tree *t)
{
    return open_page(t->root).level == 0;
}

/* Two numbers as the value of an entry. */
enum { PAIR_MAX = 20 };
static struct bytes pair(uint8_t room[PAIR_MAX], uint64_t a, uint64_t b)
{
    size_t len = 0;

    for (; a >= 0x80; a >>= 7)
        room[len++] = (uint8_t)(a | 0x80);
    room[len++] = (uint8_t)a;
    for (; b >= 0x80; b >>= 7)
        room[len++] = (uint8_t)(b | 0x80);
    room[len++] = (uint8_t)b;
    return (struct bytes){room, len};
}

/* ---- large values ---- */

static struct bytes put_apart(struct tree *t, struct bytes value, uint8_t room[PAIR_MAX])
{
    t->last++;
    t->pages->put(t->pages->ctx, t->last, value, true);
    return pair(room, t->last, value.len);
}

static uint64_t number_apart(const struct entry *e, uint64_t *len)
{
    struct cursor in = cursor_of(e->value);
    uint64_t number = 0;

    check(get_varint(&in, &number) && get_varint(&in, len));
    return number;
}

static void drop_apart(struct tree *t, const struct entry *e)
{
    uint64_t len;

    if (e->apart) t->pages->drop(t->pages->ctx, number_apart(e, &len));
}

static struct element element_of(const struct tree *t, const struct entry *e)
{
    struct element out = {.value = e->value};
    uint64_t len;

    if (!e->apart) return out;
    out.apart = number_apart(e, &len);
    out.value = t->pages->find(t->pages->ctx, out.apart);
    check(out.value.len == len);
    return out;
}

/* ---- finding ---- */

static void descend(struct tree_walk *w, const struct tree *t, struct bytes key)
{
    w->depth = 0;
    w->step[0].page = open_page(t->root);
    while (w->step[w->depth].page.level > 0) {
        struct tree_step *s = &w->step[w->depth];
        check(w->depth + 1 < TREE_LEVELS_MAX);
        page_find_below(&s->page, key, &s->below);
        w->step[++w->depth].page = page_at(t, page_below(&s->below).number);
    }
}

/* The element's entry; false: it is not there, and *at is where it would be. */
static bool entry_of(const struct page *p, struct bytes key, uint32_t *at,
                     struct entry *out)
{
    *at = page_seek(p, key);
    return page_entry(p, *at, out) && page_is_at(p, out, key);
}

bool tree_find(const struct tree *t, struct bytes key, struct element *out)
{
    struct tree_walk w;
    struct entry e;
    uint32_t at;

    descend(&w, t, key);
    if (!entry_of(&w.step[w.depth].page, key, &at, &e)) return false;
    *out = element_of(t, &e);
    return true;
}

uint64_t tree_rank(const struct tree *t, struct bytes key)
{
    struct tree_walk w;
    uint64_t rank = 0;

    descend(&w, t, key);
    for (uint32_t i = 0; i < w.depth; i++)
        rank += page_count(&w.step[i].page, w.step[i].below.at);
    const struct page *leaf = &w.step[w.depth].page;
    return rank + page_count(leaf, page_seek(leaf, key));
}

/* ---- changing ---- */

/* A change goes up from the page with the elements: `page` is what the one at `depth` becomes. */
struct change {
    struct tree *t;
    struct tree_walk path;
    struct buf page, next, part;
    int64_t more; /* elements */
    uint32_t at;  /* where the page was changed */
};

static void put_page(struct change *c, uint64_t number, const struct buf *content)
{
    c->t->pages->put(c->t->pages->ctx, number, buf_bytes(content), false);
}

static void turn(struct change *c)
{
    const struct buf page = c->page;

    c->page = c->next;
    c->next = page;
}

static void set_below(struct change *c, const struct page *up, uint32_t at, uint32_t end,
                      uint64_t number, uint64_t count)
{
    uint8_t room[PAIR_MAX];

    page_set(&c->next, up, at, end, pair(room, number, count), false);
}

/* Into halves; but one that grows at an end leaves behind full pages. */
static uint32_t middle(const struct page *p, uint32_t changed)
{
    struct entry first, last, e = {0};

    check(page_entry(p, 0, &first) && page_entry_before(p, (uint32_t)p->body.len, &last));
    if (changed >= last.at) return last.at;
    if (changed == 0) return first.end;
    while (e.end < p->body.len / 2)
        check(page_entry(p, e.end, &e));
    return e.end < p->body.len ? e.end : e.at;
}

static bool has_many(const struct page *p)
{
    struct entry first;

    return page_entry(p, 0, &first) && first.end < p->body.len;
}

/* A page above others needs some of them in each half, however long their keys are: else each change would bring a
 * new level. */
static bool is_too_long(const struct buf *page, size_t most)
{
    const struct page p = open_page(buf_bytes(page));
    const uint32_t least = p.level == 0 ? 2 : 4;
    struct entry e = {0};
    uint32_t n = 0;

    if (page->len <= most) return false;
    while (n < least && page_entry(&p, e.end, &e))
        n++;
    return n == least;
}

/* The shortest key that is behind all before the place, and not behind what is there. */
static void put_border(const struct page *p, uint32_t at, struct buf *out)
{
    struct entry before, e;
    size_t len = 0;

    check(page_entry_before(p, at, &before) && page_entry(p, at, &e));
    while (len < before.suffix.len && before.suffix.at[len] == e.suffix.at[len])
        len++;
    buf_put(out, p->prefix.at, p->prefix.len);
    buf_put(out, e.suffix.at, p->level == 0 ? len + 1 : e.suffix.len);
}

/* c->page into two, of which the second is new; `next` gets what stands above them. */
static void split(struct change *c, uint64_t number, const struct page *up,
                  const struct entry *below)
{
    const struct page whole = open_page(buf_bytes(&c->page));
    const uint32_t at = middle(&whole, c->at);
    const uint64_t first = page_count(&whole, at);
    const uint64_t all = page_count(&whole, (uint32_t)whole.body.len);
    const uint64_t second = ++c->t->last;
    struct buf border = buf_new(c->page.mem);
    uint8_t room[PAIR_MAX];

    page_part(&c->part, &whole, 0, at);
    put_page(c, number, &c->part);
    page_part(&c->part, &whole, at, (uint32_t)whole.body.len);
    put_page(c, second, &c->part);

    /* The first page below may have what comes before its key, which has to come before the border. */
    struct entry e;
    check(page_entry(&whole, 0, &e));
    page_put_key(&whole, &e, &border);
    if (below->at == 0)
        page_put(&c->next, up, 0, below->end, buf_bytes(&border),
                 pair(room, number, first), false);
    else
        set_below(c, up, below->at, below->end, number, first);
    border.len = 0;
    put_border(&whole, at, &border);

    const struct page above = open_page(buf_bytes(&c->next));
    check(page_entry(&above, below->at, &e));
    page_put(&c->page, &above, e.end, e.end, buf_bytes(&border),
             pair(room, second, all - first), false);
    c->at = e.end;
    buf_free(&border);
}

/* With a page beside it, if both have little: `next` gets what stands above then. */
static bool join(struct change *c, uint64_t number, const struct page *up,
                 const struct entry *below)
{
    struct entry beside;
    const bool behind = page_entry(up, below->end, &beside);

    if (!behind && !page_entry_before(up, below->at, &beside)) return false;
    const struct below other = page_below(&beside);
    const struct page theirs = page_at(c->t, other.number);
    const struct page ours = open_page(buf_bytes(&c->page));
    if (theirs.body.len + ours.body.len > TREE_PAGE_MAX / 4 * 3) return false;

    const struct entry *second = behind ? &beside : below;
    const uint64_t count = page_below(below).count + other.count + (uint64_t)c->more;
    struct buf first = buf_new(c->page.mem);
    struct entry e;

    if (ours.level > 0) {
        page_put_key(up, second, &first);
    } else {
        check(page_entry(behind ? &theirs : &ours, 0, &e));
        page_put_key(behind ? &theirs : &ours, &e, &first);
    }
    page_join(&c->part, behind ? &ours : &theirs, behind ? &theirs : &ours,
              buf_bytes(&first));
    buf_free(&first);
    put_page(c, number, &c->part);
    c->t->pages->drop(c->t->pages->ctx, other.number);
    set_below(c, up, behind ? below->at : beside.at, second->end, number, count);
    turn(c);
    return true;
}

/* The page below a root comes into it when it has room there. */
static void write_root(struct change *c)
{
    struct tree *t = c->t;
    struct page root = open_page(buf_bytes(&c->page));

    while (root.level > 0 && !has_many(&root)) {
        struct entry only;
        if (!page_entry(&root, 0, &only)) {
            page_new(&c->page, 0);
            break;
        }
        const uint64_t number = page_below(&only).number;
        const struct bytes content = t->pages->find(t->pages->ctx, number);
        const struct page below = open_page(content);
        if (below.level > 0 && content.len > TREE_ROOT_MAX) break;
        c->page.len = 0;
        buf_put(&c->page, content.at, content.len);
        t->pages->drop(t->pages->ctx, number);
        root = open_page(buf_bytes(&c->page));
    }
    const size_t most = root.level == 0 ? TREE_PAGE_MAX : TREE_ROOT_MAX;
    if (is_too_long(&c->page, most)) {
        struct buf above = buf_new(c->page.mem);
        struct entry only;

        page_new(&c->next, (uint8_t)(root.level + 1));
        const struct page none = open_page(buf_bytes(&c->next));
        page_put(&above, &none, 0, 0, (struct bytes){NULL, 0}, BYTES_OF("\0\0"), false);
        const struct page up = open_page(buf_bytes(&above));
        check(page_entry(&up, 0, &only));
        split(c, ++t->last, &up, &only);
        buf_free(&above);
    }
    const struct buf own = t->own;
    t->own = c->page;
    c->page = own;
    t->root = buf_bytes(&t->own);
}

/* Whether the page above has to change, too; `page` is what it becomes then. */
static bool write_page(struct change *c, const struct page *up, const struct entry *below)
{
    const struct below old = page_below(below);
    const struct page now = open_page(buf_bytes(&c->page));

    if (now.body.len == 0) {
        c->t->pages->drop(c->t->pages->ctx, old.number);
        page_cut(&c->next, up, below->at, below->end);
        turn(c);
        return true;
    }
    if (is_too_long(&c->page, TREE_PAGE_MAX)) {
        split(c, old.number, up, below);
        return true;
    }
    if (c->more < 0 && c->page.len < TREE_PAGE_MAX / 4 && join(c, old.number, up, below))
        return true;
    put_page(c, old.number, &c->page);
    if (c->more == 0) return false;
    set_below(c, up, below->at, below->end, old.number, old.count + (uint64_t)c->more);
    turn(c);
    c->at = below->at;
    return true;
}

static struct change change_begin(struct tree *t, struct bytes key)
{
    struct mem *mem = t->own.mem;
    struct change c = {
        .t = t, .page = buf_new(mem), .next = buf_new(mem), .part = buf_new(mem)};

    descend(&c.path, t, key);
    return c;
}

static void change_free(struct change *c)
{
    buf_free(&c->page);
    buf_free(&c->next);
    buf_free(&c->part);
}

static void change_end(struct change *c)
{
    bool up = true;

    for (uint32_t d = c->path.depth; up && d > 0; d--) {
        const struct tree_step *above = &c->path.step[d - 1];
        up = write_page(c, &above->page, &above->below);
    }
    if (up) write_root(c);
    c->t->count += (uint64_t)c->more;
    change_free(c);
}

bool tree_put(struct tree *t, struct bytes key, struct bytes value)
{
    struct change c = change_begin(t, key);
    const struct page *leaf = &c.path.step[c.path.depth].page;
    const bool apart = value.len >= TREE_APART_MIN;
    uint8_t room[PAIR_MAX];
    struct entry e;
    const bool found = entry_of(leaf, key, &c.at, &e);

    if (found) drop_apart(t, &e);
    if (apart) value = put_apart(t, value, room);
    if (found)
        page_set(&c.page, leaf, e.at, e.end, value, apart);
    else
        page_put(&c.page, leaf, c.at, c.at, key, value, apart);
    c.more = !found;
    change_end(&c);
    return found;
}

/* From the place at hand on, as far as this page goes; *rest: it has elements behind that. */
static uint64_t cut_here(struct change *c, struct bytes to, uint64_t most, bool *rest)
{
    const struct page *leaf = &c->path.step[c->path.depth].page;
    const uint32_t end = to.len > 0 ? page_seek(leaf, to) : (uint32_t)leaf->body.len;
    struct entry e = {.end = c->at};
    uint64_t n = 0;

    while (n < most && e.end < end) {
        check(page_entry(leaf, e.end, &e));
        drop_apart(c->t, &e);
        n++;
    }
    *rest = e.end < leaf->body.len;
    c->more = -(int64_t)n;
    if (n == 0) {
        change_free(c);
        return 0;
    }
    page_cut(&c->page, leaf, c->at, e.end);
    change_end(c);
    return n;
}

bool tree_remove(struct tree *t, struct bytes key)
{
    struct change c = change_begin(t, key);
    struct entry e;
    bool rest;
    const bool found = entry_of(&c.path.step[c.path.depth].page, key, &c.at, &e);

    return cut_here(&c, (struct bytes){NULL, 0}, found, &rest) == 1;
}

/* The first element that is not before this key: its key instead. */
static bool go_on(const struct tree *t, struct buf *key)
{
    struct tree_walk w;
    struct element e;

    tree_seek(&w, t, buf_bytes(key));
    const bool any = tree_next(&w, &e);
    key->len = 0;
    if (any) buf_put(key, e.key.at, e.key.len);
    tree_walk_end(&w);
    return any;
}

uint64_t tree_cut(struct tree *t, struct bytes from, struct bytes to, uint64_t most)
{
    struct buf first = buf_new(t->own.mem);
    uint64_t gone = 0;
    bool rest = false;

    buf_put(&first, from.at, from.len);
    while (gone < most && !rest) {
        struct change c = change_begin(t, buf_bytes(&first));
        c.at = page_seek(&c.path.step[c.path.depth].page, buf_bytes(&first));
        gone += cut_here(&c, to, most - gone, &rest);
        if (!rest && !go_on(t, &first)) break;
    }
    buf_free(&first);
    return gone;
}

/* ---- walking ---- */

void tree_seek(struct tree_walk *w, const struct tree *t, struct bytes key)
{
    w->tree = t;
    w->key = buf_new(t->own.mem);
    descend(w, t, key);
    w->at = page_seek(&w->step[w->depth].page, key);
}

void tree_seek_rank(struct tree_walk *w, const struct tree *t, uint64_t rank)
{
    w->tree = t;
    w->key = buf_new(t->own.mem);
    w->depth = 0;
    w->step[0].page = open_page(t->root);
    while (w->step[w->depth].page.level > 0) {
        struct tree_step *s = &w->step[w->depth];
        check(page_entry(&s->page, 0, &s->below));
        while (rank >= page_below(&s->below).count && s->below.end < s->page.body.len) {
            rank -= page_below(&s->below).count;
            check(page_entry(&s->page, s->below.end, &s->below));
        }
        w->step[++w->depth].page = page_at(t, page_below(&s->below).number);
    }
    const struct page *leaf = &w->step[w->depth].page;
    struct entry e = {0};
    while (rank > 0 && page_entry(leaf, e.end, &e))
        rank--;
    w->at = e.end;
}

/* To the page with elements beside this one; false: there is none. */
static bool go_beside(struct tree_walk *w, bool forth)
{
    uint32_t d = w->depth;
    struct entry e;

    for (;; d--) {
        if (d == 0) return false;
        const struct tree_step *s = &w->step[d - 1];
        if (forth ? page_entry(&s->page, s->below.end, &e)
                  : page_entry_before(&s->page, s->below.at, &e))
            break;
    }
    w->step[d - 1].below = e;
    for (; d <= w->depth; d++) {
        struct tree_step *s = &w->step[d];
        s->page = page_at(w->tree, page_below(&w->step[d - 1].below).number);
        if (d == w->depth) break;
        check(forth ? page_entry(&s->page, 0, &s->below)
                    : page_entry_before(&s->page, (uint32_t)s->page.body.len, &s->below));
    }
    w->at = forth ? 0 : (uint32_t)w->step[w->depth].page.body.len;
    return true;
}

static void give(struct tree_walk *w, const struct entry *e, struct element *out)
{
    w->key.len = 0;
    page_put_key(&w->step[w->depth].page, e, &w->key);
    *out = element_of(w->tree, e);
    out->key = buf_bytes(&w->key);
}

bool tree_next(struct tree_walk *w, struct element *out)
{
    struct entry e;

    while (!page_entry(&w->step[w->depth].page, w->at, &e))
        if (!go_beside(w, true)) return false;
    w->at = e.end;
    give(w, &e, out);
    return true;
}

bool tree_before(struct tree_walk *w, struct element *out)
{
    struct entry e;

    while (!page_entry_before(&w->step[w->depth].page, w->at, &e))
        if (!go_beside(w, false)) return false;
    w->at = e.at;
    give(w, &e, out);
    return true;
}

void tree_walk_end(struct tree_walk *w)
{
    buf_free(&w->key);
}
