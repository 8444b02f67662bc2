/* SPDX-License-Identifier: Apache-2.0 */
/* Handles `sennit up --regions`. The servers are assigned to the regions round-robin, so each
 * server keeps its region when --nodes grows. The list is saved in DIR/.regions, because a restart
 * without the regions would leave the keyspaces without eligible servers. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "cli/up/up.h"
#include "host/config/text_file.h"

enum { REGION_LIST_MAX = UP_REGIONS_MAX * (CONFIG_NAME_MAX + 1) };

static const char name_characters[] =
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-";

/* Fills in up->regions from a comma-separated list. Returns NULL, or what is wrong. */
static const char *parse_region_list(struct local_cluster *up, const char *list)
{
    for (const char *at = list;; at++) {
        const size_t len = strcspn(at, ",");
        if (up->n_regions == UP_REGIONS_MAX) return "at most 10 regions are allowed";
        if (len == 0 || len > CONFIG_NAME_MAX || strspn(at, name_characters) < len)
            return "each name must have 1 to 64 letters, digits, '_', '.' or '-'";
        memcpy(up->regions[up->n_regions], at, len);
        for (uint32_t i = 0; i < up->n_regions; i++)
            if (strcmp(up->regions[i], up->regions[up->n_regions]) == 0)
                return "a region is listed twice";
        up->n_regions++;
        at += len;
        if (*at == 0) return NULL;
    }
}

static const char *regions_file_path(const struct local_cluster *up, char path[PATH_MAX])
{
    snprintf(path, PATH_MAX, "%.2900s/.regions", up->dir);
    return path;
}

/* Reads the list of an earlier run into `list`, which is empty if there is none. */
static void read_saved_regions(const struct local_cluster *up, char list[REGION_LIST_MAX + 1])
{
    char path[PATH_MAX];
    uint8_t raw[2 * REGION_LIST_MAX], text[TEXT_DECODED_BYTES_MAX(sizeof raw)];
    FILE *f = fopen(regions_file_path(up, path), "re");
    size_t len;

    list[0] = 0;
    if (f == NULL) return;
    const struct bytes content = {raw, fread(raw, 1, sizeof raw, f)};
    fclose(f);
    if (text_file_decode(content, text, &len) != NULL) return;
    struct bytes lines = {text, len}, line;
    if (!text_next_line(&lines, &line)) return;
    line = text_trim(line);
    snprintf(list, REGION_LIST_MAX + 1, "%.*s", BYTES_ARGS(line));
}

int up_choose_regions(struct local_cluster *up, const char *list)
{
    char saved[REGION_LIST_MAX + 1], path[PATH_MAX];

    read_saved_regions(up, saved);
    if (list == NULL && saved[0] == 0) return 0;
    const char *error = parse_region_list(up, list != NULL ? list : saved);
    if (error != NULL)
        return usage_error("up: invalid %s: %s",
                           list != NULL ? "--regions" : regions_file_path(up, path), error);
    if (list != NULL && saved[0] != 0 && strcmp(list, saved) != 0)
        return usage_error("up: the cluster in %s has the regions %s; leave out "
                           "--regions, or choose another --dir",
                           up->dir, saved);
    return 0;
}

bool up_save_regions(const struct local_cluster *up)
{
    char saved[REGION_LIST_MAX + 1], path[PATH_MAX];

    read_saved_regions(up, saved);
    if (up->n_regions == 0 || saved[0] != 0) return true;
    FILE *f = fopen(regions_file_path(up, path), "we");
    for (uint32_t i = 0; f != NULL && i < up->n_regions; i++)
        fprintf(f, "%s%c", up->regions[i], i + 1 < up->n_regions ? ',' : '\n');
    if (f != NULL && fclose(f) == 0) return true;
    return print_failure("up: cannot write %s: %s", path, strerror(errno));
}

const char *up_server_region(const struct local_cluster *up, const struct up_server *s)
{
    return up->n_regions == 0 ? "" : up->regions[(size_t)(s - up->servers) % up->n_regions];
}

bool up_has_multi_region_voters(const struct local_cluster *up, const struct example_keyspace *k)
{
    return k->placement == EXAMPLE_MAJORITY && up->n_regions >= 3;
}

int up_append_region_options(const struct local_cluster *up, const struct example_keyspace *k,
                             char list[UP_REGIONS_TEXT_MAX], const char **args)
{
    const bool is_spread = up_has_multi_region_voters(up, k);
    const uint32_t listed = k->placement == EXAMPLE_EVERYWHERE ? up->n_regions
                            : is_spread                        ? 3
                            : k->placement == EXAMPLE_MAJORITY ? 1
                                                               : up->n_regions;
    const uint32_t n_home_servers = (up->n_servers + up->n_regions - 1) / up->n_regions;
    const bool is_at_home = !is_spread && k->placement != EXAMPLE_EVERYWHERE;
    size_t len = 0;
    int n = 0;

    for (uint32_t i = 0; i < listed; i++)
        len += (size_t)snprintf(list + len, UP_REGIONS_TEXT_MAX - len, "%s%s:%u", i > 0 ? "," : "",
                                up->regions[i],
                                i == 0 && is_at_home ? up_expected_voters(n_home_servers) : 1);
    args[n++] = "REGIONS";
    args[n++] = list;
    if (is_spread) {
        args[n++] = "SURVIVE";
        args[n++] = "region";
    }
    return n;
}
