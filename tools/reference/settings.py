# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/settings.md."""
import re
from typing import NamedTuple

from page import bullets, code, print_page, rows, sentence, size

INTRODUCTION = """
Settings configure one server. Replication is configured with
[keyspace options](keyspace-options.md).

You can give each setting as a flag (`--request-timeout 2s`), as an environment variable
(`SENNIT_REQUEST_TIMEOUT=2s`) or in the [config file](#config-file). A flag overrides the variable,
which overrides the file. [CONFIG SET](../operations/configure.md) changes a running server, except
for the settings marked *restart*. Defaults are shown after `=`.
"""

# Each heading with a pattern for the names of its settings. The first match counts.
GROUPS = {
    "Server and cluster": r"name|data|config|client|peer|http|advertise-.*|join|members-file|zone"
                          r"|region|replace-lost|removed-exit-code|max-feature-level",
    "Authentication": r"(second-)?(password|cluster-secret)-file|initial-users-file|auth-timeout"
                      r"|insecure",
    "TLS": r"tls-.*",
    "Memory and storage": r"memory|maxmemory-policy|wal-.*|scrub-.*|memtable-.*|read-cache-.*"
                          r"|log-bytes-.*",
    "Replication": r"(request|busy|hang)-timeout|max-clock-skew|replace-after|transfer-rate"
                   r"|compress",
    "Backup and standby": r"(backup|mirror)-.*",
    "Logs": r"log-level|(audit|slowlog|acllog|latency)-.*",
    "Clients": r".*",
}

# Facts that the help texts leave out.
NOTES = {
    "data": "The parent directory must exist.",
    "join": "A server that already has data stays in its cluster.",
    "advertise-client": "A server that listens on 0.0.0.0 announces its host name by default.",
    "password-file": "Quotes, spaces and `#` are part of the password.",
    "replace-after": "Replicas are rebuilt only if another server can hold them.",
    "tls-peers": "`allow` does not protect against an attacker who can change the traffic.",
    "slowlog-log-slower-than": "A bare number is in microseconds.",
    "memory": f"A limit must be at least {size('host/config/config.h', 'CONFIG_MEMORY_MIN')}.",
    "maxclients": "The server lowers this limit if its open-file limit is too low.",
    "request-timeout": "The server extends the timeout while large values are being written.",
}

SHOW_VALUES = {"notify-keyspace-events"}

READ_ONLY = """
## Read-only settings

CONFIG GET reports these settings because Redis tools ask for them. CONFIG SET accepts only the
current value.
"""

SYNTAX = r"""
## Sizes and times

A size has the unit `kb`, `mb` or `gb`, which are powers of 1024. A bare number is in bytes.

A time has the unit `ms`, `s`, `m` or `h`. Always write the unit. A bare number is normally in
milliseconds, as in the reply of CONFIG GET. At startup, however, `request-timeout`, `replace-after`
and `max-clock-skew` read a bare number as seconds, if that many seconds are within the setting's
range.

## Config file

The file that `--config` names has one `name = value` line per setting. A `#` at the start of a line
or after a space begins a comment. Put a value in quotes to keep such a `#`. Inside double quotes,
write `\"` for `"` and `\\` for `\`.
"""


class Setting(NamedTuple):
    name: str
    redis_name: str
    is_flag: str
    may_set: str
    placeholder: str
    values: str
    default: str
    help: str


def values(s: Setting) -> str:
    """Returns the sentence on the accepted values, unless the help text lists them."""
    if found := re.search(r"from (\S+ to [^\s;,]+)", s.values):
        return "" if found[1] == "0 to 16384gb" else f"Range: {found[1]}."
    keywords = [word for word in re.split(r", | or ", s.values) if word not in s.help]
    return f"Values: {s.values}." if len(keywords) > 2 or s.name in SHOW_VALUES else ""


def description(s: Setting) -> str:
    text = re.sub(r"; see docs/\S+", "", s.help)
    text = re.sub(r"--([a-z-]+)", r"`\1`", sentence(text))
    return " ".join(filter(None, [text, values(s), NOTES.get(s.name),
                                  s.redis_name and f"Redis name: `{s.redis_name}`."]))


def item(s: Setting) -> str:
    """Returns a setting's entry. A default that the server computes is in the help text."""
    has_default = s.default and not re.search(r"\(default|default becomes", s.help)
    head = code(f"{s.name}={s.default}" if has_default else s.name)
    return f"{head}{'' if s.may_set == 'yes' else ' (*restart*)'}: {description(s)}"


def section(title: str) -> str:
    def group(s: Setting) -> str:
        return next(name for name, pattern in GROUPS.items() if re.fullmatch(pattern, s.name))

    return f"## {title}\n\n" + bullets(item(s) for s in settings
                                       if s.is_flag == "yes" and group(s) == title)


settings = [Setting(*row) for row in rows("setting")]
assert set(NOTES) <= {s.name for s in settings}, "NOTES names an unknown setting"
print_page("Settings", "src/context/setting.def", INTRODUCTION, *map(section, GROUPS),
           READ_ONLY, bullets(f"{code(s.name)}: {description(s)}"
                              for s in settings if s.is_flag == "no"), SYNTAX)
