/* SPDX-License-Identifier: Apache-2.0 */
/* Plans XREAD and XREADGROUP across shards as one read per stream. */
#include "txn/streams.h"

#include "store/scratch_store.h"

bool streams_handles_command(const struct command *c)
{
    return c->id == COMMAND_XREAD || c->id == COMMAND_XREADGROUP;
}

/* Returns the argument index of the option's last value, or 0 if the option is absent.
 * `keys` is the index of the first key. */
static uint32_t find_option_value(const struct bytes *args, uint32_t keys, const char *option)
{
    uint32_t found = 0;

    for (uint32_t at = 1; at + 2 < keys; at++) {
        if (bytes_equal_nocase(args[at], option)) found = at + 1;
        if (!bytes_equal_nocase(args[at], "noack"))
            at += bytes_equal_nocase(args[at], "group") ? 2 : 1;
    }
    return found;
}

/* Returns whether `id` is valid for XREADGROUP, which accepts the same ids as XREAD but
 * with ">" instead of "$". */
static bool is_valid_group_read_id(const struct txn_plan *p, struct bytes id)
{
    if (bytes_equal(id, BYTES_OF(">"))) return true;
    if (bytes_equal(id, BYTES_OF("$"))) return false;

    struct scratch_store *w = scratch_store_new(p->server->mem, p->server->wall);
    struct buf reply = buf_new(p->server->mem);
    scratch_store_run_command(w, command_by_id(COMMAND_XREAD),
                              PLAN_ARGS(BYTES_OF("XREAD"), BYTES_OF("STREAMS"), BYTES_OF("k"), id),
                              &(struct reply){&reply, 2});
    const bool good = reply.at[0] != '-';
    buf_free(&reply);
    scratch_store_free(w);
    return good;
}

/* Returns the index of the first of the `n` streams for which XREADGROUP will return an
 * error, such as for a missing consumer group or an invalid id. Returns `n` if there is
 * none. */
static uint32_t first_failing_stream(struct txn_plan *p, const struct bytes *args, uint32_t keys,
                                     uint32_t n)
{
    const uint32_t group = find_option_value(args, keys, "group");
    uint32_t first = n;

    for (uint32_t i = 0; group != 0 && i < n; i++) {
        const struct bytes reply = txn_plan_add_read(p, "*0\r\n",
                                                     PLAN_ARGS(BYTES_OF("XPENDING"), args[keys + i],
                                                               args[group], BYTES_OF("-"),
                                                               BYTES_OF("+"), BYTES_OF("0")));
        if (first == n && (reply.at[0] == '-' || !is_valid_group_read_id(p, args[keys + n + i])))
            first = i;
    }
    return first;
}

/* If reading one stream will return an error, only that stream is read. The client gets
 * only the error, so XREADGROUP on the other streams would mark entries as delivered that
 * the client never sees. */
void streams_plan(struct txn_plan *p, const struct parsed_command *call, struct reply *client_reply)
{
    const uint32_t keys = command_next_key(call->command, 0, call->args, call->n_args);
    const uint32_t n = (call->n_args - keys) / 2;
    const uint32_t refused = first_failing_stream(p, call->args, keys, n);
    struct bytes *one = mem_alloc(p->server->mem, (keys + 2) * sizeof *one);

    (void)client_reply;
    if (call->command->id == COMMAND_XREADGROUP) txn_plan_claim_all_keys(p, call);
    if (!p->is_exec && find_option_value(call->args, keys, "block") != 0)
        p->failure = ERROR_CROSSSLOT; /* A cross-shard transaction cannot block. */
    memcpy(one, call->args, keys * sizeof *one);
    for (uint32_t i = 0; i < n; i++) {
        one[keys] = call->args[keys + i];
        one[keys + 1] = call->args[keys + n + i];
        if (refused == n || refused == i) txn_plan_add_command(p, one, keys + 2);
    }
    mem_free(p->server->mem, one, (keys + 2) * sizeof *one);
}

/* Returns the stream's name and entries from a single-stream reply, or an empty string if
 * the reply has none. */
static struct bytes extract_stream_reply(struct bytes reply, uint8_t resp)
{
    struct cursor in = cursor_of(reply);
    int64_t n;

    if (!reply_read_header(&in, resp == 2 ? '*' : '%', &n) || n != 1) return BYTES_OF("");
    return (struct bytes){in.at, cursor_remaining(&in)};
}

void streams_join_replies(const struct bytes *replies, uint32_t n, struct reply *out)
{
    uint32_t found = 0;

    /* Look for an error reply. For XREADGROUP, `replies` starts with those of the
     * XPENDING checks that first_failing_stream() added. Search backwards, so that an error of
     * the read itself takes precedence over an error of a check. */
    for (uint32_t i = n; i-- > 0;) {
        if (txn_plan_forward_error(out, replies[i])) return;
        found += extract_stream_reply(replies[i], out->version).len > 0;
    }
    if (found == 0)
        reply_null_array(out);
    else
        (out->version == 2 ? reply_array : reply_map)(out, found);
    for (uint32_t i = 0; i < n; i++) {
        const struct bytes stream = extract_stream_reply(replies[i], out->version);
        buf_put(out->out, stream.at, stream.len);
    }
}
