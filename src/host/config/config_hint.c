/* SPDX-License-Identifier: Apache-2.0 */
/* Suggests settings for unknown names. See config_hint.h. */
#include "host/config/config_hint.h"

#include <string.h>

#include "host/config/redis_directive.h"

enum { HINT_NAME_MAX = 48 };

/* Maps setting names that users commonly guess to the Redis directive whose advice is shown for
 * them. */
static const struct {
    const char *guess, *directive;
} guesses[] = {{"host", "port"}, {"password", "requirepass"}};

/* Returns the Levenshtein distance, or SIZE_MAX if a word is longer than HINT_NAME_MAX. */
static size_t edit_distance(const char *a, const char *b)
{
    const size_t n = strlen(a), m = strlen(b);
    size_t row[HINT_NAME_MAX + 1];

    if (n > HINT_NAME_MAX || m > HINT_NAME_MAX) return SIZE_MAX;
    for (size_t j = 0; j <= m; j++)
        row[j] = j;
    for (size_t i = 1; i <= n; i++) {
        size_t diagonal = row[0];
        row[0] = i;
        for (size_t j = 1; j <= m; j++) {
            size_t best = diagonal + (a[i - 1] != b[j - 1]);
            if (row[j] + 1 < best) best = row[j] + 1;
            if (row[j - 1] + 1 < best) best = row[j - 1] + 1;
            diagonal = row[j];
            row[j] = best;
        }
    }
    return row[m];
}

const char *config_find_similar_name(const char *word, const char *const *names, size_t n)
{
    const char *nearest = NULL;
    /* Suggest only names whose edit distance is below this limit. A less similar name
     * would be a confusing hint. */
    size_t best = strlen(word) / 3 + 2;

    for (size_t i = 0; i < n; i++) {
        const size_t d = edit_distance(word, names[i]);
        if (d >= best) continue;
        best = d;
        nearest = names[i];
    }
    return nearest;
}

/* Writes `name` in lower case and with '-' for '_'. Returns false if the name is empty or
 * too long to be a setting. */
static bool normalize_setting_name(struct bytes name, char out[HINT_NAME_MAX + 1])
{
    if (name.len == 0 || name.len > HINT_NAME_MAX) return false;
    for (size_t i = 0; i < name.len; i++) {
        const uint8_t c = name.at[i];
        out[i] = (char)(c == '_' ? '-' : c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c);
    }
    out[name.len] = 0;
    return true;
}

const struct setting *config_find_similar_setting(struct bytes name)
{
    const char *names[2 * SETTINGS];
    char word[HINT_NAME_MAX + 1];
    size_t n = 0;

    if (!normalize_setting_name(name, word)) return NULL;
    const struct setting *same = setting_find(bytes_of_str(word));
    if (same != NULL && same->is_flag) return same;
    for (size_t i = 0; i < SETTINGS; i++)
        if (settings[i].is_flag) names[n++] = settings[i].name;
    for (size_t i = 0; i < SETTINGS; i++)
        if (settings[i].is_flag && settings[i].redis_name != NULL)
            names[n++] = settings[i].redis_name;
    const char *nearest = config_find_similar_name(word, names, n);
    return nearest != NULL ? setting_find(bytes_of_str(nearest)) : NULL;
}

const char *config_redis_advice(struct bytes name)
{
    char word[HINT_NAME_MAX + 1];

    if (!normalize_setting_name(name, word)) return NULL;
    const struct setting *same = setting_find(bytes_of_str(word));
    if (same != NULL && same->is_flag) return NULL;
    if (strcmp(word, "cluster-secret") == 0)
        return "put the servers' shared secret in a file, and set `cluster-secret-file`";
    const char *name_in_redis = word;
    for (size_t i = 0; i < sizeof guesses / sizeof guesses[0]; i++)
        if (strcmp(word, guesses[i].guess) == 0) name_in_redis = guesses[i].directive;
    const struct redis_directive *d = redis_directive_find(bytes_of_str(name_in_redis));
    return d != NULL ? d->advice : NULL;
}
