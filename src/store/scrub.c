/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies all records of one store at full speed, for KEYSPACE CHECK. admin/scrub.c has
 * the slow scrub of the whole storage engine. */
#include "store/disk/scrub_step.h"
#include "store/quarantine.h"

enum { STEP_RECORDS = 8192 };

/* The kinds of storage engine key that a store's generation has (store.h). */
static const char key_kinds[] = "DPT";

struct store_scrub {
    struct scrub_step step;
    uint32_t gen;  /* The generation that is being verified. */
    uint32_t kind; /* An index into `key_kinds`. */
    bool is_active, must_restart;
};

void store_scrub_start(struct store *s)
{
    if (s->scrub == NULL) {
        s->scrub = mem_alloc_zeroed(s->config.mem, sizeof *s->scrub);
        scrub_step_init(&s->scrub->step, s->config.mem);
    }
    s->scrub->is_active = s->scrub->must_restart = true;
}

void store_scrub_free(struct store *s)
{
    if (s->scrub == NULL) return;
    scrub_step_free(&s->scrub->step, s->config.kv);
    mem_free(s->config.mem, s->scrub, sizeof *s->scrub);
}

bool store_is_scrubbing(const struct store *s)
{
    return s->scrub != NULL && s->scrub->is_active;
}

static void begin_key_kind(struct store_scrub *scrub, uint32_t kind)
{
    scrub->kind = kind;
    engine_key_for_prefix(&scrub->step.next, key_kinds[kind], scrub->gen);
    scrub->step.prefix_len = scrub->step.next.len;
    scrub->step.records_max = STEP_RECORDS;
}

static int run_scrub_job(struct kv_job *kv, struct kv_txn *txn)
{
    struct scrub_step *step = ((struct store_job *)kv)->scrub;

    if (kv->writes) return scrub_step_rewrite(step, kv->ops, txn);
    scrub_step_verify(step, kv->ops);
    return 0;
}

struct kv_job *store_scrub_job(struct store *s)
{
    struct store_scrub *scrub = s->scrub;

    if (!store_is_scrubbing(s) || store_has_job(s)) return NULL;
    const bool rewrites = scrub->step.rewrites.len > 0;
    if (!rewrites) scrub_step_open(&scrub->step, s->config.kv);
    if (!rewrites && (scrub->must_restart || scrub->gen != s->root.gen)) {
        scrub->must_restart = false;
        scrub->gen = s->root.gen;
        begin_key_kind(scrub, 0);
    }
    struct kv_job *kv = store_begin_job(s, JOB_SCRUB, run_scrub_job);
    kv->writes = rewrites;
    s->job->scrub = &scrub->step;
    return kv;
}

void store_scrub_on_job_done(struct store *s)
{
    struct store_scrub *scrub = s->scrub;
    struct scrub_step *step = &scrub->step;
    struct bytes key;

    if (s->job->kv.writes) {
        step->rewrites.len = 0;
    } else {
        scrub_step_close(step, s->config.kv);
        for (struct cursor in = cursor_of(buf_bytes(&step->corrupt)); get_blob(&in, &key);)
            (void)store_report_corrupt(s, key);
    }
    if (step->rewrites.len > 0 || !step->is_last || scrub->must_restart) return;
    if (key_kinds[scrub->kind + 1] != '\0')
        begin_key_kind(scrub, scrub->kind + 1);
    else
        scrub->is_active = false;
}
