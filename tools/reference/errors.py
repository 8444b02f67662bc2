# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/errors.md."""
import re

from page import code, print_page, rows, table

INTRODUCTION = """
An error reply is an error code followed by a message, as in
`NOLEADER no leader is known for this shard`. Programs should test the code, because messages can
change between versions. Errors that Redis also has keep their Redis text.
[Errors and retries](../guides/errors.md) shows how an application handles errors.

## Retry classes

Each error belongs to a retry class, which says whether the client may send the request again. The
class is not part of the reply.

| Class | Meaning | What to do |
| --- | --- | --- |
| safe | Nothing was applied, and the same request may succeed later. | Retry after a pause. |
| not retryable | The same request will be refused again. | Change the request or fix the cause. |
| uncertain | The request may or may not have been applied. | Retry only an idempotent request. |

`CLIENT REQUEST` makes a write idempotent by giving the write an id.
"""

MESSAGES = """
## Messages

In these messages, a word in angle brackets stands for a value that the server fills in. The server
can add details, such as the name of the keyspace. Administrative commands and scripts have
further messages that are not listed here.
"""

MEANINGS = {
    "BADPOLICY": "KEYSPACE CREATE or KEYSPACE ALTER received an invalid "
                 "[keyspace option](keyspace-options.md).",
    "BUSYGROUP": "The stream already has a consumer group with this name.",
    "BUSYKEY": "The key that RESTORE should create already exists.",
    "CLOCKSKEW": "The server refuses a write to a last-writer-wins keyspace, because its clock "
                 "differs too much from the clocks of the other servers.",
    "CORRUPT": "The command needs a stored record whose checksum is wrong, and no healthy "
               "replica could serve it.",
    "CROSSSLOT": "The keys are in several shards, but this request needs them in one shard.",
    "DONE": "A write with this CLIENT REQUEST id was already applied, but its reply was too long "
            "to store and cannot be repeated.",
    "ERR": "The general error code, mostly for an invalid argument or an exceeded "
           "[limit](limits.md).",
    "EXECABORT": "EXEC did not execute the transaction, or skipped this command of the "
                 "transaction.",
    "FENCED": "The fencing token does not belong to the current owner of the lock.",
    "FULL": "A server has run out of memory, disk space or another resource that the message "
            "names.",
    "FUTURE": "The [change feed](feed.md) has not reached the requested id.",
    "GONE": "The [change feed](feed.md) can no longer deliver the entries after the requested id.",
    "INVALIDOBJ": "The value of a HyperLogLog key is corrupt.",
    "KEYSEXIST": "The new keyspace would hide existing keys that have its name as their prefix.",
    "LOST": "A failover may have discarded data that this session, connection or feed reader "
            "wrote or read.",
    "MODE": "The replication mode of the keyspace does not support this request.",
    "MOVED": "A backup request reached a server that does not lead the shard; ordinary commands "
             "are forwarded and never return MOVED.",
    "NOAUTH": "The server requires a password, and the client has not sent AUTH.",
    "NOGROUP": "The stream or its consumer group does not exist.",
    "NOKEYSPACE": "The named keyspace or feed stream does not exist.",
    "NOLEADER": "The server found no leader for the shard within `request-timeout`.",
    "NOPERM": "The user may not run the command, or may not access one of its keys or channels.",
    "NOPROTO": "HELLO asked for a protocol version other than 2 or 3.",
    "NOQUORUM": "Too few replicas of the shard are reachable to execute the request.",
    "NOSCRIPT": "The server has no cached script with this SHA1 digest, so the client must send "
                "the script with EVAL.",
    "NOTBUSY": "There is no running script to kill.",
    "OOM": "The write would add data to a keyspace that has reached its limit, and eviction "
           "cannot free space.",
    "READONLY": "The shard refuses writes because its log is corrupt and no other replica can "
                "repair the log.",
    "STALE": "No reachable replica was as recent as the session or the MAXLAG option requires.",
    "TRYAGAIN": "The key is briefly unavailable, for example while a transaction locks it.",
    "TXNABORT": "A transaction over several shards was rolled back.",
    "UNBLOCKED": "Another client ended this blocking command with CLIENT UNBLOCK.",
    "UNCERTAIN": "The server received no confirmation of a write, so the write may or may not "
                 "have been applied.",
    "WRONGPASS": "The user name or password is wrong.",
    "WRONGTYPE": "The key holds a different data type than the command expects.",
}

# The retry classes of the codes that have no row in error_code.def.
UNLISTED = {"BADPOLICY": "not retryable", "MOVED": "safe", "NOPROTO": "not retryable",
            "NOPERM": "not retryable", "WRONGPASS": "not retryable"}


def messages(name: str) -> list[tuple[str, str]]:
    """Returns the distinct messages of an error code, each with its retry class."""
    found = []
    for error, retry, text in rows("error"):
        text = re.sub(r"%(?:\.\*)?s", "<text>", re.sub(r"%l*[duf]", "<number>", text))
        assert "%" not in text, f"unknown placeholder in: {text}"
        if error == name:
            found.append((code(f"{name} {text}"), retry.replace("_", " ")))
    return list(dict.fromkeys(found))


def summary(name: str) -> list[str]:
    classes = sorted({retry for _, retry in messages(name)})
    if not classes:
        return [name, UNLISTED[name], MEANINGS[name]]
    retry = classes[0] if len(classes) == 1 else "depends on the message"
    return [f"[{name}](#{name.lower()})", retry, MEANINGS[name]]


listed = {row[0] for row in rows("error")}
print_page("Errors", "src/data/error_code.def", INTRODUCTION, "## Error codes",
           table(["Code", "Retry class", "Meaning"], map(summary, sorted(listed | set(UNLISTED)))),
           MESSAGES,
           *(f"### {name}\n\n" + table(["Message", "Retry class"], messages(name))
             for name in sorted(listed, key=lambda name: (name == "ERR", name))))
