/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that the mirrors would accept the writes of clients after a switch.
 *
 * A write that changes nothing finds a missing quorum, and a lack of memory or disk space. It
 * cannot find the two rules from which a mirror is exempt: the size limit and the option ACK.
 * The promotion itself needs the leader of the meta shard, and no running resharding. */
#include <inttypes.h>

#include "base/text.h"
#include "libclient/tool_admission.h"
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
            n_followers += row_text_equals(row, "role", "follower");
            n_unreachable += row_text_equals(row, "role", "unknown");
        }
        if (n_unreachable > 0 &&
            (bytes_equal_str(ack, "all") || (parse_i64(ack, &needed) && n_followers < needed))) {
            (void)apply_fail(a, "shard %" PRId64 " reaches too few replicas for ACK %.*s", shard,
                             BYTES_ARGS(ack));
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
    return row_text_equals(info, "mode", "multi") ||
           (probe_shards(a, keyspace) && check_followers(a, keyspace));
}

/* Checks the keyspace's size against its limit. Keyspaces without MAXMEMORY share one limit, so
 * their sizes are added up in a->shared_bytes. */
static bool check_size_limit(struct applier *a, const char *keyspace, uint64_t *shared_bytes)
{
    const struct resp_value *info = APPLY_CALL(a, 0, "KEYSPACE", "INFO", keyspace);
    struct buf options = buf_new(&a->mem);

    if (info == NULL) return false;
    if (!policy_from_keyspace_info(info, &options)) options.len = 0;
    buf_put_u8(&options, 0);
    const struct policy to = policy_from_text(&a->mem, (const char *)options.at);
    uint64_t bytes = row_get_count(info, "data_size");
    if (policy_shares_server_limit(&to)) bytes = *shared_bytes += bytes;
    const struct move move = {.kind = MOVE_IMPORT,
                              .keyspace = keyspace,
                              .to = &to,
                              .size = {.accuracy = SIZE_MEASURED,
                                       .limit_bytes = row_get_count(info, "data_limit"),
                                       .needed_bytes = bytes}};
    struct admission result = admission_new(&a->mem);
    const bool fits = admission_check(&move, &result);

    if (!fits) (void)apply_fail(a, "%.*s", BYTES_ARGS(result.refusal));
    admission_free(&result);
    buf_free(&options);
    return fits;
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
        FOR_ELEMENTS (row, rows)
            if (row_text_equals(row, "keyspace", "(meta)") && shard_row_is_authoritative(row))
                return true;
        if (clock_ms() < deadline_ms) continue;
        (void)apply_fail(a, "the cluster metadata has no leader; see `sennit status`");
        break;
    }
    return false;
}

static bool check_keyspace(struct applier *a, struct visited_target t)
{
    if (check_not_resharding(a, t.name) &&
        (!t.is_mirror || (check_shards(a, t.name) && check_size_limit(a, t.name, t.context))))
        return true;
    (void)apply_fail(a, "keyspace '%s' could not accept writes: %s", t.name, a->error);
    return false;
}

enum apply_result apply_check_ready(struct applier *a)
{
    uint64_t shared_bytes = 0; /* The size of the targets that have EVICT but no MAXMEMORY. */

    if (!check_meta_leader(a) || apply_await_multi_replicas(a) != APPLY_OK) return APPLY_FAILED;
    return apply_visit_targets(a, check_keyspace, &shared_bytes);
}
