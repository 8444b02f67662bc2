/* SPDX-License-Identifier: Apache-2.0 */
/* Copies a collection whose RENAME is too large for a transaction between two of the target's
 * shards. See journal.h.
 *
 * The elements come from a snapshot of the target's own shard, because a promotion cannot ask the
 * source. A snapshot also keeps the positions on which later effects depend. The old key stays
 * until the journal's offset advances, so the copy can start again at any point. */
#include "base/hash.h"
#include "mirror/diff/scanner.h"
#include "mirror/feed/parse.h"
#include "mirror/standby/journal.h"

struct key_copy {
    struct journal *j;
    struct target_keyspace *k;
    struct operation op; /* An OP_EFFECTS with the RENAME's keyspace. */
    struct bytes old_key, new_key;
    struct scanner scanner;
    struct buf effects; /* Those that are not applied yet. */
    bool is_found;
};

static enum mirror_result set_scan_error(struct key_copy *c)
{
    return target_set_error(c->j->target,
                            c->scanner.is_error_permanent ? MIRROR_FAILED : MIRROR_RETRY, "%s",
                            c->scanner.error);
}

/* Finds the stream of the shard that has the old key. Fails if the cached shards are outdated. */
static bool find_stream(struct key_copy *c, struct keyspace_summary *summary, struct bytes *out)
{
    const struct target_shard *shard = target_shard_of_slot(c->k, key_slot(c->old_key));
    struct stream_name_parts name;

    if (!scanner_describe(&c->scanner, c->op.keyspace, summary)) return false;
    for (struct cursor in = cursor_of(buf_bytes(&summary->streams)); get_blob(&in, out);)
        if (parse_feed_stream_name(*out, &name) &&
            name.shard == c->k->first_shard + (uint32_t)(shard - c->k->shards))
            return true;
    return scanner_fail(&c->scanner, "the shards of keyspace %s have changed", c->k->name);
}

/* Reads the snapshot's next entry, and adds the old key's effects under the new name. */
static bool read_effects(struct key_copy *c, struct scan *s)
{
    const uint32_t bucket = bucket_of_key(c->old_key, c->scanner.options.bits);
    struct bytes selected;
    struct effect e;

    if (!scan_next_entry(&c->scanner, s)) return false;
    for (size_t i = 0; i < s->n_runs; i++)
        if (s->runs[i].bucket == bucket) scan_select_run(s, i);
    if (!scan_fetch_selected(&c->scanner, s, HASHER_EFFECTS, &selected)) return false;
    for (struct cursor in = cursor_of(selected); effect_decode(&in, &e) == EFFECT_OK;) {
        if (!bytes_equal(e.key, c->old_key)) continue;
        e.key = c->new_key;
        effect_encode(&c->effects, &e);
        c->is_found = true;
    }
    return true;
}

static enum mirror_result apply_effects(struct key_copy *c)
{
    struct buf plan = buf_new(c->effects.mem);
    struct operation piece;
    enum mirror_result result = journal_confirm(c->j);

    c->op.payload = buf_bytes(&c->effects);
    if (c->effects.len > 0) check(plan_add_entry(&plan, &c->op, false));
    for (struct cursor in = cursor_of(buf_bytes(&plan));
         result == MIRROR_OK && plan_next(&in, &piece);)
        result = operation_apply_alone(c->j, c->k, &piece, ++c->j->last_stamp);
    c->effects.len = 0;
    buf_free(&plan);
    return result;
}

static enum mirror_result copy_from_snapshot(struct key_copy *c, struct bytes stream)
{
    struct scan s = scan_new(c->effects.mem, stream, 0);
    enum mirror_result result = MIRROR_OK;

    /* An earlier attempt may have copied some elements. */
    effect_encode(&c->effects, &(struct effect){.kind = EFFECT_DELETE, .key = c->new_key});
    while (result == MIRROR_OK && s.commit_ms == 0)
        result = read_effects(c, &s) ? apply_effects(c) : set_scan_error(c);
    scan_free(&s);
    if (result != MIRROR_OK || c->is_found) return result;
    return target_set_error(c->j->target, MIRROR_FAILED,
                            "target: keyspace %s lacks a key that the source has renamed; use "
                            "--replace",
                            c->k->name);
}

enum mirror_result rename_by_copying(struct journal *j, const struct operation *op,
                                     struct buf *last_step)
{
    struct target *t = j->target;
    struct key_copy c = {.j = j, .op = *op, .effects = buf_new(&t->mem)};
    struct keyspace_summary summary = {.streams = buf_new(&t->mem)};
    struct cursor in = cursor_of(op->payload);
    struct bytes stream;
    struct effect rename;

    check(effect_decode(&in, &rename) == EFFECT_OK);
    c.op.kind = OP_EFFECTS;
    c.old_key = rename.key;
    c.new_key = rename.value;
    /* A new head makes a RENAME fail that is still under way. */
    j->confirmed_ms = 0;
    enum mirror_result result = journal_confirm(j);
    if (result == MIRROR_OK) result = target_get(t, op->keyspace, &c.k);
    if (result != MIRROR_OK || !c.k->is_mirror) return result;
    const bool has_stream = scanner_open(&c.scanner, &t->mem, SIDE_TARGET, &t->link.target) &&
                            find_stream(&c, &summary, &stream);
    c.scanner.options = hash_options_for(0, true);
    result = has_stream ? copy_from_snapshot(&c, stream) : set_scan_error(&c);
    effect_encode(&c.effects, &(struct effect){.kind = EFFECT_DELETE, .key = c.old_key});
    c.op.payload = buf_bytes(&c.effects);
    plan_add(last_step, &c.op);
    scanner_close(&c.scanner);
    buf_free(&summary.streams);
    buf_free(&c.effects);
    return result;
}
