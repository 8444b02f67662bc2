/* SPDX-License-Identifier: Apache-2.0 */
/* Executes the operations of a journal that cannot be part of a transaction. See journal.h. */
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "data/effect.h"
#include "libclient/report.h"
#include "mirror/standby/journal.h"
#include "mirror/target/options.h"

/* A journal that cannot be finished would prevent the promotion. So a change that the keys do not
 * depend on is skipped if the target refuses it. --switch finds the difference. */
static enum mirror_result warn_if_refused(struct target *t, enum mirror_result result,
                                          const char *change, const char *keyspace)
{
    if (result != MIRROR_FAILED || t->refusal.kind != VALUE_ERROR) return result;
    print_warning("the target has refused a change of %s%s, and now differs from the "
                  "source: %s",
                  change, keyspace, t->refusal_text);
    return MIRROR_OK;
}

static enum mirror_result refresh_all(struct target *t)
{
    struct target_keyspace *k;
    enum mirror_result result = target_get_fresh(t, BYTES_OF("default"), &k);

    for (uint64_t at = 0; result == MIRROR_OK && (k = target_next(t, &at)) != NULL;)
        result = target_refresh(t, k);
    return result;
}

/* ---- keyspaces ---- */

static struct buf begin_keyspace_command(struct target *t, const char *verb, const char *name)
{
    struct buf args = buf_new(&t->mem);

    buf_put_blob(&args, BYTES_OF("KEYSPACE"));
    buf_put_blob(&args, bytes_of_str(verb));
    buf_put_blob(&args, bytes_of_str(name));
    return args;
}

static struct buf copy_policy(struct target *t, struct bytes policy)
{
    struct buf text = buf_new(&t->mem);

    buf_put(&text, policy.at, policy.len);
    buf_put_u8(&text, 0);
    return text;
}

static enum mirror_result send_create(struct target *t, const char *name, const char *policy,
                                      bool adopts, const char *own)
{
    struct buf args = begin_keyspace_command(t, "CREATE", name);

    options_put_create_args(&args, policy, own);
    buf_put_blob(&args, BYTES_OF("MIRROR"));
    buf_put_blob(&args, BYTES_OF("yes"));
    if (adopts) buf_put_blob(&args, BYTES_OF("ADOPT"));
    const enum mirror_result result = target_call_blobs(t, buf_bytes(&args));
    buf_free(&args);
    if (result == MIRROR_OK) mirror_print(name, "created the target keyspace");
    return result;
}

/* Creates a keyspace with the options that the operator chose for the one that it replaces. The new
 * mode may refuse some, and a committed journal must not fail for that reason. */
static enum mirror_result create_replacement(struct target *t, const char *name, const char *policy)
{
    struct buf list = buf_new(&t->mem);
    struct replacement old;
    enum mirror_result result = replacements_load(t, &list);
    struct buf own = copy_policy(t, replacement_find(buf_bytes(&list), name, &old) ? old.own_options
                                                                                   : BYTES_OF(""));

    if (result == MIRROR_OK) result = send_create(t, name, policy, false, (const char *)own.at);
    while (result == MIRROR_FAILED && has_error_code(&t->refusal, "BADPOLICY") &&
           options_reduce_own(&own)) {
        print_warning("keyspace %s keeps %s of its own options on the target (%.*s), because the "
                      "new mode refuses them: %s",
                      name, own.len > 1 ? "only a part" : "none", BYTES_ARGS(old.own_options),
                      t->refusal_text);
        result = send_create(t, name, policy, false, (const char *)own.at);
    }
    buf_free(&list);
    buf_free(&own);
    return result;
}

enum mirror_result operation_create(struct target *t, const struct operation *op)
{
    const bool adopts = (op->flags & OP_ADOPTS) != 0;
    struct target_keyspace *k;
    char error[sizeof t->error];
    enum mirror_result result = target_get_fresh(t, op->keyspace, &k);

    if (result != MIRROR_OK) return result;
    if (k->exists && k->is_mirror && k->has_keys && !adopts)
        return target_set_error(t, MIRROR_FAILED,
                                "the source has created keyspace %s, but the target already holds "
                                "other data under that name; drop that keyspace on the target",
                                k->name);
    if (k->exists) return MIRROR_OK;
    struct buf policy = copy_policy(t, op->payload);
    result = (op->flags & OP_REPLACES) != 0
                 ? create_replacement(t, k->name, (const char *)policy.at)
                 : send_create(t, k->name, (const char *)policy.at, adopts, "");
    buf_free(&policy);
    if (result == MIRROR_RETRY) return result;
    /* An earlier attempt or another process may have created the keyspace. */
    memcpy(error, t->error, sizeof error);
    const enum mirror_result outcome = target_refresh(t, k);
    if (outcome != MIRROR_OK || k->exists) return outcome;
    return result == MIRROR_OK ? target_retry_quietly(t)
                               : target_set_error(t, MIRROR_FAILED, "%s", error);
}

/* A mirror waits for the operator, but a promotion must not. The later operations on a keyspace
 * that is missing are skipped, and adopted keys stay in `default`. A replacement is never skipped,
 * because the journal has the only copy of its keys. */
static enum mirror_result create_in_journal(struct journal *j, const struct operation *op)
{
    const enum mirror_result result = operation_create(j->target, op);

    if (result != MIRROR_FAILED || !j->is_for_promotion || (op->flags & OP_REPLACES) != 0)
        return result;
    print_problem("warning: promoting without keyspace %.*s of the source: %s",
                  BYTES_ARGS(op->keyspace), j->target->error);
    return MIRROR_OK;
}

static enum mirror_result drop_keyspace(struct target *t, struct target_keyspace *k)
{
    char name[MIRROR_RECORD_NAME_MAX];
    const uint8_t database = target_record_name(t, k, name);
    enum mirror_result result = MIRROR_OK;

    if (!k->has_leader) result = TARGET_CALL(t, database, "MIRROR", "STORE", name, "");
    if (result == MIRROR_OK) result = TARGET_CALL(t, -1, "KEYSPACE", "DROP", k->name);
    if (result != MIRROR_OK && !has_error_code(&t->refusal, "NOKEYSPACE")) return result;
    mirror_print(k->name, "dropped the target keyspace");
    return target_refresh(t, k);
}

static enum mirror_result move_to_database(struct target *t, struct target_keyspace *k,
                                           uint8_t database)
{
    char from[4], to[4];

    snprintf(from, sizeof from, "%u", k->database);
    snprintf(to, sizeof to, "%u", database);
    const enum mirror_result result = warn_if_refused(
        t, TARGET_CALL(t, -1, "MIRROR", "SWAPDB", from, to, k->name), "the database of keyspace ",
        k->name);
    return result == MIRROR_OK ? refresh_all(t) : result;
}

/* KEYSPACE ALTER times out while new replicas are being filled, although the options have changed.
 * So each attempt sends only the options that still have their old values. */
static enum mirror_result send_alter(struct target *t, struct target_keyspace *k, const char *old,
                                     const char *new)
{
    for (;;) {
        struct buf args = begin_keyspace_command(t, "ALTER", k->name);
        const size_t empty_len = args.len;
        const uint64_t deadline_ms = t->deadline_ms;
        options_put_alter_args(&args, old, new, (const char *)k->policy.at);
        const bool has_options = k->exists && args.len > empty_len;
        t->deadline_ms = 1;
        const enum mirror_result sent = has_options ? target_call_blobs(t, buf_bytes(&args))
                                                    : MIRROR_OK;
        t->deadline_ms = deadline_ms;
        buf_free(&args);
        if (!has_options || (sent == MIRROR_RETRY && !target_wait_to_retry(t))) return sent;
        if (sent == MIRROR_FAILED)
            return warn_if_refused(t, sent, "the options of keyspace ", k->name);
        const enum mirror_result result = target_refresh(t, k);
        if (result != MIRROR_OK || sent == MIRROR_OK) return result;
    }
}

static enum mirror_result alter_keyspace(struct target *t, struct target_keyspace *k,
                                         const struct operation *op)
{
    struct cursor in = cursor_of(op->payload);
    struct bytes old_text = {0};

    if (!get_blob(&in, &old_text)) return MIRROR_OK;
    struct buf old = copy_policy(t, old_text);
    struct buf new = copy_policy(t, (struct bytes){in.at, cursor_remaining(&in)});
    const char *policy = (const char *)new.at;
    enum mirror_result result = send_alter(t, k, (const char *)old.at, policy);
    if (result == MIRROR_OK && k->exists && !options_have_prefix(op->keyspace, policy) &&
        !options_have_prefix(op->keyspace, (const char *)k->policy.at) &&
        options_database(policy) != k->database)
        result = move_to_database(t, k, options_database(policy));
    buf_free(&new);
    buf_free(&old);
    return result;
}

/* ---- effects outside a transaction ---- */

/* Applies the shard's buffer, unless the shard's cursor shows that this step has done so. */
static enum mirror_result apply_alone(struct journal *j, const struct target_keyspace *k,
                                      struct target_shard *s, uint64_t step)
{
    struct target *t = j->target;
    char cursor[MIRROR_CURSOR_MAX + 1];

    snprintf(cursor, sizeof cursor, "journal:%llu %d-%llu", (unsigned long long)j->head.id,
             !mirror_cursor_is_partial(bytes_of_str(s->cursor)), (unsigned long long)step);
    if (s->effects.len == 0 || strcmp(cursor, s->cursor) == 0) return MIRROR_OK;
    enum mirror_result result = journal_confirm(j);
    if (result == MIRROR_OK)
        result = target_call(t, k->database,
                             WORDS(BYTES_OF("MIRROR"), BYTES_OF("APPLY"), bytes_of_str(s->name),
                                   bytes_of_str(s->cursor), bytes_of_str(cursor),
                                   buf_bytes(&s->effects)));
    if (result == MIRROR_OK) memcpy(s->cursor, cursor, sizeof cursor);
    return result == MIRROR_FAILED && mirror_has_target_changed(&t->refusal)
               ? target_retry_quietly(t)
               : result;
}

static enum mirror_result apply_buffers_alone(struct journal *j, const struct target_keyspace *k,
                                              uint64_t step)
{
    const uint32_t first_shard = k->first_shard;
    enum mirror_result result = MIRROR_OK;

    for (uint32_t i = 0; i < k->n_shards; i++) {
        if (result == MIRROR_OK) result = apply_alone(j, k, &k->shards[i], step);
        if (k->first_shard != first_shard) return target_retry_quietly(j->target);
        buf_free(&k->shards[i].effects);
    }
    return result;
}

enum mirror_result operation_apply_alone(struct journal *j, struct target_keyspace *k,
                                         const struct operation *op, uint64_t step)
{
    transaction_route(k, op);
    return apply_buffers_alone(j, k, step);
}

/* ---- flushes ---- */

/* A SCAN of the database of `default` also returns the keys of the keyspaces with a prefix. */
static bool is_own_key(const struct target *t, const struct target_keyspace *k, struct bytes key)
{
    const struct bytes prefix = manifest_key_prefix(key);
    const struct target_keyspace *other = target_find(t, prefix);

    return strcmp(k->name, "default") != 0 || other == NULL ||
           !options_have_prefix(prefix, (const char *)other->policy.at);
}

/* Deletes those keys in a reply to SCAN that the flush covers. */
static enum mirror_result delete_listed_keys(struct journal *j, const struct target_keyspace *k,
                                             const struct operation *flush,
                                             const struct resp_value *keys)
{
    struct buf effects = buf_new(&j->target->mem), plan = buf_new(&j->target->mem);
    struct operation op = *flush;

    for (const struct resp_value *v = keys + 1; v <= keys + keys->n; v++) {
        const uint32_t slot = key_slot(v->text);
        if (slot >= op.first_slot && slot <= op.last_slot && is_own_key(j->target, k, v->text))
            effect_encode(&effects, &(struct effect){.kind = EFFECT_DELETE, .key = v->text});
    }
    op.kind = OP_EFFECTS;
    op.payload = buf_bytes(&effects);
    plan_add(&plan, &op);
    const enum mirror_result result =
        effects.len > 0
            ? transaction_run(j, &(struct transaction){.head = j->head, .plan = buf_bytes(&plan)})
            : journal_confirm(j);
    buf_free(&plan);
    buf_free(&effects);
    return result;
}

static enum mirror_result delete_matching_keys(struct journal *j, const struct target_keyspace *k,
                                               const struct operation *flush, const char *pattern)
{
    struct target *t = j->target;
    char cursor[I64_TEXT_MAX] = "0";
    enum mirror_result result;

    do {
        result = TARGET_CALL(t, k->database, "SCAN", cursor, "MATCH", pattern, "COUNT", "1000");
        if (result != MIRROR_OK) return result;
        if (t->reply->kind != VALUE_ARRAY || t->reply->n != 2 || t->reply[2].kind != VALUE_ARRAY)
            return target_set_error(t, MIRROR_FAILED, "target: unexpected reply to SCAN");
        copy_to_str(cursor, sizeof cursor, t->reply[1].text);
        result = delete_listed_keys(j, k, flush, t->reply + 2);
    } while (result == MIRROR_OK && strcmp(cursor, "0") != 0);
    return result;
}

/* Flushes the shards inside the operation's hash slots, and deletes the other keys one by one. */
static enum mirror_result flush_slots(struct journal *j, struct target_keyspace *k,
                                      const struct operation *op)
{
    const bool needs_scan = !k->has_leader ||
                            target_shard_of_slot(k, op->first_slot)->first_slot < op->first_slot ||
                            target_shard_of_slot(k, op->last_slot)->last_slot > op->last_slot;
    const bool has_prefix = options_have_prefix(op->keyspace, (const char *)k->policy.at);
    char pattern[KEYSPACE_NAME_SIZE + 4];

    for (struct target_shard *s = k->shards; s < k->shards + k->n_shards; s++)
        if (k->has_leader && s->first_slot >= op->first_slot && s->last_slot <= op->last_slot)
            effect_encode(&s->effects, &(struct effect){.kind = EFFECT_FLUSH});
    enum mirror_result result = apply_buffers_alone(j, k, j->head.offset);
    if (result != MIRROR_OK || !needs_scan) return result;
    if (!has_prefix) {
        result = target_get_all(j->target);
        return result == MIRROR_OK ? delete_matching_keys(j, k, op, "*") : result;
    }
    snprintf(pattern, sizeof pattern, "{%s:*", k->name);
    result = delete_matching_keys(j, k, op, pattern + 1);
    return result == MIRROR_OK ? delete_matching_keys(j, k, op, pattern) : result;
}

/* ---- any operation ---- */

static enum mirror_result run_command(struct target *t, const struct operation *op)
{
    const enum mirror_result result = target_call_blobs(t, op->payload);

    /* An earlier attempt has deleted the library. */
    if (has_error_code(&t->refusal, "ERR Library not")) return MIRROR_OK;
    return warn_if_refused(t, result, "the functions or users", "");
}

enum mirror_result operation_execute(struct journal *j, const struct operation *op)
{
    struct target *t = j->target;
    struct target_keyspace *k;
    enum mirror_result result = journal_confirm(j);

    if (result != MIRROR_OK) return result;
    if (op->kind == OP_COMMAND) return run_command(t, op);
    if (op->kind == OP_CREATE) return create_in_journal(j, op);
    result = target_get_fresh(t, op->keyspace, &k);
    if (result != MIRROR_OK || !k->is_mirror) return result;
    if (op->kind == OP_DROP && (op->flags & OP_REPLACES) != 0) result = replacement_store(j, k, op);
    if (op->kind == OP_DROP) return result == MIRROR_OK ? drop_keyspace(t, k) : result;
    if (op->kind == OP_ALTER) return alter_keyspace(t, k, op);
    if (op->kind == OP_FLUSH) return flush_slots(j, k, op);
    return operation_apply_alone(j, k, op, j->head.offset);
}
