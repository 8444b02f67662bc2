/* SPDX-License-Identifier: Apache-2.0 */
/* commands-md - what is made from the table of commands.
 *
 *   commands-md           docs/commands.md
 *   commands-md --index   command_index.inc, for the build
 *
 * It reads the .def files only, so that it builds before anything else does. */
#include <assert.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "data/command_hash.h"

struct row {
    const char *name, *group, *since, *complexity, *arguments, *summary;
};

static const struct row rows[] = {
#define COMMAND(id_, name_, arity_, keys_, eval_, flags_, group_, since_, complexity_,   \
                arguments_, summary_)                                                    \
    {name_, group_, since_, complexity_, arguments_, summary_},
#include "data/command.def"
#undef COMMAND
};
enum { ROWS = sizeof rows / sizeof *rows };

struct refusal {
    const char *code, *retry, *text;
};

static const struct refusal refusals[] = {
#define ERROR_CODE(name_, code_, retry_, text_) {code_, #retry_, text_},
#include "data/error_code.def"
#undef ERROR_CODE
};
enum { REFUSALS = sizeof refusals / sizeof *refusals };

struct difference {
    const char *names, *text;
};

static const struct difference differences[] = {
#define DIFFERENCE(names_, text_) {" " names_ " ", text_},
#include "differences.def"
#undef DIFFERENCE
};
enum { DIFFERENCES = sizeof differences / sizeof *differences };

/* ---- the index ---- */

static_assert(ROWS <= UINT16_MAX, "an id has 16 bits");

enum { INDEX_BITS_MIN = 8, INDEX_BITS_MAX = 14, SEEDS_A_SIZE = 200 * 1000 };

static bool seed_fits(uint64_t seed, uint32_t bits, uint16_t index[1 << INDEX_BITS_MAX])
{
    memset(index, 0, sizeof *index << bits);
    for (uint32_t i = 0; i < ROWS; i++) {
        if (strchr(rows[i].name, '|') != NULL) continue;
        const uint32_t at = command_hash(bytes_of_str(rows[i].name), seed, bits);
        if (index[at] != 0) return false;
        index[at] = (uint16_t)(i + 1);
    }
    return true;
}

static void index_print(uint64_t seed, uint32_t bits, const uint16_t *index)
{
    printf("/* SPDX-License-Identifier: Apache-2.0 */\n"
           "/* Made by `commands-md --index` from command.def; not to be edited. */\n"
           "#define COMMAND_INDEX_SEED UINT64_C(0x%016llx)\n"
           "enum { COMMAND_INDEX_BITS = %u };\n\n"
           "static const uint16_t command_index[1 << COMMAND_INDEX_BITS] = {",
           (unsigned long long)seed, bits);
    for (uint32_t i = 0; i < 1u << bits; i++)
        printf("%s%u,", i % 16 == 0 ? "\n    " : " ", index[i]);
    printf("\n};\n");
}

static int index_write(void)
{
    static uint16_t index[1 << INDEX_BITS_MAX];
    uint64_t seed = UINT64_C(0x9e3779b97f4a7c15);

    for (uint32_t bits = INDEX_BITS_MIN; bits <= INDEX_BITS_MAX; bits++) {
        for (uint32_t i = 0; i < SEEDS_A_SIZE; i++) {
            seed = seed * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
            if (seed_fits(seed | 1, bits, index)) {
                index_print(seed | 1, bits, index);
                return 0;
            }
        }
    }
    fprintf(stderr, "commands-md: no seed found; raise INDEX_BITS_MAX\n");
    return 1;
}

/* ---- the page ---- */

/* In a cell of a table '|' must be escaped; %s and %llu stand for what the server names. */
static void cell_print(const char *text)
{
    for (; *text != 0; text++) {
        if (*text == '|')
            printf("\\|");
        else
            putchar(*text);
    }
}

static void upper_print(const char *name)
{
    for (; *name != 0; name++) {
        const char c = *name == '|' ? ' ' : *name;
        putchar(c >= 'a' && c <= 'z' ? c - 'a' + 'A' : c);
    }
}

static void differences_print(const struct row *r)
{
    const char *before = ". **Unlike Redis:** ";
    char word[COMMAND_NAME_MAX * 2 + 4];

    snprintf(word, sizeof word, " %s ", r->name);
    for (uint32_t i = 0; i < DIFFERENCES; i++) {
        if (strstr(differences[i].names, word) == NULL) continue;
        printf("%s%s", before, differences[i].text);
        before = ". ";
    }
}

static void group_print(const char *group, const char *title)
{
    printf("\n## %s\n\n", title);
    printf("| Command | What it does | Cost | Since |\n| --- | --- | --- | --- |\n");
    for (uint32_t i = 0; i < ROWS; i++) {
        const struct row *r = &rows[i];
        if (strcmp(r->group, group) != 0) continue;
        if (strcmp(r->complexity, "by subcommand") == 0) continue;
        if (strstr(r->name, "|help") != NULL) continue; /* all have it */
        printf("| `");
        upper_print(r->name);
        if (r->arguments[0] != 0) putchar(' ');
        cell_print(r->arguments);
        printf("` | ");
        cell_print(r->summary);
        differences_print(r);
        printf(" | %s | %s |\n", r->complexity, r->since);
    }
}

static void server_print(void)
{
    printf(
        "\nEvery command with subcommands answers HELP, as `CONFIG HELP`.\n\n"
        "How long a call took, in SLOWLOG, LATENCY and INFO commandstats, goes from "
        "reading it to its answer, so\nwaiting for disks and other servers is in it. It "
        "is counted by the server that was asked, whoever carries it\nout. Of calls of "
        "one pipeline that waited together SLOWLOG names the first.\n\n"
        "Past `maxclients` 16 more connections are taken, so that an operator always "
        "gets "
        "in: they are answered all but\ncommands on keys, PING and their like, and the "
        "one silent for longest makes way for the next.\n");
}

/* The reasons that differences.def links to. */
static const char about_work[] =
    "\n"
    "## Limits of one command\n"
    "\n"
    "The loop that runs a command also sends the server's heartbeats, and a leader\n"
    "that is silent for a second is replaced. So commands that could take that long\n"
    "have limits, at which they take some tenths of a second. A command over its\n"
    "limit is refused and changes nothing.\n"
    "\n"
    "The size of what is stored has limits too. A key has at most 65536 bytes. A\n"
    "field or member is stored as a key of its own with a prefix, which leaves it\n"
    "65520. The log repeats the key for each element that a command writes, up to\n"
    "512 MB in all, so a key of more than 2 KB can lower the limits on arguments\n"
    "and elements.\n";

static const char about_shards[] =
    "\n"
    "## Keys of several shards\n"
    "\n"
    "Keys lie in one shard if they have the same keyspace and {hash tag}, or if\n"
    "their keyspace has only one shard. Another database is always another shard.\n"
    "Across shards a command is a [transaction](guarantees.md#writes) that carries\n"
    "whole values through one server, which limits their size. Keyspaces of MODE\n"
    "multi and paxos have no leader that could hold their keys for such a\n"
    "transaction.\n";

static const char about_alone[] =
    "\n"
    "## Inside MULTI and scripts\n"
    "\n"
    "MULTI accepts the same commands as in Redis. A command that visits several\n"
    "shards, as KEYS, DBSIZE and FLUSHDB may, runs in order but splits the\n"
    "transaction: see [transactions.md](transactions.md).\n"
    "\n"
    "A script is evaluated by the shard of its keys. It accepts the commands on\n"
    "keys except LOCK and FENCE, and PING, ECHO, TIME, PUBLISH and SPUBLISH. KEYS,\n"
    "SCAN, DBSIZE and RANDOMKEY work [within that shard](scripts.md#listing-keys).\n"
    "A script cannot use FLUSHDB or FLUSHALL, or commands about the connection and\n"
    "the server, such as SUBSCRIBE, PUBSUB, WAIT, INFO and CONFIG. Send these\n"
    "separately, and pass their results to the script as arguments.\n";

static const char about_waiting[] =
    "\n"
    "## Commands that wait\n"
    "\n"
    "The leader of a shard keeps the order of its waiters in memory, and the pop\n"
    "is a write of its own that follows the push. So:\n"
    "\n"
    "- Another command can come between the push and the pop. The waiter keeps its\n"
    "  place.\n"
    "- After a change of leader the clients of each server keep their order, but\n"
    "  the order between servers is new.\n"
    "- If a client leaves while its pop is being committed, its server puts the\n"
    "  element back. A key that the pop emptied has lost its deadline then.\n"
    "- The element is lost if putting it back fails, or if the client's server\n"
    "  dies before it has replied. It may be lost if the answer is UNCERTAIN.\n"
    "  BLMOVE and XREADGROUP keep it where another worker can find it.\n"
    "- BLMOVE, BRPOPLPUSH, and XREAD and XREADGROUP with BLOCK wait at one leader,\n"
    "  so keys of several shards are refused with CROSSSLOT.\n"
    "\n"
    "[guarantees.md](guarantees.md#waiting-for-elements) has the details.\n";

static const char about_modes[] =
    "\n"
    "## MODE multi\n"
    "\n"
    "Each site writes without asking the others, and the writes are [merged\n"
    "later](multi-master.md). Use MODE raft or primary for what that rules out:\n"
    "\n"
    "| Difference | Reason |\n"
    "| --- | --- |\n"
    "| no streams | sites agree on no order of ids |\n"
    "| no LINSERT | sites merge only pushes to the ends of a list |\n"
    "| no deadlines of fields | sites merge only the deadlines of keys |\n"
    "| no commands that wait | there is no leader to choose one waiter |\n"
    "| no SWAPDB | a site that is cut off would go on writing under the old "
    "number |\n"
    "| pops and NX can succeed at two sites; STRICT refuses SET NX, SETNX, "
    "MSETNX, HSETNX and RENAMENX | a site decides by what it has seen |\n"
    "| CLIENT REQUEST can execute twice across a partition; STRICT refuses it | a site "
    "knows only the ids that it has received |\n"
    "| an element has at most 8 MB | the versions of all sites have to fit into "
    "one record |\n"
    "\n"
    "Removing a collection logs each of its elements, so one command may remove,\n"
    "replace or copy at most 50000. This limits the range that LTRIM and the\n"
    "ZREMRANGE commands remove. These commands refuse a larger collection as any\n"
    "of their keys: DEL, UNLINK, RENAME, RENAMENX, COPY, RESTORE, SET and the\n"
    "other writes of strings, bits and HyperLogLogs, SORT, GEORADIUS,\n"
    "GEORADIUSBYMEMBER, every command whose name ends in STORE, and the EXPIRE\n"
    "commands with a time in the past. Remove the elements in parts, or use\n"
    "`PEXPIRE key 1`, which frees them in the background.\n"
    "\n"
    "## MODE paxos\n"
    "\n"
    "These keyspaces hold only strings, bits and HyperLogLogs. Their servers agree\n"
    "on whole values, and the changes of single elements that collections need are\n"
    "not built for them. Keep collections in MODE raft, which is linearizable too.\n"
    "Each group of keys is agreed on separately, so the keys of one command,\n"
    "transaction or script need one {hash tag}.\n";

static void absent_print(void)
{
    static const char *const absent[][3] = {
#define ABSENT(names_, reason_, replacement_) {names_, reason_, replacement_},
#include "data/absent.def"
#undef ABSENT
    };

    printf("\n## Commands of Redis that are absent\n\n"
           "These commands reply with an error that names the replacement.\n\n"
           "| Commands | Why | Instead |\n| --- | --- | --- |\n");
    for (size_t i = 0; i < sizeof absent / sizeof *absent; i++)
        printf("| %s | %s | %s |\n", absent[i][0], absent[i][1], absent[i][2]);
}

static void refusals_print(void)
{
    printf(
        "\n## Errors\n\n"
        "An error is `-CODE text`. *Safe*: nothing was applied, the same request may be "
        "sent again.\n*Unsafe*: it will be refused again as it stands. *Uncertain*: it "
        "may have been applied.\n\n"
        "| Code | Text | Retry |\n| --- | --- | --- |\n");
    for (uint32_t i = 0; i < REFUSALS; i++) {
        printf("| %s | ", refusals[i].code);
        cell_print(refusals[i].text);
        printf(" | %s |\n", refusals[i].retry);
    }
}

static int page_write(void)
{
    static const char *const groups[][2] = {
        {"string", "Strings"},
        {"hash", "Hashes"},
        {"list", "Lists"},
        {"set", "Sets"},
        {"sorted-set", "Sorted sets"},
        {"stream", "Streams"},
        {"bitmap", "Bits"},
        {"hyperloglog", "HyperLogLog"},
        {"geo", "Places"},
        {"generic", "Keys"},
        {"transactions", "Transactions"},
        {"lock", "Locks"},
        {"scripting", "Scripts"},
        {"pubsub", "Channels"},
        {"connection", "Connection"},
        {"server", "Server"},
        {"cluster", "Cluster"},
    };

    printf(
        "# Commands\n\n"
        "<!-- Made by commands-md from src/data/command.def, outcome.def and "
        "tools/differences.def; do not edit. -->\n\n"
        "Arguments, replies and error texts are those of Redis 7.2 where Redis has the "
        "command.\n*Since* names the version of Redis that brought it, or that of "
        "sennit.\nKeyspaces of [MODE paxos](#mode-paxos) hold strings only.\n"
        "Some commands of Redis are [absent](#commands-of-redis-that-are-absent).\n");
    for (size_t i = 0; i < sizeof groups / sizeof *groups; i++) {
        group_print(groups[i][0], groups[i][1]);
        if (strcmp(groups[i][0], "transactions") == 0)
            printf(
                "\n[transactions.md](transactions.md) describes commands such as DBSIZE "
                "and INFO inside MULTI.\n");
        if (strcmp(groups[i][0], "lock") == 0)
            printf("\nOnly in keyspaces of MODE raft; [locks.md](locks.md) shows how "
                   "they are "
                   "used.\n");
        if (strcmp(groups[i][0], "server") == 0) server_print();
    }
    printf("%s%s%s%s%s", about_work, about_shards, about_alone, about_waiting,
           about_modes);
    absent_print();
    refusals_print();
    return 0;
}

int main(int argc, char **argv)
{
    if (argc == 1) return page_write();
    if (argc == 2 && strcmp(argv[1], "--index") == 0) return index_write();
    fprintf(stderr, "usage: commands-md [--index]\n");
    return 2;
}
