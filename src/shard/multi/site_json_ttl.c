/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the head of a JSON document at feature level 6, and removes the versions of a whole
 * document that expire before their key. data/multi/json_ttl.h has the rules. */
#include "crdt/renewal.h"
#include "data/multi/json_ttl.h"
#include "shard/multi/site_json.h"

#define HEAD ((struct cell_name){.type = ITEM_JSON})
#define ROOT ((struct cell_name){ITEM_JSON, JSON_ROOT_KEY})

/* Copies of both cells, which stay valid during writes. */
struct ttl_cells {
    struct cell head, root;
    struct buf head_bytes, root_bytes;
    struct json_head key; /* The result of json_ttl_of_key(). */
};

static void load_cells(struct shard *s, struct store_crdt_collection *sb, struct ttl_cells *out)
{
    const struct writer_table *w = causal_writers(s->site->causal);

    out->head = out->root = cell_new(sb->crdt.mem, false);
    out->head_bytes = out->root_bytes = buf_new(sb->crdt.mem);
    crdt_json_load_cell(&sb->crdt, HEAD.field, w, &out->head_bytes, &out->head);
    crdt_json_load_cell(&sb->crdt, ROOT.field, w, &out->root_bytes, &out->root);
    out->key = json_ttl_of_key(&out->head.reg, &out->root.reg);
}

static void free_cells(struct ttl_cells *c)
{
    cell_free(&c->head);
    cell_free(&c->root);
    buf_free(&c->head_bytes);
    buf_free(&c->root_bytes);
}

static uint8_t policy_flags(const struct site *site)
{
    if (!site->has_whole_documents) return 0;
    if (site->is_lww) return JSON_HEAD_WHOLE | JSON_HEAD_LWW;
    return JSON_HEAD_WHOLE | (site->conflict_policy != CONFLICT_CRDT ? JSON_HEAD_SIBLINGS : 0);
}

/* Replaces the versions in `replaced`, or all versions if that is NULL. */
static void put_head(struct shard *s, struct store_crdt_collection *sb, struct json_head h,
                     const struct buf *replaced)
{
    uint8_t value[JSON_HEAD_BYTES];
    const struct effect e = {
        .kind = EFFECT_PUT, .type = ITEM_TOMBSTONE, .value = {value, sizeof value}};

    h.flags = (h.flags & JSON_HEAD_STATED) | policy_flags(s->site);
    json_head_encode(value, h);
    if (replaced == NULL)
        site_collection_write_cell(s, sb, HEAD, e);
    else
        site_json_replace_versions(s, sb, HEAD.field, e, replaced);
}

/* Returns the id of the document that the current log entry has created. */
static uint64_t new_document_id(struct shard *s, struct store_crdt_collection *sb)
{
    struct tree_element root;
    struct json_node node;
    uint64_t order;

    if (s->site->has_whole_documents) return (uint64_t)s->site->stamp.time;
    if (!tree_find(crdt_json_tree(&sb->crdt), JSON_ROOT_KEY, &root) || root.value.at == NULL ||
        !json_node_decode(root.value, &node, &order) || !json_is_container(&node))
        return json_head_link(s->site->stamp.dot);
    return node.kind == JSON_OBJECT ? node.unsigned_integer : ~node.unsigned_integer;
}

void site_json_create_head(struct shard *s, struct store_crdt_collection *sb)
{
    site_stamp_entry(s);
    const struct stamp *stamp = &s->site->stamp;
    const struct json_head h = {INT64_MAX, stamp->time, new_document_id(s, sb),
                                json_head_link(stamp->dot), 0};

    put_head(s, sb, h, NULL);
}

void site_json_set_ttl(struct shard *s, struct store_crdt_collection *sb, int64_t expires_at_ms)
{
    struct ttl_cells c;

    /* The new TTL must not extend the versions that have already expired. */
    (void)site_json_remove_expired_versions(s, sb, s->site->now.ms);
    load_cells(s, sb, &c);
    const struct value_version *root = reg_visible_version(&c.root.reg, CRDT_COLLECTION_NOW_MS);
    c.key.expires_at_ms = expires_at_ms;
    c.key.link = root != NULL ? json_head_link(root->dot) : 0;
    c.key.flags = JSON_HEAD_STATED;
    put_head(s, sb, c.key, NULL);
    free_cells(&c);
}

struct json_head site_json_current_ttl(struct shard *s, struct store_crdt_collection *sb)
{
    struct ttl_cells c;

    load_cells(s, sb, &c);
    free_cells(&c);
    return c.key;
}

/* Lists the versions that a renewal of `document` replaces. An ordinary version stays until it is
 * causally stable, because it may still have to win over a concurrent TTL. If siblings have shared
 * a TTL, the renewal alone has that TTL. */
static void list_renewed_versions(const struct shard *s, const struct reg *head, uint64_t document,
                                  struct buf *dots)
{
    const bool replaces_all = (policy_flags(s->site) & JSON_HEAD_SIBLINGS) != 0 &&
                              json_ttl_has_several_documents(head);
    const bool is_undisputed = renewal_count_ordinary(head) == 1;

    for (uint32_t i = 0; i < head->n; i++) {
        const struct value_version *v = &head->at[i];

        if (replaces_all || rule_is_renewal(v->rule) || json_head_decode(v).document != document ||
            (is_undisputed && site_json_is_stable(s, v)))
            buf_put(dots, &v->dot, sizeof v->dot);
    }
}

void site_json_keep_ttl(struct shard *s, struct store_crdt_collection *sb, struct json_head kept)
{
    const struct dot own = s->site->stamp.dot;
    struct buf rule = buf_new(sb->crdt.mem), dots = rule;

    if (reg_find_version(&site_collection_load_cell(s->site, &sb->crdt, ROOT)->reg, own) == NULL)
        return;
    const struct reg *head = &site_collection_load_cell(s->site, &sb->crdt, HEAD)->reg;
    const struct value_version *earlier = reg_find_version(head, own);
    kept.link = json_head_link(own);
    if (earlier == NULL) {
        kept.flags = 0;
        list_renewed_versions(s, head, kept.document, &dots);
        renewal_encode_rule(&rule, NULL);
        s->site->intent.renewal = buf_bytes(&rule);
        put_head(s, sb, kept, &dots);
        s->site->intent.renewal.len = 0;
    } else if (json_head_decode(earlier).link != kept.link) {
        put_head(s, sb, kept, NULL); /* The same log entry has set the TTL. */
    }
    buf_free(&rule);
    buf_free(&dots);
}

/* Lists the versions of a whole document that expire before both `before_ms` and their key. */
static void list_expired_versions(struct shard *s, struct store_crdt_collection *sb,
                                  int64_t before_ms, struct buf *dots)
{
    struct ttl_cells c;

    if (!site_json_has_several_roots(s, &sb->crdt)) return;
    load_cells(s, sb, &c);
    for (uint32_t i = 0; i < c.root.reg.n; i++) {
        const struct value_version *v = &c.root.reg.at[i];
        const int64_t ms = json_ttl_of_version(&c.head.reg, &c.root.reg, v).expires_at_ms;

        if (ms < before_ms && ms < c.key.expires_at_ms) buf_put(dots, &v->dot, sizeof v->dot);
    }
    free_cells(&c);
}

bool site_json_remove_expired_versions(struct shard *s, struct store_crdt_collection *sb,
                                       int64_t before_ms)
{
    struct buf dots = buf_new(sb->crdt.mem);

    list_expired_versions(s, sb, before_ms, &dots);
    if (dots.len == 0) return false;
    site_json_replace_versions(
        s, sb, ROOT.field, (struct effect){.kind = EFFECT_REMOVE, .flags = EFFECT_EXPIRED}, &dots);
    site_json_remove_replaced(s, sb);
    buf_free(&dots);
    return true;
}

bool site_json_is_outlived(struct shard *s, struct store_crdt_collection *sb)
{
    struct ttl_cells c;

    if (!site_json_has_several_roots(s, &sb->crdt)) return false;
    load_cells(s, sb, &c);
    const bool is_outlived = json_ttl_is_outlived(
        &c.head.reg, &c.root.reg, reg_visible_version(&c.root.reg, CRDT_COLLECTION_NOW_MS));
    free_cells(&c);
    return is_outlived;
}

bool site_json_clean_up_head(struct shard *s, struct store_crdt_collection *sb, int64_t stable_ms)
{
    const struct buf none = buf_new(sb->crdt.mem);

    if (!crdt_collection_has_elements(&sb->crdt, ITEM_JSON) ||
        crdt_collection_visible_tree(&sb->crdt, ITEM_JSON)->expires_at_ms < stable_ms)
        return false;
    /* Any write of the head computes its cleanup time again. */
    if (!site_json_remove_expired_versions(s, sb, stable_ms))
        site_json_replace_versions(s, sb, HEAD.field,
                                   (struct effect){.kind = EFFECT_REMOVE, .flags = EFFECT_EXPIRED},
                                   &none);
    return true;
}
