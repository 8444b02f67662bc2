/* SPDX-License-Identifier: Apache-2.0 */
/* A Redis module for test_import_modules.py. Like the modules of Redis 8's official image, it has
 * a data type, and writes auxiliary data into every RDB file even if no key uses the type. */
#include <stddef.h>
#include <stdint.h>

enum { WRITE = 2, BEFORE_AND_AFTER_KEYS = 3 };

static int (*get_api)(const char *, void *);
static void *type;

static void *find(const char *name)
{
    void *function = NULL;

    get_api(name, &function);
    return function;
}
#define API(result, name, ...) ((result (*)(__VA_ARGS__))find("RedisModule_" #name))

static void save(void *io, void *value)
{
    static const char text[1000];

    API(void, SaveSigned, void *, int64_t)(io, -1);
    API(void, SaveUnsigned, void *, uint64_t)(io, 300);
    API(void, SaveFloat, void *, float)(io, 1.5F);
    API(void, SaveDouble, void *, double)(io, 2.5);
    API(void, SaveStringBuffer, void *, const char *, size_t)(io, "12345", 5);
    API(void, SaveStringBuffer, void *, const char *, size_t)(io, text, sizeof text);
}

static void *load(void *io, int version)
{
    API(int64_t, LoadSigned, void *)(io);
    API(uint64_t, LoadUnsigned, void *)(io);
    API(float, LoadFloat, void *)(io);
    API(double, LoadDouble, void *)(io);
    for (int i = 0; i < 2; i++)
        API(void *, LoadString, void *)(io);
    return &type;
}

static void save_aux(void *io, int when)
{
    save(io, NULL);
}

static void free_value(void *value)
{
}

static void *copy_value(void)
{
    return &type;
}

static int finish(void *context)
{
    API(int, ReplicateVerbatim, void *)(context);
    return API(int, ReplyWithSimpleString, void *, const char *)(context, "OK");
}

static void *open_key(void *context, void *name)
{
    API(void, AutoMemory, void *)(context);
    return API(void *, OpenKey, void *, void *, int)(context, name, WRITE);
}

/* EXSET key creates a key of the module's type. */
static int set(void *context, void **args, int n)
{
    API(int, ModuleTypeSetValue, void *, void *, void *)(open_key(context, args[1]), type, &type);
    return finish(context);
}

/* EX.STRING key value writes an ordinary string. */
static int set_string(void *context, void **args, int n)
{
    API(int, StringSet, void *, void *)(open_key(context, args[1]), args[2]);
    return finish(context);
}

/* EX.INDEX is replicated, but has no keys. */
static int create_index(void *context, void **args, int n)
{
    return finish(context);
}

static void add_command(void *context, const char *name, void *function, int key)
{
    API(int, CreateCommand, void *, const char *, void *, const char *, int, int,
        int)(context, name, function, "write", key, key, key);
}

int RedisModule_OnLoad(void **context)
{
    struct {
        uint64_t version;
        void *load, *save, *rewrite, *memory, *digest, *free, *load_aux, *save_aux;
        int when;
        void *free_effort, *unlink, *copy, *defragment;
    } methods = {3,
                 load,
                 save,
                 .free = free_value,
                 NULL,
                 save_aux,
                 BEFORE_AND_AFTER_KEYS,
                 .copy = copy_value};

    get_api = context[0];
    API(void, SetModuleAttribs, void *, const char *, int, int)(context, "example", 1, 1);
    type = API(void *, CreateDataType, void *, const char *, int, void *)(context, "example-1", 0,
                                                                          &methods);
    add_command(context, "exset", set, 1);
    add_command(context, "ex.string", set_string, 1);
    add_command(context, "ex.index", create_index, 0);
    return 0;
}
