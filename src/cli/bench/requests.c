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
    WORD_ROOM = TRAFFIC_PREFIX_MAX + 64,
};

static const struct operation {
    const char *name, *verb, *key;
    bool has_value;
} operations[OPERATIONS] = {
    {"get", "GET", "key:", false},
    {"set", "SET", "key:", true},
    {"incr", "INCR", "num:", false},
    {"del", "DEL", "key:", false},
};
const char mix_names[] = "get, set, incr, del";

/* ---- the mix ---- */

static bool add_part(struct mix *m, struct bytes name, int64_t part)
{
    for (uint32_t i = 0; i < OPERATIONS; i++) {
        if (!bytes_equal(name, bytes_of_str(operations[i].name))) continue;
        if (m->parts[i] > 0 || part < 1 || part > MIX_PART_MAX) return false;
        m->parts[i] = (uint32_t)part;
        m->sum += (uint32_t)part;
        return true;
    }
    return false;
}

bool mix_parse(struct bytes text, struct mix *out)
{
    struct mix m = {.sum = 0};

    for (const uint8_t *at = text.at, *end = text.at + text.len; at <= end;) {
        const uint8_t *comma = memchr(at, ',', (size_t)(end - at));
        const uint8_t *word_end = comma != NULL ? comma : end;
        const uint8_t *equals = memchr(at, '=', (size_t)(word_end - at));
        const uint8_t *name_end = equals != NULL ? equals : word_end;
        int64_t part = 1;
        if (equals != NULL &&
            !parse_i64((struct bytes){equals + 1, (size_t)(word_end - equals) - 1}, &part))
            return false;
        if (!add_part(&m, (struct bytes){at, (size_t)(name_end - at)}, part)) return false;
        at = word_end + 1;
    }
    *out = m;
    return true;
}

const char *mix_text(const struct mix *m, char text[MIX_TEXT_MAX])
{
    size_t len = 0;

    for (uint32_t i = 0; i < OPERATIONS; i++) {
        if (m->parts[i] == 0) continue;
        len += (size_t)snprintf(text + len, MIX_TEXT_MAX - len, "%s%s", len > 0 ? "," : "",
                                operations[i].name);
        if (m->parts[i] < m->sum)
            len += (size_t)snprintf(text + len, MIX_TEXT_MAX - len, "=%u", m->parts[i]);
    }
    check(len < MIX_TEXT_MAX);
    return text;
}

/* ---- parsing --commands ---- */

static const char key_word[] = "__key__";
static const struct bytes data_word = {(const uint8_t *)"__data__", 8};

/* Returns the next word and advances *at past it. The word is empty at the end of a
 * command. */
static struct bytes take_word(const char **at)
{
    const char *begin = *at + strspn(*at, " ");
    const size_t len = strcspn(begin, " ;");

    *at = begin + len;
    return (struct bytes){(const uint8_t *)begin, len};
}

static uint32_t count_words(const char *command)
{
    uint32_t n = 0;

    while (take_word(&command).len > 0)
        n++;
    return n;
}

uint32_t commands_count(const char *commands)
{
    for (uint32_t n = 1;; n++, commands++) {
        if (count_words(commands) == 0) return 0;
        commands += strcspn(commands, ";");
        if (*commands == 0) return n;
    }
}

static size_t commands_max(const struct traffic *t)
{
    size_t max = 0;

    for (const char *at = t->commands; *at != 0; at += *at == ';') {
        const struct bytes word = take_word(&at);
        max += WORD_ROOM + word.len;
        if (bytes_equal(word, data_word)) max += t->value_max;
    }
    return max;
}

/* ---- encoding requests ---- */

const char *traffic_text(const struct traffic *t, char text[MIX_TEXT_MAX])
{
    return t->commands != NULL ? t->commands : mix_text(&t->mix, text);
}

size_t traffic_request_max(const struct traffic *t)
{
    if (t->commands != NULL) return commands_max(t);
    return sizeof((struct requests *)0)->heads[0].text + KEY_DIGITS + I64_TEXT_MAX + 8 +
           t->value_max;
}

/* Allocates a value of random letters. Repeated bytes would compress unrealistically well
 * in a server or file system. */
static uint8_t *make_value(uint64_t len, struct prng *prng)
{
    uint8_t *value = malloc(len + 1);

    check(value != NULL);
    for (uint64_t i = 0; i < len; i++)
        value[i] = (uint8_t)('a' + prng_below(prng, 26));
    return value;
}

void requests_begin(struct requests *r, const struct traffic *t, uint64_t seed, uint64_t first)
{
    *r = (struct requests){.traffic = t,
                           .replies = t->commands != NULL ? commands_count(t->commands) : 1,
                           .prng = prng_seed(seed),
                           .keys = keys_begin(t->distribution, t->keys, first)};
    r->value = make_value(t->value_max, &r->prng);
    for (uint32_t i = 0; i < OPERATIONS; i++) {
        const struct operation *o = &operations[i];
        const int len = snprintf(
            (char *)r->heads[i].text, sizeof r->heads[i].text, "*%d\r\n$%zu\r\n%s\r\n$%zu\r\n%s%s",
            o->has_value ? 3 : 2, strlen(o->verb), o->verb,
            strlen(t->prefix) + strlen(o->key) + KEY_DIGITS, t->prefix, o->key);
        check(len > 0 && (size_t)len < sizeof r->heads[i].text);
        r->heads[i].len = (size_t)len;
    }
}

static uint32_t next_operation(struct requests *r)
{
    const struct mix *m = &r->traffic->mix;
    uint32_t i = 0;

    while (m->parts[i] == 0)
        i++;
    /* A mix of one operation needs no random number. */
    if (m->parts[i] == m->sum) return i;
    for (uint64_t at = prng_below(&r->prng, m->sum); at >= m->parts[i]; i++)
        at -= m->parts[i];
    return i;
}

static uint8_t *put_line_end(uint8_t *out)
{
    out[0] = '\r';
    out[1] = '\n';
    return out + 2;
}

static uint8_t *put_length(uint8_t *out, char kind, uint64_t len)
{
    *out++ = (uint8_t)kind;
    return put_line_end(out + format_i64((char *)out, (int64_t)len));
}

static uint8_t *put_bytes(uint8_t *out, struct bytes b)
{
    memcpy(out, b.at, b.len);
    return out + b.len;
}

static uint8_t *put_number(struct requests *r, uint8_t *out)
{
    uint64_t key = keys_next(&r->keys, &r->prng);

    for (uint32_t digit = KEY_DIGITS; digit-- > 0; key /= 10)
        out[digit] = (uint8_t)('0' + key % 10);
    return out + KEY_DIGITS;
}

static uint8_t *put_value(struct requests *r, uint8_t *out)
{
    const struct traffic *t = r->traffic;
    const uint64_t len = t->value_min == t->value_max
                             ? t->value_min
                             : prng_range(&r->prng, t->value_min, t->value_max);

    out = put_length(out, '$', len);
    return put_line_end(put_bytes(out, (struct bytes){r->value, len}));
}

/* Writes `number` as a bulk string, and returns the end of the output. */
static uint8_t *put_integer(int64_t number, uint8_t *out)
{
    char text[I64_TEXT_MAX];
    const size_t len = format_i64(text, number);

    out = put_length(out, '$', len);
    return put_line_end(put_bytes(out, (struct bytes){(const uint8_t *)text, len}));
}

static uint8_t *put_word(struct requests *r, uint8_t *out, struct bytes word)
{
    const struct bytes prefix = bytes_of_str(r->traffic->prefix), key = BYTES_OF("key:");
    const uint8_t *end = word.at + word.len,
                  *at = (const uint8_t *)strstr((const char *)word.at, key_word);

    if (bytes_equal(word, data_word)) return put_value(r, out);
    if (bytes_equal(word, BYTES_OF("__number__"))) {
        r->drawn = (int64_t)prng_below(&r->prng, r->traffic->keys);
        return put_integer(r->drawn, out);
    }
    if (bytes_equal(word, BYTES_OF("__number_plus_9__")) ||
        bytes_equal(word, BYTES_OF("__ninth__")))
        return put_integer(r->drawn + 9, out);
    if (at == NULL || at >= end)
        return put_line_end(put_bytes(put_length(out, '$', word.len), word));

    const struct bytes before = {word.at, (size_t)(at - word.at)};
    const uint8_t *behind = at + strlen(key_word);
    const struct bytes after = {behind, (size_t)(end - behind)};
    out = put_length(out, '$', prefix.len + before.len + key.len + KEY_DIGITS + after.len);
    out = put_bytes(put_bytes(put_bytes(out, prefix), before), key);
    return put_line_end(put_bytes(put_number(r, out), after));
}

static uint8_t *put_commands(struct requests *r, uint8_t *out)
{
    const char *at = r->traffic->commands;

    for (uint32_t i = 0; i < r->replies; i++, at++) {
        out = put_length(out, '*', count_words(at));
        for (struct bytes word; (word = take_word(&at)).len > 0;)
            out = put_word(r, out, word);
    }
    return out;
}

uint8_t *requests_put(struct requests *r, uint8_t *out)
{
    if (r->traffic->commands != NULL) return put_commands(r, out);

    const uint32_t i = next_operation(r);
    out = put_bytes(out, (struct bytes){r->heads[i].text, r->heads[i].len});
    out = put_line_end(put_number(r, out));
    return operations[i].has_value ? put_value(r, out) : out;
}

void requests_end(struct requests *r)
{
    free(r->value);
    r->value = NULL;
}
