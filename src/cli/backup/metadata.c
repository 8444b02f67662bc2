/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the DUMP and RESTORE subcommands of FUNCTION and ACL, and retries temporary
 * errors. */
#include "cli/backup/metadata.h"

#include <stdio.h>

#include "resp/reply.h"

enum {
    /* Size of a FUNCTION DUMP reply without libraries, which has only a 2-byte version
     * and an 8-byte checksum. */
    EMPTY_DUMP_BYTES = 2 + 8,
    TRY_FOR_MS = 20000,
    PAUSE_MS = 200,
};

/* Sends a command with binary-safe arguments. Returns the reply, or NULL if the
 * connection is lost. */
static const struct value *call(struct link *l, struct mem *mem, const struct bytes *words,
                                uint32_t n)
{
    struct buf request = buf_new(mem);
    struct reply out = {&request, 2};
    const struct value *reply = NULL;

    if (!l->open && !link_reconnect(l)) return NULL;
    reply_array(&out, n);
    for (uint32_t i = 0; i < n; i++)
        reply_bulk(&out, words[i]);
    if (!client_send(&l->client, buf_bytes(&request)) || !client_receive(&l->client, &reply)) {
        snprintf(l->error, sizeof l->error, "%s", l->client.error);
        link_close(l);
        reply = NULL;
    } else if (reply->kind == VALUE_ERROR) {
        snprintf(l->error, sizeof l->error, "%.*s", (int)reply->text.len,
                 (const char *)reply->text.at);
    }
    buf_free(&request);
    return reply;
}

static bool is_due_again(const struct value *reply, uint64_t began_ms)
{
    if ((reply != NULL && !is_transient_error(reply)) || clock_ms() - began_ms > TRY_FOR_MS)
        return false;
    sleep_ms(PAUSE_MS);
    return true;
}

/* Like call(), but retries after temporary errors. The command must be idempotent. */
static const struct value *call_with_retries(struct link *l, struct mem *mem,
                                             const struct bytes *words, uint32_t n)
{
    const uint64_t began_ms = clock_ms();
    const struct value *reply;

    do {
        reply = call(l, mem, words, n);
    } while (is_due_again(reply, began_ms));
    return reply;
}

bool libraries_dump(struct link *l, struct buf *dump)
{
    const struct bytes words[] = {BYTES_OF("FUNCTION"), BYTES_OF("DUMP")};
    const struct value *reply = call_with_retries(l, dump->mem, words, 2);

    if (reply == NULL) return false;
    if (reply->kind != VALUE_BULK) return is_code(reply, "ERR unknown");
    if (reply->text.len > EMPTY_DUMP_BYTES) buf_put(dump, reply->text.at, reply->text.len);
    return true;
}

/* Each attempt first compares the cluster's libraries with the dump, because an earlier
 * attempt with an unknown result may have succeeded. */
bool libraries_restore(struct link *l, const struct buf *dump, bool replace)
{
    const struct bytes words[] = {BYTES_OF("FUNCTION"), BYTES_OF("RESTORE"), buf_bytes(dump),
                                  bytes_of_str(replace ? "REPLACE" : "APPEND")};
    const uint64_t began_ms = clock_ms();
    const struct value *reply;

    do {
        struct buf there = buf_new(dump->mem);
        const bool told = libraries_dump(l, &there);
        const bool same = bytes_equal(buf_bytes(&there), buf_bytes(dump));
        buf_free(&there);
        if (!told || same) return told;
        reply = call(l, dump->mem, words, 4);
    } while (is_due_again(reply, began_ms));
    return reply != NULL && reply->kind != VALUE_ERROR;
}

bool user_list_dump(struct link *l, struct buf *dump, bool *is_denied)
{
    const struct bytes words[] = {BYTES_OF("ACL"), BYTES_OF("DUMP")};
    const struct value *reply = call_with_retries(l, dump->mem, words, 2);

    if (reply == NULL) return false;
    *is_denied = is_code(reply, "NOPERM");
    if (reply->kind != VALUE_BULK) return *is_denied || is_code(reply, "ERR unknown");
    buf_put(dump, reply->text.at, reply->text.len);
    return true;
}

bool user_list_restore(struct link *l, const struct buf *dump, bool replace)
{
    const struct bytes words[] = {BYTES_OF("ACL"), BYTES_OF("RESTORE"), buf_bytes(dump),
                                  BYTES_OF("REPLACE")};
    const struct value *kept = call_with_retries(l, dump->mem, words, replace ? 4 : 3);

    if (kept == NULL || kept->kind != VALUE_ARRAY) return false;
    for (uint32_t i = 1; i <= kept->n; i++)
        problem("warning: the user '%.*s' differs from the backup and was kept; %s",
                (int)kept[i].text.len, (const char *)kept[i].text.at,
                replace ? "a restore never lets clients in without a password as that user"
                        : "--overwrite replaces existing users");
    return true;
}
