/* SPDX-License-Identifier: Apache-2.0 */
/* Converts between object names and generations, segments and claims. See layout.h. */
#include "backup/archive/layout.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/archive/archive.h"
#include "base/minmax.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "libclient/tool_mutant.h"

#define MARKER_NAME "continuous"
#define GENERATION_FORMAT "full-%06" PRIu32
#define CLAIM_FORMAT "writer-%" PRIu64 "-%016" PRIx64

bool archive_report_error(const struct archive *a)
{
    return print_failure("%s", object_store_error(a->store));
}

int archive_report_incomplete(const char *location)
{
    return print_problem("%s cannot be restored yet: its first full backup is not complete",
                         location);
}

/* Reads `prefix` and a number from the start of *text, and advances *text. */
static bool pop_number(const char **text, const char *prefix, int base, uint64_t *out)
{
    const size_t len = strlen(prefix);
    char *rest;

    if (strncmp(*text, prefix, len) != 0) return false;
    *out = strtoull(*text + len, &rest, base);
    const bool has_digits = rest > *text + len;
    *text = rest;
    return has_digits;
}

/* ---- the top level ---- */

static bool visit_top_level(void *context, const struct object_entry *entry)
{
    struct archive *a = context;
    const char *name = entry->name;
    uint64_t number, cluster;

    a->is_empty &= strcmp(name, "lost+found/") == 0;
    a->has_marker |= strcmp(name, MARKER_NAME) == 0;
    if (pop_number(&name, "full-", 10, &number)) {
        if (strcmp(name, "/") == 0 && number > 0 && number < UINT32_MAX)
            buf_put_u32(&a->generations, (uint32_t)number);
    } else if (pop_number(&name, "writer-", 10, &number) && pop_number(&name, "-", 16, &cluster) &&
               *name == 0 && number > a->epoch) {
        a->epoch = number;
        a->cluster = cluster;
    }
    return true;
}

static int compare_generations(const void *a, const void *b)
{
    return (load_u32le(a) > load_u32le(b)) - (load_u32le(a) < load_u32le(b));
}

/* Finds the newest generation that has segments. Free out->chain in either case. */
static bool list_newest_segments(struct archive *a, struct generation_objects *out)
{
    *out = (struct generation_objects){.chain = buf_new(a->mem)};
    for (size_t i = archive_n_generations(a); out->epoch == 0 && i-- > 0;) {
        buf_free(&out->chain);
        if (!archive_list_generation(a, archive_generation_at(a, i), out)) return false;
    }
    return true;
}

/* A folder named full-N proves nothing, and --keep must never delete another program's files. */
static bool recognize_contents(struct archive *a)
{
    struct generation_objects g;

    a->is_continuous_backup = a->has_marker || a->epoch != 0;
    if (a->is_continuous_backup) return true;
    const bool ok = list_newest_segments(a, &g);
    a->is_continuous_backup = g.epoch != 0;
    buf_free(&g.chain);
    return ok;
}

bool archive_list(struct archive *a)
{
    a->is_empty = true;
    a->has_marker = false;
    a->generations.len = 0;
    a->epoch = a->cluster = 0;
    if (!object_store_list(a->store, "", OBJECT_LIST_CHILDREN, visit_top_level, a))
        return archive_report_error(a);
    if (a->generations.len > 0)
        qsort(a->generations.at, archive_n_generations(a), sizeof(uint32_t), compare_generations);
    return recognize_contents(a);
}

bool archive_open(struct archive *a, struct mem *mem, const struct object_store_options *options)
{
    char error[OBJECT_ERROR_MAX];

    *a = (struct archive){mem, object_store_open(mem, options, error), options->location,
                          .generations = buf_new(mem)};
    if (a->store == NULL) print_problem("%s", error);
    return a->store != NULL && archive_list(a);
}

bool archive_open_existing(struct archive *a, struct mem *mem, const char *location,
                           const char *key_file, bool allows_unencrypted)
{
    const struct object_store_options options = {.location = location, .key_file = key_file};

    if (!archive_open(a, mem, &options)) return false;
    if (allows_unencrypted) object_store_allow_unencrypted(a->store);
    if (!a->is_continuous_backup)
        print_problem("%s is not a continuous backup; create one with `sennit backup --follow`",
                      location);
    return a->is_continuous_backup;
}

enum archive_presence archive_probe(const char *location)
{
    struct mem mem = memory_malloc_allocator();
    struct archive a;
    struct stat st;

    /* The caller reports a directory that cannot be opened. */
    if (!object_location_is_s3(location) &&
        (stat(location, &st) != 0 || !S_ISDIR(st.st_mode) || access(location, R_OK) != 0))
        return ARCHIVE_ABSENT;
    const bool is_open = archive_open(&a, &mem,
                                      &(struct object_store_options){.location = location});
    archive_close(&a);
    return !is_open                 ? ARCHIVE_UNREACHABLE
           : a.is_continuous_backup ? ARCHIVE_PRESENT
                                    : ARCHIVE_ABSENT;
}

void archive_close(struct archive *a)
{
    object_store_close(a->store);
    a->store = NULL;
    buf_free(&a->generations);
}

size_t archive_n_generations(const struct archive *a)
{
    return a->generations.len / sizeof(uint32_t);
}

uint32_t archive_generation_at(const struct archive *a, size_t i)
{
    check(i < archive_n_generations(a));
    return load_u32le(a->generations.at + i * sizeof(uint32_t));
}

const char *archive_generation_path(const struct archive *a, uint32_t number, char out[PATH_MAX])
{
    snprintf(out, PATH_MAX, "%s/" GENERATION_FORMAT, a->location, number);
    return out;
}

/* ---- the segments of a generation ---- */

static const char *name_in_generation(uint32_t number, const char *name, char out[OBJECT_NAME_MAX])
{
    snprintf(out, OBJECT_NAME_MAX, GENERATION_FORMAT "/%s", number, name);
    return out;
}

const char *segment_object_name(const struct segment_name *s, char out[OBJECT_NAME_MAX])
{
    snprintf(out, OBJECT_NAME_MAX, GENERATION_FORMAT "/segment-%08" PRIu32 "-%" PRIu64 "-%" PRIu64,
             s->generation, s->number, s->epoch, s->previous_epoch);
    return out;
}

size_t chain_length(const struct generation_objects *g)
{
    return g->chain.len / sizeof(struct segment_name);
}

const struct segment_name *chain_at(const struct generation_objects *g, size_t i)
{
    check(i < chain_length(g));
    return (const struct segment_name *)(const void *)g->chain.at + i;
}

static bool visit_generation(void *context, const struct object_entry *entry)
{
    struct generation_objects *g = context;
    const char *name = strchr(entry->name, '/') + 1;
    struct segment_name s = {.generation = g->number};
    uint64_t number;

    g->modified_ms = max_i64(g->modified_ms, entry->modified_ms);
    g->is_deleted |= strcmp(name, "deleted") == 0;
    g->is_format1 |= strcmp(name, "end") == 0 || strcmp(name, "base/") == 0;
    if (pop_number(&name, "segment-", 10, &number) && number > 0 && number < UINT32_MAX &&
        pop_number(&name, "-", 10, &s.epoch) && pop_number(&name, "-", 10, &s.previous_epoch) &&
        *name == 0) {
        s.number = (uint32_t)number;
        g->epoch = max_u64(g->epoch, s.epoch);
        buf_put(&g->chain, &s, sizeof s);
        if (entry->may_be_archived &&
            (s.epoch != g->maybe_archived.epoch ? s.epoch > g->maybe_archived.epoch
                                                : s.number > g->maybe_archived.number))
            g->maybe_archived = s;
    }
    return true;
}

/* Appends all segments of a generation to out->chain. */
static bool list_segments(struct archive *a, uint32_t number, struct generation_objects *out)
{
    char prefix[OBJECT_NAME_MAX];

    *out = (struct generation_objects){.number = number, .chain = buf_new(a->mem)};
    return object_store_list(a->store, name_in_generation(number, "", prefix), OBJECT_LIST_CHILDREN,
                             visit_generation, out) ||
           archive_report_error(a);
}

static int compare_segments(const void *a, const void *b)
{
    const struct segment_name *x = a, *y = b;

    if (x->number != y->number) return x->number < y->number ? -1 : 1;
    return (x->epoch > y->epoch) - (x->epoch < y->epoch);
}

/* Reduces the sorted segments to the chain. After a hole, the search continues with the highest
 * epoch that can precede the hole. The chain is collected at the end of the array. */
static void select_chain(struct generation_objects *g)
{
    struct segment_name *all = (void *)g->chain.at;
    const size_t n = chain_length(g);
    size_t i = n, first = n;
    uint64_t epoch = g->epoch;

    while (all[i - 1].epoch != epoch)
        i--;
    uint32_t wanted = all[i - 1].number;
    while (i-- > 0) {
        const struct segment_name s = all[i];
        if (IS_MUTANT(tool_mutant, archive_chain_mixes_epochs)) {
            if (i > 0 && all[i - 1].number == s.number) continue;
            epoch = s.epoch;
        }
        if (s.number > wanted || s.epoch > epoch || (s.number == wanted && s.epoch < epoch))
            continue;
        if (s.number < wanted) {
            g->missing = s.number + 1;
            first = n;
        }
        all[--first] = s;
        wanted = s.number - 1;
        epoch = s.previous_epoch;
    }
    if (wanted > 0) {
        g->missing = 1;
        first = n;
    }
    buf_remove_prefix(&g->chain, first * sizeof *all);
}

bool archive_list_generation(struct archive *a, uint32_t number, struct generation_objects *out)
{
    if (!list_segments(a, number, out)) return false;
    out->is_deleted |= !out->is_format1 && out->chain.len == 0;
    if (out->chain.len == 0) return true;
    qsort(out->chain.at, chain_length(out), sizeof(struct segment_name), compare_segments);
    select_chain(out);
    return true;
}

/* ---- writing and deleting ---- */

static const char *claim_name(uint64_t epoch, uint64_t cluster, char out[OBJECT_NAME_MAX])
{
    snprintf(out, OBJECT_NAME_MAX, CLAIM_FORMAT, epoch, cluster);
    return out;
}

static enum object_result try_key(struct archive *a, const char *name)
{
    struct object_reader *reader;
    const enum object_result result = object_reader_open(a->store, name, OBJECT_FRAMED, &reader);

    object_reader_close(reader);
    return result;
}

bool archive_check_key(struct archive *a)
{
    char name[OBJECT_NAME_MAX];
    /* The claim of --accept-source names no cluster, and is written without a key. */
    enum object_result result = a->epoch == 0 || a->cluster == 0
                                    ? OBJECT_NOT_FOUND
                                    : try_key(a, claim_name(a->epoch, a->cluster, name));

    if (result == OBJECT_NOT_FOUND || result == OBJECT_ARCHIVED) {
        struct generation_objects g;
        const bool is_listed = list_newest_segments(a, &g);
        if (is_listed && chain_length(&g) > 0)
            result = try_key(a, segment_object_name(chain_at(&g, chain_length(&g) - 1), name));
        buf_free(&g.chain);
        if (!is_listed) return false;
    }
    return (result != OBJECT_WRONG_KEY && result != OBJECT_FAILED) || archive_report_error(a);
}

static bool put_empty_object(struct archive *a, const char *name, bool may_exist)
{
    const enum object_result result = object_store_put(a->store, name, OBJECT_FRAMED, BYTES_OF(""));

    return result == OBJECT_OK || (result == OBJECT_EXISTS && may_exist) || archive_report_error(a);
}

bool archive_claim(struct archive *a, uint64_t epoch, uint64_t cluster)
{
    char name[OBJECT_NAME_MAX];

    if (!a->has_marker && !put_empty_object(a, MARKER_NAME, true)) return false;
    if (a->epoch == epoch) return true;
    if (!put_empty_object(a, claim_name(epoch, cluster, name), false)) return false;
    /* Only the latest claim counts, so a backup needs no right to delete the others. */
    if (a->epoch != 0) (void)!object_store_delete(a->store, claim_name(a->epoch, a->cluster, name));
    return true;
}

bool archive_delete_generation(struct archive *a, uint32_t number)
{
    static const char *const prefixes[] = {"segment-", "base/", "end", ""};
    char name[OBJECT_NAME_MAX];

    if (!put_empty_object(a, name_in_generation(number, "deleted", name), true)) return false;
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (!object_store_delete_prefix(a->store, name_in_generation(number, prefixes[i], name)))
            return archive_report_error(a);
    return true;
}

bool archive_delete_segments(struct archive *a, uint32_t number, uint64_t first_epoch,
                             uint64_t last_epoch)
{
    struct generation_objects g;
    char name[OBJECT_NAME_MAX];
    bool ok = list_segments(a, number, &g);

    if (ok && g.chain.len > 0)
        qsort(g.chain.at, chain_length(&g), sizeof(struct segment_name), compare_segments);
    /* The last segment goes first, so that an interruption leaves no hole. */
    for (size_t i = chain_length(&g); ok && i-- > 0;)
        ok = chain_at(&g, i)->epoch < first_epoch || chain_at(&g, i)->epoch > last_epoch ||
             object_store_delete(a->store, segment_object_name(chain_at(&g, i), name)) ||
             archive_report_error(a);
    buf_free(&g.chain);
    return ok;
}
