/* SPDX-License-Identifier: Apache-2.0 */
/* The steps that only the MODE multi targets of an import need. See shard_parts.h.
 *
 * Such a keyspace is a target if it stores the position, if --db names it, or if it already is a
 * mirror. The import marks the keyspace with a record, so that it stays a target after a switch. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "migrate/apply/shard_parts.h"

#define AWAIT_MS "2000"

void multi_target_format_name(const struct applier *a, const struct manifest_shard *shard,
                              const char *suffix, char name[POSITION_TEXT_MAX])
{
    const struct target_keyspace *k = &a->target.keyspaces[shard->keyspace];

    for (uint32_t tag = 0;; tag++) {
        snprintf(name, POSITION_TEXT_MAX, "%s%s{%" PRIu32 "}import %s",
                 k->has_prefix ? k->name : "", k->has_prefix ? ":" : "", tag, suffix);
        const uint16_t slot = key_slot(bytes_of_str(name));
        if (slot >= shard->slot_first && slot <= shard->slot_last) return;
    }
}

/* ---- the mark ---- */

static void format_mark_name(const char *keyspace, bool has_prefix, char name[POSITION_TEXT_MAX])
{
    snprintf(name, POSITION_TEXT_MAX, "%s%simport target", has_prefix ? keyspace : "",
             has_prefix ? ":" : "");
}

bool multi_target_is_marked(struct applier *a, const char *keyspace, bool has_prefix,
                            unsigned database, bool *is_marked)
{
    char name[POSITION_TEXT_MAX];

    format_mark_name(keyspace, has_prefix, name);
    const struct resp_value *reply = APPLY_CALL(a, database, "MIRROR", "POSITION", name);
    *is_marked = reply != NULL && reply->text.len > 0;
    return reply != NULL;
}

static const struct target_keyspace *find_multi_keyspace(const struct applier *a, const char *name)
{
    const uint32_t at = manifest_find_keyspace(&a->target.layout, bytes_of_str(name));

    return at < a->target.layout.n_keyspaces && a->target.keyspaces[at].mode == TARGET_MULTI
               ? &a->target.keyspaces[at]
               : NULL;
}

bool multi_target_mark(struct applier *a, struct visited_target t)
{
    const struct target_keyspace *k = find_multi_keyspace(a, t.name);
    char mark[POSITION_TEXT_MAX];

    if (k == NULL || !t.is_mirror) return true;
    format_mark_name(t.name, k->has_prefix, mark);
    /* The first command fails if the mark exists, and the second unless it exists. */
    return APPLY_CALL(a, k->database, "MIRROR", "ADVANCE", mark, "", "yes") != NULL ||
           APPLY_CALL(a, k->database, "MIRROR", "ADVANCE", mark, "yes", "yes") != NULL;
}

/* ---- waiting for replicas ---- */

/* Logs an entry in the shard, after all imported writes, and waits until `n_others` other replicas
 * have it. Returns the reply to WAIT. */
static const struct resp_value *write_probe(struct applier *a, const struct manifest_shard *shard,
                                            uint32_t n_others)
{
    char name[POSITION_TEXT_MAX], count[16];
    struct buf commands = buf_new(&a->mem);

    multi_target_format_name(a, shard, "probe", name);
    snprintf(count, sizeof count, "%" PRIu32, n_others);
    resp_encode_command(&commands, WORDS(BYTES_OF("MIRROR"), BYTES_OF("ADVANCE"),
                                         bytes_of_str(name), BYTES_OF(""), BYTES_OF("")));
    resp_encode_command(&commands,
                        WORDS(BYTES_OF("WAIT"), bytes_of_str(count), BYTES_OF(AWAIT_MS)));
    const struct resp_value *reply = apply_call_pipeline(
        a, a->target.keyspaces[shard->keyspace].database, buf_bytes(&commands));
    buf_free(&commands);
    return reply;
}

static bool await_shard(struct applier *a, const char *keyspace, const struct manifest_shard *shard)
{
    const struct resp_value *rows = APPLY_CALL(a, 0, "SHARD", "LIST", keyspace);
    uint32_t n_replicas = 0;

    if (rows == NULL) return false;
    FOR_ELEMENTS (row, rows)
        n_replicas += row_get_count(row, "shard") == shard->shard;
    if (n_replicas == 0) n_replicas = 1;
    const struct resp_value *reply = write_probe(a, shard, n_replicas - 1);
    if (reply == NULL) return false;
    if (reply->integer + 1 >= n_replicas) return true;
    (void)apply_fail(a,
                     "only %" PRId64 " of the %" PRIu32 " replicas of shard %" PRIu32
                     " have the imported writes; in MODE multi, all must; see `sennit status`",
                     reply->integer + 1, n_replicas, shard->shard);
    return false;
}

bool multi_target_await_replicas(struct applier *a, struct visited_target t)
{
    const struct target_keyspace *k = find_multi_keyspace(a, t.name);
    const struct manifest *m = &a->target.layout;

    if (k == NULL || !t.is_mirror) return true;
    if (!multi_target_mark(a, t)) return false;
    for (const struct manifest_shard *shard = m->shards; shard < m->shards + m->n_shards; shard++)
        if (&a->target.keyspaces[shard->keyspace] == k && !await_shard(a, t.name, shard))
            return false;
    return true;
}

bool multi_targets_catch_up(struct applier *a, unsigned database)
{
    const struct manifest *m = &a->target.layout;

    for (const struct manifest_shard *shard = m->shards; shard < m->shards + m->n_shards; shard++) {
        const struct target_keyspace *k = &a->target.keyspaces[shard->keyspace];
        if (k->mode == TARGET_MULTI && k->database == database &&
            shard_parts_have_keyspace(a, k->name) && write_probe(a, shard, 0) == NULL)
            return false;
    }
    return true;
}

void multi_targets_claim(const struct applier *a)
{
    const struct cluster_link *l = &a->target.link;
    const struct resp_value *reply;
    struct resp_client c;

    if (!shard_parts_are_used(a)) return;
    bool ok = resp_client_open(&c, &l->servers[l->current], CALL_TIMEOUT_MS,
                               l->target.credentials) &&
              resp_client_call(&c, COMMAND_WORDS("CLIENT", "IMPORT", "ON"), &reply);
    for (uint32_t i = 0; ok && i < a->target.n_keyspaces; i++) {
        const struct target_keyspace *k = &a->target.keyspaces[i];
        if (k->mode == TARGET_MULTI && shard_parts_have_keyspace(a, k->name))
            ok = resp_client_call(&c, COMMAND_WORDS("MIRROR", "CLAIM", k->name), &reply);
    }
    resp_client_close(&c);
}
