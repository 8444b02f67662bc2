/* SPDX-License-Identifier: Apache-2.0 */
/* Follows the log of each MODE multi replica (site), records new writes in the reference
 * model (oracle.h), and checks the order in which replicas receive writes. sites.h lists
 * the rules Y1 to Y15. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "context/context.h"
#include "crdt/rows.h"
#include "shard/corruption.h"
#include "shard/multi/site_recovery.h"
#include "shard/repair.h"
#include "sim/checkers/reshard_check.h"
#include "sim/checkers/sites_state.h"
#include "sim/workloads/client.h"

struct sites *sites_new(struct world *w)
{
    const char *policy = clients_policy(w);

    if ((w->plan->traits & PLAN_SITES) == 0) return NULL;
    struct sites *s = mem_alloc_zeroed(&w->mem, sizeof *s);
    s->world = w;
    s->lww = strstr(policy, "lww") != NULL;
    s->merges = strstr(policy, "merge") != NULL;
    s->in_memory = strstr(policy, "memory") != NULL;
    s->oracle = oracle_new(&w->mem, s->lww);
    s->names = hmap_new(&w->mem);
    s->reply = buf_new(&w->mem);
    s->text = buf_new(&w->mem);
    return s;
}

uint32_t sites_key(struct sites *s, struct bytes name)
{
    for (uint32_t i = s->n_keys; i-- > 0;)
        if (bytes_equal(name, bytes_of_str(s->keys[i].name))) return i;
    check(name.len < KEY_TEXT_MAX);
    s->keys = array_insert_gap(&s->world->mem, s->keys, &s->n_keys, &s->keys_cap, s->n_keys,
                               sizeof *s->keys);
    struct site_key *k = &s->keys[s->n_keys - 1];
    *k = (struct site_key){0};
    snprintf(k->name, sizeof k->name, "%.*s", (int)name.len, (const char *)name.at);
    k->has_elements = strncmp(k->name, "own:c", 5) == 0;
    k->has_rules = strncmp(k->name, "own:m", 5) == 0;
    k->counts = strncmp(k->name, "own:n", 5) == 0;
    k->is_ours = k->counts || strncmp(k->name, "own:t", 5) == 0;
    return s->n_keys - 1;
}

struct shard *sites_replica(const struct world *w, uint32_t machine)
{
    const struct machine *m = &w->machines[machine];

    return w->sites->group.v == 0 ? NULL : world_replica(m, w->sites->group);
}

void sites_tell_sight(const struct sites *s, const struct sight *seen, struct buf *out)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (seen->n[i] > 0)
            buf_putf(out, " %" PRIx64 ":%" PRIu16, oracle_writer_id(s->oracle, i), seen->n[i]);
}

/* ---- log entries ---- */

struct came {
    /* `writer` is the index from oracle_writer() of the replica incarnation that created
     * the entry. `n` is the sequence number of the entry's first change. */
    uint32_t writer, n;
    uint16_t changes;
    int64_t time_us;
    uint64_t hash;
    struct cursor effects;
};

/* Decodes a log entry into `out`. Returns false if the entry is local, meaning that other
 * replicas do not receive the entry. */
static bool read_entry(struct sites *s, const struct raft_entry *e, struct came *out)
{
    uint64_t writer, n, time_us, hash;
    struct effect effect;
    struct bytes meta;

    out->effects = entry_effects_cursor(e->payload, &meta);
    if (e->kind != RAFT_COMMAND || meta.len == 0) return false;
    struct cursor in = cursor_of(meta);
    const bool ok = get_u16(&in, &out->changes) && get_u64(&in, &writer) && get_varint(&in, &n) &&
                    get_u64(&in, &time_us);
    check(ok && n + out->changes <= UINT16_MAX);
    hash = hash64(meta);
    /* Hash the entry's changes (effects) without their flags, because the flags of the
     * same change differ between replicas. */
    for (struct cursor c = out->effects; effect_decode(&c, &effect) == EFFECT_OK;) {
        const uint64_t parts[] = {hash,
                                  (uint64_t)effect.kind,
                                  hash64(effect.key),
                                  hash64(effect.value),
                                  hash64(effect.meta),
                                  (uint64_t)effect.expires_at_ms,
                                  (uint64_t)effect.delta};
        hash = hash64((struct bytes){(const uint8_t *)parts, sizeof parts});
    }
    out->writer = oracle_writer(s->oracle, writer);
    out->n = (uint32_t)n;
    out->time_us = (int64_t)time_us;
    out->hash = hash;
    return true;
}

static uint64_t name_of(uint32_t writer, uint32_t n)
{
    return (uint64_t)(writer + 1) << 32 | n;
}

const struct cell_write *sites_write_of(struct sites *s, uint32_t entry, const struct effect *e)
{
    const struct oracle_write *of = oracle_write(s->oracle, entry);
    const struct stamp stamp = {.dot = {oracle_writer_id(s->oracle, of->writer), of->n},
                                .time = of->time_us};
    struct cell_write *w = mem_alloc(&s->world->mem, sizeof *w + e->meta.len);
    struct effect copy = *e;

    if (e->meta.len > 0) copy.meta.at = memcpy(w + 1, e->meta.at, e->meta.len);
    copy.value.at = NULL;
    *w = site_effect_to_write(&copy, &stamp);
    (void)site_effect_cell_name(&copy, w);
    return w;
}

/* Checks that the logged change `e` uses no format of feature level (data format version)
 * 4 while some server supports only an older level (rule Y15 in sites.h). */
static void check_level(struct sites *s, uint32_t machine, uint32_t entry, const struct effect *e)
{
    struct dot kept[CELL_RETAINED_MAX], follows;
    bool too_early = false;

    for (uint32_t i = 0; i < s->world->plan->machines; i++)
        too_early = too_early || s->world->machines[i].feature < META_FEATURE_MERGE;
    if (!too_early) return;
    const struct cell_write *w = sites_write_of(s, entry, e);
    if (site_is_bulk_effect(e) || write_merge_rule(w).len > 0 ||
        (w->kind == WRITE_EXPIRY && e->field.len > 0) ||
        (w->kind == WRITE_ADD &&
         (e->value.len > 0 || write_retained_rows(w, kept, &follows) > 0 || follows.n > 0)))
        world_fail(s->world, "s%" PRIu32 " has used feature level 4 too early (Y15)", machine + 1);
}

static void tell_effect(struct sites *s, uint32_t machine, uint32_t entry, const struct effect *e,
                        int64_t now_ms)
{
    static const enum deed_kind kinds[] = {[EFFECT_PUT] = DEED_PUT,
                                           [EFFECT_ADD] = DEED_ADD,
                                           [EFFECT_DELETE] = DEED_REMOVE,
                                           [EFFECT_EXPIRY] = DEED_DEADLINE};
    const struct oracle_write *w = oracle_write(s->oracle, entry);
    const uint32_t key = sites_key(s, e->key);
    struct sight seen = s->logs[machine].seen;
    struct oracle_item item;

    /* The change `e` also depends on the earlier changes in the same log entry, so add
     * that entry to the version vector. */
    seen.n[w->writer] = (uint16_t)w->n;
    if (s->keys[key].has_rules) {
        sites_tell_merge(s, key, entry, &seen, e);
        return;
    }
    if (s->keys[key].has_elements) {
        sites_tell_element(s, entry, e);
        return;
    }
    sites_say(s, machine, e);
    (void)sites_shown(s, key, &seen, now_ms, &item, &s->text);
    const struct cell_write *write = sites_write_of(s, entry, e);
    const struct ask *a = sites_is_rewrite(s, write, e)
                              ? NULL
                              : sites_claim(s, machine, entry, e, buf_bytes(&s->text));
    uint8_t *value = mem_alloc(&s->world->mem, e->value.len + 1);
    if (e->value.len > 0) memcpy(value, e->value.at, e->value.len);
    const bool by_context = a != NULL && a->by_context && !s->lww;
    const struct deed deed = {
        .kind = kinds[e->kind],
        .key = key,
        .value = {value, e->value.len},
        .amount = e->delta,
        .deadline_ms = e->expires_at_ms,
        .context = by_context ? a->context : NULL,
        .n_context = by_context ? a->n_context : 0,
        .write = write,
    };
    if (!oracle_deed(s->oracle, &deed, now_ms))
        sites_fail_effect(s, machine, e, "which sets a TTL on a key that does not exist (Y3)");
    if (e->kind == EFFECT_ADD && s->world->plan->first_feature == 0 &&
        oracle_dropped_row(s->oracle, s->most_settled_ms))
        sites_fail_effect(s, machine, e, "which drops a row that may be extended (Y13)");
}

/* Returns whether the log entry is a cleanup that the replica started by itself. Such an
 * entry only removes or restores collection elements, such as expired ones, that no
 * client command named. */
static bool is_sweep(struct cursor in)
{
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK)
        if (e.field.len == 0 || (e.meta.at[0] & (SITE_META_ONLY_SEEN | SITE_META_EXPIRY)) == 0)
            return false;
    return true;
}

/* Records a new write in the reference model, when the write first appears in the log of
 * the replica that accepted it from a client. Returns the write's entry number in the
 * model. */
static uint32_t learn(struct sites *s, uint32_t machine, const struct came *c, int64_t now_ms)
{
    const struct site_log *log = &s->logs[machine];
    const uint32_t last = c->n + c->changes - 1;
    const struct oracle_write write = {c->writer, c->n, last, c->time_us, &log->seen};
    struct cursor in = c->effects;
    struct effect e;

    if (c->time_us <= log->time_us)
        world_fail(s->world,
                   "s%" PRIu32 " stamped a write with %" PRId64 " us, after seeing a write "
                   "stamped %" PRId64 " us (Y6)",
                   machine + 1, c->time_us, log->time_us);
    const uint32_t entry = oracle_tell(s->oracle, &write);
    s->entries = array_insert_gap(&s->world->mem, s->entries, &s->n_entries, &s->entries_cap, entry,
                                  sizeof *s->entries);
    s->entries[entry] = (struct site_entry){
        .hash = c->hash, .machine = machine, .index = log->n + 1};
    (void)hmap_put(&s->names, name_of(c->writer, c->n), (void *)(uintptr_t)(entry + 1));
    (void)hmap_put(&s->names, name_of(c->writer, last), (void *)(uintptr_t)(entry + 1));
    const bool sweeps = is_sweep(in);
    while (effect_decode(&in, &e) == EFFECT_OK) {
        if ((e.flags & EFFECT_SYSTEM) != 0) continue;
        check_level(s, machine, entry, &e);
        if (sweeps) sites_check_sweep(s, machine, entry, &e);
        tell_effect(s, machine, entry, &e, now_ms);
    }
    return entry;
}

/* Checks causal order (rule Y1 in sites.h): the machine's replica must already have
 * received every write that this entry depends on. */
static void check_order(struct sites *s, uint32_t machine, uint32_t entry)
{
    const struct site_log *log = &s->logs[machine];
    const struct oracle_write *w = oracle_write(s->oracle, entry);

    if (log->seen.n[w->writer] + 1U != w->n)
        world_fail(s->world,
                   "s%" PRIu32 " accepted write %" PRIu32 " of %" PRIx64
                   " directly after write %" PRIu16 " (Y1)",
                   machine + 1, w->n, oracle_writer_id(s->oracle, w->writer),
                   log->seen.n[w->writer]);
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (w->past->n[i] > log->seen.n[i])
            world_fail(s->world,
                       "s%" PRIu32 " accepted write %" PRIu32 " of %" PRIx64
                       " before its dependency, "
                       "write %" PRIu16 " of %" PRIx64 " (Y1)",
                       machine + 1, w->n, oracle_writer_id(s->oracle, w->writer), w->past->n[i],
                       oracle_writer_id(s->oracle, i));
}

/* Checks a write that the machine's replica has received against the replica's causally
 * stable point (rule Y9 in sites.h). That point is a time and a log position, and the
 * replica assumes that no write concurrent with the log up to there can still arrive. The
 * write must not be older than that point, and the replica that created the write must
 * have seen every write up to that point. The second condition is waived if the creating
 * replica has ever lost log entries, because that replica continues under a new writer
 * id. */
static void check_late(struct sites *s, uint32_t machine, uint32_t entry)
{
    const struct site_log *log = &s->logs[machine];
    const struct oracle_write *w = oracle_write(s->oracle, entry);
    const uint32_t from = s->entries[entry].machine;

    if (from == machine) return;
    if (w->time_us / 1000 >= log->settled.time_ms &&
        (s->logs[from].forgot || sight_covers(w->past, &log->settled_sight)))
        return;
    world_fail(s->world,
               "s%" PRIu32 " accepted write %" PRIu32 " of %" PRIx64 ", stamped %" PRId64
               " ms, after "
               "declaring %" PRId64 " ms causally stable (Y9)",
               machine + 1, w->n, oracle_writer_id(s->oracle, w->writer), w->time_us / 1000,
               log->settled.time_ms);
}

static void push(struct sites *s, struct site_log *log, uint32_t entry_or_0)
{
    log->at = array_insert_gap(&s->world->mem, log->at, &log->n, &log->cap, log->n,
                               sizeof *log->at);
    log->at[log->n - 1] = entry_or_0;
    if (entry_or_0 == 0) return;
    const struct oracle_write *w = oracle_write(s->oracle, entry_or_0 - 1);
    if (w->last > log->seen.n[w->writer]) log->seen.n[w->writer] = (uint16_t)w->last;
    if (w->time_us > log->time_us) log->time_us = w->time_us;
}

static void touch_keys(struct sites *s, uint32_t machine, uint32_t entry, struct cursor effects)
{
    struct effect e;

    while (effect_decode(&effects, &e) == EFFECT_OK) {
        if ((e.flags & EFFECT_SYSTEM) != 0) continue;
        if (s->n_touched < TOUCHED_MAX) s->touched[s->n_touched++] = sites_key(s, e.key);
        s->overruled = s->overruled || sites_is_overruled(s, machine, entry, &e);
    }
}

static void take(struct sites *s, uint32_t machine, const struct raft_entry *e, int64_t now_ms)
{
    const struct server *server = s->world->machines[machine].process->server;
    struct site_log *log = &s->logs[machine];
    struct came c;

    if (!read_entry(s, e, &c)) {
        push(s, log, 0);
        return;
    }
    const uintptr_t known = (uintptr_t)hmap_find(&s->names, name_of(c.writer, c.n));
    uint32_t entry = (uint32_t)known - 1;
    const bool same = known != 0 && s->entries[entry].hash == c.hash;
    const uint64_t id = oracle_writer_id(s->oracle, c.writer);
    if (!same && known != 0 && !oracle_is_lost(s->oracle, entry))
        world_fail(s->world,
                   "s%" PRIu32 " has write %" PRIu32 " of %" PRIx64
                   ", but a different write has the "
                   "same dot (Y2)",
                   machine + 1, c.n, id);
    if (!same && id >> 32 != server_get_id(server).v)
        world_fail(s->world,
                   "s%" PRIu32 " has write %" PRIu32 " of %" PRIx64
                   ", which that writer does not have (Y2)",
                   machine + 1, c.n, id);
    if (!same) entry = learn(s, machine, &c, now_ms);
    const struct site_entry *known_as = &s->entries[entry];
    if (known_as->machine != machine && known_as->index > s->logs[known_as->machine].durable)
        world_fail(s->world,
                   "s%" PRIu32 " has write %" PRIu32 " of %" PRIx64 ", which is not yet on that "
                   "writer's disk (Y2)",
                   machine + 1, c.n, id);
    oracle_lose(s->oracle, entry, false);
    check_order(s, machine, entry);
    check_late(s, machine, entry);
    push(s, log, entry + 1);
    touch_keys(s, machine, entry, c.effects);
}

/* ---- restarts and lost writes ---- */

static bool has_another(const struct sites *s, uint32_t machine, uint32_t entry)
{
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if (i != machine && oracle_sees(s->oracle, &s->logs[i].seen, entry)) return true;
    return false;
}

/* Returns whether the machine's replica has left the shard or is leaving. A drain waits only for
 * the writes that such a replica had when the drain began. */
static bool is_leaving(const struct sites *s, uint32_t machine)
{
    const struct meta *meta = reshard_newest_meta(s->world);
    const struct meta_shard *record = meta != NULL ? meta_shard(meta, s->group) : NULL;

    return record != NULL && !meta_shard_has_member(record, s->logs[machine].server);
}

static bool has_another_that_stays(const struct sites *s, uint32_t machine, uint32_t entry)
{
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if (i != machine && oracle_sees(s->oracle, &s->logs[i].seen, entry) && !is_leaving(s, i))
            return true;
    return false;
}

/* Truncates the checker's record of the machine's log to `upto` entries. Marks each
 * removed entry as lost, unless another replica has the entry. `gone` means that a fault
 * such as a lost disk explains the loss, so the checker tolerates the loss even of
 * acknowledged writes. */
static void cut(struct sites *s, uint32_t machine, uint32_t upto, bool gone)
{
    struct site_log *log = &s->logs[machine];
    const uint32_t n = log->n;

    log->forgot = log->forgot || n > upto;
    log->n = 0;
    log->time_us = 0;
    log->seen = log->taken;
    for (uint32_t i = 0; i < upto; i++)
        push(s, log, log->at[i]);
    for (uint32_t i = upto; i < n; i++) {
        const uint32_t entry = log->at[i] - 1;
        if (log->at[i] == 0) continue;
        if (gone && !has_another_that_stays(s, machine, entry)) s->entries[entry].gone = true;
        if (!has_another(s, machine, entry)) oracle_lose(s->oracle, entry, true);
    }
}

void sites_give_up(struct world *w, uint32_t machine)
{
    if (w->sites != NULL) w->sites->logs[machine].given_up = true;
}

void sites_put_back(struct world *w, uint32_t machine)
{
    if (w->sites == NULL) return;
    w->sites->logs[machine].taken = (struct sight){{0}};
    w->sites->logs[machine].put_back = true;
}

void sites_wiped(struct world *w, uint32_t machine)
{
    if (w->sites == NULL) return;
    w->sites->logs[machine].taken = (struct sight){{0}};
    cut(w->sites, machine, 0, true);
}

/* After a server restart, compares the checker's record of the log with the server's real
 * log, and truncates the record where the two differ. A power cut may have removed the
 * last entries, and new entries may have taken their indexes. */
static void take_up(struct sites *s, uint32_t machine, const struct raft *raft,
                    const struct raft_info *info)
{
    struct site_log *log = &s->logs[machine];
    uint32_t n = log->n < info->last.v ? log->n : (uint32_t)info->last.v;
    struct raft_entry e;
    struct came c;

    for (; n > info->base.v; n--) {
        const struct log_index at = {n};
        /* An entry of the current term was written after the restart, and so cannot match
         * an entry that the checker recorded before the restart. */
        if (raft_term_at(raft, at).v == info->term.v) continue;
        if (!raft_entry_at(raft, at, &e)) break;
        const bool travels = read_entry(s, &e, &c);
        if (travels ? log->at[n - 1] != 0 && s->entries[log->at[n - 1] - 1].hash == c.hash
                    : log->at[n - 1] == 0)
            break;
    }
    const bool is_corrupt = s->world->machines[machine].damaged;
    if (n < log->n || log->put_back)
        cut(s, machine, n, s->in_memory || log->put_back || is_corrupt);
    log->put_back = false;
}

static bool is_whole(const struct sites *s, const struct sight *seen)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++) {
        if (seen->n[i] == 0) continue;
        const uintptr_t last = (uintptr_t)hmap_find(&s->names, name_of(i, seen->n[i]));
        if (last == 0) return false;
        if (!sight_covers(seen, oracle_write(s->oracle, (uint32_t)last - 1)->past)) return false;
    }
    return true;
}

/* Marks entries in the reference model as no longer lost, if a replica has just received
 * them in a full copy of another replica's data (state transfer). `seen` is the version
 * vector of that copy. The copy may have been in transit when the only replica with those
 * entries lost them. */
static void find_again(struct sites *s, const struct sight *seen)
{
    for (uint32_t entry = 0; entry < s->n_entries; entry++) {
        const struct oracle_write *w = oracle_write(s->oracle, entry);
        const uintptr_t named = (uintptr_t)hmap_find(&s->names, name_of(w->writer, w->n));

        if (s->entries[entry].gone && named == entry + 1 && w->last <= seen->n[w->writer] &&
            s->logs[s->entries[entry].machine].seen.n[w->writer] < w->n)
            oracle_lose(s->oracle, entry, false);
    }
}

/* Checks that the version vector that the replica reports matches the writes in the
 * replica's log (rule Y1 in sites.h). The vector may include more writes only directly
 * after a full state transfer from another replica. */
static void check_vector(struct sites *s, uint32_t machine, const struct shard *shard)
{
    const struct version_vector *v = causal_logged_vector(shard->site->causal);
    struct site_log *log = &s->logs[machine];
    struct sight says = {{0}};

    for (uint32_t i = 0; i < v->n; i++)
        says.n[oracle_writer(s->oracle, v->at[i].writer)] = (uint16_t)v->at[i].n;
    const bool same = memcmp(&says, &log->seen, sizeof says) == 0;
    const bool may_take = log->core != shard->site->causal;
    log->core = shard->site->causal;
    if (same) return;
    if (!may_take || !sight_covers(&says, &log->seen) || !is_whole(s, &says)) {
        struct buf text = buf_new(&s->world->mem);
        sites_tell_sight(s, &says, &text);
        buf_putf(&text, "\n");
        sites_describe(s->world, &text);
        world_fail(s->world, "the version vector of s%" PRIu32 " does not match its log:%.*s (Y1)",
                   machine + 1, (int)text.len, (const char *)text.at);
    }
    s->world->report.marks[MARK_states]++;
    world_log(s->world, "     s%" PRIu32 " received a state transfer; its log ends at %" PRIu32,
              machine + 1, log->n);
    log->taken = log->seen = says;
    find_again(s, &says);
}

/* ---- checks after an event loop iteration ---- */

/* Returns the version vector of the writes that all replicas except machine `but` had
 * seen one to two seconds ago. A joining replica must have these writes before serving
 * requests. Newer writes are excluded, because the joining replica requests its state
 * transfer before this checker notices the replica. */
static struct sight seen_by_all(const struct sites *s, uint32_t but)
{
    struct sight all = {{0}};
    bool any = false;

    for (uint32_t i = 0; i < s->world->plan->machines; i++) {
        const struct sight *seen = &s->logs[i].lately[1];
        if (i == but || sites_replica(s->world, i) == NULL) continue;
        for (uint32_t k = 0; k < ORACLE_WRITERS_MAX; k++)
            if (!any || seen->n[k] < all.n[k]) all.n[k] = seen->n[k];
        any = true;
    }
    return all;
}

static void note_lately(struct sites *s, struct site_log *log)
{
    const uint64_t now_ns = s->world->time.now_ns;

    if (now_ns < log->lately_ns + NS_PER_SEC) return;
    log->lately_ns = now_ns;
    log->lately[1] = log->lately[0];
    log->lately[0] = log->seen;
}

static void begin_incarnation(struct sites *s, uint32_t machine, const struct shard *shard,
                              const struct raft_info *info)
{
    struct site_log *log = &s->logs[machine];
    const uint64_t process = s->world->machines[machine].process->number;

    /* A new replica may have the address of the old one, but has a shorter log. */
    if (log->process == process && log->shard == shard && info->last.v >= log->n) return;
    /* The process is the same but the shard object is new, so the replica was removed
     * from this server and created again. Discard the record of the old replica's log. */
    if (log->process == process) {
        log->taken = (struct sight){{0}};
        cut(s, machine, 0, false);
    }
    /* A replica that halted during the start has been replaced, and its data is gone. */
    if (log->halted_process == process) log->taken = (struct sight){{0}};
    if (log->n == 0) log->birth = seen_by_all(s, machine);
    log->before_corruption = (struct sight){{0}};
    if (shard_is_recovering(shard)) log->before_corruption = seen_by_all(s, machine);
    log->shard = shard;
    log->server = shard->config.self;
    take_up(s, machine, shard_raft(shard), info);
    log->process = process;
    /* Record that the restarted replica does not serve requests yet. Until the replica
     * does, sites_check_session() skips replies from this machine, because a reply from
     * before the restart may still be in transit. */
    log->serves_ns = 0;
    log->clashes = 0;
    log->core = NULL;
}

/* Returns whether the log entry at index `at` is the first entry of a term. The checker
 * must be able to read every other new entry. The server may already have evicted a
 * term's first entry from memory, if a large entry arrived in the same event loop
 * iteration. */
static bool begins_term(const struct raft *raft, struct log_index at)
{
    return raft_term_at(raft, at).v != raft_term_at(raft, (struct log_index){at.v - 1}).v;
}

static void read_log(struct sites *s, uint32_t machine, const struct shard *shard,
                     const struct raft_info *info)
{
    struct site_log *log = &s->logs[machine];
    const struct wall_time asked = shard->site->now, stepped = shard->wall;
    struct raft_entry e;

    s->n_touched = 0;
    s->overruled = false;
    while (log->n < info->last.v) {
        const struct log_index next = {log->n + 1};
        if (!raft_entry_at(shard_raft(shard), next, &e)) {
            check(next.v <= info->base.v || begins_term(shard_raft(shard), next));
            push(s, log, 0);
            continue;
        }
        /* The shard keeps the wall clock time of its last client request (`asked`) and of
         * its last periodic step (`stepped`). Either may have run last, so the later time
         * is the shard's current time. */
        take(s, machine, &e, asked.ms > stepped.ms ? asked.ms : stepped.ms);
    }
}

static void note_settled(struct sites *s, struct site_log *log, const struct shard *shard)
{
    const struct stable_point now = causal_stable_point(shard->site->causal);

    if (now.index.v < log->settled.index.v) {
        log->settled = (struct stable_point){0};
        log->settled_sight = (struct sight){{0}};
    }
    for (uint64_t i = log->settled.index.v; i < now.index.v && i < log->n; i++) {
        if (log->at[i] == 0) continue;
        const struct oracle_write *w = oracle_write(s->oracle, log->at[i] - 1);
        if (w->last > log->settled_sight.n[w->writer])
            log->settled_sight.n[w->writer] = (uint16_t)w->last;
    }
    log->settled = now;
    if (now.time_ms > s->most_settled_ms) s->most_settled_ms = now.time_ms;
}

static void look_halved(struct sites *s, uint32_t machine, struct shard *shard)
{
    struct site_log *log = &s->logs[machine];
    struct term term;
    const struct log_index at = store_partial_checkpoint_index(shard_store(shard), &term);

    if (at.v != 0 && log->core == NULL) s->world->report.marks[MARK_halves]++;
    if (at.v != 0 && at.v != log->halved.v) faults_moment(s->world, MOMENT_HALVED, machine);
    log->halved = at;
}

/* Records when the server starts to serve requests from its own replica. Until then, the
 * server forwards requests although it has a replica. At that time the replica must have
 * every write that all other replicas had when it joined (rule Y11 in sites.h). */
static void look_serving(struct sites *s, uint32_t machine)
{
    const struct server *server = s->world->machines[machine].process->server;
    struct site_log *log = &s->logs[machine];

    if (group_state_replica(server_group_state_find(server, s->group)) == NULL) {
        log->serves_ns = 0;
        return;
    }
    if (log->serves_ns != 0) return;
    log->serves_ns = s->world->time.now_ns;
    if (!sight_covers(&log->seen, &log->birth))
        world_fail(s->world,
                   "s%" PRIu32 " serves requests, but lacks writes that all other replicas "
                   "had when it joined (Y11)",
                   machine + 1);
    if (shard_service(log->shard) != SERVICE_LAST_RESORT &&
        !sight_covers(&log->seen, &log->before_corruption))
        world_fail(s->world,
                   "s%" PRIu32
                   " serves requests, but lacks writes that its corrupt log has lost (Y18)",
                   machine + 1);
}

void sites_after_job(struct world *w, uint32_t machine)
{
    const struct shard *shard = w->sites != NULL ? sites_replica(w, machine) : NULL;

    if (shard == NULL || !shard_is_leaderless(shard) || !shard_is_ready_leader(shard)) return;
    if (w->sites->logs[machine].core != shard->site->causal) check_vector(w->sites, machine, shard);
}

bool sites_after_iteration(struct world *w, uint32_t machine, struct shard *shard)
{
    struct sites *s = w->sites;
    struct raft_info info;

    /* MODE paxos needs no check here. That mode is checked only through the replies that
     * clients record. */
    if (shard_is_acceptor(shard)) return true;
    /* The shard is not an active MODE multi replica, so normally return false to make the
     * caller check the Raft invariants. The exception is a shard with the group id of the
     * MODE multi shard. That shard is left over from a removed replica, and the Raft
     * invariants do not apply. */
    if (!shard_is_leaderless(shard))
        return s != NULL && s->group.v != 0 && s->group.v == shard_group(shard).v;
    /* The test plan has a MODE multi shard but not PLAN_SITES. In such a plan the
     * workload checks the replies itself, and this checker is not used. */
    if (s == NULL) return true;
    raft_info(shard_raft(shard), &info);
    struct site_log *log = &s->logs[machine];
    /* A replica is not ready while the server reads its log after a restart. */
    if (!info.ready && shard_is_halted(shard))
        log->halted_process = w->machines[machine].process->number;
    if (!info.ready) return true;
    s->group = shard_group(shard);
    /* After a restart, compare the replica's log with the checker's record immediately. A
     * later checkpoint would compact the log, and the checker could then no longer find
     * which entries the restart lost. */
    begin_incarnation(s, machine, shard, &info);
    /* The server of a halted replica forwards all requests. */
    if (shard_is_halted(shard)) log->serves_ns = 0;
    if (!shard_is_ready_leader(shard)) return true;
    look_halved(s, machine, shard);
    const uint64_t clashes = shard->config.counts->conflicts[shard->site->conflict_policy];
    read_log(s, machine, shard, &info);
    /* A replica cannot find the conflicts of a key whose record is corrupt. */
    if (s->overruled && clashes == log->clashes && log->core == shard->site->causal &&
        !shard_is_corrupt(shard))
        world_fail(w, "s%" PRIu32 " has not recorded an overruled delete (Y14)", machine + 1);
    /* A partly applied entry is in the version vector and has recorded some conflicts,
     * but is not in the log yet. Clients cannot see the replica meanwhile. */
    const bool is_applying = site_has_partial_entry(shard);
    w->report.marks[MARK_split] += is_applying;
    if (!is_applying) {
        w->report.marks[MARK_clashes] += clashes - log->clashes;
        log->clashes = clashes;
        check_vector(s, machine, shard);
    }
    look_serving(s, machine);
    sight_add(&log->ever, &log->seen);
    note_lately(s, log);
    if (info.commit.v > log->durable) log->durable = info.commit.v;
    note_settled(s, log, shard);
    /* Do not read keys while a log entry is still being built, because reads would show
     * writes that are not in the log yet. */
    if (shard->is_entry_open || is_applying || w->machines[machine].has_flipped_byte) return true;
    for (uint32_t i = 0; i < s->n_touched; i++)
        sites_look_at(s, machine, shard, s->touched[i]);
    if (s->n_keys > 0) sites_look_at(s, machine, shard, (uint32_t)(log->turns++ % s->n_keys));
    return true;
}

/* Returns whether a member other than `machine` has the write `c`. */
static bool is_held_by_member(const struct sites *s, uint32_t machine, const struct came *c)
{
    for (uint32_t i = 0; i < s->world->plan->machines; i++) {
        const struct machine *m = &s->world->machines[i];
        if (i != machine && sites_replica(s->world, i) != NULL && !m->removal_asked &&
            c->n <= s->logs[i].seen.n[c->writer])
            return true;
    }
    return false;
}

/* Allows the loss of the write `c`, which the machine has saved in rollback/, if the
 * machine's disk is corrupt and no other replica has the write. A halted replica cannot
 * send its writes. */
static void allow_loss(struct sites *s, uint32_t machine, const struct came *c)
{
    const uintptr_t named = (uintptr_t)hmap_find(&s->names, name_of(c->writer, c->n));

    if (named == 0 || !s->world->machines[machine].damaged) return;
    const uint32_t entry = (uint32_t)named - 1;
    if (has_another(s, machine, entry)) return;
    s->entries[entry].gone = true;
    oracle_lose(s->oracle, entry, true);
}

void sites_check_rollback(struct world *w, uint32_t machine, struct group_id group,
                          struct cursor entries)
{
    struct sites *s = w->sites;
    const struct server *server = w->machines[machine].process->server;
    struct rollback_entry saved;
    struct came c;

    if (s == NULL || group.v != s->group.v) return;
    if (server->meta.cluster.feature_level < META_FEATURE_REPLICATED) return;
    const struct sight all = seen_by_all(s, machine);
    while (rollback_decode_entry(&entries, &saved)) {
        const struct raft_entry e = {.kind = RAFT_COMMAND, .payload = saved.payload};
        const bool is_write = read_entry(s, &e, &c);
        if (!server->removed && (!is_write || c.n <= all.n[c.writer]))
            world_fail(w,
                       "s%" PRIu32 " saves entry %" PRIu64
                       " in rollback/, although no replica lacks it (Y19)",
                       machine + 1, saved.index.v);
        if (is_write && saved.is_lost && is_held_by_member(s, machine, &c))
            world_fail(w,
                       "s%" PRIu32 " lists entry %" PRIu64
                       " as discarded in rollback/, but a member has it (Y20)",
                       machine + 1, saved.index.v);
        if (is_write && saved.is_lost) allow_loss(s, machine, &c);
    }
}

/* ---- describing the replicas ---- */

/* Appends to `out` the name of the key whose TTL or tombstone expires first, and that
 * expiry time. */
static void tell_due(struct shard *shard, struct buf *out)
{
    uint32_t steps = 100;
    struct bytes key;
    struct wall_time due;

    if (!store_next_expiry_time(shard_store(shard), &due)) return;
    if (!store_next_expired_key(shard_store(shard), due, &steps, &key)) return;
    buf_putf(out, "; %.*s was due at %" PRId64, (int)key.len, (const char *)key.at, due.ms);
}

void sites_describe(struct world *w, struct buf *out)
{
    const struct sites *s = w->sites;

    for (uint32_t i = 0; s != NULL && i < w->plan->machines; i++) {
        struct shard *shard = sites_replica(w, i);
        if (shard == NULL) continue;
        const struct stable_point settled = causal_stable_point(shard->site->causal);
        buf_putf(out,
                 "  s%" PRIu32 " is at %" PRId64 " ms, causally stable at %" PRId64 ", waits for "
                 "server %" PRIu32 ", and has seen",
                 i + 1, shard->wall.ms, settled.time_ms,
                 causal_stability_blocker(shard->site->causal).v);
        sites_tell_sight(s, &s->logs[i].seen, out);
        tell_due(shard, out);
        buf_putf(out, "\n");
    }
}
