/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that the mirrors would accept the writes of clients after a switch.
 *
 * A write that changes nothing finds a missing quorum, and a lack of memory or disk space. It
 * cannot find the two rules from which a mirror is exempt: the size limit and the option ACK.
 * The promotion itself needs the leader of the meta shard, and no running resharding. */
#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"
#include "libclient/output/units.h"
#include "libclient/report.h"
#include "migrate/apply/apply_state.h"

enum { META_POLL_MS = 100 };

/* Sends a write that adds nothing to each shard of the keyspace. */
static bool probe_shards(struct applier *a, const char *keyspace)
{
    struct owned_reply shards;
    bool ok = APPLY_CALL(a, 0, "MIRROR", "STATUS", keyspace) != NULL;

    if (!ok) return false;
    resp_client_take_reply(&a->target.link.client, &shards);
    const struct resp_value *row = shards.reply + 1;
    for (uint32_t i = 0; ok && i < shards.reply->n; i++, row += row->span) {
        const struct bytes write[] = {BYTES_OF("SETRANGE"), row_get_text(row, "name"),
                                      BYTES_OF("0"), BYTES_OF("")};
        ok = apply_call(a, (unsigned)row_get_count(row, "database"), write, 4) != NULL;
    }
    owned_reply_free(&shards);
    return ok;
}

/* Checks that each shard reaches as many followers as the option ACK requires. */
static bool check_followers(struct applier *a, const char *keyspace)
{
    const struct resp_value *rows = APPLY_CALL(a, 0, "SHARD", "LIST", keyspace);

    if (rows == NULL) return false;
    const struct resp_value *row = rows + 1, *end = rows + rows->span;
    while (row < end) {
        const int64_t shard = row_get_integer(row, "shard");
        const struct bytes ack = row_get_text(row, "ack");
        int64_t n_followers = 0, n_unreachable = 0, needed;
        for (; row < end && row_get_integer(row, "shard") == shard; row += row->span) {
            n_followers += bytes_equal(row_get_text(row, "role"), BYTES_OF("follower"));
            n_unreachable += bytes_equal(row_get_text(row, "role"), BYTES_OF("unknown"));
        }
        if (n_unreachable > 0 && (bytes_equal(ack, BYTES_OF("all")) ||
                                  (parse_i64(ack, &needed) && n_followers < needed))) {
            (void)apply_fail(a, "shard %" PRId64 " reaches too few replicas for ACK %.*s", shard,
                             (int)ack.len, (const char *)ack.at);
            return false;
        }
    }
    return true;
}

/* apply_await_multi_replicas() checks the shards of MODE multi. */
static bool check_shards(struct applier *a, const char *keyspace)
{
    const struct resp_value *info = APPLY_CALL(a, 0, "KEYSPACE", "INFO", keyspace);

    if (info == NULL) return false;
    return bytes_equal(row_get_text(info, "mode"), BYTES_OF("multi")) ||
           (probe_shards(a, keyspace) && check_followers(a, keyspace));
}

/* Checks the keyspace's size against its limit. Keyspaces without MAXMEMORY share one limit, so
 * their sizes are added up in a->shared_usage. A policy for all keys always frees enough space. */
static bool check_size_limit(struct applier *a, const char *keyspace)
{
    const struct resp_value *info = APPLY_CALL(a, 0, "KEYSPACE", "INFO", keyspace);
    char size_text[UNIT_TEXT_MAX], limit_text[UNIT_TEXT_MAX];

    if (info == NULL) return false;
    const struct bytes policy = row_get_text(info, "evict");
    const bool can_evict_all = policy.len > 0 && !bytes_equal(policy, BYTES_OF("none")) &&
                               !glob_match(BYTES_OF("volatile*"), policy);
    const uint64_t limit = row_get_count(info, "data_limit");
    struct size_usage own = {0};
    struct size_usage *usage = row_get_count(info, "maxmemory") > 0 ? &own : &a->shared_usage;

    if (limit == 0) return true;
    usage->bytes += row_get_count(info, "data_size");
    if (!can_evict_all) usage->kept_bytes += row_get_count(info, "data_size");
    format_human_size(usage->bytes, size_text);
    format_human_size(limit, limit_text);
    if (usage->kept_bytes > limit) {
        (void)apply_fail(a, "%s of data exceed the limit of %s; raise %s", size_text, limit_text,
                         usage == &own ? "MAXMEMORY with `sennit keyspace alter`"
                                       : "--memory, or set MAXMEMORY with `sennit keyspace alter`");
        return false;
    }
    if (usage->bytes > limit)
        print_warning("keyspace '%s' will evict keys after the switch: %s of data exceed the "
                      "limit of %s",
                      keyspace, size_text, limit_text);
    return true;
}

static bool check_not_resharding(struct applier *a, const char *keyspace)
{
    const struct resp_value *info = APPLY_CALL(a, 0, "KEYSPACE", "INFO", keyspace);

    if (info == NULL) return false;
    if (row_get_text(info, "reshard_phase").len == 0) return true;
    (void)apply_fail(a, "it is being resharded; wait for the end, or send KEYSPACE CANCEL");
    return false;
}

static bool check_meta_leader(struct applier *a)
{
    const uint64_t deadline_ms = clock_ms() + a->patience_ms;
    const struct resp_value *rows;

    for (; (rows = APPLY_CALL(a, 0, "SHARD", "LIST")) != NULL; sleep_ms(META_POLL_MS)) {
        for (const struct resp_value *row = rows + 1; row < rows + rows->span; row += row->span)
            if (bytes_equal(row_get_text(row, "keyspace"), BYTES_OF("(meta)")) &&
                shard_row_is_authoritative(row))
                return true;
        if (clock_ms() < deadline_ms) continue;
        (void)apply_fail(a, "the cluster metadata has no leader; see `sennit status`");
        break;
    }
    return false;
}

static bool check_keyspace(struct applier *a, const char *name, bool is_mirror, bool *unused)
{
    (void)unused;
    if (check_not_resharding(a, name) &&
        (!is_mirror || (check_shards(a, name) && check_size_limit(a, name))))
        return true;
    (void)apply_fail(a, "keyspace '%s' could not accept writes: %s", name, a->error);
    return false;
}

enum apply_result apply_check_ready(struct applier *a)
{
    a->shared_usage = (struct size_usage){0};
    if (!check_meta_leader(a) || apply_await_multi_replicas(a) != APPLY_OK) return APPLY_FAILED;
    return apply_visit_targets(a, check_keyspace, NULL);
}
