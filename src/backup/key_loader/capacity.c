/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the size limits of a load for the admission check. See capacity.h. */
#include "backup/key_loader/capacity.h"

#include <stdio.h>
#include <string.h>

#include "backup/key_loader/attempt.h"
#include "base/minmax.h"
#include "libclient/report.h"

enum {
    WATCH_INTERVAL_MS = 100,
    SWEEP_WAIT_MS = 1000,
    ERROR_FACTOR = 4, /* The keys in flight may be this much larger than their estimates. */
};

/* What counts as the load's keys. */
enum capacity_stage { ALL_INPUT = 1, ALL_INPUT_AND_EXISTING, MISSING_KEYS, LOADED_KEYS };

/* ---- the keyspaces ---- */

/* Returns false, and leaves *out unchanged, if the cluster does not reply. */
static bool fetch_fill(struct cluster_link *link, const char *keyspace, struct keyspace_fill *out)
{
    const struct resp_value *info = link->is_open || link_reconnect(link)
                                        ? link_call(link,
                                                    COMMAND_WORDS("KEYSPACE", "INFO", keyspace))
                                        : NULL;

    if (info == NULL) return false;
    /* The first write to a numbered database creates its keyspace. */
    if (info->kind == VALUE_ERROR) return has_error_code(info, "NOKEYSPACE");
    *out = (struct keyspace_fill){row_get_count(info, "data_size"),
                                  row_get_count(info, "data_limit"),
                                  row_get_count(info, "evicted_keys")};
    return true;
}

struct keyspace_capacity *capacity_add_keyspace(struct load_capacity *c, const char *name)
{
    check(c->n_keyspaces < c->n_keyspaces_max);
    struct keyspace_capacity *k = &c->keyspaces[c->n_keyspaces++];

    snprintf(k->name, sizeof k->name, "%s", name);
    k->from = k->current = k->to = policy_default(MODE_RAFT);
    return k;
}

struct keyspace_capacity *capacity_keyspace(struct load_capacity *c, const char *name)
{
    for (struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++)
        if (strcmp(k->name, name) == 0) return k;
    return capacity_add_keyspace(c, name);
}

struct load_capacity capacity_open(struct mem *mem, enum move_kind kind, struct cluster_link *link,
                                   const struct manifest *layout, uint32_t n_more)
{
    struct load_capacity c = {
        .mem = mem, .kind = kind, .link = link, .n_keyspaces_max = layout->n_keyspaces + n_more};

    c.keyspaces = mem_alloc_zeroed(mem, c.n_keyspaces_max * sizeof *c.keyspaces);
    for (uint32_t i = 0; i < layout->n_keyspaces; i++) {
        struct keyspace_capacity *k = capacity_add_keyspace(&c, layout->keyspaces[i].name);
        k->current = k->to = policy_from_text(mem, layout->keyspaces[i].policy);
        if (policy_has_memory_options(&k->current)) (void)fetch_fill(link, k->name, &k->before);
        k->latest = k->before;
    }
    for (uint32_t i = 0; i < layout->n_shards; i++)
        c.keyspaces[layout->shards[i].keyspace].has_keys |= layout->shards[i].n_keys > 0;
    return c;
}

void capacity_close(struct load_capacity *c)
{
    if (c->keyspaces == NULL) return;
    mem_free(c->mem, c->keyspaces, c->n_keyspaces_max * sizeof *c->keyspaces);
    if (c->watch_link == NULL) return;
    link_close(c->watch_link);
    mem_free(c->mem, c->watch_link, sizeof *c->watch_link);
}

void capacity_add_key(struct keyspace_capacity *k, const struct key_shape *key)
{
    k->input_bytes += admission_key_bytes(key, k->to.mode);
    k->obstacles[admission_key_obstacle(key, k->to.mode)].count++;
}

/* ---- the limits ---- */

static bool have_same_limit(const struct keyspace_capacity *a, const struct keyspace_capacity *b)
{
    return a == b || (policy_shares_server_limit(&a->to) && policy_shares_server_limit(&b->to));
}

/* Returns the limit that the keyspaces with EVICT but no MAXMEMORY share, or 0 if it is unknown.
 * Each of them reports the size that it can reach without evictions, or more if it is small
 * (server/evict_memory.c). So the smallest difference from its size is the free space. */
static uint64_t shared_limit_bytes(const struct load_capacity *c, bool is_latest)
{
    uint64_t used_bytes = 0, free_bytes = UINT64_MAX;

    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++) {
        const struct keyspace_fill f = is_latest ? k->latest : k->before;
        if (!policy_shares_server_limit(is_latest ? &k->to : &k->current) || f.limit_bytes == 0)
            continue;
        used_bytes += f.data_bytes;
        free_bytes = min_u64(free_bytes, f.limit_bytes - min_u64(f.limit_bytes, f.data_bytes));
    }
    return free_bytes == UINT64_MAX ? 0 : used_bytes + free_bytes;
}

static void add_keyspace_to_size(const struct keyspace_capacity *k, enum capacity_stage stage,
                                 struct move_size *z)
{
    const struct keyspace_fill before = k->before, latest = k->latest;

    if (stage != ALL_INPUT || k->input_bytes == 0) z->live_bytes += before.data_bytes;
    if (stage == LOADED_KEYS) {
        const uint64_t bytes = latest.data_bytes + k->next_key_bytes;
        z->needed_bytes += bytes - min_u64(bytes, before.data_bytes);
        z->evicted_keys += latest.evicted_keys - min_u64(latest.evicted_keys, before.evicted_keys);
    } else {
        z->needed_bytes += stage == MISSING_KEYS && k->has_keys ? k->missing_bytes : k->input_bytes;
    }
}

static struct move describe_move(const struct load_capacity *c, const struct keyspace_capacity *k,
                                 enum capacity_stage stage)
{
    struct move_size z = {.accuracy = stage == LOADED_KEYS ? SIZE_MEASURED : SIZE_ESTIMATED,
                          .limit_bytes = k->to.maxmemory_bytes};

    if (policy_shares_server_limit(&k->to)) z.limit_bytes = shared_limit_bytes(c, false);
    if (policy_shares_server_limit(&k->to) && z.limit_bytes == 0)
        z.limit_bytes = shared_limit_bytes(c, true);
    for (const struct keyspace_capacity *e = c->keyspaces; e < c->keyspaces + c->n_keyspaces; e++)
        if (have_same_limit(k, e)) add_keyspace_to_size(e, stage, &z);
    /* Only a keyspace with MAXMEMORY or EVICT knows its size. */
    if (k->has_keys && !policy_has_memory_options(&k->current) && policy_has_memory_options(&k->to))
        z = (struct move_size){.accuracy = SIZE_UNKNOWN, .limit_bytes = UINT64_MAX};
    return (struct move){.kind = c->kind,
                         .keyspace = k->name,
                         .from = c->kind == MOVE_RESTORE ? &k->from : NULL,
                         .to = &k->to,
                         .ignores_regions = true,
                         .obstacles = k->obstacles,
                         .size = z};
}

/* Runs the check for each keyspace that receives keys. With `prints`, prints the result. */
static bool check_stage(const struct load_capacity *c, enum capacity_stage stage, bool prints)
{
    struct admission a = admission_new(c->mem);
    bool ok = true;

    for (uint32_t i = 0; ok && i < c->n_keyspaces; i++) {
        const struct keyspace_capacity *k = &c->keyspaces[i];
        if (k->input_bytes == 0 || (stage == LOADED_KEYS && k->to.evict == EVICT_NONE)) continue;
        const struct move move = describe_move(c, k, stage);
        ok = prints ? tool_admit_move(c->mem, &move) : admission_check(&move, &a);
    }
    admission_free(&a);
    return ok;
}

/* Works like check_stage(), but prints no warnings unless the load must stop. */
static bool repeat_check(const struct load_capacity *c, enum capacity_stage stage)
{
    return check_stage(c, stage, false) || check_stage(c, stage, true);
}

bool capacity_check(struct load_capacity *c)
{
    for (struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++)
        k->can_evict_live_keys = k->input_bytes > 0 && k->to.evict != EVICT_NONE &&
                                 describe_move(c, k, LOADED_KEYS).size.live_bytes > 0;
    return check_stage(c, ALL_INPUT, true);
}

bool capacity_needs_comparison(const struct load_capacity *c)
{
    return !check_stage(c, ALL_INPUT_AND_EXISTING, false);
}

bool capacity_check_missing_keys(const struct load_capacity *c)
{
    return repeat_check(c, MISSING_KEYS);
}

/* ---- during the load ---- */

/* Returns whether the load can cause evictions in keyspace `k`. */
static bool is_watched(const struct load_capacity *c, const struct keyspace_capacity *k)
{
    for (uint32_t i = 0; k->to.evict != EVICT_NONE && i < c->n_keyspaces; i++)
        if (c->keyspaces[i].input_bytes > 0 && have_same_limit(k, &c->keyspaces[i])) return true;
    return false;
}

static struct cluster_link *get_watch_link(struct load_capacity *c)
{
    if (c->watch_link != NULL) return c->watch_link;
    struct cli_target target = c->link->target;

    target.server = c->link->servers[c->link->current];
    c->watch_link = mem_alloc_zeroed(c->mem, sizeof *c->watch_link);
    if (!link_open(c->watch_link, &target, CALL_TIMEOUT_MS)) link_close(c->watch_link);
    return c->watch_link;
}

/* Reads the sizes of the watched keyspaces, and returns their sum. */
static uint64_t measure_keyspaces(struct load_capacity *c, bool warns)
{
    const uint64_t start_ms = clock_ms();
    uint64_t sum = 0;

    for (struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++) {
        if (!is_watched(c, k)) continue;
        if (!fetch_fill(get_watch_link(c), k->name, &k->latest) && warns)
            print_warning("cannot check whether keyspace %s has evicted keys; see evicted_keys in "
                          "KEYSPACE INFO",
                          k->name);
        sum += k->latest.data_bytes;
    }
    /* A slow reply, as from a distant region, makes the next check wait longer. */
    c->watched_at_ms = clock_ms() + 4 * (clock_ms() - start_ms);
    return sum;
}

/* The pages of a replaced collection count until they are swept, but cause no eviction. So this
 * function waits while the keys do not fit and the size keeps falling. */
static void await_sweep(struct load_capacity *c, uint64_t smallest_bytes)
{
    for (uint64_t end_ms = clock_ms() + SWEEP_WAIT_MS;
         clock_ms() < end_ms && !check_stage(c, LOADED_KEYS, false);) {
        sleep_ms(WATCH_INTERVAL_MS);
        const uint64_t bytes = measure_keyspaces(c, false);
        if (bytes < smallest_bytes) end_ms = clock_ms() + SWEEP_WAIT_MS;
        smallest_bytes = min_u64(smallest_bytes, bytes);
    }
}

bool capacity_watch(struct load_capacity *c, bool is_final)
{
    if (!is_final && clock_ms() < c->watched_at_ms + WATCH_INTERVAL_MS) return true;
    await_sweep(c, measure_keyspaces(c, is_final));
    return is_final ? check_stage(c, LOADED_KEYS, true) : repeat_check(c, LOADED_KEYS);
}

/* ---- reserving space ---- */

static uint64_t free_bytes_of(const struct move_size *z)
{
    return z->limit_bytes == 0
               ? UINT64_MAX
               : z->limit_bytes - min_u64(z->limit_bytes, z->live_bytes + z->needed_bytes);
}

/* Waits for the keys that have been sent, and sets the budget to the smallest free space. */
static bool renew_budget(struct load_capacity *c, struct key_loader *l)
{
    if (!load_finish_collection(l) || !load_flush(l)) return false;
    c->watched_at_ms = 0;
    if (!capacity_watch(c, false)) return false;
    c->budget_bytes = UINT64_MAX;
    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++) {
        if (!k->can_evict_live_keys) continue;
        const struct move_size z = describe_move(c, k, LOADED_KEYS).size;
        c->budget_bytes = min_u64(c->budget_bytes, free_bytes_of(&z));
    }
    return true;
}

/* Returns the size of an existing key, or 0. */
static uint64_t fetch_key_bytes(struct key_loader *l, struct bytes name)
{
    resp_encode_command(load_reset_commands(l).out,
                        WORDS(BYTES_OF("MEMORY"), BYTES_OF("USAGE"), name));
    load_send_commands(l);
    const struct resp_value *reply = load_receive(l);
    return reply != NULL && reply->kind == VALUE_INTEGER ? (uint64_t)reply->integer : 0;
}

/* Returns by how much a key or its part is likely to increase the data size at most. */
static uint64_t estimate_growth(struct key_loader *l, const struct load_key *key,
                                uint64_t element_offset)
{
    const uint64_t bytes = key->size + (key->type == ITEM_STRING ? 0 : key->size / 4);

    if (element_offset > 0) return element_offset < l->existing_elements ? 0 : bytes;
    const uint64_t old_bytes = fetch_key_bytes(l, key->name);
    return old_bytes > 0 && !l->overwrite ? 0 : bytes - min_u64(bytes, old_bytes);
}

/* The keys in flight fit into the measured free space even if their estimates are far too low. So
 * the batches shrink as the load approaches a limit, until each key is checked by itself. */
bool capacity_reserve(struct load_capacity *c, struct keyspace_capacity *k, struct key_loader *l,
                      const struct load_key *key, uint64_t element_offset)
{
    const uint64_t worst_bytes = key->size * ERROR_FACTOR;

    if (!k->can_evict_live_keys) return true;
    if (worst_bytes > c->budget_bytes && !renew_budget(c, l)) return false;
    const bool fits = worst_bytes <= c->budget_bytes;
    c->budget_bytes -= min_u64(c->budget_bytes, worst_bytes);
    if (fits) return true;
    k->next_key_bytes = estimate_growth(l, key, element_offset);
    await_sweep(c, UINT64_MAX);
    const bool is_admitted = repeat_check(c, LOADED_KEYS);
    k->next_key_bytes = 0;
    return is_admitted;
}
