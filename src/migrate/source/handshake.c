/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the replica's side of the replication handshake. */
#include "migrate/source/handshake.h"

#include <stdio.h>

#include "libclient/report.h"

static bool fail_handshake(struct import_source *s, bool is_permanent, const char *why)
{
    s->is_permanent = is_permanent;
    return source_fail(s, why);
}

/* Sends a command of two words and a number without waiting for a reply. */
static bool send_command(struct import_source *s, const char *name, const char *word,
                         int64_t number)
{
    char digits[24];
    const char *const args[] = {name, word, digits};

    snprintf(digits, sizeof digits, "%lld", (long long)number);
    return resp_client_send_command(&s->client, 3, args) || source_close_on_error(s);
}

/* Replaces the connection to a master with a connection to one of its replicas, which sends the
 * same stream. */
static bool move_to_replica(struct import_source *s, struct handshake *h)
{
    const struct source_info master = h->info;

    for (uint32_t i = 0; i < master.n_online_replicas; i++) {
        const struct cli_target target = {.server = master.online_replicas[i],
                                          .credentials = s->target.credentials};
        struct import_source replica;
        if (source_open(&replica, &target) && source_read_info(&replica, &h->info) &&
            h->info.is_linked && strcmp(h->info.replication_id, master.replication_id) == 0) {
            print_note("reading from the replica %s, because min-replicas-to-write of %s would "
                       "count the import",
                       replica.address, s->address);
            replica.relayed_master = s->target.server;
            source_close(s);
            *s = replica;
            return true;
        }
        source_close(&replica);
    }
    return fail_handshake(s, !h->is_reconnect,
                          "min-replicas-to-write would count the import as a replica, and no real "
                          "replica is reachable to read from; give --from a replica, or set "
                          "min-replicas-to-write to 0");
}

/* Returns whether the server's data follows from the history. */
static bool continues_history(const struct source_info *info, const struct source_history *history)
{
    if (strcmp(info->replication_id, history->id) == 0) return info->offset >= history->offset;
    /* A promoted replica may lack the last writes of its master, and still has the data that
     * counts. A server that has restarted from an old RDB file has the same ids, but has not. */
    if (strcmp(info->previous_replication_id, history->id) == 0)
        return info->previous_id_end_offset > history->offset || !info->was_never_replica;
    /* A master takes a new id whenever it frees or creates its backlog. */
    return history->master_run_id[0] != 0 && strcmp(info->run_id, history->master_run_id) == 0 &&
           !info->is_replica && info->previous_id_end_offset == 0 &&
           info->offset >= history->offset;
}

static bool check_history(struct import_source *s, const struct handshake *h)
{
    const struct source_info *info = &h->info;

    if (h->history->id[0] == 0 || continues_history(info, h->history)) return true;
    if (info->is_loading) return fail_handshake(s, false, "the server is loading its data");
    if (info->is_replica && (!info->is_linked || strcmp(info->replication_id, h->history->id) == 0))
        return fail_handshake(s, false, "this replica has not caught up with its master");
    return fail_handshake(s, true,
                          "sennit holds the data of another replication history, so this is "
                          "another server or it has been restarted; sennit's keys were kept; check "
                          "--from, or add --overwrite to delete them and start again");
}

static bool register_as_replica(struct import_source *s, const struct handshake *h)
{
    if (SOURCE_CALL(s, "REPLCONF", "listening-port", "0") == NULL ||
        SOURCE_CALL(s, "REPLCONF", "capa", "eof", "capa", "psync2") == NULL)
        return false;
    /* Valkey 9 sends RDB version 11 to a replica that reports no version, and that format
     * cannot hold the TTLs of hash fields. */
    if (h->info.has_valkey_format && SOURCE_CALL(s, "REPLCONF", "version", "9.0.0") == NULL)
        return false;
    return !h->snapshot_only || SOURCE_CALL(s, "REPLCONF", "rdb-only", "1") != NULL;
}

bool handshake_start_psync(struct import_source *s, struct handshake *h)
{
    s->never_waits = true;
    if (!source_read_info(s, &h->info)) return false;
    /* A link for only a snapshot is closed before min-replicas-to-write counts it. */
    if (h->info.counts_replicas && !h->snapshot_only && !move_to_replica(s, h)) return false;
    if (h->info.is_shutting_down) return fail_handshake(s, false, "the server is shutting down");
    if (!check_history(s, h)) return false;
    if (!register_as_replica(s, h)) {
        h->is_refused = s->is_permanent;
        return false;
    }
    if (!(h->resumes ? send_command(s, "PSYNC", h->history->id, (int64_t)h->history->offset + 1)
                     : send_command(s, "PSYNC", "?", -1)))
        return false;
    return h->snapshot_only || h->info.offset > 0 || handshake_send_ack(s, h);
}

/* Redis assumes the offset 0 for a new link. If the server's offset is 0 too, the link reports 1,
 * at which no command ends. */
bool handshake_send_ack(struct import_source *s, const struct handshake *h)
{
    return send_command(s, "REPLCONF", "ACK", h->info.offset == 0 ? 1 : 0);
}
