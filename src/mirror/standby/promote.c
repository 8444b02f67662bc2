/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit mirror --promote`, which needs only the target. See session.h.
 *
 *  1. Mark the records of all keyspaces as promoted, in one transaction. No mirror process can
 *     write after that, so the keyspaces stay at one cut. If a journal is committed, first wait for
 *     its process to finish it, or else finish it here.
 *  2. Set MIRROR no on each keyspace.
 *
 * Running the command again completes an interrupted promotion. */
#include <stdio.h>

#include "base/minmax.h"
#include "host/os/entropy.h"
#include "libclient/report.h"
#include "libclient/tool_mutant.h"
#include "mirror/feed/completeness_text.h"
#include "mirror/standby/limits.h"
#include "mirror/standby/session.h"

enum { COMMAND_TIMEOUT_MS = 30000, FENCE_PAUSE_MS = 10, TAKEOVER_MS = 1000 };
enum { CONCURRENT_ALTERS_MAX = 64 };

struct promotion {
    struct target *t;
    const struct arg_list *names;
    bool checks_sizes; /* A switchover has done that before it made the source read-only. */
    uint32_t session;
    uint64_t journal_stamp, journal_since_ms; /* The last head that was seen, and since when. */
    /* The session that committed the last abandoned journal, and the one that finished it here. */
    uint32_t abandoning_session, finishing_session;
    int64_t later_cut_ms; /* The latest cut that is after its printed time, or 0. */
};

static struct target_keyspace *next_mirror(const struct promotion *p, uint64_t *at)
{
    struct target_keyspace *k;

    while ((k = target_next(p->t, at)) != NULL)
        if (k->is_mirror &&
            (p->names->n == 0 || arg_list_contains(p->names, k->name) ||
             (arg_list_contains(p->names, "default") && target_is_unused_database(k))))
            break;
    return k;
}

/* ---- journals ---- */

/* Finishes the journal that is changing `k`, unless its process is still advancing it. The cached
 * cursors are then outdated, so this uses a new connection. */
static enum mirror_result finish_abandoned_journal(struct promotion *p,
                                                   const struct target_keyspace *k,
                                                   struct bytes name)
{
    struct target t;
    struct journal j = {0};
    enum mirror_result result = target_open(&t, &p->t->link.target);
    const uint32_t session = p->session++;

    if (result == MIRROR_OK) result = journal_open_by_name(&j, &t, name, session);
    if (result == MIRROR_OK && j.head.stamp != p->journal_stamp) {
        p->journal_stamp = j.head.stamp;
        p->journal_since_ms = clock_ms();
    } else if (result == MIRROR_OK && clock_ms() >= p->journal_since_ms + TAKEOVER_MS) {
        if (j.head.state == RECORD_IN_JOURNAL) mirror_print(k->name, "finishing the last cut");
        p->abandoning_session = stamp_session(j.head.id);
        p->finishing_session = session;
        j.is_for_promotion = true;
        result = j.head.state == RECORD_IN_JOURNAL
                     ? journal_finish(&j)
                     : target_set_error(&t, MIRROR_FAILED,
                                        "%s: the target's journal is lost, so the keys are "
                                        "incomplete; restore a backup",
                                        k->name);
    }
    (void)target_set_error(p->t, result, "%s", t.error);
    journal_close(&j);
    target_close(&t);
    return result == MIRROR_RETRY ? MIRROR_OK : result;
}

/* Waits while a committed journal has dropped the keyspace and has not filled its replacement. The
 * new keyspace has no record that could stop a promotion. */
static enum mirror_result wait_for_replacement(struct promotion *p, const struct replacement *r)
{
    struct target_keyspace *k;
    struct journal j = {0};
    enum mirror_result result = target_get(p->t, bytes_of_str(r->keyspace), &k);

    while (result == MIRROR_OK && k->record.state == RECORD_NONE) {
        p->t->deadline_ms = clock_ms() + COMMAND_TIMEOUT_MS;
        result = journal_open_by_name(&j, p->t, bytes_of_str(r->journal), p->session);
        journal_close(&j);
        const bool is_committed = result == MIRROR_OK && j.head.state == RECORD_IN_JOURNAL;
        if (is_committed) result = finish_abandoned_journal(p, k, bytes_of_str(r->journal));
        if (result == MIRROR_OK) result = target_refresh(p->t, k);
        if (result == MIRROR_OK && k->exists) result = target_reload_record(p->t, k);
        if (!is_committed) break;
        sleep_ms(FENCE_PAUSE_MS);
    }
    return result;
}

static enum mirror_result wait_for_replacements(struct promotion *p)
{
    struct buf list = buf_new(&p->t->mem);
    struct replacement r;
    enum mirror_result result = replacements_load(p->t, &list);

    for (struct cursor in = cursor_of(buf_bytes(&list));
         result == MIRROR_OK && replacement_next(&in, &r);)
        if (p->names->n == 0 || arg_list_contains(p->names, r.keyspace))
            result = wait_for_replacement(p, &r);
    buf_free(&list);
    return result;
}

/* ---- the keyspaces ---- */

static enum mirror_result reload_keyspaces(struct promotion *p)
{
    struct target *t = p->t;
    struct target_keyspace *k;
    enum mirror_result result = MIRROR_OK;

    t->deadline_ms = clock_ms() + COMMAND_TIMEOUT_MS;
    for (uint64_t at = 0; result == MIRROR_OK && (k = target_next(t, &at)) != NULL;)
        result = target_refresh(t, k);
    if (result == MIRROR_OK && p->names->n == 0) result = target_get_all(t);
    if (result == MIRROR_OK && arg_list_contains(p->names, "default"))
        result = target_get_by_prefix(t, "db");
    for (int i = 0; result == MIRROR_OK && i < p->names->n; i++)
        result = target_get(t, bytes_of_str(p->names->items[i]), &k);
    for (uint64_t at = 0; result == MIRROR_OK && (k = next_mirror(p, &at)) != NULL;)
        result = target_reload_record(t, k);
    if (result == MIRROR_OK) result = wait_for_replacements(p);
    for (int i = 0; result == MIRROR_OK && i < p->names->n; i++) {
        result = target_get(t, bytes_of_str(p->names->items[i]), &k);
        if (result == MIRROR_OK && !k->exists)
            return target_set_error(t, MIRROR_FAILED, "%s: target: %s", k->name,
                                    error_by_code(ERROR_NOKEYSPACE)->text);
    }
    return result;
}

/* The options of a keyspace cannot change while it is being resharded. */
static enum mirror_result cancel_reshardings(struct promotion *p)
{
    struct target_keyspace *k;

    for (uint64_t at = 0; (k = next_mirror(p, &at)) != NULL;)
        if (k->is_resharding &&
            TARGET_CALL(p->t, -1, "KEYSPACE", "CANCEL", k->name) == MIRROR_RETRY)
            return MIRROR_RETRY;
    return MIRROR_OK;
}

static enum mirror_result wait_for_journals(struct promotion *p)
{
    enum mirror_result result = reload_keyspaces(p);
    const struct target_keyspace *k;

    if (result == MIRROR_OK) result = cancel_reshardings(p);
    for (uint64_t at = 0; result == MIRROR_OK && (k = next_mirror(p, &at)) != NULL;)
        if (k->record.state == RECORD_IN_JOURNAL)
            return finish_abandoned_journal(p, k, k->record.journal);
    return result;
}

/* Deletes the pages of a snapshot that was being staged. A failure only wastes space. */
static void discard_staged_pages(struct promotion *p, const struct target_keyspace *k)
{
    const struct bytes name = bytes_of_str(k->name);
    struct journal j;

    if (journal_open(&j, p->t, k->has_leader ? name : BYTES_OF("default"), name, p->session++) ==
            MIRROR_OK &&
        j.head.state != RECORD_IN_JOURNAL)
        (void)journal_discard(&j);
    journal_close(&j);
}

/* ---- fencing ---- */

static enum mirror_result check_complete(struct promotion *p)
{
    const struct target_keyspace *k;
    struct keyspace_state state;

    for (uint64_t at = 0; (k = next_mirror(p, &at)) != NULL;) {
        bool is_partial = k->record.state == RECORD_LOADING;
        for (uint32_t i = 0; i < k->n_shards && k->record.state == RECORD_NONE; i++)
            is_partial |= mirror_cursor_is_partial(bytes_of_str(k->shards[i].cursor));
        if (p->names->n == 0 && get_saved_state(k, &state) &&
            keyspace_state_prefixes(&state).len > 0)
            return target_set_error(p->t, MIRROR_FAILED,
                                    "%s: the target is no standby, because it has only the keys "
                                    "of --prefix; nothing was promoted; name the keyspaces to "
                                    "promote them anyway",
                                    k->name);
        if (is_partial)
            return target_set_error(p->t, MIRROR_FAILED,
                                    "%s: the first snapshot is not complete, so keys are missing; "
                                    "nothing was promoted; name the other keyspaces to promote "
                                    "only those",
                                    k->name);
    }
    return MIRROR_OK;
}

static enum mirror_result send_fences(struct promotion *p)
{
    struct pipeline multi = pipeline_new(p->t);
    char name[MIRROR_RECORD_NAME_MAX];
    const struct target_keyspace *k;

    for (uint64_t at = 0; (k = next_mirror(p, &at)) != NULL;) {
        const bool is_first = multi.n_commands == 0;
        pipeline_select(p->t, &multi, target_record_name(p->t, k, name));
        if (is_first) pipeline_add(&multi, WORDS(BYTES_OF("MULTI")));
        pipeline_add(&multi, WORDS(BYTES_OF("MIRROR"), BYTES_OF("FENCE"), bytes_of_str(name)));
    }
    if (multi.n_commands > 0) pipeline_add(&multi, WORDS(BYTES_OF("EXEC")));
    const enum mirror_result result = target_send_once(p->t, &multi);
    buf_free(&multi.bytes);
    return result;
}

/* Returns whether a process has created a keyspace, or has written, since the last fence. */
static bool has_unfenced_mirror(const struct promotion *p)
{
    const struct target_keyspace *k;

    for (uint64_t at = 0; (k = next_mirror(p, &at)) != NULL;)
        if (k->record.state != RECORD_NONE && k->record.state != RECORD_PROMOTED) return true;
    return false;
}

static enum mirror_result fence_mirrors(struct promotion *p)
{
    const uint64_t end_ms = clock_ms() + COMMAND_TIMEOUT_MS;
    enum mirror_result result = reload_keyspaces(p);

    if (result == MIRROR_OK && p->checks_sizes) result = limits_admit_promotion(p->t, p->names);
    while (result == MIRROR_OK && (result = check_complete(p)) == MIRROR_OK) {
        result = send_fences(p);
        const bool is_fenced = result == MIRROR_OK;
        if (mirror_reply_is_error(&p->t->refusal, ERROR_MIRROR_JOURNAL)) {
            sleep_ms(FENCE_PAUSE_MS);
            result = wait_for_journals(p);
        } else if (is_fenced ||
                   (result == MIRROR_RETRY && clock_ms() < end_ms && target_wait_to_retry(p->t))) {
            result = reload_keyspaces(p);
        }
        if (is_fenced && !has_unfenced_mirror(p)) break;
    }
    return result;
}

/* ---- promoting ---- */

/* Returns the session of the mirror process that has planned the keyspace's record. */
static uint32_t planning_session(const struct promotion *p, const struct target_keyspace *k)
{
    const uint32_t session = stamp_session(k->record.stamp);
    struct keyspace_state state;

    if (get_saved_state(k, &state) && state.planner != 0) return state.planner;
    return session == p->finishing_session ? p->abandoning_session : session;
}

/* A cut does not rewrite the records of idle keyspaces, so this uses the session's latest cut. */
static struct keyspace_state find_latest_cut(const struct promotion *p,
                                             const struct target_keyspace *k)
{
    const uint32_t session = planning_session(p, k);
    const struct target_keyspace *other;
    struct keyspace_state state, latest = {0};

    for (uint64_t at = 0; (other = target_next(p->t, &at)) != NULL;)
        if (other->record.state == RECORD_PROMOTED && planning_session(p, other) == session &&
            get_saved_state(other, &state) && state.cut_ms > latest.cut_ms)
            latest = state;
    return latest;
}

static void print_promotion(struct promotion *p, const struct target_keyspace *k)
{
    const struct keyspace_state cut = find_latest_cut(p, k);
    const bool is_known = cut.completeness.time_ms != 0, is_multi = !k->has_leader && !k->is_paxos;
    const int64_t time_ms = is_known ? cut.completeness.time_ms : cut.cut_ms;
    char time[TIMESTAMP_TEXT_MAX], text[EXCEPTION_TEXT_SIZE];
    struct keyspace_state own;
    const char *exception = is_multi ? describe_exception_suffix(&cut.completeness, text) : "";

    if (!is_known && !k->has_leader)
        exception = " (except for writes that had not reached the mirror by then)";
    if (get_saved_state(k, &own) && keyspace_state_prefixes(&own).len > 0)
        mirror_print(k->name, "this copy has only the keys of --prefix");
    if (cut.cut_ms > time_ms) p->later_cut_ms = max_i64(p->later_cut_ms, cut.cut_ms);
    if (time_ms == 0)
        mirror_print(k->name, "promoted");
    else
        mirror_print(k->name, "promoted with the source's writes before %s%s",
                     timestamp_format(time_ms, time), exception);
}

/* An operator who repeats the lost writes must know which of them the target may have. */
static void print_later_writes(const struct promotion *p)
{
    char time[TIMESTAMP_TEXT_MAX];

    if (p->later_cut_ms != 0)
        printf("later writes up to %s are complete in MODE raft and primary, and may be missing in "
               "MODE multi and paxos\n",
               timestamp_format(p->later_cut_ms, time));
}

/* Reports the attached keys that the promotion deletes (shard/txn/attachment.h). A switchover fails
 * instead. It has checked that before, but a resharding of the target may have ended since. */
static enum mirror_result check_orphans(struct promotion *p, bool is_switchover)
{
    struct target_keyspace *k;

    for (uint64_t at = 0; (k = next_mirror(p, &at)) != NULL;) {
        const enum mirror_result result = k->is_resharding ? target_refresh(p->t, k) : MIRROR_OK;

        if (result != MIRROR_OK && is_switchover) return result;
        if (k->n_orphans == 0) continue;
        if (is_switchover)
            return target_set_error(p->t, MIRROR_FAILED,
                                    "%s: the target would delete %llu attached keys, because their "
                                    "locks are in other shards there; give the target the source's "
                                    "SHARDS, and run this command again",
                                    k->name, (unsigned long long)k->n_orphans);
        print_warning("%s: the promotion deletes %llu attached keys, because their locks are in "
                      "other shards or were not copied; the owners get no error, and must write "
                      "and attach the keys again",
                      k->name, (unsigned long long)k->n_orphans);
    }
    return MIRROR_OK;
}

/* A KEYSPACE ALTER on a connection of its own. */
struct pending_alter {
    const struct target_keyspace *keyspace;
    struct resp_client client;
    bool is_sent;
};

static void begin_alter(struct target *t, const struct target_keyspace *k,
                        struct pending_alter *out)
{
    struct cluster_link *l = &t->link;

    out->keyspace = k;
    out->is_sent = (l->is_open || link_reconnect(l)) &&
                   resp_client_send_command(
                       &l->client, COMMAND_WORDS("KEYSPACE", "ALTER", k->name, "MIRROR", "no"));
    if (!out->is_sent) link_close(l);
    out->client = l->client;
    l->is_open = false;
}

/* Waits for the reply, and repeats the command if it has failed. */
static enum mirror_result end_alter(struct target *t, struct pending_alter *a)
{
    const struct resp_value *reply;
    const bool ok = a->is_sent && resp_client_receive(&a->client, &reply) &&
                    reply->kind != VALUE_ERROR;

    if (a->is_sent) resp_client_close(&a->client);
    t->deadline_ms = clock_ms() + COMMAND_TIMEOUT_MS;
    return ok ? MIRROR_OK
              : TARGET_CALL(t, -1, "KEYSPACE", "ALTER", a->keyspace->name, "MIRROR", "no");
}

/* Each command waits for several rounds of reports, so the commands run concurrently. One keyspace
 * that is unavailable does not keep the others read-only. Returns false if any has failed. */
static bool make_writable(struct promotion *p, bool has_leader, bool prints)
{
    struct pending_alter *alters = mem_alloc(&p->t->mem, CONCURRENT_ALTERS_MAX * sizeof *alters);
    const struct target_keyspace *k;
    uint64_t at = 0;
    bool ok = true;

    for (uint32_t n = CONCURRENT_ALTERS_MAX; n == CONCURRENT_ALTERS_MAX;) {
        for (n = 0; n < CONCURRENT_ALTERS_MAX && (k = next_mirror(p, &at)) != NULL;)
            if (k->has_leader == has_leader) begin_alter(p->t, k, &alters[n++]);
        for (struct pending_alter *a = alters; a < alters + n; a++) {
            const bool is_promoted = end_alter(p->t, a) == MIRROR_OK;
            if (is_promoted && prints) print_promotion(p, a->keyspace);
            if (!is_promoted) print_problem("%s: %s", a->keyspace->name, p->t->error);
            ok &= is_promoted;
        }
    }
    mem_free(&p->t->mem, alters, CONCURRENT_ALTERS_MAX * sizeof *alters);
    return ok;
}

/* MODE multi and paxos come last, because they may wait for a replica that is down. */
static enum mirror_result make_all_writable(struct promotion *p, bool prints)
{
    const bool ok = make_writable(p, true, prints);

    return make_writable(p, false, prints) && ok
               ? MIRROR_OK
               : target_set_error(p->t, MIRROR_FAILED,
                                  "some keyspaces may still be read-only; run this command again");
}

enum mirror_result promote_keyspaces(struct target *t, const struct arg_list *names,
                                     bool is_switchover)
{
    const bool prints = !is_switchover;
    struct promotion p = {.t = t,
                          .names = names,
                          .checks_sizes = !is_switchover,
                          .session = (uint32_t)entropy_u64() | 1};
    const struct target_keyspace *k;
    enum mirror_result result = IS_MUTANT(tool_mutant, promotion_unfenced) ? reload_keyspaces(&p)
                                                                           : fence_mirrors(&p);

    if (result == MIRROR_OK && prints && next_mirror(&p, &(uint64_t){0}) == NULL)
        printf("nothing to promote: no keyspace has MIRROR yes\n");
    if (result == MIRROR_OK) result = cancel_reshardings(&p);
    if (result == MIRROR_OK) result = check_orphans(&p, is_switchover);
    if (result == MIRROR_OK) result = make_all_writable(&p, prints);
    print_later_writes(&p);
    for (uint64_t at = 0; result == MIRROR_OK && (k = next_mirror(&p, &at)) != NULL;)
        discard_staged_pages(&p, k);
    return result;
}

int standby_promote(const struct mirror_options *options)
{
    struct target t;
    enum mirror_result result = target_open(&t, &options->to);

    if (result == MIRROR_OK) result = promote_keyspaces(&t, &options->keyspaces, false);
    if (result != MIRROR_OK) print_problem("%s", t.error);
    target_close(&t);
    return result != MIRROR_OK;
}
