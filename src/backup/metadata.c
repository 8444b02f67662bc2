/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the DUMP and RESTORE subcommands of FUNCTION and ACL, and retries temporary
 * errors. */
#include "backup/metadata.h"

#include "libclient/report.h"

enum {
    /* Size of a FUNCTION DUMP reply without libraries, which has only a 2-byte version
     * and an 8-byte checksum. */
    EMPTY_DUMP_BYTES = 2 + 8,
    RETRY_TIMEOUT_MS = 20000,
    RETRY_PAUSE_MS = 200,
};

/* Sends a command with binary-safe arguments. Returns the reply, or NULL if the
 * connection is lost. */
static const struct resp_value *call_once(struct cluster_link *l, struct mem *mem,
                                          const struct bytes *words, uint32_t n)
{
    struct buf request = buf_new(mem);
    const struct resp_value *reply = NULL;

    if (!l->is_open && !link_reconnect(l)) return NULL;
    resp_encode_command(&request, words, n);
    if (link_send(l, buf_bytes(&request))) reply = link_receive(l);
    if (reply != NULL && reply->kind == VALUE_ERROR) link_fail(l, "%.*s", BYTES_ARGS(reply->text));
    buf_free(&request);
    return reply;
}

static bool wait_if_retryable(const struct resp_value *reply, const struct retry *retry)
{
    return (reply == NULL || is_transient_error(reply)) && retry_wait(retry);
}

/* Like call_once(), but retries after temporary errors. The command must be idempotent. */
static const struct resp_value *call_with_retries(struct cluster_link *l, struct mem *mem,
                                                  const struct bytes *words, uint32_t n)
{
    const struct retry retry = retry_begin(RETRY_TIMEOUT_MS, RETRY_PAUSE_MS);
    const struct resp_value *reply;

    do {
        reply = call_once(l, mem, words, n);
    } while (wait_if_retryable(reply, &retry));
    return reply;
}

bool metadata_dump_functions(struct cluster_link *l, struct buf *dump)
{
    const struct bytes words[] = {BYTES_OF("FUNCTION"), BYTES_OF("DUMP")};
    const struct resp_value *reply = call_with_retries(l, dump->mem, words, 2);

    if (reply == NULL) return false;
    if (reply->kind != VALUE_BULK) return has_error_code(reply, "ERR unknown");
    if (reply->text.len > EMPTY_DUMP_BYTES) buf_put(dump, reply->text.at, reply->text.len);
    return true;
}

/* Restores the function libraries. Each attempt first compares the cluster's libraries with the
 * dump, because an earlier attempt with an unknown result may have succeeded. */
bool metadata_restore_functions(struct cluster_link *l, const struct buf *dump, bool replace)
{
    const struct bytes words[] = {BYTES_OF("FUNCTION"), BYTES_OF("RESTORE"), buf_bytes(dump),
                                  bytes_of_str(replace ? "REPLACE" : "APPEND")};
    const struct retry retry = retry_begin(RETRY_TIMEOUT_MS, RETRY_PAUSE_MS);
    const struct resp_value *reply;

    do {
        struct buf existing = buf_new(dump->mem);
        const bool is_dumped = metadata_dump_functions(l, &existing);
        const bool same = bytes_equal(buf_bytes(&existing), buf_bytes(dump));
        buf_free(&existing);
        if (!is_dumped || same) return is_dumped;
        reply = call_once(l, dump->mem, words, 4);
    } while (wait_if_retryable(reply, &retry));
    return reply != NULL && reply->kind != VALUE_ERROR;
}

bool metadata_dump_users(struct cluster_link *l, struct buf *dump, bool *is_denied)
{
    const struct bytes words[] = {BYTES_OF("ACL"), BYTES_OF("DUMP")};
    const struct resp_value *reply = call_with_retries(l, dump->mem, words, 2);

    if (reply == NULL) return false;
    *is_denied = has_error_code(reply, "NOPERM");
    if (reply->kind != VALUE_BULK) return *is_denied || has_error_code(reply, "ERR unknown");
    buf_put(dump, reply->text.at, reply->text.len);
    return true;
}

const struct resp_value *metadata_add_users(struct cluster_link *l, const struct buf *dump,
                                            bool replace)
{
    const struct bytes words[] = {BYTES_OF("ACL"), BYTES_OF("RESTORE"), buf_bytes(dump),
                                  BYTES_OF("REPLACE")};
    const struct resp_value *skipped_users = call_with_retries(l, dump->mem, words,
                                                               replace ? 4 : 3);

    return skipped_users != NULL && skipped_users->kind == VALUE_ARRAY ? skipped_users : NULL;
}

bool metadata_delete_user(struct cluster_link *l, struct mem *mem, struct bytes name)
{
    const struct bytes words[] = {BYTES_OF("ACL"), BYTES_OF("DELUSER"), name};
    const struct resp_value *reply = call_with_retries(l, mem, words, 3);

    return reply != NULL && reply->kind != VALUE_ERROR;
}

bool metadata_restore_users(struct cluster_link *l, const struct buf *dump, bool replace)
{
    const struct resp_value *skipped_users = metadata_add_users(l, dump, replace);

    if (skipped_users == NULL) return false;
    for (uint32_t i = 1; i <= skipped_users->n; i++)
        print_problem("warning: the user '%.*s' differs from the backup and was kept; %s",
                      BYTES_ARGS(skipped_users[i].text),
                      replace ? "a restore never lets clients in without a password as that user"
                              : "--overwrite replaces existing users");
    return true;
}
