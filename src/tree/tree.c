/* SPDX-License-Identifier: Apache-2.0 */
/* Lookup, modification and iteration for the B+tree that stores collections. The tree
 * counts its elements per subtree, so it can also find them by rank. See tree.h. */
#include "tree/tree.h"

#include "base/sort.h"

/* ---- the stored form ---- */

void tree_open(struct tree *t, struct bytes stored, const struct tree_pages *pages, struct mem *mem)
{
    static const uint8_t empty[6] = {0}; /* The stored form of an empty tree. */

    if (stored.len == 0) stored = (struct bytes){empty, sizeof empty};
    const uint8_t *at = stored.at, *end = at + stored.len;
    t->count = load_varint(&at);
    t->last = load_varint(&at);
    check(at < end);
    t->root = (struct bytes){at, (size_t)(end - at)};
    t->pages = pages;
    t->own = buf_new(mem);
    t->work = NULL;
}

bool tree_is_sound(struct bytes stored)
{
    struct cursor in = cursor_of(stored);
    uint64_t count, last;

    return get_varint(&in, &count) && get_varint(&in, &last) &&
           page_is_sound((struct bytes){in.at, cursor_left(&in)});
}

void tree_encode_counts(const struct tree *t, struct buf *out)
{
    buf_put_varint(out, t->count);
    buf_put_varint(out, t->last);
}

void tree_encode(const struct tree *t, struct buf *out)
{
    tree_encode_counts(t, out);
    buf_put(out, t->root.at, t->root.len);
}

void tree_close(struct tree *t)
{
    buf_free(&t->own);
}

static struct page page_at(const struct tree *t, uint64_t number)
{
    return page_open(t->pages->find(t->pages->ctx, number));
}

bool tree_is_whole(const struct tree *t)
{
    return page_open(t->root).level == 0;
}

/* Maximum size of two varints, which form the reference to a large value. */
enum { PAIR_MAX = 2 * VARINT_MAX };
static struct bytes pair(uint8_t room[PAIR_MAX], uint64_t a, uint64_t b)
{
    const size_t len = store_varint(room, a);

    return (struct bytes){room, len + store_varint(room + len, b)};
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

/* Descends one level in a root-to-leaf path: loads the child at position s->below of the
 * page in `s` into the path's next element, s[1]. */
static inline void step_down(const struct tree *t, struct tree_step *s)
{
    s[1].number = page_below_number(&s->page, s->below);
    s[1].page = page_at(t, s[1].number);
    check(s[1].page.level + 1 == s->page.level);
}

static struct tree_step *step_first(struct tree_walk *w, const struct tree *t)
{
    w->step->page = page_open(t->root);
    w->step->number = 0;
    w->depth = w->step->page.level;
    check(w->depth < TREE_LEVELS_MAX);
    return w->step;
}

static inline uint16_t *way_at(struct tree_way *way, uint32_t level)
{
    return &way->at[level % (sizeof way->at / sizeof *way->at)];
}

static inline uint64_t head_of(struct bytes key)
{
    return key.len >= sizeof(uint64_t) ? load_u64le(key.at) : 0;
}

static inline struct tree_way *way_expected(struct tree_finger *f, uint64_t head)
{
    return &f->expected[(head * UINT64_C(0x9E3779B97F4A7C15) >> 32) %
                        (sizeof f->expected / sizeof *f->expected)];
}

uint32_t tree_finger_expect(struct tree_finger *f, const struct page *page, uint64_t number,
                            struct bytes key)
{
    struct tree_way *way = way_expected(f, head_of(key));
    const uint32_t at = page->level > 0 ? page_find_below(page, key, PAGE_NO_GUESS)
                                        : page_seek(page, key, PAGE_NO_GUESS);

    way->head = head_of(key);
    way->number = page->level > 0 ? 0 : number;
    *way_at(way, page->level) = (uint16_t)at;
    return at;
}

/* Positions `w` at `key`, or where the key would be inserted. Returns the leaf. */
static const struct page *descend(struct tree_walk *w, const struct tree *t, struct bytes key)
{
    struct tree_finger *f = t->pages->finger;
    struct tree_way none = {0}, *way = f != NULL ? &f->last : &none;
    struct tree_step *s = step_first(w, t);
    const uint64_t head = head_of(key);

    if (f != NULL && way->head != head && way_expected(f, head)->head == head)
        *way = *way_expected(f, head);
    way->head = head;
    for (uint32_t level = w->depth; level > 0; level--, s++) {
        s->below = page_find_below(&s->page, key, *way_at(way, level));
        *way_at(way, level) = (uint16_t)s->below;
        step_down(t, s);
    }
    w->at = page_seek(&s->page, key, way->at[0]);
    way->at[0] = (uint16_t)w->at;
    return &s->page;
}

static bool entry_of(const struct page *p, struct bytes key, uint32_t at, struct entry *out)
{
    return page_entry(p, at, out) && page_is_at(p, out, key);
}

static void count_work(const struct tree *t)
{
    if (UNLIKELY(t->work != NULL)) *t->work += TREE_WORK;
}

/* Tries the leaf that tree_finger_expect() predicted for `key`. Returns true only if the key's
 * position is strictly inside that leaf. A leaf holds all keys between its first and last
 * key, so an outdated prediction cannot give a wrong result. */
static bool expected_page(const struct tree *t, struct bytes key, struct tree_step *step,
                          uint32_t *at)
{
    struct page *leaf = &step->page;

    if (t->pages->finger == NULL || t->pages->peek == NULL) return false;
    struct tree_way *way = way_expected(t->pages->finger, head_of(key));
    if (way->head != head_of(key) || way->number == 0) return false;
    const struct bytes content = t->pages->peek(t->pages->ctx, way->number);
    if (content.len == 0) return false;
    *leaf = page_open(content);
    step->number = way->number;
    if (leaf->level > 0) return false;
    *at = page_seek(leaf, key, way->at[0]);
    way->at[0] = (uint16_t)*at;
    return *at > 0 && *at < leaf->n;
}

bool tree_find(const struct tree *t, struct bytes key, struct element *out)
{
    struct tree_walk w;
    struct entry e;
    const struct page *leaf = &w.step->page;

    count_work(t);
    if (!expected_page(t, key, w.step, &w.at)) leaf = descend(&w, t, key);
    if (!entry_of(leaf, key, w.at, &e)) return false;
    *out = element_of(t, &e);
    return true;
}

/* Returns the number of elements before the iterator's position. */
static uint64_t rank_of(const struct tree *t, const struct tree_walk *w)
{
    uint64_t rank = w->at, count = t->count;

    /* Sum the counts from the nearer end of each page. */
    for (const struct tree_step *s = w->step; s < w->step + w->depth; s++) {
        const struct page *p = &s->page;
        rank += s->below <= p->n / 2 ? page_count(p, 0, s->below)
                                     : count - page_count(p, s->below, p->n);
        count = page_below_count(p, s->below);
    }
    return rank;
}

uint64_t tree_rank(const struct tree *t, struct bytes key)
{
    struct tree_walk w;

    descend(&w, t, key);
    return rank_of(t, &w);
}

/* ---- changing ---- */

/* A page that a removal makes smaller than this is merged with a sibling if possible. */
enum { SMALL_PAGE_BYTES = TREE_FINE_MAX / 4 };

/* The state of a change that propagates from a leaf towards the root. `page` holds the
 * new content of the page on the current level. */
struct change {
    struct tree *t;
    struct tree_walk path;
    struct buf page, next, part;
    int64_t more; /* How much this modification changes the tree's number of elements. */
    uint32_t at;  /* Index of the changed entry within `page`. */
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
                      struct below below)
{
    uint8_t room[BELOW_BYTES_MAX];

    page_set(&c->next, up, at, end, page_below_value(up, below, room), false);
}

/* Returns the minimum number of entries in each half of a split page. Interior pages need
 * two children each, however long the keys are. With only one, splitting would not reduce
 * the number of pages per level, and every change could make the tree deeper. */
static uint32_t entries_least(const struct page *p)
{
    return p->level == 0 ? 1 : 2;
}

static size_t page_max(const struct page *p)
{
    return p->n >= TREE_FINE_ENTRIES ? TREE_FINE_MAX : TREE_PAGE_MAX;
}

/* Returns the position at which to split a page. This is normally the middle. A page that
 * was changed at one end is split at that end, so that sequential inserts leave full
 * pages. */
static uint32_t middle(const struct page *p, uint32_t changed)
{
    const uint32_t least = entries_least(p);
    const uint32_t at = changed + 1 >= p->n ? p->n : changed < least ? 0 : page_middle(p);

    return at < least ? least : at > p->n - least ? p->n - least : at;
}

static bool is_too_long(const struct page *p, size_t most)
{
    return p->size > most && p->n >= 2 * entries_least(p);
}

/* Appends the separator key for a split at position `at`. For a leaf, this is the
 * shortest key that is greater than the previous entry's key and not greater than the key
 * at `at`. */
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

/* Sets c->page to the parent `up` with the child at position `below` replaced by two
 * children. `key` is the separator key of the second child. */
static void put_children(struct change *c, const struct page *up, uint32_t below,
                         const struct below children[2], struct bytes key)
{
    uint8_t room[BELOW_BYTES_MAX];

    /* Searches ignore the key of the parent's first entry, but the page format requires
     * sorted keys. So give that entry a key that sorts before the separator key of the
     * second child. */
    if (below == 0)
        page_put(&c->next, up, 0, up->n > 0, (struct bytes){key.at, key.len - 1},
                 page_below_value(up, children[0], room), false);
    else
        set_below(c, up, below, below + 1, children[0]);

    const struct page above = page_open(buf_bytes(&c->next));
    c->at = below + 1;
    page_put(&c->page, &above, c->at, c->at, key, page_below_value(up, children[1], room), false);
}

/* Splits c->page and stores both halves, the second under a new page number. Afterwards
 * c->page holds the updated parent. */
static void split(struct change *c, uint64_t number, const struct page *up, uint32_t below)
{
    const struct page whole = page_open(buf_bytes(&c->page));
    const uint32_t at = middle(&whole, c->at);
    const struct below first = {number, page_count(&whole, 0, at)};
    const struct below second = {++c->t->last, page_count(&whole, at, whole.n)};
    struct buf border = buf_new(c->page.mem);

    page_part(&c->part, &whole, 0, at);
    put_page(c, first.number, &c->part);
    page_part(&c->part, &whole, at, whole.n);
    put_page(c, second.number, &c->part);
    put_border(&whole, at, &border);
    put_children(c, up, below, (struct below[]){first, second}, buf_bytes(&border));
    buf_free(&border);
}

/* Merges c->page with a sibling if both are small. Returns true if they were merged;
 * c->page then holds the updated parent. */
static bool join(struct change *c, uint64_t number, const struct page *up, uint32_t below)
{
    enum { JOINED_MAX = TREE_FINE_MAX / 4 * 3 };

    if (up->n < 2) return false;
    const bool behind = below + 1 < up->n;
    const uint32_t left = behind ? below : below - 1;
    const uint64_t other = page_below_number(up, behind ? below + 1 : left);
    const struct page theirs = page_at(c->t, other);
    const struct page ours = page_open(buf_bytes(&c->page));
    if (theirs.size + ours.size > JOINED_MAX) return false;

    const uint64_t count = page_below_count(up, left) + page_below_count(up, left + 1) +
                           (uint64_t)c->more;
    const struct page *second = behind ? &theirs : &ours;
    const struct page *naming = ours.level > 0 ? up : second;
    struct entry e;

    check(page_entry(naming, ours.level > 0 ? left + 1 : 0, &e));
    c->next.len = 0;
    page_put_key(naming, &e, &c->next);
    page_join(&c->part, behind ? &ours : &theirs, second, buf_bytes(&c->next));
    /* Keys are stored without the page's common prefix. The merged page has a shorter
     * common prefix, which can make it too large. */
    if (c->part.len > TREE_FINE_MAX) return false;
    put_page(c, number, &c->part);
    c->t->pages->drop(c->t->pages->ctx, other);
    set_below(c, up, left, left + 2, (struct below){number, count});
    turn(c);
    return true;
}

/* Makes c->page the root. A root with one child is replaced by that child if the child is
 * a leaf or small enough. A root that is too large is split. */
static void write_root(struct change *c)
{
    struct tree *t = c->t;
    struct page root = page_open(buf_bytes(&c->page));

    while (root.level > 0 && root.n == 1) {
        const uint64_t number = page_below_number(&root, 0);
        const struct bytes content = t->pages->find(t->pages->ctx, number);
        if (root.level > 1 && content.len > TREE_ROOT_MAX) break;
        c->page.len = 0;
        buf_put(&c->page, content.at, content.len);
        t->pages->drop(t->pages->ctx, number);
        root = page_open(buf_bytes(&c->page));
    }
    if (root.n == 0) {
        page_new(&c->page, 0);
    } else if (is_too_long(&root, root.level == 0 ? TREE_PAGE_MAX : TREE_ROOT_MAX)) {
        page_new(&t->own, (uint8_t)(root.level + 1));
        const struct page up = page_open(buf_bytes(&t->own));
        split(c, ++t->last, &up, 0);
    }
    const struct buf own = t->own;
    t->own = c->page;
    c->page = own;
    t->root = buf_bytes(&t->own);
}

/* Stores c->page as page `number`, or drops, splits or merges that page. Returns true if
 * the parent's entries changed; c->page then holds the updated parent. */
static bool write_page(struct change *c, uint64_t number, const struct page *up, uint32_t below)
{
    const struct page now = page_open(buf_bytes(&c->page));

    if (now.n == 0) {
        c->t->pages->drop(c->t->pages->ctx, number);
        page_cut(&c->next, up, below, below + 1);
        turn(c);
        return true;
    }
    if (c->more >= 0 && is_too_long(&now, page_max(&now))) {
        split(c, number, up, below);
        return true;
    }
    if (c->more < 0 && now.size < SMALL_PAGE_BYTES && join(c, number, up, below)) return true;
    put_page(c, number, &c->page);
    return false;
}

static void edit_root(struct change *c, const struct page_edit *edit)
{
    struct tree *t = c->t;
    const size_t size = page_edit_size(edit, t->root.len);
    const bool is_own = t->root.at == t->own.at;

    if (is_own && size <= t->own.cap) {
        page_edit_apply(t->own.at, t->root, edit);
        t->own.len = size;
    } else if (is_own || t->pages->edit == NULL ||
               !t->pages->edit(t->pages->ctx, 0, t->root, edit)) {
        const struct buf own = t->own;
        page_edit_copy(&c->part, t->root, edit);
        t->own = c->part;
        c->part = own;
        t->root.at = t->own.at;
    }
    t->root.len = size;
}

/* Applies an edit to the page at `depth` on the root-to-leaf path c->path. */
static inline void edit_page(struct change *c, uint32_t depth, const struct page_edit *edit)
{
    const struct tree_pages *pages = c->t->pages;
    const struct bytes page = page_bytes(&c->path.step[depth].page);
    const uint64_t number = c->path.step[depth].number;

    if (depth == 0) {
        edit_root(c, edit);
    } else if (pages->edit == NULL || !pages->edit(pages->ctx, number, page, edit)) {
        page_edit_copy(&c->part, page, edit);
        put_page(c, number, &c->part);
    }
}

/* Overwrites `old`, a byte range inside the page at `depth`, with the same number of bytes
 * from `with`. */
static inline void overwrite(struct change *c, uint32_t depth, struct bytes old,
                             const uint8_t *with)
{
    const struct page_edit edit = page_edit_overwrite(page_bytes(&c->path.step[depth].page), old,
                                                      with);

    edit_page(c, depth, &edit);
}

/* Updates the element counts in all ancestors of the page at `depth`. */
static void count_above(struct change *c, uint32_t depth)
{
    uint8_t count[sizeof(uint64_t)];

    while (c->more != 0 && depth-- > 0) {
        const struct tree_step *s = &c->path.step[depth];
        store_u64le(count, page_below_count(&s->page, s->below) + (uint64_t)c->more);
        overwrite(c, depth, page_count_at(&s->page, s->below), count);
    }
}

static const struct page *change_begin(struct change *c, struct tree *t, struct bytes key)
{
    c->t = t;
    c->page = c->next = c->part = buf_new(t->own.mem);
    const struct page *leaf = descend(&c->path, t, key);
    c->at = c->path.at;
    return leaf;
}

static void change_free(struct change *c)
{
    buf_free(&c->page);
    buf_free(&c->next);
    buf_free(&c->part);
}

static void change_end(struct change *c)
{
    const struct tree_step *step = c->path.step;
    uint32_t d = c->path.depth;

    while (d > 0 && write_page(c, step[d].number, &step[d - 1].page, step[d - 1].below))
        d--;
    if (d > 0) count_above(c, d);
    /* The root's only child may now be small enough to become the root. */
    if (d > 0 && step->page.n == 1) {
        c->page.len = 0;
        buf_put(&c->page, c->t->root.at, c->t->root.len);
    }
    if (d == 0 || step->page.n == 1) write_root(c);
    c->t->count += (uint64_t)c->more;
    change_free(c);
}

/* Returns true if change_end() might split, merge or drop a page because of this edit of
 * the leaf. */
static bool restructures(const struct change *c, const struct page_edit *edit)
{
    const struct tree_walk *path = &c->path;
    const struct page *leaf = &path->step[path->depth].page;
    const struct page after = {.n = leaf->n + (uint32_t)c->more,
                               .size = (uint32_t)page_edit_size(edit, leaf->size)};

    if (after.n == 0) return true;
    if (path->depth == 0) return is_too_long(&after, TREE_PAGE_MAX);
    return path->step->page.n == 1 ||
           (c->more < 0 ? after.size < SMALL_PAGE_BYTES : is_too_long(&after, page_max(&after)));
}

/* Ends a change that is an edit of the leaf. */
static void change_end_with(struct change *c, const struct page_edit *edit)
{
    if (restructures(c, edit)) {
        page_edit_copy(&c->page, page_bytes(&c->path.step[c->path.depth].page), edit);
        change_end(c);
        return;
    }
    edit_page(c, c->path.depth, edit);
    count_above(c, c->path.depth);
    c->t->count += (uint64_t)c->more;
    change_free(c);
}

/* Ends a change that stores an element in the leaf. `e` describes the new entry, except
 * for its suffix. */
static void change_end_put(struct change *c, struct bytes key, struct entry *e)
{
    const struct page *leaf = &c->path.step[c->path.depth].page;
    uint8_t buffer[PAGE_EDIT_BYTES_MAX];
    struct page_edit edit;

    if (leaf->n > 0 && page_has_prefix(leaf, key)) {
        e->suffix.len = key.len - leaf->prefix.len;
        e->suffix.at = e->suffix.len > 0 ? key.at + leaf->prefix.len : NULL;
        if (page_edit_put(&edit, leaf, e, buffer)) {
            change_end_with(c, &edit);
            return;
        }
    }
    if (e->end > e->at)
        page_set(&c->page, leaf, e->at, e->end, e->value, e->apart);
    else
        page_put(&c->page, leaf, e->at, e->end, key, e->value, e->apart);
    change_end(c);
}

/* Ends a change that removes the entries [c->at, end) from the leaf. */
static void change_end_cut(struct change *c, uint32_t end)
{
    const struct page *leaf = &c->path.step[c->path.depth].page;
    struct page_edit edit;

    if (end == c->at + 1 && page_edit_cut(&edit, leaf, c->at, end)) {
        change_end_with(c, &edit);
        return;
    }
    page_cut(&c->page, leaf, c->at, end);
    change_end(c);
}

/* Returns true if `value` can replace the value of `e` without moving other bytes. */
static bool can_overwrite(const struct entry *e, struct bytes value)
{
    return value.len == e->value.len && value.len < TREE_APART_MIN && !e->apart;
}

/* Overwrites the value of `key` if the predicted leaf has that key with a value of the same
 * length. No count changes then, so the interior pages are not needed. Returns false, with
 * nothing changed, in all other cases. */
static bool overwrite_expected(struct tree *t, struct bytes key, struct bytes value)
{
    struct tree_step leaf;
    struct entry e;
    uint32_t at;

    if (t->pages->edit == NULL || !expected_page(t, key, &leaf, &at)) return false;
    if (!entry_of(&leaf.page, key, at, &e) || !can_overwrite(&e, value)) return false;
    const struct bytes page = page_bytes(&leaf.page);
    const struct page_edit edit = page_edit_overwrite(page, e.value, value.at);
    return t->pages->edit(t->pages->ctx, leaf.number, page, &edit);
}

bool tree_put_ranked(struct tree *t, struct bytes key, struct bytes value, uint64_t *rank)
{
    if (value.len > 0 && overwrite_expected(t, key, value)) return true;

    struct change c;
    const struct page *leaf = change_begin(&c, t, key);
    const bool apart = value.len >= TREE_APART_MIN;
    uint8_t room[PAIR_MAX];
    struct entry e;
    const bool found = entry_of(leaf, key, c.at, &e);

    if (found && can_overwrite(&e, value)) {
        overwrite(&c, c.path.depth, e.value, value.at);
        change_free(&c);
        return true;
    }
    if (found) drop_apart(t, &e);
    if (!found && rank != NULL) *rank = rank_of(t, &c.path);
    if (apart) value = put_apart(t, value, room);
    c.more = !found;
    if (!found && t->pages->finger != NULL)
        /* Advance the cached search position, because if keys are inserted in ascending
         * order, the next key goes one position further. */
        t->pages->finger->last.at[0]++;
    e = (struct entry){.value = value, .apart = apart, .at = c.at, .end = c.at + found};
    change_end_put(&c, key, &e);
    return found;
}

bool tree_put(struct tree *t, struct bytes key, struct bytes value)
{
    return tree_put_ranked(t, key, value, NULL);
}

/* Elements for a new leaf. */
struct run {
    struct bytes elements, first; /* `first` is the first element's key. */
    size_t prefix_len;            /* Length of the common prefix of the keys. */
    uint32_t n;
};

/* Returns as many elements from the start of `in` as fit into a leaf, are in key order
 * and have no large value. */
static struct run run_read(struct cursor in)
{
    enum { PAGE_HEAD = 8, ENTRY_HEAD = 2 };
    struct run run = {.elements = {in.at, 0}};
    struct bytes key, value, before = {NULL, 0};

    while (get_blob(&in, &key) && get_blob(&in, &value) && value.len < TREE_APART_MIN) {
        if (run.n == 0) run = (struct run){run.elements, key, key.len, 0};
        const size_t len = (size_t)(in.at - run.elements.at);
        const size_t prefix_len = sort_common_len((struct bytes){run.first.at, run.prefix_len},
                                                  key);
        const size_t size = PAGE_HEAD + len + ENTRY_HEAD * run.n - prefix_len * run.n;

        if (size > page_max(&(struct page){.n = run.n + 1})) break;
        if (run.n > 0 && bytes_compare(before, key) >= 0) break;
        run = (struct run){{run.elements.at, len}, run.first, prefix_len, run.n + 1};
        before = key;
    }
    return run;
}

/* Returns whether the path ends after the last element of the tree, in a leaf that is not
 * the root and is at least half full. */
static bool ends_in_filled_leaf(const struct tree_walk *path)
{
    const struct page *leaf = &path->step[path->depth].page;

    for (uint32_t i = 0; i < path->depth; i++)
        if (path->step[i].below + 1 < path->step[i].page.n) return false;
    return path->depth > 0 && path->at == leaf->n && leaf->size >= TREE_FINE_MAX / 2;
}

/* Moves elements from `in` to a new last leaf of the tree. Returns false, with nothing
 * changed, if the next element has to be inserted alone. `first` is that element's
 * key. */
static bool append_leaf(struct tree *t, struct bytes first, struct cursor *in)
{
    struct change c;
    const struct page *leaf = change_begin(&c, t, first);
    struct entry last;

    if (!ends_in_filled_leaf(&c.path)) return false;
    const struct run run = run_read(*in);
    if (run.n < 2) return false;

    check(page_entry_before(leaf, leaf->n, &last));
    page_put_key(leaf, &last, &c.part);
    const struct bytes border = {first.at, sort_common_len(buf_bytes(&c.part), first) + 1};
    const struct below children[] = {{c.path.step[c.path.depth].number, leaf->n},
                                     {++t->last, run.n}};
    const struct tree_step *up = &c.path.step[--c.path.depth];

    page_leaf(&c.part, (struct bytes){first.at, run.prefix_len}, run.elements);
    put_page(&c, t->last, &c.part);
    put_children(&c, &up->page, up->below, children, border);
    c.more = run.n;
    change_end(&c);
    in->at += run.elements.len;
    return true;
}

void tree_put_all(struct tree *t, struct bytes elements)
{
    struct bytes key, value;

    for (struct cursor in = cursor_of(elements); cursor_left(&in) > 0;) {
        struct cursor after = in;

        check(get_blob(&after, &key) && get_blob(&after, &value));
        if (append_leaf(t, key, &in)) continue;
        tree_put(t, key, value);
        in = after;
    }
}

/* Removes at most `most` elements before the key `to` from this leaf, starting at c->at,
 * and returns their number. Sets *rest if the leaf has elements after the removed
 * range. */
static uint64_t cut_here(struct change *c, const struct page *leaf, struct bytes to, uint64_t most,
                         bool *rest)
{
    const uint32_t end = to.len > 0 ? page_seek(leaf, to, c->at + 1) : leaf->n;
    struct entry e = {.end = c->at};
    uint64_t n = 0;

    while (n < most && e.end < end) {
        check(page_entry(leaf, e.end, &e));
        drop_apart(c->t, &e);
        n++;
    }
    *rest = e.end < leaf->n;
    c->more = -(int64_t)n;
    if (n == 0) {
        change_free(c);
        return 0;
    }
    change_end_cut(c, e.end);
    return n;
}

bool tree_remove(struct tree *t, struct bytes key)
{
    struct change c;
    const struct page *leaf = change_begin(&c, t, key);
    struct entry e;

    if (!entry_of(leaf, key, c.at, &e)) return false;
    drop_apart(t, &e);
    c.more = -1;
    change_end_cut(&c, e.end);
    return true;
}

/* Replaces *key with the first existing key that is >= *key. Returns false if there is
 * none. */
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
        struct change c;
        const struct page *leaf = change_begin(&c, t, buf_bytes(&first));
        gone += cut_here(&c, leaf, to, most - gone, &rest);
        if (!rest && !go_on(t, &first)) break;
    }
    buf_free(&first);
    return gone;
}

/* Removes the marked elements of the leaf that holds the element at `rank`, whose bit in
 * `marks` is *bit. Advances *bit past the leaf. */
static void remove_marked_here(struct tree *t, uint64_t rank, struct bytes marks, uint64_t *bit)
{
    bool gone[PAGE_ENTRIES_MAX];
    struct change c;
    struct entry e;

    c.t = t;
    c.page = c.next = c.part = buf_new(t->own.mem);
    c.more = 0;
    tree_seek_rank(&c.path, t, rank);
    c.at = c.path.at;
    const struct page *leaf = &c.path.step[c.path.depth].page;
    memset(gone, 0, leaf->n);
    for (uint32_t at = c.at; at < leaf->n && *bit / 8 < marks.len; at++, ++*bit) {
        gone[at] = (marks.at[*bit / 8] >> *bit % 8 & 1) != 0;
        if (!gone[at]) continue;
        check(page_entry(leaf, at, &e));
        drop_apart(t, &e);
        c.more--;
    }
    page_without(&c.page, leaf, gone);
    change_end(&c);
}

void tree_remove_marked(struct tree *t, uint64_t rank, struct bytes marks)
{
    const uint64_t count = t->count, bits = rank < count ? count - rank : 0;

    for (uint64_t bit = 0; tree_next_mark(marks, &bit) && bit < bits;)
        remove_marked_here(t, rank + bit - (count - t->count), marks, &bit);
}

/* ---- iteration ---- */

void tree_seek(struct tree_walk *w, const struct tree *t, struct bytes key)
{
    w->tree = t;
    w->key = buf_new(t->own.mem);
    descend(w, t, key);
}

void tree_seek_rank(struct tree_walk *w, const struct tree *t, uint64_t rank)
{
    struct tree_way none, *way = t->pages->finger != NULL ? &t->pages->finger->last : &none;
    struct tree_step *s = step_first(w, t);
    uint64_t count = t->count;

    w->tree = t;
    w->key = buf_new(t->own.mem);
    if (rank > count) rank = count;
    for (uint32_t level = w->depth; level > 0; level--, s++) {
        s->below = page_find_rank(&s->page, count, &rank);
        *way_at(way, level) = (uint16_t)s->below;
        count = page_below_count(&s->page, s->below);
        step_down(t, s);
    }
    w->at = (uint32_t)rank;
    way->at[0] = (uint16_t)rank;
}

/* Moves the iterator to the next leaf (if `forth`) or the previous leaf. Returns false if
 * there is none. */
static bool go_beside(struct tree_walk *w, bool forth)
{
    struct tree_step *leaf = &w->step[w->depth], *s = leaf;

    do {
        if (s == w->step) return false;
        s--;
    } while (s->below == (forth ? s->page.n - 1 : 0));
    s->below = forth ? s->below + 1 : s->below - 1;
    for (; s < leaf; s++) {
        step_down(w->tree, s);
        s[1].below = forth ? 0 : s[1].page.n - 1;
    }
    w->at = forth ? 0 : leaf->page.n;
    return true;
}

static void give(struct tree_walk *w, const struct entry *e, struct element *out)
{
    count_work(w->tree);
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
