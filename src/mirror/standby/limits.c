/* SPDX-License-Identifier: Apache-2.0 */
/* Describes a standby's keyspaces for the admission check. See limits.h. */
#include "mirror/standby/limits.h"

#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "libclient/tool_admission.h"
#include "meta/meta.h"
#include "meta/region_option.h"
#include "mirror/feed/streams.h"
#include "mirror/target/options.h"

enum { FULL_CACHE_MARGIN_DIVISOR = 20 }; /* A full cache may exceed its limit by 5 %. */

static struct policy target_policy(struct target *t, const struct target_keyspace *k)
{
    return policy_from_text(&t->mem, (const char *)k->policy.at);
}

/* Prints the warnings of a move. Returns MIRROR_FAILED, with the error text, after a refusal. */
static enum mirror_result admit_move(struct target *t, struct move move)
{
    struct admission a = admission_new(&t->mem);
    const struct move_size *z = &move.size;

    move.kind = MOVE_MIRROR;
    if (move.from->evict != EVICT_NONE && z->live_bytes == 0 &&
        z->needed_bytes <= z->limit_bytes + z->limit_bytes / FULL_CACHE_MARGIN_DIVISOR)
        move.size.limit_bytes = 0;
    const bool is_admitted = admission_check(&move, &a);
    tool_print_admission_warnings(&a);
    if (!is_admitted) (void)target_set_error(t, MIRROR_FAILED, "%.*s", BYTES_ARGS(a.refusal));
    admission_free(&a);
    return is_admitted ? MIRROR_OK : MIRROR_FAILED;
}

/* ---- before a copy ---- */

/* Gives `to` the regions of all servers of the target, if each server has one. A user who may not
 * run SERVER LIST must set REGIONS on the target instead. */
static enum mirror_result use_regions_of_servers(struct target *t, struct policy *to)
{
    const enum mirror_result result = TARGET_CALL(t, -1, "SERVER", "LIST");

    for (uint32_t i = 0; result == MIRROR_OK && i < t->reply->n; i++) {
        const struct bytes region = row_get_text(value_array_at(t->reply, i), "region");
        if (regions_find_row(to, region) < to->n_regions) continue;
        if (region.len == 0 || to->n_regions == POLICY_REGIONS_MAX) {
            to->n_regions = 0;
            break;
        }
        copy_to_str(to->regions[to->n_regions++].name, sizeof to->regions[0].name, region);
    }
    return result == MIRROR_FAILED ? MIRROR_OK : result;
}

/* Returns the size of the source's keyspace, which is 0 without MAXMEMORY and EVICT. The size of a
 * partial copy is unknown, and also counts as 0. */
static uint64_t fetch_source_bytes(struct session *s, const char *name)
{
    if (standby_is_partial(s->standby)) return 0;
    const struct resp_value *info = feed_reader_query(&s->feed.reader,
                                                      COMMAND_WORDS("KEYSPACE", "INFO", name));

    return info != NULL ? row_get_count(info, "data_size") : 0;
}

enum mirror_result limits_admit_keyspace(struct session *s, struct bytes name, const char *policy,
                                         enum keyspace_event event)
{
    struct target *t = &s->target;
    const struct policy from = policy_from_text(&t->mem, policy);
    const bool checks_regions = from.n_regions > 0 && !s->standby->options->ignores_regions;
    struct target_keyspace *k;

    if (!checks_regions && event != KEYSPACE_STARTS) return MIRROR_OK;
    enum mirror_result result = target_get(t, name, &k);
    if (result != MIRROR_OK) return session_fail(s, NULL, result, "%s", t->error);
    struct policy to = k->exists ? target_policy(t, k) : policy_default(from.mode);
    struct move move = {.keyspace = k->name,
                        .from = &from,
                        .to = &to,
                        .is_running = event != KEYSPACE_CREATED && k->is_mirror &&
                                      (k->has_keys || k->record.state != RECORD_NONE),
                        .ignores_regions = !checks_regions};

    /* Only a keyspace that the operator has created with MIRROR yes keeps its own limit. */
    if (event == KEYSPACE_STARTS && k->is_mirror && k->limit_bytes > 0 && !move.is_running)
        move.size = (struct move_size){SIZE_ESTIMATED, k->limit_bytes,
                                       .needed_bytes = fetch_source_bytes(s, k->name)};
    if (checks_regions && to.n_regions == 0) result = use_regions_of_servers(t, &to);
    if (result == MIRROR_OK) result = admit_move(t, move);
    if (result == MIRROR_OK) return result;
    return session_fail(s, result == MIRROR_FAILED ? k->name : NULL, result, "%s", t->error);
}

/* ---- the disks ---- */

struct target_disk {
    char server[META_NAME_MAX + 1];
    uint64_t needed_bytes, free_bytes;
};

/* Returns the disk space of one replica of each shard of the source's keyspace, or 0 if unknown. */
static uint64_t fetch_source_disk_bytes(struct session *s, const char *name)
{
    const struct resp_value *rows = feed_reader_query(
        &s->feed.reader, COMMAND_WORDS("KEYSPACE", "INFO", name, "DISK"));
    uint64_t bytes = 0, n_hash_slots = 0;

    for (uint32_t i = 0; rows != NULL && i < rows->n; i++) {
        bytes += row_get_count(value_array_at(rows, i), "used_bytes");
        n_hash_slots += row_get_count(value_array_at(rows, i), "hash_slots");
    }
    return n_hash_slots == 0 ? 0 : (uint64_t)((double)bytes * SLOTS / (double)n_hash_slots);
}

static struct target_disk *find_or_add_disk(struct buf *disks, struct bytes server)
{
    struct target_disk *d = (void *)disks->at;

    for (size_t i = 0; i < disks->len / sizeof *d; i++)
        if (bytes_equal_str(server, d[i].server)) return &d[i];
    d = memset(buf_extend(disks, sizeof *d), 0, sizeof *d);
    copy_to_str(d->server, sizeof d->server, server);
    return d;
}

enum mirror_result limits_add_to_disks(struct session *s, const struct target_keyspace *k,
                                       const char *policy, struct buf *disks)
{
    struct target *t = &s->target;
    const uint64_t source_bytes = standby_is_partial(s->standby)
                                      ? 0
                                      : fetch_source_disk_bytes(s, k->name);

    if (source_bytes == 0) return MIRROR_OK;
    const enum mirror_result result = TARGET_CALL(t, -1, "KEYSPACE", "INFO",
                                                  k->exists ? k->name : "default", "DISK");
    for (uint32_t i = 0; result == MIRROR_OK && i < t->reply->n; i++) {
        const struct resp_value *row = value_array_at(t->reply, i);
        struct target_disk *d = find_or_add_disk(disks, row_get_text(row, "name"));
        /* The replicas of a new keyspace will be spread over all servers. */
        const uint64_t n_hash_slots =
            k->exists ? row_get_count(row, "hash_slots")
                      : min_u64(SLOTS, (uint64_t)SLOTS * options_replicas(policy) / t->reply->n);
        const uint64_t needed_bytes = admission_disk_bytes(source_bytes, (uint32_t)n_hash_slots);
        const uint64_t copied_bytes =
            k->exists ? admission_disk_bytes(row_get_count(row, "used_bytes"), SLOTS) : 0;

        d->needed_bytes += needed_bytes - min_u64(needed_bytes, copied_bytes);
        d->free_bytes = row_get_count(row, "free_bytes");
    }
    return result == MIRROR_FAILED ? MIRROR_OK : result;
}

enum mirror_result limits_admit_disks(struct session *s, const struct buf *disks)
{
    const struct target_disk *d = (const void *)disks->at;
    const struct policy any = policy_default(MODE_RAFT);

    for (size_t i = 0; i < disks->len / sizeof *d; i++) {
        const struct move move = {
            .from = &any, .to = &any, .disk = {d[i].server, d[i].needed_bytes, d[i].free_bytes}};
        if (admit_move(&s->target, move) != MIRROR_OK)
            return session_fail(s, NULL, MIRROR_FAILED, "target: %s", s->target.error);
    }
    return MIRROR_OK;
}

/* ---- the measured sizes ---- */

static bool is_promoted_with(const struct target_keyspace *k, const struct arg_list *names)
{
    return k->is_mirror && (names->n == 0 || arg_list_contains(names, k->name));
}

/* Returns the sizes of the keyspaces that will share the limit which follows from `memory`. */
static struct move_size measure_shared_limit(struct target *t, const struct arg_list *names)
{
    struct move_size z = {.accuracy = SIZE_MEASURED};
    const struct target_keyspace *k;

    for (uint64_t at = 0; (k = target_next(t, &at)) != NULL;) {
        const struct policy p = target_policy(t, k);
        if (!policy_shares_server_limit(&p)) continue;
        if (!k->is_mirror) z.live_bytes += k->data_bytes;
        if (!is_promoted_with(k, names)) continue;
        /* A mirror reports the whole limit. */
        z.limit_bytes = max_u64(z.limit_bytes, k->limit_bytes);
        z.needed_bytes += k->data_bytes;
    }
    return z;
}

/* Returns the options that the source's keyspace had at the last cut, or else the target's. */
static struct policy last_source_policy(struct target *t, const struct target_keyspace *k)
{
    struct keyspace_state state;

    if (!get_saved_state(k, &state)) return target_policy(t, k);
    char *text = feed_copy_text(state.policy);
    const struct policy p = policy_from_text(&t->mem, text);
    free(text);
    return p;
}

static enum mirror_result check_sizes(struct target *t, const struct arg_list *names,
                                      bool is_running)
{
    const struct move_size shared = measure_shared_limit(t, names);
    enum mirror_result result = MIRROR_OK;
    const struct target_keyspace *k;

    for (uint64_t at = 0; result == MIRROR_OK && (k = target_next(t, &at)) != NULL;) {
        if (!is_promoted_with(k, names) || k->data_bytes == 0) continue;
        const struct policy from = last_source_policy(t, k), to = target_policy(t, k);
        const struct move_size own = {SIZE_MEASURED, k->limit_bytes, .needed_bytes = k->data_bytes};
        result = admit_move(t,
                            (struct move){.keyspace = k->name,
                                          .from = &from,
                                          .to = &to,
                                          .is_running = is_running,
                                          .ignores_regions = true,
                                          .size = policy_shares_server_limit(&to) ? shared : own});
    }
    return result;
}

void limits_warn_about_sizes(struct session *s)
{
    struct target_keyspace *k;

    for (uint64_t at = 0; (k = target_next(&s->target, &at)) != NULL;) {
        const struct policy p = target_policy(&s->target, k);
        k->fetched_ms = 0; /* The cached size may be from before the snapshot. */
        if (policy_has_memory_options(&p) && target_refresh_options(&s->target, k) != MIRROR_OK)
            return;
    }
    (void)check_sizes(&s->target, &s->standby->options->keyspaces, true);
}

enum mirror_result limits_admit_promotion(struct target *t, const struct arg_list *names)
{
    const bool shares_limit = measure_shared_limit(t, names).limit_bytes > 0;
    enum mirror_result result = shares_limit ? target_get_all(t) : MIRROR_OK;

    if (result != MIRROR_OK) return result;
    result = check_sizes(t, names, false);
    return result == MIRROR_OK ? result
                               : target_set_error(t, result, "%s; nothing was promoted", t->error);
}
