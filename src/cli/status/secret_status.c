/* SPDX-License-Identifier: Apache-2.0 */
/* Compares and prints the fingerprints of the cluster secrets. See secret_status.h. */
#include "cli/status/secret_status.h"

#include "cli/json.h"

static struct bytes first_of(const struct snapshot_server *s)
{
    return snapshot_info_text(s, "cluster_secret_fingerprint");
}

static struct bytes second_of(const struct snapshot_server *s)
{
    return snapshot_info_text(s, "cluster_secret_second_fingerprint");
}

static unsigned long long second_connections_of(const struct snapshot_server *s)
{
    return snapshot_info_number(s, "cluster_secret_second_connections");
}

static bool refuses(const struct snapshot_server *by, const struct snapshot_server *s)
{
    return first_of(by).len > 0 && first_of(s).len > 0 && !bytes_equal(first_of(s), first_of(by)) &&
           !bytes_equal(first_of(s), second_of(by));
}

bool secrets_disagreement(const struct cluster_snapshot *snap, const struct snapshot_server *s,
                          char out[NOTE_TEXT_MAX])
{
    const struct snapshot_server *first = NULL;
    char others[48] = "";
    uint32_t n = 0;

    for (uint32_t i = 0; i < snap->n_servers; i++)
        if (refuses(&snap->servers[i], s) && n++ == 0) first = &snap->servers[i];
    if (first == NULL) return false;
    if (n > 1) snprintf(others, sizeof others, " and %u more", n - 1);
    snprintf(out, NOTE_TEXT_MAX,
             "cluster secrets differ: %.*s uses %.*s, which %.*s%s will refuse; correct "
             "cluster-secret-file or second-cluster-secret-file",
             (int)s->name.len, (const char *)s->name.at, (int)first_of(s).len,
             (const char *)first_of(s).at, (int)first->name.len, (const char *)first->name.at,
             others);
    return true;
}

void secrets_print(FILE *out, const struct cluster_snapshot *snap, bool only_rotation,
                   bool coloured)
{
    static const struct grid_column columns[] = {{"SERVER", GRID_TEXT},
                                                 {"USES SECRET", GRID_TEXT},
                                                 {"ALSO ACCEPTS", GRID_TEXT},
                                                 {"CONNECTIONS ON IT", GRID_NUMBER}};
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);
    char warning[NOTE_TEXT_MAX];
    bool is_shown = false;

    for (uint32_t i = 0; i < snap->n_servers; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        const bool has_two = second_of(s).len > 0 && !bytes_equal(first_of(s), second_of(s));
        is_shown |= has_two || (first_of(s).len > 0 && !only_rotation);
        grid_put(&g, s->name, TONE_PLAIN);
        grid_put(&g, first_of(s).len > 0 ? first_of(s) : BYTES_OF("unknown"),
                 secrets_disagreement(snap, s, warning) ? TONE_WARN : TONE_PLAIN);
        grid_put(&g, has_two ? second_of(s) : BYTES_OF(""), TONE_PLAIN);
        if (has_two)
            grid_putf(&g, TONE_PLAIN, "%llu", second_connections_of(s));
        else
            grid_put(&g, BYTES_OF(""), TONE_PLAIN);
    }
    if (is_shown) {
        fputc('\n', out);
        (void)grid_print(&g, out, coloured);
    }
    grid_free(&g);
}

void secrets_json(FILE *out, const struct snapshot_server *s)
{
    if (first_of(s).len == 0) {
        fputs("\"cluster_secret\":null,", out);
        return;
    }
    fputs("\"cluster_secret\":{", out);
    json_field(out, "uses", first_of(s));
    json_field(out, "also_accepts", second_of(s));
    fprintf(out, "\"second_connections\":%llu},", second_connections_of(s));
}
