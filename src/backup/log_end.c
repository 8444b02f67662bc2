/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the last index in the log of a shard's leader. log_end.h explains the method. */
#include "backup/log_end.h"

#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/hex.h"
#include "base/text.h"
#include "host/os/memory.h"

enum { KEY_TEXT_MAX = CONFIG_NAME_MAX + 16, TOKEN_FORMAT = 1 };

/* Writes a key that starts with `prefix` and belongs to the shard of SHARD LIST row
 * `row`. Tries the hash tags {0}, {1}, and so on. The numbers below 110,000 cover all
 * hash slots. */
static void make_key_in_shard(const struct resp_value *row, const char *prefix,
                              char key[KEY_TEXT_MAX])
{
    struct manifest_shard shard = {0};

    if (!manifest_parse_slot_range(row_get_text(row, "slots"), &shard)) shard.slot_last = 0;
    for (unsigned tag = 0; tag < 110000; tag++) {
        snprintf(key, KEY_TEXT_MAX, "%s{%u}", prefix, tag);
        const uint16_t slot = key_slot(bytes_of_str(key));
        if (slot >= shard.slot_first && slot <= shard.slot_last) return;
    }
}

/* Reads the log index of `shard` from a session token. Returns false if the token has no position
 * for that shard. client/session_token.c defines the format. */
static bool decode_session_token(struct bytes token, int64_t shard, int64_t *index)
{
    struct cursor in = cursor_of(token);
    uint64_t cluster, n, group, position, term;
    uint8_t format, is_settled;

    if (!get_u8(&in, &format) || format != TOKEN_FORMAT || !get_u64(&in, &cluster) ||
        !get_varint(&in, &n))
        return false;
    while (n-- > 0 && get_varint(&in, &group) && get_varint(&in, &position) &&
           get_varint(&in, &term) && get_u8(&in, &is_settled)) {
        if (group != (uint64_t)shard) continue;
        *index = (int64_t)position;
        return true;
    }
    return false;
}

static bool query_session_index(struct cluster_link *link, int64_t shard, int64_t *index)
{
    const struct resp_value *reply = link_call_checked(link, COMMAND_WORDS("SESSION", "TOKEN"));
    if (reply == NULL) return false;

    struct mem mem = memory_new_allocator(0);
    struct buf token = buf_new(&mem);
    const bool found = hex_decode(value_text(reply), &token) &&
                       decode_session_token(buf_bytes(&token), shard, index);
    buf_free(&token);
    return found || link_fail(link, "SESSION TOKEN has no position for the shard");
}

/* Sets *database to the number of a keyspace's database, or to -1 if the keyspace has no
 * database number. Returns false if the query fails. */
static bool query_database_number(struct cluster_link *link, const char *keyspace,
                                  int64_t *database)
{
    const struct resp_value *info = link_call_checked(link,
                                                      COMMAND_WORDS("KEYSPACE", "INFO", keyspace));

    *database = row_get_integer(info, "database");
    return info != NULL;
}

bool query_leader_last_index(struct cluster_link *link, const struct resp_value *row,
                             int64_t *index)
{
    char name[CONFIG_NAME_MAX + 1], prefix[CONFIG_NAME_MAX + 2] = "", key[KEY_TEXT_MAX];
    int64_t database;

    copy_to_str(name, sizeof name, row_get_text(row, "keyspace"));
    if (!query_database_number(link, name, &database)) return false;
    if (database < 0 && strcmp(name, "default") != 0) {
        /* A keyspace without a database number is selected by its key prefix, within the
         * database of keyspace `default`. */
        snprintf(prefix, sizeof prefix, "%s:", name);
        if (!query_database_number(link, "default", &database)) return false;
    }
    make_key_in_shard(row, prefix, key);

    /* Use a new connection, so that the session token has a position for only this
     * shard. */
    link->database = database < 0 ? 0 : (unsigned)database;
    const bool connected = link_connect_by_index(link, link->current);
    link->database = 0;
    return connected && link_call_checked(link, COMMAND_WORDS("WATCH", key)) != NULL &&
           query_session_index(link, row_get_integer(row, "shard"), index);
}
