/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit mirror --compare`: chooses the keyspaces, and prints the results. */
#include <stdio.h>

#include "base/json.h"
#include "base/text.h"
#include "libclient/report.h"
#include "mirror/diff/compare.h"
#include "mirror/feed/reader.h"
#include "mirror/feed/source.h"

enum { ATTEMPTS_MAX = 3, RETRY_PAUSE_MS = 1000 };

static const struct {
    const char *code, *text;
} differences[] = {
    [KEY_MISSING] = {"missing", "is missing in the target"},
    [KEY_EXTRA] = {"extra", "exists only in the target"},
    [KEY_VALUE_DIFFERS] = {"value", "has another value"},
    [KEY_TTL_DIFFERS] = {"ttl", "has another expiry time"},
    [KEY_TYPE_DIFFERS] = {"value", "has another type"},
    [KEY_FIELD_TTL_DIFFERS] = {"ttl", "has another expiry time in a field"},
    [KEY_IS_ROUNDED] = {"value", "has another value"},
};

/* ---- the keyspaces ---- */

/* Adds the names of a cluster's keyspaces to a list of blobs. */
static bool read_catalog(struct scanner *side, char catalog_name[64], struct buf *names)
{
    const struct resp_value *list = link_call_checked(&side->link,
                                                      COMMAND_WORDS("KEYSPACE", "FEED", "*"));
    struct catalog_item item;

    if (list == NULL) return scanner_fail(side, "%s", side->link.error);
    const struct bytes name = value_text(list->kind == VALUE_ARRAY && list->n > 0 ? list + 1
                                                                                  : list);
    snprintf(catalog_name, 64, "%.*s:full", BYTES_ARGS(name));
    list = scanner_read(side, bytes_of_str(catalog_name), BYTES_OF("0"), NULL, 0);
    if (list == NULL) return false;
    for (struct cursor in = cursor_of(row_get_text(value_array_at(list + 1, 1), "effects"));
         catalog_next(&in, CATALOG_KEYSPACE, &item);)
        carried_set(names, "", item.name, true);
    return true;
}

/* Reduces `names` to the named keyspaces, and to those that a mirror of `default` also copies
 * because they have adopted its keys. Returns an exit code. */
static int select_keyspaces(struct comparer *c, const struct mirror_options *o, struct buf *names)
{
    struct buf selected = buf_new(names->mem);
    struct target_keyspace *copy;
    struct keyspace_state state;
    struct bytes name;
    int code = 0;

    for (int i = 0; i < o->keyspaces.n; i++)
        buf_put_blob(&selected, bytes_of_str(o->keyspaces.items[i]));
    for (struct cursor in = cursor_of(buf_bytes(names));
         code == 0 && arg_list_contains(&o->keyspaces, "default") && get_blob(&in, &name);) {
        if (target_get_fresh(&c->target, name, &copy) != MIRROR_OK)
            code = print_problem("%s", c->target.error);
        else if (get_saved_state(copy, &state) && (state.flags & KEYSPACE_IS_ADOPTED) != 0)
            carried_set(&selected, "", name, true);
    }
    buf_free(names);
    *names = selected;
    return code;
}

/* Lists the keyspaces to compare. Returns an exit code. */
static int prepare(struct comparer *c, const struct mirror_options *o, struct buf *names)
{
    char target_catalog[sizeof c->catalog_name];

    for (int side = 0; side < N_SIDES; side++)
        if (!read_catalog(&c->sides[side], side == SIDE_SOURCE ? c->catalog_name : target_catalog,
                          names))
            return print_problem("%s", c->sides[side].error);
    if (strcmp(c->catalog_name, target_catalog) == 0)
        return print_problem("--from and --to are the same cluster");
    for (int i = 0; i < o->keyspaces.n; i++)
        if (!carried_contains(buf_bytes(names), "", bytes_of_str(o->keyspaces.items[i])))
            return print_problem("%s: %s", o->keyspaces.items[i],
                                 error_by_code(ERROR_NOKEYSPACE)->text);
    return o->keyspaces.n > 0 ? select_keyspaces(c, o, names) : 0;
}

/* ---- the output ---- */

static void add_json(struct buf *out, const char *name, const struct comparison *result)
{
    uint8_t difference;
    struct bytes key;

    json_open(out, NULL, '{');
    json_add_str(out, "name", name);
    json_add_bool(out, "in_source", result->exists[SIDE_SOURCE]);
    json_add_bool(out, "in_target", result->exists[SIDE_TARGET]);
    json_add_uint(out, "different_keys", result->n_different);
    json_add_uint(out, "changing_keys", result->n_changing);
    json_add_bool(out, "complete", !result->is_cut_short);
    json_open(out, "keys", '[');
    for (struct cursor in = cursor_of(buf_bytes(&result->listed));
         comparison_next_key(&in, &difference, &key);) {
        json_open(out, NULL, '{');
        json_add_text(out, "key", key);
        json_add_str(out, "difference", differences[difference].code);
        json_close(out, '}');
    }
    json_close(out, ']');
    json_close(out, '}');
}

void compare_print_result(const char *name, const struct comparison *result)
{
    const unsigned long long n = result->n_different;
    struct buf quoted = buf_new(result->listed.mem);
    uint8_t difference;
    struct bytes key;

    for (struct cursor in = cursor_of(buf_bytes(&result->listed));
         comparison_next_key(&in, &difference, &key); quoted.len = 0) {
        json_put_text(&quoted, key);
        printf("%s: %.*s %s\n", name, BYTES_ARGS(quoted), differences[difference].text);
    }
    buf_free(&quoted);
    if (result->exists[SIDE_SOURCE] != result->exists[SIDE_TARGET])
        mirror_print(name, "only the %s has this keyspace",
                     result->exists[SIDE_SOURCE] ? "source" : "target");
    if (n == 0)
        mirror_print(name, "no key differs");
    else
        mirror_print(name, "%s%llu %s", result->is_cut_short ? "at least " : "", n,
                     n == 1 ? "key differs" : "keys differ");
    if (result->n_changing > 0)
        mirror_print(name, "keys that kept changing and were not compared: %llu",
                     (unsigned long long)result->n_changing);
}

/* ---- the command ---- */

/* A failover or a resharding interrupts a comparison. */
bool compare_with_retries(struct comparer *c, const char *name, struct comparison *result)
{
    for (int attempt = 1; !compare_keyspace(c, bytes_of_str(name), result); attempt++) {
        const bool gives_up = attempt == ATTEMPTS_MAX || c->sides[SIDE_SOURCE].is_error_permanent ||
                              c->sides[SIDE_TARGET].is_error_permanent;
        print_problem("%s: %s%s", name, c->error, gives_up ? "" : "; retrying");
        if (gives_up) return false;
        sleep_ms(RETRY_PAUSE_MS);
    }
    return true;
}

static int compare_all(struct comparer *c, struct bytes names, bool prints_json)
{
    struct comparison result = {.listed = buf_new(&c->mem)};
    struct buf json = buf_new(&c->mem);
    char name[KEYSPACE_NAME_SIZE];
    bool ok = true, is_equal = true;
    struct bytes next;

    json_open(&json, NULL, '{');
    json_open(&json, "keyspaces", '[');
    for (struct cursor in = cursor_of(names); get_blob(&in, &next);) {
        copy_to_str(name, sizeof name, next);
        if (!(ok = compare_with_retries(c, name, &result))) break;
        is_equal &= result.n_different == 0;
        if (prints_json)
            add_json(&json, name, &result);
        else
            compare_print_result(name, &result);
    }
    json_close(&json, ']');
    json_add_bool(&json, "equal", is_equal);
    json_add_bool(&json, "mirror_stalled", c->is_stalled);
    json_close(&json, '}');
    if (ok && prints_json) printf("%.*s\n", BYTES_ARGS(json));
    if (c->is_stalled)
        print_problem("warning: the target has not advanced for %llu seconds, so it lacks the "
                      "latest changes; is `sennit mirror` running?",
                      (unsigned long long)c->timeout_ms / 1000);
    buf_free(&result.listed);
    buf_free(&json);
    return ok && is_equal ? 0 : 1;
}

int mirror_compare_clusters(const struct mirror_options *options)
{
    static struct comparer c;

    const bool is_open = comparer_open(&c, options);
    struct buf names = buf_new(&c.mem);
    int code = is_open ? prepare(&c, options, &names) : print_problem("%s", c.error);
    if (code == 0) code = compare_all(&c, buf_bytes(&names), options->prints_json);
    comparer_close(&c);
    buf_free(&names);
    return code;
}
