/* SPDX-License-Identifier: Apache-2.0 */
/* Matches the changes (effects) in the logs of MODE multi replicas with the writes that
 * clients sent, and checks sessions and WAIT. This covers rules Y4, Y5, Y7 and Y8 of
 * sites.h. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hex.h"
#include "base/text.h"
#include "crdt/rows.h"
#include "sim/checkers/sites_state.h"

/* ---- matching effects with requests ---- */

/* Returns the number of the last client write in a key's value, or 0 if there is none.
 * Each write appends its number and a dot, so the value "12.17." gives 17. */
static int64_t last_number(struct bytes text)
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
static bool may_remove(const struct ask *a)
{
    return a->kind == ASK_REMOVE || a->kind == ASK_DEADLINE;
}

/* Finds the client request that caused the logged deletion or TTL change `e`. Other
 * writes are found by the unique request number in the written value, but these changes
 * have no value. Returns the number of the newest request that could cause `e` on this
 * machine and is not yet matched with a log entry. Returns 0 if there is none. */
static int64_t unnumbered(const struct sites *s, const char *key, uint32_t machine,
                          const struct effect *e)
{
    const bool persists = e->expires_at_ms == 0;

    for (uint32_t i = s->n_asks; i-- > 0;) {
        const struct ask *a = &s->asks[i];
        if (a->entry != 0 || strcmp(a->key, key) != 0) continue;
        if (a->machine != machine && a->machine != ASK_ANY) continue;
        if (e->kind == EFFECT_DELETE ? may_remove(a)
                                     : a->deadline_ms == e->expires_at_ms &&
                                           a->kind == (persists ? ASK_PERSIST : ASK_DEADLINE))
            return i + 1;
    }
    return 0;
}

static int64_t number_of(const struct sites *s, const struct site_key *key, uint32_t machine,
                         const struct effect *e, struct bytes old)
{
    int64_t v, before = 0;

    if (e->kind == EFFECT_ADD) return e->delta;
    if (e->kind != EFFECT_PUT) return unnumbered(s, key->name, machine, e);
    if (!key->counts) return last_number(e->value);
    if (!parse_i64(e->value, &v)) return 0;
    if (v % ASK_SETS == 0) return v / ASK_SETS;
    return old.len == 0 || parse_i64(old, &before) ? v - before : 0;
}

static bool has_zeros(struct bytes value, size_t from, size_t upto)
{
    while (from < upto && value.at[from] == 0)
        from++;
    return from == upto;
}

/* Returns whether the logged change `e` holds the value that client request `a`, with
 * this `number`, should produce from the key's previous value `old`. */
static bool is_as_asked(const struct ask *a, int64_t number, const struct effect *e,
                        struct bytes old)
{
    const bool far = a->kind == ASK_FAR;
    const size_t kept = a->kind == ASK_APPEND || far ? old.len : 0;
    const size_t at = far ? ASK_FAR_AT : kept;
    char piece[24];

    /* Increments, deletions and TTL changes need no further check. The caller found the
     * request `a` by comparing the change's amount, kind or expiry time, and such a
     * change has no other content. */
    if (e->kind != EFFECT_PUT || a->kind == ASK_ADD) return true;
    if (a->kind == ASK_SET && e->expires_at_ms != a->deadline_ms) return false;
    const bool counts = strncmp(a->key, "own:n", 5) == 0;
    const int len = counts
                        ? snprintf(piece, sizeof piece, "%" PRId64, number * ASK_SETS)
                        : snprintf(piece, sizeof piece, "%s%" PRId64 ".", far ? "." : "", number);
    return e->value.len == at + (size_t)len &&
           bytes_equal((struct bytes){e->value.at, kept}, (struct bytes){old.at, kept}) &&
           has_zeros(e->value, kept, at) && memcmp(e->value.at + at, piece, (size_t)len) == 0;
}

static void put_effect(struct buf *out, const struct effect *e)
{
    static const char *const names[] = {[EFFECT_PUT] = "PUT",
                                        [EFFECT_ADD] = "ADD",
                                        [EFFECT_EXPIRY] = "DEADLINE",
                                        [EFFECT_DELETE] = "CLEAR"};
    const size_t most = 100;
    const size_t from = e->value.len > most ? e->value.len - most : 0;

    buf_putf(out, "%s %.*s %.*s", names[e->kind], (int)e->key.len, (const char *)e->key.at,
             (int)(e->value.len - from), (const char *)e->value.at + from);
    if (e->delta != 0) buf_putf(out, "%" PRId64, e->delta);
    if (e->expires_at_ms != 0) buf_putf(out, " until %" PRId64, e->expires_at_ms);
}

void sites_say(struct sites *s, uint32_t machine, const struct effect *e)
{
    if (!s->world->verbose) return;
    struct buf text = buf_new(&s->world->mem);
    put_effect(&text, e);
    world_log(s->world, "     s%" PRIu32 " writes %.*s", machine + 1, (int)text.len,
              (const char *)text.at);
    buf_free(&text);
}

_Noreturn void sites_fail_effect(struct sites *s, uint32_t machine, const struct effect *e,
                                 const char *why)
{
    struct buf text = buf_new(&s->world->mem);

    put_effect(&text, e);
    world_fail(s->world, "s%" PRIu32 " has written \"%.*s\", %s", machine + 1, (int)text.len,
               (const char *)text.at, why);
}

bool sites_is_rewrite(const struct sites *s, const struct cell_write *w, const struct effect *e)
{
    const int64_t number = write_merge_rule(w).len > 0 ? last_number(e->value) : 0;

    return number > 0 && number <= s->n_asks && s->asks[number - 1].kind == ASK_FAR &&
           s->asks[number - 1].entry != 0;
}

const struct ask *sites_claim(struct sites *s, uint32_t machine, uint32_t entry,
                              const struct effect *e, struct bytes old)
{
    const struct site_key *key = &s->keys[sites_key(s, e->key)];

    if (!key->is_ours) return NULL;
    const int64_t number = number_of(s, key, machine, e, old);
    if (number <= 0 || number > s->n_asks)
        sites_fail_effect(s, machine, e, "which no client requested (Y4)");
    struct ask *a = &s->asks[number - 1];
    if (strcmp(a->key, key->name) != 0 || !is_as_asked(a, number, e, old))
        sites_fail_effect(s, machine, e, "which differs from the request (Y4)");
    if (a->entry != 0) sites_fail_effect(s, machine, e, "for the second time (Y4)");
    if (a->end == ASK_REFUSED)
        sites_fail_effect(s, machine, e, "although it rejected the request (Y4)");
    a->entry = entry + 1;
    for (uint32_t i = a->exec; i > 0 && i < number; i++)
        if (s->asks[i - 1].exec == a->exec && s->asks[i - 1].entry != 0 &&
            s->asks[i - 1].entry != a->entry)
            sites_fail_effect(s, machine, e, "separately from the rest of its EXEC (Y5)");
    return a;
}

/* ---- calls from clients ---- */

uint32_t sites_ask(struct world *w, const struct ask *ask)
{
    struct sites *s = w->sites;

    s->asks = array_insert_gap(&w->mem, s->asks, &s->n_asks, &s->asks_cap, s->n_asks,
                               sizeof *s->asks);
    s->asks[s->n_asks - 1] = *ask;
    return s->n_asks;
}

void sites_end(struct world *w, uint32_t number, enum ask_end end)
{
    struct ask *a = &w->sites->asks[number - 1];
    static const enum mark marks[] = {
        [ASK_DONE] = MARK_answered, [ASK_UNKNOWN] = MARK_unknown, [ASK_REFUSED] = MARK_refused};

    w->report.marks[marks[end]]++;
    /* PERSIST returns 0 if the key has no TTL on this replica. The replica may still log
     * a write, because another replica may have set a TTL concurrently. */
    if (end == ASK_REFUSED && a->kind == ASK_PERSIST && a->entry != 0) end = ASK_DONE;
    /* VDEL reports success even if the named versions were already deleted, and then logs
     * nothing. */
    if (end == ASK_DONE && a->kind == ASK_REMOVE && a->by_context && a->entry == 0)
        end = ASK_REFUSED;
    if (end == ASK_DONE && a->entry == 0)
        world_fail(w, "write %" PRIu32 " of %s was acknowledged, but is in no log (Y4)", number,
                   a->key);
    if (end == ASK_REFUSED && a->entry != 0)
        world_fail(w, "write %" PRIu32 " of %s was rejected, but is in a log (Y4)", number, a->key);
    a->end = end;
}

bool sites_can_tell(const struct world *w, const struct ask *ask)
{
    const struct sites *s = w->sites;
    const bool persists = ask->kind == ASK_PERSIST;

    /* Only PERSIST and writes that may delete the key can be ambiguous. The value of any
     * other write contains the request's unique number. */
    if (!persists && !may_remove(ask)) return true;
    for (uint32_t i = s->n_asks; i-- > 0;) {
        const struct ask *a = &s->asks[i];
        if (a->entry != 0 || a->end == ASK_DONE || a->end == ASK_REFUSED) continue;
        if (strcmp(a->key, ask->key) != 0) continue;
        if (a->machine != ask->machine && a->machine != ASK_ANY && ask->machine != ASK_ANY)
            continue;
        if (persists ? a->kind == ASK_PERSIST : may_remove(a)) return false;
    }
    return true;
}

void sites_context(struct world *w, struct bytes text, struct ask *out)
{
    struct buf bytes = buf_new(&w->mem);
    uint32_t cap = 4;
    uint8_t format;

    out->by_context = true;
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

void sites_note(const struct world *w, struct sight *session, uint32_t number)
{
    const struct sites *s = w->sites;
    const struct ask *a = &s->asks[number - 1];

    if (a->entry == 0) return;
    const struct oracle_write *write = oracle_write(s->oracle, a->entry - 1);
    sight_add(session, write->past);
    if (write->last > session->n[write->writer]) session->n[write->writer] = (uint16_t)write->last;
}

void sites_note_value(struct world *w, struct sight *session, struct bytes value)
{
    const int64_t number = last_number(value);

    if (number > 0 && number <= w->sites->n_asks) sites_note(w, session, (uint32_t)number);
}

void sites_check_session(struct world *w, const struct sight *session, uint32_t machine,
                         uint64_t asked_ns)
{
    const struct sites *s = w->sites;
    const struct sight *seen = &s->logs[machine].seen;
    const uint64_t since_ns = s->logs[machine].serves_ns;
    const struct process *process = w->machines[machine].process;

    if (process == NULL || process->number != s->logs[machine].process) return;
    /* Skip the check if the request was sent before the server began to serve from its
     * own replica. The server may have forwarded that request to another replica, whose
     * writes can differ. */
    if (since_ns == 0 || asked_ns < since_ns) return;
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
    const uint32_t entry = s->asks[number - 1].entry - 1;
    int64_t have = 0;

    /* The write changed nothing and has no log entry, so there is no replica count to
     * check. */
    if (s->asks[number - 1].entry == 0) return;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        have += i != machine && oracle_sees(s->oracle, &s->logs[i].ever, entry);
    if (n > have)
        world_fail(w,
                   "WAIT counts %" PRId64 " other sites with write %" PRIu32 " of %s, and "
                   "%" PRId64 " have it (Y8)",
                   n, number, s->asks[number - 1].key, have);
}
