/* SPDX-License-Identifier: Apache-2.0 */
/* Builds, prints and parses backup manifests; manifest.h defines the format. */
#include "libclient/manifest.h"

#include <inttypes.h>

#include "base/hash.h"
#include "base/hex.h"
#include "base/text.h"

enum { LINE_WORDS_MAX = 64 };

/* ---- building a manifest ---- */

struct manifest manifest_new(struct mem *mem)
{
    return (struct manifest){.mem = mem, .functions = buf_new(mem), .users = buf_new(mem)};
}

void manifest_free(struct manifest *m)
{
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        mem_free(m->mem, m->keyspaces[i].policy, strlen(m->keyspaces[i].policy) + 1);
    mem_free(m->mem, m->keyspaces, m->keyspaces_cap * sizeof *m->keyspaces);
    mem_free(m->mem, m->shards, m->shards_cap * sizeof *m->shards);
    buf_free(&m->functions);
    buf_free(&m->users);
    *m = manifest_new(m->mem);
}

static char *copy_to_c_string(struct manifest *m, struct bytes text)
{
    char *copy = mem_alloc_zeroed(m->mem, text.len + 1);

    if (text.len > 0) memcpy(copy, text.at, text.len);
    return copy;
}

void manifest_set_policy(struct manifest *m, struct manifest_keyspace_entry *k, struct bytes policy)
{
    mem_free(m->mem, k->policy, strlen(k->policy) + 1);
    k->policy = copy_to_c_string(m, policy);
}

struct manifest_keyspace_entry *manifest_add_keyspace(struct manifest *m, struct bytes name,
                                                      struct bytes policy)
{
    MEM_RESERVE_ELEMENT(m->mem, m->keyspaces, m->n_keyspaces, m->keyspaces_cap, 8);
    struct manifest_keyspace_entry *k = &m->keyspaces[m->n_keyspaces++];
    *k = (struct manifest_keyspace_entry){.policy = copy_to_c_string(m, policy)};
    memcpy(k->name, name.at, name.len);
    return k;
}

struct manifest_shard *manifest_add_shard(struct manifest *m)
{
    MEM_RESERVE_ELEMENT(m->mem, m->shards, m->n_shards, m->shards_cap, 8);
    struct manifest_shard *s = &m->shards[m->n_shards++];
    *s = (struct manifest_shard){0};
    return s;
}

uint32_t manifest_find_keyspace(const struct manifest *m, struct bytes name)
{
    uint32_t i = 0;

    while (i < m->n_keyspaces && !bytes_equal_str(name, m->keyspaces[i].name))
        i++;
    return i;
}

struct bytes manifest_policy_option(const char *policy, const char *option)
{
    while (*policy != 0) {
        const size_t name_len = strcspn(policy, " ");
        const char *value = policy + name_len + (policy[name_len] == ' ');
        const size_t len = strcspn(value, " ");
        if (name_len == strlen(option) && memcmp(policy, option, name_len) == 0)
            return (struct bytes){(const uint8_t *)value, len};
        policy = value + len + (value[len] == ' ');
    }
    return BYTES_OF("");
}

bool manifest_keyspace_has_prefix(const struct manifest_keyspace_entry *k)
{
    return manifest_policy_option(k->policy, "DATABASE").len == 0 &&
           strcmp(k->name, "default") != 0;
}

unsigned manifest_keyspace_database(const struct manifest *m,
                                    const struct manifest_keyspace_entry *k)
{
    const uint32_t at = manifest_find_keyspace(m, BYTES_OF("default"));
    int64_t n;

    if (manifest_keyspace_has_prefix(k) && at < m->n_keyspaces) k = &m->keyspaces[at];
    return parse_i64(manifest_policy_option(k->policy, "DATABASE"), &n) ? (unsigned)n : 0;
}

struct manifest_shard manifest_sum_shards(const struct manifest *m)
{
    struct manifest_shard sum = {0};

    for (uint32_t i = 0; i < m->n_shards; i++) {
        sum.n_keys += m->shards[i].n_keys;
        sum.value_bytes += m->shards[i].value_bytes;
        sum.file_bytes += m->shards[i].file_bytes;
    }
    return sum;
}

struct bytes manifest_key_prefix(struct bytes key)
{
    const size_t brace_len = key.len > 0 && key.at[0] == '{';
    const size_t rest = key.len - brace_len;
    const size_t search_len = rest < MANIFEST_NAME_MAX + 1 ? rest : MANIFEST_NAME_MAX + 1;
    const uint8_t *colon = search_len > 0 ? memchr(key.at + brace_len, ':', search_len) : NULL;

    if (colon == NULL) return BYTES_OF("");
    return (struct bytes){key.at + brace_len, (size_t)(colon - key.at) - brace_len};
}

/* ---- writing ---- */

static void append_shard_line(const struct manifest *m, const struct manifest_shard *s,
                              struct buf *out)
{
    buf_putf(out, "shard %u keyspace %s slots %u-%u epoch %u term %" PRIu64 " index %" PRIu64,
             s->shard, m->keyspaces[s->keyspace].name, s->slot_first, s->slot_last,
             term_epoch(s->term), term_number(s->term), s->index.v);
    buf_putf(out, " time %" PRId64 " keys %" PRIu64 " bytes %" PRIu64, s->time_ms, s->n_keys,
             s->value_bytes);
    buf_putf(out, " size %" PRIu64 " xxh3 %016" PRIx64 "\n", s->file_bytes, s->checksum);
}

/* Returns the oldest format that can express the manifest. */
static uint32_t required_format_version(const struct manifest *m)
{
    if (completeness_has_exception(&m->completeness))
        return m->is_compressed ? MANIFEST_FORMAT_COMPRESSED_EXCEPTION : MANIFEST_FORMAT_EXCEPTION;
    if (m->is_compressed) return MANIFEST_FORMAT_COMPRESSED;
    if (m->users.len > 0) return MANIFEST_FORMAT_USERS;
    return m->functions.len > 0 ? MANIFEST_FORMAT_FUNCTIONS : MANIFEST_FORMAT;
}

static void append_payload_line(const char *name, const struct buf *payload, struct buf *out)
{
    if (payload->len == 0) return;
    buf_putf(out, "%s ", name);
    hex_encode(out, buf_bytes(payload));
    buf_put_u8(out, '\n');
}

void manifest_encode(const struct manifest *m, struct buf *out)
{
    const size_t begin = out->len;
    char text[COMPLETENESS_TEXT_SIZE];

    buf_putf(out, "sennit-backup %u\n", required_format_version(m));
    buf_putf(out, "cluster %016" PRIx64 " version %s time %" PRId64 "\n", m->cluster.v, m->version,
             m->time_ms);
    if (completeness_has_exception(&m->completeness))
        buf_putf(out, "complete %s\n",
                 (const char *)completeness_format(&m->completeness, text).at);
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        buf_putf(out, "keyspace %s %s\n", m->keyspaces[i].name, m->keyspaces[i].policy);
    for (uint32_t i = 0; i < m->n_shards; i++)
        append_shard_line(m, &m->shards[i], out);
    append_payload_line("functions", &m->functions, out);
    append_payload_line("users", &m->users, out);
    const struct bytes all = {out->at + begin, out->len - begin};
    buf_putf(out, "end xxh3 %016" PRIx64 "\n", hash64(all));
}

/* ---- reading ---- */

struct manifest_line {
    struct bytes words[LINE_WORDS_MAX];
    uint32_t n;
};

/* Splits a line at single spaces. Returns false if a word is empty or there are too many
 * words. */
static bool split_words(struct bytes text, struct manifest_line *out)
{
    out->n = 0;
    for (;;) {
        struct bytes word = text;
        const bool more = bytes_pop_until(&text, ' ', &word);
        if (word.len == 0 || out->n == LINE_WORDS_MAX) return false;
        out->words[out->n++] = word;
        if (!more) return true;
    }
}

static bool word_equals(const struct manifest_line *l, uint32_t i, const char *word)
{
    return i < l->n && bytes_equal_str(l->words[i], word);
}

/* Parses "name <number>" starting at word i. Returns false on a mismatch, or if the number exceeds
 * `max`. */
static bool parse_number_field(const struct manifest_line *l, uint32_t i, const char *name,
                               uint64_t max, uint64_t *out)
{
    return word_equals(l, i, name) && i + 1 < l->n && parse_nonnegative_i64(l->words[i + 1], out) &&
           *out <= max;
}

static bool parse_hex_field(const struct manifest_line *l, uint32_t i, const char *name,
                            uint64_t *out)
{
    return word_equals(l, i, name) && i + 1 < l->n && hex_parse_number(l->words[i + 1], 16, out);
}

bool manifest_is_valid_name(struct bytes name)
{
    if (name.len == 0 || name.len > MANIFEST_NAME_MAX) return false;
    for (size_t i = 0; i < name.len; i++) {
        const uint8_t c = name.at[i];
        const bool is_alpha = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        if (!is_alpha && !(c >= '0' && c <= '9') && c != '_' && c != '.' && c != '-' && c != '+')
            return false;
    }
    return true;
}

static bool parse_cluster_line(const struct manifest_line *l, struct manifest *m)
{
    uint64_t time;

    if (l->n != 6 || !parse_hex_field(l, 0, "cluster", &m->cluster.v)) return false;
    if (!word_equals(l, 2, "version") || l->words[3].len > MANIFEST_VERSION_MAX) return false;
    if (!manifest_is_valid_name(l->words[3]) || !parse_number_field(l, 4, "time", INT64_MAX, &time))
        return false;
    memcpy(m->version, l->words[3].at, l->words[3].len);
    m->time_ms = (int64_t)time;
    return true;
}

static bool parse_keyspace_line(const struct manifest_line *l, struct manifest *m)
{
    if (m->n_shards > 0 || l->n < 4 || l->n % 2 != 0 || !manifest_is_valid_name(l->words[1]))
        return false;
    if (manifest_find_keyspace(m, l->words[1]) < m->n_keyspaces) return false;

    const struct bytes last = l->words[l->n - 1];
    const size_t len = (size_t)(last.at + last.len - l->words[2].at);
    if (len > MANIFEST_POLICY_MAX) return false;
    for (uint32_t i = 2; i < l->n; i++)
        for (size_t k = 0; k < l->words[i].len; k++)
            if (l->words[i].at[k] < ' ' || l->words[i].at[k] >= 0x7f) return false;
    manifest_add_keyspace(m, l->words[1], (struct bytes){l->words[2].at, len});
    return true;
}

bool manifest_parse_slot_range(struct bytes text, struct manifest_shard *s)
{
    struct bytes first;
    uint64_t a, b;

    if (!bytes_pop_until(&text, '-', &first)) return false;
    if (!parse_nonnegative_i64(first, &a) || !parse_nonnegative_i64(text, &b) || a > b ||
        b >= SLOTS)
        return false;
    s->slot_first = (uint32_t)a;
    s->slot_last = (uint32_t)b;
    return true;
}

static bool parse_shard_line(const struct manifest_line *l, struct manifest *m)
{
    const uint64_t term_max = (UINT64_C(1) << TERM_EPOCH_SHIFT) - 1;
    struct manifest_shard s = {0};
    uint64_t shard, epoch, term, time;

    if (l->n != 22 || !parse_number_field(l, 0, "shard", UINT32_MAX, &shard)) return false;
    if (!word_equals(l, 2, "keyspace") || !word_equals(l, 4, "slots")) return false;
    s.shard = (uint32_t)shard;
    s.keyspace = manifest_find_keyspace(m, l->words[3]);
    if (s.keyspace == m->n_keyspaces || !manifest_parse_slot_range(l->words[5], &s)) return false;
    if (!parse_number_field(l, 6, "epoch", (1u << 20) - 1, &epoch)) return false;
    if (!parse_number_field(l, 8, "term", term_max, &term)) return false;
    if (!parse_number_field(l, 10, "index", INT64_MAX, &s.index.v)) return false;
    if (!parse_number_field(l, 12, "time", INT64_MAX, &time)) return false;
    if (!parse_number_field(l, 14, "keys", INT64_MAX, &s.n_keys)) return false;
    if (!parse_number_field(l, 16, "bytes", INT64_MAX, &s.value_bytes)) return false;
    if (!parse_number_field(l, 18, "size", INT64_MAX, &s.file_bytes)) return false;
    if (!parse_hex_field(l, 20, "xxh3", &s.checksum)) return false;
    for (uint32_t i = 0; i < m->n_shards; i++)
        if (m->shards[i].shard == s.shard) return false;
    s.term.v = term_of_epoch((uint32_t)epoch).v + term;
    s.time_ms = (int64_t)time;
    *manifest_add_shard(m) = s;
    return true;
}

static bool parse_body_line(const struct manifest_line *l, uint32_t n, struct manifest *m)
{
    if (n == 0) return parse_cluster_line(l, m);
    if (n == 1 && l->n == 4 && word_equals(l, 0, "complete"))
        return completeness_parse(
            (struct bytes){l->words[1].at,
                           (size_t)(l->words[3].at - l->words[1].at) + l->words[3].len},
            &m->completeness);
    /* The lines "functions" and "users" come last, in that order. The "end" line is not
     * parsed here. */
    if (m->users.len > 0) return false;
    if (word_equals(l, 0, "users")) return l->n == 2 && hex_decode(l->words[1], &m->users);
    if (m->functions.len > 0) return false;
    if (word_equals(l, 0, "functions")) return l->n == 2 && hex_decode(l->words[1], &m->functions);
    if (word_equals(l, 0, "keyspace")) return parse_keyspace_line(l, m);
    return parse_shard_line(l, m);
}

static bool parse_manifest_lines(struct bytes text, struct manifest *m)
{
    const uint8_t *begin = text.at;
    struct bytes rest = text, line_text;
    uint64_t checksum;

    /* Skip the first line, which manifest_parse() has already checked. */
    if (!bytes_pop_until(&rest, '\n', &line_text)) return false;
    for (uint32_t n = 0;; n++) {
        const size_t before = (size_t)(rest.at - begin);
        struct manifest_line l;
        if (!bytes_pop_until(&rest, '\n', &line_text) || !split_words(line_text, &l)) return false;
        if (n > 0 && word_equals(&l, 0, "end"))
            return l.n == 3 && parse_hex_field(&l, 1, "xxh3", &checksum) && rest.len == 0 &&
                   checksum == hash64((struct bytes){begin, before});
        if (!parse_body_line(&l, n, m)) return false;
    }
}

enum manifest_result manifest_parse(struct mem *mem, struct bytes text, struct manifest *out)
{
    struct bytes rest = text, first;
    struct manifest_line l;
    uint64_t format;

    *out = manifest_new(mem);
    if (text.len > MANIFEST_BYTES_MAX) return MANIFEST_UNRECOGNIZED;
    if (!bytes_pop_until(&rest, '\n', &first) || !split_words(first, &l))
        return MANIFEST_UNRECOGNIZED;
    if (l.n != 2 || !parse_number_field(&l, 0, "sennit-backup", INT64_MAX, &format))
        return MANIFEST_UNRECOGNIZED;
    if (format > MANIFEST_FORMAT_COMPRESSED_EXCEPTION) return MANIFEST_NEWER_FORMAT;
    out->is_compressed = format == MANIFEST_FORMAT_COMPRESSED ||
                         format == MANIFEST_FORMAT_COMPRESSED_EXCEPTION;
    if (parse_manifest_lines(text, out) && format == required_format_version(out))
        return MANIFEST_OK;
    manifest_free(out);
    return MANIFEST_CORRUPT;
}
