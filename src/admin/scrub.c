/* SPDX-License-Identifier: Apache-2.0 */
/* Schedules the background scrub and saves its progress. See scrub.h.
 *
 * The value under the key 'S' is:
 *
 *      u8 flags (1: a pass is running, 2: the last pass to start adds checksums)
 *      u64 start of the last pass   u64 end of the last complete pass (Unix times in ms)
 *      u64 records without checksums after that pass
 *      u64 steps, u64 records and u64 records without checksums of the running pass
 *      the key at which the running pass continues */
#include "admin/scrub.h"

#include "base/mutation.h"
#include "base/utf8.h"
#include "context/out_of_space.h"
#include "context/shell_command.h"
#include "controller/reconcile/integrity.h"
#include "shard/replica/corruption.h"
#include "store/disk/scrub_step.h"

#define PROGRESS_KEY BYTES_OF("S")

enum {
    STEP_RECORDS = 1024,
    STEP_MS = 100,
    SAVE_STEPS = 100,
    /* A new pass begins at least this long after the start of the server, whose disk is busy
     * with recovery and cache misses at first. */
    START_DELAY_MS = 60 * 1000,
    FLAG_RUNNING = 1,
    FLAG_ADDS_CHECKSUMS = 2,
    LOGGED_KEY_BYTES = 200,
};

struct scrub_progress {
    uint8_t flags;
    uint64_t started_ms, completed_ms, last_without_checksum;
    uint64_t steps, records, without_checksum;
};

struct scrub {
    struct kv_job job; /* Must be the first field. Its id is 0 unless the job is running. */
    struct scrub_step step;
    struct scrub_progress progress;
    struct buf encoded_progress; /* The encoded progress that the running job writes, or empty. */
    bool is_loaded, has_checksums;
    uint64_t passes, records, recovered;
};

void scrub_init(struct server *s)
{
    s->scrub = mem_alloc_zeroed(s->mem, sizeof *s->scrub);
    s->scrub->encoded_progress = buf_new(s->mem);
    scrub_step_init(&s->scrub->step, s->mem);
}

void scrub_free(struct server *s)
{
    scrub_step_free(&s->scrub->step, s->config.kv);
    buf_free(&s->scrub->encoded_progress);
    mem_free(s->mem, s->scrub, sizeof *s->scrub);
}

void scrub_enable_checksums(struct server *s)
{
    s->scrub->has_checksums = true;
}

/* ---- reporting ---- */

void scrub_report_corrupt_record(struct server *s, struct bytes engine_key)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL || !store_report_corrupt(shard_store(gs->shard), engine_key))
            continue;
        group_state_mark_dirty(s, gs);
        return;
    }
    /* Items, value pieces and quarantine lists that belong to no replica are obsolete and will be
     * deleted, so their corruption is not logged. */
    if (engine_key.at[0] != 'D' && engine_key.at[0] != 'P' && engine_key.at[0] != 'Q')
        server_log(s, LOG_ERROR,
                   "corrupt record in the store: an internal record of kind 0x%02x "
                   "cannot be recovered; check the disk and replace this server",
                   engine_key.at[0]);
}

static void log_lost_ranges(struct server *s, uint32_t shard)
{
    struct buf advice = buf_new(s->mem);
    char dir[OUT_OF_SPACE_PATH_MAX];

    if (shard != META_GROUP) {
        buf_putf(&advice,
                 ", or to give up those records, stop this server and run: "
                 "sennit store accept-loss --shard %u --yes --data ",
                 shard);
        if (!server_read_host_text(s, "data", dir, sizeof dir) ||
            !shell_put_word(&advice, bytes_of_str(dir)))
            buf_putf(&advice, "DIR");
    }
    buf_put_u8(&advice, 0);
    server_log(s, LOG_ERROR,
               "corrupt record in shard %u: a corrupt file has destroyed a range of records; "
               "check the disk; see docs/operations/runbook.md; if no other replica repairs the "
               "shard, restore a backup%s",
               shard, (const char *)advice.at);
    buf_free(&advice);
}

static void log_corruption_finding(struct server *s, unsigned shard, struct corruption_event f)
{
    char key[LOGGED_KEY_BYTES];

    /* Report a corrupt key of the meta shard as an internal record, because clients cannot
     * overwrite or delete that key. */
    if (shard == META_GROUP && f.kind == CORRUPTION_KEY) f.kind = CORRUPTION_SYSTEM_ITEM;
    switch (f.kind) {
    case CORRUPTION_KEY: {
        const int len = (int)utf8_escape(&f.key, key, sizeof key);
        server_log(s, LOG_ERROR,
                   "corrupt record in shard %u: the stored data of key '%.*s%s' failed its "
                   "checksum; check the disk; if no other replica repairs the key, "
                   "overwrite it with SET or remove it with DEL",
                   shard, len, key, f.key.len > 0 ? "..." : "");
        break;
    }
    case CORRUPTION_COLLECTION:
        server_log(s, LOG_ERROR,
                   "corrupt record in shard %u: a page of a collection failed its checksum; "
                   "check the disk; the key is logged when a command or SCAN meets it",
                   shard);
        break;
    case CORRUPTION_SYSTEM_ITEM:
        server_log(s, LOG_ERROR,
                   "corrupt record in shard %u: an internal record, such as a lock or a "
                   "request id, failed its checksum; check the disk",
                   shard);
        break;
    case CORRUPTION_MISSING_RECORDS:
        server_log(s, LOG_ERROR,
                   "corrupt record in shard %u: some stored records were not found; check "
                   "the disk; if no other replica repairs the shard, restore a backup",
                   shard);
        break;
    case CORRUPTION_LOST_RANGES: log_lost_ranges(s, shard); break;
    case CORRUPTION_HALTED:
        server_log(s, LOG_ERROR,
                   "halted the replica of shard %u: it cannot continue without a corrupt "
                   "record; if no other replica repairs it, see docs/operations/runbook.md",
                   shard);
        break;
    }
}

void scrub_log_findings(struct server *s, const struct group_state *gs)
{
    struct corruption_event f;

    while (store_next_corruption_event(shard_store(gs->shard), &f))
        log_corruption_finding(s, gs->group.v, f);
}

uint64_t scrub_count_corrupt_records(const struct server *s)
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < s->n_groups; i++) {
        if (s->all_groups[i]->shard == NULL) continue;
        const struct store_corruption c = store_corruption_status(
            shard_store(s->all_groups[i]->shard));
        n += c.count > 0 ? c.count : c.is_halted;
    }
    return n;
}

struct scrub_status scrub_get_status(const struct server *s)
{
    const struct scrub *scrub = s->scrub;
    const struct scrub_progress *p = &scrub->progress;
    const bool is_running = (p->flags & FLAG_RUNNING) != 0;
    const uint64_t all = s->engine.records > p->records ? s->engine.records : p->records + 1;

    return (struct scrub_status){
        .is_running = is_running && s->config.limits.scrub_interval_ns != 0,
        .percent = is_running ? 100 * p->records / all : 0,
        .completed_ms = p->completed_ms,
        .without_checksum = p->last_without_checksum,
        .passes = scrub->passes,
        .records = scrub->records,
        .recovered = scrub->recovered,
    };
}

/* ---- the saved progress ---- */

static void load_scrub_progress(struct server *s)
{
    struct scrub *scrub = s->scrub;
    struct scrub_progress p;
    struct bytes value;

    scrub->is_loaded = true;
    if (!s->config.kv.ops->get(s->kv_reader, PROGRESS_KEY, &value) || kv_is_corrupt(value)) return;
    struct cursor in = cursor_of(value);
    if (!get_u8(&in, &p.flags) || !get_u64(&in, &p.started_ms) || !get_u64(&in, &p.completed_ms) ||
        !get_u64(&in, &p.last_without_checksum) || !get_u64(&in, &p.steps) ||
        !get_u64(&in, &p.records) || !get_u64(&in, &p.without_checksum) ||
        cursor_remaining(&in) == 0)
        return;
    scrub->progress = p;
    scrub->step.adds_checksums = (p.flags & FLAG_ADDS_CHECKSUMS) != 0;
    engine_key_set(&scrub->step.next, (struct bytes){in.at, cursor_remaining(&in)});
}

static void encode_scrub_progress(struct scrub *scrub)
{
    const struct scrub_progress *p = &scrub->progress;
    const uint64_t fields[] = {p->started_ms, p->completed_ms, p->last_without_checksum,
                               p->steps,      p->records,      p->without_checksum};

    buf_put_u8(&scrub->encoded_progress, p->flags);
    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++)
        buf_put_u64(&scrub->encoded_progress, fields[i]);
    buf_put(&scrub->encoded_progress, scrub->step.next.at, scrub->step.next.len);
}

/* ---- steps ---- */

static int run_scrub_job(struct kv_job *job, struct kv_txn *txn)
{
    struct scrub *scrub = (struct scrub *)(void *)job;

    if (!job->writes) {
        scrub_step_verify(&scrub->step, job->ops);
        return 0;
    }
    const int rc = scrub_step_rewrite(&scrub->step, job->ops, txn);
    return rc != 0 ? rc : job->ops->put(txn, PROGRESS_KEY, buf_bytes(&scrub->encoded_progress));
}

static void start_scrub_job(struct server *s, bool writes)
{
    s->scrub->job = (struct kv_job){
        .run = run_scrub_job, .writes = writes, .ops = s->config.kv.ops};
    server_submit_job(s, &s->scrub->job);
}

static bool is_scrub_pass_due(const struct server *s, uint64_t interval_ms)
{
    const struct scrub_progress *p = &s->scrub->progress;
    const uint64_t now_ms = (uint64_t)s->wall.ms;
    const uint64_t delay_ms = interval_ms < START_DELAY_MS ? interval_ms : START_DELAY_MS;

    if (s->now.ns - s->started.ns < delay_ms * NS_PER_MS) return false;
    if (s->scrub->has_checksums && (p->flags & FLAG_ADDS_CHECKSUMS) == 0) return true;
    /* A start time in the future means that the clock has been corrected. */
    return now_ms >= p->started_ms + interval_ms || p->started_ms > now_ms + interval_ms;
}

static void start_scrub_pass(struct server *s)
{
    struct scrub *scrub = s->scrub;
    struct scrub_progress *p = &scrub->progress;

    p->flags = FLAG_RUNNING | (scrub->has_checksums ? FLAG_ADDS_CHECKSUMS : 0);
    p->started_ms = (uint64_t)s->wall.ms;
    p->steps = p->records = p->without_checksum = 0;
    scrub->step.next = (struct engine_key){.len = 1};
    scrub->step.adds_checksums = scrub->has_checksums;
}

void scrub_on_tick(struct server *s)
{
    struct scrub *scrub = s->scrub;
    const uint64_t interval_ns = s->config.limits.scrub_interval_ns;

    if (scrub->job.id != 0 || s->phase != PHASE_RUNNING) return;
    if (!scrub->is_loaded) load_scrub_progress(s);
    if (interval_ns == 0) return;
    if ((scrub->progress.flags & FLAG_RUNNING) == 0) {
        if (!is_scrub_pass_due(s, interval_ns / NS_PER_MS)) return;
        start_scrub_pass(s);
    }
    scrub->step.records_max = STEP_RECORDS;
    scrub->step.bug_skips = IS_MUTANT(s->config.mutant, scrub_skips_records);
    scrub_step_open(&scrub->step, s->config.kv);
    start_scrub_job(s, false);
}

/* Processes the results of a scrub step. Returns true if a storage job must write afterwards. */
static bool finish_scrub_step(struct server *s)
{
    struct scrub *scrub = s->scrub;
    struct scrub_step *step = &scrub->step;
    struct scrub_progress *p = &scrub->progress;
    struct bytes key;

    scrub_step_close(step, s->config.kv);
    /* If an entire file is corrupt, report no individual records. The repair of that file
     * determines which records are affected. */
    if (s->config.kv.ops->status(s->config.kv.engine).has_corrupt_file) step->corrupt.len = 0;
    for (struct cursor in = cursor_of(buf_bytes(&step->corrupt)); get_blob(&in, &key);)
        scrub_report_corrupt_record(s, key);
    if (step->n_recovered > 0)
        server_log(s, LOG_WARNING,
                   "recovered %u records in the store whose bytes had changed; no data "
                   "is lost; check the disk",
                   step->n_recovered);
    scrub->records += step->n_records;
    scrub->recovered += step->n_recovered;
    p->steps++;
    p->records += step->n_records;
    if (!step->adds_checksums) p->without_checksum += step->n_unchecked;
    if (step->is_last) {
        p->flags &= (uint8_t)~FLAG_RUNNING;
        p->completed_ms = (uint64_t)s->wall.ms;
        p->last_without_checksum = p->without_checksum;
    }
    return step->is_last || step->rewrites.len > 0 || p->steps % SAVE_STEPS == 1;
}

/* A write that has failed for lack of space makes the server refuse writes for a moment. The
 * rest of the pass therefore only counts the records without checksums. */
static void on_scrub_write_failed(struct scrub *scrub)
{
    struct scrub_progress *p = &scrub->progress;

    if (scrub->step.adds_checksums) p->without_checksum += scrub->step.n_unchecked;
    if (scrub->step.is_last) p->last_without_checksum = p->without_checksum;
    scrub->step.adds_checksums = false;
}

bool scrub_on_job_done(struct server *s, const struct kv_job *job, int error)
{
    struct scrub *scrub = s->scrub;

    if (job != &scrub->job) return false;
    scrub->job.id = 0;
    if (error != 0) on_scrub_write_failed(scrub);
    if (!job->writes && finish_scrub_step(s)) {
        scrub->encoded_progress.len = 0;
        encode_scrub_progress(scrub);
        start_scrub_job(s, true);
        return true;
    }
    if (scrub->step.is_last) {
        scrub->passes++;
        integrity_compare_all_shards(s);
    } else if (scrub->progress.steps * STEP_MS * NS_PER_MS >
               s->config.limits.scrub_interval_ns / 2) {
        scrub_on_tick(s);
    }
    return true;
}
