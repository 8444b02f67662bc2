/* SPDX-License-Identifier: Apache-2.0 */
/* Parses --mix and --commands, and encodes benchmark requests as RESP. */
#include "cli/bench/requests.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"

enum {
    KEY_DIGITS = 12,
    /* Maximum number of bytes that RESP encoding and the key prefix add to one argument
     * of --commands, including the array header of the argument's command. */
    ARG_OVERHEAD_MAX = TRAFFIC_PREFIX_MAX + 64,
};

static const struct operation {
    const char *name, *command, *key_prefix;
    bool has_value;
} operations[N_MIX_OPERATIONS] = {
    {"get", "GET", "key:", false},
    {"set", "SET", "key:", true},
    {"incr", "INCR", "num:", false},
    {"del", "DEL", "key:", false},
};
const char mix_operation_names[] = "get, set, incr, del";

/* ---- the mix ---- */

static bool set_operation_weight(struct operation_mix *m, struct bytes name, int64_t weight)
{
    for (uint32_t i = 0; i < N_MIX_OPERATIONS; i++) {
        if (!bytes_equal(name, bytes_of_str(operations[i].name))) continue;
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

    for (const uint8_t *at = text.at, *end = text.at + text.len; at <= end;) {
        const uint8_t *comma = memchr(at, ',', (size_t)(end - at));
        const uint8_t *word_end = comma != NULL ? comma : end;
        const uint8_t *equals = memchr(at, '=', (size_t)(word_end - at));
        const uint8_t *name_end = equals != NULL ? equals : word_end;
        int64_t weight = 1;
        if (equals != NULL &&
            !parse_i64((struct bytes){equals + 1, (size_t)(word_end - equals) - 1}, &weight))
            return false;
        if (!set_operation_weight(&m, (struct bytes){at, (size_t)(name_end - at)}, weight))
            return false;
        at = word_end + 1;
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

static size_t commands_encoded_bytes_max(const struct bench_traffic *t)
{
    size_t max = 0;

    for (const char *at = t->commands; *at != 0; at += *at == ';') {
        const struct bytes word = next_command_word(&at);
        max += ARG_OVERHEAD_MAX + word.len;
        if (bytes_equal(word, data_placeholder)) max += t->value_max;
    }
    return max;
}

/* ---- encoding requests ---- */

const char *traffic_describe(const struct bench_traffic *t, char text[MIX_TEXT_MAX])
{
    return t->commands != NULL ? t->commands : mix_format(&t->mix, text);
}

size_t traffic_request_bytes_max(const struct bench_traffic *t)
{
    if (t->commands != NULL) return commands_encoded_bytes_max(t);
    return sizeof((struct request_generator *)0)->encoded_prefixes[0].text + KEY_DIGITS +
           I64_TEXT_MAX + 8 + t->value_max;
}

/* Allocates a value of random letters. Repeated bytes would compress unrealistically well
 * in a server or file system. */
static uint8_t *make_random_value(uint64_t len, struct prng *prng)
{
    uint8_t *value = malloc(len + 1);

    check(value != NULL);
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
    for (uint32_t i = 0; i < N_MIX_OPERATIONS; i++) {
        const struct operation *o = &operations[i];
        const int len = snprintf(
            (char *)r->encoded_prefixes[i].text, sizeof r->encoded_prefixes[i].text,
            "*%d\r\n$%zu\r\n%s\r\n$%zu\r\n%s%s", o->has_value ? 3 : 2, strlen(o->command),
            o->command, strlen(t->prefix) + strlen(o->key_prefix) + KEY_DIGITS, t->prefix,
            o->key_prefix);
        check(len > 0 && (size_t)len < sizeof r->encoded_prefixes[i].text);
        r->encoded_prefixes[i].len = (size_t)len;
    }
}

static uint32_t choose_operation(struct request_generator *r)
{
    const struct operation_mix *m = &r->traffic->mix;
    uint32_t i = 0;

    while (m->weights[i] == 0)
        i++;
    /* A mix of one operation needs no random number. */
    if (m->weights[i] == m->sum) return i;
    for (uint64_t at = prng_below(&r->prng, m->sum); at >= m->weights[i]; i++)
        at -= m->weights[i];
    return i;
}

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

    out = encode_length_header(out, '$', len);
    return encode_crlf(encode_raw_bytes(out, (struct bytes){r->value, len}));
}

/* Writes `number` as a bulk string, and returns the end of the output. */
static uint8_t *encode_integer_argument(int64_t number, uint8_t *out)
{
    char text[I64_TEXT_MAX];
    const size_t len = format_i64(text, number);

    out = encode_length_header(out, '$', len);
    return encode_crlf(encode_raw_bytes(out, (struct bytes){(const uint8_t *)text, len}));
}

static uint8_t *encode_command_word(struct request_generator *r, uint8_t *out, struct bytes word)
{
    const struct bytes prefix = bytes_of_str(r->traffic->prefix), key = BYTES_OF("key:");
    const uint8_t *end = word.at + word.len,
                  *at = (const uint8_t *)strstr((const char *)word.at, key_placeholder);

    if (bytes_equal(word, data_placeholder)) return encode_value(r, out);
    if (bytes_equal(word, BYTES_OF("__number__"))) {
        r->last_random_number = (int64_t)prng_below(&r->prng, r->traffic->keys);
        return encode_integer_argument(r->last_random_number, out);
    }
    if (bytes_equal(word, BYTES_OF("__number_plus_9__")) ||
        bytes_equal(word, BYTES_OF("__ninth__")))
        return encode_integer_argument(r->last_random_number + 9, out);
    if (at == NULL || at >= end)
        return encode_crlf(encode_raw_bytes(encode_length_header(out, '$', word.len), word));

    const struct bytes before = {word.at, (size_t)(at - word.at)};
    const uint8_t *suffix_start = at + strlen(key_placeholder);
    const struct bytes after = {suffix_start, (size_t)(end - suffix_start)};
    out = encode_length_header(out, '$',
                               prefix.len + before.len + key.len + KEY_DIGITS + after.len);
    out = encode_raw_bytes(encode_raw_bytes(encode_raw_bytes(out, prefix), before), key);
    return encode_crlf(encode_raw_bytes(encode_next_key_number(r, out), after));
}

static uint8_t *encode_custom_commands(struct request_generator *r, uint8_t *out)
{
    const char *at = r->traffic->commands;

    for (uint32_t i = 0; i < r->replies_per_request; i++, at++) {
        out = encode_length_header(out, '*', count_words(at));
        for (struct bytes word; (word = next_command_word(&at)).len > 0;)
            out = encode_command_word(r, out, word);
    }
    return out;
}

uint8_t *request_generator_encode_next(struct request_generator *r, uint8_t *out)
{
    if (r->traffic->commands != NULL) return encode_custom_commands(r, out);

    const uint32_t i = choose_operation(r);
    out = encode_raw_bytes(out,
                           (struct bytes){r->encoded_prefixes[i].text, r->encoded_prefixes[i].len});
    out = encode_crlf(encode_next_key_number(r, out));
    return operations[i].has_value ? encode_value(r, out) : out;
}

void request_generator_free(struct request_generator *r)
{
    free(r->value);
    r->value = NULL;
}
