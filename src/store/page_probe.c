/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the searches that prefetch the pages of large collections. See page_probe.h. */
#include "store/page_probe.h"

#include "data/multi/crdt_collection.h"
#include "store/memory/leaf_directory.h"
#include "store/probe_expiry.h"

enum {
    /* A collection with fewer elements than this stays in the CPU cache, and gets no probes. */
    ELEMENTS_MIN = 20000,
    /* A probe uses at most this many leading bytes of a tree key. */
    PROBE_KEY_BYTES = 48,
    PROBES_MAX = HASH_INDEX_PREFETCH_MAX,
    /* The number of pages being prefetched for later probes while one probe searches its page. */
    PAGES_AHEAD = 3,
    /* The highest B+tree level whose pages are prefetched. Higher levels have few pages, which stay
     * in the CPU cache. */
    COLD_LEVEL_MAX = 1,
    CACHE_LINE = 64,
    UNUSED_MS_MAX = 1000,
};

struct probed_tree {
    struct tree_id id;
    struct bytes root;
    uint64_t first_page_position;
    struct leaf_directory *directory; /* May be NULL. */
    uint8_t type_byte;                /* See struct leaf_directory. */
};

enum probe_step {
    STEP_DIRECTORY,    /* The probe has to look up its leaf in the directory. */
    STEP_GUESSED_LEAF, /* The probe waits for the leaf that the directory has named. */
    STEP_DESCENT,      /* The probe searches from the root to the leaf. */
    STEP_INTERIOR,     /* The probe has found its leaf, and searches only the pages above. */
};

struct page_probe {
    struct probed_tree tree;
    struct tree_cached_path path;
    uint64_t number;   /* The page that the probe waits for. */
    struct bytes name; /* The field or member to search for. */
    enum probe_step step;
    enum probe_purpose purpose;
    bool then_score;
    uint8_t key_len, key[PROBE_KEY_BYTES];
};

struct page_probes {
    /* The selected tree and its record. `record` is NULL between batches. */
    const struct node *record;
    enum item_type type;
    struct probed_tree tree;
    struct probed_tree cells; /* The root is empty unless the record is a CRDT collection. */
    struct leaf_directories directories;
    /* When store_expire_probes() frees this state, or 0 if it was used since that call. */
    struct instant expires_at;
    uint32_t n;
    struct page_probe at[PROBES_MAX];
};

/* ---- one probe ---- */

static struct bytes probe_key(const struct page_probe *p)
{
    return (struct bytes){p->key, p->key_len};
}

static void clear_path(struct page_probe *p)
{
    static_assert(PAGE_NO_GUESS == 0xffff, "memset() writes the positions");
    p->path.leaf_number = 0;
    memset(p->path.positions, 0xff, sizeof p->path.positions);
}

static void set_score_key(struct page_probe *p, const uint8_t *score, struct bytes member)
{
    enum { MEMBER_AT = 1 + SCORE_BYTES, MEMBER_MAX = PROBE_KEY_BYTES - MEMBER_AT };
    const size_t len = member.len < MEMBER_MAX ? member.len : MEMBER_MAX;

    p->key[0] = PART_SCORES;
    memcpy(p->key + 1, score, SCORE_BYTES);
    if (len > 0) memcpy(p->key + MEMBER_AT, member.at, len);
    p->key_len = (uint8_t)(MEMBER_AT + len);
    p->then_score = false;
    p->step = STEP_DESCENT;
    clear_path(p);
}

static void publish_path(struct store *s, const struct page_probe *p)
{
    tree_add_prediction(&s->collection_cache.data->search_cache, probe_key(p), &p->path);
}

/* Searches the interior page `content` and the pages below it that need no prefetch. Returns true
 * if the probe has to wait for page p->number, and false if the probe has ended. */
static bool descend(struct store *s, struct page_probe *p, struct bytes content)
{
    while (content.len > 0) {
        const struct page page = page_open(content);
        if (page.level == 0) break;
        const uint32_t at = page_find_child(&page, probe_key(p), PAGE_NO_GUESS);

        *tree_cached_position(&p->path, page.level) = (uint16_t)at;
        if (page.level == 1 && p->step == STEP_INTERIOR) break;
        p->number = page_child_number(&page, at);
        if (page.level <= COLD_LEVEL_MAX + 1) return true;
        content = store_peek_page(s, p->tree.id, p->number);
    }
    publish_path(s, p);
    return false;
}

static bool descend_from_root(struct store *s, struct page_probe *p, enum probe_step step)
{
    p->step = step;
    return descend(s, p, p->tree.root);
}

/* Returns true if the entry that `match` found has the probe's key, or starts with a key that the
 * probe has cut off. */
static bool has_found_key(const struct page_probe *p, const struct page *leaf,
                          struct page_match match)
{
    uint8_t start[PROBE_KEY_BYTES];
    struct page_entry e;

    if (LIKELY(p->key_len < PROBE_KEY_BYTES)) return match.is_equal;
    if (!page_get_entry(leaf, match.position, &e) || leaf->prefix.len + e.suffix.len < sizeof start)
        return false;
    page_copy_key_start(leaf, &e, start, sizeof start);
    return memcmp(start, p->key, sizeof start) == 0;
}

/* Searches the probe's leaf, and starts the probe's next search if there is one. Returns as
 * descend() does. */
static bool search_leaf(struct store *s, struct page_probe *p, const struct page *leaf)
{
    const struct page_match match = page_search(leaf, probe_key(p), PAGE_NO_GUESS);
    const bool found = has_found_key(p, leaf, match);

    if (p->step == STEP_GUESSED_LEAF && !found &&
        (match.position == 0 || match.position == leaf->n))
        return descend_from_root(s, p, STEP_DESCENT);
    p->path.leaf_number = p->number;
    p->path.positions[0] = (uint16_t)match.position;
    if (p->step == STEP_GUESSED_LEAF && p->purpose == (found ? PROBE_REMOVES : PROBE_PUTS))
        return descend_from_root(s, p, STEP_INTERIOR);
    if (p->step == STEP_DESCENT && p->tree.directory != NULL)
        leaf_directory_add(p->tree.directory, leaf, p->number);
    publish_path(s, p);
    if (!found || !p->then_score) return false;

    const struct bytes score = page_entry_at(leaf, match.position).value;
    if (score.len != SCORE_BYTES) return false;
    set_score_key(p, score.at, p->name);
    p->tree.directory = NULL;
    return descend(s, p, p->tree.root);
}

/* Continues the probe in `content`, the page that the probe has waited for. `content` is empty if
 * that page is not in memory. Returns as descend() does. */
static bool continue_probe(struct store *s, struct page_probe *p, struct bytes content)
{
    if (content.len > 0) {
        const struct page page = page_open(content);
        if (page.level == 0) return search_leaf(s, p, &page);
    }
    return p->step == STEP_GUESSED_LEAF ? descend_from_root(s, p, STEP_DESCENT)
                                        : descend(s, p, content);
}

/* ---- rounds ---- */

/* Works like store_peek_page() for the page that the probe waits for. `guess` is the result of
 * hash_index_guess_nodes(), and usually saves a second lookup. */
static struct bytes peek_awaited_page(struct store *s, const struct page_probe *p,
                                      uint64_t position, struct node *guess)
{
    if (guess == NULL || guess->position != position || guess->key_len != PAGE_KEY_BYTES ||
        !page_key_matches(guess->data, p->tree.id, p->number) || node_type(guess) != ITEM_PAGE ||
        s->n_staged_wipes > 0 || overlay_find(&s->overlay, position, node_key(guess)) != NULL)
        return store_peek_page(s, p->tree.id, p->number);
    if (!guess->is_recently_used) guess->is_recently_used = true;
    collection_cache_set(&s->collection_cache, guess, false);
    return node_page(guess);
}

static void prefetch_page(const struct node *n)
{
    if (n != NULL) node_prefetch_rest(n, CACHE_LINE, node_prefetch_size(n));
}

/* Continues each of the `n` probes in `waiting` by one page. Keeps the probes that have not ended
 * in `waiting`, and returns their number. */
static uint32_t run_round(struct store *s, struct page_probe **waiting, uint32_t n)
{
    uint64_t positions[PROBES_MAX];
    struct node *guesses[PROBES_MAX];
    uint32_t n_left = 0;

    for (uint32_t i = 0; i < n; i++)
        positions[i] = page_position_at(waiting[i]->tree.first_page_position, waiting[i]->number);
    hash_index_guess_nodes(&s->index, positions, n, guesses);
    for (uint32_t i = 0; i < n && i < PAGES_AHEAD; i++)
        prefetch_page(guesses[i]);
    for (uint32_t i = 0; i < n; i++) {
        struct page_probe *p = waiting[i];

        if (i + PAGES_AHEAD < n) prefetch_page(guesses[i + PAGES_AHEAD]);
        waiting[n_left] = p;
        n_left += continue_probe(s, p, peek_awaited_page(s, p, positions[i], guesses[i]));
    }
    return n_left;
}

static uint32_t name_hash(const struct page_probe *p)
{
    return load_u32be(p->key + 1 + (p->tree.type_byte != 0));
}

/* Finds the first page that the probe has to wait for. Returns as descend() does. */
static bool start_probe(struct store *s, struct page_probe *p)
{
    if (p->step == STEP_DIRECTORY) {
        p->number = leaf_directory_find(p->tree.directory, name_hash(p));
        p->step = STEP_GUESSED_LEAF;
        if (p->number != 0) return true;
    }
    return descend_from_root(s, p, STEP_DESCENT);
}

static void run_probes(struct store *s, struct page_probes *q)
{
    struct page_probe *waiting[PROBES_MAX];
    uint32_t n = 0;

    for (const struct page_probe *p = q->at; p < q->at + q->n; p++)
        if (p->step == STEP_DIRECTORY) leaf_directory_prefetch(p->tree.directory, name_hash(p));
    for (struct page_probe *p = q->at; p < q->at + q->n; p++)
        if (start_probe(s, p)) waiting[n++] = p;
    while (n > 0)
        n = run_round(s, waiting, n);
    q->n = 0;
}

/* ---- the interface ---- */

static struct probed_tree open_tree(struct store *s, const struct collection *c, uint64_t n_names,
                                    uint8_t type_byte)
{
    struct leaf_directory *directory = leaf_directory_open(
        &s->collection_cache.data->probes->directories, s->config.mem, c->id, n_names);

    if (directory != NULL) directory->type_byte = type_byte;
    return (struct probed_tree){c->id, c->tree.root, store_page_position(s, c->id, 0), directory,
                                type_byte};
}

/* Opens the tree of cells if `record` is a CRDT collection with many cells. Then sets *item to the
 * collection that commands see. */
static bool open_large_cells(const struct store *s, const struct node *record,
                             struct collection *cells, struct item *item)
{
    if (!s->collection_cache.data->has_crdt_collections ||
        !meta_is_crdt_collection(node_meta(record)))
        return false;
    collection_open(cells, crdt_collection_stored_cells(item->value), NULL, NULL);
    return cells->tree.count >= ELEMENTS_MIN / 2 && crdt_collection_to_visible_item(item, 0);
}

enum item_type page_probe_select_tree(struct store *s, const struct node *record)
{
    struct collection_cache_data *cache = collection_cache_get_or_create(s);
    const bool has_cells = record->meta_len > 0;
    struct collection c, cells;
    struct item item;

    if (cache->probes != NULL && cache->probes->record == record) return cache->probes->type;
    /* The tree of a pinned store may be in the middle of a change. */
    if (UNLIKELY(s->quarantine != NULL || s->is_pinned)) return ITEM_NONE;
    item.type = node_type(record);
    item.value = node_value(record);
    if (has_cells && !open_large_cells(s, record, &cells, &item)) return ITEM_NONE;
    if (item.type != ITEM_HASH && item.type != ITEM_SET && item.type != ITEM_ZSET) return ITEM_NONE;
    collection_open(&c, item.value, NULL, NULL);
    if (c.tree.count < ELEMENTS_MIN) return ITEM_NONE;
    if (cache->probes == NULL)
        cache->probes = mem_alloc_zeroed(s->config.mem, sizeof *cache->probes);

    struct page_probes *q = cache->probes;
    const uint64_t n_names = collection_count(&c, item.type);
    q->record = record;
    q->expires_at.ns = 0;
    q->type = item.type;
    q->tree = open_tree(s, &c, n_names, 0);
    q->cells.root.len = 0;
    if (has_cells) q->cells = open_tree(s, &cells, n_names, (uint8_t)item.type);
    return item.type;
}

/* Returns a new probe in `tree`. */
static struct page_probe *add_probe(struct store *s, const struct probed_tree *tree)
{
    struct page_probes *q = s->collection_cache.data->probes;

    if (q->n == PROBES_MAX) run_probes(s, q);
    q->at[q->n].tree = *tree;
    return &q->at[q->n++];
}

static inline void add_name_probe(struct store *s, const struct probed_tree *tree,
                                  struct bytes name, enum probe_purpose purpose, bool then_score)
{
    struct page_probe *p = add_probe(s, tree);
    const size_t at = tree->type_byte != 0;

    p->key[0] = tree->type_byte;
    p->key_len = (uint8_t)(at + tree_key_field_prefix(p->key + at, sizeof p->key - at, name).len);
    p->name = name;
    p->purpose = purpose;
    p->then_score = then_score;
    if (purpose == PROBE_RESIZES) p->tree.directory = NULL;
    p->step = p->tree.directory != NULL ? STEP_DIRECTORY : STEP_DESCENT;
    clear_path(p);
}

void page_probe_by_name(struct store *s, struct bytes name, enum probe_purpose purpose,
                        bool then_score)
{
    const struct page_probes *q = s->collection_cache.data->probes;

    add_name_probe(s, &q->tree, name, purpose, then_score);
    if (q->cells.root.len > 0 && purpose != PROBE_READS)
        add_name_probe(s, &q->cells, name, purpose, false);
}

void page_probe_by_score(struct store *s, double score, struct bytes member)
{
    struct page_probe *p = add_probe(s, &s->collection_cache.data->probes->tree);
    uint8_t encoded[SCORE_BYTES];

    score_encode(encoded, score);
    set_score_key(p, encoded, member);
    p->tree.directory = NULL;
}

void page_probes_finish(struct store *s)
{
    struct page_probes *q = s->collection_cache.data->probes;

    if (q == NULL) return;
    run_probes(s, q);
    q->record = NULL;
}

void page_probes_free(struct store *s)
{
    struct page_probes *q = s->collection_cache.data->probes;

    if (q == NULL) return;
    leaf_directories_free(&q->directories, s->config.mem);
    mem_free(s->config.mem, q, sizeof *q);
    s->collection_cache.data->probes = NULL;
}

struct instant store_expire_probes(struct store *s, struct instant now)
{
    const struct collection_cache_data *cache = s->collection_cache.data;

    if (cache == NULL || cache->probes == NULL) return (struct instant){0};
    struct instant *expires_at = &cache->probes->expires_at;
    if (expires_at->ns == 0) expires_at->ns = now.ns + UNUSED_MS_MAX * NS_PER_MS;
    if (now.ns < expires_at->ns) return *expires_at;
    page_probes_free(s);
    return (struct instant){0};
}
