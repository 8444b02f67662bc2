/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoders of resharding. Each input is decoded in four ways:
 *
 *  - As a MESSAGE_RESHARD (shard/reshard/batch.h). An accepted reply must encode to the same
 *    bytes. An accepted batch must contain only effects that a destination can log, and
 *    only locks that its leader can read.
 *  - As the reports of a RESHARD_REPORT command, whose states must be known.
 *  - As the metadata record "r", and as a record "h/" of the history. A refused record must
 *    change nothing. An accepted record must survive encoding, and the lookups. */
#include "base/check.h"
#include "controller/reshard/control.h"
#include "mem_test_alloc.h"
#include "meta/reshard.h"
#include "meta/reshard_codec.h"
#include "shard/reshard/batch.h"
#include "shard/reshard/reshard.h"
#include "shard/txn/record_codec.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Checks what logical/apply.c relies on. */
static void check_logical_effect(const struct effect *e)
{
    struct sibling_origin origin;
    struct dedup_value record;

    check(e->kind != EFFECT_IMPORT && e->kind != EFFECT_RENAME && e->kind != EFFECT_ADD);
    check(e->meta.len == 0 || (sibling_origin_decode(e->meta, &origin) && e->field.len == 0));
    check(e->kind != EFFECT_REMOVE_RANGE || e->field.len > 0);
    if ((e->flags & EFFECT_SYSTEM) == 0 || reshard_is_inherited_item(e->key)) return;
    check(e->kind == EFFECT_PUT && dedup_value_decode(e->value, &record));
    check(e->key.len > (e->key.at[0] == SYSTEM_DEDUP ? 1 : 3));
}

static void check_batch(const struct reshard_batch *batch, struct buf *encoded)
{
    const bool is_logical = (batch->record.flags & STREAM_IS_LOGICAL) != 0;
    struct cursor in = cursor_of(batch->logged);
    struct reshard_batch again;
    struct lock_record lock;
    struct effect e;

    check(reshard_entry_is_batch(batch->logged));
    check(effect_decode(&in, &e) == EFFECT_OK);
    while (effect_decode(&in, &e) == EFFECT_OK) {
        check((e.flags & EFFECT_SYSTEM) == 0 && e.kind != EFFECT_FLUSH);
        if (is_logical) check_logical_effect(&e);
    }
    check(cursor_remaining(&in) == 0);
    for (in = cursor_of(batch->merged); effect_decode(&in, &e) == EFFECT_OK;) {
        check((e.flags & EFFECT_SYSTEM) != 0 && (is_logical || batch_allows_system_effect(&e)));
        if (is_logical) check_logical_effect(&e);
        if (e.kind == EFFECT_PUT && e.key.at[0] == SYSTEM_LOCK) check(lock_decode(e.value, &lock));
    }
    check(cursor_remaining(&in) == 0);

    stream_record_encode(encoded, &batch->record);
    check(encoded->len == batch_header_bytes(&batch->record));
    check(reshard_batch_decode(buf_bytes(encoded), &again));
    check(again.record.id == batch->record.id && again.record.sequence == batch->record.sequence &&
          again.record.round == batch->record.round && again.record.flags == batch->record.flags);
}

static void fuzz_message(struct mem *mem, struct bytes input)
{
    struct buf encoded = buf_new(mem);
    struct reshard_message message;

    if (!reshard_message_decode(input, &message)) return;
    if (message.is_reply) {
        reshard_message_encode_reply(&encoded, &message.reply);
        check(bytes_equal(buf_bytes(&encoded), input));
    } else {
        check_batch(&message.batch, &encoded);
    }
    buf_free(&encoded);
}

static void fuzz_reports(struct bytes input)
{
    enum { REPORT_BYTES_MIN = 4 + 4 + 8 + 1 + 1 + 5 * 8 };
    struct cursor in = cursor_of(input);
    struct reshard_report report;

    for (size_t n = 1; reshard_report_decode(&in, &report); n++) {
        check(cursor_remaining(&in) + n * REPORT_BYTES_MIN <= input.len);
        check(report.state >= RESHARD_STATE_COPYING && report.state < RESHARD_STATE_END);
        check(reshard_failure_text(report.failure) != NULL);
    }
}

/* Returns the value of the only effect in `effects`. */
static struct bytes value_of(const struct buf *effects)
{
    struct cursor in = cursor_of(buf_bytes(effects));
    struct effect e;

    check(effect_decode(&in, &e) == EFFECT_OK && cursor_remaining(&in) == 0);
    return e.value;
}

/* Checks that the first and the last destination have sources among `sources`. */
static void check_origins(const struct meta *m, struct group_list sources,
                          struct group_range destinations)
{
    const uint32_t ends[] = {0, destinations.n - 1};
    struct reshard_origin origin;

    for (size_t i = 0; i < sizeof ends / sizeof *ends; i++) {
        const struct group_id group = {destinations.first.v + ends[i]};
        check(meta_reshard_find_origin(m, group, &origin) && origin.sources.n > 0);
        check(origin.sources.at + origin.sources.n <= sources.at + sources.n);
    }
}

static void put_record(struct buf *effects, const struct meta *m)
{
    const struct reshard_record record = reshard_record_from_meta(m);

    reshard_record_put(effects, m, &record);
}

/* A keyspace has several encodings, so only the second encoding must equal the first. */
static void fuzz_record(struct meta *m, struct bytes input)
{
    struct buf first = buf_new(m->mem), second = buf_new(m->mem);

    if (!reshard_record_apply(m, input)) {
        check(m->reshard.id == 0 && m->reshard.round == 0 && m->staging.id == 0);
        return;
    }
    check(reshard_phase_name(m->reshard.phase) != NULL);
    check(reshard_failure_text(m->reshard.failure) != NULL);
    if (meta_reshard_is_copying(m)) check_origins(m, m->reshard.sources, m->reshard.destinations);
    put_record(&first, m);
    check(reshard_record_apply(m, value_of(&first)));
    put_record(&second, m);
    check(bytes_equal(buf_bytes(&first), buf_bytes(&second)));
    buf_free(&first);
    buf_free(&second);
}

static void fuzz_cutover(struct meta *m, struct bytes input)
{
    /* The key must repeat the first destination, which is at this offset of the value. */
    enum { FIRST_AT = 1 + 1 + 4 + 8 };
    const uint32_t first = input.len >= FIRST_AT + 4 ? load_u32le(input.at + FIRST_AT) : 0;
    struct buf encoded = buf_new(m->mem);

    if (!reshard_cutover_apply(m, first, input)) {
        check(m->n_cutovers == 0);
        return;
    }
    check(!reshard_cutover_apply(m, first + 1, input));
    check(reshard_cutover_apply(m, first, input) && m->n_cutovers == 1);
    const struct meta_cutover *c = m->cutovers;
    check_origins(m, c->sources, c->destinations);
    for (uint32_t i = 0; i < c->sources.n; i++)
        check(meta_reshard_successor_shards(m, c->sources.at[i]).n <= c->destinations.n);
    reshard_append_cutover_put(&encoded, c);
    check(bytes_equal(value_of(&encoded), input));
    reshard_cutover_remove(m, first);
    check(m->n_cutovers == 0);
    buf_free(&encoded);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct bytes input = {data, size};
    struct mem mem = mem_for_test();
    struct meta meta;

    fuzz_message(&mem, input);
    fuzz_reports(input);
    meta_init(&meta, &mem, META_FEATURE_LEVEL_MAX);
    fuzz_cutover(&meta, input);
    fuzz_record(&meta, input);
    meta_free(&meta);
    check(mem.used == 0);
    return 0;
}
