/* SPDX-License-Identifier: Apache-2.0 */
/* The tests of snapshots and backups that store_suite.h runs on each storage engine. */
#include "suite_fixture.h"

/* ---- snapshots ---- */

struct transfer {
    struct suite_fixture *w;
    struct store *to;
    struct store_snapshot *from;
    uint64_t offset;
    bool end;
};

static const struct group_id copy_group = {4};

static struct store *open_copy(struct suite_fixture *w, bool expect)
{
    const struct store_config config = {
        .group = copy_group, .kv = w->engine.kv, .mem = &w->mem, .read_cache = &w->read_cache};
    bool found;
    struct store *s = store_open(&config, &found);

    assert_int_equal(found, expect);
    return s;
}

static struct transfer transfer_begin(struct suite_fixture *w, struct store *to)
{
    struct transfer t = {.w = w, .to = to, .from = store_snapshot_open(w->store)};

    assert_non_null(t.from);
    const struct store_base base = store_snapshot_base(t.from);
    assert_int_equal(base.index.v, w->base.index);
    store_install_begin(to, &base);
    return t;
}

/* Transfers one piece of the snapshot, and sometimes reads the piece twice. Returns false
 * after the last piece. */
static bool transfer_step(struct transfer *t)
{
    struct buf out = buf_new(&t->w->mem), again = buf_new(&t->w->mem);
    const size_t max = prng_range(&t->w->rng, 1, prng_chance(&t->w->rng, 900) ? 262144 : 40);
    bool end;

    assert_false(t->end);
    store_snapshot_read(t->from, t->offset, max, &out, &t->end);
    if (prng_chance(&t->w->rng, 300)) {
        store_snapshot_read(t->from, t->offset, max, &again, &end);
        assert_true(bytes_equal(buf_bytes(&out), buf_bytes(&again)));
        assert_int_equal(end, t->end);
    }
    assert_true(out.len == max || t->end);
    assert_int_equal(store_install_offset(t->to), t->offset);
    const enum store_install_result r = store_install_receive(t->to, buf_bytes(&out));
    assert_int_equal(r, t->end ? STORE_INSTALL_COMPLETE : STORE_INSTALL_MORE);
    t->offset += out.len;
    buf_free(&out);
    buf_free(&again);
    return !t->end;
}

static void transfer_end(struct transfer *t)
{
    store_snapshot_close(t->from);
}

static void transfer_all(struct suite_fixture *w, struct store *to)
{
    struct transfer t = transfer_begin(w, to);

    for (bool more = true; more;) {
        more = transfer_step(&t);
        for (struct kv_job *job; (job = store_install_job(to)) != NULL;) {
            assert_false(store_poll_installed(to));
            if (prng_chance(&w->rng, 200))
                fail_job(w, to, job);
            else
                do_job(w, to, job);
        }
    }
    assert_true(store_poll_installed(to));
    assert_false(store_poll_installed(to));
    transfer_end(&t);
}

static void fill_store_and_checkpoint(struct suite_fixture *w)
{
    for (int i = 0; i < 600; i++) {
        struct model_op op = random_op(w, last_model_index(w) + 1);
        if (op.kind != EFFECT_FLUSH) apply(w, op);
        if (i % 200 == 100) checkpoint(w);
    }
    put(w, USER_KEYS - 1, VALUE_LARGEST, 0);
    checkpoint(w);
}

void installed_snapshot_equals_its_source(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 5);
    assert_null(store_snapshot_open(w->store));
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    uint64_t n, n_copy;

    transfer_all(w, copy);
    assert_lookups_match_model(copy, &w->base);
    assert_iteration_matches_model(copy, &w->base);
    assert_int_equal(digest_of(w, copy, &n_copy), digest_of(w, w->store, &n));
    assert_int_equal(n, n_copy);
    assert_int_equal(n, store_key_count(w->store));

    /* Install a second snapshot over the first, whose data is then swept. The copy is
     * independent of the source. */
    put(w, 3, 77, 0);
    checkpoint(w);
    assert_true(digest_of(w, w->store, &n) != digest_of(w, copy, &n_copy));
    transfer_all(w, copy);
    sweep(w, copy);
    sweep(w, w->store);
    assert_lookups_match_model(copy, &w->base);
    assert_int_equal(digest_of(w, copy, &n_copy), digest_of(w, w->store, &n));
    assert_store_matches_model(w);

    store_free(copy);
    crash(w);
    copy = open_copy(w, true);
    assert_iteration_matches_model(copy, &w->base);
    do_job(w, copy, store_drop_job(copy));
    assert_int_equal(store_key_count(copy), 0);
    sweep(w, w->store);
    store_free(copy);
    store_free(open_copy(w, false));
    assert_engine_matches_model(w);
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

/* ---- a backup ---- */

static uint32_t key_index(struct bytes key)
{
    uint32_t k = 0;

    while (k < KEYS && !bytes_equal(key_bytes(k), key))
        k++;
    assert_true(k < KEYS);
    return k;
}

/* Asserts that `piece` matches the model's value at offset `at`. */
static void check_value(const struct model_item *c, uint64_t at, struct bytes piece)
{
    const struct bytes expected = value_of(c->seed, c->len);

    assert_true(at + piece.len <= expected.len);
    assert_true(piece.len == 0 || memcmp(expected.at + at, piece.at, piece.len) == 0);
}

static void check_record(struct model *m, const struct backup_record *r, uint32_t *k, uint64_t *at)
{
    switch (r->kind) {
    case BACKUP_HEAD:
        assert_int_equal(r->origin.group.v, 3);
        assert_int_equal(r->origin.index.v, m->index);
        assert_int_equal(r->origin.term.v, m->index / 100);
        return;
    case BACKUP_KEY:
        *k = key_index(r->key);
        *at = 0;
        assert_false(is_system(*k));
        assert_true(m->cells[*k].exists);
        m->cells[*k].exists = false; /* Each key may appear only once. */
        assert_int_equal(r->type, ITEM_STRING);
        assert_int_equal(r->expires_at_ms, m->cells[*k].expires_at_ms);
        assert_int_equal(r->length, m->cells[*k].len);
        break;
    case BACKUP_PIECE: break;
    /* These record kinds do not occur: the shard is not MODE multi and has only
     * strings. */
    case BACKUP_SIBLINGS:
    case BACKUP_PART: fail(); return;
    case BACKUP_TRAILER: assert_int_equal(r->n_keys, m->n_keys); return;
    }
    check_value(&m->cells[*k], *at, r->value);
    *at += r->value.len;
}

void export_contains_each_checkpointed_key_exactly_once(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 11);
    assert_null(store_export_open(&w->mem, w->engine.kv, w->group));
    fill_store_and_checkpoint(w);
    struct model m = w->base;
    struct store_export *x = store_export_open(&w->mem, w->engine.kv, w->group);
    assert_int_equal(store_export_base(x).index.v, m.index);
    assert_int_equal(store_export_key_count(x), m.n_keys);
    apply(w, (struct model_op){.index = w->committed.index + 1, .kind = EFFECT_FLUSH});
    put(w, 5, 99, 0);
    checkpoint(w);
    sweep(w, w->store);

    struct backup_reader reader = {0};
    struct buf piece = buf_new(&w->mem);
    uint32_t k = 0;
    uint64_t at = 0;
    while (store_export_read(x, 1 << 20, &piece)) {
        assert_true(piece.len <= 1 << 20);
        struct bytes in = buf_bytes(&piece);
        while (in.len > 0) {
            struct backup_record record;
            size_t used = 0;
            assert_int_equal(backup_read_record(&reader, in, &record, &used), BACKUP_OK);
            check_record(&m, &record, &k, &at);
            in = (struct bytes){in.at + used, in.len - used};
        }
        piece.len = 0;
    }
    assert_true(reader.has_trailer);
    for (uint32_t i = 0; i < KEYS; i++)
        assert_true(is_system(i) || !is_key(&m.cells[i]));
    buf_free(&piece);
    store_export_close(x);
    suite_fixture_free(w);
}

void equal_logs_produce_equal_digests(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 6);
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    transfer_all(w, copy);

    for (int i = 0; i < 300; i++) {
        const struct model_op op = random_op(w, last_model_index(w) + 1);
        const struct effect e = effect_of(&op);
        store_apply(copy, (struct log_index){op.index}, &e);
        apply(w, op);
        if (i % 70 == 50) checkpoint(w);
    }
    checkpoint(w);
    const struct store_base base = base_of(&w->committed);
    do_job(w, copy, store_checkpoint_job(copy, &base));
    uint64_t n, n_copy;
    assert_int_equal(digest_of(w, copy, &n_copy), digest_of(w, w->store, &n));
    assert_int_equal(n, n_copy);
    store_free(copy);
    suite_fixture_free(w);
}

void crash_during_snapshot_install_keeps_old_state(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 8);
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    transfer_all(w, copy);
    const struct model old_model = w->base;
    fill_store_and_checkpoint(w);

    struct transfer t = transfer_begin(w, copy);
    int batches = 0;
    while (batches < 2 && transfer_step(&t)) {
        struct kv_job *job = store_install_job(copy);
        if (job == NULL) continue;
        do_job(w, copy, job);
        batches++;
        /* The receiving store does not sweep an incoming snapshot. */
        assert_null(store_sweep_job(copy));
        sweep(w, w->store); /* Other stores do not sweep the incoming snapshot either. */
    }
    assert_int_equal(batches, 2);
    transfer_end(&t);
    assert_iteration_matches_model(copy, &old_model);
    store_free(copy);
    crash(w);

    copy = open_copy(w, true);
    assert_iteration_matches_model(copy, &old_model);
    /* Another shard's store cannot know that the transfer has ended, so it does not sweep
     * the partial snapshot. */
    assert_null(store_sweep_job(w->store));
    struct kv_job *job = store_sweep_job(copy);
    do_job(w, copy, job);
    sweep(w, copy);
    assert_iteration_matches_model(copy, &old_model);
    store_free(copy);
    suite_fixture_free(w);
}

void snapshot_install_can_be_aborted_midway(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 9);
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    struct transfer t = transfer_begin(w, copy);
    struct kv_job *job = NULL;

    while (job == NULL && transfer_step(&t))
        job = store_install_job(copy);
    assert_non_null(job);
    store_install_abort(copy);
    transfer_end(&t);
    assert_int_equal(run_engine_job(w, job), 0);
    store_job_done(copy, job, 0);
    assert_false(store_poll_installed(copy));
    sweep(w, copy);
    assert_engine_matches_model(w);
    transfer_all(w, copy);
    assert_iteration_matches_model(copy, &w->base);
    store_free(copy);
    suite_fixture_free(w);
}

void corrupt_snapshot_stream_is_refused(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 10);
    for (uint32_t k = 0; k < KEYS; k++)
        if (k % 6 == 0 && keys[k].len < 1000) put(w, k, 30, k % 4 == 0 && !is_system(k) ? 100 : 0);
    checkpoint(w);
    struct store *copy = open_copy(w, false);
    struct store_snapshot *from = store_snapshot_open(w->store);
    const struct store_base base = store_snapshot_base(from);
    struct buf stream = buf_new(&w->mem);
    bool end;

    store_snapshot_read(from, 0, 1 << 20, &stream, &end);
    assert_true(end);
    for (size_t at = 0; at < stream.len; at++) {
        stream.at[at] ^= (uint8_t)(1u << (at % 8));
        store_install_begin(copy, &base);
        assert_int_not_equal(store_install_receive(copy, buf_bytes(&stream)),
                             STORE_INSTALL_COMPLETE);
        assert_null(store_install_job(copy));
        stream.at[at] ^= (uint8_t)(1u << (at % 8));
    }
    struct store_base other = base;
    other.index.v++;
    store_install_begin(copy, &other);
    assert_int_equal(store_install_receive(copy, buf_bytes(&stream)), STORE_INSTALL_INVALID);
    store_install_begin(copy, &base);
    assert_int_equal(store_install_receive(copy, buf_bytes(&stream)), STORE_INSTALL_COMPLETE);
    assert_int_equal(store_install_receive(copy, BYTES_OF("x")), STORE_INSTALL_INVALID);
    store_snapshot_close(from);
    buf_free(&stream);
    store_free(copy);
    suite_fixture_free(w);
}

/* Recomputes the chain of checksums after the stream's records were modified. */
static void recompute_stream_checksums(struct buf *stream)
{
    uint64_t chain = 0;

    for (size_t at = 0; at + 4 <= stream->len;) {
        const uint32_t len = load_u32le(stream->at + at);
        chain = hash64_seed((struct bytes){stream->at + at + 4, len}, chain);
        store_u64le(stream->at + at + 4 + len, chain);
        at += 12 + (size_t)len;
    }
}

void altered_snapshot_with_valid_checksums_does_not_crash(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 12);
    for (uint32_t k = 0; k < KEYS; k++)
        if (k % 5 == 0 && keys[k].len < 1000) put(w, k, 12, k % 4 == 0 && !is_system(k) ? 100 : 0);
    checkpoint(w);
    struct store *copy = open_copy(w, false);
    struct store_snapshot *from = store_snapshot_open(w->store);
    const struct store_base base = store_snapshot_base(from);
    struct buf good = buf_new(&w->mem), bad = buf_new(&w->mem);
    bool end;
    uint32_t refused = 0, tries = 0;

    store_snapshot_read(from, 0, 1 << 20, &good, &end);
    for (size_t at = 0; at < good.len; at += 12 + load_u32le(good.at + at)) {
        const uint32_t len = load_u32le(good.at + at);
        for (uint32_t i = 0; i < len; i++) {
            bad.len = 0;
            buf_put(&bad, good.at, good.len);
            bad.at[at + 4 + i] ^= (uint8_t)prng_range(&w->rng, 1, 255);
            recompute_stream_checksums(&bad);
            store_install_begin(copy, &base);
            tries++;
            if (store_install_receive(copy, buf_bytes(&bad)) == STORE_INSTALL_INVALID) {
                refused++;
                assert_null(store_install_job(copy));
                continue;
            }
            if (i % 16 == 0) do_job(w, copy, store_install_job(copy));
            struct key_position position;
            struct bytes key;
            struct item item;
            (void)store_next_key(copy, (struct key_position){0}, 1, &position, &key, &item);
        }
    }
    assert_true(refused > tries / 4);
    assert_true(refused < tries); /* Changes inside a value cannot be detected. */
    store_snapshot_close(from);
    buf_free(&good);
    buf_free(&bad);
    store_free(copy);
    suite_fixture_free(w);
}
