/* SPDX-License-Identifier: Apache-2.0 */
/* A Redis module for the tests, because no package that they may use has RedisJSON. It
 * registers RedisJSON's type, and keeps each document as a text that it does not parse. Redis itself
 * then writes, reads and replicates the values. */
#include <stddef.h>
#include <stdint.h>

enum { READ = 1, WRITE = 2, MODULE_EVENT = 1 << 13, ENCODING_VERSION = 3 };

static int (*get_api)(const char *, void *);
static void *type;

static void *find(const char *name)
{
    void *function = NULL;

    get_api(name, &function);
    return function;
}
#define API(result, name, ...) ((result (*)(__VA_ARGS__))find("RedisModule_" #name))

static void save(void *io, void *text)
{
    API(void, SaveString, void *, void *)(io, text);
}

static void *load(void *io, int version)
{
    return version == ENCODING_VERSION ? API(void *, LoadString, void *)(io) : NULL;
}

static void free_text(void *text)
{
    API(void, FreeString, void *, void *)(NULL, text);
}

static void *open_key(void *context, void *name, int mode)
{
    API(void, AutoMemory, void *)(context);
    return API(void *, OpenKey, void *, void *, int)(context, name, mode);
}

/* JSON.GET key */
static int get(void *context, void **args, int n)
{
    void *text = API(void *, ModuleTypeGetValue, void *)(open_key(context, args[1], READ));

    if (text == NULL) return API(int, ReplyWithNull, void *)(context);
    return API(int, ReplyWithString, void *, void *)(context, text);
}

/* PRETEND key text command [argument ...] stores the text, or deletes the key if the text is empty.
 * Replicas receive the command, as if it had produced that result. */
static int pretend(void *context, void **args, int n)
{
    void *key = open_key(context, args[1], WRITE);
    size_t len;

    API(const char *, StringPtrLen, void *, size_t *)(args[2], &len);
    if (len == 0)
        API(int, DeleteKey, void *)(key);
    else
        API(int, ModuleTypeSetValue, void *, void *,
            void *)(key, type, API(void *, CreateStringFromString, void *, void *)(NULL, args[2]));
    const char *name = API(const char *, StringPtrLen, void *, size_t *)(args[3], NULL);
    API(int, NotifyKeyspaceEvent, void *, int, const char *, void *)(context, MODULE_EVENT, name,
                                                                     args[1]);
    API(int, Replicate, void *, const char *, const char *, ...)(context, name, "v", args + 4,
                                                                 (size_t)n - 4);
    return API(int, ReplyWithSimpleString, void *, const char *)(context, "OK");
}

static void add_command(void *context, const char *name, void *function, const char *flags)
{
    API(int, CreateCommand, void *, const char *, void *, const char *, int, int,
        int)(context, name, function, flags, 1, 1, 1);
}

/* The module has the name of RedisJSON or, with any argument, that of valkey-json. */
int RedisModule_OnLoad(void **context, void **args, int n)
{
    /* Redis replicates only commands that exist. The tests never call these. */
    static const char *const replicated[] = {
        "json.set",       "json.mset",      "json.del",       "json.numincrby", "json.numpowby",
        "json.merge",     "json.arrappend", "json.strappend", "json.clear",     "json.arrtrim",
        "json.nummultby", "json.toggle",    "json.arrpop",    "json.arrinsert"};
    struct {
        uint64_t version;
        void *load, *save, *rewrite, *memory, *digest, *free;
    } methods = {1, load, save, .free = free_text};

    get_api = context[0];
    API(void, SetModuleAttribs, void *, const char *, int, int)(context, n == 0 ? "ReJSON" : "json",
                                                                1, 1);
    type = API(void *, CreateDataType, void *, const char *, int,
               void *)(context, "ReJSON-RL", ENCODING_VERSION, &methods);
    add_command(context, "json.get", get, "readonly");
    add_command(context, "pretend", pretend, "write");
    for (size_t i = 0; i < sizeof replicated / sizeof *replicated; i++)
        add_command(context, replicated[i], get, "write");
    return 0;
}
