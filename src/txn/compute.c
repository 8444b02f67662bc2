/* SPDX-License-Identifier: Apache-2.0 */
/* Runs commands such as SINTER and BITOP on the coordinator, using copies of values from
 * several shards. */
#include "txn/compute.h"

#include "base/text.h"
#include "data/rdb/decoder.h"
#include "data/rdb/txdump.h"
#include "store/scratch_store.h"
#include "txn/move.h"

/* Returns whether the command's destination is also a source and keeps its TTL. */
static bool merges_into_destination(const struct command *c)
{
    return c->id == COMMAND_PFMERGE;
}

bool compute_handles_command(const struct command *c)
{
    if (merges_into_destination(c)) return true;
    return (c->flags & (CF_KEY_RO | CF_KEY_OW)) != 0 && !command_is_script(c);
}

/* ---- fetching the sources ---- */

struct sources { /* The keys that a command reads, in the order of its arguments. */
    struct mem *mem;
    uint32_t n, cap;
    bool has_unknown_size; /* A size class has not been fetched yet. */
    struct source {
        struct bytes key;
        int64_t size_class; /* From TXSIZE. */
        struct bytes dump;  /* The reply that holds the fetched value. */
    } *at;
};

static struct sources collect_sources(const struct txn_plan *p, const struct parsed_command *call)
{
    const struct command *c = call->command;
    const bool stores = (c->flags & CF_WRITE) != 0 && !merges_into_destination(c);
    const uint32_t to = stores ? txresult_destination_arg(c, call->args, call->n_args) : 0;
    struct sources s = {p->server->mem, .cap = call->n_args};

    s.at = mem_alloc_zeroed(s.mem, s.cap * sizeof *s.at);
    for (uint32_t at = 0; (at = command_next_key(c, at, call->args, call->n_args)) != 0;)
        if (at != to) s.at[s.n++].key = call->args[at];
    return s;
}

static void sources_free(const struct sources *s)
{
    mem_free(s->mem, s->at, s->cap * sizeof *s->at);
}

enum base_rule { BASE_NONE = 0, BASE_SMALLEST, BASE_FIRST };

/* Returns the rule for choosing the base: the source key that contains all members of the command's
 * result. */
static enum base_rule command_base_rule(const struct command *c)
{
    switch ((int)c->id) {
    case COMMAND_SINTER:
    case COMMAND_SINTERCARD:
    case COMMAND_SINTERSTORE:
    case COMMAND_ZINTER:
    case COMMAND_ZINTERCARD:
    case COMMAND_ZINTERSTORE: return BASE_SMALLEST;
    case COMMAND_SDIFF:
    case COMMAND_SDIFFSTORE:
    case COMMAND_ZDIFF:
    case COMMAND_ZDIFFSTORE: return BASE_FIRST;
    }
    return BASE_NONE;
}

/* Fetches the size class of each source key, and returns the index of the base, which contains all
 * members of the result. Sets *filters if some source is larger than the base. */
static uint32_t choose_base_source(struct txn_plan *p, struct sources *s, enum base_rule how,
                                   bool *filters)
{
    /* After a wrong guess, TXDUMP replies with an error, which would end an import's transaction. */
    const char *guess = p->imports ? "" : ":0\r\n";
    uint32_t base = 0;

    p->uses_selective_fetch = true;
    for (uint32_t i = 0; i < s->n; i++) {
        struct source *source = &s->at[i];
        const struct bytes reply = txn_plan_add_read(p, guess,
                                                     PLAN_ARGS(BYTES_OF("TXSIZE"), source->key));
        s->has_unknown_size |= reply.len == 0;
        if (!reply_read_int(reply, &source->size_class)) source->size_class = 0;
        if (how == BASE_SMALLEST && source->size_class < s->at[base].size_class) base = i;
    }
    for (uint32_t i = 0; i < s->n; i++)
        *filters |= s->at[i].size_class > s->at[base].size_class;
    return base;
}

/* Fetches those members of `source` that are also in the payload `members`. */
static void fetch_common_members(struct txn_plan *p, struct source *source, struct bytes members,
                                 bool needs_reply)
{
    if (needs_reply)
        source->dump = txn_plan_add_read(p, "",
                                         PLAN_ARGS(BYTES_OF("TXFILTER"), source->key, members));
    else
        txn_plan_add_command(p, PLAN_ARGS(BYTES_OF("TXFILTER"), source->key, members));
}

/* Fetches the whole value of a source key. An element limit prevents transferring a large value if
 * the size class was guessed wrongly. A value of the wrong type is not transferred at all. */
static void fetch_entire_source(struct txn_plan *p, struct source *source, bool needs_reply)
{
    if (source->size_class == TXSIZE_OTHER_TYPE)
        fetch_common_members(p, source, BYTES_OF(""), needs_reply);
    else
        source->dump = txn_plan_add_dump(
            p, source->key,
            source->size_class == 0 ? TXSIZE_SMALL : p->limits->fetched_elements_max, needs_reply);
}

/* Returns whether the copies must be as large as their sources. ZINTERSTORE combines scores in the
 * order of those sizes, which matters for more than two scores and for weights. An import must get
 * exactly the result of Redis. */
static bool needs_source_sizes(const struct txn_plan *p, const struct parsed_command *call,
                               const struct sources *s)
{
    return p->imports && call->command->id == COMMAND_ZINTERSTORE &&
           (s->n > 2 || call->n_args > 3 + s->n);
}

/* Adds to the plan one command per source key, which fetches its value. If `needs_reply`, the plan
 * depends on the replies, which are stored in `s`. The base source (compute.h) is fetched first,
 * and the others follow in order. Returns the index of the base. */
static uint32_t fetch_sources(struct txn_plan *p, const struct parsed_command *call,
                              struct sources *s, bool needs_reply)
{
    const struct command *c = call->command;
    struct bytes members = BYTES_OF("");
    bool filters = false;

    if (!p->supports_reservations || command_base_rule(c) == BASE_NONE ||
        needs_source_sizes(p, call, s)) {
        for (uint32_t i = 0; i < s->n; i++)
            s->at[i].dump = txn_plan_add_dump(p, s->at[i].key, p->limits->fetched_elements_max,
                                              needs_reply);
        return 0;
    }
    const uint32_t base = choose_base_source(p, s, command_base_rule(c), &filters);
    if (s->has_unknown_size) return base;
    fetch_entire_source(p, &s->at[base], needs_reply || filters);
    if (filters && s->at[base].dump.len == 0) return base;
    struct cursor in = cursor_of(s->at[base].dump);
    if (!reply_read_bulk(&in, &members)) members = BYTES_OF("");
    for (uint32_t i = 0; i < s->n; i++) {
        if (s->at[i].size_class > s->at[base].size_class)
            fetch_common_members(p, &s->at[i], members, needs_reply);
        else if (i != base)
            fetch_entire_source(p, &s->at[i], needs_reply);
    }
    return base;
}

/* ---- running the command on the copies ---- */

/* Returns the number of elements in the payload of a list, set or sorted set, or 0. */
static uint64_t count_payload_elements(struct bytes payload)
{
    struct cursor in = cursor_of(payload);
    uint64_t n;
    uint8_t kind;

    if (!get_u8(&in, &kind)) return 0;
    if (kind != KIND_LIST && kind != KIND_SET && kind != KIND_ZSET) return 0;
    return rdb_parse_length(&in, &n) ? n : 0;
}

/* Returns whether the sources were fetched, and together are within the limits. If not,
 * writes the error to `out`. */
static bool check_source_limits(const struct txn_plan *p, const struct sources *s,
                                struct reply *out)
{
    /* Estimated memory per element of the temporary store, besides the element's bytes. */
    enum { ELEMENT_BYTES = 32 };
    uint64_t bytes = 0, elements = 0;
    enum error_code o = ERROR_NONE;

    for (uint32_t i = 0; i < s->n; i++) {
        struct cursor in = cursor_of(s->at[i].dump);
        struct bytes value;
        if (txn_plan_forward_error(out, s->at[i].dump)) return false;
        if (!reply_read_bulk(&in, &value)) continue;
        bytes += value.len;
        elements += count_payload_elements(value);
    }
    const uint64_t memory = 2 * bytes + elements * ELEMENT_BYTES;
    if (bytes > p->limits->bytes_max || elements > p->limits->fetched_elements_max)
        o = p->limits->move_size_error;
    else if (memory > TXN_LEVEL_3_BYTES && !mem_has_space(s->mem, memory))
        o = ERROR_COMMAND_MEMORY;
    if (o != ERROR_NONE) reply_error(out, error_by_code(o)->text);
    return o == ERROR_NONE;
}

/* Restores a source in the temporary store `w`. On failure, writes the error to `out` and
 * returns false. */
static bool restore_source(struct scratch_store *w, const struct source *source, struct reply *out)
{
    const size_t start = out->out->len;
    struct cursor in = cursor_of(source->dump);
    struct bytes value;

    if (!reply_read_bulk(&in, &value)) return true;
    scratch_store_run_command(
        w, command_by_id(COMMAND_RESTORE),
        PLAN_ARGS(BYTES_OF("RESTORE"), source->key, BYTES_OF("0"), value, BYTES_OF("REPLACE")),
        out);
    if (out->out->at[start] == '-') return false;
    out->out->len = start;
    return true;
}

/* Runs the command in a new scratch store and returns that store, which the caller must free. */
static struct scratch_store *run_on_copies(const struct txn_plan *p,
                                           const struct parsed_command *call,
                                           const struct sources *s, struct reply *out)
{
    /* The leaders that sent the source values have already left out expired data. Give
     * the temporary store the earliest possible current time (1 ms), so that no further
     * hash field expires here. */
    struct scratch_store *w = scratch_store_new(p->server->mem, (struct wall_time){1});

    if (!check_source_limits(p, s, out)) return w;
    for (uint32_t i = 0; i < s->n; i++)
        if (!restore_source(w, &s->at[i], out)) return w;
    scratch_store_run_command(w, call->command, call->args, call->n_args, out);
    return w;
}

/* ---- read-only commands ---- */

void compute_plan_read(struct txn_plan *p, const struct parsed_command *call,
                       struct reply *client_reply)
{
    struct sources s = collect_sources(p, call);

    buf_put_u32(client_reply->out, fetch_sources(p, call, &s, false));
    sources_free(&s);
}

void compute_plan_read_before_commit(struct txn_plan *p, const struct parsed_command *call,
                                     struct reply *client_reply)
{
    struct sources s = collect_sources(p, call);

    (void)fetch_sources(p, call, &s, true);
    if (!p->has_unknown_reply && p->failure == ERROR_NONE)
        scratch_store_free(run_on_copies(p, call, &s, client_reply));
    sources_free(&s);
}

void compute_reply(const struct txn_plan *p, const struct parsed_command *call, struct bytes note,
                   const struct bytes *replies, uint32_t n, struct reply *out)
{
    const struct sources s = collect_sources(p, call);
    const uint32_t base = load_u32le(note.at);

    check(n >= s.n);
    const struct bytes *dumps = replies + (n - s.n);
    for (uint32_t i = 0; i < s.n; i++)
        s.at[i].dump = dumps[i == base ? 0 : i + (i < base)];
    scratch_store_free(run_on_copies(p, call, &s, out));
    sources_free(&s);
}

/* ---- commands that store their result ---- */

/* Writes the value in a DUMP reply to `key`, or deletes the key if the reply is null.
 * Returns the value. */
static struct bytes plan_result_write(struct txn_plan *p, struct bytes key, struct bytes dump,
                                      struct bytes expiry_reply)
{
    struct cursor in = cursor_of(dump);
    struct bytes value;

    if (!reply_read_bulk(&in, &value)) {
        txn_plan_add_command(p, PLAN_ARGS(BYTES_OF("DEL"), key));
        return BYTES_OF("");
    }
    if (value.len > p->limits->bytes_max ||
        count_payload_elements(value) > p->limits->moved_elements_max)
        p->failure = p->limits->write_size_error;
    move_plan_restore(p, key, value, expiry_reply);
    return value;
}

static void store_from_copies(struct txn_plan *p, const struct parsed_command *call,
                              struct sources *s, struct bytes to, struct reply *client_reply)
{
    struct buf dump = buf_new(p->server->mem);
    struct bytes expiry_reply = BYTES_OF(":-1\r\n");

    (void)fetch_sources(p, call, s, true);
    if (merges_into_destination(call->command))
        expiry_reply = txn_plan_add_read(p, "", PLAN_ARGS(BYTES_OF("PEXPIRETIME"), to));
    if (p->has_unknown_reply || p->failure != ERROR_NONE) return;
    struct scratch_store *w = run_on_copies(p, call, s, client_reply);
    if (client_reply->out->at[0] != '-')
        scratch_store_run_command(w, command_by_id(COMMAND_DUMP), PLAN_ARGS(BYTES_OF("DUMP"), to),
                                  &(struct reply){&dump, 2});
    scratch_store_free(w);
    if (dump.len > 0 && dump.at[0] == '-')
        p->failure = ERROR_COMMAND_MEMORY;
    else if (dump.len > 0)
        (void)plan_result_write(p, to, buf_bytes(&dump), expiry_reply);
    buf_free(&dump);
}

static bool are_in_one_shard(const struct txn_plan *p, const struct sources *s)
{
    const struct meta *m = &p->server->meta;

    for (uint32_t i = 1; i < s->n; i++)
        if (meta_shard_for_key(m, p->database, s->at[i].key) !=
            meta_shard_for_key(m, p->database, s->at[0].key))
            return false;
    return true;
}

/* Plans a STORE command whose source keys are all in one shard. That shard computes the result. */
static void store_from_shard(struct txn_plan *p, const struct parsed_command *call,
                             const struct sources *s, struct bytes to, struct reply *client_reply)
{
    const uint32_t n = 2 + s->n + call->n_args;
    struct bytes *args = mem_alloc(s->mem, n * sizeof *args);
    char count[I64_TEXT_MAX];

    p->uses_selective_fetch = true;
    args[0] = BYTES_OF("TXRESULT");
    args[1] = (struct bytes){(const uint8_t *)count, format_i64(count, s->n)};
    for (uint32_t i = 0; i < s->n; i++)
        args[2 + i] = s->at[i].key;
    memcpy(args + 2 + s->n, call->args, call->n_args * sizeof *args);
    const struct bytes dump = txn_plan_add_read(p, "", args, n);
    mem_free(s->mem, args, n * sizeof *args);
    if (dump.len == 0 || txn_plan_forward_error(client_reply, dump)) return;
    reply_int(client_reply,
              (int64_t)count_payload_elements(plan_result_write(p, to, dump, BYTES_OF(":-1\r\n"))));
}

void compute_plan_store(struct txn_plan *p, const struct parsed_command *call,
                        struct reply *client_reply)
{
    const struct command *c = call->command;
    const struct bytes to = call->args[txresult_destination_arg(c, call->args, call->n_args)];
    struct sources s = collect_sources(p, call);

    txn_plan_claim_key(p, to, true);
    if (p->supports_reservations && txresult_supports(c) && are_in_one_shard(p, &s) &&
        2 + s.n + call->n_args <= FORWARD_ARGS_MAX)
        store_from_shard(p, call, &s, to, client_reply);
    else
        store_from_copies(p, call, &s, to, client_reply);
    sources_free(&s);
}
