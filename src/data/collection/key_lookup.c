/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up keys for commands, and deletes expired keys and hash fields. A hash whose fields have
 * all expired counts as an expired key. */
#include "data/collection/field_ttl.h"
#include "data/eval.h"
#include "data/event.h"

static void emit_expired_key_delete(const struct view *view, struct bytes key,
                                    const struct item *item, struct wall_time now)
{
    const struct effect e = {
        .kind = EFFECT_DELETE,
        .flags = EFFECT_EXPIRED | (item_is_tree_type(item->type) ? EFFECT_WAS_COLLECTION : 0),
        .key = key,
        .is_field_expiry = item->expires_at_ms == 0 || item->expires_at_ms >= now.ms,
    };

    view->emit(view->ctx, &e);
}

/* Records a lookup for eviction. As in Redis, the commands that only inspect a key do not
 * count, and CLIENT NO-TOUCH affects neither TOUCH nor the creation of a key. */
static NOT_INLINED void record_access(const struct command_call *call, struct bytes key, bool found)
{
    const enum command_id id = call->command->id;

    switch ((int)id) {
    case COMMAND_EXISTS:
    case COMMAND_TYPE:
    case COMMAND_TTL:
    case COMMAND_PTTL:
    case COMMAND_EXPIRETIME:
    case COMMAND_PEXPIRETIME:
    case COMMAND_MEMORY_USAGE:
    case COMMAND_OBJECT_ENCODING:
    case COMMAND_OBJECT_FREQ:
    case COMMAND_OBJECT_IDLETIME:
    case COMMAND_OBJECT_REFCOUNT: return;
    }
    const bool may_create = (call->command->flags & CF_WRITE) != 0 && id != COMMAND_DEL &&
                            id != COMMAND_UNLINK;
    if (found || may_create)
        call->view->record_access(call->view->ctx, key, !found || id == COMMAND_TOUCH);
}

bool eval_lookup_key(const struct command_call *call, struct bytes key, struct item *out)
{
    const struct view *view = call->view;

    if (LIKELY(view->find(view->ctx, key, out))) {
        if (LIKELY(!item_is_fully_expired(out, call_now_for_expiry(call)))) {
            if (view->record_access != NULL) record_access(call, key, true);
            return true;
        }
        if (call->may_write) emit_expired_key_delete(view, key, out, call->now);
    }
    if (view->record_access != NULL) record_access(call, key, false);
    if (UNLIKELY(call->events != NULL)) event_record_keymiss(call, key);
    *out = (struct item){0};
    return false;
}

static uint64_t count_fields_with_ttl(const struct item *hash)
{
    struct field_ttl_summary t;

    return collection_read_ttl_summary(hash->value, &t) ? t.count : 0;
}

struct field_expiry_args {
    const struct view *view;
    struct bytes key;
    struct wall_time now;
};

static void remove_expired_fields(const void *arg)
{
    const struct field_expiry_args *args = arg;

    field_ttl_emit_removal(args->view, args->key, args->now);
}

uint32_t command_delete_if_expired(const struct view *view, struct bytes key, struct wall_time now)
{
    struct item item;

    if (!view->find(view->ctx, key, &item) || !item_has_expired_data(&item, now)) return 0;
    if (item_is_fully_expired(&item, now)) {
        emit_expired_key_delete(view, key, &item, now);
        return 1;
    }
    const uint64_t before = count_fields_with_ttl(&item);
    /* The two calls below can fail only if a page of the hash is corrupt. */
    if (!view_run_guarded(view, remove_expired_fields,
                          &(struct field_expiry_args){view, key, now}) ||
        !view->find(view->ctx, key, &item))
        return 0;
    return (uint32_t)(before - count_fields_with_ttl(&item));
}
