/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the disk space for a resharding. See space.h. */
#include "controller/reshard/space.h"

#include "base/minmax.h"
#include "base/text.h"
#include "controller/controller.h"
#include "data/collection/collection.h"
#include "meta/record.h"
#include "route/request/task.h"
#include "route/stats/report.h"
#include "shard/keyspace_error.h"
#include "shard/shard.h"
#include "store/data_size.h"
#include "store/disk_size.h"
#include "store/scan.h"
#include "wire/status_record.h"

enum {
    REPLY_WAIT_MS = 1000,
    ITEMS_PER_COUNT_REQUEST = 4096,
};

struct server_disk {
    struct server_id server;
    uint32_t n_hash_slots; /* The hash slots of the destinations that the server would get. */
    bool awaits_reply;     /* The server's reply is outstanding. */
    bool is_known;
    bool is_counted; /* `stored_bytes` has already been added to the sum in upper_limit_bytes(). */
    uint64_t free_bytes, stored_bytes;
    uint64_t keyspace_bytes; /* For KEYSPACE INFO ... DISK. */
};

struct space_check {
    uint64_t id;
    struct buf args_text; /* The bytes of `args`. */
    struct bytes *args;
    uint32_t n_args;
    uint32_t source_keyspace; /* The keyspace whose keys would move. */
    struct server_disk *disks;
    uint32_t n_disks;
    struct instant deadline; /* When to stop waiting for the outstanding replies. */
    uint32_t n_counted;      /* The number of sources whose count is complete. */
    uint64_t counted_bytes;  /* The size of the moving keys in those sources. */
    /* The running count for the source shard being measured. Its group is 0 until counting
     * begins. */
    struct status_space count;
    struct space_check *next;
};

/* ---- on each server: measuring ---- */

static bool read_host_number(const struct server *s, const char *name, uint64_t *out)
{
    char text[32];
    int64_t value;

    if (!server_read_host_text(s, name, text, sizeof text) ||
        !parse_i64(bytes_of_str(text), &value))
        return false;
    *out = (uint64_t)value;
    return true;
}

static uint64_t count_paged_elements(const struct item *item)
{
    struct collection c;
    struct tree_id id;
    bool has_pages;

    /* The records of MODE multi have another format, so each collection counts as one element. */
    if (item->meta.len > 0) return item_is_tree_type(item->type);
    if (!item_is_tree_type(item->type) || item->value.at == NULL ||
        !collection_read_id(item->value, &id, &has_pages) || !has_pages)
        return 0;
    collection_open(&c, item->value, NULL, NULL);
    const uint64_t n = c.tree.count;
    collection_close(&c);
    return n;
}

static bool add_item_to_count(void *ctx, struct key_position place, struct bytes key,
                              const struct item *item)
{
    struct status_space *count = ctx;
    struct bytes prefix;

    if (key_position_kind(place) == POSITION_PAGE) {
        count->page_bytes += item->value.len;
        return true;
    }
    const uint64_t elements = count_paged_elements(item);
    count->elements += elements;
    if (count->prefix.len == 0 ||
        (meta_key_prefix(key, &prefix) && bytes_equal(prefix, count->prefix))) {
        count->moving_key_bytes += data_size_of_key(key.len, item->value.len);
        count->moving_elements += elements;
    }
    return true;
}

/* Continues measuring the size of a source shard, first its keys and then its collection pages.
 * Ends the measurement if this server has no replica of the shard. */
static void count_next_items(struct server *s, struct status_space *count)
{
    const uint64_t first_page = (uint64_t)POSITION_PAGE << KEY_POSITION_BITS;
    struct shard *replica = server_find_replica(s, (struct group_id){(uint32_t)count->group});
    struct store_scan scan = {.from = {count->cursor},
                              .steps = ITEMS_PER_COUNT_REQUEST,
                              .omits_staged = true,
                              .visit = add_item_to_count,
                              .ctx = count};
    const enum position_kind kind = key_position_kind(scan.from);

    if (replica == NULL || (kind != POSITION_KEY && kind != POSITION_PAGE))
        count->cursor = DATA_SIZE_COMPLETE;
    else if (store_scan(shard_store(replica), &scan))
        count->cursor = scan.from.v;
    else
        count->cursor = kind == POSITION_KEY && count->moving_elements > 0 ? first_page
                                                                           : DATA_SIZE_COMPLETE;
}

/* Returns the disk space of this server's replicas of the keyspace that has the shard `group`. */
static uint64_t measure_keyspace_on_disk(struct server *s, struct group_id group)
{
    const struct meta_keyspace *k = keyspace_of_group(&s->meta, group);
    const struct meta_shard *shard;
    uint64_t bytes = 0;

    for (uint32_t i = 0; k != NULL && (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL;
         i++) {
        struct shard *replica = server_find_replica(s, shard->group);
        if (replica != NULL) bytes += store_disk_size(shard_store(replica));
    }
    return bytes;
}

/* Returns how much data fits on the disk beside the space that the storage engine reserves. That
 * reserve is at most 5/4 of the data and at most twice KV_RESERVE_BYTES_MAX. A file already occupies
 * a part of it (host/engine/rocksdb_space.c). */
static uint64_t usable_bytes(uint64_t free_bytes, uint64_t store_bytes)
{
    const uint64_t bytes = free_bytes + min_u64(store_bytes / 4, KV_RESERVE_BYTES_MAX);

    return max_u64(bytes - min_u64(bytes, 2 * (uint64_t)KV_RESERVE_BYTES_MAX),
                   (bytes - min_u64(bytes, store_bytes / 4 * 5)) / 9 * 4);
}

/* Fills the request `space` with this server's measurements, so that it can be sent back as the
 * reply. */
static void measure_local_space(struct server *s, struct status_space *space)
{
    space->is_known = read_host_number(s, "disk_free_bytes", &space->free_bytes) &&
                      read_host_number(s, "store_used_bytes", &space->stored_bytes);
    space->free_bytes = usable_bytes(space->free_bytes, space->stored_bytes);
    /* The store is compressed, but the copy passes through the write-ahead log, which is not. */
    space->stored_bytes += s->config.limits.log_bytes_checkpoint;
    /* The newest data is not in the storage engine yet. */
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->shard != NULL)
            space->stored_bytes += store_memtable_bytes(shard_store(s->all_groups[i]->shard));
    if (space->cursor == DATA_SIZE_COMPLETE)
        space->moving_key_bytes = measure_keyspace_on_disk(
            s, (struct group_id){(uint32_t)space->group});
    else if (space->group != 0)
        count_next_items(s, space);
}

static bool send_space_record(struct server *s, struct server_id to, enum report_kind kind,
                              uint64_t id, const struct status_space *space)
{
    struct buf record = buf_new(s->mem);

    status_record_put(&record,
                      &(struct status_record){.kind = STATUS_RECORD_SPACE, .as.space = *space});
    const bool is_sent = report_send(
        s, to, &(struct report){.kind = kind, .id = id, .records = buf_bytes(&record)}, NULL);
    buf_free(&record);
    return is_sent;
}

/* ---- on the client's server: asking ---- */

static struct server_disk *find_server_disk(const struct space_check *c, struct server_id server)
{
    for (uint32_t i = 0; i < c->n_disks; i++)
        if (c->disks[i].server.v == server.v) return &c->disks[i];
    return NULL;
}

static void store_space_reply(struct space_check *c, struct server_disk *d,
                              struct status_space space)
{
    if (d == NULL || !d->awaits_reply || space.group != c->count.group) return;
    d->awaits_reply = false;
    d->is_known = space.is_known != 0;
    d->free_bytes = space.free_bytes;
    d->stored_bytes = space.stored_bytes;
    d->keyspace_bytes = space.moving_key_bytes;
    space.prefix = c->count.prefix;
    if (c->count.cursor != DATA_SIZE_COMPLETE) c->count = space;
}

static void query_server_space(struct server *s, struct space_check *c, struct server_disk *d)
{
    struct status_space space = c->count;

    c->deadline.ns = s->now.ns + server_timeout_ns(s, REPLY_WAIT_MS, 4);
    d->is_known = false;
    if (d->server.v != s->identity.server.v) {
        d->awaits_reply = controller_is_server_alive(s, d->server) &&
                          send_space_record(s, d->server, REPORT_GET_SPACE, c->id, &space);
        return;
    }
    d->awaits_reply = true;
    measure_local_space(s, &space);
    store_space_reply(c, d, space);
    task_schedule_wakeup(s, s->now);
}

static void query_all_servers(struct server *s, struct space_check *c)
{
    c->id = prng_next(&s->prng);
    for (uint32_t i = 0; i < c->n_disks; i++)
        query_server_space(s, c, &c->disks[i]);
}

void space_check_handle_message(struct server *s, struct server_id from, const struct report *r)
{
    struct space_check *c = s->controller->space_checks;
    struct cursor in = cursor_of(r->records);
    struct status_record record;

    if (!status_record_find(&in, STATUS_RECORD_SPACE, &record)) return;
    if (r->kind == REPORT_GET_SPACE) {
        measure_local_space(s, &record.as.space);
        (void)send_space_record(s, from, REPORT_SPACE, r->id, &record.as.space);
        return;
    }
    while (c != NULL && c->id != r->id)
        c = c->next;
    if (c != NULL) store_space_reply(c, find_server_disk(c, from), record.as.space);
}

/* ---- beginning and ending ---- */

static void add_destination(struct space_check *c, const struct meta_shard *shard)
{
    for (uint32_t i = 0; i < c->n_disks; i++)
        if (meta_shard_has_member(shard, c->disks[i].server))
            c->disks[i].n_hash_slots += shard->slot_last - shard->slot_first + 1u;
}

/* Evaluates the command as a dry run, and records which servers would get the destination shards.
 * Returns false if the command would not start a resharding. */
static bool plan_destinations(struct server *s, struct space_check *c)
{
    struct buf effects = buf_new(s->mem), reply = buf_new(s->mem);
    struct meta_shard shard;
    struct meta_record_key key;
    struct effect e;
    bool reshards = false;

    meta_eval_keyspace_command(&s->meta, NULL, c->args, c->n_args, &(struct meta_change){&effects},
                               &(struct reply){&reply, 2});
    struct cursor in = cursor_of(buf_bytes(&effects));
    while (effect_decode(&in, &e) == EFFECT_OK && record_key_decode(e.key, &key)) {
        reshards |= key.kind == RECORD_RESHARD;
        if (reshards && key.kind == RECORD_SHARD && record_shard_decode(e.value, &shard))
            add_destination(c, &shard);
    }
    buf_free(&effects);
    buf_free(&reply);
    return reshards;
}

static struct space_check *new_space_check(struct server *s, const struct bytes *args,
                                           uint32_t n_args)
{
    struct space_check *c = mem_alloc_zeroed(s->mem, sizeof *c);

    c->args_text = buf_new(s->mem);
    c->n_args = n_args;
    c->args = mem_alloc(s->mem, n_args * sizeof *c->args);
    for (uint32_t i = 0; i < n_args; i++)
        buf_put_blob(&c->args_text, args[i]);
    struct cursor in = cursor_of(buf_bytes(&c->args_text));
    for (uint32_t i = 0; i < n_args; i++)
        check(get_blob(&in, &c->args[i]));
    c->n_disks = s->meta.n_servers;
    c->disks = mem_alloc_zeroed(s->mem, c->n_disks * sizeof *c->disks);
    for (uint32_t i = 0; i < c->n_disks; i++)
        c->disks[i].server = s->meta.servers[i]->id;
    c->next = s->controller->space_checks;
    s->controller->space_checks = c;
    return c;
}

struct space_check *space_check_begin(struct server *s, const struct bytes *args, uint32_t n_args)
{
    if (!s->meta.has_cluster || s->meta.n_servers == 0) return NULL;

    struct space_check *c = new_space_check(s, args, n_args);
    if (!plan_destinations(s, c)) {
        space_check_free(s, c);
        return NULL;
    }
    const struct meta_keyspace *altered = meta_keyspace_by_name(&s->meta, args[2]);
    c->source_keyspace = altered != NULL ? altered->id : KEYSPACE_DEFAULT;
    if (altered == NULL) c->count.prefix = c->args[2];
    query_all_servers(s, c);
    return c;
}

struct request *space_check_new_request(struct server *s, const struct space_check *c, uint8_t resp)
{
    return request_new_for_meta_leader(s, resp, c->args, c->n_args);
}

void space_check_free(struct server *s, struct space_check *c)
{
    struct space_check **at = &s->controller->space_checks;

    while (*at != c)
        at = &(*at)->next;
    *at = c->next;
    mem_free(s->mem, c->disks, c->n_disks * sizeof *c->disks);
    mem_free(s->mem, c->args, c->n_args * sizeof *c->args);
    buf_free(&c->args_text);
    mem_free(s->mem, c, sizeof *c);
}

/* ---- deciding ---- */

/* Returns a disk that lacks the space for its part of `data_bytes`, or NULL. */
static const struct server_disk *find_too_small_disk(const struct space_check *c,
                                                     uint64_t data_bytes)
{
    for (const struct server_disk *d = c->disks; d < c->disks + c->n_disks; d++)
        if (d->is_known && d->free_bytes < admission_disk_bytes(data_bytes, d->n_hash_slots))
            return d;
    return NULL;
}

/* Returns the disk of a voter of the shard that has replied, or NULL. */
static struct server_disk *find_voter_disk(const struct space_check *c,
                                           const struct meta_shard *shard)
{
    for (uint32_t i = 0; i < shard->n_voters; i++) {
        struct server_disk *d = find_server_disk(c, shard->voters[i]);
        if (d != NULL && d->is_known) return d;
    }
    return NULL;
}

/* Returns an upper limit for the size of the data to move. That is the total data size of a set of
 * servers that together hold every source shard. */
static uint64_t upper_limit_bytes(const struct server *s, struct space_check *c)
{
    const struct meta_shard *shard;
    uint64_t bytes = 0;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, c->source_keyspace, i)) != NULL;
         i++) {
        struct server_disk *d = find_voter_disk(c, shard);
        if (d == NULL || d->is_counted) continue;
        d->is_counted = true;
        bytes += d->stored_bytes;
    }
    return bytes;
}

/* Estimates the size of the keys that would move, from a finished count. A collection page does not
 * name its key, so the pages are attributed to keys in proportion to their numbers of elements. */
static uint64_t estimate_moving_bytes(const struct status_space *count)
{
    if (count->elements == 0) return count->moving_key_bytes;
    return count->moving_key_bytes +
           (uint64_t)((double)count->page_bytes * (double)count->moving_elements /
                      (double)count->elements);
}

/* Requests the next step of the count. Returns false if all sources have been counted. A
 * source without a reachable replica counts as empty. */
static bool request_next_count(struct server *s, struct space_check *c)
{
    const struct meta_shard *shard;

    while ((shard = meta_keyspace_shard_at(&s->meta, c->source_keyspace, c->n_counted)) != NULL) {
        struct server_disk *d = find_voter_disk(c, shard);
        if (c->count.group != shard->group.v)
            c->count = (struct status_space){.group = shard->group.v, .prefix = c->count.prefix};
        if (d != NULL && c->count.cursor != DATA_SIZE_COMPLETE) {
            query_server_space(s, c, d);
            return true;
        }
        c->counted_bytes += estimate_moving_bytes(&c->count);
        c->n_counted++;
    }
    return false;
}

/* Returns whether each server has replied or has timed out. */
static bool collect_replies(const struct server *s, struct space_check *c)
{
    for (uint32_t i = 0; i < c->n_disks; i++) {
        if (c->disks[i].awaits_reply && s->now.ns < c->deadline.ns) return false;
        c->disks[i].awaits_reply = false;
    }
    return true;
}

bool space_check_step(struct server *s, struct space_check *c, uint64_t converted_bytes)
{
    if (!collect_replies(s, c)) return false;
    if (converted_bytes > 0) {
        c->counted_bytes = converted_bytes;
        return true;
    }
    if (c->count.group == 0 && find_too_small_disk(c, upper_limit_bytes(s, c)) == NULL) return true;
    return !request_next_count(s, c);
}

struct move_disk space_check_small_disk(const struct server *s, const struct space_check *c)
{
    const struct server_disk *d = find_too_small_disk(c, c->counted_bytes);

    if (d == NULL) return (struct move_disk){0};
    return (struct move_disk){meta_server_name(&s->meta, d->server),
                              admission_disk_bytes(c->counted_bytes, d->n_hash_slots),
                              d->free_bytes};
}

uint32_t space_check_hash_slots(const struct space_check *c, struct server_id server)
{
    const struct server_disk *d = find_server_disk(c, server);

    return d != NULL ? d->n_hash_slots : 0;
}

/* ---- KEYSPACE INFO ... DISK ---- */

struct disk_info_task {
    struct task task;
    struct space_check *check;
};

static bool is_disk_listed(const struct server *s, const struct server_disk *d)
{
    const struct meta_server *server = meta_server(&s->meta, d->server);

    return d->is_known && server != NULL && (server->state == SERVER_ACTIVE || d->n_hash_slots > 0);
}

static bool disk_info_step(struct server *s, struct task *t)
{
    struct space_check *c = ((struct disk_info_task *)(void *)t)->check;
    struct reply *r = &(struct reply){&t->reply->bytes, t->resp};
    uint32_t n = 0;

    task_schedule_wakeup(s, c->deadline);
    if (!collect_replies(s, c)) return false;
    for (uint32_t i = 0; i < c->n_disks; i++)
        n += is_disk_listed(s, &c->disks[i]);
    reply_array(r, n);
    for (const struct server_disk *d = c->disks; d < c->disks + c->n_disks; d++) {
        if (!is_disk_listed(s, d)) continue;
        reply_map(r, 4);
        reply_map_field_str(r, "name", meta_server_name(&s->meta, d->server));
        reply_map_field_uint(r, "hash_slots", d->n_hash_slots);
        reply_map_field_uint(r, "used_bytes", d->keyspace_bytes);
        reply_map_field_uint(r, "free_bytes", d->free_bytes);
    }
    return true;
}

static void finish_disk_info(struct server *s, struct task *t)
{
    space_check_free(s, ((struct disk_info_task *)(void *)t)->check);
}

void space_run_disk_info(struct server *s, struct client_ctx *client, const struct bytes *args,
                         uint32_t n_args)
{
    static const struct task_kind kind = {
        .size = sizeof(struct disk_info_task), .step = disk_info_step, .cleanup = finish_disk_info};
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, args[2]);
    const struct meta_shard *shard;

    if (n_args != 4 || !bytes_equal_nocase(args[3], "disk") || k == NULL) {
        client_reply_error_code(s, client, k == NULL ? ERROR_NOKEYSPACE : ERROR_SYNTAX);
        return;
    }
    struct disk_info_task *info = task_new(s, client, &kind);
    struct space_check *c = info->check = new_space_check(s, args, n_args);
    c->count.cursor = DATA_SIZE_COMPLETE;
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL; i++) {
        c->count.group = shard->group.v;
        add_destination(c, shard);
    }
    query_all_servers(s, c);
    task_start(s, &info->task);
}
