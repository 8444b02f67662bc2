/* SPDX-License-Identifier: Apache-2.0 */
/* Attaches keys to locks, detaches them and deletes them. See attachment.h. */
#include "shard/txn/attachment.h"

#include "base/dlist.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "data/caller.h"
#include "data/eval.h"
#include "meta/reshard.h"
#include "shard/txn/hooks.h"
#include "shard/txn/mirror_portable.h"
#include "shard/txn/record_codec.h"
#include "store/corruption.h"

struct key_group { /* The keys of one grant of a lock. */
    struct dlist keys;
    uint32_t n_keys;
    uint32_t name_len;
    uint64_t token;
    uint8_t name[];
};

struct attachment {
    struct dlist_link link;
    struct key_group *group;
    struct attachment *same_hash; /* The next attachment whose key has the same hash. */
    uint32_t item_key_len;
    uint8_t item_key[];
};

struct attachments {
    struct hmap by_key; /* Maps the hash of a key to its struct attachment. */
    struct hmap groups; /* Maps grant_hash() to a struct key_group. */
    struct buf orphans; /* The u64 hashes of the groups without a lock. */
    /* The item keys, as blobs, that the entry `changed_in` has changed. */
    struct buf changed;
    struct log_index changed_in;
    void (*plain_emit)(void *ctx, const struct effect *effect);
    uint64_t n_unreported_orphans; /* For attachments_take_orphan_count(). */
};

static void emit_and_detach(void *ctx, const struct effect *e);

/* ---- the index ---- */

static uint64_t grant_hash(struct lock_grant lock)
{
    return hash64_seed(lock.name, lock.token);
}

static struct lock_grant grant_of(const struct key_group *g)
{
    return (struct lock_grant){{g->name, g->name_len}, g->token};
}

static struct bytes key_of_item(struct bytes item_key)
{
    return (struct bytes){item_key.at + 1, item_key.len - 1};
}

static struct bytes key_of(const struct attachment *a)
{
    return key_of_item((struct bytes){a->item_key, a->item_key_len});
}

static struct bytes make_item_key(uint8_t out[SYSTEM_KEY_MAX], struct bytes key)
{
    out[0] = SYSTEM_ATTACHMENT;
    memcpy(out + 1, key.at, key.len);
    return (struct bytes){out, 1 + key.len};
}

static struct attachment *find_attachment(const struct shard *s, struct bytes key)
{
    if (s->locks.attachments == NULL || key.len > ATTACHED_KEY_MAX) return NULL;
    struct attachment *a = hmap_find(&s->locks.attachments->by_key, hash64(key));

    while (a != NULL && !bytes_equal(key_of(a), key))
        a = a->same_hash;
    return a;
}

static struct key_group *find_group(const struct shard *s, struct lock_grant lock)
{
    return s->locks.attachments != NULL ? hmap_find(&s->locks.attachments->groups, grant_hash(lock))
                                        : NULL;
}

static struct attachment *attachment_at(struct dlist_link *link)
{
    return link != NULL ? CONTAINER_OF(link, struct attachment, link) : NULL;
}

static struct attachment *first_key(const struct key_group *g)
{
    return g != NULL ? attachment_at(g->keys.first) : NULL;
}

static struct attachments *ensure_index(struct shard *s)
{
    struct mem *mem = s->config.mem;

    if (s->locks.attachments != NULL) return s->locks.attachments;
    s->locks.attachments = mem_alloc(mem, sizeof *s->locks.attachments);
    *s->locks.attachments = (struct attachments){hmap_new(mem), hmap_new(mem), buf_new(mem),
                                                 buf_new(mem), .plain_emit = s->view.emit};
    return s->locks.attachments;
}

static void index_remove(struct shard *s, struct attachment *a)
{
    struct attachments *x = s->locks.attachments;
    struct key_group *g = a->group;
    const uint64_t hash = hash64(key_of(a));
    struct attachment *first = hmap_remove(&x->by_key, hash), **link = &first;

    while (*link != a)
        link = &(*link)->same_hash;
    *link = a->same_hash;
    if (first != NULL) hmap_put(&x->by_key, hash, first);
    dlist_remove(&g->keys, &a->link);
    mem_free(s->config.mem, a, sizeof *a + a->item_key_len);
    if (--g->n_keys == 0) {
        hmap_remove(&x->groups, grant_hash(grant_of(g)));
        mem_free(s->config.mem, g, sizeof *g + g->name_len);
    }
    if (x->by_key.count == 0) s->view.emit = x->plain_emit;
}

/* Makes the index agree with an item, whose value is empty if the item is absent. */
static void index_set(struct shard *s, struct bytes item_key, struct bytes value)
{
    struct attachments *x = ensure_index(s);
    struct attachment *a = find_attachment(s, key_of_item(item_key));
    struct lock_grant lock;

    if (a != NULL) index_remove(s, a);
    if (value.len == 0) return;
    check(attachment_decode(value, &lock.token, &lock.name));
    struct key_group *g = find_group(s, lock);
    if (g == NULL) {
        g = mem_alloc(s->config.mem, sizeof *g + lock.name.len);
        *g = (struct key_group){.name_len = (uint32_t)lock.name.len, .token = lock.token};
        memcpy(g->name, lock.name.at, lock.name.len);
        hmap_put(&x->groups, grant_hash(lock), g);
    }
    a = mem_alloc(s->config.mem, sizeof *a + item_key.len);
    *a = (struct attachment){.group = g, .item_key_len = (uint32_t)item_key.len};
    memcpy(a->item_key, item_key.at, item_key.len);
    a->same_hash = hmap_put(&x->by_key, hash64(key_of(a)), a);
    dlist_append(&g->keys, &a->link);
    g->n_keys++;
    s->view.emit = emit_and_detach;
}

void attachments_free(struct shard *s)
{
    struct attachments *x = s->locks.attachments;
    uint64_t at = 0;

    if (x == NULL) return;
    for (struct key_group *g; (g = hmap_next_value(&x->groups, &at)) != NULL;) {
        for (struct attachment *a = first_key(g), *next; a != NULL; a = next) {
            next = attachment_at(a->link.next);
            mem_free(s->config.mem, a, sizeof *a + a->item_key_len);
        }
        mem_free(s->config.mem, g, sizeof *g + g->name_len);
    }
    s->view.emit = x->plain_emit;
    hmap_free(&x->by_key);
    hmap_free(&x->groups);
    buf_free(&x->orphans);
    buf_free(&x->changed);
    mem_free(s->config.mem, x, sizeof *x);
    s->locks.attachments = NULL;
}

void attachments_load(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_ATTACHMENT);
    struct bytes item_key;
    struct item item;

    attachments_free(s);
    if (IS_MUTANT(s->config.mutant, attach_not_reloaded)) return;
    while (store_walk(s->store, &w, &item_key, &item))
        index_set(s, item_key, item.value);
}

void attachments_on_effect(struct shard *s, const struct effect *e)
{
    /* A destination of a resharding builds its index when it begins to serve. */
    if (s->locks.term.v != s->leader_term.v) return;
    struct attachments *x = ensure_index(s);

    if (x->changed_in.v != s->next_entry.index.v) buf_free(&x->changed);
    x->changed_in = s->next_entry.index;
    buf_put_blob(&x->changed, e->key);
    index_set(s, e->key, e->kind == EFFECT_PUT ? e->value : BYTES_OF(""));
}

void attachments_reload_changed(struct shard *s)
{
    struct attachments *x = s->locks.attachments;
    struct bytes item_key;
    struct item item;

    if (x->changed_in.v != s->next_entry.index.v) return;
    for (struct cursor in = cursor_of(buf_bytes(&x->changed)); get_blob(&in, &item_key);)
        index_set(s, item_key,
                  store_find_system_item(s->store, item_key, &item) ? item.value : BYTES_OF(""));
    buf_free(&x->changed);
}

bool attachments_are_valid(const struct shard *s)
{
    const struct attachments *x = s->locks.attachments;
    struct key_walk w = system_kind_walk(SYSTEM_ATTACHMENT);
    struct lock_grant lock;
    struct bytes item_key;
    struct item item;
    uint64_t n = 0, at = 0;

    if (IS_MUTANT(s->config.mutant, attach_not_reloaded)) return true;
    for (; store_walk(s->store, &w, &item_key, &item); n++) {
        const struct attachment *a = find_attachment(s, key_of_item(item_key));
        if (a == NULL || !attachment_decode(item.value, &lock.token, &lock.name) ||
            a->group != find_group(s, lock))
            return false;
    }
    for (const struct key_group *g; x != NULL && (g = hmap_next_value(&x->groups, &at)) != NULL;)
        n -= g->n_keys;
    return n == 0;
}

/* ---- attaching and detaching ---- */

static void emit_attachment(struct shard *s, struct bytes key, struct lock_grant lock)
{
    struct buf value = buf_new(s->config.mem);
    uint8_t item_key[SYSTEM_KEY_MAX];

    attachment_encode(&value, lock.token, lock.name);
    shard_emit_system_item(s, make_item_key(item_key, key), buf_bytes(&value),
                           find_attachment(s, key) == NULL);
    buf_free(&value);
}

void attachments_detach(struct shard *s, struct bytes key)
{
    uint8_t item_key[SYSTEM_KEY_MAX];

    if (find_attachment(s, key) == NULL) return;
    s->ops->emit_effect(s, &(struct effect){.kind = EFFECT_DELETE,
                                            .flags = EFFECT_SYSTEM,
                                            .key = make_item_key(item_key, key)});
}

/* A frozen key may already belong to another shard, with its attachment. */
void attachments_detach_slots(struct shard *s, uint32_t first_slot, uint32_t last_slot)
{
    const struct attachments *x = s->locks.attachments;
    struct buf keys = buf_new(s->config.mem);
    struct bytes key;
    uint64_t at = 0;

    for (const struct key_group *g; x != NULL && (g = hmap_next_value(&x->groups, &at)) != NULL;)
        for (const struct attachment *a = first_key(g); a != NULL; a = attachment_at(a->link.next))
            buf_put_blob(&keys, key_of(a));
    for (struct cursor in = cursor_of(buf_bytes(&keys)); get_blob(&in, &key);)
        if (first_slot <= key_slot(key) && key_slot(key) <= last_slot &&
            !s->ops->is_key_frozen(s, key))
            attachments_detach(s, key);
    buf_free(&keys);
}

/* Returns whether the effect leaves nothing of the key's old value. */
static bool ends_value(const struct shard *s, const struct effect *e)
{
    if ((e->flags & EFFECT_SYSTEM) != 0) return false;
    if (e->kind == EFFECT_DELETE || e->kind == EFFECT_RENAME) return true;
    return e->kind == EFFECT_PUT && e->field.len == 0 && !e->is_edit &&
           !IS_MUTANT(s->config.mutant, attach_survives_set);
}

/* Implements view.emit while the shard has attachments. The view may overwrite the bytes of e->key,
 * and may leave the command at any effect, which then is undone. */
static void emit_and_detach(void *ctx, const struct effect *e)
{
    struct shard *s = ctx;
    const struct attachment *a = ends_value(s, e) ? find_attachment(s, e->key) : NULL;

    s->locks.attachments->plain_emit(s, e);
    if (e->kind == EFFECT_FLUSH) attachments_detach_slots(s, 0, SLOTS - 1);
    /* A mirror detaches at every DELETE, so an edit that recreates the key attaches it again. */
    if (a != NULL && e->is_edit)
        emit_attachment(s, key_of(a), grant_of(a->group));
    else if (a != NULL)
        attachments_detach(s, key_of(a));
}

static bool will_be_separated(const struct shard *s, struct bytes key, struct bytes lock_name)
{
    const struct meta *m = s->config.meta;

    return m != NULL && meta_reshard_role(m, s->config.group) == RESHARD_ROLE_SOURCE &&
           meta_reshard_key_destination(m, key) != meta_reshard_key_destination(m, lock_name);
}

static enum error_code attach_key(struct shard *s, struct lock_grant lock, struct bytes key)
{
    const struct attachment *old = find_attachment(s, key);

    if (old != NULL && old->group == find_group(s, lock)) return ERROR_NONE;
    if (will_be_separated(s, key, lock.name)) return ERROR_CROSSSLOT;
    if (attachments_count(s, lock) >= LOCK_KEYS_MAX) return ERROR_ATTACH_MANY;
    if (old == NULL && ensure_index(s)->by_key.count >= ATTACHMENTS_MAX) return ERROR_ATTACH_FULL;
    emit_attachment(s, key, lock);
    return ERROR_NONE;
}

enum error_code attachments_add(struct shard *s, struct lock_grant lock,
                                const struct command_call *call, uint32_t first)
{
    enum error_code error = ERROR_NONE;
    int64_t n_found = 0;
    struct item item;

    for (uint32_t i = first; error == ERROR_NONE && i < call->n_args; i++) {
        const struct bytes key = call->args[i];
        if (key.len == 0 || key.len > ATTACHED_KEY_MAX) return ERROR_ATTACH_KEY;
        if (!eval_lookup_key(call, key, &item)) continue;
        n_found++;
        error = attach_key(s, lock, key);
    }
    if (error == ERROR_NONE) reply_int(call->reply, n_found);
    return error;
}

bool attachments_find_separated(const struct shard *s, struct bytes *key)
{
    const struct attachments *x = s->locks.attachments;
    uint64_t at = 0;

    if (x == NULL || mirror_keeps_portable_items(s)) return false;
    for (const struct key_group *g; (g = hmap_next_value(&x->groups, &at)) != NULL;) {
        for (struct attachment *a = first_key(g); a != NULL; a = attachment_at(a->link.next)) {
            *key = key_of(a);
            if (will_be_separated(s, *key, grant_of(g).name)) return true;
        }
    }
    return false;
}

/* ---- the end of a lock ---- */

uint32_t attachments_count(const struct shard *s, struct lock_grant lock)
{
    const struct key_group *g = find_group(s, lock);

    return g != NULL ? g->n_keys : 0;
}

uint64_t attachments_count_all(const struct shard *s)
{
    const struct attachments *x = s->locks.attachments;
    uint64_t n = 0, at = 0;

    for (const struct key_group *g; x != NULL && (g = hmap_next_value(&x->groups, &at)) != NULL;)
        n += g->n_keys;
    return n;
}

void attachments_collect_claims(const struct shard *s, struct lock_grant lock, struct buf *claims)
{
    for (const struct attachment *a = first_key(find_group(s, lock)); a != NULL;
         a = attachment_at(a->link.next))
        buf_put_u64(claims, txn_claim_for_key(key_of(a), true));
}

bool attachments_are_claimed(const struct shard *s, struct lock_grant lock)
{
    const struct attachment *a = first_key(find_group(s, lock));

    while (a != NULL && !txn_is_key_locked(s, key_of(a)))
        a = attachment_at(a->link.next);
    return a != NULL && !IS_MUTANT(s->config.mutant, attach_ignores_claims);
}

/* A key needs the same permission as the lock's name. */
bool attachments_may_be_released(const struct shard *s, struct lock_grant lock,
                                 const struct command_call *call)
{
    for (const struct attachment *a = first_key(find_group(s, lock));
         a != NULL && call->caller != NULL; a = attachment_at(a->link.next)) {
        const struct bytes args[] = {call->args[0], call->args[1], key_of(a), call->args[3]};
        if (!call->caller->may_run(call->caller, call->command, args, call->n_args, NULL))
            return false;
    }
    return true;
}

/* A corrupt key must be repaired first, because the other replicas need its type. */
bool attachments_can_expire(struct shard *s, struct lock_grant lock)
{
    const struct attachment *a = first_key(find_group(s, lock));

    while (a != NULL && store_is_key_readable(s->store, key_of(a)) &&
           !s->ops->is_key_frozen(s, key_of(a)))
        a = attachment_at(a->link.next);
    return a == NULL && !attachments_are_claimed(s, lock);
}

static void delete_group(struct shard *s, uint64_t hash, uint8_t flags)
{
    const struct attachment *a;
    uint8_t copy[SYSTEM_KEY_MAX];
    struct item item;

    while ((a = first_key(hmap_find(&s->locks.attachments->groups, hash))) != NULL) {
        const struct bytes key = key_of_item(make_item_key(copy, key_of(a)));
        if (s->view.find(s, key, &item)) {
            const uint8_t type_flag = item_is_tree_type(item.type) ? EFFECT_WAS_COLLECTION : 0;
            s->view.emit(
                s, &(struct effect){.kind = EFFECT_DELETE, .flags = flags | type_flag, .key = key});
        }
        attachments_detach(s, key);
    }
}

void attachments_delete_keys(struct shard *s, struct lock_grant lock, uint8_t flags)
{
    if (s->locks.attachments != NULL) delete_group(s, grant_hash(lock), flags);
}

void attachments_find_orphans(struct shard *s,
                              bool (*is_held)(struct shard *s, struct lock_grant lock))
{
    struct attachments *x = s->locks.attachments;
    uint64_t at = 0;

    if (x == NULL) return;
    x->orphans.len = 0;
    if (mirror_keeps_portable_items(s)) return;
    for (const struct key_group *g; (g = hmap_next_value(&x->groups, &at)) != NULL;)
        if (!is_held(s, grant_of(g))) buf_put_u64(&x->orphans, grant_hash(grant_of(g)));
}

uint64_t attachments_take_orphan_count(struct shard *s)
{
    struct attachments *x = s->locks.attachments;

    if (LIKELY(x == NULL)) return 0;
    const uint64_t n = x->n_unreported_orphans;
    x->n_unreported_orphans = 0;
    return n;
}

bool attachments_have_orphans(const struct shard *s)
{
    return s->locks.attachments != NULL && s->locks.attachments->orphans.len > 0;
}

void attachments_delete_orphans(struct shard *s)
{
    struct attachments *x = s->locks.attachments;
    size_t at = x->orphans.len;

    s->ops->begin_entry(s, s->wall);
    for (uint32_t n_keys = 0; at > 0 && n_keys < LOCK_KEYS_MAX;) {
        at -= sizeof(uint64_t);
        const uint64_t hash = load_u64le(x->orphans.at + at);
        const struct key_group *g = hmap_find(&x->groups, hash);
        n_keys += g != NULL ? g->n_keys : 1;
        if (g != NULL && !attachments_can_expire(s, grant_of(g))) continue;
        if (g != NULL) x->n_unreported_orphans += g->n_keys;
        delete_group(s, hash, EFFECT_EXPIRED);
        x->orphans.len -= sizeof hash;
        memmove(x->orphans.at + at, x->orphans.at + x->orphans.len, sizeof hash);
    }
    shard_end_entry(s);
}
