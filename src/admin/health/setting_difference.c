/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the servers' shared settings. See setting_difference.h. */
#include "admin/health/setting_difference.h"

#include "admin/health/name_list.h"
#include "base/json.h"

enum { VALUES_SHOWN = 3, VALUE_BYTES_MAX = 64 };

struct value_group {
    struct bytes value;
    struct name_list servers;
};

/* Sets *value to the value of the setting `name` in `list`. Returns false if there is none. */
static bool find_value(struct bytes list, const char *name, struct bytes *value)
{
    while (list.len > 0) {
        *value = pop_item(&list, ',');
        if (bytes_equal(pop_item(value, '='), bytes_of_str(name)))
            return value->len <= VALUE_BYTES_MAX;
    }
    return false;
}

bool setting_describe_difference(const struct setting *setting,
                                 const struct diagnosis_server *servers, uint32_t n,
                                 struct buf *out)
{
    /* The last group collects the servers with any further values. */
    struct value_group groups[VALUES_SHOWN + 1] = {0};
    uint32_t n_values = 0;

    for (uint32_t i = 0; setting->is_shared && i < n; i++) {
        struct bytes value;
        uint32_t at = 0;
        if (!find_value(servers[i].shared_settings, setting->name, &value)) continue;
        while (at < n_values && !bytes_equal(groups[at].value, value))
            at++;
        if (at == n_values && at < VALUES_SHOWN) groups[n_values++].value = value;
        name_list_add(&groups[at].servers, servers[i].name);
    }
    if (n_values < 2) return false;
    groups[VALUES_SHOWN].value = BYTES_OF("other values");
    out->len = 0;
    buf_putf(out, "%s is", setting->name);
    for (uint32_t i = 0; i <= VALUES_SHOWN && groups[i].servers.n > 0; i++) {
        const struct bytes value = groups[i].value.len > 0 ? groups[i].value : BYTES_OF("empty");
        buf_putf(out, "%s %.*s on ", i == 0 ? "" : i == 1 ? ", but" : ", and", BYTES_ARGS(value));
        name_list_append(&groups[i].servers, out);
    }
    return true;
}

void setting_differences_put_json(const struct diagnosis_server *servers, uint32_t n,
                                  struct buf *out)
{
    struct buf text = buf_new(out->mem);

    json_open(out, "differing_settings", '[');
    for (const struct setting *setting = settings; setting < settings + SETTINGS; setting++) {
        if (!setting_describe_difference(setting, servers, n, &text)) continue;
        json_open(out, NULL, '{');
        json_add_str(out, "name", setting->name);
        json_add_text(out, "text", buf_bytes(&text));
        json_close(out, '}');
    }
    json_close(out, ']');
    buf_free(&text);
}
