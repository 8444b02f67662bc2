/* SPDX-License-Identifier: Apache-2.0 */
/* Reads keys directly from each MODE multi replica (site), and compares the replies with
 * the reference model in oracle.h. This checks rules Y3 and Y10 of sites.h. */
#include <inttypes.h>

#include "base/text.h"
#include "sim/checkers/sites_state.h"
#include "sim/workloads/reply.h"

bool sites_shown(const struct sites *s, uint32_t key, const struct sight *seen, int64_t now_ms,
                 struct oracle_item *item, struct buf *out)
{
    int64_t base = 0;

    out->len = 0;
    if (!oracle_item(s->oracle, key, seen, now_ms, item)) return false;
    for (uint32_t i = s->merges ? 0 : item->n - 1; i < item->n; i++)
        buf_put(out, item->values[i].at, item->values[i].len);
    if (!item->counts || (item->n > 0 && !parse_i64(buf_bytes(out), &base))) return true;
    out->len = 0;
    buf_putf(out, "%" PRId64, base + item->sum);
    return true;
}

/* ---- comparing replies with the reference model (Y3) ---- */

bool sites_ask_site(struct sites *s, struct shard *shard, enum command_id id, const char *key,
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
           parse_reply(buf_bytes(&s->reply), out) == PARSED_WHOLE;
}

static bool is_among(struct bytes v, const struct parsed_part *at, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (bytes_equal(v, at[i].b)) return true;
    return false;
}

/* Returns whether the VGET reply lists each expected sibling value exactly once, and no
 * others. */
static bool same_values(const struct oracle_item *item, const struct parsed_reply *got)
{
    const struct parsed_part *at = got->parts + 3;
    const uint32_t n = got->n - 3;
    uint32_t different = 0;

    for (uint32_t i = 0; i < item->n; i++) {
        bool again = false;
        for (uint32_t k = 0; k < i && !again; k++)
            again = bytes_equal(item->values[k], item->values[i]);
        different += !again;
        if (!is_among(item->values[i], at, n)) return false;
    }
    return n == different;
}

void sites_fail_look(struct sites *s, uint32_t machine, const char *key, const char *command,
                     const struct parsed_reply *got)
{
    const struct parsed_part *p = &got->parts[got->n - 1];

    world_fail(s->world,
               "s%" PRIu32 " replies to %s %s with %.*s, but the writes that it has "
               "seen give %.*s (Y3)",
               machine + 1, command, key, p->type == '_' ? 5 : (int)p->b.len,
               p->type == '_' ? "null" : (const char *)p->b.at,
               s->text.len == 0 ? 7 : (int)s->text.len,
               s->text.len == 0 ? "nothing" : (const char *)s->text.at);
}

void sites_look_at(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key)
{
    if (s->keys[key].has_rules) {
        (void)sites_look_at_merges(s, machine, shard, key);
        return;
    }
    if (s->keys[key].has_elements) {
        (void)sites_look_at_elements(s, machine, shard, key);
        return;
    }
    const struct bytes none = {NULL, 0};
    const char *const name = s->keys[key].name;
    struct oracle_item item;
    struct parsed_reply got;
    const bool there = sites_shown(s, key, &s->logs[machine].seen, shard->wall.ms, &item, &s->text);
    const int64_t until_ms = !there ? -2 : item.deadline_ms == 0 ? -1 : item.deadline_ms;

    if (!sites_ask_site(s, shard, COMMAND_GET, name, none, &got)) return;
    const struct parsed_part *value = &got.parts[0];
    if (there ? value->type != '$' || !bytes_equal(value->b, buf_bytes(&s->text))
              : value->type != '_')
        sites_fail_look(s, machine, name, "GET", &got);
    if (!sites_ask_site(s, shard, COMMAND_PEXPIRETIME, name, none, &got)) return;
    s->text.len = 0;
    buf_putf(&s->text, "%" PRId64, until_ms);
    if (got.parts[0].n != until_ms) sites_fail_look(s, machine, name, "PEXPIRETIME", &got);
    if (s->lww || s->merges || s->keys[key].counts || !there) return;
    if (!sites_ask_site(s, shard, COMMAND_VGET, name, none, &got)) return;
    s->text.len = 0;
    for (uint32_t i = 0; i < item.n; i++)
        buf_putf(&s->text, "%s%.*s", i > 0 ? " and " : "", (int)item.values[i].len,
                 (const char *)item.values[i].at);
    if (!same_values(&item, &got)) sites_fail_look(s, machine, name, "VGET", &got);
}

/* ---- convergence (Y10) ---- */

static bool tell(struct buf *why, uint32_t machine, const char *text)
{
    if (why == NULL) return false;
    why->len = 0;
    buf_putf(why, "the replica on s%" PRIu32 " %s", machine + 1, text);
    return false;
}

bool sites_converged(struct world *w, struct buf *why)
{
    struct sites *s = w->sites;
    const struct sight *first = NULL;

    if (s == NULL || !w->calm) return true;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct shard *shard = sites_replica(w, i);
        const struct sight *seen = &s->logs[i].seen;
        struct wall_time due;
        if (shard == NULL) continue;
        if (!shard_is_ready_leader(shard)) return tell(why, i, "does not serve");
        if (store_has_staged(shard_store(shard))) return tell(why, i, "is writing");
        if (first == NULL) first = seen;
        if (memcmp(first, seen, sizeof *seen) != 0)
            return tell(why, i, "lacks writes that another replica has");
        if (store_next_expiry_time(shard_store(shard), &due))
            return tell(why, i, "still has tombstones or TTLs");
    }
    return first != NULL || tell(why, 0, "does not exist");
}

/* Returns whether the loss of a write is allowed. `entry` is the write's entry number in
 * the reference model (oracle.h). No replica may still have the write, and a fault such
 * as a lost disk must explain the loss. */
static bool may_be_lost(const struct world *w, uint32_t entry)
{
    const struct sites *s = w->sites;
    const struct site_entry *e = &s->entries[entry];

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (sites_replica(w, i) != NULL && oracle_sees(s->oracle, &s->logs[i].seen, entry))
            return false;
    return e->gone || s->logs[e->machine].given_up;
}

bool sites_has_lost_write(const struct world *w, const struct sight *session)
{
    const struct sites *s = w->sites;

    for (uint32_t entry = 0; entry < s->n_entries; entry++) {
        const struct oracle_write *write = oracle_write(s->oracle, entry);
        if (s->entries[entry].gone && session->n[write->writer] >= write->n) return true;
    }
    return false;
}

static void check_answers(struct world *w, uint32_t machine)
{
    const struct sites *s = w->sites;

    for (uint32_t i = 0; i < s->n_asks; i++) {
        const struct ask *a = &s->asks[i];
        if (a->end != ASK_DONE || may_be_lost(w, a->entry - 1)) continue;
        if (!oracle_sees(s->oracle, &s->logs[machine].seen, a->entry - 1))
            world_fail(
                w, "write %" PRIu32 " of %s was acknowledged, but never reaches s%" PRIu32 " (Y10)",
                i + 1, a->key, machine + 1);
    }
}

void sites_check(struct world *w)
{
    struct sites *s = w->sites;

    for (uint32_t i = 0; s != NULL && i < w->plan->machines; i++) {
        struct shard *shard = sites_replica(w, i);
        uint64_t there = 0;
        if (shard == NULL) continue;
        for (uint32_t k = 0; k < s->n_keys; k++) {
            struct oracle_item item;
            sites_look_at(s, i, shard, k);
            if (s->keys[k].has_elements) sites_check_cleared(s, i, k);
            if (s->keys[k].has_elements) sites_check_resets(s, i, k);
            if (s->keys[k].has_rules) sites_check_merges(s, i, k);
            there += s->keys[k].has_rules ? sites_look_at_merges(s, i, shard, k)
                     : s->keys[k].has_elements
                         ? sites_look_at_elements(s, i, shard, k)
                         : oracle_item(s->oracle, k, &s->logs[i].seen, shard->wall.ms, &item);
        }
        if (store_key_count(shard_store(shard)) != there)
            world_fail(w, "s%" PRIu32 " counts %" PRIu64 " keys and has %" PRIu64 " (Y10)", i + 1,
                       store_key_count(shard_store(shard)), there);
        sites_check_pages(s, i, shard_store(shard));
        check_answers(w, i);
    }
}
