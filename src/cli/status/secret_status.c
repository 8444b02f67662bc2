/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the fingerprints of the cluster secrets. See secret_status.h. */
#include "cli/status/secret_status.h"

#include "libclient/output/json_print.h"

static struct bytes first_secret_fingerprint(const struct snapshot_server *s)
{
    return server_info_text(s, "cluster_secret_fingerprint");
}

static struct bytes second_secret_fingerprint(const struct snapshot_server *s)
{
    return server_info_text(s, "cluster_secret_second_fingerprint");
}

static unsigned long long second_secret_connections(const struct snapshot_server *s)
{
    return server_info_number(s, "cluster_secret_second_connections");
}

void secrets_print_table(FILE *out, const struct cluster_snapshot *snap, bool only_rotation,
                         bool coloured)
{
    static const struct text_column columns[] = {{"SERVER", COLUMN_TEXT},
                                                 {"USES SECRET", COLUMN_TEXT},
                                                 {"ALSO ACCEPTS", COLUMN_TEXT},
                                                 {"CONNECTIONS ON IT", COLUMN_NUMBER}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);
    bool is_shown = false;

    for (uint32_t i = 0; i < snap->n_servers; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        const bool has_two = second_secret_fingerprint(s).len > 0 &&
                             !bytes_equal(first_secret_fingerprint(s),
                                          second_secret_fingerprint(s));
        is_shown |= has_two || (first_secret_fingerprint(s).len > 0 && !only_rotation);
        text_table_add(&table, s->name, STYLE_PLAIN);
        text_table_add(&table,
                       first_secret_fingerprint(s).len > 0 ? first_secret_fingerprint(s)
                                                           : BYTES_OF("unknown"),
                       diagnosis_find(&snap->diagnosis, PROBLEM_secrets_differ, s->name) != NULL
                           ? STYLE_WARNING
                           : STYLE_PLAIN);
        text_table_add(&table, has_two ? second_secret_fingerprint(s) : BYTES_OF(""), STYLE_PLAIN);
        if (has_two)
            text_table_addf(&table, STYLE_PLAIN, "%llu", second_secret_connections(s));
        else
            text_table_add(&table, BYTES_OF(""), STYLE_PLAIN);
    }
    if (is_shown) {
        fputc('\n', out);
        (void)text_table_print(&table, out, coloured);
    }
    text_table_free(&table);
}

void secrets_add_json(struct buf *doc, const struct snapshot_server *s)
{
    if (first_secret_fingerprint(s).len == 0) {
        json_add_null(doc, "cluster_secret");
        return;
    }
    json_open(doc, "cluster_secret", '{');
    json_add_text(doc, "uses", first_secret_fingerprint(s));
    json_add_text(doc, "also_accepts", second_secret_fingerprint(s));
    json_add_uint(doc, "second_connections", second_secret_connections(s));
    json_close(doc, '}');
}
