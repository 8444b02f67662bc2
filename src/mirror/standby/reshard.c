/* SPDX-License-Identifier: Apache-2.0 */
/* Gives the target the source's number of shards. Effects are routed by key, so the mirror keeps
 * following meanwhile. See session.h. */
#include <stdio.h>

#include "libclient/report.h"
#include "mirror/standby/session.h"

enum { CHECK_MS = 500, RETRY_MS = 30000 };

/* Returns whether the KEYSPACE ALTER has ended, and if so closes its connection. */
static bool has_command_ended(struct session *s)
{
    const struct resp_value *reply = NULL;

    if (!s->resharder.is_open) return true;
    if (resp_client_try_receive(&s->resharder.client, &reply) && reply == NULL) return false;
    if (reply != NULL && reply->kind == VALUE_ERROR && !is_transient_error(reply)) {
        print_warning("the target keeps its number of shards for now: %.*s",
                      BYTES_ARGS(reply->text));
        s->reshard_due_ms = clock_ms() + RETRY_MS;
    }
    link_close(&s->resharder);
    return s->reshard_due_ms <= clock_ms() + CHECK_MS;
}

static void start_resharding(struct session *s, const struct followed_keyspace *k)
{
    struct cluster_link *l = &s->resharder;
    char number[16];

    snprintf(number, sizeof number, "%u", k->wanted_shards);
    *l = s->target.link;
    l->is_open = false;
    l->client = (struct resp_client){0};
    if (link_reconnect(l) &&
        resp_client_send_command(&l->client,
                                 COMMAND_WORDS("KEYSPACE", "ALTER", k->name, "SHARDS", number)))
        resp_client_set_blocking(&l->client, false);
    else
        link_close(l);
}

enum mirror_result session_follow_shards(struct session *s)
{
    struct followed_keyspace *k;
    struct target_keyspace *copy;

    if (clock_ms() < s->reshard_due_ms || s->is_staging) return MIRROR_OK;
    s->reshard_due_ms = clock_ms() + CHECK_MS;
    if (!has_command_ended(s)) return MIRROR_OK;
    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;) {
        if (k->wanted_shards == 0) continue;
        const enum mirror_result result = target_get_fresh(&s->target, bytes_of_str(k->name),
                                                           &copy);

        /* A cluster runs one resharding at a time. */
        if (result != MIRROR_OK || copy->is_resharding || !copy->is_mirror) return result;
        if (copy->n_shards != k->wanted_shards) {
            start_resharding(s, k);
            break;
        }
        mirror_print(k->name, "resharded the target to SHARDS %u", k->wanted_shards);
        if (!k->is_copying) mirror_print(k->name, "following the source");
        k->wanted_shards = 0;
        k->is_dirty = true;
    }
    return MIRROR_OK;
}
