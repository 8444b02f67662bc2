/* SPDX-License-Identifier: Apache-2.0 */
/* Stages, commits and finishes plans. See journal.h. */
#include "mirror/standby/journal.h"

#include <stdio.h>

#include "base/minmax.h"
#include "base/text.h"
#include "libclient/tool_mutant.h"

#define NAME_MIDDLE ":{0}journal/"

enum { PAGES_DELETED_TOGETHER = 16 };

struct bytes journal_page_name(const struct journal *j, const struct target_keyspace *k,
                               uint64_t page, char out[MIRROR_RECORD_NAME_MAX])
{
    snprintf(out, MIRROR_RECORD_NAME_MAX, "%s:{%llu}journal/%s", k->name, (unsigned long long)page,
             j->owner);
    return bytes_of_str(out);
}

static uint64_t count_pages(uint64_t size)
{
    return (size + JOURNAL_PAGE_BYTES - 1) / JOURNAL_PAGE_BYTES;
}

static enum mirror_result set_corrupt(struct journal *j)
{
    return target_set_error(j->target, MIRROR_FAILED,
                            "target: the journal %s is corrupt; use --replace", j->name);
}

/* Sets *hosts to a part of the target's reply. */
static enum mirror_result load_head(struct journal *j, struct journal_head *out,
                                    struct cursor *hosts)
{
    const enum mirror_result result = page_load_record(j, j->home, 0);
    struct mirror_record r;

    if (result != MIRROR_OK) return result;
    if (!mirror_record_decode(j->target->reply->text, &r)) return set_corrupt(j);
    *out = (struct journal_head){.state = r.state, .stamp = r.stamp};
    *hosts = cursor_of(r.body);
    return r.state == RECORD_NONE || (get_u64(hosts, &out->id) && get_u64(hosts, &out->size) &&
                                      get_u64(hosts, &out->offset))
               ? MIRROR_OK
               : set_corrupt(j);
}

enum mirror_result journal_load_head(struct journal *j, struct journal_head *out)
{
    struct cursor hosts;

    return load_head(j, out, &hosts);
}

enum mirror_result journal_reload(struct journal *j)
{
    struct cursor hosts = {0};
    const enum mirror_result result = j->home->exists ? load_head(j, &j->head, &hosts) : MIRROR_OK;

    j->hosts.len = 0;
    if (result == MIRROR_OK && hosts.at != NULL)
        buf_put(&j->hosts, hosts.at, cursor_remaining(&hosts));
    return result;
}

enum mirror_result journal_open(struct journal *j, struct target *t, struct bytes home,
                                struct bytes owner, uint32_t session)
{
    *j = (struct journal){.target = t, .last_stamp = (uint64_t)session << 32};
    j->plan = j->hosts = j->dropped = buf_new(&t->mem);
    copy_to_str(j->owner, sizeof j->owner, owner);
    const enum mirror_result result = target_get(t, home, &j->home);
    if (result != MIRROR_OK) return result;
    journal_page_name(j, j->home, 0, j->name);
    return journal_reload(j);
}

enum mirror_result journal_open_by_name(struct journal *j, struct target *t, struct bytes name,
                                        uint32_t session)
{
    char text[MIRROR_RECORD_NAME_MAX];

    copy_to_str(text, sizeof text, name);
    const size_t len = strcspn(text, ":");
    const char *owner = bytes_start_with(bytes_of_str(text + len), NAME_MIDDLE)
                            ? text + len + strlen(NAME_MIDDLE)
                            : "";
    return journal_open(j, t, (struct bytes){name.at, len}, bytes_of_str(owner), session);
}

void journal_close(struct journal *j)
{
    buf_free(&j->plan);
    buf_free(&j->hosts);
    buf_free(&j->dropped);
}

enum mirror_result journal_confirm(struct journal *j)
{
    struct transaction x = {.head = j->head};

    if (x.head.state == RECORD_NONE) x.head.state = RECORD_AT_CUT;
    return clock_ms() < j->confirmed_ms + JOURNAL_CONFIRM_MS ? MIRROR_OK : transaction_run(j, &x);
}

enum mirror_result journal_discard(struct journal *j)
{
    enum mirror_result result = MIRROR_OK;

    while (result == MIRROR_OK && j->head.size > 0) {
        const uint64_t n = count_pages(j->head.size);
        const uint64_t left = n - min_u64(n, PAGES_DELETED_TOGETHER);
        result = transaction_run(
            j, &(struct transaction){.head = {RECORD_AT_CUT, .size = left * JOURNAL_PAGE_BYTES},
                                     .first_page = left + 1,
                                     .n_pages = n - left});
    }
    return result;
}

/* ---- finishing ---- */

/* j->plan holds the journal's bytes from head.offset on. Loads pages until it has a whole
 * operation. */
static enum mirror_result load_next_operation(struct journal *j, struct operation *op, size_t *len)
{
    for (;;) {
        struct cursor in = cursor_of(buf_bytes(&j->plan));
        const uint64_t end = j->head.offset + j->plan.len;
        bool is_complete = false;
        if (plan_next(&in, op)) {
            *len = (size_t)(in.at - j->plan.at);
            return MIRROR_OK;
        }
        if (end >= j->head.size) return set_corrupt(j);
        enum mirror_result result = page_load(j, end, &j->plan, &is_complete);
        if (result != MIRROR_OK) return result;
        if (is_complete) continue;
        /* Another process may have finished the journal. */
        j->confirmed_ms = 0;
        result = journal_confirm(j);
        return result == MIRROR_OK ? set_corrupt(j) : result;
    }
}

/* Sets *len as transaction_measure() does. Loads further pages while the transaction can grow,
 * because readers of the target would otherwise see the state at the end of each page. */
static enum mirror_result load_next_transaction(struct journal *j, size_t *len)
{
    for (bool is_complete = true;;) {
        const uint64_t end = j->head.offset + j->plan.len;
        enum mirror_result result = transaction_measure(j, buf_bytes(&j->plan), len);
        struct cursor rest = cursor_of((struct bytes){j->plan.at + *len, j->plan.len - *len});
        struct operation excluded;
        if (result != MIRROR_OK || !is_complete || end >= j->head.size ||
            j->plan.len > TRANSACTION_BYTES_MAX || plan_next(&rest, &excluded))
            return result;
        result = page_load(j, end, &j->plan, &is_complete);
        if (result != MIRROR_OK) return result;
        /* load_next_operation() handles an incomplete page when the journal reaches it. */
        if (!is_complete) j->plan.len = end - j->head.offset;
    }
}

/* Applies `x` in place of the `len` bytes at the journal's offset. */
static enum mirror_result advance(struct journal *j, struct transaction *x, size_t len)
{
    x->head = j->head;
    x->head.offset += len;
    if (x->head.offset == x->head.size) {
        x->head.state = RECORD_AT_CUT;
        x->first_page = 1;
        x->n_pages = x->head.size <= JOURNAL_PAGE_BYTES;
        if (x->n_pages > 0) x->head.size = 0;
    }
    const enum mirror_result result = transaction_run(j, x);
    if (result == MIRROR_OK && !x->is_misfit && !x->has_given_up) buf_remove_prefix(&j->plan, len);
    return result;
}

/* A RENAME is much cheaper than a copy, but its size and memory are limited. */
static enum mirror_result run_rename(struct journal *j, const struct operation *op, size_t len)
{
    struct transaction x = {.plan = {j->plan.at, len}, .may_give_up = true};
    struct buf last_step = buf_new(j->plan.mem);
    enum mirror_result result = advance(j, &x, len);

    if (result != MIRROR_OK || !x.has_given_up) return result;
    result = rename_by_copying(j, op, &last_step);
    if (result == MIRROR_OK)
        result = advance(j, &(struct transaction){.plan = buf_bytes(&last_step)}, len);
    buf_free(&last_step);
    return result;
}

static enum mirror_result run_next_step(struct journal *j)
{
    struct operation op;
    size_t op_len = 0, len = 0;
    enum mirror_result result = load_next_operation(j, &op, &op_len);

    if (result == MIRROR_OK) result = load_next_transaction(j, &len);
    /* Loading may have moved the bytes to which `op` points. */
    if (result == MIRROR_OK) result = load_next_operation(j, &op, &op_len);
    if (result == MIRROR_OK && op.kind == OP_RENAME && len <= op_len)
        return run_rename(j, &op, op_len);
    if (result == MIRROR_OK && len == 0) result = operation_execute(j, &op);
    if (result != MIRROR_OK) return result;
    return advance(j, &(struct transaction){.plan = {j->plan.at, len}}, len > 0 ? len : op_len);
}

enum mirror_result journal_finish(struct journal *j)
{
    enum mirror_result result = MIRROR_OK;

    if (IS_MUTANT(tool_mutant, journal_abandoned) && (uint32_t)j->last_stamp == 0)
        return journal_discard(j);
    while (result == MIRROR_OK && j->head.state == RECORD_IN_JOURNAL)
        result = run_next_step(j);
    if (j->plan.cap > TRANSACTION_BYTES_MAX) buf_free(&j->plan);
    return result == MIRROR_OK ? journal_discard(j) : result;
}

/* ---- staging and committing ---- */

/* Stages all pages but the last, which has 1 to JOURNAL_PAGE_BYTES bytes. */
static enum mirror_result stage_pages(struct journal *j)
{
    enum mirror_result result = MIRROR_OK;
    size_t at = 0;

    for (; result == MIRROR_OK && j->plan.len - at > JOURNAL_PAGE_BYTES; at += JOURNAL_PAGE_BYTES)
        result = page_append(j, RECORD_LOADING, (struct bytes){j->plan.at + at, j->plan.len - at},
                             BYTES_OF(""));
    if (at > 0) buf_remove_prefix(&j->plan, at);
    return result;
}

enum mirror_result journal_stage(struct journal *j)
{
    const enum mirror_result result = stage_pages(j);

    return result == MIRROR_OK ? journal_confirm(j) : result;
}

static enum mirror_result commit_journal(struct journal *j, struct bytes records)
{
    struct buf marks = buf_new(&j->target->mem);
    struct target_keyspace *k;
    struct operation op;
    enum mirror_result result = MIRROR_OK;

    for (struct cursor in = cursor_of(records); result == MIRROR_OK && plan_next(&in, &op);) {
        result = target_get(j->target, op.keyspace, &k);
        op.payload = (struct bytes){(const uint8_t[]){RECORD_IN_JOURNAL}, 1};
        if (result == MIRROR_OK && k->exists && !IS_MUTANT(tool_mutant, journal_unmarked))
            plan_add(&marks, &op);
    }
    if (result == MIRROR_OK) result = stage_pages(j);
    if (result == MIRROR_OK)
        result = page_append(j, RECORD_IN_JOURNAL, buf_bytes(&j->plan), buf_bytes(&marks));
    buf_free(&marks);
    /* A journal of one page need not be read back. */
    if (j->head.size != j->plan.len) j->plan.len = 0;
    return result;
}

/* For a mutant: applies the first `len` bytes of j->plan as one transaction, if they fit. */
static enum mirror_result apply_separately(struct journal *j, size_t len)
{
    struct transaction x = {.head.state = RECORD_AT_CUT, .plan = {j->plan.at, len}};
    enum mirror_result result = transaction_measure(j, x.plan, &len);

    if (result != MIRROR_OK || j->head.size > 0 || len == 0 || len < x.plan.len) return result;
    result = transaction_run(j, &x);
    if (!x.is_misfit) buf_remove_prefix(&j->plan, len);
    return result;
}

enum mirror_result journal_apply(struct journal *j, struct bytes records)
{
    enum mirror_result result = MIRROR_OK;
    size_t len = 0;

    if (IS_MUTANT(tool_mutant, standby_record_late)) result = apply_separately(j, j->plan.len);
    buf_put(&j->plan, records.at, records.len);
    if (result == MIRROR_OK && j->head.size == 0)
        result = transaction_measure(j, buf_bytes(&j->plan), &len);
    if (result == MIRROR_OK && len == j->plan.len) {
        struct transaction x = {.head.state = RECORD_AT_CUT, .plan = buf_bytes(&j->plan)};
        result = transaction_run(j, &x);
        if (!x.is_misfit) j->plan.len = 0;
    }
    if (result != MIRROR_OK || j->plan.len == 0) return result;
    result = commit_journal(j, records);
    return result == MIRROR_OK ? journal_finish(j) : result;
}
