/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes Lua scripts and function libraries. The input is used as a script, as a library,
 * as a FUNCTION DUMP payload and as a library's stored record. Each run must end within
 * its limits, give one complete reply, and leak no memory. */
#include <stdint.h>

#include "data/command.h"
#include "data/rdb/dump.h"
#include "data/script/function.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Refuses every key access, which stops the script. Data commands are tested
 * elsewhere. */
static enum error_code touch(void *ctx, struct bytes key, bool writes)
{
    (void)ctx, (void)key, (void)writes;
    return ERROR_LUA_KEY_APART;
}

static bool walk(void *ctx, struct key_place from, uint32_t skip, struct key_place *place,
                 struct bytes *key, struct item *out)
{
    (void)ctx, (void)from, (void)skip, (void)place, (void)key, (void)out;
    return false;
}

static void run(struct scripts *s, enum command_id id, struct bytes program)
{
    const struct command *command = command_row(id);
    const struct bytes args[] = {bytes_of_str(command->name), program, BYTES_OF("0"),
                                 BYTES_OF("10")};
    struct buf out = buf_new(s->mem);
    struct prng prng = {0};
    struct bytes whole;
    bool stopped = false;

    command_run(&(struct command_call){
        .command = command,
        .args = args,
        .n_args = sizeof args / sizeof *args,
        .prng = &prng,
        .view = &(struct view){.touch = touch, .walk = walk},
        .reply = &(struct reply){&out, (uint8_t)(2 + program.len % 2)},
        .may_write = true,
        .scripts = s,
        .stopped = &stopped,
    });
    struct cursor in = cursor_of(buf_bytes(&out));
    check(reply_read_whole(&in, &whole) && cursor_left(&in) == 0);
    check(!stopped || out.at[0] == '-');
    buf_free(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct bytes input = {data, size};
    struct mem mem = mem_for_test();
    struct scripts *s = command_scripts(&mem);
    struct buf dump = buf_new(&mem), why = buf_new(&mem);

    buf_put(&dump, data, size);
    dump_put_tail(&dump, KIND_STRING, crc64(0, input));
    if (function_load(s, input, &s->functions, &why) ||
        function_undump(s, buf_bytes(&dump), &s->functions, &why) ||
        functions_put(&s->functions, input))
        run(s, COMMAND_FCALL, BYTES_OF("f"));
    else
        run(s, COMMAND_EVAL, input);
    scripts_free(s);
    buf_free(&dump);
    buf_free(&why);
    check(mem.used == 0);
    return 0;
}
