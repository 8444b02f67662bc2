/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the results of audited commands from their replies. See audit_results.h. */
#include "route/audit_results.h"

#include "context/audit.h"

enum { CODE_BYTES_MAX = 23 };

/* One or more commands that share a pending reply. Each has a varint with the offset of its
 * reply, and a blob with its lines. */
struct audited_call {
    struct buf commands;
};

void audit_results_add(struct buf *lines, int64_t element, struct bytes fields)
{
    buf_put_u64(lines, (uint64_t)element);
    buf_put_blob(lines, fields);
}

static bool is_error(struct bytes reply)
{
    return reply.len > 0 && reply.at[0] == '-';
}

static struct bytes error_code_of(struct bytes reply)
{
    size_t end = 1;

    while (end < reply.len && reply.at[end] >= 'A' && reply.at[end] <= 'Z')
        end++;
    const bool is_code = end > 1 && end <= CODE_BYTES_MAX + 1 && end < reply.len &&
                         reply.at[end] == ' ';
    return is_code ? (struct bytes){reply.at + 1, end - 1} : BYTES_OF("ERR");
}

static void write_line(struct server *s, struct bytes fields, struct bytes reply)
{
    const struct bytes code = is_error(reply) ? error_code_of(reply) : BYTES_OF("");
    const char *result = is_error(reply) ? "error" : "ok";

    if (bytes_equal(code, BYTES_OF("UNCERTAIN"))) result = "unknown";
    if (bytes_equal(code, BYTES_OF("NOPERM")) || bytes_equal(code, BYTES_OF("NOAUTH")))
        result = "denied";
    audit_write(s, fields, result, code);
}

/* Writes the lines of one command. `reply` starts with the command's reply, or is NULL if
 * there is none. */
static void write_lines(struct server *s, struct bytes lines, const struct bytes *reply)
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
        if (reply != NULL && (element == AUDIT_WHOLE_REPLY || is_error(*reply)))
            write_line(s, fields, *reply);
        else if (element >= 0 && n_read == element + 1)
            write_line(s, fields, found);
        else /* EXEC replies with a null if a watched key has changed. */
            audit_write(s, fields, reply != NULL && !is_array ? "aborted" : "unknown",
                        BYTES_OF(""));
    }
}

/* Writes the lines of the command whose reply starts at `offset` in a->bytes. */
static void write_from(struct server *s, const struct pending_reply *a, uint64_t offset,
                       struct bytes lines)
{
    const bool is_exec = (int64_t)load_u64le(lines.at) != AUDIT_WHOLE_REPLY;
    struct buf whole = buf_new(s->mem);
    struct bytes reply = buf_bytes(&a->bytes);

    /* The reply to EXEC has a pending reply of its own if it has a large part. Any other
     * reply with a large part is not an error. */
    if (a->far.block != NULL && is_exec && offset == 0) {
        pending_reply_copy(a, &whole);
        reply = buf_bytes(&whole);
    } else if (a->far.block != NULL && a->far.insert_offset == offset && !is_exec) {
        reply.len = 0;
    }
    reply = offset < reply.len ? (struct bytes){reply.at + offset, reply.len - offset}
                               : BYTES_OF("");
    write_lines(s, lines, &reply);
    buf_free(&whole);
}

void audit_results_await(struct server *s, struct client_ctx *c, struct bytes lines,
                         struct bytes discarded)
{
    struct pending_reply *a = c->last_answer;

    if (discarded.len > 0 || a == NULL ||
        (a->state == PENDING_REPLY_FILLING && a->command != c->commands_total)) {
        write_lines(s, lines, &discarded);
        return;
    }
    if (a->state == PENDING_REPLY_READY) {
        write_from(s, a, a->mark, lines);
        return;
    }
    if (a->audited == NULL) {
        a->audited = mem_alloc(s->mem, sizeof *a->audited);
        a->audited->commands = buf_new(s->mem);
    }
    buf_put_varint(&a->audited->commands, a->state == PENDING_REPLY_FILLING ? 0 : a->mark);
    buf_put_blob(&a->audited->commands, lines);
}

void audit_results_keep_reply(const struct pending_reply *a)
{
    struct buf *kept = a->client_ctx->discarded_reply;

    if (a == a->client_ctx->last_answer && kept->len == 0) pending_reply_copy(a, kept);
}

void audit_results_end(struct server *s, struct pending_reply *a, enum audit_ending how)
{
    struct cursor in = cursor_of(buf_bytes(&a->audited->commands));
    struct bytes lines;
    uint64_t offset;

    while (get_varint(&in, &offset) && get_blob(&in, &lines)) {
        if (how == AUDIT_ABANDONED)
            write_lines(s, lines, NULL);
        else
            write_from(s, a, how == AUDIT_REPLACED ? 0 : offset, lines);
    }
    buf_free(&a->audited->commands);
    mem_free(s->mem, a->audited, sizeof *a->audited);
    a->audited = NULL;
}
