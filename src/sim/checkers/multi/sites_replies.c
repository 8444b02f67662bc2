/* SPDX-License-Identifier: Apache-2.0 */
/* Reads keys directly from each MODE multi replica (site), and compares the replies with
 * the reference model in oracle.h. This checks rules Y3 and Y10 of sites.h. */
#include <inttypes.h>

#include "base/text.h"
#include "sim/checkers/multi/sites_state.h"
#include "sim/workloads/reply.h"

bool sites_expected_value(const struct sites *s, uint32_t key, const struct oracle_vector *seen,
                          int64_t now_ms, struct oracle_item *item, struct buf *out)
{
    int64_t base = 0;

    out->len = 0;
    if (!oracle_compute_item(s->oracle, key, seen, now_ms, item)) return false;
    for (uint32_t i = s->merges_siblings ? 0 : item->n - 1; i < item->n; i++)
        buf_put(out, item->values[i].at, item->values[i].len);
    if (!item->has_increments || (item->n > 0 && !parse_i64(buf_bytes(out), &base))) return true;
    out->len = 0;
    buf_putf(out, "%" PRId64, base + item->sum);
    return true;
}

/* ---- comparing replies with the reference model (Y3) ---- */

bool sites_read_locally(struct sites *s, struct shard *shard, enum command_id id, const char *key,
                        struct bytes arg, struct parsed_reply *out)
{
    const struct command *command = command_by_id(id);
    const struct bytes args[] = {bytes_of_str(command->name), bytes_of_str(key), arg};
    const struct bytes *const all = args;
    const uint32_t n_args = arg.len > 0 ? 3 : 2;
    const struct shard_request request = {
        .commands = &command,
        .args = &all,
        .n_args = &n_args,
        .n_commands = 1,
        .now = shard->wall,
        .read = READ_ANY,
    };
    struct reply reply = {&s->reply, 2};

    s->reply.len = 0;
    return shard_read_locally(shard, &request, &reply) &&
           parse_reply(buf_bytes(&s->reply), out) == PARSED_COMPLETE;
}

static bool reply_contains_value(struct bytes v, const struct parsed_part *at, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (bytes_equal(v, at[i].text)) return true;
    return false;
}

/* Returns whether the VGET reply lists each expected sibling value exactly once, and no
 * others. */
static bool has_same_siblings(const struct oracle_item *item, const struct parsed_reply *got)
{
    const struct parsed_part *at = got->parts + 3;
    const uint32_t n = got->n_parts - 3;
    uint32_t n_distinct = 0;

    for (uint32_t i = 0; i < item->n; i++) {
        bool is_duplicate = false;
        for (uint32_t k = 0; k < i && !is_duplicate; k++)
            is_duplicate = bytes_equal(item->values[k], item->values[i]);
        n_distinct += !is_duplicate;
        if (!reply_contains_value(item->values[i], at, n)) return false;
    }
    return n == n_distinct;
}

void sites_fail_wrong_reply(struct sites *s, uint32_t machine, const char *key, const char *command,
                            const struct parsed_reply *got)
{
    const struct parsed_part *p = &got->parts[got->n_parts - 1];

    world_fail(s->world,
               "s%" PRIu32 " replies to %s %s with %.*s, but the writes that it has "
               "seen give %.*s (Y3)",
               machine + 1, command, key, p->type == '_' ? 5 : (int)p->text.len,
               p->type == '_' ? "null" : (const char *)p->text.at,
               s->expected.len == 0 ? 7 : (int)s->expected.len,
               s->expected.len == 0 ? "nothing" : (const char *)s->expected.at);
}

void sites_check_key(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key)
{
    if (s->keys[key].has_merge_rule) {
        (void)sites_check_merged_key(s, machine, shard, key);
        return;
    }
    if (s->keys[key].is_collection) {
        (void)sites_check_collection(s, machine, shard, key);
        return;
    }
    const struct bytes none = {NULL, 0};
    const char *const name = s->keys[key].name;
    struct oracle_item item;
    struct parsed_reply got;
    const bool exists = sites_expected_value(s, key, &s->logs[machine].seen, shard->wall.ms, &item,
                                             &s->expected);
    const int64_t expires_at_ms = !exists ? -2 : item.expires_at_ms == 0 ? -1 : item.expires_at_ms;

    if (!sites_read_locally(s, shard, COMMAND_GET, name, none, &got)) return;
    const struct parsed_part *value = &got.parts[0];
    if (exists ? value->type != '$' || !bytes_equal(value->text, buf_bytes(&s->expected))
               : value->type != '_')
        sites_fail_wrong_reply(s, machine, name, "GET", &got);
    if (!sites_read_locally(s, shard, COMMAND_PEXPIRETIME, name, none, &got)) return;
    s->expected.len = 0;
    buf_putf(&s->expected, "%" PRId64, expires_at_ms);
    if (got.parts[0].n != expires_at_ms)
        sites_fail_wrong_reply(s, machine, name, "PEXPIRETIME", &got);
    if (s->is_lww || s->merges_siblings || s->keys[key].is_counter || !exists) return;
    if (!sites_read_locally(s, shard, COMMAND_VGET, name, none, &got)) return;
    s->expected.len = 0;
    for (uint32_t i = 0; i < item.n; i++)
        buf_putf(&s->expected, "%s%.*s", i > 0 ? " and " : "", (int)item.values[i].len,
                 (const char *)item.values[i].at);
    if (!has_same_siblings(&item, &got)) sites_fail_wrong_reply(s, machine, name, "VGET", &got);
}

/* ---- convergence (Y10) ---- */

static bool not_converged(struct buf *why, uint32_t machine, const char *text)
{
    if (why == NULL) return false;
    why->len = 0;
    buf_putf(why, "the replica on s%" PRIu32 " %s", machine + 1, text);
    return false;
}

bool sites_have_converged(struct world *w, struct buf *why)
{
    struct sites *s = w->sites;
    const struct oracle_vector *first = NULL;

    if (s == NULL || !w->is_quiet_period) return true;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct shard *shard = sites_find_replica(w, i);
        const struct oracle_vector *seen = &s->logs[i].seen;
        struct wall_time expiry;
        if (shard == NULL) continue;
        if (!shard_is_ready_leader(shard)) return not_converged(why, i, "does not serve");
        if (store_has_staged(shard_store(shard))) return not_converged(why, i, "is writing");
        if (first == NULL) first = seen;
        if (memcmp(first, seen, sizeof *seen) != 0)
            return not_converged(why, i, "lacks writes that another replica has");
        if (store_next_expiry_time(shard_store(shard), &expiry))
            return not_converged(why, i, "still has tombstones or TTLs");
    }
    return first != NULL || not_converged(why, 0, "does not exist");
}

static bool is_only_on_removed_server(const struct sites *s, uint32_t entry)
{
    const uint32_t writer = s->entries[entry].machine;

    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if (i != writer && oracle_has_seen(s->oracle, &s->logs[i].seen, entry)) return false;
    return s->logs[writer].is_being_removed;
}

bool sites_session_has_lost_write(const struct world *w, const struct oracle_vector *session)
{
    const struct sites *s = w->sites;

    for (uint32_t entry = 0; entry < s->n_entries; entry++) {
        const struct oracle_write *write = oracle_get_entry(s->oracle, entry);
        if (session->n[write->writer] >= write->first_seq &&
            (s->entries[entry].is_loss_allowed || is_only_on_removed_server(s, entry)))
            return true;
    }
    return false;
}

bool sites_session_has_missing_write(const struct world *w, const struct oracle_vector *session)
{
    const struct sites *s = w->sites;

    for (uint32_t entry = 0; entry < s->n_entries; entry++) {
        const struct oracle_write *write = oracle_get_entry(s->oracle, entry);
        if (oracle_is_lost(s->oracle, entry) && session->n[write->writer] >= write->first_seq)
            return true;
    }
    return false;
}

static void check_acknowledged_writes(struct world *w, uint32_t machine)
{
    const struct sites *s = w->sites;

    for (uint32_t i = 0; i < s->n_ops; i++) {
        const struct site_op *op = &s->ops[i];
        if (op->outcome != SITE_OP_OK || sites_is_loss_allowed(s, op->entry - 1)) continue;
        if (!oracle_has_seen(s->oracle, &s->logs[machine].seen, op->entry - 1))
            world_fail(
                w, "write %" PRIu32 " of %s was acknowledged, but never reaches s%" PRIu32 " (Y10)",
                i + 1, op->key, machine + 1);
    }
}

void sites_check_final_state(struct world *w)
{
    struct sites *s = w->sites;

    for (uint32_t i = 0; s != NULL && i < w->plan->machines; i++) {
        struct shard *shard = sites_find_replica(w, i);
        uint64_t n_keys = 0;
        if (shard == NULL) continue;
        for (uint32_t k = 0; k < s->n_keys; k++) {
            struct oracle_item item;
            sites_check_key(s, i, shard, k);
            if (s->keys[k].is_collection) sites_check_no_element_before_del(s, i, k);
            if (s->keys[k].is_collection) sites_check_counter_resets(s, i, k);
            if (s->keys[k].has_merge_rule) sites_check_merged_key_agrees(s, i, k);
            n_keys += s->keys[k].has_merge_rule ? sites_check_merged_key(s, i, shard, k)
                      : s->keys[k].is_collection
                          ? sites_check_collection(s, i, shard, k)
                          : oracle_compute_item(s->oracle, k, &s->logs[i].seen, shard->wall.ms,
                                                &item);
        }
        if (store_key_count(shard_store(shard)) != n_keys)
            world_fail(w, "s%" PRIu32 " counts %" PRIu64 " keys and has %" PRIu64 " (Y10)", i + 1,
                       store_key_count(shard_store(shard)), n_keys);
        sites_check_pages(s, i, shard_store(shard));
        check_acknowledged_writes(w, i);
    }
}
