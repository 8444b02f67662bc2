/* SPDX-License-Identifier: Apache-2.0 */
/* Handles a member that lost its disk and was restarted without --join.
 *
 * Such a server creates a new cluster. The members of its old cluster still connect to it
 * by name, notice the different cluster id, and send their join address. The server is
 * then "claimed". If it has not served any key yet, its new cluster can safely be
 * discarded:
 *
 *    1  The server saves its identity as IDENTITY_CLAIMED with the join address, and
 *       restarts.
 *    2  The server removes the log files and all stored data, and saves IDENTITY_MUST_REJOIN.
 *    3  The server asks to join at that address, as if --join had been given.
 *
 * If the process stops between these steps, the next start continues. If the server has
 * already served keys, or gets no address (version 0.1.0 sends none), it refuses to serve
 * until an operator decides which data to keep.
 *
 * A claim may arrive too late. A server with --members-file does not depend on a claim,
 * because that file makes it join instead of creating a cluster. */
#include <stdio.h>

#include "base/file_error.h"
#include "base/text.h"
#include "meta/record.h"
#include "server/lifecycle.h"
#include "server/server.h"

/* How long to wait for a join address after a server of another cluster has addressed
 * this server as a member. Matches HANDSHAKE_TIMEOUT_MS in peer/connection.c. */
enum { JOIN_ADDRESS_WAIT_MS = 5000 };

void server_format_member_addresses(const struct server *s, char *out, size_t out_bytes)
{
    size_t len = 0;

    out[0] = 0;
    for (uint32_t i = 0, n = 0; i < s->meta.n_servers && n < SERVER_JOIN_MAX; i++) {
        const struct meta_server *server = s->meta.servers[i];
        const struct bytes address = meta_text_bytes(&server->peer_address);
        /* Skip this server, and any member with the same address, such as one that this server
         * replaces. */
        if (server->id.v == s->identity.server.v || address.len == 0 ||
            bytes_equal(address, s->config.advertise_peer))
            continue;
        if (len + 1 + address.len >= out_bytes) return;
        len += (size_t)snprintf(out + len, out_bytes - len, "%s%s", n++ > 0 ? "," : "",
                                server->peer_address.at);
    }
}

void lost_disk_delay_serving(struct server *s)
{
    if (s->serve_keys_at.ns <= s->now.ns || s->meta.n_servers > 1) return;
    s->serve_keys_at.ns = s->now.ns + 2 * JOIN_ADDRESS_WAIT_MS * NS_PER_MS;
}

void lost_disk_on_claim(struct server *s, const char *claimant, struct bytes join_address)
{
    const bool has_served_keys = s->serve_keys_at.ns <= s->now.ns || s->meta.n_servers > 1;

    if (s->identity.state == IDENTITY_CLAIMED) return;
    if (!has_served_keys && join_address.len < sizeof s->identity.rejoin_address)
        copy_to_str(s->identity.rejoin_address, sizeof s->identity.rejoin_address, join_address);
    if (s->identity.rejoin_address[0] == 0)
        server_log(s, LOG_ERROR,
                   "wrong data directory: a server of another cluster, at %s, expects "
                   "this server to be its member '%s', but this data directory does not "
                   "belong to that member",
                   claimant, s->identity.name);
    s->identity.state = IDENTITY_CLAIMED;
    /* End the delay before serving keys. No key is served anyway while the identity is in state
     * IDENTITY_CLAIMED. */
    s->serve_keys_at = s->now;
    identity_save(s);
}

void lost_disk_exit_or_restart(struct server *s)
{
    if (s->identity.rejoin_address[0] != 0) {
        server_exit(s, SERVER_RESTART_CODE,
                    "restarting to join the cluster at %s: that cluster has this server "
                    "as member '%s', but the member's data is not here. This data "
                    "directory holds no keys yet and will be cleared",
                    s->identity.rejoin_address, s->identity.name);
        return;
    }
    server_exit(s, 1,
                "this data directory does not belong to member '%s' of the cluster that "
                "expects that member at this address. Start the server with the member's "
                "own data directory. If that data is lost, remove this directory and "
                "start with --join OTHER, where OTHER is the peer address of another "
                "member; the log then shows the command that admits this server. To keep "
                "the data in this directory instead, run sennit recover",
                s->identity.name);
}

/* ---- the next start ---- */

/* Discards the cluster that this server created by mistake. Saves the identity in state
 * IDENTITY_MUST_REJOIN, without a cluster id or server id. The same storage job deletes
 * everything else in the storage engine. Startup continues in startup_on_identity_saved(). */
static void discard_new_cluster(struct server *s)
{
    s->identity.state = IDENTITY_MUST_REJOIN;
    s->identity.cluster.v = 0;
    s->identity.server.v = 0;
    identity_save(s);
}

bool lost_disk_begin_wipe(struct server *s)
{
    if (s->identity.state != IDENTITY_MUST_REJOIN &&
        (s->identity.state != IDENTITY_CLAIMED || s->identity.rejoin_address[0] == 0))
        return false;
    for (uint32_t i = 0; i < s->config.n_wal_files; i++)
        server_add_action(s, SERVER_WAL)->wal_op = (struct wal_op){
            .kind = WAL_OP_REMOVE, .id = i + 1, .file = s->config.wal_files[i].file};
    s->lifecycle->n_wal_files_to_remove = s->config.n_wal_files;
    s->config.n_wal_files = 0;
    if (s->lifecycle->n_wal_files_to_remove == 0) discard_new_cluster(s);
    return true;
}

void lost_disk_on_file_removed(struct server *s, int error)
{
    if (error != 0)
        server_exit(s, 1,
                    "cannot remove a file in wal/: %s; %s, then start again, or remove "
                    "the data directory",
                    file_error_text(error), file_error_remedy(error));
    else if (--s->lifecycle->n_wal_files_to_remove == 0)
        discard_new_cluster(s);
}

void lost_disk_use_rejoin_address(struct server *s)
{
    if (s->config.join.len == 0) s->config.join = bytes_of_str(s->identity.rejoin_address);
    server_log(s, LOG_INFO, "asking to rejoin the cluster at %.*s", BYTES_ARGS(s->config.join));
}
