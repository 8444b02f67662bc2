/* SPDX-License-Identifier: Apache-2.0 */
/* Combines the progress of a site's peers. See site_completeness.h. */
#include "shard/multi/replication/site_completeness.h"

#include "meta/meta.h"
#include "replication/multi/peer_progress.h"
#include "shard/multi/site.h"

bool site_request_completeness(struct shard *s, struct instant now)
{
    return s->site->has_started && causal_request_progress(s->site->causal, now);
}

static struct bytes server_name(const struct shard *s, struct server_id id)
{
    const struct meta_server *server = s->config.meta != NULL ? meta_server(s->config.meta, id)
                                                              : NULL;

    return bytes_of_str(server != NULL ? server->name.at : COMPLETENESS_ANY_SERVER);
}

struct site_completeness site_get_completeness(const struct shard *s, struct instant now,
                                               struct wall_time wall, int64_t needed_ms)
{
    const struct causal *core = s->site->causal;
    struct site_completeness result = {.writes.time_ms = wall.ms};
    struct causal_peer_progress peer;
    uint32_t n_peers = 0, n_excepted = 0;

    if (needed_ms == 0) needed_ms = wall.ms - causal_progress_timeout_ms(core);
    for (; causal_get_peer_progress(core, n_peers, now, &peer); n_peers++) {
        if (peer.complete_ms >= needed_ms && peer.complete_ms != 0) {
            completeness_limit(&result.writes, peer.complete_ms);
            continue;
        }
        completeness_except(&result.writes, server_name(s, peer.id), peer.complete_ms);
        result.is_awaited |= peer.is_awaited && s->site->has_started;
        n_excepted++;
    }
    result.is_isolated = 2 * n_excepted > n_peers + 1;
    return result;
}
