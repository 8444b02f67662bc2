/* SPDX-License-Identifier: Apache-2.0 */
/* The B+tree that implements the ordered map in omap.h. */
#include "base/omap.h"

#include <stdint.h>
#include <string.h>

#include "base/check.h"

/* A node has 512 bytes. That is large enough to hold a million keys in four or five levels, and
 * small enough that shifting keys within a node is a short memmove().
 *
 * A node is rebalanced when less than a third full, rather than half full, so that alternating
 * insertions and removals do not keep merging and splitting the same nodes. The last leaf may hold
 * fewer keys: appending to a full last leaf starts a new leaf with only the new key, which packs
 * ascending keys such as log indexes densely.
 *
 * Invariants:
 *
 *   O1  Keys increase strictly within a node, and from leaf to leaf along `next`.
 *   O2  Every key under children[i] of a branch is in [keys[i - 1], keys[i]).
 *   O3  Every leaf is at depth `height`. Every branch holds 1 to KEYS_MAX keys.
 *   O4  Every node except the root and the last leaf holds at least KEYS_MIN keys.
 *       No leaf is empty.
 *   O5  The leaves hold `count` keys in total. An empty tree has no nodes. */
enum {
    KEYS_MAX = 31,
    KEYS_MIN = 10,
    /* An upper limit for the tree's height. A tree of this height would hold more than
     * 2^64 keys, because (KEYS_MIN + 1)^19 > 2^64. */
    HEIGHT_MAX = 20,
};

struct leaf {
    uint32_t count;
    struct leaf *next;
    uint64_t keys[KEYS_MAX];
    void *values[KEYS_MAX];
};
static_assert(sizeof(struct leaf) == 512, "a leaf fills its 512 bytes");

struct branch {
    uint32_t count; /* Number of keys. The branch has count + 1 children. */
    uint64_t keys[KEYS_MAX];
    void *children[KEYS_MAX + 1];
};
static_assert(sizeof(struct branch) == 512, "a branch fills its 512 bytes");

struct omap {
    /* A leaf if `height` is 0, otherwise a branch. NULL if the map is empty. */
    void *root;
    uint32_t height; /* Number of branch levels above the leaves. */
    uint64_t count;
    struct mem *mem;
};

/* The path from the root to a leaf: for each level, the branch and the index of the child
 * that was followed. */
struct path {
    struct branch *branch[HEIGHT_MAX];
    uint32_t child[HEIGHT_MAX];
};

struct omap *omap_new(struct mem *mem)
{
    struct omap *map = mem_alloc(mem, sizeof *map);

    *map = (struct omap){.mem = mem};
    return map;
}

uint64_t omap_count(const struct omap *map)
{
    return map->count;
}

/* ---- search ---- */

/* Returns how many of the `n` keys are less than `key`. A full scan is a third faster
 * than binary search in a map of a million keys: the loads are independent, so the node's
 * cache lines arrive in parallel, and there are no branches to mispredict. */
static uint32_t count_keys_below(const uint64_t *keys, uint32_t n, uint64_t key)
{
    uint32_t below = 0;

    for (uint32_t i = 0; i < n; i++)
        below += keys[i] < key;
    return below;
}

/* Returns the index of the child whose subtree covers `key`. This equals the number of
 * the branch's keys that are at most `key`. */
static uint32_t find_child_index(const struct branch *branch, uint64_t key)
{
    if (key == UINT64_MAX) return branch->count;
    return count_keys_below(branch->keys, branch->count, key + 1);
}

static struct leaf *find_leaf(const struct omap *map, uint64_t key)
{
    void *node = map->root;

    for (uint32_t level = 0; level < map->height; level++) {
        const struct branch *branch = node;
        node = branch->children[find_child_index(branch, key)];
    }
    return node;
}

static struct leaf *find_leaf_with_path(const struct omap *map, uint64_t key, struct path *path)
{
    void *node = map->root;

    for (uint32_t level = 0; level < map->height; level++) {
        struct branch *branch = node;
        const uint32_t child = find_child_index(branch, key);
        path->branch[level] = branch;
        path->child[level] = child;
        node = branch->children[child];
    }
    return node;
}

void *omap_find(const struct omap *map, uint64_t key)
{
    const struct leaf *leaf = find_leaf(map, key);
    if (leaf == NULL) return NULL;

    const uint32_t at = count_keys_below(leaf->keys, leaf->count, key);
    return at < leaf->count && leaf->keys[at] == key ? leaf->values[at] : NULL;
}

struct omap_iter omap_iter_from(const struct omap *map, uint64_t from)
{
    const struct leaf *leaf = find_leaf(map, from);
    const uint32_t at = leaf != NULL ? count_keys_below(leaf->keys, leaf->count, from) : 0;

    return (struct omap_iter){leaf, at};
}

bool omap_iter_next(struct omap_iter *iter, uint64_t *key, void **value)
{
    const struct leaf *leaf = iter->leaf;

    if (leaf != NULL && iter->at == leaf->count) {
        leaf = leaf->next;
        *iter = (struct omap_iter){leaf, 0};
    }
    if (leaf == NULL) return false;
    *key = leaf->keys[iter->at];
    *value = leaf->values[iter->at];
    iter->at++;
    return true;
}

bool omap_seek(const struct omap *map, uint64_t from, uint64_t *key, void **value)
{
    struct omap_iter iter = omap_iter_from(map, from);

    return omap_iter_next(&iter, key, value);
}

/* ---- copying ranges of keys ---- */

static void copy_leaf_entries(struct leaf *to, uint32_t to_at, const struct leaf *from,
                              uint32_t from_at, uint32_t n)
{
    memmove(to->keys + to_at, from->keys + from_at, n * sizeof *to->keys);
    memmove(to->values + to_at, from->values + from_at, n * sizeof *to->values);
}

static void copy_branch_keys(struct branch *to, uint32_t to_at, const struct branch *from,
                             uint32_t from_at, uint32_t n)
{
    memmove(to->keys + to_at, from->keys + from_at, n * sizeof *to->keys);
}

static void copy_branch_children(struct branch *to, uint32_t to_at, const struct branch *from,
                                 uint32_t from_at, uint32_t n)
{
    memmove(to->children + to_at, from->children + from_at, n * sizeof *to->children);
}

/* ---- insertion ---- */

static void leaf_insert(struct leaf *leaf, uint32_t at, uint64_t key)
{
    check(leaf->count < KEYS_MAX);

    copy_leaf_entries(leaf, at + 1, leaf, at, leaf->count - at);
    leaf->keys[at] = key;
    leaf->values[at] = NULL;
    leaf->count++;
}

/* Inserts `key` at index `at` of the branch, and the child `right` at index `at + 1`. */
static void branch_insert(struct branch *branch, uint32_t at, uint64_t key, void *right)
{
    check(branch->count < KEYS_MAX);

    copy_branch_keys(branch, at + 1, branch, at, branch->count - at);
    copy_branch_children(branch, at + 2, branch, at + 1, branch->count - at);
    branch->keys[at] = key;
    branch->children[at + 1] = right;
    branch->count++;
}

/* Moves the upper half of the full branch `left` to a new branch, and returns the new
 * branch. Stores the separator key for the parent in `*separator`. */
static struct branch *branch_split(struct omap *map, struct branch *left, uint64_t *separator)
{
    enum { KEEP = KEYS_MAX / 2, MOVE = KEYS_MAX - KEEP - 1 };
    struct branch *right = mem_alloc(map->mem, sizeof *right);

    *separator = left->keys[KEEP];
    right->count = MOVE;
    copy_branch_keys(right, 0, left, KEEP + 1, MOVE);
    copy_branch_children(right, 0, left, KEEP + 1, MOVE + 1);
    left->count = KEEP;
    return right;
}

/* After a leaf split, inserts the new node `right` and its separator `key` into the
 * parent on `path`. Splits full branches upward as needed, and adds a new root if the old
 * root splits. */
static void insert_into_parents(struct omap *map, const struct path *path, uint64_t key,
                                void *right)
{
    for (uint32_t level = map->height; level-- > 0;) {
        struct branch *branch = path->branch[level];
        const uint32_t at = path->child[level];

        if (branch->count < KEYS_MAX) {
            branch_insert(branch, at, key, right);
            return;
        }
        uint64_t separator;
        struct branch *upper = branch_split(map, branch, &separator);
        if (at <= branch->count)
            branch_insert(branch, at, key, right);
        else
            branch_insert(upper, at - branch->count - 1, key, right);
        key = separator;
        right = upper;
    }

    struct branch *root = mem_alloc(map->mem, sizeof *root);
    root->count = 1;
    root->keys[0] = key;
    root->children[0] = map->root;
    root->children[1] = right;
    map->root = root;
    map->height++;
    check(map->height < HEIGHT_MAX);
}

static struct leaf *leaf_split(struct omap *map, struct leaf *left, uint32_t keep)
{
    struct leaf *right = mem_alloc(map->mem, sizeof *right);

    right->count = left->count - keep;
    copy_leaf_entries(right, 0, left, keep, right->count);
    right->next = left->next;
    left->count = keep;
    left->next = right;
    return right;
}

static void **split_leaf_and_insert(struct omap *map, const struct path *path, struct leaf *leaf,
                                    uint32_t at, uint64_t key)
{
    const bool append = leaf->next == NULL && at == KEYS_MAX;
    const uint32_t keep = append ? KEYS_MAX : KEYS_MAX / 2;
    struct leaf *right = leaf_split(map, leaf, keep);

    if (append || at > keep) {
        leaf = right;
        at -= keep;
    }
    leaf_insert(leaf, at, key);
    insert_into_parents(map, path, right->keys[0], right);
    return &leaf->values[at];
}

static void **insert_first_key(struct omap *map, uint64_t key)
{
    struct leaf *leaf = mem_alloc(map->mem, sizeof *leaf);

    leaf->count = 1;
    leaf->next = NULL;
    leaf->keys[0] = key;
    leaf->values[0] = NULL;
    map->root = leaf;
    return &leaf->values[0];
}

void **omap_find_or_insert(struct omap *map, uint64_t key)
{
    struct path path;
    struct leaf *leaf = find_leaf_with_path(map, key, &path);

    if (leaf == NULL) {
        map->count = 1;
        return insert_first_key(map, key);
    }
    const uint32_t at = count_keys_below(leaf->keys, leaf->count, key);
    if (at < leaf->count && leaf->keys[at] == key) return &leaf->values[at];

    map->count++;
    if (leaf->count == KEYS_MAX) return split_leaf_and_insert(map, &path, leaf, at, key);
    leaf_insert(leaf, at, key);
    return &leaf->values[at];
}

/* ---- removal ---- */

/* Removes child `at + 1` and its separator key, after that child was merged into child
 * `at`. */
static void remove_merged_child(struct branch *branch, uint32_t at)
{
    const uint32_t after = branch->count - at - 1;

    copy_branch_keys(branch, at, branch, at + 1, after);
    copy_branch_children(branch, at + 1, branch, at + 2, after);
    branch->count--;
}

/* Rebalances the leaves `at` and `at + 1` of `parent`, one of which has too few keys.
 * Merges the leaves if they fit in one node, and otherwise distributes the keys
 * evenly. */
static void rebalance_leaves(struct omap *map, struct branch *parent, uint32_t at)
{
    struct leaf *left = parent->children[at];
    struct leaf *right = parent->children[at + 1];
    const uint32_t total = left->count + right->count;

    if (total <= KEYS_MAX) {
        copy_leaf_entries(left, left->count, right, 0, right->count);
        left->count = total;
        left->next = right->next;
        mem_free(map->mem, right, sizeof *right);
        remove_merged_child(parent, at);
        return;
    }
    const uint32_t keep = total / 2;
    if (left->count > keep) {
        const uint32_t n = left->count - keep;
        copy_leaf_entries(right, n, right, 0, right->count);
        copy_leaf_entries(right, 0, left, keep, n);
    } else {
        const uint32_t n = keep - left->count;
        copy_leaf_entries(left, left->count, right, 0, n);
        copy_leaf_entries(right, 0, right, n, right->count - n);
    }
    left->count = keep;
    right->count = total - keep;
    parent->keys[at] = right->keys[0];
}

/* Merges or evenly refills the branches `at` and `at + 1` of `parent`. The parent's
 * separator key moves too: that key sorts between the last child of the left branch and
 * the first child of the right branch. */
static void rebalance_branches(struct omap *map, struct branch *parent, uint32_t at)
{
    struct branch *left = parent->children[at];
    struct branch *right = parent->children[at + 1];
    const uint32_t total = left->count + right->count;

    if (total + 1 <= KEYS_MAX) {
        left->keys[left->count] = parent->keys[at];
        copy_branch_keys(left, left->count + 1, right, 0, right->count);
        copy_branch_children(left, left->count + 1, right, 0, right->count + 1);
        left->count = total + 1;
        mem_free(map->mem, right, sizeof *right);
        remove_merged_child(parent, at);
        return;
    }
    const uint32_t keep = total / 2;
    if (left->count > keep) {
        const uint32_t n = left->count - keep;
        copy_branch_keys(right, n, right, 0, right->count);
        copy_branch_children(right, n, right, 0, right->count + 1);
        right->keys[n - 1] = parent->keys[at];
        copy_branch_keys(right, 0, left, keep + 1, n - 1);
        copy_branch_children(right, 0, left, keep + 1, n);
        parent->keys[at] = left->keys[keep];
    } else if (left->count < keep) {
        const uint32_t n = keep - left->count;
        left->keys[left->count] = parent->keys[at];
        copy_branch_keys(left, left->count + 1, right, 0, n - 1);
        copy_branch_children(left, left->count + 1, right, 0, n);
        parent->keys[at] = right->keys[n - 1];
        copy_branch_keys(right, 0, right, n, right->count - n);
        copy_branch_children(right, 0, right, n, right->count - n + 1);
    }
    left->count = keep;
    right->count = total - keep;
}

/* Rebalances nodes with too few keys, from the leaf at the end of `path` upward, after a
 * removal from that leaf. Removes a root that has only one child left. */
static void rebalance_path(struct omap *map, const struct path *path, uint32_t left_in_leaf)
{
    uint32_t left = left_in_leaf;

    for (uint32_t level = map->height; level-- > 0 && left < KEYS_MIN;) {
        struct branch *parent = path->branch[level];
        const uint32_t at = path->child[level] > 0 ? path->child[level] - 1 : 0;

        if (level == map->height - 1)
            rebalance_leaves(map, parent, at);
        else
            rebalance_branches(map, parent, at);
        left = parent->count;
    }

    struct branch *root = map->root;
    if (map->height > 0 && root->count == 0) {
        map->root = root->children[0];
        map->height--;
        mem_free(map->mem, root, sizeof *root);
    }
}

void *omap_remove(struct omap *map, uint64_t key)
{
    struct path path;
    struct leaf *leaf = find_leaf_with_path(map, key, &path);
    if (leaf == NULL) return NULL;

    const uint32_t at = count_keys_below(leaf->keys, leaf->count, key);
    if (at == leaf->count || leaf->keys[at] != key) return NULL;

    void *value = leaf->values[at];
    leaf->count--;
    copy_leaf_entries(leaf, at, leaf, at + 1, leaf->count - at);
    map->count--;
    if (map->count == 0) {
        check(map->height == 0);
        mem_free(map->mem, leaf, sizeof *leaf);
        map->root = NULL;
    } else {
        rebalance_path(map, &path, leaf->count);
    }
    return value;
}

/* ---- whole-tree walks ---- */

void omap_free(struct omap *map)
{
    struct path path = {.branch = {map->root}};
    uint32_t level = 0;

    /* Traverse depth first, and free each branch after all of its children. */
    for (bool more = map->height > 0; more;) {
        struct branch *branch = path.branch[level];
        const uint32_t child = path.child[level];

        if (child > branch->count) {
            mem_free(map->mem, branch, sizeof *branch);
            more = level-- > 0;
        } else {
            path.child[level]++;
            if (level + 1 < map->height) {
                path.branch[++level] = branch->children[child];
                path.child[level] = 0;
            } else {
                mem_free(map->mem, branch->children[child], sizeof(struct leaf));
            }
        }
    }
    if (map->height == 0) mem_free(map->mem, map->root, map->root ? sizeof(struct leaf) : 0);
    mem_free(map->mem, map, sizeof *map);
}

struct key_range {
    uint64_t first, last; /* The allowed range of keys, inclusive. */
};

static void verify_keys(const uint64_t *keys, uint32_t n, struct key_range in)
{
    for (uint32_t i = 0; i < n; i++) {
        /* Keys lie in the range that the parent assigns to this node, and increase
         * strictly (O2 and O1 in this file). */
        check(keys[i] >= in.first);
        check(keys[i] <= in.last);
        check(i == 0 || keys[i - 1] < keys[i]);
    }
}

static struct key_range child_bounds(const struct branch *branch, uint32_t child,
                                     struct key_range in)
{
    return (struct key_range){
        .first = child > 0 ? branch->keys[child - 1] : in.first,
        .last = child < branch->count ? branch->keys[child] - 1 : in.last,
    };
}

/* Checks the invariants of `leaf`, including that the previous leaf links to this leaf
 * (`expected`). Returns the leaf that must come next. */
static const struct leaf *verify_leaf(const struct omap *map, const struct leaf *leaf,
                                      const struct leaf *expected, struct key_range in)
{
    /* The leaves are linked in key order. No leaf is empty or overfull, and only the root
     * and the last leaf may have fewer than KEYS_MIN keys (O1 and O4 in this file). */
    check(leaf == expected);
    check(leaf->count >= 1);
    check(leaf->count <= KEYS_MAX);
    if (map->height > 0 && leaf->next != NULL) check(leaf->count >= KEYS_MIN);
    verify_keys(leaf->keys, leaf->count, in);
    return leaf->next;
}

static void verify_branch(const struct branch *branch, uint32_t level, struct key_range in)
{
    /* A branch has 1 to KEYS_MAX keys, and at least KEYS_MIN unless it is the root (O3
     * and O4 in this file). */
    check(branch->count >= 1);
    check(branch->count <= KEYS_MAX);
    if (level > 0) check(branch->count >= KEYS_MIN);
    verify_keys(branch->keys, branch->count, in);
}

void omap_verify(const struct omap *map)
{
    /* An empty map has no nodes (O5 in this file). */
    check((map->root == NULL) == (map->count == 0));
    check(map->height < HEIGHT_MAX);
    if (map->root == NULL) return;

    const struct key_range all = {0, UINT64_MAX};
    const struct leaf *next = find_leaf(map, 0);
    uint64_t count = 0;
    for (const struct leaf *leaf = next; leaf != NULL; leaf = leaf->next)
        count += leaf->count;
    /* The leaves together hold map->count keys (O5 in this file). */
    check(count == map->count);

    struct path path = {.branch = {map->root}};
    struct key_range in[HEIGHT_MAX + 1] = {all};
    uint32_t level = 0;
    if (map->height == 0) next = verify_leaf(map, map->root, next, all);
    for (bool more = map->height > 0; more;) {
        struct branch *branch = path.branch[level];
        const uint32_t child = path.child[level]++;

        if (child == 0) verify_branch(branch, level, in[level]);
        if (child > branch->count) {
            more = level-- > 0;
            continue;
        }
        const struct key_range below = child_bounds(branch, child, in[level]);
        if (level + 1 == map->height) {
            /* All leaves are at the same depth, map->height (O3 in this file). */
            next = verify_leaf(map, branch->children[child], next, below);
        } else {
            level++;
            path.branch[level] = branch->children[child];
            path.child[level] = 0;
            in[level] = below;
        }
    }
    /* Every leaf in the linked list is reachable from the root (O1 in this file). */
    check(next == NULL);
}
