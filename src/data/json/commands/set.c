/* SPDX-License-Identifier: Apache-2.0 */
/* Implements JSON.SET, JSON.MSET, JSON.MERGE, JSON.DEL and JSON.CLEAR. */
#include "data/json/commands/request.h"
#include "data/json/walk.h"

enum condition { ALWAYS = 0, IF_ABSENT, IF_PRESENT };

static bool has_edits(const struct json_request *q)
{
    return q->edits.planned.len > 0 || q->edits.error != ERROR_NONE;
}

/* Plans to add a member to `object`. The member's path is q->edit_path. */
static void plan_new_member(struct json_request *q, const struct json_node *object,
                            struct bytes name, struct bytes text, struct json_size size)
{
    const struct json_prefix prefix = json_node_prefix(object);
    struct buf key = buf_new(q->mem);

    json_key_append_child(&key, &prefix, name);
    size.bytes += 2 * name.len;
    size.has_long_name |= name.len > JSON_NAME_MAX;
    json_edits_add(&q->edits,
                   &(struct json_edit){.kind = JSON_EDIT_SET,
                                       .tree_key = buf_bytes(&key),
                                       .count = 1,
                                       .path = buf_bytes(&q->edit_path),
                                       .text = text},
                   size);
    buf_free(&key);
}

static bool check_depth(struct json_request *q, uint32_t depth, const struct json_input *in)
{
    return depth + in->value.depth <= JSON_DEPTH_MAX || json_fail(q, ERROR_JSON_DEPTH);
}

/* Plans the write for a path without a match. Only a member of an existing object can be added. */
static bool plan_addition(struct json_request *q, const struct json_input *in)
{
    struct json_matches parents;
    bool ok = true;

    if (!q->path.is_static) return json_fail(q, ERROR_JSON_NOT_STATIC);
    const struct json_step *last = json_path_step(&q->path, q->path.step_count - 1);
    if (!last->is_name) return json_fail(q, ERROR_JSON_INDEX_RANGE);
    json_path_find_parent(&q->path, q->source, &q->document.root, &parents);
    const struct json_location *parent = parents.count > 0 ? json_match(&parents, 0) : NULL;
    if (parent != NULL && parent->node.kind == JSON_OBJECT &&
        (ok = check_depth(q, parent->depth + 1, in))) {
        q->edit_path.len = 0;
        json_put_location(&q->edit_path, &parents, parent);
        json_put_step(&q->edit_path, last);
        plan_new_member(q, &parent->node, last->name, in->text, in->size);
    }
    json_matches_free(&parents);
    return ok;
}

static bool plan_new_document(struct json_request *q, const struct json_input *in)
{
    if (!json_path_is_root(&q->path)) return json_fail(q, ERROR_JSON_NOT_ROOT);
    buf_put_u8(&q->edit_path, '$');
    json_plan_replace(q, &q->document.root, (struct json_edit){.text = in->text}, in->size);
    return true;
}

static bool plan_set(struct json_request *q, const struct json_input *in, enum condition condition)
{
    if (q->matches.count == 0) {
        if (condition == IF_PRESENT) return true;
        return q->exists ? plan_addition(q, in) : plan_new_document(q, in);
    }
    if (condition == IF_ABSENT) return q->path.is_static || json_fail(q, ERROR_JSON_NOT_STATIC);
    if (q->matches.count > 1) json_matches_keep_outermost(&q->matches);
    for (size_t i = 0; i < q->matches.count && q->edits.error == ERROR_NONE; i++) {
        const struct json_location *match = json_match(&q->matches, i);

        if (!check_depth(q, match->depth, in)) return false;
        json_start_edit_path(q, match);
        json_plan_replace(q, &match->node, (struct json_edit){.text = in->text}, in->size);
    }
    return true;
}

/* ---- JSON.SET and JSON.MSET ---- */

enum set_result { SET_FAILED, SET_NOTHING, SET_DONE };

/* Sets the key, path and value in `args`. Replies only if the result is SET_FAILED. */
static enum set_result set_value(const struct command_call *call, const struct bytes args[3],
                                 enum condition condition, bool only_checks, uint64_t *work)
{
    enum set_result result = SET_FAILED;
    struct json_request q;
    struct json_input in;

    if (!json_request_open(&q, call, args[0])) return SET_FAILED;
    q.work = *work;
    if (json_input_parse(&q, &in, args[2])) {
        const bool is_planned = json_request_find(&q, args[1]) && plan_set(&q, &in, condition);

        json_value_free(&in.value);
        if (is_planned && (only_checks ? json_request_check : json_request_commit)(&q))
            result = has_edits(&q) ? SET_DONE : SET_NOTHING;
    }
    *work = q.work;
    json_request_close(&q);
    return result;
}

/* Parses the options of JSON.SET, or those of JSON.MERGE if `condition` is NULL. */
static bool parse_options(const struct command_call *call, enum condition *condition)
{
    for (uint32_t i = 4; i < call->n_args; i++) {
        const bool is_open = condition != NULL && *condition == ALWAYS;

        if (is_open && bytes_equal_nocase(call->args[i], "nx"))
            *condition = IF_ABSENT;
        else if (is_open && bytes_equal_nocase(call->args[i], "xx"))
            *condition = IF_PRESENT;
        else
            return eval_fail(call, ERROR_SYNTAX);
    }
    return true;
}

void eval_json_set(const struct command_call *call)
{
    enum condition condition = ALWAYS;
    uint64_t work = 0;

    if (!parse_options(call, &condition)) return;
    if (condition == IF_ABSENT && !eval_check_set_if_absent(call)) return;
    const enum set_result result = set_value(call, call->args + 1, condition, false, &work);
    if (result == SET_DONE) reply_ok(call->reply);
    if (result == SET_NOTHING) reply_null(call->reply);
}

/* As in RedisJSON, every write is first checked against the state before the command. */
void eval_json_mset(const struct command_call *call)
{
    uint64_t work = 0;

    if (!eval_require_arity(call, call->n_args % 3 == 1)) return;
    for (uint32_t i = 1; i < call->n_args && call->n_args > 4; i += 3)
        if (set_value(call, call->args + i, ALWAYS, true, &work) == SET_FAILED) return;
    work = 0;
    for (uint32_t i = 1; i < call->n_args; i += 3) {
        if (set_value(call, call->args + i, ALWAYS, false, &work) != SET_FAILED) continue;
        /* The earlier writes have made this one impossible, so they are rolled back. */
        if (i > 1 && call->aborted != NULL) *call->aborted = true;
        return;
    }
    reply_ok(call->reply);
}

/* ---- JSON.MERGE (RFC 7396) ---- */

/* Appends the result of merging `patch` into nothing: the patch without the null members of its
 * objects. Objects inside arrays stay unchanged. */
static void put_without_nulls(struct buf *out, struct json_source *source,
                              const struct json_node *patch)
{
    struct json_writer w = {.out = out};
    struct json_walk walk;
    struct json_visit v;

    for (json_walk_start(&walk, source, patch, out->mem); json_walk_next(&walk, &v);) {
        if (v.is_end) {
            json_write_close(&w, JSON_OBJECT);
            continue;
        }
        if (v.is_member && v.node.kind == JSON_NULL) continue;
        if (v.is_member) json_write_member(&w, v.node.name);
        if (v.node.kind == JSON_OBJECT) {
            json_write_open(&w, JSON_OBJECT);
            continue;
        }
        json_write_node(&w, source, &v.node);
        if (v.node.kind == JSON_ARRAY) json_walk_skip(&walk);
    }
    json_walk_free(&walk);
}

/* Plans to write `patch` in place of `old`, or as a new member of `object` if `old` is NULL. */
static void plan_patch_value(struct json_request *q, const struct json_node *object,
                             const struct json_node *old, struct json_source *source,
                             const struct json_node *patch)
{
    const struct json_size size = json_measure(source, patch, q->mem);
    struct buf text = buf_new(q->mem);

    put_without_nulls(&text, source, patch);
    if (old != NULL)
        json_plan_replace(q, old, (struct json_edit){.text = buf_bytes(&text)}, size);
    else
        plan_new_member(q, object, patch->name, buf_bytes(&text), size);
    buf_free(&text);
}

/* Plans to merge `patch` into a match. */
static bool plan_patch(struct json_request *q, const struct json_location *match, bool is_member,
                       struct json_value *patch)
{
    struct {
        struct json_node node;
        size_t path_len;
    } open[JSON_DEPTH_MAX]; /* The stored objects into which the walk is merging. */
    struct json_walk walk;
    struct json_visit v;

    json_start_edit_path(q, match);
    for (json_walk_start(&walk, &patch->source, &patch->root, q->mem);
         q->edits.error == ERROR_NONE && json_walk_next(&walk, &v);) {
        if (v.is_end) continue;
        const struct json_node *object = v.depth > 0 ? &open[v.depth - 1].node : NULL;
        struct json_node old = match->node;
        const bool found = object == NULL ||
                           q->source->ops->member(q->source, object, v.node.name, &old);

        q->work++;
        if (object != NULL) {
            q->edit_path.len = open[v.depth - 1].path_len;
            json_put_step(&q->edit_path, &(struct json_step){.is_name = true, .name = v.node.name});
        }
        if (v.node.kind == JSON_NULL && (object != NULL || is_member)) {
            if (found) json_plan_remove(q, &old, 1);
        } else if (found && v.node.kind == JSON_OBJECT && old.kind == JSON_OBJECT) {
            open[v.depth].node = old;
            open[v.depth].path_len = q->edit_path.len;
        } else {
            plan_patch_value(q, object, found ? &old : NULL, &patch->source, &v.node);
            if (json_is_container(&v.node)) json_walk_skip(&walk);
        }
    }
    json_walk_free(&walk);
    return q->work <= JSON_PATH_WORK_MAX || json_fail(q, ERROR_JSON_WORK);
}

static bool plan_patches(struct json_request *q, struct json_input *in)
{
    for (size_t i = 0; i < q->matches.count; i++) {
        const struct json_location *match = json_match(&q->matches, i);
        const struct json_location *parent = json_location_parent(&q->matches, match);

        if (!check_depth(q, match->depth, in) ||
            !plan_patch(q, match, parent != NULL && parent->node.kind == JSON_OBJECT, &in->value))
            return false;
    }
    return true;
}

/* Appends the path of each match that lies inside another match to `paths`, as a blob. */
static bool list_inner_matches(struct json_request *q, const struct json_input *in,
                               struct buf *paths)
{
    enum { PATH_BYTES_PER_WORK = 4 };
    const size_t n = q->matches.count;
    uint32_t *first = mem_alloc(q->mem, n * sizeof *first);
    bool *is_nested = mem_alloc(q->mem, n), ok = true;

    json_matches_find_overlaps(&q->matches, first, is_nested);
    for (size_t i = 0; ok && i < n; i++) {
        if (!is_nested[i] || first[i] != i) continue;
        const struct json_location *match = json_match(&q->matches, i);

        json_start_edit_path(q, match);
        buf_put_blob(paths, buf_bytes(&q->edit_path));
        q->work += match->depth + q->edit_path.len / PATH_BYTES_PER_WORK;
        ok = q->work <= JSON_PATH_WORK_MAX ? check_depth(q, match->depth, in)
                                           : json_fail(q, ERROR_JSON_WORK);
    }
    mem_free(q->mem, first, n * sizeof *first);
    mem_free(q->mem, is_nested, n);
    return ok;
}

/* Patches the listed paths one after another, as RedisJSON does. Each patch sees the earlier ones,
 * which may have removed its path. Replies only on failure. */
static bool patch_inner_matches(const struct command_call *call, struct json_input *in,
                                struct bytes paths, uint64_t work)
{
    struct json_request q;
    struct bytes path;
    bool ok = true;

    for (struct cursor next = cursor_of(paths); ok && get_blob(&next, &path);) {
        if (!json_request_open(&q, call, call->args[1])) return false;
        q.work = work;
        ok = json_request_find(&q, path) && plan_patches(&q, in) && json_request_commit(&q);
        work = q.work;
        json_request_close(&q);
    }
    return ok;
}

/* Plans the patches of the outermost matches, and lists the paths of the others in `inner`. Sets
 * `*is_ok` if the reply is OK, and not null. */
static bool plan_merge(struct json_request *q, struct json_input *in, struct buf *inner,
                       bool *is_ok)
{
    *is_ok = q->matches.count > 0 || (q->exists && in->value.root.kind == JSON_NULL);
    if (!*is_ok) {
        if (!plan_set(q, in, ALWAYS)) return false;
        *is_ok = has_edits(q);
        return true;
    }
    /* A scalar replaces everything inside an outer match. */
    if (q->matches.count > 1 && json_is_container(&in->value.root) &&
        !list_inner_matches(q, in, inner))
        return false;
    json_matches_keep_outermost(&q->matches);
    return plan_patches(q, in);
}

void eval_json_merge(const struct command_call *call)
{
    struct buf inner = eval_scratch_buf(call);
    struct json_request q;
    struct json_input in;
    bool is_ok = false;

    if (!parse_options(call, NULL) || !json_request_begin(&q, call, 2)) return;
    const bool is_parsed = json_input_parse(&q, &in, call->args[3]);
    const bool is_committed = is_parsed && plan_merge(&q, &in, &inner, &is_ok) &&
                              json_request_commit(&q);
    json_request_close(&q);
    if (is_committed && patch_inner_matches(call, &in, buf_bytes(&inner), q.work))
        (is_ok ? reply_ok : reply_null)(call->reply);
    else if (is_committed && call->aborted != NULL)
        *call->aborted = true;
    if (is_parsed) json_value_free(&in.value);
    buf_free(&inner);
}

/* ---- JSON.DEL and JSON.CLEAR ---- */

void eval_json_del(const struct command_call *call)
{
    struct json_request q;

    if (!eval_require_arity(call, call->n_args <= 3)) return;
    if (!json_request_begin(&q, call, 2)) return;
    if (q.matches.count > 1) json_matches_keep_outermost(&q.matches);
    reply_int(call->reply, (int64_t)q.matches.count);
    if (q.matches.count == 1 && json_match(&q.matches, 0)->depth == 0) {
        eval_delete_key(call, call->args[1], ITEM_JSON);
    } else {
        for (size_t i = 0; i < q.matches.count && q.edits.error == ERROR_NONE; i++) {
            json_start_edit_path(&q, json_match(&q.matches, i));
            json_plan_remove(&q, json_request_node(&q, i), 1);
        }
        json_request_commit(&q);
    }
    json_request_close(&q);
}

/* Returns the text that JSON.CLEAR writes in place of a node, or NULL if the node stays. */
static const char *cleared_text(struct json_request *q, const struct json_node *node)
{
    if (json_is_number(node)) return json_number_as_double(node) != 0 ? "0" : NULL;
    if (!json_is_container(node) || json_request_length(q, node) == 0) return NULL;
    return node->kind == JSON_ARRAY ? "[]" : "{}";
}

static void clear_matches(struct json_request *q)
{
    const struct json_size size = {.n_elements = 2};
    int64_t n_cleared = 0;

    json_matches_keep_outermost(&q->matches);
    for (size_t i = 0; i < q->matches.count && q->edits.error == ERROR_NONE; i++) {
        const struct json_location *match = json_match(&q->matches, i);
        const char *text = cleared_text(q, &match->node);

        if (text == NULL) continue;
        json_start_edit_path(q, match);
        json_plan_replace(q, &match->node, (struct json_edit){.text = bytes_of_str(text)}, size);
        n_cleared++;
    }
    reply_int(q->call->reply, n_cleared);
    json_request_commit(q);
}

void eval_json_clear(const struct command_call *call)
{
    struct json_request q;

    if (!json_request_begin(&q, call, 2)) return;
    if (q.exists)
        clear_matches(&q);
    else
        json_fail(&q, ERROR_JSON_NO_KEY);
    json_request_close(&q);
}
