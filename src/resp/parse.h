/* SPDX-License-Identifier: Apache-2.0 */
/* An incremental parser for client commands. The parser accepts RESP arrays of bulk strings, and
 * inline commands with Redis' quoting rules.
 *
 *     switch (resp_parse(&parser, &limits, unread, &parsed)) {
 *     case RESP_COMMAND:        execute parsed.args, then drop parsed.used bytes
 *     case RESP_EMPTY:          drop parsed.used bytes
 *     case RESP_INCOMPLETE:     receive until `unread` has parsed.min_input_len bytes
 *     case RESP_PROTOCOL_ERROR: reply with parsed.error and close the connection
 *     }
 *
 * The caller keeps all unconsumed input in one contiguous buffer and passes the whole buffer to
 * each call. The parser remembers its position, so no byte is parsed twice. After RESP_INCOMPLETE,
 * `min_input_len` lets the caller allocate space for a large value in one step.
 *
 * Malformed input ends the connection, as in Redis. The parser follows the Redis serialization
 * protocol specification and uses the error texts of Redis 7.2. */
#pragma once

#include "base/buf.h"

/* Limits for a client that has not authenticated, as in Redis. If a command exceeds a limit and
 * that limit is at most the value given here, the error text says "unauthenticated". */
enum { RESP_UNAUTH_ARGS_MAX = 10, RESP_UNAUTH_BULK_MAX = 16384 };

struct resp_limits {
    uint64_t bulk_max; /* Maximum bytes in one argument; normally 512 MB. */
    uint32_t args_max; /* Maximum arguments in one command; normally 1024 * 1024. */
    /* Maximum bytes in an inline command or a length line; normally 64 KB. */
    uint32_t inline_max;
};

enum resp_result {
    RESP_INCOMPLETE = 1, /* The input does not hold a complete command yet. */
    RESP_COMMAND,        /* `args` holds a command, which consumed `used` bytes. */
    /* `used` bytes were consumed but held no command (an empty line, or "*0"). */
    RESP_EMPTY,
    RESP_PROTOCOL_ERROR, /* Protocol error, described by `error`. Parsing cannot continue. */
};

struct resp_parser {
    size_t parsed_bytes; /* Input bytes of the current command that were already parsed. */
    /* Input bytes after `parsed_bytes` that were searched for the end of the current line without
     * finding it. */
    size_t scanned_bytes;
    int64_t args_left; /* Arguments still to be read, or -1 between commands. */
    /* Length of the current argument, or -1 if a length line comes next. */
    int64_t bulk_len;
    /* The arguments so far, in an array of `args_cap` elements. Until the command is
     * complete, each `at` is an offset, because the input buffer may move. */
    struct bytes *args;
    uint32_t n_args, args_cap;
    /* After resp_keep_command(): the address of the input that `args` points into. Otherwise 0. */
    uintptr_t args_base;
    bool is_skipping; /* The rest of the current command is being discarded. */
    struct buf line;  /* Storage for the unquoted arguments of an inline command. */
    char error[48];   /* Storage for an error text that quotes a byte of the input. */
    struct mem *mem;
};

struct resp_parsed {
    size_t used;
    size_t min_input_len; /* With RESP_INCOMPLETE, the minimum input length for the next call. */
    struct bytes *args;   /* With RESP_COMMAND, the command's name and arguments. */
    uint32_t n_args;
    const char *error; /* With RESP_PROTOCOL_ERROR, the error text without the leading "-ERR ". */
};

struct resp_peeked {
    struct bytes name, key; /* The command name and the first argument after it. */
    /* The first and the last of the arguments after `key`. Either may be a hash field or
     * member that is worth prefetching. Both are empty if `key` is the last argument. */
    struct bytes next, last;
};

/* Extracts a few arguments of the command at the start of `in`, so that the caller can
 * prefetch data before the command is parsed. Returns the command's size in bytes.
 * Returns 0 if the command is incomplete or malformed, has no key, or is not a RESP array with
 * few arguments and short length lines. */
size_t resp_peek_command(struct bytes in, struct resp_peeked *out);

/* Returns the name of the incomplete command at the start of `in`, or empty bytes if the
 * name has not been parsed yet. */
struct bytes resp_partial_command_name(const struct resp_parser *p, struct bytes in);
/* Discards the incomplete command, which must be a RESP array with arguments still to come. Returns
 * the number of input bytes to drop. resp_parse() then consumes the rest of the command without
 * buffering it, and returns RESP_EMPTY for those bytes. */
size_t resp_skip_command(struct resp_parser *p);

/* Reports that the caller leaves the command that was just parsed from `in` in its input. The next
 * call of resp_parse() then returns that command without parsing it again. */
void resp_keep_command(struct resp_parser *p, struct bytes in, size_t used);

/* Initializes a parser that allocates from `mem`. */
void resp_parser_init(struct resp_parser *p, struct mem *mem);
/* Frees the parser's memory and resets the parser. */
void resp_parser_free(struct resp_parser *p);
/* Parses the next command from `in` and returns the result; the file header shows how to
 * handle each result. The arguments point into `in`, or into the parser for an inline
 * command. They are valid until the input moves or until the next call. The next call
 * also frees the memory that a large command needed, even if `in` is empty. */
MUST_USE enum resp_result resp_parse(struct resp_parser *p, const struct resp_limits *limits,
                                     struct bytes in, struct resp_parsed *out);
