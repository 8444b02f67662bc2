/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads the pages of a journal. See journal.h.
 *
 * The keys of a keyspace with REGIONS must not be stored in another region, but the journal's home
 * may be anywhere. So a page has zeros in place of such keys, and a *part* has those bytes. A part
 * is a record in a *host*, which is a keyspace with a leader that stays inside those regions.
 *
 *    page   blob hosts, and then the journal's bytes
 *    hosts  for each part: blob name of the host, u32 end of the part's last span in the page,
 *           u8 1 if the part has keys of another keyspace than the host
 *    part   for each span: u32 offset in the page, blob bytes
 *
 * A journal may drop a host. All spans in that host precede the DROP, and are no longer needed. */
#include "base/minmax.h"
#include "libclient/report.h"
#include "mirror/standby/journal.h"
#include "mirror/target/options.h"

struct part {
    struct target_keyspace *host;
    struct buf spans;
    uint32_t end;
    bool has_guests;
};

/* ---- choosing a host ---- */

static bool is_dropped(const struct journal *j, const struct target_keyspace *k)
{
    return carried_contains(buf_bytes(&j->dropped), "", bytes_of_str(k->name));
}

static bool can_host(const struct journal *j, const struct target_keyspace *host,
                     const struct target_keyspace *k)
{
    return host->exists && host->has_leader && !is_dropped(j, host) &&
           options_stay_in_regions((const char *)host->policy.at, (const char *)k->policy.at);
}

/* Finds a host for a keyspace that is being replaced, or whose mode cannot store records. */
static enum mirror_result find_other_host(struct journal *j, struct target_keyspace *k,
                                          struct target_keyspace **out)
{
    enum mirror_result result = MIRROR_OK;

    for (uint64_t at = 0; result == MIRROR_OK && (*out = target_next(j->target, &at)) != NULL;) {
        result = target_refresh_options(j->target, *out);
        if (result == MIRROR_OK && can_host(j, *out, k)) return MIRROR_OK;
    }
    if (result == MIRROR_OK && !k->has_warned_of_regions)
        print_problem("warning: changes of keyspace %s pass through keyspace %s, which may be "
                      "outside its REGIONS; give a keyspace of MODE raft those REGIONS",
                      k->name, j->home->name);
    k->has_warned_of_regions = true;
    return result;
}

/* Sets *out to the keyspace that must store the operation's payload, or to NULL for the page. */
static enum mirror_result choose_host(struct journal *j, const struct operation *op,
                                      struct target_keyspace **out)
{
    struct target_keyspace *k;

    *out = NULL;
    if (op->kind == OP_DROP) carried_set(&j->dropped, "", op->keyspace, true);
    if (op->kind == OP_DROP)
        carried_set(&j->dropped, "replaced/", op->keyspace, (op->flags & OP_REPLACES) != 0);
    if (op->kind != OP_EFFECTS && op->kind != OP_RENAME) return MIRROR_OK;
    enum mirror_result result = target_get(j->target, op->keyspace, &k);
    if (result == MIRROR_OK) result = target_refresh_options(j->target, j->home);
    if (result == MIRROR_OK) result = target_refresh_options(j->target, k);
    /* A keyspace that replaces another one gets its REGIONS. */
    const bool is_replaced = carried_contains(buf_bytes(&j->dropped), "replaced/", op->keyspace);
    if (result != MIRROR_OK || !k->exists || (is_dropped(j, k) && !is_replaced) ||
        can_host(j, j->home, k))
        return result;
    if (k->has_leader && !is_replaced) {
        *out = k;
        return MIRROR_OK;
    }
    if (!k->has_searched_for_host) result = target_get_all(j->target);
    k->has_searched_for_host = true;
    return result == MIRROR_OK ? find_other_host(j, k, out) : result;
}

/* ---- writing ---- */

static struct part *get_part(struct buf *parts, struct target_keyspace *host)
{
    size_t at = 0;

    while (at < parts->len && ((struct part *)(void *)(parts->at + at))->host != host)
        at += sizeof(struct part);
    if (at == parts->len)
        buf_put(parts, &(struct part){.host = host, .spans = buf_new(parts->mem)},
                sizeof(struct part));
    return (struct part *)(void *)(parts->at + at);
}

/* Moves those bytes of j->last_payload that are in `page` to a part. */
static void move_span(const struct journal *j, struct buf *page, struct buf *parts)
{
    const struct staged_payload *p = &j->last_payload;
    const uint64_t from = max_u64(p->from, j->head.size);
    const uint64_t to = min_u64(p->to, j->head.size + page->len);

    if (p->host == NULL || from >= to) return;
    struct part *part = get_part(parts, p->host);
    uint8_t *span = page->at + (from - j->head.size);
    buf_put_u32(&part->spans, (uint32_t)(from - j->head.size));
    buf_put_blob(&part->spans, (struct bytes){span, to - from});
    memset(span, 0, to - from);
    part->end = (uint32_t)(to - j->head.size);
    part->has_guests |= p->is_guest;
}

/* `page` is a copy of the first bytes of `rest`. */
static enum mirror_result move_spans(struct journal *j, struct bytes rest, struct buf *page,
                                     struct buf *parts)
{
    struct staged_payload *p = &j->last_payload;
    enum mirror_result result = MIRROR_OK;
    struct operation op;

    move_span(j, page, parts);
    while (result == MIRROR_OK && p->to < j->head.size + page->len) {
        struct cursor in = {rest.at + (p->to - j->head.size), rest.at + rest.len};
        check(plan_next(&in, &op));
        p->to = j->head.size + (size_t)(in.at - rest.at);
        p->from = p->to - op.payload.len;
        result = choose_host(j, &op, &p->host);
        p->is_guest = p->host != NULL && !bytes_equal_str(op.keyspace, p->host->name);
        move_span(j, page, parts);
    }
    return result;
}

/* Encodes the page's field `hosts`, and the parts for struct transaction. Frees the parts. */
static void encode_parts(struct journal *j, struct buf *parts, struct buf *hosts, struct buf *out)
{
    for (size_t at = 0; at < parts->len; at += sizeof(struct part)) {
        struct part *part = (struct part *)(void *)(parts->at + at);
        const struct bytes name = bytes_of_str(part->host->name);
        carried_set(&j->hosts, "", name, true);
        buf_put_blob(hosts, name);
        buf_put_u32(hosts, part->end);
        buf_put_u8(hosts, part->has_guests);
        buf_put_blob(out, name);
        buf_put_blob(out, buf_bytes(&part->spans));
        buf_free(&part->spans);
    }
    buf_free(parts);
}

enum mirror_result page_append(struct journal *j, enum mirror_record_state state, struct bytes rest,
                               struct bytes plan)
{
    const struct buf empty = buf_new(&j->target->mem);
    struct buf page = empty, parts = empty, hosts = empty, encoded_parts = empty, value = empty;

    if (j->head.size == 0) {
        j->last_payload = (struct staged_payload){0};
        j->hosts.len = j->dropped.len = 0;
    }
    buf_put(&page, rest.at, min_u64(rest.len, JOURNAL_PAGE_BYTES));
    enum mirror_result result = move_spans(j, rest, &page, &parts);
    encode_parts(j, &parts, &hosts, &encoded_parts);
    buf_put_blob(&value, buf_bytes(&hosts));
    buf_put(&value, page.at, page.len);
    struct transaction x = {.head = {state, .id = j->last_stamp, j->head.size + page.len},
                            .plan = plan,
                            .page = buf_bytes(&value),
                            .parts = buf_bytes(&encoded_parts),
                            .first_page = j->head.size / JOURNAL_PAGE_BYTES + 1,
                            .n_pages = 1};
    if (result == MIRROR_OK) result = transaction_run(j, &x);
    buf_free(&value);
    buf_free(&encoded_parts);
    buf_free(&hosts);
    buf_free(&page);
    return result;
}

/* ---- reading ---- */

enum mirror_result page_load_record(struct journal *j, const struct target_keyspace *k,
                                    uint64_t number)
{
    char name[MIRROR_RECORD_NAME_MAX];

    return target_call(
        j->target, k->database,
        WORDS(BYTES_OF("MIRROR"), BYTES_OF("LOAD"), journal_page_name(j, k, number, name)));
}

/* Returns false if the part is missing or malformed. */
static bool restore_spans(struct bytes part, struct buf *page)
{
    struct cursor in = cursor_of(part);
    struct bytes span;
    uint32_t at;

    do {
        if (!get_u32(&in, &at) || !get_blob(&in, &span) || at + span.len > page->len) return false;
        memcpy(page->at + at, span.at, span.len);
    } while (cursor_remaining(&in) > 0);
    return true;
}

/* Sets *is_complete to false if a part that is needed after the offset `skip` is lost. */
static enum mirror_result load_parts(struct journal *j, uint64_t number, struct cursor hosts,
                                     size_t skip, struct buf *page, bool *is_complete)
{
    struct target_keyspace *host;
    struct bytes name;
    uint32_t end;
    uint8_t has_guests;

    while (get_blob(&hosts, &name) && get_u32(&hosts, &end) && get_u8(&hosts, &has_guests)) {
        if (end <= skip) continue;
        enum mirror_result result = target_get(j->target, name, &host);
        if (result == MIRROR_OK && host->exists) result = page_load_record(j, host, number);
        if (result != MIRROR_OK) return result;
        /* The operations of a keyspace that the operator has dropped are skipped. */
        *is_complete &= host->exists ? restore_spans(j->target->reply->text, page) : !has_guests;
    }
    return MIRROR_OK;
}

enum mirror_result page_load(struct journal *j, uint64_t offset, struct buf *out, bool *is_complete)
{
    const uint64_t number = offset / JOURNAL_PAGE_BYTES + 1, skip = offset % JOURNAL_PAGE_BYTES;
    const size_t len = min_u64(j->head.size - (offset - skip), JOURNAL_PAGE_BYTES);
    enum mirror_result result = page_load_record(j, j->home, number);
    struct buf page = buf_new(out->mem), hosts = buf_new(out->mem);
    struct bytes listed;

    if (result != MIRROR_OK) return result;
    struct cursor in = cursor_of(j->target->reply->text);
    *is_complete = get_blob(&in, &listed) && cursor_remaining(&in) == len;
    if (!*is_complete) return MIRROR_OK;
    buf_put(&hosts, listed.at, listed.len);
    buf_put(&page, in.at, len);
    result = load_parts(j, number, cursor_of(buf_bytes(&hosts)), skip, &page, is_complete);
    buf_put(out, page.at + skip, len - skip);
    buf_free(&hosts);
    buf_free(&page);
    return result;
}
