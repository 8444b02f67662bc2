/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the results of audited commands from their replies. See audit_results.h. */
#include "route/audit_results.h"

#include "context/audit.h"
#include "context/keyspace_stats.h"

/* The unfinished audit log lines of the commands that share one pending reply. Each command is
 * stored as a varint with the offset of its reply, followed by a blob with its lines. */
struct pending_audit_lines {
    struct buf commands;
};

void audit_results_add_line(struct buf *lines, int64_t element, struct bytes fields)
{
    buf_put_u64(lines, (uint64_t)element);
    buf_put_blob(lines, fields);
}

static bool is_error_reply(struct bytes reply)
{
    return reply.len > 0 && reply.at[0] == '-';
}

static struct bytes error_code_of(struct bytes reply)
{
    size_t end = 1;

    while (end < reply.len && reply.at[end] >= 'A' && reply.at[end] <= 'Z')
        end++;
    const struct bytes code = {reply.at + 1, end - 1};
    const bool is_code = end < reply.len && reply.at[end] == ' ';
    return is_code && may_see_error_code(VIEWER_OPERATOR, code) ? code : BYTES_OF("ERR");
}

static void write_audit_line(struct server *s, struct bytes fields, struct bytes reply)
{
    const struct bytes code = is_error_reply(reply) ? error_code_of(reply) : BYTES_OF("");
    const char *result = is_error_reply(reply) ? "error" : "ok";

    if (bytes_equal(code, BYTES_OF("UNCERTAIN"))) result = "unknown";
    if (bytes_equal(code, BYTES_OF("NOPERM")) || bytes_equal(code, BYTES_OF("NOAUTH")))
        result = "denied";
    audit_write(s, fields, result, code);
}

/* Writes the audit log lines of one command. `reply` starts with the command's reply, or is NULL if
 * there is none. */
static void write_audit_lines(struct server *s, struct bytes lines, const struct bytes *reply)
{
    struct cursor in = cursor_of(lines),
                  elements = cursor_of(reply != NULL ? *reply : BYTES_OF(""));
    struct bytes fields, found = {0};
    int64_t n_elements = -1, n_read = 0;
    uint64_t stored;

    const bool is_array = reply_read_header(&elements, '*', &n_elements) && n_elements >= 0;
    while (get_u64(&in, &stored) && get_blob(&in, &fields)) {
        const int64_t element = (int64_t)stored;
        while (is_array && n_read <= element && reply_read_any(&elements, &found))
            n_read++;
        if (reply != NULL && (element == AUDIT_ENTIRE_REPLY || is_error_reply(*reply)))
            write_audit_line(s, fields, *reply);
        else if (element >= 0 && n_read == element + 1)
            write_audit_line(s, fields, found);
        else /* EXEC replies with a null if a watched key has changed. */
            audit_write(s, fields, reply != NULL && !is_array ? "aborted" : "unknown",
                        BYTES_OF(""));
    }
}

/* Writes the audit log lines of the command whose reply starts at `offset` in a->bytes. */
static void write_audit_lines_at(struct server *s, const struct pending_reply *a, uint64_t offset,
                                 struct bytes lines)
{
    const bool is_exec = (int64_t)load_u64le(lines.at) != AUDIT_ENTIRE_REPLY;
    struct buf full_reply = buf_new(s->mem);
    struct bytes reply = buf_bytes(&a->bytes);

    /* The reply may include a large value that is stored outside a->bytes. A reply to EXEC with
     * such a value has a pending reply of its own, and is copied in full. Any other reply with such
     * a value is not an error, so its content is not needed. */
    if (a->external.block != NULL && is_exec && offset == 0) {
        pending_reply_copy(a, &full_reply);
        reply = buf_bytes(&full_reply);
    } else if (a->external.block != NULL && a->external.insert_offset == offset && !is_exec) {
        reply.len = 0;
    }
    reply = offset < reply.len ? (struct bytes){reply.at + offset, reply.len - offset}
                               : BYTES_OF("");
    write_audit_lines(s, lines, &reply);
    buf_free(&full_reply);
}

void audit_results_write_or_defer(struct server *s, struct client_ctx *c, struct bytes lines,
                                  struct bytes discarded)
{
    struct pending_reply *a = c->last_reply;

    if (discarded.len > 0 || a == NULL ||
        (a->state == PENDING_REPLY_FILLING && a->first_command_number != c->commands_total)) {
        write_audit_lines(s, lines, &discarded);
        return;
    }
    if (a->state == PENDING_REPLY_READY) {
        write_audit_lines_at(s, a, a->last_reply_offset, lines);
        return;
    }
    if (a->audit_lines == NULL) {
        a->audit_lines = mem_alloc(s->mem, sizeof *a->audit_lines);
        a->audit_lines->commands = buf_new(s->mem);
    }
    buf_put_varint(&a->audit_lines->commands,
                   a->state == PENDING_REPLY_FILLING ? 0 : a->last_reply_offset);
    buf_put_blob(&a->audit_lines->commands, lines);
}

void audit_results_save_reply(const struct pending_reply *a)
{
    struct buf *saved = a->client_ctx->discarded_reply;

    if (a == a->client_ctx->last_reply && saved->len == 0) pending_reply_copy(a, saved);
}

void audit_results_finish(struct server *s, struct pending_reply *a, enum audit_ending how)
{
    struct cursor in = cursor_of(buf_bytes(&a->audit_lines->commands));
    struct bytes lines;
    uint64_t offset;

    while (get_varint(&in, &offset) && get_blob(&in, &lines)) {
        if (how == AUDIT_ABANDONED)
            write_audit_lines(s, lines, NULL);
        else
            write_audit_lines_at(s, a, how == AUDIT_REPLACED ? 0 : offset, lines);
    }
    buf_free(&a->audit_lines->commands);
    mem_free(s->mem, a->audit_lines, sizeof *a->audit_lines);
    a->audit_lines = NULL;
}
