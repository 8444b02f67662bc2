/* SPDX-License-Identifier: Apache-2.0 */
/* Removes entries according to the references that consumer groups have to them. Implements XDELEX
 * and XACKDEL, and trimming with DELREF or ACKED.
 *
 * A group "refers" to an entry if the entry is pending in the group, or has not been delivered to
 * the group yet. enum reference_policy (stream.h) says what happens to such an entry. */
#include "data/collection/bulk.h"
#include "data/stream/stream.h"

enum reference_policy stream_parse_reference_policy(struct bytes word)
{
    if (bytes_equal_nocase(word, "keepref")) return REFERENCES_KEEP;
    if (bytes_equal_nocase(word, "delref")) return REFERENCES_DELETE;
    return bytes_equal_nocase(word, "acked") ? REFERENCES_PROTECT : REFERENCES_UNSPECIFIED;
}

/* ---- The groups of a stream ---- */

struct group_list {
    struct buf names; /* A blob for each group. */
    uint64_t n;
    struct stream_id delivered_to_all; /* Every group has received the entries up to this ID. */
    /* Some group has received no entry after this ID. Only late entries in MODE multi make this ID
     * differ from `delivered_to_all`. */
    struct stream_id reached_by_all;
};

/* Copies the names of the groups, because any change of the stream invalidates a walk. */
static struct group_list list_groups(const struct stream *s)
{
    struct group_list groups = {eval_scratch_buf(s->call), 0, STREAM_ID_MAX, STREAM_ID_MAX};
    struct stream_position p;
    struct stream_walk w;

    stream_seek(&w, s->tree, &(struct stream_key){.part = PART_GROUPS});
    for (; stream_walk_next(&w); groups.n++) {
        const struct stream_group g = stream_group_decode(w.element.value);
        struct stream_id last = g.last_delivered_id;
        if (stream_id_less(last, groups.delivered_to_all)) groups.delivered_to_all = last;
        if (s->call->is_multi_master && stream_position_decode(g.position, &p))
            last = p.group.last_delivered_id;
        if (stream_id_less(last, groups.reached_by_all)) groups.reached_by_all = last;
        buf_put_blob(&groups.names, w.key.group);
    }
    stream_walk_end(&w);
    eval_charge_script_work(s->call, groups.n * EVAL_ELEMENT_BYTES);
    return groups;
}

static bool is_delivered_to_all(const struct stream *s, const struct group_list *groups,
                                struct stream_id id)
{
    const struct stream_key key = {.part = PART_ENTRIES, .id = id};
    struct tree_element entry;
    struct stream_walk w;
    bool is_delivered = true;

    if (!stream_id_less(groups->delivered_to_all, id)) return true;
    if (stream_id_less(groups->reached_by_all, id)) return false;
    if (!stream_find_element(s->tree, &key, &entry)) return true;
    stream_seek(&w, s->tree, &(struct stream_key){.part = PART_GROUPS});
    while (is_delivered && stream_walk_next(&w)) {
        const struct stream_group g = stream_group_decode(w.element.value);
        is_delivered = stream_group_has_passed(s, &g, id, &entry);
    }
    stream_walk_end(&w);
    return is_delivered;
}

static bool is_referenced(const struct stream *s, const struct group_list *groups,
                          struct stream_id id)
{
    struct stream_key key = {.part = PART_PENDING, .id = id};
    struct tree_element element;

    if (!is_delivered_to_all(s, groups, id)) return true;
    eval_charge_script_work(s->call, groups->n * EVAL_ELEMENT_BYTES);
    for (struct cursor in = cursor_of(buf_bytes(&groups->names)); get_blob(&in, &key.group);)
        if (stream_find_element(s->tree, &key, &element)) return true;
    return false;
}

static void remove_from_all_groups(struct stream *s, const struct group_list *groups,
                                   struct stream_id id)
{
    struct stream_key key = {.part = PART_PENDING, .id = id};

    eval_charge_script_work(s->call, groups->n * EVAL_ELEMENT_BYTES);
    for (struct cursor in = cursor_of(buf_bytes(&groups->names)); get_blob(&in, &key.group);)
        stream_remove_element(s, &key);
}

/* Returns whether a command may log `n` removals whose group names have `name_bytes` in total. If
 * not, replies with an error. */
static bool check_removal_size(const struct stream *s, uint64_t n, uint64_t name_bytes)
{
    enum { FEW_EFFECTS = 256, ID_BYTES_MAX = 20 };
    const struct bulk_size size = {n, name_bytes + n * ID_BYTES_MAX, true};
    const enum error_code error = n <= FEW_EFFECTS ? ERROR_NONE
                                                   : bulk_check_limits(s->call, s->e.key, size);

    return eval_require_ok(s->call, error);
}

/* ---- XDELEX and XACKDEL ---- */

enum { REPLY_ABSENT = -1, REPLY_DELETED = 1, REPLY_REFERENCED = 2 };

struct delete_options {
    enum reference_policy policy;
    bool acknowledges;   /* The command is XACKDEL. */
    uint32_t first, end; /* The IDs are the arguments in [first, end). */
};

/* Parses "[KEEPREF | DELREF | ACKED] IDS numids id [id ...]", in either order. */
static bool parse_delete_options(const struct command_call *call, struct delete_options *o)
{
    *o = (struct delete_options){.acknowledges = call->command->id == COMMAND_XACKDEL};
    for (uint32_t at = o->acknowledges ? 3 : 2; at < call->n_args;) {
        const enum reference_policy policy = stream_parse_reference_policy(call->args[at]);
        int64_t n;

        if (policy != REFERENCES_UNSPECIFIED && o->policy == REFERENCES_UNSPECIFIED) {
            o->policy = policy;
            at++;
            continue;
        }
        if (!stream_is_option(call, at, "ids")) return eval_fail(call, ERROR_SYNTAX);
        if (!parse_i64(call->args[at + 1], &n) || n < 1) return eval_fail(call, ERROR_X_NUMIDS);
        o->first = at + 2;
        if (n > call->n_args - o->first) return eval_fail(call, ERROR_X_NUMIDS_MATCH);
        at = o->end = o->first + (uint32_t)n;
    }
    return true;
}

/* Deletes one entry if the policy allows that, and returns the number for the reply. */
static int delete_entry(struct stream *s, const struct delete_options *o,
                        const struct group_list *groups, struct stream_id id)
{
    const struct stream_key pending = {.part = PART_PENDING, .group = s->call->args[2], .id = id};

    if (o->acknowledges && !stream_remove_element(s, &pending)) return REPLY_ABSENT;
    if (o->policy == REFERENCES_PROTECT && is_referenced(s, groups, id)) return REPLY_REFERENCED;
    if (o->policy == REFERENCES_DELETE) remove_from_all_groups(s, groups, id);
    const bool found = stream_remove_element(s,
                                             &(struct stream_key){.part = PART_ENTRIES, .id = id});
    return found || o->acknowledges ? REPLY_DELETED : REPLY_ABSENT;
}

static void delete_entries(struct stream *s, const struct delete_options *o)
{
    const struct command_call *call = s->call;
    const uint64_t n = o->end - o->first;
    const bool deletes_references = o->policy == REFERENCES_DELETE;
    struct group_list groups = {.names = eval_scratch_buf(call)};
    struct stream_id id;

    if (o->acknowledges ? !stream_select_group(s, call->args[2]) : !stream_exists(s)) {
        reply_array(call->reply, n);
        for (uint64_t i = 0; i < n; i++)
            reply_int(call->reply, REPLY_ABSENT);
        return;
    }
    for (uint32_t i = o->first; i < o->end; i++)
        if (!stream_parse_id_arg(call, i, &id)) return;
    if (stream_policy_examines_groups(o->policy)) groups = list_groups(s);
    if (check_removal_size(s, n * (1 + (deletes_references ? groups.n : o->acknowledges)),
                           n * (deletes_references ? groups.names.len : s->group_name.len))) {
        reply_array(call->reply, n);
        for (uint32_t i = o->first; i < o->end && stream_id_parse(call->args[i], &id); i++)
            reply_int(call->reply, delete_entry(s, o, &groups, id));
    }
    buf_free(&groups.names);
}

/* Implements XDELEX and XACKDEL. */
void eval_xdelex(const struct command_call *call)
{
    struct delete_options o;
    struct stream s;

    if (!stream_open(&s, call, call->args[1])) return;
    s.group_name = BYTES_OF("");
    if (parse_delete_options(call, &o)) delete_entries(&s, &o);
    stream_close(&s);
}

/* ---- Trimming ---- */

/* The removals that a trim has selected. */
struct trim_plan {
    struct group_list groups;
    struct buf runs;    /* An ascending array of struct rank_span. The oldest entry has rank 0. */
    struct buf pending; /* For DELREF, the tree keys of pending entries, as blobs. */
    uint64_t n_entries, n_pending;
    /* Redis may have kept some of these entries. See select_unreferenced(). */
    bool depends_on_nodes;
};

/* Selects the oldest entries to which no group refers.
 *
 * Redis stores entries in nodes, and ends a MAXLEN trim after the first node that it could not have
 * removed entirely. That leaves the stream too long if the node has more referenced entries than
 * remain to be removed. sennit has no such nodes, and continues. */
static void select_unreferenced(const struct stream *s, const struct reference_trim *t,
                                struct trim_plan *p)
{
    struct stream_walk w;

    stream_seek(&w, s->tree, &STREAM_ENTRIES);
    for (uint64_t i = 0;
         p->n_entries < t->max_removed && i < t->max_examined && stream_walk_next(&w) &&
         !stream_id_less(p->groups.reached_by_all, w.key.id);
         i++) {
        if (is_referenced(s, &p->groups, w.key.id)) continue;
        p->depends_on_nodes |= t->is_by_length && i - p->n_entries > t->max_removed - p->n_entries;
        rank_spans_add(&p->runs, (struct rank_span){i, i + 1});
        p->n_entries++;
    }
    stream_walk_end(&w);
}

/* Selects the pending entries of one group that belong to the first `n` entries of the stream. */
static void select_pending(struct stream *s, struct bytes group, uint64_t n, struct trim_plan *p)
{
    const uint64_t end = s->tree->count - s->head.length + n;
    struct tree_element element;
    struct stream_walk w;

    stream_seek(&w, s->tree, &(struct stream_key){.part = PART_PENDING, .group = group});
    while (stream_walk_next(&w)) {
        const struct stream_key entry = {.part = PART_ENTRIES, .id = w.key.id};
        const struct bytes key = stream_key_encode(&s->value, &entry);

        eval_charge_script_work(s->call, EVAL_ELEMENT_BYTES);
        if (tree_rank(s->tree, key) >= end) break;
        if (!tree_find(s->tree, key, &element)) continue;
        buf_put_blob(&p->pending, stream_key_encode(&s->value, &w.key));
        p->n_pending++;
    }
    stream_walk_end(&w);
}

static struct trim_plan plan_trim(struct stream *s, const struct reference_trim *t)
{
    struct trim_plan p = {.groups = list_groups(s),
                          .runs = eval_scratch_buf(s->call),
                          .pending = eval_scratch_buf(s->call)};
    struct bytes group;

    if (t->policy == REFERENCES_PROTECT && p.groups.n > 0) {
        select_unreferenced(s, t, &p);
        return p;
    }
    p.n_entries = t->max_removed < s->head.length ? t->max_removed : s->head.length;
    buf_put(&p.runs, &(struct rank_span){0, p.n_entries}, sizeof(struct rank_span));
    for (struct cursor in = cursor_of(buf_bytes(&p.groups.names)); get_blob(&in, &group);)
        select_pending(s, group, p.n_entries, &p);
    return p;
}

static void free_trim_plan(struct trim_plan *p)
{
    buf_free(&p->groups.names);
    buf_free(&p->runs);
    buf_free(&p->pending);
}

bool stream_check_reference_trim(struct stream *s, const struct reference_trim *t)
{
    struct trim_plan p = plan_trim(s, t);
    const bool ok = s->call->is_import && p.depends_on_nodes
                        ? eval_fail(s->call, ERROR_AMBIGUOUS)
                        : check_removal_size(s, rank_spans_of(&p.runs).n + p.n_pending,
                                             p.pending.len);

    free_trim_plan(&p);
    return ok;
}

uint64_t stream_trim_by_references(struct stream *s, const struct reference_trim *t)
{
    struct trim_plan p = plan_trim(s, t);
    struct stream_key key;
    struct bytes encoded;

    for (struct cursor in = cursor_of(buf_bytes(&p.pending)); get_blob(&in, &encoded);)
        if (stream_key_decode(encoded, &key)) stream_remove_element(s, &key);
    /* Removing the newest run first leaves the ranks of the other runs unchanged. */
    const uint64_t first = s->tree->count - s->head.length;
    const struct rank_spans runs = rank_spans_of(&p.runs);
    for (size_t i = runs.n; i-- > 0;)
        elements_remove_range(&s->e, first + runs.at[i].from, first + runs.at[i].to);
    s->head = stream_head_decode(s->e.c.head);
    free_trim_plan(&p);
    return p.n_entries;
}
