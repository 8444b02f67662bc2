/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a copy with the source's history. ledger.h defines the rules DR1 to DR7. */
#include <inttypes.h>

#include "base/minmax.h"
#include "base/text.h"
#include "resp/reply.h"
#include "sim/recovery/ledger_state.h"

enum {
    CLOCK_ERROR_MS = 500, /* A commit time differs from the true time by less than this. */
    RESENT_WRITES = 8,
    REPLICATION_MS = 500, /* Without faults, all replicas of MODE multi have a write by then. */
};

/* The number of the write that has set each string and each field, or 0. */
struct account_cells {
    uint32_t strings[CELLS], fields[CELLS];
};

/* Reads a write's number from an array reply. Returns 0 for null. */
static uint32_t read_write_number(const struct ledger *l, struct cursor *in)
{
    struct bytes element;

    check(reply_read_any(in, &element));
    const int64_t n = workload_parse_counter(element);
    if (n < 0 || n >= l->next_write)
        world_fail(l->world, "the copy has the unknown write %" PRId64 " (DR1)", n);
    return (uint32_t)n;
}

static struct cursor open_array(struct bytes reply, int64_t *n)
{
    struct cursor in = cursor_of(reply);

    check(reply_read_header(&in, '*', n));
    return in;
}

/* ---- keys ---- */

static void apply_write(struct account_cells *cells, uint32_t write, uint32_t account)
{
    uint32_t cell;
    const enum cell_change change = ledger_change_of(write, account, &cell);
    const bool deletes = change == CHANGE_DELETE || change == CHANGE_DELETE_FIELD;

    (change >= CHANGE_SET_FIELD ? cells->fields : cells->strings)[cell] = deletes ? 0 : write;
}

static bool is_ordered(const struct ledger *l, uint32_t account)
{
    return !l->is_leaderless || account < LOCK_ACCOUNTS;
}

/* Marks the writes in the account's list as part of the copy, and returns their result. */
static struct account_cells read_list(struct ledger *l, struct console *copy, uint32_t account)
{
    const char *prefix = account_prefixes[account];
    const uint8_t bit = (uint8_t)(1u << account);
    struct account_cells cells = {0};
    int64_t n;
    struct cursor in = open_array(console_call(copy, "LRANGE %slist 0 -1", prefix), &n);

    l->last_in_copy[account] = 0;
    for (uint32_t length = 1; length <= n; length++) {
        const uint32_t write = read_write_number(l, &in);
        struct ledger_write *x = &l->writes[write];
        if ((x->accounts & ~x->in_copy & bit) == 0 || x->outcome == OUTCOME_FAILED)
            world_fail(l->world, "%slist repeats write %u, or must not have it (DR1)", prefix,
                       write);
        if (x->outcome == OUTCOME_OK && x->list_lengths[account] != length &&
            is_ordered(l, account))
            world_fail(l->world, "write %u is element %u of %slist, but %u in the source (DR2)",
                       write, length, prefix, x->list_lengths[account]);
        x->in_copy |= bit;
        l->last_in_copy[account] = (uint32_t)max_u64(l->last_in_copy[account], write);
        apply_write(&cells, write, account);
    }
    return cells;
}

static void check_cells(const struct ledger *l, struct bytes reply, const char *prefix,
                        const uint32_t expected[CELLS])
{
    int64_t n;
    struct cursor in = open_array(reply, &n);

    for (uint32_t i = 0; i < n; i++) {
        const uint32_t found = read_write_number(l, &in), wanted = i < CELLS ? expected[i] : 0;
        if (found != wanted)
            world_fail(l->world, "value %u of %s is from write %u instead of %u (DR3)", i, prefix,
                       found, wanted);
    }
}

static void check_account(struct ledger *l, struct console *copy, uint32_t account)
{
    static_assert(CELLS == 6, "the commands below name each cell");
    const char *p = account_prefixes[account];
    const struct account_cells cells = read_list(l, copy, account);

    if (!is_ordered(l, account)) return;
    check_cells(l,
                console_call(copy, "MGET %ss0 %ss1 %ss2 %ss3 %ss4 %ss5 %snew", p, p, p, p, p, p, p),
                p, cells.strings);
    check_cells(l, console_call(copy, "HMGET %shash 0 1 2 3 4 5", p), p, cells.fields);
}

static bool is_z_leaderless(struct console *copy)
{
    struct cursor in = cursor_of(console_call(copy, "KEYSPACE INFO z"));
    struct bytes field;
    int64_t n;

    if (!reply_read_header(&in, '*', &n)) return false;
    while (reply_read_any(&in, &field))
        if (bytes_equal(field, BYTES_OF("$4\r\nmode\r\n")) && reply_read_bulk(&in, &field))
            return bytes_equal(field, BYTES_OF("multi")) || bytes_equal(field, BYTES_OF("paxos"));
    return false;
}

static void check_has_write(const struct ledger *l, uint32_t write, int64_t time_ms)
{
    const struct ledger_write *x = &l->writes[write];

    if (x->in_copy == 0 && x->outcome == OUTCOME_OK && x->replied_ms < time_ms)
        world_fail(l->world, "the copy lacks write %u at %s, from %" PRId64 " ms earlier (DR4)",
                   write, l->world->machines[x->machine].name, time_ms - x->replied_ms);
}

/* Returns the time before which a report guarantees this write. */
static int64_t reported_time(const struct ledger *l, const struct ledger_write *x,
                             const struct completeness *writes)
{
    /* With fewer replicas than servers, the server that replies may not have made the write. */
    const bool is_excepted =
        x->accounts >> LOCK_ACCOUNTS != 0 &&
        (l->changes_modes ||
         completeness_excepts(writes, bytes_of_str(l->world->machines[x->machine].name)));

    return is_excepted ? completeness_floor_ms(writes) : writes->time_ms;
}

void ledger_check_report(const struct ledger *l, const struct completeness *writes)
{
    for (uint32_t i = 1; i < l->next_write; i++)
        check_has_write(l, i, reported_time(l, &l->writes[i], writes));
}

/* Returns the time of the account's keyspace if that keyspace is behind, or else INT64_MAX. */
static int64_t find_account_limit(const struct copy_times *times, uint32_t account)
{
    const char *prefix = account_prefixes[account];

    if (times->find_own_time == NULL) return INT64_MAX;
    int64_t time_ms = times->find_own_time(
        times->context, (struct bytes){(const uint8_t *)prefix, strcspn(prefix, ":")});
    if (time_ms == 0) time_ms = times->find_own_time(times->context, BYTES_OF("default"));
    return time_ms != 0 && time_ms < times->writes.time_ms ? time_ms : INT64_MAX;
}

void ledger_check_keys(struct ledger *l, struct console *copy, const struct copy_times *times)
{
    const bool has_states = (l->changes_modes || l->is_leaderless) && is_z_leaderless(copy);
    int64_t limits_ms[ACCOUNTS];

    if (l->is_leaderless) console_wait(copy, REPLICATION_MS);
    for (uint32_t i = 1; i < l->next_write; i++)
        l->writes[i].in_copy = 0;
    for (uint32_t account = 0; account < ACCOUNTS; account++) {
        check_account(l, copy, account);
        limits_ms[account] = find_account_limit(times, account);
    }
    for (uint32_t i = 1; i < l->next_write; i++) {
        const struct ledger_write *x = &l->writes[i];
        if (x->in_copy != 0 && x->in_copy != x->accounts)
            world_fail(l->world, "the copy has only a part of write %u (DR1)", i);
        int64_t limit_ms = 0;
        for (uint32_t account = 0; account < ACCOUNTS; account++)
            if (x->accounts >> account & 1) limit_ms = max_i64(limit_ms, limits_ms[account]);
        if (!has_states || x->accounts >> LOCK_ACCOUNTS == 0)
            check_has_write(l, i, min_i64(limit_ms, times->cut_ms));
        check_has_write(l, i, min_i64(limit_ms, reported_time(l, x, &times->writes)));
        if (x->in_copy != 0 && times->cut_ms != 0 && x->sent_ms - CLOCK_ERROR_MS > times->cut_ms)
            world_fail(l->world, "the copy has write %u, from %" PRId64 " ms later (DR4)", i,
                       x->sent_ms - times->cut_ms);
    }
    l->world->report.marks[MARK_checked_copies] += l->last_in_copy[0] != 0;
}

/* ---- locks and request ids ---- */

/* A later write to the same account is in the same shard, and so has no earlier commit time. */
static bool is_in_copy(const struct ledger *l, const struct ledger_lock *lock, uint32_t next_write)
{
    return next_write != 0 && l->last_in_copy[lock->account] >= next_write;
}

static void check_lock(const struct ledger *l, struct console *copy, uint32_t number)
{
    const struct ledger_lock *lock = &l->locks[number];
    const bool must_be_held = is_in_copy(l, lock, lock->acquired_before) && !lock->is_release_sent;

    if (!must_be_held && !is_in_copy(l, lock, lock->released_before)) return;
    const struct bytes info = console_call(copy, "LOCK INFO %slock%u",
                                           account_prefixes[lock->account], number);
    if (must_be_held == (bytes_start_with(info, "$-1") || bytes_start_with(info, "*-1")))
        world_fail(l->world, "lock %u is %s (DR5)", number, must_be_held ? "free" : "still held");
    l->world->report.marks[MARK_mirrored_locks] += must_be_held;
}

static void check_next_token(const struct ledger *l, struct console *copy, uint32_t account)
{
    int64_t highest = 0, token = 0;

    for (const struct ledger_lock *lock = l->locks; lock < l->locks + l->n_locks; lock++)
        if (lock->account == account && is_in_copy(l, lock, lock->acquired_before))
            highest = max_i64(highest, lock->token);
    /* The reply is null if an earlier attempt has the lock. */
    while (!reply_read_int(console_call(copy, "LOCK ACQUIRE %sprobe 1", account_prefixes[account]),
                           &token)) {
    }
    if (token <= highest)
        world_fail(l->world, "the new token %" PRId64 " is not above %" PRId64 " (DR6)", token,
                   highest);
}

static void check_request_id(const struct ledger *l, struct console *copy, uint32_t write)
{
    const char *prefix = account_prefixes[__builtin_ctz(l->writes[write].accounts)];
    const int64_t length = workload_parse_counter(console_call(copy, "LLEN %slist", prefix));
    struct buf text = buf_new(&l->world->mem);

    (void)ledger_format_write(l, write, &text);
    (void)console_call(copy, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
    if (workload_parse_counter(console_call(copy, "LLEN %slist", prefix)) != length)
        world_fail(l->world, "write %u was executed again despite its request id (DR7)", write);
}

void ledger_check_locks_and_ids(struct ledger *l, struct console *copy)
{
    uint32_t n_resent = 0;

    for (uint32_t i = 0; i < l->n_locks; i++)
        check_lock(l, copy, i);
    for (uint32_t account = 0; account < LOCK_ACCOUNTS; account++)
        check_next_token(l, copy, account);
    for (uint32_t i = l->next_write - 1; i > 0 && n_resent < RESENT_WRITES; i--) {
        if (l->writes[i].in_copy == 0 || !l->writes[i].has_request_id) continue;
        check_request_id(l, copy, i);
        n_resent++;
    }
}
