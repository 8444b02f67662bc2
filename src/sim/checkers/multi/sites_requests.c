/* SPDX-License-Identifier: Apache-2.0 */
/* Matches the changes (effects) in the logs of MODE multi replicas with the writes that
 * clients sent, and checks sessions and WAIT. This covers rules Y4, Y5, Y7 and Y8 of
 * sites.h. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hex.h"
#include "base/text.h"
#include "crdt/array_insert.h"
#include "sim/checkers/multi/sites_state.h"
#include "sim/exemption.h"

/* ---- matching effects with requests ---- */

/* Returns the number of the last client write in a key's value, or 0 if there is none.
 * Each write appends its number and a dot, so the value "12.17." gives 17. */
static int64_t parse_last_op_number(struct bytes text)
{
    int64_t n;

    if (text.len < 2 || text.at[text.len - 1] != '.') return 0;
    size_t from = text.len - 1;
    while (from > 0 && text.at[from - 1] != '.')
        from--;
    const struct bytes piece = {text.at + from, text.len - 1 - from};
    return parse_i64(piece, &n) ? n : 0;
}

/* Returns whether the request can delete the key. PEXPIREAT deletes the key if the expiry
 * time has already passed when the server executes the command. */
static bool may_delete_key(const struct site_op *op)
{
    return op->kind == SITE_OP_REMOVE || op->kind == SITE_OP_EXPIRE;
}

/* Finds the client request that caused the logged deletion or TTL change `e`. Other
 * writes are found by the unique request number in the written value, but these changes
 * have no value. Returns the number of the newest request that could cause `e` on this
 * machine and is not yet matched with a log entry. Returns 0 if there is none. */
static int64_t find_op_without_value(const struct sites *s, const char *key, uint32_t machine,
                                     const struct effect *e)
{
    const bool persists = e->expires_at_ms == 0;

    for (uint32_t i = s->n_ops; i-- > 0;) {
        const struct site_op *op = &s->ops[i];
        if (op->entry != 0 || strcmp(op->key, key) != 0) continue;
        if (op->machine != machine && op->machine != SITE_ANY_MACHINE) continue;
        if (e->kind == EFFECT_DELETE
                ? may_delete_key(op)
                : op->expires_at_ms == e->expires_at_ms &&
                      op->kind == (persists ? SITE_OP_PERSIST : SITE_OP_EXPIRE))
            return i + 1;
    }
    return 0;
}

static int64_t op_number_of_effect(const struct sites *s, const struct site_key *key,
                                   uint32_t machine, const struct effect *e, struct bytes old)
{
    int64_t v, before = 0;

    if (e->kind == EFFECT_ADD) return e->delta;
    if (e->kind != EFFECT_PUT) return find_op_without_value(s, key->name, machine, e);
    if (!key->is_counter) return parse_last_op_number(e->value);
    if (!parse_i64(e->value, &v)) return 0;
    if (v % SITE_SET_MULTIPLIER == 0) return v / SITE_SET_MULTIPLIER;
    return old.len == 0 || parse_i64(old, &before) ? v - before : 0;
}

static bool is_all_zeros(struct bytes value, size_t from, size_t end)
{
    while (from < end && value.at[from] == 0)
        from++;
    return from == end;
}

/* Returns whether the logged change `e` holds the value that the client write `op`, with this
 * `number`, should produce from the key's previous value `old`. */
static bool effect_matches_op(const struct site_op *op, int64_t number, const struct effect *e,
                              struct bytes old)
{
    const bool is_setrange = op->kind == SITE_OP_SETRANGE;
    const size_t prefix_len = op->kind == SITE_OP_APPEND || is_setrange ? old.len : 0;
    const size_t at = is_setrange ? SITE_SETRANGE_OFFSET : prefix_len;
    char piece[24];

    /* Increments, deletions and TTL changes need no further check. The caller found `op` by
     * comparing the change's amount, kind or expiry time, and such a change has no other
     * content. */
    if (e->kind != EFFECT_PUT || op->kind == SITE_OP_ADD) return true;
    if (op->kind == SITE_OP_SET && e->expires_at_ms != op->expires_at_ms) return false;
    const bool is_counter = strncmp(op->key, "own:n", 5) == 0;
    const int len = is_counter
                        ? snprintf(piece, sizeof piece, "%" PRId64, number * SITE_SET_MULTIPLIER)
                        : snprintf(piece, sizeof piece, "%s%" PRId64 ".", is_setrange ? "." : "",
                                   number);
    return e->value.len == at + (size_t)len &&
           bytes_equal((struct bytes){e->value.at, prefix_len},
                       (struct bytes){old.at, prefix_len}) &&
           is_all_zeros(e->value, prefix_len, at) &&
           memcmp(e->value.at + at, piece, (size_t)len) == 0;
}

static void format_effect(struct buf *out, const struct effect *e)
{
    static const char *const names[] = {[EFFECT_PUT] = "PUT",
                                        [EFFECT_ADD] = "ADD",
                                        [EFFECT_EXPIRY] = "DEADLINE",
                                        [EFFECT_DELETE] = "CLEAR"};
    const size_t shown_max = 100;
    const size_t from = e->value.len > shown_max ? e->value.len - shown_max : 0;

    buf_putf(out, "%s %.*s %.*s", names[e->kind], (int)e->key.len, (const char *)e->key.at,
             (int)(e->value.len - from), (const char *)e->value.at + from);
    if (e->delta != 0) buf_putf(out, "%" PRId64, e->delta);
    if (e->expires_at_ms != 0) buf_putf(out, " until %" PRId64, e->expires_at_ms);
}

void sites_log_effect(struct sites *s, uint32_t machine, const struct effect *e)
{
    if (!s->world->verbose) return;
    struct buf text = buf_new(&s->world->mem);
    format_effect(&text, e);
    world_log(s->world, "     s%" PRIu32 " writes %.*s", machine + 1, (int)text.len,
              (const char *)text.at);
    buf_free(&text);
}

[[noreturn]] void sites_fail_effect(struct sites *s, uint32_t machine, const struct effect *e,
                                    const char *why)
{
    struct buf text = buf_new(&s->world->mem);

    format_effect(&text, e);
    world_fail(s->world, "s%" PRIu32 " has written \"%.*s\", %s", machine + 1, (int)text.len,
               (const char *)text.at, why);
}

bool sites_is_rewrite(const struct sites *s, const struct cell_write *w, const struct effect *e)
{
    const int64_t number = write_merge_rule(w).len > 0 ? parse_last_op_number(e->value) : 0;

    return number > 0 && number <= s->n_ops && s->ops[number - 1].kind == SITE_OP_SETRANGE &&
           s->ops[number - 1].entry != 0;
}

const struct site_op *sites_match_effect_to_op(struct sites *s, uint32_t machine, uint32_t entry,
                                               const struct effect *e, struct bytes old)
{
    const struct site_key *key = &s->keys[sites_find_or_add_key(s, e->key)];

    if (!key->has_recorded_ops) return NULL;
    const int64_t number = op_number_of_effect(s, key, machine, e, old);
    if (number <= 0 || number > s->n_ops)
        sites_fail_effect(s, machine, e, "which no client requested (Y4)");
    struct site_op *op = &s->ops[number - 1];
    if (strcmp(op->key, key->name) != 0 || !effect_matches_op(op, number, e, old))
        sites_fail_effect(s, machine, e, "which differs from the request (Y4)");
    if (op->entry != 0) sites_fail_effect(s, machine, e, "for the second time (Y4)");
    if (op->outcome == SITE_OP_FAILED)
        sites_fail_effect(s, machine, e, "although it rejected the request (Y4)");
    op->entry = entry + 1;
    for (uint32_t i = op->exec_id; i > 0 && i < number; i++)
        if (s->ops[i - 1].exec_id == op->exec_id && s->ops[i - 1].entry != 0 &&
            s->ops[i - 1].entry != op->entry)
            sites_fail_effect(s, machine, e, "separately from the rest of its EXEC (Y5)");
    return op;
}

/* ---- calls from clients ---- */

uint32_t sites_invoke_op(struct world *w, const struct site_op *op)
{
    struct sites *s = w->sites;

    s->ops = array_insert_gap(&w->mem, s->ops, &s->n_ops, &s->ops_cap, s->n_ops, sizeof *s->ops);
    s->ops[s->n_ops - 1] = *op;
    return s->n_ops;
}

void sites_complete_op(struct world *w, uint32_t number, enum site_op_outcome outcome)
{
    struct site_op *op = &w->sites->ops[number - 1];
    static const enum mark marks[] = {[SITE_OP_OK] = MARK_ops_completed,
                                      [SITE_OP_UNKNOWN] = MARK_ops_unknown,
                                      [SITE_OP_FAILED] = MARK_ops_rejected};

    w->report.marks[marks[outcome]]++;
    /* PERSIST returns 0 if the key has no TTL on this replica. The replica may still log
     * a write, because another replica may have set a TTL concurrently. */
    if (outcome == SITE_OP_FAILED && op->kind == SITE_OP_PERSIST && op->entry != 0)
        outcome = SITE_OP_OK;
    /* VDEL reports success even if the named versions were already deleted, and then logs
     * nothing. */
    if (outcome == SITE_OP_OK && op->kind == SITE_OP_REMOVE && op->has_context && op->entry == 0)
        outcome = SITE_OP_FAILED;
    if (outcome == SITE_OP_OK && op->entry == 0)
        world_fail(w, "write %" PRIu32 " of %s was acknowledged, but is in no log (Y4)", number,
                   op->key);
    if (outcome == SITE_OP_FAILED && op->entry != 0)
        world_fail(w, "write %" PRIu32 " of %s was rejected, but is in a log (Y4)", number,
                   op->key);
    op->outcome = outcome;
}

bool sites_can_identify_op(const struct world *w, const struct site_op *op)
{
    const struct sites *s = w->sites;
    const bool persists = op->kind == SITE_OP_PERSIST;

    /* Only PERSIST and writes that may delete the key can be ambiguous. The value of any
     * other write contains the request's unique number. */
    if (!persists && !may_delete_key(op)) return true;
    for (uint32_t i = s->n_ops; i-- > 0;) {
        const struct site_op *earlier = &s->ops[i];
        if (earlier->entry != 0 || earlier->outcome == SITE_OP_OK ||
            earlier->outcome == SITE_OP_FAILED)
            continue;
        if (strcmp(earlier->key, op->key) != 0) continue;
        if (earlier->machine != op->machine && earlier->machine != SITE_ANY_MACHINE &&
            op->machine != SITE_ANY_MACHINE)
            continue;
        if (persists ? earlier->kind == SITE_OP_PERSIST : may_delete_key(earlier)) return false;
    }
    return true;
}

void sites_decode_context(struct world *w, struct bytes text, struct site_op *out)
{
    struct buf bytes = buf_new(&w->mem);
    uint32_t cap = 4;
    uint8_t format;

    out->has_context = true;
    out->context = mem_alloc(&w->mem, cap * sizeof *out->context);
    out->n_context = 0;
    const bool ok = hex_decode(text, &bytes);
    check(ok && bytes.len > sizeof(uint64_t));
    struct cursor in = {bytes.at, bytes.at + bytes.len - sizeof(uint64_t)};
    const bool begins = get_u8(&in, &format);
    check(begins);
    while (cursor_remaining(&in) > 0) {
        struct dot d;
        const bool read = get_u64(&in, &d.writer) && get_varint(&in, &d.n);
        check(read);
        out->context = array_insert_gap(&w->mem, out->context, &out->n_context, &cap,
                                        out->n_context, sizeof d);
        out->context[out->n_context - 1] = d;
    }
    buf_free(&bytes);
}

void sites_session_add_op(const struct world *w, struct oracle_vector *session, uint32_t number)
{
    const struct sites *s = w->sites;
    const struct site_op *op = &s->ops[number - 1];

    if (op->entry == 0) return;
    const struct oracle_write *write = oracle_get_entry(s->oracle, op->entry - 1);
    oracle_vector_merge(session, write->dependencies);
    if (write->last_seq > session->n[write->writer])
        session->n[write->writer] = (uint16_t)write->last_seq;
}

uint32_t sites_op_replica(const struct world *w, uint32_t number, uint32_t target)
{
    const struct site_op *op = &w->sites->ops[number - 1];

    return op->entry != 0 ? w->sites->entries[op->entry - 1].machine : target;
}

void sites_session_add_read(struct world *w, struct oracle_vector *session, struct bytes value)
{
    const int64_t number = parse_last_op_number(value);

    if (number > 0 && number <= w->sites->n_ops) sites_session_add_op(w, session, (uint32_t)number);
}

void sites_session_add_replica(const struct world *w, struct oracle_vector *session,
                               uint32_t machine)
{
    oracle_vector_merge(session, &w->sites->logs[machine].seen);
}

void sites_check_session(struct world *w, const struct oracle_vector *session, uint32_t machine,
                         uint64_t sent_ns)
{
    const struct sites *s = w->sites;
    const struct oracle_vector *seen = &s->logs[machine].seen;
    const uint64_t since_ns = s->logs[machine].serving_since_ns;
    const struct process *process = w->machines[machine].process;

    if (process == NULL || process->id != s->logs[machine].process_id) return;
    /* Skip the check if the request was sent before the server began to serve from its
     * own replica. The server may have forwarded that request to another replica, whose
     * writes can differ. */
    if (EXEMPT(session_at_forwarding_server, since_ns == 0 || sent_ns < since_ns)) return;
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (session->n[i] > seen->n[i])
            world_fail(w,
                       "s%" PRIu32 " replies to a session that has seen write %" PRIu16
                       " of %" PRIx64 ", "
                       "but has only write %" PRIu16 " (Y7)",
                       machine + 1, session->n[i], oracle_writer_id(s->oracle, i), seen->n[i]);
}

void sites_check_wait(struct world *w, uint32_t number, uint32_t machine, int64_t n)
{
    const struct sites *s = w->sites;
    const uint32_t entry = s->ops[number - 1].entry - 1;
    int64_t n_sites = 0;

    /* The write changed nothing and has no log entry, so there is no replica count to
     * check. */
    if (s->ops[number - 1].entry == 0) return;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        n_sites += i != machine && oracle_has_seen(s->oracle, &s->logs[i].ever_seen, entry);
    if (n > n_sites)
        world_fail(w,
                   "WAIT counts %" PRId64 " other sites with write %" PRIu32 " of %s, and "
                   "%" PRId64 " have it (Y8)",
                   n, number, s->ops[number - 1].key, n_sites);
}
