/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers the keyspaces that a journal drops and creates again, because a mirror cannot change to
 * or from MODE multi or paxos, nor change its shards in those modes. See journal.h.
 *
 * The DROP deletes the keyspace's record, which names the journal, and the operator's own options. One
 * record in `default` keeps both, for a process that must finish the journal. That record has three
 * blobs for each keyspace: its name, the journal's name, and those options. */
#include "base/text.h"
#include "mirror/standby/journal.h"
#include "mirror/target/options.h"

#define RECORD_NAME BYTES_OF("default:{0}replacements")

bool replacement_next(struct cursor *in, struct replacement *out)
{
    struct bytes keyspace, journal;

    if (!get_blob(in, &keyspace) || !get_blob(in, &journal) || !get_blob(in, &out->own_options))
        return false;
    copy_to_str(out->keyspace, sizeof out->keyspace, keyspace);
    copy_to_str(out->journal, sizeof out->journal, journal);
    return true;
}

bool replacement_find(struct bytes list, const char *keyspace, struct replacement *out)
{
    for (struct cursor in = cursor_of(list); replacement_next(&in, out);)
        if (strcmp(out->keyspace, keyspace) == 0) return true;
    return false;
}

enum mirror_result replacements_load(struct target *t, struct buf *list)
{
    struct target_keyspace *home;
    enum mirror_result result = target_get(t, BYTES_OF("default"), &home);

    list->len = 0;
    if (result != MIRROR_OK || !home->has_leader) return result;
    result = target_call(t, home->database,
                         WORDS(BYTES_OF("MIRROR"), BYTES_OF("LOAD"), RECORD_NAME));
    if (result == MIRROR_OK) buf_put(list, t->reply->text.at, t->reply->text.len);
    return result;
}

static void put_replacement(struct buf *list, const char *keyspace, const char *journal,
                            struct bytes own_options)
{
    buf_put_blob(list, bytes_of_str(keyspace));
    buf_put_blob(list, bytes_of_str(journal));
    buf_put_blob(list, own_options);
}

enum mirror_result replacement_store(struct journal *j, const struct target_keyspace *k,
                                     const struct operation *drop)
{
    enum { COMPARED_BYTES_MAX = 4096 }; /* MIRROR STORE compares only the start of a record. */
    struct target *t = j->target;
    struct buf old = buf_new(&t->mem), list = old, own = old, followed = old;
    struct replacement other;
    enum mirror_result result = replacements_load(t, &old);

    buf_put(&followed, drop->payload.at, drop->payload.len);
    buf_put_u8(&followed, 0);
    options_put_own(&own, (const char *)followed.at, (const char *)k->policy.at,
                    (drop->flags & OP_FOLLOWS_SHARDS) != 0);
    put_replacement(&list, k->name, j->name, buf_bytes(&own));
    for (struct cursor in = cursor_of(buf_bytes(&old)); replacement_next(&in, &other);)
        if (strcmp(other.keyspace, k->name) != 0)
            put_replacement(&list, other.keyspace, other.journal, other.own_options);
    if (old.len > COMPARED_BYTES_MAX) old.len = COMPARED_BYTES_MAX;
    /* The journal of a replacement is in `default`. */
    if (result == MIRROR_OK)
        result = target_call(t, j->home->database,
                             WORDS(BYTES_OF("MIRROR"), BYTES_OF("STORE"), RECORD_NAME,
                                   buf_bytes(&list), buf_bytes(&old)));
    buf_free(&old);
    buf_free(&list);
    buf_free(&own);
    buf_free(&followed);
    return result == MIRROR_FAILED && mirror_has_target_changed(&t->refusal)
               ? target_retry_quietly(t)
               : result;
}
