/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats client-output-buffer-limit. See output_limits.h. */
#include "context/output_limits.h"

#include <stdio.h>

#include "base/text.h"

enum { GROUP_WORDS = 4 };

static const char *const class_names[CLIENT_CLASSES] = {"normal", "slave", "pubsub"};

/* Removes the next word from `text` and returns it. The word is empty at the end. */
static struct bytes next_word(struct bytes *text)
{
    size_t from = 0;

    while (from < text->len && text->at[from] == ' ')
        from++;
    size_t end = from;
    while (end < text->len && text->at[end] != ' ')
        end++;
    if (end == from) return (struct bytes){NULL, 0};
    const struct bytes word = {text->at + from, end - from};
    *text = (struct bytes){text->at + end, text->len - end};
    return word;
}

/* Returns the class with this name, or CLIENT_CLASSES if there is none. */
static enum client_class find_client_class(struct bytes name)
{
    enum client_class found = 0;

    if (bytes_equal_nocase(name, "replica")) return CLIENT_CLASS_REPLICA;
    while (found < CLIENT_CLASSES && !bytes_equal_nocase(name, class_names[found]))
        found++;
    return found;
}

static const char *parse_class_limits(const struct bytes words[GROUP_WORDS],
                                      struct output_limits *limits)
{
    const enum client_class class = find_client_class(words[0]);
    struct output_limit limit;
    int64_t seconds;

    if (words[GROUP_WORDS - 1].len == 0)
        return "Wrong number of arguments in buffer limit configuration.";
    if (class == CLIENT_CLASSES)
        return "Invalid client class specified in buffer limit configuration.";
    if (!parse_size(words[1], &limit.hard_bytes) || !parse_size(words[2], &limit.soft_bytes) ||
        !parse_count_or_duration(words[3], 1000000000, &seconds) || seconds < 0)
        return "Error in hard, soft or soft_seconds setting in buffer limit "
               "configuration.";
    limit.soft_seconds = (uint64_t)seconds;
    limits->by_class[class] = limit;
    return NULL;
}

const char *output_limits_parse(struct bytes text, struct output_limits *limits)
{
    struct output_limits changed = *limits;

    for (bool first = true;; first = false) {
        struct bytes words[GROUP_WORDS];
        for (int i = 0; i < GROUP_WORDS; i++)
            words[i] = next_word(&text);
        if (words[0].len == 0 && !first) break;
        const char *error = parse_class_limits(words, &changed);
        if (error != NULL) return error;
    }
    *limits = changed;
    return NULL;
}

void output_limits_format(const struct output_limits *limits, char out[OUTPUT_LIMITS_TEXT_MAX])
{
    size_t len = 0;

    for (int i = 0; i < CLIENT_CLASSES; i++) {
        const struct output_limit *l = &limits->by_class[i];
        len += (size_t)snprintf(out + len, OUTPUT_LIMITS_TEXT_MAX - len, "%s%s %llu %llu %llu",
                                i > 0 ? " " : "", class_names[i], (unsigned long long)l->hard_bytes,
                                (unsigned long long)l->soft_bytes,
                                (unsigned long long)l->soft_seconds);
    }
}
