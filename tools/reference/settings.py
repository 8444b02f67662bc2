# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/settings.md."""
import re
from typing import NamedTuple

from page import code, constant, print_page, rows, sentence, size, table

INTRODUCTION = """
Settings configure one server. Replication is configured per keyspace, with
[keyspace options](keyspace-options.md). A setting has the same name wherever you give it.
[Configure a server](../operations/configure.md) shows each way.

| Place | Syntax | Effect |
| --- | --- | --- |
| Config file | `request-timeout = 2s` | The server reads the file at startup. |
| Environment | `SENNIT_REQUEST_TIMEOUT=2s` | A variable overrides the config file. |
| Flag of `sennit server` | `--request-timeout 2s` | A flag overrides the variable. |
| Running server | `CONFIG SET request-timeout 2s` | CONFIG REWRITE saves the change in the file. |

`CONFIG GET *` returns the current values. For the password and the cluster secret, CONFIG GET
returns only the file names.
"""

FLAGS = """
## Flags

Every flag can also be an environment variable, and every flag except `--config` can be a line of
the [config file](#config-file). In these three places, `true`, `on` and `1` also mean `yes`, and
`false`, `off` and `0` also mean `no`.
"""

NOTES = f"""
### Notes on flags

- **`--data`:** The server creates the directory, but its parent directory must exist.
- **`--client`:** If the host is a name, the server listens on every address of that name that
  belongs to this machine.
- **`--join`:** A server that already has data stays in its cluster. Such a server uses the address
  only to find the other servers when there is no leader.
- **`--advertise-client` and `--advertise-peer`:** By default, the server announces the addresses
  on which it listens. For a wildcard address such as 0.0.0.0, the server announces the machine's
  host name. A changed address takes effect at the next start.
- **`--password-file` and `--cluster-secret-file`:** The whole first line is the secret, including
  any quotes, spaces and `#` characters.
- **`--tls-key-file-pass` and `--tls-peer-key-file-pass`:** CONFIG GET returns `(hidden)` in place of
  the passphrase.
- **`--memory`:** The flag must be 0 or at least
  {size("host/config/config.h", "CONFIG_MEMORY_MIN")}. Near the memory limit, writers
  [wait](../operations/sizing.md#at-the-limit) for a checkpoint to free memory.
- **`--maxclients`:** If the process may not open enough files, the server lowers this limit and
  logs the new value. Operators can still connect [at the limit](limits.md#client-connections).
- **`--request-timeout`:** If the server already knows that no leader or majority is available, a
  request fails after {constant("route/outage.h", "OUTAGE_WAIT_MS")} ms. The timeout is extended
  while [large values](../operations/sizing.md) are being written or transferred.
- **`--replace-after`:** Replicas are rebuilt only if another server is available to hold them.
- **`--notify-keyspace-events`:** See [pub/sub and keyspace notifications](../guides/pubsub.md).
"""

READ_ONLY = """
## Read-only settings

CONFIG GET reports these settings because Redis tools ask for them. CONFIG SET accepts only the
current value.
"""

SYNTAX = r"""
## Sizes and times

A size is a number with the unit `kb`, `mb` or `gb`, such as `512mb`. The units are powers of 1024.
A size without a unit is in bytes.

A time is a number with the unit `ms`, `s`, `m` or `h`, such as `500ms`. Always write the unit,
because the meaning of a bare number depends on where it appears:

- In CONFIG GET and CONFIG SET, a time without a unit is in milliseconds. Add `ms` when you copy
  such a value into a config file.
- At startup, `request-timeout`, `replace-after` and `max-clock-skew` read a bare
  number as seconds. If that many seconds exceed the setting's maximum, the number is read as
  milliseconds.
- At startup, all other times without a unit are in milliseconds.

If a flag, variable or file has a time without a unit, the server logs a warning with the value
that it uses. `slowlog-log-slower-than` takes no unit and is always in microseconds, as in Redis.

## Config file

The file that `--config` names has one `name = value` line per setting:

```ini
# Server a, in rack 1
name = a
zone = rack1
data = /var/lib/sennit
memory = 8gb
```

| Line | Value | Rule |
| --- | --- | --- |
| `data = /srv/my disk  # note` | `/srv/my disk` | A `#` after a space begins a comment. |
| `data = /srv/a#b` | `/srv/a#b` | A `#` inside a word is part of the value. |
| `data = "/srv/a # b"` | `/srv/a # b` | Single or double quotes preserve spaces and `#`. |
| `data = "/srv/a\"b"` | `/srv/a"b` | Inside double quotes, write `\"` for `"` and `\\` for `\`. |
| `data = /srv/a# note` | refused | The text after `#` could be a comment or part of the value. |
| `data = /srv/a ; note` | refused | The text after `;` could be a comment or part of the value. |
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
    """Returns the accepted values, without the hints on units that "Sizes and times" covers."""
    return re.sub(r";.*|, such as 512mb.*", "", s.values) or code(s.placeholder)


def default(s: Setting) -> str:
    """Returns the default. A help text mentions a default only if the server computes it."""
    if "default" in s.help:
        return "see description"
    return code(s.default) if s.default else "not set"


def description(s: Setting) -> str:
    text = re.sub(r"docs/([\w/-]+)/([\w-]+)\.md", r"[\2](../\1/\2.md)", sentence(s.help))
    text = re.sub(r"--[a-z-]+", r"`\g<0>`", text)
    return text + (f" The Redis name `{s.redis_name}` also works." if s.redis_name else "")


settings = [Setting(*row) for row in rows("setting")]
flags = [s for s in settings if s.is_flag == "yes"]
others = [s for s in settings if s.is_flag == "no"]
print_page(
    "Settings", "src/context/setting.def", INTRODUCTION, FLAGS,
    table(["Flag", "Values", "Default", "CONFIG SET can change it", "Description"],
          ([code("--" + s.name), values(s), default(s), s.may_set, description(s)] for s in flags)),
    NOTES, READ_ONLY,
    table(["Setting", "Value"],
          ([code(s.name), description(s)] for s in others)),
    SYNTAX)
