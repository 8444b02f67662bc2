/* SPDX-License-Identifier: Apache-2.0 */
/* Parses --mix and --commands, and encodes benchmark requests as RESP. */
#include "cli/bench/requests.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "host/os/allocation.h"

enum {
    KEY_DIGITS = 12,
    /* Maximum number of bytes that RESP encoding and the key prefix add to one argument
     * of --commands, including the array header of the argument's command. */
    ARG_OVERHEAD_MAX = TRAFFIC_PREFIX_MAX + 64,
};

static const char set_command[] = "SET __key__ __data__";
static const struct operation {
    const char *name, *command, *key_prefix;
} operations[N_MIX_OPERATIONS] = {
    {"get", "GET __key__", "key:"},
    {"set", set_command, "key:"},
    {"incr", "INCR __key__", "num:"},
    {"del", "DEL __key__", "key:"},
};
const char mix_operation_names[] = "get, set, incr, del";

/* ---- the mix ---- */

static bool set_operation_weight(struct operation_mix *m, struct bytes name, int64_t weight)
{
    for (uint32_t i = 0; i < N_MIX_OPERATIONS; i++) {
        if (!bytes_equal_str(name, operations[i].name)) continue;
        if (m->weights[i] > 0 || weight < 1 || weight > MIX_WEIGHT_MAX) return false;
        m->weights[i] = (uint32_t)weight;
        m->sum += (uint32_t)weight;
        return true;
    }
    return false;
}

bool mix_parse(struct bytes text, struct operation_mix *out)
{
    struct operation_mix m = {.sum = 0};

    for (bool has_more = true; has_more;) {
        struct bytes item = text;
        has_more = bytes_pop_until(&text, ',', &item);
        struct bytes name = item;
        int64_t weight = 1;
        if (bytes_pop_until(&item, '=', &name) && !parse_i64(item, &weight)) return false;
        if (!set_operation_weight(&m, name, weight)) return false;
    }
    *out = m;
    return true;
}

const char *mix_format(const struct operation_mix *m, char text[MIX_TEXT_MAX])
{
    size_t len = 0;

    for (uint32_t i = 0; i < N_MIX_OPERATIONS; i++) {
        if (m->weights[i] == 0) continue;
        len += (size_t)snprintf(text + len, MIX_TEXT_MAX - len, "%s%s", len > 0 ? "," : "",
                                operations[i].name);
        if (m->weights[i] < m->sum)
            len += (size_t)snprintf(text + len, MIX_TEXT_MAX - len, "=%u", m->weights[i]);
    }
    check(len < MIX_TEXT_MAX);
    return text;
}

/* ---- parsing --commands ---- */

static const char key_placeholder[] = "__key__";
static const struct bytes data_placeholder = {(const uint8_t *)"__data__", 8};

/* Returns the next word and advances *at past it. The word is empty at the end of a
 * command. */
static struct bytes next_command_word(const char **at)
{
    const char *begin = *at + strspn(*at, " ");
    const size_t len = strcspn(begin, " ;");

    *at = begin + len;
    return (struct bytes){(const uint8_t *)begin, len};
}

static uint32_t count_words(const char *command)
{
    uint32_t n = 0;

    while (next_command_word(&command).len > 0)
        n++;
    return n;
}

uint32_t count_request_commands(const char *commands)
{
    for (uint32_t n = 1;; n++, commands++) {
        if (count_words(commands) == 0) return 0;
        commands += strcspn(commands, ";");
        if (*commands == 0) return n;
    }
}

size_t traffic_request_bytes_max(const struct bench_traffic *t)
{
    const char *longest = t->commands != NULL ? t->commands : set_command;
    size_t max = 0;

    for (const char *at = longest; *at != 0; at += *at == ';') {
        const struct bytes word = next_command_word(&at);
        max += ARG_OVERHEAD_MAX + word.len;
        if (bytes_equal(word, data_placeholder)) max += t->value_max;
    }
    return max;
}

const char *traffic_describe(const struct bench_traffic *t, char text[MIX_TEXT_MAX])
{
    return t->commands != NULL ? t->commands : mix_format(&t->mix, text);
}

/* ---- encoding RESP ---- */

static uint8_t *encode_crlf(uint8_t *out)
{
    out[0] = '\r';
    out[1] = '\n';
    return out + 2;
}

static uint8_t *encode_length_header(uint8_t *out, char kind, uint64_t len)
{
    *out++ = (uint8_t)kind;
    return encode_crlf(out + format_i64((char *)out, (int64_t)len));
}

static uint8_t *encode_raw_bytes(uint8_t *out, struct bytes b)
{
    memcpy(out, b.at, b.len);
    return out + b.len;
}

static uint8_t *encode_bulk_string(uint8_t *out, struct bytes b)
{
    return encode_crlf(encode_raw_bytes(encode_length_header(out, '$', b.len), b));
}

/* ---- compiling templates ---- */

enum placeholder {
    PLACEHOLDER_NONE, /* Ends a template. */
    PLACEHOLDER_KEY_NUMBER,
    PLACEHOLDER_DATA,
    PLACEHOLDER_NUMBER,
    PLACEHOLDER_NUMBER_PLUS_9,
};

struct template_part {
    size_t text_end; /* The placeholder's offset in the template's text. */
    enum placeholder placeholder;
};

struct template_writer {
    const uint8_t *text;
    uint8_t *end;
    struct template_part *next_part;
    struct bytes keyspace_prefix, key_prefix;
};

static void add_placeholder(struct template_writer *w, enum placeholder placeholder)
{
    *w->next_part++ = (struct template_part){(size_t)(w->end - w->text), placeholder};
}

/* Compiles a word that contains __key__ at `placeholder`. */
static void compile_key_word(struct template_writer *w, struct bytes word,
                             const uint8_t *placeholder)
{
    const struct bytes before = {word.at, (size_t)(placeholder - word.at)};
    const size_t used = before.len + strlen(key_placeholder);
    const struct bytes after = {word.at + used, word.len - used};
    const size_t len = w->keyspace_prefix.len + before.len + w->key_prefix.len + KEY_DIGITS +
                       after.len;

    w->end = encode_raw_bytes(encode_length_header(w->end, '$', len), w->keyspace_prefix);
    w->end = encode_raw_bytes(encode_raw_bytes(w->end, before), w->key_prefix);
    add_placeholder(w, PLACEHOLDER_KEY_NUMBER);
    w->end = encode_crlf(encode_raw_bytes(w->end, after));
}

static void compile_word(struct template_writer *w, struct bytes word)
{
    const uint8_t *key = (const uint8_t *)strstr((const char *)word.at, key_placeholder);

    if (bytes_equal(word, data_placeholder))
        add_placeholder(w, PLACEHOLDER_DATA);
    else if (bytes_equal_str(word, "__number__"))
        add_placeholder(w, PLACEHOLDER_NUMBER);
    else if (bytes_equal_str(word, "__number_plus_9__") || bytes_equal_str(word, "__ninth__"))
        add_placeholder(w, PLACEHOLDER_NUMBER_PLUS_9);
    else if (key != NULL && key < word.at + word.len)
        compile_key_word(w, word, key);
    else
        w->end = encode_bulk_string(w->end, word);
}

static struct request_template compile_template(const char *commands, const char *keyspace_prefix,
                                                const char *key_prefix)
{
    const size_t len = strlen(commands), words_max = len / 2 + 1;
    const struct request_template t = {.text = malloc(len + words_max * ARG_OVERHEAD_MAX),
                                       .parts = calloc(words_max + 1, sizeof *t.parts)};
    struct template_writer w = {t.text, t.text, t.parts, bytes_of_str(keyspace_prefix),
                                bytes_of_str(key_prefix)};

    check(t.text != NULL && t.parts != NULL);
    for (const char *at = commands; *at != 0; at += *at == ';') {
        w.end = encode_length_header(w.end, '*', count_words(at));
        for (struct bytes word; (word = next_command_word(&at)).len > 0;)
            compile_word(&w, word);
    }
    add_placeholder(&w, PLACEHOLDER_NONE);
    return t;
}

/* ---- generating requests ---- */

/* Allocates a value of random letters. Repeated bytes would compress unrealistically well
 * in a server or file system. */
static uint8_t *make_random_value(uint64_t len, struct prng *prng)
{
    uint8_t *value = malloc_or_exit(len + 1);

    for (uint64_t i = 0; i < len; i++)
        value[i] = (uint8_t)('a' + prng_below(prng, 26));
    return value;
}

void request_generator_init(struct request_generator *r, const struct bench_traffic *t,
                            uint64_t seed, uint64_t first)
{
    *r = (struct request_generator){
        .traffic = t,
        .replies_per_request = t->commands != NULL ? count_request_commands(t->commands) : 1,
        .prng = prng_seed(seed),
        .keys = key_generator_new(t->distribution, t->keys, first)};
    r->value = make_random_value(t->value_max, &r->prng);
    if (t->commands != NULL) {
        r->templates[0] = compile_template(t->commands, t->prefix, "key:");
        return;
    }
    for (uint32_t i = 0; i < N_MIX_OPERATIONS; i++)
        r->templates[i] = compile_template(operations[i].command, t->prefix,
                                           operations[i].key_prefix);
}

static uint32_t choose_template(struct request_generator *r)
{
    const struct operation_mix *m = &r->traffic->mix;
    uint32_t i = 0;

    if (r->traffic->commands != NULL) return 0;
    while (m->weights[i] == 0)
        i++;
    /* A mix of one operation needs no random number. */
    if (m->weights[i] == m->sum) return i;
    for (uint64_t at = prng_below(&r->prng, m->sum); at >= m->weights[i]; i++)
        at -= m->weights[i];
    return i;
}

static uint8_t *encode_next_key_number(struct request_generator *r, uint8_t *out)
{
    uint64_t key = key_generator_next(&r->keys, &r->prng);

    for (uint32_t digit = KEY_DIGITS; digit-- > 0; key /= 10)
        out[digit] = (uint8_t)('0' + key % 10);
    return out + KEY_DIGITS;
}

static uint8_t *encode_value(struct request_generator *r, uint8_t *out)
{
    const struct bench_traffic *t = r->traffic;
    const uint64_t len = t->value_min == t->value_max
                             ? t->value_min
                             : prng_range(&r->prng, t->value_min, t->value_max);

    return encode_bulk_string(out, (struct bytes){r->value, len});
}

static uint8_t *encode_integer_argument(int64_t number, uint8_t *out)
{
    char text[I64_TEXT_MAX];

    return encode_bulk_string(out, format_i64_as_bytes(text, number));
}

uint8_t *request_generator_encode_next(struct request_generator *r, uint8_t *out)
{
    const struct request_template *t = &r->templates[choose_template(r)];
    size_t copied = 0;

    for (const struct template_part *part = t->parts;; part++) {
        out = encode_raw_bytes(out, (struct bytes){t->text + copied, part->text_end - copied});
        copied = part->text_end;
        switch (part->placeholder) {
        case PLACEHOLDER_NONE: return out;
        case PLACEHOLDER_KEY_NUMBER: out = encode_next_key_number(r, out); break;
        case PLACEHOLDER_DATA: out = encode_value(r, out); break;
        case PLACEHOLDER_NUMBER:
            r->last_random_number = (int64_t)prng_below(&r->prng, r->traffic->keys);
            out = encode_integer_argument(r->last_random_number, out);
            break;
        case PLACEHOLDER_NUMBER_PLUS_9:
            out = encode_integer_argument(r->last_random_number + 9, out);
            break;
        }
    }
}

void request_generator_free(struct request_generator *r)
{
    for (uint32_t i = 0; i < N_MIX_OPERATIONS; i++) {
        free(r->templates[i].text);
        free(r->templates[i].parts);
    }
    free(r->value);
    *r = (struct request_generator){.traffic = NULL};
}
