/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes and skips the commands of Redis modules. See module_commands.h. */
#include "migrate/apply/module_commands.h"

#include <stdio.h>
#include <stdlib.h>

#include "backup/key_loader/load.h"
#include "base/hash.h"
#include "data/rdb/module.h"
#include "host/os/allocation.h"
#include "libclient/report.h"
#include "migrate/source/locator.h"

enum { NAMES_MAX = 512, SOURCE_TIMEOUT_MS = 60000, SOURCE_PAUSE_MS = 200 };

/* What a module's command has been seen with. */
enum command_keys { KEYS_UNKNOWN = 0, KEYS_OF_MODULE_OR_NONE, KEYS_ORDINARY };

struct known_command {
    uint64_t name_hash;
    enum command_keys keys;
};

struct module_commands {
    const struct import_options *options;
    struct import_source source;
    struct known_command known[NAMES_MAX];
    uint32_t n_known;
    struct buf request;
    char reason[SOURCE_ERROR_MAX + 64];
};

bool is_module_type_name(struct bytes type)
{
    static const char *const built_in[] = {
        "none", "string", "list", "set", "zset", "hash", "stream", "array", RDB_JSON_TYPE_NAME};

    for (size_t i = 0; i < sizeof built_in / sizeof *built_in; i++)
        if (bytes_equal_str(type, built_in[i])) return false;
    return true;
}

struct module_commands *module_commands_new(const struct import_options *options, struct mem *mem)
{
    struct module_commands *m = calloc_or_exit(1, sizeof *m);

    m->options = options;
    m->request = buf_new(mem);
    return m;
}

void module_commands_free(struct module_commands *m)
{
    source_close(&m->source);
    buf_free(&m->request);
    free(m);
}

/* ---- questions to the source ---- */

/* Sends SELECT and m->request, and returns the second reply, which may be an error. */
static const struct resp_value *try_request(struct module_commands *m, uint32_t database)
{
    struct import_source *s = &m->source;
    const struct resp_value *reply;
    char number[16];

    snprintf(number, sizeof number, "%u", database);
    if (!s->is_open && !source_connect(s, m->options)) return NULL;
    if (SOURCE_CALL(s, "SELECT", number) == NULL) return NULL;
    if (!resp_client_send(&s->client, buf_bytes(&m->request)) ||
        !resp_client_receive(&s->client, &reply)) {
        source_close_on_error(s);
        return NULL;
    }
    s->is_denied = has_error_code(reply, "NOPERM");
    if (!s->is_denied && !has_error_code(reply, "LOADING") && !has_error_code(reply, "BUSY"))
        return reply;
    source_set_error(s, "", reply->text);
    return NULL;
}

/* Sends `words` followed by `args`. Returns NULL and sets m->reason if no reply is possible. */
static const struct resp_value *ask_source(struct module_commands *m, uint32_t database, int n,
                                           const char *const *words, const struct bytes *args,
                                           uint32_t n_args)
{
    const struct retry retry = retry_begin(SOURCE_TIMEOUT_MS, SOURCE_PAUSE_MS);
    struct reply out = {&m->request, 2};
    const struct resp_value *reply;
    const uint32_t n_words = (uint32_t)n;

    m->request.len = 0;
    reply_array(&out, n_words + n_args);
    for (uint32_t i = 0; i < n_words + n_args; i++)
        reply_bulk(&out, i < n_words ? bytes_of_str(words[i]) : args[i - n_words]);
    while ((reply = try_request(m, database)) == NULL && !m->source.is_denied && retry_wait(&retry))
        continue;
    if (reply == NULL)
        snprintf(m->reason, sizeof m->reason, "cannot check whether a module has sent it: %s",
                 m->source.error);
    return reply;
}
#define ASK_SOURCE(m, database, args, n_args, ...)                                                 \
    ask_source(m, database, COMMAND_WORDS(__VA_ARGS__), args, n_args)

/* Returns whether a reply to COMMAND INFO describes a module's command. Redis hides the internal
 * commands of modules. Redis 6.2 has no flag for modules, but no write that sennit lacks. */
static bool describes_module_command(const struct resp_value *reply)
{
    enum { FLAGS = 2, FIELDS_OF_REDIS_6 = 7 };

    if (reply->kind != VALUE_ARRAY || reply->n != 1) return false;
    const struct resp_value *info = value_array_at(reply, 0);
    if (info->kind != VALUE_ARRAY || info->n <= FIELDS_OF_REDIS_6) return true;
    const struct resp_value *flags = value_array_at(info, FLAGS);
    FOR_ELEMENTS (element, flags)
        if (bytes_equal_str(value_text(element), "module")) return true;
    return false;
}

/* Makes the import copy `key` from the source, unless the key has a module's type. */
static bool copy_unless_module_key(struct module_commands *m, struct translation *t,
                                   uint32_t database, struct bytes key, enum command_keys *seen)
{
    if (*seen != KEYS_ORDINARY) {
        const struct resp_value *type = ASK_SOURCE(m, database, &key, 1, "TYPE");
        if (type == NULL) return false;
        const bool exists = type->kind != VALUE_ERROR && !bytes_equal_str(type->text, "none");
        if (exists && is_module_type_name(type->text)) {
            *seen = KEYS_OF_MODULE_OR_NONE;
            return true;
        }
        if (exists) *seen = KEYS_ORDINARY;
    }
    /* This command is never executed. It only names the key to copy. */
    TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), key);
    t->needs_copy = true;
    return true;
}

static bool copy_ordinary_keys(struct module_commands *m, struct translation *t, uint32_t database,
                               const struct bytes *args, uint32_t n_args, enum command_keys *seen)
{
    const struct resp_value *reply = ASK_SOURCE(m, database, args, n_args, "COMMAND", "GETKEYS");
    struct owned_reply keys;
    bool ok = true;

    if (reply == NULL) return false;
    if (reply->kind != VALUE_ARRAY || reply->n == 0) {
        if (*seen == KEYS_UNKNOWN) *seen = KEYS_OF_MODULE_OR_NONE;
        return true;
    }
    resp_client_take_reply(&m->source.client, &keys);
    for (uint32_t i = 0; ok && i < keys.reply->n; i++)
        ok = copy_unless_module_key(m, t, database, value_text(keys.reply + 1 + i), seen);
    owned_reply_free(&keys);
    return ok;
}

const char *translate_module_command(struct module_commands *m, struct translation *t,
                                     uint32_t database, const struct bytes *args, uint32_t n_args)
{
    const uint64_t hash = hash64(args[0]);
    struct known_command *known = m->known;
    char text[LOAD_KEY_TEXT_MAX];

    if (!m->options->skip_module_keys)
        return "sennit does not have this command; if it belongs to a module, "
               "--skip-module-keys leaves it out";
    while (known < m->known + m->n_known && known->name_hash != hash)
        known++;
    if (known == m->known + m->n_known) {
        const struct resp_value *info = ASK_SOURCE(m, database, args, 1, "COMMAND", "INFO");
        if (info == NULL) return m->reason;
        if (!describes_module_command(info)) return "sennit does not have this command";
        print_note("skipping the module command '%s'", load_format_key(args[0], text));
        if (m->n_known == NAMES_MAX) m->n_known = 0;
        known = &m->known[m->n_known++];
        *known = (struct known_command){.name_hash = hash};
    }
    if (known->keys == KEYS_OF_MODULE_OR_NONE) return NULL;
    return copy_ordinary_keys(m, t, database, args, n_args, &known->keys) ? NULL : m->reason;
}

/* ---- ordinary commands on skipped keys ---- */

bool translate_for_skipped_keys(struct translation *t, const struct command *c,
                                const struct bytes *args, uint32_t n_args)
{
    char type[RDB_MODULE_NAME_SIZE];

    if (n_args >= 4 && rdb_payload_module_type(args[3], type) &&
        (bytes_equal_nocase(args[0], "restore") || bytes_equal_nocase(args[0], "restore-asking"))) {
        TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), args[1]);
        return true;
    }
    if (c == NULL || n_args < 3) return false;
    if (c->id == COMMAND_RENAME || c->id == COMMAND_RENAMENX) {
        /* Unlike RENAME, COPY does not fail if the key is missing. */
        if (bytes_equal(args[1], args[2])) return true;
        TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), args[2]);
        TRANSLATE_EMIT_COMMAND(t, BYTES_OF("COPY"), args[1], args[2]);
        TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), args[1]);
        return true;
    }
    if (c->id != COMMAND_COPY) return false;
    /* A skipped key that replaces an ordinary key must still delete that key. */
    if (n_args == 4) TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), args[2]);
    t->needs_copy = n_args > 5; /* The command has both DB and REPLACE. */
    return false;
}
