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
static enum error_code refuse_key(void *ctx, struct bytes key, bool writes)
{
    (void)ctx, (void)key, (void)writes;
    return ERROR_LUA_KEY_APART;
}

static bool no_next_key(void *ctx, struct key_walk *walk, struct bytes *key, struct item *out)
{
    (void)ctx, (void)walk, (void)key, (void)out;
    return false;
}

static void run_and_check(struct script_cache *s, enum command_id id, struct bytes program)
{
    const struct command *command = command_by_id(id);
    const struct bytes args[] = {bytes_of_str(command->name), program, BYTES_OF("0"),
                                 BYTES_OF("10")};
    struct buf out = buf_new(s->mem);
    struct prng prng = {0};
    struct bytes value;
    bool aborted = false;

    command_run(&(struct command_call){
        .command = command,
        .args = args,
        .n_args = sizeof args / sizeof *args,
        .prng = &prng,
        .view = &(struct view){.check_undeclared_key = refuse_key, .next_key = no_next_key},
        .reply = &(struct reply){&out, (uint8_t)(2 + program.len % 2)},
        .may_write = true,
        .scripts = s,
        .aborted = &aborted,
    });
    struct cursor in = cursor_of(buf_bytes(&out));
    check(reply_read_any(&in, &value) && cursor_remaining(&in) == 0);
    check(!aborted || out.at[0] == '-');
    buf_free(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct bytes input = {data, size};
    struct mem mem = mem_for_test();
    struct script_cache *s = command_new_script_cache(&mem);
    struct buf dump = buf_new(&mem), error = buf_new(&mem);

    buf_put(&dump, data, size);
    dump_put_footer(&dump, KIND_STRING, crc64(0, input));
    if (function_load_library(s, input, &s->functions, &error) ||
        function_restore_libraries(s, buf_bytes(&dump), &s->functions, &error) ||
        library_set_put(&s->functions, input))
        run_and_check(s, COMMAND_FCALL, BYTES_OF("f"));
    else
        run_and_check(s, COMMAND_EVAL, input);
    script_cache_free(s);
    buf_free(&dump);
    buf_free(&error);
    check(mem.used == 0);
    return 0;
}
