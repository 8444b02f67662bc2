/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a JSON.SET of a container, a "save", win over a concurrent delete of that container. The
 * container can be the whole document.
 *
 * A save writes only the nodes that differ, so that it merges with other edits. A concurrent delete
 * would remove all other nodes. The save therefore also writes the container's own node, and renews
 * everything in it that it has not changed (crdt/renewal.h). No replica repairs anything later, so
 * the document depends only on the writes that have arrived.
 *
 * The removal of a single member or element must still win over its renewal, and leaves a removal
 * mark. The removal of a container leaves no marks inside, and removes those that it has seen.
 *
 * A renewal replaces the version that it repeats only if that version is causally stable. A newer
 * version may still have to win over a concurrent write, or to be reported as lost. The cleanup
 * removes the marks and the overridden renewals. */
#include "base/coroutine.h"
#include "crdt/renewal.h"
#include "shard/multi/site_json.h"

void site_json_replace_versions(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                                struct effect e, const struct buf *dots)
{
    const struct version_context context = {(const void *)dots->at,
                                            (uint32_t)(dots->len / sizeof(struct dot))};

    s->site->intent.replaced = &context;
    site_collection_write_cell(s, sb, (struct cell_name){ITEM_JSON, key}, e);
    s->site->intent.replaced = NULL;
}

bool site_json_is_stable(const struct shard *s, const struct value_version *v)
{
    const struct causal *causal = s->site->causal;

    return v->time / 1000 < causal_stable_point(causal).time_ms - s->config.clock_skew_ms &&
           causal_count_acks(causal, v->dot) + 1 >= s->site->n_ids;
}

/* Writes a renewal of `key`, whose loaded cell is `c`. The value must not point into that cell. */
static void put_renewal(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                        const struct cell *c, struct bytes value)
{
    const bool has_siblings = renewal_count_ordinary(&c->reg) > 1;
    const struct effect e = {.kind = EFFECT_PUT, .type = ITEM_JSON, .value = value};
    struct buf rule = buf_new(sb->crdt.mem), dots = rule;

    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct value_version *v = &c->reg.at[i];

        if (rule_is_renewal(v->rule) || json_key_is_header(key) ||
            (!has_siblings && site_json_is_stable(s, v)))
            buf_put(&dots, &v->dot, sizeof v->dot);
    }
    renewal_encode_rule(&rule, value.len > 0 ? &c->counter : NULL);
    s->site->intent.renewal = buf_bytes(&rule);
    site_json_replace_versions(s, sb, key, e, &dots);
    s->site->intent.renewal.len = 0;
    buf_free(&rule);
    buf_free(&dots);
}

/* Appends the current value of a node or header. An array's header loses JSON_ARRAY_STORED. */
static void put_current_value(struct bytes key, const struct cell *c, struct buf *out)
{
    struct buf scratch = buf_new(out->mem);
    struct json_header header;
    struct bytes value;

    check(crdt_json_cell_value(key, c, &scratch, &value));
    if (json_key_is_header(key) && key.at[1] % 2 == 1) {
        check(json_header_decode(value, &header));
        header.next_order = crdt_json_array_state(&c->reg);
        json_header_encode(out, header);
    } else {
        buf_put(out, value.at, value.len);
    }
    buf_free(&scratch);
}

static bool is_written_by_entry(const struct shard *s, const struct cell *c)
{
    return reg_find_version(&c->reg, s->site->stamp.dot) != NULL;
}

static void renew_element(struct shard *s, struct store_crdt_collection *sb, struct bytes key)
{
    const struct cell *c = site_json_load_cell(s->site, &sb->crdt, key);
    struct buf value = buf_new(sb->crdt.mem);

    if (is_written_by_entry(s, c)) return;
    put_current_value(key, c, &value);
    put_renewal(s, sb, key, c, buf_bytes(&value));
    buf_free(&value);
}

/* Renews the header and the descendants of a container, each node before its contents. */
static void renew_contents(struct shard *s, struct store_crdt_collection *sb,
                           struct json_prefix container)
{
    struct crdt_collection *b = &sb->crdt;
    struct buf stack = buf_new(b->mem), key = stack, from = stack;
    struct json_prefix child, end;

    for (buf_put(&stack, &container, sizeof container); stack.len > 0;) {
        stack.len -= sizeof container;
        memcpy(&container, stack.at + stack.len, sizeof container);
        buf_set(&from, (struct bytes){container.at, container.len});
        while (crdt_collection_first_in_range(b, ITEM_JSON, buf_bytes(&from),
                                              json_children_end(&container, &end), &key)) {
            if (key.len > container.len && crdt_json_find_container(b, buf_bytes(&key), &child))
                buf_put(&stack, &child, sizeof child);
            renew_element(s, sb, buf_bytes(&key));
            coroutine_charge(s->config.mem, WORK_ELEMENT * crdt_collection_work_units(b, 1));
            buf_set(&from, buf_bytes(&key));
            buf_put_u8(&from, 0);
        }
    }
    buf_free(&stack);
    buf_free(&key);
    buf_free(&from);
}

/* Returns false if `node` is no container that a save can keep. An array element is kept only if
 * the JSON.SET changes nothing in it. */
static bool find_saved_container(const struct store_crdt_collection *sb, struct bytes node,
                                 struct json_prefix *out)
{
    struct json_key k;

    return json_key_decode(node, &k) && k.kind != JSON_KEY_ELEMENT &&
           crdt_json_find_container(&sb->crdt, node, out);
}

static void write_saved_node(struct shard *s, struct store_crdt_collection *sb, struct bytes node)
{
    const struct cell *c = site_json_load_cell(s->site, &sb->crdt, node);
    struct buf value = buf_new(sb->crdt.mem);

    if (is_written_by_entry(s, c) && renewal_count_ordinary(&c->reg) == c->reg.n) return;
    put_current_value(node, c, &value);
    site_collection_write_cell(
        s, sb, (struct cell_name){ITEM_JSON, node},
        (struct effect){.kind = EFFECT_PUT, .type = ITEM_JSON, .value = buf_bytes(&value)});
    buf_free(&value);
}

/* A replica reports the conflicts of the members only while their object exists, so the object
 * comes first. An array has to wait, because the save may give it a new generation. */
void site_json_begin_save(struct shard *s, struct store_crdt_collection *sb, struct bytes node)
{
    struct json_prefix container;

    if (find_saved_container(sb, node, &container) && container.at[1] % 2 == 0)
        write_saved_node(s, sb, node);
}

void site_json_end_save(struct shard *s, struct store_crdt_collection *sb, struct bytes node)
{
    struct json_prefix container;

    if (!find_saved_container(sb, node, &container)) return;
    write_saved_node(s, sb, node);
    renew_contents(s, sb, container);
}

void site_json_mark_removal(struct shard *s, struct store_crdt_collection *sb, struct bytes node)
{
    if (site_json_has_saves(s) && node.len > 1)
        put_renewal(s, sb, node, site_json_load_cell(s->site, &sb->crdt, node), BYTES_OF(""));
}

bool site_json_remove_hidden(struct shard *s, struct store_crdt_collection *sb, struct bytes node)
{
    const struct reg *r = &site_json_load_cell(s->site, &sb->crdt, node)->reg;
    struct buf dots = buf_new(sb->crdt.mem);

    for (uint32_t i = 0; i < r->n; i++)
        if (renewal_is_hidden(r, &r->at[i])) buf_put(&dots, &r->at[i].dot, sizeof r->at[i].dot);
    if (dots.len == 0) return false;
    site_json_replace_versions(
        s, sb, node, (struct effect){.kind = EFFECT_REMOVE, .flags = EFFECT_EXPIRED}, &dots);
    buf_free(&dots);
    return true;
}

void site_json_remove_marks(struct shard *s, struct store_crdt_collection *sb,
                            struct json_prefix container)
{
    struct crdt_collection *b = &sb->crdt;
    const struct bytes start = json_children_start(&container);
    struct buf scratch = buf_new(b->mem), from = scratch;
    struct cell_name name = {ITEM_JSON, start};
    struct encoded_cell bytes;

    while (crdt_collection_cell_at_rank(b, crdt_collection_cell_rank(b, name), &scratch, &name,
                                        &bytes) &&
           name.type == ITEM_JSON && name.field.len >= start.len &&
           memcmp(name.field.at, start.at, start.len) == 0) {
        (void)site_json_remove_hidden(s, sb, name.field);
        coroutine_charge(s->config.mem, WORK_ELEMENT * crdt_collection_work_units(b, 1));
        buf_set(&from, name.field);
        buf_put_u8(&from, 0);
        name.field = buf_bytes(&from);
    }
    buf_free(&scratch);
    buf_free(&from);
}
