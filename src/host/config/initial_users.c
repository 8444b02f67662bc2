/* SPDX-License-Identifier: Apache-2.0 */
/* Turns a file of ACL rules into a record of users. See initial_users.h. */
#include "host/config/initial_users.h"

#include "host/config/config_load.h"
#include "host/config/text_file.h"
#include "host/os/memory.h"
#include "meta/users.h"

enum { WORDS_MAX = 2 + ACL_RULES_MAX };

/* Splits a line at spaces and tabs. Returns the number of words, or WORDS_MAX + 1 for more. */
static uint32_t split_words(struct bytes line, struct bytes words[WORDS_MAX + 1])
{
    uint32_t n = 0;

    for (size_t start = 0, end = 0; end <= line.len && n <= WORDS_MAX; end++) {
        if (end < line.len && line.at[end] != ' ' && line.at[end] != '\t') continue;
        if (end > start) words[n++] = (struct bytes){line.at + start, end - start};
        start = end + 1;
    }
    return n;
}

static bool apply_line(struct buf *record, struct bytes line, struct config_error *why)
{
    struct bytes words[WORDS_MAX + 1];
    const uint32_t n = split_words(line, words);

    if (n == 0 || words[0].at[0] == '#') return true;
    if (n < 3 || !bytes_equal(words[0], BYTES_OF("user")))
        return config_error_set(why, "expected `user NAME RULE...`");
    if (n > WORDS_MAX) return config_error_set(why, "too many rules: at most %d", ACL_RULES_MAX);

    struct buf error = buf_new(record->mem);
    const size_t prefix = strlen("-ERR ");
    const bool ok = meta_users_set_user(record, words[1], words + 2, n - 2, &error) ||
                    config_error_set(why, "%.*s", (int)(error.len - prefix - strlen("\r\n")),
                                     (const char *)error.at + prefix);
    buf_free(&error);
    return ok && (record->len <= INITIAL_USERS_BYTES_MAX ||
                  config_error_set(why,
                                   "too many users: at most %d bytes; create the others with "
                                   "ACL SETUSER",
                                   INITIAL_USERS_BYTES_MAX));
}

static bool apply_lines(const char *path, struct bytes text, struct buf *record,
                        struct config_error *why)
{
    struct config_error cause;
    struct bytes line;

    const bool is_default_off = apply_line(record, BYTES_OF("user default reset"), &cause);
    check(is_default_off);
    for (unsigned number = 1; text_next_line(&text, &line); number++)
        if (!apply_line(record, text_trim(line), &cause))
            return config_error_set(why, "%.400s:%u: %.400s", path, number, cause.text);
    return meta_users_revision(buf_bytes(record)) > 1 ||
           config_error_set(why, "%.400s has no users; add a line `user NAME RULE...`", path);
}

bool initial_users_load(const char *path, struct initial_users *out, struct config_error *why)
{
    struct mem mem = memory_malloc_allocator();
    struct buf text = buf_new(&mem), record = buf_new(&mem);
    const char *problem = config_read_text_file(path, &text);
    const bool ok = problem == NULL
                        ? apply_lines(path, buf_bytes(&text), &record, why)
                        : config_error_set(why, "cannot read %.600s: %s", path, problem);

    out->len = ok ? record.len : 0;
    if (out->len > 0) memcpy(out->record, record.at, out->len);
    buf_free(&text);
    buf_free(&record);
    return ok;
}
